//! Finds rules that can undo each other's actions on one target.

use crate::definitions::Rule;
use crate::document::Object;
use crate::ids::DeviceId;
use crate::query::Expression;
use crate::query::fleet::{Attribute, Row};

/// Whether both rules send commands, or both write the same desired property.
pub fn overlap(one: &Rule, other: &Rule) -> bool {
    let is_written = |key: &String| other.patches().any(|patch| patch.contains_key(key));
    one.commands().next().is_some() && other.commands().next().is_some()
        || one.patches().flat_map(Object::keys).any(is_written)
}

/// Whether the actions of a rule go to a device, as a target or as the watched one. `row` is `None` if it does not exist.
pub fn acts_on(rule: &Rule, device: &DeviceId, row: Option<Row<'_>>) -> bool {
    if rule.has_targets() {
        return rule.to.contains(device);
    }
    watches(rule, row)
}

/// Whether the condition `devices` of a rule holds for a device.
pub fn watches(rule: &Rule, row: Option<Row<'_>>) -> bool {
    let devices = Expression::condition(rule.devices.as_deref().unwrap_or_default());
    let devices: Expression<Attribute> = devices.unwrap_or(Expression::Undefined);
    row.is_some_and(|row| devices.holds(&row) == Ok(true))
}
