//! Snapshots as streams of chunks, never as one blob.
//!
//! The sender streams an [`Outgoing`], a consistent view that the store reads while writes go on. The receiver collects a
//! complete [`Incoming`] before Raft gets it: a broken connection costs a retry and does not stop the group.

use std::fmt;

use drover_core::ids::Span;
use drover_core::mutants::{Mutation, is_planted};
use futures::stream::{self, Stream};
use tokio::sync::mpsc;

use crate::storage::{Chunk, Error, Import, Storage, Table};

/// Approximate size of a chunk: small enough to be sent between heartbeats.
pub const CHUNK_BYTES: usize = 256 * 1024;

/// The sending or the receiving side of a snapshot.
pub enum SnapshotData {
    Outgoing(Outgoing),
    Incoming(Incoming),
}

impl SnapshotData {
    /// Snapshots from peers are complete already. Only one that openraft takes from this replica itself is still to be read.
    pub(crate) async fn receive(
        self,
        storage: &dyn Storage,
        span: Span,
    ) -> Result<Incoming, Error> {
        let mut outgoing = match self {
            Self::Incoming(incoming) => return Ok(incoming),
            Self::Outgoing(outgoing) => outgoing,
        };
        let mut incoming = Incoming::begin(storage, span)?;
        while let Some(chunk) = outgoing.chunks.recv().await {
            incoming.add(chunk?)?;
        }
        Ok(incoming)
    }
}

impl fmt::Debug for SnapshotData {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Outgoing(_) => "SnapshotData::Outgoing",
            Self::Incoming(_) => "SnapshotData::Incoming",
        })
    }
}

/// A snapshot to be sent: chunks until the channel ends. After an error, nothing that was sent may be used.
#[derive(Debug)]
pub struct Outgoing {
    pub chunks: mpsc::Receiver<Result<Chunk, Error>>,
}

impl Outgoing {
    pub(crate) fn into_stream(
        mut self,
    ) -> impl Stream<Item = Result<Chunk, Error>> + Send + Unpin + 'static {
        stream::poll_fn(move |context| self.chunks.poll_recv(context))
    }
}

/// A snapshot that is being received. It is invisible until Raft installs it.
pub struct Incoming {
    span: Span,
    import: Box<dyn Import>,
    checksum: Checksum,
}

impl Incoming {
    pub fn begin(storage: &dyn Storage, span: Span) -> Result<Self, Error> {
        Ok(Self { span, import: storage.import(span)?, checksum: Checksum::default() })
    }

    pub(crate) fn span(&self) -> Span {
        self.span
    }

    pub fn add(&mut self, chunk: Chunk) -> Result<(), Error> {
        self.checksum.add(&chunk);
        if chunk.table == Table::Mailbox && is_planted(Mutation::SnapshotWithoutMailbox) {
            return Ok(());
        }
        self.import.add(chunk)
    }

    /// Must match the sender's before Raft gets the snapshot.
    pub fn checksum(&self) -> Checksum {
        self.checksum
    }

    /// Makes the records visible and durable, in place of those of `replaced`.
    pub(crate) fn install(self, replaced: Span) -> Result<(), Error> {
        if replaced.group() != self.span.group() || replaced.width() < self.span.width() {
            let what = format!("a snapshot of {} was received for {replaced}", self.span);
            return Err(Error::Corrupt { what });
        }
        self.import.finish(replaced)
    }
}

/// Sender and receiver compare this at the end: the number of records, and a CRC-32 over all of them in order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Checksum {
    pub records: u64,
    pub crc32: u32,
}

impl Checksum {
    pub fn add(&mut self, chunk: &Chunk) {
        let mut hasher = crc32fast::Hasher::new_with_initial(self.crc32);
        hasher.update(&[chunk.table.number()]);
        for (key, value) in &chunk.records {
            hasher.update(&(key.len() as u64).to_be_bytes());
            hasher.update(key);
            hasher.update(&(value.len() as u64).to_be_bytes());
            hasher.update(value);
        }
        self.records += chunk.records.len() as u64;
        self.crc32 = hasher.finalize();
    }
}
