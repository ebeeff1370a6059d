//! The Event Hubs endpoint (Azure IoT Hub: the built-in endpoint).
//!
//! A partition is a shard. The offset and the sequence number of a message are both its offset in the shard's stream, so they have
//! gaps. A hub has one such stream: every entity name means it. Consumer groups need not be created.

pub(crate) mod consumer;
mod event;
pub(crate) mod management;

use drover_cluster::Cluster;
use drover_core::ids::{ShardCount, ShardId};

use crate::error::{Condition, Error};

fn partitions(cluster: &Cluster) -> Result<ShardCount, Error> {
    Ok(cluster.meta().ok_or(drover_cluster::Error::NotInitialized)?.shard_count)
}

fn shard(cluster: &Cluster, partition: &str) -> Result<ShardId, Error> {
    let count = partitions(cluster)?;
    partition.parse().ok().and_then(|number| ShardId::new(number, count)).ok_or_else(|| {
        let last = count.shards().count() - 1;
        Condition::OutOfRange.because(format!("there is no such partition: use 0 to {last}"))
    })
}
