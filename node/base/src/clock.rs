//! The wall clock, for code without a cluster: the command line, and a node that is joining. A running node uses the
//! time of its cluster (`Cluster::now`), which a single wrong clock cannot change.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use drover_core::ids::LogTime;
use prost_types::Timestamp;
use tokio::time::Instant;

/// The largest difference between the clocks of nodes. Certificates, tokens and message times depend on them.
pub const CLOCK_SKEW_MS_MAX: u64 = 60_000;

/// Milliseconds since 1970-01-01 UTC. A clock set before 1970 reads 0.
#[expect(
    clippy::disallowed_methods,
    reason = "the expiry of a new token and the dates of a new certificate are wall-clock times"
)]
pub fn unix_ms() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    since.as_millis() as u64
}

pub fn unix_s() -> u64 {
    unix_ms() / 1_000
}

pub fn timestamp(at: LogTime) -> Timestamp {
    let nanos = (at.get() % 1_000) as i32 * 1_000_000;
    Timestamp { seconds: i64::try_from(at.get() / 1_000).unwrap_or(i64::MAX), nanos }
}

/// Whether a timer fires so late that this process must have been paused.
pub fn has_stalled(deadline: Instant, now: Instant) -> bool {
    now > deadline + Duration::from_secs(1)
}
