//! Keeps all scans of a node within a share of its cores while devices send (`docs/decisions/0031`).
//!
//! A low priority alone does not protect acknowledgements: they wait for the end of a scan's time slice, at each thread on their
//! way. So a scan works in short slices and pauses between them. The pauses follow the generic cell rate algorithm (ITU-T I.371).

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// The work between two pauses. A batch of rows is not interrupted.
const SLICE: Duration = Duration::from_micros(200);
/// Waiting counts as work up to this time, because another node may be reading for the scan.
const SLICE_MAX: Duration = Duration::from_millis(3);
/// The queries of a dashboard end within this time and never pause.
const GRACE: Duration = Duration::from_millis(20);
/// Without a new item for this long, scans run at full speed.
const QUIET: Duration = Duration::from_millis(50);

/// The CPU time that all scans share. Cheap to clone.
#[derive(Debug, Clone)]
pub(crate) struct CpuQuota {
    cores: f64,
    /// Each of these engines gets an equal part of the cores, too.
    other_engines: Arc<AtomicU32>,
    /// When the quota will have covered all work so far.
    paid_at: Arc<Mutex<Instant>>,
}

/// The slices of one scan.
#[derive(Debug)]
pub(super) struct Throttle {
    quota: CpuQuota,
    slice_began: Instant,
    appended: u64,
    busy_until: Instant,
}

impl CpuQuota {
    /// `cores` is above zero.
    pub(crate) fn new(cores: f64) -> Self {
        Self { cores, other_engines: Arc::default(), paid_at: Arc::new(Mutex::new(Instant::now())) }
    }

    pub(crate) fn share_with(&self, other_engines: u32) {
        self.other_engines.store(other_engines, Ordering::Relaxed);
    }

    /// `appended`: a number that changes with each item that this node stores.
    pub(super) fn throttle(&self, appended: u64) -> Throttle {
        let now = Instant::now();
        Throttle { quota: self.clone(), slice_began: now + GRACE, appended, busy_until: now }
    }

    /// Charges work that has just ended. Returns when the quota will have covered it.
    fn charge(&self, worked: Duration, now: Instant) -> Instant {
        let cores = self.cores / f64::from(1 + self.other_engines.load(Ordering::Relaxed));
        let mut paid_at = self.paid_at.lock();
        *paid_at = (*paid_at).max(now - worked) + worked.div_f64(cores);
        *paid_at
    }
}

impl Throttle {
    /// Call it between batches.
    pub(super) async fn pause(&mut self, appended: impl FnOnce() -> u64) {
        let now = Instant::now();
        let worked = now.saturating_duration_since(self.slice_began);
        if worked < SLICE {
            return;
        }
        let appended = appended();
        if std::mem::replace(&mut self.appended, appended) != appended {
            self.busy_until = now + QUIET;
        }
        if now < self.busy_until {
            let paid_at = self.quota.charge(worked.min(SLICE_MAX), now);
            if paid_at > now {
                tokio::time::sleep_until(paid_at).await;
            }
        }
        self.slice_began = Instant::now();
    }
}

#[cfg(test)]
mod tests {
    use futures::future::join_all;
    use tokio::time::sleep;

    use super::*;

    /// The milliseconds that scans need side by side. Each has so many milliseconds of work.
    async fn took_ms(cores: f64, scans: usize, work_ms: u64, do_devices_send: bool) -> u128 {
        let (quota, began) = (CpuQuota::new(cores), Instant::now());
        let scan = async |mut throttle: Throttle| {
            for batch in 1..=work_ms {
                sleep(Duration::from_millis(1)).await;
                throttle.pause(|| if do_devices_send { batch } else { 0 }).await;
            }
        };
        join_all((0..scans).map(|_| scan(quota.throttle(0)))).await;
        began.elapsed().as_millis()
    }

    #[tokio::test(start_paused = true)]
    async fn busy_engines_divide_the_quota() {
        let (quota, began, work) = (CpuQuota::new(0.5), Instant::now(), Duration::from_secs(1));
        quota.share_with(1);
        assert_eq!(quota.charge(work, began + work), began + 4 * work);
    }

    #[tokio::test(start_paused = true)]
    async fn scans_together_keep_to_their_share_while_devices_send() {
        for (cores, scans, expected) in [(0.5, 1, 2_000), (0.5, 4, 8_000), (2.0, 4, 2_000)] {
            let took = took_ms(cores, scans, 1_000, true).await;
            assert!(took.abs_diff(expected) < expected / 20, "{scans} on {cores} cores: {took} ms");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_quiet_node_a_short_scan_and_a_large_machine_need_no_pauses() {
        assert_eq!(took_ms(0.5, 4, 1_000, false).await, 1_000);
        assert_eq!(took_ms(0.5, 4, 20, true).await, 20);
        assert_eq!(took_ms(f64::INFINITY, 64, 1_000, true).await, 1_000);
        assert_eq!(took_ms(8.0, 4, 1_000, true).await, 1_000);
    }
}
