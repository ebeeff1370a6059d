//! Failure detector: which nodes do not answer, and for which groups this node cannot serve requests.
//!
//! A node that is stopped or cut off keeps its connections and answers nothing. A leader without a quorum still believes that it
//! leads, and a follower still names a leader that is gone. Requests that wait for such a node should soon be sent elsewhere.
//!
//! So a node that has not answered for a lease gets a heartbeat, and is out of reach if it does not answer that within another
//! lease and the election grace. Only answers on this node's own connection count: a peer whose messages arrive, but which does
//! not get ours, is of no use.
//!
//! The result does not affect Raft: entries that were proposed may still be committed, and elections do not depend on it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use drover_core::ids::{GroupId, NodeId};
use drover_core::mutants::{Mutation, is_planted};
use tokio::sync::watch;
use tokio::time::Instant;

use super::group::Group;
use super::groups::{Groups, Unreachable};
use super::timer_coalescing::interval_aligned;
use crate::peers::Peers;
use crate::peers::link::Call;

/// How often to check; short compared with a lease.
const LOOK_INTERVAL: Duration = Duration::from_millis(100);
/// If checks are further apart than this, this node itself was stopped or starved.
const STALL_MIN: Duration = Duration::from_millis(500);
/// A leader proposes nothing more once its lease has run out. Its earlier proposals are given up this much later.
const PATIENCE: Duration = Duration::from_millis(250);
/// A node is out of reach after so many leases without an answer: in the first of them it may not have been asked anything.
const SILENT_LEASES: u32 = 2;
/// Leases in which a majority has elected another leader: one to notice, one to elect, one for a split vote.
const ELECTION_LEASES: u32 = 3;
/// How long a node that answers again needs to tell the leaders which connections it has closed meanwhile.
const RETURN: Duration = Duration::from_secs(3);

/// Publishes what is out of reach, until the node stops.
pub(crate) async fn watch(groups: Groups, published: watch::Sender<Arc<Unreachable>>) {
    let mut looks = interval_aligned(LOOK_INTERVAL);
    let (mut detector, mut probes) = (FailureDetector::default(), BTreeMap::new());
    let mut awake = Awake::now();
    loop {
        looks.tick().await;
        let lease = lease(&groups, GroupId::Meta);
        let silences = awake.look(groups.peers().unanswered());
        probe(groups.peers(), &silences, lease, &mut probes);
        detector.look(&silences, lease * SILENT_LEASES + groups.election_grace());
        let running = Arc::clone(&groups.watch().borrow());
        let cut_off =
            running.values().filter(|group| is_cut_off(&groups, group, &detector, &awake));
        let now = Unreachable {
            groups: cut_off.map(Group::id).collect(),
            nodes: detector.suspects(),
            lately: detector.recent_suspects(),
        };
        published.send_if_modified(|before| {
            if (&before.groups, &before.nodes) != (&now.groups, &now.nodes) {
                let nodes: Vec<_> = now.nodes.iter().map(ToString::to_string).collect();
                let unreachable = format!("[{}]", nodes.join(","));
                tracing::info!(groups = now.groups.len(), nodes = %unreachable, "contact with other nodes has changed");
            }
            let is_new = **before != now;
            if is_new {
                *before = Arc::new(now);
            }
            is_new
        });
    }
}

fn lease(groups: &Groups, group: GroupId) -> Duration {
    Duration::from_millis(groups.timing(group).election_max_ms)
}

/// Sends a heartbeat to each node that has not answered for a lease. `asked` holds the unanswered ones: one is enough, because a
/// connection keeps its messages in order, and a new connection counts as an answer.
fn probe(
    peers: &Peers,
    silences: &BTreeMap<NodeId, Duration>,
    lease: Duration,
    asked: &mut BTreeMap<NodeId, Call>,
) {
    let is_quiet = |node: &NodeId| silences.get(node).is_some_and(|silence| *silence >= lease);
    asked.retain(|node, _| is_quiet(node));
    for node in silences.keys().filter(|node| is_quiet(node)) {
        if !asked.contains_key(node)
            // A node without a connection cannot be asked, and need not be.
            && let Ok(call) = peers.probe(*node)
        {
            asked.insert(*node, call);
        }
    }
}

fn is_cut_off(groups: &Groups, group: &Group, detector: &FailureDetector, awake: &Awake) -> bool {
    // This mutant lets a leader serve without a check of its leadership, so this check must not help it.
    if is_planted(Mutation::ReadWithoutBarrier) {
        return false;
    }
    let (me, lease, grace) = (groups.node(), lease(groups, group.id()), groups.election_grace());
    let leader = group.leadership().borrow().leader;
    if leader == Some(me) {
        let silence = group.quorum_silence().map(|silence| silence.min(awake.since.elapsed()));
        return silence.is_some_and(|silence| silence > lease + PATIENCE + grace);
    }
    detector.is_in_vain(me, leader, &group.voters(), lease * ELECTION_LEASES + grace)
}

/// After a stall of this node, all last answers are long ago, and that is not the fault of the others. So silence counts only
/// from the end of the stall on.
struct Awake {
    since: Instant,
    looked: Instant,
}

impl Awake {
    fn now() -> Self {
        Self { since: Instant::now(), looked: Instant::now() }
    }

    /// Limits each silence to the part that counts.
    fn look(&mut self, mut silences: BTreeMap<NodeId, Duration>) -> BTreeMap<NodeId, Duration> {
        if self.looked.elapsed() > STALL_MIN {
            self.since = Instant::now();
        }
        self.looked = Instant::now();
        let counts_max = self.since.elapsed();
        for silence in silences.values_mut() {
            *silence = (*silence).min(counts_max);
        }
        silences
    }
}

/// Which of the other nodes answer, and since when.
#[derive(Debug, Default)]
struct FailureDetector {
    nodes: BTreeMap<NodeId, Node>,
}

#[derive(Debug, Default)]
struct Node {
    silence: Duration,
    /// `None`: it does not answer.
    since: Option<Instant>,
    /// When it was last suspected.
    suspected: Option<Instant>,
}

impl FailureDetector {
    /// Updates the silence of each node. A node that has not answered for `patience` is suspected to have failed.
    fn look(&mut self, silences: &BTreeMap<NodeId, Duration>, patience: Duration) {
        self.nodes.retain(|node, _| silences.contains_key(node));
        for (node, silence) in silences {
            let known = self.nodes.entry(*node).or_default();
            known.silence = *silence;
            let answers = *silence < patience;
            known.since = answers.then(|| known.since.unwrap_or_else(Instant::now));
            if !answers {
                known.suspected = Some(Instant::now());
            }
        }
    }

    /// The nodes that do not answer.
    fn suspects(&self) -> BTreeSet<NodeId> {
        let suspects = self.nodes.iter().filter(|(_, node)| node.since.is_none());
        suspects.map(|(id, _)| *id).collect()
    }

    /// The nodes that do not answer, and those that have only just returned.
    fn recent_suspects(&self) -> BTreeSet<NodeId> {
        let is_recent = |node: &Node| node.suspected.is_some_and(|at| at.elapsed() < RETURN);
        self.nodes.iter().filter(|(_, node)| is_recent(node)).map(|(id, _)| *id).collect()
    }

    /// Whether it is useless for this follower, `me`, to wait for a leader. That is so if no majority of the `voters` answers. It
    /// is also so if a majority has answered for longer than `patience`, which is enough for an election, while the leader has
    /// not answered this node: then only this node has lost contact with it.
    fn is_in_vain(
        &self,
        me: NodeId,
        leader: Option<NodeId>,
        voters: &[BTreeSet<NodeId>],
        patience: Duration,
    ) -> bool {
        let majorities = voters.iter().filter(|voters| !voters.is_empty());
        let times: Option<Vec<Duration>> =
            majorities.map(|voters| self.majority_for(me, voters)).collect();
        let Some(times) = times else { return true };
        let has_had_time = times.into_iter().all(|time| time > patience);
        has_had_time && leader.is_some_and(|leader| self.silence(leader) > patience)
    }

    /// How long a majority of these voters has been answering. `None` if there is none.
    fn majority_for(&self, me: NodeId, voters: &BTreeSet<NodeId>) -> Option<Duration> {
        let present = voters.iter().filter_map(|voter| match self.nodes.get(voter) {
            _ if *voter == me => Some(Duration::MAX),
            Some(node) => node.since.map(|since| since.elapsed()),
            None => None,
        });
        let mut times: Vec<Duration> = present.collect();
        times.sort_unstable_by(|one, other| other.cmp(one));
        times.get(voters.len() / 2).copied()
    }

    /// A node that is no member counts as silent for ever.
    fn silence(&self, node: NodeId) -> Duration {
        self.nodes.get(&node).map_or(Duration::MAX, |node| node.silence)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SILENT: Duration = Duration::from_millis(1_500);
    const ELECTION: Duration = Duration::from_millis(2_250);

    fn node(number: u32) -> NodeId {
        NodeId::new(number, 0)
    }

    fn voters(numbers: &[u32]) -> BTreeSet<NodeId> {
        numbers.iter().map(|number| node(*number)).collect()
    }

    /// Node 1, which checks the others every tenth of a second.
    #[derive(Default)]
    struct Follower {
        detector: FailureDetector,
        silences: BTreeMap<NodeId, Duration>,
    }

    impl Follower {
        /// Lets time pass in which only the nodes `answering` send something.
        async fn pass(&mut self, time: Duration, answering: &[u32]) {
            for number in [2, 3] {
                self.silences.entry(node(number)).or_default();
            }
            for _ in 0..time.as_millis() / LOOK_INTERVAL.as_millis() {
                tokio::time::advance(LOOK_INTERVAL).await;
                for (id, silence) in &mut self.silences {
                    let answers = answering.iter().any(|number| node(*number) == *id);
                    *silence = if answers { Duration::ZERO } else { *silence + LOOK_INTERVAL };
                }
                self.detector.look(&self.silences, SILENT);
            }
        }

        /// Whether node 1 is useless to ask, while it takes node 2 for the leader.
        fn is_in_vain(&self, sets: &[BTreeSet<NodeId>]) -> bool {
            self.detector.is_in_vain(node(1), Some(node(2)), sets, ELECTION)
        }
    }

    #[tokio::test(start_paused = true)]
    async fn without_a_majority_nothing_can_be_done_and_with_one_there_is_an_election_first() {
        let (mut follower, all) = (Follower::default(), [voters(&[1, 2, 3])]);
        follower.pass(ELECTION, &[2, 3]).await;
        assert!(!follower.is_in_vain(&all));
        follower.pass(SILENT, &[]).await;
        assert!(follower.is_in_vain(&all), "neither of the others answers");
        assert_eq!(follower.detector.suspects(), voters(&[2, 3]));
        // The leader that it remembers is dead, and the two remaining nodes can elect one of them.
        follower.pass(ELECTION, &[3]).await;
        assert!(!follower.is_in_vain(&all), "a majority has just returned");
        follower.pass(LOOK_INTERVAL * 2, &[3]).await;
        assert!(
            follower.is_in_vain(&all),
            "the others hear a leader that this node does not reach"
        );
    }

    #[tokio::test(start_paused = true)]
    async fn a_node_that_answers_again_is_a_recent_suspect_for_a_while() {
        let mut follower = Follower::default();
        follower.pass(SILENT, &[3]).await;
        follower.pass(RETURN / 2, &[2, 3]).await;
        assert_eq!(follower.detector.suspects(), voters(&[]));
        assert_eq!(follower.detector.recent_suspects(), voters(&[2]));
        follower.pass(RETURN / 2, &[2, 3]).await;
        assert_eq!(follower.detector.recent_suspects(), voters(&[]));
    }

    #[tokio::test(start_paused = true)]
    async fn a_leader_that_does_not_answer_has_successors_to_wait_for() {
        let (mut follower, all) = (Follower::default(), [voters(&[1, 2, 3])]);
        follower.pass(ELECTION * 2, &[2, 3]).await;
        follower.pass(ELECTION, &[3]).await;
        assert_eq!(follower.detector.suspects(), voters(&[2]));
        assert!(!follower.is_in_vain(&all));
    }

    #[tokio::test(start_paused = true)]
    async fn a_node_that_was_stopped_does_not_take_the_others_for_silent() {
        let mut awake = Awake::now();
        let silent_for = |silence| BTreeMap::from([(node(2), silence)]);
        for _ in 0..20 {
            tokio::time::advance(LOOK_INTERVAL).await;
            awake.look(silent_for(Duration::ZERO));
        }
        tokio::time::advance(LOOK_INTERVAL).await;
        assert_eq!(awake.look(silent_for(SILENT)), silent_for(SILENT));
        tokio::time::advance(SILENT * 5).await;
        assert_eq!(awake.look(silent_for(SILENT * 6)), silent_for(Duration::ZERO));
        tokio::time::advance(LOOK_INTERVAL).await;
        assert_eq!(awake.look(silent_for(SILENT * 6)), silent_for(LOOK_INTERVAL));
    }

    #[tokio::test(start_paused = true)]
    async fn while_voters_change_a_majority_of_both_sets_is_needed() {
        let mut follower = Follower::default();
        follower.pass(SILENT, &[3]).await;
        assert!(!follower.is_in_vain(&[voters(&[1, 2, 3])]));
        assert!(follower.is_in_vain(&[voters(&[1, 2, 3]), voters(&[1, 2])]));
        assert!(!follower.is_in_vain(&[]), "a replica that knows nobody yet");
        assert!(!follower.is_in_vain(&[voters(&[1])]), "one that is alone");
    }
}
