//! Publishes events to another MQTT broker, with QoS 1 of MQTT 5.
//!
//! The payload is the body as the device sent it, and a poll gets its time. User properties say the rest. A batch counts as delivered when the broker has
//! acknowledged each of its messages: only then does the consumer move on.

mod client;

use std::time::Duration;

use bytes::Bytes;
use drover_base::tls::trust;
use drover_cluster::consumers::{Batch, Routed, Sink, SinkError};
use drover_cluster::wire::message::Content;
use drover_core::broker::Text;
use drover_core::broker::topic::TOPIC_BYTES_MAX;
use drover_core::definitions::Route;
use drover_core::documents::text;
use drover_core::json::{parse_object, render_object};
use drover_edge::routed_properties;
use futures::future::BoxFuture;
use percent_encoding::{AsciiSet, CONTROLS, percent_decode_str, utf8_percent_encode};
use tokio::sync::Mutex;
use url::Url;

use self::client::{Broker, Connection, Publish};
use super::in_time;

/// As many as a broker takes without acknowledging any, by default of mosquitto and others.
const MESSAGES_MAX: usize = 1000;

/// Characters of device ids that have a meaning in topics, and `%`, which marks the encoded ones.
const IN_TOPICS: &AsciiSet = &CONTROLS.add(b'+').add(b'#').add(b'$').add(b'%');

#[derive(Debug)]
pub(super) struct Mqtt {
    broker: Broker,
    /// With `{device}` and `{source}`.
    topic: String,
    is_raw: bool,
    /// `None` before the first batch and after a failure.
    connection: Mutex<Option<Connection>>,
}

impl Mqtt {
    pub(super) fn new(route: &Route) -> Result<Self, String> {
        let url = Url::parse(&route.url).map_err(|error| format!("url: {error}"))?;
        let is_secure = url.scheme() == "mqtts";
        let text = |text: &str| percent_decode_str(text).decode_utf8_lossy().into_owned();
        let topic = text(url.path().trim_start_matches('/'));
        check_topic(&topic)?;
        let user = text(url.username());
        if Text::new(&topic).is_none() || Text::new(&user).is_none() {
            return Err("url: remove control characters and noncharacters".to_owned());
        }
        let host = url.host_str().unwrap_or_default();
        if host.is_empty() {
            return Err(
                "url: name the broker, as in mqtts://broker.example/factory/{device}".to_owned()
            );
        }
        let broker = Broker {
            // An IPv6 address has brackets in a URL only.
            host: text(host).trim_matches(['[', ']']).to_owned(),
            port: url.port().unwrap_or(if is_secure { 8883 } else { 1883 }),
            tls: is_secure.then(|| trust::client_config(route.ca.as_deref())).transpose()?,
            user,
            password: route.password.clone(),
        };
        Ok(Self { broker, topic, is_raw: route.is_raw, connection: Mutex::new(None) })
    }

    async fn publish(&self, messages: &[Routed]) -> Result<(), SinkError> {
        let messages: Vec<_> =
            messages.iter().map(|one| self.outgoing(one)).collect::<Result<_, _>>()?;
        let mut kept = self.connection.lock().await;
        // It is put back only after a success: after a failure, the state of a connection is unknown.
        let mut connection = match kept.take().filter(Connection::is_fresh) {
            Some(connection) => connection,
            None => Connection::open(&self.broker).await?,
        };
        connection.publish(&messages).await?;
        *kept = Some(connection);
        Ok(())
    }

    fn outgoing(&self, message: &Routed) -> Result<Publish, String> {
        let content = message.content().map_err(|error| error.to_string())?;
        let stored = &message.stored;
        let is_made_by_hub = stored.device.is_child() && !self.is_raw;
        let dated = is_made_by_hub.then(|| dated_body(&content)).flatten();
        Ok(Publish {
            topic: topic(&self.topic, stored.device.as_str(), stored.source.name()),
            content_type: content.system_property("content-type").map(str::to_owned),
            properties: routed_properties::all(message, &content),
            payload: dated.unwrap_or(content.body),
        })
    }
}

/// The body with the member `ts`, if only a property has its time. Subscribers and bridges with MQTT 3.1.1 get no properties.
fn dated_body(content: &Content) -> Option<Bytes> {
    let time = content.system_property("iothub-creation-time-utc")?;
    let mut body = parse_object(&content.body).ok()?;
    let is_time = |key: &String| ["ts", "time", "timestamp"].contains(&key.to_lowercase().as_str());
    if body.keys().any(is_time) {
        return None;
    }
    body.insert("ts".to_owned(), text(time));
    Some(render_object(&body).into())
}

fn check_topic(topic: &str) -> Result<(), String> {
    if topic.is_empty() {
        return Err("url: put a topic after the broker, as in mqtts://broker.example/factory/{device}/{source}".to_owned());
    }
    // Each message of a batch has a copy.
    if topic.len() + 128 * topic.matches("{device}").count() > TOPIC_BYTES_MAX {
        return Err(format!(
            "url: a topic may have {TOPIC_BYTES_MAX} bytes, and each {{device}} adds 128"
        ));
    }
    let plain = topic.replace("{device}", "").replace("{source}", "");
    if plain.contains(['{', '}']) {
        return Err(
            "url: a topic can contain {device} and {source}, and no other braces".to_owned()
        );
    }
    if plain.contains(['+', '#']) {
        return Err("url: a topic to publish to has no wildcards".to_owned());
    }
    Ok(())
}

fn topic(template: &str, device: &str, source: &str) -> String {
    let device = utf8_percent_encode(device, IN_TOPICS).to_string();
    template.replace("{source}", source).replace("{device}", &device)
}

impl Sink for Mqtt {
    fn batch(&self) -> Batch {
        Batch { messages: MESSAGES_MAX, bytes: 1024 * 1024, wait: Duration::ZERO }
    }

    fn take<'a>(&'a self, messages: &'a [Routed]) -> BoxFuture<'a, Result<(), SinkError>> {
        in_time(self.publish(messages), "the broker has not acknowledged the messages")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_topic_names_the_device_and_has_no_wildcard() {
        let template = "factory/{device}/{source}";
        assert_eq!(topic(template, "pump/ai", "telemetry"), "factory/pump/ai/telemetry");
        assert_eq!(topic(template, "$a+b#1%", "alarms"), "factory/%24a%2Bb%231%25/alarms");
        assert_eq!(topic(template, "{source}", "alarms"), "factory/{source}/alarms");
    }

    #[test]
    fn what_is_wrong_with_a_topic_is_said() {
        for (topic, problem) in [("", "put a topic"), ("a/{id}", "{device}"), ("a/#", "wildcards")]
        {
            let refused = check_topic(topic).expect_err(topic);
            assert!(refused.contains(problem), "{refused}");
        }
        assert!(check_topic(&"{device}".repeat(8)).is_err_and(|it| it.contains("1024 bytes")));
    }
}
