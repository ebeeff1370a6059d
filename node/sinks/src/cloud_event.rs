//! Converts stream items to `CloudEvents` 1.0 in JSON (<https://github.com/cloudevents/spec>).
//!
//! Events that Azure Event Grid also has for IoT Hub get the same type and data, so that existing handlers work. All
//! other events have the data of a message.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use drover_cluster::consumers::Routed;
use drover_cluster::wire::message::Content;
use drover_cluster::wire::notifications::Notification;
use drover_core::documents::iso_time;
use drover_core::json::{is_json, render_object};
use drover_core::message::Source;
use drover_edge::routed_properties;
use serde::Serialize;
use serde_json::value::{RawValue, to_raw_value};

#[derive(Serialize)]
struct CloudEvent {
    specversion: &'static str,
    /// Shard and offset, so that a repeated item has the same id.
    id: String,
    source: String,
    #[serde(rename = "type")]
    kind: &'static str,
    subject: String,
    time: String,
    datacontenttype: &'static str,
    data: Data,
}

#[derive(Serialize)]
#[serde(untagged)]
enum Data {
    Message(Message),
    State(State),
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Message {
    /// Application properties. One without a value is null.
    properties: BTreeMap<String, Option<String>>,
    system_properties: BTreeMap<String, Option<String>>,
    /// The body as JSON if it is JSON, else in base64.
    body: Box<RawValue>,
}

/// Data of events about a device or module that was created, deleted, connected or disconnected.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct State {
    hub_name: String,
    device_id: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    module_id: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    twin: Option<Box<RawValue>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    device_connection_state_event_info: Option<Box<RawValue>>,
}

/// How deep a JSON body may be nested. Some parsers stop at 100 levels, and the event adds its own.
const DEPTH_MAX: usize = 64;

/// The content type of a batch.
pub(super) const BATCH: &str = "application/cloudevents-batch+json; charset=utf-8";

/// A JSON array with an event for each item. `hub` is the host name of this hub.
pub(super) fn batch(hub: &str, items: &[Routed]) -> Result<Vec<u8>, String> {
    let events = items.iter().map(|item| event(hub, item)).collect::<Result<Vec<_>, _>>()?;
    serde_json::to_vec(&events).map_err(|error| error.to_string())
}

fn event(hub: &str, routed: &Routed) -> Result<CloudEvent, String> {
    let stored = &routed.stored;
    let (device, module) = stored.device.names();
    let subject = match module {
        None if stored.source == Source::Audit => "audit".to_owned(),
        None => format!("devices/{device}"),
        Some(module) => format!("devices/{device}/modules/{module}"),
    };
    let (kind, data) = match stored.source {
        Source::Telemetry => ("Microsoft.Devices.DeviceTelemetry", message(hub, routed)?),
        Source::TwinChanges => ("Drover.Devices.TwinChanged", message(hub, routed)?),
        Source::Commands => ("Drover.Devices.CommandChanged", message(hub, routed)?),
        Source::Alarms => ("Drover.Devices.AlarmChanged", message(hub, routed)?),
        Source::Uploads => ("Drover.Devices.FileUploaded", message(hub, routed)?),
        Source::Firmware => ("Drover.Devices.FirmwareChanged", message(hub, routed)?),
        Source::Imports => ("Drover.Devices.ReadingsImported", message(hub, routed)?),
        Source::Publications => ("Drover.Mqtt.MessagePublished", message(hub, routed)?),
        Source::Audit => ("Drover.Audit.Recorded", message(hub, routed)?),
        Source::Lifecycle | Source::Connections => state(hub, routed)?,
    };
    Ok(CloudEvent {
        specversion: "1.0",
        id: routed.id(),
        source: format!("https://{hub}/{subject}"),
        kind,
        subject,
        time: iso_time(stored.at),
        datacontenttype: "application/json",
        data,
    })
}

fn state(hub: &str, routed: &Routed) -> Result<(&'static str, Data), String> {
    let stored = &routed.stored;
    let notification = Notification::read(stored).map_err(|error| error.to_string())?;
    let raw = || {
        let text = render_object(&notification.body);
        RawValue::from_string(text).map(Some).map_err(|error| error.to_string())
    };
    let (device, module) = stored.device.names();
    let mut state = State {
        hub_name: hub.to_owned(),
        device_id: device.to_owned(),
        module_id: module.map(str::to_owned),
        twin: None,
        device_connection_state_event_info: None,
    };
    let kind = match notification.operation {
        "deviceConnected" | "moduleConnected" => "Microsoft.Devices.DeviceConnected",
        "deviceDisconnected" | "moduleDisconnected" => "Microsoft.Devices.DeviceDisconnected",
        "createDeviceIdentity" | "createModuleIdentity" => "Microsoft.Devices.DeviceCreated",
        "deleteDeviceIdentity" | "deleteModuleIdentity" => "Microsoft.Devices.DeviceDeleted",
        _ => return Ok(("Drover.Devices.DeviceUpdated", message(hub, routed)?)),
    };
    match stored.source {
        Source::Connections => state.device_connection_state_event_info = raw()?,
        Source::Telemetry
        | Source::TwinChanges
        | Source::Lifecycle
        | Source::Commands
        | Source::Alarms
        | Source::Uploads
        | Source::Firmware
        | Source::Imports
        | Source::Publications
        | Source::Audit => {
            state.twin = raw()?;
        }
    }
    Ok((kind, Data::State(state)))
}

fn message(hub: &str, message: &Routed) -> Result<Data, String> {
    let mut content = message.content().map_err(|error| error.to_string())?;
    let stored = &message.stored;
    if stored.source != Source::Telemetry {
        content.application.push(("hubName".to_owned(), Some(hub.to_owned())));
    }
    Ok(Data::Message(Message {
        system_properties: routed_properties::system(stored, &content),
        body: body(&content)?,
        properties: content.application.into_iter().collect(),
    }))
}

/// The body as JSON if it is JSON, else in base64.
pub(super) fn body(content: &Content) -> Result<Box<RawValue>, String> {
    let body = match json(content) {
        Some(text) => RawValue::from_string(text),
        None => to_raw_value(&BASE64.encode(&content.body)),
    };
    body.map_err(|error| error.to_string())
}

/// The body, if it is valid JSON and its content type does not say otherwise.
pub(super) fn json(content: &Content) -> Option<String> {
    let json = content.json().filter(|json| !is_deep(json) && is_json(json))?;
    Some(String::from_utf8_lossy(json).into_owned())
}

/// Whether arrays and objects are nested so deep that parsers refuse them. One such body would hold up a whole batch.
fn is_deep(json: &[u8]) -> bool {
    let (mut depth, mut is_text, mut is_escaped) = (0_usize, false, false);
    for byte in json {
        match byte {
            _ if is_escaped => is_escaped = false,
            b'\\' if is_text => is_escaped = true,
            b'"' => is_text = !is_text,
            b'[' | b'{' if !is_text => depth += 1,
            b']' | b'}' if !is_text => depth = depth.saturating_sub(1),
            _ => {}
        }
        if depth > DEPTH_MAX {
            return true;
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use drover_cluster::wire::message::Property;
    use drover_cluster::wire::record;
    use drover_core::change;
    use drover_core::event::Event;
    use drover_core::ids::{
        DeviceId, GenerationId, LogTime, Offset, SessionEpoch, ShardCount, ShardId,
    };
    use drover_core::message::StoredMessage;

    use super::*;

    fn sent(device: &str, source: Source, message: change::Message) -> serde_json::Value {
        let device = DeviceId::from_key(device).expect("a legal id");
        let stored = StoredMessage {
            shard: ShardId::of(&device, ShardCount::new(1).expect("legal")),
            offset: Offset::new(7),
            at: LogTime::new(1_000),
            device,
            generation: GenerationId::new(3),
            epoch: None,
            authentication: "sas",
            source,
            message,
        };
        let events = batch("hub.example", &[stored.into()]).expect("an event");
        let mut events: Vec<serde_json::Value> = serde_json::from_slice(&events).expect("JSON");
        events.remove(0)
    }

    fn telemetry(device: &str, body: &[u8], system: Vec<Property>) -> serde_json::Value {
        let application = vec![("site".to_owned(), Some("north".to_owned()))];
        let content = Content { body: body.to_vec().into(), system, application };
        sent(device, Source::Telemetry, content.encode())
    }

    #[test]
    fn a_message_has_the_members_that_handlers_of_event_grid_read() {
        let event = telemetry("pump/ai", br#"{"rpm":12345678901234567890}"#, vec![]);
        assert_eq!(event["id"], "0-7");
        assert_eq!(event["type"], "Microsoft.Devices.DeviceTelemetry");
        assert_eq!(event["subject"], "devices/pump/modules/ai");
        assert_eq!(event["source"], "https://hub.example/devices/pump/modules/ai");
        assert_eq!(event["time"], "1970-01-01T00:00:01.0000000Z");
        assert_eq!(event["data"]["properties"]["site"], "north");
        assert_eq!(event["data"]["systemProperties"]["iothub-connection-device-id"], "pump");
        assert_eq!(event["data"]["body"]["rpm"].to_string(), "12345678901234567890");
    }

    #[test]
    fn what_is_no_json_or_is_not_said_to_be_comes_as_base64() {
        assert_eq!(telemetry("pump", b"\xff\x00", vec![])["data"]["body"], "/wA=");
        let text = vec![("content-type".to_owned(), Some("text/plain".to_owned()))];
        assert_eq!(telemetry("pump", b"12", text)["data"]["body"], "MTI=");
        assert_eq!(telemetry("pump", b"12", vec![])["data"]["body"], 12);
    }

    #[test]
    fn a_body_that_parsers_refuse_comes_as_base64() {
        let body = |levels| format!("{}\"]]\"{}", "[".repeat(levels), "]".repeat(levels));
        let sent =
            |levels| telemetry("pump", body(levels).as_bytes(), vec![])["data"]["body"].take();
        assert!(sent(DEPTH_MAX).is_array());
        assert!(sent(DEPTH_MAX + 1).is_string());
    }

    #[test]
    fn a_connection_is_told_as_event_grid_tells_it() {
        let connected = Event::Connected { epoch: SessionEpoch::new(1), node: None };
        let message = change::Message(record::encode(&connected));
        let event = sent("pump", Source::Connections, message);
        assert_eq!(event["type"], "Microsoft.Devices.DeviceConnected");
        assert_eq!(event["data"]["hubName"], "hub.example");
        assert_eq!(event["data"]["deviceId"], "pump");
        let info = &event["data"]["deviceConnectionStateEventInfo"]["sequenceNumber"];
        assert_eq!(info.as_str().map(str::len), Some(64));
    }
}
