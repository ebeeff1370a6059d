//! Gaps: the items that were deleted before a reader got to them (P13, decision 81).
//!
//! Deleted items cannot be filtered any more, so a gap counts those of all sources.

use std::collections::BTreeMap;
use std::ops::Range;

use minicbor::{Decode, Encode};

use crate::ids::{DeviceId, LogTime, Offset};
use crate::message::{Sources, StreamPage};
use crate::named::named;
use crate::restore::Jumps;
use crate::stream::Stream;

/// Clients choose the names of most readers. So a shard keeps only the latest gaps of each such kind.
pub const READERS_MAX: usize = 100;
const READER_CHARACTERS_MAX: usize = 300;

named! {
    #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
    #[cbor(index_only)]
    pub enum ReaderKind {
        /// Also a contact. Its name is that of its cursor.
        #[n(0)]
        Route = "route",
        /// All rules share one position, which has no name.
        #[n(1)]
        Rules = "rules",
        #[n(2)]
        ConsumerGroup = "consumer-group",
        /// Its offsets are those of the feedback.
        #[n(3)]
        FeedbackGroup = "feedback-group",
        #[n(4)]
        EventHubs = "event-hubs",
        #[n(5)]
        MqttSession = "mqtt-session",
        #[n(6)]
        SharedSubscription = "shared-subscription",
        /// Items that a damaged disk has destroyed for all readers. The name says where they were.
        #[n(7)]
        History = "history",
    }
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
pub struct Reader {
    #[n(0)]
    pub kind: ReaderKind,
    #[n(1)]
    pub name: String,
}

impl Reader {
    /// The MQTT session of a device, or of a back end's hidden identity.
    pub fn session(id: &DeviceId) -> Self {
        match id.client_names() {
            Some((user, client)) => ReaderKind::MqttSession.named(&format!("{user} {client}")),
            None => ReaderKind::MqttSession.named(id.as_str()),
        }
    }
}

impl ReaderKind {
    pub fn named(self, name: &str) -> Reader {
        let plain = name.chars().map(|it| if it.is_control() { ' ' } else { it });
        Reader { kind: self, name: plain.take(READER_CHARACTERS_MAX).collect() }
    }
}

/// A part of a log that a reader has passed, and in which items were missing. As an operation, it adds them to [`Gaps`].
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Gap {
    #[n(0)]
    pub reader: Reader,
    /// Those that the reader wants.
    #[n(1)]
    pub sources: Sources,
    #[n(2)]
    pub offsets: Range<Offset>,
    /// As in [`StreamPage`].
    #[n(3)]
    pub first: Offset,
    #[n(4)]
    pub removed: u64,
}

impl Gap {
    /// The gap in a page that was read from an offset on, if it has one.
    pub fn in_page(
        page: &StreamPage,
        from: Offset,
        sources: Sources,
        reader: impl FnOnce() -> Reader,
    ) -> Option<Self> {
        let StreamPage { next, first, removed, .. } = *page;
        (removed > 0).then(|| Self {
            reader: reader(),
            sources,
            offsets: from..next,
            first,
            removed,
        })
    }

    /// The gap between a reader's position and the first offset that is left.
    pub fn before(first: Offset, position: Offset, reader: Reader) -> Self {
        Self { reader, sources: Sources::NONE, offsets: position..first, first, removed: 0 }
    }

    /// The missed items from an offset on. An erasure is no loss, and neither is the retention of another source.
    pub fn count(&self, stream: &Stream, from: Offset) -> u64 {
        let jumps = if self.reader.kind == ReaderKind::FeedbackGroup {
            stream.restored.as_ref().map_or(Jumps::NONE, |it| &it.feedback)
        } else {
            stream.jumps()
        };
        let (start, end) = (self.offsets.start.max(from), self.offsets.end);
        let (before, kept) = (jumps.count(start..self.first.min(end)), start.max(self.first));
        if !stream.may_lack(self.sources, kept) {
            return before;
        }
        let holes = self.removed.saturating_sub(jumps.count(self.offsets.start..self.first));
        before + holes.min(jumps.count(kept..end))
    }
}

/// The sum of one reader's gaps.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Encode, Decode)]
pub struct Missed {
    #[n(0)]
    pub count: u64,
    /// The end of the last gap. A reader that repeats a part of the log does not count it again.
    #[n(1)]
    pub until: Offset,
    #[n(2)]
    pub at: LogTime,
}

/// The readers of one shard that have had gaps.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
#[cbor(transparent)]
pub struct Gaps(#[n(0)] pub BTreeMap<Reader, Missed>);

impl Gaps {
    /// Returns whether the gap is new.
    pub fn add(&mut self, gap: &Gap, stream: &Stream) -> bool {
        let known = self.0.get(&gap.reader).copied().unwrap_or_default();
        let (new, kind) = (gap.count(stream, known.until), gap.reader.kind);
        if new == 0 {
            return false;
        }
        let others = self.0.iter().filter(|(other, _)| other.kind == kind && **other != gap.reader);
        if kind != ReaderKind::Route
            && others.clone().count() >= READERS_MAX
            && let Some(oldest) = others.min_by_key(|(_, it)| it.at).map(|(it, _)| it.clone())
        {
            self.0.remove(&oldest);
        }
        let (count, until) = (known.count.saturating_add(new), gap.offsets.end);
        self.0.insert(gap.reader.clone(), Missed { count, until, at: stream.at });
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::message::Source;
    use crate::restore::{Restore, Restored, Stage};

    #[test]
    fn an_item_counts_once_and_neither_a_jump_nor_a_hole_of_another_source_does() {
        let (mut gaps, mut stream, reader) =
            (Gaps::default(), Stream::default(), ReaderKind::Route.named("erp"));
        let last = Restore { at: stream.at, stage: Stage::Paused, discards_until: None };
        let (offsets, feedback) = (Jumps::new(Some(100..900)), Jumps::default());
        stream.restored =
            Some(Box::new(Restored { last, offsets, feedback, formerly_discarded: None }));
        let mut read = |stream: &Stream, offsets: [u64; 3], removed| {
            let [from, first, next] = offsets.map(Offset::new);
            let page = StreamPage { messages: Vec::new(), next, first, removed };
            let gap = Gap::in_page(&page, from, Sources::TELEMETRY, || reader.clone());
            gaps.add(&gap.expect("items are removed"), stream);
            gaps.0[&reader].count
        };
        assert_eq!(read(&stream, [0, 10, 20], 10), 10);
        assert_eq!(read(&stream, [0, 10, 30], 10), 10);
        assert_eq!(read(&stream, [0, 25, 30], 25), 15);
        stream.note_holes(Sources::of(Source::Connections), Offset::new(50));
        assert_eq!(read(&stream, [30, 25, 40], 3), 15);
        stream.note_holes(Sources::ALL, Offset::new(50));
        assert_eq!(read(&stream, [40, 25, 50], 3), 18);
        assert_eq!(read(&stream, [99, 901, 910], 2), 20);
    }

    #[test]
    fn many_readers_of_one_kind_displace_no_others() {
        let mut gaps = Gaps::default();
        let sessions = (0..500).map(|number| ReaderKind::MqttSession.named(&format!("s{number}")));
        for reader in [ReaderKind::Rules.named("")].into_iter().chain(sessions) {
            gaps.add(&Gap::before(Offset::new(1), Offset::new(0), reader), &Stream::default());
        }
        assert_eq!(gaps.0.len(), 1 + READERS_MAX);
    }

    #[test]
    fn the_101st_reader_displaces_the_one_with_the_oldest_gap_unless_it_is_a_route() {
        for (kind, count) in [(ReaderKind::ConsumerGroup, 100), (ReaderKind::Route, 101)] {
            let mut gaps = Gaps::default();
            let reader = |number: u64| kind.named(&number.to_string());
            let mut add = |number, first, at| {
                let gap = Gap::before(Offset::new(first), Offset::new(0), reader(number));
                gaps.add(&gap, &Stream { at: LogTime::new(at), ..Stream::default() })
            };
            assert!((0..100).all(|number| add(number, 1, number)));
            assert!(!add(0, 1, 100), "it is known");
            assert!(add(99, 2, 101) && add(0, 2, 102) && add(100, 1, 103));
            assert_eq!((gaps.0.len(), gaps.0[&reader(0)].count), (count, 2));
            assert_eq!(gaps.0.contains_key(&reader(1)), kind == ReaderKind::Route);
        }
    }

    #[test]
    fn a_whole_page_has_no_gap_and_a_session_is_named_as_its_client_knows_it() {
        let (first, reader) = (Offset::new(0), Reader::session(&DeviceId::client("ann", "a\nb")));
        assert_eq!(reader, Reader { kind: ReaderKind::MqttSession, name: "ann a b".to_owned() });
        let page = StreamPage { messages: Vec::new(), next: first.next(), first, removed: 0 };
        assert_eq!(Gap::in_page(&page, first, Sources::ALL, || reader), None);
    }
}
