//! Expires the tags of a deleted device once it has no messages and no rollups left.

use std::time::Duration;

use drover_core::change::Change;
use drover_core::ids::ShardId;
use drover_core::message::Sources;
use drover_core::operations::ForgetTags;
use drover_core::tag_history::TagHistory;
use futures::future::{BoxFuture, try_join_all};
use tokio::time::sleep;
use tracing::debug;

use crate::error::Error;
use crate::hub::cluster::Cluster;
use crate::leader_tasks::supervisor::{LeaderTask, Plan};
use crate::shard::leader::ShardLeader;
use crate::storage::records::{deletions, state, tag_history};
use crate::storage::series::extents;
use crate::storage::{self, Storage, at_length, keys};

/// A round reads all former tags of its shard.
const PAUSE: Duration = Duration::from_hours(1);
const DEVICES_AT_ONCE: usize = 64;

#[derive(Debug)]
pub(super) struct ExpireTags;

impl LeaderTask for ExpireTags {
    type Leader = ShardLeader;
    type Key = ();
    const USES_DEFINITIONS: bool = false;

    fn plan(&mut self, _: &Cluster) -> Plan<()> {
        Plan::new([()], false)
    }

    fn run(&self, _: Cluster, leader: ShardLeader, (): ()) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            loop {
                sleep(PAUSE).await;
                if let Err(error) = expire(&leader).await {
                    debug!(shard = %leader.shard, %error, "the tags of deleted devices will expire later");
                }
            }
        })
    }
}

async fn expire(leader: &ShardLeader) -> Result<(), Error> {
    let mut after: Option<TagHistory> = None;
    loop {
        let (store, shard) = (leader.storage(), leader.shard);
        let from = after.as_ref().map(|it| (&it.device, it.generation));
        let mut page = leader.read(|store, shard| tag_history::page(store, shard, from))?;
        after = page.last().cloned();
        if after.is_none() {
            return Ok(());
        }
        at_length(|| page.retain(|it| is_expired(store, shard, it).unwrap_or(false)));
        for some in page.chunks(DEVICES_AT_ONCE) {
            let mut requests = Vec::new();
            for it in some {
                let change = Change::Device(it.device.clone(), ForgetTags(it.generation).into());
                requests.push(async move { leader.propose(&change).await });
            }
            try_join_all(requests).await?;
        }
    }
}

/// An undelete needs the tags too, and so do the children that a gateway has left.
pub(crate) fn is_expired(
    store: &dyn Storage,
    shard: ShardId,
    history: &TagHistory,
) -> Result<bool, storage::Error> {
    let (id, Some(last)) = (&history.device, &history.deleted) else { return Ok(false) };
    if state::stream(store, shard)?.first < last.at.offset {
        return Ok(false);
    }
    let samples = extents::hull(store, shard, [id], Sources::SAMPLES)?;
    let mut kept = deletions::of(store, shard, id)?.into_iter().flatten();
    Ok((samples.is_empty() || samples.start >= last.at.offset)
        && !kept.any(|it| it.device.generation == history.generation)
        && state::identities(store, keys::children_after(shard, id, None), 1)?.is_empty())
}
