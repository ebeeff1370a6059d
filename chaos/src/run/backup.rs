//! Makes backups of the cluster during other faults, one after the other, with the program itself.
//!
//! A backup that succeeds must be complete. One that fails must say why, and must not pass verification. After the run, the last
//! complete backup is restored into a new node, and its contents are compared with what clients were told
//! ([`crate::promises::restored`]).
//!
//! The nodes may also make backups by a schedule, in another target. The last one from the time of the faults gets the same check.

use std::cell::RefCell;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::{Duration, UNIX_EPOCH};

use anyhow::Context as _;
use serde_json::Value;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

use super::plan::Plan;
use super::seen::Seen;
use crate::kill::{Driven, readback};
use crate::load::payload::now;
use crate::nodes::backup::Operator;
use crate::nodes::{ENCRYPTION_KEY, NodeSetup, Nodes};
use crate::peers::until_ok;
use crate::promises::Violation;
use crate::promises::restored::{self, Restored, Taken};

/// Pause between two backups, because they share the machine with nodes and devices.
const PAUSE: Duration = Duration::from_millis(500);
/// Every new hub has it. Its deletion after the faults must reach the journal of revocations.
const UNUSED_POLICY: &str = "registryRead";

/// The backups of a run. They share one target, so each builds on the earlier ones and on the pruning between them.
#[derive(Debug)]
pub(super) struct Shelf {
    folder: PathBuf,
    /// The target of the nodes' schedule.
    scheduled: PathBuf,
    last: RefCell<Option<Whole>>,
}

#[derive(Debug)]
struct Whole {
    /// Its number in the target.
    number: u32,
    began: Instant,
    ended: Instant,
}

impl Shelf {
    pub(super) fn new(parent: &Path) -> Rc<Self> {
        let (folder, scheduled) = (parent.join("backups"), parent.join("scheduled"));
        Rc::new(Self { folder, scheduled, last: RefCell::new(None) })
    }

    /// Gives a node the schedule. It prunes during a long run, and keeps the last backups for longer than the checks take.
    pub(super) fn schedule(&self, setup: NodeSetup) -> anyhow::Result<NodeSetup> {
        std::fs::create_dir_all(&self.scheduled)?;
        let key_file = self.scheduled.with_extension("key");
        std::fs::write(&key_file, ENCRYPTION_KEY.map(|byte| format!("{byte:02x}")).concat())?;
        Ok(setup
            .with("DROVER_BACKUP__URL", &self.scheduled.to_string_lossy())
            .with("DROVER_BACKUP__KEY_FILE", &key_file.to_string_lossy())
            .with("DROVER_BACKUP__EVERY", "1m")
            .with("DROVER_BACKUP__KEEP", "30"))
    }
}

/// Makes the backups of one period.
pub(super) struct Copying {
    pub(super) operator: Operator,
    pub(super) shelf: Rc<Shelf>,
}

impl Copying {
    /// Makes backups until the faults of the period are over, but at least one.
    pub(super) async fn repeat(self, mut over: watch::Receiver<bool>) -> anyhow::Result<Seen> {
        let (mut whole, mut failed, mut complaint) = (0, Vec::new(), None);
        loop {
            let location = &self.shelf.folder;
            let number = self.shelf.last.borrow().as_ref().map_or(1, |last| last.number + 1);
            let this = ["--backup", &number.to_string()];
            let began = Instant::now();
            let made = self.operator.backup("create", location, &[]).await?;
            let ended = Instant::now();
            let verified = self.operator.backup("verify", location, &this).await?;
            match judge(made, verified) {
                Judged::Whole => {
                    whole += 1;
                    self.shelf.last.replace(Some(Whole { number, began, ended }));
                    let pruned = self.operator.backup("prune", location, &["--keep", "1"]).await?;
                    complaint = pruned.err().or(complaint);
                }
                Judged::Failed(said) => {
                    // It exists only if it lacks files, whose nodes were down.
                    self.operator.backup("delete", location, &this).await?.ok();
                    failed.push(said);
                }
                Judged::Wrong(what) => complaint = Some(what),
            }
            if *over.borrow() {
                break;
            }
            // Pause, but no longer than until the faults are over.
            timeout(PAUSE, over.changed()).await.ok();
        }
        let last = failed.last().map_or_else(String::new, |said| format!(": {said}"));
        let text = format!("{whole} backups were whole, {} failed{last}", failed.len());
        // Without other faults, at least one backup must succeed.
        let suffered = (whole == 0).then(|| text.clone());
        Ok(Seen::of(whole, text).complaining(complaint).suffering(suffered))
    }
}

/// The result of a backup.
#[derive(Debug, PartialEq, Eq)]
enum Judged {
    Whole,
    /// It reported the failure, and it does not pass verification.
    Failed(String),
    Wrong(String),
}

fn judge(made: Result<(), String>, verified: Result<(), String>) -> Judged {
    match (made, verified) {
        (Ok(()), Ok(())) => Judged::Whole,
        (Err(said), Err(_)) => Judged::Failed(said),
        (Ok(()), Err(said)) => {
            Judged::Wrong(format!("a backup that was made is not whole: {said}"))
        }
        (Err(said), Ok(())) => {
            Judged::Wrong(format!("a backup that failed is taken for a whole one: {said}"))
        }
    }
}

/// Restores the last complete backup into a new cluster and checks its contents. `begin` is the start of the run.
pub(super) async fn restore(
    shelf: &Shelf,
    nodes: &Nodes,
    shards: u32,
    begin: Instant,
    driven: &Driven,
) -> anyhow::Result<Restored> {
    let Some(Whole { began, ended, .. }) = shelf.last.take() else {
        return Ok(Restored::default());
    };
    let since = |moment: Instant| (moment - begin).as_millis() as u64;
    // Times are rounded down to milliseconds, so only earlier milliseconds count as before the backup.
    let taken = Taken { began_ms: since(began), ended_ms: since(ended) };
    let fresh = Box::pin(nodes.restored(&shelf.folder, None)).await;
    compare(&fresh.context("restoring the last backup")?, shards, taken, driven).await
}

/// The same for the last complete backup that the schedule began during the faults.
pub(super) async fn restore_scheduled(
    shelf: &Shelf,
    nodes: &Nodes,
    plan: &Plan,
    begin: Instant,
    driven: &Driven,
) -> anyhow::Result<Restored> {
    let (operator, target) = (nodes.operator(0)?, &shelf.scheduled);
    // A node may prune a backup while it is listed.
    let list = async || operator.backups(target).await;
    let listed = until_ok("the scheduled backups are listed", plan.patience(), list).await?;
    let begin_ms = now().get() - begin.elapsed().as_millis() as u64;
    let run_ms = begin_ms..begin_ms + plan.workload.duration.as_millis() as u64;
    let Some((id, began_ms)) = last_whole(&listed, &run_ms) else {
        tracing::warn!(?run_ms, %listed, "no scheduled backup of the run is whole");
        return Ok(Restored::default());
    };
    // Its start is by the clock of a node, and its end is unknown.
    let began_ms = (began_ms - begin_ms).saturating_sub(plan.workload.skew_ms);
    let taken = Taken { began_ms, ended_ms: u64::MAX };
    let revoked = Path::new(UNUSED_POLICY);
    operator.run(&["policies", "delete"], revoked, &[]).await?.map_err(anyhow::Error::msg)?;
    let fresh = Box::pin(nodes.restored(target, Some(id.as_str()))).await;
    let fresh = fresh.with_context(|| format!("restoring the scheduled backup {id}"))?;
    let mut found = compare(&fresh, plan.workload.shards, taken, driven).await?;
    if fresh.operator(0)?.run(&["policies", "get"], revoked, &[]).await?.is_ok() {
        let seen = "it was deleted after the backup, and the restored hub has it";
        found.violations.push(Violation::new("restore: nothing is revived", UNUSED_POLICY, seen));
    }
    Ok(found)
}

/// The id and the start of the newest backup that lacks no file and began within these milliseconds since 1970.
fn last_whole(listed: &str, within_ms: &Range<u64>) -> Option<(String, u64)> {
    listed.lines().find_map(|line| {
        let backup: Value = serde_json::from_str(line).ok()?;
        let began = humantime::parse_rfc3339(backup["began"].as_str()?).ok()?;
        let began_ms = began.duration_since(UNIX_EPOCH).ok()?.as_millis() as u64;
        let fits = backup["lacking"].as_object()?.is_empty() && within_ms.contains(&began_ms);
        let id = backup["backup"].as_str()?;
        fits.then(|| (id.to_owned(), began_ms))
    })
}

async fn compare(
    fresh: &Nodes,
    shards: u32,
    taken: Taken,
    driven: &Driven,
) -> anyhow::Result<Restored> {
    let kept = Box::pin(readback::read(fresh, shards, &driven.histories)).await;
    let kept = kept.context("reading what was restored")?;
    let found =
        restored::check(&driven.histories, &driven.streams, taken, &kept.streams, &kept.twins);
    tracing::info!(messages = found.messages, owed = found.owed, "restored a backup");
    let violations = kept.violations.into_iter().chain(found.violations).collect();
    Ok(Restored { violations, ..found })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_scheduled_backup_to_check_is_the_last_whole_one_of_the_run() {
        let listed = [
            r#"{"backup":"4-d","began":"1970-01-01T00:00:09Z","lacking":{}}"#,
            r#"{"backup":"3-c","began":"1970-01-01T00:00:04Z","lacking":{"file":"lost"}}"#,
            r#"{"backup":"2-b","began":"1970-01-01T00:00:03.1Z","lacking":{}}"#,
            r#"{"backup":"1-a","began":"1970-01-01T00:00:01Z","lacking":{}}"#,
        ];
        let listed = listed.join("\n");
        assert_eq!(last_whole(&listed, &(0..5_000)), Some(("2-b".to_owned(), 3_100)));
        assert_eq!(last_whole(&listed, &(3_500..5_000)), None);
    }

    #[test]
    fn what_a_backup_says_of_itself_must_be_true() {
        let said = |text: &str| Err(text.to_owned());
        assert_eq!(judge(Ok(()), Ok(())), Judged::Whole);
        assert_eq!(
            judge(said("no leader"), said("not finished")),
            Judged::Failed("no leader".to_owned())
        );
        assert!(matches!(judge(Ok(()), said("a flipped bit")), Judged::Wrong(_)));
        assert!(matches!(judge(said("no leader"), Ok(())), Judged::Wrong(_)));
    }
}
