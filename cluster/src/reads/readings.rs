//! Reads of what a device has measured.

use std::ops::Range;

use drover_core::encoding::Input;
use drover_core::history_cutoff::HistoryCutoff;
use drover_core::ids::{DeviceId, LogTime, Offset};
use drover_core::message::{Source, StoredMessage};
use drover_core::query::Path;
use drover_core::readings::rollup::HOUR_MS;
use drover_core::readings::{Grid, Reading};
use minicbor::{Decode, Encode};

use super::summaries::hours_from;
use super::view::{Cost, Read, ReadError, ShardView};
use crate::storage::buckets::Chart;
use crate::storage::readings::Subject;
use crate::storage::{at_length, corrections, late, measured};
use crate::wire::readings::{Progress, ReadingsPage};

/// The newest reading of each name.
#[derive(Debug, Encode, Decode)]
pub(crate) struct NewestReadings {
    #[n(0)]
    pub(crate) device: DeviceId,
    #[n(1)]
    pub(crate) start: HistoryCutoff,
}

impl Read for NewestReadings {
    type Answer = Vec<Reading>;
    const COST: Cost = Cost::Scan;

    fn run(&self, view: &ShardView<'_>) -> Result<Self::Answer, ReadError> {
        let subject =
            Subject::new(view.store, view.shard, &self.device)?.since(self.start).corrected()?;
        Ok(at_length(|| subject.newest())?)
    }

    fn begin_at(&mut self, start: HistoryCutoff) {
        self.start = start;
    }
}

/// The readings of one name.
#[derive(Debug, Clone, Encode, Decode)]
pub(crate) struct ReadSeries {
    #[n(0)]
    pub(crate) device: DeviceId,
    #[n(1)]
    pub(crate) name: String,
    #[n(2)]
    pub(crate) times: Range<LogTime>,
    #[n(3)]
    pub(crate) after: Option<Offset>,
    #[n(4)]
    pub(crate) limit: u32,
    /// Returns buckets of this length instead of single readings.
    #[n(5)]
    pub(crate) grid: Option<Grid>,
    #[n(6)]
    pub(crate) progress: Option<Progress>,
    #[n(7)]
    pub(crate) start: HistoryCutoff,
}

impl Read for ReadSeries {
    type Answer = ReadingsPage;
    const COST: Cost = Cost::Scan;

    fn run(&self, view: &ShardView<'_>) -> Result<ReadingsPage, ReadError> {
        let Self { ref device, ref name, ref times, after, limit, grid, progress, .. } = *self;
        let path = &Path::parse(name).map_err(|wrong| ReadError::invalid("name", wrong))?.segments;
        let subject =
            Subject::new(view.store, view.shard, device)?.since(self.start).corrected()?;
        let mut start = times.start;
        if grid.is_some_and(|grid| grid.every_ms().is_multiple_of(HOUR_MS)) {
            start = start.max(hours_from(view)?);
            if start >= times.end {
                return Ok(ReadingsPage::default());
            }
        }
        Ok(at_length(|| match grid {
            Some(grid) => {
                subject.buckets(&Chart { path, times: start..times.end, grid }, after, progress)
            }
            None => subject.list(name, path, times, after, limit as usize),
        })?)
    }

    fn begin_at(&mut self, start: HistoryCutoff) {
        self.start = start;
    }
}

/// The offsets that may have samples from a period.
#[derive(Debug, Encode, Decode)]
#[cbor(transparent)]
pub(crate) struct MeasuredOffsets(#[n(0)] pub(crate) Range<LogTime>);

impl Read for MeasuredOffsets {
    type Answer = Vec<Range<Offset>>;

    fn run(&self, view: &ShardView<'_>) -> Result<Self::Answer, ReadError> {
        Ok(at_length(|| late::offsets(view.store, view.shard, &self.0))?)
    }
}

/// The messages of a device that may have samples from a period.
#[derive(Debug, Encode, Decode)]
pub(crate) struct ReadMeasured {
    #[n(0)]
    pub(crate) device: DeviceId,
    #[n(1)]
    pub(crate) source: Source,
    #[n(2)]
    pub(crate) times: Range<LogTime>,
    #[n(3)]
    pub(crate) after: Option<Offset>,
}

#[derive(Debug, Encode, Decode)]
#[cbor(context_bound = "Input")]
pub struct MeasuredPage {
    #[n(0)]
    pub messages: Vec<StoredMessage>,
    /// The offset after which the next page begins; `None` after the last page.
    #[n(1)]
    pub next: Option<Offset>,
}

impl Read for ReadMeasured {
    type Answer = MeasuredPage;
    const COST: Cost = Cost::Scan;

    fn run(&self, view: &ShardView<'_>) -> Result<MeasuredPage, ReadError> {
        let from = self.after.map(Offset::next).unwrap_or_default();
        let wanted = measured::Wanted {
            device: &self.device,
            source: self.source,
            times: self.times.clone(),
            from,
        };
        let (mut messages, next) = at_length(|| measured::page(view.store, view.shard, &wanted))?;
        at_length(|| corrections::mark_all(view.store, view.shard, &mut messages))?;
        Ok(MeasuredPage { messages, next })
    }
}
