//! Local times, for the schedules of rules and the maintenance windows of campaigns. The core has no database of time zones.

use drover_core::definitions::Rule;
use drover_core::firmware::window::LocalTime;
use drover_core::ids::LogTime;
use jiff::Timestamp;
use jiff::tz::TimeZone;

use super::Invalid;

/// `None`: there is no such zone.
pub(crate) fn local_time(zone: &str, at: LogTime) -> Option<LocalTime> {
    let at = Timestamp::from_millisecond(at.get().try_into().ok()?).ok()?;
    let local = TimeZone::get(zone).ok()?.to_datetime(at);
    let (hour, minute) = (local.hour().unsigned_abs(), local.minute().unsigned_abs());
    let day = local.weekday().to_monday_zero_offset().unsigned_abs();
    Some(LocalTime { day, minute: u16::from(hour) * 60 + u16::from(minute) })
}

/// The reason to refuse the name of a zone. `None`: the zone exists.
pub fn problem(zone: &str) -> Option<String> {
    let is_unknown = TimeZone::get(zone).is_err();
    is_unknown.then(|| format!("there is no time zone {zone}: use one such as Europe/Berlin"))
}

/// Refuses a schedule with an unknown zone.
pub fn check(rule: &Rule) -> Result<(), Invalid> {
    let versions = [Some(rule), rule.stable.as_deref()].into_iter().flatten();
    let mut zones = versions.filter_map(|rule| Some(&rule.schedule.as_ref()?.window.zone));
    let Some(problem) = zones.find_map(|zone| problem(zone)) else { return Ok(()) };
    Err(Invalid::new("schedule.zone", problem))
}

#[cfg(test)]
mod tests {
    use drover_core::readings::clock::rfc_3339;

    use super::*;

    #[test]
    fn the_hour_before_three_occurs_twice_when_summer_time_ends() {
        let local = |time| {
            let at = rfc_3339(&format!("2026-10-25T{time}:00Z")).expect("a time");
            local_time("Europe/Berlin", at).map(|local| (local.day, local.minute))
        };
        let expected = [150, 179, 120, 150, 180].map(|minute| Some((6, minute)));
        assert_eq!(["00:30", "00:59", "01:00", "01:30", "02:00"].map(local), expected);
        assert_eq!(local_time("Europe/Atlantis", LogTime::new(0)), None);
    }
}
