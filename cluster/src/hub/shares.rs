//! Shares: methods of the [`Cluster`] handle by which all protocols of a node use the same limits.

use std::sync::Arc;

use crate::admission::{BackEnds, Exhausted, Holder, Pool, PoolPermit};
use crate::error::Error;
use crate::hub::audit::current_holder;
use crate::hub::cluster::Cluster;

impl Cluster {
    /// The limit for the total size of the requests in progress at this node.
    pub fn request_bytes_max(&self) -> usize {
        self.shared.config.limits.node_bytes_max
    }

    /// The node's only value of this type. It is created on first use.
    pub fn node_state<T: Default + Send + Sync + 'static>(&self) -> Arc<T> {
        self.shared.state()
    }

    pub fn back_ends(&self) -> &BackEnds {
        &self.shared.back_ends
    }

    /// Waits until the caller's rate allows the devices of a bulk call. The call itself has counted for the first one.
    pub async fn pace_bulk(&self, devices: usize) {
        self.back_ends().pace(&current_holder(), devices.saturating_sub(1)).await;
    }

    /// Waits for a unit of the pool, if a back end has sent the running request. Devices and the hub's own work need none.
    pub(super) async fn share_of(&self, pool: &Pool) -> Result<Option<PoolPermit>, Error> {
        let holder = current_holder();
        if holder == Holder::Hub {
            return Ok(None);
        }
        // Boxed, so that the futures of telemetry do not grow.
        Ok(Some(Box::pin(pool.take_within(&holder, 1, self.shared.config.limits.deadline)).await?))
    }
}

impl From<Exhausted> for Error {
    fn from(exhausted: Exhausted) -> Self {
        let what = match exhausted {
            Exhausted::Share(pool) => format!("this identity's share of the node's {pool}"),
            Exhausted::Full(pool) => format!("the node's pool of {pool}"),
        };
        Self::Busy { what }
    }
}
