//! Chunks: everything that one log entry appends to the stream, with the items grouped into runs by device.

use bytes::Bytes;
use drover_core::change::DeviceChange;
use drover_core::device::Device;
use drover_core::ids::{DeviceId, LogTime, Offset, SessionEpoch, ShardId};
use drover_core::message::Item;
use drover_proto::record;

use crate::storage::keys::Shelf;
use crate::storage::{Table, Write, keys, late};
use crate::wire::record::{
    authentication_kind, chunk_end, encode, places, source_from_record, source_to_record,
};

/// Collects the items that an entry appends, in offset order.
#[derive(Debug)]
pub(crate) struct ChunkBuilder {
    chunk: record::Chunk,
}

/// The origin of messages, which is stored beside them.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Origin {
    generation: u64,
    epoch: SessionEpoch,
    /// The connection that the change replaces. Its will is the only message of such a change.
    replaced: Option<SessionEpoch>,
    authentication: record::AuthenticationKind,
}

impl Origin {
    pub(crate) fn new(device: &Device, change: &DeviceChange) -> Self {
        Self {
            generation: device.generation.get(),
            epoch: change.facts().epoch.unwrap_or_default(),
            replaced: change.facts().connects.then_some(device.presence.epoch),
            authentication: authentication_kind(&device.authentication),
        }
    }
}

impl ChunkBuilder {
    pub(crate) fn new(first: Offset, at: LogTime) -> Self {
        let chunk = record::Chunk {
            first_offset: first.get(),
            at_ms: at.get(),
            ..record::Chunk::default()
        };
        Self { chunk }
    }

    /// Consecutive messages form one run; each event is a run of its own. Answers the size of the events.
    pub(crate) fn add(&mut self, device: &DeviceId, origin: Origin, items: Vec<Item>) -> u64 {
        let mut event_bytes = 0;
        let first_run = self.chunk.runs.len();
        for item in items {
            let (source, encoded) = match item {
                Item::Telemetry(message) => (record::Source::Telemetry, message.0),
                Item::Import(message) => (record::Source::Imports, message.0),
                Item::Publication(message) => (record::Source::Publications, message.0),
                Item::Event(event) => {
                    let encoded = encode(&event);
                    event_bytes += encoded.len() as u64;
                    (source_to_record(event.source()), encoded)
                }
            };
            let replaced = origin.replaced.filter(|_| source == record::Source::Telemetry);
            let last = self.chunk.runs[first_run..].last_mut();
            let joins = matches!(source, record::Source::Telemetry | record::Source::Publications);
            match last.filter(|run| run.source() == source && joins) {
                Some(run) => run.messages.push(encoded),
                None => self.chunk.runs.push(record::Run {
                    device: device.as_str().to_owned(),
                    generation: origin.generation,
                    epoch: replaced.unwrap_or(origin.epoch).get(),
                    authentication: origin.authentication.into(),
                    messages: vec![encoded],
                    removed: 0,
                    source: source.into(),
                }),
            }
        }
        event_bytes
    }

    /// Covers offsets that a restore has skipped, so that chunks leave no holes.
    pub(crate) fn skip(&mut self, count: u64) {
        if count > 0 {
            self.chunk.runs.push(record::Run { removed: count, ..record::Run::default() });
        }
    }

    /// Adds the writes that store the chunk, and returns it. `None`: it is empty.
    pub(crate) fn finish(self, shard: ShardId, writes: &mut Vec<Write>) -> Option<record::Chunk> {
        if self.chunk.runs.is_empty() {
            return None;
        }
        let (at, mut late) = (LogTime::new(self.chunk.at_ms), None);
        for (first, run) in runs(&self.chunk) {
            writes.extend(late::write_import(shard, first, run));
            let measured = late::bounds(run, at);
            if let Some(measured) = measured {
                let (offsets, earliest_ms) = late.get_or_insert((first..first, u64::MAX));
                offsets.end = first.plus(places(run));
                *earliest_ms = measured.earliest_ms.min(*earliest_ms);
            }
            writes.push(put_history(shard, &self.chunk, first, run, measured));
        }
        writes.extend(late.map(|(offsets, earliest_ms)| late::write(shard, offsets, earliest_ms)));
        writes.push(put(shard, &self.chunk));
        Some(self.chunk)
    }
}

/// Lists a run in the history of its device.
pub(super) fn put_history(
    shard: ShardId,
    chunk: &record::Chunk,
    first: Offset,
    run: &record::Run,
    measured: Option<record::Measured>,
) -> Write {
    let in_history = record::HistoryRun {
        chunk: chunk.first_offset,
        count: run.messages.len() as u64,
        bytes: run.messages.iter().map(|message| message.len() as u64).sum(),
        source: run.source,
        measured,
    };
    let key = history_key(shard, chunk, first, run);
    Write::Put { table: Table::History, key, value: encoded(&in_history) }
}

/// The runs of a chunk, each with its first offset.
fn runs(chunk: &record::Chunk) -> impl Iterator<Item = (Offset, &record::Run)> {
    let mut next = Offset::new(chunk.first_offset);
    chunk.runs.iter().map(move |run| {
        let first = next;
        next = next.plus(places(run));
        (first, run)
    })
}

/// The key of a run in the history of its device.
pub(crate) fn history_key(
    shard: ShardId,
    chunk: &record::Chunk,
    first: Offset,
    run: &record::Run,
) -> Vec<u8> {
    let shelf = Shelf::of(source_from_record(run.source()));
    keys::history(shard, &run.device, shelf, LogTime::new(chunk.at_ms), first)
}

pub(crate) fn put(shard: ShardId, chunk: &record::Chunk) -> Write {
    let key = keys::chunk(shard, Offset::new(chunk.first_offset));
    Write::Put { table: Table::Stream, key, value: encoded(chunk) }
}

fn encoded(record: &impl prost::Message) -> Bytes {
    record.encode_to_vec().into()
}

/// The writes that drop a chunk if all its messages are before `before`; `None` if some must stay.
pub(crate) fn drop_chunk(
    shard: ShardId,
    chunk: &record::Chunk,
    before: Offset,
) -> Option<Vec<Write>> {
    let first = Offset::new(chunk.first_offset);
    let mut writes = vec![Write::Delete { table: Table::Stream, key: keys::chunk(shard, first) }];
    for (first, run) in runs(chunk).filter(|(_, run)| run.removed == 0) {
        let key = history_key(shard, chunk, first, run);
        writes.push(Write::Delete { table: Table::History, key });
    }
    (chunk_end(chunk) <= before).then_some(writes)
}
