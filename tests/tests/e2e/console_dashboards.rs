//! Tests the widgets of dashboards, and the calls behind them. `tests/clients/console/dashboards.js` has the person; this file has the devices.

use anyhow::Result;
use drover_proto::admin::{
    BulkCreateDevicesRequest, CreateDeviceRequest, ListLatestReadingsRequest,
    SummarizeFleetReadingsRequest, UpdateTwinRequest,
};
use drover_tests::clients::Device;
use drover_tests::needs;
use drover_tests::nodes::Nodes;
use prost_types::{Duration, Timestamp};
use serde_json::{Value, json};
use tonic::Code;

use crate::console::{given, person, reader_key};

const MARKUP: &str = "<img src=x onerror='window.hacked=1'>\n=1+1";

/// A connected device with these tags.
async fn connect(nodes: &Nodes, id: &str, tags: Value) -> Result<Device> {
    let mut admin = nodes.admin(0)?;
    let key = admin.create_device(id).await?;
    let (device_id, tags) = (id.to_owned(), tags.to_string());
    admin
        .twins
        .patch_twin(UpdateTwinRequest { device_id, tags, ..UpdateTwinRequest::default() })
        .await?;
    Device::connect(nodes.mqtt(0), id, &key).await
}

#[tokio::test]
async fn the_hub_summarizes_the_devices_of_a_condition_within_a_budget() -> Result<()> {
    let nodes = Nodes::start(1).await?;
    let mut admin = nodes.admin(0)?;
    let hour_s = (drover_base::clock::unix_s() / 3_600 - 1) * 3_600;
    for (id, site, flows) in
        [("a", "north", &[1, 2, 3][..]), ("b", "north", &[10]), ("c", "south", &[99])]
    {
        let mut device = connect(&nodes, id, json!({ "site": site })).await?;
        for (second, flow) in (1..).zip(flows) {
            device.send(&json!({ "ts": hour_s + second, "flow": flow }).to_string()).await?;
        }
    }
    let at = |seconds: u64| Some(Timestamp { seconds: seconds.cast_signed(), nanos: 0 });
    let summary = |devices: &str, seconds| SummarizeFleetReadingsRequest {
        devices: devices.to_owned(),
        name: "flow".to_owned(),
        from: at(hour_s),
        until: at(hour_s + 3_600),
        every: Some(Duration { seconds, nanos: 0 }),
    };
    let table = |devices: &str, names| ListLatestReadingsRequest {
        devices: devices.to_owned(),
        names: vec!["[[flow]]".to_owned(); names],
    };
    let (north, mut client) = ("tags.site = 'north'", admin.readings.clone());
    let found = client.summarize_fleet_readings(summary(north, 3_600)).await?.into_inner();
    let figures: Vec<_> = found.buckets.iter().map(|it| [it.least, it.mean, it.greatest]).collect();
    assert_eq!((figures, found.devices, found.truncated), (vec![[1.0, 6.0, 10.0]], 2, false));
    let found = client.list_latest_readings(table(north, 1)).await?.into_inner();
    let values: Vec<_> =
        found.devices.iter().map(|it| (&*it.device_id, &*it.readings[0].value)).collect();
    assert_eq!((values, found.truncated), (vec![("a", "3"), ("b", "10")], false));

    for (field, refused) in [
        ("every", client.summarize_fleet_readings(summary(north, 1)).await.map(drop)),
        (
            "devices",
            client.summarize_fleet_readings(summary("true GROUP BY status", 60)).await.map(drop),
        ),
        ("names", client.list_latest_readings(table(north, 9)).await.map(drop)),
    ] {
        let status = refused.expect_err(field);
        assert!(
            status.code() == Code::InvalidArgument && status.message().starts_with(field),
            "{status}"
        );
    }
    for batch in 0..5 {
        let device = |number| CreateDeviceRequest {
            id: format!("idle-{batch}-{number}"),
            ..CreateDeviceRequest::default()
        };
        let devices = (0..100).map(device).collect();
        admin.devices.bulk_create_devices(BulkCreateDevicesRequest { devices }).await?;
    }
    assert!(client.summarize_fleet_readings(summary("", 3_600)).await?.into_inner().truncated);
    let found = client.list_latest_readings(table("", 1)).await?.into_inner();
    assert_eq!((found.devices.len(), found.truncated), (100, true));
    Ok(())
}

#[needs("chromium", "npm")]
#[tokio::test]
async fn every_widget_shows_hostile_values_and_a_control_waits_for_its_device() -> Result<()> {
    let nodes = Nodes::start(1).await?;
    let meanings = json!({ "readings": { "flow": { "unit": "l/s" }, "pressure": { "label": "=1+1", "unit": "bar" } } });
    nodes.drover(0, &["definitions", "put", "device-type", "pump", &meanings.to_string()]).await?;
    let rule = ["rules", "put", "much", "--when", "flow > 5", "--alarm", "critical", "--enable"];
    nodes.drover(0, &[&rule[..], &["--text", "<b>Too much</b>"]].concat()).await?;
    let tags = |name| json!({ "deviceType": "pump", "name": name });
    let mut fan = connect(&nodes, "fan", json!({})).await?;
    let mut hostile = connect(&nodes, "pump-2", tags("<i>Second</i>")).await?;
    let _silent = connect(&nodes, "pump-3", tags("Third")).await?;
    let mut pump = connect(&nodes, "pump-1", tags("First")).await?;
    let last_week_s = drover_base::clock::unix_s() - 7 * 86_400 - 60;
    fan.send(&json!({ "ts": last_week_s, "level": 1.5 }).to_string()).await?;
    // A new rule begins within moments.
    while nodes.drover(0, &["alarms", "list", "--json"]).await?.lines().count() < 3 {
        fan.send(r#"{"flow":1000,"level":3.5,"door":true}"#).await?;
        pump.send(r#"{"flow":10,"pressure":2.5}"#).await?;
        hostile
            .send(&json!({ "flow": 20, "pressure": 1e308, "state": MARKUP }).to_string())
            .await?;
    }
    hostile.subscribe_twin().await?;
    hostile.report(&json!({ "run": MARKUP, "rate": { "toString": 1e308 } }).to_string()).await?;
    pump.subscribe_twin().await?;
    pump.report(r#"{"run":false,"rate":1}"#).await?;

    let mut given = given(&nodes)?;
    given["reader"] = json!({ "policy": "serviceRead", "key": reader_key(&nodes).await? });
    let mut person = person("widgets", &given)?;
    person.says("switched").await?;
    assert_eq!(pump.desired().await?.1["run"], true);
    pump.report(r#"{"run":true}"#).await?;
    person.says("set").await?;
    let (version, desired) = pump.desired().await?;
    assert_eq!(desired["rate"], 7.5);
    let refusal = json!({ "rate": { "value": 1, "ac": 400, "av": version, "ad": "too fast" } });
    pump.report(&refusal.to_string()).await?;
    person.says("refused").await?;
    pump.send(r#"{"flow":12,"pressure":2.5}"#).await?;
    drop(pump);
    for step in ["exported", "accessible", "inspected", "added", "edited", "gauged", "viewed"] {
        person.says(step).await?;
    }
    for step in ["rested", "arranged", "done"] {
        person.says(step).await?;
    }
    Ok(())
}
