//! Devices whose rate changes during a run, and that can all reconnect at once.
//!
//! A device sends on schedule, until its window is full. It then falls behind, and discards that backlog when the rate changes.
//! The devices have their own thread. Otherwise the calls that probe the hub would wait in this process, behind thousands of connects.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::runtime::{Builder, Runtime};
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

use super::request::{Kind, Requests};
use super::{Payload, herd, idle};
use crate::fleet::Fleet;
use crate::mqtt::link::Link;

/// Most messages in flight on one connection.
pub const WINDOW: u16 = 16;

/// The running devices. Dropping this stops them.
pub struct Crowd {
    shared: Arc<Shared>,
    /// `None` only while it is dropped.
    thread: Option<Runtime>,
}

impl Drop for Crowd {
    fn drop(&mut self) {
        // A task must not wait for the end of a runtime.
        if let Some(thread) = self.thread.take() {
            thread.shutdown_background();
        }
    }
}

struct Shared {
    fleet: Fleet,
    /// The interval between the messages of a device.
    every: watch::Sender<Duration>,
    reconnect: watch::Sender<()>,
    acked: AtomicU64,
    lost: AtomicU64,
    offline: AtomicU64,
}

impl Crowd {
    /// Returns once the first `count` devices of the fleet are connected.
    pub async fn start(fleet: &Fleet, count: usize, every: Duration) -> anyhow::Result<Self> {
        let shared = Arc::new(Shared {
            fleet: fleet.clone(),
            every: watch::Sender::new(every),
            reconnect: watch::Sender::new(()),
            acked: AtomicU64::new(0),
            lost: AtomicU64::new(0),
            offline: AtomicU64::new(0),
        });
        let thread = Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
        let started = thread.spawn(Arc::clone(&shared).start(count));
        let crowd = Self { shared, thread: Some(thread) };
        started.await??;
        Ok(crowd)
    }

    pub fn send_every(&self, every: Duration) {
        self.shared.every.send_replace(every);
    }

    pub fn reconnect(&self) {
        self.shared.reconnect.send_replace(());
    }

    /// Messages that were acknowledged since the last call.
    pub fn take_acked(&self) -> u64 {
        self.shared.acked.swap(0, Ordering::Relaxed)
    }

    /// Connections that the hub has ended so far.
    pub fn lost(&self) -> u64 {
        self.shared.lost.load(Ordering::Relaxed)
    }

    /// Devices that are trying to connect.
    pub fn offline(&self) -> u64 {
        self.shared.offline.load(Ordering::Relaxed)
    }
}

impl Shared {
    async fn start(self: Arc<Self>, count: usize) -> anyhow::Result<()> {
        for (number, link) in idle::connect(&self.fleet, 0..count).await?.0 {
            tokio::spawn(Arc::clone(&self).run(number, link));
        }
        Ok(())
    }

    async fn run(self: Arc<Self>, number: usize, mut link: Link) {
        loop {
            let mut reconnect = self.reconnect.subscribe();
            tokio::select! {
                _ = reconnect.changed() => {}
                Err(error) = self.send(number, link) => {
                    tracing::debug!(number, "a connection was lost: {error:#}");
                    self.lost.fetch_add(1, Ordering::Relaxed);
                }
            }
            self.offline.fetch_add(1, Ordering::Relaxed);
            link = Box::pin(herd::come_back(&self.fleet, number)).await.1;
            self.offline.fetch_sub(1, Ordering::Relaxed);
        }
    }

    /// Runs until the connection ends.
    async fn send(&self, number: usize, mut link: Link) -> anyhow::Result<()> {
        let (kind, payload) = (Kind::Telemetry, Payload::default());
        let mut requests = Requests::prepare(kind, &self.fleet, number, payload, &mut link).await?;
        let mut free: Vec<u16> = (0..WINDOW).collect();
        let mut changes = self.every.subscribe();
        loop {
            let every = *changes.borrow_and_update();
            let mut due = Instant::now() + every.mul_f64(rand::random());
            loop {
                tokio::select! {
                    _ = changes.changed() => break,
                    () = sleep_until(due), if !free.is_empty() => {}
                    filled = link.fill() => filled?,
                }
                while let Some(packet) = link.arrived()? {
                    let Some(slot) = requests.answered(&packet)? else { continue };
                    free.push(slot);
                    self.acked.fetch_add(1, Ordering::Relaxed);
                }
                while due <= Instant::now()
                    && let Some(slot) = free.pop()
                {
                    requests.put(slot, &mut link.out);
                    due += every;
                }
                link.flush().await?;
            }
        }
    }
}
