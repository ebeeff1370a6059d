//! Tests the service REST API with Azure's service SDKs (`tests/clients/service*`), and with plain requests for what those do not
//! send. `docs/reference/compatibility.md` lists the functions that work and names these tests.

use anyhow::{Context, Result};
use drover_chaos::sas;
use drover_proto::admin::authentication::Kind;
use drover_proto::admin::{CertificateAuthority, ListPoliciesRequest};
use drover_tests::certificates::Authority;
use drover_tests::clients::HOST;
use drover_tests::nodes::Nodes;
use drover_tests::service_sdks::{connect, script};
use drover_tests::{needs, programs};
use tempfile::TempDir;

const VERSION: &str = "?api-version=2021-04-12";

/// A folder, and its URL.
pub(crate) fn folder() -> Result<(TempDir, String)> {
    let folder = tempfile::tempdir()?;
    let url = format!("file://{}", folder.path().display());
    Ok((folder, url))
}

#[needs("python:azure-iot-device", "python:azure-iot-hub")]
#[tokio::test]
async fn the_service_sdk_for_python_does_its_whole_job() -> Result<()> {
    let (_folder, url) = folder()?;
    let nodes = Nodes::start_with(1, &[("transfers.url", &url)]).await?;
    let admin = nodes.admin(0)?;
    admin.create_device("mailbox").await?;
    for command in ["one", "two"] {
        admin.send_command("mailbox", command).await?;
    }
    let hub = nodes.drover(0, &["policies", "connection-string", "iothubowner", "--https"]).await?;
    programs::run(script(&nodes, 0, "service.py")?.env("HUB", hub.trim()).arg(url)).await.map(drop)
}

#[needs("npm")]
#[tokio::test]
async fn the_service_sdk_for_node_does_its_whole_job() -> Result<()> {
    let (_folder, url) = folder()?;
    let nodes =
        Nodes::start_with(1, &[("transfers.url", &url), ("transfers.blob_host", "127.0.0.1")])
            .await?;
    programs::run(script(&nodes, 0, "service.js")?.arg(url)).await.map(drop)
}

#[needs("npm", "time")]
#[tokio::test]
async fn each_error_of_a_back_end_is_an_exception_of_its_sdk() -> Result<()> {
    let nodes = Nodes::start_with(1, &[("uploads.url", "")]).await?;
    programs::run(script(&nodes, 0, "service_errors.js")?.arg("backEnd")).await.map(drop)
}

#[needs("npm", "time")]
#[tokio::test]
async fn each_error_of_a_device_over_https_is_an_exception_of_its_sdk() -> Result<()> {
    let limits = [("limits.device_messages_per_second", "1"), ("limits.device_burst", "1")];
    let nodes = Nodes::start_with(1, &limits).await?;
    programs::run(script(&nodes, 0, "service_errors.js")?.arg("device")).await.map(drop)
}

#[needs("npm", "time")]
#[tokio::test]
async fn a_full_node_tells_the_sdk_to_try_again() -> Result<()> {
    let nodes = Nodes::start_with(1, &[("limits.requests", "8")]).await?;
    programs::run(script(&nodes, 0, "service_errors.js")?.arg("busy")).await.map(drop)
}

#[needs("npm", "time")]
#[tokio::test]
async fn a_hub_without_a_majority_tells_the_sdk_to_try_again() -> Result<()> {
    let mut nodes = Nodes::start(3).await?;
    nodes.kill(1)?;
    nodes.kill(2)?;
    programs::run(script(&nodes, 0, "service_errors.js")?.arg("withoutMajority")).await.map(drop)
}

#[tokio::test]
async fn each_policy_may_do_over_rest_what_its_permissions_say_and_no_more() -> Result<()> {
    let nodes = Nodes::start(1).await?;
    let mut admin = nodes.admin(0)?;
    let key = admin.create_device("pump").await?;
    let own = sas::token(&format!("{HOST}/devices/pump"), &key, None)?;
    let mut tokens = vec![("nobody".to_owned(), None), ("pump".to_owned(), Some(own))];
    for policy in admin.cluster.list_policies(ListPoliciesRequest {}).await?.into_inner().policies {
        let token = sas::token(HOST, &policy.primary_key, Some(&policy.name))?;
        tokens.push((policy.name, Some(token)));
    }
    let allowed = [
        (
            "registryRead registryReadWrite service serviceRead",
            &[
                "GET /devices",
                "GET /devices/pump",
                "GET /devices/a/modules",
                "POST /devices/query",
                "GET /statistics/service",
            ][..],
        ),
        (
            "registryReadWrite",
            &[
                "PUT /devices/a",
                "DELETE /devices/a",
                "PUT /devices/a/modules/b",
                "DELETE /devices/a/modules/b",
                "POST /devices",
                "POST /jobs/create",
                "GET /jobs",
                "DELETE /jobs/a",
            ],
        ),
        ("service serviceRead", &["GET /twins/pump", "GET /digitaltwins/pump"]),
        (
            "service",
            &[
                "PATCH /twins/a",
                "PUT /twins/a/modules/b",
                "POST /twins/a/methods",
                "PATCH /digitaltwins/a",
                "POST /digitaltwins/a/commands/b",
                "DELETE /devices/a/commands",
                "GET /messages/serviceBound/feedback",
            ],
        ),
    ];
    let mut hub = connect(&nodes, 0).await?;
    for (name, token) in tokens.into_iter().filter(|(name, _)| name != "iothubowner") {
        hub.token = token;
        let jobs = br#"{"query":"SELECT * FROM devices.jobs"}"#;
        let answer = hub.ask(&format!("POST /devices/query{VERSION}"), &[], jobs).await?;
        assert_eq!(answer.status != 401, name.starts_with("service"), "{name}");
        for (policies, requests) in allowed {
            for request in requests {
                let answer = hub.ask(&format!("{request}{VERSION}"), &[], b"").await?;
                let may = policies.split(' ').any(|policy| policy == name);
                assert_eq!(answer.status != 401, may, "{name}: {request}");
                let has_key = String::from_utf8(answer.body)?.contains(&key);
                assert!(!has_key || name.starts_with("registry"), "{name}: {request}");
            }
        }
    }
    Ok(())
}

#[tokio::test]
async fn requests_are_understood_as_other_clients_write_them() -> Result<()> {
    let nodes = Nodes::start(1).await?;
    let admin = nodes.admin(0)?;
    admin.register_authority("ours", &Authority::new("ours")?).await?;
    let ours = Kind::CertificateAuthority(CertificateAuthority { name: "ours".to_owned() });
    admin.create_device_with("Pump", ours).await?;
    let mut hub = connect(&nodes, 0).await?;

    let java = "Accept: text/html, image/gif, image/jpeg, *; q=.2, */*; q=.2";
    let twin = hub.ask("GET /Twins/Pump/?api-version=2016-11-14", &[java], b"").await?;
    let unquoted = format!("If-Match: {}", twin.json()?["etag"].as_str().context("an etag")?);
    let (request, patch) =
        (format!("PATCH /twins/Pump{VERSION}"), br#"{"tags":{"a":1.50},"properties":null}"#);
    let patched = String::from_utf8(hub.ask(&request, &[&unquoted], patch).await?.body)?;
    assert!(patched.contains(r#""tags":{"a":1.50}"#), "{patched}");
    assert_eq!(hub.ask(&request, &[&unquoted], patch).await?.status, 412);

    // No SDK knows the name of an authority, and none must remove it.
    let body = br#"{"status":"Disabled","authentication":{"type":"CERTIFICATE_AUTHORITY","symmetricKey":null}}"#;
    let device =
        hub.ask(&format!("PUT /devices/Pump{VERSION}"), &["If-Match: *"], body).await?.json()?;
    assert_eq!([&device["status"], &device["authentication"]["authority"]], ["disabled", "ours"]);

    // The console has a page at this address.
    let page = hub.ask("GET /devices/Pump", &["Accept: text/html"], b"").await?;
    assert_eq!(page.header("iothub-errorcode"), None);
    Ok(())
}
