//! Operations that only typed devices and their dialects need. All are fenced by the connection's epoch (P4).

use minicbor::{Decode, Encode};

use super::{Activity, Facts, Mail, Operation, UpdateTwin, firmware, properties};
use crate::document::Object;
use crate::ids::{CommandSequence, SessionEpoch, Version};
use crate::mailbox::{Remark, Settlement};
use crate::refusal::Refusal;
use crate::subject::Subject;
use crate::twin::Twin;

/// Extends the lock of a command to its expiry, because its receiver may sleep for hours. A new connection still gets it again.
#[derive(Debug, Clone, Copy, PartialEq, Encode, Decode)]
pub struct HoldCommand {
    #[n(0)]
    pub epoch: SessionEpoch,
    #[n(1)]
    pub sequence: CommandSequence,
}

/// Settles a command with a remark for its sender. A reason rejects it; otherwise it is complete.
#[derive(Debug, Clone, PartialEq, Encode, Decode)]
pub struct ConcludeCommand {
    #[n(0)]
    pub epoch: SessionEpoch,
    #[n(1)]
    pub sequence: CommandSequence,
    #[n(2)]
    pub remark: Remark,
}

/// A device patches both sections of its twin, as with a shadow of AWS IoT: both patches or none. Returns the new twin.
#[derive(Debug, Clone, PartialEq, Encode, Decode)]
pub struct PatchShadow {
    #[n(0)]
    pub epoch: SessionEpoch,
    /// A condition on the desired version. Only this connection changes the reported one.
    #[n(1)]
    pub expected_desired: Option<Version>,
    #[n(2)]
    pub desired: Option<Object>,
    #[n(3)]
    pub reported: Option<Object>,
}

impl Operation for HoldCommand {
    type Answer = ();

    fn facts(&self) -> Facts<'_> {
        Facts { epoch: Some(self.epoch), mail: Mail::All, ..Facts::NONE }
    }

    fn apply(&self, subject: &mut Subject<'_>) -> Result<(), Refusal> {
        subject.device()?.presence.check_live(self.epoch)?;
        subject.mail(|mailbox| mailbox.hold(self.epoch, self.sequence))
    }
}

impl Operation for ConcludeCommand {
    type Answer = ();

    fn facts(&self) -> Facts<'_> {
        let (epoch, activity) = (Some(self.epoch), Activity::Always);
        Facts { epoch, activity, mail: Mail::All, frees_room: true, ..Facts::NONE }
    }

    fn apply(&self, subject: &mut Subject<'_>) -> Result<(), Refusal> {
        subject.device()?.presence.check_live(self.epoch)?;
        let how = match self.remark {
            Remark::Unconfirmed => Settlement::Complete,
            Remark::Reason(_) => Settlement::Reject,
        };
        subject.mail(|mailbox| mailbox.settle(self.epoch, self.sequence, how, Some(&self.remark)))
    }
}

impl Operation for PatchShadow {
    type Answer = Box<Twin>;

    fn facts(&self) -> Facts<'_> {
        Facts { twin: true, epoch: Some(self.epoch), activity: Activity::Always, ..Facts::NONE }
    }

    fn apply(&self, subject: &mut Subject<'_>) -> Result<Box<Twin>, Refusal> {
        subject.device()?.presence.check_live(self.epoch)?;
        subject.twin().desired.check_version(self.expected_desired)?;
        if let Some(desired) = &self.desired {
            // The reported patch must not be refused after the desired one is written.
            if let Some(reported) = &self.reported {
                subject.twin().clone().report(None, reported, subject.at)?;
            }
            UpdateTwin::merge(None, Some(desired.clone())).apply(subject)?;
        }
        if let Some(reported) = &self.reported {
            properties::report(subject, None, reported)?;
            firmware::hear(subject, reported);
        }
        Ok(Box::new(subject.twin().clone()))
    }
}
