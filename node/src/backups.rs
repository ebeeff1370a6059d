//! Makes and prunes backups on the schedule of `[backup]` (decision 79).
//!
//! The target is the only state. In each period, every node with a schedule takes the target's lock, and makes a backup unless
//! it finds a whole one of that period.

use std::time::Duration;

use drover_base::config;
use drover_base::encryption::KeyFile;
use drover_cli::Failure;
use drover_cli::backup::manifest::{self, Manifest};
use drover_cli::backup::source::{Reply, Responses, Source};
use drover_cli::backup::{Lock, Progress, Target, create, prune};
use drover_cluster::Cluster;
use drover_cluster::hub::audit::acting;
use drover_cluster::wire::request::BackupReport;
use drover_core::audit::{Actor, ActorKind, Protocol};
use drover_core::backoff::Backoff;
use drover_core::ids::LogTime;
use drover_grpc::backups as api;
use drover_proto::admin::{BackupFile, ClusterStatus, CopyGroupResponse, FileData};
use futures::future::{BoxFuture, join};
use metrics::gauge;
use tokio::sync::watch;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use tracing::{error, info};

use crate::journal;
use crate::metrics::{BACKUP_FAILING, BACKUP_LAST_SUCCESS};

const TICK: Duration = Duration::from_secs(1);
/// The pause after a failure doubles up to this.
const RETRY_MAX: Duration = Duration::from_mins(15);

/// Follows the schedule until `stop`, if there is one.
pub(crate) fn schedule(
    config: &config::Config,
    cluster: &Cluster,
    stop: &CancellationToken,
) -> BoxFuture<'static, ()> {
    let (settings, node, stop) = (config.backup.clone(), config.node.number, stop.clone());
    let report = BackupReport { every_ms: settings.every.as_millis(), ..BackupReport::default() };
    if !settings.url.is_empty() {
        journal::connect(cluster, &settings);
    }
    let (problem, journal_problem) = watch::channel(None);
    let schedule = Schedule { cluster: cluster.clone(), settings, node, report, journal_problem };
    Box::pin(async move {
        if !schedule.settings.url.is_empty() {
            let actor = Actor::new(ActorKind::Node, "backup-schedule", "", Protocol::Internal);
            let cluster = schedule.cluster.clone();
            let completing = journal::keep_complete(cluster.clone(), problem);
            let both = join(acting(actor, schedule.run()), completing);
            stop.run_until_cancelled(cluster.once_live(both)).await;
        }
    })
}

struct Schedule {
    cluster: Cluster,
    settings: config::Backup,
    node: u32,
    report: BackupReport,
    journal_problem: watch::Receiver<Option<String>>,
}

impl Schedule {
    async fn run(mut self) {
        let longest = RETRY_MAX.min(self.settings.every.as_duration());
        let (mut pause, mut backoff) = (TICK, Backoff::new(longest.min(2 * TICK), longest));
        self.publish();
        loop {
            sleep(pause).await;
            let Some(meta) = self.cluster.meta().filter(|it| !it.is_restoring()) else { continue };
            if self.report.problem.is_none() && !self.is_due(self.report.last) {
                // The journal may have begun to fail.
                self.publish();
                continue;
            }
            let problem =
                Box::pin(self.attempt(&meta.cluster_id)).await.err().map(|it| it.to_string());
            pause = if let Some(problem) = &problem {
                error!(problem, "the scheduled backup has a problem");
                backoff.next_delay()
            } else {
                backoff.reset();
                TICK
            };
            (self.report.problem, self.report.has_tried) = (problem, true);
            self.publish();
        }
    }

    fn is_due(&self, last: Option<LogTime>) -> bool {
        last.is_none_or(|last| is_due(&self.settings, last.get(), self.cluster.now().get()))
    }

    async fn attempt(&mut self, cluster_id: &str) -> Result<(), Failure> {
        let mut target = Target::open(&self.settings.url)?;
        // A schedule creates no folder: the parent may be the mount point of a disk that is not mounted.
        target.require_folder().await?;
        self.look(&target, cluster_id).await?;
        if !self.settings.unencrypted {
            target.key = Some(KeyFile::read(&self.settings.key_file)?.current().clone());
        }
        let lock = Lock::new(&target, &format!("node-{}-{cluster_id}", self.node));
        let progress = Progress::default();
        let work = async {
            let found = self.look(&target, cluster_id).await?;
            let latest = match found.filter(|it| !self.is_due(Some(it.began()))) {
                Some(it) if it.require_whole().is_ok() => it,
                lacking => {
                    let made = self.back_up(&lock, &progress).await?;
                    match lacking {
                        // Failed retries must not displace the backups of earlier periods.
                        Some(first) if made.require_whole().is_err() => {
                            manifest::delete(&target, &made.backup).await?;
                            first
                        }
                        Some(_) | None => made,
                    }
                }
            };
            let pruned = prune(&lock, self.settings.keep, &progress).await?;
            if pruned.bytes > 0 {
                info!(backups = ?pruned.backups, bytes = pruned.bytes, "pruned backups");
            }
            latest.require_whole()
        };
        let done = lock.hold(&progress, Box::pin(work)).await;
        lock.release().await;
        done
    }

    /// Reports this cluster's last whole backup in the target, and returns its latest one.
    async fn look(
        &mut self,
        target: &Target,
        cluster_id: &str,
    ) -> Result<Option<Manifest>, Failure> {
        let (mut latest, mut last) = (None, None);
        for id in manifest::ids(target).await? {
            // Pruning reports a damaged manifest. It must not prevent new backups.
            let found = manifest::read(target, &id).await.ok();
            let Some(found) = found.filter(|it| it.cluster == cluster_id) else { continue };
            last = found.require_whole().is_ok().then(|| found.began());
            latest = latest.or(Some(found));
            if last.is_some() {
                break;
            }
        }
        self.report.last = last;
        self.publish();
        Ok(latest)
    }

    async fn back_up(&mut self, lock: &Lock<'_>, progress: &Progress) -> Result<Manifest, Failure> {
        let _hold = self.cluster.hold_history();
        let made = create(self, lock, self.cluster.now(), progress).await?;
        info!(backup = made.backup, bytes = made.added_bytes, "made a backup");
        if made.require_whole().is_ok() {
            self.report.last = Some(made.began());
        }
        Ok(made)
    }

    fn publish(&self) {
        let last = Duration::from_millis(self.report.last.map_or(0, LogTime::get));
        gauge!(BACKUP_LAST_SUCCESS).set(last.as_secs_f64());
        let problem = self.report.problem.clone().or_else(|| self.journal_problem.borrow().clone());
        gauge!(BACKUP_FAILING).set(u8::from(problem.is_some()));
        self.cluster.report_backups(BackupReport { problem, ..self.report.clone() });
    }
}

/// A backup from the far future was made with a wrong clock, and must not stop the schedule.
fn is_due(settings: &config::Backup, last_ms: u64, now_ms: u64) -> bool {
    let every_ms = settings.every.as_millis();
    let period = |ms: u64| ms.saturating_sub(settings.offset.as_millis()) / every_ms;
    period(last_ms) < period(now_ms) || last_ms > now_ms + every_ms
}

impl Source for Schedule {
    fn status(&self) -> Reply<'_, ClusterStatus> {
        Box::pin(api::cluster_status(&self.cluster))
    }

    fn copy_group(&self, shard: Option<u32>) -> Reply<'_, Responses<CopyGroupResponse>> {
        Box::pin(api::copy_group(&self.cluster, shard))
    }

    fn copy_file(&self, file: BackupFile) -> Reply<'_, Responses<FileData>> {
        Box::pin(api::copy_file(&self.cluster, file.name, file.bytes))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_backup_is_due_once_in_each_period_and_after_a_wrong_clock() {
        let settings = config::Backup {
            offset: config::ConfigDuration::seconds(7_200),
            ..config::Backup::default()
        };
        let due = |last: u64, now: u64| is_due(&settings, last * 3_600_000, now * 3_600_000);
        assert!(due(25, 26) && due(26, 50) && due(9_000, 50));
        assert!(!due(26, 49) && !due(26, 25));
    }
}
