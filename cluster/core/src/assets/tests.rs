//! Compares members with a naive search, and checks what a put refuses.

use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;

use super::member::Wanted;
use super::*;
use crate::change::Message;
use crate::definitions::{All, Kind};
use crate::document::{Object, Value};
use crate::ids::{DeviceId, GenerationId, LogTime, Offset, ShardCount, ShardId};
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

#[test]
fn a_member_beyond_its_share_of_the_memory_keeps_no_value() {
    let mut member = member();
    for (seconds, is_dropped) in [(60, false), (360, true)] {
        for second in 0..seconds {
            send(&mut member, START.plus_ms(second * 1_000), START, 1);
        }
        member.limit(500, START);
        assert_eq!((member.dropped.is_some(), member.points() == 0), (is_dropped, is_dropped));
    }
}

/// Assets that count the members of an input each second, and are computed until `START`.
fn engine(count: usize, input: &str) -> Engine {
    let mut all = All::new();
    let mut put = |kind, name: &str, json: &str| {
        let document = parse_object(json.as_bytes()).expect("it is JSON");
        define(&mut all, kind, name, document).expect("it is legal");
    };
    put(Kind::DeviceType, "t", r#"{"every":"1s","readings":{"n":{"formula":"COUNT(m.p)"}}}"#);
    for number in 0..count {
        put(
            Kind::Asset,
            &format!("a{number}"),
            &format!(r#"{{"type":"t","inputs":{{"m":{input}}}}}"#),
        );
    }
    let mut engine = Engine::new(ShardCount::new(1).expect("legal"));
    let [assets, types] = [Kind::Asset, Kind::DeviceType]
        .map(|it| all.values().filter(|one| one.kind == it).cloned().collect::<Vec<_>>());
    let (generation, mut found) = (GenerationId::new(1), BTreeMap::new());
    for asset in &assets {
        let (origin, kind) = (asset.origin, Some("t".to_owned()));
        let progress =
            AssetProgress { origin, kind, times: START..START, ..AssetProgress::default() };
        let identity =
            Identity { generation, tags: Object::new(), progress: Some(Box::new(progress)) };
        found.insert(asset.name.parse().expect("a legal id"), Some(identity));
    }
    engine.define(assets, types);
    assert!(engine.register(ShardId::FIRST, 0, found, (START, generation)).is_empty());
    engine.bind(START);
    engine
}

/// A run at a time, after the shard has answered each condition with this many devices.
fn run(engine: &mut Engine, now: LogTime, matches: usize) -> Vec<(DeviceId, Step)> {
    let tail = Tail {
        messages: Vec::new(),
        touched: BTreeMap::new(),
        next: Offset::default(),
        at: now,
        has_more: false,
        has_hole: false,
        erased: None,
        outages: Outages::default(),
    };
    engine.take(ShardId::FIRST, tail, now, |_| Vec::new());
    for selector in engine.unresolved(ShardId::FIRST) {
        let ids = (0..matches).map(|it| format!("m{it}").parse().expect("a legal id"));
        engine.resolve(ShardId::FIRST, selector.text(), Ok(ids.collect()));
    }
    engine.bind(now);
    for load in engine.unloaded(ShardId::FIRST, now) {
        engine.add(ShardId::FIRST, Member::new(&load, None, now));
    }
    engine.run(ShardId::FIRST, now).map(|it| it.1).unwrap_or_default()
}

#[test]
fn assets_take_turns_if_a_run_has_no_room_for_all() {
    let (mut engine, mut served) = (engine(700, r#""meter""#), BTreeSet::new());
    for second in 3..6 {
        let steps = run(&mut engine, START.plus_ms(second * 1_000), 0);
        assert!(steps.len() < 700);
        served.extend(steps.into_iter().map(|(id, _)| id));
    }
    assert_eq!(served.len(), 700);
}

#[test]
fn an_asset_waits_for_a_clock_that_was_set_back_and_says_so() {
    let mut engine = engine(1, r#""meter""#);
    let end = run(&mut engine, START.plus_ms(5_000), 0)[0].1.progress.times.end;
    let (_, step) = run(&mut engine, START.minus_ms(3_600_000), 0).remove(0);
    assert_eq!((step.progress.times.end, step.telemetry.len()), (end, 0));
    assert!(step.progress.problem.is_some_and(|it| it.contains("set back")));
    assert!(run(&mut engine, START.minus_ms(1_800_000), 0).is_empty());
    let (_, step) = run(&mut engine, START.plus_ms(6_000), 0).remove(0);
    assert_eq!((step.progress.problem, step.progress.times.end), (None, end.plus_ms(1_000)));
}

#[test]
fn a_condition_with_too_many_matches_is_asked_again() {
    let mut engine = engine(1, r#"{"where":"tags.hall = 3"}"#);
    for (ms, matches, has_problem) in [(5_000, 1_001, true), (70_000, 1, false)] {
        let (_, step) = run(&mut engine, START.plus_ms(ms), matches).remove(0);
        assert_eq!(step.progress.problem.is_some(), has_problem);
    }
}
