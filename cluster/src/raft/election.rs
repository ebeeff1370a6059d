//! When replicas stand for election: soon if the leader's connection breaks, and only after a grace if the leader is silent.
//!
//! Both are hints and no proofs, so Raft's safety does not depend on them. A replica waits until the leader's lease must have run
//! out, and then asks for pre-votes, which are refused by every replica that still has contact with the leader. Without the hint
//! it would wait for a random election time-out on top of the lease.
//!
//! A silent leader is usually busy or briefly paused, and its successor would have to read all its devices (decision 113).

use std::collections::BTreeMap;
use std::time::Duration;

use drover_core::ids::{GroupId, NodeId};
use tokio::sync::broadcast::error::RecvError;
use tokio::time::{Instant, sleep};

use super::Leadership;
use super::group::Group;
use super::groups::Groups;
use super::timer_coalescing::interval_aligned;

/// Delay between two candidates, so that the first has won before the second begins: time for two synced writes and two round
/// trips on a loaded machine.
const STAGGER: Duration = Duration::from_millis(60);
/// The lease begins when a heartbeat is processed, which may be a little after the connection broke.
const MARGIN: Duration = Duration::from_millis(10);
/// How often to check for silent nodes; short compared with the lease.
const LOOK_INTERVAL: Duration = Duration::from_millis(50);

/// Reacts to broken connections and silent nodes, as long as the node runs.
pub(crate) async fn watch(groups: Groups) {
    let mut losses = groups.peers().losses();
    let mut hints = BTreeMap::new();
    let mut looks = interval_aligned(LOOK_INTERVAL);
    loop {
        tokio::select! {
            lost = losses.recv() => match lost {
                Ok(node) => {
                    hints.insert(node, Instant::now());
                    stand_for_groups_of(&groups, node, Duration::ZERO);
                }
                // The normal election time-outs still apply.
                Err(RecvError::Lagged(_)) => {}
                Err(RecvError::Closed) => return,
            },
            _ = looks.tick() => {
                postpone_elections(&groups);
                for (node, silence) in fallen_silent(&groups, &mut hints) {
                    stand_for_groups_of(&groups, node, silence);
                }
            }
        }
    }
}

/// Turns the election time-out off in each group whose leader still has time, and on in all others.
fn postpone_elections(groups: &Groups) {
    for group in groups.watch().borrow().values() {
        let lease = Duration::from_millis(group.raft().config().election_timeout_max);
        let leader = group.leadership().borrow().leader;
        let waits = group.leader_silence().is_some_and(|it| it < lease + groups.election_grace())
            && leader.is_some_and(|leader| groups.peers().is_connected(leader));
        group.raft().runtime_config().elect(!waits);
    }
}

/// Nodes that have been silent for a lease and the grace, and for how long. Each is reported once per silence, and not if its
/// connection broke meanwhile: a second candidacy would disturb the first.
fn fallen_silent(
    groups: &Groups,
    hints: &mut BTreeMap<NodeId, Instant>,
) -> Vec<(NodeId, Duration)> {
    let lease = Duration::from_millis(groups.timing(GroupId::Meta).election_max_ms);
    let mut silent = groups.peers().silent(lease + groups.election_grace());
    silent.retain(|(node, silence)| hints.get(node).is_none_or(|hint| hint.elapsed() > *silence));
    for (node, _) in &silent {
        hints.insert(*node, Instant::now());
    }
    silent
}

/// `since`: how long the leader has been silent already.
fn stand_for_groups_of(groups: &Groups, lost: NodeId, since: Duration) {
    for group in groups.watch().borrow().values() {
        let leadership = *group.leadership().borrow();
        if leadership.leader != Some(lost) {
            continue;
        }
        group.set_led_at(None);
        let Some(turn) = turn(groups, group, lost) else { continue };
        let lease = Duration::from_millis(groups.timing(group.id()).election_max_ms);
        let delay = (lease + MARGIN).saturating_sub(since) + STAGGER * turn;
        tokio::spawn(stand(group.clone(), leadership, delay));
    }
}

/// This node's turn to stand: its position in the placement, without the lost node. `None` if this node has no vote.
fn turn(groups: &Groups, group: &Group, lost: NodeId) -> Option<u32> {
    let voters = group.progress().voters;
    let preferred = match group.id() {
        GroupId::Meta => voters.clone(),
        GroupId::Shard(shard) => {
            let meta = groups.meta();
            let placement = meta.borrow().as_ref().map(|meta| meta.placed(shard).to_vec());
            placement.unwrap_or_else(|| voters.clone())
        }
    };
    let candidates = preferred.into_iter().filter(|node| *node != lost && voters.contains(node));
    candidates.zip(0..).find(|(node, _)| *node == groups.node()).map(|(_, turn)| turn)
}

/// Stands for election, unless another replica has won by then.
async fn stand(group: Group, seen: Leadership, delay: Duration) {
    let mut leadership = group.leadership();
    let succeeded = leadership.wait_for(|now| now.leader != seen.leader || now.term != seen.term);
    tokio::select! {
        biased;
        _ = succeeded => return,
        () = sleep(delay) => {}
    }
    tracing::info!(group = %group.id(), lost = seen.leader.map(tracing::field::display), "standing for election");
    if let Err(fatal) = group.raft().trigger().elect(true).await {
        tracing::debug!(group = %group.id(), %fatal, "cannot stand: the group has stopped");
    }
}
