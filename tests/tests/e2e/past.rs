//! Tests the past of devices, and traces of messages.

use anyhow::{Context as _, Result};
use drover_chaos::receiver::Receiver;
use drover_proto::admin::{BulkCreateDevicesRequest, CreateDeviceRequest};
use drover_tests::clients::Device;
use drover_tests::nodes::Nodes;
use drover_tests::{needs, until};
use serde_json::{Value, json};

use crate::archive::SEALED_SOON;

/// The output of a command as JSON, an object a line.
async fn lines(nodes: &Nodes, index: usize, arguments: &[&str]) -> Result<Vec<Value>> {
    let output = nodes.drover(index, &[arguments, &["--json"]].concat()).await?;
    output.lines().map(|line| serde_json::from_str(line).context("a line of JSON")).collect()
}

/// The time of the newest change of a twin, as the hub has stamped it.
pub(crate) async fn last_change(nodes: &Nodes, device: &str) -> Result<String> {
    let changes = lines(nodes, 0, &["devices", "log", device, "--source", "twin-changes"]).await?;
    let time = changes.last().and_then(|change| change["enqueuedTime"].as_str());
    Ok(time.context("a change")?.to_owned())
}

#[tokio::test]
async fn a_device_is_shown_as_it_was_and_its_twin_comes_back() -> Result<()> {
    let nodes = Nodes::start(3).await?;
    let key = nodes.admin(0)?.create_device("valve").await?;
    let patch = ["twins", "patch", "valve", "--tags"];
    let first = [r#"{"site":"north"}"#, "--desired", r#"{"rate":1.50,"mode":{"a":1}}"#];
    nodes.drover(0, &[&patch[..], &first].concat()).await?;
    let then = last_change(&nodes, "valve").await?;
    let mut device = Device::connect(nodes.mqtt(1), "valve", &key).await?;
    device.subscribe_twin().await?;
    assert_eq!(device.report(r#"{"fw":"2"}"#).await?, 204);
    let second = [r#"{"site":null,"room":7}"#, "--desired", r#"{"mode":{"a":2}}"#];
    nodes.drover(0, &[&patch[..], &second].concat()).await?;

    // Every node tells the same.
    for index in 0..3 {
        let shown = lines(&nodes, index, &["devices", "state", "valve", "--at", &then]).await?;
        let shown = &shown[0];
        assert_eq!(shown["twin"]["tags"], json!({ "site": "north" }), "{shown}");
        let desired = &shown["twin"]["properties"]["desired"];
        assert_eq!((&desired["rate"], &desired["mode"]), (&json!(1.5), &json!({ "a": 1 })));
        assert_eq!(shown["twin"]["properties"]["reported"], json!({ "$version": 1 }));
        assert_eq!(
            (&shown["connectionState"], &shown["unknown"]),
            (&json!("Disconnected"), &json!([]))
        );
    }
    let changed = lines(&nodes, 0, &["devices", "diff", "valve", &then]).await?;
    let paths: Vec<_> = changed.iter().filter_map(|one| one["path"].as_str()).collect();
    assert_eq!(
        paths,
        [
            "connection",
            "properties.desired.mode.a",
            "properties.reported.fw",
            "tags.room",
            "tags.site"
        ]
    );

    let restore = ["twins", "restore", "valve", "--at", &then];
    let proposed = lines(&nodes, 0, &restore).await?;
    let etag = proposed.last().and_then(|last| last["ifMatch"].as_str()).context("an etag")?;
    let present = lines(&nodes, 0, &["twins", "get", "valve"]).await?;
    assert_eq!(present[0]["tags"], json!({ "room": 7 }), "it was only shown");
    nodes.drover(0, &["twins", "patch", "valve", "--tags", r#"{"seen":true}"#]).await?;
    let stale = nodes.drover(0, &[&restore[..], &["--if-match", etag]].concat()).await;
    let stale = stale.expect_err("the twin was changed since").to_string();
    assert!(stale.contains("the etag does not match"), "{stale}");
    let proposed = lines(&nodes, 0, &restore).await?;
    let etag = proposed.last().and_then(|last| last["ifMatch"].as_str()).context("an etag")?;
    nodes.drover(0, &[&restore[..], &["--if-match", etag]].concat()).await?;
    let restored = &lines(&nodes, 0, &["twins", "get", "valve"]).await?[0];
    assert_eq!(restored["tags"], json!({ "site": "north" }));
    assert_eq!(restored["properties"]["desired"]["mode"], json!({ "a": 1 }));
    assert_eq!(restored["properties"]["reported"]["fw"], "2", "that belongs to the device");
    Ok(())
}

#[needs("time")]
#[tokio::test]
async fn a_query_of_the_past_gives_the_rows_that_it_gave_then() -> Result<()> {
    let nodes = Nodes::start_with(3, &SEALED_SOON).await?;
    let admin = nodes.admin(0)?;
    // With these, all devices are more than one page.
    for batch in 0..10 {
        let device = |n| CreateDeviceRequest { id: format!("{batch}-{n}"), ..Default::default() };
        let request = BulkCreateDevicesRequest { devices: (0..100).map(device).collect() };
        admin.devices.clone().bulk_create_devices(request).await?;
    }
    let key = admin.create_device("leaves").await?;
    let _connected = Device::connect(nodes.mqtt(1), "leaves", &key).await?;
    for device in ["stays", "deleted", "changes"] {
        admin.create_device(device).await?;
        admin.patch_desired(device, &json!({ "rate": 1 })).await?;
    }
    let then = last_change(&nodes, "changes").await?;
    let mut answers = Vec::new();
    for query in [
        "SELECT deviceId, connectionState, properties.desired.rate FROM devices",
        "SELECT TOP 2 deviceId FROM devices WHERE properties.desired.rate = 1",
        "SELECT connectionState, COUNT() FROM devices GROUP BY connectionState",
    ] {
        answers.push((query, lines(&nodes, 0, &["query", query]).await?));
    }
    admin.patch_desired("changes", &json!({ "rate": 2 })).await?;
    admin.create_device("new").await?;
    for device in ["deleted", "leaves"] {
        nodes.drover(0, &["devices", "delete", device]).await?;
    }
    let check = async |node| {
        for (query, rows) in &answers {
            assert!(lines(&nodes, node, &["query", query]).await? != *rows, "{query}");
            assert!(
                lines(&nodes, node, &["query", query, "--at", &then]).await? == *rows,
                "{query}"
            );
        }
        anyhow::Ok(())
    };
    check(0).await?;

    // Another node finds the change in a segment.
    let change =
        lines(&nodes, 1, &["devices", "log", "changes"]).await?.pop().context("a change")?;
    let position = format!("{}/{}", change["shard"], change["offset"]);
    let trace = async || lines(&nodes, 1, &["messages", "trace", &position]).await.ok();
    until("it is sealed", trace, |trace| trace.as_ref().is_some_and(|it| it[0]["sealed"] == true))
        .await;
    check(1).await?;
    Ok(())
}

#[needs("time")]
#[tokio::test]
async fn a_quiet_hub_has_a_past_as_far_back_as_its_retention() -> Result<()> {
    let nodes = Nodes::start_with(1, &[("retention.age", "10s")]).await?;
    nodes.admin(0)?.create_device("valve").await?;
    let ask =
        async |at| lines(&nodes, 0, &["query", "SELECT deviceId FROM devices", "--at", at]).await;
    let early = async || ask("1h").await.map_err(|error| error.to_string());
    let refused = until("retention to cut the stream", early, Result::is_err).await;
    assert!(refused.is_err_and(|text| text.contains("not all events since then are kept")));
    assert_eq!(ask("1s").await?, [json!({ "deviceId": "valve" })]);
    Ok(())
}

#[tokio::test]
async fn a_deleted_device_has_a_past_and_one_that_was_not_there_has_none() -> Result<()> {
    let nodes = Nodes::start(1).await?;
    nodes.admin(0)?.create_device("valve").await?;
    nodes.drover(0, &["twins", "patch", "valve", "--tags", r#"{"site":"north"}"#]).await?;
    let then = last_change(&nodes, "valve").await?;
    nodes.drover(0, &["devices", "delete", "valve"]).await?;
    let shown = lines(&nodes, 0, &["devices", "state", "valve", "--at", &then]).await?;
    assert_eq!(shown[0]["twin"]["tags"], json!({ "site": "north" }));
    for (time, problem) in [
        ("1h", "there was no valve at 2"),
        ("2999-01-01T00:00:00Z", "time: it is in the future"),
        ("yesterday", "is not a time"),
    ] {
        let refused = nodes.drover(0, &["devices", "state", "valve", "--at", time]).await;
        let refused = refused.expect_err(time).to_string();
        assert!(refused.contains(problem), "{refused}");
    }
    Ok(())
}

#[tokio::test]
async fn a_message_is_traced_to_those_who_have_read_it() -> Result<()> {
    let nodes = Nodes::start(3).await?;
    let receiver = Receiver::start([127, 0, 0, 1].into(), 0).await?;
    let to = receiver.url("events");
    nodes.drover(0, &["routes", "put", "erp", "--to", &to]).await?;
    let cold = ["--condition", "$body.temperature < 0"];
    nodes.drover(0, &[&["routes", "put", "cold", "--to", &to][..], &cold].concat()).await?;
    nodes.drover(0, &["rules", "put", "warm", "--when", "temperature > 8", "--enable"]).await?;
    let key = nodes.admin(0)?.create_device("truck").await?;
    let mut truck = Device::connect(nodes.mqtt(1), "truck", &key).await?;
    // The rule begins within moments.
    let mut alarms = Vec::new();
    while alarms.is_empty() {
        truck.send(r#"{"temperature": 9}"#).await?;
        alarms = lines(&nodes, 0, &["alarms", "list"]).await?;
    }
    let history = lines(&nodes, 0, &["messages", "history", "truck"]).await?;
    let cause = history.iter().find(|message| message["offset"] == alarms[0]["causeOffset"]);
    let cause = cause.context("the message that has raised the alarm")?;
    let position = format!("{}/{}", cause["shard"], cause["offset"]);

    let trace = async || {
        let traced = lines(&nodes, 2, &["messages", "trace", &position]).await.unwrap_or_default();
        traced.into_iter().next().unwrap_or_default()
    };
    let state = |trace: &Value, name: &str| {
        let mut readers = trace["readers"].as_array().into_iter().flatten();
        readers.find(|reader| reader["name"] == name).map(|reader| reader["state"].clone())
    };
    let is_read = |trace: &Value| {
        ["erp", "cold", "warm"]
            .iter()
            .all(|name| state(trace, name).is_some_and(|state| state != "waiting"))
    };
    let traced = until("all have read it", trace, is_read).await;
    assert_eq!(state(&traced, "erp"), Some("taken".into()), "{traced}");
    assert_eq!(state(&traced, "cold"), Some("unwanted".into()), "{traced}");
    assert_eq!(traced["message"]["body"], json!({ "temperature": 9 }));
    assert!(traced["epoch"].as_u64() > Some(0) && traced["connectedTime"].is_string(), "{traced}");
    assert!(traced["connectedNode"].as_str().is_some_and(|node| node.starts_with('2')), "{traced}");
    let decision = &traced["decisions"][0];
    assert_eq!((&decision["rule"], &decision["step"]), (&"warm".into(), &"raised".into()));

    let shard = cause["shard"].to_string();
    for (position, problem) in [
        (format!("{shard}/999999"), "is after the end of the stream"),
        ("9999/0".to_owned(), "shard: "),
    ] {
        let refused = nodes.drover(0, &["messages", "trace", &position]).await;
        let refused = refused.expect_err("there is no such message").to_string();
        assert!(refused.contains(problem), "{refused}");
    }
    Ok(())
}

#[tokio::test]
async fn every_node_knows_why_a_device_was_refused() -> Result<()> {
    let nodes = Nodes::start(3).await?;
    nodes.admin(0)?.create_device("valve").await?;
    let other = nodes.admin(0)?.create_device("pump").await?;
    for _ in 0..2 {
        let refused = Device::connect(nodes.mqtt(1), "valve", &other).await;
        assert!(refused.is_err(), "it has the key of another device");
    }
    let told = &lines(&nodes, 0, &["messages", "trace", "--device", "valve"]).await?[0];
    let problem = &told["problems"][0];
    assert_eq!(
        (&problem["count"], &problem["address"]),
        (&json!(2), &json!("127.0.0.1")),
        "{told}"
    );
    assert!(problem["reason"].as_str().is_some_and(|reason| !reason.is_empty()), "{told}");
    assert!(problem["node"].as_str().is_some_and(|node| node.starts_with('2')), "{told}");
    assert_eq!(told["presence"]["connectionState"], "Disconnected");
    let unknown = &lines(&nodes, 0, &["messages", "trace", "--device", "nobody"]).await?[0];
    assert_eq!((&unknown["presence"], &unknown["problems"]), (&Value::Null, &json!([])));
    Ok(())
}
