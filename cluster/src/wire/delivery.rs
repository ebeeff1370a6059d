//! Announcements of sessions, and heartbeats.

use std::collections::BTreeSet;

use drover_core::cluster_time::Checkpoint;
use drover_core::ids::{DeliveryNumber, DeviceId, LogTime, SessionEpoch, ShardId, Version};
use minicbor::{Decode, Encode};

use super::request::LogPosition;

/// A moment at the leader of a shard. Everything that the leader learned earlier in this term has a smaller count.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct Moment {
    #[n(0)]
    pub term: u64,
    #[n(1)]
    pub count: u64,
}

/// The range of devices that a part of an announcement covers: after `after`, up to and including `until`. `None` means no bound.
#[derive(Debug, Clone, PartialEq, Eq, Default, Encode, Decode)]
pub struct Coverage {
    #[n(0)]
    pub after: Option<DeviceId>,
    #[n(1)]
    pub until: Option<DeviceId>,
}

/// A part of an announcement: the node's sessions with the devices of a shard in the range `covers`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Encode, Decode)]
pub struct AnnouncementPart {
    #[n(0)]
    pub covers: Coverage,
    #[n(1)]
    pub sessions: Vec<AnnouncedSession>,
    /// Devices whose connection is being opened or closed.
    #[n(2)]
    pub unsettled: BTreeSet<DeviceId>,
    /// The latest moment of the leader that the node knew when it made the list.
    #[n(3)]
    pub after: Option<Moment>,
}

/// The leader's answer to a part of an announcement.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct PartAnswer {
    /// Sessions that are not live any more. The node must end them.
    #[n(0)]
    pub stale: Vec<(DeviceId, SessionEpoch)>,
    #[n(1)]
    pub moment: Moment,
}

/// An open session of a node.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct AnnouncedSession {
    #[n(0)]
    pub device: DeviceId,
    #[n(1)]
    pub epoch: SessionEpoch,
    /// The newest desired version that the device was sent or has read over this connection.
    #[n(2)]
    pub desired: Option<Version>,
    /// The newest mailbox delivery that the node has received for this connection.
    #[n(3)]
    pub commands: DeliveryNumber,
}

/// The clients that a node has kept waiting in the last ten seconds (decision 99).
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct Lag {
    /// The shards of authenticated requests that were slow, or have failed through the hub's fault.
    #[n(0)]
    pub shards: BTreeSet<ShardId>,
    /// It has delayed or shed logins, which may belong to any shard or to strangers.
    #[n(1)]
    pub delays_logins: bool,
}

/// The answer to a heartbeat.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct HeartbeatAnswer {
    /// A number that changes when the answering node wants all sessions announced again.
    #[n(0)]
    pub wanted: u64,
    /// The wall clock of the answering node.
    #[n(1)]
    pub clock: Option<LogTime>,
    #[n(2)]
    pub disk: Option<DiskSpace>,
    /// Whether devices refuse its expired certificate. Absent if not.
    #[n(3)]
    pub locks_out: Option<bool>,
    /// Absent if it is empty.
    #[n(6)]
    pub lag: Option<Lag>,
    /// Its running time, and the jumps of the time.
    #[n(7)]
    pub checkpoint: Option<Checkpoint>,
    /// How far the groups that it leads have come.
    #[n(8)]
    pub committed: Option<Vec<LogPosition>>,
    /// Whether packets of its devices wait. Absent if not.
    #[n(9)]
    pub is_behind: Option<bool>,
}

/// The free space of a node's disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct DiskSpace {
    #[n(0)]
    pub free_bytes: u64,
    #[n(1)]
    pub reserve_bytes: u64,
}

impl DiskSpace {
    pub(crate) fn is_below_reserves(self, count: u64) -> bool {
        self.free_bytes < self.reserve_bytes.saturating_mul(count)
    }
}
