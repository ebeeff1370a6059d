//! Runs the `examples` of types and codecs. A put is refused if one fails.

use bytes::Bytes;
use drover_core::definitions::{Members, violation};
use drover_core::document::{Object, Value, Violation};
use drover_core::ids::{DeviceId, LogTime};
use drover_core::json::{parse_value, render_value};
use drover_core::readings::clock::rfc_3339;

use crate::catalog::Catalog;
use crate::codec::Codec;
use crate::device_type::Type;
use crate::down::Command;
use crate::formats::{Context, Decoders, Format, Input};
use crate::rows::{all_read, parsed};

/// Each may take a script's whole limit of CPU time.
const EXAMPLES_MAX: usize = 32;
const SHOWN_CHARACTERS_MAX: usize = 400;

/// With `value` it is a command and the bytes that it must give. Otherwise it is a message and what that must mean.
struct Example {
    device: DeviceId,
    now: LogTime,
    variables: Option<Value>,
    topic: String,
    payload: Bytes,
    /// The payload was written as JSON, so its spaces and its order do not count.
    is_json: bool,
    port: Option<u8>,
    /// The name of a command, or in a codec that of a protobuf message.
    name: Option<String>,
    value: Option<Value>,
    decoded: Option<Value>,
    reported: Option<Value>,
}

impl Decoders {
    /// The examples of a type of this catalog that fail.
    pub async fn failed_examples_of_type(&self, catalog: &Catalog, name: &str) -> Vec<Violation> {
        let Some((kind, document)) = catalog.get(name).zip(catalog.document(name)) else {
            return Vec::new();
        };
        let examples = match Example::all(document, "command", kind.owner.as_ref()) {
            Ok(examples) => examples,
            Err(wrong) => return vec![wrong],
        };
        let mut results = Vec::new();
        for example in &examples {
            results.push(match &example.value {
                Some(value) => example.command(self, &kind, value).await,
                None => example.message(self, catalog, &kind).await,
            });
        }
        failures(results)
    }

    /// The same for a codec that was made from this document. A script that cannot be loaded fails, too.
    pub async fn failed_examples_of_codec(
        &self,
        catalog: &Catalog,
        name: &str,
        document: &Object,
    ) -> Vec<Violation> {
        let Some(codec) = catalog.codecs.get(name) else { return Vec::new() };
        if let Codec::Script(script) = codec
            && let Err(problem) = self.runner.check(script).await
        {
            return vec![violation("javascript", problem)];
        }
        let examples = match Example::all(document, "message", None) {
            Ok(examples) => examples,
            Err(wrong) => return vec![wrong],
        };
        let mut results = Vec::new();
        for example in &examples {
            results.push(example.of_codec(self, codec).await);
        }
        failures(results)
    }
}

fn failures(results: Vec<Result<(), String>>) -> Vec<Violation> {
    let failure = |(index, result): (usize, Result<(), String>)| {
        result.err().map(|problem| violation(&format!("examples[{index}]"), problem))
    };
    results.into_iter().enumerate().filter_map(failure).collect()
}

impl Example {
    fn all(
        document: &Object,
        name_key: &str,
        owner: Option<&DeviceId>,
    ) -> Result<Vec<Self>, Violation> {
        let read = |example: &Object| Self::read(example, name_key, owner);
        all_read(&mut Members::given(document), "examples", EXAMPLES_MAX, read)
    }

    fn read(example: &Object, name_key: &str, owner: Option<&DeviceId>) -> Result<Self, Violation> {
        let mut members = Members::given(example);
        let device = members.text("device")?.or(owner.map(DeviceId::as_str)).unwrap_or("example");
        let time = |text: &str| rfc_3339(text).ok_or("write it as 2026-01-01T00:00:00Z".to_owned());
        let bytes = |text: &str| hex::decode(text.replace(' ', "")).map_err(|it| it.to_string());
        let given = members.take("payload");
        let text = given.map(|it| it.as_text().map_or_else(|| render_value(it), str::to_owned));
        let payload = parsed(&mut members, "hex", bytes)?.or(text.map(String::into_bytes));
        let port = members.number("fPort", 0, 0..=255)? as u8;
        // A command may have no value.
        let value = members.take("value").cloned();
        let read = Self {
            device: device.parse().map_err(|_| violation("device", "give a device id"))?,
            now: parsed(&mut members, "time", time)?.unwrap_or_default(),
            variables: members.take("variables").cloned(),
            topic: members.text("topic")?.unwrap_or_default().to_owned(),
            payload: payload.ok_or_else(|| violation("", "give a payload, or its hex"))?.into(),
            is_json: given.is_some_and(|given| given.as_text().is_none()),
            port: example.contains_key("fPort").then_some(port),
            name: members.text(name_key)?.map(str::to_owned),
            value: value.or_else(|| example.contains_key("command").then_some(Value::Null)),
            decoded: members.take("decoded").cloned(),
            reported: members.take("reported").cloned(),
        };
        members.text("description")?;
        members.end().map(|()| read)
    }

    fn context(&self) -> Context<'_> {
        Context { device: &self.device, now: self.now, variables: self.variables.as_ref() }
    }

    fn input(&self) -> Input<'_> {
        Input { topic: &self.topic, payload: &self.payload, port: self.port }
    }

    async fn message(
        &self,
        decoders: &Decoders,
        catalog: &Catalog,
        kind: &Type,
    ) -> Result<(), String> {
        let Self { device, topic, .. } = self;
        if !topic.is_empty() && !catalog.may_publish(kind, device, topic) {
            return Err(format!("the device {device} may not publish to {topic}"));
        }
        let up = decoders.interpret(kind, self.context(), self.input()).await;
        if let Some(error) = up.meaning.error {
            return Err(error);
        }
        let json = up.meaning.decoded.as_ref().or(up.meaning.has_readings.then_some(&self.payload));
        expect(
            "decoded",
            json.and_then(|it| parse_value(it).ok()).as_ref(),
            self.decoded.as_ref(),
        )?;
        expect("reported", up.reported.map(Value::Object).as_ref(), self.reported.as_ref())
    }

    async fn command(&self, decoders: &Decoders, kind: &Type, value: &Value) -> Result<(), String> {
        let name = self.name.as_deref().ok_or("give the name in command")?;
        let command = Command { name, id: &Value::Integer(1), value, child: Some("child") };
        let down = decoders.down(kind, self.context(), command).await?;
        if down.topic != self.topic {
            return Err(format!("the topic is {}", down.topic));
        }
        self.expect_bytes(&down.payload, down.port)
    }

    async fn of_codec(&self, decoders: &Decoders, codec: &Codec) -> Result<(), String> {
        let format = Format::of(codec, self.name.as_deref())?;
        if let Some(value) = &self.value {
            let encoded = decoders.encode(&format, value, self.context()).await?;
            return self.expect_bytes(&encoded.payload, encoded.port);
        }
        let decoded = decoders.decode(&format, self.input(), self.context()).await?;
        expect("decoded", decoded.as_ref(), self.decoded.as_ref())
    }

    fn expect_bytes(&self, payload: &Bytes, port: Option<u8>) -> Result<(), String> {
        if self.port.is_some() && port != self.port {
            return Err(format!(
                "fPort is {}",
                port.map_or("absent".to_owned(), |it| it.to_string())
            ));
        }
        if self.is_json {
            let [found, expected] = [payload, &self.payload].map(|it| parse_value(it).ok());
            return expect("the payload", found.as_ref(), expected.as_ref());
        }
        if *payload != self.payload {
            let text = shown(&payload.escape_ascii().to_string());
            return Err(format!("the payload is {text}, in hex {}", shown(&hex::encode(payload))));
        }
        Ok(())
    }
}

fn expect(what: &str, found: Option<&Value>, expected: Option<&Value>) -> Result<(), String> {
    if is_same(found.unwrap_or(&Value::Null), expected.unwrap_or(&Value::Null)) {
        return Ok(());
    }
    let text =
        |value: Option<&Value>| value.map_or("absent".to_owned(), |it| shown(&render_value(it)));
    Err(format!("{what} is {}, and should be {}", text(found), text(expected)))
}

fn shown(text: &str) -> String {
    text.chars().take(SHOWN_CHARACTERS_MAX).collect()
}

/// `1` is the same as `1.0`.
fn is_same(one: &Value, other: &Value) -> bool {
    match (one, other) {
        (Value::Array(one), Value::Array(other)) => {
            one.len() == other.len() && one.iter().zip(other).all(|(a, b)| is_same(a, b))
        }
        (Value::Object(one), Value::Object(other)) => {
            one.keys().eq(other.keys())
                && one.values().zip(other.values()).all(|(a, b)| is_same(a, b))
        }
        (Value::Decimal(_), Value::Integer(_) | Value::Decimal(_))
        | (Value::Integer(_), Value::Decimal(_)) => {
            render_value(one).parse::<f64>().ok() == render_value(other).parse().ok()
        }
        _ => one == other,
    }
}

#[cfg(test)]
mod tests {
    use drover_core::definitions::{Change, Kind};
    use drover_core::device::Condition;
    use drover_core::json::parse_object;

    use super::*;
    use crate::built_in;

    #[tokio::test]
    async fn built_in_types_can_be_put_and_pass_their_examples() {
        let (catalog, decoders) = (Catalog::built_in(), Decoders::default());
        assert!(catalog.problems().is_empty(), "{:?}", catalog.problems());
        for (name, document) in built_in::all() {
            let (kind, document) = (Kind::DeviceType, Some(Object::clone(document)));
            let change = Change { kind, name: name.clone(), if_match: Condition::Any, document };
            change.validate().expect(name);
            assert_eq!(decoders.failed_examples_of_type(&catalog, name).await, [], "{name}");
        }
    }

    #[tokio::test]
    async fn an_example_that_fails_says_what_came_instead() {
        let document = br#"{"own": ["a/{device}"], "up": [{"decode": "cbor"}],
            "down": {"*": {"topic": "a/{device}", "body": {"{name}": ["{value}", "{id}"]}}},
            "examples": [{"topic": "a/example", "hex": "a1 6174 f93c00", "decoded": {"t": 1}},
                {"topic": "a/example", "hex": "01", "decoded": 2},
                {"topic": "a/other", "hex": "01", "decoded": 1},
                {"command": "n", "value": "\"{id}", "topic": "a/example", "payload": {"n": ["\"{id}", 1]}},
                {"command": "n", "topic": "a/example", "payload": "x"}]}"#;
        let document = parse_object(document).expect("it is JSON");
        let catalog = Catalog::built_in().with_type("a", Some(&document)).expect("it is valid");
        let failed = Decoders::default().failed_examples_of_type(&catalog, "a").await;
        let paths: Vec<_> = failed.iter().map(|it| it.path.as_str()).collect();
        assert_eq!(paths, ["examples[1]", "examples[2]", "examples[4]"]);
        assert_eq!(failed[0].problem, "decoded is 1, and should be 2");
    }
}
