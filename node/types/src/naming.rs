//! Puts the levels of `{name}` around a decoded value.
//!
//! The hub looks for times only at the top of a sample. So they stay outside of the name.

use bytes::Bytes;
use drover_core::document::{Object, Value};
use drover_core::documents::{iso_time, members, text};
use drover_core::ids::LogTime;
use drover_core::json::render_value;
use drover_core::readings::samples::{self, Envelope, Sample, TimeSource};

use crate::up::PAYLOAD_BYTES_MAX;

/// Members with a meaning at the top of a sample.
const RESERVED: [&str; 4] = ["ts", "time", "timestamp", "values"];

/// Without `received`, times are not looked for. Fails if the name in each sample would multiply the payload.
pub(crate) fn named(
    path: &[String],
    json: Bytes,
    received: Option<LogTime>,
) -> Result<Bytes, String> {
    if path.is_empty() {
        return Ok(json);
    }
    let is_nested = matches!(json.trim_ascii_start().first(), Some(b'{' | b'['));
    let envelope =
        received.filter(|_| is_nested).map(|received| Envelope { received, ..Envelope::default() });
    let samples = envelope.map(|it| samples::of(&json, &it)).unwrap_or_default();
    if samples.iter().all(|sample| sample.source != TimeSource::Body) {
        return Ok(nested_text(path, &json));
    }
    let name_bytes: usize = path.iter().map(|key| key.len() + r#"{"":}"#.len()).sum();
    if samples.len() * name_bytes > PAYLOAD_BYTES_MAX {
        return Err("the topic is too long for this many samples: send fewer at once".to_owned());
    }
    let samples: Vec<_> = samples.into_iter().map(|sample| with_name(path, sample)).collect();
    let all = <[Value; 1]>::try_from(samples).map_or_else(Value::Array, |[only]| only);
    Ok(render_value(&all).into())
}

pub(crate) fn nested(path: &[String], value: Value) -> Value {
    path.iter().rev().fold(value, |value, key| Value::Object([(key.clone(), value)].into()))
}

/// [`nested`] for JSON that is not parsed.
fn nested_text(path: &[String], json: &[u8]) -> Bytes {
    let mut named = Vec::with_capacity(json.len() + 64);
    for key in path {
        named.push(b'{');
        serde_json::to_writer(&mut named, key).expect("memory does not fail");
        named.push(b':');
    }
    named.extend_from_slice(json);
    named.resize(named.len() + path.len(), b'}');
    named.into()
}

fn with_name(path: &[String], sample: Sample) -> Value {
    let values = nested(&path[1..], sample.values);
    let mut top: Object = [(path[0].clone(), values)].into();
    if sample.source == TimeSource::Body {
        if RESERVED.iter().any(|key| key.eq_ignore_ascii_case(&path[0])) {
            top = members([("values", Value::Object(top))]);
        }
        top.insert("ts".to_owned(), text(iso_time(sample.time)));
    }
    Value::Object(top)
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: LogTime = LogTime::new(1_800_000_000_000);

    fn samples_of(json: &[u8]) -> Vec<(LogTime, Value)> {
        let all = samples::of(json, &Envelope { received: NOW, ..Envelope::default() });
        all.into_iter().map(|sample| (sample.time, sample.values)).collect()
    }

    #[test]
    fn a_name_changes_no_time_of_a_sample() {
        for json in [
            r#"{"litres": 5}"#,
            r#"{"time": 30, "litres": 5}"#,
            r#"{"ts": 1799999000, "litres": 5.50}"#,
            r#"{"Timestamp": "2027-01-15T07:00:00.123Z", "values": {"litres": 5}}"#,
            r#"[{"ts": 1799999000000, "litres": 5}, {"ts": 1799999001000, "litres": 6}]"#,
            r#"{"battery": 80, "log": [{"ts": 1799999000000, "litres": 5}]}"#,
        ] {
            for name in ["data", "tank/in", "ts"] {
                let path: Vec<_> = name.split('/').map(str::to_owned).collect();
                let found = samples_of(&named(&path, json.into(), Some(NOW)).expect("it is short"));
                let plain = samples_of(json.as_bytes()).into_iter();
                let expected: Vec<_> = plain.map(|(time, it)| (time, nested(&path, it))).collect();
                assert_eq!(found, expected, "{json} on {name}");
            }
        }
    }

    #[test]
    fn a_long_name_does_not_multiply_a_batch() {
        let batch = format!("[{}]", vec![r#"{"ts":1799999000,"n":1}"#; 2_000].join(","));
        assert!(named(&["n".repeat(1_000)], batch.clone().into(), Some(NOW)).is_err());
        assert!(named(&["n".to_owned()], batch.into(), Some(NOW)).is_ok());
    }
}
