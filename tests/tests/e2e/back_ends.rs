//! Tests real programs that use the broker as MQTT users: a bridge of mosquitto, Home Assistant and Node-RED.

use anyhow::Result;
use drover_chaos::ports;
use drover_tests::clients::broker::{self, Client, Connect, PASSWORD, Publish};
use drover_tests::nodes::Nodes;
use drover_tests::receivers::{self, Mosquitto};
use drover_tests::{needs, until_ok};
use serde_json::json;
use tokio::net::TcpStream;

/// The bridge keeps its defaults: a persistent session, and a will and a message on a `$SYS` topic that it is not granted.
#[needs("mosquitto")]
#[tokio::test]
async fn a_bridge_of_mosquitto_forwards_both_ways_and_gets_no_echo() -> Result<()> {
    let nodes = Nodes::start(1).await?;
    let grants = json!({"publish": ["site/#"], "subscribe": ["site/#"]});
    let login = broker::create_user(&nodes, "site", grants).await?;
    let mut office = Client::connect(nodes.mqtt(0), &login).await?;
    office.send(Publish::new("site/plan", "7").retained()).await?;

    // mosquitto would close the bridge for each of these, and get it again after it has reconnected.
    let broken = broker::Property::User("note".into(), "a\nb".into());
    for bad in [Publish::new("site/\u{1}", "1"), Publish::new("site/note", "1").with(broken)] {
        let mut sender = Client::connect(nodes.mqtt(0), &login).await?;
        sender.begin(bad.retained()).await?;
        assert_eq!(sender.until_closed().await?.as_ref().map(broker::Control::code), Some(0x81));
    }

    let (port, hub) = (ports::consecutive(1)?, nodes.mqtt(0));
    let _mosquitto = Mosquitto::start_with(&format!(
        "listener {port} 127.0.0.1\nconnection drover\naddress {hub}\n\
         remote_username site\nremote_password {PASSWORD}\ntopic site/# both 1\n"
    ))
    .await?;
    let local = Connect::new(5, receivers::USER, receivers::PASSWORD);
    let connect = async || TcpStream::connect(ports::loopback(port)).await;
    until_ok("the second listener of mosquitto", connect).await;
    let mut plant = Client::connect(ports::loopback(port), &local).await?;
    plant.subscribe("site/#", 1).await?;
    assert_eq!(plant.receive().await?.text(), "7");

    office.subscribe("site/level", 1).await?;
    plant.send(Publish::new("site/level", "3").retained()).await?;
    assert_eq!(office.receive().await?.text(), "3");
    office.publish("site/order", "marker").await?;
    assert_eq!(plant.receive_until("marker").await?.len(), 1, "only its own message");

    let mut late = Client::connect(nodes.mqtt(0), &login).await?;
    late.subscribe("site/level", 1).await?;
    assert!(late.receive().await?.retain);
    Ok(())
}

/// These clients are large. `make large-clients` installs and runs them.
mod large {
    use drover_tests::programs::{self, Running};
    use drover_tests::until;
    use tokio::process::Command;

    use super::*;

    #[needs("python:homeassistant")]
    #[tokio::test]
    async fn home_assistant_discovers_a_device_shows_its_states_and_switches_it() -> Result<()> {
        let nodes = Nodes::start(1).await?;
        let grants = json!({"publish": ["#"], "subscribe": ["#"]});
        broker::create_user(&nodes, "home", grants).await?;
        let login = broker::create_device(&nodes, "plug", "esphome").await?;
        let mut plug = Client::connect(nodes.mqtt(0), &login).await?;
        let (relay, command) = ("plug/switch/relay/state", "plug/switch/relay/command");
        let power = "plug/sensor/power/state";
        let switch = json!({"name": "relay", "state_topic": relay, "command_topic": command});
        let sensor = json!({"name": "power", "state_topic": power});
        for (topic, payload) in [
            ("homeassistant/switch/plug/relay/config", switch.to_string()),
            ("homeassistant/sensor/plug/power/config", sensor.to_string()),
            (relay, "OFF".to_owned()),
            (power, "0".to_owned()),
        ] {
            assert_eq!(plug.send(Publish::new(topic, payload).retained()).await?, 0, "{topic}");
        }
        plug.subscribe(command, 1).await?;

        let mut python = Command::new(programs::clients().join("home-assistant/bin/python"));
        python
            .arg("-u")
            .arg(programs::checkout().join("tests/clients/back_ends/home_assistant.py"));
        python
            .arg(nodes.mqtt(0).port().to_string())
            .arg(PASSWORD)
            .env_remove("PYTHONDONTWRITEBYTECODE");
        let mut home = Running::start(python.current_dir(nodes.folder()))?;
        home.says("started").await?;
        assert_eq!(home.says("found").await?, "power=0 relay=off over MQTT 5");
        assert_eq!(plug.receive().await?.text(), "ON");
        plug.publish(relay, "ON").await?;
        assert_eq!(home.says("switch.relay").await?, "on");
        plug.publish(power, "40.5").await?;
        assert_eq!(home.says("sensor.power").await?, "40.5");
        Ok(())
    }

    #[needs("npm:node-red")]
    #[tokio::test]
    async fn a_flow_of_node_red_reads_at_quality_2_and_commands_a_device() -> Result<()> {
        let nodes = Nodes::start(1).await?;
        let grants = json!({"publish": ["+/set/#"], "subscribe": ["+/temperature"]});
        broker::create_user(&nodes, "flows", grants).await?;
        let login = broker::create_device(&nodes, "boiler", "generic").await?;
        let mut boiler = Client::connect(nodes.mqtt(0), &login).await?;
        boiler.subscribe("boiler/set/#", 2).await?;
        boiler.send(Publish::new("boiler/temperature", "70").qos(2).retained()).await?;

        let mut node = programs::node("back_ends/node_red.js");
        node.env("NODE_PATH", programs::clients().join("node-red/node_modules"));
        node.arg(nodes.mqtt(0).port().to_string()).arg(PASSWORD);
        let _node_red = Running::start(node.current_dir(nodes.folder()))?;
        // The flow answers with what it has received.
        let first = boiler.receive().await?;
        assert_eq!((first.text().as_str(), first.qos), ("70 at QoS 2", 2));
        boiler.send(Publish::new("boiler/temperature", "71").qos(2)).await?;
        assert_eq!(boiler.receive().await?.text(), "71 at QoS 2");
        let readings = async || nodes.drover(0, &["readings", "boiler"]).await.unwrap_or_default();
        until("the reading", readings, |it| it.contains("71")).await;
        Ok(())
    }
}
