//! SUBSCRIBE and UNSUBSCRIBE.
//!
//! A filter is added to its feeds first. Then a linearizable read finds the end of each stream, where the filter begins. So it
//! gets everything that is committed after its SUBACK.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use drover_cluster::Error;
use drover_cluster::wire::selection::MemberPoll;
use drover_cluster::wire::subscription::{self, Options, Replay, SHARE, StreamPosition};
use drover_core::ids::{ShardCount, ShardId};
use futures::{StreamExt as _, TryStreamExt as _, stream};

use super::Subscriber;
use super::fetch::read_retained;
use crate::broker::fanout::allowance::{PACKET_UNITS, Seats};
use crate::broker::fanout::feed::Feed;
use crate::broker::fanout::filter::{self, Filter, Reason, Route, plain_filter};
use crate::broker::fanout::group::{Groups, ROOM_MAX};
use crate::broker::fanout::retry::patiently;
use crate::broker::fanout::statistics::SampleReader;
use crate::broker::fanout::track::{Retained, Track};

const READS_AT_ONCE: usize = 16;
/// The first pages of retained messages are kept up to this size. Others are read again when it is their turn.
const RETAINED_BYTES_MAX: usize = 1 << 20;

/// Filters that were accepted, and still need their start in a shard.
#[derive(Default)]
struct Beginnings {
    with_retained: BTreeSet<(ShardId, Arc<str>)>,
    others: Vec<(ShardId, Arc<str>)>,
}

impl Subscriber {
    /// Returns the granted QoS of each filter, or why it is refused. In a persistent session, the filters are durable then. After an
    /// error, close the connection.
    pub async fn subscribe(
        &mut self,
        requests: Vec<(String, Options)>,
    ) -> Result<Vec<Result<u8, Reason>>, Error> {
        self.allowance.spend(PACKET_UNITS).await;
        // Its result may not fit the new filters.
        self.fetch = None;
        let (catalog, count) = (self.node.catalog(), self.shard_count()?);
        let (mut answers, mut beginnings) = (Vec::new(), Beginnings::default());
        for (text, options) in requests {
            let new = || Filter::new(&text, options, &catalog, self.session.device());
            let admitted = filter::check(&text).and_then(|()| self.admit(new(), count));
            answers.push(admitted.as_ref().map(|(it, _)| it.options.qos).map_err(|reason| *reason));
            if let Ok((filter, seats)) = admitted {
                self.accept(filter, seats, count, &mut beginnings).await?;
            }
        }
        self.inbox.set_has_qos(self.filters.has_qos());
        self.begin_with_retained(beginnings.with_retained).await?;
        let ends = self.ends(beginnings.others.iter().map(|(shard, _)| *shard).collect()).await?;
        for (shard, text) in beginnings.others {
            self.begin(&text, shard, ends[&shard]);
        }
        self.save_now().await?;
        Ok(answers)
    }

    /// Returns for each filter whether the session had it.
    pub async fn unsubscribe(&mut self, texts: &[String]) -> Result<Vec<bool>, Error> {
        self.allowance.spend(PACKET_UNITS + texts.len()).await;
        self.fetch = None;
        let mut answers = Vec::new();
        for text in texts {
            let removed = self.filters.remove(text);
            answers.push(removed.is_some());
            let Some(filter) = removed else { continue };
            self.node.statistics.note_unsubscribed();
            if let Some(samples) = &mut self.samples {
                samples.new_filters.remove(&filter.text);
            }
            self.tracks_of(&filter).for_each(|track| track.feed.remove(&filter, &self.inbox));
            self.tracks.iter_mut().for_each(|track| track.remove_replay(text));
            self.note_filter(&filter.text);
            if let Some(groups) = &mut self.groups {
                groups.quit(text).await;
            }
        }
        if self.samples.is_some() && !self.filters.all().iter().any(Filter::is_sys) {
            self.samples = None;
        }
        self.tracks.retain(|track| {
            let is_read = self.filters.fed().any(|filter| filter.start(track.shard()).is_some());
            if !is_read {
                self.inbox.remove_lane(track.shard());
            }
            is_read
        });
        self.inbox.set_has_qos(self.filters.has_qos());
        self.save_now().await?;
        Ok(answers)
    }

    /// A new shared subscription also gets its seats.
    fn admit(&self, filter: Filter, count: ShardCount) -> Result<(Filter, Option<Seats>), Reason> {
        let is_device = self.rights.is_device();
        if !self.rights.may_subscribe(&filter.text) || is_device && filter.is_hub() {
            return Err(Reason::Denied);
        }
        if self.filters.get(&filter.text).is_some() {
            return Ok((filter, None));
        }
        self.filters.check_room(&filter, is_device)?;
        let seats = || self.allowance.seats(filter.shards(count).len()).ok_or(Reason::NoSeats);
        let seats = (filter.route == Route::Dispatchers).then(seats).transpose()?;
        Ok((filter, seats))
    }

    async fn accept(
        &mut self,
        mut filter: Filter,
        seats: Option<Seats>,
        count: ShardCount,
        beginnings: &mut Beginnings,
    ) -> Result<(), Error> {
        let (text, shards) = (Arc::clone(&filter.text), filter.shards(count));
        self.allowance.spend(shards.len().max(1)).await;
        let (options, is_fed) = (filter.options, filter.route == Route::Feeds);
        let is_sys = filter.is_sys();
        let has_retained = is_fed && !filter.is_hub() && !text.starts_with(SHARE);
        // A repeated subscription keeps its start, so that its messages are not interrupted.
        let is_new = self.filters.get_mut(&text).map(|old| old.options = options).is_none();
        if is_new {
            filter.starts = shards.iter().map(|shard| (*shard, StreamPosition::END)).collect();
            if is_fed {
                self.add_tracks(&shards).await?;
            } else if let Some(seats) = seats {
                self.join(&mut filter, seats).await?;
            }
            self.add_filter(filter);
        } else if let Some(groups) = &self.groups {
            groups.keep(&text, self.keep_s(options));
        }
        self.note_filter(&text);
        let starts = shards.into_iter().map(|shard| (shard, Arc::clone(&text)));
        if has_retained && (options.retain_handling == 0 || options.retain_handling == 1 && is_new)
        {
            if !is_new {
                self.tracks.iter_mut().for_each(|track| track.remove_replay(&text));
            }
            if is_sys && let Some(samples) = &mut self.samples {
                samples.new_filters.insert(Arc::clone(&text));
            }
            beginnings.with_retained.extend(starts);
        } else if is_fed && is_new {
            beginnings.others.extend(starts);
        }
        Ok(())
    }

    async fn begin_with_retained(
        &mut self,
        filters: BTreeSet<(ShardId, Arc<str>)>,
    ) -> Result<(), Error> {
        let is_replaying = self.tracks.iter().any(|track| track.replays().next().is_some());
        let mut bytes = if is_replaying { RETAINED_BYTES_MAX } else { 0 };
        let mut reads = Vec::new();
        for (shard, text) in filters {
            let (node, allowance) = (Arc::clone(&self.node), Arc::clone(&self.allowance));
            reads.push(async move {
                let read = read_retained(&node, &allowance, shard, plain_filter(&text), None);
                let read = Box::pin(read).await?;
                Ok::<_, Error>((shard, text, read))
            });
        }
        let mut reads = stream::iter(reads).buffered(READS_AT_ONCE);
        while let Some((shard, text, (page, at))) = reads.try_next().await? {
            self.begin(&text, shard, at);
            bytes += page.items.iter().map(|item| item.bytes).sum::<usize>();
            let has_messages = !(page.is_last && page.items.is_empty());
            if let Some(track) = self.track_mut(shard).filter(|_| has_messages) {
                let page = if bytes < RETAINED_BYTES_MAX { page } else { Retained::default() };
                track.add_replay(text, Replay { at, after: None }, page);
            }
        }
        Ok(())
    }

    fn begin(&mut self, text: &str, shard: ShardId, place: StreamPosition) {
        if let Some(filter) = self.filters.get_mut(text) {
            filter.begin(shard, place);
        }
    }

    pub(super) fn shard_count(&self) -> Result<ShardCount, Error> {
        Ok(self.node.cluster.meta().ok_or(Error::NotInitialized)?.shard_count)
    }

    /// The ends of these streams, linearizable.
    pub(super) async fn ends(
        &self,
        shards: BTreeSet<ShardId>,
    ) -> Result<BTreeMap<ShardId, StreamPosition>, Error> {
        let mut reads = Vec::new();
        for shard in shards {
            reads.push(async move { Ok((shard, Box::pin(self.node.end(shard)).await?)) });
        }
        stream::iter(reads).buffered(READS_AT_ONCE).try_collect().await
    }

    /// Follows these shards from now on, if the subscriber does not yet.
    async fn add_tracks(&mut self, shards: &[ShardId]) -> Result<(), Error> {
        let (mut feeds, mut missing) = (Vec::new(), BTreeSet::new());
        for &shard in shards {
            if self.track_mut(shard).is_none() {
                match self.node.running(shard) {
                    Some(feed) => feeds.push(feed),
                    None => drop(missing.insert(shard)),
                }
            }
        }
        let ends = self.ends(missing).await?;
        feeds.extend(ends.into_iter().map(|(shard, end)| self.node.feed(shard, end)));
        for feed in feeds {
            self.add_track(Arc::clone(&feed), StreamPosition::default(), StreamPosition::default());
            feed.attach(&self.inbox);
        }
        Ok(())
    }

    /// Adds a track that continues at `from` when it is first asked for a message.
    pub(super) fn add_track(
        &mut self,
        feed: Arc<Feed>,
        from: StreamPosition,
        resumed: StreamPosition,
    ) {
        let shard = feed.shard();
        self.inbox.add_lane(shard, from);
        self.tracks.reserve_exact(1);
        let index = self.tracks.partition_point(|track| track.shard() < shard);
        self.tracks.insert(index, Track::new(feed, resumed));
    }

    pub(super) fn add_filter(&mut self, filter: Filter) {
        self.tracks_of(&filter).for_each(|track| track.feed.add(&filter, &self.inbox));
        self.node.statistics.note_subscribed();
        if filter.is_sys() && self.samples.is_none() {
            self.samples = Some(Box::new(SampleReader::new(&self.node, &self.inbox)));
        }
        self.filters.insert(filter);
    }

    /// Joins the group of a new shared subscription in all its shards. Its starts become the group's cursors.
    pub(super) async fn join(&mut self, filter: &mut Filter, seats: Seats) -> Result<(), Error> {
        let (cluster, poll) =
            (&self.node.cluster, &MemberPoll { room: 0, ..self.member_poll(filter) });
        let mut joins = Vec::new();
        for &(shard, _) in &filter.starts {
            joins.push(async move {
                let dispatched =
                    Box::pin(patiently(|| cluster.poll_dispatcher(shard, poll.clone()))).await?;
                Ok::<_, Error>((shard, StreamPosition::of(dispatched.cursor)))
            });
        }
        let starts: Vec<_> = stream::iter(joins).buffered(READS_AT_ONCE).try_collect().await?;
        filter.starts = starts.into();
        self.ask_dispatchers(filter, seats);
        Ok(())
    }

    pub(super) fn ask_dispatchers(&mut self, filter: &Filter, seats: Seats) {
        let poll = self.member_poll(filter);
        let groups =
            self.groups.get_or_insert_with(|| Box::new(Groups::new(Arc::clone(&self.inbox))));
        let polls = filter.starts.iter().map(|&(shard, start)| {
            let cursor = (start != StreamPosition::END).then(|| start.offset());
            (shard, MemberPoll { cursor, ..poll.clone() })
        });
        groups.join(&self.node.cluster, &filter.text, polls, seats);
    }

    /// How long a group keeps its messages for this member after the connection.
    fn keep_s(&self, options: Options) -> u32 {
        if options.qos == 0 { 0 } else { self.expiry_s }
    }

    /// The first request of a member.
    fn member_poll(&self, filter: &Filter) -> MemberPoll {
        MemberPoll {
            group: subscription::group(self.rights.user().unwrap_or_default(), &filter.text),
            selection: filter.selection(),
            member: self.session.device().clone(),
            epoch: self.session.epoch(),
            cursor: None,
            keep_s: self.keep_s(filter.options),
            room: self.window.size().min(ROOM_MAX).into(),
            done: Vec::new(),
            holds: Vec::new(),
            is_leaving: false,
            wait_ms: 0,
        }
    }
}
