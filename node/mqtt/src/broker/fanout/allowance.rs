//! What the subscriptions of one client may cost a node (P6). The sessions of a user share one allowance.
//!
//! Work is counted in units of about one small read. A client that has used its units up waits, and its socket is not read.

use std::sync::Arc;
use std::time::Duration;

use drover_cluster::admission::{Holder, Pool, PoolPermit, Rate, Rates};
use drover_core::ids::DeviceId;

/// The units of a SUBSCRIBE or UNSUBSCRIBE without its filters: it may need a commit.
pub(super) const PACKET_UNITS: usize = 10;
/// Members of groups, counted in each shard that they read. Each is a task, and a request that waits at a leader.
pub(super) const SEATS_MAX: usize = 2_048;

const USER_UNITS_PER_SECOND: f64 = 5_000.0;
const DEVICE_UNITS_PER_SECOND: f64 = 500.0;
/// The units of this time may be used at once. They cover the 20,000 filters of a back end that starts.
const BURST: Duration = Duration::from_secs(10);

/// The allowances of a node.
#[derive(Debug)]
pub(super) struct Allowances {
    users: Rates,
    devices: Rates,
    seats: Pool,
}

#[derive(Debug)]
pub(super) struct Allowance {
    all: Arc<Allowances>,
    pub(super) holder: Holder,
}

/// The seats of one shared subscription. The drop frees them.
pub(super) type Seats = PoolPermit;

impl Default for Allowances {
    fn default() -> Self {
        let rates = |per_second: f64| {
            let rate = Rate { per_second, burst: per_second * BURST.as_secs_f64() };
            Rates::new("subscription work", rate)
        };
        let seats = Pool::new("shared subscriptions", usize::MAX).with_share(SEATS_MAX);
        Self { users: rates(USER_UNITS_PER_SECOND), devices: rates(DEVICE_UNITS_PER_SECOND), seats }
    }
}

impl Allowances {
    pub(super) fn of(self: &Arc<Self>, session: &DeviceId) -> Arc<Allowance> {
        Arc::new(Allowance { all: Arc::clone(self), holder: Holder::device(session) })
    }
}

impl Allowance {
    /// Counts work, and waits while the client is beyond its burst.
    pub(super) async fn spend(&self, units: usize) {
        let is_device = matches!(self.holder, Holder::Device(_));
        let rates = if is_device { &self.all.devices } else { &self.all.users };
        rates.spend(&self.holder, units as u64, Duration::MAX).await.ok();
    }

    /// `None`: so many are not free. One filter can read all shards, even if they are more than the seats.
    pub(super) fn seats(&self, count: usize) -> Option<Seats> {
        self.all.seats.try_take(&self.holder, count).ok()
    }
}

#[cfg(test)]
mod tests {
    use futures::future::join_all;
    use tokio::time::{Instant, sleep};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_sessions_of_a_user_share_a_burst_and_then_a_rate() {
        let all = Arc::<Allowances>::default();
        let [allowance, other] = ["1", "2"].map(|id| all.of(&DeviceId::client("app", id)));
        for _ in 0..2 {
            let began = Instant::now();
            allowance.spend(50_000).await;
            assert_eq!(began.elapsed(), Duration::ZERO);
            join_all((0..100).map(|_| other.spend(150))).await;
            assert_eq!(began.elapsed().as_secs(), 3);
            sleep(100 * BURST).await;
        }
    }
}
