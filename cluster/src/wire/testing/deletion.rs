//! Generators of deleted identities, and of the changes that undo deletions.

use drover_core::change::DeviceChange;
use drover_core::deletion::{Deletion, DeletionStamp, Successor};
use drover_core::ids::{GenerationId, LogTime, Offset};
use drover_core::operations::{ForgetDeletions, Undelete};
use drover_core::shard::packed_twin::PackedTwin;
use proptest::prelude::*;

pub(crate) fn changes() -> [DeviceChange; 2] {
    let (deletion, replaces) = (Some(Offset::new(1)), Some(GenerationId::new(2)));
    [Undelete { deletion, replaces, isolates: true }.into(), ForgetDeletions::ALL.into()]
}

pub(crate) fn deletion() -> impl Strategy<Value = Deletion> {
    (super::device(), super::twin()).prop_map(|(device, twin)| Deletion {
        stamp: DeletionStamp { at: LogTime::new(1), offset: Offset::new(9) },
        device,
        twin: PackedTwin::new(twin),
        owner: Some(GenerationId::new(2)),
        is_with_device: true,
        has_revoked: false,
        former: vec![Offset::new(0)..Offset::new(3), Offset::new(5)..Offset::new(7)],
        successor: Some(Successor::Undeleted),
        alarms: None,
    })
}
