//! Converts between the JSON that dialects read and write, and the values of twins and commands.

use drover_core::decimal::Decimal;
use drover_core::document::{Object, Value};
pub(crate) use serde_json::Value as Json;

use crate::keys;

pub(crate) type Members = serde_json::Map<String, Json>;

/// Reads a payload that must be a JSON object. An empty payload has no members.
pub(crate) fn parse(payload: &[u8]) -> Result<Members, String> {
    if payload.is_empty() {
        return Ok(Members::new());
    }
    drover_core::json::from_slice(payload).map_err(|wrong| {
        // Only the refusals of the budget have no position. The error of a wrong type would quote the whole payload.
        if wrong.line() == 0 {
            return wrong.to_string();
        }
        format!("the payload is not a JSON object: see column {}", wrong.column())
    })
}

/// Reads an object that a string of a payload contains. The payload's lease does not count it, so its budget is small.
pub(crate) fn embedded(text: &[u8]) -> Option<Json> {
    const BUDGET: usize = 1 << 20;
    drover_core::json::from_slice_within(text, BUDGET).ok().filter(Json::is_object)
}

/// A patch for a twin, with the characters escaped that its keys forbid.
pub(crate) fn patch(members: Members) -> Object {
    let escaped = |(key, json): (String, Json)| (keys::twin_key(&key), keys::escaped(value(json)));
    members.into_iter().map(escaped).collect()
}

/// Properties of a twin, with the keys that the device knows.
pub(crate) fn members(properties: &Object) -> Members {
    let restored =
        |(key, value): (&String, &Value)| (keys::level(key), json(keys::restored(value.clone())));
    properties.iter().map(restored).collect()
}

pub(crate) fn value(json: Json) -> Value {
    match json {
        Json::Null => Value::Null,
        Json::Bool(flag) => Value::Bool(flag),
        Json::Number(number) => match number.as_i64() {
            Some(integer) => Value::Integer(integer),
            None => Decimal::new(&number.to_string()).map_or(Value::Null, Value::Decimal),
        },
        Json::String(text) => Value::Text(text),
        Json::Array(items) => Value::Array(items.into_iter().map(value).collect()),
        Json::Object(members) => {
            Value::Object(members.into_iter().map(|(key, json)| (key, value(json))).collect())
        }
    }
}

pub(crate) fn json(value: Value) -> Json {
    match value {
        Value::Null => Json::Null,
        Value::Bool(flag) => flag.into(),
        Value::Integer(integer) => integer.into(),
        Value::Decimal(number) => {
            number.as_str().parse::<serde_json::Number>().map_or(Json::Null, Json::Number)
        }
        Value::Text(text) => text.into(),
        Value::Array(items) => items.into_iter().map(json).collect(),
        Value::Object(members) => members.into_iter().map(|(key, it)| (key, json(it))).collect(),
    }
}

/// The desired leaves that differ from the reported ones. Arrays count as leaves.
pub(crate) fn delta(desired: &Object, reported: &Object) -> Object {
    let differing = |(key, wanted): (&String, &Value)| match (wanted, reported.get(key)) {
        (Value::Object(wanted), Some(Value::Object(actual))) => {
            let inner = delta(wanted, actual);
            (!inner.is_empty()).then(|| (key.clone(), Value::Object(inner)))
        }
        (_, actual) => (actual != Some(wanted)).then(|| (key.clone(), wanted.clone())),
    };
    desired.iter().filter_map(differing).collect()
}

/// The members that are not `null`.
pub(crate) fn given<const N: usize>(members: [(&str, Json); N]) -> Members {
    let members = members.into_iter().filter(|(_, json)| !json.is_null());
    members.map(|(key, json)| (key.to_owned(), json)).collect()
}
