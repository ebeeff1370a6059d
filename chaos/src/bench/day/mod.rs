//! Measures what a message costs on an ordinary day, far below full load.
//!
//! Writes are counted at the block device, so only one system runs at a time. Each load runs once, because it takes minutes.

mod meter;
mod reference;

use super::compare::CPU;
use super::figures::System;
use super::hub::{DEVICES, SEALED_MESSAGES, SHARDS, counter};
use super::{Row, Sitting, input};
use crate::nodes::{NodeSetup, Nodes};
pub(super) use meter::WRITTEN;
use meter::{Plan, Values};

/// Figures, each with its counter in the node. The last one shows whether sealing has kept up.
const COUNTERS: [(&str, &str); 3] = [
    ("per 1,000 messages: log entries", "drover_raft_propose_seconds_count"),
    ("per 1,000 messages: fsyncs of the log, all nodes", "drover_storage_fsync_seconds_count"),
    ("per 1,000 messages: sealed, all nodes", SEALED_MESSAGES),
];
const SENSORS: usize = 10_000;
const RATE: u32 = 1_000;
/// By default, a run covers seconds 40 to 120 of its load.
const LENGTH_TIMES: u32 = 10;
const DAY_SECONDS: u64 = 86_400;

pub(super) async fn all(sitting: &mut Sitting) {
    if !sitting.options.wants(Row::Day) {
        return;
    }
    let duration = sitting.options.duration() * LENGTH_TIMES;
    let plan = Plan { devices: sitting.options.scaled(SENSORS), rate: RATE, duration };
    if !sitting.options.alone {
        let result = Box::pin(reference::broker_and_database(plan)).await;
        add(sitting, System::Reference, result);
    }
    let result = Box::pin(hub(plan)).await;
    add(sitting, System::Drover1, result);
}

fn add(sitting: &mut Sitting, system: System, result: anyhow::Result<Values>) {
    let result = result.map(|values| {
        for (metric, value) in values {
            sitting.add(Row::Day, system, metric, vec![value]);
        }
    });
    sitting.note(system.name(), result);
}

async fn hub(plan: Plan) -> anyhow::Result<Values> {
    // Handshakes share the limit on open files with connections.
    let setup = NodeSetup::default().with("DROVER_LIMITS__HANDSHAKES", "1000");
    let nodes = Nodes::start_at(vec![sealing(setup, plan)], SHARDS).await?;
    let fleet = nodes.fleet(DEVICES);
    nodes.admin().create_with_twins(&fleet, 0..plan.devices, input::twin).await?;
    plan.run(&fleet, async || counters(&nodes).await).await
}

/// A segment spans the warm-up, so the node seals about as many messages as it receives during the measurement.
fn sealing(setup: NodeSetup, plan: Plan) -> NodeSetup {
    let span = (1..=plan.warm_up().as_secs()).rfind(|span| DAY_SECONDS.is_multiple_of(*span));
    setup
        .with("DROVER_STORAGE__SEAL_AFTER", "1s")
        .with("DROVER_STORAGE__SEGMENT_SPAN", &format!("{}s", span.unwrap_or(1)))
}

async fn counters(nodes: &Nodes) -> anyhow::Result<Values> {
    let usage = nodes.usage()?;
    let mut values = Values::from([
        (CPU, usage.cpu.as_secs_f64() * 1e6),
        ("KB written a message, as charged to the nodes", usage.written_bytes as f64 / 1e3),
    ]);
    for (figure, name) in COUNTERS {
        values.insert(figure, counter(nodes, 0, name).await? * 1e3);
    }
    Ok(values)
}
