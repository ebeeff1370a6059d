//! Drops old messages and feedback, as the leader has planned it. Each operation returns the first offset that is left.

use minicbor::{Decode, Encode};

use super::{ShardFacts, ShardOperation, ShardWrite, Transaction};
use crate::ids::{Offset, TruncationCount};
use crate::message::Thinning;
use crate::refusal::Refusal;
use crate::stream::Stream;

/// Drops the messages before `before`.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Retain {
    /// The stream's count when this was planned. After another cut the plan is void, because its bytes would be counted twice.
    #[n(0)]
    pub truncations: TruncationCount,
    #[n(1)]
    pub before: Offset,
    /// The size of the dropped messages.
    #[n(2)]
    pub bytes: u64,
}

impl ShardOperation for Retain {
    type Answer = Offset;

    fn facts(&self) -> ShardFacts<'_> {
        ShardFacts { reads_chunks: true, ..ShardFacts::FREES_ROOM }
    }

    fn apply<'a>(
        &'a self,
        stream: &mut Stream,
        transaction: &mut Transaction<'a>,
    ) -> Result<Offset, Refusal> {
        let before = self.before.min(stream.next);
        if self.truncations == stream.truncations && before > stream.first {
            stream.truncations = self.truncations.next();
            stream.first = before;
            stream.regressions.forget_before(before);
            stream.bytes =
                if before == stream.next { 0 } else { stream.bytes.saturating_sub(self.bytes) };
            transaction.writes.push(ShardWrite::DropMessages(before));
        }
        Ok(stream.first)
    }
}

/// Drops the messages of some devices or sources, and keeps their offsets. `truncations` and `bytes` are as in [`Retain`].
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Thin {
    #[n(0)]
    pub truncations: TruncationCount,
    #[n(1)]
    pub thinning: Thinning,
    #[n(2)]
    pub bytes: u64,
}

impl ShardOperation for Thin {
    type Answer = Offset;

    fn facts(&self) -> ShardFacts<'_> {
        ShardFacts { reads_chunks: true, ..ShardFacts::FREES_ROOM }
    }

    fn apply<'a>(
        &'a self,
        stream: &mut Stream,
        transaction: &mut Transaction<'a>,
    ) -> Result<Offset, Refusal> {
        if self.truncations == stream.truncations && self.thinning.from < self.thinning.before {
            stream.truncations = self.truncations.next();
            stream.bytes = stream.bytes.saturating_sub(self.bytes);
            stream.note_holes(self.thinning.sources, self.thinning.before);
            transaction.writes.push(ShardWrite::Thin(&self.thinning));
        }
        Ok(stream.first)
    }
}

/// Drops the feedback before `before`.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct RetainFeedback {
    #[n(0)]
    pub before: Offset,
}

impl ShardOperation for RetainFeedback {
    type Answer = Offset;

    fn facts(&self) -> ShardFacts<'_> {
        ShardFacts::FREES_ROOM
    }

    fn apply<'a>(
        &'a self,
        stream: &mut Stream,
        transaction: &mut Transaction<'a>,
    ) -> Result<Offset, Refusal> {
        let log = &mut stream.feedback;
        let before = self.before.min(log.next);
        if before > log.first {
            log.first = before;
            transaction.writes.push(ShardWrite::DropFeedback(before));
        }
        Ok(log.first)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retention_moves_forward_only_and_never_past_the_end() {
        let [first, next] = [3, 10].map(Offset::new);
        let mut stream = Stream { first, next, bytes: 100, ..Stream::default() };
        let mut retain = |truncations, before| {
            let retain = Retain {
                truncations: TruncationCount::new(truncations),
                before: Offset::new(before),
                bytes: 30,
            };
            let mut transaction = Transaction::default();
            retain.apply(&mut stream, &mut transaction).expect("total");
            let dropped = match transaction.writes[..] {
                [] => None,
                [ShardWrite::DropMessages(before)] => Some(before.get()),
                _ => panic!("{transaction:?}"),
            };
            (dropped, stream.first.get(), stream.bytes)
        };
        assert_eq!(retain(0, 2), (None, 3, 100), "backwards");
        assert_eq!(retain(0, 5), (Some(5), 5, 70));
        assert_eq!(retain(0, 7), (None, 5, 70), "planned before the last cut");
        assert_eq!(retain(1, 99), (Some(10), 10, 0), "no further than the end");
    }
}
