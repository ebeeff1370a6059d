//! A sample with its own time counts once, in whatever order and by whatever way it is sent again.

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use drover_core::broker::{NamedPart, Terms, TopicRecord};
use drover_core::change::Change;
use drover_core::ids::{GenerationId, LogTime};
use drover_core::json::render_value;
use drover_core::message::Source;
use drover_core::operations::{Import, ImportVersion};
use drover_core::query::Segment;
use drover_core::readings::clock::Zone;
use drover_core::readings::duplicates::Bounds;
use drover_core::readings::layout::Layout;
use drover_core::readings::tag_list::TagList;
use drover_core::readings::visit;
use futures::future::{join_all, try_join_all};
use rand::rngs::StdRng;
use rand::seq::SliceRandom as _;
use rand::{Rng as _, SeedableRng as _};
use time::{OffsetDateTime, UtcOffset};

use super::broker::join;
use super::clock::{Clocks, NOTICED};
use super::history::{paused_clock, sealing_soon, sealing_with, unmerged, until_sealed};
use super::*;
use crate::features::broker::Writes;
use crate::storage::{Table, keys};
use crate::wire::message::{Content, samples};
use crate::wire::request::Urgency;

/// A time, a name and a value.
type Reading = (LogTime, &'static str, u64);

fn body(text: String) -> Message {
    Content { body: text.into(), ..Content::default() }.encode()
}

fn plain((time, name, value): Reading) -> Message {
    body(format!(r#"{{"ts":{},"{name}":{value}}}"#, time.get()))
}

/// Packs readings into messages of random shapes.
fn messages(readings: &[Reading], random: &mut StdRng) -> Vec<Message> {
    let object = |(time, name, value): &Reading, shape: u8| match shape {
        0 => format!(r#"{{"ts":{},"{name}":{value}}}"#, time.get()),
        1 => format!(r#"{{"values":{{"{name}":{value}}},"ts":{}}}"#, time.get()),
        _ => format!(r#"{{"{name}": {value}, "time": "{}000"}}"#, time.get()),
    };
    let length = [1, 1, 3, 40][random.random_range(0..4)];
    let message = |some: &[Reading]| {
        let objects: Vec<_> = some.iter().map(|it| object(it, random.random_range(0..3))).collect();
        body(if length == 1 { objects.join("") } else { format!("[{}]", objects.join(",")) })
    };
    readings.chunks(length).map(message).collect()
}

/// Packs readings into tag lists of random lengths.
fn tag_lists(readings: &[Reading], random: &mut StdRng) -> Vec<Message> {
    let [name, value] = ["id", "v"].map(|key| vec![Segment::Member(key.to_owned())]);
    let tag_list = Some(Box::new(TagList { name, value, quality: None, good: None }));
    let layout = Layout { tag_list, ..Layout::default() }.encode();
    let tag =
        |(time, name, value): &Reading| format!(r#"{{"ts":{time},"id":"{name}","v":{value}}}"#);
    let message = |some: &[Reading]| {
        let body = format!("[{}]", some.iter().map(tag).collect::<Vec<_>>().join(",")).into();
        let system = vec![(Layout::PROPERTY.to_owned(), Some(layout.clone()))];
        Content { body, system, ..Content::default() }.encode()
    };
    readings.chunks([1, 2, 3, 40][random.random_range(0..4)]).map(message).collect()
}

/// The readings that count, with each as often as it does.
async fn counted(cluster: &Cluster, device: &DeviceId) -> Vec<(LogTime, String)> {
    let (shard, mut from, mut all) = (shard(cluster, device), Offset::default(), Vec::new());
    let end = cluster.stream_state(shard).await.expect("a leader").next;
    while from < end {
        let limits = ReadLimits { sources: Sources::SAMPLES, ..PAGE };
        let page = cluster.read_stream(shard, from, limits).await.expect("a page");
        let own = page.messages.iter().filter(|it| it.device == *device).flat_map(samples);
        for sample in own {
            visit(&sample.values, &mut |name, value| {
                all.push((sample.time, format!("{name}={}", render_value(value))));
                ControlFlow::Continue(())
            });
        }
        from = page.next;
    }
    all.sort();
    all
}

async fn assert_once(cluster: &Cluster, device: &DeviceId, sent: &BTreeSet<Reading>, case: &str) {
    let shown = |(time, name, value): &Reading| (*time, format!("{name}={value}"));
    let mut expected: Vec<_> = sent.iter().map(shown).collect();
    expected.sort();
    let found = counted(cluster, device).await;
    let place = found.iter().zip(&expected).take_while(|(one, other)| one == other).count();
    assert_eq!(found.get(place), expected.get(place), "{case}: {} of {}", found.len(), sent.len());
}

/// A device that every kind of sender may give samples to.
struct Tap {
    authenticated: AuthenticatedDevice,
    generation: GenerationId,
    connection: (Session, Deliveries),
    /// The first has its session in the device's shard. The others need the relay.
    bridges: Vec<(Session, Deliveries)>,
    pack: fn(&[Reading], &mut StdRng) -> Vec<Message>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Way {
    Append,
    Publish,
    Request,
    PublishingRequest,
    Bridge(usize),
    Import,
}

/// Those of telemetry, which is not compared with imports.
const WAYS: [Way; 8] = [
    Way::Append,
    Way::Publish,
    Way::Request,
    Way::PublishingRequest,
    Way::Bridge(0),
    Way::Bridge(1),
    Way::Bridge(2),
    Way::Bridge(3),
];

impl Tap {
    async fn new(cluster: &Cluster) -> Self {
        let (device, user) = (id("tap"), "bridge".to_owned());
        let spec = DeviceSpec {
            status: Status::Enabled,
            status_reason: None,
            authentication: Authentication::Shared { user },
            tags: Object::new(),
            desired: Object::new(),
        };
        let created = cluster.create_device(device.clone(), spec).await.expect("created");
        let (home, mut bridges) = (shard(cluster, &device).number(), Vec::new());
        let mut clients = (0..).map(|number| DeviceId::client("bridge", &number.to_string()));
        for step in [0, 1, 1, 2] {
            let client = clients.find(|it| shard(cluster, it).number() == (home + step) % SHARDS);
            bridges.push(join(cluster, &client.expect("endless"), Terms::default()).await);
        }
        let connection = open(cluster, &device).await;
        let authenticated = AuthenticatedDevice { device, credentials: created.etag };
        Self { authenticated, generation: created.generation, connection, bridges, pack: messages }
    }

    async fn send(&self, cluster: &Cluster, way: Way, readings: &[Reading], seed: u64) {
        let (device, generation) = (self.authenticated.device.clone(), self.generation);
        let messages = (self.pack)(readings, &mut StdRng::seed_from_u64(seed));
        let post =
            |message: &Message| TopicRecord { key: None, message: message.clone(), retain: None };
        let posts = messages.iter().map(post).collect();
        let sent = match way {
            Way::Append => self.connection.0.append(messages).await.map(drop),
            Way::Publish => self.connection.0.publish(posts, vec![], vec![]).await.map(drop),
            Way::Request => {
                let requests = cluster.requests_of(self.authenticated.clone()).expect("a shard");
                requests.append(messages).await.map(drop)
            }
            Way::PublishingRequest => {
                let writes = Writes { posts, reported: Vec::new() };
                cluster.publish(&self.authenticated, writes, &[]).await.map(drop)
            }
            Way::Bridge(number) => {
                let (reported, topics) = Default::default();
                let part = NamedPart { device, generation, messages, reported, topics };
                self.bridges[number].0.publish_with_named(vec![], vec![], vec![part]).await
            }
            Way::Import => {
                let row =
                    |(time, name, value): &Reading| (*time, format!(r#"{{"{name}":{value}}}"#));
                cluster.import_readings(&device, readings.iter().map(row).collect()).await.map(drop)
            }
        };
        sent.unwrap_or_else(|error| panic!("{way:?}: {error}"));
    }
}

#[tokio::test(start_paused = true)]
async fn a_sample_counts_once_if_any_two_ways_bring_it_in_turn_or_at_once() {
    let clock = paused_clock();
    let (_pipes, nodes) = start_whole(3, |config| config.clock = Arc::clone(&clock)).await;
    let (tap, mut sent) = (Tap::new(&nodes[0].cluster).await, BTreeSet::new());
    let mut time = nodes[0].cluster.now().minus_ms(5_000);
    let mut next = || {
        time = time.plus_ms(1);
        sent.insert((time, "litres", 1));
        [(time, "litres", 1)]
    };
    let is_connection = |way| matches!(way, Way::Append | Way::Publish);
    for (place, (one, other)) in WAYS.iter().flat_map(|one| WAYS.map(|it| (*one, it))).enumerate() {
        let [here, there] = [place, place / 3].map(|number| &nodes[number % 3].cluster);
        for is_at_once in [false, true] {
            // The leader has cached the newest time afterwards, so the first copy is not compared.
            for _ in 0..2 {
                tap.send(here, Way::Append, &next(), 0).await;
            }
            let sample = next();
            let both = (tap.send(here, one, &sample, 1), tap.send(there, other, &sample, 2));
            if is_at_once && !(is_connection(one) && is_connection(other)) {
                tokio::join!(both.0, both.1);
            } else {
                both.0.await;
                both.1.await;
            }
        }
    }
    for way in WAYS.into_iter().chain([Way::Import]) {
        let sample = next();
        tap.send(&nodes[0].cluster, way, &sample, 1).await;
        tap.send(&nodes[1].cluster, Way::Import, &sample, 2).await;
    }
    assert_once(&nodes[0].cluster, &id("tap"), &sent, "all pairs").await;
}

/// Clocks ahead and behind, ties, backlogs in any order, overlapping resends, new connections, tags in other groups, and sealing in between.
#[tokio::test(start_paused = true)]
async fn random_resends_count_once() {
    for (seed, pack) in (0..).zip([messages, messages, tag_lists]) {
        let (nodes, mut random) = (sealing_soon(1, None).await, StdRng::seed_from_u64(seed));
        let (cluster, device) = (&nodes[0].cluster, id("tap"));
        let (mut tap, mut log) = (Tap { pack, ..Tap::new(cluster).await }, Vec::<Reading>::new());
        for _ in 0..30 {
            let age_ms = [0, 240_000, 240_000, 300_000, 4_000_000][random.random_range(0..5)];
            let first = cluster.now().plus_ms(240_000).minus_ms(age_ms).get() / 10;
            for step in 0..[0, 1, 5, 120][random.random_range(0..4)] {
                let (time, name) = (first + step / 2, ["a", "b"][random.random_range(0..2)]);
                log.push((LogTime::new(time * 10), name, time % 3));
            }
            // A connection sends one request at a time.
            let mut ways = WAYS.to_vec();
            ways.remove(random.random_range(0..2));
            ways.shuffle(&mut random);
            let mut sends = Vec::new();
            for way in ways.into_iter().take(random.random_range(1..=3)) {
                let start = log.len().saturating_sub(random.random_range(1..300));
                let mut part = log[start..random.random_range(start..=log.len())].to_vec();
                if random.random_bool(0.3) {
                    part.shuffle(&mut random);
                }
                sends.push((way, part, random.random()));
            }
            join_all(sends.iter().map(|(way, part, seed)| tap.send(cluster, *way, part, *seed)))
                .await;
            match random.random_range(0..6) {
                0 => tap.connection = open(cluster, &device).await,
                1 => until_sealed(&nodes, shard(cluster, &device)).await,
                _ => {}
            }
        }
        for part in log.chunks(100) {
            tap.send(cluster, Way::Append, part, seed).await;
        }
        assert_once(cluster, &device, &log.into_iter().collect(), &format!("seed {seed}")).await;
    }
}

/// The index has more than one block.
#[tokio::test(start_paused = true)]
async fn a_long_buffer_counts_once_when_it_is_sent_again_message_by_message() {
    let clock = paused_clock();
    let node = single_with(|config| config.clock = Arc::clone(&clock)).await;
    let (cluster, device) = (&node.cluster, id("tap"));
    let (tap, first) = (Tap::new(cluster).await, cluster.now().minus_ms(30_000));
    let all: Vec<_> = (0..300).map(|number| (first.plus_ms(number * 100), "litres", 1)).collect();
    for (way, step) in [(Way::Request, 1), (Way::Append, 1), (Way::Request, 7)] {
        for reading in all.iter().step_by(step) {
            tap.send(cluster, way, &[*reading], 0).await;
        }
        tap.connection.0.append(vec![message("untimed"); 2_048]).await.expect("stored");
    }
    // Each request is a little behind the one before.
    let recent: Vec<_> =
        (0..99).map(|number| (first.plus_ms(40_000 + number * 100), "a", 1)).collect();
    for some in recent.windows(3) {
        tap.send(cluster, Way::Request, &some[2..], 0).await;
        tap.send(cluster, Way::Request, &some[..1], 0).await;
    }
    let all = [all, recent].concat();
    assert_once(cluster, &device, &all.into_iter().collect(), "three passes").await;
}

/// Makes a node the leader of the tap's shard.
async fn hand_over(nodes: &[Node], to: NodeId) {
    let leader = || nodes.iter().map(|node| &node.cluster).find(|it| it.leads(&id("tap")));
    let former = leader().expect("a leader");
    let replica = former.shared.groups.shard(shard(former, &id("tap")));
    replica.expect("a replica").transfer_leader(to).await.expect("handed over");
    until("it leads", async || leader().is_some_and(|it| it.shared.config.node == to)).await;
}

#[tokio::test(start_paused = true)]
async fn a_leader_does_not_trust_its_cache_of_an_earlier_term() {
    let clock = paused_clock();
    let (_pipes, nodes) = start_whole(3, |config| config.clock = Arc::clone(&clock)).await;
    let (cluster, device) = (&nodes[0].cluster, id("tap"));
    let (tap, mut sent) = (Tap::new(cluster).await, BTreeSet::new());
    let leader = nodes.iter().find(|node| node.cluster.leads(&device));
    let former = leader.expect("a leader").cluster.shared.config.node;
    let mut ids = nodes.iter().map(|node| node.cluster.shared.config.node);
    let [first, second] = [2, 1].map(|ms| (cluster.now().minus_ms(ms), "litres", 1));
    sent.extend([first, second]);
    tap.send(cluster, Way::Append, &[first], 0).await;
    hand_over(&nodes, ids.find(|node| *node != former).expect("three nodes")).await;
    tap.send(cluster, Way::Request, &[second], 0).await;
    hand_over(&nodes, former).await;
    tap.send(cluster, Way::Append, &[second], 0).await;
    assert_once(cluster, &device, &sent, "the first leader is back").await;
}

#[tokio::test(start_paused = true)]
async fn local_times_count_once_and_need_one_search_while_they_are_in_order() {
    let clock = paused_clock();
    let node = single_with(|config| config.clock = Arc::clone(&clock)).await;
    let (cluster, tap) = (&node.cluster, Tap::new(&node.cluster).await);
    let zone = Zone { offsets: vec![(LogTime::new(0), UtcOffset::UTC)] };
    let layout = Some(Layout { zone, ..Layout::default() }.encode());
    let first = LogTime::new(cluster.now().get() / 1_000 * 1_000 - 60_000);
    let all: Vec<_> = (0..5).map(|step| (first.plus_ms(step * 1_000), "litres", 1)).collect();
    for expected in [1, 5] {
        for (time, name, value) in &all {
            let seconds = (time.get() / 1_000).cast_signed();
            let local = OffsetDateTime::from_unix_timestamp(seconds).expect("a time");
            let (date, (hour, minute, second)) = (local.date(), local.time().as_hms());
            let time = format!("{date} {hour:02}:{minute:02}:{second:02}");
            let body = format!(r#"{{"ts":"{time}","{name}":{value}}}"#).into();
            let system = vec![(Layout::PROPERTY.to_owned(), layout.clone())];
            let message = Content { body, system, ..Content::default() }.encode();
            tap.connection.0.append(vec![message]).await.expect("stored");
        }
        assert_eq!(take_searches(&node), expected);
    }
    assert_once(cluster, &id("tap"), &all.into_iter().collect(), "two passes").await;
}

/// How often the node has searched the messages of the tap since the last call. Each search reads its extent.
fn take_searches(node: &Node) -> usize {
    let key = keys::extent(shard(&node.cluster, &id("tap")), &id("tap"), Source::Telemetry);
    node.disk.take_gets(Table::Extent, key)
}

#[tokio::test(start_paused = true)]
async fn samples_in_order_need_no_search_by_any_way_or_connection_and_ties_only_at_first() {
    let clock = paused_clock();
    let node = single_with(|config| config.clock = Arc::clone(&clock)).await;
    let (cluster, first) = (&node.cluster, node.cluster.now());
    let mut tap = Tap::new(cluster).await;
    tap.send(cluster, Way::Append, &[(first, "a", 1)], 0).await;
    assert_ne!(take_searches(&node), 0, "the cache was empty");
    for (ms, way) in (1..).zip(WAYS) {
        tap.connection = open(cluster, &id("tap")).await;
        take_searches(&node);
        tap.send(cluster, way, &[(first.plus_ms(ms), "a", 1)], 0).await;
        assert_eq!(take_searches(&node), 0, "{way:?}");
    }
    for (second, expected) in [(1, 2), (2, 0), (3, 0)] {
        for name in ["a", "b", "c"] {
            tap.send(cluster, Way::Append, &[(first.plus_ms(second * 1_000), name, 1)], 0).await;
        }
        assert_eq!(take_searches(&node), expected, "second {second}");
    }
}

/// The bounds of each message reach from its sample to the present.
#[tokio::test(start_paused = true)]
async fn a_backlog_with_the_time_of_sending_needs_few_searches_also_at_a_new_leader() {
    let clock = paused_clock();
    let (_pipes, nodes) = start_whole(3, |config| config.clock = Arc::clone(&clock)).await;
    let (cluster, padding) = (&nodes[0].cluster, " ".repeat(250_000));
    let (tap, mut time) = (Tap::new(cluster).await, cluster.now().minus_ms(3_600_000));
    // The first part is too large for one search.
    for padding in [padding.as_str(), ""] {
        let follower = nodes.iter().find(|it| !it.cluster.leads(&id("tap"))).expect("three nodes");
        hand_over(&nodes, follower.cluster.shared.config.node).await;
        take_searches(follower);
        for _ in 0..18 {
            time = time.plus_ms(1_000);
            let text = format!(r#"{{"ts":{time},"sentAt":{}{padding}}}"#, cluster.now());
            tap.connection.0.append(vec![body(text)]).await.expect("stored");
        }
        // A search that is not quick begins again.
        let searches = take_searches(follower);
        assert!(searches <= 4, "{searches} searches");
    }
}

#[tokio::test(start_paused = true)]
async fn the_samples_of_a_refused_change_count_when_they_come_again() {
    let clock = paused_clock();
    let node = single_with(|config| config.clock = Arc::clone(&clock)).await;
    let (cluster, time) = (&node.cluster, node.cluster.now());
    let replaced = Tap::new(cluster).await.connection.0;
    let (live, _queue) = open(cluster, &id("tap")).await;
    let all = [0, 0, 1, 1].into_iter().zip(["a", "b", "a", "b"]);
    let all: BTreeSet<_> = all.map(|(ms, name)| (time.plus_ms(ms), name, 1)).collect();
    for reading in &all {
        replaced.append(vec![plain(*reading)]).await.expect_err("its epoch has ended");
        live.append(vec![plain(*reading), plain(*reading)]).await.expect("stored");
    }
    assert_once(cluster, &id("tap"), &all, "after refusals").await;
}

/// Rollups and sealing change the extent, from which a new leader learns the newest sealed time.
#[tokio::test(start_paused = true)]
async fn a_leader_with_an_empty_cache_finds_sealed_samples_of_a_clock_that_is_ahead() {
    let nodes = sealing_with(3, unmerged).await;
    let (cluster, device) = (&nodes[0].cluster, id("tap"));
    let (tap, home, now) = (Tap::new(cluster).await, shard(cluster, &device), cluster.now());
    let all = [240_000, 120_000, 60_000].map(|ms| (now.plus_ms(ms), "litres", 1));
    for reading in &all[..2] {
        tap.send(cluster, Way::Append, &[*reading], 0).await;
        until_sealed(&nodes, home).await;
    }
    let follower = nodes.iter().find(|node| !node.cluster.leads(&device)).expect("three nodes");
    hand_over(&nodes, follower.cluster.shared.config.node).await;
    for reading in all.iter().rev() {
        tap.send(cluster, Way::Append, &[*reading], 0).await;
    }
    assert_once(cluster, &device, &all.into(), "a new leader").await;
}

#[tokio::test(start_paused = true)]
async fn many_requests_with_one_time_are_all_stored() {
    let clock = paused_clock();
    let node = single_with(|config| config.clock = Arc::clone(&clock)).await;
    let (cluster, time) = (&node.cluster, node.cluster.now());
    let requests = cluster.requests_of(Tap::new(cluster).await.authenticated).expect("a shard");
    let all: BTreeSet<_> = (0..50).map(|value| (time, "litres", value)).collect();
    try_join_all(all.iter().map(|it| requests.append(vec![plain(*it)]))).await.expect("stored");
    assert_once(cluster, &id("tap"), &all, "one time").await;
}

#[tokio::test(start_paused = true)]
async fn a_message_with_a_second_time_overtakes_no_import_of_the_period_between() {
    let clock = paused_clock();
    let node = single_with(|config| config.clock = Arc::clone(&clock)).await;
    let (cluster, device, now) = (&node.cluster, id("tap"), node.cluster.now());
    let (tap, shard) = (Tap::new(cluster).await, shard(cluster, &device));
    let guard = Some(cluster.stream_state(shard).await.expect("a leader").next);
    let live = body(format!(r#"{{"ts":{now},"boot":{}}}"#, now.minus_ms(9_000)));
    tap.connection.0.append(vec![live]).await.expect("stored");
    let seen = ImportVersion { generation: tap.generation, imported: None };
    for (time, holds) in [(now, false), (now.minus_ms(5_000), true)] {
        let bounds = Bounds { device: device.clone(), times: time..=time, may_tie: false, guard };
        let messages = vec![plain((time, "litres", 1))];
        let change =
            Change::Device(device.clone(), Import { seen, messages, correction: None }.into());
        let done = cluster.change_guarded(shard, change, Urgency::Immediate, Some(bounds)).await;
        assert_eq!(done.err(), (!holds).then(|| Refusal::HistoryChanged.into()), "{time}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_sample_is_found_behind_the_segments_of_a_clock_that_was_wrong() {
    let clocks = Clocks::new(1);
    let nodes = sealing_with(1, |config| {
        clocks.give(config);
        unmerged(config);
    })
    .await;
    let (cluster, device) = (&nodes[0].cluster, id("tap"));
    let (tap, mut sent) = (Tap::new(cluster).await, Vec::new());
    for ahead_ms in [0, -3 * 3_600_000, 0] {
        clocks.set_all(ahead_ms);
        sleep(NOTICED).await;
        sent.push((cluster.now(), "litres", 1));
        tap.send(cluster, Way::Request, &sent[sent.len() - 1..], 0).await;
        until_sealed(&nodes, shard(cluster, &device)).await;
    }
    for reading in &sent {
        tap.send(cluster, Way::Request, &[*reading], 0).await;
    }
    assert_once(cluster, &device, &sent.into_iter().collect(), "the time was set back").await;
}

#[tokio::test(start_paused = true)]
async fn the_search_ends_for_a_clock_that_stands_still() {
    let clock = paused_clock();
    let node = single_with(|config| config.clock = Arc::clone(&clock)).await;
    let (cluster, time) = (&node.cluster, node.cluster.now());
    let (tap, padding) = (Tap::new(cluster).await, " ".repeat(250_000));
    let long = |value| body(format!(r#"{{"ts":{},"b":{value}{padding}}}"#, time.get()));
    let mut counts = Vec::new();
    for fillers in [0, 3, 17] {
        for value in 0..fillers {
            tap.connection.0.append(vec![long(value)]).await.expect("stored");
        }
        tap.connection.0.append(vec![plain((time, "a", 1))]).await.expect("stored");
        let all = counted(cluster, &id("tap")).await;
        counts.push(all.iter().filter(|(_, values)| values.contains('a')).count());
    }
    assert_eq!(counts, [1, 1, 2]);
}
