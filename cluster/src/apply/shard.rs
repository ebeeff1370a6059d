//! The applied state of a shard: loads the records that a change needs, calls the core, and collects the writes.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use drover_core::audit::Pending;
use drover_core::broker::{BrokerWrite, RelayBatch};
use drover_core::change::{
    Batch, Change, DeadLetter, DeviceChange, Effect, Outcome, Refusal, StreamChange, Thinning,
};
use drover_core::ids::{DeviceId, LogTime, Offset, ShardId};
use drover_core::mutants::{Mutation, is_planted};
use drover_core::outages::Outages;
use drover_core::readings::corrections::Correction;
use drover_core::shard::{Records, apply_device};
use drover_core::shard_operations::{EraseItems, Replace, ShardWrite, Transaction};
use drover_core::stream::Stream;
use tokio::sync::watch;

use super::audit::AuditLog;
use super::chunk::{self, ChunkBuilder, Origin};
use super::recent::Recorder;
use super::record_cache::Feed;
use super::response::Applied;
use super::run_index::RunIndex;
use super::source_ends::SourceEnds;
use super::stream_tail::Publisher;
use super::tag_history::TagHistories;
use super::view::ShardView;
use super::working_set::WorkingSet;
use super::{broker, mailbox, mutant, thinning};
use crate::metrics;
use crate::storage::records::broker::{Ledger, Name};
use crate::storage::records::{
    consumers, dead_letters, fleet, jobs, rules, shared_subscriptions, state,
};
use crate::storage::series::former::{Reuse, has_items};
use crate::storage::series::segments::truncation::{self, Cause};
use crate::storage::series::{corrections, extents, losses, manifest, rollups, spill};
use crate::storage::{self, Error, Order, ScanLimit, Storage, Table, Write, keys};
use crate::wire::record;

/// One counter for the process, so that a replica that starts again repeats no version.
static TAGS_VERSIONS: AtomicU64 = AtomicU64::new(1);

fn model_id(records: &Records) -> Option<Box<str>> {
    records.device.as_ref()?.model_id.clone()
}

#[derive(Debug)]
pub(crate) struct ShardState {
    shard: ShardId,
    storage: Arc<dyn Storage>,
    records: WorkingSet,
    tag_histories: TagHistories,
    ledger: Ledger,
    stream: Stream,
    /// As they were last written.
    outage_lists: Outages,
    /// Collected, and not stored yet.
    writes: Vec<Write>,
    reuse: Reuse,
    index: RunIndex,
    /// The collected writes change the manifest or the extents.
    has_replaced: bool,
    /// They change tags or model ids.
    has_retagged: bool,
    tags_version: Arc<AtomicU64>,
    stream_end: watch::Sender<Offset>,
    source_ends: SourceEnds,
    tail: Publisher,
    held: Feed,
    recorder: Recorder,
    audit: AuditLog,
}

impl ShardState {
    /// The state is empty until [`Self::load`].
    pub(crate) fn new(storage: Arc<dyn Storage>, shard: ShardId) -> (Self, ShardView) {
        let (stream_end, end) = watch::channel(Offset::default());
        let (tail, readers) = Publisher::new();
        let (records, stream) = (WorkingSet::new(Arc::clone(&storage), shard), Stream::default());
        let (ledger, writes, reuse) = (Ledger::new(&storage, shard), Vec::new(), Reuse::default());
        let held = Feed::default();
        let recorder = Recorder::new(shard);
        let (audit, audit_end) = AuditLog::new(shard);
        let source_ends = SourceEnds::default();
        let view = ShardView {
            stream_end: end,
            audit_end,
            source_ends: source_ends.clone(),
            tags_version: Arc::default(),
            tail: readers,
            held: held.held(),
            recent: recorder.recent(),
        };
        let state = Self {
            shard,
            tag_histories: TagHistories::new(Arc::clone(&storage), shard),
            storage,
            records,
            ledger,
            stream,
            outage_lists: Outages::default(),
            writes,
            reuse,
            index: RunIndex::new(shard),
            has_replaced: false,
            has_retagged: false,
            tags_version: Arc::clone(&view.tags_version),
            stream_end,
            source_ends,
            tail,
            held,
            recorder,
            audit,
        };
        (state, view)
    }

    pub(crate) fn load(&mut self) -> Result<(), Error> {
        self.held.clear();
        self.recorder.clear();
        self.records = WorkingSet::new(Arc::clone(&self.storage), self.shard);
        self.tag_histories = TagHistories::new(Arc::clone(&self.storage), self.shard);
        self.stream = state::stream_with_outages(&*self.storage, self.shard)?;
        self.outage_lists = self.stream.outages().clone();
        self.index.load(&*self.storage, &self.stream)?;
        self.source_ends.load(self.stream.next);
        self.audit.load(&*self.storage)?;
        self.has_retagged = true;
        self.publish();
        Ok(())
    }

    pub(crate) fn unstored_writes(&self) -> usize {
        self.writes.len() + self.ledger.unstored_writes()
    }

    /// Adds the collected writes to a batch. Call [`Self::stored`] once that is written.
    pub(crate) fn take_writes(&mut self, writes: &mut Vec<Write>) {
        let first = writes.len();
        writes.append(&mut self.writes);
        self.records.write(writes);
        writes.extend(self.tag_histories.take_writes());
        writes.extend(self.ledger.take_writes());
        writes.extend(self.audit.write());
        state::write_stream(self.shard, &mut self.stream, &mut self.outage_lists, writes);
        self.held.storing(&writes[first..]);
        self.recorder.storing(&writes[first..]);
    }

    /// Publishes the state.
    pub(crate) fn stored(&mut self) {
        self.records.settle();
        self.index.stored(&self.stream);
        self.audit.stored();
        self.reuse = Reuse::default();
        self.has_replaced = false;
        self.publish();
    }

    fn publish(&mut self) {
        if std::mem::take(&mut self.has_retagged) {
            self.tags_version
                .store(TAGS_VERSIONS.fetch_add(1, Ordering::Relaxed), Ordering::Release);
        }
        self.held.stored();
        self.recorder.stored(&self.stream);
        self.tail.publish();
        let next = self.stream.next;
        self.stream_end.send_if_modified(|seen| std::mem::replace(seen, next) != next);
    }

    /// `bytes`: the size of the log entry.
    pub(crate) fn apply(
        &mut self,
        batch: Batch,
        bytes: usize,
        keeps_tags: Option<bool>,
    ) -> Result<Applied, Error> {
        self.tag_histories.is_asked = keeps_tags.is_some();
        let before = self.stream.at;
        let mut at = self.stream.advance(batch.at);
        if is_planted(Mutation::LocalClock) {
            at = mutant::local_time(at);
        }
        if let Some(outages) = &mut self.stream.outages
            && !batch.changes.iter().all(Change::frees_room)
        {
            outages.hear(at);
        }
        let mut chunk = ChunkBuilder::new(self.stream.next, at);
        let mut outcomes = Vec::with_capacity(batch.changes.len());
        let mut effects = Vec::new();
        if at < before {
            effects.push(Effect::TimeSetBack { from: before, to: at });
        }
        for change in batch.changes {
            let (outcome, effect) = match &change {
                Change::Device(id, change) | Change::AuditedDevice(id, change, _) => {
                    self.apply_device(&mut chunk, id, change, at)?
                }
                Change::Stream(change) | Change::AuditedStream(change, _) => {
                    self.apply_stream(&mut chunk, change, at)?
                }
            };
            if let Change::AuditedDevice(.., record) | Change::AuditedStream(_, record) = change
                && outcome.is_ok()
            {
                let pending = Pending { time: at, record: *record, index: None, former: None };
                self.audit.append(&pending, &mut self.writes);
            }
            outcomes.push(outcome);
            effects.extend(effect);
        }
        if let Some(chunk) = chunk.finish() {
            self.index.add(&chunk, &mut self.writes);
            self.writes.push(chunk::put(self.shard, &chunk));
            self.source_ends.add(&chunk);
            let chunk = Arc::new(chunk);
            self.recorder.add(&chunk, bytes);
            self.tail.add(chunk, bytes);
        }
        self.index.finish(&*self.storage, &mut self.stream, &mut self.writes)?;
        Ok(Applied { outcomes, effects })
    }

    /// Applies a shard operation together with its changes of devices.
    fn apply_stream(
        &mut self,
        chunk: &mut ChunkBuilder,
        change: &StreamChange,
        at: LogTime,
    ) -> Result<(Outcome, Vec<Effect>), Error> {
        // Earlier entries are stored by now, but a cut would not see what this entry has replaced.
        if self.has_replaced && change.facts().reads_chunks {
            return Ok((Err(Refusal::HistoryChanged), Vec::new()));
        }
        let mut transaction = Transaction { at, ..Transaction::default() };
        if let Some(job) = change.facts().job {
            transaction.job = jobs::progress(&*self.storage, &self.writes, self.shard, job)?;
        }
        let next = self.stream.next;
        let outcome = change.apply(&mut self.stream, &mut transaction);
        chunk.skip(self.stream.jumps().skipped(next..self.stream.next));
        let (mut outcomes, mut effects) = (Vec::new(), Vec::new());
        if outcome.is_ok() {
            for (device, change) in &transaction.follows {
                let (outcome, more) = match device.check(self.records.generation(&device.id)?) {
                    Ok(()) => self.apply_device(chunk, &device.id, change, at)?,
                    Err(refusal) => (Err(refusal), Vec::new()),
                };
                outcomes.push(outcome);
                effects.extend(more);
            }
            change.finish(&outcomes, &mut transaction);
            transaction.writes.into_iter().try_for_each(|write| self.write(write))?;
        }
        Ok((outcome, effects))
    }

    fn write(&mut self, write: ShardWrite<'_>) -> Result<(), Error> {
        let (shard, writes) = (self.shard, &mut self.writes);
        match write {
            ShardWrite::DropMessages(before) => self.drop_before(before)?,
            ShardWrite::Replace(replace) => self.replace(replace)?,
            ShardWrite::Incomplete(mark) => {
                self.has_replaced = true;
                writes.push(losses::mark(&*self.storage, shard, mark)?);
            }
            ShardWrite::Extents(set) => {
                self.has_replaced = true;
                writes.extend(extents::writes(shard, set));
            }
            ShardWrite::EraseRollups(thinning) => self.finish_erasure(thinning)?,
            ShardWrite::Thin(thinning) => self.thin(thinning, Cause::Retention)?,
            ShardWrite::Erase(thinning) => self.thin(thinning, Cause::Erasure)?,
            ShardWrite::EraseDerived(device) => {
                broker::drop_retained(&mut self.ledger, device)?;
            }
            ShardWrite::EraseItems(step) => self.erase_items(step)?,
            ShardWrite::DropFeedback(before) => writes.push(mailbox::drop_feedback(shard, before)),
            ShardWrite::Position(name, next) => writes.push(consumers::write(shard, name, next)),
            ShardWrite::DeadLetter(name, letter) => {
                writes.push(dead_letters::add(shard, name, letter));
            }
            ShardWrite::DropDeadLetters(name, offsets) => {
                writes.push(dead_letters::remove(shard, name, &offsets));
            }
            ShardWrite::Gap(gap) => {
                storage::records::gaps::change(&*self.storage, writes, shard, |all| {
                    all.add(&gap, &self.stream)
                })?;
            }
            ShardWrite::ForgetGaps(reader) => {
                storage::records::gaps::change(&*self.storage, writes, shard, |all| {
                    all.0.remove(&reader).is_some()
                })?;
            }
            ShardWrite::Rules(run) => writes.extend(rules::run_writes(shard, run)),
            ShardWrite::Job(job, progress, tasks) => {
                writes.extend(jobs::writes(shard, job, &progress, &tasks));
            }
            ShardWrite::DropJobs(before) => writes.push(jobs::forget(shard, before)),
            ShardWrite::DropRelayBatches { home, after, through } => {
                let relay_batches = self.ledger.take_relay_batches(home, after, through)?;
                self.stream
                    .relays()
                    .release(home, relay_batches.iter().map(RelayBatch::bytes).sum());
            }
            ShardWrite::ExpireRetained(topic, now) => {
                broker::expire(&mut self.ledger, &self.stream, topic, now)?;
            }
            ShardWrite::ExpireReceipts(id, at) => {
                broker::expire_receipts(&mut self.ledger, id, at)?;
            }
            ShardWrite::Audit(pending) => self.audit.append(pending, writes),
            ShardWrite::RenumberAudit(restore) => self.audit.renumber(restore),
            ShardWrite::TrimAudit(trim) => storage::records::audit::trim(shard, trim, writes),
            ShardWrite::Share(save) => writes.push(shared_subscriptions::write(shard, save)),
            ShardWrite::Hint(hash, device) => {
                self.ledger.set(Name::Hint(hash), device.map(record::encode));
            }
        }
        Ok(())
    }

    /// Applies a change of one identity, and the changes of others that follow from it.
    fn apply_device(
        &mut self,
        chunk: &mut ChunkBuilder,
        id: &DeviceId,
        change: &DeviceChange,
        at: LogTime,
    ) -> Result<(Outcome, Vec<Effect>), Error> {
        if let DeviceChange::Telemetry(telemetry) = change
            && let Some(origin) = self.records.accepted(id, telemetry.sender)
        {
            let applied = telemetry.apply_accepted(&mut self.stream);
            chunk.add(id, origin, applied.appended);
            return Ok((applied.outcome, applied.effects));
        }
        let offset = self.stream.next;
        let (outcome, mut effects) = self.load_and_apply(chunk, id, change, at)?;
        if let (DeviceChange::Import(import), Ok(_)) = (change, &outcome)
            && let Some((action, selection)) = import.correction.as_deref().cloned()
        {
            let generation = import.seen.generation;
            let correction = Correction { offset, at, generation, action, selection };
            self.writes.push(corrections::put(self.shard, id, &correction));
            effects.push(Effect::Corrected);
        }
        Ok((outcome, effects))
    }

    fn load_and_apply(
        &mut self,
        chunk: &mut ChunkBuilder,
        id: &DeviceId,
        change: &DeviceChange,
        at: LogTime,
    ) -> Result<(Outcome, Vec<Effect>), Error> {
        let refusing = self.records.refusing(id, change)?;
        let records = self.records.load(id, change, at)?;
        if let DeviceChange::Deliver(relay_batch) = change {
            records.broker = broker::load_retainers(&self.ledger, relay_batch)?;
        } else if let Some(device) = records.device.as_ref() {
            records.broker = broker::load(&self.ledger, self.shard, device, change, refusing, at)?;
            if matches!(change, DeviceChange::Delete(_)) {
                records.former = Some(self.reuse.of(&*self.storage, self.shard, id)?);
            }
        }
        let (next, feedback_from) = (self.stream.next, self.stream.feedback.next);
        let origin =
            |records: &Records| records.device.as_ref().map(|device| Origin::new(device, change));
        let kept = |records: &Records| records.deletions.as_ref().map_or(0, Vec::len);
        let (before, kept_before) = (origin(records), kept(records));
        let model_before = model_id(records);
        let tagged = self.tag_histories.before(records, change);
        let mut applied = apply_device(records, &mut self.stream, id, change, at);
        self.tag_histories.follow((id, change), tagged, (&mut *records, &applied), &self.stream)?;
        self.has_retagged |= applied.retagged.is_some() || model_id(records) != model_before;
        records.broker = None;
        let undeleted = records.former.take().filter(|_| before.is_none());
        // A node that stops closes its sessions, and has no time for a first heartbeat.
        if applied.broker.iter().any(|write| matches!(write, BrokerWrite::Timer(_, Some(_)))) {
            self.stream.expect_heartbeats();
        }
        applied.broker.into_iter().try_for_each(|it| broker::write(&mut self.ledger, id, it))?;
        if is_planted(Mutation::HashOrder) {
            mutant::order_by_hash(&mut applied.feedback);
        }
        // This cannot wait for the next flush: by then the device may exist again.
        if id.is_client() {
            // A hidden identity has no items, and rules do not know it.
        } else if before.is_some() && records.device.is_none() {
            self.writes.push(rules::forget(self.shard, id));
            self.writes.extend(self.reuse.deleted(&*self.storage, self.shard, id)?);
        } else if let Some(former) = undeleted {
            self.writes.extend(self.reuse.list(self.shard, id, former));
        } else if before.is_none() && records.device.is_some() && self.stream.retired > 0 {
            if kept(records) < kept_before {
                metrics::evicted_deletions(1);
            }
            let (storage, sealed) = (&*self.storage, self.stream.sealed.until);
            if kept_before > 0
                || self.index.has_in_tail(storage, &self.stream, id)?
                || has_items(storage, &self.writes, self.shard, id, sealed)?
            {
                let earlier = Offset::default()..next;
                self.writes.extend(self.reuse.list(self.shard, id, vec![earlier]));
            }
        }
        let retagged = applied.retagged.as_ref();
        self.writes
            .extend(retagged.into_iter().flat_map(|tags| fleet::writes(self.shard, id, tags)));
        let owner = std::mem::take(&mut records.owner).into_changed();
        if let Some(mailbox) = applied.mailbox {
            let commands = records.commands.as_ref();
            mailbox::write(self.shard, id, commands, mailbox, &mut self.writes);
        }
        mailbox::write_feedback(self.shard, feedback_from, &applied.feedback, &mut self.writes);
        // A deleted device has its origin only before the change, a new one only after it. A group with an alarm has none.
        if !applied.appended.is_empty() {
            let origin = before.or_else(|| origin(records)).unwrap_or_default();
            self.stream.weigh(chunk.add(id, origin, applied.appended));
        }
        if let Some(owner) = owner {
            self.records.put_owner(owner)?;
        }
        self.note_applied(id, change, before.filter(|_| applied.outcome.is_ok()));
        let mut effects = without_values(applied.effects);
        for (id, change) in applied.follows {
            effects.extend(self.apply_device(chunk, &id, &change, at)?.1);
        }
        Ok((applied.outcome, effects))
    }

    /// Updates the working set. `accepted` is the origin of the change, if it has succeeded.
    fn note_applied(&mut self, id: &DeviceId, change: &DeviceChange, accepted: Option<Origin>) {
        if let DeviceChange::Telemetry(telemetry) = change
            && let Some(origin) = accepted
            && telemetry.stays_accepted(id)
        {
            self.records.accept(id, origin);
        }
        if change.facts().twin {
            self.records.weigh_twin(id);
        }
    }

    /// Drops whole chunks from the front of the stream, and their runs from the history.
    fn drop_before(&mut self, before: Offset) -> Result<(), Error> {
        let chunks = manifest::chunks(&*self.storage, self.shard, &(Offset::default()..before))?;
        self.writes.extend(losses::writes(
            &*self.storage,
            self.shard,
            &self.stream,
            &chunks,
            None,
        )?);
        self.writes.extend(corrections::expire(&*self.storage, self.shard, before)?);
        for value in chunks {
            if record::chunk_end(&value) > before {
                break;
            }
            let key = keys::chunk(self.shard, Offset::new(value.first_offset));
            self.writes.push(Write::set(Table::Stream, key, None));
            for (first, run) in storage::series::runs::of_chunk(&value) {
                self.index.removed.add(&value, first, run);
            }
        }
        Ok(())
    }

    fn replace(&mut self, replace: &Replace) -> Result<(), Error> {
        let storage = &*self.storage;
        if let Some(part) = &replace.segment
            && part.offsets.end > storage::series::segments::sealed_until(storage, self.shard)?
            && let Some(segment) =
                storage::series::stream::decode_chunk(part.record.clone())?.segment
        {
            metrics::sealed(segment.items, segment.file.map_or(0, |file| file.bytes));
        }
        if let Some(part) = replace.segment.as_ref().filter(|_| replace.lost_bytes > 0) {
            let lost = manifest::chunks(storage, self.shard, &part.offsets)?;
            self.writes.extend(losses::writes(storage, self.shard, &self.stream, &lost, None)?);
        }
        spill::before_replace(storage, self.shard, replace)?;
        self.writes.extend(manifest::writes(storage, self.shard, replace)?);
        self.has_replaced = true;
        Ok(())
    }

    fn erase_items(&mut self, step: &EraseItems) -> Result<(), Error> {
        let (storage, removed) = (&*self.storage, &mut self.index.removed);
        self.writes.extend(thinning::erase_items(
            storage,
            self.shard,
            &self.stream,
            step,
            removed,
        )?);
        let mut offsets = step.items.keys().copied();
        if let Some(first) = offsets.next() {
            let end = offsets.next_back().unwrap_or(first).next();
            self.erase_answers(first..end, |it| step.items.contains_key(&it.offset))?;
        } else {
            self.erase_answers(Offset::default()..self.stream.first, |it| it.device == step.key)?;
        }
        broker::redact(&mut self.ledger, step)
    }

    fn finish_erasure(
        &mut self,
        Thinning { devices, before, sources, .. }: &Thinning,
    ) -> Result<(), Error> {
        self.tag_histories.erase(devices)?;
        self.writes.extend(rollups::erase(&*self.storage, self.shard, devices)?);
        self.writes.extend(rollups::erase_boundaries(
            &*self.storage,
            self.shard,
            devices,
            *before,
        )?);
        for device in devices {
            self.writes.push(losses::erase(self.shard, device));
            self.writes.push(corrections::erase(self.shard, device));
            self.writes.extend(extents::erase(
                &*self.storage,
                self.shard,
                device,
                *before,
                *sources,
            )?);
        }
        // These writes come first, so they cannot bring back a task that the same entry has removed.
        self.writes.splice(..0, jobs::erase(&*self.storage, self.shard, devices)?);
        self.erase_answers(Offset::default()..*before, |it| devices.contains(&it.device))
    }

    /// Its writes come first, so they cannot bring back a dead letter that the same entry has removed.
    fn erase_answers(
        &mut self,
        offsets: Range<Offset>,
        is_erased: impl Fn(&DeadLetter) -> bool,
    ) -> Result<(), Error> {
        let writes = dead_letters::erase(&*self.storage, self.shard, &offsets, is_erased)?;
        self.writes.splice(..0, writes);
        Ok(())
    }

    /// Drops the messages of some devices or sources and keeps their offsets.
    fn thin(&mut self, thinning: &Thinning, cause: Cause) -> Result<(), Error> {
        let Thinning { from, before, .. } = thinning;
        let range = keys::chunk(self.shard, *from)..keys::chunk(self.shard, *before);
        let found = self.storage.scan(Table::Stream, range, Order::Ascending, ScanLimit::NONE)?;
        let chunks =
            found.into_iter().map(|(_, value)| storage::series::stream::decode_chunk(value));
        let former = storage::series::stream::chunk_before(&*self.storage, self.shard, *from)?;
        let chunks = chunks.collect::<Result<Vec<_>, _>>()?;
        let extent = if thinning.devices.is_empty() {
            *from..*before
        } else {
            extents::hull(&*self.storage, self.shard, &thinning.devices, thinning.sources)?
        };
        let all = former.iter().chain(&chunks);
        let mut affected: Vec<_> = all
            .filter_map(|chunk| truncation::thin_segment(chunk, thinning, &extent, cause))
            .collect();
        self.writes.extend(affected.iter().map(|thinned| chunk::put(self.shard, thinned)));
        let segments = affected.len();
        affected.extend(chunks.into_iter().filter(|chunk| chunk.segment.is_none()));
        if cause == Cause::Retention {
            let (storage, stream) = (&*self.storage, &self.stream);
            self.writes.extend(losses::writes(
                storage,
                self.shard,
                stream,
                &affected,
                Some(thinning),
            )?);
        }
        let chunks = affected.split_off(segments);
        let removed = &mut self.index.removed;
        self.writes.extend(thinning::thin(self.shard, former, chunks, thinning, removed));
        Ok(())
    }
}

/// Effects wait until all entries of a batch are applied, and then in the queues of live readers.
fn without_values(mut effects: Vec<Effect>) -> Vec<Effect> {
    for effect in &mut effects {
        if let Effect::Notify(happened) = effect {
            happened.event.drop_values();
        }
    }
    effects
}
