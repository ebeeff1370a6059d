//! Reports the waits of back ends whose topics name devices, so that rules do not take those devices for silent (P12, decision 111).
//!
//! A client may wait minutes before it tries again, and it may leave while its telemetry is in the relay. So a task of the node
//! continues the hold until the obstacle is gone.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use drover_core::broker::RelayNumber;
use drover_core::ids::{DeviceId, ShardId};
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

/// The shard of a session, and the home of a parcel. If they are the same, that shard must answer.
type Way = (ShardId, ShardId);

struct Obstacle {
    /// The first parcel that was missed. Later ones do not replace it, or one sender could prolong the holds of others.
    number: RelayNumber,
    /// Devices, and one hidden identity for each user.
    held: BTreeSet<DeviceId>,
}

#[derive(Default)]
struct Obstacles {
    by_way: Mutex<BTreeMap<Way, Obstacle>>,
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
                self.cluster.hold_until_clear((self.from, home), *number, device);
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
            let of_user = DeviceId::client(&user, "");
            self.hold_until_clear((shard, shard), RelayNumber::default(), of_user);
        }
        answer
    }

    fn hold_until_clear(&self, way: Way, number: RelayNumber, id: DeviceId) {
        let obstacles = self.shared.state::<Obstacles>();
        let new = Obstacle { number, held: BTreeSet::new() };
        obstacles.by_way.lock().entry(way).or_insert(new).held.insert(id);
        obstacles.added.notify_one();
    }
}

/// Runs until the node stops.
pub(super) async fn continue_holds(cluster: Cluster) {
    let obstacles = cluster.shared.state::<Obstacles>();
    loop {
        let mut checks = Vec::new();
        for (way, obstacle) in &*obstacles.by_way.lock() {
            checks.push(check(&cluster, &obstacles, *way, obstacle.number));
        }
        if checks.is_empty() {
            obstacles.added.notified().await;
        } else {
            sleep(PAUSE).await;
            join_all(checks).await;
        }
    }
}

async fn check(cluster: &Cluster, obstacles: &Obstacles, way: Way, number: RelayNumber) {
    let (from, home) = way;
    let reading = cluster.read(home, AwaitParcel { from, number, wait_ms: 0 });
    let answer = timeout(UNHEARD_WAIT, reading).await;
    let mut by_way = obstacles.by_way.lock();
    if matches!(answer, Ok(Ok(has_arrived)) if has_arrived || from == home) {
        by_way.remove(&way);
    } else if let Some(obstacle) = by_way.get(&way) {
        for id in &obstacle.held {
            if id.is_client() {
                cluster.note_held_user(id);
            } else {
                cluster.note_unheard(id);
            }
        }
    }
}
