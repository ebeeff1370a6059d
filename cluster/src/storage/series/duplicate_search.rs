//! Searches the messages of a device for the samples that it may be sending again (`docs/decisions/0086`).
//!
//! The index of runs and the columns of segments have the times of samples. So only messages with a sought time are parsed, newest first.

use std::cmp::Reverse;
use std::ops::RangeInclusive;

use drover_core::change::Message;
use drover_core::ids::{DeviceId, LogTime, Offset, ShardId};
use drover_core::message::{Source, Sources, StoredMessage};
use drover_core::readings::clock::AHEAD_MS_MAX;
use drover_core::readings::duplicates::{Comparison, Fingerprint};
use drover_core::readings::rollup::DAY_MS;
use drover_core::stream::Stream;
use drover_proto::record;

use super::duplicates::rows_at;
use super::extents;
use super::readings::{EVER, Subject};
use super::runs::{self, Listing};
use super::segments::Segment;
use super::segments::history::backwards;
use super::segments::index::{self, Walk};
use super::stream::{between_truncations, run_messages};
use crate::storage::keys::RunClass;
use crate::storage::{Error, Order, Storage};
use crate::wire::message::Content;
use crate::wire::publication;
use crate::wire::times::own_times;

/// Messages that arrived earlier than this are not searched.
const AGE_MS_MAX: u64 = 7 * DAY_MS;

/// How many runs a search may list, how many bytes it may parse, and how many segments it may open.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Limits {
    runs: usize,
    pub(crate) bytes: u64,
    segments: usize,
}

impl Limits {
    /// Such a search needs no thread of its own.
    pub(crate) const QUICK: Self = Self { runs: 512, bytes: 16 << 10, segments: 0 };
    pub(crate) const FULL: Self = Self { runs: usize::MAX, bytes: 4 << 20, segments: 64 };
}

/// One for each digit of a message's marks. Tags include their results, because another grouping gives some of those again.
pub(crate) fn fingerprints(message: &Message, received: LogTime) -> Vec<Option<Fingerprint>> {
    let content = Content::decode(message.clone()).unwrap_or_default();
    let topic = publication::topic(&content).unwrap_or_default();
    let sent = content.samples_as_sent(received, Source::Telemetry);
    let full = sent.iter().any(|it| it.tags.is_some()).then(|| content.with_results(sent.clone()));
    let both = sent.iter().zip(full.as_ref().unwrap_or(&sent));
    let compared = both.map(|(sent, full)| if sent.tags.is_some() { full } else { sent });
    compared.flat_map(|it| Fingerprint::of(it, topic)).collect()
}

/// The result of a search.
#[derive(Debug)]
pub(crate) struct Found {
    pub(crate) comparison: Comparison,
    /// No stored sample of the device is later, unless it lies beyond the limit of bytes.
    pub(crate) newest: LogTime,
    /// A sought sample may be beyond a limit, or in a file that this node lacks.
    pub(crate) has_given_up: bool,
}

/// Adds the stored samples that a comparison seeks. It fetches no file.
pub(crate) fn search(
    storage: &dyn Storage,
    shard: ShardId,
    device: &DeviceId,
    comparison: &Comparison,
    now: LogTime,
    limits: Limits,
) -> Result<Found, Error> {
    let subject = Subject::new(storage, shard, device)?;
    let start = comparison.start().unwrap_or(now);
    between_truncations(storage, shard, |view| {
        let mut search = Search {
            subject: subject.clone(),
            stream: &view.stream,
            since: start.minus_ms(AHEAD_MS_MAX).max(now.minus_ms(AGE_MS_MAX)),
            left: limits,
            is_over: false,
            comparison: comparison.clone(),
            // That covers the messages from before `since`.
            newest: start.minus_ms(1),
        };
        let extent = extents::get(storage, shard, device, Source::Telemetry)?;
        search.unsealed(extent.as_ref().is_some_and(|it| it.last_at >= search.since))?;
        let sealed = extent.and_then(|it| it.newest).unwrap_or_default();
        let newest = search.newest.max(sealed);
        let has_all_files = !search.wants(&(EVER.start..=sealed)) || search.sealed()?;
        let Search { comparison, is_over, .. } = search;
        let has_given_up = (is_over || !has_all_files) && comparison.start().is_some();
        Ok(Found { comparison, newest, has_given_up })
    })
}

struct Search<'a> {
    subject: Subject<'a>,
    stream: &'a Stream,
    /// Messages with an earlier stamp do not matter.
    since: LogTime,
    left: Limits,
    /// It has reached a limit.
    is_over: bool,
    comparison: Comparison,
    /// An upper bound for the samples that it has passed.
    newest: LogTime,
}

fn period(bounds: record::Measured) -> RangeInclusive<LogTime> {
    LogTime::new(bounds.earliest_ms)..=LogTime::new(bounds.latest_ms)
}

impl Search<'_> {
    fn wants(&self, times: &RangeInclusive<LogTime>) -> bool {
        !self.is_over && self.comparison.sought(times).next().is_some()
    }

    /// Sought messages beyond a limit do not count for the newest time. Their wide bounds would make each later message search.
    fn skip(&mut self, times: &RangeInclusive<LogTime>) {
        if !self.is_over || self.comparison.sought(times).next().is_none() {
            self.newest = self.newest.max(*times.end());
        }
    }

    fn unsealed(&mut self, is_partly_sealed: bool) -> Result<(), Error> {
        let (&Subject { storage, shard, device, .. }, stream) = (&self.subject, self.stream);
        let (stamps, first) = (self.since..EVER.end, stream.first.max(stream.sealed.until));
        let mut listing = Listing::new(storage, shard, stream, device, RunClass::Telemetry, stamps);
        if is_partly_sealed {
            // Sealing has deleted the older runs, and the store would step over each deletion.
            listing = listing.since(stream.sealed.until)?;
        }
        let mut listed = listing.newest(self.left.runs)?;
        listed.sort_by_key(|run| Reverse(run.first));
        for run in &listed {
            let Some(own) = runs::own(run) else { continue };
            if self.wants(&own) {
                self.read(run_messages(storage, shard, device, *run, first, Sources::TELEMETRY)?);
            } else {
                self.skip(&own);
            }
        }
        if listed.len() == self.left.runs {
            (self.is_over, self.newest) = (true, EVER.end);
        }
        Ok(())
    }

    /// Returns whether this node has all files that it needed.
    fn sealed(&mut self) -> Result<bool, Error> {
        let (&Subject { storage, shard, device, .. }, stream) = (&self.subject, self.stream);
        let (all, sources) = (Offset::default()..stream.next, Sources::TELEMETRY);
        let mut walk = Walk::new(storage, shard, stream, device, sources, all, Order::Descending)?;
        let mut has_all_files = true;
        while let Some(segment) = walk.next_segment()? {
            let is_old = segment.last_at() < self.since;
            // After a regression of the log's time, an earlier segment may have later stamps.
            if !self.wants(&(EVER.start..=EVER.end)) || is_old && stream.regressions.is_empty() {
                break;
            }
            // These bounds cover all devices. Only the index of the file has those of this one.
            if !is_old && segment.bounds().any(|bounds| self.wants(&period(bounds))) {
                match self.segment(&walk, &segment) {
                    Err(Error::Missing(_)) => has_all_files = false,
                    read => read?,
                }
            }
        }
        Ok(has_all_files)
    }

    fn segment(&mut self, walk: &Walk<'_>, segment: &Segment<'_>) -> Result<(), Error> {
        let Some(left) = self.left.segments.checked_sub(1) else {
            self.is_over = true;
            return Ok(());
        };
        self.left.segments = left;
        let Some(run) = walk.runs(segment)?.pop() else { return Ok(()) };
        let Some(bounds) = run.measured.map(period).filter(|it| self.wants(it)) else {
            return Ok(());
        };
        let times: Vec<_> = self.comparison.sought(&bounds).collect();
        let hits = rows_at(segment, &index::rows(&run), &times)?;
        for rows in hits.into_iter().rev().flat_map(backwards) {
            if self.wants(&bounds) {
                self.read(segment.rows(rows)?);
            }
        }
        Ok(())
    }

    fn read(&mut self, messages: Vec<StoredMessage>) {
        for stored in messages.into_iter().rev() {
            let Some(own) = own_times(&stored.message.0, stored.at) else {
                continue;
            };
            let is_wanted = self.subject.has(stored.generation) && self.wants(&own);
            self.is_over |= is_wanted && stored.message.bytes() > self.left.bytes;
            if !is_wanted || self.is_over {
                self.skip(&own);
                continue;
            }
            self.left.bytes -= stored.message.bytes();
            let samples = fingerprints(&stored.message, stored.at);
            // The bounds of a local time are wide, so the parsed time decides.
            self.newest = samples.iter().flatten().map(|it| it.time).fold(self.newest, Ord::max);
            self.comparison.add_earlier(&samples);
        }
    }
}
