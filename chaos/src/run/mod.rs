//! `chaos run`: real nodes with their own networks and disks, under faults drawn from a seed.
//!
//! [`nemesis`] names the faults, and [`plan`] draws their timetable. [`site`] has the nodes with their networks, disks and
//! clocks, and [`fault`] starts and ends each fault. The workload and its checks are those of the kill test ([`crate::kill`]).
//! [`files`] gives the hub a history, and checks it on the disks.
//! [`timeline`], [`around`] and [`outage`] measure what devices noticed. [`report`] gives the verdict, [`page`] shows it as
//! HTML, and [`manual`] as Markdown.
//!
//! The same seed gives the same faults at the same times and the same devices, but real processes interleave differently each
//! time.

mod around;
mod backup;
mod fault;
mod files;
mod flips;
mod herd;
pub mod manual;
mod member;
pub mod nemesis;
mod network;
mod outage;
mod overload;
pub mod page;
pub mod plan;
mod poison;
pub mod report;
mod seen;
mod site;
mod split;
mod strangers;
mod timeline;

use std::ops::Range;
use std::path::Path;
use std::time::Duration;

use anyhow::Context as _;
use tokio::task::LocalSet;
use tokio::time::{Instant, sleep, sleep_until};

use crate::kill::report::Verdict;
use crate::kill::{self, Driven};
use crate::net::lab::Lab;
use crate::nodes::Nodes;
use crate::promises::restored::Restored;
use fault::Fault;
use files::{Files, Past};
use nemesis::Nemesis;
use plan::{Draw, Period, Plan};
use report::Report;
use seen::Seen;
use site::Site;

/// Time for the cluster to recover after a period's faults: every shard must have a leader and every node must answer.
const HEAL_TIMEOUT: Duration = Duration::from_mins(1);
/// Extra turns for a nemesis that had no effect during the run. The limit keeps the run finite if it never can have one.
const MORE_TURNS_MAX: u64 = 3;

/// Runs the plan on a new cluster. Each node gets a namespace of `lab`; `Err` is the reason why there are none. If the run does
/// not pass, the nodes' logs are copied to the folder `logs`.
pub async fn run(
    plan: &Plan,
    lab: Result<Lab, String>,
    logs: Option<&Path>,
) -> anyhow::Result<Report> {
    // Some faults run as local tasks on this thread.
    LocalSet::new().run_until(Box::pin(run_all(plan, lab, logs))).await
}

async fn run_all(
    plan: &Plan,
    lab: Result<Lab, String>,
    logs: Option<&Path>,
) -> anyhow::Result<Report> {
    let (mut site, left_out) = Site::prepare(plan, lab).await?;
    let mut plan = plan.clone();
    plan.nemeses.retain(|nemesis| !left_out.iter().any(|left| left.nemesis == *nemesis));
    // A run with lying disks only counts what is lost, and would wait for lost actions.
    plan.workload.has_actions &= !plan.has_lying_disks;
    let (shards, groups) = (plan.workload.shards, Some(plan.workload.groups));
    let mut nodes = Nodes::start_in(site.setups(), shards, groups).await?;
    let past = Past::install(&mut nodes, &plan).await.context("making an aged hub")?;
    site.prepare_spare(&nodes)?;
    let driven = kill::drive(&plan.workload, &mut nodes, async |nodes, begin| {
        let mut faults = Vec::new();
        let applied = apply(&plan, &site, nodes, begin, &mut faults).await;
        // End all faults even after an error, because the checks read from all nodes.
        let healed = site.heal_all().await;
        (faults, applied.and(healed), begin)
    })
    .await;
    let driven = match driven {
        Ok((applied, driven)) => {
            Ok(Box::pin(check_copies(&plan, &site, &nodes, &past, applied, driven)).await)
        }
        Err(error) => Err(error),
    };
    // A disk can only be unmounted when no process has files open on it.
    for node in 0..nodes.count() {
        nodes.end(node).await?;
    }
    site.remove_quotas().await?;
    let judged = driven
        .map(|(faults, driven, Copies { restored, scheduled, files })| {
            Report::new(&plan, faults, driven, restored, left_out).with_copies(scheduled, files)
        })
        .with_context(|| plan.replay());
    let has_passed = judged.as_ref().is_ok_and(|report| report.verdict == Verdict::Valid);
    if let Some(logs) = logs.filter(|_| !has_passed) {
        nodes.copy_logs(logs)?;
    }
    judged
}

/// The faults of a run, an error that ended it, and its start.
type Applied = (Vec<Fault>, anyhow::Result<()>, Instant);

/// The checks of what the nodes have left on disks.
#[derive(Default)]
struct Copies {
    restored: Restored,
    /// `None`: there is no schedule.
    scheduled: Option<Restored>,
    files: Files,
}

/// Adds an error during the faults to the findings, so that a cluster that does not recover still gets a report. If there is no
/// error, checks the last backups and the files of history.
async fn check_copies(
    plan: &Plan,
    site: &Site,
    nodes: &Nodes,
    past: &Past,
    (faults, applied, begin): Applied,
    mut driven: Driven,
) -> (Vec<Fault>, Driven, Copies) {
    driven.unfinished.extend(applied.err().map(|error| format!("{error:#}")));
    // A run with lying disks only counts what is lost.
    if !driven.unfinished.is_empty() || plan.has_lying_disks {
        return (faults, driven, Copies::default());
    }
    let shelf = site.shelf();
    // This comes first, because the schedule goes on and prunes the backups of the run.
    let mut scheduled = None;
    if plan.has_schedule {
        let found = Box::pin(backup::restore_scheduled(&shelf, nodes, plan, begin, &driven)).await;
        scheduled = driven.note(found);
    }
    let restored = backup::restore(&shelf, nodes, plan.workload.shards, begin, &driven);
    let (restored, files) = tokio::join!(restored, past.check(nodes));
    let (restored, files) = (driven.note(restored), driven.note(files));
    let (restored, files) = (restored.unwrap_or_default(), files.unwrap_or_default());
    (faults, driven, Copies { restored, scheduled, files })
}

/// Creates the devices of some nemeses: within the run, because the times of their events are checked, and before its faults.
async fn register(plan: &Plan, nodes: &Nodes) -> anyhow::Result<()> {
    if plan.nemeses.contains(&Nemesis::Herd) {
        herd::register(nodes).await?;
    }
    if plan.nemeses.contains(&Nemesis::Poison) {
        poison::register(nodes).await?;
    }
    if plan.nemeses.contains(&Nemesis::Strangers) {
        strangers::register(nodes).await?;
    }
    if plan.nemeses.contains(&Nemesis::Overload) {
        overload::register(nodes).await?;
    }
    Ok(())
}

/// Runs periods until the time is over, and then extra ones for nemeses that had no effect. Records each fault, even if a later
/// one fails.
async fn apply(
    plan: &Plan,
    site: &Site,
    nodes: &mut Nodes,
    begin: Instant,
    faults: &mut Vec<Fault>,
) -> anyhow::Result<()> {
    register(plan, nodes).await?;
    // The devices are registered by now. If the disks lied earlier, they would lose the registrations, too, and no message
    // could be checked.
    if plan.has_lying_disks {
        site.lie();
    }
    let mut doomed = Vec::new();
    for period in plan.periods() {
        if begin.elapsed() + period.length > plan.workload.duration {
            break;
        }
        let period = period.killing(report::never_killed(plan, faults));
        endure(&period, site, nodes, begin, &mut doomed, faults).await?;
    }
    for turn in 0..MORE_TURNS_MAX {
        for period in plan.more_turns(&report::never_hit(plan, faults), turn) {
            tracing::info!(faults = ?period.faults, "another turn: it has hit nothing yet");
            let period = period.killing(report::never_killed(plan, faults));
            endure(&period, site, nodes, begin, &mut doomed, faults).await?;
        }
    }
    for turn in 0..MORE_TURNS_MAX {
        let Some(shard) = report::never_killed(plan, faults) else { break };
        for period in plan.more_turns(&[Nemesis::Kill], turn) {
            endure(&period.killing(Some(shard)), site, nodes, begin, &mut doomed, faults).await?;
        }
    }
    sleep_until(begin + plan.workload.duration).await;
    Ok(())
}

/// Runs one period: a calm, faults that begin and end together, and the recovery. `doomed` are nodes that may still end because
/// of the period before: after a storage error, a node answers until it has stopped.
async fn endure(
    period: &Period,
    site: &Site,
    nodes: &mut Nodes,
    begin: Instant,
    doomed: &mut Vec<usize>,
    faults: &mut Vec<Fault>,
) -> anyhow::Result<()> {
    sleep(period.calm).await;
    site::restart_ended(nodes, doomed)?;
    let installed = install(period, site, nodes, begin).await?;
    sleep(period.length).await;
    let (mut may_end, mut healed) = (std::mem::take(doomed), Vec::new());
    for (draw, shards, from_ms, state) in installed {
        let until_ms = begin.elapsed().as_millis() as u64;
        let seen = fault::heal(site, nodes, &draw, state)
            .await
            .with_context(|| format!("ending {} at node {}", draw.nemesis, draw.node + 1))?;
        doomed.extend(fault::may_end(draw.nemesis).then_some(draw.node));
        healed.push((draw, shards, from_ms..until_ms, seen));
    }
    may_end.extend_from_slice(doomed);
    tokio::select! {
        completed = complete(healed, faults) => completed?,
        error = site::keep_up(nodes, &may_end) => return Err(error),
    }
    let ended = Instant::now();
    site.until_healthy(nodes, &may_end, HEAL_TIMEOUT)
        .await
        .with_context(|| format!("after {:?}", period.faults))?;
    tracing::info!(after = ?ended.elapsed(), "healthy again");
    Ok(())
}

/// Waits for the tasks of faults after all faults have ended, and records what is known about each.
async fn complete(healed: Vec<Healed>, faults: &mut Vec<Fault>) -> anyhow::Result<()> {
    let is_alone = healed.len() == 1;
    for (draw, shards, time_ms, seen) in healed {
        let seen = seen
            .complete(is_alone)
            .await
            .with_context(|| format!("{} at node {}", draw.nemesis, draw.node + 1))?;
        tracing::info!(nemesis = %draw.nemesis, evidence = seen.evidence, "ends");
        faults.push(Fault::new(&draw, shards, time_ms, seen));
    }
    Ok(())
}

/// A fault that has ended, with the shards that its node led, its time and what is known about it.
type Healed = (Draw, Vec<u32>, Range<u64>, Seen);

/// A fault that has begun, with the shards that its node led, its start and what is known about it.
type Installed = (Draw, Vec<u32>, u64, Seen);

async fn install(
    period: &Period,
    site: &Site,
    nodes: &mut Nodes,
    begin: Instant,
) -> anyhow::Result<Vec<Installed>> {
    let status = nodes.admin().status().await.context("before a period")?;
    let mut installed = Vec::new();
    for draw in period.resolve(&status, nodes.count()) {
        tracing::info!(nemesis = %draw.nemesis, node = draw.node + 1, "begins");
        let led = fault::led_by(&status, &draw);
        let from_ms = begin.elapsed().as_millis() as u64;
        let state = fault::install(site, nodes, &draw)
            .await
            .with_context(|| format!("{} at node {}", draw.nemesis, draw.node + 1))?;
        installed.push((draw, led, from_ms, state));
    }
    Ok(installed)
}
