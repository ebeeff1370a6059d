//! Drains a node before it stops, and ends that drain after its restart (`stop.drain`).

use std::convert::Infallible;
use std::time::Duration;

use drover_base::config::Config;
use drover_cluster::{Cluster, Error};
use drover_core::ids::NodeId;
use tokio::time::{sleep, timeout};
use tracing::{info, warn};

const PAUSE: Duration = Duration::from_millis(250);

pub(super) async fn before_stop(config: &Config, cluster: &Cluster) {
    let (node, limit) = (config.node_id(), config.stop.drain.as_duration());
    // An operator's drain or removal must not be replaced, and another node must take the devices.
    let staying: Vec<_> = cluster.meta().iter().flat_map(|meta| meta.staying()).collect();
    if limit.is_zero() || staying.len() < 2 || !staying.contains(&node) {
        return;
    }
    match timeout(limit, drain(node, cluster)).await {
        Ok(Ok(())) => info!("drained this node"),
        Ok(Err(error)) => warn!(%error, "cannot drain this node"),
        Err(_) => warn!("the drain did not finish within stop.drain"),
    }
}

async fn drain(node: NodeId, cluster: &Cluster) -> Result<(), Error> {
    cluster.drain_for_restart(node).await?;
    let mut logged = None;
    loop {
        let status = cluster.status_of_drains().await?;
        let mut replicated = status.shards.iter().filter(|shard| shard.replicas.len() > 1);
        let leads = replicated.any(|shard| shard.leader == Some(node));
        let own = status.nodes.iter().find(|it| it.node == node);
        let awaited = own.and_then(|own| own.awaited);
        if let Some(other) = awaited.filter(|_| awaited != logged) {
            warn!(%other, "this node is needed for a majority until another one has caught up");
            logged = awaited;
        }
        if !leads && awaited.is_none() && own.is_none_or(|own| own.summary.sessions == 0) {
            return Ok(());
        }
        sleep(PAUSE).await;
    }
}

/// Retries until the cluster has a majority.
pub(super) async fn after_start(config: &Config, cluster: &Cluster) -> Infallible {
    if config.stop.drain.as_millis() > 0 {
        while cluster.end_restart().await.is_err() {
            sleep(PAUSE).await;
        }
    }
    std::future::pending().await
}
