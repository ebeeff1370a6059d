//! The gRPC service `drover.admin.v1.Sites`: the sites of this hub, and its own uplink.

use drover_cluster::hub::streams::StreamState;
use drover_cluster::{Cluster, Error};
use drover_core::definitions::Kind;
use drover_core::device::{Device, Status};
use drover_core::ids::Offset;
use drover_core::operations::AcceptSite;
use drover_core::sites::{CONSUMER_GROUP, Progress};
use drover_proto::admin::sites_server::Sites;
use drover_proto::admin::{
    AcceptSiteRequest, AcceptSiteResponse, GetUplinkRequest, GetUplinkResponse, ListSitesRequest,
    ListSitesResponse, Site, Uplink,
};
use futures::future::{try_join, try_join_all};
use futures::{FutureExt as _, StreamExt as _, TryStreamExt as _, stream};
use prost_types::Timestamp;
use tonic::{Request, Response};

use super::convert::{device_id, timestamp};
use super::service::{Reply, Service};
use super::status;

/// Sites of one call whose children are counted at the same time.
const SITES_AT_ONCE: usize = 4;

#[tonic::async_trait]
impl Sites for Service {
    async fn list_sites(&self, _: Request<ListSitesRequest>) -> Reply<ListSitesResponse> {
        let gateways = self.cluster.sites().await.map_err(status::of)?;
        let reads: Vec<_> =
            gateways.into_iter().map(|gateway| listed(&self.cluster, gateway).boxed()).collect();
        let sites = stream::iter(reads).buffered(SITES_AT_ONCE).try_collect::<Vec<_>>().boxed();
        Ok(Response::new(ListSitesResponse { sites: sites.await.map_err(status::of)? }))
    }

    async fn accept_site(&self, request: Request<AcceptSiteRequest>) -> Reply<AcceptSiteResponse> {
        let id = device_id("device_id", &request.get_ref().device_id).map_err(status::of)?;
        self.cluster.ask(&id, AcceptSite).await.map_err(status::of)?;
        Ok(Response::new(AcceptSiteResponse {}))
    }

    async fn get_uplink(&self, _: Request<GetUplinkRequest>) -> Reply<GetUplinkResponse> {
        let uplink = uplink(&self.cluster).await.map_err(status::of)?;
        Ok(Response::new(GetUplinkResponse { uplink }))
    }
}

async fn listed(cluster: &Cluster, gateway: Device) -> Result<Site, Error> {
    let (waiting, devices) = cluster.waiting_for_site(&gateway.id).await?;
    let has_logged_in = gateway.site.is_some();
    let site = gateway.site.unwrap_or_default();
    let held = site.hold.as_ref().map(|hold| hold.reason().to_owned());
    Ok(Site {
        device_id: gateway.id.to_string(),
        connected: gateway.presence.connected_since.is_some(),
        since: gateway.presence.changed.filter(|_| has_logged_in).map(timestamp),
        complete_until: complete_until(site.progress),
        devices,
        backlog: site.progress.waiting,
        waiting_commands: waiting.iter().map(|it| it.commands).sum(),
        waiting_setpoints: waiting.iter().map(|it| it.settings).sum(),
        waiting_acknowledgements: waiting.iter().map(|it| it.acknowledgements).sum(),
        gap: site.progress.missed.saturating_add(site.skipped),
        samples_ahead: site.ahead,
        clock_ahead_ms: site.progress.clock_ms,
        allows_down: site.allows_down,
        held: held.is_some(),
        problem: held.or(site.problem).unwrap_or_default(),
        disabled: gateway.status == Status::Disabled,
    })
}

async fn uplink(cluster: &Cluster) -> Result<Option<Uplink>, Error> {
    let Some(definition) = cluster.all_definitions(Kind::Uplink).pop() else { return Ok(None) };
    let settings = definition.uplink().expect("it has this kind");
    // The task of a disabled uplink needs a moment to stop.
    let running = cluster.uplink_state().await?.filter(|_| settings.is_enabled);
    let since = running.as_ref().map(|it| timestamp(it.since));
    let state = running.unwrap_or_default();
    // An uplink without a line reads no stream, so its own counts stand still.
    let backlog = unconfirmed(cluster, state.confirmed.unwrap_or_default()).boxed();
    let (backlog, gap) = try_join(backlog, cluster.uplink_gap().boxed()).await?;
    Ok(Some(Uplink {
        name: definition.name.clone(),
        url: settings.url.clone(),
        enabled: settings.is_enabled,
        allows_down: settings.allows_down,
        connected: state.is_connected,
        since,
        complete_until: complete_until(state.progress),
        backlog,
        gap,
        clock_ahead_ms: state.progress.clock_ms,
        problem: state.problem.filter(|_| !state.is_connected).unwrap_or_default(),
    }))
}

/// Counts the stored items that the centre is not known to have. Without `confirmed` positions, the saved ones count.
async fn unconfirmed(cluster: &Cluster, confirmed: Vec<Offset>) -> Result<u64, Error> {
    let shards = cluster.meta().ok_or(Error::NotInitialized)?.shard_count.shards();
    let reads: Vec<_> = shards.map(|shard| cluster.stream_state(shard).boxed()).collect();
    let count = |(place, stream): (usize, StreamState)| {
        let next = confirmed.get(place).copied().or(stream.cursor(CONSUMER_GROUP));
        stream.jumps.count(next.unwrap_or_default().max(stream.first)..stream.next)
    };
    Ok(try_join_all(reads).await?.into_iter().enumerate().map(count).sum())
}

fn complete_until(progress: Progress) -> Option<Timestamp> {
    (progress.complete.get() > 0).then(|| timestamp(progress.complete))
}
