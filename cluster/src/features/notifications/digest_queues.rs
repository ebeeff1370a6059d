//! Digest queues: where the batches of all shards wait for the next message to a contact, so that a flood becomes one digest.
//!
//! Only the node that sends a contact's messages has its queue. It is in memory: a consumer keeps its batch until the outcome
//! arrives, and offers it to the next sender if this one fails.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, OnceLock, Weak};

use drover_core::alarm::notices::Notice;
use drover_core::definitions::Route;
use drover_core::ids::{LogTime, ShardId};
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::wire::consumer::SinkError;

/// Sends messages to one contact, in the protocol of its system.
pub trait Messenger: Send + Sync {
    /// Sends one message about at least one alarm. The notices of one device and rule are in the order of time. An error
    /// contains no secret of the contact.
    fn send<'a>(
        &'a self,
        notices: &'a [Notice],
        now: LogTime,
    ) -> BoxFuture<'a, Result<(), SinkError>>;
}

/// Makes the messenger of a route that is a contact, without connecting. The error says what is wrong with the contact.
pub type MakeMessenger = Arc<dyn Fn(&Route) -> Result<Box<dyn Messenger>, String> + Send + Sync>;

/// On success, the number of urgent alarms in the message.
pub(crate) type Outcome = Result<u32, SinkError>;
/// The notices of one shard.
pub(crate) type Offer = (ShardId, Arc<[Notice]>);

#[derive(Default)]
pub(crate) struct DigestQueues {
    /// Unset in a node that runs no routes.
    pub(crate) make: OnceLock<MakeMessenger>,
    by_contact: Mutex<BTreeMap<String, Weak<DigestQueue>>>,
}

impl fmt::Debug for DigestQueues {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DigestQueues").finish_non_exhaustive()
    }
}

impl DigestQueues {
    /// The queue exists until its sender drops it.
    pub(crate) fn open(&self, contact: &str) -> Arc<DigestQueue> {
        let (queue, mut all) = (Arc::default(), self.by_contact.lock());
        all.retain(|_, queue| queue.strong_count() > 0);
        all.insert(contact.to_owned(), Arc::downgrade(&queue));
        queue
    }

    pub(crate) fn get(&self, contact: &str) -> Option<Arc<DigestQueue>> {
        self.by_contact.lock().get(contact)?.upgrade()
    }

    pub(crate) fn messenger(&self, route: &Route) -> Result<Box<dyn Messenger>, String> {
        self.make.get().ok_or("this node sends no notifications")?(route)
    }
}

/// Has at most one batch of each shard, which limits its memory.
#[derive(Debug, Default)]
pub(crate) struct DigestQueue(watch::Sender<BTreeMap<ShardId, Batch>>);

#[derive(Debug)]
struct Batch {
    notices: Arc<[Notice]>,
    outcome: Option<Outcome>,
}

impl DigestQueue {
    /// Waits for the outcome of a batch. The caller may give up and offer the same batch again: it keeps its place.
    pub(crate) async fn offer(&self, shard: ShardId, notices: &[Notice]) -> Option<Outcome> {
        self.0.send_modify(|batches| {
            if batches.get(&shard).is_none_or(|known| *known.notices != *notices) {
                batches.insert(shard, Batch { notices: notices.into(), outcome: None });
            }
        });
        self.until(|batches| batches.get(&shard).is_none_or(|it| it.outcome.is_some())).await;
        let mut outcome = None;
        self.0.send_modify(|batches| {
            // A later leader of the shard may have replaced the batch.
            if batches.get(&shard).is_some_and(|known| *known.notices == *notices) {
                outcome = batches.remove(&shard).and_then(|batch| batch.outcome);
            }
        });
        outcome
    }

    /// Completes when a batch waits.
    pub(crate) async fn filled(&self) {
        self.until(|batches| batches.values().any(|batch| batch.outcome.is_none())).await;
    }

    pub(crate) fn waiting(&self) -> Vec<Offer> {
        let batches = self.0.borrow();
        let waiting = batches.iter().filter(|(_, batch)| batch.outcome.is_none());
        waiting.map(|(shard, batch)| (*shard, Arc::clone(&batch.notices))).collect()
    }

    pub(crate) fn settle(&self, offers: &[Offer], outcome: &Outcome) {
        self.0.send_modify(|batches| {
            for (shard, notices) in offers {
                let batch = batches.get_mut(shard);
                if let Some(batch) = batch.filter(|batch| Arc::ptr_eq(&batch.notices, notices)) {
                    batch.outcome = Some(outcome.clone());
                }
            }
        });
    }

    async fn until(&self, holds: impl FnMut(&BTreeMap<ShardId, Batch>) -> bool) {
        // It fails only without a sender, and `self` is one.
        drop(self.0.subscribe().wait_for(holds).await);
    }
}
