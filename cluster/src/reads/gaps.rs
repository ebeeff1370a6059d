//! What the readers of a shard have missed, and which of them retention is about to overtake.
//!
//! A reader that is stuck or disabled records no gap. So its loss also follows from its position.

use std::collections::BTreeMap;
use std::time::Duration;

use drover_core::definitions::Kind;
use drover_core::gaps::{Gap, Gaps, READERS_MAX, Reader, ReaderKind};
use drover_core::ids::{LogTime, Offset, ShardId};
use drover_core::message::{Source, Sources};
use drover_core::restore::Jumps;
use drover_core::shard::retention::Retention;
use drover_core::stream::Stream;
use minicbor::{Decode, Encode};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::built_in;
use super::consumers::summary;
use super::view::{Read, ReadError, ShardView};
use crate::clock::Clock as _;
use crate::shard::shared::Shared;
use crate::storage::records::{audit, consumers, gaps, mailbox, shared_subscriptions, state};
use crate::storage::series::stream;
use crate::storage::{Error, at_length};
use crate::wire;
use crate::wire::consumer::{ConsumerSummary, Loss};

/// A group of Event Hubs that has not reported for this long has no consumer.
const SILENCE_MAX: Duration = Duration::from_secs(10);

/// The readers that have missed items, or are at risk. Routes have their own names here, and not those of their cursors.
#[derive(Debug, Clone, Encode, Decode)]
pub(crate) struct ListLosses;

impl Read for ListLosses {
    type Answer = BTreeMap<Reader, Loss>;

    fn run(&self, view: &ShardView<'_>) -> Result<Self::Answer, ReadError> {
        let readers = Readers::of(view.shared, view.shard)?;
        Ok(readers.losses(&readers.routes()?)?)
    }
}

/// For readers whose positions are stored in another shard.
#[derive(Debug, Encode, Decode)]
pub(crate) struct GetWatermarks;

/// The offsets before which the items of a stream have reached half of a limit of retention.
#[derive(Debug, Encode, Decode)]
pub(crate) struct Watermarks {
    /// The first offset that retention has left.
    #[n(0)]
    pub(crate) first: Offset,
    #[n(1)]
    by_source: Vec<(Sources, Offset)>,
    /// The cursors of shared subscriptions, by their stored names.
    #[n(2)]
    pub(crate) shares: BTreeMap<String, Offset>,
}

impl Watermarks {
    pub(crate) fn of(&self, sources: Sources) -> Offset {
        let own = self.by_source.iter().filter(|(it, _)| it.bits() & sources.bits() != 0);
        own.map(|(_, offset)| *offset).fold(self.first, Offset::max)
    }
}

impl Read for GetWatermarks {
    type Answer = Watermarks;

    fn run(&self, view: &ShardView<'_>) -> Result<Watermarks, ReadError> {
        let readers = Readers::of(view.shared, view.shard)?;
        Ok(at_length(|| readers.watermarks())?)
    }
}

/// What the leader of a shard has learned in its term about its readers.
#[derive(Debug, Clone, Default)]
pub(crate) struct Observed {
    term: Option<u64>,
    /// The sessions of this shard that are at risk in any stream, and their shared subscriptions that are.
    pub(crate) subscribers: Vec<Reader>,
    /// For each group of Event Hubs: its position, which a full disk cannot save, and the time of that report.
    groups: BTreeMap<String, (Offset, Instant)>,
}

impl Observed {
    pub(crate) fn with<T>(shared: &Shared, shard: ShardId, act: impl FnOnce(&mut Self) -> T) -> T {
        let replica = shared.router.replica(shard);
        let term = replica.as_ref().map(|replica| replica.leadership.borrow().term);
        let state = shared.state::<Mutex<BTreeMap<ShardId, Self>>>();
        let mut shards = state.lock();
        let observed = shards.entry(shard).or_default();
        if observed.term != term {
            *observed = Self { term, ..Self::default() };
        }
        act(observed)
    }

    pub(crate) fn note_group(&mut self, group: &str, next: Offset) {
        self.groups.insert(group.to_owned(), (next, Instant::now()));
        if self.groups.len() > READERS_MAX
            && let Some(oldest) =
                self.groups.iter().min_by_key(|(_, (_, at))| *at).map(|(name, _)| name.clone())
        {
            self.groups.remove(&oldest);
        }
    }
}

/// The readers of a shard that this node leads.
pub(crate) struct Readers<'a> {
    pub(super) shared: &'a Shared,
    pub(super) shard: ShardId,
    pub(super) stream: Stream,
    gaps: Gaps,
}

impl<'a> Readers<'a> {
    pub(crate) fn of(shared: &'a Shared, shard: ShardId) -> Result<Self, Error> {
        let stream = state::stream(&*shared.storage, shard)?;
        Ok(Self { shared, shard, stream, gaps: gaps::read(&*shared.storage, &[], shard)? })
    }

    /// The progress of each route, with its name.
    pub(crate) fn routes(&self) -> Result<Vec<(String, ConsumerSummary)>, Error> {
        let routes = self.shared.groups.definitions().all_of(Kind::Route);
        routes
            .iter()
            .map(|it| Ok((it.name.clone(), summary(self, &consumers::cursor(it))?)))
            .collect()
    }

    /// `routes`: the result of [`Self::routes`].
    pub(crate) fn losses(
        &self,
        routes: &[(String, ConsumerSummary)],
    ) -> Result<BTreeMap<Reader, Loss>, Error> {
        let recorded = self.gaps.0.keys().filter(|reader| reader.kind != ReaderKind::Route);
        let mut all: BTreeMap<_, _> = recorded.map(|it| (it.clone(), self.recorded(it))).collect();
        let observed = Observed::with(self.shared, self.shard, |it| it.clone());
        // The match is exhaustive, so that every new kind of reader gets its warning.
        for kind in ReaderKind::ALL {
            let mut add = |name: &str, loss: Loss| all.insert(kind.named(name), loss);
            match kind {
                ReaderKind::Route => {
                    for (name, route) in routes {
                        add(name, route.state.loss);
                    }
                }
                ReaderKind::Rules => {
                    add("", summary(self, Kind::Rule.name())?.state.loss);
                }
                ReaderKind::ConsumerGroup => {
                    for (group, next) in &self.stream.cursors {
                        add(group, self.loss(kind.named(group), Sources::TELEMETRY, *next)?);
                    }
                }
                ReaderKind::FeedbackGroup => {
                    for (group, next) in &self.stream.feedback.cursors {
                        add(group, self.feedback_loss(kind.named(group), *next)?);
                    }
                }
                ReaderKind::EventHubs => {
                    let definitions = self.shared.groups.definitions().all_of(Kind::Route);
                    let sources = built_in::sources(&definitions);
                    for (group, next) in self.event_hubs_groups(&observed)? {
                        add(&group, self.loss(kind.named(&group), sources, next)?);
                    }
                }
                // It has no position, only recorded gaps.
                ReaderKind::History => {}
                ReaderKind::MqttSession | ReaderKind::SharedSubscription => {
                    for reader in observed.subscribers.iter().filter(|it| it.kind == kind) {
                        add(&reader.name, Loss { is_at_risk: true, ..self.recorded(reader) });
                    }
                }
            }
        }
        all.retain(|_, loss| *loss != Loss::default());
        Ok(all)
    }

    /// The positions of groups of Event Hubs. Such a group cannot be deleted, so an abandoned one counts only until retention
    /// overtakes it.
    fn event_hubs_groups(&self, observed: &Observed) -> Result<BTreeMap<String, Offset>, Error> {
        let mut groups = consumers::event_hubs_groups(&*self.shared.storage, self.shard)?;
        groups.extend(observed.groups.iter().map(|(group, (next, _))| (group.clone(), *next)));
        groups.retain(|group, next| {
            *next >= self.stream.first
                || observed.groups.get(group).is_some_and(|(_, at)| at.elapsed() < SILENCE_MAX)
        });
        Ok(groups)
    }

    pub(super) fn recorded(&self, reader: &Reader) -> Loss {
        let known = self.gaps.0.get(reader);
        Loss {
            missed: known.map_or(0, |it| it.count),
            at: known.map(|it| it.at),
            is_at_risk: false,
        }
    }

    /// The loss of a reader of the stream that continues at `next`.
    pub(super) fn loss(
        &self,
        reader: Reader,
        sources: Sources,
        next: Offset,
    ) -> Result<Loss, Error> {
        if !self.may_have(sources, next) {
            return Ok(self.recorded(&reader));
        }
        let is_at_risk = self.is_at_risk(sources, next.max(self.stream.first))?;
        // Retention may have thinned the stream after its first offset. A page that cannot be read has an alarm of its own.
        let limit = stream::PageLimit { messages: 100, bytes: 64 * 1024, sources };
        let read = || at_length(|| stream::read(&*self.shared.storage, self.shard, next, limit));
        let page = self.stream.may_lack(sources, next).then(read).and_then(Result::ok);
        let gap = page.and_then(|page| Gap::in_page(&page, next, sources, || reader.clone()));
        let gap = gap.unwrap_or_else(|| Gap::before(self.stream.first, next, reader));
        Ok(Loss { is_at_risk, ..self.with_pending(&gap) })
    }

    /// The same for a route of the audit log.
    pub(super) fn audit_loss(&self, reader: &Reader, next: Offset) -> Result<Loss, Error> {
        let (shared, limits) = (self.shared, self.shared.config.audit);
        let Some(meta) = shared.meta() else { return Ok(self.recorded(reader)) };
        let (place, from) = ((self.shard, meta.shard_count), wire::audit::number(next));
        let is_at_risk =
            audit::is_at_risk(&*shared.storage, place, from, limits, shared.clock.now())?;
        Ok(Loss { is_at_risk, ..self.recorded(reader) })
    }

    fn feedback_loss(&self, reader: Reader, next: Offset) -> Result<Loss, Error> {
        let (log, limits) = (&self.stream.feedback, &self.shared.config.commands);
        let jumps = self.stream.restored.as_ref().map_or(Jumps::NONE, |it| &it.feedback);
        let page = mailbox::feedback(&*self.shared.storage, self.shard, next, 1)?;
        let is_at_risk = page.records.first().is_some_and(|oldest| {
            2 * jumps.count(oldest.offset..log.next) >= limits.feedback_records_max
                || self.is_half_over(oldest.feedback.at, limits.feedback_ms_max)
        });
        Ok(Loss { is_at_risk, ..self.with_pending(&Gap::before(log.first, next, reader)) })
    }

    fn may_have(&self, sources: Sources, next: Offset) -> bool {
        let replica = self.shared.router.replica(self.shard);
        replica.is_none_or(|replica| replica.group.skip(next, sources).is_none())
    }

    fn is_half_over(&self, stored: LogTime, age_ms_max: u64) -> bool {
        self.shared.clock.aged(age_ms_max).since_ms(stored) > age_ms_max / 2
    }

    fn watermarks(&self) -> Result<Watermarks, Error> {
        let first = self.stream.first;
        let present: Sources = Source::ALL
            .iter()
            .copied()
            .filter(|it| self.may_have(Sources::of(*it), first))
            .collect();
        let mut by_source = vec![(present, self.watermark(Sources::NONE)?)];
        for limit in self.shared.config.source_limits.iter().filter(|it| present.has(it.source)) {
            let sources = Sources::of(limit.source);
            by_source.push((sources, self.watermark(sources)?));
        }
        let groups = shared_subscriptions::all(&*self.shared.storage, self.shard)?.into_iter();
        let shares = groups.filter_map(|(name, it)| Some((name, it.cursor?))).collect();
        Ok(Watermarks { first, by_source, shares })
    }

    /// The first position that is not at risk, by binary search.
    fn watermark(&self, sources: Sources) -> Result<Offset, Error> {
        let (mut low, mut high) = (self.stream.first, self.stream.next);
        // A stream that is less than half full needs one step.
        let mut probe = low;
        while low < high {
            if self.is_at_risk(sources, probe)? {
                low = probe.next();
            } else {
                high = probe;
            }
            probe = Offset::new(low.get().midpoint(high.get()));
        }
        Ok(low)
    }

    fn with_pending(&self, gap: &Gap) -> Loss {
        let known = self.gaps.0.get(&gap.reader).copied().unwrap_or_default();
        match gap.count(&self.stream, known.until) {
            0 => self.recorded(&gap.reader),
            pending => Loss {
                missed: known.count + pending,
                at: Some(self.shared.clock.now()),
                is_at_risk: false,
            },
        }
    }

    /// Whether the backlog has reached half of a limit of retention. Its size is estimated from its share of the offsets.
    pub(crate) fn is_at_risk(&self, sources: Sources, next: Offset) -> Result<bool, Error> {
        let Self { shared, shard, stream, .. } = self;
        let [backlog, all] =
            [next, stream.first].map(|from| stream.jumps().count(from..stream.next));
        let Some(used) = shared.occupancy.lock().get(shard).copied().filter(|_| backlog > 0) else {
            return Ok(false);
        };
        let bytes = (u128::from(used.stored_bytes) * u128::from(backlog) / u128::from(all)) as u64;
        let oldest = stream.jumps().back(stream.next, backlog);
        let chunk = stream::chunk_before(&*shared.storage, *shard, oldest.next())?;
        let stored = chunk.map_or(stream.at, |chunk| LogTime::new(chunk.at_ms));
        let bytes_max = used.pooled_bytes_max.or(used.bytes_max);
        let own = shared.config.source_limits.iter().filter(|limit| sources.has(limit.source));
        let mut limits = own
            .map(|limit| limit.retention)
            .chain([Retention { age_ms_max: used.age_ms_max, bytes_max }]);
        let is_half_over = |age_ms: u64| self.is_half_over(stored, age_ms);
        Ok(limits.any(|limit| {
            limit.is_reached_by(2 * bytes) || limit.age_ms_max.is_some_and(is_half_over)
        }))
    }
}
