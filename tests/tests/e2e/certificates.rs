//! Tests certificates: those of back ends stand for policies, and a node's can be replaced while it runs.

use std::fs;
use std::path::Path;

use anyhow::Result;
use drover_chaos::mqtt::link::Tls;
use drover_chaos::nodes::authority::Authority;
use drover_proto::admin::{
    CreateDeviceRequest, GetDeviceRequest, Permission, Policy, PutPolicyRequest,
};
use drover_tests::clients::{Admin, Device, HOST, Login};
use drover_tests::nodes::{Nodes, program};
use drover_tests::{needs, programs, until, until_ok};
use tempfile::TempDir;
use tokio::process::Command;
use tonic::Code;

#[needs("curl")]
#[tokio::test]
async fn a_client_certificate_opens_what_the_policy_of_its_name_allows() -> Result<()> {
    let folder = TempDir::new()?;
    let (ours, stranger) = (Authority::new("clients")?, Authority::new("strangers")?);
    let ca = folder.path().join("clients-ca.pem");
    fs::write(&ca, &ours.pem)?;
    ours.sign(folder.path(), "reader", &["reader"])?;
    ours.sign(folder.path(), "nobody", &["nobody"])?;
    let foreign = TempDir::new()?;
    stranger.sign(foreign.path(), "reader", &["reader"])?;

    let nodes = Nodes::start_with(1, &[("tls.client_ca", &ca.to_string_lossy())]).await?;
    let owner = nodes.admin(0)?;
    owner.create_device("pump").await?;
    let policy = Policy {
        name: "reader".to_owned(),
        permissions: vec![Permission::RegistryRead as i32],
        ..Policy::default()
    };
    owner.cluster.clone().put_policy(PutPolicyRequest { policy: Some(policy) }).await?;

    let with = |folder: &TempDir, name: &str| {
        Admin::with_certificate(&nodes.ca(), nodes.grpc(0), folder.path(), name)
    };
    let get = async |admin: &Admin| {
        let request = GetDeviceRequest { id: "pump".to_owned() };
        admin.devices.clone().get_device(request).await.map(|device| device.into_inner().id)
    };
    let reader = with(&folder, "reader")?;
    assert_eq!(get(&reader).await?, "pump");
    let request = CreateDeviceRequest { id: "valve".to_owned(), ..CreateDeviceRequest::default() };
    let refused = reader.devices.clone().create_device(request).await.expect_err("it only reads");
    assert_eq!(refused.code(), Code::PermissionDenied, "{refused:?}");
    for (what, admin) in [
        ("a name without a policy", with(&folder, "nobody")?),
        ("another authority", with(&foreign, "reader")?),
        ("no certificate", nodes.stranger(0)?),
    ] {
        let refused = get(&admin).await.expect_err(what);
        assert_eq!(refused.code(), Code::Unauthenticated, "{what}: {refused:?}");
    }

    // Any web site can make a browser send this request with its certificate.
    let asked_with = async |kind: &str| {
        let mut curl = Command::new("curl");
        curl.current_dir(folder.path()).args(["-si", "--noproxy", "*", "--http2", "-d", ""]);
        curl.args(["--cert", "reader.pem", "--key", "reader.key", "--cacert"]).arg(nodes.ca());
        let url = format!("https://{}/drover.admin.v1.Devices/GetDevice", nodes.grpc(0));
        let output = curl.args(["-H", &format!("content-type: {kind}"), &url]).output().await?;
        anyhow::Ok(String::from_utf8_lossy(&output.stdout).contains("grpc-status: 16"))
    };
    assert!(asked_with("text/plain").await? && !asked_with("application/grpc").await?);

    let name = "reader".to_owned();
    owner.cluster.clone().delete_policy(drover_proto::admin::DeletePolicyRequest { name }).await?;
    until(
        "the certificate to open nothing once its policy is deleted",
        async || get(&reader).await.map_err(|status| status.code()),
        |got| *got == Err(Code::Unauthenticated),
    )
    .await
    .expect_err("the condition was that it is refused");
    Ok(())
}

#[tokio::test]
async fn a_hang_up_serves_the_new_certificate_and_drops_no_device() -> Result<()> {
    let nodes = Nodes::start(1).await?;
    let key = nodes.admin(0)?.create_device("pump").await?;
    let address = nodes.mqtts(0);
    let connect = async |ca: &str| {
        let tls = Tls::new(ca.as_bytes(), HOST)?;
        Device::log_in(address, Some(&tls), Login::new("pump", &key)?).await
    };
    let first_ca = fs::read_to_string(nodes.ca())?;
    let mut device = connect(&first_ca).await?;
    device.send("under the first certificate").await?;

    let second = Authority::new("another authority")?;
    second.sign(nodes.folder(), "server", &[HOST])?;
    nodes.hang_up(0)?;
    until_reload(&nodes, "certificates were read again").await;
    device.send("the same connection goes on").await?;
    assert!(connect(&first_ca).await.is_err(), "the former certificate is still shown");
    let mut device = connect(&second.pem).await?;
    device.send("under the second certificate").await?;
    let second_ca = nodes.folder().join("second-ca.pem");
    fs::write(&second_ca, &second.pem)?;
    let key = fs::read_to_string(nodes.folder().join("admin.key"))?;
    let admin = Admin::connect(&second_ca, nodes.grpc(0), Some(&key))?;
    assert_eq!(admin.messages_of("pump").await?.len(), 3, "the API shows it, too");

    fs::write(nodes.folder().join("server.pem"), "no certificate")?;
    nodes.hang_up(0)?;
    until_reload(&nodes, "not all certificates were replaced").await;
    device.send("the connection survives a bad file").await?;
    until_ok("new connections under the second certificate", async || {
        connect(&second.pem).await.map(drop)
    })
    .await;
    Ok(())
}

async fn until_reload(nodes: &Nodes, wanted: &str) {
    until(wanted, async || nodes.log(0), |log| log.contains(wanted)).await;
}

/// Runs `drover cluster certificates` with the configuration of the first node.
async fn make_peer_certificates(nodes: &Nodes, folder: &Path) -> Result<String> {
    let mut command = Command::new(program()?);
    command.args(["cluster", "certificates", "--config"]).arg(nodes.config(0));
    programs::run(command.arg("--out").arg(folder)).await
}

fn set_peer_certificates(nodes: &mut Nodes, node: usize, folder: &Path) {
    for (key, file) in [
        ("tls.peer_certificate", "peer.pem"),
        ("tls.peer_key", "peer.key"),
        ("tls.peer_ca", "peer-ca.pem"),
    ] {
        nodes.set(node, key, &folder.join(file).to_string_lossy());
    }
}

#[tokio::test]
async fn nodes_find_each_other_with_the_certificates_that_the_command_makes() -> Result<()> {
    let mut nodes = Nodes::start(3).await?;
    let folder = TempDir::new()?;
    let made = folder.path().join("made");
    let said = make_peer_certificates(&nodes, &made).await?;
    assert!(said.contains("node-3/peer.key") && said.contains("ca.key"), "{said}");
    for node in 0..3 {
        nodes.stop(node)?;
        set_peer_certificates(&mut nodes, node, &made.join(format!("node-{}", node + 1)));
    }
    for node in 0..3 {
        nodes.restart(node)?;
    }
    nodes.until_ready().await;
    nodes.admin(0)?.create_device("pump").await?;
    Ok(())
}

#[tokio::test]
async fn a_configuration_is_valid_only_with_certificates_that_work() -> Result<()> {
    let nodes = Nodes::start_without_cluster(3)?;
    let folder = TempDir::new()?;
    let made = folder.path().join("made");
    make_peer_certificates(&nodes, &made).await?;
    let check = async |key: &str, file: &Path| {
        let mut command = Command::new(program()?);
        command.args(["config", "check"]).arg(nodes.config(0)).env(key, file);
        anyhow::Ok(programs::output(&mut command).await?)
    };
    let fine = check("DROVER_LOG__FILTER", Path::new("info")).await?;
    assert!(fine.status.success(), "{fine:?}");

    let nowhere = made.join("nowhere.pem");
    for (key, file, expected) in [
        ("DROVER_TLS__CERTIFICATE", &nowhere, "nowhere.pem: No such file"),
        ("DROVER_TLS__CLIENT_CA", &nowhere, "nowhere.pem: No such file"),
        ("DROVER_TLS__KEY", &made.join("ca.key"), "does not belong to the certificate"),
        ("DROVER_TLS__PEER_CA", &made.join("ca.pem"), "no certificate authority of the nodes"),
    ] {
        let refused = check(key, file).await?;
        let said = String::from_utf8_lossy(&refused.stderr);
        assert_eq!(refused.status.code(), Some(2), "{key}: {said}");
        assert!(said.contains(expected), "{key}: {said}");
    }
    Ok(())
}
