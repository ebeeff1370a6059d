//! Event Hubs consumers of a run, one for each partition. Each moves to another node every few seconds, and when its connection
//! fails. It continues after the last offset that it got.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use drover_core::definitions::BUILT_IN_URL;
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{Rng as _, SeedableRng as _};
use serde_json::json;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use super::plan::Plan;
use crate::amqp::hub::{self, Message};
use crate::fleet::Fleet;
use crate::nodes::Nodes;
use crate::promises::amqp::{self, Amqp, Consumed, Event};

/// How long a consumer stays at a node, even at one that is stopped.
const STAY_MS: Range<u64> = 2_000..8_000;
const AWAY_MS: Range<u64> = 50..400;
/// Much longer than the places of a dead node's consumers stay taken.
const PATIENCE: Duration = Duration::from_mins(1);
const PAUSE: Duration = Duration::from_millis(100);

#[derive(Default)]
pub(super) struct Consumers {
    /// By shard.
    consumed: Vec<Arc<Mutex<Consumed>>>,
    tasks: JoinSet<()>,
}

impl Consumers {
    /// Call this before the first device sends.
    pub(super) async fn start(plan: &Plan, nodes: &Nodes) -> anyhow::Result<Self> {
        let mut consumers = Self::default();
        if !plan.has_amqp {
            return Ok(consumers);
        }
        // The run's telemetry matches another route, so it does not take the fallback route.
        let route = json!({"source": "telemetry", "url": BUILT_IN_URL, "start": "beginning"});
        nodes.admin().define("route", "events", &route.to_string()).await?;
        for shard in 0..plan.shards {
            let (fleet, token) = (nodes.fleet_amqp("")?, nodes.admin().token()?);
            let consumer = Consumer { fleet, token, shard, consumed: Arc::default() };
            consumers.consumed.push(Arc::clone(&consumer.consumed));
            consumers.tasks.spawn(consumer.run(plan.seed.wrapping_sub(1 + u64::from(shard))));
        }
        Ok(consumers)
    }

    /// Waits until each consumer is at the end of its stream or [`PATIENCE`] is over, and checks what it got.
    pub(super) async fn check(&self, stored: &BTreeMap<u32, Vec<Event>>) -> Amqp {
        let given_up = Instant::now() + PATIENCE;
        let mut found = Amqp::default();
        for (consumed, shard) in self.consumed.iter().zip(0..) {
            let stored = stored.get(&shard).map_or(&[][..], Vec::as_slice);
            while last(&consumed.lock().events) < last(stored) && Instant::now() < given_up {
                sleep(PAUSE).await;
            }
            amqp::check(shard, stored, &consumed.lock(), &mut found);
        }
        found
    }
}

struct Consumer {
    fleet: Fleet,
    token: String,
    shard: u32,
    consumed: Arc<Mutex<Consumed>>,
}

impl Consumer {
    /// Runs until its task is dropped.
    async fn run(self, seed: u64) {
        let mut random = StdRng::seed_from_u64(seed);
        for node in (0..self.fleet.addresses.len()).cycle().skip(self.shard as usize) {
            let after = last(&self.consumed.lock().events);
            let stay = Duration::from_millis(random.random_range(STAY_MS));
            if let Ok(Err(error)) = timeout(stay, self.read(node, after)).await {
                tracing::debug!(shard = self.shard, "{error:#}");
                if error.to_string().starts_with("com.microsoft:argument-out-of-range") {
                    self.consumed.lock().refused.extend(after);
                }
            }
            sleep(Duration::from_millis(random.random_range(AWAY_MS))).await;
        }
    }

    async fn read(&self, node: usize, after: Option<u64>) -> anyhow::Result<Infallible> {
        let Self { fleet, token, shard, consumed } = self;
        let mut connection =
            hub::consumer(fleet, token, fleet.addresses[node], *shard, after).await?;
        loop {
            let event = event(&Message::read(&hub::receive(&mut connection).await?))?;
            let mut consumed = consumed.lock();
            consumed.resumed += u64::from(after.is_some() && after == last(&consumed.events));
            consumed.events.push(event);
        }
    }
}

fn last(events: &[Event]) -> Option<u64> {
    events.last().map(|event| event.offset)
}

fn event(message: &Message<'_>) -> anyhow::Result<Event> {
    let device = message.annotations.get("iothub-connection-device-id").text().unwrap_or_default();
    let enqueued_ms = message.annotations.get("x-opt-enqueued-time").number().unwrap_or(0);
    let properties = message.properties.entries();
    let properties = properties.map(|(key, value)| (key.text().unwrap_or_default(), value.text()));
    Ok(Event::new(message.offset()?, device, enqueued_ms, properties, message.body))
}
