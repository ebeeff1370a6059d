//! Tests gateways, their children and the dialects: with the real clients, and with scripts for what those never send.

mod erasure;
mod home;
mod memory;
mod once;
mod things_stack;

use anyhow::{Context, Result, ensure};
use drover_proto::admin::authentication::Kind;
use drover_proto::admin::{
    Acknowledgement, CommandState, GetDeviceRequest, Message, Property, PutDefinitionRequest,
    SendCommandRequest, Thumbprints,
};
use drover_tests::certificates::Identity;
use drover_tests::clients::Admin;
use drover_tests::clients::broker::{self, Client, PASSWORD};
use drover_tests::https::Https;
use drover_tests::nodes::{Nodes, program};
use drover_tests::programs::{self, Running};
use drover_tests::{PATIENCE, needs, until};
use serde_json::{Value, json};
use tokio::process::Command;

/// A hub with a rule that answers a high temperature with the command `cooler`.
async fn hub_with_rule() -> Result<Nodes> {
    let nodes = Nodes::start(1).await?;
    let rule =
        ["rules", "put", "warm", "--when", "temperature > 25", "--alarm", "high", "--enable"];
    nodes.drover(0, &[&rule[..], &["--command", r#"{"cooler":-5}"#]].concat()).await?;
    Ok(nodes)
}

/// Runs a client that reports a `model`, and sends `temperature` until the rule's command arrives. Then changes its twin.
async fn whole_way(nodes: &Nodes, client: &mut Command, device: &str) -> Result<()> {
    let admin = nodes.admin(0)?;
    let mut client = Running::start(client.current_dir(nodes.folder()))?;
    assert_eq!(client.says("command").await.context(device.to_owned())?, "-5");
    let states = async || {
        let mailbox = admin.mailbox(device).await.unwrap_or_default();
        mailbox.iter().map(drover_proto::admin::Command::state).collect::<Vec<_>>()
    };
    until(device, states, |states| states == &[CommandState::Completed]).await;
    let readings = nodes.drover(0, &["readings", device]).await?;
    ensure!(readings.contains("temperature"), "{device}: {readings}");
    until(device, async || reported(&admin, device).await, |it| !it["model"].is_null()).await;
    admin.patch_desired(device, &json!({"interval": 7})).await?;
    assert_eq!(client.says("desired").await.context(device.to_owned())?, "7");
    Ok(())
}

/// A script that has a Python environment of its own.
fn python_in(environment: &str, script: &str) -> Command {
    let mut python = Command::new(programs::clients().join(environment).join("bin/python"));
    python.arg("-u").arg(programs::checkout().join("tests/clients/gateways").join(script));
    python
}

async fn create_with_token(nodes: &Nodes, id: &str) -> Result<()> {
    let create = ["devices", "create", id, "--type", "thingsboard", "--token", PASSWORD];
    nodes.drover(0, &create).await.map(drop)
}

/// Returns the etag.
async fn put(admin: &Admin, kind: &str, name: &str, document: Value) -> Result<String> {
    let (kind, name, document) = (kind.to_owned(), name.to_owned(), document.to_string());
    let request = PutDefinitionRequest { kind, name, document, if_match: String::new() };
    Ok(admin.definitions.clone().put_definition(request).await?.into_inner().etag)
}

/// Sends a command whose id is also its body.
async fn send(admin: &Admin, device: &str, name: &str, id: &str) -> Result<()> {
    let request = SendCommandRequest {
        device_id: device.to_owned(),
        message_id: id.to_owned(),
        body: id.into(),
        acknowledgement: Acknowledgement::Full.into(),
        application_properties: vec![Property { key: "name".into(), value: Some(name.into()) }],
        ..SendCommandRequest::default()
    };
    admin.commands.clone().send_command(request).await?;
    Ok(())
}

async fn until_state(admin: &Admin, device: &str, id: &str, state: CommandState) {
    let look = async || admin.command(device, id).await.ok().map(|command| command.state());
    until(&format!("command {id} to be {state:?}"), look, |seen| *seen == Some(state)).await;
}

/// `None`: there is no such device.
async fn is_connected(admin: &Admin, id: &str) -> Option<bool> {
    let request = GetDeviceRequest { id: id.to_owned() };
    Some(admin.devices.clone().get_device(request).await.ok()?.into_inner().connected)
}

async fn reported(admin: &Admin, device: &str) -> Value {
    let section = admin.twin(device).await.ok().and_then(|twin| twin.reported);
    section.and_then(|it| it.properties.parse().ok()).unwrap_or_default()
}

async fn telemetry(admin: &Admin, device: &str) -> Result<Vec<Message>> {
    let mut messages = admin.messages_of(device).await?;
    messages.retain(|message| message.source == "telemetry");
    Ok(messages)
}

async fn last_body(admin: &Admin, device: &str) -> Result<Value> {
    Ok(serde_json::from_slice(&telemetry(admin, device).await?.pop().context("no message")?.body)?)
}

async fn last_error(admin: &Admin, device: &str) -> Result<String> {
    let properties = telemetry(admin, device).await?.pop().context("no message")?.system_properties;
    let error = properties.into_iter().find(|property| property.key == "mqtt-decode-error");
    Ok(error.and_then(|error| error.value).unwrap_or_default())
}

/// The next message as `TOPIC PAYLOAD`. It is acknowledged.
async fn next(client: &mut Client) -> Result<String> {
    let message = client.receive().await?;
    Ok(format!("{} {}", message.topic, message.text()))
}

#[needs("npm", "python:awsiotsdk", "python:pysparkplug", "python:tb-mqtt-client")]
#[tokio::test]
async fn the_clients_of_thingsboard_aws_and_sparkplug_get_readings_twins_and_commands() -> Result<()>
{
    let nodes = hub_with_rule().await?;
    let port = nodes.mqtt(0).port().to_string();
    create_with_token(&nodes, "meter").await?;
    let mut thingsboard = python_in("thingsboard", "thingsboard_device.py");
    whole_way(&nodes, thingsboard.args([&port, PASSWORD]), "meter").await?;

    let identity = Identity::self_signed("thing")?;
    let thumbprints = Thumbprints { primary: identity.sha256()?, secondary: String::new() };
    nodes.admin(0)?.create_device_with("thing", Kind::SelfSigned(thumbprints)).await?;
    nodes.drover(0, &["twins", "patch", "thing", "--tags", r#"{"deviceType":"aws"}"#]).await?;
    let (certificate, key) = identity.write(nodes.folder(), "thing")?;
    let mut aws = programs::python("gateways/aws_thing.py");
    aws.arg(nodes.mqtts(0).port().to_string()).args([nodes.ca(), certificate, key]);
    whole_way(&nodes, &mut aws, "thing").await?;

    broker::create_device(&nodes, "plant:python", "sparkplug").await?;
    let mut python = programs::python("gateways/sparkplug_node.py");
    whole_way(&nodes, python.args([&port, PASSWORD]), "plant:python~oven").await?;
    broker::create_device(&nodes, "plant:tahu", "sparkplug").await?;
    let mut tahu = programs::node("gateways/sparkplug_node.js");
    whole_way(&nodes, tahu.args([&port, PASSWORD]), "plant:tahu").await
}

#[needs("time")]
#[tokio::test]
async fn a_sparkplug_value_of_bad_quality_does_not_replace_the_last_good_one() -> Result<()> {
    let nodes = Nodes::start(1).await?;
    let login = broker::create_device(&nodes, "g:n", "sparkplug").await?;
    let mut node = Client::connect(nodes.mqtt(0), &login).await?;
    // The `Int32` with the name `p` is 9, and then 0 with the `Quality` 0.
    node.publish("spBv1.0/g/DBIRTH/n/d", b"\x12\x07\x0a\x01p\x20\x03\x50\x09").await?;
    let bad = b"\x12\x16\x0a\x01p\x4a\x0f\x0a\x07Quality\x12\x04\x08\x03\x18\x00\x50\x00";
    node.publish("spBv1.0/g/DDATA/n/d", bad).await?;
    let admin = nodes.admin(0)?;
    assert_eq!(last_error(&admin, "g:n").await?, "");
    assert_eq!(last_body(&admin, "g:n~d").await?, json!({"p": null}));
    assert_eq!(crate::rules::run(&nodes, 0, "readings g:n~d").await?[0]["value"], 9);
    Ok(())
}

/// A gateway without a dialect: `{child}` in its rows names the children.
fn bus() -> Value {
    json!({
        "own": ["bus/{device}/#"], "children": {"createAtMost": 2, "logs": ["bus/{device}/log"]},
        "up": [
            {"topic": "bus/{device}/up/{child}", "to": ["readings", "reported"]},
            {"topic": "bus/{device}/online/{child}", "decode": "text", "to": ["presence"]},
            {"topic": "bus/{device}/re/{child}", "to": ["reply"], "id": "id", "error": "IS_DEFINED($body.error)"},
        ],
        "down": {
            "set": {"topic": "bus/{device}/down/{child}/set", "encode": "text", "desired": "level"},
            "beep": {"topic": "bus/{device}/down/{child}/beep", "encode": "text", "qos": 0},
            "ask": {"topic": "bus/{device}/down/{child}/ask/{id}", "encode": "text", "reply": true},
            "poke": {"topic": "bus/{device}/down/{child}/poke", "encode": "text", "reply": true},
        },
    })
}

#[tokio::test]
async fn a_gateway_has_children_within_its_limit_and_their_commands_end_as_their_rows_say()
-> Result<()> {
    let nodes = Nodes::start(1).await?;
    let admin = nodes.admin(0)?;
    put(&admin, "device-type", "bus", bus()).await?;
    let login = broker::create_device(&nodes, "gw", "bus").await?;
    let mut gateway = Client::connect(nodes.mqtt(0), &login).await?;
    for child in ["a", "b b", "c", "d"] {
        gateway.publish(&format!("bus/gw/up/{child}"), r#"{"level":1}"#).await?;
    }
    assert_eq!(last_body(&admin, "gw~b%20b").await?, json!({"level": 1}));
    assert_eq!(reported(&admin, "gw~a").await, json!({"level": 1}));
    assert_eq!(is_connected(&admin, "gw~a").await, Some(true));
    assert_eq!(is_connected(&admin, "gw~c").await, None);
    assert!(last_error(&admin, "gw").await?.contains("child d: it does not exist"));
    assert_eq!(telemetry(&admin, "gw").await?.len(), 4, "the gateway keeps every message");

    nodes.drover(0, &["devices", "disable", "gw~b%20b"]).await?;
    gateway.publish("bus/gw/up/b b", r#"{"level":2}"#).await?;
    assert!(last_error(&admin, "gw").await?.starts_with("child b b: "));
    assert_eq!(telemetry(&admin, "gw~b%20b").await?.len(), 1);

    // Both wait for the subscription.
    admin.patch_desired("gw~a", &json!({"level": 5})).await?;
    send(&admin, "gw~a", "beep", "b").await?;
    gateway.subscribe("bus/gw/down/#", 1).await?;
    assert_eq!(next(&mut gateway).await?, "bus/gw/down/a/set 5");
    assert_eq!(next(&mut gateway).await?, "bus/gw/down/a/beep b");
    until_state(&admin, "gw~a", "b", CommandState::Completed).await;
    replies(&admin, &mut gateway).await?;

    // Only the new connection repeats a command that was not acknowledged.
    send(&admin, "gw~a", "set", "s").await?;
    assert_eq!(gateway.receive_unacknowledged().await?.text(), "s");
    let mut successor = Client::connect(nodes.mqtt(0), &login).await?;
    gateway.until_closed().await?;
    successor.subscribe("bus/gw/down/#", 1).await?;
    successor.publish("bus/gw/up/a", r#"{"level":5}"#).await?;
    assert_eq!(next(&mut successor).await?, "bus/gw/down/a/set s");
    until_state(&admin, "gw~a", "s", CommandState::Completed).await;

    successor.publish("bus/gw/online/a", "offline").await?;
    successor.publish("bus/gw/re/a", r#"{"id":9,"error":"timeout"}"#).await?;
    assert_eq!(is_connected(&admin, "gw~a").await, Some(false));
    successor.publish("bus/gw/online/a", "online").await?;
    assert_eq!(is_connected(&admin, "gw~a").await, Some(true));
    drop(successor);
    until(
        "the child to leave",
        async || is_connected(&admin, "gw~a").await,
        |it| *it == Some(false),
    )
    .await;
    Ok(())
}

/// The child `a` has had one command before.
async fn replies(admin: &Admin, gateway: &mut Client) -> Result<()> {
    for (name, id) in [("ask", "q"), ("poke", "p1"), ("poke", "p2"), ("unknown", "u")] {
        send(admin, "gw~a", name, id).await?;
    }
    assert_eq!(next(gateway).await?, "bus/gw/down/a/ask/2 q");
    assert_eq!(next(gateway).await?, "bus/gw/down/a/poke p1");
    gateway.publish("bus/gw/re/a", r#"{"id":2,"error":"busy"}"#).await?;
    assert_eq!(admin.command("gw~a", "q").await?.state(), CommandState::Rejected);
    assert_eq!(admin.command("gw~a", "p1").await?.state(), CommandState::Locked);
    gateway.publish("bus/gw/re/a", "{}").await?;
    assert_eq!(next(gateway).await?, "bus/gw/down/a/poke p2");
    gateway.publish("bus/gw/re/a", "{}").await?;
    until_state(admin, "gw~a", "p2", CommandState::Completed).await;
    until_state(admin, "gw~a", "u", CommandState::Rejected).await;
    let feedback = admin.feedback_of("gw~a").await?;
    let of = |id: &str| {
        let found = feedback.iter().find(|it| it.message_id == id);
        found.map(|it| (it.unconfirmed, it.reason.as_str()))
    };
    assert_eq!([of("b"), of("p2")], [Some((true, "")), Some((false, ""))]);
    assert_eq!(of("q"), Some((false, r#"{"error":"busy","id":2}"#)));
    assert_eq!(of("u"), Some((false, "the type bus has no down row for unknown")));

    let answering = async {
        let call = gateway.receive().await?;
        let id = call.topic.rsplit('/').next().context("no id")?;
        gateway.publish("bus/gw/re/a", json!({"id": id, "level": 3}).to_string()).await
    };
    let calling = admin.invoke_within("gw~a", "ask", "1", PATIENCE);
    let (answer, answered) = tokio::join!(calling, answering);
    answered?;
    assert_eq!(answer?.payload.parse::<Value>()?["level"], 3);
    Ok(())
}

#[needs("time")]
#[tokio::test]
async fn the_good_tags_of_a_list_become_readings() -> Result<()> {
    let nodes = Nodes::start(1).await?;
    let kind = json!({"time": "t", "tagList": {"name": "id", "value": "v", "quality": "q"}});
    put(&nodes.admin(0)?, "device-type", "tags", kind).await?;
    let login = broker::create_device(&nodes, "plc", "tags").await?;
    let mut gateway = Client::connect(nodes.mqtt(0), &login).await?;
    let tag = |id: &str, is_good: bool| json!({"id": id, "v": 3, "q": is_good, "t": 1});
    let body = json!({"values": [tag("flow", true), tag("level", false), tag("p", true)]});
    gateway.publish("plc/telemetry", body.to_string()).await?;
    let lines = nodes.drover(0, &["readings", "plc", "--json"]).await?;
    let readings = lines.lines().map(str::parse).collect::<Result<Vec<Value>, _>>()?;
    let names: Vec<_> = readings.iter().filter_map(|reading| reading["name"].as_str()).collect();
    assert_eq!(names, ["flow", "p"]);
    Ok(())
}

const CODEC: &str = "
function decodeUplink(input) { return { data: { level: input.bytes[0], port: input.fPort } }; }
function encodeDownlink(input) { return { bytes: [input.data], fPort: 9 }; }";

#[tokio::test]
async fn lorawan_sensors_use_the_codecs_of_their_own_types() -> Result<()> {
    let nodes = Nodes::start(1).await?;
    let admin = nodes.admin(0)?;
    let codec_etag = put(&admin, "codec", "probe", json!({ "javascript": CODEC })).await?;
    let probe = json!({"up": [{"decode": "js:probe"}], "down": {"*": {"encode": "js:probe"}}});
    let type_etag = put(&admin, "device-type", "probe", probe).await?;
    let server = json!({
        "dialect": "chirpstack", "own": ["application/#"], "owner": "chirpstack",
        "children": {"types": {"Probe": "probe"}},
    });
    put(&admin, "device-type", "chirpstack", server).await?;
    let login = broker::create_device(&nodes, "chirpstack", "chirpstack").await?;
    let (eui, sensor) = ("0102030405060708", "chirpstack~0102030405060708");
    let topic = format!("application/farm/device/{eui}");
    let mut server = Client::connect(nodes.mqtt(0), &login).await?;
    let up = json!({
        "deviceInfo": {"deviceProfileName": "Probe"}, "fPort": 2, "data": "Kg==", "rxInfo": [{"rssi": -60}],
    });
    server.publish(&format!("{topic}/event/up"), up.to_string()).await?;
    assert_eq!(last_body(&admin, sensor).await?, json!({"level": 42, "port": 2, "rssi": -60}));
    let stored = telemetry(&admin, sensor).await?.pop().context("no message")?.system_properties;
    let etags = stored.into_iter().find(|it| it.key == "mqtt-etags").and_then(|it| it.value);
    assert_eq!(etags, Some(format!("probe={type_etag},probe={codec_etag}")));
    server.disconnect().await?;

    // The command reaches a new connection before the sensor's next uplink.
    send(&admin, sensor, "interval", "7").await?;
    let mut server = Client::connect(nodes.mqtt(0), &login).await?;
    server.subscribe("$share/chirpstack/application/+/device/+/command/+", 1).await?;
    let down = server.receive().await?;
    let (down_topic, down) = (down.topic.clone(), down.json()?);
    assert_eq!(down_topic, format!("{topic}/command/down"));
    assert_eq!((&down["data"], &down["fPort"]), (&json!("Bw=="), &json!(9)));
    let lock = async || admin.command(sensor, "7").await.map(|it| (it.locked_until, it.expires));
    until("a lock until the expiry", lock, |it| it.as_ref().is_ok_and(|it| it.0 == it.1)).await?;
    let expires = admin.command(sensor, "7").await?.expires.context("no expiry")?;
    assert_eq!(down["expiresAt"].as_str().and_then(|time| time.parse().ok()), Some(expires));
    let sent = json!({"queueItemId": down["id"]});
    server.publish(&format!("{topic}/event/txack"), sent.to_string()).await?;
    assert_eq!(admin.command(sensor, "7").await?.state(), CommandState::Completed);

    send(&admin, sensor, "interval", "8").await?;
    server.receive().await?;
    let said = nodes.drover(0, &["commands", "cancel", sensor, "8"]).await?;
    assert!(said.contains("may still get it"), "{said}");
    assert!(admin.command(sensor, "8").await?.unconfirmed);
    the_things_stack(&nodes, &admin).await
}

async fn the_things_stack(nodes: &Nodes, admin: &Admin) -> Result<()> {
    let ttn = json!({
        "dialect": "ttn", "own": ["{device}/#"], "children": {},
        "settings": {"downlinks": {"device": "things", "url": "http://127.0.0.1:1", "webhook": "hub", "key": "NNSXS.K", "expiry": "best-effort"}},
    });
    broker::create_device(nodes, "things", "ttn").await?;
    let sensor = things_stack::SENSOR;
    let mut webhook = Https::connect(nodes.https(0), &nodes.tls()?).await?;
    let login = broker::basic_header("things");
    for level in [1, 2] {
        let message =
            json!({"f_port": 1, "frm_payload": "Kg==", "decoded_payload": {"level": level}});
        let application = json!({"application_id": "farm"});
        let ids = json!({"dev_eui": "00000000000000AB", "device_id": "cow", "application_ids": application});
        let up = json!({"end_device_ids": ids, "uplink_message": message});
        let answer =
            webhook.ask("POST /ingest/things/up", &[&login], up.to_string().as_bytes()).await?;
        assert_eq!(answer.outcome(), (204, ""));
        assert_eq!(last_body(admin, sensor).await?, json!({ "level": level }));
    }

    Box::pin(things_stack::downlinks(nodes, admin, &ttn)).await?;

    let connection = nodes.drover(0, &["policies", "connection-string", "service"]).await?;
    let as_back_end = async |arguments: &[&str]| {
        let mut command = Command::new(program()?);
        command.args(arguments).args(nodes.endpoint_arguments(0));
        programs::run(command.args(["--connection-string", connection.trim()])).await
    };
    for read in [&["types", "get", "ttn"][..], &["definitions", "get", "device-type", "ttn"]] {
        let shown = as_back_end(read).await?;
        ensure!(shown.contains("downlinks") && !shown.contains("NNSXS"), "{shown}");
    }
    let (with, without) = (ttn.to_string(), r#"{"dialect":"ttn"}"#);
    for change in [
        &["types", "put", "second", with.as_str()][..],
        &["types", "put", "ttn", without],
        &["types", "delete", "ttn"],
    ] {
        let refused = as_back_end(change).await;
        ensure!(refused.is_err_and(|error| error.to_string().contains("needs ClusterAdmin")));
    }
    Ok(())
}

#[needs("time")]
#[tokio::test]
async fn a_new_type_applies_to_the_devices_that_are_connected() -> Result<()> {
    let nodes = Nodes::start(1).await?;
    let admin = nodes.admin(0)?;
    let login = broker::create_device(&nodes, "early", "late").await?;
    let mut early = Client::connect(nodes.mqtt(0), &login).await?;
    assert_eq!(early.subscribe("early/do", 1).await?, 1);
    let login = broker::create_device(&nodes, "denied", "late").await?;
    let mut denied = Client::connect(nodes.mqtt(0), &login).await?;
    assert_eq!(denied.subscribe("late/denied/do", 1).await?, 0x87);
    let kind = json!({
        "own": ["{device}/#", "late/{device}/#"],
        "up": [{"topic": "late/{device}/up", "pick": "data"}],
        "down": {"*": {"topic": "{device}/do", "encode": "text"}},
    });
    put(&admin, "device-type", "late", kind).await?;

    send(&admin, "early", "beep", "b").await?;
    assert_eq!(next(&mut early).await?, "early/do b");
    early.publish("late/early/up", r#"{"data":{"t":1}}"#).await?;
    assert_eq!(last_body(&admin, "early").await?, json!({"t": 1}));
    denied.until_closed().await?;
    let mut again = Client::connect(nodes.mqtt(0), &login).await?;
    assert_eq!(again.subscribe("late/denied/do", 1).await?, 1);
    Ok(())
}

/// These clients are large. `make large-clients` installs and runs them.
mod large {
    use super::*;

    #[needs("python:thingsboard-gateway")]
    #[tokio::test]
    async fn a_modbus_register_rises_and_a_rule_writes_another_through_thingsboard_gateway()
    -> Result<()> {
        let nodes = hub_with_rule().await?;
        create_with_token(&nodes, "hall").await?;
        let mut gateway = python_in("thingsboard-gateway", "thingsboard_modbus.py");
        gateway.arg(nodes.mqtts(0).port().to_string()).arg(PASSWORD).arg(nodes.ca());
        whole_way(&nodes, &mut gateway, "hall~Boiler%201").await?;
        assert_eq!(reported(&nodes.admin(0)?, "hall~Boiler%201").await["model"], 21);
        Ok(())
    }

    #[needs("npm:zigbee2mqtt")]
    #[tokio::test]
    async fn the_devices_of_zigbee2mqtt_get_readings_twins_and_commands() -> Result<()> {
        let nodes = hub_with_rule().await?;
        broker::create_device(&nodes, "zigbee2mqtt", "zigbee2mqtt").await?;
        let mut bridge = programs::node("gateways/zigbee_bridge.js");
        bridge.env("NODE_PATH", programs::clients().join("zigbee2mqtt/node_modules"));
        bridge.arg(nodes.mqtts(0).port().to_string()).arg(PASSWORD).arg(nodes.ca());
        whole_way(&nodes, &mut bridge, "zigbee2mqtt~0x00124b0012345678").await
    }
}

#[needs("time")]
#[tokio::test]
async fn a_sparkplug_device_that_a_rebirth_leaves_out_is_disconnected() -> Result<()> {
    let nodes = Nodes::start(1).await?;
    let (admin, login) =
        (nodes.admin(0)?, broker::create_device(&nodes, "g:n", "sparkplug").await?);
    let mut edge = Client::connect(nodes.mqtt(0), &login).await?;
    for path in ["NBIRTH/n", "DBIRTH/n/a", "DBIRTH/n/b", "NBIRTH/n", "DBIRTH/n/a"] {
        edge.publish(&format!("spBv1.0/g/{path}"), "").await?;
    }
    let look = async || [is_connected(&admin, "g:n~a").await, is_connected(&admin, "g:n~b").await];
    until("only the reborn device is connected", look, |it| *it == [Some(true), Some(false)]).await;
    Ok(())
}
