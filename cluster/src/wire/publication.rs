//! An MQTT message as a stored message.
//!
//! The facts of MQTT are system properties, which no client of Azure's protocols can set. User properties are application
//! properties. The body is the decoded JSON if there is one, so rules, readings, SQL and routes need not know about decoders.
//! The payload is then kept in a property. Defaults are left out.

use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use drover_core::broker::{Retain, TopicRecord};
use drover_core::change::Message;
use drover_core::ids::{DeviceId, LogTime};
use drover_core::readings::samples::NAME_LEVELS;

use super::message::{Content, NO_READINGS, encode_parts};

const TOPIC: &str = "mqtt-topic";
const QOS: &str = "mqtt-qos";
const RETAIN: &str = "mqtt-retain";
const EXPIRES: &str = "mqtt-expires";
const SENDER: &str = "mqtt-sender";
const CONTENT_TYPE: &str = "mqtt-content-type";
const UTF8: &str = "mqtt-utf8";
const RESPONSE_TOPIC: &str = "mqtt-response-topic";
const CORRELATION: &str = "mqtt-correlation-base64";
const RAW: &str = "mqtt-raw";
const RAW_BASE64: &str = "mqtt-raw-base64";
const DECODE_ERROR: &str = "mqtt-decode-error";
const ETAGS: &str = "mqtt-etags";
const CHILD: &str = "mqtt-child";
const DENIED: &str = "mqtt-denied";
/// Subscribers do not get this copy.
const WITHHELD: &str = "mqtt-withheld";
/// The time of samples that state none.
const CREATED: &str = "iothub-creation-time-utc";
/// When another hub has stored the message that a bridge forwards from its route.
const ENQUEUED: &str = "iothub-enqueuedtime";

/// A message as its sender has published it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Publication {
    pub topic: String,
    pub payload: Bytes,
    pub qos: u8,
    pub retain: bool,
    pub expires: Option<LogTime>,
    /// A device, or the hidden identity of a back end's session.
    pub sender: DeviceId,
    pub content_type: Option<String>,
    pub is_utf8: bool,
    pub response_topic: Option<String>,
    pub correlation: Option<Bytes>,
    /// In order. Names may repeat.
    pub user: Vec<(String, String)>,
}

/// What the hub has made of a publication.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Meaning {
    /// JSON. `None`: the payload is the body.
    pub decoded: Option<Bytes>,
    pub has_readings: bool,
    /// How many outer members of the decoded JSON are the name from the topic. 0 for a single value, which needs no help.
    pub name_levels: u8,
    /// Why decoding has failed.
    pub error: Option<String>,
    pub is_denied: bool,
    /// The versions of the type and of its codecs, as `acme=12,tank=7`. A built-in type has none.
    pub etags: Option<Arc<str>>,
    /// The name of the one child that a gateway's message is about.
    pub child: Option<String>,
}

impl Publication {
    /// At quality of service 0, and without properties.
    pub fn new(sender: DeviceId, topic: impl Into<String>, payload: impl Into<Bytes>) -> Self {
        Self {
            topic: topic.into(),
            payload: payload.into(),
            qos: 0,
            retain: false,
            expires: None,
            sender,
            content_type: None,
            is_utf8: false,
            response_topic: None,
            correlation: None,
            user: Vec::new(),
        }
    }

    /// The post that stores it under a key, or as the telemetry of its sender. Only a copy at home is delivered and retained.
    pub fn post(&self, key: Option<DeviceId>, meaning: &Meaning, is_home: bool) -> TopicRecord {
        let message = self.encode(meaning, is_home, key.is_some());
        let retain = (self.retain && is_home).then(|| Retain {
            topic: self.topic.clone(),
            expires: self.expires,
            is_empty: self.payload.is_empty(),
            replaces: None,
        });
        TopicRecord { key, message, retain }
    }

    /// The message for the telemetry of its sender. Use [`Self::post`] for a key, because that also stores the sender.
    pub fn message(&self, meaning: &Meaning, is_home: bool) -> Message {
        self.encode(meaning, is_home, false)
    }

    fn encode(&self, meaning: &Meaning, is_home: bool, has_key: bool) -> Message {
        let decoded = meaning.decoded.as_ref().filter(|decoded| **decoded != self.payload);
        // Protobuf is often valid UTF-8, and the `jsonb` of SQL has no zero bytes.
        let text = decoded.and_then(|_| str::from_utf8(&self.payload).ok());
        let text = text.filter(|text| !text.contains('\0'));
        let base64 = decoded.filter(|_| text.is_none()).map(|_| STANDARD.encode(&self.payload));
        let expires = self.expires.map(|at| at.to_string());
        let correlation = self.correlation.as_ref().map(|bytes| STANDARD.encode(bytes));
        let levels = (meaning.name_levels > 0).then(|| meaning.name_levels.to_string());
        let flag = |is_set: bool| is_set.then_some("1");
        let said = |wanted: &str| self.user.iter().find(|(name, _)| name == wanted);
        let created = said(CREATED).or_else(|| said(ENQUEUED)).map(|(_, time)| time.as_str());
        let facts = [
            (TOPIC, Some(self.topic.as_str())),
            (QOS, if self.qos > 1 { Some("2") } else { flag(self.qos == 1) }),
            (RETAIN, flag(self.retain)),
            (EXPIRES, expires.as_deref()),
            (SENDER, (has_key || self.sender.is_client()).then(|| self.sender.as_str())),
            (CONTENT_TYPE, self.content_type.as_deref()),
            (UTF8, flag(self.is_utf8)),
            (RESPONSE_TOPIC, self.response_topic.as_deref()),
            (CORRELATION, correlation.as_deref()),
            (NO_READINGS, flag(!meaning.has_readings && !has_key)),
            (NAME_LEVELS, decoded.and(levels.as_deref())),
            (DECODE_ERROR, meaning.error.as_deref()),
            (ETAGS, meaning.etags.as_deref()),
            (CHILD, meaning.child.as_deref()),
            (DENIED, flag(meaning.is_denied)),
            (WITHHELD, flag(!is_home)),
            (RAW, text),
            (RAW_BASE64, base64.as_deref()),
            (CREATED, created),
        ];
        let given = facts.iter().filter_map(|(name, value)| Some((*name, (*value)?)));
        let user = self.user.iter().map(|(name, value)| (name.as_str(), value.as_str()));
        encode_parts(decoded.unwrap_or(&self.payload), given, user)
    }

    /// Reads the copy at home, which is the one that subscribers get. `device` is the one that it is stored under.
    pub fn read(content: &Content, device: &DeviceId) -> Option<Self> {
        is_home(content).then(|| Self::read_any(content, device)).flatten()
    }

    /// Reads any copy. `None`: the message did not come through the broker.
    pub fn read_any(content: &Content, device: &DeviceId) -> Option<Self> {
        let text = |name| content.system_property(name);
        let sender = text(SENDER).and_then(|sender| DeviceId::from_key(sender).ok());
        let user = content.application.iter().cloned();
        Some(Self {
            topic: topic(content)?.to_owned(),
            payload: raw(content),
            qos: text(QOS).and_then(|qos| qos.parse().ok()).unwrap_or(0),
            retain: text(RETAIN).is_some(),
            expires: text(EXPIRES).and_then(|ms| ms.parse().ok()).map(LogTime::new),
            sender: sender.unwrap_or_else(|| device.clone()),
            content_type: text(CONTENT_TYPE).map(str::to_owned),
            is_utf8: text(UTF8).is_some(),
            response_topic: text(RESPONSE_TOPIC).map(str::to_owned),
            correlation: binary(content, CORRELATION),
            user: user.map(|(name, value)| (name, value.unwrap_or_default())).collect(),
        })
    }
}

/// Reduces the posts of an isolated device to its telemetry, which is neither delivered on its topic nor retained.
pub fn isolate(posts: &mut Vec<TopicRecord>) {
    posts.retain(|post| post.key.is_none());
    for post in posts {
        post.retain = None;
        if let Some(mut content) = Content::decode(post.message.clone()).ok().filter(is_home) {
            content.system.push((WITHHELD.to_owned(), Some("1".to_owned())));
            post.message = content.encode();
        }
    }
}

/// Makes the expiry of a will count from its publication (MQTT 5.0, section 3.1.3.2.4). It is stored as counting from 0.
pub(crate) fn date_will(post: &mut TopicRecord, at: LogTime) {
    let Ok(mut content) = Content::decode(post.message.clone()) else { return };
    let Some((_, value)) = content.system.iter_mut().find(|(name, _)| name == EXPIRES) else {
        return;
    };
    let expires = value.as_deref().and_then(|ms| ms.parse().ok()).map(|ms| at.plus_ms(ms));
    *value = expires.map(|at| at.to_string());
    post.message = content.encode();
    if let Some(retain) = &mut post.retain {
        retain.expires = expires;
    }
}

pub fn topic(content: &Content) -> Option<&str> {
    content.system_property(TOPIC)
}

/// Whether it is stored as a publication, and not as its sender's telemetry.
pub(crate) fn has_sender(content: &Content) -> bool {
    content.system_property(SENDER).is_some()
}

/// The bytes that the sender has sent, for any message.
pub fn raw(content: &Content) -> Bytes {
    let text = content.system_property(RAW).map(|text| Bytes::copy_from_slice(text.as_bytes()));
    text.or_else(|| binary(content, RAW_BASE64)).unwrap_or_else(|| content.body.clone())
}

/// Whether a system property holds the payload.
pub fn is_payload(property: &str) -> bool {
    [RAW, RAW_BASE64].contains(&property)
}

/// The message with the bytes that its sender has sent as its body.
pub(crate) fn undecoded(message: Message) -> Message {
    let content = Content::decode(message.clone()).ok();
    let is_decoded = |content: &Content| content.system.iter().any(|(name, _)| is_payload(name));
    let Some(mut content) = content.filter(is_decoded) else { return message };
    content.body = raw(&content);
    content.system.retain(|(name, _)| !is_payload(name) && name != NAME_LEVELS);
    content.encode()
}

pub fn decode_error(content: &Content) -> Option<&str> {
    content.system_property(DECODE_ERROR)
}

pub(super) fn child(content: &Content) -> Option<&str> {
    content.system_property(CHILD)
}

pub fn is_denied(content: &Content) -> bool {
    content.system_property(DENIED).is_some()
}

/// Whether subscribers get this copy.
pub fn is_home(content: &Content) -> bool {
    topic(content).is_some() && content.system_property(WITHHELD).is_none()
}

fn binary(content: &Content, name: &str) -> Option<Bytes> {
    STANDARD.decode(content.system_property(name)?).ok().map(Bytes::from)
}

#[cfg(test)]
mod tests {
    use drover_core::broker::topic::key_of;
    use drover_core::message::Source;

    use super::*;

    #[test]
    fn a_forwarded_sample_has_the_time_of_its_measurement_or_of_its_first_hub() {
        let (created, enqueued) =
            ((CREATED, "2027-01-15T06:00:00Z"), (ENQUEUED, "2027-01-15T07:00:00.0000000Z"));
        let received = LogTime::new(1_800_000_000_000);
        for (user, hours) in [(vec![enqueued, created], 2), (vec![enqueued], 1), (vec![], 0)] {
            let user = user.into_iter().map(|(name, time)| (name.to_owned(), time.to_owned()));
            let plain = Publication::new(key_of("pump"), "pump", r#"{"t":1}"#);
            let meaning = Meaning { has_readings: true, ..Meaning::default() };
            let message = Publication { user: user.collect(), ..plain }.message(&meaning, true);
            let content = Content::decode(message).expect("a message");
            let samples = content.samples(received, Source::Telemetry);
            assert_eq!(samples[0].time, received.minus_ms(hours * 3_600_000));
        }
    }

    #[test]
    fn subscribers_get_what_was_published_and_rules_get_what_was_decoded() {
        let (pump, key) = (key_of("pump"), key_of("all"));
        let meaning = Meaning {
            decoded: Some(r#"{"t":1}"#.into()),
            has_readings: true,
            ..Meaning::default()
        };
        let pair = |name: &str, value: &str| (name.to_owned(), value.to_owned());
        for payload in [&b"1"[..], b"\xff\0", b"", br#"{"t":1}"#] {
            let sent = Publication {
                qos: 2,
                retain: true,
                expires: Some(LogTime::new(7)),
                content_type: Some("text/plain".to_owned()),
                is_utf8: true,
                response_topic: Some("a/b".to_owned()),
                correlation: Some(Bytes::from_static(b"\x80")),
                user: vec![pair("b", "1"), pair("a", ""), pair("b", "2")],
                ..Publication::new(pump.clone(), "pump/t", payload)
            };
            let content = |post: TopicRecord| Content::decode(post.message).expect("a message");
            let own = content(sent.post(None, &meaning, true));
            assert_eq!(Publication::read(&own, &pump).as_ref(), Some(&sent));
            assert_eq!(own.samples(LogTime::new(1), Source::Telemetry).len(), 1);
            let keyed = content(sent.post(Some(key.clone()), &Meaning::default(), true));
            assert_eq!(Publication::read(&keyed, &key).as_ref(), Some(&sent));
            let aside = sent.post(None, &Meaning::default(), false);
            assert_eq!(aside.retain, None);
            let aside = content(aside);
            assert_eq!((Publication::read(&aside, &pump), raw(&aside)), (None, sent.payload));
            assert!(aside.samples(LogTime::new(1), Source::Telemetry).is_empty());
        }
    }
}
