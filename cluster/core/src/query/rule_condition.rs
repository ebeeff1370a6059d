//! Conditions of rules. A plain name is a reading, and functions over time remember earlier samples.
//!
//! A condition looks at a device again at each sample with one of its names, and when time alone changes the value of a function.
//! A name that the sample lacks has its latest value, if the condition [keeps](Condition::keeping) those.

mod inputs;
mod memory;
mod requirements;

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use minicbor::{Decode, Encode};

pub use self::inputs::Input;
pub use self::requirements::Requirements;
use super::budget::OverBudget;
use super::latest::Kept;
use super::routing::Part;
use super::signal::Signal;
use super::window::{Function, Moment, State, Window};
use super::{Datum, Expression, Name as _, ParseError, Scope, Segment};
use super::{Path, parser};
use crate::definitions::{Geofences, placeholders};
use crate::geometry::Shape;
use crate::ids::LogTime;

/// The values of a sample or an event. `None`: only time has passed.
pub type Given<'a> = Option<&'a dyn Scope<Signal>>;

/// A condition of a rule, with its text.
#[derive(Clone)]
pub struct Condition {
    parsed: Arc<Parsed>,
    /// The names whose latest values follow the functions in its memory.
    kept: Arc<[Signal]>,
    /// Its memory ends with the time of the device's last sample.
    is_holding: bool,
    /// How long a latest value counts.
    stale_ms: u64,
    /// Until it is bound, its tests of geofences are undefined.
    bound: Option<Geofences>,
}

struct Parsed {
    text: String,
    expression: Expression<Signal>,
    /// Those within others come first.
    windows: Vec<Window<Signal>>,
    /// Each name once, sorted by their keys.
    signals: Vec<Signal>,
    /// The names in the placeholders of its rule's text, in their order. They are among `signals`, so that their values are read and kept.
    shown: Vec<Signal>,
    /// The `signals` that decide whether it holds.
    tested: Vec<Signal>,
    /// Whether a sample without any of its readings can matter, too.
    reads_all: bool,
    /// The names of the geofences that it tests.
    geofences: BTreeSet<String>,
}

/// The memory of a condition for one device: a state for each function over time, then one for each kept name.
#[derive(Debug, Clone, PartialEq, Default, Encode, Decode)]
#[cbor(transparent)]
pub struct Memory(#[n(0)] pub Vec<State>);

/// The inputs of one evaluation.
struct View<'a> {
    condition: &'a Condition,
    message: Given<'a>,
    windows: &'a [State],
    latest: &'a [State],
    moment: Moment<'a>,
    /// Counts that an outage may have lowered are taken to be very high.
    assumes_lost_samples: bool,
}

impl View<'_> {
    /// `None` also if the result depends on how many samples were lost in an outage.
    #[inline]
    fn truth(&self, expression: &Expression<Signal>) -> Result<Option<bool>, OverBudget> {
        let truth = expression.truth(self)?;
        if !self.is_in_doubt() {
            return Ok(truth);
        }
        let other = expression.truth(&View { assumes_lost_samples: true, ..*self })?;
        Ok(truth.filter(|_| truth == other))
    }

    #[inline]
    fn is_in_doubt(&self) -> bool {
        self.condition.parsed.windows.iter().any(|it| it.doubt_until(self.moment).is_some())
    }

    /// The latest value of a name, unless it has expired. A twin property does not expire.
    fn kept(&self, signal: &Signal) -> Option<&Kept> {
        let place = self.condition.kept.iter().position(|kept| kept.key == signal.key)?;
        let State::Latest(Some(latest)) = self.latest.get(place)? else { return None };
        let (last, Moment { time, holds, .. }) =
            (self.condition.last_sample(self.latest), self.moment);
        self.condition.counts((signal, latest), last, time, holds).then_some(&latest.value)
    }
}

impl Scope<Signal> for View<'_> {
    fn get<'a>(&'a self, signal: &'a Signal) -> Datum<'a> {
        let given = self.message.map_or(Datum::Undefined, |message| message.get(signal));
        if matches!(given, Datum::Undefined) {
            return self.kept(signal).map_or(Datum::Undefined, Kept::datum);
        }
        given
    }

    fn number(&self, signal: &Signal) -> Option<f64> {
        let given = self.message.and_then(|message| message.number(signal));
        if given.is_some() || self.latest.is_empty() { given } else { self.get(signal).as_number() }
    }

    fn lacks(&self, signal: &Signal) -> bool {
        match self.message {
            Some(message) => message.lacks(signal),
            None => signal.is_of_twin() && self.kept(signal) == Some(&Kept::Unset),
        }
    }

    fn geofence(&self, name: &str) -> Option<&Shape> {
        self.condition.bound.as_ref()?.get(name)
    }

    fn window(&self, place: usize) -> Datum<'_> {
        let window = self.condition.parsed.windows.get(place).zip(self.windows.get(place));
        window.map_or(Datum::Undefined, |(window, state)| {
            if self.assumes_lost_samples && window.doubt_until(self.moment).is_some() {
                return Datum::Number(u32::MAX.into());
            }
            window.value(state, self.moment)
        })
    }
}

fn has_window(expression: &Expression<Signal>) -> bool {
    expression.any(&|part| matches!(part, Expression::Window(_)))
}

fn tests_presence(part: &Expression<Signal>) -> bool {
    matches!(part, Expression::Call(call) if call.function.tests_presence())
}

impl Parsed {
    fn find_geofences(&self) -> BTreeSet<String> {
        let names = RefCell::new(BTreeSet::new());
        for expression in self.expressions() {
            expression.any(&|part| {
                if let Expression::Call(call) = part {
                    names.borrow_mut().extend(call.geofence().map(str::to_owned));
                }
                false
            });
        }
        names.into_inner()
    }

    fn expressions(&self) -> impl Iterator<Item = &Expression<Signal>> {
        self.windows.iter().map(|window| &window.argument).chain([&self.expression])
    }
}

impl Condition {
    pub fn parse(text: &str) -> Result<Self, ParseError> {
        Self::parse_showing(text, &[])
    }

    /// `shown`: further names, for [`Condition::shown`].
    pub(crate) fn parse_showing(text: &str, shown: &[&str]) -> Result<Self, ParseError> {
        let (expression, windows) = parser::expression_over_time(text)?;
        let found = RefCell::new(BTreeMap::new());
        let resolve = |path: &Path| {
            let signal = Signal::resolve(&path.segments)?;
            found.borrow_mut().insert(signal.key, signal.clone());
            Ok(signal)
        };
        let expression = expression.resolved(&resolve)?;
        let windows = windows.into_iter().map(|Window { function, argument, text, length_ms }| {
            Ok(Window { function, argument: argument.resolved(&resolve)?, text, length_ms })
        });
        let windows = windows.collect::<Result<_, ParseError>>()?;
        let tested = found.borrow().values().cloned().collect();
        let name = |name: &&str| {
            resolve(&Path::parse(name)?).map_err(|problem| ParseError { at: 1, problem })
        };
        let shown = shown.iter().map(name).collect::<Result<_, _>>()?;
        let mut parsed = Parsed {
            text: text.to_owned(),
            expression,
            windows,
            signals: found.into_inner().into_values().collect(),
            shown,
            tested,
            reads_all: false,
            geofences: BTreeSet::new(),
        };
        parsed.geofences = parsed.find_geofences();
        let reads_all = !parsed.tested.iter().any(Signal::is_of_body)
            || parsed.tested.iter().any(|signal| !signal.is_of_body() && !signal.is_of_twin())
            || parsed.expressions().any(|expression| expression.any(&tests_presence));
        parsed.reads_all = reads_all;
        Ok(Self {
            parsed: Arc::new(parsed),
            kept: Arc::default(),
            is_holding: false,
            stale_ms: 0,
            bound: None,
        })
    }

    /// The names of the geofences that it tests.
    pub(crate) fn geofences(&self) -> &BTreeSet<String> {
        &self.parsed.geofences
    }

    pub(crate) fn bind(&mut self, geofences: &Geofences) {
        self.bound = Some(geofences.clone());
    }

    /// The same condition with a memory for latest values, if it can be evaluated without one of them. That costs memory and
    /// time, so a threshold on one reading has none.
    ///
    /// `has_others`: its rule has several names. `is_timed`: its rule also needs the values at a timer, such as the start of a schedule.
    pub(crate) fn keeping(self, stale_ms: u64, has_others: bool, is_timed: bool) -> Self {
        let mixed = || self.parsed.expressions().filter(|expression| has_window(expression));
        let has_timers = is_timed || mixed().any(|expression| expression.names(&|_| true));
        let has_others = has_others || self.parsed.reads_all;
        let is_kept = |signal: &&Signal| {
            signal.is_of_body() && (has_others || has_timers) || signal.is_of_twin() && has_timers
        };
        let kept = self.parsed.signals.iter().filter(is_kept).cloned().collect();
        Self { kept, stale_ms, ..self }
    }

    /// The same for a condition on events, which have no latest values.
    pub(crate) fn keeping_twin(self) -> Self {
        let kept = self.parsed.signals.iter().filter(|it| it.is_of_twin()).cloned().collect();
        Self { kept, ..self }
    }

    /// How many placeholders the text of its rule has.
    pub(crate) fn placeholders(&self) -> usize {
        self.parsed.shown.len()
    }

    /// The values of those placeholders.
    pub(crate) fn shown(
        &self,
        memory: &[State],
        message: Given<'_>,
        moment: Moment<'_>,
    ) -> Vec<String> {
        let view = self.view(memory, message, moment);
        let shown = |signal: &Signal| {
            placeholders::shown(&signal.reading().unwrap_or_default(), &view.get(signal))
        };
        self.parsed.shown.iter().map(shown).collect()
    }

    /// The names that decide whether it holds, sorted by their keys.
    pub(crate) fn tested(&self) -> &[Signal] {
        &self.parsed.tested
    }

    /// Whether a sample can be an event: it has a tested reading, and one of the rule's text. If they can be the same, they must be.
    pub(crate) fn makes_event(&self, sample: &dyn Scope<Signal>) -> bool {
        let has_any = |signals: &[Signal], is_wanted: &dyn Fn(&Signal) -> bool| {
            let mut readings =
                signals.iter().filter(|it| it.is_of_body() && is_wanted(it)).peekable();
            readings.peek().is_none() || readings.any(|signal| sample.has(signal))
        };
        let is_tested = |signal: &Signal| self.tested().iter().any(|it| it.key == signal.key);
        // Without latest values, it can only hold because of this sample.
        !self.is_holding
            || has_any(self.tested(), &|_| true)
                && has_any(&self.parsed.shown, &|_| true)
                && has_any(&self.parsed.shown, &is_tested)
    }

    pub fn text(&self) -> &str {
        &self.parsed.text
    }

    /// Each name once, sorted by their keys.
    pub(crate) fn signals(&self) -> &[Signal] {
        &self.parsed.signals
    }

    /// Whether the body has to be parsed for it.
    pub fn needs_body(&self) -> bool {
        self.signals().iter().any(Signal::is_of_body)
    }

    /// Whether it looks at a place of the body for which `is_wanted` returns true, or at none in particular.
    pub(crate) fn reads_body(&self, is_wanted: &dyn Fn(&[Segment]) -> bool) -> bool {
        let reads = |signal: &Signal| matches!(&signal.part, Part::Body(path) if is_wanted(path));
        !self.needs_body() || self.signals().iter().any(reads)
    }

    /// Whether the twin has to be read for it.
    pub fn needs_twin(&self) -> bool {
        self.signals().iter().any(Signal::is_of_twin)
    }

    /// The names of the readings that it looks at, even if it needs other parts of a message, too.
    pub fn reading_names(&self) -> BTreeSet<String> {
        self.signals().iter().filter_map(Signal::reading).collect()
    }

    /// The names of the readings that it looks at. `None`: it also needs other parts of a message.
    pub fn readings(&self) -> Option<BTreeSet<String>> {
        self.signals().iter().filter(|signal| !signal.is_of_twin()).map(Signal::reading).collect()
    }

    /// Whether a value that is neither a number nor a boolean means the same to it as none. Columns cannot tell the two apart.
    pub fn ignores_other_types(&self) -> bool {
        let ignores = |window: &Window<Signal>| {
            window.argument.ignores_other_types(window.function.takes_numbers())
        };
        self.parsed.shown.is_empty()
            && self.parsed.expression.ignores_other_types(true)
            && self.parsed.windows.iter().all(ignores)
    }

    /// How many functions over time it has.
    pub fn states(&self) -> usize {
        self.parsed.windows.len()
    }

    /// How many states its memory has, including latest values.
    pub(crate) fn memory_len(&self) -> usize {
        self.states() + self.kept.len() + usize::from(self.is_holding)
    }

    /// How many states at the start of its memory may depend on a former twin. The kept values are those of the present one.
    pub(crate) fn twin_states(&self) -> usize {
        if self.needs_twin() { self.states() } else { 0 }
    }

    /// How many of its functions explain what they have found.
    pub(crate) fn explaining(&self) -> usize {
        let windows = self.parsed.windows.iter();
        windows.filter(|window| matches!(window.function, Function::Unusual { .. })).count()
    }

    /// Whether it notices that nothing comes from a device.
    pub fn notices_silence(&self) -> bool {
        self.parsed.windows.iter().any(|window| window.function == Function::Missing)
    }

    /// Whether the absence of samples can make it true or false.
    pub(crate) fn has_timers(&self) -> bool {
        self.parsed.windows.iter().any(|window| !window.function.takes_numbers())
    }

    /// Whether one of its `missing` is true.
    pub(crate) fn is_silent(&self, memory: &[State], moment: Moment<'_>) -> bool {
        self.parsed.windows.iter().zip(memory).any(|(window, state)| {
            matches!(state, State::Seen(_) | State::Silent(_))
                && window.silence_due(state, moment).is_none()
        })
    }

    /// The longest time that it looks back.
    pub fn reach_ms(&self) -> u64 {
        let lengths = self.parsed.windows.iter().map(Window::reach_ms);
        lengths.chain(self.kept.first().map(|_| self.stale_ms)).max().unwrap_or_default()
    }

    /// Whether a sample has one of its names.
    #[inline]
    pub(crate) fn is_touched(&self, sample: &dyn Scope<Signal>) -> bool {
        self.parsed.reads_all
            || self.signals().iter().any(|signal| signal.is_of_body() && sample.has(signal))
    }

    /// Whether an evaluation would only repeat the last one from latest values.
    pub(crate) fn is_unchanged(&self, message: Given<'_>) -> bool {
        !self.kept.is_empty()
            && self.parsed.windows.is_empty()
            && !message.is_some_and(|sample| self.is_touched(sample))
    }

    /// Whether it has a value for a name of the sample that is at least as new. Without latest values, it assumes so.
    pub(crate) fn has_newer(
        &self,
        memory: &[State],
        sample: &dyn Scope<Signal>,
        measured: LogTime,
    ) -> bool {
        let is_newer = |(signal, state): (&Signal, &State)| {
            let State::Latest(Some(latest)) = state else { return false };
            let is_reading = signal.is_of_body() && sample.has(signal);
            is_reading && latest.at >= measured
        };
        if self.kept.is_empty() {
            return self.needs_body() && self.is_touched(sample);
        }
        self.kept.iter().zip(&memory[self.states()..]).any(is_newer)
    }

    /// The memory of a device that is watched from now on.
    pub fn begin(&self, at: LogTime) -> impl Iterator<Item = State> {
        let windows = self.parsed.windows.iter().map(move |window| window.begin(at));
        windows.chain((self.states()..self.memory_len()).map(|_| State::Latest(None)))
    }

    /// The same memory after a correction of the time. Latest values that had not expired at the `former` time count from now.
    pub(crate) fn begin_anew(&self, memory: &mut [State], former: LogTime, moment: Moment<'_>) {
        for (window, state) in self.parsed.windows.iter().zip(&mut *memory) {
            // A silence may have been proven by a wrong time.
            if let State::Silent(last) = *state {
                *state = State::Seen(last);
            }
            // The clock of a device does not concern `missing`.
            if !matches!(state, State::Seen(last) if *last <= moment.received) {
                window.begin_anew(state, moment.received);
            }
        }
        self.keep_anew(memory, former, moment);
    }

    /// The findings of its functions, as text for an alarm. Empty if none of them explains itself.
    pub fn findings(&self, memory: &[State]) -> String {
        let states = self.parsed.windows.iter().zip(memory);
        let findings: Vec<_> = states.filter_map(|(window, state)| window.explain(state)).collect();
        findings.join(", ")
    }

    /// Takes in a sample, or that time has passed. A function whose argument is over the budget takes in an undefined value.
    pub fn update<'m>(
        &self,
        memory: &mut [State],
        message: Given<'_>,
        moment: impl Into<Moment<'m>>,
    ) -> Result<(), OverBudget> {
        let moment = moment.into();
        self.weigh(memory, moment);
        if let Some(sample) = message {
            self.note_sample(memory, sample, moment.time, moment.holds);
            self.keep(memory, sample, moment);
        }
        let has_new_tag = |window: &Window<Signal>| {
            moment.has_new_tags && window.argument.names(&|signal| signal.tag().is_some())
        };
        let result = self.feed(memory, message, moment, |window| match message {
            None if window.function == Function::For => {
                has_window(&window.argument) || has_new_tag(window)
            }
            None => has_new_tag(window) && !window.argument.names(&Signal::is_of_body),
            // A latest value must not count again in an average.
            Some(sample) if window.function != Function::For && self.keeps_readings() => {
                window.argument.names(&|signal| signal.is_of_body() && sample.has(signal))
                    || !window.argument.names(&Signal::is_of_body)
            }
            Some(_) => true,
        });
        for (window, state) in self.parsed.windows.iter().zip(memory) {
            window.settle(state, moment);
        }
        result
    }

    /// Takes in a sample that is too old for all functions but `missing`.
    pub(crate) fn note_arrival(
        &self,
        memory: &mut [State],
        sample: &dyn Scope<Signal>,
        moment: Moment<'_>,
    ) -> Result<(), OverBudget> {
        let windows = &mut memory[..self.states()];
        self.feed(windows, Some(sample), moment, |window| window.function == Function::Missing)
    }

    fn feed(
        &self,
        memory: &mut [State],
        message: Given<'_>,
        moment: Moment<'_>,
        is_fed: impl Fn(&Window<Signal>) -> bool,
    ) -> Result<(), OverBudget> {
        let (states, latest) = memory.split_at_mut(self.states());
        let mut result = Ok(());
        for (place, window) in self.parsed.windows.iter().enumerate() {
            if !is_fed(window) {
                continue;
            }
            let (windows, rest) = states.split_at_mut(place);
            let view = View {
                condition: self,
                message,
                windows,
                latest,
                moment,
                assumes_lost_samples: false,
            };
            if view.is_in_doubt()
                && has_window(&window.argument)
                && view.truth(&window.argument) == Ok(None)
            {
                continue;
            }
            let value = window.argument.evaluate(&view).inspect_err(|over| result = Err(*over));
            let value = value.unwrap_or(Datum::Undefined);
            if rest[0].is_holding()
                && matches!(value, Datum::Undefined | Datum::Null)
                && message.is_some_and(|it| memory::ends_held(&window.argument, it, moment.holds))
            {
                rest[0] = State::Unknown;
            } else if !self.is_weighted(window, moment.holds) {
                window.update(&mut rest[0], moment, &value);
            } else if let Some(number) = value.as_number() {
                window.step(&mut rest[0], moment.time, number);
            }
        }
        result
    }

    /// `None`: it is undefined, so nothing follows from it.
    #[inline]
    pub fn holds<'m>(
        &self,
        memory: &[State],
        message: Given<'_>,
        moment: impl Into<Moment<'m>>,
    ) -> Result<Option<bool>, OverBudget> {
        self.view(memory, message, moment.into()).truth(&self.parsed.expression)
    }

    #[inline]
    fn view<'a>(&'a self, memory: &'a [State], message: Given<'a>, moment: Moment<'a>) -> View<'a> {
        let (windows, latest) = memory.split_at(self.states().min(memory.len()));
        View { condition: self, message, windows, latest, moment, assumes_lost_samples: false }
    }

    /// When to evaluate it again, even if no sample comes. The time is that of the device, so `missing` does not count.
    pub fn due(&self, memory: &[State], moment: Moment<'_>) -> Option<LogTime> {
        let states = self.parsed.windows.iter().zip(memory);
        let due = |(window, state): (&Window<Signal>, &State)| {
            if self.is_weighted(window, moment.holds) {
                window.step_due(state, moment.time)
            } else {
                window.due(state, moment)
            }
        };
        states.filter_map(due).min()
    }

    /// The same in the time of the log: for `missing`, and for `count` after an outage.
    pub(crate) fn silence_due(&self, memory: &[State], moment: Moment<'_>) -> Option<LogTime> {
        let states = self.parsed.windows.iter().zip(memory);
        states.filter_map(|(window, state)| window.silence_due(state, moment)).min()
    }
}

impl PartialEq for Condition {
    fn eq(&self, other: &Self) -> bool {
        self.text() == other.text()
    }
}

impl Eq for Condition {}

impl fmt::Debug for Condition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.text().fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::document::Value;
    use crate::query::fleet::Attribute;
    use crate::query::routing::Message;
    use crate::query::signal;
    use crate::testing::object;

    const SECOND: u64 = 1_000;

    struct EmptyTwin;

    impl Scope<Attribute> for EmptyTwin {
        fn get<'a>(&'a self, _: &'a Attribute) -> Datum<'a> {
            Datum::Undefined
        }
    }

    fn with_sample<T>(body: &str, look: impl FnOnce(&dyn Scope<Signal>) -> T) -> T {
        let message = Message {
            properties: BTreeMap::new(),
            system: &|_| Datum::Undefined,
            body: (!body.is_empty()).then(|| Value::Object(object(body))),
            twin: Some(&EmptyTwin),
        };
        look(&signal::Cached::new(&message))
    }

    fn parsed(text: &str) -> Condition {
        Condition::parse(text).expect(text)
    }

    /// It keeps latest values for a minute.
    fn keeping(text: &str) -> Condition {
        parsed(text).keeping(60 * SECOND, true, false)
    }

    fn memory_after(condition: &Condition, body: &str, moment: Moment<'_>) -> Vec<State> {
        let mut memory: Vec<_> = condition.begin(LogTime::new(0)).collect();
        with_sample(body, |it| condition.update(&mut memory, Some(it), moment))
            .expect("within the budget");
        memory
    }

    fn values(condition: &str, events: &str) -> String {
        values_of(&parsed(condition), events)
    }

    /// The value after each message, given as seconds and body, and at times without one, given as seconds alone.
    fn values_of(condition: &Condition, events: &str) -> String {
        let mut memory: Vec<_> = condition.begin(LogTime::new(0)).collect();
        let value = |event: &str| {
            let (seconds, body) = event.split_once(' ').unwrap_or((event, ""));
            let at = LogTime::new(seconds.parse::<u64>().expect("seconds") * SECOND);
            with_sample(body, |sample| {
                let message = (!body.is_empty()).then_some(sample);
                condition.update(&mut memory, message, at).expect("within the budget");
                match condition.holds(&memory, message, at).expect("within the budget") {
                    Some(true) => "+",
                    Some(false) => "-",
                    None => "?",
                }
            })
        };
        events.split(", ").map(value).collect()
    }

    #[test]
    fn functions_over_time_answer_as_documented() {
        for (condition, events, expected) in [
            ("x > 8", "0 {x:9}, 1 {x:8}, 2 {y:1}, 3", "+-??"),
            ("x > 8 for '10s'", "0 {x:9}, 5, 9 {x:9}, 10, 11 {y:1}, 12 {x:1}, 13", "???++--"),
            ("x > 8 for '10s'", "0 {x:9}, 5 {x:1}, 6 {x:9}, 12, 15, 16", "?-???+"),
            ("(x > 8 AND y = 1) for '5s'", "0 {x:9,y:1}, 5, 6 {x:9,y:2}", "?+-"),
            ("missing(x, '10s')", "5 {y:1}, 20, 21 {x:1}, 22, 40, 41", "-+---+"),
            ("avg(x, '8s') = 4", "0 {x:2}, 1 {x:6}, 2 {x:1}, 8, 9, 10", "-+---?"),
            ("min(x, '8s') = 2 AND max(x, '8s') = 6", "0 {x:2}, 1 {x:6}, 7, 8", "-++-"),
            ("count(x, '8s') < 2", "0 {x:2}, 1 {x:text}, 2 {y:1}, 8, 9", "+--++"),
            ("avg(x, '8s') = 4", "0 {x:9}, 1 {x:9}, 8 {x:4}, 9, 800 {x:4}", "---++"),
            ("rate(x, '80s') = 2", "3 {x:0}, 8 {x:10}, 14 {x:20}, 85 {x:164}", "?+-+"),
            ("rate(x, '80s') > 1", "0 {x:0}, 10 {x:5}, 20 {x:30}, 99, 100", "?-++?"),
            ("missing(x, '10s')", "0 {x:1}, 19 {x:null}, 20", "--+"),
            ("NOT changed(x, '10s')", "0 {x:a}, 9 {x:a}, 10 {x:a}, 11 {x:b}, 20, 21", "??+--+"),
            ("avg(x, '8s') > 4 for '4s'", "0 {x:9}, 4 {x:9}, 5 {x:0}, 6 {x:0}, 7 {x:0}", "?+++-"),
            ("IS_DEFINED(x) for '5s'", "0 {x:1}, 3, 5, 6 {y:1}", "??+-"),
            ("count(IS_DEFINED(x), '8s') = 2", "0 {x:1}, 1 {y:1}", "-+"),
            ("changed(x, '5s')", "0 {x:a}, 5 {x:a}, 6 {x:a}, 7 {x:[1]}, 8 {x:b}", "?---+"),
            ("rate(x, '80s') > 1", "0 {x:0}, 10 {x:50}, 91", "?+?"),
        ] {
            assert_eq!(values(condition, events), expected, "{condition}: {events}");
        }
    }

    proptest! {
        #[test]
        fn each_listed_name_can_be_pasted_into_a_condition(
            keys in prop::collection::vec(r#"(?i:in|not|null|true|for|\$twin|\$body)|[a-b0.$ "\\\[\]]{0,5}|.{0,3}"#, 1..3),
        ) {
            let nested = |inner, key: &String| Value::Object([(key.clone(), inner)].into());
            let body = keys.iter().rev().fold(Value::Integer(41), nested);
            let path: Vec<_> = keys.into_iter().map(Segment::Member).collect();
            let name = crate::readings::written(&path);
            prop_assert_eq!(Path::parse(&name).map(|path| path.segments), Ok(path));
            let (properties, system) = (BTreeMap::new(), &|_| Datum::Undefined);
            let message = Message { properties, system, body: Some(body), twin: None };
            let condition = Condition::parse(&format!("{name} > 40 AND ABS({name}) IN [{name}]"));
            let sample = signal::Cached::new(&message);
            let holds = condition.expect(&name).holds(&[], Some(&sample), LogTime::new(0));
            prop_assert_eq!(holds, Ok(Some(true)), "{}", name);
        }
    }

    #[test]
    fn a_condition_says_whether_columns_can_answer_it() {
        for (text, names, ignores) in [
            ("(a.b > 8 AND NOT on) for '5m'", Some("a.b on"), true),
            ("avg(x, '5m') > y * 2", Some("x y"), true),
            ("x > $twin.tags.limit", Some("x"), false),
            ("x > tags.limit", Some("x"), false),
            ("$body.tags.limit > 1", Some("tags.limit"), true),
            ("x > 1 AND $properties.tags.level = 'high'", None, false),
            ("missing(x, '5m')", Some("x"), false),
            ("x = null OR IS_OBJECT(y)", Some("x y"), false),
            ("$body > 1", None, true),
            ("x > 1 AND $properties.level = 'high'", None, false),
        ] {
            let condition = Condition::parse(text).expect(text);
            let found = condition.readings().map(|names| Vec::from_iter(names).join(" "));
            assert_eq!(
                (found.as_deref(), condition.ignores_other_types()),
                (names, ignores),
                "{text}"
            );
        }
    }

    #[test]
    fn a_long_text_is_no_value_for_missing() {
        for (characters, expected) in [(128, "---"), (129, "--+")] {
            let events = format!("0 {{x:1}}, 19 {{x:{}}}, 20", "e".repeat(characters));
            assert_eq!(values("missing(x, '10s')", &events), expected);
        }
    }

    #[test]
    fn unusual_is_undefined_until_a_week_of_numbers_is_known() {
        let days = |value: &str, days: u64| {
            let event = |day: u64| format!("{} {{x:{value}}}", day * 24 * 3_600);
            (0..days).map(event).collect::<Vec<_>>().join(", ")
        };
        assert_eq!(values("unusual(x)", &days("4", 9)), "???????--");
        assert_eq!(values("unusual(x, 3)", &days("warm", 9)), "?".repeat(9));
        let rare = format!("{}, 700000 {{y:1}}, 700001", days("4", 9));
        assert_eq!(values("NOT unusual(x)", &rare), "???????++++", "it stays until the next value");
    }

    #[test]
    fn what_makes_no_sense_is_refused_with_its_place() {
        for (text, at, problem) in [
            ("x > 8 for '400d'", 11, "too long: use at most 7d"),
            ("x > 8 for 5", 11, "a length of time, such as '5m'"),
            ("avg(x, '5 minutes') > 1", 8, "write 90s, 5m, 12h or 7d"),
            ("avg(x) > 1", 6, "a comma and a length of time"),
            ("avg(max(x, '1m'), '5m') > 1", 1, "no other function over time"),
            ("median(x, '5m') > 1", 1, "there is no function median: use AVG, MIN"),
            ("unusal(x)", 1, "there is no function unusal: did you mean UNUSUAL?"),
            ("unusual(x, '5m')", 12, "a number, such as 3,"),
            ("unusual(x, 0.5)", 12, "use a number from 1 to 100"),
            ("unusual(avg(x, '5m'))", 1, "within UNUSUAL may be no other function over time"),
            ("$twins.tags.x = 1", 1, "use $body, $twin"),
            ("$properties = 1", 1, "$properties.level"),
        ] {
            let wrong = Condition::parse(text).expect_err(text);
            assert!(wrong.at == at && wrong.problem.contains(problem), "{text}: {wrong}");
        }
        let many = ["x > 1 for '1s'"; 9].join(" AND ");
        assert!(Condition::parse(&many).expect_err("nine").problem.contains("more than 8"));
    }

    #[test]
    fn latest_values_stand_in_for_a_sample_and_for_the_twin() {
        for (text, events, expected) in [
            ("missing(x, '5s') AND NOT (y > tags.low)", "0 {x:1,y:1}, 14, 15", "--+"),
            ("missing(x, '5s') AND NOT (y > 1)", "0 {x:1}, 15", "-?"),
            ("count(tags.low = 1, '1m') = 2 AND y = 1", "0 {y:1}, 1 {y:1}", "-+"),
            ("x + y = 3", "0 {x:1}, 60 {y:2}, 61 {y:2}", "?+?"),
        ] {
            assert_eq!(values_of(&keeping(text), events), expected, "{text}");
        }
    }

    #[test]
    fn a_condition_remembers_only_what_it_can_need() {
        // Whether its rule has other names, and a schedule; all states, those of the twin, and the seconds that it looks back.
        for (text, (has_others, is_scheduled), expected) in [
            ("a > tags.low", (false, false), (0, 0, 0)),
            ("a > tags.low", (true, false), (1, 0, 3_600)),
            ("a > tags.low", (false, true), (2, 0, 3_600)),
            ("avg(a, '1m') > tags.low", (false, false), (3, 1, 3_600)),
            ("(a > tags.low) for '1m'", (false, false), (1, 1, 70)),
            ("avg(a, '1m') > 1", (false, false), (1, 0, 60)),
            ("IS_DEFINED(a)", (false, false), (1, 0, 3_600)),
            ("unusual(a)", (false, false), (1, 0, 604_800)),
        ] {
            let it = parsed(text).keeping(3_600 * SECOND, has_others, is_scheduled);
            assert_eq!(
                (it.memory_len(), it.twin_states(), it.reach_ms() / SECOND),
                expected,
                "{text}"
            );
        }
    }

    #[test]
    fn a_condition_tells_what_it_reads_and_when_it_decides() {
        for (text, names, explaining, flags) in [
            ("a > tags.low", "a", 0, "twin"),
            ("unusual(a) OR unusual(b)", "a b", 2, "b"),
            ("missing(a, '1m')", "a", 0, "timers silence"),
            ("count($properties.x, '1m') > 1", "", 0, "timers b"),
        ] {
            let it = parsed(text);
            let reads_b = it.reads_body(&|path| path[0].member() == Some("b"));
            let found = [it.needs_twin(), it.has_timers(), it.notices_silence(), reads_b];
            assert_eq!(
                found,
                ["twin", "timers", "silence", "b"].map(|flag| flags.contains(flag)),
                "{text}"
            );
            assert_eq!(Vec::from_iter(it.reading_names()).join(" "), names);
            assert_eq!((it.explaining(), format!("{it:?}")), (explaining, format!("{text:?}")));
            assert!(it == keeping(text) && it != parsed("z"), "its text identifies it");
        }
    }

    #[test]
    fn a_sample_matters_if_it_has_a_name_and_is_behind_if_that_has_a_newer_value() {
        // The condition has seen `a` at 10. Whether the sample touches it, changes nothing, and is behind.
        for (condition, body, ms, expected) in [
            (parsed("a > tags.low"), "{a:1}", 11, [true, false, true]),
            (parsed("a > tags.low"), "{b:1}", 9, [false, false, false]),
            (parsed("tags.low = 1"), "{b:1}", 9, [true, false, false]),
            (keeping("a > 1 AND $properties.x = 1"), "{b:1}", 9, [true, false, false]),
            (keeping("a > b"), "{a:1}", 10, [true, false, true]),
            (keeping("a > b"), "{a:1}", 11, [true, false, false]),
            (keeping("a > b"), "{c:1}", 9, [false, true, false]),
            (keeping("avg(a, '1m') > b"), "{c:1}", 9, [false, false, false]),
        ] {
            let memory = memory_after(&condition, "{a:1}", LogTime::new(10).into());
            let found = with_sample(body, |it| {
                let is_behind = condition.has_newer(&memory, it, LogTime::new(ms));
                [condition.is_touched(it), condition.is_unchanged(Some(it)), is_behind]
            });
            assert_eq!(found, expected, "{condition:?}: {body} at {ms}");
        }
    }

    #[test]
    fn a_correction_of_the_time_keeps_fresh_values_and_a_silence_from_before() {
        let condition = keeping("missing(x, '5s') AND y > tags.low");
        let time = |second| LogTime::new(second * SECOND);
        for (former, now, seen, kept) in [(160, 50, 50, 3), (161, 200, 100, 1)] {
            let mut memory = memory_after(&condition, "{x:1,y:1}", time(100).into());
            condition.begin_anew(&mut memory, time(former), time(now).into());
            let is_kept = |it: &&State| matches!(it, State::Latest(Some(it)) if it.at == time(now));
            assert_eq!(
                (&memory[0], memory.iter().filter(is_kept).count()),
                (&State::Seen(time(seen)), kept)
            );
            let is_silent = [14, 15].map(|it| condition.is_silent(&memory, time(seen + it).into()));
            assert_eq!(is_silent, [false, true]);
        }
    }

    #[test]
    fn a_duration_does_not_begin_with_a_count_that_a_gap_may_have_lowered() {
        let at = LogTime::new(SECOND);
        let moment = Moment { unread_until: Some(at), ..at.into() };
        for (text, state) in [
            ("count(x, '8s') < 3 for '5s'", State::Unknown),
            ("count(x, '8s') > 0 for '5s'", State::Held(Some(at))),
        ] {
            assert_eq!(memory_after(&parsed(text), "{x:1}", moment)[1], state, "{text}");
        }
    }
}
