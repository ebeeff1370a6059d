//! The status of the cluster for operators, put together from what each node reports.

use std::collections::BTreeMap;
use std::time::Duration;

use drover_core::ids::{GroupId, NodeId, Offset, ShardId};
use drover_core::meta::Meta;
use futures::StreamExt;
use futures::stream::FuturesUnordered;

use crate::artifacts::copies;
use crate::error::Error;
use crate::shard::shared::Shared;
use crate::shard::summary::summary;
use crate::wire::record::{self, Record};
use crate::wire::request::{GroupSummary, NodeSummary, Occupancy, Request, decode_response};

/// How long a node may take to answer. A slower one is shown as unreachable.
const DEADLINE: Duration = Duration::from_secs(2);

/// Asks every member for its report.
pub(crate) async fn cluster(shared: &Shared) -> Result<ClusterStatus, Error> {
    let meta = shared.meta().ok_or(Error::NotInitialized)?;
    let mut answers: FuturesUnordered<_> =
        meta.members.keys().map(|node| async move { (*node, ask(shared, *node).await) }).collect();
    let mut summaries = BTreeMap::new();
    while let Some((node, summary)) = answers.next().await {
        summaries.insert(node, summary);
    }
    let shards = std::iter::once(None).chain(meta.shard_count.shards().map(Some));
    let row = |shard: Option<ShardId>| {
        shard_status(shard, shard.map(|shard| meta.group_of(shard)), &summaries)
    };
    let shards = shards.map(row).collect();
    let status = |(node, summary): (_, Option<NodeSummary>)| NodeStatus {
        node,
        reachable: summary.is_some(),
        summary: summary.unwrap_or_default(),
    };
    let nodes = summaries.into_iter().map(status).collect();
    Ok(ClusterStatus { meta: (*meta).clone(), answered_by: shared.config.node, nodes, shards })
}

async fn ask(shared: &Shared, node: NodeId) -> Option<NodeSummary> {
    if node == shared.config.node {
        return Some(summary(shared));
    }
    ask_peer(shared, node, &Request::NodeSummary).await
}

/// Asks another node about itself. `None`: there is no answer in time.
pub(super) async fn ask_peer<T: Record>(
    shared: &Shared,
    node: NodeId,
    request: &Request,
) -> Option<T> {
    let request = record::encode(request);
    let response = tokio::select! {
        biased;
        () = shared.groups.until_silent(node) => return None,
        response = shared.peers.request(node, GroupId::Meta, request, DEADLINE) => response.ok()?,
    };
    decode_response(response).ok()
}

/// The status of a shard, or of the meta group, as its leader reports it. Without a leader, the replica with the newest term counts.
///
/// `group` is the shard's group in the meta state. Replicas may be ahead of it, or behind. Groups only split, so the group that
/// begins last is the newest.
fn shard_status(
    shard: Option<ShardId>,
    group: Option<ShardId>,
    summaries: &BTreeMap<NodeId, Option<NodeSummary>>,
) -> ShardStatus {
    let holds = |view: &&GroupSummary| match shard {
        Some(shard) => view.shard(shard).is_some(),
        None => view.group == GroupId::Meta,
    };
    let first = |view: &GroupSummary| match view.group {
        GroupId::Meta => None,
        GroupId::Shard(first) => Some(first),
    };
    let views = summaries.iter().filter_map(|(node, summary)| {
        let views = summary.as_ref()?.groups.iter().filter(holds);
        Some((*node, views.max_by_key(|view| view.group)?))
    });
    let views: Vec<_> = views.collect();
    let group = views.iter().map(|(_, view)| first(view)).fold(group, Ord::max);
    let newest = views.iter().filter(|(_, view)| first(view) == group);
    let Some((_, best)) = newest.max_by_key(|(_, view)| (view.leads, view.term)) else {
        return ShardStatus { shard, group, ..ShardStatus::default() };
    };
    let own = shard.and_then(|shard| best.shard(shard)).unwrap_or_default();
    let replica = |(node, matched): &(NodeId, Option<u64>)| {
        let problem = match summaries.get(node) {
            Some(Some(_)) if views.iter().any(|(of, _)| of == node) => "",
            Some(Some(_)) => "stopped",
            Some(None) | None => "unreachable",
        };
        (*node, *matched, problem.to_owned())
    };
    ShardStatus {
        shard,
        group,
        leader: best.leader,
        term: best.term,
        committed_index: best.committed_index,
        replicas: best.replicas.iter().map(replica).collect(),
        learners: best.learners.clone(),
        first_offset: own.first_offset,
        next_offset: own.next_offset,
        device_count: own.device_count,
        load: if best.leads && shard == group { best.load } else { 0 },
        occupancy: own.occupancy,
    }
}

/// The cluster as this node sees it.
#[derive(Debug, Clone)]
pub struct ClusterStatus {
    pub meta: Meta,
    pub answered_by: NodeId,
    pub nodes: Vec<NodeStatus>,
    /// The meta group, then each shard.
    pub shards: Vec<ShardStatus>,
}

impl ClusterStatus {
    /// One row for each Raft group: that of the meta group, and that of each group's first shard.
    pub fn groups(&self) -> impl Iterator<Item = &ShardStatus> {
        self.shards.iter().filter(|row| row.shard == row.group)
    }

    /// How many artifacts of a node have too few copies without it. The other nodes fetch them by themselves.
    pub fn artifacts_left(&self, node: NodeId) -> usize {
        let stays =
            |other: &&NodeStatus| other.node != node && self.meta.keeps_replicas(other.node);
        let others: Vec<_> = self.nodes.iter().filter(stays).map(NodeStatus::artifacts).collect();
        let needed = copies(&self.meta).min(others.len());
        let is_left = |artifact: &&String| {
            others.iter().filter(|list| list.binary_search(artifact).is_ok()).count() < needed
        };
        let own = self.nodes.iter().filter(|own| own.node == node);
        own.flat_map(NodeStatus::artifacts).filter(is_left).count()
    }
}

#[derive(Debug, Clone)]
pub struct NodeStatus {
    pub node: NodeId,
    pub reachable: bool,
    /// Empty if the node is not reachable.
    pub summary: NodeSummary,
}

impl NodeStatus {
    fn artifacts(&self) -> &[String] {
        self.summary.artifacts.as_deref().unwrap_or_default()
    }
}

/// A shard, with the leader, term, log and replicas of its group.
#[derive(Debug, Clone, Default)]
pub struct ShardStatus {
    /// `None` for the meta group.
    pub shard: Option<ShardId>,
    /// The first shard of its group.
    pub group: Option<ShardId>,
    pub leader: Option<NodeId>,
    pub term: u64,
    pub committed_index: u64,
    /// Node, matched index if the leader knows it, and its problem if it has one.
    pub replicas: Vec<(NodeId, Option<u64>, String)>,
    /// Replicas without a vote, such as one that is moving in: node, and matched index if the leader knows it.
    pub learners: Vec<(NodeId, Option<u64>)>,
    pub first_offset: Offset,
    pub next_offset: Offset,
    pub device_count: u64,
    /// Write load of its leader, in bytes per second over the last seconds. Each entry counts a kilobyte more than its size.
    /// The first shard has the load of the whole group, and the others have 0.
    pub load: u64,
    pub occupancy: Option<Occupancy>,
}

#[cfg(test)]
mod tests {
    use drover_core::ids::ShardCount;

    use super::*;
    use crate::wire::request::ShardSummary;

    fn shard(number: u32) -> ShardId {
        ShardId::new(number, ShardCount::DEFAULT).expect("a shard of 32")
    }

    /// A replica of these shards. Each has as many devices as its number.
    fn view(shards: std::ops::Range<u32>, leader: u32, leads: bool) -> GroupSummary {
        let summary =
            |number: u32| ShardSummary { device_count: number.into(), ..ShardSummary::default() };
        GroupSummary {
            group: GroupId::Shard(shard(shards.start)),
            leader: Some(NodeId::new(leader, 0)),
            leads,
            term: 1,
            committed_index: 0,
            replicas: [1, 2, 3].map(|node| (NodeId::new(node, 0), None)).into(),
            learners: Vec::new(),
            load: 7,
            shards: shards.map(summary).collect(),
        }
    }

    #[test]
    fn a_split_shows_although_the_meta_state_and_a_replica_do_not_know_it_yet() {
        let nodes = [
            (1, vec![view(0..2, 1, true), view(2..4, 2, false)]),
            (2, vec![view(0..2, 1, false), view(2..4, 2, true)]),
            (3, vec![view(0..4, 1, false)]),
        ];
        let summaries = BTreeMap::from(nodes.map(|(node, groups)| {
            (NodeId::new(node, 0), Some(NodeSummary { groups, ..NodeSummary::default() }))
        }));
        for (number, group, leader, load) in
            [(0, 0, 1, 7), (1, 0, 1, 0), (2, 2, 2, 7), (3, 2, 2, 0)]
        {
            let row = shard_status(Some(shard(number)), Some(shard(0)), &summaries);
            assert_eq!((row.group, row.leader), (Some(shard(group)), Some(NodeId::new(leader, 0))));
            assert_eq!((row.load, row.device_count), (load, u64::from(number)));
            assert!(row.replicas.iter().all(|(.., problem)| problem.is_empty()), "{row:?}");
        }
    }
}
