//! The periods in which a shard could not hear its devices, and how they postpone timers on absence (P12, decision 81).
//!
//! While such timers exist, the leader commits a heartbeat every two seconds. So a longer pause in the log is an outage,
//! whatever its cause. An outage never begins before the log's previous time, so it cannot undo a timer that has expired.

use std::ops::Range;

use minicbor::{Decode, Encode};

use crate::ids::LogTime;

/// A longer pause between two changes is an outage. A usual failover is shorter.
const PAUSE_MS_MAX: u64 = 5_000;
/// Devices reconnect with a backoff, so a timer has at least this long left after an outage.
const GRACE_MS_MIN: u64 = 60_000;
/// The longer an outage, the likelier a device has dropped a message in it. So the grace period is a multiple of its length.
const GRACE_FACTOR: u64 = 10;
/// Grace periods of one timer. Without a limit, frequent outages would hide a silent device for ever.
const GRACES_MAX: u32 = 3;
/// The list is read with the shard's state, so it must stay short.
const OUTAGES_MAX: usize = 32;
const OUTAGE_AGE_MS_MAX: u64 = 30 * 24 * 3_600_000;

#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct Outages {
    /// When the shard last accepted a change that needs disk. `None`: there are no heartbeats, so a pause means nothing.
    #[n(0)]
    pub heard: Option<LogTime>,
    /// Oldest first. An empty one is the failure of a node, whose devices have to reconnect.
    #[n(1)]
    pub periods: Vec<Range<LogTime>>,
    /// Since when devices cannot connect or are held back, although the log continues.
    #[n(2)]
    pub locked_out: Option<LogTime>,
    /// The periods whose messages were given up with a lost file, by their starts.
    #[n(3)]
    pub lost: Option<Vec<Range<LogTime>>>,
}

impl Outages {
    pub fn none() -> &'static Self {
        static NONE: Outages =
            Outages { heard: None, periods: Vec::new(), locked_out: None, lost: None };
        &NONE
    }

    /// When a timer on absence expires. It stands still during an outage, and then has at least the grace period left.
    pub fn deadline(&self, since: LogTime, length_ms: u64) -> LogTime {
        let (mut due, mut graces) = (since.plus_ms(length_ms), 0);
        for outage in self.after(since) {
            let start = outage.start.max(since);
            if due <= start {
                break;
            }
            due = due.plus_ms(outage.end.since_ms(start));
            if graces < GRACES_MAX && due < grace_end(outage, length_ms) {
                (due, graces) = (grace_end(outage, length_ms), graces + 1);
            }
        }
        due
    }

    /// The same for an escalation. A lockout may last until a person acts, so it must not keep alarms from people.
    pub fn escalation_deadline(&self, since: LogTime, length_ms: u64) -> LogTime {
        if self.locked_out.is_some() {
            since.plus_ms(length_ms)
        } else {
            self.deadline(since, length_ms)
        }
    }

    /// Exchanges the parts that seldom change, which are stored apart.
    pub fn swap_lists(&mut self, other: &mut Self) {
        std::mem::swap(&mut self.periods, &mut other.periods);
        std::mem::swap(&mut self.lost, &mut other.lost);
    }

    pub fn lost(&self) -> &[Range<LogTime>] {
        self.lost.as_deref().unwrap_or_default()
    }

    pub(crate) fn lose(&mut self, period: Range<LogTime>) {
        let lost = self.lost.get_or_insert_default();
        lost.push(period);
        lost.sort_by_key(|period| period.start);
        shorten(lost);
    }

    /// The reverse of [`Self::deadline`]: when a timer must have begun to have expired by `now`.
    pub fn reach_back(&self, now: LogTime, length_ms: u64) -> LogTime {
        let has_expired = |since: u64| self.deadline(LogTime::new(since), length_ms) <= now;
        let (mut early, mut late) = (0_u64, now.minus_ms(length_ms).get());
        if has_expired(late) {
            return LogTime::new(late);
        }
        while late - early > 1 {
            let middle = early.midpoint(late);
            (early, late) = if has_expired(middle) { (middle, late) } else { (early, middle) };
        }
        LogTime::new(early)
    }

    /// Until when a count over a window of this length may be too low. `None`: at this time, it is reliable.
    pub fn doubt_until(&self, now: LogTime, length_ms: u64) -> Option<LogTime> {
        let begun = self.after(now.minus_ms(length_ms)).iter().filter(|outage| outage.start < now);
        begun.map(|outage| grace_end(outage, length_ms)).max().filter(|end| now < *end)
    }

    /// Those that have ended after a time.
    pub fn after(&self, time: LogTime) -> &[Range<LogTime>] {
        &self.periods[self.periods.partition_point(|outage| outage.end <= time)..]
    }

    /// Notes that the log's time moves.
    pub(crate) fn follow(&mut self, from: LogTime, to: LogTime) {
        let has_paused = self.heard.is_some_and(|heard| to.since_ms(heard) > PAUSE_MS_MAX);
        if to < from {
            self.periods.retain(|outage| outage.end <= to);
            self.heard = self.heard.min(Some(to));
        } else if from < to && (has_paused || self.locked_out.is_some()) {
            self.add(from..to);
        }
    }

    /// Notes a change that a full disk would have refused, like the messages of devices.
    pub fn hear(&mut self, at: LogTime) {
        self.heard = self.heard.and(Some(at));
        self.periods.retain(|outage| at.since_ms(outage.end) <= OUTAGE_AGE_MS_MAX);
    }

    pub(crate) fn add(&mut self, outage: Range<LogTime>) {
        let periods = &mut self.periods;
        match periods.last_mut() {
            Some(last) if last.end >= outage.start => last.end = outage.end,
            Some(_) | None => periods.push(outage),
        }
        shorten(periods);
    }
}

/// Forgetting a period would let running timers expire at once. So the two closest ones are merged.
fn shorten(periods: &mut Vec<Range<LogTime>>) {
    let distance = |place: &usize| periods[*place].start.since_ms(periods[place - 1].end);
    if periods.len() > OUTAGES_MAX
        && let Some(place) = (1..periods.len()).min_by_key(distance)
    {
        periods[place - 1].end = periods.remove(place).end;
    }
}

fn grace_end(outage: &Range<LogTime>, length_ms: u64) -> LogTime {
    let grace_ms = outage.end.since_ms(outage.start).saturating_mul(GRACE_FACTOR);
    outage.end.plus_ms(grace_ms.max(GRACE_MS_MIN).min(length_ms))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn time(seconds: u64) -> LogTime {
        LogTime::new(seconds * 1_000)
    }

    #[test]
    fn a_timer_stands_still_and_gets_a_grace_period_but_always_expires() {
        let deadline = |length_s: u64, periods: &[(u64, u64)]| {
            let mut outages = Outages::default();
            for (start, end) in periods {
                outages.add(time(*start)..time(*end));
            }
            assert!(outages.periods.len() <= OUTAGES_MAX);
            outages.deadline(time(100), length_s * 1_000).get() / 1_000
        };
        assert_eq!(deadline(60, &[(10, 100), (160, 900)]), 160);
        assert_eq!(deadline(60, &[(150, 220)]), 280);
        assert_eq!(deadline(60, &[(150, 150)]), 210);
        assert_eq!(deadline(0, &[(90, 220)]), 100);
        assert_eq!(deadline(9_000, &[(150, 160)]), 9_110);
        assert_eq!(deadline(9_000, &[(9_090, 9_100)]), 9_200);
        let often: Vec<_> = (2..30).map(|minute| (minute * 60, minute * 60 + 10)).collect();
        assert_eq!(deadline(60, &often), 320);
        let crash_loop: Vec<_> = (2..50).map(|minute| (minute * 60, minute * 60 + 59)).collect();
        assert!(deadline(60, &crash_loop) > 3_000);
    }

    #[test]
    fn a_lockout_is_an_outage_in_a_busy_shard_and_delays_no_escalation() {
        let mut outages =
            Outages { heard: Some(time(10)), locked_out: Some(time(10)), ..Outages::default() };
        for second in 10..200 {
            outages.follow(time(second), time(second + 1));
            outages.hear(time(second + 1));
        }
        assert_eq!(outages.deadline(time(0), 60_000), time(260));
        assert_eq!(outages.escalation_deadline(time(20), 60_000), time(80));
    }

    #[test]
    fn looking_back_passes_over_an_outage_and_its_grace_period() {
        let mut outages = Outages::default();
        outages.add(time(10_000)..time(10_070));
        assert_eq!(outages.reach_back(time(9_000), 60_000), time(8_940));
        assert_eq!(outages.reach_back(time(10_080), 60_000), time(9_940));
        assert_eq!(outages.reach_back(time(10_140), 60_000), time(10_080));
        assert_eq!(outages.reach_back(time(12_000), 5_000_000), time(6_930));
    }

    #[test]
    fn a_pause_is_an_outage_only_with_heartbeats_and_lasts_while_the_disk_is_full() {
        let mut outages = Outages::default();
        outages.follow(time(0), time(100));
        outages.heard = Some(time(100));
        for (from, to) in [(100, 103), (103, 106), (106, 109), (109, 200)] {
            outages.follow(time(from), time(to));
        }
        outages.hear(time(200));
        outages.follow(time(200), time(202));
        assert_eq!(outages.periods.pop(), Some(time(103)..time(200)));
        outages.follow(time(202), time(9_000));
        outages.hear(time(9_000));
        outages.follow(time(9_000), time(210));
        assert_eq!(outages, Outages { heard: Some(time(210)), ..Outages::default() });
    }
}
