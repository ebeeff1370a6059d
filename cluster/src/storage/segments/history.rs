//! Reads the messages of one device from segments, by the sealed runs in its history.

use std::collections::VecDeque;
use std::ops::Range;

use drover_core::ids::{DeviceId, LogTime, Offset, ShardId};
use drover_core::message::{Source, Sources, StoredMessage};
use drover_core::stream::Stream;
use drover_proto::record;
use prost::Message as _;

use super::{Segment, corrupt};
use crate::storage::keys::Shelf;
use crate::storage::stream::earliest_stamp;
use crate::storage::{Error, Order, Record, ScanLimit, Storage, Table, keys};
use crate::wire::record::source_from_record;

/// Rows read at once for a page.
const ROWS_AT_ONCE: usize = 1_024;
const RUNS_AT_ONCE: ScanLimit = ScanLimit { records: 64, bytes: 1024 * 1024 };

/// The device's messages in segments, in the order of offsets.
pub struct Sealed<'a> {
    storage: &'a dyn Storage,
    shard: ShardId,
    stream: &'a Stream,
    sources: Sources,
    times: Range<LogTime>,
    from: Offset,
    /// The runs that are left, of telemetry and of events.
    shelves: Vec<Runs>,
    /// The runs of the segment that is being read.
    open: Option<Open<'a>>,
}

struct Run {
    first_at: LogTime,
    first: Offset,
    record: record::HistoryRun,
}

/// The runs of a shelf between two keys, in order.
struct Runs {
    left: Range<Vec<u8>>,
    read: VecDeque<Run>,
}

impl Runs {
    /// The next run, if it is in the segment that begins here.
    fn next_if(
        &mut self,
        storage: &dyn Storage,
        shard: ShardId,
        segment: u64,
    ) -> Result<Option<Run>, Error> {
        self.peek(storage, shard)?;
        Ok(self.read.pop_front_if(|run| run.record.chunk == segment))
    }

    fn peek(&mut self, storage: &dyn Storage, shard: ShardId) -> Result<Option<&Run>, Error> {
        if self.read.is_empty() && self.left.start < self.left.end {
            let ahead = self.left.clone();
            let found = storage.scan(Table::History, ahead, Order::Ascending, RUNS_AT_ONCE)?;
            self.left.start = match found.last() {
                Some((last, _)) => [last, &[0][..]].concat(),
                None => self.left.end.clone(),
            };
            for record in found {
                self.read.push_back(run(shard, record)?);
            }
        }
        Ok(self.read.front())
    }
}

struct Open<'a> {
    segment: Segment<'a>,
    runs: Vec<(Range<usize>, VecDeque<StoredMessage>)>,
}

impl<'a> Sealed<'a> {
    /// Messages from an offset and a period of time.
    pub fn new(
        storage: &'a dyn Storage,
        shard: ShardId,
        stream: &'a Stream,
        device: &DeviceId,
        sources: Sources,
        times: Range<LogTime>,
        from: Offset,
    ) -> Result<Self, Error> {
        let start = times.start.max(earliest_stamp(storage, shard, stream, from)?);
        let mut shelves = Vec::new();
        for shelf in Shelf::FRESH {
            if Source::ALL.iter().any(|one| sources.has(*one) && Shelf::of(*one) == shelf) {
                let shelf = shelf.sealed();
                let between =
                    |from, until| keys::history_between(shard, device, shelf, from, until);
                let before = between(LogTime::default(), start);
                // The last runs before the period may reach into it: one of each source.
                let few = ScanLimit { records: Source::ALL.len(), bytes: usize::MAX };
                let last = storage.scan(Table::History, before, Order::Descending, few)?;
                let last = last.into_iter().map(|record| run(shard, record));
                let mut read = last.collect::<Result<VecDeque<_>, _>>()?;
                let segment = read.front().map(|run| run.record.chunk);
                read.retain(|run| Some(run.record.chunk) == segment);
                read.make_contiguous().reverse();
                shelves.push(Runs { left: between(start, times.end), read });
            }
        }
        Ok(Self { storage, shard, stream, sources, times, from, shelves, open: None })
    }

    pub fn next_message(&mut self) -> Result<Option<StoredMessage>, Error> {
        loop {
            if let Some(open) = &mut self.open {
                while let Some(message) = open.next()? {
                    let at = self.stream.regressions.found_at(message.offset, message.at);
                    let is_wanted = message.offset >= self.from && self.times.contains(&at);
                    if is_wanted && self.sources.has(message.source) {
                        return Ok(Some(message));
                    }
                }
            }
            let Some((segment, runs)) = self.next_segment()? else { return Ok(None) };
            let runs = runs.iter().map(|run| Ok((self.wanted(&segment, run)?, VecDeque::new())));
            let runs = runs.collect::<Result<_, Error>>()?;
            self.open = Some(Open { segment, runs });
        }
    }

    /// The next segment with messages of the device, and their runs. `None` after the last.
    fn next_segment(&mut self) -> Result<Option<(Segment<'a>, Vec<Run>)>, Error> {
        while let Some((first, mut runs)) = self.next_runs()? {
            runs.retain(|run| self.sources.has(source_from_record(run.record.source())));
            if runs.is_empty() {
                continue;
            }
            let segment = Segment::at(self.storage, self.shard, first)?;
            if let Some(segment) = segment.filter(|segment| self.from < segment.end()) {
                runs.retain(|run| run.record.version == segment.version());
                return Ok(Some((segment, runs)));
            }
        }
        Ok(None)
    }

    /// The runs of the next segment, and its first offset.
    fn next_runs(&mut self) -> Result<Option<(Offset, Vec<Run>)>, Error> {
        let (storage, shard) = (self.storage, self.shard);
        let mut first = None;
        for shelf in &mut self.shelves {
            let segment = shelf.peek(storage, shard)?.map(|run| run.record.chunk);
            first = first.into_iter().chain(segment).min();
        }
        let Some(first) = first else { return Ok(None) };
        let mut runs = Vec::new();
        for shelf in &mut self.shelves {
            while let Some(run) = shelf.next_if(storage, shard, first)? {
                runs.push(run);
            }
        }
        Ok(Some((Offset::new(first), runs)))
    }

    /// The rows of a run from the first to the last that is wanted.
    fn wanted(&self, segment: &Segment<'_>, run: &Run) -> Result<Range<usize>, Error> {
        let rows = rows(&run.record);
        let is_whole = run.first >= self.from
            && self.times.start <= run.first_at
            && LogTime::new(run.record.last_at_ms) < self.times.end;
        if is_whole {
            return Ok(rows);
        }
        let places = segment.places(rows.clone())?;
        let is_wanted = |(offset, at): &(Offset, LogTime)| {
            *offset >= self.from
                && self.times.contains(&self.stream.regressions.found_at(*offset, *at))
        };
        let first = places.iter().position(is_wanted).unwrap_or(places.len());
        let end = places.iter().rposition(is_wanted).map_or(first, |last| last + 1);
        Ok(rows.start + first..rows.start + end)
    }
}

impl Open<'_> {
    fn next(&mut self) -> Result<Option<StoredMessage>, Error> {
        for (rows, messages) in &mut self.runs {
            while messages.is_empty() && rows.start < rows.end {
                let end = rows.end.min(rows.start + ROWS_AT_ONCE);
                messages.extend(self.segment.rows(rows.start..end)?);
                rows.start = end;
            }
        }
        let waiting = self.runs.iter_mut().map(|(_, messages)| messages);
        let next = waiting
            .filter(|messages| !messages.is_empty())
            .min_by_key(|messages| messages.front().map(|message| message.offset));
        Ok(next.and_then(VecDeque::pop_front))
    }
}

pub(in crate::storage) fn rows(run: &record::HistoryRun) -> Range<usize> {
    run.row as usize..(run.row + run.count) as usize
}

fn run(shard: ShardId, (key, value): Record) -> Result<Run, Error> {
    let (first_at, first) =
        keys::history_place(&key).ok_or_else(|| corrupt(shard, "a malformed key"))?;
    let record = record::HistoryRun::decode(value).map_err(|error| corrupt(shard, error))?;
    Ok(Run { first_at, first, record })
}

/// The device's newest telemetry in segments, newest first, until `enough` says so.
pub fn newest(
    storage: &dyn Storage,
    shard: ShardId,
    device: &DeviceId,
    first: Offset,
    mut enough: impl FnMut(StoredMessage) -> bool,
) -> Result<(), Error> {
    let mut range = ever(shard, device);
    loop {
        let found = storage.scan(Table::History, range.clone(), Order::Descending, RUNS_AT_ONCE)?;
        let Some((last, _)) = found.last() else { return Ok(()) };
        range.end = last.to_vec();
        for record in found {
            let run = run(shard, record)?;
            let segment = Segment::at(storage, shard, Offset::new(run.record.chunk))?;
            let segment = segment.filter(|segment| segment.version() == run.record.version);
            let Some(segment) = segment else { continue };
            let mut rows = rows(&run.record);
            while rows.start < rows.end {
                let start = rows.end.saturating_sub(ROWS_AT_ONCE).max(rows.start);
                let messages = segment.rows(start..rows.end)?;
                rows.end = start;
                for message in messages.into_iter().rev() {
                    if message.offset < first || enough(message) {
                        return Ok(());
                    }
                }
            }
        }
    }
}

fn ever(shard: ShardId, device: &DeviceId) -> Range<Vec<u8>> {
    let ever = LogTime::default()..LogTime::new(u64::MAX);
    keys::history_between(shard, device, Shelf::SealedTelemetry, ever.start, ever.end)
}

/// When the device's newest sealed message was appended.
pub fn newest_at(
    storage: &dyn Storage,
    shard: ShardId,
    device: &DeviceId,
) -> Result<Option<LogTime>, Error> {
    let one = ScanLimit::records(1);
    let newest = storage.scan(Table::History, ever(shard, device), Order::Descending, one)?;
    let newest = newest.into_iter().next().map(|record| run(shard, record)).transpose()?;
    Ok(newest.map(|run| LogTime::new(run.record.last_at_ms)))
}
