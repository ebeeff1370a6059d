//! Wakes the broker's leader tasks when a shard has work for them. Until the first work, they do not run at all.

use std::collections::{BTreeMap, BTreeSet};

use drover_core::broker::Wakeup;
use drover_core::ids::ShardId;
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};

#[derive(Debug, Default)]
pub(crate) struct Wakeups {
    wakers: Mutex<BTreeMap<(Wakeup, ShardId), watch::Sender<()>>>,
    /// A shard has had its first wakeup of a kind at this node.
    pub(crate) added: Notify,
}

impl Wakeups {
    pub(crate) fn wake(&self, wakeup: Wakeup, shard: ShardId) {
        let mut wakers = self.wakers.lock();
        let waker = wakers.entry((wakeup, shard)).or_insert_with(|| {
            self.added.notify_one();
            watch::Sender::new(())
        });
        waker.send_replace(());
    }

    /// The kinds of wakeups that this node has had.
    pub(crate) fn used(&self) -> BTreeSet<Wakeup> {
        self.wakers.lock().keys().map(|(wakeup, _)| *wakeup).collect()
    }

    pub(crate) fn watch(&self, wakeup: Wakeup, shard: ShardId) -> watch::Receiver<()> {
        let mut wakers = self.wakers.lock();
        wakers.entry((wakeup, shard)).or_insert_with(|| watch::Sender::new(())).subscribe()
    }
}
