//! One engine for each identity, so that a statement that crashes or blocks it ends no query of another identity (P6).
//!
//! When `sql.engines` are running, the least recently used idle one makes room. Its connections resume at a new engine.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use drover_cluster::admission::Holder;
use drover_proto::engine::Failure;
use tokio::time::Instant;

use super::process::Process;

/// A claim ends this long after `sql.time`, unless its identity uses the engine again. By then its statements have ended.
const CLAIM_GRACE: Duration = Duration::from_secs(30);

/// Keeps an engine from being replaced.
#[derive(Debug)]
pub struct Claim {
    _count: Arc<()>,
}

#[derive(Debug)]
pub(super) struct Engines {
    capacity: usize,
    claim_time: Duration,
    running: BTreeMap<Holder, Running>,
}

#[derive(Debug)]
struct Running {
    process: Process,
    claims: Arc<()>,
    claimed_at: Instant,
}

impl Engines {
    pub(super) fn new(capacity: usize, query_time: Duration) -> Self {
        Self { capacity, claim_time: query_time + CLAIM_GRACE, running: BTreeMap::new() }
    }

    /// `None`: the identity has no engine.
    pub(super) fn claim(&mut self, holder: &Holder) -> Option<(Process, Claim)> {
        self.running.retain(|_, running| !running.process.has_ended());
        self.running.get_mut(holder).map(Running::claim)
    }

    /// `None`: other identities use all engines.
    pub(super) fn claim_or_start(
        &mut self,
        holder: &Holder,
        start: impl FnOnce() -> Result<Process, Failure>,
    ) -> Result<Option<(Process, Claim)>, Failure> {
        if let Some(claimed) = self.claim(holder) {
            return Ok(Some(claimed));
        }
        if self.running.len() >= self.capacity {
            let idle = self.running.values();
            let idle =
                idle.filter(|it| !it.is_claimed() || it.claimed_at.elapsed() > self.claim_time);
            let Some(oldest) = idle.min_by_key(|it| (it.is_claimed(), it.claimed_at)) else {
                return Ok(None);
            };
            oldest.process.stop();
        }
        let new = Running { process: start()?, claims: Arc::default(), claimed_at: Instant::now() };
        Ok(Some(self.running.entry(holder.clone()).or_insert(new).claim()))
    }
}

impl Running {
    fn claim(&mut self) -> (Process, Claim) {
        self.claimed_at = Instant::now();
        (self.process.clone(), Claim { _count: Arc::clone(&self.claims) })
    }

    fn is_claimed(&self) -> bool {
        Arc::strong_count(&self.claims) > 1
    }
}
