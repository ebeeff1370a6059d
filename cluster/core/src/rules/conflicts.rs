//! Finds rules that can undo each other's actions on one target.

use crate::definitions::Rule;
use crate::document::Object;
use crate::ids::DeviceId;

/// A target of `one` to which both rules send commands, or of which both write the same desired property.
pub fn contested<'a>(one: &'a Rule, other: &Rule) -> Option<&'a DeviceId> {
    let is_written = |key: &String| other.patches().any(|patch| patch.contains_key(key));
    let overlaps = one.commands().next().is_some() && other.commands().next().is_some()
        || one.patches().flat_map(Object::keys).any(is_written);
    one.to.iter().find(|target| overlaps && other.to.contains(*target))
}
