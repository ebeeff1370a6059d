//! What subscribers ask of a shard: a selection of its stream, and their part of a shared subscription.

use drover_core::broker::topic::matches;
use drover_core::encoding::Input;
use drover_core::ids::{DeviceId, Offset, SessionEpoch};
use drover_core::message::{Sources, StoredMessage};
use minicbor::{Decode, Encode};

use super::message::Content;
use super::publication;

/// The items that may concern a subscriber. Its node decides which of them it gets.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Selection {
    /// Devices, and keys of topics. Empty: all.
    #[n(0)]
    pub keys: Vec<DeviceId>,
    #[n(1)]
    pub sources: Sources,
    /// Only messages whose topic matches this filter.
    #[n(2)]
    pub filter: Option<String>,
}

impl Selection {
    pub(crate) fn has(&self, stored: &StoredMessage) -> bool {
        let has_topic = |filter: &String| {
            let content = Content::decode(stored.message.clone());
            content.is_ok_and(|it| publication::topic(&it).is_some_and(|it| matches(filter, it)))
        };
        self.has_origin(stored) && self.filter.as_ref().is_none_or(has_topic)
    }

    /// Whether it has the source and the key of an item.
    pub(crate) fn has_origin(&self, stored: &StoredMessage) -> bool {
        self.sources.has(stored.source)
            && (self.keys.is_empty() || self.keys.contains(&stored.device))
    }
}

/// A member of a shared subscription reports to the dispatcher of a shard, and asks for messages. It can be repeated.
#[derive(Debug, Clone, Encode, Decode)]
pub struct MemberPoll {
    /// Identifies the group: the user, the name and the filter.
    #[n(0)]
    pub group: String,
    #[n(1)]
    pub selection: Selection,
    /// The identity of the member's session.
    #[n(2)]
    pub member: DeviceId,
    #[n(3)]
    pub epoch: SessionEpoch,
    /// The group's cursor, as the member last learned it. `None`: the subscription is new.
    #[n(4)]
    pub cursor: Option<Offset>,
    /// How long the cursor is kept for this member after it has left.
    #[n(5)]
    pub keep_s: u32,
    /// How many open deliveries the member takes.
    #[n(6)]
    pub room: u32,
    /// Acknowledged since the last answer.
    #[n(7)]
    pub done: Vec<Offset>,
    /// Received, and still open.
    #[n(8)]
    pub holds: Vec<Offset>,
    #[n(9)]
    pub is_leaving: bool,
    /// How long to wait for a first message.
    #[n(10)]
    pub wait_ms: u32,
}

/// The answer to a [`MemberPoll`].
#[derive(Debug, Clone, Encode, Decode)]
#[cbor(context_bound = "Input")]
pub struct Dispatched {
    #[n(0)]
    pub messages: Vec<StoredMessage>,
    /// The group's lowest open offset.
    #[n(1)]
    pub cursor: Offset,
}
