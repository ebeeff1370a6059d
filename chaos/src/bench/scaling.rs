//! Measures whether more nodes do more work: clusters of three, six and nine, each with ten rules.
//!
//! Each node has a small CPU quota, so that nine fit on one machine as if each had its own cores.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use tokio::time::{Instant, sleep};

use super::figures::System;
use super::hub::{DEVICES, SHARDS};
use super::site::{RULE, backlog, define_rules};
use super::{Options, Row, Sitting, input};
use crate::cgroup::Quotas;
use crate::load::{Kind, Payload, closed};
use crate::nodes::Nodes;
use crate::nodes::status::groups;
use crate::peers::until_ok;

/// The sizes of the clusters, with their figures.
pub(super) const SIZES: [(usize, &str); 3] =
    [(3, "a second, 3 nodes"), (6, "a second, 6 nodes"), (9, "a second, 9 nodes")];

const CORES: f64 = 0.15;
const CONNECTIONS: usize = 2_000;
/// A turn takes 24 s by default.
const LENGTH_TIMES: u32 = 3;
/// A leader may keep its group for five minutes before it hands it over for balance.
const PATIENCE: Duration = Duration::from_mins(20);
/// The placement is final when it has been even for this long.
const REST: Duration = Duration::from_secs(10);
/// Each look takes CPU from the quotas.
const LOOK: Duration = Duration::from_millis(250);

pub(super) async fn all(sitting: &mut Sitting) {
    if sitting.options.wants(Row::Scaling) {
        for (count, metric) in SIZES {
            let result = Box::pin(measure(sitting, count, metric)).await;
            sitting.note(metric, result);
        }
    }
}

async fn measure(sitting: &mut Sitting, count: usize, metric: &str) -> anyhow::Result<()> {
    let quotas = Quotas::create(count)?;
    let measured = Box::pin(rate(&sitting.options, &quotas, count)).await;
    let added = measured.map(|rate| sitting.add(Row::Scaling, System::Drover3, metric, vec![rate]));
    added.and(quotas.remove().await)
}

/// The messages a second of a new cluster. Its quotas begin when the devices are registered and the groups are placed.
async fn rate(options: &Options, quotas: &Quotas, count: usize) -> anyhow::Result<f64> {
    let setups = (0..count).map(|node| quotas.setup(node)).collect();
    let nodes = Nodes::start_at(setups, SHARDS).await?;
    let (fleet, devices) = (nodes.fleet(DEVICES), options.scaled(CONNECTIONS));
    define_rules(&nodes, &input::ten_rules()).await?;
    nodes.admin().create_with_twins(&fleet, 0..devices, input::twin).await?;
    until_even(&nodes, count).await?;
    quotas.set(CORES)?;

    let plan = closed::Plan::new(Kind::Telemetry, devices, 1, options.duration() * LENGTH_TIMES);
    let plan = closed::Plan { warm_up: Duration::ZERO, payload: Payload::WithTime, ..plan };
    let mut connections = closed::Connections::open(&fleet, &plan).await?;
    // The first turn is a warm-up.
    turn(&nodes, &mut connections, &plan).await?;
    turn(&nodes, &mut connections, &plan).await
}

/// The messages a second of one turn. It ends when the rules have read every message.
async fn turn(
    nodes: &Nodes,
    connections: &mut closed::Connections,
    plan: &closed::Plan,
) -> anyhow::Result<f64> {
    let begun = Instant::now();
    let report = connections.run(plan).await?;
    ensure!(report.failed_connections == 0 && report.unanswered == 0, "{report}");
    while !backlog(nodes, RULE).await.is_ok_and(|left| left == 0) {
        ensure!(begun.elapsed() < PATIENCE, "the rules do not catch up");
        sleep(LOOK).await;
    }
    let rate = connections.sent() as f64 / begun.elapsed().as_secs_f64();
    eprintln!("scaling: {} nodes, {rate:.0} a second", nodes.count());
    Ok(rate)
}

/// Waits until nothing splits or moves, and `count` nodes each lead their share of the groups.
async fn until_even(nodes: &Nodes, count: usize) -> anyhow::Result<()> {
    let is_even = async || {
        let (status, mut led) = (nodes.admin().status().await?, BTreeMap::<u32, usize>::new());
        ensure!(status.moves.is_empty() && status.splits.is_empty(), "groups split or move");
        for group in groups(&status) {
            *led.entry(group.leader.context("a group has no leader")?).or_default() += 1;
        }
        let all = groups(&status).count();
        let has_share = led.values().all(|groups| *groups <= all.div_ceil(count));
        ensure!(has_share && led.len() == count, "the nodes lead {led:?}");
        Ok(())
    };
    until_ok("the groups are spread", PATIENCE, async || {
        sleep(LOOK * 4).await;
        is_even().await?;
        sleep(REST).await;
        is_even().await
    })
    .await
}
