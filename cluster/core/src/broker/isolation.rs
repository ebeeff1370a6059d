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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::object;

    #[test]
    fn children_and_devices_with_the_tag_are_isolated() {
        let applies = |key, tags| applies(&DeviceId::from_key(key).unwrap(), &object(tags));
        assert!(applies("a~b", "{}") && applies("a", "{mqttIsolated:true}"));
        assert!(!applies("a", "{mqttIsolated:false}"));
    }

    #[test]
    fn only_an_update_that_names_the_tag_ends_the_isolation() {
        let (set, unset) = ("{mqttIsolated:true}", "{mqttIsolated:false}");
        for (known, mode, given, written) in [
            (set, TwinUpdate::Replace, None, Some(set)),
            (set, TwinUpdate::Replace, Some("{a:1}"), Some("{a:1,mqttIsolated:true}")),
            (set, TwinUpdate::Replace, Some(unset), Some(unset)),
            (set, TwinUpdate::Merge, None, None),
            ("{}", TwinUpdate::Replace, Some("{a:1}"), Some("{a:1}")),
        ] {
            assert_eq!(kept(&object(known), mode, given.map(object).as_ref()), written.map(object));
        }
    }
}
