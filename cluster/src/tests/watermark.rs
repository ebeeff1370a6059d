//! The hub's lag is not the silence of devices, and hides a silent one only for a bounded time (P12).

use std::future::{pending, ready};
use std::ops::Range;

use drover_core::alarm::hub;
use drover_core::definitions::Kind;
use drover_core::documents::{members, text};
use drover_core::ids::{FamilyHash, LogTime};
use drover_core::json::parse_object;
use futures::FutureExt as _;
use futures::future::join_all;

use super::history::{paused_clock, send};
use super::overload::take_all_turns;
use super::*;
use crate::reads::streams::GetOutages;
use crate::storage::records::rules::alarms;
use crate::storage::records::state;
use crate::wire::message::Content;

const SAMPLE: &str = r#"{"n":1}"#;

fn rule() -> Object {
    members([("when", text("missing(n, '30s')")), ("alarm", text("medium"))])
}

/// Nodes with one group and [`rule`].
async fn watching(count: u32) -> (Pipes, Vec<Node>) {
    let clock = paused_clock();
    let (pipes, nodes) = start_whole(count, |config| config.clock = Arc::clone(&clock)).await;
    let defining = nodes[0].cluster.define(Kind::Rule, "silent", Condition::Any, rule());
    defining.await.expect("a rule");
    (pipes, nodes)
}

fn shards(cluster: &Cluster) -> Vec<ShardId> {
    cluster.shard_count().expect("a cluster").shards().collect()
}

/// Creates a device in each of the first shards, and sends a sample of each.
async fn fleet(cluster: &Cluster, name: &str, count: usize) -> Vec<DeviceId> {
    let mut devices = Vec::new();
    for home in shards(cluster).into_iter().take(count) {
        let mut ids = (0..100).map(|number| id(&format!("{name}-{number}")));
        let device = ids.find(|it| shard(cluster, it) == home).expect("one in four is");
        create(cluster, &device).await;
        send(cluster, &device, &[SAMPLE.to_owned()]).await;
        devices.push(device);
    }
    devices
}

async fn send_for(cluster: &Cluster, device: &DeviceId, seconds: u64) {
    for _ in 0..seconds / 20 {
        send(cluster, device, &[SAMPLE.to_owned()]).await;
        sleep(Duration::from_secs(20)).await;
    }
}

fn raised(cluster: &Cluster, device: &DeviceId) -> Option<LogTime> {
    let all = alarms(&*cluster.shared.storage, shard(cluster, device), device).expect("readable");
    all.get("silent").map(|alarm| alarm.raised)
}

/// Checks that these devices have their alarms at the deadlines that the outages give, and that a back-test finds just these.
/// Their last samples were stored in the period `sent`. Returns how long each alarm took, in seconds.
async fn found_after(cluster: &Cluster, stopped: &[DeviceId], sent: Range<LogTime>) -> Vec<u64> {
    let tested = Box::pin(cluster.backtest(&rule(), sent.start)).await.expect("tested").alarms;
    assert_eq!(tested.len(), stopped.len(), "{tested:?}");
    let mut took_s = Vec::new();
    for device in stopped {
        let outages = cluster.read(shard(cluster, device), GetOutages).await.expect("readable");
        let due = |since| outages.of(FamilyHash::of(device)).silence_deadline(since, 30_000);
        // A live alarm has the time of its commit.
        let in_time = due(sent.start)..due(sent.end).plus_ms(1_000);
        let in_test = tested.iter().find(|alarm| alarm.device == *device).map(|it| it.raised);
        for at in [raised(cluster, device), in_test] {
            assert!(at.is_some_and(|at| in_time.contains(&at)), "{device}, {at:?}: {outages:?}");
        }
        took_s.push(in_time.start.since_ms(sent.start) / 1_000);
    }
    took_s
}

/// Tries to send or to reconnect while its node has no turn for a minute. Afterwards it keeps sending.
async fn wait_for_a_minute(cluster: &Cluster, device: &DeviceId, reconnects: bool) {
    let (session, _queue) = open(cluster, device).await;
    let sample = Content { body: SAMPLE.into(), ..Content::default() }.encode();
    let turns = take_all_turns(cluster, device);
    let trying = async {
        loop {
            let has_failed = if reconnects {
                cluster.credentials(device).await.is_err()
            } else {
                Box::pin(session.append(vec![sample.clone()])).await.is_err()
            };
            assert!(has_failed, "it has got a turn");
        }
    };
    timeout(Duration::from_mins(1), trying).await.expect_err("it keeps trying");
    assert_eq!(raised(cluster, device), None, "{device} is waiting");
    drop(turns);
    Box::pin(send_for(cluster, device, 60)).await;
}

#[tokio::test(start_paused = true)]
async fn a_device_that_waits_at_any_node_gets_no_alarm_and_a_stopped_one_gets_it_by_its_deadline() {
    let (_pipes, nodes) = watching(3).await;
    let (cluster, began) = (&nodes[0].cluster, nodes[0].cluster.now());
    let stopped = Box::pin(fleet(cluster, "stopped", 4)).await;
    let sent = began..cluster.now();
    let waiting = Box::pin(fleet(cluster, "waiting", 3)).await;

    let waits = (0..3).map(|n| Box::pin(wait_for_a_minute(&nodes[n].cluster, &waiting[n], n == 1)));
    join_all(waits).await;
    assert!(waiting.iter().all(|device| raised(cluster, device).is_none()));

    let took_s = Box::pin(found_after(cluster, &stopped, sent)).await;
    // The lag ends after 70 seconds, and the grace period is a whole timer.
    assert!(took_s[..3].iter().all(|it| (108..120).contains(it)), "{took_s:?}");
    assert_eq!(took_s[3], 40, "no node lags in the last shard");
}

#[tokio::test(start_paused = true)]
async fn a_flood_of_strangers_excuses_silence_for_a_quarter_of_an_hour() {
    Box::pin(excuses_a_quarter_of_an_hour(Cluster::note_shed_login)).await;
}

#[tokio::test(start_paused = true)]
async fn a_refused_certificate_excuses_silence_for_a_quarter_of_an_hour() {
    Box::pin(excuses_a_quarter_of_an_hour(|cluster| cluster.report_lockout(true))).await;
}

async fn excuses_a_quarter_of_an_hour(disturb: fn(&Cluster)) {
    let (_pipes, nodes) = watching(1).await;
    let (cluster, began) = (&nodes[0].cluster, nodes[0].cluster.now());
    let stopped = Box::pin(fleet(cluster, "stopped", 2)).await;
    let sent = began..cluster.now();
    let shed = Box::pin(fleet(cluster, "shed", 1)).await.remove(0);

    let strangers = async {
        for _ in 0..16 * 12 {
            disturb(cluster);
            sleep(Duration::from_secs(5)).await;
        }
    };
    let device = Box::pin(async {
        sleep(Duration::from_mins(14)).await;
        assert_eq!(raised(cluster, &shed), None);
        send_for(cluster, &shed, 120).await;
    });
    tokio::join!(strangers, device);
    assert_eq!(raised(cluster, &shed), None);
    let took_s = Box::pin(found_after(cluster, &stopped, sent)).await;
    assert!(took_s.iter().all(|it| (935..950).contains(it)), "{took_s:?}");
}

#[tokio::test(start_paused = true)]
async fn a_slow_lookup_of_a_login_at_any_node_is_an_outage_of_all_shards() {
    let (_pipes, nodes) = watching(3).await;
    let (cluster, stranger) = (&nodes[0].cluster, id("stranger"));
    let locked_out = || {
        let stream = |shard| state::stream(&*cluster.shared.storage, shard).expect("readable");
        shards(cluster).into_iter().filter(|it| stream(*it).outages().locked_out.is_some()).count()
    };
    for Node { cluster: slow, .. } in &nodes {
        let rounds = slow.rounds(shard(slow, &stranger));
        let _stalled = rounds.in_flight.lock().await;
        let looking = timeout(Duration::from_secs(3), slow.claimed_credentials(&stranger));
        looking.await.expect_err("it waits");
        until("all shards have an outage", async || locked_out() == SHARDS as usize).await;
        until("the outage ends", async || locked_out() == 0).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_back_end_counts_for_all_shards_if_its_topics_name_devices_and_a_rate_limit_for_none() {
    let (_pipes, nodes) = start_whole(1, |_| {}).await;
    let cluster = &nodes[0].cluster;
    let user = parse_object(br#"{"devicesInTopics":{"types":["generic"]}}"#).expect("it is JSON");
    cluster.define(Kind::MqttUser, "bridge", Condition::Any, user).await.expect("a user");
    let [bridge, dashboard] = ["bridge", "dashboard"].map(|user| DeviceId::client(user, "one"));
    let lagging = || cluster.shared.flow_control.lag().shards.len();
    for (sender, error, expected) in [
        (&bridge, Error::RateLimited, 0),
        (&dashboard, Error::Timeout, 1),
        (&bridge, Error::Timeout, SHARDS as usize),
    ] {
        let failing = || ready(Err::<(), Error>(error));
        cluster.with_permit(shard(cluster, sender), sender, failing).await.expect_err("it fails");
        assert_eq!(lagging(), expected, "{sender}");
    }
    until("the lag ends", async || lagging() == 0).await;
    for (sender, expected) in [(&dashboard, 0), (&bridge, SHARDS as usize)] {
        let waiting = cluster.excusing(sender, pending::<Result<(), Error>>().boxed());
        timeout(Duration::from_secs(3), waiting).await.expect_err("it waits");
        assert_eq!(lagging(), expected, "{sender}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_minute_of_either_cause_raises_an_alarm_of_the_hub() {
    let (_pipes, nodes) =
        start_whole(3, |config| config.alarm_delay = Some(Duration::from_secs(8))).await;
    let (cluster, own) = (&nodes[0].cluster, hub::id());
    for _ in 0..16 {
        nodes[0].cluster.note_lag(&id("pump"));
        nodes[1].cluster.note_shed_login();
        sleep(Duration::from_secs(5)).await;
    }
    let raised = alarms(&*cluster.shared.storage, shard(cluster, &own), &own).expect("readable");
    let found = [1, 2, 3].map(|node| raised.contains_key(&format!("node-overloaded:{node}")));
    assert_eq!(found, [true, true, false], "{raised:?}");
}
