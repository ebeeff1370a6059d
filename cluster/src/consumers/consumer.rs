//! A consumer: reads a shard's stream, hands the messages to its sink, and notes its position.

use std::sync::Arc;
use std::time::Duration;

use drover_core::definitions::{Delivery, Enrichment};
use drover_core::gaps::{Gap, ReaderKind};
use drover_core::ids::{LogTime, Offset};
use drover_core::message::{Sources, StoredMessage, StreamPage};
use drover_core::query::budget::OverBudget;
use drover_core::shard_operations::{SavePosition, ShardOperation};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tracing::debug;

use super::buffer::Buffer;
use super::catch_up::CatchUp;
use super::delivery::Courier;
use super::outlet::Outlet;
use super::twins::Records;
use super::{Batch, Routed, filter, metrics};
use crate::clock::Clock as _;
use crate::raft::timer_coalescing::sleep_aligned;
use crate::shard::leader::ShardLeader;
use crate::storage::records::{consumers, state};
use crate::storage::series::segments::{self, ReaderClass, file};
use crate::storage::series::stream::{self, PageLimit};
use crate::storage::{self, at_length};
use crate::wire::consumer::ConsumerState;
use crate::wire::history::HistoryFile;
use crate::wire::{audit, publication};

/// How often an idle consumer reads a stream that grows with items it does not want.
const LOOK_EVERY: Duration = Duration::from_millis(50);
/// This many items are read faster than the other tasks of the thread are handed over.
const FEW_ITEMS: u64 = 16;
/// How long a position waits to share a log entry. A failover repeats the messages of at most twice this time.
const NOTE_WAIT_MS: u16 = 2_000;
/// How often a consumer notes its position, at most.
const NOTE_EVERY: Duration = Duration::from_secs(1);
/// The same for a contact. Alarms record its messages, so few are repeated, and a quiet contact should cost few log entries.
const CONTACT_NOTE_EVERY: Duration = Duration::from_secs(10);
/// A route catches up after a refusal, and if its messages are so much older than they have to be.
const LATE: Duration = Duration::from_mins(1);

#[derive(Debug)]
pub(crate) struct Consumer {
    pub(super) leader: ShardLeader,
    pub(super) name: String,
    /// The host name of this hub.
    pub(super) hub: Arc<str>,
    pub(super) outlet: Arc<Outlet>,
    /// See [`Routed::restored`]. No consumer starts before a restore has its time.
    restored: Option<LogTime>,
    buffer: Mutex<Option<Buffer>>,
}

/// What a consumer reads at once.
pub(super) struct Page {
    pub(super) messages: Vec<Routed>,
    /// The messages for which the route's condition is over its budget.
    undecided: Vec<StoredMessage>,
    /// Where to read on.
    pub(super) next: Offset,
    /// There were as many messages as the sink takes at once, or the page has ended early.
    pub(super) is_full: bool,
    /// When the first one was stored, even if the route does not want it.
    oldest: Option<LogTime>,
    gap: Option<Gap>,
}

impl Consumer {
    /// `name`: the name of its cursor.
    pub(crate) fn new(
        leader: ShardLeader,
        name: String,
        hub: Arc<str>,
        outlet: Arc<Outlet>,
    ) -> Self {
        let restored = leader.shared.meta().and_then(|meta| meta.restore).map(|last| last.at);
        Self { leader, name, hub, outlet, restored, buffer: Mutex::default() }
    }

    /// Runs until it is dropped, or cannot read the shard any more.
    pub(crate) async fn run(&self) {
        // A new leader may not have applied the last noted position yet.
        if self.leader.catch_up().await.is_err() {
            return;
        }
        // Clear the previous task's error: the sink may be reachable again.
        self.change_state(|state| state.recover(None));
        let (reached, positions) = watch::channel(None);
        tokio::select! {
            biased;
            () = self.note_positions(positions) => {}
            () = self.follow_while_readable(&reached) => {}
        }
    }

    /// Saves the cursor beside the deliveries, which need not wait for it.
    async fn note_positions(&self, mut reached: watch::Receiver<Option<Offset>>) {
        let is_contact = self.outlet.route.contact.is_some();
        let every = if is_contact { CONTACT_NOTE_EVERY } else { NOTE_EVERY };
        let mut noted = None;
        sleep(every).await;
        while reached.wait_for(|next| *next > noted).await.is_ok() {
            let (next, began) = (*reached.borrow(), Instant::now());
            let save = SavePosition { consumer: self.name.clone(), next };
            if self.try_commit(save, NOTE_WAIT_MS).await {
                // While it waited, a save of the older position may have joined the same entry.
                noted = consumers::position(self.leader.storage(), self.leader.shard, &self.name)
                    .unwrap_or(next);
            }
            sleep_until(began + every).await;
        }
    }

    async fn follow_while_readable(&self, reached: &watch::Sender<Option<Offset>>) {
        loop {
            match self.follow(reached).await {
                Ok(()) => return,
                Err(storage::Error::Missing(file)) => self.wait_for(&file).await,
                Err(error) => return self.leader.report_unreadable(&self.name, &error),
            }
        }
    }

    /// Waits until a file of history has arrived, or has left the manifest.
    async fn wait_for(&self, file: &HistoryFile) {
        let ShardLeader { shared, shard, .. } = &self.leader;
        while shared.history.fetch(file, None).await.is_err() && shared.history.lacks(&file.name) {
            shared.consumer_states.set_problem(
                *shard,
                &self.name,
                file.unavailable(),
                shared.clock.now(),
            );
            sleep(NOTE_EVERY).await;
        }
        self.change_state(|state| state.recover(None));
        sleep(LOOK_EVERY).await;
    }

    /// Tells `reached` how far it has delivered.
    async fn follow(&self, reached: &watch::Sender<Option<Offset>>) -> Result<(), storage::Error> {
        let (shard, store) = (self.leader.shard, self.leader.storage());
        // This node may have delivered beyond the cursor, also for an earlier version of the route.
        let delivered = self.leader.shared.consumer_states.get(shard, &self.name).delays.end();
        let mut next = consumers::next(store, shard, &self.name)?.max(delivered);
        let mut end = self.end();
        let Batch { wait, .. } = self.outlet.batch;
        let mut has_waited = wait.is_zero();
        let mut catch_up = None;
        let sources = Sources::of(self.outlet.route.source);
        let mut courier = Courier::new(self)?;
        loop {
            courier.tend_dead_letters().await?;
            let is_few =
                *end.borrow() <= next.plus(FEW_ITEMS) || self.skip(next, sources).is_some();
            if !is_few {
                // Without a permit, or the waiting shards would take all of them from the one that has its segment.
                self.read_ahead(next).await?;
            }
            let permit = self.outlet.batches.acquire().await;
            let read = || self.read(next, usize::MAX);
            let page = if is_few { read() } else { at_length(read) }?;
            if !has_waited && !page.messages.is_empty() && !page.is_full {
                drop((page, permit));
                has_waited = true;
                sleep(wait).await;
                continue;
            }
            has_waited = wait.is_zero();
            if let Some(gap) = page.gap.clone() {
                self.leader.record_gap(gap).await?;
            }
            courier.set_aside(&page.undecided).await?;
            let was_refused = courier.deliver(&page).await?;
            let is_behind = self.report(next, &page, was_refused || catch_up.is_some());
            catch_up.take_if(|_| was_refused || !is_behind);
            let (sent, after, is_full) = (page.messages.len(), page.next, page.is_full);
            drop((page, permit));
            self.buffer.lock().take_if(|buffer| !buffer.has(after));
            reached.send_replace(Some(after));
            if sent == 0 && !is_full {
                sleep_aligned(LOOK_EVERY).await;
            }
            if is_behind {
                let end = *end.borrow();
                let pace = catch_up.get_or_insert_with(|| CatchUp::begin(end));
                sleep_until(pace.next_at(sent, end, self.outlet.route.catch_up)).await;
            }
            // After a full page, the next read reports that the route has caught up, even if it is empty.
            let may_wait = after == next || !is_full;
            next = after;
            if may_wait {
                let grown = end.wait_for(|end| *end > next);
                if courier.has_dead_letters() {
                    drop(timeout(NOTE_EVERY, grown).await);
                } else if grown.await.is_err() {
                    return Ok(());
                }
            }
        }
    }

    /// The offset of the next item of its source.
    pub(super) fn end(&self) -> watch::Receiver<Offset> {
        let reads_audit = consumers::reads_audit(&self.name);
        if reads_audit { self.leader.audit_end() } else { self.leader.stream_end() }
    }

    /// The end of the stream, if no item of these sources is on the way there.
    fn skip(&self, from: Offset, sources: Sources) -> Option<Offset> {
        self.leader.skip(from, sources).filter(|_| !consumers::reads_audit(&self.name))
    }

    /// If the items from this offset on are sealed, waits for their segment and fills the buffer.
    async fn read_ahead(&self, from: Offset) -> Result<(), storage::Error> {
        let (store, shard) = (self.leader.storage(), self.leader.shard);
        if self.buffered(from, |_| ())?.is_some() || !self.is_sealed(from)? {
            return Ok(());
        }
        let sources = Sources::of(self.outlet.route.source);
        segments::prefetch(store, shard, from, sources, ReaderClass::Routes).await;
        let Some(limit) = self.outlet.buffer_limit() else { return Ok(()) };
        let erased = state::stream(store, shard)?.erased;
        let read = at_length(|| stream::read(store, shard, from, limit))?;
        let gap = Gap::in_page(&read, from, sources, || ReaderKind::Route.named(&self.name));
        if let Some(gap) = gap {
            self.leader.record_gap(gap).await?;
        }
        *self.buffer.lock() = Some(Buffer { from, erased, read });
        Ok(())
    }

    /// Reads the buffer, if it has this offset and nothing was erased since it was filled.
    fn buffered<T>(
        &self,
        offset: Offset,
        read: impl FnOnce(&Buffer) -> T,
    ) -> Result<Option<T>, storage::Error> {
        let buffer = self.buffer.lock();
        let Some(buffer) = buffer.as_ref().filter(|it| it.has(offset)) else { return Ok(None) };
        let erased = state::stream(self.leader.storage(), self.leader.shard)?.erased;
        Ok((erased == buffer.erased).then(|| read(buffer)))
    }

    /// Items of its source from an offset on.
    fn items(&self, from: Offset, limit: PageLimit) -> Result<StreamPage, storage::Error> {
        let (store, shard) = (self.leader.storage(), self.leader.shard);
        if let Some(next) = self.skip(from, limit.sources) {
            return Ok(StreamPage { messages: Vec::new(), next, first: from, removed: 0 });
        }
        if !consumers::reads_audit(&self.name) {
            let page = self.leader.recent().page(shard, from, limit);
            return page.map_or_else(|| stream::read(store, shard, from, limit), Ok);
        }
        let (entries, next) =
            storage::records::audit::in_order(store, shard, audit::number(from), limit.messages)?;
        let (mut messages, mut next, mut bytes) = (Vec::new(), audit::offset(next), 0);
        for message in entries.into_iter().map(audit::message) {
            if bytes >= limit.bytes {
                next = message.offset;
                break;
            }
            bytes += message.message.0.len();
            messages.push(message);
        }
        let [start, end] = [from, next].map(audit::number).map(Offset::new);
        let issued = storage::records::audit::head(store, shard)?
            .jumps
            .unwrap_or_default()
            .count(start..end);
        let removed = issued.saturating_sub(messages.len() as u64);
        Ok(StreamPage { messages, next, first: from, removed })
    }

    /// Whether a page that ends here may have room for items that are stored already.
    fn ends_early(&self, next: Offset) -> Result<bool, storage::Error> {
        let ends_buffer = self.buffer.lock().as_ref().is_some_and(|it| it.read.next == next);
        Ok(ends_buffer && next < *self.end().borrow() || self.is_sealed(next)?)
    }

    fn is_sealed(&self, offset: Offset) -> Result<bool, storage::Error> {
        let may_be = offset < *self.end().borrow() && !consumers::reads_audit(&self.name);
        Ok(may_be && offset < segments::sealed_until(self.leader.storage(), self.leader.shard)?)
    }

    /// Reads one batch, and no more than `most` events.
    pub(super) fn read(&self, next: Offset, most: usize) -> Result<Page, storage::Error> {
        let Batch { messages, bytes, .. } = self.outlet.batch;
        let limit = PageLimit {
            messages: messages.min(most),
            bytes,
            sources: Sources::of(self.outlet.route.source),
        };
        let buffered = self.buffered(next, |buffer| buffer.page(next, limit))?;
        let read = buffered.map_or_else(|| self.items(next, limit), Ok)?;
        let gap = Gap::in_page(&read, next, limit.sources, || ReaderKind::Route.named(&self.name));
        let StreamPage { messages: items, next, .. } = read;
        let mut page = Page {
            messages: Vec::new(),
            undecided: Vec::new(),
            next,
            is_full: limit.is_reached_by(&items) || self.ends_early(next)?,
            oldest: items.first().map(|first| first.at),
            gap,
        };
        let (mut parts, mut added_bytes) = (0, 0);
        for stored in items.into_iter().filter(|it| self.outlet.is_concerned(it)) {
            let (after, condition) = (stored.offset.next(), self.outlet.route.condition.as_ref());
            let needs_twin = condition.is_some_and(|condition| condition.needs_twin);
            let records = if needs_twin { self.records(&stored)? } else { None };
            let twin = records.as_ref().map(Records::row);
            parts += file::parts(&stored.message.0);
            match condition.map(|it| filter::is_wanted(it, &stored, twin)) {
                Some(Ok(false)) => {}
                Some(Err(OverBudget)) => page.undecided.push(stored),
                Some(Ok(true)) | None => {
                    let routed = self.enrich(stored, records)?;
                    added_bytes += routed.added_bytes();
                    page.messages.push(routed);
                }
            }
            if parts > file::PARTS_MAX || added_bytes > bytes {
                (page.next, page.is_full) = (after, true);
                break;
            }
        }
        Ok(page)
    }

    fn records(&self, stored: &StoredMessage) -> Result<Option<Records>, storage::Error> {
        let sender = (&stored.device, stored.generation);
        self.outlet.twins.read_at(self.leader.storage(), self.leader.shard, sender, stored.offset)
    }

    /// `records`: those of the message's device, if the condition has read them.
    fn enrich(
        &self,
        mut stored: StoredMessage,
        mut records: Option<Records>,
    ) -> Result<Routed, storage::Error> {
        let enrichments = &self.outlet.route.enrichments;
        if records.is_none() && enrichments.iter().any(Enrichment::needs_twin) {
            records = self.records(&stored)?;
        }
        if self.outlet.route.is_raw && stored.source.has_samples() {
            stored.message = publication::undecoded(stored.message);
        }
        let twin = records.as_ref().map(Records::row);
        let mut routed = Routed::enriched(stored, &self.hub, enrichments, twin);
        routed.restored = self.restored;
        Ok(routed)
    }

    /// Reads an event, whether or not the route's condition still holds for it. `None`: retention has deleted it.
    pub(super) fn read_one(&self, offset: Offset) -> Result<Option<Routed>, storage::Error> {
        let limit = PageLimit { messages: 1, bytes: usize::MAX, sources: Sources::ALL };
        let mut found = self.items(offset, limit)?.messages.into_iter();
        let found = found.find(|stored| stored.offset == offset);
        found.map(|stored| self.enrich(stored, None)).transpose()
    }

    /// Tells operators of a page that is done. Answers whether the route has to catch up.
    fn report(&self, from: Offset, page: &Page, was_behind: bool) -> bool {
        let delay_ms =
            page.oldest.map_or(0, |oldest| self.leader.shared.clock.now().since_ms(oldest));
        let is_late = Duration::from_millis(delay_ms) > self.outlet.batch.wait + LATE;
        let is_behind = page.is_full && (was_behind || is_late);
        let has_sent = !page.messages.is_empty();
        if has_sent {
            metrics::followed(page.messages.len(), delay_ms);
        }
        self.change_state(|state| {
            state.delays.add(from..page.next, delay_ms);
            if has_sent || state.delivery.is_some() {
                state.recover(Some(if is_behind { Delivery::Late } else { Delivery::Timely }));
            }
        });
        is_behind
    }

    /// Changes what operators see of this consumer.
    pub(super) fn change_state(&self, change: impl FnOnce(&mut ConsumerState)) {
        self.leader.shared.consumer_states.change(self.leader.shard, &self.name, change);
    }

    /// Proposes a change until it is committed. A repeat must have no effect.
    pub(super) async fn commit(&self, change: impl ShardOperation + Clone) {
        while !self.try_commit(change.clone(), 0).await {
            sleep(NOTE_EVERY).await;
        }
    }

    async fn try_commit(&self, change: impl ShardOperation, wait_ms: u16) -> bool {
        let done = self.leader.commit_lazily(change, wait_ms).await;
        if let Err(error) = &done {
            debug!(shard = %self.leader.shard, consumer = self.name, %error, "progress was not saved and will be saved later");
        }
        done.is_ok()
    }
}
