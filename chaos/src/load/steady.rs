//! Devices that send one message after the other while nodes come and go. If a connection ends, the device connects to the next
//! node.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use super::{Payload, Sensor};
use crate::fleet::Fleet;
use crate::mqtt::codec::{self, Packet};
use crate::mqtt::link::Link;

/// Longer than a hub ever takes: it would close the connection first.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(20);
/// Pause between two attempts to connect.
const RETRY: Duration = Duration::from_millis(50);

/// Counters of one device.
#[derive(Debug, Default)]
struct Seen {
    acked: AtomicU64,
    lost: AtomicU64,
    worst_us: AtomicU64,
}

/// The running devices. Dropping this stops them.
pub struct Steady {
    seen: Vec<Arc<Seen>>,
    _devices: JoinSet<()>,
}

impl Steady {
    /// Starts the first `count` devices of the fleet, with one message in flight each and `pause` between an acknowledgement and
    /// the next message.
    pub fn start(fleet: &Fleet, count: usize, pause: Duration) -> Self {
        let mut devices = JoinSet::new();
        let seen: Vec<Arc<Seen>> = (0..count).map(|_| Arc::default()).collect();
        for (number, seen) in seen.iter().enumerate() {
            let device = Device { fleet: fleet.clone(), number, pause, seen: Arc::clone(seen) };
            devices.spawn(device.run());
        }
        Self { seen, _devices: devices }
    }

    /// Messages that were acknowledged so far.
    pub fn acked(&self) -> u64 {
        self.seen.iter().map(|seen| seen.acked.load(Ordering::Relaxed)).sum()
    }

    /// Connections that ended so far.
    pub fn lost(&self) -> u64 {
        self.seen.iter().map(|seen| seen.lost.load(Ordering::Relaxed)).sum()
    }

    /// The slowest acknowledgement of each device since the last call. Messages that still wait do not count.
    pub fn take_worst(&self) -> Vec<Duration> {
        let worst =
            |seen: &Arc<Seen>| Duration::from_micros(seen.worst_us.swap(0, Ordering::Relaxed));
        self.seen.iter().map(worst).collect()
    }
}

struct Device {
    fleet: Fleet,
    number: usize,
    pause: Duration,
    seen: Arc<Seen>,
}

impl Device {
    async fn run(self) {
        let topic = self.fleet.topic(self.number);
        let mut sensor = Sensor::new(Payload::default(), self.number);
        for attempt in 0.. {
            let addresses = &self.fleet.addresses;
            let address = addresses[(self.number + attempt) % addresses.len()];
            let Ok(mut link) = self.fleet.connect_to(self.number, address).await else {
                sleep(RETRY).await;
                continue;
            };
            while self.send(&mut link, &topic, sensor.next_body()).await.is_ok() {
                sleep(self.pause).await;
            }
            self.seen.lost.fetch_add(1, Ordering::Relaxed);
        }
    }

    async fn send(&self, link: &mut Link, topic: &str, body: &[u8]) -> anyhow::Result<()> {
        let sent = Instant::now();
        publish(link, topic, body).await?;
        self.seen.acked.fetch_add(1, Ordering::Relaxed);
        let took = sent.elapsed().as_micros() as u64;
        self.seen.worst_us.fetch_max(took, Ordering::Relaxed);
        Ok(())
    }
}

/// Sends one message and waits for its acknowledgement.
pub(crate) async fn publish(link: &mut Link, topic: &str, body: &[u8]) -> anyhow::Result<()> {
    codec::put_publish(&mut link.out, topic, Some(1), body);
    link.flush().await?;
    let acknowledged = async {
        while link.next().await? != (Packet::PubAck { id: 1 }) {}
        anyhow::Ok(())
    };
    timeout(ANSWER_TIMEOUT, acknowledged).await?
}
