//! Messages of segments that were read for one page, kept for the next one.
//!
//! A segment is sorted by device, so a page in the order of offsets needs the whole file. A reader of the whole stream reads
//! each file once.

use std::collections::VecDeque;
use std::sync::Arc;

use drover_core::message::StoredMessage;
use drover_proto::record;
use parking_lot::Mutex;

use super::super::Error;
use super::Footers;

/// The memory of all segments that are kept, in bytes.
const BYTES_MAX: usize = 64 * 1024 * 1024;

/// A file, and what retention has removed from it.
pub(super) type CacheKey = (u64, Vec<record::Removal>);

type Messages = Arc<Vec<StoredMessage>>;

/// The segments that were read last.
pub(in crate::storage) struct ReadAhead {
    segments: Mutex<VecDeque<(CacheKey, Messages)>>,
    bytes_max: usize,
    pub(super) footers: Footers,
}

impl ReadAhead {
    pub(in crate::storage) fn new(block_cache_bytes: usize) -> Self {
        let bytes_max = block_cache_bytes.clamp(BYTES_MAX / 4, BYTES_MAX);
        Self { segments: Mutex::default(), bytes_max, footers: Footers::new(block_cache_bytes / 2) }
    }

    pub(super) fn get(
        &self,
        key: CacheKey,
        read: impl FnOnce() -> Result<Vec<StoredMessage>, Error>,
    ) -> Result<Messages, Error> {
        if let Some((_, messages)) = self.segments.lock().iter().find(|(known, _)| *known == key) {
            return Ok(Arc::clone(messages));
        }
        // Two readers may read the same segment at once. Neither waits for the other.
        let messages = Arc::new(read()?);
        let mut segments = self.segments.lock();
        segments.push_back((key, Arc::clone(&messages)));
        let mut bytes: usize = segments.iter().map(|(_, messages)| size(messages)).sum();
        // A segment from a larger node stays too. Otherwise each page would decode it again.
        while bytes > self.bytes_max && segments.len() > 1 {
            let Some((_, oldest)) = segments.pop_front() else { break };
            bytes -= size(&oldest);
        }
        Ok(messages)
    }

    pub(super) fn forget(&self, key: CacheKey) {
        self.segments.lock().retain(|(known, _)| *known != key);
    }
}

fn size(messages: &[StoredMessage]) -> usize {
    let bytes: usize = messages.iter().map(|message| message.message.0.len()).sum();
    bytes + size_of_val(messages)
}
