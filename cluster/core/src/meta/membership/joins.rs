//! Nodes that join: their tokens, ids, stores, zones and addresses.

use super::{Departure, JoinToken, Joined, Joining, MembershipRefusal, Signer};
use crate::ids::{LogTime, NodeId, StoreId};
use crate::meta::{Member, Meta};
use crate::mutants::{Mutation, is_planted};

/// The largest cluster: each node keeps a connection to every other, and all of them follow the meta group.
pub const MEMBERS_MAX: usize = 1_000;
/// Limit of join tokens that are remembered, used and expired ones included.
pub const TOKENS_MAX: usize = 256;
/// How long a token is remembered after its expiry, so that a late node is told why it is refused.
const TOKEN_REMEMBERED_MS: u64 = 24 * 60 * 60 * 1_000;

pub(super) fn set_signer(meta: &mut Meta, signer: &Signer) -> Result<(), MembershipRefusal> {
    if meta.membership.signer.is_some() {
        return Err(MembershipRefusal::SignerExists);
    }
    meta.membership.signer = Some(signer.clone());
    Ok(())
}

pub(super) fn add_token(
    meta: &mut Meta,
    id: &str,
    token: &JoinToken,
    at: LogTime,
) -> Result<(), MembershipRefusal> {
    let tokens = &mut meta.membership.tokens;
    let is_remembered = |token: &JoinToken| at < token.expires.plus_ms(TOKEN_REMEMBERED_MS);
    if tokens.values().filter(|token| is_remembered(token)).count() >= TOKENS_MAX {
        return Err(MembershipRefusal::TooManyTokens { limit: TOKENS_MAX });
    }
    tokens.retain(|_, token| is_remembered(token));
    tokens.insert(id.to_owned(), token.clone());
    Ok(())
}

pub(super) fn join(
    meta: &mut Meta,
    joining: &Joining,
    at: LogTime,
) -> Result<(), MembershipRefusal> {
    let token = meta.membership.tokens.get(&joining.token);
    let token = token.ok_or(MembershipRefusal::TokenUnknown)?;
    match &token.used {
        Some(used) if used.key_digest == joining.key_digest => return Ok(()),
        Some(used) => return Err(MembershipRefusal::TokenUsed { node: used.node }),
        None if at >= token.expires => return Err(MembershipRefusal::TokenExpired),
        None => {}
    }
    if meta.members.len() >= MEMBERS_MAX {
        return Err(MembershipRefusal::TooManyMembers { limit: MEMBERS_MAX });
    }
    let address = &joining.member.peer_address;
    let is_taken = |(node, member): (&NodeId, &Member)| {
        let goes = joining.replaces == Some(*node) || meta.membership.is_leaving(*node);
        member.peer_address == *address && !goes
    };
    if meta.members.iter().any(is_taken) {
        return Err(MembershipRefusal::AddressTaken { address: address.clone() });
    }
    let node = free_id(meta, joining.number)?;
    let former = joining.replaces.filter(|former| meta.members.contains_key(former));
    meta.membership.departures.extend(former.map(|former| (former, Departure::Removed)));
    meta.members.insert(node, joining.member.clone());
    meta.levels.supported.insert(node, joining.supports);
    meta.membership.drop_plan();
    let used = Joined { node, key_digest: joining.key_digest.clone() };
    meta.membership.tokens.entry(joining.token.clone()).and_modify(|token| token.used = Some(used));
    Ok(())
}

pub(super) fn bind(meta: &mut Meta, node: NodeId, store: StoreId) -> Result<(), MembershipRefusal> {
    if !meta.members.contains_key(&node) {
        return Err(MembershipRefusal::MemberNotFound { node });
    }
    meta.membership.stores.entry(node).or_insert(store);
    Ok(())
}

pub(super) fn set_zone(meta: &mut Meta, node: NodeId, zone: &str) -> Result<(), MembershipRefusal> {
    let member = meta.members.get_mut(&node).ok_or(MembershipRefusal::MemberNotFound { node })?;
    zone.clone_into(&mut member.zone);
    meta.membership.drop_plan();
    Ok(())
}

pub(super) fn set_address(
    meta: &mut Meta,
    node: NodeId,
    peer: &str,
    admin: &str,
) -> Result<(), MembershipRefusal> {
    let member = meta.members.get_mut(&node).ok_or(MembershipRefusal::MemberNotFound { node })?;
    peer.clone_into(&mut member.peer_address);
    admin.clone_into(&mut member.admin_address);
    Ok(())
}

/// An id that no node has ever had: the requested number or the next free one, with a generation after all removed ones.
fn free_id(meta: &Meta, number: Option<u32>) -> Result<NodeId, MembershipRefusal> {
    let removed = &meta.membership.removed;
    let known = || meta.members.keys().chain(removed);
    let highest = known().map(|node| node.number()).max().unwrap_or(0);
    let number = number.unwrap_or_else(|| highest.saturating_add(1));
    let taken = MembershipRefusal::NumberTaken { number };
    if number == 0 || meta.members.keys().any(|node| node.number() == number) {
        return Err(taken);
    }
    let generations = removed.iter().filter(|node| node.number() == number);
    match generations.map(|node| node.generation()).max() {
        None => Ok(NodeId::new(number, 0)),
        Some(last) if is_planted(Mutation::NodeIdReused) => Ok(NodeId::new(number, last)),
        Some(last) => last.checked_add(1).map(|next| NodeId::new(number, next)).ok_or(taken),
    }
}
