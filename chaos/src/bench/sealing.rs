//! Measures what sealing costs the telemetry that comes in meanwhile, and how much disk a sealed message takes.

use std::time::Duration;

use anyhow::ensure;
use tokio::time::{Instant, sleep};

use super::figures::System;
use super::hub::{DEVICES, SHARDS};
use super::{Row, Sitting};
use crate::http::{self, metric};
use crate::load::{Kind, closed};
use crate::nodes::{Nodes, Place};

pub(super) const WITHOUT: &str = "a second, nothing is sealed";
pub(super) const WITH: &str = "a second, while messages are sealed";
pub(super) const BYTES: &str = "bytes of a sealed message, a replica";
const OVERDUE: &str = "a second, while sealing is too far behind to pause";
const KEPT_UP: &str = "% of the messages that are sealed when the load ends";

pub(super) const SEALED_BYTES: &str = "drover_storage_sealed_bytes_total";
const SEALED_MESSAGES: &str = "drover_storage_sealed_messages_total";

/// A node looks for messages to seal every ten seconds.
const LOOK: Duration = Duration::from_secs(11);
const BEFORE_LOOK: Duration = Duration::from_secs(8);
const SEALED_TIMEOUT: Duration = Duration::from_mins(20);

pub(super) async fn all(sitting: &mut Sitting) {
    if sitting.options.wants(Row::Sealing) {
        let result = compare(sitting).await;
        sitting.note("sealing", result);
    }
}

/// Clusters with and without sealing take turns, so that a slow minute of the machine hits both.
async fn compare(sitting: &mut Sitting) -> anyhow::Result<()> {
    // Sealing pauses between segments, so a short run would see only its work or only its pause.
    let duration = sitting.options.duration() * 5;
    // Segments have their usual size.
    let soon = ("DROVER_STORAGE__SEAL_AFTER".to_owned(), "1s".to_owned());
    let sealing = Place { environment: vec![soon], ..Place::default() };
    let [mut without, mut with, mut kept_up, mut bytes] = [const { Vec::new() }; 4];
    for _ in 0..sitting.options.repeats() {
        without.push(load(Place::default(), duration).await?.1);
        let (nodes, rate) = load(sealing.clone(), duration).await?;
        with.push(rate);
        if bytes.is_empty() {
            let meanwhile = counter(&nodes, SEALED_MESSAGES).await?;
            let all = until_sealed(&nodes).await?;
            kept_up.push(100.0 * meanwhile / all);
            bytes.push(counter(&nodes, SEALED_BYTES).await? / all);
        }
    }
    for (metric, values) in [(WITHOUT, without), (WITH, with), (KEPT_UP, kept_up), (BYTES, bytes)] {
        sitting.add(Row::Sealing, System::Drover3, metric, values);
    }
    let (_, overdue) = load(Place::default().sealing_soon(), duration).await?;
    sitting.add(Row::Sealing, System::Drover3, OVERDUE, vec![overdue]);
    Ok(())
}

/// A new cluster, and its messages a second from its first look on.
async fn load(place: Place, duration: Duration) -> anyhow::Result<(Nodes, f64)> {
    let mut nodes = Nodes::start_at(vec![place; 3], SHARDS).await?;
    let fleet = nodes.fleet(DEVICES);
    nodes.admin().create_devices(&fleet, 0..100).await?;
    let plan = closed::Plan::new(Kind::Readings, 100, 16, duration);
    let report = closed::run(&fleet, &closed::Plan { warm_up: BEFORE_LOOK, ..plan }).await?;
    ensure!(report.failed_connections == 0 && report.unanswered == 0, "{report}");
    nodes.check_alive()?;
    Ok((nodes, report.per_second))
}

/// A counter of the first node.
pub(super) async fn counter(nodes: &Nodes, name: &str) -> anyhow::Result<f64> {
    Ok(metric(&http::get(nodes.http()[0], "/metrics").await?, name).unwrap_or_default())
}

/// Waits until a look of the first node finds nothing more to seal. Answers how many messages it has sealed.
pub(super) async fn until_sealed(nodes: &Nodes) -> anyhow::Result<f64> {
    let began = Instant::now();
    let (mut known, mut since) = (0.0, began);
    while known == 0.0 || since.elapsed() < LOOK {
        ensure!(began.elapsed() < SEALED_TIMEOUT, "sealing does not end after {known} messages");
        sleep(LOOK / 10).await;
        let sealed = counter(nodes, SEALED_MESSAGES).await?;
        if sealed > known {
            (known, since) = (sealed, Instant::now());
        }
    }
    Ok(known)
}
