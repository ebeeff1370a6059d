//! Searches the history of a device for the samples that it may be sending again.
//!
//! The index of runs and the columns of segments have the times of samples. So only messages with a sought time are parsed, newest first.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ops::{Range, RangeInclusive};

use drover_core::device::Device;
use drover_core::ids::{CutCount, DeviceId, LogTime, Offset, SessionEpoch, ShardId};
use drover_core::message::{Source, Sources, StoredMessage};
use drover_core::readings::clock::{AHEAD_MS_MAX, LATE_MS, own_times};
use drover_core::readings::import::Times;
use drover_core::readings::repeats::marks::Imported;
use drover_core::readings::repeats::{
    Collector, Fingerprint, Guard, PROPERTY, RESENT, SentSamples, Sought,
};
use drover_core::readings::rollup::HOUR_MS;
use drover_core::readings::samples::TimeSource;
use drover_core::shard_operations::MarkIncomplete;
use drover_core::stream::Stream;
use drover_proto::record::{self, HistoryRun};
use minicbor::{Decode, Encode};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::duplicates::{self, at_times, rows_at};
use super::keys::Shelf;
use super::readings::{EVER, Subject, parsing_turn};
use super::runs::{self, Listing};
use super::segments::Segment;
use super::segments::history::backwards;
use super::segments::index::{self, Walk};
use super::stream::{self, View, between_cuts};
use super::{Error, Order, Storage, at_length, losses, manifest, state};
use crate::wire::history::HistoryFile;
use crate::wire::message::{Content, before_results};
use crate::wire::publication;

/// A search with more steps gets a thread of its own. A step reads a page of the index, a run, a segment or a message.
const QUICK_STEPS: usize = 24;
const RUNS_AT_ONCE: usize = 1_024;
/// Only a clock that stands still gives one time to more than this. Its older messages are not searched.
const TIE_BYTES_MAX: u64 = 16 << 20;
/// What a short message counts for that limit.
const MESSAGE_BYTES_MIN: u64 = 1_024;
/// Once it needs no older samples, a search looks for the newest time in this many more segments. Then it takes an upper bound.
const SPARE_SEGMENTS: usize = 256;
/// A search that has listed or opened this many runs leaves a [shortcut](Shortcuts).
const SHORTCUT_LISTED_MIN: usize = 64;
const SHORTCUT_OPENED_MIN: usize = 4;
/// A shortcut still serves a sample that is this much older than those of its search.
const SHORTCUT_SLACK_MS: u64 = 2_000;
const SHORTCUTS_MAX: usize = 16_384;
/// Limits of the runs that the proposer parses for one guard. It takes further ones for overlapping.
const GUARD_RUNS_MAX: usize = 64;
const GUARD_BYTES_MAX: u64 = 64 * 1024;

/// One for each digit of a message's [`PROPERTY`]. Tags include their results, because another grouping gives some of those again.
pub(crate) fn fingerprints(content: &Content, received: LogTime) -> Vec<Option<Fingerprint>> {
    let topic = publication::topic(content).unwrap_or_default();
    let sent = content.samples_as_sent(received, Source::Telemetry);
    let full = sent.iter().any(|it| it.tags.is_some()).then(|| content.with_results(sent.clone()));
    let both = sent.iter().zip(full.as_ref().unwrap_or(&sent));
    let compared = both.map(|(sent, full)| if sent.tags.is_some() { full } else { sent });
    compared.flat_map(|it| Fingerprint::of(it, topic)).collect()
}

/// The connection over which a back end has resent a message.
pub(crate) fn resent_in(content: &Content) -> Option<SessionEpoch> {
    content.system_property(RESENT)?.parse().ok().map(SessionEpoch::new)
}

/// The result of a search.
#[derive(Debug, Default, Encode, Decode)]
pub(crate) struct Sent {
    #[n(0)]
    pub(crate) samples: SentSamples,
    /// No sample of the device is later than both this and the first sought time.
    #[n(1)]
    pub(crate) newest: LogTime,
    /// Whether imports, or messages that are lost or deleted, may have the samples that were not found.
    #[n(2)]
    pub(crate) needs_readings: bool,
    /// The times at which rollups have all unknown readings.
    #[n(3)]
    pub(crate) rolled: BTreeSet<LogTime>,
    /// It must be committed before the unknown readings, because rollups may have some of them at other times.
    #[n(4)]
    pub(crate) mark: Option<MarkIncomplete>,
    /// The imported values at the names and times of the unknown readings.
    #[n(5)]
    pub(crate) imported: Imported,
    /// The end of the stream before the search.
    #[n(6)]
    pub(crate) end: Offset,
}

/// The readings that no message has.
#[derive(Debug, Clone, Default, Encode, Decode)]
pub(crate) struct Unknown {
    /// For rollups.
    #[n(0)]
    pub(crate) readings: Times,
    /// For imports: hashes of all names, also of results and at the other meaning of a local time.
    #[n(1)]
    pub(crate) names: Sought,
}

/// For busy devices: a time, and an offset before which no message has a sample that late.
///
/// A clock may be five minutes ahead. Without a shortcut, each request of a device would list its runs of that long.
#[derive(Debug, Default)]
pub(crate) struct Shortcuts(Mutex<HashMap<DeviceId, (LogTime, Offset)>>);

/// A question about one device.
pub(crate) struct Question<'a> {
    pub(crate) device: &'a Device,
    pub(crate) epoch: Option<SessionEpoch>,
    pub(crate) sought: &'a Sought,
    /// The readings that imports and rollups are searched for.
    pub(crate) unknown: Option<&'a Unknown>,
    pub(crate) deadline: Instant,
}

/// The last values of the sought samples. `None`: the deadline has passed.
///
/// # Errors
///
/// [`Error::Missing`] if a lost file may have an unknown reading. That file can return, and the reading would then be there twice.
pub(crate) fn sent_samples(
    storage: &dyn Storage,
    shard: ShardId,
    shortcuts: &Shortcuts,
    question: &Question<'_>,
) -> Result<Option<Sent>, Error> {
    let subject = Subject::of(storage, shard, question.device);
    let search = |steps| {
        between_cuts(storage, shard, |view| {
            let mut search = Search::new(subject, view, question, steps);
            match search.run(shortcuts) {
                Ok(()) => Ok(Some(search.findings())),
                Err(Stop::OutOfTime) => Ok(None),
                Err(Stop::Failed(error)) => Err(error),
            }
        })
    };
    let found = match search(QUICK_STEPS)? {
        None => at_length(|| search(usize::MAX))?,
        found => found,
    };
    let Some(Findings { mut sent, lost, has_imports }) = found else { return Ok(None) };
    let deleted = subject.deleted_until(question)?;
    sent.newest = sent.newest.max(deleted.unwrap_or_default());
    sent.needs_readings = has_imports || !lost.is_empty() || deleted.is_some();
    if let Some(unknown) = question.unknown {
        if has_imports {
            sent.imported = at_length(|| duplicates::find_imported(subject, &unknown.names))?;
        }
        at_length(|| subject.search_rollups(&lost, &unknown.readings, &mut sent))?;
    }
    Ok(Some(sent))
}

struct Findings {
    sent: Sent,
    lost: Vec<HistoryFile>,
    has_imports: bool,
}

enum Stop {
    OutOfTime,
    Failed(Error),
}

impl From<Error> for Stop {
    fn from(error: Error) -> Self {
        Self::Failed(error)
    }
}

struct Search<'a> {
    subject: Subject<'a>,
    view: &'a View,
    question: &'a Question<'a>,
    steps_left: usize,
    /// For each time: the names that older messages matter for, and the bytes of the messages that have had that time.
    open: BTreeMap<LogTime, (BTreeSet<u64>, u64)>,
    /// Earlier samples do not matter.
    floor: LogTime,
    newest: LogTime,
    samples: Collector,
    /// The files that it has skipped.
    lost: Vec<HistoryFile>,
    has_imports: bool,
}

fn period(bounds: record::Measured) -> RangeInclusive<LogTime> {
    LogTime::new(bounds.earliest_ms)..=LogTime::new(bounds.latest_ms)
}

impl<'a> Search<'a> {
    fn new(subject: Subject<'a>, view: &'a View, question: &'a Question<'a>, steps: usize) -> Self {
        let open = question.sought.iter().map(|(time, names)| (*time, (names.clone(), 0)));
        Self {
            subject,
            view,
            question,
            steps_left: steps,
            open: open.collect(),
            floor: question.start().minus_ms(SHORTCUT_SLACK_MS),
            newest: LogTime::default(),
            samples: Collector::new(question.epoch),
            lost: Vec::new(),
            has_imports: false,
        }
    }

    fn findings(self) -> Findings {
        let sent = Sent { samples: self.samples.finish(), newest: self.newest, ..Sent::default() };
        Findings { sent, lost: self.lost, has_imports: self.has_imports }
    }

    fn run(&mut self, shortcuts: &Shortcuts) -> Result<(), Stop> {
        let (device, start) = (self.subject.device, self.question.start());
        let known = shortcuts.0.lock().get(device).copied();
        let taken = known.filter(|(time, from)| *time <= start && *from <= self.view.stream.next);
        let from = taken.map(|(_, from)| from).unwrap_or_default();
        let (is_costly, first) = self.unsealed(Source::Telemetry, from)?;
        let sealed = self.newest_in(|search| search.sealed(Source::Telemetry, from))?;
        if is_costly && sealed < self.floor && taken.is_none_or(|(time, _)| time <= self.floor) {
            let mut all = shortcuts.0.lock();
            if all.len() >= SHORTCUTS_MAX {
                all.clear();
            }
            all.insert(device.clone(), (self.floor, first));
        }
        if self.question.device.imported.is_some() {
            self.unsealed(Source::Imports, Offset::default())?;
            self.sealed(Source::Imports, Offset::default())?;
        }
        Ok(())
    }

    fn step(&mut self) -> Result<(), Stop> {
        self.steps_left = self.steps_left.checked_sub(1).ok_or(Stop::OutOfTime)?;
        if Instant::now() < self.question.deadline { Ok(()) } else { Err(Stop::OutOfTime) }
    }

    fn wants(&self, bounds: &RangeInclusive<LogTime>) -> bool {
        !bounds.is_empty() && self.open.range(bounds.clone()).next().is_some()
    }

    /// Times beyond the plausible ones come from before a regression. They would keep a connection searching until they are reached.
    fn plausible_end(&self, bounds: &RangeInclusive<LogTime>) -> LogTime {
        let plausible = self.view.stream.at.plus_ms(AHEAD_MS_MAX);
        if *bounds.start() <= plausible { plausible.min(*bounds.end()) } else { EVER.start }
    }

    fn note(&mut self, bounds: &RangeInclusive<LogTime>) {
        self.newest = self.newest.max(self.plausible_end(bounds));
    }

    /// Runs a part of the search, and returns the newest time in that part.
    fn newest_in(
        &mut self,
        part: impl FnOnce(&mut Self) -> Result<(), Stop>,
    ) -> Result<LogTime, Stop> {
        let before = std::mem::take(&mut self.newest);
        part(self)?;
        let newest = self.newest;
        self.newest = newest.max(before);
        Ok(newest)
    }

    /// Whether messages with these bounds must be parsed. If not, the bounds count for the newest time.
    fn must_read(&mut self, source: Source, bounds: &RangeInclusive<LogTime>) -> bool {
        // Imports have no topics, so a second read compares their readings.
        self.has_imports |= source == Source::Imports && self.wants(bounds);
        let must_read = source == Source::Telemetry && self.wants(bounds);
        if !must_read {
            self.note(bounds);
        }
        must_read
    }

    /// Returns whether a shortcut would pay, and the offset of the first run that reaches the floor.
    fn unsealed(&mut self, source: Source, from: Offset) -> Result<(bool, Offset), Stop> {
        let (Subject { storage, shard, device, .. }, view) = (self.subject, self.view);
        let stamps = self.floor.minus_ms(AHEAD_MS_MAX)..EVER.end;
        let listing = Listing::new(storage, shard, &view.stream, device, Shelf::of(source), stamps);
        // Sealing has deleted the older runs, and the store would step over each deletion.
        let is_late = view.stream.at.since_ms(self.floor) > LATE_MS;
        let mut listing =
            listing.since(if is_late { from.max(view.sealed.until) } else { from })?;
        let (mut wanted, mut listed, mut first) = (Vec::new(), 0, view.stream.next);
        loop {
            self.step()?;
            let page = listing.next_page(RUNS_AT_ONCE)?;
            listed += page.len();
            for (run, own) in page.iter().filter_map(|run| Some((run, runs::own(run)?))) {
                if self.must_read(source, &own) {
                    wanted.push((*run, own));
                } else if *own.end() >= self.floor {
                    first = first.min(Offset::new(run.first));
                }
            }
            if page.len() < RUNS_AT_ONCE {
                break;
            }
        }
        let is_costly = listed >= SHORTCUT_LISTED_MIN || wanted.len() >= SHORTCUT_OPENED_MIN;
        wanted.sort_by_key(|(run, _)| run.first);
        for (run, own) in wanted.into_iter().rev() {
            // The bounds of a time without a zone are wide, so the parsed time decides.
            let newest = self.newest_in(|search| {
                if !search.must_read(source, &own) {
                    return Ok(());
                }
                search.step()?;
                search.read(messages(storage, shard, &view.stream, device, run)?)
            })?;
            if newest >= self.floor {
                first = first.min(Offset::new(run.first));
            }
        }
        Ok((is_costly, first))
    }

    fn sealed(&mut self, source: Source, from: Offset) -> Result<(), Stop> {
        let mut end = self.view.stream.next;
        let regressions: Vec<_> = self.view.stream.regressions.iter().map(|it| it.offset).collect();
        for start in regressions.into_iter().rev().chain([from]).map(|it| it.max(from)) {
            self.rising(source, start..end)?;
            end = start;
        }
        Ok(())
    }

    /// Searches the segments of offsets whose stamps rise.
    fn rising(&mut self, source: Source, offsets: Range<Offset>) -> Result<(), Stop> {
        let (Subject { storage, shard, device, .. }, stream) = (self.subject, &self.view.stream);
        let (sources, end, mut spare) = (Sources::of(source), offsets.end, 0);
        let mut walk =
            Walk::new(storage, shard, stream, device, sources, offsets, Order::Descending)?;
        while let Some(segment) = walk.next_segment()? {
            self.step()?;
            let latest = segment.last_at().plus_ms(AHEAD_MS_MAX);
            spare += usize::from(self.open.is_empty());
            if segment.end() <= end && (latest < self.floor || spare > SPARE_SEGMENTS) {
                self.note(&(EVER.start..=latest));
                break;
            }
            // These bounds cover all devices. Only the index of the file has those of this one.
            let all: Vec<_> = segment.bounds().map(period).collect();
            let is_wanted = all.iter().any(|bounds| self.wants(bounds));
            let latest = all.iter().map(|it| self.plausible_end(it)).max().unwrap_or_default();
            if !is_wanted && (latest < self.floor || latest <= self.newest) {
                continue;
            }
            match self.segment(source, &walk, &segment) {
                // Only a person can end a loss, and a refusal holds up the device until then. Rollups can usually decide.
                Err(Stop::Failed(Error::Missing(file)))
                    if !is_wanted || storage.files().is_lost(&file.name) =>
                {
                    self.newest = self.newest.max(latest);
                    self.lost.extend(is_wanted.then_some(*file));
                }
                // If another file is missing, the leader fetches it and repeats the search.
                read => read?,
            }
        }
        Ok(())
    }

    fn segment(
        &mut self,
        source: Source,
        walk: &Walk<'_>,
        segment: &Segment<'_>,
    ) -> Result<(), Stop> {
        let Some(run) = walk.runs(segment)?.pop() else { return Ok(()) };
        let Some(bounds) = run.measured.map(period) else { return Ok(()) };
        self.note(&bounds);
        if self.must_read(source, &bounds) {
            let times: Vec<_> = self.open.range(bounds).map(|(time, _)| *time).collect();
            let hits = rows_at(segment, &index::rows(&run), &times)?;
            for rows in hits.into_iter().rev().flat_map(backwards) {
                if !self.open.is_empty() {
                    self.read(segment.rows(rows)?)?;
                }
            }
        }
        Ok(())
    }

    fn read(&mut self, messages: Vec<StoredMessage>) -> Result<(), Stop> {
        for stored in messages.into_iter().rev() {
            let Some(own) = own_times(before_results(&stored.message.0), stored.at) else {
                continue;
            };
            if !self.subject.has(stored.generation) {
                // An undeletion can bring that device back, and shortcuts must still hold then.
                self.note(&own);
            } else if self.must_read(Source::Telemetry, &own) {
                self.step()?;
                self.parse(stored);
            }
        }
        Ok(())
    }

    fn parse(&mut self, stored: StoredMessage) {
        // A quick search must not block its thread.
        let _turn = if self.steps_left > QUICK_STEPS { parsing_turn(&stored) } else { None };
        let bytes = stored.message.bytes().max(MESSAGE_BYTES_MIN);
        let Ok(content) = Content::decode(stored.message) else { return };
        let mut prints = fingerprints(&content, stored.at);
        let times: BTreeSet<_> = prints.iter().flatten().map(|print| print.time).collect();
        let is_sought = |it: Fingerprint| {
            self.open.get(&it.time).is_some_and(|(names, _)| names.contains(&it.names))
        };
        for print in &mut prints {
            *print = print.filter(|it| is_sought(*it));
        }
        let marks = content.system_property(PROPERTY).unwrap_or_default();
        let epoch = stored.epoch.or_else(|| resent_in(&content));
        for (time, names) in self.samples.add(&prints, marks, epoch, stored.at) {
            self.open.entry(time).or_default().0.remove(&names);
        }
        for time in times {
            self.note(&(time..=time));
            if let Some((names, tied)) = self.open.get_mut(&time) {
                *tied += bytes;
                if names.is_empty() || *tied >= TIE_BYTES_MAX {
                    self.open.remove(&time);
                }
            }
        }
    }
}

/// The samples that a device has got since a search.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Since {
    Nothing,
    OtherTimes,
    /// Also if that is not known.
    SameTimes,
}

/// Compares the times of a guard with the samples from an offset on.
pub(crate) fn since(
    storage: &dyn Storage,
    shard: ShardId,
    stream: &Stream,
    Guard { device, times, .. }: &Guard,
    from: Offset,
) -> Result<Since, Error> {
    let listed = stream.first.max(stream.sealed.until)..=stream.next;
    if !listed.contains(&from) || stream.jumps().skipped(from..stream.next) > 0 {
        return Ok(Since::SameTimes);
    }
    let (mut found, mut count, mut bytes) = (Since::Nothing, 0, 0);
    for shelf in Shelf::ALL.into_iter().filter(|_| from < stream.next) {
        let mut listing = Listing::new(storage, shard, stream, device, shelf, EVER).since(from)?;
        for run in listing.next_page(usize::MAX)? {
            let Some(own) = runs::own(&run) else { continue };
            found = Since::OtherTimes;
            if own.end() < times.start() || times.end() < own.start() {
                continue;
            }
            // Any further time in a body widens the bounds, such as that of the last boot. Such a device would starve an import.
            let overlaps = |stored: &StoredMessage| {
                let content = Content::decode(stored.message.clone()).unwrap_or_default();
                let samples = content.samples_as_sent(stored.at, stored.source);
                samples
                    .iter()
                    .any(|it| it.source != TimeSource::Received && times.contains(&it.time))
            };
            (count, bytes) = (count + 1, bytes + run.bytes);
            if count > GUARD_RUNS_MAX
                || bytes > GUARD_BYTES_MAX
                || messages(storage, shard, stream, device, run)?.iter().any(overlaps)
            {
                return Ok(Since::SameTimes);
            }
        }
    }
    Ok(found)
}

fn messages(
    storage: &dyn Storage,
    shard: ShardId,
    stream: &Stream,
    device: &DeviceId,
    run: HistoryRun,
) -> Result<Vec<StoredMessage>, Error> {
    let first = stream.first.max(stream.sealed.until);
    stream::run_messages(storage, shard, device, run, first, Sources::SAMPLES)
}

impl Question<'_> {
    fn start(&self) -> LogTime {
        self.sought.keys().next().copied().unwrap_or(EVER.end)
    }
}

impl Subject<'_> {
    /// If deleted messages may have had samples from the first sought time on: a time that none of them was later than.
    fn deleted_until(&self, question: &Question<'_>) -> Result<Option<LogTime>, Error> {
        let Self { storage, shard, device, .. } = *self;
        if state::stream(storage, shard)?.cuts == CutCount::default() {
            return Ok(None);
        }
        let start = question.start();
        let Some(end) = self.losses()?.in_messages(&(start..EVER.end)) else { return Ok(None) };
        if question.device.imported.is_some() {
            return Ok(Some(end));
        }
        // The periods cover all devices of the shard, and this one may have slept.
        let last = stream::newest_at(storage, shard, device)?.unwrap_or_default();
        Ok(Some(end.min(last.plus_ms(AHEAD_MS_MAX))).filter(|end| *end >= start))
    }

    fn search_rollups(
        &self,
        lost: &[HistoryFile],
        unknown: &Times,
        sent: &mut Sent,
    ) -> Result<(), Error> {
        let version = state::stream(self.storage, self.shard)?.history_version();
        for file in lost {
            let chunks = manifest::chunks(self.storage, self.shard, &file.name.offsets())?;
            let may_have = |time: LogTime| {
                let mut bounds = chunks.iter().flat_map(losses::sealed_bounds);
                bounds.any(|it| period(it).contains(&time))
            };
            let rolled = self.compare_with_rollups(&at_times(unknown, may_have), file.name.end)?;
            let (known, doubtful) = rolled.times(unknown);
            if rolled.is_partial || !doubtful.is_empty() {
                return Err(Error::Missing(Box::new(file.clone())));
            }
            sent.rolled.extend(known);
        }
        let (known, doubtful) = self.compare_with_deleted(unknown)?.times(unknown);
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
}
