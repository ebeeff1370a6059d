//! Where rows come from: the items of one shard's stream, page by page.
//!
//! Fresh items and sealed segments are one stream here. This is the only place that reads it. It takes the columns of a sealed
//! part if they are enough for the query, and messages otherwise.

use std::collections::VecDeque;
use std::ops::Range;
use std::time::Duration;

use drover_cluster::hub::streams::ReadLimits;
use drover_cluster::storage::segments::parts::SealedPart;
use drover_cluster::{Cluster, Error};
use drover_core::ids::{DeviceId, LogTime, Offset, ShardId};
use drover_core::message::{Sources, StoredMessage};
use tokio::time::sleep;

use super::columns;
use super::pace::{Pace, Share};
use crate::problem::Problem;

/// Items of one page.
const ITEMS_MAX: u32 = 1_000;
const BYTES_MAX: u32 = 512 * 1024;
/// A shard without a leader is asked again for about ten seconds, which is enough for several elections.
const ATTEMPTS: u32 = 50;
const PAUSE: Duration = Duration::from_millis(200);

/// The part of a shard's stream that a query reads.
#[derive(Debug, Clone)]
pub(crate) struct Part {
    pub(crate) shard: ShardId,
    /// Only these devices, by their histories. `None`: all, by offset.
    pub(crate) devices: Option<VecDeque<DeviceId>>,
    pub(crate) times: Range<LogTime>,
    pub(crate) sources: Sources,
}

/// Reads a part. It ends where the stream ended when the query began, however fast devices send.
pub(crate) struct Feed {
    cluster: Cluster,
    part: Part,
    /// Of the device that is being read.
    after: Option<Offset>,
    /// The next telemetry of that device.
    sealed: VecDeque<SealedPart>,
    /// The offsets that are left, once they are known.
    offsets: Option<Range<Offset>>,
    /// `None`: only messages have what the query reads.
    columns: Option<columns::Wanted>,
    /// The end of a sealed part whose columns are not enough.
    insufficient: Offset,
    pace: Pace,
}

/// What comes next.
pub(crate) enum Page {
    /// In order. It may be empty although others follow.
    Items(Vec<StoredMessage>),
    /// Of a sealed part.
    Rows(Box<columns::Rows>),
}

impl Feed {
    pub(crate) fn new(
        cluster: Cluster,
        share: &Share,
        part: Part,
        columns: Option<columns::Wanted>,
    ) -> Self {
        Self {
            pace: share.pace(cluster.appended_here()),
            cluster,
            part,
            after: None,
            sealed: VecDeque::new(),
            offsets: None,
            columns,
            insufficient: Offset::default(),
        }
    }

    /// Call it between batches.
    pub(crate) async fn give_way(&mut self) {
        self.pace.give_way(|| self.cluster.appended_here()).await;
    }

    /// `None` after the last page.
    pub(crate) async fn page(&mut self) -> Result<Option<Page>, Problem> {
        if self.part.times.is_empty() {
            return Ok(None);
        }
        match self.part.devices.as_ref().map(VecDeque::front) {
            Some(Some(device)) => {
                let device = device.clone();
                if let Some(rows) = self.rows_of_device(&device)? {
                    return Ok(Some(Page::Rows(Box::new(rows))));
                }
                Ok(Some(Page::Items(self.of_device(&device).await?)))
            }
            Some(None) => Ok(None),
            None => self.of_all().await,
        }
    }

    /// The device's rows in the next sealed part, if its columns are enough.
    fn rows_of_device(&mut self, device: &DeviceId) -> Result<Option<columns::Rows>, Problem> {
        let Some(columns) = &self.columns else { return Ok(None) };
        if self.sealed.is_empty() && self.after.unwrap_or_default() >= self.insufficient {
            let reads = |path: &[String]| columns.reads(path, false);
            self.sealed =
                self.cluster.sealed_history(device, &self.part.times, self.after, &reads).into();
        }
        let Some(part) = self.sealed.pop_front() else { return Ok(None) };
        let offsets = part.offsets.clone();
        let rows = columns.open(self.part.shard, part, &offsets)?;
        if rows.is_some() {
            self.after = Some(Offset::new(offsets.end.get() - 1));
        } else {
            self.insufficient = offsets.end;
            self.sealed.clear();
        }
        Ok(rows)
    }

    async fn of_device(&mut self, device: &DeviceId) -> Result<Vec<StoredMessage>, Error> {
        let (Part { times, sources, .. }, after) = (&self.part, self.after);
        let read = || self.cluster.history(device, times.clone(), after, ITEMS_MAX, *sources);
        let page = patiently(read).await?;
        self.after = page.last().map(|last| last.offset);
        if let (None, Some(devices)) = (self.after, &mut self.part.devices) {
            devices.pop_front();
            self.insufficient = Offset::default();
        }
        Ok(page)
    }

    async fn of_all(&mut self) -> Result<Option<Page>, Problem> {
        let offsets = match self.offsets.clone() {
            Some(offsets) => offsets,
            None => self.range().await?,
        };
        if offsets.is_empty() {
            return Ok(None);
        }
        if let Some(rows) = self.rows(&offsets)? {
            return Ok(Some(Page::Rows(Box::new(rows))));
        }
        let limits = ReadLimits {
            messages_max: ITEMS_MAX,
            bytes_max: BYTES_MAX,
            wait_ms: 0,
            sources: self.part.sources,
        };
        let read = || self.cluster.read_stream(self.part.shard, offsets.start, limits);
        let mut page = patiently(read).await?;
        // A leader that has lost the end of the stream would not move on.
        let next = if page.next > offsets.start { page.next } else { offsets.end };
        page.messages.retain(|message| message.offset < offsets.end);
        self.offsets = Some(next..offsets.end);
        Ok(Some(Page::Items(page.messages)))
    }

    /// The rows of the next sealed part, if its columns are enough.
    fn rows(&mut self, offsets: &Range<Offset>) -> Result<Option<columns::Rows>, Problem> {
        let Some(columns) = &self.columns else { return Ok(None) };
        if offsets.start < self.insufficient {
            return Ok(None);
        }
        let shard = self.part.shard;
        let reads = |path: &[String]| columns.reads(path, true);
        let Some(part) = self.cluster.sealed_part(shard, offsets.start, &reads) else {
            return Ok(None);
        };
        let end = part.offsets.end;
        let rows = columns.open(shard, part, offsets)?;
        if rows.is_some() {
            self.offsets = Some(end.min(offsets.end)..offsets.end);
        } else {
            self.insufficient = end;
        }
        Ok(rows)
    }

    /// The leader answers behind a read barrier, so everything that was acknowledged before is in it (P10).
    async fn range(&self) -> Result<Range<Offset>, Error> {
        let Part { shard, times, .. } = &self.part;
        let at = |time| patiently(move || self.cluster.offset_at(*shard, time));
        let state = patiently(|| self.cluster.stream_state(*shard)).await?;
        let start =
            if times.start == LogTime::default() { state.first } else { at(times.start).await? };
        let is_open = times.end > self.cluster.now();
        let end = if is_open { state.next } else { at(times.end).await? };
        Ok(start..end)
    }
}

/// Repeats a read while its shard changes its leader.
pub(crate) async fn patiently<T, F>(read: impl Fn() -> F) -> Result<T, Error>
where
    F: Future<Output = Result<T, Error>>,
{
    for _ in 1..ATTEMPTS {
        match read().await {
            Err(error) if error.is_retryable() && error != Error::Stopping => sleep(PAUSE).await,
            answer => return answer,
        }
    }
    read().await
}
