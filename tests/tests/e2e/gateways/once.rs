//! Messages of QoS 2 that change other devices than their sender: those of gateways, and requests to the hub's own topics.

use anyhow::Result;
use drover_tests::clients::Device;
use drover_tests::clients::broker::{self, Client, Connect, Kind, Publish};
use drover_tests::needs;
use drover_tests::nodes::Nodes;
use serde_json::json;

use super::telemetry;

/// Sends all messages over several connections. Each but the last ends in the middle of its work, and one with its node.
async fn interrupted(nodes: &mut Nodes, login: &Connect, all: &[Publish]) -> Result<()> {
    const ROUNDS: usize = 8;
    let mut connections = Vec::new();
    for round in 1..=ROUNDS {
        let mut client = Client::connect(nodes.mqtt(0), login).await?;
        let awaited = all.len() * round / ROUNDS;
        for (publish, id) in all.iter().zip(1..).take(awaited + all.len() / ROUNDS) {
            client.begin(Publish { id, qos: 2, dup: round > 1, ..publish.clone() }).await?;
        }
        for _ in 0..awaited {
            assert_eq!(client.expect(Kind::Pubrec).await?.code(), 0);
        }
        connections.push(client);
        if round == ROUNDS / 2 {
            nodes.kill(0)?;
            nodes.restart(0)?;
            nodes.until_ready().await;
        }
    }
    Ok(())
}

#[needs("time")]
#[tokio::test]
async fn parts_of_children_and_requests_to_the_hub_count_once_across_takeovers_and_a_crash()
-> Result<()> {
    let mut nodes = Nodes::start(1).await?;
    let gateway = broker::create_device(&nodes, "hall", "thingsboard").await?.persistent();
    let body = json!({"a": [{"litres": 5}], "b": [{"litres": 1}]}).to_string();
    let messages = vec![Publish::new("v1/gateway/telemetry", body); 40];
    interrupted(&mut nodes, &gateway.id("hall"), &messages).await?;

    let user = broker::create_user(&nodes, "app", json!({"publish": ["$drover/#"]})).await?;
    nodes.admin(0)?.create_device("pump").await?;
    let request = |verb| Publish::new(&format!("$drover/devices/pump/{verb}"), r#"{"on":1}"#);
    let requests: Vec<_> = ["send", "desired"].into_iter().cycle().take(80).map(request).collect();
    interrupted(&mut nodes, &user.id("one").persistent(), &requests).await?;

    let admin = nodes.admin(0)?;
    for device in ["hall", "hall~a", "hall~b"] {
        assert_eq!(telemetry(&admin, device).await?.len(), 40, "{device}");
    }
    assert_eq!(admin.mailbox("pump").await?.len(), 40);
    assert_eq!(admin.twin("pump").await?.desired.map(|it| it.version), Some(41));
    Ok(())
}

#[needs("time")]
#[tokio::test]
async fn a_method_is_not_called_again_when_a_new_connection_repeats_it() -> Result<()> {
    let nodes = Nodes::start(1).await?;
    let user = broker::create_user(&nodes, "app", json!({"publish": ["$drover/#"]})).await?;
    let (login, key) = (user.id("one").persistent(), nodes.admin(0)?.create_device("pump").await?);
    let mut pump = Device::connect(nodes.mqtt(0), "pump", &key).await?;
    pump.subscribe_methods().await?;
    let mut app = Client::connect(nodes.mqtt(0), &login).await?;
    for id in 1..=20_u16 {
        let call = Publish::new("$drover/devices/pump/methods/dose", id.to_string());
        let call = Publish { id, qos: 2, ..call };
        app.begin(call.clone()).await?;
        let (_, request, payload) = pump.call().await?;
        assert_eq!(payload, json!(id), "an earlier call was repeated");
        app = Client::connect(nodes.mqtt(0), &login).await?;
        app.begin(Publish { dup: true, ..call }).await?;
        assert_eq!(app.expect(Kind::Pubrec).await?.code(), 0);
        pump.answer(&request, 200, "true").await?;
    }
    Ok(())
}
