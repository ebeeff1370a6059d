//! Tests Azure's unmodified device SDKs: each client over each transport, with each kind of credential, through token renewal and
//! the death of its node. The scripts in `tests/clients` are the devices; this file has the expectations.
//!
//! `docs/reference/compatibility.md` lists the functions that work and names these tests.

use anyhow::{Context, Result, ensure};
use drover_chaos::sas;
use drover_proto::admin::authentication::Kind;
use drover_proto::admin::{self, CommandState, Property, SendCommandRequest, Thumbprints};
use drover_tests::balancer::Balancer;
use drover_tests::certificates::{Authority, Identity};
use drover_tests::clients::{ANSWER_TIMEOUT, Admin, HOST, number};
use drover_tests::nodes::Nodes;
use drover_tests::programs::{self, Running};
use drover_tests::{needs, until, until_ok};
use futures::future::try_join_all;
use serde_json::{Value, json};

/// The properties that every script sends (`tests/clients`), under the names with which they are stored.
const SYSTEM_PROPERTIES: [(&str, &str); 13] = [
    ("message-id", "m 1/ü"),
    ("correlation-id", "c&1"),
    ("user-id", "u=1"),
    ("to", "/back/end"),
    ("content-type", "text/plain"),
    ("content-encoding", "utf-8"),
    ("iothub-outputname", "output-1"),
    ("absolute-expiry-time", "2030-01-02T03:04:05Z"),
    ("dt-subject", "thermostat1"),
    ("iothub-interface-id", "urn:azureiot:Security:SecurityAgent:1"),
    ("iothub-message-schema", "recordType"),
    ("Diagnostic-Id", "trace-1"),
    ("Correlation-Context", "creationtimeutc=1,k=v"),
];
const RENEW_TOKEN_AFTER_S: u32 = 2;

#[derive(Debug, Clone, Copy)]
enum Sdk {
    PythonAsyncio,
    PythonSync,
    Node,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Transport {
    Mqtt,
    Websocket,
}

/// Every client over every transport, by the id of its device.
const EACH: [(&str, Sdk, Transport); 6] = [
    ("asyncio-mqtt", Sdk::PythonAsyncio, Transport::Mqtt),
    ("asyncio-websocket", Sdk::PythonAsyncio, Transport::Websocket),
    ("sync-mqtt", Sdk::PythonSync, Transport::Mqtt),
    ("sync-websocket", Sdk::PythonSync, Transport::Websocket),
    ("node-mqtt", Sdk::Node, Transport::Mqtt),
    ("node-websocket", Sdk::Node, Transport::Websocket),
];

impl Transport {
    fn address(self, nodes: &Nodes, node: usize) -> std::net::SocketAddr {
        match self {
            Self::Mqtt => nodes.mqtts(node),
            Self::Websocket => nodes.https(node),
        }
    }
}

/// The credential of a registered device, as part of the argument for its script.
struct Credential(Value);

impl Credential {
    async fn with_key(admin: &Admin, id: &str) -> Result<Self> {
        let key = admin.create_device(id).await?;
        let connection_string = format!("HostName={HOST};DeviceId={id};SharedAccessKey={key}");
        Ok(Self(json!({ "connectionString": connection_string })))
    }

    async fn with_certificate(
        nodes: &Nodes,
        id: &str,
        certificate: Identity,
        kind: Kind,
    ) -> Result<Self> {
        nodes.admin(0)?.create_device_with(id, kind).await?;
        let (certificate, key) = certificate.write(nodes.folder(), id)?;
        let connection_string = format!("HostName={HOST};DeviceId={id};x509=true");
        Ok(Self(json!({
            "connectionString": connection_string,
            "certificate": certificate,
            "key": key,
        })))
    }

    /// Renews the token twice, this many seconds apart, and not before the device listens.
    fn renewed_after(mut self, seconds: u32) -> Self {
        self.0["renewTokenAfter"] = seconds.into();
        self
    }

    fn start(&self, sdk: Sdk, transport: Transport, nodes: &Nodes, port: u16) -> Result<Running> {
        let mut given = self.0.clone();
        given["ca"] = json!(nodes.ca());
        given["port"] = port.into();
        given["websocket"] = (transport == Transport::Websocket).into();
        let mut script = match sdk {
            Sdk::PythonAsyncio => programs::python("device_sdk.py"),
            Sdk::PythonSync => programs::python("device_sdk_sync.py"),
            Sdk::Node => programs::node("device_sdk.js"),
        };
        Running::start(script.arg(given.to_string()))
    }
}

/// Checks telemetry with every property, reading the twin, reported and desired properties, a command, and a method.
async fn does_its_job(admin: &Admin, device: &mut Running, id: &str) -> Result<()> {
    device.says("telemetry acknowledged").await?;
    let message = admin.messages_of(id).await?.pop().context("a message was acknowledged")?;
    assert_eq!(message.body, b"hello from the SDK");
    let value_of = |properties: &[Property], key| {
        let property = properties.iter().find(|property| property.key == key);
        property.and_then(|property| property.value.clone())
    };
    for (key, value) in SYSTEM_PROPERTIES {
        let stored = value_of(&message.system_properties, key);
        assert_eq!(stored.as_deref(), Some(value), "{key} of {id}");
    }
    let created = value_of(&message.system_properties, "iothub-creation-time-utc");
    assert_eq!(created.as_deref(), Some("2026-01-02T03:04:05Z"));
    let color = value_of(&message.application_properties, "color");
    assert_eq!(color.as_deref(), Some("light blue"));
    assert_eq!(message.application_properties.len(), 1, "the others are the system's");

    assert!(device.says_json("twin").await?["desired"].is_object());
    device.says("reported").await?;
    assert_eq!(number(admin.twin(id).await?.reported.as_ref(), "answer"), Some(42.0));

    device.says("listening").await?;
    hears_a_patch(admin, device, id, 1).await?;
    gets_a_command_with_properties(admin, device, id).await?;
    answers_a_method(admin, device, id).await
}

/// Node's SDK also reports the twin that it has read, so the patch may not be the first output.
async fn hears_a_patch(admin: &Admin, device: &mut Running, id: &str, round: u32) -> Result<()> {
    // The outcome of a write is unknown if its shard changes its leader.
    let patch = json!({ "round": round });
    until_ok("the patch to be accepted", async || admin.patch_desired(id, &patch).await).await;
    while device.says_json("desired").await?["round"] != round {}
    Ok(())
}

async fn gets_a_command_with_properties(
    admin: &Admin,
    device: &mut Running,
    id: &str,
) -> Result<()> {
    let property = Property { key: "a/b".to_owned(), value: Some("c d".to_owned()) };
    let command = SendCommandRequest {
        device_id: id.to_owned(),
        message_id: "c:1".to_owned(),
        body: b"open".to_vec(),
        content_type: "text/plain".to_owned(),
        application_properties: vec![property],
        ..SendCommandRequest::default()
    };
    admin.commands.clone().send_command(command).await?;
    let command = device.says_json("command").await?;
    assert_eq!((&command["body"], &command["id"]), (&json!("open"), &json!("c:1")));
    assert_eq!(
        (&command["type"], &command["properties"]["a/b"]),
        (&json!("text/plain"), &json!("c d"))
    );
    is_completed(admin, id, "c:1").await;
    Ok(())
}

async fn is_completed(admin: &Admin, device: &str, id: &str) {
    let state = async || admin.command(device, id).await.ok().map(|command| command.state());
    let is_completed = |state: &Option<_>| *state == Some(CommandState::Completed);
    until(&format!("{device} to complete {id}"), state, is_completed).await;
}

async fn answers_a_method(admin: &Admin, device: &mut Running, id: &str) -> Result<()> {
    let calling = admin.invoke_within(id, "blink", r#"{"times":3}"#, ANSWER_TIMEOUT);
    let (answer, asked) = tokio::join!(calling, device.says_json("method"));
    assert_eq!(asked?, json!({ "name": "blink", "payload": { "times": 3 } }));
    let answer = answer?;
    let payload: Value = serde_json::from_str(&answer.payload)?;
    assert_eq!((answer.status, payload), (200, json!({ "echo": { "times": 3 } })));
    Ok(())
}

/// Registers a device. Returns the argument for a script that has only tokens: a forged one and two valid ones.
async fn with_tokens(nodes: &Nodes, id: &str, port: u16) -> Result<String> {
    let admin = nodes.admin(0)?;
    admin.create_device(id).await?;
    let other_key = admin.create_device("other").await?;
    let mut tokens = vec![sas::token(&format!("{HOST}/devices/{id}"), &other_key, None)?];
    for time in ["1h", "2h"] {
        let token = nodes.drover(0, &["devices", "sas-token", id, "--ttl", time]).await?;
        tokens.push(token.trim().to_owned());
    }
    Ok(json!({ "ca": nodes.ca(), "port": port, "tokens": tokens }).to_string())
}

#[needs("python:azure-iot-device")]
#[tokio::test]
async fn the_client_for_python_takes_tokens_and_receives_without_handlers() -> Result<()> {
    let nodes = Nodes::start(1).await?;
    let admin = nodes.admin(0)?;
    let given = with_tokens(&nodes, "pump", nodes.mqtts(0).port()).await?;
    let mut device = Running::start(programs::python("device_tokens.py").arg(given))?;
    device.says("listening").await?;
    gets_a_command_with_properties(&admin, &mut device, "pump").await?;
    answers_a_method(&admin, &mut device, "pump").await?;
    device.says("refused").await.map(drop)
}

#[needs("npm", "time")]
#[tokio::test]
async fn the_client_for_node_takes_tokens_over_https() -> Result<()> {
    let nodes = Nodes::start(1).await?;
    let given = with_tokens(&nodes, "pump", nodes.https(0).port()).await?;
    programs::run(programs::node("device_tokens.js").arg(given)).await?;
    let messages = nodes.admin(0)?.messages_of("pump").await?;
    let bodies: Vec<_> = messages.iter().map(|message| &message.body[..]).collect();
    assert_eq!(bodies, [&b"first"[..], b"second"]);
    Ok(())
}

/// Tests one client over both transports with every kind of credential, all in parallel.
async fn by_each_credential(sdk: Sdk) -> Result<()> {
    let nodes = Nodes::start(1).await?;
    let admin = nodes.admin(0)?;
    let factory = Authority::new("factory CA")?;
    admin.register_authority("factory", &factory).await?;
    let line = factory.intermediate("line 1")?;
    let vouched = || Kind::CertificateAuthority(admin::CertificateAuthority::default());

    let mut devices = Vec::new();
    for transport in [Transport::Mqtt, Transport::Websocket] {
        let id = |credential| format!("{credential}-{transport:?}").to_lowercase();
        let own = Identity::self_signed("any name")?;
        let thumbprints = Thumbprints { primary: own.sha256()?, secondary: String::new() };
        let by_thumbprint = Kind::SelfSigned(thumbprints);
        let [key, thumbprint, authority, chain] =
            ["key", "thumbprint", "authority", "chain"].map(id);
        let (signed, chained) = (factory.sign(&authority)?, line.sign_with_chain(&chain)?);
        let with = Credential::with_certificate;
        for (credential, id) in [
            (Credential::with_key(&admin, &key).await?, key),
            (with(&nodes, &thumbprint, own, by_thumbprint).await?, thumbprint),
            (with(&nodes, &authority, signed, vouched()).await?, authority),
            (with(&nodes, &chain, chained, vouched()).await?, chain),
        ] {
            devices.push((id, credential, transport));
        }
    }
    let jobs = devices.iter().map(async |(id, credential, transport)| {
        let port = transport.address(&nodes, 0).port();
        let mut device = credential.start(sdk, *transport, &nodes, port)?;
        does_its_job(&admin, &mut device, id).await.with_context(|| format!("{sdk:?} {id}"))
    });
    try_join_all(jobs).await.map(drop)
}

#[needs("python:azure-iot-device")]
#[tokio::test]
async fn the_asyncio_client_for_python_does_its_whole_job_with_each_credential() -> Result<()> {
    by_each_credential(Sdk::PythonAsyncio).await
}

#[needs("python:azure-iot-device")]
#[tokio::test]
async fn the_sync_client_for_python_does_its_whole_job_with_each_credential() -> Result<()> {
    by_each_credential(Sdk::PythonSync).await
}

#[needs("npm")]
#[tokio::test]
async fn the_client_for_node_does_its_whole_job_with_each_credential() -> Result<()> {
    by_each_credential(Sdk::Node).await
}

/// While commands arrive, each client replaces its token twice, each time with a new connection.
#[needs("npm", "python:azure-iot-device")]
#[tokio::test]
async fn every_client_renews_its_token_and_loses_no_command() -> Result<()> {
    let nodes = Nodes::start(1).await?;
    let admin = nodes.admin(0)?;
    let renews = async |id: &str, sdk, transport: Transport| {
        let balancer = Balancer::start(transport.address(&nodes, 0)).await?;
        let credential = Credential::with_key(&admin, id).await?.renewed_after(RENEW_TOKEN_AFTER_S);
        let mut device = credential.start(sdk, transport, &nodes, balancer.port())?;
        device.says("listening").await?;
        for sent in 1.. {
            // The last command proves that the last connection is open. A patch or a call would not wait for that.
            let is_last = device.times_said("renewed") >= 2 && balancer.connections() >= 3;
            let command = format!("{id}-{sent}");
            admin.send_command(id, &command).await?;
            // If a connection ends before an acknowledgement arrives, the command is delivered again.
            while device.says_json("command").await?["id"] != command {}
            is_completed(&admin, id, &command).await;
            if is_last {
                break;
            }
        }
        ensure!(balancer.connections() <= 1 + device.times_said("renewed") as u32 + 1);
        hears_a_patch(&admin, &mut device, id, 1).await?;
        answers_a_method(&admin, &mut device, id).await
    };
    let jobs = EACH.map(async |(id, sdk, transport)| renews(id, sdk, transport).await.context(id));
    try_join_all(jobs).await.map(drop)
}

/// The node of all connections is killed and stays down. Commands accepted while a device is disconnected must reach it at
/// another node, and so must all later ones.
#[needs("npm", "python:azure-iot-device")]
#[tokio::test]
async fn every_client_goes_on_at_another_node_after_its_own_was_killed() -> Result<()> {
    let mut nodes = Nodes::start(3).await?;
    let admin = nodes.admin(1)?;
    let mqtt = Balancer::start(nodes.mqtts(0)).await?;
    let websocket = Balancer::start(nodes.https(0)).await?;
    let mut devices = Vec::new();
    for (id, sdk, transport) in EACH {
        let balancer = if transport == Transport::Mqtt { &mqtt } else { &websocket };
        let credential = Credential::with_key(&admin, id).await?;
        devices.push((id, credential.start(sdk, transport, &nodes, balancer.port())?));
    }
    for (id, device) in &mut devices {
        device.says("listening").await?;
        admin.send_command(id, "before").await?;
        assert_eq!(device.says_json("command").await?["id"], "before");
        is_completed(&admin, id, "before").await;
    }
    mqtt.set_target(None);
    websocket.set_target(None);
    nodes.kill(0)?;
    for (id, _) in &devices {
        until_ok("a command to be accepted", async || admin.send_command(id, "between").await)
            .await;
    }
    mqtt.set_target(Some(nodes.mqtts(2)));
    websocket.set_target(Some(nodes.https(2)));
    let goes_on = devices.iter_mut().map(async |(id, device)| {
        assert_eq!(device.says_json("command").await?["id"], "between", "{id}");
        hears_a_patch(&admin, device, id, 2).await?;
        answers_a_method(&admin, device, id).await?;
        until_ok("a command to be accepted", async || admin.send_command(id, "after").await).await;
        assert_eq!(device.says_json("command").await?["id"], "after", "{id}");
        is_completed(&admin, id, "after").await;
        is_completed(&admin, id, "between").await;
        anyhow::Ok(())
    });
    try_join_all(goes_on).await.map(drop)
}
