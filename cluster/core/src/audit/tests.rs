//! Tests of records, of the limits of the log, and of floods.

use super::*;
use crate::change::{Change, Condition, DeviceChange};
use crate::definitions::{self, All, Kind};
use crate::document::{Object, Value};
use crate::ids::{Etag, LogTime, ShardCount, ShardId};
use crate::operations::{RunCommandTimers, UpdateTwin};
use crate::testing::{define, object};

fn ada() -> Actor {
    Actor::new(ActorKind::User, "ada", "10.0.0.7", Protocol::Console)
}

fn pending(category: Category, time: u64, index: Option<u64>) -> Pending {
    let record = Record::new(Actor { kind: ActorKind::Policy, ..ada() }, category, "a.b", "pump");
    Pending { time: LogTime::new(time), record, index: index.map(Etag::new), former: None }
}

#[test]
fn the_record_of_a_twin_has_names_and_no_values_and_upkeep_has_none() {
    let of = |change: DeviceChange| {
        Change::Device("pump".parse().expect("a legal id"), change).audited(&ada())
    };
    let mut patch = object("{wifi:hunter2}");
    patch.insert("$".repeat(40_000), Value::Null);
    let change = of(UpdateTwin::merge(None, Some(patch)).into());
    let Change::AuditedDevice(_, _, record) = change else { panic!("{change:?}") };
    let said = [&record.action, &record.target, &record.detail];
    assert_eq!(said, ["twin.update", "pump", r#"{"desired":["wifi"]}"#]);
    assert!(matches!(of(RunCommandTimers.into()), Change::Device(..)));
}

#[test]
fn the_record_of_the_largest_patch_has_every_name_in_full_and_pages_stay_small() {
    let patch: Object = (0..512).map(|number| (format!("{number:064}"), Value::Null)).collect();
    let update = UpdateTwin::merge(None, Some(patch.clone()));
    let change = Change::Device("pump".parse().expect("a legal id"), update.into()).audited(&ada());
    let Change::AuditedDevice(_, _, record) = change else { panic!("{change:?}") };
    assert!(patch.keys().all(|name| record.detail.contains(name.as_str())));

    let place = |time| Place::before(LogTime::new(time));
    let entry = |time| Entry { place: place(time), position: 0, record: Record::clone(&record) };
    let page = Page::merge(vec![Page { entries: (0..100).map(entry).collect(), next: None }], 100);
    assert_eq!((page.entries.len(), page.next), (16, Some(place(84))));
}

#[test]
fn a_changed_secret_is_named_and_is_neither_in_the_record_nor_in_a_version() {
    let policy = |letter: &str, permission| {
        let key = letter.repeat(24);
        object(&format!("{{primaryKey:{key},secondaryKey:{key},permissions:[{permission}]}}"))
    };
    let mut all = All::new();
    define(&mut all, Kind::Policy, "ops", policy("A", "service-read")).expect("legal");
    let described = |document| {
        let (kind, name, if_match) = (Kind::Policy, "ops".to_owned(), Condition::Any);
        let change = definitions::Change { kind, name, if_match, document };
        let audited = Audited::of_definition(&ada(), &change, all.values().next().map(|it| &**it));
        let all_of_it = format!("{audited:?}");
        assert!(!all_of_it.contains("AAAA") && !all_of_it.contains("BBBB"), "{all_of_it}");
        let Audited { record, former, .. } = audited;
        (record.action, record.detail, former.map(|former| former.was_deleted))
    };
    let expected =
        |action: &str, detail: &str, former| (action.to_owned(), detail.to_owned(), former);
    let keys = r#"{"primaryKey":"<secret>","secondaryKey":"<secret>"}"#;
    assert_eq!(described(Some(policy("B", "service-read"))), expected("policy.update", keys, None));
    assert_eq!(
        described(Some(policy("A", "cluster-admin"))),
        expected("policy.update", r#"{"permissions":["cluster-admin"]}"#, Some(false))
    );
    assert_eq!(described(None), expected("policy.delete", "{}", Some(true)));
}

#[test]
fn a_repeated_relay_adds_nothing_and_that_of_a_restored_cluster_does() {
    let mut head = Head::default();
    let relayed = [(50, 7), (40, 9), (50, 7), (40, 9), (45, 11), (90, 2), (80, 3), (90, 2)];
    let is_new = relayed.map(|(time, index)| {
        head.append(ShardId::FIRST, &pending(Category::Definition, time, Some(index))).is_some()
    });
    assert_eq!(is_new, [true, true, false, false, true, true, true, false]);
}

#[test]
fn a_flood_of_commands_removes_only_commands() {
    let (mut head, shards) = (Head::default(), ShardCount::new(2).expect("a legal count"));
    let limits = Limits { age_ms_max: 1_000, bytes_max: 16 * 2 * 1_200 };
    let mut add = |category| head.append(ShardId::FIRST, &pending(category, 5, None)).expect("new");
    let administrator = add(Category::Administration);
    let commands: Vec<_> = (0..1_000).map(|_| add(Category::Operation)).collect();
    let drops = |entry: &Entry, now| limits.drops(entry, &head, shards, LogTime::new(now));
    assert_eq!(commands.iter().position(|entry| !drops(entry, 6)), Some(990));
    assert!(!drops(&administrator, 1_005) && drops(&administrator, 1_006));
}

#[test]
fn the_record_of_a_user_outlives_all_back_ends_and_a_week_of_other_users() {
    const WEEK: u64 = 7 * 24 * 3_600_000;
    let (mut head, shards) = (Head::default(), ShardCount::new(1).expect("a legal count"));
    let limits = Limits { bytes_max: 16 * 1_200, ..Limits::default() };
    let of_back_end = pending(Category::Operation, 0, None);
    let mut of_user = of_back_end.clone();
    of_user.record.actor = ada();
    let first = head.append(ShardId::FIRST, &of_user).expect("new");
    let mut drops_after = |flood: &Pending| {
        for _ in 0..100 {
            head.append(ShardId::FIRST, flood);
        }
        [WEEK - 1, WEEK].map(|now| limits.drops(&first, &head, shards, LogTime::new(now)))
    };
    assert_eq!(drops_after(&of_back_end), [false, false]);
    assert_eq!(drops_after(&of_user), [false, true]);
}

#[test]
fn a_user_who_floods_a_category_waits_for_the_next_day_and_nobody_else_does() {
    let (mut allowance, now) = (Allowance::default(), LogTime::new(5));
    let of = |actor, category| Record::new(actor, category, "a.b", "pump");
    let flood = of(ada(), Category::Definition);
    assert_eq!((0..20_000).filter(|_| allowance.admits(&flood, now)).count(), 16_384);
    let others = [
        of(ada(), Category::Alarm),
        of(Actor { name: "bob".to_owned(), ..ada() }, Category::Definition),
        of(Actor { kind: ActorKind::Policy, ..ada() }, Category::Definition),
    ];
    assert!(others.iter().all(|record| allowance.admits(record, now)));
    assert!(allowance.admits(&flood, LogTime::new(5 + 24 * 3_600_000)));
}

#[test]
fn versions_are_limited_by_definition_and_by_kind() {
    let key = |kind, name: &str, number| VersionKey { kind, name: name.to_owned(), number };
    let mut stored = vec![(key(Kind::Rule, "quiet", 1), 100)];
    stored.extend((2..=22).map(|number| (key(Kind::Rule, "busy", number), 100)));
    stored.extend((30..33).map(|number| (key(Kind::Codec, "large", number), 6 << 20)));
    assert_eq!(surplus(stored), [key(Kind::Codec, "large", 30), key(Kind::Rule, "busy", 2)]);
}

#[test]
fn a_flood_of_refusals_becomes_a_few_records_that_count_all_of_them() {
    let (mut tally, mut records) = (Tally::default(), Vec::new());
    for ms in 0..=60_000_u64 {
        let stranger = Actor::anonymous(format!("10.0.{}.1", ms % 250), Protocol::Grpc);
        let (now, target) = (LogTime::new(ms), format!("{ms}\u{1b}[2J{}", "x".repeat(400)));
        tally.add(Record::refusal(stranger, &target, "no token"), now);
        if ms == 30_000 {
            tally.add(Record::refusal(ada(), "keys", "no right"), now);
        }
        if ms.is_multiple_of(1_000) {
            records
                .extend(tally.take(now, Repeats::AfterTheMinute).into_iter().map(|it| it.record));
        }
    }
    assert!(records.contains(&Record::refusal(ada(), "keys", "no right")), "she has her own room");
    assert_eq!(records.iter().map(|record| record.count).sum::<u64>(), 60_001 + 1);
    assert!(records.len() < 100, "{}", records.len());
    assert!(records.iter().all(|it| it.target.len() <= 300 && !it.target.contains('\u{1b}')));
    assert_eq!(tally.take(LogTime::new(99_000), Repeats::Now), []);
}

#[test]
fn a_merged_page_ends_where_one_of_its_parts_may_have_more() {
    let place = |time| Place::before(LogTime::new(time));
    let page = |times: &[u64], next: Option<u64>| {
        let record = pending(Category::Alarm, 0, None).record;
        let entry = |time: &u64| Entry { place: place(*time), position: 0, record: record.clone() };
        Page { entries: times.iter().map(entry).collect(), next: next.map(place) }
    };
    let parts = || vec![page(&[9, 2], None), page(&[8, 5], Some(5)), page(&[], Some(4))];
    assert_eq!(Page::merge(parts(), 9), page(&[9, 8, 5], Some(5)));
    assert_eq!(Page::merge(parts(), 2), page(&[9, 8], Some(8)));
    assert_eq!(Page::merge(vec![page(&[1], None), page(&[2], None)], 2), page(&[2, 1], None));
}
