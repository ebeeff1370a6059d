//! Measures rules: what they cost telemetry, how soon their commands are at the device, tests on stored messages, their memory,
//! and how soon they go on after their leader was killed.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use drover_proto::admin::TestRuleRequest;
use prost_types::Timestamp;
use serde_json::{Value, json};
use tokio::task::JoinSet;
use tokio::time::{Instant, interval_at, sleep, timeout};

use super::figures::System;
use super::hub::{self, SHARDS, start, until_spread};
use super::{Row, Sitting, input};
use crate::fleet::Fleet;
use crate::http::{self, metric};
use crate::load::{Kind, closed, idle, open, report};
use crate::mqtt::codec::{self, Packet};
use crate::mqtt::link::Link;
use crate::nodes::status::groups;
use crate::nodes::{NodeSetup, Nodes};

const NONE: &str = "messages a second, no rules";
const RAISED: &str = "alarms raised per 1,000 messages";
pub(super) const OTHERS: &str = "telemetry with 100 rules for other devices, to none";
pub(super) const ALL: &str = "telemetry with 100 varied rules that read each message, to none";
pub(super) const ANSWERED: [&str; 2] = ["acknowledgement, p50 ms", "acknowledgement, p99 ms"];
pub(super) const COMMANDED: [&str; 2] =
    ["reading to command at the device, p50 ms", "reading to command at the device, p99 ms"];
pub(super) const TESTED: &str = "readings a second in a test, one of each sealed message";
pub(super) const MEMORY: &str = "bytes of one more rule with avg(), for each device";
pub(super) const CAUGHT_UP: &str = "s from SIGKILL of a leader until its rules are up to date";

const DEVICES: usize = 100;
const WINDOW: u16 = 16;
/// The speed of a machine drifts, so clusters take turns. A cluster compacts into the next turn: in this order, each follows each
/// other one once.
const TURNS: [usize; 6] = [0, 1, 2, 0, 2, 1];
const RAISED_METRIC: &str = r#"drover_alarms_changes_total{step="raised"}"#;
/// Alarms per 1,000 messages. With more, the benchmark would measure flapping alarms and not rules.
const RAISED_MAX: f64 = 20.0;
/// Of each device, for the test of a rule.
const STORED: usize = 20_000;
/// Enough for their memory to stand out from the noise of a node.
const WATCHED: usize = 20_000;
const WINDOWED: usize = 32;
/// A node measures its memory every five seconds.
const MEASURED: Duration = Duration::from_secs(11);
/// Of each device: every second message is a cause, so there are 200 causes a second.
const MESSAGE_EVERY: Duration = Duration::from_millis(250);
const RATE_AT_KILL: u32 = 5_000;
const PATIENCE: Duration = Duration::from_mins(1);
const PAUSE: Duration = Duration::from_millis(20);
/// Rules that are no further behind than this are up to date.
const SLACK: Duration = Duration::from_millis(100);

pub(super) async fn all(sitting: &mut Sitting) {
    if sitting.options.wants(Row::Rules) {
        let result = telemetry(sitting).await;
        sitting.note("telemetry with rules", result);
    }
    if !sitting.options.wants(Row::RuleEngine) {
        return;
    }
    let result = commands(sitting).await;
    sitting.note("commands of rules", result);
    let result = killed(sitting).await;
    sitting.note("rules after a kill", result);
    let result = tested(sitting).await;
    sitting.note("test of a rule", result);
    let result = memory(sitting).await;
    sitting.note("memory of rules", result);
}

/// Defines the same rule several times.
async fn define(nodes: &Nodes, count: usize, rule: &Value) -> anyhow::Result<()> {
    for number in 0..count {
        nodes.admin().define("rule", &format!("rule-{number}"), &rule.to_string()).await?;
    }
    Ok(())
}

async fn telemetry(sitting: &mut Sitting) -> anyhow::Result<()> {
    let turn = sitting.options.duration() / 4;
    let plan = closed::Plan {
        warm_up: Duration::ZERO,
        ..closed::Plan::new(Kind::Telemetry, DEVICES, WINDOW, turn)
    };
    let mut clusters = Vec::new();
    for devices in [None, Some("tags.kind = 'truck'"), Some("tags.kind = 'sensor'")] {
        clusters.push(Cluster::start(devices, &plan).await?);
    }
    // The first turn is a warm-up: new rules raise many alarms at once.
    for cluster in &mut clusters {
        until_spread(&cluster.nodes).await?;
        cluster.take_turn(&plan).await?;
    }
    let (raised_before, mut sent) = (clusters[2].alarms_raised().await?, 0.0);
    let [mut none, mut others, mut all] = [const { Vec::new() }; 3];
    for _ in 0..sitting.options.repeats() {
        let (mut messages, mut seconds) = ([0.0; 3], [0.0; 3]);
        for turn in TURNS {
            let began = Instant::now();
            messages[turn] += clusters[turn].take_turn(&plan).await? as f64;
            seconds[turn] += began.elapsed().as_secs_f64();
        }
        sent += messages[2];
        let rate = |cluster: usize| messages[cluster] / seconds[cluster];
        none.push(rate(0));
        others.push(rate(1) / rate(0));
        all.push(rate(2) / rate(0));
    }
    let raised = clusters[2].alarms_raised().await? - raised_before;
    ensure!(raised > 0.0, "no rule raised an alarm: use more --seconds");
    let raised = 1e3 * raised / sent;
    ensure!(raised <= RAISED_MAX, "{raised:.0} alarms per 1,000 messages are not realistic");
    let raised = vec![raised];
    for (metric, runs) in [(NONE, none), (OTHERS, others), (ALL, all), (RAISED, raised)] {
        sitting.add(Row::Rules, System::Drover3, metric, runs);
    }
    Ok(())
}

/// A cluster with connected devices.
struct Cluster {
    nodes: Nodes,
    connections: closed::Connections,
    has_rules: bool,
}

impl Cluster {
    /// `devices` selects the devices of the rules. Without it, the cluster has no rules.
    async fn start(devices: Option<&str>, plan: &closed::Plan) -> anyhow::Result<Self> {
        let (nodes, fleet) = start(3, SHARDS).await?;
        nodes.admin().create_with_twins(&fleet, 0..DEVICES, input::twin).await?;
        for (number, rule) in devices.into_iter().flat_map(input::rules).enumerate() {
            nodes.admin().define("rule", &format!("rule-{number}"), &rule.to_string()).await?;
        }
        let connections = closed::Connections::open(&fleet, plan).await?;
        let has_rules = devices.is_some();
        Ok(Self { nodes, connections, has_rules })
    }

    /// Rules that fall behind would look cheap, so a turn lasts until they have read every message. Returns their number.
    async fn take_turn(&mut self, plan: &closed::Plan) -> anyhow::Result<u64> {
        let report = self.connections.run(plan).await?;
        ensure!(report.failed_connections == 0 && report.unanswered == 0, "{report}");
        if self.has_rules {
            until_read(&self.nodes, 0).await?;
        }
        // The report omits each connection's last window, which is acknowledged after the plan's end.
        let messages = report.acked + DEVICES as u64 * u64::from(WINDOW);
        self.nodes.check_alive()?;
        Ok(messages)
    }

    async fn alarms_raised(&self) -> anyhow::Result<f64> {
        let mut raised = 0.0;
        for address in self.nodes.http() {
            raised +=
                metric(&http::get(address, "/metrics").await?, RAISED_METRIC).unwrap_or_default();
        }
        Ok(raised)
    }
}

/// Answers when the rules of each shard had at most so many items left.
async fn until_read(nodes: &Nodes, left: u64) -> anyhow::Result<Instant> {
    let began = Instant::now();
    loop {
        let reached = nodes.admin().progress("rule", "rule-0").await.unwrap_or_default();
        if !reached.is_empty()
            && reached.iter().all(|shard| shard.end_offset <= shard.next_offset + left)
        {
            return Ok(Instant::now());
        }
        ensure!(began.elapsed() < PATIENCE, "the rules have not caught up: {reached:?}");
        sleep(PAUSE).await;
    }
}

async fn shown(nodes: &Nodes, name: &str) -> anyhow::Result<f64> {
    metric(&http::get(nodes.http()[0], "/metrics").await?, name).context("there is no such metric")
}

/// A test runs on one core. Of the four readings in each message, only the one counts that the rule looks at.
async fn tested(sitting: &mut Sitting) -> anyhow::Result<()> {
    let mut nodes = Nodes::start_at(vec![NodeSetup::default().sealing_soon()], SHARDS).await?;
    let (fleet, each) = (nodes.fleet(hub::DEVICES), sitting.options.scaled(STORED) as u64);
    nodes.admin().create_devices(&fleet, 0..DEVICES).await?;
    let plan = closed::Plan::new(Kind::Telemetry, DEVICES, WINDOW, PATIENCE);
    closed::run(
        &fleet,
        &closed::Plan { warm_up: Duration::ZERO, requests_max: Some(each), ..plan },
    )
    .await?;
    let (all, began) = (each * DEVICES as u64, Instant::now());
    while shown(&nodes, "drover_storage_sealed_messages_total").await? < all as f64 {
        ensure!(began.elapsed() < 3 * PATIENCE, "the messages are not sealed");
        sleep(Duration::from_secs(1)).await;
    }
    let rule = json!({ "when": "temperature > 26", "until": "temperature < 25" });
    let request = TestRuleRequest {
        name: String::new(),
        document: rule.to_string(),
        since: Some(Timestamp::default()),
    };
    let mut alarms = nodes.admin().backends().remove(0).alarms;
    let mut rates = Vec::new();
    for _ in 0..sitting.options.repeats() {
        let began = Instant::now();
        let items = alarms.test_rule(request.clone()).await?.into_inner().items;
        rates.push(items as f64 / began.elapsed().as_secs_f64());
        ensure!(items >= all, "the test has read {items} of {all} messages");
    }
    sitting.add(Row::RuleEngine, System::Drover1, TESTED, rates);
    nodes.check_alive()
}

/// A window has its full size from the moment when a rule meets the device, here by the event of its creation.
async fn memory(sitting: &mut Sitting) -> anyhow::Result<()> {
    let (mut nodes, fleet) = start(1, SHARDS).await?;
    let devices = sitting.options.scaled(WATCHED);
    nodes.admin().create_devices(&fleet, 0..devices).await?;
    let mut allocated = Vec::new();
    for count in [1, WINDOWED] {
        define(&nodes, count, &json!({ "when": "avg(temperature, '1h') > 30" })).await?;
        sleep(MEASURED).await;
        allocated.push(shown(&nodes, "drover_process_allocated_bytes").await?);
    }
    let bytes = (allocated[1] - allocated[0]) / (devices * (WINDOWED - 1)) as f64;
    sitting.add(Row::RuleEngine, System::Drover1, MEMORY, vec![bytes]);
    nodes.check_alive()
}

async fn commands(sitting: &mut Sitting) -> anyhow::Result<()> {
    let (mut nodes, fleet) = start(3, SHARDS).await?;
    nodes.admin().create_devices(&fleet, 0..DEVICES).await?;
    let rule = json!({ "when": "temperature > 30", "command": { "compressor": "on" }, "atMost": "1000/m" });
    nodes.admin().define("rule", "too-warm", &rule.to_string()).await?;
    let duration = sitting.options.duration() * sitting.options.repeats() as u32;
    let (links, _) = idle::connect(&fleet, 0..DEVICES).await?;
    let begin = Instant::now() + PAUSE;
    let mut tasks = JoinSet::new();
    for (number, link) in links {
        let begin = begin + MESSAGE_EVERY * number as u32 / DEVICES as u32;
        let truck = Truck { link, number, fleet: fleet.clone(), begin, end: begin + duration };
        tasks.spawn(truck.run());
    }
    let (mut answered, mut commanded) = (report::Tally::new(), report::Tally::new());
    while let Some(joined) = tasks.join_next().await {
        let [answers, commands] = joined.context("a truck's task panicked")??;
        answered.merge(&answers);
        commanded.merge(&commands);
    }
    for (tally, metrics) in [(answered, ANSWERED), (commanded, COMMANDED)] {
        let report = tally.report(duration, Vec::new());
        for (metric, value) in metrics.into_iter().zip([report.p50_ms, report.p99_ms]) {
            sitting.add(Row::RuleEngine, System::Drover3, metric, vec![value]);
        }
    }
    nodes.check_alive()
}

/// Gets too warm with every second message, and waits for the command.
struct Truck {
    link: Link,
    number: usize,
    fleet: Fleet,
    begin: Instant,
    end: Instant,
}

impl Truck {
    /// How long acknowledgements took, and commands.
    async fn run(mut self) -> anyhow::Result<[report::Tally; 2]> {
        let commands = format!("devices/{}/messages/devicebound/#", self.fleet.id(self.number));
        self.link.subscribe(&commands, 1).await?;
        let mut tallies = [report::Tally::new(), report::Tally::new()];
        let mut ticks = interval_at(self.begin, MESSAGE_EVERY);
        let topic = self.fleet.topic(self.number);
        // Half of the trucks begin warm, so that the causes come at an even rate.
        let mut is_warm = self.number.is_multiple_of(2);
        while ticks.tick().await < self.end {
            is_warm = !is_warm;
            let body = json!({ "temperature": if is_warm { 35 } else { 5 } }).to_string();
            let sent = Instant::now();
            codec::put_publish(&mut self.link.out, &topic, Some(1), body.as_bytes());
            self.link.flush().await?;
            let mut missing = 1 + usize::from(is_warm);
            while missing > 0 {
                let packet = timeout(PATIENCE, self.link.next()).await.context("no answer")??;
                let tally = match packet {
                    Packet::PubAck { .. } => 0,
                    Packet::Publish { id, .. } => {
                        if let Some(id) = id {
                            codec::put_puback(&mut self.link.out, id);
                        }
                        1
                    }
                    Packet::ConnAck { .. } | Packet::SubAck { .. } | Packet::PingResp => continue,
                };
                tallies[tally].record(sent.elapsed());
                missing -= 1;
            }
            self.link.flush().await?;
        }
        Ok(tallies)
    }
}

/// Kills a leader under load and waits until the rules of all shards have read everything that was stored by then.
async fn killed(sitting: &mut Sitting) -> anyhow::Result<()> {
    let (mut nodes, fleet) = start(3, SHARDS).await?;
    nodes.admin().create_devices(&fleet, 0..DEVICES).await?;
    // With a window, the next leader has to read again what was not saved.
    define(&nodes, 1, &json!({ "when": "avg(temperature, '5m') > 30" })).await?;
    let plan = open::Plan::new(Kind::Telemetry, DEVICES, RATE_AT_KILL, PATIENCE);
    let load = async {
        // Connections to the killed node break, which is no failure here.
        drop(open::run(&fleet, &plan).await);
        std::future::pending::<anyhow::Result<f64>>().await
    };
    let kill = async {
        sleep(sitting.options.duration()).await;
        let status = nodes.admin().status().await?;
        let leader =
            groups(&status).find_map(|group| group.leader).context("there is no leader")?;
        let began = Instant::now();
        nodes.kill(leader as usize - 1).await?;
        let under_way = (SLACK * RATE_AT_KILL / SHARDS).as_secs();
        anyhow::Ok((until_read(&nodes, under_way).await? - began).as_secs_f64())
    };
    let took = tokio::select! {
        took = kill => took?,
        never = load => never?,
    };
    sitting.add(Row::RuleEngine, System::Drover3, CAUGHT_UP, vec![took]);
    Ok(())
}
