//! TLS for the listeners: loads certificates and keys from PEM files, and reloads them while the node runs.
//!
//! Client certificates are optional, and an unknown CA does not fail the handshake. Devices may use self-signed
//! certificates, and their identity is checked after CONNECT (Azure IoT Hub: MQTT support). The handshake only proves that
//! the client has the key of its certificate. [`authority`] makes certificates for development.

pub mod authority;
mod clients;
mod files;
pub mod issuer;
mod p521;
mod possession;
pub mod signer;
pub mod trust;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use parking_lot::RwLock;
use rustls::client::danger::HandshakeSignatureValid;
use rustls::crypto::ring;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use rustls::{DigitallySignedStruct, DistinguishedName, ServerConfig, SignatureScheme};

pub use clients::ClientAuthority;
pub use clients::{Proven, common_name};
pub use files::read_certificates;
pub use files::{certified_key, ends_s, read_key, validity_s};
pub use p521::P521_ALGORITHMS;

/// The ALPN protocol with which an ACME server validates a host name (RFC 8737).
pub const ACME_PROTOCOL: &[u8] = b"acme-tls/1";
/// `openssl x509 -req` creates such certificates unless it is given extensions.
pub const VERSION_1: &str = "the chain has an X.509 version 1 certificate, and version 3 is required: sign it again \
    with extensions, such as openssl x509 -req -extfile <(echo basicConstraints=CA:FALSE)";

/// Why a certificate or key cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("{path}: {problem}")]
    File { path: PathBuf, problem: String },
    #[error(
        "the key {key} does not belong to the certificate {certificate}: give the matching pair"
    )]
    Mismatch { certificate: PathBuf, key: PathBuf },
    #[error("a certificate cannot be made: {0}")]
    Generation(#[from] rcgen::Error),
    #[error("TLS cannot be set up: {0}")]
    Setup(#[from] rustls::Error),
}

impl Error {
    pub fn file(path: &Path, problem: impl ToString) -> Self {
        Self::File { path: path.to_owned(), problem: problem.to_string() }
    }
}

/// Installs the cryptography provider of this process, for clients that take no other. Does nothing if there is one already.
pub fn install_provider() {
    ring::default_provider().install_default().ok();
}

/// The PEM files of a certificate chain and of its key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeyPair {
    pub certificate: PathBuf,
    pub key: PathBuf,
}

/// The certificates that ACME provides for a public host name.
#[derive(Debug)]
pub struct Public {
    pub name: String,
    pub certificate: Option<Arc<CertifiedKey>>,
    pub challenge: Option<Arc<CertifiedKey>>,
}

/// The TLS configuration of a listener. Cheap to clone.
#[derive(Debug, Clone)]
pub struct ServerTls {
    config: Arc<ServerConfig>,
    current: Arc<Current>,
}

impl ServerTls {
    /// Serves TLS 1.2 and 1.3 with this certificate.
    pub fn load(files: KeyPair) -> Result<Self, Error> {
        let provider = Arc::new(ring::default_provider());
        let certified = Arc::new(certified_key(&files, &provider)?);
        let current = Arc::new(Current {
            files,
            certified: RwLock::new(certified),
            public: RwLock::default(),
        });
        let mut config = ServerConfig::builder_with_provider(provider)
            .with_protocol_versions(&[&rustls::version::TLS13, &rustls::version::TLS12])?
            .with_client_cert_verifier(Arc::new(AnyClient))
            .with_cert_resolver(Arc::<Current>::clone(&current));
        // A client needs one ticket for its next connection, and each ticket makes the handshake a packet longer.
        config.send_tls13_tickets = 1;
        config.ticketer = ring::Ticketer::new()?;
        Ok(Self { config: Arc::new(config), current })
    }

    /// Sends TLS records of at most this many bytes of data. rustls does not negotiate their size (RFC 6066).
    pub fn with_record_bytes_max(mut self, bytes: usize) -> Self {
        const HEADER_BYTES: usize = 5;
        Arc::make_mut(&mut self.config).max_fragment_size = Some(HEADER_BYTES + bytes);
        self
    }

    pub fn config(&self) -> Arc<ServerConfig> {
        Arc::clone(&self.config)
    }

    /// The same configuration, but clients that ask for the server name `name` get the certificate of `other`.
    pub fn config_beside(&self, name: String, other: &Self) -> Arc<ServerConfig> {
        let mut config = ServerConfig::clone(&self.config);
        let (others, asked) = (Arc::clone(&self.current), Arc::clone(&other.current));
        config.cert_resolver = Arc::new(Named { name, asked, others });
        Arc::new(config)
    }

    /// Sets the certificates for new connections that ask for the public name.
    pub fn set_public(&self, public: Public) {
        *self.current.public.write() = Some(public);
    }

    /// The current chain from the files.
    pub fn chain(&self) -> Vec<CertificateDer<'static>> {
        self.current.certified.read().cert.clone()
    }

    /// The current chain for the public name.
    pub fn public_chain(&self) -> Option<Vec<CertificateDer<'static>>> {
        Some(self.current.public.read().as_ref()?.certificate.as_ref()?.cert.clone())
    }

    /// Reads the files again. New handshakes use the new certificate. If the files have an error, the old certificate
    /// is kept (S-46).
    pub fn reload(&self) -> Result<(), Error> {
        let provider = self.config.crypto_provider();
        let certified = Arc::new(certified_key(&self.current.files, provider)?);
        *self.current.certified.write() = certified;
        Ok(())
    }
}

/// The current certificate. A reload replaces it as a whole.
#[derive(Debug)]
struct Current {
    files: KeyPair,
    certified: RwLock<Arc<CertifiedKey>>,
    public: RwLock<Option<Public>>,
}

impl ResolvesServerCert for Current {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let public = self.public.read();
        let public = public.as_ref().filter(|public| hello.server_name() == Some(&public.name));
        if hello.alpn().is_some_and(|protocols| protocols.eq([ACME_PROTOCOL])) {
            return public?.challenge.clone();
        }
        if let Some(certificate) = public.and_then(|public| public.certificate.clone()) {
            return Some(certificate);
        }
        let certified = self.certified.read();
        Some(Arc::clone(&certified))
    }
}

/// Selects the certificate by the server name that the client asks for.
#[derive(Debug)]
struct Named {
    name: String,
    asked: Arc<Current>,
    others: Arc<Current>,
}

impl ResolvesServerCert for Named {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let is_named = hello.server_name() == Some(&self.name);
        let current = if is_named { &self.asked } else { &self.others };
        current.resolve(hello)
    }
}

/// A certificate in PEM format (RFC 7468): base64 in lines of 64 characters.
pub fn pem(certificate: &[u8]) -> String {
    let text = STANDARD.encode(certificate);
    let lines = text.as_bytes().chunks(64).map(String::from_utf8_lossy);
    let body = lines.collect::<Vec<_>>().join("\n");
    format!("-----BEGIN CERTIFICATE-----\n{body}\n-----END CERTIFICATE-----\n")
}

/// Accepts clients without a certificate, and any certificate whose key the client has.
#[derive(Debug)]
struct AnyClient;

impl ClientCertVerifier for AnyClient {
    fn client_auth_mandatory(&self) -> bool {
        false
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: UnixTime,
    ) -> Result<ClientCertVerified, rustls::Error> {
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        possession::verify_tls12(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        possession::verify_tls13(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        possession::ALGORITHMS.supported_schemes()
    }
}

#[cfg(test)]
mod tests;
