//! Step readings: a value holds until the next one, so their mean is weighted by time (decision 120).
//!
//! Storage knows no types. It gives the area within parts of at most an hour, and [`held`] bridges the time between the parts.

use std::ops::Range;

use minicbor::{Decode, Encode};

use super::{Bucket, Buckets, Grid, number};
use crate::document::Value;
use crate::ids::LogTime;
use crate::query::Partial;

/// The integral of a step reading over the time in which it had a number.
#[derive(Debug, Clone, Copy, Default, PartialEq, Encode, Decode)]
pub struct Area {
    /// In the reading's unit times milliseconds.
    #[n(0)]
    pub integral: f64,
    #[n(1)]
    pub ms: u64,
}

/// Numbers in sequence, with the integral between the first and the last.
#[derive(Debug, Clone, Copy)]
pub(super) struct Span {
    pub(super) first_ms: u64,
    pub(super) last_ms: u64,
    pub(super) last: f64,
    pub(super) integral: f64,
}

impl Area {
    #[expect(clippy::cast_precision_loss, reason = "a double has all times exactly")]
    pub fn of(value: f64, ms: u64) -> Self {
        Self { integral: value * ms as f64, ms }
    }

    /// The area of numbers that are sorted by time.
    pub fn under(points: impl Iterator<Item = (LogTime, f64)> + Clone) -> Self {
        let steps = points.clone().zip(points.skip(1));
        steps.map(|((from, value), (until, _))| Self::of(value, until.since_ms(from))).sum()
    }

    /// `None`: no time has passed.
    pub fn mean(self) -> Option<f64> {
        #[expect(clippy::cast_precision_loss, reason = "a double has all times exactly")]
        (self.ms > 0).then(|| self.integral / self.ms as f64)
    }
}

impl std::iter::Sum for Area {
    fn sum<I: Iterator<Item = Self>>(all: I) -> Self {
        all.fold(Self::default(), |sum, it| Self {
            integral: sum.integral + it.integral,
            ms: sum.ms + it.ms,
        })
    }
}

impl Span {
    /// The area of both, and of the time between them. `None`: they overlap.
    pub(super) fn joined(self, later_arrival: Self) -> Option<Area> {
        let is_late = later_arrival.last_ms < self.first_ms;
        let (one, next) = if is_late { (later_arrival, self) } else { (self, later_arrival) };
        let between = Area::of(one.last, next.first_ms.checked_sub(one.last_ms)?);
        let integral = one.integral + between.integral + next.integral;
        Some(Area { integral, ms: next.last_ms - one.first_ms })
    }
}

/// Whether only its single readings can tell the area of a part.
pub fn lacks_area(part: &Bucket) -> bool {
    let is_long = part.times.is_some_and(|(first, last)| first < last);
    part.area.is_none() && part.numbers.count > 0 && is_long
}

/// The buckets of a period. Each begins with the value that holds then, and has its [`Bucket::area`].
///
/// `parts` have readings, ascend, and are each within one bucket. `before`: the last reading before the period.
pub fn held(
    before: Option<(LogTime, Value)>,
    parts: Vec<Bucket>,
    hold_ms: u64,
    grid: Grid,
    times: &Range<LogTime>,
) -> Buckets {
    let (mut all, mut last) = (Buckets::default(), before);
    let bridge = |all: &mut Buckets, last: Option<(LogTime, Value)>, until: LogTime| {
        let Some((at, value)) = last else { return };
        let Some(number) = number(&value) else { return };
        let (mut from, until) = (at.max(times.start), until.min(at.plus_ms(hold_ms)));
        while from < until {
            let start = grid.start(from);
            let end = until.min(start.plus_ms(grid.every_ms()));
            let bridged = Bucket {
                numbers: Partial {
                    least: Some(number),
                    greatest: Some(number),
                    ..Partial::default()
                },
                first: Some(value.clone()),
                last: Some(value.clone()),
                area: Some(Area::of(number, end.since_ms(from))),
                ..Bucket::empty(start)
            };
            append(all, bridged);
            from = end;
        }
    };
    for mut part in parts {
        let Some((first_at, last_at)) = part.times else { continue };
        bridge(&mut all, last, first_at);
        last = Some(last_at).zip(part.last.clone());
        if lacks_area(&part) {
            part.area = part.mean().map(|mean| Area::of(mean, last_at.since_ms(first_at)));
            part.is_estimate = true;
        }
        append(&mut all, Bucket { start: grid.start(first_at), ..part });
    }
    bridge(&mut all, last, times.end);
    all
}

fn append(all: &mut Buckets, later: Bucket) {
    let bucket = all.0.entry(later.start).or_insert_with(|| Bucket::empty(later.start));
    let area = bucket.area.into_iter().chain(later.area).sum();
    let first = bucket.first.clone().or_else(|| later.first.clone());
    bucket.merge(later);
    (bucket.area, bucket.first) = (Some(area), first);
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::readings::rollup::{Day, HOUR_MS, Hours};

    const MINUTE_MS: u64 = 60_000;

    fn grid(minutes: u64) -> Grid {
        Grid::new(minutes * MINUTE_MS).expect("not zero").with_areas()
    }

    fn at(minute: u64) -> LogTime {
        LogTime::new(minute * MINUTE_MS)
    }

    fn parts(readings: &[(u64, Value)], minutes: u64) -> Vec<Bucket> {
        let mut all = Buckets::default();
        for (minute, value) in readings {
            all.add(grid(minutes), at(*minute), value);
        }
        all.into_vec()
    }

    fn means(all: Buckets, times: &Range<LogTime>) -> Vec<Option<f64>> {
        all.with_gaps(grid(60), times).iter().map(Bucket::mean).collect()
    }

    #[test]
    fn a_value_holds_from_before_the_period_until_the_next_a_text_or_the_end_of_its_hold() {
        let [on, off, text] = [Value::Integer(2_000), Value::Integer(0), Value::Text("?".into())];
        let readings = [(90, on.clone()), (96, off.clone()), (330, on), (375, text)];
        let times = at(60)..at(480);
        let all = held(Some((at(5), off)), parts(&readings, 60), 2 * HOUR_MS, grid(60), &times);
        let first = &all.clone().into_vec()[0];
        assert_eq!((first.count, &first.first), (2, &Some(Value::Integer(0))));
        let [zero, full] = [Some(0.0), Some(2_000.0)];
        assert_eq!(means(all, &times), [Some(200.0), zero, zero, None, full, full, None]);
    }

    #[test]
    fn a_part_without_an_area_has_the_mean_of_its_samples_and_says_so() {
        let readings = [(0, 1), (30, 2), (10, 6)].map(|(at, it)| (at, Value::Integer(it)));
        let all = held(None, parts(&readings, 60), HOUR_MS, grid(60), &(at(0)..at(30))).into_vec();
        assert_eq!((all[0].mean(), all[0].is_estimate), (Some(3.0), true));
    }

    proptest! {
        #[test]
        fn buckets_and_rollups_have_the_mean_of_each_minute(
            values in prop::collection::btree_map(0..600_u64, 0..4_i64, 1..60),
            chunk in 1..9_usize,
        ) {
            let readings: Vec<_> = values.iter().map(|(at, it)| (*at, Value::Integer(*it))).collect();
            let mut day = Day::default();
            for some in readings.chunks(chunk) {
                let mut hours = Hours::default();
                for (minute, value) in some.iter().rev() {
                    hours.add(at(*minute), value);
                }
                day.merge("p", hours);
            }
            let of_minute = |minute: u64| {
                let (since, value) = values.range(..=minute).next_back()?;
                (minute - since < 90).then_some(f64::from(*value as i32))
            };
            let expected: Vec<_> = (0..10).map(|hour| {
                (hour * 60..hour * 60 + 60).filter_map(of_minute).map(|it| Area::of(it, MINUTE_MS)).sum::<Area>().mean()
            }).collect();
            let times = at(0)..at(600);
            let rolled = day.hours("p").expect("merged").with_areas(at(0), &times);
            for parts in [rolled, parts(&readings, 60), parts(&readings, 5)] {
                prop_assert_eq!(&means(held(None, parts, 90 * MINUTE_MS, grid(60), &times), &times), &expected);
            }
        }
    }
}
