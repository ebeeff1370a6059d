//! What the verdicts of rules and the steps of notifications do to an alarm, and which of them are announced.

use super::*;
use crate::alarm::notices::{Call, Details, News, Told};
use crate::alarm::{Alarm, Common, Grouping, Handling, Late, Response, Step};

impl Shard {
    fn alarm(&self) -> &Alarm {
        &self.records["pump"].alarms.as_ref().expect("alarms")["warm"]
    }

    /// Returns the steps that are announced.
    fn steps(&mut self, change: impl Into<DeviceChange>) -> Vec<Step> {
        let step = |event: &Event| {
            if let Event::AlarmChanged { step, .. } = event { Some(*step) } else { None }
        };
        events(&self.accept("pump", change)).filter_map(step).collect()
    }
}

/// The alarm of [`raise`].
fn warm() -> Alarm {
    let Raise { severity, text, advice, .. } = raise();
    Alarm { text, advice, ..Alarm::new("warm", ETAG, severity, NOW) }
}

fn raised(cause: u64, raise: Raise) -> Decide {
    decide(cause, Verdict::Raise(Box::new(raise)))
}

fn handle(handling: Handling) -> HandleAlarm {
    HandleAlarm { rule: "warm".to_owned(), by: "ann".to_owned(), handling }
}

fn notify(raised: LogTime) -> DeviceChange {
    let (notification, contacts, at) = ("night".to_owned(), vec!["ann".to_owned()], EARLIEST);
    let call = Call { notification, step: 0, contacts, at, is_lapsed: false, scope: None };
    let (rule, details) = ("warm".to_owned(), Details::default());
    Box::new(Notify { rule, raised, calls: vec![call], details }).into()
}

pub(super) fn told(raised: LogTime, news: News) -> DeviceChange {
    let (contact, severity) = ("ann".to_owned(), Severity::Low);
    let told = Told { contact, news, severity, at: EARLIEST, among: 1 };
    Box::new(RecordTold { rule: "warm".to_owned(), raised, told }).into()
}

#[test]
fn a_held_alarm_is_announced_only_for_called_contacts_or_at_its_release() {
    let mut shard = Shard::with(&["pump"]);
    let held = || raised(7, Raise { group: Some(id("hall")), ..raise() });
    assert_eq!(shard.steps(held()), [Step::Suppressed]);
    let (cause, grouping) = (Offset::new(7), Grouping::SuppressedBy(id("hall")));
    assert_eq!(*shard.alarm(), Alarm { cause, grouping, ..warm() });
    assert_eq!(shard.steps(decide(8, Verdict::Escalate(Severity::High))), []);
    shard.steps(notify(NOW));
    assert_eq!(shard.steps(decide(8, Verdict::Deescalate)), [Step::Deescalated]);
    assert_eq!(shard.steps(decide(6, Verdict::Release)), [], "it is for a former alarm");
    assert_eq!(shard.steps(decide(7, Verdict::Release)), [Step::Raised]);
    assert_eq!(shard.steps(decide(7, Verdict::Release)), [], "a repeat");
    shard.steps(decide(7, Verdict::Clear));
    shard.steps(held());
    shard.steps(handle(Handling::Clear));
    assert_eq!(shard.steps(decide(7, Verdict::Release)), [], "a person has cleared it");
}

#[test]
fn an_alarm_is_raised_as_shelved_and_calls_no_contact_before_its_release() {
    let mut shard = Shard::with(&["pump"]);
    let shelved = Raise { shelved_until: Some(NOW.next()), ..raise() };
    assert_eq!(shard.steps(raised(7, shelved)), [Step::Raised]);
    assert_eq!(shard.steps(notify(NOW)), []);
    assert_eq!(shard.steps(decide(7, Verdict::Shelve(NOW, NOW))), [Step::Shelved]);
    assert_eq!(shard.steps(notify(NOW)), [Step::Notifying]);
    assert_eq!(shard.steps(decide(7, Verdict::Shelve(NOW, NOW.next()))), [], "it comes too late");
}

#[test]
fn a_late_sample_clears_an_alarm_at_its_own_time_unless_that_is_before_the_raise() {
    let later = NOW.plus_ms(9);
    for (sample, cleared) in [(NOW.minus_ms(1), later), (NOW, NOW), (NOW.next(), NOW.next())] {
        let mut shard = Shard::with(&["pump"]);
        shard.steps(raised(0, raise()));
        assert_eq!(*shard.alarm(), warm());
        shard.at = later;
        shard.steps(decide(1, Verdict::ClearLate(sample)));
        assert_eq!(shard.alarm().cleared.as_ref().map(|note| note.at), Some(cleared));
    }
}

#[test]
fn a_waiting_patch_is_written_once_after_a_restore_unless_it_is_discarded() {
    let discarded = Response::Refused("discarded when the hub was resumed".to_owned());
    for (until, response, version) in [(NOW.minus_ms(1), Response::Done, 2), (NOW, discarded, 1)] {
        let mut shard = Shard::with(&["pump"]);
        let action = || Box::new(Raise { desired: Some(object("{fan:1}")), ..raise() });
        shard.steps(decide(0, Verdict::RaiseLate(action(), EARLIEST, true)));
        shard.restore(restore(Stage::Paused));
        assert_eq!(shard.steps(decide(0, Verdict::Act(action()))), []);
        shard.restore(Restore { discards_until: Some(until), ..restore(Stage::Resumed) });
        assert_eq!(shard.steps(decide(0, Verdict::Act(action()))), [Step::Updated]);
        assert_eq!(shard.steps(decide(0, Verdict::Act(action()))), [], "a repeat");
        let late = Some(Late { noticed: NOW, is_recorded: false, acted: Some(NOW) });
        assert_eq!((&shard.alarm().response, shard.alarm().late), (&response, late));
        assert_eq!(shard.twin("pump").desired.version.get(), version);
    }
}

#[test]
fn a_second_report_of_the_hub_replaces_the_texts_without_an_event() {
    let mut shard = Shard::with(&[]);
    for (text, steps) in [("Full", &[Step::Raised][..]), ("Fuller", &[])] {
        let (text, advice) = (text.to_owned(), format!("If {text}, add a disk"));
        let expected = Alarm { text: text.clone(), advice: advice.clone(), ..warm() };
        let trouble = Box::new(Trouble { severity: Severity::Low, text, advice });
        assert_eq!(shard.steps(decide(0, Verdict::Report(trouble))), steps);
        assert_eq!(*shard.alarm(), expected);
    }
}

#[test]
fn the_alarm_of_a_group_follows_its_revisions_and_ends_with_its_last_device() {
    let mut shard = Shard::with(&[]);
    let common = |revision, count| Common { revision, count, devices: Vec::new(), unnamed: None };
    let gather = |revision, count, text: &str| {
        let (Raise { severity, advice, .. }, text) = (raise(), text.to_owned());
        let gather =
            Gather { severity, text, advice, common: common(revision, count), evidence: None };
        decide(0, Verdict::Gather(Box::new(gather)))
    };
    assert_eq!(shard.steps(gather(1, 0, "None")), []);
    assert_eq!(shard.steps(gather(1, 2, "Warm")), [Step::Raised]);
    assert_eq!(*shard.alarm(), Alarm { grouping: Grouping::Common(common(1, 2)), ..warm() });
    assert_eq!(shard.steps(gather(2, 3, "More")), [Step::Updated]);
    assert_eq!(shard.steps(gather(2, 0, "Outdated")), []);
    assert_eq!(shard.alarm().text, "More");
    assert_eq!(shard.steps(gather(3, 0, "")), [Step::Cleared]);
}

#[test]
fn a_backlog_is_recorded_once_and_replaces_neither_an_active_nor_a_newer_alarm() {
    let mut shard = Shard::with(&["pump"]);
    let record = |cause, raised: LogTime| {
        let (Raise { severity, text, advice, .. }, periods) = (raise(), vec![(raised, raised)]);
        let recorded = Recorded {
            severity,
            text,
            advice,
            has_actions: true,
            periods,
            is_for_scopes: None,
            texts: None,
            evidence: None,
            must_be_seen: None,
        };
        decide(cause, Verdict::Record(Box::new(recorded)))
    };
    assert_eq!(shard.steps(record(0, NOW)), [Step::Raised, Step::Cleared]);
    let late = Some(Late { noticed: NOW, is_recorded: true, acted: None });
    let mut expected =
        Alarm { late, response: Response::Skipped, recorded: Some(Offset::new(0)), ..warm() };
    expected.end(Offset::new(0), NOW);
    assert_eq!(*shard.alarm(), expected);
    assert_eq!(shard.steps(record(0, NOW)), []);
    for (cause, raised, kept) in [(1, NOW.minus_ms(1), 0), (2, NOW, 2), (3, NOW.next(), 3)] {
        shard.steps(record(cause, raised));
        assert_eq!(shard.alarm().cause.get(), kept);
    }
    shard.steps(raised(4, raise()));
    assert_eq!(shard.steps(record(3, NOW)), [], "the new alarm knows the last backlog");
    assert_eq!(shard.steps(record(5, NOW.next())), [Step::Raised, Step::Cleared, Step::Updated]);
}

#[test]
fn calls_and_messages_count_for_their_own_alarm_at_the_time_of_their_entry() {
    let mut shard = Shard::with(&["pump"]);
    shard.steps(raised(0, raise()));
    assert_eq!(shard.steps(notify(EARLIEST)), []);
    assert_eq!(shard.steps(notify(NOW)), [Step::Notifying]);
    assert_eq!(shard.steps(notify(NOW)), [], "a repeat");
    assert_eq!(shard.steps(told(EARLIEST, News::Cleared)), []);
    assert_eq!(shard.steps(told(NOW, News::Raised)), [Step::Notified]);
    let alarm = shard.alarm();
    assert_eq!((alarm.calls()[0].at, alarm.told()[0].at), (NOW, NOW));
    assert_eq!(alarm.all_clears, Some(vec![("ann".to_owned(), EARLIEST)]));
    assert_eq!(shard.steps(delete()), [Step::Cleared], "the contact gets an all-clear");
}

#[test]
fn a_history_cutoff_takes_an_active_alarm_from_the_people_of_the_former_customer() {
    let mut shard = Shard::with(&["pump"]);
    shard.steps(raised(0, raise()));
    shard.steps(handle(Handling::Assign { to: "bob".to_owned() }));
    shard.steps(handle(Handling::Shelve { until: Some(NOW.next()) }));
    shard.stream.set_back_from = Some(NOW);
    assert_eq!(shard.steps(SetHistoryCutoff::following()), [Step::Assigned, Step::Shelved]);
    assert_eq!(*shard.alarm(), Alarm { is_former: Some(true), ..warm() });
    assert_eq!(shard.device("pump").own_start().ahead, None, "no stamp is later than the start");
}
