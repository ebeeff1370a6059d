//! Divides time into buckets: PostgreSQL's `date_bin`, and `time_bucket` as `TimescaleDB` has it.
//!
//! A bucket begins when the clocks of its zone show a multiple of its width. So a day can have 23 or 25 hours, and a later
//! time is never in an earlier bucket.

use super::{Call, Registry};
use crate::error::{Error, INVALID_PARAMETER, NOT_SUPPORTED, Result};
use crate::values::Type::{Date, Text, Timestamp, Timestamptz};
use crate::values::datetime::{self, DAY, MILLENNIUM, civil, midnight};
use crate::values::{Datum, Interval, Type, Zone};

const INTERVAL: Type = Type::Interval;
/// The default origins of `time_bucket` and `date_bin`. Both are Mondays in January.
const BUCKET_ORIGIN: i64 = MILLENNIUM + 2 * DAY;
const BIN_ORIGIN: i64 = MILLENNIUM + 366 * DAY;

/// Reads the grid of a call from all arguments but the second, which is the time. `None`: the result is NULL.
pub(super) type GridOf = fn(&Call<'_>) -> Result<Option<Grid>>;

/// The starts of all buckets.
#[derive(Debug, Clone)]
pub(crate) struct Grid {
    width: Width,
    /// The local time at which one bucket begins. For months, only its year and month count.
    origin: i64,
    zone: Zone,
    is_zone_fixed: bool,
    offset: Option<Interval>,
}

#[derive(Debug, Clone, Copy)]
enum Width {
    Micros(i64),
    Months(i64),
}

pub(super) fn register(all: &mut Registry) {
    let mut add = |name, parameters: &[Type], grid: GridOf| {
        let start = move |a: &Call<'_>| match a[1].present() {
            Some(at) => grid(a)?.map(|grid| grid.start(at.int())).transpose(),
            None => Ok(None),
        };
        all.add(name, parameters, parameters[1], start).accepts_null().grid = Some(grid);
    };
    for of in [Timestamp, Timestamptz] {
        add("date_bin", &[INTERVAL, of], date_bin);
        add("date_bin", &[INTERVAL, of, of], date_bin);
        add("time_bucket", &[INTERVAL, of], time_bucket);
        add("time_bucket", &[INTERVAL, of, of], time_bucket);
        add("time_bucket", &[INTERVAL, of, INTERVAL], time_bucket);
    }
    for count in 3..=5 {
        let parameters = [INTERVAL, Timestamptz, Text, Timestamptz, INTERVAL];
        add("time_bucket", &parameters[..count], time_bucket);
    }
    for rest in [&[][..], &[Date], &[INTERVAL], &[Text]] {
        let parameters = [&[INTERVAL, Date][..], rest].concat();
        all.missing("time_bucket", &parameters, "cast the date to timestamp");
    }
}

/// Whether the width or the third argument is NULL.
fn lacks_argument(a: &Call<'_>) -> bool {
    a[0].is_null() || a.get(2).is_some_and(Datum::is_null)
}

/// The form without an origin is Drover's own. Its bins begin at midnight in the session's zone.
fn date_bin(a: &Call<'_>) -> Result<Option<Grid>> {
    if lacks_argument(a) {
        return Ok(None);
    }
    let Some(width @ Width::Micros(_)) = Width::of(a[0].interval()) else {
        let text = "a stride must be positive, without months or years: use date_trunc";
        return Err(Error::new(NOT_SUPPORTED, text));
    };
    let is_local = a.types[1..] == [Timestamptz];
    let zone = if is_local { a.context.zone.clone() } else { Zone::default() };
    Ok(Some(Grid::new(width, a.get(2).map_or(BIN_ORIGIN, Datum::int), zone, None)))
}

fn time_bucket(a: &Call<'_>) -> Result<Option<Grid>> {
    if lacks_argument(a) {
        return Ok(None);
    }
    let width = Width::of(a[0].interval()).ok_or_else(|| {
        let text =
            "the width of a bucket must be positive, and cannot mix months with days or hours";
        Error::new(INVALID_PARAMETER, text)
    })?;
    let given = |of: Type| {
        (2..a.types.len()).find(|place| a.types[*place] == of).and_then(|place| a[place].present())
    };
    let zone = given(Text).map(|name| Zone::of_value(name.text())).transpose()?.unwrap_or_default();
    let origin = given(a.types[1]).map_or(BUCKET_ORIGIN, |origin| zone.to_local(origin.int()));
    Ok(Some(Grid::new(width, origin, zone, given(INTERVAL).map(Datum::interval))))
}

impl Width {
    /// `None`: it is not positive, or it has both months and smaller units.
    fn of(width: Interval) -> Option<Self> {
        match width {
            Interval { months: 0, .. } => {
                i64::try_from(width.span()).ok().filter(|span| *span > 0).map(Self::Micros)
            }
            Interval { months: months @ 1.., days: 0, micros: 0 } => {
                Some(Self::Months(months.into()))
            }
            _ => None,
        }
    }
}

impl Grid {
    fn new(width: Width, origin: i64, zone: Zone, offset: Option<Interval>) -> Self {
        Self { width, origin, is_zone_fixed: zone.is_fixed(), zone, offset }
    }

    /// The start of the bucket that has this time.
    pub(crate) fn start(&self, at: i64) -> Result<i64> {
        let Some(offset) = self.offset else { return self.start_in_zone(at) };
        let start = self.start_in_zone(datetime::add(at, offset.negated()?, &self.zone)?)?;
        let start = datetime::add(start, offset, &self.zone)?;
        datetime::check(start).map(|()| start)
    }

    /// The end of the bucket that begins at `start`, or `start` if buckets may differ in length.
    pub(super) fn known_end(&self, start: i64) -> i64 {
        match (self.width, self.offset) {
            // A zone counts as fixed if it has not changed since 1970.
            (Width::Micros(width), None) if self.is_zone_fixed && start >= 0 => {
                start.saturating_add(width)
            }
            _ => start,
        }
    }

    /// Walks back through the changes of the clock, until it finds the period in which the bucket began.
    fn start_in_zone(&self, mut at: i64) -> Result<i64> {
        datetime::check(at)?;
        let is_shorter_than_day = matches!(self.width, Width::Micros(..DAY));
        loop {
            let offset = self.zone.offset(at);
            let local = self.local_start(at + offset)?;
            let start = local.saturating_sub(offset);
            datetime::check(start)?;
            let changed = (!self.is_zone_fixed).then(|| self.zone.changed_at(at)).flatten();
            let Some(changed) = changed else { return Ok(start) };
            // A start that the clock has skipped is the moment of the change.
            if local > self.zone.to_local(changed - 1) {
                return Ok(start.max(changed));
            }
            // The clock shows this time for the second time. That begins a new hour, but not a new day.
            if start >= changed && is_shorter_than_day {
                return Ok(start);
            }
            // Only the changes near the start matter, however wide the bucket is.
            at = (changed - 1).min(start + 2 * DAY);
        }
    }

    fn local_start(&self, local: i64) -> Result<i64> {
        match self.width {
            Width::Micros(width) => {
                Ok(local.saturating_sub((local - self.origin).rem_euclid(width)))
            }
            Width::Months(width) => {
                let months =
                    |at| civil(at).map(|at| i64::from(at.year()) * 12 + i64::from(at.month()) - 1);
                let own = months(local)?;
                let first = own - (own - months(self.origin)?).rem_euclid(width);
                datetime::date(first.div_euclid(12), first.rem_euclid(12) + 1, 1).map(midnight)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::values::datetime::{HOUR, MINUTE};

    /// The lengths of the buckets around a change of the clock, in minutes.
    fn lengths(zone: &str, changed: &str, width_minutes: i64) -> Vec<i64> {
        let changed = changed.parse::<jiff::Timestamp>().expect("a time").as_microsecond();
        let zone = Zone::of_value(zone).expect("a zone");
        let grid = Grid::new(Width::Micros(width_minutes * MINUTE), BUCKET_ORIGIN, zone, None);
        let times = (-60 * 60..60 * 60).map(|minute| changed + minute * MINUTE);
        let mut starts: Vec<_> = times.map(|at| (grid.start(at).expect("in range"), at)).collect();
        starts.dedup_by_key(|(start, _)| *start);
        assert!(starts[1..].iter().all(|(start, first)| start == first), "{starts:?}");
        let lengths = starts.windows(2).map(|pair| (pair[1].0 - pair[0].0) / MINUTE);
        lengths.filter(|length| *length != width_minutes).collect()
    }

    #[test]
    fn each_bucket_begins_with_its_first_time_when_the_clock_changes() {
        let (spring, autumn, day) = ("2026-03-29T01:00Z", "2026-10-25T01:00Z", DAY / MINUTE);
        for changed in [spring, autumn] {
            assert_eq!(lengths("Europe/Berlin", changed, HOUR / MINUTE), [0; 0]);
        }
        assert_eq!(lengths("Europe/Berlin", spring, day), [day - 60]);
        assert_eq!(lengths("Europe/Berlin", autumn, day), [day + 60]);
        assert_eq!(lengths("Europe/Berlin", spring, 120), [60]);
        assert_eq!(lengths("Europe/Berlin", autumn, 120), [60]);
        assert_eq!(lengths("Europe/Berlin", autumn, 45), [60]);
        // Cuba skips and repeats midnight, and Lord Howe Island moves its clocks by half an hour.
        assert_eq!(lengths("America/Havana", "2026-03-08T05:00Z", day), [day - 60]);
        assert_eq!(lengths("America/Havana", "2026-11-01T05:00Z", day), [day + 60]);
        assert_eq!(lengths("Australia/Lord_Howe", "2026-04-04T15:00Z", 60), [90]);
    }
}
