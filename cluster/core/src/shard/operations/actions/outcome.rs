//! The outcome of a rule's action: the device confirms it, or it fails (decision 126).

use super::{Cause, Deed, loss};
use crate::alarm::{Response, Step};
use crate::device::Device;
use crate::ids::CommandId;
use crate::mailbox::{FinalStatus, Remark};
use crate::shard::action::{ActionRecord, ActionResult, Control};
use crate::shard::tracked::{Answer, GIVEN_UP, Progress, Tracked, WAS_DISABLED, shortened};
use crate::subject::Subject;

/// The rules whose last actions a device remembers. A device that never answers would keep those of deleted rules for ever.
pub(super) const TRACKED_MAX: usize = 32;

impl Device {
    /// Whether a rule awaits the answer to a patch. Then each change of the twin needs the alarms, too.
    pub fn has_awaited_patch(&self) -> bool {
        self.controls.iter().flatten().any(Control::awaits_patch)
    }
}

impl Control {
    fn awaits_patch(&self) -> bool {
        self.tracked.as_ref().is_some_and(|it| it.is_open() && it.version.is_some())
    }

    /// Whether only an answer of the device ends the alarm of a failed action.
    pub(super) fn is_in_doubt(&self) -> bool {
        self.tracked.as_ref().is_some_and(|it| it.progress != Progress::Sent)
    }

    /// Follows an action that was just given to the device.
    pub(super) fn track(&mut self, deed: Deed<'_>, subject: &Subject<'_>) -> ActionResult {
        let Some(tracking) = deed.tracking else { return ActionResult::Done };
        self.tracked = Some(Box::new(Tracked {
            rule: deed.rule.to_owned(),
            is_on_clear: tracking.is_on_clear,
            cause: tracking.cause,
            sent: subject.at,
            command: deed.command.map(|it| it.id.clone()),
            version: deed.desired.map(|_| subject.twin().desired.version),
            progress: if self.is_in_doubt() { Progress::InDoubt } else { Progress::Sent },
            may_repeat: tracking.may_repeat,
        }));
        ActionResult::Pending
    }
}

impl Subject<'_> {
    pub(super) fn controls(&self) -> impl Iterator<Item = &Control> {
        self.device().ok().and_then(|it| it.controls.as_ref()).into_iter().flatten()
    }

    /// Concludes the actions whose patches the twin now answers.
    pub(crate) fn follow_patches(&mut self) {
        let answered = |control: &Control| {
            let tracked = control.tracked.as_deref()?;
            let answer = tracked.answer(self.twin());
            (answer != Answer::Outstanding).then(|| (control.origin, tracked.rule.clone(), answer))
        };
        let all: Vec<_> =
            self.controls().filter(|it| it.awaits_patch()).filter_map(answered).collect();
        for (origin, rule, answer) in all {
            let cause = Cause { rule: &rule, origin };
            if let Answer::Failed(code, reason) = answer {
                cause.conclude_failure(reason, code == GIVEN_UP, self);
            } else {
                cause.conclude_part(answer == Answer::Confirmed, |it| it.version = None, self);
            }
        }
    }
}

impl Cause<'_> {
    pub(super) fn tracked<'s>(self, subject: &'s Subject<'_>) -> Option<&'s Tracked> {
        subject.controls().find(|it| it.origin == self.origin)?.tracked.as_deref()
    }

    /// Concludes the action whose command has ended. False: that command is not tracked.
    pub(super) fn follow_command(
        self,
        command: &CommandId,
        ending: FinalStatus,
        subject: &mut Subject<'_>,
    ) -> bool {
        let Some(tracked) = self.tracked(subject) else { return false };
        if tracked.command.as_ref() != Some(command) {
            return false;
        }
        if !tracked.is_open() {
            // Its patch has failed already.
            return true;
        }
        let remark = subject.remark_of(command);
        if let Some(loss) = loss(ending) {
            let (reason, is_missed) = if let Some(Remark::Reason(why)) = remark {
                (format!("its command was rejected: {}", shortened(&why)), why == WAS_DISABLED)
            } else {
                (loss.to_owned(), ending == FinalStatus::Expired)
            };
            self.conclude_failure(reason, is_missed, subject);
        } else if ending == FinalStatus::Completed {
            // The device is reachable, and may be unable to say more.
            self.conclude_part(remark.is_none(), |it| it.command = None, subject);
            self.end_failure(subject);
        } else {
            self.control(subject, |control, _| control.tracked = None);
        }
        true
    }

    /// The command or the patch needs no further answer. The last of them decides whether the action is confirmed.
    fn conclude_part(
        self,
        is_confirmed: bool,
        end_part: impl FnOnce(&mut Tracked),
        subject: &mut Subject<'_>,
    ) {
        let ended = self.control(subject, |control, _| {
            end_part(control.tracked.as_mut()?);
            control.tracked.take_if(|it| it.command.is_none() && it.version.is_none())
        });
        if let Some(tracked) = ended.filter(|_| is_confirmed) {
            self.conclude(self.record_of(&tracked, ActionResult::Confirmed), subject);
        }
    }

    /// `is_missed`: the action has certainly not reached the device.
    fn conclude_failure(self, reason: String, is_missed: bool, subject: &mut Subject<'_>) {
        let failed = self.control(subject, |control, _| {
            let tracked = control.tracked.as_mut()?;
            let may_repeat = is_missed && (!tracked.is_on_clear || tracked.may_repeat.is_some());
            tracked.progress = if may_repeat { Progress::Missed } else { Progress::Failed };
            Some(tracked.clone())
        });
        let Some(tracked) = failed else { return };
        if tracked.cause.is_none() && !tracked.is_on_clear {
            self.correct_response(Response::Refused(reason.clone()), subject);
        }
        self.conclude(self.record_of(&tracked, ActionResult::Failed(reason)), subject);
    }

    /// Keeps the rule's alarm on this device from saying that a failed action is done, and the reverse.
    pub(super) fn correct_response(self, response: Response, subject: &mut Subject<'_>) {
        let own = subject.alarm(self.rule).filter(|it| it.origin == self.origin);
        let has_acted =
            own.filter(|it| matches!(it.response, Response::Done | Response::Refused(_)));
        if let Some(mut alarm) = has_acted.cloned() {
            alarm.response = response;
            let is_shown = alarm.is_open() && alarm.suppressed_by().is_none();
            subject.store(is_shown.then_some(Step::Updated), alarm);
        }
    }

    pub(super) fn record_of(self, tracked: &Tracked, result: ActionResult) -> ActionRecord {
        ActionRecord { cause: tracked.cause, ..self.record(tracked.is_on_clear, result, None) }
    }
}
