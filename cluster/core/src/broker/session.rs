//! The part of an MQTT session that outlives its connection: its will, its expiry and its entries.

use bytes::Bytes;
use minicbor::bytes::ByteVec;
use minicbor::{Decode, Encode};

use super::own_topics::OwnTopics;
use super::topic_record::TopicRecord;
use crate::ids::{Etag, LogTime, ShardCount};
use crate::outages::{DeviceOutages, WATERMARK_MS};

/// What a connection of the broker asks for.
#[derive(Debug, Clone, PartialEq, Eq, Default, Encode, Decode)]
pub struct Terms {
    /// Published if the connection ends without a clean close. A revocation drops it (S-8). Its expiry counts from 0: the shell
    /// adds the time when it loads the will.
    #[n(0)]
    pub will: Vec<TopicRecord>,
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
    /// The topics that the type of a device gives to it.
    #[n(7)]
    pub topics: Option<OwnTopics>,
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
    /// The highest count that a checkpoint of the newest connection has had. `None`: no save has failed.
    #[n(6)]
    pub failed_saves: Option<u32>,
}

impl SessionState {
    /// When it expires, if its connection has ended at this time.
    pub fn expires(self, ended: LogTime, outages: DeviceOutages<'_>) -> LogTime {
        deadline(ended, self.expiry_s, outages)
    }

    /// When its timer first runs, unless an outage has moved it.
    pub(crate) fn due(self, ended: LogTime) -> LogTime {
        deadline(ended, self.timer_s(), DeviceOutages::none())
    }

    /// Its will is published after the delay, or at the end of the session (MQTT 5.0, section 3.1.2.5). Without a will, this is its expiry.
    pub(crate) fn timer_s(self) -> u32 {
        self.will_delay_s.unwrap_or(u32::MAX).min(self.expiry_s)
    }
}

/// When a timer expires for a session whose connection has ended. It follows the watermark, because the client's next login may be
/// waiting (P12). A short one does not: its client has asked for a prompt will.
pub(crate) fn deadline(ended: LogTime, seconds: u32, outages: DeviceOutages<'_>) -> LogTime {
    let length_ms = u64::from(seconds) * 1_000;
    if length_ms > WATERMARK_MS {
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_timer_of_up_to_10_seconds_is_punctual_and_a_longer_one_follows_the_watermark() {
        let (ended, outages) = (LogTime::new(1_000), DeviceOutages::none());
        let of = |expiry_s| SessionState {
            shards: ShardCount::new(1).unwrap(),
            expiry_s,
            will_delay_s: None,
            is_gateway: false,
            login: None,
            postponed: None,
            failed_saves: None,
        };
        assert_eq!(
            [0, 10, 11].map(|it| of(it).expires(ended, outages).get()),
            [1_000, 11_000, 22_000]
        );
    }

    #[test]
    fn an_entry_keeps_its_name_and_its_value() {
        for value in [Some(Bytes::from("on")), None] {
            assert_eq!(Entry::new("a".into(), value.clone()).into_parts(), ("a".into(), value));
        }
    }
}
