//! The runtime for openraft: tokio, with random numbers that can follow from a seed.
//!
//! openraft draws only election time-outs. In the product they are random; inside [`Runtime::seeded`] they follow from the seed,
//! also in tasks that are spawned there, so that a simulated run can be repeated.
//!
//! It also aligns the ticks of a node's groups, which openraft spreads in time: hundreds of idle groups then wake the node ten
//! times per second instead of thousands of times, and their heartbeats to a peer share a frame.

use std::cell::Cell;
use std::convert::Infallible;
use std::future::Future;
use std::io;
use std::time::Duration;

use openraft::async_runtime::Instant as _;
use openraft::{AsyncRuntime, OptionalSend};
use openraft_rt_tokio::{TokioInstant, TokioRuntime};
use rand_core::TryRng;

use super::timer_coalescing::{ORIGIN, align_up};

tokio::task_local! {
    static SEED: Cell<u64>;
}

/// Ticks happen at multiples of this. It may delay an election time-out by as much, so it is short compared with the shortest
/// one.
const TICK_GRID: Duration = Duration::from_millis(100);
/// openraft waits this long to gather completed writes, which tokio's timers would turn into a millisecond.
const GATHERING: Duration = Duration::from_micros(1);

/// Tokio behind openraft's interface.
#[derive(Debug)]
pub struct Runtime(TokioRuntime);

impl Runtime {
    /// Runs a future. Random numbers in it and in its tasks follow from `seed`.
    pub async fn seeded<F: Future>(seed: u64, future: F) -> F::Output {
        SEED.scope(Cell::new(seed), future).await
    }

    /// The next number of the task's sequence, or a random one if there is no seed.
    fn draw() -> u64 {
        SEED.try_with(|seed| {
            let mut sequence = SplitMix64(seed.get());
            let drawn = sequence.next();
            seed.set(sequence.0);
            drawn
        })
        .unwrap_or_else(|_| rand::random())
    }

    fn is_seeded() -> bool {
        SEED.try_with(|_| ()).is_ok()
    }
}

/// When to wake for a deadline, as time since the grid's start: at the next line of the grid, or at once if the wait is shorter
/// than timers can be.
fn wake_for(now: Duration, deadline: Duration) -> Duration {
    if deadline.saturating_sub(now) <= GATHERING {
        // Tokio rounds up to the next millisecond, so only a time in the past is due at once.
        return Duration::ZERO;
    }
    align_up(TICK_GRID, deadline)
}

/// `SplitMix64` (Steele, Lea, Flood, 2014): small, and good enough to spread time-outs.
#[derive(Debug)]
pub struct SplitMix64(u64);

impl SplitMix64 {
    fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let z = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }
}

impl TryRng for SplitMix64 {
    type Error = Infallible;

    fn try_next_u32(&mut self) -> Result<u32, Infallible> {
        Ok((self.next() >> 32) as u32)
    }

    fn try_next_u64(&mut self) -> Result<u64, Infallible> {
        Ok(self.next())
    }

    fn try_fill_bytes(&mut self, bytes: &mut [u8]) -> Result<(), Infallible> {
        for chunk in bytes.chunks_mut(8) {
            let drawn = self.next().to_le_bytes();
            chunk.copy_from_slice(&drawn[..chunk.len()]);
        }
        Ok(())
    }
}

impl AsyncRuntime for Runtime {
    type JoinError = <TokioRuntime as AsyncRuntime>::JoinError;
    type JoinHandle<T: OptionalSend + 'static> = <TokioRuntime as AsyncRuntime>::JoinHandle<T>;
    type Sleep = <TokioRuntime as AsyncRuntime>::Sleep;
    type Instant = <TokioRuntime as AsyncRuntime>::Instant;
    type TimeoutError = <TokioRuntime as AsyncRuntime>::TimeoutError;
    type Timeout<R, T: Future<Output = R> + OptionalSend> =
        <TokioRuntime as AsyncRuntime>::Timeout<R, T>;
    type ThreadLocalRng = SplitMix64;
    type Mpsc = <TokioRuntime as AsyncRuntime>::Mpsc;
    type Watch = <TokioRuntime as AsyncRuntime>::Watch;
    type Oneshot = <TokioRuntime as AsyncRuntime>::Oneshot;
    type Mutex<T: OptionalSend + 'static> = <TokioRuntime as AsyncRuntime>::Mutex<T>;

    fn spawn<T>(future: T) -> Self::JoinHandle<T::Output>
    where
        T: Future + OptionalSend + 'static,
        T::Output: OptionalSend + 'static,
    {
        if Self::is_seeded() {
            TokioRuntime::spawn(SEED.scope(Cell::new(Self::draw()), future))
        } else {
            TokioRuntime::spawn(future)
        }
    }

    fn sleep(duration: Duration) -> Self::Sleep {
        TokioRuntime::sleep(duration)
    }

    /// A simulation keeps deadlines exactly: the grid would depend on when the process began.
    fn sleep_until(deadline: Self::Instant) -> Self::Sleep {
        if Self::is_seeded() {
            return TokioRuntime::sleep_until(deadline);
        }
        let origin = *ORIGIN;
        let wake = wake_for(TokioInstant::now() - origin, deadline - origin);
        TokioRuntime::sleep_until(origin + wake)
    }

    fn timeout<R, F: Future<Output = R> + OptionalSend>(
        duration: Duration,
        future: F,
    ) -> Self::Timeout<R, F> {
        TokioRuntime::timeout(duration, future)
    }

    fn timeout_at<R, F: Future<Output = R> + OptionalSend>(
        deadline: Self::Instant,
        future: F,
    ) -> Self::Timeout<R, F> {
        TokioRuntime::timeout_at(deadline, future)
    }

    fn is_panic(join_error: &Self::JoinError) -> bool {
        TokioRuntime::is_panic(join_error)
    }

    fn thread_rng() -> SplitMix64 {
        SplitMix64(Self::draw())
    }

    fn new(threads: usize) -> Self {
        Self(TokioRuntime::new(threads))
    }

    fn block_on<F, T>(&mut self, future: F) -> T
    where
        F: Future<Output = T>,
    {
        self.0.block_on(future)
    }

    async fn spawn_blocking<F, T>(work: F) -> Result<T, io::Error>
    where
        F: FnOnce() -> T + Send + 'static,
        T: Send + 'static,
    {
        tokio::task::spawn_blocking(work).await.map_err(io::Error::other)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn draws() -> (u64, u64, u64) {
        let spawned = Runtime::spawn(async { Runtime::draw() });
        let first = Runtime::draw();
        (first, Runtime::draw(), spawned.await.expect("the task does not panic"))
    }

    #[tokio::test]
    async fn a_seed_decides_what_a_task_and_its_children_draw() {
        let once = Runtime::seeded(7, draws()).await;
        let again = Runtime::seeded(7, draws()).await;
        let other = Runtime::seeded(8, draws()).await;
        assert_eq!(once, again);
        assert_ne!(once, other);
        assert!(once.0 != once.1 && once.1 != once.2, "{once:?}");
    }

    #[test]
    fn ticks_meet_on_the_grid_and_what_is_shorter_than_a_timer_does_not_wait() {
        let wake_for = |now, deadline| {
            wake_for(Duration::from_millis(now), Duration::from_millis(deadline)).as_millis()
        };
        assert_eq!(wake_for(0, 40), 100);
        assert_eq!(wake_for(60, 100), 100);
        assert_eq!(wake_for(60, 101), 200);
        assert_eq!(wake_for(60, 61), 100, "an early tick would be repeated until its deadline");
        assert_eq!(wake_for(60, 10), 0);
        let now = Duration::from_micros(60_500);
        assert_eq!(super::wake_for(now, now + GATHERING), Duration::ZERO);
    }

    #[tokio::test]
    async fn without_a_seed_the_system_decides() {
        assert_ne!(draws().await, draws().await);
    }
}
