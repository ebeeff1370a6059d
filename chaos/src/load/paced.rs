//! A fleet as in production: many devices that stay connected, and send one message at a fixed interval.
//!
//! Latency counts from the time at which a message was due. A device notices a lost connection when it sends, and connects again.
//! A process may hold few open files, so a large fleet runs in child processes that report their [`Counts`].

use std::collections::BTreeMap;
use std::ops::Range;
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, bail};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::process::Command;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until};
use xxhash_rust::xxh3::xxh3_64;

use super::report::{Report, Tally};
use super::steady::publish;
use super::{Payload, Sensor};
use crate::fleet::{Credentials, Fleet};
use crate::mqtt::link::Link;

/// Well below the usual limits on open files.
const DEVICES_PER_PROCESS: usize = 10_000;
/// Parallel handshakes of the devices that were added together.
const HANDSHAKES: usize = 32;
/// Pause between two attempts to connect.
const RETRY: Duration = Duration::from_secs(1);
/// A child ends after a day at the latest. It ends at once when its output is closed.
const CHILD_SECONDS: &str = "86400";

/// What devices have seen during some time.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Counts {
    /// Connections that were opened.
    pub connects: u64,
    /// Connections that ended, or on which an acknowledgement did not come.
    pub lost: u64,
    /// The same by the error that the device saw.
    pub causes: BTreeMap<String, u64>,
    /// Of each acknowledged message.
    pub latencies_us: Vec<u64>,
    /// The [`fingerprint`] of each acknowledged message. Child processes do not report them.
    #[serde(skip)]
    pub bodies: Vec<u64>,
}

impl Counts {
    fn lose(&mut self, cause: String, count: u64) {
        self.lost += count;
        *self.causes.entry(cause).or_default() += count;
    }

    pub fn report(&self, elapsed: Duration) -> Report {
        let mut tally = Tally::new();
        for latency in &self.latencies_us {
            tally.record(Duration::from_micros(*latency));
        }
        tally.report(elapsed, Vec::new())
    }
}

/// Identifies a message, because each body has a random id.
pub fn fingerprint(body: &[u8]) -> u64 {
    xxh3_64(body)
}

/// The running devices. Dropping this stops them.
#[derive(Default)]
pub struct Paced {
    counts: Arc<Mutex<Counts>>,
    tasks: JoinSet<()>,
    payload: Payload,
}

impl Paced {
    /// Its devices in this process send `payload` instead of the default.
    pub fn sending(payload: Payload) -> Self {
        Self { payload, ..Self::default() }
    }

    /// Starts the devices `numbers` in this process.
    pub fn add(&mut self, fleet: &Fleet, numbers: Range<usize>, every: Duration) {
        let (handshakes, counts) = (Semaphore::new(HANDSHAKES), Arc::clone(&self.counts));
        let (fleet, payload) = (fleet.clone(), self.payload);
        let devices = Arc::new(Devices { fleet, payload, every, handshakes, counts });
        for number in numbers {
            self.tasks.spawn(Arc::clone(&devices).run(number));
        }
    }

    /// The same in child processes of `chaos`, for devices of a hub without TLS.
    pub fn add_in_children(
        &mut self,
        fleet: &Fleet,
        numbers: Range<usize>,
        every: Duration,
    ) -> anyhow::Result<()> {
        let (Credentials::Sas { host, key }, None) = (&fleet.credentials, &fleet.tls) else {
            bail!("child processes need devices with keys and without TLS");
        };
        let addresses: Vec<String> = fleet.addresses.iter().map(ToString::to_string).collect();
        for first in numbers.clone().step_by(DEVICES_PER_PROCESS) {
            let count = DEVICES_PER_PROCESS.min(numbers.end - first);
            let mut child = Command::new(std::env::current_exe()?)
                .args(["load", "paced", "--seconds", CHILD_SECONDS])
                .args(["--addresses", &addresses.join(","), "--client-id", &fleet.client_id])
                .args(["--host", host, "--sas-key", key])
                .args(["--first", &first.to_string(), "--connections", &count.to_string()])
                .args(["--every", &every.as_secs_f64().to_string()])
                .stdout(Stdio::piped())
                .kill_on_drop(true)
                .spawn()?;
            let mut lines = BufReader::new(child.stdout.take().context("no output")?).lines();
            let counts = Arc::clone(&self.counts);
            self.tasks.spawn(async move {
                while let Ok(Some(line)) = lines.next_line().await
                    && let Ok(more) = serde_json::from_str::<Counts>(&line)
                {
                    let mut counts = counts.lock();
                    counts.connects += more.connects;
                    for (cause, lost) in more.causes {
                        counts.lose(cause, lost);
                    }
                    counts.latencies_us.extend(more.latencies_us);
                }
                tracing::warn!(first, "a process of devices has ended");
                counts.lock().lose("the process of the device ended".to_owned(), count as u64);
                drop(child);
            });
        }
        Ok(())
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
                let mut counts = self.counts.lock();
                counts.latencies_us.push(due.elapsed().as_micros() as u64);
                counts.bodies.push(fingerprint(body));
                due += self.every;
            };
            tracing::warn!(number, "a connection was lost: {error:#}");
            self.counts.lock().lose(format!("{error:#}"), 1);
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
