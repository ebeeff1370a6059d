//! Spills: a replica gives up rows and files only when it holds their replacement (H2).
//!
//! The log or a snapshot may replace them before the new file has arrived. Apply cannot wait, so the replica first writes the
//! replaced records into a file of its own. If no peer has the new file, the replica makes it from them.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;
use drover_core::ids::{Offset, ShardId};
use drover_core::mutants::{Mutation, is_planted};
use drover_core::shard_operations::Replace;
use drover_proto::record;
use prost::Message as _;
use tracing::warn;

use super::segments::{self, seal};
use super::{manifest, rollups, stream};
use crate::storage::engine::files;
use crate::storage::records::state;
use crate::storage::scan::for_each;
use crate::storage::{Error, Storage, Table, at_length, keys};
use crate::wire::history::{FileKind, FileName};
use crate::wire::record::chunk_end;

/// The records of one spill, before compression.
const BYTES_MAX: usize = 16 << 20;

/// Call it before the writes of an accepted operation.
pub(crate) fn before_replace(
    storage: &dyn Storage,
    shard: ShardId,
    replace: &Replace,
) -> Result<(), Error> {
    if !manifest::added(shard, replace)?.iter().all(|file| storage.files().has(&file.name)) {
        for (table, part) in manifest::parts(replace) {
            keep(storage, shard, table, &part.offsets);
        }
    }
    Ok(())
}

/// Call it before a snapshot replaces the records of a shard.
pub(crate) fn before_snapshot(storage: &dyn Storage, shard: ShardId) {
    for table in [Table::Stream, Table::Rollup] {
        keep(storage, shard, table, &(Offset::default()..Offset::new(u64::MAX)));
    }
}

/// A failure does not stop the replica: a majority has the replacement, and the group needs this vote.
fn keep(storage: &dyn Storage, shard: ShardId, table: Table, offsets: &Range<Offset>) {
    if is_planted(Mutation::NoSpill) {
        return;
    }
    let (mut spill, mut bytes) = (record::Spill::default(), 0);
    let kept = at_length(|| {
        for_each(storage, table, keys::chunks(shard, offsets), |(_, value)| {
            bytes += value.len();
            if table == Table::Stream {
                spill.chunks.push(stream::decode_chunk(value)?);
            } else {
                spill.rollups.push(rollups::decode(value)?);
            }
            if bytes >= BYTES_MAX {
                bytes = 0;
                write(storage, shard, &std::mem::take(&mut spill))?;
            }
            Ok(())
        })?;
        write(storage, shard, &spill)
    });
    if let Err(error) = kept {
        warn!(%shard, %error, "replaced history cannot be kept until its replacement arrives");
    }
}

fn write(storage: &dyn Storage, shard: ShardId, spill: &record::Spill) -> Result<(), Error> {
    let of_chunks = spill.chunks.iter().map(|it| it.first_offset..chunk_end(it).get());
    let all = of_chunks.chain(spill.rollups.iter().map(|it| it.first..it.end));
    let Some(all) = all.reduce(|all, next| all.start..next.end) else { return Ok(()) };
    let bytes =
        zstd::bulk::compress(&spill.encode_to_vec(), 1).expect("the buffer fits any result");
    let version = state::stream(storage, shard)?.history_version();
    let offsets = Offset::new(all.start)..Offset::new(all.end);
    let name = FileName::of(shard, offsets, version, FileKind::Spill, &bytes);
    files::put(storage, &name, &bytes.into())
}

/// Makes a file again from what it has replaced. `None`: this node lacks a part of that, or a cut has changed it since.
///
/// Rollups with postdated samples also differ if their device was deleted or has had its mark replaced since (decision 109).
pub(crate) fn rebuild(storage: &dyn Storage, name: &FileName) -> Option<Bytes> {
    let (files, shard, offsets) = (storage.files(), name.shard, name.offsets());
    let mut spills: Vec<_> = files.list(shard).ok()?.into_iter().map(|it| it.name).collect();
    spills.retain(|it| it.kind == FileKind::Spill && it.overlaps(&offsets));
    spills.sort_by_key(|it| it.version);
    let (mut chunks, mut rolled) = (BTreeMap::new(), BTreeMap::new());
    for spill in spills {
        let bytes = zstd::decode_all(&files.get(&spill)?[..]).ok()?;
        let spill = record::Spill::decode(Bytes::from(bytes)).ok()?;
        let is_held = |chunk: &record::Chunk| {
            segments::file_of(shard, chunk).is_none_or(|file| files.has(&file.listed.name))
        };
        chunks.extend(spill.chunks.into_iter().filter(is_held).map(|it| (it.first_offset, it)));
        rolled.extend(spill.rollups.into_iter().map(|it| (it.first, it)));
    }
    let inside = rolled.range(name.first.get()..name.end.get());
    let rolled: Vec<_> = inside.map(|(_, record)| record.clone()).collect();
    let own = |made: Result<seal::Encoded, Error>| {
        made.ok()?.files.into_iter().find(|(made, _)| made == name).map(|(_, bytes)| bytes)
    };
    if name.kind == FileKind::Rollups && !rolled.is_empty() {
        own(rollups::merge(storage, shard, name.version, &rolled, 0))
    } else {
        let (mut sources, mut next) = (Vec::new(), name.first);
        while next < name.end {
            let chunk = chunks.remove(&next.get())?;
            next = chunk_end(&chunk);
            sources.push(chunk);
        }
        // Its name does not tell the feature level at which it was made.
        [true, false].into_iter().find_map(|has_notes| {
            own(seal::encode(storage, shard, name.version, sources.clone(), name.first, has_notes))
        })
    }
}
