//! The records of a rule's actions on other devices (decision 102). `operations/actions.rs` applies them.

use std::collections::BTreeSet;

use minicbor::{Decode, Encode};

use crate::alarm::{Budget, Spending, Targets};
use crate::command::NewCommand;
use crate::document::Object;
use crate::ids::{CommandId, DeviceId, Etag, GenerationId, LogTime, Offset, ShardCount, ShardId};
use crate::tracked::Tracked;

/// The part of a decision that says how to act. Entries of the first feature level lack it if the rule only acts on the watched
/// device, at a raise.
#[derive(Debug, Clone, PartialEq, Default, Encode, Decode)]
pub struct ActionPlan {
    /// `None`: the rule acts on the watched device.
    #[n(0)]
    pub targets: Option<Targets>,
    #[n(1)]
    pub has_on_clear: bool,
    /// For how long after the decision a target may get the action.
    #[n(2)]
    pub ttl_ms: u64,
    #[n(3)]
    pub trigger: Option<Trigger>,
    /// `Some`: the device's log follows the action to its outcome.
    #[n(4)]
    pub is_tracked: Option<bool>,
    /// `Some`: the rule has the default budget and no `onClear`. Beyond that budget, its actions are only spaced out.
    #[n(5)]
    pub is_paced: Option<bool>,
    /// `Some`: its alarm is about to end, so the default budget delays it no longer.
    #[n(6)]
    pub is_ending: Option<bool>,
    /// `Some`: it is an `onClear` that may be repeated if the device misses it, as a raise may.
    #[n(7)]
    pub may_repeat: Option<bool>,
}

/// The sample that has raised or cleared an alarm.
#[derive(Debug, Clone, PartialEq, Encode, Decode)]
pub struct Trigger {
    #[n(0)]
    pub time: LogTime,
    /// Of its message.
    #[n(1)]
    pub offset: Offset,
    /// Its first values that the rule reads, by name.
    #[n(2)]
    pub readings: Object,
    /// `Some`: scopes could read the rule when it decided, so the sample was not hidden then.
    #[n(3)]
    pub is_for_scopes: Option<bool>,
}

/// What a target remembers of one rule.
#[derive(Debug, Clone, PartialEq, Eq, Default, Encode, Decode)]
pub struct Control {
    /// The first etag of the rule.
    #[n(0)]
    pub origin: Etag,
    #[n(1)]
    pub spending: Spending,
    /// When `spending` stops counting.
    #[n(2)]
    pub spent_until: LogTime,
    /// Hashes of the sources whose alarms last. Unlike a count, they correct themselves after a restore.
    #[n(3)]
    pub holders: BTreeSet<u64>,
    /// Further such sources.
    #[n(4)]
    pub more_holders: u64,
    /// A raise has acted since the target last had no holder.
    #[n(5)]
    pub has_acted: bool,
    /// The time of the last restore. The holders from before it are forgotten.
    #[n(6)]
    pub restored: LogTime,
    /// The name of the rule and its last command, until that has ended.
    #[n(7)]
    pub awaited: Option<(String, CommandId)>,
    /// The awaited command is the only effect of the raises. If the device never gets it, `onClear` is not due.
    #[n(8)]
    #[cbor(default)]
    pub needs_delivery: bool,
    /// The rule's last action, unless the device has confirmed it.
    #[n(9)]
    pub tracked: Option<Box<Tracked>>,
}

/// The content of a relay batch between a source and a target.
#[derive(Debug, Clone, PartialEq, Encode, Decode)]
pub struct RemoteAction {
    #[n(0)]
    pub rule: String,
    #[n(1)]
    pub origin: Etag,
    #[n(2)]
    pub sender: DeviceId,
    #[n(3)]
    pub shards: ShardCount,
    #[n(4)]
    pub request: ActionRequest,
    /// The scope of the rule does not cover the receiver, which then counts as missing. The relay sets this when it sends the relay batch.
    #[n(5)]
    #[cbor(default)]
    pub is_outside: bool,
    /// Where the receiver's past began when the relay found it inside the scope. `None`: the rule has no scope, or `is_outside`.
    #[n(6)]
    pub checked_start: Option<Offset>,
}

#[derive(Debug, Clone, PartialEq, Encode, Decode)]
#[cbor(flat)]
pub enum ActionRequest {
    #[n(0)]
    Raise(#[n(0)] Box<SentAction>, #[n(1)] Latching),
    /// The action of `onClear`. An empty one is a `Release` that no person has caused, so the target reports it.
    #[n(1)]
    Clear(#[n(0)] Box<SentAction>),
    /// The source stops latching the target, without an action.
    #[n(2)]
    Release,
    /// The answer to the source if the target does not exist.
    #[n(3)]
    Missing,
    /// The source latches the target without an action. It has seen the restore at this time.
    #[n(4)]
    Latch(#[n(0)] LogTime),
    /// Follows a `Latch` if no raise will. The target raises an alarm, unless another raise has acted on it.
    #[n(5)]
    Withheld,
}

/// Whether a `Clear` or a `Release` will follow a raise.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
#[cbor(index_only)]
pub enum Latching {
    #[n(0)]
    No,
    #[n(1)]
    Begins,
    /// The source has raised its alarm again before `onClear` ran.
    #[n(2)]
    Continues,
}

#[derive(Debug, Clone, PartialEq, Encode, Decode)]
pub struct SentAction {
    #[n(0)]
    pub command: Option<Box<NewCommand>>,
    #[n(1)]
    pub desired: Option<Object>,
    #[n(2)]
    pub at_most: Budget,
    #[n(3)]
    pub expires: LogTime,
    /// The offset of the source's [`ActionRecord`].
    #[n(4)]
    pub record: Offset,
    /// Why the target's type refuses it. The relay sets this when it sends the relay batch.
    #[n(5)]
    pub refusal: Option<String>,
    /// The identity that a condition has found. Another one with its id counts as missing.
    #[n(6)]
    pub generation: Option<GenerationId>,
    /// As in [`ActionPlan`].
    #[n(7)]
    pub is_tracked: Option<bool>,
    #[n(8)]
    pub is_paced: Option<bool>,
    #[n(9)]
    pub may_repeat: Option<bool>,
}

/// An action in the log of its source or of its target.
#[derive(Debug, Clone, PartialEq, Encode, Decode)]
pub struct ActionRecord {
    #[n(0)]
    pub rule: String,
    #[n(1)]
    pub is_on_clear: bool,
    #[n(2)]
    pub result: ActionResult,
    #[n(3)]
    pub command: Option<CommandId>,
    /// At a target: where the source's record is.
    #[n(4)]
    pub cause: Option<(ShardId, Offset)>,
    /// Never stored. A reader who may see the source gets it, and `trigger`, from the record at `cause`.
    #[n(5)]
    pub source: Option<DeviceId>,
    #[n(6)]
    pub trigger: Option<Trigger>,
}

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
#[cbor(flat)]
pub enum ActionResult {
    /// It is on its way to the targets.
    #[n(0)]
    Sent,
    /// The twin or the mailbox has it, and it is not tracked.
    #[n(1)]
    Done,
    /// `onClear` was not due, for this reason.
    #[n(2)]
    Skipped(#[n(0)] String),
    #[n(3)]
    Refused(#[n(0)] String),
    #[n(4)]
    Expired,
    /// The twin or the mailbox has it. Another record follows if the device answers.
    #[n(45)]
    Pending,
    #[n(46)]
    Confirmed,
    #[n(47)]
    Failed(#[n(0)] String),
}

impl ActionResult {
    /// Whether it concludes an action that an earlier record has.
    pub fn is_outcome(&self) -> bool {
        matches!(self, Self::Confirmed | Self::Failed(_))
    }
}
