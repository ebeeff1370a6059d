//! The audit log: its searches and its upkeep. A record is committed with its change, so `hub::audit` makes the records.

mod api;
pub(crate) mod reads;
mod tasks;

pub use reads::ReadAudit;

use crate::critical_tasks::Task::Endless;
use crate::hub::cluster::Cluster;

pub(super) fn start(cluster: &Cluster) {
    cluster.spawn(Endless("audit log"), tasks::run(cluster.detached()));
}
