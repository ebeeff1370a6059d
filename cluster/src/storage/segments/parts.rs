//! Rows of segments as Parquet, for a reader that decodes their columns itself.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use drover_core::ids::{DeviceId, GroupId, LogTime, Offset, ShardId};
use drover_core::message::Sources;
use parquet::errors::ParquetError;
use parquet::file::metadata::ParquetMetaData;

use super::Segment;
use super::file::{Reader, footer};
use super::history::Sealed;
use super::pieces::Pieces;
use crate::storage::stream::{self, between_cuts};
use crate::storage::{Error, Storage};

/// Limits of the parts that are loaded at once.
const PARTS_MAX: usize = 32;
const BYTES_MAX: usize = 2 * 1024 * 1024;

/// Says by the path of a column whether it is read.
pub type Projection<'a> = &'a dyn Fn(&[String]) -> bool;

/// Rows of a segment that has lost no telemetry. Rows of events may be ones that retention has removed.
#[derive(Debug, Clone)]
pub struct SealedPart {
    /// Of the whole segment.
    pub offsets: Range<Offset>,
    pub rows: Range<usize>,
    /// Has only the pages of these rows, in the columns that were asked for.
    pub file: Pieces,
    pub columns: Arc<ParquetMetaData>,
}

impl SealedPart {
    /// Rows of a file that is in memory.
    pub fn of_file(
        file: Bytes,
        offsets: Range<Offset>,
        rows: Range<usize>,
    ) -> Result<Self, ParquetError> {
        let mut pieces = Pieces::new(file.len(), file.len());
        pieces.add(0, file);
        Ok(Self { offsets, rows, columns: Arc::new(footer(&pieces)?), file: pieces })
    }

    fn new(file: Reader, offsets: Range<Offset>, rows: Range<usize>) -> Self {
        Self { offsets, rows, file: Arc::unwrap_or_clone(file.pieces), columns: file.columns }
    }
}

/// The whole segment that has this offset. `None`: the messages must be read.
pub fn at(
    storage: &dyn Storage,
    shard: ShardId,
    at: Offset,
    columns: Projection<'_>,
) -> Result<Option<SealedPart>, Error> {
    let Some(segment) = stream::segment_at(storage, shard, at)? else { return Ok(None) };
    part(&segment, segment.all_rows(), columns)
}

/// The next telemetry of a device after an offset, without a gap. Empty: the messages must be read.
pub fn of_device(
    storage: &dyn Storage,
    shard: ShardId,
    device: &DeviceId,
    times: &Range<LogTime>,
    after: Option<Offset>,
    columns: Projection<'_>,
) -> Result<Vec<SealedPart>, Error> {
    between_cuts(storage, GroupId::Shard(shard), |view| {
        let (mut parts, mut bytes) = (Vec::new(), 0);
        let Some(mut sealed) = Sealed::telemetry(storage, shard, view, device, times, after)?
        else {
            return Ok(parts);
        };
        while parts.len() < PARTS_MAX
            && bytes < BYTES_MAX
            && let Some(run) = sealed.next_rows()?
            && let Some(part) = part(&run.segment, run.rows, columns)?
        {
            bytes += part.file.loaded_bytes();
            parts.push(part);
        }
        Ok(parts)
    })
}

fn part(
    segment: &Segment<'_>,
    rows: Range<usize>,
    columns: Projection<'_>,
) -> Result<Option<SealedPart>, Error> {
    if !segment.has_all(Sources::TELEMETRY) {
        return Ok(None);
    }
    let mut file = segment.open()?;
    let schema = file.columns.file_metadata().schema_descr_ptr();
    for (leaf, column) in schema.columns().iter().enumerate() {
        if columns(column.path().parts()) {
            segment.load_rows(&mut file, leaf, &rows)?;
        }
    }
    Ok(Some(SealedPart::new(file, segment.first..segment.end(), rows)))
}
