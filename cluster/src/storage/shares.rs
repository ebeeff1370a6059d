//! Reads what the planner of retention needs: summaries of chunks, and each device's bytes in the stream.

use std::collections::BTreeMap;

use drover_core::ids::{DeviceId, LogTime, Offset, ShardId};
use drover_core::message::{Source, StoredMessage};
use drover_core::shard::retention::ChunkSummary;
use drover_core::stream::Stream;
use drover_proto::record;
use prost::Message as _;

use super::keys::Shelf;
use super::occupancy::stored_part;
use super::segments::{self, Segment};
use super::state::decoded;
use super::stream::between_cuts;
use super::{Error, Order, ScanLimit, Storage, Table, keys, stream};
use crate::wire;

/// One read of this size takes about a millisecond. Other tasks need the thread, too.
const BYTES_AT_ONCE: usize = 1024 * 1024;
const RUNS_AT_ONCE: usize = 4096;

/// Summaries of at most `count` chunks from an offset on.
pub fn chunks(
    storage: &dyn Storage,
    shard: ShardId,
    stream: &Stream,
    from: Offset,
    count: usize,
) -> Result<Vec<ChunkSummary>, Error> {
    between_cuts(storage, shard, |_| read(storage, shard, stream, from, count))
}

fn read(
    storage: &dyn Storage,
    shard: ShardId,
    stream: &Stream,
    from: Offset,
    count: usize,
) -> Result<Vec<ChunkSummary>, Error> {
    let range = keys::chunk(shard, from)..keys::shard(shard).end;
    let limit = ScanLimit { records: count, bytes: BYTES_AT_ONCE };
    let records = storage.scan(Table::Stream, range, Order::Ascending, limit)?;
    let chunks = records.into_iter().map(stream::chunk).collect::<Result<Vec<_>, _>>()?;
    // Another replica may have cut the stream where this one has a segment.
    let is_between = chunks.first().is_none_or(|chunk| chunk.first_offset > from.get());
    let cut = if is_between { stream::chunk_before(storage, shard, from)? } else { None };
    let cut = cut.filter(|chunk| wire::record::chunk_end(chunk) > from);
    let all = cut.iter().chain(&chunks).take(count);
    all.map(|chunk| summary(storage, shard, stream, chunk, from)).collect()
}

/// The part of a chunk from an offset on.
fn summary(
    storage: &dyn Storage,
    shard: ShardId,
    stream: &Stream,
    chunk: &record::Chunk,
    from: Offset,
) -> Result<ChunkSummary, Error> {
    let first = Offset::new(chunk.first_offset);
    let found: Vec<(DeviceId, Source, u64)> = match Segment::of(storage, shard, chunk) {
        Some(segment) if first < from => {
            let messages = segment.messages()?;
            let left = messages.iter().filter(|message| message.offset >= from);
            let run = |message: &StoredMessage| {
                (message.device.clone(), message.source, message.message.0.len() as u64)
            };
            left.map(run).collect()
        }
        Some(segment) => {
            let runs = segment.runs()?;
            let runs = runs.iter().map(|run| counted(&run.device, run.source(), run.bytes));
            runs.collect::<Result<_, Error>>()?
        }
        None => {
            let runs = chunk.runs.iter().filter(|run| run.removed == 0).map(|run| {
                let bytes = run.messages.iter().map(|message| message.len() as u64).sum();
                counted(&run.device, run.source(), bytes)
            });
            runs.collect::<Result<_, Error>>()?
        }
    };
    let mut sources = BTreeMap::new();
    for (_, source, bytes) in &found {
        *sources.entry(*source).or_default() += bytes;
    }
    let bytes = sources.values().sum();
    let weight = Segment::of(storage, shard, chunk).map(|segment| segment.weight());
    Ok(ChunkSummary {
        stored: weight.map_or(bytes, |weight| stored_part(weight, bytes)),
        first: first.max(from),
        end: wire::record::chunk_end(chunk),
        at: stream.regressions.appended(last_offset(chunk), last_at(chunk)),
        runs: found.into_iter().map(|(device, _, bytes)| (device, bytes)).collect(),
        sources,
    })
}

fn counted(
    device: &str,
    source: record::Source,
    bytes: u64,
) -> Result<(DeviceId, Source, u64), Error> {
    let device = decoded("a run", wire::record::device_id(device))?;
    Ok((device, wire::record::source_from_record(source), bytes))
}

/// A segment is as old as its last message.
pub(super) fn last_at(chunk: &record::Chunk) -> LogTime {
    LogTime::new(chunk.segment.as_ref().map_or(chunk.at_ms, |segment| segment.last_at_ms))
}

fn last_offset(chunk: &record::Chunk) -> Offset {
    let first = Offset::new(chunk.first_offset);
    let end = wire::record::chunk_end(chunk).get();
    if chunk.segment.is_some() { Offset::new(end.saturating_sub(1)) } else { first }
}

/// A part of a history.
pub struct Runs {
    pub runs: Vec<(DeviceId, u64)>,
    /// Where the next part begins; `None` after the last.
    pub next: Option<Vec<u8>>,
}

/// The devices and sizes of all runs before an offset. They are read from the history, which is much smaller than the stream.
pub fn runs(
    storage: &dyn Storage,
    shard: ShardId,
    before: Offset,
    from: Option<Vec<u8>>,
) -> Result<Runs, Error> {
    let corrupt =
        || Error::Corrupt { what: format!("the history of shard {shard} cannot be decoded") };
    let all = keys::shard(shard);
    let limit = ScanLimit { records: RUNS_AT_ONCE, bytes: BYTES_AT_ONCE };
    let range = from.unwrap_or(all.start)..all.end;
    let records = storage.scan(Table::History, range, Order::Ascending, limit)?;
    let sealed_until = segments::sealed_until(storage, shard)?;
    let next = records.last().map(|(key, _)| [key, &[0][..]].concat());
    let mut runs = Vec::with_capacity(records.len());
    for (key, value) in records {
        let (_, offset) = keys::history_place(&key).ok_or_else(corrupt)?;
        // What is sealed may still have the runs of its chunks.
        if offset < before && (keys::is_sealed(&key) || offset >= sealed_until) {
            let device = keys::history_device(&key).ok_or_else(corrupt)?;
            let run = record::HistoryRun::decode(value).map_err(|_| corrupt())?;
            runs.push((device, run.bytes));
        }
    }
    Ok(Runs { runs, next })
}

/// The first offset of the chunk that has the oldest messages of these devices.
pub fn oldest_chunk<'a>(
    storage: &dyn Storage,
    shard: ShardId,
    devices: impl IntoIterator<Item = &'a DeviceId>,
) -> Result<Option<Offset>, Error> {
    let mut oldest = None;
    let shelves = devices.into_iter().flat_map(|device| Shelf::ALL.map(|shelf| (device, shelf)));
    for (device, shelf) in shelves {
        let ever = LogTime::default()..LogTime::new(u64::MAX);
        let ever = keys::history_between(shard, device, shelf, ever.start, ever.end);
        let one = ScanLimit { records: 1, bytes: BYTES_AT_ONCE };
        let found = storage.scan(Table::History, ever, Order::Ascending, one)?;
        let Some((_, value)) = found.into_iter().next() else { continue };
        let run = record::HistoryRun::decode(value)
            .map_err(|error| Error::Corrupt { what: format!("history of {device}: {error}") })?;
        let chunk = Offset::new(run.chunk);
        oldest = Some(oldest.map_or(chunk, |oldest: Offset| oldest.min(chunk)));
    }
    Ok(oldest)
}
