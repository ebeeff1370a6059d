//! Two rules that switch their own devices: one by a tank that sends backlogs, and one by the tag of a silent room.
//! [`p9_present`] checks them.

use std::collections::BTreeMap;
use std::ops::Range;

use drover_cluster::core::change::Condition;
use drover_cluster::core::definitions::Kind;
use drover_cluster::core::document::{Object, Value};
use drover_cluster::core::event::Event;
use drover_cluster::core::ids::DeviceId;
use drover_cluster::core::json::parse_object;
use drover_cluster::core::message::{Source, StoredMessage};
use drover_cluster::wire::message::Content;
use drover_cluster::wire::record;
use drover_cluster::{Cluster, Error};
use serde_json::json;

use super::actions;
use super::clock::EPOCH_MS;
use crate::promises::Violation;
use crate::promises::p9_present::{self, Item};

pub(super) const TANK: &str = "tank";
pub(super) const ROOM: &str = "room";
const STALE_MS: u64 = 3_000;
/// In each cycle, the tank is silent, sends a backlog for longer than an action waits, and then sends on time.
const CYCLE_S: u64 = 30;
const SILENT_S: Range<u64> = 0..5;
const BACKLOG_S: Range<u64> = 5..20;
const FULL_S: Range<u64> = 5..25;

pub(super) fn id(name: &str) -> DeviceId {
    name.parse().expect("a legal id")
}

pub(super) async fn define(cluster: &Cluster) -> Result<(), Error> {
    for (device, when) in [(TANK, "fill > 80"), (ROOM, "tags.on = true")] {
        let rule = json!({
            "devices": format!("deviceId = '{device}'"),
            "when": when,
            "staleAfter": format!("{}s", STALE_MS / 1_000),
            "alarm": "none",
            "desired": { "on": true },
            "onClear": { "desired": { "on": false } },
            "atMost": "1000/m",
        });
        let rule = parse_object(rule.to_string().as_bytes()).expect("a small object");
        // The check of the first rule skips alarms with this prefix.
        let name = format!("{}-{device}", actions::RULE);
        cluster.define(Kind::Rule, &name, Condition::Any, rule).await?;
    }
    Ok(())
}

/// The tank's message in this second of the run.
pub(super) fn body(second: u64) -> Option<String> {
    let phase = second % CYCLE_S;
    let measured = second - if BACKLOG_S.contains(&phase) { SILENT_S.end } else { 0 };
    let fill = if FULL_S.contains(&phase) { 95 } else { 60 };
    let body = json!({ "ts": EPOCH_MS + measured * 1_000, "fill": fill });
    (!SILENT_S.contains(&phase)).then(|| body.to_string())
}

/// The room's tags in this second.
pub(super) fn tags(second: u64) -> Object {
    Object::from([("on".to_owned(), Value::Bool(second % 6 >= 3))])
}

/// `newest_ms`: the time of the newest sample so far. Rules pass over a repeat, and over a sample that another node has overtaken.
fn item(stored: &StoredMessage, newest_ms: &mut u64) -> Option<Item> {
    if stored.source == Source::Telemetry {
        let body = Content::decode(stored.message.clone()).ok()?.body;
        let body: serde_json::Value = serde_json::from_slice(&body).ok()?;
        let (time_ms, is_full) = (body["ts"].as_u64()?, body["fill"].as_u64()? > 80);
        let is_new = time_ms > *newest_ms;
        *newest_ms = time_ms.max(*newest_ms);
        let is_fresh = stored.at.get() <= time_ms + STALE_MS;
        return is_new.then_some(if is_fresh { Item::Cause(is_full) } else { Item::Stale });
    }
    let Event::TwinChanged(change) = record::decode(stored.message.0.clone()).ok()? else {
        return None;
    };
    let is_on = |written: &Object| written.get("on") == Some(&Value::Bool(true));
    let action = change.desired.as_ref().map(|it| Item::Action(is_on(&it.properties)));
    action.or_else(|| change.tags.as_ref().map(|it| Item::Cause(is_on(it))))
}

/// Returns the number of actions, too.
pub(super) fn check(streams: &BTreeMap<u32, Vec<StoredMessage>>) -> (u64, Vec<Violation>) {
    let (mut switches, mut violations) = (0, Vec::new());
    for device in [TANK, ROOM] {
        let mut newest_ms = 0;
        let own = streams.values().flatten().filter(|it| it.device.as_str() == device);
        let items: Vec<_> = own.filter_map(|it| item(it, &mut newest_ms)).collect();
        switches += items.iter().filter(|it| matches!(it, Item::Action(_))).count() as u64;
        violations.extend(p9_present::check(device, &items));
    }
    (switches, violations)
}
