//! Searches for bodies whose rollups are far larger than they are, and tests that limits change no answer.

use std::ops::Range;

use drover_core::change::{Change, Condition, DeviceChange, Sender};
use drover_core::document::Object;
use drover_core::ids::{DeviceId, Etag, LogTime, ShardId};
use drover_core::message::Sources;
use drover_core::operations::{SetHistoryCutoff, Telemetry};
use drover_core::readings::boundaries::{RetentionBoundaries, sender};
use drover_core::readings::rollup::{DAY_MS, HOUR_MS, NAMES_MAX};
use drover_core::shard_operations::{Replace, Retain};
use drover_proto::record;
use futures::executor::block_on;
use proptest::prelude::*;
use prost::Message as _;

use super::changes::create;
use super::sealed::Replica;
use crate::storage::engine::files::put;
use crate::storage::series::readings::Subject;
use crate::storage::series::segments::plan::{self, Sealing};
use crate::storage::series::{erasure, manifest, rollups};
use crate::storage::{Order, ScanLimit, Storage as _, Table, keys};
use crate::wire::history::FileKind;
use crate::wire::message::Content;

/// A midnight.
const START_MS: u64 = 1_792_627_200_000;
const DEVICES: [&str; 2] = ["flood", "room"];
const EVER: Range<LogTime> = LogTime::new(0)..LogTime::new(u64::MAX);

/// A message with one sample for each of the last days. Each has an array, and the reading `a`.
#[derive(Debug, Clone)]
struct Shape {
    days: u64,
    key: String,
    element: &'static str,
    elements: usize,
}

fn shape() -> impl Strategy<Value = Shape> {
    let element = prop::sample::select(&["0", "1e99", "[[0]]", r#""""#, r#"{"":0}"#][..]);
    let key = prop_oneof!["[k-m]", "[k-m]{240}", "ü{100}"];
    (1_u64..6, key, element, prop_oneof![1_usize..4, 250_usize..300])
        .prop_map(|(days, key, element, elements)| Shape { days, key, element, elements })
}

fn id(device: &str) -> DeviceId {
    device.parse().expect("a legal id")
}

fn replica() -> Replica {
    let mut replica = Replica::new();
    replica.at = START_MS;
    for device in DEVICES {
        block_on(replica.apply(Change::Device(id(device), create())));
    }
    replica
}

/// Returns the size of the message.
fn send(replica: &mut Replica, device: &str, shape: &Shape) -> u64 {
    replica.at += 1;
    // A longer array would give no readings, so it continues under other keys.
    let array = |(place, elements): (usize, &[&str])| {
        format!(r#""{}{}":[{}]"#, shape.key, "z".repeat(place), elements.join(","))
    };
    let elements = vec![shape.element; shape.elements];
    let arrays = elements.chunks(128).enumerate().map(array).collect::<Vec<_>>().join(",");
    let sample = |day: u64| format!(r#"{{"ts":{},"a":{day},{arrays}}}"#, replica.at - day * DAY_MS);
    let body = format!("[{}]", (0..shape.days).map(sample).collect::<Vec<_>>().join(","));
    let message = Content { body: body.into(), ..Content::default() }.encode();
    let bytes = message.bytes();
    let telemetry = Telemetry { sender: Sender::Request(Etag::new(1)), messages: vec![message] };
    block_on(replica.apply(Change::Device(id(device), DeviceChange::Telemetry(telemetry))));
    bytes
}

fn seal(replica: &mut Replica) {
    replica.at += 2 * DAY_MS;
    while let Some(job) = replica.next_seal(Sealing::default(), LogTime::new(replica.at)) {
        replica.put(&job);
    }
    assert_eq!(replica.stream().sealed.until, replica.stream().next);
}

fn files(replica: &Replica) -> Vec<record::Rollups> {
    let range = keys::shard(ShardId::FIRST);
    let all = replica.storage.scan(Table::Rollup, range, Order::Ascending, ScanLimit::NONE);
    let all = all.expect("readable").into_iter();
    all.map(|(_, value)| record::Rollups::decode(value).expect("a record")).collect()
}

fn days(replica: &Replica, device: &str, order: Order) -> Vec<rollups::Stored> {
    rollups::some(&replica.storage, ShardId::FIRST, &id(device), &EVER, order, usize::MAX)
        .expect("readable")
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    #[test]
    fn any_bodies_are_sealed_within_the_budget_and_keep_their_charts(
        sent in prop::collection::vec((0..DEVICES.len(), shape()), 1..8), bytes_max in 0_u64..100_000,
    ) {
        let mut replica = replica();
        replica.rollup_bytes_max = bytes_max as usize;
        let bytes: u64 = sent.iter().map(|(device, shape)| send(&mut replica, DEVICES[*device], shape)).sum();
        let charts = |replica: &Replica| DEVICES.map(|it| replica.buckets(it, "a", &EVER, HOUR_MS));
        let before = charts(&replica);
        seal(&mut replica);
        for file in files(&replica) {
            prop_assert!(file.day_bytes <= bytes_max || file.end == file.first + 1, "{:?}", file);
        }
        let rolled: u64 = files(&replica).iter().map(|file| file.day_bytes).sum();
        prop_assert!(rolled <= 32 * bytes, "{} bytes became {}", bytes, rolled);
        prop_assert_eq!(&charts(&replica), &before);
        replica.rewrite(Sealing::default(), LogTime::default());
        prop_assert_eq!(&charts(&replica), &before);
    }
}

#[test]
fn a_mark_does_not_change_the_rollups_of_earlier_messages() {
    let mut replica = replica();
    // The oldest samples are not plausible.
    let shape = Shape { days: 100, key: "k".to_owned(), element: "1", elements: 1 };
    send(&mut replica, "room", &shape);
    let job = plan::roll_up(&replica.storage, ShardId::FIRST, &Sealing::default());
    let job = job.expect("readable").expect("there are chunks");
    let write = |replica: &Replica| {
        let written = crate::storage::series::segments::seal::write(&replica.storage, &job);
        written.expect("written").expect("current")
    };
    let before = write(&replica);
    let (if_match, tags) = (Condition::Any, Object::new());
    let clean = SetHistoryCutoff { if_match, tags, children: Vec::new(), topics: None };
    block_on(replica.apply(Change::Device(id("room"), clean.into())));
    assert_eq!(write(&replica), before);
}

#[test]
fn a_job_without_notes_writes_the_rollups_of_earlier_builds() {
    for has_notes in [None, Some(true)] {
        let mut replica = replica();
        send(
            &mut replica,
            "flood",
            &Shape { days: 1, key: "k".to_owned(), element: "1", elements: 300 },
        );
        let job = plan::roll_up(&replica.storage, ShardId::FIRST, &Sealing::default());
        replica.put(&plan::Job { has_notes, ..job.expect("readable").expect("there are chunks") });
        let found = days(&replica, "flood", Order::Ascending);
        assert_eq!(found[0].day.others.is_some(), has_notes.is_some());
    }
}

#[test]
fn days_that_do_not_fit_into_memory_together_are_written_and_read_in_parts() {
    let mut replica = replica();
    for (letter, elements) in [("m", 250), ("k", 10), ("m", 1)] {
        let shape = Shape { days: 88, key: letter.repeat(240), element: "1", elements };
        send(&mut replica, "flood", &shape);
    }
    seal(&mut replica);
    let mut midnights: Vec<_> = (0..88).map(|day| LogTime::new(START_MS - day * DAY_MS)).collect();
    for order in [Order::Descending, Order::Ascending] {
        let found = days(&replica, "flood", order);
        assert_eq!(found.iter().map(|it| it.midnight).collect::<Vec<_>>(), midnights);
        assert!(found.iter().all(|it| it.day.has_others && it.day.names().count() == NAMES_MAX));
        midnights.reverse();
    }
    for (letter, end, count) in
        [("m", "[0]", 2), ("m", "z[121]", 1), ("k", "[0]", 1), ("k", "[9]", 1)]
    {
        let name = letter.repeat(240) + end;
        let buckets = replica.buckets("flood", &name, &EVER, DAY_MS);
        assert_eq!(buckets.iter().map(|it| it.count).collect::<Vec<_>>(), [count; 88]);
    }
}

#[test]
fn the_largest_sender_loses_its_oldest_rollups_and_its_charts_stay_right() {
    let mut replica = replica();
    // Each day is in two files.
    for _ in 0..2 {
        for (device, elements) in [("flood", 100), ("room", 1)] {
            let shape = Shape { days: 40, key: "k".to_owned(), element: "1", elements };
            send(&mut replica, device, &shape);
        }
        seal(&mut replica);
    }
    let size = |replica: &Replica| -> u64 {
        files(replica).into_iter().filter_map(|it| it.file).map(|file| file.bytes).sum()
    };
    let charts = |replica: &Replica| DEVICES.map(|it| replica.buckets(it, "a", &EVER, 7 * DAY_MS));
    let (before, bytes, now) = (charts(&replica), size(&replica), LogTime::new(replica.at));
    let planned =
        plan::trimming(&replica.storage, ShardId::FIRST, bytes * 9 / 20, now).expect("readable");
    replica.commit(planned.replace.expect("the rollups do not fit"));
    for file in planned.files {
        assert_eq!(charts(&replica), before);
        let job = plan::rewrite_of(&replica.storage, file).expect("readable");
        replica.put(&job.expect("it is listed"));
    }
    assert_eq!(charts(&replica), before);
    assert!(size(&replica) < bytes * 3 / 4, "{} of {bytes} bytes are left", size(&replica));
    let [flood, room] = DEVICES.map(|device| days(&replica, device, Order::Ascending).len());
    assert!((10..22).contains(&flood) && room == 42, "{flood} and {room} days");
}

#[test]
fn rollups_ahead_of_sealing_count_each_sample_once_and_a_reader_sees_a_later_cut() {
    let (mut replica, room) = (replica(), id("room"));
    let shape = Shape { days: 1, key: "k".to_owned(), element: "1", elements: 1 };
    let count = |replica: &Replica| replica.buckets("room", "a", &EVER, DAY_MS)[0].count;
    send(&mut replica, "room", &shape);
    let (truncations, before) = (replica.stream().truncations, replica.stream().next);
    let unrolled = replica.stream().sealed.rolled_until();
    send(&mut replica, "room", &shape);
    let job = plan::roll_up(&replica.storage, ShardId::FIRST, &Sealing::default());
    replica.put(&job.expect("readable").expect("there are chunks"));
    send(&mut replica, "room", &shape);
    assert_eq!(count(&replica), 3);
    replica.commit(Retain { truncations, before, bytes: 0 });
    assert_eq!(count(&replica), 3);
    seal(&mut replica);
    assert_eq!(count(&replica), 3);

    let subject = Subject::new(&replica.storage, ShardId::FIRST, &room).expect("readable");
    let losses = subject.losses().expect("readable");
    assert_eq!(losses.in_rollups(&EVER), []);
    assert!(losses.since(truncations, unrolled, &EVER).is_some(), "this reader is overtaken");
    assert_eq!(losses.since(truncations, before, &EVER), None, "this one had passed the cut");
    assert_eq!(losses.since(truncations.next(), unrolled, &EVER), None, "this one began after it");
}

#[test]
fn a_chart_that_begins_before_the_kept_messages_has_the_days_without_room_for_its_name() {
    let mut replica = replica();
    let rare = Shape { days: 1, key: "k".to_owned(), element: "1", elements: 1 };
    send(&mut replica, "flood", &rare);
    seal(&mut replica);
    let before = replica.stream().next;
    send(&mut replica, "flood", &Shape { key: "m".to_owned(), elements: 300, ..rare });
    for _ in 0..2 {
        send(&mut replica, "flood", &rare);
        seal(&mut replica);
    }
    let truncations = replica.stream().truncations;
    replica.commit(Retain { truncations, before, bytes: 0 });
    let buckets = replica.buckets("flood", "k[0]", &EVER, DAY_MS);
    assert_eq!(buckets.iter().map(|it| it.count).collect::<Vec<_>>(), [1, 1, 1]);
}

#[test]
fn a_day_with_too_many_names_is_sealed_without_its_lost_file_and_is_right_after_the_repair() {
    let mut replica = replica();
    let shape =
        |days, key: &str, elements| Shape { days, key: key.to_owned(), element: "1", elements };
    send(&mut replica, "flood", &shape(1, "k", 1));
    seal(&mut replica);
    let storage = replica.storage.clone();
    let all = storage.files().list(ShardId::FIRST).expect("readable");
    let lost = all.into_iter().find(|it| it.name.kind == FileKind::Rollups).expect("a file");
    let bytes = storage.files().get(&lost.name).expect("intact");
    storage.files().remove(ShardId::FIRST, &[lost]).expect("removed");
    storage.files().note_lost(lost.name);
    send(&mut replica, "flood", &shape(3, "m", 300));
    send(&mut replica, "flood", &shape(3, "k", 1));
    seal(&mut replica);
    put(&storage, &lost.name, &bytes).expect("repaired");
    for (name, count) in [("a", 3), ("k[0]", 2), ("m[0]", 1), ("mzz[43]", 1)] {
        assert_eq!(replica.buckets("flood", name, &EVER, DAY_MS)[0].count, count, "{name}");
    }
    assert!(days(&replica, "flood", Order::Ascending)[0].day.hours("a").is_some());
}

#[test]
fn losses_outlive_the_history_of_a_device_until_they_expire_or_it_is_erased() {
    let (mut replica, shard) = (replica(), ShardId::FIRST);
    let (storage, [flood, room]) = (replica.storage.clone(), DEVICES.map(id));
    for device in DEVICES {
        send(
            &mut replica,
            device,
            &Shape { days: 1, key: "k".to_owned(), element: "1", elements: 1 },
        );
    }
    seal(&mut replica);
    let day = (START_MS / DAY_MS) as u32 + 1;
    let boundaries =
        Some(Box::new(RetentionBoundaries([(sender(&flood), day), (sender(&room), day)].into())));
    let version = replica.stream().history_version();
    replica.commit(Replace { version, boundaries, ..Replace::default() });
    let file = manifest::files(&storage, shard).expect("readable").pop().expect("rollups");
    replica.put(&plan::rewrite_of(&storage, file.name).expect("readable").expect("listed"));
    let (truncations, before) = (replica.stream().truncations, replica.stream().next);
    replica.commit(Retain { truncations, before, bytes: 0 });
    for expired in manifest::expired_extents(&storage, shard).expect("readable") {
        replica.commit(expired);
    }
    let notes = |device: &DeviceId| {
        let subject = Subject::new(&storage, shard, device).expect("readable");
        let boundary = rollups::boundary(&storage, shard, device).expect("readable");
        (boundary.get() > 0, subject.losses().expect("readable").in_messages(&EVER).is_some())
    };
    let erase =
        erasure::plan(&storage, shard, [flood.clone()].into(), before..before, Sources::ALL);
    replica.commit(erase.expect("readable"));
    assert_eq!([notes(&flood), notes(&room)], [(false, false), (true, true)]);

    let expired =
        |ms| manifest::expired_notes(&storage, shard, LogTime::new(ms)).expect("readable");
    assert_eq!(expired(START_MS), None);
    replica.commit(expired(START_MS + DAY_MS).expect("the day has expired"));
    assert_eq!(notes(&room), (false, false));
    assert_eq!(expired(START_MS), None, "a longer age brings no day back");
    let before = rollups::expired_before(&storage, shard).expect("readable");
    assert_eq!(before.get(), u64::from(day) * DAY_MS);
}
