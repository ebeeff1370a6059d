//! Rules: conditions on devices, and what the hub does when they hold: an alarm, a command, desired properties.
//!
//! ```json
//! {"devices": "tags.kind = 'truck'", "when": "temperature > 8 for '5m'", "until": "temperature < 6",
//!  "alarm": "high", "text": "too warm", "command": {"compressor": "on"}, "atMost": "4/h"}
//! ```

use std::collections::BTreeSet;

use super::owner::{self, Usage};
use super::placeholders;
use super::{
    Define, Existing, GroupBy, Kind, Members, Properties, Schedule, Scope, WrittenBy, violation,
};
use crate::access::Permission;
use crate::alarm::{Budget, Severity};
use crate::document::{self, Object, Value, Violation};
use crate::firmware::reserved;
use crate::ids::DeviceId;
use crate::json::{object_footprint, value_footprint};
use crate::message::Source;
use crate::meta::MetaRefusal;
use crate::query::fleet::Attribute;
use crate::query::rule_condition::Condition;
use crate::query::{Expression, Segment, window};

/// How many rules a cluster may have. A device is compared with all of them when its twin changes.
pub const RULES_MAX: usize = 1_000;
/// The longest text of an alarm, in characters.
const TEXT_CHARACTERS_MAX: usize = 512;
/// Automatic commands and twin changes of a rule that names no limit, for each device.
const BUDGET: Budget = Budget { count: 12, per_ms: 3_600_000 };
/// The largest body of an automatic command, as JSON.
const COMMAND_BYTES_MAX: usize = 32 * 1024;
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

fn stable(document: &Object) -> Result<Rule, Violation> {
    match ["stable", "canary", "enabled"].into_iter().find(|key| document.contains_key(*key)) {
        Some(key) => Err(violation(key, "leave it out: only the rule itself has this member")),
        None => Rule::read(document),
    }
}

fn condition(key: &str, text: &str) -> Result<Condition, Violation> {
    if text.trim().is_empty() {
        return Err(violation(key, "give a condition, such as temperature > 8 for '5m'"));
    }
    Condition::parse(text).map_err(|wrong| violation(key, wrong.to_string()))
}

/// The condition `when`, with the names in the placeholders of the rule's text.
fn when_showing(when: Option<&str>, text: &str) -> Result<Condition, Violation> {
    let when = when.ok_or_else(|| violation("when", "give a condition"))?;
    let plain = condition("when", when)?;
    let names = placeholders::names(text).map_err(|problem| violation("text", problem))?;
    if names.is_empty() {
        return Ok(plain);
    }
    Condition::parse_showing(when, &names).map_err(|wrong| {
        let advice = "put a reading or tags.NAME in braces, or write {{ for a brace";
        violation("text", format!("{advice}: {}", wrong.problem))
    })
}

/// The text is kept, because definitions can be compared and expressions cannot.
fn devices(text: &str) -> Result<String, Violation> {
    let parsed = Expression::<Attribute>::condition(text);
    let condition = parsed.map_err(|wrong| violation("devices", wrong.to_string()))?;
    if condition.names(&Attribute::is_activity) {
        return Err(violation("devices", "lastActivityTime cannot choose devices: use missing()"));
    }
    if condition.names(&Attribute::is_of_campaigns) {
        let advice =
            "campaigns cannot choose devices: use firmware.version, or the source firmware";
        return Err(violation("devices", advice));
    }
    Ok(text.to_owned())
}

fn source(name: &str) -> Result<Source, Violation> {
    let is_allowed = |source: &Source| {
        !matches!(source, Source::Alarms | Source::Imports | Source::Publications)
    };
    let allowed = Source::ALL.into_iter().filter(is_allowed);
    let names: Vec<_> = allowed.clone().map(Source::name).collect();
    let problem = || violation("source", format!("use one of {}", names.join(", ")));
    allowed.into_iter().find(|source| source.name() == name).ok_or_else(problem)
}

/// `None`: the rule raises no alarm.
fn alarm(name: &str) -> Result<Option<Severity>, Violation> {
    if name == "none" {
        return Ok(None);
    }
    let names = Severity::ALL.map(Severity::name).join(", ");
    let problem = || violation("alarm", format!("use one of {names}, none"));
    Severity::from_name(name).map(Some).ok_or_else(problem)
}

pub(super) fn severity(key: &str, name: &str) -> Result<Severity, Violation> {
    let names = || Severity::ALL.map(Severity::name).join(", ");
    Severity::from_name(name).ok_or_else(|| violation(key, format!("use one of {}", names())))
}

fn short(members: &mut Members<'_>, key: &str) -> Result<String, Violation> {
    let text = members.text(key)?.unwrap_or_default();
    if text.chars().nth(TEXT_CHARACTERS_MAX).is_some() {
        return Err(violation(key, format!("use at most {TEXT_CHARACTERS_MAX} characters")));
    }
    Ok(text.to_owned())
}

fn command(body: &Value) -> Result<Value, Violation> {
    if document::size_of_value(body) > COMMAND_BYTES_MAX {
        return Err(violation("command", format!("use at most {COMMAND_BYTES_MAX} bytes")));
    }
    Ok(body.clone())
}

fn patch(given: &Value) -> Result<Object, Violation> {
    let Value::Object(patch) = given else { return Err(violation("desired", "use an object")) };
    document::check_content(patch)
        .and_then(|()| reserved::check(patch))
        .map_err(|wrong| wrong.under("desired"))?;
    Ok(patch.clone())
}

/// An id, or a list of ids.
fn targets(given: &Value) -> Result<BTreeSet<DeviceId>, Violation> {
    let ids = if let Value::Array(ids) = given { &ids[..] } else { std::slice::from_ref(given) };
    if !(1..=TARGETS_MAX).contains(&ids.len()) {
        let advice = if ids.is_empty() { "" } else { ", and use several rules for more" };
        return Err(violation("to", format!("name 1 to {TARGETS_MAX} devices{advice}")));
    }
    let target = |id: &Value| {
        let id = DeviceId::from_key(id.as_text()?).ok()?;
        (!id.is_client() && DeviceId::from_unowned_key(id.as_str()).is_none()).then_some(id)
    };
    let problem = || violation("to", "use the id of a device or DEVICE/MODULE, or a list of them");
    ids.iter().map(target).collect::<Option<_>>().ok_or_else(problem)
}

fn input(name: &str) -> Result<String, Violation> {
    if name.is_empty() || name.len() > 128 {
        return Err(violation("toInput", "name an input of the asset, in at most 128 bytes"));
    }
    Ok(name.to_owned())
}

fn on_clear(document: &Object) -> Result<OnClear, Violation> {
    let mut members = Members::of(document);
    let command = members.take("command").map(command).transpose()?;
    let desired = members.take("desired").map(patch).transpose()?;
    members.end()?;
    if command.is_none() && desired.is_none() {
        return Err(violation("command", "give a command, desired properties or both"));
    }
    Ok(OnClear { command, desired })
}

/// Such as `4/h`.
fn budget(text: &str) -> Result<Budget, Violation> {
    let problem = || violation("atMost", "write how many in a minute, hour or day, such as 4/h");
    let (count, unit) = text.split_once('/').ok_or_else(problem)?;
    let count = count.trim().parse().ok().filter(|count| (1..=1000).contains(count));
    let unit = unit.trim();
    let per_ms = ["m", "h", "d"].contains(&unit).then(|| window::length(&format!("1{unit}")).ok());
    let (count, per_ms) = count.zip(per_ms.flatten()).ok_or_else(problem)?;
    Ok(Budget { count, per_ms })
}

/// Such as `{"after": "30m", "to": "critical"}`.
fn escalation(value: &Value) -> Result<(u64, Severity), Violation> {
    let problem = || violation("escalation", r#"write {"after": "30m", "to": "critical"}"#);
    let Value::Object(value) = value else { return Err(problem()) };
    let mut members = Members::of(value);
    let after = members.text("after")?.ok_or_else(problem)?;
    let to = members.text("to")?.ok_or_else(problem)?;
    members.end()?;
    let after_ms = window::length(after).map_err(|wrong| violation("escalation.after", wrong))?;
    Ok((after_ms, severity("escalation.to", to)?))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::definitions::fixtures::{assert_room, json};
    use crate::definitions::{All, Change, admit_and_apply};
    use crate::device::{Condition as IfMatch, DeviceRef};
    use crate::ids::{Etag, GenerationId, LogTime};
    use crate::testing::object;

    fn text(text: &str) -> Value {
        Value::Text(text.to_owned())
    }

    fn put(all: &mut All, name: &str, members: &[(&str, Value)]) -> Result<(), MetaRefusal> {
        let document = members.iter().map(|(key, value)| ((*key).to_owned(), value.clone()));
        let (kind, document) = (Kind::Rule, Some(document.collect()));
        let change = Change { kind, name: name.to_owned(), if_match: IfMatch::Any, document };
        let made =
            admit_and_apply(all, &change, Etag::new(1), LogTime::new(1))?.expect("it is there");
        all.insert((kind, name.to_owned()), Arc::new(made));
        Ok(())
    }

    #[test]
    fn what_is_wrong_with_a_rule_is_named_with_its_place() {
        for (key, value, problem) in [
            ("when", text("temperature >"), "when: character 14: the text ends"),
            ("when", text(""), "when: give a condition"),
            ("until", text("x for '400d'"), "until: character 7: 400d is too long"),
            ("devices", text("tag.kind = 1"), "devices: character 1: there is no tag"),
            ("devices", text("lastActivityTime < '2026'"), "devices: lastActivityTime"),
            ("source", text("alarms"), "source: use one of telemetry"),
            ("alarm", text("loud"), "alarm: use one of low, medium"),
            ("atMost", text("4 an hour"), "atMost: write how many"),
            ("atMost", text("0/h"), "atMost: write how many"),
            ("canary", Value::Integer(0), "canary: use a number from 1 to 100"),
            ("escalation", text("30m"), "escalation: write"),
            ("desired", Value::Object([("a.b".to_owned(), Value::Null)].into()), "desired.a.b: "),
            ("group", Value::Object(object("{by:site}")), "group.by: name what the devices"),
            ("group", Value::Object(object("{by:tags.site,atLeast:1}")), "group.atLeast: use a"),
            ("stable", Value::Object(object("{when:x,canary:5}")), "stable.canary: leave it out"),
            ("source", text("imports"), "source: use one of telemetry"),
            ("staleAfter", text("never"), "staleAfter: \"never\" is no length"),
            ("schedule", Value::Object(object("{days:[monday]}")), "schedule.days: use mon"),
            ("schedule", Value::Object(object("{from:noon}")), "schedule.from: give a time"),
            ("to", Value::Integer(1), "to: use the id of a device"),
            ("to", text("~topic"), "to: use the id of a device"),
            ("to", Value::Array(Vec::new()), "to: name 1 to 32 devices"),
            (
                "to",
                Value::Array(vec![Value::Text("fan".to_owned()); TARGETS_MAX + 1]),
                "to: name 1 to 32 devices, and use several rules for more",
            ),
            ("to", text("pump"), "to: give the rule a command"),
            ("onClear", Value::Object(Object::new()), "onClear.command: give a command"),
            ("onClear", Value::Object(object("{command:go}")), "onClear: give the rule a"),
            ("text", text("at {two words}"), "text: put a reading or tags.NAME in braces"),
            ("wen", text("x"), "wen: unknown key"),
        ] {
            let members = [("when", text("x > 1")), (key, value)];
            let refused = put(&mut All::new(), "r", &members).expect_err(key).to_string();
            assert!(refused.starts_with(problem), "{refused}");
        }
    }

    #[test]
    fn rules_that_feed_each_other_are_refused_with_the_way() {
        let on = |key: &str| ("when", text(&format!("properties.desired.{key} = 1")));
        let writes = |key: &str| {
            let patch = [(key.to_owned(), Value::Integer(1))];
            ("desired", Value::Object(patch.into()))
        };
        let (twins, commands) = (("source", text("twin-changes")), ("source", text("commands")));
        let mut all = All::new();
        put(&mut all, "a", &[twins.clone(), on("x"), writes("y")]).expect("nothing feeds it");
        put(&mut all, "b", &[twins.clone(), on("y"), ("command", text("go"))]).expect("no circle");
        let back = [commands.clone(), ("when", text("body = 'go'")), writes("x")];
        let refused = put(&mut all, "c", &back).expect_err("a circle").to_string();
        assert!(refused.contains("c → a → b → c"), "{refused}");
        let stable = Value::Object(back.clone().map(|(key, value)| (key.to_owned(), value)).into());
        let canary = [("when", text("x")), ("canary", Value::Integer(10)), ("stable", stable)];
        put(&mut all, "c", &canary).expect_err("the stable version is on, too");
        let itself = [commands, ("when", text("true")), ("command", text("go"))];
        let refused = put(&mut all, "d", &itself).expect_err("a circle").to_string();
        assert!(refused.contains("d → d"), "{refused}");
        let undo = ("onClear", Value::Object([writes("x")].map(|(k, v)| (k.to_owned(), v)).into()));
        let far = [twins, on("x"), writes("z"), ("to", text("pump")), undo];
        let refused = put(&mut all, "e", &far).expect_err("a circle").to_string();
        assert!(refused.contains("e → e"), "{refused}");
        put(&mut all, "c", &[&back[..], &[("enabled", Value::Bool(false))]].concat())
            .expect("it is off");
    }

    #[test]
    fn all_enabled_rules_together_have_a_limit() {
        let admitted = |members: &[(&str, Value)]| {
            let mut all = All::new();
            (0..RULES_MAX)
                .take_while(|number| put(&mut all, &format!("r{number}"), members).is_ok())
                .count()
        };
        let command = ("command", text(&"x".repeat(30_000)));
        assert_eq!(admitted(&[("when", text("x")), command]), 29);
        let nested = Value::Array(vec![Value::Object(object("{a:{a:{a:{a:1}}}}")); 1_000]);
        assert_eq!(admitted(&[("when", text("x")), ("command", nested)]), 3);
        assert_eq!(admitted(&[("when", text(&["x for '1s'"; 8].join(" OR ")))]), STATES_MAX / 8);
    }

    #[test]
    fn a_canary_that_grows_keeps_its_devices() {
        let rule = |canary| {
            let members = [("when", text("x > 1")), ("canary", Value::Integer(canary))];
            let members = members.map(|(key, value)| (key.to_owned(), value));
            Rule::read(&members.into()).expect("legal")
        };
        let devices = || (0..1000).map(|n| format!("truck-{n}").parse().expect("a legal id"));
        let inside = |canary| {
            let rule = rule(canary);
            devices()
                .filter(|id| rule.versions().any(|(_, share)| share.has(id)))
                .collect::<BTreeSet<DeviceId>>()
        };
        let (few, more) = (inside(10), inside(30));
        assert!((60..140).contains(&few.len()), "{}", few.len());
        assert!(few.is_subset(&more) && inside(100).len() == 1000);
    }

    fn read(members: &str) -> Rule {
        Rule::parse(&json(&format!("{{{members}}}"))).expect(members)
    }

    #[test]
    fn a_rule_has_the_members_of_its_document() {
        let rule = read(
            r#""when":"x","devices":"tags.a = 1","text":"warm","advice":"cool it","command":"go",
            "toInput":"fans","atMost":"4/m","escalation":{"after":"30m","to":"high"}"#,
        );
        let texts = [rule.devices.unwrap(), rule.text, rule.advice, rule.to_input.unwrap()];
        assert_eq!(texts, ["tags.a = 1", "warm", "cool it", "fans"]);
        assert_eq!(rule.at_most, Budget { count: 4, per_ms: 60_000 });
        assert_eq!(rule.escalation, Some((1_800_000, Severity::High)));
        assert_eq!(read(r#""when":"x""#).at_most, Budget { count: 12, per_ms: 3_600_000 });
    }

    #[test]
    fn a_rule_without_an_alarm_must_act_and_has_neither_escalation_nor_group() {
        let rule = read(r#""when":"x","alarm":"none","command":"go""#);
        assert!(!rule.has_alarm && rule.needs_plan() && read(r#""when":"x""#).has_alarm);
        for (members, problem) in [
            (r#""text":"warm""#, "alarm: a rule without an alarm needs"),
            (r#""command":1,"escalation":{"after":"1m","to":"high"}"#, "escalation: a rule"),
            (r#""command":1,"group":{"by":"tags.site"}"#, "group: a rule"),
        ] {
            let document = json(&format!(r#"{{"when":"x","alarm":"none",{members}}}"#));
            let members: Vec<_> =
                document.iter().map(|(key, value)| (key.as_str(), value.clone())).collect();
            let refused = put(&mut All::new(), "r", &members).expect_err(problem).to_string();
            assert!(refused.starts_with(problem), "{refused}");
        }
    }

    #[test]
    fn only_a_rule_that_follows_its_hours_needs_no_condition() {
        let day = r#""desired":{"a":1},"schedule":{"from":"06:00","until":"18:00"}"#;
        let rule = read(&format!(r#""alarm":"none",{day}"#));
        assert!(rule.follows_hours() && rule.watches_silent_devices());
        for members in [day, r#""alarm":"none","command":1"#] {
            let refused = Rule::parse(&json(&format!("{{{members}}}")));
            assert_eq!(refused, Err(violation("when", "give a condition")));
        }
    }

    #[test]
    fn a_rule_for_events_only_raises_alarms() {
        for (members, problem) in [
            (r#""when":"x","until":"y""#, "until: "),
            (r#""when":"x","group":{"by":"tags.site"}"#, "group: "),
            (r#""when":"x","escalation":{"after":"1m","to":"high"}"#, "escalation: "),
            (r#""when":"x","command":1"#, "perEvent: "),
            (r#""when":"x for '1s'""#, "when: an event is one sample"),
            (r#""when":"x","text":"alert""#, "text: name the reading"),
        ] {
            let document = json(&format!(r#"{{"perEvent":true,{members}}}"#));
            let members: Vec<_> =
                document.iter().map(|(key, value)| (key.as_str(), value.clone())).collect();
            let refused = put(&mut All::new(), "r", &members).expect_err(problem).to_string();
            assert!(refused.starts_with(problem), "{refused}");
        }
    }

    #[test]
    fn members_have_limits() {
        let long = |key, bytes| (key, text(&"x".repeat(bytes)));
        for (member, problem) in [
            (long("text", 512), ""),
            (long("text", 513), "text: use at most 512 characters"),
            (long("toInput", 128), ""),
            (long("toInput", 129), "toInput: name an input of the asset, in at most 128 bytes"),
            (long("toInput", 0), "toInput: name an input of the asset, in at most 128 bytes"),
            (long("command", 32_766), ""),
            (long("command", 32_767), "command: use at most 32768 bytes of JSON"),
            (long("command", 32_768), "command: use at most 32768 bytes of JSON"),
            (long("command", 32_769), "command: use at most 32768 bytes"),
        ] {
            let refused =
                put(&mut All::new(), "r", &[("when", text("x")), long("command", 1), member]);
            assert_eq!(refused.err().map(|it| it.to_string()).unwrap_or_default(), problem);
        }
        let both = Rule::parse(&object("{when:x,command:go,to:fan,toInput:fans}"));
        assert_eq!(both, Err(violation("toInput", "give either to or toInput")));
        assert_room(Kind::Rule, [&json(r#"{"when":"x"}"#); 2], 1_000);
    }

    #[test]
    fn timers_plans_and_holds_follow_from_the_members() {
        let (to, undo) = (r#""to":"fan""#, r#""onClear":{"command":"stop"}"#);
        for (members, expected) in [
            (r#""when":"x""#.to_owned(), [false, false, false]),
            (format!(r#""when":"x for '1s'",{to}"#), [true, true, false]),
            (format!(r#""when":"x",{undo}"#), [false, true, false]),
            (
                format!(r#""when":"x",{to},{undo},"escalation":{{"after":"1m","to":"high"}}"#),
                [true; 3],
            ),
        ] {
            let rule = read(&format!(r#"{members},"command":"go""#));
            assert_eq!(
                [rule.has_timers(), rule.needs_plan(), rule.latches_targets()],
                expected,
                "{members}"
            );
        }
    }

    #[test]
    fn a_rule_keeps_latest_values_only_if_it_has_several_readings() {
        for (members, reads_samples, reach_ms) in [
            (r#""when":"a > 1","until":"a < 0""#, true, [0, 0]),
            (r#""when":"a > 1","until":"b < 0""#, true, [3_600_000; 2]),
            (r#""when":"a > 1","until":"b < 0","source":"commands""#, false, [0, 0]),
            (r#""when":"true","until":"false""#, false, [0, 0]),
        ] {
            let rule = read(members);
            assert_eq!(rule.reads_samples(), reads_samples, "{members}");
            assert_eq!(
                rule.conditions().map(Condition::reach_ms).collect::<Vec<_>>(),
                reach_ms,
                "{members}"
            );
        }
    }

    #[test]
    fn each_part_of_a_rule_counts_towards_its_sizes() {
        let large = r#""when":"unusual(t)","text":"warm!","advice":"cool it","group":{"by":"tags.site"},
            "command":"go","desired":{"a":1},"to":["pump","fan-1"],"onClear":{"command":"stop"}"#;
        for (members, expected) in [
            (r#""when":"x""#, [400, 800, 24]),
            (
                r#""when":"x","command":"go","toInput":"fans""#,
                [6 * 400 + 32 * 270 + 4, 800, 24 + 10],
            ),
            (large, [10 * 400 + 15 + 12 + 10 + 3 * 7, 4 * 400 + 12, 240 + 23 + 649]),
        ] {
            let rule = read(members);
            assert_eq!([rule.action_bytes(), rule.ended_alarm_bytes(), rule.footprint()], expected);
        }
    }

    #[test]
    fn the_size_of_a_found_target_includes_its_generation() {
        let id = DeviceId::from_key(&format!("{0}/{0}", "d".repeat(128))).expect("a legal id");
        let bytes = minicbor::to_vec(DeviceRef::new(id, GenerationId::new(u64::MAX)));
        assert_eq!(bytes.expect("it fits into memory").len(), TARGET_BYTES_MAX);
    }

    #[test]
    fn the_shared_limits_are_exact_and_never_stop_a_disabled_rule() {
        let plain = read(r#""when":"x""#);
        let wide = Rule { devices: Some(" ".repeat(349_523)), ..plain.clone() };
        let timed = read(r#""when":"x for '1s'""#);
        // With the others, the first rule reaches 900 KiB of actions, 8 MiB of memory or 2,000 functions.
        for (other, count, last, beyond, problem) in [
            (&plain, 2_303, r#""x""#, r#""x","text":"a""#, "921600 bytes together"),
            (&wide, 1, r#""x","command":"""#, r#""x","command":"a""#, "8388608 bytes of memory"),
            (&timed, 2_000, r#""x""#, r#""x for '1s'""#, "2000 functions"),
        ] {
            let check = |when: &str, count| {
                read(&format!(r#""when":{when}"#)).check_sizes(std::iter::repeat_n(other, count))
            };
            assert_eq!(check(last, count), Ok(()), "{problem}");
            let refused = check(beyond, count).expect_err(problem).to_string();
            assert!(refused.contains(problem), "{refused}");
            assert_eq!(check(r#""x","enabled":false"#, 2 * count), Ok(()), "{problem}");
        }
    }

    #[test]
    fn the_stable_version_is_on_for_the_devices_outside_of_the_canary() {
        let shares = |canary| {
            let rule = read(&format!(r#""when":"x","canary":{canary},"stable":{{"when":"y"}}"#));
            rule.versions().map(|(_, share)| share).collect::<Vec<_>>()
        };
        assert_eq!(shares(99), [Share::first(99), Share::after(99)]);
        assert_eq!(shares(100), [Share::ALL]);
    }

    #[test]
    fn a_patch_feeds_only_the_conditions_that_can_see_it() {
        for (name, is_fed) in [
            ("tags.a", true),
            ("$body.tags.a", false),
            ("properties.reported.a", false),
            ("properties.desired.b", false),
            ("properties.desired.a", true),
            ("properties.desired.$version", true),
            ("version", true),
        ] {
            let rule = read(&format!(
                r#""source":"twin-changes","when":"{name} = 1","desired":{{"a":1}}"#
            ));
            assert_eq!(rule.circle("r", &[]).is_some(), is_fed, "{name}");
        }
    }
}
