//! Plans the work on a shard's history: sealing, merging of small files, and rewriting of those that have lost items.
//!
//! A file has a few kilobytes of metadata, and a quiet hub has only a few messages in an hour. So the files of a day become one
//! when the day is over, and those of a week when the week is.
//!
//! SQL must parse unsealed messages. So imports and busy shards are sealed early, and merged after their hour (`docs/decisions/0098`).
//! The recent end of a long import has a segment of its own, so a query of the last day does not read the weeks before it.

use std::ops::Range;

use drover_core::ids::{LogTime, Offset, ShardId};
use drover_core::readings::clock::times_in;
use drover_core::readings::corrections::Corrections;
use drover_core::readings::rollup::{DAY_MS, HOUR_MS};
use drover_core::shard_operations::Replace;
use drover_core::stream::Stream;
use drover_proto::record;
use minicbor::{Decode, Encode};

use super::seal::Size;
use super::{Segment, corrupt};
use crate::storage::records::state;
use crate::storage::series::chunks::last_at;
use crate::storage::series::stream::{self, View, between_truncations};
use crate::storage::series::{corrections, late, manifest, rollups};
use crate::storage::{Error, Storage};
use crate::wire::history::FileName;
use crate::wire::record::{chunk_end, source_from_record};

/// The periods of merged files, in spans of sealing.
const DAY_SPANS: u64 = 24;
const WEEK_SPANS: u64 = 7 * DAY_SPANS;
/// Fewer items and bytes than these are not worth a file of their own.
const SMALL_ITEMS: u64 = 4_096;
const SMALL_BYTES: u64 = 1 << 20;
/// The latest values of a device are read from each file of rollups. So this many are merged even before their day is over.
const OPEN_ROLLUPS_MAX: usize = 4;
/// The default of [`Sealing::after_ms`].
const AFTER_MS: u64 = 10 * 60_000;
/// A shard is busy if this many unsealed items are from this time. At that rate, an hour is not small.
const BUSY_ITEMS: u64 = SMALL_ITEMS / 4;
const BUSY_MS: u64 = HOUR_MS / 4;
/// Smaller imports wait like other messages.
const IMPORT_BYTES_MIN: u64 = 128 * 1024;
/// Imports with samples of this age or less are kept apart from older ones. It covers all of yesterday.
const RECENT_MS: u64 = 2 * DAY_MS;

/// When chunks become a segment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Sealing {
    /// How old a message must be, in milliseconds, unless it is sealed early.
    pub after_ms: u64,
    /// A segment ends with one such period, counted from 1970 on in UTC. It divides a day.
    pub span_ms: u64,
    pub messages_max: u64,
    /// The size of its messages, before they are compressed.
    pub bytes_max: u64,
    /// The longest period of a merged segment, in milliseconds. Retention drops whole segments, so it may be late by this much.
    pub merge_ms_max: u64,
    /// How long rollups are kept, in milliseconds.
    pub rollups_ms: u64,
    /// The disk that rollups may take, in percent of what messages may take.
    pub rollups_percent: u64,
}

impl Default for Sealing {
    fn default() -> Self {
        Self {
            after_ms: AFTER_MS,
            span_ms: HOUR_MS,
            messages_max: 128 * 1024,
            bytes_max: 32 * 1024 * 1024,
            merge_ms_max: 7 * DAY_MS,
            rollups_ms: 36_525 * DAY_MS,
            rollups_percent: 50,
        }
    }
}

impl Sealing {
    /// The defaults, with smaller segments for a node with a small block cache. Nodes may differ, because a [`Job`] names its offsets.
    pub fn for_cache(cache_bytes: u64) -> Self {
        let full = Self::default();
        let bytes_max = (cache_bytes / 2).clamp(full.bytes_max / 4, full.bytes_max);
        Self { bytes_max, messages_max: full.messages_max * bytes_max / full.bytes_max, ..full }
    }

    /// Changes whenever more files can be merged.
    pub fn merge_round(&self, now: LogTime) -> u64 {
        let spans = if self.seals_early() { 1 } else { DAY_SPANS };
        now.minus_ms(self.after_ms).get() / (self.span_ms * spans)
    }

    fn seals_early(&self) -> bool {
        self.span_ms >= HOUR_MS
    }

    /// How often a busy shard is sealed, in milliseconds.
    fn early_every_ms(&self) -> u64 {
        self.after_ms.max(AFTER_MS) / 2
    }

    /// Early sealing leaves younger messages to the readers that follow the stream.
    fn early_after_ms(&self) -> u64 {
        self.after_ms.max(AFTER_MS) / 60
    }

    fn is_old(&self, at: LogTime, now: LogTime) -> bool {
        at.plus_ms(self.after_ms) <= now
    }

    /// The period of a segment with this much. A small one may take a day, unless the settings ask for short segments.
    fn span_for(&self, items: u64, bytes: u64) -> u64 {
        let is_small = items < SMALL_ITEMS && bytes < SMALL_BYTES;
        let may_wait = self.span_ms >= HOUR_MS && self.merge_ms_max >= DAY_MS;
        if is_small && may_wait { DAY_MS } else { self.span_ms }
    }

    /// The end of the longest period that has this time and is over.
    fn merged_until(&self, at: LogTime, now: LogTime, ms_max: u64) -> Option<LogTime> {
        let periods = [WEEK_SPANS, DAY_SPANS].map(|spans| spans * self.span_ms).into_iter();
        periods
            .filter(|ms| *ms <= ms_max)
            .map(|ms| end_of(at, ms))
            .find(|end| self.is_old(*end, now))
    }
}

fn end_of(at: LogTime, period_ms: u64) -> LogTime {
    LogTime::new(at.get() / period_ms * period_ms).plus_ms(period_ms)
}

/// Work that any replica can do at one version of the history.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Job {
    #[n(0)]
    pub shard: ShardId,
    #[n(1)]
    pub version: u64,
    #[n(2)]
    pub offsets: Range<Offset>,
    #[n(3)]
    pub kind: JobKind,
    /// The files that it reads.
    #[n(4)]
    pub inputs: Vec<FileName>,
    /// Set if new rollups get omissions and the last values of further names. The leader clears it below the third feature level,
    /// so that every replica can make the same file (H2).
    #[n(5)]
    pub has_notes: Option<bool>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
#[cbor(flat)]
pub enum JobKind {
    /// Chunks become a segment and its rollups.
    #[n(0)]
    Seal,
    /// Segments become one, without their removed items.
    #[n(1)]
    Segments,
    /// Files of rollups become one, without erased devices and without the days before this one.
    #[n(2)]
    Rollups(#[n(0)] u32),
    /// Chunks get their rollups, and stay unsealed.
    #[n(3)]
    RollUp,
}

/// The next segment. `None`: the stream is sealed as far as it should be. `unsealed_bytes` may be an estimate.
pub fn sealing(
    storage: &dyn Storage,
    shard: ShardId,
    sealing: &Sealing,
    now: LogTime,
    unsealed_bytes: u64,
) -> Result<Option<Job>, Error> {
    between_truncations(storage, shard, |View { stream, .. }| {
        let offsets = due_chunks(storage, shard, sealing, now, stream, unsealed_bytes)?;
        let offsets =
            offsets.map(|it| without_recent_imports(storage, shard, it, now)).transpose()?;
        let (version, kind) = (stream.history_version(), JobKind::Seal);
        Ok(offsets.map(|offsets| Job {
            shard,
            version,
            offsets,
            kind,
            inputs: Vec::new(),
            has_notes: Some(true),
        }))
    })
}

fn due_chunks(
    storage: &dyn Storage,
    shard: ShardId,
    sealing: &Sealing,
    now: LogTime,
    stream: &Stream,
    unsealed_bytes: u64,
) -> Result<Option<Range<Offset>>, Error> {
    let start = stream.sealed.until.max(stream.first);
    if start >= stream.next {
        return Ok(None);
    }
    let Some(oldest) = stream::chunk_before(storage, shard, start.next())? else { return Ok(None) };
    let at = |chunk: &record::Chunk| {
        stream.regressions.appended(Offset::new(chunk.first_offset), LogTime::new(chunk.at_ms))
    };
    let is_over = |at, span_ms| sealing.is_old(end_of(at, span_ms), now);
    let (first, count) = (Offset::new(oldest.first_offset), stream.next.get() - start.get());
    let may_be_full = count > sealing.messages_max || unsealed_bytes > sealing.bytes_max;
    let is_early = sealing.seals_early()
        && is_due_early(storage, shard, sealing, now, stream, unsealed_bytes, at(&oldest))?;
    let after_ms = if is_early { sealing.early_after_ms() } else { sealing.after_ms };
    if !is_early && !may_be_full && !is_over(at(&oldest), sealing.span_for(count, unsealed_bytes)) {
        return Ok(None);
    }
    let (mut size, mut end, mut last) = (Size::default(), start, at(&oldest));
    while end < stream.next {
        let before = end;
        for chunk in stream::chunks_from(storage, shard, end)? {
            let at = at(&chunk);
            let span_ms = sealing.span_for(end.get() - start.get(), size.bytes);
            let span_ms = if is_over(at, sealing.span_ms) { span_ms } else { sealing.span_ms };
            for run in &chunk.runs {
                let source = source_from_record(run.source());
                run.messages.iter().for_each(|message| size.add(source, message));
            }
            let count = chunk_end(&chunk).get().saturating_sub(first.get());
            let is_full = count > sealing.messages_max || size.exceeds(sealing);
            if end > start && (is_full || end_of(at, span_ms) != end_of(last, span_ms)) {
                return Ok(Some(first..end));
            }
            if now < at.plus_ms(after_ms) {
                return Ok((is_early && end > start).then_some(first..end));
            }
            (end, last) = (chunk_end(&chunk), at);
        }
        if end == before {
            return Err(corrupt(shard, format!("there is no message at offset {before}")));
        }
    }
    Ok((is_early || is_over(last, sealing.span_ms)).then_some(first..end))
}

/// Ends these offsets where an import reaches recent samples, if most of it comes before, and the rest is worth a file.
///
/// The times in the messages are only guessed. A segment records the true ones, so a wrong guess changes no answer.
fn without_recent_imports(
    storage: &dyn Storage,
    shard: ShardId,
    offsets: Range<Offset>,
    now: LogTime,
) -> Result<Range<Offset>, Error> {
    let (all_bytes, _) = late::imports(storage, shard, offsets.clone())?;
    if all_bytes < 2 * IMPORT_BYTES_MIN {
        return Ok(offsets);
    }
    let recent = now.minus_ms(RECENT_MS);
    let has_recent = |chunk: &&record::Chunk| {
        let imports = chunk.runs.iter().filter(|run| run.source() == record::Source::Imports);
        let mut messages = imports.flat_map(|run| &run.messages);
        messages.any(|message| times_in(message, now).flatten().any(|time| time >= recent))
    };
    let chunks = manifest::chunks(storage, shard, &offsets)?;
    let Some(chunk) = chunks.iter().find(has_recent) else { return Ok(offsets) };
    let older = offsets.start..Offset::new(chunk.first_offset);
    let (older_bytes, _) = late::imports(storage, shard, older.clone())?;
    let recent_bytes = all_bytes.saturating_sub(older_bytes);
    Ok(if (IMPORT_BYTES_MIN..=older_bytes).contains(&recent_bytes) { older } else { offsets })
}

/// Whether an import has ended, or a busy shard has waited long enough. `oldest`: the time of the first unsealed item.
fn is_due_early(
    storage: &dyn Storage,
    shard: ShardId,
    sealing: &Sealing,
    now: LogTime,
    stream: &Stream,
    unsealed_bytes: u64,
    oldest: LogTime,
) -> Result<bool, Error> {
    let start = stream.sealed.until.max(stream.first);
    let age_ms = |offset: Offset| -> Result<u64, Error> {
        let chunk = stream::chunk_before(storage, shard, offset.next())?;
        let stamp = LogTime::new(chunk.map_or(0, |chunk| chunk.at_ms));
        Ok(now.since_ms(stream.regressions.appended(offset, stamp)))
    };
    if now.since_ms(oldest) >= sealing.early_every_ms() {
        let is_busy = start.plus(BUSY_ITEMS) <= stream.next
            && age_ms(Offset::new(stream.next.get() - BUSY_ITEMS))? <= BUSY_MS;
        if is_busy || unsealed_bytes >= SMALL_BYTES {
            return Ok(true);
        }
    }
    let (bytes, newest) = late::imports(storage, shard, start..stream.next)?;
    Ok(bytes >= IMPORT_BYTES_MIN && age_ms(newest)? >= sealing.early_after_ms())
}

/// Whether the rollups lack a correction. Until they have it, their hours count what it has deleted.
pub(crate) fn has_unrolled_correction(
    storage: &dyn Storage,
    shard: ShardId,
) -> Result<bool, Error> {
    let stream = state::stream(storage, shard)?;
    let from = stream.sealed.rolled_until();
    // Each correction is an import, and a shard can have many more old corrections than new imports.
    let (import_bytes, _) = late::imports(storage, shard, from..stream.next)?;
    let is_unrolled = |all: &Corrections| all.0.last().is_some_and(|it| it.offset >= from);
    Ok(import_bytes > 0 && corrections::of_shard(storage, shard)?.values().any(is_unrolled))
}

/// The job that rolls up as many chunks as a segment may have, however young they are. `None`: all are rolled up.
pub fn roll_up(
    storage: &dyn Storage,
    shard: ShardId,
    sealing: &Sealing,
) -> Result<Option<Job>, Error> {
    between_truncations(storage, shard, |View { stream, sealed }| {
        let start = sealed.rolled_until().max(stream.first);
        let (mut size, mut offsets) = (Size::default(), start..start);
        'full: while offsets.end < stream.next {
            let before = offsets.end;
            for chunk in stream::chunks_from(storage, shard, before)? {
                for run in &chunk.runs {
                    let source = source_from_record(run.source());
                    run.messages.iter().for_each(|message| size.add(source, message));
                }
                let count = chunk_end(&chunk).get().saturating_sub(start.get());
                if offsets.end > start && (count > sealing.messages_max || size.exceeds(sealing)) {
                    break 'full;
                }
                offsets = offsets.start.min(Offset::new(chunk.first_offset))..chunk_end(&chunk);
            }
            if offsets.end <= before {
                return Err(corrupt(shard, format!("there is no message at offset {before}")));
            }
        }
        let (version, kind) = (stream.history_version(), JobKind::RollUp);
        Ok((start < stream.next).then(|| Job {
            shard,
            version,
            offsets,
            kind,
            inputs: Vec::new(),
            has_notes: Some(true),
        }))
    })
}

/// All merges and rewrites that are due. Any one of them voids the others. Rollups before `rollups_from` expire.
pub fn rewrites(
    storage: &dyn Storage,
    shard: ShardId,
    sealing: &Sealing,
    now: LogTime,
    rollups_from: LogTime,
) -> Result<Vec<Job>, Error> {
    between_truncations(storage, shard, |View { stream, sealed }| {
        let job = |kind, members: &[Member]| Job {
            shard,
            version: stream.history_version(),
            offsets: members[0].offsets.start..members[members.len() - 1].offsets.end,
            kind,
            inputs: members.iter().filter_map(|member| member.file).collect(),
            has_notes: Some(true),
        };
        let mut chunks = manifest::chunks(storage, shard, &(Offset::default()..sealed.until))?;
        chunks.retain(|chunk| chunk_end(chunk) <= sealed.until);
        let segments: Vec<_> =
            chunks.iter().map(|it| Member::of_chunk(storage, shard, it)).collect();
        let (day, rolled) = (rollups::day_of(rollups_from), rollups::manifest(storage, shard)?);
        let rolled: Vec<_> = rolled.iter().map(|it| Member::of_rollups(shard, it, day)).collect();

        let closed = |at, ms_max| sealing.merged_until(at, now, ms_max).map(|until| (until, 2));
        let open = |at| (end_of(at, sealing.span_ms * DAY_SPANS), OPEN_ROLLUPS_MAX);
        let span = |at| {
            let end = end_of(at, sealing.span_ms);
            (sealing.seals_early() && sealing.is_old(end, now)).then_some((end, 2))
        };
        let segments =
            due(&segments, sealing, now, |at| closed(at, sealing.merge_ms_max).or(span(at)));
        let rolled = due(&rolled, sealing, now, |at| closed(at, u64::MAX).or(Some(open(at))));
        let segments = segments.into_iter().map(|members| job(JobKind::Segments, members));
        Ok(segments.chain(rolled.into_iter().map(|it| job(JobKind::Rollups(day), it))).collect())
    })
}

/// How the rollups of a shard get back within their size.
#[derive(Debug)]
pub struct Trimming {
    /// Raises the retention boundaries. `None`: they are late enough.
    pub replace: Option<Replace>,
    /// The files with days before the retention boundaries. The last one has the most.
    pub files: Vec<FileName>,
}

/// Plans to keep `bytes_max`. It reads every file, which can take longer than the time between two cuts. So cuts do not void it.
pub fn trimming(
    storage: &dyn Storage,
    shard: ShardId,
    bytes_max: u64,
    now: LogTime,
) -> Result<Trimming, Error> {
    let before = state::stream(storage, shard)?;
    let all = rollups::manifest(storage, shard)?;
    let mut boundaries = rollups::boundaries(storage, shard)?;
    let raised = boundaries.raised(bytes_max, rollups::day_of(now), |look| {
        for record in &all {
            rollups::weigh(storage, shard, record, look);
        }
    });
    boundaries.0.extend(raised.0.clone());
    let mut files = Vec::new();
    for record in &all {
        let mut freed = 0_u64;
        rollups::weigh(storage, shard, record, &mut |device, day, bytes| {
            freed += if day < boundaries.day(device) { bytes } else { 0 };
        });
        files.extend((freed > 0).then(|| (freed, rollups::file_of(shard, record).listed.name)));
    }
    files.sort_unstable();
    let stream = state::stream(storage, shard)?;
    // The plan must not lower a retention boundary, or bring back an erased one.
    let is_current = (stream.trimmed_at, stream.erased) == (before.trimmed_at, before.erased);
    let replace = (is_current && !raised.0.is_empty()).then(|| Replace {
        version: stream.history_version(),
        boundaries: Some(Box::new(raised)),
        ..Replace::default()
    });
    Ok(Trimming { replace, files: files.into_iter().map(|(_, name)| name).collect() })
}

/// The job that writes a file of rollups anew. `None`: another job has replaced it.
pub fn rewrite_of(storage: &dyn Storage, file: FileName) -> Result<Option<Job>, Error> {
    let (shard, kind) = (file.shard, JobKind::Rollups(0));
    between_truncations(storage, shard, |View { stream, .. }| {
        let (all, version) = (rollups::manifest(storage, shard)?, stream.history_version());
        let is_listed = all.iter().any(|it| rollups::file_of(shard, it).listed.name == file);
        Ok(is_listed.then(|| Job {
            shard,
            version,
            offsets: file.offsets(),
            kind,
            inputs: vec![file],
            has_notes: Some(true),
        }))
    })
}

/// A record of the manifest, as merging sees it.
struct Member {
    offsets: Range<Offset>,
    times: (LogTime, LogTime),
    /// `None`: a range without messages.
    file: Option<FileName>,
    rows: u64,
    size: Size,
    /// The time of the newest late sample, if it has a large import.
    imported_until: Option<LogTime>,
    needs_rewrite: bool,
}

impl Member {
    fn of_chunk(storage: &dyn Storage, shard: ShardId, chunk: &record::Chunk) -> Self {
        let mut member = Self {
            offsets: Offset::new(chunk.first_offset)..chunk_end(chunk),
            times: (LogTime::new(chunk.at_ms), last_at(chunk)),
            file: None,
            rows: 0,
            size: Size::default(),
            imported_until: None,
            needs_rewrite: false,
        };
        if let Some(segment) = Segment::of(storage, shard, chunk) {
            let (record, weight) = (&segment.record, segment.weight());
            // Retention counts the removed bytes as free, so they must not stay for long.
            let is_lighter = weight.stored_bytes * 4 <= segment.file.listed.bytes * 3;
            member.needs_rewrite = record.has_erased || is_lighter && !record.removals.is_empty();
            (member.file, member.rows) = (Some(segment.file.listed.name), record.rows);
            member.size = Size { bytes: weight.item_bytes, parts: record.parts };
            let late = record.late.as_ref().and_then(|section| section.measured);
            let imported = late.filter(|_| weight.import_bytes >= IMPORT_BYTES_MIN);
            member.imported_until = imported.map(|measured| LogTime::new(measured.latest_ms));
        }
        member
    }

    fn of_rollups(shard: ShardId, record: &record::Rollups, first_day: u32) -> Self {
        let file = rollups::file_of(shard, record).listed;
        Self {
            offsets: file.name.offsets(),
            times: file.times,
            file: Some(file.name),
            rows: 0,
            size: Size { bytes: record.day_bytes, parts: 0 },
            imported_until: None,
            needs_rewrite: !record.erased.is_empty() || record.first_day < first_day,
        }
    }
}

/// The neighbours that fit into one file, and then the single members that need a rewrite. `period` returns the end of the period
/// that has a time, and how many members are worth a merge.
fn due<'a>(
    all: &'a [Member],
    sealing: &Sealing,
    now: LogTime,
    period: impl Fn(LogTime) -> Option<(LogTime, usize)>,
) -> Vec<&'a [Member]> {
    let (mut due, mut left, recent) = (Vec::new(), all, now.minus_ms(RECENT_MS));
    while let Some(first) = left.first() {
        let (until, count_min) = period(first.times.0).unwrap_or((LogTime::default(), 2));
        let (mut rows, mut size) = (first.rows, first.size);
        let fits = |pair: &&[Member]| {
            let (last, next) = (&pair[0], &pair[1]);
            rows += next.rows;
            size =
                Size { bytes: size.bytes + next.size.bytes, parts: size.parts + next.size.parts };
            // After a regression of the log's time, stamps fall.
            let is_inside = last.times.1 <= next.times.0 && next.times.1 < until;
            let is_apart = last.imported_until.is_some_and(|time| time < recent)
                && next.imported_until.is_some_and(|time| time >= recent);
            is_inside && !is_apart && rows <= sealing.messages_max && !size.exceeds(sealing)
        };
        let (members, rest) = left.split_at(1 + left.windows(2).take_while(fits).count());
        due.extend((members.len() >= count_min).then_some(members));
        left = rest;
    }
    due.extend(all.chunks(1).filter(|one| one[0].needs_rewrite));
    due
}
