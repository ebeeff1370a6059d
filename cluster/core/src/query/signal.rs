//! The names in conditions of rules, and where their values come from: a sample, the columns of a segment, or an extract.
//!
//! Unlike routes, rules read a text such as `"42.0"` as a number, and a comparison with a missing twin property is false.

use std::cell::{Cell, OnceCell};
use std::sync::Arc;

use super::fleet::{Attribute, Row};
use super::path::names_a_tag;
use super::routing::{Message, Part};
use super::{Datum, Name, Scope, Segment};
use crate::document::Value;
use crate::ids::{LogTime, stable_hash};
use crate::readings;
use crate::readings::position::Search;
use crate::readings::samples::Sample;

/// The name of a sample's position. Its value is the text `latitude,longitude`, which a rule can keep as a latest value.
pub(super) const POSITION: &str = "$position";
/// Values of one sample that are kept for the next rule.
const CACHED: usize = 8;
/// Maximum memory of the values in an [`Excerpt`].
const EXCERPT_BYTES_MAX: usize = 512;

/// A name in a condition of a rule: `temperature` is short for `$body.temperature`. Tags and all others are those of routes, and
/// application properties stand after `$properties`.
#[derive(Debug, Clone)]
pub struct Signal {
    pub(super) part: Part,
    pub(crate) key: Key,
}

/// Stands for a name, and is compared faster: a hash of 64 bits.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Key(u64);

impl Key {
    const POSITION: Self = Self(0);

    /// `name`: as [`readings::written`] gives it.
    pub fn of(name: &str) -> Self {
        Self(stable_hash(name.bytes()))
    }
}

impl Name for Signal {
    fn resolve(path: &[Segment]) -> Result<Self, String> {
        if matches!(path, [Segment::Member(name)] if name.eq_ignore_ascii_case(POSITION)) {
            // It can be anywhere in the body.
            return Ok(Self { key: Key::POSITION, part: Part::Body(Vec::new()) });
        }
        let part = part(path)?;
        // No written name of a reading begins with `$`.
        let name = if let Part::Body(path) = &part {
            readings::written(path)
        } else {
            format!("${}", readings::written(path))
        };
        Ok(Self { key: Key::of(&name), part })
    }
}

fn part(path: &[Segment]) -> Result<Part, String> {
    let first = path.first().and_then(Segment::member).unwrap_or_default();
    if first.starts_with('$') || names_a_tag(path) {
        Part::resolve(path)
    } else {
        Ok(Part::Body(path.to_vec()))
    }
}

impl Signal {
    pub(crate) fn is_of_body(&self) -> bool {
        matches!(self.part, Part::Body(_))
    }

    pub(crate) fn is_of_twin(&self) -> bool {
        matches!(self.part, Part::Twin(_))
    }

    pub(super) fn is_position(&self) -> bool {
        self.key == Key::POSITION
    }

    /// The path below `tags`, if it leads there.
    pub(super) fn tag(&self) -> Option<&[Segment]> {
        if let Part::Twin(attribute) = &self.part { attribute.tag() } else { None }
    }

    /// The name of the reading. `None`: no reading can be there.
    pub(crate) fn reading(&self) -> Option<String> {
        let Part::Body(path) = &self.part else { return None };
        let name = readings::written(path);
        (1..=readings::NAME_BYTES_MAX).contains(&name.len()).then_some(name)
    }

    /// `None`: it is not a name of the twin, or the twin was not read.
    fn in_twin<'a>(&'a self, twin: Option<&'a Row<'_>>) -> Option<Datum<'a>> {
        let Part::Twin(attribute) = &self.part else { return None };
        Some(twin?.get(attribute).with_numeral())
    }

    fn is_missing_in(&self, twin: Option<&Row<'_>>) -> bool {
        self.in_twin(twin) == Some(Datum::Undefined)
    }
}

/// Some values of a twin. It stands for the twin in conditions that name no others.
#[derive(Debug)]
pub struct Excerpt {
    names: Arc<[Attribute]>,
    values: Vec<Datum<'static>>,
}

impl Excerpt {
    pub(crate) fn names(signals: &[Signal]) -> Arc<[Attribute]> {
        let name = |signal: &Signal| {
            let Part::Twin(attribute) = &signal.part else { return None };
            Some(attribute.clone())
        };
        signals.iter().filter_map(name).collect()
    }

    /// `None`: the values are too large.
    pub(crate) fn of(names: &Arc<[Attribute]>, row: Row<'_>) -> Option<Self> {
        let mut room = EXCERPT_BYTES_MAX.checked_sub(names.len() * size_of::<Datum<'_>>())?;
        let mut values = Vec::with_capacity(names.len());
        for name in names.iter() {
            let value = row.get(name);
            // The size of an array leaves out the content of such items.
            let is_nested = |item: &Value| matches!(item, Value::Array(_) | Value::Object(_));
            if matches!(&value, Datum::Array(items) if items.iter().any(is_nested)) {
                return None;
            }
            room = room.checked_sub(heap_bytes(&value))?;
            values.push(value.into_owned());
        }
        Some(Self { names: Arc::clone(names), values })
    }

    /// About the memory of its values.
    pub fn bytes(&self) -> usize {
        self.values.iter().map(|value| size_of::<Datum<'_>>() + heap_bytes(value)).sum()
    }

    pub fn scope(&self) -> &dyn Scope<Attribute> {
        self
    }
}

impl Scope<Attribute> for Excerpt {
    fn get<'a>(&'a self, name: &'a Attribute) -> Datum<'a> {
        let place = self.names.iter().position(|known| known == name);
        place.map_or(Datum::Undefined, |place| self.values[place].borrowed())
    }
}

fn heap_bytes(value: &Datum<'_>) -> usize {
    // Each item of an array is a whole `Value`.
    let factor = if matches!(value, Datum::Array(_)) { 16 } else { 1 };
    factor * value.bytes()
}

/// The result of a lookup in a sample.
#[derive(Clone, Copy)]
enum Found {
    Nothing,
    Number(f64),
    Other,
}

/// A sample with its message. Its numbers are looked up and parsed once, however many rules read them.
pub struct Cached<'a, 'm> {
    message: &'a Message<'m>,
    values: Option<&'a Value>,
    pub(crate) is_duplicate: bool,
    /// See [`Sample::is_rest`].
    pub(crate) is_rest: bool,
    /// See [`Sample::stated`].
    pub(crate) stated: Option<LogTime>,
    found: [Cell<Option<(Key, Found)>>; CACHED],
    position: OnceCell<Option<String>>,
}

impl<'a, 'm> Cached<'a, 'm> {
    /// The body of the message takes the place of a sample.
    pub fn new(message: &'a Message<'m>) -> Self {
        Self::of(message, message.body.as_ref(), false)
    }

    fn of(message: &'a Message<'m>, values: Option<&'a Value>, is_duplicate: bool) -> Self {
        let (found, position) = (Default::default(), OnceCell::new());
        Self { message, values, is_duplicate, is_rest: false, stated: None, found, position }
    }

    /// A sample with its time.
    pub(crate) fn timed(message: &'a Message<'m>, sample: &'a Sample) -> (LogTime, Self) {
        let cached = Self::of(message, Some(&sample.values), sample.is_duplicate);
        (sample.time, Self { is_rest: sample.is_rest, stated: sample.stated, ..cached })
    }

    fn position(&self) -> Datum<'_> {
        let text = self.position.get_or_init(|| {
            let (point, _) = Search(None).in_document(self.values?)?;
            Some(format!("{:?},{:?}", point.latitude, point.longitude))
        });
        text.as_deref().map_or(Datum::Undefined, |text| Datum::Text(text.into()))
    }

    fn look_up<'s>(&'s self, signal: &'s Signal) -> Datum<'s> {
        let Part::Body(path) = &signal.part else {
            return self.message.get(&signal.part).with_numeral();
        };
        if signal.key == Key::POSITION {
            return self.position();
        }
        let found = match (self.values, path.is_empty()) {
            (Some(Value::Object(values)), false) => Segment::find(values, path),
            // A body that is a single value has become a sample with one reading.
            (Some(Value::Object(values)), true) if values.len() == 1 => {
                values.get(readings::samples::VALUE).or(self.values)
            }
            (whole, true) => whole,
            (_, false) => None,
        };
        found.map_or(Datum::Undefined, |value| Datum::from(value).with_numeral())
    }

    #[inline]
    fn find(&self, signal: &Signal) -> Found {
        if !signal.is_of_body() {
            return Found::Other;
        }
        let cached = &self.found[signal.key.0 as usize % CACHED];
        if let Some((key, found)) = cached.get()
            && key == signal.key
        {
            return found;
        }
        let value = self.look_up(signal);
        let other = if value == Datum::Undefined { Found::Nothing } else { Found::Other };
        let found = if let Datum::Number(number) = value { Found::Number(number) } else { other };
        cached.set(Some((signal.key, found)));
        found
    }
}

impl Scope<Signal> for Cached<'_, '_> {
    fn get<'a>(&'a self, signal: &'a Signal) -> Datum<'a> {
        match self.find(signal) {
            Found::Nothing => Datum::Undefined,
            Found::Number(number) => Datum::Number(number),
            Found::Other => self.look_up(signal),
        }
    }

    fn number(&self, signal: &Signal) -> Option<f64> {
        match self.find(signal) {
            Found::Nothing => None,
            Found::Number(number) => Some(number),
            Found::Other => self.look_up(signal).as_number(),
        }
    }

    fn has(&self, signal: &Signal) -> bool {
        match self.find(signal) {
            Found::Nothing => false,
            Found::Number(_) => true,
            Found::Other => self.look_up(signal) != Datum::Undefined,
        }
    }

    fn lacks(&self, signal: &Signal) -> bool {
        signal.is_of_twin()
            && self.message.twin.is_some()
            && self.message.get(&signal.part) == Datum::Undefined
    }
}

/// One reading of many samples.
#[derive(Debug)]
pub struct Column {
    pub key: Key,
    /// The values are booleans, as 0 and 1.
    pub is_flag: bool,
    pub values: Vec<Option<f64>>,
}

/// One sample, as far as columns have it.
#[derive(Debug, Clone, Copy)]
pub struct Cells<'a> {
    pub columns: &'a [Column],
    pub row: usize,
    pub twin: Option<Row<'a>>,
}

impl Scope<Signal> for Cells<'_> {
    fn get<'a>(&'a self, signal: &'a Signal) -> Datum<'a> {
        let column = self.columns.iter().find(|column| column.key == signal.key);
        match column.map(|column| (column.is_flag, column.values.get(self.row))) {
            Some((true, Some(Some(number)))) => Datum::Bool(*number > 0.0),
            Some((false, Some(Some(number)))) => Datum::Number(*number),
            Some(_) => Datum::Undefined,
            None => signal.in_twin(self.twin.as_ref()).unwrap_or(Datum::Undefined),
        }
    }

    fn lacks(&self, signal: &Signal) -> bool {
        signal.is_missing_in(self.twin.as_ref())
    }
}

/// The values of a sample that some rules read. It is small, so that many samples can be sorted in memory.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Extract(Box<[(Key, Datum<'static>)]>);

impl Extract {
    /// `signals` are sorted by their keys.
    pub(crate) fn of(signals: &[Signal], sample: &dyn Scope<Signal>) -> Self {
        let present = signals.iter().filter(|signal| !signal.is_of_twin() && sample.has(signal));
        Self(present.map(|signal| (signal.key, sample.get(signal).into_owned())).collect())
    }

    /// About the memory that it takes, with its place in a list.
    pub(crate) fn bytes(&self) -> usize {
        let value =
            |(_, value): &(Key, Datum<'_>)| size_of::<(Key, Datum<'_>)>() + heap_bytes(value);
        48 + self.0.iter().map(value).sum::<usize>()
    }

    pub(crate) fn with<'a>(&'a self, twin: Option<Row<'a>>) -> impl Scope<Signal> + 'a {
        Extracted { values: &self.0, twin }
    }
}

struct Extracted<'a> {
    values: &'a [(Key, Datum<'static>)],
    twin: Option<Row<'a>>,
}

impl Scope<Signal> for Extracted<'_> {
    fn get<'a>(&'a self, signal: &'a Signal) -> Datum<'a> {
        match self.values.binary_search_by_key(&signal.key, |(key, _)| *key) {
            Ok(place) => self.values[place].1.borrowed(),
            Err(_) => signal.in_twin(self.twin.as_ref()).unwrap_or(Datum::Undefined),
        }
    }

    fn lacks(&self, signal: &Signal) -> bool {
        signal.is_missing_in(self.twin.as_ref())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::device::Device;
    use crate::ids::{Etag, GenerationId};
    use crate::query::Path;
    use crate::testing::{object, spec};
    use crate::twin::Twin;

    fn tag(name: &str) -> Signal {
        let path = ["$twin", "tags", name].map(|part| Segment::Member(part.into()));
        Signal::resolve(&path).expect(name)
    }

    fn pump() -> (Device, Twin) {
        let (id, at) = ("pump".parse().expect("a legal id"), LogTime::new(1));
        let mut tags = object("{site:north,floor:3,list:[a,b],place:{x:1}}");
        tags.insert("limit".into(), Value::Text("42.0".into()));
        tags.insert("long".into(), Value::Text("x".repeat(EXCERPT_BYTES_MAX)));
        tags.insert("nested".into(), Value::Array(vec![Value::Object(object("{x:1}"))]));
        let twin = Twin::new(Etag::new(1), &tags, &object("{rate:5}"), at).expect("legal");
        (Device::new(id, GenerationId::new(1), &spec(), 0, at), twin)
    }

    #[test]
    fn rules_read_the_same_in_an_excerpt_as_in_the_twin() {
        let (device, twin) = pump();
        let row = Row { device: &device, twin: &twin };
        let signals = ["site", "floor", "list", "place", "limit", "absent"].map(tag);
        let excerpt = Excerpt::of(&Excerpt::names(&signals), row).expect("small values");
        let (properties, system) = ([].into(), &|_| Datum::Undefined);
        let message = Message { properties, system, body: None, twin: Some(excerpt.scope()) };
        let kept = Cached::new(&message);
        let whole = Cells { columns: &[], row: 0, twin: Some(row) };
        for signal in &signals {
            assert_eq!(kept.get(signal), whole.get(signal), "{signal:?}");
            assert_eq!(kept.lacks(signal), whole.lacks(signal), "{signal:?}");
        }
        assert_eq!(signals.iter().filter(|signal| kept.lacks(signal)).count(), 1);
    }

    #[test]
    fn large_nested_or_many_values_have_no_excerpt() {
        let (device, twin) = pump();
        let row = Row { device: &device, twin: &twin };
        for signals in [vec![tag("long")], vec![tag("nested")], vec![tag("floor"); 100]] {
            assert!(Excerpt::of(&Excerpt::names(&signals), row).is_none(), "{signals:?}");
        }
    }

    fn signal(name: &str) -> Signal {
        Signal::resolve(&Path::parse(name).expect(name).segments).expect(name)
    }

    #[test]
    fn an_excerpt_has_at_most_512_bytes() {
        let (device, mut twin) = pump();
        let names = Excerpt::names(&["floor", "list", "text"].map(tag));
        // Each of the two items has three bytes as JSON.
        let room = 512 - 3 * size_of::<Datum<'_>>() - 16 * 6;
        for (length, bytes) in [(room, Some(512)), (room + 1, None)] {
            Arc::make_mut(&mut twin.tags).insert("text".into(), Value::Text("x".repeat(length)));
            let excerpt = Excerpt::of(&names, Row { device: &device, twin: &twin });
            assert_eq!(excerpt.as_ref().map(Excerpt::bytes), bytes);
        }
    }

    #[test]
    fn a_sample_and_its_extract_have_the_same_values() {
        let (device, twin) = pump();
        let row = Row { device: &device, twin: &twin };
        let body = Some(Value::Object(object("{value:2,door:open,lat:52.5,lon:13.25}")));
        let properties = [("level".to_owned(), "high".to_owned())].into();
        let message =
            Message { properties, system: &|_| Datum::Undefined, body, twin: Some(row.scope()) };
        let expected = [
            ("value", Datum::Number(2.0)),
            ("door", Datum::Text("open".into())),
            ("absent", Datum::Undefined),
            ("$body", Datum::Object),
            ("$position", Datum::Text("52.5,13.25".into())),
            ("$properties.level", Datum::Text("high".into())),
            ("$properties.absent", Datum::Undefined),
            ("tags.floor", Datum::Number(3.0)),
            ("tags.absent", Datum::Undefined),
        ];
        let mut signals = expected.each_ref().map(|(name, _)| signal(name));
        signals.sort_by_key(|signal| signal.key);
        let sample = Cached::new(&message);
        let extract = Extract::of(&signals, &sample);
        assert_eq!(extract.bytes(), 48 + 5 * size_of::<(Key, Datum<'_>)>() + 18);
        let scopes: [&dyn Scope<Signal>; 2] = [&sample, &extract.with(Some(row))];
        for scope in scopes {
            for (name, value) in &expected {
                let it = &signal(name);
                assert_eq!(
                    (&scope.get(it), scope.number(it)),
                    (value, value.as_number()),
                    "{name}"
                );
                let presence = (*value != Datum::Undefined, *name == "tags.absent");
                assert_eq!((scope.has(it), scope.lacks(it)), presence, "{name}");
            }
        }
        let unread = Message { twin: None, ..message };
        assert!(!Cached::new(&unread).lacks(&tag("absent")), "the twin was not read");
    }

    #[test]
    fn a_column_has_numbers_or_booleans() {
        let column = |name, is_flag| Column {
            key: Key::of(name),
            is_flag,
            values: vec![Some(0.0), Some(1.0), None],
        };
        let (columns, signals) =
            ([column("on", true), column("x", false)], ["on", "x"].map(signal));
        for (row, expected) in [
            (0, [Datum::Bool(false), Datum::Number(0.0)]),
            (1, [Datum::Bool(true), Datum::Number(1.0)]),
            (2, [Datum::Undefined, Datum::Undefined]),
        ] {
            let cells = Cells { columns: &columns, row, twin: None };
            assert_eq!(signals.each_ref().map(|signal| cells.get(signal)), expected);
        }
    }
}
