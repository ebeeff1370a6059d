//! The gRPC service `drover.admin.v1.Queries`: fleet queries.

use drover_cluster::hub::queries::{Change, LiveQuery};
use drover_cluster::{Cluster, Error};
use drover_core::definitions::Kind;
use drover_core::ids::DeviceId;
use drover_core::query::{AssetUse, Found};
use drover_edge::service::pages::{place, token};
use drover_proto::admin::queries_server::Queries;
use drover_proto::admin::watch_query_response::Change as Told;
use drover_proto::admin::{
    DeviceName, MatchingDevice, QueryDevicesRequest, QueryDevicesResponse, WatchQueryRequest,
    WatchQueryResponse,
};
use futures::StreamExt as _;
use futures::stream;
use tokio::sync::mpsc;
use tokio_util::task::AbortOnDropHandle;
use tonic::{Request, Response, Status};

use super::auth::caller;
use super::service::{Reply, Responses, Service, shard_count};
use super::{convert, status};

/// Changes of a live query that wait for a slow caller. Then the query waits, too.
const CHANGES_MAX: usize = 256;

#[tonic::async_trait]
impl Queries for Service {
    type WatchQueryStream = Responses<WatchQueryResponse>;

    async fn query_devices(
        &self,
        request: Request<QueryDevicesRequest>,
    ) -> Reply<QueryDevicesResponse> {
        let QueryDevicesRequest { query, page_size, page_token, saved_query, time, assets } =
            request.into_inner();
        let query = if saved_query.is_empty() { query } else { self.saved_query(&saved_query)? };
        let limit = convert::page_size(page_size).map_err(status::of)?;
        let from = place(&page_token, shard_count(&self.cluster)?).map_err(status::of)?;
        let (found, incomplete) = if let Some(time) = time {
            let at = convert::log_time("time", &time).map_err(status::of)?;
            let moment = self.fleet_cache.at(at).await.map_err(status::of)?;
            (moment.query(&query, from, limit).await, moment.incomplete)
        } else {
            (self.finding(assets).query(&query, from, limit).await, 0)
        };
        let found = found.map_err(status::of)?;
        Ok(Response::new(QueryDevicesResponse {
            columns: found.columns,
            rows: found.rows,
            next_page_token: found.next.as_ref().map(token).unwrap_or_default(),
            scanned: found.scanned,
            indexed: found.is_indexed,
            incomplete,
        }))
    }

    async fn watch_query(
        &self,
        request: Request<WatchQueryRequest>,
    ) -> Reply<Self::WatchQueryStream> {
        let guard = self.readers.guard(caller(&request))?;
        let WatchQueryRequest { query, assets } = request.into_inner();
        let query = self.finding(assets).watch_query(&query).await;
        let (sender, changes) = mpsc::channel(CHANGES_MAX);
        let task = tokio::spawn(follow(query.map_err(status::of)?, sender));
        let state = (changes, guard, AbortOnDropHandle::new(task));
        let responses = stream::try_unfold(state, |(mut changes, guard, task)| async move {
            let change = guard.unless_stopped(guard.wait(changes.recv())).await?;
            let change = change.transpose().map_err(status::of)?;
            Ok(change.map(|change| (response(change), (changes, guard, task))))
        });
        Ok(Response::new(responses.boxed()))
    }
}

impl Service {
    /// `assets`: the field of a request.
    fn finding(&self, assets: bool) -> Cluster {
        self.cluster.with_assets(if assets { AssetUse::IfFiltered } else { AssetUse::IfNamed })
    }

    fn saved_query(&self, name: &str) -> Result<String, Status> {
        let saved = self.cluster.definition(Kind::SavedQuery, name).map_err(status::of)?;
        Ok(saved.saved_query().map(|saved| saved.text.clone()).unwrap_or_default())
    }
}

async fn follow(mut query: LiveQuery, changes: mpsc::Sender<Result<Change, Error>>) {
    while let Some(change) = query.next().await.transpose() {
        let has_failed = change.is_err();
        if changes.send(change).await.is_err() || has_failed {
            return;
        }
    }
}

pub(super) fn response(change: Change) -> WatchQueryResponse {
    let name = |device: &DeviceId| {
        let (device_id, module_id) = convert::names(device);
        DeviceName { device_id, module_id }
    };
    let change = match change {
        Change::Entered(Found { device, row, .. }) => {
            Told::Entered(MatchingDevice { device: Some(name(&device)), row })
        }
        Change::Left(device) => Told::Left(name(&device)),
        Change::UpToDate => Told::UpToDate(true),
    };
    WatchQueryResponse { change: Some(change) }
}
