//! Reports the waits of back ends whose topics name devices, so that rules do not take those devices for silent (P12, decision 111).
//!
//! A client may wait minutes before it tries again, and it may leave while its telemetry is in the relay. So a task of the node
//! continues the hold until the obstacle is gone.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use drover_core::broker::RelayNumber;
use drover_core::ids::{DeviceId, ShardId};
use futures::FutureExt as _;
use futures::future::{BoxFuture, join_all};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

use super::reads::AwaitParcel;
use crate::error::Error;
use crate::hub::cluster::Cluster;
use crate::sessions::flow_control::UNHEARD_WAIT;

/// The pause before each check of the obstacles. A usual relay takes less.
const PAUSE: Duration = Duration::from_secs(1);

#[derive(Default)]
struct Held {
    /// The users that have failed, by the shard of their session. That shard must answer.
    users: BTreeMap<ShardId, BTreeSet<String>>,
    /// The devices whose telemetry is in the relay, by the shard of the session and their home. The parcel must arrive.
    /// It is the first one that was missed. Later ones do not replace it, or one sender could prolong the holds of others.
    devices: BTreeMap<(ShardId, ShardId), (RelayNumber, BTreeSet<DeviceId>)>,
}

#[derive(Default)]
struct Obstacles {
    held: Mutex<Held>,
    added: Notify,
}

/// The devices whose telemetry is in the relay. Those that are left at the drop are held back until it arrives.
pub(super) struct InRelay<'a> {
    pub(super) cluster: &'a Cluster,
    pub(super) from: ShardId,
    pub(super) parcels: &'a BTreeMap<ShardId, RelayNumber>,
    pub(super) devices: Vec<DeviceId>,
}

impl Drop for InRelay<'_> {
    fn drop(&mut self) {
        for device in std::mem::take(&mut self.devices) {
            if let Ok(home) = self.cluster.shard_of(&device)
                && let Some(number) = self.parcels.get(&home)
            {
                self.cluster.hold_until_clear(|held| {
                    let (_, devices) =
                        held.devices.entry((self.from, home)).or_insert((*number, BTreeSet::new()));
                    devices.insert(device);
                });
            }
        }
    }
}

impl Cluster {
    /// Runs work that an authenticated client waits for. If it is slow or fails through the hub's fault, that excuses the silence
    /// of the devices that the topics of the client's user name.
    pub async fn excusing<T>(
        &self,
        session: &DeviceId,
        mut work: BoxFuture<'_, Result<T, Error>>,
    ) -> Result<T, Error> {
        let answer = loop {
            if let Ok(answer) = timeout(UNHEARD_WAIT, &mut work).await {
                break answer;
            }
            self.note_held_user(session);
        };
        if answer.as_ref().is_err_and(|it| it.is_retryable() && !matches!(it, Error::RateLimited))
            && let Some(user) = self.note_held_user(session)
            && let Ok(shard) = self.shard_of(session)
        {
            self.hold_until_clear(|held| {
                held.users.entry(shard).or_default().insert(user);
            });
        }
        answer
    }

    fn hold_until_clear(&self, add: impl FnOnce(&mut Held)) {
        let obstacles = self.shared.state::<Obstacles>();
        add(&mut obstacles.held.lock());
        obstacles.added.notify_one();
    }
}

/// Runs until the node stops.
pub(super) async fn continue_holds(cluster: Cluster) {
    let obstacles = cluster.shared.state::<Obstacles>();
    loop {
        let mut checks = Vec::new();
        {
            let held = obstacles.held.lock();
            for shard in held.users.keys() {
                checks.push(check_shard(&cluster, &obstacles, *shard).boxed());
            }
            for (way, (number, _)) in &held.devices {
                checks.push(check_parcel(&cluster, &obstacles, *way, *number).boxed());
            }
        }
        if checks.is_empty() {
            obstacles.added.notified().await;
        } else {
            sleep(PAUSE).await;
            join_all(checks).await;
        }
    }
}

async fn check_shard(cluster: &Cluster, obstacles: &Obstacles, shard: ShardId) {
    // Any read would do, because only the fact of an answer counts.
    let any = AwaitParcel { from: shard, number: RelayNumber::default(), wait_ms: 0 };
    let answer = timeout(UNHEARD_WAIT, cluster.read(shard, any)).await;
    let mut held = obstacles.held.lock();
    if matches!(answer, Ok(Ok(_))) {
        held.users.remove(&shard);
    } else if let Some(users) = held.users.get(&shard) {
        for user in users {
            cluster.shared.flow_control.note_held_user(user.clone());
        }
    }
}

async fn check_parcel(
    cluster: &Cluster,
    obstacles: &Obstacles,
    way: (ShardId, ShardId),
    number: RelayNumber,
) {
    let (from, home) = way;
    let reading = cluster.read(home, AwaitParcel { from, number, wait_ms: 0 });
    let answer = timeout(UNHEARD_WAIT, reading).await;
    let mut held = obstacles.held.lock();
    if matches!(answer, Ok(Ok(true))) {
        held.devices.remove(&way);
    } else if let Some((_, devices)) = held.devices.get(&way) {
        for device in devices {
            cluster.note_unheard(device);
        }
    }
}
