//! The first state of a cluster: its id, the placement of shards, and the policies that clients of Azure IoT Hub expect
//! (Azure IoT Hub: REST API), each with two keys of its own.

use std::collections::{BTreeMap, BTreeSet};

use drover_core::access::Permission;
use drover_core::definitions::{ABSENT, Change, Kind, OWNER, Policy};
use drover_core::device::Key;
use drover_core::ids::{NodeId, ShardCount, ShardId};
use drover_core::level::{LevelRefusal, Levels};
use drover_core::membership::Membership;
use drover_core::meta::{Member, Meta, MetaRefusal};
use drover_core::placement::Placement;
use drover_core::{level, placement, splits};
use rand::RngCore;

use crate::error::Error;
use crate::storage::Chunk;

/// A longer key adds nothing to SHA-256.
const KEY_BYTES: usize = 32;

const POLICIES: [(&str, &[Permission]); 6] = [
    // The owner may also administer the cluster. Azure IoT Hub has no name for that.
    (
        OWNER,
        &[
            Permission::RegistryRead,
            Permission::RegistryWrite,
            Permission::ServiceRead,
            Permission::ServiceConnect,
            Permission::DeviceConnect,
            Permission::ClusterAdmin,
        ],
    ),
    ("service", &[Permission::ServiceConnect]),
    ("serviceRead", &[Permission::ServiceRead]),
    ("device", &[Permission::DeviceConnect]),
    ("registryRead", &[Permission::RegistryRead]),
    ("registryReadWrite", &[Permission::RegistryRead, Permission::RegistryWrite]),
];

pub(crate) fn meta(
    initialization: Initialization,
    random: &mut impl RngCore,
) -> Result<(Meta, Vec<Change>), Error> {
    let Initialization { members, shard_count, groups, replication_factor, owner_key } =
        initialization;
    let shard_count = ShardCount::new(shard_count)
        .ok_or_else(|| invalid("shard_count", "use 1 to 4096 shards"))?;
    if groups.is_some_and(|groups| !(1..=shard_count.get()).contains(&groups)) {
        return Err(invalid("groups", "use at least one group, and no more groups than shards"));
    }
    let groups = groups.unwrap_or_else(|| splits::needed(members.len(), replication_factor.into()));
    let (members, placement) =
        placed(members, splits::even(shard_count, groups), replication_factor)?;
    let policies = POLICIES.iter().map(|(name, permissions)| {
        let permissions: BTreeSet<_> = permissions.iter().copied().collect();
        let given = owner_key.clone().filter(|_| *name == OWNER);
        let (primary, secondary) = (given.unwrap_or_else(|| key(random)), key(random));
        Change {
            kind: Kind::Policy,
            name: (*name).to_owned(),
            if_match: ABSENT,
            document: Some(Policy { primary, secondary, permissions, scope: None }.document()),
        }
    });
    let policies = policies.collect();
    let meta = Meta {
        cluster_id: cluster_id(random),
        name: String::new(),
        levels: levels(&members),
        shard_count,
        replication_factor,
        members,
        placement,
        membership: Membership::default(),
        restoring: None,
        restore: None,
        etag_base: None,
        copy_of: None,
        ancestor: None,
        version: 0,
    };
    Ok((meta, policies))
}

/// The first state of a restored cluster: the backup's state, with members and placement of the new cluster. The number of shards
/// stays, because it decides the shard of each device. The groups are those that were copied: the backup's state may be older.
pub(crate) fn restored(
    restoration: Restoration,
    backed_up: Meta,
    random: &mut impl RngCore,
) -> Result<Meta, Error> {
    let Restoration { backup, members, groups, replication_factor, without_revocations, .. } =
        restoration;
    let ancestor = backed_up.ancestor.as_ref().unwrap_or(&backed_up.cluster_id).clone();
    let replication_factor = replication_factor.unwrap_or(backed_up.replication_factor);
    let groups = copied_groups(&groups, backed_up.shard_count)?;
    let (members, placement) = placed(members, groups, replication_factor)?;
    let (supports, active) = (level::supported(), backed_up.levels.active);
    if supports < active {
        return Err(MetaRefusal::from(LevelRefusal::Outdated { supports, active }).into());
    }
    Ok(Meta {
        cluster_id: cluster_id(random),
        levels: levels(&members),
        replication_factor,
        members,
        placement,
        membership: backed_up.membership.restored(),
        restoring: Some(backup),
        copy_of: Some(backed_up.cluster_id.clone()),
        ancestor: (!without_revocations).then_some(ancestor),
        version: 0,
        ..backed_up
    })
}

fn copied_groups(firsts: &[u32], count: ShardCount) -> Result<Vec<ShardId>, Error> {
    let is_ordered = firsts.first() == Some(&0) && firsts.is_sorted_by(|one, next| one < next);
    let groups: Option<Vec<_>> = firsts.iter().map(|first| ShardId::new(*first, count)).collect();
    let groups = groups.filter(|_| is_ordered);
    groups.ok_or_else(|| invalid("groups", "name the first shard of each group, ascending from 0"))
}

fn placed(
    members: Vec<(NodeId, Member)>,
    groups: Vec<ShardId>,
    replication_factor: u8,
) -> Result<(BTreeMap<NodeId, Member>, Placement), Error> {
    if ![1, 3, 5].contains(&replication_factor) {
        return Err(invalid("replication_factor", "use 1, 3 or 5 replicas"));
    }
    let members: BTreeMap<_, _> = members.into_iter().collect();
    if members.is_empty() {
        return Err(invalid("members", "name at least one node"));
    }
    let factor = usize::from(replication_factor);
    let placement = placement::plan(groups, factor, &members, &BTreeMap::new());
    Ok((members, placement))
}

/// Assumes that all founders support what this node does: an older build ends and says so.
fn levels(members: &BTreeMap<NodeId, Member>) -> Levels {
    let active = level::supported();
    let supported = members.keys().map(|node| (*node, active)).collect();
    Levels { active, is_held: false, supported }
}

fn cluster_id(random: &mut impl RngCore) -> String {
    format!("{:016x}{:016x}", random.next_u64(), random.next_u64())
}

fn key(random: &mut impl RngCore) -> Key {
    let mut bytes = vec![0; KEY_BYTES];
    random.fill_bytes(&mut bytes);
    Key::new(bytes).expect("32 bytes are a legal key")
}

fn invalid(field: &str, problem: &str) -> Error {
    Error::Invalid { field: field.to_owned(), problem: problem.to_owned() }
}

/// Input for a cluster that is restored from a backup.
#[derive(Debug, Clone)]
pub struct Restoration {
    /// The backup's id: an interrupted restore can be continued only with the same backup.
    pub backup: String,
    pub members: Vec<(NodeId, Member)>,
    /// The new cluster begins a journal of its own, so it never replays that of the original.
    pub without_revocations: bool,
    /// The first shard of each group that was copied, ascending.
    pub groups: Vec<u32>,
    /// `None`: as in the backup. With too few nodes, the missing replicas are added when more nodes join.
    pub replication_factor: Option<u8>,
    /// The records of the meta group.
    pub meta: Vec<Chunk>,
}

/// Input for a new cluster.
#[derive(Debug, Clone)]
pub struct Initialization {
    pub members: Vec<(NodeId, Member)>,
    pub shard_count: u32,
    /// The number of Raft groups to begin with. `None`: one for each member, but one for two members.
    pub groups: Option<u32>,
    pub replication_factor: u8,
    /// Primary key of the policy that may do everything; drawn if it is absent.
    pub owner_key: Option<Key>,
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use drover_core::definitions::{self, Trust};
    use drover_core::ids::{Etag, LogTime};
    use rand::SeedableRng;

    use super::*;

    #[test]
    fn a_new_cluster_has_the_built_in_policies_with_different_keys() {
        let member = Member {
            peer_address: "127.0.0.1:1".to_owned(),
            admin_address: "127.0.0.1:2".to_owned(),
            zone: String::new(),
        };
        let members = vec![(NodeId::new(1, 0), member)];
        let owner_key = Key::new(vec![7; KEY_BYTES]);
        let initialization = Initialization {
            members,
            shard_count: 4,
            groups: None,
            replication_factor: 3,
            owner_key: owner_key.clone(),
        };
        let mut random = rand::rngs::StdRng::seed_from_u64(7);
        let (meta, policies) = meta(initialization, &mut random).expect("a legal cluster");
        let mut all = definitions::All::new();
        for change in &policies {
            let made = definitions::admit_and_apply(&all, change, Etag::new(1), LogTime::new(1));
            let made = made.expect("legal").expect("it is there");
            all.insert((made.kind, made.name.clone()), Arc::new(made));
        }
        let Trust { policies, .. } = Trust::of(&all);
        let names: Vec<_> = policies.keys().map(String::as_str).collect();
        let expected =
            ["device", OWNER, "registryRead", "registryReadWrite", "service", "serviceRead"];
        assert_eq!(names, expected);
        assert_eq!(Some(&policies[OWNER].primary), owner_key.as_ref());
        let keys = policies.values().flat_map(|policy| [&policy.primary, &policy.secondary]);
        let different: BTreeSet<_> = keys.map(|key| key.as_bytes().to_vec()).collect();
        assert_eq!(different.len(), 12);
        assert_eq!(meta.placement.len(), 1);
    }
}
