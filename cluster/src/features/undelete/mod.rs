//! Deleted devices and routes: lists them, brings them back, and expires them (decision 83).

pub mod api;
pub(crate) mod former_tags;
pub(crate) mod reads;
mod tasks;

use crate::hub::cluster::Cluster;

pub(super) fn start(cluster: &Cluster) {
    cluster.supervise(tasks::ExpireDevices);
    cluster.supervise(tasks::ExpireRoutes);
    cluster.supervise(former_tags::ExpireTags);
}
