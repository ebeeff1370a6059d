//! Reads what an erasure needs, and keeps this node's notes about the erasures that it has removed from its disk.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use drover_core::ids::{CutCount, DeviceId, LogTime, Offset, ShardId};
use drover_core::shard_operations::Erase;
use minicbor::{Decode, Encode};

use super::scan::{first_id, for_each};
use super::segments::sealed_until;
use super::state::decoded;
use super::{Batch, Error, Order, ScanLimit, Storage, Table, Write, keys, shares, state, stream};
use crate::wire::record;

/// Limits of one step. For a segment, apply reads and writes the list of its devices.
const CHUNKS_AT_ONCE: usize = 1_024;
const SEGMENTS_AT_ONCE: usize = 8;
const MODULES_AT_ONCE: usize = 64;

/// Plans the first step of erasing the items of some devices at the offsets that are left.
pub fn plan(
    storage: &dyn Storage,
    shard: ShardId,
    devices: BTreeSet<DeviceId>,
    left: Range<Offset>,
) -> Result<Erase, Error> {
    let stream = state::stream(storage, shard)?;
    let left = left.start.max(stream.first)..left.end;
    let mut chunks = Vec::new();
    // Sealing may replace many chunks by segments in between. Then the step is only larger.
    if !left.is_empty() {
        let is_sealed = left.start < sealed_until(storage, shard)?;
        let count = if is_sealed { SEGMENTS_AT_ONCE } else { CHUNKS_AT_ONCE };
        chunks = shares::chunks(storage, shard, &stream, left.start, count)?;
    }
    chunks.retain(|chunk| chunk.first < left.end);
    Ok(Erase::plan(&stream, devices, left, &chunks))
}

/// The next modules of a device that have items or rollups, sorted.
pub fn modules(
    storage: &dyn Storage,
    shard: ShardId,
    device: &DeviceId,
    after: Option<&DeviceId>,
) -> Result<Vec<DeviceId>, Error> {
    // `0` is the character after the slash.
    let key = |id: &DeviceId, end: &[u8]| keys::with(shard, &[id.as_str().as_bytes(), end]);
    let start = after.map_or_else(Vec::new, |after| key(after, b" ")).max(key(device, b"/"));
    let mut found = BTreeSet::new();
    for table in [Table::History, Table::Rollup] {
        let mut range = start.clone()..key(device, b"0");
        for _ in 0..MODULES_AT_ONCE {
            let Some(module) = first_id(storage, table, range.clone())? else { break };
            range.start = key(&module, b" ");
            found.insert(module);
        }
    }
    Ok(found.into_iter().take(MODULES_AT_ONCE).collect())
}

/// Whether a file of a segment may still have erased items: one that has not been written anew yet, or one that an interrupted
/// sealing has left. The next sealing replaces those.
pub fn awaits_rewrite(storage: &dyn Storage, shard: ShardId) -> Result<bool, Error> {
    let (mut is_erased, mut segments) = (false, 0);
    let sealed = keys::shard(shard).start..keys::chunk(shard, sealed_until(storage, shard)?);
    for_each(storage, Table::Stream, sealed, |found| {
        if let Some(segment) = stream::chunk(found)?.segment {
            is_erased |= segment.has_erased;
            segments += 1;
        }
        Ok(())
    })?;
    Ok(is_erased || count_files(storage, shard)? > segments)
}

fn count_files(storage: &dyn Storage, shard: ShardId) -> Result<usize, Error> {
    let (mut range, mut count) =
        (keys::segments(shard, Offset::default()..Offset::new(u64::MAX - 1)), 0);
    loop {
        let first =
            storage.scan(Table::Segment, range.clone(), Order::Ascending, ScanLimit::records(1))?;
        let Some((key, _)) = first.first() else { return Ok(count) };
        // The key ends with the number of a piece.
        range.start = [&key[..key.len().saturating_sub(4)], &[0xff; 5]].concat();
        count += 1;
    }
}

/// The last erasure in a shard that this node has removed from its disk.
#[derive(Debug, Clone, Copy, Default, Encode, Decode)]
pub struct Scrubbed {
    #[n(0)]
    pub erased: Option<CutCount>,
    #[n(1)]
    pub at: LogTime,
}

/// The notes of all shards of which this node has, or has had, a replica. Snapshots and backups do not contain them.
pub fn scrubbed(storage: &dyn Storage) -> Result<BTreeMap<ShardId, Scrubbed>, Error> {
    let found =
        storage.scan(Table::Group, keys::all_scrubbed(), Order::Ascending, ScanLimit::NONE)?;
    found
        .into_iter()
        .map(|(_, value)| decoded("a note of scrubbing", record::decode(value)))
        .collect()
}

/// `None` deletes the note.
pub fn note(storage: &dyn Storage, shard: ShardId, last: Option<Scrubbed>) -> Result<(), Error> {
    let value = last.map(|last| record::encode(&(shard, last)));
    storage.write(Batch { writes: vec![Write::set(Table::Group, keys::scrubbed(shard), value)] })
}

/// Whether the records of this node's replica have been deleted.
pub fn is_removed(storage: &dyn Storage, shard: ShardId) -> Result<bool, Error> {
    Ok(storage.get(Table::Group, &keys::stream(shard))?.is_none())
}
