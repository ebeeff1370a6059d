//! Device types with mosquitto's clients: decoding, failures of decoders, encoding, and changes of types.

use std::fs;

use anyhow::{Context as _, Result};
use drover_chaos::receiver::Receiver;
use drover_tests::clients::broker::{self, Client, PASSWORD, Publish};
use drover_tests::nodes::Nodes;
use drover_tests::{needs, programs, until};
use serde_json::{Value, json};
use tokio::process::Command;

use crate::queries::lines;

const CODEC: &str = "
    function decodeUplink({ bytes, variables }) {
      while (bytes[0] == 255);
      return { data: { level: Buffer.from(bytes).readUInt16BE(0) * (variables.factor ?? 1) } };
    }
    function encodeDownlink({ data }) { return { bytes: [0x41, data.minutes] }; }";
const SCHEMA: &str = "syntax = \"proto3\"; message State { uint32 rpm = 1; bool relay = 2; }";

fn acme() -> Value {
    json!({
        "own": ["acme/{device}/#"],
        "up": [
            {"topic": "acme/{device}/cbor", "decode": "cbor"},
            {"topic": "acme/{device}/js", "decode": "js:tank"},
            {"topic": "acme/{device}/state", "decode": "protobuf:state", "to": ["readings", "reported"]},
        ],
        "down": {
            "relay": {"topic": "acme/{device}/set/relay", "encode": "text", "desired": "relay"},
            "interval": {"topic": "acme/{device}/set/interval", "encode": "js:tank"},
        },
    })
}

fn mosquitto(program: &str, nodes: &Nodes, device: &str) -> Command {
    let (address, mut command) = (nodes.mqtt(0), Command::new(program));
    command.args(["-h", &address.ip().to_string(), "-p", &address.port().to_string()]);
    command.args(["-u", device, "-P", PASSWORD, "-q", "1"]);
    command
}

/// Writes a file into the test's folder, and returns its path.
fn file(nodes: &Nodes, name: &str, content: impl AsRef<[u8]>) -> Result<String> {
    let path = nodes.folder().join(name);
    fs::write(&path, content)?;
    Ok(path.display().to_string())
}

/// Returns once the hub has acknowledged the message.
async fn publish(nodes: &Nodes, device: &str, topic: &str, payload: &[u8]) -> Result<()> {
    let mut command = mosquitto("mosquitto_pub", nodes, device);
    programs::run(command.args(["-t", topic, "-f", &file(nodes, "payload", payload)?])).await?;
    Ok(())
}

async fn assert_refused(nodes: &Nodes, arguments: &[&str], problem: &str) {
    let error = nodes.drover(0, arguments).await.expect_err(problem).to_string();
    let said = error.rsplit_once("drover: ").map_or("", |(_, said)| said);
    assert!(said.contains(problem), "{error}");
}

async fn define_acme(nodes: &Nodes) -> Result<()> {
    let document = acme().to_string();
    assert_refused(nodes, &["types", "put", "acme", &document], "there is no codec tank").await;
    // Other definitions may have 64 KiB.
    let codec = file(nodes, "tank.js", format!("/*{}*/{CODEC}", "x".repeat(100_000)))?;
    let put = |examples: &'static str| ["codecs", "put", "tank", &codec, "--examples", examples];
    let wrong = put(r#"[{"hex": "0102", "decoded": {"level": 3}}]"#);
    assert_refused(nodes, &wrong, r#"examples[0]: decoded is {"level":258}"#).await;
    nodes.drover(0, &put(r#"[{"hex": "0102", "decoded": {"level": 258}}]"#)).await?;
    nodes.drover(0, &["codecs", "put", "state", &file(nodes, "state.proto", SCHEMA)?]).await?;
    nodes.drover(0, &["types", "put", "acme", &document]).await?;
    assert_refused(nodes, &["codecs", "delete", "tank"], "acme would stop working").await;
    broker::create_device(nodes, "tank", "acme").await?;
    nodes.drover(0, &["twins", "patch", "tank", "--tags", r#"{"codec":{"factor":2}}"#]).await?;
    Ok(())
}

#[needs("mosquitto_pub")]
#[tokio::test]
async fn types_decode_and_encode_and_a_failing_decoder_loses_nothing() -> Result<()> {
    let nodes = Nodes::start(1).await?;
    define_acme(&nodes).await?;
    let receiver = Receiver::start([127, 0, 0, 1].into(), 0).await?;
    let (to, condition) = (receiver.url("raw"), "ENDS_WITH($topic, '/js')");
    nodes
        .drover(0, &["routes", "put", "raw", "--to", &to, "--raw", "--condition", condition])
        .await?;
    let rule = r#"{"when": "IS_DEFINED($decodeError)", "alarm": "high"}"#;
    nodes.drover(0, &["definitions", "put", "rule", "undecoded", rule]).await?;

    for (topic, payload) in [
        ("cbor", &b"\xa1\x61t\xf9\x4d\x60"[..]),
        ("state", b"\x08\x07"),
        ("js", b"\xff\x00"),
        ("js", b"\x00\x80"),
        ("cbor", b"\x81\x81"),
    ] {
        publish(&nodes, "tank", &format!("acme/tank/{topic}"), payload).await?;
    }
    let history = nodes.drover(0, &["messages", "history", "tank"]).await?;
    let said: Vec<_> =
        history.lines().filter_map(|line| Some(line.split_once(" tank ")?.1)).collect();
    let expected = [
        r#"acme/tank/cbor {"t":21.5}"#,
        r#"acme/tank/state {"relay":false,"rpm":7}"#,
        "acme/tank/js base64:/wA= [not decoded: the codec needs more than 200 ms of CPU time]",
        r#"acme/tank/js {"level":256}"#,
        "acme/tank/cbor base64:gYE= [not decoded: cannot decode CBOR: end of input bytes]",
    ];
    assert_eq!(said, expected);
    let readings = lines(&nodes, 0, &["readings", "tank"]).await?;
    let names: Vec<_> = readings.iter().filter_map(|reading| reading["name"].as_str()).collect();
    assert_eq!(names, ["level", "relay", "rpm", "t"]);
    let statement =
        "SELECT body, encode(binary_body, 'hex') AS sent FROM messages WHERE topic LIKE '%/state'";
    let row = json!({"body": r#"{"rpm":7,"relay":false}"#, "sent": "0807"});
    assert_eq!(lines(&nodes, 0, &["sql", statement]).await?, [row]);

    let taken = until("the raw bytes", async || receiver.taken(), |all| all.len() >= 2).await;
    let bodies: Vec<_> = taken.iter().map(|it| &it.event["data"]["body"]).collect();
    assert_eq!(bodies, ["/wA=", "AIA="]);
    let alarms = async || lines(&nodes, 0, &["alarms", "list"]).await.unwrap_or_default();
    until("an alarm about the error", alarms, |alarms| alarms.len() == 1).await;

    a_draft_decodes_stored_messages(&nodes).await?;
    commands_and_desired_properties_are_encoded(&nodes).await
}

async fn a_draft_decodes_stored_messages(nodes: &Nodes) -> Result<()> {
    let mended = format!("tank={}", file(nodes, "mended.js", CODEC.replace("== 255", "== 256"))?);
    let tried = lines(nodes, 0, &["types", "test", "acme", "--codec", &mended]).await?;
    let changed: Vec<_> = tried.iter().filter(|it| it["changed"] == true).collect();
    assert_eq!((tried.len(), changed.len()), (5, 1), "{tried:#?}");
    assert_eq!(changed[0]["readings"], json!({"level": 130_560}));
    Ok(())
}

async fn commands_and_desired_properties_are_encoded(nodes: &Nodes) -> Result<()> {
    let twin = lines(nodes, 0, &["twins", "get", "tank"]).await?.pop().context("a twin")?;
    assert_eq!(twin["properties"]["reported"]["rpm"], 7);
    nodes.drover(0, &["twins", "patch", "tank", "--desired", r#"{"relay":true}"#]).await?;
    let send = ["commands", "send", "tank", r#"{"minutes":15}"#, "--property", "name=interval"];
    nodes.drover(0, &send).await?;
    let mut subscribe = mosquitto("mosquitto_sub", nodes, "tank");
    let heard = programs::run(subscribe.args(["-t", "acme/tank/set/#", "-F", "%t %x", "-C", "2"]));
    let heard = heard.await?;
    let mut heard: Vec<_> = heard.lines().collect();
    heard.sort_unstable();
    assert_eq!(heard, ["acme/tank/set/interval 410f", "acme/tank/set/relay 6f6e"]);
    Ok(())
}

#[tokio::test]
async fn built_in_types_work_at_once_and_moving_their_topics_needs_force() -> Result<()> {
    let nodes = Nodes::start(1).await?;
    let login = broker::create_device(&nodes, "plug", "tasmota").await?;
    let mut plug = Client::connect(nodes.mqtt(0), &login).await?;
    plug.subscribe("cmnd/plug/#", 0).await?;
    plug.publish("stat/plug/POWER", "OFF").await?;
    let invoke = nodes.drover(0, &["methods", "invoke", "plug", "Dimmer", "40", "--json"]);
    let answer = async {
        let command = plug.receive().await?;
        assert_eq!((command.topic.as_str(), command.text().as_str()), ("cmnd/plug/Dimmer", "40"));
        plug.publish("stat/plug/RESULT", r#"{"Dimmer":40}"#).await
    };
    let (answered, ()) = tokio::try_join!(invoke, answer)?;
    assert!(answered.contains(r#"{"Dimmer":40}"#), "{answered}");

    // A new first level is free, unless a device has that name or retained messages are there.
    let login = broker::create_device(&nodes, "boiler", "generic").await?;
    let mut boiler = Client::connect(nodes.mqtt(0), &login).await?;
    assert_eq!(boiler.send(Publish::new("boiler/t", "71.5").retained()).await?, 0);
    nodes.drover(0, &["types", "put", "free", r#"{"own": ["free/{device}"]}"#]).await?;
    let put = ["types", "put", "free", r#"{"own": ["boiler/{device}"]}"#];
    assert_refused(&nodes, &put, "the device boiler can no longer use boiler/#").await;
    assert_refused(&nodes, &put, "without its 1 retained messages").await;
    nodes.drover(0, &[&put[..], &["--force"]].concat()).await?;
    assert_eq!(boiler.send(Publish::new("boiler/t", "72")).await?, 0x87);

    // A copy can be edited, and the open connection follows it.
    nodes.drover(0, &["types", "copy", "tasmota"]).await?;
    assert_refused(&nodes, &["types", "copy", "tasmota"], "already").await;
    let mut copy =
        lines(&nodes, 0, &["types", "get", "tasmota"]).await?.remove(0)["document"].take();
    copy["up"][0]["pick"] = "ENERGY".into();
    assert_refused(&nodes, &["types", "put", "tasmota", &copy.to_string()], "examples[0]").await;
    copy["examples"] = json!([]);
    nodes.drover(0, &["types", "put", "tasmota", &copy.to_string()]).await?;
    plug.publish("tele/plug/SENSOR", r#"{"ENERGY":{"Power":42}}"#).await?;
    let readings = lines(&nodes, 0, &["readings", "plug"]).await?;
    let names: Vec<_> = readings.iter().filter_map(|reading| reading["name"].as_str()).collect();
    assert_eq!(names, ["POWER", "Power"]);
    let listed = nodes.drover(0, &["types", "list"]).await?;
    let origin =
        |name| listed.lines().find_map(|it| it.strip_prefix(name)?.split_whitespace().next());
    let origins = ["generic ", "free ", "tasmota "].map(origin);
    assert_eq!(origins, ["built-in", "defined", "replaced"].map(Some));
    Ok(())
}
