//! Two shelves: one covers the first device for the whole run, and one all devices for a part of the faults.
//!
//! The checks of P9 show that shelves change no alarm and no action. This file checks which alarms are stored as shelved.

use std::collections::BTreeMap;
use std::ops::Range;

use drover_cluster::core::alarm::Step;
use drover_cluster::core::change::Condition;
use drover_cluster::core::definitions::Kind;
use drover_cluster::core::documents::{iso_time, members, text};
use drover_cluster::core::event::Event;
use drover_cluster::core::ids::{DeviceId, LogTime};
use drover_cluster::core::message::{Source, StoredMessage};
use drover_cluster::wire::record;
use drover_cluster::{Cluster, Error};

use super::clock::EPOCH_MS;
use super::plan::Plan;
use crate::promises::Violation;

const WEEK_MS: u64 = 7 * 24 * 3_600_000;
/// About when the faults begin.
const LOAD_MS: u64 = 3_000;
/// How far the clock of a leader can be from the stamps of its log, besides the skew of the plan.
const MARGIN_MS: u64 = 1_000;

fn window(plan: &Plan) -> Range<u64> {
    let start = EPOCH_MS + LOAD_MS + plan.faults_ms / 4;
    start..start + plan.faults_ms / 2
}

/// Call it before the rules are defined. Then a node that knows a rule also knows the shelves.
pub(super) async fn define(cluster: &Cluster, plan: &Plan, first: &DeviceId) -> Result<(), Error> {
    for (name, target, times) in [
        ("whole", ("device", text(first.as_str())), EPOCH_MS - WEEK_MS..EPOCH_MS + WEEK_MS),
        ("window", ("devices", text("STARTS_WITH(deviceId, 'device-')")), window(plan)),
    ] {
        let [start, end] = [times.start, times.end].map(|ms| text(iso_time(LogTime::new(ms))));
        let document = members([target, ("start", start), ("end", end)]);
        cluster.define(Kind::Shelf, name, Condition::Any, document).await?;
    }
    Ok(())
}

/// Returns the number of shelved alarms of a rule, too. The leader decides between the cause and the raise, so an alarm may be
/// shelved or not if the window begins or ends in that time.
pub(super) fn check(
    plan: &Plan,
    (rule, first): (&str, &DeviceId),
    streams: &BTreeMap<u32, Vec<StoredMessage>>,
) -> (u64, Vec<Violation>) {
    let (window, margin) = (window(plan), plan.skew_ms_max + MARGIN_MS);
    let (mut shelved, mut violations) = (0, Vec::new());
    for stream in streams.values() {
        for stored in stream.iter().filter(|it| it.source == Source::Alarms) {
            let Ok(Event::AlarmChanged { step: Step::Raised, alarm }) =
                record::decode(stored.message.0.clone())
            else {
                continue;
            };
            if alarm.rule != rule {
                continue;
            }
            let cause = stream.iter().find(|it| it.offset == alarm.cause);
            let earliest = cause.map_or(0, |it| it.at.get().saturating_sub(margin));
            let latest = stored.at.get() + margin;
            let until = alarm.shelved_until.map(LogTime::get);
            let is_right = if stored.device == *first {
                until == Some(EPOCH_MS + WEEK_MS)
            } else if until.is_some() {
                let may_be = latest >= window.start && earliest < window.end;
                until == Some(window.end) && (may_be || plan.wrong_clock.is_some())
            } else {
                earliest < window.start || latest >= window.end || plan.wrong_clock.is_some()
            };
            shelved += u64::from(until.is_some());
            if !is_right {
                let seen = format!(
                    "the alarm at {} is shelved until {until:?}, and the window is {window:?}",
                    stored.at
                );
                violations.push(Violation::new("P9 shelved", stored.device.as_str(), seen));
            }
        }
    }
    (shelved, violations)
}
