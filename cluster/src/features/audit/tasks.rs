//! Upkeep of the audit log: commits this node's events, relays the outbox of group 0, and removes what exceeds the limits.

use std::time::Duration;

use drover_core::audit::Repeats;
use drover_core::ids::{GroupId, ShardId};
use drover_core::shard_operations::TrimAudit;
use tokio::time::sleep;
use tracing::debug;

use crate::error::Error;
use crate::features::retention::unsent;
use crate::hub::cluster::Cluster;
use crate::raft::timer_coalescing::sleep_aligned;
use crate::shard::leader::ShardLeader;
use crate::storage::records::audit;

/// How long an event waits for others, and a record of group 0 for its relay.
const INTERVAL: Duration = Duration::from_secs(1);
/// A step that removes fewer records has caught up. A full one has more, even of the largest records.
const FEW: usize = 64;
/// Versions that one entry of the log removes.
const VERSIONS_AT_ONCE: usize = 1_000;

/// Runs until the node stops.
pub(crate) async fn run(cluster: Cluster) {
    tokio::join!(commit_events(&cluster), relay(&cluster), enforce_limits(&cluster));
}

async fn commit_events(cluster: &Cluster) {
    loop {
        sleep_aligned(INTERVAL).await;
        if let Err(error) = cluster.commit_events(Repeats::AfterTheMinute).await {
            debug!(%error, "events will be added to the audit log later");
        }
    }
}

/// The leader of group 0 looks into the outbox once in each term, and after each change.
async fn relay(cluster: &Cluster) {
    let mut relayed = None;
    loop {
        sleep_aligned(INTERVAL).await;
        let Some(group) = cluster.shared.groups.led(GroupId::Meta) else { continue };
        let term = group.leadership().borrow().term;
        let version = cluster.meta().map(|meta| meta.version);
        let state = Some((term, version, cluster.definitions_version()));
        if state == relayed {
            continue;
        }
        match cluster.relay_audit().await {
            Ok(()) => {
                cluster.shared.audit.emptied();
                relayed = state;
            }
            Err(error) => debug!(%error, "the outbox of the audit log will be relayed later"),
        }
    }
}

async fn enforce_limits(cluster: &Cluster) {
    let mut versions_seen = 0;
    loop {
        sleep(cluster.shared.config.limits.retention_interval).await;
        for leader in ShardLeader::all(&cluster.shared.arc()) {
            let mut trimmed = trim_records(cluster, &leader).await;
            if leader.shard == ShardId::FIRST {
                trimmed = trimmed.and(trim_versions(&leader, &mut versions_seen).await);
            }
            if let Err(error) = trimmed {
                debug!(shard = %leader.shard, %error, "the audit log will be trimmed later");
            }
        }
    }
}

async fn trim_records(cluster: &Cluster, leader: &ShardLeader) -> Result<(), Error> {
    // One time for all steps: otherwise records would continue to expire, and other shards would wait.
    let (shards, mut limits) = (cluster.shard_count()?, cluster.shared.config.audit);
    let now = cluster.shared.clock.aged(limits.age_ms_max);
    // A restored hub deletes nothing by age at first. The size limit still needs the time, to protect the records of users.
    limits.age_ms_max += now.since_ms(cluster.shared.clock.retention_time(limits.age_ms_max));
    if cluster.shared.config.audit_age_waits_for_routes
        && let Some(at) = leader.read(|_, shard| unsent::in_audit_log(&leader.shared, shard))?
    {
        limits.age_ms_max = limits.age_ms_max.max(now.since_ms(at));
    }
    loop {
        let trim =
            leader.read(|store, shard| audit::plan_trim(store, (shard, shards), limits, now))?;
        let count = trim.numbers.len();
        if count > 0 {
            leader.commit(trim).await?;
        }
        // New records push out a few more all the time.
        if count < FEW {
            return Ok(());
        }
    }
}

/// `seen`: how many versions the shard had ever stored at the last call.
async fn trim_versions(leader: &ShardLeader, seen: &mut u64) -> Result<(), Error> {
    let stored = leader.read(audit::head)?.versions;
    if stored != *seen {
        for versions in leader.read(audit::surplus)?.chunks(VERSIONS_AT_ONCE) {
            leader
                .commit(TrimAudit { versions: versions.to_vec(), ..TrimAudit::default() })
                .await?;
        }
        *seen = stored;
    }
    Ok(())
}
