//! The member `schedule` of a rule: the local times of the week at which it raises alarms.
//!
//! ```json
//! {"days": ["mon", "tue"], "from": "08:00", "until": "18:00", "zone": "Europe/Berlin", "zoneTag": "timezone"}
//! ```

use super::{Members, violation};
use crate::document::{Object, Violation};
use crate::firmware::window::{DAYS, LocalTime, Window};
use crate::ids::LogTime;
use crate::query::{Path, Segment};
use crate::twin::Twin;

/// Finds the local time in a named zone. `None`: there is no such zone. The core has no database of zones.
pub type Zones = fn(&str, LogTime) -> Option<LocalTime>;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Schedule {
    pub window: Window,
    /// The tag with a device's own zone.
    zone_tag: Option<Vec<Segment>>,
}

impl Schedule {
    pub(super) fn read(document: &Object) -> Result<Self, Violation> {
        let mut members = Members::given(document);
        let mut minute = |key| {
            let text = members.text(key)?.unwrap_or("00:00");
            minute_of_day(text).ok_or_else(|| violation(key, "give a time such as 08:00"))
        };
        let (from, to, days) = (minute("from")?, minute("until")?, take_days(&mut members)?);
        let zone = members.text("zone")?.unwrap_or("UTC").to_owned();
        let tag = members.text("zoneTag")?.map(Path::parse).transpose();
        let tag = tag.map_err(|_| violation("zoneTag", "name a tag, such as timezone"))?;
        members.end()?;
        Ok(Self { window: Window { days, from, to, zone }, zone_tag: tag.map(|tag| tag.segments) })
    }

    /// The zone that a device names in its tag.
    pub(crate) fn zone_of<'a>(&self, twin: &'a Twin) -> Option<&'a str> {
        Segment::find(&twin.tags, self.zone_tag.as_ref()?)?.as_text()
    }

    /// A device whose own zone is unknown has that of the schedule. If that is unknown too, the rule must not fall silent.
    pub(crate) fn is_open(&self, zones: Zones, own: Option<&str>, at: LogTime) -> bool {
        let local = own.and_then(|own| zones(own, at)).or_else(|| zones(&self.window.zone, at));
        local.is_none_or(|local| self.window.is_open(local))
    }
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
    use crate::ids::Etag;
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
