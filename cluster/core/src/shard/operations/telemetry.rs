//! Telemetry: messages that devices send.

use minicbor::{Decode, Decoder, Encode};

use super::{Facts, Operation};
use crate::device::Sender;
use crate::encoding::{self, Decoded, Input};
use crate::ids::{DeviceId, Offset};
use crate::message::Item;
use crate::refusal::Refusal;
use crate::shard::applied::Applied;
use crate::shard::payload::Message;
use crate::stream::Stream;
use crate::subject::Subject;

/// Appends messages to the shard's stream, all or none.
#[derive(Debug, Clone, PartialEq, Encode, Decode)]
#[cbor(context_bound = "Input")]
pub struct Telemetry {
    #[n(0)]
    pub sender: Sender,
    #[cbor(n(1), decode_with = "decode_messages")]
    pub messages: Vec<Message>,
}

pub(super) fn decode_messages(
    decoder: &mut Decoder<'_>,
    input: &mut impl Input,
) -> Decoded<Vec<Message>> {
    let count = encoding::length(decoder.array()?)?;
    (0..count).map(|_| encoding::view(decoder, input).map(Message)).collect()
}

/// The messages have the offsets from `first` on.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct Appended {
    #[n(0)]
    pub first: Offset,
    #[n(1)]
    pub count: u64,
}

impl Telemetry {
    /// Whether an accepted sender is a connection that stays accepted until the record of `id` changes. A child also depends on its gateway.
    pub fn stays_accepted(&self, id: &DeviceId) -> bool {
        self.sender.epoch().is_some() && !id.is_child()
    }

    /// Applies it without any record, for a sender that [stays accepted](Self::stays_accepted). The result must equal that of
    /// `apply_device`, because replicas remember different senders.
    pub fn apply_accepted(&self, stream: &mut Stream) -> Applied {
        let answer = Appended { first: stream.next, count: self.messages.len() as u64 };
        let mut applied = Applied::accepted(answer.into());
        applied.effects.extend(stream.append(&self.messages));
        applied.appended.extend(self.messages.iter().cloned().map(Item::Telemetry));
        applied
    }
}

impl Operation for Telemetry {
    type Answer = Appended;

    fn facts(&self) -> Facts<'_> {
        Facts { epoch: self.sender.epoch(), ..Facts::NONE }
    }

    fn apply(&self, subject: &mut Subject<'_>) -> Result<Appended, Refusal> {
        subject.device()?.check_sender(self.sender)?;
        let first = subject.stream.next;
        subject.append(&self.messages);
        Ok(Appended { first, count: self.messages.len() as u64 })
    }
}
