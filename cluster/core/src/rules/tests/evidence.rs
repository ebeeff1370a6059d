//! Tests of what an alarm keeps of its raise, and of alarms that are over before a person can see them.

use super::shard::{Shard, array, sample, seconds};
use crate::alarm::{Alarm, Severity};

const CRITICAL: &str = r#"{"when":"t > 8","alarm":"critical"}"#;

fn value(shard: &Shard) -> String {
    shard.alarm().and_then(|it| it.evidence.as_ref()).map(|it| it.value()).unwrap_or_default()
}

/// The returned alarm: its seconds, its values, and how many occurrences it stands for.
fn returned(shard: &Shard) -> Option<String> {
    let alarm = shard.alarm().filter(|it| it.is_returned() && it.is_listed())?;
    let (from, until) = (seconds(alarm.raised), seconds(alarm.cleared.as_ref()?.at));
    Some(format!("{from}..{until} {} x{}", value(shard), alarm.occurrences?))
}

#[test]
fn an_alarm_keeps_the_values_and_the_limit_that_raised_it() {
    for (when, expected) in [
        ("t > 8", "t 14"),
        ("t > tags.limit", "t 14, tags.limit 8"),
        ("t > 8 for '30s'", "t 15"),
        ("avg(t, '1m') > 8", "t 14, avg(t, '1m') 9"),
    ] {
        let mut shard = Shard::new(&format!(r#"{{"when":"{when}"}}"#), "{limit:8}");
        for (at, t) in [(0, 4), (1, 14), (2, 15), (50, 30)] {
            shard.send(at, &sample(at, t));
        }
        let evidence = shard.alarm().and_then(|it| it.evidence.as_ref()).expect(when);
        assert_eq!((&*evidence.condition, &*evidence.value()), (when, expected));
    }
}

#[test]
fn a_critical_alarm_within_one_message_waits_for_a_person() {
    let mut shard = Shard::new(CRITICAL, "{}");
    shard.send(50, &array([(10, 4), (20, 19), (30, 5), (40, 3)]));
    assert_eq!(returned(&shard).as_deref(), Some("20..30 t 19 x1"));
    assert_eq!(shard.actions(), 0);
    shard.acknowledge("warm", 60);
    let alarm = shard.alarm().expect("it is remembered");
    assert!(!alarm.is_listed() && alarm.acknowledged.is_some());
    assert_eq!(alarm.cleared.as_ref().map(|it| seconds(it.at)), Some(30));
}

#[test]
fn a_critical_alarm_within_a_backlog_waits_whether_the_present_comes_first_or_last() {
    let backlog = [(100, 4), (200, 19), (500, 5)];
    for is_present_first in [false, true] {
        let mut shard = Shard::new(CRITICAL, "{}");
        if is_present_first {
            shard.send(9_000, &sample(9_000, 3));
        }
        for (place, (at, t)) in (9_001..).zip(backlog) {
            shard.send(place, &sample(at, t));
        }
        shard.pass(9_100);
        assert_eq!(returned(&shard).as_deref(), Some("200..500 t 19 x1"), "{is_present_first}");
    }
}

#[test]
fn an_alarm_that_people_could_see_or_that_is_less_severe_does_not_wait() {
    let (medium, late) = (r#"{"when":"t > 8"}"#, sample(0, 19));
    for (rule, bodies, waits) in [
        (medium, [(100, array([(0, 19), (10, 5)])), (101, sample(101, 3))], false),
        (CRITICAL, [(100, sample(100, 19)), (101, sample(101, 3))], false),
        (CRITICAL, [(100, late.clone()), (161, sample(161, 3))], false),
        (CRITICAL, [(100, late), (160, sample(160, 3))], true),
    ] {
        let mut shard = Shard::new(rule, "{}");
        for (at, body) in &bodies {
            shard.send(*at, body);
        }
        assert_eq!(shard.alarm().map(Alarm::is_listed), Some(waits), "{bodies:?}");
    }
}

#[test]
fn the_next_alarm_takes_over_the_wait() {
    let mut shard = Shard::new(CRITICAL, "{}");
    shard.send(50, &array([(10, 19), (20, 5)]));
    shard.send(60, &sample(60, 12));
    shard.send(900, &sample(900, 3));
    assert_eq!(returned(&shard).as_deref(), Some("60..900 t 12 x2"));
    shard.acknowledge("warm", 901);
    shard.send(910, &sample(910, 12));
    shard.send(920, &sample(920, 3));
    assert_eq!(returned(&shard), None);
    // A newer alarm that has ended must not hide a backlog.
    shard.send(930, &array([(300, 21), (400, 5)]));
    shard.pass(990);
    assert_eq!(returned(&shard).as_deref(), Some("300..400 t 21 x1"));
}

#[test]
fn a_returned_alarm_is_escalated_by_any_leader_unless_a_person_has_seen_it() {
    let rule = r#"{"when":"t > 8","alarm":"high","escalation":{"after":"30m","to":"critical"}}"#;
    for (is_behind, is_seen) in [(false, false), (true, false), (false, true)] {
        let mut shard = Shard::new(rule, "{}");
        if is_behind {
            shard.send(8_999, &sample(8_999, 3));
        }
        shard.send(9_000, &array([(100, 4), (200, 19), (500, 5)]));
        shard.pass(9_100);
        if is_seen {
            shard.acknowledge("warm", 9_100);
        } else if !is_behind {
            shard.fail_over();
        }
        for (at, is_due) in [(10_799, false), (10_820, true)] {
            shard.pass(at);
            let alarm = shard.alarm().expect("it is remembered");
            let found = (alarm.severity == Severity::Critical, alarm.is_returned());
            assert_eq!(found, (is_due && !is_seen, !is_seen), "{is_behind} at {at}");
        }
    }
}

#[test]
fn an_alarm_keeps_the_value_that_has_expired_while_its_duration_ran() {
    let mut shard = Shard::new(r#"{"when":"t > 8 for '2h'"}"#, "{}");
    shard.send(0, &sample(0, 9));
    shard.pass(8_000);
    assert_eq!(value(&shard), "t 9");
}
