//! The limiter of a port: limits its connections, and replaces old ones when too many come.
//!
//! Every listener of a node has a limiter, so that strangers cannot take all files and all memory. [`permits`] decides; this file
//! applies the decisions to sockets. A connection holds a [`ConnectionPermit`] while its socket is open, and learns through it when the
//! permit is given to another connection.
//!
//! [`Pool`] and [`Rates`] give each identity a share of any resource, connections included.

mod back_ends;
mod door;
mod holder;
mod permits;
mod pool;
mod proxy;
pub(crate) mod rates;
mod refusals;
pub(crate) mod requests;
mod revocable_stream;
mod subnet;

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use drover_core::backoff::Backoff;
use futures::{FutureExt as _, Stream, StreamExt};
use ipnet::IpNet;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio::task::JoinError;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};
use tracing::{debug, warn};

pub use back_ends::{BackEnds, METERED_BYTES, Throttled, Unread};
pub use door::Load;
pub use holder::Holder;
pub use permits::{Limits, Refusal};
pub use pool::{Exhausted, Pool, PoolPermit, holding};
pub use proxy::read_client;
pub use rates::{Rate, Rates};
pub use revocable_stream::RevocableStream;
pub use subnet::Subnet;

use crate::metrics::AdmissionMeters;
use crate::overload::reads::{InTurn, Reader, poll_in_turn};
use door::Door;
use parking_lot::Mutex;
use permits::{Denied, Number, Permits};
use proxy::Proxies;

/// Back-off after a failed accept, doubled each time up to the maximum. Without it a node without free file descriptors would
/// spin.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(10), Duration::from_secs(1));
/// How long a new connection waits for a permit that is about to become free.
const PERMIT_TIMEOUT: Duration = Duration::from_secs(1);
/// Connections that have finished their handshake and wait for their server.
const READY_MAX: usize = 64;
/// Connections of one identity, however large the port is. Each can hold buffers.
const SHARE_MAX: usize = 4_096;

/// The limiter of a port, or of several that share their permits. Cheap to clone.
#[derive(Debug, Clone)]
pub struct ConnectionLimiter {
    shared: Arc<Shared>,
    load: Option<Arc<dyn Load>>,
}

#[derive(Debug)]
struct Shared {
    permits: Mutex<Permits<CancellationToken>>,
    authenticated: Pool,
    authenticated_max: usize,
    /// Each connection that waits at a door has a clone.
    held: Arc<()>,
    proxies: Proxies,
    meters: AdmissionMeters,
}

impl Shared {
    /// Held connections use the files of authenticated ones that are absent. An eighth stays free for the logins in progress.
    fn holds_too_many(&self) -> bool {
        let free = self.authenticated_max.saturating_sub(self.authenticated.used());
        Arc::strong_count(&self.held) - 1 > free - free / 8
    }

    fn change<R>(&self, change: impl FnOnce(&mut Permits<CancellationToken>) -> R) -> R {
        let mut permits = self.permits.lock();
        let changed = change(&mut permits);
        self.meters.note(permits.unauthenticated(), self.authenticated.used());
        changed
    }
}

impl ConnectionLimiter {
    /// `port` is its name in metrics. Create it after the metrics recorder is installed.
    pub fn new(port: &'static str, limits: Limits) -> Self {
        Self::behind(port, limits, Vec::new())
    }

    /// The same behind load balancers, which name the client by the PROXY protocol.
    pub fn behind(port: &'static str, limits: Limits, proxies: Vec<IpNet>) -> Self {
        let permits = Mutex::new(Permits::new(limits));
        let (proxies, meters) = (Proxies(proxies), AdmissionMeters::new(port));
        let authenticated = Pool::new("connections", limits.authenticated)
            .with_share(limits.authenticated.div_ceil(2).min(SHARE_MAX))
            .with_device_share(limits.authenticated_per_device);
        let (authenticated_max, held) = (limits.authenticated, Arc::default());
        let shared = Shared { permits, authenticated, authenticated_max, held, proxies, meters };
        Self { shared: Arc::new(shared), load: None }
    }

    /// Makes each listener hold new connections while the node is busy.
    pub fn shedding(self, load: impl Load + 'static) -> Self {
        Self { load: Some(Arc::new(load)), ..self }
    }

    /// A permit for a client that connects from `address`. `None`: turn it away.
    pub fn admit(&self, address: IpAddr) -> Option<ConnectionPermit> {
        self.try_admit(address).ok()
    }

    fn try_admit(&self, address: IpAddr) -> Result<ConnectionPermit, Denied> {
        let address = address.to_canonical();
        let told = CancellationToken::new();
        let admitted = self
            .shared
            .change(|permits| permits.arrive(Subnet::of(address), told.clone(), Instant::now()));
        let (number, replaced) = admitted.inspect_err(|denied| {
            if *denied == Denied::Full {
                self.shared.meters.rejected.increment(1);
                debug!(%address, "rejected a connection: no permit is free");
            }
        })?;
        if let Some(replaced) = replaced {
            self.shared.meters.replaced.increment(1);
            replaced.cancel();
        }
        self.shared.meters.accepted.increment(1);
        let (shared, lease) = (Arc::clone(&self.shared), Mutex::default());
        let reader = self.load.as_ref().map(|load| Reader::new(load.reads()));
        Ok(ConnectionPermit { shared, number, address, told, lease, reader })
    }

    /// Hands each socket that gets a permit to `admit`, which must not wait, until `stop`.
    pub async fn accept_each(
        &self,
        listener: &TcpListener,
        stop: &CancellationToken,
        mut admit: impl FnMut(Accepted),
    ) {
        let (mut backoff, mut door) = (BACKOFF, Door::new(self.load.as_deref(), &self.shared));
        loop {
            let accepted = tokio::select! {
                biased;
                () = stop.cancelled() => return,
                accepted = listener.accept() => Some(accepted),
                () = door.opens() => None,
            };
            match accepted {
                Some(Ok((socket, address))) => {
                    backoff.reset();
                    door.hold(socket, address);
                }
                Some(Err(error)) => {
                    let wait = backoff.next_delay();
                    warn!(%error, ?wait, "a connection could not be accepted");
                    sleep(wait).await;
                }
                None => {}
            }
            while let Some((socket, address)) = door.release() {
                if let Some(arrival) = self.arrival(socket, address).await {
                    admit(arrival);
                }
            }
        }
    }

    /// Connections whose handshakes have succeeded, one after the other, until the stream is dropped. Handshakes run in parallel,
    /// so that a slow client delays no other; none may take longer than `within`.
    pub fn handshake_each<T, F>(
        self,
        listener: TcpListener,
        within: Duration,
        handshake: impl Fn(TcpStream) -> F + Clone + Send + Sync + 'static,
    ) -> impl Stream<Item = (T, ConnectionPermit)> + Send + 'static
    where
        T: Send + 'static,
        F: Future<Output = io::Result<T>> + Send,
    {
        let (ready, met) = mpsc::channel(READY_MAX);
        let stop = CancellationToken::new();
        let dropped = stop.clone().drop_guard();
        let accepting = tokio::spawn(async move {
            self.accept_each(&listener, &stop, |arrival| {
                let (ready, handshake) = (ready.clone(), handshake.clone());
                tokio::spawn(async move {
                    let address = arrival.address();
                    match arrival.handshake(within, handshake).await {
                        // Fails if the server has stopped.
                        Ok(met) => drop(ready.send(met).await),
                        Err(reason) => debug!(%address, %reason, "a handshake failed"),
                    }
                });
            })
            .await;
        });
        // Passes a panic on to the task of the server, which is watched.
        let panics = accepting.into_stream().filter_map(|ended| {
            if let Err(Ok(panic)) = ended.map_err(JoinError::try_into_panic) {
                std::panic::resume_unwind(panic);
            }
            std::future::ready(None)
        });
        // Dropping the stream drops the guard, which closes the listener.
        ReceiverStream::new(met).chain(panics).inspect(move |_| _ = &dropped)
    }

    async fn arrival(&self, socket: TcpStream, address: SocketAddr) -> Option<Accepted> {
        // Small answers must not wait for more data.
        if let Err(error) = socket.set_nodelay(true) {
            debug!(%address, %error, "the client closed its connection at once");
            return None;
        }
        let patience = Instant::now() + PERMIT_TIMEOUT;
        loop {
            match self.try_admit(address.ip()) {
                Ok(permit) => return Some(Accepted { socket, permit }),
                // Meanwhile others wait in the system's queue, where a flood belongs.
                Err(Denied::Until(then)) if then < patience => sleep_until(then).await,
                Err(Denied::Until(_) | Denied::Full) => return None,
            }
        }
    }
}

/// A socket that has a permit and has sent nothing yet.
#[derive(Debug)]
pub struct Accepted {
    socket: TcpStream,
    permit: ConnectionPermit,
}

/// Why a connection ended before its handshake was finished.
#[derive(Debug, thiserror::Error)]
pub enum HandshakeError {
    #[error("the handshake took too long")]
    TooLong,
    #[error("a newer connection has replaced this one")]
    Replaced,
    #[error(transparent)]
    Failed(#[from] io::Error),
}

impl Accepted {
    /// The address of the socket. Behind a load balancer, the client's own address is not known yet.
    pub fn address(&self) -> IpAddr {
        self.permit.address
    }

    /// Waits for the client's first byte, then for the handshake; both together must not take longer than `within`.
    pub async fn handshake<T, F>(
        self,
        within: Duration,
        handshake: impl FnOnce(TcpStream) -> F,
    ) -> Result<(T, ConnectionPermit), HandshakeError>
    where
        F: Future<Output = io::Result<T>>,
    {
        let Self { mut socket, mut permit } = self;
        let told = permit.told.clone();
        let meeting = async {
            // Nothing is set up before the first byte: a silent client costs only a socket.
            if socket.peek(&mut [0]).await? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            if permit.shared.proxies.have(permit.address)
                && let Some(client) = read_client(&mut socket).await?
            {
                permit.address = client;
            }
            permit.speak();
            Ok((handshake(socket).await?, permit))
        };
        match told.run_until_cancelled(timeout(within, meeting)).await {
            None => Err(HandshakeError::Replaced),
            Some(Err(_)) => Err(HandshakeError::TooLong),
            Some(Ok(met)) => met.map_err(HandshakeError::Failed),
        }
    }
}

/// A connection's permit, held until its socket is closed.
#[derive(Debug)]
pub struct ConnectionPermit {
    shared: Arc<Shared>,
    number: Number,
    address: IpAddr,
    told: CancellationToken,
    /// Set when the client has proved its identity.
    lease: Mutex<Option<PoolPermit>>,
    reader: Option<Arc<Reader>>,
}

impl ConnectionPermit {
    /// The address of the client, or of its load balancer if that names no client.
    pub fn address(&self) -> IpAddr {
        self.address
    }

    /// The client has sent its first byte.
    pub fn speak(&self) {
        let subnet = Subnet::of(self.address);
        self.shared.change(|permits| permits.speak(self.number, subnet, Instant::now()));
    }

    /// The client has proved its identity: from now on its permit cannot be given to another connection. If this is refused, the
    /// connection may go on, but must do nothing that needs a proof.
    ///
    /// A connection counts for the last identity that it has proved, because a reverse proxy reuses it for other clients.
    pub fn prove(&self, holder: &Holder) -> Result<(), Refusal> {
        let mut lease = self.lease.lock();
        if lease.as_ref().is_some_and(|lease| lease.holder() == holder) {
            return Ok(());
        }
        if let Some(reader) = &self.reader {
            reader.set_device(matches!(holder, Holder::Device(_)));
        }
        self.shared.change(|permits| {
            let taken = match self.shared.authenticated.try_take(holder, 1) {
                Ok(taken) => taken,
                Err(Exhausted::Full(_)) if lease.is_some() => return Ok(()),
                Err(Exhausted::Full(_)) => return Err(Refusal::Full),
                Err(Exhausted::Share(_)) => return Err(Refusal::Crowded),
            };
            if lease.is_none() {
                permits.prove(self.number)?;
            }
            *lease = Some(taken);
            Ok(())
        })
    }

    /// Counts messages from and to a client of the broker. They tell a producer, which takes turns like a device, from a consumer.
    pub fn count_messages(&self, published: usize, delivered: usize) {
        if let Some(reader) = &self.reader {
            reader.count_messages(published, delivered);
        }
    }

    /// The connection's stream, which an overloaded node reads in its turn.
    pub fn in_turn<S>(&self, stream: S) -> InTurn<S> {
        InTurn::new(stream, self.reader.clone())
    }

    /// Polls a timer of the connection. In an overload it waits with the stream, so it ends no connection that was not read.
    pub fn poll_in_turn<T>(
        &self,
        context: &mut Context<'_>,
        poll: impl FnOnce(&mut Context<'_>) -> Poll<T>,
    ) -> Poll<T> {
        poll_in_turn(self.reader.as_ref(), context, poll)
    }

    /// How long the stream's latest bytes have waited for their turn.
    pub fn unread_for(&self) -> Duration {
        self.reader.as_ref().map(|reader| reader.waited()).unwrap_or_default()
    }

    pub fn is_proven(&self) -> bool {
        self.lease.lock().is_some()
    }

    /// Ends a connection whose identity is no longer valid.
    pub fn revoke(&self) {
        self.told.cancel();
    }

    /// Completes when the permit was revoked, or given to another connection: this connection has to end.
    pub fn replaced(&self) -> WaitForCancellationFutureOwned {
        self.told.clone().cancelled_owned()
    }
}

impl Drop for ConnectionPermit {
    fn drop(&mut self) {
        let is_unauthenticated = self.lease.get_mut().take().is_none();
        self.shared.change(|permits| {
            if is_unauthenticated {
                permits.leave(self.number);
            }
        });
    }
}

#[cfg(test)]
mod tests;
