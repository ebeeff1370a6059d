//! Rewriting: segments are written anew to free the disk of removed messages, and to merge small ones.
//!
//! A file has a few kilobytes of metadata, and a quiet hub has only a few messages in an hour. So the segments of a day become
//! one when the day is over, and those of a week when the week is.

use drover_core::ids::{LogTime, Offset, ShardId};
use drover_proto::record;

use super::Segment;
use super::seal::{Seal, Sealing, Size};
use crate::storage::shares::last_at;
use crate::storage::stream::{self, View, between_cuts};
use crate::storage::{Error, Storage};
use crate::wire::record::chunk_end;

/// The periods of merged segments, in spans of sealing. Longest first.
const MERGED_SPANS: [u64; 2] = [7 * 24, 24];

/// A segment to write, and where to look next; `None` after the last.
pub type Next = (Option<Seal>, Option<Offset>);

impl Sealing {
    /// Changes whenever more segments can be merged.
    pub fn merge_round(&self, now: LogTime) -> u64 {
        now.minus_ms(self.after_ms).get() / (self.span_ms * MERGED_SPANS[1])
    }

    /// The end of the longest period that has this time and is over.
    fn merged_until(&self, at: LogTime, now: LogTime) -> Option<LogTime> {
        let periods = MERGED_SPANS.map(|spans| spans * self.span_ms).into_iter();
        let ends = periods.filter(|ms| *ms <= self.merge_ms_max).map(|ms| (at.get() / ms + 1) * ms);
        ends.map(LogTime::new).find(|end| self.is_old(*end, now))
    }
}

/// Finds the next segment that has lost much or has been erased from, from an offset on.
pub fn next(storage: &dyn Storage, shard: ShardId, from: Offset) -> Result<Next, Error> {
    between_cuts(storage, shard, |view| {
        let chunks = sealed_from(storage, shard, view, from)?;
        for chunk in &chunks {
            if let Some(segment) = Segment::of(storage, shard, chunk)
                && has_lost(&segment)?
            {
                return Ok((Some(renewed(storage, shard, view, chunk)?), Some(segment.end())));
            }
        }
        Ok((None, chunks.last().map(chunk_end)))
    })
}

fn has_lost(segment: &Segment<'_>) -> Result<bool, Error> {
    if segment.record.removals.is_empty() {
        return Ok(false);
    }
    let left: u64 = segment.runs()?.iter().map(|run| run.count).sum();
    // Retention counts the removed bytes as free, so they must not stay for long.
    let is_lighter = segment.weight().stored_bytes * 4 <= segment.record.file_bytes * 3;
    Ok(segment.record.has_erased || is_lighter || left * 2 <= segment.record.rows)
}

/// Merges the segment that has an offset with those that follow it, if they fit into one.
pub fn merge(
    storage: &dyn Storage,
    shard: ShardId,
    sealing: &Sealing,
    now: LogTime,
    from: Offset,
) -> Result<Next, Error> {
    between_cuts(storage, shard, |view| {
        let chunks = sealed_from(storage, shard, view, from)?;
        let Some(first) = chunks.first() else { return Ok((None, None)) };
        let mut members = vec![first.clone()];
        let (mut rows, mut bytes) = size(first);
        let until = sealing.merged_until(LogTime::new(first.at_ms), now).unwrap_or_default();
        'period: while let Some(last) = members.last() {
            let following = sealed_from(storage, shard, view, chunk_end(last))?;
            if following.is_empty() {
                break;
            }
            for chunk in following {
                (rows, bytes) = (rows + size(&chunk).0, bytes + size(&chunk).1);
                let is_full = rows > sealing.messages_max || bytes > sealing.bytes_max;
                // After a regression of the log's time, stamps fall.
                let is_later =
                    members.last().is_some_and(|last| last_at(last) <= LogTime::new(chunk.at_ms));
                if !is_later || last_at(&chunk) >= until || is_full {
                    break 'period;
                }
                members.push(chunk);
            }
        }
        let seal =
            if members.len() > 1 { merged(storage, shard, sealing, view, &members)? } else { None };
        let end = seal.as_ref().map_or(chunk_end(first), |seal| seal.end);
        Ok((seal, Some(end)))
    })
}

/// `None`: not even two of them fit into one segment.
fn merged(
    storage: &dyn Storage,
    shard: ShardId,
    sealing: &Sealing,
    view: &View,
    members: &[record::Chunk],
) -> Result<Option<Seal>, Error> {
    let (mut seal, mut size, mut count) = (None::<Seal>, Size::default(), 0);
    for chunk in members {
        let mut next = renewed(storage, shard, view, chunk)?;
        next.messages.iter().for_each(|message| size.add(message.source, &message.message.0));
        if size.exceeds(sealing) {
            break;
        }
        count += 1;
        match &mut seal {
            Some(seal) => {
                seal.messages.append(&mut next.messages);
                (seal.end, seal.last_at) = (next.end, next.last_at);
            }
            None => seal = Some(next),
        }
    }
    Ok(seal.filter(|_| count > 1))
}

/// Some segments in order. The first one has `from`. A range without messages is an empty chunk.
fn sealed_from(
    storage: &dyn Storage,
    shard: ShardId,
    view: &View,
    from: Offset,
) -> Result<Vec<record::Chunk>, Error> {
    let from = from.max(view.stream.first);
    if from >= view.sealed.until {
        return Ok(Vec::new());
    }
    let mut chunks = stream::chunks_from(storage, shard, from)?;
    chunks.retain(|chunk| from < chunk_end(chunk) && chunk_end(chunk) <= view.sealed.until);
    Ok(chunks)
}

/// Its rows, and the bytes of its items.
fn size(chunk: &record::Chunk) -> (u64, u64) {
    let size =
        |segment: &record::Segment| (segment.rows, segment.weight.unwrap_or_default().item_bytes);
    chunk.segment.as_ref().map_or((0, 0), size)
}

fn renewed(
    storage: &dyn Storage,
    shard: ShardId,
    view: &View,
    chunk: &record::Chunk,
) -> Result<Seal, Error> {
    let messages =
        Segment::of(storage, shard, chunk).map(|segment| segment.rows(segment.all_rows()));
    Ok(Seal {
        shard,
        sealed: view.sealed,
        first: Offset::new(chunk.first_offset),
        first_at: LogTime::new(chunk.at_ms),
        end: chunk_end(chunk),
        last_at: last_at(chunk),
        cuts: view.stream.cuts,
        messages: messages.transpose()?.unwrap_or_default(),
        is_renewal: true,
    })
}
