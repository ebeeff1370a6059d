//! Tells whether a follower fails to catch up. Its lag alone cannot: a few entries may be hours of a quiet group.

use std::time::Duration;

use tokio::time::Instant;

/// How long a follower may take to apply an entry after it has learned of its commit.
pub(super) const PATIENCE: Duration = Duration::from_secs(10);

/// A committed index, and the time by which the follower should have applied it.
#[derive(Debug, Default)]
pub(super) struct CatchUp(Option<(u64, Instant)>);

impl CatchUp {
    /// Sets the next goal, unless one that is still open is due earlier.
    pub(super) fn expect(&mut self, index: u64, within: Duration, applied: u64) {
        let due = Instant::now() + within;
        if self.0.is_none_or(|(goal, earlier)| goal <= applied || due < earlier) {
            self.0 = Some((index, due));
        }
    }

    pub(super) fn is_overdue(&self, applied: u64) -> bool {
        self.0.is_some_and(|(goal, due)| applied < goal && due <= Instant::now())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_follower_is_overdue_only_while_it_is_stuck_or_needs_a_snapshot() {
        let mut follower = CatchUp::default();
        for applied in 0..5 {
            follower.expect(applied + 1, PATIENCE, applied);
            assert!(!follower.is_overdue(applied));
            tokio::time::advance(PATIENCE).await;
        }
        follower.expect(6, PATIENCE, 4);
        assert!(follower.is_overdue(4), "a later heartbeat gives it no more time");
        follower.expect(7, PATIENCE, 6);
        assert!(!follower.is_overdue(6));
        follower.expect(9, Duration::ZERO, 6);
        assert!(follower.is_overdue(8) && !follower.is_overdue(9));
    }
}
