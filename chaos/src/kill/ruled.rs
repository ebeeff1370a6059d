//! Checks a rule: each cause in the streams of a run must have had its alarm and its twin change, and each of them once.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::Context as _;
use drover_proto::admin::Message;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use crate::history::DeviceHistory;
use crate::nodes::Nodes;
use crate::promises::Violation;
use crate::promises::p9_rules::{self, Item, Rules};

const NAME: &str = "every-ten";
/// Every ten messages of a device, the condition begins or ceases to hold.
const PERIOD: u64 = 20;
/// Devices that the rule concerns.
const DEVICES: &str = "kill-";
/// Much longer than a new leader of a shard needs to continue with the rules.
const PATIENCE: Duration = Duration::from_mins(1);
const PAUSE: Duration = Duration::from_millis(200);

/// What the streams say about the rule.
#[derive(Debug, Default)]
pub(crate) struct Told {
    /// By shard, in order.
    pub(crate) items: BTreeMap<u32, Vec<Item>>,
    /// How often the rule has changed the twin of each device.
    pub(crate) changed: BTreeMap<String, u64>,
}

/// Defines the rule. Call this before the first device sends.
pub(super) async fn start(nodes: &Nodes) -> anyhow::Result<()> {
    let rule = json!({
        "devices": format!("STARTS_WITH(deviceId, '{DEVICES}')"),
        "when": format!("sequence % {PERIOD} >= {}", PERIOD / 2),
        "desired": { "alarmed": true },
        "atMost": "1000/m",
    });
    nodes.admin().define("rule", NAME, &rule.to_string()).await
}

/// Waits until the rule has looked at everything that is in the streams now.
pub(super) async fn wait(nodes: &Nodes) -> anyhow::Result<()> {
    let until = Instant::now() + PATIENCE;
    let ends = nodes.admin().progress("rule", NAME).await?;
    let ends: BTreeMap<_, _> = ends.iter().map(|now| (now.shard, now.end_offset)).collect();
    loop {
        let now = nodes.admin().progress("rule", NAME).await?;
        if now.iter().all(|now| now.next_offset >= ends[&now.shard]) {
            return Ok(());
        }
        anyhow::ensure!(Instant::now() < until, "the rules have not caught up: {now:?}");
        sleep(PAUSE).await;
    }
}

impl Told {
    pub(super) fn read(&mut self, message: &Message) -> anyhow::Result<()> {
        let device = &message.device_id;
        let items = self.items.entry(message.shard).or_default();
        if !device.starts_with(DEVICES) || !["telemetry", "alarms"].contains(&&*message.source) {
            return Ok(());
        }
        let body: Value = serde_json::from_slice(&message.body).context("a body is not JSON")?;
        if message.source == "telemetry" {
            let holds = body["sequence"].as_u64().is_some_and(|n| n % PERIOD >= PERIOD / 2);
            items.push(Item::Message { device: device.clone(), offset: message.offset, holds });
            return Ok(());
        }
        if body["rule"] != NAME {
            return Ok(());
        }
        let step = message.application_properties.iter().find(|property| property.key == "opType");
        let is_raised = match step.and_then(|step| step.value.as_deref()) {
            Some("raiseAlarm") => true,
            Some("clearAlarm") => false,
            _ => return Ok(()),
        };
        let cause = body["causeOffset"].as_u64().context("an alarm has no cause")?;
        items.push(Item::Alarm { device: device.clone(), cause, is_raised });
        if is_raised && body["response"] == "done" {
            *self.changed.entry(device.clone()).or_default() += 1;
        }
        Ok(())
    }
}

/// Compares alarms and twins with the messages, all of which the rule has looked at.
pub(super) async fn check(
    nodes: &Nodes,
    told: &Told,
    histories: &[DeviceHistory],
) -> anyhow::Result<Rules> {
    let mut rules = Rules::default();
    for (shard, items) in &told.items {
        let of_shard = p9_rules::check(*shard, items, u64::MAX);
        rules.raised += of_shard.raised;
        rules.violations.extend(of_shard.violations);
    }
    for device in histories.iter().map(|history| &history.device) {
        let Some(changed) = told.changed.get(device) else { continue };
        let twin = nodes.admin().twin(device).await?;
        let version = twin.desired.map_or(0, |desired| desired.version);
        // A new twin has version 1.
        if version != changed + 1 {
            let seen =
                format!("the twin has version {version} after {changed} alarms with a change");
            rules.violations.push(Violation::new("P9 together", device, seen));
        }
    }
    Ok(rules)
}
