//! The pool of memory for the JSON that requests have parsed (decision 85).
//!
//! A request takes its lease before it parses, so it waits with its text only. It keeps the lease until its change is applied,
//! which also limits what the log entries in flight become when they are decoded.

use std::sync::OnceLock;
use std::time::Duration;

use drover_core::json::FOOTPRINT_MAX;
use tokio::time::timeout;

use super::cluster::Cluster;
use crate::admission::{Holder, Pool, PoolPermit};
use crate::error::Error;
use crate::metrics;

const NAME: &str = "parsed JSON";
/// A smaller footprint needs no lease: the buffers of its connection are as large.
const FREE_BYTES: usize = 64 * 1024;
/// A throttled connection waits equally long.
const WAIT_MAX: Duration = Duration::from_secs(30);

#[derive(Default)]
struct ParsedJson(OnceLock<Pool>);

/// The share is the same on every node, because all must accept the same documents.
fn new_pool(request_bytes: usize) -> Pool {
    let bytes = (request_bytes / 4 * 3).clamp(FOOTPRINT_MAX / 3 * 4, 4 * FOOTPRINT_MAX);
    Pool::new(NAME, bytes).with_share(FOOTPRINT_MAX)
}

impl Cluster {
    /// Waits until a holder may parse JSON with this footprint. The caller must have no other lease of this pool.
    pub async fn lease_json(
        &self,
        holder: impl FnOnce() -> Holder,
        footprint: usize,
    ) -> Result<Option<PoolPermit>, Error> {
        if footprint <= FREE_BYTES {
            return Ok(None);
        }
        let (pool, holder) = (self.shared.state::<ParsedJson>(), holder());
        let pool = pool.0.get_or_init(|| new_pool(self.request_bytes_max()));
        // Boxed, because few requests get here.
        let lease = Box::pin(timeout(WAIT_MAX, pool.take(&holder, footprint))).await;
        lease.map(Some).map_err(|_| {
            metrics::pool_refused(NAME);
            Error::Busy { what: format!("the memory for the JSON of {holder}") }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_small_node_parses_one_of_the_largest_documents_beside_small_ones() {
        let (pool, other) = (new_pool(64 << 20), Holder::User("other".into()));
        let _largest = pool.try_take(&Holder::Hub, FOOTPRINT_MAX).unwrap();
        assert_eq!(pool.used(), FOOTPRINT_MAX);
        assert!(pool.try_take(&other, FOOTPRINT_MAX).is_err());
        assert!(pool.try_take(&other, FOOTPRINT_MAX / 4).is_ok());
    }
}
