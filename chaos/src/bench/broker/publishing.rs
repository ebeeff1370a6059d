//! Kinds of load that take turns on one cluster: Azure's dialect, a device's own topic with and without a subscriber, and
//! payloads that are decoded. Each has 100 connections with a window of 16.

use std::time::Duration;

use anyhow::ensure;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use tokio::time::{Instant, sleep};

use super::clients::{
    PARALLEL, SESSIONS_PER_USER, TELEMETRY, back_end, devices, disconnect, sensors,
};
use crate::bench::figures::System;
use crate::bench::hub::{DEVICES, SETTLE, SHARDS, start};
use crate::bench::{Row, Sitting};
use crate::fleet::Fleet;
use crate::load::subscribers::Subscribers;
use crate::load::{Kind, Payload, closed};
use crate::nodes::Nodes;
use crate::peers;

/// The rate of a load, and the CPU time of all nodes.
pub(in crate::bench) type Metrics = [&'static str; 2];

pub(in crate::bench) const AZURE: Metrics =
    ["a second, Azure's dialect", "CPU us a message, Azure's dialect"];
pub(in crate::bench) const OWNED: Metrics = ["a second, own topic", "CPU us a message, own topic"];
pub(in crate::bench) const SUBSCRIBED: Metrics =
    ["a second, to a persistent subscriber", "CPU us a message, to a persistent subscriber"];
pub(in crate::bench) const JSON: Metrics = ["a second, JSON", "CPU us a message, JSON"];
pub(in crate::bench) const CBOR: Metrics = ["a second, CBOR", "CPU us a message, CBOR"];
pub(in crate::bench) const SPARKPLUG: Metrics =
    ["a second, Sparkplug", "CPU us a message, Sparkplug"];

const CONNECTIONS: usize = 100;
const WINDOW: u16 = 16;
const WARM_UP: Duration = Duration::from_secs(1);
const CBOR_TYPE: &str =
    r#"{"own": ["{device}/#"], "up": [{"topic": "{device}/telemetry", "decode": "cbor"}]}"#;

struct Load {
    metrics: Metrics,
    publishers: Fleet,
    payload: Payload,
    /// Its last client subscribes to this filter at QoS 1, with a persistent session.
    subscriber: Option<(Fleet, &'static str)>,
}

impl Load {
    fn new(metrics: Metrics, publishers: Fleet) -> Self {
        Self { metrics, publishers, payload: Payload::default(), subscriber: None }
    }

    fn plan(&self, duration: Duration) -> closed::Plan {
        let plan = closed::Plan::new(Kind::Telemetry, CONNECTIONS, WINDOW, duration);
        closed::Plan { payload: self.payload, warm_up: Duration::ZERO, ..plan }
    }

    /// Returns the figures of [`Metrics`]. A turn ends when the subscriber has every message, so a backlog counts.
    async fn turn(
        &self,
        duration: Duration,
        cpu: impl Fn() -> anyhow::Result<Duration>,
    ) -> anyhow::Result<[f64; 2]> {
        let mut subscriber = None;
        if let Some((fleet, filter)) = &self.subscriber {
            let persistent = Fleet { clean_session: false, ..fleet.clone() };
            let link = persistent.connect(CONNECTIONS).await?;
            subscriber = Some(Subscribers::start(vec![link], filter, 1).await?);
        }
        let mut connections =
            closed::Connections::open(&self.publishers, &self.plan(duration)).await?;
        let (mut total, mut figures) = (0, [0.0; 2]);
        for duration in [WARM_UP, duration] {
            let (begun, before) = (Instant::now(), cpu()?);
            let report = connections.run(&self.plan(duration)).await?;
            ensure!(report.failed_connections == 0 && report.unanswered == 0, "{report}");
            total += connections.sent();
            if let Some(subscriber) = &mut subscriber {
                subscriber.until(total).await?;
            }
            let (sent, used) = (connections.sent() as f64, cpu()?.saturating_sub(before));
            figures = [sent / begun.elapsed().as_secs_f64(), used.as_secs_f64() * 1e6 / sent];
        }
        drop(subscriber);
        if let Some((fleet, _)) = &self.subscriber {
            // A clean session replaces the persistent one.
            disconnect(fleet.connect(CONNECTIONS).await?).await?;
        }
        Ok(figures)
    }
}

fn add(sitting: &mut Sitting, (row, system): (Row, System), metrics: Metrics, runs: &[[f64; 2]]) {
    for (index, metric) in metrics.into_iter().enumerate() {
        sitting.add(row, system, metric, runs.iter().map(|run| run[index]).collect());
    }
}

pub(super) async fn nats(sitting: &mut Sitting) -> anyhow::Result<()> {
    let peer = peers::nats::start().await?;
    let fleet = Fleet::broker(peer.addresses.clone());
    // For a filter with `#`, NATS needs two consumers, which exceed its limit of open deliveries.
    let load = Load { subscriber: Some((fleet.clone(), "load/+")), ..Load::new(SUBSCRIBED, fleet) };
    let mut runs = Vec::new();
    for _ in 0..sitting.options.repeats() {
        runs.push(load.turn(sitting.options.short_duration(), || Ok(peer.usage()?.cpu)).await?);
    }
    add(sitting, (Row::Owned, System::Nats), load.metrics, &runs);
    Ok(())
}

/// The row `sessions` has 100,000 offline sessions.
pub(super) async fn owned(sitting: &mut Sitting, row: Row) -> anyhow::Result<()> {
    let (nodes, azure) = start(3, SHARDS).await?;
    nodes.admin().create_devices(&azure, 0..CONNECTIONS).await?;
    let sensors = sensors(&nodes, CONNECTIONS).await?;
    let subscriber = Some((back_end(&nodes, 0).await?, "#"));
    let loads = [
        Load::new(AZURE, nodes.fleet(DEVICES)),
        Load::new(OWNED, sensors.clone()),
        Load { subscriber, ..Load::new(SUBSCRIBED, sensors.clone()) },
    ];
    check_decoding(&nodes, &loads[1..2]).await?;
    if row == Row::Sessions {
        leave_sessions(&nodes, &sensors, sitting.options.scaled(100_000)).await?;
        sleep(SETTLE).await;
    }
    take_turns(sitting, row, nodes, &loads).await
}

/// Each session has a filter at QoS 1 for the topic of one publisher. So every message is owed to many of them.
async fn leave_sessions(nodes: &Nodes, publishers: &Fleet, count: usize) -> anyhow::Result<()> {
    let mut users = Vec::new();
    for user in 1..=count.div_ceil(SESSIONS_PER_USER) {
        users.push(Fleet { clean_session: false, ..back_end(nodes, user).await? });
    }
    let leave = async |number: usize| {
        let mut link = users[number / SESSIONS_PER_USER].connect(number).await?;
        link.subscribe(&publishers.topic(number % CONNECTIONS), 1).await?;
        disconnect(link).await
    };
    stream::iter(0..count).map(&leave).buffer_unordered(PARALLEL).try_collect().await
}

pub(super) async fn decoders(sitting: &mut Sitting) -> anyhow::Result<()> {
    let (nodes, _) = start(3, SHARDS).await?;
    nodes.admin().define("device-type", "cbor", CBOR_TYPE).await?;
    let cbor = devices(&nodes, "cbor", ("cbor-{n}", TELEMETRY), CONNECTIONS).await?;
    let edge_node = ("plant:node-{n}", "spBv1.0/plant/NDATA/node-{n}");
    let sparkplug = devices(&nodes, "sparkplug", edge_node, CONNECTIONS).await?;
    let loads = [
        Load::new(JSON, sensors(&nodes, CONNECTIONS).await?),
        Load { payload: Payload::Cbor, ..Load::new(CBOR, cbor) },
        Load { payload: Payload::Sparkplug, ..Load::new(SPARKPLUG, sparkplug) },
    ];
    check_decoding(&nodes, &loads).await?;
    take_turns(sitting, Row::Decoders, nodes, &loads).await
}

/// The hub also acknowledges a message that it denies or cannot decode, and that is less work.
async fn check_decoding(nodes: &Nodes, loads: &[Load]) -> anyhow::Result<()> {
    for load in loads {
        let plan = closed::Plan { requests_max: Some(1), ..load.plan(SETTLE * 4) };
        closed::run(&load.publishers, &plan).await?;
    }
    let mut count = 0;
    for shard in 0..SHARDS {
        let stream = nodes.admin().stream(0, shard, u64::MAX).await?;
        for message in stream.iter().filter(|message| message.source == "telemetry") {
            let has_readings =
                !message.system_properties.iter().any(|it| it.key == "mqtt-no-readings");
            let body = String::from_utf8_lossy(&message.body);
            ensure!(has_readings && body.contains(r#""temperature":"#), "not decoded: {message:?}");
            count += 1;
        }
    }
    ensure!(count >= loads.len() * CONNECTIONS, "only {count} messages are stored");
    Ok(())
}

/// Each round begins with another load, because the store grows.
async fn take_turns(
    sitting: &mut Sitting,
    row: Row,
    mut nodes: Nodes,
    loads: &[Load],
) -> anyhow::Result<()> {
    let mut runs = vec![Vec::new(); loads.len()];
    for round in 0..sitting.options.repeats() {
        for index in (0..loads.len()).map(|step| (round + step) % loads.len()) {
            let turn =
                loads[index].turn(sitting.options.short_duration(), || Ok(nodes.usage()?.cpu));
            runs[index].push(turn.await?);
        }
    }
    for (load, runs) in loads.iter().zip(runs) {
        add(sitting, (row, System::Drover3), load.metrics, &runs);
    }
    nodes.check_alive()
}
