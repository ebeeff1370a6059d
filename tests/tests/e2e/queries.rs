//! Questions about the fleet and its readings, asked by the command line of another node.

use anyhow::{Context as _, Result};
use drover_chaos::receiver::Receiver;
use drover_tests::clients::Device;
use drover_tests::nodes::Nodes;
use drover_tests::until;
use serde_json::Value;

pub(crate) async fn lines(nodes: &Nodes, node: usize, arguments: &[&str]) -> Result<Vec<Value>> {
    let arguments = [arguments, &["--json"]].concat();
    let out = nodes.drover(node, &arguments).await?;
    out.lines().map(|line| serde_json::from_str(line).context("a line of JSON")).collect()
}

#[tokio::test]
async fn a_fleet_can_be_asked_at_any_node_and_after_a_kill() -> Result<()> {
    let mut nodes = Nodes::start(3).await?;
    for (id, site) in [("pump-1", "north"), ("pump-2", "south"), ("pump-3", "north")] {
        nodes.admin(0)?.create_device(id).await?;
        let tags = format!(r#"{{"site":"{site}","load":0.50}}"#);
        nodes.drover(1, &["twins", "patch", id, "--tags", &tags]).await?;
    }
    let north = "SELECT deviceId, tags.load FROM devices WHERE tags.site = 'north'";
    let mut found = lines(&nodes, 2, &["query", north]).await?;
    found.sort_by_key(Value::to_string);
    let found: Vec<_> = found.iter().map(Value::to_string).collect();
    assert_eq!(
        found,
        [r#"{"deviceId":"pump-1","load":0.5}"#, r#"{"deviceId":"pump-3","load":0.5}"#]
    );

    nodes.kill(0)?;
    let count = "SELECT tags.site, COUNT() AS n FROM devices GROUP BY tags.site";
    let asked = async || lines(&nodes, 1, &["query", count]).await.unwrap_or_default();
    let sites = |rows: &Vec<Value>| {
        rows.len() == 2 && rows[0]["n"] == 2 && rows[1]["n"] == 1 && rows[1]["site"] == "south"
    };
    until("the others answer", asked, sites).await;
    let table = nodes.drover(2, &["query", north]).await?;
    assert!(table.starts_with("DEVICEID  LOAD\n"), "{table}");
    assert!(table.contains("0.50"), "numbers keep their digits: {table}");

    let saved = format!(r#"{{"query":"{north}"}}"#);
    nodes.drover(1, &["definitions", "put", "query", "north", &saved]).await?;
    let again = async || nodes.drover(2, &["query", "--saved", "north"]).await.unwrap_or_default();
    until("the saved query is known at the other node", again, |found| *found == table).await;

    let wrong = nodes.drover(1, &["query", "SELECT deviceId FROM devices WHERE tag.site = 'a'"]);
    let wrong = wrong.await.expect_err("there is no tag").to_string();
    assert!(wrong.contains("character 36: there is no tag: use deviceId"), "{wrong}");
    Ok(())
}

#[tokio::test]
async fn readings_are_shown_as_they_are_now_and_over_time() -> Result<()> {
    let nodes = Nodes::start(1).await?;
    let key = nodes.admin(0)?.create_device("pump").await?;
    let mut pump = Device::connect(nodes.mqtt(0), "pump", &key).await?;
    for body in [r#"{"t":20.5,"on":true}"#, "no JSON", r#"{"t":21.50,"cells":[{"v":3}]}"#] {
        pump.send(body).await?;
    }
    let newest = lines(&nodes, 0, &["readings", "pump"]).await?;
    let newest: Vec<_> =
        newest.iter().map(|one| format!("{} {}", one["name"], one["value"])).collect();
    assert_eq!(newest, [r#""cells[0].v" 3"#, r#""on" true"#, r#""t" 21.5"#]);

    let buckets = lines(&nodes, 0, &["readings", "pump", "t", "--since", "3h", "--every", "1h"]);
    let buckets = buckets.await?;
    assert!((3..=4).contains(&buckets.len()), "gaps are there, too: {buckets:?}");
    let count = |bucket: &Value| bucket["count"].as_u64().unwrap_or_default();
    assert_eq!(buckets.iter().map(count).sum::<u64>(), 2);
    let full = buckets.iter().find(|bucket| count(bucket) == 2);
    if let Some(full) = full {
        assert_eq!(
            (&full["mean"], &full["least"], &full["last"]),
            (&21.0.into(), &20.5.into(), &21.5.into())
        );
    }
    let kind = r#"{"readings":{"[[run time]]":{"label":"Hours run","unit":"h","decimals":1,"counter":true}}}"#;
    nodes.drover(0, &["definitions", "put", "device-type", "pump", kind]).await?;
    nodes.drover(0, &["twins", "patch", "pump", "--tags", r#"{"deviceType":"pump"}"#]).await?;
    let sample = |age_s, hours| serde_json::json!({ "ts": drover_base::clock::unix_s() - age_s, "t": 1, "run time": hours });
    pump.send(
        &serde_json::json!([sample(7_200, 5), sample(5_400, 7), sample(3_600, 1)]).to_string(),
    )
    .await?;
    let table = nodes.drover(0, &["readings", "pump"]).await?;
    for wanted in [
        "[[run time]]  1.0 ",
        "h     Hours run",
        " 21.50 ",
        "message body. The device's clock is 1h",
    ] {
        assert!(table.contains(wanted), "{wanted}: {table}");
    }
    let counter = nodes.drover(0, &["readings", "pump", "[[run time]]", "--since", "3h"]).await?;
    assert!(counter.ends_with("Increase in h: 3.0\n"), "{counter}");
    let wrong = nodes.drover(0, &["readings", "pump", "a b"]).await.expect_err("two words");
    assert!(wrong.to_string().contains("name: character 3"), "{wrong}");
    Ok(())
}

#[tokio::test]
async fn a_route_sends_what_its_condition_takes() -> Result<()> {
    let nodes = Nodes::start(1).await?;
    let receiver = Receiver::start([127, 0, 0, 1].into(), 0).await?;
    let to = receiver.url("hot");
    let put = ["routes", "put", "hot", "--to", &to, "--condition"];
    let condition = "$body.t > 30 AND tags.site = 'north'";
    let wrong = nodes.drover(0, &[&put[..], &["$body.t >"]].concat()).await;
    let wrong = wrong.expect_err("half a condition").to_string();
    assert!(wrong.contains("condition: character 10: the text ends where a value"), "{wrong}");
    nodes.drover(0, &[&put[..], &[condition]].concat()).await?;
    for (id, site) in [("a", "north"), ("b", "south")] {
        let key = nodes.admin(0)?.create_device(id).await?;
        let tags = format!(r#"{{"site":"{site}"}}"#);
        nodes.drover(0, &["twins", "patch", id, "--tags", &tags]).await?;
        let mut device = Device::connect(nodes.mqtt(0), id, &key).await?;
        for t in [29, 31, 12, 45] {
            device.send(&format!(r#"{{"t":{t}}}"#)).await?;
        }
    }
    let taken = || {
        let taken = receiver.taken().into_iter();
        taken.map(|taken| taken.event["data"]["body"]["t"].clone()).collect::<Vec<_>>()
    };
    until("the hot ones have come", async || taken(), |taken| taken.len() >= 2).await;
    // Nothing else comes: the consumer has passed the end of the streams.
    let shown = async || lines(&nodes, 0, &["routes", "get", "hot"]).await.unwrap_or_default();
    let is_done = |shown: &Vec<Value>| {
        let shards = shown.first().and_then(|shown| shown["shards"].as_array());
        shards.is_some_and(|all| all.iter().all(|one| one["nextOffset"] == one["endOffset"]))
    };
    until("the route is at the end", shown, is_done).await;
    assert_eq!(taken(), [31, 45]);
    Ok(())
}

#[tokio::test]
async fn a_misspelt_device_is_not_found_but_a_silent_or_deleted_one_is() -> Result<()> {
    let nodes = Nodes::start(1).await?;
    let key = nodes.admin(0)?.create_device("pump").await?;
    assert!(lines(&nodes, 0, &["readings", "pump"]).await?.is_empty());
    for words in [&["readings", "pmup"][..], &["readings", "pmup", "t"][..]] {
        let refusal = nodes.drover(0, words).await.expect_err("it is misspelt").to_string();
        assert!(refusal.contains("there is no device pmup"), "{refusal}");
    }
    Device::connect(nodes.mqtt(0), "pump", &key).await?.send(r#"{"t":20.5}"#).await?;
    nodes.drover(0, &["devices", "delete", "pump"]).await?;
    nodes.drover(0, &["readings", "pump"]).await?;
    nodes.drover(0, &["readings", "pump", "absent"]).await?;
    Ok(())
}
