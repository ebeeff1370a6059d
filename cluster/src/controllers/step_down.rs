//! A node that stops hands its groups over first. Otherwise the requests that other nodes have sent to it would have an unknown
//! outcome, and their devices would lose their connections.

use std::time::Duration;

use drover_core::ids::ReplicaId;
use futures::future::join_all;
use tokio::time::{sleep, timeout};
use tracing::info;

use crate::controllers::replica_moves::hand_over;
use crate::hub::cluster::Cluster;
use crate::raft::group::Group;
use crate::shard::shared::Shared;

/// Enough for a hand-over that waits for a slow disk. It takes this long if the other nodes stop at the same time.
const STEP_DOWN_MAX: Duration = Duration::from_secs(3);
/// Requests that were sent before the other nodes knew the new leader are refused in this time, and repeated there.
const LINGER: Duration = Duration::from_millis(250);

impl Cluster {
    /// Hands each group that this node leads to a connected node. Stop the node next, or the groups will come back.
    pub async fn step_down(&self, within: Duration) {
        let running = self.shared.groups.watch().borrow().clone();
        let passes = running.values().map(|group| pass_on(&self.shared, group));
        let passed = async {
            // A drain may have handed the last group over a moment ago.
            let is_drained = self.shared.leaving_reason().is_some();
            if join_all(passes).await.contains(&true) || is_drained {
                sleep(LINGER).await;
            }
        };
        if timeout(within.min(STEP_DOWN_MAX), Box::pin(passed)).await.is_err() {
            info!("not all groups were handed over in time: the other nodes will elect leaders");
        }
    }
}

/// Returns whether a hand-over was tried and has not failed.
async fn pass_on(shared: &Shared, group: &Group) -> bool {
    let (me, leadership) = (shared.config.node, *group.leadership().borrow());
    let is_heir = |it: &ReplicaId| it.node() != me && shared.peers.is_connected(it.node());
    let mut heirs: Vec<_> = group.replicas().voters.into_iter().filter(is_heir).collect();
    if leadership.leader != Some(me) || heirs.is_empty() {
        return false;
    }
    // The order of the placement spreads this node's groups over the others.
    if let Some((first, meta)) = group.span().first().zip(shared.meta()) {
        heirs.sort_by_key(|heir| meta.placed(first).iter().position(|node| *node == heir.node()));
    }
    let passed = hand_over(group, heirs).await;
    if let Err(error) = &passed {
        info!(group = %group.id(), %error, "could not hand the leadership over");
    }
    passed.is_ok()
}
