//! The part of a device in a restore: its counters jump, and its commands wait until a person resumes the hub.

use minicbor::{Decode, Encode};

use super::{ActionStep, Facts, Mail, MoveAction, Operation};
use crate::device::Device;
use crate::firmware::action::ActionState;
use crate::ids::{CommandSequence, Etag};
use crate::refusal::Refusal;
use crate::restore::Restore;
use crate::subject::Subject;
use crate::twin::Twin;

/// Renumbers and holds a device, or releases it, as the stage demands. A repeat changes nothing.
#[derive(Debug, Clone, PartialEq, Encode, Decode)]
pub struct FollowRestore {
    #[n(0)]
    pub restore: Restore,
}

impl FollowRestore {
    pub fn is_needed(&self, device: &Device) -> bool {
        device.mailbox.held != self.restore.is_paused().then_some(self.restore.at)
    }

    fn hold(&self, subject: &mut Subject<'_>) -> Result<(), Refusal> {
        let (floor, device) = (self.restore.device_floor(), subject.device_mut());
        device.etag = Etag::new(floor.lift(device.etag.get()));
        device.mailbox.last = CommandSequence::new(floor.lift(device.mailbox.last.get()));
        device.mailbox.held = Some(self.restore.at);
        subject.twin_mut().renumber(floor);
        subject.renew_latches(self.restore.at);
        withdrawal(subject.twin()).map_or(Ok(()), |step| step.apply(subject))
    }
}

impl Operation for FollowRestore {
    type Answer = ();

    fn facts(&self) -> Facts<'_> {
        let is_paused = self.restore.is_paused();
        Facts { twin: is_paused, alarms: is_paused, mail: Mail::IfAnyWait, ..Facts::NONE }
    }

    fn apply(&self, subject: &mut Subject<'_>) -> Result<(), Refusal> {
        if !self.is_needed(subject.device()?) {
            return Ok(());
        }
        if self.restore.is_paused() {
            return self.hold(subject);
        }
        let head = &mut subject.device_mut().mailbox;
        head.held = None;
        let until = self.restore.discards_until.filter(|_| head.waiting > 0);
        until.map_or(Ok(()), |until| subject.mail(|it| Ok(it.purge(Some(until), None))).map(drop))
    }
}

/// Takes back an offer of firmware that the device has not begun with. Its campaign may have been stopped since the backup.
fn withdrawal(twin: &Twin) -> Option<MoveAction> {
    let open = twin.updates.as_ref()?.open()?;
    let step = ActionStep::Enter {
        is_rollback: open.rollback.is_some(),
        after: open.action().id(),
        from: ActionState::Offered,
        to: ActionState::Waiting,
        detail: None,
    };
    Some(MoveAction { campaign: open.campaign.clone(), step })
}
