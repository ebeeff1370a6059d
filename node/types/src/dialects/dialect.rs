//! What a dialect is told, and what it answers. It reads no clock and makes no request: the agent does both.
//!
//! A child is always named as its gateway knows it. `None` in its place means the connected device itself.

use bytes::Bytes;
use drover_core::change::Refusal;
use drover_core::device::Channel;
use drover_core::document::Object;
use drover_core::ids::{LogTime, Version};
use drover_core::mailbox::Handover;
use drover_core::twin::Twin;

use super::values::{Json, Members};
use crate::formats::Encoded;
use crate::up::Reply;

pub(crate) trait Dialect: Send + Sync {
    /// Reads a message. `None`: the rows of the type apply. An error is stored with the message.
    fn hear(&mut self, topic: &str, payload: &Bytes, now: LogTime)
    -> Result<Option<Heard>, String>;

    /// The topics on which the deliveries of a channel go out. They wait in the hub until the device subscribes to one.
    fn topics(&self, _child: Option<&str>, _channel: Channel) -> Vec<String> {
        Vec::new()
    }

    /// Encodes a command or a method call. An error rejects it.
    fn command(&self, _order: &Order<'_>) -> Result<Outgoing, String> {
        Err("the type has no row for this command".to_owned())
    }

    /// The terms on which the device gets this command.
    fn handover(&self, _command: &Outgoing) -> Handover {
        Handover::Repeatable
    }

    /// Whether the device never answers this command, even if its row expects a reply.
    fn is_silent(&self, _command: &Outgoing) -> bool {
        false
    }

    /// The error in a reply that looks like a success.
    fn failure(&self, _reply: &Reply) -> Option<String> {
        None
    }

    /// Whether the reply for a child could be a result as well as an error. Its command is then unconfirmed.
    fn is_ambiguous(&self, _reply: &Reply) -> bool {
        false
    }

    /// What the reply to a command without an id must be about. `None`: any reply counts.
    fn subject(&self, _command: &Outgoing) -> Option<String> {
        None
    }

    /// Whether a reply on this topic is about a [`Dialect::subject`].
    fn is_about(&self, _subject: &str, _topic: &str, _reply: &Reply) -> bool {
        true
    }

    /// Encodes a change of desired properties.
    fn desired(&mut self, _change: &Change<'_>) -> Vec<Outgoing> {
        Vec::new()
    }

    /// Whether a new connection gets the desired properties that differ from the reported ones. Otherwise it asks for them.
    fn catches_up(&self) -> bool {
        false
    }

    /// When [`Self::absent`] is due. It never moves to an earlier time.
    fn deadline(&self) -> Option<LogTime> {
        None
    }

    /// Takes the children that the gateway had to name again by the deadline. They are offline.
    fn absent(&mut self) -> Vec<String> {
        Vec::new()
    }

    /// Answers a message that has asked for a twin.
    fn answer(&mut self, _topic: &str, _payload: &[u8], _twin: &Twin, _now: LogTime) -> Response {
        Response::Send(Vec::new())
    }

    /// Answers the same message once its [`Response::Write`] is done or refused.
    fn confirm(
        &mut self,
        _topic: &str,
        _payload: &[u8],
        _written: Result<&Twin, &Refusal>,
        _now: LogTime,
    ) -> Vec<Outgoing> {
        Vec::new()
    }

    /// The topic of a retained message that a new connection must hear first.
    fn retained_topic(&self) -> Option<String> {
        None
    }

    /// After that message, learns each retained message below the device's id. Returns the child that it declares offline.
    fn recall_retained(&mut self, _topic: &str, _payload: &[u8]) -> Option<&str> {
        None
    }

    /// Whether all children connect with their gateway, before their first messages.
    fn wakes_children(&self) -> bool {
        false
    }

    /// Learns stored reported properties of a connected child.
    fn recall(&mut self, _child: &str, _reported: &Object) {}
}

/// The meaning of one message.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct Heard {
    pub(crate) parts: Vec<Part>,
    /// Sent once the message is committed.
    pub(crate) answers: Vec<Outgoing>,
}

/// What a message says about one device.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct Part {
    pub(crate) child: Option<String>,
    /// Selects the type of a new child.
    pub(crate) profile: Option<String>,
    pub(crate) readings: Option<Json>,
    pub(crate) radio: Option<Radio>,
    pub(crate) reported: Option<Members>,
    /// The gateway declares the child offline. Any other part shows that it is online, unless it has only a reply.
    pub(crate) is_offline: bool,
    pub(crate) reply: Option<Reply>,
    /// The message asks for this device's twin: see [`Dialect::answer`].
    pub(crate) asks: bool,
    /// Stores the sender's own readings as a second message, because the erasure of any child removes the first.
    pub(crate) is_split: bool,
}

/// Bytes for the codec of a child's type. If it has one, they replace the readings of the part.
#[derive(Debug, PartialEq)]
pub(crate) struct Radio {
    pub(crate) payload: Bytes,
    pub(crate) port: u8,
    /// The time and the quality of the reception, which are added to the codec's result.
    pub(crate) reception: Members,
}

/// A command, a method call, or the value of a row with `desired`.
#[derive(Debug)]
pub(crate) struct Order<'a> {
    pub(crate) child: Option<&'a str>,
    pub(crate) name: Option<&'a str>,
    /// Comes back in the reply. It fits into 31 bits.
    pub(crate) id: u32,
    pub(crate) value: Json,
    /// The result of the codec of the child's type, if that has one.
    pub(crate) encoded: Option<Encoded>,
    /// When a command expires. A gateway with a queue of its own must drop it then.
    pub(crate) expires: Option<LogTime>,
    pub(crate) now: LogTime,
}

#[derive(Debug)]
pub(crate) struct Change<'a> {
    pub(crate) child: Option<&'a str>,
    /// The patch, or on a new connection the desired properties that differ from the reported ones.
    pub(crate) changed: Members,
    pub(crate) twin: &'a Twin,
    pub(crate) now: LogTime,
}

/// A message for the connection.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Outgoing {
    pub(crate) topic: String,
    pub(crate) payload: Bytes,
    /// The subscription may lower it.
    pub(crate) qos: u8,
    pub(crate) completion: Completion,
}

/// When a command is complete.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Completion {
    /// At its acknowledgement; at QoS 0, when it is written.
    Receipt,
    /// At the next reply, which has no id.
    NextReply,
    /// At the reply with its id.
    Reply,
}

#[derive(Debug, PartialEq)]
pub(crate) enum Response {
    Send(Vec<Outgoing>),
    /// Patches both sections of the twin, if its desired properties still have the version `expected`.
    Write {
        expected: Option<Version>,
        desired: Option<Object>,
        reported: Option<Object>,
    },
}

impl Heard {
    pub(crate) fn of(parts: impl IntoIterator<Item = Part>) -> Self {
        Self { parts: parts.into_iter().collect(), answers: Vec::new() }
    }

    pub(crate) fn answered(answer: Outgoing) -> Self {
        Self { parts: Vec::new(), answers: vec![answer] }
    }
}

impl Part {
    pub(crate) fn of(child: &str) -> Self {
        Self { child: Some(child.to_owned()), ..Self::default() }
    }
}

impl Order<'_> {
    /// The values to set, by name. A command without a name is an object of them.
    pub(crate) fn members(&self) -> Result<Members, String> {
        match (self.name, self.value.as_object()) {
            (Some(name), _) => Ok(Members::from_iter([(name.to_owned(), self.value.clone())])),
            (None, Some(members)) if !members.is_empty() => Ok(members.clone()),
            (None, _) => Err("give the command a name, or send {\"NAME\": VALUE}".to_owned()),
        }
    }
}

impl Outgoing {
    pub(crate) fn json(topic: impl Into<String>, body: &Json) -> Self {
        let payload = body.to_string().into();
        Self { topic: topic.into(), payload, qos: 1, completion: Completion::Receipt }
    }
}
