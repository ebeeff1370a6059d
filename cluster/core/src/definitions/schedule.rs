//! The member `schedule` of a rule or a notification: the local times at which it applies.
//!
//! ```json
//! {"days": ["mon", "tue"], "from": "08:00", "until": "18:00", "zone": "Europe/Berlin", "zoneTag": "timezone",
//!  "skipDates": ["2027-12-24"], "outside": false}
//! ```

use std::collections::BTreeSet;

use super::{Kind, Members, violation};
use crate::document::{Object, Value, Violation};
use crate::firmware::window::{DAYS, LocalTime, Window};
use crate::ids::LogTime;
use crate::query::{Path, Segment};
use crate::readings::clock::rfc_3339;
use crate::twin::Twin;

/// The zone of a stored schedule that names none.
const UTC: &str = "UTC";
const SKIPPED_MAX: usize = 400;
const MINUTE_MS: u64 = 60_000;
const DAY_MINUTES: i64 = 1_440;
/// 1970 began on a Thursday.
const FIRST_WEEKDAY: i64 = 3;
/// Summer time moves the clock by at most this many minutes.
const JUMP_MINUTES_MAX: i64 = 60;

/// Finds the local time in a named zone. `None`: there is no such zone. The core has no database of zones.
pub type Zones = fn(&str, LogTime) -> Option<LocalTime>;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Schedule {
    pub window: Window,
    /// The tag with a device's own zone.
    zone_tag: Option<Vec<Segment>>,
    /// The local dates on which the window does not open, in days since 1970.
    skipped: BTreeSet<i64>,
    /// It applies while the window is closed.
    is_outside: bool,
}

impl Schedule {
    pub(super) fn read(document: &Object) -> Result<Self, Violation> {
        let mut members = Members::given(document);
        let mut minute = |key| {
            let text = members.text(key)?.unwrap_or("00:00");
            minute_of_day(text).ok_or_else(|| violation(key, "give a time such as 08:00"))
        };
        let (from, to, days) = (minute("from")?, minute("until")?, take_days(&mut members)?);
        let zone = members.text("zone")?.unwrap_or(UTC).to_owned();
        let tag = members.text("zoneTag")?.map(Path::parse).transpose();
        let tag = tag.map_err(|_| violation("zoneTag", "name a tag, such as timezone"))?;
        let (skipped, is_outside) = (take_dates(&mut members)?, members.flag("outside", false)?);
        members.end()?;
        if is_outside && from == to && days == [true; 7] && skipped.is_empty() {
            return Err(violation("outside", "it would never apply: give days, hours or dates"));
        }
        let (window, zone_tag) = (Window { days, from, to, zone }, tag.map(|tag| tag.segments));
        Ok(Self { window, zone_tag, skipped, is_outside })
    }

    /// Gives a zone to each schedule in a definition that names none, and to the window of a campaign. Returns whether there
    /// was one.
    pub fn fill_zones(kind: Kind, document: &mut Object, zone: &str) -> bool {
        if !matches!(kind, Kind::Rule | Kind::Notification | Kind::Campaign) {
            return false;
        }
        let key = if kind == Kind::Campaign { "window" } else { "schedule" };
        let mut has_filled = false;
        if let Some(Value::Object(schedule)) = document.get_mut(key)
            && schedule.get("zone").is_none_or(|given| *given == Value::Null)
        {
            schedule.insert("zone".to_owned(), Value::Text(zone.to_owned()));
            has_filled = true;
        }
        if let Some(Value::Object(stable)) = document.get_mut("stable") {
            has_filled |= Self::fill_zones(kind, stable, zone);
        }
        has_filled
    }

    /// Names the zone in which a stored definition runs, so that a copy of it keeps its meaning. Returns whether one was missing.
    pub fn name_stored_zones(kind: Kind, stored: &mut Object) -> bool {
        Self::fill_zones(kind, stored, UTC)
    }

    /// The zone that a device names in its tag.
    pub(crate) fn zone_of<'a>(&self, twin: &'a Twin) -> Option<&'a str> {
        Segment::find(&twin.tags, self.zone_tag.as_ref()?)?.as_text()
    }

    /// A device whose own zone is unknown has that of the schedule. If that is unknown too, the rule must not fall silent.
    pub(crate) fn is_open(&self, zones: Zones, own: Option<&str>, at: LogTime) -> bool {
        let minute = (at.get() / MINUTE_MS).cast_signed();
        let within = |zone: &str| self.is_within(minute, |minute| offset(zones, zone, minute));
        let is_within = own.and_then(within).or_else(|| within(&self.window.zone));
        is_within.is_none_or(|is_within| is_within != self.is_outside)
    }

    /// Whether the window is open at a minute since 1970. `None`: the zone is unknown.
    ///
    /// A switching time that summer time skips takes effect at the jump. If the jump skips two, they would cancel each other, so
    /// both follow the former clock. An hour that is repeated keeps the state in which its first pass has ended.
    fn is_within(&self, minute: i64, offset: impl Fn(i64) -> Option<i64>) -> Option<bool> {
        let (former, present) = (offset(minute - JUMP_MINUTES_MAX)?, offset(minute)?);
        let (by_former, by_present) = (self.has(minute + former), self.has(minute + present));
        if former == present {
            return Some(by_present);
        }
        let jump = (minute - JUMP_MINUTES_MAX..=minute).find(|it| offset(*it) == Some(present))?;
        if former > present {
            return Some(self.has((minute + present).max(jump - 1 + former)));
        }
        let is_skipped = minute + former < jump + present
            && self.has(jump - 1 + former) != by_former
            && self.has(jump + present) != by_former;
        Some(if is_skipped { by_former } else { by_present })
    }

    /// Whether the window is open at a local time, in minutes since 1970. Its hours belong to the date on which they begin.
    fn has(&self, local: i64) -> bool {
        let day = (local.div_euclid(DAY_MINUTES) + FIRST_WEEKDAY).rem_euclid(7) as u8;
        let time = LocalTime { day, minute: local.rem_euclid(DAY_MINUTES) as u16 };
        let date = (local - i64::from(self.window.from)).div_euclid(DAY_MINUTES);
        self.window.is_open(time) && !self.skipped.contains(&date)
    }
}

/// By how many minutes a zone is ahead of UTC, at a minute since 1970.
fn offset(zones: Zones, zone: &str, minute: i64) -> Option<i64> {
    const WEEK: i64 = 7 * DAY_MINUTES;
    let minute = minute.max(0);
    let local = zones(zone, LogTime::new(minute.cast_unsigned() * MINUTE_MS))?;
    let of_week = (i64::from(local.day) - FIRST_WEEKDAY) * DAY_MINUTES + i64::from(local.minute);
    Some((of_week - minute + WEEK / 2).rem_euclid(WEEK) - WEEK / 2)
}

fn take_dates(members: &mut Members<'_>) -> Result<BTreeSet<i64>, Violation> {
    let dates = members.texts("skipDates")?;
    if dates.len() > SKIPPED_MAX {
        return Err(violation("skipDates", format!("give at most {SKIPPED_MAX} dates")));
    }
    let days = |date: &String| {
        let problem =
            || violation("skipDates", format!("write {date} as a date, such as 2027-12-24"));
        let midnight = rfc_3339(&format!("{date}T00:00:00Z")).ok_or_else(problem)?;
        Ok((midnight.get() / MINUTE_MS).cast_signed() / DAY_MINUTES)
    };
    dates.iter().map(days).collect()
}

/// The chosen days of the week, from Monday. An empty list chooses all.
pub(super) fn take_days(members: &mut Members<'_>) -> Result<[bool; 7], Violation> {
    let days = members.texts("days")?;
    if days.len() > DAYS.len() || !days.iter().all(|day| DAYS.contains(&day.as_str())) {
        return Err(violation("days", format!("use {}", DAYS.join(", "))));
    }
    Ok(DAYS.map(|day| days.is_empty() || days.iter().any(|given| given == day)))
}

/// `24:00` is midnight, too.
pub(super) fn minute_of_day(text: &str) -> Option<u16> {
    let (hour, minute) = text.split_once(':')?;
    let (hour, minute): (u16, u16) = (hour.parse().ok()?, minute.parse().ok()?);
    (hour < 24 && minute < 60 || (hour, minute) == (24, 0)).then(|| hour % 24 * 60 + minute)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::documents::iso_time;
    use crate::ids::Etag;
    use crate::json::parse_object;
    use crate::testing::object;

    #[test]
    fn a_time_of_day_ends_at_midnight() {
        let times = ["00:00", "8:05", "23:59", "24:00"];
        assert_eq!(times.map(minute_of_day), [0, 485, 1_439, 0].map(Some));
        assert_eq!(["24:01", "25:00", "8:60", "8"].map(minute_of_day), [None; 4]);
    }

    #[test]
    fn a_schedule_has_the_named_days_or_all() {
        let days =
            |list| Schedule::read(&object(&format!("{{days:[{list}]}}"))).map(|it| it.window.days);
        assert_eq!(days("sun,tue"), Ok([false, true, false, false, false, false, true]));
        assert_eq!(days(""), Ok([true; 7]));
        assert_eq!(days("mon,tue,wed,thu,fri,sat,sun"), Ok([true; 7]));
        days("mon,tue,wed,thu,fri,sat,sun,mon").expect_err("eight days");
    }

    /// Berlin in the spring of 2027: at 01:00 UTC on 28 March, the clock jumps from 02:00 to 03:00.
    fn berlin(_: &str, at: LogTime) -> Option<LocalTime> {
        let is_summer = at >= rfc_3339("2027-03-28T01:00:00Z")?;
        let minutes = at.get() / MINUTE_MS + if is_summer { 120 } else { 60 };
        Some(LocalTime { day: ((minutes / 1_440 + 3) % 7) as u8, minute: (minutes % 1_440) as u16 })
    }

    /// When a schedule begins and ends to apply within two days, as days and times in UTC.
    fn switches(members: &str, midnight: &str) -> String {
        let document = parse_object(format!("{{{members}}}").as_bytes()).expect("JSON");
        let schedule = Schedule::read(&document).expect(members);
        let first = rfc_3339(&format!("{midnight}T00:00:00Z")).expect("a date");
        let is_open = |at| schedule.is_open(berlin, None, at);
        let times = (0..2 * 1_440).map(|minute| first.plus_ms(minute * MINUTE_MS));
        let switches = times.filter(|at| is_open(*at) != is_open(at.minus_ms(1)));
        let shown = |at| format!("{}{}", if is_open(at) { '+' } else { '-' }, &iso_time(at)[8..16]);
        switches.map(shown).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn every_switching_time_takes_effect_when_summer_time_begins() {
        for (from, until, expected) in [
            ("02:15", "02:45", "+28T01:15 -28T01:45 +29T00:15 -29T00:45"),
            ("02:00", "03:00", "+28T01:00 -28T02:00 +29T00:00 -29T01:00"),
            ("02:45", "02:15", "-28T01:15 +28T01:45 -29T00:15 +29T00:45"),
            ("02:30", "03:30", "+28T01:00 -28T01:30 +29T00:30 -29T01:30"),
            ("03:10", "03:20", "+28T01:10 -28T01:20 +29T01:10 -29T01:20"),
            ("22:00", "02:30", "-28T01:00 +28T20:00 -29T00:30 +29T20:00"),
        ] {
            let hours = format!(r#""from":"{from}","until":"{until}""#);
            assert_eq!(switches(&hours, "2027-03-28"), expected, "{hours}");
        }
    }

    #[test]
    fn a_skipped_date_is_local_and_belongs_to_the_times_outside() {
        let skip = r#""skipDates":["2027-01-06"]"#;
        for (members, expected) in [
            ("", "+06T23:00"),
            (r#""from":"08:00","until":"18:00","#, "+07T07:00 -07T17:00"),
            (r#""from":"08:00","until":"18:00","outside":true,"#, "-07T07:00 +07T17:00"),
            (r#""from":"22:00","until":"06:00","#, "-06T05:00 +07T21:00"),
        ] {
            assert_eq!(switches(&format!("{members}{skip}"), "2027-01-06"), expected, "{members}");
        }
        for wrong in [
            r#"{"skipDates":["2027-02-30"]}"#,
            r#"{"skipDates":["24.12."]}"#,
            r#"{"outside":true}"#,
        ] {
            Schedule::read(&parse_object(wrong.as_bytes()).expect("JSON")).expect_err(wrong);
        }
    }

    #[test]
    fn only_a_schedule_without_a_zone_gets_one() {
        let mut rule = object("{schedule:{zone:Tokyo},stable:{schedule:{}}}");
        Schedule::fill_zones(Kind::Rule, &mut rule, "Chicago");
        assert_eq!(rule, object("{schedule:{zone:Tokyo},stable:{schedule:{zone:Chicago}}}"));
        assert!(!Schedule::name_stored_zones(Kind::Rule, &mut rule));
        let mut stored = object("{schedule:{}}");
        assert!(Schedule::name_stored_zones(Kind::Rule, &mut stored));
        assert_eq!(stored, object("{schedule:{zone:UTC}}"));
    }

    #[test]
    fn the_zone_of_a_device_comes_first_and_an_unknown_zone_silences_no_rule() {
        let zones: Zones =
            |zone, _| Some(LocalTime { day: zone.strip_prefix("day")?.parse().ok()?, minute: 1 });
        let at = LogTime::new(1);
        for (zone, tags, is_open) in [
            ("day0", "{}", true),
            ("day0", "{tz:day1}", false),
            ("day1", "{tz:day0}", true),
            ("day1", "{tz:mars}", false),
            ("mars", "{}", true),
        ] {
            let schedule =
                Schedule::read(&object(&format!("{{days:[mon],zone:{zone},zoneTag:tz}}"))).unwrap();
            let twin = Twin::new(Etag::new(1), &object(tags), &Object::new(), at).unwrap();
            assert_eq!(
                schedule.is_open(zones, schedule.zone_of(&twin), at),
                is_open,
                "{zone} {tags}"
            );
        }
    }
}
