//! Rollups: the statistics of a device's readings for each hour. They outlive the messages, and late samples merge into them.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

use minicbor::bytes::ByteVec;
use minicbor::data::Type;
use minicbor::{Decode, Decoder, Encode, Encoder};

pub use super::clock::{DAY_MS, HOUR_MS};
use super::import::name_hash;
use super::last_values::LastValues;
use super::omissions::{Cause, Omissions};
use super::samples::Sample;
use super::steps::{Area, Span};
use super::{Bucket, is_double, number, shortest, visit};
use crate::document::Value;
use crate::encoding::{Decoded, Encoded, Write};
use crate::ids::{LogTime, Offset};
use crate::query::Partial;

/// Names of one device with rollups in one day. Further names have only their last value there.
pub const NAMES_MAX: usize = 256;
/// The limit of those further names, of the names in a day that is read from messages, and of a list of latest values.
pub const READ_NAMES_MAX: usize = 4_096;
/// The reason why such a name lacks hours.
pub const TOO_MANY_NAMES: &str = "the day has too many names to keep the hours of all";
/// The memory of a name in a [`Day`], without its text and its hours.
pub(super) const NAME_BYTES: usize = 96;
/// The same in [`Admitted`].
const HASH_BYTES: usize = 24;
/// The memory of [`Hours`] with one hour, which takes a whole node of the map, and of each further hour.
const FIRST_HOUR_BYTES: usize = 1_536;
const HOUR_BYTES: usize = 192;

/// The stored rollups of one device and one day in UTC.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct Day {
    /// It has the day's samples of all messages before this offset.
    #[n(0)]
    pub until: Offset,
    /// Whether some names had no room.
    #[n(1)]
    pub has_others: bool,
    /// The encoded total and [`Hours`] of each name, so that a chart decodes only its own.
    #[cbor(n(2), with = "front_coded")]
    names: BTreeMap<String, ByteVec>,
    /// Set if it may have dropped names that other parts of the day have. Then only its own names can be complete.
    #[n(3)]
    is_exclusive: Option<bool>,
    /// For the names that were corrected: a bit for each hour that replaces those of the day's earlier parts.
    #[n(4)]
    replaced: Option<BTreeMap<String, u32>>,
    /// Never empty. A replaced hour loses those of its earlier corrections.
    #[n(5)]
    pub omitted: Option<Omissions>,
    /// Of the names that had no room.
    #[n(6)]
    pub others: Option<LastValues>,
}

/// The names that have room in one day, as hashes.
#[derive(Debug, Default)]
pub struct Admitted(BTreeSet<u64>);

/// Collects the samples of one day that are not in its stored rollups yet.
#[derive(Debug)]
pub struct OpenDay {
    admitted: Admitted,
    has_others: bool,
    added: BTreeMap<String, Hours>,
    others: Option<LastValues>,
    bytes: usize,
}

/// The hours of one day that have readings of one name.
#[derive(Debug, Clone, Default, PartialEq, Encode, Decode)]
#[cbor(transparent)]
pub struct Hours(#[n(0)] BTreeMap<u8, Hour>);

#[derive(Debug, Clone, PartialEq, Encode, Decode)]
struct Hour {
    #[n(0)]
    count: u64,
    /// How many of the readings are not numbers.
    #[n(1)]
    texts: u64,
    #[n(2)]
    sum: Number,
    #[n(3)]
    least: Number,
    #[n(4)]
    greatest: Number,
    /// Milliseconds since the start of the hour.
    #[n(5)]
    first_ms: u32,
    #[n(6)]
    last_ms: u32,
    #[n(7)]
    first: Edge,
    #[n(8)]
    last: Edge,
    /// The integral of the steps from the first reading to the last. Absent if it is unknown, or if the other fields tell it.
    #[n(9)]
    integral: Option<Number>,
}

/// The number of an hour in its day.
fn hour_of(time: LogTime) -> u8 {
    (time.get() % DAY_MS / HOUR_MS) as u8
}

impl Hour {
    /// Whether the first value holds until the last reading.
    fn is_flat(&self) -> bool {
        self.count <= 2 || self.least == self.greatest
    }

    fn span(&self) -> Option<Span> {
        let (first_ms, last_ms) = (u64::from(self.first_ms), u64::from(self.last_ms));
        let integral = if self.is_flat() {
            Area::of(self.first.number()?, last_ms - first_ms).integral
        } else {
            self.integral?.0
        };
        (self.texts == 0).then_some(Span { first_ms, last_ms, last: self.last.number()?, integral })
    }
}

impl Day {
    /// A part that replaces the hours of a name in a period of its day, also with nothing.
    pub fn replacing(
        name: &str,
        numbers: std::ops::Range<u8>,
        hours: Hours,
        until: Offset,
    ) -> Self {
        let bits = numbers.map(|number| 1 << number).sum();
        let mut day =
            Self { until, replaced: Some([(name.to_owned(), bits)].into()), ..Self::default() };
        if !hours.0.is_empty() {
            day.merge(name, hours);
        }
        day
    }

    /// Whether corrections have left nothing of it.
    pub fn is_deleted(&self) -> bool {
        self.replaced.is_some()
            && self.names.is_empty()
            && !self.has_others
            && self.omitted.is_none()
    }

    pub fn omit(&mut self, more: Omissions) {
        if !more.is_empty() {
            self.omitted.get_or_insert_default().merge(more);
        }
    }

    fn retain_omitted(&mut self, is_kept: impl Fn(&str, u8, &Cause) -> bool) {
        let mut all = self.omitted.take().unwrap_or_default();
        all.retain(|name, times, cause| is_kept(name, hour_of(times.start), cause));
        self.omitted = Some(all).filter(|it| !it.is_empty());
    }

    /// `None`: the day has no rollups of this name.
    pub fn hours(&self, name: &str) -> Option<Hours> {
        let mut decoder = Decoder::new(self.names.get(name)?);
        decoder.skip().and_then(|()| decoder.decode()).ok()
    }

    /// The same as one long hour from midnight, for buckets that contain the whole day.
    pub fn total(&self, name: &str) -> Option<Hours> {
        minicbor::decode(self.names.get(name)?).ok()
    }

    /// The time and the value of the last reading of a name, even if it had no room.
    pub fn last(&self, name: &str, midnight: LogTime) -> Option<(LogTime, Value)> {
        let own = self.total(name).and_then(|total| total.last(midnight));
        let other = self.others.as_ref().and_then(|others| others.get(name));
        own.into_iter().chain(other).max_by_key(|(at, _)| *at)
    }

    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.names.keys().map(String::as_str)
    }

    pub fn admitted(&self) -> Admitted {
        Admitted(self.names().map(name_hash).collect())
    }

    /// An estimate of its memory.
    pub fn bytes(&self) -> usize {
        let names = self.names.iter().map(|(name, hours)| NAME_BYTES + name.len() + hours.len());
        let omitted = self.omitted.iter().map(Omissions::bytes);
        names.chain(omitted).chain(self.others.iter().map(LastValues::bytes)).sum()
    }

    /// Drops the rollups of all other names.
    pub fn retain(&mut self, is_wanted: impl Fn(&str) -> bool) {
        self.names.retain(|name, _| is_wanted(name));
        self.retain_omitted(|name, _, _| is_wanted(name));
    }

    /// Drops the hours before the one with this number, and the names that have no others.
    pub fn drop_before(&mut self, hour: u8) {
        let mut all = std::mem::take(self);
        (self.until, self.has_others, self.omitted) =
            (all.until, all.has_others, all.omitted.take());
        self.retain_omitted(|_, number, _| number >= hour);
        for name in all.names() {
            let later = all.hours(name).unwrap_or_default().0.split_off(&hour);
            if !later.is_empty() {
                self.merge(name, Hours(later));
            }
        }
    }

    /// Reserves the place of a name. `false`: the day has no room for it.
    pub fn admit(&mut self, name: &str) -> bool {
        self.admit_within(name, NAMES_MAX)
    }

    fn admit_within(&mut self, name: &str, names_max: usize) -> bool {
        let has_room = self.names.len() < names_max || self.names.contains_key(name);
        if has_room {
            self.names.entry(name.to_owned()).or_insert_with(|| Vec::new().into());
        }
        self.has_others |= !has_room;
        has_room
    }

    pub fn is_exclusive(&self) -> bool {
        self.is_exclusive.is_some()
    }

    /// Notes that its names were chosen without knowing those of the day's other parts.
    pub fn exclude_others(&mut self) {
        self.is_exclusive = self.has_others.then_some(true);
    }

    /// Adds the same day as later messages have it. It drops the names that may be incomplete.
    pub fn absorb(&mut self, later: Self) {
        self.absorb_within(later, NAMES_MAX);
    }

    /// The same for a reader, which has room for more names.
    pub fn absorb_within(&mut self, mut later: Self, names_max: usize) {
        for (name, bits) in later.replaced.take().into_iter().flatten() {
            let is_replaced = |number: u8| bits & (1 << number) != 0;
            self.retain_omitted(|it, at, cause| {
                !(it == name && is_replaced(at) && cause.is_correction)
            });
            if let Some(others) = &mut self.others
                && others.get(&name).is_some_and(|(at, _)| is_replaced(hour_of(at)))
            {
                others.remove(&name);
            }
            if let Some(mut hours) = self.hours(&name) {
                hours.0.retain(|number, _| !is_replaced(*number));
                self.names.remove(&name);
                // A name that had no room must not get this place.
                if !hours.0.is_empty() || self.has_others {
                    self.merge(&name, hours);
                }
            }
            *self.replaced.get_or_insert_default().entry(name).or_default() |= bits;
        }
        self.omit(later.omitted.take().unwrap_or_default());
        if let Some(others) = later.others.take() {
            self.others.get_or_insert_default().merge(&others);
        }
        if self.is_exclusive() || later.is_exclusive() && self.has_others {
            later.names.retain(|name, _| self.names.contains_key(name));
        }
        if later.is_exclusive() {
            self.names.retain(|name, _| later.names.contains_key(name));
            self.is_exclusive = later.is_exclusive;
        }
        self.until = self.until.max(later.until);
        self.has_others |= later.has_others;
        if self.names.is_empty() {
            self.names = later.names;
            return;
        }
        for name in later.names() {
            if !self.admit_within(name, names_max) {
                self.exclude_others();
            } else if let Some(hours) = later.hours(name) {
                self.merge(name, hours);
            }
        }
    }

    /// Adds the readings of later messages, under a name that was admitted.
    pub fn merge(&mut self, name: &str, later: Hours) {
        let mut hours = self.hours(name).unwrap_or_default();
        later.0.into_iter().for_each(|(number, hour)| hours.merge(number, hour));
        let mut total = Hours::default();
        for (number, hour) in &hours.0 {
            let start_ms = u32::from(*number) * HOUR_MS as u32;
            let (first_ms, last_ms) = (start_ms + hour.first_ms, start_ms + hour.last_ms);
            total.merge(0, Hour { first_ms, last_ms, ..hour.clone() });
        }
        // It would depend on the hold.
        total.0.values_mut().for_each(|day| day.integral = None);
        let encoded = [total, hours].map(|it| minicbor::to_vec(it).expect("a vector takes all"));
        self.names.insert(name.to_owned(), encoded.concat().into());
    }
}

impl OpenDay {
    /// `admitted`: the names of the day's earlier samples.
    pub fn after(admitted: Admitted) -> Self {
        let bytes = FIRST_HOUR_BYTES + admitted.0.len() * HASH_BYTES;
        Self { admitted, has_others: false, added: BTreeMap::new(), others: None, bytes }
    }

    /// An estimate of its memory, without the texts among its readings: those are copies of the input.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns by how much [`Self::bytes`] has grown. Names that are not wanted take no room.
    pub fn add(&mut self, sample: &Sample, is_wanted: impl Fn(&str) -> bool) -> usize {
        self.add_within(sample, is_wanted, NAMES_MAX)
    }

    /// The same for a reader, which has room for more names.
    pub fn add_within(
        &mut self,
        sample: &Sample,
        is_wanted: impl Fn(&str) -> bool,
        names_max: usize,
    ) -> usize {
        let mut grown = 0;
        visit(&sample.values, &mut |name, value| {
            if let Some(hours) = self.added.get_mut(name) {
                let before = hours.0.len();
                hours.add(sample.time, value);
                grown += (hours.0.len() - before) * HOUR_BYTES;
                return ControlFlow::Continue(());
            }
            if !is_wanted(name) {
                return ControlFlow::Continue(());
            }
            let hash = name_hash(name);
            if self.admitted.0.len() < names_max && self.admitted.0.insert(hash) {
                grown += HASH_BYTES;
            }
            // A device can choose many names with one hash.
            if self.added.len() >= names_max || !self.admitted.0.contains(&hash) {
                self.has_others = true;
                grown += self.others.get_or_insert_default().add(name, sample.time, value);
            } else {
                self.added.entry(name.to_owned()).or_default().add(sample.time, value);
                grown += FIRST_HOUR_BYTES + name.len();
            }
            ControlFlow::Continue(())
        });
        self.bytes += grown;
        grown
    }

    /// The rollups of the added samples.
    pub fn close(self, until: Offset) -> Day {
        let mut day =
            Day { until, has_others: self.has_others, others: self.others, ..Day::default() };
        for (name, hours) in self.added {
            day.merge(&name, hours);
        }
        day
    }
}

/// Front coding: a name does not repeat a long prefix of the one before. A body has the key of an array once, and each of its
/// elements has a name that begins with that key.
pub(super) mod front_coded {
    use super::{BTreeMap, ByteVec, Decoded, Decoder, Encoded, Encoder, Type, Write};

    /// Shorter prefixes are left to the compression of the file.
    const PREFIX_BYTES_MIN: usize = 16;

    pub(in crate::readings) fn encode<C, W: Write>(
        names: &BTreeMap<String, ByteVec>,
        encoder: &mut Encoder<W>,
        _: &mut C,
    ) -> Encoded<W> {
        encoder.map(names.len() as u64)?;
        let mut former = "";
        for (name, hours) in names {
            let pairs = former.bytes().zip(name.bytes());
            let mut shared = pairs.take_while(|(one, other)| one == other).count();
            while !name.is_char_boundary(shared) {
                shared -= 1;
            }
            if shared < PREFIX_BYTES_MIN {
                encoder.str(name)?;
            } else {
                encoder.array(2)?.u32(shared as u32)?.str(&name[shared..])?;
            }
            encoder.bytes(hours)?;
            former = name.as_str();
        }
        Ok(())
    }

    pub(in crate::readings) fn decode<C>(
        decoder: &mut Decoder<'_>,
        _: &mut C,
    ) -> Decoded<BTreeMap<String, ByteVec>> {
        let invalid = || minicbor::decode::Error::message("invalid names of rollups");
        let mut names = BTreeMap::<String, ByteVec>::new();
        for _ in 0..decoder.map()?.ok_or_else(invalid)? {
            let name = if decoder.datatype()? == Type::Array {
                let (shared, rest): (u32, &str) = decoder.decode()?;
                let former = names.keys().next_back();
                let prefix = former.and_then(|former| former.get(..shared as usize));
                [prefix.ok_or_else(invalid)?, rest].concat()
            } else {
                decoder.str()?.to_owned()
            };
            names.insert(name, decoder.bytes()?.to_vec().into());
        }
        Ok(names)
    }
}

impl Hours {
    pub fn add(&mut self, time: LogTime, value: &Value) {
        let (number, ms) = (number(value), (time.get() % HOUR_MS) as u32);
        let edge = match number.filter(|_| is_double(value)) {
            Some(number) => Edge::Number(Number(number)),
            None => Edge::Other(value.clone()),
        };
        let (texts, number) = (u64::from(number.is_none()), Number(number.unwrap_or(0.0)));
        let (first, last) = (edge.clone(), edge);
        let hour = Hour {
            count: 1,
            texts,
            sum: number,
            least: number,
            greatest: number,
            first_ms: ms,
            last_ms: ms,
            first,
            last,
            integral: None,
        };
        self.merge(hour_of(time), hour);
    }

    /// The time and the value of the last reading. `day`: the day's midnight.
    pub fn last(mut self, day: LogTime) -> Option<(LogTime, Value)> {
        let (number, hour) = self.0.pop_last()?;
        let ms = u64::from(number) * HOUR_MS + u64::from(hour.last_ms);
        Some((day.plus_ms(ms), hour.last.value()))
    }

    fn merge(&mut self, number: u8, later: Hour) {
        let hour = match self.0.entry(number) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(place) => {
                place.insert(later);
                return;
            }
        };
        let area = hour.span().zip(later.span()).and_then(|(known, later)| known.joined(later));
        if hour.count == hour.texts {
            (hour.least, hour.greatest) = (later.least, later.greatest);
        } else if later.count > later.texts {
            hour.least.0 = hour.least.0.min(later.least.0);
            hour.greatest.0 = hour.greatest.0.max(later.greatest.0);
        }
        hour.count += later.count;
        hour.texts += later.texts;
        hour.sum.0 += later.sum.0;
        if later.first_ms < hour.first_ms {
            (hour.first_ms, hour.first) = (later.first_ms, later.first);
        }
        if later.last_ms >= hour.last_ms {
            (hour.last_ms, hour.last) = (later.last_ms, later.last);
        }
        hour.integral = area.filter(|_| !hour.is_flat()).map(|area| Number(area.integral));
    }

    /// The hours of a period, each with its [`Bucket::area`]. `day`: the day's midnight.
    pub fn with_areas(self, day: LogTime, times: &std::ops::Range<LogTime>) -> Vec<Bucket> {
        let spans: BTreeMap<_, _> = self.0.iter().map(|(at, it)| (*at, it.span())).collect();
        let mut all = self.buckets(day, times, |at| at);
        for hour in &mut all {
            let span = spans[&((hour.start.since_ms(day) / HOUR_MS) as u8)];
            hour.area = span.map(|it| Area { integral: it.integral, ms: it.last_ms - it.first_ms });
        }
        all
    }

    /// The hours from `from` until before `until`, merged into buckets that begin at `start(hour)`. `day`: the day's midnight.
    pub fn buckets(
        self,
        day: LogTime,
        times: &std::ops::Range<LogTime>,
        start: impl Fn(LogTime) -> LogTime,
    ) -> Vec<Bucket> {
        let hours = self
            .0
            .into_iter()
            .map(|(number, hour)| (day.plus_ms(u64::from(number) * HOUR_MS), hour));
        let hours: Vec<_> = hours.filter(|(at, _)| times.contains(at)).collect();
        let bucket = |hours: &[(LogTime, Hour)]| {
            let ((first_at, first), (last_at, last)) = (&hours[0], &hours[hours.len() - 1]);
            let mut bucket = Bucket {
                first: Some(first.first.value()),
                last: Some(last.last.value()),
                times: Some((
                    first_at.plus_ms(first.first_ms.into()),
                    last_at.plus_ms(last.last_ms.into()),
                )),
                ..Bucket::empty(start(*first_at))
            };
            for (_, hour) in hours {
                bucket.count += hour.count;
                if hour.count > hour.texts {
                    let (least, greatest) = (Some(hour.least.0), Some(hour.greatest.0));
                    bucket.numbers.merge(&Partial {
                        count: hour.count - hour.texts,
                        sum: hour.sum.0,
                        least,
                        greatest,
                    });
                }
            }
            bucket
        };
        hours.chunk_by(|one, next| start(one.0) == start(next.0)).map(bucket).collect()
    }
}

/// The first or last reading of an hour.
#[derive(Debug, Clone, PartialEq)]
enum Edge {
    Number(Number),
    Other(Value),
}

impl Edge {
    fn number(&self) -> Option<f64> {
        match self {
            Self::Number(found) => Some(found.0),
            Self::Other(value) => number(value),
        }
    }

    fn value(&self) -> Value {
        match self {
            Self::Number(number) => shortest(number.0),
            Self::Other(value) => value.clone(),
        }
    }
}

impl<C> Encode<C> for Edge {
    fn encode<W: Write>(&self, encoder: &mut Encoder<W>, context: &mut C) -> Encoded<W> {
        match self {
            Self::Number(number) => number.encode(encoder, context),
            Self::Other(value) => (value,).encode(encoder, context),
        }
    }
}

impl<'b, C> Decode<'b, C> for Edge {
    fn decode(decoder: &mut Decoder<'b>, context: &mut C) -> Decoded<Self> {
        if decoder.datatype()? == Type::Array {
            return <(Value,)>::decode(decoder, context).map(|(value,)| Self::Other(value));
        }
        Number::decode(decoder, context).map(Self::Number)
    }
}

/// A double. Most readings have few digits, so they are stored as an integer: the digits, then two bits for the scale.
#[derive(Debug, Clone, Copy, PartialEq)]
struct Number(f64);

const SCALES: [f64; 4] = [1.0, 10.0, 100.0, 1_000.0];

impl<C> Encode<C> for Number {
    fn encode<W: Write>(&self, encoder: &mut Encoder<W>, _: &mut C) -> Encoded<W> {
        let scaled = SCALES.into_iter().zip(0..).find_map(|(scale, place)| {
            super::scaled(self.0, scale).map(|digits| digits * 4 + place)
        });
        match scaled {
            Some(scaled) => encoder.i64(scaled)?.ok(),
            None => encoder.f64(self.0)?.ok(),
        }
    }
}

impl<'b, C> Decode<'b, C> for Number {
    #[expect(clippy::cast_precision_loss, reason = "the digits came from a double")]
    fn decode(decoder: &mut Decoder<'b>, _: &mut C) -> Decoded<Self> {
        if decoder.datatype()? == Type::F64 {
            return decoder.f64().map(Self);
        }
        let scaled = decoder.i64()?;
        Ok(Self(scaled.div_euclid(4) as f64 / SCALES[scaled.rem_euclid(4) as usize]))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::readings::samples::{TimeDetail, TimeSource};
    use crate::readings::{Buckets, Grid};
    use crate::testing::object;

    fn value() -> impl Strategy<Value = Value> {
        prop_oneof![
            6 => (-4_000..4_000).prop_map(|eighths| shortest(f64::from(eighths) / 8.0)),
            1 => any::<bool>().prop_map(Value::Bool),
            1 => prop::sample::select(&["open", "0.50"][..]).prop_map(|text| Value::Text(text.into())),
        ]
    }

    proptest! {
        #[test]
        fn names_are_stored_without_their_common_prefix(
            prefix in "[xä]{0,200}", rests in prop::collection::vec("[äöx]{0,3}", 0..40),
        ) {
            let mut day = Day::default();
            for rest in &rests {
                day.merge(&format!("{prefix}{rest}"), Hours::default());
            }
            let bytes = minicbor::to_vec(&day).expect("a vector takes all");
            prop_assert!(bytes.len() <= 16 + prefix.len() + 32 * rests.len());
            prop_assert_eq!(minicbor::decode::<Day>(&bytes).expect("it was encoded"), day);
        }

        #[test]
        fn rollups_that_grow_in_any_order_are_the_buckets_of_their_samples(
            parts in prop::collection::vec(prop::collection::vec((0_u64..24, value()), 0..9), 1..5),
            hours in 1_u64..4,
        ) {
            let grid = Grid::new(hours * HOUR_MS).expect("not zero");
            let (mut day, mut expected) = (Day::default(), Buckets::default());
            for part in parts {
                let mut later = Hours::default();
                for (quarter, value) in part {
                    let time = LogTime::new(quarter * HOUR_MS / 4);
                    later.add(time, &value);
                    expected.add(grid, time, &value);
                }
                day.merge("t", later);
            }
            let times = LogTime::default()..LogTime::new(DAY_MS);
            let found = day.hours("t").expect("merged").buckets(times.start, &times, |at| grid.start(at));
            prop_assert_eq!(found, expected.into_vec());
        }
    }

    #[test]
    fn a_new_name_in_every_message_does_not_grow_a_day_without_end() {
        let mut day = Day::default();
        let admitted = (0..1_000).filter(|number| day.admit(&format!("t{number}"))).count();
        assert!(admitted == NAMES_MAX && day.admit("t0"));
        assert_eq!((day.names().count(), day.has_others), (NAMES_MAX, true));
    }

    fn sample(ms: u64, values: &str) -> Sample {
        let (time, values) = (LogTime::new(ms), Value::Object(object(values)));
        Sample {
            time,
            source: TimeSource::Body,
            detail: TimeDetail::default(),
            claimed: None,
            stated: None,
            values,
            is_duplicate: false,
            is_rest: false,
            tags: None,
        }
    }

    fn day_of(samples: &[(u64, &str)], until: u64) -> Day {
        let mut open = OpenDay::after(Admitted::default());
        for (ms, values) in samples {
            open.add(&sample(*ms, values), |_| true);
        }
        open.close(Offset::new(until))
    }

    /// A day with 255 names.
    fn almost_full() -> Day {
        let members: Vec<_> = (0..255).map(|number| format!("t{number}:1")).collect();
        day_of(&[(0, &format!("{{{}}}", members.join(",")))], 1)
    }

    #[test]
    fn the_total_of_a_day_is_the_bucket_of_all_its_hours() {
        let samples = [(93_600_007, "{t:5}"), (93_600_009, "{t:1}"), (172_799_999, "{t:3}")];
        let (day, grid) = (day_of(&samples, 1), Grid::new(86_400_000).expect("not zero"));
        let mut expected = Buckets::default();
        for (ms, values) in samples {
            expected.add(grid, LogTime::new(ms), &object(values)["t"]);
        }
        let times = LogTime::new(86_400_000)..LogTime::new(172_800_000);
        for hours in [day.total("t"), day.hours("t")] {
            let found =
                hours.expect("it was sent").buckets(times.start, &times, |at| grid.start(at));
            assert_eq!(found, expected.clone().into_vec());
        }
        assert_eq!(day.total("u"), None);
    }

    #[test]
    fn early_hours_are_dropped_with_the_names_that_have_no_others() {
        let mut day = day_of(&[(7_199_999, "{a:1,b:2}"), (7_200_000, "{b:3}")], 9);
        day.drop_before(2);
        assert_eq!(day, day_of(&[(7_200_000, "{b:3}")], 9));
    }

    #[test]
    fn the_estimates_of_memory_count_each_name_and_each_hour() {
        let stored = day_of(&[(0, "{old:1,two:2}")], 1);
        assert_eq!(stored.bytes(), 2 * (96 + 3 + stored.names["old"].len()));
        let mut open = OpenDay::after(stored.admitted());
        assert_eq!(open.bytes(), 1_536 + 2 * 24);
        for (ms, values, grown) in [
            (0, "{old:1}", 1_536 + 3),
            (1, "{old:2,unwanted:1}", 0),
            (HOUR_MS, "{old:3}", 192),
            (HOUR_MS, "{fresh:1}", 24 + 1_536 + 5),
        ] {
            let before = open.bytes();
            assert_eq!(open.add(&sample(ms, values), |name| name != "unwanted"), grown, "{values}");
            assert_eq!(open.bytes(), before + grown);
        }
    }

    #[test]
    fn later_samples_get_only_the_room_that_the_stored_names_have_left() {
        let mut open = OpenDay::after(almost_full().admitted());
        open.add(&sample(0, "{a:1,b:1,t7:1}"), |_| true);
        let mut expected = Day { has_others: true, ..day_of(&[(0, "{a:1,t7:1}")], 5) };
        expected.others.get_or_insert_default().add("b", LogTime::new(0), &object("{b:1}")["b"]);
        assert_eq!(open.close(Offset::new(5)), expected);

        let mut day = almost_full();
        day.absorb(day_of(&[(0, "{a:1,b:1}")], 2));
        assert_eq!((day.hours("a").is_some(), day.hours("b")), (true, None));
        assert!(day.has_others && day.is_exclusive());
    }

    #[test]
    fn the_parts_of_a_day_keep_only_the_names_that_are_complete_in_both() {
        // Whether a part has dropped names, and whether it chose them alone.
        let (whole, cut, alone) = ((false, true), (true, false), (true, true));
        let part = |values, until, (has_others, is_alone)| {
            let mut day = Day { has_others, ..day_of(&[(0, values)], until) };
            if is_alone {
                day.exclude_others();
            }
            day
        };
        for (earlier, later, names, flags) in [
            (whole, whole, "abc", (false, false)),
            (cut, whole, "abc", (true, false)),
            (whole, cut, "abc", (true, false)),
            (alone, whole, "ab", (true, true)),
            (whole, alone, "bc", (true, true)),
            (cut, alone, "b", (true, true)),
        ] {
            let mut day = part("{a:1,b:2}", 1, earlier);
            day.absorb(part("{b:3,c:4}", 2, later));
            assert_eq!(day.names().collect::<String>(), names);
            assert_eq!((day.until.get(), (day.has_others, day.is_exclusive())), (2, flags));
            assert_eq!(day.hours("b"), day_of(&[(0, "{b:2}"), (0, "{b:3}")], 2).hours("b"));
        }
    }

    #[test]
    fn a_common_prefix_is_left_out_from_16_bytes_on() {
        for (length, expected) in [(15, 2), (16, 1), (17, 1)] {
            let prefix = "x".repeat(length);
            let day = day_of(&[(0, &format!("{{{prefix}a:1,{prefix}b:1}}"))], 1);
            let bytes = minicbor::to_vec(day).expect("a vector takes all");
            assert_eq!(String::from_utf8_lossy(&bytes).matches(&prefix).count(), expected);
        }
    }
}
