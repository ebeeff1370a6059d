//! The links of back ends that use a service SDK (Azure IoT Hub: AMQP support).

pub(crate) mod commands;
pub(crate) mod queue;

use std::time::Duration;

use drover_edge::service::problem::Problem;
use tokio::time::{Instant, sleep};

use crate::error::Error;

/// How long a link outlasts a cluster that does not answer. After that its client had better try another node.
const OUTAGE_MAX: Duration = Duration::from_secs(15);
const RETRY: Duration = Duration::from_millis(200);

/// Repeats a request through an election or an overload. It must do no harm twice.
pub(crate) async fn retrying<T, F>(request: impl Fn() -> F) -> Result<T, Error>
where
    F: Future<Output = Result<T, drover_cluster::Error>>,
{
    let give_up = Instant::now() + OUTAGE_MAX;
    loop {
        match request().await.map_err(Problem::from) {
            Err(problem) if problem.is_transient() && Instant::now() < give_up => {}
            answer => return answer.map_err(Error::from),
        }
        sleep(RETRY).await;
    }
}
