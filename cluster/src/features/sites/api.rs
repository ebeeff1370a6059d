//! Methods of the [`Cluster`] handle for the two ends of an uplink, and for the people who watch them.

use drover_core::alarm::hub;
use drover_core::change::Message;
use drover_core::device::Device;
use drover_core::gaps::{Reader, ReaderKind};
use drover_core::ids::DeviceId;
use drover_core::operations::{Answer as _, FromSite, SiteStep};
use drover_core::readings::corrections::{Action, Selection};
use drover_core::sites::CONSUMER_GROUP;
use tokio::time::Instant;

use super::reads::{
    GetUplinkState, GetWork, ListSites, ListWaiting, RunningUplink, UplinkState, Waiting, Work,
};
use crate::error::{Error, unexpected};
use crate::features::readings::corrections::needed;
use crate::features::readings::reads::GetCorrections;
use crate::hub::cluster::Cluster;
use crate::hub::session::Session;
use crate::overload::rate_limit::check_rate;
use crate::reads::device_history::GetDeviceType;

impl Session {
    /// Counts requests towards the device's rate limit.
    pub fn pay(&self, count: u64, bytes: u64) -> Result<(), Error> {
        check_rate(self.rate_limit.as_deref(), |it, _| it.spend(count, bytes, Instant::now()))
    }

    /// Commits a step of a site in the turn of a batch. Returns the record of its gateway.
    pub async fn commit_site_step(&self, step: SiteStep) -> Result<Box<Device>, Error> {
        let Self { cluster, shard, device, .. } = self;
        let change = FromSite { epoch: self.epoch(), step }.into();
        let done = cluster.commit_messages(*shard, device, Some(self), None, change).await?;
        Box::<Device>::from_done(done).ok_or_else(|| unexpected(*shard))
    }
}

impl Cluster {
    /// The gateways of the sites that this handle covers, sorted by id.
    pub async fn sites(&self) -> Result<Vec<Device>, Error> {
        let shards = self.unscoped().read_all(ListSites).await?;
        let mut all: Vec<_> = shards.into_iter().flat_map(|(_, gateways)| gateways).collect();
        if let Some(scope) = self.scope() {
            let covered = self.visible(scope, all.iter().map(|it| it.id.clone()).collect()).await?;
            all.retain(|it| covered.contains_key(&it.id));
        }
        all.sort_by(|one, other| one.id.cmp(&other.id));
        Ok(all)
    }

    /// The children for which something waits at this centre, and the number of all children. The handle's scope does not count.
    pub async fn waiting_for_site(&self, site: &DeviceId) -> Result<(Vec<Waiting>, u64), Error> {
        let (shard, mut all, mut total, mut after) = (self.shard_of(site)?, Vec::new(), 0, None);
        loop {
            let (page, count) =
                self.read_unscoped(shard, ListWaiting { gateway: site.clone(), after }).await?;
            all.extend(page.items);
            (total, after) = (total + count, page.next);
            if after.is_none() {
                return Ok((all, total));
            }
        }
    }

    /// Linearizable. `None`: it is no enabled child of a site.
    pub async fn work_for_site(&self, child: &DeviceId) -> Result<Option<Work>, Error> {
        self.read(self.shard_of(child)?, GetWork(child.clone())).await
    }

    /// Adds what readers need to the telemetry of a site's child. Only an error text or a time that is ahead needs anything.
    pub async fn annotate_for_site(
        &self,
        child: &DeviceId,
        message: &mut Message,
        is_ahead: bool,
    ) -> Result<(), Error> {
        if is_ahead || self.shared.groups.may_have_error_text(&message.0) {
            Box::pin(self.annotate(self.shard_of(child)?, child, vec![message])).await?;
        }
        Ok(())
    }

    /// The selection of a site's correction, for this hub's assets. `None`: retention has deleted messages that it needs.
    pub async fn selection_for_site(
        &self,
        child: &DeviceId,
        action: Action,
        selection: Selection,
    ) -> Result<Option<Selection>, Error> {
        let read = GetCorrections { device: child.clone(), periods: needed(action, &selection) };
        match self.read(self.shard_of(child)?, read).await {
            Ok((_, _, true)) => Ok(None),
            Ok(_) => Ok(Some(Selection {
                held: Box::pin(self.held(child, &selection)).await?,
                ..selection
            })),
            Err(Error::Refused(_)) => Ok(Some(selection)),
            Err(error) => Err(error),
        }
    }

    /// The name of a device's type, by its tags or by the model that it has announced.
    pub async fn type_name(&self, device: &DeviceId) -> Result<Option<String>, Error> {
        self.read(self.shard_of(device)?, GetDeviceType(device.clone())).await
    }

    /// The leader of the shard with the hub's own alarms runs the uplink, so that its checks see this state.
    pub fn set_uplink_state(&self, state: Option<UplinkState>) {
        *self.shared.state::<RunningUplink>().0.lock() = state;
    }

    /// `None`: no uplink is running.
    pub async fn uplink_state(&self) -> Result<Option<UplinkState>, Error> {
        self.read(self.shard_of(&hub::id())?, GetUplinkState).await
    }

    /// Counts the items that retention has deleted before the uplink sent them.
    pub async fn uplink_gap(&self) -> Result<u64, Error> {
        Ok(self.unscoped().losses().await?.get(&uplink_reader()).map_or(0, |it| it.missed))
    }
}

pub fn uplink_reader() -> Reader {
    ReaderKind::ConsumerGroup.named(CONSUMER_GROUP)
}
