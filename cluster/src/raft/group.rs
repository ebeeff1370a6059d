//! One Raft group on this node: proposals, linearizable reads, leadership, and changes of voters.
//!
//! openraft implements the replica itself. This file translates its answers, and reduces its states to what the layers above need
//! to know: whether this node may serve.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use drover_core::ids::{GroupId, NodeId, ReplicaId, ShardId, Span, StoreId};
use drover_core::mutants::{Mutation, is_planted};
use openraft::async_runtime::Instant as _;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::{ClientWriteError, LinearizableReadError, RaftError};
use openraft::impls::OneshotResponder;
use openraft::raft::ClientWriteResult;
use openraft::{ChangeMembers, ReadPolicy, ServerState};
use parking_lot::Mutex;
use tokio::sync::{RwLock, oneshot, watch};
use tokio::time::Instant;

use super::catch_up::CatchUp;
use super::load::Meter;
use super::position::Position;
use super::state_machine::StateMachine;
use super::types::{LogId, PeerNode, Proposal, TypeConfig};
use super::{Error, Leadership, Response};
use crate::apply::reply_cache::ReplyCache;
use crate::apply::view::{ShardView, View};
use crate::metrics;
use crate::storage::Storage;

pub(crate) type Raft = openraft::Raft<TypeConfig, StateMachine>;

/// How long a hand-over may take: an election, and the disk of the new leader.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(3);

/// How long a hand-over waits for entries in flight: a slow disk is a reason to hand over, and must cost no connection. If the disk
/// hangs, the hand-over begins without them.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(2);

/// How often a purge of the log is checked.
const PURGE_POLL: Duration = Duration::from_millis(100);

/// A handle of a running group. Cheap to clone.
#[derive(Clone)]
pub struct Group {
    inner: Arc<Inner>,
}

struct Inner {
    id: GroupId,
    replica: ReplicaId,
    raft: Raft,
    view: View,
    leadership: watch::Receiver<Leadership>,
    /// The same for each shard, as long as the group holds it.
    shards: BTreeMap<ShardId, watch::Receiver<Leadership>>,
    barrier: Mutex<Barrier>,
    meter: Meter,
    /// Read-locked by each entry in flight, write-locked by a hand-over: that waits until there is none, and refuses new ones.
    under_way: RwLock<()>,
    /// The last entry that [`Group::propose_in_term`] has committed. openraft reports it as applied only a moment later.
    written: Mutex<Option<LogId>>,
    /// When the last append or heartbeat of a leader arrived. `None`: its connection has broken since, or there was none.
    led_at: Mutex<Option<Instant>>,
    catch_up: Mutex<CatchUp>,
    /// Why it stopped.
    problem: OnceLock<String>,
}

/// Callers that wait for the next read barrier.
#[derive(Default)]
struct Barrier {
    running: bool,
    waiting: Vec<oneshot::Sender<Result<(), Error>>>,
}

impl std::fmt::Debug for Group {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Group").field("id", &self.inner.id).finish_non_exhaustive()
    }
}

/// The progress of a replica.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Progress {
    pub term: u64,
    pub committed_index: u64,
    pub applied_index: u64,
    pub last_log_index: u64,
    /// The log begins after this index.
    pub purged_index: u64,
    pub voters: Vec<NodeId>,
    /// On the leader: the last index that each other replica has acknowledged. A replica that has acknowledged nothing in this
    /// term is missing: it may have failed.
    pub matched: Vec<(NodeId, u64)>,
}

/// The replicas of a group.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Replicas {
    pub voters: BTreeSet<ReplicaId>,
    pub learners: BTreeSet<ReplicaId>,
    /// The group changes its voters: a majority of the old and of the new set decides.
    pub is_changing: bool,
    /// On the leader: the last index that each replica has acknowledged.
    pub matched: BTreeMap<ReplicaId, u64>,
    pub last_log_index: u64,
}

impl Replicas {
    /// A replica with this lag or less has caught up: the rest arrives while it becomes a voter or leader.
    const LAG_MAX: u64 = 32;

    pub fn has_caught_up(&self, replica: ReplicaId) -> bool {
        let matched = self.matched.get(&replica);
        matched.is_some_and(|matched| matched + Self::LAG_MAX >= self.last_log_index)
    }
}

/// What happens to a replica that loses its vote.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Demoted {
    Follow,
    Leave,
}

impl Group {
    /// Creates the handle of a replica, and a future that follows its leadership. The caller must run the future. It ends when the
    /// replica stops, with the reason.
    pub(crate) fn new(
        id: GroupId,
        replica: ReplicaId,
        raft: Raft,
        view: View,
    ) -> (Self, impl Future<Output = String> + Send + 'static) {
        let (sender, leadership) = watch::channel(Leadership::default());
        let of_shards = view.shards.keys().map(|shard| (*shard, watch::Sender::default()));
        let mut senders = Senders { group: sender, shards: of_shards.collect() };
        let shards = senders.shards.iter().map(|(shard, to)| (*shard, to.subscribe())).collect();
        let span = view.span.clone();
        let inner = Arc::new(Inner {
            id,
            replica,
            raft: raft.clone(),
            view,
            leadership,
            shards,
            barrier: Mutex::new(Barrier::default()),
            meter: Meter::default(),
            under_way: RwLock::default(),
            written: Mutex::default(),
            led_at: Mutex::default(),
            catch_up: Mutex::default(),
            problem: OnceLock::new(),
        });
        let group = Self { inner };
        let followed = group.clone();
        let stopped = async move {
            follow(&raft, replica, span, &mut senders).await;
            senders.publish(Leadership::default());
            let ended = || match &raft.metrics().borrow_watched().running_state {
                Ok(()) => "it was stopped".to_owned(),
                Err(fatal) => fatal.to_string(),
            };
            followed.inner.problem.get_or_init(ended).clone()
        };
        (group, stopped)
    }

    pub fn id(&self) -> GroupId {
        self.inner.id
    }

    /// The shards that the group holds, as far as this replica has applied its splits.
    pub fn span(&self) -> Span {
        *self.inner.view.span.borrow()
    }

    /// Which replica of the group this one is.
    pub fn replica(&self) -> ReplicaId {
        self.inner.replica
    }

    /// Proposes one entry (an encoded `GroupEntry` or `MetaEntry`) and waits until it is applied here.
    pub async fn propose(&self, entry: Bytes) -> Result<Response, Error> {
        self.run_proposal(entry, |proposal| self.write(proposal)).await
    }

    /// Like [`Self::propose`], for a leader that serves. If another leader replaces the entry, the error is `NotLeader` once that
    /// is final. The caller must limit the wait, because a replica without contact never learns it.
    pub(crate) async fn propose_in_term(self, entry: Bytes) -> Result<Response, Error> {
        let before = self.inner.raft.watch_apply_progress().get().max(*self.inner.written.lock());
        let before = before.ok_or(Error::NotLeader { leader: None })?;
        self.run_proposal(entry, |proposal| self.write_after(before, proposal)).await
    }

    /// Refuses an entry during a hand-over. Otherwise it measures the write, and a hand-over waits for it.
    async fn run_proposal<F: Future<Output = Result<Response, Error>>>(
        &self,
        entry: Bytes,
        write: impl FnOnce(Proposal) -> F,
    ) -> Result<Response, Error> {
        let Ok(_under_way) = self.inner.under_way.try_read() else {
            return Err(Error::NotLeader { leader: None });
        };
        let started = Instant::now();
        self.inner.meter.count(entry.len());
        let response = write(Proposal(entry)).await?;
        metrics::proposed(started.elapsed());
        Ok(response)
    }

    /// Refuses all entries until the result is dropped, as a leader does whose lease has expired.
    #[cfg(test)]
    pub(crate) async fn refuse_entries(&self) -> impl Sized + '_ {
        self.inner.under_way.write().await
    }

    async fn write(&self, proposal: Proposal) -> Result<Response, Error> {
        let written = self.inner.raft.client_write(proposal).await;
        let response = written.map_err(|error| match error {
            RaftError::APIError(ClientWriteError::ForwardToLeader(to)) => {
                Error::NotLeader { leader: to.leader_id.map(ReplicaId::node) }
            }
            // The entry was in this node's log, and may be in others.
            RaftError::APIError(_) => Error::Unknown,
            RaftError::Fatal(fatal) => self.stopped(&fatal),
        })?;
        Ok(response.data)
    }

    /// The entry gets the term of `before` and a higher index, or it is refused.
    async fn write_after(&self, before: LogId, proposal: Proposal) -> Result<Response, Error> {
        let Inner { raft, written, .. } = &*self.inner;
        let (responder, answer) =
            OneshotResponder::<TypeConfig, ClientWriteResult<TypeConfig>>::new_pair();
        let write = raft.write(proposal).with_leader(before.leader_id).responder(responder);
        write.await.map_err(|fatal| self.stopped(&fatal))?;
        let to = match answer.await {
            Ok(Ok(response)) => {
                *written.lock() = Some(response.log_id);
                return Ok(response.data);
            }
            Ok(Err(ClientWriteError::ForwardToLeader(to))) => to,
            Ok(Err(ClientWriteError::LogEntryDiscarded(to))) => {
                if !self.ends_its_term(before).await {
                    return Err(Error::Unknown);
                }
                to
            }
            Ok(Err(_)) | Err(_) => return Err(Error::Unknown),
        };
        Err(Error::NotLeader { leader: to.leader_id.map(ReplicaId::node) })
    }

    /// Whether a later term has committed the entry after `last`. Terms never fall in a log, so no further entry of the term of
    /// `last` can commit then. A truncation alone does not prove that (Raft paper, figure 8).
    async fn ends_its_term(&self, last: LogId) -> bool {
        let is_later = move |id: LogId| id.leader_id.term > last.leader_id.term;
        let mut applied = self.inner.raft.watch_apply_progress();
        while !applied.get().is_some_and(is_later) {
            if applied.changed().await.is_err() {
                return false;
            }
        }
        // A snapshot may have replaced that entry. Then its term is unknown.
        let index = last.index + 1;
        let next = self.inner.raft.with_raft_state(move |state| state.log_ids.get(index)).await;
        next.ok().flatten().is_some_and(is_later)
    }

    /// `ReadIndex` (Raft thesis, 6.4): on return this node was the leader after the call began, and has applied everything that
    /// was committed before it. Callers that arrive during a round share the next one.
    pub async fn read_barrier(&self) -> Result<(), Error> {
        if is_planted(Mutation::ReadWithoutBarrier) {
            return Ok(());
        }
        let (sender, passed) = oneshot::channel();
        let must_run = {
            let mut barrier = self.inner.barrier.lock();
            barrier.waiting.push(sender);
            !std::mem::replace(&mut barrier.running, true)
        };
        if must_run {
            tokio::spawn(self.clone().run_barriers());
        }
        passed.await.unwrap_or(Err(Error::Timeout))
    }

    pub fn leadership(&self) -> watch::Receiver<Leadership> {
        self.inner.leadership.clone()
    }

    /// The group's write load while it is led here, in bytes per second over the last seconds. Each entry counts a kilobyte more
    /// than its size.
    pub fn load(&self) -> u64 {
        self.inner.meter.bytes_per_second()
    }

    pub(crate) fn replies(&self) -> &ReplyCache {
        &self.inner.view.replies
    }

    pub(super) fn view(&self) -> &View {
        &self.inner.view
    }

    /// The state and the leadership of a shard that the group holds, or has held.
    pub(super) fn part(
        &self,
        shard: ShardId,
    ) -> Option<(Arc<ShardView>, watch::Receiver<Leadership>)> {
        let Inner { view, shards, .. } = &*self.inner;
        Some((Arc::clone(view.shards.get(&shard)?), shards.get(&shard)?.clone()))
    }

    pub(super) fn has_tail_readers(&self) -> bool {
        self.inner.view.shards.values().any(|shard| shard.tail.exist())
    }

    pub fn progress(&self) -> Progress {
        let watched = self.inner.raft.metrics();
        let now = watched.borrow_watched();
        let index = |id: &Option<LogId>| id.as_ref().map_or(0, |id| id.index);
        let matched = now.replication.iter().flatten();
        Progress {
            term: now.current_term,
            committed_index: index(&now.local_committed),
            applied_index: index(&now.last_applied),
            last_log_index: now.last_log_index.unwrap_or(0),
            purged_index: index(&now.purged),
            voters: nodes(now.membership_config.membership().voter_ids()),
            matched: matched
                .filter(|(replica, _)| **replica != self.inner.replica)
                .filter_map(|(replica, id)| Some((replica.node(), id.as_ref()?.index)))
                .collect(),
        }
    }

    /// How many entries this replica has not applied, of those that the leader has reported as committed.
    pub(crate) fn lag(&self) -> u64 {
        let watched = self.inner.raft.metrics();
        let now = watched.borrow_watched();
        let index = |id: &Option<LogId>| id.as_ref().map_or(0, |id| id.index);
        index(&now.cluster_committed).saturating_sub(index(&now.last_applied))
    }

    /// Notes that a leader has committed this index, and how soon this replica should have applied it.
    pub(super) fn expect_applied(&self, index: u64, within: Duration) {
        let applied = self.applied_index();
        self.inner.catch_up.lock().expect(index, within, applied);
    }

    /// Whether it has missed such a deadline, and has not caught up since.
    pub(crate) fn is_overdue(&self) -> bool {
        let applied = self.applied_index();
        self.inner.catch_up.lock().is_overdue(applied)
    }

    pub(crate) fn applied_index(&self) -> u64 {
        self.inner.raft.watch_apply_progress().get().map_or(0, |id| id.index)
    }

    /// On the leader: how long ago a quorum last confirmed its leadership. `None` elsewhere, before the first confirmation, and
    /// if this node is the only voter.
    pub(crate) fn quorum_silence(&self) -> Option<Duration> {
        let watched = self.inner.raft.metrics();
        let now = watched.borrow_watched();
        let is_alone = now.membership_config.membership().voter_ids().count() <= 1;
        let confirmed = now.last_quorum_acked.filter(|_| !is_alone)?;
        Some(confirmed.elapsed())
    }

    /// On a follower: how long ago it last heard from a leader. `None`: it has no connection with one.
    pub(super) fn leader_silence(&self) -> Option<Duration> {
        self.inner.led_at.lock().map(|at| at.elapsed())
    }

    pub(super) fn set_led_at(&self, at: Option<Instant>) {
        *self.inner.led_at.lock() = at;
    }

    /// The sets of voters, each of which decides by majority: two while the voters change.
    pub(crate) fn voters(&self) -> Vec<BTreeSet<NodeId>> {
        let watched = self.inner.raft.metrics();
        let now = watched.borrow_watched();
        let sets = now.membership_config.membership().get_joint_config().iter();
        sets.map(|set| set.iter().map(|replica| replica.node()).collect()).collect()
    }

    /// The store ids of the group's members.
    pub(crate) fn stores(&self) -> BTreeMap<NodeId, StoreId> {
        let watched = self.inner.raft.metrics();
        let now = watched.borrow_watched();
        let membership = now.membership_config.membership();
        let store = |(replica, peer): (&ReplicaId, &PeerNode)| (replica.node(), peer.store);
        membership.nodes().map(store).collect()
    }

    /// The voters and learners of the group, according to this replica's log.
    pub fn replicas(&self) -> Replicas {
        let watched = self.inner.raft.metrics();
        let now = watched.borrow_watched();
        let membership = now.membership_config.membership();
        let matched = now.replication.iter().flatten();
        Replicas {
            voters: membership.voter_ids().collect(),
            learners: membership.learner_ids().collect(),
            is_changing: membership.get_joint_config().len() > 1,
            matched: matched
                .filter_map(|(replica, id)| Some((*replica, id.as_ref()?.index)))
                .collect(),
            last_log_index: now.last_log_index.unwrap_or(0),
        }
    }

    /// Adds a replica without a vote. The leader begins at once to send it what it lacks.
    pub async fn add_learner(&self, replica: ReplicaId, peer: PeerNode) -> Result<(), Error> {
        let added = self.inner.raft.add_learner(replica, peer, false).await;
        added.map(drop).map_err(|error| self.not_changed(error))
    }

    /// Makes these replicas the voters, by way of a joint configuration. All of them must follow the group already. `others`:
    /// whether former voters stay as learners or leave. A repeat finishes an interrupted change.
    pub async fn change_voters(
        &self,
        voters: BTreeSet<ReplicaId>,
        others: Demoted,
    ) -> Result<(), Error> {
        let follow = matches!(others, Demoted::Follow);
        let changed = self.inner.raft.change_membership(voters, follow).await;
        changed.map(drop).map_err(|error| self.not_changed(error))
    }

    /// Removes replicas that have no vote.
    pub async fn remove_learners(&self, replicas: BTreeSet<ReplicaId>) -> Result<(), Error> {
        let change = ChangeMembers::RemoveNodes(replicas);
        let changed = self.inner.raft.change_membership(change, true).await;
        changed.map(drop).map_err(|error| self.not_changed(error))
    }

    /// Hands the leadership to another replica. Waits for entries in flight first, because their outcome would be unknown
    /// otherwise. Other writes are refused until the new leader has taken over, or has failed to.
    pub async fn transfer_leader(&self, to: NodeId) -> Result<(), Error> {
        let mut leadership = self.leadership();
        let before = *leadership.borrow_and_update();
        if before.leader != Some(self.inner.replica.node()) {
            return Err(Error::NotLeader { leader: before.leader });
        }
        let voters = self.replicas().voters;
        let Some(replica) = voters.into_iter().find(|replica| replica.node() == to) else {
            return Err(Error::NotLeader { leader: before.leader });
        };
        self.confirm_running(replica).await?;
        let _held = tokio::time::timeout(SETTLE_TIMEOUT, self.inner.under_way.write()).await;
        let triggered = self.inner.raft.trigger().transfer_leader(replica).await;
        triggered.map_err(|fatal| self.stopped(&fatal))?;
        let taken_over = leadership.wait_for(|now| now.term > before.term && now.leader.is_some());
        match tokio::time::timeout(TRANSFER_TIMEOUT, taken_over).await {
            Ok(Ok(now)) if now.leader == Some(to) => Ok(()),
            Ok(Ok(now)) => Err(Error::NotLeader { leader: now.leader }),
            Ok(Err(_)) | Err(_) => Err(Error::Timeout),
        }
    }

    /// Fails unless the replica acknowledges this leader now. A stopped replica of an idle group still looks caught up, and a
    /// hand-over to it would leave the group without a leader until the next election.
    async fn confirm_running(&self, replica: ReplicaId) -> Result<(), Error> {
        let raft = &self.inner.raft;
        // openraft sends no heartbeat to a replica that has answered more recently than this.
        let recent = Duration::from_millis(raft.config().heartbeat_min_interval.unwrap_or(0));
        let asked = Instant::now();
        raft.trigger().heartbeat().await.map_err(|fatal| self.stopped(&fatal))?;
        let mut metrics = raft.metrics();
        let answered = async {
            while self.silence(replica).is_none_or(|silence| silence > recent + asked.elapsed()) {
                metrics.changed().await.ok()?;
            }
            Some(())
        };
        let patience = Duration::from_millis(raft.config().election_timeout_max);
        tokio::time::timeout(patience, answered).await.ok().flatten().ok_or(Error::Timeout)
    }

    /// On the leader: the age of the newest message that the replica has acknowledged.
    pub(crate) fn silence(&self, replica: ReplicaId) -> Option<Duration> {
        let watched = self.inner.raft.metrics();
        let now = watched.borrow_watched();
        Some(now.heartbeat.as_ref()?.get(&replica)?.as_ref()?.elapsed())
    }

    /// The index of the entry that has last split the group.
    pub(crate) fn last_split(
        &self,
        storage: &dyn Storage,
    ) -> Result<Option<u64>, crate::storage::Error> {
        Ok(Position::load(storage, self.id())?.split.map(|id| id.index))
    }

    /// Deletes this replica's log up to an applied index, whatever the configuration keeps. Returns when that is done.
    pub(crate) async fn purge_log(&self, index: u64) -> Result<(), Error> {
        let (raft, stopped) = (&self.inner.raft, |fatal| self.stopped(&fatal));
        let metrics = raft.metrics();
        while self.progress().purged_index < index {
            // openraft purges only entries of its last snapshot, which costs nothing here.
            let built = metrics.borrow_watched().snapshot.as_ref().map(|id| id.index);
            if built < Some(index) {
                raft.trigger().snapshot().await.map_err(stopped)?;
            } else {
                raft.trigger().purge_log(index).await.map_err(stopped)?;
            }
            tokio::time::sleep(PURGE_POLL).await;
        }
        Ok(())
    }

    /// Stops this replica for good, because its data cannot be trusted: it no longer serves or votes, and the others go on.
    pub fn condemn(&self, problem: String) {
        if self.inner.problem.set(problem).is_ok() {
            let raft = self.inner.raft.clone();
            // The shutdown fails if the replica has failed meanwhile; then it is stopped as well.
            tokio::spawn(async move { raft.shutdown().await.ok() });
        }
    }

    /// Condemns this replica if a read has found its data corrupt.
    pub fn note_unreadable(&self, error: &crate::storage::Error) {
        if matches!(error, crate::storage::Error::Corrupt { .. }) {
            self.condemn(error.to_string());
        }
    }

    pub(crate) fn meter(&self) -> &Meter {
        &self.inner.meter
    }

    pub(crate) fn raft(&self) -> &Raft {
        &self.inner.raft
    }

    /// Runs one round after the other until no caller waits.
    async fn run_barriers(self) {
        loop {
            let waiting = {
                let mut barrier = self.inner.barrier.lock();
                let waiting = std::mem::take(&mut barrier.waiting);
                barrier.running = !waiting.is_empty();
                waiting
            };
            if waiting.is_empty() {
                return;
            }
            let passed = self.pass_barrier().await;
            for caller in waiting {
                // A caller that has given up needs no answer.
                caller.send(passed.clone()).ok();
            }
        }
    }

    async fn pass_barrier(&self) -> Result<(), Error> {
        let passed = self.inner.raft.ensure_linearizable(ReadPolicy::ReadIndex).await;
        passed.map(drop).map_err(|error| match error {
            RaftError::APIError(LinearizableReadError::ForwardToLeader(to)) => {
                Error::NotLeader { leader: to.leader_id.map(ReplicaId::node) }
            }
            RaftError::APIError(LinearizableReadError::QuorumNotEnough(_)) => {
                Error::NotLeader { leader: None }
            }
            RaftError::Fatal(fatal) => self.stopped(&fatal),
        })
    }

    fn not_changed(&self, error: RaftError<TypeConfig, ClientWriteError<TypeConfig>>) -> Error {
        match error {
            RaftError::APIError(ClientWriteError::ForwardToLeader(to)) => {
                Error::NotLeader { leader: to.leader_id.map(ReplicaId::node) }
            }
            RaftError::APIError(error) => Error::NotChanged { problem: error.to_string() },
            RaftError::Fatal(fatal) => self.stopped(&fatal),
        }
    }

    pub(super) fn stopped(&self, fatal: &impl ToString) -> Error {
        let problem = self.inner.problem.get().cloned();
        Error::Stopped { problem: problem.unwrap_or_else(|| fatal.to_string()) }
    }
}

/// Lists a node once, even while two of its replicas are voters because one replaces the other.
fn nodes(replicas: impl Iterator<Item = ReplicaId>) -> Vec<NodeId> {
    replicas.map(ReplicaId::node).collect::<BTreeSet<_>>().into_iter().collect()
}

/// Publishes who leads a group and each of its shards.
struct Senders {
    group: watch::Sender<Leadership>,
    shards: BTreeMap<ShardId, watch::Sender<Leadership>>,
}

impl Senders {
    fn publish(&self, now: Leadership) {
        for sender in self.shards.values().chain([&self.group]) {
            sender.send_if_modified(|before| std::mem::replace(before, now) != now);
        }
    }

    /// Closes the channels of the shards that have left.
    fn narrow(&mut self, span: Span) {
        self.shards.retain(|shard, sender| {
            if !span.contains(*shard) {
                sender.send_replace(Leadership::default());
            }
            span.contains(*shard)
        });
    }
}

/// Publishes who leads, until the replica stops. It wakes only when leader, term, membership or span change, and, while a new leader
/// catches up with its own term, when entries are applied: heartbeats and writes cost nothing here.
async fn follow(
    raft: &Raft,
    replica: ReplicaId,
    mut span: watch::Receiver<Span>,
    senders: &mut Senders,
) {
    let mut server = raft.server_metrics();
    let mut applied = raft.watch_apply_progress();
    loop {
        let (leads, now) = {
            let server = server.borrow_and_update();
            let term = server.vote.leader_id.term;
            let leads = server.state == ServerState::Leader;
            let own = applied.get().is_some_and(|id| id.leader_id.term == term);
            // Until its first election, a restored group has a vote for node 0, which does not exist.
            let leader = server.current_leader.filter(|it| *it != ReplicaId::default());
            let serving = leads && own && leader == Some(replica);
            (leads, Leadership { leader: leader.map(ReplicaId::node), term, serving })
        };
        if senders.group.borrow().leader != now.leader {
            metrics::leader_changed();
        }
        // After the leadership was read: a leader of a later term has applied the split, so no shard that has left sees it serve.
        let held = *span.borrow_and_update();
        senders.narrow(held);
        senders.publish(now);
        tokio::select! {
            biased;
            changed = server.changed() => if changed.is_err() { return },
            Ok(()) = span.changed() => {}
            changed = applied.changed(), if leads && !now.serving => if changed.is_err() { return },
        }
    }
}
