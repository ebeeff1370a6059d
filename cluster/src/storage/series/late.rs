//! Finds the parts of a stream that have samples from a period, although they arrived after it.
//!
//! A segment knows the times of its samples. For chunks, apply keeps a list of those that may be late. So a query of an earlier
//! time reads the late messages, and not everything that came since. A second list has the imports, which are sealed early.

use std::ops::Range;

use drover_core::ids::{LogTime, Offset, ShardId};
use drover_core::readings::clock::{AHEAD_MS_MAX, BEHIND_MS_MAX, LATE_MS};
use drover_core::readings::rollup::DAY_MS;
use drover_proto::record;

use super::segments::Segment;
use super::stream::{self, View, between_truncations};
use crate::storage::records::state::decoded;
use crate::storage::scan::for_each;
use crate::storage::{Error, Storage, Table, Write, keys};
use crate::wire::record::{decode, encode};

/// Ranges with fewer offsets between them are joined: reading those costs less than another request.
const GAP_MIN: u64 = 256;
/// Beyond this many ranges, the last one grows.
const RANGES_MAX: usize = 4_096;
/// The bounds of telemetry begin earlier than this before its arrival only if it has samples that kept their old dates.
const OLD_MS: u64 = BEHIND_MS_MAX + 2 * DAY_MS;

/// The keys of the list, for chunks that begin at these offsets.
pub(super) fn keys(shard: ShardId, offsets: Range<Offset>) -> Range<Vec<u8>> {
    key(shard, offsets.start)..key(shard, offsets.end)
}

fn key(shard: ShardId, first: Offset) -> Vec<u8> {
    keys::with(shard, &[&[0], &first.get().to_be_bytes()])
}

/// Lists these offsets of a chunk. Sealing deletes the entry.
pub(crate) fn write(shard: ShardId, offsets: Range<Offset>, earliest_ms: u64) -> Write {
    let value =
        [offsets.start.get(), offsets.end.get(), earliest_ms].map(u64::to_be_bytes).concat();
    Write::Put { table: Table::StreamNote, key: key(shard, offsets.start), value: value.into() }
}

fn old_key(shard: ShardId) -> Vec<u8> {
    keys::with(shard, &[&[3]])
}

/// Notes the arrival of a run, if it is telemetry with old samples.
pub(crate) fn write_old(shard: ShardId, run: &record::HistoryRun) -> Option<Write> {
    let at = LogTime::new(run.at_ms);
    let is_old = at.since_ms(LogTime::new(run.measured?.earliest_ms)) > OLD_MS;
    (is_old && run.source() == record::Source::Telemetry)
        .then(|| Write::set(Table::StreamNote, old_key(shard), Some(encode(&at))))
}

/// All telemetry with samples from before `time` has arrived before the result. `now`: the stream's time.
pub(super) fn arrived_before(
    storage: &dyn Storage,
    shard: ShardId,
    time: LogTime,
    now: LogTime,
) -> Result<LogTime, Error> {
    let usual = time.plus_ms(OLD_MS);
    if usual > now {
        return Ok(usual);
    }
    let Some(value) = storage.get(Table::StreamNote, &old_key(shard))? else { return Ok(usual) };
    let last: LogTime = decoded("the arrival of old samples", decode(value))?;
    Ok(usual.max(last.next()))
}

/// The keys of the list of imports, for runs that begin at these offsets.
pub(super) fn import_keys(shard: ShardId, offsets: Range<Offset>) -> Range<Vec<u8>> {
    import_key(shard, offsets.start)..import_key(shard, offsets.end)
}

fn import_key(shard: ShardId, first: Offset) -> Vec<u8> {
    keys::with(shard, &[&[2], &first.get().to_be_bytes()])
}

/// Lists a run, if it is an import. Sealing deletes the entry.
pub(crate) fn write_import(shard: ShardId, first: Offset, run: &record::Run) -> Option<Write> {
    (run.source() == record::Source::Imports).then(|| {
        let bytes: u64 = run.messages.iter().map(|message| message.len() as u64).sum();
        let value = [first.get(), bytes].map(u64::to_be_bytes).concat();
        Write::Put { table: Table::StreamNote, key: import_key(shard, first), value: value.into() }
    })
}

/// The bytes of the unsealed imports at these offsets, and where the newest one begins.
pub(super) fn imports(
    storage: &dyn Storage,
    shard: ShardId,
    offsets: Range<Offset>,
) -> Result<(u64, Offset), Error> {
    let (mut total, mut newest) = (0, offsets.start);
    for_each(storage, Table::StreamNote, import_keys(shard, offsets), |(_, value)| {
        let (&[first, bytes], []) = value.as_chunks::<8>() else {
            let what = format!("the imports of shard {shard} cannot be read");
            return Err(Error::Corrupt { what });
        };
        total += u64::from_be_bytes(bytes);
        newest = Offset::new(u64::from_be_bytes(first));
        Ok(())
    })?;
    Ok((total, newest))
}

/// The offsets that may have samples from a period, ascending.
pub fn offsets(
    storage: &dyn Storage,
    shard: ShardId,
    times: &Range<LogTime>,
) -> Result<Vec<Range<Offset>>, Error> {
    between_truncations(storage, shard, |View { stream, sealed }| {
        let mut received = times.start.minus_ms(AHEAD_MS_MAX)..times.end.plus_ms(LATE_MS);
        let repeated = stream.regressions.repeated();
        if received.start < repeated.end && repeated.start < received.end {
            received = received.start.min(repeated.start)..received.end.max(repeated.end);
        }
        let mut start = if received.start == LogTime::default() {
            stream.first
        } else {
            stream::offset_at(storage, shard, received.start)?
        };
        // A segment knows the times of its samples, so the end needs no search in its file.
        let end = if received.end > stream.at {
            stream.next
        } else {
            stream::boundary_at(storage, shard, stream, received.end)?.max(start)
        };
        while start < end
            && let Some(segment) = stream::segment_at(storage, shard, start)?
            && segment.rows_measured(times).is_empty()
        {
            start = segment.end();
        }
        let mut ranges = Vec::new();
        add(&mut ranges, start..end);
        let first = stream::segment_at(storage, shard, end)?.map_or(end, |segment| segment.first);
        let later = keys::chunk(shard, first)..keys::chunk(shard, sealed.until);
        for_each(storage, Table::Stream, later, |found| {
            let chunk = stream::chunk(found)?;
            if let Some(segment) = Segment::of(storage, shard, &chunk)
                && !segment.rows_measured(times).is_empty()
            {
                add(&mut ranges, segment.first.max(end)..segment.end());
            }
            Ok(())
        })?;
        for_each(
            storage,
            Table::StreamNote,
            keys(shard, end.max(sealed.until)..stream.next),
            |(_, value)| {
                let (&[first, end, earliest], []) = value.as_chunks::<8>() else {
                    return Err(Error::Corrupt {
                        what: format!("the late chunks of shard {shard} cannot be read"),
                    });
                };
                let [first, end, earliest] = [first, end, earliest].map(u64::from_be_bytes);
                if earliest < times.end.get() {
                    add(&mut ranges, Offset::new(first)..Offset::new(end));
                }
                Ok(())
            },
        )?;
        Ok(ranges)
    })
}

fn add(ranges: &mut Vec<Range<Offset>>, next: Range<Offset>) {
    let is_full = ranges.len() >= RANGES_MAX;
    match ranges.last_mut() {
        _ if next.is_empty() => {}
        Some(last) if is_full || next.start <= last.end.plus(GAP_MIN) => {
            last.end = last.end.max(next.end);
        }
        Some(_) | None => ranges.push(next),
    }
}
