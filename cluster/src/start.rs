//! Starts a node: its Raft groups from the stored data, the actors above them, and its background tasks.

use std::sync::Arc;

use drover_core::definitions::Kind;
use drover_core::ids::{GroupId, LogTime};
use drover_core::meta::Meta;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use ractor::Actor;
use rand::{Rng as _, SeedableRng};
use tokio::sync::mpsc;
use tokio::time::Instant;

use crate::admission::BackEnds;
use crate::admission::requests::RequestLimiter;
use crate::artifacts::Artifacts;
use crate::clock::{Clock, ClusterClock};
use crate::config::Config;
use crate::controllers::{
    addresses, announce, dispatch, drain, heartbeat, leader_balance, replica_moves, splits,
    upgrade, zones,
};
use crate::critical_tasks::Task::{Endless, Finite};
use crate::error::Error;
use crate::features;
use crate::features::retention::{full_disks, scrub, seal};
use crate::file_copies::History;
use crate::hub::Cluster;
use crate::hub::session::{CLOSING_MAX, close_dropped};
use crate::leader_tasks;
use crate::overload::commit_delay::CommitDelay;
use crate::overload::flow_control::FlowControl;
use crate::overload::rate_limit::RateLimits;
use crate::peers::{IncomingQueue, Peers};
use crate::raft::groups::{Groups, GroupsConfig};
use crate::sessions::deferrals::Deferrals;
use crate::sessions::layouts::Layouts;
use crate::sessions::live::LiveHub;
use crate::sessions::liveness::Liveness;
use crate::sessions::problems::DeviceProblems;
use crate::sessions::table::Sessions;
use crate::shard::audit::AuditQueue;
use crate::shard::consumer_states::ConsumerStates;
use crate::shard::router::Router;
use crate::shard::shared::Shared;
use crate::shard::slots::Slots;
use crate::shard::states::States;
use crate::shard::supervisor::{NodeActor, actor_name, follow_groups};
use crate::storage::Storage;
use crate::storage::records::state;

impl Cluster {
    /// Starts a node: its groups from the stored data, and the actors above them. `peers` and `incoming` are the two ends of
    /// [`Peers::start`].
    ///
    /// The future is boxed so that this package compiles openraft. The body of an `async fn` is compiled by the package that
    /// awaits it, and tests do not optimise that one.
    pub fn start(
        config: Config,
        storage: Arc<dyn Storage>,
        peers: Peers,
        incoming: IncomingQueue,
    ) -> BoxFuture<'static, Result<Self, Error>> {
        Box::pin(Self::assemble(config, storage, peers, incoming))
    }

    async fn assemble(
        config: Config,
        storage: Arc<dyn Storage>,
        peers: Peers,
        incoming: IncomingQueue,
    ) -> Result<Self, Error> {
        let Config { node, timing, log_retention, seed, .. } = config;
        let groups = GroupsConfig { node, timing, log_retention, seed };
        let groups =
            Groups::start(groups, Arc::clone(&storage), peers.clone()).await.map_err(|error| {
                if let crate::raft::Error::Refused(refusal) = error {
                    return Error::RefusedByMeta(refusal);
                }
                stopped(GroupId::Meta, error.to_string())
            })?;
        let (live, publisher) = LiveHub::new(Arc::clone(&storage), groups.clone(), peers.clone());
        let (closing, closed) = mpsc::channel(CLOSING_MAX);
        let mut random =
            seed.map_or_else(rand::rngs::StdRng::from_os_rng, rand::rngs::StdRng::seed_from_u64);
        let (limits, now) = (&config.limits, Instant::now());
        let started = config.clock.now();
        let clock = start_clock(Arc::clone(&config.clock), &groups, Arc::clone(&storage));
        let of_certificates = Arc::clone(&clock);
        peers.set_clock(Arc::new(move || of_certificates.now()));
        let shared = Arc::new(Shared {
            router: Router::new(node, groups.clone(), peers.clone()),
            artifacts: Artifacts::new(&config, &storage, &peers, &groups),
            history: History::new(&config, &clock, &storage, &peers, &groups),
            // A test may restart a node with the same seed.
            slots: Slots::new(random.random::<u64>() ^ started.get()),
            sessions: Sessions::default(),
            commit_delay: CommitDelay::new(config.commit_delay, Arc::<ClusterClock>::clone(&clock)),
            deferrals: Deferrals::default(),
            wakeups: Arc::default(),
            liveness: Arc::new(Liveness::new(started)),
            moments: Arc::default(),
            search_turn: Arc::default(),
            proposed: 0.into(),
            limiter: RequestLimiter::new(limits.node_requests_max, limits.node_bytes_max),
            back_ends: BackEnds::new(limits.back_end_requests, limits.node_bytes_max),
            rate_limits: RateLimits::new(limits.device_messages, limits.device_bytes, now),
            started,
            random: Mutex::new(random),
            config,
            clock,
            storage,
            peers,
            groups,
            live,
            consumer_states: ConsumerStates::default(),
            states: States::default(),
            layouts: Layouts::default(),
            occupancy: Mutex::default(),
            reported: Mutex::default(),
            device_problems: DeviceProblems::default(),
            flow_control: FlowControl::default(),
            closing,
            defining: tokio::sync::RwLock::default(),
            audit: AuditQueue::default(),
        });
        let name = actor_name(node, "supervisor");
        let (supervisor, ended) = NodeActor::spawn(Some(name), NodeActor, Arc::clone(&shared))
            .await
            .map_err(|error| stopped(GroupId::Meta, error.to_string()))?;
        let cluster = Self::new(shared, supervisor.clone());
        let following = follow_groups(cluster.shared.arc(), supervisor, ended);
        cluster.spawn(Endless("shard supervisor"), following);
        cluster.spawn(Endless("peer requests"), dispatch::run(cluster.shared.arc(), incoming));
        cluster.spawn(Endless("live readers"), publisher.run());
        cluster.spawn(Endless("session ends"), close_dropped(cluster.detached(), closed));
        start_tasks(&cluster);
        Ok(cluster)
    }
}

/// Starts the node's background tasks.
fn start_tasks(cluster: &Cluster) {
    let shared = || cluster.shared.arc();
    let (history, artifacts) = (&cluster.shared.history, &cluster.shared.artifacts);
    cluster.spawn_below_raft(Endless("announcements"), announce::run(shared()));
    cluster.spawn(Endless("heartbeats"), heartbeat::run(shared()));
    cluster.spawn(Endless("timer delay"), heartbeat::measure_delay(shared()));
    cluster.spawn(Endless("queue delay"), crate::hub::overload::watch(cluster.detached()));
    let reads = crate::hub::overload::read_in_turn(cluster.detached());
    cluster.spawn_on(&cluster.shared.config.device_runtime(), Endless("reads"), reads);
    cluster.spawn(Endless("sealing"), seal::run(shared()));
    cluster.spawn(Endless("history upkeep"), Arc::clone(history).maintain());
    cluster.spawn_below_raft(Endless("history scrubber"), Arc::clone(history).scrub());
    cluster.spawn(Endless("erasure"), scrub::run(shared()));
    // This one, and those for moves, splits and upgrades, return if the replica of the meta group stops.
    cluster.spawn(Finite("drain"), drain::run(shared()));
    cluster.spawn(Endless("full disks"), full_disks::run(shared()));
    cluster.spawn(Endless("artifact upkeep"), Arc::clone(artifacts).maintain());
    cluster.spawn(Endless("artifact scrubber"), Arc::clone(artifacts).scrub_daily());
    cluster.spawn(Finite("replica moves"), replica_moves::run(cluster.detached()));
    cluster.spawn(Finite("splits"), splits::run(cluster.detached()));
    cluster.spawn(Endless("leader balance"), leader_balance::run(cluster.detached()));
    cluster.spawn(Finite("upgrade"), upgrade::run(cluster.detached()));
    leader_tasks::start(cluster);
    features::start(cluster);
    cluster.spawn(Finite("addresses"), addresses::run(cluster.detached()));
    cluster.spawn(Finite("zone"), zones::run(cluster.detached()));
}

/// The clock, begun from stored data, before there is any contact with another node.
fn start_clock(
    clock: Arc<dyn Clock>,
    groups: &Groups,
    storage: Arc<dyn Storage>,
) -> Arc<ClusterClock> {
    let meta = groups.meta().borrow().clone();
    let known = meta.as_ref().map(|meta| newest_time(meta, &*storage)).unwrap_or_default();
    let is_alone = meta.is_some_and(|meta| meta.members.len() == 1);
    // A cluster gets its first policies when it is founded.
    let policies = groups.definitions().all_of(Kind::Policy);
    let founded = policies.iter().map(|policy| policy.created).min().filter(|_| is_alone);
    let clock = ClusterClock::new(clock, storage, known, founded);
    if is_alone {
        clock.look(1, false);
    }
    Arc::new(clock)
}

/// The newest stored time of all shards. Shards that cannot be read are skipped; that shows when one is led.
fn newest_time(meta: &Meta, storage: &dyn Storage) -> LogTime {
    let streams = meta.shard_count.shards().filter_map(|shard| state::stream(storage, shard).ok());
    streams.map(|stream| stream.at).max().unwrap_or_default()
}

fn stopped(group: GroupId, problem: String) -> Error {
    Error::GroupStopped { group, problem }
}
