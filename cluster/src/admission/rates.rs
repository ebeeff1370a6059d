//! Rate limits: a token bucket for each identity (P6). The tokens can be requests, bytes, or milliseconds of work.
//!
//! A bucket belongs to the identity, so reconnecting does not fill it. A full bucket is dropped, because a new one is the same.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use super::holder::Holder;
use super::refusals::Refusals;

/// Minimum time between two searches for buckets that can be dropped.
pub(crate) const SWEEP_INTERVAL: Duration = Duration::from_secs(10);

/// A rate limit: so many per second, and so many at once.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Rate {
    pub per_second: f64,
    pub burst: f64,
}

/// The same rate for each holder.
#[derive(Debug)]
pub struct Rates {
    rate: Rate,
    /// With the time of the last sweep.
    buckets: Mutex<(BTreeMap<Holder, Bucket>, Instant)>,
    refusals: Refusals,
}

impl Rates {
    /// `name` is for metrics and the manual, like that of a pool.
    pub fn new(name: &'static str, rate: Rate) -> Self {
        let buckets = Mutex::new((BTreeMap::new(), Instant::now()));
        Self { rate, buckets, refusals: Refusals::new(name) }
    }

    /// Spends tokens, or returns the time until the holder has them. With 0 it asks whether the holder is in debt.
    pub fn try_spend(&self, holder: &Holder, count: u64) -> Result<(), Duration> {
        self.reserve(holder, count, Duration::ZERO).map(drop)
    }

    /// Spends tokens, and waits until they are earned. If that takes longer than `patience`, it spends none and returns that time.
    pub async fn spend(
        &self,
        holder: &Holder,
        count: u64,
        patience: Duration,
    ) -> Result<(), Duration> {
        let wait = self.reserve(holder, count, patience)?;
        if !wait.is_zero() {
            sleep(wait).await;
        }
        Ok(())
    }

    /// Counts a cost that is known only afterwards, or a penalty. The holder may go into debt.
    pub fn charge(&self, holder: &Holder, count: u64) {
        self.with(holder, |bucket| bucket.spend(count));
    }

    /// Takes back a charge. The holder never has more than its burst.
    pub fn refund(&self, holder: &Holder, count: u64) {
        self.with(holder, |it| it.tokens = (it.tokens + tokens(count)).min(it.rate.burst));
    }

    /// Unlike [`Self::try_spend`], it counts no refusal.
    pub fn is_in_debt(&self, holder: &Holder) -> bool {
        self.with(holder, |bucket| bucket.tokens < 0.0)
    }

    fn reserve(
        &self,
        holder: &Holder,
        count: u64,
        patience: Duration,
    ) -> Result<Duration, Duration> {
        let reserved = self.with(holder, |bucket| {
            let wait = bucket.time_until(count);
            if wait > patience {
                return Err(wait);
            }
            bucket.spend(count);
            Ok(wait)
        });
        reserved.inspect_err(|_| self.refusals.note(holder))
    }

    fn with<T>(&self, holder: &Holder, change: impl FnOnce(&mut Bucket) -> T) -> T {
        let mut locked = self.buckets.lock();
        let ((buckets, swept), now) = (&mut *locked, Instant::now());
        if now >= *swept + SWEEP_INTERVAL {
            *swept = now;
            buckets.retain(|_, bucket| !bucket.is_full(now));
        }
        let bucket = buckets.entry(holder.clone()).or_insert_with(|| Bucket::full(self.rate, now));
        bucket.fill(now);
        change(bucket)
    }
}

#[derive(Debug)]
pub(crate) struct Bucket {
    rate: Rate,
    /// Negative while the holder is in debt.
    tokens: f64,
    filled: Instant,
}

impl Bucket {
    pub(crate) fn full(rate: Rate, now: Instant) -> Self {
        Self { rate, tokens: rate.burst, filled: now }
    }

    pub(crate) fn has(&mut self, count: u64, now: Instant) -> bool {
        self.fill(now);
        self.missing(count) <= 0.0
    }

    pub(crate) fn spend(&mut self, count: u64) {
        self.tokens -= tokens(count);
    }

    pub(crate) fn is_full(&mut self, now: Instant) -> bool {
        self.has(u64::MAX, now)
    }

    fn fill(&mut self, now: Instant) {
        let since = now.saturating_duration_since(self.filled).as_secs_f64();
        self.filled = now;
        self.tokens = (self.tokens + since * self.rate.per_second).min(self.rate.burst);
    }

    /// A batch that is larger than the burst passes when the bucket is full: otherwise it never could.
    fn missing(&self, count: u64) -> f64 {
        tokens(count).min(self.rate.burst) - self.tokens
    }

    fn time_until(&self, count: u64) -> Duration {
        let seconds = (self.missing(count) / self.rate.per_second).max(0.0);
        Duration::try_from_secs_f64(seconds).unwrap_or(Duration::MAX)
    }
}

#[expect(clippy::cast_precision_loss, reason = "counts above 2^52 need not be exact")]
fn tokens(count: u64) -> f64 {
    count as f64
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[tokio::test(start_paused = true)]
    async fn a_holder_waits_for_its_own_debt_only() {
        let rates = Rates::new("requests", Rate { per_second: 1.0, burst: 2.0 });
        let (greedy, began) = (Holder::User("greedy".into()), Instant::now());
        assert_eq!(rates.try_spend(&greedy, 2), Ok(()));
        assert_eq!(rates.try_spend(&greedy, 1), Err(SECOND));
        assert!(!rates.is_in_debt(&greedy));
        rates.charge(&greedy, 2);
        assert!(rates.is_in_debt(&greedy));
        assert_eq!(rates.spend(&greedy, 1, SECOND).await, Err(3 * SECOND));
        assert_eq!(rates.try_spend(&Holder::Hub, 2), Ok(()));
        assert_eq!(rates.spend(&greedy, 1, 3 * SECOND).await, Ok(()));
        assert_eq!(began.elapsed().as_secs(), 3);
        sleep(SWEEP_INTERVAL).await;
        rates.charge(&Holder::Hub, 1);
        assert_eq!(rates.buckets.lock().0.len(), 1, "a full bucket is dropped");
    }
}
