//! Each connected device has one supervised actor at the leader of its shard, and loses nothing if that fails (P6).

use std::collections::BTreeSet;

use drover_core::broker::Terms;
use drover_core::mailbox::Settlement;
use drover_core::operations::Delete;
use futures::future::join_all;
use ractor::ActorId;
use tokio::sync::oneshot;

use super::broker::join;
use super::commands::command;
use super::*;
use crate::raft::Leadership;
use crate::shard::device_actors::{BATCH, CROWD};

/// The device actors that the shards of a node supervise.
fn actors(cluster: &Cluster) -> BTreeSet<ActorId> {
    let replicas = cluster.shared.router.replicas();
    let children = replicas.values().flat_map(|replica| replica.actor.get_children());
    children.map(|actor| actor.get_id()).collect()
}

/// Advances the paused time until every idle actor has met a sweep.
async fn idle(cluster: &Cluster) {
    sleep(3 * cluster.shared.config.limits.idle).await;
}

fn idle_soon(config: &mut Config) {
    config.limits.idle = Duration::from_secs(1);
}

/// Connects this many devices of the last shard, which a split can take away.
async fn connect(cluster: &Cluster, count: usize) -> (ShardId, Vec<(Session, Deliveries)>) {
    let devices = (0..100_000).map(|number| id(&format!("pump-{number}")));
    let devices = devices.filter(|device| shard(cluster, device).number() == SHARDS - 1);
    let opening = devices.take(count).map(|device| async move {
        create(cluster, &device).await;
        open(cluster, &device).await
    });
    let sessions = join_all(opening).await;
    (shard(cluster, sessions[0].0.device()), sessions)
}

fn leads(node: &Node, shard: ShardId) -> bool {
    node.cluster.shared.router.target(shard) == Target::Here
}

#[tokio::test(start_paused = true)]
async fn each_kind_of_connection_keeps_its_actor_until_it_ends() {
    let Node { cluster, .. } = start_in_memory_with(1, idle_soon).await.remove(0);
    idle(&cluster).await;
    let (device, gateway) = (id("pump-7"), id("hall"));
    let module = device.module(&"log".parse().expect("a legal id"));
    let child = gateway.child("lamp").expect("a legal id");
    for identity in [&device, &module, &gateway, &child, &id("offline")] {
        create(&cluster, identity).await;
    }
    let replaced = open(&cluster, &device).await;
    let (of_device, _queue) = open(&cluster, &device).await;
    drop(replaced);
    let _of_module = open(&cluster, &module).await;
    let (of_gateway, _queue) = join(&cluster, &gateway, Terms::default()).await;
    let (deliveries, _queue) = mpsc::channel(DELIVERIES_MAX);
    let of_child = of_gateway.open_child(&child, deliveries).await.expect("a session");
    let first = actors(&cluster);
    of_device.append(vec![message("a")]).await.expect("stored");
    idle(&cluster).await;
    assert_eq!(actors(&cluster).len(), 4);
    assert!(actors(&cluster).is_subset(&first), "an actor was replaced");
    assert_eq!(cluster.status().await.expect("a status").nodes[0].summary.actors, 4);

    of_child.close(None).await.expect("closed");
    drop(of_gateway);
    let delete = Delete::new(Condition::Any);
    cluster.ask(&device, delete).await.expect("deleted with its module");
    idle(&cluster).await;
    assert_eq!(actors(&cluster).len(), 0);
    assert_eq!(cluster.status().await.expect("a status").nodes[0].summary.actors, 0);
}

/// A timer of an actor would be a second task.
#[tokio::test(start_paused = true)]
async fn a_crowd_of_silent_connections_keeps_its_actors_without_timers() {
    let Node { cluster, .. } = start_in_memory_with(1, idle_soon).await.remove(0);
    let tasks = || tokio::runtime::Handle::current().metrics().num_alive_tasks();
    idle(&cluster).await;
    let before = tasks();
    let (_, sessions) = connect(&cluster, CROWD + 1).await;
    idle(&cluster).await;
    assert_eq!(actors(&cluster).len(), sessions.len());
    let added = tasks() - before;
    assert!(added < sessions.len() + 16, "{added} tasks");
}

#[tokio::test(start_paused = true)]
async fn silent_connections_get_actors_at_the_new_leader_after_a_split_and_a_failover() {
    let (_pipes, nodes) = start_whole(3, idle_soon).await;
    let home = &nodes[0].cluster;
    let (shard, mut sessions) = connect(home, BATCH as usize + 1).await;
    let count = sessions.len();
    let are_at_leader = |among: &[&Node]| {
        let expected = |node: &Node| if leads(node, shard) { count } else { 0 };
        among.iter().any(|node| leads(node, shard))
            && among.iter().all(|node| actors(&node.cluster).len() == expected(node))
    };
    let all: Vec<_> = nodes.iter().collect();
    let former: Vec<_> =
        nodes.iter().filter_map(|it| it.cluster.shared.router.replica(shard)).collect();
    home.split_group(shard).await.expect("split");
    idle(home).await;
    assert!(former.iter().all(|replica| replica.actor.get_children().is_empty()));
    until("the new group has the actors", async || are_at_leader(&all)).await;

    if leads(&nodes[0], shard) {
        let group = home.shared.groups.shard(shard).expect("a replica");
        group.transfer_leader(nodes[1].cluster.shared.config.node).await.expect("handed over");
        until("the actors have moved", async || leads(&nodes[1], shard) && are_at_leader(&all))
            .await;
    }
    let (lost, others): (Vec<&Node>, Vec<&Node>) = nodes.iter().partition(|it| leads(it, shard));
    lost[0].switch.set_closed(true);
    until("another node leads", async || others.iter().any(|node| leads(node, shard))).await;
    let started = || others.iter().map(|node| actors(&node.cluster).len()).sum::<usize>();
    until("the first batch", async || started() > 0).await;
    assert!(started() < count, "all actors were started at once");
    // The new leader may hand the group over to the node that the placement prefers.
    let running = || others.iter().map(|node| actors(&node.cluster)).collect::<Vec<_>>();
    until("the same actors outlast the sweeps", async || {
        let before = running();
        idle(home).await;
        are_at_leader(&others) && running() == before
    })
    .await;
    assert!(sessions.iter_mut().all(|(_, queue)| queue.try_recv().is_err() && !queue.is_closed()));
}

/// Each actor that stops is a task in the queue that Raft's heartbeats use, too.
#[tokio::test(start_paused = true)]
async fn a_former_leader_stops_its_actors_in_batches_and_fewer_if_its_timers_are_late() {
    let Node { cluster, .. } = start_in_memory_with(1, idle_soon).await.remove(0);
    let (shard, sessions) = connect(&cluster, 2 * BATCH as usize + 1).await;
    idle(&cluster).await;
    let stopped = async |after_ms: u64| {
        sleep(Duration::from_millis(after_ms)).await;
        sessions.len() - actors(&cluster).len()
    };
    assert_eq!(stopped(1).await, 0);

    let replica = cluster.shared.router.replica(shard).expect("a replica");
    let deposed = ShardMsg::Leadership(Leadership::default());
    replica.actor.send_message(deposed).expect("a running shard");
    let batch = stopped(1).await;
    assert!((1..=BATCH as usize).contains(&batch), "{batch} actors were stopped at once");
    tokio::time::advance(Duration::from_millis(100)).await;
    assert_eq!(stopped(200).await, 2 * batch, "a long pause follows a late batch");
    idle(&cluster).await;
    assert!(actors(&cluster).is_empty());
}

#[tokio::test(start_paused = true)]
async fn an_actor_that_panics_is_restarted_and_its_connection_loses_nothing() {
    let Node { cluster, .. } = start_in_memory_with(1, idle_soon).await.remove(0);
    let (shard, mut sessions) = connect(&cluster, 2).await;
    let (session, mut queue) = sessions.remove(0);
    let (bystander, mut quiet) = sessions.remove(0);
    let (device, before) = (session.device(), actors(&cluster));
    listen(&session).await;
    let commands = Subscriptions::from([(Channel::Commands, Qos::AtLeastOnce)]);
    session.subscribe(commands).await.expect("subscribed");

    // The actor proposes two changes and then hangs, so their effects find it failing.
    let replica = cluster.shared.router.replica(shard).expect("a replica");
    let (trigger, triggered) = oneshot::channel();
    let mut desiring = Box::pin(desire(&cluster, device, 1));
    let mut sending = Box::pin(cluster.send_command(device, command("first")));
    assert!(
        futures::poll!(&mut desiring).is_pending() && futures::poll!(&mut sending).is_pending()
    );
    let panic = ShardMsg::PanicDevice(device.clone(), triggered);
    replica.actor.send_message(panic).expect("a running shard");
    let version = desiring.await.expect("changed");
    sending.await.expect("accepted");
    let mut reporting = Box::pin(session.patch_reported(None, object("level", 1)));
    assert!(futures::poll!(&mut reporting).is_pending());
    bystander.patch_reported(None, object("level", 2)).await.expect("another device continues");
    session.append(vec![message("a")]).await.expect("telemetry passes no actor");
    let patch = object("speed", 1);
    assert_eq!(next(&mut queue).await, Some(Delivery::Desired { version, patch }));
    assert!(queue.is_empty(), "the command is not in the actor's inbox");
    // The first announcements of a term would repair the loss, too.
    idle(&cluster).await;
    trigger.send(()).expect("the actor waits");

    reporting.await.expect("the request in the lost inbox is repeated");
    let Some(Delivery::Command(sent)) = next(&mut queue).await else { panic!("no command") };
    assert_eq!((&sent.message, sent.command.attempts.len()), (&message("first"), 1));
    session.settle(sent.command.sequence, Settlement::Complete).await.expect("settled");
    let (version, patch) =
        (desire(&cluster, device, 2).await.expect("changed"), object("speed", 2));
    assert_eq!(next(&mut queue).await, Some(Delivery::Desired { version, patch }));
    assert_eq!(session.twin().await.expect("a twin").reported.properties, object("level", 1));
    idle(&cluster).await;
    let after = actors(&cluster);
    assert_eq!((after.len(), after.intersection(&before).count()), (2, 1));
    for queue in [&mut queue, &mut quiet] {
        assert_eq!(queue.try_recv(), Err(mpsc::error::TryRecvError::Empty));
    }
}
