//! The source's side of a rule's actions: it spends the budget, acts at a raise and at its end, and tells the targets.

mod withheld;

use super::{Cause, Deed, NOT_DELIVERED, NOT_FOR_ASSETS, OVER_BUDGET, has, is_asset, refused};
use crate::alarm::{Alarm, Alarms, BUDGET_DELAY_MS, PendingClear, Response, Targets};
use crate::device::DeviceRef;
use crate::history_cutoff::CHANGED_CUSTOMER;
use crate::ids::{LogTime, Offset, ShardId};
use crate::operations::Raise;
use crate::restore::Restore;
use crate::shard::action::{
    ActionPlan, ActionRecord, ActionRequest, ActionResult, Latching, SentAction,
};
use crate::subject::Subject;

const NO_ROOM: &str = "too much waits for the shard of a target";
const HALTED: &str = "automatic commands are stopped";

fn has_room(targets: &Targets, subject: &Subject<'_>) -> bool {
    let mut homes = targets.ids().map(|it| ShardId::of(it, targets.shards));
    let relays = subject.stream.broker.as_ref();
    relays.is_none_or(|relays| homes.all(|home| relays.check_room(home).is_ok()))
}

impl Raise {
    /// Whether it has only the targets that are known so far, and its actions still wait.
    pub(in crate::shard::operations) fn only_latches(&self) -> bool {
        let has_targets = self.plan.as_ref().is_some_and(|it| it.targets.is_some());
        has_targets && self.command.is_none() && self.desired.is_none()
    }

    fn targets_to_latch(&self) -> Option<&Targets> {
        self.plan.as_deref().filter(|it| it.has_on_clear)?.targets.as_ref()
    }

    fn deed<'a>(&'a self, cause: Cause<'a>, is_on_clear: bool) -> Deed<'a> {
        let (command, desired) = (self.command.as_deref(), self.desired.as_ref());
        let may_repeat = self.plan.as_ref().and_then(|plan| plan.may_repeat);
        let tracking = super::Tracking { is_on_clear, cause: None, may_repeat };
        let tracking = self.is_tracked().then_some(tracking);
        Deed { rule: cause.rule, command, desired, tracking }
    }

    /// Whether it needs the second feature level.
    pub(crate) fn is_tracked(&self) -> bool {
        self.plan.as_ref().is_some_and(|plan| plan.is_tracked.is_some())
    }

    pub(in crate::shard::operations) fn is_ending(&self) -> bool {
        self.plan.as_ref().is_some_and(|plan| plan.is_ending.is_some())
    }

    /// Latches the targets for a raise that does not act. Otherwise the end of another source's alarm would run `onClear`.
    ///
    /// A full outbox takes these relay batches, too. A source latches each target only once, because its `onClear` waits for room.
    pub(in crate::shard::operations) fn latch_targets(
        &self,
        alarm: &mut Alarm,
        subject: &mut Subject<'_>,
    ) {
        let Some(targets) = self.targets_to_latch().filter(|it| !it.devices.is_empty()) else {
            return;
        };
        let cause = Cause { rule: &alarm.rule, origin: alarm.origin };
        let held = alarm.pending_clear.as_ref().and_then(|it| it.targets.as_ref());
        let restored = subject.stream.restore().map(|it| it.at).unwrap_or_default();
        for target in targets.ids().filter(|target| !has(held, target)) {
            cause.send(target, targets.shards, ActionRequest::Latch(restored), subject);
        }
        let mut all = targets.clone();
        let former = held.into_iter().flat_map(|it| &it.devices);
        all.devices.extend(former.filter(|it| !targets.has(&it.id)).cloned());
        let pending = PendingClear { targets: Some(all), is_held: false };
        alarm.pending_clear = Some(Box::new(pending));
    }

    /// Latches the targets for a raise that will never act, and tells them so. If it cannot tell them, the source gets the alarm.
    pub(in crate::shard::operations) fn withhold(
        &self,
        alarm: &mut Alarm,
        subject: &mut Subject<'_>,
    ) {
        self.latch_targets(alarm, subject);
        let Some(targets) = self.targets_to_latch() else { return };
        let cause = Cause { rule: &alarm.rule, origin: alarm.origin };
        if let Some(reason) = &self.refusal {
            cause.fail(reason, subject);
        } else if has_room(targets, subject) {
            for target in targets.ids() {
                cause.send(target, targets.shards, ActionRequest::Withheld, subject);
            }
        } else {
            cause.fail(NO_ROOM, subject);
        }
    }

    /// Latches the targets of an active alarm whose actions must still wait, or do not wait any more.
    pub(in crate::shard::operations) fn latch_later(
        &self,
        alarm: &mut Alarm,
        subject: &mut Subject<'_>,
    ) {
        if alarm.response == Response::Waiting {
            self.latch_targets(alarm, subject);
        } else if !self.only_latches() {
            // It latches all targets at once, because a new leader would not search for the rest.
            self.withhold(alarm, subject);
        }
        if let Some(reason) = self.refusal.as_deref().filter(|_| self.only_latches()) {
            Cause { rule: &alarm.rule, origin: alarm.origin }.fail(reason, subject);
        }
    }

    /// Why it cannot act. If its targets are unknown, no target can report that, so the source gets the alarm of a failed action.
    pub(in crate::shard::operations) fn refuse(
        &self,
        alarm: &Alarm,
        subject: &mut Subject<'_>,
    ) -> Option<String> {
        let has_targets = self.plan.as_ref().is_some_and(|plan| plan.targets.is_some());
        if !has_targets && is_asset(subject) {
            return Some(NOT_FOR_ASSETS.to_owned());
        }
        let has_scope = alarm.rule.contains('@');
        if !has_targets && alarm.is_former.is_some() && has_scope {
            return Some(CHANGED_CUSTOMER.to_owned());
        }
        let reason = self.refusal.clone()?;
        if has_targets {
            Cause { rule: &alarm.rule, origin: alarm.origin }.fail(&reason, subject);
        }
        Some(reason)
    }

    /// Counts the raise in the budget of the source. `Some`: it does not act now.
    ///
    /// The budget only delays a rule with `onClear`, because either of its actions may be the safe one.
    pub(in crate::shard::operations) fn spend(
        &self,
        alarm: &mut Alarm,
        subject: &mut Subject<'_>,
    ) -> Option<Response> {
        if self.plan.as_ref().is_some_and(|plan| plan.is_paced.is_some()) {
            return self.pace(alarm, subject);
        }
        if alarm.delayed_until.is_some() || alarm.spending.spend(self.at_most, subject.at) {
            return None;
        }
        if !self.plan.as_ref().is_some_and(|plan| plan.has_on_clear) {
            return Some(Response::OverBudget);
        }
        Cause { rule: &alarm.rule, origin: alarm.origin }
            .report_switching(super::TOO_OFTEN, subject);
        if alarm.response == Response::Waiting {
            // It has waited already, for another reason.
            alarm.delayed_until = Some(subject.at);
            return None;
        }
        alarm.delayed_until = Some(subject.at.plus_ms(BUDGET_DELAY_MS));
        self.latch_targets(alarm, subject);
        Some(Response::Waiting)
    }

    /// Beyond the default budget, an action waits until ten seconds after the last such one, or until its alarm ends.
    fn pace(&self, alarm: &mut Alarm, subject: &mut Subject<'_>) -> Option<Response> {
        let cause = Cause { rule: &alarm.rule, origin: alarm.origin };
        if alarm.delayed_until.is_none() {
            if alarm.spending.spend(self.at_most, subject.at) {
                return None;
            }
            cause.report_switching(super::PACED, subject);
        }
        let due = cause.control(subject, |control, subject| {
            let is_due = control.spend(super::PACE, subject.at) || self.is_ending();
            (!is_due).then_some(control.spent_until)
        })?;
        alarm.delayed_until = Some(due);
        Some(Response::Waiting)
    }

    /// Logs the response to a raise. The actions on targets have their records already.
    pub(in crate::shard::operations) fn log_response(
        &self,
        response: &Response,
        alarm: &Alarm,
        subject: &mut Subject<'_>,
    ) {
        let has_targets = self.plan.as_ref().is_some_and(|plan| plan.targets.is_some());
        // A visible alarm shows these itself, and neither is a failure.
        let is_expected = *response == Response::Halted
            || matches!(response, Response::Refused(reason) if reason == CHANGED_CUSTOMER);
        if alarm.is_visible() && (is_expected || !self.is_tracked()) {
            return;
        }
        let result = match response {
            Response::Done if !has_targets && self.is_tracked() => ActionResult::Pending,
            Response::Done if !has_targets => ActionResult::Done,
            Response::Refused(reason) if !has_targets => refused(reason),
            Response::OverBudget => refused(OVER_BUDGET),
            // The rule has no alarm that would show it. Targets report it themselves.
            Response::Halted if !has_targets => refused(HALTED),
            Response::Halted => ActionResult::Skipped(HALTED.to_owned()),
            Response::None
            | Response::Done
            | Response::Refused(_)
            | Response::Waiting
            | Response::Skipped => return,
        };
        let cause = Cause { rule: &alarm.rule, origin: alarm.origin };
        cause.conclude(cause.record(false, result, self.command.as_deref()), subject);
    }

    /// Acts for a raise that the budget of the source allows.
    pub(in crate::shard::operations) fn act_by_plan(
        &self,
        plan: &ActionPlan,
        alarm: &mut Alarm,
        subject: &mut Subject<'_>,
    ) -> Response {
        let cause = Cause { rule: &alarm.rule, origin: alarm.origin };
        let held = alarm.pending_clear.as_ref().and_then(|it| it.targets.as_ref());
        let mut response = Response::Done;
        if let Some(targets) = &plan.targets {
            // The first relay batch of a latch needs no room: see `latch_targets`.
            let begins_latch = plan.has_on_clear && held.is_none();
            if !begins_latch && !has_room(targets, subject) {
                cause.fail(NO_ROOM, subject);
                self.latch_targets(alarm, subject);
                return Response::Refused(NO_ROOM.to_owned());
            }
            // A target that is still missing raises it again. A source that is a target, too, waits for the result.
            if !targets.has(subject.id) {
                cause.end_failure(subject);
            }
            let record = self.log_sending(cause, plan, false, subject);
            for DeviceRef { id: target, generation } in &targets.devices {
                let latching = match (plan.has_on_clear, has(held, target)) {
                    (false, _) => Latching::No,
                    (true, false) => Latching::Begins,
                    (true, true) => Latching::Continues,
                };
                let action = Box::new(SentAction {
                    generation: *generation,
                    ..self.sent(plan, record, subject.at)
                });
                cause.send(target, targets.shards, ActionRequest::Raise(action, latching), subject);
            }
        } else {
            let (deed, follows_raise) = (self.deed(cause, false), alarm.pending_clear.is_some());
            let (has_acted, result) = cause
                .control(subject, |control, subject| control.raise(deed, follows_raise, subject));
            if let ActionResult::Refused(reason) = result {
                response = Response::Refused(reason);
            } else {
                cause.end_failure(subject);
            }
            if !has_acted {
                return response;
            }
        }
        if plan.has_on_clear {
            cause.abandon(held, plan.targets.as_ref(), subject);
        } else {
            cause.release(held, None, subject);
        }
        let pending = || Box::new(PendingClear { targets: plan.targets.clone(), is_held: false });
        alarm.pending_clear = plan.has_on_clear.then(pending);
        response
    }

    /// Runs `onClear`, which `self` carries, on the devices that the raise latches and that the rule still names.
    /// `decided`: the cause of the decision.
    pub(in crate::shard::operations) fn act_on_clear(
        &self,
        decided: Offset,
        alarm: &mut Alarm,
        subject: &mut Subject<'_>,
    ) {
        let Some(mut pending) = alarm.pending_clear.take() else { return };
        // Other sources may not have renewed their latches yet.
        let is_renewing =
            pending.targets.is_some() && subject.stream.restore().is_some_and(Restore::is_paused);
        if is_renewing || self.is_paused(subject) {
            pending.is_held = true;
            alarm.pending_clear = Some(pending);
            return;
        }
        let lacks_room = pending.targets.as_ref().is_some_and(|it| !has_room(it, subject));
        if !pending.is_held && (lacks_room || alarm.is_delayed(subject.at)) {
            // The targets stay latched, and the runner decides again later.
            alarm.pending_clear = Some(pending);
            return;
        }
        let cause = Cause { rule: &alarm.rule, origin: alarm.origin };
        let held = pending.targets.as_ref();
        let is_alike = |plan: &&ActionPlan| plan.targets.is_some() == held.is_some();
        let Some(plan) = self.plan.as_deref().filter(|it| it.has_on_clear).filter(is_alike) else {
            return cause.release(held, None, subject);
        };
        let discards = subject.stream.restore().is_some_and(|it| it.discards_until.is_some());
        // The runner tests the scope again at the start's own item. A timer that fires before that item has the same cause.
        let start = subject.start();
        let is_former = !start.hides_nothing() && decided <= start.offset;
        let obstacle = if self.is_halted {
            Some(HALTED)
        } else if is_former && held.is_none() && alarm.rule.contains('@') {
            Some(CHANGED_CUSTOMER)
        } else if pending.is_held && discards {
            Some("discarded when the hub was resumed")
        } else {
            self.refusal.as_deref()
        };
        if obstacle.is_some() && held.is_some() && alarm.response != Response::Done {
            // Only a target knows whether another raise has acted.
            cause.abandon(held, None, subject);
        } else if let Some(reason) = obstacle {
            cause.release(held, None, subject);
            cause.conclude(cause.record(true, refused(reason), None), subject);
        } else if let Some(targets) = &plan.targets {
            let targets = held.filter(|_| targets.devices.is_empty()).unwrap_or(targets);
            cause.release(held, Some(targets), subject);
            let record = self.log_sending(cause, plan, true, subject);
            for target in targets.ids().filter(|target| has(held, target)) {
                let action = Box::new(self.sent(plan, record, subject.at));
                cause.send(target, targets.shards, ActionRequest::Clear(action), subject);
            }
        } else {
            let result = cause.control(subject, |control, subject| {
                if control.cancel_unsent(subject) {
                    ActionResult::Skipped(NOT_DELIVERED.to_owned())
                } else {
                    control.perform(self.deed(cause, true), subject).1
                }
            });
            cause.conclude(cause.record(true, result, self.command.as_deref()), subject);
        }
    }

    /// Returns the offset of the record.
    fn log_sending(
        &self,
        cause: Cause<'_>,
        plan: &ActionPlan,
        is_on_clear: bool,
        subject: &mut Subject<'_>,
    ) -> Offset {
        let offset = subject.stream.next;
        let record = cause.record(is_on_clear, ActionResult::Sent, self.command.as_deref());
        cause.conclude(ActionRecord { trigger: plan.trigger.clone(), ..record }, subject);
        offset
    }

    fn sent(&self, plan: &ActionPlan, record: Offset, at: LogTime) -> SentAction {
        SentAction {
            command: self.command.clone(),
            desired: self.desired.clone(),
            at_most: self.at_most,
            expires: at.plus_ms(plan.ttl_ms),
            record,
            refusal: None,
            generation: None,
            is_tracked: plan.is_tracked,
            is_paced: plan.is_paced,
            may_repeat: plan.may_repeat,
        }
    }
}

impl Subject<'_> {
    /// The rule does not watch the device any more. The condition may still hold, so `onClear` does not run.
    /// `is_intended`: a person has deleted or disabled the rule, so the targets raise no alarm.
    pub(in crate::shard::operations) fn forgo_on_clear(
        &mut self,
        alarm: &mut Alarm,
        is_intended: bool,
    ) {
        if let Some(pending) = alarm.pending_clear.take() {
            let cause = Cause { rule: &alarm.rule, origin: alarm.origin };
            if is_intended {
                cause.release(pending.targets.as_ref(), None, self);
            } else {
                cause.abandon(pending.targets.as_ref(), None, self);
            }
        }
    }

    /// Tells the targets which of its alarms have survived the restore at this time.
    pub(in crate::shard::operations) fn renew_latches(&mut self, restored: LogTime) {
        let alarms = self.alarms().into_iter().flat_map(Alarms::values);
        let held = |it: &Alarm| {
            let targets = it.pending_clear.as_ref()?.targets.clone()?;
            let has_responded = it.is_active && it.response != Response::Waiting;
            Some((it.rule.clone(), it.origin, targets, has_responded))
        };
        let holds: Vec<_> = alarms.filter_map(held).collect();
        for (rule, origin, targets, has_responded) in holds {
            let cause = Cause { rule: &rule, origin };
            for target in targets.ids() {
                cause.send(target, targets.shards, ActionRequest::Latch(restored), self);
                if has_responded {
                    cause.send(target, targets.shards, ActionRequest::Withheld, self);
                }
            }
        }
    }

    /// Forgoes `onClear` for all alarms of a device that is being deleted.
    pub(in crate::shard::operations) fn forgo_all_on_clear(&mut self) {
        let alarms = self.alarms().into_iter().flat_map(Alarms::values);
        let pending: Vec<_> = alarms.filter(|it| it.pending_clear.is_some()).cloned().collect();
        for mut alarm in pending {
            self.forgo_on_clear(&mut alarm, false);
            self.store(None, alarm);
        }
    }
}
