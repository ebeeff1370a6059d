//! A fleet as in production: many devices that stay connected, and send one message at a fixed interval.
//!
//! Latency counts from the time at which a message was due. A device notices a lost connection when it sends, and connects again.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::report::{Report, Tally};
use super::{Payload, Sensor};
use crate::fleet::Fleet;
use crate::mqtt::codec::{self, Packet};
use crate::mqtt::link::Link;

/// Parallel handshakes of the devices that were added together.
const HANDSHAKES: usize = 32;
/// Longer than a hub ever takes: it would close the connection first.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(20);
/// Pause between two attempts to connect.
const RETRY: Duration = Duration::from_secs(1);

/// What devices have seen during some time.
#[derive(Debug, Default)]
pub struct Counts {
    /// Connections that were opened.
    pub connects: u64,
    /// Connections that ended, or on which an acknowledgement did not come.
    pub lost: u64,
    /// Of each acknowledged message.
    pub latencies_us: Vec<u64>,
}

impl Counts {
    pub fn report(&self, elapsed: Duration) -> Report {
        let mut tally = Tally::new();
        for latency in &self.latencies_us {
            tally.record(Duration::from_micros(*latency));
        }
        tally.report(elapsed, Vec::new())
    }
}

/// The running devices. Dropping this stops them.
#[derive(Default)]
pub struct Paced {
    counts: Arc<Mutex<Counts>>,
    tasks: JoinSet<()>,
    payload: Payload,
}

impl Paced {
    /// Its devices send `payload` instead of the default.
    pub fn sending(payload: Payload) -> Self {
        Self { payload, ..Self::default() }
    }

    /// Starts the devices `numbers`.
    pub fn add(&mut self, fleet: &Fleet, numbers: Range<usize>, every: Duration) {
        let (handshakes, counts) = (Semaphore::new(HANDSHAKES), Arc::clone(&self.counts));
        let (fleet, payload) = (fleet.clone(), self.payload);
        let devices = Arc::new(Devices { fleet, payload, every, handshakes, counts });
        for number in numbers {
            self.tasks.spawn(Arc::clone(&devices).run(number));
        }
    }

    /// Connections that were opened since the last [`Paced::take`].
    pub fn connects(&self) -> u64 {
        self.counts.lock().connects
    }

    /// What the devices have seen since the last call.
    pub fn take(&self) -> Counts {
        std::mem::take(&mut *self.counts.lock())
    }
}

/// What the devices that were added together share.
struct Devices {
    fleet: Fleet,
    payload: Payload,
    every: Duration,
    handshakes: Semaphore,
    counts: Arc<Mutex<Counts>>,
}

impl Devices {
    async fn run(self: Arc<Self>, number: usize) {
        let (topic, mut sensor) = (self.fleet.topic(number), Sensor::new(self.payload, number));
        loop {
            // Boxed, so that a connected device does not keep the memory of a handshake.
            let mut link = Box::pin(self.connect(number)).await;
            let mut due = Instant::now() + self.every.mul_f64(rand::random());
            let error = loop {
                link.shrink();
                sleep_until(due).await;
                let body = sensor.next_body();
                if let Err(error) = publish(&mut link, &topic, body).await {
                    break error;
                }
                self.counts.lock().latencies_us.push(due.elapsed().as_micros() as u64);
                due += self.every;
            };
            tracing::warn!(number, "a connection was lost: {error:#}");
            self.counts.lock().lost += 1;
        }
    }

    async fn connect(&self, number: usize) -> Link {
        let _permit = self.handshakes.acquire().await;
        loop {
            match self.fleet.connect(number).await {
                Ok(link) => {
                    self.counts.lock().connects += 1;
                    return link;
                }
                Err(error) => tracing::debug!("{error:#}"),
            }
            sleep(RETRY).await;
        }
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
