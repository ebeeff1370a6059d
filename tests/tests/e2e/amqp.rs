//! Tests AMQP and the Event Hubs endpoint with third-party clients. The scripts in `tests/clients/amqp` contain the checks. This file
//! starts, restarts and kills their nodes.

use anyhow::Result;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use drover_chaos::ports;
use drover_tests::balancer::Balancer;
use drover_tests::certificates::Identity;
use drover_tests::nodes::{Layout, Nodes, program};
use drover_tests::programs::{self, Running};
use drover_tests::{needs, service_sdks};
use serde_json::json;
use tokio::process::Command;

use crate::https::with_files;

/// A script of `tests/clients/amqp` for the node `index` of `count`. Besides what [`service_sdks::script`] sets, its environment has:
///
/// - `AMQPS_PORTS`: the ports of all nodes, separated by commas.
/// - `DROVER`: the program and its arguments for this node, as a JSON array.
/// - `METRICS`: the URL of this node's metrics.
fn script(nodes: &Nodes, index: usize, count: usize, name: &str) -> Result<Command> {
    let mut command = service_sdks::script(nodes, index, &format!("amqp/{name}"))?;
    let ports: Vec<_> = (0..count).map(|node| nodes.amqps(node).port().to_string()).collect();
    let drover = [vec![program()?.display().to_string()], nodes.cli_arguments(index)?].concat();
    command
        .env("AMQPS_PORTS", ports.join(","))
        .env("DROVER", json!(drover).to_string())
        .env("METRICS", format!("http://{}/metrics", nodes.http(index)));
    Ok(command)
}

/// The scripts expect four partitions. Each node leads some.
async fn start(count: usize, settings: &[(&str, &str)]) -> Result<Nodes> {
    let groups = if count == 3 { 3 } else { 0 };
    Nodes::start_in(count, Layout { shards: 4, groups }, settings).await
}

async fn run(nodes: &Nodes, count: usize, name: &str) -> Result<()> {
    programs::run(&mut script(nodes, 0, count, name)?).await.map(drop)
}

#[needs("python:azure-eventhub", "python:azure-iot-device", "python:azure-iot-hub")]
#[tokio::test]
async fn the_sdks_for_python_read_events_and_send_commands_over_each_transport() -> Result<()> {
    run(&start(1, &[]).await?, 1, "back_end.py").await
}

#[needs("npm", "time")]
#[tokio::test]
async fn events_read_alike_fresh_and_sealed_until_retention_removes_them() -> Result<()> {
    let mut nodes = start(1, &[]).await?;
    let read = async |nodes: &Nodes, state| {
        let said = programs::run(script(nodes, 0, 1, "event_hubs.js")?.arg(state)).await?;
        anyhow::Ok(said.lines().find(|line| line.starts_with("read ")).map(str::to_owned))
    };
    let fresh = read(&nodes, "fresh").await?;
    restart_with(&mut nodes, &[("storage.seal_after", "1ms"), ("storage.segment_span", "2s")])
        .await?;
    assert!(fresh.is_some());
    assert_eq!(read(&nodes, "sealed").await?, fresh);
    restart_with(&mut nodes, &[("retention.age", "5s")]).await?;
    read(&nodes, "removed").await?;
    assert!(crate::gaps::gaps(&nodes).await["event-hubs late"] > 0);
    Ok(())
}

async fn restart_with(nodes: &mut Nodes, settings: &[(&str, &str)]) -> Result<()> {
    nodes.kill(0)?;
    for (key, value) in settings {
        nodes.set(0, key, value);
    }
    nodes.restart(0)?;
    nodes.until_ready().await;
    Ok(())
}

#[needs("npm", "time")]
#[tokio::test]
async fn limits_epochs_and_routes_of_readers_hold_at_every_node() -> Result<()> {
    let nodes = start(5, &[]).await?;
    let mut shards = nodes.admin(0)?.status().await?.shards.into_iter();
    assert!(
        shards.any(|it| it.shard.is_some() && it.replicas.iter().all(|replica| replica.node != 1)),
        "the first node lacks a shard"
    );
    run(&nodes, 5, "readers.js").await
}

#[needs(
    "npm",
    "python:azure-eventhub",
    "python:azure-eventhub-checkpointstoreblob",
    "python:azure-iot-device"
)]
#[tokio::test]
async fn two_consumers_with_checkpoints_miss_no_message_when_a_node_is_killed() -> Result<()> {
    let mut nodes = start(3, &[]).await?;
    let storage = ports::consecutive(1)?.to_string();
    let mut azurite = Command::new(programs::clients().join("node/node_modules/.bin/azurite-blob"));
    azurite
        .env("AZURITE_ACCOUNTS", format!("plant:{}", STANDARD.encode([b'k'; 32])))
        .args(["--blobPort", &storage, "--inMemoryPersistence", "--silent"])
        .args(["--skipApiVersionCheck", "--disableTelemetry"])
        .current_dir(nodes.folder());
    let _azurite = Running::start(&mut azurite)?;
    let balancer = Balancer::start(nodes.amqps(0)).await?;
    let ports = [balancer.port(), nodes.amqps(1).port()].map(|port| port.to_string());
    let mut consumers =
        Running::start(script(&nodes, 2, 3, "checkpoints.py")?.args(ports).arg(storage))?;
    consumers.says("prepared").await?;
    consumers.says("kill").await?;
    balancer.set_target(Some(nodes.amqps(2)));
    nodes.kill(0)?;
    consumers.says("recovered").await?;
    consumers.says("done").await.map(drop)
}

#[needs("npm")]
#[tokio::test]
async fn the_service_sdk_for_node_sends_commands_and_shares_feedback_and_files() -> Result<()> {
    let (nodes, _folder) = with_files(3).await?;
    run(&nodes, 3, "service.js").await
}

#[needs("npm")]
#[tokio::test]
async fn the_device_sdk_for_node_does_its_whole_job_over_amqp() -> Result<()> {
    let mut nodes = start(1, &[]).await?;
    let (certificate, key) = Identity::self_signed("meter")?.write(nodes.folder(), "meter")?;
    let mut devices = Running::start(script(&nodes, 0, 1, "devices.js")?.args([certificate, key]))?;
    devices.says("restart").await?;
    nodes.stop(0)?;
    nodes.restart(0)?;
    devices.says("done").await.map(drop)
}

#[needs("npm", "time")]
#[tokio::test]
async fn devices_on_one_connection_stay_apart_and_have_one_session_each() -> Result<()> {
    let limits =
        [("limits.device_bytes_per_second", "32KiB"), ("limits.device_bytes_burst", "1MiB")];
    run(&start(3, &limits).await?, 3, "gateway.js").await
}

#[needs("debian-python:proton")]
#[tokio::test]
async fn qpid_proton_logs_in_with_a_user_and_a_password() -> Result<()> {
    let nodes = start(1, &[]).await?;
    let ours = script(&nodes, 0, 1, "plain.py")?;
    let environment = ours.as_std().get_envs().filter_map(|(name, value)| Some((name, value?)));
    let mut debians = Command::new(programs::DEBIAN_PYTHON);
    programs::run(debians.args(ours.as_std().get_args()).envs(environment)).await.map(drop)
}

#[needs("npm", "time")]
#[tokio::test]
async fn bad_amqp_gets_its_condition_within_bounded_memory_and_others_go_on() -> Result<()> {
    let settings = [
        ("limits.device_bytes_per_second", "0"),
        ("limits.connect_timeout", "10s"),
        ("amqp.idle_timeout", "10s"),
    ];
    run(&start(1, &settings).await?, 1, "bad_input.js").await
}
