//! Imports, erasure and retention, when messages are in segments.

use std::collections::BTreeSet;

use drover_core::definitions::{Kind, Rule, Scope, Share};
use drover_core::documents::{members, text};
use drover_core::ids::LogTime;
use drover_core::json::{parse_object, render_value};
use drover_core::message::{StoredMessage, Thinning};
use drover_core::operations::{Delete, UpdateTwin};
use drover_core::readings::Grid;
use drover_core::readings::boundaries::{RetentionBoundaries, sender};
use drover_core::readings::corrections::Selection;
use drover_core::shard::retention::Retention;
use drover_core::shard_operations::{Replace, Retain, Thin};
use tokio::time::Instant;

use super::clock::{Clocks, NOTICED};
use super::*;
use crate::clock::Clock;
use crate::features::readings::summaries::{Entry, ReadSummary, Summary};
use crate::features::undelete::api::IfTaken;
use crate::hub::streams::ReadLimits;
use crate::reads::{Read, ReadError, ShardView, serve_encoded};
use crate::storage::engine::files::Found;
use crate::storage::records::state;
use crate::storage::series::occupancy::Meter;
use crate::storage::series::segments::{Segment, sealed_until};
use crate::storage::series::{erasure, manifest, rollups};
use crate::storage::{Order, ScanLimit, Table, keys};
use crate::wire::history::{FileKind, FileName, HistoryFile};
use crate::wire::message::{Content, samples};
use crate::wire::publication::{Meaning, Publication};
use crate::wire::record;
use crate::wire::request::{Failure, decode_response};

const START: LogTime = LogTime::new(1_800_000_000_000);
const EVER: std::ops::Range<LogTime> = LogTime::new(0)..LogTime::new(u64::MAX);

/// Follows tokio's paused time.
#[derive(Debug)]
struct Paused(Instant);

impl Clock for Paused {
    fn now(&self) -> LogTime {
        START.plus_ms(self.0.elapsed().as_millis() as u64)
    }
}

pub(super) fn paused_clock() -> Arc<dyn Clock> {
    Arc::new(Paused(Instant::now()))
}

pub(super) async fn sealing_soon(count: u32, bytes_max: Option<u64>) -> Vec<Node> {
    sealing_with(count, |config| config.retention.bytes_max = bytes_max).await
}

pub(super) async fn sealing_with(count: u32, configure: impl Fn(&mut Config)) -> Vec<Node> {
    let clock = paused_clock();
    start_in_memory_with(count, |config| {
        config.clock = Arc::clone(&clock);
        config.retention = Retention { age_ms_max: None, bytes_max: None };
        config.limits.retention_interval = Duration::from_millis(500);
        (config.sealing.after_ms, config.sealing.span_ms) = (1_000, 1_000);
        configure(config);
    })
    .await
}

pub(super) async fn until_sealed(nodes: &[Node], shard: ShardId) {
    let next = nodes[0].cluster.stream_state(shard).await.expect("a leader").next;
    let is_sealed = |node: &Node| sealed_until(&*node.cluster.shared.storage, shard) == Ok(next);
    until("everything is sealed", async || nodes.iter().all(is_sealed)).await;
}

pub(super) async fn send(cluster: &Cluster, device: &DeviceId, bodies: &[String]) {
    let (session, _queue) = open(cluster, device).await;
    let message = |body: &String| Content { body: body.clone().into(), ..Content::default() };
    session.append(bodies.iter().map(|it| message(it).encode()).collect()).await.expect("stored");
    session.close(None).await.expect("closed");
}

async fn items(cluster: &Cluster, device: &DeviceId, sources: Sources) -> Vec<StoredMessage> {
    cluster.history(device, EVER.into(), 1_000, sources).await.expect("a history")
}

#[tokio::test(start_paused = true)]
async fn imports_that_race_or_are_repeated_after_sealing_store_each_reading_once() {
    let nodes = sealing_soon(1, None).await;
    let (cluster, pump) = (&nodes[0].cluster, id("pump"));
    create(cluster, &pump).await;
    let time = |minute: u64| START.minus_ms(minute * 60_000);
    send(cluster, &pump, &[format!(r#"{{"ts":{},"t":2.0}}"#, time(7).get())]).await;
    let import = async |minutes: std::ops::Range<u64>| {
        let given = minutes.map(|minute| (time(minute), r#"{"t":2,"state":"on"}"#.to_owned()));
        let done = cluster.import_readings(&pump, given.collect()).await.expect("imported");
        (done.stored, done.duplicates)
    };
    let (one, other) = tokio::join!(import(0..1_000), import(0..1_000));
    assert_eq!(BTreeSet::from([one, other]), [(0, 2_000), (1_999, 1)].into());
    until_sealed(&nodes, shard(cluster, &pump)).await;
    assert_eq!(import(7..8).await, (0, 2));
    let differing =
        vec![(time(7), "0".to_owned()), (time(7), r#"{"t":3,"state":"on"}"#.to_owned())];
    let done = cluster.import_readings(&pump, differing).await.expect("answered");
    assert_eq!((done.stored, done.duplicates), (0, 1));
    assert_eq!(done.refused[1], (1, "t has another value at this time".to_owned()));
    assert_eq!(import(900..1_100).await, (200, 200));
    let stored = items(cluster, &pump, Sources::SAMPLES).await;
    assert_eq!(stored.iter().flat_map(samples).count(), 1_101);

    cluster.ask(&pump, Delete::new(Condition::Any)).await.expect("deleted");
    create(cluster, &pump).await;
    assert_eq!(import(0..10).await, (20, 0), "the former device's readings are not its own");
    let own = cluster.own_history(&pump, EVER.into(), 1, Sources::SAMPLES).await.expect("a page");
    assert_eq!(own.iter().map(|item| samples(item).len()).collect::<Vec<_>>(), [10]);
}

#[tokio::test(start_paused = true)]
async fn a_reused_id_has_each_own_message_once_after_the_time_is_set_back() {
    let clocks = Clocks::new(1);
    let nodes = sealing_with(1, |config| {
        clocks.give(config);
        config.sealing.after_ms = 86_400_000;
    })
    .await;
    let (cluster, pump, body) = (&nodes[0].cluster, id("pump"), [r#"{"t":1}"#.to_owned()]);
    create(cluster, &pump).await;
    send(cluster, &pump, &body).await;
    clocks.set_all(-3 * 3_600_000);
    sleep(NOTICED).await;
    send(cluster, &pump, &body).await;
    cluster.ask(&pump, Delete::new(Condition::Any)).await.expect("deleted");
    create(cluster, &pump).await;
    send(cluster, &pump, &body).await;
    let all = items(cluster, &pump, Sources::TELEMETRY).await;
    let own = all.into_iter().max_by_key(|item| item.offset).expect("three messages");
    for (after, expected) in [(None, vec![own.clone()]), (Some(own.offset), Vec::new())] {
        let page = cluster
            .own_history(&pump, HistoryBounds::new(EVER, after), 1, Sources::TELEMETRY)
            .await;
        assert_eq!(page.expect("a page"), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn an_undeleted_device_has_its_messages_from_before_and_after_a_successor() {
    let nodes = sealing_with(1, |config| config.sealing.after_ms = 86_400_000).await;
    let (cluster, pump, body) = (&nodes[0].cluster, id("pump"), [r#"{"t":1}"#.to_owned()]);
    create(cluster, &pump).await;
    send(cluster, &pump, &body).await;
    let generation = cluster.device(&pump).await.expect("a device").generation;
    cluster.ask(&pump, Delete::new(Condition::Any)).await.expect("deleted");
    create(cluster, &pump).await;
    send(cluster, &pump, &vec![r#"{"t":9}"#.to_owned(); 5]).await;
    cluster.undelete_device(&pump, Some(generation), IfTaken::Replace).await.expect("undeleted");
    send(cluster, &pump, &body).await;
    let all = items(cluster, &pump, Sources::TELEMETRY).await;
    let own = cluster.own_history(&pump, EVER.into(), 2, Sources::TELEMETRY).await;
    assert_eq!(own.expect("a page"), [all[0].clone(), all[6].clone()]);
}

#[tokio::test(start_paused = true)]
async fn a_backtest_is_complete_although_messages_with_earlier_stamps_follow_its_end() {
    let clocks = Clocks::new(1);
    let nodes = sealing_with(1, |config| {
        clocks.give(config);
        config.sealing.after_ms = 86_400_000;
    })
    .await;
    let (cluster, pump) = (&nodes[0].cluster, id("pump"));
    create(cluster, &pump).await;
    // The samples are out of order, so the test reads the history.
    let sample = |ago_ms| format!(r#"{{"ts":{},"t":9}}"#, clocks.now().minus_ms(ago_ms));
    send(cluster, &pump, &[sample(10_000), sample(20_000)]).await;
    clocks.set_all(-3 * 3_600_000);
    sleep(NOTICED).await;
    let period = cluster.period(LogTime::default()).await.expect("a period");
    // They fill one page of the history.
    for _ in 0..10 {
        send(cluster, &pump, &vec![r#"{"t":1}"#.to_owned(); 100]).await;
    }
    let rule = Rule::parse(&members([("when", text("t > 8"))])).expect("a rule");
    let test = Box::pin(cluster.try_out(&rule, Share::ALL, &period)).await.expect("tested");
    assert_eq!((test.items, test.alarm_count), (2, 1));
}

#[tokio::test(start_paused = true)]
async fn an_edited_formula_changes_no_stored_result_and_hides_no_repeat() {
    let nodes = sealing_soon(1, None).await;
    let (cluster, pump) = (&nodes[0].cluster, id("pump"));
    let object = |json: &str| parse_object(json.as_bytes()).expect("it is JSON");
    create(cluster, &pump).await;
    let tagged = UpdateTwin::merge(Some(object(r#"{"deviceType":"gauge"}"#)), None);
    cluster.ask(&pump, tagged).await.expect("tagged");
    let body = |age_ms| format!(r#"{{"ts":{},"ma":12,"bar":99}}"#, START.minus_ms(age_ms).get());
    for (range, bodies) in [(10, vec![body(2_000)]), (16, vec![body(2_000), body(1_000)])] {
        let gauge = format!(r#"{{"readings":{{"bar":{{"formula":"(ma - 4) / 16 * {range}"}}}}}}"#);
        let defined = cluster.define(Kind::DeviceType, "gauge", Condition::Any, object(&gauge));
        defined.await.expect("a type");
        send(cluster, &pump, &bodies).await;
    }
    until_sealed(&nodes, shard(cluster, &pump)).await;
    let stored = items(cluster, &pump, Sources::SAMPLES).await;
    let mut found: Vec<_> =
        stored.iter().flat_map(samples).map(|sample| render_value(&sample.values)).collect();
    found.sort();
    assert_eq!(found, [r#"{"bar":5,"ma":12}"#, r#"{"bar":8,"ma":12}"#]);
}

#[tokio::test(start_paused = true)]
async fn an_erasure_takes_a_deleted_device_and_its_module_from_every_replica() {
    let nodes = sealing_soon(3, None).await;
    let (cluster, pump) = (&nodes[0].cluster, id("pump"));
    let (module, shard) = (pump.module(&"ai".parse().expect("legal")), shard(cluster, &pump));
    let mut others = (0..100).map(|number| id(&format!("pump{number}")));
    let other = others.find(|it| super::shard(cluster, it) == shard).expect("one in four is");
    for device in [&pump, &module, &other] {
        create(cluster, device).await;
        send(cluster, device, &[r#"{"t":1}"#.to_owned()]).await;
    }
    until_sealed(&nodes, shard).await;
    send(cluster, &pump, &[r#"{"t":2}"#.to_owned()]).await;
    cluster.ask(&pump, Delete::new(Condition::Any)).await.expect("deleted");
    let kept = items(cluster, &other, Sources::ALL).await;

    assert!(cluster.erase(&pump).await.expect("erased").bytes > 0);
    for Node { cluster, .. } in &nodes {
        let first = cluster.stream_state(shard).await.expect("a leader").first;
        let limits =
            ReadLimits { messages_max: 99, bytes_max: 9_999, wait_ms: 0, sources: Sources::ALL };
        assert_eq!(cluster.read_stream(shard, first, limits).await.expect("a page").messages, kept);
    }
    for device in [&pump, &module] {
        assert_eq!(items(cluster, device, Sources::ALL).await, []);
        assert_eq!(cluster.newest_readings(device).await, Ok(Vec::new()));
    }
    assert_eq!(items(cluster, &other, Sources::ALL).await, kept);
    for node in &nodes {
        let storage = &*node.cluster.shared.storage;
        let scrubbed = || erasure::scrubbed(storage).expect("readable").remove(&shard)?.erased;
        until("the replica is scrubbed", async || scrubbed().is_some()).await;
        let bytes = kept.iter().map(|item| item.message.bytes()).sum::<u64>();
        assert_eq!(state::stream(storage, shard).expect("readable").bytes, bytes);
        for table in Table::ALL {
            let all = storage.scan(table, keys::shard(shard), Order::Ascending, ScanLimit::NONE);
            let all = all.expect("readable").into_iter().flat_map(<[_; 2]>::from);
            let names_it = |part: &[u8]| part.starts_with(b"pump") && !part[4].is_ascii_digit();
            let left: Vec<_> = all.filter(|bytes| bytes.windows(5).any(names_it)).collect();
            assert!(left.is_empty(), "{table:?}: {left:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_child_is_erased_from_its_gateways_chunks_and_segments_and_no_only_copy_is_lost() {
    let nodes = sealing_soon(3, None).await;
    let (cluster, gateway) = (&nodes[0].cluster, id("hall"));
    create(cluster, &gateway).await;
    let ((session, _queue), shard) = (open(cluster, &gateway).await, shard(cluster, &gateway));
    let sent = [
        ("1", Some("b"), None),
        ("2", Some("a"), None),
        (r#"{"a":3}"#, Some("b"), None),
        (r#"{"a":4,"b":5}"#, None, None),
        (r#"{"a":6,"c":7}"#, None, Some("child c: disabled")),
    ];
    let sent = sent.map(|(body, child, error)| {
        let [child, error] = [child, error].map(|it| it.map(str::to_owned));
        let meaning = Meaning { error, child, ..Meaning::default() };
        Publication::new(gateway.clone(), "v1/gateway/telemetry", body).message(&meaning, false)
    });
    session.append(sent.to_vec()).await.expect("stored");
    until_sealed(&nodes, shard).await;
    session.append(sent.to_vec()).await.expect("stored");
    assert!(cluster.erase_from_gateway(&id("hall~a"), &[], &[]).await.expect("erased") > 0);

    let bodies = async || {
        let all = items(cluster, &gateway, Sources::TELEMETRY.and(Sources::PUBLICATIONS)).await;
        let contents = all.into_iter().map(|it| Content::decode(it.message).expect("a message"));
        contents.map(|it| String::from_utf8_lossy(&it.body).into_owned()).collect::<String>()
    };
    let left = r#"1{"a":3}1{"a":3}{"c":7}{"c":7}"#;
    assert_eq!(bodies().await, left);
    let bytes: u64 =
        items(cluster, &gateway, Sources::ALL).await.iter().map(|it| it.message.bytes()).sum();
    for node in &nodes {
        let storage = &*node.cluster.shared.storage;
        let scrubbed = || erasure::scrubbed(storage).expect("readable").remove(&shard)?.erased;
        until("the replica is scrubbed", async || scrubbed().is_some()).await;
        assert_eq!(state::stream(storage, shard).expect("readable").bytes, bytes);
    }
    assert_eq!(bodies().await, left, "the rewritten files have the same");
}

#[tokio::test(start_paused = true)]
async fn erasing_a_child_takes_the_expired_messages_of_its_gateway_out_of_the_oldest_file() {
    let nodes = sealing_soon(1, None).await;
    let (cluster, gateway) = (&nodes[0].cluster, id("hall"));
    create(cluster, &gateway).await;
    let ((session, _queue), shard) = (open(cluster, &gateway).await, shard(cluster, &gateway));
    let sent =
        Publication::new(gateway.clone(), "hall/log", "x").message(&Meaning::default(), true);
    let first = session.append(vec![sent; 2]).await.expect("stored");
    until_sealed(&nodes, shard).await;
    let (truncations, before) =
        (cluster.stream_state(shard).await.expect("a leader").truncations, first.next());
    assert_eq!(
        cluster.ask_shard(shard, Retain { truncations, before, bytes: 0 }).await,
        Ok(before)
    );
    let storage = &*cluster.shared.storage;
    let in_file = || {
        let chunks = manifest::chunks(storage, shard, &(Offset::default()..before));
        let segment = Segment::of(storage, shard, &chunks.expect("readable")[0]).expect("sealed");
        let places = segment.places(segment.all_rows()).expect("readable");
        [first, before].map(|offset| places.iter().any(|place| place.0 == offset))
    };
    assert_eq!(in_file(), [true, true]);
    assert_eq!(cluster.erase_from_gateway(&id("hall~a"), &[], &[]).await, Ok(0));
    until("the file is written anew", async || in_file() == [false, true]).await;
}

#[tokio::test(start_paused = true)]
async fn the_limit_by_size_counts_compressed_bytes() {
    const BYTES_MAX: u64 = 60_000;
    let nodes = sealing_soon(1, Some(BYTES_MAX)).await;
    let (cluster, pump) = (&nodes[0].cluster, id("pump"));
    create(cluster, &pump).await;
    let (shard, bodies) = (shard(cluster, &pump), vec!["x".repeat(200); 100]);
    let stream = || state::stream(&*cluster.shared.storage, shard).expect("readable");
    for _ in 0..100 {
        send(cluster, &pump, &bodies).await;
        until_sealed(&nodes, shard).await;
        if stream().first > Offset::default() {
            break;
        }
    }
    assert!(stream().first > Offset::default(), "the limit has no effect");
    assert!(stream().bytes > 3 * BYTES_MAX, "only {} bytes are left", stream().bytes);
    let status = cluster.status().await.expect("a status");
    let of_shard = status.shards.iter().find(|it| it.shard == Some(shard));
    let occupancy = of_shard.and_then(|it| it.occupancy).expect("the leader has measured it");
    assert!(occupancy.stored_bytes < 2 * BYTES_MAX && occupancy.bytes_per_day > Some(0));

    // The shard is full, so an import goes no further than sealing has come.
    let samples = |from| (from..from + 500).map(|ms| (LogTime::new(ms), r#"{"t":1}"#.to_owned()));
    let import = async |from| cluster.import_readings(&pump, samples(from).collect()).await;
    let mut from = 0;
    while import(from).await != Err(Refusal::ImportMustWait { shard }.into()) {
        from += 500;
        assert!(from < 100_000, "no import had to wait");
    }
    until("sealing has made room", async || import(from).await.is_ok()).await;
}

/// Many rounds of upkeep, in paused time.
const ROUNDS: Duration = Duration::from_secs(10);

pub(super) fn unmerged(config: &mut Config) {
    config.sealing.merge_ms_max = config.sealing.span_ms;
}

#[tokio::test(start_paused = true)]
async fn a_backtest_knows_which_held_samples_have_their_own_time_also_after_sealing() {
    let nodes = sealing_with(1, |config| config.sealing.after_ms = 40_000).await;
    let (cluster, devices) = (&nodes[0].cluster, [id("timed"), id("untimed")]);
    // A shard records outages only while a rule has timers.
    let silent = members([("when", text("missing(t, '1h')"))]);
    cluster.define(Kind::Rule, "silent", Condition::Any, silent).await.expect("a rule");
    let (warm, cold) = (r#"{"t":9}"#, r#"{"t":1}"#);
    for device in &devices {
        create(cluster, device).await;
        send(cluster, device, &[warm.to_owned()]).await;
    }
    let measured = cluster.now().plus_ms(15_000);
    for _ in 0..11 {
        cluster.note_shed_login();
        sleep(Duration::from_secs(2)).await;
    }
    let waiting = [format!(r#"{{"ts":{},"t":9}}"#, measured.get()), warm.to_owned()];
    for (device, body) in devices.iter().zip(waiting) {
        send(cluster, device, &[body, cold.to_owned()]).await;
    }
    let rule = members([("when", text("t > 8 for '10s'"))]);
    let fresh = Box::pin(cluster.backtest(&rule, START)).await.expect("tested");
    let raised: Vec<_> = fresh.alarms.iter().map(|alarm| (&alarm.device, alarm.raised)).collect();
    assert_eq!(raised, [(&devices[0], measured)]);

    sleep(Duration::from_secs(45)).await;
    for device in &devices {
        until_sealed(&nodes, shard(cluster, device)).await;
    }
    assert_eq!(Box::pin(cluster.backtest(&rule, START)).await.expect("tested"), fresh);
}

fn has(node: &Node, file: &FileName) -> bool {
    node.cluster.shared.storage.files().has(file)
}

fn segment_at(node: &Node, shard: ShardId, offset: Offset) -> FileName {
    let files = manifest::files(&*node.cluster.shared.storage, shard).expect("readable");
    let mut names = files.into_iter().map(|file| file.name);
    names.find(|it| it.kind == FileKind::Segment && it.offsets().contains(&offset)).expect("sealed")
}

/// Creates a device and another one of its shard. Returns a segment with items of both, when all nodes have it.
async fn shared_segment(nodes: &[Node], device: &DeviceId) -> FileName {
    let cluster = &nodes[0].cluster;
    let shard = shard(cluster, device);
    let mut others = (0..100).map(|number| id(&format!("meter{number}")));
    let other = others.find(|it| super::shard(cluster, it) == shard).expect("one in four is");
    create(cluster, &other).await;
    create(cluster, device).await;
    for device in [device, &other] {
        send(cluster, device, &[r#"{"t":1}"#.to_owned()]).await;
    }
    let offset = items(cluster, device, Sources::TELEMETRY).await[0].offset;
    until_sealed(nodes, shard).await;
    let file = segment_at(&nodes[0], shard, offset);
    until("all nodes have the file", async || nodes.iter().all(|node| has(node, &file))).await;
    file
}

fn leader_and_follower(nodes: &[Node], shard: ShardId) -> (&Node, &Node) {
    let (leaders, followers): (Vec<_>, Vec<_>) = nodes.iter().partition(|node| {
        let groups = &node.cluster.shared.groups;
        groups.led(groups.group_of(shard)).is_some()
    });
    (leaders[0], followers[0])
}

async fn assert_replaced_and_kept(node: &Node, old: FileName) {
    until("the rewrite", async || segment_at(node, old.shard, old.first) != old).await;
    sleep(ROUNDS).await;
    assert!(has(node, &old), "it has removed {old}");
}

#[tokio::test(start_paused = true)]
async fn an_erasure_removes_a_file_only_when_its_replacement_has_arrived() {
    let (nodes, pump) = (sealing_with(3, unmerged).await, id("pump"));
    let old = shared_segment(&nodes, &pump).await;
    let (leader, follower) = leader_and_follower(&nodes, old.shard);
    follower.disk.set_refuses_files(true);
    leader.cluster.erase(&pump).await.expect("erased");
    assert_replaced_and_kept(follower, old).await;
    // Other files of history are not fetched so close to the reserve.
    follower.disk.set_reserve_bytes(1_000_000_000);
    follower.disk.set_free_bytes(1_100_000_000);
    follower.disk.set_refuses_files(false);
    until("the removal", async || !has(follower, &old)).await;
}

#[tokio::test(start_paused = true)]
async fn the_hold_of_a_backup_outlasts_a_partition() {
    let (nodes, pump) = (sealing_with(3, unmerged).await, id("pump"));
    let old = shared_segment(&nodes, &pump).await;
    let (leader, follower) = leader_and_follower(&nodes, old.shard);
    let hold = follower.cluster.hold_history();
    sleep(Duration::from_secs(1)).await;
    follower.switch.set_silent(true);
    leader.cluster.erase(&pump).await.expect("erased");
    assert_replaced_and_kept(leader, old).await;
    drop(hold);
    follower.switch.set_silent(false);
    until("the removal", async || !has(leader, &old)).await;
}

#[tokio::test(start_paused = true)]
async fn a_heavy_device_displaces_no_other_while_a_file_is_lost() {
    let nodes = sealing_with(1, |config| {
        unmerged(config);
        config.retention.bytes_max = Some(60_000);
    })
    .await;
    let (cluster, camera) = (&nodes[0].cluster, id("camera"));
    let (shard, storage) = (shared_segment(&nodes, &camera).await.shard, &*cluster.shared.storage);
    let (session, _queue) = open(cluster, &camera).await;
    let picture = Content { body: "x".repeat(10_000).into(), ..Content::default() }.encode();
    let offset = session.append(vec![picture.clone()]).await.expect("stored");
    until_sealed(&nodes, shard).await;
    let lost = Found { name: segment_at(&nodes[0], shard, offset), is_damaged: false };
    storage.files().remove(shard, &[lost]).expect("removed");
    for _ in 0..20 {
        session.append(vec![picture.clone()]).await.expect("stored");
    }
    let stream = || state::stream(storage, shard).expect("readable");
    until("the limit holds", async || stream().bytes < 100_000).await;
    assert_eq!(stream().first, Offset::default(), "the other device has lost its message");
}

fn timed(time: LogTime) -> Message {
    Content { body: format!(r#"{{"ts":{},"t":1}}"#, time.get()).into(), ..Content::default() }
        .encode()
}

/// Stores a sample in a segment of its own, which all nodes have.
async fn seal_sample(nodes: &[Node], session: &Session, time: LogTime) -> Found {
    let shard = shard(&nodes[0].cluster, session.device());
    let offset = session.append(vec![timed(time)]).await.expect("stored");
    until_sealed(nodes, shard).await;
    let name = segment_at(&nodes[0], shard, offset);
    until("all nodes have the file", async || nodes.iter().all(|node| has(node, &name))).await;
    Found { name, is_damaged: false }
}

/// Sends samples, and returns those that count.
async fn counted(cluster: &Cluster, session: &Session, times: &[LogTime]) -> Vec<LogTime> {
    let messages = times.iter().copied().map(timed).collect();
    let first = session.append(messages).await.expect("stored");
    let page = cluster.read_stream(shard(cluster, session.device()), first, PAGE).await;
    page.expect("a page").messages.iter().flat_map(samples).map(|it| it.time).collect()
}

#[tokio::test(start_paused = true)]
async fn a_lost_file_stops_no_sample_and_hides_no_repeat_of_other_messages() {
    let nodes = sealing_with(1, unmerged).await;
    let (cluster, pump) = (&nodes[0].cluster, id("pump"));
    create(cluster, &pump).await;
    let (session, _queue) = open(cluster, &pump).await;
    let [before, inside, after, last, fresh] = [5, 4, 3, 2, 1].map(|s| START.minus_ms(s * 1_000));
    seal_sample(&nodes, &session, before).await;
    let lost = seal_sample(&nodes, &session, inside).await;
    cluster.shared.storage.files().remove(shard(cluster, &pump), &[lost]).expect("removed");
    assert_eq!(counted(cluster, &session, &[after, last]).await, [after, last]);
    assert_eq!(counted(cluster, &session, &[before, after, fresh]).await, [fresh]);
    assert_eq!(counted(cluster, &session, &[before, inside]).await, [inside], "none is refused");
}

/// A pump with samples at three times of one hour, all in one segment.
async fn three_sealed_samples(nodes: &[Node]) -> ([LogTime; 3], Found) {
    let (cluster, pump) = (&nodes[0].cluster, id("pump"));
    create(cluster, &pump).await;
    let (session, _queue) = open(cluster, &pump).await;
    let (shard, times) = (shard(cluster, &pump), [30, 20, 10].map(|s| START.minus_ms(s * 1_000)));
    let offset = session.append(times.map(timed).into()).await.expect("stored");
    until_sealed(nodes, shard).await;
    (times, Found { name: segment_at(&nodes[0], shard, offset), is_damaged: false })
}

/// The readings that the hours count. `None`: they are incomplete.
async fn hourly_count(cluster: &Cluster, device: &DeviceId) -> Option<u64> {
    let count = |entry: &Entry| {
        let Entry::Day(midnight, day) = entry else { return None };
        Some(day.total("t")?.buckets(*midnight, &EVER, |at| at)[0].count)
    };
    all_hours(cluster, device).await.iter().map(count).sum()
}

/// Removes all messages of a shard, as retention does.
pub(super) async fn delete_messages(cluster: &Cluster, shard: ShardId) {
    let stream = state::stream(&*cluster.shared.storage, shard).expect("readable");
    let retain =
        Retain { truncations: stream.truncations, before: stream.next, bytes: stream.bytes };
    cluster.ask_shard(shard, retain).await.expect("cut");
}

#[tokio::test(start_paused = true)]
async fn an_import_adds_nothing_that_the_rollups_of_deleted_messages_may_have() {
    let nodes = sealing_with(1, unmerged).await;
    let (cluster, pump) = (&nodes[0].cluster, id("pump"));
    let (times, file) = three_sealed_samples(&nodes).await;
    delete_messages(cluster, file.name.shard).await;
    let all = times.into_iter().chain([times[2].plus_ms(1)]);
    let given = all.map(|time| (time, r#"{"t":1,"other":2}"#.to_owned())).collect();
    let done = cluster.import_readings(&pump, given).await.expect("answered");
    assert_eq!((done.stored, done.duplicates), (5, 1));
    assert_eq!(done.refused.iter().map(|(place, _)| *place).collect::<Vec<_>>(), [0, 1]);
    assert!(done.refused[0].1.starts_with("t has only rollups around this time"), "{done:?}");
    assert_eq!(hourly_count(cluster, &pump).await, Some(4));
}

#[tokio::test(start_paused = true)]
async fn a_correction_outlives_its_messages_and_then_only_whole_hours_can_be_deleted() {
    let nodes = sealing_with(1, unmerged).await;
    let (cluster, pump) = (&nodes[0].cluster, id("pump"));
    let ([first, second, _], file) = three_sealed_samples(&nodes).await;
    let selection =
        Selection { name: "t".to_owned(), times: first..second, ..Selection::default() };
    let delete = async |selection| Box::pin(cluster.delete_readings(&pump, selection)).await;
    let done = delete(selection.clone()).await.expect("deleted");
    assert_eq!((done.deleted, done.is_pending), (1, false));
    delete_messages(cluster, file.name.shard).await;
    assert_eq!(hourly_count(cluster, &pump).await, Some(2));
    assert_eq!(cluster.corrections(&pump).await.expect("listed").0, [], "it has expired");

    let hours = Selection { times: selection.hours(), ..selection.clone() };
    for partial in [selection, Selection { above: Some(0.0), ..hours.clone() }] {
        let refusal = delete(partial).await.expect_err("its messages are gone").to_string();
        assert!(refusal.contains("only whole hours"), "{refusal}");
    }
    let id = delete(hours).await.expect("deleted").id.expect("it had readings");
    let entries = all_hours(cluster, &pump).await;
    let [Entry::Day(_, day)] = &entries[..] else { panic!("{entries:?}") };
    let omitted = day.omitted.as_ref().expect("the hour says so").by_hour();
    assert_eq!(omitted.into_values().flatten().collect::<Vec<_>>(), ["t was deleted"]);
    assert_eq!(day.names().count(), 0);
    Box::pin(cluster.undo_correction(&pump, id)).await.expect_err("nothing can bring them back");
    cluster.erase(&pump).await.expect("erased");
    assert_eq!(cluster.corrections(&pump).await.expect("listed").0, []);
}

#[tokio::test(start_paused = true)]
async fn corrections_of_a_name_without_rollups_leave_those_of_the_others() {
    let nodes = sealing_soon(1, None).await;
    let (cluster, pump) = (&nodes[0].cluster, id("pump"));
    create(cluster, &pump).await;
    let body = format!(r#"{{"a":[{0}],"b":[{0}],"t":1}}"#, ["1"; 128].join(","));
    send(cluster, &pump, &[body]).await;
    until_sealed(&nodes, shard(cluster, &pump)).await;
    for value in ["2", "3"] {
        Box::pin(cluster.set_reading(&pump, "t", cluster.now(), value, None)).await.expect("set");
    }
    let (storage, shard) = (&*cluster.shared.storage, shard(cluster, &pump));
    let days = rollups::some(storage, shard, &pump, &EVER, Order::Ascending, 9).expect("readable");
    assert!(matches!(&days[..], [stored] if stored.day.names().count() == 256));
}

#[tokio::test(start_paused = true)]
async fn a_name_without_rollups_keeps_its_latest_value_and_its_chart_tells_a_loss() {
    let nodes = sealing_soon(1, None).await;
    let (cluster, pump) = (&nodes[0].cluster, id("pump"));
    let shard = shard(cluster, &pump);
    create(cluster, &pump).await;
    let wide = format!(r#"{{"a":[{0}],"b":[{0}],"t":1}}"#, ["1"; 128].join(","));
    send(cluster, &pump, &[wide, r#"{"t":900}"#.to_owned(), r#"{"u":1}"#.to_owned()]).await;
    until_sealed(&nodes, shard).await;
    let latest = async || {
        let all = cluster.newest_readings(&pump).await.expect("listed");
        all.into_iter().find(|it| it.name == "t").map(|it| it.value)
    };
    assert_eq!(latest().await, Some(Value::Integer(900)));
    let names =
        |entry: &Entry| if let Entry::Day(_, day) = entry { day.names().count() } else { 0 };
    assert_eq!(all_hours(cluster, &pump).await.iter().map(names).sum::<usize>(), 258);

    let (name, times) = ("t".to_owned(), START.minus_ms(1_000)..cluster.now().plus_ms(1));
    let spike = Selection { name, times, above: Some(1.0), ..Selection::default() };
    assert_eq!(
        Box::pin(cluster.delete_readings(&pump, spike.clone())).await.expect("deleted").deleted,
        1
    );
    delete_messages(cluster, shard).await;
    assert_eq!(latest().await, Some(Value::Integer(1)));
    let grid = Grid::new(3_600_000).expect("not zero");
    let chart = Box::pin(cluster.chart(&pump, "t", spike.hours(), grid)).await.expect("charted");
    let reasons: String = chart.buckets.into_iter().filter_map(|it| it.reason).collect();
    assert!(reasons.contains("t was deleted") && reasons.contains("too many names"), "{reasons}");
}

#[tokio::test(start_paused = true)]
async fn the_names_of_a_former_device_take_no_room_in_the_hours_of_its_successor() {
    let nodes = sealing_soon(1, None).await;
    let (cluster, pump) = (&nodes[0].cluster, id("pump"));
    let shard = shard(cluster, &pump);
    create(cluster, &pump).await;
    send(cluster, &pump, &[format!(r#"{{"a":[{0}],"b":[{0}]}}"#, ["1"; 128].join(","))]).await;
    until_sealed(&nodes, shard).await;
    cluster.ask(&pump, Delete::new(Condition::Any)).await.expect("deleted");
    create(cluster, &pump).await;
    send(cluster, &pump, &[r#"{"t":1}"#.to_owned()]).await;
    let (summary, devices) = (Summary::Hours, Some(vec![pump]));
    let read = ReadSummary { summary, devices, names: None, times: EVER, place: None };
    let entries = cluster.summary(shard, read).await.expect("a page").entries;
    assert!(
        matches!(&entries[..], [(_, Entry::Day(_, day))] if day.names().eq(["t"])),
        "{entries:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn the_hours_of_a_name_without_rollups_come_from_sealed_messages() {
    let nodes = sealing_soon(1, None).await;
    let (cluster, pump) = (&nodes[0].cluster, id("pump"));
    let shard = shard(cluster, &pump);
    create(cluster, &pump).await;
    send(cluster, &pump, &[format!(r#"{{"a":[{0}],"b":[{0}],"t":1}}"#, ["1"; 128].join(","))])
        .await;
    until_sealed(&nodes, shard).await;
    let (devices, names) = (Some(vec![pump]), Some(vec!["a[0]".to_owned(), "t".to_owned()]));
    let read = ReadSummary { summary: Summary::Hours, devices, names, times: EVER, place: None };
    let entries = cluster.summary(shard, read).await.expect("a page").entries;
    let [(_, Entry::Day(_, day))] = &entries[..] else { panic!("{entries:?}") };
    assert!(day.names().eq(["a[0]", "t"]) && !day.has_others, "{day:?}");
}

#[tokio::test(start_paused = true)]
async fn hours_from_partly_removed_messages_are_marked_as_incomplete() {
    let nodes = sealing_soon(1, None).await;
    let (cluster, pump) = (&nodes[0].cluster, id("pump"));
    let shard = shard(cluster, &pump);
    create(cluster, &pump).await;
    for _ in 0..2 {
        send(cluster, &pump, &[format!(r#"{{"a":[{0}],"b":[{0}],"t":1}}"#, ["1"; 128].join(","))])
            .await;
    }
    until_sealed(&nodes, shard).await;
    let is_incomplete = async |name: &str| {
        let (devices, names) = (Some(vec![pump.clone()]), Some(vec![name.to_owned()]));
        let read =
            ReadSummary { summary: Summary::Hours, devices, names, times: EVER, place: None };
        let entries = cluster.summary(shard, read).await.expect("a page").entries;
        entries.iter().any(|(_, entry)| {
            matches!(entry, Entry::Incomplete(_))
                || matches!(entry, Entry::Day(_, day) if day.has_others)
        })
    };
    assert!(!is_incomplete("t").await);

    let stream = || state::stream(&*cluster.shared.storage, shard).expect("readable");
    let before = items(cluster, &pump, Sources::TELEMETRY).await[1].offset;
    let (from, devices) = (Offset::default(), [pump.clone()].into());
    let thinning = Thinning { from, before, devices, sources: Sources::ALL };
    let thin = Thin { truncations: stream().truncations, thinning, bytes: 0 };
    cluster.ask_shard(shard, thin).await.expect("thinned");
    assert!(is_incomplete("t").await);
    assert!(!is_incomplete("a[0]").await, "it has rollups");

    // The rewrite of the thinned segment also changes the version.
    until("the rollups are given up", async || {
        let boundaries = Some(Box::new(RetentionBoundaries([(sender(&pump), 30_000)].into())));
        let replace =
            Replace { version: stream().history_version(), boundaries, ..Replace::default() };
        cluster.ask_shard(shard, replace).await.is_ok()
    })
    .await;
    assert!(is_incomplete("a[0]").await);
}

#[tokio::test(start_paused = true)]
async fn retention_rolls_up_unsealed_messages_or_records_their_loss() {
    let nodes = sealing_with(1, |config| {
        config.sealing.after_ms = 3_600_000;
        config.retention.age_ms_max = Some(1_000);
    })
    .await;
    let (cluster, pump) = (&nodes[0].cluster, id("pump"));
    let shard = shard(cluster, &pump);
    let mut others = (0..100).map(|number| id(&format!("meter{number}")));
    let meter = others.find(|it| super::shard(cluster, it) == shard).expect("one in four is");
    for (device, is_broken) in [(&meter, false), (&pump, true)] {
        nodes[0].disk.set_refuses_files(is_broken);
        create(cluster, device).await;
        send(cluster, device, &[r#"{"t":1}"#.to_owned()]).await;
        if is_broken {
            sleep(Duration::from_secs(59)).await;
            assert_eq!(items(cluster, device, Sources::TELEMETRY).await.len(), 1, "it waits");
        }
        until("the cut", async || items(cluster, device, Sources::TELEMETRY).await.is_empty())
            .await;
    }
    let hours = async |times: std::ops::Range<LogTime>| {
        let read =
            ReadSummary { summary: Summary::Hours, devices: None, names: None, times, place: None };
        cluster.summary(shard, read).await.expect("a page").entries
    };
    let entries = hours(EVER).await;
    let [(kept, Entry::Day(_, day)), (lost, Entry::Incomplete(lost_times))] = &entries[..] else {
        panic!("{entries:?}")
    };
    assert!(*kept == meter && *lost == pump && day.names().eq(["t"]), "{entries:?}");
    assert!(hours(lost_times.end..EVER.end).await.iter().all(|(device, _)| *device == meter));
}

async fn all_hours(cluster: &Cluster, device: &DeviceId) -> Vec<Entry> {
    let read = ReadSummary {
        summary: Summary::Hours,
        devices: None,
        names: None,
        times: EVER,
        place: None,
    };
    let page = cluster.summary(shard(cluster, device), read).await.expect("a page");
    page.entries.into_iter().map(|(_, entry)| entry).collect()
}

#[tokio::test(start_paused = true)]
async fn hours_of_rollups_that_were_given_up_come_from_messages_or_are_incomplete() {
    let nodes = sealing_soon(1, None).await;
    let (cluster, pump) = (&nodes[0].cluster, id("pump"));
    let (shard, storage) = (shard(cluster, &pump), &*cluster.shared.storage);
    create(cluster, &pump).await;
    send(cluster, &pump, &[r#"{"t":1}"#.to_owned()]).await;
    until_sealed(&nodes, shard).await;
    let file = manifest::files(storage, shard).expect("readable").pop().expect("rollups");
    let (_, gap) = manifest::without(storage, &file.name).expect("readable").expect("listed");
    cluster.ask_shard(shard, gap).await.expect("given up");
    let entries = all_hours(cluster, &pump).await;
    assert!(matches!(entries[..], [Entry::Day(..)]), "{entries:?}");

    delete_messages(cluster, shard).await;
    for expired in manifest::expired_extents(storage, shard).expect("readable") {
        cluster.ask_shard(shard, expired).await.expect("current");
    }
    let entries = all_hours(cluster, &pump).await;
    assert!(matches!(entries[..], [Entry::Incomplete(_)]), "{entries:?}");

    let tags = parse_object(br#"{"customer":1}"#).expect("it is JSON");
    Box::pin(cluster.set_history_cutoff(&pump, Condition::Any, tags)).await.expect("moved");
    let scoped = cluster.within(Some(&Scope::parse("tags.customer = 1").expect("a legal scope")));
    let entries = all_hours(&scoped, &pump).await;
    assert!(entries.is_empty(), "a loss in the hidden past concerns no scope: {entries:?}");
}

#[tokio::test(start_paused = true)]
async fn a_late_sample_of_an_expired_day_is_charted_and_does_not_pass_for_its_whole_hour() {
    let nodes = sealing_with(1, |config| config.sealing.rollups_ms = 1_000).await;
    // Nothing expires until the node has run for that long.
    let clock = &nodes[0].cluster.shared.clock;
    until("days can expire", async || clock.retention_time(1_000) >= START).await;
    let (cluster, pump) = (&nodes[0].cluster, id("pump"));
    create(cluster, &pump).await;
    let body = |days: u64| format!(r#"{{"ts":{},"t":1}}"#, START.get() - days * 86_400_000);
    send(cluster, &pump, &[body(60), body(0)]).await;
    let entries = all_hours(cluster, &pump).await;
    let is_marked = matches!(entries[..], [Entry::Day(..), Entry::Incomplete(_), Entry::Day(..)]);
    assert!(is_marked, "{entries:?}");
    let times = START.minus_ms(61 * 86_400_000)..START.plus_ms(86_400_000);
    let chart = cluster.buckets(&pump, "t", times, Grid::new(86_400_000).expect("not 0")).await;
    let chart = chart.expect("readable");
    assert_eq!(chart.buckets.iter().map(|it| it.count).sum::<u64>(), 2);
    assert!(chart.kept_from.is_some());
}

#[tokio::test(start_paused = true)]
async fn the_rate_of_an_unsealed_shard_follows_new_messages_without_reading_them() {
    let nodes = sealing_with(1, |config| config.sealing.after_ms = 3_600_000).await;
    let (cluster, pump) = (&nodes[0].cluster, id("pump"));
    let (shard, storage) = (shard(cluster, &pump), &*cluster.shared.storage);
    create(cluster, &pump).await;
    let rate = |meter: &mut Meter| {
        meter.measure(storage, shard, START.plus_ms(600_000)).expect("readable").bytes_per_day
    };
    let mut meter = Meter::default();
    for scans in [1, 0, 0] {
        send(cluster, &pump, &[r#"{"t":1}"#.to_owned()]).await;
        let expected = rate(&mut Meter::default()).expect("ten minutes are enough");
        nodes[0].disk.take_scans(Table::Stream);
        assert_eq!(rate(&mut meter), Some(expected));
        assert_eq!(nodes[0].disk.take_scans(Table::Stream).min(1), scans);
    }
}

/// A read that needs a file which no node has.
#[derive(minicbor::Encode, minicbor::Decode)]
struct ReadMissingFile;

impl Read for ReadMissingFile {
    type Answer = bool;

    fn run(&self, view: &ShardView<'_>) -> Result<bool, ReadError> {
        let (first, end, kind) = (Offset::new(0), Offset::new(1), FileKind::Segment);
        let name = FileName { shard: view.shard, first, end, version: 0, kind, sha256: [0; 32] };
        let file = HistoryFile { name, bytes: 1, times: (START, START) };
        Err(ReadError::Failed(Failure::Missing(Box::new(file))))
    }
}

#[tokio::test(start_paused = true)]
async fn the_read_of_a_peer_waits_for_a_missing_file_only_until_its_deadline() {
    let nodes = start_in_memory(1).await;
    let (cluster, read) = (&nodes[0].cluster, record::encode(&ReadMissingFile));
    cluster.stream_state(ShardId::FIRST).await.expect("a leader");
    let _lanes = cluster.shared.history.take_all_lanes();
    let served = Box::pin(serve_encoded::<ReadMissingFile>(&cluster.shared, ShardId::FIRST, read));
    let limit = cluster.shared.config.limits.deadline + Duration::from_secs(1);
    let answer = decode_response::<bool>(timeout(limit, served).await.expect("an answer in time"));
    assert!(matches!(answer, Err(Failure::Busy { .. })), "{answer:?}");
}
