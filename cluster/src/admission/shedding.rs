//! Limits the rate of new connections while the node is busy (decision 116).

use std::fmt::Debug;

use tokio::time::Instant;

use super::rates::{Bucket, Rate};
use crate::metrics;

/// The new connections that a listener of a busy node still admits.
const WHILE_BUSY: Rate = Rate { per_second: 50.0, burst: 50.0 };

/// The load of a node, as its ports see it.
pub trait Load: Debug + Send + Sync {
    /// Whether the requests of devices wait too long. It is called for each new connection.
    fn is_busy(&self) -> bool;

    /// Notes that a connection was closed unread, so that the silence of its device raises no alarm.
    fn note_shed(&self);
}

/// Each listener has its own, so that a crowd at the MQTT port does not keep operators out of the console.
pub(super) struct Shedder<'a> {
    load: &'a dyn Load,
    bucket: Bucket,
}

impl<'a> Shedder<'a> {
    pub(super) fn new(load: &'a dyn Load) -> Self {
        Self { load, bucket: Bucket::full(WHILE_BUSY, Instant::now()) }
    }

    /// Whether a new connection must be closed at once.
    pub(super) fn sheds(&mut self) -> bool {
        if !self.load.is_busy() {
            return false;
        }
        if self.bucket.has(1, Instant::now()) {
            self.bucket.spend(1);
            return false;
        }
        metrics::connection_shed();
        self.load.note_shed();
        true
    }
}
