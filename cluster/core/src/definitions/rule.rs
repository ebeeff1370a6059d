//! Rules: conditions on devices, and what the hub does when they hold: an alarm, a command, desired properties.
//!
//! ```json
//! {"devices": "tags.kind = 'truck'", "when": "temperature > 8 for '5m'", "until": "temperature < 6",
//!  "alarm": "high", "text": "too warm", "command": {"compressor": "on"}, "atMost": "4/h"}
//! ```

mod members;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

pub(super) use self::members::severity;
use self::members::{
    COMMAND_BYTES_MAX, alarm, budget, command, condition, devices, escalation, input, on_clear,
    patch, short, source, stable, targets, when_showing,
};
use super::owner::{self, Usage};
use super::placeholders;
use super::{
    Define, Existing, GroupBy, Kind, Members, Properties, Schedule, Scope, WrittenBy, violation,
};
use crate::access::Permission;
use crate::alarm::{Budget, Severity};
use crate::document::{self, Object, Value, Violation};
use crate::ids::DeviceId;
use crate::json::{object_footprint, value_footprint};
use crate::message::Source;
use crate::meta::MetaRefusal;
use crate::query::rule_condition::Condition;
use crate::query::{Segment, window};

/// How many rules a cluster may have. A device is compared with all of them when its twin changes.
pub const RULES_MAX: usize = 1_000;
/// Automatic commands and twin changes of a rule that names no limit, for each device.
const BUDGET: Budget = Budget { count: 12, per_ms: 3_600_000 };
/// Limit of [`Rule::action_bytes`] of all enabled rules together. One message can raise all of them, in one log entry of 1 MiB.
pub const ACTIONS_BYTES_MAX: usize = 900 * 1024;
/// Limit of the memory that all enabled rules take in each shard.
const FOOTPRINT_MAX: usize = 8 * 1024 * 1024;
/// The memory of a parsed condition, for each byte of its text.
const CONDITION_FACTOR: usize = 24;
/// Limit of the functions over time in all enabled rules. What they remember of one device is saved in one log entry.
pub const STATES_MAX: usize = 2_000;
/// How many devices `to` may name, and how many members the input of `toInput` may have.
pub const TARGETS_MAX: usize = 32;
/// The id of a module and its generation, in a list.
const TARGET_BYTES_MAX: usize = 270;
/// The most that a decision, a command, a group or a finding adds to a log entry for its ids and fixed texts.
pub(crate) const PART_BYTES: usize = 400;
/// How far the rule of a scope may look back. The reviews of backlogs and the back-tests read that period.
const SCOPED_REACH_MINUTES_MAX: u64 = 60;

#[derive(Debug, Clone, PartialEq)]
#[expect(clippy::struct_excessive_bools, reason = "each is a member of its document")]
pub struct Rule {
    /// Its owner. It watches and acts on only the devices that this covers. The stable version has the same one.
    pub scope: Option<Scope>,
    /// A condition of the fleet's query language. `None`: all devices and modules.
    pub devices: Option<String>,
    /// The kind of items that the conditions look at.
    pub source: Source,
    /// It also has the names in the placeholders of `text`.
    pub when: Condition,
    /// `None`: as soon as `when` does not hold any more.
    pub until: Option<Condition>,
    /// False: it only acts. The record of its alarm is hidden, and `severity` has no meaning.
    pub has_alarm: bool,
    /// Each sample for which `when` holds is an event. Each different text is an alarm of its own.
    pub is_per_event: bool,
    pub severity: Severity,
    /// With placeholders.
    pub text: String,
    /// The recommended response.
    pub advice: String,
    /// The body of the command that the device gets.
    pub command: Option<Value>,
    /// A patch for the desired properties.
    pub desired: Option<Object>,
    /// The devices that get the actions. Empty: the watched one.
    pub to: BTreeSet<DeviceId>,
    /// The input of the watched asset whose members get the actions.
    pub to_input: Option<String>,
    pub on_clear: Option<Box<OnClear>>,
    pub at_most: Budget,
    /// It has no `atMost`.
    pub has_default_budget: bool,
    /// An alarm that is not acknowledged for this many milliseconds gets this severity.
    pub escalation: Option<(u64, Severity)>,
    pub is_enabled: bool,
    /// The share of the devices that the rule applies to, in per cent.
    pub canary: u32,
    /// The version that stays on for the devices outside of the canary.
    pub stable: Option<Box<Self>>,
    /// `None`: each device has an alarm of its own.
    pub group: Option<Box<GroupBy>>,
    /// How long the latest value of a name counts.
    pub stale_ms: u64,
    /// `None`: it raises alarms at any time.
    pub schedule: Option<Box<Schedule>>,
}

/// The action of a rule when its condition ends.
#[derive(Debug, Clone, PartialEq)]
pub struct OnClear {
    pub command: Option<Value>,
    pub desired: Option<Object>,
}

/// A part of any fleet. The id of a device decides whether it belongs to it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Share {
    from: u32,
    until: u32,
}

impl Share {
    pub const ALL: Self = Self::first(100);

    pub const fn first(per_cent: u32) -> Self {
        Self { from: 0, until: per_cent }
    }

    /// The devices that are not in [`Share::first`].
    pub const fn after(per_cent: u32) -> Self {
        Self { from: per_cent, until: 100 }
    }

    pub fn has(self, device: &DeviceId) -> bool {
        (self.from..self.until).contains(&device.percentile())
    }
}

impl Define for Rule {
    const PROPERTIES: Properties = Properties {
        read: &[Permission::ServiceRead, Permission::ClusterAdmin],
        write: &[Permission::ServiceConnect, Permission::ClusterAdmin],
        written_by: WrittenBy::Clients,
        hub_fields: &[],
        secrets: &[],
        secrets_sent_to: &[],
        skips_unchanged: false,
        file_rank: Some(3),
    };

    fn read(document: &Object) -> Result<Self, Violation> {
        let mut members = Members::of(document);
        let (when, text) = (members.text("when")?, short(&mut members, "text")?);
        let severity = alarm(members.text("alarm")?.unwrap_or("medium"))?;
        let desired = members.take("desired").map(patch).transpose()?;
        let group = members.object("group")?.map(GroupBy::read).transpose();
        let stable = members.object("stable")?.map(stable).transpose();
        let schedule = members.object("schedule")?.map(Schedule::read).transpose();
        let on_clear = members.object("onClear")?.map(on_clear).transpose();
        let stale_ms = window::length(members.text("staleAfter")?.unwrap_or("1h"));
        let until = members.text("until")?;
        let needs_no_when = severity.is_none() && !matches!(schedule, Ok(None)) && until.is_none();
        let when = when.or(needs_no_when.then_some("true"));
        let mut rule = Self {
            scope: owner::take(&mut members)?,
            devices: members.text("devices")?.map(devices).transpose()?,
            source: source(members.text("source")?.unwrap_or("telemetry"))?,
            when: when_showing(when, &text)?,
            until: until.map(|text| condition("until", text)).transpose()?,
            has_alarm: severity.is_some(),
            is_per_event: members.flag("perEvent", false)?,
            severity: severity.unwrap_or(Severity::Low),
            text,
            advice: short(&mut members, "advice")?,
            command: members.take("command").map(command).transpose()?,
            desired,
            to: members.take("to").map(targets).transpose()?.unwrap_or_default(),
            to_input: members.text("toInput")?.map(input).transpose()?,
            on_clear: on_clear.map_err(|wrong| wrong.under("onClear"))?.map(Box::new),
            at_most: members.text("atMost")?.map_or(Ok(BUDGET), budget)?,
            has_default_budget: !document.contains_key("atMost"),
            escalation: members.take("escalation").map(escalation).transpose()?,
            is_enabled: members.flag("enabled", true)?,
            canary: members.number("canary", 100, 1..=100)?,
            stable: stable.map_err(|wrong| wrong.under("stable"))?.map(Box::new),
            group: group.map_err(|wrong| wrong.under("group"))?.map(Box::new),
            stale_ms: stale_ms.map_err(|wrong| violation("staleAfter", wrong))?,
            schedule: schedule.map_err(|wrong| wrong.under("schedule"))?.map(Box::new),
        };
        members.end()?;
        if let Some(stable) = &mut rule.stable {
            stable.scope.clone_from(&rule.scope);
        }
        if rule.to_input.is_some() && !rule.to.is_empty() {
            return Err(violation("toInput", "give either to or toInput"));
        }
        if rule.is_per_event {
            rule.check_per_event()?;
        }
        if !rule.has_alarm {
            rule.check_without_alarm()?;
        }
        if rule.needs_plan() && !rule.acts() {
            let key = if rule.to_input.is_some() { "toInput" } else { "to" };
            let key = if rule.has_targets() { key } else { "onClear" };
            return Err(violation(key, "give the rule a command or desired properties, too"));
        }
        Ok(rule.with_latest_values())
    }

    fn admit(&self, name: &str, all: &Existing<'_>) -> Result<(), MetaRefusal> {
        self.admit_geofences(all)?;
        if self.scope.is_some() {
            [self].into_iter().chain(self.stable.as_deref()).try_for_each(Self::admit_in_scope)?;
        }
        let others = || rules(all).filter(|(other, _)| *other != name);
        if others().count() >= RULES_MAX {
            return Err(MetaRefusal::TooManyRules { limit: RULES_MAX });
        }
        let versions = |(name, rule): (_, _)| Self::versions(rule).map(move |(one, _)| (name, one));
        let mut enabled: Vec<_> = others().flat_map(versions).collect();
        self.check_sizes(enabled.iter().map(|(_, rule)| *rule))?;
        // A scope must neither learn of the rules of others, nor block them. A loop across owners has a budget:
        // it includes a patch, because a rule that reads commands and causes them feeds itself.
        enabled.retain(|(_, rule)| rule.scope == self.scope);
        match self.versions().find_map(|(version, _)| version.circle(name, &enabled)) {
            None => Ok(()),
            Some(path) => Err(MetaRefusal::RulesFeedEachOther { path: path.join(" → ") }),
        }
    }
}

fn rules<'a>(all: &Existing<'a>) -> impl Iterator<Item = (&'a str, &'a Rule)> {
    all.of_kind(Kind::Rule)
        .filter_map(|definition| Some((definition.name.as_str(), definition.rule()?)))
}

impl Rule {
    /// Whether it decides when a sample or an acknowledgement does not come.
    pub fn has_timers(&self) -> bool {
        self.escalation.is_some() || self.conditions().any(Condition::has_timers)
    }

    /// Whether the end of its hours ends it, too. An alarm stays open until its condition ends.
    pub fn follows_hours(&self) -> bool {
        !self.has_alarm && self.schedule.is_some()
    }

    /// Whether it can decide about a device that sends nothing.
    pub fn watches_silent_devices(&self) -> bool {
        self.follows_hours() || self.conditions().any(Condition::notices_silence)
    }

    fn check_per_event(&self) -> Result<(), Violation> {
        let (key, problem) = if self.until.is_some() {
            ("until", "acknowledging clears the alarm of an event: remove it")
        } else if self.group.is_some() {
            ("group", "the alarms of events have no groups: remove it")
        } else if self.escalation.is_some() {
            (
                "escalation",
                "the alarms of events do not escalate: give a notification several steps",
            )
        } else if self.acts() || !self.has_alarm {
            ("perEvent", "such a rule only raises alarms: use a second rule for actions")
        } else if self.when.has_timers() {
            ("when", "an event is one sample: remove for, missing, changed and count")
        } else if self.when.placeholders() == 0 {
            ("text", "name the reading that tells the events apart, as in {alert.msg}")
        } else {
            return Ok(());
        };
        Err(violation(key, problem))
    }

    fn check_without_alarm(&self) -> Result<(), Violation> {
        if !self.acts() {
            Err(violation("alarm", "a rule without an alarm needs a command or desired properties"))
        } else if self.escalation.is_some() {
            Err(violation("escalation", "a rule without an alarm cannot escalate: remove it"))
        } else if self.group.is_some() {
            Err(violation("group", "a rule without an alarm has no groups: remove it"))
        } else {
            Ok(())
        }
    }

    /// Only readings have latest values. Each event stands for itself.
    fn with_latest_values(self) -> Self {
        // A timer raises an alarm without a sample.
        let shows_later = self.when.placeholders() > 0 && self.when.states() > 0;
        if !self.reads_samples() {
            return if shows_later {
                Self { when: self.when.keeping_twin(), ..self }
            } else {
                self
            };
        }
        let signals = self.conditions().flat_map(Condition::signals);
        let names: BTreeSet<_> = signals.filter(|it| !it.is_of_twin()).map(|it| it.key).collect();
        let (stale_ms, has_others) = (self.stale_ms, names.len() > 1);
        Self {
            when: self.when.keeping(stale_ms, has_others, self.schedule.is_some() || shows_later),
            until: self.until.map(|until| until.keeping(stale_ms, has_others, false)),
            ..self
        }
    }

    /// Whether it looks at samples, at their own times. Other rules look at each message or event when it is received.
    pub fn reads_samples(&self) -> bool {
        self.source == Source::Telemetry && self.conditions().any(Condition::needs_body)
    }

    /// Whether it acts on the properties of telemetry. They are as old as the samples of their message.
    pub fn acts_on_properties(&self) -> bool {
        let mut signals = self.conditions().flat_map(Condition::signals);
        self.source == Source::Telemetry
            && self.acts()
            && signals.any(|it| !it.is_of_body() && !it.is_of_twin())
    }

    /// Whether it sends a command or changes the twin.
    pub fn acts(&self) -> bool {
        self.command.is_some() || self.desired.is_some()
    }

    /// Whether it acts on other devices than the watched one.
    pub fn has_targets(&self) -> bool {
        !self.to.is_empty() || self.to_input.is_some()
    }

    /// Whether an alarm keeps `onClear` from its targets, also if its raise does not act.
    pub fn latches_targets(&self) -> bool {
        self.has_targets() && self.on_clear.is_some() && self.acts()
    }

    /// Whether its budget only spaces its actions out. That of a rule with `onClear` delays each of them.
    pub fn is_paced(&self) -> bool {
        self.has_default_budget && self.on_clear.is_none()
    }

    /// Whether its decisions carry an [`ActionPlan`](crate::operations::ActionPlan).
    pub fn needs_plan(&self) -> bool {
        self.has_targets() || self.on_clear.is_some() || !self.has_alarm
    }

    /// The bodies of its commands, at a raise and at a clear.
    pub fn commands(&self) -> impl Iterator<Item = &Value> {
        self.command.iter().chain(self.on_clear.as_ref().and_then(|it| it.command.as_ref()))
    }

    /// Its patches, at a raise and at a clear.
    pub fn patches(&self) -> impl Iterator<Item = &Object> {
        self.desired.iter().chain(self.on_clear.as_ref().and_then(|it| it.desired.as_ref()))
    }

    /// The most bytes that its targets, the readings of a sample and the decision of `onClear` add to a log entry.
    fn plan_bytes(&self) -> usize {
        let ids: usize = self.to.iter().map(|id| id.as_str().len() + 3).sum();
        let parts = 4 * usize::from(self.has_targets()) + 2 * usize::from(self.on_clear.is_some());
        let members = usize::from(self.to_input.is_some()) * TARGETS_MAX * TARGET_BYTES_MAX;
        ids + members + parts.max(usize::from(!self.has_alarm)) * PART_BYTES
    }

    /// The most bytes that an alarm adds to a log entry if it is raised and cleared there, without actions.
    pub(crate) fn ended_alarm_bytes(&self) -> usize {
        let parts = 2 + usize::from(self.group.is_some()) + self.when.explaining();
        parts * PART_BYTES + self.text_bytes()
    }

    /// The most bytes of its text and advice, with the values of placeholders.
    fn text_bytes(&self) -> usize {
        let values = self.when.placeholders() * placeholders::VALUE_BYTES_MAX;
        self.text.len() + values + self.advice.len()
    }

    /// Its text for an alarm that has no single value for each placeholder.
    pub fn general_text(&self) -> String {
        placeholders::fill(&self.text, std::iter::repeat_with(|| "…".to_owned()))
    }

    /// The most bytes that the rule adds to a log entry when it raises an alarm.
    pub fn action_bytes(&self) -> usize {
        // A patch is not encoded as JSON, and can be three times as long.
        let desired = 3 * self.patches().map(document::json_size).sum::<usize>();
        let parts = 1 + usize::from(self.command.is_some()) + usize::from(self.group.is_some());
        let fixed = (parts + self.when.explaining()) * PART_BYTES + self.plan_bytes();
        fixed + self.text_bytes() + self.command_bytes() + desired
    }

    /// The memory of the copy that a shard runs.
    fn footprint(&self) -> usize {
        let texts = self.conditions().map(Condition::text).chain(self.devices.as_deref());
        CONDITION_FACTOR * texts.map(str::len).sum::<usize>()
            + self.commands().map(value_footprint).sum::<usize>()
            + self.patches().map(object_footprint).sum::<usize>()
    }

    fn command_bytes(&self) -> usize {
        self.commands().map(document::json_size_of).sum()
    }

    /// What it takes of the limits that all rules share.
    pub(super) fn usage(&self) -> Vec<Usage> {
        let sum = |measure: fn(&Self) -> usize| -> usize {
            self.versions().map(|(rule, _)| measure(rule)).sum()
        };
        let states = sum(|rule| rule.conditions().map(Condition::states).sum());
        vec![
            Usage { of: "saved rules", amount: 1, limit: RULES_MAX },
            Usage {
                of: "bytes of alarms and actions in enabled rules",
                amount: sum(Self::action_bytes),
                limit: ACTIONS_BYTES_MAX,
            },
            Usage { of: "functions over time in enabled rules", amount: states, limit: STATES_MAX },
            Usage {
                of: "bytes of memory for enabled rules",
                amount: sum(Self::footprint),
                limit: FOOTPRINT_MAX,
            },
        ]
    }

    fn admit_in_scope(&self) -> Result<(), MetaRefusal> {
        let is_far = |it: &Condition| it.reach_ms() / 60_000 > SCOPED_REACH_MINUTES_MAX;
        let (path, problem) = if self.group.is_some() {
            ("group", "a scope does not see the alarms of groups: remove it")
        } else if self.conditions().any(is_far) {
            let key = if is_far(&self.when) { "when" } else { "until" };
            (
                key,
                "the rule of a scope may look back at most one hour: shorten its durations and staleAfter, and remove unusual()",
            )
        } else {
            return Ok(());
        };
        Err(MetaRefusal::InvalidDefinition { path: path.to_owned(), problem: problem.to_owned() })
    }

    /// Keeps the log entries of all rules together below the largest entry. `others` are the enabled versions of other rules.
    fn check_sizes<'a>(
        &'a self,
        others: impl Iterator<Item = &'a Self>,
    ) -> Result<(), MetaRefusal> {
        let own = || self.versions().map(|(rule, _)| rule);
        let all: Vec<_> = others.chain(own()).collect();
        let bytes: usize = all.iter().map(|rule| rule.action_bytes()).sum();
        let states: usize =
            all.iter().flat_map(|rule| rule.conditions()).map(Condition::states).sum();
        let footprint: usize = all.iter().map(|rule| rule.footprint()).sum();
        let mut commands = own().flat_map(Self::commands);
        let (path, problem) = if commands.any(|it| document::json_size_of(it) > COMMAND_BYTES_MAX) {
            ("command", format!("use at most {COMMAND_BYTES_MAX} bytes of JSON"))
        } else if self.is_enabled && bytes > ACTIONS_BYTES_MAX {
            (
                "rule",
                format!(
                    "the alarms, commands and patches of all enabled rules may take {ACTIONS_BYTES_MAX} bytes together: shorten or disable some"
                ),
            )
        } else if self.is_enabled && states > STATES_MAX {
            (
                "rule",
                format!(
                    "all enabled rules may have {STATES_MAX} functions over time together: simplify or disable some"
                ),
            )
        } else if self.is_enabled && footprint > FOOTPRINT_MAX {
            (
                "rule",
                format!(
                    "the conditions and actions of all enabled rules may take {FOOTPRINT_MAX} bytes of memory: simplify or disable some"
                ),
            )
        } else {
            return Ok(());
        };
        Err(MetaRefusal::InvalidDefinition { path: path.to_owned(), problem })
    }

    /// Reads a rule that need not be defined.
    pub fn parse(document: &Object) -> Result<Self, Violation> {
        Self::read(document)
    }

    /// `when` and `until`.
    pub fn conditions(&self) -> impl Iterator<Item = &Condition> {
        [Some(&self.when), self.until.as_ref()].into_iter().flatten()
    }

    /// The versions that are on, each with its share of the devices. A canary keeps its devices when it grows.
    pub fn versions(&self) -> impl Iterator<Item = (&Self, Share)> {
        let stable = self.stable.as_deref().filter(|_| self.canary < 100);
        let stable = stable.map(|stable| (stable, Share::after(self.canary)));
        let all = [Some((self, Share::first(self.canary))), stable];
        all.into_iter().flatten().filter(|_| self.is_enabled)
    }

    /// Whether it causes something that the other one looks at. Answers of devices cannot be known: budgets limit those.
    fn feeds(&self, other: &Self) -> bool {
        match other.source {
            // The record of an action has this source, too.
            Source::Commands => self.command.is_some() || self.needs_plan(),
            Source::TwinChanges => self.patches().any(|desired| other.reads_desired(desired)),
            Source::Telemetry
            | Source::Lifecycle
            | Source::Connections
            | Source::Alarms
            | Source::Uploads
            | Source::Firmware
            | Source::Imports
            | Source::Publications
            | Source::Audit => false,
        }
    }

    /// Whether a write of these properties can change its conditions.
    fn reads_desired(&self, written: &Object) -> bool {
        let is_touched = |path: &[Segment]| {
            let members: Vec<_> = path.iter().map(|segment| segment.member()).collect();
            match members.as_slice() {
                [Some("tags"), ..] | [Some("properties"), Some("reported"), ..] => false,
                [Some("properties"), Some("desired"), Some(key), ..] => {
                    key.starts_with('$') || written.contains_key(*key)
                }
                _ => true,
            }
        };
        self.conditions().any(|condition| condition.reads_body(&is_touched))
    }

    /// The shortest way from this rule back to itself, with its name at both ends.
    pub fn circle(&self, name: &str, others: &[(&str, &Self)]) -> Option<Vec<String>> {
        let mut seen = BTreeSet::new();
        let mut ways = vec![(vec![name.to_owned()], self)];
        while !ways.is_empty() {
            let mut longer = Vec::new();
            for (way, last) in ways {
                if last.feeds(self) {
                    return Some([way, vec![name.to_owned()]].concat());
                }
                for (place, (other, rule)) in others.iter().enumerate() {
                    if last.feeds(rule) && seen.insert(place) {
                        longer.push(([&way[..], &[(*other).to_owned()]].concat(), *rule));
                    }
                }
            }
            ways = longer;
        }
        None
    }
}
