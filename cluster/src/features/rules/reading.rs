//! A reading of a shard's stream by the rules: where they are, what they remember, and what they have decided.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::ops::Range;
use std::sync::Arc;

use drover_core::alarm::Alarm;
use drover_core::definitions::{Definition, Scope, TagsAbove};
use drover_core::event::Event;
use drover_core::gaps::{Gap, ReaderKind};
use drover_core::history_cutoff::HistoryCutoff;
use drover_core::ids::{DeviceId, Etag, LogTime, Offset, ShardId};
use drover_core::message::{Source, Sources, StoredMessage};
use drover_core::outages::GracePeriods;
use drover_core::query::fleet::Row;
use drover_core::query::signal::Excerpt;
use drover_core::rules::review::Review;
use drover_core::rules::{Decision, Engine, StoredState, Transition};
use drover_core::run::{Remembered, Saved};
use drover_core::stream::RulesProgress;
use drover_proto::record;
use tokio::sync::OwnedSemaphorePermit;
use tracing::warn;

use super::backlog::Telemetry;
use super::state::{ExcerptRoom, Rules};
use super::{pace, schedule};
use crate::apply::definitions::Definitions;
use crate::apply::recent::Recent;
use crate::apply::stream_tail::StreamTail;
use crate::consumers::twins::{Records, Twins};
use crate::storage::records::{rules, state, tag_history};
use crate::storage::series::segments::{self, ReaderClass};
use crate::storage::series::stream::{self, PageLimit};
use crate::storage::{Error, Storage, keys};
use crate::wire::conditions::{Body, with_item};
use crate::wire::record::{decode, places, run_messages, source_from_record};
use crate::wire::zones;

/// Items that are read at once.
const ITEMS_AT_ONCE: usize = 1_000;
const BYTES_AT_ONCE: usize = 1024 * 1024;
/// Devices that are looked at in one go.
const DEVICES_AT_ONCE: usize = 1_000;
/// Decisions that are committed together, and the bytes of their actions.
const DECISIONS_AT_ONCE: usize = 32;
pub(super) const ACTION_BYTES_AT_ONCE: usize = 64 * 1024;
/// States of functions over time that are saved together. Each has up to 300 bytes.
pub(super) const STATES_AT_ONCE: usize = 400;
/// In the length of a replay, this many bytes count as a further item.
const ITEM_BYTES: u64 = 1024;

#[derive(Debug)]
pub(super) struct Reading<'s> {
    storage: &'s dyn Storage,
    tail: StreamTail,
    shard: ShardId,
    engine: Engine,
    twins: Arc<Twins>,
    definitions: Option<Definitions>,
    recent: &'s Recent,
    /// The values that the rules read of each twin, with [`Recent::twin_version`].
    excerpts: BTreeMap<DeviceId, (u64, Excerpt, OwnedSemaphorePermit)>,
    excerpt_room: ExcerptRoom,
    /// The version of the outages that the engine has.
    outages_version: Option<u64>,
    /// The holds among them, with [`Recent::holds_version`].
    holds: (Option<u64>, Option<GracePeriods>),
    /// The number of runs that are committed.
    pub(super) runs: u64,
    /// The next item to read.
    next: Offset,
    /// From this offset on, the engine decides. What is before it is only read again.
    live_from: Offset,
    is_live: bool,
    /// Up to when the rules have noticed that time has passed.
    noticed: LogTime,
    /// The position that was last handed out to be committed, and up to when the rules had noticed time then.
    committed: Offset,
    committed_until: LogTime,
    /// The bytes of the items that the rules have evaluated since the checkpoint.
    unsaved_bytes: u64,
    /// Up to where everything that the rules remember is saved.
    saved: Saved,
    /// The same with the last check, to be committed with the next position.
    pub(super) checked: Option<Saved>,
    /// A rule that looks back has not been saved yet. Until then, it is new to each leader.
    has_new: bool,
    /// Items since the last one that concerned a rule.
    in_vain: usize,
    passed: Passed,
    decisions: Vec<Decision>,
    /// Devices whose state was saved after their deletion. The next commit removes it, so that no new device with the id gets it.
    stale: BTreeSet<DeviceId>,
    unmet: Option<Unmet>,
    /// The end of the last messages that were removed from files, as by an accepted gap, if it is still ahead.
    hole_end: Option<Offset>,
    /// For all other rules, the time before the first item of the replay is a gap.
    informed: Option<Vec<Etag>>,
    /// The accepted gaps on which the rules have not decided yet, the next one last.
    lost: Vec<Range<LogTime>>,
    /// That of the last step. Record it before the position is committed.
    pub(super) gap: Option<Gap>,
}

/// Where [`Reading::meet`] continues.
#[derive(Debug)]
struct Unmet {
    among: Among,
    after: Option<DeviceId>,
    /// The time from which the rules concern these devices.
    at: LogTime,
}

/// The devices that the rules must know from the beginning, in the order in which they meet them.
#[derive(Debug, Clone, Copy)]
enum Among {
    Remembered,
    /// Their rules may be gone.
    Alarmed,
    /// Only if a rule notices silence.
    All,
}

/// Decisions to commit, and the position after them.
#[derive(Debug)]
pub(super) struct Due {
    pub(super) next: Offset,
    pub(super) until: LogTime,
    pub(super) decisions: Vec<Decision>,
}

/// A part of the stream that the rules are done with.
#[derive(Debug)]
pub(super) struct Passed {
    pub(super) offsets: Range<Offset>,
    /// The items that concerned a rule, and the time of the first.
    pub(super) read: u64,
    pub(super) oldest: Option<LogTime>,
}

impl From<Offset> for Passed {
    fn from(start: Offset) -> Self {
        Self { offsets: start..start, read: 0, oldest: None }
    }
}

/// Whether an item can move the modules and children of its device into or out of a scope.
fn may_move(stored: &StoredMessage) -> bool {
    stored.source == Source::Lifecycle
        || stored.source == Source::TwinChanges
            && decode::<Event>(stored.message.0.clone()).is_ok_and(|event| event.changes_tags())
}

/// The committed alarm of a decision's rule.
pub(super) fn alarm_of(
    storage: &dyn Storage,
    shard: ShardId,
    decision: &Decision,
) -> Result<Option<Alarm>, Error> {
    let alarm = rules::alarms(storage, shard, &decision.device)?.remove(&decision.rule);
    Ok(alarm.filter(|it| it.origin == decision.origin))
}

impl<'s> Reading<'s> {
    /// Begins where the last run ended, `progress`. What the rules look back at is read again before. Call [`Self::meet`] first.
    pub(super) fn begin(
        storage: &'s dyn Storage,
        tail: StreamTail,
        recent: &'s Recent,
        shard: ShardId,
        rules: &Rules,
        progress: RulesProgress,
        now: LogTime,
    ) -> Result<Self, Error> {
        let mut engine = Engine::new(rules.definitions.iter().cloned(), true, zones::local_time)
            .with_types(&rules.types)
            .starting_at(now);
        let stored = state::stream_with_outages(storage, shard)?;
        let outages = stored.outages();
        engine.set_outages(outages);
        let (live_from, noticed) = (progress.next.unwrap_or_default(), progress.until);
        let looks_back_to = outages.reach_back(noticed, engine.reach_ms(&[]));
        let saved = rules::saved(storage, shard)?;
        engine.set_unread(saved.unread.as_deref().unwrap_or_default());
        engine.set_checked(&saved);
        let has_saved = engine.remembering().iter().any(|rule| saved.rules.contains(rule));
        let has_new = engine.remembering().iter().any(|rule| !saved.rules.contains(rule));
        let known_until = if has_saved { saved.from } else { live_from };
        // A new rule that looks back a minute must not cost the week of another one.
        let next = match engine.reach_ms(&rules.without_look_back(&saved.rules)) {
            0 => known_until,
            reach_ms => {
                let since = outages.reach_back(noticed, reach_ms);
                let reached = match stream::offset_at(storage, shard, since) {
                    Err(Error::Missing(file)) if storage.files().is_lost(&file.name) => {
                        file.name.first
                    }
                    found => found?,
                };
                known_until.min(reached)
            }
        };
        let next = next.min(live_from);
        let hole_end = stored.holes.as_ref().and_then(|holes| holes.get(&Source::Telemetry));
        let hole_end = hole_end.map(|end| stored.sealed.until.min(*end));
        let hole_end = hole_end.filter(|end| *end >= next && *end > stored.first);
        // Retention has overtaken the checkpoint. The deleted messages are no silence.
        let is_overtaken = has_saved && stored.jumps().count(saved.from..stored.first) > 0;
        Ok(Self {
            storage,
            tail,
            shard,
            engine,
            twins: Arc::clone(&rules.twins),
            definitions: rules.all.clone(),
            recent,
            excerpts: BTreeMap::new(),
            excerpt_room: rules.excerpt_room.clone(),
            outages_version: None,
            holds: (None, None),
            runs: progress.runs,
            next,
            live_from,
            is_live: false,
            noticed,
            committed: live_from,
            committed_until: noticed,
            unsaved_bytes: 0,
            informed: rules.informed(&saved.rules),
            saved,
            checked: None,
            has_new,
            in_vain: 0,
            passed: Passed::from(live_from),
            decisions: Vec::new(),
            stale: BTreeSet::new(),
            gap: None,
            lost: outages.lost().iter().rev().filter(|it| it.end > noticed).cloned().collect(),
            hole_end: hole_end.or(is_overtaken.then_some(stored.first)),
            unmet: Some(Unmet { among: Among::Remembered, after: None, at: looks_back_to }),
        })
    }

    /// Looks at the next page of the devices that the rules must know before they read. `false`: there are no more.
    pub(super) fn meet(&mut self) -> Result<bool, Error> {
        while let Some(Unmet { among, after, at }) = self.unmet.take() {
            let (Self { storage, shard, .. }, after) = (&*self, after.as_ref());
            let (last, next) = match among {
                Among::Remembered => {
                    let page = rules::remembered_after(*storage, *shard, after, DEVICES_AT_ONCE)?;
                    (self.meet_stored(page, at)?, Some(Among::Alarmed))
                }
                Among::Alarmed => {
                    let page = rules::alarms_after(*storage, *shard, after, DEVICES_AT_ONCE)?;
                    let last = self.meet_stored(page.into_iter().map(|(device, _)| device), at)?;
                    (last, self.engine.watches_silent_devices().then_some(Among::All))
                }
                Among::All => (self.meet_others(after, at)?, None),
            };
            if last.is_some() {
                self.unmet = Some(Unmet { among, after: last, at });
                return Ok(true);
            }
            self.unmet = next.map(|among| Unmet { among, after: None, at });
        }
        Ok(false)
    }

    /// Meets devices that have alarms or memories, and returns the last.
    fn meet_stored(
        &mut self,
        devices: impl IntoIterator<Item = DeviceId>,
        at: LogTime,
    ) -> Result<Option<DeviceId>, Error> {
        let mut last = None;
        for device in devices {
            if !self.engine.knows(&device) {
                let identity = state::device(self.storage, self.shard, &device)?;
                let since = identity.map_or(at, |it| it.status_updated.min(self.noticed).max(at));
                self.choose(&device, since, self.live_from)?;
            }
            last = Some(device);
        }
        Ok(last)
    }

    /// Meets a page of all devices, and returns the last. Those that are still unknown have neither alarms nor memories.
    fn meet_others(
        &mut self,
        after: Option<&DeviceId>,
        at: LogTime,
    ) -> Result<Option<DeviceId>, Error> {
        let page = state::identities_after(self.storage, self.shard, after, DEVICES_AT_ONCE)?;
        let nothing = StoredState::default();
        if page.iter().all(|device| self.engine.knows(&device.id)) {
            return Ok(page.last().map(|device| device.id.clone()));
        }
        // The versions must be from before the scan.
        let versions: Vec<_> = page.iter().map(|it| self.recent.twin_version(&it.id)).collect();
        let twins = state::twin_records_after(self.storage, self.shard, after, page.len())?;
        for (device, version) in page.iter().zip(versions) {
            if self.engine.knows(&device.id) {
                continue;
            }
            let key = keys::device(self.shard, &device.id);
            let twin = match twins.binary_search_by(|(found, _)| found[..].cmp(key.as_slice())) {
                Ok(place) => Some(self.twins.decode(twins[place].1.clone())?),
                // Large twins or new devices have ended the scan early.
                Err(_) => self.twins.twin(self.storage, self.shard, &device.id)?,
            };
            let row = twin.as_deref().map(|twin| Row { device, twin });
            // A device that was disabled or deleted could not send.
            let since = at.max(device.status_updated);
            let (above, cause) = (self.tags_above(&device.id)?, self.live_from);
            let scoping = (&above, self.start_of(&device.id)?);
            let decided =
                self.engine.choose_below(&device.id, row, scoping, &nothing, since, cause);
            self.keep_excerpt(&device.id, version, row);
            self.decisions.extend(decided);
        }
        Ok(page.last().map(|device| device.id.clone()))
    }

    /// Passes the next chunks, as long as they are in memory and nothing follows from them. This takes one look for each run.
    pub(super) fn skip(&mut self) -> Result<(), Error> {
        while let Some(chunk) = self.tail.at(self.next)
            && self.is_live
            && self.decisions.is_empty()
            && self.due().is_none_or(|due| due.get() > chunk.at_ms)
            && !chunk.runs.iter().any(|run| self.wants(run))
        {
            self.notice(LogTime::new(chunk.at_ms))?;
            self.pass(chunk.runs.iter().map(places).sum());
        }
        Ok(())
    }

    /// Waits for the segment of the next step, if more than one step is left until `end`.
    pub(super) async fn prefetch(&mut self, end: Offset) {
        if self.left(end) > ITEMS_AT_ONCE as u64 && self.tail.at(self.next).is_none() {
            let sources = self.engine.sources();
            segments::prefetch(self.storage, self.shard, self.next, sources, ReaderClass::Rules)
                .await;
        }
    }

    /// Reads on. Answers whether there may be more to read.
    pub(super) fn step(&mut self) -> Result<bool, Error> {
        let (end, at) = self.read_head()?;
        let before = self.next;
        self.read_tail(end.min(before.plus(ITEMS_AT_ONCE as u64)))?;
        if self.next == before && self.next != end {
            self.read_store()?;
        }
        if self.has_enough() {
            return Ok(true);
        }
        if !self.is_live && self.next >= self.live_from {
            self.go_live()?;
        }
        // All that came until then has been read, and what follows is not earlier.
        if self.is_live && self.next == end {
            self.notice(at)?;
        }
        let has_more = self.next != before;
        if !has_more && !self.is_live {
            let what = format!("the rules of shard {} are ahead of its stream", self.shard);
            return Err(Error::Corrupt { what });
        }
        Ok(has_more && (self.next < end || !self.is_live))
    }

    /// Returns the end and the time of the stream, and gives the engine the outages until then.
    fn read_head(&mut self) -> Result<(Offset, LogTime), Error> {
        let head = self.recent.head();
        if let Some(head) = head
            && self.outages_version == Some(head.outages_version)
            && self.next <= head.next
        {
            return Ok((head.next, head.at));
        }
        let Self { storage, shard, recent, .. } = *self;
        let stored = state::stream_with_holds(storage, shard, || {
            let version = recent.holds_version();
            if version.is_none() || version != self.holds.0 {
                self.holds = (version, state::holds(storage, shard)?);
            }
            Ok(self.holds.1.clone())
        })?;
        self.engine.set_outages(stored.outages());
        self.outages_version = head.map(|head| head.outages_version).or(self.outages_version);
        Ok((stored.next, stored.at))
    }

    /// Takes the chunks in memory that begin before `end`.
    fn read_tail(&mut self, end: Offset) -> Result<(), Error> {
        while self.is_live
            && self.next < end
            && let Some(chunk) = self.tail.at(self.next)
        {
            let at = LogTime::new(chunk.at_ms);
            self.notice(at)?;
            for run in &chunk.runs {
                if !self.wants(run) {
                    self.pass(places(run));
                    continue;
                }
                for stored in run_messages(self.shard, at, self.next, run.clone()) {
                    self.pass(1);
                    self.take(&state::decoded("a message", stored)?)?;
                    if self.has_enough() {
                        return Ok(());
                    }
                }
            }
        }
        Ok(())
    }

    fn read_store(&mut self) -> Result<(), Error> {
        let limit = PageLimit {
            messages: ITEMS_AT_ONCE,
            bytes: BYTES_AT_ONCE,
            sources: self.engine.sources(),
        };
        let page = match stream::read(self.storage, self.shard, self.next, limit) {
            // Rules have decided on these items before. A lost file must not keep them from the present.
            Err(Error::Missing(file))
                if file.name.end <= self.live_from && self.storage.files().is_lost(&file.name) =>
            {
                self.next = file.name.end;
                self.pass_gap(file.name.end, file.times.1);
                return Ok(());
            }
            page => page?,
        };
        // The page may end after an outage that this step has not seen yet.
        self.read_head()?;
        // The rules have decided on the items of a replay already.
        let from = self.next.max(self.live_from);
        self.gap = Gap::in_page(&page, from, limit.sources, || ReaderKind::Rules.named(""));
        self.in_vain += self.left(page.next) as usize;
        for stored in &page.messages {
            if !self.is_live && stored.offset >= self.live_from {
                self.go_live()?;
            }
            self.take(stored)?;
            if self.has_enough() {
                self.next = stored.offset.next();
                return Ok(());
            }
        }
        self.next = page.next;
        Ok(())
    }

    fn pass_gap(&mut self, end: Offset, until: LogTime) {
        let informed: &[_] = if end <= self.saved.from { &self.saved.rules } else { &[] };
        self.engine.pass_gap(until, informed);
    }

    fn wants(&self, run: &record::Run) -> bool {
        self.engine.wants(&run.device, source_from_record(run.source()))
    }

    fn pass(&mut self, items: u64) {
        self.next = self.next.plus(items);
        self.in_vain += items as usize;
    }

    /// Whether the decisions fill a commit.
    fn has_enough(&self) -> bool {
        self.decisions.len() + self.stale.len() >= DECISIONS_AT_ONCE
    }

    fn go_live(&mut self) -> Result<(), Error> {
        self.noticed = self.noticed.max(self.engine.now());
        self.advance(self.noticed, self.live_from)?;
        self.decisions.extend(self.engine.go_live(&self.saved.rules, self.live_from));
        self.is_live = true;
        Ok(())
    }

    fn notice(&mut self, at: LogTime) -> Result<(), Error> {
        self.noticed = at;
        self.advance(at, self.next)
    }

    /// Fires the timers, and reviews the backlogs that have ended.
    fn advance(&mut self, at: LogTime, cause: Offset) -> Result<(), Error> {
        if let Some(informed) = self.informed.take() {
            self.engine.pass_gap(at, &informed);
        }
        while let Some(lost) = self.lost.pop_if(|lost| lost.end <= at) {
            self.engine.pass_gap(lost.end, &[]);
        }
        // The time of a hole's last item is not stored, so the next known time stands for it.
        if let Some(end) = self.hole_end.take_if(|end| *end <= cause) {
            self.pass_gap(end, at);
        }
        let decided = self.engine.advance(at, cause);
        for together in
            decided.chunk_by(|one, next| (&one.device, one.at) == (&next.device, next.at))
        {
            let (device, mut decisions) = (&together[0].device, together.to_vec());
            let mut review = Review::of(&self.engine, &mut decisions);
            if let Some(stretch) = review.stretch()
                && let Some(records) = self.row(device)?
            {
                let Self { storage, shard, .. } = *self;
                let generation = records.0.generation;
                Telemetry { storage, shard, device, generation }.review(&mut review, stretch)?;
                let (recorded, omitted) = review.finish(records.row());
                decisions.extend(recorded);
                self.warn_of_omitted(device, omitted);
            }
            self.decisions.extend(decisions);
        }
        Ok(())
    }

    fn warn_of_omitted(&self, device: &DeviceId, count: u64) {
        if count > 0 {
            warn!(shard = %self.shard, %device, count, "too many alarms have ended at once, and some are not recorded: drover rules test shows them");
        }
    }

    fn take(&mut self, stored: &StoredMessage) -> Result<(), Error> {
        let StoredMessage { device, source, at, offset, generation, .. } = stored;
        self.advance(*at, *offset)?;
        self.noticed = if self.is_live { *at } else { self.noticed };
        let is_deletion = || matches!(decode(stored.message.0.clone()), Ok(Event::Deleted(_)));
        if *source == Source::Lifecycle && self.engine.chooses_by(*source) && is_deletion() {
            self.forget(device, *at, *offset)?;
        }
        // A gap may have hidden the deletion.
        let is_other = self.is_live && self.engine.is_former(device, *generation);
        if !self.engine.knows(device) || self.engine.chooses_by(*source) || is_other {
            self.choose(device, *at, *offset)?;
        }
        if self.engine.chooses_by(*source) && self.engine.needs_starts() && may_move(stored) {
            for below in self.engine.known_below(device) {
                self.choose(&below, *at, *offset)?;
            }
        }
        if *source == Source::Lifecycle && !self.is_live {
            let identity = state::device(self.storage, self.shard, device)?;
            if identity.is_some_and(|it| *at <= it.status_updated) {
                self.engine.replay_enabling(device, *at, *offset);
            }
        }
        // A check after a new choice would have written a checkpoint.
        if !self.saved.checked_offsets().contains(offset) {
            self.engine.replay_choice(device, *source, *at, &self.saved.rules);
        }
        if *source == Source::TwinChanges
            && self.engine.reads_tags(device)
            && !self.engine.is_former(device, *generation)
            && let Ok(Event::TwinChanged(change)) = decode(stored.message.0.clone())
        {
            self.decisions.extend(self.engine.take_tags(device, &change, *at, *offset));
        }
        let needs = self.engine.needs(device, *source);
        // The items of a deleted device say nothing about a new one with its id.
        if !needs.any || self.engine.is_former(device, *generation) {
            return Ok(());
        }
        self.in_vain = 0;
        self.unsaved_bytes += stored.message.bytes();
        if self.is_live {
            self.passed.read += 1;
            self.passed.oldest.get_or_insert(*at);
        }
        let version = if needs.twin { self.recent.twin_version(device) } else { None };
        let kept = version.and_then(|now| self.excerpts.get(device).filter(|it| it.0 == now));
        let records = if needs.twin && kept.is_none() { self.row(device)? } else { None };
        let row = records.as_ref().map(Records::row);
        let twin = kept.map(|it| it.1.scope()).or(row.as_ref().map(Row::scope));
        let body = if needs.body { Body::Samples } else { Body::Unread };
        let Self { storage, shard, .. } = *self;
        let decided = with_item(stored, body, twin, |item| {
            let telemetry = Telemetry { storage, shard, device, generation: *generation };
            if self.engine.must_recall(device, item, *at) {
                telemetry.recall(&mut self.engine, (*offset, *at), item.samples[0].time)?;
            }
            telemetry.seed(&mut self.engine, item, *at)?;
            Ok::<_, Error>(self.engine.take(device, item, *at, *offset))
        });
        // An item that this build cannot read tells the rules nothing.
        self.decisions.extend(decided.transpose()?.into_iter().flatten());
        if row.is_some() {
            self.keep_excerpt(device, version, row);
        }
        Ok(())
    }

    /// Drops the state of a deleted device. Its id may have a device again, which has none of its alarms.
    fn forget(&mut self, device: &DeviceId, at: LogTime, cause: Offset) -> Result<(), Error> {
        self.engine.choose(device, None, &StoredState::default(), at, cause);
        // A replay does not come here, and no state is ahead of the position. So this one has no item of a new device.
        if !rules::remembered(self.storage, self.shard, device)?.is_empty() {
            self.stale.insert(device.clone());
        }
        Ok(())
    }

    /// `version` must be from before `row` was read.
    fn keep_excerpt(&mut self, device: &DeviceId, version: Option<u64>, row: Option<Row<'_>>) {
        self.excerpts.remove(device);
        if let Some(version) = version
            && let Some(excerpt) = row.and_then(|row| self.engine.excerpt(row))
            && let Some(room) = self.excerpt_room.take(device.as_str().len() + excerpt.bytes())
        {
            self.excerpts.insert(device.clone(), (version, excerpt, room));
        }
    }

    /// The records of a device as they are now, which may be newer than the item that is read.
    fn row(&self, device: &DeviceId) -> Result<Option<Records>, Error> {
        self.twins.read(self.storage, self.shard, device)
    }

    fn choose(&mut self, device: &DeviceId, at: LogTime, cause: Offset) -> Result<(), Error> {
        let version = self.recent.twin_version(device);
        let row = self.row(device)?;
        // The records are ahead of the stream, which has not shown the deletion yet.
        if row.as_ref().is_some_and(|it| self.engine.is_former(device, it.0.generation)) {
            self.forget(device, at, cause)?;
        }
        let Self { storage, shard, .. } = *self;
        let known = if self.engine.knows(device) {
            StoredState::default()
        } else if self.stale.contains(device) {
            StoredState { alarms: rules::alarms(storage, shard, device)?, remembered: Vec::new() }
        } else {
            StoredState {
                alarms: rules::alarms(storage, shard, device)?,
                remembered: rules::remembered(storage, shard, device)?,
            }
        };
        let row = row.as_ref().map(Records::row);
        let above = self.tags_above(device)?;
        // Even without rules that need the start, a raise must say whether the mark's own change has caused it.
        let own = row.map(|row| row.device.own_start()).unwrap_or_default();
        let scoping = (&above, own.below(self.start_of(device)?));
        self.decisions.extend(self.engine.choose_below(device, row, scoping, &known, at, cause));
        self.keep_excerpt(device, version, row);
        Ok(())
    }

    /// It reads nothing unless a rule has a scope.
    fn tags_above(&self, id: &DeviceId) -> Result<TagsAbove, Error> {
        let mut tags = TagsAbove::new();
        for above in Scope::above(id).into_iter().filter(|_| self.engine.has_scopes()) {
            let twin = self.twins.twin(self.storage, self.shard, &above)?;
            tags.extend(twin.map(|twin| (above, Arc::clone(&twin.tags))));
        }
        Ok(tags)
    }

    /// Call it after the tags are read, because new ones are stored together with their start.
    fn start_of(&self, id: &DeviceId) -> Result<HistoryCutoff, Error> {
        let Self { storage, shard, .. } = *self;
        let found =
            if self.engine.needs_starts() { state::device(storage, shard, id)? } else { None };
        let Some(found) = found else { return Ok(HistoryCutoff::default()) };
        let scopes = || self.definitions.iter().flat_map(Definitions::reading_scopes).collect();
        tag_history::start_for_any(storage, shard, scopes, &found)
    }

    /// The group that holds the alarm which this decision raises.
    pub(super) fn group_of(&self, decision: &Decision) -> Result<Option<DeviceId>, Error> {
        let Transition::Raise { rule, .. } = &decision.what else { return Ok(None) };
        let Some(group) = &rule.group else { return Ok(None) };
        let row = self.row(&decision.device)?;
        Ok(row.as_ref().and_then(|records| group.of(records.row())))
    }

    /// See [`Engine::postpone`].
    pub(super) fn postpone(&mut self, decision: &Decision, due: LogTime) {
        self.engine.postpone(decision, due);
    }

    /// Call it before [`Self::take_due`], if that may return decisions.
    pub(super) fn add_delayed_actions(&mut self) -> Result<(), Error> {
        let Self { storage, shard, .. } = *self;
        let stored = |decision: &Decision| alarm_of(storage, shard, decision);
        pace::add_delayed(&mut self.decisions, DECISIONS_AT_ONCE, &self.engine, stored)
    }

    /// Tells the engine if a committed decision has left a returned alarm.
    pub(super) fn follow_returned(&mut self, decision: &Decision) -> Result<(), Error> {
        if matches!(decision.what, Transition::Clear(_) | Transition::Record { .. })
            && self.engine.rule_of(decision).is_some_and(|rule| rule.escalation.is_some())
            && let Some(alarm) = alarm_of(self.storage, self.shard, decision)?
        {
            self.engine.follow_returned(&decision.device, &alarm);
        }
        Ok(())
    }

    /// Whether any of the last items concerned a rule.
    pub(super) fn is_concerned(&self) -> bool {
        self.in_vain < ITEMS_AT_ONCE
    }

    /// How many items before this offset it has not read.
    pub(super) fn left(&self, end: Offset) -> u64 {
        end.get().saturating_sub(self.next.get())
    }

    /// What it has read since the last call.
    pub(super) fn take_passed(&mut self) -> Passed {
        let end = self.next.max(self.live_from);
        self.passed.offsets.end = end;
        mem::replace(&mut self.passed, Passed::from(end))
    }

    pub(super) fn take_over_budget(&mut self) -> Vec<(Arc<Definition>, DeviceId)> {
        if let Some((device, count)) = self.engine.take_omitted() {
            self.warn_of_omitted(&device, count);
        }
        self.engine.take_over_budget()
    }

    /// When time alone may have consequences.
    pub(super) fn due(&self) -> Option<LogTime> {
        self.engine.due()
    }

    /// See [`Engine::has_waiting_actions`].
    pub(super) fn has_waiting_actions(&self) -> bool {
        self.engine.has_waiting_actions()
    }

    pub(super) fn is_live(&self) -> bool {
        self.is_live
    }

    /// The sources that a replay would read, and where it would begin.
    pub(super) fn replay(&self) -> (Sources, Offset) {
        (self.engine.sources(), self.saved.from)
    }

    /// Whether a replay would be too long, or might rebuild another state.
    pub(super) fn needs_checkpoint(&self) -> bool {
        let items = self.next.get().saturating_sub(self.saved.from.get());
        let items_max = schedule::replay_items_max(self.engine.unsaved_devices());
        self.engine.needs_checkpoint() || items + self.unsaved_bytes / ITEM_BYTES >= items_max
    }

    /// A page of the states that a replay may not rebuild. The last page is empty, and completes the check.
    pub(super) fn take_unrepeatable(&mut self) -> Vec<(DeviceId, Vec<Remembered>)> {
        let page = self.engine.take_unrepeatable(STATES_AT_ONCE);
        if page.is_empty() {
            let (from, checked) = (self.saved.from, Some((self.next, self.noticed)));
            self.checked = self.unsaved().map(|saved| Saved { from, checked, ..saved });
        }
        page
    }

    pub(super) fn has_new(&self) -> bool {
        self.has_new
    }

    /// What to save, if the rules remember more than what is saved.
    pub(super) fn unsaved(&self) -> Option<Saved> {
        let rules = self.engine.remembering();
        let is_ahead =
            self.is_live && (self.has_new || self.next > self.saved.from) && !rules.is_empty();
        is_ahead.then_some(Saved {
            from: self.next,
            rules,
            unread: self.engine.unread(),
            checked: None,
        })
    }

    /// A part of what the rules remember and is not saved, and whether it is the last.
    pub(super) fn take_unsaved(&mut self) -> (Vec<(DeviceId, Vec<Remembered>)>, bool) {
        let (remembered, is_last) = self.engine.take_unsaved(STATES_AT_ONCE);
        if is_last {
            (self.saved.from, self.has_new, self.unsaved_bytes) = (self.next, false, 0);
            self.checked = None;
        }
        (remembered, is_last)
    }

    /// Whether it has come further than what is committed.
    pub(super) fn is_ahead(&self) -> bool {
        self.next > self.committed
    }

    /// The position, to be noted in memory. All decisions must be committed.
    pub(super) fn progress(&self) -> RulesProgress {
        RulesProgress { runs: self.runs, next: Some(self.next), until: self.noticed }
    }

    pub(super) fn has_decided(&self) -> bool {
        !self.decisions.is_empty() || !self.stale.is_empty()
    }

    /// Empty states that replace those of deleted devices.
    pub(super) fn take_stale(&mut self) -> Vec<(DeviceId, Vec<Remembered>)> {
        mem::take(&mut self.stale).into_iter().map(|device| (device, Vec::new())).collect()
    }

    /// The first decisions, with all that follow from the same item. The position is before the next decision that is left.
    pub(super) fn take_due(&mut self) -> Due {
        let mut bytes = 0;
        let has_room = |decision: &&Decision| {
            let before = bytes;
            bytes += decision.action_bytes();
            before < ACTION_BYTES_AT_ONCE
        };
        let mut count = self.decisions.iter().take(DECISIONS_AT_ONCE).take_while(has_room).count();
        while let [.., last, next] = &self.decisions[..self.decisions.len().min(count + 1)] {
            if count == self.decisions.len() || !last.is_together(next) {
                break;
            }
            count += 1;
        }
        let left = self.decisions.split_off(count);
        let decisions = mem::replace(&mut self.decisions, left);
        let (next, until) = match self.decisions.first() {
            None => (self.next, self.noticed),
            Some(left) => {
                (left.cause.min(self.next), left.at.minus_ms(1).max(self.committed_until))
            }
        };
        // While the rules only read again, the position stays.
        let next = next.max(self.live_from);
        (self.committed, self.committed_until) = (next, until);
        Due { next, until, decisions }
    }
}
