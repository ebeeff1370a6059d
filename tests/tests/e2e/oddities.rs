//! Tests unusual but legal clients that Azure IoT Hub accepts, and the log entries about refused ones.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use drover_proto::admin::Thumbprints;
use drover_proto::admin::authentication::Kind;
use drover_tests::clients::{Device, HOST, Login};
use drover_tests::nodes::Nodes;
use drover_tests::{needs, programs, until};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::process::Command;

fn mosquitto_pub(nodes: &Nodes, id: &str, user: &str) -> Command {
    let mut command = Command::new("mosquitto_pub");
    command
        .args(["-h", HOST, "-p", &nodes.mqtts(0).port().to_string(), "-V", "mqttv311", "-q", "1"])
        .arg("--cafile")
        .arg(nodes.ca())
        .args(["-i", id, "-u", user]);
    command
}

#[needs("mosquitto_pub")]
#[tokio::test]
async fn a_client_for_other_brokers_keeps_its_will_and_its_old_user_name() -> Result<()> {
    let nodes = Nodes::start(1).await?;
    let admin = nodes.admin(0)?;
    let login_key = admin.create_device("plug").await?;
    let password = Login::new("plug", &login_key)?.password;
    let user =
        format!("{HOST}/plug/DeviceClientType=azure-iot-device%2F1.1.2&api-version=2016-11-14");
    let mut publish = mosquitto_pub(&nodes, "plug", &user);
    publish
        .args(["-P", &password, "--will-topic", "tele/plug/LWT", "--will-payload", "Offline"])
        .args(["--will-qos", "1", "--will-retain"])
        .args(["-t", "devices/plug/messages/events/location=/var/log/", "-m", "on"]);
    programs::run(&mut publish).await?;
    let messages = admin.messages_of("plug").await?;
    let [message] = &messages[..] else { anyhow::bail!("{messages:?}") };
    assert_eq!(message.body, b"on");
    assert_eq!(message.application_properties[0].value.as_deref(), Some("/var/log/"));
    Ok(())
}

/// Creates a certificate and its key by running openssl with these arguments.
async fn self_signed(folder: &Path, name: &str, arguments: &[&str]) -> Result<[PathBuf; 2]> {
    let [certificate, key] = ["pem", "key"].map(|ending| folder.join(format!("{name}.{ending}")));
    let mut make = Command::new("openssl");
    make.args(["req", "-x509", "-nodes", "-days", "2", "-subj", "/CN=any", "-out"])
        .arg(&certificate)
        .arg("-keyout")
        .arg(&key)
        .args(arguments);
    programs::run(&mut make).await?;
    Ok([certificate, key])
}

async fn thumbprint(certificate: &Path) -> Result<String> {
    let mut print = Command::new("openssl");
    print.args(["x509", "-noout", "-fingerprint", "-sha256", "-in"]).arg(certificate);
    let said = programs::run(&mut print).await?;
    Ok(said.trim().split_once('=').context("NAME=THUMBPRINT")?.1.to_owned())
}

#[needs("mosquitto_pub", "openssl")]
#[tokio::test]
async fn a_certificate_known_by_its_thumbprint_may_have_any_curve_and_any_extension() -> Result<()>
{
    let nodes = Nodes::start(1).await?;
    let admin = nodes.admin(0)?;
    let p256 = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1"];
    let p521 = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:secp521r1"];
    let critical = ["-addext", "2.23.133.5.4.1=critical,DER:05:00"];
    for (id, arguments) in [("meter", [&p256[..], &critical[..]].concat()), ("lock", p521.to_vec())]
    {
        let [certificate, key] = self_signed(nodes.folder(), id, &arguments).await?;
        let primary = thumbprint(&certificate).await?;
        let known = Kind::SelfSigned(Thumbprints { primary, secondary: String::new() });
        admin.create_device_with(id, known).await?;
        for version in ["tlsv1.2", "tlsv1.3"] {
            let user = format!("{HOST}/{id}/?api-version=2021-04-12");
            let mut publish = mosquitto_pub(&nodes, id, &user);
            publish.arg("--cert").arg(&certificate).arg("--key").arg(&key);
            let topic = format!("devices/{id}/messages/events/");
            publish.args(["--tls-version", version, "-t", &topic, "-m", version]);
            programs::run(&mut publish).await.with_context(|| format!("{id} over {version}"))?;
        }
        assert_eq!(admin.messages_of(id).await?.len(), 2, "{id}");
    }
    Ok(())
}

/// Sends bytes and returns everything received until the connection ends.
async fn exchange(nodes: &Nodes, bytes: &[u8]) -> Result<Vec<u8>> {
    let mut stream = TcpStream::connect(nodes.mqtt(0)).await?;
    stream.write_all(bytes).await?;
    let mut answer = Vec::new();
    stream.read_to_end(&mut answer).await?;
    Ok(answer)
}

#[needs("openssl")]
#[tokio::test]
async fn the_log_says_why_each_client_was_refused() -> Result<()> {
    let nodes = Nodes::start(1).await?;
    let key = nodes.admin(0)?.create_device("pump").await?;
    let login = || Login::new("pump", &key);

    let level_3 = b"\x10\x1c\0\x06MQIsdp\x03\x82\0\x3c\0\x01d\0\x0blocalhost/d";
    assert_eq!(exchange(&nodes, level_3).await?, [0x20, 2, 0, 1]);
    let other_client_id = Login { id: "pomp", ..login()? };
    assert_eq!(exchange(&nodes, &other_client_id.packet()).await?, [0x20, 2, 0, 2]);
    let other_host = Login { user: "old.azure-devices.net/pump".to_owned(), ..login()? };
    assert_eq!(exchange(&nodes, &other_host.packet()).await?, [0x20, 2, 0, 4]);
    let no_host = Login { user: "pump".to_owned(), ..login()? };
    assert_eq!(exchange(&nodes, &no_host.packet()).await?, [0x20, 2, 0, 4]);
    let other_key = Login { password: login()?.password.replace("sig=", "sig=AAAA"), ..login()? };
    assert_eq!(exchange(&nodes, &other_key.packet()).await?, [0x20, 2, 0, 5]);
    let address = format!("{HOST}:{}", nodes.mqtts(0).port());
    let mut old_modem = Command::new("openssl");
    old_modem.args([
        "s_client",
        "-connect",
        &address,
        "-tls1_2",
        "-cipher",
        "ECDHE-ECDSA-AES128-SHA",
    ]);
    assert!(!programs::output(&mut old_modem).await?.status.success());
    let mut device = Device::connect(nodes.mqtt(0), "pump", &key).await?;
    assert!(device.publish("tele/pump/SENSOR", b"{}").await.is_err());

    for line in [
        r#"connack=1 reason="protocol level 3 is not supported: use MQTT 3.1.1 (level 4)""#,
        r#"claimed_device=pomp connack=2 reason="the client id differs"#,
        r#"claimed_device=pump connack=4 reason="the user name begins with old.azure-devices.net"#,
        r#"claimed_device=pump connack=4 reason="the user name is not HOST/DEVICE/"#,
        r#"claimed_device=pump connack=5 reason="the signature was not made with a key of this identity""#,
        r#"address=127.0.0.1 reason="the TLS handshake failed: peer is incompatible: NoCipherSuitesInCommon"#,
        r#"device=pump reason="the device may not publish to \"tele/pump/SENSOR\"""#,
    ] {
        until(line, async || nodes.log(0), |log| log.contains(line)).await;
    }
    let log = nodes.log(0);
    assert!(!log.contains("SharedAccessSignature") && !log.contains(&key), "{log}");
    Ok(())
}
