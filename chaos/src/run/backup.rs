//! Makes backups of the cluster during other faults, one after the other, with the program itself.
//!
//! A backup that succeeds must be complete. One that fails must say why, and must not pass verification. After the run, the last
//! complete backup is restored into a new node, and its contents are compared with what clients were told
//! ([`crate::promises::restored`]).

use std::cell::RefCell;
use std::path::PathBuf;
use std::rc::Rc;
use std::time::Duration;

use anyhow::Context as _;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

use super::seen::Seen;
use crate::kill::{Driven, readback};
use crate::nodes::Nodes;
use crate::nodes::backup::Operator;
use crate::promises::restored::{self, Restored, Taken};

/// Pause between two backups, because they share the machine with nodes and devices.
const PAUSE: Duration = Duration::from_millis(500);

/// The backups of a run. They share one target, so each builds on the earlier ones and on the pruning between them.
#[derive(Debug)]
pub(super) struct Shelf {
    folder: PathBuf,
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
    pub(super) fn new(folder: PathBuf) -> Rc<Self> {
        Rc::new(Self { folder, last: RefCell::new(None) })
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
    let fresh = nodes.restored(&shelf.folder).await.context("restoring the last backup")?;
    let kept = readback::read(&fresh, shards, &driven.histories).await;
    let kept = kept.context("reading what was restored")?;
    let since = |moment: Instant| (moment - begin).as_millis() as u64;
    // Times are rounded down to milliseconds, so only earlier milliseconds count as before the backup.
    let taken = Taken { began_ms: since(began), ended_ms: since(ended) };
    let found =
        restored::check(&driven.histories, &driven.streams, taken, &kept.streams, &kept.twins);
    tracing::info!(messages = found.messages, owed = found.owed, "restored the last backup");
    let violations = kept.violations.into_iter().chain(found.violations).collect();
    Ok(Restored { violations, ..found })
}

#[cfg(test)]
mod tests {
    use super::*;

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
