//! Raises one alarm for a common cause. The devices of a site are in all shards, so the leader of the meta group does it.
//!
//! It reads the alarms of all shards and carries out what [`common_cause::plan`] decides. It keeps no state, so any leader continues.
//! Until it has seen a rule with groups, it reads them once in each term, in case that such a rule was deleted just before.

use std::sync::Arc;
use std::time::Duration;

use drover_core::alarm::Step;
use drover_core::definitions::{Definition, Kind, RULES_MAX, Rule};
use drover_core::event::{Event, Happened};
use drover_core::ids::ShardId;
use drover_core::level::FeatureLevel;
use drover_core::message::{Live, Source, Sources};
use drover_core::rules::common_cause::{self, Survey};
use futures::future::{BoxFuture, join_all};
use tokio::time::{Instant, sleep, timeout};
use tracing::debug;

use crate::error::Error;
use crate::hub::cluster::Cluster;
use crate::leader_tasks::supervisor::{LeaderTask, MetaLeader, Plan};
use crate::reads::alarms::ListAlarms;
use crate::reads::streams::GetOutages;
use crate::sessions::LiveReader;

/// The shortest pause between two rounds.
const PAUSE: Duration = Duration::from_secs(1);
/// The pause while no alarm is held. Live events end it early, but they can be lost.
const REST: Duration = Duration::from_secs(30);
const DEVICES_AT_ONCE: u32 = 1_000;
const DECISIONS_AT_ONCE: usize = 64;

#[derive(Debug, Default)]
pub(super) struct CommonAlarms {
    /// A shard may still hold an alarm of a version that had groups, so this stays true.
    had_groups: bool,
}

impl LeaderTask for CommonAlarms {
    type Leader = MetaLeader;
    /// `had_groups`.
    type Key = bool;

    fn plan(&mut self, cluster: &Cluster) -> Plan<bool> {
        self.had_groups = self.had_groups || has_groups(&rules(cluster));
        Plan { keys: [self.had_groups].into(), interval: PAUSE }
    }

    fn run(
        &self,
        cluster: Cluster,
        leader: MetaLeader,
        had_groups: bool,
    ) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let mut live = None;
            if had_groups {
                live = Some(cluster.live(Sources::of(Source::Alarms)).await);
            }
            loop {
                while !round(&cluster, &leader).await {}
                let Some(live) = &mut live else { return };
                timeout(REST, until_held(live)).await.ok();
            }
        })
    }
}

fn rules(cluster: &Cluster) -> Vec<Arc<Definition>> {
    cluster.definitions(Kind::Rule, None, RULES_MAX as u32).unwrap_or_default()
}

fn has_groups(rules: &[Arc<Definition>]) -> bool {
    let mut versions = rules.iter().filter_map(|rule| rule.rule()).flat_map(Rule::versions);
    versions.any(|(version, _)| version.group.is_some())
}

async fn until_held(live: &mut LiveReader) {
    while let Some(Live::Event(Happened { event, .. })) = live.next().await {
        if matches!(event, Event::AlarmChanged { step: Step::Suppressed, .. }) {
            return;
        }
    }
}

/// The pause after a round over the alarms of groups. Rounds take a fifth of the time, unless they are very short or very long.
pub(crate) fn pause_after(began: Instant) -> Duration {
    (began.elapsed() * 4).clamp(PAUSE, REST)
}

/// Does what is missing, and pauses. Returns whether no further round is needed.
async fn round(cluster: &Cluster, leader: &MetaLeader) -> bool {
    let (began, now) = (Instant::now(), cluster.now());
    let mut survey = Survey::default();
    let mut silent = Vec::new();
    for shard in
        cluster.meta().iter().flat_map(|meta| meta.shard_count.shards()).collect::<Vec<_>>()
    {
        if let Err(error) = read(cluster, shard, &mut survey).await {
            debug!(%shard, %error, "cannot read the alarms now");
            silent.push(shard);
        }
    }
    let pause = if silent.is_empty() {
        pause_after(began)
    } else {
        survey.lacks(|group| cluster.shard_of(group).is_ok_and(|shard| silent.contains(&shard)));
        PAUSE
    };
    // The time is from before the reading: an alarm has waited in vain only if all that came meanwhile were seen.
    let mut decisions = common_cause::plan(&survey, &rules(cluster), now);
    if cluster.shared.check_level(FeatureLevel::THIRD).is_err() {
        for (_, decide) in &mut decisions {
            decide.verdict.drop_evidence();
        }
    }
    // If another leader has decided during the reading, its parts may not fit together.
    if !decisions.is_empty() && leader.still_leads().await {
        for some in decisions.chunks(DECISIONS_AT_ONCE) {
            let asked: Vec<_> =
                some.iter().map(|(id, decide)| cluster.ask(id, decide.clone())).collect();
            if let Some(error) = join_all(asked).await.into_iter().find_map(Result::err) {
                debug!(%error, "a decision about a common alarm is left to the next round");
            }
        }
    }
    sleep(pause).await;
    survey.is_settled()
}

async fn read(cluster: &Cluster, shard: ShardId, survey: &mut Survey) -> Result<(), Error> {
    if shard == ShardId::FIRST {
        survey.outages = cluster.read(shard, GetOutages).await?;
    }
    let mut after = None;
    loop {
        let page = cluster.read(shard, ListAlarms { after, limit: DEVICES_AT_ONCE }).await?;
        if page.next.is_none() {
            return Ok(());
        }
        after = page.next;
        for (device, alarms) in page.items {
            for alarm in alarms.into_values() {
                survey.add(device.clone(), alarm);
            }
        }
    }
}
