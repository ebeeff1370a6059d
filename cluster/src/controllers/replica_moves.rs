//! Moves replicas as the meta state plans it: the leader of each group changes its voters, one step at a time.
//!
//! The leader of the meta group plans the moves, adds members to the meta group and forgets removed ones. The leader of a moving
//! shard carries the move out: the new replica follows as a learner, catches up, and takes the old one's vote by a joint
//! configuration. That waits until each file of history is on a majority of the new voters. Then the move ends in the meta state.
//!
//! Every step compares the present state with the wanted one and does what is missing, so it can be repeated, and another node
//! can continue after a crash. No step can do harm: openraft keeps quorums, and no replica's id is ever used twice.

use std::collections::BTreeSet;
use std::time::Duration;

use drover_core::ids::{GroupId, NodeId, ReplicaId, ShardId};
use drover_core::membership::{MembershipChange, Move};
use drover_core::meta::{Meta, MetaChange};
use drover_core::{moves, splits};
use tokio::time::sleep;
use tracing::{debug, info, warn};

use crate::error::{Error, error_of, failure_of};
use crate::hub::cluster::Cluster;
use crate::raft;
use crate::raft::group::{Demoted, Group, Replicas};
use crate::raft::types::PeerNode;

/// How often a node checks while it leads a group that is to change.
const STEP_INTERVAL: Duration = Duration::from_millis(100);
/// How often it checks otherwise, besides each change of the meta state: a change of leader does not show there.
const IDLE_INTERVAL: Duration = Duration::from_secs(2);
/// How often it checks while a member has never been connected: such a member gets replicas as soon as it is.
const MEET_INTERVAL: Duration = Duration::from_millis(500);

/// The result of a step.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Step {
    /// There is nothing to do here.
    Done,
    /// Something was done or is awaited: check again soon.
    Again,
}

/// Runs until the node stops.
pub(crate) async fn run(cluster: Cluster) {
    let mut seen = cluster.watch_meta();
    loop {
        seen.mark_unchanged();
        let interval = match look(&cluster).await {
            Step::Done if cluster.meta().is_some_and(|meta| unbound(&meta).next().is_some()) => {
                MEET_INTERVAL
            }
            Step::Done => IDLE_INTERVAL,
            Step::Again => STEP_INTERVAL,
        };
        tokio::select! {
            () = sleep(interval) => {}
            changed = seen.changed() => if changed.is_err() { return },
        }
    }
}

async fn look(cluster: &Cluster) -> Step {
    let Some(meta) = cluster.meta() else { return Step::Done };
    let mut step = Step::Done;
    if let Some(group) = cluster.shared.groups.led(GroupId::Meta) {
        step = noted("the members", plan(cluster, &meta, &group).await);
    }
    for (shard, moving) in &meta.membership.moves {
        let Some(group) = cluster.shared.groups.led(GroupId::Shard(*shard)) else { continue };
        // A waiting move begins when another one ends, which changes the meta state.
        if moving.began.is_some() {
            let way = Way { cluster, meta: &meta, shard: *shard, moving, group: &group };
            noted("a move", way.step().await);
            step = Step::Again;
        }
    }
    step
}

/// A failed step is repeated: the usual reason is an election.
fn noted(what: &str, step: Result<Step, Error>) -> Step {
    step.unwrap_or_else(|error| {
        debug!(%error, what, "a step has failed and will be repeated");
        Step::Again
    })
}

/// The work of the meta group's leader.
async fn plan(cluster: &Cluster, meta: &Meta, group: &Group) -> Result<Step, Error> {
    if bind_store(cluster, meta).await? == Step::Again
        || follow_members(meta, group).await? == Step::Again
    {
        return Ok(Step::Again);
    }
    leave_meta(group, |node| meta.membership.departures.contains_key(&node)).await?;
    let preferred = moves::preferences(meta, None);
    if !preferred.is_empty() {
        let expected_version = meta.version;
        let place = MetaChange::Place { expected_version, placement: preferred };
        return propose(cluster, place).await;
    }
    if let Some(at) = splits::next(meta, &BTreeSet::new()) {
        return propose(cluster, MetaChange::Membership(MembershipChange::PlanSplit { at })).await;
    }
    let missing = moves::next(meta);
    if !missing.is_empty() {
        info!(moves = missing.len(), "planned moves of replicas");
        let expected_version = meta.version;
        let planned = MembershipChange::PlanMoves { expected_version, moves: missing };
        return propose(cluster, MetaChange::Membership(planned)).await;
    }
    let is_emptied =
        |node: &&NodeId| meta.membership.is_leaving(**node) && !meta.holds_replicas(**node);
    if let Some(node) = meta.membership.departures.keys().find(is_emptied) {
        return forget(cluster, group, *node).await;
    }
    Ok(Step::Done)
}

/// Notes the store of a member that is connected for the first time.
async fn bind_store(cluster: &Cluster, meta: &Meta) -> Result<Step, Error> {
    let peers = &cluster.shared.peers;
    let met = unbound(meta).find_map(|node| Some((node, peers.introduction(node).ok()?.store)));
    let Some((node, store)) = met else { return Ok(Step::Done) };
    propose(cluster, MetaChange::Membership(MembershipChange::Bind { node, store })).await
}

fn unbound(meta: &Meta) -> impl Iterator<Item = NodeId> {
    let is_bound = |node: &NodeId| meta.membership.stores.contains_key(node);
    meta.members.keys().copied().filter(move |node| !is_bound(node))
}

/// Lets every member follow the meta group, and gives votes to those that should have one.
async fn follow_members(meta: &Meta, group: &Group) -> Result<Step, Error> {
    let replicas = group.replicas();
    let known: BTreeSet<NodeId> =
        replicas.voters.iter().chain(&replicas.learners).map(|replica| replica.node()).collect();
    // A member that was never connected has no store yet. It follows as soon as it has one.
    let mut missing = meta.members.keys().filter(|node| !known.contains(node));
    if let Some((node, peer)) = missing.find_map(|node| Some((*node, PeerNode::of(meta, *node)?))) {
        info!(%node, "adding a member to the meta group as a learner");
        group.add_learner(ReplicaId::first(node), peer).await.map_err(of_raft(group))?;
        return Ok(Step::Again);
    }
    let is_stranger = |replica: &&ReplicaId| !meta.members.contains_key(&replica.node());
    let strangers: BTreeSet<ReplicaId> =
        replicas.learners.iter().filter(is_stranger).copied().collect();
    if !strangers.is_empty() {
        group.remove_learners(strangers).await.map_err(of_raft(group))?;
        return Ok(Step::Again);
    }
    let today = replicas.voters.iter().map(|replica| replica.node()).collect();
    let wanted = moves::meta_voters(meta, &today);
    let wanted: BTreeSet<ReplicaId> = wanted.into_iter().map(ReplicaId::first).collect();
    change_voters(group, &replicas, wanted, Demoted::Follow).await
}

/// Removes a node that has no replicas and no vote from the members. It leaves the meta group only afterwards, so that it can
/// still learn of its removal.
async fn forget(cluster: &Cluster, group: &Group, node: NodeId) -> Result<Step, Error> {
    if group.replicas().voters.contains(&ReplicaId::first(node)) {
        return Ok(Step::Again);
    }
    info!(%node, "removing a node from the members");
    propose(cluster, MetaChange::Membership(MembershipChange::Forget { node })).await
}

async fn propose(cluster: &Cluster, change: MetaChange) -> Result<Step, Error> {
    cluster.change_meta(change).await.map(|()| Step::Again)
}

/// Makes these replicas the voters of a group that this node leads, once all of them have caught up.
async fn change_voters(
    group: &Group,
    replicas: &Replicas,
    wanted: BTreeSet<ReplicaId>,
    others: Demoted,
) -> Result<Step, Error> {
    if replicas.voters == wanted && !replicas.is_changing {
        return Ok(Step::Done);
    }
    if !is_safe(group.replica(), replicas, &wanted) {
        return Ok(Step::Again);
    }
    if !wanted.contains(&group.replica()) {
        // The leader hands over first: that interrupts a group for less time than a leader that leaves.
        hand_over(group, wanted.intersection(&replicas.voters).copied().collect()).await?;
        return Ok(Step::Again);
    }
    group.change_voters(wanted, others).await.map_err(of_raft(group))?;
    Ok(Step::Again)
}

/// Whether a group could go on at once with these voters: the new ones have caught up, and so has a majority of all. One of the
/// old ones may be down.
fn is_safe(leader: ReplicaId, replicas: &Replicas, wanted: &BTreeSet<ReplicaId>) -> bool {
    let is_ready = |replica: &ReplicaId| *replica == leader || replicas.has_caught_up(*replica);
    let ready = wanted.iter().filter(|replica| is_ready(replica)).count();
    wanted.difference(&replicas.voters).all(is_ready) && 2 * ready > wanted.len()
}

/// A move under way, at the leader of its shard.
struct Way<'a> {
    cluster: &'a Cluster,
    meta: &'a Meta,
    shard: ShardId,
    moving: &'a Move,
    group: &'a Group,
}

impl Way<'_> {
    /// Takes the first step that is missing.
    async fn step(&self) -> Result<Step, Error> {
        let replicas = self.group.replicas();
        let wanted = self.meta.voters(self.shard);
        let is_there = replicas.voters == wanted && !replicas.is_changing;
        let strangers: BTreeSet<ReplicaId> =
            replicas.learners.difference(&wanted).copied().collect();
        if !strangers.is_empty() {
            self.group.remove_learners(strangers).await.map_err(of_raft(self.group))?;
        } else if is_there {
            return self.end().await;
        } else if let Some(replica) = self.unknown(&replicas, &wanted) {
            self.begin(replica).await?;
        } else if !self.meta.membership.is_paused || replicas.is_changing {
            // Even while moves are paused, a joint configuration is completed.
            let history = &self.cluster.shared.history;
            let _counting = history.counting.lock().await;
            if replicas.is_changing
                || is_safe(self.group.replica(), &replicas, &wanted)
                    && history.is_safe_with(self.group, &wanted).await
                    && self.is_current().await?
            {
                change_voters(self.group, &replicas, wanted, Demoted::Leave).await?;
            }
        }
        Ok(Step::Again)
    }

    /// Whether the move still has this goal. This node may not know yet that another leader has ended it after a cancellation.
    async fn is_current(&self) -> Result<bool, Error> {
        let current = self.cluster.current_meta().await?;
        Ok(current.membership.begun(self.shard).is_some_and(|it| it.id == self.moving.id))
    }

    /// A replica that is to vote and does not follow yet. `None` while moves are paused.
    fn unknown(&self, replicas: &Replicas, wanted: &BTreeSet<ReplicaId>) -> Option<ReplicaId> {
        let known = |replica: &ReplicaId| {
            replicas.voters.contains(replica) || replicas.learners.contains(replica)
        };
        let unknown = wanted.iter().copied().find(|replica| !known(replica));
        unknown.filter(|_| !self.meta.membership.is_paused)
    }

    async fn begin(&self, replica: ReplicaId) -> Result<(), Error> {
        let Some(peer) = PeerNode::of(self.meta, replica.node()) else { return Ok(()) };
        info!(shard = %self.shard, from = self.moving.from.map(tracing::field::display), to = %replica, "adding a replica as a learner");
        self.group.add_learner(replica, peer).await.map_err(of_raft(self.group))
    }

    async fn end(&self) -> Result<Step, Error> {
        let Move { id, to, is_cancelled, .. } = *self.moving;
        let ended = MembershipChange::EndMove { shard: self.shard, id };
        match self.cluster.change_meta(MetaChange::Membership(ended)).await {
            Ok(()) => info!(shard = %self.shard, %to, is_cancelled, "a move has ended"),
            // It was noted already.
            Err(Error::RefusedByMeta(refusal)) => debug!(shard = %self.shard, %refusal, "ended"),
            Err(error) => {
                warn!(shard = %self.shard, %error, "a move has ended, but this cannot be recorded yet");
                return Err(error);
            }
        }
        Ok(Step::Again)
    }
}

pub(crate) fn of_raft(group: &Group) -> impl Fn(raft::Error) -> Error {
    let id = group.id();
    move |error| error_of(id, failure_of(error))
}

/// The placement does not cover the meta group: if its leader should not lead, it hands over to a voter that should and has
/// caught up.
pub(crate) async fn leave_meta(
    group: &Group,
    should_not: impl Fn(NodeId) -> bool,
) -> Result<(), Error> {
    if !should_not(group.replica().node()) {
        return Ok(());
    }
    let voters = group.replicas().voters;
    hand_over(group, voters.into_iter().filter(|voter| !should_not(voter.node())).collect()).await
}

/// Hands the leadership to the first of these voters that has caught up and answers. Does nothing if none has caught up.
pub(crate) async fn hand_over(group: &Group, heirs: Vec<ReplicaId>) -> Result<(), Error> {
    let mut result = Ok(());
    for heir in heirs {
        if group.replicas().has_caught_up(heir) {
            result = group.transfer_leader(heir.node()).await.map_err(of_raft(group));
            if result.is_ok() {
                break;
            }
        }
    }
    result
}
