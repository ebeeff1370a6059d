//! A network that can be cut. A node behind a closed or silent switch is cut off in both directions. With a closed switch its
//! connections break at once; with a silent switch they stay open, and no data passes. [`Pipes`] is a network without sockets, for
//! tests with paused time.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};

use drover_core::ids::NodeId;
use futures::future::BoxFuture;
use futures::stream::{self, BoxStream, StreamExt};
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, DuplexStream, ReadBuf, duplex};
use tokio::net::TcpListener;
use tokio::sync::mpsc;

use crate::peers::network::AuthenticatedPeer;
use crate::peers::network::PeerIo;
use crate::peers::network::PeerNetwork;
use crate::peers::plain::PlainNetwork;

/// The switch in front of a node. Cheap to clone.
#[derive(Debug, Clone)]
pub(super) struct Switch {
    network: Arc<dyn PeerNetwork>,
    passage: Arc<Mutex<Passage>>,
}

#[derive(Debug, Default)]
struct Passage {
    state: State,
    /// Tasks that wait for a silent switch to open.
    waiting: Vec<Waker>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum State {
    #[default]
    Open,
    Closed,
    Silent,
}

impl Switch {
    pub(super) fn new(listener: TcpListener) -> Self {
        Self::before(PlainNetwork::new(listener))
    }

    pub(super) fn before(network: impl PeerNetwork) -> Self {
        Self { network: Arc::new(network), passage: Arc::default() }
    }

    /// Closes or opens the switch. Connections through a closed switch break.
    pub(super) fn set_closed(&self, is_closed: bool) {
        self.set(if is_closed { State::Closed } else { State::Open });
    }

    /// Silences or opens the switch. Connections through a silent switch stay open, but no data passes.
    pub(super) fn set_silent(&self, is_silent: bool) {
        self.set(if is_silent { State::Silent } else { State::Open });
    }

    fn set(&self, state: State) {
        let mut passage = self.passage.lock();
        passage.state = state;
        passage.waiting.drain(..).for_each(Waker::wake);
    }

    fn poll(&self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut passage = self.passage.lock();
        match passage.state {
            State::Open => Poll::Ready(Ok(())),
            State::Closed => Poll::Ready(Err(io::ErrorKind::ConnectionReset.into())),
            State::Silent => {
                passage.waiting.push(cx.waker().clone());
                Poll::Pending
            }
        }
    }

    fn behind(&self, io: PeerIo) -> PeerIo {
        PeerIo::new(Gated { io, switch: self.clone() }, AuthenticatedPeer(None))
    }
}

impl PeerNetwork for Switch {
    fn connect(&self, node: NodeId, address: &str) -> BoxFuture<'static, io::Result<PeerIo>> {
        let (switch, connecting) = (self.clone(), self.network.connect(node, address));
        Box::pin(async move {
            poll_fn(|cx| switch.poll(cx)).await?;
            connecting.await.map(|io| switch.behind(io))
        })
    }

    fn incoming(&self) -> BoxStream<'static, io::Result<PeerIo>> {
        let switch = self.clone();
        self.network.incoming().map(move |io| io.map(|io| switch.behind(io))).boxed()
    }
}

/// Connections in memory. Tasks wait only for each other and for timers, so time can be paused.
#[derive(Debug, Clone, Default)]
pub(super) struct Pipes {
    listeners: Arc<Mutex<BTreeMap<String, mpsc::Sender<DuplexStream>>>>,
}

/// A node's end of the pipes.
#[derive(Debug)]
pub(super) struct PipesEnd {
    pipes: Pipes,
    incoming: Mutex<Option<mpsc::Receiver<DuplexStream>>>,
}

/// Limits of unread bytes in a connection, and of connections that are not accepted yet.
const PIPE_BYTES: usize = 1 << 20;
const PENDING_MAX: usize = 64;

impl Pipes {
    pub(super) fn listen(&self, address: &str) -> PipesEnd {
        let (sender, incoming) = mpsc::channel(PENDING_MAX);
        let mut listeners = self.listeners.lock();
        listeners.insert(address.to_owned(), sender);
        PipesEnd { pipes: self.clone(), incoming: Mutex::new(Some(incoming)) }
    }
}

impl PeerNetwork for PipesEnd {
    fn connect(&self, _node: NodeId, address: &str) -> BoxFuture<'static, io::Result<PeerIo>> {
        let listeners = self.pipes.listeners.lock();
        let listener = listeners.get(address).cloned();
        let (own, other) = duplex(PIPE_BYTES);
        Box::pin(async move {
            let refused = io::Error::from(io::ErrorKind::ConnectionRefused);
            let Some(listener) = listener else { return Err(refused) };
            listener.send(other).await.map_err(|_| refused)?;
            Ok(PeerIo::new(own, AuthenticatedPeer(None)))
        })
    }

    fn incoming(&self) -> BoxStream<'static, io::Result<PeerIo>> {
        let mut incoming = self.incoming.lock();
        let incoming = incoming.take().expect("incoming() is called once");
        Box::pin(stream::unfold(incoming, |mut incoming| async move {
            let io = incoming.recv().await?;
            Some((Ok(PeerIo::new(io, AuthenticatedPeer(None))), incoming))
        }))
    }
}

/// A connection through a switch. With a closed switch it breaks at the next read or write, which comes soon, because peers keep
/// talking.
struct Gated {
    io: PeerIo,
    switch: Switch,
}

impl AsyncRead for Gated {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        ready!(self.switch.poll(cx))?;
        Pin::new(&mut self.io).poll_read(cx, buffer)
    }
}

impl AsyncWrite for Gated {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        ready!(self.switch.poll(cx))?;
        Pin::new(&mut self.io).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_shutdown(cx)
    }
}
