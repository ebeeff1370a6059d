//! Measures what a plant needs: assets, rules that control other devices, and formulas. It also checks that unused assets cost nothing.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use drover_proto::admin::{DeleteDefinitionRequest, ListAssetsRequest, ListLatestReadingsRequest};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use serde_json::json;
use tokio::task::JoinSet;
use tokio::time::{Instant, interval_at, sleep, timeout};

use super::figures::System;
use super::hub::{SETTLE, SHARDS, start, until_spread};
use super::{Row, Sitting};
use crate::fleet::Fleet;
use crate::load::paced::Paced;
use crate::load::report::Tally;
use crate::load::{Kind, closed};
use crate::mqtt::codec::{self, Packet};
use crate::mqtt::link::Link;
use crate::nodes::Nodes;
use crate::nodes::status::groups;
use crate::peers::until_ok;

pub(super) const COMPUTED: &str = "CPU of 1,000 assets, to that of storing their members' messages";
pub(super) const CONTROLLED: [&str; 2] = [
    "a tank's acknowledgement to its pump's command, p50 ms",
    "a tank's acknowledgement to its pump's command, p99 ms",
];
pub(super) const FORMULAS: &str = "telemetry with three formulas, to none";
pub(super) const ENTRIES: [&str; 2] = [
    "log entries of an idle hub without assets",
    "log entries of an idle hub after its last asset",
];

const ASSETS: usize = 1_000;
const MEMBERS: usize = 10;
/// Members send, and assets are computed, at this interval.
const EVERY: Duration = Duration::from_secs(10);
const CALLERS: usize = 16;
/// Assets that are further behind than this would look cheap.
const LAG_S_MAX: u32 = 5;
const TANKS: usize = 50;
/// Of each tank. Each message causes a command, so there are 200 a second.
const LEVEL_EVERY: Duration = Duration::from_millis(250);
const SENSORS: usize = 100;
const WINDOW: u16 = 16;
/// The speed of a machine drifts, so two clusters take turns in this order.
const TURNS: [usize; 4] = [0, 1, 1, 0];
const PATIENCE: Duration = Duration::from_mins(2);

pub(super) async fn all(sitting: &mut Sitting) {
    if sitting.options.wants(Row::Assets) {
        let result = Box::pin(assets(sitting)).await;
        sitting.note("assets", result);
    }
    if sitting.options.wants(Row::Targets) {
        let result = Box::pin(targets(sitting)).await;
        sitting.note("rules across devices", result);
    }
    if sitting.options.wants(Row::Formulas) {
        let result = Box::pin(formulas(sitting)).await;
        sitting.note("formulas", result);
    }
    if sitting.options.wants(Row::NoAssets) {
        let result = Box::pin(no_assets(sitting)).await;
        sitting.note("a hub without assets", result);
    }
}

/// One node is the harder case, because only the leader computes assets, and each replica stores messages.
async fn assets(sitting: &mut Sitting) -> anyhow::Result<()> {
    let (mut nodes, fleet) = start(1, SHARDS).await?;
    let count = sitting.options.scaled(ASSETS);
    let devices = count * MEMBERS;
    nodes.admin().create_devices(&fleet, 0..devices).await?;
    let mut load = Paced::default();
    load.add(&fleet, 0..devices, EVERY);
    until_ok("the members connect", PATIENCE, async || {
        let connects = load.connects();
        ensure!(connects >= devices as u64, "only {connects} have: check `ulimit -Hn`");
        Ok(())
    })
    .await?;
    let without = cpu_per_message(sitting, &nodes, &load).await?;
    define_halls(&nodes, &fleet, count).await?;
    until_ok("the assets are computed", PATIENCE, async || check_halls(&nodes, count).await)
        .await?;
    let with = cpu_per_message(sitting, &nodes, &load).await?;
    check_halls(&nodes, count).await?;
    let added = with.iter().zip(&without).map(|(with, without)| with / without - 1.0).collect();
    for (metric, runs) in [
        (COMPUTED, added),
        ("CPU us a message, with assets", with),
        ("CPU us a message, without assets", without),
    ] {
        sitting.add(Row::Assets, System::Drover1, metric, runs);
    }
    nodes.check_alive()
}

/// A run lasts whole intervals, so that it has as many results as messages of each member.
async fn cpu_per_message(
    sitting: &Sitting,
    nodes: &Nodes,
    load: &Paced,
) -> anyhow::Result<Vec<f64>> {
    let intervals = (2 * sitting.options.duration().as_secs()).div_ceil(EVERY.as_secs());
    let (duration, mut runs) = (Duration::from_secs(intervals * EVERY.as_secs()), Vec::new());
    sleep(EVERY).await;
    drop(load.take());
    for _ in 0..sitting.options.repeats() {
        let before = nodes.usage()?.cpu;
        sleep(duration).await;
        let (cpu, counts) = (nodes.usage()?.cpu.saturating_sub(before), load.take());
        let messages = counts.latencies_us.len();
        ensure!(messages > 0 && counts.lost == 0, "{messages} messages, lost: {:?}", counts.causes);
        runs.push(cpu.as_secs_f64() * 1e6 / messages as f64);
    }
    Ok(runs)
}

async fn define_halls(nodes: &Nodes, fleet: &Fleet, count: usize) -> anyhow::Result<()> {
    let readings = json!({
        "temperature": { "formula": "AVG(sensors.temperature)" },
        "humidity": { "formula": "MAX(sensors.humidity)" },
    });
    let kind = json!({ "every": format!("{}s", EVERY.as_secs()), "readings": readings });
    nodes.admin().define("device-type", "hall", &kind.to_string()).await?;
    let puts = (0..count).map(|hall| async move {
        let sensors: Vec<_> = (0..MEMBERS).map(|it| fleet.id(hall * MEMBERS + it)).collect();
        let asset = json!({ "type": "hall", "inputs": { "sensors": sensors } });
        nodes.admin().define("asset", &format!("hall-{hall}"), &asset.to_string()).await
    });
    stream::iter(puts).buffer_unordered(CALLERS).try_collect().await
}

/// Fails unless all assets have results and are up to date.
async fn check_halls(nodes: &Nodes, count: usize) -> anyhow::Result<()> {
    let mut client = nodes.admin().backends().remove(0).assets;
    let (mut page_token, mut found) = (String::new(), 0);
    loop {
        let request = ListAssetsRequest { page_token, ..ListAssetsRequest::default() };
        let page = client.list_assets(request).await?.into_inner();
        for hall in &page.assets {
            let is_whole = hall.missing_count == 0 && !hall.readings.is_empty();
            ensure!(is_whole && hall.lag_seconds <= LAG_S_MAX, "it is not computed: {hall:?}");
        }
        found += page.assets.len();
        page_token = page.next_page_token;
        if page_token.is_empty() {
            ensure!(found == count, "there are {found} of {count} assets");
            return Ok(());
        }
    }
}

async fn targets(sitting: &mut Sitting) -> anyhow::Result<()> {
    let (mut nodes, fleet) = start(3, SHARDS).await?;
    nodes.admin().create_devices(&fleet, 0..2 * TANKS).await?;
    until_spread(&nodes).await?;
    let mut stations = Vec::new();
    for number in 0..TANKS {
        let pump_id = fleet.id(TANKS + number);
        let rule = json!({
            "devices": format!("deviceId = '{}'", fleet.id(number)),
            "when": "level > 90",
            "until": "level < 70",
            "to": pump_id,
            "command": "stop",
            "onClear": { "command": "start" },
            "atMost": "1000/m",
        });
        nodes.admin().define("rule", &format!("full-{number}"), &rule.to_string()).await?;
        let (tank, mut pump) = (fleet.connect(number).await?, fleet.connect(TANKS + number).await?);
        pump.subscribe(&format!("devices/{pump_id}/messages/devicebound/#"), 1).await?;
        stations.push(Station { tank, pump, topic: fleet.topic(number) });
    }
    let duration = sitting.options.short_duration() * sitting.options.repeats() as u32;
    let (begin, mut tasks) = (Instant::now() + SETTLE, JoinSet::new());
    for (number, station) in (0_u32..).zip(stations) {
        let begin = begin + LEVEL_EVERY * number / TANKS as u32;
        tasks.spawn(station.run(begin, begin + duration));
    }
    let mut delays = Tally::new();
    while let Some(joined) = tasks.join_next().await {
        delays.merge(&joined.context("a station's task panicked")??);
    }
    let report = delays.report(duration, Vec::new());
    for (metric, ms) in CONTROLLED.into_iter().zip([report.p50_ms, report.p99_ms]) {
        sitting.add(Row::Targets, System::Drover3, metric, vec![ms]);
    }
    nodes.check_alive()
}

/// A tank that is full with every second message, and its pump.
struct Station {
    tank: Link,
    pump: Link,
    topic: String,
}

impl Station {
    async fn run(mut self, begin: Instant, end: Instant) -> anyhow::Result<Tally> {
        let (mut ticks, mut delays) = (interval_at(begin, LEVEL_EVERY), Tally::new());
        for (level, command) in [(95, r#""stop""#), (60, r#""start""#)].into_iter().cycle() {
            if ticks.tick().await >= end {
                break;
            }
            let delay = timeout(PATIENCE, self.control(level, command)).await;
            delays.record(delay.context("the pump got no command")??);
        }
        Ok(delays)
    }

    /// Returns the time from the tank's acknowledgement to the pump's command.
    async fn control(&mut self, level: u32, command: &str) -> anyhow::Result<Duration> {
        let body = json!({ "level": level }).to_string();
        codec::put_publish(&mut self.tank.out, &self.topic, Some(1), body.as_bytes());
        self.tank.flush().await?;
        while self.tank.next().await? != (Packet::PubAck { id: 1 }) {}
        let acknowledged = Instant::now();
        loop {
            if let Packet::Publish { id: Some(id), payload, .. } = self.pump.next().await? {
                let delay = acknowledged.elapsed();
                ensure!(payload == command.as_bytes(), "the pump got {payload:?}, not {command}");
                codec::put_puback(&mut self.pump.out, id);
                self.pump.flush().await?;
                return Ok(delay);
            }
        }
    }
}

async fn formulas(sitting: &mut Sitting) -> anyhow::Result<()> {
    let turn = sitting.options.short_duration() / 2;
    let plan = closed::Plan {
        warm_up: Duration::ZERO,
        ..closed::Plan::new(Kind::Telemetry, SENSORS, WINDOW, turn)
    };
    let three = json!({
        "fahrenheit": { "formula": "temperature * 1.8 + 32" },
        "dewPoint": { "formula": "temperature - (100 - humidity) / 5" },
        "charge": { "formula": "IF(battery > 3, (battery - 3) / 1.2 * 100, 0)" },
    });
    let mut clusters = Vec::new();
    for readings in [json!({ "temperature": { "unit": "°C" } }), three] {
        let (nodes, fleet) = start(3, SHARDS).await?;
        let kind = json!({ "readings": readings }).to_string();
        nodes.admin().define("device-type", "sensor", &kind).await?;
        let twin = |_| (json!({ "deviceType": "sensor" }).to_string(), String::new());
        nodes.admin().create_with_twins(&fleet, 0..SENSORS, twin).await?;
        until_spread(&nodes).await?;
        let mut connections = closed::Connections::open(&fleet, &plan).await?;
        // This turn is a warm-up.
        connections.run(&plan).await?;
        clusters.push((nodes, fleet, connections));
    }
    check_formulas(&clusters[1].0, &clusters[1].1).await?;
    let (mut none, mut ratios) = (Vec::new(), Vec::new());
    for _ in 0..sitting.options.repeats() {
        let mut rates = [0.0_f64; 2];
        for turn in TURNS {
            let (nodes, _, connections) = &mut clusters[turn];
            let report = connections.run(&plan).await?;
            ensure!(report.failed_connections == 0 && report.unanswered == 0, "{report}");
            rates[turn] += report.per_second / 2.0;
            nodes.check_alive()?;
        }
        none.push(rates[0]);
        ratios.push(rates[1] / rates[0]);
    }
    for (metric, runs) in [("messages a second, no formulas", none), (FORMULAS, ratios)] {
        sitting.add(Row::Formulas, System::Drover3, metric, runs);
    }
    Ok(())
}

/// Formulas that give no results would look cheap.
async fn check_formulas(nodes: &Nodes, fleet: &Fleet) -> anyhow::Result<()> {
    let request = ListLatestReadingsRequest {
        devices: format!("deviceId = '{}'", fleet.id(0)),
        names: ["fahrenheit", "dewPoint", "charge"].map(str::to_owned).to_vec(),
    };
    let mut client = nodes.admin().backends().remove(0).readings;
    let latest = client.list_latest_readings(request).await?.into_inner().devices;
    ensure!(latest.iter().any(|it| it.readings.len() == 3), "results are missing: {latest:?}");
    Ok(())
}

/// One node has no moves of leaders, which would add entries.
async fn no_assets(sitting: &mut Sitting) -> anyhow::Result<()> {
    let (mut nodes, fleet) = start(1, SHARDS).await?;
    nodes.admin().create_devices(&fleet, 0..MEMBERS).await?;
    let [never, former] = ENTRIES;
    idle(sitting, &nodes, [never, "% of a core, without assets"]).await?;
    define_halls(&nodes, &fleet, 1).await?;
    let busy = ["log entries of an idle hub with one asset", "% of a core, with one asset"];
    idle(sitting, &nodes, busy).await?;
    let (kind, name) = ("asset".to_owned(), "hall-0".to_owned());
    let request = DeleteDefinitionRequest { kind, name, if_match: String::new() };
    nodes.admin().backends().remove(0).definitions.delete_definition(request).await?;
    idle(sitting, &nodes, [former, "% of a core, after the last asset"]).await?;
    nodes.check_alive()
}

/// Adds the log entries and the CPU of a hub without messages, under these metrics.
async fn idle(
    sitting: &mut Sitting,
    nodes: &Nodes,
    metrics: [&'static str; 2],
) -> anyhow::Result<()> {
    let duration = sitting.options.duration() * 2;
    sleep(SETTLE).await;
    let (committed, before) = (entries(nodes).await?, nodes.usage()?.cpu);
    sleep(duration).await;
    let share = nodes.usage()?.cpu.saturating_sub(before).div_duration_f64(duration);
    let added = entries(nodes).await?.saturating_sub(committed);
    for (metric, value) in metrics.into_iter().zip([added as f64, 100.0 * share]) {
        sitting.add(Row::NoAssets, System::Drover1, metric, vec![value]);
    }
    Ok(())
}

/// The committed entries of all Raft groups.
async fn entries(nodes: &Nodes) -> anyhow::Result<u64> {
    let status = nodes.admin().status().await?;
    let meta = status.shards.iter().filter(|row| row.shard.is_none());
    Ok(meta.chain(groups(&status)).map(|group| group.committed_index).sum())
}
