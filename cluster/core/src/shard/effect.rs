//! The effects of a change: the messages that apply asks the leader to send.

use crate::broker::Wakeup;
use crate::document::Object;
use crate::event::Happened;
use crate::ids::{DeviceId, LogTime, Offset, SessionEpoch, Version};
use crate::mailbox::Outgoing;
use crate::shard::final_status::FinalStatus;

/// An action that apply requests once the change is committed. Only the shard's leader performs effects, and receivers expect
/// repeats.
#[derive(Debug, Clone, PartialEq)]
pub enum Effect {
    /// End the connections of this device whose epoch is lower than `live`.
    EndSessions { device: DeviceId, live: SessionEpoch },
    /// Send the patch to the live connection, if it has subscribed to patches.
    SendDesired { device: DeviceId, epoch: SessionEpoch, version: Version, patch: Object },
    /// A connection with a subscription to methods is live: waiting calls can go to it.
    Reachable { device: DeviceId, epoch: SessionEpoch },
    /// Send these commands, which are locked for the live connection, to it in this order.
    SendCommands { device: DeviceId, epoch: SessionEpoch, commands: Vec<Outgoing> },
    /// For metrics: a mailbox has taken a command in, or commands of it have ended. `waiting` is what it holds now.
    MailboxMoved { queued: bool, endings: Vec<FinalStatus>, waiting: u32 },
    /// A mailbox has a timer: `RunCommandTimers` is due at this time.
    CommandsDue { at: LogTime },
    /// The log's time went back: mailboxes with timers must be checked again, each with `RunCommandTimers`.
    TimeSetBack { from: LogTime, to: LogTime },
    /// Feedback was appended; `next` is its new end.
    FeedbackAppended { next: Offset },
    /// Tell live readers that messages were appended.
    Appended { first: Offset, count: u64 },
    /// Publications were appended; `next` is the new end of the stream.
    Published { next: Offset },
    /// A message was stored, but the twin has refused its patch. List that among the problems of the device.
    PatchRefused { device: DeviceId, reason: String },
    /// A correction of readings was stored: the rollups must get it.
    Corrected,
    /// An outbox has new relay batches, or there is a new timer.
    Wakeup(Wakeup),
    /// Tell live readers what happened to a device.
    Notify(Happened),
}
