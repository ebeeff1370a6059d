//! Tests that a gateway's JSON counts with the memory that it takes (decision 85).

use anyhow::Result;
use drover_tests::clients::broker::{self, Client, Publish};
use drover_tests::https::Https;
use drover_tests::needs;
use drover_tests::nodes::Nodes;
use futures::future::try_join_all;

use super::{last_body, reported};

const ATTRIBUTES: &str = "v1/gateway/attributes";

fn array(item: &str, count: usize) -> String {
    format!("[{}]", vec![item; count].join(","))
}

/// Its 20 KB of text take 2.3 MB, which a twin can hold.
fn nested_patch() -> String {
    format!(r#"{{"a":{}}}"#, array(r#"{"":{"":{"":{"":{"":""}}}}}"#, 700))
}

fn for_children(count: usize, value: &str) -> String {
    let members: Vec<_> = (0..count).map(|number| format!(r#""c{number}":{value}"#)).collect();
    format!("{{{}}}", members.join(","))
}

/// Returns the status.
async fn post(nodes: &Nodes, topic: &str, body: &str) -> Result<u16> {
    post_as(nodes, "gw", topic, body).await
}

async fn post_as(nodes: &Nodes, gateway: &str, topic: &str, body: &str) -> Result<u16> {
    let mut https = Https::connect(nodes.https(0), &nodes.tls()?).await?;
    let login = broker::basic_header(gateway);
    Ok(https.ask(&format!("POST /ingest/{topic}"), &[&login], body.as_bytes()).await?.status)
}

#[needs("cores")]
#[tokio::test]
async fn concurrent_posts_of_nested_objects_take_bounded_memory() -> Result<()> {
    let nodes = Nodes::start(1).await?;
    let admin = nodes.admin(0)?;
    broker::create_device(&nodes, "gw", "thingsboard").await?;
    let before = nodes.peak_mib(0)?;

    let patch = nested_patch();
    let (over_budget, within_budget) = (for_children(51, &patch), for_children(8, &patch));
    for (body, status) in [(&over_budget, 413_u16), (&within_budget, 204)] {
        let statuses = try_join_all((0..24).map(|_| post(&nodes, ATTRIBUTES, body))).await?;
        assert_eq!(statuses, [status; 24]);
    }
    assert_eq!(reported(&admin, "gw~c7").await["a"].as_array().map(Vec::len), Some(700));
    let growth = nodes.peak_mib(0)?.saturating_sub(before);
    assert!(growth < 600, "the node has grown by {growth} MiB");

    let samples = array(r#"{"ts":1700000000000,"values":{"t":1}}"#, 3_300);
    assert_eq!(post(&nodes, "v1/gateway/telemetry", &for_children(8, &samples)).await?, 204);
    assert_eq!(last_body(&admin, "gw~c7").await?.as_array().map(Vec::len), Some(3_300));

    let other = broker::create_device(&nodes, "other", "thingsboard").await?;
    let mut client = Client::connect(nodes.mqtt(0), &other).await?;
    assert_eq!(client.send(Publish::new(ATTRIBUTES, &over_budget)).await?, 0x83);
    Ok(())
}

#[needs("cores")]
#[tokio::test]
async fn gateways_that_fill_the_pool_of_json_take_little_more_than_its_size() -> Result<()> {
    let (nodes, gateways) = (Nodes::start(1).await?, ["north", "east", "south", "west"]);
    for gateway in gateways {
        broker::create_device(&nodes, gateway, "thingsboard").await?;
    }
    let before = nodes.peak_mib(0)?;
    // Each body takes 45 MiB, and the pool has 192 MiB.
    let patch = nested_patch();
    let body = for_children(20, &patch);
    let posts = gateways.map(|gateway| post_as(&nodes, gateway, ATTRIBUTES, &body));
    assert_eq!(try_join_all(posts).await?, [204_u16; 4]);
    let growth = nodes.peak_mib(0)?.saturating_sub(before);
    assert!(growth < 450, "the node has grown by {growth} MiB");
    let stored = reported(&nodes.admin(0)?, "west~c19").await;
    assert_eq!(stored["a"].as_array().map(Vec::len), Some(700));
    Ok(())
}
