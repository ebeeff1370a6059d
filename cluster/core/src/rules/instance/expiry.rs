//! `for` assumes that its condition holds until a sample says otherwise. That raises an alarm, but an expired value moves no machine.

use super::Instance;
use crate::mutants::{Mutation, is_planted};
use crate::query::window::Moment;
use crate::rules::version::Version;

impl Instance {
    /// Whether the action of a raise, or else `onClear`, must wait for a fresh sample.
    pub(super) fn withholds(&self, version: &Version, is_raise: bool, moment: Moment<'_>) -> bool {
        let rule = &version.rule;
        let rests_on_expired = || {
            let (of_when, of_until) = self.states.split_at(rule.when.memory_len());
            match rule.until.as_ref().filter(|_| !is_raise) {
                Some(until) => until.rests_on_expired(of_until, true, moment),
                None => rule.when.rests_on_expired(of_when, is_raise, moment),
            }
        };
        self.lacks_evidence(rule, moment) && !is_planted(Mutation::StaleActs)
            || version.reads_samples && rule.acts() && rests_on_expired()
    }
}
