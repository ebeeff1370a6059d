//! The checks of routes, including contacts.

use std::time::Duration;

use drover_core::alarm::hub::{Check, Finding, Findings};
use drover_core::alarm::{Alarms, Severity};
use drover_core::definitions::{Kind, Receiver};
use drover_core::ids::{LogTime, Offset, ShardId};

use crate::hub::cluster::Cluster;
use crate::wire::consumer::{ConsumerSummary, Loss};

const ROUTE_STUCK: Check = Check {
    name: "route-stuck",
    severity: Severity::High,
    advice: "Repair the receiver or the route. `drover routes list` shows the error. Messages wait until the size limit, or a retention.age that you have set, deletes them.",
};
const ROUTE_BEHIND: Check = Check {
    name: "route-behind",
    severity: Severity::High,
    advice: "Enable the route, let its receiver catch up, or raise the limits of retention.",
};
const ROUTE_GAP: Check = Check {
    name: "route-gap",
    severity: Severity::High,
    advice: "The receiver's data is incomplete: see `drover messages gaps`. This alarm clears a day after the last gap.",
};

type Progress = [(ShardId, ConsumerSummary)];

/// `delay`: that of alarms.
pub(super) async fn check(cluster: &Cluster, delay: Duration, findings: &mut Findings) {
    let mut is_readable = true;
    for definition in cluster.all_definitions(Kind::Route) {
        let route = definition.route().filter(|it| it.receiver != Receiver::BuiltIn);
        let Some(route) = route else { continue };
        // A shard without a leader must cost one timeout, not one for each route.
        let progress = if is_readable { cluster.progress(&definition).await.ok() } else { None };
        is_readable = progress.is_some();
        let kind = if route.contact.is_some() { "Contact" } else { "Route" };
        let (title, now) = (format!("{kind} {}", definition.name), cluster.now());
        let progress = progress.as_deref();
        let mut add = |check, finding: Option<Finding>| {
            findings.add(check, &definition.name, finding.unwrap_or(Finding::Unknown));
        };
        if route.is_enabled {
            add(ROUTE_STUCK, progress.map(|it| stuck(&title, it, delay / 2, now)));
        }
        let loss = progress.map(total_loss);
        let behind = || format!("{title} is so far behind that retention may overtake it");
        add(ROUTE_BEHIND, loss.map(|it| it.is_at_risk.then(behind).into()));
        let gap = |it: Loss| format!("{title} has missed {} of its messages", it.missed);
        add(ROUTE_GAP, loss.map(|it| it.is_recent(now).then(|| gap(it)).into()));
    }
}

fn total_loss(progress: &Progress) -> Loss {
    let mut total = Loss::default();
    for (_, shard) in progress {
        total.merge(shard.state.loss);
    }
    total
}

/// The text leaves the receiver's error out, because more people may read alarms than routes.
fn stuck(title: &str, progress: &Progress, patience: Duration, now: LogTime) -> Finding {
    // With many shards, a receiver that refuses some requests always has one that is being retried.
    let is_lasting = |since| Duration::from_millis(now.since_ms(since)) >= patience;
    // A new leader knows nothing of the receiver until its first batch is done.
    let is_untried = |ConsumerSummary { next, end, state, .. }: &ConsumerSummary| {
        let is_at_first_batch = next < end && state.delays.end() == Offset::default();
        state.delivery.is_none() && (state.since.is_some() || is_at_first_batch)
    };
    if progress.iter().any(|(_, it)| it.state.since.is_some_and(is_lasting)) {
        Finding::Problem(format!("{title} cannot deliver"))
    } else if progress.iter().any(|(_, it)| is_untried(it)) {
        Finding::Unknown
    } else {
        Finding::Fine
    }
}

/// Whether a contact gets no messages, and no person has attended to that. The alarm may be waiting for that very contact.
pub(super) fn has_stuck_contact(cluster: &Cluster, alarms: &Alarms) -> bool {
    let (routes, now) = (cluster.all_definitions(Kind::Route), cluster.now());
    let contacts = routes.iter().filter(|it| it.route().is_some_and(|it| it.contact.is_some()));
    contacts
        .filter_map(|it| alarms.get(&format!("{}:{}", ROUTE_STUCK.name, it.name)))
        .any(|alarm| alarm.is_open() && alarm.acknowledged.is_none() && !alarm.is_shelved(now))
}

#[cfg(test)]
mod tests {
    use drover_core::definitions::Delivery;

    use super::*;

    #[test]
    fn a_new_leader_gives_no_all_clear_and_a_retry_is_no_problem() {
        let find = |since: Option<u64>, delivery| {
            let mut it = ConsumerSummary { end: Offset::new(5), ..ConsumerSummary::default() };
            (it.state.since, it.state.delivery) = (since.map(LogTime::new), delivery);
            stuck("It", &[(ShardId::FIRST, it)], Duration::from_secs(1), LogTime::new(5_000))
        };
        assert_eq!(find(None, None), Finding::Unknown);
        assert_eq!(find(Some(4_900), None), Finding::Unknown);
        assert_eq!(find(Some(4_900), Some(Delivery::Timely)), Finding::Fine);
        assert_eq!(find(Some(4_000), None), Finding::Problem("It cannot deliver".to_owned()));
    }
}
