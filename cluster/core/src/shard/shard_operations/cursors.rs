//! The positions of readers: the cursors of consumer groups, and the positions and dead letters of the hub's own consumers.

use std::collections::BTreeMap;
use std::ops::Range;

use minicbor::{Decode, Encode};

use super::{DeadLetter, ShardFacts, ShardOperation, ShardWrite, Transaction};
use crate::gaps::{Gap, Reader, ReaderKind};
use crate::ids::Offset;
use crate::refusal::Refusal;
use crate::stream::{CONSUMER_GROUPS_MAX, Stream};

/// The logs of a shard that consumer groups read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
#[cbor(index_only)]
pub enum Log {
    #[n(0)]
    Messages,
    #[n(1)]
    Feedback,
}

impl Log {
    fn reader(self, group: &str) -> Reader {
        match self {
            Self::Messages => ReaderKind::ConsumerGroup.named(group),
            Self::Feedback => ReaderKind::FeedbackGroup.named(group),
        }
    }

    fn first(self, stream: &Stream) -> Offset {
        match self {
            Self::Messages => stream.first,
            Self::Feedback => stream.feedback.first,
        }
    }

    /// The log's cursors, and its end.
    fn cursors(self, stream: &mut Stream) -> (&mut BTreeMap<String, Offset>, Offset) {
        match self {
            Self::Messages => (&mut stream.cursors, stream.next),
            Self::Feedback => (&mut stream.feedback.cursors, stream.feedback.next),
        }
    }

    /// A cursor before the first offset is legal: reading continues at the first message that is left.
    fn set_cursor(self, stream: &mut Stream, group: &str, next: Offset) -> Result<Offset, Refusal> {
        let (cursors, end) = self.cursors(stream);
        if next > end {
            return Err(Refusal::OffsetOutOfRange { given: next, end });
        }
        if !cursors.contains_key(group) && cursors.len() >= CONSUMER_GROUPS_MAX {
            return Err(Refusal::TooManyConsumerGroups { limit: CONSUMER_GROUPS_MAX });
        }
        cursors.insert(group.to_owned(), next);
        Ok(next)
    }
}

/// A consumer group has processed everything before `next`. A cursor never goes back (I-9).
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct CommitCursor {
    #[n(0)]
    pub log: Log,
    #[n(1)]
    pub group: String,
    #[n(2)]
    pub next: Offset,
}

impl ShardOperation for CommitCursor {
    type Answer = Offset;

    fn apply<'a>(
        &'a self,
        stream: &mut Stream,
        transaction: &mut Transaction<'a>,
    ) -> Result<Offset, Refusal> {
        match self.log.cursors(stream).0.get(&self.group).copied() {
            Some(current) if self.next < current => {
                Err(Refusal::CursorBehind { group: self.group.clone(), current })
            }
            current => {
                let next = self.log.set_cursor(stream, &self.group, self.next)?;
                // A commit below the first offset is one of messages that the group has read in time.
                let first = self.log.first(stream);
                if let Some(current) = current.filter(|current| *current < first && first <= next) {
                    let gap = Gap::before(first, current, self.log.reader(&self.group));
                    transaction.writes.push(ShardWrite::Gap(gap));
                }
                Ok(next)
            }
        }
    }
}

/// Moves the cursor of a group to any offset, for operators.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct SeekCursor {
    #[n(0)]
    pub log: Log,
    #[n(1)]
    pub group: String,
    #[n(2)]
    pub next: Offset,
}

impl ShardOperation for SeekCursor {
    type Answer = Offset;

    fn apply<'a>(
        &'a self,
        stream: &mut Stream,
        _: &mut Transaction<'a>,
    ) -> Result<Offset, Refusal> {
        self.log.set_cursor(stream, &self.group, self.next)
    }
}

/// Removes the cursor of a group, if it has one.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct DeleteCursor {
    #[n(0)]
    pub log: Log,
    #[n(1)]
    pub group: String,
}

impl ShardOperation for DeleteCursor {
    type Answer = ();

    fn apply<'a>(
        &'a self,
        stream: &mut Stream,
        transaction: &mut Transaction<'a>,
    ) -> Result<(), Refusal> {
        self.log.cursors(stream).0.remove(&self.group);
        transaction.writes.push(ShardWrite::ForgetGaps(self.log.reader(&self.group)));
        Ok(())
    }
}

/// A consumer has processed everything before `next`. Its position may go back.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct SavePosition {
    #[n(0)]
    pub consumer: String,
    /// `None` removes the consumer and its dead letters.
    #[n(1)]
    pub next: Option<Offset>,
}

impl ShardOperation for SavePosition {
    type Answer = ();

    fn apply<'a>(
        &'a self,
        _: &mut Stream,
        transaction: &mut Transaction<'a>,
    ) -> Result<(), Refusal> {
        transaction.writes.push(ShardWrite::Position(&self.consumer, self.next));
        if self.next.is_none() {
            let all = Offset::new(0)..Offset::new(u64::MAX);
            transaction.writes.push(ShardWrite::DropDeadLetters(&self.consumer, all));
            transaction
                .writes
                .push(ShardWrite::ForgetGaps(ReaderKind::Route.named(&self.consumer)));
        }
        Ok(())
    }
}

impl ShardOperation for Gap {
    type Answer = ();

    /// A reader waits for it, and a full disk must not stop readers.
    fn facts(&self) -> ShardFacts<'_> {
        ShardFacts::FREES_ROOM
    }

    fn apply<'a>(
        &'a self,
        _: &mut Stream,
        transaction: &mut Transaction<'a>,
    ) -> Result<(), Refusal> {
        transaction.writes.push(ShardWrite::Gap(self.clone()));
        Ok(())
    }
}

/// Adds a dead letter of a route's consumer, or replaces the one with its offset.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct AddDeadLetter {
    #[n(0)]
    pub consumer: String,
    #[n(1)]
    pub letter: DeadLetter,
}

impl ShardOperation for AddDeadLetter {
    type Answer = ();

    fn apply<'a>(
        &'a self,
        _: &mut Stream,
        transaction: &mut Transaction<'a>,
    ) -> Result<(), Refusal> {
        transaction.writes.push(ShardWrite::DeadLetter(&self.consumer, &self.letter));
        Ok(())
    }
}

/// Removes dead letters that were replayed, or whose events are gone.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct RemoveDeadLetters {
    #[n(0)]
    pub consumer: String,
    #[n(1)]
    pub offsets: Range<Offset>,
}

impl ShardOperation for RemoveDeadLetters {
    type Answer = ();

    fn facts(&self) -> ShardFacts<'_> {
        ShardFacts::FREES_ROOM
    }

    fn apply<'a>(
        &'a self,
        _: &mut Stream,
        transaction: &mut Transaction<'a>,
    ) -> Result<(), Refusal> {
        transaction.writes.push(ShardWrite::DropDeadLetters(&self.consumer, self.offsets.clone()));
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stream(first: u64, next: u64, bytes: u64) -> Stream {
        let [first, next] = [first, next].map(Offset::new);
        Stream { first, next, bytes, ..Stream::default() }
    }

    fn commit(stream: &mut Stream, group: &str, next: u64) -> Result<(), Refusal> {
        let change =
            CommitCursor { log: Log::Messages, group: group.to_owned(), next: Offset::new(next) };
        change.apply(stream, &mut Transaction::default()).map(drop)
    }

    #[test]
    fn a_committed_cursor_never_goes_back() {
        let mut stream = stream(0, 10, 100);
        assert_eq!(commit(&mut stream, "g", 5), Ok(()));
        assert_eq!(commit(&mut stream, "g", 5), Ok(()), "a repeat is fine");
        let current = Offset::new(5);
        assert_eq!(
            commit(&mut stream, "g", 4),
            Err(Refusal::CursorBehind { group: "g".to_owned(), current })
        );
        assert_eq!(stream.cursors["g"], current);
    }

    #[test]
    fn a_cursor_stays_within_the_stream() {
        let mut stream = stream(0, 10, 100);
        assert_eq!(commit(&mut stream, "g", 10), Ok(()));
        let [given, end] = [11, 10].map(Offset::new);
        assert_eq!(commit(&mut stream, "h", 11), Err(Refusal::OffsetOutOfRange { given, end }));
    }

    #[test]
    fn the_twenty_first_group_is_refused_until_one_is_deleted() {
        let mut stream = stream(0, 10, 100);
        for n in 0..20 {
            assert_eq!(commit(&mut stream, &format!("g{n}"), 1), Ok(()));
        }
        assert_eq!(
            commit(&mut stream, "late", 1),
            Err(Refusal::TooManyConsumerGroups { limit: 20 })
        );
        let delete = DeleteCursor { log: Log::Messages, group: "g3".to_owned() };
        delete.apply(&mut stream, &mut Transaction::default()).expect("total");
        assert_eq!(commit(&mut stream, "late", 1), Ok(()));
    }
}
