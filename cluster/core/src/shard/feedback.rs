//! Feedback: how commands ended, for their senders. A log per shard, read by consumer groups with cursors.
//!
//! A record is appended in the same step that ends its command, so there is exactly one for each command that asked for it
//! (I-16). The shell writes the records themselves.

use std::collections::BTreeMap;

use minicbor::{Decode, Encode};

use crate::ids::{CommandId, DeviceId, GenerationId, LogTime, Offset, ShardId};
use crate::shard::final_status::{FinalStatus, Remark};

/// Where a shard's feedback begins and ends, and the cursors of its consumer groups.
#[derive(Debug, Clone, PartialEq, Eq, Default, Encode, Decode)]
pub struct FeedbackLog {
    /// The first offset that retention has left.
    #[n(0)]
    pub first: Offset,
    /// The offset of the next record.
    #[n(1)]
    pub next: Offset,
    #[n(2)]
    pub cursors: BTreeMap<String, Offset>,
}

/// How one command ended.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Feedback {
    #[n(0)]
    pub device: DeviceId,
    #[n(1)]
    pub generation: GenerationId,
    #[n(2)]
    pub command: CommandId,
    #[n(3)]
    pub ending: FinalStatus,
    #[n(4)]
    pub queued: LogTime,
    /// When it ended.
    #[n(5)]
    pub at: LogTime,
    #[n(6)]
    pub deliveries: u32,
    #[n(7)]
    pub remark: Option<Remark>,
}

/// A feedback record with its position.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct StoredFeedback {
    #[n(0)]
    pub shard: ShardId,
    #[n(1)]
    pub offset: Offset,
    #[n(2)]
    pub feedback: Feedback,
}

/// Feedback of a shard from an offset on.
#[derive(Debug, Clone, PartialEq, Eq, Default, Encode, Decode)]
pub struct FeedbackPage {
    #[n(0)]
    pub records: Vec<StoredFeedback>,
    /// Where to read on.
    #[n(1)]
    pub next: Offset,
    /// The first offset that retention has left.
    #[n(2)]
    pub first: Offset,
}

impl FeedbackLog {
    /// Makes room for this many records; returns the offset of the first.
    pub(crate) fn append(&mut self, count: usize) -> Offset {
        let first = self.next;
        self.next = first.plus(count as u64);
        first
    }
}
