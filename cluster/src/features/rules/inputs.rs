//! Finds the targets of `toInput`: the present members of an input of the watched asset.

use std::collections::BTreeSet;
use std::time::Duration;

use drover_core::definitions::{Kind, TARGETS_MAX};
use drover_core::ids::DeviceId;
use drover_core::operations::{Decide, Verdict};
use drover_core::rules::{Decision, Timing, Transition};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep, timeout_at};

use crate::hub::cluster::Cluster;
use crate::shard::leader::ShardLeader;
use crate::storage::{self, state};

/// A condition needs all shards. One run waits this long for them, which is enough for a failover.
const WAIT: Duration = Duration::from_secs(5);
/// The other rules of the shard wait, too. So for a while after a wait in vain, runs wait only briefly.
const SHORT_WAIT: Duration = Duration::from_millis(250);
const SHORT_WAITS_FOR: Duration = Duration::from_secs(30);
const RETRY: Duration = Duration::from_millis(100);

#[derive(Debug)]
pub(super) struct Inputs {
    cluster: Cluster,
    failed_at: Mutex<Option<Instant>>,
}

/// The input whose members a decision needs. `onClear` needs none, because it goes to those that got the raise.
fn input_of(decision: &Decision) -> Option<&str> {
    if let Transition::Raise { rule, timing: Timing::Now, .. } | Transition::Act(rule) =
        &decision.what
    {
        rule.to_input.as_deref()
    } else {
        None
    }
}

impl Inputs {
    pub(super) fn new(cluster: Cluster) -> Self {
        Self { cluster, failed_at: Mutex::new(None) }
    }

    /// Gives the changes of one run their targets, or the reason why they have none.
    pub(super) async fn add_targets(
        &self,
        leader: &ShardLeader,
        decided: &mut [(&Decision, (DeviceId, Decide))],
    ) -> Result<(), storage::Error> {
        let has_failed = self.failed_at.lock().is_some_and(|at| at.elapsed() < SHORT_WAITS_FOR);
        let deadline = Instant::now() + if has_failed { SHORT_WAIT } else { WAIT };
        for (decision, (device, decide)) in decided {
            let Some(input) = input_of(decision) else { continue };
            let (Verdict::Raise(raise) | Verdict::Act(raise)) = &mut decide.verdict else {
                continue;
            };
            // A device can have the name of an asset.
            let identity = state::device(leader.storage(), leader.shard, device)?;
            let found = if identity.is_some_and(|it| it.asset.is_some()) {
                self.members(device, input, deadline).await
            } else {
                Err("toInput needs an asset, and the rule watches a device".to_owned())
            };
            match found {
                Ok(devices) => {
                    if let Some(targets) = raise.plan.as_mut().and_then(|it| it.targets.as_mut()) {
                        targets.devices = devices;
                    }
                }
                Err(reason) => raise.refusal = Some(reason),
            }
        }
        Ok(())
    }

    /// A reason names neither a member nor a condition, because callers with a scope read it.
    async fn members(
        &self,
        asset: &DeviceId,
        input: &str,
        deadline: Instant,
    ) -> Result<BTreeSet<DeviceId>, String> {
        let definition = self.cluster.definition(Kind::Asset, asset.as_str()).ok();
        if !definition.is_some_and(|it| it.asset().is_some_and(|it| it.inputs.contains_key(input)))
        {
            return Err(format!("the asset has no input {input}"));
        }
        let find = async {
            loop {
                match self.cluster.asset_members(asset.as_str(), input).await {
                    Err(error) if error.is_retryable() => sleep(RETRY).await,
                    found => return found,
                }
            }
        };
        match timeout_at(deadline, Box::pin(find)).await {
            Ok(Ok(ids)) if ids.is_empty() => Err(format!("the input {input} has no members")),
            Ok(Ok(ids)) if ids.len() <= TARGETS_MAX => Ok(ids.into_iter().collect()),
            Ok(_) => Err(format!("the input {input} must have at most {TARGETS_MAX} members")),
            Err(_) => {
                *self.failed_at.lock() = Some(Instant::now());
                Err(format!("the members of {input} are unknown: a shard has not answered in time"))
            }
        }
    }
}
