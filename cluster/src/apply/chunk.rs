//! Chunks: everything that one log entry appends to the stream, with the items grouped into runs by device.

use drover_core::change::DeviceChange;
use drover_core::device::Device;
use drover_core::ids::{DeviceId, LogTime, Offset, SessionEpoch, ShardId};
use drover_core::message::Item;
use drover_proto::record;
use prost::Message as _;

use crate::storage::{Table, Write, keys};
use crate::wire::record::{authentication_kind, encode, source_to_record};

/// Collects the items that an entry appends, in offset order.
#[derive(Debug)]
pub(crate) struct ChunkBuilder {
    chunk: record::Chunk,
}

/// The origin of messages, which is stored beside them.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Origin {
    generation: u64,
    pub(super) epoch: SessionEpoch,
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
            authentication: if device.asset.is_some() {
                record::AuthenticationKind::Asset
            } else {
                authentication_kind(&device.authentication)
            },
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

    /// `None`: the chunk is empty.
    pub(crate) fn finish(self) -> Option<record::Chunk> {
        (!self.chunk.runs.is_empty()).then_some(self.chunk)
    }
}

pub(crate) fn put(shard: ShardId, chunk: &record::Chunk) -> Write {
    let key = keys::chunk(shard, Offset::new(chunk.first_offset));
    Write::Put { table: Table::Stream, key, value: chunk.encode_to_vec().into() }
}
