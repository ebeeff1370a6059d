//! Tests certificates by ACME against Pebble, behind a load balancer.

use std::collections::BTreeSet;
use std::fs;
use std::net::SocketAddr;

use anyhow::{Context, Result, ensure};
use drover_chaos::http::metric;
use drover_chaos::mqtt::link::Tls;
use drover_chaos::sas;
use drover_tests::balancer::Balancer;
use drover_tests::clients::{Device, Login};
use drover_tests::nodes::{Nodes, program};
use drover_tests::pebble::Pebble;
use drover_tests::{needs, programs, until, until_ok};
use serde_json::Value;
use tokio::process::Command;

/// The load balancer does not reach a node yet.
async fn start(count: usize, name: &str, lifetime_s: u32) -> Result<(Balancer, Pebble, Nodes)> {
    let balancer = Balancer::start("127.0.0.1:1".parse()?).await?;
    let pebble = Pebble::start(balancer.port(), lifetime_s).await?;
    let settings =
        [("acme.host_name", name), ("acme.directory", &pebble.directory), ("acme.ca", &pebble.ca)];
    let nodes = Nodes::start_with(count, &settings).await?;
    Ok((balancer, pebble, nodes))
}

/// With these settings a node stores the key of an ACME account, and never gets a certificate.
pub(crate) const WITHOUT_SERVER: [(&str, &str); 2] =
    [("acme.host_name", "hub.example"), ("acme.directory", "https://127.0.0.1:1/")];

/// As PEM. Fails until the hub has stored one.
pub(crate) async fn account_key(nodes: &Nodes) -> Result<String> {
    let listed = nodes.drover(0, &["definitions", "list", "acme", "--json"]).await?;
    let state: Value = serde_json::from_str(&listed)?;
    let key = state["document"]["accountKey"].as_str().filter(|key| !key.is_empty());
    key.map(str::to_owned).context(listed)
}

/// The certificate at these addresses. Fails unless it is valid and the same at all of them.
/// Pass a new `tls` each time: a resumed session shows the previous certificate.
async fn served(tls: &Tls, addresses: &[SocketAddr]) -> Result<String> {
    let mut seen = BTreeSet::new();
    for address in addresses {
        let stream = tls.connect(*address).await?;
        seen.insert(hex::encode(&stream.get_ref().1.peer_certificates().context("no chain")?[0]));
    }
    ensure!(seen.len() == 1, "the certificates differ");
    seen.pop_first().context("no address")
}

#[needs("pebble")]
#[tokio::test]
async fn three_nodes_share_one_acme_certificate_and_renew_it_while_they_run() -> Result<()> {
    let (balancer, pebble, nodes) = start(3, "Hub.Example.Test", 15).await?;
    // A drained node places no orders, so it answers the challenge of another node.
    balancer.set_target(Some(nodes.https(2)));
    nodes.drover(0, &["cluster", "drain", "3", "--keep-replicas"]).await?;
    let public = || Tls::new(&fs::read(&pebble.root)?, "hub.example.test");
    let all = [nodes.mqtts(0), nodes.grpc(1), nodes.https(2)];
    let first = until_ok("a certificate", async || served(&public()?, &all).await).await;
    let first_account = account_key(&nodes).await?;
    let key = nodes.admin(0)?.create_device("pump").await?;
    let connect = async || {
        let user = "hub.example.test/pump/?api-version=2021-04-12".to_owned();
        let password = sas::token("hub.example.test/devices/pump", &key, None)?;
        let login = Login { user, password, ..Login::without_password("pump") };
        Device::log_in(nodes.mqtts(1), Some(&public()?), login).await
    };
    let mut device = until_ok("a login under the public name", connect).await;

    let is_new = |now: &Result<String>| now.as_ref().is_ok_and(|now| *now != first);
    until("the renewal", async || served(&public()?, &all).await, is_new).await?;
    device.send("still connected").await?;
    assert_eq!(account_key(&nodes).await?, first_account);
    served(&nodes.tls()?, &all).await.context("other names get the node's own certificate")?;
    Ok(())
}

#[needs("pebble")]
#[tokio::test]
async fn a_failed_acme_order_is_retried_and_its_certificate_survives_a_restart() -> Result<()> {
    let (balancer, mut pebble, mut nodes) = start(1, "localhost", 86_400).await?;
    let gauge = async |name| metric(&nodes.get(0, "/metrics").await.ok()?, name);
    until("a failure", async || gauge("drover_acme_failures").await, |n| *n >= Some(1.0)).await;
    let is_explained = |log: &String| log.contains("port 443") && log.contains("retry_in_s=5");
    until("the reason in the log", async || nodes.log(0), is_explained).await;
    let ports = [nodes.mqtts(0)];
    served(&nodes.tls()?, &ports).await.context("the node's own certificate serves meanwhile")?;

    balancer.set_target(Some(nodes.https(0)));
    let expiry = async || gauge("drover_tls_expiry_seconds{certificate=\"acme\"}").await;
    until("a certificate", expiry, |left| *left > Some(80_000.0)).await;
    assert_eq!(gauge("drover_acme_failures").await, Some(0.0));
    pebble.stop();
    let public = || Tls::new(&fs::read(&pebble.root)?, "localhost");
    let issued = served(&public()?, &ports).await?;
    nodes.kill(0)?;
    nodes.restart(0)?;
    let restored = until_ok("the stored certificate", async || served(&public()?, &ports).await);
    assert_eq!(restored.await, issued);
    nodes.until_ready().await;

    let list = async |arguments: &[String]| {
        let mut command = Command::new(program()?);
        command.env("SSL_CERT_FILE", &pebble.root).env("DROVER_PROFILE", nodes.folder());
        programs::run(command.args(["devices", "list"]).args(arguments)).await
    };
    let mut arguments = nodes.cli_arguments(0)?;
    let refused = list(&arguments).await.expect_err("--ca excludes the system's CAs");
    assert!(refused.to_string().contains("UnknownIssuer"), "{refused}");
    arguments.retain(|word| word != "--ca" && !word.ends_with("ca.pem"));
    list(&arguments).await?;
    Ok(())
}
