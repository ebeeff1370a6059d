//! Tells the items of a device from those of former devices with its id, for readers of a whole stream.
//!
//! Apply lists each device that is created while the stream has items of its id. So the list is empty unless ids are reused.
//! For an undeleted device, those that had its id in between count as former ones, too.

use std::collections::BTreeMap;
use std::ops::Range;

use drover_core::deletion::FormerOffsets;
use drover_core::ids::{DeviceId, Offset, ShardId};
use drover_core::message::StoredMessage;
use minicbor::{Decode, Encode};

use super::scan::{first_id, for_each};
use super::segments::Segment;
use super::state::decoded;
use super::{Error, Storage, Table, Write, keys};
use crate::wire::record;

/// The items of former devices in a shard. For each reused id, it has their offsets.
#[derive(Debug, Default, Encode, Decode)]
#[cbor(transparent)]
pub struct Former(#[n(0)] BTreeMap<DeviceId, FormerOffsets>);

fn key(shard: ShardId, id: &[u8]) -> Vec<u8> {
    keys::with(shard, &[&[1], id])
}

fn decode(value: bytes::Bytes) -> Result<(DeviceId, FormerOffsets), Error> {
    decoded("a reused id", record::decode(value))
}

impl Former {
    pub fn of(storage: &dyn Storage, shard: ShardId) -> Result<Self, Error> {
        let mut all = BTreeMap::new();
        for_each(
            storage,
            Table::StreamNote,
            key(shard, &[])..key(shard, &[0xff]),
            |(_, value)| {
                all.extend([decode(value)?]);
                Ok(())
            },
        )?;
        Ok(Self(all))
    }

    fn ranges(&self, id: &str) -> &[Range<Offset>] {
        self.0.get(id).map_or(&[], Vec::as_slice)
    }

    /// No former device with this id has an item at this offset or after it.
    pub fn end(&self, id: &str) -> Offset {
        self.ranges(id).last().map(|last| last.end).unwrap_or_default()
    }

    /// The first offset from `from` on at which the present device may have an item.
    pub fn skip(&self, id: &str, from: Offset) -> Offset {
        self.ranges(id).iter().find(|range| range.contains(&from)).map_or(from, |range| range.end)
    }

    pub fn has(&self, item: &StoredMessage) -> bool {
        self.skip(item.device.as_str(), item.offset) != item.offset
    }

    pub(crate) fn ends_before(&self, offset: Offset) -> bool {
        self.0.values().flatten().all(|range| range.end <= offset)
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
pub(crate) struct Reuse(BTreeMap<DeviceId, FormerOffsets>);

impl Reuse {
    /// The offsets of the former devices of a present one.
    pub(crate) fn of(
        &self,
        storage: &dyn Storage,
        shard: ShardId,
        id: &DeviceId,
    ) -> Result<FormerOffsets, Error> {
        if let Some(former) = self.0.get(id) {
            return Ok(former.clone());
        }
        let stored = storage.get(Table::StreamNote, &key(shard, id.as_str().as_bytes()))?;
        Ok(stored.map(decode).transpose()?.map(|(_, former)| former).unwrap_or_default())
    }

    /// Lists a device that is new or undeleted, if it has former ones.
    pub(crate) fn list(
        &mut self,
        shard: ShardId,
        id: &DeviceId,
        former: FormerOffsets,
    ) -> Option<Write> {
        if former.is_empty() {
            return None;
        }
        let value = record::encode(&(id, &former));
        self.0.insert(id.clone(), former);
        Some(Write::Put {
            table: Table::StreamNote,
            key: key(shard, id.as_str().as_bytes()),
            value,
        })
    }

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
        if !self.0.contains_key(id) && first_id(storage, runs)?.is_none() {
            return Ok(None);
        }
        let before = Offset::default()..first;
        Ok(self.list(shard, id, vec![before]))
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
        let is_listed =
            self.0.insert(id.clone(), Vec::new()).is_some() || storage.get(table, &key)?.is_some();
        Ok(is_listed.then_some(Write::Delete { table, key }))
    }
}
