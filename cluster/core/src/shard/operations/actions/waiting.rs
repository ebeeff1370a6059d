//! Writes that wait for a Modbus unit: its poller reports a delay, gives a write up, or repeats a rule's action (decision 126).
//!
//! A disabled or silent unit has no session that could fence these operations. Each names the write that it means instead, and
//! has no effect once that write has been answered or replaced.

use minicbor::{Decode, Encode};

use super::{Cause, Deed, Tracking};
use crate::alarm::{Alarm, PendingClear, Response, Severity, Step};
use crate::command::NewCommand;
use crate::document::{Object, Value};
use crate::ids::{CommandId, Etag, LogTime, Version};
use crate::level::FeatureLevel;
use crate::mailbox::Remark;
use crate::operations::{Activity, Facts, Mail, Operation, properties};
use crate::refusal::Refusal;
use crate::shard::action::{ActionRecord, ActionResult};
use crate::shard::tracked::{GIVEN_UP, Progress, Tracked, WAS_DISABLED};
use crate::subject::Subject;

/// The alarm for a write that no rule has made. No rule can have this name.
const LOST_WRITE: &str = "modbus:write";
const OVERDUE: &str = "it has waited for the unit for a minute";

/// Acknowledges a desired value as failed, so that no poller writes it. It raises an alarm.
#[derive(Debug, Clone, PartialEq, Encode, Decode)]
pub struct GiveUpWrite {
    #[n(0)]
    pub name: String,
    /// The desired version that has set the value.
    #[n(1)]
    pub version: Version,
    /// The reported version that the poller has seen.
    #[n(2)]
    pub reported: Version,
    #[n(3)]
    pub reason: String,
}

/// Ends a command that its unit will not get, with an alarm.
#[derive(Debug, Clone, PartialEq, Encode, Decode)]
pub struct GiveUpCommand {
    #[n(0)]
    pub command: CommandId,
    /// False: it is about to expire.
    #[n(1)]
    pub was_disabled: bool,
}

/// The next step for the action that a rule has sent at a time.
#[derive(Debug, Clone, PartialEq, Encode, Decode)]
pub struct FollowUp {
    /// The first etag of the rule.
    #[n(0)]
    pub origin: Etag,
    #[n(1)]
    pub sent: LogTime,
    #[n(2)]
    pub step: FollowUpStep,
}

#[derive(Debug, Clone, PartialEq, Encode, Decode)]
#[cbor(flat)]
pub enum FollowUpStep {
    /// Raises the alarm of a failed action. The action keeps waiting.
    #[n(0)]
    ReportDelay,
    /// The device has missed it, and the rule still calls for it.
    #[n(1)]
    Repeat(#[n(0)] Box<Repeat>),
    /// The device has missed it, and the rule does not call for it any more.
    #[n(2)]
    Forgo,
}

/// The rule's present action at a raise, or its `onClear` if that was missed.
#[derive(Debug, Clone, PartialEq, Encode, Decode)]
pub struct Repeat {
    #[n(0)]
    pub command: Option<NewCommand>,
    #[n(1)]
    pub desired: Option<Object>,
    #[n(2)]
    pub has_on_clear: bool,
}

impl GiveUpWrite {
    /// The patch of the reported properties. It keeps the last known value.
    pub fn patch(&self) -> Object {
        let report = Object::from([
            ("ac".to_owned(), Value::Integer(GIVEN_UP)),
            ("av".to_owned(), Value::Integer(self.version.get().cast_signed())),
            ("ad".to_owned(), Value::Text(self.reason.clone())),
        ]);
        Object::from([(self.name.clone(), Value::Object(report))])
    }
}

impl Operation for GiveUpWrite {
    type Answer = ();

    const LEVEL: FeatureLevel = FeatureLevel::SECOND;

    fn facts(&self) -> Facts<'_> {
        Facts { twin: true, alarms: true, ..Facts::NONE }
    }

    fn apply(&self, subject: &mut Subject<'_>) -> Result<(), Refusal> {
        subject.device()?;
        let twin = subject.twin();
        let written = twin.desired.metadata.members.get(&self.name);
        let answered = twin.reported.metadata.members.get(&self.name);
        if written.is_none_or(|it| it.updated_version != self.version)
            || answered.is_some_and(|it| it.updated_version > self.reported)
        {
            return Ok(());
        }
        properties::report(subject, None, &self.patch())?;
        // The report fails the action of a rule, which has its own alarm.
        let is_of_rule = |it: &Tracked| it.version == Some(self.version);
        if subject.controls().any(|it| it.tracked.as_deref().is_some_and(is_of_rule)) {
            return Ok(());
        }
        report_lost_write(format!("{} was not set: {}", self.name, self.reason), subject);
        Ok(())
    }
}

impl Operation for GiveUpCommand {
    type Answer = ();

    const LEVEL: FeatureLevel = FeatureLevel::THIRD;

    fn facts(&self) -> Facts<'_> {
        Facts { alarms: true, mail: Mail::All, frees_room: true, ..Facts::NONE }
    }

    fn apply(&self, subject: &mut Subject<'_>) -> Result<(), Refusal> {
        // Its end fails the action of a rule, which has its own alarm.
        let is_of_rule =
            subject.controls().any(|it| it.awaited.as_ref().is_some_and(|it| it.1 == self.command));
        let remark = self.was_disabled.then(|| Remark::Reason(WAS_DISABLED.to_owned()));
        let has_ended =
            subject.mail(|mailbox| Ok(mailbox.give_up(&self.command, remark.as_ref())))?;
        if has_ended && !is_of_rule {
            let reason = if self.was_disabled { WAS_DISABLED } else { "it has expired" };
            report_lost_write(format!("a command was not sent: {reason}"), subject);
        }
        Ok(())
    }
}

fn report_lost_write(text: String, subject: &mut Subject<'_>) {
    let open = subject.alarm(LOST_WRITE).filter(|it| it.is_open()).cloned();
    let step = if open.is_some() { Step::Updated } else { Step::Raised };
    let alarm = open.unwrap_or_else(|| Alarm {
        is_active: false,
        cause: subject.stream.next,
        ..Alarm::new(LOST_WRITE, Etag::default(), Severity::High, subject.at)
    });
    let advice = "Check the machine, and set the value again if it is still needed.".to_owned();
    subject.store(Some(step), Alarm { text, advice, ..alarm });
}

impl Operation for FollowUp {
    type Answer = ();

    const LEVEL: FeatureLevel = FeatureLevel::SECOND;

    fn facts(&self) -> Facts<'_> {
        let alarms = Facts { alarms: true, ..Facts::NONE };
        let FollowUpStep::Repeat(repeat) = &self.step else { return alarms };
        let mail = repeat.command.as_ref().map_or(Mail::Untouched, Mail::MetBy);
        Facts { twin: repeat.desired.is_some(), mail, activity: Activity::IfSent, ..alarms }
    }

    fn apply(&self, subject: &mut Subject<'_>) -> Result<(), Refusal> {
        subject.device()?;
        let control = subject.controls().find(|it| it.origin == self.origin);
        let meant = control.and_then(|it| it.tracked.clone()).filter(|it| it.sent == self.sent);
        let Some(tracked) = meant else { return Ok(()) };
        let cause = Cause { rule: &tracked.rule, origin: self.origin };
        let is_missed = tracked.progress == Progress::Missed;
        match &self.step {
            FollowUpStep::ReportDelay if tracked.is_late(subject.at) => {
                if cause.advance(Progress::Overdue, subject) {
                    cause.fail(OVERDUE, subject);
                }
            }
            FollowUpStep::Repeat(repeat) if is_missed => {
                // The action may be that of a former customer.
                let start = subject.start();
                let is_former = !start.hides_nothing() && tracked.sent <= start.at;
                if cause.advance(Progress::Failed, subject) && !is_former {
                    repeat.perform(cause, &tracked, subject);
                }
            }
            FollowUpStep::Forgo if is_missed => {
                cause.advance(Progress::Failed, subject);
            }
            FollowUpStep::ReportDelay | FollowUpStep::Repeat(_) | FollowUpStep::Forgo => {}
        }
        Ok(())
    }
}

impl Cause<'_> {
    /// False: a restore has ended the tracking.
    fn advance(self, progress: Progress, subject: &mut Subject<'_>) -> bool {
        self.control(subject, |control, _| {
            control.tracked.as_mut().map(|it| it.progress = progress).is_some()
        })
    }
}

impl Repeat {
    fn perform(&self, cause: Cause<'_>, missed: &Tracked, subject: &mut Subject<'_>) {
        let own = subject.alarm(cause.rule).filter(|it| it.origin == cause.origin && it.is_active);
        let own = own.filter(|_| missed.cause.is_none()).cloned();
        let Tracked { is_on_clear, may_repeat, .. } = *missed;
        let is_called_for = if is_on_clear {
            let is_latched =
                subject.controls().any(|it| it.origin == cause.origin && it.is_latched());
            own.is_none() && !is_latched
        } else {
            missed.cause.is_some() || own.is_some()
        };
        if !is_called_for {
            return;
        }
        let deed = Deed {
            rule: cause.rule,
            command: self.command.as_ref(),
            desired: self.desired.as_ref(),
            tracking: Some(Tracking { is_on_clear, cause: missed.cause, may_repeat }),
        };
        let is_pending = own.as_ref().is_some_and(|it| it.pending_clear.is_some());
        let (has_acted, result) = cause.control(subject, |control, subject| {
            if is_on_clear {
                return control.perform(deed, subject);
            }
            let (has_acted, result) = control.raise(deed, is_pending || control.has_acted, subject);
            control.has_acted |= has_acted && control.is_latched();
            (has_acted, result)
        });
        if let Some(mut alarm) = own.filter(|_| has_acted) {
            let pending = || Box::new(PendingClear { targets: None, is_held: false });
            alarm.pending_clear = self.has_on_clear.then(pending);
            subject.store(None, alarm);
            if result == ActionResult::Pending {
                cause.correct_response(Response::Done, subject);
            }
        }
        let record = cause.record(is_on_clear, result, self.command.as_ref());
        cause.conclude(ActionRecord { cause: missed.cause, ..record }, subject);
    }
}
