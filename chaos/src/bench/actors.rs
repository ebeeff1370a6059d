//! Measures what an actor for each of 10,000 connections costs: memory, idle CPU, throughput and the time of a failover.
//!
//! This build takes turns with the one that `--baseline` names. The speed of a shared machine drifts within a minute. So both
//! clusters run at once, and one rests while the other has a load or a kill.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use super::figures::System;
use super::hub::{ACTORS, DEVICES, RESTART_TIMEOUT, SHARDS, sum_of, until_spread};
use super::{Row, Sitting};
use crate::fleet::Fleet;
use crate::kill::failover::quantile;
use crate::load::{Kind, closed, herd, idle};
use crate::mqtt::codec::{self, Packet};
use crate::mqtt::link::Link;
use crate::nodes::status::groups;
use crate::nodes::{Nodes, Shape};
use crate::peers::until_ok;

pub(super) const KEPT: &str = "actors for each silent connection";
pub(super) const RSS: &str = "KB of RSS a device, registered and connected";
pub(super) const HEAP: &str = "KB of heap a device, registered and connected";
pub(super) const IDLE_CPU: &str = "% of a core for silent connections, all nodes";
pub(super) const RATE: &str = "messages a second, one in flight on each connection";
pub(super) const FAILOVER: &str = "ms from a kill until 99 % of the devices are served";
const STARTED: &str = "ms from a kill until all are served and have actors";
const ALLOCATED: &str = "drover_process_allocated_bytes";
const CONNECTIONS: usize = 10_000;
/// By then a build that passivates the actors of silent connections has done so.
const SILENCE: Duration = Duration::from_secs(46);
/// Idle CPU is measured for this long, while the allocator returns freed memory.
const REST: Duration = Duration::from_secs(10);
/// The timeout of an election is random, so one kill says little.
const KILLS: usize = 3;
const PATIENCE: Duration = Duration::from_mins(1);

type Samples = Vec<(&'static str, f64)>;

pub(super) async fn all(sitting: &mut Sitting) {
    if sitting.options.wants(Row::Actors) {
        let result = take_turns(sitting).await;
        sitting.note("actors", result);
    }
}

async fn take_turns(sitting: &mut Sitting) -> anyhow::Result<()> {
    let options = sitting.options.clone();
    let count = options.scaled(CONNECTIONS);
    let plan = closed::Plan::new(Kind::Telemetry, count, 1, options.duration());
    let mut systems = vec![(System::Drover3, None)];
    systems.extend(options.baseline.as_deref().map(|program| (System::Baseline, Some(program))));
    let mut runs: BTreeMap<_, Vec<f64>> = BTreeMap::new();
    let mut note = |system: System, samples: Samples| {
        tracing::info!(system = system.name(), ?samples, "a turn");
        for (metric, value) in samples {
            runs.entry((system, metric)).or_default().push(value);
        }
    };
    let mut hubs = Vec::new();
    for (system, program) in systems {
        hubs.push((system, Hub::start(program, count, &plan).await.context(system.name())?));
    }
    sleep(SILENCE).await;
    for (system, hub) in &hubs {
        note(*system, hub.at_rest(count as f64).await?);
    }
    for _ in 0..options.repeats() {
        for (system, hub) in &mut hubs {
            let report = hub.connections.run(&plan).await?;
            ensure!(report.failed_connections == 0 && report.unanswered == 0, "{report}");
            note(*system, vec![(RATE, report.per_second)]);
        }
        hubs.reverse();
    }
    let mut clusters: Vec<_> = hubs.into_iter().map(|(system, hub)| (system, hub.nodes)).collect();
    for _ in 0..KILLS {
        for (system, nodes) in &mut clusters {
            let actors = (*system != System::Baseline).then_some(count);
            note(*system, failover(nodes, count, actors).await.context(system.name())?);
            nodes.check_alive()?;
        }
        clusters.reverse();
    }
    for ((system, metric), values) in runs {
        sitting.add(Row::Actors, system, metric, values);
    }
    Ok(())
}

struct Hub {
    nodes: Nodes,
    connections: closed::Connections,
    /// Both were read before the devices existed, because their creation starts actors, too.
    empty_rss: u64,
    empty_heap: f64,
}

impl Hub {
    async fn start(
        baseline: Option<&Path>,
        count: usize,
        plan: &closed::Plan,
    ) -> anyhow::Result<Self> {
        // One group, so that a kill takes the actors of all devices.
        let shape = Shape { nodes: 3, shards: SHARDS, groups: Some(1) };
        let nodes = match baseline {
            Some(program) => Nodes::start_program(program.to_owned(), &shape).await?,
            None => Nodes::start(&shape).await?,
        };
        let (fleet, empty_rss) = (nodes.fleet(DEVICES), nodes.usage()?.rss_bytes);
        let empty_heap = sum_of(&nodes.http(), ALLOCATED).await?;
        nodes.admin().create_devices(&fleet, 0..count).await?;
        let connections = closed::Connections::open(&fleet, plan).await?;
        Ok(Self { nodes, connections, empty_rss, empty_heap })
    }

    async fn at_rest(&self, devices: f64) -> anyhow::Result<Samples> {
        let (http, cpu) = (self.nodes.http(), self.nodes.usage()?.cpu);
        sleep(REST).await;
        let usage = self.nodes.usage()?;
        Ok(vec![
            (KEPT, sum_of(&http, ACTORS).await? / devices),
            (RSS, usage.rss_bytes.saturating_sub(self.empty_rss) as f64 / 1024.0 / devices),
            (HEAP, (sum_of(&http, ALLOCATED).await? - self.empty_heap) / 1024.0 / devices),
            (IDLE_CPU, 100.0 * usage.cpu.saturating_sub(cpu).div_duration_f64(REST)),
        ])
    }
}

/// Connects all devices to the followers and kills the leader. Then each device sends a message. `actors`: how many to wait for.
async fn failover(
    nodes: &mut Nodes,
    count: usize,
    actors: Option<usize>,
) -> anyhow::Result<Samples> {
    until_spread(nodes).await?;
    let status = nodes.admin().status().await?;
    let leader = groups(&status).find_map(|group| group.leader).context("no leader")? as usize - 1;
    let (mut fleet, mut http) = (nodes.fleet(DEVICES), nodes.http());
    fleet.addresses.remove(leader);
    http.remove(leader);
    let (links, _) = idle::connect(&fleet, 0..count).await?;
    let (fleet, killed) = (Arc::new(fleet), Instant::now());
    nodes.kill(leader).await?;
    let send = |(number, link)| served(Arc::clone(&fleet), number, link, killed);
    let sending: JoinSet<_> = links.into_iter().map(send).collect();
    let sent = timeout(PATIENCE, sending.join_all()).await.context("devices are not served")?;
    let mut delays: Vec<_> = sent.iter().map(|(delay, _)| delay.as_millis() as u64).collect();
    delays.sort_unstable();
    let mut samples = vec![(FAILOVER, quantile(&delays, 99) as f64)];
    if let Some(actors) = actors {
        until_ok("each connection has an actor", PATIENCE, async || {
            let started = sum_of(&http, ACTORS).await?;
            ensure!(started >= actors as f64, "{started} actors");
            Ok(())
        })
        .await?;
        samples.push((STARTED, killed.elapsed().as_secs_f64() * 1e3));
    }
    drop(sent);
    nodes.restart(leader)?;
    nodes.until_answers(leader, RESTART_TIMEOUT).await?;
    Ok(samples)
}

/// Sends a message until it is acknowledged. A node closes the connection if the outcome is unknown.
async fn served(
    fleet: Arc<Fleet>,
    number: usize,
    mut link: Link,
    since: Instant,
) -> (Duration, Link) {
    loop {
        codec::put_publish(&mut link.out, &fleet.topic(number), Some(1), b"{}");
        if link.flush().await.is_ok() && matches!(link.next().await, Ok(Packet::PubAck { .. })) {
            return (since.elapsed(), link);
        }
        drop(link);
        link = herd::come_back(&fleet, number).await.1;
    }
}
