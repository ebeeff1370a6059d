//! The CA for clients of the API. A client certificate that it has signed stands for an access policy.
//!
//! The TLS handshake accepts any client certificate and proves only that the client has its key. This module checks the
//! certificate afterwards. The result is valid only until the certificate expires, so callers must check
//! [`Proven::until_s`] again later.

use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::RwLock;
use rustls::RootCertStore;
use rustls::crypto::ring;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::ClientCertVerifier;
use x509_parser::certificate::X509Certificate;

use super::{Error, VERSION_1, read_certificates};
use crate::client_log::{self, Who};

/// CA certificates from a PEM file. A reload replaces all of them. Cheap to clone.
#[derive(Debug, Clone)]
pub struct ClientAuthority {
    file: PathBuf,
    verifier: Arc<RwLock<Arc<dyn ClientCertVerifier>>>,
}

/// The verified content of a client certificate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Proven {
    pub common_name: Arc<str>,
    /// When the certificate expires, in seconds since 1970.
    pub until_s: u64,
}

impl ClientAuthority {
    pub fn load(file: PathBuf) -> Result<Self, Error> {
        let verifier = Arc::new(RwLock::new(verifier(&file)?));
        Ok(Self { file, verifier })
    }

    /// Reads the file again for new connections. If it has an error, the old CAs are kept. Open connections keep their
    /// result.
    pub fn reload(&self) -> Result<(), Error> {
        let verifier = verifier(&self.file)?;
        *self.verifier.write() = verifier;
        Ok(())
    }

    /// Verifies a certificate chain, the client's own certificate first. Logs why a chain is rejected.
    pub fn authenticated(
        &self,
        client: IpAddr,
        chain: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Option<Proven> {
        let (leaf, intermediates) = chain.split_first()?;
        let verifier = Arc::clone(&self.verifier.read());
        if let Err(error) = verifier.verify_client_cert(leaf, intermediates, now) {
            let is_old = error.to_string().contains("UnsupportedCertVersion");
            let other = "use a client certificate that is valid now and signed by tls.client_ca";
            client_log::refused(
                client,
                Who::Unknown,
                None,
                if is_old { &VERSION_1 } else { &other },
            );
            return None;
        }
        named_by(leaf)
    }
}

fn verifier(file: &Path) -> Result<Arc<dyn ClientCertVerifier>, Error> {
    let mut roots = RootCertStore::empty();
    for authority in read_certificates(file)? {
        roots.add(authority).map_err(|error| Error::file(file, error))?;
    }
    let provider = Arc::new(ring::default_provider());
    WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider)
        .build()
        .map(|verifier| verifier as Arc<dyn ClientCertVerifier>)
        .map_err(|error| Error::file(file, error))
}

/// The common name and the expiry. `None` unless there is exactly one common name.
fn named_by(certificate: &CertificateDer<'_>) -> Option<Proven> {
    let (_, certificate) = x509_parser::parse_x509_certificate(certificate).ok()?;
    let until_s = certificate.validity().not_after.timestamp().try_into().ok()?;
    Some(Proven { common_name: common_name(&certificate)?.into(), until_s })
}

/// The common name, if there is exactly one. With two it would be ambiguous.
pub fn common_name<'a>(certificate: &'a X509Certificate<'_>) -> Option<&'a str> {
    let mut names = certificate.subject().iter_common_name();
    let name = names.next()?.as_str().ok()?;
    names.next().is_none().then_some(name)
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::time::Duration;

    use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};

    use super::*;

    /// 2026-01-01. Certificates made by rcgen are valid from 1975 to 4096.
    const NOW_S: u64 = 1_767_225_600;

    struct Signer {
        pem: String,
        issuer: Issuer<'static, KeyPair>,
    }

    fn signer() -> Signer {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let key = KeyPair::generate().expect("ring makes keys");
        let pem = params.self_signed(&key).expect("it signs itself").pem();
        Signer { pem, issuer: Issuer::new(params, key) }
    }

    fn certificate(signer: &Signer, names: &[&str]) -> CertificateDer<'static> {
        let mut params = CertificateParams::default();
        params.distinguished_name = rcgen::DistinguishedName::new();
        for name in names {
            params.distinguished_name.push(DnType::CommonName, *name);
        }
        let key = KeyPair::generate().expect("ring makes keys");
        params.signed_by(&key, &signer.issuer).expect("the authority signs").der().clone()
    }

    fn name(authority: &ClientAuthority, chain: &[CertificateDer<'_>]) -> Option<String> {
        let now = UnixTime::since_unix_epoch(Duration::from_secs(NOW_S));
        authority
            .authenticated([127, 0, 0, 1].into(), chain, now)
            .map(|authenticated| authenticated.common_name.to_string())
    }

    #[test]
    fn a_certificate_names_a_policy_only_if_the_authority_for_clients_signed_it() {
        let folder = tempfile::tempdir().expect("a temporary folder");
        let file = folder.path().join("clients.pem");
        let (ours, stranger) = (signer(), signer());
        fs::write(&file, &ours.pem).expect("written");
        let authority = ClientAuthority::load(file).expect("in order");
        assert_eq!(name(&authority, &[certificate(&ours, &["reader"])]).as_deref(), Some("reader"));
        assert_eq!(name(&authority, &[certificate(&stranger, &["reader"])]), None);
        assert_eq!(name(&authority, &[certificate(&ours, &[])]), None, "no name");
        assert_eq!(name(&authority, &[]), None);
    }

    #[test]
    fn a_reload_believes_the_new_authority_only_and_a_bad_file_changes_nothing() {
        let folder = tempfile::tempdir().expect("a temporary folder");
        let file = folder.path().join("clients.pem");
        let (before, after) = (signer(), signer());
        fs::write(&file, &before.pem).expect("written");
        let authority = ClientAuthority::load(file.clone()).expect("in order");
        fs::write(&file, &after.pem).expect("written");
        authority.reload().expect("in order");
        assert_eq!(name(&authority, &[certificate(&before, &["reader"])]), None);
        fs::write(&file, "nonsense").expect("written");
        assert!(authority.reload().is_err());
        assert_eq!(
            name(&authority, &[certificate(&after, &["reader"])]).as_deref(),
            Some("reader")
        );
    }
}
