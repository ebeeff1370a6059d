//! Network abstraction for peer connections: carries bytes between two nodes, and proves which node is at the other end.
//!
//! The product uses [`TlsNetwork`](super::tls::TlsNetwork). Tests and simulation have a [`PeerNetwork`] of their own, so that no
//! code above this file uses sockets. `link` and `serve` do framing, requests and answers.

use std::fmt;
use std::io;
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};

use drover_core::ids::{LogTime, NodeId};
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::Instant;
use tonic::transport::server::Connected;

/// How nodes reach each other.
pub trait PeerNetwork: fmt::Debug + Send + Sync + 'static {
    /// Connects to a node. If the network can prove the identity of the other end, it must be that node.
    fn connect(&self, node: NodeId, address: &str) -> BoxFuture<'static, io::Result<PeerIo>>;

    /// Connections from peers, one after the other. Called once.
    fn incoming(&self) -> BoxStream<'static, io::Result<PeerIo>>;

    /// From now on, certificates are checked against this clock and not the system's.
    fn set_clock(&self, _: PeerClock) {}
}

/// Tells the time.
pub type PeerClock = Arc<dyn Fn() -> LogTime + Send + Sync>;

/// Anything that carries bytes both ways.
pub trait ByteStream: AsyncRead + AsyncWrite + Send + Unpin + 'static {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin + 'static> ByteStream for T {}

/// A connection to or from a peer.
pub struct PeerIo {
    stream: Box<dyn ByteStream>,
    peer: AuthenticatedPeer,
    revocation: Revocation,
}

/// Once it is set, the time at which the connections that share it end.
pub(super) type Revocation = Arc<OnceLock<Instant>>;

/// The node that the connection itself proves to be at the other end. `None` without TLS, where nothing is proven.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct AuthenticatedPeer(pub Option<NodeId>);

impl PeerIo {
    pub fn new(stream: impl ByteStream, peer: AuthenticatedPeer) -> Self {
        Self { stream: Box::new(stream), peer, revocation: Revocation::default() }
    }

    pub(super) fn until(self, revocation: Revocation) -> Self {
        Self { revocation, ..self }
    }
}

impl fmt::Debug for PeerIo {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PeerIo").field("peer", &self.peer).finish_non_exhaustive()
    }
}

impl Connected for PeerIo {
    type ConnectInfo = AuthenticatedPeer;

    fn connect_info(&self) -> AuthenticatedPeer {
        self.peer
    }
}

impl AsyncRead for PeerIo {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        // This needs no timer, because keep-alives cause reads.
        if self.revocation.get().is_some_and(|at| *at <= Instant::now()) {
            return Poll::Ready(Err(io::Error::other("a CA was retired after the handshake")));
        }
        Pin::new(&mut self.stream).poll_read(cx, buffer)
    }
}

impl AsyncWrite for PeerIo {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }
}

pub(crate) fn take_listener(listener: &Mutex<Option<TcpListener>>) -> TcpListener {
    let mut listener = listener.lock();
    listener.take().expect("incoming() is called once")
}

pub(crate) async fn connect_tcp(address: &str) -> io::Result<TcpStream> {
    let stream = TcpStream::connect(address).await?;
    stream.set_nodelay(true)?;
    Ok(stream)
}
