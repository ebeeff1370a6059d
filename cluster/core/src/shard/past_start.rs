//! Where the past of a device begins for callers with a scope (decision 109). Callers without a scope see all of it.

use minicbor::{Decode, Encode};

use crate::alarm::{Alarm, Note};
use crate::ids::{CommandSequence, GenerationId, LogTime, Offset};
use crate::readings::clock::{AHEAD_MS_MAX, LATE_MS};
use crate::readings::rollup::HOUR_MS;

/// Why the alarms of failed actions end when a past is cleaned.
pub(crate) const CHANGED_CUSTOMER: &str = "the device has changed its customer";

/// The moment at which a past was cleaned. The default hides nothing.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Encode, Decode)]
pub struct PastStart {
    /// Earlier items of the stream are hidden.
    #[n(0)]
    pub offset: Offset,
    /// Earlier samples are hidden, even if they arrive later.
    #[n(1)]
    pub at: LogTime,
    /// The last command that is hidden.
    #[n(2)]
    pub last_command: CommandSequence,
    /// The latest stamp that a hidden item can have, if that is after `at`. The cluster's time has been set back then.
    #[n(3)]
    pub ahead: Option<LogTime>,
}

/// The part of an id's history that a scope sees.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct Visible {
    /// A former device with the same id may have been in another scope.
    #[n(0)]
    pub generation: GenerationId,
    #[n(1)]
    pub start: PastStart,
}

impl PastStart {
    pub fn hides_nothing(self) -> bool {
        self.offset == Offset::default()
    }

    /// The offset of the last hidden item.
    pub fn last_hidden(self) -> Option<Offset> {
        self.offset.get().checked_sub(1).map(Offset::new)
    }

    /// Whether the rules that scopes can read must ignore a sample.
    ///
    /// A clock that was set back to before the start must not blind them. But a late sample may then be from before the change.
    pub(crate) fn hides_sample(self, time: LogTime, (offset, received): (Offset, LogTime)) -> bool {
        let may_be_former = received >= self.at || received.since_ms(time) > LATE_MS;
        offset < self.offset || time < self.at && may_be_former
    }

    /// The start of a module or a child, whose device or gateway has the start `above`.
    pub fn below(self, above: Self) -> Self {
        if above.offset > self.offset {
            Self { last_command: self.last_command, ..above }
        } else {
            self
        }
    }

    /// No hidden message has a sample from this time on. The clock of a device may be ahead.
    pub fn unmixed_from(self) -> LogTime {
        let latest = self.ahead.unwrap_or(self.at);
        if self.hides_nothing() { LogTime::default() } else { latest.plus_ms(AHEAD_MS_MAX + 1) }
    }

    /// The first hour whose rollups have no hidden sample. Earlier hours must be read from messages.
    pub fn rollups_from(self) -> LogTime {
        LogTime::new(self.unmixed_from().get().next_multiple_of(HOUR_MS))
    }

    /// Whether an alarm has nothing of the hidden past.
    pub fn shows_whole(self, alarm: &Alarm) -> bool {
        self.hides_nothing() || alarm.raised >= self.at && alarm.is_former.is_none()
    }

    /// Whether an alarm is shown. One that has lasted beyond the start begins there, and loses all that tells of earlier times.
    pub fn show_alarm(self, alarm: &mut Alarm) -> bool {
        if self.shows_whole(alarm) {
            return true;
        }
        let from = self.ahead.map_or(self.at, LogTime::next);
        // An alarm with a reason was withdrawn, usually because its rule watches only the former scope.
        if alarm.cleared.as_ref().is_some_and(|end| end.at < from || !end.text.is_empty()) {
            return false;
        }
        let is_later = |note: &Note| note.at >= from;
        alarm.comments.retain(is_later);
        alarm.acknowledged = alarm.acknowledged.take().filter(is_later);
        // The text has the values that the rule has found.
        alarm.text.clone_from(&alarm.rule);
        (alarm.raised, alarm.late, alarm.notices) = (self.at, None, None);
        true
    }

    /// The same for the alarm in an event. An earlier alarm has only the event of its end: late samples may still end it before
    /// the start.
    pub fn show_alarm_event(self, alarm: &mut Alarm) -> bool {
        (self.shows_whole(alarm) || !alarm.is_open()) && self.show_alarm(alarm)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::alarm::{Handling, Severity};
    use crate::ids::Etag;

    fn start(at_ms: u64) -> PastStart {
        PastStart { offset: Offset::new(7), at: LogTime::new(at_ms), ..PastStart::default() }
    }

    #[test]
    fn rollups_begin_with_the_first_hour_that_a_fast_clock_cannot_have_reached() {
        assert_eq!(PastStart::default().rollups_from().get(), 0);
        assert_eq!(start(HOUR_MS - AHEAD_MS_MAX - 1).rollups_from().get(), HOUR_MS);
        assert_eq!(start(HOUR_MS - AHEAD_MS_MAX).rollups_from().get(), 2 * HOUR_MS);
    }

    #[test]
    fn after_the_time_was_set_back_to_before_the_start_rules_ignore_only_late_samples() {
        let (start, now) = (start(9 * HOUR_MS), LogTime::new(HOUR_MS));
        assert!(!start.hides_sample(now.minus_ms(LATE_MS), (Offset::new(8), now)));
        assert!(start.hides_sample(now.minus_ms(LATE_MS + 1), (Offset::new(8), now)));
    }

    #[test]
    fn an_alarm_that_lasts_begins_at_the_start_without_its_earlier_notes() {
        let (start, time) = (start(100), LogTime::new);
        let mut open = Alarm::new("warm", Etag::new(1), Severity::High, time(10));
        open.text = "Warm: 9.5".to_owned();
        open.handle(&Handling::Acknowledge, "ada", time(20)).expect("it is open");
        for (by, at) in [("ada", 30), ("bob", 110)] {
            open.handle(&Handling::Comment { text: "seen".to_owned() }, by, time(at))
                .expect("open");
        }
        let mut shown = open.clone();
        assert!(!start.show_alarm_event(&mut shown) && start.show_alarm(&mut shown));
        assert_eq!((shown.raised, &*shown.text, &shown.acknowledged), (time(100), "warm", &None));
        assert!(shown.comments.iter().map(|note| note.by.as_str()).eq(["bob"]));
        for (reason, at, is_shown) in [("", 99, false), ("", 120, true), ("moved", 120, false)] {
            let mut ended = open.clone();
            ended.withdraw(reason, Offset::default(), time(at));
            assert_eq!(start.show_alarm_event(&mut ended), is_shown, "{reason} {at}");
        }
    }
}
