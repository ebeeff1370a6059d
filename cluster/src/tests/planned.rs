//! A split and the stop of a leader are no faults: the devices at other nodes notice only a pause.

use std::sync::atomic::{AtomicBool, Ordering};

use tokio::task::JoinHandle;
use tokio::time::Instant;

use super::commands::command;
use super::leaders::publish;
use super::*;
use crate::features::broker::StreamFollower;

/// Three nodes with all shards in one group, the leader first. Their disks are so slow that a write is nearly always in flight.
async fn one_group() -> Vec<Node> {
    let (_, mut nodes) = start_whole(3, |_| {}).await;
    let meta = nodes[0].cluster.meta().expect("a cluster");
    nodes.sort_by_key(|node| node.cluster.shared.config.node != meta.placed(ShardId::FIRST)[0]);
    until("the first node leads", async || {
        let leads = nodes[0].cluster.shared.router.target(ShardId::FIRST) == Target::Here;
        leads && nodes.iter().all(|node| node.cluster.ready().is_ok())
    })
    .await;
    for node in &nodes {
        node.disk.set_behaviour(Behaviour { sync_us_max: 20_000, failing_syncs_per_mille: 0 });
    }
    nodes
}

/// Devices that publish without a pause.
struct Fleet {
    stop: Arc<AtomicBool>,
    devices: Vec<JoinHandle<(usize, Vec<Error>)>>,
}

impl Fleet {
    async fn at(nodes: &[Node]) -> Self {
        let mut fleet = Self { stop: Arc::default(), devices: Vec::new() };
        for (node, number) in nodes.iter().cycle().zip(0..12) {
            let (cluster, device) = (node.cluster.clone(), id(&format!("pump-{number}")));
            create(&cluster, &device).await;
            fleet.devices.push(tokio::spawn(publish(cluster, device, Arc::clone(&fleet.stop))));
        }
        fleet
    }

    async fn has_had_no_error(self) {
        self.stop.store(true, Ordering::Relaxed);
        for device in self.devices {
            let (appended, errors) = device.await.expect("it does not panic");
            assert!(appended > 0 && errors.is_empty(), "{appended} appended, and {errors:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_stops_leaves_no_message_unanswered() {
    let nodes = one_group().await;
    let fleet = Fleet::at(&nodes[1..]).await;
    create(&nodes[1].cluster, &id("before")).await;
    nodes[0].cluster.step_down(PATIENCE).await;
    nodes[0].cluster.stop(5_000).await;
    create(&nodes[1].cluster, &id("after")).await;
    fleet.has_had_no_error().await;
}

#[tokio::test(start_paused = true)]
async fn a_node_that_has_just_been_drained_answers_until_its_successor_serves() {
    let nodes = one_group().await;
    let fleet = Fleet::at(&nodes[1..]).await;
    let (drained, node) = (&nodes[0].cluster, nodes[0].cluster.shared.config.node);
    let mut leadership = drained.shared.router.replicas()[&ShardId::FIRST].leadership.clone();
    drained.drain_for_restart(node).await.expect("two are left");
    let passed = leadership.wait_for(|now| now.leader.is_some_and(|leader| leader != node));
    timeout(PATIENCE, passed).await.expect("it hands over").map(drop).expect("its replica runs");
    drained.step_down(PATIENCE).await;
    let serves = |node: &Node| node.cluster.shared.router.target(ShardId::FIRST) == Target::Here;
    assert!(nodes[1..].iter().any(serves), "until then, others may still ask the drained node");
    drained.stop(5_000).await;
    fleet.has_had_no_error().await;
}

#[tokio::test(start_paused = true)]
async fn sessions_and_readers_continue_at_once_after_a_split() {
    /// Shorter than any time-out after which a node would notice the split.
    const PROMPT: Duration = Duration::from_millis(800);
    let nodes = one_group().await;
    let (home, fleet) = (&nodes[1].cluster, Fleet::at(&nodes).await);
    let mut valves = (0..100).map(|number| id(&format!("valve-{number}")));
    let device = valves.find(|it| shard(home, it).number() == SHARDS / 2).expect("one in four is");
    let at = shard(home, &device);
    create(home, &device).await;
    let (session, mut queue) = open(home, &device).await;
    let channels = [Channel::DesiredPatches, Channel::Commands];
    session.subscribe(channels.map(|it| (it, Qos::AtLeastOnce)).into()).await.expect("subscribed");
    let mut follower = StreamFollower::new(home.clone(), at, Offset::default());
    follower.read().await.expect("a page");

    let began = Instant::now();
    let patches = Box::pin(async {
        for value in (0..).take_while(|_| home.meta().is_some_and(|it| it.group_of(at) != at)) {
            let version = desire(home, &device, value).await.expect("changed");
            let patch = object("speed", value);
            assert_eq!(next(&mut queue).await, Some(Delivery::Desired { version, patch }));
            assert!(began.elapsed() < PATIENCE, "the group does not split");
        }
    });
    let (split, ()) = tokio::join!(Box::pin(home.split_group(at)), patches);
    split.expect("the group splits");

    let ended = Instant::now();
    home.send_command(&device, command("open")).await.expect("accepted");
    assert!(matches!(next(&mut queue).await, Some(Delivery::Command(_))));
    let offset = session.append(vec![message("a")]).await.expect("stored");
    while follower.read().await.expect("a page").1 <= offset {}
    assert!(ended.elapsed() < PROMPT, "{:?}", ended.elapsed());
    fleet.has_had_no_error().await;
}
