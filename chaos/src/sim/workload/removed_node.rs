//! Checks that a removed node that still runs, or was started again, serves nothing, whatever is on its disk (I-35).

use drover_cluster::core::ids::{Offset, ShardId};
use drover_cluster::core::message::Sources;
use drover_cluster::hub::streams::ReadLimits;

use super::Workload;
use crate::promises::Violation;
use crate::promises::twin_section::WriteCondition;

const PAGE: ReadLimits =
    ReadLimits { messages_max: 1, bytes_max: 1_000, wait_ms: 0, sources: Sources::TELEMETRY };

impl Workload {
    /// Asks the node for everything that a member would serve.
    pub(super) async fn check_removed_node(&self) {
        let device = &self.devices[0];
        let shards = self.plan.shard_count();
        let stream = self.cluster.read_stream(ShardId::of(device, shards), Offset::new(0), PAGE);
        let served = [
            ("is ready", self.cluster.ready().is_ok()),
            ("reads a stream", stream.await.is_ok()),
            ("reads a twin", self.cluster.twin(device).await.is_ok()),
            ("writes a twin", self.write_desired(device, WriteCondition::None).await),
            ("connects a device", self.open(device).await.is_some()),
        ];
        self.history.lock().counts.checks.removed_nodes += 1;
        for (what, is_done) in served {
            if is_done {
                let subject = format!("node {}", self.node);
                let seen = format!("it was removed, and {what}");
                self.history.violate(Violation::new("I-35 removed for good", subject, seen));
            }
        }
    }
}
