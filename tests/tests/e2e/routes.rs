//! Tests routes: events arrive at an external system, even if nodes are killed meanwhile.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::net::{IpAddr, Ipv4Addr};
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result};
use drover_chaos::receiver::Receiver;
use drover_tests::clients::Device;
use drover_tests::needs;
use drover_tests::nodes::Nodes;
use drover_tests::until;
use serde_json::Value;
use tokio::net::TcpListener;
use tokio::time::Instant;

/// The MQTT packet DISCONNECT.
const DISCONNECT: [u8; 2] = [0xe0, 0];
const HERE: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);

/// The bodies that arrived from each device with the right key, in order. Repeated events, recognised by their ids, count once.
fn bodies(receiver: &Receiver) -> BTreeMap<String, Vec<i64>> {
    let mut seen = BTreeSet::new();
    let mut bodies: BTreeMap<String, Vec<i64>> = BTreeMap::new();
    for taken in receiver.taken().into_iter().filter(|taken| taken.key == "7") {
        let event = taken.event;
        if seen.insert(event["id"].to_string()) {
            let device = event["subject"].as_str().unwrap_or_default().to_owned();
            bodies.entry(device).or_default().push(event["data"]["body"].as_i64().unwrap_or(-1));
        }
    }
    bodies
}

#[tokio::test]
async fn a_route_loses_nothing_and_keeps_the_order_of_each_device_when_nodes_are_killed()
-> Result<()> {
    let mut nodes = Nodes::start(3).await?;
    let receiver = Receiver::start(HERE, 3).await?;
    let to = receiver.url("events");
    nodes.drover(0, &["routes", "put", "erp", "--to", &to, "--header", "x-key: 7"]).await?;

    let ids = ["pump-1", "pump-2", "pump-3", "pump-4"];
    let mut keys = Vec::new();
    for id in ids {
        keys.push(nodes.admin(0)?.create_device(id).await?);
    }
    let mut sent = 0;
    for killed in [2, 1] {
        for (id, key) in ids.into_iter().zip(&keys) {
            let mut device = Device::connect(nodes.mqtt(0), id, key).await?;
            for number in sent..sent + 20 {
                device.send(&number.to_string()).await?;
            }
        }
        sent += 20;
        nodes.kill(killed)?;
        nodes.restart(killed)?;
        nodes.until_ready().await;
    }
    let all: Vec<i64> = (0..sent).collect();
    let expected: BTreeMap<_, _> =
        ids.iter().map(|id| (format!("devices/{id}"), all.clone())).collect();
    let _all =
        until("everything has come", async || bodies(&receiver), |came| *came == expected).await;

    let shown = async || nodes.drover(1, &["routes", "get", "erp", "--json"]).await;
    let is_done = |shown: &Result<String>| {
        let shown: Option<Value> = shown.as_ref().ok().and_then(|s| serde_json::from_str(s).ok());
        let shards = shown.and_then(|shown| shown["shards"].as_array().cloned());
        shards.is_some_and(|shards| {
            shards
                .iter()
                .all(|shard| shard["nextOffset"] == shard["endOffset"] && shard["problem"] == "")
        })
    };
    let _shown = until("the route is where the streams end", shown, is_done).await;
    Ok(())
}

/// The bodies that each device has in the files of a folder, in the order of their offsets. Repeated records count once.
fn written(folder: &Path) -> Result<BTreeMap<String, Vec<i64>>> {
    let mut records = BTreeMap::new();
    let mut folders = vec![folder.to_owned()];
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(&folder)? {
            let path = entry?.path();
            if path.is_dir() {
                folders.push(path);
            } else if path.extension().is_some_and(|extension| extension == "json") {
                for line in fs::read_to_string(&path)?.lines() {
                    let record: Value = serde_json::from_str(line)?;
                    records.insert((record["Shard"].as_u64(), record["Offset"].as_u64()), record);
                }
            }
        }
    }
    let mut bodies: BTreeMap<String, Vec<i64>> = BTreeMap::new();
    for record in records.into_values() {
        let device = record["SystemProperties"]["connectionDeviceId"].as_str().unwrap_or_default();
        bodies.entry(device.to_owned()).or_default().push(record["Body"].as_i64().unwrap_or(-1));
    }
    Ok(bodies)
}

#[tokio::test]
async fn a_route_writes_files_and_leaves_nothing_out_when_a_node_is_killed() -> Result<()> {
    let mut nodes = Nodes::start(3).await?;
    let folder = tempfile::tempdir()?;
    let to = format!("file://{}", folder.path().display());
    nodes.drover(0, &["routes", "put", "archive", "--to", &to, "--every", "1s"]).await?;
    let ids = ["pump-1", "pump-2", "pump-3"];
    let mut keys = Vec::new();
    for id in ids {
        keys.push(nodes.admin(0)?.create_device(id).await?);
    }
    for sent in [0, 20] {
        for (id, key) in ids.into_iter().zip(&keys) {
            let mut device = Device::connect(nodes.mqtt(0), id, key).await?;
            for number in sent..sent + 20 {
                device.send(&number.to_string()).await?;
            }
        }
        nodes.kill(2)?;
        nodes.restart(2)?;
        nodes.until_ready().await;
    }
    let all: Vec<i64> = (0..40).collect();
    let expected: BTreeMap<_, _> = ids.iter().map(|id| ((*id).to_owned(), all.clone())).collect();
    let found = async || written(folder.path()).unwrap_or_default();
    until("everything is in the files", found, |found| *found == expected).await;
    Ok(())
}

/// Other systems can follow changes of twins and connections through a route.
#[tokio::test]
async fn changes_of_twins_and_connections_arrive_in_the_words_of_azure() -> Result<()> {
    let nodes = Nodes::start(1).await?;
    let receiver = Receiver::start(HERE, 0).await?;
    for source in ["twin-changes", "connections"] {
        let to = receiver.url(source);
        nodes.drover(0, &["routes", "put", source, "--source", source, "--to", &to]).await?;
    }
    let key = nodes.admin(0)?.create_device("pump").await?;
    let mut pump = Device::connect(nodes.mqtt(0), "pump", &key).await?;
    nodes.drover(0, &["twins", "patch", "pump", "--desired", r#"{"rate": 5}"#]).await?;
    pump.write(&DISCONNECT).await?;
    let wanted = [
        ("twin-changes", "Drover.Devices.TwinChanged"),
        ("connections", "Microsoft.Devices.DeviceConnected"),
        ("connections", "Microsoft.Devices.DeviceDisconnected"),
    ];
    let kinds = || {
        let taken = receiver.taken().into_iter();
        let kind = |event: &Value| event["type"].as_str().unwrap_or_default().to_owned();
        taken.map(|taken| (taken.path, kind(&taken.event))).collect::<BTreeSet<_>>()
    };
    let wanted = wanted.map(|(path, kind)| (path.to_owned(), kind.to_owned()));
    until("all have come", async || kinds(), |came| *came == BTreeSet::from(wanted.clone())).await;
    let changed = receiver.taken().into_iter().find(|taken| taken.path == "twin-changes");
    let changed = changed.context("it has just come")?.event;
    assert_eq!(changed["data"]["properties"]["opType"], "updateTwin");
    assert_eq!(changed["data"]["body"]["properties"]["desired"]["rate"], 5);
    Ok(())
}

#[tokio::test]
async fn a_device_has_a_log_of_all_that_happened() -> Result<()> {
    let nodes = Nodes::start(1).await?;
    let key = nodes.admin(0)?.create_device("pump").await?;
    let mut pump = Device::connect(nodes.mqtt(0), "pump", &key).await?;
    pump.send(r#"{"rpm": 900}"#).await?;
    nodes.drover(0, &["twins", "patch", "pump", "--desired", r#"{"rate": 5}"#]).await?;
    // The log has four entries already. The fifth is written while the command follows it.
    let follow = nodes.drover(0, &["devices", "log", "pump", "--follow", "--limit", "5"]);
    let (log, ended) = tokio::join!(follow, pump.write(&DISCONNECT));
    ended?;
    let log = log?;
    let entries: Vec<_> = log.lines().filter_map(|line| line.split_once(' ')).collect();
    let entries: Vec<&str> = entries.into_iter().map(|(_, entry)| entry).collect();
    let expected = [
        "lifecycle    createDeviceIdentity",
        "connections  deviceConnected",
        r#"telemetry    {"rpm":900}"#,
        r#"twin-changes updateTwin {"properties":{"desired":{"$version":2,"rate":5}},"version":2}"#,
        "connections  deviceDisconnected",
    ];
    assert_eq!(entries, expected);
    Ok(())
}

#[tokio::test]
async fn a_route_says_what_is_wrong_with_it() -> Result<()> {
    let nodes = Nodes::start(1).await?;
    let put = async |arguments: &[&str]| {
        let arguments = [&["routes", "put", "erp"], arguments].concat();
        nodes.drover(0, &arguments).await
    };
    let refused = put(&["--to", "erp.example"]).await.expect_err("no address");
    assert!(refused.to_string().contains("url: use an absolute URL"), "{refused}");
    let refused = put(&["--to", "http://a", "--source", "weather"]).await.expect_err("no source");
    assert!(refused.to_string().contains("source: use one of telemetry"), "{refused}");

    // A free port, where connections are refused.
    let gone = TcpListener::bind("127.0.0.1:0").await?.local_addr()?;
    put(&["--to", &format!("http://{gone}/")]).await?;
    let key = nodes.admin(0)?.create_device("pump").await?;
    let mut pump = Device::connect(nodes.mqtt(0), "pump", &key).await?;
    pump.send("1").await?;
    let shown = async || nodes.drover(0, &["routes", "get", "erp"]).await.unwrap_or_default();
    until("the problem is shown", shown, |shown| shown.contains("Connection refused")).await;
    let disabled = nodes.drover(0, &["routes", "disable", "erp", "--json"]).await?;
    let disabled: Value = serde_json::from_str(&disabled)?;
    assert_eq!(
        (&disabled["route"]["enabled"], &disabled["route"]["source"]),
        (&false.into(), &"telemetry".into())
    );
    nodes.drover(0, &["routes", "delete", "erp"]).await?;
    let listed = nodes.drover(0, &["routes", "list", "--json"]).await.context("a list")?;
    assert_eq!(listed.trim(), "");
    Ok(())
}

/// Waits until the list of routes shows this text for one of them.
async fn until_listed(nodes: &Nodes, route: &str, text: &str) {
    let listed = async || nodes.drover(0, &["routes", "list"]).await.unwrap_or_default();
    until(text, listed, |list| {
        list.lines().any(|row| row.starts_with(route) && row.contains(text))
    })
    .await;
}

/// Waits until the receiver has the numbers below this one from the pump, in order.
async fn until_taken(receiver: &Receiver, count: i64) {
    let taken = async || bodies(receiver).remove("devices/pump").unwrap_or_default();
    until("everything has come", taken, |taken| taken.iter().copied().eq(0..count)).await;
}

async fn put(nodes: &Nodes, name: &str, to: &str, more: &[&str]) -> Result<String> {
    let put = ["routes", "put", name, "--to", to, "--header", "x-key: 7"];
    nodes.drover(0, &[&put, more].concat()).await
}

#[needs("libfaketime")]
#[tokio::test]
async fn a_receiver_that_fails_for_a_day_holds_up_nobody_and_catches_up_at_its_pace() -> Result<()>
{
    let (mut nodes, clock) = Nodes::start_with_clock().await?;
    let (failing, other) = (Receiver::start(HERE, 1).await?, Receiver::start(HERE, 0).await?);
    put(&nodes, "erp", &failing.url(""), &["--catch-up", "50"]).await?;
    put(&nodes, "other", &other.url(""), &[]).await?;
    until_listed(&nodes, "erp", "unknown").await;
    let key = nodes.admin(0)?.create_device("pump").await?;
    let mut pump = Device::connect(nodes.mqtt(0), "pump", &key).await?;
    for number in 0..350 {
        pump.send(&number.to_string()).await?;
    }
    until_taken(&other, 350).await;
    until_listed(&nodes, "erp", "the receiver answered 500").await;

    // A running node would not believe the clock. The tokens of the command line have expired from here on.
    nodes.kill(0)?;
    clock.set(24 * 3_600)?;
    failing.refuse_one_of(0);
    nodes.restart(0)?;
    let mut empty_at = Instant::now();
    let has_begun = async || {
        let is_empty = failing.taken().is_empty();
        empty_at = if is_empty { Instant::now() } else { empty_at };
        !is_empty
    };
    until("the first batch", has_begun, |has_begun| *has_begun).await;
    let page = async || nodes.get(0, "/metrics").await.unwrap_or_default();
    until("the route to be degraded", page, |page| page.contains(r#"{health="degraded"} 1"#)).await;
    until_taken(&failing, 350).await;
    // The last batch follows 300 events, less the few that the restart adds to the stream.
    assert!(empty_at.elapsed() > Duration::from_secs(5), "{:?}", empty_at.elapsed());
    until("it has caught up", page, |page| page.contains(r#"{health="degraded"} 0"#)).await;
    Ok(())
}

#[tokio::test]
async fn a_receiver_that_answers_after_50_seconds_gets_the_same_events_again() -> Result<()> {
    let nodes = Nodes::start(1).await?;
    let receiver = Receiver::start(HERE, 0).await?;
    receiver.answer_after_ms(50_000);
    put(&nodes, "erp", &receiver.url(""), &["--answer-within", "1s"]).await?;
    let key = nodes.admin(0)?.create_device("pump").await?;
    let mut pump = Device::connect(nodes.mqtt(0), "pump", &key).await?;
    pump.send("0").await?;
    until_listed(&nodes, "erp", "has not answered within 1s").await;
    pump.send("1").await?;
    receiver.answer_after_ms(0);
    until_taken(&receiver, 2).await;
    assert!(receiver.taken().len() > 2, "the first one came again, with the same id");
    until_listed(&nodes, "erp", " healthy").await;
    let position = receiver.taken()[0].event["id"].as_str().context("an id")?.replace('-', "/");
    let trace = crate::rules::run(&nodes, 0, &format!("messages trace {position}")).await?;
    assert!(trace[0]["readers"][0]["withinMs"].as_u64() >= Some(1_000), "{trace:?}");
    Ok(())
}

#[tokio::test]
async fn a_route_to_the_hub_itself_says_so_and_makes_no_loop() -> Result<()> {
    let nodes = Nodes::start(1).await?;
    let key = nodes.admin(0)?.create_device("pump").await?;
    let token = nodes.drover(0, &["devices", "sas-token", "pump"]).await?;
    let (port, ca) = (nodes.https(0).port(), nodes.ca().display().to_string());
    let to =
        format!("https://localhost:{port}/devices/pump/messages/events?api-version=2021-04-12");
    let header = format!("authorization: {}", token.trim());
    put(&nodes, "web", &to, &["--to-ca", &ca, "--header", &header]).await?;
    let to = format!("mqtt://{}/devices/pump/messages/events/", nodes.mqtt(0));
    nodes.drover(0, &["routes", "put", "broker", "--to", &to]).await?;
    Device::connect(nodes.mqtt(0), "pump", &key).await?.send("0").await?;
    until_listed(&nodes, "web", "this address is the hub itself").await;
    until_listed(&nodes, "broker", "unhealthy").await;
    assert_eq!(nodes.admin(0)?.messages_of("pump").await?.len(), 1);
    Ok(())
}
