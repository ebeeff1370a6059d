//! Runs the clients for commands and methods in a kill test: recipients, back ends and callers.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use drover_core::mailbox::Settlement;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use super::HEAL_TIMEOUT;
use super::backend::BackEnd;
use super::caller::{CALLERS, Caller};
use super::clock::Clock;
use super::plan::Plan;
use super::recipient::{Mood, Protocol, Recipient, Seen};
use crate::fleet::Fleet;
use crate::history::commands::{CancelAnswer, MailboxHistory, SendAnswer};
use crate::history::methods::{CallAnswer, CallHistory, MethodCall};
use crate::history::{DeviceHistory, Moment};
use crate::nodes::Nodes;
use crate::nodes::admin::Admin;
use crate::nodes::commands::PATIENCE;

const NAME: &str = "talk-{n}";
const AMQP_RECIPIENTS: usize = 4;
const POLL: Duration = Duration::from_millis(200);

/// The running recipients, back ends and callers.
pub(super) struct Talk {
    admin: Admin,
    devices: Vec<String>,
    mood: watch::Sender<Mood>,
    stop: watch::Sender<bool>,
    recipients: JoinSet<Seen>,
    back_ends: JoinSet<MailboxHistory>,
    callers: JoinSet<(String, Vec<MethodCall>)>,
}

/// What they did and saw, for each device.
#[derive(Debug, Default)]
pub(super) struct Talked {
    pub(super) telemetry: Vec<DeviceHistory>,
    pub(super) mailboxes: Vec<MailboxHistory>,
    pub(super) calls: Vec<CallHistory>,
}

impl Talk {
    /// Registers the devices and starts the clients.
    pub(super) async fn start(plan: &Plan, nodes: &Nodes, clock: Clock) -> anyhow::Result<Self> {
        let by_mqtt = Arc::new(Fleet { clean_session: false, ..nodes.fleet(NAME) });
        let (by_amqp, admin) = (Arc::new(nodes.fleet_amqp(NAME)?), nodes.admin());
        let count = plan.recipients + if plan.has_amqp { AMQP_RECIPIENTS } else { 0 };
        admin.create_devices(&by_mqtt, 0..count).await?;
        let (mood, moods) = watch::channel(Mood::Moody);
        let (stop, stopped) = watch::channel(false);
        let mut talk = Self {
            admin: admin.clone(),
            devices: (0..count).map(|number| by_mqtt.id(number)).collect(),
            mood,
            stop,
            recipients: JoinSet::new(),
            back_ends: JoinSet::new(),
            callers: JoinSet::new(),
        };
        for (number, device) in talk.devices.iter().enumerate() {
            let (protocol, fleet, callers) = if number < plan.recipients {
                (Protocol::Mqtt, &by_mqtt, CALLERS)
            } else {
                (Protocol::Amqp, &by_amqp, 0)
            };
            let shard = plan.shard_of(device)?;
            // Keeps these seeds apart from those of the devices that only send.
            let seed = plan.seed.wrapping_add(1_000_000 * (1 + number as u64));
            let recipient = Recipient::new(number, shard, Arc::clone(fleet), clock, seed);
            talk.recipients.spawn(recipient.run(protocol, moods.clone()));
            let back_end = BackEnd::new(admin.clone(), device, clock, seed + 1);
            talk.back_ends.spawn(back_end.run(stopped.clone()));
            for caller in 0..callers {
                let seed = seed + 2 + caller;
                let caller = Caller::new(admin.clone(), device, clock, seed, caller);
                let (device, stopped) = (device.clone(), stopped.clone());
                talk.callers.spawn(async move { (device, caller.run(stopped).await) });
            }
        }
        Ok(talk)
    }

    /// Stops back ends and callers, and lets the devices complete all waiting commands. Call this after the faults.
    pub(super) async fn finish(mut self) -> anyhow::Result<Talked> {
        self.mood.send_replace(Mood::Diligent);
        self.stop.send_replace(true);
        let mut mailboxes = joined(&mut self.back_ends).await?;
        let calls = joined(&mut self.callers).await?;
        self.until_nothing_waits().await?;
        self.mood.send_replace(Mood::Done);
        let mut talked = Talked::default();
        for seen in joined(&mut self.recipients).await? {
            let device = seen.telemetry.device.clone();
            let position = mailboxes.iter().position(|mailbox| mailbox.device == device);
            let mut mailbox =
                mailboxes.swap_remove(position.context("each device has a back end")?);
            mailbox.connections = seen.connections;
            mailbox.deliveries = seen.deliveries;
            talked.mailboxes.push(mailbox);
            let of_device = calls.iter().filter(|(called, _)| *called == device);
            let calls = of_device.flat_map(|(_, calls)| calls).cloned().collect();
            talked.calls.push(CallHistory { device, calls, executions: seen.executions });
            talked.telemetry.push(seen.telemetry);
        }
        Ok(talked)
    }

    /// Waits until all mailboxes are empty or the time is up. The checks find what still waits then.
    async fn until_nothing_waits(&self) -> anyhow::Result<()> {
        let begun = Instant::now();
        for device in &self.devices {
            while begun.elapsed() < HEAL_TIMEOUT
                && !self.admin.waiting_commands(device).await?.is_empty()
            {
                sleep(POLL).await;
            }
        }
        Ok(())
    }
}

pub(super) async fn joined<T: 'static>(tasks: &mut JoinSet<T>) -> anyhow::Result<Vec<T>> {
    let mut all = Vec::with_capacity(tasks.len());
    // Each client ends by itself in time; this limit catches a bug in one.
    timeout(HEAL_TIMEOUT * 2, async {
        while let Some(ended) = tasks.join_next().await {
            all.push(ended.context("a client's task panicked")?);
        }
        anyhow::Ok(())
    })
    .await
    .context("the clients do not end")??;
    Ok(all)
}

impl Talked {
    /// Allows repeated deliveries on one connection. The nodes' clocks jumped further than a lock lasts, so any lock may have
    /// expired.
    pub(super) fn allow_relocking(&mut self) {
        for delivery in self.mailboxes.iter_mut().flat_map(|mailbox| &mut mailbox.deliveries) {
            delivery.may_be_relocked = true;
        }
    }

    /// The number of completions that the hub has confirmed.
    pub(super) fn confirmed(&self) -> u64 {
        let deliveries = self.mailboxes.iter().flat_map(|mailbox| &mailbox.deliveries);
        let confirmed = deliveries.filter(|delivery| delivery.is_confirmed);
        confirmed.filter(|delivery| delivery.settled == Some(Settlement::Complete)).count() as u64
    }

    /// The time span of each operation. One without an answer counts until its client gave up.
    pub(super) fn under_way(&self) -> UnderWay {
        let given_up = |begun: u64| begun + PATIENCE.as_micros() as u64;
        let sends = self.mailboxes.iter().flat_map(|mailbox| &mailbox.sends).map(|send| {
            let ended = match send.answer {
                SendAnswer::Accepted { at, .. } => at,
                SendAnswer::Refused => send.begun,
                SendAnswer::Unknown => given_up(send.begun),
            };
            (send.begun, ended)
        });
        let cancels = self.mailboxes.iter().flat_map(|mailbox| &mailbox.cancels).map(|cancel| {
            let ended = match cancel.answer {
                CancelAnswer::Cancelled { at, .. } | CancelAnswer::Ended { at } => at,
                CancelAnswer::Refused => cancel.begun,
                CancelAnswer::Unknown => given_up(cancel.begun),
            };
            (cancel.begun, ended)
        });
        let calls = self.calls.iter().flat_map(|history| &history.calls).map(|call| {
            let ended = match call.answer {
                CallAnswer::Answered { at, .. } => at,
                CallAnswer::NotCalled => call.begun,
                CallAnswer::Unknown => given_up(call.begun),
            };
            (call.begun, ended)
        });
        UnderWay(sends.chain(cancels).chain(calls).collect())
    }
}

/// The time spans of operations.
#[derive(Debug, Clone, Default)]
pub struct UnderWay(Vec<(Moment, Moment)>);

impl UnderWay {
    /// Number of operations that were in flight at one of these times, in milliseconds since the run began.
    pub fn at(&self, times_ms: &[u64]) -> u64 {
        let is_hit = |(begun, ended): &&(Moment, Moment)| {
            times_ms.iter().any(|at_ms| (*begun..*ended).contains(&(at_ms * 1_000)))
        };
        self.0.iter().filter(is_hit).count() as u64
    }
}
