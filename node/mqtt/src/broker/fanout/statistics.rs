//! The topics under `$SYS/broker`, with the names and formats of mosquitto. They are neither stored nor replicated.
//!
//! Connections always add to a few counters. Only while a client subscribes does a task turn these into messages.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Weak};
use std::time::Duration;

use drover_cluster::wire::publication::Publication;
use drover_cluster::wire::subscription::StreamPosition;
use drover_cluster::{Cluster, Error};
use drover_core::broker::topic::matches;
use drover_core::ids::DeviceId;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::task::AbortOnDropHandle;

use super::feed::Node;
use super::inbox::Inbox;
use super::item::Item;

/// mosquitto's default.
const INTERVAL: Duration = Duration::from_secs(10);
/// The stored records are counted in every shard, so only once in this many intervals.
const INTERVALS_PER_COUNT: usize = 6;
const SESSIONS_PER_PAGE: u32 = 1_000;
/// The periods of the moving averages.
const LOAD_MINUTES: [u8; 3] = [1, 5, 15];

/// The counters of the broker at one node.
#[derive(Debug)]
pub(crate) struct Statistics {
    pub(crate) received: Flow,
    pub(crate) sent: Flow,
    clients: Clients,
    dropped: AtomicUsize,
    started: Instant,
    samples: Mutex<Samples>,
}

#[derive(Debug, Default)]
pub(crate) struct Flow {
    packets: AtomicUsize,
    publishes: AtomicUsize,
    bytes: AtomicUsize,
}

#[derive(Debug, Default)]
struct Clients {
    logins: AtomicUsize,
    connected: AtomicUsize,
    maximum: AtomicUsize,
    filters: AtomicUsize,
}

/// Empty while there are no readers.
#[derive(Debug, Default)]
struct Samples {
    task: Option<AbortOnDropHandle<()>>,
    readers: Vec<Weak<Listener>>,
    round: u64,
    /// By topic, each with the round in which it has changed.
    values: BTreeMap<String, (u64, Arc<Item>)>,
    loads: BTreeMap<&'static str, Load>,
    stored: Option<Stored>,
}

/// Records in all shards.
#[derive(Debug, Clone, Copy)]
struct Stored {
    retained: u64,
    disconnected: usize,
}

/// The moving averages of a counter's growth in a minute.
#[derive(Debug)]
struct Load {
    total: usize,
    at: Instant,
    averages: Option<[f64; 3]>,
}

#[derive(Debug)]
struct Listener(Arc<Inbox>);

/// The position of one subscriber in the samples. A slow one skips to the newest values.
#[derive(Debug)]
pub(super) struct SampleReader {
    _listener: Arc<Listener>,
    round: u64,
    /// These filters are still to get the present values, as retained messages.
    pub(super) new_filters: BTreeSet<Arc<str>>,
    due: VecDeque<Sample>,
}

/// A value, with the new filter that it is meant for. Without one, the value has changed.
type Sample = (Option<Arc<str>>, Arc<Item>);

impl Flow {
    pub(crate) fn add(&self, packets: usize, publishes: usize, bytes: usize) {
        let all = [(&self.packets, packets), (&self.publishes, publishes), (&self.bytes, bytes)];
        for (counter, amount) in all {
            if amount > 0 {
                counter.fetch_add(amount, Relaxed);
            }
        }
    }
}

impl Statistics {
    pub(super) fn new() -> Self {
        let (received, sent, clients, dropped, samples) = Default::default();
        Self { received, sent, clients, dropped, started: Instant::now(), samples }
    }

    pub(super) fn note_connected(&self) {
        let Clients { logins, connected, maximum, .. } = &self.clients;
        logins.fetch_add(1, Relaxed);
        maximum.fetch_max(connected.fetch_add(1, Relaxed) + 1, Relaxed);
    }

    pub(super) fn note_disconnected(&self, filters: usize) {
        self.clients.connected.fetch_sub(1, Relaxed);
        self.clients.filters.fetch_sub(filters, Relaxed);
    }

    pub(super) fn note_subscribed(&self) {
        self.clients.filters.fetch_add(1, Relaxed);
    }

    pub(super) fn note_unsubscribed(&self) {
        self.clients.filters.fetch_sub(1, Relaxed);
    }

    pub(super) fn note_dropped(&self, messages: u64) {
        self.dropped.fetch_add(messages as usize, Relaxed);
    }

    /// Takes new samples, and wakes their readers.
    fn sample(&self, samples: &mut Samples) {
        let (now, Self { received, sent, clients, .. }) = (Instant::now(), self);
        samples.round += 1;
        samples.set("version", concat!("drover version ", env!("CARGO_PKG_VERSION")));
        samples.set("uptime", format!("{} seconds", (now - self.started).as_secs()));
        for (name, load_name, counter) in [
            ("messages/received", "messages/received", &received.packets),
            ("messages/sent", "messages/sent", &sent.packets),
            ("bytes/received", "bytes/received", &received.bytes),
            ("bytes/sent", "bytes/sent", &sent.bytes),
            ("publish/messages/received", "publish/received", &received.publishes),
            ("publish/messages/sent", "publish/sent", &sent.publishes),
            ("publish/messages/dropped", "publish/dropped", &self.dropped),
            ("connections/socket/count", "connections", &clients.logins),
        ] {
            let total = counter.load(Relaxed);
            samples.set(name, total);
            let unused = Load { total: 0, at: self.started, averages: None };
            let averages = samples.loads.entry(load_name).or_insert(unused).update(total, now);
            for (minutes, average) in LOAD_MINUTES.into_iter().zip(averages) {
                samples.set(&format!("load/{load_name}/{minutes}min"), format!("{average:.2}"));
            }
        }
        let connected = clients.connected.load(Relaxed);
        samples.set("clients/connected", connected);
        samples.set("clients/active", connected);
        samples.set("clients/maximum", clients.maximum.load(Relaxed));
        samples.set("subscriptions/count", clients.filters.load(Relaxed));
        if let Some(Stored { retained, disconnected }) = samples.stored {
            samples.set("clients/disconnected", disconnected);
            samples.set("clients/inactive", disconnected);
            samples.set("clients/total", connected + disconnected);
            samples.set("retained messages/count", retained);
        }
        for listener in samples.readers.iter().filter_map(Weak::upgrade) {
            listener.0.wake();
        }
    }

    fn sample_with(&self, stored: Option<Stored>) {
        let mut samples = self.samples.lock();
        samples.stored = stored.or(samples.stored);
        self.sample(&mut samples);
    }

    /// Forgets the samples if they have no readers any more. Returns whether it has.
    fn end_if_unread(&self) -> bool {
        let mut samples = self.samples.lock();
        samples.readers.retain(|reader| reader.strong_count() > 0);
        let is_unread = samples.readers.is_empty();
        if is_unread {
            *samples = Samples::default();
        }
        is_unread
    }
}

impl Samples {
    fn set(&mut self, name: &str, value: impl ToString) {
        let (topic, payload) = (format!("$SYS/broker/{name}"), value.to_string());
        if self.values.get(&topic).is_none_or(|(_, known)| known.publication.payload != payload) {
            let publication = Publication::new(DeviceId::unowned("$SYS"), topic.clone(), payload);
            let item =
                Item::new(StreamPosition::default(), Publication { retain: true, ..publication });
            self.values.insert(topic, (self.round, item));
        }
    }
}

impl Load {
    /// The first averages are the mean since the node has started, because nothing was sampled before.
    #[expect(clippy::cast_precision_loss, reason = "an average needs few digits")]
    fn update(&mut self, total: usize, now: Instant) -> [f64; 3] {
        let minutes = (now - self.at).as_secs_f64().max(1.0) / 60.0;
        let rate = total.saturating_sub(self.total) as f64 / minutes;
        let mut averages = self.averages.unwrap_or([rate; 3]);
        for (average, period) in averages.iter_mut().zip(LOAD_MINUTES) {
            *average = rate + (*average - rate) * (-minutes / f64::from(period)).exp();
        }
        *self = Self { total, at: now, averages: Some(averages) };
        averages
    }
}

impl SampleReader {
    /// The first reader of a node starts its task.
    pub(super) fn new(node: &Arc<Node>, inbox: &Arc<Inbox>) -> Self {
        let start = || AbortOnDropHandle::new(tokio::spawn(keep_sampling(Arc::downgrade(node))));
        Self::with_task(&node.statistics, inbox, start)
    }

    fn with_task(
        statistics: &Statistics,
        inbox: &Arc<Inbox>,
        start: impl FnOnce() -> AbortOnDropHandle<()>,
    ) -> Self {
        let (listener, mut samples) =
            (Arc::new(Listener(Arc::clone(inbox))), statistics.samples.lock());
        if samples.task.is_none() {
            statistics.sample(&mut samples);
            samples.task = Some(start());
        }
        samples.readers.push(Arc::downgrade(&listener));
        let (new_filters, due) = Default::default();
        Self { _listener: listener, round: samples.round, new_filters, due }
    }

    pub(super) fn take(&mut self, statistics: &Statistics) -> Option<Sample> {
        while self.due.is_empty() {
            let (filter, samples) = (self.new_filters.pop_first(), statistics.samples.lock());
            if filter.is_none() && self.round == samples.round {
                return None;
            }
            for (topic, (round, item)) in &samples.values {
                if filter.as_ref().map_or(*round > self.round, |filter| matches(filter, topic)) {
                    self.due.push_back((filter.clone(), Arc::clone(item)));
                }
            }
            if filter.is_none() {
                self.round = samples.round;
            }
        }
        self.due.pop_front()
    }
}

/// It lasts at least one interval, so that a client cannot repeat the count by subscribing again.
async fn keep_sampling(node: Weak<Node>) {
    for turn in (0..INTERVALS_PER_COUNT).cycle() {
        if let Some(node) = node.upgrade() {
            let mut stored = None;
            if turn == 0 {
                let counted = timeout(INTERVAL, Box::pin(count_stored(&node.cluster))).await;
                stored = counted.ok().and_then(Result::ok);
            }
            node.statistics.sample_with(stored);
        }
        sleep(INTERVAL).await;
        if node.upgrade().is_none_or(|node| node.statistics.end_if_unread()) {
            return;
        }
    }
}

async fn count_stored(cluster: &Cluster) -> Result<Stored, Error> {
    let (mut from, mut disconnected) = (None, 0);
    loop {
        let (sessions, next) = cluster.clients(None, from, SESSIONS_PER_PAGE).await?;
        disconnected += sessions.iter().filter(|it| it.connected_since.is_none()).count();
        if next.is_none() {
            return Ok(Stored { retained: cluster.count_retained().await?, disconnected });
        }
        from = next;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn taken(reader: &mut SampleReader, statistics: &Statistics) -> Vec<String> {
        let shown = |(_, item): Sample| {
            let Publication { topic, payload, .. } = &*item.publication;
            format!("{topic} {}", String::from_utf8_lossy(payload))
        };
        std::iter::from_fn(|| reader.take(statistics)).map(shown).collect()
    }

    #[tokio::test(start_paused = true)]
    async fn a_reader_gets_the_present_values_and_then_the_changes_and_nothing_outlasts_it() {
        let (statistics, inbox) = (Statistics::new(), Arc::new(Inbox::new(false)));
        statistics.received.add(3, 2, 120);
        tokio::time::advance(Duration::from_mins(2)).await;
        assert!(statistics.samples.lock().values.is_empty());

        let start = || AbortOnDropHandle::new(tokio::spawn(std::future::pending::<()>()));
        let mut reader = SampleReader::with_task(&statistics, &inbox, start);
        reader.new_filters.extend(
            ["$SYS/broker/load/bytes/received/1min", "$SYS/+/uptime"].map(Arc::<str>::from),
        );
        assert_eq!(
            taken(&mut reader, &statistics),
            ["$SYS/broker/uptime 120 seconds", "$SYS/broker/load/bytes/received/1min 60.00"]
        );
        statistics.note_subscribed();
        statistics.sample_with(None);
        let changed = taken(&mut reader, &statistics);
        assert!(changed.contains(&"$SYS/broker/subscriptions/count 1".to_owned()));
        assert!(!changed.iter().any(|line| line.contains("version")), "{changed:?}");

        assert!(!statistics.end_if_unread());
        drop(reader);
        assert!(statistics.end_if_unread() && statistics.samples.lock().task.is_none());
    }
}
