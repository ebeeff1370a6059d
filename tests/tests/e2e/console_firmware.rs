//! Tests a campaign in the console. `tests/clients/console/firmware.js` has the person; this file has the devices.

use std::collections::BTreeMap;

use anyhow::{Result, ensure};
use drover_tests::clients::Device;
use drover_tests::nodes::Nodes;
use drover_tests::{needs, until_ok};
use serde_json::{Value, json};

use crate::console::{given, person, reader_key};

const MARKUP: &str = "<img src=x onerror='window.hacked=1'>";

#[needs("chromium", "npm")]
#[tokio::test]
async fn a_person_uploads_firmware_and_sees_its_campaign_stop_and_roll_back() -> Result<()> {
    let nodes = Nodes::start(1).await?;
    let mut keys = BTreeMap::new();
    for id in ["pump-1", "pump-2", "fan"] {
        keys.insert(id, nodes.admin(0)?.create_device(id).await?);
    }
    // Waits until the device is offered this version, and reports. It connects anew, because the person may take long.
    let answer = async |id: &str, offered: Option<&str>, report: Value| {
        until_ok("an offer", async || {
            let mut device = Device::connect(nodes.mqtt(0), id, &keys[id]).await?;
            device.subscribe_twin().await?;
            let (twin, mut report) = (device.twin().await?, report.clone());
            let offer = &twin["desired"]["firmware"];
            ensure!(offer["version"].as_str() == offered, "{id} is offered {offer}");
            report["id"] = offer["id"].clone();
            ensure!(device.report(&json!({ "firmware": report }).to_string()).await? == 204);
            Ok(())
        })
        .await;
    };
    let running = |version| json!({ "state": "running", "version": version });
    for (id, version) in [("pump-1", "1.0"), ("pump-2", "1.0"), ("fan", MARKUP)] {
        answer(id, None, running(version)).await;
    }
    let mut given = given(&nodes)?;
    given["reader"] = json!({ "policy": "serviceRead", "key": reader_key(&nodes).await? });
    let mut person = person("firmware", &given)?;
    // Each step has its own deadline, because a browser on a busy machine is slow.
    for step in ["signed in", "refused", "inspected", "uploaded", "inspected"] {
        person.says(step).await?;
    }

    let first = person.says("offered").await?;
    answer(&first, Some("2.0"), running("2.0")).await;
    let second = person.says("offered").await?;
    answer(&second, Some("2.0"), json!({ "state": "failed", "error": MARKUP })).await;
    person.says("rolling back").await?;
    answer(&first, Some("1.0"), running("1.0")).await;
    person.says("done").await.map(drop)
}
