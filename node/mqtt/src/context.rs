//! What all connections of a server share.

use std::sync::Arc;

use drover_cluster::Cluster;
use drover_edge::auth::Authenticator;
use futures::FutureExt as _;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::broker::fanout::Feeds;
use crate::config::Config;
use crate::metrics::Meters;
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
}

/// Runs a connection, and counts it meanwhile. An `async fn` would need room for `work` twice.
pub(crate) fn counted(
    shared: Arc<ServerContext>,
    work: impl Future<Output = ()>,
) -> impl Future<Output = ()> {
    shared.meters.connections.increment(1.0);
    work.map(move |()| shared.meters.connections.decrement(1.0))
}
