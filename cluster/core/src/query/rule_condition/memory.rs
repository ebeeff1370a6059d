//! The latest values in the memory of a condition: how they begin, hold and end, and how the twin's stay current.
//!
//! After the kept names comes the time of the device's last sample, whatever its names. A silence longer than `staleAfter` ends
//! the values that hold. An ended value is [`Kept::Unset`], and one that was never known is `None`.

use std::ops::Range;

use super::{Condition, Given};
use crate::document::Value;
use crate::ids::LogTime;
use crate::query::holds::{Holds, HoldsByType};
use crate::query::latest::{Kept, Latest};
use crate::query::signal::{Key, Signal};
use crate::query::window::{Function, Moment, State, Window};
use crate::query::{Datum, Expression, Scope};
use crate::readings::{Reading, TEXT_CHARACTERS_MAX};

fn ended(at: LogTime) -> State {
    State::Latest(Some(Latest { at, value: Kept::Unset }))
}

fn latest(state: &State) -> Option<&Latest> {
    if let State::Latest(latest) = state { latest.as_ref() } else { None }
}

/// Whether a reading has a value that holds, or an unknown one.
fn may_hold(signal: &Signal, state: &State, holds: &Holds) -> bool {
    latest(state).is_none_or(|it| holds.ms(signal, &it.value).is_some())
}

/// Whether an expression takes one of these names for a boolean or a text.
fn tests_state(expression: &Expression<Signal>, is_wanted: &dyn Fn(&Signal) -> bool) -> bool {
    let is_name = |it: &Expression<Signal>| matches!(it, Expression::Name(name) if is_wanted(name));
    let is_state = |it: &Expression<Signal>| {
        matches!(it, Expression::Literal(Value::Bool(_) | Value::Text(_)))
    };
    is_name(expression)
        || expression.any(&|part| match part {
            Expression::Not(inner) => is_name(inner),
            Expression::All(parts) | Expression::Any(parts) => parts.iter().any(is_name),
            Expression::Compare(sides) => {
                is_name(&sides.0) && is_state(&sides.2) || is_state(&sides.0) && is_name(&sides.2)
            }
            Expression::In { value, among, .. } => is_name(value) && among.iter().any(is_state),
            Expression::Undefined
            | Expression::Literal(_)
            | Expression::Name(_)
            | Expression::Array(_)
            | Expression::Call(_)
            | Expression::Negative(_)
            | Expression::Arithmetic(..)
            | Expression::Window(_) => false,
        })
}

/// Whether a sample ends a value that holds, and that the argument of a `for` reads. The former value may not be kept, so the
/// argument tells what it was.
pub(super) fn ends_held(
    argument: &Expression<Signal>,
    sample: &dyn Scope<Signal>,
    holds: &Holds,
) -> bool {
    let is_ended = |it: &Signal| {
        it.is_of_body()
            && sample.has(it)
            && Kept::of(&sample.get(it), TEXT_CHARACTERS_MAX).is_none()
            && holds.ms(it, &Kept::Flag(true)).is_some()
    };
    argument.names(&|it| holds.is_step(it) && is_ended(it)) || tests_state(argument, &is_ended)
}

impl Condition {
    /// The same condition as a shard runs it: it also keeps what a timer or a change of a tag needs. The further states follow the
    /// others, so that a saved memory fits with or without them.
    ///
    /// `stale_ms` is `None` for a rule on events, which have no latest values.
    pub(crate) fn running(
        self,
        stale_ms: Option<u64>,
        is_timed: bool,
        acts: bool,
        types: &HoldsByType,
    ) -> Self {
        let names_tag = self.tested().iter().any(|it| it.tag().is_some());
        let averages_step = self.parsed.windows.iter().any(|window| {
            window.function == Function::Average && window.argument.names(&|it| types.has_step(it))
        });
        let mut kept = self.kept.to_vec();
        let mut add = |is_wanted: fn(&Signal) -> bool| {
            for signal in self.signals().iter().filter(|it| is_wanted(it)) {
                if kept.iter().all(|known| known.key != signal.key) {
                    kept.push(signal.clone());
                }
            }
        };
        if names_tag || is_timed || self.states() > 0 {
            add(Signal::is_of_twin);
        }
        if stale_ms.is_some() && (names_tag || averages_step || acts && self.outlasts_values()) {
            add(Signal::is_of_body);
        }
        let is_holding = kept.iter().any(Signal::is_of_body);
        let stale_ms = stale_ms.filter(|_| is_holding).unwrap_or(self.stale_ms);
        Self { kept: kept.into(), stale_ms, is_holding, ..self }
    }

    /// Whether the end of a value that holds can change it.
    pub(crate) fn follows_holds(&self) -> bool {
        self.is_holding || self.parsed.windows.iter().any(|it| it.function == Function::For)
    }

    /// Whether a number can expire while a `for` counts.
    pub(crate) fn outlasts_values(&self) -> bool {
        let mut windows = self.parsed.windows.iter();
        windows.any(|it| it.function == Function::For && it.reach_ms() > self.stale_ms)
    }

    /// Whether it takes in every sample of its device, to know whether its values still hold.
    pub(crate) fn is_holding(&self) -> bool {
        self.is_holding
    }

    fn kept_places(&self) -> Range<usize> {
        self.states()..self.states() + self.kept.len()
    }

    /// For each state of its memory, whether it is a value of the twin.
    pub(crate) fn twin_places(&self) -> impl Iterator<Item = bool> {
        let kept = |place: usize| self.kept.get(place.checked_sub(self.states())?);
        (0..self.memory_len()).map(move |place| kept(place).is_some_and(Signal::is_of_twin))
    }

    /// The time of the device's last sample. `values`: the memory after the functions.
    pub(super) fn last_sample(&self, values: &[State]) -> Option<LogTime> {
        Some(latest(values.get(self.kept.len())?)?.at)
    }

    /// Whether a latest value still counts. That of the twin always does.
    pub(super) fn counts(
        &self,
        (signal, latest): (&Signal, &Latest),
        last_sample: Option<LogTime>,
        now: LogTime,
        holds: &Holds,
    ) -> bool {
        let age_ms = now.since_ms(latest.at);
        signal.is_of_twin()
            || holds.ms(signal, &latest.value).map_or(age_ms <= self.stale_ms, |hold_ms| {
                let silence_ms = last_sample.map_or(age_ms, |at| now.since_ms(at).min(age_ms));
                age_ms <= hold_ms && silence_ms <= self.stale_ms
            })
    }

    /// Takes in a sample of any names, at this time of the device.
    pub(crate) fn note_sample(
        &self,
        memory: &mut [State],
        sample: &dyn Scope<Signal>,
        at: LogTime,
        holds: &Holds,
    ) {
        if !self.is_holding {
            return;
        }
        let last = self.last_sample(&memory[self.states()..]);
        let is_after_silence = |since: LogTime| at.since_ms(since) > self.stale_ms;
        for (signal, state) in self.kept.iter().zip(&mut memory[self.kept_places()]) {
            let measured = latest(state).map(|it| it.at);
            let has_failed = || holds.is_polled && holds.is_step(signal) && !sample.has(signal);
            if signal.is_of_body()
                && (last.max(measured).is_some_and(is_after_silence) || has_failed())
                && may_hold(signal, state, holds)
            {
                *state = ended(measured.unwrap_or_default());
            }
        }
        memory[self.kept_places().end] = ended(at);
    }

    /// The same for a sample without its names. One that is older than the last says nothing.
    pub(crate) fn note_other(
        &self,
        memory: &mut [State],
        sample: &dyn Scope<Signal>,
        at: LogTime,
        holds: &Holds,
    ) {
        if self.last_sample(&memory[self.states()..]) <= Some(at) {
            self.note_sample(memory, sample, at, holds);
        }
    }

    pub(super) fn keep(
        &self,
        memory: &mut [State],
        sample: &dyn Scope<Signal>,
        moment: Moment<'_>,
    ) {
        let at = moment.measured;
        for (signal, state) in self.kept.iter().zip(&mut memory[self.kept_places()]) {
            if !signal.is_of_body() || !sample.has(signal) {
                continue;
            }
            match Kept::of(&sample.get(signal), TEXT_CHARACTERS_MAX) {
                // The silences since so old a value are unknown.
                Some(_) if moment.time.since_ms(at) > self.stale_ms => *state = ended(at),
                Some(value) => *state = State::Latest(Some(Latest { at, value })),
                None if may_hold(signal, state, moment.holds) => *state = ended(at),
                None => {}
            }
        }
        self.keep_twin(memory, sample, at);
    }

    /// Takes in the values of a twin. Returns whether any has changed.
    pub(crate) fn keep_twin(
        &self,
        memory: &mut [State],
        twin: &dyn Scope<Signal>,
        at: LogTime,
    ) -> bool {
        let mut has_changed = false;
        let all = self.kept.iter().zip(&mut memory[self.kept_places()]);
        for (signal, state) in all.filter(|(signal, _)| signal.is_of_twin()) {
            let given = twin.get(signal);
            let is_read = given != Datum::Undefined || twin.lacks(signal);
            if is_read && latest(state).is_none_or(|it| it.value.datum() != given) {
                *state = State::Latest(Some(Latest { at, value: Kept::of_twin(&given) }));
                has_changed = true;
            }
        }
        has_changed
    }

    /// The latest values after a correction of the time. Those that counted at the `former` time count from now.
    pub(super) fn keep_anew(&self, memory: &mut [State], former: LogTime, moment: Moment<'_>) {
        let last = self.last_sample(&memory[self.states()..]);
        for (signal, state) in self.kept.iter().zip(&mut memory[self.kept_places()]) {
            let State::Latest(Some(latest)) = state else { continue };
            if self.counts((signal, latest), last, former, moment.holds) {
                latest.at = moment.time;
            } else {
                *state = ended(LogTime::default());
            }
        }
        if last.is_some() {
            memory[self.kept_places().end] = ended(moment.time);
        }
    }

    /// The readings that may have a held value from before the first sample that it has seen.
    pub(crate) fn unknown<'a>(&'a self, memory: &'a [State]) -> impl Iterator<Item = &'a Signal> {
        let has_samples = self.last_sample(&memory[self.states()..]).is_some();
        let is_unknown = move |(signal, state): &(&Signal, &State)| {
            has_samples && signal.is_of_body() && latest(state).is_none()
        };
        self.kept.iter().zip(&memory[self.states()..]).filter(is_unknown).map(|(signal, _)| signal)
    }

    /// Takes the stored readings that hold at this time, for the names that have no value yet.
    pub(crate) fn seed(
        &self,
        memory: &mut [State],
        stored: &[Reading],
        at: LogTime,
        holds: &Holds,
    ) {
        if !self.is_holding {
            return;
        }
        let all = self.kept.iter().zip(&mut memory[self.kept_places()]);
        for (signal, state) in all.filter(|(it, state)| it.is_of_body() && latest(state).is_none())
        {
            let found = stored.iter().find(|it| it.at <= at && Key::of(&it.name) == signal.key);
            let held = found.and_then(|it| {
                let value = Kept::of(&Datum::from(&it.value), TEXT_CHARACTERS_MAX)?;
                holds.ms(signal, &value).map(|_| State::Latest(Some(Latest { at: it.at, value })))
            });
            *state = held.unwrap_or(ended(LogTime::default()));
        }
        if self.last_sample(&memory[self.states()..]).is_none() {
            memory[self.kept_places().end] = ended(at);
        }
    }

    /// Whether any of its values holds beyond `staleAfter`.
    pub(crate) fn has_held(&self, memory: &[State], holds: &Holds) -> bool {
        self.kept.iter().zip(&memory[self.states()..]).any(|(signal, state)| {
            signal.is_of_body() && latest(state).is_some() && may_hold(signal, state, holds)
        })
    }

    /// Whether a function is the average of steps, which is weighted by time.
    pub(super) fn is_weighted(&self, window: &Window<Signal>, holds: &Holds) -> bool {
        self.is_holding
            && window.function == Function::Average
            && window.argument.names(&|it| holds.is_step(it))
            && !window.argument.names(&|it| !it.is_of_twin() && !holds.is_step(it))
    }

    /// Adds the time since their last step to the averages of steps.
    pub(super) fn weigh(&self, memory: &mut [State], moment: Moment<'_>) {
        for (place, window) in self.parsed.windows.iter().enumerate() {
            if self.is_weighted(window, moment.holds) {
                let view = self.view(memory, None, moment);
                let held = window.argument.evaluate(&view).ok().and_then(|it| it.as_number());
                if let Some(number) = held {
                    window.hold(&mut memory[place], moment.time, number);
                }
            }
        }
    }

    /// Whether a write of tags can change it. `is_written` gets the first key of a tag.
    pub(crate) fn reads_tags(&self, is_written: &dyn Fn(&str) -> bool) -> bool {
        let mut tags = self.tested().iter().filter_map(Signal::tag);
        tags.any(|path| path.first().and_then(|it| it.member()).is_none_or(is_written))
    }

    /// Whether it tests for a name that only a message has. Without a message, that name would look absent.
    pub(crate) fn needs_message(&self) -> bool {
        let is_lost = |signal: &Signal| self.kept.iter().all(|it| it.key != signal.key);
        let tests_lost =
            |part: &Expression<Signal>| super::tests_presence(part) && part.names(&is_lost);
        self.parsed.expressions().any(|expression| expression.any(&tests_lost))
    }

    /// Whether it can have this value only because a `for` has lasted whose readings have expired.
    pub(crate) fn rests_on_expired(
        &self,
        memory: &[State],
        truth: bool,
        moment: Moment<'_>,
    ) -> bool {
        if !memory.iter().any(|it| matches!(it, State::Lasted(_))) {
            return false;
        }
        let view = self.view(memory, None, moment);
        let has_expired = if self.is_holding {
            self.tested().iter().any(|it| it.is_of_body() && view.get(it) == Datum::Undefined)
        } else {
            moment.time.since_ms(moment.latest) > self.stale_ms
        };
        if !has_expired || self.holds(memory, None, moment) == Ok(Some(!truth)) {
            return false;
        }
        let mut fresh = memory.to_vec();
        for (place, window) in self.parsed.windows.iter().enumerate() {
            if matches!(memory[place], State::Lasted(_))
                && self.view(&fresh, None, moment).truth(&window.argument) == Ok(None)
            {
                fresh[place] = State::Unknown;
            }
        }
        fresh != memory && self.holds(&fresh, None, moment) == Ok(None)
    }

    /// Its value by the readings that have not expired. A duration that still counts is false here.
    pub(crate) fn by_fresh_values(
        &self,
        memory: &[State],
        message: Given<'_>,
        moment: Moment<'_>,
    ) -> Option<bool> {
        let (view, mut fresh) = (self.view(memory, message, moment), memory.to_vec());
        for (place, window) in self.parsed.windows.iter().enumerate() {
            let is_undefined = |value: Datum<'_>| matches!(value, Datum::Undefined | Datum::Null);
            if window.function != Function::Missing
                && window.argument.evaluate(&view).is_ok_and(is_undefined)
            {
                fresh[place] = State::Unknown;
            } else if memory[place].is_holding() && is_undefined(view.window(place)) {
                fresh[place] = State::Held(None);
            }
        }
        self.holds(&fresh, message, moment).ok().flatten()
    }
}
