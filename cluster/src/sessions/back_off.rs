//! Repeats the requests of a connection while the cluster has no room for them. The connection is not read meanwhile (P6).

use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::backoff::Backoff;
use crate::error::Error;

/// The back-off before a request is repeated. It doubles each time.
const BACK_OFF_MIN: Duration = Duration::from_millis(50);
const BACK_OFF_MAX: Duration = Duration::from_secs(2);
/// How long a request is repeated, as in Azure's dialect of MQTT.
const BACKLOG_MAX: Duration = Duration::from_secs(30);

/// Whether the cluster had no room for a request. Nothing was changed then.
pub fn is_throttled(error: &Error) -> bool {
    use Error::{Busy, DiskFull, RateLimited, Restarted};
    matches!(error, Busy { .. } | Restarted { .. } | RateLimited | DiskFull { .. })
}

/// Repeats a request while it is throttled and `may_wait`.
pub async fn patiently<T, F>(
    request: impl Fn() -> F,
    may_wait: impl Fn() -> bool,
) -> Result<T, Error>
where
    F: Future<Output = Result<T, Error>>,
{
    let give_up = Instant::now() + BACKLOG_MAX;
    let mut backoff = Backoff::new(BACK_OFF_MIN, BACK_OFF_MAX);
    loop {
        match request().await {
            Err(error) if is_throttled(&error) && Instant::now() < give_up && may_wait() => {}
            answer => return answer,
        }
        sleep(backoff.next_delay()).await;
    }
}
