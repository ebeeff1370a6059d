//! Tells the operator which pool refuses requests, and whose.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;
use tracing::info;

use super::holder::Holder;
use crate::metrics;

const LOG_INTERVAL: Duration = Duration::from_mins(1);

#[derive(Debug)]
pub(super) struct Refusals {
    pool: &'static str,
    logged: Mutex<Option<Instant>>,
}

impl Refusals {
    pub(super) fn new(pool: &'static str) -> Self {
        Self { pool, logged: Mutex::default() }
    }

    pub(super) fn note(&self, holder: &Holder) {
        metrics::pool_refused(self.pool);
        let mut logged = self.logged.lock();
        if logged.is_none_or(|at| at.elapsed() >= LOG_INTERVAL) {
            *logged = Some(Instant::now());
            info!(pool = self.pool, %holder, "a request exceeds its share of a pool");
        }
    }
}
