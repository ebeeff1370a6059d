//! Limits how long unchecked logins of a user excuse the silence of the devices that its topics name (P12, decision 111).
//!
//! Before the check of its password, a client and a stranger look the same. The limit covers a crowd that reconnects, but does not
//! let a stranger suspend alarms for good.

use std::collections::HashMap;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// A user is excused for at most this long in each [`PERIOD`].
const EXCUSED_MAX: Duration = Duration::from_mins(5);
const PERIOD: Duration = Duration::from_hours(1);
/// How long one report of a hold lasts.
const HOLD: Duration = Duration::from_secs(10);

/// What each user has used of its present period.
#[derive(Debug, Default)]
pub(crate) struct Excuses(Mutex<HashMap<String, Used>>);

#[derive(Debug)]
struct Used {
    since: Instant,
    last: Instant,
    total: Duration,
}

impl Excuses {
    /// Whether the user may be reported as held back now. The caller passes only existing users.
    pub(super) fn take(&self, user: &str) -> bool {
        let (mut users, now) = (self.0.lock(), Instant::now());
        let is_current = |used: &Used| now < used.since + PERIOD;
        if !users.get(user).is_some_and(is_current) {
            users.retain(|_, used| is_current(used));
        }
        let unused = Used { since: now, last: now, total: HOLD };
        let used = users.entry(user.to_owned()).or_insert(unused);
        used.total += HOLD.min(now - std::mem::replace(&mut used.last, now));
        used.total <= EXCUSED_MAX
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_stranger_excuses_a_user_for_five_minutes_of_each_hour_at_any_pace() {
        for (pause_s, expected) in [(1, 291), (10, 30), (60, 30)] {
            let excuses = Excuses::default();
            for _hour in 0..2 {
                let mut taken = 0;
                for _ in 0..PERIOD.as_secs() / pause_s {
                    taken += u32::from(excuses.take("bridge"));
                    tokio::time::advance(Duration::from_secs(pause_s)).await;
                }
                assert_eq!(taken, expected, "every {pause_s} s");
                assert!(excuses.take("another"));
            }
        }
    }
}
