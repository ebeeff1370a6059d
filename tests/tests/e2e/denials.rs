//! Tests `drover mqtt denials`: it shows the first mistakes of real clients with their remedies, and no secret.

use std::net::SocketAddr;

use anyhow::Result;
use drover_tests::certificates::Authority;
use drover_tests::clients::broker::{PASSWORD, create_device};
use drover_tests::clients::{Device, HOST, Login};
use drover_tests::nodes::Nodes;
use drover_tests::{needs, programs, until};
use serde_json::Value;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpSocket;
use tokio::process::Command;

const DIRECT: [u8; 4] = [127, 0, 0, 1];
const BALANCER: [u8; 4] = [127, 0, 0, 2];

async fn denials(nodes: &Nodes) -> Result<Vec<Value>> {
    let lines = nodes.drover(0, &["mqtt", "denials", "--json"]).await?;
    lines.lines().map(|line| Ok(serde_json::from_str(line)?)).collect()
}

/// Waits for a row of the table that has all of these texts.
async fn until_shown(nodes: &Nodes, texts: &[&str]) -> String {
    let table = async || nodes.drover(0, &["mqtt", "denials"]).await.unwrap_or_default();
    let is_wanted = |row: &str| texts.iter().all(|text| row.contains(text));
    until(&texts.join(" … "), table, |table| table.lines().any(is_wanted)).await
}

/// Sends the bytes, hangs up, and waits until the hub has closed the connection.
async fn knock(from: [u8; 4], port: SocketAddr, bytes: &[u8]) -> Result<()> {
    let socket = TcpSocket::new_v4()?;
    socket.bind((from, 0).into())?;
    let mut socket = socket.connect(port).await?;
    socket.write_all(bytes).await?;
    // The hub may have reset it.
    socket.shutdown().await.ok();
    socket.read_to_end(&mut Vec::new()).await.ok();
    Ok(())
}

#[needs("mosquitto_pub", "npm")]
#[tokio::test]
async fn the_first_mistakes_of_a_client_are_shown_with_their_remedies() -> Result<()> {
    let nodes = Nodes::start(1).await?;
    create_device(&nodes, "boiler", "generic").await?;
    nodes.drover(0, &["devices", "create", "pump", "--ca-signed"]).await?;
    let foreign = Authority::new("foreign")?;
    std::fs::write(nodes.folder().join("foreign.pem"), &foreign.certificate)?;
    let (certificate, key) = foreign.sign("pump")?.write(nodes.folder(), "pump")?;
    let (plain, secure) = (nodes.mqtt(0).port(), nodes.mqtts(0).port());
    let ca = format!("--cafile {}", nodes.ca().display());
    let signed = format!("{ca} --cert {} --key {}", certificate.display(), key.display());

    let mut answers = Vec::new();
    for (port, options, client, remedy) in [
        (plain, format!("-u {PASSWORD} -P boiler"), "(unknown)", "drover devices list"),
        (plain, "-u boiler -P summer".to_owned(), "boiler", "the password is wrong"),
        (plain, format!("-u {PASSWORD}"), "(unknown)", "give it a password"),
        (plain, "-i boiler".to_owned(), "(unknown)", "sent no user name"),
        (secure, format!("{signed} -i pump"), "pump", "drover authorities create"),
        (secure, format!("{signed} -i valve"), "valve", "create the device"),
        (secure, format!("{signed} -i drv_secret"), "(unknown)", "create the device"),
        (secure, "-u boiler".to_owned(), "(unknown)", "Turn TLS on"),
        (secure, "--cafile foreign.pem".to_owned(), "(unknown)", "does not trust the hub's"),
        (plain, ca, "(unknown)", "listen.mqtts"),
    ] {
        let mut publish = Command::new("mosquitto_pub");
        publish.current_dir(nodes.folder()).args(options.split(' '));
        publish.args(["-h", HOST, "-p", &port.to_string(), "-t", "boiler/t", "-m", "1", "-q", "1"]);
        let output = programs::output(&mut publish).await?;
        assert!(!output.status.success(), "{options}");
        answers.push(output.stderr);
        let table = until_shown(&nodes, &[client, "127.0.0.1", remedy]).await;
        for secret in [PASSWORD, "summer", "drv_secret"] {
            assert!(!table.contains(secret) && !nodes.log(0).contains(secret), "{table}");
        }
    }
    assert!(answers[..7].iter().all(|it| *it == answers[0]), "a refused login learns no reason");

    programs::run(programs::node("distrust.js").arg(secure.to_string())).await?;
    until_shown(&nodes, &["closed the TLS handshake", "does not trust the hub's"]).await;
    knock(DIRECT, nodes.mqtt(0), b"GET /mqtt HTTP/1.1\r\n").await?;
    until_shown(&nodes, &["listen.ws"]).await;
    Ok(())
}

#[tokio::test]
async fn a_health_check_is_no_denial_and_a_client_behind_a_balancer_has_its_address() -> Result<()>
{
    const HEADER: &[u8] = b"PROXY TCP4 192.0.2.7 192.0.2.1 50000 8883\r\n";
    let nodes = Nodes::start_with(1, &[("listen.proxies", r#"["127.0.0.2"]"#)]).await?;
    for port in [nodes.mqtt(0), nodes.mqtts(0), nodes.amqps(0)] {
        knock(DIRECT, port, b"").await?;
        knock(BALANCER, port, HEADER).await?;
    }
    let without_tls = [HEADER, &Login::without_password("pump").packet()].concat();
    knock(BALANCER, nodes.mqtts(0), &without_tls).await?;
    until_shown(&nodes, &["192.0.2.7", "does not speak TLS"]).await;
    let found = denials(&nodes).await?;
    assert!(found.len() == 1 && found[0]["deviceId"].is_null(), "{found:?}");
    Ok(())
}

#[tokio::test]
async fn strangers_do_not_displace_the_denial_of_a_device() -> Result<()> {
    const STRANGERS_SHOWN: usize = 50;
    let nodes = Nodes::start_with(1, &[("limits.login_failures", "0")]).await?;
    let admin = nodes.admin(0)?;
    admin.create_device("valve").await?;
    let other_key = admin.create_device("pump").await?;
    let strangers = (0..STRANGERS_SHOWN + 10).map(|number| format!("guess-{number}"));
    for id in std::iter::once("valve".to_owned()).chain(strangers) {
        assert!(Device::connect(nodes.mqtt(0), &id, &other_key).await.is_err(), "{id}");
    }
    let found = denials(&nodes).await?;
    assert_eq!(found.len(), STRANGERS_SHOWN + 1);
    assert!(found.iter().any(|denial| denial["deviceId"] == "valve"), "{found:?}");
    Ok(())
}
