//! Commits heartbeats while timers on absence exist, so that a pause in the log means an outage (decision 81).

use std::collections::VecDeque;
use std::time::Duration;

use drover_core::broker::Wakeup;
use drover_core::definitions::{Definition, Kind, Notification, Rule};
use drover_core::ids::FamilyHash;
use drover_core::shard_operations::Heartbeat;
use futures::future::BoxFuture;
use tokio::time::{Instant, sleep};
use tracing::debug;

use super::overdue_assets::Overdue;
use super::supervisor::{LeaderTask, Plan};
use crate::clock::Clock as _;
use crate::hub::cluster::Cluster;
use crate::shard::leader::ShardLeader;
use crate::shard::summary::Lockouts;
use crate::storage;
use crate::storage::records::broker::Ledger;
use crate::storage::records::state;

const INTERVAL_MS: u64 = 2_000;
/// How long a heartbeat waits to share a log entry. One message a second carries all heartbeats of its group.
const WAIT_MS_MAX: u64 = 1_100;
/// It waits less if the shard's log would pause for longer than this. A failover must fit into the rest of the time until an outage.
const PAUSE_MS_MAX: u64 = 2_500;
/// A new leader must begin before its pause counts as an outage.
const PLAN_INTERVAL: Duration = Duration::from_millis(500);
/// Delayed logins and refused certificates make this many heartbeats an outage in any [`CAP_PERIOD`]: 15 minutes. Strangers can
/// cause both (decision 99).
const CAP_HEARTBEATS: usize = (15 * 60_000 / INTERVAL_MS) as usize;
const CAP_PERIOD: Duration = Duration::from_hours(1);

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
            let (mut overdue, mut cap) = (Overdue::default(), LoginCap::default());
            loop {
                let seen = leader.shared.liveness.failures();
                match due(&cluster, &leader, need, &mut overdue, &mut cap) {
                    Ok(Due::Never) if need == Need::None => return,
                    Ok(Due::Never) => failures = seen,
                    Ok(Due::Within(wait_ms)) if seen == failures => {
                        send(&leader, Heartbeat::Regular, wait_ms).await;
                    }
                    Ok(Due::GracePeriod(families)) if seen == failures => {
                        send(&leader, Heartbeat::GracePeriod(families), 0).await;
                    }
                    Ok(Due::Within(_) | Due::GracePeriod(_)) => {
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

/// The times of the heartbeats that were an outage only because of logins, oldest first.
#[derive(Debug, Default)]
struct LoginCap(VecDeque<Instant>);

impl LoginCap {
    /// Counts one more heartbeat, unless the cap is reached.
    fn spend(&mut self) -> bool {
        self.0.retain(|at| at.elapsed() < CAP_PERIOD);
        let has_room = self.0.len() < CAP_HEARTBEATS;
        self.0.extend(has_room.then(Instant::now));
        has_room
    }
}

/// Whether any node keeps devices of the shard waiting or out.
fn is_locked_out(leader: &ShardLeader, cap: &mut LoginCap) -> bool {
    let (own, reported) = (leader.shared.flow_control.lag(), leader.shared.state::<Lockouts>());
    leader.shared.meta().is_some_and(|meta| meta.copy_of.is_some())
        || own.shards.contains(&leader.shard)
        || reported.lags_in(leader.shard)
        || (own.delays_logins || reported.keeps_clients_out()) && cap.spend()
}

/// When a shard needs its next heartbeat.
enum Due {
    /// In milliseconds.
    Within(u16),
    GracePeriod(Vec<FamilyHash>),
    LockedOut,
    Last,
    Never,
}

fn due(
    cluster: &Cluster,
    leader: &ShardLeader,
    need: Need,
    overdue: &mut Overdue,
    cap: &mut LoginCap,
) -> Result<Due, storage::Error> {
    let stream = state::stream(leader.storage(), leader.shard)?;
    let timers = || Ledger::new(&leader.shared.storage, leader.shard).timers(1);
    let is_needed = need == Need::All || stream.broker.is_some() && !timers()?.is_empty();
    let now = leader.shared.clock.now();
    let has_assets = stream.assets.is_some_and(|it| it.identities > 0);
    let held = if has_assets { overdue.families(cluster, leader.shard, now)? } else { Vec::new() };
    Ok(match (is_needed, stream.outages().heard) {
        (true, _) if is_locked_out(leader, cap) => Due::LockedOut,
        (true, _) if !held.is_empty() => Due::GracePeriod(held),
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

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn an_endless_flood_of_logins_is_an_outage_for_a_quarter_of_each_hour() {
        let mut cap = LoginCap::default();
        for second in (0..7_200_u32).step_by(2) {
            assert_eq!(cap.spend(), second % 3_600 < 900, "{second}");
            sleep(Duration::from_millis(INTERVAL_MS)).await;
        }
    }
}
