//! Export: reads a group's applied records as of one moment, while writes go on. The sending side of a snapshot.
//!
//! A separate thread holds RocksDB's snapshot and blocks on the channel. So a slow receiver costs no memory, and dropping the
//! export or the store ends the thread.

use std::sync::Arc;
use std::sync::mpsc as std_mpsc;
use std::thread::{self, JoinHandle};

use drover_core::ids::Span;
use futures::executor::block_on;
use parking_lot::Mutex;
use rocksdb::Snapshot;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use super::db::{Database, bounded, scan};
use crate::storage::{Chunk, Error, Export, Order, Record, ScanLimit, Table, keys};

/// Chunks that are read in advance.
const CHUNKS_AHEAD: usize = 4;
/// Most exports wait for the network, and their threads need little stack.
const STACK_BYTES: usize = 256 * 1024;

type GroupRecords = Result<Vec<Record>, Error>;

/// The threads of a store's exports. Dropping it ends them, so that none keeps the database open.
#[derive(Default)]
pub(super) struct Exports {
    closing: CancellationToken,
    threads: Mutex<Vec<JoinHandle<()>>>,
}

impl Exports {
    /// Returns as soon as the view is fixed.
    pub(super) fn start(
        &self,
        database: Arc<Database>,
        span: Span,
        chunk_bytes: usize,
    ) -> Result<Export, Error> {
        let (sender, chunks) = mpsc::channel(CHUNKS_AHEAD + 1);
        // An error has a place of its own, so the thread can end without waiting for the receiver.
        let last = sender.clone().try_reserve_owned().expect("a new channel has room");
        let (taken, view) = std_mpsc::sync_channel(1);
        let closing = self.closing.clone();
        let thread = thread::Builder::new()
            .name("drover-export".into())
            .stack_size(STACK_BYTES)
            .spawn(move || {
                if let Err(error) = run(&database, span, chunk_bytes, &taken, &sender, &closing) {
                    drop(last.send(Err(error)));
                }
            })
            .map_err(|error| Error::Io { what: format!("no thread for an export: {error}") })?;
        {
            let mut threads = self.threads.lock();
            threads.retain(|thread| !thread.is_finished());
            threads.push(thread);
        }
        let lost = |_| Error::Io { what: "the thread of an export panicked".into() };
        let group = view.recv().map_err(lost)??;
        Ok(Export { group, chunks })
    }
}

impl Drop for Exports {
    fn drop(&mut self) {
        self.closing.cancel();
        for thread in self.threads.get_mut().drain(..) {
            if thread.join().is_err() {
                tracing::error!("the thread of an export had panicked");
            }
        }
    }
}

fn run(
    database: &Database,
    span: Span,
    chunk_bytes: usize,
    taken: &std_mpsc::SyncSender<GroupRecords>,
    chunks: &mpsc::Sender<Result<Chunk, Error>>,
    closing: &CancellationToken,
) -> Result<(), Error> {
    let view = database.db().snapshot();
    let records = read(database, &view, Table::Group, keys::all(span).start, span, ScanLimit::NONE);
    let is_readable = records.is_ok();
    if taken.send(records).is_err() || !is_readable {
        return Ok(());
    }
    let limit = ScanLimit { records: usize::MAX, bytes: chunk_bytes };
    for table in Table::APPLIED {
        let mut from = keys::all(span).start;
        loop {
            let records = read(database, &view, table, from, span, limit)?;
            let Some((last, _)) = records.last() else { break };
            from = last.to_vec();
            from.push(0);
            let sending = chunks.send(Ok(Chunk { table, records }));
            match block_on(closing.run_until_cancelled(sending)) {
                Some(Ok(())) => {}
                Some(Err(_unwanted)) => return Ok(()),
                None => return Err(Error::Io { what: "the store was closed".into() }),
            }
        }
    }
    Ok(())
}

fn read(
    database: &Database,
    view: &Snapshot<'_>,
    table: Table,
    from: Vec<u8>,
    span: Span,
    limit: ScanLimit,
) -> GroupRecords {
    let mut options = bounded(from..keys::all(span).end);
    // These records are read once, and need no place in the cache.
    options.fill_cache(false);
    let records = view.raw_iterator_cf_opt(database.family(table), options);
    database.report_damage(
        table,
        scan(records, Order::Ascending, limit, |key, value| {
            database.cipher.decrypt(table, key, value)
        }),
    )
}
