//! The cluster's time: what a majority of the members' clocks agrees on.
//!
//! A node's wall clock may jump, by years when a GPS receiver or an NTP server fails, and log entries, expiries and retention
//! would follow it. So a node counts time with a steady clock that cannot be set. About once a second it compares its count with
//! the wall clocks of the members:
//!
//! - The median of a majority's clocks counts as correct. A node uses its own clock as long as that is close to the median.
//! - A node that is alone has no others to compare with. It accepts a jump of its clock once it has lasted ([`LASTING_MS`]).
//!   Soon after its start it accepts a step forward at once: a machine without a clock battery starts behind, until NTP answers.
//! - Deletion by age ignores a jump until the jump itself is that old ([`ClusterTime::aged`]).
//! - A node cannot tell downtime from a jump. So the steady clock counts only running time, and a [`Checkpoint`] carries it and
//!   the jumps across restarts. A node that is new or was down takes both from a member that has run for longer.
//!
//! The steady clock and all readings are arguments.

use minicbor::{Decode, Encode};

use crate::ids::LogTime;

/// Clocks that differ by no more than this agree. NTP keeps them within milliseconds, and a reading over the network is
/// wrong by half a second at the most.
pub const APART_MS_MAX: u64 = 10_000;
/// A node that is alone accepts a jump of its clock after this time.
pub const LASTING_MS: u64 = 30_000;
/// For this long after a start, a step forward is taken for NTP's first answer.
const STARTING_MS: u64 = 10 * 60_000;
/// That step makes up for the time that the machine was off. A larger one must last, like any other jump.
const FIRST_STEP_MS_MAX: i64 = 30 * 24 * 3_600_000;
/// A restored hub trusts the clock with which it began after this much running time. Otherwise it would delete nothing for as long
/// as data is kept, which is years.
const DOUBT_MS_MAX: u64 = 30 * 24 * 3_600_000;
/// Beyond this limit the two jumps that are closest in time are merged.
const JUMPS_MAX: usize = 256;

/// The difference between a wall clock and the node's steady clock. It stays the same until the wall clock is set.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct ClockOffset(i64);

impl ClockOffset {
    pub fn new(wall: LogTime, steady_ms: u64) -> Self {
        Self(wall.get().cast_signed().saturating_sub(steady_ms.cast_signed()))
    }

    /// The wall clock's time at another moment.
    pub fn at(self, steady_ms: u64) -> LogTime {
        LogTime::new(u64::try_from(self.0.saturating_add(steady_ms.cast_signed())).unwrap_or(0))
    }

    /// In milliseconds; negative if it is behind.
    pub fn ahead_of(self, other: Self) -> i64 {
        self.0.saturating_sub(other.0)
    }

    fn agrees_with(self, other: Self) -> bool {
        self.ahead_of(other).unsigned_abs() <= APART_MS_MAX
    }
}

/// The clocks of all members, as one node has measured them.
#[derive(Debug, Clone, Copy)]
pub struct Clocks<'a> {
    pub steady_ms: u64,
    /// The node's own clock.
    pub own: ClockOffset,
    /// Readings of the other members with a recent contact.
    pub others: &'a [ClockOffset],
    /// How many members the cluster has, this node included. 0: the node belongs to no cluster yet.
    pub members: usize,
    /// Do not wait for a majority any longer: the groups that this node leads need the time.
    pub is_urgent: bool,
}

/// The part of a [`ClusterTime`] that survives a restart.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Checkpoint {
    /// The total running time of the node.
    #[n(0)]
    pub steady_ms: u64,
    #[n(1)]
    pub time: LogTime,
    /// When the time was set, and by how much.
    #[n(2)]
    pub jumps: Vec<(u64, i64)>,
}

/// One node's estimate of the cluster's time.
#[derive(Debug, Clone)]
pub struct ClusterTime {
    time: ClockOffset,
    /// Since when the time may be stamped on log entries.
    settled_ms: Option<u64>,
    /// A different time that the clock of a single node shows, and since when.
    doubted: Option<(ClockOffset, u64)>,
    /// At which running time the time was set, and by how much.
    jumps: Vec<(u64, i64)>,
    /// What the running time has in addition to the steady clock, because other members have run without this node.
    missed_ms: u64,
}

impl ClusterTime {
    /// `known` is the newest time in the node's own data, if it has any. Its clock should not be behind that.
    pub fn new(own: ClockOffset, known: Option<ClockOffset>) -> Self {
        let time = known.unwrap_or(own);
        Self { time, settled_ms: None, doubted: None, jumps: Vec::new(), missed_ms: 0 }
    }

    /// Continues after a restart. The time since the checkpoint counts as a jump.
    pub fn resume(&mut self, Checkpoint { steady_ms, time, jumps }: Checkpoint) {
        let start = std::mem::replace(&mut self.time, ClockOffset::new(time, steady_ms));
        self.jumps = jumps;
        self.set(start, steady_ms);
    }

    pub fn checkpoint(&self, steady_ms: u64) -> Checkpoint {
        let (time, jumps) = (self.time.at(steady_ms), self.jumps.clone());
        Checkpoint { steady_ms: self.running_ms(steady_ms), time, jumps }
    }

    /// Takes the running time and the jumps of a member that has run for longer, and has the same time now.
    pub fn adopt(&mut self, other: Checkpoint, steady_ms: u64) {
        let has_run_longer = other.steady_ms > self.running_ms(steady_ms) + APART_MS_MAX;
        let agrees = ClockOffset::new(other.time, steady_ms).agrees_with(self.time);
        if self.is_settled() && has_run_longer && agrees {
            (self.missed_ms, self.jumps) = (other.steady_ms - steady_ms, other.jumps);
        }
    }

    fn running_ms(&self, steady_ms: u64) -> u64 {
        steady_ms + self.missed_ms
    }

    pub fn is_settled(&self) -> bool {
        self.settled_ms.is_some()
    }

    /// The agreed time.
    pub fn time(&self) -> ClockOffset {
        self.time
    }

    /// Compares the clocks. If the time was set by more than clocks may differ, returns by how much.
    pub fn look(&mut self, look: Clocks<'_>) -> Option<i64> {
        if look.members == 0 {
            self.set(look.own, look.steady_ms);
            return None;
        }
        let agreed = self.agreed(look)?;
        let was_settled = self.is_settled();
        let settled_ms = *self.settled_ms.get_or_insert(look.steady_ms);
        if agreed.agrees_with(self.time) {
            self.time = agreed;
            self.doubted = None;
            return None;
        }
        let by = agreed.ahead_of(self.time);
        // After a start, the time may well be later than anything that is stored.
        let is_early = look.steady_ms.saturating_sub(settled_ms) < STARTING_MS;
        let is_start = by > 0 && (!was_settled || (is_early && by <= FIRST_STEP_MS_MAX));
        if look.members == 1 && !is_start && !self.has_lasted(agreed, look.steady_ms) {
            return None;
        }
        self.set(agreed, look.steady_ms);
        self.doubted = None;
        was_settled.then_some(by)
    }

    /// The time by which to judge whether data has this age. A forward jump of the clock does not make earlier messages older, so it
    /// counts only once the jump itself is as old as that.
    pub fn aged(&self, steady_ms: u64, age_ms: u64) -> LogTime {
        let is_young =
            |(at, _): &&(u64, i64)| self.running_ms(steady_ms).saturating_sub(*at) < age_ms;
        // A backward jump cancels only earlier forward jumps: messages may have been stamped while the time was behind.
        let add = |ahead: u64, (_, by): &(u64, i64)| ahead.saturating_add_signed(*by);
        self.time.at(steady_ms).minus_ms(self.jumps.iter().filter(is_young).fold(0, add))
    }

    /// The time by which data of this age is deleted. A restored hub does not know the jumps before its first start, so nothing
    /// is old until it has run for this long, or for 30 days.
    pub fn retention_time(&self, steady_ms: u64, age_ms: u64) -> LogTime {
        let is_new = self.running_ms(steady_ms) < age_ms.min(DOUBT_MS_MAX);
        if is_new { LogTime::default() } else { self.aged(steady_ms, age_ms) }
    }

    /// The median of the clocks, or this node's own clock if it is close to that. Of two medians, takes the one that changes the time
    /// less. `None`: there are too few clocks for a majority.
    fn agreed(&self, look: Clocks<'_>) -> Option<ClockOffset> {
        let mut clocks: Vec<ClockOffset> = look.others.iter().copied().chain([look.own]).collect();
        let is_majority = clocks.len() * 2 > look.members;
        if !is_majority && (self.is_settled() || !look.is_urgent) {
            return None;
        }
        clocks.sort_unstable();
        let upper = clocks[clocks.len() / 2];
        let lower = clocks[(clocks.len() - 1) / 2];
        let change = |clock: &ClockOffset| clock.ahead_of(self.time).unsigned_abs();
        let middle = [lower, upper].into_iter().min_by_key(change)?;
        Some(if look.own.agrees_with(middle) { look.own } else { middle })
    }

    fn has_lasted(&mut self, clock: ClockOffset, steady_ms: u64) -> bool {
        let same = self.doubted.filter(|(doubted, _)| doubted.agrees_with(clock));
        let (_, since) = *self.doubted.insert(same.unwrap_or((clock, steady_ms)));
        steady_ms.saturating_sub(since) >= LASTING_MS
    }

    /// Sets the time, and records the difference if it is a jump.
    fn set(&mut self, time: ClockOffset, steady_ms: u64) {
        let former = std::mem::replace(&mut self.time, time);
        if time.agrees_with(former) {
            return;
        }
        self.jumps.push((self.running_ms(steady_ms), time.ahead_of(former)));
        // A merge postpones the earlier jump, and with it the jumps that it has absorbed since its predecessor.
        let span = |place: &usize| self.jumps[place + 1].0.saturating_sub(self.jumps[place - 1].0);
        if self.jumps.len() > JUMPS_MAX
            && let Some(place) = (1..JUMPS_MAX).min_by_key(span)
        {
            let (_, by) = self.jumps.remove(place);
            self.jumps[place].1 = self.jumps[place].1.saturating_add(by.max(0));
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const HOUR: i64 = 3_600_000;
    const YEARS: i64 = 10 * 365 * 24 * HOUR;
    const RIGHT: ClockOffset = ClockOffset(1_797_000_000_000);

    /// A clock that is wrong by this many milliseconds.
    fn wrong(by: i64) -> ClockOffset {
        ClockOffset(RIGHT.0 + by)
    }

    /// A node that sees the clocks of other members, and its own first.
    struct Node {
        keeper: ClusterTime,
        steady_ms: u64,
        members: usize,
    }

    impl Node {
        fn start(members: usize, known: ClockOffset, clocks: &[ClockOffset]) -> Self {
            let mut node =
                Self { keeper: ClusterTime::new(clocks[0], Some(known)), steady_ms: 0, members };
            node.see(clocks);
            node
        }

        /// By how much the node's time is wrong a second later, after it has seen these clocks.
        fn see(&mut self, clocks: &[ClockOffset]) -> i64 {
            self.steady_ms += 1_000;
            self.look(clocks, false)
        }

        fn look(&mut self, clocks: &[ClockOffset], is_urgent: bool) -> i64 {
            let (steady_ms, members) = (self.steady_ms, self.members);
            let (own, others) = (clocks[0], &clocks[1..]);
            self.keeper.look(Clocks { steady_ms, own, others, members, is_urgent });
            self.keeper.time().ahead_of(RIGHT)
        }

        fn see_for(&mut self, seconds: u64, clocks: &[ClockOffset]) -> i64 {
            (0..seconds).map(|_| self.see(clocks)).last().expect("at least a second")
        }
    }

    #[test]
    fn a_clock_that_is_wrong_by_years_is_outvoted_by_two_others() {
        for by in [YEARS, -YEARS, HOUR, -HOUR] {
            // Wrong from the start on, and wrong later.
            let mut node = Node::start(3, RIGHT, &[wrong(by), RIGHT, wrong(5)]);
            assert!(node.see(&[wrong(by), RIGHT, wrong(5)]).abs() <= 5, "{by}");
            assert_eq!(node.see(&[RIGHT, RIGHT, wrong(5)]), 0);
            assert!(node.see_for(100, &[wrong(by), RIGHT, wrong(5)]).abs() <= 5, "{by}");
            assert_eq!(node.see_for(100, &[RIGHT, wrong(by), wrong(5)]), 0, "another's clock");
        }
    }

    #[test]
    fn clocks_that_were_wrong_together_and_are_set_right_are_followed_both_ways() {
        let mut node = Node::start(3, RIGHT, &[RIGHT; 3]);
        assert_eq!(node.see(&[wrong(HOUR), wrong(HOUR), RIGHT]), HOUR);
        assert_eq!(node.see(&[RIGHT, wrong(HOUR), RIGHT]), 0);
    }

    #[test]
    fn data_that_is_kept_for_years_never_ages_by_a_jump() {
        let mut node = Node::start(3, RIGHT, &[RIGHT; 3]);
        let age_ms = YEARS.unsigned_abs();
        let by = |node: &Node, steady_ms| node.keeper.retention_time(steady_ms, age_ms);
        assert_eq!(by(&node, 2_591_999_999), LogTime::default());
        assert_eq!(by(&node, 2_592_000_000), RIGHT.at(2_592_000_000));
        node.see(&[wrong(HOUR); 3]);
        let trusted = node.steady_ms + age_ms;
        assert_eq!(by(&node, trusted - 1), RIGHT.at(trusted - 1));
        assert_eq!(by(&node, trusted), wrong(HOUR).at(trusted));
    }

    #[test]
    fn a_node_that_joins_after_a_jump_learns_it_and_keeps_it_through_a_restart() {
        let (day, ahead): (u64, _) = (86_400_000, [wrong(YEARS); 3]);
        let mut old = Node::start(3, RIGHT, &[RIGHT; 3]);
        old.see(&ahead);
        let (joined_ms, age_ms) = (90 * day, 400 * day);
        // Its steady clock begins at 0.
        let own = ClockOffset::new(wrong(YEARS).at(joined_ms), 0);
        let mut new = Node::start(3, own, &[own; 3]).keeper;
        new.adopt(Checkpoint { time: LogTime::default(), ..old.keeper.checkpoint(joined_ms) }, 0);
        assert_eq!(new.retention_time(0, age_ms), LogTime::default(), "it has another time");
        new.adopt(old.keeper.checkpoint(joined_ms), 0);
        let later_ms = joined_ms + 60 * day;
        assert_eq!(new.retention_time(60 * day, age_ms), RIGHT.at(later_ms));
        let mut restarted = ClusterTime::new(wrong(YEARS), None);
        restarted.resume(new.checkpoint(60 * day));
        assert_eq!(restarted.retention_time(later_ms, age_ms), RIGHT.at(later_ms));
    }

    #[test]
    fn of_two_clocks_that_differ_the_one_is_right_that_did_not_jump() {
        let mut node = Node::start(2, RIGHT, &[RIGHT; 2]);
        assert_eq!(node.see_for(100, &[wrong(YEARS), RIGHT]), 0);
        assert_eq!(node.see_for(100, &[RIGHT, wrong(-YEARS)]), 0);
        assert_eq!(node.see(&[wrong(HOUR), wrong(HOUR)]), HOUR, "both have");
        // One of three nodes is dead, and one comes back with a clock that lost its time.
        let mut node = Node::start(3, wrong(-HOUR), &[wrong(-YEARS), RIGHT]);
        assert_eq!(node.see(&[wrong(-YEARS), RIGHT]), 0);
    }

    #[test]
    fn a_node_that_is_alone_believes_a_jump_that_lasts_and_no_other() {
        let mut node = Node::start(1, RIGHT, &[RIGHT]);
        assert_eq!(node.see_for(29, &[wrong(YEARS)]), 0);
        assert_eq!(node.see(&[RIGHT]), 0);
        assert_eq!(node.see_for(30, &[wrong(YEARS)]), 0, "the time begins anew");
        assert_eq!(node.see(&[wrong(YEARS)]), YEARS);
        assert_eq!(node.see_for(31, &[RIGHT]), 0, "and back");
        assert_eq!(node.see(&[wrong(500)]), 500, "what NTP does is no jump");
    }

    #[test]
    fn a_start_long_after_the_last_entry_is_no_jump_and_one_before_it_is() {
        let mut later = Node::start(1, wrong(-YEARS), &[RIGHT]);
        assert_eq!(later.see(&[RIGHT]), 0);
        // The clock has no battery, and NTP has not answered yet.
        let mut before = Node::start(1, RIGHT, &[wrong(-YEARS)]);
        assert_eq!(before.see_for(20, &[wrong(-YEARS)]), 0);
        assert_eq!(before.see(&[RIGHT]), 0);
    }

    #[test]
    fn a_node_that_is_alone_accepts_a_step_forward_of_up_to_30_days_in_its_first_ten_minutes() {
        let month = 30 * 24 * HOUR;
        for (after_s, by, is_accepted) in [
            (1, 8 * HOUR, true),
            (599, month, true),
            (600, 8 * HOUR, false),
            (1, month + 1, false),
            (1, -8 * HOUR, false),
        ] {
            let mut node = Node::start(1, RIGHT, &[RIGHT]);
            node.steady_ms += (after_s - 1) * 1_000;
            let expected = if is_accepted { by } else { 0 };
            assert_eq!(node.see(&[wrong(by)]), expected, "{by} ms after {after_s} s");
            let aged = node.keeper.aged(node.steady_ms, 60_000);
            assert_eq!(aged, RIGHT.at(node.steady_ms), "no data is older for it");
        }
    }

    #[test]
    fn without_a_majority_the_time_runs_on_and_a_start_waits_until_it_is_urgent() {
        let mut node = Node::start(5, RIGHT, &[RIGHT; 5]);
        assert_eq!(node.see_for(100, &[wrong(YEARS), wrong(YEARS)]), 0);
        let mut node = Node::start(5, RIGHT, &[wrong(5), wrong(YEARS)]);
        assert!(!node.keeper.is_settled());
        assert_eq!(node.look(&[wrong(5), wrong(YEARS)], true), 5);
        assert!(node.keeper.is_settled());
    }

    #[test]
    fn the_median_of_more_than_half_of_the_clocks_counts_and_its_jump_is_reported() {
        for (members, hours, expected) in [
            (4, &[1, 1][..], None),
            (5, &[1, 2, 3], Some(2)),
            (5, &[1, 2, 3, 4, 5], Some(3)),
            (6, &[1, 2, 3, 4, 5, 6], Some(3)),
            (4, &[-1, -2, -3, -4], Some(-2)),
        ] {
            let mut keeper = Node::start(members, RIGHT, &vec![RIGHT; members]).keeper;
            let clocks: Vec<_> = hours.iter().map(|hours| wrong(hours * HOUR)).collect();
            let (own, others) = (clocks[0], &clocks[1..]);
            let by =
                keeper.look(Clocks { steady_ms: 2_000, own, others, members, is_urgent: true });
            assert_eq!(by, expected.map(|hours| hours * HOUR), "{hours:?} of {members}");
        }
    }

    #[test]
    fn the_257th_jump_merges_the_one_whose_neighbours_are_closest_into_the_next() {
        let mut at = 0;
        let jump = |place| {
            at += match place {
                10 => 1,
                50 | 51 => 30,
                _ => 100,
            };
            (at, HOUR)
        };
        let all: Vec<_> = (0..256).map(jump).collect();
        for count in [255, 256] {
            let (steady_ms, mut jumps) = (99_000, all[..count].to_vec());
            let mut keeper = ClusterTime::new(wrong(HOUR), None);
            keeper.resume(Checkpoint {
                steady_ms,
                time: RIGHT.at(steady_ms),
                jumps: jumps.clone(),
            });
            jumps.push((steady_ms, HOUR));
            if count == 256 {
                jumps.remove(50);
                jumps[50].1 = 2 * HOUR;
            }
            assert_eq!(keeper.checkpoint(steady_ms).jumps, jumps);
        }
    }

    #[test]
    fn a_node_without_a_cluster_follows_its_clock() {
        let mut node = Node::start(0, RIGHT, &[RIGHT]);
        assert_eq!(node.see(&[wrong(-YEARS)]), -YEARS);
        assert_eq!(node.see(&[RIGHT]), 0);
        assert!(!node.keeper.is_settled(), "it may belong to several nodes soon");
    }

    #[test]
    fn nothing_ages_by_a_jump_before_the_jump_is_as_old() {
        let (week, day) = (7 * 24 * 3_600_000, 24 * 3_600_000);
        let mut node = Node::start(1, RIGHT, &[RIGHT]);
        assert_eq!(node.see_for(31, &[wrong(YEARS)]), YEARS);
        let aged = |node: &Node, steady_ms| {
            ClockOffset::new(node.keeper.aged(steady_ms, week), steady_ms).ahead_of(RIGHT)
        };
        assert_eq!(aged(&node, day), 0);
        assert_eq!(aged(&node, 2 * week), YEARS);
        assert_eq!(node.see_for(31, &[RIGHT]), 0);
        assert_eq!(aged(&node, day), 0, "a jump and its end make none");
        assert_eq!(aged(&node, 2 * week), 0);
        // The newest entry has a time in the future: that is no reason to delete anything earlier.
        let mut node = Node::start(1, wrong(YEARS), &[RIGHT]);
        assert_eq!(node.see_for(31, &[RIGHT]), 0);
        assert_eq!(aged(&node, day), 0);
    }

    #[test]
    fn a_forward_jump_is_not_cancelled_by_an_earlier_backward_one() {
        let mut node = Node::start(1, RIGHT, &[RIGHT]);
        assert_eq!(node.see_for(31, &[wrong(-YEARS)]), -YEARS);
        assert_eq!(node.see_for(31, &[RIGHT]), 0);
        assert_eq!(node.keeper.retention_time(70_000, 60_000), wrong(-YEARS).at(70_000));
    }

    #[test]
    fn data_ages_by_running_time_however_often_the_node_restarts() {
        let (hour, age_ms) = (3_600_000, 100 * 3_600_000);
        // The node runs for one hour of each day.
        let clock = |day: u64| wrong(day.cast_signed() * 23 * HOUR);
        let mut keeper = ClusterTime::new(RIGHT, None);
        for day in 1..1_000 {
            let checkpoint = keeper.checkpoint(day * hour);
            keeper = ClusterTime::new(clock(day), None);
            keeper.resume(checkpoint);
            let deleted = keeper.retention_time(day * hour, age_ms).minus_ms(age_ms);
            let ago = |days| day.checked_sub(days).map(|day| clock(day).at(day * hour));
            assert!(deleted <= ago(100).unwrap_or_default(), "too early on day {day}");
            assert!(deleted >= ago(200).unwrap_or_default(), "too late on day {day}");
        }
    }

    proptest! {
        /// However wrong the other clocks are, and however they change.
        #[test]
        fn the_time_of_a_majority_holds(
            nodes in 1_usize..4, steps in prop::collection::vec(prop::collection::vec(any::<i32>(), 3), 1..20),
        ) {
            let members = 2 * nodes + 1;
            let mut node = Node::start(members, RIGHT, &vec![RIGHT; members]);
            for step in steps {
                for own in [0, members - 1] {
                    let mut clocks: Vec<_> =
                        step.iter().take(nodes).map(|by| wrong(i64::from(*by) * 1_000)).collect();
                    clocks.resize(members, RIGHT);
                    clocks.swap(0, own);
                    prop_assert!(node.see(&clocks).unsigned_abs() <= APART_MS_MAX);
                }
            }
        }
    }
}
