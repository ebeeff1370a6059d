//! Limits the rate of new connections while the node is busy (decision 116).

use std::fmt::Debug;

use parking_lot::Mutex;
use tokio::time::Instant;

use super::rates::{Bucket, Rate};
use crate::metrics;

/// The new connections that a busy node still admits.
const WHILE_BUSY: Rate = Rate { per_second: 50.0, burst: 50.0 };

/// The load of a node, as its ports see it.
pub trait Load: Debug + Send + Sync {
    /// Whether the requests of devices wait too long. It is called for each new connection.
    fn is_busy(&self) -> bool;

    /// Notes that a connection was closed unread, so that the silence of its device raises no alarm.
    fn note_shed(&self);
}

#[derive(Debug)]
pub(super) struct Shedder {
    load: Box<dyn Load>,
    bucket: Mutex<Bucket>,
}

impl Shedder {
    pub(super) fn new(load: Box<dyn Load>) -> Self {
        Self { load, bucket: Mutex::new(Bucket::full(WHILE_BUSY, Instant::now())) }
    }

    /// Whether a new connection must be closed at once.
    pub(super) fn sheds(&self) -> bool {
        if !self.load.is_busy() || self.take_token() {
            return false;
        }
        metrics::connection_shed();
        self.load.note_shed();
        true
    }

    fn take_token(&self) -> bool {
        let mut bucket = self.bucket.lock();
        let has_token = bucket.has(1, Instant::now());
        bucket.spend(has_token.into());
        has_token
    }
}
