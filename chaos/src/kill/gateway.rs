//! Devices of the kill test that send over one AMQP connection. Like a [`super::device`], each sends again whatever was not
//! acknowledged.
//!
//! In a device's history, each link counts as a connection. If the hub detaches a link, its device attaches again on the same
//! connection, and the other devices continue.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use drover_core::mailbox::Settlement;
use tokio::sync::watch;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep, timeout};

use super::device::{CONNECT_TIMEOUT, FINISH_MAX, IN_FLIGHT_MAX, SILENCE_MAX, body};
use super::plan::Plan;
use crate::amqp::codec::Item::Text;
use crate::amqp::connection::{Connection, Event, Handle};
use crate::amqp::hub;
use crate::fleet::Fleet;
use crate::history::{DeviceHistory, Transmission};

/// The devices of each connection. Those that share one belong to several shards.
pub(super) const GATEWAYS: [Range<usize>; 3] = [0..1, 1..2, 2..8];
const AWAY: Duration = Duration::from_millis(100);

pub(super) struct Gateway {
    fleet: Arc<Fleet>,
    numbers: Range<usize>,
    begin: Instant,
    pace: Duration,
    devices: Vec<Device>,
    /// By delivery id: the index of the device, and that of the transmission in its history.
    in_flight: BTreeMap<u32, (usize, usize)>,
    last_acknowledged: Instant,
}

#[derive(Default)]
struct Device {
    history: DeviceHistory,
    link: Option<Handle>,
    position: u32,
    next_sequence: u64,
    unanswered: BTreeSet<u64>,
    /// Those of them that are not in flight on the current link.
    unsent: BTreeSet<u64>,
}

impl Gateway {
    pub(super) fn new(
        plan: &Plan,
        fleet: Arc<Fleet>,
        numbers: Range<usize>,
        begin: Instant,
    ) -> anyhow::Result<Self> {
        let device = |number| {
            let device = fleet.id(number);
            let shard = plan.shard_of(&device)?;
            let history = DeviceHistory { device, shard, ..DeviceHistory::default() };
            Ok(Device { history, ..Device::default() })
        };
        let devices = numbers.clone().map(device).collect::<anyhow::Result<_>>()?;
        let (pace, in_flight) = (Duration::from_secs(1) / plan.rate, BTreeMap::new());
        Ok(Self { fleet, numbers, begin, pace, devices, in_flight, last_acknowledged: begin })
    }

    /// Runs until it is stopped and everything that it sent has been acknowledged.
    pub(super) async fn run(mut self, stopped: watch::Receiver<bool>) -> Vec<DeviceHistory> {
        let mut deadline = None;
        for node in (0..self.fleet.addresses.len()).cycle().skip(self.numbers.start) {
            let Err(error) = self.send_at(node, &stopped).await else { break };
            tracing::debug!(devices = ?self.numbers, "{error:#}");
            if *stopped.borrow()
                && Instant::now() > *deadline.get_or_insert_with(|| Instant::now() + FINISH_MAX)
            {
                let complaint = format!("no answer after the last heal: {error:#}");
                self.devices[0].history.complaints.push(complaint);
                break;
            }
            sleep(AWAY).await;
        }
        self.devices.into_iter().map(|device| device.history).collect()
    }

    async fn send_at(
        &mut self,
        node: usize,
        stopped: &watch::Receiver<bool>,
    ) -> anyhow::Result<()> {
        let connect = hub::devices(&self.fleet, self.numbers.clone(), self.fleet.addresses[node]);
        let mut connection = timeout(CONNECT_TIMEOUT, connect).await??;
        self.in_flight.clear();
        self.last_acknowledged = Instant::now();
        for device in &mut self.devices {
            device.link = None;
        }
        let mut ticks = interval(self.pace);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            let is_over = *stopped.borrow();
            if is_over && self.devices.iter().all(|device| device.unanswered.is_empty()) {
                return Ok(());
            }
            tokio::select! {
                event = connection.next() => self.take(event?)?,
                _ = ticks.tick() => {
                    let silence = self.last_acknowledged.elapsed();
                    ensure!(silence < SILENCE_MAX, "no acknowledgement in {SILENCE_MAX:?}");
                    self.tick(&mut connection, is_over);
                }
            }
        }
    }

    fn tick(&mut self, connection: &mut Connection, is_over: bool) {
        let sent_ms = self.begin.elapsed().as_millis() as u64;
        for (index, device) in self.devices.iter_mut().enumerate() {
            let history = &mut device.history;
            let link = *device
                .link
                .get_or_insert_with(|| hub::attach_telemetry(connection, &history.device));
            if !is_over && device.unanswered.len() < IN_FLIGHT_MAX {
                device.unanswered.insert(device.next_sequence);
                device.unsent.insert(device.next_sequence);
                device.next_sequence += 1;
            }
            while connection.has_credit(link)
                && let Some(sequence) = device.unsent.pop_first()
            {
                let (number, position) = (history.connections, device.position);
                let texts = [number, position].map(|number| number.to_string());
                let properties = ["c", &texts[0], "p", &texts[1]].map(Text);
                let body = body(&history.device, sequence);
                let id = hub::send(connection, link, &properties, body.as_bytes());
                self.in_flight.insert(id, (index, history.transmissions.len()));
                let sent = Transmission {
                    sequence,
                    connection: number,
                    position,
                    sent_ms,
                    acked_ms: None,
                };
                history.transmissions.push(sent);
                device.position += 1;
            }
        }
    }

    fn take(&mut self, event: Event) -> anyhow::Result<()> {
        match event {
            Event::Attached(link) => {
                let device = self.device_of(link)?;
                device.history.connections += 1;
                (device.position, device.unsent) = (0, device.unanswered.clone());
            }
            Event::Detached(link, error) => {
                // A clock that jumps can expire the token. A new connection puts it again.
                ensure!(!error.starts_with("amqp:unauthorized-access"), "{error}");
                self.device_of(link)?.link = None;
            }
            Event::Settled(ids, outcome) => {
                // A range may include deliveries that were settled before.
                for (index, sent) in ids.filter_map(|id| self.in_flight.remove(&id)) {
                    let device = &mut self.devices[index];
                    let sent = &mut device.history.transmissions[sent];
                    if outcome == Ok(Settlement::Complete) {
                        sent.acked_ms = Some(self.begin.elapsed().as_millis() as u64);
                        device.unanswered.remove(&sent.sequence);
                        self.last_acknowledged = Instant::now();
                    } else {
                        // The hub also rejects after a time-out, so the outcome is unknown.
                        device.unsent.insert(sent.sequence);
                    }
                }
            }
            Event::Message(..) | Event::Confirmed(..) => {}
        }
        Ok(())
    }

    fn device_of(&mut self, link: Handle) -> anyhow::Result<&mut Device> {
        let mut devices = self.devices.iter_mut();
        devices.find(|device| device.link == Some(link)).context("the link of no device")
    }
}
