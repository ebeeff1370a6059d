//! Runs a large fleet for an hour, with rules, a route and sealing, and checks that memory, disk and latency level off.
//!
//! The disk can level off only if retention deletes messages during the run. So they are kept for a quarter of it, and the nodes
//! seal correspondingly early. [`samples`] records the run, and [`incidents`] explains lost connections. Both are printed as the
//! run goes, so that an interrupted one is still useful.

mod incidents;
mod samples;

use std::net::Ipv4Addr;
use std::path::Path;
use std::time::Duration;

use anyhow::ensure;
use futures::future::try_join_all;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep, sleep_until};

use super::figures::System;
use super::hub::{DEVICES, SHARDS};
use super::sealing::counter;
use super::{Options, Row, Sitting, input};
use crate::fleet::Fleet;
use crate::load::paced::Paced;
use crate::nodes::status::groups;
use crate::nodes::{NodeSetup, Nodes};
use crate::peers::until_ok;
use crate::process::{disk_bytes, file_limit};
use crate::receiver::Receiver;
use incidents::Incidents;
use samples::{Sample, Samples};

pub(super) const GROWN: [&str; 3] =
    ["memory, last quarter to third", "disk, last quarter to third", "p99, last quarter to third"];
pub(super) const BEHIND: &str = "last quarter: s of backlog, rules or route";
pub(super) const LOST: &str = "connections lost";

const REGISTERED: usize = 1_000_000;
const EVERY: Duration = Duration::from_mins(1);
const SAMPLES: u32 = 120;
/// With a shorter retention, the nodes could not seal a message before they delete it.
const AGE_MIN: Duration = Duration::from_mins(1);
/// Below the default of `limits.connections`.
const CONNECTIONS_PER_NODE: usize = 45_000;
/// Open files that a node needs besides those for devices, if it allows this few handshakes.
const FILES_BESIDE: usize = 3_000;
const HANDSHAKES: &str = "1000";
/// Clients that register devices. Each has several calls in flight.
const REGISTRARS: usize = 4;
const PATIENCE: Duration = Duration::from_mins(20);
const LOOK: Duration = Duration::from_secs(1);
/// How often to print the progress while devices connect.
const REPORT: Duration = Duration::from_secs(10);
/// The logs also name each election and hand-over, and each loss of contact.
const LOG: &str =
    "warn,rumqttd=off,drover_cluster::raft=info,drover_cluster::controllers::leader_balance=info";
const RULE: (&str, &str) = ("rule", "rule-0");
const ROUTE: (&str, &str) = ("route", "all");
const MB: f64 = 1e6;

pub(super) async fn all(sitting: &mut Sitting) {
    if sitting.options.wants(Row::Soak) {
        let result = soak(sitting).await;
        sitting.note("soak", result);
    }
}

async fn soak(sitting: &mut Sitting) -> anyhow::Result<()> {
    let options = sitting.options.clone();
    let length = Duration::from_mins(options.minutes.into());
    let connected = options.scaled(options.connected as usize);
    std::fs::create_dir_all(&options.samples)?;
    let mut nodes = start(connected, length).await?;
    // This status accepts a batch, and the receiver does not keep its events.
    let receiver = Receiver::start(Ipv4Addr::LOCALHOST.into(), 0).await?;
    receiver.judge_by(|_| 204);
    define(&nodes, &options, &receiver).await?;
    let measured = measure(sitting, &mut nodes, connected, length).await;
    nodes.copy_logs(&options.samples)?;
    measured
}

/// Starts three nodes, or more if the limit on open files requires it.
async fn start(connected: usize, length: Duration) -> anyhow::Result<Nodes> {
    let room = usize::try_from(file_limit()?)?.saturating_sub(FILES_BESIDE);
    let count = connected.div_ceil(room.clamp(1, CONNECTIONS_PER_NODE)).max(3);
    ensure!(
        count <= 9,
        "{connected} devices would need {count} nodes: raise `ulimit -Hn`, or lower --connected"
    );
    let environment = vec![
        ("DROVER_RETENTION__AGE".to_owned(), format!("{}s", (length / 4).max(AGE_MIN).as_secs())),
        ("DROVER_LIMITS__HANDSHAKES".to_owned(), HANDSHAKES.to_owned()),
        ("DROVER_LOG__FILTER".to_owned(), LOG.to_owned()),
    ];
    Nodes::start_at(vec![NodeSetup { environment, ..NodeSetup::default() }; count], SHARDS).await
}

/// Comes before the devices, because each new rule makes the shards look at all of theirs.
async fn define(nodes: &Nodes, options: &Options, receiver: &Receiver) -> anyhow::Result<()> {
    let rules: Vec<Value> = if options.all_rules {
        input::rules("tags.kind = 'sensor'").collect()
    } else {
        input::rules_by_site().collect()
    };
    for (number, rule) in rules.iter().enumerate() {
        nodes.admin().define("rule", &format!("rule-{number}"), &rule.to_string()).await?;
    }
    let route = json!({ "source": "telemetry", "url": receiver.url("events") });
    nodes.admin().define(ROUTE.0, ROUTE.1, &route.to_string()).await
}

async fn measure(
    sitting: &mut Sitting,
    nodes: &mut Nodes,
    connected: usize,
    length: Duration,
) -> anyhow::Result<()> {
    let (options, fleet) = (sitting.options.clone(), nodes.fleet(DEVICES));
    let mut add = |metric: &'static str, value: f64| {
        eprintln!("soak: {metric}: {value:.2}");
        sitting.add(Row::Soak, System::Drover3, metric, vec![value]);
    };
    let registered = options.scaled(REGISTERED);
    add("nodes", nodes.count() as f64);
    add("devices registered", registered as f64);
    add("devices connected", connected as f64);
    add("start: MB of memory, without devices", nodes.usage()?.rss_bytes as f64 / MB);

    let begun = Instant::now();
    register(nodes, &fleet, connected, registered).await?;
    add("start: s to register", begun.elapsed().as_secs_f64());
    add("start: MB of memory, registered", nodes.usage()?.rss_bytes as f64 / MB);
    add("start: MB of disk, registered", disk_bytes(nodes.folder()).await? as f64 / MB);

    let (mut incidents, mut load) = (Incidents::default(), Paced::default());
    incidents.look(nodes, &load.take()).await;
    let begun = Instant::now();
    load.add_in_children(&fleet, 0..connected, EVERY)?;
    let lost_before = until_connected(nodes, &load, connected, &mut incidents).await? as f64;
    add("start: s to connect", begun.elapsed().as_secs_f64());
    add("start: MB of memory, connected", nodes.usage()?.rss_bytes as f64 / MB);
    add("start: leader changes while connecting", incidents.leader_changes as f64);

    let samples = watch(nodes, &load, length, &options.samples, &mut incidents).await?;
    add("leader changes, in all", incidents.leader_changes as f64);
    add(LOST, lost_before + samples.sum(|sample| sample.lost));
    let levels: [fn(&Sample) -> f64; 3] = [|it| it.memory_mb, |it| it.disk_mb, |it| it.p99_ms];
    for (metric, level) in GROWN.into_iter().zip(levels) {
        add(metric, samples.quarter(4, level) / samples.quarter(3, level));
    }
    let last = |value: fn(&Sample) -> f64| samples.quarter(4, value);
    add("last quarter: a second", last(|it| it.per_second));
    add("last quarter: p50 ms", last(|it| it.p50_ms));
    add("last quarter: p99 ms", last(|it| it.p99_ms));
    add("last quarter: MB of memory, all nodes", last(|it| it.memory_mb));
    add("last quarter: MB of disk, all nodes", last(|it| it.disk_mb));
    add("last quarter: cores, all nodes", last(|it| it.cores));
    add(BEHIND, last(|it| it.backlog) / last(|it| it.per_second));
    add("groups at the end", groups(&nodes.admin().status().await?).count() as f64);
    for (metric, name) in [
        ("messages that rules have read", "drover_rules_read_messages_total"),
        ("decisions of rules", "drover_rules_decisions_total"),
        ("messages that the route has sent", "drover_consumers_sent_messages_total"),
        ("messages and events sealed, all replicas", "drover_storage_sealed_messages_total"),
    ] {
        let counts =
            try_join_all((0..nodes.count()).map(|node| counter(nodes, node, name))).await?;
        add(metric, counts.iter().sum());
    }
    sitting.figures.plot = Some(samples.svg()?);
    Ok(())
}

/// Registers the devices and waits until the rules have seen them. Only those that will connect have tags, so rules concern no others.
async fn register(
    nodes: &Nodes,
    fleet: &Fleet,
    connected: usize,
    registered: usize,
) -> anyhow::Result<()> {
    let twins: [fn(usize) -> (String, String); 2] = [input::twin, |_| Default::default()];
    for (numbers, twin) in [0..connected, connected..registered].into_iter().zip(twins) {
        let (end, share) = (numbers.end, numbers.len().div_ceil(REGISTRARS).max(1));
        let parts = numbers.step_by(share).map(|first| first..end.min(first + share));
        try_join_all(parts.map(|part| nodes.admin().create_with_twins(fleet, part, twin))).await?;
    }
    eprintln!("soak: the devices are registered, and the rules are reading them");
    until_ok("the rules have seen all devices", PATIENCE, async || {
        sleep(LOOK).await;
        let left = backlog(nodes, RULE).await?;
        ensure!(left == 0, "{left} events are left");
        Ok(())
    })
    .await
}

/// Waits until all devices are connected. Returns how many connections were lost meanwhile.
async fn until_connected(
    nodes: &Nodes,
    load: &Paced,
    devices: usize,
    incidents: &mut Incidents,
) -> anyhow::Result<u64> {
    let (begun, mut connects, mut lost) = (Instant::now(), 0, 0);
    while connects < devices as u64 + lost {
        ensure!(begun.elapsed() < PATIENCE, "only {connects} logins have succeeded: {incidents}");
        let report = Instant::now() + REPORT;
        while connects + load.connects() < devices as u64 + lost && Instant::now() < report {
            sleep(LOOK).await;
        }
        let counts = load.take();
        (connects, lost) = (connects + counts.connects, lost + counts.lost);
        incidents.look(nodes, &counts).await;
        eprintln!("soak: {connects} logins; {incidents}");
    }
    Ok(lost)
}

async fn watch(
    nodes: &mut Nodes,
    load: &Paced,
    length: Duration,
    folder: &Path,
    incidents: &mut Incidents,
) -> anyhow::Result<Samples> {
    let (begun, mut samples) = (Instant::now(), Samples::new(folder.to_owned()));
    let (mut at, mut cpu) = (begun, nodes.usage()?.cpu);
    for number in 1..=SAMPLES {
        sleep_until(begun + length * number / SAMPLES).await;
        nodes.check_alive()?;
        let (counts, usage, now) = (load.take(), nodes.usage()?, Instant::now());
        let report = counts.report(now - at);
        // A call that fails must not end the hour: the sample has a gap instead.
        let backlogs = tokio::try_join!(backlog(nodes, RULE), backlog(nodes, ROUTE));
        let leader_changes = incidents.leader_changes;
        incidents.look(nodes, &counts).await;
        let sample = Sample {
            minute: (now - begun).as_secs_f64() / 60.0,
            per_second: report.per_second,
            p50_ms: report.p50_ms,
            p99_ms: report.p99_ms,
            memory_mb: usage.rss_bytes as f64 / MB,
            disk_mb: disk_bytes(nodes.folder()).await? as f64 / MB,
            cores: usage.cpu.saturating_sub(cpu).as_secs_f64() / report.seconds,
            backlog: backlogs.map_or(f64::NAN, |(rules, route)| rules.max(route) as f64),
            lost: counts.lost as f64,
            leader_changes: (incidents.leader_changes - leader_changes) as f64,
        };
        eprintln!("soak: {}. So far {incidents}", sample.line());
        samples.add(sample)?;
        nodes.copy_logs(folder)?;
        (at, cpu) = (now, usage.cpu);
    }
    Ok(samples)
}

/// The messages and events that a definition has not read, in all shards.
pub(super) async fn backlog(nodes: &Nodes, (kind, name): (&str, &str)) -> anyhow::Result<u64> {
    let shards = nodes.admin().progress(kind, name).await?;
    Ok(shards.iter().map(|shard| shard.end_offset.saturating_sub(shard.next_offset)).sum())
}
