//! The state of a campaign. Only the hub writes it, into the member `state` of the campaign's definition.

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::action::ActionState;
use super::gate::Comparison;
use crate::document::Object;
use crate::documents::{iso_time, parse_time};
use crate::ids::LogTime;
use crate::json;
use crate::named::named;

/// Entries of the log. The oldest ones that begin no phase are dropped first.
const LOG_MAX: usize = 64;

named! {
    #[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
    #[serde(rename_all = "kebab-case")]
    pub enum Status {
        /// The hub counts the devices, and assigns them to phases at random.
        Selecting = "selecting",
        Running = "running",
        /// A person must approve the next phase, or in phase 0 the number of devices.
        AwaitingApproval = "awaiting-approval",
        /// No further device gets an offer. Open actions continue.
        Paused = "paused",
        /// All phases have passed, and devices that match later get the update, too.
        Continuing = "continuing",
        /// It has done harm, and asks the devices under way to stop.
        Stopping = "stopping",
        /// The same after a person has cancelled it.
        Cancelling = "cancelling",
        RollingBack = "rolling-back",
        Completed = "completed",
        Stopped = "stopped",
        Cancelled = "cancelled",
        RolledBack = "rolled-back",
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct State {
    pub status: Status,
    /// One or two sentences for people.
    pub summary: String,
    #[serde(with = "time")]
    pub start: LogTime,
    /// From 1; 0 while devices are selected.
    pub phase: u8,
    /// When the phase began, or was resumed after harm.
    #[serde(with = "time")]
    pub phase_start: LogTime,
    /// The most devices that it may have. `None` until they are counted, unless the plan has a limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub approved: Option<u32>,
    /// The status that it returns to after a pause.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub paused_in: Option<Status>,
    /// Why it stopped, was paused or is rolled back: a sentence without its full stop.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// Failures that a person has accepted by resuming.
    pub accepted_failures: u32,
    /// Retries that a person has added to those of the plan.
    pub retries: u8,
    pub counts: Counts,
    /// When the gate began: at the start, or when the campaign was last resumed after harm.
    #[serde(with = "time")]
    pub gate_start: LogTime,
    /// The newest comparisons, over all phases. They stay when no devices are left to compare with.
    pub gate: Vec<Comparison>,
    pub log: Vec<Entry>,
}

/// The devices of a campaign, as the last pass saw them.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Counts {
    /// The updates of each phase.
    pub phases: Vec<Actions>,
    pub rollbacks: Actions,
    /// Devices that match and could be updated, but are not part of the campaign yet.
    pub newcomers: u32,
    /// Devices that match, and run the version already.
    pub current: u32,
    /// Devices that match, and for which the image is not made.
    pub incompatible: u32,
    /// Why one of those does not fit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub example: Option<String>,
    /// Devices whose phase has begun, and that wait for an older campaign.
    pub blocked: u32,
    /// Devices whose phase has begun, and that wait for their maintenance window.
    pub outside_window: u32,
    /// Devices for whose former version the hub has no image.
    pub without_rollback: u32,
}

/// Numbers of actions. All but `soaked` exclude each other.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Actions {
    /// Includes those that wait for a retry.
    pub waiting: u32,
    /// Offered, working, installed or cancelling.
    pub open: u32,
    pub succeeded: u32,
    /// Those of `succeeded` that have run the version for the soak time.
    pub soaked: u32,
    pub failed: u32,
    pub lost: u32,
    pub cancelled: u32,
    pub skipped: u32,
}

/// A decision of the hub or of a person.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Entry {
    #[serde(with = "time")]
    pub time: LogTime,
    /// The status and the phase after the decision.
    pub status: Status,
    pub phase: u8,
    pub text: String,
}

impl Status {
    pub fn has_ended(self) -> bool {
        matches!(self, Self::Completed | Self::Stopped | Self::Cancelled | Self::RolledBack)
    }

    /// Whether it takes its offers back.
    pub fn is_withdrawing(self) -> bool {
        matches!(self, Self::Stopping | Self::Cancelling | Self::RollingBack)
    }

    /// Whether it may still update devices.
    pub fn is_going(self) -> bool {
        !self.has_ended() && !self.is_withdrawing()
    }

    /// Whether the gate watches it.
    pub fn is_gated(self) -> bool {
        matches!(self, Self::Running | Self::AwaitingApproval)
    }
}

impl State {
    /// The state of a campaign that starts now.
    pub fn new(now: LogTime) -> Self {
        Self {
            status: Status::Selecting,
            summary: "Selecting devices.".to_owned(),
            start: now,
            phase: 0,
            phase_start: now,
            approved: None,
            paused_in: None,
            reason: None,
            accepted_failures: 0,
            retries: 0,
            counts: Counts::default(),
            gate_start: now,
            gate: Vec::new(),

            log: Vec::new(),
        }
    }

    pub fn read(document: &Object) -> Result<Self, String> {
        json::from_str(&json::render_object(document)).map_err(|wrong| wrong.to_string())
    }

    pub fn document(&self) -> Object {
        let text = serde_json::to_vec(self).expect("it has only text, numbers and lists");
        json::parse_object(&text).expect("it is an object with few levels")
    }

    /// Changes the status, and records why.
    pub(super) fn enter(&mut self, status: Status, text: String, time: LogTime) {
        self.status = status;
        self.log.push(Entry { time, status, phase: self.phase, text });
        if self.log.len() > LOG_MAX {
            let repeated = self.log.windows(2).position(|pair| pair[0].phase == pair[1].phase);
            self.log.remove(repeated.map_or(0, |first| first + 1));
        }
    }
}

impl Counts {
    /// The updates of all phases together.
    pub fn total(&self) -> Actions {
        self.phases.iter().fold(Actions::default(), |sum, phase| Actions {
            waiting: sum.waiting + phase.waiting,
            open: sum.open + phase.open,
            succeeded: sum.succeeded + phase.succeeded,
            soaked: sum.soaked + phase.soaked,
            failed: sum.failed + phase.failed,
            lost: sum.lost + phase.lost,
            cancelled: sum.cancelled + phase.cancelled,
            skipped: sum.skipped + phase.skipped,
        })
    }
}

impl Actions {
    pub fn devices(self) -> u32 {
        self.waiting + self.begun() + self.skipped
    }

    /// Those that were offered.
    pub fn begun(self) -> u32 {
        self.open + self.succeeded + self.failures() + self.cancelled
    }

    pub fn failures(self) -> u32 {
        self.failed + self.lost
    }

    pub(super) fn add(&mut self, state: ActionState) {
        *match state {
            ActionState::Waiting => &mut self.waiting,
            ActionState::Offered
            | ActionState::Working
            | ActionState::Installed
            | ActionState::Cancelling => &mut self.open,
            ActionState::Succeeded => &mut self.succeeded,
            ActionState::Failed => &mut self.failed,
            ActionState::Lost => &mut self.lost,
            ActionState::Cancelled => &mut self.cancelled,
            ActionState::Skipped => &mut self.skipped,
        } += 1;
    }
}

/// Times as RFC 3339 text.
mod time {
    use super::{Deserialize, Deserializer, LogTime, Serializer, iso_time, parse_time};

    #[expect(clippy::trivially_copy_pass_by_ref, reason = "serde passes a reference")]
    pub(super) fn serialize<S: Serializer>(time: &LogTime, to: S) -> Result<S::Ok, S::Error> {
        to.serialize_str(&iso_time(*time))
    }

    pub(super) fn deserialize<'a, D: Deserializer<'a>>(from: D) -> Result<LogTime, D::Error> {
        let time = parse_time(&String::deserialize(from)?);
        time.ok_or_else(|| serde::de::Error::custom("a time is not in the format of RFC 3339"))
    }
}
