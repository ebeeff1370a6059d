//! Runs a hub with history, rules, the console's calls and SQL on one node with 512 MB.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use drover_cluster::storage::segments::plan::Sealing;
use drover_core::readings::rollup::HOUR_MS;
use drover_proto::admin::{
    FollowRequest, ListAlarmsRequest, ListLatestReadingsRequest, QueryDevicesRequest, TailRequest,
    UpdateTwinRequest, WatchDevicesRequest,
};
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::history::History;
use super::traffic::{Traffic, id};
use super::{SCAN, ask};
use crate::aged::{READING, chart};
use crate::bench::cgroup::Cgroup;
use crate::bench::figures::System;
use crate::bench::hub::DEVICES;
use crate::bench::sealing::counter;
use crate::bench::{Row, Sitting, input};
use crate::load::Payload;
use crate::load::paced::Paced;
use crate::nodes::NodeSetup;
use crate::nodes::backend::Backend;

const KILLS: &str = "512 MB: OOM kills";
const FAILED: &str = "512 MB: failed calls";
const LOST: &str = "512 MB: connections lost";
pub(in crate::bench) const FAULTS: [&str; 3] = [KILLS, FAILED, LOST];

const LIMIT_BYTES: u64 = 512_000_000;
/// The default of `storage.cache` under this limit. The history has the files that such a node writes.
const CACHE_BYTES: u64 = 16 << 20;
const SENSORS: usize = 1_000;
const HOURS_MAX: u16 = 24;
/// 80 seconds by default.
const LENGTH_TIMES: u32 = 10;
const SECOND: Duration = Duration::from_secs(1);
const CALL_TIMEOUT: Duration = Duration::from_secs(90);

pub(in crate::bench) async fn all(sitting: &mut Sitting) {
    if sitting.options.wants(Row::Small) {
        let result = measure(sitting).await;
        sitting.note("small", result);
    }
}

async fn measure(sitting: &mut Sitting) -> anyhow::Result<()> {
    let cgroup =
        Cgroup::create(LIMIT_BYTES).context("cannot create a cgroup with a memory limit")?;
    let worked = Box::pin(work(sitting, &cgroup)).await;
    let (kills, peak) = (cgroup.oom_kills(), cgroup.peak_bytes());
    let removed = cgroup.remove().await;
    let mut add =
        |metric, value: f64| sitting.add(Row::Small, System::Drover1, metric, vec![value]);
    // A run that has broken off does not show that the memory suffices.
    let kills = kills?;
    if worked.is_ok() || kills > 0 {
        add(KILLS, kills as f64);
        add("peak MB, with the page cache", peak? as f64 / 1e6);
    }
    worked.and(removed)
}

async fn start(traffic: Traffic, cgroup: &Cgroup) -> anyhow::Result<History> {
    let setup = NodeSetup { wrapper: cgroup.wrapper(), ..NodeSetup::default() }.sealing_soon();
    // This node would cut each unsealed hour into 720 segments a shard, and seal no new message until then.
    let traffic = Traffic { sealing: Sealing::for_cache(CACHE_BYTES), seals_rest: true, ..traffic };
    let mut history = History::start_at(setup, traffic).await?;
    for number in 0..traffic.devices {
        let (tags, desired) = input::twin(number);
        let patch =
            UpdateTwinRequest { device_id: id(number), tags, desired, ..Default::default() };
        history.backend.twins.patch_twin(patch).await?;
    }
    for (number, rule) in input::ten_rules().iter().enumerate() {
        history.nodes.admin().define("rule", &format!("rule-{number}"), &rule.to_string()).await?;
    }
    Ok(history)
}

async fn work(sitting: &mut Sitting, cgroup: &Cgroup) -> anyhow::Result<()> {
    let options = sitting.options.clone();
    let mut add =
        |metric, value: f64| sitting.add(Row::Small, System::Drover1, metric, vec![value]);
    let (count, length) = (options.scaled(SENSORS), options.duration() * LENGTH_TIMES);
    let traffic = Traffic::sealed(count, options.hours.min(HOURS_MAX).into());
    let History { mut nodes, backend, .. } = start(traffic, cgroup).await?;
    let analyst = nodes.admin().with_policy("serviceRead").await?.backends().remove(0);
    let means =
        format!("SELECT device, avg(value) FROM readings WHERE name = '{READING}' GROUP BY 1");
    let mut devices = Paced::sending(Payload::WithTime);
    devices.add(&nodes.fleet_tls(DEVICES)?, 0..count, SECOND);

    let began = Instant::now();
    let end = began + length;
    let read = async |round: usize| {
        nodes.admin().each_message(0, round as u32 % traffic.shards, u64::MAX, drop).await
    };
    let calls = async {
        <[u32; 5]>::from(tokio::join!(
            failures(end, async |round| console(backend.clone(), &traffic, round).await),
            failures(end, async |_| follow(backend.clone(), end).await),
            failures(end, async |_| ask(&backend, SCAN, 1..=1).await),
            failures(end, async |_| ask(&analyst, &means, count..=count).await),
            failures(end, read),
        ))
    };
    let (mut calls, mut peak) = (Box::pin(calls), 0_u64);
    let failed: u32 = loop {
        peak = peak.max(cgroup.anonymous_bytes()?);
        if let Ok(failed) = timeout(SECOND / 20, &mut calls).await {
            break failed.into_iter().sum();
        }
    };
    drop(calls);

    let seen = devices.take();
    let report = seen.report(began.elapsed());
    add("peak MB, anonymous", peak as f64 / 1e6);
    add(FAILED, f64::from(failed));
    add(LOST, (seen.lost + (count as u64).saturating_sub(seen.connects)) as f64);
    add("a second", report.per_second);
    add("p99 ms", report.p99_ms);
    nodes.check_alive()?;
    add("messages sealed", counter(&nodes, 0, "drover_storage_sealed_messages_total").await?);
    add("messages read by rules", counter(&nodes, 0, "drover_rules_read_messages_total").await?);
    Ok(())
}

/// Repeats a call until `end`, and returns how often it has failed. Its argument is the number of the round.
async fn failures<T>(end: Instant, call: impl AsyncFn(usize) -> anyhow::Result<T>) -> u32 {
    let (mut round, mut failed) = (0, 0);
    while Instant::now() < end {
        let answer = timeout_at(end + CALL_TIMEOUT, Box::pin(call(round))).await;
        if let Err(error) = answer.unwrap_or_else(|late| Err(late.into())) {
            tracing::warn!("a call has failed: {error:#}");
            failed += 1;
        }
        round += 1;
        sleep(SECOND).await;
    }
    failed
}

/// The calls for the lists of devices and alarms, a table of readings and a chart.
async fn console(mut backend: Backend, traffic: &Traffic, round: usize) -> anyhow::Result<()> {
    for query in ["SELECT COUNT() AS n FROM devices", "SELECT * FROM devices"] {
        let request = QueryDevicesRequest { query: query.to_owned(), ..Default::default() };
        backend.queries.query_devices(request).await?;
    }
    backend.alarms.list_alarms(ListAlarmsRequest::default()).await?;
    let latest =
        ListLatestReadingsRequest { names: vec![READING.to_owned()], ..Default::default() };
    backend.readings.list_latest_readings(latest).await?;
    let device = id(round % traffic.devices);
    chart(&backend, device, &traffic.times(), HOUR_MS, traffic.rounds()).await.map(drop)
}

/// Reads the console's stream, with all telemetry.
async fn follow(mut backend: Backend, end: Instant) -> anyhow::Result<()> {
    let request = FollowRequest {
        messages: vec![TailRequest::default()],
        senders: true,
        devices: Some(WatchDevicesRequest::default()),
        cluster: true,
        alarms: true,
        ..Default::default()
    };
    let mut stream = backend.views.follow(request).await?.into_inner();
    while let Ok(news) = timeout_at(end, stream.message()).await {
        ensure!(news?.is_some(), "the console's stream has ended");
    }
    Ok(())
}
