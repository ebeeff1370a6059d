//! The times of a file to import: with a zone, as a number since 1970, or as a local time.

use std::collections::BTreeMap;

use drover_core::document::Value;
use drover_core::ids::LogTime;
use drover_core::readings::clock::time_of;
use jiff::Timestamp;
use jiff::civil::DateTime;
use jiff::fmt::temporal::Pieces;
use jiff::tz::TimeZone;

/// Smaller numbers of seconds are more likely the number of a line, or a date such as 20261231.
const EPOCH_MS_MIN: u64 = 100_000_000_000;
/// Local times that are not in the order of ISO 8601, and cannot be mistaken.
const FORMATS: [&str; 2] = ["%d.%m.%Y %H:%M:%S%.f", "%d.%m.%Y %H:%M"];
pub(super) const NO_ZONE: &str = "give --zone, such as --zone Europe/Berlin or --zone UTC";

/// The device, and the name of the reading if each line has only one.
pub(super) type Series<'a> = (&'a str, &'a str);

#[derive(Debug)]
pub(super) struct Times {
    zone: Option<TimeZone>,
    /// The last time of each series that lay in a repeated hour.
    repeated: BTreeMap<(String, String), Timestamp>,
}

impl Times {
    pub(super) fn new(zone: Option<TimeZone>) -> Self {
        Self { zone, repeated: BTreeMap::new() }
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
        let wrong = || format!("{text:.40} is no time: write it as 2026-12-31T23:59:00Z");
        if text.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.') {
            let number = text.parse().map_or_else(|_| Value::Text(text.to_owned()), Value::Integer);
            return epoch(&number).ok_or_else(wrong);
        }
        let dashed = (text.as_bytes().get(4) == Some(&b'/')).then(|| text.replacen('/', "-", 2));
        let utc = text.strip_suffix(" UTC").map(|text| format!("{text}Z"));
        let Ok(pieces) = Pieces::parse(dashed.as_deref().or(utc.as_deref()).unwrap_or(text)) else {
            let local = FORMATS.iter().find_map(|format| DateTime::strptime(format, text).ok());
            return self.of_local(local.ok_or_else(wrong)?, series);
        };
        let local = pieces.date().to_datetime(pieces.time().unwrap_or_default());
        match pieces.to_numeric_offset() {
            Some(offset) => since_1970(offset.to_timestamp(local).map_err(|_| wrong())?),
            None => self.of_local(local, series),
        }
    }

    /// When summer time ends, an hour occurs twice. A time that does not follow the one before is in the second.
    pub(super) fn of_local(
        &mut self,
        local: DateTime,
        series: Series<'_>,
    ) -> Result<LogTime, String> {
        let zone = self.zone.as_ref().ok_or_else(|| format!("its time has no zone: {NO_ZONE}"))?;
        let meanings = zone.to_ambiguous_timestamp(local);
        let mut time = meanings.compatible().map_err(|error| error.to_string())?;
        if meanings.is_ambiguous()
            && let Ok(later) = meanings.later()
        {
            let key = (series.0.to_owned(), series.1.to_owned());
            let repeated_hour = later.duration_since(time);
            let is_passed =
                |last: &Timestamp| time <= *last && last.duration_since(later) < repeated_hour;
            if self.repeated.get(&key).is_some_and(is_passed) {
                time = later;
            }
            self.repeated.insert(key, time);
        }
        since_1970(time)
    }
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
        for text in ["", "17", "20261025", "noon", "1969-12-31T23:59:59Z", "2026-10-25 02:30"] {
            Times::new(None).of_text(text, ("a", "")).expect_err(text);
        }
    }
}
