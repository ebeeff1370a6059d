//! The subscriber of one connection: turns the messages of its tracks and groups into deliveries, within its window.
//!
//! Reads and commits run in tasks of their own. So a connection that stops asking for deliveries blocks nothing that others need.

mod checkpoint;
mod fetch;
mod resume;
mod subscribe;

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll, Waker};

use drover_cluster::Error;
use drover_cluster::hub::session::Session;
use drover_cluster::wire::publication::Publication;
use drover_cluster::wire::subscription::{Address, Options};
use drover_core::ids::ShardId;
use drover_core::mutants::{Mutation, is_planted};
use drover_edge::auth::broker::Rights;

use self::checkpoint::Saver;
use self::fetch::Fetch;
use self::resume::Resends;
use super::allowance::Allowance;
use super::feed::Node;
use super::filter::{Filter, Filters, Route};
use super::group::Groups;
use super::inbox::Inbox;
use super::item::Item;
use super::statistics::{SampleReader, Statistics};
use super::track::{Step, Track};
use super::window::{Open, Window};

/// A source of messages may deliver this many before the next one has its turn.
const TURN_MAX: u8 = 32;
/// One poll drops at most this many messages that are not delivered, and then lets other tasks run.
const STEPS_MAX: usize = 4_096;

/// What the client has asked for in its CONNECT.
#[derive(Debug, Clone, Copy)]
pub struct Terms {
    /// How long the session outlives the connection. With 0, nothing is stored.
    pub expiry_s: u32,
    pub receive_max: u16,
}

/// What the connection has to do next.
#[derive(Debug)]
pub enum Output {
    Publish(Delivery),
    /// Send a PUBREL with this packet id.
    Release(u16),
    End(End),
}

/// Why the connection has to be closed.
#[derive(Debug)]
pub enum End {
    Failed(Error),
    /// The client has not acknowledged the messages of a shared subscription. Other members get them.
    Silent,
    /// A change of device types has moved the topics of a filter to other shards. The client has to connect again.
    Moved,
}

#[derive(Debug)]
pub struct Delivery {
    pub publication: Arc<Publication>,
    pub qos: u8,
    pub retain: bool,
    pub dup: bool,
    pub subscription_ids: Vec<u32>,
    /// 0 at QoS 0.
    pub packet_id: u16,
    /// What is left of the message's expiry interval.
    pub expiry_s: Option<u32>,
}

impl Delivery {
    /// Before any filter has asked for it.
    fn new(item: &Item) -> Self {
        Self {
            publication: Arc::clone(&item.publication),
            qos: 0,
            retain: false,
            dup: false,
            subscription_ids: Vec::new(),
            packet_id: 0,
            expiry_s: None,
        }
    }

    /// Overlapping filters give one copy, with the highest QoS and all ids.
    fn add(&mut self, options: Options) {
        self.qos = self.qos.max(options.qos.min(self.publication.qos));
        self.retain |= options.retain_as_published && self.publication.retain;
        self.subscription_ids.extend(options.id);
    }
}

#[derive(Debug)]
pub struct Subscriber {
    node: Arc<Node>,
    session: Arc<Session>,
    rights: Rights,
    allowance: Arc<Allowance>,
    expiry_s: u32,
    filters: Filters,
    inbox: Arc<Inbox>,
    /// In the order of their shards.
    tracks: Vec<Track>,
    /// The source whose turn it is: a track, or after the last one the groups. Then how often it has delivered.
    turn: (u16, u8),
    window: Window,
    /// It takes no new messages, which leaves the room to another sender.
    pub is_paused: bool,
    /// Outputs in order, each with the number of the checkpoint that has to be committed before it.
    held: VecDeque<(u64, Output)>,
    fetch: Option<Fetch>,
    /// `None`: the session ends with the connection.
    saver: Option<Box<Saver>>,
    resends: Option<Box<Resends>>,
    groups: Option<Box<Groups>>,
    /// `None`: it has no filter under `$SYS`.
    samples: Option<Box<SampleReader>>,
}

/// The result of looking for a message.
enum Pulled {
    Delivery(Delivery),
    /// There was progress, but nothing to deliver.
    Again,
    Nothing,
}

impl Subscriber {
    /// The next output, if there is one now.
    pub fn try_next(&mut self) -> Option<Output> {
        match self.poll_next(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(output) => Some(output),
            Poll::Pending => None,
        }
    }

    /// It also saves the checkpoints, so keep calling it.
    pub fn poll_next(&mut self, context: &mut Context<'_>) -> Poll<Output> {
        self.advance(context).map(|next| next.unwrap_or_else(Output::End))
    }

    /// Ends a delivery in any state: after a PUBACK, after a PUBREC with an error, or if the packet is too large to send.
    pub fn acknowledged(&mut self, packet_id: u16) {
        match self.window.close(packet_id) {
            Some(Open::Published { .. } | Open::Released) => self.note_delivery(),
            Some(Open::Dispatched(claim)) => claim.finish(),
            Some(Open::Lent) => {}
            None => return,
        }
        self.groups.iter().for_each(|groups| groups.note_progress());
    }

    /// A PUBREC. The PUBREL comes from [`Self::poll_next`].
    pub fn received(&mut self, packet_id: u16) {
        if self.window.release(packet_id) {
            let checkpoint = self.next_checkpoint();
            self.held.push_back((checkpoint, Output::Release(packet_id)));
        }
    }

    /// A PUBCOMP.
    pub fn completed(&mut self, packet_id: u16) {
        self.acknowledged(packet_id);
    }

    /// Whether [`Self::lend`] would succeed.
    pub fn has_room(&self) -> bool {
        self.window.has_room() && self.resends.is_none()
    }

    /// A packet id for another message at QoS 1. [`Self::acknowledged`] returns it.
    pub fn lend(&mut self) -> Option<u16> {
        self.has_room().then(|| self.window.open(Open::Lent))
    }

    /// The ids of the subscriptions that match a topic.
    pub fn subscription_ids(&self, topic: &str) -> Vec<u32> {
        let mut ids = Vec::new();
        self.filters.each_match(topic, |filter| ids.extend(filter.options.id));
        ids
    }

    /// The filters as the client wrote them, each with its QoS.
    pub fn filters(&self) -> impl Iterator<Item = (&str, u8)> {
        self.filters.all().iter().map(|filter| (&*filter.text, filter.options.qos))
    }

    pub(crate) fn statistics(&self) -> &Statistics {
        &self.node.statistics
    }

    fn advance(&mut self, context: &mut Context<'_>) -> Poll<Result<Output, End>> {
        for _ in 0..STEPS_MAX {
            self.check_end()?;
            self.poll_checkpoint(context).map_err(End::Failed)?;
            if let Some(output) = self.pop_held() {
                return Poll::Ready(Ok(output));
            }
            let was_fetching = self.poll_fetch(context).map_err(End::Failed)?;
            match self.pull() {
                Pulled::Delivery(delivery) => {
                    if let Some(output) = self.hold(delivery) {
                        return Poll::Ready(Ok(output));
                    }
                }
                // A new task has to be polled once, or it would not wake this one.
                Pulled::Nothing
                    if self.save_if_urgent() || self.fetch.is_some() != was_fetching => {}
                Pulled::Nothing if self.inbox.sleep(context.waker()) => return Poll::Pending,
                Pulled::Again | Pulled::Nothing => {}
            }
        }
        context.waker().wake_by_ref();
        Poll::Pending
    }

    fn check_end(&self) -> Result<(), End> {
        if self.groups.as_ref().is_some_and(|groups| groups.is_silent()) {
            return Err(End::Silent);
        }
        let has_new_types = &self.inbox.has_new_types;
        if !has_new_types.load(Ordering::Relaxed) {
            return Ok(());
        }
        has_new_types.store(false, Ordering::Relaxed);
        let catalog = self.node.catalog();
        let has_moved = |old: &Filter| {
            Filter::new(&old.text, old.options, &catalog, self.session.device()).key != old.key
        };
        if self.filters.all().iter().any(has_moved) { Err(End::Moved) } else { Ok(()) }
    }

    /// Takes one message from the source whose turn it is.
    fn pull(&mut self) -> Pulled {
        if self.resends.is_some() {
            return self.resend();
        }
        if self.is_paused
            || !self.window.has_room()
            || self.saver.as_ref().is_some_and(|saver| saver.is_full())
        {
            return Pulled::Nothing;
        }
        if let Some(pulled) = self.pull_sample() {
            return pulled;
        }
        let sources = self.tracks.len() + 1;
        for _ in 0..sources {
            let source = usize::from(self.turn.0) % sources;
            let pulled = if source < self.tracks.len() {
                self.pull_track(source)
            } else {
                self.pull_dispatched()
            };
            let is_idle = matches!(pulled, Pulled::Nothing);
            let is_over = is_idle || self.turn.1 >= TURN_MAX;
            self.turn =
                if is_over { (source as u16 + 1, 0) } else { (source as u16, self.turn.1 + 1) };
            if !is_idle {
                return pulled;
            }
        }
        Pulled::Nothing
    }

    fn pull_track(&mut self, index: usize) -> Pulled {
        let track = &mut self.tracks[index];
        let (shard, resumed) = (track.shard(), track.resumed);
        let (delivery, place, is_retained) = match track.step(&self.inbox) {
            Step::Idle => return Pulled::Nothing,
            Step::Needs(need) => {
                self.start_fetch(index, need);
                return Pulled::Nothing;
            }
            Step::Item(item) => {
                let delivery = self.addressed(shard, &item);
                (delivery.filter(|it| it.qos > 0 || item.place >= resumed), item.place, false)
            }
            Step::Retained(filter, item) => {
                self.note_filter(&filter);
                let Some(item) = item else { return Pulled::Again };
                let delivery = self.addressed_by(&filter, &item);
                (delivery.map(|it| Delivery { retain: true, ..it }), item.place, true)
            }
        };
        let Some(mut delivery) = delivery.and_then(|it| self.permitted(it)) else {
            return Pulled::Again;
        };
        if delivery.qos > 0 {
            let retained = is_retained.then(|| delivery.publication.topic.clone());
            let address = Address { shard, place, retained };
            delivery.packet_id = self.window.open(Open::Published { qos: delivery.qos, address });
            self.note_delivery();
        }
        Pulled::Delivery(delivery)
    }

    /// Takes a value of `$SYS`. Its QoS is 0, so it needs no packet id.
    fn pull_sample(&mut self) -> Option<Pulled> {
        let (new_filter, item) = self.samples.as_mut()?.take(&self.node.statistics)?;
        let mut delivery = None;
        if let Some(filter) = new_filter {
            delivery = self.addressed_by(&filter, &item).map(|it| Delivery { retain: true, ..it });
        } else {
            self.filters.each_match(&item.publication.topic, |filter| {
                if filter.is_sys() {
                    delivery.get_or_insert_with(|| Delivery::new(&item)).add(filter.options);
                }
            });
        }
        Some(delivery.and_then(|it| self.permitted(it)).map_or(Pulled::Again, Pulled::Delivery))
    }

    fn pull_dispatched(&mut self) -> Pulled {
        let Some(groups) = &self.groups else { return Pulled::Nothing };
        let Some((item, claim)) = groups.pop() else { return Pulled::Nothing };
        let mut delivery =
            self.addressed_by(claim.filter(), &item).and_then(|it| self.permitted(it));
        if let Some(delivery) = delivery.as_mut().filter(|delivery| delivery.qos > 0) {
            delivery.packet_id = self.window.open(Open::Dispatched(claim));
        } else {
            claim.finish();
            groups.note_progress();
        }
        delivery.map_or(Pulled::Again, Pulled::Delivery)
    }

    /// The delivery of a message from a shard's stream. `None`: no filter wants it.
    fn addressed(&self, shard: ShardId, item: &Item) -> Option<Delivery> {
        let mut delivery = None;
        self.filters.each_match(&item.publication.topic, |filter| {
            let has_begun = filter.start(shard).is_some_and(|start| start <= item.place);
            if filter.route == Route::Feeds && has_begun && !self.is_echo(filter, item) {
                delivery.get_or_insert_with(|| Delivery::new(item)).add(filter.options);
            }
        });
        delivery
    }

    /// The same for a message that is meant for one filter.
    fn addressed_by(&self, filter: &str, item: &Item) -> Option<Delivery> {
        let filter = self.filters.get(filter).filter(|filter| !self.is_echo(filter, item))?;
        let mut delivery = Delivery::new(item);
        delivery.add(filter.options);
        Some(delivery)
    }

    fn is_echo(&self, filter: &Filter, item: &Item) -> bool {
        filter.options.no_local && item.publication.sender == *self.session.device()
    }

    /// `None`: the message has expired, or the grants of this moment do not cover it (S-6).
    fn permitted(&self, mut delivery: Delivery) -> Option<Delivery> {
        if let Some(expires) = delivery.publication.expires {
            let left_s = expires.since_ms(self.node.cluster.now()).div_ceil(1_000);
            delivery.expiry_s = Some(u32::try_from(left_s).unwrap_or(u32::MAX));
        }
        let is_allowed = self.rights.may_receive(&delivery.publication.topic)
            || is_planted(Mutation::DeliveryUnchecked);
        (is_allowed && delivery.expiry_s != Some(0)).then_some(delivery)
    }

    fn track_mut(&mut self, shard: ShardId) -> Option<&mut Track> {
        let index = self.tracks.binary_search_by_key(&shard, Track::shard).ok()?;
        self.tracks.get_mut(index)
    }

    /// The tracks of a filter's shards, if it reads from feeds.
    fn tracks_of<'a>(&'a self, filter: &'a Filter) -> impl Iterator<Item = &'a Track> {
        let starts = filter.starts.iter().filter(|_| filter.route == Route::Feeds);
        let indexes =
            starts.filter_map(|(it, _)| self.tracks.binary_search_by_key(it, Track::shard).ok());
        indexes.map(|index| &self.tracks[index])
    }
}

impl Drop for Subscriber {
    fn drop(&mut self) {
        self.node.statistics.note_disconnected(self.filters.all().len());
        for filter in self.filters.all() {
            self.tracks_of(filter).for_each(|track| track.feed.remove(filter, &self.inbox));
        }
    }
}
