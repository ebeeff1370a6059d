//! The request of a device that registers, and the credential that it gets for its hub: the one that it has proved, a new key for its
//! TPM, or a certificate.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use drover_base::credentials::certificate::Thumbprints;
use drover_base::credentials::enrollment::{Admission, Proof};
use drover_base::credentials::keys::random_key;
use drover_base::tls::issuer::{Signer, SigningRequest};
use drover_base::{azure_json, user_input};
use drover_cluster::Cluster;
use drover_core::definitions::{Definition, Kind, Tpm};
use drover_core::device::{Authentication, Key};
use drover_core::provisioning::RegistrationId;
use serde::{Deserialize, Deserializer};
use serde_json::{Value, json};

use super::problem::{BAD_REQUEST, INTERNAL, Problem};
use super::tpm::{self, PublicKey};

/// The longest request. It stays in memory while it waits for a webhook.
const REQUEST_BYTES_MAX: usize = 16 * 1024;

/// The body of a request to register.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Request {
    registration_id: Option<String>,
    /// JSON for the webhook, or empty. It is text, because thousands of requests can wait (decision 85).
    #[serde(deserialize_with = "json_text")]
    pub payload: String,
    tpm: Option<TpmKeys>,
    csr: Option<String>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct TpmKeys {
    endorsement_key: String,
    storage_root_key: String,
}

pub(super) fn json_text<'de, D: Deserializer<'de>>(deserializer: D) -> Result<String, D::Error> {
    Value::deserialize(deserializer).map(|value| value.to_string())
}

impl Request {
    pub fn parse(id: &RegistrationId, body: &[u8]) -> Result<Self, Problem> {
        if body.is_empty() {
            return Ok(Self::default());
        }
        if body.len() > REQUEST_BYTES_MAX {
            return Err(invalid(format!("send at most {REQUEST_BYTES_MAX} bytes")));
        }
        let request: Self = azure_json::parse(body)
            .map_err(|error| invalid(format!("the body is not a request to register: {error}")))?;
        let named = request.registration_id.as_ref();
        if named.is_some_and(|named| !named.eq_ignore_ascii_case(id.as_str())) {
            return Err(invalid("registrationId is not the id that the credential is for"));
        }
        Ok(request)
    }

    /// Wraps a key for the TPM of the request, as base64. Fails unless that is the enrolled one.
    pub fn wrap(&self, key: &Key, enrolled: &Tpm) -> Result<String, Problem> {
        let keys = self.tpm.as_ref().ok_or_else(|| invalid("tpm: give the keys of the TPM"))?;
        let [endorsement, storage_root] = [&keys.endorsement_key, &keys.storage_root_key]
            .map(|key| user_input::base64(key).unwrap_or_default());
        let has_other_owner =
            enrolled.storage_root_key.as_ref().is_some_and(|known| *known != storage_root);
        if endorsement != enrolled.endorsement_key || has_other_owner {
            return Err(invalid("tpm: these are not the keys that were enrolled"));
        }
        let parse = |key| PublicKey::parse(key).map_err(|unfit| invalid(format!("tpm: {unfit}")));
        Ok(STANDARD.encode(tpm::wrap(key, &parse(&endorsement)?, &parse(&storage_root)?)))
    }
}

/// What a device connects to its hub with.
#[derive(Debug)]
pub struct Credential {
    pub(super) authentication: Authentication,
    /// The digest of the public key, if the hub has signed the certificate.
    key_digest: Option<String>,
    /// If the credential is new: the member of the answer that hands it to the device, and its value.
    pub handed: Option<(&'static str, Value)>,
}

impl Credential {
    pub fn new(
        cluster: &Cluster,
        admission: &Admission,
        request: &Request,
    ) -> Result<Self, Problem> {
        let proved = |credential: &Authentication, key_digest| Self {
            authentication: credential.clone(),
            key_digest,
            handed: None,
        };
        match (&admission.proof, &request.csr) {
            (Proof::Tpm(_), Some(_)) => Err(invalid("csr: a TPM gets a key: leave it out")),
            (_, Some(csr)) => Self::certificate(cluster, admission, csr),
            (Proof::Claim, None) => Err(invalid(
                "csr: a claim certificate is exchanged for the device's own: send a request for one",
            )),
            (Proof::Credential(credential), None) => Ok(proved(credential, None)),
            (Proof::Issued { credential, key }, None) => Ok(proved(credential, Some(key.clone()))),
            (Proof::Tpm(enrolled), None) => {
                let (primary, secondary) = (random_key(), random_key());
                let wrapped = json!({ "authenticationKey": request.wrap(&primary, enrolled)? });
                let authentication = Authentication::Sas { primary, secondary };
                Ok(Self { authentication, key_digest: None, handed: Some(("tpm", wrapped)) })
            }
        }
    }

    /// What the registration keeps of a certificate that the hub has signed.
    pub(super) fn certified_key(&self) -> Option<String> {
        let Authentication::SelfSigned { primary, .. } = &self.authentication else { return None };
        self.key_in(primary.as_deref()?)
    }

    /// The same for this key in another certificate. So the key stops counting when a back end gives the device another thumbprint.
    pub(super) fn key_in(&self, thumbprint: &str) -> Option<String> {
        self.key_digest.as_ref().map(|key| format!("{key}/{thumbprint}"))
    }

    /// The device is registered with the thumbprint. So no hub needs to trust the issuer, and a new certificate revokes the old one.
    fn certificate(cluster: &Cluster, admission: &Admission, csr: &str) -> Result<Self, Problem> {
        let Admission { device, enrollment, terms, .. } = admission;
        let definition =
            terms.issuer.as_ref().map(|name| cluster.definition(Kind::Issuer, name)).transpose()?;
        let issuer = definition.as_deref().and_then(Definition::issuer);
        let issuer = issuer
            .ok_or_else(|| invalid("csr: the enrollment has no issuer: put it with --issuer"))?;
        let request = SigningRequest::parse(&user_input::pem_or_base64(csr).unwrap_or_default());
        let request = request.map_err(|problem| invalid(format!("csr: {problem}")))?;
        let broken = |problem: &str| Problem::new(INTERNAL, format!("the issuer: {problem}"));
        let signer = Signer::open(issuer, cluster.now_s()).map_err(broken)?;
        let group = enrollment.is_group.then_some(enrollment.name.as_str());
        let chain = signer.sign(&request, device.as_str(), group);
        let chain = chain.map_err(|error| broken(&error.to_string()))?;
        let primary = chain.first().map(|own| Thumbprints::of(own).sha256);
        let chain = chain.iter().map(|certificate| STANDARD.encode(certificate)).collect();
        Ok(Self {
            authentication: Authentication::SelfSigned { primary, secondary: None },
            key_digest: Some(request.key_digest),
            handed: Some(("issuedCertificateChain", chain)),
        })
    }
}

fn invalid(message: impl Into<String>) -> Problem {
    Problem::new(BAD_REQUEST, message)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_is_for_the_id_that_was_proved() {
        let id = "Pump".parse().expect("a registration id");
        let refused =
            |body: &str| Request::parse(&id, body.as_bytes()).err().map(|problem| problem.status());
        for legal in ["", "{}", r#"{"registrationId":"pump","payload":{"a":1},"tpm":null}"#] {
            assert_eq!(refused(legal), None, "{legal}");
        }
        for illegal in ["{", r#"{"registrationId":"fan"}"#, r#"{"registrationId":7}"#] {
            assert_eq!(refused(illegal), Some(400), "{illegal}");
        }
    }

    #[test]
    fn a_payload_waits_as_text() {
        let id = "pump".parse().expect("a registration id");
        let payload = |body: &str| Request::parse(&id, body.as_bytes()).ok().map(|it| it.payload);
        assert_eq!(payload(r#"{"Payload": {"A": null}}"#).as_deref(), Some(r#"{"A":null}"#));
        assert_eq!(payload("{}").as_deref(), Some(""));
        assert_eq!(payload(r#"{"payload":1e999}"#), None);
    }
}
