//! A window limits the requests of devices that a node has in flight at one group, and decides which waiting request goes next.
//!
//! Its size follows the response time, as TCP's window follows the network (decision 116).
//! A waiting request has no timer, so it costs nothing. [`Window::look`] watches all of them.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use drover_core::ids::{DeviceId, ShardId};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep};

use super::flow_control::UNHEARD_WAIT;
use super::queue::{Entry, Queue, Rank};
use crate::error::Error;

/// The first size of a window and its bounds, in single requests. Other work can make all answers slow, so a tiny window would
/// starve devices.
const START: usize = 256;
const MIN: usize = 128;
const MAX: usize = 4096;
/// A batch counts as this many single requests.
pub(crate) const BATCH: usize = 8;
/// An answer within this time makes a full window larger, so it doubles within one response time.
const QUICK: Duration = Duration::from_millis(250);
/// An answer makes the window smaller for each multiple of this time that it took.
const SLOW: Duration = Duration::from_millis(500);
/// A request that has waited this long while others were answered is in an overload.
const OVERLOAD_WAIT: Duration = Duration::from_secs(1);
/// In an overload, a node may lose contact with a group for a moment. Its queue survives this long after the last answer.
const CONTACT_GRACE: Duration = Duration::from_secs(5);
const CONTACT_INTERVAL: Duration = Duration::from_millis(100);

/// A request that has found no room.
#[derive(Debug)]
pub(crate) struct Request {
    pub(crate) device: DeviceId,
    /// The shard that lags while it waits. `None`: all do.
    pub(crate) shard: Option<ShardId>,
    pub(crate) rank: Rank,
    pub(crate) weight: usize,
}

#[derive(Debug)]
struct Waiter {
    shard: Option<ShardId>,
    weight: usize,
    turn: oneshot::Sender<Turn>,
}

/// What [`Window::look`] has found.
#[derive(Debug, Default)]
pub(crate) struct Waits {
    /// The longest wait of a request. That of a backlog does not count.
    pub(crate) delay: Duration,
    /// The shards of the requests that are late, and whether each is a login.
    pub(crate) late: BTreeSet<(Option<ShardId>, bool)>,
}

#[derive(Debug)]
pub(crate) struct Window(Mutex<State>);

#[derive(Debug)]
struct State {
    size: usize,
    in_flight: usize,
    /// When the group last answered. A refusal for lack of room or of a leader does not count.
    answered: Instant,
    queue: Queue<DeviceId, Waiter>,
}

impl Default for Window {
    fn default() -> Self {
        let (answered, queue) = (Instant::now(), Queue::default());
        Self(Mutex::new(State { size: START, in_flight: 0, answered, queue }))
    }
}

impl Window {
    pub(crate) fn is_full(&self) -> bool {
        let state = self.0.lock();
        state.in_flight >= state.size
    }

    /// Whether a request waits that is no part of a backlog.
    pub(crate) fn has_queue(&self) -> bool {
        self.0.lock().queue.has_first_round()
    }

    /// A turn, if the window has room. Then no request waits.
    pub(crate) fn try_enter(self: &Arc<Self>, weight: usize) -> Option<Turn> {
        let mut state = self.0.lock();
        (state.in_flight < state.size).then(|| self.turn(&mut state, weight))
    }

    /// Waits for a turn as long as the group answers other requests.
    pub(crate) async fn enter(
        self: &Arc<Self>,
        request: Request,
        is_cut_off: impl Fn() -> bool,
    ) -> Option<Turn> {
        let (arrived, (turn, granted)) = (Instant::now(), oneshot::channel());
        {
            let (mut state, Request { device, shard, rank, weight }) = (self.0.lock(), request);
            state.queue.push(Entry {
                owner: device,
                rank,
                arrived,
                item: Waiter { shard, weight, turn },
            });
            self.grant(state);
        }
        let turn = granted.await.ok()?;
        // Without contact a request fails at once. The whole queue would follow, and all its devices would reconnect.
        let was_answering = || {
            let answered = self.0.lock().answered;
            answered >= arrived + OVERLOAD_WAIT && answered.elapsed() < CONTACT_GRACE
        };
        while was_answering() && is_cut_off() {
            sleep(CONTACT_INTERVAL).await;
        }
        Some(turn)
    }

    /// Call it several times a second. Requests fail if they have waited for `patience`, and the group has answered none meanwhile.
    pub(crate) fn look(&self, patience: Duration) -> Waits {
        let (mut state, now, mut waits) = (self.0.lock(), Instant::now(), Waits::default());
        state.queue.renew(now, |waiter| !waiter.turn.is_closed());
        let answered = state.answered;
        state.queue.retain(
            |Entry { rank, arrived, item: Waiter { shard, turn, .. }, .. }, is_first_round| {
                let (waited, is_login) = (now - *arrived, *rank == Rank::Login);
                let is_longest = (is_first_round || is_login) && waited > waits.delay;
                let late = Some((*shard, is_login))
                    .filter(|it| waited >= UNHEARD_WAIT && !waits.late.contains(it));
                // Asking each of thousands would cost a cache miss.
                if (is_longest || late.is_some()) && turn.is_closed() {
                    return false;
                }
                if is_longest {
                    waits.delay = waited;
                }
                waits.late.extend(late);
                now < answered.max(*arrived) + patience
            },
        );
        waits
    }

    fn turn(self: &Arc<Self>, state: &mut State, weight: usize) -> Turn {
        state.in_flight += weight;
        Turn { window: Arc::clone(self), weight }
    }

    fn grant(self: &Arc<Self>, mut state: MutexGuard<'_, State>) {
        let mut granted = Vec::new();
        while state.in_flight < state.size
            && let Some(Entry { item: waiter, .. }) = state.queue.pop()
        {
            if !waiter.turn.is_closed() {
                granted.push((waiter.turn, self.turn(&mut state, waiter.weight)));
            }
        }
        // A turn that nobody takes is dropped, which needs the lock.
        drop(state);
        for (to, turn) in granted {
            to.send(turn).ok();
        }
    }
}

/// The right to send one request to a group. Dropping it passes it on.
#[derive(Debug)]
pub struct Turn {
    window: Arc<Window>,
    weight: usize,
}

impl Turn {
    /// Passes the turn on, and adjusts the window to the time that the request took.
    pub(crate) fn finish(self, error: Option<&Error>, took: Duration) {
        let is_answered = error.is_none_or(|error| !error.is_retryable());
        let mut state = self.window.0.lock();
        if is_answered {
            state.answered = Instant::now();
        }
        if is_answered && took < QUICK && state.in_flight >= state.size {
            state.size = MAX.min(state.size + self.weight);
        }
        let excess = (took.as_millis() / SLOW.as_millis()) as usize;
        state.size = MIN.max(state.size.saturating_sub(excess * self.weight));
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        let mut state = self.window.0.lock();
        state.in_flight -= self.weight;
        self.window.grant(state);
    }
}

#[cfg(test)]
mod tests;
