//! Checks certificates of devices, and proofs that an operator owns a certificate authority (Azure IoT Hub: MQTT support).
//!
//! A device is identified by the thumbprint of its certificate, or by a certificate in its name that a trusted
//! authority has signed. The TLS handshake accepts any certificate, so all checks are here. webpki builds and checks
//! the path: signatures, validity, basic constraints, length, use for clients.

use std::time::Duration;

use drover_core::access::AuthenticatedDevice;
use drover_core::definitions::Authority;
use drover_core::device::Authentication;
use drover_core::ids::DeviceId;
use rustls_pki_types::{
    CertificateDer, SignatureVerificationAlgorithm, SubjectPublicKeyInfoDer, UnixTime,
};
use sha1::{Digest, Sha1};
use sha2::Sha256;
use webpki::{EndEntityCert, KeyUsage, RawPublicKeyEntity, anchor_from_trusted_cert};
use x509_parser::prelude::{FromDer, X509Certificate};

use super::{Denied, DeviceProof, Grant, Registry, connectable};
use crate::tls::{P521_ALGORITHMS, VERSION_1, common_name};

const UNKNOWN_ISSUER: &str = "its issuer is unknown. Add that CA with drover authorities create, and verify it. The client must \
    also send its intermediate certificates";

/// SHA-1 and SHA-256 of a certificate, in lower-case hex.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Thumbprints {
    pub sha1: String,
    pub sha256: String,
}

impl Thumbprints {
    pub fn of(certificate: &[u8]) -> Self {
        Self {
            sha1: hex::encode(Sha1::digest(certificate)),
            sha256: hex::encode(Sha256::digest(certificate)),
        }
    }

    pub(super) fn include(&self, registered: &str) -> bool {
        registered == self.sha1 || registered == self.sha256
    }
}

/// Checks the certificate chain of `device`. The path to an authority is also computed for unknown devices and for
/// those with thumbprints, so that timing does not reveal which ids exist.
pub(super) fn verify(
    device: &DeviceId,
    registry: Registry<'_>,
    certificates: &[CertificateDer<'static>],
    now_s: u64,
) -> Result<DeviceProof, Denied> {
    let (own, intermediates) = certificates.split_first().ok_or(Denied::Nothing)?;
    let thumbprints = Thumbprints::of(own);
    let wanted = registry.identity.and_then(|identity| authority_of(&identity.authentication));
    let registered = registry.trust.authorities.iter().map(|(name, known)| (name.as_str(), known));
    let vouching = registered.filter(|(name, _)| wanted.is_none_or(|wanted| wanted == *name));
    let vouched = vouched_for(own, intermediates, vouching, now_s);
    let parsed = parse(own)?;
    let identity = registry.identity.ok_or(Denied::UnknownDevice)?;
    let mut expires_s = until_s(&parsed, now_s)?;
    let grant = match &identity.authentication {
        Authentication::SelfSigned { primary, secondary } => {
            let mut registered = [primary, secondary].into_iter().flatten();
            if !registered.any(|thumbprint| thumbprints.include(thumbprint)) {
                return Err(Denied::OtherCertificate);
            }
            None
        }
        Authentication::CertificateAuthority { .. } => {
            let vouched = vouched?;
            if common_name(&parsed) != Some(device.as_str()) {
                return Err(Denied::OtherResource);
            }
            expires_s = expires_s.min(vouched.until_s);
            Some(vouched.grant)
        }
        Authentication::Sas { .. }
        | Authentication::None
        | Authentication::Password(_)
        | Authentication::Token(_)
        | Authentication::Shared { .. } => return Err(Denied::OtherAuthentication),
    };
    let credentials = connectable(Some(identity))?;
    let authenticated = AuthenticatedDevice { device: device.clone(), credentials };
    Ok(DeviceProof { authenticated, expires_s, grant })
}

/// The authority that must have signed the certificate, if the device's record names one.
fn authority_of(authentication: &Authentication) -> Option<&str> {
    let Authentication::CertificateAuthority { name } = authentication else { return None };
    name.as_deref()
}

/// A valid path from a device's certificate to an authority.
pub(super) struct Vouched {
    pub(super) grant: Grant,
    /// When the certificate of the authority expires.
    until_s: u64,
}

/// An authority that is verified, enabled and valid now.
struct Anchor<'a> {
    name: &'a str,
    authority: &'a Authority,
    certificate: CertificateDer<'a>,
    until_s: u64,
}

/// Looks for a path to one of these authorities, each with a name. The one nearest to the device counts.
pub(super) fn vouched_for<'a>(
    own: &CertificateDer<'_>,
    intermediates: &[CertificateDer<'_>],
    vouching: impl Iterator<Item = (&'a str, &'a Authority)>,
    now_s: u64,
) -> Result<Vouched, Denied> {
    let candidates: Vec<_> =
        vouching.filter_map(|(name, authority)| candidate(name, authority, now_s)).collect();
    let (candidates, anchors): (Vec<_>, Vec<_>) = candidates
        .iter()
        .filter_map(|candidate| {
            Some((candidate, anchor_from_trusted_cert(&candidate.certificate).ok()?))
        })
        .unzip();
    let own = EndEntityCert::try_from(own).map_err(|error| why(&error))?;
    let algorithms = [webpki::ALL_VERIFICATION_ALGS, P521_ALGORITHMS].concat();
    let path = own
        .verify_for_usage(
            &algorithms,
            &anchors,
            intermediates,
            UnixTime::since_unix_epoch(Duration::from_secs(now_s)),
            KeyUsage::client_auth(),
            None,
            None,
        )
        .map_err(|error| why(&error))?;
    let signer = anchors.iter().zip(candidates).find(|(anchor, _)| *anchor == path.anchor());
    let (_, Anchor { name, authority, until_s, .. }) =
        signer.ok_or(Denied::NotVouchedFor(UNKNOWN_ISSUER))?;
    let certificate = authority.certificate.clone();
    let grant = Grant::Authority { name: (*name).to_owned(), certificate };
    Ok(Vouched { grant, until_s: *until_s })
}

fn candidate<'a>(name: &'a str, authority: &'a Authority, now_s: u64) -> Option<Anchor<'a>> {
    if !authority.vouches() {
        return None;
    }
    let certificate = CertificateDer::from(&authority.certificate[..]);
    let (_, parsed) = X509Certificate::from_der(&authority.certificate).ok()?;
    let until_s = until_s(&parsed, now_s).ok()?;
    Some(Anchor { name, authority, certificate, until_s })
}

#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "an enum of webpki, which adds to it; for the log alone"
)]
fn why(error: &webpki::Error) -> Denied {
    match error {
        webpki::Error::CertExpired { .. } | webpki::Error::CertNotValidYet { .. } => {
            Denied::Expired
        }
        webpki::Error::UnknownIssuer => Denied::NotVouchedFor(UNKNOWN_ISSUER),
        webpki::Error::RequiredEkuNotFoundContext(_) => Denied::NotVouchedFor("not for clients"),
        webpki::Error::CaUsedAsEndEntity => Denied::NotVouchedFor("it is itself an authority"),
        webpki::Error::EndEntityUsedAsCa => {
            Denied::NotVouchedFor("it was signed with a certificate that is not an authority")
        }
        webpki::Error::PathLenConstraintViolated => Denied::NotVouchedFor("the path is too long"),
        webpki::Error::UnsupportedCertVersion => Denied::NotVouchedFor(VERSION_1),
        webpki::Error::UnsupportedCriticalExtension => Denied::NotVouchedFor(
            "it has an unknown critical extension: sign it without that, or register its thumbprint",
        ),
        webpki::Error::UnsupportedSignatureAlgorithmContext(_) => Denied::NotVouchedFor(
            "its signature algorithm is not supported: sign it again with SHA-256",
        ),
        _ => Denied::NotVouchedFor("the path is not in order"),
    }
}

pub(super) fn parse<'a>(
    certificate: &'a CertificateDer<'_>,
) -> Result<X509Certificate<'a>, Denied> {
    let parsed = X509Certificate::from_der(certificate);
    parsed.map(|(_, parsed)| parsed).map_err(|_| Denied::Malformed)
}

/// When the certificate expires, in seconds since 1970. Fails if it is not valid now.
pub(super) fn until_s(certificate: &X509Certificate<'_>, now_s: u64) -> Result<u64, Denied> {
    let second = |time: x509_parser::time::ASN1Time| u64::try_from(time.timestamp()).unwrap_or(0);
    let validity = certificate.validity();
    let (from_s, until_s) = (second(validity.not_before), second(validity.not_after));
    if (from_s..until_s).contains(&now_s) { Ok(until_s) } else { Err(Denied::Expired) }
}

/// Why a certificate cannot be registered, or is no proof of possession.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Unfit {
    #[error("it is not a certificate")]
    Unreadable,
    #[error(
        "it is not a certificate authority: it lacks the basic constraint CA; create an X.509 version 3 certificate with openssl req -x509 -addext basicConstraints=critical,CA:TRUE"
    )]
    NoAuthority,
    #[error("it has expired, or is not valid yet")]
    Expired,
    #[error("its common name is {found:?}, not the verification code {code}")]
    OtherCode { found: String, code: String },
    #[error("the authority has not signed it")]
    NotSigned,
}

/// Checks that a certificate can be registered as an authority.
pub fn check_authority(certificate: &[u8], now_s: u64) -> Result<(), Unfit> {
    let (rest, parsed) = X509Certificate::from_der(certificate).map_err(|_| Unfit::Unreadable)?;
    let is_readable = anchor_from_trusted_cert(&CertificateDer::from(certificate)).is_ok();
    if !rest.is_empty() || !is_readable {
        return Err(Unfit::Unreadable);
    }
    if !parsed.is_ca() {
        return Err(Unfit::NoAuthority);
    }
    until_s(&parsed, now_s).map(drop).map_err(|_| Unfit::Expired)
}

/// Checks a proof of possession: a certificate with the code as its common name, signed by the authority. Nothing else
/// is required, because the usual commands can also make X.509 version 1 certificates.
pub fn check_possession(
    authority: &[u8],
    code: &str,
    proof: &[u8],
    now_s: u64,
) -> Result<(), Unfit> {
    let parse = |der| X509Certificate::from_der(der).map(|(_, parsed)| parsed);
    let authority = parse(authority).map_err(|_| Unfit::Unreadable)?;
    let proof = parse(proof).map_err(|_| Unfit::Unreadable)?;
    if proof.issuer() != authority.subject() || !is_signed_by(&proof, &authority) {
        return Err(Unfit::NotSigned);
    }
    until_s(&proof, now_s).map_err(|_| Unfit::Expired)?;
    match common_name(&proof) {
        Some(name) if name == code => Ok(()),
        found => Err(Unfit::OtherCode {
            found: found.unwrap_or_default().to_owned(),
            code: code.to_owned(),
        }),
    }
}

fn is_signed_by(proof: &X509Certificate<'_>, authority: &X509Certificate<'_>) -> bool {
    let key = SubjectPublicKeyInfoDer::from(authority.public_key().raw);
    let is_signed_with = |algorithm: &&dyn SignatureVerificationAlgorithm| {
        let (signed, signature) = (proof.tbs_certificate.as_ref(), &proof.signature_value.data);
        let key = RawPublicKeyEntity::try_from(&key);
        key.is_ok_and(|key| key.verify_signature(*algorithm, signed, signature).is_ok())
    };
    proof.verify_signature(Some(authority.public_key())).is_ok()
        || P521_ALGORITHMS.iter().any(is_signed_with)
}

#[cfg(test)]
mod tests;
