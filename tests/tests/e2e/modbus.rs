//! The hub polls and writes at Modbus servers of other projects. The scripts in `tests/clients/modbus` contain the checks.

use anyhow::Result;
use drover_tests::nodes::{Layout, Nodes, program};
use drover_tests::{needs, programs, service_sdks};
use serde_json::json;

/// The servers listen at 127.0.0.2. The second network contains the link-local addresses.
const NETWORKS: (&str, &str) = ("modbus.networks", r#"["127.0.0.2", "169.0.0.0/8"]"#);

async fn run(count: usize, layout: Layout, script: &str) -> Result<()> {
    let nodes = Nodes::start_in(count, layout, &[NETWORKS]).await?;
    let mut members = Vec::new();
    for index in 0..count {
        let (process, port) = (nodes.process_id(index)?, nodes.grpc(index).port());
        members.push(json!({"process": process, "port": port}));
    }
    let drover = [vec![program()?.display().to_string()], nodes.cli_arguments(0)?].concat();
    let mut command = service_sdks::script(&nodes, 0, &format!("modbus/{script}"))?;
    command
        .env("DROVER", json!(drover).to_string())
        .env("GRPC_PORT", nodes.grpc(0).port().to_string())
        .env("NODES", json!(members).to_string());
    // A panic keeps the nodes' logs.
    programs::run(&mut command).await.expect("the script passes");
    Ok(())
}

// Debian's mbpoll brings libmodbus.
#[needs(
    "mbpoll",
    "python:grpcio-reflection",
    "python:pymodbus",
    "python:pysunspec2",
    "python:sdm-modbus"
)]
#[tokio::test]
async fn values_and_writes_equal_those_of_other_clients() -> Result<()> {
    run(1, Layout::DEFAULT, "values.py").await
}

#[needs("mbpoll", "python:grpcio-reflection", "python:pymodbus")]
#[tokio::test]
async fn a_late_cut_or_corrupt_response_stores_no_wrong_value() -> Result<()> {
    run(1, Layout::DEFAULT, "faults.py").await
}

#[needs("mbpoll", "python:grpcio-reflection", "python:pymodbus")]
#[tokio::test]
async fn a_failover_repeats_no_write_and_keeps_a_change_at_the_machine() -> Result<()> {
    run(3, Layout { shards: 2, groups: 1 }, "failover.py").await
}

/// With three groups, previews and problems also travel between nodes.
#[needs("mbpoll", "python:grpcio-reflection", "python:pymodbus")]
#[tokio::test]
async fn only_an_administrator_chooses_addresses_and_only_listed_ones_are_dialled() -> Result<()> {
    run(3, Layout { shards: 3, groups: 3 }, "access.py").await
}
