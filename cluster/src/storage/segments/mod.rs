//! Segments: old parts of a shard's stream, each in one Parquet file (`docs/decisions/0017`).
//!
//! A segment takes the place of the chunks that it was made from, and has the same first key. A device's messages stand
//! together, and the history names their rows. Each replica seals on its own. That changes no offset and
//! no byte that a reader gets.

pub mod cut;
mod deltas;
pub mod file;
mod footers;
pub mod history;
pub mod numbers;
mod pages;
pub mod parts;
mod pieces;
mod read_ahead;
mod reader;
mod readings;
pub mod rewrite;
mod schema;
pub mod seal;
mod shapes;
pub mod steps;

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use drover_core::change::Thinning;
use drover_core::ids::{LogTime, Offset, ShardId};
use drover_core::message::{Sources, StoredMessage};
use drover_proto::record;
use parquet::errors::ParquetError;
use prost::Message as _;

use self::footers::FileId;
pub use self::footers::Footers;
use self::pieces::Pieces;
pub use self::read_ahead::ReadAhead;
use self::reader::Reader;
pub use self::readings::ReadingColumns;
use super::{Error, Storage, Table, Write, keys, stream};

/// How far a stream is sealed.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct SealState {
    /// The first offset that is not sealed. The samples before it are in the rollups.
    pub until: Offset,
    /// How often a segment was put in place. A read that saw another number may have missed records.
    changes: u64,
}

impl SealState {
    pub fn of(storage: &dyn Storage, shard: ShardId) -> Result<Self, Error> {
        let value = storage.get(Table::Segment, &keys::sealed(shard))?;
        let Some(value) = value else { return Ok(Self::default()) };
        let (&[until, changes], []) = value.as_chunks::<8>() else {
            return Err(corrupt(shard, "how far it is sealed cannot be read"));
        };
        let [until, changes] = [until, changes].map(u64::from_be_bytes);
        Ok(Self { until: Offset::new(until), changes })
    }

    /// The write after a segment with this end was put in place.
    fn advanced(self, shard: ShardId, end: Offset) -> Write {
        let numbers = [self.until.max(end).get(), self.changes + 1].map(u64::to_be_bytes);
        Write::Put {
            table: Table::Segment,
            key: keys::sealed(shard),
            value: numbers.concat().into(),
        }
    }
}

/// The first offset that is not sealed.
pub fn sealed_until(storage: &dyn Storage, shard: ShardId) -> Result<Offset, Error> {
    Ok(SealState::of(storage, shard)?.until)
}

fn offset(storage: &dyn Storage, shard: ShardId, key: &[u8]) -> Result<Offset, Error> {
    let Some(value) = storage.get(Table::Segment, key)? else { return Ok(Offset::default()) };
    let bytes = value.as_ref().try_into();
    let bytes = bytes.map_err(|_| corrupt(shard, "how far it is sealed cannot be decoded"))?;
    Ok(Offset::new(u64::from_be_bytes(bytes)))
}

fn corrupt(shard: ShardId, what: impl std::fmt::Display) -> Error {
    Error::Corrupt { what: format!("a segment of shard {shard}: {what}") }
}

fn runs_of(
    storage: &dyn Storage,
    shard: ShardId,
    first: Offset,
    version: u64,
) -> Result<Vec<record::SegmentRun>, Error> {
    let value = storage.get(Table::Segment, &keys::segment_runs(shard, first, version))?;
    let value = value.ok_or_else(|| corrupt(shard, "its runs are missing"))?;
    let runs = record::SegmentRuns::decode(value).map_err(|error| corrupt(shard, error))?;
    Ok(runs.runs)
}

/// A sealed part of a stream.
#[derive(Clone)]
pub struct Segment<'a> {
    storage: &'a dyn Storage,
    shard: ShardId,
    pub first: Offset,
    record: record::Segment,
}

impl<'a> Segment<'a> {
    /// `None`: the chunk is not sealed.
    pub fn of(storage: &'a dyn Storage, shard: ShardId, chunk: &record::Chunk) -> Option<Self> {
        let (first, record) = (Offset::new(chunk.first_offset), chunk.segment.clone()?);
        Some(Self { storage, shard, first, record })
    }

    /// The segment that begins at this offset. `None`: there is none, or its sealing has not been finished.
    pub(super) fn at(
        storage: &'a dyn Storage,
        shard: ShardId,
        first: Offset,
    ) -> Result<Option<Self>, Error> {
        let chunk = storage.get(Table::Stream, &keys::chunk(shard, first))?;
        let chunk = chunk.map(stream::decode_chunk).transpose()?;
        Ok(chunk.and_then(|chunk| Self::of(storage, shard, &chunk)))
    }

    pub fn end(&self) -> Offset {
        Offset::new(self.record.end)
    }

    /// The last offset.
    pub fn last(&self) -> Offset {
        Offset::new(self.record.end.saturating_sub(1))
    }

    pub fn last_at(&self) -> LogTime {
        LogTime::new(self.record.last_at_ms)
    }

    pub fn version(&self) -> u64 {
        self.record.version
    }

    /// Whether retention has removed no item of these sources.
    pub fn has_all(&self, sources: Sources) -> bool {
        self.record.removals.iter().all(|removal| removal.sources & sources.bits() == 0)
    }

    pub fn weight(&self) -> record::Weight {
        self.record.weight.unwrap_or_default()
    }

    pub fn all_rows(&self) -> Range<usize> {
        0..self.record.rows as usize
    }

    /// The rows that may have samples from a period.
    pub fn rows_measured(&self, times: &Range<LogTime>) -> Range<usize> {
        let Some(prompt) = &self.record.prompt else { return self.all_rows() };
        let has = |section: Option<&record::Section>| {
            section.and_then(|section| section.measured).is_some_and(|it| overlaps(it, times))
        };
        let (middle, end) = (prompt.rows as usize, self.all_rows().end);
        let start = if has(Some(prompt)) { 0 } else { middle };
        start..if has(self.record.late.as_ref()) { end } else { middle }
    }

    /// All messages that are left, by offset.
    pub fn messages(&self) -> Result<Arc<Vec<StoredMessage>>, Error> {
        self.storage.read_ahead().get(self.cache_key(), || {
            let mut messages = self.rows(self.all_rows())?;
            messages.sort_unstable_by_key(|message| message.offset);
            Ok(messages)
        })
    }

    /// Frees the memory of [`Self::messages`], when a reader has come to the end.
    pub fn forget(&self) {
        self.storage.read_ahead().forget(self.cache_key());
    }

    /// A removal adds an entry to the list or extends one, so each changes the key.
    fn cache_key(&self) -> read_ahead::CacheKey {
        (self.file_id(), self.record.removals.clone())
    }

    fn file_id(&self) -> FileId {
        FileId {
            shard: self.shard,
            offsets: (self.first, self.end()),
            version: self.record.version,
            index: (self.record.index_at, self.record.file_bytes),
        }
    }

    /// The messages that begin in these rows of the file, and are left.
    pub fn rows(&self, rows: Range<usize>) -> Result<Vec<StoredMessage>, Error> {
        let mut file = self.numbers()?;
        let rows = file.item_from(rows.start)?..file.item_from(rows.end)?;
        let mut messages = file.read(0.., &rows, |file, rows| file.messages(self.shard, rows))?;
        let thinnings = cut::thinnings(self.shard, &self.record)?;
        messages.retain(|message| !is_removed(&thinnings, message));
        Ok(messages)
    }

    /// Offset and stamp of the message in each of these rows, removed ones included.
    pub fn places(&self, rows: Range<usize>) -> Result<Vec<(Offset, LogTime)>, Error> {
        let mut numbers = self.numbers()?;
        Ok(numbers.offsets(&rows)?.into_iter().zip(numbers.received(&rows)?).collect())
    }

    /// Where the messages of each device are.
    pub fn runs(&self) -> Result<Vec<record::SegmentRun>, Error> {
        runs_of(self.storage, self.shard, self.first, self.record.version)
    }

    fn open(&self) -> Result<Reader, Error> {
        let length = self.record.file_bytes as usize;
        let mut pieces = Pieces::new(length, self.record.piece_bytes.max(1) as usize);
        let columns = self.storage.read_ahead().footers.get(self.file_id(), || {
            self.load(&mut pieces, self.record.index_at as usize..length)?;
            reader::footer(&pieces).map_err(|error| self.damaged(&error))
        })?;
        Ok(Reader { pieces: Arc::new(pieces), columns })
    }

    /// Loads what is needed to read these rows of a column.
    fn load_rows(&self, file: &mut Reader, leaf: usize, rows: &Range<usize>) -> Result<(), Error> {
        let mut ranges = file.bytes_of(leaf, rows).into_iter();
        ranges.try_for_each(|bytes| self.load(Arc::make_mut(&mut file.pieces), bytes))
    }

    fn load(&self, pieces: &mut Pieces, bytes: Range<usize>) -> Result<(), Error> {
        for number in pieces.numbers(bytes) {
            if !pieces.has(number) {
                pieces.add(number, self.piece(number)?);
            }
        }
        Ok(())
    }

    fn piece(&self, number: usize) -> Result<Bytes, Error> {
        let key = keys::piece(self.shard, self.first, self.record.version, number as u32);
        let missing = || corrupt(self.shard, format!("piece {number} is missing"));
        self.storage.get(Table::Segment, &key)?.ok_or_else(missing)
    }

    fn damaged(&self, error: &ParquetError) -> Error {
        corrupt(self.shard, format!("the file from offset {}: {error}", self.first))
    }
}

/// Whether samples between these bounds may be in a period.
pub(super) fn overlaps(measured: record::Measured, times: &Range<LogTime>) -> bool {
    measured.earliest_ms < times.end.get() && times.start.get() <= measured.latest_ms
}

fn is_removed(thinnings: &[Thinning], message: &StoredMessage) -> bool {
    thinnings.iter().any(|thinning| {
        (thinning.from..thinning.before).contains(&message.offset)
            && thinning.removes(message.device.as_str(), message.source)
    })
}
