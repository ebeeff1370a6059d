//! Admission control: the priority of leader tasks, the queueing delay, and the waits of logins (decision 116).

use std::net::Ipv4Addr;

use drover_core::definitions::Kind;
use drover_core::documents::{members, text};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, duplex};
use tokio::runtime::{Builder, Handle};

use super::history::paused_clock;
use super::overload::{log_in, take_all_turns};
use super::*;
use crate::admission::{ConnectionLimiter, Holder, Limits, Load as _};
use crate::storage::records::rules::alarms;
use crate::storage::records::state;
use crate::wire::message::Content;

/// No thread runs its tasks. It is leaked, because the drop of a runtime would panic here.
fn stopped_runtime() -> Handle {
    Box::leak(Box::new(Builder::new_current_thread().build().expect("built"))).handle().clone()
}

#[tokio::test(start_paused = true)]
async fn a_resend_does_not_wait_for_the_leader_tasks() {
    let nodes = start_in_memory_with(1, |config| config.task_threads = Some(stopped_runtime()));
    let (Node { cluster, .. }, pump) = (nodes.await.remove(0), id("pump-7"));
    create(&cluster, &pump).await;
    let (session, _queue) = open(&cluster, &pump).await;
    let sample = format!(r#"{{"ts":{},"n":1}}"#, cluster.now().get());
    for _ in 0..2 {
        let sample = Content { body: sample.clone().into(), ..Content::default() }.encode();
        session.append(vec![sample]).await.expect("stored");
    }
}

#[tokio::test(start_paused = true)]
async fn heartbeats_continue_while_the_other_leader_tasks_get_no_time() {
    for is_starved in [false, true] {
        let nodes = start_in_memory_with(1, |config| {
            config.clock = paused_clock();
            config.task_threads = is_starved.then(stopped_runtime);
        });
        let (Node { cluster, .. }, pump) = (nodes.await.remove(0), id("pump-7"));
        create(&cluster, &pump).await;
        let rule = members([("when", text("missing(n, '30s')")), ("alarm", text("medium"))]);
        cluster.define(Kind::Rule, "silent", Condition::Any, rule).await.expect("a rule");
        sleep(Duration::from_mins(1)).await;

        let (storage, home) = (&*cluster.shared.storage, shard(&cluster, &pump));
        let raised = alarms(storage, home, &pump).expect("readable");
        assert_eq!(raised.contains_key("silent"), !is_starved);
        let heard = state::stream(storage, home).expect("readable").outages().heard;
        assert!(heard.is_some_and(|heard| cluster.now().since_ms(heard) < 3_000), "{heard:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_queueing_delay_is_the_wait_for_a_turn_at_a_group_with_a_leader() {
    let (_pipes, nodes) = start_whole(3, |it| it.limits.deadline = Duration::from_mins(5)).await;
    let (cluster, pump) = (&nodes[0].cluster, id("pump-7"));
    let _turns = take_all_turns(cluster, &pump);
    let mut waiting = Box::pin(cluster.credentials(&pump));
    assert!(timeout(Duration::from_millis(3_500), &mut waiting).await.is_err());
    assert_eq!(cluster.queue_delay().as_secs(), 3);
    for node in &nodes[1..] {
        node.cluster.stop(1_000).await;
    }
    until("the node knows that there is no leader", async || cluster.queue_delay().is_zero()).await;
}

#[tokio::test(start_paused = true)]
async fn the_wait_for_a_thread_is_a_queueing_delay_and_a_lag() {
    let nodes = start_in_memory_with(1, |config| config.device_threads = Some(stopped_runtime()));
    let Node { cluster, .. } = nodes.await.remove(0);
    until("it is noticed", async || cluster.queue_delay() > Duration::from_secs(3)).await;
    assert!(cluster.shared.flow_control.lag().delays_logins);
}

#[tokio::test(start_paused = true)]
async fn a_login_that_is_given_up_in_its_queue_costs_no_change_and_no_announcement() {
    let (Node { cluster, .. }, pump) = (start_in_memory(1).await.remove(0), id("pump-7"));
    create(&cluster, &pump).await;
    let turns = take_all_turns(&cluster, &pump);
    let login = timeout(Duration::from_secs(3), Box::pin(log_in(&cluster, &pump, None)));
    assert!(login.await.is_err());
    let home = shard(&cluster, &pump);
    assert!(!cluster.shared.sessions.take_overdue(home));

    let epoch = cluster.known_presence(home, &pump).epoch;
    drop(turns);
    assert_eq!(open(&cluster, &pump).await.0.epoch(), epoch.next());
}

#[tokio::test(start_paused = true)]
async fn while_requests_queue_a_consumer_is_read_and_a_producer_waits_as_a_lag() {
    let nodes = start_in_memory_with(1, |config| config.limits.deadline = Duration::from_mins(5));
    let (Node { cluster, .. }, pump) = (nodes.await.remove(0), id("pump-7"));
    let limits = Limits { unauthenticated: 8, authenticated: 64, authenticated_per_device: 2 };
    let port = ConnectionLimiter::new("test", limits).shedding(cluster.clone());
    let turns = take_all_turns(&cluster, &pump);
    let mut waiting = Box::pin(cluster.credentials(&pump));
    assert!(timeout(Duration::from_secs(1), &mut waiting).await.is_err());

    let (mut reads, user) = (Vec::new(), Holder::MqttUser("app".into()));
    let users = [(0, 0), (10, 20), (1, 0), (10, 11)].map(|counts| (user.clone(), counts));
    for (holder, (published, delivered)) in
        [(Holder::device(&pump), (0, 9))].into_iter().chain(users)
    {
        let permit = port.admit(Ipv4Addr::LOCALHOST.into()).expect("a permit");
        permit.prove(&holder).expect("room");
        permit.count_messages(published, delivered);
        let (client, socket) = duplex(8);
        let read = tokio::spawn(async move { permit.in_turn(socket).read_u8().await.ok() });
        reads.push((client, read));
    }
    sleep(Duration::from_secs(1)).await;
    for (client, _) in &mut reads {
        client.write_u8(7).await.expect("room");
    }
    sleep(Duration::from_secs(3)).await;
    let are_read: Vec<_> = reads.iter().map(|(_, read)| read.is_finished()).collect();
    assert_eq!(are_read, [false, true, true, false, false]);
    assert!(cluster.shared.flow_control.lag().delays_logins);
    drop((waiting, turns));
    for (_client, read) in reads {
        assert_eq!(read.await.ok(), Some(Some(7)));
    }
}
