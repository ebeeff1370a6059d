//! What a hub does after it went back in time, by a restore or a recovery (decision 80).
//!
//! Devices and receivers have seen numbers that the hub has forgotten. So each counter jumps to a value that follows from the
//! clock, which is all that two restores of one backup have in common.

use std::ops::Range;

use minicbor::{Decode, Encode};

use crate::ids::{LogTime, Offset};

/// 2025-01-01T00:00:00Z. Jumps count from here, so a restore needs a later clock.
pub const EARLIEST: LogTime = LogTime::new(1_735_689_600_000);

/// The last restore or recovery of a cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
pub struct Restore {
    #[n(0)]
    pub at: LogTime,
    #[n(1)]
    pub stage: Stage,
    /// Commands that were queued until this time are purged instead of sent.
    #[n(2)]
    pub discards_until: Option<LogTime>,
}

/// The cluster and each of its shards pass through these in order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
#[cbor(index_only)]
pub enum Stage {
    /// Counters jump. The hub makes no other change, because that would take an old number.
    #[n(0)]
    Renumbering,
    /// The hub serves, but commands, jobs and campaigns wait for a person.
    #[n(1)]
    Paused,
    /// Mailboxes are being released.
    #[n(2)]
    Resuming,
    #[n(3)]
    Resumed,
}

impl Restore {
    pub fn is_paused(self) -> bool {
        self.stage <= Stage::Paused
    }

    /// The stage that follows when the shards have done their work. `None`: they have none.
    pub fn settled(self) -> Option<Self> {
        match self.stage {
            Stage::Renumbering => Some(Self { stage: Stage::Paused, ..self }),
            Stage::Resuming => Some(Self { stage: Stage::Resumed, ..self }),
            Stage::Paused | Stage::Resumed => None,
        }
    }

    /// Whether this is the same restore as `other`, at its stage or a later one.
    pub fn has_reached(self, other: Self) -> bool {
        self.at == other.at && self.stage >= other.stage
    }

    /// For the counters of a shard or the cluster: 250,000 a second. Offsets stay below those of the audit log until 2151.
    pub(crate) fn shard_floor(self) -> Floor {
        Floor(self.at.since_ms(EARLIEST).saturating_mul(250))
    }

    /// For the counters of a device: one a second. Many SDKs keep a version in 31 bits, which last until 2093.
    pub(crate) fn device_floor(self) -> Floor {
        Floor(self.at.since_ms(EARLIEST) / 1_000)
    }
}

/// A number that no counter has reached, unless it has outrun the clock.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Floor(pub(crate) u64);

impl Floor {
    /// Where a counter continues. One that has outrun the clock still jumps, and further at each later time.
    pub(crate) fn lift(self, counter: u64) -> u64 {
        if counter < self.0 { self.0 } else { counter.saturating_add(self.0) }
    }
}

/// The numbers that restores have skipped in a sequence, ascending. They are neither backlog nor loss.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
#[cbor(transparent)]
pub struct Jumps(#[n(0)] Vec<Range<u64>>);

impl Jumps {
    pub const NONE: &Self = &Self(Vec::new());

    pub fn new(skipped: impl IntoIterator<Item = Range<u64>>) -> Self {
        Self(skipped.into_iter().collect())
    }

    /// Skips from the next number of the sequence to the floor, and returns the new next number.
    pub(crate) fn jump(&mut self, next: u64, floor: Floor) -> u64 {
        let end = floor.lift(next);
        self.0.push(next..end);
        end
    }

    /// The same for a counter that stores its last number.
    pub(crate) fn jump_last(&mut self, last: u64, floor: Floor) -> u64 {
        self.jump(last.saturating_add(1), floor) - 1
    }

    /// The first number that the last jump has skipped; 0 without a jump.
    pub fn last_start(&self) -> u64 {
        self.0.last().map_or(0, |jump| jump.start)
    }

    /// Whether this offset was issued before the last jump.
    pub fn is_before_last(&self, offset: Offset) -> bool {
        self.0.last().is_some_and(|jump| offset.get() < jump.start)
    }

    /// How many numbers below this one were issued.
    pub(crate) fn rank(&self, number: u64) -> u64 {
        let below = |jump: &Range<u64>| jump.end.min(number).saturating_sub(jump.start);
        self.0.iter().map(below).fold(number, u64::saturating_sub)
    }

    /// The issued number that has this rank.
    pub(crate) fn select(&self, rank: u64) -> u64 {
        self.0.iter().fold(rank, |number, jump| {
            number.checked_sub(jump.start).map_or(number, |beyond| jump.end.saturating_add(beyond))
        })
    }

    /// How many of these offsets were issued. Use it instead of a subtraction.
    pub fn count(&self, offsets: Range<Offset>) -> u64 {
        self.rank(offsets.end.get()).saturating_sub(self.rank(offsets.start.get()))
    }

    /// How many of these offsets were skipped.
    pub fn skipped(&self, offsets: Range<Offset>) -> u64 {
        offsets.end.get().saturating_sub(offsets.start.get()) - self.count(offsets)
    }

    /// The first of the last `count` offsets before `end`, or 0 if there are fewer.
    pub fn back(&self, end: Offset, count: u64) -> Offset {
        Offset::new(self.rank(end.get()).checked_sub(count).map_or(0, |rank| self.select(rank)))
    }
}

/// What restores have left in a shard.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Restored {
    /// With the stage that this shard has reached.
    #[n(0)]
    pub last: Restore,
    #[n(1)]
    pub offsets: Jumps,
    #[n(2)]
    pub feedback: Jumps,
    /// The result of [`Self::discarded`] before the last restore.
    #[n(3)]
    pub formerly_discarded: Option<Offset>,
}

impl Restored {
    /// A person has discarded the publications before this offset.
    pub(crate) fn discarded(&self) -> Option<Offset> {
        let jump = self.last.discards_until.and(self.offsets.0.last());
        jump.map(|jump| Offset::new(jump.start)).or(self.formerly_discarded)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counting_passes_over_jumps() {
        let jumps = Jumps::new([3..10, 10..12, 14..20]);
        let issued = [0, 1, 2, 12, 13, 20, 21];
        for end in 0..=22 {
            let before: Vec<_> = issued.into_iter().filter(|it| *it < end).rev().collect();
            for start in 0..=22 {
                let expected = before.iter().filter(|it| **it >= start).count() as u64;
                assert_eq!(jumps.count(Offset::new(start)..Offset::new(end)), expected);
            }
            for (count, expected) in (1..).zip(before.into_iter().chain([0])) {
                assert_eq!(jumps.back(Offset::new(end), count).get(), expected);
            }
        }
    }

    #[test]
    fn a_later_restore_jumps_further_even_if_the_counter_has_outrun_the_clock() {
        assert_eq!([Floor(100).lift(7), Floor(160).lift(3)], [100, 160]);
        assert_eq!([Floor(100).lift(500), Floor(160).lift(500)], [600, 660]);
        assert_eq!([99, 100].map(|counter| Floor(100).lift(counter)), [100, 200]);
    }

    fn restore(ms: u64, stage: Stage) -> Restore {
        Restore { at: EARLIEST.plus_ms(ms), stage, discards_until: None }
    }

    #[test]
    fn a_restore_passes_its_stages_in_order_and_its_floors_follow_the_clock() {
        let stages = [Stage::Renumbering, Stage::Paused, Stage::Resuming, Stage::Resumed];
        let all @ [_, paused, _, resumed] = stages.map(|stage| restore(7_500, stage));
        assert_eq!(all.map(Restore::is_paused), [true, true, false, false]);
        assert_eq!(all.map(Restore::settled), [Some(paused), None, Some(resumed), None]);
        assert_eq!(all.map(|it| it.has_reached(paused)), [false, true, true, true]);
        assert!(!restore(7_501, Stage::Resumed).has_reached(paused));
        assert_eq!([paused.shard_floor().0, paused.device_floor().0], [1_875_000, 7]);
    }

    #[test]
    fn a_jump_skips_the_numbers_up_to_the_floor_and_marks_those_before_it() {
        let mut jumps = Jumps::default();
        assert!(!jumps.is_before_last(Offset::new(0)));
        assert_eq!([jumps.jump(3, Floor(10)), jumps.jump_last(11, Floor(20))], [10, 19]);
        assert_eq!(jumps, Jumps::new([3..10, 12..20]));
        assert_eq!([11, 12].map(|it| jumps.is_before_last(Offset::new(it))), [true, false]);
        assert_eq!(jumps.skipped(Offset::new(2)..Offset::new(22)), 15);

        let discarded = |discards_until| {
            let last = Restore { discards_until, ..restore(1, Stage::Resumed) };
            let (offsets, formerly_discarded) = (jumps.clone(), Some(Offset::new(3)));
            Restored { last, offsets, feedback: Jumps::default(), formerly_discarded }.discarded()
        };
        assert_eq!([Some(EARLIEST), None].map(discarded), [12, 3].map(|it| Some(Offset::new(it))));
    }
}
