//! Failure detector for nodes: each node sends heartbeats to all others, and leaders of shards end the connections at silent
//! ones.
//!
//! Silence is counted in this node's own heartbeats and not in time: after a stall of this node, all last contacts are long ago,
//! and that is not the fault of the others. Any message from a node counts as contact.
//!
//! A node that is silent for longer than `gone_after` is gone, and its devices count as disconnected after a grace period. A change with the
//! epoch says so, so that a newer connection elsewhere is not affected. If the node was only cut off, it could acknowledge
//! nothing meanwhile. After the next contact it is asked to announce its sessions, learns which of them have ended, and closes
//! those.
//!
//! Answers to heartbeats carry the other node's wall clock, so that the nodes agree on the time (`clock`).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering};

use drover_core::ids::{BootId, LogTime, NodeId};
use parking_lot::Mutex;
use tracing::warn;

/// How many heartbeats a node may miss before it counts as gone.
pub(crate) const MISSED_MAX: u32 = 5;

/// The last contact with each other node, and requests for announcements.
#[derive(Debug)]
pub(crate) struct Liveness {
    /// Where the counts of requests begin: at another number after each start of this node.
    first: u64,
    table: Mutex<BTreeMap<NodeId, Neighbour>>,
    failures: AtomicU64,
}

#[derive(Debug)]
struct Neighbour {
    /// Heartbeats of this node since the last contact.
    silent: u32,
    /// How often this node has asked it to announce its sessions.
    wanted: u64,
    /// How often it has asked this node to announce its sessions.
    asked: u64,
    boot: Option<BootId>,
}

/// The nodes that are alive, as of a moment.
#[derive(Debug)]
pub(crate) struct Present {
    pub(crate) nodes: BTreeSet<NodeId>,
    pub(crate) moment: u64,
    /// Whether any node delays or sheds logins.
    pub(crate) delays_logins: bool,
}

impl Liveness {
    pub(crate) fn new(started: LogTime) -> Self {
        Self { first: started.get(), table: Mutex::default(), failures: AtomicU64::new(0) }
    }

    /// How often this node has seen another one fail.
    pub(crate) fn failures(&self) -> u64 {
        self.failures.load(Ordering::Relaxed)
    }

    /// Notes a contact with the node.
    pub(crate) fn note_contact(&self, node: NodeId) {
        self.with(node, |known| known.silent = 0);
    }

    /// Notes the node's boot. A restart is a failure, even if it was too quick for the node to count as gone.
    pub(crate) fn note_boot(&self, node: NodeId, boot: BootId) {
        let is_new = |known: &mut Neighbour| known.boot.replace(boot).is_some_and(|it| it != boot);
        if self.with(node, is_new) {
            self.failures.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Asks the node to announce its sessions to this one again.
    pub(crate) fn want(&self, node: NodeId) {
        self.with(node, |known| known.wanted += 1);
    }

    /// Asks all nodes to announce their sessions again, because a shard of this node has lost its addresses.
    pub(crate) fn want_all(&self, me: NodeId) {
        self.want(me);
        for known in self.table.lock().values_mut() {
            known.wanted += 1;
        }
    }

    /// A number that changes when the node must announce its sessions again.
    pub(crate) fn wanted(&self, node: NodeId) -> u64 {
        self.with(node, |known| known.wanted)
    }

    /// Notes the number that the node has sent.
    pub(crate) fn has_asked(&self, node: NodeId, number: u64) {
        self.with(node, |known| known.asked = number);
    }

    /// A number that changes when this node must announce its sessions to that node again.
    pub(crate) fn asked(&self, node: NodeId) -> u64 {
        self.with(node, |known| known.asked)
    }

    /// Counts a heartbeat of this node, `me`. Answers the nodes that are alive.
    pub(crate) fn count_heartbeat(
        &self,
        me: NodeId,
        members: &BTreeSet<NodeId>,
    ) -> BTreeSet<NodeId> {
        for node in members {
            self.with(*node, |known| known.silent += 1);
        }
        let mut table = self.table.lock();
        for (node, known) in table.iter_mut() {
            if *node == me {
                known.silent = 0;
            } else if !members.contains(node) {
                // A node that is not a member yet, or not any more.
                known.silent += 1;
            }
            if known.silent == MISSED_MAX + 1 {
                warn!(%node, "a node has failed: its devices count as disconnected");
                self.failures.fetch_add(1, Ordering::Relaxed);
                // It must learn that if it comes back.
                known.wanted += 1;
            }
        }
        table.retain(|node, known| known.is_there() || members.contains(node));
        let there = table.iter().filter(|(_, known)| known.is_there()).map(|(node, _)| *node);
        there.chain([me]).collect()
    }

    fn with<T>(&self, node: NodeId, change: impl FnOnce(&mut Neighbour) -> T) -> T {
        let new = || Neighbour { silent: 0, wanted: self.first, asked: 0, boot: None };
        change(self.table.lock().entry(node).or_insert_with(new))
    }
}

impl Neighbour {
    fn is_there(&self) -> bool {
        self.silent <= MISSED_MAX
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(number: u32) -> NodeId {
        NodeId::new(number, 0)
    }

    /// Whether node 2 is alive after some heartbeats of node 1, in a cluster of both.
    fn is_alive_after(liveness: &Liveness, count: u32) -> bool {
        let members = BTreeSet::from([node(1), node(2)]);
        let there = (0..count).map(|_| liveness.count_heartbeat(node(1), &members)).last();
        let there = there.expect("at least one heartbeat");
        assert!(there.contains(&node(1)), "this node is always there");
        there.contains(&node(2))
    }

    fn liveness() -> Liveness {
        Liveness::new(LogTime::new(1000))
    }

    #[test]
    fn a_quick_restart_counts_as_one_failure() {
        let liveness = liveness();
        for (boot, failures) in [(7, 0), (7, 0), (8, 1), (8, 1)] {
            liveness.note_boot(node(2), BootId(boot));
            assert_eq!(liveness.failures(), failures);
        }
    }

    #[test]
    fn a_silent_node_is_gone_until_the_next_contact_and_then_asked_to_announce() {
        let liveness = liveness();
        assert!(is_alive_after(&liveness, MISSED_MAX), "one without any contact has its time, too");
        liveness.note_contact(node(2));
        assert!(is_alive_after(&liveness, MISSED_MAX), "some heartbeats may be slow or lost");
        let wanted = liveness.wanted(node(2));
        assert!(!is_alive_after(&liveness, 1));
        assert!(!is_alive_after(&liveness, 100));
        assert_eq!(liveness.wanted(node(2)), wanted + 1);
        liveness.note_contact(node(2));
        assert!(is_alive_after(&liveness, 1));
    }

    #[test]
    fn a_node_that_is_no_member_is_there_for_as_long_as_it_speaks() {
        let liveness = liveness();
        liveness.note_contact(node(3));
        let members = BTreeSet::from([node(1)]);
        assert!(liveness.count_heartbeat(node(1), &members).contains(&node(3)));
        let there = (0..MISSED_MAX).map(|_| liveness.count_heartbeat(node(1), &members)).last();
        assert!(!there.expect("some heartbeats").contains(&node(3)));
    }

    #[test]
    fn each_life_of_a_node_asks_for_announcements_anew() {
        let (former, new) = (liveness(), Liveness::new(LogTime::new(2000)));
        former.want_all(node(1));
        assert_ne!(former.wanted(node(2)), new.wanted(node(2)));
        assert_ne!(former.wanted(node(1)), new.wanted(node(1)));
    }
}
