//! When the rules of a shard commit their position, and when they write a checkpoint of their state (decision 94).
//!
//! Decisions wait for neither. Both only limit what the next runner reads again. Decisions do wait for a restart, so this file also
//! paces the restarts that scopes cause (decision 108).

use std::time::Duration;

use drover_core::ids::{LogTime, ShardId, TruncationCount};
use drover_core::rules::timeline::QUIET_MS;
use tokio::time::{Instant, sleep_until};

/// How often the position is noted in memory while it waits for its commit.
pub(super) const NOTE_EVERY: Duration = Duration::from_secs(2);
/// How often it is proposed. A new leader evaluates the later items again, with the rules and twins that it finds.
const COMMIT_EVERY_MS: u64 = 900;
/// When in that interval: between two ticks of the default commit delay, when no entry is in flight.
const COMMIT_PHASE_MS: u64 = 25;
/// How long it then waits to share a log entry. One message a second carries all positions of its group.
pub(super) const COMMIT_WAIT_MS: u16 = 1_100;
/// How often to check whether a checkpoint is due.
const CHECK_EVERY_MS: u64 = 20_000;
/// The golden section of that interval, which spreads any number of shards evenly.
const CHECKS_APART_MS: u64 = 12_361;
/// The state of a device is many times larger than a message, so this many items share the cost of saving it.
const ITEMS_PER_DEVICE: u64 = 20;
/// A shorter replay is not worth a log entry, and a longer one delays the alarms after a failover.
const REPLAY_ITEMS_MIN: u64 = 1_000;
const REPLAY_ITEMS_MAX: u64 = 50_000;
/// Keeps a replay out of old segments, and ends the checks of an idle shard.
const CHECKPOINT_AGE_MAX: Duration = Duration::from_mins(30);
/// A start that takes no longer needs no pause before the next one.
const START_FREE: Duration = Duration::from_millis(500);
/// The pause is this many times the rest of the start.
const PAUSE_FACTOR: u32 = 9;
const PAUSE_MAX: Duration = Duration::from_mins(1);
/// After a start, waiting actions need this long to run.
const ACTIONS_PAUSE: Duration = Duration::from_millis(QUIET_MS + 2_000);

#[derive(Debug)]
pub(super) struct Schedule {
    pub(super) note_at: Instant,
    /// `None`: the position is committed.
    pub(super) commit_at: Option<Instant>,
    /// `None`: the checkpoint is up to date.
    pub(super) check_at: Option<Instant>,
    /// The time of this runner's last checkpoint, and the last erasure before it.
    pub(super) checkpoint: Option<(Instant, Option<TruncationCount>)>,
    began: Instant,
    /// When the replay ended, and its checkpoint was written.
    pub(super) live_at: Option<Instant>,
    /// `None`: the rules have not changed.
    restart_at: Option<Instant>,
}

impl Schedule {
    /// The first position is noted at once. Otherwise, each of many changes of rules would read the same items again.
    pub(super) fn begin() -> Self {
        let now = Instant::now();
        Self {
            note_at: now,
            commit_at: None,
            check_at: None,
            checkpoint: None,
            began: now,
            live_at: None,
            restart_at: None,
        }
    }

    /// Whether the runner may restart for changed rules. If it must pause first, [`Self::until_next`] completes after that.
    pub(super) fn may_restart(&mut self, has_waiting_actions: impl FnOnce() -> bool) -> bool {
        let Some(live_at) = self.live_at else { return false };
        let start = (live_at - self.began).saturating_sub(START_FREE);
        let restart_at = self.restart_at.get_or_insert_with(|| {
            let least = if has_waiting_actions() { ACTIONS_PAUSE } else { Duration::ZERO };
            live_at + (start * PAUSE_FACTOR).clamp(least, PAUSE_MAX)
        });
        *restart_at <= Instant::now()
    }

    /// Whether this runner has a checkpoint that is neither too old, nor from before the last erasure.
    pub(super) fn has_recent_checkpoint(&self, erased: Option<TruncationCount>) -> bool {
        self.checkpoint
            .is_some_and(|(at, known)| at.elapsed() < CHECKPOINT_AGE_MAX && known == erased)
    }

    /// Whether the commit of the position is due. Returns true once.
    pub(super) fn take_commit(&mut self) -> bool {
        self.commit_at.take_if(|at| *at <= Instant::now()).is_some()
    }

    /// Completes at the next commit, check or restart.
    pub(super) async fn until_next(&self) {
        match [self.commit_at, self.check_at, self.restart_at].into_iter().flatten().min() {
            Some(at) => sleep_until(at).await,
            None => std::future::pending().await,
        }
    }
}

/// Positions are small. The shards of a group commit them together, and share a log entry.
pub(super) fn next_commit(now: LogTime) -> Instant {
    next_multiple(now.get() + COMMIT_EVERY_MS - COMMIT_PHASE_MS, COMMIT_EVERY_MS)
}

/// Checkpoints are large. Each shard has its own moment, so that messages do not wait behind those of many shards.
pub(super) fn next_check(now: LogTime, shard: ShardId) -> Instant {
    next_multiple(now.get() + u64::from(shard.number()) * CHECKS_APART_MS, CHECK_EVERY_MS)
}

fn next_multiple(now_ms: u64, interval_ms: u64) -> Instant {
    Instant::now() + Duration::from_millis(interval_ms - now_ms % interval_ms)
}

/// The length of a replay from which a checkpoint of this many devices is due.
pub(super) fn replay_items_max(devices: usize) -> u64 {
    (devices as u64 * ITEMS_PER_DEVICE).clamp(REPLAY_ITEMS_MIN, REPLAY_ITEMS_MAX)
}

#[cfg(test)]
mod tests {
    use drover_core::ids::ShardCount;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_checkpoints_of_shards_begin_at_different_moments() {
        let (count, now) = (ShardCount::new(64).expect("legal"), LogTime::new(1_234));
        let mut checks: Vec<_> = count.shards().map(|shard| next_check(now, shard)).collect();
        checks.sort_unstable();
        assert!(checks.windows(2).all(|two| two[1] - two[0] > Duration::from_millis(100)));
    }

    #[tokio::test(start_paused = true)]
    async fn a_restart_waits_for_the_replay_for_a_pause_and_for_waiting_actions() {
        for (start_ms, is_waiting, pause_s) in
            [(500, false, 0), (1_500, false, 9), (0, true, 12), (600_000, true, 60)]
        {
            let mut schedule = Schedule::begin();
            tokio::time::sleep(Duration::from_millis(start_ms)).await;
            assert!(!schedule.may_restart(|| is_waiting));
            let live_at = Instant::now();
            schedule.live_at = Some(live_at);
            while !schedule.may_restart(|| is_waiting) {
                schedule.until_next().await;
            }
            assert_eq!(live_at.elapsed().as_secs(), pause_s);
        }
    }
}
