//! Protocol Buffers, by a schema. Fields have their declared names, proto3's zeros are kept, and 64-bit integers are numbers.

use std::collections::{BTreeMap, HashMap};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use drover_core::document::Value as Json;
use drover_proto::budget::{self, Layout};
use prost::Message as _;
use prost_reflect::{
    DynamicMessage, FieldDescriptor, Kind, MapKey, MessageDescriptor, ReflectMessage as _, Value,
};

use super::output::Output;
use super::text;

pub(super) fn decode(schema: &MessageDescriptor, payload: &[u8]) -> Result<Vec<u8>, String> {
    budget::check(schema, Layout::Dynamic, payload)?;
    let decoded = DynamicMessage::decode(schema.clone(), payload).map_err(|it| it.to_string())?;
    let mut out = Output::for_payload(payload);
    write_message(&decoded, &mut out, 0)?;
    Ok(out.finish())
}

fn write_message(message: &DynamicMessage, out: &mut Output, depth: usize) -> Result<(), String> {
    out.mark(b'{');
    for field in message.descriptor().fields() {
        // A temperature of 0 is not sent, and is a reading all the same.
        let has_zero = !field.supports_presence() && !field.is_list() && !field.is_map();
        if has_zero || message.has_field(&field) {
            out.scalar(field.name());
            out.mark(b':');
            write(&message.get_field(&field), &field.kind(), out, depth + 1)?;
            out.mark(b',');
        }
    }
    out.close(b'}');
    Ok(())
}

fn write(value: &Value, kind: &Kind, out: &mut Output, depth: usize) -> Result<(), String> {
    out.check(depth)?;
    match value {
        Value::Bool(flag) => out.scalar(flag),
        Value::I32(number) => out.scalar(number),
        Value::I64(number) => out.scalar(number),
        Value::U32(number) => out.scalar(number),
        Value::U64(number) => out.scalar(number),
        Value::F32(number) => out.scalar(number),
        Value::F64(number) => out.scalar(number),
        Value::String(text) => out.scalar(text),
        Value::Bytes(bytes) => out.bytes(bytes),
        Value::EnumNumber(number) => match kind.as_enum().and_then(|it| it.get_value(*number)) {
            Some(known) => out.scalar(known.name()),
            None => out.scalar(number),
        },
        Value::Message(message) => write_message(message, out, depth)?,
        Value::List(items) => {
            out.mark(b'[');
            for item in items {
                write(item, kind, out, depth + 1)?;
                out.mark(b',');
            }
            out.close(b']');
        }
        Value::Map(entries) => {
            let entry = kind.as_message().ok_or("a map has no entries")?;
            let sorted: BTreeMap<_, _> = entries.iter().map(|(it, v)| (key(it), v)).collect();
            out.mark(b'{');
            for (key, value) in sorted {
                out.scalar(&key);
                out.mark(b':');
                write(value, &entry.map_entry_value_field().kind(), out, depth + 1)?;
                out.mark(b',');
            }
            out.close(b'}');
        }
    }
    Ok(())
}

fn key(key: &MapKey) -> String {
    match key {
        MapKey::Bool(flag) => flag.to_string(),
        MapKey::I32(number) => number.to_string(),
        MapKey::I64(number) => number.to_string(),
        MapKey::U32(number) => number.to_string(),
        MapKey::U64(number) => number.to_string(),
        MapKey::String(text) => text.clone(),
    }
}

pub(super) fn encode(schema: &MessageDescriptor, value: &Json) -> Result<Vec<u8>, String> {
    Ok(message(schema, value)?.encode_to_vec())
}

fn message(schema: &MessageDescriptor, value: &Json) -> Result<DynamicMessage, String> {
    let mut message = DynamicMessage::new(schema.clone());
    let Json::Object(members) = value else {
        let problem = format!("use an object for {}", schema.name());
        return if *value == Json::Null { Ok(message) } else { Err(problem) };
    };
    for (name, member) in members.iter().filter(|(_, member)| **member != Json::Null) {
        let unknown = || format!("{} has no field {name}", schema.name());
        let known = schema.get_field_by_name(name).ok_or_else(unknown)?;
        let value = field(&known, member).map_err(|problem| format!("{name}: {problem}"))?;
        message.try_set_field(&known, value).map_err(|error| error.to_string())?;
    }
    Ok(message)
}

fn field(field: &FieldDescriptor, value: &Json) -> Result<Value, String> {
    match (value, &field.kind()) {
        (Json::Object(members), Kind::Message(entry)) if field.is_map() => {
            let (keys, values) = (entry.map_entry_key_field(), entry.map_entry_value_field());
            let pair = |(key, value): (&String, &Json)| -> Result<_, String> {
                let key = single(&keys.kind(), &Json::Text(key.clone()))?.into_map_key();
                Ok((key.ok_or("it is no key")?, single(&values.kind(), value)?))
            };
            members.iter().map(pair).collect::<Result<HashMap<_, _>, _>>().map(Value::Map)
        }
        (Json::Array(items), kind) if field.is_list() => {
            items.iter().map(|item| single(kind, item)).collect::<Result<_, _>>().map(Value::List)
        }
        _ if field.is_map() => Err("use an object".to_owned()),
        _ if field.is_list() => Err("use a list".to_owned()),
        (_, kind) => single(kind, value),
    }
}

/// A number may be given as text, as in protobuf's own JSON.
fn single(kind: &Kind, value: &Json) -> Result<Value, String> {
    let text = || if let Json::Bool(flag) = value { flag.to_string() } else { text::encode(value) };
    let converted = match kind {
        Kind::Message(schema) => Some(Value::Message(message(schema, value)?)),
        Kind::Double => text().parse().ok().map(Value::F64),
        Kind::Float => text().parse().ok().map(Value::F32),
        Kind::Int32 | Kind::Sint32 | Kind::Sfixed32 => text().parse().ok().map(Value::I32),
        Kind::Int64 | Kind::Sint64 | Kind::Sfixed64 => text().parse().ok().map(Value::I64),
        Kind::Uint32 | Kind::Fixed32 => text().parse().ok().map(Value::U32),
        Kind::Uint64 | Kind::Fixed64 => text().parse().ok().map(Value::U64),
        Kind::Bool => text().parse().ok().map(Value::Bool),
        Kind::String => Some(Value::String(text())),
        Kind::Bytes => STANDARD.decode(text()).ok().map(|bytes| Value::Bytes(bytes.into())),
        Kind::Enum(values) => {
            let named = values.get_value_by_name(&text()).map(|known| known.number());
            named.or_else(|| text().parse().ok()).map(Value::EnumNumber)
        }
    };
    converted.ok_or_else(|| format!("{} does not fit the type {kind:?}", text()))
}

#[cfg(test)]
mod tests {
    use drover_core::json::parse_value;

    use super::*;
    use crate::codec::{self, Codec};

    const SCHEMA: &str = r#"syntax = "proto3"; package acme;
        message State {
          enum Mode { IDLE = 0; RUN = 1; }
          float room_temp = 1; uint64 count = 2; Mode mode = 3; optional int32 fault = 4;
          repeated sint32 steps = 5; map<string, bool> relays = 6; State next = 7; repeated State all = 8;
        }"#;

    fn schema(source: &str) -> Result<MessageDescriptor, String> {
        let document = [("protobuf".to_owned(), Json::Text(source.to_owned()))].into();
        match Codec::read(&document).map_err(|wrong| wrong.problem)? {
            Codec::Schema(schema) => codec::message(&schema, Some("acme.State")),
            Codec::Script(_) => panic!("it is a schema"),
        }
    }

    #[test]
    fn names_stay_zeros_are_kept_and_values_come_back() {
        let state = schema(SCHEMA).expect("it is valid");
        let json = |bytes: &[u8]| String::from_utf8(decode(&state, bytes).expect("valid")).unwrap();
        assert_eq!(json(&[]), r#"{"room_temp":0.0,"count":0,"mode":"IDLE"}"#);
        let text = r#"{"room_temp":21.1,"count":18446744073709551615,"mode":"RUN","fault":0,"steps":[-1,2],"relays":{"a":true}}"#;
        let encode = |text: &str| encode(&state, &parse_value(text.as_bytes()).expect("JSON"));
        assert_eq!(json(&encode(text).expect("it fits")), text);
        assert_eq!(encode(r#"{"count":150}"#), Ok(vec![0x10, 0x96, 0x01]));
        for wrong in [r#"{"count":-1}"#, r#"{"counts":1}"#, r#"{"steps":1}"#, "7"] {
            encode(wrong).expect_err(wrong);
        }
        let error = decode(&state, &[0x42, 0].repeat(20_000)).expect_err("its zeros are large");
        assert!(error.contains("larger than"), "{error}");
        assert!(error.contains(drover_core::json::IN_PARTS), "{error}");
    }

    #[test]
    fn a_schema_reads_no_file_and_is_not_nested_without_end() {
        assert!(schema("message A {\n int32 = 1; }").expect_err("no name").contains(":2:"));
        let import = |name: &str| schema(&format!("{SCHEMA} import \"{name}\";"));
        import("google/protobuf/timestamp.proto").expect("it is well known");
        assert!(import("Cargo.toml").expect_err("it is a file").contains("not found"));
        for level in ["message A {", "message A { //}\n", "message A { /*}*/ reserved '\\'}';"] {
            assert!(schema(&level.repeat(40_000)).expect_err(level).contains("nest"));
        }
        let long = SCHEMA.replace("acme", &["acme"; 60].join(" . "));
        assert!(schema(&long).expect_err("each field would repeat it").contains("256 bytes"));
    }

    #[test]
    fn a_payload_is_counted_before_it_is_decoded() {
        let state = schema(SCHEMA).expect("it is valid");
        // Nested messages, unknown fields and unknown groups.
        for part in [&[0x42, 2, 0x3a, 0][..], &[0x48, 0], &[0x4b, 0x4c]] {
            let error = decode(&state, &part.repeat(200_000 / part.len())).expect_err("too many");
            assert!(error.contains("16 MiB"), "{error}");
        }
        let steps = [0x28, 0].repeat(50_000);
        decode(&state, &steps).expect("a list of numbers is small");
        // The decoder would read the inner message, and only then notice that it is longer than the outer one.
        let overrun = [&[0x3a, 4, 0x3a, 0xa0, 0x8d, 0x06][..], &steps].concat();
        assert_eq!(decode(&state, &overrun), Err("the message is not a valid State".to_owned()));
    }
}
