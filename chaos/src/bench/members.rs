//! Measures nodes that join and leave under load, and planned moves of leaders.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use drover_core::ids::{DeviceId, ShardCount, ShardId};
use drover_proto::admin::ClusterStatus;
use tokio::time::{Instant, sleep};

use super::figures::System;
use super::hub::{DEVICES as DEVICE_IDS, SETTLE, SHARDS, fill};
use super::{Row, Sitting};
use crate::fleet::Fleet;
use crate::http;
use crate::load::steady::Steady;
use crate::nodes::status::groups;
use crate::nodes::{NodeSetup, Nodes, Shape, Spare};
use crate::peers::until_ok;

const DEVICES: usize = 64;
/// Stored before the first move, so that there is data to copy. In messages of 200 bytes.
const STORED: usize = 400_000;
const REPLICAS: usize = 3;
/// Enough for five nodes, so that no group splits and only moves are measured.
const GROUPS: u32 = 16;
const SENT_BYTES: &str = "drover_raft_snapshot_bytes_sent_total";
/// After a few minutes a group has written more entries than its log keeps, so a new replica needs a snapshot. With this setting
/// the young groups of this test need one, too.
const ENTRIES_KEPT: [&str; 2] = ["DROVER_RAFT__LOG_ENTRIES_KEPT", "500"];
/// Moves that take longer fail the measurement.
const PATIENCE: Duration = Duration::from_mins(5);
const LOOK: Duration = Duration::from_millis(100);
/// Long enough that no message waits for the one before: the measured delay is that of the move.
const PAUSE: Duration = Duration::from_millis(20);
/// Drains, of the two other nodes in turn. Each moves about five leaders away and back.
const DRAINS: usize = 8;
/// The node that the measured devices connect to. It is never drained, so leaders move and sessions stay.
const WATCHED: usize = 2;

pub(super) async fn all(sitting: &mut Sitting) {
    if sitting.options.wants_any(&[Row::Grow, Row::Shrink]) {
        let result = grow_and_shrink(sitting).await;
        sitting.note("3 to 5 nodes and back", result);
    }
    if sitting.options.wants(Row::Handover) {
        let result = handovers(sitting).await;
        sitting.note("planned leader moves", result);
    }
}

async fn grow_and_shrink(sitting: &mut Sitting) -> anyhow::Result<()> {
    let setup = NodeSetup {
        environment: vec![ENTRIES_KEPT.map(str::to_owned).into()],
        ..NodeSetup::default()
    };
    let mut nodes = Nodes::start_in(vec![setup.clone(); 3], SHARDS, Some(GROUPS)).await?;
    let fleet = nodes.fleet(DEVICE_IDS);
    nodes.admin().create_devices(&fleet, 0..100).await?;
    fill(&fleet, sitting.options.scaled(STORED)).await?;
    sleep(SETTLE).await;
    // Devices connect to the founding members only. Their sessions survive the growth and the shrinking, so only moves are
    // measured.
    let load = Steady::start(&fleet, DEVICES, Duration::ZERO);
    let mut spares = [nodes.spare(setup.clone())?, nodes.spare(setup)?];
    let pages: Vec<SocketAddr> =
        nodes.http().into_iter().chain(spares.each_ref().map(Spare::http)).collect();

    let three = throughput(sitting, &load).await;
    let watch = Watch::begin(&nodes, &load, &pages).await?;
    for spare in &mut spares {
        spare.join(&nodes.admin().join_token().await?)?;
    }
    let joined: Vec<u32> = until_ok("two nodes have joined", PATIENCE, async || {
        spares.iter().map(|spare| spare.number().context("it is no member yet")).collect()
    })
    .await?;
    let share = GROUPS as usize * REPLICAS / 5;
    let grown =
        watch.until(|status| joined.iter().all(|node| replicas(status, *node) >= share)).await?;
    sleep(SETTLE).await;
    let five = throughput(sitting, &load).await;
    grown.report(sitting, Row::Grow, three, five, share * joined.len());

    let status = nodes.admin().status().await?;
    let ideal = joined.iter().map(|node| replicas(&status, *node)).sum();
    let watch = Watch::begin(&nodes, &load, &pages).await?;
    // Drain both at once, so that nothing moves from the first to the second.
    for node in &joined {
        nodes.admin().drain(*node).await?;
    }
    let shrunk =
        watch.until(|status| joined.iter().all(|node| replicas(status, *node) == 0)).await?;
    sleep(SETTLE).await;
    let after = throughput(sitting, &load).await;
    shrunk.report(sitting, Row::Shrink, five, after, ideal);
    ensure!(load.lost() == 0, "{} connections of nodes that stayed were lost", load.lost());
    nodes.check_alive()
}

/// Acknowledgements a second.
async fn throughput(sitting: &Sitting, load: &Steady) -> f64 {
    let (begin, acked) = (Instant::now(), load.acked());
    sleep(sitting.options.duration()).await;
    (load.acked() - acked) as f64 / begin.elapsed().as_secs_f64()
}

/// Replicas of groups on the node with this number.
fn replicas(status: &ClusterStatus, node: u32) -> usize {
    groups(status).flat_map(|group| &group.replicas).filter(|r| r.node == node).count()
}

/// Size of a snapshot of one replica in bytes, averaged over all groups.
async fn replica_bytes(nodes: &Nodes) -> anyhow::Result<f64> {
    let (status, mut sum) = (nodes.admin().status().await?, 0);
    for first in groups(&status).filter_map(|group| group.shard) {
        sum += nodes.admin().snapshot_bytes(first).await?;
    }
    Ok(sum as f64 / groups(&status).count() as f64)
}

/// Bytes of snapshots that all nodes have sent. A node that does not answer counts as 0.
async fn sent_bytes(pages: &[SocketAddr]) -> f64 {
    let mut sum = 0.0;
    for page in pages {
        let page = http::get(*page, "/metrics").await.unwrap_or_default();
        sum += http::metric(&page, SENT_BYTES).unwrap_or_default();
    }
    sum
}

/// Observes the cluster while replicas move.
struct Watch<'a> {
    nodes: &'a Nodes,
    load: &'a Steady,
    pages: &'a [SocketAddr],
    /// Bytes of one replica, and of all snapshots sent before the moves.
    bytes: f64,
    sent: f64,
    begun: Instant,
    acked: u64,
    /// Shard, source, target and start time of each move.
    moves: BTreeSet<(u32, Option<u32>, u32, i64, i32)>,
}

/// Measurements of finished moves.
struct Moved {
    moves: usize,
    took: Duration,
    per_second: f64,
    /// Size of one replica, averaged over before and after.
    replica_bytes: f64,
    sent_bytes: f64,
}

impl<'a> Watch<'a> {
    async fn begin(
        nodes: &'a Nodes,
        load: &'a Steady,
        pages: &'a [SocketAddr],
    ) -> anyhow::Result<Self> {
        let bytes = replica_bytes(nodes).await?;
        let sent = sent_bytes(pages).await;
        let (begun, acked) = (Instant::now(), load.acked());
        Ok(Self { nodes, load, pages, bytes, sent, begun, acked, moves: BTreeSet::new() })
    }

    /// Waits until no move is left and `is_done` holds.
    async fn until(mut self, is_done: impl Fn(&ClusterStatus) -> bool) -> anyhow::Result<Moved> {
        loop {
            // A node that has just joined may not answer yet.
            if let Ok(status) = self.nodes.admin().status().await {
                for m in &status.moves {
                    let Some(began) = m.began else { continue };
                    self.moves.insert((m.shard, m.from, m.to, began.seconds, began.nanos));
                }
                if status.moves.is_empty() && is_done(&status) {
                    return self.end().await;
                }
            }
            tracing::debug!(
                ms = self.begun.elapsed().as_millis(),
                acked = self.load.acked() - self.acked,
                moves = self.moves.len(),
                "looked"
            );
            let waited = self.begun.elapsed();
            ensure!(waited < PATIENCE, "it moves still after {waited:?}\n{}", self.nodes.logs());
            sleep(LOOK).await;
        }
    }

    async fn end(self) -> anyhow::Result<Moved> {
        let took = self.begun.elapsed();
        let acked = self.load.acked() - self.acked;
        let sent_bytes = sent_bytes(self.pages).await - self.sent;
        let replica_bytes = f64::midpoint(self.bytes, replica_bytes(self.nodes).await?);
        let per_second = acked as f64 / took.as_secs_f64();
        Ok(Moved { moves: self.moves.len(), took, per_second, replica_bytes, sent_bytes })
    }
}

impl Moved {
    fn report(&self, sitting: &mut Sitting, row: Row, before: f64, after: f64, ideal: usize) {
        let ideal_bytes = self.replica_bytes * ideal as f64;
        let figures = [
            ("replicas copied", self.moves as f64),
            ("replicas copied to the ideal", self.moves as f64 / ideal as f64),
            ("MB sent", self.sent_bytes / 1e6),
            ("bytes sent to the ideal", self.sent_bytes / ideal_bytes),
            ("s until nothing moves", self.took.as_secs_f64()),
            ("a second before", before),
            ("a second meanwhile", self.per_second),
            ("a second after", after),
            ("throughput meanwhile to before", self.per_second / before),
            (
                "throughput meanwhile to the less of before and after",
                self.per_second / before.min(after),
            ),
        ];
        for (metric, value) in figures {
            sitting.add(row, System::Drover3, metric, vec![value]);
        }
    }
}

/// Moves leaders by draining the two other nodes in turn. The balancer moves them back.
async fn handovers(sitting: &mut Sitting) -> anyhow::Result<()> {
    let mut nodes = Nodes::start(&Shape { nodes: 3, shards: SHARDS, groups: Some(GROUPS) }).await?;
    let mut fleet = nodes.fleet(DEVICE_IDS);
    nodes.admin().create_devices(&fleet, 0..DEVICES).await?;
    fleet.addresses = vec![fleet.addresses[WATCHED]];
    let load = Steady::start(&fleet, DEVICES, PAUSE);
    let shards = shards_of(&fleet)?;
    sleep(SETTLE).await;
    load.take_worst();
    let mut quiet: Vec<Duration> = Vec::new();
    let mut met: Vec<Duration> = Vec::new();
    for round in 0..if sitting.options.quick { DRAINS / 4 } else { DRAINS } {
        let node = (round % WATCHED) as u32 + 1;
        for ask in [Ask::Leave, Ask::Lead] {
            load.take_worst();
            sleep(SETTLE / 5).await;
            quiet.extend(load.take_worst());
            met.extend(moved(&nodes, &load, &shards, node, ask).await?);
        }
    }
    ensure!(load.lost() == 0, "{} connections were lost", load.lost());
    ensure!(!met.is_empty(), "no leader of a device moved");
    let drover = System::Drover3;
    sitting.add(Row::Handover, drover, "acknowledgements that met a move", vec![met.len() as f64]);
    for (metric, quantile) in [("p50 ms", 0.5), ("p99 ms", 0.99), ("max ms", 1.0)] {
        sitting.add(Row::Handover, drover, metric, vec![at_quantile(&mut met, quantile)]);
    }
    let quiet = at_quantile(&mut quiet, 0.5);
    sitting.add(Row::Handover, drover, "ms, the worst of a device in a quiet second", vec![quiet]);
    nodes.check_alive()
}

/// Whether a node is to give up its leaders or to lead again.
#[derive(Clone, Copy)]
enum Ask {
    Leave,
    Lead,
}

/// Sends the request and waits until leaders have moved. Returns the slowest acknowledgement of each device whose shard has a new
/// leader.
async fn moved(
    nodes: &Nodes,
    load: &Steady,
    shards: &[u32],
    node: u32,
    ask: Ask,
) -> anyhow::Result<Vec<Duration>> {
    let before = leaders(&nodes.admin().status().await?);
    match ask {
        Ask::Leave => nodes.admin().drain_for_restart(node).await?,
        Ask::Lead => nodes.admin().undrain(node).await?,
    }
    let begun = Instant::now();
    loop {
        let leaders = leaders(&nodes.admin().status().await?);
        let led = leaders.values().filter(|leader| **leader == Some(node)).count();
        let is_done = match ask {
            Ask::Leave => led == 0,
            Ask::Lead => led > 0,
        };
        if is_done && leaders.values().all(Option::is_some) {
            break;
        }
        ensure!(begun.elapsed() < PATIENCE, "leaders do not move\n{}", nodes.logs());
        sleep(LOOK).await;
    }
    // More leaders may move after the first. By the end of this pause, messages that waited for one are acknowledged.
    sleep(SETTLE).await;
    let after = leaders(&nodes.admin().status().await?);
    let worst = load.take_worst().into_iter().zip(shards);
    let met = worst.filter(|(_, shard)| before.get(shard) != after.get(shard));
    Ok(met.map(|(worst, _)| worst).collect())
}

fn leaders(status: &ClusterStatus) -> BTreeMap<u32, Option<u32>> {
    status.shards.iter().filter_map(|shard| Some((shard.shard?, shard.leader))).collect()
}

/// The shard of each device.
fn shards_of(fleet: &Fleet) -> anyhow::Result<Vec<u32>> {
    let count = ShardCount::new(SHARDS).context("a legal count")?;
    let shard = |number| {
        let device: DeviceId = fleet.id(number).parse().context("a legal id")?;
        Ok(ShardId::of(&device, count).number())
    };
    (0..DEVICES).map(shard).collect()
}

/// In milliseconds.
fn at_quantile(values: &mut [Duration], quantile: f64) -> f64 {
    values.sort_unstable();
    let rank = (values.len().saturating_sub(1) as f64 * quantile).round() as usize;
    values.get(rank).map_or(0.0, |value| value.as_secs_f64() * 1_000.0)
}
