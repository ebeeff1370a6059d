//! Commits heartbeats while timers on absence exist, so that a pause in the log means an outage (decision 81).

use std::time::Duration;

use drover_core::broker::Wakeup;
use drover_core::definitions::{Definition, Kind, Notification, Rule};
use drover_core::ids::FamilyHash;
use drover_core::shard_operations::Heartbeat;
use futures::future::BoxFuture;
use tokio::time::sleep;
use tracing::debug;

use super::named_devices::NamedDevices;
use super::overdue_assets::Overdue;
use super::supervisor::{LeaderTask, Plan};
use crate::clock::Clock as _;
use crate::hub::cluster::Cluster;
use crate::shard::leader::ShardLeader;
use crate::shard::summary::Lockouts;
use crate::storage::broker::Ledger;
use crate::storage::{self, state};

const INTERVAL_MS: u64 = 2_000;
/// How long a heartbeat waits to share a log entry. One message a second carries all heartbeats of its group.
const WAIT_MS_MAX: u64 = 1_100;
/// It waits less if the shard's log would pause for longer than this. A failover must fit into the rest of the time until an outage.
const PAUSE_MS_MAX: u64 = 2_500;
/// A new leader must begin before its pause counts as an outage.
const PLAN_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Debug, Default)]
pub(super) struct SendHeartbeats {
    /// A version of the definitions, and whether they have timers.
    known: Option<(u64, bool)>,
}

/// The shards that need heartbeats.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Need {
    None,
    WithBrokerTimers,
    All,
}

impl LeaderTask for SendHeartbeats {
    type Leader = ShardLeader;
    type Key = Need;
    /// A late report of lag would cause false alarms.
    const RUNS_WITH_RAFT: bool = true;

    fn plan(&mut self, cluster: &Cluster) -> Plan<Need> {
        let version = cluster.definitions_version();
        self.known.take_if(|(known, _)| *known != version);
        let (_, has_any) = *self.known.get_or_insert_with(|| {
            let kinds = [Kind::Rule, Kind::Campaign, Kind::Notification, Kind::Asset].into_iter();
            (version, kinds.flat_map(|it| cluster.all_definitions(it)).any(|it| has_timers(&it)))
        });
        let need = if has_any {
            Need::All
        } else if cluster.shared.wakeups.used().contains(&Wakeup::Timers) {
            Need::WithBrokerTimers
        } else {
            Need::None
        };
        Plan { keys: [need].into(), interval: PLAN_INTERVAL }
    }

    fn run(&self, cluster: Cluster, leader: ShardLeader, need: Need) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let mut failures = leader.shared.liveness.failures();
            let (mut overdue, mut named) = (Overdue::default(), NamedDevices::default());
            loop {
                let held = if need == Need::All {
                    named.held_families(&cluster, leader.shard).await
                } else {
                    Ok(Vec::new())
                };
                let seen = leader.shared.liveness.failures();
                let next = held.and_then(|held| due(&cluster, &leader, need, &mut overdue, held));
                match next {
                    Ok(Due::Never) if need == Need::None => return,
                    Ok(Due::Never) => failures = seen,
                    Ok(Due::Within(wait_ms)) if seen == failures => {
                        send(&leader, Heartbeat::Regular, wait_ms).await;
                    }
                    Ok(Due::Holding(families)) if seen == failures => {
                        send(&leader, Heartbeat::Holding(families), 0).await;
                    }
                    Ok(Due::Within(_) | Due::Holding(_)) => {
                        if send(&leader, Heartbeat::NodeFailed, 0).await {
                            failures = seen;
                        }
                    }
                    Ok(Due::LockedOut) => _ = send(&leader, Heartbeat::LockedOut, 0).await,
                    Ok(Due::Last) => _ = send(&leader, Heartbeat::Last, 0).await,
                    Err(error) => leader.report_unreadable("heartbeats", &error),
                }
                // The shards of a group wake together, and share a log entry.
                let passed_ms = leader.shared.clock.now().get() % INTERVAL_MS;
                sleep(Duration::from_millis(INTERVAL_MS - passed_ms)).await;
            }
        })
    }
}

fn has_timers(definition: &Definition) -> bool {
    definition.rule().into_iter().flat_map(Rule::versions).any(|(rule, _)| rule.has_timers())
        || definition.asset().is_some_and(|it| it.kind.is_some())
        || definition.campaign().is_some_and(|it| !it.state.status.has_ended())
        || definition.notification().is_some_and(Notification::has_timers)
}

/// When a shard needs its next heartbeat.
enum Due {
    /// In milliseconds.
    Within(u16),
    Holding(Vec<FamilyHash>),
    LockedOut,
    Last,
    Never,
}

fn due(
    cluster: &Cluster,
    leader: &ShardLeader,
    need: Need,
    overdue: &mut Overdue,
    named: Vec<FamilyHash>,
) -> Result<Due, storage::Error> {
    let stream = state::stream(leader.storage(), leader.shard)?;
    let timers = || Ledger::new(&leader.shared.storage, leader.shard).timers(1);
    let is_needed = need == Need::All || stream.broker.is_some() && !timers()?.is_empty();
    let now = leader.shared.clock.now();
    let mut unheard = leader.shared.state::<Lockouts>().unheard(leader.shard);
    unheard.extend(leader.shared.flow_control.unheard_in(leader.shard));
    if stream.assets.is_some_and(|it| it.identities > 0) {
        unheard.extend(overdue.families(cluster, leader.shard, now)?.into_iter().map(Some));
    }
    unheard.extend(named.into_iter().map(Some));
    Ok(match (is_needed, stream.outages().heard) {
        (true, _) if unheard.contains(&None) => Due::LockedOut,
        (true, _) if !unheard.is_empty() => Due::Holding(unheard.into_iter().flatten().collect()),
        (true, Some(heard)) if stream.outages().locked_out.is_none() => {
            Due::Within(heard.plus_ms(PAUSE_MS_MAX).since_ms(now).min(WAIT_MS_MAX) as u16)
        }
        (true, _) => Due::Within(0),
        (false, Some(_)) => Due::Last,
        (false, None) => Due::Never,
    })
}

/// Returns whether it is committed.
async fn send(leader: &ShardLeader, heartbeat: Heartbeat, wait_ms: u16) -> bool {
    let sent = leader.commit_lazily(heartbeat, wait_ms).await;
    sent.inspect_err(|error| debug!(shard = %leader.shard, %error, "a heartbeat has failed"))
        .is_ok()
}
