//! Sealing: every replica turns the old part of its stream into segments, at its own pace.
//!
//! Reading and encoding have a low priority. Writing has not: a thread that is interrupted within a write would hold up all other
//! writers of the store. On a busy node sealing also pauses between segments (`docs/decisions/0031`).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use drover_core::ids::{CutCount, LogTime, Offset, ShardId};
use drover_core::readings::rollup::DAY_MS;
use tokio::time::{Instant, sleep};
use tracing::{debug, warn};

use crate::error::unreadable;
use crate::metrics;
use crate::raft::shard_group::ShardGroup;
use crate::shard::shared::Shared;
use crate::storage::segments::rewrite::{self, Next};
use crate::storage::segments::seal::{self, Encoded};
use crate::storage::{Error, Storage, at_length, rollups, state};

/// A node is busy if it stores more items a second than this.
const BUSY_RATE: u32 = 2_000;
/// On a busy node without a backlog, the pause after a segment is so many times as long as its sealing.
const PAUSE_FACTOR: u32 = 30;
/// How soon a pause ends after the load.
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// Runs until it is dropped.
pub(crate) async fn run(shared: Arc<Shared>) {
    let mut known = BTreeMap::new();
    let mut has_more = false;
    loop {
        if !std::mem::take(&mut has_more) {
            sleep(shared.config.limits.retention_interval).await;
        }
        let replicas = shared.router.replicas();
        known.retain(|shard, _| replicas.contains_key(shard));
        for (shard, replica) in &*replicas {
            match look(&shared, *shard, &replica.group, known.entry(*shard).or_default()).await {
                Ok(has_sealed) => has_more |= has_sealed,
                Err(error) => {
                    warn!(%shard, %error, "the stream cannot be sealed");
                    unreadable(&replica.group, error);
                }
            }
        }
    }
}

/// The upkeep that a shard has had since the node started.
#[derive(Debug, Default)]
struct Done {
    cuts: CutCount,
    merge_round: Option<u64>,
    rollups_day: Option<u64>,
}

/// Seals one segment, so that shards take turns, and answers whether it has. Then it frees the disk that removed messages take.
/// That cannot wait for the end of the backlog, which a busy node never reaches.
async fn look(
    shared: &Shared,
    shard: ShardId,
    group: &ShardGroup,
    done: &mut Done,
) -> Result<bool, Error> {
    let (storage, load) = (&*shared.storage, Load::from_now(shared));
    at_length(|| seal::clean(storage, shard))?;
    let mut is_put = false;
    if let Some(segment) = next(shared, shard).await? {
        let Encoded { last_at, messages, bytes, .. } = segment;
        is_put = put(group, shard, segment).await;
        if is_put {
            metrics::sealed(messages, bytes);
        }
        // At once, because retention may remove the list of the segment's devices.
        at_length(|| seal::clean(storage, shard))?;
        give_way(shared, load, last_at).await;
    }
    let cuts = state::stream(storage, shard)?.cuts;
    if cuts != done.cuts
        && rewrite_all(shared, shard, group, move |storage, from| {
            rewrite::next(storage, shard, from)
        })
        .await?
    {
        done.cuts = cuts;
    }
    let sealing = shared.config.sealing;
    let now = shared.clock.aged(sealing.after_ms);
    let round = Some(sealing.merge_round(now));
    let merge =
        move |storage: &dyn Storage, from| rewrite::merge(storage, shard, &sealing, now, from);
    if !is_put && round != done.merge_round && rewrite_all(shared, shard, group, merge).await? {
        done.merge_round = round;
    }
    let before = shared.clock.retention_time(sealing.rollups_ms).minus_ms(sealing.rollups_ms);
    if done.rollups_day.replace(before.get() / DAY_MS) != Some(before.get() / DAY_MS) {
        let mut from = at_length(|| rollups::expire(storage, shard, before, None))?;
        while from.is_some() {
            tokio::task::yield_now().await;
            from = at_length(|| rollups::expire(storage, shard, before, from))?;
        }
    }
    Ok(is_put)
}

/// Writes the segments that `find` gives. `false`: one has come too late, and the next round begins again.
async fn rewrite_all(
    shared: &Shared,
    shard: ShardId,
    group: &ShardGroup,
    find: impl Fn(&dyn Storage, Offset) -> Result<Next, Error> + Copy + Send + 'static,
) -> Result<bool, Error> {
    let mut from = Some(Offset::default());
    while let Some(offset) = from {
        let encode = move |storage: &dyn Storage| {
            let (seal, next) = find(storage, offset)?;
            Ok::<_, Error>((seal.map(|seal| seal.encode(storage)).transpose()?, next))
        };
        let (segment, next) = in_background(shared, encode).await?;
        if let Some(segment) = segment
            && !put(group, shard, segment).await
        {
            return Ok(false);
        }
        from = next;
    }
    Ok(true)
}

/// Measures how many items the node stores.
struct Load {
    since: Instant,
    appended: u64,
}

impl Load {
    fn from_now(shared: &Shared) -> Self {
        Self { since: Instant::now(), appended: shared.appended() }
    }

    fn is_high(&self, shared: &Shared) -> bool {
        shared.appended().saturating_sub(self.appended)
            > (self.since.elapsed() * BUSY_RATE).as_secs()
    }
}

/// Pauses after a segment, while the node is busy. `load` began with the sealing. `last_at`: the time of the newest sealed message.
async fn give_way(shared: &Shared, mut load: Load, last_at: LogTime) {
    let sealing = shared.config.sealing;
    let overdue_ms =
        shared.clock.aged(sealing.after_ms).since_ms(last_at.plus_ms(sealing.after_ms));
    let [backlog, span] = [overdue_ms, sealing.span_ms].map(Duration::from_millis);
    let mut left = pause(load.since.elapsed(), backlog, span);
    while !left.is_zero() && load.is_high(shared) {
        load = Load::from_now(shared);
        sleep(left.min(LOOK_EVERY)).await;
        left = left.saturating_sub(LOOK_EVERY);
    }
}

/// Pauses shrink as the backlog grows, until sealing keeps up. With a backlog of one `span` there are none.
fn pause(worked: Duration, backlog: Duration, span: Duration) -> Duration {
    let room = span.saturating_sub(backlog);
    (worked * PAUSE_FACTOR).mul_f64(room.div_duration_f64(span)).min(room)
}

async fn next(shared: &Shared, shard: ShardId) -> Result<Option<Encoded>, Error> {
    let sealing = shared.config.sealing;
    let now = shared.clock.aged(sealing.after_ms);
    let encode = move |storage: &dyn Storage| {
        seal::next(storage, shard, &sealing, now)?.map(|seal| seal.encode(storage)).transpose()
    };
    in_background(shared, encode).await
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
async fn put(group: &ShardGroup, shard: ShardId, segment: Encoded) -> bool {
    for step in segment.steps {
        // Retention or a snapshot was faster, or the replica has stopped.
        if !matches!(group.seal(step).await, Ok(true)) {
            debug!(%shard, "a segment has come too late");
            return false;
        }
    }
    true
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: Duration = Duration::from_hours(1);
    const WORK: Duration = Duration::from_secs(1);

    #[test]
    fn sealing_gives_way_to_a_burst_and_keeps_up_with_a_lasting_load() {
        assert!(pause(WORK, Duration::ZERO, HOUR) > WORK * 20);
        for filled_in in [2, 5, 20].map(Duration::from_secs) {
            let mut backlog = Duration::ZERO;
            for _ in 0..10_000 {
                backlog = (backlog + WORK + pause(WORK, backlog, HOUR)).saturating_sub(filled_in);
            }
            assert!(backlog < HOUR, "a segment every {filled_in:?}: {backlog:?} behind");
        }
    }

    #[test]
    fn a_hanging_disk_does_not_put_sealing_off_for_days() {
        assert_eq!(pause(HOUR, Duration::ZERO, HOUR), HOUR);
        assert_eq!(pause(HOUR, HOUR * 2, HOUR), Duration::ZERO);
    }
}
