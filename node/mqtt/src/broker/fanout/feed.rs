//! Feeds: a node follows each shard that its subscribers read once, and matches each topic once.
//!
//! A feed ends with its last subscriber. Nothing is registered at other nodes, so a new leader needs no repair.

use std::collections::BTreeMap;
use std::ops::{Bound, Range};
use std::sync::{Arc, Weak};
use std::task::Waker;

use drover_cluster::admission::Pool;
use drover_cluster::features::broker::StreamFollower;
use drover_cluster::wire::publication::{self, Publication};
use drover_cluster::wire::subscription::StreamPosition;
use drover_cluster::{Cluster, Error};
use drover_core::ids::{DeviceId, Offset, ShardId};
use drover_core::message::StoredMessage;
use drover_types::{Catalog, Catalogs};
use metrics::counter;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::task::yield_now;
use tokio::time::sleep;
use tokio_util::task::AbortOnDropHandle;
use tracing::debug;

use super::allowance::Allowances;
use super::filter::Filter;
use super::inbox::{Inbox, Pushed};
use super::item::{self, Item};
use super::matching;
use super::retry::{PAUSE, patiently};
use super::statistics::Statistics;
use crate::metrics::{MQTT_CATCH_UPS, MQTT_SKIPPED};

/// After this many deliveries a feed lets its subscribers run. Each then writes all its messages at once.
const PUSHES_AT_ONCE: usize = 1 << 18;
/// Subscribers of a node that read from the store at the same time.
const CATCH_UPS_MAX: usize = 8;
/// Direct methods of MQTT clients that wait for their answers at a node.
const CALLS_MAX: usize = 2_048;

/// The fan-out of one node. Cheap to clone. Without subscribers it runs nothing.
#[derive(Debug, Clone)]
pub struct Feeds(pub(super) Arc<Node>);

#[derive(Debug)]
pub(super) struct Node {
    pub(super) cluster: Cluster,
    catalogs: Arc<Catalogs>,
    feeds: Mutex<BTreeMap<ShardId, Weak<Feed>>>,
    pub(super) allowances: Arc<Allowances>,
    pub(super) catch_ups: Pool,
    pub(super) calls: Pool,
    pub(super) statistics: Statistics,
}

impl Feeds {
    pub fn new(cluster: Cluster, catalogs: Arc<Catalogs>) -> Self {
        let catch_ups = Pool::new("catch-up reads", CATCH_UPS_MAX).in_turns();
        let calls = Pool::new("MQTT method calls", CALLS_MAX);
        let (feeds, allowances) = Default::default();
        let statistics = Statistics::new();
        Self(Arc::new(Node { cluster, catalogs, feeds, allowances, catch_ups, calls, statistics }))
    }

    pub(crate) fn statistics(&self) -> &Statistics {
        &self.0.statistics
    }
}

impl Node {
    pub(super) fn catalog(&self) -> Arc<Catalog> {
        self.catalogs.current(&self.cluster)
    }

    /// The end of a stream, linearizable.
    pub(super) async fn end(&self, shard: ShardId) -> Result<StreamPosition, Error> {
        Ok(StreamPosition::of(patiently(|| self.cluster.stream_state(shard)).await?.next))
    }

    pub(super) fn running(&self, shard: ShardId) -> Option<Arc<Feed>> {
        self.feeds.lock().get(&shard)?.upgrade()
    }

    /// The feed of a shard. A new one begins at `end`.
    pub(super) fn feed(self: &Arc<Self>, shard: ShardId, end: StreamPosition) -> Arc<Feed> {
        let mut feeds = self.feeds.lock();
        feeds.get(&shard).and_then(Weak::upgrade).unwrap_or_else(|| {
            let position = watch::Sender::new(end.offset());
            let readers = Arc::new(Readers { shard, index: Mutex::default(), position });
            let task = follow(Arc::clone(self), Arc::clone(&readers), self.catalog());
            let feed =
                Arc::new(Feed { readers, _task: AbortOnDropHandle::new(tokio::spawn(task)) });
            feeds.insert(shard, Arc::downgrade(&feed));
            feed
        })
    }
}

#[derive(Debug)]
pub(super) struct Feed {
    readers: Arc<Readers>,
    _task: AbortOnDropHandle<()>,
}

#[derive(Debug)]
struct Readers {
    shard: ShardId,
    index: Mutex<Index>,
    /// Everything before this offset is in the inboxes. It changes only while the index is locked.
    position: watch::Sender<Offset>,
}

#[derive(Debug, Default)]
struct Index {
    inboxes: BTreeMap<Arc<str>, Vec<Arc<Inbox>>>,
    /// Numbers of filters by their keys, so that the messages of other keys are not decoded. `None` counts the wide ones.
    keys: BTreeMap<Option<DeviceId>, usize>,
    /// The number of filters for the hub's own topics.
    hub: usize,
}

impl Feed {
    pub(super) fn shard(&self) -> ShardId {
        self.readers.shard
    }

    pub(super) fn position(&self) -> StreamPosition {
        StreamPosition::of(*self.readers.position.borrow())
    }

    pub(super) async fn reached(&self, place: StreamPosition) {
        let mut position = self.readers.position.subscribe();
        position.wait_for(|position| StreamPosition::of(*position) >= place).await.ok();
    }

    /// Feeds an inbox from the present position on. Returns what it has missed before.
    pub(super) fn attach(&self, inbox: &Inbox) -> Range<StreamPosition> {
        let _index = self.readers.index.lock();
        inbox.attach(self.shard(), self.position())
    }

    pub(super) fn add(&self, filter: &Filter, inbox: &Arc<Inbox>) {
        let plain = filter.plain();
        let plain =
            if plain.len() == filter.text.len() { Arc::clone(&filter.text) } else { plain.into() };
        let mut index = self.readers.index.lock();
        index.inboxes.entry(plain).or_insert_with(|| Vec::with_capacity(1)).push(Arc::clone(inbox));
        *index.keys.entry(filter.key.clone()).or_default() += 1;
        index.hub += usize::from(filter.is_hub());
    }

    pub(super) fn remove(&self, filter: &Filter, inbox: &Arc<Inbox>) {
        let Index { inboxes, keys, hub } = &mut *self.readers.index.lock();
        let Some(readers) = inboxes.get_mut(filter.plain()) else { return };
        let Some(found) = readers.iter().position(|it| Arc::ptr_eq(it, inbox)) else { return };
        readers.swap_remove(found);
        if readers.is_empty() {
            inboxes.remove(filter.plain());
        }
        match keys.get_mut(&filter.key) {
            Some(count) if *count > 1 => *count -= 1,
            Some(_) | None => drop(keys.remove(&filter.key)),
        }
        *hub -= usize::from(filter.is_hub());
    }
}

impl Index {
    /// Puts an item of the stream into the inboxes that want it. Returns their number.
    fn offer(&self, stored: &StoredMessage, pushed: &mut Pushed) -> usize {
        if !self.keys.contains_key(&None) && !self.keys.contains_key(&Some(stored.device.clone())) {
            return 0;
        }
        let mut count = 0;
        let mut push = |inboxes: Vec<&Vec<Arc<Inbox>>>, item: Arc<Item>| {
            for inbox in inboxes.into_iter().flatten() {
                inbox.push(stored.shard, &item, pushed);
                count += 1;
            }
        };
        if let Some(content) = item::content(stored)
            && let Some(inboxes) = publication::topic(&content).and_then(|it| self.matching(it))
            && let Some(publication) = Publication::read(&content, &stored.device)
        {
            push(inboxes, Item::new(StreamPosition::of(stored.offset), publication));
        }
        if self.hub > 0
            && let Some(topic) = item::hub_topic(stored)
            && let Some(inboxes) = self.matching(&topic)
            && let Some(item) = Item::under(topic, stored)
        {
            push(inboxes, item);
        }
        count
    }

    /// The inboxes of each filter that matches. `None`: no filter does.
    fn matching(&self, topic: &str) -> Option<Vec<&Vec<Arc<Inbox>>>> {
        let first_from = |text: &str| {
            let mut rest = self.inboxes.range::<str, _>((Bound::Included(text), Bound::Unbounded));
            rest.next().map(|(filter, _)| &**filter)
        };
        let mut found = Vec::new();
        matching::each(topic, &first_from, &mut |filter| found.extend(self.inboxes.get(filter)));
        (!found.is_empty()).then_some(found)
    }
}

impl Readers {
    /// Offers the first of the messages before `end`, and returns the others.
    fn offer<'a>(
        &self,
        node: &Node,
        messages: &'a [StoredMessage],
        end: Offset,
    ) -> &'a [StoredMessage] {
        let (mut rest, mut pushes, mut pushed) = (messages, 0, Pushed::default());
        let index = self.index.lock();
        while let Some((stored, others)) = rest.split_first().filter(|_| pushes < PUSHES_AT_ONCE) {
            pushes += index.offer(stored, &mut pushed);
            rest = others;
        }
        self.position.send_replace(rest.first().map_or(end, |stored| stored.offset));
        drop(index);
        if pushed.skipped + pushed.detached > 0 {
            counter!(MQTT_SKIPPED).increment(pushed.skipped);
            node.statistics.note_dropped(pushed.skipped);
            counter!(MQTT_CATCH_UPS).increment(pushed.detached);
        }
        pushed.wakers.into_iter().for_each(Waker::wake);
        rest
    }
}

async fn follow(node: Arc<Node>, readers: Arc<Readers>, mut catalog: Arc<Catalog>) {
    let (shard, from) = (readers.shard, *readers.position.borrow());
    let mut follower = StreamFollower::new(node.cluster.clone(), shard, from);
    loop {
        match follower.read().await {
            Ok((messages, end)) => {
                let mut rest = readers.offer(&node, &messages, end);
                while !rest.is_empty() {
                    yield_now().await;
                    rest = readers.offer(&node, rest, end);
                }
            }
            Err(error) => {
                debug!(%shard, %error, "a feed cannot read its shard, and will try again");
                sleep(PAUSE).await;
            }
        }
        if !Arc::ptr_eq(&catalog, &node.catalog()) {
            catalog = node.catalog();
            readers.index.lock().inboxes.values().flatten().for_each(|it| it.note_new_types());
        }
        yield_now().await;
    }
}
