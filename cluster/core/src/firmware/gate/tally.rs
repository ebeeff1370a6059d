//! The scores that a pass has collected, and the comparisons that follow from them.
//!
//! It holds only the samples, so its size does not depend on the fleet's: at most 120 KB for each signal.

use std::collections::BTreeMap;

use super::windows::{Cohort, Group};
use super::{Comparison, DOUBT_PERCENT, Gate, Share, Signal, Windows, evidence};
use crate::definitions::Plan;
use crate::firmware::action::{ActionState, Membership};
use crate::firmware::candidate::Candidate;
use crate::firmware::sentence::number;
use crate::firmware::state::State;
use crate::ids::LogTime;

/// Devices name their own time zones. Those of further cohorts are not observed.
const COHORTS_MAX: usize = 64;

#[derive(Debug, Clone, PartialEq, Default)]
pub struct Tally {
    cohorts: BTreeMap<Cohort, Sample>,
    /// Whether any device waits that updated ones can be compared with.
    has_others: bool,
    /// Offers to the reserve have begun. They follow the order of ids, so its rest is no random sample.
    is_reserve_used: bool,
    /// Whether any device outside the reserve still waits for its first offer.
    has_queue: bool,
    /// The scores of each observed device that was updated when no others waited.
    unmatched: Vec<Vec<Option<f64>>>,
}

#[derive(Debug, Clone, PartialEq, Default)]
struct Sample {
    /// The times of the updates.
    starts: Vec<LogTime>,
    /// One for each signal.
    scores: Vec<Scores>,
}

#[derive(Debug, Clone, PartialEq, Default)]
struct Scores {
    updated: Vec<f64>,
    others: Vec<f64>,
}

impl Tally {
    pub(in crate::firmware) fn add(
        &mut self,
        windows: &Windows,
        device: &Candidate,
        membership: &Membership,
    ) {
        let update = &membership.update;
        if update.state == ActionState::Waiting && update.offer.is_none() && !self.has_queue {
            self.has_queue =
                device.updates.open().is_none() && !windows.is_drawn_for_reserve(device);
        }
        self.is_reserve_used |= update.offer.is_some() && windows.is_reserve(device, membership);
        let Some(group) = windows.group(device, membership) else { return };
        if windows.is_unmatched(device, membership) {
            self.unmatched.push(device.observed.scores.clone());
            return;
        }
        self.has_others |= group == Group::Others;
        let cohort = windows.cohort(device, membership);
        if group == Group::Updated && self.cohorts.len() < COHORTS_MAX {
            self.cohorts.entry(cohort.clone()).or_default();
        }
        let scores = &device.observed.scores;
        let sample = if scores.is_empty() {
            self.cohorts.get_mut(&cohort)
        } else {
            Some(self.cohorts.entry(cohort).or_default())
        };
        let Some(sample) = sample else { return };
        if group == Group::Updated {
            sample.starts.push(update.changed);
        }
        sample.scores.resize_with(sample.scores.len().max(scores.len()), Scores::default);
        for (Scores { updated, others }, score) in sample.scores.iter_mut().zip(scores) {
            if group == Group::Updated { updated } else { others }.extend(*score);
        }
    }

    /// Whether the reserve must wait for other devices.
    pub(in crate::firmware) fn has_queue(&self) -> bool {
        self.has_queue
    }

    /// Whether there are updated devices, and others to compare them with.
    pub(in crate::firmware) fn can_compare(&self) -> bool {
        self.has_others && !self.is_reserve_used && !self.cohorts.is_empty()
    }

    /// The times of the updates in each cohort. None if there is nothing to compare them with.
    pub(super) fn starts(&self) -> impl Iterator<Item = (&Cohort, &[LogTime])> {
        let cohorts = self.cohorts.iter().filter(|_| self.can_compare());
        cohorts.map(|(cohort, sample)| (cohort, &sample.starts[..]))
    }

    /// Says why a last phase looks harmful, if it does. Without a control group, affected devices are held to the limits of
    /// failures, on top of the share that the last control group had.
    pub(in crate::firmware) fn suspicion(&self, plan: &Plan, state: &State) -> Option<String> {
        let is_resumed = state.gate_start > state.start && state.gate_start == state.phase_start;
        let devices = self.unmatched.len() as u32;
        plan.gate.signals.iter().enumerate().find_map(|(index, signal)| {
            let applies = match signal {
                Signal::Reconnects(_) | Signal::Offline => true,
                // These ignore a device's habits, so they could pause a campaign again after each resume.
                Signal::Alarms | Signal::Condition(_) => !is_resumed,
                Signal::Reading { .. } => false,
            };
            let level = applies.then(|| signal.levels(&[], &[])[0])?;
            let scores = self.unmatched.iter().filter_map(|scores| *scores.get(index)?);
            let affected = scores.filter(|score| *score >= level).count() as u32;
            let others = state.gate.get(index).map(|it| it.others).unwrap_or_default();
            let usual = f64::from(others.affected) / f64::from(others.devices.max(1));
            let allowed = f64::from(plan.failure_percent) / 100.0 + evidence::TOLERATED * usual;
            let is_over = f64::from(affected) > allowed * f64::from(devices);
            (is_over && affected >= plan.failures_min).then(|| {
                let (affected, devices) = (number(affected), number(devices));
                let what = signal.predicate(0, level);
                format!("{affected} of {devices} updated devices {what}, with no others to compare")
            })
        })
    }

    pub(in crate::firmware) fn compare(&self, gate: &Gate) -> Vec<Comparison> {
        let compare = |(index, signal): (usize, &Signal)| {
            let cohorts = self.cohorts.values().filter_map(|sample| sample.scores.get(index));
            let cohorts = cohorts.filter(|it| !it.updated.is_empty() && !it.others.is_empty());
            compare(signal, &cohorts.collect::<Vec<&Scores>>(), gate.signals.len())
        };
        gate.signals.iter().enumerate().map(compare).collect()
    }
}

fn compare(signal: &Signal, cohorts: &[&Scores], signals: usize) -> Comparison {
    let name = signal.name().to_owned();
    if cohorts.is_empty() {
        let sentence = format!("No devices could be compared on {name}");
        let (updated, others) = Default::default();
        return Comparison { signal: name, updated, others, evidence_percent: 0, sentence };
    }
    let updated: Vec<f64> = cohorts.iter().flat_map(|it| &it.updated).copied().collect();
    let others: Vec<f64> = cohorts.iter().flat_map(|it| &it.others).copied().collect();
    let levels = signal.levels(&updated, &others);
    let weigh = |level: &f64| {
        let shares = |it: &&Scores| (share(&it.updated, *level), share(&it.others, *level));
        evidence::weigh(&cohorts.iter().map(shares).collect::<Vec<_>>())
    };
    let weights: Vec<f64> = levels.iter().map(weigh).collect();
    // The sentence is about the mildest level, unless another one is suspicious and has more evidence.
    let suspicion = |at: &usize| evidence::percent(weights[*at], signals).max(DOUBT_PERCENT - 1);
    let shown = (0..levels.len()).rev().max_by_key(suspicion).unwrap_or_default();
    let (updated, others) = (share(&updated, levels[shown]), share(&others, levels[shown]));
    let sentence = format!(
        "{} of {} updated devices {}, against {} of {} others",
        number(updated.affected),
        number(updated.devices),
        signal.predicate(shown, levels[shown]),
        number(others.affected),
        number(others.devices)
    );
    let evidence_percent = evidence::percent(evidence::mean(&weights), signals);
    Comparison { signal: name, updated, others, evidence_percent, sentence }
}

fn share(scores: &[f64], level: f64) -> Share {
    let affected = scores.iter().filter(|score| **score >= level).count();
    Share { affected: affected as u32, devices: scores.len() as u32 }
}
