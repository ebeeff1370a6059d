//! The windows of a node, and what it knows about the waits of its devices (P6, P12).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use drover_core::ids::{GroupId, ShardId};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::reads::Reads;
use super::window::Window;
use crate::metrics;
use crate::wire::delivery::Lag;

/// After a longer wait, the silence of a device may be the hub's fault (P12).
pub(crate) const UNHEARD_WAIT: Duration = Duration::from_secs(2);
/// A node lags for this long after the last sign. That covers a back-off, and the heartbeats that report it.
pub(crate) const LAG: Duration = Duration::from_secs(10);
/// A node reports an overload once its lag adds up to this time, until it has been calm for as long.
const LASTING: Duration = Duration::from_mins(1);

/// When this node last kept clients waiting (decision 99).
#[derive(Debug, Default)]
struct Signs {
    by_shard: BTreeMap<ShardId, Instant>,
    of_logins: Option<Instant>,
    /// The last sign of either kind, and the sum of the lag since the node was last calm.
    overload: Option<(Instant, Duration)>,
}

impl Signs {
    fn delays_logins(&self) -> bool {
        self.of_logins.is_some_and(|at| at.elapsed() < LAG)
    }

    /// Counts a sign towards the overload, and returns its time.
    fn add(&mut self) -> Instant {
        let now = Instant::now();
        let present = self.overload.filter(|(last, _)| now < *last + LASTING);
        let sum = present.map_or(LAG, |(last, sum)| sum + now.duration_since(last).min(LAG));
        self.overload = Some((now, sum));
        now
    }
}

#[derive(Debug, Default)]
pub(crate) struct FlowControl {
    by_group: Mutex<BTreeMap<GroupId, Arc<Window>>>,
    pub(crate) reads: Arc<Reads>,
    signs: Mutex<Signs>,
    queue_delay: Mutex<Duration>,
}

impl FlowControl {
    /// Notes that an authenticated request of this shard is slow, or has failed through the hub's fault.
    pub(crate) fn note_lag(&self, shard: ShardId) {
        let mut signs = self.signs.lock();
        let now = signs.add();
        signs.by_shard.insert(shard, now);
    }

    pub(crate) fn note_delayed_login(&self) {
        let mut signs = self.signs.lock();
        signs.of_logins = Some(signs.add());
    }

    pub(crate) fn lag(&self) -> Lag {
        let signs = self.signs.lock();
        let recent = signs.by_shard.iter().filter(|(_, at)| at.elapsed() < LAG);
        Lag {
            shards: recent.map(|(shard, _)| *shard).collect(),
            delays_logins: signs.delays_logins(),
        }
    }

    pub(crate) fn delays_logins(&self) -> bool {
        self.signs.lock().delays_logins()
    }

    /// Whether this node lags in any shard, or delays logins.
    pub(crate) fn is_overloaded(&self) -> bool {
        self.signs.lock().overload.is_some_and(|(last, _)| last.elapsed() < LAG)
    }

    /// Whether a connection waits to be read, or a request for its turn.
    pub(crate) fn has_queue(&self) -> bool {
        self.reads.has_queue() || self.windows().values().any(|window| window.has_queue())
    }

    pub(crate) fn has_lasting_overload(&self) -> bool {
        let overload = self.signs.lock().overload;
        overload.is_some_and(|(last, sum)| sum >= LASTING && last.elapsed() < LASTING)
    }

    /// Whether the lag of a shard has ended, or will end within half of its time.
    pub(crate) fn is_calming(&self, shard: ShardId) -> bool {
        self.signs.lock().by_shard.get(&shard).is_none_or(|at| at.elapsed() > LAG / 2)
    }

    /// How long the requests of devices wait for a thread or for their turn, as last measured.
    pub(crate) fn queue_delay(&self) -> Duration {
        *self.queue_delay.lock()
    }

    pub(crate) fn set_queue_delay(&self, delay: Duration) {
        *self.queue_delay.lock() = delay;
        self.reads.note_delay(delay);
        metrics::queue_delay(delay);
    }

    pub(crate) fn window(&self, group: GroupId) -> Arc<Window> {
        Arc::clone(self.by_group.lock().entry(group).or_default())
    }

    pub(crate) fn windows(&self) -> BTreeMap<GroupId, Arc<Window>> {
        self.by_group.lock().clone()
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::sleep;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn lag_lasts_ten_seconds_and_is_reported_once_it_adds_up_to_a_minute() {
        let flow = FlowControl::default();
        for (pause_s, expected_s, is_reported) in
            [(1, 600, true), (30, 200, true), (100, 60, false)]
        {
            let mut lag_s = 0;
            for second in 0..600_u64 {
                if second.is_multiple_of(pause_s) {
                    flow.note_lag(ShardId::FIRST);
                }
                lag_s += u64::from(flow.lag().shards.contains(&ShardId::FIRST));
                assert_eq!(
                    flow.has_lasting_overload(),
                    is_reported && second >= 50.max(5 * pause_s)
                );
                sleep(Duration::from_secs(1)).await;
            }
            assert_eq!(lag_s, expected_s);
            sleep(LASTING).await;
            assert!(!flow.has_lasting_overload());
        }
    }
}
