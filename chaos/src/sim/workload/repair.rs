//! Repairs replicas with damaged data, as an operator would: their node has stopped them, and they are rebuilt from the others.

use std::collections::BTreeSet;
use std::time::Duration;

use drover_cluster::core::ids::{GroupId, NodeId, ShardId};
use tokio::time::sleep;

use super::Workload;

/// How often the operator checks the replicas. A stopped replica is left alone for at least this long.
const EVERY: Duration = Duration::from_millis(1_500);

impl Workload {
    /// Runs until the node ends.
    pub(in crate::sim) async fn repair(&self) {
        loop {
            sleep(EVERY).await;
            let is_stopped = self.cluster.ready().is_err_and(|why| why.contains("is stopped"));
            if !is_stopped || self.operator.is_removed_node(self.node) {
                continue;
            }
            let Some(node) = self.directory.node(self.node) else { continue };
            for shard in self.stopped(node).await {
                self.rebuild(node, shard).await;
            }
        }
    }

    /// The groups whose replica at this node is stopped, according to the cluster's status. That lists only voters, so the replicas
    /// that are still arriving are taken from the node's own list.
    async fn stopped(&self, node: NodeId) -> BTreeSet<ShardId> {
        let Ok(status) = self.cluster.status().await else { return BTreeSet::new() };
        let is_it = |(of, _, problem): &(NodeId, Option<u64>, String)| {
            *of == node && problem.as_str() == "stopped"
        };
        let stopped = status.groups().filter(|shard| shard.replicas.iter().any(is_it));
        let problems = self.cluster.raft_groups().problems();
        let moves = status.meta.membership.moves.iter().filter(|(_, it)| it.to == node);
        let arriving = moves.map(|(shard, _)| *shard);
        let failed = arriving.filter(|shard| problems.contains_key(&GroupId::Shard(*shard)));
        stopped.filter_map(|shard| shard.shard).chain(failed).collect()
    }

    /// Rebuilds a replica when it is seen stopped for the second time. Until then, the observer checks that it does not change.
    ///
    /// A group that was split off also shows as stopped while it waits for its stopped parent. It has not failed, and starts when the
    /// parent is rebuilt. So the observer leaves it alone.
    async fn rebuild(&self, node: NodeId, shard: ShardId) {
        let Some(meta) = self.cluster.meta() else { return };
        let stopped = (meta.replica(shard, node), GroupId::Shard(shard));
        let has_failed = self.cluster.raft_groups().problems().contains_key(&stopped.1);
        let arrives = meta.membership.moves.get(&shard).is_some_and(|it| it.to == node);
        if arrives && !has_failed {
            return;
        }
        // The problem of an arriving replica may still be that of its predecessor, so the observer leaves it alone too.
        if has_failed && !arrives && self.history.lock().stopped.insert(stopped) {
            self.history
                .note(format_args!("node {}: its replica of {shard} is stopped", self.node));
            return;
        }
        let rebuilt = self.cluster.rebuild(node, shard).await;
        self.history.note(format_args!("node {}: rebuild {shard}: {rebuilt:?}", self.node));
        self.history.lock().counts.operator.replicas_rebuilt += u64::from(rebuilt.is_ok());
    }
}
