//! Copies the readable records of a damaged stream, and turns the unreadable offsets into gaps (decision 136).
//!
//! Each record says where the next one begins. They are looked up one by one, because a scan ends at the damage.

use std::ops::Range;

use drover_core::gaps::{Gap, ReaderKind};
use drover_core::ids::{LogTime, Offset, ShardId};
use drover_core::level::FeatureLevel;
use drover_core::message::Sources;
use drover_core::meta::Meta;
use drover_core::outages::Outages;
use drover_core::readings::clock::{AHEAD_MS_MAX, LATE_MS};
use drover_core::readings::rollup::DAY_MS;
use drover_core::stream::Stream;
use drover_proto::record;
use prost::Message as _;
use tracing::error;

use super::chunks::{chunk_at, chunk_before, hole, last_at};
use super::{late, losses, runs, segments};
use crate::storage::engine::stream_repair::Keep;
use crate::storage::records::{gaps, state};
use crate::storage::scan::{for_each, id_in};
use crate::storage::{Error, Storage, Table, Write, keys};
use crate::wire::record::chunk_end;

/// Offsets that cannot be read, and the times of their neighbours.
struct Hole {
    offsets: Range<Offset>,
    times: Range<LogTime>,
}

/// Copies all shards, and returns the writes that record their holes.
pub(crate) fn copy(
    storage: &dyn Storage,
    meta: &Meta,
    keep: Keep<'_>,
) -> Result<Vec<Write>, Error> {
    let mut writes = Vec::new();
    for shard in meta.shard_count.shards() {
        let mut stream = state::stream_with_outages(storage, shard)?;
        let holes = copy_shard(storage, shard, &stream, keep)?;
        if holes.is_empty() {
            continue;
        }
        for Hole { offsets, times } in &holes {
            let name =
                format!("shard {shard}, offsets {} to {}", offsets.start, offsets.end.get() - 1);
            error!(messages = name, "damaged messages are given up: check the disk");
            stream.lose(offsets.end, times.clone());
            let gap = Gap {
                sources: Sources::ALL,
                offsets: offsets.clone(),
                removed: stream.jumps().count(offsets.clone()),
                ..Gap::before(stream.first, offsets.start, ReaderKind::History.named(&name))
            };
            // A held upgrade may be rolled back, to a build that cannot read this kind.
            if !meta.levels.is_held || meta.allows(FeatureLevel::THIRD).is_ok() {
                gaps::change(storage, &mut writes, shard, |gaps| gaps.add(&gap, &stream))?;
            }
        }
        state::write_stream(shard, &mut stream, &mut Outages::default(), &mut writes);
        unlist(storage, shard, &holes, &mut writes)?;
        let periods = holes.iter().map(|it| sample_times(storage, shard, it));
        writes.extend(losses::mark_all(storage, shard, &periods.collect::<Result<Vec<_>, _>>()?)?);
    }
    Ok(writes)
}

fn copy_shard(
    storage: &dyn Storage,
    shard: ShardId,
    stream: &Stream,
    keep: Keep<'_>,
) -> Result<Vec<Hole>, Error> {
    let first = chunk_before(storage, shard, stream.first.next()).ok().flatten();
    let mut next = first.map_or(stream.first, |chunk| Offset::new(chunk.first_offset));
    let (mut holes, mut before) = (Vec::new(), None);
    while next < stream.next {
        let found = first_readable(storage, shard, stream, next)?;
        let (end, at) = found.as_ref().map_or((stream.next, stream.at), |chunk| {
            (Offset::new(chunk.first_offset), LogTime::new(chunk.at_ms))
        });
        if next < end {
            let gap = segments::seal::gap(&(next..end), before.unwrap_or(at));
            keep(keys::chunk(shard, next), gap.record.into())?;
            // Messages are sealed within about a day.
            let since: LogTime = before.unwrap_or(at.minus_ms(DAY_MS));
            holes.push(Hole { offsets: next..end, times: since.min(at)..since.max(at) });
        }
        let Some(chunk) = found else { break };
        keep(keys::chunk(shard, end), chunk.encode_to_vec())?;
        (next, before) = (chunk_end(&chunk), Some(last_at(&chunk)));
    }
    Ok(holes)
}

/// The first record from an offset on. It fails rather than skip the record of a segment, whose intact file would be deleted.
fn first_readable(
    storage: &dyn Storage,
    shard: ShardId,
    stream: &Stream,
    mut offset: Offset,
) -> Result<Option<record::Chunk>, Error> {
    while offset < stream.next {
        match chunk_at(storage, shard, offset) {
            Ok(Some(chunk)) => return Ok(Some(chunk)),
            Ok(None) | Err(Error::Corrupt { .. }) if offset >= stream.sealed.until => {}
            Ok(None) => return Err(hole(shard, offset)),
            Err(error) => return Err(error),
        }
        let jumps = stream.jumps();
        offset = jumps.back(stream.next, jumps.count(offset.next()..stream.next));
    }
    Ok(None)
}

/// Removes the runs of the holes from the index.
fn unlist(
    storage: &dyn Storage,
    shard: ShardId,
    holes: &[Hole],
    writes: &mut Vec<Write>,
) -> Result<(), Error> {
    for_each(storage, Table::History, keys::shard(shard), |(key, value)| {
        let (lost, left): (Vec<_>, Vec<_>) = runs::decode(value)?
            .into_iter()
            .partition(|run| holes.iter().any(|it| it.offsets.contains(&Offset::new(run.first))));
        if !lost.is_empty() {
            writes.push(Write::set(Table::History, key.to_vec(), None));
            runs::put(shard, id_in(&key)?.as_str(), &left, writes);
        }
        Ok(())
    })
}

/// The period from which a hole may have had samples.
fn sample_times(
    storage: &dyn Storage,
    shard: ShardId,
    Hole { offsets, times }: &Hole,
) -> Result<Range<LogTime>, Error> {
    let mut earliest = times.start.minus_ms(LATE_MS);
    for_each(storage, Table::StreamNote, late::keys(shard, offsets.clone()), |(_, value)| {
        let late = value.last_chunk().map(|ms| LogTime::new(u64::from_be_bytes(*ms)));
        earliest = late.map_or(earliest, |late| late.min(earliest));
        Ok(())
    })?;
    Ok(earliest..times.end.plus_ms(AHEAD_MS_MAX))
}
