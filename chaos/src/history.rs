//! The record of what clients did and saw.
//!
//! An operation begins when the client sends it. It ends as acknowledged, refused, or unknown: without an answer, the client
//! cannot tell whether it was carried out. Times are milliseconds since the run began, by one clock.

pub mod commands;
pub mod methods;

use serde::Serialize;

/// A point in a run. Only the order of moments has a meaning: a real run counts microseconds, the simulation counts events.
pub type Moment = u64;

/// Devices with this prefix disturb others on purpose. Their histories are not recorded.
pub const GUEST: &str = "guest-";
/// Begins the ids of the guests that have sent the history of an aged hub.
pub const AGED: &str = "guest-aged-";

/// Everything that one device did.
#[derive(Debug, Clone, Default, Serialize)]
pub struct DeviceHistory {
    pub device: String,
    pub shard: u32,
    pub transmissions: Vec<Transmission>,
    pub patches: Vec<PatchAttempt>,
    pub twin_reads: Vec<TwinRead>,
    /// Connections that were accepted.
    pub connections: u32,
    /// The nodes of its connections, in order. Recorded only for devices that just send.
    pub homes: Vec<Home>,
    /// All attempts to connect, successful or not. Recorded only for devices that just send.
    pub dials: Vec<Home>,
    /// Errors that the device itself noticed.
    pub complaints: Vec<String>,
}

/// A connection, or an attempt at one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub struct Home {
    /// Counted from 1.
    pub node: u32,
    pub from_ms: u64,
}

/// One PUBLISH on the wire. A message that is sent again is another transmission of the same sequence number.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub struct Transmission {
    /// Identifies the message. Each device counts from 0.
    pub sequence: u64,
    /// The device's connections, counted from 1.
    pub connection: u32,
    /// Position among the transmissions of that connection, from 0.
    pub position: u32,
    pub sent_ms: u64,
    pub acked_ms: Option<u64>,
}

/// One patch of the reported properties. Patch `n` sets `last` to `n`, and the slot of `n` to `n`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub struct PatchAttempt {
    /// Counted from 1; a patch is never sent twice.
    pub number: u64,
    pub sent_ms: u64,
    /// The version in the hub's answer; `None` if the outcome is unknown.
    pub acked_version: Option<u64>,
}

/// The device read its twin.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub struct TwinRead {
    /// The newest acknowledged version when the read began.
    pub acked_version: u64,
    pub version: u64,
}

/// A message as stored in a stream.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct StoredCopy {
    pub offset: u64,
    pub device: String,
    pub sequence: u64,
    pub connection: u32,
    pub position: u32,
}

impl StoredCopy {
    /// An entry of the stream that is not a message of a device of the run.
    pub fn foreign(offset: u64, what: &str) -> Self {
        let device = format!("{GUEST}{what}");
        Self { offset, device, sequence: 0, connection: 0, position: 0 }
    }
}

/// Number of properties that a device spreads its patch numbers over. It keeps the twin small in long runs.
pub const PATCH_SLOTS: u64 = 64;

/// A device's reported properties after the run.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct FinalTwin {
    pub version: u64,
    /// 0 if it was never written.
    pub last: u64,
    /// By slot; 0 where nothing was written.
    pub slots: Vec<u64>,
}
