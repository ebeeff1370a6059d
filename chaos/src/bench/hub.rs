//! Starts the clusters of the benchmark, and measures idle connections and failovers.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::ensure;
use drover_core::ids::ShardCount;
use tokio::time::sleep;

use super::figures::System;
use super::{Row, Sitting};
use crate::fleet::Fleet;
use crate::kill::plan::Plan;
use crate::load::{Kind, closed, idle};
use crate::nodes::status::groups;
use crate::nodes::{Nodes, Shape};
use crate::peers::until_ok;
use crate::{http, kill};

/// Every row uses a new cluster's default, and leaves the Raft groups to the hub.
pub(super) const SHARDS: u32 = ShardCount::DEFAULT.get();
pub(super) const DEVICES: &str = "bench-{n}";
/// Time for caches and compactions to settle before memory or CPU time is read.
pub(super) const SETTLE: Duration = Duration::from_secs(5);
pub(super) const RESTART_TIMEOUT: Duration = Duration::from_mins(2);
/// Time for a new cluster to spread its leaders.
const SPREAD_MAX: Duration = Duration::from_secs(30);
pub(super) const SEALED_MESSAGES: &str = "drover_storage_sealed_messages_total";
const ACTORS: &str = "drover_actors_active_devices";
const PASSIVATED_MAX: Duration = Duration::from_secs(90);

pub(super) async fn all(sitting: &mut Sitting) {
    if sitting.options.wants(Row::Idle) {
        for (by_tls, part) in [(false, "idle devices, plain"), (true, "idle devices, TLS")] {
            let result = memory(sitting, by_tls).await;
            sitting.note(part, result);
        }
    }
    if sitting.options.wants(Row::Failover) {
        let result = failover(sitting).await;
        sitting.note("failover", result);
    }
}

pub(super) async fn start(nodes: usize, shards: u32) -> anyhow::Result<(Nodes, Fleet)> {
    let nodes = Nodes::start(&Shape { nodes, shards, groups: None }).await?;
    let fleet = nodes.fleet(DEVICES);
    Ok((nodes, fleet))
}

/// Waits until the nodes lead about equally many groups. A new cluster moves its leaders first, which would disturb a measurement.
pub(super) async fn until_spread(nodes: &Nodes) -> anyhow::Result<()> {
    until_ok("the leaders are spread", SPREAD_MAX, async || {
        let status = nodes.admin().status().await?;
        let leaders: Vec<_> = groups(&status).map(|group| group.leader).collect();
        let share = leaders.len().div_ceil(nodes.count());
        let led = |node: &Option<u32>| leaders.iter().filter(|leader| *leader == node).count();
        ensure!(leaders.iter().all(|node| node.is_some() && led(node) <= share), "{leaders:?}");
        Ok(())
    })
    .await
}

/// The sum of a metric over the nodes with these HTTP listeners.
pub(super) async fn sum_of(nodes: &[SocketAddr], metric: &str) -> anyhow::Result<f64> {
    let mut sum = 0.0;
    for node in nodes {
        sum += http::metric(&http::get(*node, "/metrics").await?, metric).unwrap_or_default();
    }
    Ok(sum)
}

/// A metric of one node, or 0 if it has none.
pub(super) async fn counter(nodes: &Nodes, node: usize, name: &str) -> anyhow::Result<f64> {
    sum_of(&[nodes.http()[node]], name).await
}

/// Uses a new cluster: memory that other rows have used and freed would hide the growth.
async fn memory(sitting: &mut Sitting, by_tls: bool) -> anyhow::Result<()> {
    let (mut nodes, plain) = start(3, SHARDS).await?;
    let count = sitting.options.scaled(10_000);
    nodes.admin().create_devices(&plain, 0..count).await?;
    let (fleet, metric) = if by_tls {
        (nodes.fleet_tls(DEVICES)?, "KB a connection, TLS")
    } else {
        (plain, "KB a connection, plain")
    };
    // The actors that created the devices would hide those of the connections.
    until_ok("the actors are passivated", PASSIVATED_MAX, async || {
        let actors = sum_of(&nodes.http(), ACTORS).await?;
        ensure!(actors < 1.0, "{actors} actors");
        Ok(())
    })
    .await?;
    sleep(SETTLE * 2).await;
    let before = nodes.usage()?.rss_bytes;
    let (links, storm) = idle::connect(&fleet, 0..count).await?;
    tracing::info!(%storm, metric, "connected");
    sleep(SETTLE).await;
    let grown = nodes.usage()?.rss_bytes.saturating_sub(before);
    drop(links);
    sitting.add(Row::Idle, System::Drover3, metric, vec![grown as f64 / 1024.0 / count as f64]);
    nodes.check_alive()
}

pub(super) async fn fill(fleet: &Fleet, messages: usize) -> anyhow::Result<()> {
    let connections = 100;
    let plan = closed::Plan::new(Kind::Telemetry, connections, 64, Duration::from_mins(5));
    let requests_max = Some((messages / connections) as u64);
    let plan = closed::Plan { warm_up: Duration::ZERO, requests_max, ..plan };
    let report = closed::run(fleet, &plan).await?;
    ensure!(report.acked as usize >= messages, "only {report}");
    Ok(())
}

async fn failover(sitting: &mut Sitting) -> anyhow::Result<()> {
    let seconds = if sitting.options.quick { 30 } else { 120 };
    // Recipients break off connections themselves, so this run has none. Only MQTT devices are measured.
    let plan =
        Plan { recipients: 0, has_amqp: false, ..Plan::new(1, Duration::from_secs(seconds)) };
    let report = kill::run(&plan).await?.findings;
    let times = &report.failover;
    ensure!(times.samples > 0, "no leader was killed");
    let drover = System::Drover3;
    sitting.add(Row::Failover, drover, "p50 ms", vec![times.p50_ms as f64]);
    sitting.add(Row::Failover, drover, "p99 ms", vec![times.p99_ms as f64]);
    sitting.add(Row::Failover, drover, "max ms", vec![times.max_ms as f64]);
    sitting.add(
        Row::Failover,
        drover,
        "acknowledged and lost",
        vec![report.checked.telemetry.lost.total() as f64],
    );
    Ok(())
}
