//! Requests a URL regularly while the hub can raise and send alarms. The service behind it calls a person when the requests end.

use std::time::Duration;

use drover_base::config::Monitoring;
use drover_cluster::Cluster;
use drover_cluster::error::with_causes;
use tokio::time::{MissedTickBehavior, interval};
use tracing::{info, warn};

use crate::webhook::client_builder;

const TIMEOUT: Duration = Duration::from_secs(10);

/// Runs until it is dropped. Returns at once if no URL is set.
pub async fn run(cluster: Cluster, settings: Monitoring) {
    if settings.heartbeat_url.is_empty() {
        return;
    }
    let mut ticks = interval(settings.heartbeat_interval.as_duration());
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut last = None;
    loop {
        ticks.tick().await;
        cluster.until_able_to_alarm().await;
        let outcome = send(&settings.heartbeat_url).await;
        match &outcome {
            _ if last.as_ref() == Some(&outcome) => {}
            Ok(()) => info!("monitoring.heartbeat_url accepts the heartbeat"),
            Err(problem) => warn!(problem, "monitoring.heartbeat_url did not get the heartbeat"),
        }
        last = Some(outcome);
    }
}

/// The error leaves the URL out, because its path is usually a secret.
async fn send(url: &str) -> Result<(), String> {
    let text = |error: reqwest::Error| with_causes(&error.without_url());
    let client = client_builder(None, TIMEOUT)?.build().map_err(text)?;
    let status = client.get(url).send().await.map_err(text)?.status();
    if status.is_success() { Ok(()) } else { Err(format!("it answered {status}")) }
}
