//! Tests what the engine asks of shards, when it computes, and its limits.

use super::*;
use crate::assets::tests::{
    Answers, START, asset, at, engine, engine_of, id, identity, kind, loaded, message, parse,
    registered, result, round, run, started, tail,
};
use crate::assets::{AssetGap, Backlog, Fill};
use crate::history_cutoff::HistoryCutoff;
use crate::ids::{Etag, FamilyHash};
use crate::message::StoredMessage;
use crate::testing::object;

const SHARD: ShardId = ShardId::FIRST;
const COUNT: &str = r#"{"n":{"formula":"COUNT(m.p)"}}"#;
const METER: &str = r#""inputs":{"m":"meter"}"#;
const HALL: &str = r#"{"where":"tags.hall = 3"}"#;
/// 1,500 seconds of the past.
const SINCE: &str = r#""since":"1500s","inputs":{"m":"meter"}"#;

/// An engine that has run at the second 5, and so has computed the second 3.
fn running(mut engine: Engine) -> Engine {
    run(&mut engine, at(5_000), 1);
    engine
}

fn first(engine: &mut Engine) -> &mut Running {
    engine.shards[0].assets.get_mut("a0").expect("it is defined")
}

fn progress(engine: &mut Engine) -> &mut AssetProgress {
    first(engine).progress.as_mut().expect("it is registered")
}

fn meter(engine: &mut Engine) -> &mut Member {
    engine.shards[0].followed.members.get_mut("meter").expect("it is loaded")
}

fn matches(prefix: &str, count: usize) -> BTreeSet<DeviceId> {
    (0..count).map(|number| id(&format!("{prefix}{number}"))).collect()
}

/// Formulas with these names. Each counts a reading of its own.
fn counts(names: impl IntoIterator<Item = String>) -> String {
    let formula = |(place, name)| format!(r#""{name}":{{"formula":"COUNT(m.p{place})"}}"#);
    format!("{{{}}}", names.into_iter().enumerate().map(formula).collect::<Vec<_>>().join(","))
}

fn next_fill(engine: &Engine) -> Option<Fill> {
    engine.next_fill(None, at(5_000))
}

fn finish(engine: &mut Engine, fill: Fill, history: &[StoredMessage]) {
    let members = fill.loads.iter().map(|load| loaded(load, history, load.reach)).collect();
    engine.finish(fill, members);
}

#[test]
fn identities_are_read_again_after_a_change_of_an_asset_or_its_type_or_in_doubt() {
    let (same, other) = (asset("a0", METER), asset("a0", SINCE));
    for (assets, every, expected) in [
        (vec![same], "1s", None),
        (vec![other], "1s", Some(vec![id("a0")])),
        (vec![asset("a0", METER)], "2s", Some(vec![id("a0")])),
        (vec![], "1s", Some(vec![])),
    ] {
        let mut engine = engine(1, r#""meter""#);
        engine.define(assets, vec![kind(every, COUNT)]);
        assert_eq!([999, 1_000].map(|ms| engine.must_bind(at(ms))), [false, expected.is_some()]);
        assert_eq!(engine.unregistered(SHARD), expected);
        engine.doubt(SHARD);
        assert!(engine.unregistered(SHARD).is_some());
    }
}

#[test]
fn identities_are_created_retyped_and_removed_until_they_match_the_assets() {
    let (generation, of) = (GenerationId::new(2), |progress| Some(identity(Some(progress))));
    let register = || vec![(id("a0"), KeepAsset::Register(generation, Box::new(registered())))];
    let remove = |name| vec![(id(name), KeepAsset::Remove)];
    for (found, changes, is_done) in [
        (vec![("a0", of(registered()))], vec![], true),
        (vec![("a0", Some(identity(None))), ("b", Some(identity(None)))], vec![], true),
        (vec![], vec![], false),
        (vec![("a0", None)], register(), false),
        (vec![("a0", of(AssetProgress { kind: None, ..registered() }))], register(), false),
        (
            vec![("a0", of(AssetProgress { origin: Etag::new(9), ..registered() }))],
            remove("a0"),
            false,
        ),
        (vec![("a0", of(registered())), ("b", of(registered()))], remove("b"), false),
    ] {
        let mut engine = engine(1, r#""meter""#);
        let found = found.into_iter().map(|(name, it)| (id(name), it)).collect();
        assert_eq!(engine.register(SHARD, 0, found, (START, generation)), changes);
        assert_eq!(engine.unregistered(SHARD).is_none(), is_done);
    }
}

#[test]
fn an_asset_is_due_at_its_next_time_after_a_change_and_to_check_its_gaps() {
    let mut engine = running(engine(1, r#""meter""#));
    assert_eq!([5_999, 6_000].map(|ms| engine.has_due(SHARD, at(ms))), [false, true]);
    let due_from = |engine: &mut Engine, ms: u64| {
        [ms - 1, ms].map(|ms| first(engine).is_due(at(ms), at(100_000))) == [false, true]
    };
    progress(&mut engine).times.end = at(100_000);
    assert!(due_from(&mut engine, 100_000));
    assert!(first(&mut engine).is_due(START, START), "the clock was set back");
    progress(&mut engine).gaps.push(AssetGap { times: START..at(1), names: 1 });
    assert!(due_from(&mut engine, 33_000));
    progress(&mut engine).backlog =
        Some(Backlog { times: START..at(1), first: START, last: START });
    assert!(due_from(&mut engine, 13_000));
    progress(&mut engine).digest = 0;
    assert!(first(&mut engine).is_due(START, at(100_000)));
}

#[test]
fn an_overdue_asset_is_held_every_2_seconds_and_waits_for_a_shard_that_lags_over_a_minute() {
    let mut engine = running(engine(1, r#""meter""#));
    let held = vec![FamilyHash::of(&id("a0"))];
    for (ms, number) in [(11_000, None), (13_000, Some(1)), (14_999, None), (15_000, Some(2))] {
        let found =
            engine.run(SHARD, at(ms)).map(|(number, steps, held)| (number, steps.len(), held));
        assert_eq!(found, number.map(|number| (number, 0, held.clone())), "{ms}");
    }
    engine.shards[0].followed.known = at(20_000);
    for (ms, steps) in [(80_001, 0), (80_000, 1)] {
        assert_eq!(engine.run(SHARD, at(ms)).unwrap_or_default().1.len(), steps);
    }
}

#[test]
fn an_excuse_lasts_until_the_next_result_is_overdue_but_at_most_5_minutes_more() {
    for (every, until_ms) in [("10s", 20_000), ("1h", 310_000)] {
        let mut engine = started(vec![asset("a0", METER)], kind(every, COUNT));
        first(&mut engine).excused_until = at(9_000_000);
        let mut engine = running(engine);
        progress(&mut engine).times.end = at(until_ms);
        let is_excused = |ms| first(&mut engine).is_excused(at(ms));
        assert_eq!([until_ms - 1, until_ms].map(is_excused), [true, false]);
    }
}

#[test]
fn a_run_ends_at_256_kib_and_a_step_or_a_fill_at_48() {
    // A step has two results of 37 bytes, 300 for itself, 32 for its gap and 130 for its missing member.
    let readings = r#"{"n":{"formula":"COUNT(m.p)"},"t":{"formula":"m.p"}}"#;
    assert_eq!(run(&mut engine_of(500, readings, r#"{"m":"meter"}"#), at(3_000), 0).len(), 490);

    // With these names, a result has 1 KiB.
    let names = ('a'..='p').map(|it| it.to_string().repeat(57 + usize::from(it == 'a')));
    let mut engine = running(started(vec![asset("a0", SINCE)], kind("1s", &counts(names))));
    let fill = next_fill(&engine).expect("it has a past");
    finish(&mut engine, fill, &[]);
    let (_, step) = run(&mut engine, at(60_000), 0).remove(0);
    assert_eq!((step.telemetry[0].len(), step.telemetry.len()), (1_024, 48));
    assert_eq!(step.progress.times, START.minus_ms(48_000)..at(51_001));
}

#[test]
fn the_past_is_imported_once_and_newest_first() {
    let mut engine =
        running(started(vec![asset("a0", SINCE)], kind("1s", r#"{"n":{"formula":"m.p"}}"#)));
    let ago = |seconds: u64| START.minus_ms(seconds * 1_000);
    let history = [message("meter", ago(2), r#"{"p":7}"#)];
    let rows = [2, 1].map(|seconds| result(ago(seconds), r#"{"n":7}"#)).join(",");
    let fills = [(); 2].map(|()| next_fill(&engine).expect("it has a past"));
    for (fill, import) in fills.into_iter().zip([Some(format!("[{rows}]")), None]) {
        assert_eq!((&fill.times, fill.loads[0].is_by_arrival), (&(ago(1_000)..START), false));
        finish(&mut engine, fill, &history);
        assert!(next_fill(&engine).is_none(), "its results are not stored yet");
        let (_, step) = run(&mut engine, at(5_000), 0).remove(0);
        assert_eq!((step.import, step.progress.times.start), (import, ago(1_000)));
    }
    let fill = next_fill(&engine).expect("a part is left");
    assert_eq!(fill.times, ago(1_500)..ago(1_000));
    finish(&mut engine, fill, &history);
    assert_eq!(run(&mut engine, at(5_000), 0)[0].1.import, None);
    assert_eq!(first(&mut engine).past(), None);
}

#[test]
fn a_fill_waits_for_its_members_and_for_the_present() {
    let obstacles: [fn(&mut Engine); 4] = [
        |engine| meter(engine).generation = None,
        |engine| progress(engine).digest = 0,
        |engine| progress(engine).problem = Some(String::new()),
        |engine| progress(engine).times.end = START.minus_ms(3_000),
    ];
    for obstacle in obstacles {
        let mut engine = running(started(vec![asset("a0", SINCE)], kind("1s", COUNT)));
        obstacle(&mut engine);
        assert!(next_fill(&engine).is_none());
    }
    let mut engine = running(engine(1, r#""meter""#));
    progress(&mut engine).times.start = at(2_000);
    assert!(next_fill(&engine).is_none(), "it has no since");
}

#[test]
fn assets_take_turns_at_fills_of_at_most_200_000_values() {
    let keys = format!(r#""since":"1h","inputs":{{"m":{HALL}}}"#);
    let readings = counts((0..10).map(|number| format!("n{number}")));
    let mut engine = started(vec![asset("a0", &keys), asset("a1", &keys)], kind("1s", &readings));
    run(&mut engine, at(5_000), 40);
    for (last, next) in [("a0", "a1"), ("a1", "a0")] {
        let fill = engine.next_fill(Some(&id(last)), at(5_000)).expect("both have a past");
        assert_eq!((fill.asset, fill.times), (id(next), START.minus_ms(500_000)..START));
    }
}

#[test]
fn a_refill_stores_only_the_results_that_were_missing_unless_it_is_outdated() {
    let readings = r#"{"a":{"formula":"a.p"},"b":{"formula":"b.p"},"c":{"formula":"c.p"}}"#;
    let history =
        [("a", 0), ("b", 2_000), ("c", 3_000)].map(|(it, ms)| message(it, at(ms), r#"{"p":1}"#));
    let gap = |from, until, names| AssetGap { times: at(from)..at(until), names };
    let rows =
        format!("[{},{}]", result(at(2_000), r#"{"b":1}"#), result(at(3_000), r#"{"b":1,"c":1}"#));
    for (start_ms, telemetry, gaps, refill) in [
        (0, vec![rows], vec![gap(0, 2_000, 0b110), gap(2_000, 3_000, 0b100)], None),
        (1_000, vec![], vec![gap(0, 4_000, 0b110)], Some(at(1_000)..at(4_000))),
    ] {
        let mut engine = engine_of(1, readings, r#"{"a":"a","b":"b","c":"c"}"#);
        round(
            &mut engine,
            at(5_000),
            Answers { history: history[..1].to_vec(), ..Answers::default() },
        );
        progress(&mut engine).refill = Some(START..at(4_000));
        let fill = next_fill(&engine).expect("it has a gap");
        finish(&mut engine, fill, &history);
        progress(&mut engine).refill = Some(at(start_ms)..at(4_000));
        let (_, step) = run(&mut engine, at(5_000), 0).remove(0);
        assert_eq!(
            (step.telemetry, step.progress.gaps, step.progress.refill),
            (telemetry, gaps, refill)
        );
    }
}

#[test]
fn a_parent_follows_what_its_child_has_published_unless_a_device_has_that_name() {
    let parent = asset("a1", r#""since":"1h","inputs":{"m":"a0"}"#);
    let mut engine = running(started(vec![asset("a0", SINCE), parent], kind("1s", COUNT)));
    let ends = |engine: &mut Engine, ms| -> Vec<_> {
        run(engine, at(ms), 0).into_iter().map(|(id, step)| (id, step.progress.times.end)).collect()
    };
    assert!(engine.unread(SHARD, at(5_000)).is_some(), "the child has new results");
    assert_eq!(ends(&mut engine, 5_000), [(id("a1"), at(3_001))]);
    assert_eq!(engine.unread(SHARD, at(5_000)), None);
    assert_eq!(ends(&mut engine, 6_000), [(id("a0"), at(4_001))]);
    let fill = engine.next_fill(Some(&id("a0")), at(6_000));
    assert_eq!(fill.map(|it| it.asset), Some(id("a0")), "the past of the child comes first");

    let found = [(id("a0"), None), (id("a1"), Some(registered()))];
    let found = found.map(|(id, progress)| (id, Some(identity(progress))));
    engine.register(SHARD, 0, found.into(), (START, GenerationId::new(1)));
    assert_eq!(ends(&mut engine, 9_000), [(id("a1"), at(7_001))]);
}

#[test]
fn a_condition_matches_at_most_1000_devices_in_all_shards_and_all_conditions_a_million() {
    for (others, counts, problem, matched) in [
        (0, [600, 400], "", 1_000),
        (0, [600, 401], "m: it has more than 1000 members: narrow its conditions", 0),
        (999_998, [0, 2], "", 1_000_000),
        (999_998, [0, 3], "m: all conditions together may match 1000000 devices", 999_998),
        (1_000_001, [0, 0], "", 1_000_001),
    ] {
        let count = ShardCount::new(2).expect("legal");
        let mut engine = Engine::new(count);
        engine.define(
            vec![asset("a0", &format!(r#""inputs":{{"m":{HALL}}}"#))],
            vec![kind("1s", COUNT)],
        );
        engine.bind(START);
        assert!(engine.unresolved(SHARD).is_empty(), "the shard is not followed yet");
        engine.matched = others;
        for (shard, count) in count.shards().zip(counts) {
            engine.resolve(shard, "tags.hall = 3", Ok(matches(&format!("s{shard}-"), count)));
        }
        assert_eq!(engine.matched, matched);
        engine.bind(START);
        assert_eq!(engine.matched, matched - others);
        let running = &engine.shard(ShardId::of(&id("a0"), count)).assets["a0"];
        let binding = running.binding.as_ref().expect("all shards have answered");
        assert_eq!(binding.problem.as_deref().unwrap_or_default(), problem);
    }
}

#[test]
fn an_asset_has_at_most_1000_members_and_all_assets_500_000_slots() {
    let problems = |mut engine: Engine, count| -> Vec<_> {
        engine.resolve(SHARD, "tags.hall = 3", Ok(matches("m", count)));
        engine.bind(START);
        let bindings = engine.shards[0].assets.values().filter_map(|it| it.binding.as_ref());
        bindings.map(|it| it.problem.is_some()).collect()
    };
    let two_inputs = r#"{"n":{"formula":"COUNT(m.p) + COUNT(o.p)"}}"#;
    for (count, has_problem) in [(999, false), (1_000, true)] {
        let engine = engine_of(1, two_inputs, &format!(r#"{{"m":{HALL},"o":"other"}}"#));
        assert_eq!(problems(engine, count), [has_problem]);
    }
    // A reading that is computed each second takes 10 slots.
    let readings = counts((0..10).map(|number| format!("n{number}")));
    for count in [1_000, 900] {
        let found = problems(engine_of(6, &readings, &format!(r#"{{"m":{HALL}}}"#)), count);
        assert_eq!(found, [false, false, false, false, false, true]);
    }
    assert_eq!(engine(1, r#""meter""#).slot_bytes, 53_687_091, "a tenth of 512 MiB");
}

#[test]
fn a_member_stays_loaded_while_the_same_is_wanted_of_it_or_may_be() {
    let hall = format!(r#""inputs":{{"m":{HALL}}}"#);
    for (keys, every, members) in [
        (SINCE, "1s", 1),
        (METER, "2s", 0),
        (r#""inputs":{"m":"other"}"#, "1s", 0),
        (&hall, "1s", 1),
    ] {
        let mut engine = running(engine(1, r#""meter""#));
        engine.define(vec![asset("a0", keys)], vec![kind(every, COUNT)]);
        engine.bind(at(5_000));
        assert_eq!(engine.shards[0].followed.members.len(), members, "{keys} {every}");
    }
}

#[test]
fn a_shard_is_read_when_a_result_is_due_and_anew_after_10_minutes_or_a_clock_that_was_ahead() {
    let anew = Some((None, BTreeSet::new(), false));
    let onward = Some((Some(Offset::default()), [id("meter")].into(), false));
    for (ms, expected) in [
        (2_999, &anew),
        (3_000, &None),
        (5_999, &None),
        (6_000, &onward),
        (605_000, &onward),
        (605_001, &anew),
    ] {
        assert_eq!(&running(engine(1, r#""meter""#)).unread(SHARD, at(ms)), expected, "{ms}");
    }
    assert_eq!(engine(1, HALL).unread(SHARD, START), Some((None, BTreeSet::new(), true)));
    assert!(engine(1, r#""meter""#).unloaded(SHARD, START).is_empty(), "its end is not known yet");

    let mut engine = running(engine(1, r#""meter""#));
    engine.define(vec![], vec![]);
    engine.bind(at(5_000));
    assert_eq!((engine.unread(SHARD, at(6_000)), engine.shards[0].followed.next), (None, None));
}

#[test]
fn a_member_is_loaded_again_after_a_hole_an_erasure_or_a_change_of_its_identity() {
    let (now, device) = (at(6_000), identity(None));
    let touch = |identity| Tail { touched: [(id("meter"), identity)].into(), ..tail(now) };
    let start = HistoryCutoff { offset: Offset::new(1), ..HistoryCutoff::default() };
    for (tail, loads) in [
        (touch(Some(Identity { tags: object("{hall:3}"), ..device.clone() })), 0),
        (touch(Some(Identity { tags: object("{deviceType:x}"), ..device.clone() })), 1),
        (touch(Some(Identity { start, ..device })), 1),
        (touch(None), 1),
        (Tail { has_hole: true, ..tail(now) }, 1),
        (Tail { erased: Some(TruncationCount::new(1)), ..tail(now) }, 1),
    ] {
        let mut engine = running(engine(1, r#""meter""#));
        assert!(engine.unloaded(SHARD, now).is_empty());
        engine.take(SHARD, tail, now, parse);
        assert_eq!(engine.unloaded(SHARD, now).len(), loads);
    }
}

#[test]
fn a_condition_is_asked_again_when_a_device_enters_or_leaves_it() {
    for (name, tags, is_asked) in [
        ("m0", "{hall:3}", false),
        ("m0", "{hall:4}", true),
        ("new", "{hall:3}", true),
        ("new", "{hall:4}", false),
    ] {
        let (mut engine, now) = (running(engine(1, HALL)), at(6_000));
        let touched = [(id(name), Some(Identity { tags: object(tags), ..identity(None) }))].into();
        engine.take(SHARD, Tail { touched, ..tail(now) }, now, parse);
        assert_eq!(
            (!engine.unresolved(SHARD).is_empty(), engine.must_bind(now)),
            (is_asked, is_asked)
        );
    }
}

#[test]
fn a_failed_condition_is_retried_after_a_minute_and_a_dropped_member_after_10() {
    for (count, ms, is_asked) in [(1_001, 64_999, false), (1_001, 65_000, true), (1, 65_000, false)]
    {
        let mut engine = engine(1, HALL);
        run(&mut engine, at(5_000), count);
        engine.take(SHARD, tail(at(ms)), at(ms), parse);
        assert_eq!(
            (!engine.unresolved(SHARD).is_empty(), engine.must_bind(at(ms))),
            (is_asked, is_asked)
        );
    }
    for (ms, loads) in [(599_999, 0), (600_000, 1)] {
        let mut engine = running(engine(1, r#""meter""#));
        meter(&mut engine).dropped = Some(START);
        let news = vec![message("meter", at(6_000), r#"{"p":1}"#)];
        let (_, steps, _) = round(&mut engine, at(6_000), Answers { news, ..Answers::default() });
        assert!(steps[0].1.progress.problem.as_ref().is_some_and(|it| it.contains("memory")));
        assert_eq!(meter(&mut engine).points(), 0);
        engine.take(SHARD, tail(at(ms)), at(ms), parse);
        assert_eq!(engine.unloaded(SHARD, at(ms)).len(), loads);
    }
}
