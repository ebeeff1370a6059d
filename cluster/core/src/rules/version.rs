//! A version of a rule, prepared for evaluation.

use std::ops::Range;
use std::sync::Arc;

use super::Needs;
use crate::decimal::Decimal;
use crate::definitions::{Rule, Share, Zones};
use crate::device::Status;
use crate::document::{Object, Value};
use crate::ids::{LogTime, Offset};
use crate::message::Source;
use crate::outages::Outages;
use crate::query::budget::OverBudget;
use crate::query::fleet::{Attribute, Row};
use crate::query::holds::HoldsByType;
use crate::query::rule_condition::Condition;
use crate::query::signal::Signal;
use crate::query::{AssetUse, Datum, Expression, Scope};
use crate::twin::Twin;

/// The readings of a sample that the log of a target shows, and the longest text among them.
const SHOWN_MAX: usize = 4;
const SHOWN_BYTES_MAX: usize = 64;

/// A version of a rule, ready to run for a share of the devices.
#[derive(Debug)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts that each message needs")]
pub(super) struct Version {
    pub(super) rule: Arc<Rule>,
    pub(super) needs: Needs,
    pub(super) reads_samples: bool,
    pub(super) acts_on_properties: bool,
    /// Whether it keeps the latest values of readings. Then every sample of a device matters.
    pub(super) is_holding: bool,
    pub(super) types: Arc<HoldsByType>,
    pub(super) zones: Zones,
    /// The actions of late alarms wait at least until then.
    pub(super) acts_from: LogTime,
    /// Those of the shard.
    pub(super) outages: Arc<Outages>,
    /// In a back-test: up to when the live rule knew them.
    pub(super) known_at: Option<LogTime>,
    /// The end of the last period whose items it could not read.
    pub(super) unread_until: Option<LogTime>,
    /// The indexes of an instance's states that may depend on the twin.
    pub(super) twin_states: Vec<usize>,
    /// The items of a replay before the last check, and the time of that check.
    pub(super) checked: Range<Offset>,
    pub(super) checked_at: LogTime,
    /// The names of the body in its conditions.
    readings: Vec<Signal>,
    share: Share,
    devices: Expression<Attribute>,
    watches_assets: bool,
}

/// When a rule watches assets. An asset takes no actions, so a rule that acts on its own device finds them as a job does.
pub fn asset_use(rule: &Rule) -> AssetUse {
    if rule.acts() && !rule.has_targets() { AssetUse::IfNamed } else { AssetUse::Always }
}

impl Version {
    pub(super) fn new(rule: &Rule, share: Share, zones: Zones) -> Self {
        Self::of(rule.clone(), share, zones, Arc::default())
    }

    /// A new version of the same rule, which knows the types of devices.
    pub(super) fn with_types(&self, types: &Arc<HoldsByType>) -> Self {
        Self::of(Rule::clone(&self.rule), self.share, self.zones, Arc::clone(types))
    }

    fn of(mut rule: Rule, share: Share, zones: Zones, types: Arc<HoldsByType>) -> Self {
        let (reads_samples, acts_on_properties) = (rule.reads_samples(), rule.acts_on_properties());
        let stale_ms = reads_samples.then_some(rule.stale_ms);
        let acts = rule.acts();
        rule.when = rule.when.running(stale_ms, rule.schedule.is_some(), acts, &types);
        rule.until = rule.until.map(|until| until.running(stale_ms, false, acts, &types));
        let devices = Expression::condition(rule.devices.as_deref().unwrap_or_default());
        let needs = Needs {
            any: true,
            body: acts_on_properties || rule.conditions().any(Condition::needs_body),
            twin: rule.conditions().any(Condition::needs_twin),
        };
        // The text was checked when the rule was read.
        let devices = devices.unwrap_or(Expression::Undefined);
        let mut readings = signals([&rule].into_iter());
        readings.retain(Signal::is_of_body);
        let of_until = 0..rule.until.as_ref().map_or(0, Condition::twin_states);
        let of_until = of_until.map(|index| rule.when.memory_len() + index);
        let twin_states = (0..rule.when.twin_states()).chain(of_until).collect();
        let is_holding = rule.conditions().any(Condition::is_holding);
        Self {
            watches_assets: asset_use(&rule) == AssetUse::Always
                || devices.names(&Attribute::is_asset),
            rule: Arc::new(rule),
            needs,
            reads_samples,
            acts_on_properties,
            is_holding,
            types,
            zones,
            acts_from: LogTime::default(),
            outages: Arc::default(),
            known_at: None,
            unread_until: None,
            twin_states,
            checked: Range::default(),
            checked_at: LogTime::default(),
            readings,
            share,
            devices,
        }
    }

    pub(super) fn concerns(&self, row: Row<'_>) -> Result<bool, OverBudget> {
        self.concerns_with(row, &mut None)
    }

    /// `selected`: the result of the condition `devices` for this row. Rules with the same condition share it.
    ///
    /// Disabled devices cannot connect, so no rule concerns them. The name of a group is reserved for the group's alarm.
    #[inline]
    pub(super) fn concerns_with(
        &self,
        row: Row<'_>,
        selected: &mut Option<Result<bool, OverBudget>>,
    ) -> Result<bool, OverBudget> {
        Ok(*selected != Some(Ok(false))
            && row.device.status == Status::Enabled
            && (self.watches_assets || row.device.asset.is_none())
            && self.share.has(&row.device.id)
            && self.rule.group.as_ref().is_none_or(|group| !group.names(&row.device.id))
            && (*selected.get_or_insert_with(|| self.devices.holds(&row)))?)
    }

    /// The index of a device's type, if that changes how the rule's values hold.
    pub(super) fn kind_of(&self, twin: &Twin) -> Option<u16> {
        self.types.find(&twin.tags, &self.readings).filter(|_| self.follows_holds())
    }

    pub(super) fn follows_holds(&self) -> bool {
        self.rule.conditions().any(Condition::follows_holds)
    }

    /// Whether the age of its samples matters.
    #[inline]
    pub(super) fn acts_on_samples(&self) -> bool {
        self.reads_samples && self.rule.acts() || self.acts_on_properties
    }

    /// Whether it runs on the time of the device.
    pub(super) fn is_dated(&self) -> bool {
        self.reads_samples || self.acts_on_properties
    }

    pub(super) fn has_steps(&self) -> bool {
        self.readings.iter().any(|it| self.types.has_step(it))
    }

    /// Whether a write of tags evaluates the rule. `is_written` gets the first key of a tag.
    pub(super) fn follows_tags(&self, is_written: &dyn Fn(&str) -> bool) -> bool {
        let rule = &self.rule;
        rule.conditions().any(|it| it.reads_tags(is_written))
            && !rule.is_per_event
            && rule.source != Source::TwinChanges
            && !rule.conditions().any(Condition::needs_message)
    }

    /// The first readings of the rule that a sample has.
    pub(super) fn values(&self, sample: &dyn Scope<Signal>) -> Object {
        let named = |signal: &Signal| Some((signal.reading()?, shown(&sample.get(signal))?));
        self.readings.iter().filter_map(named).take(SHOWN_MAX).collect()
    }

    pub(super) fn has_any_reading(&self, sample: &dyn Scope<Signal>) -> bool {
        self.readings.iter().any(|reading| sample.has(reading))
    }

    pub(super) fn has_all_readings(&self, sample: &dyn Scope<Signal>) -> bool {
        self.readings.iter().all(|reading| sample.has(reading))
    }

    /// Whether the rule is evaluated for a sample or an event.
    #[inline]
    pub(super) fn is_touched(&self, sample: &dyn Scope<Signal>) -> bool {
        !self.reads_samples
            || self.rule.when.is_touched(sample)
            || self.rule.until.as_ref().is_some_and(|until| until.is_touched(sample))
    }
}

fn shown(value: &Datum<'_>) -> Option<Value> {
    match value {
        Datum::Bool(flag) => Some(Value::Bool(*flag)),
        Datum::Number(number) | Datum::Numeral(number, _) => {
            let text = number.to_string();
            text.parse()
                .ok()
                .map(Value::Integer)
                .or_else(|| Decimal::new(&text).map(Value::Decimal))
        }
        Datum::Text(text) => (text.len() <= SHOWN_BYTES_MAX).then(|| Value::Text(text.to_string())),
        Datum::Undefined
        | Datum::Null
        | Datum::Time(_)
        | Datum::Array(_)
        | Datum::List(_)
        | Datum::Object => None,
    }
}

/// Each name of some rules once, sorted by their keys.
pub(super) fn signals<'a>(rules: impl Iterator<Item = &'a Rule>) -> Vec<Signal> {
    let conditions = rules.flat_map(Rule::conditions);
    let mut signals: Vec<_> = conditions.flat_map(Condition::signals).collect();
    signals.sort_unstable_by_key(|signal| signal.key);
    signals.dedup_by_key(|signal| signal.key);
    signals.into_iter().cloned().collect()
}
