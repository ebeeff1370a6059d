//! Consumption: the method of the [`Cluster`] handle that reads the increase of a counter by hour, day or month.
//!
//! It reads the rollups of whole days first. Only where the edge of a bar or a fall is in one does it read hours, then
//! quarters of an hour, then single readings. The arithmetic is the core's.

use std::collections::BTreeMap;
use std::ops::Range;

use drover_core::definitions::{DeviceType, Kind, ReadingType};
use drover_core::ids::{DeviceId, LogTime};
use drover_core::readings::consumption::{
    Bar, CONTEXT_MS, Counter, Stretch, bars, inspections, refined,
};
use drover_core::readings::meter::{Meter, without};
use drover_core::readings::rollup::{DAY_MS, HOUR_MS};
use drover_core::readings::{Reading, number, written};
use jiff::Timestamp;
use jiff::tz::TimeZone;

use crate::error::Error;
use crate::features::readings::api::{check_name, grid_of};
use crate::features::readings::reads::ReadSeries;
use crate::hub::cluster::Cluster;
use crate::wire::zones;

/// The offsets of all zones are multiples of this.
const QUARTER_MS: u64 = HOUR_MS / 4;
const BARS_MAX: usize = 1_000;
/// A little over five years.
const DAYS_MAX: u64 = 1_900;
/// Limits the answer to one read.
const BUCKETS_AT_ONCE: u64 = 9_600;
/// Periods of one device whose single readings are read, and the pages for each. Further ones stay estimates.
pub(super) const INSPECTED_MAX: usize = 64;
const PAGES_MAX: usize = 8;

/// The length of a bar.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BarLength {
    Hour,
    Day,
    Month,
}

impl BarLength {
    pub fn named(name: &str) -> Result<Self, Error> {
        match name {
            "hour" => Ok(Self::Hour),
            "day" => Ok(Self::Day),
            "month" => Ok(Self::Month),
            _ => {
                let (field, problem) = ("per".to_owned(), "use hour, day or month".to_owned());
                Err(Error::Invalid { field, problem })
            }
        }
    }
}

/// The whole hours, days or months of a zone that cover a period.
#[derive(Debug, Clone)]
pub struct Calendar {
    per: BarLength,
    /// At least two, ascending.
    edges: Vec<LogTime>,
}

impl Calendar {
    pub fn new(per: BarLength, zone: &str, times: &Range<LogTime>) -> Result<Self, Error> {
        let invalid =
            |field: &str, problem: String| Error::Invalid { field: field.to_owned(), problem };
        let zone = TimeZone::get(zone)
            .map_err(|_| invalid("zone", zones::problem(zone).unwrap_or_default()))?;
        let (from, until) = (times.start.get(), times.end.get());
        if from >= until || until - from > DAYS_MAX * DAY_MS {
            let problem = format!("give a time after from, and at most {DAYS_MAX} days after it");
            return Err(invalid("until", problem));
        }
        let local = |ms: u64| {
            let at = i64::try_from(ms).ok().and_then(|ms| Timestamp::from_millisecond(ms).ok());
            let at = at.ok_or_else(|| invalid("until", "give a time before 9999".to_owned()))?;
            Ok::<_, Error>(zone.to_datetime(at))
        };
        // Comparing neighbours also finds the days that have no midnight, or two.
        let is_edge = |ms: u64| {
            let (before, at) = (local(ms.saturating_sub(1))?, local(ms)?);
            Ok::<_, Error>(match per {
                BarLength::Hour => {
                    before.hour() != at.hour() || before.minute() == 59 && at.minute() == 0
                }
                BarLength::Day => before.day() != at.day(),
                BarLength::Month => before.month() != at.month(),
            })
        };
        let mut at = from / QUARTER_MS * QUARTER_MS;
        while at > 0 && !is_edge(at)? {
            at -= QUARTER_MS;
        }
        let mut edges = vec![LogTime::new(at)];
        while edges[edges.len() - 1] < times.end {
            if edges.len() > BARS_MAX {
                let problem = format!("there would be more than {BARS_MAX} bars: make them longer");
                return Err(invalid("per", problem));
            }
            at += QUARTER_MS;
            if is_edge(at)? {
                edges.push(LogTime::new(at));
            }
        }
        Ok(Self { per, edges })
    }

    /// Where each bar begins, and where the last one ends.
    pub fn edges(&self) -> &[LogTime] {
        &self.edges
    }

    pub fn times(&self) -> Range<LogTime> {
        self.edges[0]..self.edges[self.edges.len() - 1]
    }

    /// How soon a reading must follow an edge for the bars beside it to be complete.
    fn slack_ms(&self) -> u64 {
        match self.per {
            BarLength::Hour | BarLength::Day => HOUR_MS,
            BarLength::Month => DAY_MS,
        }
    }
}

impl Cluster {
    /// The increase of a meter's counter in each bar of a calendar, for each of its [groups](Meter::groups).
    pub async fn consumption<G: Ord + Clone>(
        &self,
        meter: &Meter,
        name: &str,
        calendar: &Calendar,
        groups: &[(Range<LogTime>, G)],
    ) -> Result<BTreeMap<G, Vec<Option<Bar>>>, Error> {
        let listed = written(&check_name(name)?.segments);
        let kind = self.applied()?.get(Kind::DeviceType, &meter.kind);
        let counter = kind.and_then(|it| Some(it.device_type()?.readings.get(&listed)?.counter()));
        let (generation, start) = (Some(meter.generation), meter.start);
        let series = ReadSeries { start, generation, ..ReadSeries::of(&meter.device, name) };
        // The meter has only the times that the scope may see. The device may be outside of it by now.
        let (unscoped, slack_ms) = (self.unscoped(), Some(calendar.slack_ms()));
        let mut groups = groups.to_vec();
        for later in &meter.later {
            let other = ReadSeries { generation: Some(*later), ..series.clone() };
            let days = unscoped
                .stretches(&other, covering(LogTime::default(), self.now(), DAY_MS), DAY_MS)
                .await?;
            if let Some((first, last)) = days.first().zip(days.last()) {
                groups = without(&groups, &(first.first_at..last.last_at));
            }
        }
        let parts = meter.parts(&groups, calendar.edges());
        let edges: Vec<_> = parts.iter().map(|it| it.start).chain([calendar.times().end]).collect();
        let bars = unscoped.bars(&series, counter.unwrap_or_default(), &edges, slack_ms).await?;
        Ok(meter.sums(&groups, calendar.edges(), &parts.into_iter().zip(bars).collect::<Vec<_>>()))
    }

    /// The increase of a device's counter in one bar with any edges, as beside a chart. It is incomplete only if its readings are in doubt.
    pub async fn increase(
        &self,
        device: &DeviceId,
        name: &str,
        times: Range<LogTime>,
    ) -> Result<Bar, Error> {
        let edges = [times.start.max(times.end.minus_ms(DAYS_MAX * DAY_MS)), times.end];
        if times.is_empty() {
            return Ok(Bar::default());
        }
        let listed = written(&check_name(name)?.segments);
        let declared = |kind: &DeviceType| kind.readings.get(&listed).map(ReadingType::counter);
        let is_special = |kind: &DeviceType| declared(kind).is_some_and(|it| it != Counter::Rising);
        let kind = self.type_if(device, is_special).await?;
        let counter = kind.and_then(|it| declared(it.device_type()?)).unwrap_or_default();
        let bar = self
            .bars(&ReadSeries::of(device, name), counter, &edges, None)
            .await?
            .pop()
            .unwrap_or_default();
        Ok(Bar { is_incomplete: bar.is_incomplete || edges[0] > times.start, ..bar })
    }

    async fn bars(
        &self,
        series: &ReadSeries,
        counter: Counter,
        edges: &[LogTime],
        slack_ms: Option<u64>,
    ) -> Result<Vec<Bar>, Error> {
        let (start, end) = (edges[0], edges[edges.len() - 1]);
        let mut all = self.days_around(series, start..end).await?;
        for every_ms in [HOUR_MS, QUARTER_MS] {
            let is_wanted = |it: &Stretch| {
                it.is_split(edges) || every_ms == HOUR_MS && counter.needs_readings(it)
            };
            let (wanted, mut fine) = (periods(&all, is_wanted, every_ms), Vec::new());
            for times in wanted {
                fine.extend(self.stretches(series, times, every_ms).await?);
            }
            all = refined(&all, &fine);
        }
        // Further away, hours suffice.
        let is_near = |it: &&Stretch| {
            it.last_at >= start.minus_ms(DAY_MS) && it.first_at < end.plus_ms(DAY_MS)
        };
        let wanted = all
            .iter()
            .filter(is_near)
            .filter(|it| counter.needs_readings(it) || it.is_split(edges));
        let periods = inspections(wanted);
        for times in periods.into_iter().take(INSPECTED_MAX) {
            let found = self.singles_of(series, times).await?;
            let single = |it: &Reading| Some(Stretch::single(it.at, number(&it.value)?));
            all = refined(&all, &found.iter().filter_map(single).collect::<Vec<_>>());
        }
        Ok(bars(counter, &all, edges, slack_ms))
    }

    /// The days of a period, and enough days around it to judge its first and last steps as a longer period would.
    async fn days_around(
        &self,
        series: &ReadSeries,
        times: Range<LogTime>,
    ) -> Result<Vec<Stretch>, Error> {
        let days =
            covering(times.start.minus_ms(CONTEXT_MS), times.end.plus_ms(CONTEXT_MS), DAY_MS);
        let mut all = self.stretches(series, days.clone(), DAY_MS).await?;
        if all.is_empty() {
            return Ok(all);
        }
        // The last step can end long after the last bar, and the reading after it can prove it false.
        if days.end <= self.now() && all.iter().filter(|it| it.last_at >= times.end).count() < 2 {
            let later = days.end..days.end.plus_ms(DAYS_MAX * DAY_MS);
            all.extend(self.stretches(series, later, DAY_MS).await?.into_iter().take(2));
        }
        // A meter can send false zeros after a long silence.
        if days.start.get() > 0 && all.iter().all(|it| it.first_at >= times.start || it.is_zero()) {
            let earlier = days.start.minus_ms(DAYS_MAX * DAY_MS)..days.start;
            let earlier = self.stretches(series, earlier, DAY_MS).await?;
            let needed = earlier.iter().rposition(|it| !it.is_zero()).unwrap_or(0);
            all = [&earlier[needed..], &all[..]].concat();
        }
        Ok(all)
    }

    async fn stretches(
        &self,
        series: &ReadSeries,
        times: Range<LogTime>,
        every_ms: u64,
    ) -> Result<Vec<Stretch>, Error> {
        let read = ReadSeries { times, grid: Some(grid_of(every_ms)), ..series.clone() };
        let (buckets, _) = self.fill(read, None).await?;
        Ok(buckets.into_vec().iter().filter_map(Stretch::of).collect())
    }

    /// The first 8,000 readings of a period, or fewer.
    pub(super) async fn singles(
        &self,
        device: &DeviceId,
        name: &str,
        times: Range<LogTime>,
    ) -> Result<Vec<Reading>, Error> {
        self.singles_of(&ReadSeries::of(device, name), times).await
    }

    async fn singles_of(
        &self,
        series: &ReadSeries,
        times: Range<LogTime>,
    ) -> Result<Vec<Reading>, Error> {
        let (mut singles, mut read) =
            (Vec::new(), ReadSeries { times, limit: 1_000, ..series.clone() });
        for _ in 0..PAGES_MAX {
            let (page, next) = self.page_of_readings(read.clone()).await?;
            singles.extend(page);
            let Some((time, offset)) = next else { break };
            (read.times.start, read.after) = (time, Some(offset));
        }
        Ok(singles)
    }
}

/// The whole buckets from the one of `first` to the one of `last`.
fn covering(first: LogTime, last: LogTime, every_ms: u64) -> Range<LogTime> {
    let start = |at: LogTime| LogTime::new(at.get() / every_ms * every_ms);
    start(first)..start(last).plus_ms(every_ms)
}

/// The periods to read for the wanted stretches. Those within a day of each other share a read.
fn periods(
    all: &[Stretch],
    is_wanted: impl Fn(&Stretch) -> bool,
    every_ms: u64,
) -> Vec<Range<LogTime>> {
    let mut periods: Vec<Range<LogTime>> = Vec::new();
    for stretch in all.iter().filter(|stretch| is_wanted(stretch)) {
        let times = covering(stretch.first_at, stretch.last_at, every_ms);
        if let Some(last) = periods.last_mut()
            && times.start < last.end.plus_ms(DAY_MS)
            && times.end <= last.start.plus_ms(BUCKETS_AT_ONCE * every_ms)
        {
            last.end = times.end;
        } else {
            periods.push(times);
        }
    }
    periods
}

#[cfg(test)]
mod tests {
    use drover_core::readings::clock::rfc_3339;

    use super::*;

    /// The minutes of each bar from noon in UTC on one day until noon on another.
    fn minutes(per: BarLength, zone: &str, days: [&str; 2]) -> Result<Vec<u64>, Error> {
        let [from, until] = days.map(|day| rfc_3339(&format!("{day}T12:00:00Z")).expect("a time"));
        let calendar = Calendar::new(per, zone, &(from..until))?;
        Ok(calendar.edges.windows(2).map(|it| (it[1].get() - it[0].get()) / 60_000).collect())
    }

    #[test]
    fn bars_follow_the_clocks_of_their_zone() {
        let (spring, autumn) = (["2026-03-28", "2026-03-29"], ["2026-10-24", "2026-10-25"]);
        assert_eq!(minutes(BarLength::Day, "Europe/Berlin", spring), Ok(vec![1_440, 1_380]));
        assert_eq!(minutes(BarLength::Day, "Europe/Berlin", autumn), Ok(vec![1_440, 1_500]));
        assert_eq!(minutes(BarLength::Hour, "Europe/Berlin", autumn), Ok(vec![60; 24]));
        assert_eq!(minutes(BarLength::Month, "Europe/Berlin", spring), Ok(vec![31 * 1_440 - 60]));
        assert_eq!(minutes(BarLength::Hour, "Asia/Kathmandu", spring), Ok(vec![60; 25]));
        // This day begins at 01:00.
        let santiago = ["2022-09-10", "2022-09-11"];
        assert_eq!(minutes(BarLength::Day, "America/Santiago", santiago), Ok(vec![1_440, 1_380]));
    }

    #[test]
    fn an_unknown_zone_an_empty_period_and_too_many_bars_are_refused() {
        assert!(minutes(BarLength::Day, "Europe/Atlantis", ["2026-01-01", "2026-01-02"]).is_err());
        assert!(minutes(BarLength::Day, "UTC", ["2026-01-02", "2026-01-01"]).is_err());
        assert!(minutes(BarLength::Hour, "UTC", ["2026-01-01", "2026-03-01"]).is_err());
    }
}
