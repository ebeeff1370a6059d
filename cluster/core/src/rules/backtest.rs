//! Back-tests: what a rule would have done with stored samples, if each had arrived on time.
//!
//! A [`Backtester`] has the evaluator of the live [`Engine`](super::Engine), but keeps the time of each device apart. It takes samples in
//! the order of arrival, which for most devices is that of time. The others are tested again from [`Sorted`] samples.
//! As with a new rule, samples before the test are read, too.
//! The time at which a sample was received only decides which outages and holds postpone `for` and `changed`, as in the live rule.
//! Those that began later postpone nothing in the pause before that sample.

pub mod explanation;
mod held;
pub mod standing;

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::sync::Arc;

use self::explanation::Recorder;
use super::decision::{Steps, spend};
use super::instance::Instance;
use super::version::{Version, signals};
use super::{Needs, Timing, Transition};
use crate::alarm::evidence::Values;
use crate::alarm::{BUDGET_DELAY_MS, Spending};
use crate::definitions::{Rule, Share, Zones};
use crate::ids::{DeviceId, Etag, FamilyHash, LogTime};
use crate::outages::Outages;
use crate::query::Scope;
use crate::query::budget::OverBudget;
use crate::query::fleet::Row;
use crate::query::holds::HoldsByType;
use crate::query::rule_condition::{Condition, Given};
use crate::query::signal::{Extract, Signal};
use crate::readings::Reading;
use crate::refusal::Refusal;

/// Alarms that a report names. All are counted.
pub const ALARMS_MAX: usize = 10_000;
/// The memory for the samples of one device that are sorted: about two million with one reading.
const SORTED_BYTES_MAX: usize = 192 * 1024 * 1024;
/// Samples with the same time among which a repeat is looked for. The limit keeps the search short if a clock stands still.
pub(super) const SAME_TIME_MAX: usize = 64;

#[derive(Debug)]
pub struct Backtester {
    version: Version,
    since: LogTime,
    /// Later samples do not count.
    until: LogTime,
    /// Of the devices that have left.
    report: Backtest,
    /// The alarms that are named, also by devices that have not left.
    named: usize,
    /// For how long a defined condition stays so without a sample.
    defined_ms_max: u64,
    /// A device for which a condition was over its budget.
    over_budget: Option<DeviceId>,
    /// Only a test that explains one device has it.
    recorder: Option<Box<Recorder>>,
}

/// A device during a back-test.
#[derive(Debug)]
pub struct TestedDevice {
    id: DeviceId,
    instance: Instance,
    /// Since when it is watched.
    met: LogTime,
    /// It may have been disabled or deleted until then.
    enabled: Option<LogTime>,
    now: LogTime,
    /// The test has not begun yet: the rule only remembers.
    is_replay: bool,
    order: Order,
    /// Its last sample came after a newer one.
    is_behind: bool,
    spending: Spending,
    /// Since when the budget delays the action of its active alarm.
    delayed: Option<LogTime>,
    /// The raise of its active alarm has acted.
    has_acted: bool,
    /// When its active alarm was raised.
    active: Option<LogTime>,
    /// The time of the last sample, if the condition was defined then.
    defined_since: Option<LogTime>,
    defined_ms: u64,
    report: Backtest,
    /// The readings that had no value when the test began, although the device was sending.
    unknown: BTreeSet<String>,
    /// Their values from before the look-back.
    earlier: Vec<Reading>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Order {
    Empty,
    Ascending,
    Mixed,
}

/// The report of a back-test.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Backtest {
    /// Samples or events that the rule has looked at, and how many devices have sent them.
    pub items: u64,
    pub devices: u64,
    /// The times of the first and the last of them.
    pub data: Option<(LogTime, LogTime)>,
    /// The time between the first and the last item of each device, summed up, and how much of it the condition was undefined.
    pub data_ms: u64,
    pub undefined_ms: u64,
    /// Its alarms, and how many devices had any.
    pub alarm_count: u64,
    pub alarmed_devices: u64,
    pub longest_ms: u64,
    /// Up to [`ALARMS_MAX`] of them, by time.
    pub alarms: Vec<PastAlarm>,
    /// How often it would have acted on a device, as its budget permits.
    pub actions: u64,
    /// How often its budget would have prevented an action.
    pub over_budget: u64,
    /// How often `onClear` would have followed an action.
    pub clear_actions: u64,
    /// The devices that would have got the actions. Empty: the watched ones.
    pub targets: Vec<DeviceId>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PastAlarm {
    pub device: DeviceId,
    pub raised: LogTime,
    /// `None`: it would still be active.
    pub cleared: Option<LogTime>,
    pub text: String,
    pub values: Values,
}

/// The samples of one device, which are collected in any order.
#[derive(Debug)]
pub struct Sorted {
    signals: Vec<Signal>,
    /// Each with its time, and when it was received.
    samples: Vec<(LogTime, LogTime, Extract)>,
    room_bytes: usize,
}

impl Sorted {
    pub fn new(rule: &Rule) -> Self {
        Self {
            signals: signals([rule].into_iter()),
            samples: Vec::new(),
            room_bytes: SORTED_BYTES_MAX,
        }
    }

    /// Returns whether there was room for it.
    pub fn add(&mut self, sample: &dyn Scope<Signal>, at: LogTime, received: LogTime) -> bool {
        let values = Extract::of(&self.signals, sample);
        let has_room = spend(&mut self.room_bytes, values.bytes());
        self.samples.extend(has_room.then_some((at, received, values)));
        has_room
    }
}

impl TestedDevice {
    fn new(
        id: DeviceId,
        mut instance: Instance,
        version: &Version,
        at: LogTime,
        since: LogTime,
    ) -> Self {
        let is_replay = at < since;
        instance.schedule(version, at, is_replay);
        Self {
            id,
            instance,
            met: at,
            enabled: None,
            now: at,
            is_replay,
            order: Order::Empty,
            is_behind: false,
            spending: Spending::default(),
            delayed: None,
            has_acted: false,
            active: None,
            defined_since: None,
            defined_ms: 0,
            report: Backtest::default(),
            unknown: BTreeSet::new(),
            earlier: Vec::new(),
        }
    }

    /// Whether its samples were not in the order of time. Then it needs [`Backtester::retake`].
    pub fn is_disordered(&self) -> bool {
        self.order == Order::Mixed
    }
}

impl Backtester {
    /// Tests a rule as if it had been switched on at `since`, for this share of its devices.
    pub fn new(rule: &Rule, share: Share, since: LogTime, zones: Zones) -> Self {
        let has_no_gaps = rule.when.notices_silence() || !rule.reads_samples();
        Self {
            version: Version::new(rule, share, zones),
            since,
            until: LogTime::new(u64::MAX),
            report: Backtest::default(),
            named: 0,
            defined_ms_max: if has_no_gaps { u64::MAX } else { rule.stale_ms },
            over_budget: None,
            recorder: None,
        }
    }

    /// The test knows the types of devices. Call it directly after [`Self::new`].
    pub fn with_types(self, types: &Arc<HoldsByType>) -> Self {
        Self { version: self.version.with_types(types), ..self }
    }

    /// The test ignores the samples after a time.
    pub fn ending_at(self, until: LogTime) -> Self {
        Self { until, ..self }
    }

    /// Takes the outages of the shard whose devices come next.
    pub fn set_outages(&mut self, outages: Outages) {
        self.version.outages = outages.into();
    }

    pub fn needs(&self) -> Needs {
        self.version.needs
    }

    /// The earliest time whose samples it needs.
    pub fn looks_back_to(&self) -> LogTime {
        let reach_ms = self.version.rule.conditions().map(Condition::reach_ms).max();
        self.since.minus_ms(reach_ms.unwrap_or_default())
    }

    /// Begins to watch a device at this time. `None`: the rule does not concern it.
    pub fn meet(&mut self, row: Row<'_>, at: LogTime) -> Option<TestedDevice> {
        let concerns = self.version.concerns(row);
        let concerns = concerns.inspect_err(|_| self.over_budget = Some(row.device.id.clone()));
        concerns.ok()?.then(|| {
            let rule = &self.version.rule;
            let mut instance = Instance::begin(0, FamilyHash::of(&row.device.id), rule, None, at);
            instance.read_twin(&self.version, row, at, true);
            // An identity that has never changed was never disabled.
            let matters = row.device.etag != Etag::new(1)
                && rule.conditions().any(Condition::notices_silence);
            let device =
                TestedDevice::new(row.device.id.clone(), instance, &self.version, at, self.since);
            TestedDevice { enabled: matters.then_some(row.device.status_updated), ..device }
        })
    }

    /// Takes the next sample or event of a device. It must not be older than [`Self::looks_back_to`].
    pub fn take(
        &mut self,
        device: &mut TestedDevice,
        sample: &dyn Scope<Signal>,
        at: LogTime,
        received: LogTime,
    ) {
        self.take_sample(device, sample, (at, received), false);
    }

    fn take_sample(
        &mut self,
        device: &mut TestedDevice,
        sample: &dyn Scope<Signal>,
        (at, received): (LogTime, LogTime),
        is_behind: bool,
    ) {
        if at > self.until {
            return;
        }
        if at >= self.since {
            device.report.items += 1;
            device.report.cover((at, at));
        }
        if device.order == Order::Mixed {
            return;
        }
        if !self.version.is_touched(sample) {
            return self.take_other(device, sample, (at, received));
        }
        if at < device.now && device.order == Order::Ascending {
            device.order = Order::Mixed;
            return;
        }
        if at < device.now {
            // Imported or late samples may be older than the device.
            device.report = self.restart(device, at);
        }
        device.order = Order::Ascending;
        // The live rule reviews a backlog that came after the present, and a review knows no outages.
        let is_reviewed = mem::replace(&mut device.is_behind, is_behind) && is_behind;
        self.advance(device, at, Some(if is_reviewed { LogTime::default() } else { received }));
        device.instance.note_sample(at, received);
        let is_defined = self.look(device, Some(sample), at);
        self.count_defined(device, at);
        device.defined_since = is_defined.then_some(at);
    }

    /// Forgets what a device has sent, and takes these samples instead. A sample that the device has repeated counts once.
    pub fn retake(&mut self, device: &mut TestedDevice, mut all: Sorted, twin: Option<Row<'_>>) {
        self.named -= self.restart(device, device.met).alarms.len();
        all.samples.sort_by_key(|(at, ..)| *at);
        // Newest first, so that `pop` follows the order of time.
        let (mut are_behind, mut first_received) = (Vec::new(), LogTime::new(u64::MAX));
        for (at, received, values) in all.samples.iter().rev() {
            are_behind.push(at < received && first_received < *received);
            if self.version.is_touched(&values.with(twin)) {
                first_received = first_received.min(*received);
            }
        }
        for same_time in all.samples.chunk_by(|(one, ..), (next, ..)| one == next) {
            for (place, (at, received, values)) in same_time.iter().enumerate() {
                let is_behind = are_behind.pop() == Some(true);
                let mut earlier = same_time[..place.min(SAME_TIME_MAX)].iter();
                // A sample without its own time is never a repeat.
                if at == received || !earlier.any(|(_, came, other)| came != at && other == values)
                {
                    self.take_sample(device, &values.with(twin), (*at, *received), is_behind);
                }
            }
        }
    }

    /// Returns the report so far.
    fn restart(&self, device: &mut TestedDevice, at: LogTime) -> Backtest {
        let rule = &self.version.rule;
        let (mut fresh, earlier) =
            (device.instance.fresh(rule, at), mem::take(&mut device.earlier));
        if !earlier.is_empty() {
            fresh.seed(&self.version, &earlier, at);
        }
        let fresh = TestedDevice::new(device.id.clone(), fresh, &self.version, at, self.since);
        let fresh = TestedDevice { enabled: device.enabled, earlier, ..fresh };
        mem::replace(device, fresh).report
    }

    /// The device has sent nothing more until this time, which is the end of the test.
    pub fn leave(&mut self, mut device: TestedDevice, at: LogTime) {
        let at = at.max(device.now);
        self.advance(&mut device, at, None);
        end_alarm(&mut device, at);
        if let Some((first, last)) = device.report.data {
            self.count_defined(&mut device, last.next());
            let data_ms = last.next().since_ms(first);
            self.report.cover((first, last));
            self.report.data_ms += data_ms;
            self.report.undefined_ms += data_ms.saturating_sub(device.defined_ms);
        }
        let (all, one) = (&mut self.report, device.report);
        all.items += one.items;
        all.devices += u64::from(one.items > 0);
        all.alarm_count += one.alarm_count;
        all.alarmed_devices += u64::from(one.alarm_count > 0);
        all.longest_ms = all.longest_ms.max(one.longest_ms);
        all.alarms.extend(one.alarms);
        all.actions += one.actions;
        all.over_budget += one.over_budget;
        all.clear_actions += one.clear_actions;
    }

    /// Fails once a condition was over its budget, because the result would be incomplete.
    pub fn check(&self) -> Result<(), Refusal> {
        self.over_budget.as_ref().map_or(Ok(()), |device| Err(OverBudget.at(device)))
    }

    /// The result, after all devices have left.
    pub fn finish(mut self) -> Backtest {
        self.report.alarms.sort_by_key(|alarm| (alarm.raised, alarm.device.clone()));
        self.report.targets = self.version.rule.to.iter().cloned().collect();
        self.report
    }

    fn count_defined(&self, device: &mut TestedDevice, until: LogTime) {
        let lasted_ms = device.defined_since.take().map_or(0, |since| until.since_ms(since));
        device.defined_ms += lasted_ms.min(self.defined_ms_max);
    }

    /// Timers on absence restart after each period in which the device could not send, or whose messages are lost.
    /// Only the outages and holds that had begun before `known_at` postpone a duration.
    fn advance(&mut self, device: &mut TestedDevice, until: LogTime, known_at: Option<LogTime>) {
        let (from, outages) = (device.now, &self.version.outages);
        let has_outages = !outages.periods.is_empty() || outages.holds.is_some();
        let unread_until = outages.lost().iter().rfind(|it| it.start <= from).map(|it| it.end);
        (self.version.known_at, self.version.unread_until) = (known_at, unread_until);
        // Its timer was set with the outages that were known at the previous sample.
        if has_outages && device.instance.due().is_some() {
            device.instance.schedule(&self.version, from, device.is_replay);
        }
        if let Some(enabled) = device.enabled.filter(|at| from < *at && *at <= until) {
            device.instance.restart_timers(&self.version, enabled, device.is_replay);
        }
        for place in 0..self.version.outages.lost().partition_point(|it| it.start <= until) {
            let lost = self.version.outages.lost()[place].clone();
            if from < lost.start {
                self.run_until(device, lost.start);
            }
            self.version.unread_until = Some(lost.end);
            if from < lost.end {
                device.instance.restart_timers(&self.version, lost.end, device.is_replay);
            }
        }
        self.run_until(device, until);
    }

    fn run_until(&mut self, device: &mut TestedDevice, until: LogTime) {
        device.now = until;
        if device.is_replay && until >= self.since {
            self.run_timers(device, self.since);
            device.is_replay = false;
            device.unknown =
                device.instance.unknown(&self.version).filter_map(Signal::reading).collect();
            let mut steps = Steps::default();
            device.instance.go_live(&self.version, self.since, true, &mut steps);
            self.note(device, &mut steps, self.since);
            self.record(device, None, self.since);
        }
        self.run_timers(device, until);
    }

    fn run_timers(&mut self, device: &mut TestedDevice, until: LogTime) {
        while let Some(due) = device.instance.due().filter(|due| *due <= until) {
            self.look(device, None, due);
        }
    }

    /// Returns whether the condition is defined.
    fn look(&mut self, device: &mut TestedDevice, sample: Given<'_>, at: LogTime) -> bool {
        let mut steps = Steps::default();
        // A sample with only the names of `until` leaves `when` as it was.
        steps.is_defined = device.defined_since.is_some();
        if sample.is_some() {
            device.instance.look(&self.version, sample, at, device.is_replay, &mut steps);
        } else {
            device.instance.wake(&self.version, at, device.is_replay, &mut steps);
        }
        if !steps.is_empty() || steps.is_over_budget {
            self.note(device, &mut steps, at);
        }
        self.record(device, sample, at);
        steps.is_defined
    }

    fn note(&mut self, device: &mut TestedDevice, steps: &mut Steps, at: LogTime) {
        if steps.is_over_budget {
            self.over_budget.get_or_insert_with(|| device.id.clone());
        }
        for what in steps.take() {
            if let Transition::Raise { text, values, timing, .. } = what {
                self.raise(device, text, values, at);
                if !matches!(timing, Timing::Late(_)) {
                    self.act(device, at);
                }
            } else if let Transition::Act(_) = what {
                self.act(device, at);
            } else if let Transition::ActOnClear(_) = what {
                device.report.clear_actions += u64::from(mem::take(&mut device.has_acted));
            } else if let Transition::Clear(_) = what {
                end_delay(device, at);
                if let Some(alarm) = end_alarm(device, at) {
                    alarm.cleared = Some(at);
                }
            }
        }
    }

    fn act(&self, device: &mut TestedDevice, at: LogTime) {
        let (rule, report) = (&self.version.rule, &mut device.report);
        if rule.acts() {
            device.has_acted = device.spending.spend(rule.at_most, at) || rule.is_paced();
            device.delayed = (!device.has_acted && rule.on_clear.is_some()).then_some(at);
            let acts = device.has_acted || device.delayed.is_some();
            *(if acts { &mut report.actions } else { &mut report.over_budget }) += 1;
        }
    }

    fn raise(&mut self, device: &mut TestedDevice, text: String, values: Values, at: LogTime) {
        let (rule, report) = (&self.version.rule, &mut device.report);
        report.alarm_count += 1;
        device.active = (!rule.is_per_event).then_some(at);
        if self.named < ALARMS_MAX {
            self.named += 1;
            let (device, cleared) = (device.id.clone(), rule.is_per_event.then_some(at));
            report.alarms.push(PastAlarm { device, raised: at, cleared, text, values });
        }
    }
}

/// A raise that the budget delays has acted, unless its alarm ends during the delay.
fn end_delay(device: &mut TestedDevice, at: LogTime) {
    let Some(raised) = device.delayed.take() else { return };
    device.has_acted = at.since_ms(raised) >= BUDGET_DELAY_MS;
    if !device.has_acted {
        device.report.actions = device.report.actions.saturating_sub(1);
        device.report.over_budget += 1;
    }
}

/// Returns the alarm, if the report names it.
fn end_alarm(device: &mut TestedDevice, at: LogTime) -> Option<&mut PastAlarm> {
    let (raised, report) = (device.active.take()?, &mut device.report);
    report.longest_ms = report.longest_ms.max(at.since_ms(raised));
    report.alarms.last_mut().filter(|alarm| alarm.cleared.is_none())
}

impl Backtest {
    fn cover(&mut self, (from, until): (LogTime, LogTime)) {
        let (first, last) = self.data.unwrap_or((from, until));
        self.data = Some((first.min(from), last.max(until)));
    }

    /// Its alarms during which the other test had none for the same device. `None`: one of the two has more than it names.
    pub fn without(&self, other: &Self) -> Option<Vec<PastAlarm>> {
        if self.alarm_count.max(other.alarm_count) > ALARMS_MAX as u64 {
            return None;
        }
        let end = |alarm: &PastAlarm| {
            alarm.cleared.map_or(LogTime::new(u64::MAX), |end| end.max(alarm.raised.next()))
        };
        let ends: BTreeMap<_, _> =
            other.alarms.iter().map(|alarm| ((&alarm.device, alarm.raised), end(alarm))).collect();
        // The alarms of one device follow each other, so only the last one that begins in time can overlap.
        let is_alone = |alarm: &&PastAlarm| {
            let earlier = (&alarm.device, LogTime::default())..(&alarm.device, end(alarm));
            ends.range(earlier).next_back().is_none_or(|(_, end)| *end <= alarm.raised)
        };
        Some(self.alarms.iter().filter(is_alone).cloned().collect())
    }
}
