//! The actions of a rule on other devices, and its action at the end of an alarm (decision 102).
//!
//! The watched device is the source. The entry of its decision also puts a relay batch for each target into the broker's relay, which
//! delivers it in order and exactly once. A target knows which sources still have an alarm. It has its own budget for a rule without `onClear`.
//!
//! A target stores neither the id nor the readings of a source. Its log points to a record in the source's log instead.
//!
//! This file has the target's side, and what both sides share. `source` has the source's side, and `outcome` and
//! `waiting` follow an action after it was sent.

mod outcome;
mod source;
mod waiting;

pub use self::waiting::{FollowUp, FollowUpStep, GiveUpCommand, GiveUpWrite, Repeat};

use super::{Activity, Facts, Mail, Operation, UpdateTwin};
use crate::alarm::{Alarm, BUDGET_DELAY_MS, Budget, Severity, Step, Targets};
use crate::broker::{Account, BrokerWrite, RelayBatch, Wakeup};
use crate::command::{Expiry, NewCommand};
use crate::device::Device;
use crate::document::{self, Object};
use crate::event::Event;
use crate::ids::{CommandId, DeviceId, Etag, LogTime, Offset, ShardCount, ShardId, stable_hash};
use crate::mailbox::FinalStatus;
use crate::message::Item;
use crate::restore::Restore;
use crate::shard::action::{
    ActionRecord, ActionRequest, ActionResult, Control, Latching, RemoteAction, SentAction,
};
use crate::shard::effect::Effect;
use crate::subject::Subject;

/// Follows the name of a rule in the name of the alarm for its failed actions.
const FAILED_ACTION: &str = ":@action";
/// The sources that a target tells apart, for each rule. It only counts further ones.
const HOLDERS_MAX: usize = 64;
/// What an action counts in an outbox besides its command and its patch.
const ACTION_BYTES: u64 = 512;
const NOT_FOR_ASSETS: &str = "an asset takes no actions: send them to its members with toInput";
const OVER_BUDGET: &str = "the rule has used up its budget for this device";
const TOO_OFTEN: &str = "switches too often, so each of its actions waits ten seconds";
const PACED: &str = "switches too often, so its actions are at least ten seconds apart";
/// How often a rule without `onClear` acts beyond the default budget.
pub const PACE: Budget = Budget { count: 1, per_ms: BUDGET_DELAY_MS };
const NOT_DELIVERED: &str = "the command of the raise has not reached this device";
const WITHHELD: &str =
    "a source has an alarm, but a halt, an edit or a restore has kept its action from this device";
const LEFT_AS_IT_IS: &str = "the last source has released this device without onClear, so it stays as the raise has left it";

impl Control {
    fn is_latched(&self) -> bool {
        !self.holders.is_empty() || self.more_holders > 0
    }

    /// A restore can lose the relay batch that releases a target. So the target forgets its holders, and the sources latch it again.
    fn follow_restore(&mut self, at: LogTime) {
        if self.restored < at {
            self.holders.clear();
            (self.more_holders, self.restored, self.awaited) = (0, at, None);
            self.tracked = None;
        }
    }

    fn latch(&mut self, holder: u64, latching: Latching) {
        if latching == Latching::No || self.holders.contains(&holder) {
            return;
        }
        if self.more_holders == 0 && self.holders.len() < HOLDERS_MAX {
            self.holders.insert(holder);
        } else if latching == Latching::Begins {
            self.more_holders += 1;
        }
    }

    /// Counts an action, unless the budget is used up.
    fn spend(&mut self, budget: Budget, at: LogTime) -> bool {
        let is_allowed = self.spending.spend(budget, at);
        self.spent_until = self.spending.since.plus_ms(budget.per_ms);
        is_allowed
    }

    /// Fails with the reason if `onClear` is not due.
    fn release(&mut self, holder: u64) -> Result<(), &'static str> {
        if !self.holders.remove(&holder) {
            self.more_holders = self.more_holders.saturating_sub(1);
        }
        if self.is_latched() {
            Err("the alarm of another device lasts")
        } else if std::mem::take(&mut self.has_acted) {
            Ok(())
        } else {
            Err("the raise has not acted on this device")
        }
    }

    /// The command that `onClear` depends on, if it has never left the mailbox.
    fn unsent(&self, subject: &Subject<'_>) -> Option<CommandId> {
        let (_, id) = self.awaited.as_ref().filter(|_| self.needs_delivery)?;
        subject.waiting_commands().any(|it| it.id == *id && it.deliveries == 0).then(|| id.clone())
    }

    /// Cancels that command. True: there was one, so `onClear` has nothing to undo.
    fn cancel_unsent(&self, subject: &mut Subject<'_>) -> bool {
        let Some(id) = self.unsent(subject) else { return false };
        // This fails if the command has expired. The mailbox's timers then end it in the same change.
        subject.mail(|mailbox| mailbox.cancel(&id)).ok();
        true
    }

    /// Like [`Self::perform`], for a raise. `follows_raise`: an earlier raise has acted, and `onClear` has not run since.
    fn raise(
        &mut self,
        deed: Deed<'_>,
        follows_raise: bool,
        subject: &mut Subject<'_>,
    ) -> (bool, ActionResult) {
        // It can replace the command of the last `onClear`. The device then stays as an earlier raise has left it.
        let replaces =
            deed.command.is_some_and(|new| subject.waiting_commands().any(|it| it.key == new.key));
        let is_first = self.unsent(subject).is_some() || !(follows_raise || replaces);
        let (has_acted, result) = self.perform(deed, subject);
        self.needs_delivery |= has_acted && is_first && deed.desired.is_none();
        (has_acted, result)
    }

    /// Also returns whether the device has changed: it can take the patch and refuse the command.
    fn perform(&mut self, deed: Deed<'_>, subject: &mut Subject<'_>) -> (bool, ActionResult) {
        if let Some(patch) = deed.desired {
            if let Err(refusal) = UpdateTwin::merge(None, Some(patch.clone())).apply(subject) {
                return (false, refused(&refusal.to_string()));
            }
            self.needs_delivery = false;
        }
        if let Some(command) = deed.command {
            if let Err(refusal) = subject.mail(|mailbox| mailbox.send(command)) {
                return (deed.desired.is_some(), refused(&refusal.to_string()));
            }
            self.awaited = Some((deed.rule.to_owned(), command.id.clone()));
            self.needs_delivery = false;
        }
        (true, self.track(deed, subject))
    }
}

/// What a rule sends to one device.
#[derive(Clone, Copy)]
struct Deed<'a> {
    rule: &'a str,
    command: Option<&'a NewCommand>,
    desired: Option<&'a Object>,
    tracking: Option<Tracking>,
}

/// What the record of an outcome repeats of its action.
#[derive(Clone, Copy)]
struct Tracking {
    is_on_clear: bool,
    cause: Option<(ShardId, Offset)>,
    may_repeat: Option<bool>,
}

impl Device {
    /// Whether a rule awaits the end of a command. Then each change of the mailbox needs the alarms, too.
    pub fn has_awaited_command(&self) -> bool {
        self.controls.iter().flatten().any(|it| it.awaited.is_some())
    }
}

/// Why the target may lack a command that has ended in this way. `None`: it has the command, or the command was withdrawn.
fn loss(ending: FinalStatus) -> Option<&'static str> {
    match ending {
        FinalStatus::Expired => Some("its command has expired in the mailbox"),
        FinalStatus::DeliveryCountExceeded => Some("the device has not confirmed its command"),
        FinalStatus::Rejected => Some("the device has rejected its command"),
        FinalStatus::Completed
        | FinalStatus::Purged
        | FinalStatus::Cancelled
        | FinalStatus::Superseded => None,
    }
}

/// Whether the device has certainly not run a command. It may reject the repeat of a command that it has run.
fn was_not_run(ending: FinalStatus, deliveries: u32) -> bool {
    deliveries == 0 || (ending == FinalStatus::Rejected && deliveries == 1)
}

impl RemoteAction {
    fn action(&self) -> Option<&SentAction> {
        match &self.request {
            ActionRequest::Raise(action, _) | ActionRequest::Clear(action) => Some(&**action),
            ActionRequest::Release
            | ActionRequest::Missing
            | ActionRequest::Latch(_)
            | ActionRequest::Withheld => None,
        }
    }

    /// `None`: it sends nothing to a device.
    pub fn action_mut(&mut self) -> Option<&mut SentAction> {
        match &mut self.request {
            ActionRequest::Raise(action, _) | ActionRequest::Clear(action) => Some(&mut **action),
            ActionRequest::Release
            | ActionRequest::Missing
            | ActionRequest::Latch(_)
            | ActionRequest::Withheld => None,
        }
    }

    pub(crate) fn bytes(&self) -> u64 {
        let command = self.action().and_then(|it| it.command.as_ref());
        let desired = self.action().and_then(|it| it.desired.as_ref());
        ACTION_BYTES
            + command.map_or(0, |it| it.message.bytes())
            + desired.map_or(0, document::json_size) as u64
    }

    pub(super) fn facts(&self) -> Facts<'_> {
        let command = self.action().and_then(|it| it.command.as_deref());
        // `onClear` looks for the command of its raise.
        let is_on_clear = matches!(self.request, ActionRequest::Clear(_));
        let otherwise = if is_on_clear { Mail::IfAnyWait } else { Mail::Untouched };
        Facts {
            alarms: true,
            twin: self.action().is_some_and(|it| it.desired.is_some()),
            mail: command.map_or(otherwise, Mail::MetBy),
            activity: Activity::IfSent,
            ..Facts::NONE
        }
    }

    /// It is never refused, because the relay returns no answer to the sender.
    pub(super) fn arrive(&self, subject: &mut Subject<'_>) {
        let cause = Cause { rule: &self.rule, origin: self.origin };
        let meant = self.action().and_then(|it| it.generation);
        let exists =
            subject.device().is_ok_and(|it| meant.is_none_or(|meant| meant == it.generation));
        // A history cutoff has overtaken the relay's check of the scope. A latch still counts, because the scope may still cover the device.
        let start = subject.start();
        let is_stale = self.checked_start.is_some_and(|checked| checked < start.offset);
        let is_outside = self.is_outside || (is_stale && self.action().is_some());
        if is_outside
            && exists
            && matches!(self.request, ActionRequest::Clear(_) | ActionRequest::Release)
        {
            // The target may return to the scope, and must not be latched then.
            cause.control(subject, |control, _| control.release(self.holder()).is_ok());
        }
        if is_outside || !exists {
            if self.action().is_some() {
                cause.send(&self.sender, self.shards, ActionRequest::Missing, subject);
            }
            return;
        }
        if self.request == ActionRequest::Missing {
            return cause.fail("a target of the rule does not exist", subject);
        }
        let result = cause.control(subject, |control, subject| self.decide(control, subject));
        if let Some(result) = result {
            let is_on_clear = !matches!(self.request, ActionRequest::Raise(..));
            let action = self.action().filter(|it| !it.is_empty());
            let record = ActionRecord {
                cause: action.map(|it| (ShardId::of(&self.sender, self.shards), it.record)),
                ..cause.record(is_on_clear, result, action.and_then(|it| it.command.as_deref()))
            };
            cause.conclude(record, subject);
        }
    }

    fn holder(&self) -> u64 {
        stable_hash(self.sender.as_str().bytes())
    }

    fn decide(&self, control: &mut Control, subject: &mut Subject<'_>) -> Option<ActionResult> {
        let holder = self.holder();
        match &self.request {
            ActionRequest::Latch(restored) => {
                control.follow_restore(*restored);
                control.latch(holder, Latching::Begins);
                None
            }
            ActionRequest::Withheld => {
                // The `onClear` of another source may have overtaken the latch. A halt forbids undoing it.
                if !control.has_acted {
                    Cause { rule: &self.rule, origin: self.origin }.fail(WITHHELD, subject);
                }
                None
            }
            ActionRequest::Raise(action, latching) => {
                control.latch(holder, *latching);
                if let Some(obstacle) = action.obstacle(subject) {
                    return Some(obstacle);
                }
                // Either action of a rule with `onClear` may be the safe one.
                let is_limited = *latching == Latching::No && action.is_paced.is_none();
                if is_limited && !control.spend(action.at_most, subject.at) {
                    return Some(refused(OVER_BUDGET));
                }
                let (command, follows_raise) = (action.command_at(subject.at), control.has_acted);
                let deed = self.deed(action, command.as_deref());
                let (has_acted, result) = control.raise(deed, follows_raise, subject);
                control.has_acted |= has_acted && control.is_latched();
                Some(result)
            }
            ActionRequest::Clear(action) if action.is_empty() => {
                control.release(holder).is_ok().then(|| refused(LEFT_AS_IT_IS))
            }
            ActionRequest::Clear(action) => Some(match control.release(holder) {
                Ok(()) => self.clear(action, control, subject),
                Err(reason) => ActionResult::Skipped(reason.to_owned()),
            }),
            ActionRequest::Release | ActionRequest::Missing => {
                let is_due = control.release(holder).is_ok();
                is_due.then(|| ActionResult::Skipped(LEFT_AS_IT_IS.to_owned()))
            }
        }
    }

    fn clear(
        &self,
        action: &SentAction,
        control: &mut Control,
        subject: &mut Subject<'_>,
    ) -> ActionResult {
        if control.cancel_unsent(subject) {
            return ActionResult::Skipped(NOT_DELIVERED.to_owned());
        }
        if let Some(obstacle) = action.obstacle(subject) {
            return obstacle;
        }
        let command = action.command_at(subject.at);
        control.perform(self.deed(action, command.as_deref()), subject).1
    }

    fn deed<'a>(&'a self, action: &'a SentAction, command: Option<&'a NewCommand>) -> Deed<'a> {
        let is_on_clear = matches!(self.request, ActionRequest::Clear(_));
        let cause = Some((ShardId::of(&self.sender, self.shards), action.record));
        let may_repeat = action.may_repeat;
        let tracking = action.is_tracked.map(|_| Tracking { is_on_clear, cause, may_repeat });
        Deed { rule: &self.rule, command, desired: action.desired.as_ref(), tracking }
    }
}

impl SentAction {
    fn is_empty(&self) -> bool {
        self.command.is_none() && self.desired.is_none()
    }

    fn obstacle(&self, subject: &Subject<'_>) -> Option<ActionResult> {
        if self.expires <= subject.at {
            Some(ActionResult::Expired)
        } else if is_asset(subject) {
            Some(refused(NOT_FOR_ASSETS))
        } else if self.desired.is_some() && subject.stream.restore().is_some_and(Restore::is_paused)
        {
            Some(refused("the hub is paused after a restore"))
        } else {
            self.refusal.as_deref().map(refused)
        }
    }

    /// Its command, which expires with it.
    fn command_at(&self, at: LogTime) -> Option<Box<NewCommand>> {
        let mut command = self.command.clone()?;
        // The time of this shard may be behind that of the source.
        let ms = self.expires.since_ms(at).min(command.limits.ttl_ms_max);
        command.expiry = Expiry::After { ms };
        Some(command)
    }
}

fn is_asset(subject: &Subject<'_>) -> bool {
    subject.device().is_ok_and(|it| it.asset.is_some())
}

fn refused(reason: &str) -> ActionResult {
    ActionResult::Refused(reason.to_owned())
}

/// The rule that acts.
#[derive(Clone, Copy)]
struct Cause<'a> {
    rule: &'a str,
    origin: Etag,
}

impl Cause<'_> {
    /// Changes what the device remembers of the rule.
    fn control<T>(
        self,
        subject: &mut Subject<'_>,
        change: impl FnOnce(&mut Control, &mut Subject<'_>) -> T,
    ) -> T {
        let mut all = subject.device().ok().and_then(|it| it.controls.clone()).unwrap_or_default();
        let known = all.iter().position(|it| it.origin == self.origin);
        let mut control = known.map(|place| all.remove(place)).unwrap_or_default();
        control.origin = self.origin;
        control.follow_restore(subject.stream.restore().map(|it| it.at).unwrap_or_default());
        let answer = change(&mut control, subject);
        all.push(control);
        let tracking = all.iter_mut().rev().filter(|it| it.tracked.is_some());
        tracking.skip(outcome::TRACKED_MAX).for_each(|it| it.tracked = None);
        all.retain(|it| {
            let is_awaiting = it.awaited.is_some() || it.tracked.is_some();
            it.is_latched() || it.spent_until > subject.at || is_awaiting
        });
        let controls = (!all.is_empty()).then_some(all);
        if subject.device().is_ok_and(|it| it.controls != controls) {
            subject.device_mut().controls = controls;
        }
        answer
    }

    /// A relay batch for the sender's own shard uses the relay, too, because the relay checks the target's model.
    fn send(
        self,
        to: &DeviceId,
        shards: ShardCount,
        request: ActionRequest,
        from: &mut Subject<'_>,
    ) {
        let (rule, origin, sender) = (self.rule.to_owned(), self.origin, from.id.clone());
        let action = RemoteAction {
            rule,
            origin,
            sender,
            shards,
            request,
            is_outside: false,
            checked_start: None,
        };
        let action = Some(Box::new(action));
        let account = Account::of(to, false);
        let relay_batch =
            RelayBatch { key: to.clone(), account, posts: Vec::new(), action, named: None };
        let home = ShardId::of(to, shards);
        let number = from.stream.relays().issue(home, &relay_batch, from.at);
        from.write_broker(BrokerWrite::RelayBatch(home, number, relay_batch));
        from.tell([Effect::Wakeup(Wakeup::Relay)]);
    }

    /// Releases the targets that are not in `kept`.
    fn release(self, held: Option<&Targets>, kept: Option<&Targets>, subject: &mut Subject<'_>) {
        let Some(held) = held else { return };
        for target in held.ids().filter(|target| !has(kept, target)) {
            self.send(target, held.shards, ActionRequest::Release, subject);
        }
    }

    /// Like `release`, but a target that now misses its `onClear` raises an alarm.
    fn abandon(self, held: Option<&Targets>, kept: Option<&Targets>, subject: &mut Subject<'_>) {
        let Some(held) = held else { return };
        let nothing = SentAction {
            command: None,
            desired: None,
            at_most: Budget { count: 1, per_ms: 1 },
            expires: subject.at,
            record: Offset::default(),
            refusal: None,
            generation: None,
            is_tracked: None,
            is_paced: None,
            may_repeat: None,
        };
        for target in held.ids().filter(|target| !has(kept, target)) {
            let request = ActionRequest::Clear(Box::new(nothing.clone()));
            self.send(target, held.shards, request, subject);
        }
    }

    fn record(
        self,
        is_on_clear: bool,
        result: ActionResult,
        command: Option<&NewCommand>,
    ) -> ActionRecord {
        let is_given =
            matches!(result, ActionResult::Sent | ActionResult::Done | ActionResult::Pending);
        ActionRecord {
            rule: self.rule.to_owned(),
            is_on_clear,
            result,
            command: command.filter(|_| is_given).map(|it| it.id.clone()),
            cause: None,
            source: None,
            trigger: None,
        }
    }

    /// Logs an action. A failure raises an alarm, and the next success clears it.
    fn conclude(self, record: ActionRecord, subject: &mut Subject<'_>) {
        let result = record.result.clone();
        subject.notify(Event::RuleActed(Box::new(record)));
        match result {
            ActionResult::Refused(reason) | ActionResult::Failed(reason) => {
                self.fail(&reason, subject);
            }
            ActionResult::Expired => self.fail("it has expired on its way", subject),
            ActionResult::Done | ActionResult::Pending | ActionResult::Confirmed => {
                self.end_failure(subject);
            }
            ActionResult::Sent | ActionResult::Skipped(_) => {}
        }
    }

    fn end_failure(self, subject: &mut Subject<'_>) {
        if subject.controls().any(|it| it.origin == self.origin && it.is_in_doubt()) {
            return;
        }
        // The actions of a rule that switches too often succeed, so only a person clears that alarm.
        let failure = self
            .open_failure(subject)
            .filter(|it| !it.text.ends_with(TOO_OFTEN) && !it.text.ends_with(PACED));
        if let Some(mut alarm) = failure {
            let step = alarm.end(subject.stream.next, subject.at);
            subject.store(step, alarm);
        }
    }

    fn failure_name(self) -> String {
        format!("{}{FAILED_ACTION}", self.rule)
    }

    fn open_failure(self, subject: &Subject<'_>) -> Option<Alarm> {
        subject.alarm(&self.failure_name()).filter(|alarm| alarm.is_open()).cloned()
    }

    fn fail(self, reason: &str, subject: &mut Subject<'_>) {
        let text = format!("an action of the rule {} has failed: {reason}", self.rule);
        let advice = if self.tracked(subject).is_some() {
            "Check the state of the device. Its log has the action, and its outcome."
        } else {
            "Check the state of the rule's targets. The rule does not repeat an action."
        };
        self.report(text, advice, subject);
    }

    fn report_switching(self, what: &str, subject: &mut Subject<'_>) {
        let advice = "Widen the gap between the rule's conditions, add `for`, or raise its budget.";
        self.report(format!("the rule {} {what}", self.rule), advice, subject);
    }

    /// The alarm is open but not active, because no condition keeps it. So the rules do not withdraw it.
    fn report(self, text: String, advice: &str, subject: &mut Subject<'_>) {
        let open = self.open_failure(subject);
        let step = open.is_none().then_some(Step::Raised);
        let alarm = open.unwrap_or_else(|| Alarm {
            is_active: false,
            cause: subject.stream.next,
            ..Alarm::new(&self.failure_name(), self.origin, Severity::High, subject.at)
        });
        subject.store(step, Alarm { text, advice: advice.to_owned(), ..alarm });
    }
}

fn has(targets: Option<&Targets>, device: &DeviceId) -> bool {
    targets.is_some_and(|it| it.has(device))
}

impl Subject<'_> {
    /// Raises the alarm of a failed action for each awaited command that this change has ended without success.
    /// A raise whose only command was certainly not run counts as not acted.
    pub(crate) fn report_lost_commands(&mut self) {
        let ended = |item: &Item| {
            let Item::Event(Event::CommandEnded { command, ending, deliveries }) = item else {
                return None;
            };
            Some((command.clone(), *ending, *deliveries))
        };
        let ended: Vec<_> = self.applied.appended.iter().filter_map(ended).collect();
        if ended.is_empty() || self.device().is_err() {
            return;
        }
        let restored = self.stream.restore().map(|it| it.at).unwrap_or_default();
        let mut lost = Vec::new();
        for control in self.device_mut().controls.iter_mut().flatten() {
            for (command, ending, deliveries) in &ended {
                let awaited = control.awaited.take_if(|it| it.1 == *command);
                let Some((rule, _)) = awaited else { continue };
                let needs_delivery = std::mem::take(&mut control.needs_delivery);
                // A restore may have lost the record of its delivery (P12).
                if control.restored >= restored {
                    let is_void = needs_delivery && was_not_run(*ending, *deliveries);
                    control.has_acted &= !is_void;
                    lost.push((rule, control.origin, is_void, command, *ending));
                }
            }
        }
        for (rule, origin, is_void, command, ending) in lost {
            // Without targets, the alarm remembers that its raise has acted.
            if is_void
                && let Some(alarm) = self.alarms_mut().get_mut(&rule)
                && alarm.origin == origin
            {
                alarm.pending_clear.take_if(|it| it.targets.is_none());
            }
            let cause = Cause { rule: &rule, origin };
            if !cause.follow_command(command, ending, self)
                && let Some(reason) = loss(ending)
            {
                cause.fail(reason, self);
            }
        }
    }
}

#[cfg(test)]
mod tests;
