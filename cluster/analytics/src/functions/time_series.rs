//! Aggregates of values with their times, as `TimescaleDB` and its Toolkit have them.
//!
//! `time_weight` and `counter_agg` return a summary, from which other functions read. Here a summary is an array of floats.

use super::{Call, Kind, Registry};
use crate::error::{Error, INVALID_PARAMETER, Result};
use crate::values::Type::{Any, Element, Float8, Int8, Text, Timestamp, Timestamptz};
use crate::values::{Datum, Type, float};

const SUMMARY: Type = Type::Array(&Float8);

pub(super) fn register(all: &mut Registry) {
    all.add("first", &[Element, Any], Element, |a| Ok(timed(a).min_by(by_time).map(value)))
        .kind(Kind::Aggregate)
        .accepts_null();
    all.add("last", &[Element, Any], Element, |a| Ok(timed(a).max_by(by_time).map(value)))
        .kind(Kind::Aggregate)
        .accepts_null();

    all.add("time_weight", &[Text, Timestamptz, Float8], SUMMARY, time_weight)
        .kind(Kind::Aggregate);
    let weights = |a: &Call<'_>| summary::<2>(a, "time_weight");
    all.add("integral", &[SUMMARY], Float8, move |a| weights(a).map(|[integral, _]| integral));
    all.add("average", &[SUMMARY], Float8, move |a| {
        weights(a).map(|[integral, seconds]| per_second(integral, seconds))
    });

    all.add("counter_agg", &[Timestamptz, Float8], SUMMARY, |a| Ok(counter(a)))
        .kind(Kind::Aggregate);
    let counted = |a: &Call<'_>| summary::<3>(a, "counter_agg");
    all.add("delta", &[SUMMARY], Float8, move |a| counted(a).map(|[increase, ..]| increase));
    all.add("rate", &[SUMMARY], Float8, move |a| {
        counted(a).map(|[increase, seconds, _]| per_second(increase, seconds))
    });
    all.add("num_resets", &[SUMMARY], Int8, move |a| counted(a).map(|[.., resets]| resets as i64));

    for time in [Timestamp, Timestamptz] {
        all.add("#interpolate", &[time, time, Float8, time, Float8], Float8, |a| {
            let (at, from, until) = (a[0].int(), a[1].int(), a[3].int());
            let share = seconds(at - from) / seconds(until - from);
            Ok((at >= from).then(|| a[2].float() + (a[4].float() - a[2].float()) * share))
        });
    }
}

/// The sort key of a time, and its value.
type Timed<'a> = (Vec<u8>, &'a Datum);

/// A row without a time does not count, but one without a value does.
fn timed<'a>(a: &Call<'a>) -> impl Iterator<Item = Timed<'a>> + use<'a> {
    let (of, rows) = (a.types[1], a.values[1].array().iter().zip(a.values[0].array()));
    rows.filter(|(time, _)| !time.is_null()).map(move |(time, value)| (of.key(time), value))
}

fn by_time(one: &Timed<'_>, other: &Timed<'_>) -> std::cmp::Ordering {
    one.0.cmp(&other.0)
}

fn value((_, value): Timed<'_>) -> Datum {
    value.clone()
}

fn seconds(micros: i64) -> f64 {
    float::of_integer(micros, Float8) / 1e6
}

fn per_second(amount: f64, seconds: f64) -> Option<f64> {
    (seconds != 0.0).then(|| amount / seconds)
}

/// Sorted by time. Equal times are sorted by value, so that no result depends on the order of the rows.
fn points(times: &Datum, values: &Datum) -> Vec<(i64, f64)> {
    let points = times.array().iter().map(Datum::int).zip(values.array().iter().map(Datum::float));
    let mut points: Vec<_> = points.collect();
    points.sort_by_key(|(time, value)| (*time, float::rank(*value)));
    points
}

/// The seconds from the first point to the last. An aggregate has at least one row.
fn span(points: &[(i64, f64)]) -> f64 {
    seconds(points[points.len() - 1].0 - points[0].0)
}

/// The integral in value × seconds, and the seconds.
fn time_weight(a: &Call<'_>) -> Result<Datum> {
    let height: fn(f64, f64) -> f64 = match &a[0].array()[0].text().trim().to_lowercase()[..] {
        "linear" | "trapezoidal" => f64::midpoint,
        "locf" => |earlier, _| earlier,
        _ => {
            return Err(Error::new(
                INVALID_PARAMETER,
                "the method of time_weight is 'Linear' or 'LOCF'",
            ));
        }
    };
    let points = points(&a[1], &a[2]);
    let area = |pair: &[(i64, f64)]| height(pair[0].1, pair[1].1) * seconds(pair[1].0 - pair[0].0);
    let integral = points.windows(2).map(area).fold(0.0, |sum, area| sum + area);
    Ok([integral, span(&points)].into_iter().collect())
}

/// The increase, the seconds, and the number of resets. A value below the one before has counted up from zero.
fn counter(a: &Call<'_>) -> Datum {
    let mut points = points(&a[0], &a[1]);
    points.dedup_by_key(|(time, _)| *time);
    let (mut increase, mut resets) = (points[points.len() - 1].1 - points[0].1, 0.0);
    for pair in points.windows(2).filter(|pair| pair[1].1 < pair[0].1) {
        (increase, resets) = (increase + pair[0].1, resets + 1.0);
    }
    [increase, span(&points), resets].into_iter().collect()
}

fn summary<const N: usize>(a: &Call<'_>, aggregate: &str) -> Result<[f64; N]> {
    let numbers: Vec<_> =
        a[0].array().iter().filter_map(Datum::present).map(Datum::float).collect();
    numbers.try_into().map_err(|_| {
        Error::new(INVALID_PARAMETER, format!("this function needs the result of {aggregate}"))
    })
}
