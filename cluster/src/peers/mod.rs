//! Connections to the other nodes: one per peer and direction, shared by all groups and by forwarded requests.
//!
//! A node sends requests over the connection that it opened itself, and answers over the one that the peer opened. `link` keeps
//! up the first kind, `serve` answers on the second, `network` and `tls` carry the bytes. This layer does not know Raft: it
//! hands Raft's messages to the `replicas` that are registered.

pub(crate) mod disks;
mod frames;
mod interest;
mod last_contact;
pub(crate) mod link;
pub mod network;
#[cfg(test)]
pub(crate) mod plain;
pub(crate) mod replicas;
mod reply;
mod search;
mod serve;
pub(crate) mod snapshot_rate_limit;
pub mod tls;
mod transfers;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fmt;
use std::num::NonZeroU64;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use drover_core::ids::{BootId, GroupId, NodeId, StoreId};
use drover_core::level::{self, FeatureLevel};
use drover_core::message::Sources;
use drover_proto::cluster::envelope::Body;
use drover_proto::cluster::failure::Kind;
use drover_proto::cluster::peer_client::PeerClient;
use drover_proto::cluster::{ArtifactRequest, ArtifactResponse, EventsWanted, Failure, Hello};
use futures::future::join_all;
use rand::rngs::SmallRng;
use rand::{Rng, SeedableRng};
use tokio::sync::{broadcast, mpsc, oneshot, watch};
use tokio::task::AbortHandle;
use tokio_util::sync::CancellationToken;
use tonic::transport::Channel;

use crate::critical_tasks::CriticalTasks;
use crate::critical_tasks::Task::Endless;
use crate::metrics;
use interest::Interests;
use last_contact::LastContact;
use link::{Addressee, Call, Link};
pub use link::{FORMAT as PEER_FORMAT, Introduction};
use network::{PeerClock, PeerNetwork};
use parking_lot::{Mutex, MutexGuard};
use replicas::Replicas;
pub use reply::Reply;
use snapshot_rate_limit::SnapshotRateLimit;

/// Limit of messages from peers that wait for the layers above. Further ones are refused as busy.
const INCOMING_MAX: usize = 8192;
/// How many lost connections are queued. If one is missed, normal election time-outs apply.
const LOSSES_MAX: usize = 64;

/// How long a new connection to a peer suggests that it has restarted.
const RECENT_BOOT: Duration = Duration::from_mins(5);

/// How long a peer may take to confirm which events are wanted. A peer that does not answer sends none either.
const NOTE_TIMEOUT: Duration = Duration::from_secs(1);

/// A handle to all peers. Cheap to clone.
#[derive(Clone)]
pub struct Peers {
    shared: Arc<PeerContext>,
}

impl fmt::Debug for Peers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Peers").field("node", &self.shared.node).finish_non_exhaustive()
    }
}

/// Configuration for the connections of a node.
#[derive(Debug, Clone)]
pub struct PeersConfig {
    pub node: NodeId,
    /// The id of this node's store.
    pub store: StoreId,
    /// The nodes of the cluster and host:port of their peer listeners, as known at the start.
    pub members: BTreeMap<NodeId, String>,
    /// Nodes of another cluster are refused. `None` until this node belongs to one.
    pub cluster_id: Option<String>,
    pub network: Arc<dyn PeerNetwork>,
    /// Rate limit for all snapshots together that this node sends, in bytes per second. `None`: no limit.
    pub snapshot_rate: Option<NonZeroU64>,
    /// Seed for the jitter of reconnects. `None`: from the system.
    pub seed: Option<u64>,
    /// Watches the long-lived tasks of this layer and of all above it.
    pub tasks: CriticalTasks,
}

/// Messages of peers for the layers above Raft. Raft's own messages are answered below.
#[derive(Debug)]
pub enum Incoming {
    /// An encoded `cluster.v1.Request` for the leader of the group; answer with an encoded response.
    Request { from: NodeId, group: GroupId, request: Bytes, reply: Reply },
    /// For a session on this node. No answer.
    Deliver { from: NodeId, deliver: Bytes },
    /// The open sessions of a node, for the leader of the group.
    Announce { from: NodeId, group: GroupId, announce: Bytes, reply: oneshot::Sender<Bytes> },
    /// Live events of a peer, best effort.
    Events { from: NodeId, events: Bytes },
    /// A request for this node's store of artifacts.
    Artifact {
        from: NodeId,
        request: Box<ArtifactRequest>,
        reply: oneshot::Sender<ArtifactResponse>,
    },
}

impl Incoming {
    /// The node that sent it.
    pub fn from(&self) -> NodeId {
        match self {
            Self::Request { from, .. }
            | Self::Deliver { from, .. }
            | Self::Announce { from, .. }
            | Self::Artifact { from, .. }
            | Self::Events { from, .. } => *from,
        }
    }
}

/// Why a call to a peer has no answer.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CallError {
    /// The request was not carried out.
    #[error("node {node} cannot be reached: {problem}")]
    Unreachable { node: NodeId, problem: String },
    /// The request was sent; whether it was carried out is unknown.
    #[error("the connection to node {node} was lost")]
    Lost { node: NodeId },
    #[error("node {node} did not answer in time")]
    Timeout { node: NodeId },
    /// The request was not carried out: too many are waiting, here or there.
    #[error("the queue to node {node} is full")]
    Busy { node: NodeId },
}

/// The bounded queue of messages from peers.
pub type IncomingQueue = mpsc::Receiver<Incoming>;

impl Peers {
    /// Accepts connections of peers, and keeps a connection to each member. Must be called inside the runtime.
    pub fn start(config: PeersConfig) -> (Self, IncomingQueue) {
        let (incoming, queue) = mpsc::channel(INCOMING_MAX);
        let mut random = config.seed.map_or_else(SmallRng::from_os_rng, SmallRng::seed_from_u64);
        let shared = Arc::new(PeerContext {
            node: config.node,
            boot: BootId(random.random()),
            store: config.store,
            network: config.network,
            cluster_id: Mutex::new(config.cluster_id),
            members: Mutex::new(Members::default()),
            replicas: Replicas::default(),
            disks: disks::Disks::default(),
            incoming,
            losses: broadcast::channel(LOSSES_MAX).0,
            disowned: watch::channel(false).0,
            emptied: watch::channel(None).0,
            active: watch::channel(FeatureLevel::FIRST).0,
            reported_active: watch::channel(FeatureLevel::FIRST).0,
            events_wanted: Mutex::default(),
            interests: Arc::default(),
            snapshot_rate_limit: Arc::new(SnapshotRateLimit::new(config.snapshot_rate)),
            last_contact: LastContact::default(),
            last_answer: LastContact::default(),
            random: Mutex::new(random),
            stopping: CancellationToken::new(),
            tasks: config.tasks,
        });
        shared.tasks.spawn(Endless("peer listener"), serve::listen(Arc::clone(&shared)));
        let peers = Self { shared };
        peers.set_members(config.members);
        (peers, queue)
    }

    /// Sets the members of the cluster and their addresses. A former member that is missing is refused from now on: node ids are
    /// never used twice (I-35).
    pub fn set_members(&self, addresses: BTreeMap<NodeId, String>) {
        let mut members = self.shared.members();
        let gone: Vec<NodeId> =
            members.by_id.keys().filter(|node| !addresses.contains_key(node)).copied().collect();
        for node in gone {
            members.stop(node);
            members.removed.insert(node);
            self.shared.last_contact.forget(node);
            self.shared.last_answer.forget(node);
        }
        for (node, address) in addresses {
            if let Some(member) = members.by_id.get_mut(&node) {
                if member.recorded != address && member.address != address {
                    member.redirect(node, address.clone(), &self.shared);
                }
                member.recorded = address;
            } else if node != self.shared.node {
                // It cannot have answered yet: its silence is counted from now on.
                self.shared.last_answer.note(node);
                members.by_id.insert(node, Member::connect(node, address, &self.shared));
            }
        }
    }

    /// Refuses these former members for ever, whether or not this node has known them.
    pub fn refuse(&self, removed: &BTreeSet<NodeId>) {
        self.shared.members().removed.extend(removed);
    }

    /// Checks certificates against this clock from now on, so that a node with a wrong clock can still connect to the others.
    pub fn set_clock(&self, clock: PeerClock) {
        self.shared.network.set_clock(clock);
    }

    /// Sets the store of each member. A node with another store is refused from now on.
    pub fn set_stores(&self, stores: &BTreeMap<NodeId, StoreId>) {
        let mut members = self.shared.members();
        if members.stores != *stores {
            members.stores.clone_from(stores);
        }
    }

    /// The introduction that a node has sent on this node's connection to it; for this node, its own.
    pub fn introduction(&self, node: NodeId) -> Result<Introduction, CallError> {
        if node == self.shared.node {
            let (store, cluster_id) = (self.shared.store, self.shared.cluster_id());
            return Ok(Introduction { store, cluster_id });
        }
        self.shared.link(node)?.introduction()
    }

    /// Has a value once a peer has shown that this node was a member and has lost its data: it must not take part any more.
    pub fn emptied(&self) -> watch::Receiver<Option<String>> {
        self.shared.emptied.subscribe()
    }

    /// Whether a peer has said that this node was removed.
    pub fn disowned(&self) -> watch::Receiver<bool> {
        self.shared.disowned.subscribe()
    }

    /// Sets the cluster's active feature level. Peers that do not support it are refused from now on.
    pub fn set_active_level(&self, level: FeatureLevel) {
        rise(&self.shared.active, level);
    }

    /// The highest active level that a peer has reported.
    pub fn reported_active_level(&self) -> watch::Receiver<FeatureLevel> {
        self.shared.reported_active.subscribe()
    }

    /// Sets the cluster that this node belongs to.
    pub fn set_cluster_id(&self, cluster_id: &str) {
        let mut known = self.shared.cluster_id.lock();
        if known.as_deref() != Some(cluster_id) {
            *known = Some(cluster_id.to_owned());
        }
    }

    /// Sends a request to a peer; `request` is an encoded `cluster.v1.Request`.
    pub async fn request(
        &self,
        to: NodeId,
        group: GroupId,
        request: Bytes,
        deadline: Duration,
    ) -> Result<Bytes, CallError> {
        let answer = tokio::time::timeout(deadline, self.forward(to, group, request, deadline));
        answer.await.unwrap_or(Err(CallError::Timeout { node: to }))
    }

    /// The same without a timer, for a caller that keeps the deadline itself.
    pub(crate) async fn forward(
        &self,
        to: NodeId,
        group: GroupId,
        request: Bytes,
        deadline: Duration,
    ) -> Result<Bytes, CallError> {
        let call = self.link(to)?.call(group, Addressee::NODE, deadline, Body::Request(request))?;
        let answer = call.await?;
        if let Body::Response(response) = answer {
            return Ok(response);
        }
        Err(unexpected(to, answer))
    }

    /// Best effort, no answer.
    pub fn deliver(&self, to: NodeId, deliver: Bytes) {
        self.tell(to, Body::Deliver(deliver));
    }

    pub async fn announce(
        &self,
        to: NodeId,
        group: GroupId,
        announce: Bytes,
        deadline: Duration,
    ) -> Result<Bytes, CallError> {
        let answer = self.call(to, group, Body::Announce(announce), deadline).await?;
        if let Body::AnnounceResponse(response) = answer {
            return Ok(response);
        }
        Err(unexpected(to, answer))
    }

    /// Best effort, no answer. Returns whether the events were queued.
    pub fn send_events(&self, to: NodeId, events: Bytes) -> bool {
        self.tell(to, Body::Events(events))
    }

    /// Tells all peers which live events this node wants from now on. Completes when the connected ones have confirmed, at the
    /// latest after [`NOTE_TIMEOUT`]; others are told when they connect. The messages are sent even if the future is dropped.
    pub fn want_events(&self, kinds: Sources) -> impl Future<Output = ()> + Send + use<> {
        let members = self.shared.members();
        let mut wanted = self.shared.events_wanted();
        *wanted = kinds;
        // Under the lock, so that the last message on each connection matches the last value.
        let links = members.by_id.values().map(|member| &member.link);
        let noted: Vec<Call> = links.filter_map(|link| ask_for_events(link, kinds)).collect();
        async move {
            tokio::time::timeout(NOTE_TIMEOUT, join_all(noted)).await.ok();
        }
    }

    /// The live events that any peer wants from this node.
    pub fn events_wanted(&self) -> Sources {
        self.shared.interests.any()
    }

    /// The live events that each peer wants.
    pub fn events_wanted_by(&self) -> BTreeMap<NodeId, Sources> {
        self.shared.interests.by_node()
    }

    /// Whether the connection to a peer is up.
    pub fn is_connected(&self, node: NodeId) -> bool {
        self.shared.link(node).is_ok_and(|link| link.is_up())
    }

    /// The boot of this node, or of a peer that may have restarted lately. Later, leaders know which connections it has lost.
    pub(crate) fn recent_boot(&self, node: NodeId) -> Option<BootId> {
        if node == self.shared.node {
            return Some(self.shared.boot);
        }
        self.shared.link(node).ok()?.boot_within(RECENT_BOOT)
    }

    /// How long ago the last contact with a node was; `None` if there was none since this process started. A leader sends
    /// heartbeats of its groups, any member those of the layers above.
    pub fn silence(&self, node: NodeId) -> Option<Duration> {
        self.shared.last_contact.silence(node)
    }

    pub(crate) fn tasks(&self) -> &CriticalTasks {
        &self.shared.tasks
    }

    /// Ends all connections; no request is answered any more.
    pub fn stop(&self) {
        self.shared.tasks.begin_stop();
        self.shared.stopping.cancel();
        let mut members = self.shared.members();
        let nodes: Vec<NodeId> = members.by_id.keys().copied().collect();
        for node in nodes {
            members.stop(node);
        }
    }

    /// Reports nodes whose connection broke, as it happens.
    pub(crate) fn losses(&self) -> broadcast::Receiver<NodeId> {
        self.shared.losses.subscribe()
    }

    /// Nodes that have been silent for `least` or longer, and for how long.
    pub(crate) fn silent(&self, least: Duration) -> Vec<(NodeId, Duration)> {
        self.shared.last_contact.silent(least)
    }

    /// How long ago each member last answered this node.
    pub(crate) fn unanswered(&self) -> BTreeMap<NodeId, Duration> {
        self.shared.last_answer.silent(Duration::ZERO).into_iter().collect()
    }

    /// Sends a heartbeat. Any answer counts as contact, so the call need not be awaited.
    pub(crate) fn probe(&self, node: NodeId) -> Result<Call, CallError> {
        let heartbeat = Body::Announce(Bytes::new());
        self.link(node)?.call(GroupId::Meta, Addressee::NODE, Duration::MAX, heartbeat)
    }

    pub(crate) fn link(&self, to: NodeId) -> Result<Arc<Link>, CallError> {
        self.shared.link(to)
    }

    pub(crate) fn hello(&self, to: NodeId) -> Hello {
        self.shared.hello(to)
    }

    /// This node's own replicas.
    pub(crate) fn replicas(&self) -> &Replicas {
        &self.shared.replicas
    }

    pub(crate) fn snapshot_rate_limit(&self) -> Arc<SnapshotRateLimit> {
        Arc::clone(&self.shared.snapshot_rate_limit)
    }

    pub(crate) fn disks(&self) -> &disks::Disks {
        &self.shared.disks
    }

    /// Groups that are receiving a snapshot, with the bytes of keys and values received so far.
    pub fn receiving(&self) -> BTreeMap<GroupId, u64> {
        self.shared.replicas.receiving()
    }

    /// Sends a request to a node and waits for the answer until the deadline.
    async fn call(
        &self,
        to: NodeId,
        group: GroupId,
        body: Body,
        deadline: Duration,
    ) -> Result<Body, CallError> {
        self.call_replica(to, Addressee::NODE, group, body, deadline).await
    }

    /// The same for one replica of a group: another replica on that node does not answer, nor does a node with another store.
    pub(crate) async fn call_replica(
        &self,
        to: NodeId,
        replica: Addressee,
        group: GroupId,
        body: Body,
        deadline: Duration,
    ) -> Result<Body, CallError> {
        let call = self.link(to)?.call(group, replica, deadline, body)?;
        tokio::time::timeout(deadline, call).await.unwrap_or(Err(CallError::Timeout { node: to }))
    }

    /// Sends a message without an answer. Returns whether it was queued.
    fn tell(&self, to: NodeId, body: Body) -> bool {
        let sent = self.link(to).and_then(|link| link.tell(GroupId::Meta, body));
        if let Err(error) = &sent {
            metrics::peer_message_dropped();
            tracing::debug!(%error, "dropped a message without an answer");
        }
        sent.is_ok()
    }
}

/// `None`: the peer cannot be reached now.
fn ask_for_events(link: &Link, kinds: Sources) -> Option<Call> {
    let body = Body::EventsWanted(EventsWanted { sources: kinds.bits() });
    let asked = link.call(GroupId::Meta, Addressee::NODE, NOTE_TIMEOUT, body);
    asked
        .inspect_err(|error| {
            tracing::debug!(%error, "a peer will learn later which events are wanted");
        })
        .ok()
}

/// A level never falls.
fn rise(known: &watch::Sender<FeatureLevel>, level: FeatureLevel) {
    known.send_if_modified(|known| {
        let rises = level > *known;
        *known = level.max(*known);
        rises
    });
}

/// Turns an unexpected answer, which usually is a failure, into an error.
pub(crate) fn unexpected(node: NodeId, body: Body) -> CallError {
    let Body::Failure(Failure { kind, text }) = body else {
        return CallError::Lost { node };
    };
    match Kind::try_from(kind) {
        Ok(Kind::Busy) => CallError::Busy { node },
        Ok(Kind::Absent | Kind::Invalid) => CallError::Unreachable { node, problem: text },
        Ok(Kind::Stopped | Kind::Unspecified) | Err(_) => CallError::Lost { node },
    }
}

/// What all connections of the node share.
pub(crate) struct PeerContext {
    pub(crate) node: NodeId,
    boot: BootId,
    pub(crate) store: StoreId,
    pub(crate) network: Arc<dyn PeerNetwork>,
    pub(crate) incoming: mpsc::Sender<Incoming>,
    pub(crate) stopping: CancellationToken,
    tasks: CriticalTasks,
    /// The last contact with each node, on any connection.
    pub(crate) last_contact: LastContact,
    /// The last answer of each node, on this node's own connection.
    last_answer: LastContact,
    cluster_id: Mutex<Option<String>>,
    members: Mutex<Members>,
    replicas: Replicas,
    disks: disks::Disks,
    losses: broadcast::Sender<NodeId>,
    disowned: watch::Sender<bool>,
    emptied: watch::Sender<Option<String>>,
    /// The active feature level as this node has applied it, and the highest that a peer has reported. A reported level is not
    /// passed on.
    active: watch::Sender<FeatureLevel>,
    reported_active: watch::Sender<FeatureLevel>,
    /// The live events that this node wants from its peers.
    events_wanted: Mutex<Sources>,
    /// The live events that peers want from this node.
    pub(crate) interests: Arc<Interests>,
    pub(crate) snapshot_rate_limit: Arc<SnapshotRateLimit>,
    random: Mutex<SmallRng>,
}

#[derive(Default)]
struct Members {
    by_id: BTreeMap<NodeId, Member>,
    removed: BTreeSet<NodeId>,
    stores: BTreeMap<NodeId, StoreId>,
    own_address: Option<String>,
}

struct Member {
    /// The address that the link uses.
    address: String,
    /// The address in the meta state.
    recorded: String,
    /// The address that the member named when it last connected to this node.
    advertised: Option<String>,
    link: Arc<Link>,
    task: AbortHandle,
    /// A connection for each runtime that has made a transfer.
    transfers: HashMap<tokio::runtime::Id, PeerClient<Channel>>,
}

impl Member {
    fn connect(node: NodeId, address: String, shared: &Arc<PeerContext>) -> Self {
        let link = Arc::new(Link::new(node));
        let keeping = link::keep(Arc::clone(&link), address.clone(), Arc::clone(shared));
        let task = shared.tasks.spawn(Endless("peer link"), keeping).abort_handle();
        Self {
            recorded: address.clone(),
            address,
            advertised: None,
            link,
            task,
            transfers: HashMap::new(),
        }
    }

    /// Replaces the connection with one to this address.
    fn redirect(&mut self, node: NodeId, address: String, shared: &Arc<PeerContext>) {
        self.stop();
        let (recorded, advertised) = (std::mem::take(&mut self.recorded), self.advertised.take());
        *self = Self { recorded, advertised, ..Self::connect(node, address, shared) };
    }

    fn stop(&self) {
        self.task.abort();
        self.link.take_down("the node was removed, or has another address".into());
    }
}

impl Members {
    fn stop(&mut self, node: NodeId) {
        if let Some(member) = self.by_id.remove(&node) {
            member.stop();
        }
    }
}

impl PeerContext {
    /// The introduction that a node sends first on each stream.
    pub(crate) fn hello(&self, to: NodeId) -> Hello {
        let address = self.members().own_address.clone();
        Hello {
            address,
            from: self.node.to_u64(),
            to: to.to_u64(),
            cluster_id: self.cluster_id().unwrap_or_default(),
            format: link::FORMAT,
            feature_level: level::supported().get().into(),
            active_level: self.active_level().get().into(),
            store: self.store.get(),
            boot: self.boot.0,
            expected_store: self.store_of(to).map(StoreId::get),
        }
    }

    /// Notes the address that a peer advertises.
    pub(crate) fn note_address(&self, node: NodeId, address: Option<String>) {
        if let Some(member) = self.members().by_id.get_mut(&node) {
            member.advertised = address.or(member.advertised.take());
        }
    }

    /// The store that a member has, as far as this node knows.
    pub(crate) fn store_of(&self, node: NodeId) -> Option<StoreId> {
        self.members().stores.get(&node).copied()
    }

    pub(crate) fn active_level(&self) -> FeatureLevel {
        *self.active.borrow()
    }

    pub(crate) fn note_active_level(&self, level: FeatureLevel) {
        rise(&self.reported_active, level);
    }

    pub(crate) fn cluster_id(&self) -> Option<String> {
        self.cluster_id.lock().clone()
    }

    pub(crate) fn is_removed(&self, node: NodeId) -> bool {
        self.members().removed.contains(&node)
    }

    /// Whether a node that has introduced itself with this store is accepted.
    pub(crate) fn is_welcome(&self, node: NodeId, store: StoreId) -> bool {
        let members = self.members();
        let is_known = members.stores.get(&node).is_none_or(|known| *known == store);
        is_known && !members.removed.contains(&node)
    }

    /// Takes note when a peer refuses this node because it is no member or has lost its data. This node has no other way to learn
    /// that.
    pub(crate) fn note_refusal(&self, refusal: &tonic::Status) {
        if [serve::DISOWNED, serve::EMPTIED].contains(&refusal.code()) {
            self.note_emptied(refusal.message());
        }
        if refusal.code() == serve::DISOWNED && !self.disowned.send_replace(true) {
            tracing::error!("this node was removed from the cluster: stop it");
        }
    }

    /// Takes note that a peer knows this node with data that it does not have. Ignored if this node belongs to a cluster: then it
    /// was made part of another one, and the peer's cluster should be stopped.
    pub(crate) fn note_emptied(&self, why: &str) {
        if self.cluster_id().is_none() {
            self.emptied.send_if_modified(|known| {
                let is_new = known.is_none();
                known.get_or_insert_with(|| why.to_owned());
                is_new
            });
        }
    }

    /// Notes a message from a node on this node's own connection to it.
    pub(crate) fn note_answer(&self, node: NodeId) {
        self.last_contact.note(node);
        self.last_answer.note(node);
    }

    /// Reports that a connection to a node broke.
    pub(crate) fn lost(&self, node: NodeId) {
        // Without running groups there is no receiver.
        self.losses.send(node).ok();
    }

    /// Tells a newly connected peer which live events this node wants.
    pub(crate) fn introduce(&self, link: &Link) {
        let wanted = self.events_wanted();
        if *wanted != Sources::NONE {
            // A new connection refuses this only if it is lost already, and the next one begins here again.
            drop(ask_for_events(link, *wanted));
        }
    }

    fn events_wanted(&self) -> MutexGuard<'_, Sources> {
        self.events_wanted.lock()
    }

    pub(crate) fn draw(&self) -> u64 {
        self.random.lock().random()
    }

    fn link(&self, to: NodeId) -> Result<Arc<Link>, CallError> {
        let members = self.members();
        let member = members.by_id.get(&to).ok_or_else(|| {
            let problem = "the node is not a member, as far as this node knows".into();
            CallError::Unreachable { node: to, problem }
        })?;
        Ok(Arc::clone(&member.link))
    }

    fn members(&self) -> MutexGuard<'_, Members> {
        self.members.lock()
    }
}
