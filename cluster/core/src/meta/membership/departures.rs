//! Nodes that leave: drained, removed, or lost together with a majority.

use std::collections::BTreeMap;

use super::{Departure, MembershipRefusal};
use crate::ids::NodeId;
use crate::meta::Meta;

impl Meta {
    /// Members that are not departing.
    pub fn staying(&self) -> impl Iterator<Item = NodeId> {
        let departs = |node: &NodeId| self.membership.departures.contains_key(node);
        self.members.keys().copied().filter(move |node| !departs(node))
    }

    /// Whether a member keeps its replicas.
    pub fn keeps_replicas(&self, node: NodeId) -> bool {
        let departure = self.membership.departures.get(&node);
        departure.is_none_or(|departure| *departure == Departure::Restarting)
    }

    /// Whether any shard has a replica on the node, or is about to.
    pub fn holds_replicas(&self, node: NodeId) -> bool {
        let is_placed = self.placement.values().any(|nodes| nodes.contains(&node));
        let moves = self.membership.moves.values();
        is_placed || moves.into_iter().any(|m| m.to == node || m.from == Some(node))
    }
}

pub(super) fn depart(
    meta: &mut Meta,
    node: NodeId,
    departure: Departure,
) -> Result<(), MembershipRefusal> {
    if !meta.members.contains_key(&node) {
        return Err(MembershipRefusal::MemberNotFound { node });
    }
    let stays = |other: &&NodeId| **other != node && !meta.membership.is_leaving(**other);
    let left = meta.members.keys().filter(stays).count();
    let replicas = usize::from(meta.replication_factor);
    // Another node must take its devices, even if none can take its replicas.
    let staying = meta.staying().filter(|other| *other != node).count();
    if staying == 0 || departure == Departure::Removed && left < replicas {
        return Err(MembershipRefusal::TooFewMembers { left, replicas });
    }
    meta.membership.departures.insert(node, departure);
    meta.membership.drop_plan();
    Ok(())
}

/// A member that is not departing is no error: a node with `stop.drain` ends its drain before the operator does.
pub(super) fn end_departure(meta: &mut Meta, node: NodeId) -> Result<(), MembershipRefusal> {
    if !meta.members.contains_key(&node) {
        return Err(MembershipRefusal::MemberNotFound { node });
    }
    if meta.membership.departures.remove(&node).is_some() {
        meta.membership.drop_plan();
    }
    Ok(())
}

pub(super) fn forget(meta: &mut Meta, node: NodeId) -> Result<(), MembershipRefusal> {
    if !meta.membership.is_leaving(node) {
        return Err(MembershipRefusal::MemberNotFound { node });
    }
    if meta.holds_replicas(node) {
        return Err(MembershipRefusal::StillHolds { node });
    }
    meta.members.remove(&node);
    meta.membership.departures.remove(&node);
    meta.membership.stores.remove(&node);
    meta.levels.supported.remove(&node);
    meta.membership.retired.retain(|(_, of), _| *of != node);
    meta.membership.removed.insert(node);
    Ok(())
}

/// All other replicas are void from here on, and so are moves that were under way.
pub(super) fn recover(meta: &mut Meta, survivor: NodeId) -> Result<(), MembershipRefusal> {
    let Some(member) = meta.members.get(&survivor).cloned() else {
        return Err(MembershipRefusal::MemberNotFound { node: survivor });
    };
    let lost = std::mem::replace(&mut meta.members, BTreeMap::from([(survivor, member)]));
    meta.membership.removed.extend(lost.into_keys().filter(|node| *node != survivor));
    meta.membership.departures.clear();
    meta.membership.moves.clear();
    meta.membership.retired.retain(|(_, node), _| *node == survivor);
    meta.membership.stores.retain(|node, _| *node == survivor);
    meta.levels.supported.retain(|node, _| *node == survivor);
    meta.placement.values_mut().for_each(|placed| *placed = vec![survivor]);
    Ok(())
}
