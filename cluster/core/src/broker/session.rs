//! The part of an MQTT session that outlives its connection: its will, its expiry and its entries.

use bytes::Bytes;
use minicbor::bytes::ByteVec;
use minicbor::{Decode, Encode};

use super::post::Post;
use crate::ids::{Etag, LogTime, ShardCount};
use crate::outages::{DeviceOutages, REPORT_MS_MAX};

/// What a connection of the broker asks for.
#[derive(Debug, Clone, PartialEq, Eq, Default, Encode, Decode)]
pub struct Terms {
    /// Published if the connection ends without a clean close. A revocation drops it (S-8). Its expiry counts from 0: the shell
    /// adds the time when it loads the will.
    #[n(0)]
    pub will: Vec<Post>,
    /// The will is dropped if the session is resumed within this time.
    #[n(1)]
    pub will_delay_s: u32,
    /// How long the session is kept without a connection.
    #[n(2)]
    pub expiry_s: u32,
    /// The device's type has children, so it gets the large quota of retained messages.
    #[n(3)]
    pub is_gateway: bool,
    /// `None`: a device has logged in with a credential of its own.
    #[n(4)]
    pub login: Option<Login>,
    /// The tag `deviceType` from which the connection has its rights, or empty for no tag. `None`: it is not checked.
    #[n(5)]
    pub device_type: Option<String>,
    /// The device is [isolated](super::isolation). It is checked together with the type.
    #[n(6)]
    pub is_isolated: bool,
}

/// The version of an MQTT user with which a session was opened.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct Login {
    /// Distinguishes the user from a deleted one of the same name.
    #[n(0)]
    pub origin: Etag,
    #[n(1)]
    pub etag: Etag,
    /// A hash of the user's document. Putting the same content again changes only the etag.
    #[n(2)]
    pub digest: u64,
}

/// The terms of a session, in the record of its identity. The will has a record of its own.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct SessionState {
    /// Finds the homes of the will.
    #[n(0)]
    pub shards: ShardCount,
    #[n(1)]
    pub expiry_s: u32,
    /// `None`: there is no will.
    #[n(2)]
    pub will_delay_s: Option<u32>,
    #[n(3)]
    pub is_gateway: bool,
    #[n(4)]
    pub login: Option<Login>,
    /// The time to which an outage has moved its timer.
    #[n(5)]
    pub postponed: Option<LogTime>,
}

impl SessionState {
    /// When it expires, if its connection has ended at this time.
    pub fn expires(self, ended: LogTime, outages: DeviceOutages<'_>) -> LogTime {
        deadline(ended, self.expiry_s, outages)
    }

    /// When its will is published: after the delay, or at the end of the session (MQTT 5.0, section 3.1.2.5).
    pub(crate) fn will_due(self, ended: LogTime, outages: DeviceOutages<'_>) -> Option<LogTime> {
        Some(deadline(ended, self.will_delay_s?.min(self.expiry_s), outages))
    }

    /// When it publishes its will, or else expires.
    pub(crate) fn due(self, ended: LogTime, outages: DeviceOutages<'_>) -> LogTime {
        self.will_due(ended, outages).unwrap_or(self.expires(ended, outages))
    }
}

/// When a session's timer expires. The client's new login may be waiting in an overload that is not reported yet, so the timer
/// allows for that report (P12). A timer that is shorter than the allowance is punctual: its client has asked for a prompt will.
fn deadline(ended: LogTime, seconds: u32, outages: DeviceOutages<'_>) -> LogTime {
    let length_ms = u64::from(seconds) * 1_000;
    if length_ms > REPORT_MS_MAX {
        outages.silence_deadline(ended, length_ms)
    } else {
        outages.deadline(ended, length_ms)
    }
}

/// A value that a session keeps under a name. The core does not read it.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Entry {
    #[n(0)]
    name: Box<str>,
    #[n(1)]
    value: Option<ByteVec>,
}

impl Entry {
    /// `None` deletes the entry.
    pub fn new(name: Box<str>, value: Option<Bytes>) -> Self {
        Self { name, value: value.map(|value| Vec::from(value).into()) }
    }

    pub fn into_parts(self) -> (Box<str>, Option<Bytes>) {
        (self.name, self.value.map(|value| Vec::from(value).into()))
    }
}
