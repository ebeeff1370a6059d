//! Tests of the action at the end of an alarm. Times are seconds.

use std::sync::Arc;

use super::shard::{Shard, array, sample, time};
use crate::definitions::Rule;
use crate::ids::{Etag, GenerationId, Offset};
use crate::json::parse_object;
use crate::rules::{Decision, Transition};

const RULE: &str = r#"{"when":"t > 8","atMost":"2/h","onClear":{"desired":{"cooling":false}}}"#;

#[test]
fn on_clear_follows_each_raise_that_has_acted_as_the_back_test_says() {
    let mut shard = Shard::new(RULE, "{}");
    for (at, t, actions) in [(1, 9, 1), (2, 4, 2), (3, 9, 3), (4, 4, 4), (5, 9, 4), (6, 4, 4)] {
        shard.send(at, &sample(at, t));
        assert_eq!(shard.actions(), actions, "at {at}");
    }
    let test = shard.backtest(0, 9);
    assert_eq!((test.actions, test.clear_actions, test.over_budget), (2, 2, 1));
}

/// Two cycles have used up the budget by second 4.
fn spent() -> Shard {
    let mut shard = Shard::new(RULE, "{}");
    for (at, t) in [(1, 9), (2, 4), (3, 9), (4, 4)] {
        shard.send(at, &sample(at, t));
    }
    shard
}

#[test]
fn beyond_the_budget_each_action_waits_ten_seconds_as_the_back_test_says() {
    let mut shard = spent();
    for (at, t, before) in [(20, 9, 4), (40, 4, 5), (60, 9, 6), (80, 4, 7)] {
        shard.send(at, &sample(at, t));
        shard.pass(at + 9);
        assert_eq!(shard.actions(), before, "at {at}");
        shard.pass(at + 10);
        assert_eq!(shard.actions(), before + 1, "at {at}");
    }
    let test = shard.backtest(0, 99);
    assert_eq!((test.actions, test.clear_actions, test.over_budget), (4, 4, 0));
}

#[test]
fn a_delayed_action_survives_a_failover() {
    let mut shard = spent();
    for (at, t, actions) in [(20, 9, 5), (60, 4, 6)] {
        shard.send(at, &sample(at, t));
        shard.fail_over_at(at + 1);
        shard.pass(at + 30);
        assert_eq!(shard.actions(), actions, "at {at}");
    }
}

#[test]
fn a_rule_without_an_alarm_acts_without_events_even_across_a_failover() {
    let rule = r#"{"when":"t > 8","alarm":"none","onClear":{"desired":{"cooling":false}}}"#;
    let mut shard = Shard::new(rule, "{}");
    shard.send(1, &sample(1, 9));
    shard.fail_over();
    shard.send(2, &sample(2, 9));
    shard.send(3, &sample(3, 4));
    assert_eq!((shard.actions(), shard.events.len()), (2, 0));
    assert!(shard.alarm().is_some_and(|alarm| !alarm.is_visible()));
}

#[test]
fn only_the_last_state_of_a_message_acts() {
    let mut shard = Shard::new(RULE, "{}");
    shard.send(2, &array([(1, 9), (2, 4)]));
    assert_eq!(shard.actions(), 0);
    shard.send(3, &sample(3, 9));
    shard.send(5, &array([(4, 4), (5, 9)]));
    assert_eq!(shard.actions(), 2, "the raise is repeated, without an end in between");
    shard.send(8, &array([(6, 4), (7, 9), (8, 4)]));
    assert_eq!(shard.actions(), 3);
}

#[test]
fn a_late_clear_acts_when_the_backlog_has_ended_and_survives_a_failover() {
    let mut shard = Shard::new(RULE, "{}");
    shard.send(1, &sample(1, 9));
    for (at, measured, t) in [(3_600, 600, 4), (3_601, 1_200, 9), (3_602, 1_800, 4)] {
        shard.send(at, &sample(measured, t));
    }
    shard.fail_over_at(3_603);
    assert_eq!(shard.actions(), 1);
    shard.pass(3_700);
    assert_eq!(shard.actions(), 2);
}

#[test]
fn a_postponed_on_clear_is_decided_again_unless_its_alarm_has_returned() {
    let document = parse_object(br#"{"when":"t > 8"}"#).expect("JSON");
    let rule = Arc::new(Rule::parse(&document).expect("a rule"));
    for (t, is_due) in [(4, true), (9, false)] {
        let mut shard = Shard::new(RULE, "{}");
        shard.send(1, &sample(1, 4));
        let (at, cause) = (shard.engine.now(), Offset::new(2));
        let decision = Decision {
            device: "truck".parse().expect("a legal id"),
            generation: GenerationId::new(1),
            rule: "warm".to_owned(),
            origin: Etag::new(1),
            at,
            cause,
            is_at_start: false,
            is_for_scopes: false,
            what: Transition::ActOnClear(Arc::clone(&rule)),
            trigger: None,
        };
        shard.engine.postpone(&decision, at.plus_ms(2_000));
        shard.send(2, &sample(2, t));
        let decided = shard.engine.advance(at.plus_ms(2_000), cause);
        assert_eq!(decided.iter().any(|it| matches!(it.what, Transition::ActOnClear(_))), is_due);
    }
}

#[test]
fn an_alarm_that_does_not_hold_the_targets_of_its_rule_is_decided_again() {
    // This shard commits raises without targets, as the rule did before an edit.
    let with_target = r#"{"when":"t > 8","to":"pump","onClear":{"command":"start"}}"#;
    for (rule, is_due) in [(with_target, true), (RULE, false)] {
        let mut shard = Shard::new(rule, "{}");
        shard.send(1, &sample(1, 9));
        shard.fail_over();
        let decided = shard.engine.advance(time(3_600), Offset::new(1));
        assert_eq!(decided.iter().any(|it| matches!(it.what, Transition::Act(_))), is_due);
    }
}

#[test]
fn a_postponed_action_is_decided_again_unless_its_alarm_has_ended() {
    for (t, is_due) in [(9, true), (4, false)] {
        let mut shard = Shard::new(RULE, "{}");
        shard.send(1, &sample(1, 9));
        let (at, cause) = (shard.engine.now(), Offset::new(2));
        let decision = Decision {
            device: "truck".parse().expect("a legal id"),
            generation: GenerationId::new(1),
            rule: "warm".to_owned(),
            origin: Etag::new(1),
            at,
            cause,
            is_at_start: false,
            is_for_scopes: false,
            what: Transition::Deescalate,
            trigger: None,
        };
        shard.engine.postpone(&decision, at.plus_ms(2_000));
        shard.send(2, &sample(2, t));
        let decided = shard.engine.advance(at.plus_ms(2_000), cause);
        assert_eq!(decided.iter().any(|it| matches!(it.what, Transition::Act(_))), is_due);
    }
}
