//! Carries out a job on a shard's history, for sealing and for retention.

use std::collections::BTreeSet;

use drover_core::ids::{LogTime, NodeId, ReplicaId};
use drover_core::level::FeatureLevel;
use drover_core::mutants::{Mutation, is_planted};
use drover_core::shard_operations::Replace;
use tracing::debug;

use crate::raft::shard_group::ShardGroup;
use crate::shard::leader::ShardLeader;
use crate::storage::series::manifest;
use crate::storage::series::segments::plan::{Job, JobKind};

/// Writes, spreads and commits the files of a job. Returns the time of their newest item.
pub(crate) async fn carry_out(
    leader: &ShardLeader,
    group: &ShardGroup,
    job: &Job,
) -> Result<LogTime, String> {
    let history = &leader.shared.history;
    let has_notes =
        job.has_notes.filter(|_| leader.shared.check_level(FeatureLevel::THIRD).is_ok());
    let job = &Job { has_notes, ..job.clone() };
    let (writer, replace) = write(leader, group, job).await?;
    let files = manifest::added(job.shard, &replace).map_err(text)?;
    let voters = group.replicas().voters;
    history.spread(&files, writer, &nodes(&voters)).await?;
    for file in &files {
        history.fetch(file, Some(writer)).await.map_err(text)?;
    }
    // The lock also keeps sealing and retention from overwriting each other's extents.
    let _counting = history.counting.lock().await;
    if matches!(job.kind, JobKind::Seal | JobKind::RollUp) {
        for widened in
            leader.read(|it, shard| manifest::widened_extents(it, shard, &replace)).map_err(text)?
        {
            leader.commit(widened).await.map_err(text)?;
        }
    }
    let now = group.replicas();
    if now.is_changing || now.voters != voters || !group.span().contains(job.shard) {
        return Err("the group has changed its voters or its shards".to_owned());
    }
    leader.commit(replace).await.map_err(text)?;
    leader.storage().files().upkeep.notify_one();
    Ok(files.first().map(|file| file.times.1).unwrap_or_default())
}

/// A follower has more time than the leader. Shards differ in which one they ask.
async fn write(
    leader: &ShardLeader,
    group: &ShardGroup,
    job: &Job,
) -> Result<(NodeId, Replace), String> {
    let (history, replicas) = (&leader.shared.history, group.replicas());
    let is_fit = |voter: &&ReplicaId| **voter != group.replica() && replicas.has_caught_up(**voter);
    let followers: Vec<_> = replicas.voters.iter().filter(is_fit).map(|it| it.node()).collect();
    if let Some(&follower) = followers.get(job.shard.number() as usize % followers.len().max(1))
        && !is_planted(Mutation::FileOnLeaderOnly)
    {
        match history.write_at(follower, job).await {
            Ok(replace) => return Ok((follower, replace)),
            Err(problem) => debug!(shard = %job.shard, problem, "the leader writes a file itself"),
        }
    }
    let node = leader.shared.config.node;
    Ok((node, history.write_at(node, job).await?))
}

fn nodes(replicas: &BTreeSet<ReplicaId>) -> BTreeSet<NodeId> {
    replicas.iter().map(|replica| replica.node()).collect()
}

fn text(error: impl ToString) -> String {
    error.to_string()
}
