//! Tests of whole engines, with messages and times written as short text.

mod backtests;
mod decisions;
mod device_time;
mod engine;
mod events;
mod evidence;
mod explanations;
mod held_values;
mod history_cutoff;
mod hours;
mod latest_values;
mod on_clear;
mod outages;
mod present_twin;
mod reports;
mod shard;
mod stale;

use proptest::prelude::*;

use super::backtest::{Backtest, Backtester};
use super::*;
use crate::alarm::{PendingClear, Severity};
use crate::definitions::{All, Change, Kind, Share, admit_and_apply};
use crate::device::{Condition, Device};
use crate::document::{Object, Value};
use crate::ids::GenerationId;
use crate::json::parse_object;
use crate::query::Datum;
use crate::query::window::{Numbers, State};
use crate::run::Saved;
use crate::testing::{object, spec};
use crate::twin::Twin;

pub(super) fn rule(members: &[(&str, &str)]) -> Arc<Definition> {
    let member = |(key, text): &(&str, &str)| {
        let value = if text.starts_with('{') {
            Value::Object(object(text))
        } else {
            text.parse().map_or_else(|_| Value::Text((*text).to_owned()), Value::Integer)
        };
        ((*key).to_owned(), value)
    };
    let (kind, name) = (Kind::Rule, "warm".to_owned());
    let document = Some(members.iter().map(member).collect());
    let change = Change { kind, name, if_match: Condition::Any, document };
    let made = admit_and_apply(&All::new(), &change, Etag::new(1), LogTime::new(0)).expect("legal");
    Arc::new(made.expect("it is there"))
}

/// A rule that is written as JSON. Its number is its etag.
fn defined(number: u64, json: &str) -> Arc<Definition> {
    let (document, name) = (parse_object(json.as_bytes()).expect(json), format!("r{number}"));
    let scope =
        document.get("scope").and_then(Value::as_text).map(|it| Scope::parse(it).expect(it));
    let name = scope.map_or(name.clone(), |scope| scope.qualified(&name));
    let change =
        Change { kind: Kind::Rule, name, if_match: Condition::Any, document: Some(document) };
    let made = admit_and_apply(&All::new(), &change, Etag::new(number), LogTime::new(0));
    Arc::new(made.expect(json).expect("it is there"))
}

fn parsed(json: &str) -> Rule {
    defined(1, json).rule().expect("it is one").clone()
}

fn second(second: u64) -> LogTime {
    LogTime::new(second * 1_000)
}

/// A condition that scans a name 65 times, and a document in which `s` is too long for that.
fn too_costly(name: &str) -> (String, String) {
    (vec![format!("LENGTH({name}) = 1"); 65].join(" OR "), format!("{{s:{}}}", "x".repeat(65_536)))
}

pub(super) fn records(id: &str, tags: &str) -> (Device, Twin) {
    let id = id.parse().expect("a legal id");
    let device = Device::new(id, GenerationId::new(1), &spec(), 0, LogTime::new(0));
    let twin = Twin::new(Etag::new(1), &object(tags), &object("{}"), LogTime::new(0));
    (device, twin.expect("legal"))
}

/// Reads seconds and a body, or seconds alone.
fn event(text: &str) -> (LogTime, Option<Message<'static>>) {
    let (seconds, body) = text.split_once(' ').unwrap_or((text, ""));
    let message = (!body.is_empty()).then(|| Message {
        properties: BTreeMap::new(),
        system: &|_| Datum::Undefined,
        body: Some(Value::Object(object(body))),
        twin: None,
    });
    (LogTime::new(seconds.parse::<u64>().expect("seconds") * 1000), message)
}

/// An engine with one rule and the device `truck`, and the offset of its next message.
struct Test {
    engine: Engine,
    next: u64,
}

impl Test {
    fn new(members: &[(&str, &str)], is_replay: bool) -> Self {
        Self { engine: Engine::new([rule(members)], is_replay, |_, _| None), next: 0 }
    }

    /// Its rules are numbered from 1, and it knows the truck.
    fn of(rules: &[&str], is_replay: bool) -> Self {
        let rules = (1..).zip(rules).map(|(number, json)| defined(number, json));
        let mut test = Self { engine: Engine::new(rules, is_replay, |_, _| None), next: 0 };
        test.choose("{kind:truck}", NOTHING);
        test
    }

    /// The second of the next timer.
    fn due(&self) -> Option<u64> {
        self.engine.due().map(|due| due.get() / 1_000)
    }

    fn choose(&mut self, tags: &str, known: &StoredState) -> String {
        let (device, twin) = records("truck", tags);
        let row = Row { device: &device, twin: &twin };
        show(&self.engine.choose(&device.id, Some(row), known, LogTime::new(0), Offset::new(0)))
    }

    /// What follows from a message, written as seconds and body, or from a time alone.
    fn at(&mut self, event: &str) -> String {
        show(&self.decide(event))
    }

    fn decide(&mut self, event: &str) -> Vec<Decision> {
        let (at, message) = self::event(event);
        let cause = Offset::new(self.next);
        let mut decisions = self.engine.advance(at, cause);
        if let Some(message) = message {
            self.next += 1;
            let item =
                Item { source: Source::Telemetry, message: &message, samples: &[], stated: None };
            let truck = "truck".parse().expect("a legal id");
            decisions.extend(self.engine.take(&truck, item, at, cause));
        }
        decisions
    }

    fn all(&mut self, events: &str) -> String {
        events.split(", ").map(|event| self.at(event)).collect::<Vec<_>>().join(" ")
    }
}

fn sign(what: &Transition) -> char {
    match what {
        Transition::Raise { .. } => '+',
        Transition::Escalate(_) | Transition::EscalateReturned(_) => '!',
        Transition::Deescalate => '~',
        Transition::Clear(_) | Transition::Withdraw => '-',
        Transition::ActOnClear(_) => '<',
        Transition::Act(_)
        | Transition::Withhold
        | Transition::Backlog { .. }
        | Transition::Record { .. } => '?',
    }
}

/// `+` raised, `!` escalated, `~` de-escalated, `-` cleared, each with its second; `.` nothing.
fn show(decisions: &[Decision]) -> String {
    let one = |decision: &Decision| format!("{}{}", sign(&decision.what), decision.at.get() / 1000);
    if decisions.is_empty() { ".".to_owned() } else { decisions.iter().map(one).collect() }
}

const NOTHING: &StoredState = &StoredState { alarms: Alarms::new(), remembered: Vec::new() };

#[test]
fn a_decision_tells_the_first_item_after_a_history_cutoff_from_a_timer_before_it() {
    for (when, events, is_at_start) in
        [("t > 8", ["0 {t:1}", "9 {t:9}"], true), ("t > 8 for '5s'", ["0 {t:9}", "60"], false)]
    {
        let mut test = Test::new(&[("when", when)], false);
        let (mut device, twin) = records("truck", "{}");
        let start = HistoryCutoff { offset: Offset::new(1), ..HistoryCutoff::default() };
        device.history_cutoff = Some(Box::new(start));
        let row = Some(Row { device: &device, twin: &twin });
        test.engine.choose(&device.id, row, NOTHING, LogTime::new(0), Offset::new(0));
        assert_eq!(test.at(events[0]), ".");
        let decided = test.decide(events[1]);
        assert_eq!((decided[0].cause, decided[0].is_at_start), (start.offset, is_at_start));
    }
}

#[test]
fn a_rule_raises_an_alarm_once_until_its_condition_has_ended() {
    for (until, expected) in [("", ". +1 . . -4 +5"), ("t < 6", ". +1 . . . .")] {
        let members = [("when", "t > 8"), ("until", until)];
        let members = if until.is_empty() { &members[..1] } else { &members[..] };
        let mut test = Test::new(members, false);
        assert_eq!(test.choose("{}", NOTHING), ".");
        assert_eq!(test.all("0 {t:7}, 1 {t:9}, 2 {t:9}, 3 {x:1}, 4 {t:7}, 5 {t:9}"), expected);
    }
}

#[test]
fn items_are_skipped_only_for_a_known_device_that_no_rule_concerns() {
    let mut test = Test::new(&[("when", "t > 8"), ("devices", "tags.cooled = 1")], false);
    let wants = |test: &Test| {
        [Source::Telemetry, Source::TwinChanges, Source::Commands]
            .map(|source| test.engine.wants("truck", source))
    };
    assert_eq!(wants(&test), [true, true, false]);
    test.choose("{}", NOTHING);
    assert_eq!(wants(&test), [false, true, false]);
    test.choose("{cooled:1}", NOTHING);
    assert_eq!(wants(&test), [true, true, false]);
}

#[test]
fn time_alone_raises_escalates_and_clears() {
    let escalation = ("escalation", "{after:1m,to:critical}");
    let members = [("when", "t > 8 for '10s'"), ("until", "missing(t, '100s')"), escalation];
    let mut test = Test::new(&members, false);
    test.choose("{}", NOTHING);
    assert_eq!(test.all("0 {t:9}, 5 {t:9}, 9, 60, 200"), ". . . +20 !80-115");
}

#[test]
fn a_new_leader_continues_where_the_former_one_was() {
    let members = [("when", "avg(t, '8s') > 8 for '4s'"), ("until", "t < 6")];
    let events =
        "0 {t:9}, 1 {t:9}, 2 {t:10}, 3 {t:2}, 4 {t:20}, 6 {t:20}, 9 {t:20}, 11 {t:5}, 12 {t:9}, 17";
    let events: Vec<_> = events.split(", ").collect();
    let mut first = Test::new(&members, false);
    first.choose("{}", NOTHING);
    let told: Vec<_> = events.iter().map(|event| first.at(event)).collect();
    assert!(told.iter().any(|told| told.contains('+')), "{told:?}");
    for fails_after in 0..events.len() {
        let alarms = committed(&told[..fails_after]);
        for saved_after in 0..=fails_after {
            let mut former = Test::new(&members, false);
            former.choose("{}", NOTHING);
            events[..saved_after].iter().for_each(|event| drop(former.at(event)));
            let saved = former.engine.take_unsaved(9).0;
            let remembered = saved.into_iter().flat_map(|(_, remembered)| remembered).collect();
            let known = StoredState { alarms: alarms.clone(), remembered };
            // It may also read again what is saved already.
            for reads_from in [0, saved_after] {
                let mut next = Test::new(&members, true);
                next.choose("{}", &known);
                next.next = events[..reads_from].iter().filter(|e| e.contains('{')).count() as u64;
                for event in &events[reads_from..fails_after] {
                    assert_eq!(next.at(event), ".", "it only remembers");
                }
                // The run that committed the alarm has noticed the time, too.
                let last = events[..fails_after].last().and_then(|event| event.split(' ').next());
                assert_eq!(next.at(last.unwrap_or("0")), ".");
                assert_eq!(next.engine.go_live(&[Etag::new(1)], Offset::new(next.next)), []);
                let rest = events[fails_after..].iter().map(|event| next.at(event));
                let place = format!("{reads_from}, {saved_after}, {fails_after}");
                assert_eq!(rest.collect::<Vec<_>>(), told[fails_after..], "{place}");
            }
        }
    }
}

/// The alarm that is active after these decisions.
fn committed(told: &[String]) -> Alarms {
    let last = told.iter().rfind(|told| *told != ".");
    let is_active = last.is_some_and(|told| told.rfind('+') > told.rfind('-'));
    let alarm = || ("warm".to_owned(), crate::alarm::tests::alarm("warm", Etag::new(1)));
    is_active.then(alarm).into_iter().collect()
}

#[test]
fn a_rule_follows_the_tags_of_a_device() {
    let mut test = Test::new(&[("when", "t > 8"), ("devices", "tags.kind = 'truck'")], false);
    test.choose("{kind:car}", NOTHING);
    assert_eq!(test.at("1 {t:9}"), ".");
    assert_eq!(test.choose("{kind:truck}", NOTHING), ".");
    assert_eq!(test.at("2 {t:9}"), "+2");
    assert_eq!(test.choose("{kind:car}", NOTHING), "-0", "its alarm is cleared");
    assert_eq!(test.at("3 {t:9}"), ".");
}

#[test]
fn a_new_leader_notices_the_silence_of_a_device_that_has_just_got_its_tag() {
    let members = [("when", "missing(t, '60s')"), ("devices", "tags.kind = 'truck'")];
    let (truck, saved) = (records("truck", "{}").0.id, [Etag::new(1)]);
    let mut former = Test::new(&members, false);
    former.choose("{}", NOTHING);
    former.choose("{kind:truck}", NOTHING);
    assert!(former.engine.needs_checkpoint());
    assert_eq!(former.engine.take_unsaved(9).0.len(), 1, "it is saved, if there is time");
    let mut next = Test::new(&members, true);
    next.choose("{kind:truck}", NOTHING);
    next.engine.replay_choice(&truck, Source::TwinChanges, LogTime::new(50_000), &saved);
    assert_eq!(next.at("60"), ".");
    assert_eq!(next.engine.go_live(&saved, Offset::new(1)), []);
    assert_eq!(next.at("200"), "+120");
    // A longer replay also has a message from before the tag.
    let mut next = Test::new(&members, true);
    next.choose("{kind:truck}", NOTHING);
    assert_eq!(next.all("1 {t:1}, 100"), ". .");
    assert_eq!(next.engine.go_live(&saved, Offset::new(2)), []);
    assert_eq!(next.at("200"), "+170");
}

#[test]
fn a_replay_skips_the_checked_messages_of_a_device_that_got_its_tag_later() {
    let members = [("when", "t > 8 for '100s'"), ("devices", "tags.kind = 'truck'")];
    let checked = Some((Offset::new(2), LogTime::new(80_000)));
    let saved = Saved { rules: vec![Etag::new(1)], checked, ..Saved::default() };
    let mut next = Test::new(&members, true);
    next.engine.set_checked(&saved);
    next.choose("{kind:truck}", NOTHING);
    assert_eq!(next.all("1 {t:9}, 60 {t:9}, 90 {t:9}"), ". . .");
    assert_eq!(next.engine.go_live(&saved.rules, Offset::new(3)), []);
    assert_eq!(next.at("200"), "+200");
}

#[test]
fn a_replay_keeps_a_waiting_on_clear() {
    let mut alarm = crate::alarm::tests::alarm("warm", Etag::new(1));
    alarm.is_active = false;
    alarm.pending_clear = Some(Box::new(PendingClear { targets: None, is_held: true }));
    let mut known = StoredState::default();
    known.alarms.insert("warm".to_owned(), alarm);
    let check = Some((Offset::new(1), LogTime::new(1_000)));
    for (when, checked) in [("t > 8", None), ("t > 8 for '100s'", check)] {
        let members = [
            ("when", when),
            ("devices", "tags.kind = 'truck'"),
            ("command", "stop"),
            ("onClear", "{command:start}"),
        ];
        let saved = Saved { rules: vec![Etag::new(1)], checked, ..Saved::default() };
        let mut next = Test::new(&members, true);
        next.engine.set_checked(&saved);
        assert_eq!(next.choose("{kind:truck}", &known), ".");
        if checked.is_none() {
            let truck = records("truck", "{}").0.id;
            next.engine.replay_choice(&truck, Source::Connections, LogTime::new(0), &saved.rules);
        }
        assert_eq!(next.at("1 {t:4}"), ".");
        assert_eq!(next.engine.go_live(&saved.rules, Offset::new(1)), []);
        assert_eq!(next.at("60"), "<11", "{when}");
    }
}

#[test]
fn a_check_saves_a_first_message_and_the_changes_that_depend_on_the_twin() {
    for (when, expected) in
        [("t > 8 for '1m'", [1, 0, 0, 0]), ("(t > 8 OR $twin.tags.on = 1) for '1m'", [1, 0, 1, 0])]
    {
        let mut test = Test::new(&[("when", when)], false);
        test.choose("{}", NOTHING);
        let saved = ["1 {t:1}", "2 {t:2}", "3 {t:9}", "4 {t:10}"].map(|event| {
            assert_eq!(test.at(event), ".");
            test.engine.take_unrepeatable(9).len()
        });
        assert_eq!(saved, expected, "{when}");
    }
}

#[test]
fn the_alarm_of_a_rule_that_is_gone_is_cleared() {
    let alarms =
        Alarms::from([("hot".to_owned(), crate::alarm::tests::alarm("hot", Etag::new(1)))]);
    let mut test = Test::new(&[("when", "t > 8")], true);
    assert_eq!(test.choose("{}", &StoredState { alarms, remembered: Vec::new() }), "-0");
}

#[test]
fn what_has_lasted_since_a_wrong_time_begins_anew() {
    let mut test = Test::new(&[("when", "t > 8 for '10s'")], false);
    test.choose("{}", NOTHING);
    let year = 365 * 24 * 3600;
    assert_eq!(test.at(&format!("{year} {{t:9}}")), ".");
    assert_eq!(test.all("5 {t:9}, 24, 25"), ". . +25");
}

#[test]
fn an_alarm_is_deescalated_while_it_gets_better_also_by_a_new_leader() {
    let members = [("when", "t > 8"), ("until", "t < 6"), ("escalation", "{after:1m,to:critical}")];
    let mut test = Test::new(&members, false);
    test.choose("{}", NOTHING);
    assert_eq!(test.all("0 {t:9}, 61 {t:9}, 70 {t:7}"), "+0 !60 ~70");
    let (later, expected) = ("71 {t:9}, 140 {t:7}, 141 {t:9}, 150 {t:5}", ". . !141 -150");
    assert_eq!(test.all(later), expected);

    let continued = |alarm: &Alarm, events| {
        let alarms = [("warm".to_owned(), alarm.clone())].into();
        let mut test = Test::new(&members, false);
        test.choose("{}", &StoredState { alarms, remembered: Vec::new() });
        test.all(events)
    };
    let mut alarm = crate::alarm::tests::alarm("warm", Etag::new(1));
    alarm.escalate(Severity::Critical);
    assert_eq!(continued(&alarm, "70 {t:7}"), "~70");
    alarm.deescalate(LogTime::new(70_000));
    assert_eq!(continued(&alarm, later), expected);
}

#[test]
fn a_deescalated_alarm_has_no_timer_once_its_time_is_over() {
    let members = [("when", "t > 8"), ("until", "t < 6"), ("escalation", "{after:1m,to:critical}")];
    let mut test = Test::new(&members, false);
    test.choose("{}", NOTHING);
    assert_eq!((test.all("0 {t:9}, 70 {t:7}").as_str(), test.due()), ("+0 !60~70", Some(130)));
    assert_eq!((test.at("130").as_str(), test.due()), (".", None));
}

#[test]
fn when_and_until_each_wait_for_a_sample_with_one_of_their_names() {
    let mut test = Test::of(&[r#"{"when":"a > 8","until":"b > 8"}"#], false);
    assert_eq!(test.all("1 {b:9}, 2 {a:9}, 3 {a:9}, 4 {b:1}, 5 {b:9}, 6 {b:9}"), ". +2 . . -5 .");
}

#[test]
fn time_alone_escalates_a_second_time() {
    let escalation = ("escalation", "{after:1m,to:critical}");
    let mut test =
        Test::new(&[("when", "missing(t, '10s')"), ("until", "t < 6"), escalation], false);
    test.choose("{}", NOTHING);
    assert_eq!(test.all("90 {t:9}, 200"), "+20!80~90 !150");
}

#[test]
fn a_device_gets_either_the_canary_or_the_stable_version() {
    let percentile = records("truck", "{}").0.id.percentile();
    for (canary, expected) in [(percentile, ". +2"), (percentile + 1, "+1 .")] {
        let canary = canary.to_string();
        let members = [("when", "t > 5"), ("canary", &canary), ("stable", "{when:t>8}")];
        let mut test = Test::new(&members, false);
        test.choose("{}", NOTHING);
        assert_eq!(test.all("1 {t:6}, 2 {t:9}"), expected);
    }
}

#[test]
fn a_text_in_every_second_message_changes_nothing() {
    for (when, expected) in [
        ("t > 8", "+0 . . . -4 ."),
        ("t > 8 for '3s'", ". . . +3 -4 ."),
        ("avg(t, '1m') > 8", "+0 . . . -4 ."),
    ] {
        let mut test = Test::new(&[("when", when)], false);
        test.choose("{}", NOTHING);
        let events = "0 {t:9}, 1 {t:warm}, 2 {t:9}, 3 {t:warm}, 4 {t:1}, 5 {t:cold}";
        assert_eq!(test.all(events), expected, "{when}");
    }
}

#[test]
fn a_rule_with_a_window_needs_at_most_200_bytes_for_a_device() {
    let sizes = [size_of::<Instance>(), size_of::<State>(), size_of::<Numbers>()];
    let allocated: usize = sizes.iter().map(|size| size.next_multiple_of(16)).sum();
    assert!(allocated <= 200, "{sizes:?}");
}

/// A back-test from this second until the last event.
fn tried(when: &str, since: u64, events: &str) -> Backtest {
    let definition = rule(&[("when", when)]);
    let rule = definition.rule().expect("it is one");
    let mut tester = Backtester::new(rule, Share::ALL, LogTime::new(since * 1000), |_, _| None);
    let (device, twin) = records("truck", "{}");
    let mut end = LogTime::new(0);
    let mut truck = tester.meet(Row { device: &device, twin: &twin }, end).expect("any device");
    for (at, message) in events.split(", ").map(event) {
        end = at;
        if let Some(message) = message {
            tester.take(&mut truck, &Cached::new(&message), at, at);
        }
    }
    tester.leave(truck, end);
    tester.finish()
}

fn times(alarms: &[backtest::PastAlarm]) -> String {
    let steps = alarms.iter().flat_map(|alarm| [('+', Some(alarm.raised)), ('-', alarm.cleared)]);
    steps.filter_map(|(sign, at)| Some(format!("{sign}{}", at?.get() / 1000))).collect()
}

#[test]
fn a_new_rule_and_its_test_notice_at_once_what_has_lasted() {
    for (when, expected) in [
        ("missing(t, '10s')", "+60"),
        ("t > 8 for '10s'", "+60"),
        ("t > 8 for '10m'", ""),
        ("t > 8", ""),
    ] {
        assert_eq!(times(&tried(when, 60, "1 {t:9}, 61").alarms), expected, "{when}");
        let mut live = Test::new(&[("when", when)], true);
        live.choose("{}", NOTHING);
        assert_eq!(live.all("1 {t:9}, 60"), ". .", "{when}: it only remembers");
        let decided = show(&live.engine.go_live(&[], Offset::new(1)));
        assert_eq!(decided.trim_matches('.'), expected, "{when}");
    }
}

#[test]
fn two_versions_differ_by_the_alarms_that_do_not_overlap() {
    let events = "1 {t:6}, 2 {t:9}, 3 {t:1}, 4 {t:6}, 5 {t:1}, 6 {t:9}, 16";
    let (new, old) = (tried("t > 5", 0, events), tried("t > 8", 0, events));
    let only = |one: &Backtest, other| times(&one.without(other).expect("they are few"));
    assert_eq!([only(&new, &old), only(&old, &new)], ["+4-5", ""]);
    assert_eq!((new.alarm_count, new.alarmed_devices, new.longest_ms), (3, 1, 10_000));
}

proptest! {
    #[test]
    fn a_test_decides_as_the_live_rule(
        when in prop::sample::select(vec![
            "t > 5", "t > 3 for '5s'", "missing(t, '1s')", "avg(t, '8s') > 5 for '2s'",
            "count(t, '8s') < 2", "rate(t, '16s') > 0", "NOT changed(t, '3s')",
        ]),
        steps in prop::collection::vec((prop_oneof![4 => 0_u64..7, 1 => 7_u64..14], 0..10), 1..30),
    ) {
        let events = steps.iter().scan(0, |second, (pause, value)| {
            *second += pause;
            Some(format!("{second} {{t:{value}}}, "))
        });
        let events = events.collect::<String>() + "999";
        let mut live = Test::new(&[("when", when)], false);
        live.choose("{}", NOTHING);
        let decided = live.all(&events).replace(['.', ' '], "");
        prop_assert_eq!(times(&tried(when, 0, &events).alarms), decided);
    }
}

/// Readings of this many days, one an hour, from 3 to 5.
fn days(test: &mut Test, days: u64) {
    for hour in 0..days * 24 {
        let tenths = 30 + hour * 7 % 20;
        let event = format!("{} {{t:{}.{}}}", hour * 3600, tenths / 10, tenths % 10);
        assert_eq!(test.at(&event), ".", "{event}");
    }
}

#[test]
fn an_alarm_says_what_is_unusual() {
    let members = [("when", "unusual(t)"), ("text", "the load gets warm")];
    let mut test = Test::new(&members, false);
    test.choose("{}", NOTHING);
    days(&mut test, 20);
    let decisions = test.decide(&format!("{} {{t:15.2}}", 20 * 24 * 3600));
    let [Decision { what: Transition::Raise { text, .. }, .. }] = &decisions[..] else {
        panic!("{decisions:?}")
    };
    assert!(text.starts_with("the load gets warm: t 15.2; usual at this hour: "), "{text}");
    assert!(test.at(&format!("{} {{t:4}}", 20 * 24 * 3600 + 3600)).starts_with('-'));
}

#[test]
fn the_next_leader_knows_what_is_usual() {
    let [mut former, mut next] = [(); 2].map(|()| Test::new(&[("when", "unusual(t)")], false));
    former.choose("{}", NOTHING);
    days(&mut former, 20);
    let saved = former.engine.take_unsaved(9).0;
    let remembered = saved.into_iter().flat_map(|(_, remembered)| remembered).collect();
    next.choose("{}", &StoredState { alarms: Alarms::new(), remembered });
    next.next = former.next;
    let at = 20 * 24 * 3600;
    assert_eq!(next.at(&format!("{at} {{t:15.2}}")), format!("+{at}"));
}

#[test]
fn what_is_usual_survives_a_wrong_time() {
    let mut test = Test::new(&[("when", "unusual(t)")], false);
    test.choose("{}", NOTHING);
    days(&mut test, 20);
    let begins = 20 * 24 * 3600;
    assert_eq!(test.at(&format!("{} {{t:4}}", begins + 365 * 24 * 3600)), ".", "a wrong time");
    assert_eq!(test.at(&format!("{begins} {{t:4}}")), ".", "the right one");
    assert_eq!(test.at(&format!("{} {{t:15}}", begins + 3600)), format!("+{}", begins + 3600));
}

#[test]
fn the_actions_of_all_rules_fit_into_one_entry() {
    let mut all = All::new();
    let mut define = |number: u64, command: Value| {
        let mut document = Object::from([("command".to_owned(), command)]);
        document.insert("when".to_owned(), Value::Text("a > 1".to_owned()));
        let (kind, name) = (Kind::Rule, format!("rule-{number}"));
        let change = Change { kind, name, if_match: Condition::Any, document: Some(document) };
        let made = admit_and_apply(&all, &change, Etag::new(number), LogTime::new(0));
        let made = made.map_err(|refusal| refusal.to_string())?.expect("it is there");
        all.insert((kind, change.name), Arc::new(made));
        Ok::<(), String>(())
    };
    let text = |bytes| Value::Text("\u{7f}".repeat(bytes));
    for command in [Value::Array(vec![Value::Array(Vec::new()); 80_000]), text(40_000)] {
        assert!(define(1, command).is_err_and(|problem| problem.contains("bytes of JSON")));
    }
    let refused = (1..100).find(|number| define(*number, text(32_000)).is_err());
    assert_eq!(refused, Some(29), "28 commands fit into 900 KiB");
}

/// An engine with these rules, by name and condition `devices`, that knows these devices, by id and tags.
fn engine_of(when: &str, rules: &[(&str, &str)], devices: &[(&str, &str)]) -> Engine {
    let rules = rules.iter().map(|(name, devices)| {
        let rule = rule(&[("when", when), ("devices", *devices), ("alarm", "medium")]);
        Arc::new(Definition { name: (*name).to_owned(), ..Arc::unwrap_or_clone(rule) })
    });
    let mut engine = Engine::new(rules, false, |_, _| None);
    for (id, tags) in devices {
        let (device, twin) = records(id, tags);
        let row = Row { device: &device, twin: &twin };
        engine.choose(
            &device.id,
            Some(row),
            &StoredState::default(),
            LogTime::new(0),
            Offset::new(0),
        );
    }
    engine
}

#[test]
fn only_rules_with_the_same_condition_share_their_choice_of_devices() {
    let (north, south) = ("tags.site = 'north'", "tags.site = 'south'");
    let rules = [("a", north), ("b", south), ("c", north), ("d", south)];
    let devices = [("lift", "{site:south}"), ("pump", "{site:north}"), ("truck", "{}")];
    let engine = engine_of("heat > 1", &rules, &devices);
    let places = |it: &Watched| it.instances.iter().map(Instance::place).collect::<Vec<_>>();
    let chosen: Vec<_> = engine.devices.values().map(places).collect();
    assert_eq!(chosen, [vec![1, 3], vec![0, 2], vec![]]);
}

#[test]
fn a_page_of_unsaved_states_continues_the_last_and_leaves_none_behind() {
    let devices = ["a", "b", "c"].map(|id| (id, "{site:north}"));
    let mut engine = engine_of("heat > 1", &[("warm", "tags.site = 'north'")], &devices);
    let change = |engine: &mut Engine, count| {
        engine.devices.values_mut().take(count).for_each(|it| it.has_unsaved = true);
    };
    let next = |engine: &mut Engine| Some(engine.take_unsaved(1).0.first()?.0.to_string());
    change(&mut engine, 3);
    assert_eq!(next(&mut engine).as_deref(), Some("a"));
    change(&mut engine, 1);
    let rest: Vec<_> = std::iter::from_fn(|| next(&mut engine)).collect();
    assert_eq!(rest, ["b", "c", "a"]);
}
