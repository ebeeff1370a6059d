//! Tests the rotation of the hub's CA, with the clients of rustls and OpenSSL.

use std::fs;

use anyhow::{Context as _, Result};
use drover_base::clock;
use drover_base::tls::authority::Authority;
use drover_chaos::faketime::{self, WallClock};
use drover_chaos::mqtt::link::Tls;
use drover_proto::cluster::GroupRead;
use drover_proto::cluster::peer_client::PeerClient;
use drover_tests::clients::HOST;
use drover_tests::{needs, programs, until, until_ok};
use tokio::process::Command;
use tonic::Code;
use tonic::transport::{Certificate, Channel, ClientTlsConfig, Endpoint, Identity};

use super::{MQTTS, Machine, PEER, cluster, machines};

const DAY_S: u64 = 86_400;

impl Machine {
    /// Connects with OpenSSL, which also checks the dates of a trusted CA. Its clock is `days` ahead.
    async fn openssl(&self, ca: &str, days: u64) -> Result<String> {
        fs::write(self.path("trusted.pem"), ca)?;
        let (address, at_s) = (self.at(MQTTS), clock::unix_s() + days * DAY_S);
        let line = format!("s_client -connect {address} -attime {at_s} -verify_hostname {HOST}");
        let mut command = Command::new("openssl");
        command.args(line.split(' ')).args(["-x509_strict", "-verify_return_error", "-CAfile"]);
        programs::run(command.arg(self.path("trusted.pem"))).await
    }

    async fn until_status(&self, text: &str) {
        let status = async || self.drover("cluster status").await.unwrap_or_default();
        until(text, status, |said| said.contains(text)).await;
    }

    fn identity(&self) -> Identity {
        Identity::from_pem(self.read("data/identity/peer.pem"), self.read("data/identity/peer.key"))
    }

    /// A client of the peer port. It keeps its connection, and connects again if that ends.
    fn peer(&self, ca: &str, identity: Identity) -> Result<PeerClient<Channel>> {
        let name = self.read("data/identity/node").trim().replace('.', "-");
        let tls = ClientTlsConfig::new().ca_certificate(Certificate::from_pem(ca));
        let tls = tls.identity(identity).domain_name(format!("node-{name}.drover"));
        let endpoint = Endpoint::from_shared(format!("https://{}", self.at(PEER)))?;
        Ok(PeerClient::new(endpoint.tls_config(tls)?.connect_lazy()))
    }
}

/// The node reads a request only if it has accepted the certificate.
async fn is_admitted(peer: &PeerClient<Channel>) -> bool {
    let answer = peer.clone().read_group(GroupRead::default()).await;
    answer.is_err_and(|status| status.code() == Code::InvalidArgument)
}

#[needs("openssl")]
#[tokio::test]
async fn both_cas_work_during_a_rotation_and_the_old_one_admits_nothing_afterwards() -> Result<()> {
    let ([first, mut second, mut third], old) = cluster().await?;
    let stolen = first.identity();
    third.kill().await?;
    first.serves(&old).await?;
    until_ok("a meta leader", async || first.drover("cluster join-token").await).await;
    first.drover("cluster ca rotate").await?;
    let new = first.drover("cluster ca get").await?;
    let early = first.drover("cluster ca finish").await.expect_err("a node is down");
    assert!(early.to_string().contains("would be locked out"), "{early}");

    // This node knows only the old CA, and its peers show certificates of the new one.
    third.start()?;
    first.until_status("drover cluster ca finish").await;
    let mut thieves = Vec::new();
    for machine in [&first, &second, &third] {
        assert_eq!(machine.drover("cluster ca").await?, new);
        for trusted in [&old, &format!("{old}{new}"), &new] {
            machine.serves(trusted).await?;
            machine.openssl(trusted, 0).await?;
        }
        let thief = machine.peer(&new, stolen.clone())?;
        assert!(is_admitted(&thief).await);
        thieves.push(thief);
    }

    first.drover("cluster ca finish").await?;
    let outdated = Tls::new(old.as_bytes(), HOST)?.without_resumption();
    for (machine, thief) in [&first, &second, &third].into_iter().zip(&thieves) {
        until("the open connection to end", async || is_admitted(thief).await, |is| !is).await;
        let connects = async || outdated.connect(machine.at(MQTTS)).await.is_ok();
        until("a chain without the old CA", connects, |connects| !connects).await;
        machine.openssl(&old, 0).await.expect_err("the old CA is retired");
        machine.openssl(&new, 0).await?;
    }
    second.kill().await?;
    third.kill().await?;
    second.start()?;
    for machine in [&first, &second] {
        machine.serves(&new).await?;
        assert!(is_admitted(&machine.peer(&new, first.identity())?).await);
        assert!(!is_admitted(&machine.peer(&new, stolen.clone())?).await);
    }
    let audit = async || first.drover("audit").await.unwrap_or_default();
    until("two records", audit, |it| it.contains("ca.rotate") && it.contains("ca.finish")).await;

    // An empty node replays the log, which begins with the old CA.
    fs::remove_dir_all(third.path("data"))?;
    third.start()?;
    third.serves(&new).await.map(drop)
}

#[needs("openssl", "libfaketime")]
#[tokio::test]
async fn a_hub_whose_ca_has_expired_has_a_quorum_and_gets_a_new_ca() -> Result<()> {
    const DAYS: u64 = 3_700;
    let (mut all, old) = cluster().await?;
    let clock = WallClock::new(all[0].path("clock"))?;
    for machine in &mut all {
        machine.kill().await?;
        machine.settings.extend(clock.environment(&faketime::library().context("libfaketime")?));
    }
    clock.set((DAYS * DAY_S).cast_signed())?;
    all.iter_mut().try_for_each(Machine::start)?;
    for machine in &all {
        machine.until_ready().await;
    }
    let first = &all[0];
    let refused = first.openssl(&old, DAYS).await.expect_err("the CA has expired");
    assert!(refused.to_string().contains("certificate has expired"), "{refused}");

    until_ok("a meta leader", async || first.drover("cluster join-token").await).await;
    first.drover("cluster ca rotate").await?;
    first.until_status("drover cluster ca finish").await;
    first.drover("cluster ca finish").await?;
    let new = first.drover("cluster ca").await?;
    for machine in &all {
        machine.openssl(&new, DAYS).await?;
        until_ok("the device", async || machine.drover("devices get meter").await).await;
    }
    Ok(())
}

#[needs("openssl", "libfaketime")]
#[tokio::test]
async fn a_hub_that_first_starts_in_1970_is_trusted_once_its_clock_is_set() -> Result<()> {
    let [mut node] = machines();
    let clock = WallClock::new(node.path("clock"))?;
    node.settings.extend(clock.environment(&faketime::library().context("libfaketime")?));
    clock.set(60 - clock::unix_s().cast_signed())?;
    node.start()?;
    node.until_ready().await;
    let ca = node.read("data/ca.pem");
    clock.set(0)?;
    until_ok("a valid chain", async || node.openssl(&ca, 0).await).await;
    assert_eq!(node.provision().await?.trim(), ca.trim());
    node.serves(&ca).await.map(drop)
}

#[needs("libfaketime")]
#[tokio::test]
async fn expiring_certificates_raise_alarms_until_they_are_replaced() -> Result<()> {
    const LATER_S: u64 = (3_650 - 360) * DAY_S;
    let [mut node] = machines();
    let clock = WallClock::new(node.path("clock"))?;
    node.settings.extend(clock.environment(&faketime::library().context("libfaketime")?));
    node.set("DROVER_MONITORING__ALARM_DELAY", "1s");
    node.start()?;
    node.until_ready().await;
    node.drover("issuers put fleet").await?;
    node.kill().await?;

    // The operator's own certificate has 20 days left.
    let (folder, now_s) = (node.path("own"), clock::unix_s() + LATER_S);
    let names = [node.address.to_string()];
    let issue = |at_s| Authority::open_or_create(&folder, at_s)?.issue_server(&names);
    let own = issue(now_s - 800 * DAY_S)?;
    node.set("DROVER_TLS__CERTIFICATE", &own.certificate.to_string_lossy());
    node.set("DROVER_TLS__KEY", &own.key.to_string_lossy());
    node.set("DROVER_NODE__HOST_NAMES", &format!("{names:?}"));
    fs::copy(folder.join("ca.pem"), node.path("data/ca.pem"))?;
    clock.set(LATER_S.cast_signed())?;
    node.start()?;
    let alarms = async || node.drover("alarms list --json").await;
    let all = ["ca-expiring:hub", "ca-expiring:issuer.fleet", "certificate-expiring:1"];
    let are_open = |wanted: [bool; 3]| {
        move |said: &Result<String>| {
            said.as_ref().is_ok_and(|said| all.map(|it| said.contains(it)) == wanted)
        }
    };
    let open = until("three alarms", alarms, are_open([true; 3])).await?;
    assert!(!open.contains("ca-expiring-soon"), "{open}");

    node.drover("cluster ca rotate").await?;
    node.until_status("drover cluster ca finish").await;
    issue(now_s)?;
    node.process.as_ref().context("it runs")?.signal("HUP").await?;
    until("only the alarms of the CAs", alarms, are_open([true, true, false])).await?;
    node.drover("cluster ca finish").await?;
    until("only the issuer's alarm", alarms, are_open([false, true, false])).await.map(drop)
}
