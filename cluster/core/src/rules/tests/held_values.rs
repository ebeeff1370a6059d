//! Tests of the values that hold until the next one: steps, booleans and texts. Times are minutes.

use super::shard::Shard;
use crate::document::Value;
use crate::ids::Offset;
use crate::readings::Reading;

const DOOR: &str = "door = true AND t > 8";
const OPEN: (i64, &str) = (0, r#"{"door":true}"#);
const WARM: &str = r#"{"t":9}"#;
const OTHER: &str = r#"{"battery":80}"#;

/// The minutes of the raises for a device of this type. The back-test and a new leader at any point must give the same.
fn raises(when: &str, kind: &str, bodies: &[(i64, &str)]) -> Vec<i64> {
    let run = |saves_before: usize, fails_before: usize| {
        let mut shard = Shard::of_type(&format!(r#"{{"when":"{when}"}}"#), kind);
        for (place, (at, body)) in bodies.iter().enumerate() {
            if place == saves_before {
                shard.save();
            }
            if place == fails_before {
                shard.fail_over();
            }
            if body.is_empty() { shard.pass(at * 60) } else { shard.send(at * 60, body) }
        }
        let story = shard.story();
        let seconds = story.split(' ').filter_map(|it| it.strip_prefix('+')?.parse::<i64>().ok());
        let live: Vec<_> = seconds.collect();
        let tested = shard.backtest(0, bodies[bodies.len() - 1].0 * 60).alarms;
        let tested: Vec<_> = tested.iter().map(|it| super::shard::seconds(it.raised)).collect();
        assert_eq!(tested, live, "the back-test of {when}");
        live.into_iter().map(|at| at / 60).collect::<Vec<_>>()
    };
    let expected = run(usize::MAX, usize::MAX);
    for place in 1..bodies.len() {
        for saves in [0, place - 1, place] {
            assert_eq!(run(saves, place), expected, "{when}: a new leader before body {place}");
        }
    }
    expected
}

#[test]
fn a_boolean_or_a_text_holds_while_the_device_sends_anything() {
    assert_eq!(raises(DOOR, "{}", &[OPEN, (35, r#"{"t":4}"#), (70, WARM)]), [70]);
    assert_eq!(raises(DOOR, "{}", &[OPEN, (50, OTHER), (100, OTHER), (150, WARM)]), [150]);
    let text = [(0, r#"{"door":"open"}"#), (35, OTHER), (70, WARM)];
    assert_eq!(raises("door = 'open' AND t > 8", "{}", &text), [70]);
}

#[test]
fn a_silence_or_a_null_ends_a_held_value() {
    for bodies in [
        &[OPEN, (61, WARM), (62, WARM)][..],
        &[OPEN, (10, OTHER), (71, OTHER), (72, WARM)],
        &[OPEN, (1, r#"{"door":null}"#), (2, WARM)],
        &[OPEN, (1, r#"{"door":{"error":3}}"#), (2, WARM)],
    ] {
        assert_eq!(raises(DOOR, "{}", bodies), [0; 0], "{bodies:?}");
    }
}

#[test]
fn a_null_ends_the_duration_of_a_value_that_holds() {
    let step = r#"{"readings":{"door":{"step":true}}}"#;
    for (when, kind, value, expected) in [
        ("door = true", "{}", "true", &[][..]),
        ("door", "{}", "true", &[]),
        ("door = 'open'", "{}", r#""open""#, &[]),
        ("door = 1", step, "1", &[]),
        ("door = 1", "{}", "1", &[5]),
        ("door = true", r#"{"readings":{"door":{"step":false}}}"#, "true", &[5]),
    ] {
        let first = format!(r#"{{"door":{value}}}"#);
        let bodies = [(0, first.as_str()), (1, r#"{"door":null}"#), (10, "")];
        assert_eq!(raises(&format!("({when}) for '5m'"), kind, &bodies), expected, "{when} {kind}");
    }
}

#[test]
fn a_number_holds_only_as_a_step_and_for_the_duration_of_that() {
    let when = "mode = 1 AND t > 8";
    for mode in [r#"{"mode":1}"#, r#"{"mode":"1"}"#] {
        let bodies = [(0, mode), (50, OTHER), (100, OTHER), (130, WARM)];
        for (step, expected) in [("null", &[][..]), ("true", &[130]), (r#""2h""#, &[])] {
            let kind = format!(r#"{{"readings":{{"mode":{{"step":{step}}}}}}}"#);
            assert_eq!(raises(when, &kind, &bodies), expected, "{mode}, {step}");
        }
    }
}

#[test]
fn a_boolean_expires_if_its_type_says_so_or_is_polled() {
    let bodies = [OPEN, (35, OTHER), (70, WARM)];
    for kind in [r#"{"readings":{"door":{"step":false}}}"#.to_owned(), polled("{}")] {
        assert_eq!(raises(DOOR, &kind, &bodies), [0; 0], "{kind}");
        assert_eq!(raises(DOOR, &kind, &[OPEN, (35, WARM)]), [35], "{kind}");
    }
}

fn polled(readings: &str) -> String {
    format!(
        r#"{{"readings":{readings},"modbus":{{"base":0,"registers":{{"door":{{"coil":1}}}}}}}}"#
    )
}

#[test]
fn a_poll_that_lacks_a_step_ends_it() {
    assert_eq!(raises(DOOR, &polled(r#"{"door":{"step":true}}"#), &[OPEN, (1, WARM)]), [0; 0]);
}

#[test]
fn the_average_of_a_step_is_weighted_by_time() {
    let kind = r#"{"readings":{"power":{"step":true}}}"#;
    let (on, off) = (r#"{"power":2000}"#, r#"{"power":0}"#);
    let brief = [(0, off), (40, on), (46, off), (60, "")];
    assert_eq!(raises("avg(power, '80m') > 500", "{}", &brief), [40]);
    assert_eq!(raises("avg(power, '80m') > 500", kind, &brief), [0; 0]);
    let lasting = [(0, off), (40, on), (90, "")];
    assert_eq!(raises("avg(power, '80m') > 500", kind, &lasting), [60], "without a sample");
}

#[test]
fn a_new_rule_asks_once_for_the_stored_values_and_takes_those_that_hold() {
    for (value, story) in [(Value::Bool(true), "+60 !60"), (Value::Integer(1), "")] {
        let mut shard = Shard::new(r#"{"when":"(door = true OR door = 1) AND t > 8"}"#, "{}");
        let (at, name) = (super::shard::time(-1_800), "door".to_owned());
        shard.stored = vec![Reading { at, offset: Offset::new(0), name, value, clock: None }];
        (0..3).for_each(|minute| shard.send(minute * 60, WARM));
        shard.save();
        shard.fail_over();
        shard.send(200, WARM);
        assert_eq!((shard.story().as_str(), shard.asked), (story, 1));
    }
}
