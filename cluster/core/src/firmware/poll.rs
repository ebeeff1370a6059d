//! The polls of a device that uses hawkBit's DDI. They may be its only sign of life, so the hub records them during a campaign.
//!
//! The record is a reported property with the interval that the device is told. Its metadata has the time.

use crate::document::{Object, Value};
use crate::documents::members;
use crate::ids::LogTime;
use crate::twin::Twin;

const MEMBER: &str = "ddiPollSeconds";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Poll {
    pub at: LogTime,
    pub interval_seconds: u32,
}

impl Poll {
    /// The patch of the reported properties that records this poll. `None`: the last record is recent enough.
    pub fn patch(self, twin: &Twin) -> Option<Object> {
        let is_due = Self::last(twin).is_none_or(|last| {
            last.interval_seconds != self.interval_seconds
                || self.at.since_ms(last.at) >= self.interval_ms() / 2
        });
        is_due.then(|| members([(MEMBER, Value::Integer(self.interval_seconds.into()))]))
    }

    pub(super) fn last(twin: &Twin) -> Option<Self> {
        let Value::Integer(seconds) = twin.reported.properties.get(MEMBER)? else { return None };
        let at = twin.reported.metadata.members.get(MEMBER)?.updated;
        Some(Self { at, interval_seconds: u32::try_from(*seconds).ok()? })
    }

    pub(super) fn interval_ms(self) -> u64 {
        u64::from(self.interval_seconds) * 1000
    }
}
