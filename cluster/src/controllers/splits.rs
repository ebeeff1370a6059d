//! Carries out the splits that the meta state plans (`docs/decisions/0062`).
//!
//! The leader of the group proposes the split. The leader of the new group ends it in the meta state: only then a majority is known
//! to have the new group's records. Both steps can be repeated, so a new leader continues.

use std::time::Duration;

use drover_core::ids::{GroupId, ShardId};
use drover_core::membership::MembershipChange;
use drover_core::meta::{Meta, MetaChange};
use tokio::time::sleep;
use tracing::{debug, info};

use crate::clock::Clock as _;
use crate::controllers::replica_moves::of_raft;
use crate::error::Error;
use crate::hub::cluster::Cluster;

/// How often a node checks while a split is planned: a change of leader does not show in the meta state.
const STEP_INTERVAL: Duration = Duration::from_millis(50);

/// Runs until the node stops.
pub(crate) async fn run(cluster: Cluster) {
    let mut seen = cluster.watch_meta();
    loop {
        let meta = seen.borrow_and_update().clone().filter(|meta| meta.is_splitting());
        let Some(meta) = meta else {
            if seen.changed().await.is_err() {
                return;
            }
            continue;
        };
        let planned: Vec<ShardId> = meta.planned_splits().collect();
        for at in planned {
            if let Err(error) = step(&cluster, &meta, at).await {
                debug!(%error, %at, "a step of a split has failed and will be repeated");
            }
        }
        sleep(STEP_INTERVAL).await;
    }
}

async fn step(cluster: &Cluster, meta: &Meta, at: ShardId) -> Result<(), Error> {
    let (groups, first) = (&cluster.shared.groups, meta.group_of(at));
    if groups.led(GroupId::Shard(at)).is_some() {
        cluster.change_meta(MetaChange::Membership(MembershipChange::EndSplit { at })).await?;
        info!(group = %meta.span(at), "a split has ended");
        return Ok(());
    }
    let parent = groups.led(GroupId::Shard(first)).filter(|group| group.span().contains(at));
    let Some(parent) = parent else { return Ok(()) };
    // The new group gets these voters, and the meta state will say that it has those of the placement.
    let replicas = parent.replicas();
    if replicas.voters == meta.voters(first) && !replicas.is_changing {
        info!(group = %parent.span(), %at, "splitting a group");
        groups.split(&parent, at, cluster.shared.clock.now()).await.map_err(of_raft(&parent))?;
    }
    Ok(())
}
