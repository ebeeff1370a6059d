//! Alarms: what rules have noticed about a device, and what people have done about it.
//!
//! A device has at most one alarm for each rule. It is open from the moment when the rule's condition holds until the rule or a
//! person clears it. A rule that has raised an alarm does nothing more until its condition has ended, also if a person has cleared
//! the alarm before.

use std::collections::BTreeMap;

use crate::ids::{DeviceId, Etag, LogTime, Offset};
use crate::refusal::Refusal;

/// The longest comment, and the longest name of a person, in characters.
pub const COMMENT_CHARACTERS_MAX: usize = 1_000;
/// Comments of one alarm.
pub const COMMENTS_MAX: usize = 20;
/// How long an alarm is remembered after its end. The stream keeps its events as long as all others.
const REMEMBERED_MS: u64 = 7 * 24 * 3_600_000;

/// The alarms of one device, by the names of their rules.
pub type Alarms = BTreeMap<String, Alarm>;

#[derive(Debug, Clone, PartialEq)]
pub struct Alarm {
    pub rule: String,
    /// The first etag of the rule. Tells it from a former rule of the same name.
    pub origin: Etag,
    pub severity: Severity,
    pub text: String,
    /// What people should do about it.
    pub advice: String,
    pub raised: LogTime,
    /// The item of the stream because of which the rule has raised or cleared it, or the next one, if time was the reason.
    pub cause: Offset,
    /// The rule's condition has not ended yet.
    pub is_active: bool,
    pub cleared: Option<Note>,
    pub acknowledged: Option<Note>,
    /// Until then people do not want to be told of it.
    pub shelved_until: Option<LogTime>,
    /// The person who looks after it. Empty: it is not assigned.
    pub assignee: String,
    pub comments: Vec<Note>,
    /// What became of the command and of the change of desired properties.
    pub response: Response,
    pub spending: Spending,
    pub escalation: Escalation,
    pub grouping: Grouping,
}

/// Whether the severity of an alarm is still that of its rule.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Escalation {
    None,
    /// It is escalated, and had this severity before.
    From(Severity),
    /// It was de-escalated at this time.
    Ended(LogTime),
}

/// How an alarm relates to others with the same cause (`docs/decisions/0026`).
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Grouping {
    Alone,
    /// People are not told of it, because the alarm of this group stands for it, or may soon.
    HeldBy(DeviceId),
    /// It is the alarm of a group.
    Common(Common),
}

/// What the alarm of a group knows about those that it stands for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Common {
    /// Grows by one with each change of the others, so that a repeated or outdated change has no effect.
    pub revision: u64,
    pub count: u64,
    /// The first of their devices.
    pub devices: Vec<DeviceId>,
}

/// Who did something, and when.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Note {
    pub at: LogTime,
    /// Empty: the rule itself.
    pub by: String,
    /// Of a comment.
    pub text: String,
}

/// How bad it is, from the least on.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Severity {
    Low,
    Medium,
    High,
    Critical,
}

impl Severity {
    pub const ALL: [Self; 4] = [Self::Low, Self::Medium, Self::High, Self::Critical];

    pub fn name(self) -> &'static str {
        match self {
            Self::Low => "low",
            Self::Medium => "medium",
            Self::High => "high",
            Self::Critical => "critical",
        }
    }

    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|severity| severity.name() == name)
    }
}

/// What a rule did to the device when it raised the alarm.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub enum Response {
    /// The rule only raises alarms.
    #[default]
    None,
    Done,
    /// The rule has used up its budget for this device.
    OverBudget,
    /// All automatic commands are stopped.
    Halted,
    /// The device could not take it, for this reason.
    Refused(String),
}

/// How often a rule may act on one device.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Budget {
    pub count: u32,
    pub per_ms: u64,
}

/// How often a rule has acted on a device since a time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Spending {
    pub since: LogTime,
    pub count: u32,
}

impl Spending {
    /// Counts one more, unless the budget is used up.
    pub fn spend(&mut self, budget: Budget, at: LogTime) -> bool {
        let is_over = self.since.plus_ms(budget.per_ms) <= at || self.since > at;
        if self.count == 0 || is_over {
            *self = Self { since: at, count: 0 };
        }
        let is_allowed = self.count < budget.count;
        self.count += u32::from(is_allowed);
        is_allowed
    }
}

/// What a person does with an alarm.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Handling {
    Acknowledge,
    /// Gives it its first severity again, and acknowledges it.
    Deescalate,
    /// The rule raises it again only after its condition has ended.
    Clear,
    /// `None` ends it.
    Shelve {
        until: Option<LogTime>,
    },
    /// An empty name: it is assigned to no person.
    Assign {
        to: String,
    },
    Comment {
        text: String,
    },
}

/// What has happened to an alarm.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    Raised,
    Escalated,
    Cleared,
    Acknowledged,
    Shelved,
    Assigned,
    Commented,
    Deescalated,
    /// Its condition holds, and it is held by its group. If it turns out to be alone, it is raised later.
    Held,
    /// The alarm of a group stands for other devices than before.
    Updated,
}

impl Step {
    pub const ALL: [Self; 10] = [
        Self::Raised,
        Self::Escalated,
        Self::Cleared,
        Self::Acknowledged,
        Self::Shelved,
        Self::Assigned,
        Self::Commented,
        Self::Deescalated,
        Self::Held,
        Self::Updated,
    ];

    pub fn name(self) -> &'static str {
        match self {
            Self::Raised => "raised",
            Self::Escalated => "escalated",
            Self::Cleared => "cleared",
            Self::Acknowledged => "acknowledged",
            Self::Shelved => "shelved",
            Self::Assigned => "assigned",
            Self::Commented => "commented",
            Self::Deescalated => "de-escalated",
            Self::Held => "held",
            Self::Updated => "updated",
        }
    }
}

impl Alarm {
    /// An alarm that is raised now, without texts.
    pub(crate) fn new(rule: &str, origin: Etag, severity: Severity, at: LogTime) -> Self {
        Self {
            rule: rule.to_owned(),
            origin,
            severity,
            text: String::new(),
            advice: String::new(),
            raised: at,
            cause: Offset::default(),
            is_active: true,
            cleared: None,
            acknowledged: None,
            shelved_until: None,
            assignee: String::new(),
            comments: Vec::new(),
            response: Response::None,
            spending: Spending::default(),
            escalation: Escalation::None,
            grouping: Grouping::Alone,
        }
    }

    /// The group that holds it.
    pub fn held_by(&self) -> Option<&DeviceId> {
        if let Grouping::HeldBy(group) = &self.grouping { Some(group) } else { None }
    }

    /// `None`: it is the alarm of a device.
    pub fn common(&self) -> Option<&Common> {
        if let Grouping::Common(common) = &self.grouping { Some(common) } else { None }
    }

    /// The severity that it had before, while it is escalated.
    pub fn escalated_from(&self) -> Option<Severity> {
        if let Escalation::From(severity) = self.escalation { Some(severity) } else { None }
    }

    pub(crate) fn escalates_to(&self, severity: Severity) -> bool {
        self.is_open() && self.acknowledged.is_none() && self.severity < severity
    }

    /// `None`: nothing has changed.
    pub(crate) fn escalate(&mut self, severity: Severity) -> Option<Step> {
        self.escalates_to(severity).then(|| {
            self.escalation = Escalation::From(self.escalated_from().unwrap_or(self.severity));
            self.severity = severity;
            Step::Escalated
        })
    }

    /// `None`: nothing has changed.
    pub(crate) fn deescalate(&mut self, at: LogTime) -> Option<Step> {
        self.severity = self.escalated_from().filter(|_| self.is_open())?;
        self.escalation = Escalation::Ended(at);
        Some(Step::Deescalated)
    }

    /// Its condition has ended. `None`: a person has cleared it before, so there is nothing to tell.
    pub(crate) fn end(&mut self, cause: Offset, at: LogTime) -> Option<Step> {
        self.is_active = false;
        self.is_open().then(|| {
            self.clear("", at);
            self.cause = cause;
            Step::Cleared
        })
    }

    pub fn is_open(&self) -> bool {
        self.cleared.is_none()
    }

    pub fn is_shelved(&self, at: LogTime) -> bool {
        self.shelved_until.is_some_and(|until| until > at)
    }

    pub(crate) fn clear(&mut self, by: &str, at: LogTime) {
        self.cleared = Some(Note { at, by: by.to_owned(), text: String::new() });
    }

    /// A repeat changes nothing but the name and the time.
    pub(crate) fn handle(
        &mut self,
        handling: &Handling,
        by: &str,
        at: LogTime,
    ) -> Result<Step, Refusal> {
        if !self.is_open() && !matches!(handling, Handling::Comment { .. }) {
            return Err(Refusal::AlarmCleared { rule: self.rule.clone() });
        }
        let note = |text: &str| Note { at, by: by.to_owned(), text: text.to_owned() };
        Ok(match handling {
            Handling::Acknowledge => {
                self.acknowledged = Some(note(""));
                Step::Acknowledged
            }
            Handling::Deescalate => {
                let step = self.deescalate(at);
                let step =
                    step.ok_or_else(|| Refusal::AlarmNotEscalated { rule: self.rule.clone() })?;
                self.acknowledged = Some(note(""));
                step
            }
            Handling::Clear => {
                self.clear(by, at);
                Step::Cleared
            }
            Handling::Shelve { until } => {
                self.shelved_until = *until;
                Step::Shelved
            }
            Handling::Assign { to } => {
                self.assignee.clone_from(to);
                Step::Assigned
            }
            Handling::Comment { text } => {
                if self.comments.len() >= COMMENTS_MAX {
                    return Err(Refusal::TooManyComments { limit: COMMENTS_MAX });
                }
                self.comments.push(note(text));
                Step::Commented
            }
        })
    }

    fn is_remembered(&self, at: LogTime) -> bool {
        let ended = self.cleared.as_ref().filter(|_| !self.is_active);
        ended.is_none_or(|ended| ended.at.plus_ms(REMEMBERED_MS) > at)
    }
}

/// Drops alarms that ended long ago.
pub(crate) fn forget_old(alarms: &mut Alarms, at: LogTime) {
    alarms.retain(|_, alarm| alarm.is_remembered(at));
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    /// An active alarm.
    pub(crate) fn alarm(rule: &str, origin: Etag) -> Alarm {
        Alarm::new(rule, origin, Severity::Medium, LogTime::new(0))
    }

    #[test]
    fn a_budget_is_new_after_its_period_and_after_a_wrong_time() {
        let budget = Budget { count: 2, per_ms: 100 };
        let mut spending = Spending::default();
        let mut spend = |at| spending.spend(budget, LogTime::new(at));
        assert_eq!([50, 60, 70, 149].map(&mut spend), [true, true, false, false]);
        assert!(spend(150) && spend(10), "a new period, and one that began in the future");
    }

    #[test]
    fn an_alarm_that_ended_is_forgotten_after_a_week() {
        let ended = |at| {
            let mut alarm = alarm("warm", Etag::new(1));
            alarm.clear("ann", LogTime::new(at));
            Alarm { is_active: false, ..alarm }
        };
        let day = 24 * 3_600_000;
        let mut alarms =
            Alarms::from([("a".to_owned(), ended(0)), ("b".to_owned(), ended(3 * day))]);
        forget_old(&mut alarms, LogTime::new(8 * day));
        assert_eq!(alarms.into_keys().collect::<Vec<_>>(), ["b"]);
    }
}
