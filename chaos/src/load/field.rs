//! Devices as they behave in the field: they subscribe, ping, leave wills, give up on a slow hub, and resend what they have kept.
//!
//! A device takes a sample at a fixed interval, even while it is offline, and keeps the last ten. It sends them after each
//! CONNACK. [`super::processes`] runs more of these devices than one process has open files for.

use std::collections::VecDeque;
use std::ops::Range;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use drover_core::ids::LogTime;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::{Semaphore, SemaphorePermit, watch};
use tokio::task::JoinSet;
use tokio::time::error::Elapsed;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::{Payload, Sensor, https, payload};
use crate::fleet::Fleet;
use crate::mqtt::codec::{self, Packet};
use crate::mqtt::link::{CONNECT_TIMEOUT, Link, Tls};

const KEPT: u32 = 10;
/// One device in this many has a will.
const WILL_OF: usize = 4;
/// A device gives a connection up if a packet has no answer for as long as it waits for a CONNACK.
const PATIENCE: Duration = CONNECT_TIMEOUT;
/// The first pause lasts one to two times this. It doubles with each failed attempt.
const BACK_OFF: Duration = Duration::from_secs(1);
const BACK_OFF_MAX: Duration = Duration::from_secs(30);
const KEEP_ALIVE_S: u16 = 60;
/// With a sample every 24 s, a device pings once per keep-alive.
const SAMPLES_PER_PING: f64 = 2.5;
/// The default of `presence.reconnect_grace`.
const GRACE: Duration = Duration::from_secs(30);
/// Devices that log in for the first time at once. The start of a fleet is not meant to be a disturbance.
const STARTS: usize = 32;
/// The ids of the packets that are no samples.
const PING: u16 = 0;
const SUBSCRIBE: u16 = u16::MAX;
/// Its multiples spread any range of devices evenly over the interval.
const GOLDEN_RATIO: f64 = 0.618_033_988_749_895;

/// How the devices of a fleet send.
#[derive(Debug, Clone, Copy, clap::Args)]
pub struct Habits {
    /// The time between two samples of a device (field).
    #[arg(long, default_value = "24s", value_parser = humantime::parse_duration)]
    pub every: Duration,
    /// What a device sends when it has connected (field).
    #[arg(long, value_enum, default_value = "all")]
    pub resends: Resends,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Resends {
    /// All samples that it has kept.
    All,
    /// The samples without an acknowledgement.
    Unacknowledged,
    /// The same over HTTPS, with one request for each sample.
    ByHttps,
}

/// The body of a will. It names the connection that has left it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Will {
    pub device: usize,
    pub attempt: u32,
}

/// How connections to one node have failed.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Failures {
    /// A packet had no answer in time. It may have been the CONNECT.
    pub given_up: u64,
    /// The node ended a connection that it had accepted.
    pub closed: u64,
    /// The node was down, or turned the login away.
    pub refused: u64,
}

impl Failures {
    pub fn sum(all: impl IntoIterator<Item = Self>) -> Self {
        all.into_iter().fold(Self::default(), |sum, more| Self {
            given_up: sum.given_up + more.given_up,
            closed: sum.closed + more.closed,
            refused: sum.refused + more.refused,
        })
    }
}

/// The state of the devices, and what they have seen since the last look.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Counts {
    pub online: usize,
    /// Kept samples that were never acknowledged.
    pub waiting: usize,
    /// From taking a sample to its first acknowledgement. Resends of acknowledged samples do not count.
    pub latencies_us: Vec<u64>,
    /// In the order of the fleet's addresses.
    pub failures: Vec<Failures>,
    /// Wills that are false if the hub publishes them, because their device came back within the grace.
    pub revoked: Vec<Will>,
}

impl Counts {
    /// Adds the counts of other devices.
    pub fn add(&mut self, more: Self) {
        self.online += more.online;
        self.waiting += more.waiting;
        self.latencies_us.extend(more.latencies_us);
        self.revoked.extend(more.revoked);
        for (node, failures) in more.failures.into_iter().enumerate() {
            let sum = self.failures_at(node);
            *sum = Failures::sum([*sum, failures]);
        }
    }

    fn failures_at(&mut self, node: usize) -> &mut Failures {
        self.failures.resize(self.failures.len().max(node + 1), Failures::default());
        &mut self.failures[node]
    }
}

/// The running devices. Dropping this closes their sockets without a DISCONNECT.
pub struct Field {
    shared: Arc<Shared>,
    _devices: JoinSet<()>,
}

impl Field {
    /// Starts the devices `numbers` of a hub. One that resends all samples has ten from before its start.
    pub fn start(fleet: &Fleet, numbers: Range<usize>, habits: Habits) -> Self {
        let tls = fleet.tls.as_ref().map(Tls::without_resumption);
        let shared = Arc::new(Shared {
            fleet: Fleet { tls, ..fleet.clone() },
            habits,
            begun: Instant::now(),
            starts: Semaphore::new(STARTS),
            reconnect: watch::Sender::new(()),
            counts: Mutex::default(),
        });
        let devices = numbers.map(|number| Arc::clone(&shared).run(number)).collect();
        Self { shared, _devices: devices }
    }

    /// Makes each connected device send DISCONNECT, and log in again without a pause.
    pub fn reconnect(&self) {
        self.shared.reconnect.send_replace(());
    }

    pub fn look(&self) -> Counts {
        let mut counts = self.shared.counts.lock();
        let next = Counts { online: counts.online, waiting: counts.waiting, ..Counts::default() };
        std::mem::replace(&mut *counts, next)
    }
}

struct Shared {
    fleet: Fleet,
    habits: Habits,
    begun: Instant,
    starts: Semaphore,
    reconnect: watch::Sender<()>,
    counts: Mutex<Counts>,
}

impl Shared {
    async fn run(self: Arc<Self>, number: usize) {
        let start = self.starts.acquire().await.ok();
        let (mut device, nodes) = (Device::new(&self, number, start), self.fleet.addresses.len());
        let (mut node, mut pause, mut back_off) = (number % nodes, Duration::ZERO, BACK_OFF);
        // The attempts since the last CONNACK, and when each ended. The hub may have accepted one that the device gave up.
        let mut ended: Vec<(Will, Instant)> = Vec::new();
        for attempt in 0..u32::MAX {
            let will = number.is_multiple_of(WILL_OF).then_some(Will { device: number, attempt });
            // Boxed, so that a connected device does not keep the memory of a handshake.
            let login = Box::pin(self.log_in(number, node, will, pause));
            let end = match device.sample_during(login).await {
                Ok(link) => {
                    back_off = BACK_OFF;
                    let in_time = ended.drain(..).filter(|(_, at)| at.elapsed() <= GRACE);
                    self.counts.lock().revoked.extend(in_time.map(|(will, _)| will));
                    self.counts.lock().online += 1;
                    let end = match link {
                        Line::Mqtt(link) => device.talk(link).await,
                        Line::Https(connection) => Box::pin(device.post(connection)).await,
                    };
                    let end = end.unwrap_or(End::Closed);
                    self.counts.lock().online -= 1;
                    end
                }
                Err(error) if error.is::<Elapsed>() => End::GivenUp,
                Err(_) => End::Refused,
            };
            ended.extend(will.map(|will| (will, Instant::now())));
            self.count(node, end);
            node = rand::random_range(0..nodes);
            pause = if end == End::Left { Duration::ZERO } else { next_pause(&mut back_off) };
        }
    }

    async fn log_in(
        &self,
        number: usize,
        node: usize,
        will: Option<Will>,
        pause: Duration,
    ) -> anyhow::Result<Line> {
        sleep(pause).await;
        let (fleet, address) = (&self.fleet, self.fleet.addresses[node]);
        if self.habits.resends == Resends::ByHttps {
            let connection = timeout(PATIENCE, https::Connection::open(fleet, number, address));
            return Ok(Line::Https(Box::new(connection.await??)));
        }
        let body = will.as_ref().map(serde_json::to_vec).transpose()?;
        fleet.connect_with(number, address, KEEP_ALIVE_S, body.as_deref()).await.map(Line::Mqtt)
    }

    fn count(&self, node: usize, end: End) {
        let mut counts = self.counts.lock();
        let failures = counts.failures_at(node);
        match end {
            End::GivenUp => failures.given_up += 1,
            End::Closed => failures.closed += 1,
            End::Refused => failures.refused += 1,
            End::Left => {}
        }
    }
}

enum Line {
    Mqtt(Link),
    Https(Box<https::Connection>),
}

fn next_pause(back_off: &mut Duration) -> Duration {
    let pause = back_off.mul_f64(rand::random_range(1.0..2.0));
    *back_off = (*back_off * 2).min(BACK_OFF_MAX);
    pause.min(BACK_OFF_MAX)
}

/// How an attempt has ended: with one of the [`Failures`], or on request.
#[derive(Clone, Copy, PartialEq, Eq)]
enum End {
    GivenUp,
    Closed,
    Refused,
    Left,
}

struct Sample {
    id: u16,
    body: Box<[u8]>,
    /// When it was taken; `None` once it is acknowledged.
    waits_since: Option<Instant>,
}

struct Device<'a> {
    shared: &'a Shared,
    number: usize,
    sensor: Sensor,
    samples: VecDeque<Sample>,
    /// The time of the next sample.
    due: Instant,
    /// Held until the hub has answered everything for the first time.
    start: Option<SemaphorePermit<'a>>,
}

impl<'a> Device<'a> {
    fn new(shared: &'a Shared, number: usize, start: Option<SemaphorePermit<'a>>) -> Self {
        let Habits { every, resends } = shared.habits;
        let (now, clock) = (Instant::now(), payload::now().get());
        let turns = (now - shared.begun).div_duration_f64(every);
        let ahead = every.mul_f64((number as f64 * GOLDEN_RATIO - turns).rem_euclid(1.0));
        let (sensor, samples) = (Sensor::new(Payload::WithTime, number), VecDeque::new());
        let mut device = Self { shared, number, sensor, samples, due: now + ahead, start };
        let kept = if resends == Resends::All { KEPT } else { 1 };
        for back in (1..=kept).rev() {
            let age = (every * back).saturating_sub(ahead);
            device.keep(LogTime::new(clock - age.as_millis() as u64), now);
        }
        device
    }

    fn keep(&mut self, time: LogTime, taken: Instant) {
        let id = self.samples.back().map_or(1, |last| last.id % (SUBSCRIBE - 1) + 1);
        let is_full = self.samples.len() == KEPT as usize;
        let dropped = if is_full { self.samples.pop_front() } else { None };
        let body = self.sensor.next_body_at(time).into();
        self.samples.push_back(Sample { id, body, waits_since: Some(taken) });
        if dropped.is_none_or(|sample| sample.waits_since.is_none()) {
            self.shared.counts.lock().waiting += 1;
        }
    }

    fn sample(&mut self) {
        self.keep(payload::now(), self.due);
        self.due += self.shared.habits.every;
    }

    async fn sample_during<T>(&mut self, mut work: impl Future<Output = T> + Unpin) -> T {
        loop {
            tokio::select! {
                done = &mut work => return done,
                () = sleep_until(self.due) => self.sample(),
            }
        }
    }

    /// Runs one connection. Fails if the hub ends it.
    async fn talk(&mut self, mut link: Link) -> anyhow::Result<End> {
        let Shared { fleet, habits: Habits { every, resends }, reconnect, .. } = self.shared;
        let (topic, mut reconnect) = (fleet.topic(self.number), reconnect.subscribe());
        let commands = format!("devices/{}/messages/devicebound/#", fleet.id(self.number));
        codec::put_subscribe(&mut link.out, SUBSCRIBE, &commands, 1);
        // The packets without an answer, and when each was sent.
        let mut open = VecDeque::from([(SUBSCRIBE, Instant::now())]);
        self.samples.retain(|it| *resends == Resends::All || it.waits_since.is_some());
        let (mut unsent, ping_every) = (self.samples.len(), every.mul_f64(SAMPLES_PER_PING));
        let mut ping = Instant::now() + ping_every;
        loop {
            for sample in self.samples.range(self.samples.len() - std::mem::take(&mut unsent)..) {
                codec::put_publish(&mut link.out, &topic, Some(sample.id), &sample.body);
                open.push_back((sample.id, Instant::now()));
            }
            link.flush().await?;
            let give_up = open.front().map(|(_, sent)| *sent + PATIENCE);
            let wake = self.due.min(ping).min(give_up.unwrap_or(ping));
            tokio::select! {
                // An answer that has arrived counts, even if this process was too busy to read it in time.
                biased;
                packet = link.next() => self.receive(packet?, &mut open, &mut link.out)?,
                () = sleep_until(wake) => {
                    if give_up == Some(wake) {
                        return Ok(End::GivenUp);
                    } else if wake == ping {
                        codec::put_pingreq(&mut link.out);
                        open.push_back((PING, Instant::now()));
                        ping += ping_every;
                    } else {
                        self.sample();
                        unsent = 1;
                    }
                }
                _ = reconnect.changed() => {
                    codec::put_disconnect(&mut link.out);
                    link.flush().await?;
                    return Ok(End::Left);
                }
            }
        }
    }

    /// Runs one connection of HTTPS. Fails if the hub ends it, or refuses a request.
    async fn post(&mut self, mut connection: Box<https::Connection>) -> anyhow::Result<End> {
        loop {
            while let Some(sample) = self.samples.iter().find(|it| it.waits_since.is_some()) {
                let (id, body) = (sample.id, sample.body.clone());
                let request = pin!(timeout(PATIENCE, connection.send(&body)));
                let Ok(sent) = self.sample_during(request).await else { return Ok(End::GivenUp) };
                sent?;
                self.acknowledge(id);
            }
            self.start = None;
            sleep_until(self.due).await;
            self.sample();
        }
    }

    fn receive(
        &mut self,
        packet: Packet,
        open: &mut VecDeque<(u16, Instant)>,
        out: &mut Vec<u8>,
    ) -> anyhow::Result<()> {
        let id = match packet {
            Packet::PubAck { id } => id,
            Packet::PingResp => PING,
            Packet::SubAck { id, codes } => {
                ensure!(codes[..] == [1], "the subscription was refused");
                id
            }
            Packet::Publish { id, .. } => {
                if let Some(id) = id {
                    codec::put_puback(out, id);
                }
                return Ok(());
            }
            Packet::ConnAck { .. } => bail!("a second CONNACK"),
        };
        let place = open.iter().position(|(sent, _)| *sent == id);
        open.remove(place.context("an answer to no packet")?);
        if open.is_empty() {
            self.start = None;
        }
        self.acknowledge(id);
        Ok(())
    }

    fn acknowledge(&mut self, id: u16) {
        let sample = self.samples.iter_mut().find(|sample| sample.id == id);
        if let Some(taken) = sample.and_then(|sample| sample.waits_since.take()) {
            let mut counts = self.shared.counts.lock();
            counts.waiting -= 1;
            counts.latencies_us.push(taken.elapsed().as_micros() as u64);
        }
    }
}
