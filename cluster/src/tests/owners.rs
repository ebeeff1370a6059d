//! The rule of a scope reaches only the devices that the scope covers at that moment.

use drover_core::alarm::Handling;
use drover_core::definitions::{ABSENT, Kind, Scope};
use drover_core::ids::LogTime;
use drover_core::json::parse_object;
use drover_core::message::Source;

use super::history::paused_clock;
use super::*;
use crate::storage;
use crate::wire::message::Content;

fn json(text: &str) -> Object {
    parse_object(text.as_bytes()).expect("JSON")
}

fn scope(customer: u32) -> Scope {
    Scope::parse(&format!("tags.customer = {customer}")).expect("a legal scope")
}

async fn give(cluster: &Cluster, device: &DeviceId, customer: u32) {
    let tags = json(&format!(r#"{{"customer":{customer}}}"#));
    cluster.ask(device, UpdateTwin::merge(Some(tags), None)).await.expect("tagged");
}

/// Gives the first customer a user and a rule, and waits until that runs in the shard of `watched`. Returns the rule's name.
async fn define(cluster: &Cluster, members: &str, watched: &DeviceId) -> String {
    let owned = |text: &str| {
        let mut document = json(text);
        document.extend([scope(1).member()]);
        document
    };
    cluster
        .define(Kind::User, "ada", ABSENT, owned(r#"{"role":"engineer"}"#))
        .await
        .expect("a user");
    let (name, rule) = (scope(1).qualified("warm"), format!(r#"{{"when":"t > 8",{members}}}"#));
    let etag = cluster.define(Kind::Rule, &name, ABSENT, owned(&rule)).await.expect("a rule").etag;
    let saved = || storage::rules::saved(&*cluster.shared.storage, shard(cluster, watched));
    until("the rule runs", async || saved().expect("readable").rules.contains(&etag)).await;
    name
}

async fn send(cluster: &Cluster, device: &DeviceId, t: u32) {
    let (session, _queue) = open(cluster, device).await;
    let body = Bytes::from(format!(r#"{{"t":{t}}}"#));
    session.append(vec![Content { body, ..Content::default() }.encode()]).await.expect("stored");
}

async fn open_alarms(cluster: &Cluster, device: &DeviceId) -> Vec<String> {
    let all = cluster.alarms_of(device).await.expect("alarms").alarms.into_iter();
    all.filter(|(_, alarm)| alarm.is_open()).map(|(_, alarm)| alarm.rule).collect()
}

async fn is_on(cluster: &Cluster, device: &DeviceId) -> bool {
    let twin = cluster.twin(device).await.expect("a twin");
    twin.desired.properties.get("on") == Some(&Value::Bool(true))
}

#[tokio::test(start_paused = true)]
async fn a_scoped_rule_follows_its_devices_and_stops_without_an_owner() {
    let clock = paused_clock();
    let (_, nodes) = start_whole(1, |config| config.clock = Arc::clone(&clock)).await;
    let (cluster, truck) = (&nodes[0].cluster, id("truck"));
    let probe = truck.module(&"probe".parse().expect("a legal id"));
    // One runner decides on both, in the order of their messages.
    let mut others = (0..999).map(|number| id(&format!("truck-{number}")));
    let other = others.find(|it| shard(cluster, it) == shard(cluster, &truck)).expect("a truck");
    for device in [&truck, &probe, &other] {
        create(cluster, device).await;
    }
    give(cluster, &truck, 1).await;
    give(cluster, &other, 2).await;
    let rule = define(cluster, r#""text":"secret""#, &truck).await;
    send(cluster, &other, 9).await;
    send(cluster, &probe, 9).await;
    until("the module's alarm", async || !open_alarms(cluster, &probe).await.is_empty()).await;
    assert!(open_alarms(cluster, &other).await.is_empty());
    let (draft, second) = (json(r#"{"when":"t > 8"}"#), cluster.within(Some(&scope(2))));
    let test = Box::pin(second.backtest(&draft, LogTime::new(0))).await.expect("a test");
    assert_eq!((test.devices, &test.alarms[0].device), (1, &other));

    give(cluster, &truck, 2).await;
    until("the module follows", async || open_alarms(cluster, &probe).await.is_empty()).await;
    assert!(second.alarms_of(&probe).await.expect("alarms").alarms.is_empty());
    let comment = Handling::Comment { text: "mine".to_owned() };
    second.handle_alarm(&probe, &rule, "bob", comment).await.expect_err("another scope's");
    let ever = LogTime::new(0)..LogTime::new(u64::MAX);
    let log = second.history(&probe, ever, None, 100, Sources::of(Source::Alarms)).await;
    for item in log.expect("a log") {
        let stored = String::from_utf8_lossy(&item.message.0);
        assert!(!stored.contains("secret") && !stored.contains("warm"), "{stored}");
    }

    give(cluster, &truck, 1).await;
    send(cluster, &truck, 9).await;
    until("the truck's alarm", async || !open_alarms(cluster, &truck).await.is_empty()).await;
    cluster.delete_definition(Kind::User, "ada", Condition::Any).await.expect("deleted");
    until("the rule stops", async || open_alarms(cluster, &truck).await.is_empty()).await;
}

#[tokio::test(start_paused = true)]
async fn a_target_that_has_left_the_scope_counts_as_missing() {
    let clock = paused_clock();
    let (_, nodes) = start_whole(1, |config| config.clock = Arc::clone(&clock)).await;
    let (cluster, truck, fan) = (&nodes[0].cluster, id("truck"), id("fan"));
    for device in [&truck, &fan] {
        create(cluster, device).await;
        give(cluster, device, 1).await;
    }
    let actions = r#""to":"fan","desired":{"on":true},"onClear":{"desired":{"on":false}}"#;
    let rule = define(cluster, actions, &truck).await;
    send(cluster, &truck, 9).await;
    until("the action", async || is_on(cluster, &fan).await).await;

    give(cluster, &fan, 2).await;
    send(cluster, &truck, 1).await;
    let failure = format!("{rule}:@action");
    until("the failure", async || open_alarms(cluster, &truck).await.contains(&failure)).await;
    assert!(is_on(cluster, &fan).await && open_alarms(cluster, &fan).await.is_empty());
    let controls = cluster.device(&fan).await.expect("a device").controls;
    assert!(controls.iter().flatten().all(|control| control.holders.is_empty()));
}
