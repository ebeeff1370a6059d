//! Tests imports of a registry that Azure IoT Hub has exported: by `drover import azure`, and by a job. Both break off in the middle.

use std::fs;

use anyhow::{Context, Result};
use drover_chaos::nodes::DEVICE_KEY;
use drover_tests::clients::Device;
use drover_tests::nodes::{Nodes, program};
use drover_tests::programs::Beside;
use drover_tests::service_sdks::connect;
use drover_tests::{needs, until, until_ok};
use serde_json::{Value, json};
use tokio::process::Command;

use crate::service_sdks::folder;

/// Enough for an import of some seconds.
const DEVICES: usize = 4_000;

fn line(id: &str, rate: u32) -> Value {
    let metadata = json!({ "$lastUpdated": "2024-05-01T10:00:00.1234567Z" });
    json!({
        "id": id, "eTag": "MQ==", "twinETag": "AAAAAAAAAAE=", "status": "enabled",
        "authentication": {
            "symmetricKey": { "primaryKey": DEVICE_KEY, "secondaryKey": DEVICE_KEY },
            "x509Thumbprint": { "primaryThumbprint": null, "secondaryThumbprint": null },
            "type": "sas",
        },
        "tags": { "site": "north" },
        "properties": {
            "desired": { "rate": rate, "$metadata": metadata, "$version": 17 },
            "reported": { "rate": rate, "$metadata": metadata, "$version": 40 },
        },
        "capabilities": { "iotEdge": false },
    })
}

fn file(lines: impl IntoIterator<Item = Value>) -> String {
    lines.into_iter().map(|line| line.to_string() + "\r\n").collect()
}

fn fleet() -> String {
    file((0..DEVICES).map(|number| line(&format!("d{number}"), 5)))
}

/// How many devices have their whole twin, and each part of it was written once.
async fn complete(nodes: &Nodes, index: usize) -> Result<Value> {
    let query = "SELECT COUNT() AS n FROM devices WHERE tags.site = 'north' AND properties.desired.rate = 5 \
                 AND properties.reported.rate = 5 AND version = 1 AND properties.reported.$version = 2";
    Ok(ask(nodes, index, "POST /devices/query", json!({ "query": query })).await?[0]["n"].take())
}

async fn ask(nodes: &Nodes, index: usize, request: &str, body: Value) -> Result<Value> {
    let request = format!("{request}?api-version=2021-04-12");
    connect(nodes, index).await?.ask(&request, &[], body.to_string().as_bytes()).await?.json()
}

async fn import(nodes: &Nodes, text: &str) -> Result<String> {
    let path = nodes.folder().join("devices.txt");
    fs::write(&path, text)?;
    nodes.drover(0, &["import", "azure", path.to_str().context("a path")?]).await
}

#[needs("time")]
#[tokio::test]
async fn an_import_that_breaks_off_is_completed_by_its_repeat() -> Result<()> {
    let mut nodes = Nodes::start(1).await?;
    let (admin, fleet) = (nodes.admin(0)?, fleet());
    let path = nodes.folder().join("first.txt");
    fs::write(&path, &fleet)?;
    let mut command = Command::new(program()?);
    let first =
        Beside::start(command.args(["import", "azure"]).arg(path).args(nodes.cli_arguments(0)?))?;
    until_ok("the second call of the import", async || admin.twin("d100").await).await;
    nodes.kill(0)?;
    let (has_succeeded, said) = first.end().await?;
    assert!(!has_succeeded && said.contains("the same command completes it"), "{said}");

    nodes.restart(0)?;
    nodes.until_ready().await;
    let there = complete(&nodes, 0).await?.as_u64().context("a count")? as usize;
    assert!((100..DEVICES).contains(&there), "{there}");
    let said = import(&nodes, &fleet).await?;
    assert!(said.starts_with(&format!("{} changed, {there} unchanged", DEVICES - there)), "{said}");
    assert_eq!(complete(&nodes, 0).await?, DEVICES);
    Ok(())
}

#[tokio::test]
async fn a_newer_export_changes_what_differs_and_leaves_devices_connected() -> Result<()> {
    let nodes = Nodes::start(1).await?;
    let admin = nodes.admin(0)?;
    let mut module = line("moved", 5);
    module["moduleId"] = "ai".into();
    let export = |rate| file([module.clone(), line("moved", rate), line("waiting", rate)]);
    import(&nodes, &export(5)).await?;
    Device::connect(nodes.mqtt(0), "moved/ai", DEVICE_KEY).await?;
    let mut moved = Device::connect(nodes.mqtt(0), "moved", DEVICE_KEY).await?;
    moved.subscribe_twin().await?;

    assert_eq!(import(&nodes, &export(5)).await?, "0 changed, 3 unchanged, 0 refused of 3\n");
    assert_eq!(import(&nodes, &export(6)).await?, "2 changed, 1 unchanged, 0 refused of 3\n");
    let (version, patch) = moved.desired().await?;
    assert_eq!((version, &patch["rate"]), (2, &json!(6)));
    // A device that has connected speaks for itself.
    for (id, reported) in [("moved", r#"{"rate":5}"#), ("waiting", r#"{"rate":6}"#)] {
        assert_eq!(admin.twin(id).await?.reported.context("a section")?.properties, reported);
    }

    for (second, problem, is_first_stored) in [
        (r#"{"id":"cut","authentica"#.to_owned(), "line 2: it is not JSON", false),
        (r#"{"id":"a","authentication":null}"#.to_owned(), "line 2: it has no keys", false),
        (line("a b", 1).to_string(), "line 2, a b: ", true),
    ] {
        let said = import(&nodes, &(file([line("first", 1)]) + &second)).await.expect_err(problem);
        assert!(said.to_string().contains(problem), "{said}");
        assert_eq!(admin.twin("first").await.is_ok(), is_first_stored, "{problem}");
    }
    Ok(())
}

#[needs("time")]
#[tokio::test]
async fn an_import_job_whose_node_is_killed_is_completed_by_another() -> Result<()> {
    let (folder, url) = folder()?;
    fs::write(folder.path().join("devices.txt"), fleet())?;
    let mut nodes = Nodes::start_with(3, &[("transfers.url", &url)]).await?;
    let job =
        json!({ "type": "import", "inputBlobContainerUri": url, "outputBlobContainerUri": url });
    let job = ask(&nodes, 0, "POST /jobs/create", job).await?;
    let request = format!("GET /jobs/{}", job["jobId"].as_str().context("an id")?);
    let admin = nodes.admin(0)?;
    until_ok("the first device", async || admin.twin("d0").await).await;
    let runners = |nodes: &Nodes| -> Vec<usize> {
        (0..3).filter(|index| nodes.log(*index).contains("began a transfer")).collect()
    };
    let first = *runners(&nodes).first().context("a node runs it")?;
    nodes.kill(first)?;

    let other = (first + 1) % 3;
    let look = async || ask(&nodes, other, &request, Value::Null).await.unwrap_or_default();
    let job = until("the end of the job", look, |job| job["endTimeUtc"].is_string()).await;
    assert_eq!((&job["status"], &job["failureReason"]), (&json!("completed"), &Value::Null));
    assert!(runners(&nodes).len() > 1, "the job had ended before its node was killed");
    assert_eq!(complete(&nodes, other).await?, DEVICES);
    Ok(())
}
