//! The moments at which a timetable is due in a time zone.
//!
//! Each chosen day has exactly one. A time that summer time skips is due an hour later, and one that it repeats is due the first time.

use std::iter::successors;

use drover_core::definitions::Timetable;
use drover_core::ids::LogTime;
use jiff::Timestamp;
use jiff::civil::{Date, DateTime};
use jiff::tz::TimeZone;

pub(super) fn local(zone: &TimeZone, at: LogTime) -> Option<DateTime> {
    Some(zone.to_datetime(Timestamp::from_millisecond(at.get().try_into().ok()?).ok()?))
}

/// The due times after `done`, in their order.
pub(super) fn after(
    timetable: Timetable,
    zone: &TimeZone,
    done: LogTime,
) -> impl Iterator<Item = LogTime> {
    let first = local(zone, done).and_then(|it| it.date().yesterday().ok());
    let days = successors(first, |day: &Date| day.tomorrow().ok());
    let moment = move |day: Date| {
        let time = day.at(timetable.hour.cast_signed(), timetable.minute.cast_signed(), 0, 0);
        Some(LogTime::new(zone.to_timestamp(time).ok()?.as_millisecond().try_into().ok()?))
    };
    days.filter(move |day| is_chosen(timetable, *day))
        .filter_map(moment)
        .filter(move |at| *at > done)
}

fn is_chosen(timetable: Timetable, day: Date) -> bool {
    let weekday = usize::from(day.weekday().to_monday_zero_offset().unsigned_abs());
    let is_day = |wanted: u8| day.day() == wanted.cast_signed().min(day.days_in_month());
    timetable.days[weekday] && timetable.day_of_month.is_none_or(is_day)
}

#[cfg(test)]
mod tests {
    use drover_core::documents::{iso_time, parse_time};

    use super::*;

    const NIGHTLY: Timetable =
        Timetable { hour: 2, minute: 30, days: [true; 7], day_of_month: None };

    /// The next three due times in Berlin, as month, day and time in UTC.
    fn next(timetable: Timetable, done: &str) -> Vec<String> {
        let zone = TimeZone::get("Europe/Berlin").expect("a zone");
        let done = parse_time(&format!("2026-{done}:00Z")).expect("a time");
        after(timetable, &zone, done).take(3).map(|at| iso_time(at)[5..16].to_owned()).collect()
    }

    #[test]
    fn summer_time_neither_skips_nor_repeats_a_report() {
        assert_eq!(next(NIGHTLY, "03-27T01:30"), ["03-28T01:30", "03-29T01:30", "03-30T00:30"]);
        assert_eq!(next(NIGHTLY, "10-24T00:00"), ["10-24T00:30", "10-25T00:30", "10-26T01:30"]);
    }

    #[test]
    fn a_short_month_is_due_on_its_last_day_and_a_week_on_its_days() {
        let monthly = Timetable { day_of_month: Some(31), ..NIGHTLY };
        assert_eq!(next(monthly, "02-01T00:00"), ["02-28T01:30", "03-31T00:30", "04-30T00:30"]);
        let days = [true, false, false, false, true, false, false];
        let weekly = Timetable { days, ..NIGHTLY };
        assert_eq!(next(weekly, "01-01T00:00"), ["01-02T01:30", "01-05T01:30", "01-09T01:30"]);
    }
}
