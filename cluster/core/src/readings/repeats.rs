//! Recognises samples that a device sends again, as after a lost acknowledgement (`docs/decisions/0086`).
//!
//! A sample with its own time is a *repeat* if it equals the last one with the same time, topic and names. An earlier one is not
//! enough, because "on, off, on" within one tick of a clock must end as "on". But a device resends when it has connected again.
//! So a new connection may begin by repeating the earlier ones too, in their order.
//!
//! Each tag of a tag list is compared by itself, like a sample of its own.

pub mod marks;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{ControlFlow, RangeInclusive};

use minicbor::{Decode, Encode};

use super::import::fingerprint;
use super::samples::{Sample, TimeDetail, TimeSource};
use super::{named_members, visit_value};
use crate::document::Value;
use crate::ids::{DeviceId, LogTime, Offset, SessionEpoch, stable_hash};

/// The system property of a message with repeats. No device can set it.
///
/// It has a digit for each sample or tag: `0` if that counts, `1` if it repeats the last value of its time, and `2` for an earlier one.
pub const PROPERTY: &str = "drover-repeats";
/// The system property of a message with samples of which only a part was imported. No device can set it.
///
/// It has a digit for each reading, including the results of formulas: `1` if an import has it. A comma ends a sample.
/// Zeros and commas at the end are left out.
pub const IMPORTED: &str = "drover-imported";
/// The system property of a message that a back end has sent again, with the MQTT flag DUP: the epoch of its connection.
pub const RESENT: &str = "drover-resent";
/// Samples with the same time that a connection tells apart without a search.
const TIES_MAX: usize = 16_384;
/// The samples of one tick arrive within this time. If they take longer, the clock may stand still.
const TICK_MS_MAX: u64 = 10_000;
/// Once more connections have repeated the samples of a tick, the clock may stand still too.
const REPLAYS_MAX: usize = 8;

/// For each time, hashes of the topic and names of its samples.
pub type Sought = BTreeMap<LogTime, BTreeSet<u64>>;

/// The time of a sample or tag, and hashes of the rest.
#[derive(Debug, Clone, Copy)]
pub struct Fingerprint {
    pub time: LogTime,
    /// The other meaning of a local time that occurs twice.
    alternative: Option<LogTime>,
    /// It also covers the topic and the microseconds.
    pub names: u64,
    values: u64,
}

impl Fingerprint {
    /// One for the sample, or one for each of its tags. `None`: it has no time of its own.
    pub fn of(sample: &Sample, topic: &str) -> Vec<Option<Self>> {
        let (time, TimeDetail { microseconds, alternative }) = (sample.time, sample.detail);
        let print = |part: &Part<'_>| {
            let own = sample.tags.as_ref().and_then(|tags| tags.microseconds.get(part.key));
            let mut names = chained(own.copied().unwrap_or(microseconds).into(), topic.as_bytes());
            names = chained(names, part.name.as_bytes());
            part.visit(|name, _| names = chained(names, name.as_bytes()));
            Self { time, alternative, names, values: hashed(0, part.value) }
        };
        let is_timed = sample.source != TimeSource::Received;
        parts(sample).iter().map(|part| is_timed.then(|| print(part))).collect()
    }

    /// The times that an earlier copy may have got.
    pub fn times(&self) -> impl Iterator<Item = LogTime> {
        self.alternative.into_iter().chain([self.time])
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

/// The samples of a message with each time and names, and their places in it.
fn alike(samples: &[Option<Fingerprint>]) -> BTreeMap<(LogTime, u64), Vec<(usize, Fingerprint)>> {
    let mut all = BTreeMap::<_, Vec<_>>::new();
    for (place, sample) in samples.iter().enumerate() {
        if let Some(sample) = sample {
            all.entry((sample.time, sample.names)).or_default().push((place, *sample));
        }
    }
    all
}

/// The last samples with one time and the same names.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
struct Tick {
    /// Hashes of the values that have counted, oldest first.
    #[n(0)]
    counted: Vec<u64>,
    /// While a new connection has only repeated them: the place of the last one that it has sent.
    #[n(1)]
    replayed: Option<usize>,
    /// That connection.
    #[n(2)]
    epoch: Option<SessionEpoch>,
    /// See [`Collected::is_closed`].
    #[n(3)]
    is_closed: bool,
}

impl Tick {
    fn begin_replay(&mut self, epoch: Option<SessionEpoch>) {
        self.epoch = epoch;
        self.replayed = (epoch.is_some() && !self.is_closed).then_some(0);
    }

    /// Returns how many of the first values continue the replay. Any other ends it.
    fn replay(&mut self, values: &[u64]) -> usize {
        let follows = |value: &&u64| {
            let place =
                |from| Some(from + self.counted[from..].iter().position(|it| it == *value)?);
            self.replayed = self.replayed.and_then(place);
            self.replayed.is_some()
        };
        values.iter().take_while(follows).count()
    }

    /// Adds the values of a message. Returns how many of the first ones are repeats.
    fn add(&mut self, values: &[u64], epoch: Option<SessionEpoch>) -> usize {
        // The relay marks the messages of several connections together.
        if epoch != self.epoch {
            self.begin_replay(epoch);
        }
        let mut repeats = self.replay(values);
        if repeats == values.len() || self.counted.ends_with(values) {
            return values.len();
        }
        repeats += usize::from(self.counted.last() == values.get(repeats));
        self.counted.extend(&values[repeats..]);
        repeats
    }
}

/// What a device has sent, for each time and set of names.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
#[cbor(transparent)]
pub struct SentSamples(#[n(0)] BTreeMap<(LogTime, u64), Tick>);

impl SentSamples {
    /// Whether a message has had the time and the names of this sample.
    pub fn has_like(&self, sample: &Fingerprint) -> bool {
        self.0.contains_key(&(sample.time, sample.names))
    }

    /// Visits the readings of a sample whose time and names no message has had. Of tags, that may be only some.
    pub fn visit_unknown(&self, sample: &Sample, topic: &str, mut each: impl FnMut(&str, &Value)) {
        for (part, print) in parts(sample).iter().zip(Fingerprint::of(sample, topic)) {
            if print.is_some_and(|it| !self.has_like(&it)) {
                part.visit(&mut each);
            }
        }
    }

    /// A resent local time can get its other meaning. It occurs only twice, so a third sample with it is a copy if it equals one.
    fn has_at_alternative(&self, sample: &Fingerprint) -> bool {
        let has_it =
            |time| Some(self.0.get(&(time, sample.names))?.counted.contains(&sample.values));
        sample.alternative.and_then(has_it) == Some(true) && has_it(sample.time) == Some(false)
    }

    /// Adds the samples of the next message, which has come over this connection. Returns its [`PROPERTY`] if it has repeats.
    pub fn add(
        &mut self,
        samples: &[Option<Fingerprint>],
        epoch: Option<SessionEpoch>,
    ) -> Option<String> {
        let (mut marks, mut samples) = (vec!['0'; samples.len()], samples.to_vec());
        for (mark, sample) in marks.iter_mut().zip(&mut samples) {
            if sample.take_if(|it| self.has_at_alternative(it)).is_some() {
                *mark = '2';
            }
        }
        for (key, mut alike) in alike(&samples) {
            let (tick, all) = (self.0.entry(key).or_default(), alike.clone());
            alike.dedup_by_key(|(_, sample)| sample.values);
            let values: Vec<_> = alike.iter().map(|(_, sample)| sample.values).collect();
            let repeats = tick.add(&values, epoch);
            for (place, sample) in all {
                marks[place] = if tick.counted.last() == Some(&sample.values) { '1' } else { '2' };
            }
            for (place, _) in &alike[repeats..] {
                marks[*place] = '0';
            }
        }
        marks.iter().any(|mark| *mark != '0').then(|| marks.into_iter().collect())
    }
}

/// Collects [`SentSamples`] from stored messages, newest first.
#[derive(Debug)]
pub struct Collector {
    /// The connection that asks.
    epoch: Option<SessionEpoch>,
    ticks: BTreeMap<(LogTime, u64), Collected>,
}

/// Its lists have the newest value first.
#[derive(Debug, Default)]
struct Collected {
    counted: Vec<u64>,
    /// The repeats of the connection that asks.
    replayed: Vec<u64>,
    /// The last value that has counted, if a repeat shows it. A steady value has too many repeats to read them all.
    last: Option<u64>,
    /// When the last sample that has counted arrived.
    counted_at: Option<LogTime>,
    /// For each connection with repeats: when its last one arrived.
    replays: BTreeMap<Option<SessionEpoch>, LogTime>,
    /// The sender cannot be replaying, so only the last value matters.
    is_closed: bool,
}

impl Collector {
    pub fn new(epoch: Option<SessionEpoch>) -> Self {
        Self { epoch, ticks: BTreeMap::new() }
    }

    /// Adds an older message with its [`PROPERTY`]. Returns the times and names for which it needs no further ones.
    pub fn add(
        &mut self,
        samples: &[Option<Fingerprint>],
        marks: &str,
        epoch: Option<SessionEpoch>,
        arrival: LogTime,
    ) -> Vec<(LogTime, u64)> {
        let (is_own, mut complete) = (epoch == self.epoch, Vec::new());
        for (key, alike) in alike(samples) {
            let tick = self.ticks.entry(key).or_default();
            for (place, Fingerprint { values, .. }) in alike.into_iter().rev() {
                let mark = marks.as_bytes().get(place).copied().unwrap_or(b'0');
                let latest = if mark == b'0' {
                    tick.counted.push(values);
                    tick.is_closed |= is_own;
                    *tick.counted_at.get_or_insert(arrival)
                } else {
                    tick.last = tick.last.or((mark == b'1').then_some(values));
                    tick.replayed.extend(is_own.then_some(values));
                    *tick.replays.entry(epoch).or_insert(arrival)
                };
                tick.is_closed |= latest.since_ms(arrival) > TICK_MS_MAX;
            }
            tick.is_closed |=
                tick.replays.keys().filter(|it| **it != self.epoch).count() > REPLAYS_MAX;
            let has_last = tick.last.is_some() || !tick.counted.is_empty();
            complete.extend((tick.is_closed && has_last).then_some(key));
        }
        complete
    }

    pub fn finish(self) -> SentSamples {
        let epoch = self.epoch;
        let tick = |Collected { counted, mut replayed, last, is_closed, .. }| {
            let mut counted = if Vec::is_empty(&counted) { Vec::from_iter(last) } else { counted };
            counted.reverse();
            replayed.reverse();
            let mut tick = Tick { counted, is_closed, ..Tick::default() };
            tick.begin_replay(epoch);
            tick.replay(&replayed);
            tick
        };
        let all = self.ticks.into_iter().map(|(key, found)| (key, tick(found)));
        SentSamples(all.filter(|(_, tick)| !tick.counted.is_empty()).collect())
    }
}

/// The condition under which the marks of a device's messages hold. The shard's leader checks it just before it proposes them.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Guard {
    #[n(0)]
    pub device: DeviceId,
    /// From the first through the last sample.
    #[n(1)]
    pub times: RangeInclusive<LogTime>,
    /// The end of the stream at the search. No later message of the device may have samples of these times.
    ///
    /// `None`: a connection knows that the samples are new. The leader must still have its `ticket` then.
    #[n(2)]
    pub searched: Option<Offset>,
    /// A random number that names a connection's last search. The leader keeps it until another sender gives the device samples.
    #[n(3)]
    pub ticket: Option<u64>,
}

/// The newest time of a connected device. Samples beyond it are new, so they need no search.
#[derive(Debug, Default)]
pub struct HighWaterMark {
    time: LogTime,
    /// Hashes of all samples with that time. Empty if they are not known.
    ties: BTreeSet<u64>,
    /// Whether two samples of the connection have had the same time. Until then, none is hashed.
    has_ties: bool,
    /// See [`Guard::ticket`]. `None`: the mark does not cover what others have sent.
    pub ticket: Option<u64>,
}

impl HighWaterMark {
    /// Notes the newest time that a search has found.
    pub fn load(&mut self, stored: LogTime, ticket: u64) {
        if stored >= self.time {
            self.time = stored;
            self.ties.clear();
        }
        self.ticket = Some(ticket);
    }

    /// Notes a message with only this time, if that is known to be new without parsing it.
    pub fn advance_unparsed(&mut self, time: LogTime) -> bool {
        let is_new = time > self.time && !self.has_ties;
        if is_new {
            self.time = time;
        }
        is_new
    }

    /// Notes a sample with its own time. Returns whether it differs from all that the mark covers.
    pub fn advance(&mut self, sample: &Sample, topic: &str) -> bool {
        // A copy of either meaning can be stored at the other.
        if sample.detail.alternative.is_some() && sample.time <= self.time {
            return false;
        }
        let is_newer = sample.time > self.time;
        self.has_ties |= sample.time == self.time;
        if is_newer {
            self.time = sample.time;
            self.ties.clear();
        } else if sample.time < self.time || !(1..TIES_MAX).contains(&self.ties.len()) {
            return false;
        }
        if !self.has_ties {
            return is_newer;
        }
        let prints = Fingerprint::of(sample, topic).into_iter().flatten();
        let hashes: Vec<_> = prints.map(|it| chained(it.names, &it.values.to_le_bytes())).collect();
        let known = self.ties.len();
        self.ties.extend(&hashes);
        self.ties.len() == known + hashes.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::query::Segment;
    use crate::readings::layout::Layout;
    use crate::readings::samples::{self, Envelope};
    use crate::readings::tag_list::TagList;

    #[test]
    fn a_repeat_equals_the_last_sample_with_its_time_and_names() {
        let envelope = Envelope { received: LogTime::new(60_000), ..Envelope::default() };
        let mut sent = SentSamples::default();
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
            (r#"[{"ts":3,"a":1},{"ts":3,"a":2}]"#, Some("21")),
        ] {
            let all = samples::of(body.as_bytes(), &envelope);
            let all: Vec<_> = all.iter().flat_map(|sample| Fingerprint::of(sample, "")).collect();
            assert_eq!(sent.add(&all, None).as_deref(), expected, "{body}");
        }
    }

    #[test]
    fn a_tag_is_a_repeat_in_any_group() {
        let [name, value] = ["id", "v"].map(|key| vec![Segment::Member(key.to_owned())]);
        let tag_list = Some(Box::new(TagList { name, value, quality: None, good: None }));
        let layout = Layout { tag_list, ..Layout::default() }.encode();
        let (received, layout) = (LogTime::new(60_000), Some(&*layout));
        let envelope = Envelope { received, layout, component: Some("plc"), ..Envelope::default() };
        let mut sent = SentSamples::default();
        for (body, expected) in [
            (r#"[{"ts":1.0001,"id":"a","v":1},{"ts":1.0007,"id":"b","v":1}]"#, None),
            (r#"[{"ts":1.0007,"id":"b","v":1},{"ts":1.0007,"id":"a","v":1}]"#, Some("01")),
            (r#"[{"ts":2,"id":"dose","v":{"channel":1,"litres":5}}]"#, None),
            (r#"[{"ts":2,"id":"dose","v":{"channel":2,"litres":5}}]"#, None),
        ] {
            let all = samples::of(body.as_bytes(), &envelope);
            let all: Vec<_> = all.iter().flat_map(|sample| Fingerprint::of(sample, "")).collect();
            assert_eq!(sent.add(&all, None).as_deref(), expected, "{body}");
        }
    }

    /// Sends one sample for each letter, all with the same time. `|` is a new connection, and `.` a pause of ten seconds.
    /// Returns the letters that count.
    fn counting(script: &str, has_connection: bool) -> String {
        let (mut epoch, mut at) =
            (has_connection.then(|| SessionEpoch::new(1)), LogTime::new(60_000));
        let (mut stored, mut counted) = (Vec::<(_, String, _, _)>::new(), String::new());
        for letter in script.chars() {
            at = at.plus_ms(if letter == '.' { TICK_MS_MAX } else { 1 });
            epoch = epoch.map(|it| if letter == '|' { it.next() } else { it });
            if !letter.is_alphabetic() {
                continue;
            }
            let envelope = Envelope { received: at, ..Envelope::default() };
            let body = format!(r#"{{"ts":1,"a":"{letter}"}}"#);
            let print =
                Fingerprint::of(&samples::of(body.as_bytes(), &envelope)[0], "")[0].unwrap();
            let mut collector = Collector::new(epoch);
            for (print, marks, epoch, at) in stored.iter().rev() {
                if !collector.add(&[Some(*print)], marks, *epoch, *at).is_empty() {
                    break;
                }
            }
            let marks = collector.finish().add(&[Some(print)], epoch);
            counted.extend(marks.is_none().then_some(letter));
            stored.push((print, marks.unwrap_or_default(), epoch, at));
        }
        counted
    }

    #[test]
    fn a_new_connection_may_repeat_all_samples_of_a_tick_in_their_order() {
        for (script, expected) in [
            ("abab", "abab"),
            ("ab|ab", "ab"),
            ("ab.|a|aabb.|a", "ab"),
            ("abab|ababc", "ababc"),
            ("ab|aba", "aba"),
            ("ab|ba", "aba"),
            ("ab|ca", "abca"),
            ("a|ab|ab", "ab"),
            ("abcd.|abcd.|a.|abcd.|abcde", "abcde"),
            (&format!("abc{}", ".|abc".repeat(9)), "abc"),
            // The clock stands still.
            ("a.b|a.|b.|b", "abab"),
            ("a.|b.|a", "aba"),
            ("aa.a.a|a.b", "ab"),
            ("ab|a.a.a.a", "aba"),
            (&format!("ab{}", ".|a".repeat(10)), "aba"),
            (&format!("a|b{}", ".|a.|b".repeat(6)), "abab"),
        ] {
            assert_eq!(counting(script, true), expected, "{script}");
        }
        assert_eq!(counting("aab.ba", false), "aba");
    }

    #[test]
    fn each_connection_among_relayed_messages_may_replay() {
        let envelope = Envelope { received: LogTime::new(60_000), ..Envelope::default() };
        let mut sent = SentSamples::default();
        let counts = |(value, epoch): (u8, Option<u64>)| {
            let body = format!(r#"{{"ts":1,"a":{value}}}"#);
            let print = Fingerprint::of(&samples::of(body.as_bytes(), &envelope)[0], "");
            sent.add(&print, epoch.map(SessionEpoch::new)).is_none()
        };
        let resent = [(1, Some(7)), (2, Some(7)), (1, Some(8))];
        let all = [(1, None), (2, None)].into_iter().chain(resent).chain([(1, None)]);
        assert_eq!(all.map(counts).collect::<Vec<_>>(), [true, true, false, false, false, true]);
    }

    #[test]
    fn only_a_later_time_or_another_sample_needs_no_search() {
        let envelope = Envelope { received: LogTime::new(60_000), ..Envelope::default() };
        let are_new = |mark: &mut HighWaterMark, bodies: &[&str]| {
            let all = bodies.iter().flat_map(|body| samples::of(body.as_bytes(), &envelope));
            all.map(|sample| if mark.advance(&sample, "") { 'y' } else { 'n' }).collect::<String>()
        };
        let mut mark = HighWaterMark::default();
        mark.load(LogTime::new(5_000), 1);
        let unparsed = [5_000, 6_000, 6_000].map(|ms| mark.advance_unparsed(LogTime::new(ms)));
        assert_eq!((unparsed, mark.ticket), ([false, true, false], Some(1)));
        let first_tie = [r#"{"ts":7,"a":1}"#, r#"{"ts":7,"a":2}"#, r#"{"ts":7,"a":3}"#];
        assert_eq!(are_new(&mut mark, &first_tie), "ynn");
        assert!(!mark.advance_unparsed(LogTime::new(8_000)), "its samples must be hashed");
        let ties = [
            r#"{"ts":8,"a":1}"#,
            r#"{"ts":8,"a":2}"#,
            r#"[{"ts":8,"b":2},{"values":{"a":1},"ts":8}]"#,
            r#"{"ts":4,"a":9}"#,
        ];
        assert_eq!(are_new(&mut mark, &ties), "yyynn");
        mark.load(LogTime::new(7_999), 2);
        assert_eq!(are_new(&mut mark, &[r#"{"ts":8,"a":3}"#]), "y");
        mark.load(LogTime::new(8_000), 3);
        assert_eq!(
            are_new(&mut mark, &[r#"{"ts":8,"a":4}"#]),
            "n",
            "another sender may have had it"
        );
    }
}
