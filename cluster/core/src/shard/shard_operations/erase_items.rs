//! Erasure of single items: those of a gateway that have data of an erased child.

use std::collections::BTreeMap;

use minicbor::{Decode, Encode};

use super::{ShardFacts, ShardOperation, ShardWrite, Transaction};
use crate::broker::{Account, RelayBatch, TopicRecord};
use crate::ids::{DeviceId, Offset, TruncationCount};
use crate::message::Source;
use crate::refusal::Refusal;
use crate::shard::payload::Message;
use crate::stream::Stream;

/// One step that removes the data of a child from the messages of its gateway.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct EraseItems {
    #[n(0)]
    pub truncations: TruncationCount,
    /// The gateway, or the key of common topics.
    #[n(1)]
    pub key: DeviceId,
    #[n(2)]
    pub source: Source,
    /// Items of that key and source, with their sizes. Without any, the step erases the items of the key that retention has only hidden.
    #[n(3)]
    pub items: BTreeMap<Offset, u64>,
    /// The data of others that only these items have. It is appended as publications.
    #[n(4)]
    pub rests: Vec<Message>,
    /// Replaces or deletes the retained message of each topic, if that is still the one from the offset.
    #[n(5)]
    pub retained: Vec<(String, Offset, Option<Message>)>,
    /// The first step names the child, for the audit log.
    #[n(6)]
    pub child: Option<DeviceId>,
}

impl EraseItems {
    /// A step that removes nothing yet.
    pub fn new(truncations: TruncationCount, key: &DeviceId, source: Source) -> Self {
        let (items, rests, retained) = (BTreeMap::new(), Vec::new(), Vec::new());
        Self { truncations, key: key.clone(), source, items, rests, retained, child: None }
    }

    pub fn bytes(&self) -> u64 {
        self.items.values().copied().fold(0, u64::saturating_add)
    }
}

impl ShardOperation for Box<EraseItems> {
    type Answer = ();

    fn facts(&self) -> ShardFacts<'_> {
        ShardFacts { reads_chunks: true, ..ShardFacts::FREES_ROOM }
    }

    fn apply<'a>(
        &'a self,
        stream: &mut Stream,
        transaction: &mut Transaction<'a>,
    ) -> Result<(), Refusal> {
        count_erasure(stream, self.truncations, self.bytes())?;
        transaction.writes.push(ShardWrite::EraseItems(self));
        if !self.rests.is_empty() {
            let post = |message| TopicRecord { key: None, message, retain: None };
            let posts = self.rests.iter().cloned().map(post).collect();
            let (key, account) = (self.key.clone(), Account::of(&self.key, true));
            let relay_batch = RelayBatch { key, account, posts, action: None, named: None };
            transaction.follow(&self.key, relay_batch);
        }
        Ok(())
    }
}

/// Refuses a step that was planned before another cut.
pub(super) fn count_erasure(
    stream: &mut Stream,
    truncations: TruncationCount,
    bytes: u64,
) -> Result<(), Refusal> {
    if truncations != stream.truncations {
        return Err(Refusal::HistoryChanged);
    }
    stream.truncations = truncations.next();
    stream.erased = Some(stream.truncations);
    stream.bytes = stream.bytes.saturating_sub(bytes);
    Ok(())
}
