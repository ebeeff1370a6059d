//! Tests that deleted devices and routes come back as they were, while access ends at once and erasure stays final.

use std::collections::BTreeSet;

use anyhow::Result;
use drover_chaos::http::metric;
use drover_chaos::receiver::Receiver;
use drover_proto::admin::{DeleteDeviceRequest, ReadHistoryRequest};
use drover_tests::clients::Device;
use drover_tests::https::Https;
use drover_tests::nodes::Nodes;
use drover_tests::{needs, until, until_ok};
use futures::future::try_join_all;
use serde_json::{Value, json};

use crate::archive::SEALED_SOON;
use crate::console::{given, person};
use crate::history::sql;
use crate::revocation::run;

async fn rows(nodes: &Nodes, line: &str) -> Result<Vec<Value>> {
    let printed = run(nodes, &format!("{line} --json")).await?;
    Ok(printed.lines().map(serde_json::from_str).collect::<Result<_, _>>()?)
}

async fn assert_refused(nodes: &Nodes, line: &str, why: &str) {
    let refusal = run(nodes, line).await.expect_err(line).to_string();
    assert!(refusal.contains(why), "{refusal}");
}

/// Sends readings of `pump` over a new connection.
async fn send(nodes: &Nodes, key: &str, numbers: &[u64]) -> Result<Device> {
    let mut pump = Device::connect(nodes.mqtt(0), "pump", key).await?;
    for number in numbers {
        pump.send(&json!({ "n": number }).to_string()).await?;
    }
    Ok(pump)
}

/// The history in small pages, and SQL for one device and for all, must have exactly these readings.
async fn assert_readings(nodes: &Nodes, expected: &str) -> Result<()> {
    let mut request =
        ReadHistoryRequest { device_id: "pump".to_owned(), page_size: 2, ..Default::default() };
    let (mut client, mut numbers) = (nodes.admin(0)?.messages, Vec::new());
    loop {
        let page = client.read_history(request.clone()).await?.into_inner();
        for message in page.messages {
            numbers.push(serde_json::from_slice::<Value>(&message.body)?["n"].to_string());
        }
        if page.next_page_token.is_empty() {
            break;
        }
        request.page_token = page.next_page_token;
    }
    assert_eq!(numbers.join(" "), expected);
    for devices in ["device = 'pump'", "true"] {
        let query = format!("SELECT value FROM readings WHERE name = 'n' AND {devices} ORDER BY 1");
        assert_eq!(sql(nodes, &query).await?, expected, "{devices}");
    }
    Ok(())
}

#[tokio::test]
async fn a_device_and_a_route_continue_where_they_were_deleted() -> Result<()> {
    let (nodes, receiver) =
        (Nodes::start(1).await?, Receiver::start([127, 0, 0, 1].into(), 0).await?);
    let admin = nodes.admin(0)?;
    let (key, module_key) =
        (admin.create_device("pump").await?, admin.create_module("pump/ai").await?);
    let twin = admin.patch_desired("pump", &json!({ "rate": 5 })).await?;
    receiver.judge_by(|body| if body.contains(r#""n":1"#) { 400 } else { 200 });
    let put = format!("routes put erp --to {}", receiver.url("events"));
    run(&nodes, &put).await?;
    send(&nodes, &key, &[1, 2]).await?;
    let progress =
        async || Some(rows(&nodes, "routes get erp").await.ok()?.pop()?["shards"].take());
    let is_saved = |shards: &Option<Value>| {
        let mut shards = shards.iter().filter_map(Value::as_array).flatten();
        shards.any(|it| it["deadLetters"] == 1 && it["nextOffset"] == it["endOffset"])
    };
    until("the route to save its position", progress, is_saved).await;

    run(&nodes, "routes delete erp").await?;
    assert_refused(&nodes, "versions restore route erp", "drover routes undelete erp").await;
    let mut pump = send(&nodes, &key, &[3]).await?;
    run(&nodes, "devices delete pump").await?;
    pump.until_closed().await?;
    assert!(Device::connect(nodes.mqtt(0), "pump", &key).await.is_err());
    let deleted = rows(&nodes, "devices deleted").await?;
    assert_eq!((deleted.len(), &deleted[0]["modules"]), (1, &json!(1)));
    run(&nodes, "devices undelete pump").await?;
    send(&nodes, &key, &[4]).await?;
    Device::connect(nodes.mqtt(0), "pump/ai", &module_key).await?;
    assert_eq!(admin.twin("pump").await?.desired, twin.desired);
    assert_readings(&nodes, "1 2 3 4").await?;

    let first = rows(&nodes, "routes deleted").await?.remove(0);
    run(&nodes, &format!("{put} --disabled")).await?;
    assert_refused(&nodes, "routes undelete erp", "delete it first").await;
    run(&nodes, "routes delete erp").await?;
    assert_refused(&nodes, "routes undelete erp", "several routes").await;
    run(&nodes, &format!("routes undelete {}", first["name"].as_str().unwrap_or_default())).await?;
    let arrived = async || -> Vec<u64> {
        receiver.taken().iter().filter_map(|it| it.event["data"]["body"]["n"].as_u64()).collect()
    };
    let arrived = until("the backlog", arrived, |numbers| numbers.contains(&4)).await;
    assert_eq!(arrived.iter().collect::<BTreeSet<_>>(), [&2, &3, &4].into());
    assert_eq!(arrived.iter().filter(|number| **number == 2).count(), 1);
    assert_eq!(rows(&nodes, "routes dead-letters erp").await?.len(), 1);
    for action in ["device.undelete", "route.undelete"] {
        assert_eq!(rows(&nodes, &format!("audit --action {action}")).await?.len(), 1);
    }

    run(&nodes, "devices delete pump").await?;
    run(&nodes, "devices erase pump").await?;
    assert_refused(&nodes, "devices undelete pump", "was erased").await;
    Ok(())
}

#[needs("time")]
#[tokio::test]
async fn five_hundred_devices_come_back_with_one_command_after_a_crash() -> Result<()> {
    let mut nodes = Nodes::start(3).await?;
    let admin = nodes.admin(0)?;
    let mut ids: Vec<_> =
        (0..250).flat_map(|it| [format!("d{it}"), format!("d{it}~lamp")]).collect();
    for some in ids.chunks(50) {
        try_join_all(some.iter().map(|id| admin.create_device(id))).await?;
    }
    let with_token = rows(&nodes, "devices create meter --token").await?.remove(0);
    ids.push("meter".to_owned());
    let registry = async |nodes: &Nodes| -> Result<Vec<Value>> {
        let all = rows(nodes, "devices list").await?.into_iter();
        Ok(all
            .map(|it| json!([it["deviceId"], it["generationId"], it["authentication"]]))
            .collect())
    };
    let before = registry(&nodes).await?;
    for some in ids.chunks(50) {
        let delete = |id: &String| {
            let request = DeleteDeviceRequest { id: id.clone(), if_match: String::new() };
            let mut devices = admin.devices.clone();
            async move { devices.delete_device(request).await }
        };
        try_join_all(some.iter().map(delete)).await?;
    }
    (0..3).try_for_each(|node| nodes.kill(node))?;
    (0..2).try_for_each(|node| nodes.restart(node))?;
    nodes.until_ready().await;

    let listed = until_ok("leaders", async || rows(&nodes, "devices deleted").await).await;
    assert_eq!((listed.len(), registry(&nodes).await?.len()), (501, 0));
    assert_eq!(rows(&nodes, "devices undelete --since 2h --until 1h").await?.len(), 0);
    assert_eq!(rows(&nodes, "devices undelete --since 1h --prefix d249").await?.len(), 2);
    assert_eq!(rows(&nodes, "devices undelete --since 1h").await?.len(), 499);
    assert_eq!(registry(&nodes).await?, before);
    let token = with_token["authentication"]["secret"].as_str().unwrap_or_default();
    let mut https = Https::connect(nodes.https(0), &nodes.tls()?).await?;
    let login = format!("Authorization: Bearer {token}");
    assert_eq!(https.ask("POST /ingest/meter/level", &[&login], b"1").await?.status, 204);
    Ok(())
}

#[needs("time")]
#[tokio::test]
async fn the_fifth_device_of_an_id_evicts_a_deleted_one_and_that_is_counted() -> Result<()> {
    let nodes = Nodes::start(1).await?;
    let mut admin = nodes.admin(0)?;
    for _ in 0..5 {
        admin.create_device("pump").await?;
        let request = DeleteDeviceRequest { id: "pump".to_owned(), ..Default::default() };
        admin.devices.delete_device(request).await?;
    }
    let page = nodes.get(0, "/metrics").await?;
    assert_eq!(metric(&page, "drover_storage_evicted_deletions_total"), Some(1.0));
    Ok(())
}

#[needs("time")]
#[tokio::test]
async fn a_device_replaces_its_successor_and_each_keeps_its_own_history() -> Result<()> {
    let nodes = Nodes::start_with(1, &SEALED_SOON).await?;
    let (admin, mut keys) = (nodes.admin(0)?, Vec::new());
    run(&nodes, "rules put high --when n>0 --enable").await?;
    for numbers in [[1, 2, 3], [11, 12, 13], [21, 22, 23]] {
        if !keys.is_empty() {
            run(&nodes, "devices delete pump").await?;
        }
        keys.push(admin.create_device("pump").await?);
        send(&nodes, &keys[keys.len() - 1], &numbers).await?;
    }
    let alarms =
        async || run(&nodes, "alarms list").await.unwrap_or_default().matches("pump").count();
    until("the alarm of the third device", alarms, |count| *count > 0).await;
    assert_refused(&nodes, "devices undelete pump", "--replace").await;
    let mut third = send(&nodes, &keys[2], &[]).await?;
    run(&nodes, "devices undelete pump --replace").await?;
    third.until_closed().await?;
    assert!(Device::connect(nodes.mqtt(0), "pump", &keys[2]).await.is_err());
    send(&nodes, &keys[1], &[14, 15]).await?;
    until("the alarm of the second device", alarms, |count| *count > 0).await;
    assert_eq!(rows(&nodes, "devices undelete --since 1h --replace").await?.len(), 0);
    assert_readings(&nodes, "11 12 13 14 15").await?;

    let first = rows(&nodes, "devices deleted").await?.remove(0);
    let generation = first["generationId"].as_str().unwrap_or_default();
    run(&nodes, &format!("devices undelete pump --replace --generation {generation}")).await?;
    send(&nodes, &keys[0], &[4]).await?;
    let sealed = async || {
        metric(&nodes.get(0, "/metrics").await.ok()?, "drover_storage_sealed_messages_total")
    };
    until("the messages to be sealed", sealed, |count| *count >= Some(30.0)).await;
    assert_readings(&nodes, "1 2 3 4").await
}

#[needs("chromium", "npm")]
#[tokio::test]
async fn a_person_undeletes_devices_and_a_route_in_the_console() -> Result<()> {
    let nodes = Nodes::start(1).await?;
    person("undeletes", &given(&nodes)?)?.says("done").await.map(drop)
}

/// Follows `docs/guides/console-devices.md`.
#[needs("chromium", "npm")]
#[tokio::test]
async fn a_person_adds_devices_and_readings_from_files_and_erases_one_in_the_console() -> Result<()>
{
    let nodes = Nodes::start(1).await?;
    person("files", &given(&nodes)?)?.says("done").await.map(drop)
}
