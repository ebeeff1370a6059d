//! Finds the targets of `toInput`: the present members of an input of the watched asset.
//!
//! A condition needs all shards. While one of them does not answer, the actions wait like those of a late alarm (P12).

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::time::Duration;

use drover_core::definitions::{Kind, TARGETS_MAX};
use drover_core::ids::DeviceId;
use drover_core::operations::{Decide, Raise, Verdict};
use drover_core::rules::{Decision, Timing, Transition};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep, timeout_at};
use tokio_util::task::AbortOnDropHandle;

use crate::error::Error;
use crate::hub::cluster::Cluster;
use crate::shard::leader::ShardLeader;
use crate::storage::{self, state};

/// One run waits this long for its searches. The other rules of the shard wait, too.
const WAIT: Duration = Duration::from_millis(500);
/// When an action without targets looks for the result of its search again.
pub(super) const POSTPONE_MS: u64 = 1_000;
/// An older search begins again, because the members may have changed.
const SEARCH_AGE_MAX: Duration = Duration::from_secs(30);
const SEARCHES_MAX: usize = 32;
const RETRY: Duration = Duration::from_millis(100);

/// The targets, or why there are none. A reason names neither a member nor a condition, because callers with a scope read it.
type Found = Result<BTreeSet<DeviceId>, String>;

#[derive(Debug)]
struct Search {
    began: Instant,
    task: AbortOnDropHandle<Found>,
}

#[derive(Debug)]
pub(super) struct Inputs {
    cluster: Cluster,
    /// Those that have outlasted their run, by asset and rule.
    searches: Mutex<BTreeMap<(DeviceId, String), Search>>,
}

/// The input whose members a decision needs. `onClear` needs none, because it goes to those that got the raise.
fn input_of(decision: &Decision) -> Option<&str> {
    if let Transition::Raise { rule, timing: Timing::Now, .. } | Transition::Act(rule) =
        &decision.what
    {
        rule.to_input.as_deref()
    } else if let Transition::Raise { rule, timing: Timing::Late(_), .. } = &decision.what {
        rule.to_input.as_deref().filter(|_| rule.holds_targets())
    } else {
        None
    }
}

impl Inputs {
    pub(super) fn new(cluster: Cluster) -> Self {
        Self { cluster, searches: Mutex::default() }
    }

    /// Gives the changes of one run their targets, or the reason why they have none. Returns the decisions whose actions must wait.
    pub(super) async fn add_targets<'d>(
        &self,
        leader: &ShardLeader,
        decided: &mut Vec<(&'d Decision, (DeviceId, Decide))>,
    ) -> Result<Vec<&'d Decision>, storage::Error> {
        self.searches.lock().retain(|_, it| it.began.elapsed() < SEARCH_AGE_MAX);
        let is_stalled = self.searches.lock().values().any(|it| !it.task.is_finished());
        let deadline = Instant::now() + if is_stalled { Duration::ZERO } else { WAIT };
        let mut postponed = Vec::new();
        for (decision, (device, mut decide)) in mem::take(decided) {
            let is_late = matches!(decide.verdict, Verdict::RaiseLate(..));
            if let Some(input) = input_of(decision)
                && let Verdict::Raise(raise) | Verdict::Act(raise) | Verdict::RaiseLate(raise, ..) =
                    &mut decide.verdict
                && (!raise.is_halted || raise.plan.as_ref().is_some_and(|it| it.has_on_clear))
            {
                // A device can have the name of an asset.
                let identity = state::device(leader.storage(), leader.shard, &device)?;
                let found = if identity.is_some_and(|it| it.asset.is_some()) {
                    self.members(decision, input, deadline).await
                } else {
                    Some(Err("toInput needs an asset, and the rule watches a device".to_owned()))
                };
                match found {
                    Some(Ok(devices)) => {
                        if let Some(to) = raise.plan.as_mut().and_then(|it| it.targets.as_mut()) {
                            to.devices = devices;
                        }
                    }
                    Some(Err(reason)) => raise.refusal = Some(reason),
                    // It waits already. A halted raise waits, too, because it must hold its targets.
                    None if is_late => {}
                    None => {
                        postponed.push(decision);
                        if matches!(decision.what, Transition::Act(_)) {
                            continue;
                        }
                        let alarm =
                            Raise { command: None, desired: None, plan: None, ..(**raise).clone() };
                        decide.verdict = Verdict::RaiseLate(Box::new(alarm), decision.at, true);
                    }
                }
            }
            decided.push((decision, (device, decide)));
        }
        Ok(postponed)
    }

    /// `None`: they are not known yet.
    async fn members(&self, decision: &Decision, input: &str, deadline: Instant) -> Option<Found> {
        let asset = &decision.device;
        let definition = self.cluster.definition(Kind::Asset, asset.as_str()).ok();
        let Some(given) = definition.as_ref().and_then(|it| it.asset()?.inputs.get(input)) else {
            return Some(Err(format!("the asset has no input {input}")));
        };
        if given.selector().is_none() {
            return Some(counted(input, given.ids().cloned().collect()));
        }
        let key = (asset.clone(), decision.rule.clone());
        let former = self.searches.lock().remove(&key);
        let former = former.filter(|_| matches!(decision.what, Transition::Act(_)));
        if former.is_none() && self.searches.lock().len() >= SEARCHES_MAX {
            return None;
        }
        let mut search = former.unwrap_or_else(|| {
            let task = tokio::spawn(find(self.cluster.clone(), asset.clone(), input.to_owned()));
            Search { began: Instant::now(), task: AbortOnDropHandle::new(task) }
        });
        if let Ok(found) = timeout_at(deadline, &mut search.task).await {
            return found.ok();
        }
        self.searches.lock().insert(key, search);
        None
    }
}

async fn find(cluster: Cluster, asset: DeviceId, input: String) -> Found {
    loop {
        match Box::pin(cluster.asset_members(asset.as_str(), &input)).await {
            Ok(ids) => return counted(&input, ids.into_iter().collect()),
            Err(error) if error.is_retryable() => {}
            Err(error) => return Err(failure(&input, &error)),
        }
        sleep(RETRY).await;
    }
}

fn counted(input: &str, ids: BTreeSet<DeviceId>) -> Found {
    if ids.is_empty() {
        Err(format!("the input {input} has no members"))
    } else if ids.len() > TARGETS_MAX {
        Err(too_many(input))
    } else {
        Ok(ids)
    }
}

fn too_many(input: &str) -> String {
    format!("the input {input} must have at most {TARGETS_MAX} members")
}

/// The error's own text can name a condition.
fn failure(input: &str, error: &Error) -> String {
    if matches!(error, Error::Invalid { field, .. } if field == "where") {
        too_many(input)
    } else {
        format!("the search for the members of the input {input} has failed: check the asset")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_search_with_too_many_matches_says_so() {
        for (field, is_too_many) in [("where", true), ("input", false)] {
            let error = Error::Invalid { field: field.to_owned(), problem: String::new() };
            assert_eq!(failure("fans", &error) == too_many("fans"), is_too_many);
        }
    }
}
