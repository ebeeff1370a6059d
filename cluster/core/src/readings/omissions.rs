//! Omissions: where readings are missing because of a range or a correction, and why. Rollups keep them with their hours.

use std::collections::BTreeMap;
use std::ops::Range;

use minicbor::{Decode, Encode};

use super::clock::HOUR_MS;
use super::samples::{self, Sample};
use super::{Bucket, Grid, find};
use crate::document::Value;
use crate::ids::LogTime;
use crate::query::Path;

#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
pub struct Cause {
    /// For people, such as `t was above the maximum 25`.
    #[n(0)]
    pub reason: String,
    #[n(1)]
    pub is_correction: bool,
}

/// Is called with a sample, the name of a reading that it loses, and the cause.
pub type Observer<'a> = &'a mut dyn FnMut(&Sample, &str, &Cause);

/// By name, hour and cause: the time from the first missing reading to the last. Adding one twice changes nothing.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
#[cbor(transparent)]
pub struct Omissions(#[n(0)] BTreeMap<(String, LogTime, Cause), Range<LogTime>>);

impl Omissions {
    /// An estimate of the memory of one, without its texts.
    const BYTES: usize = 128;

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn bytes(&self) -> usize {
        self.0.keys().map(|(name, _, cause)| Self::BYTES + name.len() + cause.reason.len()).sum()
    }

    /// It is listed under the hour in which it begins.
    pub fn add(&mut self, name: &str, times: Range<LogTime>, cause: &Cause) {
        let hour = LogTime::new(times.start.get() / HOUR_MS * HOUR_MS);
        let known = self.0.entry((name.to_owned(), hour, cause.clone())).or_insert(times.clone());
        *known = known.start.min(times.start)..known.end.max(times.end);
    }

    pub fn add_sample(&mut self, sample: &Sample, name: &str, cause: &Cause) {
        self.add(name, sample.time..sample.time.plus_ms(1), cause);
    }

    pub fn merge(&mut self, other: Self) {
        for ((name, _, cause), times) in other.0 {
            self.add(&name, times, &cause);
        }
    }

    pub fn retain(&mut self, is_kept: impl Fn(&str, &Range<LogTime>, &Cause) -> bool) {
        self.0.retain(|(name, _, cause), times| is_kept(name, times, cause));
    }

    /// The reasons of each name and hour.
    pub fn by_hour(&self) -> BTreeMap<(&str, LogTime), Option<String>> {
        let mut all: BTreeMap<_, Option<String>> = BTreeMap::new();
        for (name, hour, cause) in self.0.keys() {
            cause.append_to(all.entry((name.as_str(), *hour)).or_default());
        }
        all
    }

    /// Gives their reasons to the buckets of a chart, which ascend.
    pub fn mark(&self, buckets: &mut [Bucket], grid: Grid) {
        for ((_, _, cause), times) in &self.0 {
            let first = buckets.partition_point(|it| it.start < grid.start(times.start));
            for bucket in buckets[first..].iter_mut().take_while(|it| it.start < times.end) {
                cause.append_to(&mut bucket.reason);
            }
        }
    }
}

impl Cause {
    fn append_to(&self, reasons: &mut Option<String>) {
        match reasons {
            Some(known) if format!("; {known}; ").contains(&format!("; {}; ", self.reason)) => {}
            Some(known) => known.extend(["; ", &self.reason]),
            None => *reasons = Some(self.reason.clone()),
        }
    }
}

/// Removes the readings of a name that have a cause, with the `results` of their samples, and the samples that have no others.
/// Returns whether there were any.
pub(super) fn remove(
    samples: &mut Vec<Sample>,
    (name, results): (&str, &[String]),
    cause_of: impl Fn(LogTime, &Value) -> Option<Cause>,
    observe: Observer<'_>,
) -> bool {
    let names = [name].into_iter().chain(results.iter().map(String::as_str));
    let paths: Option<Vec<_>> = names.map(|it| Some((it, Path::parse(it).ok()?))).collect();
    let Some(paths) = paths else { return false };
    let mut has_removed = false;
    for sample in &mut *samples {
        let value = find(&sample.values, &paths[0].1.segments);
        let Some(cause) = value.and_then(|value| cause_of(sample.time, value)) else { continue };
        for (name, path) in &paths {
            if find(&sample.values, &path.segments).is_some() {
                observe(sample, name, &cause);
                samples::remove(&mut sample.values, &path.segments);
            }
        }
        has_removed = true;
    }
    samples.retain(|it| !matches!(&it.values, Value::Object(members) if members.is_empty()));
    has_removed
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::readings::Buckets;

    #[test]
    fn a_bucket_has_each_reason_once_from_the_first_omission_of_its_hour_to_the_last() {
        let at = |minute: u64| LogTime::new(minute * 60_000);
        let mut all = Omissions::default();
        for (minute, reason) in [(45, "a"), (25, "a"), (50, "ab"), (110, "a")] {
            let cause = Cause { reason: reason.to_owned(), is_correction: false };
            all.add("t", at(minute)..at(minute).plus_ms(1), &cause);
        }
        for (minutes, expected) in [(20, "|a|a; ab|||a"), (120, "a; ab")] {
            let grid = Grid::new(minutes * 60_000).expect("not zero");
            let mut buckets = Buckets::default().with_gaps(grid, &(at(0)..at(120)));
            all.mark(&mut buckets, grid);
            let reasons = buckets.into_iter().map(|it| it.reason.unwrap_or_default());
            assert_eq!(reasons.collect::<Vec<_>>().join("|"), expected);
        }
    }
}
