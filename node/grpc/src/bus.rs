//! The live feed of a node: committed messages for many live readers, best effort.
//!
//! All live readers of a node (gRPC tails, the console) share one feed from the cluster. The feed exists only while
//! there is a reader, because it makes every node read back what it stores. It goes through an embedded rumqttd router
//! ([`engine`]) to one thread, which hands each message to the readers whose filter it passes.
//!
//! Nothing waits for a reader. Every queue is bounded; messages that do not fit are dropped and counted. A client that
//! must not miss anything reads the shards' streams instead. No acknowledgement depends on this module.
//!
//! Each batch carries the number of messages that the feed has seen before it. If messages were lost on the way (a full
//! queue, the router's log, a router that died), the next batch shows how many.

mod engine;
mod filter;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{SyncSender, TrySendError, sync_channel};

use drover_cluster::Cluster;
use drover_cluster::critical_tasks::CriticalTasks;
use drover_cluster::critical_tasks::Task::Finite;
use drover_core::message::{Live, Sources, StoredMessage};
use drover_proto::admin::{Message, TailResponse};
use futures::{Stream, StreamExt as _};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{mpsc, watch};
use tracing::error;

pub use filter::{Filter, Senders};

/// Batches between the feed and the router. A batch holds the messages of one log entry or one read.
const QUEUE_BATCHES_MAX: usize = 256;
/// Responses that wait for one reader.
const READER_RESPONSES_MAX: usize = 64;

/// The handle that live readers are made from. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Bus {
    shared: Arc<BusState>,
    demand: Arc<Demand>,
}

/// The number of readers, as the feed sees it. The channel closes when the bus is dropped.
type Demand = watch::Sender<usize>;

/// Whether messages come from the cluster.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Feeding {
    /// There is no reader.
    #[default]
    Rests,
    Runs,
    /// The node has stopped.
    Over,
}

#[derive(Debug, Default)]
struct BusState {
    readers: Mutex<BTreeMap<u64, Reader>>,
    next_reader: AtomicU64,
    /// `Rests` only while there is no reader: both change under the lock of the readers.
    feeding: watch::Sender<Feeding>,
    /// Messages that the feed has seen so far.
    fed: AtomicU64,
    rebuilds: AtomicU64,
    #[cfg(test)]
    poison: std::sync::atomic::AtomicBool,
}

/// A reader as the bus sees it.
#[derive(Debug)]
struct Reader {
    filter: Filter,
    responses: mpsc::Sender<Vec<Message>>,
    missed: Arc<AtomicU64>,
    /// What the feed had seen when this reader joined. Messages lost before that do not count as missed.
    joined: u64,
}

/// Messages on their way to the router.
#[derive(Debug)]
struct Batch {
    before: u64,
    messages: Vec<StoredMessage>,
}

impl Bus {
    /// Starts the bus. `open` asks the cluster for a live feed. It is called when the first reader joins; the feed is
    /// dropped with the last reader. The bus ends when a feed ends. Must be called within a tokio runtime.
    pub fn start<O, F, L>(tasks: &CriticalTasks, open: O) -> Self
    where
        O: Fn() -> F + Send + 'static,
        F: Future<Output = L> + Send + 'static,
        L: Stream<Item = Live> + Send + Unpin + 'static,
    {
        let (queue, batches) = sync_channel(QUEUE_BATCHES_MAX);
        let bus = Self::fed_by(tasks, open, Some(queue));
        let supervised = Arc::clone(&bus.shared);
        let supervisor = std::thread::Builder::new()
            .name("drover-bus".to_owned())
            .spawn(move || engine::supervise(&supervised, batches));
        if let Err(error) = supervisor {
            // Live readers will see nothing; everything else works.
            error!(%error, "the bus for live readers did not start");
        }
        bus
    }

    /// A bus for the readers of one scope. A node may have many, so it has no router and no thread.
    pub(crate) fn of_scope(cluster: Cluster) -> Self {
        let tasks = cluster.critical_tasks().clone();
        let open = move || {
            let cluster = cluster.clone();
            async move { cluster.live(Sources::TELEMETRY).await }
        };
        Self::fed_by(&tasks, open, None)
    }

    fn fed_by<F, L>(
        tasks: &CriticalTasks,
        open: impl Fn() -> F + Send + 'static,
        queue: Option<SyncSender<Batch>>,
    ) -> Self
    where
        F: Future<Output = L> + Send + 'static,
        L: Stream<Item = Live> + Send + Unpin + 'static,
    {
        let (shared, (demand, demanded)) = (Arc::new(BusState::default()), watch::channel(0));
        let feed = Feed { queue, shared: Arc::clone(&shared), demanded, seen: 0 };
        tasks.spawn(Finite("bus feed"), feed.run(open));
        Self { shared, demand: Arc::new(demand) }
    }

    /// A reader of all messages from now on. When this returns, the feed is open.
    pub async fn subscribe(&self, filter: Filter) -> Subscription {
        let subscription = self.join(filter);
        let mut feeding = self.shared.feeding.subscribe();
        let fed = feeding.wait_for(|feeding| *feeding != Feeding::Rests).await;
        if fed.is_ok_and(|feeding| *feeding == Feeding::Over) {
            self.shared.end();
        }
        subscription
    }

    fn join(&self, filter: Filter) -> Subscription {
        let (responses, received) = mpsc::channel(READER_RESPONSES_MAX);
        let missed = Arc::new(AtomicU64::new(0));
        let id = self.shared.next_reader.fetch_add(1, Ordering::Relaxed);
        let mut readers = self.shared.readers();
        let joined = self.shared.fed.load(Ordering::Acquire);
        readers.insert(id, Reader { filter, responses, missed: Arc::clone(&missed), joined });
        count_readers(&readers, &self.demand);
        drop(readers);
        let (shared, demand) = (Arc::clone(&self.shared), Arc::clone(&self.demand));
        Subscription { id, received, missed, shared, demand }
    }

    /// How often the router died and was replaced.
    pub fn rebuilds(&self) -> u64 {
        self.shared.rebuilds.load(Ordering::Relaxed)
    }
}

/// One live reader. It leaves the bus when it is dropped.
#[derive(Debug)]
pub struct Subscription {
    id: u64,
    received: mpsc::Receiver<Vec<Message>>,
    missed: Arc<AtomicU64>,
    shared: Arc<BusState>,
    demand: Arc<Demand>,
}

impl Subscription {
    /// The next messages, and how many were missed before them. `None` when the bus has ended.
    pub async fn next(&mut self) -> Option<TailResponse> {
        let messages = self.received.recv().await?;
        Some(TailResponse { messages, missed: self.missed.swap(0, Ordering::AcqRel) })
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        let mut readers = self.shared.readers();
        readers.remove(&self.id);
        count_readers(&readers, &self.demand);
    }
}

impl BusState {
    fn readers(&self) -> MutexGuard<'_, BTreeMap<u64, Reader>> {
        // No code that can panic runs under this lock, and the map would be whole if it did.
        self.readers.lock()
    }

    /// Whether no reader is left. If so, the feed is marked as resting.
    fn rests(&self) -> bool {
        let readers = self.readers();
        if readers.is_empty() {
            self.feeding.send_replace(Feeding::Rests);
        }
        readers.is_empty()
    }

    /// Hands messages to the readers. `before` is the number of messages that the feed had seen before these, `seen`
    /// the number that have arrived here.
    fn deliver(&self, before: u64, messages: &[Message], seen: &mut u64) {
        let expected = std::mem::replace(seen, before + messages.len() as u64);
        for reader in self.readers().values() {
            let gap = before.saturating_sub(expected.max(reader.joined));
            reader.deliver(gap, messages);
        }
    }

    /// Ends all subscriptions.
    fn end(&self) {
        self.readers().clear();
    }
}

impl Reader {
    fn deliver(&self, gap: u64, messages: &[Message]) {
        if gap > 0 {
            self.miss(gap);
        }
        let wanted: Vec<_> =
            messages.iter().filter(|message| self.filter.passes(message)).cloned().collect();
        if wanted.is_empty() {
            return;
        }
        let count = wanted.len() as u64;
        match self.responses.try_send(wanted) {
            Err(mpsc::error::TrySendError::Full(_)) => self.miss(count),
            // The subscription is closed and about to be dropped.
            Ok(()) | Err(mpsc::error::TrySendError::Closed(_)) => {}
        }
    }

    fn miss(&self, count: u64) {
        self.missed.fetch_add(count, Ordering::AcqRel);
        metrics::counter!(crate::metrics::BUS_MISSED_MESSAGES).increment(count);
    }
}

fn count_readers(readers: &BTreeMap<u64, Reader>, demand: &Demand) {
    let number = |count: usize| f64::from(u32::try_from(count).unwrap_or(u32::MAX));
    let before = demand.send_replace(readers.len());
    metrics::gauge!(crate::metrics::BUS_READERS).increment(number(readers.len()) - number(before));
}

/// The way from the cluster to the router.
struct Feed {
    /// `None`: the feed delivers to the readers itself, and counts in `seen`.
    queue: Option<SyncSender<Batch>>,
    shared: Arc<BusState>,
    demanded: watch::Receiver<usize>,
    seen: u64,
}

/// Why a feed has ended.
enum Ended {
    /// The last reader has gone.
    Unread,
    /// The node, or the bus, has stopped.
    Over,
}

impl Feed {
    /// Keeps a feed open while there are readers, until the cluster ends it or the bus is dropped.
    async fn run<O, F, L>(mut self, open: O)
    where
        O: Fn() -> F,
        F: Future<Output = L>,
        L: Stream<Item = Live> + Unpin,
    {
        while self.demanded.wait_for(|readers| *readers > 0).await.is_ok() {
            let live = open().await;
            self.shared.feeding.send_replace(Feeding::Runs);
            if let Ended::Over = self.carry(live).await {
                break;
            }
        }
        self.shared.feeding.send_replace(Feeding::Over);
        if self.queue.is_none() {
            self.shared.end();
        }
    }

    async fn carry(&mut self, mut live: impl Stream<Item = Live> + Unpin) -> Ended {
        loop {
            tokio::select! {
                news = live.next() => {
                    if !news.is_some_and(|news| self.pass_on(news)) {
                        return Ended::Over;
                    }
                }
                changed = self.demanded.changed() => match changed {
                    Ok(()) if self.shared.rests() => return Ended::Unread,
                    Ok(()) => {}
                    Err(_) => return Ended::Over,
                },
            }
        }
    }

    /// Counts the messages and gives them to the router. Returns false if the bus has ended.
    fn pass_on(&mut self, news: Live) -> bool {
        let (count, messages) = match news {
            Live::Messages(messages) => (messages.len() as u64, messages),
            Live::Missed(count) => (count, Vec::new()),
            // Live readers see messages only.
            Live::Event(_) => return true,
        };
        let before = self.shared.fed.fetch_add(count, Ordering::AcqRel);
        if messages.is_empty() {
            return true;
        }
        let Some(queue) = &self.queue else {
            let messages: Vec<_> = messages.iter().filter_map(engine::public).collect();
            self.shared.deliver(before, &messages, &mut self.seen);
            return true;
        };
        // When the queue is full, the next batch that gets through shows what is missing.
        let sent = queue.try_send(Batch { before, messages });
        !matches!(sent, Err(TrySendError::Disconnected(_)))
    }
}
