//! Shares: methods of the [`Cluster`] handle by which all protocols of a node use the same limits.

use std::sync::Arc;

use crate::hub::cluster::Cluster;

impl Cluster {
    /// The node's only value of this type. It is created on first use.
    pub fn node_state<T: Default + Send + Sync + 'static>(&self) -> Arc<T> {
        self.shared.state()
    }
}
