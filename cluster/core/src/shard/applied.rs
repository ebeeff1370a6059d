//! The input and the output of apply: the records of one device, and the result of a change.

use crate::alarm::Alarms;
use crate::broker::{BrokerRecords, BrokerWrite};
use crate::deletion::{Deletion, FormerOffsets};
use crate::device::Device;
use crate::feedback::Feedback;
use crate::history_cutoff::HistoryCutoff;
use crate::ids::{DeviceId, Offset};
use crate::mailbox::{self, Commands};
use crate::message::Item;
use crate::operations::{DeviceChange, Done};
use crate::provisioning::Registration;
use crate::query::index::Retagged;
use crate::refusal::Refusal;
use crate::shard::effect::Effect;
use crate::shard::lazy::Lazy;
use crate::shard::payload::Message;
use crate::twin::Twin;

/// The records of one device, or of one module. All but the first are loaded only for changes that need them.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Records {
    pub device: Lazy<Device>,
    pub twin: Lazy<Twin>,
    pub commands: Option<Commands>,
    pub alarms: Lazy<Alarms>,
    /// The device that the module belongs to, or the gateway of a child. This is a copy, which the shell writes back.
    pub owner: Lazy<Box<Device>>,
    /// The latest start of the identities that [`starts_needed`](crate::module::starts_needed) names.
    pub start_above: HistoryCutoff,
    /// Their last change of tags.
    pub retagged_above: Option<Offset>,
    /// The registration, if another hub has the device.
    pub remote: Lazy<Box<Registration>>,
    /// The deleted identities with this id.
    pub deletions: Lazy<Vec<Deletion>>,
    /// The shell gives them to a deletion, and takes them after an undelete.
    pub former: Option<FormerOffsets>,
    /// The will of the live connection, if its presence has one.
    pub will: Option<Message>,
    pub broker: Option<Box<BrokerRecords>>,
}

/// The result of one change for its caller.
pub type Outcome = Result<Done, Refusal>;

/// The result of a change: its outcome, its effects, and the records that the shell must write.
#[derive(Debug, Clone, PartialEq)]
pub struct Applied {
    pub outcome: Outcome,
    pub effects: Vec<Effect>,
    /// How the index of tags changes.
    pub retagged: Option<Retagged>,
    /// Changes of other identities that follow from this one, to be applied next in the same entry. Only the effects of their
    /// answers count.
    pub follows: Vec<(DeviceId, DeviceChange)>,
    /// Items to append to the stream, beginning at the offset that `Stream::next` had before the call.
    pub appended: Vec<Item>,
    /// The records of the mailbox that must be written.
    pub mailbox: Option<mailbox::Writes>,
    /// Records to append to the feedback, beginning at the offset that its `next` had before the call.
    pub feedback: Vec<Feedback>,
    pub broker: Vec<BrokerWrite>,
}

impl Applied {
    pub(crate) fn accepted(done: Done) -> Self {
        Self::new(Ok(done))
    }

    pub(super) fn new(outcome: Outcome) -> Self {
        Self {
            outcome,
            effects: Vec::new(),
            retagged: None,
            follows: Vec::new(),
            appended: Vec::new(),
            mailbox: None,
            feedback: Vec::new(),
            broker: Vec::new(),
        }
    }
}
