//! Expires deleted devices and routes, by the leader's own configuration. After that they cannot be undeleted.

use std::cmp::Reverse;
use std::time::Duration;

use drover_core::change::{Change, Condition};
use drover_core::definitions::Kind;
use drover_core::deletion::{self, Weighed};
use drover_core::ids::LogTime;
use drover_core::operations::ForgetDeletions;
use futures::future::{BoxFuture, try_join_all};
use tokio::time::sleep;
use tracing::{debug, warn};

use crate::error::Error;
use crate::hub::cluster::Cluster;
use crate::leader_tasks::supervisor::{LeaderTask, MetaLeader, Plan};
use crate::metrics;
use crate::shard::leader::ShardLeader;
use crate::shard::shared::Shared;
use crate::storage::records::deletions;

/// The deleted devices of one shard: about 60,000 with small twins.
const SHARD_BYTES_MAX: u64 = 32 * 1024 * 1024;
/// Each node has them in memory.
const ROUTES_MAX: usize = 1_000;
/// A round reads all deleted devices of its shard.
const PAUSE_MAX: Duration = Duration::from_mins(5);
const DEVICES_AT_ONCE: usize = 64;

/// Deletions before this time have expired. A jump of the clock expires none.
fn horizon(shared: &Shared) -> LogTime {
    let age_ms = shared.config.limits.deleted_age.as_millis() as u64;
    shared.clock.retention_time(age_ms).minus_ms(age_ms)
}

#[derive(Debug)]
pub(super) struct ExpireDevices;

impl LeaderTask for ExpireDevices {
    type Leader = ShardLeader;
    type Key = ();
    const USES_DEFINITIONS: bool = false;

    fn plan(&mut self, _: &Cluster) -> Plan<()> {
        Plan::new([()], false)
    }

    fn run(&self, _: Cluster, leader: ShardLeader, (): ()) -> BoxFuture<'static, ()> {
        let limits = &leader.shared.config.limits;
        let pause = limits.deleted_age.min(PAUSE_MAX).max(limits.retention_interval);
        Box::pin(async move {
            loop {
                if let Err(error) = expire_devices(&leader).await {
                    debug!(shard = %leader.shard, %error, "deleted devices will expire later");
                }
                sleep(pause).await;
            }
        })
    }
}

async fn expire_devices(leader: &ShardLeader) -> Result<(), Error> {
    let mut all = leader.read(deletions::weigh)?;
    let (expired, evicted) = deletion::expire(&mut all, horizon(&leader.shared), SHARD_BYTES_MAX);
    for some in all[..expired + evicted].chunks(DEVICES_AT_ONCE) {
        let mut requests = Vec::new();
        for Weighed { id, stamp, .. } in some {
            let change =
                Change::Device(id.clone(), ForgetDeletions { through: stamp.offset }.into());
            requests.push(async move { leader.propose(&change).await });
        }
        try_join_all(requests).await?;
    }
    if evicted > 0 {
        metrics::evicted_deletions(evicted);
        warn!(shard = %leader.shard, count = evicted, "too many devices were deleted: the oldest can no longer be undeleted");
    }
    Ok(())
}

#[derive(Debug)]
pub(super) struct ExpireRoutes;

impl LeaderTask for ExpireRoutes {
    type Leader = MetaLeader;
    type Key = ();

    fn plan(&mut self, cluster: &Cluster) -> Plan<()> {
        let any = cluster.shared.groups.definitions().list(Kind::DeletedRoute, None, 1);
        Plan::new(any.into_iter().map(drop), false)
    }

    fn run(&self, cluster: Cluster, _: MetaLeader, (): ()) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            loop {
                if let Err(error) = expire_routes(&cluster).await {
                    debug!(%error, "deleted routes will expire later");
                }
                sleep(cluster.shared.config.limits.retention_interval).await;
            }
        })
    }
}

async fn expire_routes(cluster: &Cluster) -> Result<(), Error> {
    let (mut all, horizon) =
        (cluster.all_definitions(Kind::DeletedRoute), horizon(&cluster.shared));
    all.sort_by_key(|it| Reverse(it.changed));
    let young = all.iter().take_while(|it| it.changed >= horizon).count();
    for (place, route) in all.into_iter().enumerate().skip(young.min(ROUTES_MAX)) {
        cluster.delete_definition(route.kind, &route.name, Condition::Match(route.etag)).await?;
        if place < young {
            metrics::evicted_deletions(1);
            warn!(route = %route.name, "too many routes were deleted: this one can no longer be undeleted");
        }
    }
    Ok(())
}
