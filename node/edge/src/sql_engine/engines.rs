//! One engine for each identity, so that a statement that crashes or blocks it ends no query of another identity (P6).
//!
//! When `sql.engines` are running, the least recently used idle one makes room. Its connections resume at a new engine.
//! If none is idle, engines are drained: their new statements wait until one of them has become idle.
//! A session with a cursor or a savepoint may continue, but no longer renews its claim. So each wait ends.
//!
//! All scopes together leave one engine to the identities without a scope, unless there is only one.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use drover_proto::engine::Failure;
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep};

use super::EngineKey;
use super::process::Process;

/// A claim ends this long after `sql.time`, unless its identity uses the engine again. By then its statements have ended.
const CLAIM_GRACE: Duration = Duration::from_secs(30);
/// A waiting identity drains one more engine at this interval, because a long query or a cursor may keep the earlier ones.
const DRAIN_INTERVAL: Duration = Duration::from_secs(1);
const RETRY_INTERVAL: Duration = Duration::from_millis(20);
/// After a statement has stopped waiting, its identity has this long to try again.
const RESERVATION: Duration = Duration::from_secs(10);

/// Keeps an engine from being replaced.
#[derive(Debug)]
pub struct Claim {
    _count: Arc<()>,
}

#[derive(Debug)]
pub(super) struct Engines {
    capacity: usize,
    claim_time: Duration,
    running: BTreeMap<EngineKey, Running>,
    /// The identities in the queue, and when a statement of each last waited.
    queued: BTreeMap<EngineKey, Instant>,
}

#[derive(Debug)]
struct Running {
    process: Process,
    claims: Arc<()>,
    claimed_at: Instant,
    started_at: Instant,
    /// Alive while an identity waits for this engine to become idle.
    waiter: Weak<()>,
}

/// Runs `start` for a caller that may stop waiting. The identity's oldest attempt continues as long as retries follow, and reserves
/// its engine for them. Otherwise each short timeout would restart the draining.
pub(super) async fn keep_place<T>(
    engines: &Mutex<Engines>,
    key: &EngineKey,
    reply: oneshot::Sender<T>,
    start: impl Future<Output = T>,
) {
    let is_oldest = engines.lock().queued.insert(key.clone(), Instant::now()).is_none();
    let is_wanted = || match engines.lock().queued.get_mut(key) {
        Some(waited_at) if reply.is_closed() => is_oldest && waited_at.elapsed() < RESERVATION,
        Some(waited_at) => {
            *waited_at = Instant::now();
            true
        }
        None => !reply.is_closed(),
    };
    let started = tokio::select! {
        started = start => Some(started),
        () = retry(|| (!is_wanted()).then_some(())) => None,
    };
    if is_oldest {
        engines.lock().queued.remove(key);
    }
    if let Some(Err(_reserved)) = started.map(|started| reply.send(started)) {
        sleep(RESERVATION).await;
    }
}

/// Repeats an attempt to start an engine, and drains more and more engines meanwhile, the oldest first.
pub(super) async fn make_room<T>(
    engines: &Mutex<Engines>,
    key: &EngineKey,
    attempt: impl Fn() -> Option<T>,
) -> T {
    let (waiter, mut drained_at) = (Arc::new(()), Instant::now());
    retry(|| {
        if drained_at.elapsed() >= DRAIN_INTERVAL {
            drained_at = Instant::now();
            let mut engines = engines.lock();
            let serving = engines.rivals(key).filter(|it| !it.is_draining());
            if let Some(oldest) = serving.min_by_key(|it| it.started_at) {
                oldest.waiter = Arc::downgrade(&waiter);
            }
        }
        attempt()
    })
    .await
}

/// Waits while the identity's engine is being drained. That ends with the call of [`make_room`].
pub(super) async fn give_way(engines: &Mutex<Engines>, key: &EngineKey) {
    let is_draining = || engines.lock().running.get(key).is_some_and(Running::is_draining);
    while is_draining() {
        sleep(RETRY_INTERVAL).await;
    }
}

pub(super) async fn retry<T>(mut attempt: impl FnMut() -> Option<T>) -> T {
    loop {
        if let Some(result) = attempt() {
            return result;
        }
        sleep(RETRY_INTERVAL).await;
    }
}

impl Engines {
    pub(super) fn new(capacity: usize, query_time: Duration) -> Self {
        Self {
            capacity,
            claim_time: query_time + CLAIM_GRACE,
            running: BTreeMap::new(),
            queued: BTreeMap::new(),
        }
    }

    /// `None`: the identity has no engine.
    pub(super) fn claim(&mut self, key: &EngineKey) -> Option<(Process, Claim)> {
        self.running.retain(|_, running| !running.process.has_ended());
        self.running.get_mut(key).map(Running::claim)
    }

    /// `None`: other identities use all engines.
    pub(super) fn claim_or_start(
        &mut self,
        key: &EngineKey,
        start: impl FnOnce() -> Result<Process, Failure>,
    ) -> Result<Option<(Process, Claim)>, Failure> {
        if let Some(claimed) = self.claim(key) {
            return Ok(Some(claimed));
        }
        if self.running.len() >= self.capacity || self.exceeds_share_of_scopes(key) {
            let claim_time = self.claim_time;
            let idle = self.rivals(key);
            let idle = idle.filter(|it| !it.is_claimed() || it.claimed_at.elapsed() > claim_time);
            let Some(oldest) = idle.min_by_key(|it| (it.is_claimed(), it.claimed_at)) else {
                return Ok(None);
            };
            oldest.process.stop();
        }
        let new = Running {
            process: start()?,
            claims: Arc::default(),
            claimed_at: Instant::now(),
            started_at: Instant::now(),
            waiter: Weak::new(),
        };
        Ok(Some(self.running.entry(key.clone()).or_insert(new).claim()))
    }

    fn exceeds_share_of_scopes(&self, new: &EngineKey) -> bool {
        let scoped = self.running.keys().filter(|it| it.scope.is_some()).count();
        new.scope.is_some() && scoped >= self.capacity.saturating_sub(1).max(1)
    }

    /// The engines that may make room for an identity.
    fn rivals(&mut self, new: &EngineKey) -> impl Iterator<Item = &mut Running> {
        let takes_any = !self.exceeds_share_of_scopes(new);
        let all = self.running.iter_mut();
        all.filter(move |(key, _)| takes_any || key.scope.is_some()).map(|(_, running)| running)
    }
}

impl Running {
    fn claim(&mut self) -> (Process, Claim) {
        if !self.is_draining() {
            self.claimed_at = Instant::now();
        }
        (self.process.clone(), Claim { _count: Arc::clone(&self.claims) })
    }

    fn is_draining(&self) -> bool {
        self.waiter.strong_count() > 0
    }

    fn is_claimed(&self) -> bool {
        Arc::strong_count(&self.claims) > 1
    }
}

#[cfg(test)]
mod tests {
    use drover_cluster::admission::Holder;
    use futures::FutureExt as _;
    use tokio::time::timeout;

    use super::*;

    fn user(name: &str) -> EngineKey {
        EngineKey { holder: Holder::User(name.into()), scope: None }
    }

    #[tokio::test(start_paused = true)]
    async fn an_identity_with_overlapping_statements_makes_room_and_loses_none() {
        let engines = Mutex::new(Engines::new(2, Duration::from_mins(1)));
        let [reader, busy, late] = ["reader", "busy", "late"].map(user);
        let start = |key: &EngineKey| {
            engines.lock().claim_or_start(key, || Ok(Process::unconnected())).unwrap()
        };
        let (oldest, _cursor) = start(&reader).unwrap();
        let connection = async |delay_ms: u64| {
            sleep(Duration::from_millis(delay_ms)).await;
            for _ in 0..100 {
                give_way(&engines, &busy).await;
                let Some((process, _claim)) = start(&busy) else { break };
                sleep(Duration::from_millis(300)).await;
                assert!(!process.has_ended());
            }
        };
        let waiting = async {
            sleep(Duration::from_millis(200)).await;
            assert!(start(&late).is_none());
            timeout(3 * DRAIN_INTERVAL, make_room(&engines, &late, || start(&late))).await
        };
        let ((), (), started) = tokio::join!(connection(10), connection(150), waiting);
        assert!(started.is_ok() && !oldest.has_ended());
        assert!(give_way(&engines, &reader).now_or_never().is_some());
    }

    #[tokio::test(start_paused = true)]
    async fn retries_with_a_short_timeout_get_an_engine_and_a_single_attempt_stops_none() {
        for (attempts, succeeds) in [(1, false), (30, true)] {
            let engines = Mutex::new(Engines::new(1, Duration::from_mins(1)));
            let [greedy, late] = ["greedy", "late"].map(user);
            let start = |key: &EngineKey| {
                engines.lock().claim_or_start(key, || Ok(Process::unconnected())).unwrap()
            };
            let (process, _cursor) = start(&greedy).unwrap();
            let fetching = async {
                for _ in 0..200 {
                    drop(start(&greedy));
                    sleep(Duration::from_secs(1)).await;
                }
            };
            let attempt = async |number: u32| {
                sleep(RESERVATION / 2 * number).await;
                let (reply, started) = oneshot::channel();
                let room = make_room(&engines, &late, || start(&late));
                let waiting = async { timeout(DRAIN_INTERVAL / 2, started).await.is_ok() };
                tokio::join!(keep_place(&engines, &late, reply, room), waiting).1
            };
            let retries = futures::future::join_all((0..attempts).map(attempt));
            let ((), results) = tokio::join!(fetching, retries);
            assert_eq!((results.contains(&true), process.has_ended()), (succeeds, succeeds));
            assert!(engines.lock().queued.is_empty());
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_cursor_in_constant_use_keeps_its_engine_only_until_another_identity_waits() {
        let time = Duration::from_mins(1);
        let engines = Mutex::new(Engines::new(1, time));
        let [greedy, late] = ["greedy", "late"].map(user);
        let start = |key: &EngineKey| {
            engines.lock().claim_or_start(key, || Ok(Process::unconnected())).unwrap()
        };
        let (process, _cursor) = start(&greedy).unwrap();
        let fetching = async {
            for _ in 0..1_000 {
                drop(engines.lock().claim(&greedy));
                sleep(Duration::from_secs(1)).await;
            }
        };
        let waiting = async {
            sleep(5 * time).await;
            let began = Instant::now();
            make_room(&engines, &late, || start(&late)).await;
            began.elapsed()
        };
        let ((), waited) = tokio::join!(fetching, waiting);
        assert!(process.has_ended() && (time..2 * time).contains(&waited), "{waited:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn a_hundred_scopes_neither_take_nor_drain_the_last_engine() {
        let engines = Mutex::new(Engines::new(4, Duration::from_mins(1)));
        let start = |key: &EngineKey| {
            engines.lock().claim_or_start(key, || Ok(Process::unconnected())).unwrap()
        };
        let customer = |number: u32| EngineKey { scope: Some(number.to_string()), ..user("c") };
        let mut busy: Vec<_> = (0..100).filter_map(|number| start(&customer(number))).collect();
        assert_eq!(busy.len(), 3);
        let (operator, late) = (user("operator"), customer(100));
        let (process, _) = start(&operator).unwrap();
        let waiting = make_room(&engines, &late, || start(&late));
        let meanwhile = async {
            sleep(10 * DRAIN_INTERVAL).await;
            assert!(give_way(&engines, &operator).now_or_never().is_some());
            busy.pop();
        };
        tokio::join!(waiting, meanwhile);
        assert!(!process.has_ended());
    }
}
