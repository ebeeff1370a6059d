//! The pools and the rate that all protocols of back ends share at a node (P6).
//!
//! The pools are smaller than the queues of the cluster, so all back ends together leave room for devices.

use std::time::Duration;

use bytes::Bytes;

use super::holder::Holder;
use super::pool::{Exhausted, Pool, PoolPermit, holding};
use super::rates::{Rate, Rates};

/// Each further block of this size in a request counts as another request.
pub const METERED_BYTES: usize = 16 * 1024;
/// The number of calls limits smaller responses, so the answer to a usual change is never dropped.
const SMALL_RESPONSE_BYTES: usize = 32 * 1024;

/// The limits of policies, users and MQTT users.
#[derive(Debug)]
pub struct BackEnds {
    rates: Option<Rates>,
    /// Calls over REST and gRPC, until they are answered.
    pub calls: Pool,
    /// The bytes of their requests.
    pub bodies: Pool,
    /// The bytes of their responses, until they are sent.
    responses: Pool,
    /// Changes and short reads of shards. One call can cause hundreds.
    pub(crate) requests: Pool,
    /// Reads that take a thread for long.
    pub(crate) scans: Pool,
    /// Pages of lists and queries, while they are gathered from the shards.
    pub(crate) pages: Pool,
    pub(crate) methods: Pool,
    /// Requests of firmware uploads. Each holds a few parts in memory.
    pub(crate) uploads: Pool,
}

/// A back end is above its rate.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "{holder} sends too many requests: slow down, or raise limits.back_end_requests_per_second"
)]
pub struct Throttled {
    holder: Holder,
    pub retry_after: Duration,
}

/// A response was dropped, although its request has run.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "the response was dropped, because {0} has too many unread ones: read them, or make fewer calls at once"
)]
pub struct Unread(Holder);

impl BackEnds {
    /// `node_bytes` is the limit for all requests of the node.
    pub(crate) fn new(rate: Option<Rate>, node_bytes: usize) -> Self {
        Self {
            rates: rate.map(|rate| Rates::new("request rate", rate)),
            calls: Pool::new("API calls", 8_192),
            bodies: Pool::new("API request bytes", node_bytes.div_ceil(2)),
            responses: Pool::new("API response bytes", node_bytes.saturating_mul(2)),
            requests: Pool::new("shard requests", 2_048),
            scans: Pool::new("shard scans", 96).with_share(32),
            pages: Pool::new("fleet pages", 48).with_share(16),
            methods: Pool::new("pending methods", 2_048),
            uploads: Pool::new("firmware uploads", 64),
        }
    }

    /// Counts bytes of a response until they are sent. They are in memory already, so waiting for room would not help.
    pub fn hold_response(&self, holder: &Holder, bytes: Bytes) -> Result<Bytes, Unread> {
        if bytes.len() <= SMALL_RESPONSE_BYTES {
            return Ok(bytes);
        }
        let lease = self.responses.try_take(holder, bytes.len());
        Ok(holding(bytes, lease.map_err(|_| Unread(holder.clone()))?))
    }

    /// Counts a response that is still being gathered.
    pub fn reserve_response(&self, holder: &Holder, bytes: usize) -> Result<PoolPermit, Exhausted> {
        self.responses.try_take(holder, bytes)
    }

    /// Counts one request. Above the rate it waits, unless that would take longer than `patience`.
    pub async fn throttle(&self, holder: &Holder, patience: Duration) -> Result<(), Throttled> {
        let Some(rates) = &self.rates else { return Ok(()) };
        let spent = rates.spend(holder, 1, patience).await;
        spent.map_err(|retry_after| Throttled { holder: holder.clone(), retry_after })
    }

    /// Counts the requests of a stream, a link or a bulk call, and waits until the rate allows them.
    pub async fn pace(&self, holder: &Holder, count: usize) {
        if let Some(rates) = &self.rates
            && count > 0
            && *holder != Holder::Hub
        {
            rates.spend(holder, count as u64, Duration::MAX).await.ok();
        }
    }
}
