//! What the readers of a shard have missed, and which of them retention is about to overtake.
//!
//! A reader that is stuck or disabled records no gap. So its loss also follows from its position.

use std::collections::BTreeMap;

use drover_core::definitions::Kind;
use drover_core::gaps::{Gap, Gaps, Reader, ReaderKind};
use drover_core::ids::{LogTime, Offset, ShardId};
use drover_core::message::Sources;
use drover_core::shard::retention::Retention;
use drover_core::stream::Stream;
use minicbor::{Decode, Encode};

use super::consumers::summary;
use super::view::{Read, ReadError, ShardView};
use crate::clock::Clock as _;
use crate::shard::shared::Shared;
use crate::storage::{Error, consumers, gaps, state, stream};
use crate::wire::consumer::Loss;

/// The readers that have missed items, or are at risk. Routes have their own names here, and not those of their cursors.
#[derive(Debug, Clone, Encode, Decode)]
pub(crate) struct ListLosses;

impl Read for ListLosses {
    type Answer = BTreeMap<Reader, Loss>;

    fn run(&self, view: &ShardView<'_>) -> Result<Self::Answer, ReadError> {
        Ok(Readers::of(view.shared, view.shard)?.losses()?)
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

    pub(crate) fn losses(&self) -> Result<BTreeMap<Reader, Loss>, Error> {
        let recorded = self.gaps.0.keys().filter(|reader| reader.kind != ReaderKind::Route);
        let mut all: BTreeMap<_, _> = recorded.map(|it| (it.clone(), self.recorded(it))).collect();
        for route in self.shared.groups.definitions().all_of(Kind::Route) {
            let loss = summary(self, &consumers::cursor(&route))?.state.loss;
            all.insert(ReaderKind::Route.named(&route.name), loss);
        }
        all.insert(ReaderKind::Rules.named(""), summary(self, Kind::Rule.name())?.state.loss);
        for (group, next) in &self.stream.cursors {
            let reader = ReaderKind::ConsumerGroup.named(group);
            all.insert(reader.clone(), self.loss(reader, Sources::TELEMETRY, *next)?);
        }
        for (group, next) in &self.stream.feedback.cursors {
            let reader = ReaderKind::FeedbackGroup.named(group);
            let gap = Gap::before(self.stream.feedback.first, *next, reader.clone());
            all.insert(reader, self.with_pending(&gap));
        }
        all.retain(|_, loss| *loss != Loss::default());
        Ok(all)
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
        let replica = self.shared.router.replica(self.shard);
        if replica.is_some_and(|replica| replica.group.skip(next, sources).is_some()) {
            return Ok(self.recorded(&reader));
        }
        let is_at_risk = self.is_at_risk(sources, next.max(self.stream.first))?;
        Ok(Loss { is_at_risk, ..self.with_pending(&Gap::before(self.stream.first, next, reader)) })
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
    fn is_at_risk(&self, sources: Sources, next: Offset) -> Result<bool, Error> {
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
        let is_half_over = |age_ms: u64| shared.clock.aged(age_ms).since_ms(stored) > age_ms / 2;
        Ok(limits.any(|limit| {
            limit.is_reached_by(2 * bytes) || limit.age_ms_max.is_some_and(is_half_over)
        }))
    }
}
