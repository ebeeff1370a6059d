//! What the condition of an instance has said in the step that it has just taken. Only explanations ask.

use super::Instance;
use crate::ids::LogTime;
use crate::query::rule_condition::{Given, Input};
use crate::query::window::State;
use crate::rules::backtest::explanation::{Evaluation, Verdict};
use crate::rules::version::Version;

impl Instance {
    /// `None`: the step has not concerned `when`. `former`: the inputs of the last evaluation.
    pub(in crate::rules) fn evaluation(
        &self,
        version: &Version,
        message: Given<'_>,
        at: LogTime,
        former: &[Input],
    ) -> Option<Evaluation> {
        let (rule, moment) = (&version.rule, self.moment(version, at));
        let follows_time = rule.when.states() > 0 || rule.schedule.is_some();
        let is_touched =
            message.is_some_and(|it| !rule.reads_samples() || rule.when.is_touched(it));
        if !follows_time && !is_touched {
            return None;
        }
        let memory = &self.states[..rule.when.memory_len()];
        let verdict = match rule.when.holds(memory, message, moment).ok().flatten() {
            Some(true) if self.is_outside_hours(version, moment.time) => Verdict::OutsideHours,
            Some(true) => Verdict::True,
            Some(false) => Verdict::False,
            None if memory.iter().any(|it| matches!(it, State::Held(Some(_)))) => Verdict::Waiting,
            None => Verdict::Undefined,
        };
        let inputs = rule.when.inputs(memory, message, moment, former);
        Some(Evaluation { at, inputs, verdict, is_raised: self.is_raised() })
    }
}
