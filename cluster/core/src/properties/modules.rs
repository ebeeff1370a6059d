//! A module exists only with its device, and has its status.

use proptest::prelude::*;

use super::changes::log;
use super::replica::Replica;
use crate::change::Change;
use crate::device::{Device, Status};
use crate::operations::{DeviceChange, Update};

/// A change that is never proposed: a module's status moves only with its device's.
fn gives_a_module_its_own_status(change: &Change) -> bool {
    matches!(change, Change::Device(id, DeviceChange::Update(Update { status: Some(_), .. })) if id.is_module())
}

proptest! {
    #[test]
    fn a_module_is_there_while_its_device_is_and_shares_its_status(log in log()) {
        let mut replica = Replica::default();
        for (batch, change) in log.iter().flat_map(|b| b.changes.iter().map(move |c| (b, c))) {
            if gives_a_module_its_own_status(change) {
                continue;
            }
            replica.change(change, batch.at);
            let identities = || replica.records.values().filter_map(|of| of.device.as_ref());
            let modules: Vec<&Device> = identities().filter(|one| one.id.is_module()).collect();
            let mut listed = 0;
            for device in identities() {
                listed += device.modules.len();
            }
            prop_assert_eq!(listed, modules.len());
            for module in modules {
                let owner = replica.records[&module.id.owner()].device.as_ref();
                let owner = owner.expect("its device is there");
                prop_assert!(owner.modules.iter().any(|name| owner.id.module(name) == module.id));
                prop_assert_eq!(owner.status, module.status);
                prop_assert!(module.status == Status::Enabled || module.presence.live().is_none());
            }
        }
    }
}
