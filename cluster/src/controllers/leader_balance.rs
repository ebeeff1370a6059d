//! Spreads leaders by load, and moves them away from nodes whose disk or CPU stalls, or whose disk is full.
//!
//! The leader of the meta group regularly asks all members for the write load of their shards, the duration of their syncs and
//! the delay of their timers. From that it orders the replicas of each shard anew (`core::leaders` plans it). The leader of a
//! shard then hands over to the first one (`raft::balance`). No replica moves because of this. A group that stays busy is split.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use drover_core::ids::{GroupId, NodeId, ShardId};
use drover_core::leaders::Loads;
use drover_core::membership::MembershipChange;
use drover_core::meta::MetaChange;
use drover_core::placement::Placement;
use drover_core::{moves, splits};
use tokio::time::{Instant, sleep};
use tracing::{debug, info, warn};

use crate::controllers::replica_moves::leave_meta;
use crate::error::Error;
use crate::hub::cluster::Cluster;
use crate::hub::status::{ClusterStatus, ShardStatus};
use crate::raft::group::Group;
use crate::wire::request::NodeSummary;

/// A disk stalls if a sync takes at least this long …
const SYNC_MS_MIN: u64 = 100;
/// … a CPU stalls if timers are at least this late …
const DELAY_MS_MIN: u64 = 40;
/// … and if that is also so many times the median of all nodes: where all are slow, no other would do better.
const STALL_TIMES: u64 = 8;
/// Timers of a node with a free core are late by a millisecond or two. From this delay on, it has no CPU for a hand-over.
const CORES_FULL_DELAY_MS: u64 = 5;
/// How long a node that has stalled leads nothing: leaders that come and go would be worse than a slow one.
const STALL_REMEMBERED: Duration = Duration::from_mins(1);
/// How long late timers of one node excuse those of the others. It covers a hand-over and the scans of the new leader.
const LATE_REMEMBERED: Duration = Duration::from_mins(5);
/// A group is split if it is busy in so many looks in a row. Groups never merge, so a burst must not split one.
const BUSY_LOOKS: u32 = 6;
/// Load moves no leader until the cluster was calm and uneven in one look for every so many devices, up to a limit.
const DEVICES_PER_CALM_LOOK: u64 = 10_000;
const CALM_LOOKS_MAX: u64 = 6;

/// Counts the looks since the last election, overload or even load.
///
/// A new leader reads all its devices, and measures its load from zero. A plan from those figures would move it again.
#[derive(Debug, Default)]
struct Calm {
    terms: Vec<u64>,
    looks: u64,
}

impl Calm {
    /// Whether load may move leaders now. `counts`: the cluster is uneven, and the nodes concerned are not strained.
    fn look(&mut self, terms: Vec<u64>, counts: bool, devices: u64) -> bool {
        self.looks = if !counts || terms != self.terms { 0 } else { self.looks + 1 };
        self.terms = terms;
        self.looks >= (devices / DEVICES_PER_CALM_LOOK).min(CALM_LOOKS_MAX)
    }
}

/// When each node was last seen to stall, and to have late timers.
#[derive(Debug, Default)]
struct Stalls {
    stalled: BTreeMap<NodeId, Instant>,
    late: BTreeMap<NodeId, Instant>,
}

impl Stalls {
    /// Takes each node's sync time and timer delay in milliseconds. Answers the nodes that should lead nothing.
    ///
    /// If several nodes have had late timers, the load is the cause. It would follow the leadership, so their CPUs do not count.
    fn look(&mut self, syncs: Vec<(u64, NodeId)>, delays: Vec<(u64, NodeId)>) -> BTreeSet<NodeId> {
        let now = Instant::now();
        let late = delays.iter().filter(|(delay_ms, _)| *delay_ms >= DELAY_MS_MIN);
        self.late.extend(late.map(|(_, node)| (*node, now)));
        self.late.retain(|_, seen| now.duration_since(*seen) < LATE_REMEMBERED);
        let cpus = if self.late.len() == 1 { stalling(delays, DELAY_MS_MIN) } else { Vec::new() };
        let disks = stalling(syncs, SYNC_MS_MIN).into_iter().map(|stall| ("disk", stall));
        for (what, (wait_ms, node)) in disks.chain(cpus.into_iter().map(|stall| ("CPU", stall))) {
            if self.stalled.insert(node, now).is_none() {
                warn!(%node, what, wait_ms, "a node stalls: other nodes lead its shards until it has recovered");
            }
        }
        self.stalled.retain(|_, seen| now.duration_since(*seen) < STALL_REMEMBERED);
        self.stalled.keys().copied().collect()
    }
}

/// Runs until the node stops.
pub(crate) async fn run(cluster: Cluster) {
    let (mut stalls, mut busy) = (Stalls::default(), BTreeMap::new());
    let mut calm = Calm::default();
    loop {
        sleep(cluster.shared.config.limits.balance_interval).await;
        let Some(group) = cluster.shared.groups.led(GroupId::Meta) else {
            busy.clear();
            continue;
        };
        if let Err(error) = look(&cluster, &group, &mut stalls, &mut busy, &mut calm).await {
            debug!(%error, "cannot balance the leaders now");
        }
    }
}

async fn look(
    cluster: &Cluster,
    group: &Group,
    stalls: &mut Stalls,
    busy: &mut BTreeMap<ShardId, u32>,
    calm: &mut Calm,
) -> Result<(), Error> {
    let status = cluster.status().await?;
    let reachable = || status.nodes.iter().filter(|node| node.reachable);
    let syncs = reachable().map(|node| (node.summary.sync_ms, node.node)).collect();
    let delays = reachable().map(|node| (node.summary.delay_ms, node.node)).collect();
    let loads = loads(&status, &stalls.look(syncs, delays) | &full_disks(cluster, &status));
    let Some(meta) = cluster.meta() else { return Ok(()) };
    let mut placement = moves::preferences(&meta, Some(&without_noise(&loads)));
    let strained: BTreeSet<_> =
        reachable().filter(|it| is_strained(&it.summary)).map(|it| it.node).collect();
    let terms = status.groups().map(|row| row.term).collect();
    let devices = status.shards.iter().map(|row| row.device_count).sum();
    let counts = !placement.is_empty() && !burdens(&placement, &strained);
    if !calm.look(terms, counts, devices) {
        let is_slow = |node: &NodeId| loads.slow.contains(node);
        placement.retain(|shard, _| meta.placed(*shard).first().is_some_and(is_slow));
    }
    let limit = cluster.shared.config.limits.split_bytes_per_second;
    if let Some(at) = splits::next(&meta, &lasting(busy, &loads, limit)) {
        busy.remove(&meta.group_of(at));
        cluster.change_meta(MetaChange::Membership(MembershipChange::PlanSplit { at })).await?;
    } else if !placement.is_empty() {
        info!(shards = placement.len(), "moving leaders to balance the load");
        let expected_version = meta.version;
        cluster.change_meta(MetaChange::Place { expected_version, placement }).await?;
    }
    leave_meta(group, |node| loads.slow.contains(&node)).await
}

fn is_strained(summary: &NodeSummary) -> bool {
    summary.is_overloaded || summary.delay_ms >= CORES_FULL_DELAY_MS
}

/// Whether one of the nodes has a replica of a group whose leader would change. The new leader needs its followers' answers, too.
fn burdens(planned: &Placement, nodes: &BTreeSet<NodeId>) -> bool {
    planned.values().flatten().any(|node| nodes.contains(node))
}

/// Counts in how many looks in a row each group has written more than `limit`. Answers those that have done so for long enough.
fn lasting(busy: &mut BTreeMap<ShardId, u32>, loads: &Loads, limit: u64) -> BTreeSet<ShardId> {
    let over = loads.shards.iter().filter(|(_, load)| **load > limit);
    *busy = over.map(|(first, _)| (*first, busy.get(first).map_or(1, |looks| looks + 1))).collect();
    busy.iter().filter(|(_, looks)| **looks >= BUSY_LOOKS).map(|(first, _)| *first).collect()
}

/// Nodes that wait much longer than the others, and at least so many milliseconds.
fn stalling(mut waits: Vec<(u64, NodeId)>, ms_min: u64) -> Vec<(u64, NodeId)> {
    waits.sort_unstable();
    let middle = waits.get(waits.len().saturating_sub(1) / 2).map_or(0, |(wait, _)| *wait);
    let limit = middle.saturating_mul(STALL_TIMES).max(ms_min);
    waits.retain(|(wait, _)| *wait >= limit);
    waits
}

/// The nodes with a full disk, unless no node has room. For one that has not answered in time, its last heartbeat counts.
fn full_disks(cluster: &Cluster, status: &ClusterStatus) -> BTreeSet<NodeId> {
    let spaces = cluster.shared.peers.disks().spaces.lock();
    let was_full = |node: NodeId| spaces.get(&node).is_some_and(|it| it.is_below_reserves(1));
    let full = status.nodes.iter().filter(|it| it.summary.is_disk_full || was_full(it.node));
    let full: BTreeSet<_> = full.map(|it| it.node).collect();
    if full.len() < status.nodes.len() { full } else { BTreeSet::new() }
}

fn loads(status: &ClusterStatus, slow: BTreeSet<NodeId>) -> Loads {
    let load = |shard: &ShardStatus| Some((shard.shard?, shard.load));
    Loads { shards: status.groups().filter_map(load).collect(), slow }
}

/// Counts each load within a factor of 1.5 of the median as the median.
///
/// If the groups do not divide evenly, some node leads one more. Each small change of the loads would choose another.
fn without_noise(loads: &Loads) -> Loads {
    let mut sorted: Vec<_> = loads.shards.values().copied().collect();
    sorted.sort_unstable();
    let median = sorted.get(sorted.len() / 2).copied().unwrap_or(0);
    let usual = median - median / 3..=median.saturating_add(median / 2);
    let mut steady = loads.clone();
    for load in steady.shards.values_mut().filter(|load| usual.contains(&**load)) {
        *load = median;
    }
    steady
}

#[cfg(test)]
mod tests {
    use drover_core::ids::ShardCount;
    use drover_core::leaders;

    use super::*;

    #[test]
    fn noise_moves_no_leader_of_four_groups_on_three_nodes_but_a_busy_group_does() {
        let nodes = [1, 2, 3].map(|number| NodeId::new(number, 0));
        let groups = || ShardCount::DEFAULT.shards().take(4);
        let led_by = |first: usize| (0..3).map(|next| nodes[(first + next) % 3]).collect();
        let placement = groups().zip([0, 0, 1, 2].map(led_by)).collect();
        let moved = |kilobytes: [u64; 4]| {
            let shards = groups().zip(kilobytes.map(|load| load * 1024)).collect();
            let loads = without_noise(&Loads { shards, ..Loads::default() });
            leaders::level(&placement, &nodes.into(), &loads).len()
        };
        assert_eq!(moved([130, 110, 100, 80]), 0);
        assert_ne!(moved([300, 110, 100, 80]), 0);
    }

    #[test]
    fn load_moves_the_leaders_of_a_large_fleet_only_after_a_calm_minute() {
        let mut calm = Calm::default();
        assert!(calm.look(vec![1], false, 100), "a small fleet");
        for counts in [true, false] {
            assert!(!calm.look(vec![2], counts, 1_000_000));
            assert_eq!((1..10).find(|_| calm.look(vec![2], true, 1_000_000)), Some(6));
        }
    }

    #[test]
    fn one_strained_replica_holds_back_a_hand_over() {
        let strained = |delay_ms, is_overloaded| {
            is_strained(&NodeSummary { delay_ms, is_overloaded, ..NodeSummary::default() })
        };
        assert!(!strained(2, false) && strained(8, false) && strained(2, true));
        let node = |number| NodeId::new(number, 0);
        let planned = Placement::from([(ShardId::FIRST, vec![node(1), node(2), node(3)])]);
        let held = [1, 2, 3, 4].map(|number| burdens(&planned, &[node(number)].into()));
        assert_eq!(held, [true, true, true, false]);
    }

    #[tokio::test(start_paused = true)]
    async fn late_timers_that_follow_the_leadership_are_no_stall() {
        let mut stalls = Stalls::default();
        let mut look = |delays: [u64; 3]| -> Vec<u32> {
            let delays = delays.into_iter().zip((1..).map(|number| NodeId::new(number, 0)));
            stalls.look(Vec::new(), delays.collect()).iter().map(|node| node.number()).collect()
        };
        assert_eq!(look([90, 3, 3]), [1]);
        tokio::time::advance(STALL_REMEMBERED).await;
        assert_eq!(look([3, 90, 3]), [0; 0], "the successor");
        tokio::time::advance(LATE_REMEMBERED).await;
        assert_eq!(look([3, 3, 90]), [3]);
    }

    #[test]
    fn only_a_lasting_load_makes_a_group_busy() {
        let mut busy = BTreeMap::new();
        let mut look = |load| {
            let loads = Loads { shards: [(ShardId::FIRST, load)].into(), ..Loads::default() };
            lasting(&mut busy, &loads, 100).len()
        };
        let found = [900, 900, 900, 100, 101, 101, 101, 101, 101, 101].map(&mut look);
        assert_eq!(found, [0, 0, 0, 0, 0, 0, 0, 0, 0, 1]);
    }

    #[test]
    fn a_disk_stalls_that_is_slow_where_others_are_not() {
        let stalls = |waits: &[u64]| -> Vec<u32> {
            let nodes = (1..).map(|number| NodeId::new(number, 0));
            let stalling = stalling(waits.iter().copied().zip(nodes).collect(), SYNC_MS_MIN);
            stalling.iter().map(|(_, node)| node.number()).collect()
        };
        assert_eq!(stalls(&[2, 3, 150]), [3]);
        assert_eq!(stalls(&[2, 3, 90]), [0; 0], "slow, and bearable");
        assert_eq!(stalls(&[120, 150, 400]), [0; 0], "all are slow");
        assert_eq!(stalls(&[500, 1]), [1]);
        assert_eq!(stalls(&[5_000]), [0; 0], "there is nobody else");
    }
}
