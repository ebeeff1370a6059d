//! The cluster's time. Proposers stamp entries with it, and edges compare it with times that clients wrote.
//!
//! A node does not trust its own wall clock. It compares it with the clocks of the other members, which they send in answers to
//! heartbeats (`liveness`), and `drover_core::cluster_time` decides what time it is. Between comparisons time runs on tokio's
//! clock, so a jump of the wall clock has no effect before it is compared.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use drover_core::cluster_time::{APART_MS_MAX, Checkpoint, ClockOffset, Clocks, ClusterTime};
use drover_core::ids::{LogTime, NodeId};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::watch;
use tokio::time::Instant;
use tracing::{info, warn};

use crate::metrics;
use crate::storage::{self, Storage};

/// A restart loses at most this much running time.
const CHECKPOINT_EVERY_MS: u64 = 60_000;
/// An older reading is dropped: that clock may have been set since.
const READING_AGE_MS_MAX: u64 = 15_000;
/// A reading that took longer than this is too inexact.
pub(crate) const ROUND_TRIP_MAX: Duration = Duration::from_secs(1);

/// The source of time for new log entries. Simulation brings its own.
pub trait Clock: fmt::Debug + Send + Sync + 'static {
    fn now(&self) -> LogTime;
}

/// The system's clock.
#[derive(Debug, Clone, Copy, Default)]
pub struct SystemClock;

impl Clock for SystemClock {
    #[expect(clippy::disallowed_methods, reason = "this is the place where the wall clock is read")]
    fn now(&self) -> LogTime {
        let since_1970 = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
        LogTime::new(since_1970.map_or(0, |since| since.as_millis() as u64))
    }
}

/// The time that the members' clocks agree on.
#[derive(Debug)]
pub(crate) struct ClusterClock {
    wall: Arc<dyn Clock>,
    storage: Arc<dyn Storage>,
    started: Instant,
    /// The running time before this start, where the steady clock continues.
    earlier_ms: u64,
    state: Mutex<State>,
    is_settled: watch::Sender<bool>,
}

#[derive(Debug)]
struct State {
    estimate: ClusterTime,
    saved: Option<Checkpoint>,
    /// Readings of the other members' clocks, and when they were taken.
    readings: BTreeMap<NodeId, (ClockOffset, u64)>,
    /// By how much this node's wall clock is ahead of the time.
    offset_ms: i64,
}

impl ClusterClock {
    /// Starts at the newest time in the node's data: `known`, which may be 0, or that of the checkpoint.
    ///
    /// `founded` is given if the node is the only member. A wall clock between it and the newest time has been corrected, and
    /// applies at once. An earlier one has lost its time.
    pub(crate) fn new(
        wall: Arc<dyn Clock>,
        storage: Arc<dyn Storage>,
        known: LogTime,
        founded: Option<LogTime>,
    ) -> Self {
        let (now, saved) = (wall.now(), storage::records::clock::load(&*storage));
        let earlier_ms = saved.as_ref().map_or(0, |saved| saved.steady_ms);
        let known = saved.as_ref().map_or(known, |saved| known.max(saved.time));
        let is_plausible = founded.is_some_and(|founded| founded <= now);
        let known = if is_plausible { known.min(now) } else { known };
        let known = (known > LogTime::default()).then(|| ClockOffset::new(known, earlier_ms));
        let mut estimate = ClusterTime::new(ClockOffset::new(now, earlier_ms), known);
        if let Some(saved) = &saved {
            estimate.resume(saved.clone());
        }
        let state = Mutex::new(State { estimate, saved, readings: BTreeMap::new(), offset_ms: 0 });
        let (started, is_settled) = (Instant::now(), watch::Sender::new(false));
        Self { wall, storage, started, earlier_ms, state, is_settled }
    }

    /// This node's wall clock, for the other nodes to compare.
    pub(crate) fn wall(&self) -> LogTime {
        self.wall.now()
    }

    /// Whether the time is known. Until then nothing may be stamped with it.
    pub(crate) fn is_settled(&self) -> watch::Receiver<bool> {
        self.is_settled.subscribe()
    }

    /// By how much this node's wall clock is ahead of the time, if that is more than clocks may differ.
    pub(crate) fn error_ms(&self) -> Option<i64> {
        let offset_ms = self.state.lock().offset_ms;
        is_wrong(offset_ms).then_some(offset_ms)
    }

    /// The time by which data of this age is deleted.
    pub(crate) fn retention_time(&self, age_ms: u64) -> LogTime {
        self.state.lock().estimate.retention_time(self.steady_ms(), age_ms)
    }

    /// The time by which to judge whether data has this age: it ignores jumps that are younger.
    pub(crate) fn aged(&self, age_ms: u64) -> LogTime {
        self.state.lock().estimate.aged(self.steady_ms(), age_ms)
    }

    /// Takes the reading of another member's clock. The request for it was sent at `asked`.
    pub(crate) fn note_reading(&self, node: NodeId, wall: LogTime, asked: Instant) {
        let round_trip = asked.elapsed();
        if round_trip > ROUND_TRIP_MAX {
            return;
        }
        let now_ms = self.steady_ms();
        let answered_ms = now_ms.saturating_sub(round_trip.as_millis() as u64 / 2);
        self.state.lock().readings.insert(node, (ClockOffset::new(wall, answered_ms), now_ms));
    }

    /// The running time and the jumps, for other members to [`Self::adopt`]. `None`: the time is not known yet.
    pub(crate) fn checkpoint(&self) -> Option<Checkpoint> {
        let estimate = &self.state.lock().estimate;
        estimate.is_settled().then(|| estimate.checkpoint(self.steady_ms()))
    }

    /// Learns from another member what has happened before this node has joined, or while it was down.
    pub(crate) fn adopt(&self, other: Checkpoint) {
        self.state.lock().estimate.adopt(other, self.steady_ms());
    }

    /// Compares the clocks. `members` counts this node. `is_urgent`: settle on a time even without a majority. Answers whether
    /// the time has jumped.
    pub(crate) fn look(&self, members: usize, is_urgent: bool) -> bool {
        let mut state = self.state.lock();
        let steady_ms = self.steady_ms();
        let own = ClockOffset::new(self.wall.now(), steady_ms);
        state
            .readings
            .retain(|_, (_, taken_ms)| steady_ms.saturating_sub(*taken_ms) <= READING_AGE_MS_MAX);
        let others: Vec<ClockOffset> =
            state.readings.values().map(|(reading, _)| *reading).collect();
        let look = Clocks { steady_ms, own, others: &others, members, is_urgent };
        let jump = state.estimate.look(look);
        // Until the time is settled, the estimate still lacks the time that this node was down.
        let is_settled = state.estimate.is_settled();
        let offset_ms = if is_settled { own.ahead_of(state.estimate.time()) } else { 0 };
        let before_ms = std::mem::replace(&mut state.offset_ms, offset_ms);
        if is_settled {
            self.is_settled.send_if_modified(|known| !std::mem::replace(known, true));
        }
        self.save(state, steady_ms);
        metrics::clock_offset(offset_ms);
        tell(before_ms, offset_ms);
        if let Some(by_ms) = jump {
            warn!(
                by_s = by_ms / 1_000,
                "the cluster's time has jumped, because the clocks of the members were set"
            );
        }
        jump.is_some()
    }

    /// Writes a checkpoint if one is due.
    fn save(&self, mut state: MutexGuard<'_, State>, steady_ms: u64) {
        let now = state.estimate.checkpoint(steady_ms);
        let has_jumped = state.saved.as_ref().is_some_and(|saved| saved.jumps != now.jumps);
        let saved_ms = state.saved.as_ref().map_or(0, |saved| saved.steady_ms);
        if !has_jumped && now.steady_ms < saved_ms + CHECKPOINT_EVERY_MS {
            return;
        }
        state.saved = Some(now.clone());
        // The lock keeps entries with the new time from being written before the jump.
        let _locked = has_jumped.then_some(state);
        if let Err(error) = storage::records::clock::save(&*self.storage, &now) {
            warn!(%error, "cannot save the checkpoint of the clock");
        }
    }

    fn steady_ms(&self) -> u64 {
        self.earlier_ms + self.started.elapsed().as_millis() as u64
    }
}

impl Clock for ClusterClock {
    fn now(&self) -> LogTime {
        let state = self.state.lock();
        let time = state.estimate.time().at(self.steady_ms());
        // Before the first comparison the node's own clock is used, unless it is behind the node's own data.
        if state.estimate.is_settled() { time } else { time.max(self.wall.now()) }
    }
}

fn is_wrong(offset_ms: i64) -> bool {
    offset_ms.unsigned_abs() > APART_MS_MAX
}

/// Logs when the node's wall clock becomes wrong, and when it is right again.
fn tell(before_ms: i64, offset_ms: i64) {
    match (is_wrong(before_ms), is_wrong(offset_ms)) {
        (false, true) => warn!(
            offset_s = offset_ms / 1_000,
            "this node's clock has jumped or is wrong: the node uses the cluster's time, check NTP"
        ),
        (true, false) => info!("this node's clock agrees with the time of the cluster again"),
        (false, false) | (true, true) => {}
    }
}
