//! Tests receivers that reject events: only those events are set aside, and an outage skips nothing (P6, P9).

use std::collections::BTreeSet;

use anyhow::Result;
use drover_chaos::receiver::Receiver;
use drover_tests::clients::Device;
use drover_tests::needs;
use drover_tests::nodes::Nodes;
use drover_tests::receivers::{Mosquitto, Postgres};
use drover_tests::until;
use serde_json::json;

/// Connects a device, and sends these texts, numbered from 0.
async fn send(nodes: &Nodes, texts: &[&str]) -> Result<Device> {
    let key = nodes.admin(0)?.create_device("pump").await?;
    let mut device = Device::connect(nodes.mqtt(0), "pump", &key).await?;
    for (number, text) in texts.iter().enumerate() {
        device.send(&json!({ "number": number, "text": text }).to_string()).await?;
    }
    Ok(device)
}

async fn put(nodes: &Nodes, to: &[String]) -> Result<String> {
    let mut arguments = vec!["routes", "put", "erp", "--from-beginning"];
    arguments.extend(to.iter().map(String::as_str));
    nodes.drover(0, &arguments).await
}

async fn webhook(nodes: &Nodes, judge: fn(&str) -> u16) -> Result<Receiver> {
    let receiver = Receiver::start([127, 0, 0, 1].into(), 0).await?;
    receiver.judge_by(judge);
    put(nodes, &["--to".to_owned(), receiver.url("events")]).await?;
    Ok(receiver)
}

/// Waits for this many different events, and returns their numbers in the order of arrival.
async fn arrived(receiver: &Receiver, count: usize) -> Vec<u64> {
    let numbers = async || {
        let (taken, mut seen) = (receiver.taken().into_iter(), BTreeSet::new());
        let numbers = taken.filter_map(|taken| taken.event["data"]["body"]["number"].as_u64());
        numbers.filter(|number| seen.insert(*number)).collect::<Vec<_>>()
    };
    until("the events to arrive", numbers, |numbers| numbers.len() >= count).await
}

async fn until_letters(nodes: &Nodes, node: usize, count: usize) -> String {
    let list = async || nodes.drover(node, &["routes", "dead-letters", "erp", "--json"]).await.ok();
    let is_complete =
        |list: &Option<String>| list.as_ref().is_some_and(|list| list.lines().count() == count);
    until("the dead letters", list, is_complete).await.unwrap_or_default()
}

#[tokio::test]
async fn rejected_events_are_listed_survive_a_restart_and_are_replayed() -> Result<()> {
    let mut nodes = Nodes::start(3).await?;
    // The run is longer than a batch, a round of probes and a page of the list.
    send(&nodes, &[&["bad"; 105][..], &["good", "worse", "good"]].concat()).await?;
    let strict =
        |body: &str| if body.contains("\"bad") || body.contains("worse") { 400 } else { 200 };
    let receiver = webhook(&nodes, strict).await?;
    assert_eq!(arrived(&receiver, 2).await, [105, 107]);
    for node in 0..3 {
        assert!(until_letters(&nodes, node, 106).await.contains("400 Bad Request"));
    }
    (0..3).try_for_each(|node| nodes.kill(node))?;
    (0..3).try_for_each(|node| nodes.restart(node))?;
    nodes.until_ready().await;
    let list = async || nodes.drover(0, &["routes", "list"]).await.unwrap_or_default();
    until("the list to count them", list, |list| list.contains("106 rejected")).await;
    receiver.judge_by(|body| if body.contains("worse") { 400 } else { 200 });
    nodes.drover(0, &["routes", "replay", "erp"]).await?;
    until_letters(&nodes, 0, 1).await;
    assert!(!arrived(&receiver, 107).await.contains(&106));
    Ok(())
}

#[needs("time")]
#[tokio::test]
async fn a_dead_letter_is_replayed_after_its_route_has_changed_its_source() -> Result<()> {
    let nodes = Nodes::start(1).await?;
    send(&nodes, &["bad", "good"]).await?;
    let receiver = webhook(&nodes, |body| if body.contains("\"bad") { 400 } else { 200 }).await?;
    until_letters(&nodes, 0, 1).await;
    let list = async || nodes.drover(0, &["routes", "list"]).await.unwrap_or_default();
    until("the good event to count", list, |list| list.contains(" healthy")).await;
    put(&nodes, &["--source", "alarms", "--to", &receiver.url("events")].map(str::to_owned))
        .await?;
    until("the route to begin again", list, |list| list.contains(" unknown")).await;
    receiver.judge_by(|_| 200);
    nodes.drover(0, &["routes", "replay", "erp"]).await?;
    assert_eq!(arrived(&receiver, 2).await, [1, 0]);
    until("the replay to count as a delivery", list, |list| list.contains(" healthy")).await;
    Ok(())
}

#[needs("time")]
#[tokio::test]
async fn a_receiver_that_rejects_everything_misses_nothing() -> Result<()> {
    let nodes = Nodes::start(1).await?;
    send(&nodes, &["bad", "good", "good", "good"]).await?;
    let receiver = webhook(&nodes, |_| 400).await?;
    until("several rounds", async || receiver.requests(), |requests| *requests >= 10).await;
    assert!(nodes.drover(0, &["routes", "list"]).await?.contains("unhealthy"));
    until_letters(&nodes, 0, 0).await;
    receiver.judge_by(|body| if body.contains("\"bad") { 400 } else { 200 });
    assert_eq!(arrived(&receiver, 3).await, [1, 2, 3]);
    until_letters(&nodes, 0, 1).await;
    Ok(())
}

#[needs("time")]
#[tokio::test]
async fn an_event_that_makes_the_receiver_fail_stops_no_other() -> Result<()> {
    let nodes = Nodes::start(1).await?;
    send(&nodes, &["bad", "good"]).await?;
    let receiver = webhook(&nodes, |body| if body.contains("\"bad") { 500 } else { 200 }).await?;
    assert_eq!(arrived(&receiver, 1).await, [1]);
    assert!(until_letters(&nodes, 0, 1).await.contains("500 Internal Server Error"));
    Ok(())
}

#[needs("time")]
#[tokio::test]
async fn other_devices_do_not_wait_until_each_rejected_event_was_tried() -> Result<()> {
    let nodes = Nodes::start(1).await?;
    send(&nodes, &["bad"; 300]).await?;
    let (neighbour, _) = crate::isolation::neighbour(&nodes, "pump").await?;
    let key = nodes.admin(0)?.create_device(&neighbour).await?;
    Device::connect(nodes.mqtt(0), &neighbour, &key).await?.send(r#"{"number":7}"#).await?;
    // The receiver never lets a route see the end of the rejected events.
    let judge = |body: &str| match (body.contains("\"bad"), body.contains(r#""number":250"#)) {
        (true, true) => 503,
        (true, false) => 400,
        (false, _) => 200,
    };
    assert_eq!(arrived(&webhook(&nodes, judge).await?, 1).await, [7]);
    Ok(())
}

#[tokio::test]
async fn enrichments_count_towards_the_size_of_a_batch() -> Result<()> {
    let nodes = Nodes::start(1).await?;
    let mut device = send(&nodes, &["a"; 40]).await?;
    device.subscribe_twin().await?;
    assert_eq!(device.report(&json!({ "a": vec!["x".repeat(3_000); 10] }).to_string()).await?, 204);
    let receiver = Receiver::start([127, 0, 0, 1].into(), 0).await?;
    receiver.judge_by(|body| if body.len() > 400_000 { 503 } else { 200 });
    let to = ["--to", &receiver.url("events"), "--enrich", "a=$twin.properties.reported.a"];
    put(&nodes, &to.map(str::to_owned)).await?;
    assert_eq!(arrived(&receiver, 40).await, (0..40).collect::<Vec<_>>());
    Ok(())
}

#[tokio::test]
async fn a_batch_that_is_too_large_is_split() -> Result<()> {
    let nodes = Nodes::start(1).await?;
    send(&nodes, &["x".repeat(30_000).as_str(); 12]).await?;
    let receiver = webhook(&nodes, |body| if body.len() > 100_000 { 413 } else { 200 }).await?;
    assert_eq!(arrived(&receiver, 12).await, (0..12).collect::<Vec<_>>());
    until_letters(&nodes, 0, 0).await;
    Ok(())
}

#[needs("mosquitto", "mosquitto_pub")]
#[tokio::test]
async fn a_message_that_is_too_large_for_a_broker_stops_no_other() -> Result<()> {
    let nodes = Nodes::start(1).await?;
    let broker = Mosquitto::start_with("message_size_limit 5000\nmax_packet_size 50000\n").await?;
    let mut reader = broker.subscribe("plant", "%p").await?;
    send(&nodes, &[&"x".repeat(200_000), &"x".repeat(10_000), "small"]).await?;
    put(&nodes, &broker.arguments("plant")).await?;
    reader.says(r#"{"number":2"#).await?;
    assert!(until_letters(&nodes, 0, 2).await.contains("too large for the broker"));
    Ok(())
}

#[needs("postgres", "psql")]
#[tokio::test]
async fn a_row_that_breaks_a_constraint_stops_no_other() -> Result<()> {
    let nodes = Nodes::start(1).await?;
    let database = Postgres::start().await?;
    let mut device = send(&nodes, &["good"]).await?;
    put(&nodes, &database.arguments("events")).await?;
    let rows = async || database.ask("SELECT count(*) FROM events").await.unwrap_or_default();
    until("the table", rows, |rows| *rows == ["1"]).await;
    database.ask("ALTER TABLE events ADD CHECK (body <> '13')").await?;
    device.send("13").await?;
    device.send("14").await?;
    until("the later row", rows, |rows| *rows == ["2"]).await;
    assert!(until_letters(&nodes, 0, 1).await.contains("check constraint"));
    Ok(())
}
