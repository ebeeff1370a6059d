//! Retention: the leader of a shard plans what to delete by its own configuration and commits the plan, so that every replica
//! drops the same messages (I-8).

use std::sync::Arc;

use drover_core::feedback::StoredFeedback;
use drover_core::ids::{LogTime, ShardId};
use drover_core::readings::rollup::DAY_MS;
use drover_core::shard::retention::{Retention, Truncation};
use drover_core::shard_operations::RetainFeedback;
use drover_core::stream::Stream;
use futures::future::BoxFuture;
use tokio::sync::Mutex;
use tokio::time::sleep;
use tracing::debug;

use super::roll_up::RollUp;
use super::unsent;
use crate::clock::Clock as _;
use crate::config::CommandSettings;
use crate::features::members::status;
use crate::features::retention::device_shares::DeviceShares;
use crate::features::retention::growth_cap::{self, GrowthCap};
use crate::features::retention::source_limits;
use crate::hub::cluster::Cluster;
use crate::leader_tasks::supervisor::{LeaderTask, Plan};
use crate::shard::leader::ShardLeader;
use crate::shard::shared::Shared;
use crate::storage;
use crate::storage::at_length;
use crate::storage::records::{mailbox, state};
use crate::storage::series::occupancy::{Measured, Meter};
use crate::storage::series::shares;
use crate::wire::request::Occupancy;

/// Limit of steps in one round for one shard: a step drops up to about a megabyte, and other shards wait for their turn.
const STEPS_MAX: usize = 1024;

/// How many chunks the first step of a round reads. Usually all of them stay.
const CHUNKS_AT_FIRST: usize = 16;
const CHUNKS_AT_ONCE: usize = 1024;

/// How many feedback records one round reads.
const FEEDBACK_TOGETHER: usize = 4096;

#[derive(Debug, Default)]
pub(super) struct EnforceRetention {
    /// The shards of a node take turns.
    turn: Arc<Mutex<()>>,
}

impl LeaderTask for EnforceRetention {
    type Leader = ShardLeader;
    type Key = ();
    const USES_DEFINITIONS: bool = false;

    fn plan(&mut self, cluster: &Cluster) -> Plan<()> {
        Plan { keys: [()].into(), interval: cluster.shared.config.limits.retention_interval }
    }

    fn run(&self, _: Cluster, leader: ShardLeader, (): ()) -> BoxFuture<'static, ()> {
        let turn = Arc::clone(&self.turn);
        Box::pin(async move {
            let (mut meter, mut device_shares, mut source_shares) = Default::default();
            let (mut cap, mut roll_up) = (GrowthCap::default(), RollUp::default());
            loop {
                let turn = turn.lock().await;
                let results = [
                    retain_feedback(&leader).await,
                    retain(&leader, &mut meter, &mut cap, &mut roll_up, &mut device_shares).await,
                    source_limits::retain(&leader, &mut meter, &mut source_shares).await,
                ];
                drop(turn);
                for error in results.into_iter().filter_map(Result::err) {
                    leader.report_unreadable("retention", &error);
                }
                sleep(leader.shared.config.limits.retention_interval).await;
            }
        })
    }
}

/// One round for a shard. The shares of its devices are kept for the next round.
async fn retain(
    leader: &ShardLeader,
    meter: &mut Meter,
    cap: &mut GrowthCap,
    roll_up: &mut RollUp,
    device_shares: &mut Option<DeviceShares>,
) -> Result<(), storage::Error> {
    let ShardLeader { shared, shard, .. } = leader;
    let stored = shared.occupancy.lock().get(shard).map(|it| it.stored_bytes);
    let pooled =
        pooled(shared, *shard, shared.retention().bytes_max, stored, |it| it.stored_bytes).await;
    let mut chunks = CHUNKS_AT_FIRST;
    for _ in 0..STEPS_MAX {
        let planned = plan(shared, *shard, pooled, meter, cap, device_shares, chunks);
        let Some(cut) = planned.await? else { break };
        if !roll_up.before(leader, &cut.change).await? {
            break;
        }
        if let Err(error) = leader.commit(cut.change.clone()).await {
            debug!(%shard, %error, "old messages cannot be deleted yet");
            break;
        }
        if let Some(device_shares) = device_shares {
            device_shares.account_for(&cut);
        }
        chunks = CHUNKS_AT_ONCE;
    }
    Ok(())
}

/// Drops feedback beyond the limits of age and number. One step per round is enough for what several rounds add.
async fn retain_feedback(leader: &ShardLeader) -> Result<(), storage::Error> {
    let (shared, shard) = (&leader.shared, leader.shard);
    let CommandSettings { feedback_ms_max, feedback_records_max, .. } = shared.config.commands;
    let stream = state::stream(&*shared.storage, shard)?;
    let (log, jumps) = (stream.feedback, stream.restored.map(|it| it.feedback).unwrap_or_default());
    if jumps.count(log.first..log.next) == 0 {
        return Ok(());
    }
    let oldest = mailbox::feedback(&*shared.storage, shard, log.first, FEEDBACK_TOGETHER)?;
    let now = shared.clock.retention_time(feedback_ms_max);
    let is_old = |stored: &&StoredFeedback| stored.feedback.at.plus_ms(feedback_ms_max) < now;
    // Records before an old one are old, too, even if they have a wrong time in the future.
    let old = oldest.records.iter().rfind(is_old).map(|last| last.offset.next());
    let excess = jumps.back(log.next, feedback_records_max);
    let before = old.unwrap_or(log.first).max(excess);
    if before > log.first
        && let Err(error) = leader.commit(RetainFeedback { before }).await
    {
        debug!(%shard, %error, "old feedback cannot be deleted yet");
    }
    Ok(())
}

/// Plans the next step. While there are heavy devices, no other device loses messages because of the shard's size.
async fn plan(
    shared: &Shared,
    shard: ShardId,
    pooled_bytes_max: Option<u64>,
    meter: &mut Meter,
    cap: &mut GrowthCap,
    device_shares: &mut Option<DeviceShares>,
    chunks: usize,
) -> Result<Option<Truncation>, storage::Error> {
    let storage = &*shared.storage;
    let Retention { age_ms_max, bytes_max } = shared.retention();
    let Measured { stream, stored_bytes, unsealed_bytes, bytes_per_day, rollup_bytes } =
        at_length(|| meter.measure(storage, shard, shared.clock.now()))?;
    cap.review(shared, shard, stored_bytes);
    let limits = pooled_bytes_max.or(bytes_max).into_iter().chain(cap.enforced_bytes());
    let mut policy = Retention { age_ms_max, bytes_max: limits.min() };
    let expected = cap.bytes().or_else(|| growth_cap::expected(shared, shard, stored_bytes));
    let item_bytes = stream.bytes;
    let occupancy = Occupancy {
        stored_bytes,
        bytes_per_day,
        bytes_max: bytes_max.map(|max| max.min(expected.unwrap_or(max))),
        age_ms_max,
        unsealed_bytes,
        item_bytes,
        pooled_bytes_max: pooled_bytes_max.map(|max| max.min(cap.bytes().unwrap_or(max))),
        is_capped: cap.bytes().is_some(),
        rollup_bytes,
        rollup_bytes_max: bytes_max.map(|max| rollup_share(shared, max)),
        // A time from a wrong clock does not count for longer.
        has_lost_rollups: stream
            .trimmed_at
            .is_some_and(|at| shared.clock.now().get().abs_diff(at.get()) < DAY_MS),
    };
    shared.occupancy.lock().insert(shard, occupancy);
    let now = shared.clock.retention_time(age_ms_max.unwrap_or(0));
    if shared.config.age_waits_for_routes
        && let Some(at) = at_length(|| unsent::in_stream(shared, shard, &stream))?
    {
        policy.age_ms_max = age_ms_max.map(|ms| ms.max(now.since_ms(at)));
    }
    let step = Step { storage, shard, stream, stored_bytes, chunks, now };
    if policy.is_reached_by(stored_bytes) {
        let known = device_shares.take();
        let known = known.filter(|it| it.skipped.iter().all(|file| shared.history.lacks(file)));
        let counted = DeviceShares::up_to_date(known, storage, shard, &step.stream).await?;
        if !counted.skipped.is_empty() {
            policy = with_more_room(policy);
        }
        match step.by_shares(policy, device_shares.insert(counted)) {
            // A counted file has gone. The next step counts again.
            Err(storage::Error::Missing(_)) => policy = with_more_room(policy),
            planned => return planned,
        }
    }
    *device_shares = None;
    let cut = |count: usize| -> Result<Option<Truncation>, storage::Error> {
        let oldest = shares::totals(storage, shard, &step.stream, step.stream.first, count)?;
        Ok(policy.plan(&step.stream, stored_bytes, oldest, now))
    };
    // If the oldest chunk stays, all do.
    if cut(1)?.is_some() { cut(chunks) } else { Ok(None) }
}

/// The shares in a missing file are unknown. A tenth more room gives it time to arrive.
fn with_more_room(policy: Retention) -> Retention {
    Retention { bytes_max: policy.bytes_max.map(|max| max.saturating_add(max / 10)), ..policy }
}

/// What one step is planned from.
struct Step<'a> {
    storage: &'a dyn storage::Storage,
    shard: ShardId,
    stream: Stream,
    stored_bytes: u64,
    /// How many of the oldest chunks it reads.
    chunks: usize,
    now: LogTime,
}

impl Step<'_> {
    /// Plans for a shard that has reached its size.
    fn by_shares(
        &self,
        policy: Retention,
        device_shares: &mut DeviceShares,
    ) -> Result<Option<Truncation>, storage::Error> {
        let Self { storage, shard, ref stream, stored_bytes, chunks, now } = *self;
        let heavy = device_shares.heavy(shard);
        let oldest = match shares::chunks(storage, shard, stream, stream.first, chunks) {
            Err(storage::Error::Missing(file)) if device_shares.skipped.contains(&file.name) => {
                shares::totals(storage, shard, stream, stream.first, 1)?
            }
            oldest => oldest?,
        };
        if heavy.is_empty() {
            return Ok(policy.plan(stream, stored_bytes, oldest, now));
        }
        let by_age = Retention { bytes_max: None, ..policy };
        if let Some(cut) = by_age.plan(stream, stored_bytes, oldest, now) {
            return Ok(Some(cut));
        }
        let Some(from) = device_shares.oldest_chunk(storage, shard, &heavy)? else {
            return Ok(None);
        };
        let theirs = shares::chunks(storage, shard, stream, from, CHUNKS_AT_ONCE)?;
        Ok(policy.plan_thinning(stream, stored_bytes, heavy, &theirs))
    }
}

fn rollup_share(shared: &Shared, message_bytes_max: u64) -> u64 {
    (message_bytes_max / 100).saturating_mul(shared.config.sealing.rollups_percent)
}

/// The limit of a shard's rollups, which take `bytes` now. `None`: they are within their own share, or the limit is unknown.
pub(crate) async fn rollup_bytes_max(shared: &Shared, shard: ShardId, bytes: u64) -> Option<u64> {
    let share = shared.retention().bytes_max.map(|max| rollup_share(shared, max));
    let share = share.filter(|share| bytes > *share);
    if shared.config.retention.bytes_max.is_some() {
        return share;
    }
    pooled(shared, shard, share, Some(bytes), |it| it.rollup_bytes).await
}

/// The limit of a shard that may use the room which others leave free. `None`: its size is fixed.
///
/// The shards of a group always have the same disks, so they pool their shares. A split makes that pool smaller, and must not delete
/// messages. So a shard may also keep what it could if all shards were on this disk.
async fn pooled(
    shared: &Shared,
    shard: ShardId,
    share: Option<u64>,
    own_bytes: Option<u64>,
    size: fn(Occupancy) -> u64,
) -> Option<u64> {
    let share = share.filter(|_| shared.config.retention.bytes_max.is_none())?;
    let (meta, span) = (shared.meta()?, shared.groups.shard(shard)?.span());
    let measured = |shard| shared.occupancy.lock().get(&shard).copied().map(size);
    // A shard that is not measured yet counts as empty, so that a new leader deletes nothing by mistake.
    let others = span.shards().filter(|other| *other != shard);
    let in_group = fair_limit(share, others.map(|other| measured(other).unwrap_or(0)).collect());
    let is_far_below = own_bytes.is_some_and(|stored| stored < in_group / 2);
    if is_far_below || span.width() == meta.shard_count.get() {
        return Some(in_group);
    }
    let rows = status::cluster(shared).await.ok()?.shards.into_iter();
    let others = rows.filter(|row| row.shard.is_some_and(|other| other != shard));
    let sizes = others.map(|row| row.occupancy.map_or(0, size)).collect();
    let room = share.saturating_mul(meta.shards_at(shared.config.node) as u64);
    Some(in_group.max(fair_limit(room / u64::from(meta.shard_count.get()), sizes)))
}

/// Shards that are smaller than the limit keep all they have. The rest of the room goes to the others, in equal parts.
fn fair_limit(share: u64, mut others: Vec<u64>) -> u64 {
    others.sort_unstable();
    let mut large = others.len() as u64 + 1;
    let mut room = share.saturating_mul(large);
    for size in others {
        if size >= room / large {
            break;
        }
        (room, large) = (room - size, large - 1);
    }
    room / large
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shard_may_use_what_others_leave_free_and_never_loses_its_own_share() {
        assert_eq!(fair_limit(100, vec![]), 100);
        assert_eq!(fair_limit(100, vec![0, 10, 20]), 370);
        assert_eq!(fair_limit(100, vec![370, 10, 20]), 185, "two are large");
        assert_eq!(fair_limit(100, vec![150, 10, 20]), 220, "the second stays below the limit");
        assert_eq!(fair_limit(100, vec![400, 100, 100]), 100);
    }
}
