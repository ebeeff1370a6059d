//! Measures what sealing costs the telemetry that comes in meanwhile.

use std::time::Duration;

use anyhow::ensure;
use tokio::time::sleep;

use super::figures::System;
use super::hub::DEVICES;
use super::{Row, Sitting};
use crate::http::{self, metric};
use crate::load::{Kind, Payload, closed};
use crate::nodes::{NodeSetup, Nodes};
use crate::peers::until_ok;

const WITHOUT: &str = "a second, nothing is sealed";
const BURST: &str = "a second, in a burst that postpones sealing";
pub(super) const BURST_RATIO: &str = "a burst of telemetry that postpones sealing, to no sealing";
pub(super) const LASTING: &str = "lasting telemetry while sealing keeps up, to no sealing";
const SUSTAINED: &str = "a second, while sealing is too far behind to pause";
const BURST_SEALED: &str = "% sealed when the burst ends";
const SUSTAINED_SEALED: &str = "% sealed when the load ends, sealing without pauses";

pub(super) const SEALED_MESSAGES: &str = "drover_storage_sealed_messages_total";

/// A node starts sealing ten seconds after its own start.
const WARM_UP: Duration = Duration::from_secs(10);
const PATIENCE: Duration = Duration::from_mins(10);
/// Serving metrics takes CPU time too.
const POLL_EVERY: Duration = Duration::from_millis(500);
const NODES: usize = 3;
/// With the default number, hardly a shard fills a segment during the burst, so there would be nothing to postpone.
const SHARDS: u32 = 6;

pub(super) async fn all(sitting: &mut Sitting) {
    if sitting.options.wants(Row::Sealing) {
        let result = compare(sitting).await;
        sitting.note("sealing", result);
    }
}

/// The loads take turns, and a ratio compares the loads of one round.
async fn compare(sitting: &mut Sitting) -> anyhow::Result<()> {
    // Sealing pauses between segments, so a short run would see only its work or only its pause.
    let duration = sitting.options.duration() * 5;
    let mut rounds = Vec::new();
    for _ in 0..sitting.options.repeats() {
        rounds.push(round(duration).await?);
    }
    for (index, (metric, _)) in rounds.first().into_iter().flatten().enumerate() {
        let values = rounds.iter().map(|figures| figures[index].1).collect();
        sitting.add(Row::Sealing, System::Drover3, metric, values);
    }
    Ok(())
}

async fn round(duration: Duration) -> anyhow::Result<[(&'static str, f64); 7]> {
    // Segments have their usual size.
    let soon = ("DROVER_STORAGE__SEAL_AFTER".to_owned(), "1s".to_owned());
    let sealing = NodeSetup { environment: vec![soon], ..NodeSetup::default() };
    let Loaded { per_second: burst, percent_sealed: burst_sealed, .. } =
        load(sealing, duration).await?;
    // The reference runs between the two loads that it is compared with.
    let Loaded { per_second: without, messages, seconds, .. } =
        load(NodeSetup::default(), duration).await?;
    let loaded = load(NodeSetup::default().sealing_soon(), duration).await?;
    let lasting =
        loaded.messages / (loaded.seconds + loaded.catch_up().await?) / (messages / seconds);
    Ok([
        (WITHOUT, without),
        (BURST, burst),
        (BURST_RATIO, burst / without),
        (BURST_SEALED, burst_sealed),
        (SUSTAINED, loaded.per_second),
        (SUSTAINED_SEALED, loaded.percent_sealed),
        (LASTING, lasting),
    ])
}

/// A cluster whose load has just ended.
struct Loaded {
    nodes: Nodes,
    /// After the warm-up, in which nothing is sealed.
    per_second: f64,
    /// Including the warm-up.
    seconds: f64,
    messages: f64,
    percent_sealed: f64,
}

async fn load(setup: NodeSetup, duration: Duration) -> anyhow::Result<Loaded> {
    let mut nodes = Nodes::start_at(vec![setup; NODES], SHARDS).await?;
    let fleet = nodes.fleet(DEVICES);
    nodes.admin().create_devices(&fleet, 0..100).await?;
    let plan = |duration| closed::Plan {
        payload: Payload::WithTime,
        warm_up: Duration::ZERO,
        ..closed::Plan::new(Kind::Telemetry, 100, 16, duration)
    };
    let warm_up = closed::run(&fleet, &plan(WARM_UP)).await?;
    let report = closed::run(&fleet, &plan(duration)).await?;
    ensure!(report.failed_connections == 0 && report.unanswered == 0, "{report}");
    nodes.check_alive()?;
    let messages = (warm_up.acked + report.acked) as f64;
    let percent_sealed = 100.0 * counter(&nodes, 0, SEALED_MESSAGES).await? / messages;
    let (per_second, seconds) = (report.per_second, (WARM_UP + duration).as_secs_f64());
    Ok(Loaded { nodes, per_second, seconds, messages, percent_sealed })
}

impl Loaded {
    /// The seconds that the nodes need to seal the rest. Sealing that falls behind would look cheap without them.
    ///
    /// The nodes also wait for the last segment's period to end, so this counts their CPU time, spread over the cores.
    async fn catch_up(&self) -> anyhow::Result<f64> {
        let before = self.nodes.usage()?.cpu;
        for node in 0..NODES {
            until_ok("all messages are sealed", PATIENCE, async || {
                sleep(POLL_EVERY).await;
                let sealed = counter(&self.nodes, node, SEALED_MESSAGES).await?;
                ensure!(sealed >= self.messages, "{sealed} of {} are", self.messages);
                Ok(())
            })
            .await?;
        }
        let threads = std::thread::available_parallelism()?.get().min(NODES);
        Ok(self.nodes.usage()?.cpu.saturating_sub(before).as_secs_f64() / threads as f64)
    }
}

pub(super) async fn counter(nodes: &Nodes, node: usize, name: &str) -> anyhow::Result<f64> {
    Ok(metric(&http::get(nodes.http()[node], "/metrics").await?, name).unwrap_or_default())
}
