//! Signs the certificates that devices ask for when they register (PKCS #10, RFC 2986).
//!
//! Only the public key of a request counts. The hub chooses the name, the lifetime and the uses, so that no request can ask for more.

use drover_core::definitions::Issuer;
use rcgen::{DnType, ExtendedKeyUsagePurpose, KeyPair, PublicKeyData as _, SubjectPublicKeyInfo};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use time::{Duration, OffsetDateTime};
use x509_parser::certification_request::X509CertificationRequest;
use x509_parser::prelude::{FromDer as _, X509Certificate};
use x509_parser::x509;

use super::Error;
use super::authority::{leaf, root};
use super::signer::{digest, time_of};

/// A request whose signature proves that the sender has the private key.
pub struct SigningRequest {
    key: SubjectPublicKeyInfo,
    /// See [`key_digest`].
    pub key_digest: String,
}

impl SigningRequest {
    pub fn parse(der: &[u8]) -> Result<Self, &'static str> {
        const UNSIGNED: &str =
            "sign it with its own key: RSA from 2048 bits, P-256, P-384 or Ed25519";
        let (_, request) = X509CertificationRequest::from_der(der)
            .map_err(|_| "use PKCS #10, as PEM or base64")?;
        request.verify_signature().map_err(|_| UNSIGNED)?;
        let public = &request.certification_request_info.subject_pki;
        let key = SubjectPublicKeyInfo::from_der(public.raw).map_err(|_| UNSIGNED)?;
        Ok(Self { key, key_digest: key_digest(public) })
    }
}

/// SHA-256 of a public key, in hex.
pub fn key_digest(key: &x509::SubjectPublicKeyInfo<'_>) -> String {
    hex::encode(digest(&key.subject_public_key.data))
}

/// The enrollment group that [`Signer::sign`] has written into a certificate.
pub fn group_of<'a>(certificate: &'a X509Certificate<'_>) -> Option<&'a str> {
    certificate.subject().iter_organizational_unit().next()?.as_str().ok()
}

/// The certificates of an issuer as DER, its own first.
pub fn chain(issuer: &Issuer) -> Vec<Vec<u8>> {
    let certificates = CertificateDer::pem_slice_iter(issuer.certificate.as_bytes());
    certificates.map_while(Result::ok).map(|certificate| certificate.to_vec()).collect()
}

/// Makes a root for ten years: its certificate and its key, as PEM.
pub fn make(name: &str, now_s: u64) -> Result<(String, String), Error> {
    let key = KeyPair::generate()?;
    let certificate = root(name, time_of(now_s)).self_signed(&key)?;
    Ok((certificate.pem(), key.serialize_pem()))
}

/// An issuer that is able to sign now.
pub struct Signer {
    issuer: rcgen::Issuer<'static, KeyPair>,
    chain: Vec<Vec<u8>>,
    now: OffsetDateTime,
    lifetime: Duration,
}

impl Signer {
    pub fn open(issuer: &Issuer, now_s: u64) -> Result<Self, &'static str> {
        const UNREADABLE: &str = "give its certificate as PEM";
        let (chain, now) = (chain(issuer), time_of(now_s));
        let own = CertificateDer::from(chain.first().ok_or(UNREADABLE)?.clone());
        let (_, parsed) = X509Certificate::from_der(&own).map_err(|_| UNREADABLE)?;
        let key = KeyPair::from_pem(issuer.key.expose()).map_err(
            |_| "give its key as PKCS #8 without a password: `openssl pkey` converts it",
        )?;
        if key.der_bytes() != &*parsed.public_key().subject_public_key.data {
            return Err("its key does not belong to its first certificate: give the matching pair");
        }
        let left = parsed.validity().not_after.to_datetime() - now;
        if !parsed.is_ca() || !left.is_positive() {
            return Err("its certificate has expired or lacks the basic constraint CA: replace it");
        }
        let lifetime = left.min(Duration::seconds(issuer.validity_s.into()));
        let issuer = rcgen::Issuer::from_ca_cert_der(&own, key).map_err(|_| UNREADABLE)?;
        Ok(Self { issuer, chain, now, lifetime })
    }

    /// A client certificate with the device id as its common name, and then those of the issuer, as DER.
    pub fn sign(
        self,
        request: &SigningRequest,
        device: &str,
        group: Option<&str>,
    ) -> Result<Vec<Vec<u8>>, Error> {
        let mut params =
            leaf(Vec::new(), &[ExtendedKeyUsagePurpose::ClientAuth], self.now, self.lifetime)?;
        params.distinguished_name.push(DnType::CommonName, device);
        if let Some(group) = group {
            params.distinguished_name.push(DnType::OrganizationalUnitName, group);
        }
        // The default depends on the key alone, and would repeat when a certificate is renewed.
        params.serial_number = Some(rand::random::<[u8; 16]>().to_vec().into());
        let own = params.signed_by(&request.key, &self.issuer)?.der().to_vec();
        Ok([own].into_iter().chain(self.chain).collect())
    }
}
