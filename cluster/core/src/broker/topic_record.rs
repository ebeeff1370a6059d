//! Posts: the messages of a publish, each with the place where it is stored.

use minicbor::{Decode, Encode};

use super::retained::Claim;
use crate::ids::{DeviceId, LogTime};
use crate::shard::payload::Message;

/// A message for a stream.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct TopicRecord {
    /// `None`: the message is the sender's telemetry. Otherwise it is a publication in the shard of this key.
    #[n(0)]
    pub key: Option<DeviceId>,
    #[n(1)]
    pub message: Message,
    #[n(2)]
    pub retain: Option<Retain>,
}

/// Makes a post the retained message of its topic, in the shard that stores it.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Retain {
    #[n(0)]
    pub topic: String,
    #[n(1)]
    pub expires: Option<LogTime>,
    /// The payload is empty: the topic's retained message is deleted.
    #[n(2)]
    pub is_empty: bool,
    /// Makes the post conditional: its home drops it if an account other than this one or the sender's retains the topic.
    #[n(3)]
    pub replaces: Option<String>,
}

impl TopicRecord {
    /// The key under which it is stored. A back end has no telemetry, so its other posts get the name of its user.
    pub fn key_for(&self, sender: &DeviceId) -> Option<DeviceId> {
        self.key.clone().or_else(|| sender.client_names().map(|(user, _)| DeviceId::unowned(&user)))
    }

    /// What it takes of its sender's quota, if it is to be retained.
    pub fn claim(&self) -> Option<Claim> {
        let Retain { topic, is_empty, .. } = self.retain.as_ref()?;
        Some(Claim { topic: topic.clone(), bytes: (!is_empty).then(|| self.message.bytes()) })
    }
}
