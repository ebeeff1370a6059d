//! Tests old data, wrong clocks, local times and large batches.

use anyhow::Result;
use drover_base::clock::unix_s;
use drover_chaos::http::metric;
use drover_core::documents::iso_time;
use drover_core::ids::LogTime;
use drover_tests::clients::broker::{self, Client, Publish};
use drover_tests::nodes::Nodes;
use drover_tests::until;
use serde_json::{Value, json};

use crate::archive::SEALED_SOON;
use crate::rules::{run, send_until, trucks};

const DAY_S: u64 = 86_400;
/// It is six hours behind UTC, and was five behind in its last summer time.
const ZONE: &str = "America/Mexico_City";
/// 2022-07-01T12:00:00Z.
const SUMMER_S: u64 = 1_656_676_800;

async fn ask(nodes: &Nodes, statement: &str) -> Result<String> {
    Ok(nodes.drover(0, &["sql", statement, "--csv"]).await?.lines().skip(1).collect())
}

/// Sixty samples of one name, a minute apart.
fn hour(name: &str, last_s: u64, written: impl Fn(u64) -> Value) -> String {
    let sample = |back: u64| json!({ "ts": written(last_s - back * 60), name: 30 });
    json!((0..60).rev().map(sample).collect::<Vec<_>>()).to_string()
}

/// As in `2027-01-05 14:00:00`, so many hours behind UTC.
fn local(time_s: u64, hours: u64) -> Value {
    iso_time(LogTime::new((time_s - hours * 3_600) * 1_000))[..19].replace('T', " ").into()
}

#[tokio::test]
async fn old_batches_keep_their_dates_and_wrong_clocks_their_spacing_sealed_or_not() -> Result<()> {
    let settings = [SEALED_SOON[0], SEALED_SOON[1], ("node.time_zone", ZONE)];
    let nodes = Nodes::start_with(1, &settings).await?;
    let mut truck = trucks(&nodes, 1).await?;
    run(&nodes, 0, "rules put heater --when old>25 --command 1 --enable").await?;
    run(&nodes, 0, "rules put last --when uptime>25 --enable").await?;
    run(&nodes, 0, "rules put ready --when t>8 --enable").await?;
    send_until(&nodes, &mut truck, 9, 1).await?;
    let (now_s, number) = (unix_s(), |time_s: u64| json!(time_s));
    let old_s = now_s - 100 * DAY_S;
    let old = hour("old", old_s, number);
    for body in [
        r#"{"old":5}"#.to_owned(),
        old.clone(),
        old,
        hour("ahead", now_s + 7_200, number),
        hour("local", now_s, |it| local(it, 6)),
        hour("summer", SUMMER_S, |it| local(it, 5)),
        hour("uptime", 5_000, number),
    ] {
        truck[0].send(&body).await?;
    }
    let listed = async || run(&nodes, 0, "alarms list --all").await.unwrap_or_default();
    let all = until("the last batch", listed, |it| it.iter().any(|it| it["rule"] == "last")).await;
    assert_eq!(all.len(), 2, "{all:?}");
    assert!(nodes.admin(0)?.mailbox("truck-0").await?.is_empty());

    let items: f64 = ask(&nodes, "SELECT max(stream_offset) + 1 FROM messages").await?.parse()?;
    for is_sealed in [false, true] {
        let sealed = async || {
            metric(&nodes.get(0, "/metrics").await.ok()?, "drover_storage_sealed_messages_total")
        };
        until("segments", sealed, |sealed| !is_sealed || *sealed >= Some(items)).await;
        for (name, ends) in [
            ("old", old_s..=old_s),
            ("ahead", now_s - 1..=unix_s() + 1),
            ("local", now_s..=now_s),
            ("summer", SUMMER_S..=SUMMER_S),
            ("uptime", now_s - 1..=unix_s() + 1),
        ] {
            let (from, until) = (ends.start() - 3_540, ends.end());
            let period = format!("BETWEEN to_timestamp({from}) AND to_timestamp({until})");
            let count =
                "SELECT count(*), count(DISTINCT time) FROM readings WHERE device = 'truck-0'";
            let question = format!("{count} AND name = '{name}' AND time {period}");
            assert_eq!(ask(&nodes, &question).await?, "60,60", "{name}, sealed: {is_sealed}");
        }
        let latest = run(&nodes, 0, "readings truck-0").await?;
        assert!(latest.iter().any(|it| it["name"] == "old" && it["value"] == 5), "{latest:?}");
        let chart =
            run(&nodes, 0, "readings truck-0 old --since 110d --until 95d --every 1d").await?;
        assert_eq!(chart.iter().filter_map(|it| it["count"].as_u64()).sum::<u64>(), 60);
    }
    Ok(())
}

#[tokio::test]
async fn a_large_message_gives_all_its_readings_or_is_refused() -> Result<()> {
    let nodes = Nodes::start(1).await?;
    let connect = broker::create_device(&nodes, "logger", "generic").await?;
    let mut logger = Client::connect(nodes.mqtt(0), &connect).await?;
    let now_s = unix_s();
    let sample = |back: u64| json!({ "ts": now_s - back, "t": 1, "note": "x".repeat(28) });
    let batch = json!((0..25_000).map(sample).collect::<Vec<_>>()).to_string();
    assert!(batch.len() > 1_500_000);
    // The name from the topic needs a second copy, for which a message has no room.
    assert_eq!(logger.send(Publish::new("logger/tank", &batch)).await?, 0x83);
    logger.publish("logger/telemetry", &batch).await?;
    logger.publish("logger/image", "x".repeat(batch.len())).await?;
    let counts = "SELECT (SELECT count(*) FROM readings WHERE name = 't'), count(*) FROM messages \
        WHERE topic LIKE 'logger/%'";
    assert_eq!(ask(&nodes, counts).await?, "25000,2");
    Ok(())
}
