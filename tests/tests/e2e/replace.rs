//! Follows `docs/guides/replace.md`: a new gauge stops the pump, and a new meter keeps the consumption of its hall.

use std::time::UNIX_EPOCH;

use anyhow::Result;
use drover_tests::clients::Device;
use drover_tests::nodes::{Nodes, program};
use drover_tests::{programs, until};
use serde_json::json;
use tokio::process::Command;

use crate::rules::run;

const HOUR_MS: u64 = 3_600_000;
/// The selections of [`define_tank`] that the new gauge misses, besides a rule.
const MISSED: [&str; 4] = [
    "widget 2 (fleet) of the dashboard plant",
    "input ones of the asset tank",
    "route erp",
    "statement levels",
];

async fn connect(nodes: &Nodes, id: &str) -> Result<Device> {
    Device::connect(nodes.mqtt(0), id, &nodes.admin(0)?.create_device(id).await?).await
}

/// Replaces the gauge with the rights of a policy.
async fn replace_as(nodes: &Nodes, policy: &str) -> Result<String> {
    let connection = nodes.drover(0, &["policies", "connection-string", policy]).await?;
    let mut command = Command::new(program()?);
    command.args(["devices", "replace", "gauge-1", "gauge-2"]).args(nodes.endpoint_arguments(0));
    programs::run(command.args(["--connection-string", connection.trim()])).await
}

async fn define_tank(nodes: &Nodes) -> Result<()> {
    run(nodes, 0, r#"twins patch gauge-1 --tags {"site":"north"} --desired {"interval":5}"#)
        .await?;
    let stop = json!({
        "devices": "deviceId = 'gauge-1'", "when": "level > 3.8", "to": "pump", "desired": { "on": false },
    });
    let prefix = json!({ "devices": "STARTS_WITH(deviceId, 'gauge-1')", "when": "level > 9" });
    let ones = "ENDS_WITH(deviceId, '1')";
    let fleet = json!({ "show": "fleet", "devices": ones, "reading": "level" });
    let chart = json!({ "widgets": [{ "device": "gauge-1", "reading": "level" }, fleet] });
    let route = json!({
        "url": "http://127.0.0.1:9/", "condition": "$connectionDeviceId = 'gauge-1' AND $body.level > 9",
    });
    let page = json!({ "devices": "deviceId = 'gauge-1'", "steps": [{ "contacts": ["shift"] }] });
    run(nodes, 0, "contacts put shift --type webhook --url http://127.0.0.1:9/ --template {}")
        .await?;
    for (kind, name, document) in [
        ("rule", "tank-full", stop),
        ("rule", "old-gauges", prefix),
        ("asset", "tank", json!({ "inputs": { "gauge": "gauge-1", "ones": { "where": ones } } })),
        ("route", "erp", route),
        ("statement", "levels", json!({ "sql": "SELECT * FROM readings WHERE device LIKE '%-1'" })),
        ("dashboard", "plant", chart),
        ("notification", "page", page),
    ] {
        nodes.drover(0, &["definitions", "put", kind, name, &document.to_string()]).await?;
    }
    Ok(())
}

#[tokio::test]
async fn a_new_gauge_stops_the_pump_and_each_caller_changes_only_what_it_may() -> Result<()> {
    let nodes = Nodes::start(1).await?;
    let (mut old, mut new) = (connect(&nodes, "gauge-1").await?, connect(&nodes, "gauge-2").await?);
    let mut pump = connect(&nodes, "pump").await?;
    pump.subscribe_twin().await?;
    new.subscribe_twin().await?;
    define_tank(&nodes).await?;
    run(&nodes, 0, r#"twins patch gauge-1 --desired {"heat":true}"#).await?;
    old.subscribe_twin().await?;
    old.report(r#"{"heat":{"value":false,"ac":409,"av":3}}"#).await?;
    let replace = ["devices", "replace", "gauge-1", "gauge-2"];
    let plan = async || run(&nodes, 0, "devices replace gauge-1 gauge-2 --dry-run").await;
    let first = plan().await?;
    let steps = json!([
        "Add tags to gauge-2: replaces, site",
        "Add desired properties to gauge-2, which will get them: interval = 5",
        "Add the tag replacedBy to gauge-1",
        "Use gauge-2 in the rule tank-full",
        "Use gauge-2 in the asset tank",
        "Use gauge-2 in the dashboard plant",
        "Use gauge-2 in the notification page",
        "Disable gauge-1",
    ]);
    assert_eq!(first[0]["steps"], steps);
    for missed in MISSED {
        let warning = format!("The {missed} does not apply to gauge-2");
        assert!(first[0]["warnings"].to_string().contains(&warning), "{missed}: {first:?}");
    }
    for policy in ["service", "registryReadWrite"] {
        let error = replace_as(&nodes, policy).await.expect_err(policy).to_string();
        assert!(error.contains("lacks a permission"), "{error}");
    }
    assert_eq!(plan().await?, first, "neither a plan nor a refusal changes anything");

    let engineer = ["policies", "put", "fitter", "--permissions", "registry-write,service-connect"];
    nodes.drover(0, &engineer).await?;
    let said = replace_as(&nodes, "fitter").await?;
    assert!(said.contains("The desired property heat is not copied"), "{said}");
    assert!(said.contains("The rule old-gauges does not apply to gauge-2"), "{said}");
    assert!(said.contains("A notification names gauge-1") && !said.contains("page"), "{said}");
    assert!(said.contains("A route does not apply") && !said.contains("erp"), "{said}");
    assert_eq!(plan().await?[0]["steps"], json!([steps[6]]));
    nodes.drover(0, &replace).await?;
    assert!(nodes.drover(0, &replace).await?.contains("has already replaced"));
    old.until_closed().await?;
    let copied = new.desired().await?.1;
    assert!(copied["interval"] == 5 && copied.get("heat").is_none(), "{copied}");

    // A changed rule begins within moments.
    let overflow = async || {
        new.send(r#"{"level":4.5}"#).await?;
        nodes.drover(0, &["alarms", "list"]).await
    };
    until("the alarm", overflow, |it| it.as_ref().is_ok_and(|it| it.contains("gauge-2"))).await?;
    assert_eq!(pump.desired().await?.1["on"], false);
    let audit = async || nodes.drover(0, &["audit", "--actor", "fitter"]).await;
    let changed = ["gauge-1", "gauge-2", "tank-full", "plant"];
    let has_all = |text: &String| changed.iter().all(|it| text.contains(it));
    until("the audit records", audit, |it| it.as_ref().is_ok_and(has_all)).await?;

    for (ids, problem) in [
        ("pump pump", "give another id"),
        ("gauge-1 pump", "gauge-2 has replaced gauge-1"),
        ("pump gauge-1", "gauge-2 has replaced gauge-1"),
        ("pump gauge-2", "gauge-2 has replaced gauge-1"),
        ("pump tank", "asset"),
        ("pump gauge-3", "there is no device gauge-3"),
    ] {
        let error = run(&nodes, 0, &format!("devices replace {ids}")).await.expect_err(ids);
        assert!(error.to_string().contains(problem), "{error}");
    }
    Ok(())
}

#[tokio::test]
async fn a_hall_keeps_the_consumption_of_its_former_meters() -> Result<()> {
    let nodes = Nodes::start(1).await?;
    let mut at = UNIX_EPOCH.elapsed()?.as_secs() * 1_000 - 12 * HOUR_MS;
    for (id, counts) in
        [("m1", [5_000, 6_000]), ("m2", [0, 440]), ("m3", [7, 307]), ("other", [0, 50])]
    {
        let mut meter = connect(&nodes, id).await?;
        for kwh in counts {
            at += HOUR_MS;
            let sample = json!({ "ts": at, "values": { "kwh": kwh } });
            meter.send(&sample.to_string()).await?;
        }
    }
    run(&nodes, 0, r#"twins patch m1 --tags {"hall":3}"#).await?;
    run(&nodes, 0, r#"assets put hall {"inputs":{"meters":{"where":"tags.hall=3"}}}"#).await?;
    run(&nodes, 0, "devices replace m1 m2").await?;
    run(&nodes, 0, "devices replace m2 m3").await?;
    // One tag alone links nothing.
    run(&nodes, 0, r#"twins patch other --tags {"replacedBy":"m3"}"#).await?;

    let period = "--per day --since 2d";
    for (devices, kwh) in [
        ("deviceId='m3'", "1740"),
        ("tags.hall=3", "1740"),
        ("deviceId!='m3'", "50"),
        ("deviceId='m1'", "1000"),
    ] {
        let bars = run(&nodes, 0, &format!("consumption kwh --devices {devices} {period}")).await?;
        let sum: f64 = bars.iter().filter_map(|bar| bar["increase"].as_f64()).sum();
        assert_eq!(sum.to_string(), kwh, "{devices}");
    }
    let sql = "SELECT sum(increase) \
        FROM consumption('kwh', 'day', 'UTC', now() - interval '2 days', now()) WHERE assets ? 'hall'";
    assert_eq!(nodes.drover(0, &["sql", sql, "--csv"]).await?.lines().last(), Some("1740"));
    let members = ["sql", "SELECT member FROM asset_members", "--csv"];
    assert_eq!(nodes.drover(0, &members).await?.lines().collect::<Vec<_>>(), ["member", "m3"]);
    Ok(())
}
