//! Accepts HTTP connections and serves their requests. Each request carries its [`Peer`] as an extension, the device that
//! the connection remembers ([`CachedLogin`]), and the handle of its [`Connection`].
//!
//! An upgraded connection, such as a WebSocket, keeps its connection permit.

use std::convert::Infallible;
use std::future::{poll_fn, ready};
use std::ops::ControlFlow;
use std::pin::pin;
use std::sync::{Arc, Weak};
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::http::StatusCode;
use axum::response::IntoResponse as _;
use drover_base::tls::{ACME_PROTOCOL, ServerTls};
use drover_cluster::admission::{Accepted, ConnectionLimiter, HandshakeError, RevocableStream};
use drover_edge::auth::requests::CachedLogin;
use drover_edge::origin::FROM_ROUTE;
use drover_edge::peer::{Alpn, Peer, tls_handshake};
use drover_edge::preemption;
use futures::future::Either;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpListener;
use tokio::runtime::Handle;
use tokio_rustls::TlsAcceptor;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tracing::debug;

use super::Connection;
use super::api_reads::ApiReads;
use super::timer::TimerInTurn;
use crate::azure::header_case::spell;
use crate::azure::paths;

/// The largest header of a request. Tokens and the SDKs' user agents need two or three thousand bytes.
const HEAD_BYTES_MAX: usize = 16 * 1024;
/// Unsent bytes that the kernel keeps for one connection. By default it keeps megabytes for a client that does not read.
#[cfg(target_os = "linux")]
const UNSENT_BYTES_MAX: u32 = 128 * 1024;
/// The answer to a request of a route.
const NO_RECEIVER: &str =
    "this address is the hub itself, or another one: give the route the address of a receiver";

/// Timeouts for clients.
#[derive(Debug, Clone, Copy)]
pub struct Limits {
    /// For the TLS handshake.
    pub handshake_timeout: Duration,
    /// For the header of a request, from the end of the handshake or of the previous request.
    pub head_timeout: Duration,
}

/// State that all connections share.
struct Shared {
    tls: Option<(TlsAcceptor, Alpn)>,
    routes: Router,
    limits: Limits,
    api_threads: Handle,
    /// The threads of downloads, while a connection is on them.
    download_threads: Mutex<Weak<Handle>>,
    stop: CancellationToken,
}

impl Shared {
    /// Sends the handshakes of new connections to these threads, until the result is dropped.
    fn begin_download(&self, threads: &Handle) -> Arc<Handle> {
        let mut known = self.download_threads.lock();
        let threads = known.upgrade().unwrap_or_else(|| Arc::new(threads.clone()));
        *known = Arc::downgrade(&threads);
        threads
    }

    /// The devices of a campaign connect together, and a handshake does not say what its client wants. On the devices' threads,
    /// each acknowledgement would wait for all of them. `None`: the node stops.
    async fn run_handshake<T: Send + 'static>(
        &self,
        handshake: impl Future<Output = T> + Send + 'static,
    ) -> Option<T> {
        let stop = self.stop.clone();
        let handshake = async move {
            let mut handshake = pin!(stop.run_until_cancelled(handshake));
            poll_fn(|context| {
                preemption::point();
                handshake.as_mut().poll(context)
            })
            .await
        };
        let threads = self.download_threads.lock().upgrade().map(|it| Handle::clone(&it));
        match threads {
            Some(threads) => threads.spawn(handshake).await.ok()?,
            None => handshake.await,
        }
    }
}

/// Serves until `stop`; without `tls` connections are not encrypted. With it, clients can select another protocol.
/// A connection moves to `api_threads` while it reads from the JSON API. Returns when the requests in progress are answered.
pub async fn serve(
    listener: TcpListener,
    limiter: ConnectionLimiter,
    tls: Option<(ServerTls, Alpn)>,
    routes: Router,
    limits: Limits,
    api_threads: Handle,
    stop: CancellationToken,
) {
    // Accepted sockets inherit the option.
    #[cfg(target_os = "linux")]
    if let Err(error) = socket2::SockRef::from(&listener).set_tcp_notsent_lowat(UNSENT_BYTES_MAX) {
        debug!(%error, "the unsent bytes of HTTP connections cannot be limited");
    }
    let tasks = TaskTracker::new();
    let tls = tls.map(|(tls, other)| (offering(&tls, &other), other));
    // Otherwise axum builds the service of a handler without state anew for each request.
    let routes = routes.with_state(());
    let download_threads = Mutex::default();
    let shared = Arc::new(Shared { tls, routes, limits, api_threads, download_threads, stop });
    limiter
        .accept_each(&listener, &shared.stop, |arrival| {
            tasks.spawn(answer(arrival, Arc::clone(&shared)));
        })
        .await;
    tasks.close();
    tasks.wait().await;
}

fn offering(tls: &ServerTls, other: &Alpn) -> TlsAcceptor {
    let mut config = Arc::unwrap_or_clone(tls.config());
    config.alpn_protocols = vec![b"http/1.1".to_vec(), ACME_PROTOCOL.to_vec()];
    config.alpn_protocols.extend(other.names.iter().map(|name| name.to_vec()));
    TlsAcceptor::from(Arc::new(config))
}

/// Serves one connection. If the node stops before the handshake is complete, the connection is dropped.
async fn answer(arrival: Accepted, shared: Arc<Shared>) {
    let Limits { handshake_timeout, head_timeout } = shared.limits;
    if let Some((acceptor, other)) = &shared.tls {
        let acceptor = acceptor.clone();
        // Only logged: browsers end many handshakes, even after their user has accepted the certificate.
        let shaking = Box::pin(async move {
            tls_handshake(&acceptor, arrival, handshake_timeout, |_, _| {}).await
        });
        if let Some(Ok((stream, peer))) = shared.run_handshake(shaking).await {
            if stream.get_ref().1.alpn_protocol().is_some_and(|name| other.names.contains(&name)) {
                return (other.serve)(stream, peer);
            }
            answer_all(stream, peer, &shared).await;
        }
    } else {
        let meeting = arrival.handshake(head_timeout, |socket| ready(Ok(socket)));
        let met: Option<Result<_, HandshakeError>> = shared.stop.run_until_cancelled(meeting).await;
        if let Some(Ok((stream, permit))) = met {
            answer_all(stream, Peer::without_tls(permit), &shared).await;
        }
    }
}

async fn answer_all<S>(stream: S, peer: Peer, shared: &Arc<Shared>)
where
    S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
{
    let stream = RevocableStream::new(peer.permit.in_turn(stream), Arc::clone(&peer.permit));
    let timer = TimerInTurn(Arc::clone(&peer.permit));
    let (address, login) = (peer.address, CachedLogin::default());
    let (handle, reads) = (Connection::new(shared.tls.is_some()), Arc::new(ApiReads::default()));
    let (of_requests, server, of_service) =
        (handle.clone(), Arc::clone(shared), Arc::clone(&reads));
    let service = service_fn(move |request: hyper::Request<Incoming>| {
        let mut request = request.map(Body::new);
        request.extensions_mut().insert(peer.clone());
        request.extensions_mut().insert(login.clone());
        request.extensions_mut().insert(of_requests.clone());
        if request.headers().contains_key(FROM_ROUTE) {
            let refusal = (StatusCode::LOOP_DETECTED, NO_RECEIVER).into_response();
            return Either::Left(ready(Ok::<_, Infallible>(refusal)));
        }
        paths::correct(&mut request);
        let (reads, routes) = (Arc::clone(&of_service), server.routes.clone());
        Either::Right(async move {
            Ok::<_, Infallible>(spell(reads.answer(routes, request).await).await)
        })
    });
    let connection = http1::Builder::new()
        .timer(timer)
        .header_read_timeout(shared.limits.head_timeout)
        .max_buf_size(HEAD_BYTES_MAX)
        .preserve_header_case(true)
        .serve_connection(TokioIo::new(stream), service)
        .with_upgrades();
    let mut connection = Box::pin(connection);
    let ended = loop {
        tokio::select! {
            biased;
            ended = connection.as_mut() => break ended,
            () = shared.stop.cancelled() => {
                connection.as_mut().graceful_shutdown();
                break tokio::select! {
                    ended = connection => ended,
                    _ = handle.moved() => Ok(()),
                };
            }
            threads = handle.moved() => {
                let threads = shared.begin_download(threads);
                // A download can take hours, so a node that stops does not wait for it. The device resumes at another node.
                let (stop, closed) = (shared.stop.clone(), handle.closed());
                let rest = threads.spawn(async move {
                    tokio::select! {
                        ended = connection => ended,
                        () = stop.cancelled() => Ok(()),
                        () = closed => Ok(()),
                    }
                });
                break rest.await.unwrap_or(Ok(()));
            }
            () = reads.begun() => {}
        }
        let task = Arc::clone(&reads).move_to(&shared.api_threads, connection, shared.stop.clone());
        connection = match task.await.unwrap_or(ControlFlow::Break(Ok(()))) {
            ControlFlow::Continue(returned) => returned,
            ControlFlow::Break(ended) => break ended,
        };
    };
    if let Err(error) = ended {
        debug!(%address, %error, "an HTTP connection broke off");
    }
}
