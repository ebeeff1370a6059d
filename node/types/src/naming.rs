//! Puts the levels of `{name}` around a decoded value.
//!
//! The hub looks for times only at the top of a sample. So they stay outside of the name.

use bytes::Bytes;
use drover_core::document::{Object, Value};
use drover_core::documents::{iso_time, members, text};
use drover_core::ids::LogTime;
use drover_core::json::render_value;
use drover_core::readings::clock::time_of;
use drover_core::readings::samples::{self, Envelope, Sample, TimeSource, time_members};

use crate::formats::check_result;

/// Members with a meaning at the top of a sample.
const RESERVED: [&str; 4] = ["ts", "time", "timestamp", "values"];

/// The times that stay outside of the name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Times {
    Usual,
    /// Also times without a zone, because the type has one.
    Local,
    /// The type has its own paths into the decoded JSON, or the value gives no readings.
    Ignored,
}

impl Times {
    pub(crate) fn of(kind: &Object) -> Self {
        if ["samples", "time", "tagList"].iter().any(|key| kind.contains_key(*key)) {
            Self::Ignored
        } else if kind.contains_key("timeZone") {
            Self::Local
        } else {
            Self::Usual
        }
    }
}

/// Fails if the name in each sample would make the result too large.
pub(crate) fn named(
    path: &[String],
    json: Bytes,
    times: Times,
    received: LogTime,
) -> Result<Bytes, String> {
    if path.is_empty() {
        return Ok(json);
    }
    // The parsed value is charged to no pool, so the limit of the result applies before it is built.
    check_result(json.len())?;
    let is_nested = matches!(json.trim_ascii_start().first(), Some(b'{' | b'['));
    if !is_nested || times == Times::Ignored {
        return Ok(nested_text(path, &json));
    }
    let samples = samples::of(&json, &Envelope { received, ..Envelope::default() });
    if !samples.iter().any(has_time) {
        return Ok(nested_text(path, &json));
    }
    let name_bytes: usize = path.iter().map(|key| key.len() + r#"{"":}"#.len()).sum();
    check_result(samples.len() * name_bytes)?;
    let samples: Vec<_> = samples.into_iter().map(|it| with_name(path, it, times)).collect();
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

/// The time need not be plausible, so that a wrong clock changes no name. A batch directly under a name would lose that name.
fn has_time(sample: &Sample) -> bool {
    sample.claimed.is_some()
        || matches!(&sample.values, Value::Object(it) if time_members(it).next().is_some())
}

fn with_name(path: &[String], mut sample: Sample, times: Times) -> Value {
    let time = if sample.source == TimeSource::Body {
        Some(text(iso_time(sample.time)))
    } else if times == Times::Local {
        take_local_time(&mut sample.values)
    } else {
        None
    };
    let values = nested(&path[1..], sample.values);
    let mut top: Object = [(path[0].clone(), values)].into();
    if let Some(time) = time {
        if RESERVED.iter().any(|key| key.eq_ignore_ascii_case(&path[0])) {
            top = members([("values", Value::Object(top))]);
        }
        top.insert("ts".to_owned(), time);
    }
    Value::Object(top)
}

/// Removes a time without a zone. It stays a text, because the offsets of the zone are added to the message later.
fn take_local_time(values: &mut Value) -> Option<Value> {
    let Value::Object(object) = values else { return None };
    let local =
        time_members(object).find(|(_, it)| it.as_text().is_some() && time_of(it, None).is_none());
    let key = local?.0.clone();
    object.remove(&key)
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
            r#"{"ts": 5, "values": {"litres": 5}}"#,
            r#"[{"ts": 5, "litres": 5}, {"ts": 6, "litres": 6}]"#,
            r#"[{"time": "2027-01-15 07:00:00", "litres": 5}]"#,
            r#"{"battery": 80, "log": [{"ts": 5, "litres": 5}]}"#,
        ] {
            for name in ["data", "tank/in", "ts"] {
                let path: Vec<_> = name.split('/').map(str::to_owned).collect();
                let decoded = named(&path, json.into(), Times::Usual, NOW).expect("it is short");
                let found = samples_of(&decoded);
                let plain = samples_of(json.as_bytes()).into_iter();
                let expected: Vec<_> = plain.map(|(time, it)| (time, nested(&path, it))).collect();
                assert_eq!(found, expected, "{json} on {name}");
            }
        }
    }

    #[test]
    fn a_local_time_stays_outside_of_the_name_if_the_type_has_a_zone() {
        let times = Times::of(&members([("timeZone", Value::Text("Europe/Berlin".to_owned()))]));
        let json = r#"{"Time": "2027-01-15 07:00:00", "litres": 5}"#;
        let decoded = named(&["flow".to_owned()], json.into(), times, NOW).expect("it is short");
        assert_eq!(decoded, r#"{"flow":{"litres":5},"ts":"2027-01-15 07:00:00"}"#);
    }

    #[test]
    fn a_long_name_does_not_multiply_a_batch() {
        let batch = format!("[{}]", vec![r#"{"ts":1799999000,"n":1}"#; 2_000].join(","));
        assert!(named(&["n".repeat(200)], batch.clone().into(), Times::Usual, NOW).is_err());
        assert!(named(&["n".to_owned()], batch.into(), Times::Usual, NOW).is_ok());
    }
}
