//! The names in conditions of rules, and where their values come from: a message, or the columns of a segment.

use std::cell::Cell;

use super::fleet::Row;
use super::routing::{Message, Part};
use super::{Datum, Name, Scope, Segment};
use crate::ids::stable_hash;
use crate::readings;

/// Numbers of one message that are kept for the next rule.
const CACHED: usize = 8;

/// A name in a condition of a rule: `temperature` is short for `$body.temperature`. All others are those of routes, and
/// application properties stand after `$properties`.
#[derive(Debug)]
pub struct Signal {
    pub(super) part: Part,
    /// `None`: it is not in the body.
    key: Option<Key>,
}

/// Stands for the name of a reading, and is compared faster: a hash of 64 bits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Key(u64);

impl Key {
    /// `name`: as [`readings::written`] gives it.
    pub fn of(name: &str) -> Self {
        Self(stable_hash(name.bytes()))
    }
}

impl Name for Signal {
    fn resolve(path: &[Segment]) -> Result<Self, String> {
        let part = part(path)?;
        Ok(Self { key: reading(&part).as_deref().map(Key::of), part })
    }
}

fn part(path: &[Segment]) -> Result<Part, String> {
    let first = path.first().and_then(Segment::member).unwrap_or_default();
    if first.eq_ignore_ascii_case("$properties") {
        let property = path.get(1).and_then(Segment::member);
        let is_plain = property.is_some_and(|name| !name.starts_with('$'));
        let problem = "name an application property, such as $properties.level";
        return if is_plain { Part::resolve(&path[1..]) } else { Err(problem.into()) };
    }
    if first.starts_with('$') { Part::resolve(path) } else { Ok(Part::Body(path.to_vec())) }
}

/// The name of the reading at this place. `None`: no reading can be there.
pub(super) fn reading(part: &Part) -> Option<String> {
    let Part::Body(path) = part else { return None };
    let name = readings::written(path);
    (1..=readings::NAME_BYTES_MAX).contains(&name.len()).then_some(name)
}

/// A reading, and its value if that is a number.
type LookedUp = (Key, Option<f64>);

/// A message whose numbers are looked up and parsed once, however many rules read them.
pub struct Cached<'a, 'm> {
    message: &'a Message<'m>,
    numbers: [Cell<Option<LookedUp>>; CACHED],
}

impl<'a, 'm> Cached<'a, 'm> {
    pub fn new(message: &'a Message<'m>) -> Self {
        Self { message, numbers: Default::default() }
    }
}

impl Scope<Signal> for Cached<'_, '_> {
    fn get<'a>(&'a self, signal: &'a Signal) -> Datum<'a> {
        let number = signal.key.and_then(|_| self.number(signal));
        number.map_or_else(|| self.message.get(&signal.part), Datum::Number)
    }

    fn number(&self, signal: &Signal) -> Option<f64> {
        let Some(key) = signal.key else { return self.message.number(&signal.part) };
        let cached = &self.numbers[key.0 as usize % CACHED];
        match cached.get() {
            Some((known, number)) if known == key => number,
            Some(_) | None => {
                let number = self.message.number(&signal.part);
                cached.set(Some((key, number)));
                number
            }
        }
    }
}

/// One reading of many messages.
#[derive(Debug)]
pub struct Column {
    pub key: Key,
    /// The values are booleans, as 0 and 1.
    pub is_flag: bool,
    pub values: Vec<Option<f64>>,
}

/// One message, as far as columns have it.
#[derive(Debug, Clone, Copy)]
pub struct Cells<'a> {
    pub columns: &'a [Column],
    pub row: usize,
    pub twin: Option<Row<'a>>,
}

impl Scope<Signal> for Cells<'_> {
    fn get<'a>(&'a self, signal: &'a Signal) -> Datum<'a> {
        if let (Part::Twin(attribute), Some(twin)) = (&signal.part, &self.twin) {
            return twin.get(attribute);
        }
        let column = self.columns.iter().find(|column| Some(column.key) == signal.key);
        match column.map(|column| (column.is_flag, column.values.get(self.row))) {
            Some((true, Some(Some(number)))) => Datum::Bool(*number > 0.0),
            Some((false, Some(Some(number)))) => Datum::Number(*number),
            Some(_) | None => Datum::Undefined,
        }
    }
}
