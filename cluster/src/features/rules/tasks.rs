//! Runs the rules in each shard. Without rules, the runner only clears the alarms of deleted ones, and ends.

use drover_core::ids::Etag;
use drover_core::restore::Stage;
use futures::future::BoxFuture;

use super::inputs::Inputs;
use super::runner::Runner;
use super::state::Rules;
use crate::hub::cluster::Cluster;
use crate::leader_tasks::supervisor::{LeaderTask, Plan};
use crate::shard::leader::ShardLeader;

#[derive(Debug, Default)]
pub(super) struct RunRules {
    rules: Rules,
}

impl LeaderTask for RunRules {
    type Leader = ShardLeader;
    /// The versions of the rules and whether they are halted, and whether a shard may be held. After the hold, a new runner finds
    /// the alarms whose actions wait.
    type Key = ((Vec<Etag>, bool), bool);

    fn plan(&mut self, cluster: &Cluster) -> Plan<Self::Key> {
        self.rules.update(&cluster.shared.groups.definitions());
        let restore = cluster.meta().and_then(|meta| meta.restore);
        let is_held = restore.is_some_and(|it| it.stage != Stage::Resumed);
        Plan::new([(self.rules.versions(), is_held)], self.rules.any())
    }

    fn run(&self, cluster: Cluster, leader: ShardLeader, _: Self::Key) -> BoxFuture<'static, ()> {
        let rules = Rules { shards: cluster.shard_count().ok(), ..self.rules.clone() };
        Box::pin(Runner { leader, rules, inputs: Inputs::new(cluster) }.run())
    }
}
