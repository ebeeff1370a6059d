//! Aims faults at splits. A split takes a few round trips, so random faults would rarely meet one.

use std::ops::Range;

use drover_cluster::core::ids::GroupId;
use rand::Rng;
use rand::seq::IteratorRandom;
use turmoil::Sim;

use super::{Act, Fault, Faults};
use crate::sim::network::host;
use crate::sim::observe::{Birth, Observer};

/// Long enough for the split to end, and mostly for the parent's log to be purged.
const AWAY_MS: Range<u64> = 2_500..6_500;
/// The share of the operator's splits that a replica misses.
const MISSED: f64 = 0.7;
/// The share of those replicas that cannot reach the parent's leader when they return.
const PARENT_LAST: f64 = 0.6;

impl Faults {
    /// Chooses where to split, and often switches a follower off first.
    pub(super) fn want_split(&mut self, now_ms: u64, observer: &Observer) {
        let shards = self.plan.shard_count().shards();
        let inner = shards.filter(|shard| observer.group_of(*shard) != GroupId::Shard(*shard));
        let Some(at) = inner.choose(&mut self.split_draw) else { return };
        self.history.note(format_args!("the operator: split at {at}"));
        self.history.lock().wanted_splits.insert(at);
        let parent = observer.group_of(at);
        if self.down.is_empty() && self.split_draw.random_bool(MISSED) {
            self.send_away(parent, observer.leader(parent), now_ms, observer);
        }
    }

    /// Strikes when the first replica has applied a split. Mostly that is the leader, and the others only have the entry.
    pub(super) fn disturb(
        &mut self,
        Birth { machine, parent }: Birth,
        now_ms: u64,
        sim: &mut Sim<'_>,
        observer: &Observer,
    ) {
        if self.is_over || !self.down.is_empty() {
            return;
        }
        match self.split_draw.random_range(0..8) {
            0 | 1 => self.plan_at(now_ms, Act::Crash(machine)),
            2 | 3 => self.send_away(parent, Some(machine), now_ms, observer),
            4 => self.each_other(machine, |other| sim.partition(host(machine), host(other))),
            5 if self.plan.faults.contains(&Fault::PowerCut) => self.plan_at(now_ms, Act::PowerCut),
            _ => return,
        }
        self.history.note(format_args!("fault: a split of {parent} is disturbed"));
        self.history.lock().counts.faults.splits_disturbed += 1;
    }

    /// Switches off a replica of the group other than `spared`.
    pub(super) fn send_away(
        &mut self,
        group: GroupId,
        spared: Option<u32>,
        now_ms: u64,
        observer: &Observer,
    ) {
        let others = observer.hosts(group).into_iter().filter(|node| Some(*node) != spared);
        if let Some(node) = others.choose(&mut self.split_draw) {
            self.plan_at(now_ms, Act::Leave(node, group));
        }
    }

    /// Postpones the start of a machine that has crashed.
    pub(super) fn keep_away(&mut self, node: u32, parent: GroupId, now_ms: u64) {
        self.due.retain(|_, act| *act != Act::Start(node));
        let away_ms = self.split_draw.random_range(AWAY_MS);
        self.plan_at(now_ms + away_ms, Act::Return(node, parent));
    }

    /// Starts the machine. Often it can catch up with the meta group and the new group before it can with the parent.
    pub(super) fn bring_back(
        &mut self,
        node: u32,
        parent: GroupId,
        sim: &mut Sim<'_>,
        observer: &Observer,
    ) {
        self.start(node, sim);
        let leader = observer.leader(parent).filter(|leader| *leader != node);
        if let Some(leader) = leader.filter(|_| self.split_draw.random_bool(PARENT_LAST)) {
            self.history.note(format_args!("fault: node {node} cannot reach node {leader}"));
            sim.partition(host(node), host(leader));
        }
    }
}
