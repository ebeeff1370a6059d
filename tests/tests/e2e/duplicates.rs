//! Tests samples that a device sends again.

use anyhow::Result;
use drover_base::clock::unix_ms;
use drover_chaos::http::metric;
use drover_tests::clients::Device;
use drover_tests::clients::broker::{self, Client};
use drover_tests::nodes::Nodes;
use drover_tests::{needs, until};
use serde_json::json;

use crate::archive::SEALED_SOON;
use crate::rules::run;

const SUMS: &str = "SELECT (SELECT sum(value) FROM readings WHERE name = 'litres'), \
    (SELECT sum(sum) FROM readings_hourly WHERE name = 'litres'), \
    (SELECT count(*) FROM messages WHERE body LIKE '%litres%')";

async fn ask(nodes: &Nodes, statement: &str) -> Result<String> {
    Ok(nodes.drover(0, &["sql", statement, "--csv"]).await?.lines().skip(1).collect())
}

#[needs("time")]
#[tokio::test]
async fn a_sample_that_is_sent_again_counts_once_and_both_messages_stay() -> Result<()> {
    let mut nodes = Nodes::start_with(1, &SEALED_SOON).await?;
    let key = nodes.admin(0)?.create_device("tap").await?;
    run(&nodes, 0, "rules put three --when count(litres,'1h')=3 --enable").await?;
    run(&nodes, 0, "rules put busy --when busy --enable").await?;
    let now_ms = unix_ms();
    let sample = |number: u64| json!({ "ts": now_ms - 10 + number, "litres": 5 });
    let mut tap = Device::connect(nodes.mqtt(0), "tap", &key).await?;
    let ready = async || {
        tap.send(r#"{"busy":true}"#).await.ok();
        run(&nodes, 0, "alarms list").await.unwrap_or_default().len()
    };
    until("the rules have begun", ready, |open| *open == 1).await;
    let overlap = json!([sample(2), sample(3)]);
    for body in [sample(1), sample(1), sample(2), sample(2), overlap, json!({ "busy": false })] {
        tap.send(&body.to_string()).await?;
    }
    assert_eq!(ask(&nodes, SUMS).await?, "15,15,5");
    let open = async || run(&nodes, 0, "alarms list").await.unwrap_or_default();
    until("the window has three values after the last message", open, |open| {
        open.len() == 1 && open[0]["rule"] == "three"
    })
    .await;

    let items: f64 = ask(&nodes, "SELECT max(stream_offset) + 1 FROM messages").await?.parse()?;
    let sealed = async || {
        metric(&nodes.get(0, "/metrics").await.ok()?, "drover_storage_sealed_messages_total")
    };
    until("all messages are in segments", sealed, |sealed| *sealed >= Some(items)).await;
    nodes.kill(0)?;
    nodes.restart(0)?;
    nodes.until_ready().await;
    let mut tap = Device::connect(nodes.mqtt(0), "tap", &key).await?;
    for number in 1..=4 {
        tap.send(&sample(number).to_string()).await?;
    }
    assert_eq!(ask(&nodes, SUMS).await?, "20,20,9");
    let chart = run(&nodes, 0, "readings tap litres --since 1h --every 10m").await?;
    assert_eq!(chart.iter().filter_map(|bucket| bucket["count"].as_u64()).sum::<u64>(), 4);
    Ok(())
}

#[tokio::test]
async fn a_sample_on_a_topic_with_a_name_keeps_its_time_and_counts_once() -> Result<()> {
    let nodes = Nodes::start(1).await?;
    let login = broker::create_device(&nodes, "tap", "generic").await?;
    let mut tap = Client::connect(nodes.mqtt(0), &login).await?;
    let sample = json!({ "ts": unix_ms() - 3_600_000, "litres": 5 }).to_string();
    for _ in 0..2 {
        tap.publish("tap/flow", sample.clone()).await?;
    }
    let earlier = "SELECT name, sum(value) FROM readings \
        WHERE time < now() - interval '30 minutes' GROUP BY name";
    assert_eq!(ask(&nodes, earlier).await?, "flow.litres,5");
    Ok(())
}
