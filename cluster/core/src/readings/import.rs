//! Prepares the samples of an import for one device: checks them, drops duplicates, and packs the rest into bodies.
//!
//! A reading is a duplicate if the device already has one of the same time, name and value. With another value it is a conflict:
//! the first one stays, and the caller is told. A reading is *doubtful*, and refused too, if only rollups may have it.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::ops::{ControlFlow, RangeInclusive};

use super::ranges::Ranges;
use super::samples::remove;
use super::{is_double, number, visit};
use crate::document::Value;
use crate::ids::{LogTime, stable_hash};
use crate::json::{parse_value, render_value};
use crate::query::Path;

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
/// Ends the description of a conflict.
pub const CONFLICT: &str = "another value at this time";

const RANGE: &str = "a value outside the range of the device's type";
const DOUBT: &str = "only rollups around this time, which may count it already: to replace them, erase the device first";

/// For each [`name_hash`], some times in ascending order, each with the [`fingerprint`] of its value.
pub type Times = BTreeMap<u64, Vec<(LogTime, u64)>>;

/// Stands for the name of a reading. A long key before a large array gives far longer names than its JSON.
pub fn name_hash(name: &str) -> u64 {
    stable_hash(name.bytes())
}

/// Identifies the value of a reading. Exports change the spelling, so `1`, `1.0`, `"1"` and `true` are equal.
pub fn fingerprint(value: &Value) -> u64 {
    // A double cannot tell long serial numbers apart.
    if let Some(number) = number(value).filter(|it| is_double(value) || it.abs() < 1e15) {
        // The sum turns -0 into 0.
        return (number + 0.0).to_bits();
    }
    let fnv_1a = |hash: u64, byte: u8| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
    render_value(value).trim_matches('"').bytes().fold(0xcbf2_9ce4_8422_2325, fnv_1a)
}

/// The samples of one device.
#[derive(Debug, Default)]
pub struct Samples {
    rows: Vec<Row>,
    /// The row and the fingerprint of each reading that is new so far.
    new: BTreeMap<String, BTreeMap<LogTime, (usize, u64)>>,
    /// The number of calls of `add`.
    offered: usize,
    name_bytes: usize,
    /// A sample has exceeded the limits of names. Later ones are refused, too.
    is_full: bool,
    ranges: Ranges,
}

#[derive(Debug, Default)]
struct Row {
    /// Its place among the offered samples, including refused ones.
    index: usize,
    time: LogTime,
    json: String,
    /// How many of its readings are new.
    new: u64,
    /// The names of the others.
    duplicates: Vec<String>,
    conflicts: Vec<String>,
    doubtful: Vec<String>,
    out_of_range: Vec<String>,
}

impl Samples {
    /// It refuses the values outside these ranges, and takes the others of their samples.
    pub fn within(ranges: Ranges) -> Self {
        Self { ranges, ..Self::default() }
    }

    /// Adds a sample whose values are a JSON object, or says what is wrong with it.
    pub fn add(&mut self, time: LogTime, json: String, now: LogTime) -> Result<(), String> {
        let index = self.offered;
        self.offered += 1;
        if time > now.plus_ms(AHEAD_MS_MAX) {
            return Err("its time is in the future".to_owned());
        }
        let too_many = || Err("there are too many names: import fewer samples at once".to_owned());
        if self.is_full {
            return too_many();
        }
        let values = checked(&json)?;
        let place = self.rows.len();
        let mut row = Row { index, time, json, ..Row::default() };
        visit(&values, &mut |name, value| {
            self.name_bytes += name.len();
            self.is_full = self.name_bytes > NAME_BYTES_MAX || self.new.len() >= NAMES_MAX;
            if self.is_full {
                return ControlFlow::Break(());
            }
            if self.ranges.excess(name, value).is_some() {
                row.out_of_range.push(name.to_owned());
                return ControlFlow::Continue(());
            }
            let times = match self.new.get_mut(name) {
                Some(times) => times,
                None => self.new.entry(name.to_owned()).or_default(),
            };
            let value = fingerprint(value);
            let (first_row, first_value) = *times.entry(time).or_insert((place, value));
            if first_row == place {
                row.new += 1;
            } else if first_value == value {
                row.duplicates.push(name.to_owned());
            } else {
                row.conflicts.push(name.to_owned());
            }
            ControlFlow::Continue(())
        });
        if self.is_full {
            self.new.values_mut().for_each(|times| times.retain(|_, (row, _)| *row != place));
            return too_many();
        }
        self.rows.push(row);
        Ok(())
    }

    /// The readings that are new so far.
    pub fn times(&self) -> Times {
        let of_name = |(name, times): (&String, &BTreeMap<LogTime, (usize, u64)>)| {
            (name_hash(name), times.iter().map(|(time, (_, value))| (*time, *value)).collect())
        };
        self.new.iter().filter(|(_, times)| !times.is_empty()).map(of_name).collect()
    }

    /// From the first through the last of them.
    pub fn period(&self) -> Option<RangeInclusive<LogTime>> {
        let times = self.rows.iter().filter(|row| row.new > 0).map(|row| row.time);
        Some(times.clone().min()?..=times.max()?)
    }

    /// Drops the readings that the device already has.
    pub fn drop_stored(&mut self, stored: &Times) {
        self.drop_into(
            stored,
            |row, is_equal| {
                if is_equal { &mut row.duplicates } else { &mut row.conflicts }
            },
        );
    }

    /// Drops the readings that the device's rollups may have.
    pub fn drop_doubtful(&mut self, doubtful: &Times) {
        self.drop_into(doubtful, |row, _| &mut row.doubtful);
    }

    /// `list` chooses a list of the row, by whether the values are equal.
    fn drop_into(&mut self, dropped: &Times, list: fn(&mut Row, bool) -> &mut Vec<String>) {
        for (name, new) in &mut self.new {
            let Some(times) = dropped.get(&name_hash(name)) else { continue };
            for (time, first_value) in times {
                let Some((place, value)) = new.remove(time) else { continue };
                let row = &mut self.rows[place];
                row.new -= 1;
                list(row, value == *first_value).push(name.clone());
            }
        }
    }

    /// The number of new readings, and of duplicates.
    pub fn counts(&self) -> (u64, u64) {
        let duplicates = self.rows.iter().map(|row| row.duplicates.len() as u64).sum();
        (self.rows.iter().map(|row| row.new).sum(), duplicates)
    }

    /// The place of each sample that has refused readings, and a description of them.
    pub fn conflicts(&self) -> impl Iterator<Item = (usize, String)> {
        self.rows.iter().filter_map(|row| {
            let lists =
                [(&row.doubtful, DOUBT), (&row.conflicts, CONFLICT), (&row.out_of_range, RANGE)];
            let (names, problem) = lists.into_iter().find(|(names, _)| !names.is_empty())?;
            let (first, others) = names.split_first()?;
            let subject = match others.len() {
                0 => format!("{first:.60} has"),
                count => format!("{first:.60} and {count} more have"),
            };
            Some((row.index, format!("{subject} {problem}")))
        })
    }

    /// The bodies of messages with the new readings, oldest first.
    pub fn bodies(&self) -> Vec<String> {
        let mut rows: Vec<_> = self.rows.iter().filter(|row| row.new > 0).collect();
        rows.sort_by_key(|row| row.time);
        let (mut bodies, mut body) = (Vec::new(), String::new());
        for row in rows {
            let thinned = row.only_new();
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
    /// `None`: all of its readings are new.
    fn only_new(&self) -> Option<String> {
        let dropped = || {
            [&self.duplicates, &self.conflicts, &self.doubtful, &self.out_of_range]
                .into_iter()
                .flatten()
        };
        dropped().next()?;
        let mut values = parse_value(self.json.as_bytes()).ok()?;
        for path in dropped().filter_map(|name| Path::parse(name).ok()) {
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
            (2, r#"{"t":1.5}"#),
        ] {
            samples.add(LogTime::new(time), json.to_owned(), NOW).expect("it is valid");
        }
        let stored = [("cells[0]", 2, 3), ("[[a b]]", 2, 1), ("t", 3, 6), ("h", 2, 9)];
        let stored = stored.map(|(name, time, value)| {
            (name_hash(name), vec![(LogTime::new(time), fingerprint(&Value::Integer(value)))])
        });
        samples.drop_stored(&stored.into());
        let expected = r#"[{"ts":1,"values":{"t":7}},{"ts":1,"values":{"h":9}},
            {"ts":2,"values":{"cells":[null,4],"t":1.50}}]"#;
        assert_eq!(samples.bodies(), [expected.split_whitespace().collect::<String>()]);
        assert_eq!(samples.counts(), (4, 3));
        assert_eq!(samples.conflicts().map(|(index, _)| index).collect::<Vec<_>>(), [2, 3]);
        samples.drop_stored(&samples.times());
        assert_eq!((samples.bodies().len(), samples.counts()), (0, (0, 7)));
    }

    #[test]
    fn a_doubtful_reading_is_refused_and_the_others_of_its_sample_stay() {
        let (mut samples, time) = (Samples::default(), LogTime::new(1));
        samples.add(time, r#"{"t":1,"h":2}"#.to_owned(), NOW).expect("it is valid");
        samples.drop_doubtful(&[(name_hash("t"), vec![(time, 0)])].into());
        assert_eq!(samples.bodies(), [r#"[{"ts":1,"values":{"h":2}}]"#]);
        assert_eq!(samples.counts(), (1, 0));
        assert_eq!(samples.conflicts().collect::<Vec<_>>(), [(0, format!("t has {DOUBT}"))]);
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
        let wide = format!(r#"{{"{}":{:?}}}"#, "k".repeat(250), vec![vec![[0; 100]; 100]; 3])
            .replace(' ', "");
        all.add(NOW, wide, NOW).expect_err("its names have 7 MB");
        assert_eq!(all.times(), names);
        let bodies = all.bodies();
        assert!(bodies.len() > 1 && bodies.iter().all(|body| body.len() <= BODY_BYTES_MAX));
        let envelope = Envelope { received: NOW, is_import: true, ..Envelope::default() };
        let read = bodies.iter().flat_map(|body| samples::of(body.as_bytes(), &envelope));
        assert_eq!(read.map(|sample| sample.time).collect::<Vec<_>>(), times);
    }

    /// An object of this many bytes, with one reading.
    fn padded(bytes: usize) -> String {
        format!(r#"{{"a":1{}}}"#, " ".repeat(bytes - 7))
    }

    #[test]
    fn the_spelling_of_a_value_does_not_count_but_each_digit_of_a_serial_number_does() {
        let alike: [&[&str]; 9] = [
            &["1", "1.0", r#""1""#, r#""1.0""#, "true"],
            &["0", "-0.0", "false"],
            &["1e20", "1.0e20"],
            &["9007199254740993", r#""9007199254740993""#],
            &[r#""9007199254740992""#],
            &[r#""ab""#],
            &[r#""ba""#],
            &[r#""a""#],
            &[r#""e""#],
        ];
        let mut groups = BTreeMap::<u64, Vec<&str>>::new();
        for json in alike.concat() {
            let value = parse_value(json.as_bytes()).expect(json);
            groups.entry(fingerprint(&value)).or_default().push(json);
        }
        assert!(alike.iter().all(|it| groups.values().any(|found| found == it)), "{groups:?}");
        // Nodes compare fingerprints, so all builds use FNV-1a.
        assert_eq!(fingerprint(&Value::Text("a".to_owned())), 0xaf63_dc4c_8601_ec8c);
    }

    #[test]
    fn a_sample_is_refused_just_beyond_each_limit() {
        let nested = |levels| format!(r#"{{"a":{}1{}}}"#, "[".repeat(levels), "]".repeat(levels));
        for excess in [0, 1] {
            for (time, json) in [
                (NOW.plus_ms(60_000 + excess as u64), padded(7)),
                (NOW, padded(65_536 + excess)),
                (NOW, nested(31 + excess)),
            ] {
                assert_eq!(Samples::default().add(time, json, NOW).is_ok(), excess == 0);
            }
        }
    }

    #[test]
    fn an_import_has_at_most_32768_names_and_4_mib_of_them() {
        let many = ["b", "c"].map(|key| format!(r#"{{"{key}":{:?}}}"#, vec![[0; 128]; 128]));
        let long = format!(r#"{{"{}":{:?}}}"#, "k".repeat(253), [0; 8]);
        for samples in [many.into(), vec![long; 2_048]] {
            let mut all = Samples::default();
            for json in samples {
                all.add(NOW, json, NOW).expect("it has room");
            }
            assert!(
                all.add(NOW, padded(7), NOW).expect_err("it is full").contains("too many names")
            );
        }
    }

    #[test]
    fn a_body_ends_before_it_could_exceed_256_kib() {
        for (last_bytes, bodies) in [(65_446, 1), (65_447, 2)] {
            let mut all = Samples::default();
            for (time, bytes) in (1..).zip([65_536, 65_536, 65_536, last_bytes]) {
                all.add(LogTime::new(time), padded(bytes), NOW).expect("it is valid");
            }
            assert_eq!(all.bodies().len(), bodies);
        }
    }

    #[test]
    fn conflicts_are_named_and_leave_the_other_members_of_their_object() {
        let mut all = Samples::default();
        for json in [r#"{"a":{"b":1},"c":1}"#, r#"{"c":2}"#, r#"{"a":{"b":2,"d":3},"c":2}"#] {
            all.add(LogTime::new(1), json.to_owned(), NOW).expect("it is valid");
        }
        let expected =
            [(1, format!("c has {CONFLICT}")), (2, format!("a.b and 1 more have {CONFLICT}"))];
        assert_eq!(all.conflicts().collect::<Vec<_>>(), expected);
        assert!(all.bodies()[0].ends_with(r#""values":{"a":{"d":3}}}]"#));
    }
}
