//! Devices that get their telemetry from a back end are not silent while the hub holds that back end back (P12).

use std::future::{pending, ready};

use drover_core::broker::{NamedPart, Terms, Wakeup};
use drover_core::definitions::Kind;
use drover_core::documents::{members, text};
use drover_core::ids::FamilyHash;
use drover_core::json::parse_object;
use futures::FutureExt as _;

use super::broker::join;
use super::history::paused_clock;
use super::*;
use crate::reads::streams::GetOutages;

async fn define_user(cluster: &Cluster, name: &str, ids: &str) {
    let json = format!(r#"{{"devicesInTopics":{{"types":["generic"],"ids":["{ids}"]}}}}"#);
    let document = parse_object(json.as_bytes()).expect("it is JSON");
    cluster.define(Kind::MqttUser, name, Condition::Any, document).await.expect("a user");
}

/// Creates a device as a topic of this user does. Returns telemetry for it.
async fn create_named(cluster: &Cluster, user: &str, device: DeviceId) -> NamedPart {
    let spec = DeviceSpec {
        status: Status::Enabled,
        status_reason: None,
        authentication: Authentication::Shared { user: user.to_owned() },
        tags: Object::new(),
        desired: Object::new(),
    };
    let generation = cluster.create_device(device.clone(), spec).await.expect("created").generation;
    NamedPart {
        device,
        generation,
        messages: vec![message("a")],
        reported: Vec::new(),
        topics: None,
        guard: None,
    }
}

/// One node with a group for each shard, and the user `bridge`.
async fn with_groups_apart() -> (Pipes, Vec<Node>) {
    let (pipes, switches) = switches_in_memory(1);
    let (nodes, members) = start_apart(switches, |_| {}).await;
    initialize_in(&nodes, members, SHARDS).await;
    define_user(&nodes[0].cluster, "bridge", "*").await;
    (pipes, nodes)
}

async fn stop_shard_of(cluster: &Cluster, device: &DeviceId) {
    let groups = &cluster.shared.groups;
    let group = groups.group_of(shard(cluster, device));
    groups.get(group).expect("a replica").condemn("it is damaged".to_owned());
    until("the shard is down", async || groups.problems().contains_key(&group)).await;
}

#[tokio::test(start_paused = true)]
async fn a_back_end_that_waits_at_any_node_excuses_only_the_devices_that_it_publishes_for() {
    let clock = paused_clock();
    let (_pipes, nodes) = start_whole(3, |config| config.clock = Arc::clone(&clock)).await;
    let cluster = &nodes[0].cluster;
    let rule = members([("when", text("missing(n, '30s')")), ("alarm", text("medium"))]);
    cluster.define(Kind::Rule, "silent", Condition::Any, rule).await.expect("a rule");
    define_user(cluster, "other", "*").await;
    define_user(cluster, "bridge", "barn*").await;
    let (session, _queue) =
        join(cluster, &DeviceId::client("bridge", "one"), Terms::default()).await;
    let cases = [
        ("barn-fed", "other", true, true),
        ("barn-new", "bridge", false, true),
        ("barn-foreign", "other", false, false),
        ("withdrawn", "bridge", true, false),
    ];
    for (name, creator, is_published, _) in cases {
        let part = create_named(cluster, creator, id(name)).await;
        if is_published {
            session.publish_with_named(Vec::new(), Vec::new(), vec![part]).await.expect("stored");
        }
    }
    let client = DeviceId::client("bridge", "random");
    for node in &nodes {
        let began = cluster.now();
        let waiting = node.cluster.excusing(&client, pending::<Result<(), Error>>().boxed());
        assert!(timeout(Duration::from_secs(3), waiting).await.is_err());
        sleep(Duration::from_secs(25)).await;
        for (name, _, _, is_excused) in cases {
            let device = id(name);
            let outages = cluster.read(shard(cluster, &device), GetOutages).await;
            let outages = outages.expect("readable");
            let due = outages.of(FamilyHash::of(&device)).deadline(began, 30_000);
            assert_eq!(due > began.plus_ms(30_000), is_excused, "{name}: {outages:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_new_device_and_a_new_publisher_each_ask_for_a_new_scan() {
    let (_pipes, nodes) = with_groups_apart().await;
    let (cluster, barn) = (&nodes[0].cluster, id("barn"));
    let watch = || cluster.shared.wakeups.watch(Wakeup::Publishers, shard(cluster, &barn));
    let changes = watch();
    let part = create_named(cluster, "other", barn.clone()).await;
    until("the new device is reported", async || changes.has_changed().expect("open")).await;

    let (session, _queue) =
        join(cluster, &DeviceId::client("bridge", "one"), Terms::default()).await;
    let changes = watch();
    session.publish_with_named(Vec::new(), Vec::new(), vec![part]).await.expect("stored");
    until("the new publisher is reported", async || changes.has_changed().expect("open")).await;
}

#[tokio::test(start_paused = true)]
async fn a_back_end_that_has_failed_is_held_back_until_the_shard_of_its_session_answers() {
    let (_pipes, nodes) = with_groups_apart().await;
    let (cluster, client) = (&nodes[0].cluster, DeviceId::client("bridge", "one"));
    let is_held = || !cluster.shared.flow_control.held_users().is_empty();
    let fail = async |session: &DeviceId, error: Error| {
        let failing = ready(Err::<(), Error>(error)).boxed();
        cluster.excusing(session, failing).await.expect_err("it fails");
    };
    fail(&client, Error::RateLimited).await;
    fail(&DeviceId::client("dashboard", "one"), Error::Timeout).await;
    assert!(!is_held());
    fail(&client, Error::Timeout).await;
    assert!(is_held());
    until("the hold ends", async || !is_held()).await;

    stop_shard_of(cluster, &client).await;
    fail(&client, Error::Timeout).await;
    throughout(PATIENCE, "the user is held back", is_held).await;
}

#[tokio::test(start_paused = true)]
async fn a_device_is_held_back_while_its_telemetry_is_in_the_relay_and_its_publisher_has_left() {
    let (_pipes, nodes) = with_groups_apart().await;
    let (cluster, client) = (&nodes[0].cluster, DeviceId::client("bridge", "one"));
    let mut devices = (0..100).map(|number: u32| id(&format!("barn-{number}")));
    let barn = devices.find(|it| shard(cluster, it) != shard(cluster, &client));
    let barn = barn.expect("several shards");
    let part = create_named(cluster, "bridge", barn.clone()).await;
    let (session, _queue) = join(cluster, &client, Terms::default()).await;
    stop_shard_of(cluster, &barn).await;
    let publishing = Box::pin(session.publish_with_named(Vec::new(), Vec::new(), vec![part]));
    assert!(timeout(Duration::from_secs(1), publishing).await.is_err());
    let (home, family) = (shard(cluster, &barn), Some(FamilyHash::of(&barn)));
    let is_held = || cluster.shared.flow_control.unheard_in(home).contains(&family);
    until("the device is held back", async || is_held()).await;
    throughout(PATIENCE, "the device is held back", is_held).await;
}
