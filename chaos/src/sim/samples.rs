//! Checks that every replica counts each late sample once.
//!
//! A crash within a sealing, a snapshot, a merge or the erasure of another device must not change the rollups.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use drover_cluster::storage::series::buckets::Chart;
use drover_cluster::storage::series::readings::Subject;
use drover_cluster::storage::series::rollups;
use drover_cluster::storage::{self, Order, Storage};
use drover_cluster::wire::message;
use drover_core::document::Value;
use drover_core::ids::{DeviceId, GroupId, LogTime, ShardId};
use drover_core::message::StoredMessage;
use drover_core::query::Segment;
use drover_core::readings::rollup::{DAY_MS, HOUR_MS};
use drover_core::readings::{Bucket, Buckets, Grid};
use metrics::{Counter, Gauge, Histogram, Key, KeyName, Metadata, Recorder, SharedString, Unit};

use super::batches::{NAME, samples};
use super::clock::EPOCH_MS;
use super::sockets::speaks_mqtt;
use super::verdict::{Evidence, copy_of};
use crate::promises::Violation;

/// Counts the searches for duplicates that have given up at any node, for example because a file was damaged.
#[derive(Debug, Clone, Default)]
pub(super) struct GivenUp(Arc<AtomicU64>);

impl Recorder for GivenUp {
    fn describe_counter(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}
    fn describe_gauge(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}
    fn describe_histogram(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}

    fn register_counter(&self, key: &Key, _: &Metadata<'_>) -> Counter {
        if key.name() == "drover_actors_duplicate_searches_given_up_total" {
            Counter::from_arc(Arc::clone(&self.0))
        } else {
            Counter::noop()
        }
    }

    fn register_gauge(&self, _: &Key, _: &Metadata<'_>) -> Gauge {
        Gauge::noop()
    }

    fn register_histogram(&self, _: &Key, _: &Metadata<'_>) -> Histogram {
        Histogram::noop()
    }
}

/// Compares the charts of every replica with the stored messages, which P1 compares with the acknowledged ones.
pub(super) fn check(
    evidence: &mut Evidence<'_>,
    streams: &BTreeMap<u32, Vec<StoredMessage>>,
) -> Vec<Violation> {
    let shards = evidence.plan.shard_count();
    let mut violations = Vec::new();
    let has_given_up = evidence.given_up.0.load(Ordering::Relaxed) > 0;
    for device in evidence.devices.iter().filter(|device| speaks_mqtt(device.as_str())) {
        let shard = ShardId::of(device, shards);
        let stream = streams.get(&shard.number()).into_iter().flatten();
        let (mut sent, mut last, mut sequences) = (Vec::new(), BTreeMap::new(), BTreeSet::new());
        for stored in stream.filter(|stored| stored.device == *device) {
            let Some(copy) = copy_of(stored) else { continue };
            let (is_first, counted) = (sequences.insert(copy.sequence), message::samples(stored));
            for (time, value) in samples(copy.sequence) {
                // A further copy must not count, unless it follows another value of its time. Then it may be a value that has returned.
                // It may also count in a run in which the hub has reported that a search gave up.
                let may_count = has_given_up || last.get(&time) != Some(&value);
                if is_first || may_count && counted.iter().any(|it| it.time == time) {
                    last.insert(time, value);
                    sent.push((time, value));
                }
            }
        }
        let hosts = evidence.observer.hosts(GroupId::Shard(shard));
        for machine in evidence.machines.iter().filter(|machine| hosts.contains(&machine.number)) {
            let subject = format!("{device} at node {}", machine.number);
            match compare(&evidence.observer.inspect(machine), shard, device, &sent) {
                Ok(days) => evidence.history.counts.checks.rollups += days as u64,
                Err(error) => {
                    violations.push(Violation::new("rollups", subject, error.to_string()));
                }
            }
        }
    }
    violations
}

/// Returns the number of days that the replica has rollups of.
fn compare(
    storage: &dyn Storage,
    shard: ShardId,
    device: &DeviceId,
    sent: &[(LogTime, i64)],
) -> anyhow::Result<usize> {
    let times = LogTime::new(EPOCH_MS - 3 * DAY_MS)..LogTime::new(EPOCH_MS + DAY_MS);
    let (subject, path) = (Subject::new(storage, shard, device)?, [Segment::Member(NAME.into())]);
    // Whole hours come from rollups, and shorter buckets from the columns of segments.
    for grid in [HOUR_MS, HOUR_MS / 2].into_iter().filter_map(Grid::new) {
        let mut expected = Buckets::default();
        for (time, value) in sent {
            expected.add(grid, *time, &Value::Integer(*value));
        }
        let expected = expected.into_vec();
        let rolled_from = LogTime::default();
        let found =
            buckets(&subject, &Chart { path: &path, times: times.clone(), grid, rolled_from })?;
        let place = found.iter().zip(&expected).take_while(|(one, other)| one == other).count();
        let (found, expected) = (found.get(place), expected.get(place));
        anyhow::ensure!(found == expected, "{grid:?} has {found:?} instead of {expected:?}");
    }
    Ok(rollups::some(storage, shard, device, &times, Order::Ascending, usize::MAX)?.len())
}

fn buckets(subject: &Subject<'_>, chart: &Chart<'_>) -> Result<Vec<Bucket>, storage::Error> {
    let (mut all, mut after, mut progress) = (Buckets::default(), None, None);
    loop {
        let page = subject.buckets(chart, after, progress)?;
        page.buckets.into_iter().for_each(|bucket| all.merge(bucket));
        if page.next.is_none() {
            return Ok(all.into_vec());
        }
        (after, progress) = (page.next, page.progress);
    }
}
