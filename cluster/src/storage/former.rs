//! Tells the items of a device from those of former devices with its id, for readers of a whole stream.
//!
//! Apply lists each device that is created while the stream has items of its id. So the list is empty unless ids are reused.

use std::collections::{BTreeMap, BTreeSet};

use drover_core::ids::{DeviceId, Offset, ShardId};
use drover_core::message::StoredMessage;
use minicbor::{Decode, Encode};

use super::scan::{first_id, for_each};
use super::segments::Segment;
use super::state::decoded;
use super::{Error, Storage, Table, Write, keys};
use crate::wire::record;

/// The items of former devices in a shard. For each reused id, it has the first offset of the present device.
#[derive(Debug, Default, Encode, Decode)]
#[cbor(transparent)]
pub struct Former(#[n(0)] BTreeMap<DeviceId, Offset>);

fn key(shard: ShardId, id: &[u8]) -> Vec<u8> {
    keys::with(shard, &[&[1], id])
}

impl Former {
    pub fn of(storage: &dyn Storage, shard: ShardId) -> Result<Self, Error> {
        let mut all = BTreeMap::new();
        for_each(
            storage,
            Table::StreamNote,
            key(shard, &[])..key(shard, &[0xff]),
            |(_, value)| {
                let (id, first) =
                    decoded("a reused id", record::decode::<(DeviceId, Offset)>(value))?;
                all.insert(id, first);
                Ok(())
            },
        )?;
        Ok(Self(all))
    }

    /// The items of this id before this offset are those of former devices.
    pub fn end(&self, id: &str) -> Offset {
        self.0.get(id).copied().unwrap_or_default()
    }

    pub fn has(&self, item: &StoredMessage) -> bool {
        item.offset < self.end(item.device.as_str())
    }

    pub(crate) fn ends_before(&self, offset: Offset) -> bool {
        self.0.values().all(|end| *end <= offset)
    }

    /// Whether a segment may have such items. Then its columns must not be used.
    pub(crate) fn is_in(&self, segment: &Segment<'_>) -> bool {
        !self.ends_before(segment.first)
            && !segment.runs().is_ok_and(|runs| {
                runs.iter().all(|run| run.first_offset >= self.end(&run.device).get())
            })
    }
}

/// Keeps the list during apply. It has the ids that were deleted or listed since the last commit, which the store does not show yet.
#[derive(Debug, Default)]
pub(crate) struct Reuse(BTreeSet<DeviceId>);

impl Reuse {
    /// `first` is the offset of the new device's first item.
    pub(crate) fn created(
        &mut self,
        storage: &dyn Storage,
        shard: ShardId,
        id: &DeviceId,
        first: Offset,
    ) -> Result<Option<Write>, Error> {
        let name = id.as_str().as_bytes();
        let runs = keys::with(shard, &[name])..keys::with(shard, &[name, b" "]);
        if !self.0.contains(id) && first_id(storage, runs)?.is_none() {
            return Ok(None);
        }
        self.0.insert(id.clone());
        let value = record::encode(&(id.clone(), first));
        Ok(Some(Write::Put { table: Table::StreamNote, key: key(shard, name), value }))
    }

    /// Without a present device, readers get the items of all former ones.
    pub(crate) fn deleted(
        &mut self,
        storage: &dyn Storage,
        shard: ShardId,
        id: &DeviceId,
    ) -> Result<Option<Write>, Error> {
        let (table, key) = (Table::StreamNote, key(shard, id.as_str().as_bytes()));
        // Readers would have to step over a deletion of each other id.
        let is_listed = !self.0.insert(id.clone()) || storage.get(table, &key)?.is_some();
        Ok(is_listed.then_some(Write::Delete { table, key }))
    }
}
