//! Readings: methods of the [`Cluster`] handle for what devices measure.

use std::ops::Range;

use drover_core::definitions::DeviceType;
use drover_core::document::Value;
use drover_core::history_cutoff::HistoryCutoff;
use drover_core::ids::{DeviceId, LogTime, Offset, ShardId};
use drover_core::level::FeatureLevel;
use drover_core::message::Source;
use drover_core::query::Path;
use drover_core::readings::omissions::Omissions;
use drover_core::readings::rollup::{DAY_MS, HOUR_MS};
use drover_core::readings::{Bucket, Buckets, Grid, Reading, steps, written};

use crate::error::{Error, check_limit};
use crate::features::readings::consumption::INSPECTED_MAX;
pub use crate::features::readings::reads::MeasuredPage;
use crate::features::readings::reads::{MeasuredOffsets, NewestReadings, ReadMeasured, ReadSeries};
use crate::hub::cluster::Cluster;

/// Buckets of one request.
const BUCKETS_MAX: u64 = 10_000;

/// A place among the readings of one name: a time, and the offset of a message with a reading of that time.
pub type ReadingPosition = (LogTime, Offset);

/// The buckets of a chart.
#[derive(Debug, Clone, PartialEq)]
pub struct Summary {
    pub buckets: Vec<Bucket>,
    /// Retention has removed the messages that were received before this time. `None`: it has removed none in the period.
    pub kept_from: Option<LogTime>,
    /// Only for a step reading: until when its last value holds if no other follows.
    pub held_until: Option<LogTime>,
}

fn last_of(bucket: &Bucket) -> Option<(LogTime, Value)> {
    Some((bucket.times?.1, bucket.last.clone()?))
}

impl Cluster {
    /// The reading of each name that a device has measured last, sorted by name.
    pub async fn newest_readings(&self, device: &DeviceId) -> Result<Vec<Reading>, Error> {
        self.newest_readings_with(device, None).await
    }

    /// The same at less cost: it has these names, and the others only if the device has sent them recently.
    pub async fn newest_readings_with(
        &self,
        device: &DeviceId,
        names: Option<Vec<String>>,
    ) -> Result<Vec<Reading>, Error> {
        let read =
            NewestReadings { device: device.clone(), start: HistoryCutoff::default(), names };
        self.read(self.shard_of(device)?, read).await
    }

    /// The time and the value of the last reading of a name in a period.
    pub(crate) async fn last_reading(
        &self,
        device: &DeviceId,
        name: &str,
        times: Range<LogTime>,
    ) -> Result<Option<(LogTime, Value)>, Error> {
        let (days, _) = self.filled(device, name, times, grid_of(DAY_MS), None).await?;
        Ok(days.into_vec().last().and_then(last_of))
    }

    /// Readings of one name between two times, oldest first, after `after` if given. `limit`: 1 to 1000. The second value says
    /// where the next page begins; `None` after the last. A page may be empty although others follow.
    pub async fn readings(
        &self,
        device: &DeviceId,
        name: &str,
        times: Range<LogTime>,
        after: Option<ReadingPosition>,
        limit: u32,
    ) -> Result<(Vec<Reading>, Option<ReadingPosition>), Error> {
        check_name(name)?;
        let limit = check_limit(limit)?;
        let (start, after) = after.filter(|(time, _)| *time >= times.start).unzip();
        let start = start.unwrap_or(times.start);
        let times = start..times.end;
        self.page_of_readings(ReadSeries { times, after, limit, ..ReadSeries::of(device, name) })
            .await
    }

    pub(super) async fn page_of_readings(
        &self,
        mut read: ReadSeries,
    ) -> Result<(Vec<Reading>, Option<ReadingPosition>), Error> {
        loop {
            let page = self.read(self.shard_of(&read.device)?, read.clone()).await?;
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
        check_length(&times, grid)?;
        let (buckets, kept_from) = self.filled(device, name, times.clone(), grid, None).await?;
        Ok(Summary { buckets: buckets.with_gaps(grid, &times), kept_from, held_until: None })
    }

    /// Like [`Self::buckets`], but a value of a step reading holds until the next one, and the mean is weighted by time.
    /// A bucket that lacks readings has the reason.
    pub async fn chart(
        &self,
        device: &DeviceId,
        name: &str,
        times: Range<LogTime>,
        grid: Grid,
    ) -> Result<Summary, Error> {
        let listed = written(&check_name(name)?.segments);
        let hold_ms = |kind: &DeviceType| kind.readings.get(&listed)?.hold_ms;
        let kind = self.type_if(device, |kind| hold_ms(kind).is_some()).await?;
        check_length(&times, grid)?;
        let mut omitted = Omissions::default();
        let Some(hold_ms) = kind.and_then(|it| hold_ms(it.device_type()?)) else {
            let (found, kept_from) =
                self.filled(device, name, times.clone(), grid, Some(&mut omitted)).await?;
            let mut buckets = found.with_gaps(grid, &times);
            omitted.mark(&mut buckets, grid);
            return Ok(Summary { buckets, kept_from, held_until: None });
        };
        if grid.every_ms() > HOUR_MS && !grid.every_ms().is_multiple_of(HOUR_MS) {
            let problem = "for a step reading, use at most an hour, or whole hours".to_owned();
            return Err(Error::Invalid { field: "every".to_owned(), problem });
        }
        let earlier = times.start.minus_ms(hold_ms)..times.start;
        let before = self.last_reading(device, name, earlier).await?;
        let fine = grid_of(grid.every_ms().min(HOUR_MS)).with_areas();
        let (parts, kept_from) =
            self.filled(device, name, times.clone(), fine, Some(&mut omitted)).await?;
        let parts = self.with_areas(device, name, parts.into_vec()).await?;
        let last = parts.last().and_then(last_of).or_else(|| before.clone());
        let held_until = last.map_or(times.start, |(at, _)| at.plus_ms(hold_ms));
        let past = times.start..times.end.min(self.now());
        let mut buckets = steps::held(before, parts, hold_ms, grid, &past).with_gaps(grid, &times);
        omitted.mark(&mut buckets, grid);
        Ok(Summary { buckets, kept_from, held_until: Some(held_until) })
    }

    /// Replaces the newest parts that lack an area with their single readings, if those are kept.
    async fn with_areas(
        &self,
        device: &DeviceId,
        name: &str,
        parts: Vec<Bucket>,
    ) -> Result<Vec<Bucket>, Error> {
        let (mut all, mut left) = (Vec::with_capacity(parts.len()), INSPECTED_MAX);
        for part in parts.into_iter().rev() {
            if let Some((first, last)) = part.times.filter(|_| left > 0 && steps::lacks_area(&part))
            {
                left -= 1;
                let singles = self.singles(device, name, first..last.plus_ms(1)).await?;
                if singles.len() as u64 >= part.count {
                    let mut moments = Buckets::default();
                    for it in &singles {
                        moments.add(grid_of(1), it.at, &it.value);
                    }
                    all.extend(moments.into_vec().into_iter().rev());
                    continue;
                }
            }
            all.push(part);
        }
        all.reverse();
        Ok(all)
    }

    /// The buckets that have readings, and [`Summary::kept_from`].
    async fn filled(
        &self,
        device: &DeviceId,
        name: &str,
        times: Range<LogTime>,
        grid: Grid,
        omitted: Option<&mut Omissions>,
    ) -> Result<(Buckets, Option<LogTime>), Error> {
        check_name(name)?;
        self.fill(ReadSeries { times, grid: Some(grid), ..ReadSeries::of(device, name) }, omitted)
            .await
    }

    pub(super) async fn fill(
        &self,
        mut read: ReadSeries,
        mut omitted: Option<&mut Omissions>,
    ) -> Result<(Buckets, Option<LogTime>), Error> {
        let (mut buckets, mut kept_from) = (Buckets::default(), None);
        let shard = self.shard_of(&read.device)?;
        // An earlier build refuses a read with that field.
        omitted.take_if(|_| self.shared.check_level(FeatureLevel::THIRD).is_err());
        read.with_omissions = omitted.is_some().then_some(true);
        loop {
            let page = self.read(shard, read.clone()).await?;
            if let Some(omitted) = &mut omitted {
                omitted.merge(page.omitted.unwrap_or_default());
            }
            buckets.extend(page.buckets);
            (read.after, read.progress, kept_from) =
                (page.next, page.progress, page.kept_from.max(kept_from));
            if read.after.is_none() {
                return Ok((buckets, kept_from));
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

/// For a constant length.
pub(super) fn grid_of(every_ms: u64) -> Grid {
    Grid::new(every_ms).expect("the length is above zero")
}

fn check_length(times: &Range<LogTime>, grid: Grid) -> Result<(), Error> {
    if times.end.since_ms(times.start) / grid.every_ms() > BUCKETS_MAX {
        let problem = format!("there would be more than {BUCKETS_MAX} buckets: make them longer");
        return Err(Error::Invalid { field: "every".to_owned(), problem });
    }
    Ok(())
}

pub(super) fn check_name(name: &str) -> Result<Path, Error> {
    let invalid = |wrong: drover_core::query::ParseError| {
        let (field, problem) = ("name".to_owned(), wrong.to_string());
        Error::Invalid { field, problem }
    };
    Path::parse(name).map_err(invalid)
}
