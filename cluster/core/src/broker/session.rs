//! The part of an MQTT session that outlives its connection: its will, its expiry and its entries.

use bytes::Bytes;
use minicbor::bytes::ByteVec;
use minicbor::{Decode, Encode};

use super::own_topics::OwnTopics;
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
    /// When it expires on a calm hub, if its connection has ended at this time.
    pub fn expires(self, ended: LogTime, outages: DeviceOutages<'_>) -> LogTime {
        earliest(ended, self.expiry_s, outages)
    }

    /// Whether its timer would end sooner if the leader knew that no login is waiting.
    pub fn awaits_logins(self, ended: LogTime, now: LogTime) -> bool {
        let deadline = latest(ended, self.timer_s(), DeviceOutages::none());
        self.due(ended) < deadline && now < deadline
    }

    /// When its timer first runs, unless an outage has moved it.
    pub(crate) fn due(self, ended: LogTime) -> LogTime {
        earliest(ended, self.timer_s(), DeviceOutages::none())
    }

    /// Its will is published after the delay, or at the end of the session (MQTT 5.0, section 3.1.2.5). Without a will, this is its expiry.
    pub(crate) fn timer_s(self) -> u32 {
        self.will_delay_s.unwrap_or(u32::MAX).min(self.expiry_s)
    }
}

/// The time for which a session has had no connection.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Absence<'a> {
    pub(crate) since: LogTime,
    pub(crate) now: LogTime,
    pub(crate) outages: DeviceOutages<'a>,
    /// No login that had arrived by this time is still waiting.
    pub(crate) logins_done: Option<LogTime>,
}

impl Absence<'_> {
    pub(crate) fn has_lasted(self, seconds: u32) -> bool {
        let Self { since, now, outages, logins_done } = self;
        latest(since, seconds, outages) <= now
            || logins_done.is_some_and(|done| earliest(since, seconds, outages) <= done.min(now))
    }

    /// When a timer that has not expired runs again. If it was due and a login may be waiting, it takes the whole allowance.
    pub(crate) fn next_run(self, seconds: u32) -> LogTime {
        let due = earliest(self.since, seconds, self.outages);
        if self.now < due || self.logins_done.is_some() {
            due
        } else {
            latest(self.since, seconds, self.outages)
        }
    }
}

/// When a session's timer expires at the latest. The client's new login may be waiting in an overload that is not reported yet, so the
/// timer allows for that report (P12).
fn latest(ended: LogTime, seconds: u32, outages: DeviceOutages<'_>) -> LogTime {
    if seconds == 0 {
        outages.deadline(ended, 0)
    } else {
        outages.silence_deadline(ended, u64::from(seconds) * 1_000)
    }
}

/// When it expires if no login is waiting. A timer that is shorter than the allowance is then punctual: its client has asked for a
/// prompt will.
fn earliest(ended: LogTime, seconds: u32, outages: DeviceOutages<'_>) -> LogTime {
    let length_ms = u64::from(seconds) * 1_000;
    if length_ms > REPORT_MS_MAX {
        latest(ended, seconds, outages)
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
    fn a_timer_of_up_to_10_seconds_is_punctual_unless_a_login_may_be_waiting() {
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
        let awaits = |(expiry_s, ms)| of(expiry_s).awaits_logins(ended, LogTime::new(ms));
        assert_eq!(
            [(5, 15_999), (5, 16_000), (11, 0), (0, 0)].map(awaits),
            [true, false, false, false]
        );
        let absence =
            |ms| Absence { since: ended, now: LogTime::new(ms), outages, logins_done: None };
        assert_eq!([5_999, 6_000].map(|ms| absence(ms).next_run(5).get()), [6_000, 16_000]);
        assert_eq!([15_999, 16_000].map(|ms| absence(ms).has_lasted(5)), [false, true]);
    }

    #[test]
    fn an_entry_keeps_its_name_and_its_value() {
        for value in [Some(Bytes::from("on")), None] {
            assert_eq!(Entry::new("a".into(), value.clone()).into_parts(), ("a".into(), value));
        }
    }
}
