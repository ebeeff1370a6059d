//! The differences between two past states of a device.

use super::partial::PATH_BYTES_MAX;
use super::{OpenAlarm, PastState};
use crate::document::{Object, Value};
use crate::documents::{self, members, text};

/// A value that differs.
#[derive(Debug, Clone, PartialEq)]
pub struct Difference {
    /// Such as `properties.desired.rate`.
    pub path: String,
    /// `None`: it was not there.
    pub before: Option<Value>,
    pub after: Option<Value>,
}

#[derive(Debug, Clone, PartialEq)]
pub struct Comparison {
    /// In the order of their paths.
    pub differences: Vec<Difference>,
    /// The paths that cannot be compared, because one of the values is not known, or not entirely.
    pub unknown: Vec<String>,
}

/// Versions and times are left out: they differ after each write, even if it has changed nothing.
pub fn compare(before: &PastState, after: &PastState) -> Comparison {
    let mut unknown = [&before.unknown[..], &after.unknown[..]].concat();
    unknown.sort_unstable();
    unknown.dedup();
    let mut differences = Vec::new();
    differ("", &document(before), &document(after), &mut differences);
    let is_known = |difference: &Difference| {
        !unknown
            .iter()
            .any(|path| is_below(&difference.path, path) || is_below(path, &difference.path))
    };
    differences.retain(is_known);
    Comparison { differences, unknown }
}

fn is_below(path: &str, parent: &str) -> bool {
    path.strip_prefix(parent).is_some_and(|rest| rest.is_empty() || rest.starts_with('.'))
}

fn document(then: &PastState) -> Object {
    let twin = &then.twin;
    let properties = members([
        ("desired", Value::Object(twin.desired.clone())),
        ("reported", Value::Object(twin.reported.clone())),
    ]);
    let mut shown = members([
        ("tags", Value::Object(twin.tags.clone())),
        ("properties", Value::Object(properties)),
        ("alarms", Value::Object(then.alarms.iter().map(alarm).collect())),
    ]);
    if let Some((status, reason)) = &then.identity {
        let status = status.name();
        let status =
            reason.as_ref().map_or(status.to_owned(), |reason| format!("{status}: {reason}"));
        shown.insert("status".to_owned(), text(status));
    }
    if let Some(connection) = &then.connection {
        let state = match (connection.is_connected, connection.node) {
            (false, _) => "disconnected".to_owned(),
            (true, None) => "connected".to_owned(),
            (true, Some(node)) => format!("connected to node {node}"),
        };
        shown.insert("connection".to_owned(), text(state));
    }
    shown
}

fn alarm(OpenAlarm { alarm, .. }: &OpenAlarm) -> (String, Value) {
    let mut shown = documents::alarm(alarm);
    for name in ["rule", "isActive", "causeOffset"] {
        shown.remove(name);
    }
    (alarm.rule.clone(), Value::Object(shown))
}

/// Adds the members that differ. Objects that are on both sides are compared member by member.
fn differ(path: &str, before: &Object, after: &Object, found: &mut Vec<Difference>) {
    let mut keys: Vec<_> = before.keys().chain(after.keys()).collect();
    keys.sort_unstable();
    keys.dedup();
    for key in keys {
        let path = if path.is_empty() { key.clone() } else { format!("{path}.{key}") };
        match (before.get(key), after.get(key)) {
            (Some(Value::Object(before)), Some(Value::Object(after)))
                if path.len() <= PATH_BYTES_MAX =>
            {
                differ(&path, before, after, found);
            }
            (before, after) if before == after => {}
            (before, after) => {
                let (before, after) = (before.cloned(), after.cloned());
                found.push(Difference { path, before, after });
            }
        }
    }
}
