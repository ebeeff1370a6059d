//! The stored progress of an asset. A reading is stored only for a time that it has not covered, or that it lists as a gap.
//!
//! If the clock is set back, the asset begins again at the new time, like the log (decision 12).

use std::ops::Range;

use minicbor::{Decode, Encode};

use crate::ids::{DeviceId, Etag, LogTime};

/// A time is computed this long after it.
pub(super) const DELAY_MS: u64 = 2_000;
/// A result that is overdue for this long postpones the asset's timers on absence.
pub(super) const OVERDUE_MS: u64 = 5_000;
/// The record is written with each result. Beyond this, the shortest gap becomes final.
const GAPS_MAX: usize = 64;
const GAP_AGE_MS_MAX: u64 = 7 * 24 * 3_600_000;
/// A backlog has ended after this long without a late sample.
pub(super) const QUIET_MS: u64 = 10_000;
/// A backlog that does not end is used after this long.
const PATIENCE_MS: u64 = 5 * 60_000;

/// The part of a shard's state that concerns assets.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Encode, Decode)]
pub struct AssetCounts {
    /// The number of committed runs.
    #[n(0)]
    pub runs: u64,
    #[n(1)]
    pub identities: u64,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct AssetProgress {
    /// The first etag of its definition.
    #[n(0)]
    pub origin: Etag,
    /// The value of its tag `deviceType`.
    #[n(1)]
    pub kind: Option<String>,
    /// A hash of its formulas and members.
    #[n(2)]
    pub digest: u64,
    /// The times that have a result or a gap.
    #[n(3)]
    pub times: Range<LogTime>,
    /// The late samples that were received until then are noted.
    #[n(4)]
    pub checked: LogTime,
    /// The gaps that a backlog can still fill, oldest first.
    #[n(5)]
    pub gaps: Vec<AssetGap>,
    #[n(6)]
    pub backlog: Option<Backlog>,
    /// The gaps in this period are being computed again.
    #[n(7)]
    pub refill: Option<Range<LogTime>>,
    /// The first members without a value at the last time.
    #[n(8)]
    pub missing: Vec<DeviceId>,
    #[n(9)]
    pub missing_count: u32,
    /// Why it computes nothing.
    #[n(10)]
    pub problem: Option<String>,
    /// When the clock was last set back: from the new time to the former end of `times`.
    #[n(11)]
    pub set_back: Option<Range<LogTime>>,
}

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct AssetGap {
    #[n(0)]
    pub times: Range<LogTime>,
    /// One bit for each formula without a result.
    #[n(1)]
    pub names: u32,
}

/// Late samples that are still arriving.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Backlog {
    #[n(0)]
    pub times: Range<LogTime>,
    /// When the first and the last one were noticed.
    #[n(1)]
    pub first: LogTime,
    #[n(2)]
    pub last: LogTime,
}

/// The first multiple of `every_ms` that is not before a time.
pub(super) fn tick(time: LogTime, every_ms: u64) -> LogTime {
    LogTime::new(time.get().div_ceil(every_ms).saturating_mul(every_ms))
}

pub(super) fn overlap(one: &Range<LogTime>, other: &Range<LogTime>) -> Option<Range<LogTime>> {
    Some(one.start.max(other.start)..one.end.min(other.end)).filter(|both| !both.is_empty())
}

impl AssetProgress {
    /// How long the next result is overdue.
    pub fn lag_ms(&self, every_ms: u64, now: LogTime) -> u64 {
        now.since_ms(tick(self.times.end, every_ms).plus_ms(DELAY_MS))
    }

    /// After this time, its silence is the hub's fault.
    pub fn overdue_after(&self, every_ms: u64, now: LogTime) -> LogTime {
        if self.is_ahead(now) {
            return LogTime::default();
        }
        tick(self.times.end, every_ms).plus_ms(DELAY_MS + OVERDUE_MS)
    }

    /// Whether the clock of the cluster has been set back behind its last step.
    pub(super) fn is_ahead(&self, now: LogTime) -> bool {
        self.times.end.max(self.checked) > now.plus_ms(LogTime::AHEAD_MS_MAX)
    }

    /// The times at which a member may seem silent only because its last sample has a stamp of the former clock.
    pub(super) fn doubtful(&self, stale_ms: u64) -> Range<LogTime> {
        self.set_back.as_ref().map(|it| it.start..it.start.plus_ms(stale_ms)).unwrap_or_default()
    }

    /// Leaves the times before `floor` to a refill of these formulas.
    pub(super) fn skip(
        &mut self,
        floor: LogTime,
        (every_ms, names): (u64, u32),
        (known, now): (LogTime, LogTime),
    ) {
        let (start, end) = (tick(self.times.end, every_ms), tick(floor, every_ms));
        if start < end {
            // A clock that was behind has been corrected. The times that it leaps over have their results already.
            let passed = self.set_back.as_ref().map(|it| it.end).filter(|it| *it <= now);
            let passed = passed.unwrap_or_default();
            let skipped = tick(passed, every_ms).clamp(start, end)..end;
            self.set_gap(skipped.clone(), names);
            self.note_late(&skipped, known);
            self.times.end = floor.max(passed);
        }
    }

    pub(super) fn gap_at(&self, time: LogTime) -> u32 {
        self.gaps.iter().find(|gap| gap.times.contains(&time)).map_or(0, |gap| gap.names)
    }

    /// Replaces the gaps of a period.
    pub(super) fn set_gap(&mut self, times: Range<LogTime>, names: u32) {
        let mut all = Vec::new();
        for gap in self.gaps.drain(..) {
            let Range { start, end } = gap.times;
            all.push(AssetGap { times: start..end.min(times.start), names: gap.names });
            all.push(AssetGap { times: start.max(times.end)..end, names: gap.names });
        }
        all.push(AssetGap { times, names });
        all.retain(|gap| gap.names != 0 && !gap.times.is_empty());
        all.sort_by_key(|gap| gap.times.start);
        all.dedup_by(|next, kept| {
            let joins = kept.times.end == next.times.start && kept.names == next.names;
            if joins {
                kept.times.end = next.times.end;
            }
            joins
        });
        while all.len() > GAPS_MAX {
            let length = |place: &usize| all[*place].times.end.since_ms(all[*place].times.start);
            let shortest = (0..GAPS_MAX).min_by_key(length).unwrap_or_default();
            all.remove(shortest);
        }
        self.gaps = all;
    }

    /// Notes that the values of members in a period may have changed.
    pub(super) fn note_late(&mut self, times: &Range<LogTime>, noticed: LogTime) {
        for times in self.gaps.iter().filter_map(|gap| overlap(&gap.times, times)) {
            let new = Backlog { times: times.clone(), first: noticed, last: noticed };
            let known = self.backlog.get_or_insert(new);
            known.times = known.times.start.min(times.start)..known.times.end.max(times.end);
            known.last = known.last.max(noticed);
        }
    }

    /// Forgets old gaps, and starts a refill when a backlog has ended.
    pub(super) fn check(&mut self, known: LogTime) {
        self.checked = known;
        let oldest = known.minus_ms(GAP_AGE_MS_MAX);
        self.gaps.retain(|gap| gap.times.end > oldest);
        if let Some(first) = self.gaps.first_mut() {
            first.times.start = first.times.start.max(oldest);
        }
        if self.next_refill().is_none() {
            let is_due = |it: &mut Backlog| {
                known >= it.last.plus_ms(QUIET_MS).min(it.first.plus_ms(PATIENCE_MS))
            };
            self.refill = self.backlog.take_if(is_due).map(|it| it.times);
        }
    }

    /// The first gap that the refill has left.
    pub(super) fn next_refill(&self) -> Option<Range<LogTime>> {
        let refill = self.refill.as_ref()?;
        self.gaps.iter().find_map(|gap| overlap(&gap.times, refill))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn period(ms: Range<u64>) -> Range<LogTime> {
        LogTime::new(ms.start)..LogTime::new(ms.end)
    }

    fn with_gaps(gaps: impl IntoIterator<Item = (Range<u64>, u32)>) -> AssetProgress {
        let mut progress = AssetProgress::default();
        for (ms, names) in gaps {
            progress.set_gap(period(ms), names);
        }
        progress
    }

    fn gaps(progress: &AssetProgress) -> Vec<(Range<u64>, u32)> {
        progress
            .gaps
            .iter()
            .map(|it| (it.times.start.get()..it.times.end.get(), it.names))
            .collect()
    }

    #[test]
    fn a_result_is_due_after_2_seconds_and_overdue_after_7_or_if_the_clock_was_set_back() {
        let progress = AssetProgress { times: period(0..95_000), ..AssetProgress::default() };
        assert_eq!(progress.lag_ms(10_000, LogTime::new(105_000)), 3_000);
        let overdue_after = |now| progress.overdue_after(10_000, LogTime::new(now)).get();
        assert_eq!([35_000, 34_999].map(overdue_after), [107_000, 0]);
    }

    #[test]
    fn gaps_are_replaced_and_join_their_neighbours_with_the_same_names() {
        let progress = with_gaps([(10..20, 1), (50..60, 2), (20..35, 1), (30..40, 2), (12..14, 0)]);
        assert_eq!(gaps(&progress), [(10..12, 1), (14..30, 1), (30..40, 2), (50..60, 2)]);
        assert_eq!([29, 30, 40].map(|ms| progress.gap_at(LogTime::new(ms))), [1, 2, 0]);
    }

    #[test]
    fn a_gap_becomes_final_after_a_week_or_as_the_shortest_of_65() {
        let gap = |place: u64| (place * 10..place * 10 + if place == 7 { 1 } else { 5 }, 1);
        let mut progress = with_gaps((0..65).map(gap));
        assert_eq!(gaps(&progress), (0..7).chain(8..65).map(gap).collect::<Vec<_>>());
        for (oldest, first) in [(5, 10..15), (12, 12..15)] {
            progress.check(LogTime::new(604_800_000 + oldest));
            assert_eq!(gaps(&progress)[0], (first, 1));
        }
    }

    #[test]
    fn a_refill_begins_10_seconds_after_the_last_late_sample_or_5_minutes_after_the_first() {
        for (last, due) in [(2_000, 12_000), (300_000, 301_000)] {
            let mut progress = with_gaps([(0..15, 1), (40..55, 1)]);
            progress.note_late(&period(10..20), LogTime::new(1_000));
            progress.note_late(&period(50..60), LogTime::new(last));
            progress.check(LogTime::new(due - 1));
            assert_eq!(progress.refill, None);
            progress.check(LogTime::new(due));
            assert_eq!((&progress.refill, &progress.backlog), (&Some(period(10..55)), &None));
            assert_eq!(progress.next_refill(), Some(period(10..15)));
        }
    }

    #[test]
    fn only_times_that_are_due_are_skipped() {
        for (floor, end, skipped) in [(10, 1, None), (11, 11, Some(period(10..20)))] {
            let mut progress = AssetProgress { times: period(0..1), ..AssetProgress::default() };
            progress.skip(LogTime::new(floor), (10, 1), (LogTime::new(50), LogTime::new(60)));
            assert_eq!(
                (progress.times, progress.backlog.map(|it| it.times)),
                (period(0..end), skipped)
            );
        }
    }
}
