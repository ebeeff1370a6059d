//! Measures the console in Chromium. `tests/clients/console/bench.js` has the browser; this file has the hub.

use std::path::Path;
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
use crate::nodes::{DEVICE_KEY, HOST, Nodes};

pub(super) const LOAD: &str = "KB of the first load";
pub(super) const PAINT: &str = "ms to the first contentful paint";
pub(super) const LONG_TASKS: &str = "tasks over 50 ms";
pub(super) const PIXEL: &str = "ms from acknowledgement to pixel, p95";
pub(super) const REST: &str = "% of a core for 50 consoles at rest";
const ANSWER: &str = "ms to the answer of the Overview";
const CHARTS: usize = 20;
const CONSOLES: usize = 50;
const DEVICES: usize = 100_000;

pub(super) async fn all(sitting: &mut Sitting) {
    if sitting.options.wants(Row::Console) {
        let result = measure(sitting).await;
        sitting.note("console", result);
    }
}

async fn measure(sitting: &mut Sitting) -> anyhow::Result<()> {
    let (mut nodes, fleet) = start(3, SHARDS).await?;
    nodes.admin().create_devices(&fleet, 0..CHARTS).await?;
    let devices: Vec<_> = (0..CHARTS).map(|number| fleet.id(number)).collect();
    let tile = |device| json!({ "device": device, "reading": "value", "width": 3 });
    let board = json!({ "tiles": devices.iter().map(tile).collect::<Vec<_>>() });
    nodes.admin().define("board", "bench", &board.to_string()).await?;
    let given = json!({
        "url": format!("https://{HOST}:{}", nodes.fleet_https("")?.addresses[0].port()),
        "key": nodes.admin().connection_string(),
        "devices": devices,
        "deviceKey": DEVICE_KEY,
        "seconds": sitting.options.scaled(60),
        "consoles": sitting.options.scaled(CONSOLES),
        "repeats": sitting.options.repeats(),
    });
    record(sitting, "charts", &given, &[("longTasks", LONG_TASKS), ("pixel", PIXEL)]).await?;

    let period = sitting.options.duration() * 2;
    let alone = cpu_percent(&nodes, period).await?;
    let (mut consoles, _) = browser("consoles", &given).await?;
    let watched = cpu_percent(&nodes, period).await?;
    ensure!(consoles.wait().await?.success(), "the consoles have not stayed open");
    sitting.add(Row::Console, System::Drover3, REST, vec![(watched - alone).max(0.0)]);

    nodes.admin().create_devices(&fleet, CHARTS..sitting.options.scaled(DEVICES)).await?;
    sleep(SETTLE).await;
    let metrics = [("load", LOAD), ("paint", PAINT), ("answer", ANSWER)];
    record(sitting, "opens", &given, &metrics).await?;
    nodes.check_alive()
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
    scenario: &str,
    given: &Value,
    metrics: &[(&str, &'static str)],
) -> anyhow::Result<()> {
    let (mut browser, mut printed) = browser(scenario, given).await?;
    ensure!(browser.wait().await?.success(), "{scenario} has failed");
    for (name, metric) in metrics {
        let runs = serde_json::from_value(printed[*name].take())?;
        sitting.add(Row::Console, System::Drover3, metric, runs);
    }
    Ok(())
}

/// Starts a scenario and waits for its line of JSON. Waiting for the child closes its input, which ends open consoles.
async fn browser(scenario: &str, given: &Value) -> anyhow::Result<(Child, Value)> {
    let checkout = Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/.."));
    let packages = checkout.join(".env/node/node_modules");
    ensure!(packages.exists(), "Playwright is missing: .ci/setup test installs it");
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
