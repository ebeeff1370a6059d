//! An overload is the hub's own trouble, so it must not count as the silence of devices (P12).

use std::sync::atomic::Ordering;

use drover_core::alarm::hub;
use drover_core::change::Done;
use drover_core::definitions::Kind;
use drover_core::device::Device;
use drover_core::documents::{members, text};
use drover_core::ids::FamilyHash;
use futures::future::{join, join_all, join3};
use tokio::time::Instant;

use super::history::{paused_clock, timed};
use super::partition::held_elsewhere;
use super::*;
use crate::reads::streams::GetOutages;
use crate::sessions::flow_control::{Lane, Turn};
use crate::shard::router::address;
use crate::storage::rules::alarms;
use crate::wire::request::{Failure, Request};

async fn watch_silence(cluster: &Cluster) {
    let rule = members([("when", text("missing(n, '30s')")), ("alarm", text("medium"))]);
    cluster.define(Kind::Rule, "silent", Condition::Any, rule).await.expect("a rule");
}

async fn take_all_turns(cluster: &Cluster, device: &DeviceId, lane: Lane) -> Vec<Turn> {
    let group = cluster.shared.groups.group_of(shard(cluster, device));
    let (window, mut turns) = (cluster.shared.flow_control.window(group, lane), Vec::new());
    while !window.is_full() {
        turns.push(Arc::clone(&window).enter(Duration::ZERO, || false).await.expect("a free turn"));
    }
    turns
}

#[tokio::test(start_paused = true)]
async fn a_login_does_not_wait_behind_the_ends_of_connections() {
    let Node { cluster, .. } = start_in_memory(1).await.remove(0);
    let pump = id("pump-7");
    create(&cluster, &pump).await;
    let (former, _queue) = open(&cluster, &pump).await;
    let turns = take_all_turns(&cluster, &pump, Lane::End).await;
    let mut closing = Box::pin(former.close(None));
    let waited = timeout(Duration::from_secs(1), &mut closing).await;
    assert!(waited.is_err(), "the end has taken a turn of the logins");

    let (session, _queue) = open(&cluster, &pump).await;
    drop(turns);
    closing.await.ok();
    session.append(vec![message("a")]).await.expect("the late end spares the new session");
}

#[tokio::test(start_paused = true)]
async fn a_login_does_not_wait_behind_searches_for_repeats() {
    let clock = paused_clock();
    let (_pipes, nodes) = start_whole(1, |config| config.clock = Arc::clone(&clock)).await;
    let (cluster, pump, valve) = (&nodes[0].cluster, id("pump-7"), id("valve"));
    create(cluster, &pump).await;
    create(cluster, &valve).await;
    let (session, _queue) = open(cluster, &pump).await;
    let turns = take_all_turns(cluster, &pump, Lane::Search).await;
    let mut sending = Box::pin(session.append(vec![timed(cluster.now())]));
    let waited = timeout(Duration::from_secs(1), &mut sending).await;
    assert!(waited.is_err(), "the search has taken a turn of another lane");

    let _connected = open(cluster, &valve).await;
    drop(turns);
    sending.await.expect("stored");
}

#[tokio::test(start_paused = true)]
async fn a_long_wait_for_a_turn_at_any_node_excuses_only_that_device() {
    let clock = paused_clock();
    let (_pipes, nodes) = start_whole(3, |config| config.clock = Arc::clone(&clock)).await;
    let (cluster, pump) = (&nodes[0].cluster, id("pump-7"));
    watch_silence(cluster).await;
    create(cluster, &pump).await;
    let home = shard(cluster, &pump);
    for node in &nodes {
        let (session, _queue) = open(&node.cluster, &pump).await;
        let (mut turns, began) = (Vec::new(), cluster.now());
        while !session.is_congested() {
            turns.push(session.turn().await.expect("a free turn"));
        }
        let others = async {
            sleep(Duration::from_secs(3)).await;
            drop(turns);
        };
        let sending = Box::pin(session.append(vec![message("a"), message("b")]));
        tokio::join!(sending, others).0.expect("stored");
        sleep(Duration::from_secs(20)).await;
        let outages = cluster.read(home, GetOutages).await.expect("readable");
        let due = outages.of(FamilyHash::of(&pump)).deadline(began, 30_000);
        assert!(due > began.plus_ms(35_000), "{outages:?}");
        assert_eq!(outages.locked_out, None);
        for other in cluster.every_shard() {
            let outages = cluster.read(other, GetOutages).await.expect("readable");
            let due = outages.of(FamilyHash::of(&id("valve"))).deadline(began, 30_000);
            assert_eq!(due, began.plus_ms(30_000), "{outages:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn hundreds_of_waiting_devices_hide_no_silence_of_their_neighbour() {
    let clock = paused_clock();
    let (_pipes, nodes) = start_whole(1, |config| config.clock = Arc::clone(&clock)).await;
    let (cluster, pump) = (&nodes[0].cluster, id("pump-7"));
    create(cluster, &pump).await;
    watch_silence(cluster).await;
    let (home, began) = (shard(cluster, &pump), cluster.now());
    let many = (0..200).map(|number: u32| FamilyHash::of(&id(&format!("valve-{number}"))));
    let many: Vec<_> = many.filter(|it| *it != FamilyHash::of(&pump)).collect();
    for _ in 0..12 {
        for family in &many {
            cluster.shared.flow_control.note_unheard(home, Some(*family));
        }
        sleep(Duration::from_secs(5)).await;
    }
    let raised = alarms(&*cluster.shared.storage, home, &pump).expect("readable");
    assert!(raised.contains_key("silent"), "{raised:?}");
    let outages = cluster.read(home, GetOutages).await.expect("readable");
    assert!(many.iter().all(|it| outages.of(*it).deadline(began, 30_000) > cluster.now()));
}

#[tokio::test(start_paused = true)]
async fn a_waiting_login_is_an_outage_only_if_its_credential_fits() {
    let (_pipes, nodes) = start_whole(1, |_| {}).await;
    let (cluster, pump) = (&nodes[0].cluster, id("pump-7"));
    create(cluster, &pump).await;
    let (home, flow) = (shard(cluster, &pump), &cluster.shared.flow_control);
    let (rounds, wait) = (cluster.rounds(home), Duration::from_secs(3));
    let _stalled = rounds.in_flight.lock().await;
    assert!(timeout(wait, cluster.device_with_token(token_in(home, 7))).await.is_err());
    assert!(timeout(wait, cluster.credentials_for_stranger(&pump)).await.is_err());
    let nobody = invented_in(cluster, home).next().expect("a name");
    for (device, is_right, shards) in [(&nobody, true, 0), (&pump, false, 0), (&pump, true, 1)] {
        let fits = |_: &Device| is_right;
        assert!(timeout(wait, cluster.claimed_credentials(device, &fits)).await.is_err());
        assert_eq!(flow.unheard().len(), shards, "{device}");
        let is_punctual = cluster.await_logins().await.is_some();
        assert_eq!(is_punctual, shards == 0, "a short will waits for the report of a hold");
    }
    assert!(flow.unheard()[&home].iter().eq([&Some(FamilyHash::of(&pump))]));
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

/// Logs in with invented names and tokens of the device's shard, and with a wrong credential for the device. Each gets an answer.
async fn flood(cluster: &Cluster, device: &DeviceId, count: usize) {
    let home = shard(cluster, device);
    let (right, wrong) = (|_: &Device| true, |_: &Device| false);
    let names: Vec<_> = invented_in(cluster, home).take(count).collect();
    let invented = names.iter().map(|name| cluster.claimed_credentials(name, &right));
    let tokens = (0..u8::MAX).map(|byte| cluster.device_with_token(token_in(home, byte)));
    let guessed = cluster.claimed_credentials(device, &wrong);
    let (invented, tokens, guessed) = join3(join_all(invented), join_all(tokens), guessed).await;
    assert!(invented.iter().chain(&tokens).all(|found| *found == Ok(None)));
    assert_eq!(guessed.expect("an answer").expect("the device").id, *device);
}

#[tokio::test(start_paused = true)]
async fn a_flood_of_strangers_is_answered_without_room_for_requests_and_excuses_no_silence() {
    let nodes = start_in_memory_with(5, |config| config.limits.waiting_reads_max = 16).await;
    let (cluster, (device, _)) = (&nodes[0].cluster, held_elsewhere(&nodes[0]).await);
    let (shared, home) = (&cluster.shared, shard(cluster, &device));
    let _permits: Vec<_> = std::iter::from_fn(|| shared.limiter.enter(0)).collect();
    shared.flow_control.note_overload();
    Box::pin(flood(cluster, &device, 8_000)).await;
    assert!(shared.flow_control.unheard().is_empty(), "{:?}", shared.flow_control.unheard());
    let rounds = cluster.rounds(home).answered.load(Ordering::Relaxed);
    assert!(rounds < 100, "logins share their rounds: {rounds}");
}

#[tokio::test(start_paused = true)]
async fn a_node_without_a_replica_tells_waiting_strangers_from_devices() {
    let nodes = start_in_memory(5).await;
    let (cluster, (device, _)) = (&nodes[0].cluster, held_elsewhere(&nodes[0]).await);
    let (home, flow) = (shard(cluster, &device), &cluster.shared.flow_control);
    let (rounds, token) = (cluster.rounds(home), token_in(home, u8::MAX));
    cluster.put_hint(token, Some(device.clone())).await.expect("stored");
    // A slow leader takes one and a half seconds for the round in flight, and as long for the next one.
    let slow_leader = async || {
        let _in_flight = rounds.in_flight.try_lock().expect("no round is in flight");
        sleep(Duration::from_millis(1_500)).await;
        rounds.answered.fetch_add(1, Ordering::Relaxed);
        sleep(Duration::from_millis(1_500)).await;
    };
    join(slow_leader(), Box::pin(flood(cluster, &device, 100))).await;
    assert!(flow.unheard().is_empty(), "{:?}", flow.unheard());

    let fits = |_: &Device| true;
    join(slow_leader(), cluster.claimed_credentials(&device, &fits)).await.1.expect("an answer");
    assert!(flow.unheard_in(home).iter().eq([&Some(FamilyHash::of(&device))]));
    sleep(Duration::from_secs(10)).await;
    assert!(flow.unheard().is_empty());
    assert_eq!(join(slow_leader(), cluster.claimed_hint(token)).await.1, Ok(Some(device.clone())));
    assert!(flow.unheard_in(home).iter().eq([&Some(FamilyHash::of(&device))]));
}

#[tokio::test(start_paused = true)]
async fn an_unchecked_login_counts_while_the_leader_answers_no_round() {
    let nodes = start_in_memory(5).await;
    let (cluster, (device, _)) = (&nodes[0].cluster, held_elsewhere(&nodes[0]).await);
    let (home, flow) = (shard(cluster, &device), &cluster.shared.flow_control);
    let (rounds, wait, fits) = (cluster.rounds(home), Duration::from_secs(3), |_: &Device| true);
    let _stalled = rounds.in_flight.lock().await;
    assert!(timeout(wait, cluster.claimed_credentials(&device, &fits)).await.is_err());
    assert!(flow.unheard_in(home).iter().eq([&Some(FamilyHash::of(&device))]));
    assert!(timeout(wait, cluster.device_with_token(token_in(home, 7))).await.is_err());
    assert!(flow.unheard_in(home).contains(&None));
    assert!(flow.is_overloaded());
}

#[tokio::test(start_paused = true)]
async fn a_login_that_an_overloaded_node_turns_away_without_contact_counts() {
    let nodes = start_in_memory(5).await;
    let (cluster, (device, _)) = (&nodes[0].cluster, held_elsewhere(&nodes[0]).await);
    let (home, flow) = (shard(cluster, &device), &cluster.shared.flow_control);
    nodes[0].switch.set_silent(true);
    until("the node is cut off", async || cluster.shared.router.is_cut_off(home)).await;
    flow.note_overload();
    let fits = |_: &Device| true;
    assert!(cluster.claimed_credentials(&device, &fits).await.is_err());
    assert!(flow.unheard_in(home).iter().eq([&Some(FamilyHash::of(&device))]));
}

#[tokio::test(start_paused = true)]
async fn a_message_in_flight_outlasts_its_deadline_while_its_group_commits() {
    let clock = paused_clock();
    let (_pipes, nodes) = start_whole(1, |config| config.clock = Arc::clone(&clock)).await;
    let (cluster, request) = (&nodes[0].cluster, Request::Change(Bytes::new()));
    let ask = async |takes_s: u64| {
        let here = move || async move {
            sleep(Duration::from_secs(takes_s)).await;
            Err::<Done, _>(Failure::NotInitialized)
        };
        let (to, deadline) = (address(ShardId::FIRST), Instant::now() + Duration::from_secs(10));
        let on_held: &(dyn Fn() + Sync) = &|| {};
        cluster.shared.router.ask_leader(to, &request, deadline, Some(on_held), here).await.err()
    };
    assert_eq!(ask(120).await, Some(Error::Timeout), "the log stands still");
    watch_silence(cluster).await;
    assert_eq!(ask(120).await, Some(Error::NotInitialized), "the leader's answer arrives");
    assert_eq!(ask(600).await, Some(Error::Timeout), "the wait has a limit");
}

#[tokio::test(start_paused = true)]
async fn a_node_without_a_replica_reports_a_slow_message_while_it_is_in_flight() {
    let (_pipes, nodes) = start_whole(3, |_| {}).await;
    let (router, leader) = (&nodes[0].cluster.shared.router, nodes[1].cluster.shared.config.node);
    let (began, first_hold) = (Instant::now(), std::sync::OnceLock::new());
    let on_held: &(dyn Fn() + Sync) = &|| {
        first_hold.get_or_init(|| began.elapsed());
    };
    let (to, request) = (address(ShardId::FIRST), Request::Change(Bytes::new()));
    let deadline = began + Duration::from_secs(10);
    let error = router.give_up(to, &request, None, Target::Node(leader), deadline, Some(on_held));
    assert_eq!(error.await, Error::Timeout);
    assert!(first_hold.get().is_some_and(|after| *after < Duration::from_secs(3)));
    assert!(began.elapsed() < Duration::from_secs(11), "the deadline stays");
}

#[tokio::test(start_paused = true)]
async fn a_lasting_overload_raises_an_alarm_of_the_hub() {
    let (_pipes, nodes) =
        start_whole(1, |config| config.alarm_delay = Some(Duration::from_secs(8))).await;
    let (cluster, own) = (&nodes[0].cluster, hub::id());
    for _ in 0..16 {
        cluster.shared.flow_control.note_overload();
        sleep(Duration::from_secs(5)).await;
    }
    let raised = alarms(&*cluster.shared.storage, shard(cluster, &own), &own).expect("readable");
    assert!(raised.contains_key("node-overloaded:1"), "{raised:?}");
}
