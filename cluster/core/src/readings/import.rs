//! Prepares the samples of an import for one device: checks them, drops duplicates, and packs the rest into bodies.
//!
//! A reading is a duplicate if the device already has one of the same time and name. The first one counts.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::ops::ControlFlow;

use super::visit;
use crate::document::Value;
use crate::ids::LogTime;
use crate::json::{parse_value, render_value};
use crate::query::{Path, Segment};

/// Limits of one device's samples in one request. With their times they fit into a log entry.
pub const SAMPLES_MAX: usize = 10_000;
pub const BYTES_MAX: usize = 512 * 1024;
/// Limit of the JSON of one sample.
pub const SAMPLE_BYTES_MAX: usize = 64 * 1024;
/// Limits of the distinct names, and of the names of all readings together. A long key before a large array costs far more than
/// its JSON.
const NAMES_MAX: usize = 32 * 1024;
const NAME_BYTES_MAX: usize = 4 * 1024 * 1024;
/// The largest message of a device.
const BODY_BYTES_MAX: usize = 256 * 1024;
/// What a body has for each sample besides its values, at most.
const FRAME_BYTES: usize = 32;
/// A body is two levels deeper than its samples, and must stay readable.
const DEPTH_MAX: usize = 32;
/// Well within [`AHEAD_MS_MAX`](super::clock::AHEAD_MS_MAX), because the leader's clock may differ from this node's.
const AHEAD_MS_MAX: u64 = 60_000;

/// For each name, some times in ascending order.
pub type Times = BTreeMap<String, Vec<LogTime>>;

/// The samples of one device.
#[derive(Debug, Default)]
pub struct Samples {
    rows: Vec<Row>,
    /// The row of each reading that is new so far.
    new: BTreeMap<String, BTreeMap<LogTime, usize>>,
    duplicates: u64,
    name_bytes: usize,
    /// A sample has exceeded the limits of names. Later ones are refused, too.
    is_full: bool,
}

#[derive(Debug)]
struct Row {
    time: LogTime,
    json: String,
    /// How many of its readings are new.
    new: u64,
    /// The names of the others.
    duplicates: Vec<String>,
}

impl Samples {
    /// Adds a sample whose values are a JSON object, or says what is wrong with it.
    pub fn add(&mut self, time: LogTime, json: String, now: LogTime) -> Result<(), String> {
        if time > now.plus_ms(AHEAD_MS_MAX) {
            return Err("its time is in the future".to_owned());
        }
        let too_many = || Err("there are too many names: import fewer samples at once".to_owned());
        if self.is_full {
            return too_many();
        }
        let values = checked(&json)?;
        let (place, mut row) = (self.rows.len(), Row { time, json, new: 0, duplicates: vec![] });
        visit(&values, &mut |name, _| {
            self.name_bytes += name.len();
            self.is_full = self.name_bytes > NAME_BYTES_MAX || self.new.len() >= NAMES_MAX;
            if self.is_full {
                return ControlFlow::Break(());
            }
            let times = match self.new.get_mut(name) {
                Some(times) => times,
                None => self.new.entry(name.to_owned()).or_default(),
            };
            if *times.entry(time).or_insert(place) == place {
                row.new += 1;
            } else {
                row.duplicates.push(name.to_owned());
            }
            ControlFlow::Continue(())
        });
        if self.is_full {
            self.new.values_mut().for_each(|times| times.retain(|_, row| *row != place));
            return too_many();
        }
        self.duplicates += row.duplicates.len() as u64;
        self.rows.push(row);
        Ok(())
    }

    /// The readings that are new so far.
    pub fn times(&self) -> Times {
        let of_name = |(name, times): (&String, &BTreeMap<_, _>)| {
            (name.clone(), times.keys().copied().collect())
        };
        self.new.iter().filter(|(_, times)| !times.is_empty()).map(of_name).collect()
    }

    /// Drops the readings that the device already has.
    pub fn drop_stored(&mut self, stored: &Times) {
        for (name, times) in stored {
            let Some(new) = self.new.get_mut(name) else { continue };
            for place in times.iter().filter_map(|time| new.remove(time)) {
                self.rows[place].new -= 1;
                self.rows[place].duplicates.push(name.clone());
                self.duplicates += 1;
            }
        }
    }

    /// The number of new readings, and of duplicates.
    pub fn counts(&self) -> (u64, u64) {
        (self.rows.iter().map(|row| row.new).sum(), self.duplicates)
    }

    /// The bodies of messages with the new readings, oldest first.
    pub fn bodies(&self) -> Vec<String> {
        let mut rows: Vec<_> = self.rows.iter().filter(|row| row.new > 0).collect();
        rows.sort_by_key(|row| row.time);
        let (mut bodies, mut body) = (Vec::new(), String::new());
        for row in rows {
            let thinned = row.without_duplicates();
            let values = thinned.as_deref().unwrap_or(&row.json);
            if body.len() + FRAME_BYTES + values.len() >= BODY_BYTES_MAX {
                bodies.push(std::mem::take(&mut body) + "]");
            }
            body.push(if body.is_empty() { '[' } else { ',' });
            write!(body, r#"{{"ts":{},"values":{values}}}"#, row.time.get())
                .expect("a string takes everything");
        }
        bodies.extend((!body.is_empty()).then(|| body + "]"));
        bodies
    }
}

impl Row {
    /// `None`: it has no duplicates.
    fn without_duplicates(&self) -> Option<String> {
        self.duplicates.first()?;
        let mut values = parse_value(self.json.as_bytes()).ok()?;
        for path in self.duplicates.iter().filter_map(|name| Path::parse(name).ok()) {
            remove(&mut values, &path.segments);
        }
        Some(render_value(&values))
    }
}

fn checked(json: &str) -> Result<Value, String> {
    if json.len() > SAMPLE_BYTES_MAX {
        return Err(format!("its values have more than {SAMPLE_BYTES_MAX} bytes"));
    }
    match parse_value(json.as_bytes()) {
        Ok(values) if depth(&values) > DEPTH_MAX => {
            Err(format!("its values are nested deeper than {DEPTH_MAX} levels"))
        }
        Ok(values @ Value::Object(_)) => Ok(values),
        Ok(_) | Err(_) => Err("its values are not a JSON object".to_owned()),
    }
}

fn depth(value: &Value) -> usize {
    match value {
        Value::Object(members) => 1 + members.values().map(depth).max().unwrap_or(0),
        Value::Array(items) => 1 + items.iter().map(depth).max().unwrap_or(0),
        Value::Null | Value::Bool(_) | Value::Integer(_) | Value::Decimal(_) | Value::Text(_) => 0,
    }
}

/// An element of an array becomes null, so that no other is renamed.
fn remove(value: &mut Value, path: &[Segment]) {
    let Some((first, rest)) = path.split_first() else { return *value = Value::Null };
    let inner = match (value, first) {
        (Value::Object(members), Segment::Member(key)) if rest.is_empty() => {
            return drop(members.remove(key));
        }
        (Value::Object(members), Segment::Member(key)) => members.get_mut(key),
        (Value::Array(items), Segment::Item(place)) => items.get_mut(*place),
        _ => None,
    };
    if let Some(inner) = inner {
        remove(inner, rest);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::readings::samples::{self, Envelope};

    const NOW: LogTime = LogTime::new(1_800_000_000_000);

    #[test]
    fn only_the_readings_that_are_stored_or_repeated_are_dropped() {
        let mut samples = Samples::default();
        for (time, json) in [
            (2, r#"{"t":1.50,"cells":[3,4],"a b":true}"#),
            (1, r#"{"t":7}"#),
            (1, r#"{"t":8,"h":9}"#),
            (3, r#"{"t":5}"#),
        ] {
            samples.add(LogTime::new(time), json.to_owned(), NOW).expect("it is valid");
        }
        let stored = [("cells[0]", 2), ("[[a b]]", 2), ("t", 3), ("h", 2)];
        let stored = stored.map(|(name, time)| (name.to_owned(), vec![LogTime::new(time)]));
        samples.drop_stored(&stored.into());
        let expected = r#"[{"ts":1,"values":{"t":7}},{"ts":1,"values":{"h":9}},
            {"ts":2,"values":{"cells":[null,4],"t":1.50}}]"#;
        assert_eq!(samples.bodies(), [expected.split_whitespace().collect::<String>()]);
        assert_eq!(samples.counts(), (4, 4));
        samples.drop_stored(&samples.times());
        assert_eq!((samples.bodies().len(), samples.counts()), (0, (0, 8)));
    }

    #[test]
    fn every_accepted_sample_is_read_back_from_bodies_of_a_legal_size() {
        let mut all = Samples::default();
        let deep = format!(r#"{{"a":{}1{}}}"#, "[".repeat(126), "]".repeat(126));
        for (time, json) in [(NOW, "7"), (NOW, "{"), (NOW, &*deep), (NOW.plus_ms(61_000), "{}")] {
            all.add(time, json.to_owned(), NOW).expect_err(json);
        }
        let times: Vec<_> = (0..SAMPLES_MAX as u64).map(|n| LogTime::new(n * 1_000)).collect();
        for time in &times {
            all.add(*time, r#"{"ts":5,"temperature":21.5}"#.to_owned(), NOW).expect("valid");
        }
        let names = all.times();
        let wide = format!(r#"{{"{}":[{}0]}}"#, "k".repeat(250), "0,".repeat(30_000));
        all.add(NOW, wide, NOW).expect_err("its names have 7 MB");
        assert_eq!(all.times(), names);
        let bodies = all.bodies();
        assert!(bodies.len() > 1 && bodies.iter().all(|body| body.len() <= BODY_BYTES_MAX));
        let envelope = Envelope { received: NOW, is_import: true, ..Envelope::default() };
        let read = bodies.iter().flat_map(|body| samples::of(body.as_bytes(), &envelope));
        assert_eq!(read.map(|sample| sample.time).collect::<Vec<_>>(), times);
    }
}
