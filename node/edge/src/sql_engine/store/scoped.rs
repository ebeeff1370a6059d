//! The reads of a scoped caller's engine that need their own filter. The engine gets no row of another scope, whatever it asks for.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use drover_cluster::hub::streams::{Coverage, SealedRead, retain_samples};
use drover_core::definitions::Scope;
use drover_core::ids::{DeviceId, Offset, ShardId};
use drover_core::message::{Sources, StoredMessage};
use drover_proto::engine::{DefinitionsPage, ItemsRead, Page};
use parking_lot::Mutex;
use tonic::Status;

use super::{
    ASSETS_MAX, EVER, Store, Times, before, device_id, member, only, packed, range, retrying,
};

/// For each shard: where its stream ended when the last scan began, and the coverage since then. So each statement looks up a
/// device once, and sees the tags that were acknowledged before it.
pub(in crate::sql_engine) type Scans = Mutex<BTreeMap<ShardId, (Offset, Arc<Coverage>)>>;

impl Store {
    /// Returns the offset at which the scan must end.
    pub(super) async fn begin_scan(&self, scope: &Scope, shard: ShardId) -> Result<Offset, Status> {
        let end = retrying(|| self.cluster.stream_state(shard)).await?.next;
        let mut scans = self.scans.lock();
        // A concurrent scan may have seen a later end, and continues with the new coverage.
        let latest = scans.get(&shard).map_or(end, |(other, _)| end.max(*other));
        scans.insert(shard, (latest, Arc::new(Coverage::new(scope))));
        Ok(end)
    }

    fn coverage_until(&self, shard: ShardId, end: Offset) -> Result<Arc<Coverage>, Status> {
        let scans = self.scans.lock();
        let found = scans.get(&shard).filter(|(latest, _)| end <= *latest);
        let (_, coverage) = found.ok_or_else(|| Status::internal("no scan has these offsets"))?;
        Ok(Arc::clone(coverage))
    }

    pub(super) async fn items_within(
        &self,
        scope: &Scope,
        read: ItemsRead,
    ) -> Result<Page, Status> {
        let times = self.times(read.period.unwrap_or_default())?;
        let (shard, mut offsets) = (times.shard, range(read.offsets, Offset::new));
        let Some(device) = read.device.as_deref().map(device_id).transpose()? else {
            let coverage = self.coverage_until(shard, offsets.end)?;
            return self.page_within(scope, &coverage, &read, (&times, offsets), None).await;
        };
        if ShardId::of(&device, self.shards()?) != shard {
            return Err(Status::internal("the device is in another shard"));
        }
        if offsets.start == Offset::default() {
            let whole = self.cluster.unscoped();
            retrying(|| whole.check_erased(shard)).await?;
        }
        let coverage = Coverage::new(scope);
        let visible =
            retrying(|| self.cluster.look_up_in(&coverage, BTreeSet::from([&device]))).await?;
        let Some(visible) = visible.get(&device) else { return Ok(self.empty(offsets.end)) };
        offsets.start = offsets.start.max(visible.start.offset);
        self.page_within(scope, &coverage, &read, (&times, offsets), Some(&device)).await
    }

    async fn page_within(
        &self,
        scope: &Scope,
        coverage: &Coverage,
        read: &ItemsRead,
        (times, offsets): (&Times, Range<Offset>),
        device: Option<&DeviceId>,
    ) -> Result<Page, Status> {
        let (shard, sources) = (times.shard, Sources::from_bits(read.sources));
        let whole = Self { cluster: self.cluster.unscoped(), ..self.clone() };
        let former = retrying(|| whole.cluster.former(shard)).await?;
        if let Some(projection) = &read.projection
            && (device.is_none() || times.suit_sealed_runs())
        {
            let sealed = SealedRead {
                shard,
                device: device.map(|device| (device, only(sources))),
                offsets: offsets.clone(),
                sources,
                measured: times.measured.clone().unwrap_or(EVER),
                projection,
            };
            let found = retrying(|| self.cluster.filter_sealed(coverage, &sealed, &former)).await?;
            if let Some((filtered, next)) = found {
                return Ok(Page { filtered, ..self.empty(next) });
            }
        }
        let (mut messages, next) = match device {
            Some(device) => whole.history(device, times, before(offsets.start), sources).await?,
            None => whole.stream(shard, &offsets, sources).await?,
        };
        // A history has no fixed end, so it may have items from after the first look-up.
        let later = device.map(|_| Coverage::new(scope));
        let coverage = later.as_ref().unwrap_or(coverage);
        let visible = retrying(|| self.cluster.look_up_in(coverage, senders(&messages))).await?;
        if times.measured.is_some() {
            former.mark(&mut messages);
            retain_samples(&mut messages, &visible);
        } else {
            self.cluster.retain_visible(&mut messages, &visible);
        }
        let items = packed(&messages, read.content);
        Ok(Page { items, ..self.empty(next.unwrap_or(offsets.end)) })
    }

    fn empty(&self, next: Offset) -> Page {
        Page { next: next.get(), appended: self.cluster.appended_here(), ..Page::default() }
    }

    /// The members that the list of assets shows to the scope.
    pub(super) async fn members_within(
        &self,
        after: Option<&str>,
    ) -> Result<DefinitionsPage, Status> {
        let (assets, next) = retrying(|| self.cluster.assets(after, ASSETS_MAX, true)).await?;
        let mut rows = Vec::new();
        for asset in &assets {
            for input in &asset.inputs {
                rows.extend(
                    input.members.iter().map(|id| member(asset.name.as_str(), &input.name, id)),
                );
            }
        }
        Ok(DefinitionsPage { rows, next })
    }
}

fn senders(messages: &[StoredMessage]) -> BTreeSet<&DeviceId> {
    let mut all = BTreeSet::new();
    for message in messages {
        all.insert(&message.device);
    }
    all
}
