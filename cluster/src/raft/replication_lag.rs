//! Metrics that are measured every few seconds: replication lag, groups without a leader, and the size of the store.
//!
//! A leader knows what each replica has acknowledged in its term. Replicas that have acknowledged nothing are counted separately,
//! because their lag is unknown.

use std::time::Duration;

use super::group::Progress;
use super::groups::Groups;
use crate::metrics::{self, Lag};
use crate::storage::Storage;

/// The same interval as for folding histograms. An idle cluster must not notice it.
const INTERVAL: Duration = Duration::from_secs(5);

fn add(lag: &mut Lag, progress: &Progress) {
    let behind = |(_, matched): &(_, u64)| progress.last_log_index.saturating_sub(*matched);
    let furthest = progress.matched.iter().map(behind).max().unwrap_or(0);
    lag.led_groups += 1;
    lag.entries_max = lag.entries_max.max(furthest);
    // The leader is one of the voters.
    let others = progress.voters.len().saturating_sub(1);
    lag.silent_replicas += others.saturating_sub(progress.matched.len());
}

/// Measures until it is dropped.
pub(crate) async fn run(groups: Groups) {
    loop {
        metrics::raft_lag(measure(&groups));
        measure_store(groups.store());
        tokio::time::sleep(INTERVAL).await;
    }
}

fn measure_store(store: &dyn Storage) {
    // If the disk cannot answer, the next write fails and reports it.
    if let Ok(usage) = store.usage() {
        metrics::set(metrics::STORAGE_FREE_BYTES, usage.free_bytes);
        metrics::set(metrics::STORAGE_DISK_BYTES, usage.total_bytes);
    }
    let now = store.statistics();
    metrics::set(metrics::STORAGE_TABLE_BYTES, now.table_bytes);
    metrics::set(metrics::STORAGE_MEMTABLE_BYTES, now.memtable_bytes);
    metrics::set(metrics::STORAGE_COMPACTION_PENDING_BYTES, now.compaction_pending_bytes);
    metrics::set(metrics::STORAGE_COMPACTIONS_RUNNING, now.compactions_running);
    metrics::set(metrics::STORAGE_WRITE_STALLED, now.is_stalled.into());
}

fn measure(groups: &Groups) -> Lag {
    let mut lag = Lag::default();
    for group in groups.watch().borrow().values() {
        let leadership = *group.leadership().borrow();
        if leadership.serving {
            add(&mut lag, &group.progress());
        }
        if leadership.leader.is_none() || groups.is_cut_off(group.id()) {
            lag.leaderless_groups += 1;
        }
    }
    lag
}

#[cfg(test)]
mod tests {
    use drover_core::ids::NodeId;

    use super::*;

    #[test]
    fn the_furthest_replica_of_all_groups_counts_and_silent_ones_are_counted_apart() {
        let node = |number| NodeId::new(number, 0);
        let progress = |last_log_index, matched: &[(u32, u64)]| Progress {
            last_log_index,
            voters: vec![node(1), node(2), node(3)],
            matched: matched.iter().map(|(number, index)| (node(*number), *index)).collect(),
            ..Progress::default()
        };
        let mut lag = Lag::default();
        add(&mut lag, &progress(100, &[(2, 100), (3, 93)]));
        add(&mut lag, &progress(50, &[(2, 49)]));
        assert_eq!(
            lag,
            Lag { led_groups: 2, entries_max: 7, silent_replicas: 1, ..Lag::default() }
        );
    }
}
