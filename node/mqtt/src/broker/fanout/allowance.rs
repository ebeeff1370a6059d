//! What the subscriptions of one client may cost a node (P6). The sessions of a user share one allowance.
//!
//! Work is counted in units of about one small read. A client that has used its units up waits, and its socket is not read.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, sleep_until};

/// The units of a SUBSCRIBE or UNSUBSCRIBE without its filters: it may need a commit.
pub(super) const PACKET_UNITS: usize = 10;
/// Members of groups, counted in each shard that they read. Each is a task, and a request that waits at a leader.
pub(super) const SEATS_MAX: usize = 2_048;

const USER_UNITS_PER_SECOND: u32 = 5_000;
const DEVICE_UNITS_PER_SECOND: u32 = 500;
/// The units of this time may be used at once. They cover the 20,000 filters of a back end that starts.
const BURST: Duration = Duration::from_secs(10);

#[derive(Debug)]
pub(super) struct Allowance {
    units_per_second: u32,
    /// When the units that were used so far are earned.
    earned_at: Mutex<Instant>,
    seats: AtomicUsize,
}

/// The seats of one shared subscription. The drop frees them.
#[derive(Debug)]
pub(super) struct Seats {
    allowance: Arc<Allowance>,
    count: usize,
}

impl Allowance {
    pub(super) fn of_user() -> Arc<Self> {
        Self::new(USER_UNITS_PER_SECOND)
    }

    pub(super) fn of_device() -> Arc<Self> {
        Self::new(DEVICE_UNITS_PER_SECOND)
    }

    fn new(units_per_second: u32) -> Arc<Self> {
        let (earned_at, seats) = (Mutex::new(Instant::now()), AtomicUsize::new(0));
        Arc::new(Self { units_per_second, earned_at, seats })
    }

    /// Counts work, and waits while the client is beyond its burst.
    pub(super) async fn spend(&self, units: usize) {
        let (now, time) = (Instant::now(), Duration::from_secs(units as u64));
        let earned_at = {
            let mut earned_at = self.earned_at.lock();
            *earned_at = now.max(*earned_at) + time / self.units_per_second;
            *earned_at
        };
        if earned_at > now + BURST {
            sleep_until(earned_at - BURST).await;
        }
    }

    /// `None`: so many are not free.
    pub(super) fn seats(self: &Arc<Self>, count: usize) -> Option<Seats> {
        // A cluster may have more shards than seats. One filter must still be able to read them all.
        let take =
            |taken: usize| (taken == 0 || taken + count <= SEATS_MAX).then_some(taken + count);
        self.seats.fetch_update(Ordering::Relaxed, Ordering::Relaxed, take).ok()?;
        Some(Seats { allowance: Arc::clone(self), count })
    }
}

impl Drop for Seats {
    fn drop(&mut self) {
        self.allowance.seats.fetch_sub(self.count, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use futures::future::join_all;
    use tokio::time::sleep;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_sessions_of_a_user_share_a_burst_and_then_a_rate() {
        let allowance = Allowance::of_user();
        for _ in 0..2 {
            let began = Instant::now();
            allowance.spend(50_000).await;
            assert_eq!(began.elapsed(), Duration::ZERO);
            join_all((0..100).map(|_| allowance.spend(150))).await;
            assert_eq!(began.elapsed().as_secs(), 3);
            sleep(100 * BURST).await;
        }
    }
}
