//! Measures the console in Chromium. `tests/clients/console/bench.js` has the browser; this file has the hub.

use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::process::{Child, Command};
use tokio::time::sleep;

use super::figures::System;
use super::hub::{SETTLE, SHARDS, start};
use super::{Row, Sitting};
use crate::fleet::Fleet;
use crate::load::steady::Steady;
use crate::nodes::{DEVICE_KEY, HOST, Nodes};

pub(super) const LOAD: &str = "KB of the first load";
pub(super) const PAINT: &str = "ms until the Overview shows the fleet";
pub(super) const LONG_TASKS: &str = "tasks over 50 ms";
pub(super) const PIXEL: &str = "ms from acknowledgement to pixel, p95";
pub(super) const REST: &str = "% of a core for 50 consoles at rest";
pub(super) const MAP_TASKS: &str = "tasks over 50 ms on a map";
const MAP_SHOWN: &str = "ms until a map shows all devices";
const MAP_CALLS: &str = "calls until a map shows all devices";
const MAPPED: usize = 10_000;
const CHARTS: usize = 20;
const CONSOLES: usize = 50;
/// Devices that send a message each second while the Overview opens.
const SENDERS: usize = 100;

pub(super) async fn all(sitting: &mut Sitting) {
    if sitting.options.wants(Row::Console) {
        let result = measure(sitting).await;
        sitting.note("console", result);
    }
    if sitting.options.wants(Row::Map) {
        let result = map(sitting).await;
        sitting.note("map", result);
    }
}

/// The positions are tags, spread evenly over a thousand kilometres. So few markers cover each other.
async fn map(sitting: &mut Sitting) -> anyhow::Result<()> {
    let (mut nodes, fleet) = start(3, SHARDS).await?;
    let count = sitting.options.scaled(MAPPED);
    let twin = |number: usize| {
        let spread = |step: f64| (number as f64 * step).fract() * 10.0;
        let place =
            json!({ "lat": 44.0 + spread(0.754_877_666), "lon": 2.0 * spread(0.569_840_291) });
        (json!({ "location": place }).to_string(), String::new())
    };
    nodes.admin().create_with_twins(&fleet, 0..count, twin).await?;
    let dashboard = json!({ "widgets": [{ "show": "map", "width": 12, "height": 6 }] });
    nodes.admin().define("dashboard", "map", &dashboard.to_string()).await?;
    let given = json!({
        "url": url(&nodes)?,
        "key": nodes.admin().connection_string(),
        "devices": count,
        "repeats": sitting.options.repeats(),
    });
    let metrics = [("longTasks", MAP_TASKS), ("shown", MAP_SHOWN), ("calls", MAP_CALLS)];
    record(sitting, Row::Map, "map", &given, &metrics).await?;
    nodes.check_alive()
}

async fn measure(sitting: &mut Sitting) -> anyhow::Result<()> {
    let (mut nodes, fleet) = start(3, SHARDS).await?;
    nodes.admin().create_devices(&fleet, 0..CHARTS).await?;
    let devices: Vec<_> = (0..CHARTS).map(|number| fleet.id(number)).collect();
    let widget = |device| json!({ "device": device, "reading": "value", "width": 3 });
    let dashboard = json!({ "widgets": devices.iter().map(widget).collect::<Vec<_>>() });
    nodes.admin().define("dashboard", "bench", &dashboard.to_string()).await?;
    let given = json!({
        "url": url(&nodes)?,
        "key": nodes.admin().connection_string(),
        "devices": devices,
        "deviceKey": DEVICE_KEY,
        "seconds": sitting.options.scaled(60),
        "consoles": sitting.options.scaled(CONSOLES),
    });
    record(sitting, Row::Console, "charts", &given, &[("longTasks", LONG_TASKS), ("pixel", PIXEL)])
        .await?;

    let period = sitting.options.duration() * 2;
    let alone = cpu_percent(&nodes, period).await?;
    let (mut consoles, _) = browser("consoles", &given).await?;
    let watched = cpu_percent(&nodes, period).await?;
    ensure!(consoles.wait().await?.success(), "the consoles have not stayed open");
    sitting.add(Row::Console, System::Drover3, REST, vec![(watched - alone).max(0.0)]);
    nodes.check_alive()
}

/// Opens the Overview of an existing fleet of `count` devices.
pub(super) async fn overview(
    sitting: &mut Sitting,
    nodes: &Nodes,
    fleet: &Fleet,
    count: usize,
) -> anyhow::Result<()> {
    let _load = Steady::start(fleet, SENDERS, Duration::from_secs(1));
    sleep(SETTLE).await;
    let given = json!({
        "url": url(nodes)?,
        "key": nodes.admin().connection_string(),
        "devices": count,
        "repeats": sitting.options.repeats(),
    });
    record(sitting, Row::Overview, "opens", &given, &[("load", LOAD), ("paint", PAINT)]).await
}

fn url(nodes: &Nodes) -> anyhow::Result<String> {
    Ok(format!("https://{HOST}:{}", nodes.fleet_https("")?.addresses[0].port()))
}

/// Of the node that serves the consoles.
async fn cpu_percent(nodes: &Nodes, period: Duration) -> anyhow::Result<f64> {
    sleep(SETTLE).await;
    let before = nodes.usage_of(0)?.cpu;
    sleep(period).await;
    Ok(100.0 * nodes.usage_of(0)?.cpu.saturating_sub(before).div_duration_f64(period))
}

/// Runs a scenario. `metrics`: the names under which it prints its runs, and those in the table.
async fn record(
    sitting: &mut Sitting,
    row: Row,
    scenario: &str,
    given: &Value,
    metrics: &[(&str, &'static str)],
) -> anyhow::Result<()> {
    let (mut browser, mut printed) = browser(scenario, given).await?;
    ensure!(browser.wait().await?.success(), "{scenario} has failed");
    for (name, metric) in metrics {
        let runs = serde_json::from_value(printed[*name].take())?;
        sitting.add(row, System::Drover3, metric, runs);
    }
    Ok(())
}

/// Starts a scenario and waits for its line of JSON. Waiting for the child closes its input, which ends open consoles.
async fn browser(scenario: &str, given: &Value) -> anyhow::Result<(Child, Value)> {
    let checkout = std::env::current_dir()?;
    let packages = checkout.join(".env/node/node_modules");
    ensure!(packages.exists(), "Playwright is missing: run make bench in the checkout");
    let mut child = Command::new("node")
        .env("NODE_PATH", packages)
        .arg(checkout.join("tests/clients/console.js"))
        .args([scenario, &given.to_string()])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .kill_on_drop(true)
        .spawn()?;
    let output = child.stdout.as_mut().context("the output is piped")?;
    let line = BufReader::new(output).lines().next_line().await?;
    let line = line.with_context(|| format!("{scenario} has failed: its output says why"))?;
    Ok((child, serde_json::from_str(&line)?))
}
