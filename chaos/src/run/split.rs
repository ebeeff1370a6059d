//! Splits a Raft group during other faults, through the API, as an operator would.
//!
//! The request is repeated until the status shows the new group. It is refused while the group moves, and its answer may be lost.

use std::time::Duration;

use anyhow::ensure;
use drover_proto::admin::ClusterStatus;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use tokio::time::Instant;

use super::seen::Seen;
use crate::nodes::admin::Admin;
use crate::peers::until_ok;

/// Splits at a random shard. It has no effect once each shard is a group.
pub(super) async fn run(
    admin: Admin,
    mut random: StdRng,
    patience: Duration,
) -> anyhow::Result<Seen> {
    let begin = Instant::now();
    let status = until_ok("a node has the status", patience, async || admin.status().await).await?;
    let Some(shard) = inner_shards(&status).choose(&mut random).copied() else {
        return Ok(Seen::of(0, "each shard is a group"));
    };
    until_ok("a split ends", patience, async || {
        let answer = admin.split(shard).await;
        let is_inner = inner_shards(&admin.status().await?).contains(&shard);
        ensure!(!is_inner, "no group begins at shard {shard}, and the request gave {answer:?}");
        Ok(())
    })
    .await?;
    let seconds = begin.elapsed().as_secs_f64();
    Ok(Seen::of(1, format!("a group began at shard {shard} after {seconds:.1} s")))
}

/// The shards at which no group begins.
fn inner_shards(status: &ClusterStatus) -> Vec<u32> {
    status.shards.iter().filter(|row| row.group != row.shard).filter_map(|row| row.shard).collect()
}
