//! Tests of rules that follow their hours. Second 0 is 02:00 in Berlin, an hour before summer time ends.

use super::shard::{Shard, sample};
use super::*;
use crate::firmware::window::LocalTime;

const HOUR: i64 = 3_600;

/// `members` come first.
fn following(members: &str, from: &str, until: &str) -> Shard {
    let schedule =
        format!(r#""schedule":{{"from":"{from}","until":"{until}","zone":"Europe/Berlin"}}"#);
    let control = r#""alarm":"none","onClear":{"desired":{"cooling":false}}"#;
    Shard::new(&format!("{{{members}{control},{schedule}}}"), "{}")
}

/// Time passes as in a running hub, and the result is the seconds at which the rule has acted.
fn run(shard: &mut Shard, from: i64, until: i64) -> Vec<i64> {
    let acts = |at: &i64| {
        let before = shard.actions();
        shard.pass(*at);
        shard.actions() > before
    };
    (from..=until).step_by(60).filter(acts).collect()
}

#[test]
fn a_silent_device_is_switched_at_both_ends_of_the_hours_as_the_back_test_says() {
    let mut shard = following("", "06:00", "18:00");
    shard.send(0, &sample(0, 1));
    assert_eq!(run(&mut shard, 0, 30 * HOUR), [5 * HOUR, 17 * HOUR, 29 * HOUR]);
    assert!(shard.is_cooling() && shard.events.is_empty());
    let test = shard.backtest(0, 30 * HOUR);
    assert_eq!((test.actions, test.clear_actions), (2, 1));
}

#[test]
fn hours_follow_the_local_clock_across_midnight_and_the_end_of_summer_time() {
    let mut night = following("", "22:00", "06:00");
    assert_eq!(run(&mut night, 0, 30 * HOUR), [60, 5 * HOUR, 21 * HOUR, 29 * HOUR]);
    for (from, until, switches) in [
        ("02:15", "02:45", [900, 2_700]),
        ("02:30", "03:00", [1_800, 7_200]),
        ("01:00", "02:30", [60, 1_800]),
    ] {
        assert_eq!(run(&mut following("", from, until), 0, 3 * HOUR), switches, "{from}");
    }
}

#[test]
fn a_failover_neither_repeats_nor_loses_a_switch() {
    let mut shard = following("", "06:00", "18:00");
    run(&mut shard, 0, 17 * HOUR - 60);
    shard.fail_over_at(17 * HOUR + 5);
    assert_eq!(shard.actions(), 1);
    shard.pass(17 * HOUR + 5);
    shard.fail_over();
    run(&mut shard, 17 * HOUR + 60, 18 * HOUR);
    assert_eq!((shard.actions(), shard.is_cooling()), (2, false));
}

#[test]
fn after_an_outage_only_the_present_state_is_sent() {
    for (back, actions, is_cooling) in [(54 * HOUR, 1, true), (66 * HOUR, 2, false)] {
        let mut shard = following("", "06:00", "18:00");
        run(&mut shard, 0, 6 * HOUR);
        shard.fail_over_at(back);
        shard.pass(back);
        assert_eq!((shard.actions(), shard.is_cooling()), (actions, is_cooling));
    }
}

#[test]
fn with_a_condition_it_ends_with_its_hours_and_returns_with_them() {
    let mut shard = following(r#""when":"t > 8","staleAfter":"2d","#, "06:00", "18:00");
    shard.send(HOUR, &sample(HOUR, 9));
    assert_eq!(run(&mut shard, HOUR, 30 * HOUR), [5 * HOUR, 17 * HOUR, 29 * HOUR]);
}

#[test]
fn one_rule_ends_before_the_next_begins_whatever_their_names() {
    let rule = |from, until| {
        let actions = r#""alarm":"none","command":1,"onClear":{"command":2}"#;
        format!(r#"{{{actions},"schedule":{{"from":"{from}","until":"{until}"}}}}"#)
    };
    let zones: Zones = |_, at| Some(LocalTime { day: 0, minute: (at.get() / 60_000) as u16 });
    let rules = [defined(1, &rule("00:02", "00:03")), defined(2, &rule("00:01", "00:02"))];
    let mut test = Test { engine: Engine::new(rules, false, zones), next: 0 };
    test.choose("{}", NOTHING);
    let [_, at_change] = [60, 120].map(|at| test.engine.advance(second(at), Offset::new(0)));
    let order: Vec<_> = at_change.iter().map(|it| it.rule.as_str()).collect();
    assert_eq!(order, ["r2", "r2", "r1"]);
}
