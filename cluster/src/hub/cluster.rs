//! [`Cluster`]: the handle through which every request enters, with one method per request.
//!
//! This file has the requests about the whole cluster, the end of the node, and the way that every request takes. Requests about
//! devices are in `registry`, about streams in `streams`, about mailboxes and methods in `commands` and `methods`.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use drover_core::audit::Repeats;
use drover_core::change::{Change, DeviceChange, Done, StreamChange, TwinUpdate};
use drover_core::definitions::Scope;
use drover_core::ids::{DeviceId, GroupId, LogTime, ShardCount, ShardId};
use drover_core::meta::{Meta, MetaChange, MetaEntry};
use drover_core::operations::{Answer as _, Operation, ReviseTwin};
use drover_core::query::AssetUse;
use drover_core::readings::clock::hull;
use drover_core::readings::duplicates::Bounds;
use drover_core::shard_operations::ShardOperation;
use futures::future::BoxFuture;
use futures::{StreamExt as _, TryFutureExt as _, TryStreamExt as _, stream};
use parking_lot::Mutex;
use ractor::ActorRef;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};
use tokio_util::task::AbortOnDropHandle;

use crate::admission::requests::Permit;
use crate::clock::Clock;
use crate::critical_tasks::{CriticalTasks, Task};
use crate::error::{Error, check_limit, error_of, unexpected};
use crate::hub::repeats::Repeat;
use crate::metrics;
use crate::opaque::Opaque;
use crate::raft::groups::Groups;
use crate::reads::{self, Cost, Listed, Page};
use crate::shard::router::{Entry, address};
use crate::shard::shared::Shared;
use crate::shard::supervisor::NodeMsg;
use crate::wire::message::before_results;
use crate::wire::record;
use crate::wire::request::{MetaAnswer, Request, Urgency};
use crate::wire::times;

/// A node is not ready with a replica that is so many entries behind: some seconds of a busy group.
const UNREADY_LAG: u64 = 5_000;

/// Shards that one request asks at the same time.
pub(super) const SHARDS_AT_ONCE: usize = 4;
/// How long a node that stops waits for the last events of the audit log.
const EVENTS_WAIT_MAX: Duration = Duration::from_millis(500);
/// A page of a scan ends after this many reads that did not reach the end of their shard.
const REPEATS_MAX: usize = 100;

/// The start of a page in a list over all shards: a shard, and the device to continue after.
pub type PageStart = (ShardId, Option<DeviceId>);

/// The handle that every protocol edge holds. Cheap to clone. Requests may be made at any node: they are carried out by the
/// shard's leader, within one deadline.
///
/// The futures that all requests pass through are boxed, for the reason that [`Opaque`] gives.
#[derive(Debug, Clone)]
pub struct Cluster {
    pub(crate) shared: Opaque<Shared>,
    node: Opaque<Running>,
    /// The part of the fleet that this handle reaches: see `scopes`.
    pub(crate) scope: Option<Scope>,
    /// When its fleet queries find assets.
    pub(super) asset_use: AssetUse,
}

/// Actors and tasks that run until the node stops.
#[derive(Debug)]
struct Running {
    supervisor: ActorRef<NodeMsg>,
    tasks: Mutex<Vec<AbortOnDropHandle<()>>>,
    is_stopping: AtomicBool,
}

impl Cluster {
    pub(crate) fn new(shared: Arc<Shared>, supervisor: ActorRef<NodeMsg>) -> Self {
        let running =
            Running { supervisor, tasks: Mutex::default(), is_stopping: AtomicBool::new(false) };
        Self {
            shared: Opaque::new(shared),
            node: Opaque::new(Arc::new(running)),
            scope: None,
            asset_use: AssetUse::IfNamed,
        }
    }

    /// Watches the long-lived tasks of this node. If one has failed, the process must end and be restarted.
    pub fn critical_tasks(&self) -> &CriticalTasks {
        self.shared.peers.tasks()
    }

    /// Runs a watched task until the node stops.
    pub(crate) fn spawn(&self, task: Task, work: impl Future<Output = ()> + Send + 'static) {
        let task = AbortOnDropHandle::new(self.critical_tasks().spawn(task, work));
        self.node.tasks.lock().push(task);
    }

    /// The same with the priority of devices. The tasks that it spawns have that priority, too.
    pub(crate) fn spawn_below_raft(
        &self,
        task: Task,
        work: impl Future<Output = ()> + Send + 'static,
    ) {
        self.spawn_on(&self.shared.config.task_runtime(), task, work);
    }

    pub(crate) fn spawn_on(
        &self,
        threads: &Handle,
        task: Task,
        work: impl Future<Output = ()> + Send + 'static,
    ) {
        let task = threads.spawn(self.critical_tasks().watch(task, work));
        self.node.tasks.lock().push(AbortOnDropHandle::new(task));
    }

    /// A handle for this node's own tasks. It does not keep other tasks alive.
    pub(crate) fn detached(&self) -> Self {
        Self::new(self.shared.arc(), self.node.supervisor.clone())
    }

    // ------------------------------------------------------------ the cluster itself

    /// The meta state; `None` before the cluster is initialized.
    pub fn meta(&self) -> Option<Arc<Meta>> {
        self.shared.meta()
    }

    /// The same, for callers that wait for changes.
    pub fn watch_meta(&self) -> watch::Receiver<Option<Arc<Meta>>> {
        self.shared.groups.meta()
    }

    /// The cluster's time, with which this node stamps changes. It is not the node's own wall clock.
    pub fn now(&self) -> LogTime {
        self.shared.clock.now()
    }

    /// The same in seconds since 1970, as in tokens and certificates.
    pub fn now_s(&self) -> u64 {
        self.now().get() / 1_000
    }

    /// The replicas on this node, for the simulation's checks.
    pub fn raft_groups(&self) -> &Groups {
        &self.shared.groups
    }

    /// On return this node has applied the change, too, so that the caller sees it here.
    pub(crate) async fn change_meta(&self, change: MetaChange) -> Result<(), Error> {
        self.propose_meta(change).await.map(drop)
    }

    /// Sends a change to the leader of the meta group.
    pub(crate) async fn ask_meta(
        &self,
        change: MetaChange,
        deadline: Instant,
    ) -> Result<MetaAnswer, Error> {
        self.check_unscoped()?;
        let group = GroupId::Meta;
        self.shared.check_level(change.level()).map_err(|failure| error_of(group, failure))?;
        let is_definition = matches!(change, MetaChange::Define(..));
        let audit = self.audit_of(&change)?;
        let entry = record::encode(&MetaEntry { at: self.shared.clock.now(), change, audit });
        if is_definition {
            self.check_entry_size(entry.len())?;
        }
        let request = Request::Change(entry.clone());
        let here = || self.shared.change_meta_here(entry.clone());
        self.shared.router.ask_meta(&request, deadline, here).await
    }

    /// Answers the state after the change.
    pub(crate) fn propose_meta(&self, change: MetaChange) -> BoxFuture<'_, Result<Meta, Error>> {
        Box::pin(async move {
            let deadline = self.deadline();
            let answer = self.ask_meta(change, deadline).await?;
            let MetaAnswer::Meta(changed) = answer else {
                return Err(Error::LeaderLost { group: GroupId::Meta });
            };
            let mut meta = self.shared.groups.meta();
            let is_applied = |meta: &Option<Arc<Meta>>| {
                meta.as_ref().is_some_and(|meta| meta.version >= changed.version)
            };
            // The change is committed. If this node has not applied it by the deadline, it only lags.
            timeout_at(deadline, meta.wait_for(is_applied)).await.ok();
            Ok(*changed)
        })
    }

    /// Whether this node can serve: it knows the cluster, has room, and every group on it has a leader and has caught up. The error says
    /// what is missing.
    pub fn ready(&self) -> Result<(), String> {
        if let Some(problem) = self.critical_tasks().failure() {
            return Err(problem);
        }
        if self.is_stopping() {
            return Err("this node is stopping".to_owned());
        }
        if let Some(problem) = self.shared.leaving_reason() {
            return Err(problem.to_owned());
        }
        if let Some((group, problem)) = self.shared.groups.problems().into_iter().next() {
            let span = self.meta().and_then(|meta| meta.spans().find(|it| it.group() == group));
            let span = span.unwrap_or_else(|| group.into());
            return Err(format!("the replica of {span} is stopped: {problem}"));
        }
        let meta = self.meta().ok_or_else(|| Error::NotInitialized.to_string())?;
        if meta.is_restoring() {
            return Err(Error::Restoring.to_string());
        }
        if self.shared.disk_space().is_some_and(|space| space.is_below_reserves(1)) {
            return Err("its disk is full: make room".to_owned());
        }
        let node = self.shared.config.node;
        let placed = meta.placement.iter().filter(|(_, nodes)| nodes.contains(&node));
        let replicas = self.shared.router.replicas();
        let receiving = self.shared.peers.receiving();
        for shard in placed.flat_map(|(group, _)| meta.span(*group).shards()) {
            let replica =
                replicas.get(&shard).ok_or_else(|| format!("shard {shard} is not started yet"))?;
            if replica.leadership.borrow().leader.is_none() {
                return Err(format!("shard {shard} has no leader"));
            }
            if receiving.contains_key(&replica.group.id()) {
                return Err(format!("shard {shard} is catching up: it receives a snapshot"));
            }
            if let lag @ UNREADY_LAG.. = replica.group.lag() {
                return Err(format!("shard {shard} is catching up: it is {lag} entries behind"));
            }
            if self.shared.groups.is_cut_off(replica.group.id()) {
                return Err(format!(
                    "shard {shard} cannot be reached: this node may be cut off from the network"
                ));
            }
        }
        let members = self.shared.groups.get(GroupId::Meta);
        if members.is_none_or(|group| group.leadership().borrow().leader.is_none()) {
            return Err("the meta group has no leader".to_owned());
        }
        let own = meta.placement.iter().filter(|(_, nodes)| nodes.contains(&node));
        let mut own = own.map(|(first, _)| meta.span(*first)).chain([GroupId::Meta.into()]);
        let groups = &self.shared.groups;
        match own.find(|span| groups.get(span.group()).is_some_and(|it| it.is_overdue())) {
            Some(span) => Err(format!("the replica of {span} has not caught up with its leader")),
            None => Ok(()),
        }
    }

    /// Ends sessions, then stops the groups, within `deadline_ms`.
    pub async fn stop(&self, deadline_ms: u64) {
        let deadline = Duration::from_millis(deadline_ms);
        self.critical_tasks().begin_stop();
        // If the other nodes stop as well, the last events of the audit log are lost.
        let events = self.commit_events(Repeats::Now);
        drop(tokio::time::timeout(EVENTS_WAIT_MAX.min(deadline / 4), events).await);
        self.node.is_stopping.store(true, Ordering::Relaxed);
        let stopping = async {
            self.shared.sessions.end_all();
            self.shared.groups.stop().await;
            self.shared.peers.stop();
            let tasks = std::mem::take(&mut *self.node.tasks.lock());
            drop(tasks);
            self.node.supervisor.stop(None);
        };
        // Unfinished work is recovered from the log at the next start.
        drop(tokio::time::timeout(deadline, stopping).await);
    }

    /// Completes when the store of this node has failed: the process must end and be restarted.
    pub fn fatal(&self) -> BoxFuture<'static, String> {
        let mut fatal = self.shared.groups.fatal();
        Box::pin(async move {
            loop {
                if let Some(problem) = fatal.borrow_and_update().clone() {
                    return problem;
                }
                if fatal.changed().await.is_err() {
                    std::future::pending::<()>().await;
                }
            }
        })
    }

    // ------------------------------------------------------------ how requests are made

    pub(crate) fn shard_count(&self) -> Result<ShardCount, Error> {
        let meta = self.shared.groups.meta();
        let count = meta.borrow().as_ref().map(|meta| meta.shard_count);
        count.ok_or(Error::NotInitialized)
    }

    pub(crate) fn shard_of(&self, device: &DeviceId) -> Result<ShardId, Error> {
        Ok(ShardId::of(device, self.shard_count()?))
    }

    /// While shards are being restored, reads would show only a part of the data, and changes would be lost if the restore were
    /// begun again.
    pub(crate) fn check_restored(&self) -> Result<(), Error> {
        let is_restoring = self.meta().is_some_and(|meta| meta.is_restoring());
        if is_restoring { Err(Error::Restoring) } else { Ok(()) }
    }

    /// Carries out an operation on a device, or on a module. Success: it is durable on a majority of the shard's replicas.
    pub async fn ask<O: Operation>(
        &self,
        device: &DeviceId,
        operation: O,
    ) -> Result<O::Answer, Error> {
        let shard = self.shard_of(device)?;
        let change = Change::Device(device.clone(), operation.into());
        let done = self.change(shard, change).await?;
        O::Answer::from_done(done).ok_or_else(|| unexpected(shard))
    }

    /// The same for an operation on a shard as a whole.
    pub async fn ask_shard<O: ShardOperation>(
        &self,
        shard: ShardId,
        operation: O,
    ) -> Result<O::Answer, Error> {
        let done = self.change(shard, Change::Stream(operation.into())).await?;
        O::Answer::from_done(done).ok_or_else(|| unexpected(shard))
    }

    pub(crate) fn change(
        &self,
        shard: ShardId,
        change: Change,
    ) -> BoxFuture<'_, Result<Done, Error>> {
        self.change_with(shard, change, Urgency::Immediate)
    }

    pub(crate) fn change_with(
        &self,
        shard: ShardId,
        change: Change,
        urgency: Urgency,
    ) -> BoxFuture<'_, Result<Done, Error>> {
        self.change_guarded(shard, change, urgency, None)
    }

    /// The leader refuses the change with [`Refusal::HistoryChanged`](drover_core::change::Refusal) unless the guard of an import holds.
    pub(crate) fn change_guarded(
        &self,
        shard: ShardId,
        change: Change,
        urgency: Urgency,
        guard: Option<Bounds>,
    ) -> BoxFuture<'_, Result<Done, Error>> {
        if let Some(scope) = &self.scope {
            return Box::pin(self.change_within(scope, shard, change));
        }
        self.note_mistyped(&change);
        if self.needs_model(&change) {
            return Box::pin(async move {
                self.check_model(shard, &change).await?;
                self.send_change(shard, change, urgency, guard).await
            });
        }
        self.send_change(shard, change, urgency, guard)
    }

    fn send_change(
        &self,
        shard: ShardId,
        change: Change,
        urgency: Urgency,
        guard: Option<Bounds>,
    ) -> BoxFuture<'_, Result<Done, Error>> {
        let repeat = Repeat::of(&change);
        let change = self.audited(self.revised(change));
        let may_revoke = change.as_ref().is_ok_and(super::audit::may_revoke);
        let entry = change.and_then(|change| self.encode(shard, change, urgency, guard));
        let sent: BoxFuture<'_, Result<Done, Error>> = Box::pin(async move {
            let entry = entry?;
            let _share = self.share_of(&self.back_ends().requests).await?;
            let _permit = self.enter(entry.encoded.len())?;
            self.send_entry(shard, entry, repeat).await
        });
        if !may_revoke {
            return sent;
        }
        Box::pin(async move {
            let done = sent.await?;
            self.until_in_journal(shard).await;
            Ok(done)
        })
    }

    /// Makes a replacement of a twin write only the values that differ, once all nodes can apply that.
    fn revised(&self, change: Change) -> Change {
        match change {
            Change::Device(id, DeviceChange::UpdateTwin(update))
                if update.mode == TwinUpdate::Replace
                    && self.shared.check_level(ReviseTwin::LEVEL).is_ok() =>
            {
                Change::Device(id, ReviseTwin(update).into())
            }
            Change::Device(..)
            | Change::AuditedDevice(..)
            | Change::Stream(_)
            | Change::AuditedStream(..) => change,
        }
    }

    fn encode(
        &self,
        shard: ShardId,
        mut change: Change,
        urgency: Urgency,
        guard: Option<Bounds>,
    ) -> Result<Entry, Error> {
        let level = self.shared.check_level(change.level());
        level.map_err(|failure| error_of(address(shard), failure))?;
        let encoded = record::encode(&change);
        self.check_size(encoded.len(), entries_allowed(&change))?;
        let mut bounds = Vec::from_iter(guard);
        for (device, messages) in change.telemetry(shard) {
            let sent = messages.iter().map(|message| before_results(&message.0));
            let now = self.now();
            let dated = messages.iter().filter_map(|it| times::dated(&it.0, now)).reduce(hull);
            bounds.extend(Bounds::with_dated(Bounds::of(device, sent, now), device, dated));
        }
        Ok(Entry { bounds, ..Entry::new(encoded, &change, urgency) })
    }

    /// Refuses a change that does not fit into a log entry. Copying a larger entry would delay heartbeats.
    pub(crate) fn check_entry_size(&self, bytes: usize) -> Result<(), Error> {
        self.check_size(bytes, 1)
    }

    fn check_size(&self, bytes: usize, entries: usize) -> Result<(), Error> {
        let limit = self.shared.config.limits.entry_bytes_max * entries;
        if bytes <= limit {
            return Ok(());
        }
        let problem = format!("it has {bytes} bytes when encoded: at most {limit} are allowed");
        Err(Error::Invalid { field: "request".into(), problem })
    }

    /// Limits a wait for messages, so that the answer comes before the deadline: an empty answer is no failure.
    pub(crate) fn bounded_wait(&self, wait_ms: u32) -> u32 {
        let wait_max = self.shared.config.limits.deadline / 2;
        wait_ms.min(u32::try_from(wait_max.as_millis()).unwrap_or(u32::MAX))
    }

    /// Runs a read that waits up to `wait_ms` for news. Each new leader begins that wait anew, so hand-overs can use up the
    /// deadline. A read that does not wait then tells whether the shard is served.
    pub(crate) async fn long_poll<R: Listed>(
        &self,
        shard: ShardId,
        wait_ms: u32,
        read: impl Fn(u32) -> R,
    ) -> Result<R::Answer, Error> {
        match self.read(shard, read(self.bounded_wait(wait_ms))).await {
            Err(Error::Timeout) if wait_ms > 0 => {}
            result => return result,
        }
        self.read(shard, read(0)).await
    }

    /// Runs a read at the leader of a shard.
    pub(crate) fn read<R: Listed>(
        &self,
        shard: ShardId,
        read: R,
    ) -> BoxFuture<'_, Result<R::Answer, Error>> {
        match &self.scope {
            None => self.read_unscoped(shard, read),
            Some(scope) => Box::pin(self.read_within(scope, shard, read)),
        }
    }

    /// The same whatever the scope of this handle is. The caller filters the answer.
    pub(crate) fn read_unscoped<R: Listed>(
        &self,
        shard: ShardId,
        read: R,
    ) -> BoxFuture<'_, Result<R::Answer, Error>> {
        Box::pin(async move {
            let _share = match R::COST {
                Cost::Lookup => self.share_of(&self.back_ends().requests).await?,
                Cost::Scan => self.share_of(&self.back_ends().scans).await?,
                Cost::LongPoll => None,
            };
            let _permit = self.enter(0)?;
            reads::route(&self.shared, shard, &read, self.deadline()).await
        })
    }

    /// Runs a read in all shards, several at once. The answers are in the order of the shards.
    pub(crate) async fn read_all<R: Listed + Clone>(
        &self,
        read: R,
    ) -> Result<Vec<(ShardId, R::Answer)>, Error> {
        let shards: Vec<_> = self.shard_count()?.shards().collect();
        let in_shard = |shard| self.read(shard, read.clone()).map_ok(move |answer| (shard, answer));
        stream::iter(shards).map(in_shard).buffered(SHARDS_AT_ONCE).try_collect().await
    }

    /// Collects up to `limit` items (1 to 1000) from one shard after the other, and returns where the next page begins. `read`
    /// makes the read for a position in a shard and a limit.
    pub(crate) async fn scan<T, R: Listed<Answer = Page<T>>>(
        &self,
        from: Option<PageStart>,
        limit: u32,
        read: impl Fn(Option<DeviceId>, u32) -> R,
    ) -> Result<(Vec<T>, Option<PageStart>), Error> {
        let (count, limit) = (self.shard_count()?, check_limit(limit)?);
        let _share = self.share_of(&self.back_ends().pages).await?;
        let start_of = |number| ShardId::new(number, count).map(|shard| (shard, None));
        let (mut items, mut next, mut repeats) = (Vec::new(), from.or_else(|| start_of(0)), 0);
        while let Some((shard, after)) =
            next.take_if(|_| items.len() < limit as usize && repeats < REPEATS_MAX)
        {
            let page = self.read(shard, read(after, limit - items.len() as u32)).await?;
            repeats += usize::from(page.next.is_some());
            items.extend(page.items);
            next = if page.next.is_some() {
                Some((shard, page.next))
            } else {
                start_of(shard.number() + 1)
            };
        }
        Ok((items, next))
    }

    /// Fails while this node takes no requests.
    pub(super) fn check_open(&self) -> Result<(), Error> {
        if self.is_stopping() {
            return Err(Error::Stopping);
        }
        self.check_restored()
    }

    pub(crate) fn enter(&self, bytes: usize) -> Result<Permit, Error> {
        self.check_open()?;
        self.shared.limiter.enter(bytes).ok_or_else(|| {
            metrics::refused("busy");
            Error::Busy { what: format!("node {}", self.shared.config.node) }
        })
    }

    pub(crate) fn deadline(&self) -> Instant {
        Instant::now() + self.shared.config.limits.deadline
    }

    fn is_stopping(&self) -> bool {
        self.node.is_stopping.load(Ordering::Relaxed)
    }
}

/// The size limit of a change, in usual entries. The largest MQTT packet fills two, and may be stored twice.
fn entries_allowed(change: &Change) -> usize {
    match change {
        // The children get the same data once more.
        Change::Device(_, DeviceChange::Publish(publish)) if publish.children.is_some() => 8,
        Change::Device(_, DeviceChange::Publish(_) | DeviceChange::Join(_))
        // It may end with the largest relay batch.
        | Change::Stream(StreamChange::Relay(_)) => 5,
        // It may keep most of a page of history.
        Change::Stream(StreamChange::EraseItems(_))
        | Change::AuditedStream(StreamChange::EraseItems(_), _) => 6,
        // Each sample of a batch gets its time, and each piece an id.
        Change::Device(_, DeviceChange::FromSite(_)) => 4,
        // It may end with the largest definition.
        Change::Stream(StreamChange::AppendAudit(_)) => 2,
        Change::Device(..)
        | Change::Stream(_)
        | Change::AuditedDevice(..)
        | Change::AuditedStream(..) => 1,
    }
}
