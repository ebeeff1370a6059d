//! The index of runs: finds the unsealed items of one device (`docs/decisions/0097`).
//!
//! The runs before [`Stream::indexed`] are in `Table::History`, several in a record. Stamps and offsets ascend within a record, and
//! its key has those of its last item. The later runs are the [`Tail`], which apply keeps in memory and rebuilds from the chunks.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::{Arc, Weak};

use bytes::Bytes;
use drover_core::ids::{DeviceId, LogTime, Offset, ShardId};
use drover_core::stream::Stream;
use drover_proto::record::{self, HistoryRun};
use parking_lot::RwLock;
use prost::Message as _;

use super::keys::Shelf;
use super::scan::for_each;
use super::{Error, Order, ScanLimit, Storage, Table, Write, chunks, keys, late};
use crate::wire::record::{places, source_from_record};

/// A read of a single run decodes its whole record.
const RECORD_RUNS_MAX: usize = 64;
const RECORDS_AT_ONCE: usize = 256;

/// The stamp and the first offset of a run. A history is sorted by it.
pub(crate) type Place = (LogTime, Offset);

pub(crate) const LAST_PLACE: Place = (LogTime::new(u64::MAX), Offset::new(u64::MAX));

pub(crate) fn place(run: &HistoryRun) -> Place {
    (LogTime::new(run.at_ms), Offset::new(run.first))
}

pub(crate) fn shelf(run: &HistoryRun) -> Shelf {
    Shelf::of(source_from_record(run.source()))
}

/// The entry of a run that begins at `first`.
pub(crate) fn entry(chunk: &record::Chunk, first: Offset, run: &record::Run) -> HistoryRun {
    HistoryRun {
        chunk: chunk.first_offset,
        count: run.messages.len() as u64,
        bytes: run.messages.iter().map(|message| message.len() as u64).sum(),
        source: run.source,
        measured: late::bounds(run, LogTime::new(chunk.at_ms)),
        at_ms: chunk.at_ms,
        first: first.get(),
    }
}

/// The runs of a chunk that have items, each with its first offset.
pub(crate) fn of_chunk(chunk: &record::Chunk) -> impl Iterator<Item = (Offset, &record::Run)> {
    let mut next = Offset::new(chunk.first_offset);
    chunk.runs.iter().filter_map(move |run| {
        let first = next;
        next = next.plus(places(run));
        (!run.messages.is_empty()).then_some((first, run))
    })
}

/// Adds the records for some runs of one shelf, which are in the order of their offsets.
pub(crate) fn put(shard: ShardId, device: &str, runs: &[HistoryRun], writes: &mut Vec<Write>) {
    let ascending = runs.chunk_by(|one, next| one.at_ms <= next.at_ms);
    for some in ascending.flat_map(|runs| runs.chunks(RECORD_RUNS_MAX)) {
        let last = &some[some.len() - 1];
        let (at, first) = place(last);
        let key = keys::history(shard, device, shelf(last), (at, first.plus(last.count - 1)));
        let mut runs = some.to_vec();
        for (run, before) in runs[1..].iter_mut().zip(some) {
            run.chunk -= before.chunk;
            run.at_ms -= before.at_ms;
            run.first -= before.first;
        }
        let value = record::HistoryRuns { runs }.encode_to_vec().into();
        writes.push(Write::Put { table: Table::History, key, value });
    }
}

pub(crate) fn decode(value: Bytes) -> Result<Vec<HistoryRun>, Error> {
    let record::HistoryRuns { mut runs } = record::HistoryRuns::decode(value)
        .map_err(|error| Error::Corrupt { what: format!("a history cannot be read: {error}") })?;
    let mut before = HistoryRun::default();
    for run in &mut runs {
        run.chunk = run.chunk.saturating_add(before.chunk);
        run.at_ms = run.at_ms.saturating_add(before.at_ms);
        run.first = run.first.saturating_add(before.first);
        before = *run;
    }
    Ok(runs)
}

/// Shows records of the index until `look` returns `false`. Most callers need only one, so the scans begin small.
pub(crate) fn walk(
    storage: &dyn Storage,
    mut range: Range<Vec<u8>>,
    order: Order,
    mut look: impl FnMut(&[u8], Vec<HistoryRun>) -> bool,
) -> Result<(), Error> {
    let mut count = 1;
    while range.start < range.end {
        let found =
            storage.scan(Table::History, range.clone(), order, ScanLimit::records(count))?;
        for (key, value) in &found {
            if !look(&key[..], decode(value.clone())?) {
                return Ok(());
            }
        }
        let Some((last, _)) = found.get(count - 1) else { break };
        match order {
            Order::Ascending => range.start = [&last[..], &[0][..]].concat(),
            Order::Descending => range.end = last.to_vec(),
        }
        count = RECORDS_AT_ONCE.min(count * 8);
    }
    Ok(())
}

/// The runs of a shard that no record lists yet. It is ahead of the store while apply collects writes.
#[derive(Debug, Default)]
pub(crate) struct Tail {
    pub(crate) offsets: Range<Offset>,
    /// For each shelf, in the order of offsets.
    devices: BTreeMap<String, [Vec<HistoryRun>; 2]>,
}

impl Tail {
    pub(crate) fn read(
        storage: &dyn Storage,
        shard: ShardId,
        stream: &Stream,
    ) -> Result<Self, Error> {
        let mut tail = Self { offsets: stream.unindexed(), devices: BTreeMap::new() };
        for_each(storage, Table::Stream, keys::chunks(shard, &stream.unindexed()), |found| {
            let chunk = chunks::chunk(found)?;
            for (first, run) in of_chunk(&chunk) {
                tail.add(&run.device, entry(&chunk, first, run));
            }
            Ok(())
        })?;
        Ok(tail)
    }

    pub(crate) fn add(&mut self, device: &str, run: HistoryRun) {
        let push = |shelves: &mut [Vec<HistoryRun>; 2]| {
            let runs = &mut shelves[shelf(&run) as usize];
            // Most lists stay short, so the usual growth would waste half of the memory.
            if runs.len() == runs.capacity() {
                runs.reserve_exact(runs.len() / 2 + 1);
            }
            runs.push(run);
        };
        match self.devices.get_mut(device) {
            Some(shelves) => push(shelves),
            None => push(self.devices.entry(device.to_owned()).or_default()),
        }
    }

    pub(crate) fn forget_before(&mut self, offset: Offset) {
        if self.offsets.start < offset {
            self.offsets.start = offset;
            self.devices.retain(|_, shelves| {
                for runs in &mut *shelves {
                    runs.retain(|run| run.first >= offset.get());
                    runs.shrink_to_fit();
                }
                shelves.iter().any(|runs| !runs.is_empty())
            });
        }
    }

    /// Adds the records for the runs that the stream has not indexed.
    pub(crate) fn write(&self, shard: ShardId, stream: &Stream, writes: &mut Vec<Write>) {
        for (device, shelves) in &self.devices {
            for runs in shelves {
                put(shard, device, unindexed(runs, stream), writes);
            }
        }
    }

    pub(crate) fn runs(&self, stream: &Stream, device: &str, shelf: Shelf) -> &[HistoryRun] {
        let shelves = self.devices.get(device);
        shelves.map(|it| unindexed(&it[shelf as usize], stream)).unwrap_or_default()
    }

    /// The first id with runs that is not below `from`.
    pub(super) fn first_id(&self, stream: &Stream, from: String) -> Option<&str> {
        let mut later = self.devices.range(from..);
        let found = later.find(|(_, it)| it.iter().any(|runs| !unindexed(runs, stream).is_empty()));
        found.map(|(id, _)| id.as_str())
    }
}

fn unindexed<'a>(runs: &'a [HistoryRun], stream: &Stream) -> &'a [HistoryRun] {
    let before = |offset: Offset| runs.partition_point(|run| run.first < offset.get());
    &runs[before(stream.unindexed().start)..before(stream.next)]
}

pub(crate) type SharedTail = Arc<RwLock<Tail>>;

/// The tails of the shards whose replicas are running.
#[derive(Default)]
pub(crate) struct Tails(RwLock<BTreeMap<ShardId, Weak<RwLock<Tail>>>>);

impl Tails {
    pub(crate) fn share(&self, shard: ShardId, tail: &SharedTail) {
        self.0.write().insert(shard, Arc::downgrade(tail));
    }
}

/// A tail that reaches the end of `stream`. Read it before the records, because runs move from here to there.
pub(super) fn tail(
    storage: &dyn Storage,
    shard: ShardId,
    stream: &Stream,
) -> Result<SharedTail, Error> {
    let shared = storage.files().tails.0.read().get(&shard).and_then(Weak::upgrade);
    match shared.filter(|tail| tail.read().offsets.end >= stream.next) {
        Some(tail) => Ok(tail),
        // The replica is not running, or has just installed a snapshot.
        None => Ok(Arc::new(RwLock::new(Tail::read(storage, shard, stream)?))),
    }
}

/// The unsealed runs on one shelf of a device that were stamped in a period.
pub(crate) struct Listing<'a> {
    storage: &'a dyn Storage,
    shard: ShardId,
    stream: &'a Stream,
    device: &'a str,
    shelf: Shelf,
    left: Range<Place>,
}

impl<'a> Listing<'a> {
    pub(crate) fn new(
        storage: &'a dyn Storage,
        shard: ShardId,
        stream: &'a Stream,
        device: &'a DeviceId,
        shelf: Shelf,
        times: Range<LogTime>,
    ) -> Self {
        let left = (times.start, Offset::default())..(times.end, Offset::default());
        Self { storage, shard, stream, device: device.as_str(), shelf, left }
    }

    /// Takes the oldest runs that are left. An empty page is the end.
    pub(crate) fn next_page(&mut self, count: usize) -> Result<Vec<HistoryRun>, Error> {
        let page = self.find(Order::Ascending, count)?;
        let last = page.last().filter(|_| page.len() == count).map(place);
        self.left.start = last.map_or(self.left.end, |(at, first)| (at, first.next()));
        Ok(page)
    }

    /// The newest runs, newest first.
    pub(crate) fn newest(&self, count: usize) -> Result<Vec<HistoryRun>, Error> {
        self.find(Order::Descending, count)
    }

    fn find(&self, order: Order, count: usize) -> Result<Vec<HistoryRun>, Error> {
        let Self { storage, shard, stream, device, shelf, ref left } = *self;
        if left.is_empty() {
            return Ok(Vec::new());
        }
        // After a regression the periods of records overlap, so any record may have the next run.
        let is_sorted = stream.regressions.iter().all(|it| it.offset <= stream.sealed.until);
        let enough = if is_sorted { count } else { usize::MAX };
        let (recent, from) = self.in_tail(order, enough)?;
        let needed = if order == Order::Descending { enough - recent.len() } else { enough };
        let (listed, mut found) = (stream.sealed.until.get()..from.get(), BTreeMap::new());
        if needed > 0 && !listed.is_empty() {
            let key = |bound: Place| keys::history(shard, device, shelf, bound);
            walk(storage, key(left.start)..key(LAST_PLACE), order, |_, mut runs| {
                runs.retain(|run| listed.contains(&run.first));
                let is_beyond = runs.last().is_some_and(|run| place(run) >= left.end);
                let is_last = is_beyond && is_sorted && order == Order::Ascending;
                runs.retain(|run| left.contains(&place(run)));
                found.extend(runs.into_iter().map(|run| (place(&run), run)));
                found.len() < needed && !is_last
            })?;
        }
        found.extend(recent.into_iter().map(|run| (place(&run), run)));
        Ok(take(found.into_values(), order, count))
    }

    /// Also returns the offset before which the runs are in records.
    fn in_tail(&self, order: Order, count: usize) -> Result<(Vec<HistoryRun>, Offset), Error> {
        let shared = tail(self.storage, self.shard, self.stream)?;
        let tail = shared.read();
        let from = tail.offsets.start.clamp(self.stream.unindexed().start, self.stream.next);
        let runs = tail.runs(self.stream, self.device, self.shelf).iter();
        let runs = take(runs.filter(|run| self.left.contains(&place(run))).copied(), order, count);
        Ok((runs, from))
    }
}

fn take<T>(items: impl DoubleEndedIterator<Item = T>, order: Order, count: usize) -> Vec<T> {
    match order {
        Order::Ascending => items.take(count).collect(),
        Order::Descending => items.rev().take(count).collect(),
    }
}
