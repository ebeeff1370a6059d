//! Where the last item of each source ends in a stream.
//!
//! A stream mixes all sources, and most of it is telemetry. With these offsets, a reader of rare events passes over it unread.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use drover_core::ids::Offset;
use drover_core::message::{Source, Sources};
use drover_proto::record::Chunk;

use crate::wire::record::{chunk_end, source_from_record};

/// For each source, an offset from which the stream has none of its items. Clones share them.
///
/// They are only in memory and never decrease. Raise them before the new end of the stream is published.
#[derive(Debug, Clone, Default)]
pub(crate) struct SourceEnds(Arc<[AtomicU64; Source::ALL.len()]>);

impl SourceEnds {
    /// A stream was loaded, and may have any source up to its end.
    pub(super) fn load(&self, end: Offset) {
        for source in &*self.0 {
            source.fetch_max(end.get(), Ordering::Release);
        }
    }

    pub(super) fn add(&self, chunk: &Chunk) {
        let sources: Sources =
            chunk.runs.iter().map(|run| source_from_record(run.source())).collect();
        let end = chunk_end(chunk).get();
        for source in self.of(sources) {
            source.fetch_max(end, Ordering::Release);
        }
    }

    /// Whether the stream may have an item of these sources from an offset on. Read the end of the stream before this call.
    pub(crate) fn may_have(&self, sources: Sources, from: Offset) -> bool {
        self.of(sources).any(|end| end.load(Ordering::Acquire) > from.get())
    }

    fn of(&self, sources: Sources) -> impl Iterator<Item = &AtomicU64> {
        let all = Source::ALL.iter().zip(&*self.0);
        all.filter(move |(source, _)| sources.has(**source)).map(|(_, end)| end)
    }
}

#[cfg(test)]
mod tests {
    use drover_proto::record::{self, Run};

    use super::*;

    fn chunk(first_offset: u64, sources: &[record::Source]) -> Chunk {
        let run = |source: &record::Source| Run {
            source: (*source).into(),
            messages: vec![bytes::Bytes::new()],
            ..Run::default()
        };
        Chunk { first_offset, runs: sources.iter().map(run).collect(), ..Chunk::default() }
    }

    #[test]
    fn a_reader_may_pass_only_what_has_none_of_its_sources() {
        let ends = SourceEnds::default();
        let has_alarms = |from| ends.may_have(Sources::of(Source::Alarms), Offset::new(from));
        ends.load(Offset::new(10));
        ends.add(&chunk(10, &[record::Source::Telemetry]));
        assert_eq!([9, 10].map(has_alarms), [true, false]);
        assert!(ends.may_have(Sources::SAMPLES, Offset::new(10)));
        ends.add(&chunk(11, &[record::Source::Telemetry, record::Source::Alarms]));
        ends.add(&chunk(13, &[record::Source::Telemetry]));
        assert_eq!([10, 12, 13].map(has_alarms), [true, true, false]);
    }
}
