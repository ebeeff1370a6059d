//! `drover cluster drain`: starts the drain of a node and, with `--wait`, waits until it is done.

use std::cell::RefCell;
use std::time::Duration;

use clap::Args;
use drover_proto::admin::{ClusterStatus, DrainNodeRequest, MemberState, NodeStatus, ShardStatus};
use tokio::time::{sleep, timeout};

use super::client::Client;
use super::firmware::bar::size;
use super::members::said;
use super::output::{Output, counted};
use super::replicas::replica_hosts;
use super::{Failure, progress, times};

/// Pause between two status requests while waiting for a drain.
const LOOK_INTERVAL: Duration = Duration::from_secs(1);
/// An obstacle is reported only after this many looks in a row: right after the request, the moves are not planned yet.
const OBSTACLE_LOOKS: u32 = 5;
/// Status requests that may fail in a row: the node that is asked may be the one that is drained.
const FAILED_LOOKS_MAX: u32 = 30;

#[derive(Debug, Args)]
pub(super) struct Drain {
    /// Number of the node.
    number: u32,
    /// Leave the replicas on the node. Use this for a short restart.
    #[arg(long)]
    keep_replicas: bool,
    /// Wait until the node is drained. Fail with the reason if it cannot be drained.
    #[arg(long)]
    wait: bool,
    /// Wait no longer than this. The drain continues.
    #[arg(long, value_name = "DURATION", requires = "wait", value_parser = times::length)]
    wait_timeout: Option<Duration>,
}

pub(super) async fn call(
    drain: Drain,
    client: &Client,
    out: &mut Output<'_>,
) -> Result<(), Failure> {
    let Drain { number, keep_replicas, wait, wait_timeout } = drain;
    client.call(DrainNodeRequest { number, keep_replicas }).await?;
    if !wait {
        return said(
            out,
            &format!("Node {number} is being drained: drover cluster status --watch"),
        );
    }
    let seen = RefCell::new(format!("node {number} is being drained"));
    let waiting = until_drained(client, number, keep_replicas, &seen);
    let limit = wait_timeout.unwrap_or(Duration::MAX);
    let waited = progress::show(|| seen.borrow().clone(), async {
        timeout(limit, waiting).await.unwrap_or_else(|_| {
            let seen = seen.borrow();
            Err(Failure::Failed(format!("--wait-timeout is over, the drain continues: {seen}")))
        })
    });
    waited.await?;
    let next = if keep_replicas {
        format!("restart it, then drover cluster undrain {number}")
    } else {
        format!("stop it, or drover cluster remove {number}")
    };
    said(out, &format!("Node {number} is drained: {next}"))
}

async fn until_drained(
    client: &Client,
    number: u32,
    keep_replicas: bool,
    seen: &RefCell<String>,
) -> Result<(), Failure> {
    let (mut failed, mut blocked) = (0, 0);
    loop {
        match client.cluster_status().await {
            Ok(status) => {
                failed = 0;
                let left = Left::of(&status, number, keep_replicas);
                let awaited = node(&status, number).and_then(|node| node.awaited_node);
                seen.replace(match awaited {
                    _ if !left.is_nothing() => left.describe(number),
                    Some(other) => format!(
                        "node {number} is needed for a majority until node {other} has caught up"
                    ),
                    None => return Ok(()),
                });
                seen.borrow_mut().extend(fetching(&status, number));
                let obstacle = left.obstacle(&status, number);
                blocked = if obstacle.is_some() { blocked + 1 } else { 0 };
                if let Some(obstacle) = obstacle.filter(|_| blocked >= OBSTACLE_LOOKS) {
                    let left = left.describe(number);
                    return Err(Failure::Failed(format!(
                        "{left}, and cannot be drained: {obstacle}"
                    )));
                }
            }
            Err(failure) if failed >= FAILED_LOOKS_MAX => return Err(failure),
            Err(_) => failed += 1,
        }
        sleep(LOOK_INTERVAL).await;
    }
}

/// The history that the other nodes lack. Moves and the end of a drain wait for it.
fn fetching(status: &ClusterStatus, drained: u32) -> impl Iterator<Item = String> {
    status.nodes.iter().filter_map(move |node| {
        let (number, bytes) = (node.member.as_ref()?.number, node.history.as_ref()?.missing_bytes);
        (number != drained && bytes > 0)
            .then(|| format!("; node {number} has {} of history to fetch", size(bytes)))
    })
}

/// Replicas, leaders and sessions that a drained node still has.
#[derive(Debug, Default, PartialEq, Eq)]
struct Left {
    /// Replicas of shards; 0 if the node keeps its replicas. The meta group is not counted: it leaves the node by
    /// itself, once another node can take its vote.
    replicas: usize,
    leaders: usize,
    sessions: u32,
    /// Firmware that the other nodes have not copied yet.
    artifacts: u32,
}

impl Left {
    fn of(status: &ClusterStatus, number: u32, keep_replicas: bool) -> Self {
        let held =
            status.shards.iter().filter(|shard| shard.shard.is_some() && hosts(shard, number));
        Self {
            replicas: if keep_replicas { 0 } else { held.count() },
            leaders: status.shards.iter().filter(|shard| shard.leader == Some(number)).count(),
            sessions: node(status, number).map_or(0, |node| node.sessions),
            artifacts: node(status, number).map_or(0, |node| node.artifacts_left),
        }
    }

    fn is_nothing(&self) -> bool {
        *self == Self::default()
    }

    fn describe(&self, number: u32) -> String {
        if self.artifacts > 0 && self.replicas == 0 {
            let images = counted(self.artifacts.into(), "firmware image");
            return format!("node {number} has {images} that other nodes must copy");
        }
        format!(
            "node {number} has {}, {} and {} left",
            counted(self.replicas as u64, "replica"),
            counted(self.leaders as u64, "leader"),
            counted(self.sessions.into(), "session")
        )
    }

    /// Why the drain cannot finish by itself.
    fn obstacle(&self, status: &ClusterStatus, number: u32) -> Option<String> {
        if node(status, number).map(NodeStatus::state) == Some(MemberState::Active) {
            return Some("the drain was ended (drover cluster undrain)".to_owned());
        }
        let only_there = |shard: &&ShardStatus| {
            shard.shard.is_some() && shard.leader == Some(number) && shard.replicas.len() == 1
        };
        let single = status.shards.iter().filter(only_there).count();
        if self.replicas == 0 && single > 0 {
            let shards = counted(single as u64, "shard");
            return Some(format!(
                "it has the only copy of {shards}: drain it without --keep-replicas"
            ));
        }
        if self.replicas == 0 {
            return None;
        }
        if status.moves_paused {
            return Some("moves are paused: drover cluster moves resume".to_owned());
        }
        if status.moves.iter().any(|m| m.from == Some(number)) {
            return None;
        }
        let (others, wanted) = (replica_hosts(status).count(), status.replication_factor);
        (others < wanted as usize).then(|| {
            let others = counted(others as u64, "other node");
            format!(
                "{others} cannot hold {wanted} copies of each shard: join another one first (drover cluster join-token), \
                 or ask for fewer copies (drover cluster replicas)"
            )
        })
    }
}

fn node(status: &ClusterStatus, number: u32) -> Option<&NodeStatus> {
    let is_this = |node: &&NodeStatus| node.member.as_ref().is_some_and(|m| m.number == number);
    status.nodes.iter().find(is_this)
}

fn hosts(shard: &ShardStatus, number: u32) -> bool {
    shard.replicas.iter().any(|replica| replica.node == number)
}

#[cfg(test)]
mod tests {
    use drover_proto::admin::{Member, MoveStatus, ReplicaStatus};

    use super::*;

    /// A cluster whose last node is drained, with one shard. The shard has a replica on each of `hosts` and is led by
    /// the first.
    fn status(nodes: u32, hosts: &[u32]) -> ClusterStatus {
        let node = |number| {
            let state = if number == nodes { MemberState::Drained } else { MemberState::Active };
            let member = Some(Member { number, ..Member::default() });
            NodeStatus { member, state: state.into(), ..NodeStatus::default() }
        };
        let replica = |node: &u32| ReplicaStatus { node: *node, ..ReplicaStatus::default() };
        let shard = ShardStatus {
            shard: Some(0),
            leader: hosts.first().copied(),
            replicas: hosts.iter().map(replica).collect(),
            ..ShardStatus::default()
        };
        ClusterStatus {
            nodes: (1..=nodes).map(node).collect(),
            shards: vec![shard],
            replication_factor: 3,
            ..ClusterStatus::default()
        }
    }

    fn obstacle(status: &ClusterStatus, keep_replicas: bool) -> Option<String> {
        let number = status.nodes.len() as u32;
        Left::of(status, number, keep_replicas).obstacle(status, number)
    }

    #[test]
    fn a_node_is_drained_when_it_leads_holds_and_serves_nothing() {
        assert!(Left::of(&status(4, &[1, 2, 3]), 4, false).is_nothing());
        assert!(!Left::of(&status(4, &[1, 2, 4]), 4, false).is_nothing());
        assert!(Left::of(&status(4, &[1, 2, 4]), 4, true).is_nothing(), "it keeps its replica");
        assert!(!Left::of(&status(4, &[4, 2, 1]), 4, true).is_nothing(), "it still leads");
        let mut serving = status(4, &[1, 2, 3]);
        serving.nodes[3].sessions = 1;
        assert!(!Left::of(&serving, 4, false).is_nothing(), "a device is connected");
        let mut storing = status(4, &[1, 2, 3]);
        storing.nodes[3].artifacts_left = 1;
        assert!(!Left::of(&storing, 4, false).is_nothing(), "an image has too few copies");
    }

    #[test]
    fn a_drain_that_cannot_end_says_why() {
        let few = obstacle(&status(3, &[1, 2, 3]), false).expect("there is no fourth node");
        assert!(few.contains("2 other nodes cannot hold 3 copies"), "{few}");
        let paused = ClusterStatus { moves_paused: true, ..status(4, &[1, 2, 4]) };
        assert!(obstacle(&paused, false).is_some_and(|why| why.contains("moves resume")));
        let only = obstacle(&status(2, &[2]), true).expect("nobody else can lead");
        assert!(only.contains("only copy of 1 shard"), "{only}");
        let mut ended = status(3, &[1, 2, 3]);
        ended.nodes[2].state = MemberState::Active.into();
        assert!(obstacle(&ended, false).is_some_and(|why| why.contains("undrain")));
        let moves = vec![MoveStatus { from: Some(3), to: 4, ..MoveStatus::default() }];
        let moving = ClusterStatus { moves, ..status(3, &[1, 2, 3]) };
        assert_eq!(obstacle(&moving, false), None, "a replica is on its way");
        assert_eq!(obstacle(&status(4, &[1, 2, 4]), false), None, "it is planned in a moment");
    }
}
