//! Where the past of a device begins for callers with a scope (decision 109). Callers without a scope see all of it.

use minicbor::{Decode, Encode};

use crate::alarm::{Alarm, Note};
use crate::firmware::action::Updates;
use crate::ids::{CommandSequence, GenerationId, LogTime, Offset};
use crate::message::StoredMessage;
use crate::readings::clock::AHEAD_MS_MAX;
use crate::readings::rollup::HOUR_MS;
use crate::readings::samples::Sample;

/// Why the alarms of failed actions end at a history cutoff.
pub(crate) const CHANGED_CUSTOMER: &str = "the device has changed its customer";

/// The moment before which a scope does not see the history of a device: a cutoff, or its arrival from another value of a tag. The default hides nothing.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Encode, Decode)]
pub struct HistoryCutoff {
    /// Earlier items of the stream are hidden.
    #[n(0)]
    pub offset: Offset,
    /// Samples that state an earlier time are hidden, even if they arrive later.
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
    pub start: HistoryCutoff,
}

impl HistoryCutoff {
    pub fn hides_nothing(self) -> bool {
        self.offset == Offset::default()
    }

    /// Whether a sample of a message is hidden.
    pub fn hides(self, stored: &StoredMessage, sample: &Sample) -> bool {
        self.hides_stated(sample.stated, (stored.offset, stored.at))
    }

    /// The same by the time that it states. A sample without one is taken when it arrives, so its offset decides.
    pub fn hides_stated(
        self,
        stated: Option<LogTime>,
        (offset, received): (Offset, LogTime),
    ) -> bool {
        let is_former = |stated: LogTime| {
            // If either clock has gone back to the time before a regression, `at` may have been too early.
            let is_confirmed = received < self.latest() && stated <= received.plus_ms(AHEAD_MS_MAX);
            stated < self.at || !is_confirmed && self.may_hide(stated)
        };
        offset < self.offset || stated.is_some_and(is_former)
    }

    /// Whether a sample that arrives after the start may be hidden, if it states this time or a later one.
    pub fn may_hide(self, stated: LogTime) -> bool {
        stated < self.latest()
    }

    /// The latest time that the cluster has had up to the start.
    fn latest(self) -> LogTime {
        self.ahead.unwrap_or(self.at)
    }

    /// The start of a module or a child, whose device or gateway has the start `above`.
    pub fn below(self, above: Self) -> Self {
        if above.offset > self.offset {
            Self { last_command: self.last_command, ..above }
        } else {
            self
        }
    }

    /// No hidden sample has this time or a later one, unless it is postdated. The clock of a device may be ahead.
    pub fn unmixed_from(self) -> LogTime {
        if self.hides_nothing() {
            LogTime::default()
        } else {
            self.latest().plus_ms(AHEAD_MS_MAX + 1)
        }
    }

    /// The first hour whose rollups have no hidden sample. Earlier hours must be read from messages.
    pub fn rollups_from(self) -> LogTime {
        LogTime::new(self.unmixed_from().get().next_multiple_of(HOUR_MS))
    }

    /// Whether any campaign of a twin is shown. Those that are not open and have not moved since the start are removed.
    pub fn show_updates(self, updates: &mut Updates) -> bool {
        updates.0.retain(|membership| {
            let action = membership.action();
            self.hides_nothing() || action.state.is_open() || action.changed > self.latest()
        });
        !updates.0.is_empty()
    }

    /// Whether an alarm has nothing of the hidden past.
    pub fn shows_whole(self, alarm: &Alarm) -> bool {
        let is_early = alarm.early_cause.is_some_and(|cause| cause < self.offset);
        self.hides_nothing() || alarm.raised >= self.at && alarm.is_former.is_none() && !is_early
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
        // Only a cutoff has unassigned it. After a plain change of tags, the person may be of the former customer.
        if alarm.is_former.is_none() {
            alarm.assignee.clear();
        }
        // The text has the values that the rule has found.
        alarm.text.clone_from(&alarm.rule);
        (alarm.raised, alarm.late, alarm.notices) = (self.at, None, None);
        alarm.evidence = None;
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
    use crate::firmware::action::{Action, ActionState, CampaignKey, Membership};
    use crate::ids::Etag;
    use crate::message::tests::stored;
    use crate::readings::layout::{Layout, TimeField};
    use crate::readings::samples::{self, Envelope};

    /// The right time of the change of customer.
    const CHANGE: u64 = 1_800_000_000_000;
    const LONG_MS: u64 = 100 * 24 * HOUR_MS;

    fn start(at_ms: u64) -> HistoryCutoff {
        HistoryCutoff {
            offset: Offset::new(7),
            at: LogTime::new(at_ms),
            ..HistoryCutoff::default()
        }
    }

    #[test]
    fn rollups_begin_with_the_first_hour_that_a_fast_clock_cannot_have_reached() {
        assert_eq!(HistoryCutoff::default().rollups_from().get(), 0);
        assert_eq!(start(HOUR_MS - AHEAD_MS_MAX - 1).rollups_from().get(), HOUR_MS);
        assert_eq!(start(HOUR_MS - AHEAD_MS_MAX).rollups_from().get(), 2 * HOUR_MS);
    }

    /// Whether each sample of a message after the start is hidden.
    fn hidden(start: HistoryCutoff, body: &str, envelope: &Envelope<'_>) -> Vec<bool> {
        let stored = (start.offset, envelope.received);
        let all = samples::of(body.as_bytes(), envelope);
        all.iter().map(|sample| start.hides_stated(sample.stated, stored)).collect()
    }

    fn received(at_ms: u64) -> Envelope<'static> {
        Envelope { received: LogTime::new(at_ms), ..Envelope::default() }
    }

    #[test]
    fn the_stated_time_decides_the_customer_whatever_the_time_of_the_cluster_is() {
        // The time of the mark, the time from which the cluster was set back before it, and the time of the arrival.
        for (case, at, ahead, now) in [
            ("right", CHANGE, None, CHANGE + 1_000),
            ("ahead later", CHANGE, None, CHANGE + LONG_MS),
            ("a little behind later", CHANGE, None, CHANGE - 2),
            ("behind later", CHANGE, None, CHANGE - LONG_MS),
            ("ahead earlier", CHANGE, Some(CHANGE + LONG_MS), CHANGE + 1_000),
            ("behind at the mark", CHANGE - HOUR_MS, Some(CHANGE), CHANGE - HOUR_MS + 1_000),
            ("behind at the mark, corrected", CHANGE - HOUR_MS, Some(CHANGE), CHANGE + 1_000),
        ] {
            let start = HistoryCutoff { ahead: ahead.map(LogTime::new), ..start(at) };
            for (ts, is_hidden) in [
                (CHANGE - LONG_MS, true),
                (CHANGE - 1, true),
                (CHANGE + 1, false),
                // These clocks were never set: they count from 1970 or from 2000.
                (17, false),
                (946_684_800_000, false),
            ] {
                let found = hidden(start, &format!(r#"{{"ts":{ts},"t":1}}"#), &received(now));
                assert_eq!(found, [is_hidden], "{case}: {ts}");
            }
            assert_eq!(hidden(start, r#"{"t":1}"#, &received(now)), [false], "{case}");
        }
    }

    #[test]
    fn another_time_in_its_message_does_not_reveal_a_former_sample() {
        let (start, old, now) = (start(CHANGE), CHANGE - LONG_MS, CHANGE + 1_000);
        for body in [
            format!(r#"{{"ts":17,"time":{old},"t":1}}"#),
            format!(r#"{{"ts":{old},"time":{now},"t":1}}"#),
            format!(r#"{{"ts":{now},"log":[{{"ts":{old},"t":1}}]}}"#),
        ] {
            assert_eq!(hidden(start, &body, &received(now)), [true], "{body}");
        }
        let created = Envelope { created: Some("2026-01-01T00:00:00Z"), ..received(now) };
        assert_eq!(hidden(start, r#"{"t":1}"#, &created), [true]);
        assert!(start.hides_stated(samples::stated_outside(&created), (start.offset, start.at)));

        let layout = Layout { time: TimeField::Received, ..Layout::default() }.encode();
        let without_clock = Envelope { layout: Some(&layout), ..created };
        assert_eq!(hidden(start, &format!(r#"{{"ts":{old},"t":1}}"#), &without_clock), [false]);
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
        for (reason, at, is_shown) in
            [("", 99, false), ("", 100, true), ("", 120, true), ("moved", 120, false)]
        {
            let mut ended = open.clone();
            ended.withdraw(reason, Offset::default(), time(at));
            assert_eq!(start.show_alarm_event(&mut ended), is_shown, "{reason} {at}");
        }
    }

    #[test]
    fn a_sample_between_a_start_and_a_former_time_is_shown_only_if_both_clocks_confirm_it() {
        let start = HistoryCutoff { ahead: Some(LogTime::new(2_000_000)), ..start(1_000_000) };
        let mut sample = samples::of(br#"{"t":1}"#, &received(CHANGE)).remove(0);
        for (offset, stated, at, is_hidden) in [
            (6, None, 1_000_000, true),
            (7, None, 1_000_000, false),
            (7, Some(999_999), 1_000_000, true),
            (7, Some(1_000_000), 1_000_000, false),
            (7, Some(1_300_000), 1_000_000, false),
            (7, Some(1_300_001), 1_000_000, true),
            (7, Some(1_999_999), 1_999_999, false),
            (7, Some(1_999_999), 2_000_000, true),
            (7, Some(2_000_000), 2_000_000, false),
        ] {
            let message = StoredMessage {
                offset: Offset::new(offset),
                at: LogTime::new(at),
                ..stored("sas")
            };
            sample.stated = stated.map(LogTime::new);
            assert_eq!(start.hides(&message, &sample), is_hidden, "{offset} {stated:?} {at}");
        }
    }

    #[test]
    fn a_later_start_above_counts_but_its_commands_do_not() {
        let own = HistoryCutoff { last_command: CommandSequence::new(3), ..start(100) };
        let above = |offset| HistoryCutoff { offset: Offset::new(offset), ..start(200) };
        let inherited = HistoryCutoff { last_command: own.last_command, ..above(8) };
        assert_eq!([6, 7, 8].map(|offset| own.below(above(offset))), [own, own, inherited]);
    }

    #[test]
    fn a_campaign_is_shown_if_it_is_open_or_has_moved_since_the_start() {
        for (start, state, changed, is_shown) in [
            (HistoryCutoff::default(), ActionState::Failed, 0, true),
            (start(100), ActionState::Working, 99, true),
            (start(100), ActionState::Failed, 100, false),
            (start(100), ActionState::Failed, 101, true),
        ] {
            let mut updates = Updates(vec![Membership {
                campaign: CampaignKey { start: LogTime::new(0), name: "spring".to_owned() },
                phase: 0,
                was_connected: true,
                previous: None,
                update: Action { state, ..Action::waiting(LogTime::new(changed)) },
                rollback: None,
            }]);
            assert_eq!(start.show_updates(&mut updates), is_shown, "{state:?} {changed}");
        }
    }

    #[test]
    fn an_alarm_is_shown_whole_if_its_rule_has_decided_after_the_start() {
        for (raised, is_former, is_whole) in
            [(99, None, false), (100, None, true), (100, Some(true), false)]
        {
            let raised = Alarm::new("warm", Etag::new(1), Severity::High, LogTime::new(raised));
            let mut alarm = Alarm { is_former, ..raised };
            assert!(HistoryCutoff::default().shows_whole(&alarm));
            assert_eq!(start(100).show_alarm_event(&mut alarm), is_whole, "{alarm:?}");
        }
    }
}
