//! Measures what a message costs on an ordinary day, far below full load.
//!
//! Writes are counted at the block device, so only one system runs at a time. Each load runs once, because it takes minutes.

mod meter;
mod reference;

use std::net::Ipv4Addr;
use std::path::Path;

use serde_json::json;

use super::broker::clients;
use super::compare::{CPU, P99};
use super::figures::System;
use super::hub::{DEVICES, SHARDS, until_spread};
use super::{Options, Row, Sitting, control_room, input, site};
use crate::fleet::Fleet;
use crate::http;
use crate::load::subscribers::Subscribers;
use crate::nodes::{NodeSetup, Nodes};
use crate::receiver::Receiver;
pub(super) use meter::WRITTEN;
use meter::{Plan, Values};

pub(super) const RULES_P99: [&str; 2] = ["p99 ms, no rules", "p99 ms, ten rules"];
/// Figures, each with its counter in the nodes. The last three show whether background work has kept up.
const COUNTERS: [(&str, &str); 5] = [
    ("per 1,000 messages: log entries", "drover_raft_propose_seconds_count"),
    ("per 1,000 messages: fsyncs of the log, all nodes", "drover_storage_fsync_seconds_count"),
    ("per 1,000 messages: read by rules", "drover_rules_read_messages_total"),
    ("per 1,000 messages: routed", "drover_consumers_sent_messages_total"),
    ("per 1,000 messages: sealed, all nodes", "drover_storage_sealed_messages_total"),
];
const SENSORS: usize = 10_000;
/// By default, a run covers seconds 80 to 240 of its load. At 1,000 messages a second, they include a checkpoint of the rules.
const LENGTH_TIMES: u32 = 20;
/// For `trickle`, and for loads with neither rules nor a commit delay. They need not include one.
const BRIEF_TIMES: u32 = 8;
const DAY_SECONDS: u64 = 86_400;

/// What a hub does besides storing the messages.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Work {
    Nothing,
    Rules,
    RulesAndWebhook,
}

pub(super) async fn all(sitting: &mut Sitting) {
    use System::{Append, Baseline, Drover1, Drover3, NoDelay, OneGroup, Reference};
    let options = sitting.options.clone();
    for (row, systems) in [
        (Row::Day, &[Reference, Drover1, Baseline, NoDelay][..]),
        (Row::DayRules, &[Drover1, Baseline][..]),
        (Row::DaySlow, &[Drover1, Baseline][..]),
        (Row::DayCluster, &[Drover3, OneGroup, Baseline][..]),
        (Row::Trickle, &[Append, Drover1, Baseline, Drover3, OneGroup][..]),
        (Row::RulesLatency, &[NoDelay, Baseline][..]),
    ] {
        for &system in systems {
            let is_absent = (system == Baseline && options.baseline.is_none())
                || (system == Reference && options.alone);
            if is_absent || !options.wants(row) || !options.includes(system) {
                continue;
            }
            let result = Box::pin(turn(&options, row, system)).await.map(|values| {
                for (metric, value) in values {
                    sitting.add(row, system, metric, vec![value]);
                }
            });
            sitting.note(&format!("{row:?}, {}", system.name()), result);
        }
    }
}

async fn turn(options: &Options, row: Row, system: System) -> anyhow::Result<Values> {
    let rate = if row == Row::DaySlow { 167 } else { 1_000 };
    let duration = options.duration() * LENGTH_TIMES;
    let plan = Plan { devices: options.scaled(SENSORS), rate, duration };
    let brief = Plan { duration: options.duration() * BRIEF_TIMES, ..plan };
    let program = options.baseline.as_deref().filter(|_| system == System::Baseline);
    // Handshakes share the limit on open files with connections.
    let setup = NodeSetup::default().with("DROVER_LIMITS__HANDSHAKES", "1000");
    let setup = if system == System::NoDelay { setup.without_delay() } else { setup };
    match (row, system) {
        (_, System::Reference) => reference::broker_and_database(plan).await,
        (_, System::Append) => reference::append().await,
        (Row::Trickle, _) => {
            let count = if matches!(system, System::Drover3 | System::OneGroup) { 3 } else { 1 };
            let hub = Hub::start(program, system, vec![setup; count]).await?;
            hub.trickle(Plan { devices: 1, rate: 1, ..brief }).await
        }
        (Row::RulesLatency, _) => {
            let mut values = Values::new();
            let loads = [(brief, Work::Nothing), (plan, Work::Rules)];
            for (metric, (plan, work)) in RULES_P99.into_iter().zip(loads) {
                let hub = Hub::start(program, system, vec![setup.clone(); 3]).await?;
                values.insert(metric, hub.sensors(plan, work).await?[P99]);
            }
            Ok(values)
        }
        _ => {
            let plan = if system == System::NoDelay { brief } else { plan };
            let setup = if options.unsealed { setup } else { sealing(setup, plan) };
            let count = if row == Row::DayCluster { 3 } else { 1 };
            let work = if row == Row::Day { Work::Nothing } else { Work::RulesAndWebhook };
            let hub = Hub::start(program, system, vec![setup; count]).await?;
            hub.sensors(plan, work).await
        }
    }
}

/// A segment spans the warm-up, so the nodes seal about as many messages as they receive during the measurement.
fn sealing(setup: NodeSetup, plan: Plan) -> NodeSetup {
    let span = (1..=plan.warm_up().as_secs()).rfind(|span| DAY_SECONDS.is_multiple_of(*span));
    setup
        .with("DROVER_STORAGE__SEAL_AFTER", "1s")
        .with("DROVER_STORAGE__SEGMENT_SPAN", &format!("{}s", span.unwrap_or(1)))
}

/// A new cluster, and a receiver for its webhook.
struct Hub {
    nodes: Nodes,
    receiver: Receiver,
}

impl Hub {
    async fn start(
        program: Option<&Path>,
        system: System,
        setups: Vec<NodeSetup>,
    ) -> anyhow::Result<Self> {
        let nodes = match program {
            Some(program) => Nodes::launch(program.to_owned(), setups, SHARDS, None).await?,
            None => Nodes::start_in(setups, SHARDS, system.groups()).await?,
        };
        until_spread(&nodes).await?;
        // This status accepts a batch, and the receiver does not keep its events.
        let receiver = Receiver::start(Ipv4Addr::LOCALHOST.into(), 0).await?;
        receiver.judge_by(|_| 204);
        Ok(Self { nodes, receiver })
    }

    async fn sensors(&self, plan: Plan, work: Work) -> anyhow::Result<Values> {
        let (admin, fleet) = (self.nodes.admin(), self.nodes.fleet(DEVICES));
        if work != Work::Nothing {
            site::define_rules(&self.nodes, &input::ten_rules()).await?;
        }
        if work == Work::RulesAndWebhook {
            self.define_webhook().await?;
        }
        admin.create_with_twins(&fleet, 0..plan.devices, input::twin).await?;
        plan.run(&fleet, async || self.counters().await).await
    }

    /// With a rule, a route, a contact, and a subscriber that has a persistent session.
    async fn trickle(&self, plan: Plan) -> anyhow::Result<Values> {
        let rule = json!({ "when": "temperature > 50", "alarm": "medium" });
        self.nodes.admin().define("rule", "too-warm", &rule.to_string()).await?;
        self.define_webhook().await?;
        control_room::use_features(&self.nodes).await?;
        let fleet = clients::sensors(&self.nodes, plan.devices).await?;
        let user = Fleet { clean_session: false, ..clients::back_end(&self.nodes, 0).await? };
        let mut session = Subscribers::start(vec![user.connect(0).await?], "#", 1).await?;
        let values = plan.run(&fleet, async || self.counters().await).await?;
        session.until(plan.duration.as_secs()).await?;
        Ok(values)
    }

    async fn define_webhook(&self) -> anyhow::Result<()> {
        let route = json!({ "source": "telemetry", "url": self.receiver.url("events") });
        self.nodes.admin().define("route", "all", &route.to_string()).await
    }

    async fn counters(&self) -> anyhow::Result<Values> {
        let usage = self.nodes.usage()?;
        let mut values = Values::from([
            (CPU, usage.cpu.as_secs_f64() * 1e6),
            ("KB written a message, as charged to the nodes", usage.written_bytes as f64 / 1e3),
            ("per 1,000 messages: webhook requests", self.receiver.requests() as f64 * 1e3),
        ]);
        for address in self.nodes.http() {
            let page = http::get(address, "/metrics").await?;
            for (figure, counter) in COUNTERS {
                let count = http::metric(&page, counter).unwrap_or_default();
                *values.entry(figure).or_default() += count * 1e3;
            }
        }
        Ok(values)
    }
}
