//! Searches the last messages of a device for the samples that it may be sending again.

use std::ops::RangeInclusive;

use drover_core::ids::{DeviceId, LogTime, ShardId};
use drover_core::message::{Source, Sources};
use drover_core::readings::clock::AHEAD_MS_MAX;
use drover_core::readings::repeats::{self, Fingerprint, SentSamples};

use super::readings::{Subject, parsing_turn};
use super::segments::history::IfMissing;
use super::stream::{self, PageLimit};
use super::{Error, Storage, at_length};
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

#[derive(Default)]
struct Search {
    /// The samples from the period. The newest message comes first.
    messages: Vec<Vec<Option<Fingerprint>>>,
    newest: LogTime,
    is_done: bool,
}

/// The samples from a period in a device's last messages, and the newest time of any sample there.
pub(crate) fn sent_samples(
    storage: &dyn Storage,
    shard: ShardId,
    device: &DeviceId,
    times: &RangeInclusive<LogTime>,
) -> Result<(SentSamples, LogTime), Error> {
    // A device that wakes up after a long sleep needs neither its record nor a file.
    let bound =
        stream::newest_at(storage, shard, device)?.unwrap_or_default().plus_ms(AHEAD_MS_MAX);
    if bound < *times.start() {
        return Ok((SentSamples::default(), bound));
    }
    Subject::new(storage, shard, device)?.search_sent(times)
}

impl Subject<'_> {
    fn search_sent(
        &self,
        times: &RangeInclusive<LogTime>,
    ) -> Result<(SentSamples, LogTime), Error> {
        let (mut sent, mut search) = (SentSamples::default(), Search::default());
        for count in [1, 16, MESSAGES_MAX] {
            let run = || self.search_last(count, times);
            search = if count == MESSAGES_MAX { at_length(run)? } else { run()? };
            if search.is_done {
                break;
            }
        }
        for samples in search.messages.iter().rev() {
            sent.add(samples);
        }
        Ok((sent, search.newest))
    }

    /// After a failure, the leader fetches the file and repeats the search.
    fn if_missing(&self, file: &HistoryFile, start: LogTime) -> IfMissing {
        if file.times.1.plus_ms(AHEAD_MS_MAX) < start {
            IfMissing::Stop
        } else if self.storage.files().is_lost(&file.name) {
            // Only a person can end a loss. A refused message would hold up all later ones of its device until then.
            IfMissing::Skip
        } else {
            IfMissing::Fail
        }
    }

    fn search_last(&self, count: usize, times: &RangeInclusive<LogTime>) -> Result<Search, Error> {
        let limit = PageLimit { messages: count, bytes: BYTES_MAX, sources: Sources::TELEMETRY };
        let start = *times.start();
        let if_missing = |file: &HistoryFile| self.if_missing(file, start);
        let page = stream::newest_with(self.storage, self.shard, self.device, limit, if_missing)?;
        let mut search = Search { is_done: page.len() < count, ..Search::default() };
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
                search.is_done = true;
                break;
            }
            samples.retain(|sample| sample.is_some_and(|sample| times.contains(&sample.time)));
            search.messages.push(samples);
        }
        Ok(search)
    }
}
