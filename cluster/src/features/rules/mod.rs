//! Rules at work: one runner for each shard that this node leads reads the stream, decides, and commits what it has decided.
//!
//! `Runner` drives a `Reading`, which has the position in the stream and what the rules remember. Both are lost with the leader.
//! The next one begins at the committed position, after it has read again what the rules look back at.

mod actions;
mod backlog;
mod backtest;
pub(crate) mod common_alarms;
mod departures;
mod inputs;
mod outcomes;
mod pace;
mod reading;
mod runner;
mod schedule;
mod state;
mod targets;
mod tasks;

pub use backtest::{Comparison, Explain, NameCheck, Readiness};

use crate::hub::cluster::Cluster;

pub(super) fn start(cluster: &Cluster) {
    cluster.supervise(tasks::RunRules::default());
    cluster.supervise(common_alarms::CommonAlarms::default());
}
