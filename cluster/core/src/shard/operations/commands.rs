//! Operations on a mailbox, by back ends and by devices. The rules are in `mailbox`.

use minicbor::{Decode, Encode};

use super::{Activity, Facts, Mail, Operation};
use crate::command::{Command, NewCommand, Settlement};
use crate::ids::{CommandId, CommandSequence, Etag, NodeId, SessionEpoch};
use crate::mailbox::{Lock, Purged, Queued};
use crate::refusal::Refusal;
use crate::subject::Subject;

/// The device settles a command. It counts only if the command was last sent over this connection.
#[derive(Debug, Clone, PartialEq, Encode, Decode)]
pub struct SettleCommand {
    #[n(0)]
    pub epoch: SessionEpoch,
    #[n(1)]
    pub sequence: CommandSequence,
    #[n(2)]
    pub settlement: Settlement,
}

/// The device asks for its next command with a single request, and gets it in the answer. The command is locked until the device
/// settles it, or the lock runs out. `credentials` is the etag that the device's credential was checked against.
#[derive(Debug, Clone, PartialEq, Encode, Decode)]
pub struct FetchCommand {
    #[n(0)]
    pub credentials: Etag,
    /// The device's own duration for the locks of this command.
    #[n(1)]
    pub lock_ms: Option<u64>,
    /// The node that the device has asked.
    #[n(2)]
    pub node: NodeId,
}

/// The device settles a command that it has fetched. It counts only while the lock holds.
#[derive(Debug, Clone, PartialEq, Encode, Decode)]
pub struct SettleFetched {
    #[n(0)]
    pub credentials: Etag,
    #[n(1)]
    pub lock: Lock,
    #[n(2)]
    pub settlement: Settlement,
}

/// A back end cancels a command: it will not be sent again. The answer tells whether it was sent before.
#[derive(Debug, Clone, PartialEq, Encode, Decode)]
pub struct CancelCommand {
    #[n(0)]
    pub command: CommandId,
}

/// Cancels all waiting commands.
#[derive(Debug, Clone, Copy, PartialEq, Encode, Decode)]
pub struct PurgeCommands;

/// A timer of the mailbox is due: an expiry, the end of a lock, a schedule. A repeat changes nothing.
#[derive(Debug, Clone, Copy, PartialEq, Encode, Decode)]
pub struct RunCommandTimers;

const OF_A_BACK_END: Facts<'static> =
    Facts { mail: Mail::All, frees_room: true, activity: Activity::IfSent, ..Facts::NONE };

/// Puts a command into the mailbox. If its id is there already, nothing is added.
impl Operation for Box<NewCommand> {
    type Answer = Queued;

    fn facts(&self) -> Facts<'_> {
        Facts { mail: Mail::MetBy(self), activity: Activity::IfSent, ..Facts::NONE }
    }

    fn apply(&self, subject: &mut Subject<'_>) -> Result<Queued, Refusal> {
        subject.mail(|mailbox| mailbox.send(self))
    }
}

impl Operation for SettleCommand {
    type Answer = ();

    fn facts(&self) -> Facts<'_> {
        let (epoch, activity) = (Some(self.epoch), Activity::Always);
        Facts { epoch, activity, mail: Mail::All, frees_room: true, ..Facts::NONE }
    }

    fn apply(&self, subject: &mut Subject<'_>) -> Result<(), Refusal> {
        subject.device()?.presence.check_live(self.epoch)?;
        subject.mail(|mailbox| mailbox.settle(self.epoch, self.sequence, self.settlement, None))
    }
}

impl Operation for FetchCommand {
    type Answer = Box<Command>;

    fn facts(&self) -> Facts<'_> {
        Facts { activity: Activity::Always, mail: Mail::All, ..Facts::NONE }
    }

    fn apply(&self, subject: &mut Subject<'_>) -> Result<Box<Command>, Refusal> {
        subject.device()?.check_credentials(self.credentials)?;
        subject.mail(|mailbox| mailbox.fetch(self.lock_ms, self.node))
    }
}

impl Operation for SettleFetched {
    type Answer = ();

    fn facts(&self) -> Facts<'_> {
        Facts { activity: Activity::Always, mail: Mail::All, frees_room: true, ..Facts::NONE }
    }

    fn apply(&self, subject: &mut Subject<'_>) -> Result<(), Refusal> {
        let device = subject.device()?;
        device.check_credentials(self.credentials)?;
        if device.generation != self.lock.generation {
            return Err(Refusal::CommandNotLocked);
        }
        subject.mail(|mailbox| mailbox.settle_fetched(self.lock, self.settlement))
    }
}

impl Operation for CancelCommand {
    type Answer = Box<Command>;

    fn facts(&self) -> Facts<'_> {
        OF_A_BACK_END
    }

    fn apply(&self, subject: &mut Subject<'_>) -> Result<Box<Command>, Refusal> {
        subject.mail(|mailbox| mailbox.cancel(&self.command))
    }
}

impl Operation for PurgeCommands {
    type Answer = Purged;

    fn facts(&self) -> Facts<'_> {
        OF_A_BACK_END
    }

    fn apply(&self, subject: &mut Subject<'_>) -> Result<Purged, Refusal> {
        let restored = subject.stream.restore().map(|it| it.at);
        subject.mail(|mailbox| Ok(mailbox.purge(None, restored)))
    }
}

impl Operation for RunCommandTimers {
    type Answer = ();

    fn facts(&self) -> Facts<'_> {
        OF_A_BACK_END
    }

    fn apply(&self, subject: &mut Subject<'_>) -> Result<(), Refusal> {
        subject.mail(|_| Ok(()))
    }
}
