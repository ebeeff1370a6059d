//! The replacement of a device by one with another id: what the new one takes over, and where definitions name the old one.
//!
//! Two tags link the devices. A link counts for consumption only if both agree, because a scope can write the tags of its own devices.

use std::collections::{BTreeMap, BTreeSet};

use crate::broker::USER_TAG;
use crate::definitions::Kind;
use crate::document::{Object, Value};
use crate::firmware::reserved::is_reserved;
use crate::ids::DeviceId;

/// The tag of the old device. It has the id of the new one.
pub const REPLACED_BY: &str = "replacedBy";
/// The tag of the new device. It has the id of the old one.
pub const REPLACES: &str = "replaces";
/// The kinds in which a replacement rewrites the id.
pub const KINDS: [Kind; 4] = [Kind::Rule, Kind::Asset, Kind::Dashboard, Kind::Notification];

/// The device that one of the two tags names.
pub fn linked(tags: &Object, tag: &str) -> Option<DeviceId> {
    tags.get(tag)?.as_text()?.parse().ok()
}

/// The tags of the old device that the new one lacks, except those about its own origin.
pub fn copied_tags(old: &Object, new: &Object) -> Object {
    let mut tags = lacking(old, new);
    tags.retain(|key, _| ![REPLACED_BY, REPLACES, USER_TAG].contains(&key.as_str()));
    tags
}

/// The same for desired properties. Only campaigns offer firmware.
pub fn copied_desired(old: &Object, new: &Object) -> Object {
    let mut desired = lacking(old, new);
    desired.retain(|key, _| !is_reserved(key));
    desired
}

fn lacking(old: &Object, new: &Object) -> Object {
    let mut patch = Object::new();
    for (key, value) in old {
        if let (Value::Object(old), Some(Value::Object(new))) = (value, new.get(key)) {
            let inner = lacking(old, new);
            if !inner.is_empty() {
                patch.insert(key.clone(), Value::Object(inner));
            }
        } else if !new.contains_key(key) {
            patch.insert(key.clone(), value.clone());
        }
    }
    patch
}

#[derive(Debug, Clone)]
pub struct Replacement {
    pub old: DeviceId,
    pub new: DeviceId,
}

impl Replacement {
    /// The document of one of [`KINDS`] with the new id. A `scope` stays as it is, because it grants access.
    pub fn rewritten(&self, kind: Kind, document: &Object) -> Object {
        let mut document = document.clone();
        if kind != Kind::Asset {
            self.in_part(&mut document);
        } else if let Some(Value::Object(inputs)) = document.get_mut("inputs") {
            for input in inputs.values_mut() {
                if let Value::Object(selector) = input {
                    self.in_part(selector);
                } else {
                    self.in_ids(input);
                }
            }
        }
        document
    }

    /// It leaves out the members whose content is the user's own, such as `command`.
    fn in_part(&self, part: &mut Object) {
        for (key, value) in part {
            match (key.as_str(), value) {
                ("device" | "to", ids) => self.in_ids(ids),
                ("devices" | "where" | "when" | "until", Value::Text(text)) => {
                    *text = self.in_condition(text);
                }
                ("stable", Value::Object(inner)) => self.in_part(inner),
                ("widgets" | "lines" | "points", Value::Array(items)) => {
                    for item in items {
                        if let Value::Object(inner) = item {
                            self.in_part(inner);
                        }
                    }
                }
                _ => {}
            }
        }
    }

    /// An id, `DEVICE/MODULE`, or a list of them.
    fn in_ids(&self, value: &mut Value) {
        if let Value::Array(ids) = value {
            let before = ids.clone();
            for id in &mut *ids {
                self.in_ids(id);
            }
            if *ids != before {
                let mut seen = BTreeSet::new();
                ids.retain(|id| seen.insert(id.clone()));
            }
        } else if let Value::Text(id) = value
            && let Some(module) = id.strip_prefix(self.old.as_str())
            && (module.is_empty() || module.starts_with('/'))
        {
            *id = format!("{}{module}", self.new);
        }
    }

    fn in_condition(&self, text: &str) -> String {
        with_ids(text, |id| (id == self.old.as_str()).then(|| vec![&self.new]))
    }
}

/// The ids that a replacement would rewrite in a condition.
pub fn named_ids(condition: &str) -> BTreeSet<DeviceId> {
    let mut all = BTreeSet::new();
    with_ids(condition, |id| {
        all.extend(id.parse::<DeviceId>().ok());
        None
    });
    all
}

/// A condition in which each of these ids also stands for its former ones.
pub fn widened(condition: &str, formers: &BTreeMap<DeviceId, Vec<DeviceId>>) -> String {
    with_ids(condition, |id| {
        formers.get_key_value(id).map(|(id, all)| all.iter().chain([id]).collect())
    })
}

/// Rewrites the ids after `deviceId =`, `!=`, `IN` and `NIN`. Elsewhere the same text may be a type or a prefix.
fn with_ids<'a>(text: &str, mut instead: impl FnMut(&str) -> Option<Vec<&'a DeviceId>>) -> String {
    let (mut written, mut rest, mut is_id) = (String::new(), text, false);
    // Where the comparison of the id begins in `written`.
    let (mut is_in_list, mut comparison) = (false, 0);
    while !rest.is_empty() {
        let token;
        (token, rest) = rest.split_at(token_length(rest));
        let is_text = token.starts_with(['\'', '"']);
        if let Some(ids) = (is_id && is_text).then(|| instead(&unquoted(token))).flatten() {
            let quoted: Vec<_> =
                ids.iter().map(|id| format!("'{}'", id.as_str().replace('\'', "''"))).collect();
            if is_in_list || ids.len() == 1 {
                written.push_str(&quoted.join(", "));
            } else {
                let is_negated = written.split_off(comparison).contains(['!', '<']);
                written.extend([
                    if is_negated { " NIN [" } else { " IN [" },
                    quoted.join(", ").as_str(),
                    "]",
                ]);
            }
        } else {
            written.push_str(token);
        }
        match token.trim().to_ascii_lowercase().as_str() {
            "deviceid" | "$connectiondeviceid" => {
                (is_id, is_in_list, comparison) = (true, false, written.len());
            }
            "[" => is_in_list = true,
            "" | "=" | "==" | "!=" | "<>" | "in" | "nin" => {}
            other => is_id &= is_in_list && (is_text || other == ","),
        }
    }
    written
}

/// The length of the quoted text, the name, the comparison or the single character at the start.
fn token_length(text: &str) -> usize {
    let is_name = |it: char| it.is_alphanumeric() || "_$.-".contains(it);
    let mut characters = text.char_indices().peekable();
    let Some((_, first)) = characters.next() else { return 0 };
    if is_name(first) {
        return text.find(|it| !is_name(it)).unwrap_or(text.len());
    }
    if "=!<>".contains(first) {
        return text.find(|it: char| !"=!<>".contains(it)).unwrap_or(text.len());
    }
    if !matches!(first, '\'' | '"') {
        return first.len_utf8();
    }
    while let Some((place, character)) = characters.next() {
        if character == '\\' {
            characters.next();
        } else if character == first && characters.next_if(|it| it.1 == first).is_none() {
            return place + 1;
        }
    }
    text.len()
}

/// The only character of an id that needs an escape is `'`.
fn unquoted(token: &str) -> String {
    let inner = token.get(1..token.len() - 1).unwrap_or_default();
    inner.replace("''", "'").replace("\\'", "'")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::json::parse_object;
    use crate::testing::object;

    fn replacement(old: &str, new: &str) -> Replacement {
        Replacement { old: old.parse().unwrap(), new: new.parse().unwrap() }
    }

    #[test]
    fn a_condition_changes_only_where_it_compares_the_whole_id() {
        // X is rewritten, and m1 stays.
        for text in [
            "deviceId = X",
            "DEVICEID==X OR tags.deviceType = 'm1'",
            "deviceId != X AND tags.größe IN ['m1']",
            "deviceId IN ['m10', X, 'it''s'] OR 'm1' = tags.a",
            "NOT (deviceId NIN [X])",
            "$connectionDeviceId <> X",
            "deviceId >= 'm1' OR deviceId < 'm1'",
            "STARTS_WITH(deviceId, 'm1') OR tags.deviceId = 'm1'",
            r#"tags.note = "deviceId = 'm1'" OR tags.a = '\'' OR deviceId = X"#,
        ] {
            let written = replacement("m1", "m9").in_condition(&text.replace('X', "'m1'"));
            assert_eq!(written, text.replace('X', "'m9'"));
        }
        let written = replacement("o'a", "o'b").in_condition(r#"deviceId IN ["o'a", 'o\'a']"#);
        assert_eq!(written, "deviceId IN ['o''b', 'o''b']");
    }

    #[test]
    fn an_id_in_a_condition_also_stands_for_its_former_ones() {
        let Replacement { old, new } = replacement("a", "b");
        let formers = BTreeMap::from([(new.clone(), vec![old])]);
        for (text, expected) in [
            ("deviceId='b' OR tags.x = 'b'", "deviceId IN ['a', 'b'] OR tags.x = 'b'"),
            ("NOT (deviceId <> 'b')", "NOT (deviceId NIN ['a', 'b'])"),
            ("deviceId NIN ['b', 'c']", "deviceId NIN ['a', 'b', 'c']"),
        ] {
            assert!(named_ids(text).contains(&new));
            assert_eq!(widened(text, &formers), expected);
        }
    }

    #[test]
    fn a_document_changes_only_where_it_names_devices() {
        // X is rewritten, and low stays.
        for (kind, text) in [
            (Kind::Asset, r#"{"label":"low","inputs":{"a":"X","b":["X/ai","lower"]}}"#),
            (Kind::Asset, r#"{"inputs":{"to":{"where":"deviceId = 'X'"}}}"#),
            (Kind::Rule, r#"{"to":["X"],"escalation":{"to":"low"},"command":{"device":"low"}}"#),
            (Kind::Rule, r#"{"stable":{"devices":"deviceId = 'X'"},"scope":"deviceId = 'low'"}"#),
            (Kind::Dashboard, r#"{"widgets":[{"device":"X","lines":[{"device":"X"}]}]}"#),
            (Kind::Dashboard, r#"{"widgets":[{"points":[{"device":"X","label":"low"}]}]}"#),
            (Kind::Notification, r#"{"devices":"deviceId IN ['X']","severity":"low"}"#),
        ] {
            let [before, after] =
                ["low", "new"].map(|id| parse_object(text.replace('X', id).as_bytes()).unwrap());
            assert_eq!(replacement("low", "new").rewritten(kind, &before), after, "{text}");
        }
        let both = replacement("a", "b").rewritten(Kind::Rule, &object("{to:[a,b,c]}"));
        assert_eq!(both, object("{to:[b,c]}"));
    }

    #[test]
    fn the_new_device_keeps_its_own_values_and_gets_no_links_or_offers() {
        let old = object("{a:1,b:2,at:{hall:3,row:1},replaces:x,replacedBy:y,mqttUser:z}");
        assert_eq!(copied_tags(&old, &object("{b:5,at:{row:2}}")), object("{a:1,at:{hall:3}}"));
        let old = object("{rate:5,firmware:{id:x}}");
        assert_eq!(copied_desired(&old, &Object::new()), object("{rate:5}"));
    }
}
