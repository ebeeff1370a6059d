//! The MQTT listeners: accept sockets within limits, do the TLS handshake, and stop in order.
//!
//! All of them share one [`ConnectionLimiter`] with the HTTPS port. A socket has one of the half-open slots until its device is
//! authenticated.

use std::future::ready;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use drover_base::tls::ServerTls;
use drover_cluster::Cluster;
use drover_cluster::admission::{Accepted, ConnectionLimiter, HandshakeError};
use drover_edge::auth::Authenticator;
use drover_edge::logins;
use drover_edge::peer::{Alpn, Peer, tls_handshake};
use drover_edge::websocket::Subprotocol;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpListener;
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tracing::warn;

use super::broker::fanout::Feeds;
use super::close::CloseReason;
use super::config::Config;
use super::connection;
use super::context::{ServerContext, counted};
use super::metrics::Meters;
use super::packets::{CONNECT_BYTES_MAX, PACKET_BYTES_MAX};
use super::socket::Stream;

/// All MQTT listeners of a node. Cheap to clone.
#[derive(Clone)]
pub struct Server {
    shared: Arc<ServerContext>,
    limiter: ConnectionLimiter,
}

/// The transport of a listener of its own. MQTT over WebSocket uses an HTTP server: [`Server::websockets`].
#[derive(Debug, Clone)]
pub enum Transport {
    Plain,
    Tls(ServerTls),
}

impl Server {
    /// Call it after the metrics recorder is installed.
    pub fn new(cluster: Cluster, config: Config) -> Self {
        let limiter =
            ConnectionLimiter::behind("devices", config.connections, config.proxies.clone())
                .shedding(cluster.clone());
        let authenticator = Authenticator::new(
            cluster.clone(),
            config.host_names.clone(),
            config.login_failures_max,
        )
        .with_anonymous_user(config.anonymous_user.clone());
        let shared = ServerContext {
            feeds: Feeds::new(cluster.clone(), Arc::clone(authenticator.catalogs())),
            authenticator: Arc::new(authenticator),
            cluster,
            config: Arc::new(config),
            meters: Meters::new(),
            stop: CancellationToken::new(),
            tasks: TaskTracker::new(),
        };
        Self { shared: Arc::new(shared), limiter }
    }

    /// For other listeners that devices connect to.
    pub fn limiter(&self) -> &ConnectionLimiter {
        &self.limiter
    }

    /// For other protocols of devices, so that failed logins are counted together.
    pub fn authenticator(&self) -> Arc<Authenticator> {
        Arc::clone(&self.shared.authenticator)
    }

    /// Accepts until [`Server::stop`].
    pub async fn serve(&self, listener: TcpListener, transport: Transport) {
        let admit = |arrival| self.admit(arrival, &transport);
        self.limiter.accept_each(&listener, &self.shared.stop, admit).await;
    }

    /// Closes all connections. Requests to the cluster may still be answered for a short time; then the sockets are
    /// closed, and devices connect to other nodes. Returns when all connections have ended, or at the deadline.
    pub async fn stop(&self, deadline: Duration) {
        self.shared.stop.cancel();
        self.shared.tasks.close();
        if timeout(deadline, self.shared.tasks.wait()).await.is_err() {
            warn!(left = self.shared.tasks.len(), "some connections did not end in time");
        }
    }

    /// Runs a connection over any stream of bytes, without TLS. Returns at once if no slot is free. For streams that
    /// are not sockets of the system, as in simulation. A connection of the broker continues in a task of its own.
    pub async fn serve_one(
        &self,
        stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
        address: IpAddr,
    ) {
        if let Some(permit) = self.limiter.admit(address) {
            permit.speak();
            self.serve_stream(stream, Peer::without_tls(permit)).await;
        }
    }

    /// MQTT over WebSocket. Clients of MQTT 3.1 ask for the second name.
    pub fn websockets(&self) -> [Subprotocol; 2] {
        ["mqtt", "mqttv3.1"].map(|name| self.websocket(name))
    }

    fn websocket(&self, name: &'static str) -> Subprotocol {
        let server = self.clone();
        Subprotocol {
            name,
            first_bytes_max: CONNECT_BYTES_MAX,
            bytes_max: PACKET_BYTES_MAX,
            serve: Arc::new(move |stream, peer: Peer| {
                // A reverse proxy may have used the connection for the requests of another client.
                logins::forget(&server.shared.cluster, &peer.permit);
                let server = server.clone();
                Box::pin(async move { server.serve_stream(stream, peer).await })
            }),
        }
    }

    /// MQTT on the HTTPS port without a WebSocket. The SDKs of AWS ask for the first name.
    pub fn alpn(&self) -> Alpn {
        let server = self.clone();
        Alpn {
            names: &[b"x-amzn-mqtt-ca", b"mqtt"],
            serve: Arc::new(move |stream, peer| {
                let shared = &server.shared;
                let work = connection::run(peer.permit.in_turn(stream), peer, Arc::clone(shared));
                shared.tasks.spawn(counted(Arc::clone(shared), work));
            }),
        }
    }

    /// Runs a connection over a stream that is already open, such as a WebSocket.
    async fn serve_stream(&self, stream: impl Stream, peer: Peer) {
        let shared = Arc::clone(&self.shared);
        let work = connection::run(stream, peer, Arc::clone(&shared));
        self.shared.tasks.track_future(counted(shared, work)).await;
    }

    fn admit(&self, arrival: Accepted, transport: &Transport) {
        let shared = Arc::clone(&self.shared);
        match transport {
            Transport::Plain => {
                self.shared.tasks.spawn(counted(Arc::clone(&shared), over_tcp(arrival, shared)));
            }
            Transport::Tls(tls) => {
                let work = over_tls(TlsAcceptor::from(tls.config()), arrival, Arc::clone(&shared));
                self.shared.tasks.spawn(counted(shared, work));
            }
        }
    }
}

async fn over_tcp(arrival: Accepted, shared: Arc<ServerContext>) {
    let meeting = arrival.handshake(shared.config.connect_timeout, |socket| ready(Ok(socket)));
    match shared.stop.run_until_cancelled(Box::pin(meeting)).await {
        Some(Ok((socket, permit))) => {
            connection::run(permit.in_turn(socket), Peer::without_tls(permit), shared).await;
        }
        Some(Err(HandshakeError::TooLong)) => Meters::closed(CloseReason::ConnectTimeout),
        Some(Err(HandshakeError::Replaced)) => Meters::closed(CloseReason::CrowdedOut),
        Some(Err(HandshakeError::Failed(_))) => Meters::closed(CloseReason::Lost),
        None => Meters::closed(CloseReason::Stopping),
    }
}

async fn over_tls(acceptor: TlsAcceptor, arrival: Accepted, shared: Arc<ServerContext>) {
    let within = shared.config.handshake_timeout;
    let note = |address, reason: &str| shared.authenticator.note_stranger(None, address, reason);
    // Boxed, so that the memory of the handshake is freed when it is complete.
    let handshake = Box::pin(tls_handshake(&acceptor, arrival, within, note));
    match shared.stop.run_until_cancelled(handshake).await {
        Some(Ok((stream, peer))) => {
            connection::run(peer.permit.in_turn(stream), peer, shared).await;
        }
        Some(Err(HandshakeError::Replaced)) => Meters::closed(CloseReason::CrowdedOut),
        Some(Err(HandshakeError::TooLong | HandshakeError::Failed(_))) => {
            Meters::closed(CloseReason::HandshakeFailed);
        }
        None => Meters::closed(CloseReason::Stopping),
    }
}
