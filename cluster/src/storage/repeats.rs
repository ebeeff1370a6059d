//! Searches the last messages of a device for the samples that it may be sending again.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use drover_core::ids::{CutCount, DeviceId, LogTime, Offset, ShardId};
use drover_core::message::{Source, Sources};
use drover_core::readings::clock::AHEAD_MS_MAX;
use drover_core::readings::import::Times;
use drover_core::readings::repeats::{self, Fingerprint, SentSamples};
use drover_core::readings::rollup::HOUR_MS;
use drover_core::shard_operations::MarkIncomplete;
use minicbor::{Decode, Encode};

use super::duplicates::at_times;
use super::readings::{EVER, Subject, parsing_turn};
use super::segments::history::IfMissing;
use super::stream::{self, PageLimit};
use super::{Error, Storage, at_length, losses, manifest, state};
use crate::wire::history::HistoryFile;
use crate::wire::message::Content;
use crate::wire::publication;

/// More than clients keep in flight.
const MESSAGES_MAX: usize = 256;
const BYTES_MAX: usize = 1024 * 1024;

/// One for each sample of a message, including its repeats.
pub(crate) fn fingerprints(content: &Content, received: LogTime) -> Vec<Option<Fingerprint>> {
    let topic = publication::topic(content).unwrap_or_default();
    let samples = content.samples_as_sent(received, Source::Telemetry);
    samples.iter().map(|sample| Fingerprint::of(sample, topic)).collect()
}

/// The result of a search.
#[derive(Debug, Default, Encode, Decode)]
pub(crate) struct Sent {
    #[n(0)]
    pub(crate) samples: SentSamples,
    /// No sample of the device's last messages is later.
    #[n(1)]
    pub(crate) newest: LogTime,
    /// Whether some of those messages are lost or deleted, and may have had samples of the period.
    #[n(2)]
    pub(crate) lacks_messages: bool,
    /// The times at which rollups have all unknown readings.
    #[n(3)]
    pub(crate) rolled: BTreeSet<LogTime>,
    /// It must be committed before the unknown readings, because rollups may have some of them at other times.
    #[n(4)]
    pub(crate) mark: Option<MarkIncomplete>,
}

#[derive(Default)]
struct Search {
    /// The samples from the period. The newest message comes first.
    messages: Vec<Vec<Option<Fingerprint>>>,
    newest: LogTime,
    is_done: bool,
    /// Earlier messages do not matter.
    from: Offset,
    /// The files that it has skipped.
    lost: Vec<HistoryFile>,
}

/// The samples from a period in a device's last messages. If some of these are missing, it looks for the `unknown` readings in rollups.
///
/// # Errors
///
/// [`Error::Missing`] if a lost file may have an unknown reading. That file can return, and the reading would then be there twice.
pub(crate) fn sent_samples(
    storage: &dyn Storage,
    shard: ShardId,
    device: &DeviceId,
    times: &RangeInclusive<LogTime>,
    unknown: Option<&Times>,
) -> Result<Sent, Error> {
    // A device that wakes up after a long sleep needs neither its record nor a file.
    let bound =
        stream::newest_at(storage, shard, device)?.unwrap_or_default().plus_ms(AHEAD_MS_MAX);
    if bound < *times.start() {
        return Ok(Sent { newest: bound, ..Sent::default() });
    }
    let subject = Subject::new(storage, shard, device)?;
    let (mut sent, search) = (Sent::default(), subject.search_sent(times)?);
    for samples in search.messages.iter().rev() {
        sent.samples.add(samples);
    }
    let later = *times.start()..EVER.end;
    let deleted = subject.losses()?.since(CutCount::default(), search.from, &later);
    let missing_until =
        search.lost.iter().map(|file| file.times.1.plus_ms(AHEAD_MS_MAX)).chain(deleted).max();
    sent.newest = search.newest.max(missing_until.unwrap_or_default().min(bound));
    sent.lacks_messages = missing_until.is_some();
    if let Some(unknown) = unknown {
        at_length(|| subject.search_rollups(&search, unknown, &mut sent))?;
    }
    Ok(sent)
}

impl Subject<'_> {
    fn search_sent(&self, times: &RangeInclusive<LogTime>) -> Result<Search, Error> {
        for count in [1, 16] {
            let search = self.search_last(count, times)?;
            if search.is_done {
                return Ok(search);
            }
        }
        at_length(|| self.search_last(MESSAGES_MAX, times))
    }

    fn search_rollups(
        &self,
        search: &Search,
        unknown: &Times,
        sent: &mut Sent,
    ) -> Result<(), Error> {
        let version = state::stream(self.storage, self.shard)?.history_version();
        for file in &search.lost {
            let chunks = manifest::chunks(self.storage, self.shard, &file.name.offsets())?;
            let may_have = |time: LogTime| {
                let mut bounds = chunks.iter().flat_map(losses::sealed_bounds);
                bounds.any(|it| (it.earliest_ms..=it.latest_ms).contains(&time.get()))
            };
            let rolled = self.compare_with_rollups(&at_times(unknown, may_have), file.name.end)?;
            let (known, doubtful) = rolled.times(unknown);
            if rolled.is_partial || !doubtful.is_empty() {
                return Err(Error::Missing(Box::new(file.clone())));
            }
            sent.rolled.extend(known);
        }
        let (known, doubtful) = self.compare_with_deleted(unknown, search.from)?.times(unknown);
        sent.rolled.extend(known);
        let losses = self.losses()?;
        let unmarked =
            doubtful.iter().filter(|at| losses.in_rollups(&(**at..at.plus_ms(1))).is_none());
        let mut hours: Vec<_> = unmarked.map(|at| at.minus_ms(at.get() % HOUR_MS)).collect();
        hours.dedup();
        sent.mark = self.generation.filter(|_| !hours.is_empty()).map(|generation| {
            MarkIncomplete { version, device: self.device.clone(), generation, hours }
        });
        Ok(())
    }

    /// After a failure, the leader fetches the file and repeats the search.
    fn if_missing(&self, file: &HistoryFile, start: LogTime) -> IfMissing {
        if file.times.1.plus_ms(AHEAD_MS_MAX) < start {
            IfMissing::Stop
        } else if self.storage.files().is_lost(&file.name) {
            // Only a person can end a loss, and a refusal holds up the device until then. Rollups can usually decide.
            IfMissing::Skip
        } else {
            IfMissing::Fail
        }
    }

    fn search_last(&self, count: usize, times: &RangeInclusive<LogTime>) -> Result<Search, Error> {
        let limit = PageLimit { messages: count, bytes: BYTES_MAX, sources: Sources::TELEMETRY };
        let (start, lost) = (*times.start(), RefCell::new(Vec::new()));
        let if_missing = |file: &HistoryFile| {
            let choice = self.if_missing(file, start);
            lost.borrow_mut().extend(matches!(choice, IfMissing::Skip).then(|| file.clone()));
            choice
        };
        let page = stream::newest_with(self.storage, self.shard, self.device, limit, if_missing)?;
        let mut search = Search { is_done: page.len() < count, ..Search::default() };
        if !search.is_done || page.iter().map(|it| it.message.0.len()).sum::<usize>() >= BYTES_MAX {
            search.from = page.last().map(|it| it.offset).unwrap_or_default();
        }
        for stored in page.into_iter().filter(|stored| self.has(stored.generation)) {
            // Only the longest search has a thread of its own.
            let _turn = if count == MESSAGES_MAX { parsing_turn(&stored) } else { None };
            let Ok(content) = Content::decode(stored.message) else { continue };
            let mut samples = fingerprints(&content, stored.at);
            let newest = samples.iter().flatten().map(|sample| sample.time).max();
            search.newest = search.newest.max(newest.unwrap_or_default());
            // Neither the hub's clock nor the device's had reached the period. Repeats say nothing about the latter.
            let is_before = newest.is_some_and(|newest| newest.max(stored.at) < start)
                && content.system_property(repeats::PROPERTY).is_none();
            if is_before || stored.at.plus_ms(AHEAD_MS_MAX) < start {
                (search.is_done, search.from) = (true, stored.offset);
                break;
            }
            samples.retain(|sample| sample.is_some_and(|sample| times.contains(&sample.time)));
            search.messages.push(samples);
        }
        search.lost = lost.into_inner();
        search.lost.retain(|file| file.name.end > search.from);
        Ok(search)
    }
}
