//! A twin follows from the accepted changes.

use std::collections::BTreeMap;

use proptest::prelude::*;

use super::changes::log;
use super::replica::Replica;
use crate::change::Change;
use crate::device::DeviceSpec;
use crate::document::{Object, Value};
use crate::ids::{DeviceId, Version};
use crate::operations::{Create, Delete, DeviceChange, PatchReported, UpdateTwin};
use crate::twin::{Twin, TwinUpdate};

/// RFC 7396 as written in its section 2, over values and without using `document`.
fn merge_patch(target: Option<Value>, patch: &Value) -> Value {
    let Value::Object(patch) = patch else { return patch.clone() };
    let mut members =
        if let Some(Value::Object(members)) = target { members } else { Object::new() };
    for (name, value) in patch {
        let former = members.remove(name);
        if *value != Value::Null {
            members.insert(name.clone(), merge_patch(former, value));
        }
    }
    Value::Object(members)
}

fn fold(section: &mut Value, patch: &Object) {
    *section = merge_patch(Some(section.clone()), &Value::Object(patch.clone()));
}

/// The sections and versions of a twin, as accepted changes make them.
#[derive(Debug, Clone, PartialEq)]
struct TwinModel {
    tags: Value,
    desired: Value,
    reported: Value,
    versions: [u64; 3],
}

impl TwinModel {
    fn of(twin: &Twin) -> Self {
        Self {
            tags: Value::Object((*twin.tags).clone()),
            desired: Value::Object(twin.desired.properties.clone()),
            reported: Value::Object(twin.reported.properties.clone()),
            versions: [twin.version, twin.desired.version, twin.reported.version].map(Version::get),
        }
    }

    fn created(spec: &DeviceSpec) -> Self {
        let of = |document: &Object| merge_patch(None, &Value::Object(document.clone()));
        Self {
            tags: of(&spec.tags),
            desired: of(&spec.desired),
            reported: of(&Object::new()),
            versions: [1; 3],
        }
    }

    fn accept(&mut self, change: &DeviceChange) {
        if let DeviceChange::PatchReported(PatchReported { patch, .. }) = change {
            fold(&mut self.reported, patch);
            self.versions[2] += 1;
        }
        let DeviceChange::UpdateTwin(UpdateTwin { mode, tags, desired, .. }) = change else {
            return;
        };
        let replace = *mode == TwinUpdate::Replace;
        if replace {
            self.tags = Value::Object(Object::new());
            self.desired = Value::Object(Object::new());
        }
        if let Some(tags) = tags {
            fold(&mut self.tags, tags);
        }
        if let Some(desired) = desired {
            fold(&mut self.desired, desired);
        }
        self.versions[0] += 1;
        self.versions[1] += u64::from(replace || desired.is_some());
    }
}

proptest! {
    #[test]
    fn a_twin_is_the_fold_of_the_accepted_changes_and_versions_grow_by_one(log in log()) {
        let mut replica = Replica::default();
        let mut models: BTreeMap<DeviceId, TwinModel> = BTreeMap::new();
        for (batch, change) in log.iter().flat_map(|b| b.changes.iter().map(move |c| (b, c))) {
            let (applied, follows) = replica.change(change, batch.at);
            let Change::Device(id, change) = change else { continue };
            match (change, applied.outcome) {
                (_, Err(_)) => {}
                (DeviceChange::Create(Create { spec, .. }), Ok(_)) => {
                    models.insert(id.clone(), TwinModel::created(spec));
                }
                (DeviceChange::Delete(Delete { .. }), Ok(_)) => {
                    models.remove(id);
                    models.retain(|other, _| other.owner() != *id);
                }
                (change, Ok(_)) => models.get_mut(id).expect("it was created").accept(change),
            }
            for id in follows.iter().map(|(id, _)| id).chain([id]) {
                let twin = replica.records[id].twin.as_ref();
                prop_assert_eq!(twin.map(TwinModel::of), models.get(id).cloned());
            }
        }
    }
}
