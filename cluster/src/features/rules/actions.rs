//! What a decision does to a device, as a change of its shard.

use std::collections::BTreeSet;

use bytes::Bytes;
use drover_core::definitions::Rule;
use drover_core::device::DeviceRef;
use drover_core::document::{Object, Value};
use drover_core::ids::{CommandId, DeviceId, LogTime, ShardId};
use drover_core::mailbox::{Ack, Expiry, NewCommand};
use drover_core::operations::{ActionPlan, Decide, Raise, Recorded, Targets, Verdict};
use drover_core::rules::{Decision, Timing, Transition, withdrawal};
use drover_core::run::Run;

use super::state::Rules;
use crate::config::CommandSettings;
use crate::wire::message::Content;
use crate::wire::{json, record};

/// The application property that names the rule of an automatic command.
const RULE: &str = "rule";
/// More than a log entry adds to its run.
const ENVELOPE_BYTES: usize = 1_024;

/// `group`: that of the device, if it holds a new alarm.
pub(super) fn decide(
    decision: &Decision,
    group: Option<DeviceId>,
    commands: &CommandSettings,
    rules: &Rules,
) -> Option<(DeviceRef, Decide)> {
    let Decision { rule, origin, cause, what, .. } = decision;
    let alarm = |rule: &Rule, text: &str| Raise {
        severity: rule.severity,
        text: text.to_owned(),
        advice: rule.advice.clone(),
        refusal: None,
        command: None,
        desired: None,
        at_most: rule.at_most,
        is_halted: rules.is_halted,
        shelved_until: None,
        group: group.clone(),
        plan: None,
        is_at_start: decision.is_at_start.then_some(true),
        is_hidden: (!rule.has_alarm).then_some(true),
        is_event: rule.is_per_event.then_some(true),
        evidence: None,
        unseen_since: None,
        is_for_scopes: decision.is_for_scopes.then_some(true),
    };
    let acting = |rule: &Rule, text: &str, body: Option<&Value>, desired: Option<&Object>| {
        let plan =
            if rule.needs_plan() { Some(plan(decision, rule, commands, rules)?) } else { None };
        let id = id(decision, plan.as_ref().and_then(|plan| plan.targets.as_ref()));
        Some(Box::new(Raise {
            command: body.map(|body| Box::new(command(&decision.rule, id, body, commands))),
            desired: desired.cloned(),
            plan: plan.map(Box::new),
            ..alarm(rule, text)
        }))
    };
    let with_actions =
        |rule: &Rule, text: &str| acting(rule, text, rule.command.as_ref(), rule.desired.as_ref());
    let mut cause = *cause;
    let verdict = match what {
        Transition::Raise { rule, text, timing, .. } => match timing {
            Timing::Now => Verdict::Raise(with_actions(rule, text)?),
            Timing::Over => Verdict::Raise(Box::new(alarm(rule, text))),
            // Its plan holds the targets while its actions wait.
            Timing::Late(at) if rule.latches_targets() => {
                Verdict::RaiseLate(acting(rule, text, None, None)?, *at, rule.acts())
            }
            Timing::Late(at) => Verdict::RaiseLate(Box::new(alarm(rule, text)), *at, rule.acts()),
        },
        Transition::Act(rule) => Verdict::Act(with_actions(rule, "")?),
        Transition::ActOnClear(rule) => {
            let body = rule.on_clear.as_ref().and_then(|it| it.command.as_ref());
            let desired = rule.on_clear.as_ref().and_then(|it| it.desired.as_ref());
            Verdict::ActOnClear(acting(rule, "", body, desired)?)
        }
        Transition::Record { rule, .. } if !rule.has_alarm => return None,
        Transition::Record { rule, first, periods, texts, .. } => {
            cause = *first;
            Verdict::Record(Box::new(recorded(decision, rule, periods, texts)))
        }
        Transition::Withhold => Verdict::Withhold,
        Transition::Deescalate => Verdict::Deescalate,
        Transition::Escalate(severity) => Verdict::Escalate(*severity),
        Transition::EscalateReturned(severity) => Verdict::EscalateReturned(*severity),
        Transition::Clear(late) => late.map_or(Verdict::Clear, Verdict::ClearLate),
        Transition::Withdraw => Verdict::Withdraw(withdrawal(&rules.definitions, *origin).into()),
        // Its review has taken its place.
        Transition::Backlog { .. } => return None,
    };
    let device = DeviceRef::new(decision.device.clone(), decision.generation);
    Some((device, Decide { rule: rule.clone(), origin: *origin, cause, verdict }))
}

fn recorded(
    decision: &Decision,
    rule: &Rule,
    periods: &[(LogTime, LogTime)],
    texts: &[String],
) -> Recorded {
    Recorded {
        severity: rule.severity,
        text: rule.general_text(),
        texts: (!texts.is_empty()).then(|| texts.to_vec()),
        advice: rule.advice.clone(),
        has_actions: rule.acts(),
        periods: periods.to_vec(),
        evidence: None,
        must_be_seen: None,
        is_for_scopes: decision.is_for_scopes.then_some(true),
    }
}

/// Drops the evidence of a run that would not fit into a log entry with it.
pub(super) fn fit(run: &mut Run, entry_bytes_max: usize) {
    if !run.decisions.is_empty() && record::size(run) + ENVELOPE_BYTES > entry_bytes_max {
        for (_, decide) in &mut run.decisions {
            decide.verdict.drop_evidence();
        }
    }
}

/// The devices that get the actions of a rule. `None`: the watched one. The runner adds those of `toInput` later.
fn targets(rule: &Rule) -> Option<BTreeSet<DeviceRef>> {
    rule.has_targets().then(|| rule.to.iter().cloned().map(DeviceRef::any).collect())
}

fn plan(
    decision: &Decision,
    rule: &Rule,
    commands: &CommandSettings,
    rules: &Rules,
) -> Option<ActionPlan> {
    let shards = rules.shards?;
    let mut trigger = decision.trigger.as_deref().cloned();
    if let Some(trigger) = &mut trigger {
        trigger.is_for_scopes = decision.is_for_scopes.then_some(true);
    }
    Some(ActionPlan {
        targets: targets(rule).map(|devices| Targets { devices, shards }),
        has_on_clear: rule.on_clear.is_some(),
        ttl_ms: commands.ttl_ms,
        trigger,
        ..ActionPlan::default()
    })
}

pub(super) fn command(
    rule: &str,
    id: CommandId,
    body: &Value,
    commands: &CommandSettings,
) -> NewCommand {
    let property = |name: &str, value: &str| (name.to_owned(), Some(value.to_owned()));
    let content = Content {
        body: Bytes::from(json::render_value(body)),
        system: vec![
            property("content-type", "application/json"),
            property("content-encoding", "utf-8"),
        ],
        application: vec![property(RULE, rule)],
    };
    NewCommand {
        id,
        // A newer command of the same rule says what counts now.
        key: Some(format!("rule/{rule}")),
        ack: Ack::None,
        expiry: Expiry::After { ms: commands.ttl_ms },
        not_before: None,
        message: content.encode(),
        limits: commands.limits,
    }
}

/// Each decision has its own time and place, so each command has its own id. A target gets commands from several shards.
fn id(decision: &Decision, targets: Option<&Targets>) -> CommandId {
    let Decision { device, rule, cause, at, what, .. } = decision;
    let shard =
        targets.map(|it| format!(".{}", ShardId::of(device, it.shards))).unwrap_or_default();
    let end = if matches!(what, Transition::ActOnClear(_)) { ".clear" } else { "" };
    let id = format!("{rule}.{cause}.{at}{shard}{end}");
    id.parse().expect("the names of definitions and numbers are made of characters for ids")
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use drover_core::change::{Change, StreamChange};
    use drover_core::definitions::{ACTIONS_BYTES_MAX, RULES_MAX, STATES_MAX};
    use drover_core::ids::{Etag, GenerationId, Offset, ShardCount};
    use drover_core::query::baseline::Baseline;
    use drover_core::query::baseline::extremes::Extremes;
    use drover_core::query::rule_condition::Memory;
    use drover_core::query::window::State;
    use drover_core::rules::age::{Age, Lagging};
    use drover_core::rules::timeline::{Disorder, Stall, Stretch, Timeline};
    use drover_core::run::Remembered;

    use super::super::reading::{ACTION_BYTES_AT_ONCE, STATES_AT_ONCE};
    use super::*;
    use crate::config::Limits;

    /// Larger than any real offset, etag or time.
    const LARGE: u64 = 1 << 48;

    fn longest_id() -> DeviceId {
        DeviceId::from_key(&format!("{0}/{0}", "d".repeat(128))).expect("legal")
    }

    fn bytes(
        decisions: Vec<(DeviceRef, Decide)>,
        remembered: Vec<(DeviceId, Vec<Remembered>)>,
    ) -> usize {
        let mut run = Run {
            number: 0,
            next: None,
            until: LogTime::default(),
            decisions,
            remembered,
            saved: None,
        };
        fit(&mut run, Limits::default().entry_bytes_max);
        record::encode(&Change::Stream(StreamChange::RunRules(Box::new(run)))).len()
    }

    #[test]
    fn the_decisions_on_one_message_fit_into_an_entry() {
        let empty = format!(r#","desired":{{"a":[{}]}}"#, ["[[]]", "1"].repeat(4_000).join(","));
        for members in [
            "",
            r#","command":1"#,
            r#","group":{"by":"tags.a"}"#,
            r#","command":1,"to":"pump""#,
            &empty,
        ] {
            let document = json::parse_object(format!(r#"{{"when":"x"{members}}}"#).as_bytes());
            let rule = Arc::new(Rule::parse(&document.expect("JSON")).expect("a rule"));
            let group = rule.group.as_ref().map(|_| longest_id());
            let decision = Decision {
                device: longest_id(),
                generation: GenerationId::new(LARGE),
                rule: "r".repeat(64),
                origin: Etag::new(LARGE),
                at: LogTime::new(LARGE),
                cause: Offset::new(LARGE),
                is_at_start: false,
                is_for_scopes: false,
                what: Transition::Raise {
                    rule,
                    text: String::new(),
                    timing: Timing::Now,
                    values: vec![("x".to_owned(), "9".repeat(500))],
                    measured: LogTime::new(LARGE),
                },
                trigger: None,
            };
            let rules = Rules { is_halted: true, shards: ShardCount::new(4), ..Rules::default() };
            let mut decided =
                decide(&decision, group, &CommandSettings::default(), &rules).expect("one");
            decision.what.add_evidence(&mut decided.1.verdict);
            let count = (ACTIONS_BYTES_MAX + ACTION_BYTES_AT_ONCE) / decision.action_bytes();
            let bytes = bytes(vec![decided; count], Vec::new());
            assert!(bytes <= Limits::default().entry_bytes_max, "{bytes} bytes with {members:.20}");
        }
    }

    #[test]
    fn what_rules_remember_of_one_device_fits_into_an_entry() {
        let at = LogTime::new(LARGE);
        let mut baseline = Baseline {
            at,
            known: u32::MAX,
            days: 200,
            changes: 200,
            repeats: 60_000,
            repeats_max: 60_000,
            extremes: Some(Extremes::default()),
            ..Baseline::default()
        };
        let Baseline { lately, before, step, newest, usual: [low, high], stay, jump, .. } =
            &mut baseline;
        for number in [
            lately,
            before,
            step,
            newest,
            low,
            high,
            &mut stay.today,
            &mut stay.usual,
            &mut jump.today,
            &mut jump.usual,
        ] {
            *number = 1.5;
        }
        let (message, lag_ms) = ((Offset::new(LARGE), at), LARGE);
        let disorder = Disorder {
            stall: Some(Stall { last: at, lag_ms, steady_ms: 1 << 20, total_ms: 1 << 20 }),
            distrust: None,
            age: Some(Age {
                is_stale: true,
                behind_ms: lag_ms,
                lagging: Some(Lagging {
                    last: (at, at),
                    lag_ms,
                    steady_ms: 1 << 20,
                    behind_ms_max: u64::MAX,
                }),
            }),
            backlog: Some(Stretch {
                first: message,
                last: message,
                latest: at,
                oldest: at,
                samples: 1 << 20,
            }),
        };
        let remembered = |states, disorder| Remembered {
            rule: Etag::new(LARGE),
            through: Offset::new(LARGE),
            at,
            when: Memory(vec![State::Baseline(Box::new(baseline.clone())); states]),
            until: Memory::default(),
            timeline: Some(Timeline { latest: at, lag_s: i32::MAX, disorder }),
        };
        let mut devices = vec![(longest_id(), vec![remembered(1, None)]); STATES_AT_ONCE - 1];
        devices.push((
            longest_id(),
            vec![remembered(STATES_MAX / RULES_MAX, Some(disorder)); RULES_MAX],
        ));
        let bytes = bytes(Vec::new(), devices);
        assert!(bytes <= Limits::default().entry_bytes_max, "{bytes} bytes");
    }
}
