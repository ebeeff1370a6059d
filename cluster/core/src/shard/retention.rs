//! Plans which of the oldest messages a shard drops, by their age and by the size of the stream (I-8).

use std::collections::BTreeMap;

use crate::change::StreamChange;
use crate::ids::{DeviceId, LogTime, Offset};
use crate::message::Source;
use crate::shard_operations::Retain;
use crate::stream::Stream;

/// Retention limits of a shard. A message is dropped as soon as one of them says so.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Retention {
    /// Older messages are dropped. `None`: there is no limit by age.
    pub age_ms_max: Option<u64>,
    /// Messages are dropped when newer ones take this much disk. `None`: there is no limit by size.
    pub bytes_max: Option<u64>,
}

/// The facts about a stored chunk that the planner of retention needs. Chunks are dropped whole, or with all messages of some
/// devices.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ChunkSummary {
    pub first: Offset,
    /// The offset after its last message.
    pub end: Offset,
    pub at: LogTime,
    /// The devices that have messages in it, and their bytes as `Stream::bytes` counts them. Empty if they were not asked for.
    pub runs: Vec<(DeviceId, u64)>,
    /// The same bytes by source.
    pub sources: BTreeMap<Source, u64>,
    /// The disk that it takes on this replica: less than its bytes if it is compressed.
    pub stored: u64,
}

impl ChunkSummary {
    fn bytes(&self) -> u64 {
        if self.runs.is_empty() { self.sources.values().sum() } else { bytes_of(&self.runs) }
    }
}

/// A plan to drop messages.
#[derive(Debug, Clone, PartialEq)]
pub struct Truncation {
    pub change: StreamChange,
    /// The devices that lose messages, and how many bytes.
    pub taken: Vec<(DeviceId, u64)>,
}

pub(crate) fn bytes_of(runs: &[(DeviceId, u64)]) -> u64 {
    runs.iter().map(|(_, bytes)| bytes).sum()
}

impl Retention {
    /// Plans which messages to drop: the longest prefix of chunks each of which is older than `age_ms_max`, or is followed by at
    /// least `bytes_max` stored bytes (I-8). `stored` is the disk that the whole stream takes. `chunks` are its oldest, in order;
    /// later ones need not be given.
    pub fn plan(
        &self,
        stream: &Stream,
        mut stored: u64,
        chunks: impl IntoIterator<Item = ChunkSummary>,
        now: LogTime,
    ) -> Option<Truncation> {
        let mut dropped = None;
        let mut taken = Vec::new();
        let mut bytes: u64 = 0;
        for chunk in chunks {
            stored = stored.saturating_sub(chunk.stored);
            if !self.is_old(chunk.at, now) && !self.is_reached_by(stored) {
                break;
            }
            bytes = bytes.saturating_add(chunk.bytes());
            dropped = Some(chunk.end);
            taken.extend(chunk.runs);
        }
        let truncations = stream.truncations;
        dropped.map(|before| Truncation {
            change: Retain { truncations, before, bytes }.into(),
            taken,
        })
    }

    pub(crate) fn is_old(&self, at: LogTime, now: LogTime) -> bool {
        self.age_ms_max.is_some_and(|age_ms| at.plus_ms(age_ms) < now)
    }

    /// Whether this many stored bytes reach the limit by size.
    pub fn is_reached_by(&self, stored: u64) -> bool {
        self.bytes_max.is_some_and(|bytes| stored >= bytes)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn stream(first: u64, next: u64, bytes: u64) -> Stream {
        let [first, next] = [first, next].map(Offset::new);
        Stream { first, next, bytes, ..Stream::default() }
    }

    #[test]
    fn without_a_policy_nothing_goes() {
        let policy = Retention { age_ms_max: None, bytes_max: None };
        let [first, end] = [0, 1].map(Offset::new);
        let at = LogTime::new(0);
        let (runs, sources) = (vec![(pump(), 1)], BTreeMap::new());
        let chunk = ChunkSummary { first, end, at, runs, sources, stored: 1 };
        assert_eq!(policy.plan(&stream(0, 9, 9), 9, [chunk], LogTime::new(u64::MAX)), None);
    }

    fn pump() -> DeviceId {
        "pump".parse().expect("a legal id")
    }

    /// Chunks of one message each, oldest first, with rising times.
    fn chunks() -> impl Strategy<Value = Vec<ChunkSummary>> {
        prop::collection::vec((0_u64..50, 0_u64..50, 0_u64..50), 0..20).prop_map(|steps| {
            let mut at = LogTime::default();
            let mut end = Offset::default();
            let mut chunk = |(ms, bytes, stored)| {
                let first = end;
                (at, end) = (at.plus_ms(ms), end.next());
                let (runs, sources) = (vec![(pump(), bytes)], [(Source::Telemetry, bytes)].into());
                ChunkSummary { first, end, at, runs, sources, stored }
            };
            steps.into_iter().map(&mut chunk).collect()
        })
    }

    #[test]
    fn a_message_stays_for_its_whole_age() {
        let policy = Retention { age_ms_max: Some(10), bytes_max: None };
        let is_old = |now| policy.is_old(LogTime::new(5), LogTime::new(now));
        assert_eq!([14, 15, 16].map(is_old), [false, false, true]);
    }

    proptest! {
        #[test]
        fn retention_takes_nothing_younger_nor_leaves_less_than_the_policy_says(
            chunks in chunks(), age_ms in prop::option::of(0_u64..500),
            bytes_max in prop::option::of(0_u64..500), now in 0_u64..1000,
        ) {
            let bytes = |chunks: &[ChunkSummary]| chunks.iter().map(|chunk| bytes_of(&chunk.runs)).sum();
            let total = bytes(&chunks);
            let mut stream = stream(0, chunks.len() as u64, total);
            let now = LogTime::new(now);
            let policy = Retention { age_ms_max: age_ms, bytes_max };
            let stored_after = |n: usize| -> u64 { chunks[n..].iter().map(|chunk| chunk.stored).sum() };
            let dropped = match policy.plan(&stream, stored_after(0), chunks.iter().cloned(), now) {
                Some(cut) => {
                    crate::testing::apply_stream(&mut stream, &cut.change).0.outcome.expect("total");
                    stream.first.get() as usize
                }
                None => 0,
            };
            let kept_after = |n: usize| -> u64 { bytes(&chunks[n..]) };
            let may_go = |n: usize| {
                age_ms.is_some_and(|age| now > chunks[n].at.plus_ms(age))
                    || bytes_max.is_some_and(|bytes| stored_after(n + 1) >= bytes)
            };
            prop_assert!((0..dropped).all(may_go), "something went too early");
            prop_assert!(dropped == chunks.len() || !may_go(dropped), "something was forgotten");
            prop_assert_eq!(stream.bytes, kept_after(dropped));
        }
    }
}
