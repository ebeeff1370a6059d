//! Jobs: update the twins of many devices, or call a method of each, once.

mod api;
mod calls;
mod ends;
mod reads;
mod tasks;

pub use api::JobReport;

use crate::hub::cluster::Cluster;

pub(super) fn start(cluster: &Cluster) {
    cluster.supervise(tasks::RunJobs { pace: cluster.shared.state() });
    cluster.supervise(ends::EndJobs);
}
