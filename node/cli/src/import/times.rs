//! The times of a file to import: with a zone, as a number since 1970, or as a local time.

use std::collections::BTreeMap;

use drover_core::document::Value;
use drover_core::ids::LogTime;
use drover_core::readings::clock::time_of;
use jiff::Timestamp;
use jiff::civil::DateTime;
use jiff::fmt::strtime;
use jiff::fmt::temporal::Pieces;
use jiff::tz::{Offset, TimeZone};

/// Smaller numbers of seconds are more likely the number of a line, or a date such as 20261231.
const EPOCH_MS_MIN: u64 = 100_000_000_000;
/// Formats besides ISO 8601 that cannot be mistaken. `01/02/2026` can.
const FORMATS: &[&str] = &[
    "%d.%m.%Y %H:%M:%S%.f",
    "%d.%m.%Y %H:%M",
    "%d.%m.%Y",
    "%d.%m.%y %H:%M:%S%.f",
    "%d.%m.%y %H:%M",
    "%Y-%m-%d %H:%M:%S%.f",
    "%Y-%m-%d %H:%M",
    "%Y-%m-%d %H:%M:%S%.f %z",
    "%Y-%m-%d %H:%M:%S%.f %:z",
    "%d-%b-%Y %H:%M:%S%.f",
    "%d-%b-%y %H:%M:%S%.f",
];
pub(super) const NO_ZONE: &str = "give --zone, such as --zone Europe/Berlin or --zone UTC";
const WRONG_DIRECTION: &str = "the lines before it begin in the hour that occurs twice when summer time ends, \
    and may have been misdated by an hour: sort the file with the oldest line first";

/// The device, and the name of the reading if each line has only one.
pub(super) type Series<'a> = (&'a str, &'a str);
type Parsed = (DateTime, Option<Offset>);

#[derive(Debug)]
pub(super) struct Times {
    pub(super) zone: Option<TimeZone>,
    pub(super) format: Option<String>,
    /// The last local time of each series.
    last: BTreeMap<(String, String), Last>,
    /// Whether the series that last showed a direction has its newest line first.
    descends: bool,
}

#[derive(Debug, Clone, Copy)]
struct Last {
    time: Timestamp,
    /// In a repeated hour: whether the series is read as descending.
    descends: Option<bool>,
    /// The series began in this repeated hour, so its direction is assumed.
    is_assumed: bool,
}

impl Times {
    pub(super) fn new(zone: Option<TimeZone>) -> Self {
        Self { zone, format: None, last: BTreeMap::new(), descends: false }
    }

    pub(super) fn of_value(
        &mut self,
        value: &Value,
        series: Series<'_>,
    ) -> Result<LogTime, String> {
        match value.as_text() {
            Some(text) => self.of_text(text, series),
            None => epoch(value).ok_or_else(|| "its time is missing, or is no time".to_owned()),
        }
    }

    pub(super) fn of_text(&mut self, text: &str, series: Series<'_>) -> Result<LogTime, String> {
        if let Some(format) = &self.format {
            let parsed = strptime(format, text)
                .ok_or_else(|| format!("{text:.40} is no time of the format {format}"))?;
            return self.of_parsed(parsed, series);
        }
        let wrong = || format!("{text:.40} is no time: give --time-format or --time-column");
        // Excel's 1.79289E+12 has lost its last digits.
        if text.parse::<f64>().is_ok() && !text.contains(['e', 'E']) {
            let number = text.parse().map_or_else(|_| Value::Text(text.to_owned()), Value::Integer);
            return epoch(&number).ok_or_else(wrong);
        }
        let dashed = (text.as_bytes().get(4) == Some(&b'/')).then(|| text.replacen('/', "-", 2));
        let text = dashed.as_deref().unwrap_or(text);
        let parsed = self.with_abbreviation(text).or_else(|| parse(text)).ok_or_else(wrong)?;
        self.of_parsed(parsed, series)
    }

    /// Reads a time that ends with `UTC`, or with an abbreviation of the given zone, such as `CEST`.
    fn with_abbreviation(&self, text: &str) -> Option<Parsed> {
        let (text, name) =
            text.rsplit_once(' ').filter(|(_, name)| name.starts_with(char::is_alphabetic))?;
        let (local, offset) = parse(text)?;
        if matches!(name, "UTC" | "GMT") {
            return Some((local, offset.or(Some(Offset::UTC))));
        }
        let zone = self.zone.as_ref()?;
        let meanings = zone.to_ambiguous_timestamp(local);
        let mut times = [meanings.earlier(), meanings.later()].into_iter().flatten();
        let time = times.find(|time| zone.to_offset_info(*time).abbreviation() == name)?;
        Some((local, Some(zone.to_offset(time))))
    }

    fn of_parsed(
        &mut self,
        (local, offset): Parsed,
        series: Series<'_>,
    ) -> Result<LogTime, String> {
        match offset {
            Some(offset) => since_1970(offset.to_timestamp(local).map_err(|it| it.to_string())?),
            None => self.of_local(local, series),
        }
    }

    /// When summer time ends, an hour occurs twice. A time that does not follow the one before is in the second.
    /// A series with the newest line first enters that hour from above, and so begins with the second.
    /// A series that begins in that hour takes the direction of the series before it. It is an error if it leaves the other way.
    pub(super) fn of_local(
        &mut self,
        local: DateTime,
        series: Series<'_>,
    ) -> Result<LogTime, String> {
        let zone = self.zone.as_ref().ok_or_else(|| format!("its time has no zone: {NO_ZONE}"))?;
        let meanings = zone.to_ambiguous_timestamp(local);
        let first = meanings.compatible().map_err(|error| error.to_string())?;
        let second = meanings.later().unwrap_or(first);
        let key = (series.0.to_owned(), series.1.to_owned());
        let last = self.last.get(&key).copied();
        if first == second {
            self.last.insert(key, Last { time: first, descends: None, is_assumed: false });
            if let Some(last) = last.filter(|last| last.time != first) {
                self.descends = first < last.time;
                if last.is_assumed && last.descends != Some(self.descends) {
                    return Err(WRONG_DIRECTION.to_owned());
                }
            }
            return since_1970(first);
        }
        let repeated_hour = second.duration_since(first);
        let is_near = |last: &Last| last.time.duration_since(first).abs() < repeated_hour * 2;
        let (descends, is_assumed) = match last {
            None => (self.descends, true),
            Some(last) => match last.descends.filter(|_| is_near(&last)) {
                Some(descends) => (descends, last.is_assumed),
                None => (last.time > second, false),
            },
        };
        let is_second =
            last.map_or(
                descends,
                |last| {
                    if descends { second < last.time } else { first <= last.time }
                },
            );
        let time = if is_second { second } else { first };
        self.last.insert(key, Last { time, descends: Some(descends), is_assumed });
        since_1970(time)
    }
}

/// Splits a title such as `Date/time UTC` or `Date Time, GMT-04:00` into its name and its zone.
pub(super) fn split_zone(title: &str) -> Option<(&str, TimeZone)> {
    let upper = title.to_ascii_uppercase();
    let at = upper.rfind("UTC").or_else(|| upper.rfind("GMT"))?;
    let digits = title[at + 3..].replace([' ', ':', ')', ']'], "");
    let number = if digits.is_empty() { 0 } else { i32::from(digits.parse::<i16>().ok()?) };
    let minutes = if digits.len() > 3 { number / 100 * 60 + number % 100 } else { number * 60 };
    let zone = TimeZone::fixed(Offset::from_seconds(minutes * 60).ok()?);
    Some((title[..at].trim_end_matches([' ', ',', '(', '[']), zone))
}

fn parse(text: &str) -> Option<Parsed> {
    let Ok(pieces) = Pieces::parse(text) else {
        return FORMATS.iter().find_map(|format| strptime(format, text));
    };
    Some((pieces.date().to_datetime(pieces.time().unwrap_or_default()), pieces.to_numeric_offset()))
}

fn strptime(format: &str, text: &str) -> Option<Parsed> {
    let parts = strtime::parse(format, text).ok()?;
    // `%Y` also accepts a year of two digits.
    Some((parts.to_datetime().ok().filter(|local| local.year() >= 100)?, parts.offset()))
}

fn epoch(number: &Value) -> Option<LogTime> {
    time_of(number, None).filter(|time| time.get() >= EPOCH_MS_MIN)
}

pub(super) fn since_1970(time: Timestamp) -> Result<LogTime, String> {
    let ms = time.as_millisecond().try_into().map_err(|_| "its time is before 1970".to_owned());
    ms.map(LogTime::new)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_usual_ways_to_write_a_time_agree_and_a_repeated_hour_is_kept_apart() {
        // 2026-10-25 00:30 UTC, half an hour before summer time ends.
        const FIRST: u64 = 1_792_888_200_000;
        let berlin = || Times::new(TimeZone::get("Europe/Berlin").ok());
        for text in [
            "2026-10-25T00:30:00Z",
            "2026-10-25 01:30:00.000+01",
            "2026-10-25 00:30:00 UTC",
            "2026/10/25 02:30",
            "25.10.2026 02:30:00",
            "25.10.2026 02:30",
            "25.10.26 2:30",
            "25-Oct-26 02:30:00",
            "2026-10-25 02:30:00 CEST",
            "2026-10-25 01:30:00 +0100",
            "1792888200",
            "1792888200.0",
            "1792888200000000000",
        ] {
            assert_eq!(berlin().of_text(text, ("a", "")), Ok(LogTime::new(FIRST)), "{text}");
        }
        let mut times = berlin();
        let night =
            [("a", "02:30"), ("b", "02:30"), ("a", "02:00"), ("a", "02:30"), ("a", "03:00")];
        let minutes = night.map(|(device, time)| {
            let time = times.of_text(&format!("2026-10-25 {time}"), (device, "")).expect(time);
            time.since_ms(LogTime::new(FIRST)) / 60_000
        });
        assert_eq!(minutes, [0, 0, 30, 60, 90]);
        let mut newest_first = berlin();
        let minutes = ["03:30", "03:00", "02:45", "02:30", "02:45", "02:30"].map(|time| {
            let time = newest_first.of_text(&format!("2026-10-25 {time}"), ("a", "")).expect(time);
            time.since_ms(LogTime::new(FIRST)) / 60_000
        });
        assert_eq!(minutes, [120, 90, 75, 60, 15, 0]);
        for text in ["", "17", "20261025", "noon", "1969-12-31T23:59:59Z", "2026-10-25 02:30"] {
            Times::new(None).of_text(text, ("a", "")).expect_err(text);
        }
    }

    /// The minutes after 00:00 UTC at which the lines are dated, on the day when summer time ends in Berlin.
    fn night(lines: &[(&str, &str)]) -> Vec<Result<u64, String>> {
        const MIDNIGHT: LogTime = LogTime::new(1_792_886_400_000);
        let mut times = Times::new(TimeZone::get("Europe/Berlin").ok());
        let mut date = |&(device, time): &(&str, &str)| {
            let time = times.of_text(&format!("2026-10-25 {time}"), (device, ""))?;
            Ok(time.since_ms(MIDNIGHT) / 60_000)
        };
        lines.iter().map(&mut date).collect()
    }

    #[test]
    fn a_device_that_begins_in_the_repeated_hour_has_the_direction_of_the_others() {
        // From the last line of `a` to the only one of `b`, the times fall.
        let rising = [("a", "04:00"), ("a", "05:00"), ("b", "03:30")];
        let lines = [("c", "02:30"), ("c", "02:15"), ("c", "03:00")];
        assert_eq!(night(&[rising, lines].concat()), [180, 240, 150, 30, 75, 120].map(Ok));
        let falling = [("a", "04:00"), ("a", "03:00"), ("b", "05:00")];
        let lines = [("c", "02:15"), ("c", "02:30"), ("c", "01:59")];
        assert_eq!(night(&[falling, lines].concat()), [180, 120, 240, 75, 30, 0].map(Ok));
    }

    #[test]
    fn a_file_that_begins_in_the_repeated_hour_and_falls_is_reported() {
        let dated = night(&[("a", "02:30"), ("a", "02:00"), ("a", "01:30"), ("a", "01:00")]);
        assert_eq!(dated[2..], [Err(WRONG_DIRECTION.to_owned()), Ok(0)]);
    }
}
