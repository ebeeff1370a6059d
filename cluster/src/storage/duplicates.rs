//! Finds the readings of an import that a device already has, from telemetry or from earlier imports.
//!
//! Only messages with a sample at one of the import's times are parsed, so a first import costs almost nothing here.
//! Where messages cannot be read any more, rollups show which readings are certainly new. Telemetry asks them too.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{ControlFlow, Range};

use drover_core::document::Value;
use drover_core::ids::{LogTime, Offset};
use drover_core::message::{Source, StoredMessage};
use drover_core::readings::import::{Times, fingerprint, name_hash};
use drover_core::readings::repeats::Sought;
use drover_core::readings::repeats::marks::Imported;
use drover_core::readings::rollup::DAY_MS;
use drover_core::readings::visit;
use minicbor::{Decode, Encode};

use super::measured::Opened;
use super::readings::{SOURCES, Subject};
use super::segments::Segment;
use super::stream::between_cuts;
use super::{Error, rollups};

/// Rows that are closer than this are read together: they are probably in the same pages.
const GAP_MIN: usize = 256;

/// What rollups show of some readings. An hour has the times of its first and last reading, so one outside of them is new.
#[derive(Debug, Default, Encode, Decode)]
pub(crate) struct Rolled {
    /// The stored values at those times that are the last of their hour.
    #[n(0)]
    pub(crate) last: Times,
    /// The other readings between the first and the last. Nothing shows whether the hour counts them.
    #[n(1)]
    pub(crate) doubtful: Times,
    /// Whether rollups may lack a name or a day of the readings.
    #[n(2)]
    pub(super) is_partial: bool,
}

/// From the first through the last of these readings.
fn period_of(readings: &Times) -> Option<Range<LogTime>> {
    let times = readings.values().flatten().map(|(time, _)| *time);
    Some(times.clone().min()?..times.max()?.plus_ms(1))
}

pub(super) fn at_times(readings: &Times, is_wanted: impl Fn(LogTime) -> bool) -> Times {
    let of_name = |(name, all): (&u64, &Vec<(LogTime, u64)>)| {
        let wanted: Vec<_> = all.iter().copied().filter(|(time, _)| is_wanted(*time)).collect();
        (!wanted.is_empty()).then_some((*name, wanted))
    };
    readings.iter().filter_map(of_name).collect()
}

impl Subject<'_> {
    /// Compares readings with the rollups of deleted messages. Call it after reading messages.
    pub(crate) fn compare_with_deleted(&self, wanted: &Times) -> Result<Rolled, Error> {
        let losses = self.losses()?;
        let is_deleted = |time: LogTime| losses.in_messages(&(time..time.plus_ms(1))).is_some();
        self.compare_with_rollups(&at_times(wanted, is_deleted), losses.end())
    }

    /// Compares readings with the rollups of the messages before an offset.
    pub(super) fn compare_with_rollups(
        &self,
        wanted: &Times,
        before: Offset,
    ) -> Result<Rolled, Error> {
        let Some(period) = period_of(wanted) else { return Ok(Rolled::default()) };
        between_cuts(self.storage, self.shard, |_| {
            let mut rolled = Rolled::default();
            let horizon = rollups::horizon(self.storage, self.shard, self.device)?
                .max(rollups::expired_before(self.storage, self.shard)?);
            let kept = period.start.max(horizon)..period.end;
            rollups::visit_before(*self, before, &kept, |stored| {
                if self.has(stored.generation) {
                    rolled.add(wanted, &stored);
                }
            })?;
            rolled.is_partial |= period.start < horizon || !self.given_up(&period)?.is_empty();
            Ok(rolled)
        })
    }
}

impl Rolled {
    /// For whole samples: the times at which the rollups have all wanted readings, and the others at which they may have some.
    pub(super) fn times(&self, wanted: &Times) -> (BTreeSet<LogTime>, BTreeSet<LogTime>) {
        let times = |all: &Times| all.values().flatten().map(|(time, _)| *time).collect();
        let (last, mut doubtful): (BTreeSet<_>, BTreeSet<_>) =
            (times(&self.last), times(&self.doubtful));
        for (name, readings) in wanted {
            let stored: BTreeSet<_> = self.last.get(name).into_iter().flatten().collect();
            let others = readings.iter().filter(|it| last.contains(&it.0) && !stored.contains(it));
            doubtful.extend(others.map(|(time, _)| *time));
        }
        (&last - &doubtful, doubtful)
    }

    fn add(&mut self, wanted: &Times, rollups::Stored { midnight, day, .. }: &rollups::Stored) {
        self.is_partial |= day.has_others;
        for name in day.names() {
            let Some((hash, readings)) = wanted.get_key_value(&name_hash(name)) else { continue };
            let hours = day.hours(name).unwrap_or_default();
            for hour in hours.buckets(*midnight, &(*midnight..midnight.plus_ms(DAY_MS)), |at| at) {
                let Some(((first, last), value)) = hour.times.zip(hour.last) else { continue };
                let rest = &readings[readings.partition_point(|(time, _)| *time < first)..];
                let mut within = &rest[..rest.partition_point(|(time, _)| *time <= last)];
                // One value cannot tell of several at its time, nor of the names that had no room.
                if let Some(((time, _), earlier)) = within.split_last()
                    && *time == last
                    && earlier.last().is_none_or(|(time, _)| *time < last)
                    && !day.has_others
                {
                    self.last.entry(*hash).or_default().push((last, fingerprint(&value)));
                    within = earlier;
                }
                if !within.is_empty() {
                    self.doubtful.entry(*hash).or_default().extend(within);
                }
            }
        }
    }
}

/// The stored values at the names and times of `wanted`. Of several at one time, the wanted one is returned.
pub(crate) fn find(subject: Subject<'_>, wanted: &Times) -> Result<Times, Error> {
    type Found = BTreeMap<u64, BTreeMap<LogTime, u64>>;
    let times = wanted.values().flatten().map(|(time, _)| *time).collect();
    let found = collect(subject, &SOURCES, times, |found: &mut Found, time, name, value| {
        let name = name_hash(name);
        if let Some(times) = wanted.get(&name)
            && let Ok(place) = times.binary_search_by_key(&time, |it| it.0)
        {
            let value = fingerprint(value);
            let kept = found.entry(name).or_default().entry(time).or_insert(value);
            if value == times[place].1 {
                *kept = value;
            }
        }
    })?;
    Ok(found.into_iter().map(|(name, times)| (name, Vec::from_iter(times))).collect())
}

/// The imported values at some times, each with hashes of names.
pub(super) fn find_imported(subject: Subject<'_>, wanted: &Sought) -> Result<Imported, Error> {
    let times = wanted.keys().copied().collect();
    collect(subject, &[Source::Imports], times, |found: &mut Imported, time, name, value| {
        let name = name_hash(name);
        if wanted.get(&time).is_some_and(|names| names.contains(&name)) {
            found.insert((time, name), fingerprint(value));
        }
    })
}

/// Calls `add` with at least the readings at these times.
fn collect<T: Default>(
    subject: Subject<'_>,
    sources: &[Source],
    mut times: Vec<LogTime>,
    add: impl Fn(&mut T, LogTime, &str, &Value),
) -> Result<T, Error> {
    times.sort();
    times.dedup();
    let Some((first, last)) = times.first().zip(times.last()) else { return Ok(T::default()) };
    between_cuts(subject.storage, subject.shard, |view| {
        let mut found = T::default();
        let mut search = |messages: Vec<StoredMessage>| {
            subject.for_samples(&messages, |_, sample| {
                visit(&sample.values, &mut |name, value| {
                    add(&mut found, sample.time, name, value);
                    ControlFlow::Continue(())
                });
            });
        };
        for source in sources {
            let period = *first..last.plus_ms(1);
            let mut runs = subject.runs(view, *source, period, Offset::default())?;
            while let Some((run, opened)) = runs.next_opened()? {
                let bounds = run.measured();
                let next = times.get(times.partition_point(|time| time.get() < bounds.earliest_ms));
                match opened {
                    _ if next.is_none_or(|time| time.get() > bounds.latest_ms) => {}
                    Opened::Rows(segment, rows) => {
                        for rows in rows_at(&segment, &rows, &times)? {
                            search(segment.rows(rows)?);
                        }
                    }
                    Opened::Messages(messages) => search(messages),
                }
            }
        }
        Ok(found)
    })
}

/// The rows of the messages that have a sample at one of these times.
pub(super) fn rows_at(
    segment: &Segment<'_>,
    rows: &Range<usize>,
    times: &[LogTime],
) -> Result<Vec<Range<usize>>, Error> {
    let mut numbers = segment.numbers()?;
    let mut hits = numbers.times(rows)?.into_iter().enumerate().collect::<Vec<_>>();
    hits.retain(|(_, time)| times.binary_search(time).is_ok());
    if hits.is_empty() {
        return Ok(Vec::new());
    }
    let (offsets, mut ranges) = (numbers.offsets(rows)?, Vec::<Range<usize>>::new());
    for (hit, _) in hits {
        let start = rows.start + offsets.partition_point(|offset| *offset < offsets[hit]);
        match ranges.last_mut().filter(|last| start < last.end + GAP_MIN) {
            Some(last) => last.end = start + 1,
            None => ranges.push(start..start + 1),
        }
    }
    Ok(ranges)
}
