//! Tests archives: routes that write Parquet files, as DuckDB reads them.

use std::fs;
use std::path::Path;

use anyhow::Result;
use drover_chaos::http::metric;
use drover_tests::clients::Device;
use drover_tests::nodes::Nodes;
use drover_tests::programs::{self, python};
use drover_tests::{needs, until};
use serde_json::{Value, json};

/// Messages are sealed at the first look, and each look takes up to ten seconds.
pub(crate) const SEALED_SOON: [(&str, &str); 2] =
    [("storage.seal_after", "1ms"), ("storage.segment_span", "1s")];

async fn read(folder: &Path) -> Result<Value> {
    let found = programs::run(python("archive.py").arg(folder)).await?;
    Ok(serde_json::from_str(&found)?)
}

/// Sends these temperatures, each in a message of its own.
async fn send(nodes: &Nodes, device: &str, key: &str, temperatures: [i64; 20]) -> Result<()> {
    let mut device = Device::connect(nodes.mqtt(0), device, key).await?;
    for temperature in temperatures {
        device.send(&json!({ "temperature": temperature }).to_string()).await?;
    }
    Ok(())
}

#[needs("python:duckdb")]
#[tokio::test]
async fn duckdb_reads_an_archive_while_it_is_written_and_nothing_is_missing() -> Result<()> {
    let mut nodes = Nodes::start_with(3, &SEALED_SOON).await?;
    let key = nodes.admin(0)?.create_device("truck").await?;
    send(&nodes, "truck", &key, std::array::from_fn(|n| i64::from(n as u8))).await?;
    let sealed = async || {
        let page = nodes.get(0, "/metrics").await.unwrap_or_default();
        metric(&page, "drover_storage_sealed_messages_total")
    };
    until("the first messages are in a segment", sealed, |sealed| *sealed > Some(19.0)).await;

    let folder = tempfile::tempdir()?;
    let to = format!("file://{}", folder.path().display());
    let put = ["routes", "put", "archive", "--to", &to, "--format", "parquet", "--every", "1s"];
    nodes.drover(0, &[&put[..], &["--from-beginning"]].concat()).await?;
    for round in 1..5 {
        let first = round * 20;
        send(&nodes, "truck", &key, std::array::from_fn(|n| first + i64::from(n as u8))).await?;
        if round == 2 {
            nodes.kill(2)?;
            nodes.restart(2)?;
            nodes.until_ready().await;
        }
        // A file that is being written must not disturb the reader.
        read(folder.path()).await?;
    }
    let found = async || read(folder.path()).await.unwrap_or_default();
    let all = json!({ "truck": [100, 49.5, 99.0] });
    until("DuckDB finds every reading", found, |found| *found == all).await;
    Ok(())
}

#[needs("python:duckdb")]
#[tokio::test]
async fn what_comes_while_the_archive_is_gone_is_written_when_it_is_back() -> Result<()> {
    let nodes = Nodes::start_with(1, &SEALED_SOON).await?;
    let key = nodes.admin(0)?.create_device("truck").await?;
    let location = tempfile::tempdir()?;
    let (folder, aside) = (location.path().join("archive"), location.path().join("aside"));
    fs::create_dir(&folder)?;
    let to = format!("file://{}", folder.display());
    let put = ["routes", "put", "archive", "--to", &to, "--format", "parquet", "--every", "1s"];
    nodes.drover(0, &put).await?;
    let found = async || read(&folder).await.unwrap_or_default();
    send(&nodes, "truck", &key, std::array::from_fn(|n| i64::from(n as u8))).await?;
    let some = json!({ "truck": [20, 9.5, 19.0] });
    until("the first readings are written", found, |found| *found == some).await;

    fs::rename(&folder, &aside)?;
    fs::write(&folder, "a file stands in the way")?;
    send(&nodes, "truck", &key, std::array::from_fn(|n| 20 + i64::from(n as u8))).await?;
    let shown = async || nodes.drover(0, &["routes", "get", "archive"]).await.unwrap_or_default();
    until("the route says what is wrong", shown, |shown| shown.contains("Not a directory")).await;

    fs::remove_file(&folder)?;
    fs::rename(&aside, &folder)?;
    let all = json!({ "truck": [40, 19.5, 39.0] });
    until("nothing is missing", found, |found| *found == all).await;
    Ok(())
}
