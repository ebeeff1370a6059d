//! Measures how late this node's timers fire.
//!
//! A node with too little CPU, or on a machine that is suspended again and again, still answers and keeps its leases, but all
//! groups that it leads are slow. So the planner of leaders moves them to other nodes.

use std::time::Duration;

use parking_lot::Mutex;

use crate::moving_average::MovingAverage;

/// A single long stop counts no more than this: the node has lost its leaderships to elections, and may be well afterwards.
const LATE_MAX: Duration = Duration::from_millis(500);

/// The mean delay over the last seconds.
#[derive(Debug, Default)]
pub(crate) struct TimerDelay {
    recent: Mutex<MovingAverage>,
}

impl TimerDelay {
    pub(crate) fn get(&self) -> Duration {
        self.recent.lock().get()
    }

    pub(crate) fn add(&self, late: Duration) {
        self.recent.lock().add(late.min(LATE_MAX));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_short_stalls_count_and_a_single_long_one_hardly() {
        let (starved, stopped) = (TimerDelay::default(), TimerDelay::default());
        for round in 0..100 {
            starved.add(Duration::from_millis(90));
            stopped.add(Duration::from_secs(if round == 50 { 9 } else { 0 }));
        }
        assert_eq!(starved.get(), Duration::from_millis(90));
        assert_eq!(stopped.get(), Duration::from_millis(5));
    }
}
