//! Reads for the corrections of readings.

use std::ops::Range;

use drover_core::ids::{DeviceId, LogTime, Offset};
use drover_core::operations::ImportVersion;
use drover_core::readings::corrections::Corrections;
use minicbor::{Decode, Encode};

use super::view::{Read, ReadError, ShardView};
use crate::storage::readings::Subject;
use crate::storage::{corrections, state};

/// The corrections of a device, and whether retention has deleted its messages in one of the periods.
#[derive(Debug, Clone, Encode, Decode)]
pub(crate) struct GetCorrections {
    #[n(0)]
    pub(crate) device: DeviceId,
    #[n(1)]
    pub(crate) periods: Vec<Range<LogTime>>,
}

impl Read for GetCorrections {
    type Answer = (ImportVersion, Corrections, bool);

    fn run(&self, view: &ShardView<'_>) -> Result<Self::Answer, ReadError> {
        // The version is read first: a correction that is applied meanwhile changes it.
        let device = view.device(&self.device)?;
        let mut all = corrections::of(view.store, view.shard, &self.device)?;
        all.0.retain(|it| it.generation == device.generation);
        let losses = Subject::of(view.store, view.shard, &device).losses()?;
        let is_lost = self.periods.iter().any(|times| losses.in_messages(times).is_some());
        Ok((ImportVersion::of(&device), all, is_lost))
    }
}

/// Whether the rollups have the item at this offset. If not, the leader makes them at once.
#[derive(Debug, Encode, Decode)]
#[cbor(transparent)]
pub(crate) struct AskForRollups(#[n(0)] pub(crate) Offset);

impl Read for AskForRollups {
    type Answer = bool;

    fn run(&self, view: &ShardView<'_>) -> Result<bool, ReadError> {
        let is_done = self.0 < state::stream(view.store, view.shard)?.sealed.rolled_until();
        if !is_done {
            view.shared.history.hurried.send_if_modified(|all| {
                let known = all.get(&view.shard).copied();
                all.insert(view.shard, known.unwrap_or_default().max(self.0));
                known < Some(self.0)
            });
        }
        Ok(is_done)
    }
}
