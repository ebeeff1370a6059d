//! Turns a message into samples. Charts, SQL, rules, back-tests and sealing all call [`of`], so they agree on names and times.

use std::collections::BTreeMap;

use minicbor::{Decode, Encode};

use super::clock::{self, AHEAD_MS_MAX, BEHIND_MS_MAX, Unit};
use super::dating::Dating;
use super::layout::{Layout, TimeField};
use super::tag_list::TagList;
use super::{NAME_BYTES_MAX, is_reading, lenient, number};
use crate::document::{Object, Value};
use crate::ids::LogTime;
use crate::query::Segment;
use crate::restore::EARLIEST;

/// Members that hold a time, in the order of preference. Case does not count.
const TIME_KEYS: [&str; 3] = ["ts", "time", "timestamp"];
/// Beside a time, this member holds the readings, as at `ThingsBoard`.
const VALUES: &str = "values";
/// A device that is online sends a batch at most this long after its last sample.
const BATCH_AGE_MS_MAX: u64 = 15 * 60_000;
/// The name of a reading that is the whole body.
pub(crate) const VALUE: &str = "value";
/// The system property that says how many outer members of the body are the name that its topic gives it.
pub const NAME_LEVELS: &str = "mqtt-name-levels";

/// Named values that were measured at one time.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Sample {
    pub time: LogTime,
    pub source: TimeSource,
    pub detail: TimeDetail,
    /// The time that the device gave, even if it is not plausible.
    pub claimed: Option<LogTime>,
    /// The time that decides its customer (decision 109): the earliest one that was read for it, plausible or not.
    ///
    /// `None`: the device has no clock. It gives no time, its type ignores times, or its clock was never set.
    pub stated: Option<LogTime>,
    /// An object with at least one member. The member that gave the time is not in it.
    pub values: Value,
    /// The device has sent it before. Only rules see such samples.
    pub is_duplicate: bool,
    /// It has the new readings of the sample before it, which is a repeat only in part. A reader takes one of the two.
    pub is_rest: bool,
    /// If it was made of the elements of a tag list. The device may group those differently when it sends them again.
    pub tags: Option<Box<Tags>>,
}

/// What tells the tags of a sample apart.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Tags {
    /// How many levels of members are around them.
    pub depth: usize,
    /// For the tags that differ from the sample in [`TimeDetail::microseconds`].
    pub microseconds: BTreeMap<String, u16>,
}

impl Sample {
    /// The time that it states, if the hub has given it a later one. Its `time` then cannot tell its customer.
    pub fn postdated_from(&self) -> Option<LogTime> {
        self.stated.filter(|stated| *stated < self.time)
    }
}

/// What the device's time says beyond [`Sample::time`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct TimeDetail {
    /// Beyond the millisecond, from 0 to 999.
    pub microseconds: u16,
    /// For a local time that occurs twice: the meaning that it did not get, if that is plausible.
    pub alternative: Option<LogTime>,
}

/// Where the time of a sample comes from.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
#[cbor(index_only)]
pub enum TimeSource {
    /// The path that the device's type names.
    #[n(0)]
    DeviceType,
    /// `ts`, `time` or `timestamp`.
    #[n(1)]
    Body,
    /// The property `iothub-creation-time-utc`.
    #[n(2)]
    CreationTime,
    /// The arrival, or a time that the hub has derived from it.
    #[n(3)]
    Received,
}

impl TimeSource {
    pub fn name(self) -> &'static str {
        match self {
            Self::DeviceType => "device-type",
            Self::Body => "body",
            Self::CreationTime => "creation-time",
            Self::Received => "received",
        }
    }
}

/// The facts of a message outside its body.
#[derive(Debug, Clone, Copy, Default)]
pub struct Envelope<'a> {
    pub received: LogTime,
    /// The property `iothub-creation-time-utc`.
    pub created: Option<&'a str>,
    /// The property `dt-subject`: the component of IoT Plug and Play. The names of its readings begin with it.
    pub component: Option<&'a str>,
    /// The system property [`NAME_LEVELS`]. The value under the name is read like a body, and the names of its readings begin with it.
    pub name_levels: Option<&'a str>,
    /// The system property [`Layout::PROPERTY`].
    pub layout: Option<&'a str>,
    /// The system property [`dating::PROPERTY`](super::dating::PROPERTY).
    pub dating: Option<&'a str>,
    /// An import is an array of `{"ts": milliseconds, "values": {…}}`. Its times may have any age.
    pub is_import: bool,
    /// When the node divided the body to run formulas. The division depends on which times are plausible, so readers use this time too.
    pub divided: Option<LogTime>,
}

impl Envelope<'_> {
    fn is_plausible(&self, time: LogTime) -> bool {
        time <= self.received.plus_ms(AHEAD_MS_MAX)
            && (self.is_import || time >= self.received.minus_ms(BEHIND_MS_MAX))
    }
}

/// The samples of a JSON body, in the order of the body. They need not be in the order of time.
///
/// A body that is not JSON has none. A value such as `nan` is null, and the other values count.
pub fn of(body: &[u8], envelope: &Envelope<'_>) -> Vec<Sample> {
    read(body, envelope, TagList::reading)
}

/// The elements of a tag list that have a bad quality or no value, as nulls. Only rules need them, to end a value that holds.
pub fn bad_tags(body: &[u8], envelope: &Envelope<'_>) -> Vec<Sample> {
    if envelope.layout.and_then(Layout::decode).is_none_or(|it| it.tag_list.is_none()) {
        return Vec::new();
    }
    read(body, envelope, TagList::gap).into_iter().filter(|it| it.tags.is_some()).collect()
}

/// Gives the name and the value of an element of a tag list.
type ReadTag = fn(&TagList, &Object) -> Option<(String, Value)>;

fn read(body: &[u8], envelope: &Envelope<'_>, read_tag: ReadTag) -> Vec<Sample> {
    let layout = envelope.layout.and_then(Layout::decode).unwrap_or_default();
    let at_node = Envelope { received: envelope.divided.unwrap_or(envelope.received), ..*envelope };
    let dating = envelope.dating.and_then(Dating::decode);
    let mut reader = Reader { envelope: &at_node, layout, dating, read_tag, samples: Vec::new() };
    let outer = reader.outer_time();
    let levels: u8 = envelope.name_levels.and_then(|text| text.parse().ok()).unwrap_or(0);
    match lenient::parse(body) {
        Some(Value::Object(object)) if levels > 0 => reader.named(object, levels, outer),
        Some(Value::Object(object)) => reader.object(object, outer),
        Some(Value::Array(items)) => reader.array(items, outer, None),
        Some(value) if is_reading(&value) => reader.push([(VALUE.to_owned(), value)].into(), outer),
        Some(_) | None => {}
    }
    let is_name = |name: &&str| (1..NAME_BYTES_MAX).contains(&name.len());
    if let Some(component) = envelope.component.filter(is_name) {
        reader.prefix(component);
    }
    // Storage relies on the bounds around the time of the log, whatever the node has seen.
    for sample in &mut reader.samples {
        let is_own = sample.source != TimeSource::Received;
        sample.time = match reader.dating.as_ref().filter(|it| it.claims.contains(&sample.time)) {
            Some(dating) if is_own && dating.moves(sample.time) => {
                let time = dating.time(sample.time, envelope.received);
                let stated = sample.stated.filter(|stated| *stated >= EARLIEST);
                sample.stated = earliest(stated, (time < envelope.received).then_some(time));
                time
            }
            Some(_) if is_own => continue,
            None if is_own && envelope.is_plausible(sample.time) => continue,
            Some(_) | None => envelope.received,
        };
        sample.source = TimeSource::Received;
        sample.detail = TimeDetail::default();
    }
    reader.samples
}

/// Like [`Sample::stated`], for a message without samples.
pub fn stated_outside(envelope: &Envelope<'_>) -> Option<LogTime> {
    let layout = envelope.layout.and_then(Layout::decode).unwrap_or_default();
    Reader { envelope, layout, dating: None, read_tag: TagList::reading, samples: Vec::new() }
        .outer_time()
        .stated
}

/// Removes the value at a path. An element of an array becomes null, so that no other is renamed.
pub(super) fn remove(value: &mut Value, path: &[Segment]) {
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

/// Whether a member with this key may hold a time, in a body without a layout.
pub(crate) fn is_time_key(key: &str) -> bool {
    TIME_KEYS.iter().any(|name| key.eq_ignore_ascii_case(name))
}

#[derive(Debug, Clone, Copy)]
struct Timed {
    time: LogTime,
    source: TimeSource,
    detail: TimeDetail,
    claimed: Option<LogTime>,
    stated: Option<LogTime>,
}

/// Whether a sample is one of several. That decides which time a local time means when it occurs twice.
#[derive(Debug, Clone, Copy)]
enum SampleContext {
    Alone,
    /// With the time of the sample before it in that array.
    InArray(Option<LogTime>),
}

struct Reader<'a> {
    envelope: &'a Envelope<'a>,
    layout: Layout,
    dating: Option<Dating>,
    read_tag: ReadTag,
    samples: Vec<Sample>,
}

impl Reader<'_> {
    /// The time of samples that have none in the body.
    fn outer_time(&self) -> Timed {
        let claimed = self.envelope.created.and_then(clock::rfc_3339);
        let stated = claimed.filter(|time| self.is_of_set_clock(*time));
        let (time, source) = match claimed.filter(|time| self.is_trusted(*time)) {
            Some(time) => (time, TimeSource::CreationTime),
            None => (self.envelope.received, TimeSource::Received),
        };
        let microseconds = self.envelope.created.map_or(0, clock::microseconds_in);
        let detail = TimeDetail { microseconds, alternative: None };
        Timed { time, source, detail, claimed, stated }
    }

    /// No hub is older than [`EARLIEST`]. An earlier time that is not plausible is an uptime, or the default of a clock.
    fn is_of_set_clock(&self, time: LogTime) -> bool {
        self.is_trusted(time) || self.layout.time != TimeField::Received && time >= EARLIEST
    }

    fn is_trusted(&self, time: LogTime) -> bool {
        let is_dated = || self.dating.as_ref().is_some_and(|it| it.claims.contains(&time));
        self.layout.time != TimeField::Received && (self.envelope.is_plausible(time) || is_dated())
    }

    /// Puts all samples so far under a name.
    fn prefix(&mut self, name: &str) {
        for sample in &mut self.samples {
            let values = std::mem::replace(&mut sample.values, Value::Null);
            sample.values = Value::Object([(name.to_owned(), values)].into());
            if let Some(tags) = &mut sample.tags {
                tags.depth += 1;
            }
        }
    }

    /// Reads a body whose outer members are a name. The reception of a radio message may stand beside the name.
    fn named(&mut self, mut body: Object, levels: u8, outer: Timed) {
        let is_nested = |value: &Value| matches!(value, Value::Object(_) | Value::Array(_));
        let found = body.extract_if(.., |_, value| is_nested(value)).next();
        let timed = self.take_time(&mut body, outer, SampleContext::Alone);
        if let Some((name, value)) = found {
            self.under(name, value, levels - 1, timed);
        }
        if let Some(last) = self.samples.last_mut()
            && (last.time, last.source) == (timed.time, timed.source)
            && let Value::Object(values) = &mut last.values
        {
            values.append(&mut body);
            last.stated = earliest(last.stated, timed.stated);
        }
        self.push(body, timed);
    }

    /// Reads the value of one level of a name. `below` more levels follow.
    fn under(&mut self, name: String, value: Value, below: u8, outer: Timed) {
        match value {
            Value::Object(mut object) if below > 0 && object.len() == 1 => {
                let Some((inner, value)) = object.pop_first() else { return };
                self.under(inner, value, below - 1, outer);
            }
            Value::Object(object) => self.object(object, outer),
            Value::Array(items) if items.iter().any(|item| self.is_sample(item)) => {
                self.array(items, outer, None);
            }
            // The elements of a list without times are told apart by their places.
            whole @ (Value::Array(_)
            | Value::Null
            | Value::Bool(_)
            | Value::Integer(_)
            | Value::Decimal(_)
            | Value::Text(_)) => {
                self.push([(name, whole)].into(), outer);
                return;
            }
        }
        self.prefix(&name);
    }

    fn object(&mut self, mut object: Object, outer: Timed) {
        let timed = self.take_time(&mut object, outer, SampleContext::Alone);
        let named = self.layout.array.as_deref().and_then(|path| {
            let is_array = matches!(Segment::find(&object, path), Some(Value::Array(_)));
            is_array.then(|| take(&mut object, path)).flatten()
        });
        let arrays: Vec<_> = match named {
            Some(array) => vec![(String::new(), array)],
            None => object
                .extract_if(.., |key, value| key.len() <= NAME_BYTES_MAX && self.is_batch(value))
                .collect(),
        };
        if arrays.is_empty() && self.is_tag(&object) {
            self.push_tag(&object, timed);
            return;
        }
        // The elements of several arrays may have the same members, so their names keep the array's name.
        let is_one = arrays.len() == 1;
        for (key, array) in arrays {
            if let Value::Array(items) = array {
                self.array(items, timed, (!is_one).then_some(&*key));
            }
        }
        self.push(object, timed);
    }

    fn array(&mut self, items: Vec<Value>, outer: Timed, prefix: Option<&str>) {
        let first = self.samples.len();
        for item in items {
            let Value::Object(mut object) = item else { continue };
            let before = self.samples[first..].last().map(|sample| sample.time);
            let timed = self.take_time(&mut object, outer, SampleContext::InArray(before));
            if self.is_tag(&object) {
                self.push_tag(&object, timed);
                continue;
            }
            if let Some(prefix) = prefix {
                object = [(prefix.to_owned(), Value::Object(object))].into();
            }
            self.push(object, timed);
        }
        find_second_pass(&mut self.samples[first..], self.envelope.received);
    }

    fn is_tag(&self, object: &Object) -> bool {
        self.layout.tag_list.as_ref().is_some_and(|list| list.is_element(object))
    }

    /// Consecutive tags of one time share a sample, so that a condition can compare them.
    fn push_tag(&mut self, element: &Object, timed: Timed) {
        let reading = self.layout.tag_list.as_ref().and_then(|list| (self.read_tag)(list, element));
        let Some((name, value)) = reading else { return };
        if let Some(last) = self.samples.last_mut()
            && (last.time, last.source) == (timed.time, timed.source)
            && let Value::Object(values) = &mut last.values
            && !values.contains_key(&name)
            && let Some(tags) = &mut last.tags
        {
            if timed.detail.microseconds != last.detail.microseconds {
                tags.microseconds.insert(name.clone(), timed.detail.microseconds);
            }
            values.insert(name, value);
            last.stated = earliest(last.stated, timed.stated);
        } else {
            self.push([(name, value)].into(), timed);
            self.samples.last_mut().expect("it has a member").tags = Some(Box::default());
        }
    }

    fn is_batch(&self, value: &Value) -> bool {
        let Value::Array(items) = value else { return false };
        !items.is_empty() && items.iter().all(|item| self.is_sample(item))
    }

    /// Whether an element is a tag or has a time. It need not be plausible, so that a wrong clock changes no name.
    fn is_sample(&self, item: &Value) -> bool {
        let Value::Object(object) = item else { return false };
        self.is_tag(object) || self.typed(object).is_some() || time_members(object).next().is_some()
    }

    fn typed<'o>(&self, object: &'o Object) -> Option<&'o Value> {
        let TimeField::At(path) = &self.layout.time else { return None };
        Segment::find(object, path)
    }

    /// Removes the member with the first plausible time, and lifts the members of `values`.
    fn take_time(&self, object: &mut Object, outer: Timed, place: SampleContext) -> Timed {
        let has_time = self.typed(object).is_some() || time_members(object).next().is_some();
        if !has_time {
            return outer;
        }
        let typed = self.typed(object).map(|value| (None, value));
        let members =
            typed.into_iter().chain(time_members(object).map(|(key, it)| (Some(key), it)));
        let times = members.filter_map(|(key, value)| Some((key, self.time(value, place)?)));
        let (mut first, mut stated) = (None, None);
        let found = times
            .inspect(|(_, (time, _))| {
                first = first.or(Some(*time));
                stated = earliest(stated, self.is_of_set_clock(*time).then_some(*time));
            })
            .find(|(_, (time, _))| self.is_trusted(*time));
        let timed = match found.map(|(key, time)| (key.cloned(), time)) {
            // The member stays a reading, because it may be no time at all.
            Some((_, (time, detail))) if self.dating.as_ref().is_some_and(|it| it.moves(time)) => {
                Timed { time, source: TimeSource::Body, detail, claimed: Some(time), stated }
            }
            Some((Some(key), (time, detail))) => {
                object.remove(&key);
                Timed { time, source: TimeSource::Body, detail, claimed: Some(time), stated }
            }
            Some((None, (time, detail))) => {
                if let TimeField::At(path) = &self.layout.time {
                    take(object, path);
                }
                Timed { time, source: TimeSource::DeviceType, detail, claimed: Some(time), stated }
            }
            None => {
                let is_listed = matches!(place, SampleContext::InArray(_));
                let counts = is_listed || outer.source == TimeSource::Received;
                let claimed = first.filter(|_| counts).or(outer.claimed);
                Timed { claimed, stated: earliest(stated, outer.stated), ..outer }
            }
        };
        if matches!(object.get(VALUES), Some(Value::Object(_)))
            && let Some(Value::Object(mut values)) = object.remove(VALUES)
        {
            object.append(&mut values);
        }
        timed
    }

    fn time(&self, value: &Value, place: SampleContext) -> Option<(LogTime, TimeDetail)> {
        let unit =
            if self.envelope.is_import { Some(Unit::Milliseconds) } else { self.layout.unit };
        let loose = value.as_text().filter(|_| self.envelope.dating.is_some());
        let completed =
            loose.filter(|text| is_date(text)).and_then(clock::completed).map(Value::Text);
        let value = completed.as_ref().unwrap_or(value);
        if let Some((time, microseconds)) = clock::precise_time_of(value, unit) {
            return Some((time, TimeDetail { microseconds, alternative: None }));
        }
        let text = value.as_text()?;
        let (time, alternative) = self.local_time(text, place)?;
        Some((time, TimeDetail { microseconds: clock::microseconds_in(text), alternative }))
    }

    /// The meaning that a time without a zone gets, and its other plausible one.
    fn local_time(&self, text: &str, place: SampleContext) -> Option<(LogTime, Option<LogTime>)> {
        let mut times = self.layout.zone.times(text);
        let (earlier, later) = (times.next()?, times.next().filter(|it| self.is_trusted(*it)));
        let is_second_pass = match place {
            SampleContext::Alone => true,
            // Tags repeat their time.
            SampleContext::InArray(before) if self.layout.tag_list.is_some() => {
                before > Some(earlier)
            }
            SampleContext::InArray(before) => before >= Some(earlier),
        };
        Some(match later {
            Some(later) if is_second_pass => (later, Some(earlier)),
            later => (earlier, later),
        })
    }

    fn push(&mut self, values: Object, Timed { time, source, detail, claimed, stated }: Timed) {
        if !values.is_empty() {
            let (values, is_duplicate, is_rest, tags) = (Value::Object(values), false, false, None);
            let sample = Sample {
                time,
                source,
                detail,
                claimed,
                stated,
                values,
                is_duplicate,
                is_rest,
                tags,
            };
            self.samples.push(sample);
        }
    }
}

/// Gives the later meaning to the local times at the start of an array, if the next sample or the arrival follows that meaning.
fn find_second_pass(array: &mut [Sample], received: LogTime) {
    let length = array.iter().take_while(|it| it.detail.alternative > Some(it.time)).count();
    let (start, rest) = array.split_at_mut(length);
    let Some(end) = start.iter().filter_map(|it| it.detail.alternative).max() else { return };
    let is_fresh = received.since_ms(end) <= BATCH_AGE_MS_MAX;
    if !rest.first().map_or(is_fresh, |next| next.time > end) {
        return;
    }
    for sample in start {
        let (earlier, later) = (Some(sample.time), sample.detail.alternative);
        sample.time = later.unwrap_or(sample.time);
        (sample.claimed, sample.detail.alternative) = (later, earlier);
        if sample.stated == earlier {
            sample.stated = later;
        }
    }
}

fn earliest(one: Option<LogTime>, other: Option<LogTime>) -> Option<LogTime> {
    one.into_iter().chain(other).min()
}

/// The members that may hold a time, in the order of preference.
fn time_members(object: &Object) -> impl Iterator<Item = (&String, &Value)> {
    TIME_KEYS.into_iter().flat_map(move |name| {
        object
            .iter()
            .filter(move |(key, value)| key.eq_ignore_ascii_case(name) && looks_like_time(value))
    })
}

/// A number, or a text that begins with a year. `"08:00"` in a schedule is not the time of a sample.
fn looks_like_time(value: &Value) -> bool {
    value.as_text().is_some_and(is_date)
        || !matches!(value, Value::Bool(_)) && number(value).is_some()
}

fn is_date(text: &str) -> bool {
    text.as_bytes().get(4) == Some(&b'-')
}

/// Removes the member at a path, and the objects that this empties. An element of an array stays, so that no other is renamed.
fn take(object: &mut Object, path: &[Segment]) -> Option<Value> {
    let (Segment::Member(key), rest) = path.split_first()? else { return None };
    if rest.is_empty() {
        return object.remove(key);
    }
    let Value::Object(inner) = object.get_mut(key)? else { return None };
    let taken = take(inner, rest);
    if inner.is_empty() {
        object.remove(key);
    }
    taken
}

#[cfg(test)]
mod tests;
