//! Tests of whole nodes in one process, with real Raft, the simulated disk, and all actors. Nodes talk over loopback or in
//! memory.

mod actors;
mod admission;
mod artifacts;
mod assets;
mod audit;
mod broker;
mod clock;
mod commands;
mod commit_delay;
mod corrections;
mod costs;
mod critical_tasks;
mod damage;
mod deletions;
mod device_state;
mod duplicates;
mod emptied;
mod feature_state;
mod gaps;
mod heartbeats;
mod history;
mod history_cutoff;
mod jobs;
mod keeping;
mod leaders;
mod live;
mod log;
mod members;
mod methods;
mod models;
mod modules;
mod network;
mod overload;
mod owners;
mod pace;
mod partition;
mod past;
mod planned;
mod positions;
mod presence;
mod queries;
mod read_ahead;
mod record_cache;
mod reports;
mod requests;
mod retention;
mod routes;
mod rules;
mod splits;
mod stored_state;
mod subscriptions;
mod tag_history;
mod targets;
mod versions;
mod watermark;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use drover_core::access::AuthenticatedDevice;
use drover_core::change::{Condition, DeviceSpec, Message, Refusal, TwinUpdate};
use drover_core::device::{Authentication, Channel, Key, Qos, Status, Subscriptions};
use drover_core::document::{Object, Value};
use drover_core::ids::{DeviceId, NodeId, Offset, ShardId, Version};
use drover_core::message::{Live, Sources};
use drover_core::meta::Member;
use drover_core::operations::UpdateTwin;
use tokio::net::TcpListener;
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};

use crate::config::Config;
use crate::config::Rate;
use crate::critical_tasks::CriticalTasks;
use crate::error::Error;
use crate::features::members::initial::Initialization;
use crate::hub::cluster::Cluster;
use crate::hub::session::OpenSession;
use crate::hub::session::Session;
use crate::hub::streams::{HistoryBounds, ReadLimits};
use crate::peers::Peers;
use crate::peers::PeersConfig;
use crate::sessions::session_queue::DELIVERIES_MAX;
use crate::shard::inbox::ShardMsg;
use crate::shard::router::Target;
use crate::storage::engine::simulated::Behaviour;
use crate::storage::engine::simulated::SimulatedDisk;
use crate::storage::identify;
use drover_core::delivery::Delivery;
use drover_core::delivery::EndReason;
use network::{Pipes, Switch};

const SHARDS: u32 = 4;
const PATIENCE: Duration = Duration::from_secs(30);

type Deliveries = mpsc::Receiver<Box<Delivery>>;

struct Node {
    cluster: Cluster,
    disk: SimulatedDisk,
    switch: Switch,
}

/// Waits for a condition, never for a duration.
async fn until(what: &str, mut holds: impl AsyncFnMut() -> bool) {
    let waited = timeout(PATIENCE, async {
        while !holds().await {
            sleep(Duration::from_millis(10)).await;
        }
    });
    assert!(waited.await.is_ok(), "waited in vain for: {what}");
}

/// Checks that a condition holds for this long.
async fn throughout(time: Duration, what: &str, holds: impl Fn() -> bool) {
    let broken = timeout(time, async {
        while holds() {
            sleep(Duration::from_millis(10)).await;
        }
    });
    assert!(broken.await.is_err(), "did not last: {what}");
}

async fn start(count: u32, configure: impl Fn(&mut Config)) -> Vec<Node> {
    start_behind(switches(count).await, configure).await
}

async fn switches(count: u32) -> BTreeMap<NodeId, (String, Switch)> {
    let mut switches = BTreeMap::new();
    for number in 1..=count {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let address = listener.local_addr().expect("bound").to_string();
        switches.insert(NodeId::new(number, 0), (address, Switch::new(listener)));
    }
    switches
}

/// Like [`start`], but without sockets, so that time can be paused.
async fn start_in_memory(count: u32) -> Vec<Node> {
    start_in_memory_with(count, |_| {}).await
}

async fn start_in_memory_with(count: u32, configure: impl Fn(&mut Config)) -> Vec<Node> {
    start_behind(switches_in_memory(count).1, configure).await
}

/// Nodes in memory with all shards in one group.
async fn start_whole(count: u32, configure: impl Fn(&mut Config)) -> (Pipes, Vec<Node>) {
    let (pipes, switches) = switches_in_memory(count);
    let (nodes, members) = start_apart(switches, configure).await;
    initialize_in(&nodes, members, 1).await;
    (pipes, nodes)
}

/// The pipes can also connect nodes that are restarted.
fn switches_in_memory(count: u32) -> (Pipes, BTreeMap<NodeId, (String, Switch)>) {
    let pipes = Pipes::default();
    let switch = |number: u32| {
        let address = format!("node-{number}");
        let switch = Switch::before(pipes.listen(&address));
        (NodeId::new(number, 0), (address, switch))
    };
    let switches = (1..=count).map(switch).collect();
    (pipes, switches)
}

fn addresses(switches: &BTreeMap<NodeId, (String, Switch)>) -> BTreeMap<NodeId, String> {
    switches.iter().map(|(node, (address, _))| (*node, address.clone())).collect()
}

fn disk(seed: u64) -> SimulatedDisk {
    SimulatedDisk::new(seed, Behaviour { sync_us_max: 500, failing_syncs_per_mille: 0 })
}

async fn start_behind(
    switches: BTreeMap<NodeId, (String, Switch)>,
    configure: impl Fn(&mut Config),
) -> Vec<Node> {
    let (nodes, members) = start_apart(switches, configure).await;
    initialize(&nodes, members).await;
    nodes
}

/// Starts nodes that do not form a cluster yet.
async fn start_apart(
    switches: BTreeMap<NodeId, (String, Switch)>,
    configure: impl Fn(&mut Config),
) -> (Vec<Node>, BTreeMap<NodeId, Member>) {
    let members = addresses(&switches);
    let mut nodes = Vec::new();
    for (node, (_, switch)) in switches {
        let disk = disk(node.to_u64());
        let mut config = Config::new(node);
        config.seed = Some(node.to_u64());
        configure(&mut config);
        nodes.push(run(config, disk, switch, members.clone()).await);
    }
    let member =
        |peer_address| Member { peer_address, admin_address: String::new(), zone: String::new() };
    (nodes, members.into_iter().map(|(node, address)| (node, member(address))).collect())
}

async fn run(
    config: Config,
    disk: SimulatedDisk,
    switch: Switch,
    members: BTreeMap<NodeId, String>,
) -> Node {
    let (node, seed, cluster_id) = (config.node, config.seed, None);
    let storage = Arc::new(disk.open());
    let store = identify(&*storage, rand::random()).await.expect("a sound disk");
    let network = Arc::new(switch.clone());
    let snapshot_rate = None;
    let tasks = CriticalTasks::default();
    let peers =
        PeersConfig { node, store, members, cluster_id, network, snapshot_rate, seed, tasks };
    let (peers, incoming) = Peers::start(peers);
    let cluster =
        Box::pin(Cluster::start(config, storage, peers, incoming)).await.expect("a node starts");
    Node { cluster, disk, switch }
}

/// Restarts a node that is the only one of its cluster.
async fn restart(former: Node) -> Node {
    let Node { cluster, disk, .. } = former;
    cluster.stop(5_000).await;
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    run(cluster.shared.config.clone(), disk, Switch::new(listener), BTreeMap::new()).await
}

/// A single node has one group. Several have one for each shard, so that each of them leads.
async fn initialize(nodes: &[Node], members: BTreeMap<NodeId, Member>) {
    initialize_in(nodes, members, if nodes.len() == 1 { 1 } else { SHARDS }).await;
}

fn initialization(members: BTreeMap<NodeId, Member>, groups: u32) -> Initialization {
    Initialization {
        members: members.into_iter().collect(),
        shard_count: SHARDS,
        groups: Some(groups),
        replication_factor: 3,
        owner_key: None,
    }
}

async fn initialize_in(nodes: &[Node], members: BTreeMap<NodeId, Member>, groups: u32) {
    nodes[0].cluster.initialize(initialization(members, groups)).await.expect("a new cluster");
    until("every node is ready", async || nodes.iter().all(|node| node.cluster.ready().is_ok()))
        .await;
}

async fn single() -> Node {
    single_with(|_| {}).await
}

async fn single_with(configure: impl Fn(&mut Config)) -> Node {
    start(1, configure).await.remove(0)
}

fn id(text: &str) -> DeviceId {
    text.parse().expect("a legal id")
}

fn message(text: &str) -> Message {
    Message(Bytes::copy_from_slice(text.as_bytes()))
}

fn object(key: &str, value: i64) -> Object {
    [(key.to_owned(), Value::Integer(value))].into()
}

async fn create(cluster: &Cluster, device: &DeviceId) {
    let key = |byte| Key::new(vec![byte; 32]).expect("a legal key");
    let spec = DeviceSpec {
        status: Status::Enabled,
        status_reason: None,
        authentication: Authentication::Sas { primary: key(1), secondary: key(2) },
        tags: Object::new(),
        desired: Object::new(),
    };
    cluster.create_device(device.clone(), spec).await.expect("a new device");
}

async fn open(cluster: &Cluster, device: &DeviceId) -> (Session, Deliveries) {
    open_with(cluster, device, None).await.expect("a session")
}

async fn open_with(
    cluster: &Cluster,
    device: &DeviceId,
    will: Option<Message>,
) -> Result<(Session, Deliveries), Error> {
    let identity = cluster.credentials(device).await.expect("an answer").expect("a device");
    let authenticated = AuthenticatedDevice { device: device.clone(), credentials: identity.etag };
    let (deliveries, queue) = mpsc::channel(DELIVERIES_MAX);
    let request = OpenSession {
        authenticated,
        clean_session: false,
        deliveries,
        model_id: None,
        will,
        terms: None,
    };
    Ok((cluster.open_session(request).await?, queue))
}

async fn listen(session: &Session) {
    let subscriptions = Subscriptions::from([(Channel::DesiredPatches, Qos::AtMostOnce)]);
    session.subscribe(subscriptions).await.expect("subscribed");
}

async fn desire(cluster: &Cluster, device: &DeviceId, value: i64) -> Result<Version, Error> {
    let change = UpdateTwin {
        if_match: Condition::Any,
        expected_desired: None,
        mode: TwinUpdate::Merge,
        tags: None,
        desired: Some(object("speed", value)),
    };
    cluster.ask(device, change).await.map(|twin| twin.desired.version)
}

async fn next(queue: &mut Deliveries) -> Option<Delivery> {
    timeout(PATIENCE, queue.recv()).await.expect("a delivery in time").map(|delivery| *delivery)
}

fn shard(cluster: &Cluster, device: &DeviceId) -> ShardId {
    cluster.shard_of(device).expect("an initialized cluster")
}

const PAGE: ReadLimits =
    ReadLimits { messages_max: 100, bytes_max: 100_000, wait_ms: 0, sources: Sources::TELEMETRY };

#[tokio::test]
async fn a_message_is_read_back_at_the_offset_that_its_acknowledgement_named() {
    let Node { cluster, .. } = single().await;
    let device = id("pump-7");
    create(&cluster, &device).await;
    let (session, _queue) = open(&cluster, &device).await;
    let first = session.append(vec![message("a"), message("b")]).await.expect("stored");
    let second = session.append(vec![message("c")]).await.expect("stored");
    assert_eq!(second, first.plus(2));
    let shard = shard(&cluster, &device);
    let page = cluster.read_stream(shard, first.next(), PAGE).await.expect("a page");
    let bodies: Vec<_> = page.messages.iter().map(|stored| stored.message.clone()).collect();
    assert_eq!(bodies, [message("b"), message("c")]);
    assert!(page.messages.iter().all(|stored| stored.epoch == Some(session.epoch())));
}

#[tokio::test]
async fn a_reader_at_the_end_of_a_stream_is_woken_by_the_next_message() {
    let Node { cluster, .. } = single().await;
    let device = id("pump-7");
    create(&cluster, &device).await;
    let (session, _queue) = open(&cluster, &device).await;
    let shard = shard(&cluster, &device);
    let limits = ReadLimits { wait_ms: 30_000, ..PAGE };
    // The stream begins with the events of the device's creation and connection.
    let waiting = cluster.read_stream(shard, Offset::new(2), limits);
    let (page, stored) = tokio::join!(waiting, session.append(vec![message("a")]));
    assert_eq!(stored, Ok(Offset::new(2)));
    assert_eq!(page.expect("a page").messages.len(), 1);
}

#[tokio::test(start_paused = true)]
async fn long_polls_leave_room_for_other_reads_at_their_leader() {
    const READS_MAX: usize = 16;
    let nodes = start_in_memory_with(3, |config| config.limits.waiting_reads_max = READS_MAX).await;
    let home = &nodes[0].cluster;
    let (device, _) = led_elsewhere(home, &[home.shared.config.node]).await;
    let (session, _queue) = open(home, &device).await;
    let from = session.append(vec![message("a")]).await.expect("stored").next();
    let limits = ReadLimits { wait_ms: 30_000, ..PAGE };
    let polls = (0..2 * READS_MAX).map(|_| home.read_stream(shard(home, &device), from, limits));
    let others = Box::pin(async {
        // Paused time advances only when all tasks wait, so the polls have reached the leader by then.
        sleep(Duration::from_millis(100)).await;
        home.device(&device).await.expect("the leader has room for a read");
        session.append(vec![message("b")]).await.expect("stored");
    });
    let (pages, ()) = tokio::join!(futures::future::join_all(polls), others);
    for page in pages {
        assert_eq!(page.expect("the leader has room for each poll").messages.len(), 1);
    }
}

/// A reader is ahead of the leader if a follower has applied an entry first.
#[tokio::test(start_paused = true)]
async fn a_reader_beyond_the_end_of_a_stream_gets_no_earlier_message() {
    let Node { cluster, .. } = start_in_memory(1).await.remove(0);
    let device = id("pump-7");
    create(&cluster, &device).await;
    let (session, _queue) = open(&cluster, &device).await;
    let from = session.append(vec![message("a")]).await.expect("stored").plus(3);
    let limits = ReadLimits { wait_ms: 30_000, ..PAGE };
    let waiting = Box::pin(cluster.read_stream(shard(&cluster, &device), from, limits));
    let growing = Box::pin(async {
        for text in ["b", "c", "d"] {
            session.append(vec![message(text)]).await.expect("stored");
        }
    });
    let (page, ()) = tokio::join!(waiting, growing);
    let page = page.expect("a page");
    let offsets: Vec<_> = page.messages.iter().map(|stored| stored.offset).collect();
    assert_eq!((offsets, page.next), (vec![from], from.next()));
}

#[tokio::test]
async fn desired_patches_reach_the_connection_in_the_order_of_their_versions() {
    let Node { cluster, .. } = single().await;
    let device = id("pump-7");
    create(&cluster, &device).await;
    let (session, mut queue) = open(&cluster, &device).await;
    listen(&session).await;
    let before = session.twin().await.expect("a twin").desired.version;
    for value in 1..=5 {
        desire(&cluster, &device, value).await.expect("changed");
    }
    let mut expected = before;
    for value in 1..=5 {
        expected = expected.next();
        let patch = object("speed", value);
        assert_eq!(next(&mut queue).await, Some(Delivery::Desired { version: expected, patch }));
    }
}

#[tokio::test]
async fn a_new_connection_ends_the_old_one_and_what_that_sends_has_no_effect() {
    let Node { cluster, .. } = single().await;
    let device = id("pump-7");
    create(&cluster, &device).await;
    let (old, mut old_queue) = open(&cluster, &device).await;
    let (new, _new_queue) = open(&cluster, &device).await;
    assert_eq!(next(&mut old_queue).await, Some(Delivery::End(EndReason::Replaced)));
    let refused = old.append(vec![message("late")]).await;
    assert!(matches!(refused, Err(Error::Refused(Refusal::StaleSession { .. }))), "{refused:?}");
    drop(old);
    new.append(vec![message("live")]).await.expect("the drop of the old one ended nothing");
}

#[tokio::test]
async fn a_session_that_is_dropped_is_recorded_as_ended() {
    let Node { cluster, .. } = single().await;
    let device = id("pump-7");
    create(&cluster, &device).await;
    let (session, _queue) = open(&cluster, &device).await;
    drop(session);
    until("the record says disconnected", async || {
        let device = cluster.device(&device).await.expect("a device");
        device.presence.connected_since.is_none()
    })
    .await;
}

#[tokio::test]
async fn a_device_that_floods_is_refused_while_its_queue_is_full() {
    let Node { cluster, .. } = single_with(|config| config.limits.device_requests_max = 2).await;
    let device = id("pump-7");
    create(&cluster, &device).await;
    let credentials = cluster.device(&device).await.expect("a device").etag;
    let requests =
        cluster.requests_of(AuthenticatedDevice { device, credentials }).expect("a cluster");
    let flood = (0..8).map(|_| requests.append(vec![message("a")]));
    let answers = futures::future::join_all(flood).await;
    let accepted = answers.iter().filter(|answer| answer.is_ok()).count();
    let busy = answers.iter().filter(|answer| matches!(answer, Err(Error::Busy { .. }))).count();
    assert_eq!((accepted, busy), (2, 6), "{answers:?}");
    assert!(!cluster.shared.flow_control.is_overloaded(), "its own limit is no lag");
    requests.append(vec![message("b")]).await.expect("there is room again");
}

#[tokio::test]
async fn a_device_over_its_rate_is_told_so() {
    let rate = Rate { per_second: 0.001, burst: 2.0 };
    let Node { cluster, .. } =
        single_with(|config| config.limits.device_messages = Some(rate)).await;
    let device = id("pump-7");
    create(&cluster, &device).await;
    let (session, _queue) = open(&cluster, &device).await;
    session.append(vec![message("a"), message("b")]).await.expect("within the burst");
    assert_eq!(session.append(vec![message("c")]).await, Err(Error::RateLimited));
}

#[tokio::test]
async fn a_device_with_large_messages_is_held_back_and_its_neighbour_is_not() {
    let rate = Rate { per_second: 0.001, burst: 1_000.0 };
    let Node { cluster, .. } = single_with(|config| config.limits.device_bytes = Some(rate)).await;
    let (large, small) = (id("camera"), id("pump-7"));
    create(&cluster, &large).await;
    create(&cluster, &small).await;
    let (session, _queue) = open(&cluster, &large).await;
    session.append(vec![message(&"x".repeat(1_000))]).await.expect("the first one");
    assert_eq!(session.append(vec![message("x")]).await, Err(Error::RateLimited));
    let (session, _queue) = open(&cluster, &large).await;
    assert_eq!(session.append(vec![message("x")]).await, Err(Error::RateLimited), "a new one");
    let (session, _queue) = open(&cluster, &small).await;
    session.append(vec![message("a"), message("b")]).await.expect("it has sent little");
}

#[tokio::test]
async fn a_full_disk_refuses_writes_and_recovers_when_there_is_room() {
    let Node { cluster, disk, .. } = single().await;
    let device = id("pump-7");
    create(&cluster, &device).await;
    let (session, _queue) = open(&cluster, &device).await;
    disk.set_free_bytes(0);
    let refused = session.append(vec![message("a")]).await;
    assert!(matches!(refused, Err(Error::DiskFull { .. })), "{refused:?}");
    disk.set_free_bytes(u64::MAX);
    session.append(vec![message("a")]).await.expect("there is room again");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn any_node_serves_any_device() {
    let nodes = start(3, |_| {}).await;
    for (number, node) in nodes.iter().enumerate() {
        let device = id(&format!("pump-{number}"));
        create(&node.cluster, &device).await;
        for other in &nodes {
            let found = other.cluster.device(&device).await.expect("linearizable everywhere");
            assert_eq!(found.id, device);
        }
    }
    let status = nodes[2].cluster.status().await.expect("a status");
    assert!(status.nodes.iter().all(|node| node.reachable));
    assert!(status.shards.iter().all(|shard| shard.leader.is_some()));
    assert_eq!(status.shards.iter().map(|shard| shard.device_count).sum::<u64>(), 3);
}

/// A device whose shard is led neither by this node nor by one of `by`.
async fn led_elsewhere(cluster: &Cluster, by: &[NodeId]) -> (DeviceId, NodeId) {
    for number in 0..1000 {
        let device = id(&format!("pump-{number}"));
        if let Target::Node(leader) = cluster.shared.router.target(shard(cluster, &device))
            && !by.contains(&leader)
        {
            create(cluster, &device).await;
            return (device, leader);
        }
    }
    panic!("no shard is led elsewhere");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_session_is_served_across_nodes_and_goes_on_without_its_leader() {
    let nodes = start(3, |_| {}).await;
    let home = &nodes[0].cluster;
    let mut live = home.live(Sources::TELEMETRY).await;
    let (device, leader) = led_elsewhere(home, &[home.shared.config.node]).await;
    let third = nodes
        .iter()
        .map(|node| &node.cluster)
        .find(|cluster| ![home.shared.config.node, leader].contains(&cluster.shared.config.node))
        .expect("a third node");
    let (session, mut queue) = open(home, &device).await;
    listen(&session).await;
    session.twin().await.expect("a twin");
    let version = desire(third, &device, 1).await.expect("changed at the third node");
    let patch = object("speed", 1);
    assert_eq!(next(&mut queue).await, Some(Delivery::Desired { version, patch }));

    until("live messages come from the leader's node", async || {
        session.append(vec![message("live")]).await.expect("stored");
        let received = timeout(Duration::from_millis(100), live.next()).await;
        matches!(received, Ok(Some(Live::Messages(_))))
    })
    .await;

    let led = nodes.iter().find(|node| node.cluster.shared.config.node == leader);
    led.expect("the leader").cluster.stop(5_000).await;
    until("the session goes on", async || session.append(vec![message("on")]).await.is_ok()).await;
    let version = desire(third, &device, 2).await.expect("changed under the new leader");
    until("the patch, or the end of a session that may have missed it", async || {
        match next(&mut queue).await {
            Some(Delivery::Desired { version: delivered, .. }) => delivered == version,
            Some(Delivery::End(reason)) => reason == EndReason::Gap,
            Some(Delivery::Command(_) | Delivery::Call(_)) => panic!("nobody sent one"),
            None => panic!("a session ends with a reason"),
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_connection_at_another_node_ends_the_old_one() {
    let nodes = start(3, |_| {}).await;
    let device = id("pump-7");
    create(&nodes[0].cluster, &device).await;
    let (old, mut queue) = open(&nodes[0].cluster, &device).await;
    let (new, _queue) = open(&nodes[1].cluster, &device).await;
    assert_eq!(next(&mut queue).await, Some(Delivery::End(EndReason::Replaced)));
    assert!(matches!(
        old.append(vec![message("late")]).await,
        Err(Error::Refused(Refusal::StaleSession { .. }))
    ));
    new.append(vec![message("live")]).await.expect("the new one is live");
}
