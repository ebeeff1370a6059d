//! An isolated device owns no topics. It exchanges messages with the hub, but not with other clients of the broker (decision 67).
//!
//! The mark is a tag, so that queries find it, and exports, backups and undeletes keep it.

use crate::document::{Object, Value};
use crate::ids::DeviceId;
use crate::twin::TwinUpdate;

pub const TAG: &str = "mqttIsolated";

pub fn is_set(tags: &Object) -> bool {
    tags.get(TAG) == Some(&Value::Bool(true))
}

/// A child needs no tag: it never owns topics.
pub fn applies(id: &DeviceId, tags: &Object) -> bool {
    id.is_child() || is_set(tags)
}

pub fn set(tags: &mut Object) {
    tags.insert(TAG.to_owned(), Value::Bool(true));
}

/// The tags that an update writes. Only an update that names the tag can end the isolation, so a replacement keeps it.
pub fn kept(known: &Object, mode: TwinUpdate, given: Option<&Object>) -> Option<Object> {
    let mut written = given.cloned();
    if mode == TwinUpdate::Replace && is_set(known) {
        written.get_or_insert_default().entry(TAG.to_owned()).or_insert(Value::Bool(true));
    }
    written
}
