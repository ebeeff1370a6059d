//! Decides how much of its applied log a replica keeps (decision 77).
//!
//! openraft would keep a fixed number of entries. A follower whose snapshot takes longer than these last would need the next
//! snapshot at once, and never catch up.

use std::sync::Arc;
use std::time::Duration;

use super::group::Group;
use super::log_store::LogSize;
use super::pace::Followers;
use crate::storage::Storage;

/// How often a log that is kept for a follower is checked again. A full disk ends the writes that would cause the next check.
const RECHECK: Duration = Duration::from_secs(5);
/// One log takes at most a quarter as much as is still free above the reserve. So all logs together never use that up.
const SPARE_DISK_SHARE: u64 = 4;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LogRetention {
    /// Applied entries that every replica keeps.
    pub entries: u64,
    /// The size up to which a leader keeps its log for a follower that does not answer.
    pub outage_bytes: u64,
}

impl Default for LogRetention {
    fn default() -> Self {
        Self { entries: 10_000, outage_bytes: 256 << 20 }
    }
}

/// What the leader knows of another replica.
#[derive(Debug, Clone, Copy)]
struct Follower {
    /// The last index that it has acknowledged in this term.
    matched: Option<u64>,
    /// It answers, or receives a snapshot.
    is_present: bool,
}

#[derive(Debug, Clone, Copy)]
struct Log {
    purged: u64,
    bytes: u64,
    spare_disk_bytes: u64,
}

impl LogRetention {
    /// The last index that may be purged for all this follower needs. `None`: nothing is kept for it.
    fn limit(self, follower: Follower, log: Log) -> Option<u64> {
        let needs_snapshot = follower.matched.is_some_and(|matched| matched < log.purged);
        let is_awaited = !needs_snapshot && log.bytes <= self.outage_bytes;
        let has_room = log.bytes <= log.spare_disk_bytes / SPARE_DISK_SHARE;
        (has_room && (follower.is_present || is_awaited)).then(|| follower.matched.unwrap_or(0))
    }

    /// Purges the log after each of openraft's checkpoints, until the replica stops.
    pub(super) async fn run(
        self,
        group: Group,
        size: LogSize,
        followers: Arc<Followers>,
        storage: Arc<dyn Storage>,
    ) {
        let mut checkpoints = group.raft().watch_snapshot_progress();
        loop {
            let due = checkpoints.get().map_or(0, |id| id.index.saturating_sub(self.entries));
            let spare = storage.usage().map(|it| it.free_bytes.saturating_sub(it.reserve_bytes));
            let purged = group.progress().purged_index;
            let log = Log { purged, bytes: size.bytes(), spare_disk_bytes: spare.unwrap_or(0) };
            let others = followers_of(&group, &followers).into_iter();
            let index = others.filter_map(|it| self.limit(it, log)).fold(due, u64::min);
            if index > purged && group.raft().trigger().purge_log(index).await.is_err() {
                return;
            }
            tokio::select! {
                biased;
                changed = checkpoints.changed() => if changed.is_err() { return },
                () = tokio::time::sleep(RECHECK), if index < due => {}
            }
        }
    }
}

/// Empty unless this replica leads.
fn followers_of(group: &Group, followers: &Followers) -> Vec<Follower> {
    if group.leadership().borrow().leader != Some(group.replica().node()) {
        return Vec::new();
    }
    let replicas = group.replicas();
    let patience = Duration::from_millis(group.raft().config().election_timeout_max);
    let others = replicas.voters.union(&replicas.learners).filter(|it| **it != group.replica());
    others
        .map(|replica| Follower {
            matched: replicas.matched.get(replica).copied(),
            is_present: followers.receives_snapshot(*replica)
                || group.silence(*replica).is_some_and(|silence| silence <= patience),
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn limit(matched: Option<u64>, is_present: bool, bytes: u64) -> Option<u64> {
        let log = Log { purged: 50, bytes, spare_disk_bytes: 4_000 };
        LogRetention { entries: 10, outage_bytes: 100 }.limit(Follower { matched, is_present }, log)
    }

    #[test]
    fn the_log_waits_for_a_present_follower_as_far_as_the_disk_allows() {
        for matched in [None, Some(7), Some(60)] {
            assert_eq!(limit(matched, true, 1_000), Some(matched.unwrap_or(0)));
            assert_eq!(limit(matched, true, 1_001), None);
        }
    }

    #[test]
    fn the_log_waits_for_an_absent_follower_while_it_is_small_and_spares_a_snapshot() {
        assert_eq!(limit(Some(50), false, 100), Some(50));
        assert_eq!(limit(None, false, 100), Some(0));
        assert_eq!(limit(Some(50), false, 101), None);
        assert_eq!(limit(Some(49), false, 100), None);
    }
}
