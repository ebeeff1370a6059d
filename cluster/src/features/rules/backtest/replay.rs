//! Feeds the stream of one shard to a [`Backtester`]: the columns of segments where they are enough, and messages elsewhere.
//!
//! A device whose samples have not arrived in the order of time is then read again from its history, and sorted.

use std::collections::BTreeMap;
use std::ops::Range;
use std::{iter, mem};

use drover_core::change::Refusal;
use drover_core::definitions::Rule;
use drover_core::device::Device;
use drover_core::ids::{DeviceId, LogTime, Offset, ShardId};
use drover_core::message::{Sources, StoredMessage};
use drover_core::query::fleet::Row;
use drover_core::query::holds::HOLD_MS_MAX;
use drover_core::query::rule_condition::Condition;
use drover_core::query::signal::{Cached, Cells};
use drover_core::readings::Reading;
use drover_core::readings::clock::AHEAD_MS_MAX;
use drover_core::rules::backtest::{Backtester, Sorted, TestedDevice};
use drover_core::twin::Twin;

use super::columns::{NullsEnd, Table, Wanted};
use crate::consumers::metrics;
use crate::error::Error;
use crate::hub::cluster::Cluster;
use crate::hub::streams::{HistoryBounds, ReadLimits};
use crate::reads::devices::ListDevices;
use crate::storage::records::state;
use crate::storage::series::former::Former;
use crate::storage::series::stream;
use crate::storage::{Storage, at_length};
use crate::wire::conditions::{Body, with_item};

const ITEMS_AT_ONCE: u64 = 10_000;
const BYTES_AT_ONCE: u32 = 4 * 1024 * 1024;
const DEVICES_AT_ONCE: u32 = 1_000;
const HISTORY_AT_ONCE: u32 = 1_000;
const NEVER: LogTime = LogTime::new(u64::MAX);
/// The memory of a shard's twins, beyond [`SMALL_TWIN_BYTES`] each.
const TWINS_BYTES_MAX: usize = 128 << 20;
const SMALL_TWIN_BYTES: usize = 32 << 10;

type Records = Box<(Device, Twin)>;

pub(super) struct Replay<'a> {
    cluster: &'a Cluster,
    shard: ShardId,
    /// The end of the test.
    end: Offset,
    until: LogTime,
    /// This node's replica, if it has applied everything up to the end.
    current: Option<&'a dyn Storage>,
    former: Former,
    rule: &'a Rule,
    tester: &'a mut Backtester,
    /// With their records, if the rule reads twins. `None`: the rule does not concern it, or it is deleted.
    devices: BTreeMap<DeviceId, Option<(TestedDevice, Option<Records>)>>,
    twins_bytes: usize,
}

fn row((device, twin): &(Device, Twin)) -> Row<'_> {
    Row { device, twin }
}

/// Shows the samples of an item from a time on, or the item itself if the rule reads no samples.
pub(super) fn with_samples(
    rule: &Rule,
    stored: &StoredMessage,
    twin: Option<Row<'_>>,
    from: LogTime,
    mut look: impl FnMut(&Cached<'_, '_>, LogTime),
) {
    let body =
        if rule.conditions().any(Condition::needs_body) { Body::Samples } else { Body::Unread };
    with_item(stored, body, twin.as_ref().map(Row::scope), |item| {
        for (at, sample) in item.samples(stored.at).filter(|(at, _)| *at >= from) {
            look(&sample, at);
        }
    });
}

impl<'a> Replay<'a> {
    pub(super) fn new(
        cluster: &'a Cluster,
        shard: ShardId,
        (end, until): (Offset, LogTime),
        rule: &'a Rule,
        tester: &'a mut Backtester,
    ) -> Self {
        let current = cluster
            .local_store(shard)
            .filter(|store| state::stream(*store, shard).is_ok_and(|stream| stream.next >= end));
        let (former, devices) = Default::default();
        Self { cluster, shard, end, until, current, former, rule, tester, devices, twins_bytes: 0 }
    }

    pub(super) async fn run(mut self) -> Result<(), Error> {
        self.former = self.cluster.unscoped().former(self.shard).await?;
        let (looks_back_to, until) = (self.tester.looks_back_to(), self.until);
        if self.rule.watches_silent_devices() {
            let kept_from = self.kept_from(until).await?;
            self.meet_all(looks_back_to.max(kept_from)).await?;
        }
        for offsets in self.offsets(looks_back_to).await? {
            self.take_range(offsets.start..offsets.end.min(self.end)).await?;
        }
        for (id, met) in mem::take(&mut self.devices) {
            let Some((mut device, records)) = met else { continue };
            let twin = records.as_deref().map(row);
            if device.is_disordered() {
                self.retake(&id, &mut device, twin).await?;
            }
            Box::pin(self.seed(&id, &mut device, twin)).await?;
            self.tester.leave(device, until);
        }
        Ok(self.tester.check()?)
    }

    /// Tests one device from its own history. Returns whether the rule concerns it.
    pub(super) async fn run_one(mut self, row: Row<'_>) -> Result<bool, Error> {
        self.former = self.cluster.unscoped().former(self.shard).await?;
        let from = self.tester.looks_back_to();
        // Neither deleted messages nor a hidden past are silence.
        let at = from.max(self.kept_from(self.until).await?).max(row.device.status_updated);
        let at = at.max(self.cluster.start_of(&row.device.id).await?.at);
        let Some(mut device) = self.tester.meet(row, at) else {
            self.tester.check()?;
            return Ok(false);
        };
        self.retake(&row.device.id, &mut device, Some(row)).await?;
        Box::pin(self.seed(&row.device.id, &mut device, Some(row))).await?;
        at_length(|| self.tester.leave(device, self.until));
        self.tester.check()?;
        Ok(true)
    }

    async fn retake(
        &mut self,
        id: &DeviceId,
        device: &mut TestedDevice,
        twin: Option<Row<'_>>,
    ) -> Result<(), Error> {
        let sorted = self.sorted(id, self.tester.looks_back_to()).await?;
        at_length(|| self.tester.retake(device, sorted, twin));
        Ok(())
    }

    /// Tests a device again if a value has held since before the look-back.
    async fn seed(
        &mut self,
        id: &DeviceId,
        device: &mut TestedDevice,
        twin: Option<Row<'_>>,
    ) -> Result<(), Error> {
        let (from, mut earlier) = (self.tester.looks_back_to(), Vec::new());
        for name in device.unknown().clone() {
            let last =
                self.cluster.last_reading(id, &name, from.minus_ms(HOLD_MS_MAX)..from).await?;
            let offset = Offset::default();
            earlier.extend(last.map(|(at, value)| Reading {
                at,
                offset,
                name,
                value,
                clock: None,
            }));
        }
        if !earlier.is_empty() && self.tester.seed(device, earlier) {
            self.retake(id, device, twin).await?;
        }
        Ok(())
    }

    fn nulls(&self) -> NullsEnd {
        if self.tester.may_end_values(self.devices.values().flatten().map(|(device, _)| device)) {
            NullsEnd::Values
        } else if self.tester.is_holding() {
            NullsEnd::Booleans
        } else {
            NullsEnd::Nothing
        }
    }

    fn sources(&self) -> Sources {
        if self.rule.reads_samples() { Sources::SAMPLES } else { Sources::of(self.rule.source) }
    }

    /// The parts of the stream that may have items from this time on.
    async fn offsets(&self, from: LogTime) -> Result<Vec<Range<Offset>>, Error> {
        if self.rule.reads_samples() {
            return self.cluster.unscoped().measured_offsets(self.shard, from..NEVER).await;
        }
        let start = self.cluster.offset_at(self.shard, from.minus_ms(AHEAD_MS_MAX)).await?;
        Ok(iter::once(start..self.end).collect())
    }

    async fn take_range(&mut self, Range { start, end }: Range<Offset>) -> Result<(), Error> {
        let wanted = Wanted::of(self.rule);
        // `opened` is the end of the last segment that was opened.
        let (mut next, mut opened) = (start, start);
        while next < end {
            let wanted = wanted.as_ref().filter(|_| next >= opened);
            let found = wanted.and_then(|wanted| at_length(|| self.segment(wanted, next..end)));
            opened = found.as_ref().map_or(opened, |(end, _)| *end);
            next = match found.and_then(|(_, table)| table) {
                Some(table) => self.take_table(&table).await.map(|()| opened)?,
                // The columns of the next segment may be enough again.
                None if next < opened => self.take_page(next..opened.min(end)).await?,
                None => self.take_page(next..end).await?,
            };
            self.tester.check()?;
            // Nothing above has to wait, and a caller that has gone must be able to end the test.
            tokio::task::yield_now().await;
        }
        Ok(())
    }

    /// All samples of a device from a time on.
    async fn sorted(&self, id: &DeviceId, from: LogTime) -> Result<Sorted, Error> {
        let mut sorted = Sorted::new(self.rule);
        let (times, mut next) = (from.minus_ms(AHEAD_MS_MAX)..NEVER, Offset::default());
        while next < self.end {
            let bounds =
                HistoryBounds { times: times.clone(), from: self.former.skip(id.as_str(), next) };
            let mut page =
                self.cluster.history(id, bounds, HISTORY_AT_ONCE, self.sources()).await?;
            next = page.last().map_or(self.end, |last| last.offset.next());
            page.retain(|stored| stored.offset < self.end);
            let mut has_room = true;
            at_length(|| {
                self.former.mark(&mut page);
                for stored in page.iter().filter(|stored| !self.former.has(stored)) {
                    with_samples(self.rule, stored, None, from, |sample, at| {
                        has_room = has_room && sorted.add(sample, at, stored.at);
                    });
                }
            });
            if !has_room {
                let problem =
                    format!("{id} has too many samples to sort them: test a shorter time");
                return Err(Error::Invalid { field: "since".to_owned(), problem });
            }
            metrics::tested_messages(page.len());
            tokio::task::yield_now().await;
        }
        Ok(sorted)
    }

    /// From when on the stream is kept. Messages that retention has deleted are no silence.
    async fn kept_from(&self, until: LogTime) -> Result<LogTime, Error> {
        let limits =
            ReadLimits { messages_max: 1, bytes_max: 1, wait_ms: 0, sources: Sources::ALL };
        let page =
            self.cluster.unscoped().read_stream(self.shard, Offset::default(), limits).await?;
        let oldest = page.messages.first().map_or(until, |oldest| oldest.at);
        Ok(if page.first == Offset::default() { LogTime::default() } else { oldest })
    }

    /// The end of the segment with the first offset, and its rows within the offsets if columns are enough.
    fn segment(&self, wanted: &Wanted, offsets: Range<Offset>) -> Option<(Offset, Option<Table>)> {
        let store = self.cluster.local_store(self.shard)?;
        let segment = stream::segment_at(store, self.shard, offsets.start).ok()??;
        let table = if self.former.is_in(&segment) {
            None
        } else {
            wanted.read(&segment, &offsets, self.nulls())
        };
        Some((segment.end(), table))
    }

    async fn take_table(&mut self, table: &Table) -> Result<(), Error> {
        let (Table { devices, times, received, columns }, from) =
            (table, self.tester.looks_back_to());
        for (id, _) in devices {
            self.meet(id, self.until).await?;
        }
        at_length(|| {
            for (id, rows) in devices {
                let Some(Some((device, records))) = self.devices.get_mut(id) else { continue };
                let twin = records.as_deref().map(row);
                for (row, at) in rows.clone().zip(&times[rows.clone()]) {
                    if *at >= from {
                        self.tester.take(device, &Cells { columns, row, twin }, *at, received[row]);
                    }
                }
            }
        });
        metrics::tested_rows(devices.iter().map(|(_, rows)| rows.len()).sum());
        Ok(())
    }

    /// Answers where to go on.
    async fn take_page(&mut self, Range { start, end }: Range<Offset>) -> Result<Offset, Error> {
        let limits = ReadLimits {
            messages_max: ITEMS_AT_ONCE.min(end.get() - start.get()) as u32,
            bytes_max: BYTES_AT_ONCE,
            wait_ms: 0,
            sources: self.sources(),
        };
        let mut page = self.cluster.scan_stream(self.shard, &(start..end), limits).await?;
        page.messages.retain(|stored| !self.former.has(stored));
        self.former.mark(&mut page.messages);
        for stored in &page.messages {
            self.meet(&stored.device, self.until).await?;
        }
        let from = self.tester.looks_back_to();
        at_length(|| page.messages.iter().for_each(|stored| self.take(stored, from)));
        metrics::tested_messages(page.messages.len());
        Ok(if page.next > start { page.next.min(end) } else { end })
    }

    fn take(&mut self, stored: &StoredMessage, from: LogTime) {
        let Some(Some((device, records))) = self.devices.get_mut(&stored.device) else { return };
        with_samples(self.rule, stored, records.as_deref().map(row), from, |sample, at| {
            self.tester.take(device, sample, at, stored.at);
        });
    }

    /// Begins to watch a device that is new to the test, if the rule concerns it as it is now. Its first sample may be earlier.
    async fn meet(&mut self, id: &DeviceId, at: LogTime) -> Result<(), Error> {
        if !self.devices.contains_key(id) {
            let met = self.records(id).await?.map(Box::new).and_then(|records| {
                let device = self.tester.meet(row(&records), at)?;
                Some((device, self.tester.needs().twin.then_some(records)))
            });
            if let Some((_, Some(records))) = &met {
                self.twins_bytes += records.1.footprint().saturating_sub(SMALL_TWIN_BYTES);
            }
            if self.twins_bytes > TWINS_BYTES_MAX {
                let problem = format!(
                    "the twins of {id} and others are too large for a test: select fewer devices"
                );
                return Err(Error::Invalid { field: "devices".to_owned(), problem });
            }
            self.devices.insert(id.clone(), met);
            tokio::task::coop::consume_budget().await;
        }
        Ok(())
    }

    /// `None`: the device was deleted since.
    async fn records(&self, id: &DeviceId) -> Result<Option<(Device, Twin)>, Error> {
        let shard = self.shard;
        let local =
            |store| state::device(store, shard, id).ok()?.zip(state::twin(store, shard, id).ok()?);
        if let Some(both) = self.current.and_then(local) {
            return Ok(Some(both));
        }
        let both = async { Ok((self.cluster.device(id).await?, self.cluster.twin(id).await?)) };
        match both.await {
            Err(error) if error == Error::Refused(Refusal::not_found(id)) => Ok(None),
            both => both.map(Some),
        }
    }

    async fn meet_all(&mut self, at: LogTime) -> Result<(), Error> {
        // The list of devices leaves out assets.
        for asset in self.cluster.all_definitions(drover_core::definitions::Kind::Asset) {
            let Ok(id) = asset.name.parse::<DeviceId>() else { continue };
            if self.cluster.shard_of(&id)? == self.shard {
                self.meet(&id, at.max(asset.created)).await?;
            }
        }
        let (mut after, unscoped) = (None, self.cluster.unscoped());
        loop {
            let mut page =
                unscoped.read(self.shard, ListDevices { after, limit: DEVICES_AT_ONCE }).await?;
            let mut covered = BTreeMap::new();
            if let Some(scope) = self.cluster.scope() {
                let listed = page.items.iter().map(|device| device.id.clone()).collect();
                covered = Box::pin(unscoped.visible(scope, listed)).await?;
                page.items.retain(|device| covered.contains_key(&device.id));
            }
            for device in &page.items {
                // A device that was disabled could not send.
                let at = at.max(device.status_updated);
                // A hidden past is no silence.
                let at = covered.get(&device.id).map_or(at, |it| at.max(it.start.at));
                self.meet(&device.id, at).await?;
                for module in &device.modules {
                    let id = device.id.module(module);
                    let since =
                        self.records(&id).await?.map_or(at, |(module, _)| module.status_updated);
                    self.meet(&id, at.max(since)).await?;
                }
            }
            after = page.next;
            if after.is_none() {
                return Ok(());
            }
        }
    }
}
