//! Limits on long reads, whatever the protocol: each needs a permit at the node, and ends when its caller's credential
//! expires or the node stops.

use std::sync::Arc;
use std::time::Duration;

use drover_cluster::{Cluster, Error};
use drover_core::refusal::Class;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use super::authorization::Caller;
use super::permits::{Holder, Permit, Permits};
use super::problem::Problem;
use crate::users::sessions;

/// How long a stream may continue after its credential has expired or its policy was changed.
pub const RECHECK: Duration = Duration::from_secs(10);

/// Streams that policies can have open at a node, and users as many. Each keeps a page of messages and an entry in a queue.
const READERS_MAX: usize = 1_000;

/// The open streams of a node. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Readers {
    permits: Arc<Permits>,
    cluster: Cluster,
    /// Cancelled when the node stops; it ends all streams.
    stop: CancellationToken,
}

impl Readers {
    pub fn new(cluster: Cluster, stop: CancellationToken) -> Self {
        Self { permits: Arc::new(Permits::new(READERS_MAX)), cluster, stop }
    }

    pub fn guard(&self, caller: &Caller) -> Result<Guard, Problem> {
        let name = caller.name().to_owned();
        let holder =
            if caller.user().is_some() { Holder::User(name) } else { Holder::Policy(name) };
        let policies = self.cluster.trust().policies.len();
        let permit = self.permits.take(holder, policies).ok_or_else(|| {
            let text = format!(
                "{} has too many open streams at this node: close some, or use another node",
                caller.name()
            );
            Problem::new(Class::Exhausted, "TOO_MANY_READERS", text)
        })?;
        let caller = caller.clone();
        Ok(Guard {
            caller,
            cluster: self.cluster.clone(),
            stop: self.stop.clone(),
            _permit: permit,
        })
    }
}

/// Keeps the permit of one stream, and ends the stream when its caller is no longer authorized.
pub struct Guard {
    caller: Caller,
    cluster: Cluster,
    stop: CancellationToken,
    _permit: Permit,
}

impl Guard {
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
