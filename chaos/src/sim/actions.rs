//! A second rule, by which the first device commands a valve in another shard. [`p9_actions`] checks it.

use std::collections::BTreeMap;

use drover_cluster::core::alarm::{Response, Step};
use drover_cluster::core::document::Object;
use drover_cluster::core::event::Event;
use drover_cluster::core::ids::{DeviceId, ShardId};
use drover_cluster::core::json::parse_object;
use drover_cluster::core::message::{Source, StoredMessage};
use drover_cluster::core::operations::ActionResult;
use drover_cluster::wire::record;
use serde_json::json;

use super::plan::Plan;
use crate::promises::p9_actions::{self, Actions, Arrival, Item};

pub(super) const RULE: &str = "valve";
/// The actions of the last moments of a run may still be on their way. Healing takes longer, so all faults are older.
pub(super) const ON_THE_WAY_MS: u64 = 8_000;

pub(super) fn target(plan: &Plan, source: &DeviceId) -> DeviceId {
    let shard = |id: &DeviceId| ShardId::of(id, plan.shard_count());
    let valve = |number| format!("valve-{number}").parse::<DeviceId>().expect("a legal id");
    (0..999).map(valve).find(|it| shard(it) != shard(source)).expect("a plan has several shards")
}

pub(super) fn rule(source: &DeviceId, target: &DeviceId) -> Object {
    let rule = json!({
        "devices": format!("deviceId = '{source}'"),
        "when": "$properties.level = 'high'",
        "to": target.as_str(),
        "command": "close",
        // The valve never connects. After a command alone, it would skip `onClear`.
        "desired": { "acted": true },
        "onClear": { "command": "open" },
        "atMost": "1000/m",
    });
    parse_object(rule.to_string().as_bytes()).expect("a small object")
}

fn event(stored: &StoredMessage) -> Option<Event> {
    (stored.source != Source::Telemetry).then(|| record::decode(stored.message.0.clone()).ok())?
}

fn item(stored: &StoredMessage) -> Option<Item> {
    let event = event(stored)?;
    if let Event::RuleActed(action) = &event {
        let sent = Item::Sent { offset: stored.offset.get(), is_on_clear: action.is_on_clear };
        return (action.rule == RULE).then_some(sent);
    }
    let Event::AlarmChanged { step, alarm } = event else { return None };
    if alarm.rule != RULE {
        None
    } else if step == Step::Raised {
        Some(Item::Raised { has_acted: alarm.response == Response::Done })
    } else {
        (step == Step::Cleared).then_some(Item::Cleared)
    }
}

fn arrival(stored: &StoredMessage) -> Option<Arrival> {
    let Event::RuleActed(action) = event(stored)? else { return None };
    if action.result.is_outcome() {
        return None;
    }
    let is_done = matches!(action.result, ActionResult::Done | ActionResult::Pending);
    Some(Arrival { cause: action.cause?.1.get(), is_on_clear: action.is_on_clear, is_done })
}

pub(super) fn check(
    plan: &Plan,
    source: &DeviceId,
    streams: &BTreeMap<u32, Vec<StoredMessage>>,
) -> Actions {
    let (target, all) = (target(plan, source), || streams.values().flatten());
    let end = all().map(|it| it.at).max().unwrap_or_default();
    let (mut items, mut settled) = (Vec::new(), 0);
    for stored in all().filter(|it| it.device == *source) {
        let Some(item) = item(stored) else { continue };
        items.push(item);
        settled += usize::from(stored.at.plus_ms(ON_THE_WAY_MS) < end);
    }
    let arrived: Vec<_> = all().filter(|it| it.device == target).filter_map(arrival).collect();
    p9_actions::check(source.as_str(), &items, settled, &arrived)
}
