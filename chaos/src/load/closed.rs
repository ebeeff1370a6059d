//! Closed-loop load: each connection keeps a fixed number of requests in flight.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use parking_lot::Mutex;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

use super::report::{Report, Tally};
use super::request::{Kind, Requests};
use crate::fleet::Fleet;
use crate::load::{Payload, idle};
use crate::mqtt::link::Link;

/// Time for the last answers after the end of a run.
pub(super) const GRACE: Duration = Duration::from_secs(10);

/// The parameters of a run.
#[derive(Debug, Clone)]
pub struct Plan {
    pub kind: Kind,
    pub connections: usize,
    /// Requests in flight on each connection: 1 to 65,534.
    pub window: u16,
    pub payload: Payload,
    /// Load before the measurement, while caches fill and leaders settle.
    pub warm_up: Duration,
    pub duration: Duration,
    /// End earlier once each connection has sent so many.
    pub requests_max: Option<u64>,
}

impl Plan {
    /// Uses the default payload and one second of warm-up.
    pub fn new(kind: Kind, connections: usize, window: u16, duration: Duration) -> Self {
        let warm_up = Duration::from_secs(1);
        let requests_max = None;
        Self {
            kind,
            connections,
            window,
            payload: Payload::default(),
            warm_up,
            duration,
            requests_max,
        }
    }
}

/// Runs the devices 0 to `plan.connections` of `fleet` to the end of the plan.
pub async fn run(fleet: &Fleet, plan: &Plan) -> anyhow::Result<Report> {
    Connections::open(fleet, plan).await?.run(plan).await
}

/// Devices that stay connected between runs.
pub struct Connections(Vec<Loop>);

impl Connections {
    pub async fn open(fleet: &Fleet, plan: &Plan) -> anyhow::Result<Self> {
        ensure!((1..u16::MAX).contains(&plan.window), "the window must be 1 to 65,534");
        let (links, _) = idle::connect(fleet, 0..plan.connections).await?;
        let mut loops = Vec::new();
        for (number, mut link) in links {
            let requests =
                Requests::prepare(plan.kind, fleet, number, plan.payload, &mut link).await?;
            loops.push(Loop::new(link, requests, plan.window));
        }
        Ok(Self(loops))
    }

    /// Runs to the end of the plan. A connection that fails or misses an answer is closed.
    pub async fn run(&mut self, plan: &Plan) -> anyhow::Result<Report> {
        let times = Times::from_now(plan);
        // All connections share a histogram: thousands of them would not fit into the processor's caches.
        let total = Arc::new(Mutex::new(Tally::new()));
        let mut tasks = JoinSet::new();
        for connection in self.0.drain(..) {
            tasks.spawn(connection.run(times, Arc::clone(&total)));
        }
        let mut failed = Vec::new();
        let mut last = times.measure_from;
        while let Some(joined) = tasks.join_next().await {
            let (connection, ended, error) = joined.context("a connection's task panicked")?;
            total.lock().unanswered += connection.in_flight;
            if error.is_none() && connection.in_flight == 0 {
                self.0.push(connection);
            }
            last = last.max(ended);
            failed.extend(error.map(|error| format!("{error:#}")));
        }
        let elapsed = last.min(times.end).saturating_duration_since(times.measure_from);
        ensure!(!elapsed.is_zero(), "nothing was measured: {failed:?}");
        Ok(total.lock().report(elapsed, failed))
    }

    /// The requests of the last run, including those that were answered after its end.
    pub fn sent(&self) -> u64 {
        self.0.iter().map(|connection| connection.sent).sum()
    }
}

#[derive(Clone, Copy)]
struct Times {
    measure_from: Instant,
    end: Instant,
    requests_max: u64,
}

impl Times {
    fn from_now(plan: &Plan) -> Self {
        let measure_from = Instant::now() + plan.warm_up;
        let requests_max = plan.requests_max.unwrap_or(u64::MAX);
        Self { measure_from, end: measure_from + plan.duration, requests_max }
    }
}

/// One connection.
struct Loop {
    link: Link,
    requests: Requests,
    sent_at: Vec<Option<Instant>>,
    in_flight: u64,
    sent: u64,
}

impl Loop {
    fn new(link: Link, requests: Requests, window: u16) -> Self {
        let sent_at = vec![None; usize::from(window)];
        Self { link, requests, sent_at, in_flight: 0, sent: 0 }
    }

    async fn run(
        mut self,
        times: Times,
        tally: Arc<Mutex<Tally>>,
    ) -> (Self, Instant, Option<anyhow::Error>) {
        self.sent = 0;
        let ended = self.drive(times, &tally).await;
        (self, Instant::now(), ended.err())
    }

    async fn drive(&mut self, times: Times, tally: &Mutex<Tally>) -> anyhow::Result<()> {
        let start = Instant::now();
        for slot in 0..self.sent_at.len() {
            self.put(slot as u16, start);
        }
        let give_up = sleep_until(times.end + GRACE);
        tokio::pin!(give_up);
        while self.in_flight > 0 {
            self.link.flush().await?;
            tokio::select! {
                filled = self.link.fill() => filled?,
                () = &mut give_up => return Ok(()),
            }
            let now = Instant::now();
            while let Some(packet) = self.link.arrived()? {
                if let Some(slot) = self.requests.answered(&packet)? {
                    self.answered(slot, now, times, tally)?;
                }
            }
        }
        Ok(())
    }

    fn put(&mut self, slot: u16, now: Instant) {
        self.requests.put(slot, &mut self.link.out);
        self.sent_at[usize::from(slot)] = Some(now);
        self.in_flight += 1;
        self.sent += 1;
    }

    fn answered(
        &mut self,
        slot: u16,
        now: Instant,
        times: Times,
        tally: &Mutex<Tally>,
    ) -> anyhow::Result<()> {
        let sent = self.sent_at.get_mut(usize::from(slot)).and_then(Option::take);
        let sent = sent.with_context(|| format!("an answer for {slot}, which is not in flight"))?;
        self.in_flight -= 1;
        if now >= times.measure_from && now < times.end {
            tally.lock().record(now - sent);
        }
        if now < times.end && self.sent < times.requests_max {
            self.put(slot, now);
        }
        Ok(())
    }
}
