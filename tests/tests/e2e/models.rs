//! The model of a device type: its limits on each API, the setpoints of a plain MQTT device, and DTDL.

use std::fs;

use anyhow::{Context as _, Result};
use drover_tests::clients::broker::{self, Client, Publish};
use drover_tests::https::Https;
use drover_tests::nodes::Nodes;
use serde_json::json;

use crate::queries::lines;

const LIMIT: &str = "-5000 is below the minimum 10";
const WRONG: &str = r#"{"speed":-5000}"#;

async fn with_a_pump() -> Result<(Nodes, broker::Connect)> {
    let nodes = Nodes::start(1).await?;
    let speed = json!({"type": "integer", "minimum": 10, "maximum": 600});
    let readings = json!({"bar": {"unit": "bar", "maximum": 10, "formula": "ma / 2"}, "ma": {}});
    let kind = json!({"readings": readings, "desired": {"speed": speed}, "commands": {"run": {"input": speed}}});
    nodes.drover(0, &["types", "put", "pump", &kind.to_string()]).await?;
    let login = broker::create_device(&nodes, "p", "pump").await?;
    Ok((nodes, login))
}

#[tokio::test]
async fn every_api_refuses_a_value_below_the_minimum() -> Result<()> {
    let (nodes, _) = with_a_pump().await?;
    for arguments in [
        &["twins", "patch", "p", "--desired", WRONG][..],
        &["twins", "replace", "p", "--desired", WRONG],
        &["devices", "create", "q", "--type", "pump", "--desired", WRONG],
        &["commands", "send", "p", WRONG],
    ] {
        let error = nodes.drover(0, arguments).await.expect_err(LIMIT).to_string();
        assert!(error.contains(LIMIT), "{error}");
    }

    let described =
        "SELECT device_type, unit, maximum, formula FROM type_readings WHERE name = 'bar'";
    let rows = nodes.drover(0, &["sql", described, "--csv"]).await?;
    assert_eq!(rows.lines().skip(1).collect::<Vec<_>>(), ["pump,bar,10,ma / 2"]);

    let mut https = Https::connect(nodes.https(0), &nodes.tls()?).await?;
    https.token = Some(nodes.admin(0)?.token().context("a token")?.to_owned());
    let properties = json!({"desired": {"speed": -5000}});
    let bulk = json!([{"id": "p", "importMode": "updateTwin", "properties": properties}]);
    for (request, body) in [
        ("PATCH /twins/p", json!({ "properties": properties })),
        ("PUT /twins/p", json!({ "properties": properties })),
        ("POST /devices", bulk),
        (
            "POST /devices/p/applyConfigurationContent",
            json!({"deviceContent": {"properties.desired.speed": -5000}}),
        ),
        ("PATCH /digitaltwins/p", json!([{"op": "add", "path": "/speed", "value": -5000}])),
        ("POST /digitaltwins/p/commands/run", json!(-5000)),
        ("POST /twins/p/methods", json!({"methodName": "run", "payload": -5000})),
        ("POST /devices/p/messages/devicebound", json!({"run": -5000})),
    ] {
        let request = format!("{request}?api-version=2021-04-12");
        let answer = https.ask(&request, &[], body.to_string().as_bytes()).await?;
        let text = String::from_utf8(answer.body)?;
        assert!(text.contains(LIMIT), "{request}: {text}");
    }

    let login = broker::create_user(&nodes, "app", json!({"publish": ["$drover/#"]})).await?;
    let mut app = Client::connect(nodes.mqtt(0), &login).await?;
    for topic in ["$drover/devices/p/desired", "$drover/devices/p/send"] {
        assert_ne!(app.send(Publish::new(topic, WRONG)).await?, 0, "{topic}");
        assert_eq!(app.send(Publish::new(topic, r#"{"speed":10}"#)).await?, 0, "{topic}");
    }
    Ok(())
}

#[tokio::test]
async fn a_plain_mqtt_device_gets_its_setpoints_now_and_after_each_login() -> Result<()> {
    let (nodes, login) = with_a_pump().await?;
    let desire =
        async |patch: &str| nodes.drover(0, &["twins", "patch", "p", "--desired", patch]).await;
    let next = async |pump: &mut Client| {
        pump.receive().await.map(|it| format!("{} {}", it.topic, it.text()))
    };
    desire(r#"{"speed":120}"#).await?;
    let mut pump = Client::connect(nodes.mqtt(0), &login).await?;
    pump.subscribe("p/set/#", 1).await?;
    assert_eq!(next(&mut pump).await?, "p/set/speed 120");
    desire(r#"{"speed":130}"#).await?;
    assert_eq!(next(&mut pump).await?, "p/set/speed 130");
    pump.publish("p/state/speed", "130").await?;
    let twin = nodes.drover(0, &["twins", "get", "p"]).await?;
    assert_eq!(
        twin.replace(' ', "").matches("\"speed\":130").count(),
        2,
        "desired and reported: {twin}"
    );
    pump.disconnect().await?;

    let mut pump = Client::connect(nodes.mqtt(0), &login).await?;
    pump.subscribe("p/set/speed", 1).await?;
    assert_eq!(next(&mut pump).await?, "p/set/speed 130");

    let file = nodes.folder().join("fan.json");
    let on = json!({"@type": "Property", "name": "on", "schema": "boolean", "writable": true});
    let fan = json!({"@id": "dtmi:acme:Fan;1", "@type": "Interface", "contents": [on]});
    fs::write(&file, fan.to_string())?;
    let created = lines(&nodes, 0, &["types", "import", &file.to_string_lossy()]).await?;
    assert_eq!(created[0]["document"]["desired"]["on"]["type"], "boolean");
    Ok(())
}
