//! The broker's records as apply sees them: those that the shell loads for a change, and the writes that it gets back.

use std::collections::BTreeMap;

use minicbor::{Decode, Encode};

use super::own_topics::OwnTopics;
use super::receipts::Receipts;
use super::relay::{RelayBatch, RelayNumber};
use super::retained::{Holdings, Retained};
use super::session::Entry;
use super::topic_record::TopicRecord;
use crate::ids::{DeviceId, LogTime, ShardId};

/// Loaded for one change, and taken by it.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct BrokerRecords {
    /// The will of the session, if the change may publish it.
    pub will: Vec<TopicRecord>,
    /// For the messages that the change retains in this shard.
    pub holdings: Holdings,
    /// The account that retains the topic of each conditional post of a relay batch.
    pub retainers: BTreeMap<String, String>,
    /// The children that do not accept their parts of the change.
    pub refusing: Vec<DeviceId>,
    /// Of the session that asks for the change.
    pub receipts: Receipts,
}

/// A change of the broker's records. Sessions are those of the changed identity.
#[derive(Debug, Clone, PartialEq)]
pub enum BrokerWrite {
    /// Replaces the retained message of a topic. A message beyond its quota only deletes the former one.
    Retain(String, Option<Retained>),
    /// Deletes the retained messages under the identity's keys that it has sent, or that are on these topics.
    DropRetained(OwnTopics),
    RelayBatch(ShardId, RelayNumber, RelayBatch),
    Entry(Entry),
    /// Replaces the receipts of a back end's session.
    Receipts(DeviceId, Receipts),
    /// No posts: there is no will.
    Will(Vec<TopicRecord>),
    /// Deletes the will and all entries.
    DropSession,
    /// Moves the timer of the session from one time to another.
    Timer(Option<LogTime>, Option<LogTime>),
}

/// Something that is due at a time. Timers are in the store, so that offline sessions cost no memory.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
#[cbor(flat)]
pub enum Timer {
    /// The will of a session, or its expiry.
    #[n(0)]
    Session(#[n(0)] DeviceId),
    /// The expiry of a topic's retained message.
    #[n(1)]
    Retained(#[n(0)] String),
    /// The expiry of a session's receipts.
    #[n(2)]
    Receipts(#[n(0)] DeviceId),
}

/// The task of the broker that has work at the leader of a shard.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Wakeup {
    Relay,
    Timers,
}
