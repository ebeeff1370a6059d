//! Assets: identities whose readings the hub computes from those of their members (decision 105).

pub(crate) mod api;
pub(super) mod reads;
pub(crate) mod tasks;

pub use api::{AssetStatus, InputStatus, OpenAlarms};

use crate::hub::cluster::Cluster;

pub(super) fn start(cluster: &Cluster) {
    cluster.supervise(tasks::ComputeAssets);
}
