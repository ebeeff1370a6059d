//! Cuts: what retention and erasure remove from segments.
//!
//! A file is never changed. A segment notes which devices and sources have lost messages, and readers leave these out.

use drover_core::change::Thinning;
use drover_core::ids::{DeviceId, LogTime, Offset, ShardId};
use drover_core::message::Sources;
use drover_proto::record;
use prost::Message as _;

use super::{corrupt, runs_of};
use crate::storage::keys::Shelf;
use crate::storage::occupancy::stored_part;
use crate::storage::{Error, Storage, Table, Write, keys};
use crate::wire::record::source_from_record;

/// The writes that drop a whole segment, and what unfinished sealings have left before its end.
pub fn drop_segment(
    storage: &dyn Storage,
    shard: ShardId,
    chunk: &record::Chunk,
) -> Result<Vec<Write>, Error> {
    let (first, segment) = segment(shard, chunk)?;
    let mut writes = delete_runs(shard, &runs_of(storage, shard, first, segment.version)?);
    writes.push(Write::Delete { table: Table::Stream, key: keys::chunk(shard, first) });
    let range = keys::segments(shard, Offset::default()..Offset::new(segment.end));
    writes.push(Write::DeleteRange { table: Table::Segment, range });
    Ok(writes)
}

pub(super) fn shelf(run: &record::SegmentRun) -> Shelf {
    Shelf::of(source_from_record(run.source()))
}

/// The key of a sealed run in the history of its device.
pub(super) fn run_key(shard: ShardId, run: &record::SegmentRun) -> Vec<u8> {
    let (at, first) = (LogTime::new(run.first_at_ms), Offset::new(run.first_offset));
    keys::history(shard, &run.device, shelf(run).sealed(), at, first)
}

/// The writes that delete runs from the history.
pub(super) fn delete_runs(shard: ShardId, runs: &[record::SegmentRun]) -> Vec<Write> {
    let delete = |run| Write::Delete { table: Table::History, key: run_key(shard, run) };
    runs.iter().map(delete).collect()
}

/// Why messages are removed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cause {
    Retention,
    /// The file must be written anew.
    Erasure,
}

/// The writes that remove the messages of some devices or sources.
pub fn thin_segment(
    storage: &dyn Storage,
    shard: ShardId,
    chunk: &record::Chunk,
    thinning: &Thinning,
    cause: Cause,
) -> Result<Vec<Write>, Error> {
    let (first, segment) = segment(shard, chunk)?;
    if segment.end <= thinning.from.get() || thinning.before <= first {
        return Ok(Vec::new());
    }
    let is_meant =
        |run: &record::SegmentRun| thinning.removes(&run.device, source_from_record(run.source()));
    let runs = runs_of(storage, shard, first, segment.version)?;
    // Retention may have removed their runs already, and left their rows in the file.
    let hides_them = |removal: &record::Removal| {
        let is_theirs = |id: &String| thinning.devices.contains(id.as_str());
        removal.devices.is_empty() || removal.devices.iter().any(is_theirs)
    };
    let has_rows = runs.iter().any(is_meant) || segment.removals.iter().any(hides_them);
    if cause == Cause::Erasure && !has_rows {
        return Ok(Vec::new());
    }
    let mut segment = segment.clone();
    let mut thinning = thinning.clone();
    if cause == Cause::Erasure {
        segment.has_erased = true;
        // The stream may begin within this segment, whose file still has the earlier rows.
        thinning.from = thinning.from.min(first);
    }
    let removal = add(&mut segment.removals, &thinning);
    // What has been removed in several steps has no run any more, either.
    let is_whole = removal.from <= first.get() && segment.end <= removal.before;
    let (removed, runs): (Vec<_>, Vec<_>) =
        runs.into_iter().partition(|run| is_whole && is_meant(run));
    segment.weight = segment.weight.map(|weight| weight_of(&runs, weight));
    let mut writes = delete_runs(shard, &removed);
    let put = |table, key, value: Vec<u8>| Write::Put { table, key, value: value.into() };
    let index = keys::segment_runs(shard, first, segment.version);
    writes.push(put(Table::Segment, index, record::SegmentRuns { runs }.encode_to_vec()));
    let chunk = record::Chunk { segment: Some(segment), ..chunk.clone() };
    writes.push(put(Table::Stream, keys::chunk(shard, first), chunk.encode_to_vec()));
    Ok(writes)
}

/// The runs that are left count with their share of the file, although it shrinks only when it is written anew.
fn weight_of(runs: &[record::SegmentRun], former: record::Weight) -> record::Weight {
    let imports = runs.iter().filter(|run| run.source() == record::Source::Imports);
    let item_bytes = runs.iter().map(|run| run.bytes).sum();
    let import_bytes = imports.map(|run| run.bytes).sum();
    record::Weight { stored_bytes: stored_part(former, item_bytes), item_bytes, import_bytes }
}

/// Notes what is removed, and answers it together with an earlier removal that it continues.
fn add(removals: &mut Vec<record::Removal>, thinning: &Thinning) -> record::Removal {
    let removal = record::Removal {
        from: thinning.from.get(),
        before: thinning.before.get(),
        devices: thinning.devices.iter().map(|device| device.as_str().to_owned()).collect(),
        sources: thinning.sources.bits(),
    };
    let continued = removals.iter_mut().find(|earlier| {
        let is_alike = earlier.devices == removal.devices && earlier.sources == removal.sources;
        is_alike && earlier.before >= removal.from && earlier.from <= removal.from
    });
    if let Some(earlier) = continued {
        earlier.before = earlier.before.max(removal.before);
        return earlier.clone();
    }
    removals.push(removal.clone());
    removal
}

/// The removals of a segment, as they were asked for.
pub(super) fn thinnings(shard: ShardId, segment: &record::Segment) -> Result<Vec<Thinning>, Error> {
    let thinning = |removal: &record::Removal| {
        let device = |id: &String| DeviceId::from_key(id).map_err(|error| corrupt(shard, error));
        Ok(Thinning {
            from: Offset::new(removal.from),
            before: Offset::new(removal.before),
            devices: removal.devices.iter().map(device).collect::<Result<_, Error>>()?,
            sources: Sources::from_bits(removal.sources),
        })
    };
    segment.removals.iter().map(thinning).collect()
}

fn segment(shard: ShardId, chunk: &record::Chunk) -> Result<(Offset, &record::Segment), Error> {
    let segment = chunk.segment.as_ref().ok_or_else(|| corrupt(shard, "it is a chunk"))?;
    Ok((Offset::new(chunk.first_offset), segment))
}
