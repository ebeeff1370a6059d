//! Leases: a reader's right to read a shard for its consumer group. The rules are in `state`.

use std::time::Duration;

use drover_core::ids::{Offset, ShardId};
use parking_lot::Mutex;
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
    position: Mutex<Option<Offset>>,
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
        let granted = self
            .read(shard, HoldLease { claim: claim.clone(), wait_ms: 0, position: None })
            .await?;
        let claim = granted.map(|since| Claim { since: Some(since), ..claim });
        Ok(claim.map(|claim| Lease {
            cluster: self.clone(),
            shard,
            claim,
            position: Mutex::default(),
        }))
    }
}

impl Lease {
    /// Sets the reader's position in the stream. Renewals report it, so that the leader can warn of retention.
    pub fn advance(&self, next: Offset) {
        *self.position.lock() = Some(next);
    }

    /// Renews the lease until another reader takes it.
    pub async fn keep(&self) -> Denial {
        let wait_ms = self.cluster.bounded_wait(RENEWAL.as_millis() as u32);
        loop {
            let position = *self.position.lock();
            let renewal = HoldLease { claim: self.claim.clone(), wait_ms, position };
            match self.cluster.read(self.shard, renewal).await {
                Ok(Ok(_)) => {}
                Ok(Err(denial)) => return denial,
                Err(_) => sleep(RETRY).await,
            }
        }
    }

    /// Makes room for another reader at once.
    pub async fn release(self) {
        let release = ReleaseLease { claim: self.claim, position: self.position.into_inner() };
        if let Err(error) = self.cluster.read(self.shard, release).await {
            debug!(shard = %self.shard, %error, "a lease was not released, and will expire");
        }
    }
}
