//! The times that devices write: their formats, and which of them are plausible.

use std::ops::RangeInclusive;

use time::format_description::well_known::Rfc3339;
use time::{OffsetDateTime, UtcOffset};

use crate::document::Value;
use crate::ids::LogTime;
use crate::named::named;

pub const HOUR_MS: u64 = 3_600_000;
pub const DAY_MS: u64 = 24 * HOUR_MS;
/// A plausible time is at most this long before its message is received.
pub const BEHIND_MS_MAX: u64 = 90 * 24 * HOUR_MS;
/// A plausible time is at most this long after its message is received.
pub const AHEAD_MS_MAX: u64 = 5 * 60_000;
/// A sample that is older than this when it is received is late.
pub const LATE_MS: u64 = 60_000;
/// The clocks of Kiribati are this far ahead of UTC.
const ZONE_MS_MAX: u64 = 14 * HOUR_MS;
/// The length of `2026-12-31`, and of today's time in seconds.
const DATE_BYTES: usize = 10;

named! {
    /// The unit of a time that counts from 1970.
    #[derive(Debug, Clone, Copy, PartialEq, Eq)]
    pub enum Unit {
        Seconds = "s",
        Milliseconds = "ms",
        Microseconds = "us",
        Nanoseconds = "ns",
    }
}

impl Unit {
    /// Each unit gets the times from 1973 to 5138.
    fn by_magnitude(number: f64) -> Self {
        match number {
            ..1e11 => Self::Seconds,
            ..1e14 => Self::Milliseconds,
            ..1e17 => Self::Microseconds,
            _ => Self::Nanoseconds,
        }
    }

    fn per_second(self) -> f64 {
        match self {
            Self::Seconds => 1.0,
            Self::Milliseconds => 1e3,
            Self::Microseconds => 1e6,
            Self::Nanoseconds => 1e9,
        }
    }
}

/// Reads RFC 3339, or a number since 1970, to the millisecond. Without a unit, the number's magnitude decides.
pub fn time_of(value: &Value, unit: Option<Unit>) -> Option<LogTime> {
    precise_time_of(value, unit).map(|(time, _)| time)
}

/// Like [`time_of`], with the microseconds beyond the millisecond.
pub(super) fn precise_time_of(value: &Value, unit: Option<Unit>) -> Option<(LogTime, u16)> {
    match value {
        Value::Text(text) => rfc_3339(text)
            .map(|time| (time, microseconds_in(text)))
            .or_else(|| epoch(super::number(value)?, unit)),
        Value::Integer(_) | Value::Decimal(_) => epoch(super::number(value)?, unit),
        Value::Null | Value::Bool(_) | Value::Array(_) | Value::Object(_) => None,
    }
}

#[expect(clippy::cast_sign_loss, reason = "the number is not negative")]
pub(super) fn epoch(number: f64, unit: Option<Unit>) -> Option<(LogTime, u16)> {
    let unit = unit.unwrap_or_else(|| Unit::by_magnitude(number));
    // A double may be slightly below the time that it stands for.
    let ms = number * 1e3 / unit.per_second() + 0.000_5;
    (0.0..1e15).contains(&ms).then(|| (LogTime::new(ms as u64), (ms.fract() * 1e3) as u16))
}

/// The microseconds of a date with a time beyond its millisecond, from 0 to 999. It may lack a zone.
pub(super) fn microseconds_in(text: &str) -> u16 {
    let Some((_, fraction)) = text.split_once('.') else { return 0 };
    let digits = fraction.bytes().take_while(u8::is_ascii_digit).chain(std::iter::repeat(b'0'));
    digits.skip(3).take(3).fold(0, |sum, digit| sum * 10 + u16::from(digit - b'0'))
}

/// Reads a time with a zone (RFC 3339, section 5.6). A space may stand for the `T`. A time before 1970 is 1970.
pub fn rfc_3339(text: &str) -> Option<LogTime> {
    let time = OffsetDateTime::parse(text, &Rfc3339).ok()?;
    let ms = time.unix_timestamp() * 1_000 + i64::from(time.millisecond());
    Some(LogTime::new(ms.try_into().unwrap_or(0)))
}

/// Adds what RFC 3339 demands to a loose form: the seconds of `14:00`, and the rest of the offsets `+0100` and `+01`.
pub fn completed(text: &str) -> Option<String> {
    let (minute, rest) = text.split_at_checked("2026-12-31 23:59".len())?;
    let (seconds, offset) = rest.split_at(rest.find(['+', '-', 'Z']).unwrap_or(rest.len()));
    let seconds = Some(seconds.trim_end()).filter(|it| !it.is_empty()).unwrap_or(":00");
    Some(match offset.split_at_checked(3).filter(|(_, minutes)| !minutes.starts_with(':')) {
        Some((hours, minutes)) => format!("{minute}{seconds}{hours}:{minutes:0>2}"),
        None => format!("{minute}{seconds}{offset}"),
    })
}

/// The start in UTC of the date that a text begins with.
pub(super) fn midnight(text: &str) -> Option<LogTime> {
    rfc_3339(&format!("{}T00:00:00Z", text.get(..DATE_BYTES)?))
}

/// The shortest period that covers both.
pub fn hull(
    one: RangeInclusive<LogTime>,
    other: RangeInclusive<LogTime>,
) -> RangeInclusive<LogTime> {
    let ((first, last), (from, until)) = (one.into_inner(), other.into_inner());
    first.min(from)..=last.max(until)
}

/// The offsets from UTC that a time zone has had lately. The core has no database of zones, because replicas must agree.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Zone {
    /// Each offset, with the time from which it holds. Oldest first.
    pub offsets: Vec<(LogTime, UtcOffset)>,
}

impl Zone {
    /// The times that a local time such as `2026-10-25 02:30:00` can mean, ascending. There are two when summer time ends.
    pub(super) fn times(&self, text: &str) -> impl Iterator<Item = LogTime> {
        let local = (!self.offsets.is_empty()).then(|| rfc_3339(&format!("{text}Z"))).flatten();
        self.offsets.iter().enumerate().filter_map(move |(place, (from, offset))| {
            let ms = i64::from(offset.whole_seconds()) * 1_000;
            let time = LogTime::new(local?.get().checked_add_signed(-ms)?);
            let until = self.offsets.get(place + 1).map(|(until, _)| *until);
            (*from <= time && until.is_none_or(|until| time < until)).then_some(time)
        })
    }
}

/// Bounds for the samples of an encoded message that have their own time. `None`: it has none.
///
/// This runs for every message, so it parses no JSON. It takes anything that looks like a plausible time for one.
pub fn own_times(message: &[u8], received: LogTime) -> Option<RangeInclusive<LogTime>> {
    let latest = received.plus_ms(AHEAD_MS_MAX);
    let bounds = meanings(message, received).map(|(from, exact)| (from, exact.unwrap_or(latest)));
    let (first, last) = bounds.reduce(|all, one| (all.0.min(one.0), all.1.max(one.1)))?;
    Some(first..=last)
}

/// A time that no sample of an encoded message is older than, if one of them may be late.
pub fn late_since(message: &[u8], received: LogTime) -> Option<LogTime> {
    let earliest = *own_times(message, received)?.start();
    (received.since_ms(earliest) > LATE_MS).then_some(earliest)
}

/// The words of an encoded message that look like plausible times, without parsing JSON. A time that needs a zone is `None`.
pub fn times_in(message: &[u8], now: LogTime) -> impl Iterator<Item = Option<LogTime>> {
    meanings(message, now).map(|(_, exact)| exact)
}

/// For each word that looks like a plausible time: the earliest time that it can mean, and the only one if it needs no zone.
fn meanings(message: &[u8], now: LogTime) -> impl Iterator<Item = (LogTime, Option<LogTime>)> {
    let earliest = now.minus_ms(BEHIND_MS_MAX + 24 * HOUR_MS + ZONE_MS_MAX);
    let plausible = earliest..=now.plus_ms(AHEAD_MS_MAX);
    let all = candidates(message).filter_map(|word| meaning(str::from_utf8(word).ok()?));
    all.filter(move |(earliest, _)| plausible.contains(earliest))
}

/// 1 for each byte that a time may have, and 0 for the others.
const OF_TIME: [u8; 256] = {
    let (mut table, mut left) = ([0; 256], b"0123456789.:+-TZeE".as_slice());
    while let [byte, rest @ ..] = left {
        table[*byte as usize] = 1;
        left = rest;
    }
    table
};

/// The words that may be times: they begin with a digit, and are as long as a date or have an exponent.
pub(super) fn candidates(mut left: &[u8]) -> impl Iterator<Item = &[u8]> {
    let of_time = |byte: u8| usize::from(OF_TIME[usize::from(byte)]);
    let is_exponent = |byte: u8| byte | 0x20 == b'e';
    let words = std::iter::from_fn(move || {
        // The scan has no branch at the ends of short words, because the processor cannot predict those.
        let (mut length, mut least) = (0, DATE_BYTES);
        let last = left.iter().position(|byte| {
            length = (length + 1) * of_time(*byte);
            length >= std::mem::replace(&mut least, if is_exponent(*byte) { 3 } else { DATE_BYTES })
        })?;
        let end = last + left[last..].iter().take_while(|byte| of_time(**byte) == 1).count();
        let word = &left[last + 1 - length..end];
        left = &left[end..];
        Some(word)
    });
    let words = words.filter_map(|word| word.get(word.iter().position(u8::is_ascii_digit)?..));
    words.filter(move |word| {
        word.len() >= DATE_BYTES || word[..word.len() - 1].iter().copied().any(is_exponent)
    })
}

fn meaning(word: &str) -> Option<(LogTime, Option<LogTime>)> {
    let exact = |time| (time, Some(time));
    if word.as_bytes().get(4) != Some(&b'-') {
        return epoch(word.parse().ok()?, None).map(|(time, _)| exact(time));
    }
    rfc_3339(word).map(exact).or_else(|| Some((midnight(word)?.minus_ms(ZONE_MS_MAX), None)))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// 2026-10-25T03:00:00Z.
    const NOW: LogTime = LogTime::new(1_792_897_200_000);
    /// 90 days, a day for a time without its hour, and 14 hours for its zone.
    const REACH_MS: u64 = 7_912_800_000;

    #[test]
    fn a_message_may_be_late_if_it_has_a_plausible_time_that_is_over_a_minute_old() {
        for (age_ms, is_late) in
            [(60_000, false), (60_001, true), (REACH_MS, true), (REACH_MS + 1, false)]
        {
            let time = NOW.minus_ms(age_ms);
            assert_eq!(late_since(time.to_string().as_bytes(), NOW), is_late.then_some(time));
        }
        // Midnight in Kiribati.
        assert_eq!(late_since(b"2026-10-25 02:59:59", NOW), Some(NOW.minus_ms(17 * 3_600_000)));
    }

    #[test]
    fn the_times_of_a_message_are_the_plausible_ones_and_a_local_one_is_unknown() {
        let (first, last) = (NOW.minus_ms(REACH_MS), NOW.plus_ms(300_000));
        let (before, after) = (first.minus_ms(1), last.next());
        let message =
            format!("{before} {first} {last} {after} 2026-10-25T03:00:00Z 2026-10-25T03:00:00");
        let found: Vec<_> = times_in(message.as_bytes(), NOW).collect();
        assert_eq!(found, [Some(first), Some(last), Some(NOW), None]);
        let bounds = |message: &str| own_times(message.as_bytes(), NOW);
        assert_eq!(bounds(&format!("{NOW} {first} {after}")), Some(first..=NOW));
        assert_eq!(bounds("2026-10-25 03:00"), Some(NOW.minus_ms(17 * 3_600_000)..=last));
        assert_eq!(bounds(&after.to_string()), None);
    }

    #[test]
    fn only_the_repeated_hour_of_a_zone_has_two_meanings() {
        let ago = |minutes: u64| NOW.minus_ms(minutes * 60_000);
        let offset = |from, hours| (from, UtcOffset::from_hms(hours, 0, 0).unwrap());
        let zone = Zone { offsets: vec![offset(ago(1_000), 2), offset(ago(120), 1)] };
        for (local, expected) in [
            ("01:59", vec![ago(181)]),
            ("02:00", vec![ago(180), ago(120)]),
            ("03:00", vec![ago(60)]),
        ] {
            assert_eq!(zone.times(&format!("2026-10-25 {local}:00")).collect::<Vec<_>>(), expected);
        }
    }
}
