//! Rules between a device and its modules.
//!
//! A module is an identity like a device, with records of its own in the same shard. It exists only while its device does, and
//! may connect only while its device may: deleting or disabling a device does the same to its modules in the same log entry.
//! `shard` has the rules of a single identity, and the shell loads and stores the records.

use crate::definitions::Scope;
use crate::device::{Condition, Device, Status};
use crate::ids::{DeviceId, ModuleId};
use crate::operations::{Delete, DeleteCause, DeviceChange, Undelete, Update, needs_gateway};
use crate::refusal::Refusal;

/// How many modules a device may have (Azure IoT Hub: device twins).
pub const MODULES_MAX: usize = 50;

/// The other record that a change needs: the device of a module, or the gateway of a child.
pub fn owner_needed(id: &DeviceId, change: &DeviceChange) -> Option<DeviceId> {
    if id.is_module() {
        return change.facts().registers.then(|| id.owner());
    }
    (needs_gateway(id, change) || matches!(change, DeviceChange::Delete(_)))
        .then(|| id.gateway())
        .flatten()
}

/// The identities whose history cutoffs count for a change: the device of a module, and the gateway of a child.
pub fn starts_needed(id: &DeviceId, change: &DeviceChange) -> Vec<DeviceId> {
    let facts = change.facts();
    if facts.alarms || facts.registers { Scope::above(id) } else { Vec::new() }
}

/// Checks whether this device may get one more module. Returns the module's status.
pub(crate) fn admit(owner: Option<&Device>, module: &DeviceId) -> Result<Status, Refusal> {
    let Some(owner) = owner else {
        return Err(Refusal::DeviceNotFound { device: module.owner() });
    };
    if owner.asset.is_some() {
        return Err(Refusal::IsAsset { asset: owner.id.clone() });
    }
    if owner.modules.len() >= MODULES_MAX {
        return Err(Refusal::TooManyModules { device: owner.id.clone(), limit: MODULES_MAX });
    }
    Ok(owner.status)
}

/// The id of the module within its device; `None` for a device.
pub(crate) fn name(id: &DeviceId) -> Option<ModuleId> {
    let (_, module) = id.names();
    module.map(|module| module.parse().expect("the id was made from it"))
}

/// The changes of its modules when a device is deleted.
pub(crate) fn deleted_with(device: &Device, cause: DeleteCause) -> Vec<(DeviceId, DeviceChange)> {
    of_each(device, &Delete::because(cause).into())
}

/// The changes of its modules when a device is undeleted.
pub(crate) fn undeleted_with(device: &Device) -> Vec<(DeviceId, DeviceChange)> {
    of_each(device, &Undelete { deletion: None, replaces: None, isolates: false }.into())
}

/// The changes of its modules when a device gets a new status.
pub(crate) fn updated_with(device: &Device) -> Vec<(DeviceId, DeviceChange)> {
    let update = DeviceChange::Update(Update {
        if_match: Condition::Any,
        status: Some(device.status),
        status_reason: None,
        authentication: None,
    });
    of_each(device, &update)
}

fn of_each(device: &Device, change: &DeviceChange) -> Vec<(DeviceId, DeviceChange)> {
    let of = |module| (device.id.module(module), change.clone());
    device.modules.iter().map(of).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::{Etag, GenerationId, LogTime, Offset};
    use crate::operations::{Decide, Verdict};
    use crate::testing::spec;

    #[test]
    fn a_device_has_fifty_modules_at_most_and_they_come_back_with_it() {
        let id: DeviceId = "pump".parse().expect("a legal id");
        let mut device = Device::new(id.clone(), GenerationId::new(1), &spec(), 0, LogTime::new(0));
        for number in 0..=50 {
            let module: ModuleId = format!("m{number}").parse().expect("a legal id");
            if admit(Some(&device), &id.module(&module)).is_ok() {
                device.modules.insert(module);
            }
        }
        assert_eq!(undeleted_with(&device).len(), 50);
    }

    #[test]
    fn a_child_needs_its_gateway_for_its_deletion_and_the_start_above_for_its_alarms() {
        let [gateway, child] = ["hall", "hall~pump"].map(|id| id.parse::<DeviceId>().unwrap());
        let delete = Delete::because(DeleteCause::Moved).into();
        assert_eq!(owner_needed(&child, &delete), Some(gateway.clone()));
        let (origin, cause) = (Etag::new(1), Offset::new(0));
        let decide =
            Decide { rule: "warm".to_owned(), origin, cause, verdict: Verdict::Clear }.into();
        assert_eq!(owner_needed(&child, &decide), None);
        assert_eq!(starts_needed(&child, &decide), [gateway]);
    }
}
