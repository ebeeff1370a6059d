//! Decides which connections an overloaded node reads (decision 116). Reading all of them can take all of its CPU time.
//!
//! The news that a socket is readable, or that a connection's timer has expired, waits in a [`Queue`] and does not wake the task.
//! A task that wakes for another reason, such as an answer of the cluster, reads as usual.

use std::collections::VecDeque;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicIsize, AtomicU32, AtomicU64, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use futures::task::{ArcWake, AtomicWaker, waker_ref};
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::Notify;
use tokio::task::yield_now;
use tokio::time::{Instant, sleep};

use super::queue::{Entry, PATIENCE, Queue, Rank};

/// From this queueing delay on, connections are read in turn.
const BUSY_DELAY: Duration = Duration::from_millis(250);
/// Other tasks run after this many connections were woken.
const BATCH: usize = 16;
const ROOM_INTERVAL: Duration = Duration::from_millis(50);
/// A consumer receives at least this many messages for each that it publishes. A device may receive an answer or an echo for each.
const CONSUMER_RATIO: usize = 2;

/// The readable connections of a node that wait for their turn.
#[derive(Debug, Default)]
pub struct Reads {
    is_busy: AtomicBool,
    readers: AtomicU64,
    waiting: Mutex<Waiting>,
    has_work: Notify,
}

#[derive(Debug, Default)]
struct Waiting {
    queue: Queue<u64, Arc<Reader>>,
    /// Those whose clients have probably given up, with their arrivals. Ending a connection costs as much as several messages.
    /// So they wait until the node is not busy, and new logins get the spare time.
    overdue: VecDeque<(Instant, Arc<Reader>)>,
}

impl Reads {
    pub(crate) fn note_delay(&self, delay: Duration) {
        let is_busy = delay >= BUSY_DELAY;
        self.is_busy.store(is_busy, Ordering::Relaxed);
        if !is_busy && !self.waiting.lock().overdue.is_empty() {
            self.has_work.notify_one();
        }
    }

    pub(crate) fn has_queue(&self) -> bool {
        let Waiting { queue, overdue } = &*self.waiting.lock();
        !queue.is_empty() || !overdue.is_empty()
    }

    /// The longest wait without backlogs and overdue connections, and with them. Call it several times a second.
    pub(crate) fn look(&self) -> (Duration, Duration) {
        let (Waiting { queue, overdue }, now) = (&mut *self.waiting.lock(), Instant::now());
        let (mut first, mut all) = (now, overdue.front().map_or(now, |(arrived, _)| *arrived));
        queue.renew(now, |_| true);
        queue.retain(|Entry { arrived, item, .. }, is_first_round| {
            all = all.min(*arrived);
            let is_overdue = now >= *arrived + PATIENCE;
            if is_overdue {
                forget_closed(overdue);
                overdue.push_back((*arrived, Arc::clone(item)));
            } else if is_first_round {
                first = first.min(*arrived);
            }
            !is_overdue
        });
        (now - first, now - all)
    }

    /// Wakes the waiting connections as long as their requests would find room. Run it on their threads.
    pub(crate) async fn hand_out(&self, has_room: impl Fn() -> bool) {
        loop {
            while !has_room() {
                sleep(ROOM_INTERVAL).await;
            }
            let (batch, now) = (self.next_batch(), Instant::now());
            for (arrived, reader) in &batch {
                reader.waited_ms.store((now - *arrived).as_millis() as u32, Ordering::Relaxed);
                reader.is_queued.store(false, Ordering::SeqCst);
                reader.task.wake();
            }
            if batch.is_empty() { self.has_work.notified().await } else { yield_now().await }
        }
    }

    fn next_batch(&self) -> Vec<(Instant, Arc<Reader>)> {
        let Waiting { queue, overdue } = &mut *self.waiting.lock();
        let is_busy = self.is_busy.load(Ordering::Relaxed);
        let next = || {
            let queued = queue.pop().map(|entry| (entry.arrived, entry.item));
            queued.or_else(|| overdue.pop_front_if(|_| !is_busy))
        };
        std::iter::from_fn(next).take(BATCH).collect()
    }
}

/// Keeps the list from growing with connections that were replaced meanwhile.
fn forget_closed(overdue: &mut VecDeque<(Instant, Arc<Reader>)>) {
    if overdue.len() == overdue.capacity() {
        overdue.retain(|(_, reader)| Arc::strong_count(reader) > 1);
        overdue.reserve(overdue.len());
    }
}

/// Stands between a socket and the task that reads it.
#[derive(Debug)]
pub(crate) struct Reader {
    reads: Arc<Reads>,
    number: u64,
    opened: Instant,
    is_device: AtomicBool,
    /// Positive for a producer, and not for a consumer.
    surplus: AtomicIsize,
    is_queued: AtomicBool,
    /// How long its latest news has waited.
    waited_ms: AtomicU32,
    task: AtomicWaker,
}

impl Reader {
    pub(crate) fn new(reads: Arc<Reads>) -> Arc<Self> {
        Arc::new(Self {
            number: reads.readers.fetch_add(1, Ordering::Relaxed),
            reads,
            opened: Instant::now(),
            is_device: AtomicBool::new(false),
            surplus: AtomicIsize::new(0),
            is_queued: AtomicBool::new(false),
            waited_ms: AtomicU32::new(0),
            task: AtomicWaker::new(),
        })
    }

    pub(crate) fn set_device(&self, is_device: bool) {
        self.is_device.store(is_device, Ordering::Relaxed);
    }

    pub(crate) fn count_messages(&self, published: usize, delivered: usize) {
        let surplus = (CONSUMER_RATIO * published).cast_signed() - delivered.cast_signed();
        self.surplus.fetch_add(surplus, Ordering::Relaxed);
    }

    fn takes_turns(&self) -> bool {
        self.is_device.load(Ordering::Relaxed) || self.surplus.load(Ordering::Relaxed) > 0
    }

    pub(crate) fn waited(&self) -> Duration {
        Duration::from_millis(self.waited_ms.load(Ordering::Relaxed).into())
    }
}

impl ArcWake for Reader {
    fn wake_by_ref(this: &Arc<Self>) {
        let reads = &this.reads;
        if !reads.is_busy.load(Ordering::Relaxed) || !this.takes_turns() {
            this.waited_ms.store(0, Ordering::Relaxed);
            this.task.wake();
        } else if !this.is_queued.swap(true, Ordering::SeqCst) {
            let (arrived, item) = (Instant::now(), Arc::clone(this));
            let rank = Rank::Age(arrived - this.opened);
            reads.waiting.lock().queue.push(Entry { owner: this.number, rank, arrived, item });
            reads.has_work.notify_one();
        }
    }
}

/// Polls something whose wake-up waits for the reader's turn. `None`: the port is always read.
pub(crate) fn poll_in_turn<T>(
    reader: Option<&Arc<Reader>>,
    context: &mut Context<'_>,
    poll: impl FnOnce(&mut Context<'_>) -> Poll<T>,
) -> Poll<T> {
    let Some(reader) = reader else { return poll(context) };
    reader.task.register(context.waker());
    poll(&mut Context::from_waker(&waker_ref(reader)))
}

/// A stream that an overloaded node reads in its turn. Wrap a connection only once.
#[derive(Debug)]
pub struct InTurn<S> {
    stream: S,
    reader: Option<Arc<Reader>>,
}

impl<S> InTurn<S> {
    pub(crate) fn new(stream: S, reader: Option<Arc<Reader>>) -> Self {
        Self { stream, reader }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for InTurn<S> {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let Self { stream, reader } = self.get_mut();
        poll_in_turn(reader.as_ref(), context, |it| Pin::new(stream).poll_read(it, buffer))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for InTurn<S> {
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

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }
}

#[cfg(test)]
mod tests;
