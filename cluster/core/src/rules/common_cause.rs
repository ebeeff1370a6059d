//! One alarm for a common cause (`docs/decisions/0026`).
//!
//! A pure planner: the suppressed alarms of all shards and the alarms of their groups go in, decisions come out. Each decision names the
//! state that it is about, so a repeated one has no effect. Carrying them out is the work of `features::rules::common_alarms`.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::withdrawal;
use crate::alarm::evidence::Evidence;
use crate::alarm::{Alarm, Common, DEVICE_REMOVED, Grouping};
use crate::definitions::{Definition, GroupBy, Rule};
use crate::ids::{DeviceId, Etag, LogTime, Offset, stable_hash};
use crate::operations::{Decide, Gather, Verdict};
use crate::outages::Outages;

/// Devices that the alarm of a group names. All are counted.
const NAMED_MAX: usize = 10;
/// Further devices whose hashes it stores. At nine bytes each, they fit into one log entry.
const UNNAMED_MAX: usize = 100_000;
/// Why an alarm with more devices than that has ended, if nothing else is known.
const TOO_MANY: &str = "too many devices to rule out a removal";
/// Alarms can be newer than the beginning of a survey, but not by more than this.
const AHEAD_MS_MAX: u64 = 600_000;

/// The suppressed alarms and the alarms of groups, by group and rule.
#[derive(Debug, Default)]
pub struct Survey {
    groups: BTreeMap<(DeviceId, String), Group>,
    /// Some alarms are missing, because their shard did not answer.
    is_partial: bool,
    /// Those of one shard, which stands for the hub. They postpone escalations.
    pub outages: Outages,
}

#[derive(Debug, Default)]
struct Group {
    /// It may have ended.
    alarm: Option<Alarm>,
    suppressed: Vec<Suppressed>,
    /// The devices whose suppressed alarm has ended.
    ended: Vec<DeviceId>,
    /// When a suppressed alarm was last cleared, and the reason if that was no recovery.
    last_end: Option<(LogTime, String)>,
}

#[derive(Debug)]
struct Suppressed {
    device: DeviceId,
    origin: Etag,
    raised: LogTime,
    cause: Offset,
}

impl Survey {
    /// Takes any alarm, and keeps it if it matters.
    pub fn add(&mut self, device: DeviceId, alarm: Alarm) {
        let (origin, raised, cause) = (alarm.origin, alarm.noticed(), alarm.cause);
        if let Grouping::SuppressedBy(group) = &alarm.grouping {
            let group = self.groups.entry((group.clone(), alarm.rule.clone())).or_default();
            match alarm.cleared {
                None => group.suppressed.push(Suppressed { device, origin, raised, cause }),
                Some(end) => {
                    group.ended.push(device);
                    group.last_end = group.last_end.take().max(Some((end.at, end.text)));
                }
            }
        } else if alarm.common().is_some() {
            let group = self.groups.entry((device, alarm.rule.clone())).or_default();
            group.alarm = Some(alarm);
        }
    }

    /// Some shards did not answer. Leaves out the groups that are stored there. The alarms of the others stay as they are, once
    /// they are raised.
    pub fn lacks(&mut self, is_there: impl Fn(&DeviceId) -> bool) {
        self.groups.retain(|(group, _), _| !is_there(group));
        self.is_partial = true;
    }

    /// Whether nothing is to be decided until another alarm is suppressed.
    pub fn is_settled(&self) -> bool {
        let is_settled = |group: &Group| group.suppressed.is_empty() && group.active().is_none();
        !self.is_partial && self.groups.values().all(is_settled)
    }
}

/// Returns the decisions that are due. `rules` are all defined rules.
pub fn plan(survey: &Survey, rules: &[Arc<Definition>], now: LogTime) -> Vec<(DeviceId, Decide)> {
    let mut decisions = Vec::new();
    for ((id, name), group) in &survey.groups {
        let terms = rules.iter().find(|rule| rule.name == *name).and_then(|rule| terms(rule, id));
        let decide = |origin, cause, verdict| Decide { rule: name.clone(), origin, cause, verdict };
        if let Some((origin, verdict)) = group.verdict(terms, rules, survey, now) {
            decisions.push((id.clone(), decide(origin, Offset::default(), verdict)));
            continue;
        }
        // The alarms of a rule that is gone or off are cleared by their shards.
        let is_on = |suppressed: &&Suppressed| {
            let rule = rules.iter().find(|rule| rule.origin == suppressed.origin);
            rule.and_then(|rule| rule.rule()).is_some_and(|rule| rule.is_enabled)
        };
        let wait_ms = terms.map_or(0, |terms| terms.by.wait_ms);
        for suppressed in group.overdue(wait_ms, now).filter(is_on) {
            decisions.push((
                suppressed.device.clone(),
                decide(suppressed.origin, suppressed.cause, Verdict::Release),
            ));
        }
    }
    decisions
}

/// The version of a rule that forms a group: the stable one, if both do.
#[derive(Clone, Copy)]
struct Terms<'a> {
    origin: Etag,
    rule: &'a Rule,
    by: &'a GroupBy,
}

fn terms<'a>(definition: &'a Definition, group: &DeviceId) -> Option<Terms<'a>> {
    definition
        .rule()?
        .versions()
        .filter_map(|(rule, _)| {
            let by = rule.group.as_deref().filter(|by| by.names(group))?;
            Some(Terms { origin: definition.origin, rule, by })
        })
        .last()
}

impl Group {
    fn active(&self) -> Option<&Alarm> {
        self.alarm.as_ref().filter(|alarm| alarm.is_active)
    }

    /// The verdict on the alarm of the group, and the origin of its rule.
    fn verdict(
        &self,
        terms: Option<Terms<'_>>,
        rules: &[Arc<Definition>],
        survey: &Survey,
        now: LogTime,
    ) -> Option<(Etag, Verdict)> {
        let known = self.alarm.as_ref().and_then(Alarm::common);
        let revision = known.map_or(0, |known| known.revision).wrapping_add(1);
        let wanted = terms.and_then(|terms| self.wanted(terms, revision));
        let Some(alarm) = self.active() else {
            return Some((terms?.origin, Verdict::Gather(wanted?)));
        };
        let terms = terms.filter(|terms| terms.origin == alarm.origin);
        if let Some((after_ms, severity)) = terms.and_then(|terms| terms.rule.escalation)
            && let due = survey.outages.escalation_deadline(alarm.raised, after_ms)
            && has_passed(due.since_ms(alarm.raised), alarm.raised, now)
            && alarm.escalates_to(severity)
        {
            return Some((alarm.origin, Verdict::Escalate(severity)));
        }
        let wanted = wanted.filter(|_| terms.is_some()).unwrap_or_else(|| {
            let common = Common { revision, count: 0, devices: Vec::new(), unnamed: None };
            let reason = match &self.last_end {
                _ if terms.is_none() => withdrawal(rules, alarm.origin),
                _ if known.is_some_and(|known| self.has_lost_device(known)) => DEVICE_REMOVED,
                Some((at, reason)) if *at >= alarm.raised && !reason.is_empty() => reason,
                _ if known.is_some_and(|it| it.count > (NAMED_MAX + UNNAMED_MAX) as u64) => {
                    TOO_MANY
                }
                Some(_) | None => "",
            };
            let (text, advice) = (reason.to_owned(), String::new());
            Box::new(Gather { severity: alarm.severity, text, advice, common, evidence: None })
        });
        let is_same = |known: &Common| Common { revision, ..known.clone() } == wanted.common;
        let is_news = wanted.common.count == 0 || alarm.is_open() && !known.is_some_and(is_same);
        (is_news && !survey.is_partial).then_some((alarm.origin, Verdict::Gather(wanted)))
    }

    /// Whether a device of the group's alarm has neither a suppressed nor an ended alarm. A deletion removes both.
    fn has_lost_device(&self, known: &Common) -> bool {
        let suppressed = self.suppressed.iter().map(|suppressed| &suppressed.device);
        let found: BTreeSet<_> = suppressed.chain(&self.ended).map(hash).collect();
        let unnamed = known.unnamed.iter().flatten().copied();
        // Beyond `UNNAMED_MAX`, only the count shows a loss, and earlier recoveries can make up for it.
        (found.len() as u64) < known.count
            || known.devices.iter().map(hash).chain(unnamed).any(|it| !found.contains(&it))
    }

    /// `None`: too few devices are concerned.
    fn wanted(&self, Terms { origin, rule, by }: Terms<'_>, revision: u64) -> Option<Box<Gather>> {
        let suppressed = self.suppressed.iter().filter(|suppressed| suppressed.origin == origin);
        let mut devices: Vec<_> = suppressed.map(|suppressed| suppressed.device.clone()).collect();
        let count = devices.len() as u64;
        devices.sort_unstable();
        let unnamed: Option<Vec<_>> = (devices.len() > NAMED_MAX)
            .then(|| devices.iter().skip(NAMED_MAX).take(UNNAMED_MAX).map(hash).collect());
        devices.truncate(NAMED_MAX);
        let separator = if rule.text.is_empty() { "" } else { ": " };
        (count >= by.at_least.into()).then(|| {
            Box::new(Gather {
                severity: rule.severity,
                text: format!("{count} devices{separator}{}", rule.general_text()),
                advice: rule.advice.clone(),
                common: Common { revision, count, devices, unnamed },
                evidence: Some(Box::new(Evidence::new(rule.when.text(), Vec::new()))),
            })
        })
    }

    /// The suppressed alarms whose wait for a common alarm is over. After the end of the group's alarm, its last devices get the same time to recover.
    fn overdue(&self, wait_ms: u64, now: LogTime) -> impl Iterator<Item = &Suppressed> {
        let is_over = self.alarm.as_ref().is_none_or(|alarm| {
            alarm.cleared.as_ref().is_some_and(|cleared| has_passed(wait_ms, cleared.at, now))
        });
        self.suppressed
            .iter()
            .filter(move |suppressed| is_over && has_passed(wait_ms, suppressed.raised, now))
    }
}

fn hash(device: &DeviceId) -> u64 {
    stable_hash(device.as_str().bytes())
}

/// Also true for a time that a wrong clock has stamped. Waiting for it would hide an alarm.
fn has_passed(length_ms: u64, since: LogTime, now: LogTime) -> bool {
    since.plus_ms(length_ms) <= now || since > now.plus_ms(AHEAD_MS_MAX)
}
