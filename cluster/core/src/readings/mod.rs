//! Readings: numbers, booleans and short texts that devices send in JSON bodies, and their statistics over time.

pub mod boundaries;
pub mod clock;
pub mod clock_watch;
pub mod computed;
pub mod consumption;
pub mod corrections;
pub mod dating;
pub mod duplicates;
pub mod error_texts;
pub mod import;
pub mod last_values;
pub mod layout;
pub mod lenient;
pub mod meter;
pub mod omissions;
pub mod position;
pub mod ranges;
pub mod rollup;
pub mod samples;
pub mod steps;
pub mod tag_list;

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::ops::{ControlFlow, Range};

use minicbor::{Decode, Encode};

use self::samples::TimeSource;
use self::steps::{Area, Span};
use crate::decimal::Decimal;
use crate::document::{Object, Value};
use crate::encoding::encoded_as;
use crate::ids::{LogTime, Offset};
use crate::query::{Partial, Segment, number_of};

/// The longest text or number that is a reading, in characters. Longer ones stay in the body of their message.
pub const TEXT_CHARACTERS_MAX: usize = 128;
/// The maximum length of a reading's name, in bytes, without an array index.
pub const NAME_BYTES_MAX: usize = 256;
/// A longer array gives no readings. It is a waveform or a table, whose elements would crowd out the other names.
pub const ARRAY_ITEMS_MAX: usize = 128;
/// A double has every integer up to here.
const EXACT_MAX: u64 = 1 << f64::MANTISSA_DIGITS;

/// A value that a device has sent at one place of a JSON body.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Reading {
    /// When it was measured.
    #[n(0)]
    pub at: LogTime,
    /// The offset of the reading's message; 0 if the reading comes from a rollup.
    #[n(1)]
    pub offset: Offset,
    /// Its name, such as `weather.temperature` or `cells[3].voltage`.
    #[n(2)]
    pub name: String,
    #[n(3)]
    pub value: Value,
    /// `None` if the reading comes from a rollup or an import.
    #[n(4)]
    pub clock: Option<Clock>,
}

/// How a reading got its time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct Clock {
    #[n(0)]
    pub received: LogTime,
    #[n(1)]
    pub source: TimeSource,
    /// The time that the device gave, even if it is not plausible.
    #[n(2)]
    pub claimed: Option<LogTime>,
}

/// The readings from `start` until the next bucket begins.
#[derive(Debug, Clone, PartialEq, Encode, Decode)]
pub struct Bucket {
    #[n(0)]
    pub start: LogTime,
    #[n(1)]
    pub count: u64,
    /// Statistics of the numbers. A boolean counts as 0 or 1, so that the mean is the share of true values.
    #[n(2)]
    pub numbers: Partial,
    /// Like `last`, as [`shortest`] writes it if it [is a double](is_double).
    #[n(3)]
    pub first: Option<Value>,
    #[n(4)]
    pub last: Option<Value>,
    /// When the first and the last were measured.
    #[n(5)]
    pub times: Option<(LogTime, LogTime)>,
    /// Only in a [grid with areas](Grid::with_areas). A text, or a number that arrives between others, leaves none.
    #[n(6)]
    pub area: Option<Area>,
    /// A part of the area is the mean of samples.
    #[n(7)]
    pub is_estimate: bool,
    /// Why it lacks readings that the device has sent. Only a chart has it.
    #[n(8)]
    pub reason: Option<String>,
}

/// Divides time into buckets of a length, from 1970 on in UTC.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Grid {
    every_ms: u64,
    has_areas: bool,
}

encoded_as!(Grid, (u64, bool), |grid| (grid.every_ms, grid.has_areas), |(every_ms, has_areas)| {
    Self::new(every_ms).map(|grid| Self { has_areas, ..grid })
});

impl Grid {
    /// `None`: a length of zero.
    pub fn new(every_ms: u64) -> Option<Self> {
        (every_ms > 0).then_some(Self { every_ms, has_areas: false })
    }

    /// Its buckets have the area between their first and last reading. They must not be longer than an hour.
    pub fn with_areas(self) -> Self {
        Self { has_areas: true, ..self }
    }

    pub fn has_areas(self) -> bool {
        self.has_areas
    }

    pub fn every_ms(self) -> u64 {
        self.every_ms
    }

    /// Where the bucket of this time begins.
    pub fn start(self, at: LogTime) -> LogTime {
        LogTime::new(at.get() / self.every_ms * self.every_ms)
    }
}

impl Bucket {
    pub fn empty(start: LogTime) -> Self {
        let (numbers, first, last, times, area) = Default::default();
        Self {
            start,
            count: 0,
            numbers,
            first,
            last,
            times,
            area,
            is_estimate: false,
            reason: None,
        }
    }

    fn of(grid: Grid, at: LogTime, value: &Value) -> Self {
        let (number, mut numbers) = (number(value), Partial::default());
        if let Some(number) = number {
            numbers.add(number);
        }
        let value = number.filter(|_| is_double(value)).map_or_else(|| value.clone(), shortest);
        let (first, last) = (Some(value.clone()), Some(value));
        let area = number.filter(|_| grid.has_areas).map(|_| Area::default());
        let times = Some((at, at));
        Self { count: 1, numbers, first, last, times, area, ..Self::empty(grid.start(at)) }
    }

    fn span(&self) -> Option<Span> {
        let (integral, (first_at, last_at)) = (self.area?.integral, self.times?);
        let last = number(self.last.as_ref()?)?;
        Some(Span { first_ms: first_at.get(), last_ms: last_at.get(), last, integral })
    }

    /// Adds readings of the same bucket that arrived later. Of two with the same time, the later arrival is the last.
    pub fn merge(&mut self, later: Self) {
        let joined = || self.span()?.joined(later.span()?);
        self.area = if self.count == 0 { later.area } else { joined() };
        self.is_estimate |= later.is_estimate;
        self.count += later.count;
        self.numbers.merge(&later.numbers);
        let Some(((first, last), (from, until))) = self.times.zip(later.times) else {
            self.first = self.first.take().or(later.first);
            self.last = later.last.or(self.last.take());
            self.times = self.times.or(later.times);
            return;
        };
        if from < first {
            self.first = later.first;
        }
        if until >= last {
            self.last = later.last;
        }
        self.times = Some((first.min(from), last.max(until)));
    }

    /// Weighted by time if it has an area. `None`: it has no numbers.
    #[expect(clippy::cast_precision_loss, reason = "no bucket has 2^52 readings")]
    pub fn mean(&self) -> Option<f64> {
        let Partial { count, sum, .. } = self.numbers;
        self.area.and_then(Area::mean).or_else(|| (count > 0).then(|| sum / count as f64))
    }
}

/// Buckets that readings fill in any order of time.
#[derive(Debug, Clone, Default)]
pub struct Buckets(BTreeMap<LogTime, Bucket>);

impl Buckets {
    pub fn add(&mut self, grid: Grid, at: LogTime, value: &Value) {
        self.merge(Bucket::of(grid, at, value));
    }

    /// Adds readings that arrived later.
    pub fn merge(&mut self, later: Bucket) {
        self.0.entry(later.start).or_insert_with(|| Bucket::empty(later.start)).merge(later);
    }

    pub fn extend(&mut self, later: Vec<Bucket>) {
        for bucket in later {
            self.merge(bucket);
        }
    }

    /// Those that have readings, oldest first.
    pub fn into_vec(self) -> Vec<Bucket> {
        self.0.into_values().collect()
    }

    /// All that cover a period, including empty ones.
    pub fn with_gaps(mut self, grid: Grid, times: &Range<LogTime>) -> Vec<Bucket> {
        let next = |start: &LogTime| Some(start.plus_ms(grid.every_ms));
        let starts = std::iter::successors(Some(grid.start(times.start)), next);
        let bucket = |start| self.0.remove(&start).unwrap_or_else(|| Bucket::empty(start));
        starts.take_while(|start| *start < times.end).map(bucket).collect()
    }
}

/// A reading as a number. A boolean is 0 or 1. A text has one only if it is a JSON number, such as `"42.0"`.
pub fn number(value: &Value) -> Option<f64> {
    match value {
        Value::Bool(flag) => Some(f64::from(u8::from(*flag))),
        Value::Text(text) => number_of(&Value::Decimal(Decimal::new(text)?)),
        Value::Null
        | Value::Integer(_)
        | Value::Decimal(_)
        | Value::Array(_)
        | Value::Object(_) => number_of(value),
    }
}

/// The integer that gives exactly this number when it is divided by `scale`, if a double has it.
#[expect(clippy::cast_precision_loss, reason = "the integer came from a double")]
pub fn scaled(number: f64, scale: f64) -> Option<i64> {
    let digits = (number * scale).round() as i64;
    let is_exact = (digits as f64 / scale).to_bits() == number.to_bits();
    (is_exact && digits.unsigned_abs() <= EXACT_MAX).then_some(digits)
}

/// Whether a value is a number that a double can stand for. A long integer is not: it may be a serial number.
pub fn is_double(value: &Value) -> bool {
    match value {
        Value::Integer(integer) => integer.unsigned_abs() <= EXACT_MAX,
        Value::Decimal(decimal) => !decimal.is_integer(),
        Value::Null | Value::Bool(_) | Value::Text(_) | Value::Array(_) | Value::Object(_) => false,
    }
}

/// A double with the fewest digits. Null if it is not finite.
pub fn shortest(number: f64) -> Value {
    let integer = Value::Integer(number as i64);
    if number.fract() == 0.0 && is_double(&integer) {
        return integer;
    }
    // Unlike `Display`, this writes very large and very small numbers with an exponent.
    Decimal::new(&format!("{number:?}")).map_or(Value::Null, Value::Decimal)
}

/// Whether a value is a reading.
pub fn is_reading(value: &Value) -> bool {
    match value {
        Value::Bool(_) | Value::Integer(_) => true,
        Value::Decimal(number) => number.as_str().len() <= TEXT_CHARACTERS_MAX,
        Value::Text(text) => text.chars().nth(TEXT_CHARACTERS_MAX).is_none(),
        Value::Null | Value::Array(_) | Value::Object(_) => false,
    }
}

/// The name as [`visit`] reports it. A query may write it in another way.
pub fn written(name: &[Segment]) -> String {
    let mut written = String::new();
    for segment in name {
        match segment {
            Segment::Member(key) => {
                let separator = if written.is_empty() { "" } else { "." };
                written.push_str(separator);
                written.push_str(&Segment::written(key));
            }
            Segment::Item(place) => {
                write!(written, "[{place}]").expect("a string takes everything");
            }
        }
    }
    written
}

/// The JSON object that has a value under a name. `None`: the name is in an array that gives no readings.
pub fn nested(name: &[Segment], json: String) -> Option<String> {
    name.iter().try_rfold(json, |inner, segment| match segment {
        Segment::Member(key) => Some(format!("{{{}:{inner}}}", serde_json::json!(key))),
        Segment::Item(index) => {
            (*index < ARRAY_ITEMS_MAX).then(|| format!("[{}{inner}]", "null,".repeat(*index)))
        }
    })
}

/// The value of a name in a body.
pub fn find<'a>(body: &'a Value, name: &[Segment]) -> Option<&'a Value> {
    let Value::Object(body) = body else { return None };
    let is_in_long_array = |(place, segment): (usize, &Segment)| {
        matches!(segment, Segment::Item(_))
            && matches!(Segment::find(body, &name[..place]), Some(Value::Array(items)) if items.len() > ARRAY_ITEMS_MAX)
    };
    let found = Segment::find(body, name).filter(|value| is_reading(value))?;
    (!name.iter().enumerate().any(is_in_long_array)).then_some(found)
}

/// Calls `visit` with the readings of a body and their names, until it returns `Break`. Longer names than
/// [`NAME_BYTES_MAX`] are left out.
pub fn visit(body: &Value, visit: &mut dyn FnMut(&str, &Value) -> ControlFlow<()>) {
    if let Value::Object(object) = body {
        match visit_members(object, "", visit) {
            ControlFlow::Continue(()) | ControlFlow::Break(()) => {}
        }
    }
}

type Visitor<'v> = &'v mut dyn FnMut(&str, &Value) -> ControlFlow<()>;

fn visit_members(object: &Object, name: &str, visit: Visitor<'_>) -> ControlFlow<()> {
    named_members(object, name).try_for_each(|(_, name, value)| visit_value(value, &name, visit))
}

/// The members of an object with this name: the key, the whole name and the value of each.
fn named_members<'a>(
    object: &'a Object,
    name: &str,
) -> impl Iterator<Item = (&'a str, Cow<'a, str>, &'a Value)> {
    object.iter().filter(|(key, _)| name.len() + key.len() <= NAME_BYTES_MAX).map(
        move |(key, value)| {
            let last = Segment::written(key);
            (&**key, if name.is_empty() { last } else { [name, ".", &last].concat().into() }, value)
        },
    )
}

fn visit_value(value: &Value, name: &str, visit: Visitor<'_>) -> ControlFlow<()> {
    match value {
        Value::Object(object) => visit_members(object, name, visit),
        Value::Array(items) if items.len() > ARRAY_ITEMS_MAX => ControlFlow::Continue(()),
        Value::Array(items) => items
            .iter()
            .enumerate()
            .try_for_each(|(place, item)| visit_value(item, &format!("{name}[{place}]"), visit)),
        value if is_reading(value) => visit(name, value),
        Value::Null | Value::Bool(_) | Value::Integer(_) | Value::Decimal(_) | Value::Text(_) => {
            ControlFlow::Continue(())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::query::Path;
    use crate::testing::object;

    #[test]
    fn every_reading_of_a_body_is_found_under_the_name_that_it_is_visited_with() {
        let body = Value::Object(object("{t:21.5,cells:[{v:3},{v:4}],on:true,n:null,a b:{c:x}}"));
        let mut names = Vec::new();
        visit(&body, &mut |name, value| {
            let path = Path::parse(name).expect(name);
            assert_eq!(find(&body, &path.segments), Some(value), "{name}");
            assert_eq!(written(&path.segments), name);
            names.push(name.to_owned());
            ControlFlow::Continue(())
        });
        assert_eq!(names, ["[[a b]].c", "cells[0].v", "cells[1].v", "on", "t"]);
    }

    #[test]
    fn a_body_with_very_many_readings_is_left_when_there_are_enough() {
        let many = Value::Array(vec![Value::Array(vec![Value::Integer(0); 128]); 128]);
        let long = "x".repeat(NAME_BYTES_MAX + 1);
        let body = Value::Object([("a".to_owned(), many.clone()), (long, many)].into());
        let mut count = 0;
        visit(&body, &mut |_, _| {
            count += 1;
            if count < 1_000 { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        });
        assert_eq!(count, 1_000);
    }

    #[test]
    fn an_array_of_over_128_elements_gives_no_readings() {
        for (length, expected) in [(128, 129), (129, 1)] {
            let body = format!("{{a:[{}],t:1}}", vec!["{v:1}"; length].join(","));
            let (body, mut count) = (Value::Object(object(&body)), 0);
            visit(&body, &mut |_, _| {
                count += 1;
                ControlFlow::Continue(())
            });
            let first = find(&body, &Path::parse("a[0].v").expect("a name").segments);
            assert_eq!((count, first.is_some()), (expected, length == 128));
        }
    }

    #[test]
    fn the_first_and_last_of_a_bucket_do_not_depend_on_the_order_of_arrival() {
        let (grid, mut buckets) = (Grid::new(10).expect("not zero"), Buckets::default());
        for (at, value) in [(36, 6), (9, 5), (10, 2), (3, 1), (35, 4)] {
            buckets.add(grid, LogTime::new(at), &Value::Integer(value));
        }
        let all = buckets.with_gaps(grid, &(LogTime::new(5)..LogTime::new(31)));
        let shown: Vec<_> = all.iter().map(|one| (one.start.get(), one.mean())).collect();
        assert_eq!(shown, [(0, Some(3.0)), (10, Some(2.0)), (20, None), (30, Some(5.0))]);
        assert_eq!(
            [&all[0].first, &all[0].last],
            [&Some(Value::Integer(1)), &Some(Value::Integer(5))]
        );
    }

    #[test]
    fn booleans_have_a_share_and_texts_have_no_mean() {
        let of = |value| Bucket::of(Grid::new(1).expect("not zero"), LogTime::new(0), &value);
        let mut bucket = of(Value::Text("open".to_owned()));
        assert_eq!((bucket.count, bucket.mean()), (1, None));
        for flag in [true, false, true, true] {
            bucket.merge(of(Value::Bool(flag)));
        }
        assert_eq!(bucket.mean(), Some(0.75));
    }

    #[test]
    fn of_readings_with_one_time_the_later_arrival_is_the_last() {
        let (grid, at) = (Grid::new(10).expect("not zero"), LogTime::new(3));
        let [mut buckets, later] = [1, 2].map(|value| {
            let mut buckets = Buckets::default();
            buckets.add(grid, at, &Value::Integer(value));
            buckets
        });
        buckets.extend(later.into_vec());
        let all = buckets.with_gaps(grid, &(at..LogTime::new(10)));
        let all: Vec<_> = all.into_iter().map(|it| (it.count, it.first, it.last)).collect();
        assert_eq!(all, [(2, Some(Value::Integer(1)), Some(Value::Integer(2)))]);
        assert_eq!((grid.every_ms(), Grid::new(0)), (10, None));
    }

    #[test]
    fn a_reading_has_at_most_128_characters_and_its_name_256_bytes() {
        let count = |body: Value| {
            let mut count = 0;
            visit(&body, &mut |_, _| {
                count += 1;
                ControlFlow::Continue(())
            });
            count
        };
        let under = |key: &str, value| Value::Object([(key.to_owned(), value)].into());
        for (excess, expected) in [(0, 1), (1, 0)] {
            let digits = Decimal::new(&"1".repeat(128 + excess)).expect("a number");
            assert_eq!(count(under("a", Value::Decimal(digits))), expected);
            assert_eq!(count(under("a", Value::Text("ü".repeat(128 + excess)))), expected);
            let inner = under(&"b".repeat(254 + excess), Value::Bool(true));
            assert_eq!(count(under("aa", inner)), expected);
        }
    }

    #[test]
    fn only_numbers_that_a_double_has_exactly_are_treated_as_doubles() {
        let decimal = |text| Value::Decimal(Decimal::new(text).expect(text));
        assert_eq!(
            [1 << 53, (1 << 53) + 1].map(|it| is_double(&Value::Integer(it))),
            [true, false]
        );
        assert_eq!(
            ["0.5", "89490200001234567890"].map(|it| is_double(&decimal(it))),
            [true, false]
        );
        assert_eq!(
            [2.0, 2.5, 1e20].map(shortest),
            [Value::Integer(2), decimal("2.5"), decimal("1e20")]
        );
        assert_eq!([2.5, 2.55, 1e15].map(|it| scaled(it, 10.0)), [Some(25), None, None]);
    }
}
