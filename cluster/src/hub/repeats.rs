//! The node that receives a message marks its repeated samples before the proposal, so that all readers of the stream agree.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{ControlFlow, RangeInclusive};
use std::sync::{Arc, Weak};

use drover_core::change::{Message, Refusal};
use drover_core::ids::{DeviceId, FamilyHash, LogTime, ShardId};
use drover_core::message::Source;
use drover_core::readings::clock::times_in;
use drover_core::readings::import::{fingerprint, name_hash};
use drover_core::readings::repeats::marks::imported_readings;
use drover_core::readings::repeats::{
    Fingerprint, Guard, HighWaterMark, IMPORTED, PROPERTY, RESENT, SentSamples, Sought,
};
use drover_core::readings::samples::{Sample, TimeSource};
use drover_core::readings::visit;
use parking_lot::Mutex;
use tokio::sync::OwnedMutexGuard;
use tokio::time::timeout_at;

use crate::error::Error;
use crate::hub::cluster::Cluster;
use crate::hub::session::Session;
use crate::reads::repeats::FindSent;
use crate::sessions::flow_control::Lane;
use crate::storage::repeats::{Sent, Unknown, fingerprints, resent_in};
use crate::wire::message::{Content, before_results};
use crate::wire::publication::topic;

/// How often a search is repeated when other samples, sealing or retention have overtaken it.
const ATTEMPTS_MAX: u32 = 32;

/// A message, with the fingerprints of its samples.
type Parsed<'a> = (Vec<Option<Fingerprint>>, Content, &'a mut Message);

/// The attempts to commit a change with guards.
#[derive(Default)]
pub(crate) struct Attempts {
    refused: u32,
    /// The messages were marked when they were published.
    is_relayed: bool,
    turn: Option<OwnedMutexGuard<()>>,
}

/// The turns of the families whose requests overtake each other. Of many at once, each round would admit only one.
#[derive(Default)]
struct Turns(Mutex<BTreeMap<FamilyHash, Weak<tokio::sync::Mutex<()>>>>);

impl Attempts {
    pub(crate) fn of_relay() -> Self {
        Self { is_relayed: true, ..Self::default() }
    }

    /// Notes a refusal, and waits until the next attempt may begin.
    pub(crate) async fn next(&mut self, cluster: &Cluster, sender: &DeviceId) -> Result<(), Error> {
        self.refused += 1;
        // The first refusal is common: a new leader has no tickets.
        if self.refused == 2 {
            let turn = cluster.shared.state::<Turns>().of(FamilyHash::of(sender));
            self.turn = Box::pin(timeout_at(cluster.deadline(), turn.lock_owned())).await.ok();
        }
        if self.refused < 2 || self.turn.is_some() && self.refused < ATTEMPTS_MAX {
            return Ok(());
        }
        cluster.note_lag(sender);
        Err(Error::Busy { what: format!("the queue for samples of {sender} with the same times") })
    }
}

impl Turns {
    fn of(&self, family: FamilyHash) -> Arc<tokio::sync::Mutex<()>> {
        let mut all = self.0.lock();
        all.retain(|_, turn| turn.strong_count() > 0);
        let turn = all.get(&family).and_then(Weak::upgrade).unwrap_or_default();
        all.insert(family, Arc::downgrade(&turn));
        turn
    }
}

impl Session {
    /// Notes that this back end may have sent the telemetry of a device before. It may then replay the samples of a tick.
    pub fn note_resent(&self, messages: &mut [Message]) {
        let now = self.cluster.now();
        for message in messages {
            if times_in(before_results(&message.0), now).next().is_some()
                && let Ok(mut content) = Content::decode(message.clone())
            {
                content.system.push((RESENT.to_owned(), Some(self.epoch().to_string())));
                *message = content.encode();
            }
        }
    }
}

impl Cluster {
    /// Adds the layout of the device's type to its telemetry. It may ask the shard's leader, so check the rate limit first.
    pub(crate) async fn annotate(
        &self,
        shard: ShardId,
        device: &DeviceId,
        mut messages: Vec<&mut Message>,
    ) -> Result<(), Error> {
        if self.shared.groups.has_layouts() && !device.is_client() && !messages.is_empty() {
            Box::pin(self.add_layout(shard, device, &mut messages)).await?;
        }
        Ok(())
    }

    /// Gives [`PROPERTY`] to the annotated messages with repeats.
    ///
    /// The messages must be committed with the guard. `None`: no sample has its own time.
    pub(crate) async fn mark_repeats(
        &self,
        device: &DeviceId,
        session: Option<&Session>,
        attempts: &Attempts,
        messages: Vec<&mut Message>,
    ) -> Result<Option<Guard>, Error> {
        let mark = session.map(|session| &session.mark);
        // After a refusal the mark covers these messages already.
        match glance(mark.filter(|_| attempts.refused == 0), &messages, self.now()) {
            Glance::Untimed => Ok(None),
            Glance::New(times, ticket) => {
                let (device, ticket) = (device.clone(), Some(ticket));
                Ok(Some(Guard { device, times, searched: None, ticket }))
            }
            Glance::MayRepeat => Box::pin(self.search(device, session, attempts, messages)).await,
        }
    }

    /// Asks the shard's leader what the device has sent.
    async fn search(
        &self,
        device: &DeviceId,
        session: Option<&Session>,
        attempts: &Attempts,
        messages: Vec<&mut Message>,
    ) -> Result<Option<Guard>, Error> {
        let shard = self.shard_of(device)?;
        let (now, mut all, mut sought) = (self.now(), Vec::new(), Sought::new());
        for message in messages {
            if let Ok(content) = Content::decode(message.clone()) {
                all.push((fingerprints(&content, now), content, message));
            }
        }
        for print in all.iter().flat_map(|it| &it.0).flatten() {
            for time in print.times() {
                sought.entry(time).or_default().insert(print.names);
            }
        }
        let epoch_of =
            |content: &Content| session.map(Session::epoch).or_else(|| resent_in(content));
        let epoch = all.iter().find_map(|(_, content, _)| epoch_of(content));
        let Some((first, last)) = sought.keys().next().zip(sought.keys().next_back()) else {
            return Ok(None);
        };
        let find =
            |unknown| FindSent { device: device.clone(), sought: sought.clone(), unknown, epoch };
        let mut sent = self.find_sent(shard, find(None)).await?;
        let unknown = sent.needs_readings.then(|| unknown_readings(&all, now, &sent.samples));
        if let Some(unknown) = unknown.filter(|it| !it.names.is_empty()) {
            let found = Box::pin(self.find_and_mark(shard, || find(Some(unknown.clone())))).await;
            // A file that was lost since must not hold up the relay. The first search has read it, so its marks stay.
            let keeps_marks =
                attempts.is_relayed && matches!(found, Err(Error::FileUnavailable { .. }));
            if !keeps_marks {
                sent = found?;
            }
            let mut elsewhere = if keeps_marks { marked(&all, &sent.samples) } else { Vec::new() };
            for (_, content, message) in &mut all {
                let imported = find_elsewhere(content, now, &sent, &mut elsewhere);
                // An import is never undone, so the relay keeps what the first search has found.
                if imported.is_some() {
                    set_marks(content, message, IMPORTED, imported);
                }
            }
            sent.samples.add(&elsewhere, epoch);
        }
        let ticket = session.map(|session| {
            let ticket = self.shared.draw();
            session.mark.lock().load(sent.newest, ticket);
            ticket
        });
        for (samples, mut content, message) in all {
            let repeats = sent.samples.add(&samples, epoch_of(&content));
            set_marks(&mut content, message, PROPERTY, repeats);
        }
        let (device, searched) = (device.clone(), Some(sent.end));
        Ok(Some(Guard { device, times: *first..=*last, searched, ticket }))
    }

    async fn find_sent(&self, shard: ShardId, find: FindSent) -> Result<Sent, Error> {
        let device = find.device.clone();
        let turn = self.wait_for_turn(shard, Lane::Search, &device);
        self.in_turn(&device, turn, || self.read(shard, find)).await
    }

    /// Searches imports and rollups too. Marks the hours as incomplete in which rollups may have a sample already.
    async fn find_and_mark(
        &self,
        shard: ShardId,
        find: impl Fn() -> FindSent,
    ) -> Result<Sent, Error> {
        let mut attempt = 1;
        loop {
            let mut sent = self.find_sent(shard, find()).await?;
            let Some(mark) = sent.mark.take() else { return Ok(sent) };
            match self.ask_shard(shard, mark).await {
                Err(Error::Refused(Refusal::HistoryChanged)) if attempt < ATTEMPTS_MAX => {
                    attempt += 1;
                }
                outcome => return outcome.map(|()| sent),
            }
        }
    }
}

/// What a node knows of some messages without a search.
enum Glance {
    Untimed,
    /// From the first through the last sample, and the connection's ticket.
    New(RangeInclusive<LogTime>, u64),
    MayRepeat,
}

/// Advances a connection's mark.
fn glance(mark: Option<&Mutex<HighWaterMark>>, messages: &[&mut Message], now: LogTime) -> Glance {
    let (mut mark, mut are_new, mut period) = (mark.map(Mutex::lock), true, None);
    let mut note = |time: LogTime| {
        let (first, last) = period.unwrap_or((time, time));
        period = Some((time.min(first), time.max(last)));
    };
    for message in messages {
        let mut times = times_in(before_results(&message.0), now);
        let Some(first) = times.next() else { continue };
        let Some(mark) = &mut mark else { return Glance::MayRepeat };
        if let (Some(time), None) = (first, times.next())
            && mark.advance_unparsed(time)
        {
            note(time);
            continue;
        }
        let content = Content::decode(Message::clone(message)).unwrap_or_default();
        let mut samples = content.samples_as_sent(now, Source::Telemetry);
        samples.sort_by_key(|sample| sample.time);
        for sample in samples.iter().filter(|it| it.source != TimeSource::Received) {
            are_new &= mark.advance(sample, topic(&content).unwrap_or_default());
            note(sample.time);
        }
    }
    match (period, mark.and_then(|mark| mark.ticket)) {
        (None, _) => Glance::Untimed,
        (Some((first, last)), Some(ticket)) if are_new => Glance::New(first..=last, ticket),
        (Some(_), _) => Glance::MayRepeat,
    }
}

fn set_marks(content: &mut Content, message: &mut Message, name: &str, marks: Option<String>) {
    if marks.as_deref() != content.system_property(name) {
        content.system.retain(|(other, _)| other != name);
        content.system.extend(marks.map(|it| (name.to_owned(), Some(it))));
        *message = content.clone().encode();
    }
}

/// The samples that an earlier search has found outside these messages.
fn marked(all: &[Parsed<'_>], known: &SentSamples) -> Vec<Option<Fingerprint>> {
    let (mut ticks, mut marked) = (BTreeSet::new(), Vec::new());
    for (prints, content, _) in all {
        let mut marks = content.system_property(PROPERTY).unwrap_or_default().bytes();
        let prints =
            prints.iter().filter_map(|it| Some((marks.next().unwrap_or(b'0'), it.as_ref()?)));
        // A later one may repeat a sample of these very messages.
        let firsts = prints
            .filter(|(_, print)| !known.has_like(print) && ticks.insert((print.time, print.names)));
        marked.extend(firsts.filter(|(mark, _)| *mark != b'0').map(|(_, print)| Some(*print)));
    }
    marked
}

/// A sample that imports or rollups may have.
struct Candidate {
    sent: Sample,
    /// With the results of formulas.
    full: Sample,
    /// Those of its fingerprints whose time and names no message has had.
    unknown: Vec<Option<Fingerprint>>,
}

/// One for each sample of a message.
fn candidates(
    content: &Content,
    now: LogTime,
    known: &SentSamples,
) -> impl Iterator<Item = Option<Candidate>> {
    let all = content.samples_as_sent(now, Source::Telemetry);
    content.with_results(all.clone()).into_iter().zip(all).map(move |(full, sent)| {
        let mut unknown = Fingerprint::of(&sent, topic(content).unwrap_or_default());
        unknown.retain(|print| print.is_some_and(|it| !known.has_like(&it)));
        // A message may have the time of a local sample only because it has got the wrong meaning.
        let is_candidate = !unknown.is_empty() || sent.detail.alternative.is_some();
        is_candidate.then_some(Candidate { sent, full, unknown })
    })
}

/// Adds the samples of a message that rollups or imports have as a whole. Returns its [`IMPORTED`] if imports have parts of others.
fn find_elsewhere(
    content: &Content,
    now: LogTime,
    found: &Sent,
    whole: &mut Vec<Option<Fingerprint>>,
) -> Option<String> {
    let mut digits = |Candidate { sent, full, unknown }| {
        let readings = imported_readings(&sent, &sent, &found.imported);
        let (has_any, has_all) = (readings.contains(&true), !readings.contains(&false));
        if !unknown.is_empty() && (has_any && has_all || found.rolled.contains(&sent.time)) {
            whole.extend(unknown);
            return None;
        }
        let readings = has_any.then(|| imported_readings(&sent, &full, &found.imported))?;
        let digits: String = readings.into_iter().map(|it| if it { '1' } else { '0' }).collect();
        Some(digits.trim_end_matches('0').to_owned())
    };
    let all = candidates(content, now, &found.samples);
    let marks: Vec<_> = all.map(|it| it.and_then(&mut digits).unwrap_or_default()).collect();
    Some(marks.join(",").trim_end_matches(',').to_owned()).filter(|it| !it.is_empty())
}

fn unknown_readings(all: &[Parsed<'_>], now: LogTime, known: &SentSamples) -> Unknown {
    let Unknown { mut readings, mut names } = Unknown::default();
    for (_, content, _) in all {
        for Candidate { sent, full, .. } in candidates(content, now, known).flatten() {
            let mut hashes = Vec::new();
            for sample in [&sent, &full] {
                visit(&sample.values, &mut |name, _| {
                    hashes.push(name_hash(name));
                    ControlFlow::Continue(())
                });
            }
            for time in sent.detail.alternative.into_iter().chain([sent.time]) {
                names.entry(time).or_default().extend(&hashes);
            }
            known.visit_unknown(&sent, topic(content).unwrap_or_default(), |name, value| {
                readings.entry(name_hash(name)).or_default().push((sent.time, fingerprint(value)));
            });
        }
    }
    for readings in readings.values_mut() {
        readings.sort_unstable();
        readings.dedup();
    }
    Unknown { readings, names }
}
