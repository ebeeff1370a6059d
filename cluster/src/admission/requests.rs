//! Admission control: ractor's inboxes have no limit, so a request needs permits before it is put into one (P6).
//!
//! A permit counts a request and its bytes until it is answered, for the node, its group, its shard and its device. A request that gets no
//! permit is refused at once as busy; nothing is buffered outside the limits.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use crate::metrics;
use crate::wire::request::Failure;

/// A part of a limiter may hold this many times what is still free in the whole.
const PART_PER_FREE: usize = 16;

/// Counts admitted requests and their bytes.
#[derive(Debug)]
pub(crate) struct RequestLimiter {
    requests: AtomicUsize,
    bytes: AtomicUsize,
    requests_max: usize,
    bytes_max: usize,
    whole: Option<Arc<Self>>,
}

impl RequestLimiter {
    pub(crate) fn new(requests_max: usize, bytes_max: usize) -> Arc<Self> {
        let zero = AtomicUsize::default;
        Arc::new(Self { requests: zero(), bytes: zero(), requests_max, bytes_max, whole: None })
    }

    /// A limiter whose requests count towards this one. Busy parts may take nearly all of it, but leave room for the others.
    pub(crate) fn part(self: &Arc<Self>) -> Arc<Self> {
        let (zero, whole) = (AtomicUsize::default, Some(Arc::clone(self)));
        let Self { requests_max, bytes_max, .. } = **self;
        Arc::new(Self { requests: zero(), bytes: zero(), requests_max, bytes_max, whole })
    }

    /// `None`: it is full. An empty limiter admits one request of any size.
    pub(crate) fn enter(self: &Arc<Self>, bytes: usize) -> Option<Permit> {
        // A permit that does not fit is given back by its drop.
        let permit = Permit { limiter: Arc::clone(self), bytes };
        let own = self.count(bytes);
        let (requests, before) = self.whole.as_ref().map_or(own, |whole| whole.count(bytes));
        let free =
            (self.requests_max.saturating_sub(requests), self.bytes_max.saturating_sub(before));
        let fits = free.0 > 0 && (before == 0 || bytes <= free.1);
        let leaves_room = own.0 / PART_PER_FREE <= free.0 && own.1 / PART_PER_FREE <= free.1;
        (fits && (self.whole.is_none() || leaves_room)).then_some(permit)
    }

    /// Adds a request, and returns the requests and bytes before it.
    fn count(&self, bytes: usize) -> (usize, usize) {
        let requests = self.requests.fetch_add(1, Ordering::Relaxed);
        (requests, self.bytes.fetch_add(bytes, Ordering::Relaxed))
    }

    /// Admits a request, or says that `what` is full.
    pub(crate) fn admit(
        self: &Arc<Self>,
        bytes: usize,
        what: impl FnOnce() -> String,
    ) -> Result<Permit, Failure> {
        self.enter(bytes).ok_or_else(|| {
            metrics::refused("busy");
            Failure::Busy { what: what() }
        })
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.requests.load(Ordering::Relaxed) == 0 && self.bytes.load(Ordering::Relaxed) == 0
    }
}

/// A permit for one request, given back when dropped.
#[derive(Debug)]
pub(crate) struct Permit {
    limiter: Arc<RequestLimiter>,
    bytes: usize,
}

impl Drop for Permit {
    fn drop(&mut self) {
        for limiter in std::iter::once(&self.limiter).chain(&self.limiter.whole) {
            limiter.requests.fetch_sub(1, Ordering::Relaxed);
            limiter.bytes.fetch_sub(self.bytes, Ordering::Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_gauge_refuses_and_a_dropped_permit_makes_room() {
        let limiter = RequestLimiter::new(2, 100);
        let first = limiter.enter(10).expect("room");
        let second = limiter.enter(10).expect("room");
        assert!(limiter.enter(10).is_none(), "two requests are the limit");
        drop(second);
        assert!(limiter.enter(91).is_none(), "a hundred bytes are the limit");
        drop((first, limiter.enter(90).expect("exactly the limit")));
        assert!(limiter.is_empty());
        assert!(limiter.enter(101).is_some(), "an empty limiter takes a request of any size");
    }

    #[test]
    fn busy_parts_share_one_limit_and_leave_room_for_a_quiet_one() {
        for (whole, bytes) in [((10_000, usize::MAX), 0), ((usize::MAX, 100_000), 10)] {
            let whole = RequestLimiter::new(whole.0, whole.1);
            let busy: Vec<_> = (0..8).map(|_| whole.part()).collect();
            let flood = busy.iter().cycle().take(20_000).filter_map(|part| part.enter(bytes));
            let permits: Vec<_> = flood.collect();
            assert!((9_900..10_000).contains(&permits.len()), "{}", permits.len());
            assert!(whole.part().enter(bytes).is_some());
            drop(permits);
            assert!(whole.is_empty());
        }
    }
}
