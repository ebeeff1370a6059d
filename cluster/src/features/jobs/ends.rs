//! The leader of the meta group records the end of each job in its definition, and deletes old jobs.

use std::time::Duration;

use drover_core::change::Condition;
use drover_core::definitions::{Definition, Job, JobEnd, Kind};
use drover_core::document::Value;
use drover_core::job::Progress;
use drover_core::shard_operations::ForgetJobs;
use futures::future::BoxFuture;
use tokio::time::sleep;
use tracing::debug;

use super::api::total;
use crate::error::Error;
use crate::hub::cluster::Cluster;
use crate::leader_tasks::supervisor::{
    ACTIVE_INTERVAL, IDLE_INTERVAL, LeaderTask, MetaLeader, Plan,
};

/// How long after its start a job is kept: 30 days, as in Azure IoT Hub.
const KEPT_MS: u64 = 30 * 24 * 3_600_000;

#[derive(Debug)]
pub(super) struct EndJobs;

impl LeaderTask for EndJobs {
    type Leader = MetaLeader;
    /// Whether any job is open.
    type Key = bool;
    const DEBOUNCE: Duration = ACTIVE_INTERVAL;

    fn plan(&mut self, cluster: &Cluster) -> Plan<bool> {
        let all = cluster.shared.groups.definitions().all_of(Kind::Job);
        let is_open = all.iter().filter_map(|one| one.job()).any(|job| job.end.is_none());
        Plan::new((!all.is_empty()).then_some(is_open), is_open)
    }

    fn run(&self, cluster: Cluster, _: MetaLeader, is_open: bool) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            loop {
                look(&cluster).await;
                sleep(if is_open { ACTIVE_INTERVAL } else { IDLE_INTERVAL }).await;
            }
        })
    }
}

/// Looks at each job once.
async fn look(cluster: &Cluster) {
    let (now, aged) = (cluster.now(), cluster.shared.clock.aged(KEPT_MS));
    for definition in cluster.shared.groups.definitions().all_of(Kind::Job) {
        let result = match definition.job() {
            Some(job) if job.is_due(now) => end(cluster, &definition.name, job).await,
            Some(job) if aged.since_ms(job.start) > KEPT_MS => {
                delete(cluster, &definition, job).await
            }
            Some(_) | None => Ok(()),
        };
        if let Err(error) = result {
            debug!(job = definition.name, %error, "cannot look after a job now");
        }
    }
}

async fn end(cluster: &Cluster, name: &str, job: &Job) -> Result<(), Error> {
    let shards = cluster.job_progress(&job.key(name)).await?;
    let is_early = job.is_cancelled && cluster.now() < job.start;
    if shards.iter().all(|progress| progress.has_ended || is_early && progress.steps == 0) {
        let is_complete = shards.iter().all(Progress::is_complete);
        let end = JobEnd { at: cluster.now(), is_complete, counts: total(&shards) };
        cluster.amend_job(name, "end", Value::Object(end.document())).await?;
    }
    Ok(())
}

/// The definition goes last, so that an interrupted deletion is repeated. Tasks of older jobs that an operator has deleted go, too.
async fn delete(cluster: &Cluster, definition: &Definition, job: &Job) -> Result<(), Error> {
    let before = job.start.plus_ms(1);
    for shard in cluster.meta().ok_or(Error::NotInitialized)?.shard_count.shards() {
        cluster.ask_shard(shard, ForgetJobs { before }).await?;
    }
    cluster.delete_definition(Kind::Job, &definition.name, Condition::Match(definition.etag)).await
}
