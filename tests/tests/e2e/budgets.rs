//! Tests conditions that are over their budget for one device: every user of the language says so, and other devices are served.

use anyhow::Result;
use drover_chaos::receiver::Receiver;
use drover_tests::clients::Device;
use drover_tests::nodes::{Nodes, program};
use drover_tests::{programs, until};
use serde_json::json;
use tokio::process::Command;

const PROBLEM: &str = "scans more than 4 MiB";

/// Holds for every array, but reads it 150 times.
fn costly(array: &str) -> String {
    format!("{}IS_ARRAY({array})", format!("ARRAY_CONTAINS({array}, 2) OR ").repeat(150))
}

/// The array of `large` is over the budget, in its message and in its twin. That of `small` is not.
async fn send(nodes: &Nodes) -> Result<()> {
    for (id, item) in [("large", "x".repeat(3_000)), ("small", String::new())] {
        let key = nodes.admin(0)?.create_device(id).await?;
        let document = json!({ "a": vec![item; 10] }).to_string();
        let mut device = Device::connect(nodes.mqtt(0), id, &key).await?;
        device.subscribe_twin().await?;
        assert_eq!(device.report(&document).await?, 204);
        device.send(&document).await?;
    }
    Ok(())
}

async fn until_warns(nodes: &Nodes, arguments: &[&str]) -> Result<()> {
    let mut command = Command::new(program()?);
    command.args(arguments).args(nodes.cli_arguments(0)?);
    let errors = async || {
        programs::output(&mut command)
            .await
            .map(|it| String::from_utf8_lossy(&it.stderr).into_owned())
    };
    let warns = |errors: &String| errors.contains("skipped large") && errors.contains(PROBLEM);
    until("a warning", errors, |errors| errors.as_ref().is_ok_and(warns)).await.map(drop)
}

async fn until_prints(nodes: &Nodes, arguments: &[&str], wanted: &str) -> String {
    until(
        wanted,
        async || nodes.drover(0, arguments).await.unwrap_or_default(),
        |said| said.contains(wanted),
    )
    .await
}

#[tokio::test]
async fn a_rule_warns_a_route_keeps_a_dead_letter_and_a_back_test_fails() -> Result<()> {
    let nodes = Nodes::start(1).await?;
    let receiver = Receiver::start([127, 0, 0, 1].into(), 0).await?;
    let (to, of_route) = (receiver.url("events"), costly("$body.a"));
    nodes.drover(0, &["routes", "put", "erp", "--to", &to, "--condition", &of_route]).await?;
    nodes.drover(0, &["rules", "put", "odd", "--when", &costly("a"), "--enable"]).await?;
    send(&nodes).await?;

    let letters = until_prints(&nodes, &["routes", "dead-letters", "erp"], PROBLEM).await;
    assert!(letters.contains("large") && !letters.contains("small"), "{letters}");
    until("the small message", async || receiver.taken().len(), |count| *count == 1).await;
    nodes.drover(0, &["routes", "replay", "erp"]).await?;
    until("the large message", async || receiver.taken().len(), |count| *count == 2).await;

    let refused =
        nodes.drover(0, &["rules", "test", "odd"]).await.expect_err("it is incomplete").to_string();
    assert!(refused.contains("for device large") && refused.contains(PROBLEM), "{refused}");
    // A rule that is new to a shard begins with the next message.
    let key = nodes.admin(0)?.create_device("large-2").await?;
    let mut device = Device::connect(nodes.mqtt(0), "large-2", &key).await?;
    let body = json!({ "a": ["x".repeat(30_000)] }).to_string();
    let log = async || device.send(&body).await.map(|()| nodes.log(0)).unwrap_or_default();
    until("the log to say it", log, |log| log.contains("a device was skipped")).await;
    until_warns(&nodes, &["rules", "get", "odd"]).await
}

#[tokio::test]
async fn a_query_fails_and_a_job_and_a_configuration_warn() -> Result<()> {
    let nodes = Nodes::start(1).await?;
    send(&nodes).await?;
    let condition = costly("properties.reported.a");
    for columns in ["*", "COUNT()"] {
        let query = format!("SELECT {columns} FROM devices WHERE {condition}");
        let refused =
            nodes.drover(0, &["query", &query]).await.expect_err("it is incomplete").to_string();
        assert!(refused.contains("for device large") && refused.contains(PROBLEM), "{refused}");
    }
    for (kind, verb, key) in
        [("jobs", "patch", "byJob"), ("configurations", "put", "byConfiguration")]
    {
        let desired = json!({ key: 1 }).to_string();
        nodes
            .drover(0, &[kind, verb, "all", "--devices", &condition, "--desired", &desired])
            .await?;
        until_prints(&nodes, &["twins", "get", "small"], key).await;
        until_warns(&nodes, &[kind, "get", "all"]).await?;
    }
    Ok(())
}
