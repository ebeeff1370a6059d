//! Extents: for each device and source, the offsets whose files may have its items or rollups.
//!
//! They are all that the store knows of a device's sealed history. The index of each file has the rest.

use std::ops::Range;

use drover_core::ids::{DeviceId, LogTime, Offset, ShardId};
use drover_core::message::{Source, Sources};
use drover_core::shard_operations::{Extent, Replace, SetExtents};

use super::scan::for_each;
use super::segments::Segment;
use super::state::decoded;
use super::{Error, Order, ScanLimit, Storage, Table, Write, keys, rollups, state, stream};
use crate::wire::record::{self, source_from_record};

/// The extents in one log entry.
const AT_ONCE: usize = 1_024;

/// The extents of a device in these sources.
pub(super) fn of(
    storage: &dyn Storage,
    shard: ShardId,
    device: &DeviceId,
    sources: Sources,
) -> Result<Vec<(Source, Extent)>, Error> {
    let range = keys::extents(shard, device);
    let found = storage.scan(Table::Extent, range, Order::Ascending, ScanLimit::NONE)?;
    let mut all =
        found.into_iter().map(|(_, value)| decode(value)).collect::<Result<Vec<_>, _>>()?;
    all.retain(|(source, _)| sources.has(*source));
    Ok(all)
}

pub(super) fn get(
    storage: &dyn Storage,
    shard: ShardId,
    device: &DeviceId,
    source: Source,
) -> Result<Option<Extent>, Error> {
    let found = storage.get(Table::Extent, &keys::extent(shard, device, source))?;
    found.map(|value| Ok(decode(value)?.1)).transpose()
}

fn decode(value: bytes::Bytes) -> Result<(Source, Extent), Error> {
    decoded("an extent", record::decode(value))
}

/// The smallest range that has the extents of all these devices and sources. It is empty if they have none.
pub(crate) fn hull<'a>(
    storage: &dyn Storage,
    shard: ShardId,
    devices: impl IntoIterator<Item = &'a DeviceId>,
    sources: Sources,
) -> Result<Range<Offset>, Error> {
    let mut all = Vec::new();
    for device in devices {
        all.extend(of(storage, shard, device, sources)?);
    }
    Ok(joined(&all))
}

pub(super) fn joined(extents: &[(Source, Extent)]) -> Range<Offset> {
    let all = extents.iter().map(|(_, extent)| extent.offsets.clone());
    all.reduce(|all, one| all.start.min(one.start)..all.end.max(one.end)).unwrap_or_default()
}

pub(crate) fn writes(shard: ShardId, set: &SetExtents) -> impl Iterator<Item = Write> {
    set.extents.iter().map(move |(device, source, extent)| {
        let value = extent.as_ref().map(|extent| record::encode(&(source, extent)));
        Write::set(Table::Extent, keys::extent(shard, device, *source), value)
    })
}

/// The writes after the items of a device before an offset were erased.
pub(crate) fn erase(
    storage: &dyn Storage,
    shard: ShardId,
    device: &DeviceId,
    before: Offset,
) -> Result<Vec<Write>, Error> {
    let all = of(storage, shard, device, Sources::ALL)?.into_iter();
    let erased = all.filter(|(_, extent)| extent.offsets.end <= before);
    Ok(erased
        .map(|(source, _)| Write::set(Table::Extent, keys::extent(shard, device, source), None))
        .collect())
}

/// The operations that must be committed before one that seals items.
pub fn widened(
    storage: &dyn Storage,
    shard: ShardId,
    replace: &Replace,
) -> Result<Vec<SetExtents>, Error> {
    let chunk =
        replace.segment.as_ref().map(|it| stream::decode_chunk(it.record.clone())).transpose()?;
    let Some(segment) = chunk.and_then(|it| Segment::of(storage, shard, &it)) else {
        return Ok(Vec::new());
    };
    let mut all = Vec::new();
    for run in segment.runs()? {
        let device = decoded("a run", record::device_id(&run.device))?;
        let source = source_from_record(run.source());
        let known = get(storage, shard, &device, source)?;
        let first = known.map_or(Offset::new(run.first_offset), |known| known.offsets.start);
        let offsets = first..Offset::new(run.first_offset + run.offsets);
        all.push((device, source, Some(Extent { offsets, last_at: LogTime::new(run.last_at_ms) })));
    }
    Ok(operations(replace.version, &all))
}

/// The operations that delete the extents whose files retention has removed.
pub fn expired(storage: &dyn Storage, shard: ShardId) -> Result<Vec<SetExtents>, Error> {
    let stream = state::stream(storage, shard)?;
    let oldest = stream::segment_at(storage, shard, stream.first)?;
    let of_items = oldest.map_or(stream.first, |segment| segment.first);
    let oldest = rollups::manifest(storage, shard)?.into_iter().next();
    let of_rollups = oldest.map_or(of_items, |oldest| of_items.min(Offset::new(oldest.first)));
    let mut all = Vec::new();
    if of_items > Offset::default() {
        for_each(storage, Table::Extent, keys::shard(shard), |(key, value)| {
            let (source, extent) = decode(value)?;
            if extent.offsets.end <= if source.has_samples() { of_rollups } else { of_items } {
                all.push((super::scan::id_in(&key)?, source, None));
            }
            Ok(())
        })?;
    }
    Ok(operations(stream.history_version(), &all))
}

fn operations(version: u64, all: &[(DeviceId, Source, Option<Extent>)]) -> Vec<SetExtents> {
    all.chunks(AT_ONCE).map(|some| SetExtents { version, extents: some.to_vec() }).collect()
}
