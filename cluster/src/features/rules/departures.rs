//! Keeps a scope's rule that is behind from acting on a device that has left the scope meanwhile.

use drover_core::definitions::owner;
use drover_core::ids::DeviceId;
use drover_core::operations::{Decide, Verdict};

use crate::shard::leader::ShardLeader;
use crate::storage::Error;
use crate::storage::records::state;

const HAS_LEFT: &str = "the device has left the scope of the rule";

/// Refuses the action on the watched device itself. The relay tests the scope for other targets.
pub(super) fn refuse_if_left(
    leader: &ShardLeader,
    device: &DeviceId,
    decide: &mut Decide,
) -> Result<(), Error> {
    let (Verdict::Raise(raise) | Verdict::Act(raise) | Verdict::ActOnClear(raise)) =
        &mut decide.verdict
    else {
        return Ok(());
    };
    let has_targets = raise.plan.as_ref().is_some_and(|plan| plan.targets.is_some());
    if !has_targets
        && (raise.command.is_some() || raise.desired.is_some())
        && let Some(rule) = owner::scoped_rule(&decide.rule)
        && let Some(scope) = leader.shared.groups.definitions().scope_of_rule(rule)
        && !state::is_covered(leader.storage(), leader.shard, &scope, device)?
    {
        raise.refusal = Some(HAS_LEFT.to_owned());
    }
    Ok(())
}
