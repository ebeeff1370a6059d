//! The periods in which a shard could not hear its devices, and how they postpone timers on absence (P12, decision 81).
//!
//! While such timers exist, the leader commits a heartbeat every two seconds. So a longer pause in the log is an outage,
//! whatever its cause. An outage never begins before the log's previous time, so it cannot undo a timer that has expired.
//!
//! Timers on absence follow the shard's watermark (decision 99). It is [`WATERMARK_MS`] behind the log's time, and stands still
//! during an outage.
//!
//! A hold is an outage of one asset, whose results are late through the hub's fault (decision 105).

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;
use std::sync::Arc;

use minicbor::{Decode, Encode};

use crate::encoding::{Decoded, Decoder, Encoded, Encoder, Write};
use crate::ids::{FamilyHash, LogTime};

/// A longer pause between two changes is an outage. A usual failover is shorter.
const PAUSE_MS_MAX: u64 = 5_000;
/// Devices reconnect with a backoff, so a timer has at least this long left after an outage.
const GRACE_MS_MIN: u64 = 60_000;
/// The longer an outage, the likelier a device has dropped a message in it. So the grace period is a multiple of its length.
const GRACE_FACTOR: u64 = 10;
/// Grace periods of one timer. Without a limit, frequent outages would hide a silent device for ever.
const GRACES_MAX: u32 = 3;
/// Each timer passes the list, so it must stay short.
const OUTAGES_MAX: usize = 32;
const OUTAGE_AGE_MS_MAX: u64 = 30 * 24 * 3_600_000;
/// Each heartbeat with holds writes all of them. So beyond this many families, each has a shorter list.
const FAMILIES_FEW: usize = 64;
const HOLDS_OF_MANY_MAX: usize = 8;
/// How far the watermark is behind the log's time. A request can wait this long at a node before the log has an outage for it: two
/// seconds for its turn, two in flight, one for the node's heartbeat and two for the shard's. The rest is for queues.
pub(crate) const WATERMARK_MS: u64 = 10_000;
/// Holds are kept for this long after their longest grace period, for rules that lag or replay.
const HOLD_AGE_MS_MAX: u64 = 3_600_000;

/// One outage, or several old ones that were merged.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct Outage {
    #[n(0)]
    start: LogTime,
    #[n(1)]
    end: LogTime,
    /// The time between the merged outages. Timers run during it.
    #[n(2)]
    heard_ms: u64,
    /// The part in which the log continued, and only devices waited. People could still acknowledge alarms.
    #[n(3)]
    lockout_ms: Option<u64>,
}

impl From<Range<LogTime>> for Outage {
    fn from(period: Range<LogTime>) -> Self {
        Self { start: period.start, end: period.end, heard_ms: 0, lockout_ms: None }
    }
}

impl Outage {
    fn unheard_ms(&self) -> u64 {
        self.end.since_ms(self.start).saturating_sub(self.heard_ms)
    }

    fn add_lockout(&mut self, ms: Option<u64>) {
        self.lockout_ms = self.lockout_ms.into_iter().chain(ms).reduce(u64::saturating_add);
    }

    /// The same outage, shortened by its lockouts. `None`: it has nothing else.
    fn without_lockouts(self) -> Option<Self> {
        let Some(lockout_ms) = self.lockout_ms else { return Some(self) };
        let end = self.end.minus_ms(lockout_ms);
        (lockout_ms < self.unheard_ms()).then_some(Self { end, ..self })
    }

    /// What was known of it at a time of the log. If it was in progress, it ends `ahead_ms` later.
    fn as_of(self, known_at: Option<LogTime>, ahead_ms: u64) -> Option<Self> {
        let Some(at) = known_at else { return Some(self) };
        let end = if at < self.end { at.plus_ms(ahead_ms) } else { self.end };
        (self.start < at).then_some(Self { end, ..self })
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct Outages {
    /// When the shard last accepted a change that needs disk. `None`: there are no heartbeats, so a pause means nothing.
    #[n(0)]
    pub heard: Option<LogTime>,
    /// Oldest first. An empty one is the failure of a node, whose devices have to reconnect.
    #[n(1)]
    pub periods: Vec<Outage>,
    /// Since when devices cannot connect or a node lags, although the log continues.
    #[n(2)]
    pub locked_out: Option<LogTime>,
    /// The periods whose messages were given up with a lost file, by their starts.
    #[n(3)]
    pub lost: Option<Vec<Range<LogTime>>>,
    #[n(4)]
    pub holds: Option<GracePeriods>,
}

/// The holds of each family, oldest first. The last one may end in the future.
///
/// Every asset of a shard can have one. Copies share their memory, so that apply compares them in constant time.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct GracePeriods(Arc<BTreeMap<FamilyHash, Vec<Outage>>>);

impl GracePeriods {
    fn of(&self, family: FamilyHash) -> &[Outage] {
        self.0.get(&family).map(Vec::as_slice).unwrap_or_default()
    }
}

impl From<BTreeMap<FamilyHash, Vec<Outage>>> for GracePeriods {
    fn from(by_family: BTreeMap<FamilyHash, Vec<Outage>>) -> Self {
        Self(Arc::new(by_family))
    }
}

impl fmt::Debug for GracePeriods {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.0, formatter)
    }
}

impl<C> Encode<C> for GracePeriods {
    fn encode<W: Write>(&self, encoder: &mut Encoder<W>, context: &mut C) -> Encoded<W> {
        encoder.encode_with(&*self.0, context)?.ok()
    }
}

impl<'b, C> Decode<'b, C> for GracePeriods {
    fn decode(decoder: &mut Decoder<'b>, context: &mut C) -> Decoded<Self> {
        Ok(Self(Arc::new(decoder.decode_with(context)?)))
    }
}

/// The outages of a shard, with the holds of one of its devices.
#[derive(Debug, Clone, Copy)]
pub struct DeviceOutages<'a> {
    shard: &'a Outages,
    holds: &'a [Outage],
}

impl DeviceOutages<'_> {
    pub fn none() -> Self {
        Self { shard: Outages::none(), holds: &[] }
    }

    /// Like [`Outages::deadline`], with the holds.
    pub fn deadline(self, since: LogTime, length_ms: u64) -> LogTime {
        self.deadline_as_of(since, length_ms, None)
    }

    /// When a device counts as silent: the watermark has passed the end of its timer.
    pub fn silence_deadline(self, since: LogTime, length_ms: u64) -> LogTime {
        self.silence_deadline_as_of(since, length_ms, None)
    }

    /// The same with only the outages and holds that had begun before `known_at`. `None`: with all.
    pub(crate) fn silence_deadline_as_of(
        self,
        since: LogTime,
        length_ms: u64,
        known_at: Option<LogTime>,
    ) -> LogTime {
        self.deadline_as_of(since, length_ms + WATERMARK_MS, known_at)
    }

    /// A hold postpones only a timer that would expire in it or in its grace period. So forgetting an old hold moves no running timer.
    fn deadline_as_of(self, since: LogTime, length_ms: u64, known_at: Option<LogTime>) -> LogTime {
        let (mut due, mut graces) = (self.shard.deadline_as_of(since, length_ms, known_at), 0);
        if self.holds.is_empty() {
            return due;
        }
        let later = self.shard.after(due);
        loop {
            let holds = self.holds.iter().filter_map(|it| it.as_of(known_at, PAUSE_MS_MAX));
            let end = holds
                .chain(later.iter().filter_map(|it| it.as_of(known_at, 0)))
                .filter(|it| since < it.end && it.start.max(since) < due)
                .map(|it| if graces < GRACES_MAX { grace_end(&it, length_ms) } else { it.end })
                .max();
            let Some(end) = end.filter(|end| due < *end) else { return due };
            (due, graces) = (end, graces + 1);
        }
    }

    /// The start of the outage or the hold in which a message was stored. It may have waited since then.
    ///
    /// An outage in progress ends at the log's time, so its end counts too. A merged one does not count: it is mostly ordinary time.
    pub(crate) fn held_since(self, at: LogTime) -> Option<LogTime> {
        let outage = self.shard.after(at.minus_ms(1)).first().filter(|it| it.heard_ms == 0);
        let hold = self.holds.iter().find(|hold| at < hold.end);
        outage.into_iter().chain(hold).map(|it| it.start).filter(|start| *start < at).min()
    }

    /// Until when a count over a window of this length may be too low. `None`: at this time, it is reliable.
    pub fn doubt_until(self, now: LogTime, length_ms: u64) -> Option<LogTime> {
        let all = self.shard.after(now.minus_ms(length_ms)).iter().chain(self.holds);
        let begun = all.filter(|outage| outage.start < now);
        begun.map(|outage| grace_end(outage, length_ms)).max().filter(|end| now < *end)
    }
}

impl Outages {
    pub fn none() -> &'static Self {
        static NONE: Outages =
            Outages { heard: None, periods: Vec::new(), locked_out: None, lost: None, holds: None };
        &NONE
    }

    pub fn of(&self, family: FamilyHash) -> DeviceOutages<'_> {
        let holds = self.holds.as_ref().map(|all| all.of(family));
        DeviceOutages { shard: self, holds: holds.unwrap_or_default() }
    }

    /// Begins or extends a hold, until the next heartbeat is overdue.
    pub(crate) fn hold(&mut self, family: FamilyHash, at: LogTime) {
        let all = Arc::make_mut(&mut self.holds.get_or_insert_default().0);
        let count_max = if all.len() > FAMILIES_FEW { HOLDS_OF_MANY_MAX } else { OUTAGES_MAX };
        append(all.entry(family).or_default(), at..at.plus_ms(PAUSE_MS_MAX), count_max);
    }

    pub(crate) fn forget_old_holds(&mut self, now: LogTime) {
        let is_recent =
            |hold: &Outage| now < grace_end(hold, OUTAGE_AGE_MS_MAX).plus_ms(HOLD_AGE_MS_MAX);
        self.holds.take_if(|GracePeriods(all)| {
            // A change copies the map.
            if !all.values().all(|holds| holds.iter().any(is_recent)) {
                Arc::make_mut(all).retain(|_, holds| holds.iter().any(is_recent));
            }
            all.is_empty()
        });
    }

    /// When a timer on absence expires. It stands still during an outage, and then has at least the grace period left.
    pub fn deadline(&self, since: LogTime, length_ms: u64) -> LogTime {
        self.deadline_as_of(since, length_ms, None)
    }

    fn deadline_as_of(&self, since: LogTime, length_ms: u64, known_at: Option<LogTime>) -> LogTime {
        let known = self.after(since).iter().filter_map(|it| it.as_of(known_at, 0));
        deadline_across(known, since, length_ms)
    }

    /// The same for an escalation. A lockout may last until a person acts, so it must not keep alarms from people.
    pub fn escalation_deadline(&self, since: LogTime, length_ms: u64) -> LogTime {
        let pauses = self.after(since).iter().filter_map(|it| it.without_lockouts());
        deadline_across(pauses, since, length_ms)
    }

    /// Exchanges the parts that seldom change, which are stored apart.
    pub fn swap_lists(&mut self, other: &mut Self) {
        std::mem::swap(&mut self.periods, &mut other.periods);
        std::mem::swap(&mut self.lost, &mut other.lost);
        std::mem::swap(&mut self.holds, &mut other.holds);
    }

    pub fn lost(&self) -> &[Range<LogTime>] {
        self.lost.as_deref().unwrap_or_default()
    }

    pub(crate) fn lose(&mut self, period: Range<LogTime>) {
        cover(self.lost.get_or_insert_default(), period, OUTAGES_MAX);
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

    /// Those that have ended after a time.
    pub fn after(&self, time: LogTime) -> &[Outage] {
        &self.periods[self.periods.partition_point(|outage| outage.end <= time)..]
    }

    /// Notes that the log's time moves.
    pub(crate) fn follow(&mut self, from: LogTime, to: LogTime) {
        let has_paused = self.heard.is_some_and(|heard| to.since_ms(heard) > PAUSE_MS_MAX);
        if to < from {
            self.periods.retain(|outage| outage.end <= to);
            for holds in
                self.holds.iter_mut().flat_map(|all| Arc::make_mut(&mut all.0).values_mut())
            {
                holds.retain(|hold| hold.end <= to);
            }
            self.heard = self.heard.min(Some(to));
        } else if from < to && (has_paused || self.locked_out.is_some()) {
            self.add(from..to);
            if let Some(last) = self.periods.last_mut().filter(|_| !has_paused) {
                last.add_lockout(Some(to.since_ms(from)));
            }
        }
    }

    /// Notes a change that a full disk would have refused, like the messages of devices.
    pub fn hear(&mut self, at: LogTime) {
        self.heard = self.heard.and(Some(at));
        self.periods.retain(|outage| at.since_ms(outage.end) <= OUTAGE_AGE_MS_MAX);
    }

    pub(crate) fn add(&mut self, outage: Range<LogTime>) {
        append(&mut self.periods, outage, OUTAGES_MAX);
    }
}

fn deadline_across(
    outages: impl Iterator<Item = Outage>,
    since: LogTime,
    length_ms: u64,
) -> LogTime {
    let (mut due, mut graces) = (since.plus_ms(length_ms), 0);
    for outage in outages.filter(|it| since < it.end) {
        let start = outage.start.max(since);
        if due <= start {
            break;
        }
        due = due.plus_ms(outage.end.since_ms(start).min(outage.unheard_ms())).max(outage.end);
        if graces < GRACES_MAX && due < grace_end(&outage, length_ms) {
            (due, graces) = (grace_end(&outage, length_ms), graces + 1);
        }
    }
    due
}

fn append(periods: &mut Vec<Outage>, outage: Range<LogTime>, count_max: usize) {
    match periods.last_mut() {
        Some(last) if last.end >= outage.start => last.end = outage.end,
        Some(_) | None => periods.push(outage.into()),
    }
    shorten(periods, count_max);
}

/// Forgetting an outage would let running timers expire at once. So the two neighbours that span the least time are merged.
/// No timer expires within a merged outage, so the newer half of the list stays exact.
fn shorten(periods: &mut Vec<Outage>, count_max: usize) {
    let span = |place: &usize| periods[*place].end.since_ms(periods[place - 1].start);
    if periods.len() > count_max
        && let Some(place) = (1..=count_max / 2).min_by_key(span)
    {
        let later = periods.remove(place);
        let earlier = &mut periods[place - 1];
        let between_ms = later.start.since_ms(earlier.end);
        earlier.heard_ms =
            earlier.heard_ms.saturating_add(between_ms).saturating_add(later.heard_ms);
        earlier.end = later.end;
        earlier.add_lockout(later.lockout_ms);
    }
}

/// Adds a period to disjoint, ascending ones. Beyond `count_max`, the two closest ones are joined.
pub fn cover(all: &mut Vec<Range<LogTime>>, mut new: Range<LogTime>, count_max: usize) {
    let from = all.partition_point(|it| it.end < new.start);
    let until = all.partition_point(|it| it.start <= new.end).max(from);
    for old in all.drain(from..until) {
        new = new.start.min(old.start)..new.end.max(old.end);
    }
    all.insert(from, new);
    let gap = |place: &usize| all[*place].start.since_ms(all[*place - 1].end);
    if all.len() > count_max
        && let Some(place) = (1..all.len()).min_by_key(gap)
    {
        all[place - 1].end = all.remove(place).end;
    }
}

fn grace_end(outage: &Outage, length_ms: u64) -> LogTime {
    let grace_ms = outage.unheard_ms().saturating_mul(GRACE_FACTOR);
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
        let needless_first = [(100, 110), (160, 160), (210, 210), (260, 260), (310, 310)];
        assert_eq!(deadline(60, &needless_first), 320, "only a grace period that helps counts");
        let crash_loop: Vec<_> = (2..50).map(|minute| (minute * 60, minute * 60 + 59)).collect();
        assert!(deadline(60, &crash_loop) > 3_000);
    }

    #[test]
    fn holds_reach_into_an_outage_and_are_forgotten() {
        let family = |number: u32| FamilyHash::of(&format!("pump-{number}").parse().unwrap());
        let mut outages = Outages::default();
        outages.hold(family(0), time(150));
        let due = |all: &Outages, number: u32| all.of(family(number)).deadline(time(100), 60_000);
        assert_eq!([due(&outages, 0), due(&outages, 99)], [time(215), time(160)]);
        outages.add(time(200)..time(300));
        outages.forget_old_holds(time(3_814));
        assert_eq!([due(&outages, 0), due(&outages, 99)], [time(360), time(160)]);
        outages.forget_old_holds(time(3_815));
        assert_eq!(outages.holds, None);
    }

    #[test]
    fn many_holds_excuse_no_other_device_and_their_lists_stay_short() {
        let family = |id: &str| FamilyHash::of(&id.parse().unwrap());
        let quiet = family("quiet");
        let many = (0..500).map(|number: u32| family(&format!("pump-{number}")));
        let many: Vec<_> = many.filter(|it| *it != quiet).collect();
        let mut outages = Outages::default();
        for minute in 1..=20 {
            for family in &many {
                outages.hold(*family, time(minute * 60));
            }
        }
        let due = |family: FamilyHash| outages.of(family).deadline(time(1_150), 60_000);
        assert_eq!(due(quiet), time(1_210));
        for family in many {
            assert_eq!(due(family), time(1_265));
            assert_eq!(outages.of(family).holds.len(), HOLDS_OF_MANY_MAX);
        }
    }

    #[test]
    fn a_message_may_have_waited_since_the_start_of_its_outage_unless_that_is_merged() {
        let mut outages = Outages::default();
        outages.add(time(100)..time(100));
        outages.add(time(150)..time(160));
        let since = |all: &Outages, at| all.of(family("pump")).held_since(time(at));
        let found = [100, 150, 151, 160, 161].map(|at| since(&outages, at));
        assert_eq!(found, [None, None, Some(time(150)), Some(time(150)), None]);
        outages.add(time(170)..time(180));
        shorten(&mut outages.periods, 2);
        assert_eq!([120, 175].map(|at| since(&outages, at)), [None, Some(time(170))]);
    }

    #[test]
    fn the_time_between_merged_outages_counts_as_silence() {
        let (mut outages, week_s) = (Outages::default(), 7 * 24 * 3_600_u64);
        for hour in 0..24 * 365_u64 {
            let now_s = hour * 3_600 + 10;
            outages.add(time(now_s - 10)..time(now_s));
            outages.hear(time(now_s));
            if let Some(since_s) = now_s.checked_sub(week_s + 3_600) {
                let due = outages.deadline(time(since_s), week_s * 1_000);
                assert!(time(since_s + week_s + 1_680) <= due && due < time(now_s), "{hour}");
            }
        }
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
        outages.locked_out = None;
        assert_eq!(outages.escalation_deadline(time(20), 60_000), time(80), "nor after its end");
    }

    #[test]
    fn a_pause_before_a_lockout_still_delays_an_escalation() {
        let mut outages = Outages { heard: Some(time(10)), ..Outages::default() };
        outages.follow(time(10), time(100));
        outages.locked_out = Some(time(100));
        for second in 100..200 {
            outages.hear(time(second));
            outages.follow(time(second), time(second + 1));
        }
        assert_eq!(outages.deadline(time(0), 60_000), time(260));
        assert_eq!(outages.escalation_deadline(time(0), 60_000), time(160));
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
        assert_eq!(outages.periods.pop(), Some(Outage::from(time(103)..time(200))));
        outages.follow(time(202), time(9_000));
        outages.hear(time(9_000));
        outages.follow(time(9_000), time(210));
        assert_eq!(outages, Outages { heard: Some(time(210)), ..Outages::default() });
    }

    fn family(id: &str) -> FamilyHash {
        FamilyHash::of(&id.parse().unwrap())
    }

    /// The family `pump` is held back for five seconds from each of these on.
    fn held(seconds: &[u64]) -> Outages {
        let mut outages = Outages::default();
        for second in seconds {
            outages.hold(family("pump"), time(*second));
        }
        outages
    }

    #[test]
    fn a_hold_affects_only_timers_that_expire_after_its_start_and_three_times_at_most() {
        let due = |all: &Outages, id: &str, since, length_s: u64| {
            all.of(family(id)).deadline(time(since), length_s * 1_000).get() / 1_000
        };
        let once = held(&[150]);
        let of = |id| [49, 50, 51, 55, 56].map(|length_s| due(&once, id, 100, length_s));
        assert_eq!(of("quiet"), [149, 150, 151, 155, 156]);
        assert_eq!(of("pump"), [149, 150, 206, 210, 211]);
        assert_eq!(due(&once, "pump", 152, 0), 152, "a timer without a length does not wait");
        assert_eq!(due(&held(&[150, 210, 270, 330, 390]), "pump", 100, 60), 335);
    }

    #[test]
    fn silence_follows_the_watermark_and_allows_for_what_was_known_of_a_hold() {
        let outages = held(&[150, 155]);
        assert_eq!(outages.of(family("quiet")).silence_deadline(time(100), 50_000), time(160));
        let pump = outages.of(family("pump"));
        assert_eq!(pump.silence_deadline(time(100), 50_000), time(220));
        let as_of = |at| pump.silence_deadline_as_of(time(100), 50_000, Some(time(at)));
        assert_eq!([149, 150, 152, 160, 161].map(as_of), [160, 160, 217, 220, 220].map(time));
    }

    #[test]
    fn a_count_is_in_doubt_from_the_start_of_a_hold_to_the_end_of_its_grace_period() {
        let outages = held(&[150, 155]);
        let pump = outages.of(family("pump"));
        for (at, since, until) in [
            (149, None, None),
            (150, None, None),
            (151, Some(150), Some(190)),
            (160, None, Some(190)),
            (190, None, None),
            (191, None, None),
        ] {
            assert_eq!(pump.held_since(time(at)), since.map(time), "{at}");
            assert_eq!(pump.doubt_until(time(at), 30_000), until.map(time), "{at}");
        }
    }

    #[test]
    fn the_lists_of_holds_get_shorter_with_the_65th_family() {
        for (families, kept) in [(1, 32), (64, 32), (65, 8)] {
            let mut outages = held(&[0]);
            for number in 1..families {
                outages.hold(family(&format!("fan-{number}")), time(0));
            }
            for minute in 1..40 {
                outages.hold(family("pump"), time(minute * 60));
            }
            assert_eq!(outages.of(family("pump")).holds.len(), kept, "{families}");
        }
    }

    #[test]
    fn a_full_list_merges_the_closest_neighbours_of_its_older_half() {
        let outage = |start, end| Outage::from(time(start)..time(end));
        let mut periods = Vec::new();
        for start in [0, 100, 110, 200, 202] {
            append(&mut periods, time(start)..time(start + 1), 4);
        }
        let merged = Outage { heard_ms: 9_000, ..outage(100, 111) };
        assert_eq!(periods, [outage(0, 1), merged, outage(200, 201), outage(202, 203)]);
    }

    #[test]
    fn covering_joins_periods_that_touch_and_the_closest_ones_of_too_many() {
        let ranges = |all: &[(u64, u64)]| -> Vec<_> {
            all.iter().map(|it| time(it.0)..time(it.1)).collect()
        };
        for ((start, end), expected) in [
            ((20, 50), vec![(10, 60)]),
            ((55, 70), vec![(10, 20), (50, 70)]),
            ((30, 40), vec![(10, 20), (30, 40), (50, 60)]),
        ] {
            let mut all = ranges(&[(10, 20), (50, 60)]);
            cover(&mut all, time(start)..time(end), 3);
            assert_eq!(all, ranges(&expected));
        }
        let mut all = ranges(&[(10, 20), (50, 60), (90, 95)]);
        cover(&mut all, time(61)..time(70), 3);
        assert_eq!(all, ranges(&[(10, 20), (50, 70), (90, 95)]));
    }

    #[test]
    fn a_pause_of_more_than_five_seconds_is_an_outage_for_thirty_days() {
        for (pause_ms, age_ms, count) in
            [(5_000, 0, 0), (5_001, 2_592_000_000, 1), (5_001, 2_592_000_001, 0)]
        {
            let mut outages = Outages { heard: Some(time(0)), ..Outages::default() };
            outages.follow(time(0), LogTime::new(pause_ms));
            outages.hear(LogTime::new(pause_ms + age_ms));
            assert_eq!(outages.periods.len(), count, "{pause_ms} {age_ms}");
        }
    }

    #[test]
    fn time_that_stands_still_changes_nothing_and_time_that_goes_back_drops_later_holds() {
        let before = Outages { locked_out: Some(time(0)), ..held(&[100, 200]) };
        let mut outages = before.clone();
        outages.follow(time(200), time(200));
        assert_eq!(outages, before);
        outages.follow(time(200), time(105));
        assert_eq!(outages.holds, held(&[100]).holds);
    }

    #[test]
    fn the_lists_are_stored_apart_and_come_back_whole() {
        let mut whole = Outages { heard: Some(time(9)), ..held(&[1]) };
        whole.add(time(2)..time(3));
        whole.lose(time(4)..time(5));
        assert_eq!(whole.lost(), std::slice::from_ref(&(time(4)..time(5))));
        let (mut rest, mut lists) = (whole.clone(), Outages::default());
        rest.swap_lists(&mut lists);
        assert_eq!(rest, Outages { heard: whole.heard, ..Outages::default() });
        rest.swap_lists(&mut minicbor::decode(&minicbor::to_vec(&lists).unwrap()).unwrap());
        assert_eq!(rest, whole);
        let by_family = BTreeMap::from([(family("pump"), whole.periods)]);
        assert_eq!(
            format!("{:?}", GracePeriods::from(by_family.clone())),
            format!("{by_family:?}")
        );
    }
}
