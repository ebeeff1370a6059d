//! The shared subscriptions of the shards that this node leads. Requests of members do all their work, so they have no task.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use drover_core::ids::{DeviceId, ShardId};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;

use super::dispatcher::Dispatcher;
use super::share_records::ShareRecords;
use crate::admission::{Holder, Pool, PoolPermit};

/// Groups in one shard, of which one user gets half. Each may keep some megabytes of open messages.
const GROUPS_MAX: usize = 1_000;
/// A group is dropped from memory when no member has asked for this long.
const UNUSED_MAX: Duration = Duration::from_secs(30);

#[derive(Debug)]
struct Groups {
    pool: Pool,
    /// Each group has the time of its last request.
    by_name: BTreeMap<String, (Arc<SharedSubscription>, Instant, PoolPermit)>,
}

impl Default for Groups {
    fn default() -> Self {
        Self { pool: Pool::new("shared groups", GROUPS_MAX), by_name: BTreeMap::new() }
    }
}

#[derive(Debug, Default)]
pub(crate) struct SharedSubscriptions(Mutex<BTreeMap<ShardId, Groups>>);

/// One group in one shard.
#[derive(Debug, Default)]
pub(crate) struct SharedSubscription {
    /// `None`: no member is connected.
    pub(crate) state: tokio::sync::Mutex<Option<Dispatching>>,
    /// Wakes waiting requests after messages were assigned.
    pub(crate) dispatched: watch::Sender<()>,
}

#[derive(Debug)]
pub(crate) struct Dispatching {
    /// The Raft term in which it was loaded.
    pub(crate) term: u64,
    pub(crate) dispatcher: Dispatcher,
    pub(crate) records: ShareRecords,
}

impl SharedSubscriptions {
    /// Finds or adds a group. `None`: the shard, or the user of this member, has too many.
    pub(crate) fn get(
        &self,
        shard: ShardId,
        name: &str,
        member: &DeviceId,
        now: Instant,
    ) -> Option<Arc<SharedSubscription>> {
        let mut shards = self.0.lock();
        if let Some((share, used, _)) =
            shards.get_mut(&shard).and_then(|it| it.by_name.get_mut(name))
        {
            *used = now;
            return Some(Arc::clone(share));
        }
        for groups in shards.values_mut() {
            groups.by_name.retain(|_, (_, used, _)| now < *used + UNUSED_MAX);
        }
        let groups = shards.entry(shard).or_default();
        let lease = groups.pool.try_take(&Holder::device(member), 1).ok()?;
        let share = Arc::<SharedSubscription>::default();
        groups.by_name.insert(name.to_owned(), (Arc::clone(&share), now, lease));
        Some(share)
    }

    pub(crate) fn has(&self, shard: ShardId, name: &str) -> bool {
        self.0.lock().get(&shard).is_some_and(|groups| groups.by_name.contains_key(name))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_groups_of_one_user_leave_room_for_those_of_another() {
        let (all, now) = (SharedSubscriptions::default(), Instant::now());
        let adds = |user: &str, number: usize, at: Instant| {
            let member = DeviceId::client(user, &number.to_string());
            all.get(ShardId::FIRST, &format!("{user} {number}"), &member, at).is_some()
        };
        let added = (0..GROUPS_MAX).filter(|number| adds("greedy", *number, now)).count();
        assert_eq!(added, GROUPS_MAX / 2);
        assert!(adds("other", 0, now) && adds("greedy", 0, now));
        assert!(adds("greedy", GROUPS_MAX, now + UNUSED_MAX), "unused groups return their places");
    }
}
