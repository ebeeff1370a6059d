//! What rules decide, and the limit of the decisions that follow from one message.
//!
//! All decisions on a message are committed in one log entry. Each rule is sure of room for one of them. A message with many samples
//! can raise and clear many alarms, and those share the room that is left.

use std::sync::Arc;

use super::timeline::Stretch;
use crate::alarm::Severity;
use crate::alarm::evidence::Values;
use crate::definitions::{Definition, PART_BYTES, Rule};
use crate::ids::{DeviceId, Etag, GenerationId, LogTime, Offset};
use crate::operations::Trigger;

/// A decision of a rule on a device.
#[derive(Debug, Clone, PartialEq)]
pub struct Decision {
    pub device: DeviceId,
    pub generation: GenerationId,
    pub rule: String,
    /// The first etag of the rule.
    pub origin: Etag,
    /// The time of the log.
    pub at: LogTime,
    /// The item that led to it, or the next one, if time did.
    pub cause: Offset,
    /// The first item after a history cutoff has led to it. A timer that fires before that item has the same `cause`.
    pub is_at_start: bool,
    /// Scopes can read this version of the rule, so it has seen no hidden past.
    pub is_for_scopes: bool,
    pub what: Transition,
    /// Only for rules with targets. `None`: silence has caused it, or the sample was lost with a former leader.
    pub trigger: Option<Box<Trigger>>,
}

#[derive(Debug, Clone, PartialEq)]
pub enum Transition {
    Raise {
        /// The version that is on for the device.
        rule: Arc<Rule>,
        /// The text of the rule, followed by the findings of its functions over time.
        text: String,
        timing: Timing,
        values: Values,
        /// The time of the sample, unless that is ahead of the log.
        measured: LogTime,
    },
    Escalate(Severity),
    /// The same for an alarm that has ended, and still waits for a person.
    EscalateReturned(Severity),
    Deescalate,
    /// With the time of the sample, if that is late, or if it ends an alarm that must be seen in the message that has raised it.
    Clear(Option<LogTime>),
    /// The rule does not concern the device any more. [`withdrawal`] says why.
    Withdraw,
    /// The device has caught up, and the late alarm is still active.
    Act(Arc<Rule>),
    /// The alarm has ended, and no sample that the hub has or expects raises it again.
    ActOnClear(Arc<Rule>),
    /// The action of the last raise or clear is due, but it rests on a stale sample. A fresh one will act.
    Withhold,
    /// A backlog behind the present has ended. The caller must replace this by a [`Review`](super::review::Review).
    Backlog {
        /// The index of the rule.
        place: usize,
        stretch: Box<Stretch>,
    },
    /// The alarms of the backlog that begins at `first`.
    Record {
        rule: Arc<Rule>,
        first: Offset,
        periods: Vec<(LogTime, LogTime)>,
        /// One for each period. Empty: the rule's text has no placeholders.
        texts: Vec<String>,
        /// For each period.
        values: Vec<Values>,
    },
}

/// When an alarm is raised, and what follows for the rule's actions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Timing {
    /// The rule acts at once.
    Now,
    /// The same message clears the alarm, so the rule does not act.
    Over,
    /// At this time of the device. The actions wait.
    Late(LogTime),
}

impl Decision {
    /// Whether both follow from one item or timer. They share a log entry.
    pub fn is_together(&self, other: &Self) -> bool {
        (&self.device, self.at, self.cause) == (&other.device, other.at, other.cause)
    }

    pub fn has_same_alarm(&self, other: &Self) -> bool {
        (&self.device, self.origin) == (&other.device, other.origin)
    }

    /// The size of its actions, as [`Rule::action_bytes`] counts it.
    pub fn action_bytes(&self) -> usize {
        match &self.what {
            Transition::Raise { rule, .. }
            | Transition::Act(rule)
            | Transition::ActOnClear(rule) => rule.action_bytes(),
            Transition::Record { rule, periods, .. } => periods.len() * rule.ended_alarm_bytes(),
            Transition::Escalate(_)
            | Transition::EscalateReturned(_)
            | Transition::Deescalate
            | Transition::Clear(_)
            | Transition::Withdraw
            | Transition::Withhold
            | Transition::Backlog { .. } => 0,
        }
    }
}

/// Why the rule with this first etag has stopped watching a device or a group. `rules` are all defined rules.
pub fn withdrawal(rules: &[Arc<Definition>], origin: Etag) -> &'static str {
    match rules.iter().find(|it| it.origin == origin).and_then(|it| it.rule()) {
        None => "rule deleted",
        Some(rule) if rule.is_enabled => crate::alarm::NO_LONGER_APPLIES,
        Some(_) => "rule disabled",
    }
}

/// Collects the results of one rule after the other, for one message or one timer.
#[derive(Debug, Default)]
pub(super) struct Steps {
    /// Those of the present rule.
    list: Vec<Transition>,
    /// It follows the list, unless the rule raises its alarm again.
    on_clear: Option<Transition>,
    /// The sample of the present rule's last raise or clear.
    pub(super) trigger: Option<Box<Trigger>>,
    /// The time of the present sample, as in [`Transition::Raise`].
    pub(super) measured: LogTime,
    /// The offset of the message.
    pub(super) offset: Offset,
    /// The room for alarms that are raised and cleared here.
    spare_bytes: usize,
    /// The room for clearing former alarms. It is separate, so that a flapping rule cannot take it from the others.
    reserved_bytes: usize,
    /// Ended alarms for which there was no room.
    pub(super) omitted: u64,
    /// An evaluation was over its budget and counted as undefined.
    pub(super) is_over_budget: bool,
    /// Whether the last evaluation of `when` had the values that it needs.
    pub(super) is_defined: bool,
}

impl Steps {
    pub(super) fn new(spare_bytes: usize) -> Self {
        let reserved_bytes = spare_bytes / 4;
        Self { spare_bytes: spare_bytes - reserved_bytes, reserved_bytes, ..Self::default() }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.list.is_empty() && self.on_clear.is_none()
    }

    pub(super) fn push(&mut self, mut what: Transition) {
        if let Transition::ActOnClear(_) = what {
            self.on_clear = Some(what);
            return;
        }
        if let Transition::Raise { rule, .. } = &what {
            self.on_clear = None;
            // No clear follows an event, so each further one needs room now.
            if rule.is_per_event
                && !self.list.is_empty()
                && !spend(&mut self.spare_bytes, rule.action_bytes())
            {
                self.omitted += 1;
                return;
            }
        }
        if let Transition::Clear(_) = what
            && let Some(start) = self.open_alarm()
            && let Transition::Raise { rule, timing, .. } = &mut self.list[start]
        {
            if *timing == Timing::Now {
                *timing = Timing::Over;
                if rule.severity.must_be_seen() {
                    what = Transition::Clear(Some(self.measured));
                }
            }
            let bytes = rule.ended_alarm_bytes() + (self.list.len() - start - 1) * PART_BYTES;
            if !spend(&mut self.spare_bytes, bytes) {
                self.list.truncate(start);
                self.omitted += 1;
                return;
            }
        }
        self.list.push(what);
    }

    /// The transitions of the present rule.
    pub(super) fn take(&mut self) -> Vec<Transition> {
        // Ending the former alarm and raising another takes a second decision. Without room for that, the former one stays.
        if let Some(start) = self.open_alarm()
            && let Some(end) = self.list.iter().position(|it| matches!(it, Transition::Clear(_)))
            && !matches!(self.list[0], Transition::Raise { .. })
            && !spend(&mut self.reserved_bytes, (end + 1) * PART_BYTES)
        {
            self.omitted += start.div_ceil(2) as u64;
            self.list.clear();
        }
        self.list.extend(self.on_clear.take());
        std::mem::take(&mut self.list)
    }

    /// The place of an alarm that was raised here and is not cleared.
    fn open_alarm(&self) -> Option<usize> {
        let turns =
            |what: &Transition| matches!(what, Transition::Raise { .. } | Transition::Clear(_));
        let last = self.list.iter().rposition(turns)?;
        matches!(self.list[last], Transition::Raise { .. }).then_some(last)
    }
}

/// Returns whether there was room.
pub(super) fn spend(room: &mut usize, bytes: usize) -> bool {
    room.checked_sub(bytes).map(|left| *room = left).is_some()
}
