//! Converts members, policies and the cluster's status between protobuf and typed values.

use std::collections::BTreeSet;

use drover_base::credentials::keys::key_text;
use drover_base::tls;
use drover_cluster::features::backups::files::{HistoryFile, HistorySummary};
use drover_cluster::features::members::initial::Initialization;
use drover_cluster::features::members::status::{ClusterStatus, NodeStatus, ShardStatus};
use drover_core::access::Permission;
use drover_core::definitions::{Policy, Scope};
use drover_core::document::{Object, Value};
use drover_core::documents::{self, text};
use drover_core::ids::{GroupId, NodeId, ShardCount, ShardId};
use drover_core::membership::{Departure, Move};
use drover_core::meta::{Member, Meta};
use drover_proto::admin;

use super::devices::key;
use crate::status::Invalid;

/// With three replicas, any one node can be lost.
const REPLICATION_FACTOR_DEFAULT: u8 = 3;
const MEMBERS_MAX: usize = 1_000;

pub(crate) fn initialization(request: admin::InitializeRequest) -> Result<Initialization, Invalid> {
    let members = members(request.members)?;
    let shard_count = match request.shard_count {
        0 => ShardCount::DEFAULT.get(),
        count => ShardCount::new(count)
            .map(ShardCount::get)
            .ok_or_else(|| Invalid::new("shard_count", "1 to 4096 shards are possible"))?,
    };
    if request.groups > shard_count {
        return Err(Invalid::new("groups", "there cannot be more groups than shards"));
    }
    let groups = Some(request.groups).filter(|groups| *groups > 0);
    let replication_factor = replication_factor(request.replication_factor)?;
    let owner_key = match request.owner_key.as_str() {
        "" => None,
        given => Some(key("owner_key", given, None)?),
    };
    Ok(Initialization { members, shard_count, groups, replication_factor, owner_key })
}

/// Checks the members of a new cluster.
pub(crate) fn members(given: Vec<admin::Member>) -> Result<Vec<(NodeId, Member)>, Invalid> {
    if given.is_empty() || given.len() > MEMBERS_MAX {
        return Err(Invalid::new("members", "name the nodes that make up the cluster, 1 to 1000"));
    }
    let members: Vec<_> = given.into_iter().map(member).collect::<Result<_, _>>()?;
    let distinct: BTreeSet<_> = members.iter().map(|(node, _)| node.number()).collect();
    if distinct.len() != members.len() {
        return Err(Invalid::new("members", "two members have the same number"));
    }
    Ok(members)
}

/// If there are fewer nodes than this, there are fewer replicas until more nodes join.
pub(crate) fn replication_factor(given: u32) -> Result<u8, Invalid> {
    match given {
        0 => Ok(REPLICATION_FACTOR_DEFAULT),
        1 | 3 | 5 => Ok(given as u8),
        _ => Err(Invalid::new("replication_factor", "1, 3 or 5 replicas are possible")),
    }
}

fn member(member: admin::Member) -> Result<(NodeId, Member), Invalid> {
    if member.number == 0 {
        return Err(Invalid::new("members.number", "nodes are numbered from 1"));
    }
    let generation = u16::try_from(member.generation)
        .map_err(|_| Invalid::new("members.generation", "at most 65535 are possible"))?;
    for (field, address) in [
        ("members.peer_address", &member.peer_address),
        ("members.admin_address", &member.admin_address),
    ] {
        check_address(field, address)?;
    }
    let node = NodeId::new(member.number, generation);
    let member = Member {
        peer_address: member.peer_address,
        admin_address: member.admin_address,
        zone: member.zone,
    };
    Ok((node, member))
}

pub(crate) fn check_address(field: &str, address: &str) -> Result<(), Invalid> {
    let port = address.rsplit_once(':').and_then(|(_, port)| port.parse::<u16>().ok());
    port.map(drop).ok_or_else(|| Invalid::new(field, format!("{address:?} is not host:port")))
}

/// The document of a policy. An absent scope is taken from `current`.
pub(crate) fn policy(given: &admin::Policy, current: Option<&Policy>) -> Result<Object, Invalid> {
    let permissions: BTreeSet<_> = given
        .permissions
        .iter()
        .map(|permission| self::permission(*permission))
        .collect::<Result<_, _>>()?;
    let mut document = documents::members([
        ("permissions", Value::Array(permissions.iter().map(|it| text(it.name())).collect())),
        ("primaryKey", text(&given.primary_key)),
        ("secondaryKey", text(&given.secondary_key)),
    ]);
    let kept = current.and_then(|current| current.scope.as_ref()).map(Scope::text);
    let scope = given.scope.as_deref().map(str::trim).or(kept).filter(|scope| !scope.is_empty());
    document.extend(scope.map(|scope| ("scope".to_owned(), text(scope))));
    Ok(document)
}

fn permission(permission: i32) -> Result<Permission, Invalid> {
    match admin::Permission::try_from(permission) {
        Ok(admin::Permission::RegistryRead) => Ok(Permission::RegistryRead),
        Ok(admin::Permission::RegistryWrite) => Ok(Permission::RegistryWrite),
        Ok(admin::Permission::ServiceRead) => Ok(Permission::ServiceRead),
        Ok(admin::Permission::ServiceOperate) => Ok(Permission::ServiceOperate),
        Ok(admin::Permission::ServiceConnect) => Ok(Permission::ServiceConnect),
        Ok(admin::Permission::DeviceConnect) => Ok(Permission::DeviceConnect),
        Ok(admin::Permission::ClusterAdmin) => Ok(Permission::ClusterAdmin),
        Ok(admin::Permission::Unspecified) | Err(_) => {
            Err(Invalid::new("policy.permissions", format!("{permission} is not a permission")))
        }
    }
}

pub(crate) fn policy_answer(name: &str, policy: &Policy) -> admin::Policy {
    let permission = |permission: &Permission| match permission {
        Permission::RegistryRead => admin::Permission::RegistryRead.into(),
        Permission::RegistryWrite => admin::Permission::RegistryWrite.into(),
        Permission::ServiceRead => admin::Permission::ServiceRead.into(),
        Permission::ServiceOperate => admin::Permission::ServiceOperate.into(),
        Permission::ServiceConnect => admin::Permission::ServiceConnect.into(),
        Permission::DeviceConnect => admin::Permission::DeviceConnect.into(),
        Permission::ClusterAdmin => admin::Permission::ClusterAdmin.into(),
    };
    admin::Policy {
        name: name.to_owned(),
        primary_key: key_text(&policy.primary),
        secondary_key: key_text(&policy.secondary),
        permissions: policy.permissions.iter().map(permission).collect(),
        scope: policy.scope.as_ref().map(|scope| scope.text().to_owned()),
    }
}

pub(crate) fn status(status: &ClusterStatus) -> admin::ClusterStatus {
    admin::ClusterStatus {
        cluster_id: status.meta.cluster_id.clone(),
        answered_by: status.answered_by.number(),
        nodes: status.nodes.iter().map(|node| node_status(node, status)).collect(),
        shards: status.shards.iter().map(shard_status).collect(),
        device_count: status.shards.iter().map(|shard| shard.device_count).sum(),
        moves: status.meta.membership.moves.iter().map(|m| move_status(m, status)).collect(),
        moves_paused: status.meta.membership.is_paused,
        name: status.meta.name.clone(),
        ca: ca(&status.meta),
        active_level: status.meta.levels.active.get().into(),
        paused: status.meta.paused_restore().is_some(),
        restoring: status.meta.restoring.clone().unwrap_or_default(),
        backups: status.backups().map(|it| admin::BackupStatus {
            every_seconds: it.every_ms / 1_000,
            last_success: it.last.map(super::timestamp),
            problem: it.problem.unwrap_or_default(),
        }),
        upgrade_held: status.meta.levels.is_held,
        replication_factor: status.meta.replication_factor.into(),
        retention: retention(status),
        splits: status.meta.planned_splits().map(ShardId::number).collect(),
    }
}

fn retention(status: &ClusterStatus) -> Option<admin::RetentionStatus> {
    let all = || status.shards.iter().filter_map(|shard| shard.occupancy);
    all().next().map(|_| admin::RetentionStatus {
        days_max: status.days_max(),
        days_that_fit: status.days_that_fit(),
        stored_bytes: all().map(|shard| shard.stored_bytes).sum(),
        bytes_max: all().filter_map(|shard| shard.bytes_max).fold(0, u64::saturating_add),
        rollup_bytes: all().map(|shard| shard.rollup_bytes).sum(),
        rollup_bytes_max: all().filter_map(|it| it.rollup_bytes_max).fold(0, u64::saturating_add),
    })
}

fn ca(meta: &Meta) -> Option<admin::CaStatus> {
    let expires =
        |der: &[u8]| Some(prost_types::Timestamp { seconds: tls::ends_s(&der.into())?, nanos: 0 });
    let current = &meta.membership.signer.as_ref()?.certificate;
    Some(admin::CaStatus {
        certificate: tls::pem(current),
        expires: expires(current),
        previous_expires: meta.membership.rotation.as_ref().and_then(|it| expires(&it.previous)),
        waiting_for: meta.awaiting_ca().map(NodeId::number).collect(),
    })
}

fn move_status((id, m): (&ShardId, &Move), status: &ClusterStatus) -> admin::MoveStatus {
    let shard = status.shards.iter().find(|shard| shard.shard == Some(*id));
    let follower = shard.and_then(|s| s.learners.iter().find(|(node, _)| *node == m.to));
    let receiver = status.nodes.iter().find(|node| node.node == m.to);
    admin::MoveStatus {
        shard: id.number(),
        from: m.from.map(NodeId::number),
        to: m.to.number(),
        began: m.began.map(super::timestamp),
        cancelled: m.is_cancelled,
        matched_index: follower.and_then(|(_, matched)| *matched),
        last_index: shard.map(|shard| shard.committed_index),
        received_bytes: receiver
            .and_then(|node| node.summary.receiving.get(&GroupId::Shard(*id)))
            .copied(),
    }
}

fn member_state(node: NodeId, status: &ClusterStatus) -> admin::MemberState {
    match status.meta.membership.departures.get(&node) {
        None => admin::MemberState::Active,
        Some(Departure::Drained) => admin::MemberState::Drained,
        Some(Departure::Removed) => admin::MemberState::Removed,
        Some(Departure::Restarting) => admin::MemberState::Restarting,
    }
}

fn node_status(node: &NodeStatus, status: &ClusterStatus) -> admin::NodeStatus {
    let hosts = |shard: &&ShardStatus| shard.replicas.iter().any(|(host, ..)| *host == node.node);
    let leads = |shard: &&ShardStatus| shard.leader == Some(node.node);
    let member = status.meta.members.get(&node.node);
    let leaves = !status.meta.keeps_replicas(node.node);
    let encryption = node.summary.encryption.as_ref();
    admin::NodeStatus {
        member: Some(admin::Member {
            number: node.node.number(),
            generation: node.node.generation().into(),
            peer_address: member.map(|member| member.peer_address.clone()).unwrap_or_default(),
            admin_address: member.map(|member| member.admin_address.clone()).unwrap_or_default(),
            zone: member.map(|member| member.zone.clone()).unwrap_or_default(),
        }),
        reachable: node.reachable,
        awaited_node: node.awaited.map(NodeId::number),
        version: node.summary.version.clone(),
        replicas: status.shards.iter().filter(hosts).count() as u32,
        leaders: status.shards.iter().filter(leads).count() as u32,
        sessions: node.summary.sessions,
        actors: node.summary.actors,
        history: node.reachable.then(|| history(&node.summary.history)),
        started: Some(super::timestamp(node.summary.started)),
        disk_free_bytes: node.summary.disk_free_bytes,
        problems: node.summary.problems.clone(),
        state: member_state(node.node, status).into(),
        sync_ms: node.summary.sync_ms,
        delay_ms: node.summary.delay_ms,
        artifacts_left: if leaves { status.artifacts_left(node.node) as u32 } else { 0 },
        feature_level: status.meta.supported_by(node.node).get().into(),
        encryption_key: encryption.map(|it| it.key.clone()).unwrap_or_default(),
        encrypting: encryption.is_some_and(|it| it.is_rewriting),
    }
}

fn history(summary: &HistorySummary) -> admin::HistoryStatus {
    let lost = |file: &HistoryFile| admin::LostFile {
        name: file.name.to_string(),
        content: file.to_string(),
    };
    admin::HistoryStatus {
        files: summary.files,
        bytes: summary.bytes,
        missing_files: summary.missing_files,
        missing_bytes: summary.missing_bytes,
        lost: summary.lost.iter().map(lost).collect(),
        damaged_files: summary.damaged_files,
        scrubbed: summary.scrubbed.map(super::timestamp),
        scrubbing: summary.is_scrubbing,
    }
}

fn shard_status(shard: &ShardStatus) -> admin::ShardStatus {
    let replica = |(node, matched, problem): &(NodeId, Option<u64>, String)| admin::ReplicaStatus {
        node: node.number(),
        matched_index: *matched,
        lag: matched.map(|matched| shard.committed_index.saturating_sub(matched)),
        problem: problem.clone(),
    };
    admin::ShardStatus {
        shard: shard.shard.map(ShardId::number),
        leader: shard.leader.map(NodeId::number),
        term: shard.term,
        committed_index: shard.committed_index,
        replicas: shard.replicas.iter().map(replica).collect(),
        first_offset: shard.first_offset.get(),
        next_offset: shard.next_offset.get(),
        device_count: shard.device_count,
        load: shard.load,
        group: shard.group.map(ShardId::number),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(number: u32) -> admin::Member {
        admin::Member {
            number,
            peer_address: "127.0.0.1:1".to_owned(),
            admin_address: "[::1]:2".to_owned(),
            ..Default::default()
        }
    }

    fn request(members: u32, replication_factor: u32) -> admin::InitializeRequest {
        let members = (1..=members).map(node).collect();
        admin::InitializeRequest { members, replication_factor, ..Default::default() }
    }

    #[test]
    fn a_cluster_wants_three_replicas_and_32_shards_however_many_nodes_it_begins_with() {
        let factor =
            |members, given| initialization(request(members, given)).map(|i| i.replication_factor);
        assert_eq!(factor(1, 0), Ok(3));
        assert_eq!(factor(3, 0), Ok(3));
        assert_eq!(factor(2, 1), Ok(1));
        assert_eq!(factor(3, 5), Ok(5));
        assert!(factor(5, 2).is_err());
        let shards = |members| initialization(request(members, 0)).map(|i| i.shard_count);
        assert_eq!((shards(1), shards(3), shards(5)), (Ok(32), Ok(32), Ok(32)));
        let groups = |groups| {
            initialization(admin::InitializeRequest { groups, ..request(3, 0) }).map(|i| i.groups)
        };
        assert_eq!((groups(0), groups(32)), (Ok(None), Ok(Some(32))));
        assert!(groups(33).is_err());
    }

    #[test]
    fn members_must_be_distinct_and_reachable_by_address() {
        let mut twice = request(2, 0);
        twice.members[1].number = 1;
        assert!(initialization(twice).is_err());
        let mut nowhere = request(1, 0);
        nowhere.members[0].peer_address = "localhost".to_owned();
        assert!(initialization(nowhere).is_err());
        assert!(initialization(request(0, 0)).is_err());
    }
}
