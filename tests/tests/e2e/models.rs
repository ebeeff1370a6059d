//! The model of a device type: its limits on each API, the setpoints of a plain MQTT device, and DTDL.

use std::fs;

use anyhow::{Context as _, Result};
use drover_chaos::amqp::codec::Item::{Binary, Coded, List, Null, Text};
use drover_chaos::amqp::codec::code;
use drover_chaos::amqp::connection::{Connection, Event, Outcome, Source};
use drover_chaos::amqp::hub::{put_token, until_attached, until_credit};
use drover_tests::clients::broker::{self, Client, Publish};
use drover_tests::clients::{ANSWER_TIMEOUT, HOST};
use drover_tests::https::Https;
use drover_tests::nodes::Nodes;
use serde_json::json;
use tokio::time::timeout;

use crate::past::last_change;
use crate::queries::lines;
use crate::revocation::{KEY, applicant};

const LIMIT: &str = "-5000 is below the minimum 10";
const WRONG: &str = r#"{"speed":-5000}"#;
const PUMP: &str = r#"{"deviceType":"pump"}"#;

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

    let sent = timeout(ANSWER_TIMEOUT, Box::pin(send_over_amqp(&nodes))).await??;
    assert!(sent.as_ref().is_err_and(|error| error.contains(LIMIT)), "{sent:?}");
    Box::pin(whole_twins_are_refused(&nodes)).await
}

/// Sends the wrong value to the pump, as Azure's service SDKs do.
async fn send_over_amqp(nodes: &Nodes) -> Result<Outcome> {
    let mut connection = Connection::open(nodes.amqps(0), &nodes.tls()?, HOST).await?;
    connection.attach_target("$cbs");
    let answers = Source { address: "$cbs", credit: 8, ..Source::default() };
    let answers = connection.attach_source(answers);
    until_attached(&mut connection, answers).await?;
    let token = nodes.admin(0)?.token().context("a token")?.to_owned();
    put_token(&mut connection, HOST, &token).await?;
    let link = connection.attach_target("/messages/devicebound");
    until_credit(&mut connection, link).await?;
    let to = [Null, Null, Text("/devices/p/messages/devicebound")];
    let (properties, body) = (List(&to), Binary(WRONG.as_bytes()));
    let id =
        connection.send(link, &[Coded(code::PROPERTIES, &properties), Coded(code::DATA, &body)]);
    loop {
        if let Event::Settled(ids, outcome) = connection.next().await?
            && ids.contains(&id)
        {
            return Ok(outcome);
        }
    }
}

/// The wrong value is in the twin of an enrollment, of an import, and of an earlier time.
async fn whole_twins_are_refused(nodes: &Nodes) -> Result<()> {
    let put = ["enrollments", "put", "e", "--primary-key", KEY, "--tags", PUMP, "--desired", WRONG];
    nodes.drover(0, &put).await?;
    let mut device = applicant(nodes, 0, "e", KEY).await?;
    let answer = device.ask("PUT /0ne1/registrations/e/register", &[], b"").await?;
    let text = String::from_utf8(answer.body)?;
    assert!(text.contains(LIMIT), "{text}");

    let file = nodes.folder().join("devices.txt");
    fs::write(&file, format!(r#"{{"id":"i","tags":{PUMP},"properties":{{"desired":{WRONG}}}}}"#))?;
    let file = file.to_string_lossy();

    nodes.admin(0)?.create_device("r").await?;
    nodes.drover(0, &["twins", "patch", "r", "--desired", WRONG]).await?;
    let then = last_change(nodes, "r").await?;
    nodes
        .drover(0, &["twins", "patch", "r", "--tags", PUMP, "--desired", r#"{"speed":10}"#])
        .await?;
    let preview = lines(nodes, 0, &["twins", "restore", "r", "--at", &then]).await?;
    let etag = preview.last().and_then(|last| last["ifMatch"].as_str()).context("an etag")?;
    for arguments in [
        &["import", "azure", &file, "--new-keys"][..],
        &["twins", "restore", "r", "--at", &then, "--if-match", etag],
    ] {
        let error = nodes.drover(0, arguments).await.expect_err(LIMIT).to_string();
        assert!(error.contains(LIMIT), "{error}");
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
