//! Sealing: the leader of a shard plans its files, a follower writes them, and the leader commits them when a majority has them.
//!
//! The shards that a node leads take turns. On a busy node sealing pauses between segments (`docs/decisions/0031`).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use drover_core::ids::LogTime;
use drover_core::readings::rollup::{DAY_MS, HOUR_MS};
use tokio::time::{Instant, sleep, timeout};
use tracing::{debug, info, warn};

use crate::clock::Clock as _;
use crate::features::retention::growth_cap::RollupCap;
use crate::features::retention::history_job::carry_out;
use crate::features::retention::tasks;
use crate::shard::leader::ShardLeader;
use crate::shard::shared::Shared;
use crate::storage::records::state;
use crate::storage::series::manifest;
use crate::storage::series::occupancy::Meter;
use crate::storage::series::segments::plan::{self, Job, JobKind};
use crate::storage::{Error, at_length};
use crate::wire::history::FileName;

/// A node is busy if it stores more items a second than this, or keeps devices waiting.
const BUSY_RATE: u32 = 2_000;
/// On a busy node without a backlog, the pause after a segment is so many times as long as its sealing.
const PAUSE_FACTOR: u32 = 30;
/// How soon a pause ends after the load.
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// The files of rollups that are trimmed before the next plan. Sealing continues meanwhile.
const TRIMMED_MAX: usize = 16;

/// Runs until it is dropped.
pub(crate) async fn run(shared: Arc<Shared>) {
    let mut known = BTreeMap::new();
    let mut has_more = false;
    loop {
        if !std::mem::take(&mut has_more) {
            let corrected = shared.history.corrected.notified();
            drop(timeout(shared.config.limits.retention_interval, corrected).await);
        }
        if shared.meta().is_none_or(|meta| meta.restoring.is_some()) {
            continue;
        }
        let leaders = ShardLeader::all(&shared);
        known.retain(|shard, _| leaders.iter().any(|leader| leader.shard == *shard));
        for leader in leaders {
            match look(&leader, known.entry(leader.shard).or_default()).await {
                Ok(has_replaced) => has_more |= has_replaced,
                Err(error) => leader.report_unreadable("sealing", &error),
            }
        }
    }
}

/// What a leader remembers of a shard, so that it reads the manifest only after a change.
#[derive(Debug, Default)]
struct ShardMemo {
    meter: Meter,
    /// The version of the history, the round of merging and the first day of rollups at which no rewrite was due.
    settled: Option<(u64, u64, u64)>,
    /// The day of the last expiry, and the first day of rollups that it kept.
    expired: Option<[u64; 2]>,
    /// The jobs that have failed in a row.
    failures: usize,
    /// Files of rollups with days before the retention boundaries. The last one is next.
    untrimmed: Vec<FileName>,
    /// The version of the history and the hour at which a plan found nothing to trim.
    trimmed: Option<(u64, u64)>,
    /// The limit of rollups while the disks are short of space.
    cap: Option<RollupCap>,
}

/// Seals one segment and rewrites one file, so that shards take turns. Returns whether it has done either.
///
/// A rewrite frees the disk that removed messages take. That cannot wait for the end of the backlog, which a busy node never reaches.
async fn look(leader: &ShardLeader, known: &mut ShardMemo) -> Result<bool, Error> {
    let (shared, shard, storage) = (&*leader.shared, leader.shard, leader.storage());
    let (sealing, load) = (shared.config.sealing, Load::from_now(shared));
    if at_length(|| plan::has_unrolled_correction(storage, shard))?
        && let Some(job) =
            shared.history.in_background(move |it| plan::roll_up(it, shard, &sealing)).await?
        && attempt(leader, &job, known).await.is_some()
    {
        return Ok(true);
    }
    let now = shared.clock.aged(sealing.after_ms);
    let bytes =
        at_length(|| known.meter.measure(storage, shard, shared.clock.now()))?.unsealed_bytes;
    let planned =
        shared.history.in_background(move |it| plan::sealing(it, shard, &sealing, now, bytes));
    let mut last_at = None;
    if let Some(job) = planned.await? {
        last_at = attempt(leader, &job, known).await;
    }
    if let Some(last_at) = last_at {
        give_way(&leader.shared, load, last_at).await;
    }
    let kept_from = shared.clock.retention_time(sealing.rollups_ms).minus_ms(sealing.rollups_ms);
    let days = Some([now, kept_from].map(|time| time.get() / DAY_MS));
    if known.expired != days {
        // Readers must know of an expiry before a rewrite drops its days.
        if let Some(expired) = at_length(|| manifest::expired_notes(storage, shard, kept_from))?
            && leader.commit(expired).await.is_err()
        {
            return Ok(last_at.is_some());
        }
        known.expired = days;
        for expired in at_length(|| manifest::expired_extents(storage, shard))? {
            // Tomorrow is soon enough.
            drop(leader.commit(expired).await);
        }
    }
    let version = state::stream(storage, shard)?.history_version();
    let state = Some((version, sealing.merge_round(now), kept_from.get() / DAY_MS));
    if known.settled != state {
        let mut jobs = at_length(|| plan::rewrites(storage, shard, &sealing, now, kept_from))?;
        known.settled = state.filter(|_| jobs.is_empty());
        // Merging after each segment of a backlog would write the same rows many times.
        jobs.retain(|job| {
            last_at.is_none() || job.kind != JobKind::Segments || job.inputs.len() < 2
        });
        // Neither a missing file nor a job that always fails holds up the others.
        let turn = known.failures % jobs.len().max(1);
        jobs.rotate_left(turn);
        let is_ready = |job: &&Job| job.inputs.iter().all(|file| storage.files().has(file));
        if let Some(job) = jobs.iter().find(is_ready) {
            last_at = attempt(leader, job, known).await.or(last_at);
        }
    }
    Ok(trim(leader, known).await? || last_at.is_some())
}

/// One step that brings the rollups back within their size. Returns whether the next one should follow at once.
async fn trim(leader: &ShardLeader, known: &mut ShardMemo) -> Result<bool, Error> {
    let (shared, shard, storage) = (&*leader.shared, leader.shard, leader.storage());
    if known.untrimmed.is_empty() {
        let now = shared.clock.now();
        let measured = at_length(|| known.meter.measure(storage, shard, now))?;
        let state = Some((measured.stream.history_version(), now.get() / HOUR_MS));
        let target = target_bytes(leader, known, measured.rollup_bytes).await;
        let Some(bytes_max) = target.filter(|_| known.trimmed != state) else { return Ok(false) };
        let planned =
            shared.history.in_background(move |it| plan::trimming(it, shard, bytes_max, now));
        let plan::Trimming { replace, mut files } = planned.await?;
        if let Some(replace) = replace {
            if leader.commit(replace).await.is_err() {
                return Ok(false);
            }
            info!(%shard, bytes_max, "rollups exceed their size: the largest senders lose their oldest days");
        }
        known.trimmed = state.filter(|_| files.is_empty());
        known.untrimmed = files.split_off(files.len().saturating_sub(TRIMMED_MAX));
    }
    let Some(file) = known.untrimmed.pop() else { return Ok(false) };
    let Some(job) = at_length(|| plan::rewrite_of(storage, file))? else { return Ok(true) };
    Ok(attempt(leader, &job, known).await.is_some())
}

/// The size to which the rollups must return, if their `bytes` exceed a limit.
async fn target_bytes(leader: &ShardLeader, known: &mut ShardMemo, bytes: u64) -> Option<u64> {
    let (shared, shard) = (&*leader.shared, leader.shard);
    let is_capped = shared.occupancy.lock().get(&shard).is_some_and(|it| it.is_capped);
    if !is_capped {
        known.cap = None;
    } else if known.cap.is_none() {
        let shards = u64::from(shared.meta()?.shard_count.get());
        known.cap = Some(RollupCap::new(bytes, shared.disk_space()?.reserve_bytes, shards));
    }
    let limit = tasks::rollup_bytes_max(shared, shard, bytes).await;
    // A tenth becomes free, because each plan reads every file.
    let target = limit.filter(|limit| bytes > *limit).map(|limit| limit / 10 * 9);
    target.into_iter().chain(known.cap.and_then(|cap| cap.target(bytes))).min()
}

/// `None`: the job has failed, and the next round plans again. Otherwise the time of its newest item.
async fn attempt(leader: &ShardLeader, job: &Job, known: &mut ShardMemo) -> Option<LogTime> {
    let group =
        leader.shared.groups.shard(leader.shard).filter(|it| it.leadership().borrow().serving)?;
    let done = carry_out(leader, &group, job).await;
    known.failures = if done.is_ok() { 0 } else { known.failures + 1 };
    match &done {
        Err(problem) if known.failures > 2 && known.failures.is_power_of_two() => {
            warn!(shard = %job.shard, problem, attempts = known.failures, "a file of history cannot be written");
        }
        Err(problem) => debug!(shard = %job.shard, problem, "a file of history was not committed"),
        Ok(_) => {}
    }
    done.ok()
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
        let items = shared.appended().saturating_sub(self.appended);
        items > (self.since.elapsed() * BUSY_RATE).as_secs() || shared.flow_control.is_overloaded()
    }
}

/// Pauses after a segment, while the node is busy and no correction waits for its rollups.
///
/// `load` began with the sealing. `last_at`: the time of the newest sealed message.
async fn give_way(shared: &Arc<Shared>, mut load: Load, last_at: LogTime) {
    let sealing = shared.config.sealing;
    let overdue_ms =
        shared.clock.aged(sealing.after_ms).since_ms(last_at.plus_ms(sealing.after_ms));
    let [backlog, span] = [overdue_ms, sealing.span_ms].map(Duration::from_millis);
    let mut left = pause(load.since.elapsed(), backlog, span);
    let waits =
        |leader: &ShardLeader| matches!(leader.read(plan::has_unrolled_correction), Ok(true));
    while !left.is_zero() && load.is_high(shared) && !ShardLeader::all(shared).iter().any(waits) {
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
