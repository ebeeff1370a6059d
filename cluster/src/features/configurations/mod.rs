//! Configurations: desired properties for all devices that match a condition, now or later.

mod api;
mod tasks;

pub use api::ConfigurationReport;

use crate::hub::cluster::Cluster;

pub(super) fn start(cluster: &Cluster) {
    cluster.supervise(tasks::ApplyConfigurations::new(cluster.shared.state()));
}
