//! Tests that a scoped caller works with its own devices at every door, and learns nothing of others. The scripts in
//! `tests/clients/scopes` contain the checks. They list the doors from the product, and fail for one that they do not know.

use anyhow::Result;
use drover_tests::nodes::{Layout, Nodes, program};
use drover_tests::{needs, programs, service_sdks};
use serde_json::json;

use crate::console::{given, person};

/// Runs a script of `tests/clients/scopes` against the first node. The environment adds the ports of gRPC and SQL.
async fn run(nodes: &Nodes, name: &str) -> Result<()> {
    let mut command = service_sdks::script(nodes, 0, &format!("scopes/{name}"))?;
    let drover = [vec![program()?.display().to_string()], nodes.cli_arguments(0)?].concat();
    command
        .env("DROVER", json!(drover).to_string())
        .env("AMQPS_PORTS", nodes.amqps(0).port().to_string())
        .env("GRPC_PORT", nodes.grpc(0).port().to_string())
        .env("SQL_PORT", nodes.sql(0).port().to_string());
    programs::run(&mut command).await.map(drop)
}

/// Each node leads some shards, so that scopes also travel between nodes.
#[needs(
    "npm",
    "python:azure-iot-device",
    "python:azure-iot-hub",
    "python:grpcio-reflection",
    "python:psycopg"
)]
#[tokio::test]
async fn every_door_filters_or_refuses_a_scoped_caller() -> Result<()> {
    let nodes = Nodes::start_in(3, Layout { shards: 4, groups: 3 }, &[]).await?;
    for script in
        ["fleet.py", "methods.py", "ports.py", "links.js", "owners.py", "moves.py", "logins.py"]
    {
        run(&nodes, script).await?;
    }
    Ok(())
}

/// Few shards, so that the scopes share their segments.
#[needs("python:azure-iot-device", "python:grpcio-reflection", "python:psycopg")]
#[tokio::test]
async fn scoped_sql_equals_a_where_and_a_moved_truck_has_a_history_cutoff() -> Result<()> {
    let mut nodes = Nodes::start_in(1, Layout { shards: 2, groups: 1 }, &[]).await?;
    for script in ["fleet.py", "trucks.py", "tables.py"] {
        run(&nodes, script).await?;
    }
    nodes.kill(0)?;
    nodes.set(0, "storage.seal_after", "1ms");
    nodes.set(0, "storage.segment_span", "2s");
    nodes.restart(0)?;
    nodes.until_ready().await;
    run(&nodes, "sealed.py").await
}

#[needs("chromium", "npm", "python:azure-iot-device", "python:grpcio-reflection")]
#[tokio::test]
async fn a_scoped_person_works_in_the_console_and_sees_no_other_device() -> Result<()> {
    let nodes = Nodes::start(1).await?;
    run(&nodes, "fleet.py").await?;
    let mut person = person("scoped", &given(&nodes)?)?;
    while person.says("seen").await? != "all" {}
    person.says("done").await.map(drop)
}
