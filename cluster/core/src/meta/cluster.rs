//! The state of group 0: members, placement and feature levels. Definitions have records of their own.

use std::collections::BTreeMap;

use minicbor::{Decode, Encode};

use crate::ids::{LogTime, NodeId, ShardCount};
use crate::level::Levels;
use crate::membership::Membership;
use crate::placement::Placement;
use crate::restore::{Restore, Stage};

/// The longest name of a definition or of the cluster, in characters.
pub const NAME_CHARACTERS_MAX: usize = 64;

/// The state of the meta group. `None` until the cluster is initialized.
#[derive(Debug, Clone, PartialEq, Encode, Decode)]
pub struct Meta {
    #[n(0)]
    pub cluster_id: String,
    /// For people; empty if the cluster has no name.
    #[n(1)]
    pub name: String,
    #[n(2)]
    pub shard_count: ShardCount,
    #[n(3)]
    pub replication_factor: u8,
    #[n(4)]
    pub members: BTreeMap<NodeId, Member>,
    /// The replicas of each group, by its first shard; the first is where the leader should be.
    #[n(5)]
    pub placement: Placement,
    #[n(6)]
    pub membership: Membership,
    #[n(7)]
    pub levels: Levels,
    /// The backup that the shards are being filled from. Until all shards are filled, the cluster serves no requests.
    #[n(8)]
    pub restoring: Option<String>,
    /// Grows by one with each accepted change.
    #[n(9)]
    pub version: u64,
    /// `None`: the cluster was never restored or recovered.
    #[n(10)]
    pub restore: Option<Restore>,
    /// Added to the log index to make an etag, because a restore begins a new log and a recovery may shorten it.
    #[n(11)]
    pub etag_base: Option<u64>,
    /// The id of the original cluster, from a restore until the hub is resumed. The hub is inert meanwhile (decision 128).
    /// Only the first state of a cluster sets it, and a cluster begins at the level of its build.
    #[n(12)]
    pub copy_of: Option<String>,
    /// The id of the first cluster in a line of restores, which names their journal of revocations. `None`: this one.
    /// Only the first state of a cluster sets it, too.
    #[n(13)]
    pub ancestor: Option<String>,
}

impl Meta {
    /// Whether the shards are being filled or renumbered. Until then, the cluster serves no requests.
    pub fn is_restoring(&self) -> bool {
        self.restoring.is_some() || self.restore.is_some_and(|it| it.stage == Stage::Renumbering)
    }

    /// The restore or recovery since which commands, jobs and campaigns wait for a person.
    pub fn paused_restore(&self) -> Option<Restore> {
        self.restore.filter(|it| it.is_paused())
    }

    pub(super) fn begin_renumbering(&mut self, at: LogTime) {
        let restore = Restore { at, stage: Stage::Renumbering, discards_until: None };
        self.etag_base = Some(restore.shard_floor().lift(self.etag_base.unwrap_or(0)));
        self.restore = Some(restore);
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Member {
    /// host:port of the peer listener.
    #[n(0)]
    pub peer_address: String,
    /// host:port where clients reach the gRPC API.
    #[n(1)]
    pub admin_address: String,
    #[n(2)]
    pub zone: String,
}

/// The name of a definition without the key of its scope, and that key: `too-warm@1f0c9a42`.
pub(crate) fn split_key(name: &str) -> (&str, Option<&str>) {
    let is_key = |key: &str| key.len() == 8 && key.bytes().all(|it| it.is_ascii_hexdigit());
    let parts = name.split_once('@').filter(|(_, key)| is_key(key));
    parts.map_or((name, None), |(plain, key)| (plain, Some(key)))
}

/// Whether a definition may have this name.
pub(crate) fn is_legal_name(name: &str) -> bool {
    (1..=NAME_CHARACTERS_MAX).contains(&name.len())
        && name
            .chars()
            .all(|character| character.is_ascii_alphanumeric() || "-._".contains(character))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_has_1_to_64_plain_characters_and_may_end_in_a_key_of_8_hex_digits() {
        let names = ["aZ1-._", &"a".repeat(64), &"a".repeat(65), "", "a b"];
        assert_eq!(names.map(is_legal_name), [true, true, false, false, false]);
        assert_eq!(split_key("warm@1f0c9a42"), ("warm", Some("1f0c9a42")));
        for name in ["warm", "warm@1f0c9a4", "warm@1f0c9a4g"] {
            assert_eq!(split_key(name), (name, None));
        }
    }
}
