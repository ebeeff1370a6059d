//! Dates, times and timestamps (PostgreSQL: section 8.5), in the years 1 to 9999. Input follows ISO 8601.

use std::sync::LazyLock;

use jiff::SignedDuration;
use jiff::civil::{Date, DateTime, datetime};
use regex_automata::meta::Regex;

use super::{Context, Interval, Type, Zone, offset_text};
use crate::error::{Error, Result};

/// In microseconds.
pub(crate) const SECOND: i64 = 1_000_000;
pub(crate) const MINUTE: i64 = 60 * SECOND;
pub(crate) const HOUR: i64 = 60 * MINUTE;
pub(crate) const DAY: i64 = 24 * HOUR;
/// 1 January 2000, from which the binary format counts.
pub(crate) const MILLENNIUM: i64 = 10_957 * DAY;

const EPOCH: DateTime = datetime(1970, 1, 1, 0, 0, 0, 0);

pub(crate) fn out_of_range() -> Error {
    Error::new(
        "22008",
        "date or time out of range: use an existing time in the years 1 to 9999. to_timestamp takes seconds",
    )
}

pub(crate) fn check(at: i64) -> Result<()> {
    if (-719_162 * DAY..2_932_897 * DAY).contains(&at) { Ok(()) } else { Err(out_of_range()) }
}

/// The fields of a timestamp without zone.
pub(crate) fn civil(local: i64) -> Result<DateTime> {
    check(local)?;
    EPOCH.checked_add(SignedDuration::from_micros(local)).map_err(|_| out_of_range())
}

/// The timestamp of a day's beginning.
pub(crate) fn midnight(date: Date) -> i64 {
    date.duration_since(EPOCH.date()).as_secs() * SECOND
}

pub(crate) fn date(year: i64, month: i64, day: i64) -> Result<Date> {
    let date =
        || Date::new(year.try_into().ok()?, month.try_into().ok()?, day.try_into().ok()?).ok();
    date().filter(|_| year > 0).ok_or_else(out_of_range)
}

/// The time since midnight. `24:00:00` and leap seconds are allowed.
pub(crate) fn time(hour: i64, minute: i64, micros: i64) -> Result<i64> {
    let is_valid =
        (0..=24).contains(&hour) && (0..60).contains(&minute) && (0..=MINUTE).contains(&micros);
    let time = is_valid.then(|| hour * HOUR + minute * MINUTE + micros);
    time.filter(|time| *time <= DAY).ok_or_else(out_of_range)
}

/// Adds the months, then the days, both in the calendar of `zone`, and then the time.
pub(crate) fn add(mut at: i64, interval: Interval, zone: &Zone) -> Result<i64> {
    if interval.months != 0 {
        let local = zone.to_local(at);
        let from = civil(local)?;
        let months =
            i64::from(from.year()) * 12 + i64::from(from.month() - 1) + i64::from(interval.months);
        let (year, month) = (months.div_euclid(12), months.rem_euclid(12) + 1);
        let day = from.day().min(date(year, month, 1)?.days_in_month());
        at = zone.to_instant(midnight(date(year, month, day.into())?) + local.rem_euclid(DAY))?;
    }
    if interval.days != 0 {
        let days = i64::from(interval.days).saturating_mul(DAY);
        at = zone.to_instant(zone.to_local(at).saturating_add(days))?;
    }
    Ok(at.saturating_add(interval.micros))
}

/// `13:05:09.25`. Hours are not limited to a day.
pub(super) fn format_time(micros: u64) -> String {
    let (seconds, fraction) = (micros / 1_000_000, format!(".{:06}", micros % 1_000_000));
    let fraction = fraction.trim_end_matches('0').trim_end_matches('.');
    format!("{:02}:{:02}:{:02}{fraction}", seconds / 3600, seconds / 60 % 60, seconds % 60)
}

/// The text of a date or timestamp. JSON separates the time with `T`, and always shows the minutes of the offset.
pub(super) fn format(value: i64, of: Type, zone: &Zone, within: Type) -> Result<String> {
    if of == Type::Date {
        return Ok(civil(value * DAY)?.date().to_string());
    }
    let (separator, parts) = if within == Type::Json { ('T', 2) } else { (' ', 1) };
    let offset = (of == Type::Timestamptz).then(|| zone.offset(value));
    let local = value + offset.unwrap_or(0);
    let time = format_time(local.rem_euclid(DAY).unsigned_abs());
    let offset = offset.map(|offset| offset_text(offset / SECOND, parts)).unwrap_or_default();
    Ok(format!("{}{separator}{time}{offset}", civil(local)?.date()))
}

/// A date, a time and a zone. Each is optional.
static SYNTAX: LazyLock<Regex> = LazyLock::new(|| {
    let syntax = r"(?ix-u) ^\s*
        (?: (\d{4}) (?: -(\d\d?)-(\d\d?) | /(\d\d?)/(\d\d?) | (\d\d)(\d\d) ) (?: T | \b \s* ) )?
        (?: (\d\d?) : (\d\d?) (?: : (\d\d?) (\.\d+)? )? \s* ([AP]M\b)? )? \s*
        (?: ([+-]) (\d\d?) (?: : (\d\d) (?: : (\d\d) )? )? | ([+-]) (\d\d)(\d\d) | ([A-Z][A-Z/_]*) )? \s*$";
    Regex::new(syntax).expect("the pattern is valid")
});

/// The parts of a text.
#[derive(Default)]
struct Parts {
    midnight: Option<i64>,
    time: Option<i64>,
    zone: Option<Zone>,
}

fn split(text: &str) -> Option<Result<Parts>> {
    let mut found = SYNTAX.create_captures();
    SYNTAX.captures(text, &mut found);
    found.get_match()?;
    let group = |places: &[usize]| places.iter().find_map(|at| Some(&text[found.get_group(*at)?]));
    let number = |places: &[usize]| group(places).and_then(|digits| digits.parse::<i64>().ok());
    let or_zero = |places: &[usize]| number(places).unwrap_or(0);
    let parts = || {
        let day = number(&[1]).map(|year| date(year, or_zero(&[2, 4, 6]), or_zero(&[3, 5, 7])));
        let fraction = group(&[11]).and_then(|digits| digits.parse::<f64>().ok()).unwrap_or(0.0);
        let micros = or_zero(&[10]) * SECOND + (fraction * 1e6).round_ties_even() as i64;
        let hour = number(&[8]).map(|hour| match group(&[12]) {
            Some(_) if hour > 12 => -1,
            Some(half) => hour % 12 + if half.eq_ignore_ascii_case("pm") { 12 } else { 0 },
            None => hour,
        });
        let offset = group(&[13, 17]).map(|sign| {
            let (hours, minutes, seconds) =
                (or_zero(&[14, 18]), or_zero(&[15, 19]), or_zero(&[16]));
            if hours > 15 || minutes > 59 || seconds > 59 {
                return Err(out_of_range());
            }
            Zone::fixed((hours * 3600 + minutes * 60 + seconds) * if sign == "-" { -1 } else { 1 })
        });
        Ok(Parts {
            midnight: day.transpose()?.map(midnight),
            time: hour.map(|hour| time(hour, or_zero(&[9]), micros)).transpose()?,
            zone: offset.or_else(|| group(&[20]).map(Zone::of_value)).transpose()?,
        })
    };
    // A word alone is no zone, and a `T` needs a time after it.
    let has_t = text.contains(['t', 'T']) && group(&[20]).is_none();
    group(if has_t { &[8] } else { &[1, 8] }).map(|_| parts())
}

/// Reads a date, a time, or a timestamp with or without zone.
pub(super) fn parse(text: &str, of: Type, context: &Context) -> Result<i64> {
    let invalid = || {
        let example = if of == Type::Time { "13:05:09" } else { "2026-01-31 13:05:09+01" };
        let text = format!("invalid input for type {of}: \"{text}\": write it like '{example}'");
        Error::new("22007", text)
    };
    let now = context.zone.to_local(context.now);
    let day = |shift: i64| Parts { midnight: Some((now / DAY + shift) * DAY), ..Parts::default() };
    let parts = match &text.trim().to_lowercase()[..] {
        "now" if of == Type::Timestamptz => return Ok(context.now),
        "now" => Parts { time: Some(now % DAY), ..day(0) },
        "today" => day(0),
        "yesterday" => day(-1),
        "tomorrow" => day(1),
        "epoch" => Parts { midnight: Some(0), time: None, zone: Some(Zone::default()) },
        _ => split(text).ok_or_else(invalid)??,
    };
    if of == Type::Time {
        return parts.time.filter(|_| !text.contains(['t', 'T'])).ok_or_else(invalid);
    }
    let midnight = parts.midnight.ok_or_else(invalid)?;
    let local = midnight + parts.time.unwrap_or(0);
    match of {
        Type::Date => Ok(midnight / DAY),
        Type::Timestamp => Ok(local),
        _ => parts.zone.as_ref().unwrap_or(&context.zone).to_instant(local),
    }
}
