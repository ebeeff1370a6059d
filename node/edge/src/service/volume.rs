//! How much the hub received over time, for charts.
//!
//! Nobody counts messages for this. A shard numbers its messages and events, so the difference of two offsets is what
//! came between their times. A bucket that is over never changes, so each node computes it once.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use drover_cluster::{Cluster, Error};
use drover_core::ids::{LogTime, Offset, ShardId};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use parking_lot::Mutex;

/// The volume is estimated from this many shards if there are more: devices are spread evenly over them.
const SHARDS_MAX: usize = 64;
/// Shards that are asked at the same time.
const CONCURRENCY: usize = 32;
/// A bucket counts as over this long after its end, so that log times of all shards have passed it.
const SETTLED_MS: u64 = 10_000;
/// Buckets that are kept: one needs about 50 bytes.
const KEPT_MAX: usize = 20_000;

/// Buckets of equal length, which begin at multiples of it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Buckets {
    pub start_ms: u64,
    pub every_ms: u64,
    pub count: usize,
}

impl Buckets {
    /// The buckets that cover this time.
    pub fn covering(times: Range<LogTime>, every_ms: u64) -> Self {
        let start_ms = times.start.get() / every_ms * every_ms;
        let length_ms = times.end.get().saturating_sub(start_ms);
        Self { start_ms, every_ms, count: length_ms.div_ceil(every_ms) as usize }
    }

    /// The beginning of a bucket. With `index` = `count` it is the end of the last one.
    fn edge(self, index: usize) -> u64 {
        self.start_ms + index as u64 * self.every_ms
    }
}

/// Counts, and remembers what cannot change. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Volume {
    cluster: Cluster,
    /// By length and beginning.
    known: Arc<Mutex<BTreeMap<(u64, u64), u64>>>,
}

impl Volume {
    pub fn new(cluster: Cluster) -> Self {
        Self { cluster, known: Arc::default() }
    }

    /// The number of messages and events in each bucket.
    pub async fn counts(&self, buckets: Buckets) -> Result<Vec<u64>, Error> {
        let mut counts: Vec<Option<u64>> = {
            let known = self.known.lock();
            let count = |index| known.get(&(buckets.every_ms, buckets.edge(index))).copied();
            (0..buckets.count).map(count).collect()
        };
        // What is missing lies together at the end, unless the range has moved far.
        let missing = |count: &Option<u64>| count.is_none();
        if let Some(first) = counts.iter().position(missing) {
            let last = counts.iter().rposition(missing).unwrap_or(first);
            let new = self.count(buckets, first..last + 1).await?;
            self.keep(buckets, first, &new);
            for (slot, count) in counts[first..].iter_mut().zip(new) {
                *slot = Some(count);
            }
        }
        Ok(counts.into_iter().map(Option::unwrap_or_default).collect())
    }

    async fn count(&self, buckets: Buckets, wanted: Range<usize>) -> Result<Vec<u64>, Error> {
        let Some(meta) = self.cluster.meta() else { return Err(Error::NotInitialized) };
        let shards: Vec<ShardId> = meta.shard_count.shards().collect();
        let step = shards.len().div_ceil(SHARDS_MAX);
        let asked: Vec<_> = shards.iter().copied().step_by(step).collect();
        let (all, some) = (shards.len() as u64, asked.len() as u64);
        let edges: Vec<_> = (wanted.start..=wanted.end).map(|index| buckets.edge(index)).collect();
        let offsets = stream::iter(asked).map(|shard| self.ranks(shard, &edges));
        let sums = offsets.buffer_unordered(CONCURRENCY).try_fold(
            vec![0; wanted.len()],
            async |mut sums, offsets| {
                for (sum, edge) in sums.iter_mut().zip(offsets.windows(2)) {
                    *sum += edge[1].saturating_sub(edge[0]);
                }
                Ok(sums)
            },
        );
        Ok(sums.await?.into_iter().map(|sum: u64| sum * all / some.max(1)).collect())
    }

    /// How many items the shard had received at each of these times.
    async fn ranks(&self, shard: ShardId, edges: &[u64]) -> Result<Vec<u64>, Error> {
        let jumps = self.cluster.stream_state(shard).await?.jumps;
        let offsets = self.offsets(shard, edges).await?.into_iter();
        Ok(offsets.map(|offset| jumps.count(Offset::default()..offset)).collect())
    }

    /// The first offset at or after each of these times. Times between two equal offsets are not asked for, so a long time without
    /// messages costs little.
    async fn offsets(&self, shard: ShardId, edges: &[u64]) -> Result<Vec<Offset>, Error> {
        let ask = |edge: u64| self.cluster.offset_at(shard, LogTime::new(edge));
        let (Some(first), Some(last)) = (edges.first(), edges.last()) else { return Ok(vec![]) };
        let mut offsets = vec![ask(*first).await?; edges.len()];
        let end = edges.len() - 1;
        offsets[end] = ask(*last).await?;
        let mut open = vec![(0, end)];
        while let Some((low, high)) = open.pop() {
            let next = offsets[high];
            if offsets[low] == next {
                offsets[low..high].fill(next);
            } else if high - low > 1 {
                let middle = usize::midpoint(low, high);
                offsets[middle] = ask(edges[middle]).await?;
                open.extend([(low, middle), (middle, high)]);
            }
        }
        Ok(offsets)
    }

    fn keep(&self, buckets: Buckets, first: usize, counts: &[u64]) {
        let settled = self.cluster.now().get().saturating_sub(SETTLED_MS);
        let mut known = self.known.lock();
        for (index, count) in (first..).zip(counts) {
            if buckets.edge(index + 1) < settled {
                known.insert((buckets.every_ms, buckets.edge(index)), *count);
            }
        }
        while known.len() > KEPT_MAX {
            known.pop_first();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn buckets_begin_at_round_times_and_cover_the_whole_range() {
        let covering =
            |from, until| Buckets::covering(LogTime::new(from)..LogTime::new(until), 1_000);
        assert_eq!(covering(1_500, 3_500), Buckets { start_ms: 1_000, every_ms: 1_000, count: 3 });
        assert_eq!(covering(1_000, 3_000).count, 2);
        assert_eq!(covering(3_000, 1_000).count, 0);
    }
}
