//! Kills nodes one at a time and starts them again.

use std::time::Duration;

use anyhow::Context as _;
use drover_proto::admin::ClusterStatus;
use serde::Serialize;
use tokio::time::{Instant, sleep};

use super::plan::{Plan, Target};
use crate::nodes::Nodes;
use crate::peers::until_ok;

/// A restarted node must serve within this time.
const RETURN_TIMEOUT: Duration = Duration::from_mins(1);

/// One kill and what it hit.
#[derive(Debug, Clone, Serialize)]
pub struct Kill {
    pub at_ms: u64,
    /// Counted from 1.
    pub node: u32,
    /// The shards that the node led.
    pub shards: Vec<u32>,
    pub down_ms: u64,
    /// From its restart until it answers.
    pub return_ms: u64,
}

pub(super) async fn run(
    plan: &Plan,
    nodes: &mut Nodes,
    begin: Instant,
) -> anyhow::Result<Vec<Kill>> {
    let mut kills = Vec::new();
    for fault in plan.faults() {
        sleep(fault.calm).await;
        if begin.elapsed() + fault.down >= plan.duration {
            break;
        }
        // A shard has no leader during a hand-over, and each restart causes some.
        let look = async || aim(nodes, fault.target).await;
        let (node, status) = until_ok("a kill has its target", RETURN_TIMEOUT, look).await?;
        let number = node as u32 + 1;
        nodes.check_alive()?;
        let at_ms = begin.elapsed().as_millis() as u64;
        nodes.kill(node).await?;
        tracing::info!(node = number, at_ms, "killed");
        sleep(fault.down).await;
        nodes.restart(node)?;
        let returned = nodes.until_answers(node, RETURN_TIMEOUT).await?;
        nodes.until_led(RETURN_TIMEOUT).await?;
        kills.push(Kill {
            at_ms,
            node: number,
            shards: led_by(&status, number),
            down_ms: fault.down.as_millis() as u64,
            return_ms: returned.as_millis() as u64,
        });
    }
    sleep(plan.duration.saturating_sub(begin.elapsed())).await;
    Ok(kills)
}

/// The node to kill, counted from 0, and the status that it was chosen by.
async fn aim(nodes: &Nodes, target: Target) -> anyhow::Result<(usize, ClusterStatus)> {
    let status = nodes.admin().status().await?;
    let node = match target {
        Target::Node(node) => node,
        Target::LeaderOf(shard) => {
            let leader = leader_of(&status, shard).with_context(|| format!("shard {shard}"))?;
            usize::try_from(leader)? - 1
        }
    };
    Ok((node, status))
}

fn leader_of(status: &ClusterStatus, shard: u32) -> Option<u32> {
    status.shards.iter().find(|group| group.shard == Some(shard))?.leader
}

fn led_by(status: &ClusterStatus, node: u32) -> Vec<u32> {
    let led = status.shards.iter().filter(|group| group.leader == Some(node));
    led.filter_map(|group| group.shard).collect()
}
