//! Tests the audit log and the versions of definitions. `tests/clients/audit.py` goes through the doors with real clients.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr};

use anyhow::{Context as _, Result, ensure};
use drover_chaos::receiver::Receiver;
use drover_proto::admin::PutDefinitionRequest;
use drover_tests::clients::Admin;
use drover_tests::nodes::{Nodes, program};
use drover_tests::{needs, programs, service_sdks, until, until_ok};
use futures::future::join_all;
use serde_json::{Value, json};
use tonic::Code;

use crate::backup::restore;
use crate::console::{given, person};
use crate::users::Terminal;

/// The ids and the `ACTION TARGET` of all records.
async fn log(nodes: &Nodes, node: usize) -> Result<Vec<(String, String)>> {
    let lines = nodes.drover(node, &["audit", "--json", "--limit", "0"]).await?;
    lines.lines().map(|line| Ok(summary(&serde_json::from_str(line)?))).collect()
}

fn summary(record: &Value) -> (String, String) {
    let text = |key| record[key].as_str().unwrap_or_default();
    (text("id").to_owned(), format!("{} {}", text("action"), text("target")))
}

/// Creates a device and a definition. Returns the records that their acknowledgements promise.
async fn change(admin: &Admin, name: String) -> Vec<String> {
    let request = PutDefinitionRequest {
        kind: "query".to_owned(),
        name: name.clone(),
        document: json!({ "query": "SELECT * FROM devices" }).to_string(),
        if_match: String::new(),
    };
    let mut definitions = admin.definitions.clone();
    let (device, query) =
        tokio::join!(admin.create_device(&name), definitions.put_definition(request));
    let outcomes = [("device", device.is_ok()), ("query", query.is_ok())].into_iter();
    outcomes.filter(|(_, is_ok)| *is_ok).map(|(noun, _)| format!("{noun}.create {name}")).collect()
}

/// Each node is killed once in the middle of changes, so the leaders of the shards and of group 0 are among the victims.
#[tokio::test]
async fn killed_leaders_lose_no_record_and_routes_and_backups_have_all() -> Result<()> {
    let mut nodes = Nodes::start(3).await?;
    let receiver = Receiver::start(IpAddr::V4(Ipv4Addr::LOCALHOST), 5).await?;
    let to = receiver.url("siem");
    nodes.drover(0, &["routes", "put", "siem", "--source", "audit", "--to", &to]).await?;
    let session = Terminal::of(&nodes, "ada", "--role administrator").await?.authorization()?;
    let mut promised = BTreeSet::new();
    for victim in 0..3 {
        let admin = nodes.admin((victim + 1) % 3)?;
        let changes = join_all((0..20).map(|at| change(&admin, format!("racing-{victim}-{at}"))));
        let killing = async {
            let last = change(&admin, format!("last-{victim}")).await;
            nodes.kill(victim).map(|()| last)
        };
        let (racing, last) = tokio::join!(changes, killing);
        promised.extend(racing.into_iter().flatten().chain(last?));
        nodes.restart(victim)?;
        nodes.until_ready().await;
    }
    ensure!(promised.len() >= 6, "too few changes were acknowledged: {promised:?}");

    let records = until_ok("the log", async || log(&nodes, 0).await).await;
    let count = |said: &String| records.iter().filter(|(_, found)| found == said).count();
    let wrong: Vec<_> = promised.iter().filter(|said| count(said) != 1).collect();
    assert!(wrong.is_empty(), "these are missing or repeated: {wrong:?}");
    // A change with an unknown outcome has a record if and only if it happened.
    let devices = nodes.drover(0, &["devices", "list", "--json"]).await?.lines().count();
    assert_eq!(records.iter().filter(|(_, it)| it.starts_with("device.create")).count(), devices);

    let changes = records.into_iter().filter(|(_, said)| promised.contains(said));
    let changes: BTreeSet<_> = changes.collect();
    let missing = async || {
        let taken = receiver.taken().into_iter().map(|it| summary(&it.event["data"]["body"]));
        changes.difference(&taken.collect()).cloned().collect::<Vec<_>>()
    };
    until("the route to deliver each record", missing, Vec::is_empty).await;
    let event = receiver.taken().pop().context("an event")?.event;
    assert_eq!([&event["type"], &event["subject"]], ["Drover.Audit.Recorded", "audit"]);

    nodes.drover(1, &["definitions", "delete", "query", "last-0"]).await?;
    let ada = Admin::with_credential(&nodes.ca(), nodes.grpc(0), Some(&session))?;
    until_ok("the session to be valid", async || ada.status().await).await;
    let folder = nodes.folder().join("backup");
    nodes.drover(1, &["cluster", "backup", "create", &folder.display().to_string()]).await?;
    nodes.stop_all()?;
    let restored = Nodes::start_without_cluster(1)?;
    restored.keep_admin_key(&nodes.admin_key()?)?;
    ensure!(restore(&restored, 1, &folder).await?.status.success(), "the restore has failed");
    restored.until_ready().await;
    restored.drover(0, &["versions", "restore", "query", "last-0"]).await?;
    let records: BTreeSet<_> = log(&restored, 0).await?.into_iter().collect();
    assert!(changes.is_subset(&records), "{records:?}");
    let count = |said| records.iter().filter(|(_, found)| found == said).count();
    assert_eq!(["query.create last-0", "cluster.restore "].map(count), [2, 1]);
    assert!(count("backup.read-secret *") > 0, "{records:?}");
    let ada = Admin::with_credential(&restored.ca(), restored.grpc(0), Some(&session))?;
    assert_eq!(ada.status().await.expect_err("a restore ends it").code(), Code::Unauthenticated);
    Ok(())
}

#[needs("python:azure-iot-device", "python:azure-iot-hub", "python:psycopg")]
#[tokio::test]
async fn each_door_names_its_caller_and_only_administrators_read_the_log() -> Result<()> {
    let nodes = Nodes::start(1).await?;
    let mut command = service_sdks::script(&nodes, 0, "audit.py")?;
    let drover = [vec![program()?.display().to_string()], nodes.endpoint_arguments(0)].concat();
    command
        .env("DROVER", json!(drover).to_string())
        .env("SQL_PORT", nodes.sql(0).port().to_string());
    programs::run(&mut command).await.map(drop)
}

#[needs("chromium", "npm")]
#[tokio::test]
async fn an_administrator_finds_a_deletion_in_the_console_and_undoes_it() -> Result<()> {
    let nodes = Nodes::start(1).await?;
    let mut person = person("audits", &given(&nodes)?)?;
    person.says("restored").await?;
    person.says("done").await.map(drop)
}

#[needs("time")]
#[tokio::test]
async fn null_keys_in_a_patch_do_not_hide_its_change() -> Result<()> {
    let nodes = Nodes::start(1).await?;
    nodes.admin(0)?.create_device("pump").await?;
    let mut patch = json!({ "setpoint": 99 });
    patch["$".repeat(40_000)] = Value::Null;
    for number in 0..100 {
        patch[format!("a{number}")] = Value::Null;
    }
    nodes.drover(0, &["twins", "patch", "pump", "--desired", &patch.to_string()]).await?;
    let record = nodes.drover(0, &["audit", "--json", "--action", "twin.update"]).await?;
    assert!(record.contains("setpoint"), "{record}");
    Ok(())
}
