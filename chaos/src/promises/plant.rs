//! Checks a Modbus unit under a shelf: its polls, its setpoints, its alarms, and the deletions of its readings.

use std::collections::BTreeSet;
use std::fmt;
use std::ops::Range;

use serde::Serialize;
use serde_json::Value;

use super::Violation;
use crate::modbus::Record;

/// A deletion selects only the readings of `level` above this.
pub const LEVEL_KEPT_MAX: u32 = 2;

#[derive(Debug, Clone, Default, Serialize)]
pub struct Plant {
    pub polls: u64,
    pub writes: u64,
    pub shelved: u64,
    /// Acknowledged deletions, and the readings that are gone.
    pub deletions: u64,
    pub deleted: u64,
    pub violations: Vec<Violation>,
}

impl fmt::Display for Plant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { polls, writes, shelved, deletions, deleted, .. } = self;
        writeln!(f, "modbus     {polls} polls were stored, and {writes} setpoints written")?;
        writeln!(f, "shelves    {shelved} alarms were raised as shelved")?;
        write!(f, "deletions  {deletions} acknowledged, {deleted} readings deleted")
    }
}

/// An acknowledged deletion. It hides readings that have a lower offset.
#[derive(Debug, Clone)]
pub struct Deletion {
    pub offset: u64,
    pub times_ms: Range<u64>,
}

/// A reading of `level` that a node has listed.
#[derive(Debug, Clone, Copy)]
pub struct Level {
    pub offset: u64,
    pub time_ms: u64,
    pub value: u64,
}

/// What the machine, the client and the hub have seen.
#[derive(Debug, Clone, Default)]
pub struct Seen {
    pub machine: Record,
    pub deletions: Vec<Deletion>,
    /// The offset and the body of each stored poll.
    pub polls: Vec<(u64, Value)>,
    /// The events that raise an alarm.
    pub raised: Vec<Value>,
    /// For each node.
    pub listed: Vec<Vec<Level>>,
}

impl Seen {
    /// The client sets each value of the setpoint at most once.
    pub fn check(&self) -> Plant {
        let mut violations = Vec::new();
        let mut add =
            |invariant, seen: String| violations.push(Violation::new(invariant, "the unit", seen));
        let (mut reads, mut written) = (BTreeSet::new(), BTreeSet::new());
        for (offset, body) in &self.polls {
            let read = body["read"].as_u64().filter(|read| reads.insert(*read));
            if read.and_then(|read| self.machine.body(read as usize)).as_ref() != Some(body) {
                add("Modbus: right values", format!("{body} at {offset} is wrong or a duplicate"));
            }
        }
        for value in self.machine.writes.iter().filter(|value| !written.insert(**value)) {
            add("Modbus: one write", format!("the setpoint {value} was written again"));
        }
        let shelved = self.raised.iter().filter(|it| it["shelvedUntil"].is_string()).count();
        if shelved < self.raised.len() {
            add("P9 shelved", format!("{shelved} of {} alarms are shelved", self.raised.len()));
        }
        for (listed, node) in self.listed.iter().zip(1..) {
            for level in listed.iter().filter(|level| self.is_deleted(level)) {
                add("deletions: lasting", format!("node {node} has {level:?} again"));
            }
            let offsets: BTreeSet<u64> = listed.iter().map(|level| level.offset).collect();
            for (offset, body) in self.polls.iter().filter(|it| !offsets.contains(&it.0)) {
                if !body["level"].as_u64().is_some_and(is_selected) {
                    add("deletions: exact", format!("node {node} lacks the level at {offset}"));
                }
            }
        }
        Plant {
            polls: self.polls.len() as u64,
            writes: written.len() as u64,
            shelved: shelved as u64,
            deletions: self.deletions.len() as u64,
            deleted: self.polls.len().saturating_sub(self.listed.first().map_or(0, Vec::len))
                as u64,
            violations,
        }
    }

    fn is_deleted(&self, level: &Level) -> bool {
        let hides =
            |it: &Deletion| level.offset < it.offset && it.times_ms.contains(&level.time_ms);
        is_selected(level.value) && self.deletions.iter().any(hides)
    }
}

fn is_selected(level: u64) -> bool {
    level > u64::from(LEVEL_KEPT_MAX)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn level(read: u64) -> Level {
        Level { offset: read, time_ms: read, value: read }
    }

    #[test]
    fn a_wrong_poll_a_second_write_an_unshelved_alarm_and_a_wrong_deletion_are_found() {
        let machine = Record { limits: vec![3; 4], writes: vec![2] };
        let right = Seen {
            polls: [2, 3].map(|read| (read as u64, machine.body(read).unwrap())).to_vec(),
            machine,
            deletions: vec![Deletion { offset: 4, times_ms: 0..9 }],
            raised: vec![json!({ "shelvedUntil": "later" })],
            listed: vec![vec![level(2)]],
        };
        let broken = |spoil: fn(&mut Seen)| {
            let mut seen = right.clone();
            spoil(&mut seen);
            seen.check().violations.iter().map(|it| it.invariant).collect::<Vec<_>>().join(", ")
        };
        assert_eq!(broken(|_| {}), "");
        assert_eq!(broken(|it| it.polls[0].1["limit"] = json!(2)), "Modbus: right values");
        assert_eq!(broken(|it| it.polls.extend_from_within(..1)), "Modbus: right values");
        assert_eq!(broken(|it| it.machine.writes.push(2)), "Modbus: one write");
        assert_eq!(broken(|it| it.raised.push(json!({}))), "P9 shelved");
        assert_eq!(broken(|it| it.listed[0].push(level(3))), "deletions: lasting");
        assert_eq!(broken(|it| it.listed[0].clear()), "deletions: exact");
    }
}
