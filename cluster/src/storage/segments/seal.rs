//! Sealing: turns the oldest chunks of a stream into a segment, in three steps.
//!
//! 1. [`next`] finds chunks that are old enough, and [`Seal::encode`] makes their file.
//! 2. The state machine writes it in parts that readers do not see, and then puts it in the place of the chunks ([`super::steps`]). It refuses
//!    each part if a cut or a snapshot has changed the stream.
//! 3. [`clean`] deletes the chunks' entries in the history, which readers ignore since the second step.
//!
//! A crash between the steps leaves records that no reader uses. The next attempt replaces them.

use std::ops::Range;

use drover_core::ids::{CutCount, LogTime, Offset, ShardId};
use drover_core::message::{Source, Sources, StoredMessage};
use drover_core::readings::clock::late_since;
use drover_core::readings::rollup::DAY_MS;
use drover_core::stream::Stream;
use drover_proto::record;
use prost::Message as _;

use super::cut::{run_key, shelf};
use super::file::{self, File};
use super::pieces::PIECE_BYTES;
use super::schema::Form;
pub use super::steps::Step;
use super::steps::{self, Replacement, WRITES_AT_ONCE};
use super::{SealState, Segment, corrupt, sealed_until};
use crate::storage::rollups::Roller;
use crate::storage::state::decoded;
use crate::storage::stream::{View, between_cuts};
use crate::storage::{Batch, Error, Order, ScanLimit, Storage, Table, Write, keys, stream};
use crate::wire;

/// When chunks become a segment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Sealing {
    /// How old a message must be, in milliseconds.
    pub after_ms: u64,
    /// A segment has messages of one such period, counted from 1970 on in UTC. It divides a day.
    pub span_ms: u64,
    pub messages_max: u64,
    /// The size of its messages, before they are compressed.
    pub bytes_max: u64,
    /// The longest period of a merged segment, in milliseconds. Retention drops whole segments, so it may be late by this much.
    pub merge_ms_max: u64,
    /// How long rollups are kept, in milliseconds.
    pub rollups_ms: u64,
}

impl Default for Sealing {
    fn default() -> Self {
        Self {
            after_ms: 10 * 60_000,
            span_ms: 3_600_000,
            messages_max: 128 * 1024,
            bytes_max: 32 * 1024 * 1024,
            merge_ms_max: 7 * DAY_MS,
            rollups_ms: 3_653 * DAY_MS,
        }
    }
}

impl Sealing {
    fn period(&self, at: LogTime) -> u64 {
        at.get() / self.span_ms
    }

    pub(super) fn is_old(&self, at: LogTime, now: LogTime) -> bool {
        at.plus_ms(self.after_ms) <= now
    }

    /// Whether no message can follow in the period of `at`.
    fn is_over(&self, at: LogTime, now: LogTime) -> bool {
        self.is_old(LogTime::new((self.period(at) + 1) * self.span_ms), now)
    }
}

/// Messages that make a segment, as they were at one moment.
#[derive(Debug)]
pub struct Seal {
    pub(super) shard: ShardId,
    pub(super) sealed: SealState,
    /// The key of the first chunk.
    pub(super) first: Offset,
    pub(super) first_at: LogTime,
    pub(super) end: Offset,
    pub(super) last_at: LogTime,
    pub(super) cuts: CutCount,
    pub(super) messages: Vec<StoredMessage>,
    /// Whether it replaces segments, and not chunks.
    pub(super) is_renewal: bool,
}

/// Finds the messages of the next segment. `None`: the stream is sealed as far as it should be.
pub fn next(
    storage: &dyn Storage,
    shard: ShardId,
    sealing: &Sealing,
    now: LogTime,
) -> Result<Option<Seal>, Error> {
    between_cuts(storage, shard, |view| find(storage, shard, sealing, now, view))
}

fn find(
    storage: &dyn Storage,
    shard: ShardId,
    sealing: &Sealing,
    now: LogTime,
    view: &View,
) -> Result<Option<Seal>, Error> {
    let View { stream, sealed } = view;
    let start = sealed.until.max(stream.first);
    let Some(oldest) = stream::chunk_before(storage, shard, start.next())? else { return Ok(None) };
    let at = |chunk: &record::Chunk| {
        stream.regressions.appended(Offset::new(chunk.first_offset), LogTime::new(chunk.at_ms))
    };
    let first_at = at(&oldest);
    let is_over = sealing.is_over(first_at, now);
    if start >= stream.next || !(is_over || may_be_full(stream, start, sealing)) {
        return Ok(None);
    }
    let mut seal = Seal {
        shard,
        sealed: *sealed,
        first: Offset::new(oldest.first_offset),
        first_at: LogTime::new(oldest.at_ms),
        end: start,
        last_at: first_at,
        cuts: stream.cuts,
        messages: Vec::new(),
        is_renewal: false,
    };
    let mut size = Size::default();
    while seal.end < stream.next {
        let before = seal.end;
        for chunk in stream::chunks_from(storage, shard, seal.end)? {
            let (at, end) = (at(&chunk), wire::record::chunk_end(&chunk));
            let count = end.get().saturating_sub(seal.first.get());
            for run in &chunk.runs {
                let source = wire::record::source_from_record(run.source());
                run.messages.iter().for_each(|message| size.add(source, message));
            }
            let is_full = count > sealing.messages_max || size.exceeds(sealing);
            let is_next = sealing.period(at) != sealing.period(first_at);
            if seal.end > start && (is_full || is_next) {
                return Ok(Some(seal));
            }
            if !sealing.is_old(at, now) {
                return Ok(None);
            }
            (seal.end, seal.last_at) = (end, LogTime::new(chunk.at_ms));
            for message in wire::record::messages(shard, chunk, Sources::ALL) {
                seal.messages.push(decoded("a message", message)?);
            }
        }
        if seal.end == before {
            return Err(corrupt(shard, format!("there is no message at offset {before}")));
        }
    }
    Ok(is_over.then_some(seal))
}

/// Whether it is worth to read the stream: it may have messages for a whole segment.
fn may_be_full(stream: &Stream, start: Offset, sealing: &Sealing) -> bool {
    let count = stream.next.get().saturating_sub(start.get());
    let all = stream.next.get().saturating_sub(stream.first.get()).max(1);
    let average = stream.bytes / all;
    count > sealing.messages_max || count.saturating_mul(average) > sealing.bytes_max / 4 * 5
}

/// What the messages of a segment cost while its file is written.
#[derive(Debug, Default)]
pub(super) struct Size {
    bytes: u64,
    properties: usize,
    /// No body has more samples.
    objects: usize,
}

impl Size {
    #[expect(clippy::naive_bytecount, reason = "a library would save little of the sealing")]
    pub(super) fn add(&mut self, source: Source, message: &[u8]) {
        self.bytes += message.len() as u64;
        if source.has_samples() {
            self.properties += wire::message::count_properties(message);
            self.objects += message.iter().filter(|byte| **byte == b'{').count();
        }
    }

    pub(super) fn exceeds(&self, sealing: &Sealing) -> bool {
        self.bytes > sealing.bytes_max || self.properties.max(self.objects) > file::PROPERTIES_MAX
    }
}

impl Seal {
    /// Makes the file, the runs of its history, and the rollups that it changes. This is most of the work.
    pub fn encode(mut self, storage: &dyn Storage) -> Result<Encoded, Error> {
        let (shard, first, end) = (self.shard, self.first, self.end);
        let prompt = self.arrange();
        let mut chunk = record::Chunk {
            first_offset: first.get(),
            at_ms: self.first_at.get(),
            ..Default::default()
        };
        let mut roller = Roller::new(storage, shard, self.sealed.until..end);
        let (mut records, mut history) = (Vec::new(), Vec::new());
        if self.messages.is_empty() {
            chunk.runs.push(record::Run { removed: end.get() - first.get(), ..Default::default() });
        } else {
            let file = file::write_as(Form::Segment, &self.messages, &mut |stored, sample| {
                roller.add(stored, sample);
            });
            let file = file.map_err(|error| corrupt(shard, error))?;
            let segment = self.segment(&file, prompt);
            (records, history) = self.records(&file, segment.version);
            chunk.segment = Some(segment);
        }
        let bytes = records.iter().chain(&history).map(record_bytes).sum();
        if let Some(segment) = &mut chunk.segment {
            segment.weight = Some(self.weight(bytes));
        }
        // Former runs may have the same keys, so they are replaced together with their segments.
        let (staged, history) =
            if self.is_renewal { (Vec::new(), Some(history)) } else { (history, None) };
        let groups =
            records.into_iter().chain(staged).map(|write| vec![write]).chain(roller.finish()?);
        let steps =
            steps::of(shard, self.sealed, self.cuts, groups, Replacement { end, chunk, history });
        Ok(Encoded { steps, messages: self.messages.len() as u64, bytes, last_at: self.last_at })
    }

    /// Sorts the messages, and moves the devices with samples from before the segment to the end. Returns where they begin.
    fn arrange(&mut self) -> usize {
        sort(&mut self.messages);
        let is_late = |one: &StoredMessage| {
            let is_earlier =
                || late_since(&one.message.0, one.at).is_some_and(|time| time < self.first_at);
            one.source == Source::Imports || one.source == Source::Telemetry && is_earlier()
        };
        let devices = self.messages.chunk_by(|one, next| one.device == next.device);
        let late: Vec<_> = devices
            .flat_map(|all| std::iter::repeat_n(all.iter().any(is_late), all.len()))
            .collect();
        let mut late = late.into_iter();
        let mut late: Vec<_> =
            self.messages.extract_if(.., |_| late.next() == Some(true)).collect();
        let prompt = self.messages.len();
        self.messages.append(&mut late);
        prompt
    }

    fn segment(&self, file: &File, prompt: usize) -> record::Segment {
        let section = |places: Range<usize>| {
            let rows = file.rows[places.clone()].iter().map(|rows| rows.len() as u64).sum();
            Some(record::Section { rows, measured: self.measured(file, places) })
        };
        record::Segment {
            end: self.end.get(),
            last_at_ms: self.last_at.get(),
            // Files with one version have the same bytes, so writing one never damages another.
            version: crc32fast::hash(&file.bytes).into(),
            file_bytes: file.bytes.len() as u64,
            index_at: file.index_at as u64,
            rows: file.times.len() as u64,
            piece_bytes: PIECE_BYTES,
            prompt: section(0..prompt),
            late: section(prompt..self.messages.len()),
            ..record::Segment::default()
        }
    }

    fn weight(&self, stored_bytes: u64) -> record::Weight {
        let bytes = |sources: Sources| {
            let messages = self.messages.iter().filter(|stored| sources.has(stored.source));
            messages.map(|stored| stored.message.bytes()).sum()
        };
        let import_bytes = bytes(Sources::of(Source::Imports));
        record::Weight { stored_bytes, item_bytes: bytes(Sources::ALL), import_bytes }
    }

    /// The bounds of the samples in the messages at these places.
    fn measured(&self, file: &File, places: Range<usize>) -> Option<record::Measured> {
        let places = places.filter(|place| self.messages[*place].source.has_samples());
        let times = places.flat_map(|place| &file.times[file.rows[place].clone()]);
        Some(record::Measured {
            earliest_ms: times.clone().min()?.get(),
            latest_ms: times.max()?.get(),
        })
    }

    /// The records of the file, and those of the history.
    fn records(&self, file: &File, version: u64) -> (Vec<Write>, Vec<Write>) {
        let (shard, mut place) = (self.shard, 0);
        let (mut runs, mut history) = (Vec::new(), Vec::new());
        for messages in self
            .messages
            .chunk_by(|one, next| one.device == next.device && one.source == next.source)
        {
            let (first, places) = (&messages[0], place..place + messages.len());
            place = places.end;
            let rows = file.rows[places.start].start..file.rows[places.end - 1].end;
            let run = record::SegmentRun {
                device: first.device.as_str().to_owned(),
                source: wire::record::source_to_record(first.source).into(),
                first_offset: first.offset.get(),
                first_at_ms: first.at.get(),
                last_at_ms: messages
                    .iter()
                    .map(|message| message.at.get())
                    .max()
                    .unwrap_or_default(),
                row: rows.start as u64,
                count: rows.len() as u64,
                bytes: messages.iter().map(|message| message.message.0.len() as u64).sum(),
            };
            let is_one_device =
                messages.iter().all(|message| message.generation == first.generation);
            let value = record::HistoryRun {
                chunk: self.first.get(),
                count: run.count,
                bytes: run.bytes,
                source: run.source,
                row: run.row,
                version,
                last_at_ms: run.last_at_ms,
                measured: self.measured(file, places),
                generation: is_one_device.then_some(first.generation.get()),
            };
            let (key, value) = (run_key(shard, &run), value.encode_to_vec().into());
            history.push(Write::Put { table: Table::History, key, value });
            runs.push(run);
        }
        let put =
            |key, value: Vec<u8>| Write::Put { table: Table::Segment, key, value: value.into() };
        // The first record, so that a snapshot which removes any of them removes this one.
        let index = put(
            keys::segment_runs(shard, self.first, version),
            record::SegmentRuns { runs }.encode_to_vec(),
        );
        let pieces = file.bytes.chunks(PIECE_BYTES as usize).zip(0..);
        let pieces = pieces.map(|(piece, number)| {
            put(keys::piece(shard, self.first, version, number), piece.to_vec())
        });
        ([index].into_iter().chain(pieces).collect(), history)
    }
}

pub(super) fn record_bytes(write: &Write) -> u64 {
    if let Write::Put { key, value, .. } = write { (key.len() + value.len()) as u64 } else { 0 }
}

/// The records of a segment.
#[derive(Debug)]
pub struct Encoded {
    /// To be written in this order, until one is refused.
    pub steps: Vec<Step>,
    pub messages: u64,
    /// Of the file and the runs of its devices.
    pub bytes: u64,
    /// The time of its newest message.
    pub last_at: LogTime,
}

/// Sorts messages by device and source. Those of one device and source must be in the order of their offsets, and stay so.
///
/// With few distinct keys, the sort needs only a few passes.
pub fn sort(messages: &mut [StoredMessage]) {
    messages.sort_by(|one, other| place(one).cmp(&place(other)));
}

fn place(message: &StoredMessage) -> (&str, Source) {
    (message.device.as_str(), message.source)
}

/// Deletes the runs of chunks that have become segments from the history.
pub fn clean(storage: &dyn Storage, shard: ShardId) -> Result<(), Error> {
    let until = sealed_until(storage, shard)?;
    let mut cleaned = super::offset(storage, shard, &keys::cleaned(shard))?;
    while cleaned < until {
        let found = between_cuts(storage, shard, |view| {
            let start = cleaned.max(view.stream.first);
            let chunk = stream::chunk_before(storage, shard, start.next())?;
            // Earlier runs are deleted already, and the store would step over each deletion.
            let since = stream::earliest_stamp(storage, shard, &view.stream, start)?;
            let Some(chunk) = chunk else { return Ok(None) };
            // A range without messages has become an empty chunk.
            let runs =
                Segment::of(storage, shard, &chunk).map(|segment| segment.runs()).transpose()?;
            Ok(Some((since, wire::record::chunk_end(&chunk).min(until), runs.unwrap_or_default())))
        });
        let Some((since, end, runs)) = found?.filter(|(_, end, _)| *end > cleaned) else { break };
        for run in runs {
            clean_run(storage, shard, &run, since, until)?;
        }
        cleaned = end;
        let value = cleaned.get().to_be_bytes().to_vec().into();
        let write = Write::Put { table: Table::Segment, key: keys::cleaned(shard), value };
        storage.write(Batch { writes: vec![write] })?;
    }
    Ok(())
}

fn clean_run(
    storage: &dyn Storage,
    shard: ShardId,
    run: &record::SegmentRun,
    since: LogTime,
    until: Offset,
) -> Result<(), Error> {
    let key =
        |at| keys::history(shard, &run.device, shelf(run), LogTime::new(at), Offset::default());
    let mut range = key(since.get())..key(run.last_at_ms + 1);
    let some = ScanLimit::records(WRITES_AT_ONCE);
    loop {
        let found = storage.scan(Table::History, range.clone(), Order::Ascending, some)?;
        let Some((last, _)) = found.last() else { return Ok(()) };
        range.start = [last, &[0][..]].concat();
        let is_sealed = |key: &[u8]| keys::history_place(key).is_some_and(|(_, at)| at < until);
        let old = found.iter().filter(|(key, _)| is_sealed(key));
        let writes = old.map(|(key, _)| Write::Delete { table: Table::History, key: key.to_vec() });
        storage.write(Batch { writes: writes.collect() })?;
        if found.len() < some.records {
            return Ok(());
        }
    }
}
