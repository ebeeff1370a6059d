//! The newest chunks of a stream, handed from the state machine to readers that keep up with it.
//!
//! The tail is only a shortcut. A reader that misses a chunk reads it from the store. Without readers, nothing is kept.

use std::sync::Arc;

use drover_core::ids::Offset;
use drover_proto::record::Chunk;
use tokio::sync::broadcast::{self, error::TryRecvError};

/// Together these limit the memory that a stalled reader holds.
const CHUNKS_MAX: usize = 64;
const ENTRY_BYTES_MAX: usize = 128 * 1024;

/// The side of the state machine.
#[derive(Debug)]
pub(crate) struct Publisher {
    readers: Readers,
    unstored: Vec<Arc<Chunk>>,
}

/// Where readers subscribe.
#[derive(Debug, Clone)]
pub(crate) struct Readers(broadcast::Sender<Arc<Chunk>>);

/// The side of one reader.
#[derive(Debug)]
pub(crate) struct StreamTail {
    chunks: broadcast::Receiver<Arc<Chunk>>,
    oldest: Option<Arc<Chunk>>,
}

impl Publisher {
    pub(crate) fn new() -> (Self, Readers) {
        let readers = Readers(broadcast::Sender::new(CHUNKS_MAX));
        (Self { readers: readers.clone(), unstored: Vec::new() }, readers)
    }

    /// `entry_bytes`: the size of the log entry, which the messages of the chunk keep in memory.
    pub(crate) fn add(&mut self, chunk: Arc<Chunk>, entry_bytes: usize) {
        if entry_bytes <= ENTRY_BYTES_MAX && self.readers.exist() {
            self.unstored.push(chunk);
        }
    }

    /// Call it after the chunks are stored, so that a reader also finds the records of their devices.
    pub(crate) fn publish(&mut self) {
        for chunk in self.unstored.drain(..) {
            // The last reader may have left.
            drop(self.readers.0.send(chunk));
        }
    }
}

impl Readers {
    pub(crate) fn exist(&self) -> bool {
        self.0.receiver_count() > 0
    }

    pub(crate) fn subscribe(&self) -> StreamTail {
        StreamTail { chunks: self.0.subscribe(), oldest: None }
    }
}

impl StreamTail {
    /// The chunk that begins at this offset, if it is here. Earlier ones are dropped.
    pub(crate) fn at(&mut self, offset: Offset) -> Option<Arc<Chunk>> {
        self.oldest.take_if(|chunk| chunk.first_offset < offset.get());
        while self.oldest.is_none() {
            match self.chunks.try_recv() {
                Ok(chunk) if chunk.first_offset >= offset.get() => self.oldest = Some(chunk),
                Ok(_) | Err(TryRecvError::Lagged(_)) => {}
                Err(TryRecvError::Empty | TryRecvError::Closed) => break,
            }
        }
        self.oldest.clone().filter(|chunk| chunk.first_offset == offset.get())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn chunk(first_offset: u64) -> Arc<Chunk> {
        Arc::new(Chunk { first_offset, ..Chunk::default() })
    }

    fn found(tail: &mut StreamTail, offset: u64) -> Option<u64> {
        tail.at(Offset::new(offset)).map(|chunk| chunk.first_offset)
    }

    #[test]
    fn a_reader_gets_stored_chunks_and_never_one_behind_a_gap() {
        let (mut publisher, readers) = Publisher::new();
        publisher.add(chunk(0), 1);
        let mut tail = readers.subscribe();
        publisher.add(chunk(10), 1);
        publisher.add(chunk(20), ENTRY_BYTES_MAX + 1);
        publisher.add(chunk(30), 1);
        assert_eq!(found(&mut tail, 10), None, "it is not stored yet");
        publisher.publish();
        let found = [0, 10, 10, 15, 20, 30].map(|offset| found(&mut tail, offset));
        assert_eq!(found, [None, Some(10), Some(10), None, None, Some(30)]);
    }

    #[test]
    fn a_reader_that_fell_behind_finds_the_tail_again() {
        let (mut publisher, readers) = Publisher::new();
        let mut tail = readers.subscribe();
        (0..1_000).for_each(|offset| publisher.add(chunk(offset), 1));
        publisher.publish();
        assert_eq!([0, 990].map(|offset| found(&mut tail, offset)), [None, Some(990)]);
    }
}
