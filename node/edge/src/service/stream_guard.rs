//! Limits on long reads, whatever the protocol: each needs a permit at the node, and ends when its caller's credential
//! expires or the node stops.

use std::time::Duration;

use drover_cluster::admission::{Pool, PoolPermit};
use drover_cluster::{Cluster, Error};
use drover_core::refusal::Class;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use super::authorization::Caller;
use super::problem::Problem;
use crate::users::sessions;

/// How long a stream may continue after its credential has expired or its policy was changed.
pub const RECHECK: Duration = Duration::from_secs(10);

/// Streams that can be open at a node, and those of one caller. Each keeps a page of messages and an entry in a queue.
const READERS_MAX: usize = 2_000;
const READERS_PER_CALLER: usize = 600;
/// A page and the largest message together fit into the 4 MB that gRPC clients accept by default.
const PAGE_BYTES_MAX: usize = 1 << 20;
/// With more streams than this, a caller gets smaller pages.
const FULL_PAGES_MAX: usize = 16;

/// The open streams of a node. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Readers {
    permits: Pool,
    cluster: Cluster,
    /// Cancelled when the node stops; it ends all streams.
    stop: CancellationToken,
}

impl Readers {
    pub fn new(cluster: Cluster, stop: CancellationToken) -> Self {
        let permits = Pool::new("open streams", READERS_MAX).with_share(READERS_PER_CALLER);
        Self { permits, cluster, stop }
    }

    pub fn guard(&self, caller: &Caller) -> Result<Guard, Problem> {
        let permit = self.permits.try_take(&caller.holder(), 1).map_err(|_| {
            let text = format!(
                "{} has too many open streams at this node: close some, or use another node",
                caller.name()
            );
            Problem::new(Class::Exhausted, "TOO_MANY_READERS", text)
        })?;
        let caller = caller.clone();
        Ok(Guard { caller, cluster: self.cluster.clone(), stop: self.stop.clone(), permit })
    }
}

/// Keeps the permit of one stream, and ends the stream when its caller is no longer authorized.
pub struct Guard {
    caller: Caller,
    cluster: Cluster,
    stop: CancellationToken,
    permit: PoolPermit,
}

impl Guard {
    /// The size of the stream's next page of messages, which stays in memory until the client reads it.
    pub fn page_bytes(&self) -> u32 {
        let streams = self.permit.used_by_holder().max(FULL_PAGES_MAX);
        (PAGE_BYTES_MAX * FULL_PAGES_MAX / streams) as u32
    }

    pub async fn unless_stopped<T, E: From<Problem>>(
        &self,
        next: impl Future<Output = Result<T, E>>,
    ) -> Result<T, E> {
        tokio::select! {
            () = self.stop.cancelled() => Err(Problem::from(Error::Stopping).into()),
            next = next => next,
        }
    }

    /// Waits for `next` for up to [`RECHECK`]; `None` if nothing came. Fails if the caller is no longer authorized.
    pub async fn next<T>(&self, next: impl Future<Output = T>) -> Result<Option<T>, Problem> {
        let next = timeout(RECHECK, next).await.ok();
        self.check()?;
        Ok(next)
    }

    /// Waits for `next` however long it takes. Fails within [`RECHECK`] if the caller is no longer authorized.
    pub async fn wait<T>(&self, next: impl Future<Output = T>) -> Result<T, Problem> {
        let mut next = std::pin::pin!(next);
        loop {
            if let Some(next) = self.next(&mut next).await? {
                return Ok(next);
            }
        }
    }

    pub fn check(&self) -> Result<(), Problem> {
        if self.caller.is_current(&self.cluster) {
            return Ok(());
        }
        let text = if self.caller.user().is_some() {
            sessions::ENDED
        } else {
            "the token has expired or its policy was changed: get a new token, and continue where the stream has ended"
        };
        Err(Problem::new(Class::Unauthenticated, "EXPIRED", text))
    }
}
