//! Methods of the [`Cluster`] handle that show what a restored hub holds, and resume it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use drover_core::alarm::Response;
use drover_core::definitions::{Definition, Kind};
use drover_core::meta::MetaChange;
use drover_core::restore::{Restore, Stage};

use super::publications::{ListPausedPublications, ListUnreceived, PausedPublications};
use super::reads::{ListPausedCommands, PausedCommand};
use crate::error::Error;
use crate::features::broker::subscriptions::interest::Interests;
use crate::hub::cluster::{Cluster, PageStart};

/// What becomes of the commands that a restored hub holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PausedCommands {
    Send,
    Discard,
}

impl Cluster {
    /// The jobs, transfers and campaigns that have not ended, and the reports that are enabled.
    pub fn unfinished_work(&self) -> Vec<Arc<Definition>> {
        let is_open = |it: &Arc<Definition>| {
            it.job().is_some_and(|job| job.end.is_none() && !job.must_stop(self.now()))
                || it.transfer().is_some_and(|transfer| transfer.status.is_active())
                || it.campaign().is_some_and(|campaign| !campaign.state.status.has_ended())
                || it.report().is_some_and(|report| report.is_enabled)
        };
        let kinds = [Kind::Job, Kind::Transfer, Kind::Campaign, Kind::Report].into_iter();
        kinds.flat_map(|kind| self.all_definitions(kind)).filter(is_open).collect()
    }

    /// The rules that have an alarm whose actions wait.
    pub async fn waiting_rules(&self) -> Result<Vec<Arc<Definition>>, Error> {
        let (mut names, mut from) = (BTreeSet::new(), None);
        loop {
            let page = self.alarm_records(from, 1_000).await?;
            let alarms = page.alarms.into_iter().map(|(_, alarm)| alarm);
            names.extend(alarms.filter(|it| it.response == Response::Waiting).map(|it| it.rule));
            from = page.next;
            if from.is_none() {
                let rules = self.all_definitions(Kind::Rule).into_iter();
                return Ok(rules.filter(|it| names.contains(&it.name)).collect());
            }
        }
    }

    /// A page has whole mailboxes, so it can exceed `limit`.
    pub async fn paused_commands(
        &self,
        from: Option<PageStart>,
        limit: u32,
    ) -> Result<(Vec<PausedCommand>, Option<PageStart>), Error> {
        self.scan(from, limit, |after, limit| ListPausedCommands { after, limit }).await
    }

    /// Counts the paused MQTT publications, and lists the first ones.
    pub async fn paused_publications(&self) -> Result<PausedPublications, Error> {
        let mut by_shard = BTreeMap::<_, Interests>::new();
        let found = self.read_all(ListUnreceived).await?;
        let shards: Vec<_> = found.iter().map(|(shard, _)| *shard).collect();
        let is_partial = found.iter().any(|(_, it)| it.is_partial);
        for it in found.into_iter().flat_map(|(_, it)| it.all) {
            by_shard.entry(it.shard).or_default().add(it);
        }
        let mut paused = PausedPublications { is_partial, ..PausedPublications::default() };
        for shard in shards {
            let unreceived = by_shard.remove(&shard).unwrap_or_default();
            paused.merge(self.read(shard, ListPausedPublications { unreceived }).await?);
        }
        Ok(paused)
    }

    /// Completes when this node knows of no pause. The shards follow a moment later.
    pub async fn until_released(&self) {
        let mut meta = self.watch_meta();
        while self.is_paused() && meta.changed().await.is_ok() {}
    }

    /// Ends the pause. Success: the decision is durable. A large fleet may still be releasing its mailboxes.
    pub async fn resume(&self, commands: PausedCommands) -> Result<(), Error> {
        self.check_restored()?;
        let invalid = |problem: &str| Error::Invalid {
            field: "commands".to_owned(),
            problem: problem.to_owned(),
        };
        let paused = self.meta().and_then(|meta| meta.paused_restore());
        let paused =
            paused.ok_or_else(|| invalid("none are paused: there is nothing to resume"))?;
        let discards_until = (commands == PausedCommands::Discard).then(|| self.now());
        let resuming = Restore { stage: Stage::Resuming, discards_until, ..paused };
        let decided = self.propose_meta(MetaChange::AdvanceRestore(resuming)).await?.restore;
        if decided.is_some_and(|it| it.discards_until.is_some() != discards_until.is_some()) {
            return Err(invalid("another caller has just resumed the hub with the other choice"));
        }
        self.until_stage(Stage::Resumed).await;
        Ok(())
    }
}
