//! The shared subscriptions of the shards that this node leads. Requests of members do all their work, so they have no task.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use drover_core::ids::ShardId;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;

use super::dispatcher::Dispatcher;
use super::share_records::ShareRecords;

/// Groups in one shard. Each may keep some megabytes of open messages.
const GROUPS_MAX: usize = 1_000;
/// A group is dropped from memory when no member has asked for this long.
const UNUSED_MAX: Duration = Duration::from_secs(30);

/// Each group has the time of its last request.
type Groups = BTreeMap<String, (Arc<SharedSubscription>, Instant)>;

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
    /// Finds or adds a group. `None`: the shard has too many.
    pub(crate) fn get(
        &self,
        shard: ShardId,
        name: &str,
        now: Instant,
    ) -> Option<Arc<SharedSubscription>> {
        let mut shards = self.0.lock();
        if let Some((share, used)) = shards.get_mut(&shard).and_then(|it| it.get_mut(name)) {
            *used = now;
            return Some(Arc::clone(share));
        }
        for groups in shards.values_mut() {
            groups.retain(|_, (_, used)| now < *used + UNUSED_MAX);
        }
        let (groups, share) = (shards.entry(shard).or_default(), Arc::default());
        (groups.len() < GROUPS_MAX).then(|| {
            groups.insert(name.to_owned(), (Arc::clone(&share), now));
            share
        })
    }

    pub(crate) fn has(&self, shard: ShardId, name: &str) -> bool {
        self.0.lock().get(&shard).is_some_and(|groups| groups.contains_key(name))
    }
}
