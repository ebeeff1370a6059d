//! Searches for orders of events after which a move never ends, or the meta state names other voters than the group has.
//!
//! The group is a model of `controllers::replica_moves`: it reaches the wanted voters in one step, and its report arrives later.

use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;

use super::{Departure, MembershipChange};
use crate::ids::{LogTime, NodeId, ReplicaId, ShardId};
use crate::meta::{self, Meta, MetaChange};
use crate::moves;
use crate::testing::cluster;

const SHARD: ShardId = ShardId::FIRST;

#[derive(Debug, Clone, Copy)]
enum Event {
    Plan,
    Step,
    Report,
    Cancel,
    Resume,
    Drain(usize),
    Damage(usize),
    Rebuild,
    Die(usize),
    Remove,
}

fn event() -> impl Strategy<Value = Event> {
    use Event::{Cancel, Damage, Die, Drain, Plan, Rebuild, Remove, Report, Resume, Step};
    let plain = vec![Plan, Plan, Step, Step, Report, Cancel, Resume, Rebuild, Remove];
    prop_oneof![
        9 => prop::sample::select(plain),
        1 => (0..4_usize).prop_map(Drain),
        1 => (0..4_usize).prop_map(Damage),
        1 => (0..4_usize).prop_map(Die),
    ]
}

struct World {
    state: Option<Meta>,
    voters: BTreeSet<ReplicaId>,
    /// The moves that the group has reported as done.
    reports: Vec<u64>,
    damaged: BTreeSet<ReplicaId>,
    dead: BTreeSet<NodeId>,
}

impl World {
    fn new() -> Self {
        let placed = (1..=3).map(|number| NodeId::new(number, 0)).collect();
        let meta = Meta { placement: BTreeMap::from([(SHARD, placed)]), ..cluster(6) };
        let (voters, damaged, dead) = (meta.voters(SHARD), BTreeSet::new(), BTreeSet::new());
        Self { state: Some(meta), voters, reports: Vec::new(), damaged, dead }
    }

    fn meta(&self) -> &Meta {
        self.state.as_ref().expect("a cluster")
    }

    /// A refusal changes nothing, so any change may be tried.
    fn propose(&mut self, change: MembershipChange) {
        meta::apply(&mut self.state, &MetaChange::Membership(change), LogTime::new(1)).ok();
    }

    fn works(&self, replica: ReplicaId) -> bool {
        let node = replica.node();
        let is_void = self.meta().replica(SHARD, node) != replica;
        !is_void && !self.dead.contains(&node) && !self.damaged.contains(&replica)
    }

    fn has_majority(&self, voters: &BTreeSet<ReplicaId>) -> bool {
        2 * voters.iter().filter(|voter| self.works(**voter)).count() > voters.len()
    }

    /// The node at this place among those that have or get a replica.
    fn host(&self, place: usize) -> NodeId {
        let meta = self.meta();
        let hosts = meta.members.keys().copied().filter(|node| meta.hosts(SHARD, *node));
        hosts.cycle().nth(place).expect("a host")
    }

    /// Whether a majority is left without this node, before and after the move.
    fn can_spare(&self, node: NodeId) -> bool {
        let meta = self.meta();
        let placed = meta.placed(SHARD).iter().map(|it| meta.replica(SHARD, *it)).collect();
        [placed, self.voters.clone(), meta.voters(SHARD)].iter().all(|voters| {
            2 * voters.iter().filter(|it| it.node() != node && self.works(**it)).count()
                > voters.len()
        })
    }

    fn step(&mut self) {
        let Some(id) = self.meta().membership.begun(SHARD).map(|it| it.id) else { return };
        let wanted = self.meta().voters(SHARD);
        let is_ready = wanted.difference(&self.voters).all(|new| self.works(*new));
        if is_ready && self.has_majority(&wanted) && !self.meta().membership.is_paused {
            self.voters.clone_from(&wanted);
        }
        self.reports.extend((self.voters == wanted).then_some(id));
    }

    fn happen(&mut self, event: Event) {
        match event {
            Event::Plan => {
                let (expected_version, moves) = (self.meta().version, moves::next(self.meta()));
                self.propose(MembershipChange::PlanMoves { expected_version, moves });
            }
            Event::Step => self.step(),
            Event::Report => {
                for id in std::mem::take(&mut self.reports) {
                    self.propose(MembershipChange::EndMove { shard: SHARD, id });
                }
            }
            Event::Cancel => self.propose(MembershipChange::CancelMoves),
            Event::Resume => self.propose(MembershipChange::PauseMoves(false)),
            Event::Drain(place) => {
                let (node, departure) = (self.host(place), Departure::Drained);
                if !self.dead.contains(&node) {
                    self.propose(MembershipChange::Depart { node, departure });
                }
            }
            Event::Damage(place) if self.can_spare(self.host(place)) => {
                self.damaged.insert(self.meta().replica(SHARD, self.host(place)));
            }
            Event::Die(place) if self.dead.len() < 2 && self.can_spare(self.host(place)) => {
                self.dead.insert(self.host(place));
            }
            Event::Damage(_) | Event::Die(_) => {}
            Event::Rebuild => {
                for replica in self.damaged.clone() {
                    self.propose(MembershipChange::Rebuild { shard: SHARD, replica });
                }
            }
            Event::Remove => {
                for node in self.dead.clone() {
                    self.propose(MembershipChange::Depart { node, departure: Departure::Removed });
                }
            }
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(2_000))]

    #[test]
    fn every_move_ends_with_the_voters_that_the_meta_state_names(
        events in prop::collection::vec(event(), 0..40),
    ) {
        let mut world = World::new();
        let repair = [Event::Remove, Event::Resume, Event::Rebuild, Event::Plan, Event::Step, Event::Report];
        for event in events.into_iter().chain(repair.repeat(10)) {
            world.happen(event);
            prop_assert!(world.has_majority(&world.voters), "after {event:?}");
            if world.meta().membership.begun(SHARD).is_none() {
                prop_assert_eq!(&world.meta().voters(SHARD), &world.voters);
            }
        }
        prop_assert_eq!(world.meta().membership.moves.get(&SHARD), None);
        prop_assert_eq!(world.voters.iter().filter(|it| world.works(**it)).count(), 3);
    }
}
