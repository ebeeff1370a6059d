//! Finds the readings of an import that a device already has, from telemetry or from earlier imports.
//!
//! Only messages with a sample at one of the import's times are parsed, so a first import costs almost nothing here.

use std::collections::BTreeMap;
use std::ops::{ControlFlow, Range};

use drover_core::device::Device;
use drover_core::ids::{LogTime, Offset, ShardId};
use drover_core::message::StoredMessage;
use drover_core::past_start::PastStart;
use drover_core::readings::import::{Times, fingerprint};
use drover_core::readings::visit;

use super::measured::Opened;
use super::readings::{SOURCES, Subject};
use super::segments::Segment;
use super::stream::between_cuts;
use super::{Error, Storage};

/// Rows that are closer than this are read together: they are probably in the same pages.
const GAP_MIN: usize = 256;

/// The stored values at the names and times of `wanted`. Of several at one time, the wanted one is returned.
pub fn find(
    storage: &dyn Storage,
    shard: ShardId,
    device: &Device,
    wanted: &Times,
) -> Result<Times, Error> {
    let mut times: Vec<_> = wanted.values().flatten().map(|(time, _)| *time).collect();
    times.sort();
    times.dedup();
    let Some((first, last)) = times.first().zip(times.last()) else { return Ok(Times::new()) };
    let (generation, start) = (Some(device.generation), PastStart::default());
    between_cuts(storage, shard, |view| {
        let subject = Subject { storage, shard, device: &device.id, generation, start };
        let mut found: BTreeMap<&String, BTreeMap<LogTime, u64>> = BTreeMap::new();
        let mut search = |messages: Vec<StoredMessage>| {
            subject.for_samples(&messages, |_, sample| {
                visit(&sample.values, &mut |name, value| {
                    if let Some((name, times)) = wanted.get_key_value(name)
                        && let Ok(place) = times.binary_search_by_key(&sample.time, |it| it.0)
                    {
                        let value = fingerprint(value);
                        let kept =
                            found.entry(name).or_default().entry(sample.time).or_insert(value);
                        if value == times[place].1 {
                            *kept = value;
                        }
                    }
                    ControlFlow::Continue(())
                });
            });
        };
        for source in SOURCES {
            let period = *first..last.plus_ms(1);
            let mut runs = subject.runs(view, source, period, Offset::default())?;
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
        Ok(found.into_iter().map(|(name, times)| (name.clone(), Vec::from_iter(times))).collect())
    })
}

/// The rows of the messages that have a sample at one of these times.
fn rows_at(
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
