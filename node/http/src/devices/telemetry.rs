//! Telemetry: a message with its properties in headers, or a batch of messages as JSON (Azure IoT Hub: REST API).

use std::collections::BTreeMap;

use axum::extract::Request;
use axum::http::header::CONTENT_TYPE;
use axum::http::request::Parts;
use axum::http::{HeaderMap, StatusCode};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use drover_base::azure_json;
use drover_core::change::Message;
use drover_edge::properties::{InvalidMessage, MESSAGE_BYTES_MAX, Properties};
use metrics::counter;
use serde::Deserialize;

use super::bodies;
use super::request::Call;
use crate::azure::header_case::{APPLICATION, application_properties};
use crate::azure::problem::{FORMAT_ERROR, MESSAGE_TOO_LARGE, Problem};
use crate::azure::request::header_text;
use crate::metrics::HTTPS_MESSAGES;

/// The content type of a batch.
const BATCH: &str = "application/vnd.microsoft.iothub.json";
/// The largest batch as JSON. Its messages together may have [`MESSAGE_BYTES_MAX`], and base64 makes them a third larger.
const BATCH_BYTES_MAX: usize = 2 * MESSAGE_BYTES_MAX;

/// What system properties are called in headers and in batches, and what they are called in the topics of MQTT.
const SYSTEM: [(&str, &str); 10] = [
    ("iothub-messageid", "$.mid"),
    ("iothub-correlationid", "$.cid"),
    ("iothub-userid", "$.uid"),
    ("iothub-expiry", "$.exp"),
    ("iothub-contenttype", "$.ct"),
    ("iothub-contentencoding", "$.ce"),
    ("iothub-creationtimeutc", "$.ctime"),
    ("iothub-messageschema", "$.schema"),
    ("iothub-interface-id", "$.ifid"),
    ("dt-subject", "$.sub"),
];

/// Success: all messages are durable on a majority. Of a batch that is refused, nothing is stored.
pub(super) async fn send(call: Call, request: Request) -> Result<StatusCode, Problem> {
    call.check().await?;
    let (parts, body) = request.into_parts();
    let is_batch = is_batch(&parts.headers);
    let bytes_max = if is_batch { BATCH_BYTES_MAX } else { MESSAGE_BYTES_MAX };
    let (body, _room) = bodies::read(&call.server.cluster, &call.device, body, bytes_max).await?;
    let messages = if is_batch { batch(&body)? } else { vec![message(&parts, &body).await?] };
    drop(body);
    if messages.is_empty() {
        return Ok(StatusCode::NO_CONTENT);
    }
    let count = messages.len() as u64;
    call.request(|device| {
        let messages = messages.clone();
        async move { device.append(messages).await }
    })
    .await?;
    counter!(HTTPS_MESSAGES).increment(count);
    Ok(StatusCode::NO_CONTENT)
}

fn is_batch(headers: &HeaderMap) -> bool {
    let kind = headers.get(CONTENT_TYPE).and_then(|kind| kind.to_str().ok()).unwrap_or_default();
    kind.split(';').next().unwrap_or_default().trim().eq_ignore_ascii_case(BATCH)
}

async fn message(request: &Parts, body: &[u8]) -> Result<Message, Problem> {
    let mut properties = Properties::default();
    for (name, value) in &request.headers {
        if let Some(key) = system(name.as_str()) {
            properties.add(key, Some(header_text(value.as_bytes())))?;
        }
    }
    for (key, value) in application_properties(request).await {
        properties.add(&key, Some(value.into()))?;
    }
    Ok(properties.with_body(body)?)
}

/// The key of a system property over MQTT.
fn system(name: &str) -> Option<&'static str> {
    SYSTEM.iter().find(|(known, _)| known.eq_ignore_ascii_case(name)).map(|(_, key)| *key)
}

fn application(name: &str) -> Option<&str> {
    let (prefix, key) = name.split_at_checked(APPLICATION.len())?;
    prefix.eq_ignore_ascii_case(APPLICATION).then_some(key)
}

/// A message of a batch. Other members are ignored.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Element {
    body: String,
    #[serde(default = "yes")]
    base64_encoded: bool,
    #[serde(default)]
    properties: BTreeMap<String, String>,
}

fn yes() -> bool {
    true
}

fn batch(json: &[u8]) -> Result<Vec<Message>, Problem> {
    let wrong = |problem: &dyn std::fmt::Display| {
        Problem::new(
            FORMAT_ERROR,
            format!("the batch is not valid, and nothing was stored: {problem}"),
        )
    };
    let elements: Vec<Element> = azure_json::parse(json).map_err(|error| wrong(&error))?;
    let mut messages = Vec::with_capacity(elements.len());
    for (element, number) in elements.into_iter().zip(1..) {
        let body = if element.base64_encoded {
            STANDARD.decode(&element.body).map_err(|error| {
                wrong(&format_args!("the body of message {number} is not base64: {error}"))
            })?
        } else {
            element.body.into_bytes()
        };
        let refused = |invalid: InvalidMessage| wrong(&format_args!("message {number}: {invalid}"));
        let mut properties = Properties::default();
        for (name, value) in element.properties {
            if IGNORED.iter().any(|ignored| ignored.eq_ignore_ascii_case(&name)) {
                continue;
            }
            let key = system(&name).or_else(|| application(&name)).unwrap_or(&name);
            properties.add(key, Some(value.into())).map_err(refused)?;
        }
        messages.push(properties.with_body(&body)?);
    }
    if messages.iter().map(Message::bytes).sum::<u64>() > MESSAGE_BYTES_MAX as u64 {
        let text = format!(
            "the messages of the batch have more than {MESSAGE_BYTES_MAX} bytes together, and nothing was stored"
        );
        return Err(Problem::new(MESSAGE_TOO_LARGE, text));
    }
    Ok(messages)
}

/// They have no meaning for telemetry. In headers, whatever is unknown is ignored.
const IGNORED: [&str; 3] = ["iothub-to", "iothub-ack", "iothub-operation"];

#[cfg(test)]
mod tests {
    use axum::http::{HeaderName, HeaderValue};
    use drover_cluster::wire::message::{Content, Property};

    use super::*;

    fn property(name: &str, value: &str) -> Property {
        (name.to_owned(), Some(value.to_owned()))
    }

    fn content(message: Message) -> Content {
        Content::decode(message).expect("encoded here")
    }

    #[tokio::test]
    async fn headers_become_the_properties_that_mqtt_gives_a_message() {
        let given: [(&str, &[u8]); 8] = [
            ("iothub-messageid", b"m 1/\xfc"),
            ("iothub-correlationid", "ü".as_bytes()),
            ("iothub-contenttype", b"text/plain"),
            ("iothub-expiry", b"2030-01-02T03:04:05Z"),
            ("iothub-to", b"/devices/d/messages/events"),
            ("iothub-app-color", b"light blue"),
            ("iothub-app-$.on", b"output-1"),
            ("user-agent", b"curl"),
        ];
        let headers = given.into_iter().map(|(name, value)| {
            let value = HeaderValue::from_bytes(value).expect("a value");
            (HeaderName::from_static(name), value)
        });
        let (mut request, ()) = Request::new(()).into_parts();
        request.headers = headers.collect();
        let mut content = content(message(&request, b"body").await.expect("valid"));
        content.system.sort();
        let system = [
            property("absolute-expiry-time", "2030-01-02T03:04:05Z"),
            property("content-type", "text/plain"),
            property("correlation-id", "ü"),
            property("iothub-outputname", "output-1"),
            property("message-id", "m 1/ü"),
        ];
        assert_eq!(content.system, system);
        assert_eq!(content.application, [property("color", "light blue")]);
        assert_eq!(&content.body[..], b"body");
    }

    #[test]
    fn a_batch_has_bodies_in_base64_or_as_text() {
        let json = br#"[
            {"body": "b25l", "properties": {"iothub-app-Color": "blue", "plain": "1", "iothub-to": "x"}},
            {"body": "two", "base64Encoded": false, "properties": {"IoTHub-MessageId": "2"}},
            {"body": ""}
        ]"#;
        let contents: Vec<_> = batch(json).expect("valid").into_iter().map(content).collect();
        let bodies: Vec<_> = contents.iter().map(|content| &content.body[..]).collect();
        assert_eq!(bodies, [&b"one"[..], b"two", b""]);
        let application = [property("Color", "blue"), property("plain", "1")];
        assert_eq!(contents[0].application, application);
        assert_eq!(contents[1].system, [property("message-id", "2")]);
    }

    #[test]
    fn a_broken_batch_is_refused_whole_with_the_place() {
        let long = "m".repeat(129);
        for (json, expected) in [
            ("", "EOF"),
            ("{}", "sequence"),
            (r#"[{"body": "b25l"}, {"properties": {}}]"#, "body"),
            (r#"[{"body": "b25l"}, {"body": "?"}]"#, "message 2 is not base64"),
            (r#"[{"body": "", "properties": {"a": {}}}]"#, "string"),
            (&format!(r#"[{{"body": "", "properties": {{"iothub-messageid": "{long}"}}}}]"#), "id"),
        ] {
            let refused = batch(json.as_bytes()).expect_err(json);
            assert_eq!(refused.code, FORMAT_ERROR, "{json}");
            assert!(refused.text().contains(expected), "{json}: {}", refused.text());
        }
    }

    #[test]
    fn a_batch_may_be_as_large_as_one_message() {
        let element = |bytes| format!(r#"{{"body": "{}"}}"#, STANDARD.encode(vec![0; bytes]));
        let half = MESSAGE_BYTES_MAX / 2;
        let fits = format!("[{}, {}]", element(half), element(half - 100));
        assert!(fits.len() < BATCH_BYTES_MAX);
        batch(fits.as_bytes()).expect("it fits");
        let refused = batch(format!("[{}, {}]", element(half), element(half)).as_bytes());
        assert_eq!(refused.expect_err("it does not").code, MESSAGE_TOO_LARGE);
    }
}
