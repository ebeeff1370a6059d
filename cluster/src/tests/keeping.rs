//! Data goes only by a decision: a default age waits for routes, and a hub without a backup says so.

use drover_core::alarm::hub;
use drover_core::audit::{Actor, ActorKind, Protocol};
use drover_core::definitions::Kind;
use drover_core::documents::{members, text};
use drover_core::json::parse_object;
use drover_core::shard_operations::SavePosition;

use super::clock::{Clocks, NOTICED};
use super::*;
use crate::hub::audit::acting;
use crate::storage::records::{audit, consumers, rules, state};

const AGE: Duration = Duration::from_secs(20);

/// A hub with a short age, and routes that send nothing.
async fn aging(waits: bool, routes: &[&str]) -> Vec<Node> {
    let (clocks, age_ms) = (Clocks::new(1), AGE.as_millis() as u64);
    let nodes = start_in_memory_with(1, |config| {
        clocks.give(config);
        config.limits.retention_interval = Duration::from_secs(1);
        (config.retention.age_ms_max, config.audit.age_ms_max) = (Some(age_ms), age_ms);
        config.retention.bytes_max = Some(100_000);
        (config.age_waits_for_routes, config.audit_age_waits_for_routes) = (waits, waits);
    })
    .await;
    for (place, document) in routes.iter().enumerate() {
        let (name, route) = (format!("r{place}"), parse_object(document.as_bytes()).expect("JSON"));
        nodes[0].cluster.define(Kind::Route, &name, Condition::Any, route).await.expect("a route");
    }
    nodes
}

#[tokio::test(start_paused = true)]
async fn only_a_default_age_waits_and_only_for_enabled_routes_of_its_log() {
    let erp = r#"{"url":"https://erp.example"}"#;
    let siem = r#"{"url":"https://siem.example","source":"audit"}"#;
    let pager = r#"{"url":"https://pager.example","source":"alarms"}"#;
    let disabled = r#"{"url":"https://erp.example","enabled":false}"#;
    for (waits, routes, expected) in [
        (true, [erp, disabled], (true, false)),
        (true, [pager, disabled], (true, false)),
        (true, [siem, disabled], (false, true)),
        (false, [erp, siem], (false, false)),
    ] {
        let nodes = Box::pin(aging(waits, &routes)).await;
        let (cluster, pump) = (&nodes[0].cluster, id("pump"));
        let actor = Actor::new(ActorKind::Policy, "erp", "10.0.0.7", Protocol::Grpc);
        acting(actor, create(cluster, &pump)).await;
        // Time is paused.
        sleep(3 * AGE).await;
        let (store, shard) = (&*cluster.shared.storage, shard(cluster, &pump));
        let has_event = state::stream(store, shard).expect("readable").first == Offset::default();
        let (records, _) = audit::in_order(store, shard, 0, 100).expect("readable");
        let has_record = records.iter().any(|it| it.record.action == "device.create");
        assert_eq!((has_event, has_record), expected, "{routes:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_age_deletes_what_a_route_has_sent_and_the_size_overtakes_it_with_a_gap() {
    let nodes = Box::pin(aging(true, &[])).await;
    let (cluster, pump) = (&nodes[0].cluster, id("pump"));
    let route = members([("url", text("https://erp.example"))]);
    let route = cluster.define(Kind::Route, "erp", Condition::Any, route).await.expect("a route");
    create(cluster, &pump).await;
    let ((session, _queue), shard) = (open(cluster, &pump).await, shard(cluster, &pump));
    let first = || state::stream(&*cluster.shared.storage, shard).expect("readable").first;
    sleep(AGE).await;
    let unsent = session.append(vec![message("unsent")]).await.expect("stored");
    let save = SavePosition { consumer: consumers::cursor(&route), next: Some(unsent) };
    cluster.ask_shard(shard, save).await.expect("saved");
    sleep(3 * AGE).await;
    assert_eq!(first(), unsent);

    for _ in 0..20 {
        session.append(vec![message(&"x".repeat(1_000)); 10]).await.expect("stored");
    }
    until("the size limit", async || first() > unsent).await;
    let losses = cluster.losses().await.expect("a list");
    assert!(losses.iter().any(|(it, loss)| it.name == "erp" && loss.missed > 0), "{losses:?}");
}

#[tokio::test(start_paused = true)]
async fn a_hub_with_data_raises_an_alarm_after_a_day_until_it_has_a_backup() {
    let clocks = Clocks::new(1);
    let nodes = start_in_memory_with(1, |config| {
        clocks.give(config);
        (config.alarm_delay, config.expects_backups) = (Some(Duration::from_secs(4)), true);
    })
    .await;
    let (cluster, own) = (&nodes[0].cluster, hub::id());
    create(cluster, &id("pump")).await;
    let is_active = || {
        let all = rules::alarms(&*cluster.shared.storage, shard(cluster, &own), &own);
        all.expect("readable").get("backup-none:hub").is_some_and(|it| it.is_active)
    };
    for (hours, expected) in [(23, false), (25, true)] {
        clocks.set_all(hours * 3_600_000);
        sleep(2 * NOTICED).await;
        assert_eq!(is_active(), expected, "after {hours} hours");
    }
    let actor = Actor::new(ActorKind::Policy, "cron", "10.0.0.7", Protocol::Grpc);
    acting(actor, async { cluster.record_secret_read("backup", "*") }).await;
    until("the alarm clears", async || !is_active()).await;
}
