//! Compares members with a naive search, and checks what a put refuses.

use proptest::prelude::*;

use super::member::Wanted;
use super::*;
use crate::change::Message;
use crate::definitions::{All, Kind};
use crate::document::{Object, Value};
use crate::ids::{GenerationId, LogTime, Offset, ShardId};
use crate::json::parse_object;
use crate::message::{Source, StoredMessage};
use crate::outages::Outages;
use crate::query::Segment;
use crate::query::formula::Need;
use crate::readings::samples::{Sample, TimeSource};
use crate::testing::define;

const START: LogTime = LogTime::new(1_800_000_000_000);
const STALE_MS: u64 = 30_000;

/// Two assets read it, every 10 and every 25 seconds.
fn member() -> Member {
    let (input, reading, path) =
        ("m".to_owned(), "p".to_owned(), vec![Segment::Member("p".to_owned())]);
    let mut wanted = Wanted::new(STALE_MS);
    let need = Need { input, path, reading, is_single: true, aggregates: Vec::new() };
    wanted.add(&need, 25_000, STALE_MS);
    wanted.add(&need, 10_000, STALE_MS);
    let id = "meter".parse().expect("a legal id");
    let load = Load::new((id, wanted), START..LogTime::new(u64::MAX), Outages::none());
    let identity =
        Identity { generation: GenerationId::new(1), tags: Object::new(), progress: None };
    Member::new(&load, Some(&identity), START)
}

fn send(member: &mut Member, time: LogTime, at: LogTime, value: i64) {
    let stored = StoredMessage {
        shard: ShardId::FIRST,
        offset: Offset::default(),
        at,
        device: member.load.id.clone(),
        generation: GenerationId::new(1),
        epoch: None,
        authentication: "sas",
        source: Source::Telemetry,
        message: Message(bytes::Bytes::new()),
    };
    let values = Value::Object([("p".to_owned(), Value::Integer(value))].into());
    let sample = Sample { time, source: TimeSource::Body, claimed: None, values, is_repeat: false };
    member.take(&stored, &[sample], None);
}

proptest! {
    #[test]
    fn a_member_has_its_last_fresh_sample_in_any_order_of_arrival(
        sent in prop::collection::vec((0_u64..120, 0_i64..9), 0..30),
    ) {
        let (mut member, time) = (member(), |step: u64| START.minus_ms(50_000).plus_ms(step * 2_500));
        for (step, value) in &sent {
            send(&mut member, time(*step), time(120), *value);
        }
        for at in (0..30).flat_map(|tick| [10_000, 25_000].map(|every_ms| START.plus_ms(tick * every_ms))) {
            let fresh = sent.iter().filter(|it| time(it.0) <= at && time(it.0) > at.minus_ms(STALE_MS));
            let expected = fresh.max_by_key(|it| it.0).map(|it| Value::Integer(it.1));
            prop_assert_eq!(member.value("p", (at, STALE_MS), Outages::none()).ok().cloned(), expected);
        }
    }
}

#[test]
fn a_member_keeps_one_value_for_each_time_that_is_computed() {
    let mut member = member();
    for time in (1..=500).map(|step| START.plus_ms(step * 100)) {
        send(&mut member, time, time, 1);
    }
    // For the seconds 10, 20, 25, 30, 40 and 50.
    assert_eq!(member.points(), 6);
    member.load.times.start = START.plus_ms(1_000);
    assert!(member.is_complete(), "no earlier message matters");
}

#[test]
fn a_wrong_clock_counts_at_arrival_and_a_backlog_does_not() {
    for (speed, counts) in [(0, true), (1, true), (5, false)] {
        let mut member = member();
        for ms in (0..=9).map(|step| step * 10_000) {
            send(&mut member, START.minus_ms(3_600_000).plus_ms(ms * speed), START.plus_ms(ms), 1);
        }
        let found = member.value("p", (START.plus_ms(90_000), STALE_MS), Outages::none());
        assert_eq!(found.is_ok(), counts, "{speed}");
    }
}

#[test]
fn an_outage_excuses_only_a_member_that_was_fresh_when_it_began() {
    let mut member = member();
    send(&mut member, START, START, 1);
    for (begin_ms, is_excused) in [(10_000, true), (40_000, false)] {
        let periods = vec![(START.plus_ms(begin_ms)..START.plus_ms(100_000)).into()];
        let outages = Outages { periods, ..Outages::default() };
        assert_eq!(
            member.value("p", (START.plus_ms(110_000), STALE_MS), &outages),
            Err(is_excused)
        );
    }
}

#[test]
fn a_wrong_tree_or_type_is_refused_with_advice() {
    let mut all = All::new();
    let mut put = |kind, name: &str, json: &str| {
        let document = parse_object(json.as_bytes()).expect("it is JSON");
        define(&mut all, kind, name, document).err().map(|it| it.to_string()).unwrap_or_default()
    };
    let hall = |formula: &str| {
        format!(r#"{{"every":"10s","readings":{{"t":{{"formula":"{formula}"}}}}}}"#)
    };
    assert_eq!(put(Kind::DeviceType, "hall", &hall("air.t")), "");
    assert_eq!(put(Kind::Asset, "a1", r#"{"type":"hall","inputs":{"air":"x"}}"#), "");
    for level in 2..=6 {
        let json = format!(r#"{{"inputs":{{"below":"a{}"}}}}"#, level - 1);
        assert_eq!(put(Kind::Asset, &format!("a{level}"), &json), "");
    }
    for (name, json, advice) in [
        ("a7", r#"{"inputs":{"below":"a6"}}"#, "more than 6 levels"),
        ("x", "{}", "more than 6 levels"),
        ("a1", r#"{"inputs":{"below":"a3"}}"#, "would contain itself"),
        ("b", r#"{"type":"hal"}"#, "did you mean hall?"),
        ("b", r#"{"type":"hall","inputs":{"aire":"y"}}"#, "did you mean aire?"),
        ("b", r#"{"type":"hall","inputs":{"air":["y","z"]}}"#, "has 2 members"),
        ("b", r#"{"inputs":{"air":{"where":"status = 'enabled'"}}}"#, "use only tags.NAME"),
    ] {
        let refusal = put(Kind::Asset, name, json);
        assert!(refusal.contains(advice), "{json}: {refusal}");
    }
    assert!(put(Kind::DeviceType, "hall", &hall("roof.t")).contains("the asset a1 has this type"));
}
