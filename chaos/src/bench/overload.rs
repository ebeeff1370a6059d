//! Offers a cluster a multiple of its capacity, and measures what it still acknowledges.
//!
//! A part of the fleet connects first. The CPU quota of the nodes falls until they just serve that part, so its offer is their
//! capacity. Then the whole fleet gets that quota.

use std::fmt;
use std::path::PathBuf;
use std::time::{Duration, UNIX_EPOCH};

use anyhow::Context as _;
use clap::{Args, ValueEnum, value_parser};
use drover_proto::admin::ListDevicesRequest;
use tokio::time::{Instant, sleep_until, timeout_at};

use super::hub::{SHARDS, until_spread};
use super::incidents::Incidents;
use super::input;
use super::site::{Disturbance, MORTAL, Site};
use crate::cgroup::Quotas;
use crate::load::field::{Habits, Resends};
use crate::load::payload;
use crate::nodes::Nodes;
use crate::nodes::backend::Backend;

const NODES: usize = 3;
const EVERY: Duration = Duration::from_secs(12);
/// Each quota of the search is this share of the one before.
const STEP: f64 = 0.85;
const FIRST_MINUTE: Duration = Duration::from_mins(1);
const QUERY_PAUSE: Duration = Duration::from_secs(5);

#[derive(Debug, Clone, Args)]
pub struct Options {
    /// Each sends every 12 s, and gives a connection up after 20 s without an answer.
    #[arg(long, default_value_t = 24_000, value_parser = value_parser!(u32).range(100..=1_000_000))]
    devices: u32,
    /// The offer, as a multiple of the capacity.
    #[arg(long, default_value_t = 2, value_parser = value_parser!(u32).range(1..=10))]
    times: u32,
    #[arg(long, value_enum, default_value = "mqtt")]
    over: Protocol,
    /// How long the overload lasts after its first minute.
    #[arg(long, default_value = "5m", value_parser = humantime::parse_duration)]
    time: Duration,
    /// Skip the search, and use the cores of a node that an earlier run has found.
    #[arg(long, value_name = "CORES")]
    quota: Option<f64>,
    /// Copy the logs of the nodes into this folder.
    #[arg(long)]
    logs: Option<PathBuf>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Protocol {
    Mqtt,
    Tls,
    Https,
}

#[derive(Debug)]
pub struct Report {
    cores_of_a_node: f64,
    /// In messages a second.
    capacity: f64,
    acknowledged: f64,
    slowest_query_s: f64,
    normal_after_s: f64,
    /// How much later than usual the devices that died after the first minute were reported.
    dead_delay: Duration,
    /// The wills and the alarms on silence of all other devices.
    wills: usize,
    alarms: usize,
    incidents: String,
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { cores_of_a_node: cores, capacity, acknowledged, wills, alarms, .. } = self;
        let share = acknowledged / capacity;
        writeln!(f, "capacity: {capacity:.0} messages a second, with {cores:.3} cores a node")?;
        writeln!(f, "acknowledged: {acknowledged:.0} a second, {share:.2} times the capacity")?;
        writeln!(f, "slowest query: {:.1} s", self.slowest_query_s)?;
        writeln!(f, "normal after the CPU returned: {} s", self.normal_after_s)?;
        writeln!(f, "dead devices reported: {} s later than usual", self.dead_delay.as_secs())?;
        writeln!(f, "false wills: {wills}; devices with a false alarm: {alarms}")?;
        write!(f, "{}", self.incidents)
    }
}

pub async fn measure(options: &Options) -> anyhow::Result<Report> {
    let quotas = Quotas::create(NODES)?;
    let report = Box::pin(run(options, &quotas)).await;
    quotas.remove().await?;
    report
}

async fn run(options: &Options, quotas: &Quotas) -> anyhow::Result<Report> {
    let setups = (0..NODES).map(|node| quotas.setup(node)).collect();
    let nodes = Nodes::start_at(setups, SHARDS).await?;
    until_spread(&nodes).await?;
    let mut site = Site::open(nodes, &input::ten_rules(), options.over == Protocol::Tls).await?;
    let by_https = options.over == Protocol::Https;
    let resends = if by_https { Resends::ByHttps } else { Resends::Unacknowledged };
    site.habits = Habits { every: EVERY, resends };
    site.alarm_on_silence().await?;
    site.grow_to((options.devices / options.times) as usize).await?;
    let capacity = site.offer();
    let cores = match options.quota {
        Some(cores) => cores,
        None => least_quota(&mut site, quotas).await?,
    };
    let mortal = site.start_mortal().await?;
    site.grow_to(options.devices as usize).await?;

    let mut incidents = Incidents::default();
    incidents.look(&site.nodes).await;
    let backends = site.nodes.admin().backends();
    quotas.set(cores)?;
    site.endure(&format!("each node has {cores:.3} cores"), FIRST_MINUTE).await?;
    drop(mortal);
    let died = UNIX_EPOCH + Duration::from_millis(payload::now().get());
    let lasting = site.endure("the overload lasts", options.time);
    let (acknowledged, slowest_query_s) = tokio::join!(lasting, query(&backends, options.time));
    let recovery = site.recover(Disturbance::Relieved(quotas)).await?;
    incidents.look(&site.nodes).await;
    if let Some(folder) = &options.logs {
        std::fs::create_dir_all(folder)?;
        site.nodes.copy_logs(folder)?;
    }
    Ok(Report {
        cores_of_a_node: cores,
        capacity,
        acknowledged: acknowledged?,
        slowest_query_s,
        normal_after_s: recovery.seconds,
        dead_delay: site.delay_of_alarms(died).await?,
        wills: site.wills().await?.iter().filter(|will| !MORTAL.contains(&will.device)).count(),
        alarms: site.false_alarms().await?,
        incidents: incidents.to_string(),
    })
}

/// The fewest cores with which the nodes keep the present devices normal. It leaves the nodes without a quota.
async fn least_quota(site: &mut Site, quotas: &Quotas) -> anyhow::Result<f64> {
    let calm = site.watch("the hub is calm").await?.into_iter().fold(0.0, f64::max);
    let (mut cores, mut enough) = (calm, None);
    loop {
        quotas.set(cores)?;
        if site.cores_if_normal(&format!("each node has {cores:.3} cores")).await?.is_none() {
            quotas.lift()?;
            return enough.context("the nodes need more than when they were calm: pass --quota");
        }
        (cores, enough) = (cores * STEP, Some(cores));
    }
}

/// Asks one node after the other for a page of devices. Returns the longest time in seconds, which is infinite after a failure.
async fn query(backends: &[Backend], time: Duration) -> f64 {
    let (end, mut slowest) = (Instant::now() + time, 0.0_f64);
    for backend in backends.iter().cycle().take_while(|_| Instant::now() + QUERY_PAUSE < end) {
        let (mut devices, begun) = (backend.devices.clone(), Instant::now());
        let answer = timeout_at(end, devices.list_devices(ListDevicesRequest::default())).await;
        let is_answered = answer.is_ok_and(|it| it.is_ok());
        slowest =
            slowest.max(if is_answered { begun.elapsed().as_secs_f64() } else { f64::INFINITY });
        sleep_until(begun + QUERY_PAUSE).await;
    }
    slowest
}
