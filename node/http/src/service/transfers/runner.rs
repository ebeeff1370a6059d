//! Lets one node run the active import or export.
//!
//! A node claims a job by a conditional write of its definition, and then writes its progress there every two seconds. If these
//! writes stop, any node begins the job again. That is safe, because an import writes only what differs, and a file appears whole.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use drover_base::config;
use drover_cluster::hub::audit::acting;
use drover_cluster::{Cluster, Error};
use drover_core::audit::{Actor, ActorKind, Protocol};
use drover_core::change::Condition;
use drover_core::definitions::{Definition, Kind, Transfer, TransferStatus};
use drover_edge::definitions::Writer;
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};
use tracing::{debug, info, warn};

use super::container::Containers;
use super::work::{Failure, Work};
use super::{change, newest_first};

const HEARTBEAT: Duration = Duration::from_secs(2);
/// A job without a heartbeat for so long has lost its node.
const LEASE: Duration = Duration::from_secs(10);
/// A job that breaks off so often fails, so that it does not block others for ever.
const ATTEMPTS_MAX: u32 = 10;

/// Cheap to clone.
#[derive(Clone)]
pub(in crate::service) struct Runner {
    cluster: Cluster,
    writer: Writer,
    pub(super) containers: Containers,
    created: Arc<Notify>,
}

impl Runner {
    pub(in crate::service) fn new(
        cluster: Cluster,
        writer: Writer,
        config: &config::Transfers,
    ) -> Result<Self, String> {
        let containers = Containers::new(config)
            .map_err(|problem| format!("transfers.url is not a folder or a bucket: {problem}"))?;
        Ok(Self { cluster, writer, containers, created: Arc::default() })
    }

    /// Makes this node look for a job now.
    pub(super) fn wake(&self) {
        self.created.notify_one();
    }

    /// Never ends.
    pub(in crate::service) async fn run(self) {
        loop {
            timeout(HEARTBEAT, self.created.notified()).await.ok();
            for job in newest_first(&self.cluster).unwrap_or_default() {
                if let Some(transfer) = self.unattended(&job)
                    && let Err(error) = self.attempt(&job, transfer).await
                {
                    debug!(job = job.name, %error, "left a transfer to the next attempt");
                }
            }
        }
    }

    fn unattended<'a>(&self, job: &'a Definition) -> Option<&'a Transfer> {
        let transfer = job
            .transfer()
            .filter(|transfer| transfer.status.is_active() && !self.cluster.is_paused())?;
        let silence = Duration::from_millis(self.cluster.now().get().abs_diff(job.changed.get()));
        (transfer.status == TransferStatus::Enqueued || silence > LEASE).then_some(transfer)
    }

    async fn attempt(&self, job: &Definition, transfer: &Transfer) -> Result<(), Error> {
        let (cluster, name, attempt) = (&self.cluster, job.name.as_str(), transfer.attempt + 1);
        if attempt > ATTEMPTS_MAX {
            let problem =
                Some(format!("it broke off {ATTEMPTS_MAX} times: see the logs of the nodes"));
            let failed =
                Transfer { status: TransferStatus::Failed, problem, ..transfer.unsigned() };
            return self.write(name, failed).await.map(drop);
        }
        let claimed = Transfer { status: TransferStatus::Running, attempt, ..transfer.clone() };
        cluster
            .define(Kind::Transfer, name, Condition::Match(job.etag), claimed.document())
            .await?;
        info!(job = name, attempt, "began a transfer of the registry");
        let progress = AtomicU32::new(0);
        let (definitions, containers) = (&self.writer, &self.containers);
        let work = Work { cluster, definitions, containers, transfer, progress: &progress };
        let actor = Actor::new(ActorKind::Job, name, "", Protocol::Internal);
        let outcome = tokio::select! {
            outcome = acting(actor, work.run()) => outcome,
            lost = self.keep(name, &claimed, &progress) => return lost,
        };
        let (status, progress, problem) = match outcome {
            Ok(note) => (TransferStatus::Completed, 100, note),
            Err(Failure::Transient(problem)) if attempt < ATTEMPTS_MAX => {
                warn!(job = name, problem, "a transfer broke off, and will begin again");
                return Ok(());
            }
            Err(Failure::Transient(problem) | Failure::Final(problem)) => {
                (TransferStatus::Failed, progress.into_inner(), Some(problem))
            }
        };
        info!(job = name, status = status.name(), problem, "a transfer of the registry has ended");
        self.write(name, Transfer { status, progress, problem, ..claimed.unsigned() })
            .await
            .map(drop)
    }

    /// Writes heartbeats. Ends when the job is cancelled, or may belong to another node.
    async fn keep(
        &self,
        name: &str,
        claimed: &Transfer,
        progress: &AtomicU32,
    ) -> Result<(), Error> {
        loop {
            sleep(HEARTBEAT).await;
            let progress = progress.load(Ordering::Relaxed);
            let written =
                timeout(LEASE / 2, self.write(name, Transfer { progress, ..claimed.clone() }));
            if !written.await.map_err(|_| Error::Timeout)?? {
                return Ok(());
            }
        }
    }

    async fn write(&self, name: &str, new: Transfer) -> Result<bool, Error> {
        change(&self.cluster, name, |known| (known.attempt == new.attempt).then(|| new.clone()))
            .await
    }
}
