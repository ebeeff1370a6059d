//! Injects the faults of a run. Time is divided into periods of a few seconds, each with its own random faults or none.

mod files;
mod leaders;
mod splits;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use drover_cluster::core::ids::{GroupId, ShardId};
use drover_cluster::raft::log_record;
use drover_cluster::storage::{Table, keys};
use rand::Rng;
use rand::rngs::StdRng;
use turmoil::Sim;

use self::files::{FileFault, STARVATION_MS};
use self::leaders::Strikes;
use super::history::History;
use super::network::host;
use super::node::Machine;
use super::observe::Observer;
use super::operator::Operator;
use super::orders::Order;
use super::plan::{Fault, Plan, stream};
use super::sockets::HOST;

/// The probability of each fault of the plan in a period.
const LIKELY: f64 = 0.5;
const SLOW: Duration = Duration::from_millis(250);
/// The most records that are damaged together.
const ROTTEN_MAX: usize = 8;

/// A planned action.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Act {
    Crash(u32),
    PowerCut,
    Start(u32),
    /// Damages some records on the machine's disk.
    Rot(u32),
    /// Restores all links at the end of a period.
    Restore,
    /// Draws the next period.
    Period,
    /// The operator wants a group split.
    Split,
    /// Switches a machine off for so long that it misses a split of this group.
    Leave(u32, GroupId),
    /// Starts a machine that was off during a split of this group.
    Return(u32, GroupId),
    File(FileFault),
}

pub(super) struct Faults {
    draw: StdRng,
    /// For kinds of faults that were added later, so that kept seeds still draw the same faults from `draw`.
    other_draw: StdRng,
    split_draw: StdRng,
    file_draw: StdRng,
    plan: Plan,
    history: History,
    operator: Operator,
    /// Planned actions by time in milliseconds, and then in the order they were planned.
    due: BTreeMap<(u64, u64), Act>,
    planned: u64,
    down: BTreeSet<u32>,
    strikes: Option<Strikes>,
    is_over: bool,
}

impl Faults {
    /// Prepares the faults. From here on, disks may fail.
    pub(super) fn new(
        plan: &Plan,
        history: History,
        operator: Operator,
        machines: &[Machine],
        now_ms: u64,
    ) -> Self {
        for machine in machines {
            machine.disk.set_behaviour(plan.disk);
        }
        let draw = stream(plan.seed, "faults", 0);
        let begin_ms = now_ms + if plan.starves_moves() { STARVATION_MS } else { 0 };
        let mut faults = Self {
            draw,
            other_draw: stream(plan.seed, "other faults", 0),
            split_draw: stream(plan.seed, "splits", 0),
            file_draw: stream(plan.seed, "files", 0),
            plan: plan.clone(),
            history,
            operator,
            due: BTreeMap::new(),
            planned: 0,
            down: BTreeSet::new(),
            strikes: Strikes::new(plan, begin_ms),
            is_over: false,
        };
        faults.plan_at(begin_ms, Act::Period);
        for after_ms in &plan.splits_ms {
            faults.plan_at(now_ms + after_ms, Act::Split);
        }
        faults.plan_file_faults(now_ms);
        faults
    }

    fn plan_at(&mut self, at_ms: u64, act: Act) {
        self.planned += 1;
        self.due.insert((at_ms, self.planned), act);
    }

    /// Performs the actions that are due.
    pub(super) fn step(
        &mut self,
        now_ms: u64,
        sim: &mut Sim<'_>,
        machines: &[Machine],
        observer: &mut Observer,
    ) {
        let failed = std::mem::take(&mut self.history.lock().failed);
        for (node, _) in failed {
            self.history.lock().counts.faults.syncs_failed += 1;
            self.crash(node, now_ms, sim, machines, observer);
        }
        for birth in observer.take_births() {
            self.disturb(birth, now_ms, sim, observer);
        }
        self.strike_leader(now_ms, machines, observer);
        while let Some(entry) = self.due.first_entry()
            && entry.key().0 <= now_ms
        {
            match entry.remove() {
                Act::Crash(node) => {
                    self.history.lock().counts.faults.crashes += 1;
                    self.crash(node, now_ms, sim, machines, observer);
                }
                Act::PowerCut => {
                    self.history.lock().counts.faults.power_cuts += 1;
                    for machine in machines {
                        self.crash(machine.number, now_ms, sim, machines, observer);
                    }
                }
                Act::Start(node) => self.start(node, sim),
                Act::Rot(node) => self.rot(&machines[node as usize - 1], observer),
                Act::File(fault) => self.harm_files(fault, now_ms, machines, observer),
                Act::Restore => self.restore(sim),
                Act::Period if self.is_over => {}
                Act::Period => self.begin_period(now_ms, sim),
                Act::Split => self.want_split(now_ms, observer),
                Act::Return(node, parent) => self.bring_back(node, parent, sim, observer),
                Act::Leave(node, parent) => {
                    self.crash(node, now_ms, sim, machines, observer);
                    self.keep_away(node, parent, now_ms);
                }
            }
        }
        match self.operator.take_outside(now_ms) {
            Some(Order::Lose(node)) => self.crash(node, now_ms, sim, machines, observer),
            Some(Order::Empty(node)) => {
                self.start_empty(&machines[node as usize - 1], sim, observer);
            }
            Some(Order::Revive(node)) => self.start(node, sim),
            Some(_) | None => {}
        }
    }

    /// Ends all faults: restores links and disks, and starts every node that is not lost for good.
    pub(super) fn end(&mut self, sim: &mut Sim<'_>, machines: &[Machine]) {
        self.is_over = true;
        self.history.note("the faults are over");
        self.restore(sim);
        for machine in machines {
            machine.disk.set_behaviour(self.plan.disk.sound());
            machine.disk.set_refuses_files(false);
        }
        self.history.lock().wants_scrub = true;
        self.want_erasure();
        for node in self.down.clone() {
            self.start(node, sim);
        }
        self.due.clear();
        self.operator.wind_up();
    }

    fn crash(
        &mut self,
        node: u32,
        now_ms: u64,
        sim: &mut Sim<'_>,
        machines: &[Machine],
        observer: &mut Observer,
    ) {
        if !self.down.insert(node) {
            return;
        }
        let disk = &machines[node as usize - 1].disk;
        let unsynced = disk.unsynced();
        let lost = disk.crash();
        self.history.note(format_args!(
            "node {node} loses power, and {lost} of {unsynced} unsynced writes"
        ));
        {
            let counts = &mut self.history.lock().counts.faults;
            counts.writes_unsynced += unsynced as u64;
            counts.writes_lost += lost as u64;
        }
        sim.crash(host(node));
        observer.forget(node);
        let pause_ms = self.draw.random_range(50..3_000);
        self.plan_at(now_ms + pause_ms, Act::Start(node));
    }

    fn start(&mut self, node: u32, sim: &mut Sim<'_>) {
        if !self.operator.is_lost(node) && self.down.remove(&node) {
            self.note_start(node);
            sim.bounce(host(node));
        }
    }

    /// Starts a lost machine again, with an empty disk.
    fn start_empty(&mut self, machine: &Machine, sim: &mut Sim<'_>, observer: &mut Observer) {
        let node = machine.number;
        machine.disk.wipe();
        observer.forget(node);
        self.down.remove(&node);
        self.history.note(format_args!("node {node} has power again, and an empty disk"));
        sim.bounce(host(node));
    }

    fn note_start(&self, node: u32) {
        self.history.note(format_args!("node {node} has power again"));
    }

    fn begin_period(&mut self, now_ms: u64, sim: &mut Sim<'_>) {
        let length_ms = self.draw.random_range(2_000..=self.plan.period_ms_max);
        let end_ms = now_ms + length_ms;
        self.plan_at(end_ms, Act::Restore);
        self.plan_at(end_ms, Act::Period);
        if self.draw.random_bool(self.plan.quiet) {
            self.history.note("a quiet period");
            self.history.lock().counts.faults.quiet_periods += 1;
            return;
        }
        for fault in self.plan.faults.clone() {
            if self.draw.random_bool(LIKELY) {
                self.begin(fault, now_ms, end_ms, sim);
            }
        }
        if let Some(node) = self.plan.rotting.filter(|_| self.other_draw.random_bool(LIKELY)) {
            let at_ms = self.other_draw.random_range(now_ms..end_ms);
            self.plan_at(at_ms, Act::Rot(node));
        }
        if self.plan.cuts_devices_off && self.other_draw.random_bool(LIKELY) {
            self.cut_devices_off(sim);
        }
    }

    /// Damages some neighbouring records of one replica, as a bad block would. In the log it only damages entries: if the record
    /// with the replica's identity were lost, the node could only be replaced.
    fn rot(&mut self, machine: &Machine, observer: &Observer) {
        let draw = &mut self.other_draw;
        let shard = draw.random_range(0..self.plan.shards);
        let shard = ShardId::new(shard, self.plan.shard_count()).expect("below the count");
        let group = observer.group_of(shard);
        // Most blocks of a real disk hold messages, and many tables are empty in a short run.
        let any = Table::ALL[draw.random_range(0..Table::ALL.len())];
        let table = if draw.random_bool(LIKELY) { Table::Stream } else { any };
        let range = if table == Table::Log {
            log_record::entry_keys(group, 0..u64::MAX)
        } else if table == Table::Group && self.down.contains(&machine.number) {
            // Without its position, a replica that misses a split cannot tell which shards it has. The checks allow no overlap.
            keys::stream(shard)..keys::shard(shard).end
        } else {
            keys::shard(shard)
        };
        let (place, count) = (draw.random_range(0..usize::MAX), draw.random_range(1..=ROTTEN_MAX));
        let rotten = machine.disk.rot(table, &range, place, count);
        self.history.lock().counts.faults.records_rotted += rotten as u64;
        self.history.note(format_args!(
            "fault: {rotten} records of shard {shard} in {table:?} rot at node {}",
            machine.number
        ));
    }

    /// Cuts the MQTT devices off from one node, in one or both directions.
    fn cut_devices_off(&mut self, sim: &mut Sim<'_>) {
        let powered = self.operator.powered();
        let node = powered[self.other_draw.random_range(0..powered.len())];
        let way = self.other_draw.random_range(0..3);
        self.history.lock().counts.faults.devices_cut_off += 1;
        self.history.note(format_args!("fault: devices are cut off from node {node}, way {way}"));
        match way {
            0 => sim.partition(HOST, host(node)),
            1 => sim.partition_oneway(HOST, host(node)),
            _ => sim.partition_oneway(host(node), HOST),
        }
    }

    fn begin(&mut self, fault: Fault, now_ms: u64, end_ms: u64, sim: &mut Sim<'_>) {
        let powered = self.operator.powered();
        let place = self.draw.random_range(0..powered.len());
        let (node, other) = (powered[place], powered[(place + 1) % powered.len()]);
        let at_ms = self.draw.random_range(now_ms..end_ms);
        self.history.note(format_args!("fault: {fault:?} of node {node}"));
        match fault {
            Fault::Crash => self.plan_at(at_ms, Act::Crash(node)),
            Fault::PowerCut => self.plan_at(at_ms, Act::PowerCut),
            Fault::Isolate => {
                self.history.lock().counts.faults.partitions += 1;
                self.each_other(node, |other| sim.partition(host(node), host(other)));
            }
            Fault::OneWay => {
                self.history.lock().counts.faults.partitions += 1;
                sim.partition_oneway(host(node), host(other));
            }
            Fault::Hold => {
                self.history.lock().counts.faults.holds += 1;
                self.each_other(node, |other| sim.hold(host(node), host(other)));
            }
            Fault::Slow => {
                self.history.lock().counts.faults.slow_periods += 1;
                sim.set_max_message_latency(SLOW);
            }
        }
    }

    fn each_other(&self, node: u32, mut act: impl FnMut(u32)) {
        (1..=self.plan.machines).filter(|other| *other != node).for_each(&mut act);
    }

    fn restore(&self, sim: &mut Sim<'_>) {
        sim.set_max_message_latency(self.plan.latency_max);
        for node in 1..=self.plan.machines {
            sim.repair(HOST, host(node));
            self.each_other(node, |other| {
                if other > node {
                    sim.release(host(node), host(other));
                    sim.repair(host(node), host(other));
                }
            });
        }
    }
}
