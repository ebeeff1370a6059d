//! Tells a backlog from a wrong clock (`docs/decisions/0059`).
//!
//! Both send samples that are older than the latest one. The *lag* of a sample is its age when it is received. A backlog catches up,
//! so its lag shrinks. A clock that was set back, or stands still, does not. All of this follows from the stream alone, so a replay
//! gives the same result.

use minicbor::{Decode, Encode};

use crate::ids::{LogTime, Offset};
use crate::readings::clock::LATE_MS;

/// A backlog has ended when it has made no progress for this long.
pub const QUIET_MS: u64 = 10_000;
/// A clock is wrong when its samples are old for this long, and their lag does not shrink.
const STALL_MS: u64 = 60_000;
/// A clock that runs too fast looks like an endless backlog, so alarms and commands wait for at most this long.
const PATIENCE_MS: u64 = 15 * 60_000;
/// A clock that is behind counts again when it has advanced for this long.
const PROBATION_MS: u64 = 10 * 60_000;
/// Lags differ by this much without a meaning: many clocks count whole seconds.
const JITTER_MS: u64 = 1_000;
/// Several messages may have the same time for this long.
const SAME_TIME_MS: u64 = 5_000;
/// A longer backlog is evaluated in parts, because each part is sorted in memory.
const STRETCH_SAMPLES_MAX: u32 = 50_000;
const STRETCH_MS_MAX: u64 = 10 * 60_000;

/// The time of a device as one rule sees it, in the form in which it is saved.
#[derive(Debug, Clone, PartialEq, Eq, Default, Encode, Decode)]
pub struct Timeline {
    /// The time of the latest sample.
    #[n(0)]
    pub latest: LogTime,
    /// Its lag in seconds, rounded up. It is negative if the clock is ahead.
    #[n(1)]
    pub lag_s: i32,
    #[n(2)]
    pub disorder: Option<Disorder>,
}

/// The state of a device whose samples do not advance.
#[derive(Debug, Clone, PartialEq, Eq, Default, Encode, Decode)]
pub struct Disorder {
    #[n(0)]
    pub stall: Option<Stall>,
    #[n(1)]
    pub distrust: Option<Distrust>,
    #[n(2)]
    pub backlog: Option<Stretch>,
}

/// The messages since the last one with a newer sample.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct Stall {
    /// When the last one was received.
    #[n(0)]
    pub last: LogTime,
    /// The lag that the next ones are compared with.
    #[n(1)]
    pub lag_ms: u64,
    /// For how long the lag has not shrunk.
    #[n(2)]
    pub steady_ms: u64,
    /// For how long they have come, without long pauses.
    #[n(3)]
    pub total_ms: u64,
}

/// The clock is wrong, so samples count at the time when they are received.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct Distrust {
    /// The time of the last sample.
    #[n(0)]
    pub claimed: LogTime,
    /// Since when the clock has advanced with each message.
    #[n(1)]
    pub since: LogTime,
}

/// A backlog that comes after the present. Its samples stay in the stream until it has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct Stretch {
    /// The offsets of its first and its last message, and when they were received.
    #[n(0)]
    pub first: (Offset, LogTime),
    #[n(1)]
    pub last: (Offset, LogTime),
    /// The time of the latest sample when it began.
    #[n(2)]
    pub latest: LogTime,
    /// The time of its oldest sample.
    #[n(3)]
    pub oldest: LogTime,
    #[n(4)]
    pub samples: u32,
}

/// Which time the samples of a message have.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Trust {
    /// Their own.
    Kept,
    /// Their own again. The newest may be slightly older than the latest sample.
    Regained,
    /// Their own, although that has gone back. Windows restart.
    Reset,
    /// From now on, the time when they are received. Windows restart.
    Lost,
    /// Still the time when they are received.
    Withheld,
}

/// How the time of a device has moved from the latest sample to the newest one of a message.
#[derive(Debug, Clone, Copy)]
pub(super) struct Advance {
    pub(super) latest: LogTime,
    pub(super) newest: LogTime,
    pub(super) received: LogTime,
    /// How long after the latest sample the message was received.
    pub(super) pause_ms: u64,
}

impl Advance {
    /// Whether the message continues the present. One without a time of its own always does.
    #[inline]
    pub(super) fn is_in_order(self) -> bool {
        let Self { latest, newest, received, .. } = self;
        newest == received
            || newest > latest && (!is_late(newest, received) || self.runs_from(latest))
            || newest == latest && received.since_ms(newest) < SAME_TIME_MS
    }

    /// A clock that stops while its device sleeps is as wrong as one that stands still.
    fn runs_from(self, time: LogTime) -> bool {
        self.newest > time && self.newest.since_ms(time) >= self.pause_ms / 10
    }
}

impl Disorder {
    pub(super) fn judge(&mut self, advance: Advance) -> Trust {
        let Advance { newest, received, .. } = advance;
        if let Some(distrust) = &mut self.distrust {
            let trust = distrust.judge(advance);
            self.distrust.take_if(|_| trust != Trust::Withheld);
            return trust;
        }
        if advance.is_in_order() {
            self.stall = None;
            return Trust::Kept;
        }
        let lag_ms = received.since_ms(newest);
        let first = Stall { last: received, lag_ms, steady_ms: 0, total_ms: 0 };
        let stall = self.stall.get_or_insert(first);
        stall.add(lag_ms, received);
        if stall.steady_ms >= STALL_MS {
            (self.stall, self.distrust) =
                (None, Some(Distrust { claimed: newest, since: received }));
            Trust::Lost
        } else if stall.total_ms >= PATIENCE_MS {
            self.stall = None;
            Trust::Reset
        } else {
            Trust::Kept
        }
    }

    /// Notes a sample that is older than `latest`. `message`: its offset, and when it was received.
    pub(super) fn defer(&mut self, latest: LogTime, time: LogTime, message: (Offset, LogTime)) {
        let new = Stretch { first: message, last: message, latest, oldest: time, samples: 0 };
        let stretch = self.backlog.get_or_insert(new);
        (stretch.last, stretch.oldest) = (message, stretch.oldest.min(time));
        stretch.samples = stretch.samples.saturating_add(1);
    }
}

/// The lag of a sample, as in [`Timeline`].
#[inline]
pub(super) fn lag_s(time: LogTime, received: LogTime) -> i32 {
    let lag_ms = received.get().wrapping_sub(time.get()).cast_signed();
    (lag_ms + 999).div_euclid(1_000) as i32
}

pub(super) fn is_late(time: LogTime, received: LogTime) -> bool {
    received.since_ms(time) > LATE_MS
}

impl Stall {
    fn add(&mut self, lag_ms: u64, received: LogTime) {
        let pause_ms = received.since_ms(self.last);
        let tolerance_ms = JITTER_MS + pause_ms / 10;
        self.last = received;
        self.total_ms += pause_ms.min(STALL_MS);
        if lag_ms + tolerance_ms < self.lag_ms {
            (self.lag_ms, self.steady_ms) = (lag_ms, 0);
        } else if pause_ms > STALL_MS / 2 && lag_ms.abs_diff(self.lag_ms) > 2 * JITTER_MS {
            // An upload may have been interrupted, or be repeated. The next message shows whether it catches up.
            self.lag_ms = lag_ms;
            self.steady_ms += STALL_MS / 2;
        } else {
            self.steady_ms += pause_ms;
        }
    }
}

impl Distrust {
    fn judge(&mut self, advance: Advance) -> Trust {
        let Advance { newest, received, pause_ms, .. } = advance;
        let advances = advance.runs_from(self.claimed);
        let catches_up = newest.since_ms(self.claimed) > 2 * (pause_ms + JITTER_MS);
        self.claimed = newest;
        if !advances {
            self.since = received;
            Trust::Withheld
        } else if !is_late(newest, received) {
            Trust::Regained
        } else if catches_up || received.since_ms(self.since) >= PROBATION_MS {
            Trust::Reset
        } else {
            Trust::Withheld
        }
    }
}

impl Stretch {
    /// When it ends, unless more of it comes.
    pub(super) fn due(&self) -> LogTime {
        let ((_, first), (_, last)) = (self.first, self.last);
        let is_full = self.samples >= STRETCH_SAMPLES_MAX || last.since_ms(first) >= STRETCH_MS_MAX;
        last.plus_ms(if is_full { 1 } else { QUIET_MS })
    }
}

/// The actions of a late alarm wait while the device catches up.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Wait {
    /// The smallest lag so far.
    lag_ms: u64,
    pub(super) due: LogTime,
    latest_due: LogTime,
}

impl Wait {
    pub(super) fn new(lag_ms: u64, now: LogTime) -> Self {
        Self { lag_ms, due: now.plus_ms(QUIET_MS), latest_due: now.plus_ms(PATIENCE_MS) }
    }

    /// No sample moves its end.
    pub(super) fn until(due: LogTime) -> Self {
        Self { lag_ms: 0, due, latest_due: due }
    }

    /// A new leader knows only that the alarm waits.
    pub(super) fn resumed(now: LogTime) -> Self {
        Self::new(u64::MAX, now)
    }

    pub(super) fn note(&mut self, lag_ms: u64, now: LogTime) {
        if lag_ms + JITTER_MS < self.lag_ms {
            (self.lag_ms, self.due) = (lag_ms, now.plus_ms(QUIET_MS).min(self.latest_due));
        }
    }
}
