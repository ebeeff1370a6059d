//! Measures whether more nodes do more work: clusters of three, six and nine, and one that grows from three to six.
//!
//! Each node has a small CPU quota, so that nine fit on one machine as if each had its own cores.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use tokio::time::{Instant, sleep};

use super::cgroup::Quotas;
use super::figures::{System, median};
use super::hub::{DEVICES, SHARDS};
use super::site::{RULE, backlog, define_rules};
use super::{Options, Row, Sitting, input};
use crate::fleet::Fleet;
use crate::load::steady::Steady;
use crate::load::{Kind, Payload, closed};
use crate::nodes::Nodes;
use crate::nodes::status::groups;
use crate::peers::until_ok;

/// The sizes of the clusters, with their figures without and with rules.
pub(super) const SIZES: [(usize, [&str; 2]); 3] = [
    (3, ["a second, 3 nodes, no rules", "a second, 3 nodes, ten rules"]),
    (6, ["a second, 6 nodes, no rules", "a second, 6 nodes, ten rules"]),
    (9, ["a second, 9 nodes, no rules", "a second, 9 nodes, ten rules"]),
];
pub(super) const BEFORE: &str = "a second, 3 nodes";
pub(super) const AFTER: &str = "a second, grown to 6 nodes";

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
        for (count, metrics) in SIZES {
            for (metric, has_rules) in metrics.into_iter().zip([false, true]) {
                let result = with_quotas(count, async |quotas| {
                    let hub = Hub::start(&sitting.options, quotas, count, has_rules).await?;
                    let rates = hub.rates(&sitting.options).await?;
                    sitting.add(Row::Scaling, System::Drover3, metric, rates);
                    Ok(())
                });
                let result = Box::pin(result).await;
                sitting.note(metric, result);
            }
        }
    }
    if sitting.options.wants(Row::ScaleOut) {
        let result = Box::pin(with_quotas(6, async |quotas| grow(sitting, quotas).await)).await;
        sitting.note("3 to 6 nodes", result);
    }
}

async fn with_quotas(
    nodes: usize,
    work: impl AsyncFnOnce(&Quotas) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let quotas = Quotas::create(nodes)?;
    let worked = work(&quotas).await;
    worked.and(quotas.remove().await)
}

/// Three nodes join while the devices send at half of the best rate. Then the devices reconnect over all six.
async fn grow(sitting: &mut Sitting, quotas: &Quotas) -> anyhow::Result<()> {
    let options = sitting.options.clone();
    let mut add = |metric, values| sitting.add(Row::ScaleOut, System::Drover3, metric, values);
    let mut hub = Hub::start(&options, quotas, 3, true).await?;
    let before = hub.rates(&options).await?;
    let pause = 2.0 * hub.devices as f64 / median(&before).context("there was no turn")?;
    add(BEFORE, before);

    let load = Steady::start(&hub.fleet, hub.devices, Duration::from_secs_f64(pause));
    let (begun, mut spares) = (Instant::now(), Vec::new());
    for node in 3..6 {
        let mut spare = hub.nodes.spare(quotas.setup(node))?;
        spare.join(&hub.nodes.admin().join_token().await?)?;
        hub.fleet.addresses.push(spare.mqtt());
        spares.push(spare);
    }
    until_even(&hub.nodes, 6).await?;
    add("s until six nodes share the groups", vec![begun.elapsed().as_secs_f64()]);
    add("a second meanwhile", vec![load.acked() as f64 / begun.elapsed().as_secs_f64()]);
    add("connections lost meanwhile", vec![load.lost() as f64]);
    drop(load);
    add(AFTER, hub.rates(&options).await?);
    hub.nodes.check_alive()
}

struct Hub {
    nodes: Nodes,
    fleet: Fleet,
    devices: usize,
    has_rules: bool,
}

impl Hub {
    /// The quotas begin when the devices are registered and the groups are placed.
    async fn start(
        options: &Options,
        quotas: &Quotas,
        count: usize,
        has_rules: bool,
    ) -> anyhow::Result<Self> {
        let setups = (0..count).map(|node| quotas.setup(node)).collect();
        let nodes = Nodes::start_at(setups, SHARDS).await?;
        let (fleet, devices) = (nodes.fleet(DEVICES), options.scaled(CONNECTIONS));
        if has_rules {
            define_rules(&nodes, &input::ten_rules()).await?;
        }
        nodes.admin().create_with_twins(&fleet, 0..devices, input::twin).await?;
        until_even(&nodes, count).await?;
        quotas.set(CORES)?;
        Ok(Self { nodes, fleet, devices, has_rules })
    }

    /// The messages a second of each turn but the first, which is a warm-up. A turn ends when the rules have read every message.
    async fn rates(&self, options: &Options) -> anyhow::Result<Vec<f64>> {
        let duration = options.duration() * LENGTH_TIMES;
        let plan = closed::Plan::new(Kind::Telemetry, self.devices, 1, duration);
        let plan = closed::Plan { warm_up: Duration::ZERO, payload: Payload::WithTime, ..plan };
        let mut connections = closed::Connections::open(&self.fleet, &plan).await?;
        let mut rates = Vec::new();
        for _ in 0..=options.repeats() {
            let begun = Instant::now();
            let report = connections.run(&plan).await?;
            ensure!(report.failed_connections == 0 && report.unanswered == 0, "{report}");
            while self.has_rules && !backlog(&self.nodes, RULE).await.is_ok_and(|left| left == 0) {
                ensure!(begun.elapsed() < PATIENCE, "the rules do not catch up");
                sleep(LOOK).await;
            }
            let rate = connections.sent() as f64 / begun.elapsed().as_secs_f64();
            eprintln!("scaling: {} nodes, {rate:.0} a second", self.fleet.addresses.len());
            rates.push(rate);
        }
        Ok(rates.split_off(1))
    }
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
        // An earlier build keeps one group on three nodes.
        ensure!(has_share && (led.len() == count || count == 3), "the nodes lead {led:?}");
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
