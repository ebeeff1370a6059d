//! Tests of records, of the limits of the log, and of floods.

use super::*;
use crate::alarm::Handling;
use crate::change::{Change, Condition, DeviceChange, Message, StreamChange};
use crate::definitions::{self, All, Kind};
use crate::document::{Object, Value};
use crate::ids::{
    DeviceId, Etag, GenerationId, LogTime, NodeId, Offset, ShardCount, ShardId, TruncationCount,
};
use crate::membership::{Departure, MembershipChange};
use crate::message::{Source, Sources, Thinning};
use crate::meta::MetaChange;
use crate::operations::{
    HandleAlarm, Import, ImportVersion, RunCommandTimers, Undelete, UpdateTwin,
};
use crate::restore::{EARLIEST, Restore, Stage};
use crate::shard_operations::{Erase, EraseItems, Replace, Replacement};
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

    let place = |time| AuditPosition::before(LogTime::new(time));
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
fn neither_the_record_nor_the_former_version_of_a_route_has_its_path() {
    let route = |token: &str| {
        let url = Value::Text(format!("https://erp/hooks/catch/123456/{token}/"));
        Object::from([("url".to_owned(), url)])
    };
    let mut all = All::new();
    define(&mut all, Kind::Route, "erp", route("TOKEN1")).expect("legal");
    for document in [Some(route("TOKEN2")), None] {
        let (kind, name, if_match) = (Kind::Route, "erp".to_owned(), Condition::Any);
        let change = definitions::Change { kind, name, if_match, document };
        let audited = Audited::of_definition(&ada(), &change, all.values().next().map(|it| &**it));
        let text = format!("{audited:?}");
        assert!(text.contains("https://erp/<secret>") && !text.contains("TOKEN"), "{text}");
    }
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
    let sized = |bytes| surplus(vec![(key(Kind::Codec, "large", 1), bytes)]).len();
    assert_eq!([16_777_216, 16_777_217].map(sized), [0, 1]);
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
    let place = |time| AuditPosition::before(LogTime::new(time));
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

fn pump() -> DeviceId {
    "pump".parse().expect("a legal id")
}

fn line(Record { category, action, target, detail, .. }: &Record) -> String {
    format!("{} {action} {target} {detail}", category.name())
}

/// Empty if the change has no record.
fn line_of(change: Change) -> String {
    let (Change::AuditedDevice(_, _, record) | Change::AuditedStream(_, record)) =
        change.audited(&ada())
    else {
        return String::new();
    };
    line(&record)
}

#[test]
fn the_record_of_a_device_says_what_was_done() {
    let of = |change: DeviceChange| line_of(Change::Device(pump(), change));
    let generation = GenerationId::new(7);
    let undelete = Undelete { deletion: None, replaces: Some(generation), isolates: false };
    assert_eq!(
        of(undelete.into()),
        format!(r#"registry device.undelete pump {{"replaced":"{generation}"}}"#)
    );
    let seen = ImportVersion { generation, imported: None };
    let import = Import { seen, messages: vec![Message("{}".into()); 2], correction: None };
    assert_eq!(of(import.into()), r#"operation readings.import pump {"messages":2}"#);
    let handling = Handling::Assign { to: "bob".to_owned() };
    let assign = HandleAlarm { rule: "warm".to_owned(), by: "ada".to_owned(), handling };
    assert_eq!(of(assign.into()), r#"alarm alarm.assign pump {"rule":"warm","to":"bob"}"#);
    let patch = (0..529).map(|number| (format!("{number:064}"), Value::Null)).collect();
    let cut = of(UpdateTwin::merge(Some(patch), None).into());
    assert!(cut.ends_with(r#"527"]}"#), "33 KiB are 528 of these names");
}

#[test]
fn accepted_gaps_and_the_steps_of_an_erasure_that_matter_have_records() {
    let of = |change: StreamChange| line_of(Change::Stream(change));
    let (truncations, from, before) = (TruncationCount::new(0), Offset::new(3), Offset::new(9));
    let thinning = Thinning { from, before, devices: [pump()].into(), sources: Sources::ALL };
    let erase = |bytes, is_last| {
        of(Erase { truncations, thinning: thinning.clone(), bytes, is_last }.into())
    };
    assert_eq!(erase(0, false), "");
    assert_eq!(erase(1, false), r#"registry device.erase pump {"bytes":1,"last":false}"#);
    assert_eq!(erase(0, true), r#"registry device.erase pump {"bytes":0,"last":true}"#);
    let items = EraseItems::new(truncations, &pump(), Source::Telemetry);
    assert_eq!(of(Box::new(items.clone()).into()), "");
    let of_child = EraseItems { child: Some(pump()), items: [(from, 1)].into(), ..items };
    assert_eq!(of(Box::new(of_child).into()), erase(1, false));
    let segment = Some(Replacement { offsets: from..before, record: "".into() });
    let gap = of(Replace { segment, ..Replace::default() }.into());
    assert_eq!(gap, "registry history.accept_gap messages at offsets 3 to 9 {}");
}

#[test]
fn changes_of_the_cluster_have_records_and_the_steps_of_the_hub_have_none() {
    let put = |kind, document| {
        let change =
            definitions::Change { kind, name: "a".to_owned(), if_match: Condition::Any, document };
        MetaChange::Define(change, definitions::Guard::default())
    };
    let node = NodeId::new(3, 0);
    let depart = |departure| MetaChange::Membership(MembershipChange::Depart { node, departure });
    for (change, expected) in [
        (put(Kind::Session, Some(Object::new())), None),
        (put(Kind::Session, None), Some("sign-in  a {}")),
        (put(Kind::Rule, Some(Object::new())), Some("definition  a {}")),
        (put(Kind::User, None), Some("administration  a {}")),
        (put(Kind::DeletedRoute, None), Some("administration  a {}")),
        (depart(Departure::Removed), Some("administration node.remove 3 {}")),
        (depart(Departure::Drained), Some("administration node.drain 3 {}")),
        (MetaChange::Membership(MembershipChange::Forget { node }), None),
    ] {
        let found = Audited::of(&ada(), &change).map(|it| line(&it.record));
        assert_eq!(found.as_deref(), expected, "{change:?}");
    }
}

#[test]
fn the_end_of_a_session_names_its_user() {
    let (mut all, kind) = (All::new(), Kind::Session);
    define(&mut all, kind, "a", object("{user:bob,expires:1,ends:1}")).expect("legal");
    let end = definitions::Change {
        kind,
        name: "a".to_owned(),
        if_match: Condition::Any,
        document: None,
    };
    let audited = Audited::of_definition(&ada(), &end, all.values().next().map(|it| &**it));
    assert_eq!(line(&audited.record), r#"sign-in session.delete a {"user":"bob"}"#);
    let sign_in = Record::sign_in(ada(), "password");
    assert_eq!(line(&sign_in), r#"sign-in session.sign-in  {"method":"password"}"#);
    assert_eq!(line(&Record::sign_out(ada())), "sign-in session.sign-out  {}");
}

#[test]
fn a_detail_has_16_values_of_200_bytes_and_all_names() {
    let document = |a: &str, b: &str, last: &str| {
        let others = ('c'..='p').map(|key| format!("{key}:1")).collect::<Vec<_>>().join(",");
        object(&format!("{{a:{a},b:{b},{others},q:{last}}}"))
    };
    let (kind, name, long) = (Kind::Dashboard, "a".to_owned(), "x".repeat(198));
    let given = Some(document(&long, &"x".repeat(199), "1"));
    let change = definitions::Change { kind, name, if_match: Condition::Any, document: given };
    let Audited { record, .. } = Audited::of_definition(&ada(), &change, None);
    assert_eq!(record.action, "dashboard.create");
    assert_eq!(record.detail, crate::json::render_object(&document(&long, "…", "…")));
}

#[test]
fn a_head_counts_records_versions_and_bytes_and_jumps_after_a_restore() {
    let (kind, name, document) = (Kind::Rule, "a".to_owned(), Object::new());
    let former = Former { kind, name, written: LogTime::new(1), document, was_deleted: false };
    let (mut head, plain) = (Head::default(), pending(Category::Definition, 5, None));
    head.append(ShardId::FIRST, &plain);
    let replacing = Pending { former: Some(former.clone().into()), ..plain };
    let ended = head.append(ShardId::FIRST, &replacing).expect("new");
    assert_eq!((&*ended.place.id(), ended.position, head.versions), ("0-2", 116, 1));
    let version = Version { ended, former };
    assert_eq!([0, 1, 2].map(|number| version.is(number)), [true, false, true]);
    head.renumber(Restore { at: EARLIEST.plus_ms(4), stage: Stage::Paused, discards_until: None });
    assert_eq!(head.append(ShardId::FIRST, &replacing).expect("new").place.number, 1_000);
}

#[test]
fn shards_divide_the_share_of_a_lane_only_if_all_have_its_records() {
    assert_eq!(Limits::default(), Limits { age_ms_max: 34_560_000_000, bytes_max: 1_073_741_824 });
    for (category, parts) in [(Category::Registry, 4), (Category::Secret, 1)] {
        let (mut head, shards) = (Head::default(), ShardCount::new(4).expect("a legal count"));
        let entry = head.append(ShardId::FIRST, &pending(category, 5, None)).expect("new");
        let drops = |share: u64| {
            let limits = Limits { bytes_max: 16 * parts * share, ..Limits::default() };
            limits.drops(&entry, &head, shards, LogTime::new(5))
        };
        assert_eq!([115, 116].map(drops), [true, false], "{category:?}");
    }
}

#[test]
fn a_filter_needs_all_of_its_fields_and_only_the_start_of_an_action() {
    let record = Record::new(ada(), Category::Alarm, "alarm.clear", "pump");
    for (texts, is_found) in [
        (["", "", ""], true),
        (["ada", "alarm.", "pump"], true),
        (["ad", "", ""], false),
        (["", "clear", ""], false),
        (["", "", "pum"], false),
    ] {
        let [actor, action, target] = texts.map(str::to_owned);
        let filter = Filter { actor, action, target, ..Filter::default() };
        assert_eq!((filter.finds(&record), filter.searches()), (is_found, texts != [""; 3]));
        assert!(filter.has(Category::Alarm));
    }
    let alarms = Filter { categories: vec![Category::Alarm], ..Filter::default() };
    assert!(alarms.has(Category::Alarm) && !alarms.has(Category::Secret));
}

#[test]
fn a_page_ends_with_the_record_that_reaches_512_kib() {
    let count = |bytes: usize| {
        let Pending { time, record, .. } = pending(Category::Alarm, 0, None);
        let record = Record { detail: " ".repeat(bytes - 114), ..record };
        let entries = vec![Entry { place: AuditPosition::before(time), position: 0, record }; 2];
        Page::merge(vec![Page { entries, next: None }], 9).entries.len()
    };
    assert_eq!([524_287, 524_288].map(count), [2, 1]);
}

#[test]
fn events_beyond_the_room_lose_their_targets_and_then_their_addresses() {
    for (category, room) in [(Category::Refusal, 30), (Category::Secret, 500)] {
        let (mut tally, now) = (Tally::default(), LogTime::new(1));
        let event = |address: &str, target: &str, count| {
            let actor = Actor::anonymous(address, Protocol::Grpc);
            Record { count, ..Record::new(actor, category, "a.b", target) }
        };
        for number in (0..2 * room + 3).chain([0, room]).map(|it: usize| it.to_string()) {
            tally.add(event(&number, &number, 1), now);
        }
        let mut expected = vec![event("*", "*", 3)];
        expected.extend((0..2 * room).map(|number| {
            let (text, count) = (number.to_string(), 1 + u64::from([0, room].contains(&number)));
            event(&text, if number < room { &text } else { "*" }, count)
        }));
        expected.sort();
        assert!(tally.take(now, Repeats::Now).into_iter().map(|it| it.record).eq(expected));
    }
}

#[test]
fn repeats_are_due_after_the_minute_on_request_or_if_the_clock_goes_back() {
    for (ms, repeats, expected) in [
        (1_000, Repeats::AfterTheMinute, None),
        (60_999, Repeats::AfterTheMinute, None),
        (61_000, Repeats::AfterTheMinute, Some(2)),
        (999, Repeats::AfterTheMinute, Some(2)),
        (1_000, Repeats::Now, Some(2)),
    ] {
        let (mut tally, began) = (Tally::default(), LogTime::new(1_000));
        let mut counted = |events, now, repeats| {
            for _ in 0..events {
                tally.add(Record::sign_out(ada()), began);
            }
            tally.take(now, repeats).first().map(|it| it.record.count)
        };
        assert_eq!(counted(1, began, Repeats::AfterTheMinute), Some(1));
        assert_eq!(counted(0, began, Repeats::Now), None);
        assert_eq!(counted(2, LogTime::new(ms), repeats), expected, "{ms}");
    }
}
