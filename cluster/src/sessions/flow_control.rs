//! Congestion control for devices: limits how many requests of its devices a node sends to a group of shards at the same time (P6).
//!
//! If a group gets more than it can answer soon, requests wait there: against their deadlines, before those of other nodes, and
//! at the cost of CPU that Raft needs. So they wait here instead, in order of arrival and without a deadline. The connection of a
//! waiting request reads nothing more, so that TCP slows the device down.
//!
//! The right number depends on the machine and its load. It follows the response time, as TCP's window follows the network.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use drover_core::ids::GroupId;
use parking_lot::Mutex;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::{Instant, timeout};

use crate::error::Error;

/// Initial size of a window, and its bounds: enough for some batches, and few enough that even a slow machine answers them all
/// well within a deadline.
const START: usize = 256;
const MIN: usize = 16;
const MAX: usize = 4096;
/// While answers come within this time and requests wait, each answer makes the window larger by one. That doubles it within one
/// response time, until the response time has doubled, too.
const QUICK: Duration = Duration::from_millis(250);
/// While answers take longer than this, every fourth one makes the window smaller by one.
const SLOW: Duration = Duration::from_millis(500);
const SHRINK_EACH: u64 = 4;

/// The windows of a node, one per group. A connection has one request in flight, so a busy device or shard cannot take the
/// turns of others.
#[derive(Debug, Default)]
pub(crate) struct FlowControl {
    by_group: Mutex<BTreeMap<GroupId, Arc<Window>>>,
}

impl FlowControl {
    /// Runs a device's request to a group when there is a permit. It does not begin earlier, so that its deadline counts from
    /// then on. Fails if the group has answered no request for `patience`.
    ///
    /// The future is made here, because an async function has room for a future that it is given twice.
    pub(crate) async fn take<T, F: Future<Output = Result<T, Error>>>(
        &self,
        group: GroupId,
        patience: Duration,
        request: impl FnOnce() -> F,
    ) -> Result<T, Error> {
        let window = self.of(group);
        let Some(permit) = window.enter(patience).await else {
            return Err(Error::NoLeader { group });
        };
        let begun = Instant::now();
        let answer = request().await;
        if answer.as_ref().err().is_none_or(|error| !error.is_retryable()) {
            window.answered.fetch_add(1, Ordering::Relaxed);
        }
        window.leave(permit, begun.elapsed());
        answer
    }

    fn of(&self, group: GroupId) -> Arc<Window> {
        let mut by_group = self.by_group.lock();
        Arc::clone(by_group.entry(group).or_default())
    }
}

#[derive(Debug)]
struct Window {
    permits: Semaphore,
    size: AtomicUsize,
    /// Requests that were answered, whatever the answer.
    answered: AtomicU64,
    slow: AtomicU64,
}

impl Default for Window {
    fn default() -> Self {
        Self {
            permits: Semaphore::new(START),
            size: AtomicUsize::new(START),
            answered: AtomicU64::default(),
            slow: AtomicU64::default(),
        }
    }
}

impl Window {
    /// Waits for a permit as long as the group answers other requests. `None`: it has answered none for `patience`.
    async fn enter(&self, patience: Duration) -> Option<SemaphorePermit<'_>> {
        if let Ok(permit) = self.permits.try_acquire() {
            return Some(permit);
        }
        let mut permit = pin!(self.permits.acquire());
        loop {
            let before = self.answered.load(Ordering::Relaxed);
            match timeout(patience, &mut permit).await {
                Ok(permit) => return permit.ok(),
                Err(_) if self.answered.load(Ordering::Relaxed) == before => return None,
                Err(_) => {}
            }
        }
    }

    /// Passes the permit on, and adjusts the window to the time that the answer took.
    fn leave(&self, permit: SemaphorePermit<'_>, took: Duration) {
        if took > SLOW {
            let is_due = self.slow.fetch_add(1, Ordering::Relaxed).is_multiple_of(SHRINK_EACH);
            if is_due && self.resize(|size| (size > MIN).then(|| size - 1)) {
                permit.forget();
            }
        } else if took < QUICK
            && self.permits.available_permits() == 0
            && self.resize(|size| (size < MAX).then(|| size + 1))
        {
            self.permits.add_permits(1);
        }
    }

    fn resize(&self, to: impl FnMut(usize) -> Option<usize>) -> bool {
        self.size.fetch_update(Ordering::Relaxed, Ordering::Relaxed, to).is_ok()
    }
}

#[cfg(test)]
mod tests {
    use futures::future::{FutureExt, join_all};

    use super::*;

    const PATIENCE: Duration = Duration::from_secs(10);

    /// Sends `requests` requests one after the other over each of many connections. `time` gives their duration for the present
    /// window.
    async fn flood(window: &Window, requests: usize, time: impl Fn(usize) -> Duration) {
        let connection = async |_| {
            for _ in 0..requests {
                let permit = window.enter(PATIENCE).await.expect("others are answered");
                let took = time(window.size.load(Ordering::Relaxed));
                tokio::time::sleep(took).await;
                window.answered.fetch_add(1, Ordering::Relaxed);
                window.leave(permit, took);
            }
        };
        join_all((0..2 * MAX).map(connection)).await;
    }

    #[tokio::test(start_paused = true)]
    async fn a_window_settles_where_answers_take_a_fraction_of_a_second() {
        let window = Window::default();
        // A group that processes 2,000 requests per second, one after the other.
        flood(&window, 4, |size| Duration::from_micros(500) * size as u32).await;
        let size = window.size.load(Ordering::Relaxed);
        assert!((500..=1000).contains(&size), "{size}");
        // The same machine under other load.
        flood(&window, 4, |size| Duration::from_millis(2) * size as u32).await;
        let size = window.size.load(Ordering::Relaxed);
        assert!((125..=250).contains(&size), "{size}");
        flood(&window, 8, |_| Duration::from_millis(1)).await;
        assert_eq!(window.size.load(Ordering::Relaxed), MAX);
    }

    #[tokio::test(start_paused = true)]
    async fn who_finds_no_permit_waits_as_long_as_others_are_answered() {
        let window = Window::default();
        let mut permits: Vec<_> =
            std::iter::from_fn(|| window.enter(PATIENCE).now_or_never().flatten()).collect();
        assert_eq!(permits.len(), START);
        let mut waiting = pin!(window.enter(PATIENCE));
        for _ in 0..10 {
            assert!(timeout(PATIENCE / 2, &mut waiting).await.is_err());
            window.answered.fetch_add(1, Ordering::Relaxed);
        }
        permits.pop();
        let taken = timeout(PATIENCE / 2, &mut waiting).await.expect("a permit is free");
        assert!(taken.is_some());
        let refused = timeout(2 * PATIENCE, window.enter(PATIENCE)).await;
        assert!(refused.is_ok_and(|permit| permit.is_none()), "nobody is answered any more");
    }
}
