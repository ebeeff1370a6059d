//! Asks for the outcome of each action, and repeats the actions that a Modbus unit has missed (decision 126).

use drover_core::alarm::{Alarm, Response};
use drover_core::definitions::{Definition, Kind, Rule};
use drover_core::ids::{DeviceId, Etag};
use drover_core::level::FeatureLevel;
use drover_core::message::Source;
use drover_core::operations::{ActionPlan, FollowUp, FollowUpStep, Repeat, Verdict};
use drover_core::rules::backtest::explanation::{Explanation, Verdict as Found};
use drover_core::rules::{Decision, Transition};
use drover_core::tracked::{Progress, Tracked};

use super::{Explain, actions};
use crate::error::Error;
use crate::hub::cluster::Cluster;
use crate::reads::alarms::GetAlarms;
use crate::shard::leader::ShardLeader;

const DEVICES_AT_ONCE: u32 = 1_000;

/// Makes apply follow the action of a verdict to its outcome, once all nodes can do that.
/// `is_ending`: a later decision of the same run clears its alarm.
pub(super) fn track(
    leader: &ShardLeader,
    decision: &Decision,
    is_ending: bool,
    verdict: &mut Verdict,
) {
    if let Transition::Raise { rule, .. } | Transition::Act(rule) | Transition::ActOnClear(rule) =
        &decision.what
        && let Verdict::Raise(raise) | Verdict::Act(raise) | Verdict::ActOnClear(raise) = verdict
        && (raise.command.is_some() || raise.desired.is_some())
        && leader.shared.check_level(FeatureLevel::SECOND).is_ok()
    {
        let ttl_ms = leader.shared.config.commands.ttl_ms;
        let plan = raise
            .plan
            .get_or_insert_with(|| Box::new(ActionPlan { ttl_ms, ..ActionPlan::default() }));
        (plan.is_tracked, plan.is_paced) = (Some(true), rule.is_paced().then_some(true));
        if leader.shared.check_level(FeatureLevel::THIRD).is_ok() {
            plan.is_ending = plan.is_paced.filter(|_| is_ending);
            plan.may_repeat = matches!(decision.what, Transition::ActOnClear(_)).then_some(true);
        }
    }
}

impl Cluster {
    /// How long a command or a Modbus write may wait for its device.
    pub fn command_ttl_ms(&self) -> u64 {
        self.shared.config.commands.ttl_ms
    }

    /// Repeats the actions that a device has missed, if their rules still call for them. False: some must be considered again.
    pub async fn repeat_missed_actions(&self, target: &DeviceId) -> Result<bool, Error> {
        let mut is_settled = true;
        let mut controls = self.device(target).await?.controls.unwrap_or_default();
        // Of two rules that set one value, the later one must win again.
        controls.sort_by_key(|control| control.tracked.as_ref().map(|it| it.sent));
        for control in controls {
            let Some(missed) = control.tracked.filter(|it| it.progress == Progress::Missed) else {
                continue;
            };
            let (origin, sent) = (control.origin, missed.sent);
            let take = |step| self.ask(target, FollowUp { origin, sent, step });
            let taken = match Box::pin(self.next_step(target, origin, &missed)).await {
                Ok(Some(step)) => take(step).await,
                Ok(None) => {
                    is_settled = false;
                    continue;
                }
                Err(error) => Err(error),
            };
            match taken {
                // The source is gone, or the target's model refuses the action.
                Err(Error::Refused(_)) => take(FollowUpStep::Forgo).await?,
                Err(_) => is_settled = false,
                Ok(()) => {}
            }
        }
        Ok(is_settled)
    }

    /// `None`: a source may call for the action, but no fresh sample confirms that.
    async fn next_step(
        &self,
        target: &DeviceId,
        origin: Etag,
        missed: &Tracked,
    ) -> Result<Option<FollowUpStep>, Error> {
        let mut step = Some(FollowUpStep::Forgo);
        let definitions = self.shared.groups.definitions();
        let definition = definitions.get(Kind::Rule, &missed.rule).filter(|it| it.origin == origin);
        let is_halted = !definitions.all_of(Kind::Halt).is_empty();
        let Some(definition) = definition.filter(|_| !is_halted) else { return Ok(step) };
        let sources = match missed.cause {
            None => vec![target.clone()],
            // It was the last to release the target.
            Some(cause) if missed.is_on_clear => {
                Vec::from_iter(self.record_at(cause).await?.map(|it| it.device))
            }
            Some(_) => Box::pin(self.alarmed_by(&definition)).await?,
        };
        for source in &sources {
            match Box::pin(self.step_for(&definition, source, target, missed)).await {
                Ok(Some(FollowUpStep::Forgo)) | Err(Error::Refused(_)) => {}
                Ok(None) => step = None,
                decided => return decided,
            }
        }
        Ok(step)
    }

    /// The devices with an active alarm of a rule. A target stores no source, so this reads the alarms of all shards.
    async fn alarmed_by(&self, rule: &Definition) -> Result<Vec<DeviceId>, Error> {
        let (mut sources, mut from) = (Vec::new(), None);
        loop {
            let page = self.alarm_records(from, DEVICES_AT_ONCE).await?;
            let is_active = |it: &Alarm| it.is_active && it.origin == rule.origin;
            sources.extend(page.alarms.into_iter().filter(|it| is_active(&it.1)).map(|it| it.0));
            from = page.next;
            if from.is_none() {
                return Ok(sources);
            }
        }
    }

    /// Like [`Self::next_step`], by one source.
    async fn step_for(
        &self,
        definition: &Definition,
        source: &DeviceId,
        target: &DeviceId,
        missed: &Tracked,
    ) -> Result<Option<FollowUpStep>, Error> {
        let forgo = Ok(Some(FollowUpStep::Forgo));
        let mut versions = definition.rule().into_iter().flat_map(Rule::versions);
        let Some((rule, _)) = versions.find(|(_, share)| share.has(source)) else { return forgo };
        self.within(rule.scope.as_ref()).device(target).await?;
        let is_named = match &rule.to_input {
            _ if missed.cause.is_none() => !rule.has_targets(),
            Some(input) => self.asset_members(source.as_str(), input).await?.contains(target),
            None => rule.to.contains(target),
        };
        let (body, desired) = match &rule.on_clear {
            _ if !missed.is_on_clear => (&rule.command, &rule.desired),
            Some(on_clear) => (&on_clear.command, &on_clear.desired),
            None => return forgo,
        };
        let alarms = self.read(self.shard_of(source)?, GetAlarms(source.clone())).await?;
        // An alarm whose action waits is a newer one, and acts by itself.
        let has_acted = |it: &&Alarm| {
            if missed.is_on_clear {
                !it.is_active && it.pending_clear.is_none()
            } else {
                it.is_active && it.response != Response::Waiting
            }
        };
        let alarm = alarms.get(&missed.rule).filter(|it| it.origin == definition.origin);
        let Some(alarm) = alarm.filter(has_acted).filter(|_| is_named && rule.acts()) else {
            return forgo;
        };
        match Box::pin(self.is_confirmed(definition, rule, source, alarm)).await? {
            None => return forgo,
            Some(false) => return Ok(None),
            Some(true) => {}
        }
        let (name, commands) = (&missed.rule, &self.shared.config.commands);
        let id = format!("{name}.again.{}", self.now())
            .parse()
            .expect("a rule's name and a number make an id");
        Ok(Some(FollowUpStep::Repeat(Box::new(Repeat {
            command: body.as_ref().map(|body| actions::command(name, id, body, commands)),
            desired: desired.clone(),
            has_on_clear: rule.on_clear.is_some(),
        }))))
    }

    /// Whether fresh samples show the state of an alarm. `None`: the rule does not watch the source any more.
    ///
    /// It tests the rule on the stored samples, because its runner may not have read the first poll of a unit that has returned.
    async fn is_confirmed(
        &self,
        definition: &Definition,
        rule: &Rule,
        source: &DeviceId,
        alarm: &Alarm,
    ) -> Result<Option<bool>, Error> {
        if rule.source != Source::Telemetry {
            // An event is a change of state, and does not become stale.
            return Ok(Some(true));
        }
        let fresh_from = self.now().minus_ms(rule.stale_ms);
        // With `until`, only the sample that has raised the alarm may show that it is active.
        let needs_raise = rule.until.is_some() && alarm.is_active;
        let since = if needs_raise { alarm.raised.minus_ms(rule.stale_ms) } else { fresh_from };
        let part = Explain::Period { since, until: None };
        let found = self.explain_rule(definition.content.document(), source, part).await?;
        let Some(Explanation { changes, latest, .. }) = found else { return Ok(None) };
        let is_fresh = latest.is_some_and(|it| it.at > fresh_from);
        Ok(Some(changes.back().is_some_and(|now| {
            let is_shown = match now.verdict {
                Found::True => is_fresh || rule.watches_silent_devices(),
                Found::False => is_fresh,
                Found::OutsideHours => is_fresh || rule.follows_hours(),
                Found::Undefined | Found::Waiting => is_fresh && now.is_raised,
            };
            now.is_raised == alarm.is_active && is_shown
        })))
    }
}
