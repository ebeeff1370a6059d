//! Which shards share a Raft group, and when a group is split (`docs/decisions/0062`).
//!
//! The keys of the placement are the groups: each holds the shards up to the next key. A split is planned here, carried out by an
//! entry in the group's own log, and ended here once the new group has a leader. A group that splits does not move.

use std::collections::BTreeSet;

use minicbor::{Decode, Encode};

use crate::ids::{NodeId, ShardCount, ShardId, Span};
use crate::meta::Meta;

/// No split makes more groups than this: clusters with more have slower timers, and all groups must agree on those.
pub const GROUPS_MAX: usize = 128;
/// Load alone makes no more groups for each node than this. More would only make entries smaller.
const BUSY_GROUPS_PER_NODE: usize = 4;

/// The state of the split that makes a group. It is kept for ever, because such a group must never be founded empty.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
#[cbor(index_only)]
pub enum Split {
    #[n(0)]
    Planned,
    #[n(1)]
    Ended,
}

impl Meta {
    /// The first shard of the group that holds this shard.
    pub fn group_of(&self, shard: ShardId) -> ShardId {
        self.placement.range(..=shard).next_back().map_or(shard, |(first, _)| *first)
    }

    /// The shards from `first` up to the next group.
    pub fn span(&self, first: ShardId) -> Span {
        let next = self.placement.range(first..).map(|(next, _)| *next).find(|next| *next > first);
        let end = next.map_or(self.shard_count.get(), ShardId::number);
        let span = Span::new(first, end.saturating_sub(first.number()).max(1));
        span.expect("no shard is beyond the last possible one")
    }

    /// All groups but the meta group.
    pub fn spans(&self) -> impl Iterator<Item = Span> {
        self.placement.keys().map(|first| self.span(*first))
    }

    /// The nodes with a replica of the shard. The first is where the leader should be.
    pub fn placed(&self, shard: ShardId) -> &[NodeId] {
        self.placement.get(&self.group_of(shard)).map_or(&[], Vec::as_slice)
    }

    /// How many shards have a replica on the node.
    pub fn shards_at(&self, node: NodeId) -> usize {
        let here = self.placement.iter().filter(|(_, placed)| placed.contains(&node));
        here.map(|(first, _)| self.span(*first).width() as usize).sum()
    }

    /// The first shards of the groups that planned splits will make.
    pub fn planned_splits(&self) -> impl Iterator<Item = ShardId> {
        let splits = self.membership.splits.iter().flatten();
        splits.filter(|(_, split)| **split == Split::Planned).map(|(at, _)| *at)
    }

    pub fn is_splitting(&self) -> bool {
        self.planned_splits().next().is_some()
    }

    /// Where the group is being split.
    pub fn splitting(&self, first: ShardId) -> Option<ShardId> {
        self.planned_splits().find(|at| self.group_of(*at) == first)
    }

    /// The state of the split that makes this group. `None`: the group is as old as the cluster.
    pub fn split_at(&self, first: ShardId) -> Option<Split> {
        self.membership.splits.as_ref()?.get(&first).copied()
    }

    /// Whether the cluster may have one more group.
    pub(crate) fn has_room_for_group(&self) -> bool {
        self.placement.len() + self.planned_splits().count() < GROUPS_MAX
    }
}

/// The first shards of so many groups of about equal size. There is at least one, and at most one for each shard.
pub fn even(count: ShardCount, groups: u32) -> Vec<ShardId> {
    let groups = groups.clamp(1, count.get());
    (0..groups).filter_map(|group| ShardId::new(group * count.get() / groups, count)).collect()
}

/// How many groups these nodes need: one for each to lead. Two nodes that hold everything keep one, because a third node usually
/// follows, and halves cannot be split into thirds.
pub fn needed(nodes: usize, replicas: usize) -> u32 {
    if nodes == 2 && replicas > 1 { 1 } else { nodes.clamp(1, GROUPS_MAX) as u32 }
}

/// Where to split next, if anywhere: into even groups if the present ones allow that, and otherwise in the middle of the widest.
/// `busy`: groups that have been writing more than one group should.
pub fn next(meta: &Meta, busy: &BTreeSet<ShardId>) -> Option<ShardId> {
    let membership = &meta.membership;
    // Replicas that must leave a node move first: the node may be dead.
    let is_calm = membership.moves.is_empty()
        && !membership.is_paused
        && !membership.departures.keys().any(|node| membership.is_leaving(*node))
        && meta.restoring.is_none();
    if !is_calm || meta.is_splitting() || !meta.has_room_for_group() {
        return None;
    }
    let keeping = || meta.members.keys().filter(|node| meta.keeps_replicas(**node));
    let (nodes, groups) = (keeping().count(), meta.placement.len());
    let replicas = usize::from(meta.replication_factor);
    let wanted = even(meta.shard_count, needed(nodes, replicas));
    // A small cluster that was created with fewer groups keeps them until a node joins.
    let may_grow = nodes > replicas || keeping().any(|node| !meta.holds_replicas(*node));
    let is_needed = may_grow && groups < wanted.len();
    if is_needed && meta.placement.keys().all(|first| wanted.contains(first)) {
        return wanted.into_iter().find(|first| !meta.placement.contains_key(first));
    }
    let has_room = groups < nodes * BUSY_GROUPS_PER_NODE;
    let due = meta.placement.keys().filter(|first| is_needed || has_room && busy.contains(first));
    due.map(|first| meta.span(*first)).max_by_key(|span| span.width())?.middle()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::{LogTime, ReplicaId};
    use crate::membership::{self, Departure, MembershipChange, MembershipRefusal, PlannedMove};
    use crate::moves;
    use crate::testing::cluster;

    /// Sixteen shards in one group, on the first three nodes.
    fn whole(nodes: u32) -> Meta {
        let mut meta = cluster(nodes);
        meta.placement.retain(|first, _| *first == ShardId::FIRST);
        meta
    }

    fn change(meta: &mut Meta, change: MembershipChange) -> Result<(), MembershipRefusal> {
        membership::apply(meta, &change, LogTime::new(1))
    }

    /// Carries out all splits that are due, and answers the widths of the groups.
    fn settle(meta: &mut Meta, busy: &BTreeSet<ShardId>) -> Vec<u32> {
        while let Some(at) = next(meta, busy) {
            change(meta, MembershipChange::PlanSplit { at }).expect("it is due");
            assert_eq!(moves::next(meta), [], "nothing moves meanwhile");
            change(meta, MembershipChange::EndSplit { at }).expect("it is planned");
        }
        meta.spans().map(Span::width).collect()
    }

    #[test]
    fn groups_split_when_nodes_outnumber_replicas_or_when_they_are_busy() {
        let (none, first) = (BTreeSet::new(), BTreeSet::from([ShardId::FIRST]));
        assert_eq!(settle(&mut whole(3), &none), [16]);
        assert_eq!(settle(&mut whole(4), &none), [4; 4]);
        assert_eq!(settle(&mut whole(50), &none), [1; 16]);
        assert_eq!(settle(&mut whole(3), &first), [1, 1, 2, 4, 8]);
        assert_eq!([1, 2, 3, 5, 9, 999].map(|nodes| needed(nodes, 3)), [1, 1, 3, 5, 9, 128]);
    }

    #[test]
    fn a_cluster_that_grows_from_one_node_gets_a_group_for_each() {
        let (none, founder) = (BTreeSet::new(), vec![NodeId::new(1, 0)]);
        let mut meta = Meta { shard_count: ShardCount::DEFAULT, ..whole(3) };
        meta.placement.insert(ShardId::FIRST, founder);
        let mut grow = |nodes| {
            meta.members = cluster(nodes).members;
            settle(&mut meta, &none)
        };
        assert_eq!([grow(1), grow(2)], [[32], [32]]);
        assert_eq!(grow(3), [10, 11, 11]);
        assert_eq!(grow(6), [5, 5, 6, 5, 5, 6]);
        assert_eq!(grow(9), [5, 5, 3, 3, 5, 3, 2, 3, 3]);
    }

    #[test]
    fn a_group_either_splits_or_moves() {
        let mut meta = whole(4);
        let (shard, at) = (ShardId::FIRST, meta.span(ShardId::FIRST).middle().expect("16 shards"));
        let (from, to) = (meta.placed(shard)[0], NodeId::new(4, 0));
        let moves = vec![PlannedMove { shard, from: Some(from), to }];
        let plan_move = MembershipChange::PlanMoves { expected_version: 0, moves };
        let mut moving = meta.clone();
        change(&mut moving, plan_move.clone()).expect("it is at rest");
        change(&mut moving, MembershipChange::PlanSplit { at }).expect_err("it moves");

        change(&mut meta, MembershipChange::PlanSplit { at: shard }).expect_err("it begins there");
        change(&mut meta, MembershipChange::PlanSplit { at }).expect("it is at rest");
        assert!(meta.hosts(at, from) && !meta.hosts(at, to));
        change(&mut meta, plan_move).expect_err("it splits");
        let replica = ReplicaId::first(from);
        change(&mut meta, MembershipChange::Rebuild { shard, replica }).expect_err("it splits");
        change(&mut meta, MembershipChange::EndSplit { at }).expect("it is planned");
        change(&mut meta, MembershipChange::EndSplit { at }).expect_err("it has ended");
        assert_eq!((meta.group_of(at), meta.placed(at)), (at, meta.placed(shard)));
    }

    #[test]
    fn load_makes_at_most_four_groups_for_each_node() {
        let mut meta = whole(3);
        let busy = meta.shard_count.shards().collect();
        assert_eq!(settle(&mut meta, &busy).len(), 12);
        assert_eq!([1, 4].map(|number| meta.shards_at(NodeId::new(number, 0))), [16, 0]);
    }

    #[test]
    fn no_split_is_due_while_the_cluster_changes_otherwise() {
        let (shard, node, none) = (ShardId::FIRST, NodeId::new(1, 0), BTreeSet::new());
        let at = next(&whole(5), &none).expect("five nodes need more groups");
        let moves = vec![PlannedMove { shard, from: None, to: NodeId::new(4, 0) }];
        for other in [
            MembershipChange::PlanMoves { expected_version: 0, moves },
            MembershipChange::PauseMoves(true),
            MembershipChange::Depart { node, departure: Departure::Removed },
            MembershipChange::PlanSplit { at },
        ] {
            let mut meta = whole(5);
            change(&mut meta, other.clone()).expect("it is at rest");
            assert_eq!(next(&meta, &none), None, "{other:?}");
        }
        let mut meta = Meta { restoring: Some("b1".to_owned()), ..whole(5) };
        assert_eq!(next(&meta, &none), None);
        change(&mut meta, MembershipChange::PlanSplit { at }).expect_err("it is being restored");
    }

    #[test]
    fn groups_are_even_and_splits_make_at_most_128() {
        let count = ShardCount::new(16).unwrap();
        let firsts =
            |groups| even(count, groups).into_iter().map(ShardId::number).collect::<Vec<_>>();
        assert_eq!([0, 3, 99].map(firsts), [vec![0], vec![0, 5, 10], (0..16).collect()]);

        let mut meta = Meta { shard_count: ShardCount::new(512).unwrap(), ..cluster(40) };
        let placed = meta.placed(ShardId::FIRST).to_vec();
        meta.placement =
            even(meta.shard_count, 127).into_iter().map(|it| (it, placed.clone())).collect();
        let [last, more] = [1, 5].map(|it| ShardId::new(it, meta.shard_count).unwrap());
        change(&mut meta, MembershipChange::PlanSplit { at: last }).expect("there is room");
        let refusal = MembershipRefusal::TooManyGroups { limit: 128 };
        assert_eq!(change(&mut meta, MembershipChange::PlanSplit { at: more }), Err(refusal));
        change(&mut meta, MembershipChange::EndSplit { at: last }).expect("it is planned");
        assert_eq!(next(&meta, &BTreeSet::from([last])), None);
    }
}
