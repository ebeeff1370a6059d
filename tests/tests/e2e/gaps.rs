//! Tests that retention overtakes no reader silently (P13).

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use anyhow::Result;
use drover_chaos::http::metric;
use drover_chaos::receiver::Receiver;
use drover_tests::clients::broker::{create_device, create_user};
use drover_tests::nodes::{Layout, Nodes};
use drover_tests::{needs, until};
use serde_json::{Value, json};

use crate::broker_sessions::connect;
use crate::health::{ALARMS, until_alarm};
use crate::rules::run;

/// The missed messages of each listed reader.
pub(crate) async fn gaps(nodes: &Nodes) -> BTreeMap<String, u64> {
    let row = |it: Value| {
        Some((format!("{} {}", it["kind"].as_str()?, it["name"].as_str()?), it["missed"].as_u64()?))
    };
    run(nodes, 0, "messages gaps").await.into_iter().flatten().filter_map(row).collect()
}

#[needs("time")]
#[tokio::test]
async fn readers_are_warned_of_retention_and_their_gaps_are_counted_durably() -> Result<()> {
    let layout = Layout { shards: 1, groups: 1 };
    let mut nodes = Nodes::start_in(1, layout, &[("retention.bytes", "2MiB")]).await?;
    let mut meter = connect(&nodes, 0, &create_device(&nodes, "meter", "generic").await?).await;
    let user =
        create_user(&nodes, "app", json!({"subscribe": ["#"]})).await?.id("one").persistent();
    let mut session = connect(&nodes, 0, &user).await;
    session.subscribe_all(&[("meter/n", 1), ("$share/g/meter/n", 1)], &[]).await?;
    session.disconnect().await?;
    // No message waits for this session, so it is never listed.
    let idle =
        create_user(&nodes, "idle", json!({"subscribe": ["#"]})).await?.id("two").persistent();
    let mut session = connect(&nodes, 0, &idle).await;
    session
        .subscribe_all(&[("meter/n", 0), ("+/other", 1), ("$share/g/meter/other", 1)], &[])
        .await?;
    session.disconnect().await?;
    let receiver = Receiver::start(Ipv4Addr::LOCALHOST.into(), 1).await?;
    run(&nodes, 0, &format!("routes put erp --to {}", receiver.url("events"))).await?;
    run(&nodes, 0, "messages read --group billing --commit").await?;

    let body = format!("\"{}\"", "x".repeat(16 * 1024));
    for _ in 0..40 {
        meter.publish("meter/n", &body).await?;
    }
    let readers = [
        "route erp",
        "consumer-group billing",
        "mqtt-session app one",
        "shared-subscription app $share/g/meter/n",
    ];
    let warned = BTreeMap::from(readers.map(|it| (it.to_owned(), 0)));
    until("the warnings", async || gaps(&nodes).await, |seen| *seen == warned).await;
    assert!(nodes.drover(0, &["routes", "list"]).await?.contains("retention"));
    let name = r#"drover_consumers_backlog_messages{route="erp"}"#;
    let backlog = async || metric(&nodes.get(0, "/metrics").await.ok()?, name);
    until("the backlog's metric", backlog, |seen| *seen == Some(40.0)).await;

    // A disabled route keeps no batch in memory.
    run(&nodes, 0, "routes disable erp").await?;
    for _ in 40..200 {
        meter.publish("meter/n", &body).await?;
    }
    // A message is stored raw and decoded, so 64 fill the shard.
    until("retention", async || gaps(&nodes).await, |it| it.get("route erp") == Some(&136)).await;
    receiver.refuse_one_of(0);
    run(&nodes, 0, "routes enable erp").await?;
    until("the rest", async || receiver.taken().len(), |count| *count == 64).await;
    run(&nodes, 0, "messages read --group billing --commit").await?;
    let mut session = connect(&nodes, 0, &user).await;
    for _ in 0..2 * 64 {
        session.receive().await?;
    }

    nodes.kill(0)?;
    nodes.restart(0)?;
    nodes.until_ready().await;
    assert_eq!(gaps(&nodes).await, BTreeMap::from(readers.map(|it| (it.to_owned(), 136))));
    let route = run(&nodes, 0, "routes get erp").await?.remove(0);
    assert_eq!((&route["state"], &route["shards"][0]["missed"]), (&json!("degraded"), &json!(136)));
    Ok(())
}

#[needs("time")]
#[tokio::test]
async fn an_unacknowledged_message_that_retention_deletes_raises_both_alarms() -> Result<()> {
    let layout = Layout { shards: 1, groups: 1 };
    let nodes = Nodes::start_in(1, layout, &[("retention.bytes", "2MiB"), ALARMS]).await?;
    let mut meter = connect(&nodes, 0, &create_device(&nodes, "meter", "generic").await?).await;
    let user =
        create_user(&nodes, "app", json!({"subscribe": ["#"]})).await?.id("one").persistent();
    let mut session = connect(&nodes, 0, &user).await;
    session.subscribe_all(&[("meter/door", 1), ("meter/n", 1)], &[]).await?;
    meter.publish("meter/door", "open").await?;
    session.receive_unacknowledged().await?;
    run(&nodes, 0, "messages read --group witness --commit").await?;

    // The session receives all later messages, so only its open delivery is overtaken.
    let body = format!("\"{}\"", "x".repeat(16 * 1024));
    for number in 1..=80 {
        meter.publish("meter/n", &body).await?;
        session.receive().await?;
        if number == 40 {
            until_alarm(&nodes, "reader-behind:mqtt-session", true).await;
        }
    }
    session.disconnect().await?;
    let has_cut = |all: &BTreeMap<String, u64>| all.get("consumer-group witness") > Some(&0);
    until("retention", async || gaps(&nodes).await, has_cut).await;
    let _session = connect(&nodes, 0, &user).await;
    until_alarm(&nodes, "reader-gap:mqtt-session", true).await;
    assert_eq!(gaps(&nodes).await["mqtt-session app one"], 1);
    Ok(())
}
