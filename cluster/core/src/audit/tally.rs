//! Counts the events that change nothing, such as refusals, so that a flood of them becomes a few records.
//!
//! The first event of its kind in a minute is due at once, and its repeats are due as one record when the minute ends.

use std::collections::BTreeMap;

use super::{ActorKind, Category, Pending, Record};
use crate::ids::LogTime;

const WINDOW_MS: u64 = 60_000;
const SEVERAL: &str = "*";

/// The events of the present minute at one node.
#[derive(Debug, Default)]
pub struct Tally {
    began: LogTime,
    /// Each named actor has its own limit, so one actor's flood cannot hide another's events. Anonymous callers share one limit.
    seen: BTreeMap<(Category, ActorKind, String), BTreeMap<Record, Seen>>,
}

#[derive(Debug, Default)]
struct Seen {
    /// Events that no record has counted yet, and the time of the last one.
    count: u64,
    time: LogTime,
    has_record: bool,
}

/// When repeats of an event become due.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Repeats {
    AfterTheMinute,
    Now,
}

/// How many different events of one actor and category are recorded in full in one minute. Refusals need no credential.
fn room(category: Category) -> usize {
    if category == Category::Refusal { 30 } else { 500 }
}

impl Tally {
    /// Without room for the event, it is counted without its target, and then also without its address.
    pub fn add(&mut self, mut record: Record, now: LogTime) {
        if self.seen.is_empty() {
            self.began = now;
        }
        let room = room(record.category);
        let whose = (record.category, record.actor.kind, record.actor.name.clone());
        let seen = self.seen.entry(whose).or_default();
        if seen.len() >= room && !seen.contains_key(&record) {
            record = Record::new(record.actor, record.category, &record.action, SEVERAL);
        }
        if seen.len() >= 2 * room && !seen.contains_key(&record) {
            SEVERAL.clone_into(&mut record.actor.address);
        }
        let seen = seen.entry(record).or_default();
        (seen.count, seen.time) = (seen.count + 1, now);
    }

    /// Removes the records that are due.
    pub fn take(&mut self, now: LogTime, repeats: Repeats) -> Vec<Pending> {
        let has_ended = now < self.began || now.since_ms(self.began) >= WINDOW_MS;
        let mut due = Vec::new();
        for (record, seen) in self.seen.values_mut().flatten() {
            if seen.count > 0 && (!seen.has_record || has_ended || repeats == Repeats::Now) {
                let record = Record { count: std::mem::take(&mut seen.count), ..record.clone() };
                due.push(Pending { time: seen.time, record, index: None, former: None });
                seen.has_record = true;
            }
        }
        if has_ended {
            self.seen.clear();
        }
        due.sort_by_key(|pending| pending.time);
        due
    }
}
