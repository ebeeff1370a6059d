//! Measures commands and methods: latency end to end, and one call to ten thousand devices.

use tokio::time::sleep;

use super::figures::System;
use super::hub::{SETTLE, SHARDS, start};
use super::{Row, Sitting};
use crate::load::recipients::{Listening, Recipients};
use crate::load::{commands, methods};

/// Well below a hub's capacity, because this row measures latency.
const COMMANDS_A_SECOND: u32 = 200;
const RECIPIENTS: usize = 100;
const CALLERS: usize = 64;
const FAN_OUT: usize = 10_000;

pub(super) async fn all(sitting: &mut Sitting) {
    let one_node = (1, 0, System::Drover1);
    // With three nodes, commands are sent at the node after the one that the device is connected to.
    let across = (3, 1, System::Drover3);
    for (nodes, away, system) in [one_node, across] {
        if sitting.options.wants(Row::Commands) {
            let result = end_to_end(sitting, nodes, away, system).await;
            sitting.note("commands", result);
        }
        if sitting.options.wants(Row::Methods) {
            let result = calls(sitting, nodes, system).await;
            sitting.note("methods", result);
        }
    }
    if sitting.options.wants(Row::FanOut) {
        let result = fan_out(sitting).await;
        sitting.note("fan-out", result);
    }
}

async fn end_to_end(
    sitting: &mut Sitting,
    nodes: usize,
    away: usize,
    system: System,
) -> anyhow::Result<()> {
    let mut figures: [Vec<f64>; 4] = Default::default();
    for _ in 0..sitting.options.repeats() {
        // Command ids start at 0 again in each run. A hub remembers them, so each run gets a new cluster.
        let (mut nodes, fleet) = start(nodes, SHARDS).await?;
        nodes.admin().create_devices(&fleet, 0..RECIPIENTS).await?;
        let mut devices = Recipients::connect(&fleet, RECIPIENTS, Listening::Commands).await?;
        let (rate, duration) = (COMMANDS_A_SECOND, sitting.options.short_duration());
        let plan = commands::Pace { devices: RECIPIENTS, rate, duration, away, shards: SHARDS };
        let backends = nodes.admin().backends();
        let seen = commands::pace(&fleet, &backends, &mut devices, &plan).await?;
        let (delivered, completed) = (seen.delivered, seen.completed);
        let quantiles = [delivered.p50_ms, delivered.p99_ms, completed.p50_ms, completed.p99_ms];
        figures.iter_mut().zip(quantiles).for_each(|(figures, value)| figures.push(value));
        nodes.check_alive()?;
    }
    let metrics = [
        "200/s, sent to device, p50 ms",
        "200/s, sent to device, p99 ms",
        "200/s, sent to completed, p50 ms",
        "200/s, sent to completed, p99 ms",
    ];
    for (metric, runs) in metrics.into_iter().zip(figures) {
        sitting.add(Row::Commands, system, metric, runs);
    }
    Ok(())
}

async fn calls(sitting: &mut Sitting, nodes: usize, system: System) -> anyhow::Result<()> {
    let (mut nodes, fleet) = start(nodes, SHARDS).await?;
    nodes.admin().create_devices(&fleet, 0..RECIPIENTS).await?;
    let mut devices = Recipients::connect(&fleet, RECIPIENTS, Listening::Methods).await?;
    let backends = nodes.admin().backends();
    let (mut rates, mut p50, mut p99) = (Vec::new(), Vec::new(), Vec::new());
    for _ in 0..sitting.options.repeats() {
        let duration = sitting.options.short_duration();
        let plan = methods::Plan { devices: RECIPIENTS, callers: CALLERS, duration };
        let report = methods::call(&fleet, &backends, &plan).await?;
        rates.push(report.per_second);
        p50.push(report.p50_ms);
        p99.push(report.p99_ms);
    }
    devices.check()?;
    sitting.add(Row::Methods, system, "a second, 64 callers", rates);
    sitting.add(Row::Methods, system, "64 callers, p50 ms", p50);
    sitting.add(Row::Methods, system, "64 callers, p99 ms", p99);
    nodes.check_alive()
}

async fn fan_out(sitting: &mut Sitting) -> anyhow::Result<()> {
    let count = sitting.options.scaled(FAN_OUT);
    let (mut nodes, fleet) = start(3, SHARDS).await?;
    nodes.admin().create_devices(&fleet, 0..count).await?;
    let mut devices = Recipients::connect(&fleet, count, Listening::Commands).await?;
    sleep(SETTLE).await;
    let backend = &nodes.admin().backends()[0];
    let times = commands::fan_out(&fleet, backend, &mut devices, count).await?;
    let drover = System::Drover3;
    sitting.add(Row::FanOut, drover, "devices", vec![count as f64]);
    sitting.add(Row::FanOut, drover, "s to the last durable", vec![times.queued.as_secs_f64()]);
    sitting.add(Row::FanOut, drover, "s to the last PUBACK", vec![times.taken.as_secs_f64()]);
    nodes.check_alive()
}
