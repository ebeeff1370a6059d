//! Measures the reconnect of ten thousand devices after a node dies.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use tokio::task::JoinSet;
use tokio::time::{Instant, interval, sleep, timeout};

use super::figures::System;
use super::hub::{DEVICES, SETTLE, SHARDS, start};
use super::{Row, Sitting};
use crate::fleet::Fleet;
use crate::load::report::Tally;
use crate::load::{Report, herd, idle};
use crate::mqtt::link::Link;
use crate::nodes::Nodes;
use crate::process::{file_limit, raise_file_limit};

const HERD: usize = 10_000;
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
