//! Recognises samples that a device sends again, as after a lost acknowledgement (`docs/decisions/0086`).
//!
//! A sample with its own time is a *repeat* if it equals the last one with the same time, topic and names. An earlier one is not
//! enough, because "on, off, on" within one tick of a clock must end as "on".
//!
//! Each tag of a tag list is compared by itself, like a sample of its own.

pub mod marks;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::{ControlFlow, RangeInclusive};

use minicbor::{Decode, Encode};

use super::clock::{AHEAD_MS_MAX, hull, times_in};
use super::import::fingerprint;
use super::samples::{Sample, TimeSource};
use super::{named_members, visit_value};
use crate::document::Value;
use crate::ids::{DeviceId, LogTime, Offset, stable_hash};

/// The system property of a message with repeats. No device can set it.
///
/// It has a digit for each sample or tag: `0` if that counts, and `1` for a repeat.
pub const PROPERTY: &str = "drover-duplicates";
/// Samples with the same time that [`Newest`] tells apart.
const TIES_MAX: usize = 16_384;

/// The time of a sample or tag, and the hash of its topic and names.
type Key = (LogTime, u64);

/// The time of a sample or tag, and hashes of the rest.
#[derive(Debug, Clone, Copy)]
pub struct Fingerprint {
    pub time: LogTime,
    /// It also covers the topic and the microseconds.
    names: u64,
    values: u64,
}

impl Fingerprint {
    /// One for the sample, or one for each of its tags. `None`: it has no time of its own.
    pub fn of(sample: &Sample, topic: &str) -> Vec<Option<Self>> {
        let (time, microseconds) = (sample.time, sample.detail.microseconds);
        let print = |part: &Part<'_>| {
            let own = sample.tags.as_ref().and_then(|tags| tags.microseconds.get(part.key));
            let mut names = chained(own.copied().unwrap_or(microseconds).into(), topic.as_bytes());
            names = chained(names, part.name.as_bytes());
            part.visit(|name, _| names = chained(names, name.as_bytes()));
            Self { time, names, values: hashed(0, part.value) }
        };
        let is_timed = sample.source != TimeSource::Received;
        parts(sample).iter().map(|part| is_timed.then(|| print(part))).collect()
    }

    fn hash(&self) -> u64 {
        chained(self.names, &self.values.to_le_bytes())
    }
}

/// What is compared as a whole: a tag, or else all values of a sample.
#[derive(Debug)]
struct Part<'a> {
    /// Both are empty for a whole sample.
    key: &'a str,
    name: String,
    value: &'a Value,
}

impl Part<'_> {
    fn visit(&self, mut each: impl FnMut(&str, &Value)) {
        match visit_value(self.value, &self.name, &mut |name, value| {
            each(name, value);
            ControlFlow::Continue(())
        }) {
            ControlFlow::Continue(()) | ControlFlow::Break(()) => {}
        }
    }
}

fn parts(sample: &Sample) -> Vec<Part<'_>> {
    fn add<'a>(part: Part<'a>, levels: usize, all: &mut Vec<Part<'a>>) {
        let (Value::Object(members), 1..) = (part.value, levels) else { return all.push(part) };
        for (key, name, value) in named_members(members, &part.name) {
            add(Part { key, name: name.into_owned(), value }, levels - 1, all);
        }
    }
    let (mut all, levels) = (Vec::new(), sample.tags.as_ref().map_or(0, |tags| tags.depth + 1));
    add(Part { key: "", name: String::new(), value: &sample.values }, levels, &mut all);
    all
}

fn chained(hash: u64, bytes: &[u8]) -> u64 {
    stable_hash(hash.to_le_bytes().into_iter().chain(bytes.iter().copied()))
}

/// A buffer on a disk may change the spelling of a number, so `1` and `1.0` are equal.
fn hashed(hash: u64, value: &Value) -> u64 {
    match value {
        Value::Null => chained(hash, b"n"),
        Value::Bool(is_true) => chained(hash, &[u8::from(*is_true)]),
        Value::Integer(_) | Value::Decimal(_) => chained(hash, &fingerprint(value).to_le_bytes()),
        Value::Text(text) => chained(chained(hash, b"\""), text.as_bytes()),
        Value::Array(items) => chained(items.iter().fold(chained(hash, b"["), hashed), b"]"),
        Value::Object(members) => {
            let member =
                |hash, (key, value): (&String, _)| hashed(chained(hash, key.as_bytes()), value);
            chained(members.iter().fold(chained(hash, b"{"), member), b"}")
        }
    }
}

/// The samples of a message with each time and names, and their places in it. Of equal ones in a row, only the first is listed.
fn alike(samples: &[Option<Fingerprint>]) -> BTreeMap<Key, Vec<(usize, Fingerprint)>> {
    let mut all = BTreeMap::<_, Vec<(usize, Fingerprint)>>::new();
    for (place, sample) in samples.iter().enumerate() {
        let Some(sample) = sample else { continue };
        let alike = all.entry((sample.time, sample.names)).or_default();
        if alike.last().is_none_or(|(_, last)| last.values != sample.values) {
            alike.push((place, *sample));
        }
    }
    all
}

/// Compares new messages of a device with its earlier ones.
#[derive(Debug, Clone, Default)]
pub struct Comparison {
    /// Hashes of the last values, oldest first. No two in a row are equal.
    values: BTreeMap<Key, VecDeque<u64>>,
    /// How many values are needed, where some are still missing.
    sought: BTreeMap<Key, usize>,
}

impl Comparison {
    /// Notes which earlier samples a new message must be compared with.
    pub fn seek(&mut self, samples: &[Option<Fingerprint>], newest: Option<&Newest>) {
        for (key, alike) in alike(samples) {
            if !alike.iter().all(|(_, sample)| newest.is_some_and(|it| it.lacks(sample))) {
                let needed = self.sought.entry(key).or_default();
                *needed = alike.len().max(*needed);
            }
        }
    }

    /// The times in a period whose samples are still sought, ascending.
    pub fn sought(&self, times: &RangeInclusive<LogTime>) -> impl Iterator<Item = LogTime> {
        let end = *times.end();
        let later = self.sought.range((*times.start(), 0)..).map(|((time, _), _)| *time);
        later.take_while(move |time| *time <= end)
    }

    /// The earliest time that is still sought.
    pub fn start(&self) -> Option<LogTime> {
        self.sought.keys().next().map(|(time, _)| *time)
    }

    /// Adds the samples of a stored message. Call it for the newest one first.
    pub fn add_earlier(&mut self, samples: &[Option<Fingerprint>]) {
        for sample in samples.iter().rev().flatten() {
            let key = (sample.time, sample.names);
            let Some(&needed) = self.sought.get(&key) else { continue };
            let values = self.values.entry(key).or_default();
            if values.front() != Some(&sample.values) {
                values.push_front(sample.values);
            }
            if values.len() >= needed {
                self.sought.remove(&key);
            }
        }
    }

    /// Adds the samples of the next new message. Returns for each whether it is a repeat.
    pub fn add(&mut self, samples: &[Option<Fingerprint>]) -> Vec<bool> {
        let mut are_duplicates: Vec<_> = samples.iter().map(Option::is_some).collect();
        for (key, alike) in alike(samples) {
            let last = self.values.entry(key).or_default();
            let values: Vec<_> = alike.iter().map(|(_, sample)| sample.values).collect();
            let repeats = if last.make_contiguous().ends_with(&values) {
                values.len()
            } else {
                usize::from(last.back() == values.first())
            };
            last.extend(&values[repeats..]);
            for (place, _) in &alike[repeats..] {
                are_duplicates[*place] = false;
            }
        }
        are_duplicates
    }
}

/// The value of [`PROPERTY`]. `None`: the message has no repeats.
pub fn property(are_duplicates: &[bool]) -> Option<String> {
    let digits = are_duplicates.iter().map(|is_duplicate| if *is_duplicate { '1' } else { '0' });
    are_duplicates.contains(&true).then(|| digits.collect())
}

/// The period of the samples that a change gives to one device. It travels to the leader, but is not logged.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Bounds {
    #[n(0)]
    pub device: DeviceId,
    #[n(1)]
    pub times: RangeInclusive<LogTime>,
    /// Whether two of the samples may have the same time, so that one may repeat the other.
    #[n(2)]
    pub may_tie: bool,
    /// The guard of an import: the end of the stream at its check. No later message of the device may have samples of these times.
    #[n(3)]
    pub guard: Option<Offset>,
}

impl Bounds {
    /// For encoded messages, without parsing them. `None`: no sample has its own time.
    pub fn of<'a>(
        device: &DeviceId,
        messages: impl Iterator<Item = &'a [u8]>,
        now: LogTime,
    ) -> Option<Self> {
        // A local time is `None`, and sorts first.
        let mut all: Vec<_> = messages.flat_map(|message| times_in(message, now)).collect();
        all.sort_unstable();
        let exact = (*all.first()?).zip(*all.last()?);
        let may_tie = exact.is_none() || all.windows(2).any(|pair| pair[0] == pair[1]);
        let (first, last) = exact.unwrap_or((LogTime::default(), now.plus_ms(AHEAD_MS_MAX)));
        Some(Self { device: device.clone(), times: first..=last, may_tie, guard: None })
    }

    /// Widens bounds by the times that the node has [given](super::dating) to samples. Their messages must be parsed.
    pub fn with_dated(
        plausible: Option<Self>,
        device: &DeviceId,
        dated: Option<RangeInclusive<LogTime>>,
    ) -> Option<Self> {
        let Some(dated) = dated else { return plausible };
        let times = plausible.map(|it| it.times).into_iter().fold(dated, hull);
        Some(Self { device: device.clone(), times, may_tie: true, guard: None })
    }
}

/// An upper bound for the times of a device's samples.
///
/// It only ever proves that a sample is new. So it stays right if a change is refused, or if messages are deleted.
#[derive(Debug)]
pub struct Newest {
    time: LogTime,
    /// Hashes of all samples with that time. Empty if they are not known.
    ties: BTreeSet<u64>,
    /// Set once bounds were not enough: two messages had different samples of one time, or a body had a later time than its samples.
    /// From then on, all messages are parsed.
    needs_parsing: bool,
}

impl Newest {
    pub fn new(time: LogTime) -> Self {
        Self { time, ties: BTreeSet::new(), needs_parsing: false }
    }

    /// The number of hashes that it keeps.
    pub fn ties(&self) -> usize {
        self.ties.len()
    }

    /// Whether these samples are new, and need not be parsed. [`Self::advance`] then notes them.
    pub fn precedes(&self, bounds: &Bounds) -> bool {
        !self.needs_parsing && !bounds.may_tie && self.time < *bounds.times.start()
    }

    pub fn advance(&mut self, bounds: &Bounds) {
        self.time = *bounds.times.end();
    }

    /// Takes the bound that a search has found, if that is closer.
    pub fn lower(&mut self, time: LogTime) {
        if time < self.time {
            (self.time, self.needs_parsing) = (time, true);
            self.ties.clear();
        }
    }

    /// Notes the samples of a parsed message.
    pub fn add(&mut self, samples: &[Option<Fingerprint>], are_duplicates: &[bool]) {
        let before = self.time;
        for (sample, is_duplicate) in samples.iter().zip(are_duplicates) {
            let Some(sample) = sample else { continue };
            self.needs_parsing |= sample.time == before && !is_duplicate;
            let is_newer = sample.time > self.time;
            if is_newer || self.ties.len() >= TIES_MAX {
                self.ties.clear();
            }
            self.time = self.time.max(sample.time);
            if self.needs_parsing && sample.time == self.time && (is_newer || !self.ties.is_empty())
            {
                self.ties.insert(sample.hash());
            }
        }
    }

    fn lacks(&self, sample: &Fingerprint) -> bool {
        let is_new_tie = || !self.ties.is_empty() && !self.ties.contains(&sample.hash());
        sample.time > self.time || sample.time == self.time && is_new_tie()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::query::Segment;
    use crate::readings::layout::Layout;
    use crate::readings::samples::{self, Envelope};
    use crate::readings::tag_list::TagList;

    fn prints(body: &str, envelope: &Envelope<'_>) -> Vec<Option<Fingerprint>> {
        let all = samples::of(body.as_bytes(), envelope);
        all.iter().flat_map(|sample| Fingerprint::of(sample, "")).collect()
    }

    /// Compares a message with the stored ones, and stores it. Returns its marks.
    fn send(
        stored: &mut Vec<Vec<Option<Fingerprint>>>,
        samples: Vec<Option<Fingerprint>>,
    ) -> Option<String> {
        let mut comparison = Comparison::default();
        comparison.seek(&samples, None);
        for earlier in stored.iter().rev() {
            comparison.add_earlier(earlier);
        }
        let marks = property(&comparison.add(&samples));
        stored.push(samples);
        marks
    }

    #[test]
    fn a_repeat_equals_the_last_sample_with_its_time_and_names() {
        let envelope = Envelope { received: LogTime::new(60_000), ..Envelope::default() };
        let mut stored = Vec::new();
        for (body, expected) in [
            (r#"{"ts":1,"a":5}"#, None),
            (r#"{"ts":1,"b":5}"#, None),
            (r#"{"a":5,"ts":1}"#, Some("1")),
            (r#"{"a":5.0,"ts":1}"#, Some("1")),
            (r#"{"ts":1,"b":"5"}"#, None),
            (r#"{"ts":1.0002,"a":5}"#, None),
            (r#"{"ts":"1970-01-01T00:00:01.0002Z","a":5}"#, Some("1")),
            (r#"[{"ts":1,"a":5},{"ts":2,"a":5},{"ts":2,"a":5},{"a":5},{"a":5}]"#, Some("10100")),
            (r#"{"ts":2,"a":6}"#, None),
            (r#"{"ts":2,"a":5}"#, None),
            (r#"[{"ts":3,"a":1},{"ts":3,"a":2}]"#, None),
            (r#"[{"ts":3,"a":1},{"ts":3,"a":2}]"#, Some("11")),
            (r#"{"ts":3,"a":2}"#, Some("1")),
            (r#"[{"ts":3,"a":1},{"ts":3,"a":2}]"#, Some("11")),
            (r#"[{"ts":3,"a":2},{"ts":3,"a":3}]"#, Some("10")),
        ] {
            assert_eq!(send(&mut stored, prints(body, &envelope)).as_deref(), expected, "{body}");
        }
    }

    #[test]
    fn a_tag_is_a_repeat_in_any_group() {
        let [name, value] = ["id", "v"].map(|key| vec![Segment::Member(key.to_owned())]);
        let tag_list = Some(Box::new(TagList { name, value, quality: None, good: None }));
        let layout = Layout { tag_list, ..Layout::default() }.encode();
        let (received, layout) = (LogTime::new(60_000), Some(&*layout));
        let envelope = Envelope { received, layout, component: Some("plc"), ..Envelope::default() };
        let mut stored = Vec::new();
        for (body, expected) in [
            (r#"[{"ts":1.0001,"id":"a","v":1},{"ts":1.0007,"id":"b","v":1}]"#, None),
            (r#"[{"ts":1.0007,"id":"b","v":1},{"ts":1.0007,"id":"a","v":1}]"#, Some("01")),
            (r#"[{"ts":2,"id":"dose","v":{"channel":1,"litres":5}}]"#, None),
            (r#"[{"ts":2,"id":"dose","v":{"channel":2,"litres":5}}]"#, None),
        ] {
            assert_eq!(send(&mut stored, prints(body, &envelope)).as_deref(), expected, "{body}");
        }
    }

    #[test]
    fn only_a_later_time_or_another_sample_of_the_newest_one_needs_no_search() {
        let envelope = Envelope { received: LogTime::new(60_000), ..Envelope::default() };
        let mut newest = Newest::new(LogTime::new(5_000));
        for (body, is_duplicate, is_sought) in [
            (r#"{"ts":4,"a":1}"#, false, true),
            (r#"{"ts":6,"a":1}"#, false, false),
            (r#"{"ts":6,"a":1}"#, true, true),
            // A repeat is no reason to keep hashes.
            (r#"{"ts":7,"a":1}"#, false, false),
            (r#"{"ts":7,"a":2}"#, false, true),
            (r#"{"ts":7,"a":3}"#, false, true),
            (r#"{"ts":8,"a":1}"#, false, false),
            (r#"{"ts":8,"a":2}"#, false, false),
            (r#"{"ts":8,"b":2}"#, false, false),
            (r#"{"ts":8,"a":1}"#, false, true),
            (r#"{"ts":8,"b":2}"#, true, true),
        ] {
            let (samples, mut comparison) = (prints(body, &envelope), Comparison::default());
            comparison.seek(&samples, Some(&newest));
            assert_eq!(comparison.start().is_some(), is_sought, "{body}");
            newest.add(&samples, &[is_duplicate]);
        }
        assert_eq!(newest.ties(), 3);
        newest.lower(LogTime::new(8_000));
        assert_eq!(newest.ties(), 3);
        newest.lower(LogTime::new(7_999));
        assert_eq!(newest.ties(), 0);
    }

    #[test]
    fn only_later_and_distinct_times_need_no_parsing() {
        let (device, now) = ("tap".parse().unwrap(), LogTime::new(1_792_897_200_000));
        let bounds = |text: &str| Bounds::of(&device, text.split('|').map(str::as_bytes), now);
        let mut newest = Newest::new(now.minus_ms(10_000));
        assert_eq!(bounds("21.5|on"), None);
        for (messages, is_new) in [
            ("1792897190", false),
            ("1792897192|1792897191", true),
            ("1792897192", false),
            ("1792897193|1792897193", false),
            ("1792897193 2026-10-25T03:00:00", false),
            ("1792897193", true),
        ] {
            let bounds = bounds(messages).unwrap();
            assert_eq!(newest.precedes(&bounds), is_new, "{messages}");
            if is_new {
                newest.advance(&bounds);
            }
        }
    }
}
