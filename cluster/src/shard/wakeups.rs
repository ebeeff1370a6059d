//! Wakes the broker's leader tasks when a shard has work for them. Until the first work, they do not run at all.

use std::collections::{BTreeMap, BTreeSet};

use drover_core::broker::Errand;
use drover_core::ids::ShardId;
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};

#[derive(Debug, Default)]
pub(crate) struct Errands {
    wakers: Mutex<BTreeMap<(Errand, ShardId), watch::Sender<()>>>,
    /// A shard has had its first errand of a kind at this node.
    pub(crate) added: Notify,
}

impl Errands {
    pub(crate) fn wake(&self, errand: Errand, shard: ShardId) {
        let mut wakers = self.wakers.lock();
        let waker = wakers.entry((errand, shard)).or_insert_with(|| {
            self.added.notify_one();
            watch::Sender::new(())
        });
        waker.send_replace(());
    }

    /// The kinds of errands that this node has had.
    pub(crate) fn used(&self) -> BTreeSet<Errand> {
        self.wakers.lock().keys().map(|(errand, _)| *errand).collect()
    }

    pub(crate) fn watch(&self, errand: Errand, shard: ShardId) -> watch::Receiver<()> {
        let mut wakers = self.wakers.lock();
        wakers.entry((errand, shard)).or_insert_with(|| watch::Sender::new(())).subscribe()
    }
}
