//! Tests that a sample older than `staleAfter` moves no machine. Times are seconds.

use super::shard::{Shard, array, sample};

const HOUR: i64 = 3_600;
const DAY: i64 = 24 * HOUR;
const TANK: &str =
    r#"{"when":"t > 80","until":"t < 70","alarm":"none","onClear":{"desired":{"cooling":false}}}"#;

/// After each message and 14 seconds: `+` or `-` if the raise or `onClear` has acted, `!` while an action is withheld, or else `.`.
/// A new leader before any message gives the same (P9).
fn moves(rule: &str, messages: &[(i64, String)]) -> String {
    let run = |saves_before: usize, fails_before: usize| {
        let (mut shard, mut signs) = (Shard::new(rule, "{}"), String::new());
        for (place, (at, body)) in messages.iter().enumerate() {
            let before = shard.actions();
            if place == saves_before {
                shard.save();
            }
            if place == fails_before {
                shard.fail_over();
            }
            shard.send(*at, body);
            shard.pass(at + 14);
            signs.push(match shard.actions() - before {
                0 if shard.has_withheld() => '!',
                0 => '.',
                1 if !shard.has_withheld() => ['-', '+'][usize::from(shard.is_cooling())],
                _ => '?',
            });
        }
        signs
    };
    let expected = run(usize::MAX, usize::MAX);
    for fails in 1..messages.len() {
        for saves in [0, fails / 2, fails - 1, fails] {
            assert_eq!(run(saves, fails), expected, "saved before {saves}, failed before {fails}");
        }
    }
    expected
}

/// A message every 15 seconds from `start` on, each with its lag and its value.
fn lagging(start: i64, samples: &[(i64, i64)]) -> Vec<(i64, String)> {
    let times = (start..).step_by(15);
    times.zip(samples).map(|(at, (lag, t))| (at, sample(at - lag, *t))).collect()
}

#[test]
fn a_backlog_that_pauses_moves_nothing_and_the_first_fresh_sample_acts_for_its_state() {
    let backlog = [(3 * DAY, 95), (2 * DAY, 60), (DAY, 95)];
    for (t, expected) in [(95, "!!!+"), (75, "!!!+"), (60, "!!!.")] {
        assert_eq!(moves(TANK, &lagging(0, &[&backlog[..], &[(0, t)]].concat())), expected);
    }
    assert_eq!(moves(TANK, &lagging(0, &[(HOUR + 1, 95), (HOUR - 60, 95)])), "!+");
}

#[test]
fn a_stale_clear_leaves_the_machine_as_it_is() {
    let messages = [lagging(0, &[(0, 95)]), lagging(3 * DAY, &[(2 * DAY, 60), (0, 60)])];
    assert_eq!(moves(TANK, &messages.concat()), "+!-");
    let watchful = TANK.replace(r#""t > 80","until":"t < 70""#, r#""missing(t, '1h') OR t > 80""#);
    assert_eq!(moves(&watchful, &messages.concat()), "+!-");
}

#[test]
fn a_withheld_action_follows_a_sample_that_is_on_time_at_once() {
    let mut shard = Shard::new(TANK, "{}");
    shard.send(0, &sample(-DAY, 95));
    shard.send(20, &sample(20, 95));
    assert_eq!(shard.actions(), 0);
    shard.pass(21);
    assert_eq!(shard.actions(), 1);
}

#[test]
fn a_fresh_message_without_the_reading_is_no_evidence() {
    for when in ["t > 80 OR u > 80", "t > 80 AND NOT IS_DEFINED(tags.off)"] {
        let rule = format!(r#"{{"when":"{when}"}}"#);
        let other = sample(15, 1).replace("\"t\"", "\"u\"");
        let messages = [(0, sample(-DAY, 95)), (15, other), (30, sample(30, 95))];
        assert_eq!(moves(&rule, &messages), "!!+", "{when}");
    }
}

#[test]
fn stale_after_also_counts_below_a_minute() {
    let rule = r#"{"when":"t > 80","staleAfter":"20s"}"#;
    assert_eq!(moves(rule, &lagging(0, &[(40, 95), (10, 95)])), "!+");
}

#[test]
fn a_clock_that_is_behind_acts_once_it_has_kept_its_lag_for_a_minute() {
    let values = [95, 95, 95, 95, 95, 60, 95].map(|t| (2 * HOUR, t));
    assert_eq!(moves(TANK, &lagging(0, &values)), "!!!!+-+");
    let after_outage = lagging(DAY, &[(12 * HOUR, 60), (2 * HOUR, 60)]);
    assert_eq!(moves(TANK, &[lagging(0, &values), after_outage].concat()), "!!!!+-+!-");
}

#[test]
fn a_queue_that_never_catches_up_after_a_gap_is_no_wrong_clock() {
    let messages = [lagging(0, &[(0, 60)]), lagging(DAY, &[(DAY - 15, 95); 8])];
    assert_eq!(moves(TANK, &messages.concat()), ".!!!!!!!!");
}

#[test]
fn one_pause_as_long_as_the_interval_of_the_samples_is_no_steady_lag() {
    let messages = [(0, sample(-DAY, 95)), (60, sample(60 - DAY, 95))];
    assert_eq!(moves(TANK, &messages), "!!");
}

#[test]
fn a_long_backlog_that_comes_newest_first_moves_nothing() {
    let samples: Vec<_> = (1..10).map(|step| (DAY + step * HOUR, 60 + step / 7 * 35)).collect();
    assert!(!moves(TANK, &lagging(0, &samples)).contains(['+', '-', '?']));
}

#[test]
fn a_backlog_that_is_sent_again_and_again_moves_nothing() {
    let mut shard = Shard::new(TANK, "{}");
    shard.send(0, &array([(-2 * DAY, 60), (-DAY, 95)]));
    (1..10).for_each(|step| shard.repeat(step * 15));
    shard.pass(200);
    assert_eq!((shard.actions(), shard.has_withheld()), (0, true));
}

#[test]
fn neither_a_new_leader_nor_an_edit_acts_or_reports_a_withheld_action_again() {
    let mut shard = Shard::new(TANK, "{}");
    shard.send(0, &sample(-DAY, 95));
    shard.pass(20);
    assert!(shard.has_withheld());
    shard.clear("warm:@action", 21);
    shard.lose_memory();
    shard.pass(100);
    assert_eq!((shard.actions(), shard.has_withheld()), (0, false));
    shard.send(101, &sample(101, 95));
    shard.pass(102);
    assert_eq!(shard.actions(), 1);
}

/// The device sends one body, and then the other one every half hour, if there is one. Three hours pass.
fn after_silence(rule: &str, first: &str, others: &str) -> Shard {
    let mut shard = Shard::new(rule, "{}");
    shard.send(0, first);
    for step in (1..=6).filter(|_| !others.is_empty()) {
        shard.send(step * HOUR / 2, others);
    }
    shard.pass(3 * HOUR + 60);
    shard
}

#[test]
fn a_duration_over_an_expired_value_raises_its_alarm_and_only_a_fresh_sample_acts() {
    for (when, first, others, acts) in [
        ("t > 80 for '2h'", r#"{"t":95}"#, "", false),
        ("t > 80 for '2h'", r#"{"t":95}"#, r#"{"u":1}"#, false),
        ("t > 80 for '30m'", r#"{"t":95}"#, "", true),
        ("(t > 80 AND u = 1) for '2h'", r#"{"t":95}"#, r#"{"u":1}"#, false),
        ("t > 80 for '5m' AND count(u, '1d') > 4", r#"{"t":95}"#, r#"{"u":1}"#, false),
        ("(t > 80 OR u = 1) for '2h'", r#"{"t":95}"#, r#"{"u":1}"#, true),
        ("door = true for '2h'", r#"{"door":true}"#, r#"{"u":1}"#, true),
        ("door = true for '2h'", r#"{"door":true}"#, "", false),
        ("missing(t, '1h') for '90m'", r#"{"t":95}"#, "", true),
    ] {
        let mut shard = after_silence(&format!(r#"{{"when":"{when}"}}"#), first, others);
        assert!(shard.alarm().is_some_and(|it| it.is_active), "{when}");
        assert_eq!((shard.actions(), shard.has_withheld()), (acts.into(), !acts), "{when}");
        assert_eq!(shard.backtest(0, 4 * HOUR).actions, u64::from(acts), "{when}");
        shard.fail_over();
        shard.pass(4 * HOUR);
        assert_eq!(shard.actions(), u64::from(acts), "{when}");
        shard.send(4 * HOUR, r#"{"t":95,"u":1,"door":true}"#);
        shard.pass(4 * HOUR + 1);
        assert_eq!((shard.actions(), shard.has_withheld()), (1, false), "{when}");
        assert_eq!(shard.backtest(0, 4 * HOUR + 1).actions, 1, "{when}");
    }
}

#[test]
fn an_expired_value_withholds_on_clear_but_not_the_end_of_the_hours() {
    let slow = TANK.replace("t < 70", "t < 70 for '2h'");
    let mut shard = after_silence(&slow, &sample(0, 95), "");
    shard.send(4 * HOUR, &sample(4 * HOUR, 60));
    shard.pass(7 * HOUR);
    assert!(shard.is_cooling() && shard.has_withheld());

    let hours = r#""t > 80 for '5m'","schedule":{"from":"00:00","until":"02:00","zone":"UTC"}"#;
    let rule = TANK.replace(r#""t > 80","until":"t < 70""#, hours);
    let shard = after_silence(&rule, &sample(0, 95), r#"{"u":1}"#);
    assert_eq!((shard.actions(), shard.is_cooling()), (2, false));
}
