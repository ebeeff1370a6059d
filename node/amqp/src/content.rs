//! Writes the properties of a stored message, for devices and for consumers alike.

use std::collections::BTreeMap;

use drover_cluster::wire::message::Content;
use drover_core::documents::parse_time;
use drover_core::ids::LogTime;

use crate::codec::Writer;
use crate::codec::message::{Id, Properties, section};

const CREATION_TIME: &str = "iothub-creation-time-utc";

pub(crate) fn properties<'a>(content: &'a Content, to: &'a str) -> Properties<'a> {
    let given = |name| content.system_property(name);
    Properties {
        message_id: given("message-id"),
        user_id: given("user-id"),
        to: Some(to),
        correlation_id: given("correlation-id").map(Id::Text),
        content_type: given("content-type"),
        content_encoding: given("content-encoding"),
        expiry: given("absolute-expiry-time").and_then(parse_time).map(LogTime::get),
    }
}

/// Writes the section of application properties, if there are any. `added` is one of the hub's own.
pub(crate) fn write_application(
    message: &mut Writer<'_>,
    content: &Content,
    added: Option<(&str, &str)>,
) {
    let given = content.application.iter().map(|(key, value)| (key.as_str(), value.as_deref()));
    let created = content.system_property(CREATION_TIME).map(|time| (CREATION_TIME, time));
    let own = created.into_iter().chain(added).map(|(key, value)| (key, Some(value)));
    // Over MQTT a key can come twice. A map with such keys is illegal, and would stop a strict consumer.
    let all: BTreeMap<_, _> = given.chain(own).collect();
    if !all.is_empty() {
        message.described(section::APPLICATION).map(|map| {
            for (key, value) in all {
                map.string(key).maybe(value, Writer::string);
            }
        });
    }
}
