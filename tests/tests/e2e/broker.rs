//! Tests the connections of the MQTT broker: versions, transports, limits that clients name, and how connections end.

use anyhow::{Context, Result};
use drover_proto::admin::{Authentication, CreateDeviceRequest, Secret, authentication};
use drover_tests::clients::broker::{
    self, Client, Connect, Kind, MAXIMUM_PACKET_SIZE, PASSWORD, Property, Publish, RECEIVE_MAXIMUM,
    TOPIC_ALIAS,
};
use drover_tests::clients::{Admin, HOST};
use drover_tests::https::Https;
use drover_tests::nodes::Nodes;
use drover_tests::programs::{self, Running};
use drover_tests::websocket::WebSocket;
use drover_tests::{PATIENCE, needs, until};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::process::Command;
use tokio::time::timeout;

/// A client of mosquitto that logs in over TLS, and prints each line at once.
fn mosquitto(program: &str, nodes: &Nodes, port: u16, user: &str, password: &str) -> Command {
    let mut command = Command::new("stdbuf");
    command.args(["-oL", program, "-h", HOST, "-p", &port.to_string(), "-u", user, "-P", password]);
    command.arg("--cafile").arg(nodes.ca());
    command
}

fn texts(messages: &[Publish]) -> Vec<String> {
    messages.iter().map(Publish::text).collect()
}

#[needs("mosquitto_pub")]
#[tokio::test]
async fn a_plain_publish_becomes_a_reading_and_reaches_subscribers_over_every_transport()
-> Result<()> {
    let nodes = Nodes::start_with(1, &[("tls.record_bytes", "1024")]).await?;
    let (mqtts, https) = (nodes.mqtts(0).port(), nodes.https(0).port());
    let create = ["devices", "create", "boiler", "--type", "generic", "--json", "--password"];
    let created: Value = serde_json::from_str(&nodes.drover(0, &create).await?)?;
    let password = created["authentication"]["secret"].as_str().context("a password")?;
    let grants = json!({ "subscribe": ["#"], "publish": ["big"] });
    let dashboard = broker::create_user(&nodes, "dashboard", grants).await?;

    let mut subscribe = mosquitto("mosquitto_sub", &nodes, mqtts, "dashboard", PASSWORD);
    let mut reader =
        Running::start(subscribe.args(["-V", "5", "-d", "-v", "-t", "+/temperature"]))?;
    reader.says("Subscribed").await?;
    let socket = WebSocket::open(nodes.https(0), &nodes.tls()?).await?;
    let mut browser = Client::over(socket.into_stream(7), &dashboard).await?;
    assert_eq!(browser.subscribe("boiler/#", 1).await?, 1);

    for (port, arguments, value) in [
        (mqtts, &[][..], "71.5"),
        (mqtts, &["-V", "31", "-q", "2"], "72.5"),
        (https, &["-V", "5", "-q", "1", "--tls-alpn", "mqtt"], "73.5"),
        (https, &["-q", "1", "--tls-alpn", "x-amzn-mqtt-ca"], "74.5"),
    ] {
        let mut publish = mosquitto("mosquitto_pub", &nodes, port, "boiler", password);
        programs::run(publish.args(arguments).args(["-t", "boiler/temperature", "-m", value]))
            .await?;
        assert_eq!(reader.says("boiler/temperature").await?, value);
        assert_eq!(browser.receive().await?.text(), value);
    }
    let readings = async || nodes.drover(0, &["readings", "boiler"]).await.unwrap_or_default();
    until("the reading", readings, |it| it.contains("temperature") && it.contains("74.5")).await;

    let mut tls = nodes.tls()?.connect(nodes.mqtts(0)).await?;
    let packets = [
        Connect { level: 4, ..dashboard }.encode(),
        b"\x82\x08\0\x01\0\x03big\0".to_vec(),
        Publish::new("big", [7; 5000]).qos(0).encode(4),
    ];
    tls.write_all(&packets.concat()).await?;
    tls.flush().await?;
    let (mut socket, mut received) = (tls.into_inner().0, 0);
    while received < 5000 {
        let mut header = [0; 5];
        timeout(PATIENCE, socket.read_exact(&mut header)).await??;
        let length = usize::from(u16::from_be_bytes([header[3], header[4]]));
        assert!(length <= 1024 + 17, "a record has {length} bytes, with its type and its tag");
        received += socket.read_exact(&mut vec![0; length]).await?;
    }
    Ok(())
}

#[tokio::test]
async fn a_connection_keeps_the_limits_of_both_sides_and_says_why_it_ends() -> Result<()> {
    let nodes = Nodes::start(1).await?;
    let address = nodes.mqtt(0);
    let grants = json!({ "subscribe": ["t/#", "pump/#"], "publish": ["t/#"] });
    let user = broker::create_user(&nodes, "app", grants).await?;
    let pump = broker::create_device(&nodes, "pump", "generic").await?;
    let mut watcher = Client::connect(address, &user).await?;
    watcher.subscribe_all(&[("t/#", 2), ("pump/#", 2)], &[]).await?;

    refusals_have_their_codes(&nodes, &user).await?;
    denials_keep_the_connection(&nodes, &mut watcher, [(&user, "t/a"), (&pump, "pump/a")]).await?;
    for (login, topic) in [(user.clone().id("one"), "t/once"), (pump.clone(), "pump/once")] {
        quality_2_is_stored_once(&nodes, &mut watcher, &login.persistent(), topic).await?;
    }
    wills_follow_broken_connections(&nodes, &mut watcher, &pump).await?;
    a_message_beyond_the_quota_is_refused_alone(&nodes).await?;
    the_limits_of_a_subscriber_hold(&nodes, &user).await
}

async fn refusals_have_their_codes(nodes: &Nodes, user: &Connect) -> Result<()> {
    for (connect, expected) in [
        (Connect { password: "drv_000000000000000000000000".into(), ..user.clone() }, "0x87"),
        (Connect::new(4, "", ""), "0x05"),
        (Connect { level: 4, ..user.clone().persistent() }, "0x02"),
        (user.clone().with(Property::Text(0x15, "SCRAM-SHA-1".into())), "0x8c: enhanced"),
        (user.clone().with(Property::Number(RECEIVE_MAXIMUM, 0)), "0x82"),
    ] {
        let refusal = Client::connect(nodes.mqtt(0), &connect).await.err().context(expected)?;
        assert!(refusal.to_string().contains(expected), "{expected}: {refusal}");
    }
    for (publish, code) in [
        (Publish::new("t/a", "").with(Property::Number(TOPIC_ALIAS, 17)), 0x94),
        (Publish::new("t/a", vec![0; 2 << 20]), 0x95),
    ] {
        let mut client = Client::connect(nodes.mqtt(0), user).await?;
        // The hub answers the header, so the rest of a long packet is not needed.
        let packet = Publish { id: 1, ..publish }.encode(5);
        client.write(&packet[..packet.len().min(100)]).await?;
        assert_eq!(client.until_closed().await?.context("a DISCONNECT")?.code(), code);
    }
    Ok(())
}

async fn denials_keep_the_connection(
    nodes: &Nodes,
    watcher: &mut Client,
    logins: [(&Connect, &str); 2],
) -> Result<()> {
    for (login, own) in logins {
        for (level, denied, refused) in [(5, 0x87, 0x87), (4, 0, 0x80)] {
            let mut client =
                Client::connect(nodes.mqtt(0), &Connect { level, ..login.clone() }).await?;
            let foreign = if own == "t/a" { "pump/foreign" } else { "t/foreign" };
            for qos in [1, 2] {
                assert_eq!(client.send(Publish::new(foreign, "bad").qos(qos)).await?, denied);
            }
            assert_eq!(client.subscribe("other/#", 1).await?, refused);
            client.publish(own, "good").await?;
            assert_eq!(watcher.receive_until("good").await?, []);
            client.disconnect().await?;
        }
    }
    Ok(())
}

/// The client loses its connection after the PUBREC, and repeats the message.
async fn quality_2_is_stored_once(
    nodes: &Nodes,
    watcher: &mut Client,
    login: &Connect,
    topic: &str,
) -> Result<()> {
    let message = Publish { id: 7, ..Publish::new(topic, "first").qos(2) };
    let mut former = Client::connect(nodes.mqtt(0), login).await?;
    former.begin(message.clone()).await?;
    former.expect(Kind::Pubrec).await?;
    let mut client = Client::connect(nodes.mqtt(0), login).await?;
    assert!(client.session_present);
    assert_eq!(former.until_closed().await?.context("a DISCONNECT")?.code(), 0x8e);
    assert_eq!(client.send(Publish { dup: true, ..message.clone() }).await?, 0);
    client.disconnect().await?;
    let mut client = Client::connect(nodes.mqtt(0), login).await?;
    client.send(Publish { payload: "second".into(), ..message }).await?;
    client.publish(topic, "end").await?;
    assert_eq!(texts(&watcher.receive_until("end").await?), ["first", "second"]);
    client.disconnect().await
}

async fn wills_follow_broken_connections(
    nodes: &Nodes,
    watcher: &mut Client,
    pump: &Connect,
) -> Result<()> {
    let with_will = |text: &str| pump.clone().will(Publish::new("pump/online", text));
    Client::connect(nodes.mqtt(0), &with_will("clean")).await?.disconnect().await?;
    drop(Client::connect(nodes.mqtt(0), &with_will("lost")).await?);
    assert_eq!(watcher.receive().await?.text(), "lost");
    let mut client = Client::connect(nodes.mqtt(0), &with_will("wanted")).await?;
    client.write(&[0xe0, 1, 4]).await?;
    assert_eq!(watcher.receive().await?.text(), "wanted");
    let silent = Connect { keep_alive_s: 1, ..with_will("silent") };
    let ended = Client::connect(nodes.mqtt(0), &silent).await?.until_closed().await?;
    assert_eq!(ended.context("a DISCONNECT")?.code(), 0x8d);
    assert_eq!(watcher.receive().await?.text(), "silent");
    Ok(())
}

/// The client repeats both messages of a batch after a lost connection.
async fn a_message_beyond_the_quota_is_refused_alone(nodes: &Nodes) -> Result<()> {
    let login = broker::create_device(nodes, "hoard", "generic").await?.persistent();
    // This payload gives no reading.
    let retained =
        |id: u16| Publish { id, ..Publish::new(&format!("hoard/{id}"), "nan").retained() };
    let mut client = Client::connect(nodes.mqtt(0), &login).await?;
    let filling: Vec<_> = (1..1_000).flat_map(|id| retained(id).qos(0).encode(5)).collect();
    client.write(&filling).await?;
    let batch = [1_000, 1_001].map(|id| retained(id).qos(2).encode(5)).concat();
    for _ in 0..2 {
        client.write(&batch).await?;
        for code in [0, 0x97] {
            assert_eq!(client.expect(Kind::Pubrec).await?.code(), code);
        }
        client = Client::connect(nodes.mqtt(0), &login).await?;
    }
    // This makes room for the second message, unless the first one is stored again.
    client.send(Publish::new("hoard/1000", "").retained()).await?;
    client.write(&batch).await?;
    for _ in 0..2 {
        assert_eq!(client.expect(Kind::Pubrec).await?.code(), 0);
    }
    Ok(())
}

async fn the_limits_of_a_subscriber_hold(nodes: &Nodes, user: &Connect) -> Result<()> {
    let small = user.clone().with(Property::Number(MAXIMUM_PACKET_SIZE, 100));
    let mut slow =
        Client::connect(nodes.mqtt(0), &small.with(Property::Number(RECEIVE_MAXIMUM, 1))).await?;
    let mut quick = Client::connect(nodes.mqtt(0), user).await?;
    for client in [&mut slow, &mut quick] {
        client.subscribe("t/limits", 2).await?;
    }
    // The longest packet that the hub accepts.
    let longest = "x".repeat((2 << 20) - 17);
    for (text, qos) in [(longest.as_str(), 2), ("one", 1), (&longest[..100], 1), ("two", 1)] {
        quick.send(Publish::new("t/limits", text).qos(qos)).await?;
    }
    assert_eq!(quick.receive_until("two").await?[0].payload.len(), longest.len());
    let first = slow.receive_unacknowledged().await?;
    assert_eq!((first.text().as_str(), slow.ping().await?), ("one", 0));
    slow.acknowledge(&first).await?;
    assert_eq!(slow.receive().await?.text(), "two");
    let metrics = nodes.get(0, "/metrics").await?;
    assert!(metrics.contains("drover_mqtt_oversized_total 2"), "{metrics}");
    Ok(())
}

#[needs("time")]
#[tokio::test]
async fn a_device_with_the_name_of_a_first_level_does_not_get_its_topics() -> Result<()> {
    let nodes = Nodes::start(1).await?;
    let grants = json!({ "subscribe": ["#"], "publish": ["#", "orders/#"] });
    let login = broker::create_user(&nodes, "home", grants).await?;
    let mut home = Client::connect(nodes.mqtt(0), &login).await?;
    nodes.drover(0, &["devices", "create", "homeassistant"]).await?;
    for topic in ["homeassistant/status", "plant/mode"] {
        assert_eq!(home.send(Publish::new(topic, "of-all-sites").retained()).await?, 0);
    }
    let log = nodes.drover(0, &["devices", "log", "homeassistant"]).await?;
    assert!(!log.contains("of-all-sites"), "{log}");
    nodes.drover(0, &["devices", "delete", "homeassistant"]).await?;
    for (erased, left) in [("homeassistant", 1), ("~homeassistant", 0)] {
        nodes.drover(0, &["devices", "erase", erased]).await?;
        let mut late = Client::connect(nodes.mqtt(0), &login).await?;
        late.subscribe("homeassistant/#", 1).await?;
        home.publish("homeassistant/marker", "marker").await?;
        assert_eq!(late.receive_until("marker").await?.len(), left, "{erased}");
    }

    // No type reserves these levels. The grant for `orders` precedes its device, and the one for `alerts` follows it.
    let options = "--role engineer --scope tags.site='north'";
    let ada = crate::users::Terminal::of(&nodes, "ada", options).await?;
    let mut ada = Admin::with_credential(&nodes.ca(), nodes.grpc(0), Some(&ada.authorization()?))?;
    for id in ["orders", "alerts"] {
        let secret = Secret { secret: PASSWORD.to_owned(), ..Secret::default() };
        let request = CreateDeviceRequest {
            id: id.to_owned(),
            tags: json!({ "site": "north" }).to_string(),
            authentication: Some(Authentication {
                kind: Some(authentication::Kind::Password(secret)),
            }),
            ..CreateDeviceRequest::default()
        };
        ada.devices.create_device(request).await?;
        Box::pin(is_isolated_until_confirmed(&nodes, id)).await?;
    }
    Ok(())
}

async fn is_isolated_until_confirmed(nodes: &Nodes, id: &str) -> Result<()> {
    let (filter, topic) = (format!("{id}/#"), format!("{id}/all"));
    let grants = json!({ "subscribe": [filter], "publish": [filter] });
    let user = broker::create_user(nodes, &format!("of-{id}"), grants).await?;
    let mut back_end = Client::connect(nodes.mqtt(0), &user).await?;
    back_end.send(Publish::new(&topic, "of-all-sites").retained()).await?;
    back_end.subscribe(&filter, 1).await?;
    back_end.receive_until("of-all-sites").await?;

    let login = Connect::new(5, id, PASSWORD);
    let mut device = Client::connect(nodes.mqtt(0), &login).await?;
    assert!(format!("{:?}", device.terms).contains("is isolated"));
    assert_eq!(device.subscribe(&filter, 1).await?, 1);
    assert_eq!(device.send(Publish::new(&topic, "forged").retained()).await?, 0);
    let mut https = Https::connect(nodes.https(0), &nodes.tls()?).await?;
    let (request, header) = (format!("POST /ingest/{topic}"), broker::basic_header(id));
    assert_eq!(https.ask(&request, &[&header], b"1").await?.status, 204);
    back_end.publish(&topic, "marker").await?;
    assert!(back_end.receive_until("marker").await?.is_empty());
    nodes.drover(0, &["commands", "send", id, "own"]).await?;
    assert!(device.receive_until("own").await?.is_empty());

    nodes.drover(0, &["twins", "patch", id, "--tags", r#"{"mqttIsolated":false}"#]).await?;
    device.until_closed().await?;
    let mut device = Client::connect(nodes.mqtt(0), &login).await?;
    device.subscribe(&topic, 1).await?;
    device.receive_until("of-all-sites").await?;
    Ok(())
}
