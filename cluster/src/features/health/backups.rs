//! The checks of backups. The nodes make scheduled ones in the layer above, and report here.

use drover_core::alarm::Severity;
use drover_core::alarm::hub::{Check, Finding, Findings};
use drover_core::audit::{Category, Filter};
use drover_core::definitions::Kind;
use drover_core::documents::iso_time;
use drover_core::ids::{LogTime, ShardId};
use drover_core::readings::rollup::DAY_MS;
use parking_lot::Mutex;

use crate::features::audit::ReadAudit;
use crate::features::members::status::ClusterStatus;
use crate::hub::cluster::Cluster;
use crate::wire::request::BackupReport;

const BACKUP_FAILED: Check = Check {
    name: "backup-failed",
    severity: Severity::Medium,
    advice: "Check backup.url, its credentials and its free space. The hub retries by itself.",
};
const BACKUP_OLD: Check = Check {
    name: "backup-old",
    severity: Severity::High,
    advice: "See `drover cluster status`. Until it is solved, use `drover cluster backup create`.",
};
const BACKUP_NONE: Check = Check {
    name: "backup-none",
    severity: Severity::Medium,
    advice: "Set backup.url. If the data is disposable, or is saved by other means, set backup.expected = false.",
};
/// How long a backup counts that was made without a schedule.
const UNSCHEDULED_AGE_MS_MAX: u64 = 7 * DAY_MS;

impl Cluster {
    /// Sets this node's report about its schedule, for the status and the alarms.
    pub fn report_backups(&self, report: BackupReport) {
        *self.shared.state::<Mutex<Option<BackupReport>>>().lock() = Some(report);
    }
}

impl ClusterStatus {
    /// The reports of all nodes as one. `None`: no reachable node has a schedule.
    pub fn backups(&self) -> Option<BackupReport> {
        let reports = self.nodes.iter().filter_map(|node| {
            let report = node.summary.backups.clone()?;
            let problem = report.problem.map(|it| format!("node {}: {it}", node.node.number()));
            Some(BackupReport { problem, ..report })
        });
        reports.reduce(|one, other| BackupReport {
            every_ms: one.every_ms.min(other.every_ms),
            last: one.last.max(other.last),
            problem: one.problem.or(other.problem),
            has_tried: one.has_tried && other.has_tried,
        })
    }
}

pub(super) fn check(status: &ClusterStatus, now: LogTime, findings: &mut Findings) {
    let Some(report) = status.backups() else {
        if status.nodes.iter().any(|node| !node.reachable) {
            findings.add(BACKUP_FAILED, "hub", Finding::Unknown);
            findings.add(BACKUP_OLD, "hub", Finding::Unknown);
        }
        return;
    };
    let failed = match report.problem {
        None if !report.has_tried => Finding::Unknown,
        problem => problem.map(|it| format!("Backups fail at {it}")).into(),
    };
    let is_old = |at: LogTime| at.plus_ms(2 * report.every_ms) < now;
    let mut scheduled = status.nodes.iter().filter(|node| node.summary.backups.is_some());
    let old = match report.last {
        Some(at) => is_old(at).then(|| format!("The last backup is from {}", iso_time(at))).into(),
        None if scheduled.any(|node| is_old(node.summary.started)) => {
            Finding::Problem("No complete backup was found".to_owned())
        }
        None => Finding::Unknown,
    };
    findings.add(BACKUP_FAILED, "hub", failed);
    findings.add(BACKUP_OLD, "hub", old);
}

/// A hub that has had a day to get a backup needs one as soon as it has data.
pub(super) async fn check_any(cluster: &Cluster, status: &ClusterStatus, findings: &mut Findings) {
    // A cluster gets its first policies when it is founded.
    let founded = cluster.all_definitions(Kind::Policy).iter().map(|it| it.created).min();
    let is_due = founded.is_some_and(|at| at.plus_ms(DAY_MS) <= cluster.now());
    let has_data = status.shards.iter().any(|it| it.occupancy.is_some_and(|it| it.item_bytes > 0));
    let finding = if !cluster.shared.config.expects_backups || status.backups().is_some() {
        Finding::Fine
    } else if is_due && has_data && status.nodes.iter().all(|node| node.reachable) {
        unscheduled(cluster).await
    } else {
        Finding::Unknown
    };
    findings.add(BACKUP_NONE, "hub", finding);
}

/// Only the audit log knows of backups that the command line has made.
async fn unscheduled(cluster: &Cluster) -> Finding {
    let filter = Filter {
        since: cluster.now().minus_ms(UNSCHEDULED_AGE_MS_MAX),
        categories: vec![Category::Secret],
        action: "backup.".to_owned(),
        ..Filter::default()
    };
    let read = ReadAudit { filter, before: None, limit: 1, is_first: false };
    let Ok(page) = cluster.read(ShardId::FIRST, read).await else { return Finding::Unknown };
    let none = "No backups are scheduled, and none was made in the last week";
    page.entries.is_empty().then(|| none.to_owned()).into()
}
