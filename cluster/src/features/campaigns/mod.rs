//! Campaigns: roll firmware out to a fleet, in phases.

mod api;
pub(crate) mod reads;
mod tasks;

use crate::hub::cluster::Cluster;

pub(super) fn start(cluster: &Cluster) {
    cluster.supervise(tasks::RunCampaigns { pace: cluster.shared.state() });
}
