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
use crate::wire::request::{NodeSummary, Occupancy, Request, decode_response};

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
    let groups =
        std::iter::once(GroupId::Meta).chain(meta.shard_count.shards().map(GroupId::Shard));
    let shards = groups.map(|group| shard_status(group, &summaries)).collect();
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

/// The status of a group as its leader reports it. Without a leader, the replica with the newest term counts.
fn shard_status(group: GroupId, summaries: &BTreeMap<NodeId, Option<NodeSummary>>) -> ShardStatus {
    let views = summaries.iter().filter_map(|(node, summary)| {
        let groups = &summary.as_ref()?.groups;
        Some((*node, groups.iter().find(|view| view.group == group)?))
    });
    let views: Vec<_> = views.collect();
    let best = views.iter().max_by_key(|(_, view)| (view.leads, view.term));
    let shard = match group {
        GroupId::Meta => None,
        GroupId::Shard(shard) => Some(shard),
    };
    let Some((_, best)) = best else { return ShardStatus { shard, ..ShardStatus::default() } };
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
        leader: best.leader,
        term: best.term,
        committed_index: best.committed_index,
        replicas: best.replicas.iter().map(replica).collect(),
        learners: best.learners.clone(),
        first_offset: best.first_offset,
        next_offset: best.next_offset,
        device_count: best.device_count,
        load: if best.leads { best.load } else { 0 },
        occupancy: best.occupancy,
    }
}

/// The cluster as this node sees it.
#[derive(Debug, Clone)]
pub struct ClusterStatus {
    pub meta: Meta,
    pub answered_by: NodeId,
    pub nodes: Vec<NodeStatus>,
    pub shards: Vec<ShardStatus>,
}

impl ClusterStatus {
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

#[derive(Debug, Clone, Default)]
pub struct ShardStatus {
    /// `None` for the meta group.
    pub shard: Option<ShardId>,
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
    pub load: u64,
    pub occupancy: Option<Occupancy>,
}
