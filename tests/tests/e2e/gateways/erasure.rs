//! The erasure of a child, for each kind of gateway.

use anyhow::Result;
use drover_chaos::http::metric;
use drover_proto::admin::Message;
use drover_tests::clients::broker::{self, Client, Connect, PASSWORD, Publish};
use drover_tests::https::Https;
use drover_tests::nodes::Nodes;
use drover_tests::{needs, until};
use serde_json::json;

use super::{bus, last_body, put, telemetry};
use crate::archive::SEALED_SOON;
use crate::encryption::NO_KEY;
use crate::history::{has, sql};
use crate::revocation::run;

const EUIS: [&str; 2] = ["00000000000000aa", "00000000000000bb"];
/// Each with its type, the child to erase, and a sibling.
const GATEWAYS: [(&str, &str, [&str; 2]); 6] = [
    ("hall", "thingsboard", ["a", "b"]),
    ("zig", "zigbee2mqtt", EUIS),
    ("g:n", "sparkplug", ["a", "b"]),
    ("chirpstack", "chirpstack", EUIS),
    ("gw", "bus", ["a", "b"]),
    ("things", "ttn", EUIS),
];

async fn connect(nodes: &Nodes, id: &str) -> Result<Client> {
    Client::connect(nodes.mqtt(0), &Connect::new(5, id, PASSWORD)).await
}

/// Each gateway sends a note for each of its two children.
async fn send(nodes: &Nodes, notes: &[String; 2]) -> Result<()> {
    let batch = json!({"a": [{"note": notes[0]}], "b": [{"note": notes[1]}]});
    connect(nodes, "hall").await?.publish("v1/gateway/telemetry", batch.to_string()).await?;
    let mut zig = connect(nodes, "zig").await?;
    let list = json!([
        {"ieee_address": EUIS[0], "friendly_name": "a", "description": notes[0]},
        {"ieee_address": EUIS[1], "friendly_name": "b"},
    ]);
    zig.send(Publish::new("zig/bridge/devices", list.to_string()).retained()).await?;
    let mut webhook = Https::connect(nodes.https(0), &nodes.tls()?).await?;
    let login = broker::basic_header("things");
    for ((name, eui), note) in ["a", "b"].into_iter().zip(EUIS).zip(notes) {
        let body = json!({ "note": note });
        let log = json!([{"ts": 1, "values": {format!("{eui}_LOGS"): note}}, {"load": 3}]);
        let slaves = json!({"slaves": [{"deviceName": name, "host": note}]});
        let connector = json!({eui: {"type": "modbus", "configurationJson": slaves}});
        let mut hall = connect(nodes, "hall").await?;
        hall.publish("v1/devices/me/telemetry", log.to_string()).await?;
        hall.publish("v1/devices/me/attributes", connector.to_string()).await?;
        let devices = json!({"code": 200, "resp": {name: note}});
        hall.publish("v1/devices/me/rpc/response/1", devices.to_string()).await?;
        for topic in [format!("zig/{name}"), format!("homeassistant/sensor/{eui}/note/config")] {
            zig.send(Publish::new(&topic, body.to_string()).retained()).await?;
        }
        let line = json!({"message": format!("Received a frame from 4711: {body}")});
        zig.publish("zig/bridge/logging", line.to_string()).await?;
        connect(nodes, "app").await?.publish(&format!("zig/{name}/set"), note).await?;
        // The name of the first child is also a level and a key in the message for its sibling.
        let (topic, value) = (format!("bus/gw/down/{name}/a"), json!({ "a": note }).to_string());
        connect(nodes, "app").await?.publish(&topic, value).await?;
        connect(nodes, "gw").await?.publish(&format!("bus/gw/up/{name}"), body.to_string()).await?;
        connect(nodes, "gw").await?.publish("bus/gw/log", format!("unit 3: {note}")).await?;
        // The `Int32` whose name is the note is 9.
        let birth = [&b"\x12\x26\x0a\x20"[..], note.as_bytes(), b"\x20\x03\x50\x09"].concat();
        connect(nodes, "g:n").await?.publish(&format!("spBv1.0/g/DBIRTH/n/{name}"), birth).await?;
        let up = json!({"fPort": 1, "data": "Kg==", "object": body}).to_string();
        let topic = format!("application/farm/device/{eui}/event/up");
        connect(nodes, "chirpstack").await?.publish(&topic, up).await?;
        let message = json!({"f_port": 1, "frm_payload": "Kg==", "decoded_payload": body});
        for kind in ["uplink_message", "location_solved"] {
            let up = json!({"end_device_ids": {"dev_eui": eui.to_uppercase()}, kind: message});
            let up = up.to_string();
            let answer = webhook.ask("POST /ingest/things/up", &[&login], up.as_bytes()).await?;
            assert_eq!(answer.outcome(), (204, ""));
        }
    }
    Ok(())
}

fn count(messages: &[Message], note: &str) -> usize {
    messages.iter().filter(|it| String::from_utf8_lossy(&it.body).contains(note)).count()
}

/// For each table: whether SQL finds the note in any column.
async fn in_sql(nodes: &Nodes, note: &str) -> Result<Vec<bool>> {
    let mut found = Vec::new();
    for table in ["messages", "readings"] {
        found.push(sql(nodes, &format!("SELECT * FROM {table}")).await?.contains(note));
    }
    Ok(found)
}

#[needs("time")]
#[tokio::test]
async fn an_erased_child_leaves_no_byte_under_any_kind_of_gateway() -> Result<()> {
    // Encryption would hide the bytes from this test.
    let nodes =
        Nodes::start_with(1, &[SEALED_SOON[0], SEALED_SOON[1], NO_KEY[0], NO_KEY[1]]).await?;
    let admin = nodes.admin(0)?;
    put(&admin, "device-type", "bus", bus()).await?;
    for (id, kind, _) in GATEWAYS {
        broker::create_device(&nodes, id, kind).await?;
    }
    broker::create_user(&nodes, "app", json!({"publish": ["#"], "subscribe": ["#"]})).await?;
    // Only random bytes can be found in a compressed file.
    let noise = rand::random::<[u8; 4_000]>();
    connect(&nodes, "g:n").await?.publish("spBv1.0/g/DDATA/n/a", noise).await?;
    let notes = [(); 2].map(|()| hex::encode(rand::random::<[u8; 16]>()));
    send(&nodes, &notes).await?;
    let sealed = async || {
        metric(&nodes.get(0, "/metrics").await.ok()?, "drover_storage_sealed_messages_total")
    };
    until("messages are in segments", sealed, |count| *count >= Some(30.0)).await;
    send(&nodes, &notes).await?;
    let [secret, kept] = &notes;
    let on_disk = async || [&noise[..], secret.as_bytes()].map(|it| has(&nodes.data(0), it));
    assert_eq!(on_disk().await, [true; 2]);
    assert_eq!(in_sql(&nodes, secret).await?, [true; 2]);

    for (id, ..) in GATEWAYS {
        let (twin, latest) = (admin.twin(id).await?, run(&nodes, &format!("readings {id}")).await?);
        assert!(!format!("{twin:?} {latest}").contains(secret), "{id}: {twin:?} {latest}");
    }

    let before = count(&admin.all_messages().await?, kept);
    for verb in ["delete", "erase"] {
        for (id, _, [child, _]) in GATEWAYS {
            let said = run(&nodes, &format!("devices {verb} {id}~{child}")).await?;
            assert_eq!(said.contains("to report as its own"), verb == "erase", "{said}");
        }
    }
    let all = admin.all_messages().await?;
    assert_eq!(
        [count(&all, secret), count(&all, kept)],
        [0, before - 8],
        "but for two batches and six log lines"
    );
    assert_eq!(count(&telemetry(&admin, "hall").await?, "load"), 4, "its own readings stay");
    assert_eq!(in_sql(&nodes, secret).await?, [false; 2]);
    assert_eq!(in_sql(&nodes, kept).await?, [true; 2]);
    for (id, _, [_, sibling]) in GATEWAYS {
        assert!(count(&telemetry(&admin, &format!("{id}~{sibling}")).await?, kept) > 0, "{id}");
    }
    let mut app = connect(&nodes, "app").await?;
    app.subscribe("zig/#", 1).await?;
    // The new connection knows the sibling from the rest of the retained list.
    connect(&nodes, "zig").await?.publish("zig/b", r#"{"t":1}"#).await?;
    assert_eq!(last_body(&admin, &format!("zig~{}", EUIS[1])).await?["t"], 1);
    let retained = app.receive_until(r#"{"t":1}"#).await?;
    assert!(retained.iter().any(|it| it.topic == "zig/bridge/devices"), "{retained:?}");
    assert!(!retained.iter().any(|it| it.text().contains(secret)), "{retained:?}");
    // An isolated gateway does not read that list, because another client may have retained it.
    nodes.drover(0, &["twins", "patch", "zig", "--tags", r#"{"mqttIsolated":true}"#]).await?;
    connect(&nodes, "zig").await?.publish("zig/b", r#"{"t":2}"#).await?;
    assert_eq!(last_body(&admin, &format!("zig~{}", EUIS[1])).await?["t"], 1);
    let scrubbed = async || nodes.log(0).contains("erased data has been removed");
    until("the first shard is scrubbed", scrubbed, |is_done| *is_done).await;
    until("no file has the child's data", on_disk, |found| *found == [false; 2]).await;
    Ok(())
}
