//! Applies a change of membership.

use super::departures::{depart, end_departure, forget, recover};
use super::groups::{end_split, plan_split, regroup};
use super::joins::{add_token, bind, join, set_address, set_signer, set_zone};
use super::replicas::{begin_moves, bypass_removed, cancel_moves, end_move, plan_moves, rebuild};
use super::{MembershipChange, MembershipRefusal, rotation};
use crate::ids::LogTime;
use crate::meta::Meta;

/// Applies one change. A refusal changes nothing.
pub(crate) fn apply(
    meta: &mut Meta,
    change: &MembershipChange,
    at: LogTime,
) -> Result<(), MembershipRefusal> {
    dispatch(meta, change, at)?;
    bypass_removed(meta);
    Ok(())
}

fn dispatch(
    meta: &mut Meta,
    change: &MembershipChange,
    at: LogTime,
) -> Result<(), MembershipRefusal> {
    match change {
        MembershipChange::SetSigner(signer) => set_signer(meta, signer),
        MembershipChange::AddToken { id, token } => add_token(meta, id, token, at),
        MembershipChange::Join(joining) => join(meta, joining, at),
        MembershipChange::Bind { node, store } => bind(meta, *node, *store),
        MembershipChange::SetZone { node, zone } => set_zone(meta, *node, zone),
        MembershipChange::SetReplicas(count) => {
            meta.replication_factor = (*count).max(1);
            meta.membership.drop_plan();
            Ok(())
        }
        MembershipChange::Depart { node, departure } => depart(meta, *node, *departure),
        MembershipChange::Return { node } => end_departure(meta, *node),
        MembershipChange::Forget { node } => forget(meta, *node),
        MembershipChange::PlanMoves { moves, .. } => {
            plan_moves(meta, moves)?;
            begin_moves(meta, at);
            Ok(())
        }
        MembershipChange::EndMove { shard, id } => {
            end_move(meta, *shard, *id)?;
            begin_moves(meta, at);
            Ok(())
        }
        MembershipChange::PauseMoves(is_paused) => {
            meta.membership.is_paused = *is_paused;
            begin_moves(meta, at);
            Ok(())
        }
        MembershipChange::CancelMoves => {
            cancel_moves(meta);
            Ok(())
        }
        MembershipChange::Rebuild { shard, replica } => rebuild(meta, *shard, *replica, at),
        MembershipChange::Recover { survivor } => recover(meta, *survivor),
        MembershipChange::PlanSplit { at } => plan_split(meta, *at),
        MembershipChange::EndSplit { at } => end_split(meta, *at),
        MembershipChange::Regroup { groups } => regroup(meta, groups),
        MembershipChange::SetAddress { node, peer, admin } => set_address(meta, *node, peer, admin),
        MembershipChange::RotateCa(signer, overlap) => {
            rotation::begin(&mut meta.membership, signer, overlap)
        }
        MembershipChange::AdoptCa { node, certificate } => {
            rotation::adopt(&mut meta.membership, *node, certificate)
        }
        MembershipChange::FinishCaRotation => rotation::finish(meta),
    }
}
