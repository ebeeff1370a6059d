//! Grows a cluster with default settings from one node to nine, while its fleet grows with it.
//!
//! Nodes join one at a time, and each gets devices of its own, as a load balancer would send it the new connections. No device ever
//! reconnects on purpose. At the end, every acknowledged message is read back.

use std::collections::{BTreeMap, HashSet};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use drover_proto::admin::ClusterStatus;
use tokio::time::{Instant, sleep};

use super::figures::System;
use super::hub::{SHARDS, start};
use super::{Row, Sitting};
use crate::fleet::Fleet;
use crate::load::paced::{Paced, fingerprint};
use crate::nodes::status::groups;
use crate::nodes::{NodeSetup, Nodes, Spare};
use crate::peers::until_ok;

pub(super) const MISSING: &str = "messages acknowledged and not read back";
pub(super) const LOST: &str = "connections lost";
pub(super) const UNEVEN: [&str; 3] = [
    "replicated shards of a node, most to mean",
    "led shards of a node, most to mean",
    "CPU of a node, most to mean",
];

const NODES: usize = 9;
const DEVICES_PER_NODE: usize = 500;
/// Nine nodes on one small machine handle the resulting 900 messages a second.
const EVERY: Duration = Duration::from_secs(5);
/// The next node joins when nothing has split or moved for this long.
const REST: Duration = Duration::from_secs(3);
/// Longer than two rounds of the balancer of leaders, so the last placement is final.
const LAST_REST: Duration = Duration::from_secs(25);
const PATIENCE: Duration = Duration::from_mins(5);
const LOOK: Duration = Duration::from_millis(500);

pub(super) async fn all(sitting: &mut Sitting) {
    if sitting.options.wants(Row::Expansion) {
        let result = expand(sitting).await;
        sitting.note("1 to 9 nodes", result);
    }
}

async fn expand(sitting: &mut Sitting) -> anyhow::Result<()> {
    let each = sitting.options.scaled(DEVICES_PER_NODE);
    let (mut nodes, fleet) = start(1, SHARDS).await?;
    nodes.admin().create_devices(&fleet, 0..NODES * each).await?;
    let (mut load, mut spares) = (Paced::default(), Vec::new());
    load.add(&fleet, 0..each, EVERY);
    sleep(EVERY).await;
    let begun = Instant::now();
    for count in 2..=NODES {
        let spare = join(&nodes).await?;
        let there = Fleet { addresses: vec![spare.mqtt()], ..fleet.clone() };
        load.add(&there, (count - 1) * each..count * each, EVERY);
        spares.push(spare);
        let status = until_rest(&nodes, count, REST).await?;
        tracing::info!(nodes = count, groups = groups(&status).count(), "the cluster has grown");
    }
    let took = begun.elapsed();
    let status = until_rest(&nodes, NODES, LAST_REST).await?;
    let (growing, growing_for) = (load.take(), begun.elapsed());

    let (before, duration) = (cpu_seconds(&nodes, &spares)?, sitting.options.duration() * 3);
    sleep(duration).await;
    let cpu = cpu_seconds(&nodes, &spares)?.into_iter().zip(before);
    let cpu: Vec<f64> = cpu.map(|(after, before)| after - before).collect();
    let grown = load.take();
    drop(load);

    let connects = growing.connects + grown.connects;
    ensure!(connects >= (NODES * each) as u64, "only {connects} devices have connected");
    let acknowledged: HashSet<u64> = growing.bodies.iter().chain(&grown.bodies).copied().collect();
    let (meanwhile, after) = (growing.report(growing_for), grown.report(duration));
    let [replicated, led] = shards_of_nodes(&status);
    for (metric, value) in [
        ("messages acknowledged", acknowledged.len() as f64),
        (MISSING, missing(&nodes, acknowledged).await? as f64),
        (LOST, (growing.lost + grown.lost) as f64),
        ("s until nine nodes have their replicas", took.as_secs_f64()),
        ("groups at the end", groups(&status).count() as f64),
        ("meanwhile, p99 ms", meanwhile.p99_ms),
        ("meanwhile, max ms", meanwhile.max_ms),
        ("afterwards, p99 ms", after.p99_ms),
        (
            "afterwards, CPU us a message, all nodes",
            cpu.iter().sum::<f64>() * 1e6 / after.acked as f64,
        ),
        (UNEVEN[0], most_to_mean(&replicated)),
        (UNEVEN[1], most_to_mean(&led)),
        (UNEVEN[2], most_to_mean(&cpu)),
    ] {
        sitting.add(Row::Expansion, System::Drover3, metric, vec![value]);
    }
    for spare in &mut spares {
        ensure!(spare.is_up()?, "a node that joined has ended by itself");
    }
    nodes.check_alive()
}

async fn join(nodes: &Nodes) -> anyhow::Result<Spare> {
    let mut spare = nodes.spare(NodeSetup::default())?;
    spare.join(&nodes.admin().join_token().await?)?;
    let is_member = async || spare.number().context("it is no member yet");
    until_ok("a node has joined", PATIENCE, is_member).await?;
    Ok(spare)
}

/// Waits until this many nodes have replicas, and no replica or leader has moved for `rest`.
async fn until_rest(nodes: &Nodes, count: usize, rest: Duration) -> anyhow::Result<ClusterStatus> {
    let (begun, mut changed, mut before) = (Instant::now(), Instant::now(), None);
    loop {
        sleep(LOOK).await;
        let status = nodes.admin().status().await.unwrap_or_default();
        let shares = shards_of_nodes(&status);
        let is_placed = shares[0].len() == count
            && status.moves.is_empty()
            && status.splits.is_empty()
            && groups(&status).all(|group| group.leader.is_some());
        if !is_placed || before.as_ref() != Some(&shares) {
            changed = Instant::now();
        } else if changed.elapsed() >= rest {
            return Ok(status);
        }
        ensure!(
            begun.elapsed() < PATIENCE,
            "{count} nodes do not come to rest: {shares:?}\n{}",
            nodes.logs()
        );
        before = Some(shares);
    }
}

/// For each node with a replica: of how many shards it has one, and how many it leads.
fn shards_of_nodes(status: &ClusterStatus) -> [Vec<f64>; 2] {
    let mut nodes = BTreeMap::<u32, [f64; 2]>::new();
    for shard in status.shards.iter().filter(|row| row.shard.is_some()) {
        for replica in &shard.replicas {
            let [replicated, led] = nodes.entry(replica.node).or_default();
            *replicated += 1.0;
            *led += f64::from(u8::from(shard.leader == Some(replica.node)));
        }
    }
    [0, 1].map(|which| nodes.values().map(|counts| counts[which]).collect())
}

fn cpu_seconds(nodes: &Nodes, spares: &[Spare]) -> anyhow::Result<Vec<f64>> {
    let usages = std::iter::once(nodes.usage()).chain(spares.iter().map(Spare::usage));
    usages.map(|usage| Ok(usage?.cpu.as_secs_f64())).collect()
}

fn most_to_mean(values: &[f64]) -> f64 {
    values.iter().copied().fold(0.0, f64::max) * values.len() as f64 / values.iter().sum::<f64>()
}

/// How many of these messages are in no stream.
async fn missing(nodes: &Nodes, mut acknowledged: HashSet<u64>) -> anyhow::Result<usize> {
    for shard in 0..SHARDS {
        let read = nodes.admin().each_message(0, shard, u64::MAX, |message| {
            acknowledged.remove(&fingerprint(&message.body));
        });
        read.await?;
    }
    Ok(acknowledged.len())
}
