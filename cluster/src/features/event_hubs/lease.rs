//! Leases: a reader's right to read a shard for its consumer group. The rules are in `state`.

use std::time::Duration;

use drover_core::ids::ShardId;
use tokio::time::sleep;
use tracing::debug;

use super::reads::{HoldLease, ReleaseLease};
use super::state::{Access, Claim, Denial, RENEWAL};
use crate::error::Error;
use crate::hub::cluster::Cluster;

/// The pause after a renewal that did not reach the leader.
const RETRY: Duration = Duration::from_millis(250);

/// A granted lease. It ends within seven seconds unless [`Lease::keep`] is running.
#[derive(Debug)]
pub struct Lease {
    cluster: Cluster,
    shard: ShardId,
    claim: Claim,
}

impl Cluster {
    /// Asks the shard's leader for a lease. The inner error is its refusal.
    pub async fn lease(
        &self,
        shard: ShardId,
        group: &str,
        access: Access,
    ) -> Result<Result<Lease, Denial>, Error> {
        let claim =
            Claim { group: group.to_owned(), reader: self.shared.draw(), access, since: None };
        let granted = self.read(shard, HoldLease { claim: claim.clone(), wait_ms: 0 }).await?;
        let claim = granted.map(|since| Claim { since: Some(since), ..claim });
        Ok(claim.map(|claim| Lease { cluster: self.clone(), shard, claim }))
    }
}

impl Lease {
    /// Renews the lease until another reader takes it.
    pub async fn keep(&self) -> Denial {
        let wait_ms = self.cluster.bounded_wait(RENEWAL.as_millis() as u32);
        loop {
            let renewal = HoldLease { claim: self.claim.clone(), wait_ms };
            match self.cluster.read(self.shard, renewal).await {
                Ok(Ok(_)) => {}
                Ok(Err(denial)) => return denial,
                Err(_) => sleep(RETRY).await,
            }
        }
    }

    /// Makes room for another reader at once.
    pub async fn release(self) {
        if let Err(error) = self.cluster.read(self.shard, ReleaseLease(self.claim.reader)).await {
            debug!(shard = %self.shard, %error, "a lease was not released, and will expire");
        }
    }
}
