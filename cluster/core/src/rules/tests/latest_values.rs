//! Tests of names, their latest values, and schedules.

use super::shard::{Shard, sample, time};
use crate::definitions::Rule;
use crate::json::parse_object;
use crate::rules::names::NameSearch;

/// The alarms of a rule for bodies that are received at these seconds. A new leader at any point must give the same.
fn story(rule: &str, tags: &str, bodies: &[(i64, &str)]) -> String {
    let run = |fails_before: usize| {
        let mut shard = Shard::new(rule, tags);
        for (place, (at, body)) in bodies.iter().enumerate() {
            if place == fails_before {
                shard.save();
                shard.fail_over();
            }
            if body.is_empty() { shard.pass(*at) } else { shard.send(*at, body) }
        }
        let story = shard.story();
        story.split(' ').filter(|word| !word.starts_with('!')).collect::<Vec<_>>().join(" ")
    };
    for place in 1..bodies.len() {
        assert_eq!(run(place), run(usize::MAX), "{rule}: a new leader before body {place}");
    }
    run(usize::MAX)
}

fn when(condition: &str, bodies: &[&str]) -> String {
    let bodies: Vec<_> = (1..).zip(bodies.iter().copied()).collect();
    story(&format!(r#"{{"when":{condition:?}}}"#), "{high:8}", &bodies)
}

#[test]
fn a_name_means_its_latest_value() {
    let bodies = [r#"{"a":30}"#, r#"{"b":90}"#, r#"{"c":1}"#, r#"{"a":1}"#, r#"{"b":1}"#];
    assert_eq!(when("a > 25 AND b > 80", &bodies), "+2 -4");
    assert_eq!(when("a > 25 OR b > 80", &bodies), "+1 -5");
    assert_eq!(when("count(a, '1m') > 1 AND b > 80", &bodies), "+4 -5", "a counts once");
    let door = [r#"{"door":"open"}"#, r#"{"t":9}"#, "", r#"{"t":9}"#, r#"{"door":"shut"}"#];
    assert_eq!(when("door = 'open' AND t > $twin.tags.high for '2s'", &door), "+4 -5");
    assert_eq!(when("NOT IS_DEFINED(b)", &bodies), "+1 -2");
}

#[test]
fn a_value_expires() {
    let both = |rule, at| story(rule, "{}", &[(1, r#"{"a":30}"#), (at, r#"{"b":90}"#)]);
    let (usual, brief) =
        (r#"{"when":"a > 25 AND b > 80"}"#, r#"{"when":"a > b / 9","staleAfter":"1m"}"#);
    assert_eq!([both(usual, 3_601), both(usual, 3_602)], ["+3601", ""]);
    assert_eq!([both(brief, 61), both(brief, 62)], ["+61", ""]);
}

#[test]
fn a_limit_that_the_twin_lacks_does_not_block_clearing() {
    let bodies = [r#"{"t":5}"#, r#"{"t":9.5}"#, r#"{"t":5}"#, r#"{"t":9.5}"#, r#"{"t":5}"#];
    for low in [
        "t < $twin.tags.low",
        "t < tags.low",
        "t < $twin.tags.low - 1",
        "$twin.tags.mode IN ['strict']",
    ] {
        assert_eq!(when(&format!("t > $twin.tags.high OR {low}"), &bodies), "+2 -3 +4 -5", "{low}");
    }
}

#[test]
fn the_rate_of_a_device_that_sends_once_per_window_is_defined() {
    let bodies = [(0, r#"{"x":0}"#), (601, r#"{"x":900}"#), (1_200, r#"{"x":910}"#)];
    assert_eq!(story(r#"{"when":"rate(x, '10m') > 1"}"#, "{}", &bodies), "+601 -1200");
}

#[test]
fn names_and_numbers_are_read_as_firmware_writes_them() {
    for (condition, body) in [
        ("[[line.speed]] > 40", r#"{"line.speed":41}"#),
        ("[[Tank Level]] > 40", r#"{"Tank Level":41}"#),
        (r#"[[in]] > [[$x]] AND [["Temp [C]"]] > 0"#, r#"{"in":2,"$x":1,"Temp [C]":4}"#),
        ("battery = 42", r#"{"battery":42,"t":nan}"#),
        ("battery = 42 AND battery > 41 AND avg(battery, '1m') = 42", r#"{"battery":"42.0"}"#),
        ("fw = '1.10' AND fw != '1.1' AND LENGTH(fw) = 4", r#"{"fw":"1.10"}"#),
        ("value > 20 AND $body > 20", "21.5"),
    ] {
        assert_eq!(when(condition, &[body]), "+1", "{condition}");
    }
}

#[test]
fn a_schedule_follows_the_local_time_also_when_summer_time_ends() {
    let rule = |hours| {
        format!(
            r#"{{"when":"t > 8","schedule":{{{hours},"zone":"Europe/Berlin","zoneTag":"zone"}}}}"#
        )
    };
    // From half past two to three on Sunday: in Berlin, the clock first shows 02:30 at 1800, and 03:00 at 7200.
    let night = rule(r#""days":["sun"],"from":"02:30","until":"03:00""#);
    let (warm, cold) = (r#"{"t":9}"#, r#"{"t":1}"#);
    let bodies =
        [(60, warm), (3_000, cold), (3_700, warm), (7_000, cold), (7_200, warm), (9_000, "")];
    assert_eq!(story(&night, "{}", &bodies), "+1800 -3000 +3700 -7000");
    assert_eq!(story(&night, "{zone:Asia/Tokyo}", &bodies), "");
    assert_eq!(story(&night, "{zone:Atlantis}", &bodies), "+1800 -3000 +3700 -7000");
    let morning = rule(r#""from":"09:00","until":"10:00""#);
    assert_eq!(story(&morning, "{zone:Asia/Tokyo}", &bodies), "+60 -3000");
    assert_eq!(story(&rule(r#""days":["sat","mon"]"#), "{}", &bodies), "");
}

#[test]
fn only_a_condition_that_holds_outside_of_its_schedule_is_evaluated_each_minute() {
    let mut shard =
        Shard::new(r#"{"when":"t > 8","schedule":{"days":["mon"],"zone":"UTC"}}"#, "{}");
    for (at, t, due) in [(70, 1, None), (130, 9, Some(180)), (190, 1, None)] {
        shard.send(at, &sample(at, t));
        assert_eq!(shard.engine.due(), due.map(time), "at {at}");
    }
}

#[test]
fn a_backtest_states_the_period_with_data_and_how_much_of_it_was_undefined() {
    const DAY: i64 = 86_400;
    let undefined_days = |when: &str| {
        let mut shard = Shard::new(&format!(r#"{{"when":"{when}"}}"#), "{}");
        for at in (23 * DAY..=30 * DAY).step_by(1_800) {
            shard
                .send(at, &if at < 25 * DAY { r#"{"other":1}"#.to_owned() } else { sample(at, 4) });
        }
        let test = shard.backtest(0, 30 * DAY);
        assert_eq!(test.data, Some((time(23 * DAY), time(30 * DAY))));
        (test.data_ms / 86_400_000, test.undefined_ms / 86_400_000)
    };
    assert_eq!(
        ["t > 8", "t > 1 for '7d'", "typo > 8"].map(undefined_days),
        [(7, 2), (7, 2), (7, 7)]
    );
}

#[test]
fn a_name_that_was_not_sent_gets_the_nearest_ones() {
    let when = r#"{"when":"temprature > 8 AND IS_OBJECT(door) AND [[a b]] > $twin.tags.x"}"#;
    let rule = Rule::parse(&parse_object(when.as_bytes()).expect("JSON")).expect("a rule");
    let mut search = NameSearch::new(&rule);
    for name in ["[[a b]]", "door.open", "humidity", "pressure", "temperature"] {
        search.add(name.to_owned());
    }
    let [unknown] = &search.finish()[..] else { panic!("one name is unknown") };
    assert_eq!((&*unknown.name, &*unknown.nearest[0]), ("temprature", "temperature"));
}

#[test]
fn suggestions_prefer_parts_of_three_letters_and_come_from_the_first_2000_names() {
    let nearest = |others: usize, sent: [&str; 2]| {
        let mut search = NameSearch::new(&super::parsed(r#"{"when":"temperature > 8"}"#));
        (0..others)
            .map(|it| it.to_string())
            .chain(sent.map(str::to_owned))
            .for_each(|it| search.add(it));
        assert!(!search.is_done());
        search.finish().remove(0).nearest.remove(0)
    };
    for pair in [
        ["temperature_outside", "tenperature"],
        ["tenperature", "tem"],
        ["tem", "pressure"],
        ["pressure", "te"],
    ] {
        assert_eq!(nearest(0, pair), pair[0]);
    }
    assert_eq!([1_998, 1_999].map(|others| nearest(others, ["tem", "temp"])), ["temp", "tem"]);
    assert!(NameSearch::new(&super::parsed(r#"{"when":"tags.on = 1"}"#)).is_done());
}

#[test]
fn new_names_in_every_message_add_no_state() {
    let mut shard = Shard::new(r#"{"when":"a > 25 AND b > 80"}"#, "{}");
    for at in 0..1_000 {
        shard.send(at, &format!(r#"{{"a":30,"n{at}":1}}"#));
    }
    shard.send(1_000, r#"{"b":90}"#);
    shard.save();
    assert_eq!((shard.story().as_str(), shard.saved()[0].when.0.len()), ("+1000 !1000", 3));
}
