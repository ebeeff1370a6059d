//! Targets for device types: their documents, and the payloads that their decoders read.

use std::sync::LazyLock;

use drover_core::ids::{DeviceId, LogTime};
use drover_core::json::{is_json, parse_object};
use drover_types::{Catalog, Context, Decoders, Input};
use futures::FutureExt as _;

use super::{Target, split, texts};

pub(super) const TARGETS: &[Target] = &[
    Target { name: "device-types", seeds: || texts(&[TYPE]), run: |_, input| document(input) },
    Target {
        name: "payloads",
        seeds: || PAYLOADS.iter().map(|seed| seed.to_vec()).collect(),
        run: |_, input| payload(input),
    },
];

const SCHEMA: &str = r#"{"protobuf": "syntax='proto3'; message M { sint64 a = 1; repeated M all = 2; map<int32, bytes> m = 3; }"}"#;
const TYPE: &str = r#"{"own": ["a/{device:1}/{device:2}/#"], "common": {"publish": ["a/all/+"]}, "private": ["p"],
    "up": [{"topic": "c", "decode": "cbor"}, {"topic": "s", "decode": "senml", "to": ["readings", "reported"]},
        {"topic": "p", "decode": "protobuf:m"},
        {"topic": "r/{id}", "when": "$body.a > 1", "pick": "b.0", "to": ["reply"], "error": "id = 'x'"},
        {"topic": "t/{name...}/x", "decode": "text", "omit": ["a.b"], "to": ["reported"], "report": ["*.b"]}],
    "down": {"*": {"topic": "a/{device:1}/{device:2}/{name...}", "encode": "protobuf:m", "body": {"a": "{id}", "m": "{value}"}}},
    "examples": [{"command": "n/o", "device": "d:e", "value": {"1": "AA=="}, "topic": "a/d/e/n/o", "hex": "0802 1a05 0801 120100"}]}"#;
/// A topic, a space, and a payload.
const PAYLOADS: &[&[u8]] = &[
    b"c \xbf\x61a\x83\xf9\x3e\x00\x41\x01\x38\x07\x01\xc4\x82\x21\x19\x6a\xb3\xff",
    br#"s [{"bn":"m/","bt":1.7e9,"bv":1,"n":"u","u":"V","v":120.1,"t":-1},{"vb":true}]"#,
    b"s \x81\xa3\x00\x61t\x01\x61C\x02\x15",
    b"p \x08\x03\x12\x02\x08\x01\x1a\x05\x08\x01\x12\x01\x00",
    br#"r/7 {"a":2,"b":[nan]}"#,
    b"t/a/b/x 21.5",
];

fn catalog(document: &[u8]) -> Option<Catalog> {
    static WITH_CODEC: LazyLock<Catalog> = LazyLock::new(|| {
        let schema = parse_object(SCHEMA.as_bytes()).expect("it is JSON");
        Catalog::built_in().with_codec("m", Some(&schema)).expect("it is a schema")
    });
    WITH_CODEC.with_type("fuzzed", Some(&parse_object(document).ok()?)).ok()
}

/// Without JavaScript, no decoder waits.
fn document(input: &[u8]) -> bool {
    let (Some(catalog), decoders) = (catalog(input), Decoders::default()) else { return false };
    let failed = decoders.failed_examples_of_type(&catalog, "fuzzed").now_or_never();
    failed.expect("it does not wait").is_empty()
}

fn payload(input: &[u8]) -> bool {
    static CATALOG: LazyLock<Catalog> = LazyLock::new(|| catalog(TYPE.as_bytes()).expect("a type"));
    let (topic, payload) = split(input, b" ");
    let (Ok(topic), Some(payload)) = (str::from_utf8(topic), payload) else { return false };
    let (kind, device) = (CATALOG.get("fuzzed").expect("it is there"), DeviceId::smallest());
    let context = Context { device: &device, now: LogTime::new(1), variables: None };
    let (payload, decoders) = (payload.to_vec().into(), Decoders::default());
    let up = decoders.interpret(&kind, context, Input { topic, payload: &payload, port: None });
    let up = up.now_or_never().expect("it does not wait");
    assert!(up.meaning.decoded.is_none_or(|json| is_json(&json)));
    up.row.is_some() && up.meaning.error.is_none()
}
