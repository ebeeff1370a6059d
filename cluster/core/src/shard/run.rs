//! A run of a shard's rules: what they have decided, how far they are, and what they remember.
//!
//! All of it is committed in one entry, so that each decision takes effect once (P9). What the rules remember follows from the
//! stream, too. It is saved now and then, so that a new leader does not have to read again as far as the rules look back.

use minicbor::{Decode, Encode};

use crate::ids::{DeviceId, Etag, LogTime, Offset};
use crate::level::FeatureLevel;
use crate::mutants::{Mutation, is_planted};
use crate::operations::{Decide, Operation as _};
use crate::query::baseline::extremes;
use crate::query::rule_condition::Memory;
use crate::query::window::State;
use crate::readings;
use crate::refusal::Refusal;
use crate::rules::timeline::Timeline;
use crate::stream::RulesProgress;

#[derive(Debug, Clone, PartialEq, Encode, Decode)]
pub struct Run {
    /// How many runs there were before. After another one it is refused, and the rules begin again from what is committed.
    #[n(0)]
    pub number: u64,
    /// The rules have processed everything before. `None`: there are no rules any more.
    #[n(1)]
    pub next: Option<Offset>,
    /// Up to this time the rules have also noticed that time has passed.
    #[n(2)]
    pub until: LogTime,
    #[n(3)]
    pub decisions: Vec<(DeviceId, Decide)>,
    /// Replaces what the rules have remembered of these devices.
    #[n(4)]
    pub remembered: Vec<(DeviceId, Vec<Remembered>)>,
    /// Everything that has changed is saved.
    #[n(5)]
    pub saved: Option<Saved>,
}

/// The saved state of one rule for one device.
#[derive(Debug, Clone, PartialEq, Encode, Decode)]
pub struct Remembered {
    /// The etag of the rule. After a change it remembers nothing.
    #[n(0)]
    pub rule: Etag,
    /// It includes the messages before this offset.
    #[n(1)]
    pub through: Offset,
    /// When it was saved.
    #[n(2)]
    pub at: LogTime,
    #[n(3)]
    pub when: Memory,
    #[n(4)]
    pub until: Memory,
    /// `None`: the rule has seen no sample, or the cluster was below [`readings::LEVEL`].
    #[n(5)]
    pub timeline: Option<Timeline>,
}

/// A checkpoint: after a failover, these rules replay the stream from this offset.
#[derive(Debug, Clone, PartialEq, Eq, Default, Encode, Decode)]
pub struct Saved {
    #[n(0)]
    pub from: Offset,
    #[n(1)]
    pub rules: Vec<Etag>,
}

impl Run {
    /// The feature level that replicas need to read it.
    pub fn level_needed(&self) -> FeatureLevel {
        let rules = self.remembered.iter().flat_map(|(_, rules)| rules);
        let states = rules.clone().flat_map(|rule| rule.when.0.iter().chain(&rule.until.0));
        let of_states = states.filter_map(|state| match state {
            State::Baseline(baseline) => baseline.extremes.map(|_| extremes::LEVEL),
            State::Rate(_) | State::Latest(_) => Some(readings::LEVEL),
            State::Unknown
            | State::Held(_)
            | State::Seen(_)
            | State::Constant { .. }
            | State::Numbers(_) => None,
        });
        let of_timelines = rules.filter(|rule| rule.timeline.is_some()).map(|_| readings::LEVEL);
        let of_decisions = self.decisions.iter().map(|(_, decide)| decide.level());
        of_states.chain(of_timelines).chain(of_decisions).max().unwrap_or(FeatureLevel::FIRST)
    }

    /// Leaves out what some builds of the cluster cannot read: the reasons for the ends of alarms, and state that the next leader
    /// learns again.
    pub fn downgrade(&mut self, is_active: impl Fn(FeatureLevel) -> bool) {
        for (_, decide) in &mut self.decisions {
            decide.downgrade(&is_active);
        }
        if is_active(readings::LEVEL) {
            return;
        }
        let has_extremes = is_active(extremes::LEVEL);
        for rule in self.remembered.iter_mut().flat_map(|(_, rules)| rules) {
            rule.timeline = None;
            for Memory(states) in [&mut rule.when, &mut rule.until] {
                states.retain(|state| !matches!(state, State::Latest(_)));
                for state in states {
                    if let State::Rate(rate) = state {
                        *state = State::Numbers(Box::new(rate.numbers.clone()));
                    } else if let State::Baseline(baseline) = state {
                        baseline.extremes = baseline.extremes.filter(|_| has_extremes);
                    }
                }
            }
        }
    }
}

impl RulesProgress {
    pub(crate) fn apply(&mut self, run: &Run) -> Result<(), Refusal> {
        if run.number != self.runs {
            let current = self.next.unwrap_or_default();
            return Err(Refusal::CursorBehind { group: "rules".to_owned(), current });
        }
        let is_apart = !run.decisions.is_empty() && is_planted(Mutation::RulesApart);
        let next = if is_apart { self.next } else { run.next };
        *self = Self { runs: run.number.wrapping_add(1), next, until: run.until };
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::change::StreamChange;
    use crate::query::baseline::Baseline;

    #[test]
    fn newer_state_needs_its_level_and_a_downgraded_run_has_none() {
        let run = |extremes, is_in_until| {
            let baseline = Baseline { days: 9, extremes, ..Baseline::default() };
            let mut both = [Memory(vec![State::Baseline(Box::new(baseline))]), Memory::default()];
            both.rotate_left(usize::from(is_in_until));
            let ([when, until], at) = (both, LogTime::new(1));
            let (rule, through) = (Etag::new(1), Offset::new(1));
            let rule = Remembered { rule, through, at, when, until, timeline: None };
            let remembered = vec![(DeviceId::from_key("pump").expect("an id"), vec![rule])];
            Run { number: 0, next: None, until: at, decisions: Vec::new(), remembered, saved: None }
        };
        let level = |run: &Run| StreamChange::RunRules(Box::new(run.clone())).level();
        for is_in_until in [false, true] {
            let mut new = run(Some(extremes::Extremes::default()), is_in_until);
            assert_eq!(level(&new), extremes::LEVEL);
            let Remembered { when, timeline, .. } = &mut new.remembered[0].1[0];
            when.0.push(State::Latest(None));
            *timeline = Some(Timeline::default());
            assert_eq!(level(&new), readings::LEVEL);
            new.downgrade(|level| level <= extremes::LEVEL);
            assert_eq!(level(&new), extremes::LEVEL);
            new.downgrade(|level| level == FeatureLevel::FIRST);
            assert_eq!((level(&new), new), (FeatureLevel::FIRST, run(None, is_in_until)));
        }
    }

    #[test]
    fn a_run_after_another_one_is_refused_and_changes_nothing() {
        let run = |number, next| Run {
            number,
            next: Some(Offset::new(next)),
            until: LogTime::new(next),
            decisions: Vec::new(),
            remembered: Vec::new(),
            saved: None,
        };
        let mut progress = RulesProgress::default();
        progress.apply(&run(0, 5)).expect("the first");
        progress.apply(&run(1, 9)).expect("the second");
        let before = progress;
        for late in [run(0, 5), run(1, 9), run(3, 10)] {
            progress.apply(&late).expect_err("there was another one");
            assert_eq!(progress, before);
        }
    }
}
