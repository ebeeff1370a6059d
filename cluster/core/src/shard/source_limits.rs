//! Retention of single sources, such as connections: limits that are stricter than those of the whole stream.

use std::collections::BTreeSet;

use crate::change::StreamChange;
use crate::ids::{LogTime, Offset};
use crate::message::{Source, Sources, Thinning};
use crate::shard::retention::{ChunkSummary, Retention};
use crate::shard_operations::Thin;
use crate::stream::Stream;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SourceLimit {
    pub source: Source,
    pub retention: Retention,
}

/// A plan to drop the oldest messages of a source.
#[derive(Debug, Clone, PartialEq)]
pub struct SourceTruncation {
    /// Then the source has no messages before this offset.
    pub before: Offset,
    /// `None`: it has none there already.
    pub change: Option<StreamChange>,
    pub bytes: u64,
}

impl SourceLimit {
    /// The same limit in bytes as they were sent, for a stream that takes `stored` bytes of disk. A source counts as compressed
    /// like the whole stream.
    pub fn uncompressed(mut self, stream: &Stream, stored: u64) -> Self {
        let scaled = |bytes| u128::from(bytes) * u128::from(stream.bytes) / u128::from(stored);
        if let Some(bytes) = self.retention.bytes_max.as_mut().filter(|_| stored > 0) {
            *bytes = scaled(*bytes).try_into().unwrap_or(u64::MAX);
        }
        self
    }

    /// Plans the longest prefix of `chunks` that the source must leave. They begin where it may still have messages. `bytes` is
    /// what it has in the whole stream, and matters only if there is a limit by size.
    pub fn plan(
        &self,
        stream: &Stream,
        chunks: &[ChunkSummary],
        bytes: u64,
        now: LogTime,
    ) -> Option<SourceTruncation> {
        let from = chunks.first()?.first;
        let (mut before, mut taken) = (from, 0);
        for chunk in chunks {
            let through = taken + chunk.sources.get(&self.source).copied().unwrap_or_default();
            let left = bytes.saturating_sub(through);
            let leaves_enough = self.retention.bytes_max.is_some_and(|most| left >= most);
            if !self.retention.is_old(chunk.at, now) && !leaves_enough {
                break;
            }
            (before, taken) = (chunk.end, through);
        }
        let (devices, sources) = (BTreeSet::new(), Sources::of(self.source));
        let thinning = Thinning { from, before, devices, sources };
        let thin =
            StreamChange::from(Thin { truncations: stream.truncations, thinning, bytes: taken });
        let change = (taken > 0).then_some(thin);
        (before > from).then_some(SourceTruncation { before, change, bytes: taken })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A chunk a second, each with one message: telemetry of 10 bytes, and a connection every third time.
    fn chunks() -> Vec<ChunkSummary> {
        let chunk = |number: u64| {
            let is_third = number.is_multiple_of(3);
            let source = if is_third { Source::Connections } else { Source::Telemetry };
            let (first, at) = (Offset::new(number), LogTime::new(number * 1_000));
            let sources = [(source, 10)].into();
            ChunkSummary { first, end: first.next(), at, runs: Vec::new(), sources, stored: 10 }
        };
        (0..12).map(chunk).collect()
    }

    fn planned(source: Source, age_ms_max: Option<u64>, bytes_max: Option<u64>) -> (u64, u64) {
        let limit = SourceLimit { source, retention: Retention { age_ms_max, bytes_max } };
        let cut = limit.plan(&Stream::default(), &chunks(), 40, LogTime::new(12_000));
        cut.map_or((0, 0), |cut| {
            let is_thinned = matches!(&cut.change, Some(StreamChange::Thin(Thin { thinning, bytes, .. }))
                if thinning.sources == Sources::of(source) && *bytes == cut.bytes);
            assert_eq!(is_thinned, cut.bytes > 0);
assert!(cut.before.get() > 0, "a plan that passes nothing");
            (cut.before.get(), cut.bytes)
        })
    }

    #[test]
    fn a_source_loses_what_is_too_old_or_too_much() {
        let connections = Source::Connections;
        assert_eq!(planned(connections, Some(7_500), None), (5, 20), "of the seconds 0 and 3");
        assert_eq!(planned(connections, None, Some(20)), (6, 20), "half of its 40 bytes");
        assert_eq!(planned(connections, None, None), (0, 0));
        assert_eq!(planned(Source::Commands, Some(7_500), None), (5, 0), "there are none");
    }

    #[test]
    fn a_limit_grows_by_the_compression_of_the_stream() {
        let retention = Retention { age_ms_max: None, bytes_max: Some(50) };
        let limit = SourceLimit { source: Source::Connections, retention };
        let stream = Stream { bytes: 900, ..Stream::default() };
        let bytes_max = |stored| limit.uncompressed(&stream, stored).retention.bytes_max;
        assert_eq!([300, 0].map(bytes_max), [Some(150), Some(50)]);
    }
}
