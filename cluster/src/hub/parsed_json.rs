//! The pool of memory for the JSON that requests have parsed (decision 85).
//!
//! A request takes its lease before it parses, so it waits with its text only. It keeps the lease until its change is applied,
//! which also limits what the log entries in flight become when they are decoded.

use std::time::Duration;

use drover_core::json::FOOTPRINT_MAX;
use tokio::time::timeout;

use super::cluster::Cluster;
use crate::admission::{Holder, Lease, Pool};
use crate::error::Error;
use crate::metrics;

const NAME: &str = "parsed JSON";
/// A smaller footprint needs no lease: the buffers of its connection are as large.
const FREE_BYTES: usize = 64 * 1024;
/// A throttled connection waits equally long.
const WAIT_MAX: Duration = Duration::from_secs(30);

struct ParsedJson(Pool);

impl Default for ParsedJson {
    fn default() -> Self {
        Self(Pool::new(NAME, 4 * FOOTPRINT_MAX).with_share(FOOTPRINT_MAX))
    }
}

impl Cluster {
    /// Waits until a holder may parse JSON with this footprint. The caller must have no other lease of this pool.
    pub async fn lease_json(
        &self,
        holder: impl FnOnce() -> Holder,
        footprint: usize,
    ) -> Result<Option<Lease>, Error> {
        if footprint <= FREE_BYTES {
            return Ok(None);
        }
        let (pool, holder) = (self.shared.state::<ParsedJson>(), holder());
        // Boxed, because few requests get here.
        let lease = Box::pin(timeout(WAIT_MAX, pool.0.take(&holder, footprint))).await;
        lease.map(Some).map_err(|_| {
            metrics::pool_refused(NAME);
            Error::Busy { what: format!("the memory for the JSON of {holder}") }
        })
    }
}
