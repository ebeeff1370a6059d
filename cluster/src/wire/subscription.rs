//! The entries in which a persistent MQTT session keeps its filters and its checkpoint.
//!
//! A subscription is a filter and a position in a stream, never a queue. The core stores these entries without reading them.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;
use drover_core::ids::{Offset, ShardId};
use drover_core::restore::Jumps;
use minicbor::{Decode, Encode};

use super::record;
use super::selection::Selection;

/// The key of the [`Checkpoint`].
pub const CHECKPOINT: &str = "c";
/// The key of a [`SavedFilter`] is this, followed by the filter.
pub const FILTER: &str = "f/";
/// A shared subscription is this, a group's name, a slash and a filter.
pub const SHARE: &str = "$share/";

/// A position in a stream. An offset has two, because its item can appear under its own topic and under one of the hub's.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
#[cbor(transparent)]
pub struct StreamPosition(#[n(0)] u64);

impl StreamPosition {
    /// After all others.
    pub const END: Self = Self(u64::MAX);

    /// The first place of an offset.
    pub const fn of(offset: Offset) -> Self {
        Self(offset.get().saturating_mul(2))
    }

    pub const fn next(self) -> Self {
        Self(self.0.saturating_add(1))
    }

    pub const fn offset(self) -> Offset {
        Offset::new(self.0 / 2)
    }
}

/// The options of a subscription (MQTT 5, 3.8.3.1).
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Encode, Decode)]
pub struct Options {
    #[n(0)]
    pub qos: u8,
    #[n(1)]
    pub no_local: bool,
    #[n(2)]
    pub retain_as_published: bool,
    /// Retained messages are sent always (0), only to a new subscription (1), or never (2).
    #[n(3)]
    pub retain_handling: u8,
    #[n(4)]
    pub id: Option<u32>,
}

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct SavedFilter {
    #[n(0)]
    pub options: Options,
    /// Where the subscription began, in each shard that it reads.
    #[n(1)]
    pub starts: Vec<(ShardId, StreamPosition)>,
    #[n(2)]
    pub replays: Vec<(ShardId, Replay)>,
    /// The items that wait for it. `None`: at QoS 0, none do.
    #[n(3)]
    pub selection: Option<Selection>,
}

/// Retained messages of one shard that a filter has not received yet.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Replay {
    /// They are those from before this place, and are sent when the session reaches it.
    #[n(0)]
    pub at: StreamPosition,
    /// The topic of the last one that was sent.
    #[n(1)]
    pub after: Option<String>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct Checkpoint {
    /// Everything before these places was delivered, or is open.
    #[n(0)]
    pub positions: Vec<(ShardId, StreamPosition)>,
    /// In the order in which they were sent.
    #[n(1)]
    pub open: Vec<OpenDelivery>,
}

/// The items that the streams of a session have got since its checkpoint, whether or not its filters match them.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Lag {
    pub stored: u64,
    /// Retention has removed these.
    pub missed: u64,
}

/// A delivery that the client has not completed.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct OpenDelivery {
    #[n(0)]
    pub packet_id: u16,
    #[n(1)]
    pub qos: u8,
    /// `None`: the client has the message, and only PUBREL is left.
    #[n(2)]
    pub message: Option<Address>,
}

/// Where a message can be read again.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Address {
    #[n(0)]
    pub shard: ShardId,
    #[n(1)]
    pub place: StreamPosition,
    /// The topic, if it was sent as a retained message. Such a message outlives its place in the stream.
    #[n(2)]
    pub retained: Option<String>,
}

/// The filter without `$share/NAME/`.
pub fn plain_filter(text: &str) -> &str {
    let shared = text.strip_prefix(SHARE).and_then(|rest| rest.split_once('/'));
    shared.map_or(text, |(_, filter)| filter)
}

/// Identifies the group of a user's shared subscription.
pub fn group(user: &str, text: &str) -> String {
    format!("{user}\0{text}")
}

/// The filters among the entries of a session.
pub fn filters(entries: &[(Box<str>, Bytes)]) -> impl Iterator<Item = (&str, SavedFilter)> {
    entries.iter().filter_map(|(key, value)| {
        Some((key.strip_prefix(FILTER)?, record::decode(value.clone()).ok()?))
    })
}

/// The checkpoint among the entries of a session. It is empty before the first delivery.
pub fn checkpoint(entries: &[(Box<str>, Bytes)]) -> Checkpoint {
    let entry = entries.iter().find(|(key, _)| &**key == CHECKPOINT);
    entry.and_then(|(_, value)| record::decode(value.clone()).ok()).unwrap_or_default()
}

/// Where a session continues in each shard, for the filters that `counts` selects. Messages wait only for QoS 1 and 2.
pub fn positions(
    entries: &[(Box<str>, Bytes)],
    counts: impl Fn(&str) -> bool,
) -> BTreeMap<ShardId, StreamPosition> {
    let mut positions = BTreeMap::new();
    let waiting = filters(entries).filter(|(text, saved)| saved.options.qos > 0 && counts(text));
    for (shard, start) in waiting.flat_map(|(_, saved)| saved.starts) {
        let position = positions.entry(shard).or_insert(start);
        *position = start.min(*position);
    }
    for (shard, reached) in checkpoint(entries).positions {
        positions.entry(shard).and_modify(|position| *position = reached.max(*position));
    }
    positions
}

/// `streams`: the offsets that each shard has. Shared subscriptions do not count, because their groups have the positions.
pub fn lag(
    entries: &[(Box<str>, Bytes)],
    streams: &BTreeMap<ShardId, (Range<Offset>, Jumps)>,
) -> Lag {
    let mut lag = Lag::default();
    for (shard, position) in positions(entries, |text| !text.starts_with(SHARE)) {
        let Some((stream, jumps)) = streams.get(&shard) else { continue };
        let next = position.offset().max(stream.start);
        lag.stored += jumps.count(next..stream.end);
        lag.missed += jumps.count(position.offset()..next);
    }
    lag
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_session_continues_at_its_checkpoint_but_not_before_its_first_filter_with_qos() {
        let at = |offset| vec![(ShardId::FIRST, StreamPosition::of(Offset::new(offset)))];
        let filter = |key: &str, qos, start| {
            let options = Options { qos, ..Options::default() };
            (
                key.into(),
                record::encode(&SavedFilter {
                    options,
                    starts: at(start),
                    replays: vec![],
                    selection: None,
                }),
            )
        };
        let entries = |reached| {
            let checkpoint = Checkpoint { positions: at(reached), ..Checkpoint::default() };
            [
                filter("f/a", 0, 1),
                filter("f/b", 1, 5),
                filter("f/c", 2, 9),
                ("c".into(), record::encode(&checkpoint)),
            ]
        };
        let position = |reached| positions(&entries(reached), |_| true)[&ShardId::FIRST].offset();
        assert_eq!([position(3).get(), position(7).get()], [5, 7]);
        for (first, next, stored, missed) in [(0, 9, 2, 0), (10, 14, 4, 3), (0, 6, 0, 0)] {
            let streams =
                [(ShardId::FIRST, (Offset::new(first)..Offset::new(next), Jumps::default()))]
                    .into();
            assert_eq!(lag(&entries(7), &streams), Lag { stored, missed });
        }
    }
}
