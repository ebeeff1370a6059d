//! The broker's work at the leader of a shard: relays the outboxes to their homes, and runs the timers.
//!
//! Both keep their progress in the log, and both may be repeated. Each home has one relay in flight, so a home without a leader
//! delays no other.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use drover_core::broker::{RelayNumber, Timer, Wakeup};
use drover_core::ids::ShardId;
use drover_core::shard_operations::{Relay, RunTimers, TrimOutboxes};
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tracing::debug;

use super::logins;
use crate::clock::Clock as _;
use crate::error::Error;
use crate::hub::cluster::Cluster;
use crate::leader_tasks::supervisor::{LeaderTask, Plan};
use crate::shard::leader::ShardLeader;
use crate::storage::broker::Ledger;
use crate::storage::{self, ScanLimit, state};

/// The relay batches of one relay: half of an entry, so that the home's own devices have room, too.
const RELAYED_AT_ONCE: ScanLimit = ScanLimit { records: 1_024, bytes: 512 * 1024 };
const TIMERS_AT_ONCE: usize = 128;
/// Relay batches that have arrived are deleted after this time, so that many share one entry.
const TRIM_AFTER: Duration = Duration::from_millis(250);
/// The pause after an error, and between two looks at the timers.
const PAUSE: Duration = Duration::from_millis(100);
/// Effects can be lost, and the clock can jump. So the records are read again after this time.
const LOOK_AGAIN: Duration = Duration::from_secs(5);

pub(super) struct RunBroker;

impl LeaderTask for RunBroker {
    type Leader = ShardLeader;
    type Key = Wakeup;
    const USES_DEFINITIONS: bool = false;

    fn plan(&mut self, cluster: &Cluster) -> Plan<Wakeup> {
        let used = cluster.shared.wakeups.used();
        let is_active = !used.is_empty();
        Plan::new(used, is_active)
    }

    async fn woken(cluster: &Cluster) {
        cluster.shared.wakeups.added.notified().await;
    }

    fn run(&self, cluster: Cluster, leader: ShardLeader, key: Wakeup) -> BoxFuture<'static, ()> {
        let woken = cluster.shared.wakeups.watch(key, leader.shard);
        match key {
            Wakeup::Relay => relay_all(cluster, leader, woken).boxed(),
            Wakeup::Timers => run_timers(cluster, leader, woken).boxed(),
        }
    }
}

/// The end of a step of the relay.
enum Finished {
    /// The home has all relay batches through this number.
    Relay(ShardId, RelayNumber),
    Trim,
}

async fn relay_all(cluster: Cluster, leader: ShardLeader, mut woken: watch::Receiver<()>) {
    let mut arrived = BTreeMap::<ShardId, RelayNumber>::new();
    let (mut relaying, mut is_trimming) = (BTreeSet::new(), false);
    let mut steps = FuturesUnordered::new();
    loop {
        woken.mark_unchanged();
        let relays = readable(&leader, state::stream(leader.storage(), leader.shard));
        let outboxes = relays.and_then(|stream| stream.broker).unwrap_or_default().outboxes;
        arrived.retain(|home, through| outboxes.get(home).is_some_and(|it| it.trimmed < *through));
        for (home, outbox) in outboxes {
            let after = arrived.get(&home).copied().unwrap_or(outbox.trimmed);
            if after < outbox.last && relaying.insert(home) {
                steps.push(relay(&cluster, &leader, home, after).boxed());
            }
        }
        if !arrived.is_empty() && !is_trimming {
            is_trimming = true;
            steps.push(trim(&leader, arrived.clone()).boxed());
        }
        tokio::select! {
            biased;
            Some(finished) = steps.next() => match finished {
                Finished::Relay(home, through) => {
                    relaying.remove(&home);
                    arrived.insert(home, through);
                }
                Finished::Trim => is_trimming = false,
            },
            _ = timeout(LOOK_AGAIN, woken.changed()) => {}
        }
    }
}

async fn relay(
    cluster: &Cluster,
    leader: &ShardLeader,
    home: ShardId,
    after: RelayNumber,
) -> Finished {
    let from = leader.shard;
    let found =
        Ledger::new(&leader.shared.storage, from).relay_batches_after(home, after, RELAYED_AT_ONCE);
    let mut relay_batches = readable(leader, found).unwrap_or_default();
    if let Some(last) = relay_batches.last().map(|(number, _)| *number) {
        let sent = match cluster.check_relay_batches(home, &mut relay_batches).await {
            Ok(()) => cluster.ask_shard(home, Relay { from, relay_batches }).await,
            Err(error) => Err(error),
        };
        match sent {
            Ok(()) => return Finished::Relay(home, last),
            Err(error) => debug!(shard = %from, %home, %error, "publications are not relayed yet"),
        }
    }
    sleep(PAUSE).await;
    Finished::Relay(home, after)
}

async fn trim(leader: &ShardLeader, through: BTreeMap<ShardId, RelayNumber>) -> Finished {
    sleep(TRIM_AFTER).await;
    if let Err(error) = leader.commit(TrimOutboxes { through }).await {
        debug!(shard = %leader.shard, %error, "the outboxes are not trimmed yet");
    }
    Finished::Trim
}

async fn run_timers(cluster: Cluster, leader: ShardLeader, mut woken: watch::Receiver<()>) {
    let ledger = Ledger::new(&leader.shared.storage, leader.shard);
    loop {
        woken.mark_unchanged();
        let first = readable(&leader, ledger.timers(TIMERS_AT_ONCE)).unwrap_or_default();
        let now = leader.shared.clock.now();
        let wait = first.first().map(|(at, _)| Duration::from_millis(at.since_ms(now)));
        let due = first.into_iter().filter(|(at, _)| *at <= now);
        let timers: Vec<_> = due.map(|(_, timer)| timer).collect();
        if timers.is_empty() {
            timeout(wait.unwrap_or(LOOK_AGAIN).min(LOOK_AGAIN), woken.changed()).await.ok();
        } else if let Err(error) = run_due(&cluster, &leader, timers).await {
            debug!(shard = %leader.shard, %error, "the broker's timers have not run yet");
        }
        sleep(PAUSE).await;
    }
}

/// The will of a revoked login is dropped before its timer runs.
async fn run_due(cluster: &Cluster, leader: &ShardLeader, timers: Vec<Timer>) -> Result<(), Error> {
    let sessions = leader.read(|store, shard| {
        let found = timers.iter().filter_map(|timer| match timer {
            Timer::Session(id) => state::device(store, shard, id).transpose(),
            Timer::Retained(_) | Timer::Receipts(_) => None,
        });
        found.collect::<Result<Vec<_>, _>>()
    })?;
    logins::revoke(cluster, leader, sessions).await?;
    leader.commit(RunTimers { timers }).await
}

fn readable<T>(leader: &ShardLeader, found: Result<T, storage::Error>) -> Option<T> {
    found.inspect_err(|error| leader.report_unreadable("broker", error)).ok()
}
