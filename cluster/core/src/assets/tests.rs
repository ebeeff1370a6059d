//! Compares members with a naive search, and checks what a put refuses.

mod members;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use proptest::prelude::*;

use super::member::Wanted;
use super::*;
use crate::change::Message;
use crate::definitions::{All, Content, Definition, Kind};
use crate::document::{Object, Value};
use crate::history_cutoff::HistoryCutoff;
use crate::ids::{
    DeviceId, Etag, FamilyHash, GenerationId, LogTime, Offset, ShardCount, ShardId, stable_hash,
};
use crate::json::parse_object;
use crate::message::{Source, StoredMessage};
use crate::outages::Outages;
use crate::query::Segment;
use crate::query::formula::Need;
use crate::readings::samples::{self, Envelope, Sample, TimeDetail, TimeSource};
use crate::testing::define;

pub(super) const START: LogTime = LogTime::new(1_800_000_000_000);
const STALE_MS: u64 = 30_000;
const YEAR_MS: u64 = 365 * 24 * 3_600_000;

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
    Member::new(&load, Some(&identity(None)), START)
}

pub(super) fn id(name: &str) -> DeviceId {
    name.parse().expect("a legal id")
}

pub(super) fn at(ms: u64) -> LogTime {
    START.plus_ms(ms)
}

pub(super) fn message(device: &str, at: LogTime, body: &str) -> StoredMessage {
    StoredMessage {
        shard: ShardId::FIRST,
        offset: Offset::new(at.get()),
        at,
        device: device.parse().expect("a legal id"),
        generation: GenerationId::new(1),
        epoch: None,
        authentication: "sas",
        source: Source::Telemetry,
        message: Message(bytes::Bytes::copy_from_slice(body.as_bytes())),
    }
}

pub(super) fn parse(stored: &StoredMessage) -> Vec<Sample> {
    samples::of(&stored.message.0, &Envelope { received: stored.at, ..Envelope::default() })
}

fn send(member: &mut Member, time: LogTime, at: LogTime, value: i64) {
    let values = Value::Object([("p".to_owned(), Value::Integer(value))].into());
    let (source, detail, stated) = (TimeSource::Body, TimeDetail::default(), Some(time));
    let sample = Sample {
        time,
        source,
        detail,
        claimed: None,
        stated,
        values,
        is_duplicate: false,
        is_rest: false,
        tags: None,
    };
    member.take(&message("meter", at, ""), &[sample], None);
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
fn a_hidden_backlog_does_not_pass_for_a_wrong_clock() {
    let mut member = member();
    member.history_cutoff =
        HistoryCutoff { offset: Offset::new(1), at: START, ..HistoryCutoff::default() };
    for ms in (0..=9).map(|step| step * 10_000) {
        send(&mut member, START.minus_ms(3_600_000).plus_ms(ms), START.plus_ms(ms), 1);
    }
    assert_eq!(member.points(), 0);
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
fn a_sample_from_the_future_hides_no_later_one() {
    for ahead_ms in [200_000, YEAR_MS] {
        let mut member = member();
        let early = format!(r#"{{"ts":{},"p":1}}"#, START.plus_ms(ahead_ms));
        for (at, body) in [(START, early.as_str()), (START.plus_ms(5_000), r#"{"p":2}"#)] {
            let stored = message("meter", at, body);
            member.take(&stored, &parse(&stored), None);
        }
        let value = |ms| member.value("p", (START.plus_ms(ms), STALE_MS), Outages::none());
        assert_eq!((value(10_000), value(YEAR_MS)), (Ok(&Value::Integer(2)), Err(false)));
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
pub(super) fn engine(count: usize, input: &str) -> Engine {
    engine_of(count, r#"{"n":{"formula":"COUNT(m.p)"}}"#, &format!(r#"{{"m":{input}}}"#))
}

pub(super) fn engine_of(count: usize, readings: &str, inputs: &str) -> Engine {
    let asset = |number| asset(&format!("a{number}"), &format!(r#""inputs":{inputs}"#));
    started((0..count).map(asset).collect(), kind("1s", readings))
}

fn definition(kind: Kind, name: &str, json: &str) -> Arc<Definition> {
    let document = parse_object(json.as_bytes()).expect("it is JSON");
    let (name, content) = (name.to_owned(), Content::read(kind, document).expect("it is legal"));
    let etag = Etag::new(stable_hash(json.bytes()));
    let origin = Etag::new(1);
    Arc::new(Definition { kind, name, etag, origin, created: START, changed: START, content })
}

/// The type `t`.
pub(super) fn kind(every: &str, readings: &str) -> Arc<Definition> {
    let json = format!(r#"{{"every":"{every}","staleAfter":"10s","readings":{readings}}}"#);
    definition(Kind::DeviceType, "t", &json)
}

/// An asset of the type `t`, with these further keys.
pub(super) fn asset(name: &str, keys: &str) -> Arc<Definition> {
    definition(Kind::Asset, name, &format!(r#"{{"type":"t",{keys}}}"#))
}

/// The progress of an asset that was registered at `START`.
pub(super) fn registered() -> AssetProgress {
    let (origin, kind) = (Etag::new(1), Some("t".to_owned()));
    AssetProgress { origin, kind, times: START..START, ..AssetProgress::default() }
}

pub(super) fn identity(progress: Option<AssetProgress>) -> Identity {
    Identity {
        generation: GenerationId::new(1),
        tags: Object::new(),
        progress: progress.map(Box::new),
        start: HistoryCutoff::default(),
    }
}

pub(super) fn started(assets: Vec<Arc<Definition>>, kind: Arc<Definition>) -> Engine {
    let mut engine = Engine::new(ShardCount::new(1).expect("legal"));
    let found =
        assets.iter().map(|it| (id(&it.name), Some(identity(Some(registered()))))).collect();
    engine.define(assets, vec![kind]);
    assert!(engine.register(ShardId::FIRST, 0, found, (START, GenerationId::new(1))).is_empty());
    engine.bind(START);
    engine
}

/// The news of a shard that has none.
pub(super) fn tail(at: LogTime) -> Tail {
    Tail {
        messages: Vec::new(),
        touched: BTreeMap::new(),
        next: Offset::default(),
        at,
        has_more: false,
        has_hole: false,
        erased: None,
        outages: Outages::default(),
    }
}

pub(super) fn loaded(load: &Load, history: &[StoredMessage], start: LogTime) -> Member {
    let mut member = Member::new(load, Some(&identity(None)), start);
    for stored in history.iter().filter(|it| it.device == load.id) {
        member.take(stored, &parse(stored), None);
    }
    member
}

/// What the only shard answers.
#[derive(Default)]
pub(super) struct Answers {
    /// The number of devices that each condition matches.
    pub(super) matches: usize,
    pub(super) history: Vec<StoredMessage>,
    pub(super) news: Vec<StoredMessage>,
    pub(super) outages: Outages,
}

/// A run at a time, after the shard has given these answers.
pub(super) fn round(engine: &mut Engine, now: LogTime, answers: Answers) -> Run {
    let Answers { matches, history, news, outages } = answers;
    let tail = Tail { messages: news, outages, ..tail(now) };
    engine.unread(ShardId::FIRST, now);
    engine.take(ShardId::FIRST, tail, now, parse);
    for selector in engine.unresolved(ShardId::FIRST) {
        let ids = (0..matches).map(|it| format!("m{it}").parse().expect("a legal id"));
        engine.resolve(ShardId::FIRST, selector.text(), Ok(ids.collect()));
    }
    engine.bind(now);
    for load in engine.unloaded(ShardId::FIRST, now) {
        engine.add(ShardId::FIRST, loaded(&load, &history, now));
    }
    engine.run(ShardId::FIRST, now).unwrap_or_default()
}

pub(super) fn run(engine: &mut Engine, now: LogTime, matches: usize) -> Vec<(DeviceId, Step)> {
    round(engine, now, Answers { matches, ..Answers::default() }).1
}

pub(super) fn result(time: LogTime, values: &str) -> String {
    format!(r#"{{"ts":{time},"values":{values}}}"#)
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
fn an_asset_continues_after_a_clock_that_was_ahead_and_counts_no_member_as_missing() {
    let (mut engine, ahead) = (engine(1, r#""meter""#), START.plus_ms(YEAR_MS));
    run(&mut engine, START.plus_ms(5_000), 0);
    assert!(run(&mut engine, ahead, 0)[0].1.progress.times.end > ahead.minus_ms(5_000));

    let back = START.plus_ms(100_000);
    let history = vec![message("meter", ahead, r#"{"p":1}"#)];
    round(&mut engine, back, Answers { history, ..Answers::default() });
    let (_, steps, held) = round(&mut engine, back.plus_ms(3_000), Answers::default());
    let Step { progress, telemetry, .. } = &steps[0].1;
    assert_eq!((&progress.problem, telemetry.len(), held.len()), (&None, 0, 1));

    let news = vec![message("meter", back.plus_ms(3_000), r#"{"p":2}"#)];
    let (_, steps, _) =
        round(&mut engine, back.plus_ms(5_000), Answers { news, ..Answers::default() });
    assert_eq!(steps[0].1.telemetry, [result(back.plus_ms(3_000), r#"{"n":1}"#)]);

    // After `staleAfter`, silence is the member's own.
    let (_, steps, held) = round(&mut engine, back.plus_ms(20_000), Answers::default());
    assert_eq!(steps[0].1.telemetry.last(), Some(&result(back.plus_ms(18_000), r#"{"n":0}"#)));
    assert!(held.is_empty());
}

#[test]
fn a_member_ignores_the_messages_of_a_clock_that_was_ahead() {
    let (mut member, ahead) = (member(), START.plus_ms(YEAR_MS));
    member.load.follow(START);
    send(&mut member, ahead.minus_ms(5_000), ahead, 1);
    assert_eq!((member.points(), member.late.len()), (0, 0));
}

#[test]
fn an_asset_does_not_refill_the_times_that_it_had_before_its_clock_was_behind() {
    let mut engine = engine(1, r#""meter""#);
    run(&mut engine, START.plus_ms(5_000), 0);
    let behind = START.minus_ms(3_600_000);
    assert_eq!(run(&mut engine, behind, 0)[0].1.progress.times.end, behind);
    let (_, step) = run(&mut engine, START.plus_ms(100_000), 0).remove(0);
    let gaps: Vec<_> = step.progress.gaps.into_iter().map(|gap| gap.times).collect();
    assert_eq!((gaps.len(), &gaps[0]), (1, &(START.plus_ms(4_000)..START.plus_ms(40_000))));
}

#[test]
fn a_silenced_member_causes_gaps_only_in_the_readings_that_depend_on_it() {
    let readings =
        r#"{"a":{"formula":"n + 1"},"n":{"formula":"COUNT(m.p)"},"t":{"formula":"air.p"}}"#;
    let mut engine = engine_of(1, readings, r#"{"m":"meter","air":"air"}"#);
    let history = ["meter", "air"].map(|it| message(it, START, r#"{"p":7}"#)).to_vec();
    round(&mut engine, START.plus_ms(5_000), Answers { history, ..Answers::default() });

    let (mut outages, time) = (Outages::default(), START.plus_ms(10_000));
    outages.hold(FamilyHash::of(&"meter".parse().expect("a legal id")), START.plus_ms(8_000));
    let news = vec![message("air", START.plus_ms(9_000), r#"{"p":8}"#)];
    let answers = Answers { news, outages, ..Answers::default() };
    let (_, steps, held) = round(&mut engine, time.plus_ms(2_000), answers);
    let Step { progress, telemetry, .. } = &steps[0].1;
    assert_eq!(telemetry.last(), Some(&result(time, r#"{"t":8}"#)));
    assert_eq!(progress.gaps, [AssetGap { times: time..time.plus_ms(1_000), names: 0b011 }]);
    assert_eq!(held, [FamilyHash::of(&steps[0].0)]);
}

#[test]
fn a_condition_with_too_many_matches_is_asked_again() {
    let mut engine = engine(1, r#"{"where":"tags.hall = 3"}"#);
    for (ms, matches, has_problem) in [(5_000, 1_001, true), (70_000, 1, false)] {
        let (_, step) = run(&mut engine, START.plus_ms(ms), matches).remove(0);
        assert_eq!(step.progress.problem.is_some(), has_problem);
    }
}
