//! Measures a job that patches 100,000 twins: how long it takes, and what it costs telemetry.

use std::time::Duration;

use anyhow::ensure;
use drover_proto::admin::{GetJobRequest, ScheduleJobRequest};
use tokio::time::{Instant, sleep};

use super::figures::System;
use super::hub::{SETTLE, SHARDS, start};
use super::{Row, Sitting};
use crate::load::steady::Steady;
use crate::nodes::backend::Backend;

const TWINS: usize = 100_000;
const CONNECTIONS: usize = 100;
const POLL_EVERY: Duration = Duration::from_millis(250);

pub(super) const ALONE: &str = "messages a second, before and after the job";
pub(super) const BESIDE: &str = "messages a second, during the job";

pub(super) async fn all(sitting: &mut Sitting) {
    if sitting.options.wants(Row::Jobs) {
        let result = Box::pin(twins(sitting)).await;
        sitting.note("jobs", result);
    }
}

async fn twins(sitting: &mut Sitting) -> anyhow::Result<()> {
    let (mut nodes, fleet) = start(3, SHARDS).await?;
    let (count, duration) = (sitting.options.scaled(TWINS), sitting.options.duration());
    nodes.admin().create_devices(&fleet, 0..count).await?;
    let backend = nodes.admin().backends().remove(0);
    // Each device sends its next message as soon as the last one is acknowledged.
    let load = Steady::start(&fleet, CONNECTIONS, Duration::ZERO);
    sleep(SETTLE).await;
    let (before, ()) = rate(&load, sleep(duration)).await;
    let (beside, took) = rate(&load, patch(backend, count)).await;
    let (after, ()) = rate(&load, sleep(duration)).await;
    sitting.add(Row::Jobs, System::Drover3, "s for 100,000 twins", vec![took?.as_secs_f64()]);
    sitting.add(Row::Jobs, System::Drover3, ALONE, vec![before, after]);
    sitting.add(Row::Jobs, System::Drover3, BESIDE, vec![beside]);
    nodes.check_alive()
}

/// Messages a second while `work` runs.
async fn rate<T>(load: &Steady, work: impl Future<Output = T>) -> (f64, T) {
    let (begun, before) = (Instant::now(), load.acked());
    let result = work.await;
    ((load.acked() - before) as f64 / begun.elapsed().as_secs_f64(), result)
}

async fn patch(mut backend: Backend, count: usize) -> anyhow::Result<Duration> {
    let (begun, name) = (Instant::now(), "bench".to_owned());
    let document = r#"{"devices":"*","deadline":"10m","desired":{"rate":5}}"#.to_owned();
    backend.jobs.schedule_job(ScheduleJobRequest { name: name.clone(), document }).await?;
    loop {
        sleep(POLL_EVERY).await;
        let job = backend.jobs.get_job(GetJobRequest { name: name.clone() }).await?.into_inner();
        if job.status != "running" {
            ensure!(job.succeeded as usize == count, "not all twins were patched: {job:?}");
            return Ok(begun.elapsed());
        }
    }
}
