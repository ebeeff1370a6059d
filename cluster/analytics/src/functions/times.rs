//! Date and time functions and operators (PostgreSQL: section 9.9).

use std::sync::LazyLock;

use jiff::civil::DateTime;

use super::{Call, Kind, Registry};
use crate::error::{self, Error, INVALID_PARAMETER, NOT_SUPPORTED, Result};
use crate::values::Type::{Date, Float8, Int4, Text, Time, Timestamp, Timestamptz};
use crate::values::datetime::{self, DAY, HOUR, MILLENNIUM, MINUTE, SECOND, civil, midnight};
use crate::values::interval::Unit;
use crate::values::{Datum, Interval, Numeric, Type, Zone, float};

const INTERVAL: Type = Type::Interval;

pub(super) fn register(all: &mut Registry) {
    operators(all);
    constructors(all);
    for of in [Timestamp, Timestamptz] {
        all.add("date_trunc", &[Text, of], of, |a| truncate(a, zone(a, 1)));
        all.add("age", &[of, of], INTERVAL, |a| age(a[0].int(), a[1].int(), zone(a, 0)));
        all.add("age", &[of], INTERVAL, |a| {
            let today = a.context.zone.to_local(a.context.now) / DAY * DAY;
            age(zone(a, 0).to_instant(today)?, a[0].int(), zone(a, 0))
        });
        all.add("generate_series", &[of, of, INTERVAL], of, series).kind(Kind::Set);
    }
    all.add("date_trunc", &[Text, Timestamptz, Text], Timestamptz, |a| {
        truncate(a, &Zone::of_value(a[2].text())?)
    });
    all.add("date_trunc", &[Text, INTERVAL], INTERVAL, |a| match unit(a[0].text())? {
        Unit::Days(7) => Err(unknown_unit(a)),
        unit => Ok(a[1].interval().truncated(unit)),
    });
    for of in [Date, Time, Timestamp, Timestamptz, INTERVAL] {
        all.add("extract", &[Text, of], Type::Numeric, |a| {
            let (digits, scale) = field(a)?;
            Numeric::new(digits, scale.into())
        });
        all.add("date_part", &[Text, of], Float8, date_part);
    }
    for name in [Text, INTERVAL] {
        all.add("timezone", &[name, Timestamptz], Timestamp, |a| {
            Ok(named_zone(a)?.to_local(a[1].int()))
        });
        all.add("timezone", &[name, Timestamp], Timestamptz, |a| {
            named_zone(a)?.to_instant(a[1].int())
        });
    }
    all.add("#epoch_bin", &[Timestamptz, Type::Int8], Type::Int8, |a| {
        Ok(a[0].int().div_euclid(a[1].int() * SECOND) * a[1].int())
    });
    all.add("justify_hours", &[INTERVAL], INTERVAL, |a| a[0].interval().justify_hours());
    all.add("justify_days", &[INTERVAL], INTERVAL, |a| {
        let (months, days, micros) = a[0].interval().parts();
        Interval::new((months * 30 + days) / 30, (months * 30 + days) % 30, micros)
    });
    all.add("justify_interval", &[INTERVAL], INTERVAL, |a| {
        let (span, day) = (a[0].interval().span(), i128::from(DAY));
        Interval::new(span / day / 30, span / day % 30, span % day)
    });
}

/// The zone in whose calendar the argument at `place` is read.
fn zone<'a>(a: &Call<'a>, place: usize) -> &'a Zone {
    static UTC: LazyLock<Zone> = LazyLock::new(Zone::default);
    if a.types[place] == Timestamptz { &a.context.zone } else { &UTC }
}

fn named_zone(a: &Call<'_>) -> Result<Zone> {
    match &a[0] {
        Datum::Interval(Interval { months: 0, days: 0, micros }) => Zone::fixed(micros / SECOND),
        Datum::Interval(_) => {
            Err(Error::new(INVALID_PARAMETER, "a time zone has no months or days"))
        }
        name => Zone::of_value(name.text()),
    }
}

fn operators(all: &mut Registry) {
    for (of, result) in
        [(Date, Timestamp), (Timestamp, Timestamp), (Timestamptz, Timestamptz), (Time, Time)]
    {
        let add = move |a: &Call<'_>, place: usize, interval: Interval| match of {
            Time => Ok((a[place].int() + interval.micros % DAY).rem_euclid(DAY)),
            Date => datetime::add(a[place].int() * DAY, interval, zone(a, place)),
            _ => datetime::add(a[place].int(), interval, zone(a, place)),
        };
        all.add("+", &[of, INTERVAL], result, move |a| add(a, 0, a[1].interval()));
        all.add("+", &[INTERVAL, of], result, move |a| add(a, 1, a[0].interval()));
        all.add("-", &[of, INTERVAL], result, move |a| add(a, 0, a[1].interval().negated()?));
    }
    let difference = |a: &Call<'_>| Interval::of_micros(a[0].int() - a[1].int());
    for of in [Timestamp, Timestamptz] {
        all.add("-", &[of, of], INTERVAL, move |a| difference(a).justify_hours());
    }
    all.add("-", &[Time, Time], INTERVAL, move |a| Ok(difference(a)));
    all.add("-", &[Date, Date], Int4, |a| Ok(a[0].int() - a[1].int()));
    all.add("-", &[Date, Int4], Date, |a| Ok(a[0].int() - a[1].int()));
    for types in [[Date, Int4], [Int4, Date]] {
        all.add("+", &types, Date, |a| Ok(a[0].int() + a[1].int()));
    }
    all.add("+", &[Date, Time], Timestamp, |a| Ok(a[0].int() * DAY + a[1].int()));
    all.add("+", &[Time, Date], Timestamp, |a| Ok(a[1].int() * DAY + a[0].int()));
    all.add("+", &[INTERVAL, INTERVAL], INTERVAL, |a| a[0].interval().plus(a[1].interval()));
    all.add("-", &[INTERVAL, INTERVAL], INTERVAL, |a| {
        a[0].interval().plus(a[1].interval().negated()?)
    });
    all.add("-", &[INTERVAL], INTERVAL, |a| a[0].interval().negated());
    all.add("*", &[INTERVAL, Float8], INTERVAL, |a| {
        a[0].interval().scaled(|part| part * a[1].float())
    });
    all.add("*", &[Float8, INTERVAL], INTERVAL, |a| {
        a[1].interval().scaled(|part| part * a[0].float())
    });
    all.add("/", &[INTERVAL, Float8], INTERVAL, |a| match a[1].float() {
        0.0 => Err(error::division_by_zero()),
        divisor => a[0].interval().scaled(|part| part / divisor),
    });
}

fn micros(seconds: f64) -> Result<i64> {
    float::to_integer((seconds * 1e6).round_ties_even()).ok_or_else(datetime::out_of_range)
}

fn constructors(all: &mut Registry) {
    let date = |a: &Call<'_>| datetime::date(a[0].int(), a[1].int(), a[2].int()).map(midnight);
    let time = |a: &Call<'_>, at: usize| {
        datetime::time(a[at].int(), a[at + 1].int(), micros(a[at + 2].float())?)
    };
    let local = move |a: &Call<'_>| Ok(date(a)? + time(a, 3)?);
    let fields = [Int4, Int4, Int4, Int4, Int4, Float8];
    all.add("make_date", &fields[..3], Date, move |a| Ok(date(a)? / DAY));
    all.add("make_time", &fields[3..], Time, move |a| time(a, 0));
    all.add("make_timestamp", &fields, Timestamp, local);
    all.add("make_timestamptz", &fields, Timestamptz, move |a| {
        a.context.zone.to_instant(local(a)?)
    });
    all.add("make_interval", &[&[Int4], &fields[..]].concat(), INTERVAL, |a| {
        let part = |place: usize, size: i64| i128::from(a[place].int()) * i128::from(size);
        let time = part(4, HOUR) + part(5, MINUTE) + i128::from(micros(a[6].float())?);
        Interval::new(part(0, 12) + part(1, 1), part(2, 7) + part(3, 1), time)
    });
    // PostgreSQL rounds after it has moved to its own epoch.
    all.add("to_timestamp", &[Float8], Timestamptz, |a| {
        Ok(micros(a[0].float() - 946_684_800.0)?.saturating_add(MILLENNIUM))
    });
}

fn unit(name: &str) -> Result<Unit> {
    let text =
        || format!("unit \"{name}\" is not recognized: use minute, hour, day, week, month or year");
    let unit = Unit::named(name).or_else(|| Unit::named(&name.to_lowercase()));
    unit.ok_or_else(|| Error::new(INVALID_PARAMETER, text()))
}

fn unknown_unit(a: &Call<'_>) -> Error {
    Error::new(
        NOT_SUPPORTED,
        format!("unit \"{}\" is not supported for type {}", a[0].text(), a.types[1]),
    )
}

fn truncate(a: &Call<'_>, zone: &Zone) -> Result<i64> {
    let local = zone.to_local(a[1].int());
    zone.to_instant(match unit(a[0].text())? {
        // The offset stays, so a repeated hour remains two hours.
        Unit::Micros(micros) => return Ok(a[1].int() - local.rem_euclid(micros)),
        // 1970 began on a Thursday.
        Unit::Days(days) => local - (local + 3 * DAY).rem_euclid(days * DAY),
        Unit::Months(months) => {
            let date = civil(local)?;
            let count = i64::from(date.year()) * 12 + i64::from(date.month()) - 1;
            // Centuries begin in years such as 2001.
            let count = count - (count - if months > 120 { 12 } else { 0 }) % months;
            midnight(datetime::date(count / 12, count % 12 + 1, 1)?)
        }
    })
}

fn series(a: &Call<'_>) -> Result<Datum> {
    let (zone, step) = (zone(a, 0), a[2].interval());
    let next = |at: &Datum| a.result.fit(datetime::add(at.int(), step, zone)?.into());
    super::arrays::series(a, step.span().cmp(&0), next)
}

/// Subtracts field by field, and borrows the days of the earlier month.
fn age(left: i64, right: i64, zone: &Zone) -> Result<Interval> {
    if left < right {
        return age(right, left, zone)?.negated();
    }
    let (later, earlier) = (zone.to_local(left), zone.to_local(right));
    let (to, from) = (civil(later)?, civil(earlier)?);
    let micros = later.rem_euclid(DAY) - earlier.rem_euclid(DAY);
    let days = i64::from(to.day() - from.day()) - i64::from(micros < 0);
    let months = i128::from(to.year() - from.year()) * 12 + i128::from(to.month() - from.month());
    let borrowed = if days < 0 { i64::from(from.days_in_month()) } else { 0 };
    Interval::new(
        months - i128::from(days < 0),
        (days + borrowed).into(),
        micros.rem_euclid(DAY).into(),
    )
}

/// A field of a date, time or interval, as digits and their scale.
fn field(a: &Call<'_>) -> Result<(i128, u8)> {
    let (name, of) = (a[0].text().to_lowercase(), a.types[1]);
    let found = match of {
        Type::Interval => interval_field(a[1].interval(), &name),
        Time if name == "epoch" => Some((a[1].int().into(), 6)),
        Time => time_field(a[1].int(), &name),
        // `date_part` reads a date as a timestamp.
        Date if a.result == Float8 => timestamp_field(a[1].int() * DAY, None, &name)?,
        Date if name == "epoch" => Some(((a[1].int() * 86_400).into(), 0)),
        Date => date_field(civil(a[1].int() * DAY)?, &name),
        _ => timestamp_field(a[1].int(), (of == Timestamptz).then_some(&a.context.zone), &name)?,
    };
    found.ok_or_else(|| unknown_unit(a))
}

#[expect(clippy::cast_precision_loss, reason = "the result is a float")]
fn date_part(a: &Call<'_>) -> Result<f64> {
    let (digits, scale) = field(a)?;
    let one = 10_i128.pow(scale.into());
    // The order of the steps determines the last digit.
    Ok(match (&a[1], a[0].text().eq_ignore_ascii_case("epoch")) {
        (Datum::Interval(Interval { months, days, micros }), true) => {
            let parts =
                [365.25 * f64::from(months / 12), 30.0 * f64::from(months % 12), f64::from(*days)];
            parts.iter().fold(*micros as f64 / 1e6, |sum, days| sum + days * 86_400.0)
        }
        (_, true) => digits as f64 / one as f64,
        _ => {
            (digits / 1_000_000 * 1_000_000 / one) as f64 + (digits % 1_000_000) as f64 / one as f64
        }
    })
}

fn time_field(micros: i64, name: &str) -> Option<(i128, u8)> {
    let (digits, scale) = match Unit::named(name)? {
        Unit::Micros(HOUR) => (micros / HOUR, 0),
        Unit::Micros(MINUTE) => (micros % HOUR / MINUTE, 0),
        Unit::Micros(size) => (micros % MINUTE, size.ilog10() as u8),
        _ => return None,
    };
    Some((digits.into(), scale))
}

fn date_field(date: DateTime, name: &str) -> Option<(i128, u8)> {
    let (year, month) = (date.year(), i16::from(date.month()));
    let number = match name {
        "dow" => date.weekday().to_sunday_zero_offset().into(),
        "isodow" => date.weekday().to_monday_one_offset().into(),
        "doy" => date.day_of_year(),
        "isoyear" => date.date().iso_week_date().year(),
        _ => match Unit::named(name)? {
            Unit::Days(1) => date.day().into(),
            Unit::Days(_) => date.date().iso_week_date().week().into(),
            Unit::Months(1) => month,
            Unit::Months(3) => (month + 2) / 3,
            Unit::Months(months @ (12 | 120)) => year / (months as i16 / 12),
            Unit::Months(months) => (year - 1) / (months as i16 / 12) + 1,
            Unit::Micros(_) => return None,
        },
    };
    Some((number.into(), 0))
}

fn timestamp_field(at: i64, zone: Option<&Zone>, name: &str) -> Result<Option<(i128, u8)>> {
    if name == "epoch" {
        return Ok(Some((at.into(), 6)));
    }
    let offset = zone.map(|zone| zone.offset(at));
    let local = at + offset.unwrap_or(0);
    Ok(match name {
        "timezone" => offset.map(|offset| ((offset / SECOND).into(), 0)),
        "timezone_hour" => offset.and_then(|offset| time_field(offset, "hour")),
        "timezone_minute" => offset.and_then(|offset| time_field(offset, "minute")),
        _ => time_field(local.rem_euclid(DAY), name).or(date_field(civil(local)?, name)),
    })
}

fn interval_field(interval: Interval, name: &str) -> Option<(i128, u8)> {
    let (months, days, micros) = interval.parts();
    if name == "epoch" {
        // A year has 365.25 days here, and a month 30.
        let quarter_days = months / 12 * 1_461 + (months % 12 * 30 + days) * 4;
        return Some((quarter_days * i128::from(DAY / 4) + micros, 6));
    }
    match Unit::named(name)? {
        Unit::Micros(_) => time_field(interval.micros, name),
        Unit::Days(1) => Some((days, 0)),
        Unit::Days(_) => None,
        Unit::Months(1) => Some((months % 12, 0)),
        Unit::Months(3) => Some((months % 12 / 3 + 1, 0)),
        Unit::Months(size) => Some((months / i128::from(size), 0)),
    }
}
