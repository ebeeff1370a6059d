//! Readings: methods of the [`Cluster`] handle for what devices measure.

use std::ops::Range;

use drover_core::ids::{DeviceId, LogTime, Offset, ShardId};
use drover_core::message::Source;
use drover_core::past_start::PastStart;
use drover_core::query::Path;
use drover_core::readings::{Bucket, Buckets, Grid, Reading};

use crate::error::{Error, check_limit};
use crate::hub::cluster::Cluster;
pub use crate::reads::readings::MeasuredPage;
use crate::reads::readings::{MeasuredOffsets, NewestReadings, ReadMeasured, ReadSeries};

/// Buckets of one request.
const BUCKETS_MAX: u64 = 10_000;

/// A place among the readings of one name: a time, and the offset of a message with a reading of that time.
pub type Place = (LogTime, Offset);

/// The buckets of a chart.
#[derive(Debug, Clone, PartialEq)]
pub struct Summary {
    pub buckets: Vec<Bucket>,
    /// Retention has removed the messages that were received before this time. `None`: it has removed none in the period.
    pub kept_from: Option<LogTime>,
}

impl Cluster {
    /// The reading of each name that a device has measured last, sorted by name.
    pub async fn newest_readings(&self, device: &DeviceId) -> Result<Vec<Reading>, Error> {
        let read = NewestReadings { device: device.clone(), start: PastStart::default() };
        self.read(self.shard_of(device)?, read).await
    }

    /// Readings of one name between two times, oldest first, after `after` if given. `limit`: 1 to 1000. The second value says
    /// where the next page begins; `None` after the last. A page may be empty although others follow.
    pub async fn readings(
        &self,
        device: &DeviceId,
        name: &str,
        times: Range<LogTime>,
        after: Option<Place>,
        limit: u32,
    ) -> Result<(Vec<Reading>, Option<Place>), Error> {
        check_name(name)?;
        let limit = check_limit(limit)?;
        let (name, grid) = (name.to_owned(), None);
        let (start, after) = after.filter(|(time, _)| *time >= times.start).unzip();
        let start = start.unwrap_or(times.start);
        let (times, progress) = (start..times.end, None);
        let mut read = ReadSeries {
            device: device.clone(),
            name,
            times,
            after,
            limit,
            grid,
            progress,
            start: PastStart::default(),
        };
        loop {
            let page = self.read(self.shard_of(device)?, read.clone()).await?;
            let next = page.next.map(|next| (page.next_time.unwrap_or(read.times.start), next));
            let Some((time, offset)) = next.filter(|_| self.scope().is_some()) else {
                return Ok((page.readings, next));
            };
            // The read may stop at the time of a hidden sample, so a scope continues after a reading that it has seen.
            if let Some(last) = page.readings.last().map(|last| (last.at, last.offset)) {
                return Ok((page.readings, Some(last)));
            }
            (read.times.start, read.after) = (time, Some(offset));
        }
    }

    /// Statistics of the readings of one name, in buckets of equal length that cover the time without gaps. At most
    /// 10,000 buckets.
    pub async fn buckets(
        &self,
        device: &DeviceId,
        name: &str,
        times: Range<LogTime>,
        grid: Grid,
    ) -> Result<Summary, Error> {
        check_name(name)?;
        let length = times.end.get().saturating_sub(times.start.get());
        if length / grid.every_ms() > BUCKETS_MAX {
            let problem =
                format!("there would be more than {BUCKETS_MAX} buckets: make them longer");
            return Err(Error::Invalid { field: "every".to_owned(), problem });
        }
        let (mut buckets, mut kept_from) = (Buckets::default(), None);
        let (name, shard) = (name.to_owned(), self.shard_of(device)?);
        let mut read = ReadSeries {
            device: device.clone(),
            name,
            times,
            after: None,
            limit: 0,
            grid: Some(grid),
            progress: None,
            start: PastStart::default(),
        };
        loop {
            let page = self.read(shard, read.clone()).await?;
            buckets.extend(page.buckets);
            (read.after, read.progress, kept_from) =
                (page.next, page.progress, page.kept_from.max(kept_from));
            if read.after.is_none() {
                return Ok(Summary { buckets: buckets.with_gaps(grid, &read.times), kept_from });
            }
        }
    }

    /// The offsets of a shard that may have samples from a period, ascending. They include all that was acknowledged before the call.
    pub async fn measured_offsets(
        &self,
        shard: ShardId,
        times: Range<LogTime>,
    ) -> Result<Vec<Range<Offset>>, Error> {
        self.read(shard, MeasuredOffsets(times)).await
    }

    /// The telemetry or the imports of a device that may have samples from a period, by offset, after `after` if given.
    pub async fn measured_history(
        &self,
        device: &DeviceId,
        source: Source,
        times: Range<LogTime>,
        after: Option<Offset>,
    ) -> Result<MeasuredPage, Error> {
        self.read(
            self.shard_of(device)?,
            ReadMeasured { device: device.clone(), source, times, after },
        )
        .await
    }
}

fn check_name(name: &str) -> Result<(), Error> {
    let invalid = |wrong: drover_core::query::ParseError| {
        let (field, problem) = ("name".to_owned(), wrong.to_string());
        Error::Invalid { field, problem }
    };
    Path::parse(name).map(drop).map_err(invalid)
}
