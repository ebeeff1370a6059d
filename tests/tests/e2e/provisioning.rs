//! Tests devices that register by themselves, with Azure's unmodified provisioning clients. The scripts in `tests/clients` register,
//! connect with what they are told, and send a message.

use anyhow::{Context as _, Result};
use drover_proto::admin::{DeviceStatus, UpdateDeviceRequest};
use drover_tests::certificates::{Authority, Identity};
use drover_tests::clients::{Device, HOST, number};
use drover_tests::needs;
use drover_tests::nodes::{Nodes, program};
use drover_tests::programs::{self, Running};
use drover_tests::service_sdks;
use futures::future::try_join_all;
use serde_json::{Value, json};

const SCOPE: &str = "0ne0000D207";
/// Base64 of 32 bytes.
const KEY: &str = "MDEyMzQ1Njc4OWFiY2RlZjAxMjM0NTY3ODlhYmNkZWY=";
const OTHER_KEY: &str = "ZmVkY2JhOTg3NjU0MzIxMGZlZGNiYTk4NzY1NDMyMTA=";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Sdk {
    Python { websocket: bool },
    Node(&'static str),
}

/// Every client over every transport that it has, with a part of a registration id.
const EACH: [(&str, Sdk); 7] = [
    ("python", Sdk::Python { websocket: false }),
    ("python-websocket", Sdk::Python { websocket: true }),
    ("node", Sdk::Node("Mqtt")),
    ("node-websocket", Sdk::Node("MqttWs")),
    ("node-https", Sdk::Node("Http")),
    ("node-amqp", Sdk::Node("Amqp")),
    ("node-amqp-websocket", Sdk::Node("AmqpWs")),
];

fn with_key(key: &str) -> Value {
    json!({ "key": key })
}

fn with_certificate(nodes: &Nodes, id: &str, identity: &Identity) -> Result<Value> {
    let (certificate, key) = identity.write(nodes.folder(), id)?;
    Ok(json!({ "certificate": certificate, "certificateKey": key }))
}

fn start(nodes: &Nodes, sdk: Sdk, id: &str, scope: &str, credential: &Value) -> Result<Running> {
    let mut given = credential.clone();
    given["ca"] = json!(nodes.ca());
    given["host"] = HOST.into();
    given["idScope"] = scope.into();
    given["registrationId"] = id.into();
    given["hubPort"] = nodes.mqtts(0).port().into();
    let address = match sdk {
        Sdk::Python { websocket: false } | Sdk::Node("Mqtt") => nodes.mqtts(0),
        Sdk::Node("Amqp") => nodes.amqps(0),
        Sdk::Python { websocket: true } | Sdk::Node(_) => nodes.https(0),
    };
    given["port"] = address.port().into();
    let mut script = match sdk {
        Sdk::Python { websocket } => {
            given["websocket"] = websocket.into();
            programs::python("register.py")
        }
        Sdk::Node(transport) => {
            given["transport"] = transport.into();
            programs::node("register.js")
        }
    };
    Running::start(script.env("NODE_EXTRA_CA_CERTS", nodes.ca()).arg(given.to_string()))
}

/// Registers, and sends a message as the device that it has become.
async fn registers(
    nodes: &Nodes,
    sdk: Sdk,
    id: &str,
    credential: &Value,
    device: &str,
) -> Result<String> {
    let mut running = start(nodes, sdk, id, SCOPE, credential)?;
    let state = running.says_json("registered").await.with_context(|| format!("{sdk:?} {id}"))?;
    let expected = (&json!("assigned"), &json!(HOST), &json!(device));
    assert_eq!((&state["status"], &state["hub"], &state["device"]), expected, "{sdk:?}");
    running.says("telemetry acknowledged").await.with_context(|| format!("{sdk:?} {id}"))?;
    let messages = nodes.admin(0)?.messages_of(device).await?;
    assert_eq!(messages.last().context("it was acknowledged")?.body, b"registered by itself");
    Ok(state["substatus"].as_str().unwrap_or_default().to_owned())
}

/// The name of the SDK's exception.
async fn refusal(nodes: &Nodes, sdk: Sdk, id: &str, scope: &str, key: &str) -> Result<String> {
    start(nodes, sdk, id, scope, &with_key(key))?.says("refused").await
}

#[needs("npm", "python:azure-iot-device")]
#[tokio::test]
async fn each_client_registers_by_a_key_of_its_own_or_one_derived_for_it() -> Result<()> {
    let nodes = Nodes::start(1).await?;
    let group = ["enrollments", "put", "line-1", "--group", "--tags", r#"{"line":1}"#];
    nodes.drover(0, &group).await?;
    let running = &nodes;
    let by_each = EACH.iter().map(async |(name, sdk)| {
        let (own, device) = (format!("Own-{name}"), format!("device-{name}"));
        let put = ["enrollments", "put", &own, "--primary-key", KEY, "--device-id", &device];
        running.drover(0, &put).await?;
        let substatus = registers(running, *sdk, &own, &with_key(KEY), &device).await?;
        assert_eq!(substatus, "initialAssignment");

        let grouped = format!("Grouped-{name}");
        let key = running.drover(0, &["enrollments", "device-key", "line-1", &grouped]).await?;
        registers(running, *sdk, &grouped, &with_key(key.trim()), &grouped).await?;
        let twin = running.admin(0)?.twin(&grouped).await?;
        assert_eq!(serde_json::from_str::<Value>(&twin.tags)?, json!({ "line": 1 }));
        anyhow::Ok(())
    });
    try_join_all(by_each).await?;
    let list = nodes.drover(0, &["enrollments", "list"]).await?;
    assert!(list.contains("own-node-https"), "{list}");
    Ok(())
}

#[needs("npm", "python:azure-iot-device")]
#[tokio::test]
async fn each_client_registers_by_a_certificate_or_by_its_authority() -> Result<()> {
    let nodes = Nodes::start(1).await?;
    let factory = Authority::new("factory CA")?;
    nodes.admin(0)?.register_authority("factory", &factory).await?;
    let line = factory.intermediate("line 1")?;
    let group = ["enrollments", "put", "line-1", "--group", "--authority", "factory"];
    nodes.drover(0, &group).await?;
    let running = &nodes;
    let by_each = EACH.iter().map(async |(name, sdk)| {
        let own = format!("own-{name}");
        let identity = Identity::self_signed(&own)?;
        let thumbprint = identity.sha256()?;
        running.drover(0, &["enrollments", "put", &own, "--thumbprint", &thumbprint]).await?;
        let credential = with_certificate(running, &own, &identity)?;
        registers(running, *sdk, &own, &credential, &own).await?;

        let grouped = format!("grouped-{name}");
        let credential = with_certificate(running, &grouped, &line.sign_with_chain(&grouped)?)?;
        registers(running, *sdk, &grouped, &credential, &grouped).await?;
        anyhow::Ok(())
    });
    try_join_all(by_each).await?;
    Ok(())
}

#[needs("npm", "python:azure-iot-device")]
#[tokio::test]
async fn a_device_that_registers_again_keeps_its_twin_or_begins_anew_as_its_enrollment_says()
-> Result<()> {
    let nodes = Nodes::start(1).await?;
    let admin = nodes.admin(0)?;
    let put = async |again: &str| {
        let put = ["enrollments", "put", "pump", "--primary-key", KEY, "--again", again];
        nodes.drover(0, &[&put[..], &["--desired", r#"{"interval":10}"#]].concat()).await
    };
    let key = with_key(KEY);
    let again = || registers(&nodes, EACH[0].1, "pump", &key, "pump");
    put("keep").await?;
    again().await?;
    let mut device = Device::connect(nodes.mqtt(0), "pump", KEY).await?;
    device.subscribe_twin().await?;
    device.report(r#"{"state":7}"#).await?;
    admin.patch_desired("pump", &json!({ "interval": 20 })).await?;
    let twin = async || {
        let twin = admin.twin("pump").await?;
        let interval = number(twin.desired.as_ref(), "interval");
        anyhow::Ok((interval, number(twin.reported.as_ref(), "state")))
    };
    assert_eq!(again().await?, "reprovisionedToInitialAssignment");
    assert_eq!(twin().await?, (Some(20.0), Some(7.0)), "it keeps its twin");
    put("never").await?;
    again().await?;
    assert_eq!(twin().await?, (Some(20.0), Some(7.0)), "nothing changes");
    put("reset").await?;
    assert_eq!(again().await?, "deviceDataReset");
    assert_eq!(twin().await?, (Some(10.0), None), "it begins anew");
    Ok(())
}

#[needs("npm", "python:azure-iot-device")]
#[tokio::test]
async fn a_device_that_may_not_register_gets_the_exception_of_its_sdk() -> Result<()> {
    let nodes = Nodes::start(1).await?;
    let group = ["enrollments", "put", "line-1", "--group", "--primary-key", OTHER_KEY];
    nodes.drover(0, &group).await?;
    let enrollments: [(&str, &[&str]); 3] =
        [("pump", &["--id-scope", SCOPE]), ("fan", &["--disabled"]), ("off", &[])];
    for (id, more) in enrollments {
        let put = ["enrollments", "put", id, "--primary-key", KEY];
        nodes.drover(0, &[&put[..], more].concat()).await?;
    }
    registers(&nodes, EACH[0].1, "off", &with_key(KEY), "off").await?;
    let request = UpdateDeviceRequest {
        id: "off".to_owned(),
        status: DeviceStatus::Disabled.into(),
        ..UpdateDeviceRequest::default()
    };
    nodes.admin(0)?.devices.clone().update_device(request).await?;
    // The own enrollment of a device counts, although a group would admit it with the derived key.
    let derived = nodes.drover(0, &["enrollments", "device-key", "line-1", "pump"]).await?;

    let denied = ["CredentialError", "Error", "UnauthorizedError"];
    for (what, id, scope, key, expected) in [
        ("a wrong key", "pump", SCOPE, OTHER_KEY, denied),
        ("the key of a group", "pump", SCOPE, derived.trim(), denied),
        ("another id scope", "pump", "0ne1", KEY, denied),
        ("no enrollment", "stranger", SCOPE, KEY, denied),
        ("disabled", "fan", SCOPE, KEY, ["CredentialError", "Error", "TooManyDevicesError"]),
        (
            "the device is disabled",
            "off",
            SCOPE,
            KEY,
            ["ClientError", "Error", "TooManyDevicesError"],
        ),
        ("no registration id", "pump!", SCOPE, KEY, ["ClientError", "Error", "ArgumentError"]),
    ] {
        for (sdk, expected) in [EACH[0].1, EACH[2].1, EACH[4].1].into_iter().zip(expected) {
            assert_eq!(refusal(&nodes, sdk, id, scope, key).await?, expected, "{what}: {sdk:?}");
        }
    }
    let over_amqp = refusal(&nodes, Sdk::Node("Amqp"), "pump", SCOPE, OTHER_KEY).await?;
    assert_eq!(over_amqp, "amqp:unauthorized-access");
    Ok(())
}

/// Runs a scenario of `tests/clients/provisioning` at the first hub. It has the command line of each hub.
async fn scenario(name: &str, hubs: &[&Nodes]) -> Result<()> {
    let described = hubs.iter().map(|hub| {
        let (https, mqtts) = (hub.https(0).port(), hub.mqtts(0).port());
        let (cli, owner) = (hub.cli_arguments(0)?, hub.admin_key()?);
        Ok(json!({ "cli": cli, "owner": owner, "ca": hub.ca(), "https": https, "mqtts": mqtts }))
    });
    let described = described.collect::<Result<Vec<_>>>()?;
    let given = json!({ "program": program()?, "folder": hubs[0].folder(), "hubs": described });
    let mut script = service_sdks::script(hubs[0], 0, &format!("provisioning/{name}.js"))?;
    let said = programs::run(script.arg(given.to_string())).await?;
    assert!(said.trim().ends_with("done"), "{said}");
    Ok(())
}

#[needs("npm", "openssl")]
#[tokio::test]
async fn the_provisioning_service_sdk_manages_enrollments_and_registrations() -> Result<()> {
    scenario("service", &[&Nodes::start(3).await?]).await
}

#[needs("npm", "swtpm")]
#[tokio::test]
async fn only_the_enrolled_tpm_registers_and_then_signs_for_its_device() -> Result<()> {
    scenario("tpm", &[&Nodes::start(1).await?]).await
}

#[needs("npm", "openssl")]
#[tokio::test]
async fn a_claim_certificate_is_exchanged_for_one_of_the_devices_own() -> Result<()> {
    scenario("claims", &[&Nodes::start(1).await?]).await
}

#[needs("npm", "openssl", "python:azure-iot-device")]
#[tokio::test]
async fn a_webhook_chooses_the_hub_or_the_registration_fails() -> Result<()> {
    scenario("webhook", &[&Nodes::start(1).await?, &Nodes::start(1).await?]).await
}

#[needs("npm", "time")]
#[tokio::test]
async fn devices_move_between_hubs_as_their_enrollment_says() -> Result<()> {
    let (mut home, east, west) =
        tokio::try_join!(Nodes::start(1), Nodes::start(1), Nodes::start(1))?;
    scenario("hubs", &[&home, &east, &west]).await?;
    let before = home.drover(0, &["registrations", "list"]).await?;
    assert!(before.contains("east.example") && before.contains("this hub"), "{before}");
    home.kill(0)?;
    home.restart(0)?;
    home.until_ready().await;
    assert_eq!(home.drover(0, &["registrations", "list"]).await?, before);
    Ok(())
}
