//! This node's part of the cluster's status: its groups, sessions, disk and problems.

use std::collections::BTreeMap;
use std::time::Duration;

use drover_core::gaps::ReaderKind;
use drover_core::ids::{GroupId, NodeId, ShardId};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::error::unreadable;
use crate::raft::group::Group;
use crate::shard::shared::Shared;
use crate::storage::Usage;
use crate::storage::records::state;
use crate::wire::consumer::Loss;
use crate::wire::delivery::Lag;
use crate::wire::record::{self, Record};
use crate::wire::request::{
    BackupReport, GroupSummary, NodeSummary, Request, ShardSummary, Validity, decode_response,
};

/// How long a node may take to answer. A slower one is shown as unreachable.
const DEADLINE: Duration = Duration::from_secs(2);

/// Asks another node about itself. `None`: there is no answer in time.
pub(crate) async fn ask_peer<T: Record>(
    shared: &Shared,
    node: NodeId,
    request: &Request,
) -> Option<T> {
    let request = record::encode(request);
    let response = tokio::select! {
        biased;
        () = shared.groups.until_silent(node) => return None,
        response = shared.peers.request(node, GroupId::Meta, request, DEADLINE) => response.ok()?,
    };
    decode_response(response).ok()
}

/// The certificates that this node serves, as the program has last reported them.
#[derive(Default)]
pub(crate) struct ServedCertificates(pub(crate) Mutex<BTreeMap<String, Validity>>);

/// The losses of readers in the shards that this node leads, as last measured.
#[derive(Default)]
pub(crate) struct Losses(pub(crate) Mutex<BTreeMap<ReaderKind, Loss>>);

/// The last report of each node about the devices that it does not hear.
#[derive(Default)]
pub(crate) struct Lockouts(Mutex<BTreeMap<NodeId, Lockout>>);

struct Lockout {
    at: Instant,
    /// Devices refuse the node's expired certificate. They may belong to any shard.
    is_total: bool,
    lag: Lag,
}

impl Lockouts {
    /// Many reports, so that a busy node stays listed and a dead one does not.
    const AGE_MAX: Duration = Duration::from_mins(1);

    pub(crate) fn note(&self, node: NodeId, is_total: bool, lag: Lag) {
        self.0.lock().insert(node, Lockout { at: Instant::now(), is_total, lag });
    }

    pub(crate) fn is_total(&self, node: NodeId) -> bool {
        self.0.lock().get(&node).is_some_and(|it| it.is_total)
    }

    pub(crate) fn lags_in(&self, shard: ShardId) -> bool {
        self.any(|it| it.lag.shards.contains(&shard))
    }

    pub(crate) fn is_overloaded(&self, node: NodeId) -> bool {
        self.0.lock().get(&node).is_some_and(|it| it.lag != Lag::default())
    }

    /// Whether a node has reported that clients cannot log in. They have no identity yet, so they may be strangers.
    pub(crate) fn keeps_clients_out(&self) -> bool {
        self.any(|it| it.is_total || it.lag.delays_logins)
    }

    pub(crate) fn delays_logins(&self) -> bool {
        self.any(|it| it.lag.delays_logins)
    }

    fn any(&self, holds: impl Fn(&Lockout) -> bool) -> bool {
        self.0.lock().values().any(|it| it.at.elapsed() < Self::AGE_MAX && holds(it))
    }
}

/// The status that this node reports about itself.
pub(crate) fn summary(shared: &Shared) -> NodeSummary {
    let problems = shared.groups.problems();
    let problems = problems.iter().map(|(group, problem)| format!("{group}: {problem}"));
    let usage = shared.storage.usage().ok();
    let is_disk_full = usage.is_some_and(Usage::is_full);
    let full = is_disk_full.then(|| "its disk is full: make room".to_owned());
    let (stopped_replica, firmware_problem) = (problems.clone().next(), shared.artifacts.problem());
    let problems = problems.chain(firmware_problem.clone()).chain(full);
    let history = shared.history.summary();
    let is_overloaded = shared.flow_control.has_lasting_overload();
    let overloaded = is_overloaded.then(|| "it is overloaded".to_owned());
    let problems = problems.chain(history.problems()).chain(overloaded);
    let replicas = shared.router.replicas();
    let actors: usize = replicas.values().map(|replica| replica.group.held().actors()).sum();
    let backups = shared.state::<Mutex<Option<BackupReport>>>().lock().clone();
    let losses = shared.state::<Losses>().0.lock().clone();
    NodeSummary {
        version: shared.config.version.clone(),
        sessions: u32::try_from(shared.sessions.count()).unwrap_or(u32::MAX),
        actors: u32::try_from(actors).unwrap_or(u32::MAX),
        backups,
        losses,
        started: shared.started,
        certificates: shared.state::<ServedCertificates>().0.lock().clone(),
        disk_free_bytes: usage.map_or(0, |usage| usage.free_bytes),
        is_overloaded,
        is_disk_full,
        is_disk_low: usage.is_some_and(Usage::is_low),
        stopped_replica,
        firmware_problem,
        history,
        problems: problems.chain(shared.clock.error_ms().map(clock_problem)).collect(),
        sync_ms: millis(shared.groups.sync_wait()),
        delay_ms: millis(shared.groups.timer_delay().get()),
        receiving: shared.peers.receiving(),
        artifacts: shared.artifacts.complete(),
        encryption: shared.storage.encryption(),
        expects_encryption: Some(shared.config.expects_encryption),
        groups: shared
            .groups
            .watch()
            .borrow()
            .iter()
            .map(|(id, group)| group_summary(shared, *id, group))
            .collect(),
    }
}

fn clock_problem(error_ms: i64) -> String {
    let direction = if error_ms > 0 { "ahead" } else { "behind" };
    format!("its clock is {} s {direction} and not used", error_ms.unsigned_abs() / 1_000)
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

fn group_summary(shared: &Shared, id: GroupId, group: &Group) -> GroupSummary {
    let (progress, learners) = (group.progress(), group.replicas().learners);
    let leadership = *group.leadership().borrow();
    let leads = leadership.serving;
    let of_shard = |shard| {
        // This stops a replica that cannot be read, and lists it among the problems.
        let stream = state::stream(&*shared.storage, shard)
            .inspect_err(|error| drop(unreadable(group, error.clone())))
            .unwrap_or_default();
        ShardSummary {
            first_offset: stream.first,
            next_offset: stream.next,
            device_count: stream.device_count,
            occupancy: shared.occupancy.lock().get(&shard).copied().filter(|_| leads),
        }
    };
    let matched: BTreeMap<_, _> = progress.matched.into_iter().collect();
    let replica = |node: NodeId| (node, matched.get(&node).copied());
    GroupSummary {
        group: id,
        leader: leadership.leader,
        leads,
        term: progress.term,
        committed_index: progress.committed_index,
        replicas: progress.voters.into_iter().map(replica).collect(),
        learners: learners.into_iter().map(|learner| replica(learner.node())).collect(),
        load: group.load(),
        shards: group.span().shards().map(of_shard).collect(),
    }
}
