//! Splits groups when the operator wants it, and reads through handles that are older than a split.

use std::collections::BTreeSet;
use std::time::Duration;

use drover_cluster::core::ids::ShardId;
use drover_cluster::raft::shard_group::ShardGroup;
use futures::future::join_all;
use tokio::time::{sleep, timeout};

use super::Workload;
use crate::promises::Violation;

const EVERY: Duration = Duration::from_millis(400);
/// A request that takes longer is given up, so that the node's clients can finish.
const PATIENCE: Duration = Duration::from_secs(3);

impl Workload {
    /// Every node asks for each wanted split, until it knows the new group.
    pub(super) async fn split_often(&self) {
        while self.is_working() {
            sleep(EVERY).await;
            let Some(meta) = self.cluster.meta() else { continue };
            let wanted: BTreeSet<ShardId> = self.history.lock().wanted_splits.clone();
            if let Some(at) = wanted.into_iter().find(|at| meta.group_of(*at) != *at) {
                let split = timeout(PATIENCE, self.cluster.split_group(at)).await;
                self.history.note(format_args!("node {}: split at {at}: {split:?}", self.node));
            }
        }
    }

    /// Keeps the handle of each shard for as long as its barrier passes, as a slow task of its leader does.
    pub(super) async fn read_slowly(&self) {
        let mut held: Vec<ShardGroup> = Vec::new();
        while self.is_working() {
            for shard in self.plan.shard_count().shards() {
                if held.iter().all(|group| group.shard() != shard) {
                    held.extend(self.cluster.raft_groups().shard(shard));
                }
            }
            sleep(EVERY).await;
            let passed = join_all(held.into_iter().map(|group| self.pass_barrier(group))).await;
            held = passed.into_iter().flatten().collect();
        }
    }

    /// After its barrier, a replica must have all that was committed before (P2). Returns the handle if the barrier has passed.
    async fn pass_barrier(&self, group: ShardGroup) -> Option<ShardGroup> {
        let shard = group.shard();
        let committed = self.history.lock().last_read(shard.number());
        timeout(PATIENCE, group.read_barrier()).await.ok()?.ok()?;
        let end = group.stream_end().borrow().get();
        self.history.lock().counts.checks.barriers += 1;
        if let Some(offset) = committed.filter(|offset| *offset >= end) {
            let subject = format!("node {}, shard {shard}", self.node);
            let seen = format!("offset {offset} was read, and a later barrier ends at {end}");
            self.history.violate(Violation::new("P2 read barrier", subject, seen));
        }
        Some(group)
    }
}
