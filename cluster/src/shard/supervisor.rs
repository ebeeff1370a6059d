//! The node's supervisor: starts a proposer for each group that has a replica here, and an actor for each of its shards.
//!
//! An actor that fails is restarted, and begins from the committed state. Requests that waited in the failed one are answered.
//! A proposer that panics ends the process.
//!
//! A shard that a split moves to a new group gets a new actor. The old one no longer serves, but stays for a while: it performs the
//! effects of the entries before the split, and its queued changes are refused by apply and repeated by the router.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use drover_core::ids::{GroupId, NodeId, ShardId};
use ractor::{Actor, ActorProcessingErr, ActorRef, ActorRuntime, SupervisionEvent};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tracing::error;

use crate::admission::requests::RequestLimiter;
use crate::critical_tasks::Task::Finite;
use crate::metrics;
use crate::raft::group::Group;
use crate::raft::shard_group::ShardGroup;
use crate::shard::actor::{ShardActor, ShardArguments};
use crate::shard::inbox::Growth;
use crate::shard::intake::Intake;
use crate::shard::proposer::{Owner, Owners, Proposer};
use crate::shard::queue::Queue;
use crate::shard::router::Replica;
use crate::shard::shared::Shared;

/// Numbers actor names, because ractor's registry is shared by the whole process, where several nodes may run, or one several
/// times.
static INCARNATIONS: AtomicU64 = AtomicU64::new(0);

/// A name that no other actor of the process has had.
pub(crate) fn actor_name(node: NodeId, role: &str) -> String {
    format!("node-{node}/{role}/{}", INCARNATIONS.fetch_add(1, Ordering::Relaxed))
}

/// Messages to the supervisor.
#[derive(Debug)]
pub(crate) enum NodeMsg {
    /// From the groups: these run on this node now.
    Groups(Arc<BTreeMap<GroupId, Group>>),
}

pub(crate) struct NodeActor;

pub(crate) struct NodeState {
    shared: Arc<Shared>,
    hosted: BTreeMap<GroupId, Hosted>,
    running: BTreeMap<ShardId, Replica>,
}

/// What the shards of a group share. Dropping it ends the group's proposer.
struct Hosted {
    group: Group,
    queue: Arc<Queue>,
    intake: Arc<Intake>,
    owners: Owners,
    requests: Arc<RequestLimiter>,
    calls: Arc<RequestLimiter>,
}

impl Actor for NodeActor {
    type Msg = NodeMsg;
    type State = NodeState;
    type Arguments = Arc<Shared>;

    async fn pre_start(
        &self,
        _myself: ActorRef<NodeMsg>,
        shared: Arc<Shared>,
    ) -> Result<NodeState, ActorProcessingErr> {
        Ok(NodeState { shared, hosted: BTreeMap::new(), running: BTreeMap::new() })
    }

    async fn handle(
        &self,
        myself: ActorRef<NodeMsg>,
        message: NodeMsg,
        state: &mut NodeState,
    ) -> Result<(), ActorProcessingErr> {
        match message {
            NodeMsg::Groups(groups) => state.host(&myself, &groups),
        }
        Ok(())
    }

    async fn handle_supervisor_evt(
        &self,
        myself: ActorRef<NodeMsg>,
        event: SupervisionEvent,
        state: &mut NodeState,
    ) -> Result<(), ActorProcessingErr> {
        if let SupervisionEvent::ActorFailed(actor, problem) = event {
            let failed = |replica: &Replica| replica.actor.get_id() == actor.get_id();
            let found = state.running.iter().find(|(_, replica)| failed(replica));
            if let Some((shard, group)) = found.map(|(shard, it)| (*shard, it.group.clone())) {
                error!(%shard, error = %problem, "a shard's actor failed and is restarted");
                metrics::shard_restarted();
                state.shared.liveness.want_all(state.shared.config.node);
                state.start(&myself, group);
                state.publish();
            }
        }
        Ok(())
    }
}

impl Hosted {
    fn start(shared: &Arc<Shared>, first: ShardId, group: &Group) -> Self {
        let (queue, owners) = (Arc::new(Queue::default()), Owners::default());
        let proposer = Proposer {
            group: group.clone(),
            first,
            queue: Arc::clone(&queue),
            owners: Arc::clone(&owners),
            shared: Arc::clone(shared),
        };
        shared.peers.tasks().spawn(Finite("proposer"), proposer.run());
        let limits = &shared.config.limits;
        let requests = RequestLimiter::new(limits.group_requests_max, limits.node_bytes_max);
        let calls = RequestLimiter::new(limits.group_calls_max, limits.node_bytes_max);
        let (storage, clock) = (Arc::clone(&shared.storage), Arc::clone(&shared.clock));
        let runtime = shared.config.device_runtime();
        let intake = Arc::new(Intake::new(group, Arc::clone(&queue), storage, clock, runtime));
        Self { group: group.clone(), queue, intake, owners, requests, calls }
    }
}

impl Drop for Hosted {
    fn drop(&mut self) {
        self.queue.close();
    }
}

impl NodeState {
    fn host(&mut self, myself: &ActorRef<NodeMsg>, groups: &BTreeMap<GroupId, Group>) {
        self.hosted.retain(|id, hosted| {
            groups.get(id).is_some_and(|group| group.replica() == hosted.group.replica())
        });
        self.running.retain(|shard, replica| {
            if !self.hosted.contains_key(&replica.group.id()) {
                replica.actor.stop(None);
                return false;
            }
            let stays = replica.group.span().contains(*shard);
            if !stays {
                // By then no caller waits for it any more.
                replica.actor.exit_after(self.shared.config.limits.deadline);
                // The new actor knows no sessions, even if this node leads the new group, too.
                self.shared.liveness.want_all(self.shared.config.node);
            }
            stays
        });
        for (id, group) in groups {
            if let GroupId::Shard(first) = id
                && !self.hosted.contains_key(id)
            {
                self.hosted.insert(*id, Hosted::start(&self.shared, *first, group));
                for shard in group.shards() {
                    self.start(myself, shard);
                }
            }
        }
        self.publish();
    }

    fn start(&mut self, myself: &ActorRef<NodeMsg>, group: ShardGroup) {
        let Some(hosted) = self.hosted.get(&group.id()) else { return };
        let (shard, shared) = (group.shard(), Arc::clone(&self.shared));
        let name = actor_name(shared.config.node, &format!("shard-{shard}"));
        let intake = Arc::clone(&hosted.intake);
        let arguments =
            ShardArguments { group: group.clone(), intake: Arc::clone(&intake), shared };
        let cell = myself.get_cell();
        match ActorRuntime::spawn_linked_instant(Some(name), ShardActor, arguments, cell) {
            Ok((actor, _)) => {
                let (sender, growth) = watch::channel(Growth::default());
                hosted.owners.lock().insert(shard, Owner { actor: actor.clone(), growth: sender });
                let (limiter, calls) = (hosted.requests.part(), hosted.calls.part());
                let leadership = group.leadership();
                let replica = Replica { group, actor, intake, limiter, calls, leadership, growth };
                self.running.insert(shard, replica);
            }
            // Only a name that is in use fails, and no name is used twice.
            Err(problem) => error!(%shard, error = %problem, "a shard's actor cannot be started"),
        }
    }

    fn publish(&self) {
        self.shared.router.set_replicas(self.running.clone());
    }
}

/// Tells the supervisor which groups run here, until either side ends.
pub(crate) async fn follow_groups(
    shared: Arc<Shared>,
    node: ActorRef<NodeMsg>,
    mut ended: JoinHandle<()>,
) {
    let mut groups = shared.groups.watch();
    loop {
        let now = Arc::clone(&groups.borrow_and_update());
        if node.send_message(NodeMsg::Groups(now)).is_err() {
            return;
        }
        tokio::select! {
            biased;
            _ = &mut ended => return,
            changed = groups.changed() => if changed.is_err() { return },
        }
    }
}
