//! Why a rule has fired for one device, or has not: the changes of its verdict in a back-test, with the values that caused them.

use std::collections::VecDeque;

use super::{Backtester, TestedDevice};
use crate::ids::LogTime;
use crate::query::Scope;
use crate::query::rule_condition::{Given, Input};
use crate::query::signal::Signal;

/// The newest changes that an explanation keeps.
pub const CHANGES_MAX: usize = 200;

/// The value of a rule's `when`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    True,
    False,
    Undefined,
    /// The condition before a `for` holds, but not yet for long enough.
    Waiting,
    /// It is true outside the rule's schedule.
    OutsideHours,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Evaluation {
    pub at: LogTime,
    pub inputs: Vec<Input>,
    pub verdict: Verdict,
    /// Whether the alarm is active afterwards. With `until`, it can outlast a true verdict.
    pub is_raised: bool,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Explanation {
    /// The evaluations whose verdict or alarm differs from the one before, oldest first.
    pub changes: VecDeque<Evaluation>,
    /// The changes before those.
    pub omitted: u64,
    /// The evaluation of the last sample.
    pub latest: Option<Evaluation>,
}

/// An explanation during its test.
#[derive(Debug)]
pub(super) struct Recorder {
    explanation: Explanation,
    until: LogTime,
    /// The inputs of the last sample, also before the test begins. `None`: there was none.
    inputs: Option<Vec<Input>>,
}

impl Verdict {
    pub fn name(self) -> &'static str {
        match self {
            Self::True => "true",
            Self::False => "false",
            Self::Undefined => "undefined",
            Self::Waiting => "waiting for the duration",
            Self::OutsideHours => "outside the hours",
        }
    }
}

impl Explanation {
    fn add(&mut self, evaluation: Evaluation) {
        let state = |it: &Evaluation| (it.verdict, it.is_raised);
        if self.changes.back().map(state) == Some(state(&evaluation)) {
            return;
        }
        if self.changes.len() == CHANGES_MAX {
            self.changes.pop_front();
            self.omitted += 1;
        }
        self.changes.push_back(evaluation);
    }
}

impl Backtester {
    /// Records the evaluations up to a time. The test must have only one device.
    pub fn explaining(mut self, until: LogTime) -> Self {
        let explanation = Explanation::default();
        self.recorder = Some(Box::new(Recorder { explanation, until, inputs: None }));
        self
    }

    /// Whether the rule is evaluated for a sample or an event.
    pub fn is_touched(&self, sample: &dyn Scope<Signal>) -> bool {
        self.version.is_touched(sample)
    }

    /// The result of [`Self::explaining`], after the device has left.
    pub fn explanation(self) -> Explanation {
        self.recorder.map(|recorder| recorder.explanation).unwrap_or_default()
    }

    /// Follows each step of the device.
    #[inline]
    pub(super) fn record(&mut self, device: &TestedDevice, sample: Given<'_>, at: LogTime) {
        let Some(recorder) = self.recorder.as_mut().filter(|it| at <= it.until) else { return };
        let former = recorder.inputs.as_deref().unwrap_or_default();
        let Some(evaluation) = device.instance.evaluation(&self.version, sample, at, former) else {
            return;
        };
        if sample.is_some() {
            recorder.inputs = Some(evaluation.inputs.clone());
        }
        // Before the first sample, an undefined verdict says nothing.
        let is_blank = recorder.inputs.is_none() && evaluation.verdict == Verdict::Undefined;
        if device.is_replay || is_blank {
            return;
        }
        if sample.is_some() {
            recorder.explanation.latest = Some(evaluation.clone());
        }
        recorder.explanation.add(evaluation);
    }
}
