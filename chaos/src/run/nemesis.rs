//! The names of all faults that a run can inject.

use std::fmt;

use clap::ValueEnum;
use serde::Serialize;

/// A kind of fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, ValueEnum, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Nemesis {
    /// SIGKILL.
    Kill,
    /// SIGKILL, and unsynced data is lost in whole or in part.
    Power,
    /// The same to all nodes at once.
    PowerAll,
    /// SIGSTOP, SIGCONT.
    Pause,
    /// Syncs hang.
    HungDisk,
    /// Syncs fail with EIO.
    FailingDisk,
    /// One node is cut off from all others.
    Partition,
    /// One node receives nothing from the others, or they receive nothing from it.
    OneWay,
    /// Two nodes are cut off from each other; a third still reaches both.
    Bridge,
    /// Like a partition, but each packet is answered with a reset.
    Reset,
    /// Packets to one node are lost at random.
    Loss,
    /// One node sends slowly.
    SlowNet,
    /// Each sync is slow.
    SlowDisk,
    /// The disk is full.
    FullDisk,
    /// Some reads from a node's disk return a flipped bit.
    FlippedBits,
    /// The wall clock of one node jumps.
    Clock,
    /// A node joins, another is drained, the first is removed.
    Member,
    /// Hundreds of connections to one node are cut at once, and the devices reconnect to the others at once.
    Herd,
    /// Clients keep sending malformed data and data at a limit.
    Poison,
    /// Clients without a credential hold connections, handshakes and calls at every port of a node.
    Strangers,
    /// A crowd of devices sends, and all nodes get a small share of the CPU time that they need.
    Overload,
    /// The cluster is backed up, again and again; after the run the last backup is restored (I-42).
    Backup,
    /// A Raft group is split at a random shard.
    Split,
}

/// Nemeses of one family cannot be combined, so a period has at most one of each family.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Family {
    Process,
    Network,
    Disk,
    Clock,
    Clients,
    /// Actions of an operator.
    Operator,
    Groups,
    /// Comes last, because these faults may outlast the period.
    Members,
}

/// What a nemesis needs from the machine.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Need {
    Nothing,
    Disk,
    /// A network that can lose a packet.
    Packets,
    Clock,
    Quotas,
}

impl Family {
    pub const ALL: [Self; 8] = [
        Self::Process,
        Self::Network,
        Self::Disk,
        Self::Clock,
        Self::Clients,
        Self::Operator,
        Self::Groups,
        Self::Members,
    ];
}

impl Nemesis {
    pub fn family(self) -> Family {
        match self {
            Self::Kill
            | Self::Power
            | Self::PowerAll
            | Self::Pause
            | Self::HungDisk
            | Self::FailingDisk => Family::Process,
            Self::Partition
            | Self::OneWay
            | Self::Bridge
            | Self::Reset
            | Self::Loss
            | Self::SlowNet
            | Self::Herd => Family::Network,
            Self::SlowDisk | Self::FullDisk | Self::FlippedBits => Family::Disk,
            Self::Clock => Family::Clock,
            Self::Poison | Self::Strangers | Self::Overload => Family::Clients,
            Self::Backup => Family::Operator,
            Self::Split => Family::Groups,
            Self::Member => Family::Members,
        }
    }

    pub(super) fn need(self) -> Need {
        match self {
            Self::Kill
            | Self::Pause
            | Self::Partition
            | Self::OneWay
            | Self::Bridge
            | Self::Reset
            | Self::SlowNet
            | Self::Member
            | Self::Herd
            | Self::Poison
            | Self::Strangers
            | Self::Backup
            | Self::Split => Need::Nothing,
            Self::Power
            | Self::PowerAll
            | Self::HungDisk
            | Self::FailingDisk
            | Self::SlowDisk
            | Self::FullDisk
            | Self::FlippedBits => Need::Disk,
            Self::Loss => Need::Packets,
            Self::Clock => Need::Clock,
            Self::Overload => Need::Quotas,
        }
    }

    /// Whether the fault ends or stops the node's process.
    pub(super) fn takes_down(self) -> bool {
        self.family() == Family::Process || self == Self::FlippedBits
    }

    /// Whether the fault kills one node, while the others go on.
    pub(super) fn kills_one(self) -> bool {
        matches!(self, Self::Kill | Self::Power)
    }

    /// Whether a leader with this fault must be replaced, so that its shards are served again during the fault.
    pub(super) fn deposes(self) -> bool {
        match self {
            Self::Kill | Self::Power | Self::Pause | Self::Partition | Self::Reset => true,
            // With all nodes down there is no other leader. Leaders that are only slow or partly cut off need not be replaced.
            Self::PowerAll
            | Self::HungDisk
            | Self::FailingDisk
            | Self::OneWay
            | Self::Bridge
            | Self::Loss
            | Self::SlowNet
            | Self::SlowDisk
            | Self::FullDisk
            | Self::FlippedBits
            | Self::Clock
            | Self::Member
            | Self::Herd
            | Self::Poison
            | Self::Strangers
            | Self::Overload
            | Self::Backup
            | Self::Split => false,
        }
    }
}

impl fmt::Display for Nemesis {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let value = self.to_possible_value().expect("no nemesis is hidden");
        f.write_str(value.get_name())
    }
}
