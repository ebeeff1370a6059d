//! Carries out a [`Job`]: makes its files, stores them, and compares them with their sources.
//!
//! The same sources give the same bytes. No reader sees the files until the leader has committed their [`Replace`].

use std::collections::BTreeMap;
use std::ops::Range;

use drover_core::ids::{LogTime, Offset, ShardId};
use drover_core::message::{Source, Sources, StoredMessage};
use drover_core::readings::clock::late_since;
use drover_core::shard_operations::{Replace, Replacement};
use drover_proto::record;
use prost::Message as _;

pub use super::encoded::Encoded;
use super::file::{self, File};
use super::plan::{Job, JobKind, Sealing};
use super::schema::Form;
use super::{Segment, index};
use crate::storage::engine::files;
use crate::storage::records::state::{self, decoded};
use crate::storage::series::chunks::last_at;
use crate::storage::series::rollups::{self, Roller};
use crate::storage::series::{manifest, stream};
use crate::storage::{Batch, Error, Order, ScanLimit, Storage, Table, Write, keys};
use crate::wire;
use crate::wire::history::{FileKind, FileName};
use crate::wire::message::{before_results, samples};
use crate::wire::record::{chunk_end, source_to_record};
use crate::wire::times::dated;

/// The runs that [`clean`] deletes in one batch: others must not wait for long.
const RUNS_AT_ONCE: ScanLimit = ScanLimit::records(256);
/// The memory of a segment's encoded rollups. Those of a single chunk are smaller, whatever it has.
const ROLLUP_BYTES_MAX: usize = 48 << 20;

/// What the messages of a segment cost while its file is written.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Size {
    pub(super) bytes: u64,
    /// See [`file::parts`].
    pub(super) parts: u64,
}

impl Size {
    pub(super) fn add(&mut self, source: Source, message: &[u8]) {
        self.bytes += message.len() as u64;
        if source.has_samples() {
            self.parts += file::parts(message) as u64;
        }
    }

    pub(super) fn exceeds(self, sealing: &Sealing) -> bool {
        self.bytes > sealing.bytes_max || self.parts > file::PARTS_MAX as u64
    }
}

/// Does a job. Success: its files are durable here. `None`: this replica is not at the job's version.
///
/// Only the writer learns how large rollups become. If they are too large, it seals only a prefix of the job's chunks.
pub fn write(storage: &dyn Storage, job: &Job) -> Result<Option<Replace>, Error> {
    write_within(storage, job, ROLLUP_BYTES_MAX)
}

pub(crate) fn write_within(
    storage: &dyn Storage,
    job: &Job,
    rollup_bytes_max: usize,
) -> Result<Option<Replace>, Error> {
    let is_current = || {
        let stream = state::stream(storage, job.shard)?;
        Ok::<_, Error>(stream.history_version() == job.version && job.offsets.end <= stream.next)
    };
    if !is_current()? {
        return Ok(None);
    }
    let encoded = encode_job(storage, job, rollup_bytes_max);
    if !is_current()? {
        return Ok(None);
    }
    let Some(encoded) = encoded? else { return Ok(None) };
    for (name, bytes) in &encoded.files {
        files::put(storage, name, bytes)?;
        if !encoded.is_in(storage, name)? {
            return Err(Error::Io { what: format!("the file {name} differs from its sources") });
        }
    }
    Ok(Some(encoded.replace))
}

/// `None`: a snapshot has replaced the records while they were read.
fn encode_job(
    storage: &dyn Storage,
    job: &Job,
    rollup_bytes_max: usize,
) -> Result<Option<Encoded>, Error> {
    let Job { shard, version, ref offsets, kind, ref inputs, has_notes } = *job;
    if let JobKind::Rollups(first_day) = kind {
        let mut sources = rollups::manifest(storage, shard)?;
        sources.retain(|source| offsets.contains(&Offset::new(source.first)));
        let merge = || rollups::merge(storage, shard, version, &sources, first_day);
        return (sources.len() == inputs.len()).then(merge).transpose();
    }
    let mut chunks = manifest::chunks(storage, shard, offsets)?;
    let follow =
        |next: Offset, it: &record::Chunk| (it.first_offset == next.get()).then(|| chunk_end(it));
    if chunks.iter().try_fold(offsets.start, follow) != Some(offsets.end) {
        return Ok(None);
    }
    if let [chunk] = &mut chunks[..]
        && let Some(segment) = Segment::of(storage, shard, chunk)
        && !segment.has_removed_rows()?
    {
        chunk.segment =
            Some(record::Segment { removals: Vec::new(), has_erased: false, ..segment.record });
        let replace = Replace { version, segment: Some(replacement(chunk)), ..Replace::default() };
        return Ok(Some(Encoded { replace, ..Encoded::default() }));
    }
    let unrolled = state::stream(storage, shard)?.sealed.rolled_until();
    let bytes_max = if chunks.len() > 1 { rollup_bytes_max } else { usize::MAX };
    let encoded = if kind == JobKind::RollUp {
        roll_up(storage, job, chunks, unrolled, bytes_max)?
    } else {
        encode_within(storage, shard, version, chunks, unrolled, bytes_max, has_notes.is_some())?
    };
    if encoded.is_some() {
        return Ok(encoded);
    }
    let Some(end) = middle(&manifest::chunks(storage, shard, offsets)?) else { return Ok(None) };
    encode_job(storage, &Job { offsets: offsets.start..end, ..job.clone() }, rollup_bytes_max)
}

/// Makes only the rollups of a job's chunks. `None`: they are too large.
fn roll_up(
    storage: &dyn Storage,
    job: &Job,
    chunks: Vec<record::Chunk>,
    unrolled: Offset,
    bytes_max: usize,
) -> Result<Option<Encoded>, Error> {
    let times_ms = [chunks.first(), chunks.last()].map(|chunk| chunk.map_or(0, |it| it.at_ms));
    let mut messages = Vec::new();
    for chunk in chunks {
        for message in wire::record::messages(job.shard, chunk, Sources::SAMPLES) {
            messages.push(decoded("a message", message)?);
        }
    }
    sort(&mut messages);
    let offsets = unrolled.max(job.offsets.start)..job.offsets.end;
    let mut roller = Roller::new(storage, job.shard, offsets, bytes_max, job.has_notes.is_some())?;
    for stored in &messages {
        for sample in samples(stored) {
            roller.add(stored, &sample);
        }
    }
    roller.add_omissions(&messages);
    roller.finish(job.version, times_ms)
}

/// Where the chunk with the middle byte begins, or else the second one.
fn middle(chunks: &[record::Chunk]) -> Option<Offset> {
    let (all, mut bytes) = (chunks.iter().map(record::Chunk::encoded_len).sum::<usize>(), 0);
    let place = chunks.iter().position(|chunk| {
        bytes += chunk.encoded_len();
        bytes > all / 2
    });
    chunks.get(place?.max(1)).map(|chunk| Offset::new(chunk.first_offset))
}

impl Encoded {
    /// Reads one of its files back (H1).
    fn is_in(&self, storage: &dyn Storage, name: &FileName) -> Result<bool, Error> {
        let record =
            |part: &Option<Replacement>| part.clone().map(|it| it.record).unwrap_or_default();
        if name.kind == FileKind::Rollups {
            let file =
                rollups::file_of(name.shard, &rollups::decode(record(&self.replace.rollups))?);
            return Ok(file.all(storage.files())? == self.days);
        }
        let chunk = stream::decode_chunk(record(&self.replace.segment))?;
        let Some(segment) = Segment::of(storage, name.shard, &chunk) else { return Ok(false) };
        let runs = segment.runs()?.into_iter().map(|run| run.first_offset);
        let is_indexed = runs.eq(index::runs_in(&self.messages).map(|run| run[0].offset.get()));
        Ok(is_indexed && segment.rows(segment.all_rows())? == self.messages)
    }
}

/// The record of offsets whose items are all gone.
pub(crate) fn gap(offsets: &Range<Offset>, at: LogTime) -> Replacement {
    let removed = offsets.end.get() - offsets.start.get();
    let runs = vec![record::Run { removed, ..Default::default() }];
    replacement(&record::Chunk {
        first_offset: offsets.start.get(),
        at_ms: at.get(),
        runs,
        segment: None,
    })
}

fn replacement(chunk: &record::Chunk) -> Replacement {
    let offsets = Offset::new(chunk.first_offset)..chunk_end(chunk);
    Replacement { offsets, record: chunk.encode_to_vec().into() }
}

/// Makes one segment of adjacent chunks and segments, and the rollups of their items from `unrolled` on. This is most of the work.
pub fn encode(
    storage: &dyn Storage,
    shard: ShardId,
    version: u64,
    chunks: Vec<record::Chunk>,
    unrolled: Offset,
    has_notes: bool,
) -> Result<Encoded, Error> {
    Ok(encode_within(storage, shard, version, chunks, unrolled, usize::MAX, has_notes)?
        .unwrap_or_default())
}

/// `None`: the rollups are too large.
fn encode_within(
    storage: &dyn Storage,
    shard: ShardId,
    version: u64,
    chunks: Vec<record::Chunk>,
    unrolled: Offset,
    rollup_bytes_max: usize,
    has_notes: bool,
) -> Result<Option<Encoded>, Error> {
    let Some((first, last)) = chunks.first().zip(chunks.last()) else {
        return Ok(Some(Encoded::default()));
    };
    let offsets = Offset::new(first.first_offset)..chunk_end(last);
    let (first_at, last_at) = (LogTime::new(first.at_ms), last_at(last));
    let unrolled_ms = chunks.iter().find(|it| chunk_end(it) > unrolled).unwrap_or(first).at_ms;
    let mut messages = Vec::new();
    for chunk in chunks {
        if let Some(segment) = Segment::of(storage, shard, &chunk) {
            messages.append(&mut segment.rows(segment.all_rows())?);
        }
        for message in wire::record::messages(shard, chunk, Sources::ALL) {
            messages.push(decoded("a message", message)?);
        }
    }
    if messages.is_empty() {
        let replace =
            Replace { version, segment: Some(gap(&offsets, first_at)), ..Replace::default() };
        return Ok(Some(Encoded { replace, ..Encoded::default() }));
    }
    let prompt = arrange(&mut messages, first_at);
    let mut roller = Roller::new(
        storage,
        shard,
        unrolled.max(offsets.start)..offsets.end,
        rollup_bytes_max,
        has_notes,
    )?;
    let file =
        file::write_as(Form::Segment, &messages, &mut |stored, sample| roller.add(stored, sample));
    let file =
        file.map_err(|error| Error::Io { what: format!("a segment cannot be encoded: {error}") })?;
    let name = FileName::of(shard, offsets.clone(), version, FileKind::Segment, &file.bytes);
    let segment =
        record::Segment { last_at_ms: last_at.get(), ..describe(&name, &file, &messages, prompt) };
    roller.add_omissions(&messages);
    let Some(mut encoded) = roller.finish(version, [unrolled_ms, last_at.get()])? else {
        return Ok(None);
    };
    encoded.replace.rollups.take_if(|part| part.record.is_empty());
    encoded.replace.segment = Some(replacement(&record::Chunk {
        first_offset: offsets.start.get(),
        at_ms: first_at.get(),
        runs: Vec::new(),
        segment: Some(segment),
    }));
    encoded.files.push((name, file.bytes));
    Ok(Some(Encoded { messages, ..encoded }))
}

/// Sorts the messages, and moves the devices with samples from before `first_at` to the end. Returns where they begin.
fn arrange(messages: &mut Vec<StoredMessage>, first_at: LogTime) -> usize {
    sort(messages);
    let is_late = |one: &StoredMessage| {
        let is_earlier = || {
            let dated = dated(&one.message.0, one.at).map(|times| *times.start());
            let late = late_since(before_results(&one.message.0), one.at);
            late.into_iter().chain(dated).any(|time| time < first_at)
        };
        one.source == Source::Imports || one.source == Source::Telemetry && is_earlier()
    };
    let devices = messages.chunk_by(|one, next| one.device == next.device);
    let late: Vec<_> =
        devices.flat_map(|all| std::iter::repeat_n(all.iter().any(is_late), all.len())).collect();
    let mut late = late.into_iter();
    let mut late: Vec<_> = messages.extract_if(.., |_| late.next() == Some(true)).collect();
    let prompt = messages.len();
    messages.append(&mut late);
    prompt
}

fn describe(
    name: &FileName,
    file: &File,
    messages: &[StoredMessage],
    prompt: usize,
) -> record::Segment {
    let section = |places: Range<usize>| {
        let (messages, rows) = (&messages[places.clone()], &file.rows[places]);
        let measured = index::measured(messages, rows, &file.times);
        Some(record::Section { rows: rows.iter().map(|rows| rows.len() as u64).sum(), measured })
    };
    let (mut size, mut sources) = (Size::default(), BTreeMap::new());
    for stored in messages {
        size.add(stored.source, &stored.message.0);
        *sources.entry(stored.source).or_default() += stored.message.bytes();
    }
    let source =
        |(source, bytes)| record::SourceBytes { source: source_to_record(source).into(), bytes };
    record::Segment {
        end: name.end.get(),
        file: Some(files::describe(name, &file.bytes, file.directory.clone())),
        rows: file.times.len() as u64,
        prompt: section(0..prompt),
        late: section(prompt..messages.len()),
        sources: sources.into_iter().map(source).collect(),
        items: messages.len() as u64,
        parts: size.parts,
        ..record::Segment::default()
    }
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

/// Deletes the records that list only sealed runs. Readers ignore them, so each replica does this at its own pace.
pub fn clean(storage: &dyn Storage, shard: ShardId) -> Result<(), Error> {
    let (stream, mut left) = (state::stream(storage, shard)?, keys::shard(shard));
    let is_sealed =
        |key: &[u8]| keys::history_place(key).is_some_and(|(_, at)| at < stream.sealed.until);
    loop {
        let found = storage.scan(Table::History, left.clone(), Order::Ascending, RUNS_AT_ONCE)?;
        let Some((last, _)) = found.last() else { return Ok(()) };
        let may_follow = is_sealed(last) || !stream.regressions.is_empty();
        left.start = if may_follow { [last, &[0][..]].concat() } else { keys::after_class(last) };
        let old = found.iter().filter(|(key, _)| is_sealed(key));
        let writes: Vec<_> =
            old.map(|(key, _)| Write::set(Table::History, key.to_vec(), None)).collect();
        if !writes.is_empty() {
            storage.write(Batch { writes })?;
        }
    }
}
