//! Writes a segment in steps: first records that no reader uses, then one batch that puts the segment in its place.

use std::ops::Range;

use drover_core::ids::{CutCount, Offset, ShardId};
use drover_core::stream::Stream;
use drover_proto::record;
use prost::Message as _;

use super::seal::record_bytes;
use super::{SealState, Segment, cut};
use crate::storage::{Error, Order, ScanLimit, Storage, Table, Write, keys, late, stream};
use crate::wire::record::chunk_end;

/// Limits of one batch: others must not wait for long.
pub(super) const WRITES_AT_ONCE: usize = 256;
const BYTES_AT_ONCE: u64 = 2 * 1024 * 1024;

/// One batch of a segment's records.
#[derive(Debug)]
pub struct Step {
    shard: ShardId,
    sealed: SealState,
    cuts: CutCount,
    work: Work,
}

#[derive(Debug)]
enum Work {
    Stage(Vec<Write>),
    Replace(Box<Replacement>),
}

/// Puts a segment in the place of all that is between its first offset and `end`.
#[derive(Debug)]
pub(super) struct Replacement {
    pub(super) end: Offset,
    pub(super) chunk: record::Chunk,
    /// Its runs, if it replaces segments. Otherwise they are staged.
    pub(super) history: Option<Vec<Write>>,
}

/// The writes of one group stay in one batch.
pub(super) fn of(
    shard: ShardId,
    sealed: SealState,
    cuts: CutCount,
    groups: impl Iterator<Item = Vec<Write>>,
    replacement: Replacement,
) -> Vec<Step> {
    let (mut groups, mut works) = (groups.peekable(), Vec::new());
    while groups.peek().is_some() {
        let (mut writes, mut bytes) = (Vec::new(), 0);
        while writes.len() < WRITES_AT_ONCE
            && bytes < BYTES_AT_ONCE
            && let Some(group) = groups.next()
        {
            bytes += group.iter().map(record_bytes).sum::<u64>();
            writes.extend(group);
        }
        works.push(Work::Stage(writes));
    }
    works.push(Work::Replace(replacement.into()));
    works.into_iter().map(|work| Step { shard, sealed, cuts, work }).collect()
}

impl Step {
    /// `None`: the stream has changed since it was read. The caller must be the only one who writes to the stream.
    pub fn writes(
        self,
        storage: &dyn Storage,
        stream: &Stream,
    ) -> Result<Option<Vec<Write>>, Error> {
        let Self { shard, sealed, cuts, work } = self;
        if stream.cuts != cuts || SealState::of(storage, shard)? != sealed {
            return Ok(None);
        }
        let Replacement { end, chunk, history } = match work {
            Work::Stage(writes) => return Ok(Some(writes)),
            Work::Replace(replacement) => *replacement,
        };
        let first = Offset::new(chunk.first_offset);
        let version = chunk.segment.as_ref().map(|segment| segment.version);
        // A snapshot that was installed meanwhile has replaced all records of the group.
        if let Some(version) = version
            && storage.get(Table::Segment, &keys::segment_runs(shard, first, version))?.is_none()
        {
            return Ok(None);
        }
        let mut writes = Vec::new();
        if let Some(history) = history {
            let Some(former) = former_runs(storage, shard, first..end)? else { return Ok(None) };
            writes = [former, history].concat();
        }
        // Former files, and what unfinished sealings have left.
        let all = keys::segments(shard, first..end);
        let [own, next] = version
            .map_or([0, 0], |version| [version, version + 1])
            .map(|version| keys::piece(shard, first, version, 0));
        for range in [all.start..own, next..all.end, late::keys(shard, Offset::default()..end)] {
            let is_used = range.start < range.end
                && !storage
                    .scan(Table::Segment, range.clone(), Order::Ascending, ScanLimit::records(1))?
                    .is_empty();
            writes.extend(is_used.then_some(Write::DeleteRange { table: Table::Segment, range }));
        }
        let range = keys::chunk(shard, first.next())..keys::chunk(shard, end);
        let (key, value) = (keys::chunk(shard, first), chunk.encode_to_vec().into());
        writes.push(Write::DeleteRange { table: Table::Stream, range });
        writes
            .extend([Write::Put { table: Table::Stream, key, value }, sealed.advanced(shard, end)]);
        Ok(Some(writes))
    }
}

/// The writes that delete the runs of the segments with these offsets. `None`: a snapshot has brought other bounds.
fn former_runs(
    storage: &dyn Storage,
    shard: ShardId,
    offsets: Range<Offset>,
) -> Result<Option<Vec<Write>>, Error> {
    let range = keys::chunk(shard, offsets.start)..keys::chunk(shard, offsets.end);
    let (mut writes, mut next) = (Vec::new(), offsets.start);
    for found in storage.scan(Table::Stream, range, Order::Ascending, ScanLimit::NONE)? {
        let chunk = stream::chunk(found)?;
        if chunk.first_offset != next.get() {
            return Ok(None);
        }
        if let Some(segment) = Segment::of(storage, shard, &chunk) {
            writes.extend(cut::delete_runs(shard, &segment.runs()?));
        }
        next = chunk_end(&chunk);
    }
    Ok((next == offsets.end).then_some(writes))
}
