//! The audit log of one shard: numbers its records, drops repeats of the relay, and says what exceeds the limits.

use std::collections::BTreeMap;

use minicbor::{Decode, Encode};

use super::{ActorKind, Category, Record};
use crate::definitions::Kind;
use crate::document::Object;
use crate::ids::{Etag, LogTime, ShardCount, ShardId};
use crate::restore::{Jumps, Restore};

/// Earlier versions that are kept of one definition.
pub const VERSIONS_MAX: usize = 20;
/// The size of the earlier versions of all definitions of one kind.
const VERSION_BYTES_MAX: usize = 16 * 1024 * 1024;
/// The size limit removes no younger record of a user. An [`Allowance`](super::Allowance) limits those.
const USERS_AGE_MS_MIN: u64 = 7 * 24 * 3_600_000;

/// The records that share a size limit. Users have their own, so that no back end pushes their records out.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Lane {
    pub category: Category,
    pub is_of_users: bool,
}

impl Lane {
    pub fn of(record: &Record) -> Self {
        Self { category: record.category, is_of_users: record.actor.kind == ActorKind::User }
    }

    pub fn all() -> impl Iterator<Item = Self> {
        let both = |category| [false, true].map(|is_of_users| Self { category, is_of_users });
        Category::ALL.into_iter().flat_map(both)
    }
}

/// A record on its way into the log of a shard.
#[derive(Debug, Clone, PartialEq, Encode, Decode)]
pub struct Pending {
    #[n(0)]
    pub time: LogTime,
    #[n(1)]
    pub record: Record,
    /// Its place in the outbox of group 0, if it comes from there.
    #[n(2)]
    pub index: Option<Etag>,
    #[n(3)]
    pub former: Option<Box<Former>>,
}

/// The definition that a change has replaced or deleted, with its secrets concealed.
#[derive(Debug, Clone, PartialEq, Encode, Decode)]
pub struct Former {
    #[n(0)]
    pub kind: Kind,
    #[n(1)]
    pub name: String,
    #[n(2)]
    pub written: LogTime,
    #[n(3)]
    pub document: Object,
    #[n(4)]
    pub was_deleted: bool,
}

/// Identifies a record, and orders the records of all shards.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
pub struct AuditPosition {
    #[n(0)]
    pub time: LogTime,
    /// Counts the records of the shard from 1.
    #[n(1)]
    pub number: u64,
    #[n(2)]
    pub shard: ShardId,
}

impl AuditPosition {
    /// Comes before all records of this time.
    pub fn before(time: LogTime) -> Self {
        Self { time, number: 0, shard: ShardId::FIRST }
    }

    /// Unique in the hub.
    pub fn id(self) -> String {
        format!("{}-{}", self.shard, self.number)
    }
}

/// A stored record.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Entry {
    #[n(0)]
    pub place: AuditPosition,
    /// The bytes that its lane had received before it.
    #[n(1)]
    pub position: u64,
    #[n(2)]
    pub record: Record,
}

/// An earlier version of a definition, with the record of the change that ended it.
#[derive(Debug, Clone, PartialEq, Encode, Decode)]
pub struct Version {
    #[n(0)]
    pub ended: Entry,
    #[n(1)]
    pub former: Former,
}

impl Version {
    /// Whether a caller means this version with a number. All versions match 0, so a search finds the newest.
    pub fn is(&self, number: u64) -> bool {
        number == 0 || number == self.ended.place.number
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct VersionKey {
    #[n(0)]
    pub kind: Kind,
    #[n(1)]
    pub name: String,
    /// The number of the record that ended it.
    #[n(2)]
    pub number: u64,
}

/// The counters of a shard's audit log.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct Head {
    /// The number of the last record.
    #[n(0)]
    pub last: u64,
    /// The bytes that each category has ever received from other actors than users.
    #[n(1)]
    pub received: BTreeMap<Category, u64>,
    /// The index of the last relayed record, and the newest time of all of them.
    #[n(2)]
    pub relayed: (Etag, LogTime),
    /// How many versions were ever stored.
    #[n(3)]
    pub versions: u64,
    /// The same as `received`, from users.
    #[n(4)]
    pub of_users: Option<BTreeMap<Category, u64>>,
    #[n(5)]
    pub jumps: Option<Jumps>,
}

impl Head {
    /// Skips the numbers that records may have had before this restore.
    pub fn renumber(&mut self, restore: Restore) {
        self.last = self.jumps.get_or_insert_default().jump_last(self.last, restore.shard_floor());
    }

    /// The bytes that a lane has ever received.
    pub fn bytes(&self, lane: Lane) -> u64 {
        let all = if lane.is_of_users { self.of_users.as_ref() } else { Some(&self.received) };
        all.and_then(|all| all.get(&lane.category)).copied().unwrap_or_default()
    }

    /// Numbers a record. `None`: it was relayed before.
    ///
    /// Indexes begin again after a restore, and can fall in a recovery. The time shows that such a record is new.
    pub fn append(&mut self, shard: ShardId, pending: &Pending) -> Option<Entry> {
        let Pending { time, record, index, former } = pending;
        if let Some(index) = *index {
            let (last, newest) = self.relayed;
            if index <= last && *time <= newest {
                return None;
            }
            self.relayed = (index, newest.max(*time));
        }
        self.last += 1;
        self.versions += u64::from(former.is_some());
        let all = if Lane::of(record).is_of_users {
            self.of_users.get_or_insert_default()
        } else {
            &mut self.received
        };
        let received = all.entry(record.category).or_default();
        let position = std::mem::replace(received, *received + weight(record));
        let place = AuditPosition { time: *time, number: self.last, shard };
        Some(Entry { place, position, record: record.clone() })
    }
}

/// About the bytes that a record and its keys take before compression.
pub(super) fn weight(record: &Record) -> u64 {
    let Record { actor, action, target, detail, .. } = record;
    let texts = [&actor.name, &actor.address, action, target, detail];
    96 + texts.iter().map(|text| text.len() as u64).sum::<u64>()
}

/// How long records stay. The leader of a shard plans by its own configuration.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    pub age_ms_max: u64,
    /// For the whole hub. Each lane has an equal share.
    pub bytes_max: u64,
}

impl Default for Limits {
    fn default() -> Self {
        Self { age_ms_max: 400 * 24 * 3_600_000, bytes_max: 1 << 30 }
    }
}

impl Limits {
    /// Whether a record is too old, or is followed by more than the share of its lane.
    pub fn drops(self, entry: &Entry, head: &Head, shards: ShardCount, now: LogTime) -> bool {
        let (lane, age_ms) = (Lane::of(&entry.record), now.since_ms(entry.place.time));
        let parts = if lane.category.is_in_all_shards() { shards.get().into() } else { 1 };
        let share = self.bytes_max / Lane::all().count() as u64 / parts;
        let is_protected = lane.is_of_users && age_ms < USERS_AGE_MS_MIN;
        age_ms > self.age_ms_max
            || !is_protected && head.bytes(lane).saturating_sub(entry.position) > share
    }
}

/// The versions that exceed a limit. Each of `stored` comes with its size in bytes.
pub fn surplus(mut stored: Vec<(VersionKey, usize)>) -> Vec<VersionKey> {
    stored.sort_by_key(|(key, _)| std::cmp::Reverse(key.number));
    let (mut counts, mut sizes) = (BTreeMap::<_, usize>::new(), BTreeMap::<_, usize>::new());
    let is_surplus = |(key, bytes): &(VersionKey, usize)| {
        let count = counts.entry((key.kind, key.name.clone())).or_default();
        *count += 1;
        // The consumption of the past needs all former members of an asset.
        if *count > VERSIONS_MAX && key.kind != Kind::Asset {
            return true;
        }
        let size = sizes.entry(key.kind).or_default();
        *size += bytes;
        *size > VERSION_BYTES_MAX
    };
    stored.into_iter().filter(is_surplus).map(|(key, _)| key).collect()
}
