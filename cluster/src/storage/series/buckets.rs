//! The statistics of one reading for a chart. Whole hours come from rollups, sealed samples from columns, the rest from bodies.

use std::ops::Range;

use drover_core::ids::{LogTime, Offset, TruncationCount};
use drover_core::message::{Source, Sources};
use drover_core::query::Segment;
use drover_core::readings::omissions::Omissions;
use drover_core::readings::rollup::{DAY_MS, HOUR_MS};
use drover_core::readings::steps::Area;
use drover_core::readings::{self, Bucket, Buckets, Grid};

use super::measured::{Opened, Run};
use super::readings::{EVER, PARSED_BYTES_MAX, SOURCES, Subject};
use super::rollups;
use super::runs::Listing;
use super::segments::index::Walk;
use super::segments::numbers::Found;
use super::stream::{self, View, between_truncations};
use crate::storage::keys::RunClass;
use crate::storage::{Error, Order};
use crate::wire::readings::{Progress, ReadingsPage};

/// Reading a row from columns costs about as much as parsing one byte of a body, and opening a segment as much as this many.
const SEGMENT_COST: u64 = 4_096;

/// A chart's request.
#[derive(Debug, Clone)]
pub struct Chart<'a> {
    pub path: &'a [Segment],
    pub times: Range<LogTime>,
    pub grid: Grid,
    /// The rollups of earlier days have expired.
    pub rolled_from: LogTime,
}

impl Chart<'_> {
    /// The whole hours of its period that rollups cover, if its buckets consist of whole hours.
    fn hours(&self, progress: Progress) -> Option<Range<LogTime>> {
        let start = self.times.start.max(progress.boundary).get().div_ceil(HOUR_MS);
        let end = progress.until.unwrap_or(self.times.end).get() / HOUR_MS;
        let hours = LogTime::new(start.saturating_mul(HOUR_MS))..LogTime::new(end * HOUR_MS);
        (self.grid.every_ms().is_multiple_of(HOUR_MS) && !hours.is_empty()).then_some(hours)
    }

    /// What the rollups lack: periods, each with a source and its first offset.
    fn passes(&self, progress: Progress) -> Vec<(Range<LogTime>, Source, Offset)> {
        let (Range { start, end }, zero) = (self.times.clone(), Offset::default());
        let periods = match self.hours(progress).zip(progress.rolled) {
            Some((hours, rolled)) => {
                vec![(start..hours.start, zero), (hours.end..end, zero), (hours, rolled)]
            }
            None => vec![(start..end, zero)],
        };
        periods
            .into_iter()
            .flat_map(|(times, from)| SOURCES.map(|source| (times.clone(), source, from)))
            .collect()
    }
}

impl Subject<'_> {
    /// A page of buckets. `after` and `progress` come from the page before. Pages may have buckets with the same start.
    pub fn buckets(
        &self,
        chart: &Chart<'_>,
        after: Option<Offset>,
        progress: Option<Progress>,
    ) -> Result<ReadingsPage, Error> {
        let name = readings::written(chart.path);
        let mut found = between_truncations(self.storage, self.shard, |view| {
            let (mut buckets, mut page) = (Buckets::default(), ReadingsPage::default());
            let mut progress = progress.unwrap_or_default();
            if after.is_none() {
                page.kept_from = self.kept_from(view, &chart.times)?;
                if let Some((rolled, covered)) =
                    self.rolled(view, chart, &name, page.kept_from, None)?
                {
                    (buckets, progress) = (rolled, Progress { pass: progress.pass, ..covered });
                }
            }
            let lost_until = |progress| self.lost_until(view, chart, progress);
            let (mut after, mut cost, rolled_from) = (after, 0, self.rollups_from(chart)?);
            for (times, source, from) in
                chart.passes(progress).into_iter().skip(progress.pass.into())
            {
                let mut runs =
                    self.runs(view, source, times.clone(), view.following(after.take()).max(from))?;
                let chart = Chart { times, ..chart.clone() };
                while let Some((run, opened)) = runs.next_opened()? {
                    let last = opened.last();
                    // Only rollups and bodies know what a column lacks.
                    let has_columns = self.owns(&run) && run.times().start >= rolled_from;
                    let found = (&mut buckets, page.omitted.get_or_insert_default());
                    cost += self.add(found, &chart, &name, (&run, has_columns), opened)?;
                    if cost >= PARSED_BYTES_MAX {
                        page.kept_from = page.kept_from.max(lost_until(progress)?);
                        return Ok(ReadingsPage {
                            buckets: buckets.into_vec(),
                            next: Some(last),
                            progress: Some(progress),
                            ..page
                        });
                    }
                }
                progress.pass += 1;
            }
            page.kept_from = page.kept_from.max(lost_until(progress)?);
            Ok(ReadingsPage { buckets: buckets.into_vec(), ..page })
        })?;
        // What retention has removed of a hidden past is no loss.
        found.kept_from.take_if(|from| *from <= self.start.at);
        Ok(found)
    }

    /// From when on the reader may use rollups.
    fn rollups_from(&self, chart: &Chart<'_>) -> Result<LogTime, Error> {
        let boundary = rollups::boundary(self.storage, self.shard, self.device)?;
        Ok(boundary.max(self.start.rollups_from()).max(chart.rolled_from))
    }

    /// The buckets from rollups, and what they cover. `None`: rollups cannot answer.
    fn rolled(
        &self,
        view: &View,
        chart: &Chart<'_>,
        name: &str,
        kept_from: Option<LogTime>,
        until: Option<LogTime>,
    ) -> Result<Option<(Buckets, Progress)>, Error> {
        let progress =
            Progress { boundary: self.rollups_from(chart)?, until, ..Progress::default() };
        let hours = chart.hours(progress);
        let Some(hours) = hours.filter(|_| view.sealed.rolled_until() > Offset::default()) else {
            return Ok(None);
        };
        let add = |(buckets, lacking): &mut (Buckets, Option<LogTime>), stored: rollups::Stored| {
            if self.has(stored.generation) {
                let (start, end) = (stored.midnight, stored.midnight.plus_ms(DAY_MS - 1));
                let is_one_bucket = chart.grid.start(start) == chart.grid.start(end);
                let is_whole = is_one_bucket && hours.contains(&start) && hours.contains(&end);
                let found = if is_whole { stored.day.total(name) } else { stored.day.hours(name) };
                let has_messages = kept_from.is_none_or(|kept| kept <= end);
                if found.is_none() && stored.day.has_others && has_messages {
                    *lacking = lacking.or(Some(start));
                }
                let found = found.unwrap_or_default();
                buckets.extend(if chart.grid.has_areas() {
                    found.with_areas(start, &hours)
                } else {
                    found.buckets(start, &hours, |at| chart.grid.start(at))
                });
            }
        };
        let ((buckets, lacking), rolled) =
            rollups::fold(self.storage, self.shard, self.device, &hours, add)?;
        let mut given_up = self.given_up(&hours)?;
        if !given_up.is_empty() {
            let losses = self.losses()?;
            given_up.retain(|times| losses.in_messages(times).is_none());
        }
        let lacking = given_up.iter().map(|times| times.start).chain(lacking).min();
        // From the first day that was given up or had no room for the name, the messages know more.
        if lacking.is_some() && until.is_none() {
            return self.rolled(view, chart, name, kept_from, lacking);
        }
        Ok(Some((buckets, Progress { rolled: Some(rolled), ..progress })))
    }

    /// Adds the readings of a run, and returns what that has cost.
    fn add(
        &self,
        (buckets, omitted): (&mut Buckets, &mut Omissions),
        chart: &Chart<'_>,
        name: &str,
        (run, has_columns): (&Run, bool),
        opened: Opened<'_>,
    ) -> Result<u64, Error> {
        if let Opened::Rows(segment, rows) = &opened
            && segment.has_all(Sources::of(run.source()))
            && has_columns
        {
            let mut numbers = segment.numbers()?;
            match numbers.column(name) {
                Found::Absent => return Ok(SEGMENT_COST),
                Found::InBodies => {}
                Found::Column(column) => {
                    let values =
                        numbers.times(rows)?.into_iter().zip(numbers.values(column, rows)?);
                    let values = values.filter(|(time, _)| chart.times.contains(time));
                    let mut values: Vec<_> =
                        values.filter_map(|(time, value)| Some((time, value?))).collect();
                    values.sort_by_key(|(time, _)| *time);
                    for values in values
                        .chunk_by(|one, next| chart.grid.start(one.0) == chart.grid.start(next.0))
                    {
                        let ((first_at, first), (last_at, last)) =
                            (values[0], values[values.len() - 1]);
                        let points = values.iter().map(|(at, number)| (*at, *number));
                        let mut bucket = Bucket {
                            area: chart.grid.has_areas().then(|| Area::under(points)),
                            count: values.len() as u64,
                            first: Some(column.kind.value(first)),
                            last: Some(column.kind.value(last)),
                            times: Some((first_at, last_at)),
                            ..Bucket::empty(chart.grid.start(first_at))
                        };
                        for (_, number) in values {
                            bucket.numbers.add(*number);
                        }
                        buckets.merge(bucket);
                    }
                    return Ok(SEGMENT_COST + rows.len() as u64);
                }
            }
        }
        let messages = opened.messages()?;
        self.for_omitted(&messages, |_, sample, lacking, cause| {
            if lacking == name && chart.times.contains(&sample.time) {
                omitted.add_sample(sample, name, cause);
            }
        });
        self.for_samples(&messages, |_, sample| {
            if let Some(value) = readings::find(&sample.values, chart.path)
                && chart.times.contains(&sample.time)
            {
                buckets.add(chart.grid, sample.time, value);
            }
        });
        // A run that is not sealed costs its whole chunk.
        Ok(run.record.bytes + SEGMENT_COST / 2)
    }

    /// Until when the chart lacks deleted samples that its rollups do not make up for.
    fn lost_until(
        &self,
        view: &View,
        chart: &Chart<'_>,
        progress: Progress,
    ) -> Result<Option<LogTime>, Error> {
        let losses = self.losses()?;
        let passes = chart.passes(progress).into_iter().filter(|(times, ..)| !times.is_empty());
        let ends = passes
            .filter_map(|(times, _, from)| losses.since(TruncationCount::default(), from, &times));
        let end = ends.chain(losses.in_rollups(&chart.times).into_iter().map(|it| it.end)).max();
        Ok(end.map(|end| end.min(view.stream.at)))
    }

    /// From when on the device's messages are kept, if retention has removed some and the period begins before that.
    fn kept_from(&self, view: &View, times: &Range<LogTime>) -> Result<Option<LogTime>, Error> {
        let Self { storage, shard, device, .. } = *self;
        let stream = &view.stream;
        if stream.truncations.get() == 0 {
            return Ok(None);
        }
        let sealed = |offsets, order| {
            Walk::new(storage, shard, stream, device, Sources::TELEMETRY, offsets, order)?
                .next(|_| true)
        };
        let oldest_at = |from: Offset| {
            if let Some((_, runs)) = sealed(from..stream.next, Order::Ascending)? {
                return Ok::<_, Error>(LogTime::new(runs[0].first_at_ms));
            }
            let since = stream::earliest_stamp(storage, shard, stream, view.sealed.until)?;
            let mut listing =
                Listing::new(storage, shard, stream, device, RunClass::Telemetry, since..EVER.end);
            Ok(listing.next_page(1)?.pop().map_or(stream.at, |run| Run::of(run).at))
        };
        // Retention may have removed the messages of this device alone. Then a rollup is older than all that are left.
        let day = rollups::some(storage, shard, device, times, Order::Ascending, 1)?.pop();
        let until = day.filter(|stored| self.has(stored.generation)).map(|stored| stored.day.until);
        let lost_until = until.filter(|until| *until <= view.sealed.until).filter(|until| {
            let newest = sealed(stream.first..*until, Order::Descending);
            newest.is_ok_and(|found| {
                found.is_none_or(|(_, runs)| runs[0].first_offset >= until.get())
            })
        });
        let has_imports = || {
            self.runs(view, Source::Imports, times.clone(), stream.first)?
                .next_opened()
                .map(|run| run.is_some())
        };
        let kept_from = if let Some(until) = lost_until
            && !has_imports()?
        {
            oldest_at(until)?
        } else if stream.first > Offset::default() {
            stream::chunk_before(storage, shard, stream.first.next())?
                .map_or(stream.at, |chunk| LogTime::new(chunk.at_ms))
        } else {
            return Ok(None);
        };
        Ok((kept_from > times.start).then_some(kept_from))
    }
}
