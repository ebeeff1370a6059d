//! Tests nodes that form a cluster by themselves, as the package and the image run them.

mod addresses;
mod rotation;

use std::fs;
use std::net::{Ipv4Addr, SocketAddr};
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;

use anyhow::{Context, Result, ensure};
use drover_chaos::http;
use drover_chaos::mqtt::link::Tls;
use drover_chaos::process::Process;
use drover_proto::admin::CreateJoinTokenRequest;
use drover_proto::admin::members_client::MembersClient;
use drover_tests::clients::{Device, HOST, Login};
use drover_tests::nodes::program;
use drover_tests::{needs, programs, until, until_ok};
use serde_json::Value;
use tempfile::TempDir;
use tokio::process::Command;
use tonic::transport::{Certificate, ClientTlsConfig, Endpoint};

const SECRET: &str = "5f0c2d9be1a84736c0de19a7b3f6428e";
const KEY: &str = "MDEyMzQ1Njc4OWFiY2RlZjAxMjM0NTY3ODlhYmNkZWY=";
/// Each machine has a loopback address of its own, so all use the same ports.
const PEER: u16 = 17070;
const GRPC: u16 = 17443;
const MQTTS: u16 = 18883;
const HTTP: u16 = 19600;

struct Machine {
    process: Option<Process>,
    address: Ipv4Addr,
    settings: Vec<(String, String)>,
    folder: TempDir,
}

/// Machines in the order of their names.
fn machines<const N: usize>() -> [Machine; N] {
    let network: (u8, u8) = (rand::random_range(1..255), rand::random());
    std::array::from_fn(|index| Machine {
        process: None,
        address: Ipv4Addr::new(127, network.0, network.1, index as u8 + 1),
        settings: vec![("DROVER_KEY_FILE".to_owned(), "keys/encryption.key".to_owned())],
        folder: tempfile::tempdir().expect("a temporary folder"),
    })
}

/// Machines with the same list and secret.
fn listed<const N: usize>() -> [Machine; N] {
    let mut all = machines();
    list(&mut all);
    all
}

fn list<const N: usize>(all: &mut [Machine; N]) {
    let names = all.each_ref().map(|machine| machine.address.to_string()).join(",");
    for machine in all {
        machine.set("DROVER_CLUSTER__NODES", &format!("[{names}]"));
        machine.set("DROVER_CLUSTER_SECRET", SECRET);
    }
}

impl Machine {
    fn set(&mut self, name: &str, value: &str) {
        self.settings.push((name.to_owned(), value.to_owned()));
    }

    fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).unwrap_or_default()
    }

    fn at(&self, port: u16) -> SocketAddr {
        (self.address, port).into()
    }

    fn command(&self, line: &str) -> Result<Command> {
        let mut command = Command::new(program()?);
        for (name, port) in [("PEER", PEER), ("GRPC", GRPC), ("MQTTS", MQTTS), ("HTTP", HTTP)] {
            command.env(format!("DROVER_LISTEN__{name}"), self.at(port).to_string());
        }
        command
            .args(line.split_whitespace())
            .current_dir(self.folder.path())
            .env("DROVER_LISTEN__HTTPS", "off")
            .env("DROVER_LISTEN__AMQPS", "off")
            .env("DROVER_CLUSTER__BOOTSTRAP", "auto")
            .env("DROVER_CLUSTER__SHARDS", "2")
            .env("DROVER_NODE__DATA", self.path("data"))
            .env("DROVER_PROFILE", self.path("data"))
            .envs(self.settings.iter().cloned());
        Ok(command)
    }

    async fn drover(&self, line: &str) -> Result<String> {
        programs::run(&mut self.command(line)?).await
    }

    fn start(&mut self) -> Result<()> {
        fs::write(self.path("log"), "")?;
        let mut command = self.command("node --stop-at-end-of-input")?;
        self.process = Some(Process::start("node", &mut command, &self.path("log"))?);
        Ok(())
    }

    async fn kill(&mut self) -> Result<()> {
        self.process.take().context("it runs")?.kill().await
    }

    async fn lose_disk(&mut self) -> Result<()> {
        self.kill().await?;
        Ok(fs::remove_dir_all(self.path("data"))?)
    }

    async fn exit_code(&mut self) -> Result<Option<i32>> {
        let mut process = self.process.take().context("it runs")?;
        Ok(until_ok("its end", async || process.ended()?.context(self.read("log"))).await.code())
    }

    async fn until_logged(&self, text: &str) {
        until(text, async || self.read("log"), |log| log.contains(text)).await;
    }

    async fn until_ready(&self) {
        until_ok("readiness", async || {
            let answer = http::get(self.at(HTTP), "/readyz").await;
            ensure!(answer.is_ok(), "{answer:?}\n{}", self.read("log"));
            Ok(())
        })
        .await;
    }

    async fn status(&self) -> Result<Value> {
        Ok(serde_json::from_str(&self.drover("cluster status --json").await?)?)
    }

    /// Creates a device, and returns the CA that it trusts from now on.
    async fn provision(&self) -> Result<String> {
        self.until_ready().await;
        self.drover(&format!("devices create meter --primary-key {KEY}")).await?;
        self.drover("cluster ca").await
    }

    /// Succeeds only if this node belongs to the cluster in which the device was created.
    async fn serves(&self, ca: &str) -> Result<Device> {
        self.until_ready().await;
        let tls = Tls::new(ca.as_bytes(), HOST)?;
        let sending = async || {
            let login = Login::new("meter", KEY)?;
            let mut device = Device::log_in(self.at(MQTTS), Some(&tls), login).await?;
            device.send("21").await.map(|()| device)
        };
        until_ok("an acknowledged message", async || sending().await.map(drop)).await;
        sending().await
    }

    async fn join(&self, member: &Self) -> Result<String> {
        let token = member.drover("cluster join-token").await?;
        fs::write(self.path("node.toml"), "")?;
        self.drover(&format!("cluster join --config node.toml {token}")).await
    }
}

/// Three nodes that serve one device, and the CA that it trusts.
async fn cluster() -> Result<([Machine; 3], String)> {
    let mut all = listed();
    for machine in &mut all {
        machine.set("DROVER_STOP__DRAIN", "30s");
        machine.start()?;
    }
    let ca = all[2].provision().await?;
    for machine in &all {
        machine.serves(&ca).await?;
    }
    Ok((all, ca))
}

#[tokio::test]
async fn a_single_node_serves_and_grows_by_a_token() -> Result<()> {
    let [mut first, mut second] = machines();
    first.set("DROVER_STORAGE__UNENCRYPTED", "true");
    first.start()?;
    second.start()?;
    let ca = first.provision().await?;
    first.serves(&ca).await?;
    let mode = first.path("data/admin.connection").metadata()?.permissions().mode();
    assert_eq!(mode & 0o777, 0o600);
    let connection = first.read("data/admin.connection");
    let (_, key) = connection.trim().split_once("SharedAccessKey=").context("a key")?;
    assert!(!first.read("log").contains(key));

    second.until_ready().await;
    let refused = first.join(&second).await.expect_err("the first hub is in use");
    assert!(refused.to_string().contains("has 1 device"), "{refused}");
    second.join(&first).await?;
    second.kill().await?;
    second.start()?;
    second.serves(&ca).await?;
    // The second machine has created a key of its own.
    assert!(second.drover("policies connection-string iothubowner").await?.contains(key));
    assert!(!crate::history::has(&second.path("data"), key.as_bytes()));

    // An empty node without a list cannot tell its former peer from a stranger. It warns, and the hello does not stop it.
    first.lose_disk().await?;
    first.start()?;
    first.until_logged("an unverified caller expects a member here").await;
    first.until_ready().await;
    assert_ne!(first.drover("cluster ca").await?, ca);
    Ok(())
}

#[tokio::test]
async fn a_new_node_without_a_key_file_refuses_to_start_and_says_what_mends_it() -> Result<()> {
    let [mut node] = machines();
    node.set("DROVER_KEY_FILE", "/etc/drover-keys/absent.key");
    node.start()?;
    assert_eq!(node.exit_code().await?, Some(14));
    let log = node.read("log");
    let mends = ["DROVER_KEY_FILE=", "-v drover-keys:/etc/drover-keys", "UNENCRYPTED=true"];
    assert!(mends.iter().all(|it| log.contains(it)), "{log}");
    assert!(!node.path("data").exists(), "the next start must find a new node too");

    node.set("DROVER_KEY_FILE", "drover.key");
    node.start()?;
    node.until_ready().await;
    assert!(node.drover("cluster status").await?.contains("Secrets: encrypted with key"));
    Ok(())
}

#[tokio::test]
async fn the_key_commands_find_the_key_file_of_the_node_and_its_connection_follows() -> Result<()> {
    let [mut node] = machines();
    node.set("DROVER_KEY_FILE", "keys/first.key");
    node.start()?;
    node.until_ready().await;
    node.kill().await?;
    fs::copy(node.path("keys/first.key"), node.path("moved.key"))?;
    node.set("DROVER_KEY_FILE", "moved.key");
    node.start()?;
    node.until_ready().await;

    // An operator's shell does not have the variables of the service.
    node.settings.clear();
    let exported = node.drover("cluster key export").await?;
    assert!(exported.ends_with(&format!("/moved.key\n{}", node.read("moved.key"))), "{exported}");
    let rotated: Value = serde_json::from_str(&node.drover("cluster key rotate --json").await?)?;
    let key = rotated["key"].as_str().context("a key")?;
    let former = rotated["formerKeys"][0].as_str().context("a former key")?;
    let status = async || node.drover("cluster status").await.unwrap_or_default();
    let wanted = format!("Secrets: encrypted with key {key}");
    until("the store to use the new key", status, |said| said.contains(&wanted)).await;
    node.drover(&format!("cluster key remove {former}")).await?;
    until_ok("admin.connection to use the new key", async || node.status().await).await;
    Ok(())
}

#[tokio::test]
async fn a_single_node_that_lost_its_disk_founds_nothing_and_a_backup_restores_its_ca() -> Result<()>
{
    let [mut node] = machines();
    let public = node.path("public.pem");
    node.set("DROVER_CLUSTER__CA_FILE", &public.to_string_lossy());
    node.start()?;
    let ca = node.provision().await?;
    assert_eq!(node.read("public.pem"), ca);
    node.drover("cluster backup create backup").await?;
    node.lose_disk().await?;
    node.start()?;
    assert_eq!(node.exit_code().await?, Some(13));

    node.set("DROVER_CLUSTER__BOOTSTRAP", "restore");
    node.start()?;
    node.until_logged("started").await;
    let (peer, admin) = (node.at(PEER), node.at(GRPC));
    let options = format!("--member 1={peer},{admin} --endpoint https://{admin}");
    node.drover(&format!("cluster backup restore backup --token-file data/admin.token {options}"))
        .await?;
    node.until_ready().await;
    node.drover("cluster resume --commands send --without-revocations").await?;
    node.serves(&ca).await.map(drop)
}

#[needs("time")]
#[tokio::test]
async fn a_founder_that_lost_its_disk_waits_for_the_others_and_joins_them() -> Result<()> {
    let ([mut first, mut second, mut third], ca) = cluster().await?;
    first.lose_disk().await?;
    second.kill().await?;
    third.kill().await?;
    first.start()?;
    first.until_logged("a new cluster needs all listed nodes").await;
    http::get(first.at(HTTP), "/healthz").await?;
    http::get(first.at(HTTP), "/readyz").await.expect_err("it has no cluster");
    second.start()?;
    third.start()?;
    first.serves(&ca).await?;
    // Ready means that the replicas are complete again.
    second.kill().await?;
    first.serves(&ca).await.map(drop)
}

#[needs("time")]
#[tokio::test]
async fn two_empty_nodes_do_not_outvote_the_one_with_data() -> Result<()> {
    let ([mut first, mut second, mut third], ca) = cluster().await?;
    let status = third.status().await?;
    first.lose_disk().await?;
    second.lose_disk().await?;
    third.kill().await?;
    second.start()?;
    first.start()?;
    first.until_logged(&format!("all listed nodes: {} does not answer", third.at(GRPC))).await;
    third.set("DROVER_LIMITS__REQUEST_TIMEOUT", "2s");
    third.start()?;
    first.until_logged("drover cluster recover").await;

    third.kill().await?;
    let id = status["clusterId"].as_str().context("an id")?;
    third.drover(&format!("cluster recover --accept-loss {id}")).await?;
    third.settings.pop();
    third.start()?;
    first.serves(&ca).await?;
    second.serves(&ca).await.map(drop)
}

#[tokio::test]
async fn a_node_drains_before_it_stops_and_returns_by_itself() -> Result<()> {
    let ([mut first, second, _third], ca) = cluster().await?;
    let _connected = first.serves(&ca).await?;
    first.process.as_ref().context("it runs")?.signal("TERM").await?;
    assert_eq!(first.exit_code().await?, Some(0));
    first.until_logged("drained this node").await;
    assert!(second.drover("cluster status").await?.contains("restarting"));
    first.start()?;
    first.serves(&ca).await.map(drop)
}

#[needs("time")]
#[tokio::test]
async fn wrong_settings_and_an_interrupted_founding_still_end_in_one_cluster() -> Result<()> {
    let [mut first, mut second] = listed();
    for weak in ["", "0123456789abcdef", &"password".repeat(5)] {
        second.set("DROVER_CLUSTER_SECRET", weak);
        second.start()?;
        assert_eq!(second.exit_code().await?, Some(2));
        second.until_logged("openssl rand").await;
    }
    second.set("DROVER_CLUSTER_SECRET", &SECRET.replace('5', "6"));
    first.start()?;
    second.start()?;
    first.until_logged("does not have the same DROVER_CLUSTER_SECRET").await;
    second.kill().await?;
    second.set("DROVER_CLUSTER_SECRET", SECRET);
    second.set("DROVER_CLUSTER__NODES", &format!("[{},127.0.0.1:1]", second.address));
    second.start()?;
    first.until_logged("has a different cluster.nodes").await;
    second.kill().await?;
    second.settings.pop();

    // A taken port ends the founder after it has decided to found, and before the cluster exists.
    let taken = std::net::TcpListener::bind(first.at(MQTTS))?;
    second.start()?;
    assert_eq!(first.exit_code().await?, Some(10));
    drop(taken);
    first.start()?;
    let ca = first.provision().await?;
    second.serves(&ca).await?;

    let tls = ClientTlsConfig::new().ca_certificate(Certificate::from_pem(ca));
    let endpoint = Endpoint::from_shared(format!("https://{}", first.at(GRPC)))?.tls_config(tls)?;
    let mut request = tonic::Request::new(CreateJoinTokenRequest::default());
    request.metadata_mut().insert("authorization", format!("Cluster {}", "0".repeat(64)).parse()?);
    let refused = MembersClient::new(endpoint.connect().await?).create_join_token(request).await;
    assert_eq!(refused.expect_err("a wrong password").code(), tonic::Code::Unauthenticated);
    Ok(())
}
