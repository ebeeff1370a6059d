//! Measures what a new route pays for sealed messages, when the segments of all shards do not fit into the cache.

use std::net::Ipv4Addr;
use std::time::Duration;

use anyhow::ensure;
use serde_json::json;
use tokio::time::{Instant, sleep};

use super::figures::System;
use super::hub::{DEVICES, SEALED_MESSAGES, SETTLE, SHARDS, counter};
use super::{Row, Sitting};
use crate::load::payload::now;
use crate::load::{Kind, closed};
use crate::nodes::{NodeSetup, Nodes};
use crate::peers::until_ok;
use crate::receiver::Receiver;

pub(super) const CPU: [&str; 2] = ["CPU us a message, sealed", "CPU us a message, unsealed"];
const SECONDS: [&str; 2] =
    ["s until all are delivered, sealed", "s until all are delivered, unsealed"];
const SENT_MESSAGES: &str = "drover_consumers_sent_messages_total";

const MESSAGES: usize = 1_000_000;
/// Enough devices to fill the shards about evenly.
const CONNECTIONS: usize = 500;
/// The period of a segment. The load starts with one, so that each shard gets one segment.
const SPAN_MS: u64 = 60_000;
const PATIENCE: Duration = Duration::from_mins(10);
/// Serving metrics takes CPU time too.
const POLL_EVERY: Duration = Duration::from_secs(1);

pub(super) async fn all(sitting: &mut Sitting) {
    if sitting.options.wants(Row::SealedRoute) {
        let result = compare(sitting).await;
        sitting.note("a route for sealed messages", result);
    }
}

async fn compare(sitting: &mut Sitting) -> anyhow::Result<()> {
    let each = sitting.options.scaled(MESSAGES).div_ceil(CONNECTIONS);
    for (place, is_sealed) in [true, false].into_iter().enumerate() {
        let (mut nodes, messages) = filled(each, is_sealed).await?;
        // This status accepts a batch, and the receiver does not keep its events.
        let receiver = Receiver::start(Ipv4Addr::LOCALHOST.into(), 0).await?;
        receiver.judge_by(|_| 204);
        let route = json!({ "url": receiver.url("events"), "start": "beginning" });
        let (before, began) = (nodes.usage()?.cpu, Instant::now());
        nodes.admin().define("route", "all", &route.to_string()).await?;
        until_counted(&nodes, SENT_MESSAGES, messages).await?;
        let cpu_us = nodes.usage()?.cpu.saturating_sub(before).as_secs_f64() * 1e6 / messages;
        for (metric, value) in [(CPU, cpu_us), (SECONDS, began.elapsed().as_secs_f64())] {
            sitting.add(Row::SealedRoute, System::Drover1, metric[place], vec![value]);
        }
        nodes.check_alive()?;
    }
    Ok(())
}

/// A node to which every device has sent `each` messages, and their total.
async fn filled(each: usize, is_sealed: bool) -> anyhow::Result<(Nodes, f64)> {
    let mut setup = NodeSetup::default();
    if is_sealed {
        setup = setup
            .with("DROVER_STORAGE__SEAL_AFTER", "10s")
            .with("DROVER_STORAGE__SEGMENT_SPAN", &format!("{SPAN_MS}ms"));
    } else {
        setup = setup.with("DROVER_STORAGE__SEAL_AFTER", "1h");
    }
    let nodes = Nodes::start_at(vec![setup], SHARDS).await?;
    let fleet = nodes.fleet(DEVICES);
    nodes.admin().create_devices(&fleet, 0..CONNECTIONS).await?;
    if is_sealed {
        sleep(Duration::from_millis(SPAN_MS - now().get() % SPAN_MS)).await;
    }
    let plan = closed::Plan {
        warm_up: Duration::ZERO,
        requests_max: Some(each as u64),
        ..closed::Plan::new(Kind::Telemetry, CONNECTIONS, 16, PATIENCE)
    };
    let report = closed::run(&fleet, &plan).await?;
    ensure!(report.acked as usize >= each * CONNECTIONS, "only {report}");
    let messages = report.acked as f64;
    if is_sealed {
        until_counted(&nodes, SEALED_MESSAGES, messages).await?;
    }
    // The CPU time of compactions should not count for the route.
    sleep(SETTLE).await;
    Ok((nodes, messages))
}

async fn until_counted(nodes: &Nodes, name: &str, expected: f64) -> anyhow::Result<()> {
    until_ok(name, PATIENCE, async || {
        sleep(POLL_EVERY).await;
        let count = counter(nodes, 0, name).await?;
        ensure!(count >= expected, "{count} of {expected}");
        Ok(())
    })
    .await
}
