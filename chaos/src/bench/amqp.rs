//! Measures devices over AMQP beside MQTT, and consumers at the Event Hubs endpoint beside the gRPC reader. All use TLS.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use drover_core::mailbox::Settlement;
use futures::future::try_join_all;
use parking_lot::Mutex;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until, timeout};

use super::figures::{System, median};
use super::hub::{DEVICES, SHARDS, fill, start};
use super::{Row, Sitting};
use crate::amqp::connection::{Connection, Event, Handle};
use crate::amqp::hub::{self, Message};
use crate::load::{self, Kind, Payload, Sensor, closed};
use crate::nodes::Nodes;
use crate::peers::until_ok;

pub(super) const SENT: [&str; 2] = ["a second, AMQP", "a second, MQTT by TLS"];
pub(super) const READ: [&str; 2] = ["a second, Event Hubs endpoint", "a second, gRPC"];
pub(super) const DELAYS: [&str; 2] =
    ["acknowledgement to consumer, p50 ms", "acknowledgement, p50 ms"];

const CONNECTIONS: usize = 100;
/// The devices together send 1,000 messages a second while consumers wait.
const PACE: Duration = Duration::from_millis(100);
const PATIENCE: Duration = Duration::from_mins(2);

pub(super) async fn all(sitting: &mut Sitting) {
    if sitting.options.wants(Row::Amqp) {
        let result = telemetry(sitting).await;
        sitting.note("telemetry over AMQP", result);
    }
    if sitting.options.wants(Row::CatchUp) {
        let result = catch_up(sitting).await;
        sitting.note("consumers that catch up", result);
    }
    if sitting.options.wants(Row::Consumer) {
        let result = waiting(sitting).await;
        sitting.note("consumers that wait", result);
    }
}

async fn cluster() -> anyhow::Result<Nodes> {
    let (nodes, fleet) = start(3, SHARDS).await?;
    nodes.admin().create_devices(&fleet, 0..CONNECTIONS).await?;
    Ok(nodes)
}

/// Records two figures from each run.
fn add_pairs(sitting: &mut Sitting, row: Row, metrics: [&'static str; 2], runs: &[[f64; 2]]) {
    for (index, metric) in metrics.into_iter().enumerate() {
        sitting.add(row, System::Drover3, metric, runs.iter().map(|run| run[index]).collect());
    }
}

async fn telemetry(sitting: &mut Sitting) -> anyhow::Result<()> {
    let mut nodes = cluster().await?;
    let plan =
        closed::Plan::new(Kind::Telemetry, CONNECTIONS, 16, sitting.options.short_duration());
    let mut runs = Vec::new();
    for _ in 0..sitting.options.repeats() {
        let mqtt = closed::run(&nodes.fleet_tls(DEVICES)?, &plan).await?;
        ensure!(mqtt.failed_connections == 0 && mqtt.acked > 0, "{mqtt}");
        let amqp = load::amqp::run(&nodes.fleet_amqp(DEVICES)?, &plan).await?;
        runs.push([amqp.per_second, mqtt.per_second]);
    }
    add_pairs(sitting, Row::Amqp, SENT, &runs);
    nodes.check_alive()
}

/// A consumer at the start of a partition. The gRPC reader of a shard uses the same node.
async fn consumer(nodes: &Nodes, shard: u32) -> anyhow::Result<Connection> {
    let (fleet, token) = (nodes.fleet_amqp(DEVICES)?, nodes.admin().token()?);
    let address = fleet.addresses[shard as usize % nodes.count()];
    timeout(PATIENCE, hub::consumer(&fleet, &token, address, shard, None)).await?
}

/// Reads all shards at once, from their start. Both readers include the time to connect.
async fn catch_up(sitting: &mut Sitting) -> anyhow::Result<()> {
    let mut nodes = cluster().await?;
    fill(&nodes.fleet(DEVICES), sitting.options.scaled(500_000)).await?;
    let by_grpc = async |shard: u32| {
        let (admin, node, mut count) = (nodes.admin().anew(), shard as usize % nodes.count(), 0);
        let read = admin.each_message(node, shard, u64::MAX, |message| {
            count += u64::from(message.source == "telemetry");
        });
        read.await.map(|()| count)
    };
    let by_amqp = async |(shard, count): (u32, &u64)| {
        let mut connection = consumer(&nodes, shard).await?;
        for _ in 0..*count {
            Message::read(&hub::receive(&mut connection).await?).offset()?;
        }
        anyhow::Ok(())
    };
    // The first read fills the caches for both.
    let counts = try_join_all((0..SHARDS).map(&by_grpc)).await?;
    let rate = |begun: Instant| counts.iter().sum::<u64>() as f64 / begun.elapsed().as_secs_f64();
    let mut runs = Vec::new();
    for _ in 0..sitting.options.repeats() {
        let begun = Instant::now();
        timeout(PATIENCE, try_join_all((0..).zip(&counts).map(&by_amqp))).await??;
        let (amqp, begun) = (rate(begun), Instant::now());
        try_join_all((0..SHARDS).map(&by_grpc)).await?;
        runs.push([amqp, rate(begun)]);
    }
    add_pairs(sitting, Row::CatchUp, READ, &runs);
    nodes.check_alive()
}

/// When each body arrived at a consumer. No two bodies are equal.
type Arrivals = Arc<Mutex<HashMap<Vec<u8>, Instant>>>;

/// A body, when it was sent, and when it was acknowledged.
type Sent = (Vec<u8>, Instant, Instant);

async fn waiting(sitting: &mut Sitting) -> anyhow::Result<()> {
    let mut nodes = cluster().await?;
    let (arrivals, mut consumers) = (Arrivals::default(), JoinSet::new());
    for shard in 0..SHARDS {
        let (mut connection, arrivals) = (consumer(&nodes, shard).await?, Arc::clone(&arrivals));
        consumers.spawn(async move {
            while let Ok(sections) = hub::receive(&mut connection).await {
                arrivals.lock().insert(Message::read(&sections).body.to_vec(), Instant::now());
            }
        });
    }
    let mut runs = Vec::new();
    for _ in 0..sitting.options.repeats() {
        let connections = load::amqp::connect(&nodes.fleet_amqp(DEVICES)?, CONNECTIONS).await?;
        let until = Instant::now() + sitting.options.short_duration();
        let devices = connections.into_iter().enumerate();
        let devices: JoinSet<_> = devices
            .map(|(number, (connection, link))| pace(number, connection, link, until))
            .collect();
        let sent = timeout(sitting.options.short_duration() + PATIENCE, devices.join_all()).await?;
        let sent = sent.into_iter().collect::<anyhow::Result<Vec<_>>>()?.concat();
        let medians = async || delays(&sent, &arrivals).context("a message has not arrived");
        runs.push(until_ok("the consumers have every message", PATIENCE, medians).await?);
    }
    add_pairs(sitting, Row::Consumer, DELAYS, &runs);
    nodes.check_alive()
}

/// Sends one message at a time. The devices take their turns evenly within [`PACE`].
async fn pace(
    number: usize,
    mut connection: Connection,
    link: Handle,
    until: Instant,
) -> anyhow::Result<Vec<Sent>> {
    let (mut sensor, mut sent) = (Sensor::new(Payload::default(), number), Vec::new());
    let mut due = Instant::now() + PACE * number as u32 / CONNECTIONS as u32;
    while due.max(Instant::now()) < until {
        sleep_until(due).await;
        due += PACE;
        hub::until_credit(&mut connection, link).await?;
        let (body, begun) = (sensor.next_body(), Instant::now());
        hub::send(&mut connection, link, &[], body);
        let event = connection.next().await?;
        let Event::Settled(_, Ok(Settlement::Complete)) = event else { bail!("got {event:?}") };
        sent.push((body.to_vec(), begun, Instant::now()));
    }
    Ok(sent)
}

/// The medians for [`DELAYS`], if all messages have arrived. One that arrived before its acknowledgement has no delay.
fn delays(sent: &[Sent], arrivals: &Arrivals) -> Option<[f64; 2]> {
    let ms = |from: Instant, to: Instant| to.saturating_duration_since(from).as_secs_f64() * 1e3;
    let arrivals = arrivals.lock();
    let delays = sent.iter().map(|(body, begun, acknowledged)| {
        Some((ms(*acknowledged, *arrivals.get(body)?), ms(*begun, *acknowledged)))
    });
    let (arrived, acknowledged): (Vec<f64>, Vec<f64>) = delays.collect::<Option<_>>()?;
    Some([median(&arrived)?, median(&acknowledged)?])
}
