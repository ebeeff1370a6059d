//! Maintenance windows: the local times at which a device may be offered an update.

use crate::twin::Twin;

/// The days of the week, as documents name them.
pub const DAYS: [&str; 7] = ["mon", "tue", "wed", "thu", "fri", "sat", "sun"];

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Window {
    /// The days on which it opens, from Monday.
    pub days: [bool; 7],
    /// Minutes after midnight. If `to` is not later than `from`, the window closes on the next day.
    pub from: u16,
    pub to: u16,
    /// The IANA time zone of devices that have none of their own.
    pub zone: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LocalTime {
    /// 0 is Monday.
    pub day: u8,
    /// Minutes after midnight.
    pub minute: u16,
}

impl Window {
    pub fn is_open(&self, LocalTime { day, minute }: LocalTime) -> bool {
        let opens = |days_ago: usize| self.days[(usize::from(day) + 7 - days_ago) % 7];
        if self.from < self.to {
            return opens(0) && (self.from..self.to).contains(&minute);
        }
        opens(0) && minute >= self.from || opens(1) && minute < self.to
    }
}

/// A device's own time zone: its tag `timeZone`, or else the reported property of that name.
pub(super) fn zone(twin: &Twin) -> Option<String> {
    let sections = [&*twin.tags, &twin.reported.properties];
    sections.iter().find_map(|section| section.get("timeZone").and_then(super::report::name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_window_over_midnight_belongs_to_the_day_on_which_it_opens() {
        let days = [false, false, false, false, false, false, true];
        let window = Window { days, from: 23 * 60, to: 60, zone: String::new() };
        let is_open = |day, minute| window.is_open(LocalTime { day, minute });
        assert!(is_open(6, 23 * 60) && is_open(0, 59));
        assert!(!is_open(6, 30) && !is_open(0, 60) && !is_open(0, 23 * 60));
    }

    #[test]
    fn a_window_closes_on_the_same_day_or_after_24_hours() {
        let days = [false, false, true, false, false, false, false];
        for (to, last) in [(120, (2, 119)), (60, (3, 59))] {
            let window = Window { days, from: 60, to, zone: String::new() };
            for day in 0..7 {
                for minute in [59, 60, 119, 120] {
                    let expected = ((2, 60)..=last).contains(&(day, minute));
                    assert_eq!(
                        window.is_open(LocalTime { day, minute }),
                        expected,
                        "{day} {minute}"
                    );
                }
            }
        }
    }
}
