//! Whether devices are shown as connected after their node dies, is cut off or is restarted, and after a change of leader.

use drover_core::event::{Event, Happened};
use drover_core::ids::SessionEpoch;
use drover_core::operations::{Connect, Delete};

use super::*;
use crate::overload::flow_control::LAG;
use crate::raft::Leadership;
use crate::sessions::liveness::Present;

async fn is_connected(cluster: &Cluster, device: &DeviceId) -> bool {
    // A read fails while the shard elects a leader, which says nothing about the connection.
    let found = std::cell::Cell::new(None);
    until("the device can be read", async || {
        let record = cluster.device(device).await;
        found.set(record.ok().map(|device| device.presence.connected_since.is_some()));
        found.get().is_some()
    })
    .await;
    found.get() == Some(true)
}

async fn until_ended(cluster: &Cluster, device: &DeviceId) {
    until("the connection has ended", async || !is_connected(cluster, device).await).await;
}

/// Creates a device whose record shows a connection that no node has open, as if the end of the connection had been lost.
async fn unheld(cluster: &Cluster, device: &DeviceId) {
    create(cluster, device).await;
    let unheld = Connect { known_epoch: None, ..login_at(cluster, device).await };
    cluster.ask(device, unheld).await.expect("connected by nobody");
}

/// A login with the epoch that this node knows now.
async fn login_at(cluster: &Cluster, device: &DeviceId) -> Connect {
    Connect {
        credentials: cluster.device(device).await.expect("a device").etag,
        clean_session: false,
        node: Some(cluster.shared.config.node),
        model_id: None,
        will: None,
        lost_at: None,
        boots: None,
        known_epoch: Some(cluster.known_presence(shard(cluster, device), device).epoch),
    }
}

/// The id of another device of the same shard.
fn beside(cluster: &Cluster, device: &DeviceId) -> DeviceId {
    let is_beside = |other: &DeviceId| shard(cluster, other) == shard(cluster, device);
    let other = (0..1000).map(|number| id(&format!("beside-{number}"))).find(is_beside);
    other.expect("some device has the same shard")
}

/// A login reaches the leader after the next one of its client, which was made at another node.
#[tokio::test(start_paused = true)]
async fn a_late_login_replaces_the_live_connection_only_if_its_client_still_waits() {
    let nodes = start_in_memory(3).await;
    let [slow, other] = [&nodes[0].cluster, &nodes[1].cluster];
    let device = id("pump-7");
    create(other, &device).await;
    let late = login_at(slow, &device).await;
    let (session, mut queue) = open(other, &device).await;

    let given_up = slow.ask(&device, late.clone()).await;
    assert!(matches!(given_up, Err(Error::Refused(Refusal::StaleSession { .. }))), "{given_up:?}");
    session.append(vec![message("a")]).await.expect("the connection is still live");

    slow.commit_login(shard(slow, &device), &device, late.into()).await.expect("it is repeated");
    assert_eq!(next(&mut queue).await, Some(Delivery::End(EndReason::Replaced)));
}

/// The node of a connection dies. After `gone_after` the end of the connection is committed and announced. Connections at other
/// nodes stay.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_connections_of_a_dead_node_end_and_the_others_stay() {
    let nodes = start(3, |config| config.limits.gone_after = Duration::from_secs(2)).await;
    let [home, other] = [&nodes[0].cluster, &nodes[1].cluster];
    let mut events = other.live(Sources::EVENTS).await;
    let (lost, kept) = (id("pump-1"), id("pump-2"));
    create(other, &lost).await;
    create(other, &kept).await;
    let (session, _queue) = open(home, &lost).await;
    let (_kept_session, _kept_queue) = open(other, &kept).await;
    // The session is not closed: the node dies with it.
    home.stop(5_000).await;
    until_ended(other, &lost).await;
    assert!(is_connected(other, &kept).await);
    until("its end is told", async || {
        let told = timeout(Duration::from_millis(100), events.next()).await;
        let Ok(Some(Live::Event(Happened { device, event, .. }))) = told else { return false };
        matches!(event, Event::Disconnected { .. }) && device == lost
    })
    .await;
    drop(session);
}

/// A new leader does not know any sessions yet. It ends the connections that no node has open, and no others.
#[tokio::test]
async fn a_connection_that_no_node_holds_is_ended_by_a_new_leader() {
    let Node { cluster, .. } = single().await;
    let device = id("pump-7");
    unheld(&cluster, &device).await;
    let kept = beside(&cluster, &device);
    create(&cluster, &kept).await;
    let (session, _queue) = open(&cluster, &kept).await;
    let replica = cluster.shared.router.replica(shard(&cluster, &device)).expect("a replica");
    let leads = *replica.leadership.borrow();
    let deposed = Leadership { serving: false, ..leads };
    for leadership in [deposed, leads] {
        replica.actor.send_message(ShardMsg::Leadership(leadership)).expect("a running shard");
    }
    until_ended(&cluster, &device).await;
    session.append(vec![message("a")]).await.expect("the other connection goes on");
    assert!(is_connected(&cluster, &kept).await);
}

/// Like the test above, with a real change of leader. The old leader is another node than that of the connections.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_live_connection_stays_when_its_leader_is_lost() {
    let nodes = start(3, |_| {}).await;
    let home = &nodes[0].cluster;
    let (kept, leader) = led_elsewhere(home, &[home.shared.config.node]).await;
    let (session, mut queue) = open(home, &kept).await;
    let decoy = beside(home, &kept);
    unheld(home, &decoy).await;
    let led = nodes.iter().find(|node| node.cluster.shared.config.node == leader);
    led.expect("the leader").cluster.stop(5_000).await;
    until_ended(home, &decoy).await;
    until("the record can be read", async || is_connected(home, &kept).await).await;
    session.append(vec![message("a")]).await.expect("it goes on");
    assert!(queue.try_recv().is_err(), "nobody has ended it");
}

/// Without a change of leader or the loss of a node: the node's announcement lacks a connection that the leader takes for live.
#[tokio::test]
async fn a_connection_that_its_node_has_lost_ends_at_the_next_announcement() {
    let often = |config: &mut Config| config.limits.announce_interval = Duration::from_millis(200);
    let Node { cluster, .. } = single_with(often).await;
    let device = id("pump-7");
    unheld(&cluster, &device).await;
    let kept = beside(&cluster, &device);
    create(&cluster, &kept).await;
    let (session, _queue) = open(&cluster, &kept).await;
    until_ended(&cluster, &device).await;
    session.append(vec![message("a")]).await.expect("the other connection goes on");
}

/// The end is recorded without waiting for the regular announcement, which comes once a minute.
#[tokio::test]
async fn a_close_that_was_refused_is_made_up_for_at_once() {
    let Node { cluster, .. } = single_with(|config| config.limits.node_requests_max = 4).await;
    let device = id("pump-7");
    create(&cluster, &device).await;
    let (session, _queue) = open(&cluster, &device).await;
    let full: Vec<_> = std::iter::from_fn(|| cluster.shared.limiter.enter(0)).collect();
    let refused = session.close(None).await;
    assert!(matches!(refused, Err(Error::Busy { .. })), "{refused:?}");
    drop(full);
    until_ended(&cluster, &device).await;
}

/// The connections of a silent node end, but not the newer one that a device has opened at another node.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_end_of_a_nodes_connections_touches_no_newer_one() {
    let nodes = start(3, |_| {}).await;
    let [home, other] = [&nodes[0].cluster, &nodes[1].cluster];
    let (device, lost) = (id("pump-7"), id("pump-8"));
    create(home, &device).await;
    create(home, &lost).await;
    let (_old, _old_queue) = open(home, &device).await;
    let (_lost, _lost_queue) = open(home, &lost).await;
    let (new, _queue) = open(other, &device).await;
    for node in &nodes {
        let present = [2, 3].map(|number| NodeId::new(number, 0)).into();
        let moment = node.cluster.shared.moments.next();
        let present = Arc::new(Present { nodes: present, moment, delays_logins: false });
        for replica in node.cluster.shared.router.replicas().values() {
            let message = ShardMsg::NodesPresent(Arc::clone(&present));
            replica.actor.send_message(message).expect("a running shard");
        }
    }
    until_ended(other, &lost).await;
    new.append(vec![message("live")]).await.expect("it is the live one");
    assert!(is_connected(other, &device).await);
}

/// A node returns after it was cut off for longer than `gone_after`. It closes the connections that were ended meanwhile, and can
/// open new ones.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_was_cut_off_learns_which_of_its_connections_have_ended() {
    let nodes = start(3, |config| config.limits.gone_after = Duration::from_secs(1)).await;
    let [home, other] = [&nodes[0].cluster, &nodes[1].cluster];
    let (device, kept) = (id("pump-7"), id("pump-8"));
    create(home, &device).await;
    create(home, &kept).await;
    let (_session, mut queue) = open(home, &device).await;
    let (kept_session, mut kept_queue) = open(other, &kept).await;
    nodes[0].switch.set_closed(true);
    until_ended(other, &device).await;
    nodes[0].switch.set_closed(false);
    assert!(matches!(next(&mut queue).await, Some(Delivery::End(_))));
    let (again, mut again_queue) = open(home, &device).await;
    assert_eq!(again.epoch(), SessionEpoch::new(2));
    // Wait until the node has received the leaders' requests for announcements. A leader that took the new connection for lost
    // would have ended it by then.
    until("the node is heard by all", async || {
        let asked = |node: &Node| home.shared.liveness.asked(node.cluster.shared.config.node);
        nodes[1..]
            .iter()
            .all(|node| asked(node) == node.cluster.shared.liveness.wanted(home.shared.config.node))
    })
    .await;
    again.append(vec![message("a")]).await.expect("it is live");
    kept_session.append(vec![message("b")]).await.expect("it was live all the time");
    assert!(is_connected(home, &device).await && is_connected(home, &kept).await);
    assert!(again_queue.try_recv().is_err() && kept_queue.try_recv().is_err());
}

/// A node's process dies and restarts before the other nodes notice. The connections of the old process have ended.
#[tokio::test]
async fn what_a_node_held_before_it_was_started_anew_has_ended() {
    let former = single().await;
    let device = id("pump-7");
    create(&former.cluster, &device).await;
    let (_session, _queue) = open(&former.cluster, &device).await;
    let Node { cluster, .. } = restart(former).await;
    until("the new life serves", async || cluster.ready().is_ok()).await;
    let other = beside(&cluster, &device);
    create(&cluster, &other).await;
    let (new, _new_queue) = open(&cluster, &other).await;
    until_ended(&cluster, &device).await;
    new.append(vec![message("a")]).await.expect("the connections of this life go on");
}

/// A device is back at another node before its restarted node has announced anything. A takeover still publishes the will.
#[tokio::test(start_paused = true)]
async fn a_quick_restart_publishes_no_will_of_a_device_that_reconnects_elsewhere() {
    let grace = |config: &mut Config| config.limits.reconnect_grace = Duration::from_secs(30);
    let (pipes, mut nodes) = start_whole(3, grace).await;
    let device = id("pump-7");
    create(&nodes[0].cluster, &device).await;
    let follows = |node: &Node| {
        let router = &node.cluster.shared.router;
        router.target(shard(&node.cluster, &device)) != Target::Here
    };
    let Node { cluster: former, disk, switch } =
        nodes.remove(nodes.iter().position(follows).expect("a follower"));
    let (other, will) = (&nodes[0].cluster, || Some(message("gone")));
    let wills = async || {
        let page = other.read_stream(shard(other, &device), Offset::new(0), PAGE).await;
        page.expect("a page").messages.len()
    };
    let _taken_over = open_with(other, &device, will()).await.expect("a session");
    let _lost = open_with(&former, &device, will()).await.expect("a session");
    assert_eq!(wills().await, 1);

    switch.set_closed(true);
    former.stop(5_000).await;
    let config = Config { seed: Some(99), ..former.shared.config.clone() };
    let (node, members) = (config.node, addresses(&switches_in_memory(3).1));
    until("the loss is seen", async || !other.shared.peers.is_connected(node)).await;
    let _restarted =
        run(config, disk, Switch::before(pipes.listen(&members[&node])), members).await;
    until("the node is back", async || other.shared.peers.is_connected(node)).await;
    let presence = other.device(&device).await.expect("a device").presence;
    assert_eq!((presence.node, presence.interrupted), (Some(node), None));
    let _again = open_with(other, &device, will()).await.expect("a session");
    assert_eq!(wills().await, 1);
}

/// The device is back before any node has noticed the failure. The next node may not even know the former connection.
#[tokio::test(start_paused = true)]
async fn a_login_right_after_the_failure_of_its_former_node_publishes_no_will() {
    for (is_known, is_closed) in [(true, true), (true, false), (false, true), (false, false)] {
        let grace = |config: &mut Config| config.limits.reconnect_grace = Duration::from_secs(30);
        let ((_pipes, nodes), device) = (start_whole(3, grace).await, id("pump-7"));
        create(&nodes[0].cluster, &device).await;
        let home = shard(&nodes[0].cluster, &device);
        let follows = |node: &&Node| node.cluster.shared.router.target(home) != Target::Here;
        let followers: Vec<_> = nodes.iter().filter(follows).collect();
        let (former, next) = (followers[0], &followers[1].cluster);
        let unaware = Connect { lost_at: Some(Vec::new()), ..login_at(next, &device).await };
        let lost = open_with(&former.cluster, &device, Some(message("gone"))).await;
        let _lost = lost.expect("a session");
        sleep(Duration::from_secs(1)).await;

        if is_closed {
            former.switch.set_closed(true);
        } else {
            former.switch.set_silent(true);
        }
        if is_known {
            open(next, &device).await;
        } else {
            next.commit_login(home, &device, unaware.into()).await.expect("it is repeated");
        }
        sleep(Duration::from_secs(1)).await;
        let page = next.read_stream(home, Offset::new(0), PAGE).await;
        assert_eq!(page.expect("a page").messages, [], "known: {is_known}, closed: {is_closed}");
    }
}

/// The DISCONNECT waits for less time than counts as lag.
#[tokio::test(start_paused = true)]
async fn a_login_that_overtakes_the_disconnect_at_a_busy_node_publishes_no_will() {
    for (is_busy, wills) in [(true, 0), (false, 1)] {
        let (nodes, device) = (start_in_memory(3).await, id("pump-7"));
        let (former, next) = (&nodes[0].cluster, &nodes[1].cluster);
        create(next, &device).await;
        let session = open_with(former, &device, Some(message("gone"))).await.expect("a session");
        sleep(Duration::from_secs(1)).await;

        let _turns = is_busy.then(|| overload::take_all_turns(former, &device));
        let mut leaving = Box::pin(session.0.close(None));
        if is_busy {
            assert!(futures::poll!(&mut leaving).is_pending());
        }
        let _again = open(next, &device).await;
        sleep(Duration::from_secs(1)).await;
        let page = next.read_stream(shard(next, &device), Offset::new(0), PAGE).await;
        assert_eq!(page.expect("a page").messages.len(), wills, "busy: {is_busy}");
    }
}

/// A busy node can take longer for an announcement than its lag lasts.
#[tokio::test(start_paused = true)]
async fn a_device_that_was_kept_waiting_leaves_no_will_while_its_node_has_not_reported_that() {
    let stalled = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let stalled = Box::leak(Box::new(stalled.expect("a runtime"))).handle();
    let nodes = start_in_memory_with(3, |config| {
        config.limits.reconnect_grace = Duration::from_secs(30);
        config.task_threads = (config.node == NodeId::new(3, 0)).then(|| stalled.clone());
    })
    .await;
    let (calm, busy, device) = (&nodes[0].cluster, &nodes[2].cluster, id("pump-7"));
    create(calm, &device).await;
    let leave = async |cluster: &Cluster| {
        let _waiting = open_with(cluster, &device, Some(message("gone"))).await.expect("a session");
        cluster.note_lag(&device);
    };
    leave(busy).await;
    sleep(3 * LAG).await;
    leave(calm).await;
    // The replica that answers may learn of the commit later.
    sleep(Duration::from_secs(1)).await;
    let page = calm.read_stream(shard(calm, &device), Offset::new(0), PAGE).await;
    assert_eq!(page.expect("a page").messages, []);
}

#[tokio::test(start_paused = true)]
async fn a_device_that_was_kept_waiting_leaves_no_will_although_its_leader_has_refused_entries() {
    let grace = |config: &mut Config| config.limits.reconnect_grace = Duration::from_mins(1);
    let nodes = start_in_memory_with(3, grace).await;
    let (calm, busy, device) = (&nodes[0].cluster, &nodes[2].cluster, id("pump-7"));
    create(calm, &device).await;
    let session = open_with(busy, &device, Some(message("gone"))).await.expect("a session");
    let group = calm.shared.groups.group_of(shard(calm, &device));
    let mut replicas = nodes.iter().filter_map(|node| node.cluster.shared.groups.get(group));
    let leader = replicas.find(|it| it.leadership().borrow().serving).expect("one");
    let refusing = leader.refuse_entries().await;
    busy.note_lag(&device);
    drop(session);
    sleep(LAG).await;
    drop(refusing);
    sleep(2 * LAG).await;
    assert!(!busy.shared.flow_control.is_overloaded());

    let _back = open_with(calm, &device, None).await.expect("a session");
    sleep(Duration::from_secs(1)).await;
    let page = calm.read_stream(shard(calm, &device), Offset::new(0), PAGE).await;
    assert_eq!(page.expect("a page").messages, []);
}

/// The device has given up a ping that no thread had read. None of its requests was late.
#[tokio::test(start_paused = true)]
async fn a_connection_that_ends_while_the_threads_are_late_gets_its_grace() {
    let grace = |config: &mut Config| config.limits.reconnect_grace = Duration::from_secs(30);
    let Node { cluster, .. } = start_in_memory_with(1, grace).await.remove(0);
    let device = id("pump-7");
    create(&cluster, &device).await;
    let wills = async || {
        let page = cluster.read_stream(shard(&cluster, &device), Offset::new(0), PAGE).await;
        page.expect("a page").messages.len()
    };
    let will = || Some(message("gone"));
    let (session, _queue) = open_with(&cluster, &device, will()).await.expect("a session");
    cluster.note_shed_login();
    session.close(will()).await.expect("closed");
    sleep(2 * LAG).await;
    assert_eq!(wills().await, 0);
    assert!(!cluster.shared.flow_control.is_overloaded(), "the lag ends after the report");
    sleep(3 * LAG).await;
    assert_eq!(wills().await, 1, "it has not come back");
}

#[tokio::test(start_paused = true)]
async fn shed_logins_postpone_the_end_of_a_lost_connection_for_a_quarter_of_an_hour() {
    let grace = |config: &mut Config| config.limits.reconnect_grace = Duration::from_secs(30);
    let Node { cluster, .. } = start_in_memory_with(1, grace).await.remove(0);
    let device = id("pump-7");
    create(&cluster, &device).await;
    let (session, _queue) = open(&cluster, &device).await;
    session.interrupt();
    session.close(None).await.expect("interrupted");
    let lost = tokio::time::Instant::now();
    while is_connected(&cluster, &device).await && lost.elapsed() < Duration::from_mins(17) {
        cluster.shared.flow_control.note_delayed_login();
        sleep(Duration::from_secs(5)).await;
    }
    assert_eq!(lost.elapsed().as_secs() / 60, 15);
}

/// The last activity comes from committed data. So a new leader knows it, too, and telemetry needs no extra write for it.
#[tokio::test]
async fn the_last_activity_of_a_device_is_when_it_sent_something() {
    let Node { cluster, .. } = single().await;
    let device = id("pump-7");
    create(&cluster, &device).await;
    let active = async || cluster.device(&device).await.expect("a device").presence.active;
    assert_eq!(active().await, None);
    let (session, _queue) = open(&cluster, &device).await;
    let connected = active().await.expect("it has connected");
    until("time has passed", async || cluster.shared.config.clock.now() > connected).await;
    let offset = session.append(vec![message("a")]).await.expect("stored");
    let page = cluster.read_stream(shard(&cluster, &device), offset, PAGE).await.expect("a page");
    assert!(page.messages[0].at > connected);
    assert_eq!(active().await, Some(page.messages[0].at));
    let listed = cluster.devices(None, 10).await.expect("a list").devices;
    assert_eq!(listed[0].presence.active, Some(page.messages[0].at));
    let reported = active().await;
    until("time has passed", async || Some(cluster.shared.config.clock.now()) > reported).await;
    session.patch_reported(None, object("speed", 1)).await.expect("reported");
    assert!(active().await > reported);
    session.close(None).await.expect("closed");
    assert!(active().await > reported, "what it did is not forgotten when it goes");

    cluster.ask(&device, Delete::new(Condition::Any)).await.expect("deleted");
    create(&cluster, &device).await;
    assert_eq!(active().await, None, "the message is that of a former device");
    let query = "SELECT deviceId FROM devices WHERE lastActivityTime != '0001-01-01T00:00:00Z'";
    assert!(cluster.query(query, None, 10).await.expect("a page").rows.is_empty());
}
