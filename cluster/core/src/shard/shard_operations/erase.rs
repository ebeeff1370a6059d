//! Erasure: removes everything that the stream has of some devices, in steps that the leader has planned.

use std::collections::BTreeSet;
use std::ops::Range;

use minicbor::{Decode, Encode};

use super::erase_items::count_erasure;
use super::{ShardFacts, ShardOperation, ShardWrite, Transaction};
use crate::gaps::ReaderKind;
use crate::ids::{DeviceId, Offset, TruncationCount};
use crate::message::{Source, Sources, Thinning};
use crate::operations::ForgetDeletions;
use crate::refusal::Refusal;
use crate::shard::retention::{ChunkSummary, bytes_of};
use crate::stream::Stream;

/// One step. Unlike retention, it makes every replica remove the data from its disk.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Erase {
    /// As in [`Retain`](super::Retain), but an outdated step is refused: the caller must not miss it.
    #[n(0)]
    pub truncations: TruncationCount,
    #[n(1)]
    pub thinning: Thinning,
    #[n(2)]
    pub bytes: u64,
    /// The last step also deletes the rollups, to which sealing may add until then, and the retained messages.
    #[n(3)]
    pub is_last: bool,
}

impl Erase {
    /// Plans the step for `chunks`, with which the offsets that are `left` begin. Their runs are those of `sources`.
    pub fn plan(
        stream: &Stream,
        devices: BTreeSet<DeviceId>,
        left: Range<Offset>,
        sources: Sources,
        chunks: &[ChunkSummary],
    ) -> Self {
        let runs = chunks.iter().flat_map(|chunk| &chunk.runs);
        let theirs: Vec<_> = runs.filter(|(device, _)| devices.contains(device)).cloned().collect();
        let before = chunks.last().map_or(left.start, |last| last.end);
        let thinning = Thinning { from: left.start, before, devices, sources };
        let is_last = before >= left.end || chunks.is_empty();
        Self { truncations: stream.truncations, thinning, bytes: bytes_of(&theirs), is_last }
    }
}

impl ShardOperation for Erase {
    type Answer = ();

    fn facts(&self) -> ShardFacts<'_> {
        ShardFacts { reads_chunks: true, ..ShardFacts::FREES_ROOM }
    }

    fn apply<'a>(
        &'a self,
        stream: &mut Stream,
        transaction: &mut Transaction<'a>,
    ) -> Result<(), Refusal> {
        count_erasure(stream, self.truncations, self.bytes)?;
        // A thinning without devices would mean all of them.
        if self.thinning.from < self.thinning.before && !self.thinning.devices.is_empty() {
            transaction.writes.push(ShardWrite::Erase(&self.thinning));
        }
        for id in &self.thinning.devices {
            transaction.follow(id, ForgetDeletions::ALL);
        }
        if self.is_last {
            transaction.writes.push(ShardWrite::EraseRollups(&self.thinning));
            if self.thinning.sources.has(Source::Publications) {
                transaction
                    .writes
                    .extend(self.thinning.devices.iter().map(ShardWrite::EraseDerived));
            }
            let sessions =
                self.thinning.devices.iter().map(|it| ReaderKind::MqttSession.named(it.as_str()));
            transaction.writes.extend(sessions.map(ShardWrite::ForgetGaps));
        }
        Ok(())
    }
}
