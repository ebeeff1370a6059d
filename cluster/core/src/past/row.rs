//! A device of an earlier time as queries see it: a document with the part of `SELECT *` that events can restore.
//!
//! All other names, such as `etag` and `$metadata`, are undefined in the past.

use super::PastState;
use crate::document::{Object, Value};
use crate::documents::{self, iso_time, members, text};
use crate::ids::{DeviceId, LogTime, Version};
use crate::query::fleet::Attribute;
use crate::query::{Datum, Scope, Selectable, firmware};

const TOLD: [&str; 9] = [
    "deviceId",
    "moduleId",
    "status",
    "statusReason",
    "connectionState",
    "version",
    "tags",
    "properties",
    WAS_CONNECTED,
];
const ACTIVITY: &str = "lastActivityTime";
const WAS_CONNECTED: &str = "wasConnected";

#[derive(Debug, Clone, PartialEq)]
pub struct PastRow(pub Object);

impl PastRow {
    /// Of a device about which nothing else is known.
    pub fn unknown(device: &DeviceId) -> Self {
        let (device_id, module_id) = device.names();
        let mut row = members([("deviceId", text(device_id))]);
        row.extend(module_id.map(|id| ("moduleId".to_owned(), text(id))));
        Self(row)
    }

    /// The statement that reads the present rows of `devices` or `devices.modules`. `SELECT *` would leave out `wasConnected`.
    pub fn statement(collection: &str) -> String {
        format!("SELECT {}, {ACTIVITY} FROM {collection}", TOLD.join(", "))
    }

    /// Of a device without events since `at`, from its present row of [`Self::statement`].
    pub fn unchanged(mut present: Object, at: LogTime) -> Self {
        // Telemetry is activity without an event. Times in ISO 8601 are ordered like their texts.
        let is_older = |time: &Value| matches!(time, Value::Text(time) if *time <= iso_time(at));
        present.retain(|name, value| {
            TOLD.contains(&name.as_str()) || name == ACTIVITY && is_older(value)
        });
        if let Some(Value::Object(properties)) = present.get_mut("properties") {
            for section in properties.values_mut() {
                if let Value::Object(section) = section {
                    section.remove("$metadata");
                }
            }
        }
        Self(present).with_firmware()
    }

    /// Of a device whose events were read. If it was disconnected, the end of its connection counts as its last activity.
    pub fn told(device: &DeviceId, then: &PastState) -> Self {
        let Self(mut row) = Self::unknown(device);
        let mut set = |name: &str, value| drop(row.insert(name.to_owned(), value));
        if let Some((status, reason)) = &then.identity {
            set("status", text(status.name()));
            if let Some(reason) = reason {
                set("statusReason", text(reason));
            }
        }
        if let Some(connection) = &then.connection {
            let state = if connection.is_connected { "Connected" } else { "Disconnected" };
            set("connectionState", text(state));
            set(WAS_CONNECTED, Value::Bool(connection.is_connected || connection.since.is_some()));
            if let Some(ended) = connection.since.filter(|_| !connection.is_connected) {
                set(ACTIVITY, text(iso_time(ended)));
            }
        }
        let twin = &then.twin;
        let desired = section(&twin.desired, twin.desired_version);
        let reported = section(&twin.reported, twin.reported_version);
        set("version", documents::version(twin.version));
        set("tags", Value::Object(twin.tags.clone()));
        set("properties", Value::Object(members([("desired", desired), ("reported", reported)])));
        Self(row).with_firmware()
    }

    /// Adds the version and the hardware. The past of campaigns is not restored.
    fn with_firmware(mut self) -> Self {
        let section = |path: &[&str]| {
            path.iter().try_fold(&self.0, |object, key| {
                if let Value::Object(inner) = object.get(*key)? { Some(inner) } else { None }
            })
        };
        let sections = section(&["tags"]).zip(section(&["properties", "reported"]));
        let known = sections.map(|(tags, reported)| firmware::reported(tags, reported));
        let known = known.filter(|known| !known.is_empty());
        self.0.extend(known.map(|known| (firmware::NAME.to_owned(), Value::Object(known))));
        self
    }
}

fn section(properties: &Object, version: Version) -> Value {
    let mut section = properties.clone();
    section.insert("$version".to_owned(), documents::version(version));
    Value::Object(section)
}

impl Scope<Attribute> for PastRow {
    fn get<'a>(&'a self, attribute: &'a Attribute) -> Datum<'a> {
        attribute.find_in(&self.0).map_or(Datum::Undefined, Datum::from)
    }
}

impl Selectable for PastRow {
    fn is_module(&self) -> bool {
        self.0.contains_key("moduleId")
    }

    fn column(&self, attribute: &Attribute) -> Option<Value> {
        attribute.find_in(&self.0).cloned()
    }

    fn whole(&self) -> Object {
        let mut row = self.0.clone();
        row.remove(firmware::NAME);
        row.remove(WAS_CONNECTED);
        row
    }
}
