//! Starts the clusters of the benchmark, and measures idle clusters, restarts and failovers.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::ensure;
use drover_core::ids::ShardCount;
use tokio::time::sleep;

use super::figures::System;
use super::{Row, Sitting};
use crate::fleet::Fleet;
use crate::kill::plan::Plan;
use crate::load::{Kind, closed, idle, open};
use crate::nodes::status::groups;
use crate::nodes::{Nodes, Shape};
use crate::peers::until_ok;
use crate::process::disk_bytes;
use crate::{http, kill};

/// Every row uses a new cluster's default, and leaves the Raft groups to the hub unless it measures them.
pub(super) const SHARDS: u32 = ShardCount::DEFAULT.get();
/// The metrics of idle nodes, each with the shards and the groups of its cluster.
pub(super) const IDLE_CPU: [(&str, u32, Option<u32>); 3] = [
    ("% of a core a node, defaults", SHARDS, None),
    ("% of a core a node, 16 groups", SHARDS, Some(16)),
    ("% of a core a node, 256 groups", 256, Some(256)),
];
pub(super) const DEVICES: &str = "bench-{n}";
/// Time for caches and compactions to settle before memory or idle CPU is read.
pub(super) const SETTLE: Duration = Duration::from_secs(5);
pub(super) const RESTART_TIMEOUT: Duration = Duration::from_mins(2);
/// Messages a second at which the CPU per message is compared. Half of what a busy machine manages, so every run reaches it.
const GROWTH_RATE: u32 = 2_000;
/// Time for a new cluster to spread its leaders.
const SPREAD_MAX: Duration = Duration::from_secs(30);
pub(super) const ACTORS: &str = "drover_actors_active_devices";
const PASSIVATED_MAX: Duration = Duration::from_secs(90);
/// The node that is killed and started again.
pub(super) const RESTARTED: usize = 2;

pub(super) async fn all(sitting: &mut Sitting) {
    let stored = [Row::Offline, Row::Restart, Row::Growth];
    if sitting.options.wants(Row::Idle) {
        for (by_tls, part) in [(false, "idle devices, plain"), (true, "idle devices, TLS")] {
            let result = memory(sitting, by_tls).await;
            sitting.note(part, result);
        }
    }
    if sitting.options.wants_any(&stored) {
        let result = much(sitting).await;
        sitting.note("Drover with much to keep", result);
    }
    for (metric, shards, groups) in IDLE_CPU {
        if sitting.options.wants(Row::IdleCpu) {
            let result = idle_cpu(sitting, &Shape { nodes: 3, shards, groups }, metric).await;
            sitting.note(metric, result);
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

/// Measures what many devices and messages cost in memory, disk and CPU, and how fast a node restarts with them.
async fn much(sitting: &mut Sitting) -> anyhow::Result<()> {
    let (mut nodes, fleet) = start(3, SHARDS).await?;
    let devices = sitting.options.scaled(100_000);
    let messages = sitting.options.scaled(1_000_000);
    nodes.admin().create_devices(&fleet, 0..100).await?;
    let few = cpu_per_message(sitting, &nodes, &fleet, 100).await?;
    let before = rss_of_restarted(&mut nodes).await?;
    nodes.admin().create_devices(&fleet, 100..devices).await?;
    let grown = rss_of_restarted(&mut nodes).await? - before;
    sitting.add(Row::Offline, System::Drover3, "bytes a device", vec![grown / devices as f64]);
    let many = cpu_per_message(sitting, &nodes, &fleet, 1_000).await?;
    let empty = disk_bytes(nodes.folder()).await?;
    fill(&fleet, messages).await?;
    sleep(SETTLE).await;
    let disk = disk_bytes(nodes.folder()).await?.saturating_sub(empty);
    let full = cpu_per_message(sitting, &nodes, &fleet, 100).await?;
    let drover = System::Drover3;
    sitting.add(Row::Growth, drover, "CPU us a message, 100 devices", vec![few]);
    sitting.add(Row::Growth, drover, "CPU us a message, 1,000 of 100,000 devices", vec![many]);
    sitting.add(Row::Growth, drover, "CPU us a message, after 1,000,000 messages", vec![full]);
    let per_message = disk as f64 / messages as f64 / nodes.count() as f64;
    sitting.add(Row::Growth, drover, "bytes of disk a message and replica", vec![per_message]);
    nodes.kill(RESTARTED).await?;
    nodes.restart(RESTARTED)?;
    let ready = nodes.until_answers(RESTARTED, RESTART_TIMEOUT).await?;
    sitting.add(Row::Restart, drover, "s until ready", vec![ready.as_secs_f64()]);
    nodes.check_alive()
}

/// Memory of a node that has just restarted and has no connections: what it keeps for each registered device, without caches
/// that fill with use.
async fn rss_of_restarted(nodes: &mut Nodes) -> anyhow::Result<f64> {
    rss_of_restarted_with(nodes, Vec::new()).await
}

/// The same with additional environment variables.
pub(super) async fn rss_of_restarted_with(
    nodes: &mut Nodes,
    environment: Vec<(String, String)>,
) -> anyhow::Result<f64> {
    nodes.kill(RESTARTED).await?;
    nodes.restart_with(RESTARTED, environment)?;
    nodes.until_answers(RESTARTED, RESTART_TIMEOUT).await?;
    sleep(SETTLE * 3).await;
    Ok(nodes.usage_of(RESTARTED)?.rss_bytes as f64)
}

async fn cpu_per_message(
    sitting: &Sitting,
    nodes: &Nodes,
    fleet: &Fleet,
    connections: usize,
) -> anyhow::Result<f64> {
    let warm_up = Duration::ZERO;
    let plan =
        open::Plan::new(Kind::Telemetry, connections, GROWTH_RATE, sitting.options.duration());
    let before = nodes.usage()?.cpu;
    let report = open::run(fleet, &open::Plan { warm_up, ..plan }).await?;
    ensure!(report.unanswered == 0 && report.failed_connections == 0, "{report}");
    Ok(nodes.usage()?.cpu.saturating_sub(before).as_secs_f64() * 1e6 / report.acked as f64)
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

async fn idle_cpu(
    sitting: &mut Sitting,
    shape: &Shape,
    metric: &'static str,
) -> anyhow::Result<()> {
    let mut nodes = Nodes::start(shape).await?;
    sleep(SETTLE * 2).await;
    let seconds = if sitting.options.quick { 5.0 } else { 15.0 };
    let cpu = |node| anyhow::Ok(nodes.usage_of(node)?.cpu);
    let before = (0..3).map(cpu).collect::<Result<Vec<_>, _>>()?;
    sleep(Duration::from_secs_f64(seconds)).await;
    let shares = (0..3).zip(before).map(|(node, before)| {
        Ok(100.0 * nodes.usage_of(node)?.cpu.saturating_sub(before).as_secs_f64() / seconds)
    });
    let shares = shares.collect::<anyhow::Result<Vec<f64>>>()?;
    sitting.add(Row::IdleCpu, System::Drover3, metric, shares);
    nodes.check_alive()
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
