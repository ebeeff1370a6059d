//! Sealing: every replica turns the old part of its stream into segments, at its own pace.
//!
//! Reading and encoding take processor time that nothing else wants. Writing does not: a thread of low priority that is
//! interrupted within a write would hold up all other writers of the store.

use std::collections::BTreeMap;
use std::sync::Arc;

use drover_core::ids::{CutCount, GroupId, Offset, ShardId};
use drover_core::level::Feature;
use tokio::time::sleep;
use tracing::{debug, warn};

use crate::error::unreadable;
use crate::metrics;
use crate::raft::group::Group;
use crate::shard::shared::Shared;
use crate::storage::segments::rewrite;
use crate::storage::segments::seal::{self, Encoded, Seal};
use crate::storage::{Error, Storage, at_length, state};

/// Runs until it is dropped.
pub(crate) async fn run(shared: Arc<Shared>) {
    let mut known = BTreeMap::new();
    let mut has_more = false;
    loop {
        if !std::mem::take(&mut has_more) {
            sleep(shared.config.limits.retention_interval).await;
        }
        let meta = shared.groups.meta().borrow().clone();
        if meta.is_none_or(|meta| meta.allows(Feature::Segments).is_err()) {
            continue;
        }
        let replicas = shared.router.replicas();
        known.retain(|shard, _| replicas.contains_key(shard));
        for (shard, replica) in &*replicas {
            let cuts = known.entry(*shard).or_default();
            match look(&shared, *shard, &replica.group, cuts).await {
                Ok(has_sealed) => has_more |= has_sealed,
                Err(error) => {
                    warn!(%shard, %error, "the stream cannot be sealed");
                    unreadable(&replica.group, error);
                }
            }
        }
    }
}

/// Seals one segment, so that shards take turns, and answers whether it has. If there is none, it frees the disk that removed messages
/// take.
async fn look(
    shared: &Shared,
    shard: ShardId,
    group: &Group,
    known: &mut CutCount,
) -> Result<bool, Error> {
    let storage = &*shared.storage;
    at_length(|| seal::clean(storage, shard))?;
    if let Some(segment) = next(shared, shard).await? {
        let is_put = put(group, shard, segment).await;
        // At once, because retention may remove the list of the segment's devices.
        at_length(|| seal::clean(storage, shard))?;
        return Ok(is_put);
    }
    let cuts = state::stream(storage, GroupId::Shard(shard))?.cuts;
    let mut from = (cuts != *known).then_some(Offset::default());
    while let Some(offset) = from {
        let (segment, next) =
            in_background(shared, move |storage| rewritten(storage, shard, offset)).await?;
        if let Some(segment) = segment
            && !put(group, shard, segment).await
        {
            return Ok(false);
        }
        from = next;
    }
    *known = cuts;
    Ok(false)
}

async fn next(shared: &Shared, shard: ShardId) -> Result<Option<Encoded>, Error> {
    let sealing = shared.config.sealing;
    let now = shared.clock.aged(sealing.after_ms);
    let encode = move |storage: &dyn Storage| {
        seal::next(storage, shard, &sealing, now)?.map(Seal::encode).transpose()
    };
    in_background(shared, encode).await
}

fn rewritten(
    storage: &dyn Storage,
    shard: ShardId,
    from: Offset,
) -> Result<(Option<Encoded>, Option<Offset>), Error> {
    let (seal, next) = rewrite::next(storage, shard, from)?;
    Ok((seal.map(Seal::encode).transpose()?, next))
}

async fn in_background<T: Send + 'static>(
    shared: &Shared,
    work: impl FnOnce(&dyn Storage) -> T + Send + 'static,
) -> T {
    let storage = Arc::clone(&shared.storage);
    let Some(threads) = &shared.config.background else { return at_length(|| work(&*storage)) };
    match threads.spawn(async move { work(&*storage) }).await {
        Ok(result) => result,
        Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
        // The node stops.
        Err(_) => std::future::pending().await,
    }
}

/// Whether the segment is in its place. If not, the next round sees what is left.
async fn put(group: &Group, shard: ShardId, segment: Encoded) -> bool {
    for step in segment.steps {
        // Retention or a snapshot was faster, or the replica has stopped.
        if !matches!(group.seal(step).await, Ok(true)) {
            debug!(%shard, "a segment has come too late");
            return false;
        }
    }
    metrics::sealed(segment.messages, segment.bytes);
    true
}
