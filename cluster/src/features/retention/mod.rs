//! The life of stored history: sealing, retention by age and size, full disks, gaps, and the removal of erased data.

mod device_shares;
mod forecast;
pub(crate) mod full_disks;
mod gaps;
pub(crate) mod growth_cap;
pub(crate) mod history_job;
mod roll_up;
pub(crate) mod scrub;
pub(crate) mod seal;
mod source_limits;
pub(crate) mod tasks;
pub(crate) mod unsent;

use crate::hub::cluster::Cluster;

pub(super) fn start(cluster: &Cluster) {
    cluster.supervise(tasks::EnforceRetention::default());
}
