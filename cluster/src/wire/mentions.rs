//! Finds the data of a child in the stored messages of its gateway, for an erasure (`docs/decisions/0090`).
//!
//! A message about one child names it in a property. All others are searched: batches, lists, log lines, messages that could not
//! be decoded, and publications of back ends. A name can be a common word, so it counts only where gateways put names.

use std::collections::BTreeSet;

use drover_core::change::Message;
use drover_core::document::{Object, Value};
use drover_core::ids::DeviceId;
use drover_core::json::{parse_value, render_value};

use super::message::Content;
use super::publication::{self, Meaning, Publication};

/// The reported property with the name that a child has in the topics of Zigbee2MQTT.
const ALIAS: &str = "friendlyName";
/// The members of Zigbee2MQTT's requests and events that have such a name.
const ALIAS_KEYS: [&str; 5] = ["device", "friendly_name", "from", "id", "to"];
/// The topics of ThingsBoard name no child. Those below the second prefix are about the gateway itself.
const THINGSBOARD: [&str; 2] = ["v1/", "v1/devices/"];

/// The ways in which messages name one child.
#[derive(Debug)]
pub(crate) struct Mentions {
    pub(crate) gateway: DeviceId,
    name: String,
    /// The name in lower case, if it is an EUI-64. That is unique, so it counts anywhere.
    address: Option<String>,
    aliases: BTreeSet<String>,
}

/// What is left of a message without the child.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Left {
    All,
    Nothing,
    Rest(Box<Publication>),
}

impl Mentions {
    /// `None`: it is no child.
    pub(crate) fn of(child: &DeviceId) -> Option<Self> {
        let name = child.child_name().filter(|_| !child.is_module())?;
        let digits = name.trim_start_matches("0x");
        let is_address = digits.len() == 16 && digits.bytes().all(|it| it.is_ascii_hexdigit());
        let address = is_address.then(|| digits.to_ascii_lowercase());
        Some(Self { gateway: child.gateway()?, name, address, aliases: BTreeSet::new() })
    }

    pub(crate) fn may_have_aliases(&self) -> bool {
        self.address.is_some()
    }

    /// Learns from reported properties that the child has had.
    pub(crate) fn learn(&mut self, reported: &Object) {
        let alias = reported.get(ALIAS).and_then(Value::as_text).filter(|it| !it.is_empty());
        self.aliases.extend(alias.map(str::to_owned));
    }

    /// `key`: the gateway, or the key of common topics, under which the message is stored.
    pub(crate) fn left_of(&self, key: &DeviceId, content: &Content) -> Left {
        let Some(sent) = Publication::read_any(content, key) else { return Left::All };
        if *key != self.gateway && sent.sender != self.gateway {
            return Left::All;
        }
        if let Some(child) = publication::child(content) {
            return if child == self.name { Left::Nothing } else { Left::All };
        }
        let is_own = has_own_readings(content) || sent.topic.starts_with(THINGSBOARD[1]);
        if is_own && self.address.is_none() {
            return Left::All;
        }
        let is_level = !sent.topic.starts_with(THINGSBOARD[0])
            && sent.topic.split('/').skip(1).any(|level| level == self.name);
        if is_level || self.is_in_text(&sent.topic) {
            return Left::Nothing;
        }
        let Ok(mut body) = parse_value(&sent.payload) else {
            let text = String::from_utf8_lossy(&sent.payload);
            let is_named = self.is_in_text(&text) || text.contains(&format!("\"{}\"", self.name));
            return if is_named { Left::Nothing } else { Left::All };
        };
        let mut is_changed = false;
        if let Value::Object(members) = &mut body {
            if members.get("device").and_then(Value::as_text) == Some(self.name.as_str()) {
                return Left::Nothing;
            }
            is_changed = members.remove(&self.name).is_some();
        }
        if self.prune(&mut body, &mut is_changed) {
            return Left::Nothing;
        }
        if !is_changed {
            return Left::All;
        }
        Left::Rest(Box::new(Publication { payload: render_value(&body).into(), ..sent }))
    }

    /// Removes the members whose keys name the child, and the items about it. Returns whether the value is about it as a whole.
    fn prune(&self, value: &mut Value, is_changed: &mut bool) -> bool {
        match value {
            Value::Text(text) => self.is_in_text(text),
            Value::Array(items) => {
                let count = items.len();
                items.retain_mut(|item| !self.prune(item, is_changed));
                *is_changed |= items.len() < count;
                false
            }
            Value::Object(members) => {
                let count = members.len();
                members.retain(|key, _| !self.is_in_text(key));
                *is_changed |= members.len() < count;
                // A successor may have taken over an alias, and has its own address beside it.
                let has_alias = !members.contains_key("ieee_address")
                    && ALIAS_KEYS
                        .iter()
                        .filter_map(|key| members.get(*key)?.as_text())
                        .any(|text| self.aliases.contains(text));
                has_alias || members.values_mut().any(|member| self.prune(member, is_changed))
            }
            Value::Null | Value::Bool(_) | Value::Integer(_) | Value::Decimal(_) => false,
        }
    }

    /// An alias counts in a topic of the gateway, and in the quotes of a log line.
    fn is_in_text(&self, text: &str) -> bool {
        let has_alias = |alias: &String| {
            text.match_indices(alias.as_str()).any(|(at, _)| {
                let (before, after) = (&text[..at], &text[at + alias.len()..]);
                let base = before.strip_suffix('/');
                if base.is_some_and(|base| base.ends_with(self.gateway.as_str())) {
                    after.is_empty() || after.starts_with(['/', '\''])
                } else {
                    before.ends_with('\'') && after.starts_with('\'')
                }
            })
        };
        self.address.as_deref().is_some_and(|it| text.to_ascii_lowercase().contains(it))
            || self.aliases.iter().any(has_alias)
    }
}

fn has_own_readings(content: &Content) -> bool {
    content.has_readings() && !publication::has_sender(content)
}

/// The rest of an erased message, if it may be the only copy of some data. Siblings that were not refused have their own.
pub(crate) fn only_copy(erased: &Content, rest: &Publication) -> Option<Message> {
    let is_only = publication::decode_error(erased).is_some()
        || publication::is_denied(erased)
        || has_own_readings(erased);
    let error = Some("this is the rest of an earlier message, without an erased child".to_owned());
    is_only.then(|| rest.message(&Meaning { error, ..Meaning::default() }, false))
}

#[cfg(test)]
mod tests {
    use super::*;

    const EUI: &str = "00124b00000000ab";

    /// `=`: the message stays. An empty text: nothing is left.
    fn left(name: &str, topic: &str, payload: &str) -> String {
        let gateway: DeviceId = "gw".parse().expect("a legal id");
        let mut mentions = Mentions::of(&gateway.child(name).expect("an id")).expect("a child");
        mentions.learn(&[(ALIAS.to_owned(), Value::Text("light".to_owned()))].into());
        let [topic, payload] = [topic, payload].map(|text| text.replace("EUI", EUI));
        let sent = Publication::new(gateway.clone(), topic, payload);
        let content = Content::decode(sent.message(&Meaning::default(), true)).expect("a message");
        match mentions.left_of(&gateway, &content) {
            Left::All => "=".to_owned(),
            Left::Nothing => String::new(),
            Left::Rest(rest) => String::from_utf8_lossy(&rest.payload).into_owned(),
        }
    }

    #[test]
    fn a_name_counts_only_where_gateways_put_names() {
        for (topic, payload, expected) in [
            ("v1/gateway/telemetry", r#"{"\u0061":[1],"b":[{"a":"a"}]}"#, r#"{"b":[{"a":"a"}]}"#),
            ("v1/gateway/telemetry", r#"{"b":[{"a":1}],"aa":[]}"#, "="),
            ("v1/gateway/telemetry", r#"{"a":[{"t":"#, ""),
            ("v1/gateway/other", r#"{"device":"a"}"#, ""),
            ("v1/devices/me/attributes", r#"{"a":1}"#, "="),
            ("spBv1.0/g/DCMD/n/a", "?", ""),
            ("spBv1.0/g/DCMD/n/aa", "a", "="),
        ] {
            assert_eq!(left("a", topic, payload), expected, "{topic} {payload}");
        }
    }

    #[test]
    fn an_address_counts_anywhere_and_lists_keep_the_siblings() {
        let list = r#"[{"ieee_address":"0xEUI"},{"bindings":[{"target":"0xEUI"}],"type":"light"}]"#;
        for (topic, payload, expected) in [
            ("gw/bridge/devices", list, r#"[{"bindings":[],"type":"light"}]"#),
            ("gw/bridge/devices", r#"[{"friendly_name":"light","ieee_address":"0x1"}]"#, "="),
            ("gw/bridge/info", r#"{"devices":{"0xEUI":{},"0x1":{}}}"#, r#"{"devices":{"0x1":{}}}"#),
            ("gw/bridge/logging", r#"{"message":"MQTT publish: topic 'gw/light', payload"}"#, ""),
            ("gw/bridge/logging", r#"{"message":"Failed to ping 'light'"}"#, ""),
            ("gw/bridge/logging", r#"{"message":"topic 'gw/light 2' is a light"}"#, "="),
            ("gw/bridge/request/device/remove", r#"{"id":"light"}"#, ""),
            ("gw/light/set", "ON", ""),
            ("homeassistant/light/0xEUI/light/config", "{}", ""),
            ("homeassistant/light/0x1/light/config", "{}", "="),
            ("gw/up", r#"{"end_device_ids":{"dev_eui":"00124B00000000AB"},"join_accept":{}}"#, ""),
        ] {
            assert_eq!(left(EUI, topic, payload), expected, "{topic} {payload}");
        }
    }
}
