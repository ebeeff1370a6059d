//! The check for enabled rules that do not run, because no user and no policy has their scope any more (P13).

use drover_core::alarm::Severity;
use drover_core::alarm::hub::{Check, Findings};

use crate::hub::cluster::Cluster;

const RULE_ORPHANED: Check = Check {
    name: "rule-orphaned",
    severity: Severity::Medium,
    advice: "Give the scope to a user or a policy, save the rule again in another scope, or delete it.",
};

pub(super) fn check(cluster: &Cluster, findings: &mut Findings) {
    let (_, orphans) = cluster.shared.groups.definitions().rules_and_orphans();
    for orphan in orphans.iter().filter(|it| it.rule().is_some_and(|rule| rule.is_enabled)) {
        let (name, scope) = (&orphan.name, orphan.owner().unwrap_or_default());
        let text =
            format!("The rule {name} does not run: no user and no policy has the scope {scope}");
        findings.add(RULE_ORPHANED, name, Some(text));
    }
}
