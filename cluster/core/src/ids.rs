//! Ids and counters, each a type of its own, so that an offset is never taken for a version or a node for a shard.
//!
//! Fields are private: a value exists only if it is valid.

mod composed;
mod span;

use std::borrow::Borrow;
use std::fmt;
use std::num::NonZeroU32;
use std::str::FromStr;
use std::sync::Arc;

use minicbor::{Decode, Encode};

use crate::encoding::encoded_as;

pub use span::Span;

/// Why a text is not an id.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidId {
    #[error("the id is empty: give it 1 to 128 characters")]
    Empty,
    #[error("the id has {length} characters: at most 128 are allowed")]
    TooLong { length: usize },
    #[error(
        "the id has the character {character:?}: use ASCII letters, digits and - : . + % _ # * ? ! ( ) , = @ ; $ '"
    )]
    Character { character: char },
}

/// The longest id of a device or of a module, in characters (Azure IoT Hub, identity registry).
pub const DEVICE_ID_CHARACTERS_MAX: usize = 128;

/// Separates a device's id from its module's id. No id contains this character.
const SEPARATOR: char = '/';
/// The lowest character that an id may have.
const SMALLEST_CHARACTER: char = '!';

/// The id of a device, or of a module of a device.
///
/// A device's id has 1 to 128 characters of ASCII letters, digits and `- : . + % _ # * ? ! ( ) , = @ ; $ '`, case-sensitive. A
/// module is named by its device's id, a slash and its own id. Parsing accepts devices only, so that outside input cannot name a
/// module by accident. A module's id is made by [`DeviceId::module`] and read back by [`DeviceId::from_key`].
///
/// A [child](DeviceId::child) of a gateway is a device. The [session of a back end](DeviceId::client) cannot be parsed, either,
/// nor can the key of [unowned](DeviceId::unowned) topics.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct DeviceId(Arc<str>);

encoded_as!(DeviceId, &str, Self::as_str, |key| Self::from_key(key).ok());

impl Borrow<str> for DeviceId {
    fn borrow(&self) -> &str {
        &self.0
    }
}

impl DeviceId {
    /// Reads what [`DeviceId::as_str`] has written: for records and messages between nodes.
    pub fn from_key(key: &str) -> Result<Self, InvalidId> {
        match key.split_once(SEPARATOR) {
            None => Self::from_client_key(key)
                .or_else(|| Self::from_unowned_key(key))
                .map_or_else(|| key.parse(), Ok),
            Some((device, module)) => Ok(device.parse::<Self>()?.module(&module.parse()?)),
        }
    }

    /// No id sorts before it.
    pub fn smallest() -> Self {
        Self(SMALLEST_CHARACTER.to_string().into())
    }

    /// Names a module of this device.
    pub fn module(&self, module: &ModuleId) -> Self {
        Self(format!("{}{SEPARATOR}{module}", self.names().0).into())
    }

    /// The device's id and, for a module, the module's own id.
    pub fn names(&self) -> (&str, Option<&str>) {
        match self.0.split_once(SEPARATOR) {
            None => (&self.0, None),
            Some((device, module)) => (device, Some(module)),
        }
    }

    /// A number below 100 that never changes. It divides a fleet into equal parts.
    pub(crate) fn percentile(&self) -> u32 {
        // The lower half chooses the shard.
        ((stable_hash(self.as_str().bytes()) >> 32) % 100) as u32
    }

    pub fn is_module(&self) -> bool {
        self.0.contains(SEPARATOR)
    }

    /// The device itself, or the device that a module belongs to.
    pub fn owner(&self) -> Self {
        match self.names() {
            (_, None) => self.clone(),
            (device, Some(_)) => Self(device.into()),
        }
    }

    /// A device, or a module followed by its device.
    pub fn with_owner(&self) -> impl Iterator<Item = Self> + use<> {
        [Some(self.clone()), self.is_module().then(|| self.owner())].into_iter().flatten()
    }
}

/// The id of a module within its device. The rules are those of device ids.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ModuleId(Arc<str>);

encoded_as!(ModuleId, &str, Self::as_str, |text| text.parse().ok());

/// The longest command id, in characters (Azure IoT Hub, cloud-to-device messages).
pub const COMMAND_ID_CHARACTERS_MAX: usize = 128;

/// The id that a sender gives a command: 1 to 128 characters of the same set as device ids. It is unique within a mailbox, so a
/// repeated send adds nothing.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct CommandId(Arc<str>);

encoded_as!(CommandId, &str, Self::as_str, |text| text.parse().ok());

macro_rules! text_id {
    ($name:ident, $check:path, $characters_max:expr) => {
        impl $name {
            pub fn as_str(&self) -> &str {
                &self.0
            }
        }

        impl FromStr for $name {
            type Err = InvalidId;

            fn from_str(text: &str) -> Result<Self, InvalidId> {
                $check(text, $characters_max).map(Self)
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(&self.0)
            }
        }
    };
}

text_id!(DeviceId, composed::check_device_id, DEVICE_ID_CHARACTERS_MAX);
text_id!(ModuleId, check_id, DEVICE_ID_CHARACTERS_MAX);
text_id!(CommandId, check_id, COMMAND_ID_CHARACTERS_MAX);

fn check_id(text: &str, characters_max: usize) -> Result<Arc<str>, InvalidId> {
    if text.is_empty() {
        return Err(InvalidId::Empty);
    }
    if let Some(character) = text.chars().find(|character| !is_id_character(*character)) {
        return Err(InvalidId::Character { character });
    }
    // Every character is one byte from here on.
    if text.len() > characters_max {
        return Err(InvalidId::TooLong { length: text.len() });
    }
    Ok(text.into())
}

fn is_id_character(character: char) -> bool {
    character.is_ascii_alphanumeric() || "-:.+%_#*?!(),=@;$'".contains(character)
}

/// How many shards a cluster has: 1 to 4096, fixed when it is created.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ShardCount(NonZeroU32);

encoded_as!(ShardCount, u32, |count| count.get(), Self::new);

impl ShardCount {
    pub const MAX: u32 = 4096;
    /// Enough for about 20 nodes, and as many partitions as Azure IoT Hub has at the most.
    pub const DEFAULT: Self = Self(NonZeroU32::new(32).expect("not zero"));

    pub fn new(count: u32) -> Option<Self> {
        NonZeroU32::new(count).filter(|count| count.get() <= Self::MAX).map(Self)
    }

    pub const fn get(self) -> u32 {
        self.0.get()
    }

    /// Every shard, in order.
    pub fn shards(self) -> impl Iterator<Item = ShardId> {
        (0..self.0.get()).map(ShardId)
    }
}

/// One of the parts that devices are spread over. Shards are numbered from 0.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ShardId(u32);

encoded_as!(ShardId, u32, |shard| shard.0, |number| (number < ShardCount::MAX)
    .then_some(Self(number)));

impl ShardId {
    /// The shard that every cluster has.
    pub const FIRST: Self = Self(0);

    pub fn new(number: u32, count: ShardCount) -> Option<Self> {
        (number < count.get()).then_some(Self(number))
    }

    /// The shard of a device. It may never change: it says where stored data is. A module is in the shard of its device, and a
    /// child in that of its gateway, so that one entry can change both.
    pub fn of(device: &DeviceId, count: ShardCount) -> Self {
        let hash = stable_hash(device.placed_by().bytes());
        Self((hash % u64::from(count.get())) as u32)
    }

    pub fn number(self) -> u32 {
        self.0
    }
}

impl fmt::Display for ShardId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// A device with its modules and children, as a short hash. Many ids have the same one, so an erasure need not remove it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
#[cbor(transparent)]
pub struct FamilyHash(#[n(0)] u16);

impl FamilyHash {
    pub fn of(device: &DeviceId) -> Self {
        // A prime above any count of shards, so that the devices of one shard use all values.
        Self((stable_hash(device.placed_by().bytes()) % 65_521) as u16)
    }
}

/// The id of a node's data folder: a random number, drawn when the folder is made.
///
/// A member has one store for as long as it is a member. A node that comes back with another one has lost its data: it does not
/// know how it voted and what it acknowledged, so it must not take part under its old id.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
#[cbor(transparent)]
pub struct StoreId(#[n(0)] u64);

impl StoreId {
    pub const fn new(number: u64) -> Self {
        Self(number)
    }

    pub const fn get(self) -> u64 {
        self.0
    }
}

impl fmt::Display for StoreId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

/// Identifies one start of a node's process, as a broker epoch does in Kafka. It is random.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
#[cbor(transparent)]
pub struct BootId(#[n(0)] pub u32);

/// A Raft group: the meta group, which keeps what the whole cluster must agree on, or a group of shards. That is named after
/// the first of its shards; [`Span`] has all of them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum GroupId {
    Meta,
    Shard(ShardId),
}

encoded_as!(GroupId, u32, |group| group.number(), Self::from_number);

impl GroupId {
    /// The number of the group on disk and on the wire: 0 is meta, shard `n` is `n + 1`.
    pub fn number(self) -> u32 {
        match self {
            Self::Meta => 0,
            Self::Shard(shard) => shard.0 + 1,
        }
    }

    pub fn from_number(number: u32) -> Option<Self> {
        match number {
            0 => Some(Self::Meta),
            n if n <= ShardCount::MAX => Some(Self::Shard(ShardId(n - 1))),
            _ => None,
        }
    }
}

impl fmt::Display for GroupId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Meta => f.write_str("meta"),
            Self::Shard(shard) => write!(f, "shard {shard}"),
        }
    }
}

/// A node's number and generation in one integer. A wiped node that comes back gets another generation and so is another member:
/// Raft must never meet a voter that has forgotten its votes (invariant I-35).
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
#[cbor(transparent)]
pub struct NodeId(#[n(0)] u64);

impl NodeId {
    /// `number` is what the operator wrote in the configuration; `generation` counts the disks it has had.
    pub fn new(number: u32, generation: u16) -> Self {
        Self(u64::from(number) << 16 | u64::from(generation))
    }

    pub fn number(self) -> u32 {
        (self.0 >> 16) as u32
    }

    pub fn generation(self) -> u16 {
        self.0 as u16
    }

    pub fn to_u64(self) -> u64 {
        self.0
    }

    pub fn from_u64(id: u64) -> Self {
        Self(id)
    }
}

impl From<u64> for NodeId {
    fn from(id: u64) -> Self {
        Self(id)
    }
}

impl fmt::Display for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.generation() {
            0 => write!(f, "{}", self.number()),
            generation => write!(f, "{}.{generation}", self.number()),
        }
    }
}

/// A replica of a group: its node and its incarnation, which counts from 0 the replicas of this group that the node has had. Raft
/// knows replicas by this id and never meets one twice. A replica that comes back after a move or after damage starts empty, and
/// an empty voter under an old id could help to elect a second leader (I-34, I-35).
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
#[cbor(transparent)]
pub struct ReplicaId(#[n(0)] u64);

impl ReplicaId {
    /// A node's id takes the lower 48 bits.
    const INCARNATION_SHIFT: u32 = 48;

    pub fn new(node: NodeId, incarnation: u16) -> Self {
        Self(u64::from(incarnation) << Self::INCARNATION_SHIFT | node.to_u64())
    }

    /// The first replica of a group on a node, as most are.
    pub fn first(node: NodeId) -> Self {
        Self::new(node, 0)
    }

    pub fn node(self) -> NodeId {
        NodeId(self.0 & ((1 << Self::INCARNATION_SHIFT) - 1))
    }

    pub fn incarnation(self) -> u16 {
        (self.0 >> Self::INCARNATION_SHIFT) as u16
    }

    pub fn to_u64(self) -> u64 {
        self.0
    }

    pub fn from_u64(id: u64) -> Self {
        Self(id)
    }
}

impl From<u64> for ReplicaId {
    fn from(id: u64) -> Self {
        Self(id)
    }
}

impl fmt::Display for ReplicaId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.incarnation() {
            0 => self.node().fmt(f),
            incarnation => write!(f, "{}#{incarnation}", self.node()),
        }
    }
}

macro_rules! counter {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
        #[cbor(transparent)]
        pub struct $name(#[n(0)] u64);

        impl $name {
            pub const fn new(value: u64) -> Self {
                Self(value)
            }

            pub const fn get(self) -> u64 {
                self.0
            }

            /// The next value. At one per nanosecond, the counter wraps after 584 years.
            pub const fn next(self) -> Self {
                Self(self.0.wrapping_add(1))
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                self.0.fmt(f)
            }
        }
    };
}

counter! {
    /// Numbers the connections of a device: it grows by one each time the device connects. A change with an older epoch comes
    /// from a replaced connection and has no effect (P4).
    SessionEpoch
}
counter! {
    /// The version of a twin or of one of its sections: starts at 1 and grows by one with each accepted change (P2).
    Version
}
counter! {
    /// Names one state of an identity or a twin, as its `ETag`. A newer state has a greater one.
    Etag
}
counter! {
    /// Distinguishes a device from one that had the same id before it was deleted.
    GenerationId
}
counter! {
    /// The place of a command in its mailbox, counted from 1 in the order of acceptance. It is never given twice.
    CommandSequence
}
counter! {
    /// Numbers the mailbox deliveries of a connection from 1, so that its node notices lost and repeated ones.
    DeliveryNumber
}
counter! {
    /// Distinguishes a direct method's call from all others of its shard. The answer must carry it.
    CallId
}
counter! {
    /// The place of a message in its shard's stream, counted from 0, without holes (P1).
    Offset
}
counter! {
    /// How many cuts retention has made into a stream. A plan names the count that it was made at, and is void at any other.
    TruncationCount
}
counter! {
    /// Milliseconds since 1970-01-01 UTC, stamped on a log entry by the leader that proposed it. Within a group a later entry
    /// has a later or equal time (invariant I-40), unless the time before it was wrong: see [`LogTime::followed_by`].
    LogTime
}

impl DeliveryNumber {
    /// The previous number. Before the first delivery it is 0.
    pub const fn before(self) -> Self {
        Self(self.0.saturating_sub(1))
    }
}

impl Offset {
    pub const fn plus(self, count: u64) -> Self {
        Self(self.0.wrapping_add(count))
    }
}

impl LogTime {
    pub const fn plus_ms(self, ms: u64) -> Self {
        Self(self.0.saturating_add(ms))
    }

    pub const fn minus_ms(self, ms: u64) -> Self {
        Self(self.0.saturating_sub(ms))
    }

    /// Milliseconds from an earlier time to this one; 0 if `earlier` is in fact later.
    pub const fn since_ms(self, earlier: Self) -> u64 {
        self.0.saturating_sub(earlier.0)
    }

    /// The log's time after an entry with this stamp. The clocks of two leaders differ a little, so a stamp that is slightly
    /// behind changes nothing. A stamp that is further behind shows that the log's time was wrong.
    pub const fn followed_by(self, stamp: Self) -> Self {
        let is_ahead = self.0 > stamp.0 && self.0 - stamp.0 <= Self::AHEAD_MS_MAX;
        if is_ahead { self } else { stamp }
    }

    /// Several times the allowed difference between the clocks of leaders (`cluster_time::APART_MS_MAX`).
    pub const AHEAD_MS_MAX: u64 = 60_000;
}

/// FNV-1a, finished with the mixer of `MurmurHash3`, because FNV-1a alone spreads short, similar texts unevenly. It may never
/// change: stored keys depend on it.
pub fn stable_hash(bytes: impl IntoIterator<Item = u8>) -> u64 {
    let mut hash: u64 = 0xcbf2_9ce4_8422_2325;
    for byte in bytes {
        hash = (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
    }
    hash = (hash ^ (hash >> 33)).wrapping_mul(0xff51_afd7_ed55_8ccd);
    hash = (hash ^ (hash >> 33)).wrapping_mul(0xc4ce_b9fe_1a85_ec53);
    hash ^ (hash >> 33)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_id_sorts_before_the_smallest() {
        let characters = (0..=char::MAX as u32).filter_map(char::from_u32);
        assert_eq!(characters.filter(|c| is_id_character(*c)).min(), Some(SMALLEST_CHARACTER));
        assert_eq!(DeviceId::smallest().as_str().parse(), Ok(DeviceId::smallest()));
    }

    #[test]
    fn an_id_has_1_to_128_characters_of_the_documented_set() {
        assert!("pump-7:Hall.2+%_#*?!(),=@;$'".parse::<DeviceId>().is_ok());
        assert_eq!("".parse::<DeviceId>(), Err(InvalidId::Empty));
        assert_eq!("a/b".parse::<DeviceId>(), Err(InvalidId::Character { character: '/' }));
        assert_eq!("é".parse::<DeviceId>(), Err(InvalidId::Character { character: 'é' }));
        assert!("a".repeat(128).parse::<DeviceId>().is_ok());
        assert_eq!("a".repeat(129).parse::<DeviceId>(), Err(InvalidId::TooLong { length: 129 }));
    }

    #[test]
    fn a_module_is_named_by_its_device_and_its_own_id() {
        let device: DeviceId = "pump#1".parse().expect("a legal id");
        let module = device.module(&"$ai".parse().expect("a legal id"));
        assert_eq!(module.as_str(), "pump#1/$ai");
        assert_eq!(module.names(), ("pump#1", Some("$ai")));
        assert_eq!((module.is_module(), device.is_module()), (true, false));
        assert_eq!((module.owner(), device.owner()), (device.clone(), device.clone()));
        assert!(module.with_owner().eq([module.clone(), device.clone()]));
        assert!(device.with_owner().eq([device.clone()]));
        for id in [module, device] {
            assert_eq!(DeviceId::from_key(id.as_str()), Ok(id));
        }
        for key in ["", "/", "d/", "/m", "d/m/x", "d/é"] {
            assert!(DeviceId::from_key(key).is_err(), "{key}");
        }
    }

    #[test]
    fn a_module_is_in_the_shard_of_its_device() {
        let count = ShardCount::new(4096).expect("a legal count");
        for n in 0..100 {
            let device: DeviceId = format!("d{n}").parse().expect("a legal id");
            let module = device.module(&format!("m{n}").parse().expect("a legal id"));
            assert_eq!(ShardId::of(&module, count), ShardId::of(&device, count));
        }
    }

    /// The numbers were computed by another program from the description of the hash.
    #[test]
    fn the_shard_of_a_device_never_changes_between_versions() {
        let shards = |count: u32, ids: &[&str]| -> Vec<u32> {
            let count = ShardCount::new(count).expect("a legal count");
            let shard = |id: &&str| ShardId::of(&id.parse().expect("a legal id"), count).number();
            ids.iter().map(shard).collect()
        };
        assert_eq!(shards(16, &["thermometer-1", "thermometer-2", "a", "b"]), [15, 1, 11, 0]);
        assert_eq!(shards(4096, &["thermometer-1", "a"]), [255, 3675]);
        let ids = ["thermometer-1", "a"].map(|id| DeviceId::from_key(id).expect("a legal id"));
        assert_eq!(ids.each_ref().map(DeviceId::percentile), [43, 64]);
        assert_eq!(ids.each_ref().map(|id| FamilyHash::of(id).0), [5_975, 15_065]);
    }

    #[test]
    fn similar_ids_spread_evenly_over_the_shards() {
        let count = ShardCount::new(16).expect("16 is a legal count");
        let mut devices = [0_u32; 16];
        for n in 0..16_000 {
            let device = format!("d{n}").parse().expect("a legal id");
            devices[ShardId::of(&device, count).number() as usize] += 1;
        }
        assert!(devices.iter().all(|devices| (900..1100).contains(devices)), "{devices:?}");
    }

    #[test]
    fn groups_are_numbered_from_the_meta_group_to_the_last_possible_shard() {
        for (number, name) in [(0, "meta"), (1, "shard 0"), (4096, "shard 4095")] {
            let group = GroupId::from_number(number).expect(name);
            assert_eq!((group.number(), group.to_string().as_str()), (number, name));
        }
        assert_eq!(GroupId::from_number(4097), None);
    }

    #[test]
    fn ids_keep_the_numbers_that_they_are_made_from() {
        let store = StoreId::new(0xabc);
        assert_eq!((store.get(), store.to_string().as_str()), (0xabc, "0000000000000abc"));
        assert_eq!(NodeId::from(0x3_0002), NodeId::new(3, 2));
        assert_eq!(NodeId::new(3, 2).generation(), 2);
        let (number, replica) = (0x2_0000_0003_0001, ReplicaId::new(NodeId::new(3, 1), 2));
        assert_eq!([ReplicaId::from(number), ReplicaId::from_u64(number)], [replica; 2]);
        assert_eq!([0, 5].map(|number| DeliveryNumber::new(number).before().get()), [0, 4]);
    }

    #[test]
    fn the_time_of_a_log_goes_back_only_by_more_than_a_minute() {
        let after = |stamp| LogTime::new(100_000).followed_by(LogTime::new(stamp)).get();
        assert_eq!([100_001, 40_000, 39_999].map(after), [100_001, 100_000, 39_999]);
    }

    #[test]
    fn a_node_of_another_generation_is_another_node() {
        assert_ne!(NodeId::new(3, 0), NodeId::new(3, 1));
        assert_eq!(NodeId::new(3, 1).to_string(), "3.1");
        assert_eq!(NodeId::from_u64(NodeId::new(3, 1).to_u64()), NodeId::new(3, 1));
    }

    #[test]
    fn a_replica_that_comes_back_to_its_node_is_another_replica() {
        let node = NodeId::new(u32::MAX, u16::MAX);
        let (first, second) = (ReplicaId::first(node), ReplicaId::new(node, 1));
        assert_ne!(first, second);
        assert_eq!((second.node(), second.incarnation()), (node, 1));
        assert_eq!(
            first.to_u64(),
            node.to_u64(),
            "what is on disk was written before there were incarnations"
        );
        assert_eq!(ReplicaId::new(NodeId::new(3, 1), 2).to_string(), "3.1#2");
    }
}
