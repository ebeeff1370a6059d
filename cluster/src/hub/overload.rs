//! The turns of devices at their groups, and the queueing delay that steers the doors (decision 116).

use std::future::ready;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use drover_core::ids::{DeviceId, ShardId};
use futures::future::BoxFuture;
use tokio::time::Instant;

use crate::admission::Load;
use crate::error::Error;
use crate::hub::cluster::Cluster;
use crate::overload::flow_control::UNHEARD_WAIT;
use crate::overload::queue::Rank;
use crate::overload::reads::Reads;
use crate::overload::window::{Request, Turn};
use crate::raft::timer_coalescing::sleep_aligned;

const LOOK_INTERVAL: Duration = Duration::from_millis(250);

impl Load for Cluster {
    fn queue_delay(&self) -> Duration {
        self.shared.flow_control.queue_delay()
    }

    fn note_held(&self) {
        self.note_shed_login();
    }

    fn reads(&self) -> Arc<Reads> {
        Arc::clone(&self.shared.flow_control.reads)
    }
}

/// Lets waiting connections be read, unless requests queue at all groups. So one slow group does not hold up the devices of others.
pub(crate) async fn read_in_turn(cluster: Cluster) {
    let flow_control = &cluster.shared.flow_control;
    let has_room = || {
        let mut windows = flow_control.windows();
        windows.retain(|group, _| cluster.shared.router.has_leader(*group));
        windows.is_empty() || windows.values().any(|window| !window.has_queue())
    };
    flow_control.reads.hand_out(has_room).await;
}

/// Measures the queueing delay, and reports the devices that wait long. It runs with Raft, because the devices' threads may be late.
pub(crate) async fn watch(cluster: Cluster) {
    let shared = &cluster.shared;
    // A task that only starts. It waits behind all others of the devices' threads.
    let spawn_probe = || {
        let (threads, spawned) = (shared.config.device_threads.as_ref()?, Instant::now());
        Some((threads.spawn(async move { spawned.elapsed() }), spawned))
    };
    let mut probe = spawn_probe();
    loop {
        // A look visits each waiting request, and a long queue changes slowly.
        let is_long = shared.flow_control.queue_delay() >= 2 * UNHEARD_WAIT;
        sleep_aligned(if is_long { 4 * LOOK_INTERVAL } else { LOOK_INTERVAL }).await;
        let mut delay = probe.as_ref().map(|(_, spawned)| spawned.elapsed()).unwrap_or_default();
        if let Some((task, _)) = probe.take_if(|(task, _)| task.is_finished()) {
            (delay, probe) = (task.await.unwrap_or_default(), spawn_probe());
        }
        let (unread, longest_unread) = shared.flow_control.reads.look();
        if delay.max(longest_unread) >= UNHEARD_WAIT {
            cluster.note_shed_login();
        }
        // These clients have proved their identity, so no cap applies. A connection may carry devices of any shard.
        if longest_unread >= UNHEARD_WAIT {
            cluster.note_lag_in(None);
        }
        // An answer counts only when its task has run.
        let patience = shared.config.limits.deadline + delay;
        for (group, window) in shared.flow_control.windows() {
            let waits = window.look(patience);
            // Fewer connections would not help a group without a leader.
            if shared.router.has_leader(group) {
                delay = delay.max(waits.delay);
            }
            for (shard, is_login) in waits.late {
                cluster.note_lag_in(shard);
                if is_login {
                    cluster.note_shed_login();
                }
            }
        }
        shared.flow_control.set_queue_delay(delay.max(unread));
        // Without the lag, a login at another node would publish the will of such a connection.
        for shard in shared.sessions.report_ends(|shard| shared.flow_control.is_calming(shard)) {
            shared.flow_control.note_lag(shard);
        }
    }
}

/// Reports a long wait at its end, even if the request is dropped.
struct Wait<'a> {
    cluster: &'a Cluster,
    device: &'a DeviceId,
    since: Instant,
}

impl Drop for Wait<'_> {
    fn drop(&mut self) {
        if self.since.elapsed() >= UNHEARD_WAIT {
            self.cluster.note_lag(self.device);
        }
    }
}

impl Cluster {
    /// A leader that is in contact, but has taken no request until the deadline, is overloaded. Connections then wait, and stay open.
    fn busy_if_led(&self, error: Error) -> Error {
        if let Error::NoLeader { group } = error
            && self.shared.router.has_leader(group)
        {
            return Error::Busy { what: format!("the queue of {group}") };
        }
        error
    }

    /// Runs a device's request without messages when flow control permits it.
    pub(crate) fn with_permit<'a, T, F: Future<Output = Result<T, Error>>>(
        &'a self,
        shard: ShardId,
        device: &'a DeviceId,
        request: impl FnOnce() -> F,
    ) -> impl Future<Output = Result<T, Error>> {
        self.in_turn(device, self.wait_for_turn(shard, device, None, 1), request)
    }

    /// The request begins in its turn, so that its deadline counts from then on.
    ///
    /// The future is made here, because an async function has room for a future that it is given twice.
    pub(super) async fn in_turn<T, F: Future<Output = Result<T, Error>>>(
        &self,
        device: &DeviceId,
        turn: BoxFuture<'_, Result<Turn, Error>>,
        request: impl FnOnce() -> F,
    ) -> Result<T, Error> {
        let turn = turn.await?;
        let begun = Instant::now();
        let answer = self.noting_lag(device, pin!(request())).await;
        turn.finish(answer.as_ref().err(), begun.elapsed());
        answer.map_err(|error| self.busy_if_led(error))
    }

    /// Without `rank`, the request has that of its device. Fails if the group has answered no request for the length of a deadline.
    pub(super) fn wait_for_turn<'a>(
        &'a self,
        shard: ShardId,
        device: &'a DeviceId,
        rank: Option<Rank>,
        weight: usize,
    ) -> BoxFuture<'a, Result<Turn, Error>> {
        let (shared, group) = (&self.shared, self.shared.groups.group_of(shard));
        let window = shared.flow_control.window(group);
        if let Some(turn) = window.try_enter(weight) {
            return Box::pin(ready(Ok(turn)));
        }
        Box::pin(async move {
            let rank = rank.unwrap_or_else(|| Rank::Age(self.age_of(shard, device)));
            let lagging = (!self.names_devices(device)).then_some(shard);
            let request = Request { device: device.clone(), shard: lagging, rank, weight };
            let _wait = Wait { cluster: self, device, since: Instant::now() };
            let turn = window.enter(request, || shared.router.is_cut_off(shard)).await;
            turn.ok_or_else(|| self.busy_if_led(Error::NoLeader { group }))
        })
    }

    /// The time since a device's login. One without a session has an arbitrary age, which grows like the others.
    fn age_of(&self, shard: ShardId, device: &DeviceId) -> Duration {
        self.shared.sessions.age(shard, device).unwrap_or_else(|| {
            let hash = BuildHasherDefault::<DefaultHasher>::default().hash_one(device);
            Duration::from_millis((hash >> 32) + self.now().get())
        })
    }
}
