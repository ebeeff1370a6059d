//! Tests takeover: a device has one live connection, and a new one ends the old one on any node (P4).

use anyhow::Result;
use drover_chaos::amqp::codec::Item::{Bool, Uint};
use drover_chaos::amqp::codec::{code, put_frame};
use drover_chaos::amqp::connection::Event;
use drover_chaos::amqp::hub as amqp;
use drover_chaos::fleet::Fleet;
use drover_chaos::http::metric;
use drover_chaos::nodes::HOST;
use drover_tests::clients::Device;
use drover_tests::clients::broker::Connect;
use drover_tests::nodes::Nodes;
use drover_tests::until;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

#[tokio::test]
async fn a_new_connection_ends_the_old_one_on_the_same_node() -> Result<()> {
    let nodes = Nodes::start(1).await?;
    ends_the_old_one(&nodes, 0, 0).await
}

#[tokio::test]
async fn a_new_connection_ends_the_old_one_on_another_node() -> Result<()> {
    let nodes = Nodes::start(3).await?;
    for (old, new) in [(0, 1), (1, 2), (2, 0)] {
        ends_the_old_one(&nodes, old, new).await?;
    }
    Ok(())
}

async fn ends_the_old_one(nodes: &Nodes, old: usize, new: usize) -> Result<()> {
    let id = format!("robot-{old}-{new}");
    let key = nodes.admin(0)?.create_device(&id).await?;
    let mut first = Device::connect(nodes.mqtt(old), &id, &key).await?;
    first.send("from the first").await?;
    let mut second = Device::connect(nodes.mqtt(new), &id, &key).await?;
    first.until_closed().await?;
    second.send("from the second").await?;
    let bodies: Vec<_> =
        nodes.admin(new)?.messages_of(&id).await?.into_iter().map(|message| message.body).collect();
    assert_eq!(bodies, [b"from the first".to_vec(), b"from the second".to_vec()]);
    Ok(())
}

/// The logins are slow because their refusals are delayed after the first failure.
#[tokio::test]
async fn a_slow_login_gets_no_answer_when_its_client_has_hung_up() -> Result<()> {
    let nodes = Nodes::start_with(1, &[("limits.login_failures", "1")]).await?;
    let of_azure = Connect::new(4, "localhost/robot", "wrong").id("robot");
    for login in [of_azure, Connect::new(5, "unknown-token", "")] {
        let hang_up = async || {
            let mut socket = TcpStream::connect(nodes.mqtt(0)).await?;
            socket.write_all(&login.encode()).await?;
            socket.shutdown().await?;
            socket.read_to_end(&mut Vec::new()).await
        };
        until("an end without a CONNACK", hang_up, |read| matches!(read, Ok(0))).await?;
    }
    let page = nodes.get(0, "/metrics").await?;
    let lost = metric(&page, r#"drover_mqtt_closes_total{reason="lost"}"#).unwrap_or_default();
    assert!(lost >= 2.0, "{page}");
    Ok(())
}

/// The logins are slow for the same reason. If the first one continued, its refusal would end the second link, too.
#[tokio::test]
async fn a_slow_amqp_login_ends_with_its_link_and_the_next_link_logs_in_anew() -> Result<()> {
    let nodes = Nodes::start_with(1, &[("limits.login_failures", "1")]).await?;
    let key = nodes.admin(0)?.create_device("robot").await?;
    let fleet = Fleet::hub(Vec::new(), HOST, "robot", &key).with_tls(nodes.tls()?);
    let mut connection = amqp::devices(&fleet, [0], nodes.amqps(0)).await?;
    nodes.drover(0, &["devices", "disable", "robot"]).await?;
    let slow_logins = async || {
        let page = nodes.get(0, "/metrics").await?;
        anyhow::Ok(metric(&page, "drover_mqtt_slowed_refusals_total").unwrap_or_default())
    };
    let attach_twice = async || {
        let before = slow_logins().await?;
        let first = amqp::attach_telemetry(&mut connection, "robot");
        put_frame(&mut connection.out, code::DETACH, &[Uint(first as u32), Bool(true)], &[]);
        let second = amqp::attach_telemetry(&mut connection, "robot");
        while !matches!(connection.next().await?, Event::Detached(link, _) if link == second) {}
        anyhow::Ok(slow_logins().await? - before)
    };
    let is_one_each = |logins: &Result<f64>| logins.as_ref().is_ok_and(|count| *count >= 2.0);
    until("a login for each link", attach_twice, is_one_each).await?;
    Ok(())
}

#[tokio::test]
async fn stored_subscriptions_hold_on_another_node_without_subscribing_again() -> Result<()> {
    let nodes = Nodes::start(3).await?;
    let key = nodes.admin(0)?.create_device("robot").await?;
    let mut first = Device::connect(nodes.mqtt(0), "robot", &key).await?;
    first.subscribe_twin().await?;
    let mut second = Device::connect(nodes.mqtt(1), "robot", &key).await?;
    nodes.admin(2)?.patch_desired("robot", &serde_json::json!({ "speed": 7 })).await?;
    assert_eq!(second.desired().await?.1["speed"], 7);
    Ok(())
}
