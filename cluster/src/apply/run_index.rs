//! Keeps the [index of runs](crate::storage::series::runs): collects new runs in memory, and writes them a block at a time.
//!
//! Only the state of the stream decides where a block ends. So all replicas write the same records, whenever they have restarted.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use drover_core::ids::{DeviceId, LogTime, Offset, ShardId, TruncationCount};
use drover_core::stream::Stream;
use drover_proto::record::{self, HistoryRun};
use parking_lot::RwLock;

use crate::storage::keys::RunClass;
use crate::storage::series::late;
use crate::storage::series::runs::{self, LAST_PLACE, RunKey, SharedTail, Tail};
use crate::storage::{Error, Order, Storage, Table, Write, keys};
use crate::wire::record::{chunk_end, source_from_record};

/// A block needs a record for each device in it, so it grows with the number of devices.
const BLOCK_ITEMS_PER_DEVICE: u64 = 16;
const BLOCK_ITEMS_MIN: u64 = 2_048;
/// These limit the memory of a tail, and the chunks that a start reads.
const BLOCK_ITEMS_MAX: u64 = 16_384;
const BLOCK_BYTES_MAX: u64 = 8 << 20;

#[derive(Debug)]
pub(super) struct RunIndex {
    shard: ShardId,
    tail: SharedTail,
    /// As of the last entry. A block ends when it changes.
    stage: (TruncationCount, u64),
    pub(super) removed: Removed,
}

fn stage(stream: &Stream) -> (TruncationCount, u64) {
    (stream.truncations, stream.bytes / BLOCK_BYTES_MAX)
}

impl RunIndex {
    pub(super) fn new(shard: ShardId) -> Self {
        let (tail, stage, removed) = Default::default();
        Self { shard, tail, stage, removed }
    }

    pub(super) fn load(&mut self, storage: &dyn Storage, stream: &Stream) -> Result<(), Error> {
        self.tail = Arc::new(RwLock::new(Tail::open(storage, self.shard, stream)?));
        self.stage = stage(stream);
        storage.files().tails.share(self.shard, &self.tail);
        Ok(())
    }

    /// Adds the runs of a new chunk, and lists its imports and late messages.
    pub(super) fn add(&self, chunk: &record::Chunk, writes: &mut Vec<Write>) {
        let mut late = None;
        for (first, run) in runs::of_chunk(chunk) {
            writes.extend(late::write_import(self.shard, first, run));
            let entry = runs::entry(chunk, first, run);
            writes.extend(late::write_old(self.shard, &entry));
            if let Some(measured) = entry.measured {
                let (offsets, earliest_ms) = late.get_or_insert((first..first, u64::MAX));
                offsets.end = first.plus(entry.count);
                *earliest_ms = measured.earliest_ms.min(*earliest_ms);
            }
            self.tail.write().add(&run.device, entry);
        }
        self.tail.write().offsets.end = chunk_end(chunk);
        writes.extend(
            late.map(|(offsets, earliest_ms)| late::write(self.shard, offsets, earliest_ms)),
        );
    }

    pub(super) fn has_in_tail(
        &self,
        storage: &dyn Storage,
        stream: &Stream,
        id: &DeviceId,
    ) -> Result<bool, Error> {
        self.tail.read().with_unread(storage, self.shard, stream, |tail| {
            RunClass::ALL.into_iter().any(|class| tail.has(stream, id.as_str(), class))
        })
    }

    /// Ends a log entry. A cut ends the block, so it removes runs only from records. `writes`: all that are not stored yet.
    pub(super) fn finish(
        &mut self,
        storage: &dyn Storage,
        stream: &mut Stream,
        writes: &mut Vec<Write>,
    ) -> Result<(), Error> {
        let items = stream.device_count.saturating_mul(BLOCK_ITEMS_PER_DEVICE);
        let end = stream.unindexed().start.plus(items.clamp(BLOCK_ITEMS_MIN, BLOCK_ITEMS_MAX));
        if stream.next < end && self.stage == stage(stream) {
            return Ok(());
        }
        let write = |tail: &Tail| tail.write(self.shard, stream, writes);
        self.tail.read().with_unread(storage, self.shard, stream, write)?;
        self.stage = stage(stream);
        stream.indexed = Some(stream.next);
        std::mem::take(&mut self.removed).write(storage, self.shard, stream.sealed.until, writes)
    }

    /// Call it when the store has all writes.
    pub(super) fn stored(&self, stream: &Stream) {
        self.tail.write().forget_before(stream.unindexed().start);
    }
}

/// Removed runs, each with the parts that are left of it.
type Rests = BTreeMap<RunKey, Vec<HistoryRun>>;

/// The runs that a cut has removed from chunks, by device.
#[derive(Debug, Default)]
pub(super) struct Removed(BTreeMap<(String, RunClass), Rests>);

impl Removed {
    /// Returns the list for the parts that stay.
    pub(super) fn add(
        &mut self,
        chunk: &record::Chunk,
        first: Offset,
        run: &record::Run,
    ) -> &mut Vec<HistoryRun> {
        let class = RunClass::of(source_from_record(run.source()));
        let rests = self.0.entry((run.device.clone(), class)).or_default();
        rests.entry((LogTime::new(chunk.at_ms), first)).or_default()
    }

    /// Rewrites the records that have these runs. They lose their sealed runs too, so that an erased id stays in no key.
    fn write(
        self,
        storage: &dyn Storage,
        shard: ShardId,
        sealed: Offset,
        writes: &mut Vec<Write>,
    ) -> Result<(), Error> {
        if self.0.is_empty() {
            return Ok(());
        }
        let unstored: BTreeMap<_, _> = writes.iter().filter_map(of_index).collect();
        for ((device, class), mut rests) in self.0 {
            let key = |place: RunKey| keys::history(shard, &device, class, place);
            let range = key(rests.keys().next().copied().unwrap_or_default())..key(LAST_PLACE);
            // Returns whether runs are left to be found.
            let mut rewrite = |key: &[u8], old: Vec<HistoryRun>| {
                if old.iter().any(|run| rests.contains_key(&runs::place(run))) {
                    let unsealed = old.into_iter().filter(|run| run.first >= sealed.get());
                    let new: Vec<_> = unsealed
                        .flat_map(|run| {
                            rests.remove(&runs::place(&run)).unwrap_or_else(|| vec![run])
                        })
                        .collect();
                    writes.push(Write::set(Table::History, key.to_vec(), None));
                    runs::put(shard, &device, &new, writes);
                }
                !rests.is_empty()
            };
            for (key, value) in unstored.range(range.clone()) {
                if let Some(value) = value {
                    rewrite(&key[..], runs::decode(value.clone())?);
                }
            }
            runs::walk(storage, range, Order::Ascending, |key, old| {
                unstored.contains_key(key) || rewrite(key, old)
            })?;
        }
        Ok(())
    }
}

fn of_index(write: &Write) -> Option<(Vec<u8>, Option<Bytes>)> {
    match write {
        Write::Put { table: Table::History, key, value } => {
            Some((key.clone(), Some(value.clone())))
        }
        Write::Delete { table: Table::History, key } => Some((key.clone(), None)),
        Write::Put { .. } | Write::Delete { .. } | Write::DeleteRange { .. } => None,
    }
}
