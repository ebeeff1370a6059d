//! Reads of what a device has measured, of its corrections, and of the positions of devices.

use std::ops::Range;
use std::time::Duration;

use drover_core::definitions::Scope;
use drover_core::encoding::Input;
use drover_core::history_cutoff::HistoryCutoff;
use drover_core::ids::{DeviceId, GenerationId, LogTime, Offset};
use drover_core::message::{Source, StoredMessage};
use drover_core::operations::ImportVersion;
use drover_core::query::budget::OverBudget;
use drover_core::query::{AssetUse, Path, Target};
use drover_core::readings::corrections::Corrections;
use drover_core::readings::position::{Coordinates, Search};
use drover_core::readings::{Bucket, Grid, Reading, written};
use minicbor::{Decode, Encode};
use tokio::time::Instant;

use super::summary_pages::hours_from;
use crate::reads::{Cost, Page, Read, ReadError, ShardView};
use crate::storage::at_length;
use crate::storage::records::{fleet, state};
use crate::storage::series::buckets::Chart;
use crate::storage::series::positions::{self, Position};
use crate::storage::series::readings::Subject;
use crate::storage::series::{corrections, late, measured};
use crate::wire::readings::{Progress, ReadingsPage};

/// The newest reading of each name.
#[derive(Debug, Encode, Decode)]
pub(crate) struct NewestReadings {
    #[n(0)]
    pub(crate) device: DeviceId,
    #[n(1)]
    pub(crate) start: HistoryCutoff,
    /// The search may end once it has these.
    #[n(2)]
    pub(crate) names: Option<Vec<String>>,
}

impl Read for NewestReadings {
    type Answer = Vec<Reading>;
    const COST: Cost = Cost::Scan;

    fn run(&self, view: &ShardView<'_>) -> Result<Self::Answer, ReadError> {
        let subject =
            Subject::new(view.store, view.shard, &self.device)?.since(self.start).corrected()?;
        Ok(at_length(|| subject.newest(self.names.as_deref()))?)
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
    /// Set to ask for the omissions of the buckets, which costs another read of the rollups.
    #[n(8)]
    pub(crate) with_omissions: Option<bool>,
    /// One of the devices that have had the id. `None`: the present one.
    #[n(9)]
    pub(crate) generation: Option<GenerationId>,
}

impl ReadSeries {
    /// It still needs its times, and a limit or a grid.
    pub(crate) fn of(device: &DeviceId, name: &str) -> Self {
        Self {
            device: device.clone(),
            name: name.to_owned(),
            times: LogTime::default()..LogTime::default(),
            after: None,
            limit: 0,
            grid: None,
            progress: None,
            start: HistoryCutoff::default(),
            with_omissions: None,
            generation: None,
        }
    }
}

impl Read for ReadSeries {
    type Answer = ReadingsPage;
    const COST: Cost = Cost::Scan;

    fn run(&self, view: &ShardView<'_>) -> Result<ReadingsPage, ReadError> {
        let Self { ref device, ref name, ref times, after, limit, grid, progress, .. } = *self;
        let path = &Path::parse(name).map_err(|wrong| ReadError::invalid("name", wrong))?.segments;
        let subject = Subject::new(view.store, view.shard, device)?.or_former(self.generation);
        let subject = subject.since(self.start).corrected()?;
        let Some(grid) = grid else {
            return Ok(at_length(|| subject.list(name, path, times, after, limit as usize))?);
        };
        let chart = Chart { path, times: times.clone(), grid, rolled_from: hours_from(view)? };
        let mut page = at_length(|| subject.buckets(&chart, after, progress))?;
        let is_expired = |it: &Bucket| it.times.is_some_and(|(first, _)| first < chart.rolled_from);
        if page.buckets.iter().any(is_expired) {
            page.kept_from = page.kept_from.max(Some(chart.rolled_from));
        }
        if self.with_omissions.is_none() {
            page.omitted = None;
        } else if page.next.is_none() {
            // On the last page, the rollups have all that was sealed during the read.
            let rolled = at_length(|| subject.omissions(&written(path), times))?;
            page.omitted.get_or_insert_default().merge(rolled);
        }
        Ok(page)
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

/// The corrections of a device, and whether retention has deleted its messages in one of the periods.
#[derive(Debug, Clone, Encode, Decode)]
pub(crate) struct GetCorrections {
    #[n(0)]
    pub(crate) device: DeviceId,
    #[n(1)]
    pub(crate) periods: Vec<Range<LogTime>>,
}

impl Read for GetCorrections {
    type Answer = (ImportVersion, Corrections, bool);

    fn run(&self, view: &ShardView<'_>) -> Result<Self::Answer, ReadError> {
        // The version is read first: a correction that is applied meanwhile changes it.
        let device = view.device(&self.device)?;
        let mut all = corrections::of(view.store, view.shard, &self.device)?;
        all.0.retain(|it| it.generation == device.generation);
        let losses = Subject::of(view.store, view.shard, &device).losses()?;
        let is_lost = self.periods.iter().any(|times| losses.in_messages(times).is_some());
        Ok((ImportVersion::of(&device), all, is_lost))
    }
}

/// Whether the rollups have the item at this offset.
#[derive(Debug, Encode, Decode)]
#[cbor(transparent)]
pub(crate) struct AskForRollups(#[n(0)] pub(crate) Offset);

impl Read for AskForRollups {
    type Answer = bool;

    fn run(&self, view: &ShardView<'_>) -> Result<bool, ReadError> {
        Ok(self.0 < state::stream(view.store, view.shard)?.sealed.rolled_until())
    }
}

/// A page ends after this time, so that no map holds a thread.
const TIME_MAX: Duration = Duration::from_millis(25);

#[derive(Debug, Encode, Decode)]
pub(crate) struct ListPositions {
    #[n(0)]
    pub(crate) devices: String,
    #[n(1)]
    pub(crate) coordinates: Option<Coordinates>,
    #[n(2)]
    pub(crate) after: Option<DeviceId>,
    #[n(3)]
    pub(crate) limit: u32,
    #[n(4)]
    pub(crate) scope: Option<Scope>,
}

impl Read for ListPositions {
    type Answer = Page<Position>;
    const COST: Cost = Cost::Scan;

    fn run(&self, view: &ShardView<'_>) -> Result<Self::Answer, ReadError> {
        let target = Target::parse_with(&self.devices, AssetUse::IfFiltered);
        let target = target.map_err(|wrong| ReadError::invalid("devices", wrong))?;
        let (after, limit) = (self.after.as_ref(), self.limit as usize);
        at_length(|| {
            let (query, scope) = (target.query(), self.scope.as_ref());
            let (found, skipped) =
                fleet::query(view.store, view.shard, query, scope, after, limit)?;
            if let Some(skipped) = skipped {
                return Err(OverBudget.at(&skipped).into());
            }
            let (search, until) = (Search(self.coordinates.as_ref()), Instant::now() + TIME_MAX);
            let mut items = Vec::new();
            for row in found.rows {
                items.extend(positions::of(view.store, view.shard, &row.device, search, scope)?);
                if Instant::now() >= until {
                    return Ok(Page { items, next: Some(row.device) });
                }
            }
            Ok(Page { items, next: found.next })
        })
    }
}
