//! Tests the mapping of every method against its schema, and the refusals of wrong requests.

use std::collections::{BTreeSet, HashMap};

use drover_proto::admin;
use prost::Message as _;
use prost_reflect::{DynamicMessage, Kind, MapKey, Value};
use serde_json::{Value as Json, json};

use super::schema::{Count, Field, Integer, Shape, Type};
use super::{method, methods, openapi, read, write};

const DOCUMENT: &str = r#"{"a":[1.50,null,{}],"b":9007199254740993}"#;

/// Sets every field, and the member of each oneof that `variant` selects. Odd variants have the lower extremes.
fn generated(shape: &Shape, variant: usize) -> DynamicMessage {
    let mut message = DynamicMessage::new(shape.descriptor.clone());
    for field in &shape.fields {
        if let Some(oneof) = field.descriptor.containing_oneof() {
            let chosen = oneof.fields().nth(variant % oneof.fields().len()).unwrap();
            if chosen != field.descriptor {
                continue;
            }
        }
        let value = match field.count {
            Count::One | Count::Optional => value(field, variant),
            Count::List => Value::List(vec![value(field, variant), value(field, variant + 1)]),
            Count::Map(pair) if field.descriptor.is_map() => {
                let key = MapKey::String("a\"".to_owned());
                Value::Map(HashMap::from([(key, value(pair.pair().1, variant))]))
            }
            Count::Map(_) => Value::List(vec![value(field, variant)]),
        };
        message.set_field(&field.descriptor, value);
    }
    message
}

fn value(field: &Field, variant: usize) -> Value {
    let side = variant % 2;
    match (&field.kind, field.descriptor.kind()) {
        (Type::Document, _) => Value::String(DOCUMENT.to_owned()),
        (Type::Message(shape), _) => Value::Message(generated(shape.get(), variant)),
        (_, Kind::Message(time)) => {
            let mut time = DynamicMessage::new(time);
            time.set_field_by_name("seconds", Value::I64(1_700_000_000));
            time.set_field_by_name("nanos", Value::I32([0, 500_000_001][side]));
            Value::Message(time)
        }
        (_, Kind::Enum(values)) => {
            let chosen = values.values().nth(variant % values.values().len()).unwrap();
            Value::EnumNumber(chosen.number())
        }
        (_, Kind::Bool) => Value::Bool(true),
        (_, Kind::String) => Value::String(["a\"\n\\ü,", ""][side].to_owned()),
        (_, Kind::Bytes) => Value::Bytes([&b"text"[..], &b"\xff\0"[..]][side].into()),
        (_, Kind::Double) => Value::F64([f64::MAX, -0.1][side]),
        (_, Kind::Uint32) => Value::U32([u32::MAX, 0][side]),
        (_, Kind::Uint64) => Value::U64([u64::MAX, 0][side]),
        (_, Kind::Int32 | Kind::Sint32) => Value::I32([i32::MAX, i32::MIN][side]),
        (_, Kind::Int64 | Kind::Sint64) => Value::I64([i64::MAX, i64::MIN][side]),
        (_, other) => panic!("no value for {other:?}"),
    }
}

/// Checks the keywords that the document uses. An object may have only the members that its schema lists.
fn fits(value: &Json, schema: &Json, api: &Json) -> bool {
    if let Some(link) = schema["$ref"].as_str() {
        return fits(value, api.pointer(&link[1..]).expect(link), api);
    }
    if let Some(choices) = schema["anyOf"].as_array() {
        return choices.iter().any(|choice| fits(value, choice, api));
    }
    let types = &schema["type"];
    let may_be = |name: &str| types == name || types[0] == name || types[1] == name;
    match value {
        _ if types.is_null() => true,
        Json::Null => may_be("null"),
        Json::Bool(_) => may_be("boolean"),
        Json::Number(number) => may_be(if number.is_f64() { "number" } else { "integer" }),
        Json::String(_) => {
            may_be("string") && schema["enum"].as_array().is_none_or(|all| all.contains(value))
        }
        Json::Array(items) => {
            may_be("array") && items.iter().all(|item| fits(item, &schema["items"], api))
        }
        Json::Object(members) => {
            let member_fits = |(name, member): (&String, &Json)| {
                let others = schema.get("additionalProperties").filter(|it| **it != false);
                schema["properties"].get(name).or(others).is_some_and(|it| fits(member, it, api))
            };
            let mut required = schema["required"].as_array().into_iter().flatten();
            may_be("object")
                && members.iter().all(member_fits)
                && required.all(|name| members.contains_key(name.as_str().unwrap()))
        }
    }
}

fn written(shape: &Shape, encoded: &[u8]) -> String {
    let mut text = Vec::new();
    write::object(shape, encoded, &mut text);
    String::from_utf8(text).unwrap()
}

fn response(name: &str, encoded: &[u8]) -> String {
    written(method(name).unwrap().output.get(), encoded)
}

fn refusal(name: &str, body: &str) -> String {
    let mistake = method(name).unwrap().read_body(body.as_bytes()).expect_err(body);
    format!("{}: {}", mistake.field, mistake.problem)
}

#[test]
fn every_message_survives_the_round_trip_and_fits_its_schema() {
    let api: Json = serde_json::from_str(openapi()).unwrap();
    for method in methods() {
        let post = &api["paths"][format!("/api/v1/{}", method.name)]["post"];
        let request = &post["requestBody"]["content"]["application/json"]["schema"];
        let content = &post["responses"]["200"]["content"];
        let line = content["application/x-ndjson"]["schema"]["$ref"].as_str();
        let response = line.map_or(&content["application/json"]["schema"], |line| {
            &api.pointer(&line[1..]).unwrap()["properties"]["result"]
        });
        for (shape, schema) in [(method.input.get(), request), (method.output.get(), response)] {
            assert!(schema["$ref"].is_string(), "{}", method.name);
            let full = (0..8).map(|variant| generated(shape, variant).encode_to_vec());
            for encoded in full.chain([Vec::new()]) {
                let text = written(shape, &encoded);
                let parsed: Json = serde_json::from_str(&text).expect(&text);
                assert!(fits(&parsed, schema, &api), "{}: {text}", method.name);
                let back = read::message(shape, &text).expect(&text);
                let back = DynamicMessage::decode(shape.descriptor.clone(), back.as_slice());
                assert_eq!(back.unwrap().encode_to_vec(), encoded, "{}: {text}", method.name);
            }
        }
    }
}

#[test]
fn every_operation_has_an_id_of_its_own_and_a_description() {
    let api: Json = serde_json::from_str(openapi()).unwrap();
    let mut ids = BTreeSet::new();
    for path in api["paths"].as_object().unwrap().values() {
        for operation in path.as_object().unwrap().values() {
            let id = operation["operationId"].as_str().unwrap();
            assert!(ids.insert(id), "two services have a method {id}");
            let about = operation["description"].as_str().unwrap();
            assert!(!about.starts_with("It needs"), "{id} has no comment");
        }
    }
    let schemas = &api["components"]["schemas"];
    assert!(schemas["Problem"]["properties"]["detail"].is_object());
    assert_eq!(schemas["ListDevicesResponse"]["required"], json!(["devices", "nextPageToken"]));
    assert!(schemas["Policy"]["required"].is_null(), "requests have it, too");
}

#[test]
fn streams_of_clients_backups_and_the_methods_of_nodes_are_left_out() {
    for name in ["Commands/SendCommands", "Backups/CopyFile", "Cluster/Initialize", "Members/Join"]
    {
        assert!(method(name).is_none(), "{name}");
    }
    for (name, is_read) in
        [("Twins/GetTwin", true), ("Twins/PatchTwin", false), ("SignIn/CheckApproval", false)]
    {
        assert_eq!(method(name).unwrap().is_read, is_read, "{name}");
    }
}

#[test]
fn a_wrong_member_is_refused_with_its_path_and_advice() {
    let (patch, send) = ("Twins/PatchTwin", "Commands/SendCommand");
    for (name, body, expected) in [
        (patch, r#"{"ifMach":"7"}"#, "ifMach: there is no such field: did you mean ifMatch?"),
        (patch, r#"{"if_match":"7"}"#, "if_match: there is no such field: did you mean ifMatch?"),
        ("Sql/QuerySql", r#"{"sql":""}"#, "sql: there is no such field: the fields are "),
        (patch, r#"{"ifMatch":"7","ifMatch":""}"#, "ifMatch: it is given twice"),
        (patch, r#"{"ifMatch":null}"#, "ifMatch: give a string, or leave it out"),
        (patch, r#"{"ifDesiredVersion":-1}"#, "ifDesiredVersion: give an integer from 0 to"),
        (patch, "[]", ": give an object"),
        (patch, "{} x", ": it cannot be read as JSON"),
        (send, r#"{"body":"AA==","bodyText":"a"}"#, "bodyText: give either this or body"),
        (send, r#"{"body":"on"}"#, "body: give a string in base64"),
        (send, r#"{"acknowledgement":"all"}"#, "acknowledgement: give one of: unspecified, none"),
        (send, r#"{"timeToLive":"1h"}"#, "timeToLive: give seconds"),
        ("Alarms/HandleAlarm", r#"{"clear":true,"comment":""}"#, "comment: give either this or"),
        ("Devices/BulkCreateDevices", r#"{"devices":[{},{"id":1}]}"#, "devices[1].id: give a"),
    ] {
        let refusal = refusal(name, body);
        assert!(refusal.starts_with(expected), "{body}: {refusal}");
    }
}

#[test]
fn false_selects_no_member_of_a_oneof() {
    let encoded = method("Alarms/HandleAlarm").unwrap().read_body(br#"{"clear":false}"#);
    assert_eq!(encoded, Ok(Vec::new()));
}

#[test]
fn a_patch_keeps_its_digits_and_its_nulls_and_an_empty_one_is_not_absent() {
    let sections = |body: &str| {
        let encoded = method("Twins/PatchTwin").unwrap().read_body(body.as_bytes()).unwrap();
        let request = admin::UpdateTwinRequest::decode(encoded.as_slice()).unwrap();
        [request.tags, request.desired]
    };
    assert_eq!(sections(r#"{"desired": {}}"#), ["", "{}"]);
    assert_eq!(sections(&format!(r#"{{"tags": {DOCUMENT}}}"#)), [DOCUMENT, ""]);
}

#[test]
fn deep_and_fat_requests_are_refused_before_they_are_parsed() {
    let nested = |depth| format!(r#"{{"tags":{}{}}}"#, "[".repeat(depth), "]".repeat(depth));
    let patch = method("Twins/PatchTwin").unwrap();
    assert!(patch.read_body(nested(99).as_bytes()).is_ok());
    assert!(refusal(&patch.name, &nested(100)).contains("deeper than 100"));
    let quoted = json!({ "deviceId": format!("\"{}", "[".repeat(200)) });
    assert!(patch.read_body(quoted.to_string().as_bytes()).is_ok());
    let fat = format!(r#"{{"devices":[{}{{}}]}}"#, "{},".repeat(300_000));
    assert!(refusal("Devices/BulkCreateDevices", &fat).contains("send it in parts"));
}

#[test]
fn a_query_gives_the_same_request_as_a_body() {
    let stream = method("Messages/ReadStream").unwrap();
    let decoded = |encoded: Vec<u8>| admin::ReadStreamRequest::decode(encoded.as_slice()).unwrap();
    let query = "shard=3&follow=true&sources=a%23&sources=7&time=2026-01-01T01:00:00%2B01:00";
    let body = br#"{"shard":3,"follow":true,"sources":["a#","7"],"time":"2026-01-01T00:00:00Z"}"#;
    assert_eq!(stream.read_query(query).map(decoded), stream.read_body(body).map(decoded));
    assert!(stream.read_query(query).is_ok());
    for query in ["shard=1&shard=2", "shard=x", "shard=", "follow=1", "access_token=x"] {
        assert!(stream.read_query(query).is_err(), "{query}");
    }
}

#[test]
fn a_response_has_its_zeros_and_stays_on_one_line() {
    let answer = |payload: &str| {
        let answer = admin::InvokeMethodResponse { status: 0, payload: payload.to_owned() };
        response("Methods/InvokeMethod", &answer.encode_to_vec())
    };
    assert_eq!(answer(""), r#"{"status":0}"#);
    assert_eq!(answer("[1.50,\r\n2]"), r#"{"status":0,"payload":[1.50,  2]}"#);
    assert_eq!(answer("1,\"x\":2"), r#"{"status":0,"payload":"1,\"x\":2"}"#);
    let latitudes = vec![f64::NAN, f64::INFINITY, 1.5];
    let track = admin::GetTrackResponse { latitudes, ..Default::default() };
    assert_eq!(
        response("Positions/GetTrack", &track.encode_to_vec()),
        r#"{"latitudes":[null,null,1.5],"longitudes":[],"timesMs":[]}"#
    );
}

#[test]
fn the_parts_of_a_finite_stream_are_merged() {
    let part = |row: &str| {
        admin::QuerySqlResponse { rows: vec![row.to_owned()], ..Default::default() }.encode_to_vec()
    };
    let merged = response("Sql/QuerySql", &[part("[1]"), part("[2]")].concat());
    assert_eq!(merged, r#"{"columns":[],"rows":[[1],[2]]}"#);
}

#[test]
fn an_integer_that_is_marked_as_a_string_is_one_in_both_directions() {
    let request = method("Past/TraceMessage").unwrap().input.get();
    let offset = Field {
        name: "offset".to_owned(),
        text_name: None,
        number: 2,
        kind: Type::Integer(Integer { range: 0..=1 << 60, is_zigzag: false, is_quoted: true }),
        count: Count::One,
        choice: None,
        descriptor: request.fields[1].descriptor.clone(),
    };
    let shape = Shape { fields: vec![offset], descriptor: request.descriptor.clone() };
    let text = r#"{"offset":"9007199254740993"}"#;
    assert_eq!(written(&shape, &read::message(&shape, text).unwrap()), text);
    assert!(read::message(&shape, r#"{"offset":1}"#).is_err());
}

#[test]
fn the_path_of_an_error_gets_the_names_of_json_outside_documents() {
    let create = method("Devices/BulkCreateDevices").unwrap();
    assert_eq!(create.json_path("devices[2].status_reason"), "devices[2].statusReason");
    assert_eq!(create.json_path("devices.tags.status_reason"), "devices.tags.status_reason");
}
