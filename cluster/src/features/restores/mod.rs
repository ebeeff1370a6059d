//! A hub after a restore or a recovery: renumbers its shards, and holds its actions until a person resumes them (decision 80).

mod api;
pub(super) mod publications;
pub(super) mod reads;
pub mod revocations;
mod tasks;

pub use api::PausedCommands;
pub use publications::{PausedPublication, PausedPublications};
pub use reads::PausedCommand;

use crate::hub::cluster::Cluster;

pub(super) fn start(cluster: &Cluster) {
    cluster.supervise(tasks::AdvanceShards);
    cluster.supervise(tasks::AdvanceCluster);
}
