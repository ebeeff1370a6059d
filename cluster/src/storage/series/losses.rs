//! Records the periods whose samples retention has deleted, so that no hour is silently computed from a part of its messages.
//!
//! The periods are times of samples, so they hold after a wrong clock. A shard has one record for the cuts of all devices. A device
//! has its own if it was thinned, or has lost messages that were not rolled up. Another record lists the files of rollups that
//! were given up. Losses expire with the rollups of their days.

use std::collections::BTreeMap;
use std::ops::Range;

use drover_core::change::Thinning;
use drover_core::device::Device;
use drover_core::ids::{DeviceId, GenerationId, LogTime, Offset, ShardId, TruncationCount};
use drover_core::message::Sources;
use drover_core::outages::cover;
use drover_core::readings::clock::{AHEAD_MS_MAX, LATE_MS};
use drover_core::readings::rollup::HOUR_MS;
use drover_core::shard_operations::MarkIncomplete;
use drover_core::stream::Stream;
use drover_proto::record;
use minicbor::{Decode, Encode};

use super::extents;
use super::readings::{SOURCES, Subject};
use super::rollups::midnight;
use super::runs::{late_bounds, of_chunk};
use crate::storage::records::state::decoded;
use crate::storage::scan::for_each;
use crate::storage::{Error, Order, ScanLimit, Storage, Table, Write, keys};
use crate::wire::record::{chunk_end, decode, encode, places, source_from_record};

const OF_DEVICE: u8 = 0x10;
const OF_SHARD: u8 = 0x11;
const LOST_FILES: u8 = 0x13;
/// Beyond this many periods, the two closest ones are joined.
const PERIODS_MAX: usize = 64;

/// Disjoint and ascending.
#[derive(Debug, Default, Encode, Decode)]
#[cbor(transparent)]
struct Periods(#[n(0)] Vec<Range<LogTime>>);

impl Periods {
    fn add(&mut self, bounds: record::Measured) {
        let new = LogTime::new(bounds.earliest_ms)..LogTime::new(bounds.latest_ms).plus_ms(1);
        cover(&mut self.0, new, PERIODS_MAX);
    }

    /// The end of the last period that overlaps this one.
    fn end_in(&self, times: &Range<LogTime>) -> Option<LogTime> {
        let last = self.0.iter().rfind(|it| it.start < times.end && times.start < it.end);
        last.map(|it| it.end)
    }
}

#[derive(Debug, Default, Encode, Decode)]
struct DeletedSamples {
    /// The stream's count after the last cut that is recorded here.
    #[n(0)]
    truncations: TruncationCount,
    /// All deleted messages were before this offset.
    #[n(1)]
    end: Offset,
    #[n(2)]
    periods: Periods,
    /// The periods that the rollups lack too, by generation of the device.
    #[n(3)]
    unrolled: BTreeMap<u64, Periods>,
}

/// A file of rollups that an operator has given up.
#[derive(Debug, Encode, Decode)]
pub(super) struct LostRollups {
    #[n(0)]
    pub(super) offsets: Range<Offset>,
    #[n(1)]
    pub(super) days: Range<u32>,
}

impl LostRollups {
    pub(super) fn overlaps(&self, extent: &Range<Offset>) -> bool {
        self.offsets.start < extent.end && extent.start < self.offsets.end
    }
}

/// Sorted by their first day.
pub(super) fn lost_files(storage: &dyn Storage, shard: ShardId) -> Result<Vec<LostRollups>, Error> {
    match storage.get(Table::StreamNote, &keys::with(shard, &[&[LOST_FILES]]))? {
        Some(value) => decoded("lost rollups", decode(value)),
        None => Ok(Vec::new()),
    }
}

pub(super) fn set_lost_files(shard: ShardId, mut all: Vec<LostRollups>) -> Write {
    all.sort_by_key(|file| file.days.start);
    let value = (!all.is_empty()).then(|| encode(&all));
    Write::set(Table::StreamNote, keys::with(shard, &[&[LOST_FILES]]), value)
}

/// The writes that forget the losses before a day.
pub(super) fn expire(storage: &dyn Storage, shard: ShardId, day: u32) -> Result<Vec<Write>, Error> {
    let (mut writes, mut files) = (Vec::new(), lost_files(storage, shard)?);
    if files.iter().any(|file| file.days.end <= day) {
        files.retain(|file| file.days.end > day);
        writes.push(set_lost_files(shard, files));
    }
    let range = keys::with(shard, &[&[OF_DEVICE]])..keys::with(shard, &[&[OF_SHARD + 1]]);
    for_each(storage, Table::StreamNote, range, |(key, value)| {
        let mut deleted: DeletedSamples = decoded("deleted samples", decode(value.clone()))?;
        for periods in deleted.unrolled.values_mut().chain([&mut deleted.periods]) {
            periods.0.retain(|period| period.end > midnight(day));
        }
        deleted.unrolled.retain(|_, periods| !periods.0.is_empty());
        let left = (!deleted.periods.0.is_empty()).then(|| encode(&deleted));
        if left != Some(value) {
            writes.push(Write::set(Table::StreamNote, key.to_vec(), left));
        }
        Ok(())
    })?;
    Ok(writes)
}

/// `None`: all devices.
fn key(shard: ShardId, device: Option<&str>) -> Vec<u8> {
    match device {
        Some(device) => keys::with(shard, &[&[OF_DEVICE], device.as_bytes(), &[0]]),
        None => keys::with(shard, &[&[OF_SHARD]]),
    }
}

fn read(storage: &dyn Storage, key: &[u8]) -> Result<Option<DeletedSamples>, Error> {
    let found = storage.get(Table::StreamNote, key)?;
    found.map(|value| decoded("deleted samples", decode(value))).transpose()
}

/// The first key of a device with a record, in a range of one shard. The range and the result are laid out like keys of extents.
pub(super) fn first_key(
    storage: &dyn Storage,
    range: &Range<Vec<u8>>,
) -> Result<Option<Vec<u8>>, Error> {
    let (shard, id) = range.start.split_at(4);
    let own = [shard, &[OF_DEVICE][..], id].concat()..[shard, &[OF_SHARD][..]].concat();
    let found = storage.scan(Table::StreamNote, own, Order::Ascending, ScanLimit::records(1))?;
    Ok(found.first().map(|(key, _)| [shard, &key[5..]].concat()).filter(|key| *key < range.end))
}

pub(crate) fn erase(shard: ShardId, device: &DeviceId) -> Write {
    Write::Delete { table: Table::StreamNote, key: key(shard, Some(device.as_str())) }
}

pub(crate) fn mark(
    storage: &dyn Storage,
    shard: ShardId,
    MarkIncomplete { device, generation, hours, .. }: &MarkIncomplete,
) -> Result<Write, Error> {
    let key = key(shard, Some(device.as_str()));
    let mut deleted = read(storage, &key)?.unwrap_or_default();
    for periods in [&mut deleted.periods, deleted.unrolled.entry(generation.get()).or_default()] {
        for hour in hours {
            cover(&mut periods.0, *hour..hour.plus_ms(HOUR_MS), PERIODS_MAX);
        }
    }
    Ok(Write::Put { table: Table::StreamNote, key, value: encode(&deleted) })
}

/// The writes that mark these periods as incomplete for every device of a shard: the senders of damaged chunks are unknown.
pub(super) fn mark_all(
    storage: &dyn Storage,
    shard: ShardId,
    lost: &[Range<LogTime>],
) -> Result<Vec<Write>, Error> {
    let mut writes = Vec::new();
    for_each(storage, Table::Device, keys::identities_after(shard, None), |(_, value)| {
        let device: Device = decoded("a device", decode(value))?;
        let key = key(shard, Some(device.id.as_str()));
        let mut deleted = read(storage, &key)?.unwrap_or_default();
        let unrolled = deleted.unrolled.entry(device.generation.get()).or_default();
        for periods in [&mut deleted.periods, unrolled] {
            for period in lost {
                cover(&mut periods.0, period.clone(), PERIODS_MAX);
            }
        }
        writes.push(Write::Put { table: Table::StreamNote, key, value: encode(&deleted) });
        Ok(())
    })?;
    Ok(writes)
}

/// The bounds of the samples in a segment.
fn sealed_bounds(chunk: &record::Chunk) -> impl Iterator<Item = record::Measured> {
    let sections = chunk.segment.iter().flat_map(|it| it.prompt.iter().chain(&it.late));
    sections.filter_map(|section| section.measured)
}

/// The writes that record a cut of these chunks and segments. Without `thinning`, they lose all items. `stream` counts the cut.
pub(crate) fn writes(
    storage: &dyn Storage,
    shard: ShardId,
    stream: &Stream,
    chunks: &[record::Chunk],
    thinning: Option<&Thinning>,
) -> Result<Vec<Write>, Error> {
    if thinning.is_some_and(|it| !SOURCES.iter().any(|source| it.sources.has(*source))) {
        return Ok(Vec::new());
    }
    let devices = thinning.into_iter().flat_map(|it| &it.devices);
    let mut owners: Vec<Option<&str>> = devices.map(|it| Some(it.as_str())).collect();
    let is_selective = !owners.is_empty();
    if !is_selective {
        owners.push(None);
    }
    let mut found = BTreeMap::<Option<&str>, Vec<_>>::new();
    for chunk in chunks {
        for bounds in sealed_bounds(chunk) {
            for owner in &owners {
                found.entry(*owner).or_default().push((chunk_end(chunk), bounds, None));
            }
        }
        let at = LogTime::new(chunk.at_ms);
        for (first, run) in of_chunk(chunk) {
            let end = first.plus(places(run));
            let source = source_from_record(run.source());
            let is_cut = thinning.is_none_or(|it| it.removes(&run.device, source));
            if is_cut && source.has_samples() {
                let bounds = late_bounds(run, at).unwrap_or(record::Measured {
                    earliest_ms: at.minus_ms(LATE_MS).get(),
                    latest_ms: at.plus_ms(AHEAD_MS_MAX).get(),
                });
                let unrolled = (end > stream.sealed.rolled_until()).then_some(run.generation);
                let owner = (is_selective || unrolled.is_some()).then_some(run.device.as_str());
                found.entry(owner).or_default().push((end, bounds, unrolled));
            }
        }
    }
    let mut writes = Vec::new();
    for (owner, parts) in found {
        let key = key(shard, owner);
        let mut deleted = read(storage, &key)?.unwrap_or_default();
        deleted.truncations = stream.truncations;
        for (end, bounds, unrolled) in parts {
            deleted.end = deleted.end.max(end);
            deleted.periods.add(bounds);
            if let Some(generation) = unrolled {
                deleted.unrolled.entry(generation).or_default().add(bounds);
            }
        }
        writes.push(Write::Put { table: Table::StreamNote, key, value: encode(&deleted) });
    }
    Ok(writes)
}

/// The records that concern one device.
#[derive(Debug)]
pub(crate) struct Losses {
    deleted: Vec<DeletedSamples>,
    /// The days of the files of rollups that were given up and may have had the device.
    days: Vec<Range<LogTime>>,
}

impl Subject<'_> {
    fn lost_days(&self) -> Result<Vec<Range<LogTime>>, Error> {
        let mut files = lost_files(self.storage, self.shard)?;
        if !files.is_empty() {
            let extent = extents::hull(self.storage, self.shard, [self.device], Sources::SAMPLES)?;
            files.retain(|file| file.overlaps(&extent));
        }
        Ok(files.iter().map(|file| midnight(file.days.start)..midnight(file.days.end)).collect())
    }

    /// The parts of a period whose rollups were given up, by their start. Call it after reading rollups.
    pub(crate) fn given_up(&self, times: &Range<LogTime>) -> Result<Vec<Range<LogTime>>, Error> {
        Ok(self.lost_days()?.iter().filter_map(|days| overlap(days, times)).collect())
    }

    /// Call it after reading messages, so that it includes a cut during that read.
    pub(crate) fn losses(&self) -> Result<Losses, Error> {
        let Self { storage, shard, device, .. } = *self;
        let mut all = Vec::new();
        if let Some(mut own) = read(storage, &key(shard, Some(device.as_str())))? {
            own.unrolled.retain(|generation, _| self.has(GenerationId::new(*generation)));
            all.push(own);
        }
        if let Some(common) = read(storage, &key(shard, None))? {
            let extent = extents::hull(storage, shard, [device], Sources::SAMPLES)?;
            if !extent.is_empty() && extent.start < common.end {
                all.push(common);
            }
        }
        Ok(Losses { deleted: all, days: self.lost_days()? })
    }
}

fn overlap(one: &Range<LogTime>, other: &Range<LogTime>) -> Option<Range<LogTime>> {
    let both = one.start.max(other.start)..one.end.min(other.end);
    (!both.is_empty()).then_some(both)
}

impl Losses {
    /// All deleted messages were before this offset.
    pub(super) fn end(&self) -> Offset {
        self.deleted.iter().map(|it| it.end).max().unwrap_or_default()
    }

    /// If the messages may lack samples of a period: the time at which that loss ends.
    pub(crate) fn in_messages(&self, times: &Range<LogTime>) -> Option<LogTime> {
        self.since(TruncationCount::default(), Offset::default(), times)
    }

    /// The same for the messages from an offset on, if a cut has followed this count.
    pub(crate) fn since(
        &self,
        truncations: TruncationCount,
        from: Offset,
        times: &Range<LogTime>,
    ) -> Option<LogTime> {
        let later = self
            .deleted
            .iter()
            .filter(|it| it.truncations.get() > truncations.get() && it.end > from);
        later.filter_map(|it| it.periods.end_in(times)).max()
    }

    /// The parts of a period whose samples may be neither in messages nor in rollups.
    pub(crate) fn in_rollups(&self, times: &Range<LogTime>) -> Vec<Range<LogTime>> {
        let unrolled = self.deleted.iter().flat_map(|it| it.unrolled.values());
        let deleted = || self.deleted.iter().flat_map(|it| &it.periods.0);
        let given_up =
            self.days.iter().flat_map(|days| deleted().filter_map(|it| overlap(it, days)));
        let all = unrolled.flat_map(|it| it.0.iter().cloned()).chain(given_up);
        all.filter(|it| overlap(it, times).is_some()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn periods_are_bounded_and_one_from_a_wrong_clock_does_not_cover_the_present() {
        let (mut periods, wrong) = (Periods::default(), 1_000_000_u64);
        let all: Vec<_> = std::iter::once(wrong).chain((0..200).map(|it| it * 10)).collect();
        for ms in &all {
            periods.add(record::Measured { earliest_ms: *ms, latest_ms: *ms });
        }
        let has = |from, to| periods.end_in(&(LogTime::new(from)..LogTime::new(to))).is_some();
        assert_eq!(periods.0.len(), PERIODS_MAX);
        assert!(all.iter().all(|ms| has(*ms, *ms + 1)) && !has(2_000, wrong));
    }
}
