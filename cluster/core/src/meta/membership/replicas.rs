//! The replicas of a group: which nodes have them, and how a move or a rebuild begins and ends.

use std::collections::BTreeSet;

use super::{Departure, Membership, MembershipRefusal, Move, PlannedMove};
use crate::ids::{LogTime, NodeId, ReplicaId, ShardId};
use crate::meta::Meta;

/// A damaged replica is rebuilt only if the group is to have at least this many: without it the others are still a majority.
const REPLICAS_TO_REBUILD_MIN: usize = 3;

impl Meta {
    /// Whether a shard's group is large enough to rebuild one replica from the others.
    pub fn is_large_enough_to_rebuild(&self, shard: ShardId) -> bool {
        self.voters(shard).len() >= REPLICAS_TO_REBUILD_MIN
    }

    /// The id of the replica that a node has or is to have of a shard.
    pub fn replica(&self, shard: ShardId, node: NodeId) -> ReplicaId {
        ReplicaId::new(node, self.membership.retired(shard, node))
    }

    /// Whether a node holds a replica of a shard, or is getting one.
    pub fn hosts(&self, shard: ShardId, node: NodeId) -> bool {
        let arriving = self.membership.begun(self.group_of(shard));
        self.placed(shard).contains(&node) || arriving.is_some_and(|m| m.to == node)
    }

    /// The voters that a shard's group should have: its placement, with the move that is under way already done.
    pub fn voters(&self, shard: ShardId) -> BTreeSet<ReplicaId> {
        let placed = self.placement.get(&shard).into_iter().flatten().copied();
        let mut nodes: BTreeSet<NodeId> = placed.collect();
        if let Some(under_way) = self.membership.begun(shard).filter(|m| !m.is_cancelled) {
            under_way.from.map(|from| nodes.remove(&from));
            nodes.insert(under_way.to);
        }
        nodes.into_iter().map(|node| self.replica(shard, node)).collect()
    }

    /// Whether the group neither moves nor splits, and is not about to.
    pub fn is_at_rest(&self, first: ShardId) -> bool {
        !self.membership.moves.contains_key(&first) && self.splitting(first).is_none()
    }
}

pub(super) fn plan_moves(meta: &mut Meta, moves: &[PlannedMove]) -> Result<(), MembershipRefusal> {
    for PlannedMove { shard, from, to } in moves {
        let placed = meta.placement.get(shard).map_or(&[][..], Vec::as_slice);
        let fits = meta.is_at_rest(*shard)
            && meta.members.contains_key(to)
            && (!placed.contains(to) || from.is_some_and(|from| from != *to))
            && from.is_none_or(|from| placed.contains(&from));
        if !fits {
            return Err(MembershipRefusal::NoSuchMove { shard: *shard });
        }
    }
    let id = meta.version;
    for PlannedMove { shard, from, to } in moves {
        let planned = Move { id, from: *from, to: *to, is_cancelled: false, began: None };
        meta.membership.moves.insert(*shard, planned);
    }
    Ok(())
}

/// Begins the waiting moves whose nodes take part in no other one. Removed nodes do not count: they may be dead and have no work
/// in a move.
pub(super) fn begin_moves(meta: &mut Meta, at: LogTime) {
    let Membership { moves, departures, is_paused, .. } = &mut meta.membership;
    if *is_paused {
        return;
    }
    let works = |node: &NodeId| departures.get(node) != Some(&Departure::Removed);
    let nodes = |m: &Move| m.from.into_iter().chain([m.to]).filter(works).collect::<Vec<_>>();
    let begun = moves.values().filter(|m| m.began.is_some());
    let mut busy: BTreeSet<NodeId> = begun.flat_map(nodes).collect();
    for waiting in moves.values_mut().filter(|m| m.began.is_none()) {
        let needed = nodes(waiting);
        if needed.iter().all(|node| !busy.contains(node)) {
            waiting.began = Some(at);
            busy.extend(needed);
        }
    }
}

pub(super) fn end_move(meta: &mut Meta, shard: ShardId, id: u64) -> Result<(), MembershipRefusal> {
    let Some(ended) = meta.membership.begun(shard).filter(|m| m.id == id).cloned() else {
        return Err(MembershipRefusal::NoSuchMove { shard });
    };
    meta.membership.moves.remove(&shard);
    let placed = meta.placement.entry(shard).or_default();
    if ended.is_cancelled {
        if !ended.only_leaves(placed) {
            meta.membership.retire(shard, ended.to);
        }
        return Ok(());
    }
    ended.arrive(placed);
    if let Some(from) = ended.from.filter(|from| *from != ended.to) {
        meta.membership.retire(shard, from);
    }
    Ok(())
}

pub(super) fn cancel_moves(meta: &mut Meta) {
    meta.membership.is_paused = true;
    meta.membership.drop_plan();
    // A rebuild cannot be cancelled: the replica that it replaces is void already.
    let is_open = |m: &&mut Move| m.from != Some(m.to) && !m.is_cancelled;
    for under_way in meta.membership.moves.values_mut().filter(is_open) {
        (under_way.id, under_way.is_cancelled) = (meta.version, true);
    }
}

/// Changes the moves that would wait for a removed node for ever.
///
/// | removed | the move |
/// |---|---|
/// | the source | goes on even if it was cancelled, because the source may have lost its vote already |
/// | the target | is cancelled |
/// | both, as in a rebuild | only removes the source. A later move adds a replica |
pub(super) fn bypass_removed(meta: &mut Meta) {
    let is_removed = |node: NodeId| meta.membership.is_leaving(node);
    let mut changed = Vec::new();
    for (shard, before) in meta.membership.moves.iter().filter(|(_, m)| m.began.is_some()) {
        let placed = meta.placed(*shard);
        let keeper = placed.iter().copied().find(|node| !is_removed(*node));
        let lacks_target = is_removed(before.to) && !before.only_leaves(placed);
        let (to, is_cancelled) = match (before.from.is_some_and(is_removed), lacks_target, keeper) {
            (true, false, _) => (before.to, false),
            (false, true, _) => (before.to, true),
            (true, true, Some(keeper)) => (keeper, false),
            (true, true, None) | (false, false, _) => continue,
        };
        if (to, is_cancelled) != (before.to, before.is_cancelled) {
            changed.push((
                *shard,
                before.to,
                Move { id: meta.version, to, is_cancelled, ..*before },
            ));
        }
    }
    for (shard, former_target, after) in changed {
        if after.to != former_target {
            meta.membership.retire(shard, former_target);
        }
        meta.membership.moves.insert(shard, after);
    }
}

/// Refused while another replica of the shard moves, or if there are too few: the data of this one may still be needed.
///
/// It replaces a move that has not begun. That move may wait for the rebuild of a split-off group, which waits for this replica.
/// If a move is waiting for this replica, it begins again with an empty one.
pub(super) fn rebuild(
    meta: &mut Meta,
    shard: ShardId,
    replica: ReplicaId,
    at: LogTime,
) -> Result<(), MembershipRefusal> {
    let node = replica.node();
    let placed = meta.placed(shard);
    let is_possible = meta.group_of(shard) == shard
        && meta.splitting(shard).is_none()
        && meta.replica(shard, node) == replica
        && meta.is_large_enough_to_rebuild(shard);
    let (id, began) = (meta.version, Some(at));
    let begun = match meta.membership.begun(shard) {
        None if is_possible && placed.contains(&node) => {
            Move { id, from: Some(node), to: node, is_cancelled: false, began }
        }
        Some(under_way) if is_possible && under_way.awaited(placed) == Some(node) => {
            Move { id, began, ..*under_way }
        }
        _ => return Err(MembershipRefusal::NoSuchMove { shard }),
    };
    meta.membership.moves.insert(shard, begun);
    meta.membership.retire(shard, node);
    Ok(())
}
