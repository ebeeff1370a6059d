//! Puts the levels of `{name}` around a decoded value, which stays as it is.
//!
//! The message says how many levels there are. So `readings::samples::of` finds samples and times under the name.

use bytes::Bytes;
use drover_core::document::Value;
use drover_core::json::IN_PARTS;

/// About the memory of an object with one member.
const LEVEL_BYTES: usize = 640;
/// The memory that the copies of a name may take in the samples of one message.
const COPIES_BYTES_MAX: usize = 32 * 1024 * 1024;

/// The levels that the message states. Fails if a copy of the name in each sample could take too much memory.
pub(crate) fn levels(path: &[String], json: &[u8]) -> Result<u8, String> {
    if path.is_empty() || !matches!(json.trim_ascii_start().first(), Some(b'{' | b'[')) {
        return Ok(0);
    }
    // Each sample begins with a brace, so nothing needs to be parsed.
    let samples_max = json.split(|byte| *byte == b'{').count();
    let name_bytes: usize = path.iter().map(|key| key.len() + LEVEL_BYTES).sum();
    let fits = samples_max.saturating_mul(name_bytes) <= COPIES_BYTES_MAX;
    let levels = u8::try_from(path.len()).ok().filter(|_| fits);
    levels
        .ok_or_else(|| format!("the name in the topic is too long for so many samples: {IN_PARTS}"))
}

pub(crate) fn nested(path: &[String], value: Value) -> Value {
    path.iter().rev().fold(value, |value, key| Value::Object([(key.clone(), value)].into()))
}

/// [`nested`] for JSON that is not parsed.
pub(crate) fn named(path: &[String], json: Bytes) -> Bytes {
    if path.is_empty() {
        return json;
    }
    let mut named = Vec::with_capacity(json.len() + 64);
    for key in path {
        named.push(b'{');
        serde_json::to_writer(&mut named, key).expect("memory does not fail");
        named.push(b':');
    }
    named.extend_from_slice(&json);
    named.resize(named.len() + path.len(), b'}');
    named.into()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::ops::ControlFlow;

    use drover_cluster::wire::message::Content;
    use drover_cluster::wire::publication::Publication;
    use drover_core::ids::{DeviceId, LogTime};
    use drover_core::json::{parse_object, parse_value};
    use drover_core::message::Source;
    use drover_core::readings::layout::Layout;
    use drover_core::readings::samples::Sample;
    use drover_core::readings::visit;

    use super::*;
    use crate::codec::Codecs;
    use crate::device_type::Type;
    use crate::formats::{Context, Decoders};

    /// 2027-01-15T08:00:00Z.
    const NOW: LogTime = LogTime::new(1_800_000_000_000);
    const TYPE: &str = r#"{"up": [{"topic": "g/{name...}"}, {"topic": "plain"}]}"#;
    /// Some have a meaning in a body or in a layout.
    const NAMES: [&str; 8] = ["flow", "tank/in", "tank/out", "ts", "values", "log", "at", "id/v"];
    /// Each with the text that a layout needs to take it for a sample.
    const ELEMENTS: [(&str, &str); 9] = [
        (r#"{"ts": 1799999000, "n": 5.50}"#, ""),
        (r#"{"ts": 5, "n": 1}"#, ""),
        (r#"{"Timestamp": "2027-01-15T07:00:00.123Z", "values": {"n": 1}}"#, ""),
        (r#"{"time": "2027-01-15 07:00:00", "n": 1}"#, ""),
        (r#"{"id": "p", "v": 3, "ts": 1799999000000}"#, ""),
        (r#"{"at": 1799999000, "n": 1}"#, r#""at""#),
        (r#"{"at": "2027-01-15 07:00:00", "n": 1}"#, r#""at""#),
        (r#"{"id": "p", "v": 3}"#, r#""id""#),
        (r#"{"n": [1, 2]}"#, "none has it"),
    ];
    /// `@` is an element.
    const SHAPES: [&str; 6] = [
        "@",
        "[@, @]",
        r#"{"log": [@]}"#,
        r#"{"battery": 80, "log": [@, @]}"#,
        r#"{"a": [@], "b": [@]}"#,
        r#"{"ts": 1799998000, "values": [@]}"#,
    ];

    /// Each combination of `samples`, `time`, `timeZone` and `tagList`.
    fn layouts() -> Vec<String> {
        let mut all = Vec::new();
        for array in ["null", r#""log""#] {
            for time in ["true", "false", r#""at""#] {
                for zone in ["[]", "[[0,60]]"] {
                    for tags in ["null", r#"["id","v",null,null]"#] {
                        all.push(format!("[{array},{time},null,{zone},{tags}]"));
                    }
                }
            }
        }
        assert!(all.iter().all(|layout| Layout::decode(layout).is_some()));
        all
    }

    /// The stored message, or the error of decoding.
    async fn stored(topic: &str, body: &str) -> Result<Content, String> {
        let document = parse_object(TYPE.as_bytes()).expect("it is JSON");
        let kind = Type::read("t", &document, &Codecs::new()).expect("it is valid");
        let device: DeviceId = "g".parse().expect("a legal id");
        let context = Context { device: &device, now: NOW, variables: None };
        let sent = Publication::new(device.clone(), topic, body.to_owned());
        let meaning = Decoders::default().up(&kind, context, &sent).await.meaning;
        let content = Content::decode(sent.message(&meaning, true)).expect("a message");
        meaning.error.map_or(Ok(content), Err)
    }

    fn samples(content: &Content, layout: &str) -> Vec<Sample> {
        let mut content = content.clone();
        content.system.push((Layout::PROPERTY.to_owned(), Some(layout.to_owned())));
        content.samples(NOW, Source::Telemetry)
    }

    #[tokio::test]
    async fn a_name_changes_no_time_and_no_value_and_topics_share_no_series() {
        let (layouts, mut topics) = (layouts(), BTreeMap::new());
        let cases = SHAPES.into_iter().flat_map(|shape| ELEMENTS.map(|it| (shape, it)));
        for (shape, (element, needed)) in cases {
            let body = shape.replace('@', element);
            let value = parse_value(body.as_bytes()).expect("it is JSON");
            let plain = stored("plain", &body).await.expect("it is decoded");
            for name in NAMES {
                let path: Vec<_> = name.split('/').map(str::to_owned).collect();
                let content = stored(&format!("g/{name}"), &body).await.expect("it is decoded");
                assert_eq!(parse_value(&content.body).ok(), Some(nested(&path, value.clone())));
                for layout in &layouts {
                    let mut expected = samples(&plain, layout);
                    // A list without times keeps the places of its elements.
                    if shape.starts_with('[') && !layout.contains(needed) {
                        expected.truncate(1);
                        expected[0].values = value.clone();
                    }
                    for sample in &mut expected {
                        sample.values = nested(&path, sample.values.clone());
                        if let Some(tags) = &mut sample.tags {
                            tags.depth += path.len();
                        }
                    }
                    let found = samples(&content, layout);
                    assert_eq!(found, expected, "{body} on {name} with {layout}");
                    for sample in &found {
                        visit(&sample.values, &mut |series, _| {
                            assert_eq!(*topics.entry(series.to_owned()).or_insert(name), name);
                            ControlFlow::Continue(())
                        });
                    }
                }
            }
        }
        assert!(topics.contains_key("flow.n"));
    }

    #[tokio::test]
    async fn a_large_batch_is_decoded_unless_its_name_multiplies_it() {
        let batch = format!("[{}]", vec![r#"{"ts":1799999000,"n":1}"#; 10_000].join(","));
        let content = stored("g/tank/in", &batch).await.expect("it is decoded");
        assert_eq!(content.samples(NOW, Source::Telemetry).len(), 10_000);
        let error = stored(&format!("g{}", "/n".repeat(20)), &batch).await.err();
        assert!(error.is_some_and(|it| it.contains("too long")));
    }
}
