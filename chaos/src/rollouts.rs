//! The campaigns and jobs of a run: what the operator orders, and what the devices report.
//!
//! This is the pure part, shared by the simulation and by runs of real processes. The devices are pumps, which nothing else uses,
//! so that the checks of twins need not know about offers. [`crate::promises::rollouts`] judges the [`Record`].
//!
//! A run has rounds. Each is a job and a campaign for all pumps. The second of every three rounds starts while the one before is
//! still running, and is rolled back.

use drover_core::firmware::state::{State, Status};
use drover_core::ids::DeviceId;
use serde_json::{Value, json};

/// The prefix of the pumps' ids.
pub const PUMP: &str = "pump-";
pub const PUMPS: usize = 8;
pub const PHASES: u8 = 3;
pub const PRODUCT: &str = "pump";
/// Enough rounds for one campaign that is completed and one that is rolled back.
pub const ROUNDS_MIN: usize = 2;
/// A device fails to install every action whose id is a multiple of this. The ids of a shard differ by the number of shards, so
/// this must not divide it: otherwise all actions of one shard would fail.
const FAILING: u64 = 7;

pub fn pumps() -> impl Iterator<Item = DeviceId> {
    (0..PUMPS).map(|number| format!("{PUMP}{number}").parse().expect("a legal id"))
}

/// A job and a campaign, counted from 0.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Round(pub usize);

impl Round {
    /// The name of its job and of its campaign. Names sort like rounds.
    pub fn name(self) -> String {
        format!("round-{:03}", self.0)
    }

    pub fn version(self) -> String {
        format!("1.{}", self.0)
    }

    /// The name of its firmware's definition.
    pub fn firmware(self) -> String {
        format!("{PRODUCT}:{}", self.version())
    }

    /// A phase passes only when all its devices are updated, and failures are retried and never stop the campaign. Without a soak
    /// time there is no gate.
    pub fn campaign(self) -> Value {
        json!({
            "firmware": self.firmware(),
            "devices": condition(),
            "url": "https://hub.example",
            "phases": [2, 4, "100%"],
            "soak": "0s",
            "successPercent": 100,
            "failurePercent": 100,
            "retries": 10,
        })
    }

    pub fn job(self) -> Value {
        json!({"devices": condition(), "desired": {"job": self.name()}})
    }

    pub fn is_rolled_back(self) -> bool {
        self.0 % 3 == 1
    }
}

fn condition() -> String {
    format!("STARTS_WITH(deviceId, '{PUMP}')")
}

/// What the operator does next.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Order {
    /// Creates the firmware, the job and the campaign, in this order, as far as they do not exist.
    Start(Round),
    RollBack(Round),
    Wait,
    /// All campaigns that may exist have ended.
    Rest,
}

/// What a pump did with an action, as the pump itself knows it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    /// It has read the offer.
    Saw(u64),
    /// It is about to report that it runs the version.
    Installed(u64),
}

/// What the operator and the pumps did and saw.
#[derive(Debug, Clone, Default)]
pub struct Record {
    /// The number of rounds whose start was attempted.
    pub rounds: usize,
    /// The states of each round's campaign that the operator saw, one for each different log.
    pub states: Vec<Vec<State>>,
    /// In the order in which they happened, across all pumps. So the checks need no clock.
    pub steps: Vec<(String, Step)>,
}

impl Record {
    /// The next order, given the campaigns as one node knows them. That node may lag. With `may_begin`, a further round may start.
    pub fn order(&mut self, campaigns: &[State], may_begin: bool) -> Order {
        self.note(campaigns);
        for (round, state) in (0..).map(Round).zip(campaigns) {
            let is_due = state.phase >= 2 && round.is_rolled_back();
            if is_due && (state.status.is_going() || state.status == Status::Completed) {
                return Order::RollBack(round);
            }
        }
        let next = Round(campaigns.len());
        let have_ended = campaigns.iter().all(|state| state.status.has_ended());
        let overlaps = next.is_rolled_back() && campaigns.last().is_some_and(|it| it.phase >= 2);
        // An earlier attempt may still succeed, so it is repeated until it has.
        if next.0 < self.rounds || may_begin && (have_ended || overlaps) {
            self.rounds = self.rounds.max(next.0 + 1);
            return Order::Start(next);
        }
        if have_ended { Order::Rest } else { Order::Wait }
    }

    fn note(&mut self, campaigns: &[State]) {
        self.states.resize(self.states.len().max(campaigns.len()), Vec::new());
        for (seen, state) in self.states.iter_mut().zip(campaigns) {
            if seen.iter().all(|known| known.log != state.log) {
                seen.push(state.clone());
            }
        }
    }

    /// The patch that a pump sends after it has read these properties, if any. An update takes two patches. The pump's only
    /// memory is its twin.
    pub fn react(&mut self, pump: &str, desired: &Value, reported: &Value) -> Option<Value> {
        let (offer, own) = (&desired["firmware"], &reported["firmware"]);
        let is_downloading = own["state"] == "downloading";
        let Some(id) = offer["id"].as_u64() else {
            // The offer was withdrawn.
            return is_downloading.then(|| json!({"firmware": {"state": "running"}}));
        };
        let report = if own["id"] != id {
            self.steps.push((pump.to_owned(), Step::Saw(id)));
            json!({"id": id, "state": "downloading"})
        } else if !is_downloading {
            return None;
        } else if id.is_multiple_of(FAILING) {
            json!({"id": id, "state": "failed", "error": "on purpose"})
        } else {
            self.steps.push((pump.to_owned(), Step::Installed(id)));
            json!({"id": id, "state": "running", "version": offer["version"]})
        };
        Some(json!({"firmware": report}))
    }
}
