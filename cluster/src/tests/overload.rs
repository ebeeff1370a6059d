//! Flow control in an overload. `watermark` has its effect on timers.

use futures::future::{join_all, join3};

use super::partition::held_elsewhere;
use super::*;
use crate::overload::window::Turn;

pub(super) fn take_all_turns(cluster: &Cluster, device: &DeviceId) -> Vec<Turn> {
    let group = cluster.shared.groups.group_of(shard(cluster, device));
    let window = cluster.shared.flow_control.window(group);
    std::iter::from_fn(|| window.try_enter(1)).collect()
}

/// Unlike `open`, it needs no turn before that of the login.
pub(super) async fn log_in(
    cluster: &Cluster,
    device: &DeviceId,
    will: Option<Message>,
) -> (Session, Deliveries) {
    try_to_log_in(cluster, device, will).await.expect("a session")
}

async fn try_to_log_in(
    cluster: &Cluster,
    device: &DeviceId,
    will: Option<Message>,
) -> Result<(Session, Deliveries), Error> {
    let credentials = cluster.device(device).await.expect("a device").etag;
    let authenticated = AuthenticatedDevice { device: device.clone(), credentials };
    let (deliveries, queue) = mpsc::channel(DELIVERIES_MAX);
    let (clean_session, model_id, terms) = (false, None, None);
    let request = OpenSession { authenticated, clean_session, model_id, will, terms, deliveries };
    Ok((Box::pin(cluster.open_session(request)).await?, queue))
}

#[tokio::test(start_paused = true)]
async fn a_device_that_leaves_while_it_is_kept_waiting_has_its_grace_and_one_that_is_served_has_none()
 {
    let grace = |config: &mut Config| config.limits.reconnect_grace = Duration::from_secs(30);
    let nodes = start_in_memory_with(3, grace).await;
    let (busy, other) = (&nodes[0].cluster, &nodes[1].cluster);
    let has_will = async |name: &str| {
        let page = other.read_stream(shard(other, &id(name)), Offset::new(0), PAGE).await;
        page.expect("a page").messages.iter().any(|it| it.device.as_str() == name)
    };
    for name in ["served", "returns", "dies"] {
        let (device, will) = (id(name), Some(message(name)));
        create(busy, &device).await;
        let (session, _queue) = log_in(busy, &device, will.clone()).await;
        if name != "served" {
            let _turns = take_all_turns(busy, &device);
            let sending =
                timeout(Duration::from_secs(5), Box::pin(session.append(vec![message("a")])));
            sending.await.expect_err("it waits");
        }
        session.close(will).await.expect("closed");
    }
    until("the will of the served one", async || has_will("served").await).await;
    let _returned = log_in(other, &id("returns"), None).await;
    sleep(Duration::from_secs(25)).await;
    assert!(!has_will("dies").await);
    sleep(Duration::from_secs(20)).await;
    assert_eq!((has_will("returns").await, has_will("dies").await), (false, true));
}

#[tokio::test(start_paused = true)]
async fn a_login_does_not_wait_behind_the_ends_of_connections() {
    let Node { cluster, .. } = start_in_memory(1).await.remove(0);
    let pump = id("pump-7");
    create(&cluster, &pump).await;
    let (former, _queue) = open(&cluster, &pump).await;
    let mut turns = take_all_turns(&cluster, &pump);
    let mut closing = Box::pin(former.close(None));
    let mut opening = Box::pin(log_in(&cluster, &pump, None));
    assert!(timeout(Duration::from_secs(1), &mut closing).await.is_err());
    assert!(timeout(Duration::from_secs(1), &mut opening).await.is_err());

    turns.pop();
    let (session, _queue) = timeout(Duration::from_secs(1), opening).await.expect("it goes first");
    closing.await.ok();
    session.append(vec![message("a")]).await.expect("the late end spares the new session");
}

#[tokio::test(start_paused = true)]
async fn a_login_that_was_overtaken_in_the_queue_does_not_replace_the_later_one() {
    let (Node { cluster, .. }, pump) = (start_in_memory(1).await.remove(0), id("pump-7"));
    create(&cluster, &pump).await;
    let mut turns = take_all_turns(&cluster, &pump);
    let mut logins = [(); 2].map(|()| Box::pin(try_to_log_in(&cluster, &pump, None)));
    for login in &mut logins {
        assert!(timeout(Duration::from_secs(1), login).await.is_err());
    }
    turns.pop();
    let [earlier, later] = logins;
    let (session, _queue) = later.await.expect("it goes first");
    assert!(matches!(earlier.await, Err(Error::Busy { .. })));
    session.append(vec![message("a")]).await.expect("it is still live");
}

#[tokio::test(start_paused = true)]
async fn short_connections_do_not_keep_a_lag_alive() {
    let grace = |config: &mut Config| config.limits.reconnect_grace = Duration::from_secs(30);
    let (Node { cluster, .. }, pump) = (start_in_memory_with(1, grace).await.remove(0), id("pump"));
    create(&cluster, &pump).await;
    cluster.note_shed_login();
    for _ in 0..30 {
        let (session, _queue) = log_in(&cluster, &pump, None).await;
        session.close(None).await.expect("closed");
        sleep(Duration::from_secs(1)).await;
    }
    assert!(!cluster.shared.flow_control.is_overloaded());
}

/// The hash of a token whose hint belongs to this shard.
fn token_in(home: ShardId, byte: u8) -> [u8; 32] {
    let mut token = [byte; 32];
    token[..4].copy_from_slice(&home.number().to_be_bytes());
    token
}

fn invented_in(cluster: &Cluster, home: ShardId) -> impl Iterator<Item = DeviceId> {
    let names = (0..u32::MAX).map(|number| id(&format!("invented-{number}")));
    names.filter(move |name| shard(cluster, name) == home)
}

/// Logs in with invented names and tokens of the device's shard, and with the device's name. Each gets an answer.
async fn flood(cluster: &Cluster, device: &DeviceId, count: usize) {
    let home = shard(cluster, device);
    let names: Vec<_> = invented_in(cluster, home).take(count).collect();
    let invented = names.iter().map(|name| cluster.claimed_credentials(name));
    let tokens = (0..u8::MAX).map(|byte| cluster.device_with_token(token_in(home, byte)));
    let guessed = cluster.claimed_credentials(device);
    let (invented, tokens, guessed) = join3(join_all(invented), join_all(tokens), guessed).await;
    assert!(invented.iter().chain(&tokens).all(|found| *found == Ok(None)));
    assert_eq!(guessed.expect("an answer").expect("the device").id, *device);
}

#[tokio::test(start_paused = true)]
async fn a_flood_of_strangers_is_answered_without_room_for_requests_and_excuses_no_silence() {
    let nodes = start_in_memory_with(5, |config| config.limits.waiting_reads_max = 16).await;
    let (cluster, (device, _)) = (&nodes[0].cluster, held_elsewhere(&nodes[0]).await);
    let shared = &cluster.shared;
    let _permits: Vec<_> = std::iter::from_fn(|| shared.limiter.enter(0)).collect();
    Box::pin(flood(cluster, &device, 8_000)).await;
    assert!(!shared.flow_control.is_overloaded(), "{:?}", shared.flow_control.lag());
}

#[tokio::test(start_paused = true)]
async fn a_message_outlasts_the_deadline_at_a_slow_leader_and_is_reported_as_lag_meanwhile() {
    let (node, pump) = (start_in_memory(1).await.remove(0), id("pump-7"));
    let (cluster, deadline) = (&node.cluster, node.cluster.shared.config.limits.deadline);
    create(cluster, &pump).await;
    let (session, _queue) = open(cluster, &pump).await;
    let sync_within = |sync_us_max| {
        node.disk.set_behaviour(Behaviour { sync_us_max, failing_syncs_per_mille: 0 });
    };
    sync_within(120_000_000);
    let mut sending = Box::pin(session.append(vec![message("a")]));
    timeout(Duration::from_secs(3), &mut sending).await.expect_err("the disk is slow");
    sync_within(500);
    assert!(cluster.shared.flow_control.lag().shards.contains(&shard(cluster, &pump)));
    timeout(deadline, &mut sending).await.expect_err("it has no timeout yet");
    sending.await.expect("stored");
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_serves_nobody_until_the_deadline_is_busy_and_not_missing() {
    let (Node { cluster, .. }, pump) = (start_in_memory(1).await.remove(0), id("pump-7"));
    create(&cluster, &pump).await;
    let (session, _queue) = open(&cluster, &pump).await;
    let groups = &cluster.shared.groups;
    let leader = groups.get(groups.group_of(shard(&cluster, &pump))).expect("a replica");

    let refusing = leader.refuse_entries().await;
    let refused = session.append(vec![message("a")]).await;
    drop(refusing);
    let turns = take_all_turns(&cluster, &pump);
    let queued = session.append(vec![message("a")]).await;
    let answers = [refused, queued];
    assert!(answers.iter().all(|it| matches!(it, Err(Error::Busy { .. }))), "{answers:?}");

    let mut batch = Box::pin(session.turn());
    timeout(3 * cluster.shared.config.limits.deadline, &mut batch).await.expect_err("it waits");
    drop(turns);
    session.append_in_turn(batch.await.expect("a turn"), vec![message("a")]).await.expect("stored");
}
