//! Measures the reconnect of ten thousand devices after a node dies, and twenty thousand devices that publish as fast as they can.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use tokio::task::JoinSet;
use tokio::time::{Instant, interval, sleep, timeout};

use super::figures::System;
use super::hub::{SETTLE, SHARDS, start, until_spread};
use super::{Row, Sitting};
use crate::fleet::Fleet;
use crate::load::report::Tally;
use crate::load::{Kind, Report, closed, herd, idle};
use crate::mqtt::link::Link;
use crate::nodes::{Nodes, status};
use crate::process::{file_limit, raise_file_limit};

const DEVICES: &str = "bench-{n}";
const HERD: usize = 10_000;
const CROWD: usize = 20_000;
/// Makes the run long enough for each connection to send many messages.
const CROWD_TIMES: u32 = 4;
/// The node that is killed.
const KILLED: usize = 2;
/// Devices that need longer to reconnect fail the measurement.
const BACK_MAX: Duration = Duration::from_mins(3);
/// Open files that a process needs in addition to one per device.
const FILES_BESIDE: u64 = 1_000;
const FILES: u32 = 65_536;
const MIB: f64 = 1024.0 * 1024.0;
const SAMPLE: Duration = Duration::from_millis(100);

pub(super) async fn all(sitting: &mut Sitting) {
    if sitting.options.wants(Row::Herd) {
        let result = stampede(sitting).await;
        sitting.note("herd", result);
    }
    if sitting.options.wants(Row::Overload) {
        let result = overload(sitting).await;
        sitting.note("overload", result);
    }
}

/// Every device publishes again as soon as it gets its acknowledgement. No connection should be lost and no leader should change.
async fn overload(sitting: &mut Sitting) -> anyhow::Result<()> {
    // The limit on open files may allow fewer connections. The table shows how many there were.
    raise_file_limit(FILES).await?;
    let files = usize::try_from(file_limit()?.saturating_sub(FILES_BESIDE))?;
    let count = sitting.options.scaled(CROWD).min(files);
    let (mut nodes, fleet) = start(3, SHARDS).await?;
    nodes.admin().create_devices(&fleet, 0..count).await?;
    let terms = async || anyhow::Ok(status::terms(&nodes.admin().status().await?));
    let duration = sitting.options.duration() * CROWD_TIMES;
    let plan = closed::Plan::new(Kind::Telemetry, count, 1, duration);
    until_spread(&nodes).await?;
    let before: u64 = terms().await?;
    let report = closed::run(&fleet, &plan).await?;
    let after: u64 = terms().await?;
    tracing::info!(%report, "the crowd has gone");
    let drover = System::Drover3;
    sitting.add(Row::Overload, drover, "connections", vec![count as f64]);
    sitting.add(Row::Overload, drover, "a second", vec![report.per_second]);
    sitting.add(Row::Overload, drover, "p99 ms", vec![report.p99_ms]);
    sitting.add(Row::Overload, drover, "leader changes", vec![(after - before) as f64]);
    let lost = report.failed_connections as f64 + report.unanswered as f64;
    sitting.add(Row::Overload, drover, "connections lost or without an answer", vec![lost]);
    nodes.check_alive()
}

/// Connects all devices to one node by TLS and kills it. All reconnect to the two others at once.
async fn stampede(sitting: &mut Sitting) -> anyhow::Result<()> {
    let count = sitting.options.scaled(HERD);
    check_files(count).await?;
    let (mut nodes, _) = start(3, SHARDS).await?;
    let fleet = nodes.fleet_tls(DEVICES)?;
    nodes.admin().create_devices(&fleet, 0..count).await?;
    let there = Fleet { addresses: vec![fleet.addresses[KILLED]], ..fleet.clone() };
    let (links, _) = idle::connect(&there, 0..count).await?;
    sleep(SETTLE).await;
    let before = survivors(&nodes)?;
    let mut elsewhere = fleet;
    elsewhere.addresses.remove(KILLED);
    let mut coming = coming_back(links, &Arc::new(elsewhere));
    let begin = Instant::now();
    nodes.kill(KILLED).await?;
    let (report, peak) = timeout(BACK_MAX, all_back(&mut coming, &nodes, begin))
        .await
        .with_context(|| format!("{} of {count} are not back in {BACK_MAX:?}", coming.len()))??;
    tracing::info!(%report, "all are back");
    let grown = peak.iter().zip(&before).map(|(peak, before)| peak.saturating_sub(*before));
    let drover = System::Drover3;
    sitting.add(Row::Herd, drover, "devices", vec![count as f64]);
    sitting.add(Row::Herd, drover, "s until all are back", vec![report.seconds]);
    sitting.add(Row::Herd, drover, "connect by TLS, p50 ms", vec![report.p50_ms]);
    sitting.add(Row::Herd, drover, "connect by TLS, p99 ms", vec![report.p99_ms]);
    let largest = peak.iter().copied().max().unwrap_or_default() as f64;
    sitting.add(Row::Herd, drover, "MiB of the larger node at its peak", vec![largest / MIB]);
    let each = grown.sum::<u64>() as f64 / 1024.0 / count as f64;
    sitting.add(Row::Herd, drover, "KB a device at the peak", vec![each]);
    nodes.check_alive()
}

/// Raises the limit on open files, which nodes inherit from this process.
async fn check_files(count: usize) -> anyhow::Result<()> {
    raise_file_limit(FILES).await?;
    let (limit, needed) = (file_limit()?, count as u64 + FILES_BESIDE);
    ensure!(
        limit >= needed,
        "{count} devices need {needed} open files, and this user may hold {limit}: raise `ulimit -Hn`"
    );
    Ok(())
}

/// Each device reconnects as soon as its connection has ended.
fn coming_back(links: Vec<(usize, Link)>, fleet: &Arc<Fleet>) -> JoinSet<(Duration, Link)> {
    let mut coming = JoinSet::new();
    for (number, mut link) in links {
        let fleet = Arc::clone(fleet);
        coming.spawn(async move {
            // Drop everything that arrives before the connection ends.
            while link.fill().await.is_ok() {
                link.shrink();
            }
            drop(link);
            let (latency, mut link) = herd::come_back(&fleet, number).await;
            link.shrink();
            (latency, link)
        });
    }
    coming
}

/// Waits until all devices have reconnected. Returns the latency of the connects and the peak memory of each surviving node.
async fn all_back(
    coming: &mut JoinSet<(Duration, Link)>,
    nodes: &Nodes,
    begin: Instant,
) -> anyhow::Result<(Report, Vec<u64>)> {
    let (mut tally, mut links) = (Tally::new(), Vec::new());
    let (mut peak, mut samples) = (survivors(nodes)?, interval(SAMPLE));
    loop {
        tokio::select! {
            joined = coming.join_next() => {
                let Some(joined) = joined else { break };
                let (latency, link) = joined.context("a device's task panicked")?;
                tally.record(latency);
                // Keep the connections open until all devices have theirs.
                links.push(link);
            }
            _ = samples.tick() => note_peak(&mut peak, &survivors(nodes)?),
        }
    }
    let elapsed = begin.elapsed();
    note_peak(&mut peak, &survivors(nodes)?);
    Ok((tally.report(elapsed, Vec::new()), peak))
}

fn note_peak(peak: &mut [u64], now: &[u64]) {
    for (peak, now) in peak.iter_mut().zip(now) {
        *peak = (*peak).max(*now);
    }
}

/// Memory of each node that was not killed.
fn survivors(nodes: &Nodes) -> anyhow::Result<Vec<u64>> {
    let others = (0..nodes.count()).filter(|node| *node != KILLED);
    others.map(|node| Ok(nodes.usage_of(node)?.rss_bytes)).collect()
}
