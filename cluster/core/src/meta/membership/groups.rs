//! Changes of the set of Raft groups: by a split, or after a recovery.

use std::collections::BTreeMap;

use super::MembershipRefusal;
use crate::ids::ShardId;
use crate::meta::Meta;
use crate::splits::{GROUPS_MAX, Split};

pub(super) fn plan_split(meta: &mut Meta, at: ShardId) -> Result<(), MembershipRefusal> {
    let first = meta.group_of(at);
    if meta.span(first).split(at).is_none() {
        return Err(MembershipRefusal::NoSuchSplit { shard: at });
    }
    if !meta.is_at_rest(first) || meta.restoring.is_some() {
        return Err(MembershipRefusal::GroupChanges { shard: at });
    }
    if !meta.has_room_for_group() {
        return Err(MembershipRefusal::TooManyGroups { limit: GROUPS_MAX });
    }
    meta.membership.splits.get_or_insert_default().insert(at, Split::Planned);
    Ok(())
}

pub(super) fn end_split(meta: &mut Meta, at: ShardId) -> Result<(), MembershipRefusal> {
    if meta.split_at(at) != Some(Split::Planned) {
        return Err(MembershipRefusal::NoSuchSplit { shard: at });
    }
    meta.membership.splits.get_or_insert_default().insert(at, Split::Ended);
    let placed = meta.placed(at).to_vec();
    meta.placement.insert(at, placed);
    Ok(())
}

/// Splits are forgotten: the survivor must found those groups empty of which it has no replica.
pub(super) fn regroup(
    meta: &mut Meta,
    groups: &BTreeMap<ShardId, u16>,
) -> Result<(), MembershipRefusal> {
    let survivor = meta.members.keys().copied().next().filter(|_| meta.members.len() == 1);
    let fits = groups.contains_key(&ShardId::FIRST)
        && groups.keys().all(|first| first.number() < meta.shard_count.get());
    let Some(survivor) = survivor.filter(|_| fits) else {
        return Err(MembershipRefusal::GroupChanges { shard: ShardId::FIRST });
    };
    meta.placement = groups.keys().map(|first| (*first, vec![survivor])).collect();
    let retired = groups.iter().filter(|(_, count)| **count > 0);
    meta.membership.retired = retired.map(|(first, count)| ((*first, survivor), *count)).collect();
    meta.membership.splits = None;
    Ok(())
}
