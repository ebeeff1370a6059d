//! Methods of the [`Cluster`] handle that keep the past of a device from readers: its erasure, and the messages of a former device
//! with the same id.

use std::collections::BTreeSet;
use std::ops::Range;

use drover_core::change::Refusal;
use drover_core::ids::{DeviceId, GenerationId, LogTime, Offset, ShardId};
use drover_core::message::{Sources, StoredMessage};

use crate::error::Error;
use crate::hub::cluster::Cluster;
use crate::reads::devices::GetCredentials;
use crate::reads::history::{GetFormer, ListRemembered, PlanErasure};
pub use crate::storage::former::Former;
use crate::storage::{state, stream};

/// How often a step is planned again when retention or another erasure has overtaken it.
const ATTEMPTS_MAX: usize = 64;
const PAGE: u32 = 1_000;

impl Cluster {
    /// Erases the messages, events and rollups of a module, or of a device and all modules that it has ever had. The device may have
    /// been deleted. Returns the size of the erased items.
    ///
    /// Success: durable on a majority. Each replica then removes the data from its disk (`controllers::scrub`).
    pub async fn erase(&self, device: &DeviceId) -> Result<u64, Error> {
        let (shard, mut bytes) = (self.shard_of(device)?, 0);
        let (mut devices, mut after) = (BTreeSet::from([device.clone()]), None);
        loop {
            devices
                .extend(self.read(shard, ListRemembered { device: device.clone(), after }).await?);
            after = devices.last().cloned();
            if after.is_none() {
                return Ok(bytes);
            }
            bytes += self.erase_all(shard, std::mem::take(&mut devices)).await?;
        }
    }

    async fn erase_all(&self, shard: ShardId, devices: BTreeSet<DeviceId>) -> Result<u64, Error> {
        let state = self.stream_state(shard).await?;
        let (mut left, mut bytes, mut attempt) = (state.first..state.next, 0, 1);
        loop {
            let plan = PlanErasure { devices: devices.clone(), left: left.clone() };
            let step = self.read(shard, plan).await?;
            // Even if the leader has found nothing: a file of some replica may have rows that retention has only hidden.
            match self.ask_shard(shard, step.clone()).await {
                Err(Error::Refused(Refusal::HistoryChanged)) if attempt < ATTEMPTS_MAX => {
                    attempt += 1;
                    continue;
                }
                outcome => outcome?,
            }
            (left.start, bytes, attempt) = (step.thinning.before, bytes + step.bytes, 1);
            if step.is_last {
                return Ok(bytes);
            }
        }
    }

    /// The items that a reader of a whole stream must skip. They are at least as new as the last [`Self::stream_state`].
    pub async fn former(&self, shard: ShardId) -> Result<Former, Error> {
        let (next, _) = self.reported(shard);
        let current = self
            .local_store(shard)
            .filter(|store| state::stream(*store, shard).is_ok_and(|stream| stream.next >= next));
        match current.and_then(|store| Former::of(store, shard).ok()) {
            Some(former) => Ok(former),
            None => self.read(shard, GetFormer).await,
        }
    }

    /// Whether this node's segment with this offset may have some of these items.
    pub fn has_former(&self, shard: ShardId, at: Offset, former: &Former) -> bool {
        let segment = || stream::segment_at(self.local_store(shard)?, shard, at).ok()?;
        !former.ends_before(at) && segment().is_none_or(|segment| former.is_in(&segment))
    }

    /// Like [`Self::history`], without the items of former devices with this id. A deleted device has all of them.
    pub async fn own_history(
        &self,
        device: &DeviceId,
        times: Range<LogTime>,
        after: Option<Offset>,
        limit: u32,
        sources: Sources,
    ) -> Result<Vec<StoredMessage>, Error> {
        let page = self.history(device, times.clone(), after, limit, sources).await?;
        let Some(first) = page.first() else { return Ok(page) };
        let present = self.read(first.shard, GetCredentials(device.clone())).await?;
        let Some(own) = present.map(|it| it.generation).filter(|own| *own != first.generation)
        else {
            return Ok(page);
        };
        let after = self.last_of_former(first, own, times.end, sources).await?;
        let mut page = self.history(device, times, Some(after), limit, sources).await?;
        page.retain(|item| item.generation == own);
        Ok(page)
    }

    /// The last offset of the former devices, one of which has the item `former`. Generations follow each other, so this is a
    /// binary search by time.
    async fn last_of_former(
        &self,
        former: &StoredMessage,
        own: GenerationId,
        until: LogTime,
        sources: Sources,
    ) -> Result<Offset, Error> {
        let (device, mut last) = (&former.device, former.offset);
        let (mut low, mut high) = (former.at, until.min(self.now().next()));
        while high.since_ms(low) > 1 {
            let middle = low.plus_ms(high.since_ms(low) / 2);
            let found = self.history(device, middle..until, None, 1, sources).await?;
            match found.first().filter(|item| item.generation != own) {
                Some(item) => (low, last) = (item.at.max(middle), item.offset),
                None => high = middle,
            }
        }
        // Both devices may have items of the same millisecond.
        loop {
            let page = self.history(device, low..low.next(), Some(last), PAGE, sources).await?;
            match page.iter().rfind(|item| item.generation != own) {
                Some(item) if item.offset > last => last = item.offset,
                Some(_) | None => return Ok(last),
            }
        }
    }
}
