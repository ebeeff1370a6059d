//! Routes each request to the leader of its shard, or answers an error that says what to do.
//!
//! A request is repeated only if certainly nothing was proposed and no device called: there is no leader, the node does not lead,
//! it could not be reached, or an actor failed with the request in its inbox.
//! Once a change is in flight, a lost leader or a missing answer means an unknown outcome, and the
//! caller decides (`hub/repeats`). Reads are repeated after any loss. One deadline covers all attempts.
//!
//! The router does not wait for nodes that cannot answer. A request is given up when this node's replica learns of another
//! leader, or when the node is silent for too long (`raft/failure_detector`). A silent node gets no new requests until the next
//! contact. If this node itself cannot reach the group, requests fail at once, so that callers can try another node.
//!
//! A request is addressed to a shard. Its group is looked up for each attempt, because a split may have moved the shard.

use std::any::Any;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use drover_core::alarm::hub;
use drover_core::backoff::Backoff;
use drover_core::change::{Change, DeviceChange, StreamChange};
use drover_core::ids::{DeviceId, GroupId, NodeId, ShardId};
use drover_core::readings::duplicates::Bounds;
use drover_core::shard_operations::Heartbeat;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use parking_lot::{Mutex, RwLock};
use ractor::ActorRef;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until, timeout_at};

use crate::admission::requests::RequestLimiter;
use crate::error::{Error, error_of};
use crate::metrics;
use crate::peers::{CallError, Peers};
use crate::raft::Leadership;
use crate::raft::group::Group;
use crate::raft::groups::Groups;
use crate::raft::shard_group::ShardGroup;
use crate::shard::inbox::{Growth, ShardMsg};
use crate::shard::intake::Intake;
use crate::wire::record::{self, Record};
use crate::wire::request::{ChangeAttempt, Failure, Request, Response, Urgency, decode_response};

/// The delays before a request is repeated.
/// The longest is shorter than an election, so that a new leader is found soon after it was elected.
pub(crate) const BACKOFF: Backoff =
    Backoff::new(Duration::from_millis(5), Duration::from_millis(100));
/// How long a leader that hands over may take to answer earlier requests. On a busy node they wait behind Raft's messages.
const LAST_WORD_MAX: Duration = Duration::from_secs(2);
/// After this time a request watches for reasons to give up. Nearly all answers come sooner, and cost only a timer.
const LATE: Duration = Duration::from_millis(250);
/// How often a request that was lost with an actor's inbox is repeated. The request itself may be what makes the actor fail.
const RESTARTS_MAX: u32 = 4;

/// An answer without its type.
type AnyAnswer = Box<dyn Any + Send>;

fn erased<T: Send + 'static>(response: Response<T>) -> Response<AnyAnswer> {
    Ok(Box::new(response?))
}

/// The address of a shard in requests and announcements, whichever group holds it.
pub(crate) fn address(shard: ShardId) -> GroupId {
    GroupId::Shard(shard)
}

/// Why a pause is over.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Woken {
    /// There is a new leader, which will serve in a moment. Pauses start short again, so that a long one does not prolong the
    /// hand-over.
    ByLeader,
    ByTime,
}

/// A replica of a shard on this node, with its actor.
#[derive(Debug, Clone)]
pub(crate) struct Replica {
    pub(crate) group: ShardGroup,
    pub(crate) actor: ActorRef<ShardMsg>,
    /// The way to its group's proposer.
    pub(super) intake: Arc<Intake>,
    /// Its part of the group's limit of requests.
    pub(crate) limiter: Arc<RequestLimiter>,
    /// Waiting calls of methods.
    pub(crate) calls: Arc<RequestLimiter>,
    pub(crate) leadership: watch::Receiver<Leadership>,
    /// The end of the stream, as far as this node has proposed it.
    pub(crate) growth: watch::Receiver<Growth>,
}

/// The node to ask next.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Target {
    Here,
    Node(NodeId),
    Unknown,
}

/// Finds leaders.
#[derive(Debug)]
pub(crate) struct Router {
    pub(crate) node: NodeId,
    pub(crate) groups: Groups,
    pub(crate) peers: Peers,
    replicas: RwLock<Arc<BTreeMap<ShardId, Replica>>>,
    /// Leaders that peers have named, by address, for groups without a replica here.
    hints: Mutex<BTreeMap<GroupId, NodeId>>,
}

/// The result of one attempt.
enum Attempt<T> {
    Answered(Response<T>),
    /// Nothing was proposed: try again.
    Again,
    /// The request was sent, and no answer came.
    Lost(Error),
}

impl Router {
    pub(crate) fn new(node: NodeId, groups: Groups, peers: Peers) -> Self {
        let replicas = RwLock::default();
        Self { node, groups, peers, replicas, hints: Mutex::default() }
    }

    pub(crate) fn set_replicas(&self, replicas: BTreeMap<ShardId, Replica>) {
        *self.replicas.write() = Arc::new(replicas);
    }

    pub(crate) fn replicas(&self) -> Arc<BTreeMap<ShardId, Replica>> {
        Arc::clone(&self.replicas.read())
    }

    pub(crate) fn replica(&self, shard: ShardId) -> Option<Replica> {
        self.replicas.read().get(&shard).cloned()
    }

    /// The leader of a shard, as far as it is known.
    pub(crate) fn target(&self, shard: ShardId) -> Target {
        self.target_of(address(shard), 0)
    }

    pub(crate) fn target_of(&self, to: GroupId, attempt: u32) -> Target {
        self.choose(to, self.local(to).as_ref(), attempt)
    }

    fn group_of(&self, to: GroupId) -> GroupId {
        match to {
            GroupId::Shard(shard) => self.groups.group_of(shard),
            GroupId::Meta => to,
        }
    }

    /// This node's replica of the group that holds the address.
    fn local(&self, to: GroupId) -> Option<Group> {
        self.groups.get(self.group_of(to))
    }

    fn choose(&self, to: GroupId, local: Option<&Group>, attempt: u32) -> Target {
        if let Some(group) = local {
            let leadership = *group.leadership().borrow();
            match leadership.leader {
                Some(leader) if leader != self.node => return Target::Node(leader),
                _ if leadership.serving => return Target::Here,
                // A learner that has just begun to follow knows less than other nodes.
                None if !group.replicas().voters.contains(&group.replica()) => {}
                _ => return Target::Unknown,
            }
        }
        if let Some(hint) = self.hints.lock().get(&to) {
            return Target::Node(*hint);
        }
        self.guess(to, attempt)
    }

    /// Every replica knows its leader, so ask one after the other.
    fn guess(&self, to: GroupId, attempt: u32) -> Target {
        let others = self.others_with(to);
        match others.len() {
            0 => Target::Unknown,
            count => Target::Node(others[attempt as usize % count]),
        }
    }

    /// The other nodes with a replica.
    fn others_with(&self, to: GroupId) -> Vec<NodeId> {
        let meta = self.groups.meta();
        let meta = meta.borrow();
        let Some(meta) = meta.as_ref() else { return Vec::new() };
        let members: Vec<NodeId> = match to {
            GroupId::Shard(shard) => meta.placed(shard).to_vec(),
            GroupId::Meta => meta.members.keys().copied().collect(),
        };
        members.into_iter().filter(|node| *node != self.node).collect()
    }

    /// Whether a request to this shard would fail at once.
    pub(crate) fn is_cut_off(&self, shard: ShardId) -> bool {
        self.is_unreachable(address(shard), self.local(address(shard)).as_ref())
    }

    /// Whether a leader is known, and in contact with this node.
    pub(crate) fn has_leader(&self, to: GroupId) -> bool {
        let local = self.local(to);
        let is_known = match self.choose(to, local.as_ref(), 0) {
            Target::Here => true,
            Target::Node(node) => !self.groups.is_silent(node),
            Target::Unknown => false,
        };
        is_known && !self.is_unreachable(to, local.as_ref())
    }

    /// Whether no node can be asked. Without a replica here, any node that has one can name the leader.
    fn is_unreachable(&self, to: GroupId, local: Option<&Group>) -> bool {
        if let Some(group) = local {
            return self.groups.is_cut_off(group.id());
        }
        let others = self.others_with(to);
        !others.is_empty() && others.iter().all(|node| self.groups.is_silent(*node))
    }

    /// Sends a request to the shard's leader until it is answered or `deadline` is over. `here` carries it out if this node
    /// leads.
    ///
    /// The future is boxed, so that the compiler does not look into it again for each kind of request.
    pub(crate) fn ask<'a, T, H, F>(
        &'a self,
        shard: ShardId,
        request: &'a Request,
        deadline: Instant,
        here: H,
    ) -> BoxFuture<'a, Result<T, Error>>
    where
        T: Record + Send + 'static,
        H: Fn() -> F + Send + Sync + 'a,
        F: Future<Output = Response<T>> + Send + 'a,
    {
        Box::pin(async move {
            let here = || here().map(erased).boxed();
            let decode = |encoded| erased(decode_response::<T>(encoded));
            let answer = self.ask_erased(address(shard), request, deadline, &here, decode).await?;
            Ok(*answer.downcast().expect("both `here` and `decode` return this type"))
        })
    }

    /// The same for the leader of the meta group.
    pub(crate) fn ask_meta<
        'a,
        T: Record + Send + 'a,
        F: Future<Output = Response<T>> + Send + 'a,
    >(
        &'a self,
        request: &'a Request,
        deadline: Instant,
        here: impl Fn() -> F + Send + Sync + 'a,
    ) -> BoxFuture<'a, Result<T, Error>> {
        Box::pin(self.ask_leader(GroupId::Meta, request, deadline, deadline, here))
    }

    /// All kinds of reads share this one copy of the retry loop.
    fn ask_erased<'a, 'here: 'a>(
        &'a self,
        to: GroupId,
        request: &'a Request,
        deadline: Instant,
        here: &'a (dyn Fn() -> BoxFuture<'here, Response<AnyAnswer>> + Sync),
        decode: fn(Bytes) -> Response<AnyAnswer>,
    ) -> BoxFuture<'a, Result<AnyAnswer, Error>> {
        Box::pin(self.retry(to, request, deadline, deadline, here, decode))
    }

    /// The same as [`Self::ask`] for any address, and without an allocation.
    ///
    /// It looks for a leader until `deadline`, and waits for the answer of one until `answer_by`.
    pub(crate) fn ask_leader<T: Record, F: Future<Output = Response<T>>>(
        &self,
        to: GroupId,
        request: &Request,
        deadline: Instant,
        answer_by: Instant,
        here: impl Fn() -> F,
    ) -> impl Future<Output = Result<T, Error>> {
        self.retry(to, request, deadline, answer_by, here, decode_response)
    }

    async fn retry<T, F: Future<Output = Response<T>>>(
        &self,
        to: GroupId,
        request: &Request,
        deadline: Instant,
        answer_by: Instant,
        here: impl Fn() -> F,
        decode: fn(Bytes) -> Response<T>,
    ) -> Result<T, Error> {
        let changes = request.has_effect();
        let mut encoded = None;
        let (mut backoff, mut restarts) = (BACKOFF, 0);
        for attempt in 0.. {
            let local = self.local(to);
            if self.is_unreachable(to, local.as_ref()) {
                break;
            }
            let target = self.choose(to, local.as_ref(), attempt);
            let asking = async {
                match target {
                    Target::Unknown => Attempt::Again,
                    Target::Here => Attempt::Answered(here().await),
                    // The request is not sent, because the wait for its answer would end at once. So nothing is in flight.
                    Target::Node(node) if self.groups.is_silent(node) => {
                        self.learn(to, None);
                        Attempt::Again
                    }
                    Target::Node(node) => {
                        let encoded = encoded.get_or_insert_with(|| record::encode(request));
                        self.ask_peer(node, to, encoded.clone(), answer_by, decode).await
                    }
                }
            };
            let result = tokio::select! {
                biased;
                result = asking => result,
                error = self.give_up(to, local.as_ref(), target, answer_by) => Attempt::Lost(error),
            };
            match result {
                Attempt::Answered(Ok(answer)) => return Ok(answer),
                Attempt::Answered(Err(Failure::NotLeader { leader })) => self.learn(to, leader),
                Attempt::Answered(Err(Failure::Unknown)) if !changes => {}
                Attempt::Answered(Err(Failure::Restarted { .. })) if restarts < RESTARTS_MAX => {
                    restarts += 1;
                }
                // Another replica will lead.
                Attempt::Answered(Err(Failure::GroupStopped { .. })) if !changes => {
                    self.learn(to, None);
                }
                Attempt::Answered(Err(failure)) => return Err(error_of(to, failure)),
                Attempt::Lost(error) if changes || Instant::now() >= deadline => return Err(error),
                Attempt::Lost(_) | Attempt::Again => {}
            }
            let pause = backoff.next_delay();
            if Instant::now() + pause >= deadline {
                break;
            }
            match self.wait(to, pause).await {
                Woken::ByLeader => backoff.reset(),
                Woken::ByTime => {}
            }
        }
        let group = self.group_of(to);
        match self.groups.problems().remove(&group) {
            Some(problem) => Err(Error::GroupStopped { group, problem }),
            None => Err(Error::NoLeader { group: to }),
        }
    }

    async fn ask_peer<T>(
        &self,
        node: NodeId,
        to: GroupId,
        encoded: Bytes,
        deadline: Instant,
        decode: fn(Bytes) -> Response<T>,
    ) -> Attempt<T> {
        metrics::forwarded();
        let left = deadline.saturating_duration_since(Instant::now());
        match self.peers.forward(node, to, encoded, left).await {
            Ok(response) => Attempt::Answered(decode(response)),
            Err(CallError::Unreachable { .. } | CallError::Busy { .. }) => {
                self.learn(to, None);
                Attempt::Again
            }
            Err(CallError::Lost { .. }) => {
                self.learn(to, None);
                Attempt::Lost(Error::LeaderLost { group: to })
            }
            Err(CallError::Timeout { .. }) => Attempt::Lost(Error::Timeout),
        }
    }

    /// Completes at the deadline, or when no answer can be expected any more.
    async fn give_up(
        &self,
        to: GroupId,
        local: Option<&Group>,
        asked: Target,
        deadline: Instant,
    ) -> Error {
        sleep_until(deadline.min(Instant::now() + LATE)).await;
        // Boxed, so that other requests need no room for it.
        let in_vain = Box::pin(async {
            let group = local.map_or_else(|| self.group_of(to), Group::id);
            tokio::select! {
                biased;
                () = self.groups.until_cut_off(group) => {}
                () = self.lost(local, asked) => {}
            }
        });
        if timeout_at(deadline, in_vain).await.is_err() {
            return Error::Timeout;
        }
        self.learn(to, None);
        Error::LeaderLost { group: to }
    }

    /// Completes when the asked peer is silent, or when this node's replica knows another leader.
    async fn lost(&self, local: Option<&Group>, asked: Target) {
        let Target::Node(node) = asked else { return std::future::pending().await };
        let deposed = async {
            let Some(group) = local else { return std::future::pending().await };
            let mut leadership = group.leadership();
            let is_other = |now: &Leadership| now.leader.is_some_and(|leader| leader != node);
            if leadership.wait_for(is_other).await.is_err() {
                return std::future::pending().await;
            }
            // A leader that has handed over still answers.
            let election = Duration::from_millis(self.groups.timing(group.id()).election_min_ms);
            if self.peers.silence(node).is_some_and(|silence| silence < election) {
                tokio::time::sleep(LAST_WORD_MAX).await;
            }
        };
        tokio::select! {
            biased;
            () = self.groups.until_silent(node) => {}
            () = deposed => {}
        }
    }

    fn learn(&self, to: GroupId, leader: Option<NodeId>) {
        match leader {
            Some(leader) if leader != self.node => self.hints.lock().insert(to, leader),
            Some(_) | None => self.hints.lock().remove(&to),
        };
    }

    /// Waits for `pause`, or until the group's leader changes.
    async fn wait(&self, to: GroupId, pause: Duration) -> Woken {
        let leadership = self.local(to).map(|group| group.leadership());
        let changed = async {
            match leadership {
                Some(mut leadership) => {
                    // A cloned receiver still reports old changes: without this the pause would end at once.
                    leadership.mark_unchanged();
                    if leadership.changed().await.is_err() {
                        std::future::pending::<()>().await;
                    }
                }
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            () = tokio::time::sleep(pause) => Woken::ByTime,
            () = changed => Woken::ByLeader,
        }
    }
}

/// The facts about a change that the router needs, besides its bytes.
#[derive(Debug, Clone)]
pub(crate) struct Entry {
    pub(crate) encoded: Bytes,
    /// The device whose actor it passes.
    pub(crate) device: Option<DeviceId>,
    pub(crate) connects: bool,
    pub(crate) frees: bool,
    /// It may write tags or delete a device.
    pub(crate) may_retag: bool,
    pub(crate) urgency: Urgency,
    /// How long it may wait for another change, whatever its urgency. It is not forwarded.
    pub(crate) wait_ms: u16,
    pub(crate) bounds: Vec<Bounds>,
    pub(crate) attempt: Option<ChangeAttempt>,
}

impl Entry {
    pub(crate) fn new(encoded: Bytes, change: &Change, urgency: Urgency) -> Self {
        let (device, connects, frees) = match change {
            Change::Device(device, change) | Change::AuditedDevice(device, change, _) => {
                let facts = change.facts();
                // A session has one request in flight (decision 4). So its messages need no actor to keep their order or to limit them.
                let is_direct = facts.epoch.is_some() && has_only_messages(change);
                // The alarm about a full disk must be raised, sent and acknowledged on that disk.
                let frees = facts.frees_room || facts.alarms && device.as_str() == hub::ID;
                ((!is_direct).then(|| device.clone()), facts.connects, frees)
            }
            Change::Stream(change) | Change::AuditedStream(change, _) => {
                (None, false, change.facts().frees_room)
            }
        };
        let urgency = if is_bookkeeping(change) { Urgency::NextTick } else { urgency };
        let may_retag = may_retag(change);
        Self {
            encoded,
            device,
            connects,
            frees,
            may_retag,
            urgency,
            wait_ms: 0,
            bounds: Vec::new(),
            attempt: None,
        }
    }

    /// The request for a leader at another node.
    pub(crate) fn request(&self) -> Request {
        let (change, urgency, attempt) = (self.encoded.clone(), self.urgency, self.attempt);
        if urgency == Urgency::Immediate && self.bounds.is_empty() && attempt.is_none() {
            Request::Change(change)
        } else {
            Request::ChangeWith { urgency, change, bounds: self.bounds.clone(), attempt }
        }
    }
}

/// Whether a change only records progress, so that it can travel with telemetry.
fn is_bookkeeping(change: &Change) -> bool {
    let Change::Stream(change) = change else { return false };
    if let StreamChange::RunRules(run) = change {
        // Rules pause during a checkpoint, so only its last part may wait.
        return run.decisions.is_empty() && (run.remembered.is_empty() || run.saved.is_some());
    }
    matches!(change, StreamChange::SavePosition(_) | StreamChange::Heartbeat(Heartbeat::Regular))
}

fn may_retag(change: &Change) -> bool {
    match change {
        Change::Device(_, change) | Change::AuditedDevice(_, change, _) => {
            let is_report =
                matches!(change, DeviceChange::PatchReported(_) | DeviceChange::Publish(_));
            change.facts().twin && !is_report || matches!(change, DeviceChange::FromSite(_))
        }
        Change::Stream(_) | Change::AuditedStream(..) => !is_bookkeeping(change),
    }
}

fn has_only_messages(change: &DeviceChange) -> bool {
    matches!(change, DeviceChange::Telemetry(_))
        || matches!(change, DeviceChange::Publish(publish) if publish.reported.is_empty())
}
