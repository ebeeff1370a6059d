//! What all connections of a server share.

use std::net::IpAddr;
use std::sync::Arc;

use drover_cluster::Cluster;
use drover_core::ids::DeviceId;
use drover_edge::auth::Authenticator;
use futures::FutureExt as _;
use metrics::counter;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::broker::fanout::Feeds;
use crate::config::Config;
use crate::metrics::{MQTT_LOST_MESSAGES, Meters};
use crate::session::Now;

pub(crate) struct ServerContext {
    pub(crate) cluster: Cluster,
    pub(crate) config: Arc<Config>,
    pub(crate) authenticator: Arc<Authenticator>,
    pub(crate) feeds: Feeds,
    pub(crate) meters: Meters,
    pub(crate) stop: CancellationToken,
    /// A task for each connection.
    pub(crate) tasks: TaskTracker,
}

impl ServerContext {
    /// The node's clock.
    pub(crate) fn now(&self) -> Now {
        Now { instant: Instant::now(), unix_ms: self.cluster.now().get() }
    }

    /// Counts and shows the messages of QoS 0 that a connection leaves behind. Their sender does not repeat them (P13).
    pub(crate) fn note_lost(&self, sender: &DeviceId, address: IpAddr, count: usize) {
        const LOST: &str =
            "messages of QoS 0 may be lost: the connection ended before the hub had stored them";
        if count > 0 {
            counter!(MQTT_LOST_MESSAGES).increment(count as u64);
            self.authenticator.note_problem(sender, address, LOST);
        }
    }
}

/// Runs a connection, and counts it meanwhile. An `async fn` would need room for `work` twice.
pub(crate) fn counted(
    shared: Arc<ServerContext>,
    work: impl Future<Output = ()>,
) -> impl Future<Output = ()> {
    shared.meters.connections.increment(1.0);
    work.map(move |()| shared.meters.connections.decrement(1.0))
}
