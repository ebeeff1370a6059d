//! What a device remembers of a rule's last action, until it has confirmed that action (decision 126).
//!
//! The record has no values. The twin's metadata shows which desired properties the action has written.

use minicbor::{Decode, Encode};

use crate::document::{Object, Value};
use crate::ids::{CommandId, LogTime, Offset, ShardId, Version};
use crate::sameness::is_same;
use crate::twin::{Metadata, Twin};

/// The status `ac` of a desired value that the hub has given up.
pub const GIVEN_UP: i64 = 408;
/// Why the hub has given up a value or a command. Apply recognises this text.
pub const WAS_DISABLED: &str = "the unit was disabled while the write waited";
/// After this time, an action that waits for a Modbus unit raises an alarm.
const OVERDUE_MS: u64 = 60_000;

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Tracked {
    #[n(0)]
    pub rule: String,
    #[n(1)]
    pub is_on_clear: bool,
    /// Where the source's record is. `None`: the rule watches this device.
    #[n(2)]
    pub cause: Option<(ShardId, Offset)>,
    #[n(3)]
    pub sent: LogTime,
    /// Its command, until that has ended.
    #[n(4)]
    pub command: Option<CommandId>,
    /// The desired version that its patch has made, until the device has answered.
    #[n(5)]
    pub version: Option<Version>,
    #[n(6)]
    pub progress: Progress,
    /// As in [`ActionPlan`](crate::operations::ActionPlan).
    #[n(7)]
    pub may_repeat: Option<bool>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
#[cbor(index_only)]
pub enum Progress {
    #[n(0)]
    Sent,
    /// It is sent, and the alarm of a failure lasts until the device answers: an earlier action has failed, or this one is overdue.
    #[n(1)]
    InDoubt,
    #[n(2)]
    Failed,
    /// It has failed because it never reached the device. It may be repeated.
    #[n(3)]
    Missed,
    /// Like `InDoubt`, and the delay of this action has been reported.
    #[n(4)]
    Overdue,
}

/// A device's answer to desired values, ordered by precedence.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Answer {
    /// Later writes have replaced all of them, or the patch has only removed values.
    Void,
    Confirmed,
    Outstanding,
    /// The status and the reason.
    Failed(i64, String),
}

impl Tracked {
    /// Whether the device has yet to answer.
    pub fn is_open(&self) -> bool {
        !matches!(self.progress, Progress::Failed | Progress::Missed)
    }

    /// Whether it has waited so long that an alarm is due.
    pub fn is_late(&self, now: LogTime) -> bool {
        matches!(self.progress, Progress::Sent | Progress::InDoubt)
            && self.sent.plus_ms(OVERDUE_MS) <= now
    }

    /// What the reported properties say about its patch.
    pub(crate) fn answer(&self, twin: &Twin) -> Answer {
        let (desired, reported) = (&twin.desired, &twin.reported);
        let reported = Some((&reported.properties, &reported.metadata));
        self.answer_within((&desired.properties, &desired.metadata), reported)
    }

    fn answer_within(&self, desired: Branch<'_>, reported: Option<Branch<'_>>) -> Answer {
        let answers = desired.0.keys().filter_map(|name| {
            let found = reported.and_then(|it| member(it, name));
            Some(self.answer_to(name, member(desired, name)?, found))
        });
        answers.max().unwrap_or(Answer::Void)
    }

    /// A device acknowledges a value as in IoT Plug and Play, or reports the same value.
    fn answer_to(&self, name: &str, desired: Member<'_>, reported: Option<Member<'_>>) -> Answer {
        let (wanted, written) = desired;
        let plain = if let Some(inner) = branch(desired) {
            self.answer_within(inner, reported.and_then(branch))
        } else if Some(written.updated_version) != self.version {
            Answer::Void
        } else if reported.is_some_and(|(it, at)| at.updated >= self.sent && is_same(it, wanted)) {
            Answer::Confirmed
        } else {
            Answer::Outstanding
        };
        let acknowledged = reported.and_then(branch).and_then(|it| self.acknowledged(name, it.0));
        acknowledged.filter(|_| plain != Answer::Void).unwrap_or(plain)
    }

    fn acknowledged(&self, name: &str, report: &Object) -> Option<Answer> {
        let (Value::Integer(code), Value::Integer(version)) =
            (report.get("ac")?, report.get("av")?)
        else {
            return None;
        };
        Some(match *code {
            _ if *version < self.version?.get().cast_signed() => Answer::Outstanding,
            200 => Answer::Confirmed,
            400.. => {
                let why = report.get("ad").and_then(Value::as_text);
                let why = why.map_or_else(|| format!("status {code}"), shortened);
                Answer::Failed(*code, format!("{} was not set: {why}", shortened(name)))
            }
            _ => Answer::Outstanding,
        })
    }
}

type Branch<'a> = (&'a Object, &'a Metadata);
type Member<'a> = (&'a Value, &'a Metadata);

fn member<'a>((values, metadata): Branch<'a>, name: &str) -> Option<Member<'a>> {
    values.get(name).zip(metadata.members.get(name))
}

fn branch((value, metadata): Member<'_>) -> Option<Branch<'_>> {
    if let Value::Object(members) = value { Some((members, metadata)) } else { None }
}

/// A device chooses the text, and an alarm stores it.
pub(crate) fn shortened(text: &str) -> String {
    const REASON_CHARACTERS_MAX: usize = 200;
    text.chars().take(REASON_CHARACTERS_MAX).collect()
}
