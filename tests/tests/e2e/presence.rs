//! Tests presence: whether a device is connected, where and since when, reported live and after its node was killed.

use std::time::Duration;

use anyhow::{Context, Result};
use drover_chaos::amqp::hub as amqp;
use drover_chaos::fleet::Fleet;
use drover_chaos::nodes::HOST;
use drover_proto::admin::GetDeviceRequest;
use drover_tests::clients::{Admin, Device, Login};
use drover_tests::needs;
use drover_tests::nodes::{Nodes, program};
use drover_tests::until;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::{Child, Command};
use tokio::time::{Instant, timeout};

const SHORT_GRACE: (&str, &str) = ("presence.reconnect_grace", "1s");

/// Whether the device is connected, and to which node.
async fn state(admin: &Admin, device: &str) -> Option<(bool, String)> {
    let request = GetDeviceRequest { id: device.to_owned() };
    let device = admin.devices.clone().get_device(request).await.ok()?.into_inner();
    Some((device.connected, device.connected_node))
}

#[tokio::test]
async fn a_killed_node_takes_its_connections_along_and_no_others() -> Result<()> {
    let mut nodes = Nodes::start_with(3, &[("presence.gone_after", "2s"), SHORT_GRACE]).await?;
    let admin = nodes.admin(1)?;
    let mut keys = Vec::new();
    for id in ["lost", "kept", "moved"] {
        keys.push(admin.create_device(id).await?);
    }
    let _lost = Device::connect(nodes.mqtt(0), "lost", &keys[0]).await?;
    let mut kept = Device::connect(nodes.mqtt(2), "kept", &keys[1]).await?;
    let _moved = Device::connect(nodes.mqtt(0), "moved", &keys[2]).await?;
    assert_eq!(state(&admin, "lost").await, Some((true, "1".to_owned())));
    // The node is silent from the signal on, and on a busy disk its process may take seconds to end.
    let killed = Instant::now();
    nodes.kill(0)?;
    let address = nodes.mqtt(1);
    let mut moved = drover_tests::until_ok("the device to connect elsewhere", async || {
        Device::connect(address, "moved", &keys[2]).await
    })
    .await;
    let look = async || state(&admin, "lost").await;
    until("the connection to end", look, |seen| *seen == Some((false, String::new()))).await;
    let took = killed.elapsed();
    assert!(took >= Duration::from_secs(1), "it may have been cut off only: {took:?}");
    assert!(took < Duration::from_secs(15), "it is shown as connected for {took:?}");
    kept.send("still here").await?;
    moved.send("here now").await?;
    assert_eq!(state(&admin, "kept").await, Some((true, "3".to_owned())));
    assert_eq!(state(&admin, "moved").await, Some((true, "2".to_owned())));
    nodes.restart(0)?;
    nodes.until_ready().await;
    kept.send("and still").await?;
    assert_eq!(state(&admin, "kept").await, Some((true, "3".to_owned())));
    Ok(())
}

#[tokio::test]
async fn the_command_line_follows_a_devices_life() -> Result<()> {
    let nodes = Nodes::start(1).await?;
    let mut command = Command::new(program()?);
    command.args(["devices", "watch", "pump*"]).args(nodes.cli_arguments(0)?);
    command.stdout(std::process::Stdio::piped()).kill_on_drop(true);
    let mut child = command.spawn()?;
    let mut lines = BufReader::new(child.stdout.take().context("it is piped")?).lines();
    let admin = nodes.admin(0)?;
    // The command does not report when it is listening, so create devices until it prints one.
    let mut count = 0;
    let created = async || {
        count += 1;
        admin.create_device(&format!("pump-early-{count}")).await.expect("created");
        let line = timeout(Duration::from_millis(300), lines.next_line()).await;
        line.ok().and_then(Result::ok).flatten()
    };
    let seen = until("a device to be seen", created, Option::is_some).await;
    assert!(seen.is_some_and(|line| line.ends_with(" created")));
    let key = admin.create_device("pump").await?;
    admin.create_device("fan").await?;
    drop(Device::connect(nodes.mqtt(0), "pump", &key).await?);
    let mut next = async || -> Result<String> {
        loop {
            let line = timeout(drover_tests::PATIENCE, lines.next_line()).await??;
            let line = line.context("it ended")?;
            if !line.contains("pump-early") {
                return Ok(line);
            }
        }
    };
    assert!(next().await?.ends_with(" pump created"));
    assert!(next().await?.ends_with(" pump connected at node 1 (epoch 1)"));
    assert!(next().await?.ends_with(" pump disconnected (epoch 1)"));
    Ok(())
}

/// Connects `mosquitto_pub` with a will. It disconnects cleanly when its input ends. It is frozen unless `id` is `clean`, so that
/// it does not reconnect.
async fn with_will(nodes: &Nodes, id: &str, key: &str, will: &str) -> Result<Child> {
    let (login, topic) = (Login::new(id, key)?, format!("devices/{id}/messages/events/"));
    let mut client = Command::new("mosquitto_pub");
    client
        .args(["-h", "127.0.0.1", "-p", &nodes.mqtt(0).port().to_string(), "-V", "mqttv311"])
        .args(["-i", id, "-u", &login.user, "-P", &login.password, "-t", &topic, "-l"])
        .args(["--will-topic", &topic, "--will-payload", will]);
    let client = client.stdin(std::process::Stdio::piped()).kill_on_drop(true).spawn()?;
    until_connected(&nodes.admin(1)?, id, true).await;
    if id != "clean" {
        let stop = format!("kill -STOP {}", client.id().context("it runs")?);
        drover_tests::programs::run(Command::new("sh").args(["-c", &stop])).await?;
    }
    Ok(client)
}

async fn until_connected(admin: &Admin, id: &str, is_connected: bool) {
    let look = async || state(admin, id).await.map(|(is_connected, _)| is_connected);
    until("the presence to change", look, |seen| *seen == Some(is_connected)).await;
}

#[needs("mosquitto_pub")]
#[tokio::test]
async fn a_will_survives_its_node_and_is_stored_once() -> Result<()> {
    let mut nodes = Nodes::start_with(3, &[("presence.gone_after", "3s"), SHORT_GRACE]).await?;
    let (admin, will) = (nodes.admin(1)?, "x".repeat(60_000));
    let cases = [("clean", 0), ("crashed", 1), ("revoked", 0), ("replaced", 1), ("lost", 1)];
    let (mut keys, mut clients) = (Vec::new(), Vec::new());
    for (id, _) in cases {
        let key = admin.create_device(id).await?;
        clients.push(with_will(&nodes, id, &key, &will).await?);
        keys.push(key);
    }
    clients[0].wait().await?;
    until_connected(&admin, "clean", false).await;
    clients[1].kill().await?;
    until_connected(&admin, "crashed", false).await;
    nodes.drover(1, &["devices", "disable", "revoked"]).await?;
    nodes.drover(1, &["devices", "enable", "revoked"]).await?;
    let _replacement = Device::connect(nodes.mqtt(1), "replaced", &keys[3]).await?;
    nodes.kill(0)?;
    until_connected(&admin, "lost", false).await;
    for ((id, wills), key) in cases.into_iter().zip(&keys) {
        let connect = async || Device::connect(nodes.mqtt(1), id, key).await;
        drover_tests::until_ok("a new connection", connect).await.send("back").await?;
        let messages = admin.messages_of(id).await?;
        let lengths: Vec<_> = messages.iter().map(|message| message.body.len()).collect();
        assert_eq!(lengths, [vec![will.len(); wills], vec!["back".len()]].concat(), "{id}");
    }
    Ok(())
}

/// Both devices lose the first node, and one of them reconnects to `next`.
async fn only_the_absent_device_is_reported(
    next: usize,
    trouble: impl FnOnce(&mut Nodes) -> Result<()>,
) -> Result<()> {
    let mut nodes = Nodes::start_with(3, &[("presence.reconnect_grace", "15s")]).await?;
    let admin = nodes.admin(1)?;
    let (back, away) = (admin.create_device("back").await?, admin.create_device("away").await?);
    let _back = with_will(&nodes, "back", &back, "gone").await?;
    let _away = with_will(&nodes, "away", &away, "gone").await?;
    trouble(&mut nodes)?;
    // An attempt with an unknown outcome could leave a connection of its own.
    until_connected(&admin, "back", true).await;
    let connect = async || Device::connect(nodes.mqtt(next), "back", &back).await;
    let _again = drover_tests::until_ok("a new connection", connect).await;
    until_connected(&admin, "away", false).await;
    for (id, count) in [("back", 0), ("away", 1)] {
        assert_eq!(admin.messages_of(id).await?.len(), count, "{id}");
        let log = nodes.drover(1, &["devices", "log", id]).await?;
        assert_eq!(log.matches("deviceDisconnected").count(), count, "{log}");
    }
    Ok(())
}

#[needs("mosquitto_pub")]
#[tokio::test]
async fn a_killed_node_reports_no_device_that_reconnects() -> Result<()> {
    only_the_absent_device_is_reported(1, |nodes| nodes.kill(0)).await
}

#[needs("mosquitto_pub")]
#[tokio::test]
async fn a_restarted_node_reports_no_device_that_reconnects() -> Result<()> {
    only_the_absent_device_is_reported(0, |nodes| {
        nodes.stop(0)?;
        nodes.restart(0)
    })
    .await
}

#[needs("time")]
#[tokio::test]
async fn a_drain_reports_no_device_of_a_shared_amqp_connection() -> Result<()> {
    let nodes = Nodes::start_with(3, &[("presence.reconnect_grace", "300s")]).await?;
    let (admin, mut keys) = (nodes.admin(0)?, Vec::new());
    for id in ["pump", "valve", "meter"] {
        keys.push((id, admin.create_device(id).await?));
    }
    let hub = Fleet::broker(Vec::new()).with_tls(nodes.tls()?);
    let mut connection = amqp::devices(&hub, [], nodes.amqps(2)).await?;
    for (id, key) in &keys {
        let token = Fleet::hub(Vec::new(), HOST, id, key).password(0)?.context("a token")?;
        amqp::put_token(&mut connection, &format!("{HOST}/devices/{id}"), &token).await?;
    }
    for (id, _) in &keys {
        let link = amqp::attach_telemetry(&mut connection, id);
        amqp::until_credit(&mut connection, link).await?;
    }
    nodes.drover(0, &["cluster", "drain", "3", "--keep-replicas"]).await?;
    timeout(drover_tests::PATIENCE, async { while connection.exchange().await.is_ok() {} }).await?;
    for (id, key) in &keys {
        let _again = Device::connect(nodes.mqtt(0), id, key).await?;
        let log = nodes.drover(0, &["devices", "log", id]).await?;
        assert!(log.contains("deviceConnected") && !log.contains("deviceDisconnected"), "{log}");
    }
    Ok(())
}
