//! Searches for inputs that make a node take much memory, panic or hang (P6). The scripts in `tests/clients/hostile` send hostile
//! values to every field that the product lists, and name the input at which the node fails.

use anyhow::Result;
use drover_proto::admin::types_client::TypesClient;
use drover_proto::admin::{BulkCreateDevicesRequest, CreateDeviceRequest, TryTypeRequest};
use drover_tests::clients::Admin;
use drover_tests::nodes::{Layout, Nodes};
use drover_tests::{needs, programs, service_sdks};
use serde_json::json;
use tempfile::TempDir;

use crate::users::Terminal;

async fn search(script: &str) -> Result<()> {
    search_with(script, &[]).await
}

/// Runs a script against a node that seals at once, and delays no input.
async fn search_with(script: &str, more_settings: &[(&str, &str)]) -> Result<()> {
    let folders = [TempDir::new()?, TempDir::new()?];
    let [uploads, transfers] =
        folders.each_ref().map(|it| format!("file://{}", it.path().display()));
    let settings = [
        ("limits.device_bytes_per_second", "1GiB"),
        ("limits.login_failures", "0"),
        ("storage.seal_after", "1ms"),
        ("storage.segment_span", "2s"),
        ("transfers.url", transfers.as_str()),
        ("uploads.url", uploads.as_str()),
    ];
    let settings = [&settings, more_settings].concat();
    let nodes = Nodes::start_in(1, Layout { shards: 1, groups: 1 }, &settings).await?;
    let mut command = service_sdks::script(&nodes, 0, &format!("hostile/{script}"))?;
    command
        .env("GRPC_PORT", nodes.grpc(0).port().to_string())
        .env("HTTP_PORT", nodes.http(0).port().to_string())
        .env("TRANSFERS_URL", &transfers)
        .env("NODE_PID", nodes.process_id(0)?.to_string());
    programs::run(&mut command).await.map(drop)
}

#[needs("python:azure-iot-device", "python:grpcio-reflection")]
#[tokio::test]
async fn no_field_of_a_method_exhausts_the_node() -> Result<()> {
    search("methods.py").await
}

#[needs("python:azure-iot-device", "python:grpcio-reflection")]
#[tokio::test]
async fn no_member_of_a_definition_exhausts_the_node() -> Result<()> {
    search("definitions.py").await
}

#[needs("python:azure-iot-device", "python:grpcio-reflection")]
#[tokio::test]
async fn no_request_over_https_exhausts_the_node() -> Result<()> {
    search("requests_over_https.py").await
}

#[needs("python:azure-iot-device", "python:grpcio-reflection")]
#[tokio::test]
async fn no_message_of_a_device_exhausts_the_node() -> Result<()> {
    search("devices.py").await
}

#[needs("python:azure-iot-device", "python:grpcio-reflection")]
#[tokio::test]
async fn small_requests_do_not_decode_many_large_twins_at_once() -> Result<()> {
    // The last of 120 requests waits for all others. In a test build that takes two seconds of CPU, and over ten on a busy machine.
    search_with("twins.py", &[("limits.request_timeout", "60s")]).await
}

#[tokio::test]
async fn a_trial_or_a_list_that_would_multiply_its_request_is_refused() -> Result<()> {
    let nodes = Nodes::start(1).await?;
    let session = Terminal::of(&nodes, "vera", "--role viewer").await?.authorization()?;
    let viewer = Admin::with_credential(&nodes.ca(), nodes.grpc(0), Some(&session))?;
    let (mut admin, before) = (nodes.admin(0)?, nodes.peak_mib(0)?);
    let fat = vec![json!({"": {"": {"": {"": {"": ""}}}}}); 900];
    let document = json!({
        "own": ["acme/{device}"],
        "down": {"*": {"topic": "acme/{device}", "body": vec!["{value}"; 2_000]}},
        "examples": [{"command": "set", "value": fat, "topic": "acme/example", "payload": "x"}],
    });
    let (name, document) = ("acme".to_owned(), document.to_string());
    let request = TryTypeRequest { name, document, ..Default::default() };
    let tried = TypesClient::new(viewer.service.clone()).try_type(request).await?.into_inner();
    assert!(tried.failed_examples.concat().contains("use fewer placeholders"), "{tried:?}");

    let devices = vec![CreateDeviceRequest::default(); 200_000];
    let created = admin.devices.bulk_create_devices(BulkCreateDevicesRequest { devices }).await;
    let refused = created.expect_err("it is over the budget");
    assert!(refused.message().contains("send fewer items"), "{refused}");
    let after = nodes.peak_mib(0)?;
    assert!(after < before + 150, "the peak rose from {before} MiB to {after} MiB");
    Ok(())
}
