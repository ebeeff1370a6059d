//! The order in which an overloaded node serves its devices: in rounds, and the youngest connection first (decision 116).
//!
//! In order of arrival, all clients would wait until they give up. This queue prefers the same devices again and again.

use std::collections::{BTreeMap, HashMap};
use std::hash::Hash;
use std::time::Duration;

use tokio::time::Instant;

/// A usual client gives its connection up after this time without an answer.
pub(super) const PATIENCE: Duration = Duration::from_secs(20);
/// The turns of each device are counted anew after this time.
pub(super) const PERIOD: Duration = Duration::from_secs(PATIENCE.as_secs() / 2);
/// The turns of a device in each round. They suffice for all that it sends after a login.
const DEVICE_TURNS: u32 = 4;
/// The same for all logins together. It covers those that the door of an overloaded node lets in.
pub(super) const LOGIN_TURNS: u32 = 32;
/// After this time, the last device has become the first.
const ROTATION: Duration = Duration::from_mins(10);

/// Where a request stands in the queue.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Rank {
    /// The end of a connection that the next login must not overtake.
    First,
    Login,
    /// The time since the device's login. The youngest goes first.
    Age(Duration),
}

#[derive(Debug)]
pub(super) struct Entry<K, T> {
    /// Whose turns it counts towards.
    pub(super) owner: K,
    pub(super) rank: Rank,
    pub(super) arrived: Instant,
    pub(super) item: T,
}

#[derive(Debug)]
pub(super) struct Queue<K, T> {
    /// By round, age in milliseconds, and number of arrival. The least goes first.
    entries: BTreeMap<(u32, u64, u64), Entry<K, T>>,
    arrivals: u64,
    period_end: Instant,
    /// The entries that have queued in this period. `None` stands for all logins.
    counts: HashMap<Option<K>, u32>,
}

impl<K, T> Default for Queue<K, T> {
    fn default() -> Self {
        let period_end = Instant::now() + PERIOD;
        Self { entries: BTreeMap::new(), arrivals: 0, period_end, counts: HashMap::new() }
    }
}

impl<K: Clone + Eq + Hash, T> Queue<K, T> {
    pub(super) fn push(&mut self, entry: Entry<K, T>) {
        let mut round = |of: Option<&K>, turns: u32| {
            let count = self.counts.entry(of.cloned()).or_default();
            *count += 1;
            (*count - 1) / turns
        };
        let (round, age) = match entry.rank {
            Rank::First => (0, None),
            Rank::Login => (round(None, LOGIN_TURNS), Some(Duration::ZERO)),
            Rank::Age(age) => (round(Some(&entry.owner), DEVICE_TURNS), Some(age)),
        };
        // Ages are compared at a common time.
        let rest = self.period_end.saturating_duration_since(entry.arrived);
        let age_ms = age.map_or(0, |age| 1 + (age + rest).as_millis() % ROTATION.as_millis());
        self.arrivals += 1;
        self.entries.insert((round, age_ms as u64, self.arrivals), entry);
    }

    pub(super) fn pop(&mut self) -> Option<Entry<K, T>> {
        Some(self.entries.pop_first()?.1)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Whether an entry waits that is no part of a backlog.
    pub(super) fn has_first_round(&self) -> bool {
        self.entries.first_key_value().is_some_and(|((round, ..), _)| *round == 0)
    }

    /// Begins a new period if it is time, with the entries that are still `wanted`.
    pub(super) fn renew(&mut self, now: Instant, wanted: impl Fn(&T) -> bool) {
        if now >= self.period_end {
            (self.period_end, self.counts) = (now + PERIOD, HashMap::new());
            for entry in std::mem::take(&mut self.entries).into_values() {
                if wanted(&entry.item) {
                    self.push(entry);
                }
            }
        }
    }

    /// `keep` also learns whether the entry is in the first round.
    pub(super) fn retain(&mut self, mut keep: impl FnMut(&Entry<K, T>, bool) -> bool) {
        self.entries.retain(|(round, ..), entry| keep(entry, *round == 0));
    }
}
