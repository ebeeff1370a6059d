//! Serves a connection on the cluster's threads while a back end reads from the JSON API (decision 106).
//!
//! The gRPC port runs there too. On the devices' threads, each call would wake the cluster's threads and be woken by them.
//! A connection moves after an authenticated read has succeeded. It returns after a refusal, and before any other request
//! is routed, because a proxy may send the requests of devices on the same connection.

use std::future::poll_fn;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Poll;

use axum::Router;
use axum::body::HttpBody as _;
use axum::extract::Request;
use axum::http::StatusCode;
use axum::response::Response;
use drover_base::json_api::{self, Form, PREFIX};
use tokio::runtime::Handle;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use tower::Service as _;

/// Parsing a larger body could delay Raft.
const BODY_BYTES_MAX: u64 = 16 * 1024;

/// The state of one connection. Only the task that polls the connection uses it, so it needs no wakers.
#[derive(Debug, Default)]
pub(super) struct ApiReads {
    /// The last response was that of a successful read, and no other kind of request has followed.
    is_reading: AtomicBool,
    has_moved: AtomicBool,
}

impl ApiReads {
    /// Routes a request, once its connection is on threads that may serve it.
    pub(super) async fn answer(&self, mut routes: Router, request: Request) -> Response {
        let is_read = is_protected_read(&request);
        self.is_reading.fetch_and(is_read, Ordering::Relaxed);
        until(|| self.is_reading() || !self.has_moved.load(Ordering::Relaxed)).await;
        let Ok(response) = routes.call(request).await;
        // A preflight of CORS needs no credential, and gets 204.
        self.is_reading.store(is_read && response.status() == StatusCode::OK, Ordering::Relaxed);
        response
    }

    /// Completes when the connection should move. Poll it after each poll of the connection.
    pub(super) async fn begun(&self) {
        until(|| self.is_reading()).await;
    }

    /// Polls the connection on `threads`. The task returns it when the reads end or the node stops.
    pub(super) fn move_to<C>(
        self: Arc<Self>,
        threads: &Handle,
        mut connection: C,
        stop: CancellationToken,
    ) -> JoinHandle<ControlFlow<hyper::Result<()>, C>>
    where
        C: Future<Output = hyper::Result<()>> + Send + Unpin + 'static,
    {
        self.has_moved.store(true, Ordering::Relaxed);
        threads.spawn(async move {
            tokio::select! {
                biased;
                ended = &mut connection => return ControlFlow::Break(ended),
                () = until(|| !self.is_reading()) => {}
                () = stop.cancelled() => {}
            }
            self.has_moved.store(false, Ordering::Relaxed);
            ControlFlow::Continue(connection)
        })
    }

    fn is_reading(&self) -> bool {
        self.is_reading.load(Ordering::Relaxed)
    }
}

/// Whether the request is a small read that needs a credential and returns one message.
fn is_protected_read(request: &Request) -> bool {
    let method = request.uri().path().strip_prefix(PREFIX).and_then(json_api::method);
    method.is_some_and(|method| method.is_read && method.form == Form::Single && !method.is_open())
        && request.body().size_hint().upper().is_some_and(|bytes| bytes <= BODY_BYTES_MAX)
}

/// Registers no waker: the condition changes only while the connection is polled, or before a new task polls it.
fn until(holds: impl Fn() -> bool) -> impl Future<Output = ()> {
    poll_fn(move |_| if holds() { Poll::Ready(()) } else { Poll::Pending })
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use drover_cluster::admission::{self, ConnectionLimiter};
    use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
    use tokio::net::{TcpListener, TcpStream};
    use tokio::runtime::Builder;
    use tokio::time::timeout;

    use super::super::{Limits, serve};
    use super::*;

    const PATIENCE: Duration = Duration::from_secs(30);
    const READ: &str = "GET /api/v1/Twins/GetTwin";

    /// Sends a request, and returns whether the cluster's threads have served it.
    async fn ask(client: &mut BufReader<TcpStream>, request: &str, bytes: u64) -> bool {
        let body = " ".repeat(bytes as usize);
        let request = format!("{request} HTTP/1.1\r\ncontent-length: {bytes}\r\n\r\n{body}");
        client.write_all(request.as_bytes()).await.unwrap();
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            assert_ne!(client.read_line(&mut head).await.unwrap(), 0, "{head}");
        }
        head.contains("x-thread: cluster\r\n")
    }

    async fn name_thread(request: Request) -> (StatusCode, [(&'static str, String); 1]) {
        let status = request.uri().query().unwrap_or("200").parse().unwrap();
        let thread = std::thread::current().name().unwrap_or_default().to_owned();
        axum::body::to_bytes(request.into_body(), usize::MAX).await.unwrap();
        (status, [("x-thread", thread)])
    }

    async fn mix_requests(cluster: Handle) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let stream = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let limiter = ConnectionLimiter::new("test", admission::Limits::without_login(8));
        let limits = Limits { handshake_timeout: 2 * PATIENCE, head_timeout: 2 * PATIENCE };
        let (routes, stop) = (Router::new().fallback(name_thread), CancellationToken::new());
        let serving = serve(listener, limiter, None, routes, limits, cluster, stop.clone());
        let (server, mut client) = (tokio::spawn(serving), BufReader::new(stream));
        assert!(!ask(&mut client, READ, 0).await);
        for (request, bytes, expected) in [
            ("POST /api/v1/Twins/GetTwin", 20, [true, true]),
            ("GET /api/v1/Twins/GetTwin?401", 0, [true, false]),
            ("OPTIONS /api/v1/Twins/GetTwin?204", 0, [true, false]),
            ("POST /api/v1/Twins/GetTwin", BODY_BYTES_MAX + 1, [false, false]),
            ("POST /api/v1/Twins/PatchTwin", 20, [false, false]),
            ("GET /api/v1/Messages/Tail", 0, [false, false]),
            ("GET /api/v1/SignIn/GetSignInOptions", 0, [false, false]),
            ("POST /devices/pump/messages/events", 20, [false, false]),
        ] {
            let found = [ask(&mut client, request, bytes).await, ask(&mut client, READ, 0).await];
            assert_eq!(found, expected, "{request}, then a read");
        }
        assert!(ask(&mut client, READ, 0).await);
        stop.cancel();
        server.await.unwrap();
    }

    #[test]
    fn a_connection_is_on_the_threads_of_the_cluster_only_while_its_reads_succeed() {
        let mut builder = Builder::new_multi_thread();
        let cluster =
            builder.worker_threads(1).thread_name("cluster").enable_all().build().unwrap();
        let devices = Builder::new_current_thread().enable_all().build().unwrap();
        let mixing = Box::pin(mix_requests(cluster.handle().clone()));
        devices.block_on(async { timeout(PATIENCE, mixing).await }).unwrap();
    }
}
