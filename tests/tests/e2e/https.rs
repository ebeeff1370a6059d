//! Tests devices over HTTPS: Azure's SDK for Node with its HTTP transport (`tests/clients/device_https.js`), and plain requests,
//! as curl sends them, for what no SDK does. `docs/reference/compatibility.md` lists the functions that work and names these tests.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result};
use drover_chaos::sas;
use drover_proto::admin::authentication::Kind;
use drover_proto::admin::{
    CommandState, DeviceStatus, ListPoliciesRequest, Message, Property, ReadHistoryRequest,
    SendCommandRequest, Thumbprints, UpdateDeviceRequest,
};
use drover_tests::certificates::Identity;
use drover_tests::clients::{Admin, Device, HOST};
use drover_tests::https::Https;
use drover_tests::nodes::Nodes;
use drover_tests::programs::{self, Running};
use drover_tests::{needs, until, until_ok};
use serde_json::{Value, json};
use tempfile::TempDir;

const BATCH: &str = "Content-Type: application/vnd.microsoft.iothub.json";
const VERSION: &str = "api-version=2021-04-12";
/// The largest message.
const MESSAGE_BYTES_MAX: usize = 256 * 1024;

fn value_of(properties: &[Property], key: &str) -> Option<String> {
    let property = properties.iter().find(|property| property.key == key);
    property.and_then(|property| property.value.clone())
}

fn bodies(messages: &[Message]) -> Vec<&[u8]> {
    messages.iter().map(|message| &message.body[..]).collect()
}

async fn is(admin: &Admin, device: &str, command: &str, wanted: CommandState) {
    let look = async || admin.command(device, command).await.ok().map(|command| command.state());
    until(&format!("{command} of {device}"), look, |state| *state == Some(wanted)).await;
}

/// Nodes that keep uploaded files in a folder.
pub(crate) async fn with_files(count: usize) -> Result<(Nodes, TempDir)> {
    let folder = tempfile::tempdir()?;
    let url = format!("file://{}", folder.path().display());
    Ok((Nodes::start_with(count, &[("uploads.url", &url)]).await?, folder))
}

/// The notifications of a device's uploads.
pub(crate) async fn told(admin: &Admin, device: &str) -> Result<Vec<Value>> {
    let device_id = device.to_owned();
    let sources = vec!["uploads".to_owned()];
    let request = ReadHistoryRequest { device_id, sources, ..ReadHistoryRequest::default() };
    let page = admin.messages.clone().read_history(request).await?.into_inner();
    page.messages.iter().map(|message| Ok(serde_json::from_slice(&message.body)?)).collect()
}

fn left_in(folder: &Path) -> usize {
    let entries = fs::read_dir(folder).into_iter().flatten().flatten();
    entries.map(|entry| if entry.path().is_dir() { left_in(&entry.path()) } else { 1 }).sum()
}

/// A message, a batch, a file in blocks, and a command of each outcome.
async fn does_its_job(nodes: &Nodes, folder: &Path, id: &str, mut given: Value) -> Result<()> {
    let admin = nodes.admin(0)?;
    given["ca"] = json!(nodes.ca());
    given["port"] = nodes.https(0).port().into();
    let mut script = programs::node("device_https.js");
    let mut device =
        Running::start(script.arg(given.to_string()).env("NODE_EXTRA_CA_CERTS", nodes.ca()))?;

    device.says("telemetry acknowledged").await?;
    let messages = admin.messages_of(id).await?;
    let message = messages.first().context("a message was acknowledged")?;
    assert_eq!(message.body, b"hello from the SDK");
    for (key, value) in [
        ("message-id", "m 1/ü"),
        ("correlation-id", "c&1"),
        ("user-id", "u=1"),
        ("content-type", "text/plain"),
        ("content-encoding", "utf-8"),
        ("absolute-expiry-time", "2030-01-02T03:04:05Z"),
        ("dt-subject", "thermostat1"),
        ("iothub-interface-id", "urn:azureiot:Security:SecurityAgent:1"),
    ] {
        let stored = value_of(&message.system_properties, key);
        assert_eq!(stored.as_deref(), Some(value), "{key} of {id}");
    }
    let color = value_of(&message.application_properties, "color");
    assert_eq!(color.as_deref(), Some("light blue"));

    device.says("batch acknowledged").await?;
    let messages = admin.messages_of(id).await?;
    assert_eq!(bodies(&messages), [&b"hello from the SDK"[..], b"one", b"two"]);
    let number = value_of(&messages[1].application_properties, "Number");
    assert_eq!(number.as_deref(), Some("one"));

    device.says("uploaded").await?;
    let file = fs::read(folder.join(id).join("logs/today.txt"))?;
    assert!(file.len() == 5 * 1024 * 1024 && file.starts_with(b"drover drover"));
    let told = told(&admin, id).await?;
    assert_eq!(told[0]["blobName"], format!("{id}/logs/today.txt"));
    assert_eq!(told[0]["blobSizeInBytes"], file.len());

    device.says("listening").await?;
    for (how, state) in [("complete", CommandState::Completed), ("reject", CommandState::Rejected)]
    {
        admin.send_command(id, how).await?;
        assert_eq!(device.says_json("command").await?["how"], how);
        assert_eq!(device.says("settled").await?, how);
        is(&admin, id, how, state).await;
    }
    admin.send_command(id, "abandon").await?;
    for _ in 0..2 {
        assert_eq!(device.says_json("command").await?["id"], "abandon", "it comes again");
        assert_eq!(device.says("settled").await?, "abandon");
    }
    Ok(())
}

#[needs("npm")]
#[tokio::test]
async fn azures_sdk_for_node_does_its_whole_job_over_https_with_each_credential() -> Result<()> {
    let (nodes, folder) = with_files(1).await?;
    let admin = nodes.admin(0)?;
    let key = admin.create_device("with-key").await?;
    let with_key = format!("HostName={HOST};DeviceId=with-key;SharedAccessKey={key}");
    let own = Identity::self_signed("any name")?;
    let thumbprints = Thumbprints { primary: own.sha256()?, secondary: String::new() };
    admin.create_device_with("with-certificate", Kind::SelfSigned(thumbprints)).await?;
    let (certificate, key) = own.write(nodes.folder(), "with-certificate")?;
    let with_certificate = json!({
        "connectionString": format!("HostName={HOST};DeviceId=with-certificate;x509=true"),
        "certificate": certificate,
        "key": key,
    });
    let with_key = json!({ "connectionString": with_key });
    let folder = folder.path();
    tokio::try_join!(
        does_its_job(&nodes, folder, "with-key", with_key),
        does_its_job(&nodes, folder, "with-certificate", with_certificate),
    )?;
    Ok(())
}

#[needs("python:azure-iot-device")]
#[tokio::test]
async fn azures_sdk_for_python_uploads_a_file() -> Result<()> {
    let (nodes, folder) = with_files(1).await?;
    let admin = nodes.admin(0)?;
    let key = admin.create_device("logger").await?;
    let given = json!({
        "ca": nodes.ca(),
        "port": nodes.https(0).port(),
        "websocket": false,
        "connectionString": format!("HostName={HOST};DeviceId=logger;SharedAccessKey={key}"),
    });
    programs::run(programs::python("device_file.py").arg(given.to_string())).await?;
    let file = fs::read(folder.path().join("logger/logs/python.txt"))?;
    assert_eq!(file, b"drover ".repeat(1_000));
    assert_eq!(told(&admin, "logger").await?.len(), 1);
    Ok(())
}

#[tokio::test]
async fn a_path_may_have_any_case_and_a_slash_at_its_end() -> Result<()> {
    let (nodes, _folder) = with_files(1).await?;
    let admin = nodes.admin(0)?;
    let key = admin.create_device("Meter").await?;
    let mut meter = Https::log_in(nodes.https(0), &nodes.tls()?, "Meter", &key).await?;
    let body = br#"{"blobName":"log"}"#;
    for (path, status) in [
        ("/Devices/Meter/MESSAGES/Events", 204),
        ("/devices/Meter/messages/events/", 204),
        ("/devices/Meter/Files/", 200),
        // An id in another case is another device.
        ("/Devices/meter/messages/events", 401),
    ] {
        let answer = meter.ask(&format!("POST {path}?{VERSION}"), &[], body).await?;
        assert_eq!(answer.status, status, "{path}");
    }
    assert_eq!(admin.messages_of("Meter").await?.len(), 2);

    admin.send_command("Meter", "open").await?;
    let mut meter = Https::log_in(nodes.https(0), &nodes.tls()?, "Meter", &key).await?;
    let mailbox = "/devices/Meter/Messages/DeviceBound/";
    let command = meter.ask(&format!("GET {mailbox}"), &[], b"").await?;
    let lock = command.header("etag").context("a command has a lock")?.trim_matches('"');
    assert_eq!(meter.ask(&format!("DELETE {mailbox}{lock}/"), &[], b"").await?.status, 204);
    is(&admin, "Meter", "open", CommandState::Completed).await;
    Ok(())
}

/// Each node serves the device, whichever leads its shard.
#[needs("time")]
#[tokio::test]
async fn a_kept_connection_stores_each_message_once_and_in_order() -> Result<()> {
    let nodes = Nodes::start(3).await?;
    let admin = nodes.admin(0)?;
    let key = admin.create_device("meter").await?;
    let mut sent = Vec::new();
    for node in 0..3 {
        let mut meter = Https::log_in(nodes.https(node), &nodes.tls()?, "meter", &key).await?;
        for number in 0..20 {
            let body = format!("{node}-{number}");
            let path = format!("POST /devices/meter/messages/events?{VERSION}");
            let answer = meter.ask(&path, &[], body.as_bytes()).await?;
            assert_eq!((answer.status, &answer.body[..]), (204, &b""[..]));
            sent.push(body);
        }
    }
    let stored = admin.messages_of("meter").await?;
    assert_eq!(bodies(&stored), sent.iter().map(String::as_bytes).collect::<Vec<_>>());
    Ok(())
}

#[tokio::test]
async fn requests_leave_the_connection_of_the_device_alone() -> Result<()> {
    let nodes = Nodes::start(1).await?;
    let admin = nodes.admin(0)?;
    let key = admin.create_device("pump").await?;
    let mut connected = Device::connect(nodes.mqtt(0), "pump", &key).await?;
    connected.subscribe_commands(1).await?;
    let mut requests = Https::log_in(nodes.https(0), &nodes.tls()?, "pump", &key).await?;
    assert_eq!(requests.ask("POST /devices/pump/messages/events", &[], b"1").await?.status, 204);
    admin.send_command("pump", "open").await?;
    let received = connected.command().await?;
    // It is locked for the connection.
    assert_eq!(requests.ask("GET /devices/pump/messages/devicebound", &[], b"").await?.status, 204);
    connected.complete(&received).await?;
    is(&admin, "pump", "open", CommandState::Completed).await;
    connected.send("2").await?;
    assert_eq!(bodies(&admin.messages_of("pump").await?), [b"1", b"2"]);
    Ok(())
}

#[tokio::test]
async fn a_module_sends_and_gets_for_itself_alone() -> Result<()> {
    let nodes = Nodes::start(1).await?;
    let admin = nodes.admin(0)?;
    admin.create_device("gateway").await?;
    let key = admin.create_module("gateway/ai").await?;
    let mut module = Https::log_in(nodes.https(0), &nodes.tls()?, "gateway/ai", &key).await?;
    let path = "/devices/gateway/modules/ai/messages";
    assert_eq!(module.ask(&format!("POST {path}/events"), &[], b"seen").await?.status, 204);
    assert_eq!(bodies(&admin.messages_of("gateway/ai").await?), [b"seen"]);
    admin.send_command("gateway/ai", "look").await?;
    let command = module.ask(&format!("GET {path}/devicebound"), &[], b"").await?;
    assert_eq!((command.status, &command.body[..]), (200, &b"look"[..]));
    let of_its_device = module.ask("POST /devices/gateway/messages/events", &[], b"").await?;
    assert_eq!(of_its_device.outcome(), (401, "IotHubUnauthorizedAccess"));
    Ok(())
}

#[tokio::test]
async fn whoever_may_not_send_is_told_so_with_azures_code() -> Result<()> {
    let nodes = Nodes::start(1).await?;
    let admin = nodes.admin(0)?;
    let key = admin.create_device("lock").await?;
    admin.create_device("other").await?;
    let mut client = Https::log_in(nodes.https(0), &nodes.tls()?, "lock", &key).await?;
    let of = |device: &str| format!("POST /devices/{device}/messages/events?{VERSION}");
    let denied = (401, "IotHubUnauthorizedAccess");
    assert_eq!(client.ask(&of("lock"), &[], b"1").await?.status, 204);
    assert_eq!(client.ask(&of("other"), &[], b"").await?.outcome(), denied);
    assert_eq!(client.ask(&of("nobody"), &[], b"").await?.outcome(), denied, "it may not know");
    let from_a_page = client.ask(&of("lock"), &["Origin: https://evil.example"], b"").await?;
    assert_eq!(from_a_page.outcome(), denied);

    // The connection has proved this device before.
    let update = |status: DeviceStatus| UpdateDeviceRequest {
        id: "lock".to_owned(),
        status: status.into(),
        ..UpdateDeviceRequest::default()
    };
    admin.devices.clone().update_device(update(DeviceStatus::Disabled)).await?;
    assert_eq!(client.ask(&of("lock"), &[], b"").await?.outcome(), (403, "DeviceDisabled"));
    admin.devices.clone().update_device(update(DeviceStatus::Enabled)).await?;
    assert_eq!(client.ask(&of("lock"), &[], b"2").await?.status, 204);
    let token = client.token.take();
    assert_eq!(client.ask(&of("lock"), &[], b"").await?.outcome(), denied, "without a token");
    client.token = token.map(|token| token.replace("sig=", "sig=AA"));
    assert_eq!(client.ask(&of("lock"), &[], b"").await?.outcome(), denied, "a wrong signature");

    let policies = admin.cluster.clone().list_policies(ListPoliciesRequest {}).await?.into_inner();
    let policy = policies.policies.into_iter().find(|policy| policy.name == "device");
    let policy = policy.context("it is there from the beginning")?;
    client.token = Some(sas::token(HOST, &policy.primary_key, Some("device"))?);
    assert_eq!(client.ask(&of("lock"), &[], b"3").await?.status, 204);
    assert_eq!(client.ask(&of("nobody"), &[], b"").await?.outcome(), (404, "DeviceNotFound"));
    assert_eq!(bodies(&admin.messages_of("lock").await?), [b"1", b"2", b"3"]);
    Ok(())
}

#[tokio::test]
async fn of_a_request_that_is_refused_nothing_is_stored_and_the_connection_lives() -> Result<()> {
    let nodes = Nodes::start(1).await?;
    let admin = nodes.admin(0)?;
    let key = admin.create_device("meter").await?;
    let mut meter = Https::log_in(nodes.https(0), &nodes.tls()?, "meter", &key).await?;
    let events = "POST /devices/meter/messages/events";
    let long = format!("iothub-messageid: {}", "m".repeat(129));
    let large = vec![b'x'; MESSAGE_BYTES_MAX + 1];
    let broken = br#"[{"body": "b25l"}, {"body": "no base64!"}]"#;
    let format_error = (400, "IotHubFormatError");
    let too_large = (413, "MessageTooLarge");
    let old = format!("{events}?api-version=2015-01-01");
    for (request, headers, body, expected) in [
        (events, &[BATCH][..], &broken[..], format_error),
        (events, &[BATCH], b"{}", format_error),
        (events, &[BATCH], b"[{", format_error),
        (events, &[], &large, too_large),
        (events, &["iothub-app-a: b"], &large[1..], too_large),
        (events, &[&*long], b"x", (400, "ArgumentInvalid")),
        (
            events,
            &["iothub-creationtimeutc: 9999-12-31T23:59:59-23:59"],
            b"x",
            (400, "ArgumentInvalid"),
        ),
        (events, &["iothub-expiry: 0000-01-01T00:00:00+23:59"], b"x", (400, "ArgumentInvalid")),
        (&*old, &[], b"x", (400, "InvalidProtocolVersion")),
    ] {
        let answer = meter.ask(request, headers, body).await?;
        assert_eq!(answer.outcome(), expected, "{request} {headers:?}");
        let message = answer.json()?["Message"].as_str().unwrap_or_default().to_owned();
        assert!(message.starts_with(&format!("ErrorCode:{};", expected.1)), "{message}");
    }
    assert_eq!(admin.messages_of("meter").await?, []);
    assert_eq!(meter.ask(events, &[], &large[1..]).await?.status, 204, "the largest message");
    let batch = br#"[{"body": "b25l"}, {"body": "two", "base64Encoded": false}]"#;
    assert_eq!(meter.ask(events, &[BATCH], batch).await?.status, 204);
    assert_eq!(bodies(&admin.messages_of("meter").await?)[1..], [b"one", b"two"]);
    Ok(())
}

#[tokio::test]
async fn a_device_that_sends_too_much_is_told_to_wait() -> Result<()> {
    let settings = [("limits.device_messages_per_second", "1"), ("limits.device_burst", "2")];
    let nodes = Nodes::start_with(1, &settings).await?;
    let key = nodes.admin(0)?.create_device("meter").await?;
    let mut meter = Https::log_in(nodes.https(0), &nodes.tls()?, "meter", &key).await?;
    let batch = br#"[{"body": ""}, {"body": ""}]"#;
    let send = async || {
        let answer = meter.ask("POST /devices/meter/messages/events", &[BATCH], batch).await;
        answer.map(|answer| (answer.status, answer.outcome().1.to_owned())).ok()
    };
    let throttled = Some((429, "ThrottlingException".to_owned()));
    until("the device to be throttled", send, |answer| *answer == throttled).await;
    Ok(())
}

#[tokio::test]
async fn a_fetched_command_is_settled_by_its_lock_and_only_while_that_holds() -> Result<()> {
    let nodes = Nodes::start(3).await?;
    let admin = nodes.admin(0)?;
    let key = admin.create_device("valve").await?;
    let mut valve = Https::log_in(nodes.https(1), &nodes.tls()?, "valve", &key).await?;
    let mailbox = "/devices/valve/messages/devicebound";
    let fetch = format!("GET {mailbox}?{VERSION}");
    assert_eq!(valve.ask(&fetch, &[], b"").await?.status, 204, "nothing waits");

    let property = Property { key: "a/b".to_owned(), value: Some("c d".to_owned()) };
    let command = SendCommandRequest {
        device_id: "valve".to_owned(),
        message_id: "first".to_owned(),
        body: b"open".to_vec(),
        content_type: "text/plain".to_owned(),
        application_properties: vec![property],
        ..SendCommandRequest::default()
    };
    admin.commands.clone().send_command(command).await?;
    let short = ["IotHub-MessageLockTimeout: 1"];
    let first = valve.ask(&fetch, &short, b"").await?;
    assert_eq!((first.status, &first.body[..]), (200, &b"open"[..]));
    for (name, value) in [
        ("iothub-messageid", "first"),
        ("iothub-to", mailbox),
        ("iothub-deliverycount", "0"),
        ("iothub-contenttype", "text/plain"),
        ("iothub-app-a%2fb", "c d"),
    ] {
        assert_eq!(first.header(name), Some(value), "{name}");
    }
    let lock = |answer: &drover_tests::https::Answer| {
        let etag = answer.header("etag").unwrap_or_default();
        etag.trim_matches('"').to_owned()
    };
    // The lock runs out by itself, and the command comes again.
    let mut again = None;
    until(
        "the command to come again",
        async || {
            again = valve.ask(&fetch, &[], b"").await.ok();
            again.as_ref().map(|answer| answer.status)
        },
        |status| *status == Some(200),
    )
    .await;
    let again = again.context("that was the condition")?;
    assert_eq!(again.header("iothub-deliverycount"), Some("1"));
    let lost = (412, "DeviceMessageLockLost");
    let complete = |lock: &str| format!("DELETE {mailbox}/{lock}?{VERSION}");
    assert_eq!(valve.ask(&complete(&lock(&first)), &[], b"").await?.outcome(), lost);
    assert_eq!(valve.ask(&complete("nonsense"), &[], b"").await?.outcome(), lost);
    assert_eq!(valve.ask(&complete(&lock(&again)), &[], b"").await?.status, 204);
    assert_eq!(valve.ask(&complete(&lock(&again)), &[], b"").await?.outcome(), lost, "once");
    is(&admin, "valve", "first", CommandState::Completed).await;

    // As the SDK for C# writes it.
    admin.send_command("valve", "second").await?;
    let second = valve.ask("GET /devices/valve/messages/deviceBound", &[], b"").await?;
    let abandon = format!("POST {mailbox}/{}/abandon", lock(&second));
    assert_eq!(valve.ask(&abandon, &[], b"").await?.status, 204);
    let second = valve.ask(&fetch, &[], b"").await?;
    let reject = format!("{}&reject", complete(&lock(&second)));
    assert_eq!(valve.ask(&reject, &[], b"").await?.status, 204);
    is(&admin, "valve", "second", CommandState::Rejected).await;
    let wrong = valve.ask(&fetch, &["IotHub-MessageLockTimeout: soon"], b"").await?;
    assert_eq!(wrong.outcome(), (400, "ArgumentInvalid"));
    Ok(())
}

/// A lock is in the log, so a command that was fetched from one node can be completed at another after the first has failed.
#[tokio::test]
async fn a_fetched_command_is_completed_at_another_node_after_the_first_was_killed() -> Result<()> {
    let mut nodes = Nodes::start(3).await?;
    let admin = nodes.admin(1)?;
    let key = admin.create_device("valve").await?;
    admin.send_command("valve", "open").await?;
    let mut valve = Https::log_in(nodes.https(0), &nodes.tls()?, "valve", &key).await?;
    let fetched = valve.ask("GET /devices/valve/messages/devicebound", &[], b"").await?;
    assert_eq!(fetched.body, b"open");
    nodes.kill(0)?;
    let lock = fetched.header("etag").context("a lock")?.trim_matches('"').to_owned();
    let (address, tls) = (nodes.https(1), nodes.tls()?);
    until(
        "the command to be completed",
        async || {
            let mut valve = Https::log_in(address, &tls, "valve", &key).await.ok()?;
            let complete = format!("DELETE /devices/valve/messages/devicebound/{lock}");
            valve.ask(&complete, &[], b"").await.ok().map(|answer| answer.status)
        },
        // An answer may have been lost with the former leader.
        |status| matches!(status, Some(204 | 412)),
    )
    .await;
    is(&admin, "valve", "open", CommandState::Completed).await;
    Ok(())
}

/// Announces a file. Returns the id of the upload, and the path for the file.
pub(crate) async fn begin(device: &mut Https, id: &str, name: &str) -> Result<(String, String)> {
    let body = json!({ "blobName": name }).to_string();
    let files = format!("POST /devices/{id}/files?{VERSION}");
    let answer = device.ask(&files, &[], body.as_bytes()).await?;
    anyhow::ensure!(answer.status == 200, "{:?}", answer.outcome());
    let told = answer.json()?;
    let text = |member: &str| told[member].as_str().unwrap_or_default().to_owned();
    assert!(text("hostName").starts_with(HOST) && text("sasToken").starts_with('?'), "{told}");
    let path = format!("/{}/{}{}", text("containerName"), text("blobName"), text("sasToken"));
    Ok((text("correlationId"), path))
}

pub(crate) async fn report(
    device: &mut Https,
    id: &str,
    upload: &str,
    is_success: bool,
) -> Result<u16> {
    let body = json!({
        "correlationId": upload, "isSuccess": is_success, "statusCode": 200, "statusDescription": "",
    });
    let path = format!("POST /devices/{id}/files/notifications?{VERSION}");
    Ok(device.ask(&path, &[], body.to_string().as_bytes()).await?.status)
}

#[tokio::test]
async fn a_file_is_reported_once_and_its_address_is_good_for_it_alone() -> Result<()> {
    let (nodes, folder) = with_files(3).await?;
    let admin = nodes.admin(0)?;
    let key = admin.create_device("camera").await?;
    let mut camera = Https::log_in(nodes.https(0), &nodes.tls()?, "camera", &key).await?;
    // Another node takes the file, as behind a load balancer. It closes a connection on which it refuses a file.
    let storage = async |put: &str, headers: &[&str], body: &[u8]| {
        Https::connect(nodes.https(1), &nodes.tls()?).await?.ask(put, headers, body).await
    };
    let (upload, path) = begin(&mut camera, "camera", "a/1.jpg").await?;
    assert_eq!(report(&mut camera, "camera", &upload, true).await?, 400, "there is no file yet");
    let elsewhere = format!("PUT {}", path.replace("1.jpg", "2.jpg"));
    assert_eq!(storage(&elsewhere, &[], b"picture").await?.status, 403);
    let put = format!("PUT {path}");
    let whole = ["x-ms-blob-type: BlockBlob"];
    until_ok("the other node to know of the upload", async || {
        let answer = storage(&put, &whole, b"picture").await?;
        anyhow::ensure!(answer.status == 201, "{answer:?}");
        Ok(())
    })
    .await;
    let kept = storage(&put, &["x-ms-blob-type: BlockBlob", "If-None-Match: *"], b"").await?;
    assert_eq!(kept.status, 409, "it is not replaced");
    assert_eq!(report(&mut camera, "camera", &upload, true).await?, 204);
    assert_eq!(fs::read(folder.path().join("camera/a/1.jpg"))?, b"picture");
    assert_eq!(report(&mut camera, "camera", &upload, true).await?, 400, "it was reported");
    assert_eq!(storage(&put, &whole, b"other").await?.status, 403, "the upload has ended");
    let told = told(&admin, "camera").await?;
    assert_eq!(told.len(), 1);
    assert_eq!(
        (&told[0]["blobName"], &told[0]["blobSizeInBytes"]),
        (&json!("camera/a/1.jpg"), &json!(7))
    );
    Ok(())
}

#[tokio::test]
async fn uploads_that_never_end_are_limited_and_leave_no_file() -> Result<()> {
    let (nodes, folder) = with_files(1).await?;
    let key = nodes.admin(0)?.create_device("camera").await?;
    let tls = nodes.tls()?;
    let mut camera = Https::log_in(nodes.https(0), &tls, "camera", &key).await?;
    let mut uploads = Vec::new();
    for number in 0..10 {
        uploads.push(begin(&mut camera, "camera", &number.to_string()).await?);
    }
    let files = format!("POST /devices/camera/files/?{VERSION}");
    let one_more = camera.ask(&files, &[], br#"{"blobName": "x"}"#).await?;
    assert_eq!(one_more.outcome(), (403, "DeviceMaximumActiveFileUploadLimitExceeded"));
    assert_eq!(report(&mut camera, "camera", &uploads[0].0, false).await?, 204, "it gives up");
    begin(&mut camera, "camera", "x").await?;

    // A client that breaks off in the middle.
    let mut storage = Https::connect(nodes.https(0), &tls).await?;
    storage.begin(&format!("PUT {}", uploads[1].1), &["Content-Length: 100"]).await?;
    storage.write(b"half").await?;
    drop(storage);
    // A block that is never committed is no file, and goes with its upload.
    let mut storage = Https::connect(nodes.https(0), &tls).await?;
    let block = format!("PUT {}&comp=block&blockid=YQ%3D%3D", uploads[2].1);
    assert_eq!(storage.ask(&block, &[], b"half").await?.status, 201);
    let missing = format!("PUT {}&comp=blocklist", uploads[2].1);
    let list = b"<BlockList><Latest>Yg==</Latest></BlockList>";
    assert_eq!(storage.ask(&missing, &[], list).await?.status, 400);
    assert_eq!(left_in(folder.path()), 1);
    assert_eq!(report(&mut camera, "camera", &uploads[2].0, false).await?, 204);
    until("nothing to be left", async || left_in(folder.path()), |left| *left == 0).await;

    for (body, expected) in [
        (&b"{}"[..], (400, "ArgumentNull")),
        (b"no json", (400, "IotHubFormatError")),
        (br#"{"blobName": "../x"}"#, (400, "ArgumentInvalid")),
    ] {
        assert_eq!(camera.ask(&files, &[], body).await?.outcome(), expected);
    }
    Ok(())
}

#[tokio::test]
async fn a_hub_without_a_place_for_files_says_so() -> Result<()> {
    let nodes = Nodes::start_with(1, &[("uploads.url", "")]).await?;
    let key = nodes.admin(0)?.create_device("camera").await?;
    let mut camera = Https::log_in(nodes.https(0), &nodes.tls()?, "camera", &key).await?;
    let answer = camera.ask("POST /devices/camera/files", &[], br#"{"blobName": "x"}"#).await?;
    assert_eq!(answer.outcome(), (400, "InvalidOperation"));
    assert!(answer.json()?["Message"].to_string().contains("uploads.url"));
    Ok(())
}
