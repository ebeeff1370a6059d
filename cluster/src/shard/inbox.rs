//! Messages to the actors of a shard and its devices.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use drover_core::change::Effect;
use drover_core::ids::{
    DeliveryNumber, DeviceId, GenerationId, LogTime, NodeId, Offset, SessionEpoch, ShardId, Version,
};
use drover_core::mailbox::Outgoing;
use drover_core::method::MethodName;
use drover_core::method::MethodResponse;
use drover_core::readings::duplicates::Bounds;
use tokio::sync::oneshot;
use tokio::time::Instant;

use crate::raft::Leadership;
use crate::sessions::addresses::Announced;
use crate::sessions::liveness::Present;
use crate::shard::intake::Latches;
use crate::shard::reply::Waiting;
use crate::wire::request::{ChangeAttempt, Reported};

/// A live session, compared with the leader's records.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Judged {
    pub(crate) device: DeviceId,
    pub(crate) epoch: SessionEpoch,
    /// The newest desired version, if the session has not got it.
    pub(crate) missed: Option<Version>,
    /// The newest mailbox delivery that the session has got, if there are newer ones.
    pub(crate) commands_after: Option<DeliveryNumber>,
    /// The time of an interruption that its record still shows.
    pub(crate) survived: Option<LogTime>,
}

/// A call on its way to the device's actor.
#[derive(Debug)]
pub(crate) struct Invocation {
    pub(crate) name: MethodName,
    pub(crate) payload: Bytes,
    /// How long to wait for the device to connect.
    pub(crate) connect: Duration,
    /// How long to wait for its answer from then on.
    pub(crate) response: Duration,
    /// `None`: the call is for any identity with this id.
    pub(crate) generation: Option<GenerationId>,
    pub(crate) reply: Waiting<MethodResponse>,
}

/// Node and epoch of the live connection, according to the shard's table.
pub(crate) type LiveConnection = Option<(NodeId, SessionEpoch)>;

/// Messages to a device actor. Each variant names its sender.
#[derive(Debug)]
pub(crate) enum DeviceMsg {
    /// From the shard: a change of this device, to be proposed in the order of arrival.
    Change(Proposal),
    /// From the shard: a read has passed its barrier, and asks for the encoded twin.
    ReadTwin(oneshot::Sender<Bytes>),
    /// From the shard: an applied change has locked these commands for the connection.
    SendCommands { to: NodeId, epoch: SessionEpoch, commands: Vec<Outgoing> },
    /// From the shard: the connection lacks the commands that were sent after this delivery.
    ResendCommands { to: NodeId, epoch: SessionEpoch, after: DeliveryNumber },
    /// From the shard: call the device, over this connection.
    Invoke(Invocation, LiveConnection),
    /// From the shard: the device's live connection.
    Located(LiveConnection),
    /// From the shard: the connection of this epoch has ended.
    ConnectionEnded(SessionEpoch),
    /// From the shard: the result of a call.
    CallReported(Reported),
    /// From its own timer: a call may have timed out.
    CallsDue,
    /// From the shard: stop, because the device is disconnected and idle, or the term has ended. This is its last message.
    Passivate,
    /// From a test: hang until the trigger, then panic as a bug would.
    #[cfg(test)]
    Panic(oneshot::Receiver<()>),
    /// From a test: how many calls have not been sent?
    #[cfg(test)]
    CountUnsent(oneshot::Sender<usize>),
}

/// A change on its way into the log.
#[derive(Debug)]
pub(crate) struct Proposal {
    pub(crate) shard: ShardId,
    /// An encoded `Change`.
    pub(crate) change: Bytes,
    /// The node of the connection that this change makes live.
    pub(crate) connects: Option<(DeviceId, NodeId)>,
    /// It frees room, so it is accepted even when the disk is full.
    pub(crate) frees: bool,
    pub(crate) may_retag: bool,
    /// Until when it may wait for others. `None`, which sorts first: it must not wait.
    pub(crate) due: Option<Instant>,
    /// Of its timed samples, sorted by device.
    pub(crate) bounds: Vec<Bounds>,
    /// From its intake, if it has such samples.
    pub(crate) latches: Option<Latches>,
    pub(crate) attempt: Option<ChangeAttempt>,
    pub(crate) reply: Waiting,
}

/// A connection whose epoch has been committed, with its node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Connected {
    pub(crate) device: DeviceId,
    pub(crate) node: NodeId,
    pub(crate) epoch: SessionEpoch,
}

/// The ends of the stream and of the feedback, for readers that wait for more.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Growth {
    pub(crate) messages: Offset,
    pub(crate) feedback: Offset,
}

/// Messages to a shard actor. Each variant names its sender.
#[derive(Debug)]
pub(crate) enum ShardMsg {
    /// From the router, here or on a peer: a change for the device's actor.
    Change(DeviceId, Proposal),
    /// From a read that has passed its barrier: ask the device's actor for the encoded twin. If the sender is dropped, the read
    /// asks the store.
    ReadTwin(DeviceId, oneshot::Sender<Bytes>),
    /// From the proposer: an entry was applied.
    Committed { connected: Vec<Connected>, effects: Vec<Effect> },
    /// From the router, here or on a peer: call a device.
    Invoke(DeviceId, Invocation),
    /// From the router, here or on a peer: the result of a call.
    CallReported(Reported),
    /// From a device actor whose calls wait for a moving connection.
    Locate(DeviceId),
    /// From the node: the announced sessions of a node, and which of them are live.
    Announced { announced: Announced, sessions: Vec<Judged> },
    /// From the node: which nodes are alive.
    NodesPresent(Arc<Present>),
    /// From its search through the records: connections that were committed some time ago.
    Recorded(Vec<Connected>),
    /// From its own proposal to end a connection: there is no such connection any more.
    NotLive(DeviceId, SessionEpoch),
    /// From the same: it may not be in the log. An overloaded leader can refuse entries without losing its term.
    NotCommitted(DeviceId),
    /// From its own timer: a mailbox may be due.
    CommandsDue,
    /// From the node: the time has jumped, or is known from now on.
    TimeSet,
    /// From its own watch on the group: who leads.
    Leadership(Leadership),
    /// From its own timer: passivate the idle actors of disconnected devices.
    Sweep,
    /// From its own timer: start or stop the next batch of device actors.
    BatchDue,
    /// From its own timer: the device's actor has failed, and commands may have been in its inbox.
    ResendCommands(DeviceId),
    /// From a test: make a device's actor fail.
    #[cfg(test)]
    PanicDevice(DeviceId, oneshot::Receiver<()>),
    /// From a test: how many calls of the device have not been sent?
    #[cfg(test)]
    CountUnsent(DeviceId, oneshot::Sender<usize>),
}
