//! The relay: takes publications from the shard of their sender to their home, in order and exactly once.
//!
//! The sender's entry puts numbered relay batches into an outbox. The leader sends them until the home has committed them. The home
//! remembers the highest number from each shard, and drops repeats.

use std::collections::BTreeMap;

use minicbor::{Decode, Encode};

use super::own_topics::OwnTopics;
use super::retained::Account;
use super::topic_record::TopicRecord;
use crate::ids::{DeviceId, GenerationId, LogTime, ShardId};
use crate::refusal::Refusal;
use crate::shard::action::RemoteAction;
use crate::shard::packed_patch::PackedPatch;
use crate::shard::payload::Message;

/// Publishing is refused while this much waits for one home. Wills are always accepted.
const OUTBOX_BYTES_MAX: u64 = 64 << 20;
/// What a post counts besides its message.
const POST_BYTES: u64 = 64;
const NUMBERS_PER_MS: u64 = 1 << 16;

/// Orders the relay batches from one shard to another.
///
/// Numbers grow with the log's time. After a restore, a home may have seen numbers that the sender's older copy has not issued.
/// New numbers are higher than those, so the home does not take them for repeats.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
#[cbor(transparent)]
pub struct RelayNumber(#[n(0)] u64);

impl RelayNumber {
    pub const fn new(number: u64) -> Self {
        Self(number)
    }

    pub const fn get(self) -> u64 {
        self.0
    }
}

/// Consecutive publications of one sender for one key, the telemetry that they give to its device, or an action of a rule.
#[derive(Debug, Clone, PartialEq, Encode, Decode)]
pub struct RelayBatch {
    #[n(0)]
    pub key: DeviceId,
    #[n(1)]
    pub account: Account,
    /// Their own keys are left out.
    #[n(2)]
    pub posts: Vec<TopicRecord>,
    /// A relay batch with an action has no posts.
    #[n(3)]
    pub action: Option<Box<RemoteAction>>,
    /// A relay batch with this part has no posts.
    #[n(4)]
    pub named: Option<Box<NamedPart>>,
}

/// The telemetry and the patches of a device, from messages of a back end whose topics name it (decision 111).
#[derive(Debug, Clone, PartialEq, Encode, Decode)]
pub struct NamedPart {
    #[n(0)]
    pub device: DeviceId,
    /// A later device with the same id does not get it.
    #[n(1)]
    pub generation: GenerationId,
    #[n(2)]
    pub messages: Vec<Message>,
    #[n(3)]
    pub reported: Vec<PackedPatch>,
    /// The topics of the type that has named it. `None`: the device remembers them already.
    #[n(4)]
    pub topics: Option<OwnTopics>,
}

impl NamedPart {
    pub fn bytes(&self) -> u64 {
        let messages: u64 = self.messages.iter().map(|it| it.bytes() + POST_BYTES).sum();
        let topics = self.topics.as_ref().map_or(0, OwnTopics::bytes);
        messages + topics + self.reported.iter().map(PackedPatch::bytes).sum::<u64>()
    }
}

impl RelayBatch {
    /// What it counts in an outbox.
    pub fn bytes(&self) -> u64 {
        let posts: u64 = self.posts.iter().map(|post| post.message.bytes() + POST_BYTES).sum();
        let named = self.named.as_deref().map_or(0, NamedPart::bytes);
        posts + named + self.action.as_deref().map_or(0, RemoteAction::bytes)
    }
}

/// The counters of the relay batches for one home.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Encode, Decode)]
pub struct Outbox {
    #[n(0)]
    pub last: RelayNumber,
    /// The relay batches up to this one have arrived, and are deleted.
    #[n(1)]
    pub trimmed: RelayNumber,
    #[n(2)]
    pub bytes: u64,
}

/// A shard's part in the relay.
#[derive(Debug, Clone, PartialEq, Eq, Default, Encode, Decode)]
pub struct Relays {
    #[n(0)]
    pub outboxes: BTreeMap<ShardId, Outbox>,
    /// The last relay batch from each shard.
    #[n(1)]
    pub received: BTreeMap<ShardId, RelayNumber>,
}

impl Relays {
    pub(crate) fn check_room(&self, home: ShardId) -> Result<(), Refusal> {
        let is_full = self.outboxes.get(&home).is_some_and(|it| it.bytes >= OUTBOX_BYTES_MAX);
        if is_full { Err(Refusal::OutboxFull { home }) } else { Ok(()) }
    }

    /// Counts a new relay batch, and returns its number.
    pub(crate) fn issue(
        &mut self,
        home: ShardId,
        relay_batch: &RelayBatch,
        at: LogTime,
    ) -> RelayNumber {
        let outbox = self.outboxes.entry(home).or_default();
        // The upper half is left for counting, however wrong the time is.
        let by_time = at.get().saturating_mul(NUMBERS_PER_MS).min(u64::MAX / 2);
        outbox.last = RelayNumber(by_time.max(outbox.last.0 + 1));
        outbox.bytes += relay_batch.bytes();
        outbox.last
    }

    /// Subtracts relay batches that the shell has deleted.
    pub fn release(&mut self, home: ShardId, bytes: u64) {
        let outbox = self.outboxes.entry(home).or_default();
        outbox.bytes = outbox.bytes.saturating_sub(bytes);
    }

    pub fn has_received(&self, from: ShardId, number: RelayNumber) -> bool {
        self.received.get(&from).is_some_and(|last| *last >= number)
    }
}
