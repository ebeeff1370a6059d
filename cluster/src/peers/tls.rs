//! Mutual TLS between nodes: a certificate names its node, and both ends check the name.
//!
//! The connecting side checks that the certificate names the node that it wants to reach. The accepting side learns from the
//! certificate which node connects, before it parses any message (security tests S-40). Signing and renewing certificates is the
//! program's task.

use std::io;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use drover_core::ids::NodeId;
use futures::future::BoxFuture;
use futures::stream::{BoxStream, StreamExt};
use parking_lot::{Mutex, RwLock};
use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::ServerCertVerifier as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::{VerifierBuilderError, WebPkiClientVerifier};
use rustls::time_provider::{DefaultTimeProvider, TimeProvider};
use rustls::{CertificateError, ClientConfig, RootCertStore, ServerConfig};
use tokio::io::BufReader;
use tokio::net::{TcpListener, TcpStream};
use tokio::time::Instant;
use tokio_rustls::server::TlsStream;
use tokio_rustls::{TlsAcceptor, TlsConnector};
use x509_parser::extensions::GeneralName;
use x509_parser::prelude::{FromDer, X509Certificate};

use super::network::{
    AuthenticatedPeer, PeerClock, PeerIo, PeerNetwork, Revocation, connect_tcp, take_listener,
};
use crate::admission::{ConnectionLimiter, ConnectionPermit, Holder, Limits, RevocableStream};

/// For 64 nodes, whose former connections may still be open. Strangers cannot take their permits.
pub const CONNECTIONS: Limits =
    Limits { unauthenticated: 64, authenticated: 192, authenticated_per_device: 0 };
/// Even a peer on the other side of the world needs well under a second.
pub(crate) const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// How often a refused connection is logged: a peer with a wrong certificate tries again all the time.
const REFUSALS_INTERVAL: Duration = Duration::from_secs(5);
/// rustls asks for 4 KiB at a time. With a buffer below it, a large entry needs few system calls.
const READ_BYTES: usize = 64 * 1024;
/// Connections stay open this long after a CA is retired, so that the change and its answer reach the other nodes.
const REVOCATION_DELAY: Duration = Duration::from_secs(1);
/// The protocol inside TLS.
const ALPN: &[u8] = b"h2";

type Accepted = TlsStream<BufReader<TcpStream>>;

/// This node's certificate and key, and the authorities that it trusts.
#[derive(Debug)]
pub struct TlsIdentity {
    /// The cluster's certificate authorities. Certificates of others are refused.
    pub authorities: Vec<CertificateDer<'static>>,
    /// This node's certificate, and the intermediates up to an authority.
    pub chain: Vec<CertificateDer<'static>>,
    pub key: PrivateKeyDer<'static>,
}

/// Why peers would not accept a certificate for a node.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
pub enum Unproven {
    #[error(
        "it is the certificate of node {found}, and this is node {wanted}: give each machine its own"
    )]
    OtherNode { found: NodeId, wanted: NodeId },
    #[error("it must have {wanted} as its only DNS name (subject alternative name)")]
    NoNode { wanted: String },
    #[error("no certificate authority of the nodes has signed it")]
    UnknownAuthority,
    #[error("it must allow both server and client authentication")]
    Purpose,
    #[error("{0}")]
    Other(rustls::Error),
}

impl From<rustls::Error> for Unproven {
    #[expect(clippy::wildcard_enum_match_arm, reason = "rustls says the rest better than we could")]
    fn from(error: rustls::Error) -> Self {
        match error {
            // An authority of the same name with another key has another signature.
            rustls::Error::InvalidCertificate(
                CertificateError::UnknownIssuer | CertificateError::BadSignature,
            ) => Self::UnknownAuthority,
            rustls::Error::InvalidCertificate(
                CertificateError::InvalidPurpose | CertificateError::InvalidPurposeContext { .. },
            ) => Self::Purpose,
            error => Self::Other(error),
        }
    }
}

impl TlsIdentity {
    /// Whether peers will accept this as the identity of `node`. Makes the checks of both ends of a connection.
    pub fn check(&self, node: NodeId, now: UnixTime) -> Result<(), Unproven> {
        let wanted = certificate_name(node);
        let leaf = self.chain.first().ok_or(rustls::Error::NoCertificatesPresented)?;
        match node_of(leaf) {
            None => return Err(Unproven::NoNode { wanted }),
            Some(found) if found != node => {
                return Err(Unproven::OtherNode { found, wanted: node });
            }
            Some(_) => {}
        }
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let roots = Arc::new(roots(&self.authorities)?);
        let unusable = |error: VerifierBuilderError| rustls::Error::General(error.to_string());
        let name = ServerName::try_from(wanted).map_err(|_| rustls::Error::UnsupportedNameType)?;
        WebPkiServerVerifier::builder_with_provider(Arc::clone(&roots), Arc::clone(&provider))
            .build()
            .map_err(unusable)?
            .verify_server_cert(leaf, &self.chain[1..], &name, &[], now)?;
        WebPkiClientVerifier::builder_with_provider(roots, provider)
            .build()
            .map_err(unusable)?
            .verify_client_cert(leaf, &self.chain[1..], now)?;
        Ok(())
    }
}

fn roots(authorities: &[CertificateDer<'static>]) -> Result<RootCertStore, rustls::Error> {
    let mut roots = RootCertStore::empty();
    for authority in authorities {
        roots.add(authority.clone())?;
    }
    Ok(roots)
}

/// The name of a node in its certificate, a DNS subject alternative name.
pub fn certificate_name(node: NodeId) -> String {
    format!("node-{}-{}.drover", node.number(), node.generation())
}

/// TCP with mutual TLS 1.3.
pub struct TlsNetwork {
    listener: Mutex<Option<TcpListener>>,
    limiter: ConnectionLimiter,
    ends: Arc<RwLock<Ends>>,
    clock: Arc<CertificateClock>,
}

/// The clock that certificates are checked against: the system's until a better one is set.
#[derive(Default)]
struct CertificateClock(OnceLock<PeerClock>);

impl std::fmt::Debug for CertificateClock {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("CertificateClock").finish_non_exhaustive()
    }
}

impl TimeProvider for CertificateClock {
    fn current_time(&self) -> Option<UnixTime> {
        match self.0.get() {
            Some(clock) => Some(UnixTime::since_unix_epoch(Duration::from_millis(clock().get()))),
            None => DefaultTimeProvider.current_time(),
        }
    }
}

/// TLS settings for both ends of a connection, with this node's identity.
#[derive(Clone)]
struct Ends {
    connector: TlsConnector,
    acceptor: TlsAcceptor,
    authorities: Arc<[CertificateDer<'static>]>,
    revocation: Revocation,
}

impl std::fmt::Debug for TlsNetwork {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("TlsNetwork").finish_non_exhaustive()
    }
}

impl TlsNetwork {
    pub fn new(
        listener: TcpListener,
        limiter: ConnectionLimiter,
        identity: TlsIdentity,
    ) -> Result<Self, rustls::Error> {
        let clock = Arc::<CertificateClock>::default();
        let ends = Arc::new(RwLock::new(Ends::new(identity, &clock)?));
        Ok(Self { listener: Mutex::new(Some(listener)), limiter, ends, clock })
    }

    /// Uses this identity for new connections. Open ones continue, unless a CA is no longer trusted: then all peers must
    /// authenticate again.
    pub fn renew(&self, identity: TlsIdentity) -> Result<(), rustls::Error> {
        let mut new = Ends::new(identity, &self.clock)?;
        let mut ends = self.ends.write();
        if ends.authorities.iter().all(|known| new.authorities.contains(known)) {
            new.revocation = Arc::clone(&ends.revocation);
        } else {
            ends.revocation.get_or_init(|| Instant::now() + REVOCATION_DELAY);
        }
        *ends = new;
        Ok(())
    }
}

impl Ends {
    fn new(identity: TlsIdentity, clock: &Arc<CertificateClock>) -> Result<Self, rustls::Error> {
        let clock = || Arc::<CertificateClock>::clone(clock);
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let roots = Arc::new(roots(&identity.authorities)?);
        let versions = [&rustls::version::TLS13];

        let mut client = ClientConfig::builder_with_details(Arc::clone(&provider), clock())
            .with_protocol_versions(&versions)?
            .with_root_certificates(Arc::clone(&roots))
            .with_client_auth_cert(identity.chain.clone(), identity.key.clone_key())?;
        client.alpn_protocols = vec![ALPN.to_vec()];

        let verifier = WebPkiClientVerifier::builder_with_provider(roots, Arc::clone(&provider))
            .build()
            .map_err(|error| rustls::Error::General(error.to_string()))?;
        let mut server = ServerConfig::builder_with_details(provider, clock())
            .with_protocol_versions(&versions)?
            .with_client_cert_verifier(verifier)
            .with_single_cert(identity.chain, identity.key)?;
        server.alpn_protocols = vec![ALPN.to_vec()];
        // A resumed session would be trusted as long as its ticket is valid, even if the certificate was revoked meanwhile.
        server.send_tls13_tickets = 0;

        Ok(Self {
            connector: TlsConnector::from(Arc::new(client)),
            acceptor: TlsAcceptor::from(Arc::new(server)),
            authorities: identity.authorities.into(),
            revocation: Revocation::default(),
        })
    }
}

impl PeerNetwork for TlsNetwork {
    fn set_clock(&self, clock: PeerClock) {
        // Only the first call counts: a network belongs to one node, which has one clock.
        self.clock.0.set(clock).ok();
    }

    fn connect(&self, node: NodeId, address: &str) -> BoxFuture<'static, io::Result<PeerIo>> {
        let Ends { connector, revocation, .. } = current(&self.ends);
        let address = address.to_owned();
        Box::pin(async move {
            let name = ServerName::try_from(certificate_name(node)).map_err(io::Error::other)?;
            let stream = BufReader::with_capacity(READ_BYTES, connect_tcp(&address).await?);
            let stream = connector.connect(name, stream).await?;
            Ok(PeerIo::new(stream, AuthenticatedPeer(Some(node))).until(revocation))
        })
    }

    fn incoming(&self) -> BoxStream<'static, io::Result<PeerIo>> {
        let (listener, ends) = (take_listener(&self.listener), Arc::clone(&self.ends));
        let refusals = Arc::new(Seldom::default());
        let handshake = move |stream| {
            let Ends { acceptor, revocation, .. } = current(&ends);
            let refusals = Arc::clone(&refusals);
            async move {
                let shaken = handshake(acceptor, stream).await;
                shaken.map(|(stream, node)| (stream, node, revocation)).inspect_err(|error| {
                    if refusals.may_tell(Instant::now()) {
                        tracing::info!(%error, "refused a connection to the peer port");
                    }
                })
            }
        };
        let met = self.limiter.clone().handshake_each(listener, HANDSHAKE_TIMEOUT, handshake);
        met.filter_map(async |((stream, node, revocation), permit)| {
            known(stream, node, permit).map(|io| Ok(io.until(revocation)))
        })
        .boxed()
    }
}

/// Limits log lines about refused connections, so that strangers cannot fill the log.
#[derive(Default)]
struct Seldom(Mutex<Option<Instant>>);

impl Seldom {
    fn may_tell(&self, now: Instant) -> bool {
        let mut told = self.0.lock();
        let may_tell = told.is_none_or(|told| now >= told + REFUSALS_INTERVAL);
        if may_tell {
            *told = Some(now);
        }
        may_tell
    }
}

fn current(ends: &RwLock<Ends>) -> Ends {
    ends.read().clone()
}

/// Gives a node with a valid certificate a proven permit, which no stranger can take.
fn known(stream: Accepted, node: NodeId, permit: ConnectionPermit) -> Option<PeerIo> {
    if let Err(refusal) = permit.prove(&Holder::address(permit.address())) {
        tracing::warn!(%node, %refusal, "refused a connection of a peer");
        return None;
    }
    Some(PeerIo::new(RevocableStream::new(stream, Arc::new(permit)), AuthenticatedPeer(Some(node))))
}

async fn handshake(acceptor: TlsAcceptor, stream: TcpStream) -> io::Result<(Accepted, NodeId)> {
    let stream = acceptor.accept(BufReader::with_capacity(READ_BYTES, stream)).await?;
    let (_, session) = stream.get_ref();
    let certificate = session
        .peer_certificates()
        .and_then(|chain| chain.first())
        .ok_or_else(|| io::Error::other("the peer sent no certificate"))?;
    let node = node_of(certificate)
        .ok_or_else(|| io::Error::other("the peer's certificate does not name a node"))?;
    Ok((stream, node))
}

/// The node that a certificate names: it must name exactly one, and nothing else, in its DNS names.
#[expect(clippy::wildcard_enum_match_arm, reason = "names of other kinds do not name nodes")]
fn node_of(certificate: &CertificateDer<'_>) -> Option<NodeId> {
    let (_, certificate) = X509Certificate::from_der(certificate).ok()?;
    let names = certificate.subject_alternative_name().ok()??;
    let mut nodes = names.value.general_names.iter().filter_map(|name| match name {
        GeneralName::DNSName(name) => Some(parse_certificate_name(name)),
        _ => None,
    });
    let node = nodes.next()??;
    nodes.next().is_none().then_some(node)
}

fn parse_certificate_name(name: &str) -> Option<NodeId> {
    let (number, generation) =
        name.strip_prefix("node-")?.strip_suffix(".drover")?.split_once('-')?;
    let node = NodeId::new(number.parse().ok()?, generation.parse().ok()?);
    // Rules out "+1" and "01", which parse but are not canonical.
    (certificate_name(node) == name).then_some(node)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_canonical_name_of_a_node_is_read() {
        let node = NodeId::new(7, 2);
        assert_eq!(parse_certificate_name(&certificate_name(node)), Some(node));
        for name in ["node-7.drover", "node-07-2.drover", "node-+7-2.drover", "node-7-2", "pump-7"]
        {
            assert_eq!(parse_certificate_name(name), None, "{name}");
        }
        assert_eq!(parse_certificate_name("node-7-65536.drover"), None);
        assert_eq!(parse_certificate_name("node-7-2.drover.example"), None);
    }
}
