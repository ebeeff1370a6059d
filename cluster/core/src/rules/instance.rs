//! One rule on one device: its state, the phase of its alarm, and the transitions that samples and timers cause.
//!
//! Windows run on the time of the device, and timers on that of the log. The lag of the latest sample converts one into the other.

mod arrival;
mod expiry;
mod freshness;
mod present;
mod verdict;

use std::sync::Arc;

pub(super) use self::arrival::Arrival;
use super::age::Age;
use super::decision::{Steps, Timing, Transition};
use super::timeline::{Disorder, Timeline, Wait, is_late, lag_s};
use super::version::Version;
use crate::alarm::evidence::Values;
use crate::alarm::{Alarm, Escalation, Response};
use crate::definitions::{Rule, placeholders};
use crate::ids::{Etag, FamilyHash, LogTime, Offset};
use crate::operations::Trigger;
use crate::query::rule_condition::{Condition, Given, Memory};
use crate::query::window::{Moment, State};
use crate::run::Remembered;

const MINUTE_MS: u64 = 60_000;

/// The state of one rule on one device. There is one for each pair, so it must stay small.
#[derive(Debug)]
pub(super) struct Instance {
    /// Those of `when`, then those of `until`.
    states: Box<[State]>,
    rare: Option<Box<Rare>>,
    /// When to evaluate it again, in the time of the log.
    due: PackedTime,
    family: FamilyHash,
    /// As in [`Timeline`].
    latest: LogTime,
    lag_s: i32,
    /// The index of its rule.
    place: u16,
    phase: Phase,
    pub(super) progress: Progress,
}

/// A time in six bytes. Zero means never, and so does a time after the year 10,000 that does not fit.
#[derive(Debug, Clone, Copy, Default)]
struct PackedTime([u8; 6]);

impl PackedTime {
    fn new(time: LogTime) -> Self {
        if let [low @ .., 0, 0] = time.get().to_le_bytes() { Self(low) } else { Self::default() }
    }

    fn get(self) -> Option<LogTime> {
        let mut bytes = [0; 8];
        bytes[..6].copy_from_slice(&self.0);
        let ms = u64::from_le_bytes(bytes);
        (ms > 0).then(|| LogTime::new(ms))
    }
}

/// The state that most instances do not need.
#[derive(Debug, Default, PartialEq)]
struct Rare {
    /// When the alarm was raised or de-escalated, if the rule escalates. Without an active alarm: the same for a returned one.
    since: Option<LogTime>,
    /// The actions of a late raise, or of a late clear.
    wait: Option<Wait>,
    /// The sample that has caused them. Without them: the last sample while `for` counts.
    trigger: Option<Box<Trigger>>,
    /// The last values while `for` counts, for the alarm that its timer raises.
    values: Values,
    /// The device's own time zone, if the rule's schedule asks for it.
    zone: Option<Box<str>>,
    /// The index of the device's type, if that changes how the rule's values hold.
    kind: Option<u16>,
    disorder: Disorder,
    /// The lag of the latest sample in a back-test. It moves no timer there, but it decides which outages concern a duration.
    tested_lag_s: i32,
}

/// Which items of the device it has seen.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Progress {
    None,
    Reading,
    /// Its memory was saved, and includes all items up to there.
    Restored,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    Normal,
    /// The condition may hold outside of the schedule. It is evaluated each minute.
    Muted,
    Raised,
    Escalated,
    Deescalated,
}

impl Instance {
    pub(super) fn begin(
        place: usize,
        family: FamilyHash,
        rule: &Rule,
        known: Option<&Alarm>,
        at: LogTime,
    ) -> Self {
        let mut instance = Self {
            states: rule.conditions().flat_map(|condition| condition.begin(at)).collect(),
            rare: None,
            due: PackedTime::default(),
            family,
            latest: LogTime::default(),
            lag_s: 0,
            place: place as u16,
            phase: if rule.schedule.is_some() { Phase::Muted } else { Phase::Normal },
            progress: Progress::None,
        };
        if let Some(alarm) = known.filter(|alarm| alarm.is_active) {
            let (phase, since) = match alarm.escalation {
                Escalation::None => (Phase::Raised, alarm.noticed()),
                Escalation::From(_) => (Phase::Escalated, alarm.noticed()),
                Escalation::Ended(at) => (Phase::Deescalated, at),
            };
            instance.enter(rule, phase, since);
            if alarm.response == Response::Waiting || lacks_holds(rule, alarm) {
                instance.rare().wait = Some(Wait::resumed(at));
            }
        } else if known.is_some_and(|alarm| {
            alarm.pending_clear.is_some() || alarm.is_withheld.is_some() && rule.on_clear.is_some()
        }) {
            instance.rare().wait = Some(Wait::resumed(at));
        }
        if let Some(alarm) = known {
            instance.await_person(rule, alarm);
        }
        if instance.is_waiting() && known.is_some_and(|it| freshness::may_be_stale(rule, it, at)) {
            instance.set_age(Age::STALE);
        }
        instance
    }

    /// Returns whether the alarm has returned, and will be escalated unless a person acknowledges it.
    pub(super) fn await_person(&mut self, rule: &Rule, alarm: &Alarm) -> bool {
        let escalates = !self.is_raised()
            && alarm.is_returned()
            && rule.escalation.is_some_and(|(_, severity)| alarm.escalates_to(severity));
        if escalates {
            self.rare().since = Some(alarm.noticed());
        }
        escalates
    }

    /// An instance for the same rule and device that knows only the twin.
    pub(super) fn fresh(&self, rule: &Rule, at: LogTime) -> Self {
        let mut fresh = Self::begin(self.place(), self.family, rule, None, at);
        fresh.set_zone(self.zone());
        fresh.set_kind(self.kind());
        let of_twin = rule.conditions().flat_map(Condition::twin_places);
        for (place, _) in of_twin.enumerate().filter(|(_, is_of_twin)| *is_of_twin) {
            fresh.states[place].clone_from(&self.states[place]);
        }
        fresh
    }

    /// A replay has found that the rule concerns the device only from `at` on. A waiting `onClear` and an escalation stay,
    /// because they come from the committed alarm.
    pub(super) fn replay_from(&mut self, version: &Version, at: LogTime) {
        let (wait, age) = (self.rare.as_ref().and_then(|rare| rare.wait), self.age());
        let since = self.rare.as_ref().and_then(|rare| rare.since);
        *self = self.fresh(&version.rule, at);
        self.rare().since = since;
        if wait.is_some() {
            self.rare().wait = wait;
            self.set_age(age);
        }
        self.schedule(version, at, true);
    }

    fn zone(&self) -> Option<&str> {
        self.rare.as_ref()?.zone.as_deref()
    }

    fn set_zone(&mut self, zone: Option<&str>) {
        if self.zone() != zone {
            self.rare().zone = zone.map(Box::from);
        }
    }

    fn rare(&mut self) -> &mut Rare {
        self.rare.get_or_insert_default()
    }

    pub(super) fn place(&self) -> usize {
        self.place.into()
    }

    pub(super) fn is_raised(&self) -> bool {
        !matches!(self.phase, Phase::Normal | Phase::Muted)
    }

    /// Whether it has an active alarm, or an `onClear` that waits.
    pub(super) fn is_unfinished(&self) -> bool {
        self.is_raised() || self.is_waiting()
    }

    pub(super) fn is_waiting(&self) -> bool {
        self.rare.as_ref().is_some_and(|rare| rare.wait.is_some())
    }

    /// Whether an action waits for a time, and not for a fresh sample.
    pub(super) fn is_delayed(&self) -> bool {
        self.rare.as_ref().and_then(|rare| rare.wait).is_some_and(|wait| !wait.is_withheld)
    }

    /// When to evaluate it again, even if no message comes.
    pub(super) fn due(&self) -> Option<LogTime> {
        self.due.get()
    }

    /// Whether its conditions have functions over time, or keep latest values.
    fn remembers(&self) -> bool {
        !self.states.is_empty()
    }

    /// Whether it has a memory, but has seen no item.
    pub(super) fn is_blank(&self) -> bool {
        self.progress == Progress::None && self.remembers()
    }

    /// A copy of the states that may depend on the twin.
    #[inline]
    pub(super) fn twin_states(&self, version: &Version) -> Vec<State> {
        version.twin_states.iter().map(|index| self.states[*index].clone()).collect()
    }

    #[inline]
    pub(super) fn has_twin_states(&self, version: &Version, states: &[State]) -> bool {
        version.twin_states.iter().zip(states).all(|(index, state)| self.states[*index] == *state)
    }

    fn disorder(&self) -> Option<&Disorder> {
        self.rare.as_ref().map(|rare| &rare.disorder).filter(|it| **it != Disorder::default())
    }

    /// Whether the next leader needs its state. The time of the latest sample alone is not saved: the stream has it.
    /// While an action waits, the state tells whether its samples are fresh.
    #[inline]
    pub(super) fn is_worth_saving(&self) -> bool {
        self.remembers() || self.disorder().is_some() || self.is_waiting()
    }

    /// Its state. It has seen the items of its device before `through`, and the engine has advanced to `at`.
    pub(super) fn save(&self, rule: &Rule, etag: Etag, through: Offset, at: LogTime) -> Remembered {
        let (when, until) = self.states.split_at(rule.when.memory_len());
        let (when, until) = (Memory(when.to_vec()), Memory(until.to_vec()));
        let through = if self.progress == Progress::None { Offset::default() } else { through };
        let timeline =
            Timeline { latest: self.latest, lag_s: self.lag_s, disorder: self.disorder().cloned() };
        let timeline = (self.progress != Progress::None).then_some(timeline);
        Remembered { rule: etag, through, at, when, until, timeline }
    }

    /// Continues with a state that was saved. It lacks the latest values if they did not fit.
    pub(super) fn remember(&mut self, rule: &Rule, saved: &Remembered) {
        let (when, until) = self.states.split_at_mut(rule.when.memory_len());
        let pairs = when.iter_mut().zip(&saved.when.0).chain(until.iter_mut().zip(&saved.until.0));
        for (state, saved) in pairs {
            state.clone_from(saved);
        }
        if let Some(Timeline { latest, lag_s, disorder }) = &saved.timeline {
            (self.latest, self.lag_s) = (*latest, *lag_s);
            if disorder.is_some() || self.rare.is_some() {
                self.rare().disorder = disorder.clone().unwrap_or_default();
            }
            // The first feature level saves no age.
            let is_stale = u64::try_from(*lag_s).is_ok_and(|it| it * 1_000 > rule.stale_ms);
            if is_stale && rule.acts() && self.age() == Age::default() {
                self.set_age(Age::STALE);
            }
        }
        if saved.through > Offset::default() {
            self.progress = Progress::Restored;
        }
    }

    /// The time of the log was wrong and has gone back to `at`.
    pub(super) fn begin_anew(&mut self, version: &Version, at: LogTime, is_replay: bool) {
        let (former, moment) = (self.latest, Moment { holds: self.holds(version), ..at.into() });
        self.change(&version.rule, |condition, states| {
            condition.begin_anew(states, former, moment);
        });
        (self.latest, self.lag_s) = (LogTime::default(), 0);
        if let Some(rare) = &mut self.rare {
            rare.since = rare.since.map(|since| since.min(at));
            rare.wait = rare.wait.map(|_| Wait::resumed(at));
            rare.disorder.reset();
        }
        self.schedule(version, at, is_replay);
    }

    /// The device's past is hidden from `at` on. An active alarm stays, and so does the silence that has raised it.
    pub(super) fn forget(&mut self, version: &Version, at: LogTime, is_replay: bool) {
        let is_raised = self.is_raised();
        let blanks = version.rule.conditions().flat_map(|condition| condition.begin(at));
        for (state, blank) in self.states.iter_mut().zip(blanks) {
            if !(is_raised && matches!(state, State::Seen(_) | State::Silent(_))) {
                *state = blank;
            }
        }
        (self.latest, self.lag_s, self.progress) = (LogTime::default(), 0, Progress::None);
        if let Some(rare) = &mut self.rare {
            rare.trigger = None;
            rare.disorder.reset();
            rare.values.clear();
        }
        self.schedule(version, at, is_replay);
    }

    /// What the device has sent until `at` is unknown, so no absence has lasted. An active alarm on silence is evidence, and stays.
    pub(super) fn restart_timers(&mut self, version: &Version, at: LogTime, is_replay: bool) {
        if !self.remembers() || self.is_raised() && version.rule.when.notices_silence() {
            return;
        }
        for state in &mut self.states {
            if let State::Seen(last) | State::Silent(last) = *state {
                *state = State::Seen(at.max(last));
            } else if state.is_holding() {
                *state = State::Unknown;
            } else if matches!(state, State::Constant { .. } | State::Steady { .. }) {
                *state = State::Constant { value: None, since: at, is_changed: false };
            }
        }
        self.schedule(version, at, is_replay);
    }

    /// A replay has found a silence that has no alarm, so the rule may not have concerned the device before. It counts from `at`.
    fn restart_unnoticed_silence(&mut self, version: &Version, at: LogTime) {
        let (rule, moment) = (&version.rule, self.moment(version, at));
        // `until` can have cleared the alarm of a silence that continues.
        if rule.devices.is_some()
            && rule.until.is_none()
            && self.phase == Phase::Normal
            && rule.when.is_silent(&self.states, moment)
            && self.evaluate(rule, None, moment, &mut Steps::default()).0 == Some(true)
        {
            for state in &mut self.states {
                if matches!(state, State::Seen(_) | State::Silent(_)) {
                    *state = State::Seen(at);
                }
            }
        }
    }

    fn change(&mut self, rule: &Rule, mut change: impl FnMut(&Condition, &mut [State])) {
        if !self.remembers() {
            return;
        }
        let (of_when, of_until) = self.states.split_at_mut(rule.when.memory_len());
        change(&rule.when, of_when);
        if let Some(until) = &rule.until {
            change(until, of_until);
        }
    }

    /// The time of the device at a time of the log.
    fn time_at(&self, now: LogTime) -> LogTime {
        shifted(now, -i64::from(self.lag_s)).max(self.latest)
    }

    fn moment<'v>(&self, version: &'v Version, now: LogTime) -> Moment<'v> {
        let time = self.time_at(now);
        let lag_s = self.lag_s + self.rare.as_ref().map_or(0, |rare| rare.tested_lag_s);
        let (latest, outages) = (self.latest, version.outages.of(self.family));
        let (measured, known_at, unread_until) = (time, version.known_at, version.unread_until);
        let (received, holds, has_new_tags) = (now, self.holds(version), false);
        Moment {
            time,
            measured,
            received,
            latest,
            lag_s,
            outages,
            known_at,
            unread_until,
            holds,
            has_new_tags,
        }
    }

    /// Notes the times of the sample that a back-test shows next.
    pub(super) fn note_sample(&mut self, at: LogTime, received: LogTime) {
        self.latest = at;
        let lag_s = if self.remembers() { lag_s(at, received) } else { 0 };
        if lag_s != 0 || self.rare.is_some() {
            self.rare().tested_lag_s = lag_s;
        }
    }

    /// Takes a sample. `at` is the time of both the log and the device, as in a back-test.
    pub(super) fn look(
        &mut self,
        version: &Version,
        message: Given<'_>,
        at: LogTime,
        is_replay: bool,
        steps: &mut Steps,
    ) {
        self.step(version, message, self.moment(version, at), is_replay, steps);
        self.schedule(version, at, is_replay);
    }

    /// Lets the actions of an active alarm, or the `onClear` of an ended one, wait, unless they do already.
    pub(super) fn postpone(&mut self, due: LogTime, trigger: Option<Box<Trigger>>) {
        if self.rare().wait.is_none() {
            let rare = self.rare();
            (rare.wait, rare.trigger) = (Some(Wait::until(due)), trigger);
        }
    }

    fn is_outside_hours(&self, version: &Version, time: LogTime) -> bool {
        let schedule = version.rule.schedule.as_ref();
        schedule.is_some_and(|it| !it.is_open(version.zones, self.zone(), time))
    }

    /// Whether a schedule can change its phase at the next minute.
    fn awaits_minute(&self, rule: &Rule) -> bool {
        self.phase == Phase::Muted || self.is_raised() && rule.follows_hours()
    }

    /// Moves an overdue timer of a rule that follows its hours to the present minute, so that it sends only the present state after
    /// an outage. Returns whether it has moved.
    pub(super) fn skip_minutes(&mut self, rule: &Rule, now: LogTime) -> bool {
        let is_moved = rule.follows_hours() && self.due().is_some_and(|due| due < minute_of(now));
        if is_moved {
            self.due = PackedTime::new(minute_of(now));
        }
        is_moved
    }

    /// Its timer is due.
    pub(super) fn wake(
        &mut self,
        version: &Version,
        now: LogTime,
        is_replay: bool,
        steps: &mut Steps,
    ) {
        let moment = self.moment(version, now);
        self.step(version, None, moment, is_replay, steps);
        let (place, is_raised) = (self.place(), self.is_raised());
        let lacks_evidence = self.withholds(version, is_raised, moment);
        let is_due = |wait: &mut Wait| !is_replay && !wait.is_withheld && wait.due <= now;
        let escalates = !is_raised && self.escalation_due(version).is_some_and(|due| due <= now);
        if let Some(rare) = &mut self.rare {
            if let Some((_, severity)) = version.rule.escalation.filter(|_| escalates && !is_replay)
            {
                rare.since = None;
                steps.push(Transition::EscalateReturned(severity));
            }
            if let Some(wait) = &mut rare.wait {
                wait.due = wait.due.max(version.acts_from);
                if lacks_evidence && is_due(wait) {
                    wait.is_withheld = true;
                    steps.push(Transition::Withhold);
                }
            }
            if rare.wait.take_if(is_due).is_some() {
                let act = if is_raised { Transition::Act } else { Transition::ActOnClear };
                steps.push(act(Arc::clone(&version.rule)));
                steps.trigger = rare.trigger.take();
            }
            let ended = rare.disorder.backlog.take_if(|stretch| stretch.due() <= now);
            if let Some(stretch) = ended.filter(|_| !is_replay) {
                steps.push(Transition::Backlog { place, stretch: Box::new(stretch) });
            }
        }
        self.schedule(version, now, is_replay);
    }

    /// Ends a replay. A new rule decides from its memory alone, because a condition may have lasted long enough already.
    pub(super) fn go_live(
        &mut self,
        version: &Version,
        now: LogTime,
        is_new: bool,
        steps: &mut Steps,
    ) {
        if let Some(rare) = &mut self.rare {
            rare.wait = rare.wait.map(|_| Wait::resumed(now));
        }
        if is_new && self.remembers() {
            let is_silent = version.rule.when.is_silent(&self.states, self.moment(version, now));
            self.decide(version, None, self.moment(version, now), is_silent, steps);
        } else {
            self.restart_unnoticed_silence(version, now);
        }
        self.schedule(version, now, false);
    }

    fn step(
        &mut self,
        version: &Version,
        message: Given<'_>,
        moment: Moment<'_>,
        is_replay: bool,
        steps: &mut Steps,
    ) {
        self.step_with(version, message, moment, is_replay, steps, |_| {});
    }

    /// `note` sees the instance after its memory has taken the sample, and before it decides.
    fn step_with(
        &mut self,
        version: &Version,
        message: Given<'_>,
        moment: Moment<'_>,
        is_replay: bool,
        steps: &mut Steps,
        note: impl FnOnce(&mut Self),
    ) {
        let was_silent = version.rule.when.is_silent(&self.states, moment);
        self.change(&version.rule, |condition, states| {
            steps.is_over_budget |= condition.update(states, message, moment).is_err();
        });
        note(self);
        if self.remembers() && version.rule.has_targets() {
            self.keep_sample(version, message, moment, steps.offset);
        }
        if message.is_some() && self.remembers() {
            self.keep_values(&version.rule.when, message, moment);
        }
        if !is_replay {
            self.decide(version, message, moment, was_silent, steps);
            self.release(version, message, moment, steps);
        }
    }

    fn keep_values(&mut self, when: &Condition, message: Given<'_>, moment: Moment<'_>) {
        let may_lack = || !when.keeps_readings() || when.outlasts_values();
        if !self.is_raised() && self.states.iter().any(State::is_holding) && may_lack() {
            self.rare().values = self.values(when, message, moment);
        } else if let Some(rare) = &mut self.rare {
            rare.values.clear();
        }
    }

    fn values(&self, when: &Condition, message: Given<'_>, moment: Moment<'_>) -> Values {
        let former = self.rare.as_ref().map_or(&[][..], |rare| &rare.values);
        when.evidence(&self.states[..when.memory_len()], message, moment, former)
    }

    /// Keeps the last readings while `for` counts, because its timer decides without a sample.
    fn keep_sample(
        &mut self,
        version: &Version,
        message: Given<'_>,
        moment: Moment<'_>,
        offset: Offset,
    ) {
        let Some(sample) = message else { return };
        if self.rare.as_ref().is_some_and(|rare| rare.wait.is_some()) {
            return;
        }
        if self.states.iter().any(State::is_holding) {
            let readings = version.values(sample);
            if !readings.is_empty() {
                self.rare().trigger = Some(Box::new(Trigger {
                    time: moment.measured,
                    offset,
                    readings,
                    is_for_scopes: None,
                }));
            }
        } else if let Some(rare) = &mut self.rare {
            rare.trigger = None;
        }
    }

    /// The value of `when`, and whether the condition of an active alarm has ended.
    fn evaluate(
        &self,
        rule: &Rule,
        message: Given<'_>,
        moment: Moment<'_>,
        steps: &mut Steps,
    ) -> (Option<bool>, bool) {
        let (of_when, of_until) = self.states.split_at(rule.when.memory_len());
        let mut truth = |condition: &Condition, states: &[State]| {
            let truth = condition.holds(states, message, moment);
            steps.is_over_budget |= truth.is_err();
            truth.ok().flatten()
        };
        let is_unchanged = |it: &Condition| !moment.has_new_tags && it.is_unchanged(message);
        let is_skipped = self.phase != Phase::Muted && is_unchanged(&rule.when);
        let when = if is_skipped { None } else { truth(&rule.when, of_when) };
        let has_ended = self.is_raised()
            && match &rule.until {
                Some(until) => !is_unchanged(until) && truth(until, of_until) == Some(true),
                None => when == Some(false),
            };
        if !is_skipped {
            // `for` is undefined while it counts, but it lacks no data.
            steps.is_defined = when.is_some() || of_when.iter().any(State::is_holding);
        }
        (when, has_ended)
    }

    fn decide(
        &mut self,
        version: &Version,
        message: Given<'_>,
        moment: Moment<'_>,
        was_silent: bool,
        steps: &mut Steps,
    ) {
        let (rule, now) = (&version.rule, moment.received);
        let (when, has_ended) = self.evaluate(rule, message, moment, steps);
        let had_wait = self.rare.as_ref().is_some_and(|rare| rare.wait.is_some());
        // The hub notices silence and its end by its own clock.
        let late = |is_by_silence: bool| {
            (is_late(moment.measured, now) && !(is_by_silence && was_silent))
                .then_some(moment.measured)
        };
        let is_outside = || self.is_outside_hours(version, moment.time);
        let stale = self.withholds(version, !self.is_raised(), moment).then_some(moment.measured);
        let (phase, what) = match (self.phase, when) {
            (Phase::Normal | Phase::Muted, Some(true)) if rule.is_per_event => {
                if message.is_some_and(|sample| rule.when.makes_event(sample)) && !is_outside() {
                    steps.push(self.raise(rule, message, moment, late(false)));
                }
                self.phase = Phase::Normal;
                return;
            }
            (Phase::Normal | Phase::Muted, Some(true)) => {
                if is_outside() {
                    self.phase = Phase::Muted;
                    return;
                }
                (
                    Phase::Raised,
                    self.raise(rule, message, moment, late(message.is_none()).or(stale)),
                )
            }
            (Phase::Normal | Phase::Muted, _) => {
                self.phase = Phase::Normal;
                return;
            }
            _ if rule.follows_hours() && is_outside() => {
                (Phase::Muted, Transition::Clear(late(true)))
            }
            _ if has_ended => (Phase::Normal, Transition::Clear(late(true).or(stale.map(|_| now)))),
            (Phase::Escalated, Some(false)) => (Phase::Deescalated, Transition::Deescalate),
            // A second escalation needs the condition and the whole time again, so that a value near the limit does not flap.
            (Phase::Raised, _) | (Phase::Deescalated, Some(true)) => {
                let due = self.escalation_due(version).filter(|due| *due <= now);
                let Some((_, (_, severity))) = due.zip(rule.escalation) else { return };
                (Phase::Escalated, Transition::Escalate(severity))
            }
            (Phase::Escalated | Phase::Deescalated, _) => return,
        };
        let was_raised = self.is_raised();
        let kept = self.rare.as_ref().and_then(|rare| rare.trigger.clone());
        self.enter(rule, phase, now);
        steps.measured = moment.measured.min(now);
        steps.push(what);
        if rule.needs_plan() && was_raised != self.is_raised() {
            steps.trigger = kept.filter(|_| !had_wait);
            self.plan(version, message, moment, late(true).or(stale).is_some(), steps);
        }
    }

    /// Follows a raise or a clear of a rule with `to` or `onClear`. After a late clear, newer samples may raise the alarm again.
    fn plan(
        &mut self,
        version: &Version,
        message: Given<'_>,
        moment: Moment<'_>,
        is_late: bool,
        steps: &mut Steps,
    ) {
        let (rule, now) = (&version.rule, moment.received);
        if !self.is_raised() && rule.on_clear.is_some() {
            if is_late {
                self.rare().wait = Some(Wait::new(now.since_ms(moment.measured), now));
            } else {
                steps.push(Transition::ActOnClear(Arc::clone(rule)));
            }
        }
        if let Some(sample) = message.filter(|_| rule.has_targets()) {
            let (time, readings) = (moment.measured, version.values(sample));
            if !readings.is_empty() || steps.trigger.is_none() {
                steps.trigger = Some(Box::new(Trigger {
                    time,
                    offset: steps.offset,
                    readings,
                    is_for_scopes: None,
                }));
            }
        }
        if let Some(rare) = self.rare.as_mut().filter(|rare| rare.wait.is_some()) {
            rare.trigger.clone_from(&steps.trigger);
        }
    }

    fn raise(
        &mut self,
        rule: &Arc<Rule>,
        message: Given<'_>,
        moment: Moment<'_>,
        late: Option<LogTime>,
    ) -> Transition {
        let now = moment.received;
        if let Some(time) = late.filter(|_| rule.acts()) {
            self.rare().wait = Some(Wait::new(now.since_ms(time), now));
        } else if let Some(rare) = &mut self.rare {
            rare.wait.take_if(|wait| wait.is_withheld);
        }
        let findings = rule.when.findings(&self.states);
        let filled = placeholders::fill(&rule.text, rule.when.shown(&self.states, message, moment));
        let parts = [filled.as_str(), &findings];
        let text = parts.into_iter().filter(|part| !part.is_empty()).collect::<Vec<_>>().join(": ");
        let timing = late.map_or(Timing::Now, Timing::Late);
        let (values, measured) =
            (self.values(&rule.when, message, moment), moment.measured.min(now));
        if let Some(rare) = &mut self.rare {
            rare.values.clear();
        }
        Transition::Raise { rule: Arc::clone(rule), text, timing, values, measured }
    }

    fn enter(&mut self, rule: &Rule, phase: Phase, now: LogTime) {
        self.phase = phase;
        if self.is_raised() && rule.escalation.is_some() {
            self.rare().since = Some(now);
        } else if let (Phase::Normal | Phase::Muted, Some(rare)) = (phase, &mut self.rare) {
            (rare.since, rare.wait, rare.trigger) = (None, None, None);
        }
    }

    fn escalation_due(&self, version: &Version) -> Option<LogTime> {
        Some(
            version
                .outages
                .escalation_deadline(self.rare.as_ref()?.since?, version.rule.escalation?.0),
        )
    }

    /// When a function or the schedule changes next, in the time of the device.
    fn due_by_device(&self, rule: &Rule, moment: Moment<'_>, is_replay: bool) -> Option<LogTime> {
        let (of_when, of_until) = self.states.split_at(rule.when.memory_len());
        let until = rule.until.as_ref().and_then(|until| until.due(of_until, moment));
        let minute = (self.awaits_minute(rule) && !is_replay)
            .then(|| minute_of(moment.time).plus_ms(MINUTE_MS));
        earlier(earlier(rule.when.due(of_when, moment), until), minute)
    }

    /// Sets [`Instance::due`] to a time after `now`.
    #[inline]
    pub(super) fn schedule(&mut self, version: &Version, now: LogTime, is_replay: bool) {
        if self.remembers() || self.rare.is_some() || self.awaits_minute(&version.rule) {
            let due = self.next_due(version, now, is_replay).map(|due| due.max(now.next()));
            self.due = due.map(PackedTime::new).unwrap_or_default();
            self.rare.take_if(|rare| **rare == Rare::default());
        } else {
            self.due = PackedTime::default();
        }
    }

    fn next_due(&self, version: &Version, now: LogTime, is_replay: bool) -> Option<LogTime> {
        let (rule, moment) = (&version.rule, self.moment(version, now));
        let (of_when, of_until) = self.states.split_at(rule.when.memory_len());
        let until = rule.until.as_ref().and_then(|until| until.silence_due(of_until, moment));
        let silence = earlier(rule.when.silence_due(of_when, moment), until);
        let by_device = self.due_by_device(rule, moment, is_replay);
        let due = earlier(silence, by_device.map(|due| shifted(due, self.lag_s.into())));
        let Some(rare) = &self.rare else { return due };
        // An escalation may be overdue after a failover.
        let escalation = self.escalation_due(version).filter(|due| match self.phase {
            Phase::Normal | Phase::Muted | Phase::Raised => true,
            Phase::Deescalated => *due > now,
            Phase::Escalated => false,
        });
        let action = rare.wait.filter(|wait| !wait.is_withheld).map(|wait| wait.due);
        let of_alarm = earlier(escalation, action).filter(|_| !is_replay);
        earlier(earlier(due, of_alarm), rare.disorder.backlog.map(|stretch| stretch.due()))
    }
}

/// Whether an edit has given the rule `onClear` or further targets since the raise. [`Transition::Act`] then holds them.
fn lacks_holds(rule: &Rule, alarm: &Alarm) -> bool {
    let held = alarm.pending_clear.as_ref().and_then(|it| it.targets.as_ref());
    rule.latches_targets() && held.is_none_or(|held| rule.to.iter().any(|id| !held.has(id)))
}

fn minute_of(time: LogTime) -> LogTime {
    LogTime::new(time.get() / MINUTE_MS * MINUTE_MS)
}

fn shifted(time: LogTime, seconds: i64) -> LogTime {
    LogTime::new(time.get().saturating_add_signed(seconds * 1_000))
}

fn earlier(one: Option<LogTime>, other: Option<LogTime>) -> Option<LogTime> {
    if one.is_some() && other.is_some() { one.min(other) } else { one.or(other) }
}
