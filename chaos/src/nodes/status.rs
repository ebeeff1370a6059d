//! The Raft groups in a cluster's status, which has a row for each shard.

use drover_proto::admin::{ClusterStatus, ShardStatus};

/// The first shard of each Raft group but the meta group. The other shards of a group repeat its leader, term and replicas.
pub(crate) fn groups(status: &ClusterStatus) -> impl Iterator<Item = &ShardStatus> {
    let shards = status.shards.iter().filter(|row| row.shard.is_some());
    shards.filter(|row| row.group.is_none() || row.group == row.shard)
}

/// The sum of all Raft groups' terms. It grows with each election.
pub(crate) fn terms(status: &ClusterStatus) -> u64 {
    let meta = status.shards.iter().filter(|row| row.shard.is_none());
    meta.chain(groups(status)).map(|group| group.term).sum()
}

/// How much of the log a node has, as far as it is known. The leader has all that is committed.
pub(crate) fn matched(row: &ShardStatus, number: u32) -> Option<u64> {
    let replica = row.replicas.iter().find(|replica| replica.node == number)?;
    if row.leader == Some(number) { Some(row.committed_index) } else { replica.matched_index }
}
