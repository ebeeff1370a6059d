//! The simulation: a cluster of whole nodes in one process on virtual time, with power losses and partitions.
//!
//! [`plan`] draws a run from a seed. `node` is a machine that runs the unchanged product above its storage, and `workload` has
//! its clients. `sockets` has devices that use MQTT, and `broker` the clients of the broker. `operator` changes the members, and
//! `faults` injects faults. `observe` checks the disks during the run, and [`verdict`] compares what clients saw with what the
//! disks contain at the end. [`restarts`], [`failover`] and [`growth`] are simulations of their own: of one node, of three, and of many.
//! [`sites`] has two hubs.
//!
//! A seed always gives the same run, event by event. Static variables of some libraries would carry over from one run to the
//! next, so [`seeds`] starts a process for each seed.

mod actions;
mod assets;
mod batches;
mod broker;
mod clock;
mod counts;
pub mod failover;
mod faults;
pub mod growth;
mod history;
mod ledgers;
mod mailboxes;
mod network;
mod node;
mod observe;
mod operator;
mod orders;
mod panics;
pub mod plan;
mod present;
pub mod restarts;
mod samples;
pub mod seeds;
mod shelves;
pub mod sites;
mod sockets;
pub mod verdict;
mod workload;

pub use counts::Counts;

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::{Duration, UNIX_EPOCH};

use drover_core::mutants::{Mutation, is_planted};
use futures::future::{OptionFuture, join};
use turmoil::Sim;

use crate::broker::Workload;
use crate::promises::Violation;
use faults::Faults;
use history::{History, Phase};
use network::Directory;
use node::Machine;
use observe::Observer;
use operator::Operator;
use plan::Plan;
use samples::GivenUp;
use sockets::Fleet;
use verdict::{Evidence, Verdict};

const TICK: Duration = Duration::from_millis(1);
const LOOK_EVERY_MS: u64 = 500;
/// Splits are noticed before the followers have applied them.
const SPLITS_EVERY_MS: u64 = 10;
const SPANS_EVERY_MS: u64 = 50;
const FILES_EVERY_MS: u64 = 100;
/// Time for creating the cluster.
const START_MS_MAX: u64 = 60_000;
/// Time for finishing the operator's actions after the faults.
const ORDERS_MS_MAX: u64 = 60_000;
/// Time after that until every shard accepts writes and all replicas agree (I-38).
const HEAL_MS_MAX: u64 = 30_000;
/// Time for the campaigns and jobs that have begun. It does not count towards [`HEAL_MS_MAX`].
const ROLLOUTS_MS_MAX: u64 = 180_000;
/// Time for the clients of the broker to receive everything. It does not count either.
const BROKER_MS_MAX: u64 = 60_000;
/// Time for the asset to fill its gaps, and for the last action of a rule. It does not count either.
const PLANT_MS_MAX: u64 = 60_000;
/// Looking for those reads all streams.
const PLANT_EVERY_MS: u64 = 2_000;
/// Time for repairing, fetching and removing files of history. It does not count either.
const FILES_MS_MAX: u64 = 30_000;
/// After this time under load, every shard has files.
const SEALED_MS: u64 = 2_500;
/// Buffer size of a socket, in segments.
const SOCKET_SEGMENTS: usize = 4_096;

/// Runs a plan on this thread and returns the verdict.
pub fn run(plan: Plan) -> Verdict {
    panics::watch();
    let given_up = GivenUp::default();
    let mut run = Run::new(plan);
    metrics::with_local_recorder(&given_up, || run.carry_out());
    run.judge(&given_up)
}

struct Run {
    plan: Rc<Plan>,
    history: History,
    machines: Vec<Machine>,
    devices: Rc<Vec<drover_cluster::core::ids::DeviceId>>,
    operator: Operator,
    observer: Observer,
    broker: Option<Rc<Workload<broker::Machines>>>,
    sim: Sim<'static>,
}

impl Run {
    fn new(plan: Plan) -> Self {
        let plan = Rc::new(plan);
        let history = History::new();
        let devices = Rc::new(node::devices(&plan));
        let mut sim = turmoil::Builder::new()
            .rng_seed(plan.seed)
            .epoch(UNIX_EPOCH)
            .tick_duration(TICK)
            .simulation_duration(Duration::from_hours(1))
            .min_message_latency(TICK)
            .max_message_latency(plan.latency_max)
            .tcp_capacity(SOCKET_SEGMENTS)
            .enable_random_order()
            .build();
        let directory = Directory::new(plan.nodes);
        let operator = Operator::new(&plan, history.clone());
        let machine = |number| {
            let (plan, devices, history) = (Rc::clone(&plan), Rc::clone(&devices), history.clone());
            Machine::new(number, plan, devices, history, directory.clone(), operator.clone())
        };
        let machines: Vec<_> = (1..=plan.machines).map(machine).collect();
        for machine in &machines {
            let machine = machine.clone();
            sim.host(network::host(machine.number), move || machine.clone().live());
        }
        let speakers = devices[devices.len() - plan.socket_devices..].to_vec();
        let fleet = Fleet::new(Rc::clone(&plan), history.clone(), &speakers);
        let broker = broker::workload(&plan, &history).map(Rc::new);
        let clients = broker.clone();
        sim.host(sockets::HOST, move || {
            let (fleet, clients) = (fleet.clone(), clients.clone());
            async move {
                let brokering = OptionFuture::from(clients.as_deref().map(broker::run));
                join(fleet.live(), Box::pin(brokering)).await.0
            }
        });
        let observer = Observer::new(history.clone(), &plan, directory);
        Self { plan, history, machines, devices, operator, observer, broker, sim }
    }

    fn now_ms(&self) -> u64 {
        self.sim.elapsed().as_millis() as u64
    }

    fn carry_out(&mut self) {
        let started = |run: &mut Self| {
            let finished = run.history.lock().finished.len();
            finished > run.plan.nodes as usize && run.broker.iter().all(|it| it.has_begun())
        };
        if !self.step_until(START_MS_MAX, None, started) {
            return self.give_up("I-38 start", "the cluster did not start");
        }
        self.enter(Phase::Load);
        self.operator.begin(self.now_ms() + if self.plan.starves_moves() { SEALED_MS } else { 0 });
        let (history, operator) = (self.history.clone(), self.operator.clone());
        let mut faults = Faults::new(&self.plan, history, operator, &self.machines, self.now_ms());
        self.step_until(self.plan.faults_ms, Some(&mut faults), |_| false);
        faults.end(&mut self.sim, &self.machines);
        self.heal(&mut faults);
    }

    /// Waits for the cluster to recover after the faults: the operator's actions, placement, clients and replicas (I-38).
    fn heal(&mut self, faults: &mut Faults) {
        self.enter(Phase::Heal);
        if !self.step_until(ORDERS_MS_MAX, Some(faults), |run| run.operator.is_done()) {
            return self.give_up("I-38 heal", "what the operator has begun cannot be finished");
        }
        let healed_ms = self.now_ms();
        self.step_until(HEAL_MS_MAX / 3, Some(faults), |_| false);
        if !self.step_until(HEAL_MS_MAX - HEAL_MS_MAX / 3, Some(faults), Self::is_settled) {
            return self.give_up("I-38 heal", "the replicas are not where they should be");
        }
        let spare_ms = HEAL_MS_MAX.saturating_sub(self.now_ms() - healed_ms);
        let has_rolled_out = |run: &mut Self| run.history.lock().has_rolled_out;
        if self.plan.has_rollouts()
            && !self.step_until(ROLLOUTS_MS_MAX, Some(faults), has_rolled_out)
        {
            return self.give_up("I-38 heal", "a campaign or a job does not end");
        }
        let has_brokered = |run: &mut Self| run.history.lock().has_brokered;
        if self.broker.is_some() && !self.step_until(BROKER_MS_MAX, Some(faults), has_brokered) {
            return self.give_up("I-38 heal", "the clients of the broker do not finish");
        }
        if self.plan.has_plant() {
            // The verdict names a gap that stays, or an action that does not come.
            self.step_until(PLANT_MS_MAX, Some(faults), |run| {
                run.now_ms().is_multiple_of(PLANT_EVERY_MS) && run.has_plant_settled()
            });
        }
        let unsettled = |run: &mut Self| run.observer.unsettled_file(&run.machines);
        let has_files =
            |run: &mut Self| run.now_ms().is_multiple_of(LOOK_EVERY_MS) && unsettled(run).is_none();
        if !self.step_until(FILES_MS_MAX, Some(faults), has_files)
            && let Some(violation) = unsettled(self)
        {
            return self.history.violate(violation);
        }
        let until_ms = self.now_ms() + spare_ms;
        let left_ms = |run: &Self| until_ms.saturating_sub(run.now_ms());
        self.enter(Phase::Final);
        self.history.lock().finished.clear();
        let powered = self.operator.powered();
        let finished = |run: &mut Self| {
            powered.iter().all(|node| run.history.lock().finished.get(node) == Some(&true))
        };
        if !self.step_until(left_ms(self), Some(faults), finished) {
            return self.give_up("I-38 heal", "not every node could write and read everything");
        }
        if !self.step_until(left_ms(self), Some(faults), Self::replicas_agree) {
            self.give_up("I-38 heal", "the replicas have not come together");
        }
    }

    fn has_plant_settled(&self) -> bool {
        let streams =
            self.plan.shard_count().shards().map(|shard| {
                Some((shard.number(), self.observer.stream(&self.machines, shard).ok()?))
            });
        let streams: Option<BTreeMap<_, _>> = streams.collect();
        streams.is_some_and(|it| {
            assets::sums(&it).iter().all(|sum| sum.gap().is_none())
                && present::check(&it).1.is_empty()
        })
    }

    fn enter(&self, phase: Phase) {
        self.history.note(format_args!("phase {phase:?}"));
        self.history.lock().phase = phase;
    }

    fn give_up(&self, invariant: &'static str, seen: &str) {
        self.history.violate(Violation::new(invariant, "the cluster", seen));
    }

    /// Steps until `is_done`, for at most `ms` milliseconds. Returns whether it was done.
    fn step_until(
        &mut self,
        ms: u64,
        mut faults: Option<&mut Faults>,
        is_done: impl Fn(&mut Self) -> bool,
    ) -> bool {
        let until_ms = self.now_ms() + ms;
        while self.now_ms() < until_ms {
            if let Err(error) = self.sim.step() {
                self.give_up("no panic", &error.to_string());
                return true;
            }
            self.history.lock().now = self.sim.elapsed();
            let now_ms = self.now_ms();
            if let Some(faults) = &mut faults {
                faults.step(now_ms, &mut self.sim, &self.machines, &mut self.observer);
            }
            if now_ms.is_multiple_of(SPLITS_EVERY_MS) {
                self.observer.find_splits(&self.machines);
            }
            if now_ms.is_multiple_of(LOOK_EVERY_MS) {
                self.observer.look(&self.machines);
            } else if now_ms.is_multiple_of(SPANS_EVERY_MS) {
                self.observer.check_spans(&self.machines);
                if now_ms.is_multiple_of(FILES_EVERY_MS) {
                    self.observer.check_files(&self.machines);
                }
            }
            if now_ms.is_multiple_of(10) && (is_done(self) || self.has_found_mutant()) {
                return true;
            }
        }
        false
    }

    /// The first violation proves that a planted mistake is found. A real one runs to its end, which may show more of it.
    fn has_found_mutant(&self) -> bool {
        Mutation::ALL.into_iter().any(is_planted)
            && (self.broker.iter().any(|it| it.has_violations())
                || !self.history.lock().violations.is_empty())
    }

    /// Whether the members are as the operator wants them and every group has its replicas in the right places.
    fn is_settled(&mut self) -> bool {
        self.observer.look(&self.machines);
        self.observer.is_settled(&self.operator.members())
    }

    /// Whether all replicas of each group cover its shards and have applied the same entries. The observer checks that their
    /// states are then equal.
    fn replicas_agree(&mut self) -> bool {
        let standings = self.observer.look(&self.machines);
        self.observer.spans().into_iter().all(|span| {
            let group = span.group();
            let of_group = standings.get(&group);
            let hosts = self.observer.hosts(group);
            let replicas: Vec<_> = hosts.iter().map(|host| of_group?.get(host)).collect();
            let is_level = |replica: Option<&observe::Standing>| {
                replica == replicas[0]
                    && replica.is_some_and(|it| it.applied == it.last && it.span == Some(span))
            };
            !replicas.is_empty() && replicas.iter().copied().all(is_level)
        })
    }

    fn judge(mut self, given_up: &GivenUp) -> Verdict {
        self.observer.check_files(&self.machines);
        let simulated_ms = self.now_ms();
        if let Some(clients) = &self.broker {
            broker::judge(clients);
        }
        let mut history = self.history.lock();
        let evidence = Evidence {
            plan: &self.plan,
            history: &mut history,
            observer: &self.observer,
            machines: &self.machines,
            devices: &self.devices,
            given_up,
        };
        verdict::judge(evidence, simulated_ms)
    }
}
