//! Repeats the requests of subscribers, so that a failover costs them only time.

use std::time::Duration;

use drover_cluster::Error;
use tokio::time::{Instant, sleep};

pub(super) const PAUSE: Duration = Duration::from_millis(250);
/// After this time the connection is closed, so that the client can try another node.
const PATIENCE: Duration = Duration::from_secs(30);

/// The request must be safe to repeat, even if its outcome is unknown.
pub(super) async fn patiently<T, F: Future<Output = Result<T, Error>>>(
    request: impl Fn() -> F,
) -> Result<T, Error> {
    let until = Instant::now() + PATIENCE;
    loop {
        match request().await {
            Err(error)
                if error.is_retryable() && error != Error::Stopping && Instant::now() < until => {}
            answer => return answer,
        }
        sleep(PAUSE).await;
    }
}
