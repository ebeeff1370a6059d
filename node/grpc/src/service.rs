//! The state that all services of the API share. Each service is a trait, which the file of its noun implements.

use std::path::PathBuf;
use std::sync::Arc;

use drover_base::device_json::BULK_FOOTPRINT_MAX;
use drover_cluster::admission::PoolPermit;
use drover_cluster::hub::audit::current_holder;
use drover_cluster::{Cluster, Error};
use drover_core::ids::ShardCount;
use drover_core::json;
use drover_edge::definitions::Writer;
use drover_edge::service::fleet_cache::FleetCache;
use drover_edge::service::grpc_status as status;
use drover_edge::service::stream_guard::Readers;
use drover_edge::service::uploads::Uploads;
use drover_edge::service::volume::Volume;
use drover_edge::sql_engine::SqlEngine;
use futures::stream::BoxStream;
use tonic::{Response, Status};

use super::bus::Bus;
use super::fleet_readings::FleetReadings;
use super::status_cache::Latest;

/// The result of a method.
pub(crate) type Reply<T> = Result<Response<T>, Status>;
/// The responses of a method that streams them.
pub(crate) type Responses<T> = BoxStream<'static, Result<T, Status>>;

#[derive(Debug)]
pub(crate) struct Service {
    pub(crate) cluster: Cluster,
    pub(crate) bus: Bus,
    pub(crate) sql_engine: SqlEngine,
    pub(crate) readers: Readers,
    pub(crate) fleet_cache: FleetCache,
    pub(crate) fleet_readings: FleetReadings,
    pub(crate) volume: Volume,
    pub(crate) latest: Latest,
    pub(crate) writer: Writer,
    /// The names from the configuration come first, then those from the certificate.
    pub(crate) host_names: Vec<String>,
    pub(crate) public_url: String,
    /// The file with the CAs that this node accepts for peers.
    pub(crate) peer_authorities: PathBuf,
    pub(crate) ports: Ports,
    pub(crate) uploads: Option<Arc<dyn Uploads>>,
}

impl Service {
    /// Waits until the caller may parse these texts. Keep the lease until the answer.
    pub(crate) async fn lease_json(&self, texts: &[&String]) -> Result<Option<PoolPermit>, Status> {
        let footprint: usize = texts.iter().map(|text| json::footprint(text.as_bytes())).sum();
        json::check_footprint(footprint, BULK_FOOTPRINT_MAX)
            .map_err(|invalid| status::of(status::Invalid::new("request", invalid.problem)))?;
        self.cluster.lease_json(current_holder, footprint).await.map_err(status::of)
    }
}

/// Other ports of this node, for clients that look for them. `None`: the listener is off.
#[derive(Debug, Clone, Copy, Default)]
pub struct Ports {
    /// That of `node.public_url`, if it is set.
    pub https: Option<u16>,
    pub mqtts: Option<u16>,
    pub mqtt: Option<u16>,
    pub amqps: Option<u16>,
}

/// The number of shards. Fails with advice if there is no cluster yet.
pub(crate) fn shard_count(cluster: &Cluster) -> Result<ShardCount, Status> {
    cluster.meta().map(|meta| meta.shard_count).ok_or_else(|| status::of(Error::NotInitialized))
}
