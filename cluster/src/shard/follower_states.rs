//! The present problems and the delays of followers of this node's shards, for operators.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, MutexGuard, PoisonError};

use drover_core::definitions::Health;
use drover_core::ids::{LogTime, ShardId};

use crate::wire::follower::FollowerState;

/// The name of the follower that runs all rules of a shard.
pub(crate) const RULES: &str = "rules";

#[derive(Debug, Default)]
pub(crate) struct FollowerStates {
    by_follower: Mutex<BTreeMap<(ShardId, String), FollowerState>>,
}

impl FollowerStates {
    /// Replaces the text of a problem. It keeps the time when it began.
    pub(crate) fn set_problem(&self, shard: ShardId, follower: &str, text: String, now: LogTime) {
        self.change(shard, follower, |state| {
            state.problem = text;
            state.since.get_or_insert(now);
        });
    }

    pub(crate) fn change(
        &self,
        shard: ShardId,
        follower: &str,
        change: impl FnOnce(&mut FollowerState),
    ) {
        change(self.known().entry((shard, follower.to_owned())).or_default());
    }

    pub(crate) fn get(&self, shard: ShardId, follower: &str) -> FollowerState {
        self.known().get(&(shard, follower.to_owned())).cloned().unwrap_or_default()
    }

    /// Forgets the followers of all other routes, and answers the health of these.
    pub(crate) fn keep(&self, routes: &BTreeSet<(ShardId, String)>, now: LogTime) -> Vec<Health> {
        let mut known = self.known();
        known.retain(|follower, _| follower.1 == RULES || routes.contains(follower));
        routes
            .iter()
            .map(|route| known.get(route).map_or(Health::Unknown, |state| state.health(now)))
            .collect()
    }

    fn known(&self) -> MutexGuard<'_, BTreeMap<(ShardId, String), FollowerState>> {
        self.by_follower.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
