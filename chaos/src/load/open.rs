//! Open-loop load: messages at a fixed rate, however slow the answers are.
//!
//! Latency counts from the time at which a message should have been sent. So a hub that stalls for a second cannot hide it by
//! making the generator wait (coordinated omission). A thread keeps the schedule, because tokio's timer has a resolution of one
//! millisecond and a message is acknowledged in less.

use std::thread;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

use super::report::{Report, Tally};
use super::request::{Kind, Requests};
use crate::fleet::Fleet;
use crate::load::{Payload, idle};
use crate::mqtt::link::Link;

/// Most requests in flight on one connection. Beyond it the connection falls behind, and the delay counts as latency.
const IN_FLIGHT_MAX: usize = 4096;
/// Capacity of the queue of due messages for each connection.
const DUE_MAX: usize = 4096;
const GRACE: Duration = Duration::from_secs(10);

/// The parameters of a run.
#[derive(Debug, Clone)]
pub struct Plan {
    pub kind: Kind,
    pub connections: usize,
    /// Messages a second over all connections.
    pub rate: u32,
    pub payload: Payload,
    pub warm_up: Duration,
    pub duration: Duration,
}

impl Plan {
    pub fn new(kind: Kind, connections: usize, rate: u32, duration: Duration) -> Self {
        let warm_up = Duration::from_secs(1);
        Self { kind, connections, rate, payload: Payload::default(), warm_up, duration }
    }
}

/// Runs the devices 0 to `plan.connections` of `fleet` to the end of the plan.
pub async fn run(fleet: &Fleet, plan: &Plan) -> anyhow::Result<Report> {
    let (links, _) = idle::connect(fleet, 0..plan.connections).await?;
    run_on(links, fleet, plan).await
}

/// The same with devices that are connected already.
pub async fn run_on(
    links: Vec<(usize, Link)>,
    fleet: &Fleet,
    plan: &Plan,
) -> anyhow::Result<Report> {
    ensure!(plan.rate > 0 && !links.is_empty(), "an open loop needs a rate and connections");
    let start = Instant::now() + Duration::from_millis(50);
    let measure_from = start + plan.warm_up;
    let end = measure_from + plan.duration;
    let mut tasks = JoinSet::new();
    let mut queues = Vec::new();
    for (number, mut link) in links {
        let requests = Requests::prepare(plan.kind, fleet, number, plan.payload, &mut link).await?;
        let (due, queue) = mpsc::channel(DUE_MAX);
        queues.push(due);
        let connection = Connection {
            link,
            requests,
            due_at: vec![None; IN_FLIGHT_MAX],
            next: 0,
            in_flight: 0,
            measure_from,
            tally: Tally::new(),
        };
        tasks.spawn(connection.run(queue, end + GRACE));
    }
    let rate = plan.rate;
    let pacer = thread::spawn(move || pace(&queues, start, end, rate));
    let mut total = Tally::new();
    let mut failed = Vec::new();
    while let Some(joined) = tasks.join_next().await {
        let (tally, error) = joined.context("a connection's task panicked")?;
        total.merge(&tally);
        failed.extend(error.map(|error| format!("{error:#}")));
    }
    // This does not block: the connections have ended, and the pacing thread ends at the latest when it finds their queues
    // closed.
    pacer.join().map_err(|_| anyhow::anyhow!("the pacing thread panicked"))?;
    Ok(total.report(plan.duration, failed))
}

/// Tells the connections, in turn, when a message is due.
fn pace(queues: &[mpsc::Sender<Instant>], start: Instant, end: Instant, rate: u32) {
    let interval = Duration::from_secs(1) / rate;
    let mut due = start;
    for queue in queues.iter().cycle() {
        if due >= end {
            return;
        }
        thread::sleep(due.saturating_duration_since(Instant::now()));
        // A failed connection takes no more messages; its report has the error.
        if queue.blocking_send(due).is_err() && queues.iter().all(mpsc::Sender::is_closed) {
            return;
        }
        due += interval;
    }
}

struct Connection {
    link: Link,
    requests: Requests,
    /// For each slot, when its request was due.
    due_at: Vec<Option<Instant>>,
    next: usize,
    in_flight: u64,
    measure_from: Instant,
    tally: Tally,
}

impl Connection {
    async fn run(
        mut self,
        queue: mpsc::Receiver<Instant>,
        give_up: Instant,
    ) -> (Tally, Option<anyhow::Error>) {
        let ended = self.drive(queue, give_up).await;
        self.tally.unanswered = self.in_flight;
        (self.tally, ended.err())
    }

    async fn drive(
        &mut self,
        mut queue: mpsc::Receiver<Instant>,
        give_up: Instant,
    ) -> anyhow::Result<()> {
        let give_up = sleep_until(give_up);
        tokio::pin!(give_up);
        let mut open = true;
        while open || self.in_flight > 0 {
            let has_room = self.due_at[self.next].is_none();
            tokio::select! {
                due = queue.recv(), if open && has_room => match due {
                    Some(due) => {
                        self.put(due);
                        self.link.flush().await?;
                    }
                    None => open = false,
                },
                filled = self.link.fill() => {
                    filled?;
                    self.take_answers()?;
                }
                () = &mut give_up => return Ok(()),
            }
        }
        Ok(())
    }

    fn put(&mut self, due: Instant) {
        self.requests.put(self.next as u16, &mut self.link.out);
        self.due_at[self.next] = Some(due);
        self.next = (self.next + 1) % self.due_at.len();
        self.in_flight += 1;
    }

    fn take_answers(&mut self) -> anyhow::Result<()> {
        let now = Instant::now();
        while let Some(packet) = self.link.arrived()? {
            let Some(slot) = self.requests.answered(&packet)? else { continue };
            let due = self.due_at.get_mut(usize::from(slot)).and_then(Option::take);
            let due = due.with_context(|| format!("an answer for {slot}, not in flight"))?;
            self.in_flight -= 1;
            if due >= self.measure_from {
                self.tally.record(now - due);
            }
        }
        Ok(())
    }
}
