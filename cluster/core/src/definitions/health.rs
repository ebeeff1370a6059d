//! Whether the receiver of a route takes its messages (Azure IoT Hub: endpoint health).

use minicbor::{Decode, Encode};

use crate::ids::LogTime;
use crate::named::named;

/// After this time without success, an endpoint counts as dead. The hub still tries.
const DEAD_AFTER_MS: u64 = 60 * 60 * 1000;

named! {
    #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
    pub enum Health {
        /// The leader of the shard has not sent it anything yet.
        Unknown = "unknown",
        Healthy = "healthy",
        /// It takes messages, but they are late: the route catches up.
        Degraded = "degraded",
        /// The receiver has refused messages. They are sent again.
        Unhealthy = "unhealthy",
        /// It has refused them for an hour.
        Dead = "dead",
    }
}

/// How the last messages have arrived that a receiver has taken.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
#[cbor(index_only)]
pub enum Delivery {
    #[n(0)]
    Timely,
    #[n(1)]
    Late,
}

impl Health {
    /// `since`: when the problem began that has not ended.
    pub fn of(since: Option<LogTime>, last: Option<Delivery>, now: LogTime) -> Self {
        match since {
            None => match last {
                None => Self::Unknown,
                Some(Delivery::Timely) => Self::Healthy,
                Some(Delivery::Late) => Self::Degraded,
            },
            Some(since) if now.get().saturating_sub(since.get()) < DEAD_AFTER_MS => Self::Unhealthy,
            Some(_) => Self::Dead,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_endpoint_is_dead_after_an_hour_of_failures() {
        let after = |ms| Health::of(Some(LogTime::new(1000)), None, LogTime::new(1000 + ms));
        assert_eq!(Health::of(None, Some(Delivery::Timely), LogTime::new(9)), Health::Healthy);
        assert_eq!(after(0), Health::Unhealthy);
        assert_eq!(after(3_599_999), Health::Unhealthy);
        assert_eq!(after(3_600_000), Health::Dead);
        assert_eq!(after(24 * DEAD_AFTER_MS), Health::Dead);
    }
}
