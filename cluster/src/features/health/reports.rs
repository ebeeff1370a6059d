//! The check of reports. The task of each report records its problem in the definition.

use drover_core::alarm::Severity;
use drover_core::alarm::hub::{Check, Findings};
use drover_core::definitions::Kind;

use crate::hub::cluster::Cluster;

const REPORT_FAILED: Check = Check {
    name: "report-failed",
    severity: Severity::Medium,
    advice: "`drover reports list` shows the error. Repair its cause, or disable the report. The hub retries by itself.",
};

/// The text leaves the error out, because more people may read alarms than reports.
pub(super) fn check(cluster: &Cluster, findings: &mut Findings) {
    for definition in cluster.all_definitions(Kind::Report) {
        let Some(report) = definition.report().filter(|it| it.is_enabled) else { continue };
        let (name, has_failed) = (&definition.name, !report.state.problem.is_empty());
        findings.add(
            REPORT_FAILED,
            name,
            has_failed.then(|| format!("Report {name} cannot be sent")),
        );
    }
}
