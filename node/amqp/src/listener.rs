//! The AMQP listeners: accept sockets within the limits that all protocols of devices share, do the TLS handshake, and stop in
//! order.

use std::future::ready;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use drover_base::tls::ServerTls;
use drover_cluster::Cluster;
use drover_cluster::admission::{Accepted, ConnectionLimiter, Pool};
use drover_cluster::features::event_hubs::BuiltInEndpoint;
use drover_edge::auth::Authenticator;
use drover_edge::peer::{Peer, tls_handshake};
use drover_edge::service::stream_guard::Readers;
use drover_edge::websocket::Subprotocol;
use metrics::{counter, gauge};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpListener;
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tracing::warn;

use crate::client::Hub;
use crate::config::Config;
use crate::connection;
use crate::metrics::{AMQP_EVENTS, AMQP_LINKS, AMQP_MESSAGES};
use crate::transport::Limits;

/// A client may put all frames of a large message into one WebSocket message.
const WEBSOCKET_BYTES_MAX: usize = 512 * 1024;
/// A connection can hold 2 MiB, so these shares are smaller than those of the port. Each module has its own.
const CONNECTIONS_PER_DEVICE: usize = 16;
const CONNECTIONS_PER_POLICY: usize = 512;

/// All AMQP listeners of a node. Cheap to clone.
#[derive(Clone)]
pub struct Server {
    hub: Arc<Hub>,
    limiter: ConnectionLimiter,
    tasks: TaskTracker,
}

impl Server {
    /// Call it after the metrics recorder is installed.
    pub fn new(
        cluster: Cluster,
        authenticator: Arc<Authenticator>,
        limiter: ConnectionLimiter,
        config: Config,
    ) -> Self {
        let stop = CancellationToken::new();
        let hub = Hub {
            endpoint: BuiltInEndpoint::new(cluster.clone(), config.host()),
            readers: Readers::new(cluster.clone(), stop.clone()),
            devices: Pool::new("AMQP devices", config.devices_max),
            connections: Pool::new("AMQP connections", usize::MAX)
                .with_share(CONNECTIONS_PER_POLICY)
                .with_device_share(CONNECTIONS_PER_DEVICE),
            gaps: parking_lot::Mutex::default(),
            links: gauge!(AMQP_LINKS),
            messages: counter!(AMQP_MESSAGES),
            events: counter!(AMQP_EVENTS),
            cluster,
            authenticator,
            config,
            stop,
        };
        Self { hub: Arc::new(hub), limiter, tasks: TaskTracker::new() }
    }

    /// Accepts until [`Server::stop`]. Without `tls`, connections are not encrypted.
    pub async fn serve(&self, listener: TcpListener, tls: Option<ServerTls>) {
        let admit = |arrival| {
            let hub = Arc::clone(&self.hub);
            match &tls {
                Some(tls) => self.tasks.spawn(over_tls(tls.config().into(), arrival, hub)),
                None => self.tasks.spawn(over_tcp(arrival, hub)),
            };
        };
        self.limiter.accept_each(&listener, &self.hub.stop, admit).await;
    }

    /// AMQP over WebSocket, for the HTTPS port. The Event Hubs SDKs for C# and Go use the standard's name, all others a draft's.
    pub fn websockets(&self) -> [Subprotocol; 2] {
        ["AMQPWSB10", "amqp"].map(|name| {
            let Self { hub, tasks, .. } = self.clone();
            Subprotocol {
                name,
                first_bytes_max: 4 * Limits::STRANGER.frame_bytes,
                bytes_max: WEBSOCKET_BYTES_MAX,
                serve: Arc::new(move |stream, peer| {
                    Box::pin(tasks.track_future(connection::run(stream, peer, Arc::clone(&hub))))
                }),
            }
        })
    }

    /// Runs a connection over any stream of bytes, without TLS. Returns at once if no slot is free.
    pub async fn serve_one(
        &self,
        stream: impl AsyncRead + AsyncWrite + Unpin + Send,
        address: IpAddr,
    ) {
        if let Some(permit) = self.limiter.admit(address) {
            permit.speak();
            let serving = connection::run(stream, Peer::without_tls(permit), Arc::clone(&self.hub));
            self.tasks.track_future(serving).await;
        }
    }

    /// Closes all connections. Returns when they have ended, or at the deadline.
    pub async fn stop(&self, deadline: Duration) {
        self.hub.stop.cancel();
        self.tasks.close();
        if timeout(deadline, self.tasks.wait()).await.is_err() {
            warn!(left = self.tasks.len(), "some AMQP connections did not end in time");
        }
    }
}

async fn over_tcp(arrival: Accepted, hub: Arc<Hub>) {
    let meeting = arrival.handshake(hub.config.connect_timeout, |socket| ready(Ok(socket)));
    if let Some(Ok((socket, permit))) = hub.stop.run_until_cancelled(Box::pin(meeting)).await {
        connection::run(permit.in_turn(socket), Peer::without_tls(permit), hub).await;
    }
}

async fn over_tls(acceptor: TlsAcceptor, arrival: Accepted, hub: Arc<Hub>) {
    // Boxed, so that the memory of the handshake is freed when it is complete, and the stream is not kept twice.
    let handshake = Box::pin(async {
        let within = hub.config.handshake_timeout;
        let note = |address, reason: &str| hub.authenticator.note_stranger(None, address, reason);
        let (stream, peer) = tls_handshake(&acceptor, arrival, within, note).await.ok()?;
        Some((Box::new(peer.permit.in_turn(stream)), peer))
    });
    if let Some(Some((stream, peer))) = hub.stop.run_until_cancelled(handshake).await {
        connection::run(stream, peer, hub).await;
    }
}
