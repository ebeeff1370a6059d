//! The former tags of devices: what routes and scopes make of them, and how long they stay.

use drover_core::definitions::{ABSENT, Kind};
use drover_core::ids::{CommandSequence, GroupId, LogTime};
use drover_core::json::parse_object;
use drover_core::operations::{Delete, ForgetDeletions, ForgetTags};

use super::commands::command;
use super::history::{paused_clock, sealing_soon, sealing_with, send, until_sealed};
use super::history_cutoff::{customer, scope_b, sums};
use super::*;
use crate::features::event_hubs::BuiltInEndpoint;
use crate::features::undelete::api::IfTaken;
use crate::features::undelete::former_tags::is_expired;
use crate::storage::records::tag_history;

async fn define(cluster: &Cluster, kind: Kind, name: &str, document: &str) {
    let document = parse_object(document.as_bytes()).expect("it is JSON");
    cluster.define(kind, name, ABSENT, document).await.expect("defined");
}

/// Returns a time shortly before the change.
async fn give(cluster: &Cluster, device: &DeviceId, name: &str) -> LogTime {
    sleep(Duration::from_millis(50)).await;
    let before = cluster.now();
    sleep(Duration::from_millis(50)).await;
    cluster.ask(device, UpdateTwin::merge(Some(customer(name)), None)).await.expect("tagged");
    sleep(Duration::from_millis(50)).await;
    before
}

async fn measure(cluster: &Cluster, device: &DeviceId, t: u32) {
    send(cluster, device, &[format!(r#"{{"t":{t}}}"#)]).await;
}

async fn delete(cluster: &Cluster, device: &DeviceId) {
    cluster.ask(device, Delete::new(Condition::Any)).await.expect("deleted");
}

/// The customer that the Event Hubs endpoint adds to each message of an id.
async fn enriched(cluster: &Cluster, device: &DeviceId) -> Vec<String> {
    let endpoint = BuiltInEndpoint::new(cluster.clone(), "hub");
    let (mut from, mut all) = (Offset::default(), Vec::new());
    loop {
        let read = endpoint.read(shard(cluster, device), "app", from, 1 << 20, 0);
        let page = Box::pin(read).await.expect("a page");
        for event in page.events.iter().filter(|it| it.stored.device == *device) {
            let added = event.content().expect("a message").application.pop();
            all.extend(added.and_then(|(_, value)| value));
        }
        if page.next <= from {
            return all;
        }
        from = page.next;
    }
}

/// The sum of the readings that the customer `b` sees, on which all views agree.
async fn seen_by_b(cluster: &Cluster, device: &DeviceId) -> String {
    let sums = sums(&cluster.within(Some(&scope_b())), device).await.map(|sum| sum.to_string());
    assert!(sums.iter().all(|sum| *sum == sums[0]), "{sums:?}");
    sums[0].clone()
}

async fn commands_of_b(cluster: &Cluster, device: &DeviceId) -> usize {
    let scoped = cluster.within(Some(&scope_b()));
    scoped
        .commands(device, CommandSequence::default(), 9, false)
        .await
        .expect("a page")
        .commands
        .len()
}

#[tokio::test(start_paused = true)]
async fn former_tags_outlast_a_split_a_failover_and_a_restore_and_end_with_an_erasure() {
    let clock = paused_clock();
    let configure = |config: &mut Config| {
        config.clock = Arc::clone(&clock);
        config.limits.retention_interval = Duration::from_millis(500);
        (config.sealing.after_ms, config.sealing.span_ms) = (1_000, 1_000);
    };
    let (_pipes, mut nodes) = start_whole(3, configure).await;
    let cluster = &nodes[0].cluster.clone();
    let in_last = |stem: &str| {
        let mut all = (0..100).map(|serial| id(&format!("{stem}-{serial}")));
        all.find(|it| shard(cluster, it).number() == SHARDS - 1).expect("one in four is")
    };
    let (truck, van) = (in_last("truck"), in_last("van"));
    let home = shard(cluster, &truck);
    let route = r#"{"url":"builtin://events","start":"beginning","enrich":{"of":"tags.customer"}}"#;
    define(cluster, Kind::Route, "events", route).await;
    for device in [&truck, &van] {
        create(cluster, device).await;
        give(cluster, device, "a").await;
        measure(cluster, device, 1_000).await;
    }
    cluster.send_command(&truck, command("former")).await.expect("queued");
    delete(cluster, &van).await;
    cluster.ask(&van, ForgetDeletions::ALL).await.expect("forgotten");
    create(cluster, &van).await;
    for device in [&truck, &van] {
        give(cluster, device, "b").await;
        measure(cluster, device, 1).await;
    }
    let check = async |cluster: &Cluster| {
        until("the shard has a leader", async || cluster.twin(&truck).await.is_ok()).await;
        for device in [&truck, &van] {
            assert_eq!(Box::pin(enriched(cluster, device)).await, ["a", "b"], "{device}");
            assert_eq!(Box::pin(seen_by_b(cluster, device)).await, "1", "{device}");
        }
        assert_eq!(commands_of_b(cluster, &truck).await, 0);
    };
    Box::pin(check(cluster)).await;
    until_sealed(&nodes, home).await;
    until("the split has ended", async || cluster.split_group(home).await.is_ok()).await;
    Box::pin(check(cluster)).await;

    let leader = |nodes: &[Node], group: GroupId| {
        nodes.iter().position(|node| node.cluster.shared.groups.led(group).is_some())
    };
    let last = GroupId::Shard(home);
    until("the group has a leader", async || leader(&nodes, last).is_some()).await;
    let former = nodes.remove(leader(&nodes, last).expect("it was waited for"));
    former.cluster.stop(5_000).await;
    for group in [GroupId::Meta, GroupId::Shard(ShardId::FIRST), last] {
        until("the group has a new leader", async || leader(&nodes, group).is_some()).await;
    }
    Box::pin(check(&nodes[0].cluster)).await;

    let restoring = feature_state::restored_from(&nodes, Duration::from_secs(1), configure);
    let node = Box::pin(restoring).await;
    let cluster = &node.cluster;
    feature_state::resume(cluster).await;
    Box::pin(check(cluster)).await;

    for device in [&truck, &van] {
        Box::pin(cluster.erase(device)).await.expect("erased");
    }
    let left = tag_history::page(&*cluster.shared.storage, home, None).expect("readable");
    assert!(matches!(&left[..], [only] if only.device == truck), "{left:?}");
    assert!(!format!("{left:?}").contains(r#""a""#), "{left:?}");
    assert_eq!(commands_of_b(cluster, &truck).await, 0);
}

#[tokio::test(start_paused = true)]
async fn a_moved_gateway_hides_the_past_of_its_children_until_the_move_is_dated_back() {
    let nodes = sealing_soon(1, None).await;
    let (cluster, truck) = (&nodes[0].cluster, id("truck"));
    let [door, gone] = ["door", "gone"].map(|name| truck.child(name).expect("a legal name"));
    let probe = truck.module(&"probe".parse().expect("a legal id"));
    for device in [&truck, &door, &gone, &probe] {
        create(cluster, device).await;
    }
    give(cluster, &truck, "a").await;
    delete(cluster, &gone).await;
    let import = async |t: u32| {
        for device in [&truck, &door, &probe] {
            let given = vec![(cluster.now(), format!(r#"{{"t":{t}}}"#))];
            cluster.import_readings(device, given).await.expect("imported");
        }
    };
    import(1_000).await;
    let handed_over = give(cluster, &truck, "a").await;
    import(10).await;
    give(cluster, &truck, "b").await;
    import(1).await;
    cluster.ask(&truck, UpdateTwin::merge(Some(object("floor", 1)), None)).await.expect("tagged");
    cluster.ask(&truck, UpdateTwin::merge(Some(object("floor", 2)), None)).await.expect("tagged");
    let (scoped, again) =
        (cluster.within(Some(&scope_b())), UpdateTwin::merge(Some(customer("b")), None));
    assert!(Box::pin(scoped.patch_since(&truck, again.clone(), LogTime::new(1))).await.is_err());
    assert!(Box::pin(scoped.undelete_device(&gone, None, IfTaken::Refuse)).await.is_err());
    for expected in ["1", "11"] {
        for device in [&truck, &door, &probe] {
            assert_eq!(Box::pin(seen_by_b(cluster, device)).await, expected, "{device}");
        }
        Box::pin(cluster.patch_since(&truck, again.clone(), handed_over))
            .await
            .expect("dated back");
    }
}

#[tokio::test(start_paused = true)]
async fn a_shared_rule_tells_the_next_customer_no_value_of_the_former_one() {
    let nodes = sealing_soon(1, None).await;
    let (cluster, truck) = (&nodes[0].cluster, id("truck"));
    define(cluster, Kind::User, "ben", r#"{"role":"engineer","scope":"tags.customer = 'b'"}"#)
        .await;
    define(cluster, Kind::Rule, "warm", r#"{"when":"t > 8","text":"It is {t}","shared":true}"#)
        .await;
    create(cluster, &truck).await;
    give(cluster, &truck, "a").await;
    let texts = async |caller: &Cluster| -> Vec<String> {
        let all = caller.alarms_of(&truck).await.expect("alarms").alarms;
        all.into_iter().map(|(_, alarm)| alarm.text).collect()
    };
    until("the rule raises its alarm", async || {
        measure(cluster, &truck, 77).await;
        texts(cluster).await == ["It is 77"]
    })
    .await;
    give(cluster, &truck, "b").await;
    assert_eq!(texts(&cluster.within(Some(&scope_b()))).await, ["warm"]);
    assert_eq!(texts(cluster).await, ["It is 77"]);
}

#[tokio::test(start_paused = true)]
async fn the_tags_of_a_deleted_device_stay_as_long_as_its_messages_and_rollups() {
    let nodes = sealing_with(1, |config| config.retention.age_ms_max = Some(5_000)).await;
    let (cluster, meter, idle) = (&nodes[0].cluster, id("meter"), id("idle"));
    let store = &*cluster.shared.storage;
    let kept = |device: &DeviceId| {
        tag_history::of_id(store, shard(cluster, device), device).expect("readable")
    };
    let expires =
        |device: &DeviceId| is_expired(store, shard(cluster, device), &kept(device)[0]) == Ok(true);
    for device in [&meter, &idle] {
        create(cluster, device).await;
    }
    measure(cluster, &meter, 1).await;
    for device in [&meter, &idle] {
        delete(cluster, device).await;
        cluster.ask(device, ForgetDeletions::ALL).await.expect("forgotten");
        assert!(!expires(device));
    }
    for device in [&meter, &idle] {
        let emptied = async || {
            cluster.stream_state(shard(cluster, device)).await.is_ok_and(|it| it.first == it.next)
        };
        until("retention deletes the events", emptied).await;
    }
    assert_eq!([expires(&meter), expires(&idle)], [false, true]);
    cluster.ask(&idle, ForgetTags(kept(&idle)[0].generation)).await.expect("forgotten");
    assert_eq!(kept(&idle), []);
}
