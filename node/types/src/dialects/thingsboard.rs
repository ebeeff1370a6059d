//! The device and gateway APIs of ThingsBoard. Client attributes are reported properties, and shared ones are desired.
//!
//! The rows of the type handle a device's own telemetry, attributes and RPC. This file has requests, and all that concerns children.

use bytes::Bytes;
use drover_cluster::wire::mentions::{CONNECTOR, is_log};
use drover_core::device::Channel;
use drover_core::document::Value;
use drover_core::ids::LogTime;
use drover_core::json::{parse_value, render_value};
use drover_core::twin::{Section, Twin};
use serde_json::json;

use super::dialect::{Change, Completion, Dialect, Heard, Order, Outgoing, Part, Response};
use super::values::{self, Json, Members};
use crate::up::Reply;

const TELEMETRY: &str = "v1/devices/me/telemetry";
const ATTRIBUTES: &str = "v1/devices/me/attributes";
const ATTRIBUTES_REQUEST: &str = "v1/devices/me/attributes/request/";
const RPC_REQUEST: &str = "v1/devices/me/rpc/request/";
const CHILD_ATTRIBUTES: &str = "v1/gateway/attributes";
const CHILD_RPC: &str = "v1/gateway/rpc";
/// The gateway wraps a result in objects, and in strings of JSON.
const WRAPPERS_MAX: usize = 5;
/// Longer strings are not searched for an error, because no lease counts their JSON.
const WRAPPED_BYTES_MAX: usize = 4096;
/// How the errors begin that connectors send as plain results. The first three are Python's own forms.
const FAILURES: [&str; 27] = [
    "[Errno ",
    "{'error':",
    "{'response': {'error':",
    "<ConversionError",
    "<CouldNotParse",
    "[org.bluez.Error",
    "Cannot connect to ",
    "Converted data is empty",
    "Could not ",
    "Device with address ",
    "Device with name ",
    "Error during ",
    "Error processing ",
    "Failed to ",
    "Invalid priority value",
    "METHOD NOT FOUND",
    "Method name not found",
    "Neither of configured ",
    "No 'params' found",
    "Not connected",
    "Not enough ",
    "Param \"port\"",
    "RPC params are empty",
    "Service Discovery has not",
    "The arguments must ",
    "Unsupported function code",
    "You must either define ",
];
/// Parts of other such errors.
const FAILURE_PARTS: [&str; 5] = [
    " arguments, but got ",
    " cannot be None",
    " object has no attribute ",
    " was not found!",
    "ConnectionPool(host=",
];
/// Plain results that show a success, in any case.
const SUCCESSES: [&str; 4] = ["done", "ok", "success", "true"];

pub(super) struct Thingsboard;

impl Dialect for Thingsboard {
    fn hear(&mut self, topic: &str, payload: &Bytes, _: LogTime) -> Result<Option<Heard>, String> {
        if let Some(verb) = topic.strip_prefix("v1/gateway/") {
            return Ok(Some(Heard::of(children(verb, values::parse(payload)?)?)));
        }
        if let Some(id) = topic.strip_prefix(RPC_REQUEST) {
            let topic = format!("v1/devices/me/rpc/response/{id}");
            return Ok(Some(Heard::answered(Outgoing::json(topic, &rpc(payload)?))));
        }
        if let Some(part) = without_children(topic, payload) {
            return Ok(Some(Heard::of([part])));
        }
        let asks = topic.starts_with(ATTRIBUTES_REQUEST);
        Ok(asks.then(|| Heard::of([Part { asks, ..Part::default() }])))
    }

    fn topics(&self, child: Option<&str>, channel: Channel) -> Vec<String> {
        match (child, channel == Channel::DesiredPatches) {
            (None, true) => vec![ATTRIBUTES.to_owned()],
            (None, false) => Vec::new(),
            (Some(_), true) => vec![CHILD_ATTRIBUTES.to_owned()],
            (Some(_), false) => vec![CHILD_RPC.to_owned()],
        }
    }

    fn command(&self, order: &Order<'_>) -> Result<Outgoing, String> {
        let child = order.child.ok_or("the type has no row for this command")?;
        let mut members = order.members()?.into_iter();
        let (Some((method, params)), None) = (members.next(), members.next()) else {
            return Err("call one method at a time: send {\"METHOD\": PARAMS}".to_owned());
        };
        let data = json!({"id": order.id, "method": method, "params": params});
        let outgoing = Outgoing::json(CHILD_RPC, &json!({"device": child, "data": data}));
        Ok(Outgoing { completion: Completion::Reply, ..outgoing })
    }

    fn failure(&self, reply: &Reply) -> Option<String> {
        shows_success(&reply.value, WRAPPERS_MAX).err()
    }

    fn is_ambiguous(&self, reply: &Reply) -> bool {
        shows_success(&reply.value, WRAPPERS_MAX) == Ok(false)
    }

    fn desired(&mut self, change: &Change<'_>) -> Vec<Outgoing> {
        // An attribute is always sent whole.
        let mut set = values::members(&change.twin.desired.properties);
        set.retain(|key, _| change.changed.contains_key(key));
        let deleted: Vec<_> = change.changed.keys().filter(|key| !set.contains_key(*key)).collect();
        let deleted = (!deleted.is_empty()).then(|| json!({ "deleted": deleted }));
        let set = (!set.is_empty()).then_some(Json::Object(set));
        let outgoing = |data| match change.child {
            None => Outgoing::json(ATTRIBUTES, &data),
            Some(child) => {
                Outgoing::json(CHILD_ATTRIBUTES, &json!({"device": child, "data": data}))
            }
        };
        set.into_iter().chain(deleted).map(outgoing).collect()
    }

    fn answer(&mut self, topic: &str, payload: &[u8], twin: &Twin, _: LogTime) -> Response {
        let request = Json::Object(values::parse(payload).unwrap_or_default());
        Response::Send(vec![match topic.strip_prefix(ATTRIBUTES_REQUEST) {
            Some(id) => Outgoing::json(format!("{ATTRIBUTES}/response/{id}"), &own(&request, twin)),
            None => Outgoing::json("v1/gateway/attributes/response", &of_child(&request, twin)),
        }])
    }
}

/// The gateway's log lines and the configurations of its connectors have data of children. They stay in the stored message, where
/// an erasure finds them, and become neither readings nor properties. `None`: the message has neither.
fn without_children(topic: &str, payload: &[u8]) -> Option<Part> {
    let has = |word: &str| str::from_utf8(payload).is_ok_and(|text| text.contains(word));
    let (mut part, mut is_changed) = (Part::default(), false);
    if topic == TELEMETRY && has("LOGS") {
        let mut body: Json = drover_core::json::from_slice(payload).ok()?;
        part.readings = drop_logs(&mut body, &mut is_changed).then_some(body);
        part.is_split = true;
    } else if topic == ATTRIBUTES && has(CONNECTOR) {
        let mut body = values::parse(payload).ok()?;
        for connector in body.values_mut().filter_map(Json::as_object_mut) {
            is_changed |= connector.remove(CONNECTOR).is_some();
        }
        part.reported = Some(body);
    }
    is_changed.then_some(part)
}

/// Returns whether more than a timestamp is left.
fn drop_logs(json: &mut Json, is_changed: &mut bool) -> bool {
    if let Some(items) = json.as_array_mut() {
        items.retain_mut(|item| drop_logs(item, is_changed));
        return !items.is_empty();
    }
    let Some(members) = json.as_object_mut() else { return true };
    members.retain(|key, it| {
        let is_line = is_log(key) && it.is_string();
        *is_changed |= is_line;
        !is_line && (key != "values" || drop_logs(it, is_changed))
    });
    members.keys().any(|key| key != "ts")
}

/// Answers a call that the device makes. Without its limits, the gateway sends no data of its children.
fn rpc(payload: &[u8]) -> Result<Json, String> {
    if values::parse(payload)?.get("method").is_none_or(|method| method != "getSessionLimits") {
        return Ok(json!({"error": "the hub has no such method"}));
    }
    Ok(json!({
        "maxPayloadSize": 262_144, "maxInflightMessages": 128, "rateLimits": {}, "gatewayRateLimits": {},
    }))
}

fn children(verb: &str, body: Members) -> Result<Vec<Part>, String> {
    let text = |key: &str| body.get(key).and_then(Json::as_str);
    let named = || text("device").map(Part::of).ok_or("the message names no device");
    Ok(match verb {
        "connect" => vec![Part { profile: text("type").map(str::to_owned), ..named()? }],
        "disconnect" => vec![Part { is_offline: true, ..named()? }],
        "attributes/request" => vec![Part { asks: true, ..named()? }],
        "rpc" => vec![Part { reply: reply(&body), ..named()? }],
        "telemetry" => {
            let part = |(child, it): (String, _)| Part { readings: Some(it), ..Part::of(&child) };
            body.into_iter().map(part).collect()
        }
        "attributes" => {
            let part = |(child, mut it): (String, Json)| Part {
                reported: it.as_object_mut().map(std::mem::take),
                ..Part::of(&child)
            };
            body.into_iter().map(part).collect()
        }
        _ => Vec::new(),
    })
}

fn reply(body: &Members) -> Option<Reply> {
    let id = body.get("id").map(text)?;
    let data = body.get("data").cloned().unwrap_or_default();
    // The gateway sends its errors as JSON in a string.
    let inner = data.as_str().and_then(|it| values::embedded(it.as_bytes()));
    let data = inner.unwrap_or(data);
    Some(Reply { id: Some(id), value: values::value(data), error: None })
}

/// Reads a result, or returns its error. Each connector of the gateway has its own forms.
///
/// An unknown text shows nothing: BLE sends any exception as text, KNX sends `None` even without a bus, and REST sends any body.
fn shows_success(result: &Value, wrappers: usize) -> Result<bool, String> {
    let Some(wrappers) = wrappers.checked_sub(1) else { return Ok(false) };
    if let Some(text) = result.as_text() {
        if FAILURES.iter().any(|start| text.starts_with(*start))
            || FAILURE_PARTS.iter().any(|part| text.contains(*part))
        {
            return Err(text.to_owned());
        }
        if text.len() <= WRAPPED_BYTES_MAX
            && let Ok(inner) = parse_value(text.as_bytes())
        {
            return shows_success(&inner, wrappers);
        }
        let is_known = SUCCESSES.iter().any(|word| text.eq_ignore_ascii_case(word));
        return Ok(is_known || text.starts_with("{'value':"));
    }
    let Value::Object(members) = result else { return Ok(*result != Value::Null) };
    let shown = |it: &Value| it.as_text().map_or_else(|| render_value(it), str::to_owned);
    let member = |key: &str| members.get(key).map(shown);
    let error = member("error").filter(|it| !["", "0", "false", "null"].contains(&it.as_str()));
    let has_bad_code = matches!(members.get("code"), Some(Value::Integer(400..=599)))
        && members.values().any(|it| it.as_text().is_some());
    if error.is_some() || has_bad_code || member("success").as_deref() == Some("false") {
        return Err(error.unwrap_or_else(|| render_value(result)));
    }
    // The only member can have the name of the method.
    let only = members.values().next().filter(|it| members.len() == 1 && it.as_text().is_some());
    let inner = members.get("result").or_else(|| members.get("response")).or(only);
    inner.map_or(Ok(true), |inner| shows_success(inner, wrappers))
}

fn text(json: &Json) -> String {
    json.as_str().map_or_else(|| json.to_string(), str::to_owned)
}

/// A request without keys gets all attributes.
fn own(request: &Json, twin: &Twin) -> Json {
    let [client, shared] = ["clientKeys", "sharedKeys"].map(|key| request[key].as_str());
    let wants_all = client.is_none() && shared.is_none();
    let part = |section, keys: Option<&str>| {
        let keys = keys.unwrap_or_default().split(',');
        if wants_all { attributes(section, []) } else { attributes(section, keys) }
    };
    json!({"client": part(&twin.reported, client), "shared": part(&twin.desired, shared)})
}

/// ThingsBoard answers a request for one key with `value`, and others with `values`.
fn of_child(request: &Json, twin: &Twin) -> Json {
    let section = if request["client"] == true { &twin.reported } else { &twin.desired };
    let keys = request["keys"].as_array().into_iter().flatten().chain([&request["key"]]);
    let keys: Vec<_> = keys.filter_map(Json::as_str).collect();
    let found = attributes(section, keys.iter().copied());
    let value = found.values().next().filter(|_| keys.len() == 1).cloned().unwrap_or_default();
    let (id, device) = (request["id"].clone(), request["device"].clone());
    values::given([("id", id), ("device", device), ("value", value), ("values", found.into())])
        .into()
}

/// The attributes with these keys, or all if there are no keys.
fn attributes<'a>(section: &Section, keys: impl IntoIterator<Item = &'a str>) -> Members {
    let (mut all, mut keys) = (values::members(&section.properties), keys.into_iter().peekable());
    if keys.peek().is_none() {
        return all;
    }
    keys.filter_map(|key| all.remove_entry(key)).collect()
}
