//! Accepts TLS connections for the gRPC server, and identifies their clients by certificate.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use drover_base::client_log;
use drover_base::tls::{ClientAuthority, Proven};
use drover_cluster::Cluster;
use drover_cluster::admission::{ConnectionLimiter, ConnectionPermit, Refusal, RevocableStream};
use drover_core::audit::Protocol;
use drover_edge::logins;
use drover_edge::peer::Peer;
use drover_edge::service::authorization::Caller;
use futures::{Stream, StreamExt};
use http::Extensions;
use rustls::pki_types::UnixTime;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;
use tonic::transport::server::Connected;
use tonic::{Code, Status};

use super::{anonymous, status};

/// A handshake takes three round trips at most.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// TLS settings of the listener.
#[derive(Debug, Clone)]
pub struct Tls {
    /// The ALPN protocols in it are replaced by `h2`, because gRPC needs HTTP/2.
    pub config: Arc<rustls::ServerConfig>,
    /// The CA for client certificates, whose common name is the name of an access policy. `None`: certificates are
    /// ignored.
    pub clients: Option<ClientAuthority>,
    /// Gives the time at which certificates must be valid.
    pub cluster: Cluster,
}

/// The client of a connection. Each request carries a copy.
#[derive(Debug, Clone)]
pub(crate) struct GrpcPeer {
    certificate: Option<Proven>,
    permit: Arc<ConnectionPermit>,
    /// Slots for concurrent calls without a credential.
    open_calls: Arc<Semaphore>,
}

impl GrpcPeer {
    pub(super) fn new(certificate: Option<Proven>, permit: ConnectionPermit) -> Self {
        Self { certificate, ..Self::over(Arc::new(permit)) }
    }

    /// The client of a connection that another listener has accepted. Its certificate does not count.
    pub(super) fn over(permit: Arc<ConnectionPermit>) -> Self {
        let open_calls = Arc::new(Semaphore::new(anonymous::CALLS_MAX));
        Self { certificate: None, permit, open_calls }
    }

    /// The client certificate as verified when the connection was made.
    pub(crate) fn certificate(&self) -> Option<&Proven> {
        self.certificate.as_ref()
    }

    /// The client's own address, also behind a load balancer that uses the PROXY protocol.
    pub(super) fn address(&self) -> std::net::IpAddr {
        self.permit.address()
    }

    /// Marks the connection as authenticated. From then on it counts towards the caller's share.
    pub(super) fn prove(&self, cluster: &Cluster, caller: &Caller) -> Result<(), Status> {
        logins::admit(cluster, &self.permit, caller).map_err(|refusal| {
            let (code, reason) = match refusal {
                Refusal::Replaced => (Code::Unavailable, "REPLACED"),
                Refusal::Full | Refusal::Crowded => {
                    (Code::ResourceExhausted, "TOO_MANY_CONNECTIONS")
                }
            };
            status::refused(code, reason, &refusal.to_string())
        })
    }

    /// A slot for a call without a credential, if the connection has one left.
    pub(super) fn begin_open_call(&self) -> Option<OwnedSemaphorePermit> {
        Arc::clone(&self.open_calls).try_acquire_owned().ok()
    }
}

/// The layers of the API expect a [`GrpcPeer`], so this wraps the HTTPS client in one.
pub(super) fn add_https_client(extensions: &mut Extensions, protocol: Protocol) {
    if let Some(peer) = extensions.get::<Peer>() {
        let peer = GrpcPeer::over(Arc::clone(&peer.permit));
        extensions.insert(peer);
    }
    extensions.insert(protocol);
}

/// A TLS connection. It is closed if a newer one takes its permit.
pub(crate) struct Connection {
    stream: RevocableStream<TlsStream<TcpStream>>,
    peer: GrpcPeer,
}

impl Connected for Connection {
    type ConnectInfo = GrpcPeer;

    fn connect_info(&self) -> GrpcPeer {
        self.peer.clone()
    }
}

/// Accepts connections until it is dropped. The TLS handshake of each connection that it returns is complete.
pub(crate) fn connections(
    listener: TcpListener,
    tls: Tls,
    limiter: ConnectionLimiter,
) -> impl Stream<Item = io::Result<Connection>> {
    let Tls { config, clients, cluster } = tls;
    let mut config = Arc::unwrap_or_clone(config);
    config.alpn_protocols = vec![b"h2".to_vec()];
    let acceptor = TlsAcceptor::from(Arc::new(config));
    let handshake = move |stream: TcpStream| {
        let (address, accepting) = (stream.peer_addr(), acceptor.accept(stream));
        async move {
            accepting.await.inspect_err(|error| {
                if let Ok(address) = address {
                    client_log::handshake_failed(address.ip(), error);
                }
            })
        }
    };
    limiter.handshake_each(listener, HANDSHAKE_TIMEOUT, handshake).map(move |(stream, permit)| {
        let chain = stream.get_ref().1.peer_certificates().unwrap_or_default();
        let now = UnixTime::since_unix_epoch(Duration::from_millis(cluster.now().get()));
        let certificate = clients
            .as_ref()
            .and_then(|authority| authority.authenticated(permit.address(), chain, now));
        let peer = GrpcPeer::new(certificate, permit);
        Ok(Connection { stream: RevocableStream::new(stream, Arc::clone(&peer.permit)), peer })
    })
}

impl AsyncRead for Connection {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(context, buffer)
    }
}

impl AsyncWrite for Connection {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
