//! Lends the store to one replica, and tells when none of the replica's tasks uses it any more.
//!
//! When a group is shut down, some of its tasks end a little later: a batch that is being applied, a callback of an fsync. None
//! of them may write after the group's records were removed.

use std::convert::Infallible;
use std::fmt;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use drover_core::ids::{GroupId, Span};
use tokio::sync::mpsc;

use super::fsync_latency::FsyncLatency;
use crate::storage::{
    Batch, Error, Export, Files, HighWaterMark, Import, OnDurable, Order, Record, ScanLimit,
    Storage, Table, Usage,
};

/// Waits for the end of all guards of one replica.
#[derive(Debug)]
pub(crate) struct Users {
    gone: mpsc::Receiver<Infallible>,
}

impl Users {
    /// Completes when the last guard is dropped.
    pub(crate) async fn wait(mut self) {
        // Nothing is ever sent: the channel closes when no sender is left.
        self.gone.recv().await;
    }
}

/// Lends the store to one replica.
pub(crate) fn lend(
    storage: Arc<dyn Storage>,
    fsync_latency: Arc<FsyncLatency>,
) -> (Arc<dyn Storage>, Users) {
    let (user, gone) = mpsc::channel(1);
    (Arc::new(StoreGuard { storage, fsync_latency, _user: user }), Users { gone })
}

struct StoreGuard {
    storage: Arc<dyn Storage>,
    fsync_latency: Arc<FsyncLatency>,
    /// Dropped with the last handle of this guard.
    _user: mpsc::Sender<Infallible>,
}

impl fmt::Debug for StoreGuard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.storage.fmt(f)
    }
}

impl Storage for StoreGuard {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Bytes>, Error> {
        self.storage.get(table, key)
    }

    fn scan(
        &self,
        table: Table,
        range: Range<Vec<u8>>,
        order: Order,
        limit: ScanLimit,
    ) -> Result<Vec<Record>, Error> {
        self.storage.scan(table, range, order, limit)
    }

    fn write(&self, batch: Batch) -> Result<(), Error> {
        self.storage.write(batch)
    }

    fn sync(&self, done: OnDurable) {
        self.fsync_latency.begin();
        let fsync_latency = Arc::clone(&self.fsync_latency);
        self.storage.sync(Box::new(move |result| {
            fsync_latency.end();
            done(result);
        }));
    }

    fn high_water_marks(&self) -> Result<Vec<(GroupId, HighWaterMark)>, Error> {
        self.storage.high_water_marks()
    }

    fn write_high_water(&self, group: GroupId, high_water: HighWaterMark) {
        self.storage.write_high_water(group, high_water);
    }

    fn write_high_water_now(&self, group: GroupId, high_water: HighWaterMark) -> Result<(), Error> {
        self.storage.write_high_water_now(group, high_water)
    }

    fn export(&self, span: Span, chunk_bytes: usize) -> Result<Export, Error> {
        self.storage.export(span, chunk_bytes)
    }

    fn import(&self, span: Span) -> Result<Box<dyn Import>, Error> {
        self.storage.import(span)
    }

    fn usage(&self) -> Result<Usage, Error> {
        self.storage.usage()
    }

    fn scrub(&self, range: Range<Vec<u8>>, done: OnDurable) {
        self.storage.scrub(range, done);
    }

    fn files(&self) -> &Files {
        self.storage.files()
    }
}
