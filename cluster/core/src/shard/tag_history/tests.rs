//! Tests the former values of tags, and the periods in which they held.

use super::*;
use crate::alarm::Severity;
use crate::definitions::Scope;
use crate::ids::Etag;
use crate::testing::object;

fn moment(place: u64) -> Moment {
    Moment { offset: Offset::new(place), at: LogTime::new(place), ahead: None }
}

/// An identity whose tags change at 10, 20 and so on.
fn tagged(id: &str, steps: &[&str]) -> Tagged {
    let mut history = TagHistory::new(id.parse().expect("an id"), GenerationId::new(1));
    for (pair, place) in steps.windows(2).zip(1..) {
        history.record(&object(pair[0]), &object(pair[1]), moment(10 * place));
    }
    (history, Arc::new(object(steps[steps.len() - 1])))
}

fn start(scope: &str, own: &Tagged, gateways: &[Tagged]) -> u64 {
    arrival(&Scope::parse(scope).expect("a scope"), own, gateways).at.get()
}

fn periods((history, present): &Tagged) -> Vec<(u64, Object)> {
    let all = history.periods(present).into_iter();
    all.map(|it| (it.times.start.get(), (*it.tags).clone())).collect()
}

#[test]
fn a_scope_begins_when_the_device_comes_from_another_value() {
    let cases: [(&[&str], u64); 9] = [
        (&["{c:a}", "{c:b}"], 10),
        (&["{}", "{c:b}"], 0),
        (&["{c:b,x:1}", "{c:b,x:2}"], 0),
        (&["{c:a}", "{c:b}", "{c:b,x:2}"], 10),
        (&["{c:a}", "{}", "{c:b}"], 20),
        (&["{c:b}", "{}", "{c:b}"], 0),
        (&["{c:a}", "{c:b}", "{}", "{c:b}"], 10),
        (&["{c:b}", "{c:a}", "{c:b}"], 20),
        (&["{c:{name:a}}", "{c:b}"], 10),
    ];
    for (steps, expected) in cases {
        assert_eq!(start("tags.c = 'b'", &tagged("truck", steps), &[]), expected, "{steps:?}");
    }
    let moved = tagged("truck", &["{c:a}", "{c:b,site:x}"]);
    assert_eq!(start("tags.c = 'a' OR tags.c = 'b'", &moved, &[]), 0);
    assert_eq!(start("tags.site = 'x'", &moved, &[]), 0);
    assert_eq!(start("tags.c = 'b' AND tags.site = 'x'", &moved, &[]), 10);
}

#[test]
fn a_child_moves_with_its_gateway_and_away_from_it() {
    let (scope, plain) = ("tags.c = 'b'", tagged("gw~1", &["{}"]));
    assert_eq!(start(scope, &plain, &[tagged("gw", &["{c:a}", "{c:b}"])]), 10);
    assert_eq!(start(scope, &tagged("gw~1", &["{}", "{c:b}"]), &[tagged("gw", &["{c:a}"])]), 10);
    assert_eq!(start(scope, &tagged("gw~1", &["{c:b}"]), &[tagged("gw", &["{c:a}", "{c:b}"])]), 0);

    let (mut former, tags) = tagged("gw", &["{c:a}"]);
    let (at, model_id, cutoff) = (moment(7), None, HistoryCutoff::default());
    let last = LastState { at, tags: Arc::clone(&tags), model_id, start: cutoff, is_asset: false };
    former.deleted = Some(Box::new(last));
    assert_eq!(start(scope, &plain, &[(former, tags), tagged("gw", &["{c:b}"])]), 7);
}

#[test]
fn offsets_read_the_tags_as_written_and_times_read_first_values_and_corrections() {
    let mut truck = tagged("truck", &["{}", "{i:{c:a}}", "{i:{c:b,n:1}}"]);
    assert_eq!(periods(&truck)[0], (0, object("{i:{c:a,n:1}}")));
    assert_eq!(periods(&truck)[2], (20, object("{i:{c:b,n:1}}")));
    truck.0.backdate(&object("{i:{c:b}}"), moment(15));
    assert_eq!(periods(&truck)[2], (15, object("{i:{c:b,n:1}}")));
    assert_eq!(start("tags.i.c = 'b'", &truck, &[]), 15);
    for (offset, expected) in
        [(9, "{}"), (10, "{i:{c:a}}"), (19, "{i:{c:a}}"), (20, "{i:{c:b,n:1}}")]
    {
        assert_eq!(truck.0.at_offset(&truck.1, Offset::new(offset)), object(expected));
    }
    truck.0.backdate(&object("{i:{c:b}}"), moment(5));
    assert_eq!(periods(&truck)[..2], [(0, object("{i:{n:1}}")), (5, object("{i:{c:b,n:1}}"))]);
    assert_eq!(start("tags.i.c = 'b'", &truck, &[]), 5);

    let mut mistaken = tagged("truck", &["{c:b}", "{c:a}", "{c:b}"]);
    mistaken.0.backdate(&object("{c:b}"), moment(5));
    assert_eq!(start("tags.c = 'b'", &mistaken, &[]), 0);
}

#[test]
fn a_tag_that_changes_often_displaces_no_other_and_an_erasure_keeps_the_start() {
    let (mut history, mut present) = tagged("truck", &["{c:a}", "{c:b}"]);
    for place in 11..600 {
        let mut next = object(&format!("{{c:b,seen:{place},job{place}:1}}"));
        next.insert("note".to_owned(), Value::Text(format!("{place:0>1000}")));
        history.record(&present, &next, moment(place));
        present = Arc::new(next);
    }
    assert!(minicbor::to_vec(&history).expect("encoded").len() < 2 * HISTORY_BYTES_MAX);
    let seen = |offset| history.at_offset(&present, Offset::new(offset))["seen"].clone();
    assert_eq!([seen(20), seen(500)], [Value::Null, Value::Integer(500)]);
    assert_eq!(history.at_offset(&present, Offset::new(9))["c"], Value::Text("a".to_owned()));

    history.erase();
    assert_eq!(history.at_offset(&present, Offset::new(9))["c"], Value::Null);
    assert_eq!(start("tags.c = 'b'", &(history, present), &[]), 10);
}

#[test]
fn an_alarm_has_the_tags_of_its_cause() {
    let (history, present) = tagged("truck", &["{}", "{c:a}", "{c:b}"]);
    for (raised, early_cause, now, expected) in [
        (5, None, 30, "{c:a}"),
        (15, None, 30, "{c:a}"),
        (25, None, 30, "{c:b}"),
        (25, Some(15), 30, "{c:a}"),
        (15, None, 16, "{c:b}"),
    ] {
        let alarm = Alarm::new("warm", Etag::new(1), Severity::High, LogTime::new(raised));
        let alarm = Alarm { early_cause: early_cause.map(Offset::new), ..alarm };
        assert_eq!(
            history.at_raise(&present, &alarm, LogTime::new(now)),
            object(expected),
            "{raised}"
        );
    }
}
