//! The kill test: it kills nodes with SIGKILL while devices send, and checks that nothing acknowledged is lost.
//!
//! [`plan`] draws a run from a seed. [`device`] is a device that only sends. [`talk`] runs commands and methods ([`recipient`],
//! [`backend`], [`caller`]), and [`rollouts`] campaigns and jobs. A [`gateway`] sends over AMQP, and [`consumers`] read at the
//! Event Hubs endpoint. [`brokered`] has the clients of the broker, [`pumped`] a rule across devices, [`summed`] an
//! asset, [`notified`] a notification, [`leased`] a changing tag, and [`polled`] a Modbus unit. Only [`crate::run`] turns those on.
//! [`faults`] kills and restarts, [`readback`] reads what the cluster has kept, and [`report`] gives
//! the verdict. The same seed gives the same timetable and the same devices, but real processes interleave differently each time.
//!
//! This test cannot show missing fsyncs, because a kernel keeps what a killed process has written. The simulation and
//! [`crate::run`] drop unsynced data, too.

mod backend;
mod brokered;
mod caller;
mod clock;
mod consumers;
mod device;
pub mod failover;
mod faults;
mod gateway;
mod leased;
mod notified;
pub mod plan;
mod polled;
pub(crate) mod pumped;
pub(crate) mod readback;
mod recipient;
pub mod report;
mod rollouts;
mod routed;
pub(crate) mod ruled;
mod summed;
mod talk;

pub use talk::UnderWay;

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::fleet::Fleet;
use crate::history::DeviceHistory;
use crate::nodes::{NodeSetup, Nodes, status};
use crate::promises::amqp::Amqp;
use crate::promises::assets::Assets;
use crate::promises::notifications::Notifications;
use crate::promises::p1_telemetry::Streams;
use crate::promises::p3_commands::{self, Terms};
use crate::promises::p9_actions::Actions;
use crate::promises::plant::Plant;
use crate::promises::{Checked, Violation, p1_telemetry, p2_twin, p4_methods};
use crate::rollouts::Record;
use brokered::Brokered;
use clock::Clock;
use consumers::Consumers;
use failover::Failover;
use gateway::{GATEWAYS, Gateway};
use leased::Leased;
use notified::Notified;
use plan::Plan;
use polled::Polled;
use pumped::Pumped;
use recipient::LOCK_MAX;
use report::{Findings, Report};
use rollouts::Rolling;
use routed::Routed;
use summed::Summed;
use talk::{Talk, Talked, joined};

/// Time for devices to get all answers after the faults have ended.
const HEAL_TIMEOUT: Duration = Duration::from_secs(30);

/// The hub's default for deliveries of one command.
const DELIVERIES_MAX: u32 = 10;

/// Runs the plan on a cluster of its own.
pub async fn run(plan: &Plan) -> anyhow::Result<Report> {
    let setups = vec![NodeSetup::default().sealing_soon(); plan.nodes];
    let mut nodes = Nodes::start_in(setups, plan.shards, Some(plan.groups)).await?;
    let kill = async |nodes: &mut Nodes, begin| faults::run(plan, nodes, begin).await;
    let (kills, driven) = drive(plan, &mut nodes, kill).await?;
    let kills = kills?;
    ensure!(driven.unfinished.is_empty(), "{}", driven.unfinished.join("\n"));
    let times: Vec<u64> = kills.iter().map(|kill| kill.at_ms).collect();
    let findings = Findings {
        failover: Failover::measure(&kills, &driven.senders),
        under_way_at_kills: driven.under_way.at(&times),
        checked: driven.checked,
        terms: driven.terms,
    };
    Ok(Report::new(plan, &kills, findings, &driven.histories))
}

/// What devices, back ends and callers did, and the results of the checks.
#[derive(Default)]
pub struct Driven {
    /// Devices that only send, over MQTT.
    pub senders: Vec<DeviceHistory>,
    /// All devices.
    pub histories: Vec<DeviceHistory>,
    pub checked: Checked,
    /// The stream of each shard at the end.
    pub streams: Streams,
    /// The times at which commands and calls were in flight.
    pub under_way: UnderWay,
    /// By how much the terms of all Raft groups have grown, added up.
    pub terms: u64,
    /// Errors that kept the cluster or its clients from finishing. With any of them, the promises are not checked, because the
    /// histories are incomplete.
    pub unfinished: Vec<String>,
}

/// Runs the devices of `plan` while `faults` runs, and then checks the promises. `faults` must undo every fault before it
/// returns.
pub async fn drive<F>(
    plan: &Plan,
    nodes: &mut Nodes,
    faults: impl AsyncFnOnce(&mut Nodes, Instant) -> F,
) -> anyhow::Result<(F, Driven)> {
    let clock = Clock::start();
    let consumers = Consumers::start(plan, nodes).await?;
    let readers = Readers { consumers, routed: Routed::start(nodes).await? };
    ruled::start(nodes).await?;
    if let Some(pumped) = Pumped::of(plan) {
        Box::pin(pumped.start(nodes)).await?;
    }
    let devices = Devices::start(plan, nodes, clock).await?;
    if let Some(summed) = Summed::of(plan) {
        Box::pin(summed.start(nodes)).await?;
    }
    let before = status::terms(&nodes.admin().status().await?);
    let faults = faults(nodes, clock.begin()).await;
    let mut driven = devices.finish(plan, nodes, &readers).await;
    if let Some(after) = driven.note(nodes.admin().status().await) {
        driven.terms = status::terms(&after).saturating_sub(before);
    }
    Ok((faults, driven))
}

impl Driven {
    /// Records an error, so that the run can continue to its end.
    pub(crate) fn note<T>(&mut self, outcome: anyhow::Result<T>) -> Option<T> {
        outcome.map_err(|error| self.unfinished.push(format!("{error:#}"))).ok()
    }
}

/// The clients that follow the streams during a run.
struct Readers {
    routed: Routed,
    consumers: Consumers,
}

/// Reads back what the cluster has kept and checks all promises.
async fn check(
    plan: &Plan,
    nodes: &Nodes,
    readers: &Readers,
    histories: &[DeviceHistory],
    talked: &Talked,
    rolled: &Record,
    clock: Clock,
) -> anyhow::Result<(Checked, Streams)> {
    ruled::wait(nodes).await?;
    let actions = match Pumped::of(plan) {
        Some(pumped) => Box::pin(pumped.check(nodes)).await?,
        None => Actions::default(),
    };
    let assets = match Summed::of(plan) {
        Some(summed) => Box::pin(summed.check(plan, nodes)).await?,
        None => Assets::default(),
    };
    let kept = readback::read(nodes, plan.shards, histories).await?;
    let mut telemetry = p1_telemetry::check(histories, &kept.streams);
    telemetry.violations.extend(kept.violations);
    let run = clock.unix_ms_at(0).saturating_sub(plan.skew_ms)..=clock.unix_ms() + plan.skew_ms;
    if let Some((earliest, latest)) = kept.times
        && !(run.contains(&earliest) && run.contains(&latest))
    {
        let seen = format!("they are stamped {earliest} to {latest}, the run was {run:?}");
        telemetry.violations.push(Violation::new("I-40 the right time", "messages", seen));
    }
    let terms = Terms { deliveries_max: DELIVERIES_MAX, skew_ms: plan.skew_ms };
    let checked = Checked {
        telemetry,
        twins: p2_twin::check(histories, &kept.twins),
        commands: p3_commands::check(&talked.mailboxes, &kept.ledgers, terms),
        methods: p4_methods::check(&talked.calls),
        routes: readers.routed.check(&kept.items).await,
        rules: ruled::check(nodes, &kept.told, histories).await?,
        actions,
        assets,
        rollouts: crate::promises::rollouts::check(rolled, &kept.rollouts),
        amqp: Amqp { confirmed: talked.confirmed(), ..readers.consumers.check(&kept.events).await },
        ..Checked::default()
    };
    Ok((checked, kept.streams))
}

/// All devices of a run.
struct Devices {
    senders: JoinSet<DeviceHistory>,
    gateways: JoinSet<Vec<DeviceHistory>>,
    stop: watch::Sender<bool>,
    talk: Talk,
    rolling: Rolling,
    brokered: Brokered,
    notified: Option<Notified>,
    polled: Option<Polled>,
    leased: Option<Leased>,
    clock: Clock,
}

impl Devices {
    async fn start(plan: &Plan, nodes: &Nodes, clock: Clock) -> anyhow::Result<Self> {
        let senders = Fleet { clean_session: false, ..nodes.fleet("kill-{n}") };
        nodes.admin().create_devices(&senders, 0..plan.devices).await?;
        let rolling = Rolling::start(plan, nodes).await?;
        let brokered = Brokered::start(plan, nodes).await?;
        let polled = if plan.has_actions {
            Some(Box::pin(Polled::start(nodes, clock)).await?)
        } else {
            None
        };
        let notified =
            if plan.has_actions { Some(Box::pin(Notified::start(nodes)).await?) } else { None };
        let leased =
            if plan.has_actions { Some(Box::pin(Leased::start(nodes)).await?) } else { None };
        let (stop, stopped) = watch::channel(false);
        let senders = start_senders(plan, senders, clock.begin(), &stopped)?;
        let gateways = start_gateways(plan, nodes, clock.begin(), &stopped).await?;
        let talk = Talk::start(plan, nodes, clock).await?;
        Ok(Self {
            senders,
            gateways,
            stop,
            talk,
            rolling,
            brokered,
            notified,
            polled,
            leased,
            clock,
        })
    }

    /// Call this after the faults. Waits until all clients have their answers, then checks the promises.
    async fn finish(mut self, plan: &Plan, nodes: &mut Nodes, readers: &Readers) -> Driven {
        let mut driven = Driven::default();
        driven.note(nodes.until_led(HEAL_TIMEOUT).await);
        self.brokered.stop();
        if let Some(notified) = &self.notified {
            notified.stop();
        }
        let talked = driven.note(self.talk.finish().await);
        let told = self.stop.send(true);
        driven.note(told.context("every device has ended before it was told to"));
        let senders = driven.note(joined(&mut self.senders).await);
        let gateways = driven.note(joined(&mut self.gateways).await).unwrap_or_default();
        let rolled = driven.note(Box::pin(self.rolling.finish()).await).unwrap_or_default();
        let broker = self.brokered.finish().await;
        let notifications = match self.notified {
            Some(notified) => notified.finish().await,
            None => Notifications::default(),
        };
        let plant = match self.polled {
            Some(polled) => {
                driven.note(Box::pin(polled.finish(plan, nodes)).await).unwrap_or_default()
            }
            None => Plant::default(),
        };
        let mistagged = match self.leased {
            Some(leased) => driven.note(Box::pin(leased.finish()).await).unwrap_or_default(),
            None => Vec::new(),
        };
        driven.note(nodes.check_alive());
        let mut talked = talked.unwrap_or_default();
        if Duration::from_millis(plan.skew_ms) >= LOCK_MAX {
            talked.allow_relocking();
        }
        driven.under_way = talked.under_way();
        driven.senders = senders.unwrap_or_default();
        driven.senders.sort_by(|a, b| a.device.cmp(&b.device));
        driven.histories =
            [driven.senders.clone(), gateways.concat(), talked.telemetry.clone()].concat();
        if driven.unfinished.is_empty() {
            let checked =
                check(plan, nodes, readers, &driven.histories, &talked, &rolled, self.clock).await;
            (driven.checked, driven.streams) = driven.note(checked).unwrap_or_default();
        }
        driven.checked.broker = broker;
        driven.checked.notifications = notifications;
        driven.checked.plant = plant;
        driven.checked.routes.violations.extend(mistagged);
        for devices in &gateways {
            let amqp = &mut driven.checked.amqp;
            let count = if devices.len() == 1 {
                &mut amqp.acknowledged_alone
            } else {
                &mut amqp.acknowledged_shared
            };
            let sent = devices.iter().flat_map(|device| &device.transmissions);
            *count += sent.filter(|sent| sent.acked_ms.is_some()).count() as u64;
        }
        driven
    }
}

fn start_senders(
    plan: &Plan,
    fleet: Fleet,
    begin: Instant,
    stopped: &watch::Receiver<bool>,
) -> anyhow::Result<JoinSet<DeviceHistory>> {
    let fleet = Arc::new(fleet);
    let mut tasks = JoinSet::new();
    for number in 0..plan.devices {
        let shard = plan.shard_of(&fleet.id(number))?;
        let device = device::Device::new(number, shard, Arc::clone(&fleet), plan, begin);
        tasks.spawn(device.run(stopped.clone()));
    }
    Ok(tasks)
}

async fn start_gateways(
    plan: &Plan,
    nodes: &Nodes,
    begin: Instant,
    stopped: &watch::Receiver<bool>,
) -> anyhow::Result<JoinSet<Vec<DeviceHistory>>> {
    let fleet = Arc::new(nodes.fleet_amqp("kill-amqp-{n}")?);
    let mut tasks = JoinSet::new();
    for numbers in GATEWAYS.into_iter().filter(|_| plan.has_amqp) {
        nodes.admin().create_devices(&fleet, numbers.clone()).await?;
        tasks.spawn(Gateway::new(plan, Arc::clone(&fleet), numbers, begin)?.run(stopped.clone()));
    }
    Ok(tasks)
}
