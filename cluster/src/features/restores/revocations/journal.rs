//! Writes the journal. Each node keeps its own cursors, so parts may overlap.
//!
//! A request that revokes something waits for its part. The audit log keeps what a crash or a failing store has left unwritten.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use drover_core::audit::Aspect;
use drover_core::ids::{GroupId, ShardId};
use drover_core::level::FeatureLevel;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::time::timeout;

use super::part::{Numbers, StoredParts, folder};
use super::reads::{ReadRevocations, RevocationPage};
use crate::error::Error;
use crate::hub::cluster::Cluster;
use crate::wire::record;

/// A revocation must succeed even if the store does not answer.
const WAIT_MAX: Duration = Duration::from_secs(3);
/// An empty part is written after this many other records, so that a restarted node need not read them again.
const UNWRITTEN_MAX: u64 = 10_000;

/// The place of the journal. It encrypts the contents. Errors are texts for the operator.
pub trait JournalStore: Send + Sync {
    /// The full names of the parts in a folder.
    fn names(&self, folder: String) -> BoxFuture<'_, Result<Vec<String>, String>>;
    fn write(&self, name: String, content: Bytes) -> BoxFuture<'_, Result<(), String>>;
    fn read_all(&self) -> BoxFuture<'_, Result<StoredParts, String>>;
}

/// The numbers that were read, but are in no part yet. `None` until the store was listed.
type Cursor = Arc<tokio::sync::Mutex<Option<Numbers>>>;

#[derive(Default)]
pub(super) struct Journal {
    pub(super) store: OnceLock<Arc<dyn JournalStore>>,
    cursors: Mutex<BTreeMap<ShardId, Cursor>>,
    /// A request has waited in vain. No other one waits until a part is written.
    is_slow: AtomicBool,
}

impl Cluster {
    /// Call it once, if this node has a place for backups.
    pub fn keep_journal_in(&self, store: Arc<dyn JournalStore>) {
        self.shared.state::<Journal>().store.get_or_init(|| store);
    }

    /// Writes all revocations that the journal lacks.
    pub async fn complete_journal(&self) -> Result<(), String> {
        for shard in self.shard_count().map_err(|it| it.to_string())?.shards() {
            self.write_journal(shard).await?;
        }
        Ok(())
    }

    /// Call it after a revocation is committed. A failure is left to [`Self::complete_journal`].
    pub(crate) fn until_in_journal(&self, shard: ShardId) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let journal = self.shared.state::<Journal>();
            if journal.store.get().is_none() || journal.is_slow.load(Ordering::Relaxed) {
                return;
            }
            // Its own task has no actor, and finishes the part even if the caller leaves.
            let cluster = self.unscoped();
            let writing = tokio::spawn(async move { cluster.write_journal(shard).await });
            if timeout(WAIT_MAX, writing).await.is_err() {
                journal.is_slow.store(true, Ordering::Relaxed);
            }
        })
    }

    async fn write_journal(&self, shard: ShardId) -> Result<(), String> {
        let journal = self.shared.state::<Journal>();
        let (Some(store), Some(meta)) = (journal.store.get(), self.meta()) else { return Ok(()) };
        // Earlier builds do not know the read.
        if self.check_live().is_err() || self.shared.check_level(FeatureLevel::THIRD).is_err() {
            return Ok(());
        }
        let cursor = Arc::clone(journal.cursors.lock().entry(shard).or_default());
        let (mut cursor, folder) = (cursor.lock().await, folder(&meta, shard));
        let mut unwritten = if let Some(known) = *cursor {
            known
        } else {
            let names = store.names(folder.clone()).await?;
            let own = names.iter().filter(|name| name.ends_with(&meta.cluster_id));
            let next = own.filter_map(|name| Numbers::of(name, &folder)).map(|it| it.next).max();
            Numbers { first: next.unwrap_or(0), next: next.unwrap_or(0) }
        };
        loop {
            let page =
                self.revocations(shard, unwritten.next).await.map_err(|it| it.to_string())?;
            unwritten.next = page.next;
            // The first part shows that there is a journal, so it is written even if it is empty.
            if !page.found.is_empty()
                || shard == ShardId::FIRST && unwritten.first == 0
                || unwritten.next - unwritten.first > UNWRITTEN_MAX
            {
                let name = unwritten.name(&folder, &meta.cluster_id);
                store.write(name, record::encode(&page.found)).await?;
                unwritten.first = unwritten.next;
            }
            *cursor = Some(unwritten);
            if page.is_last {
                journal.is_slow.store(false, Ordering::Relaxed);
                return Ok(());
            }
        }
    }

    /// A page with the documents of its definitions.
    async fn revocations(&self, shard: ShardId, from: u64) -> Result<RevocationPage, Error> {
        if shard != ShardId::FIRST {
            return self.read(shard, ReadRevocations::From(from)).await;
        }
        self.relay_audit().await?;
        let mut page = self.read(shard, ReadRevocations::From(from)).await?;
        // This node may not have applied the changes that the page names.
        let lagging = || Error::NoLeader { group: GroupId::Meta };
        let base = self.meta().and_then(|meta| meta.etag_base).unwrap_or(0);
        let group = self.shared.groups.get(GroupId::Meta).ok_or_else(lagging)?;
        let wait = group.raft().wait(Some(self.shared.config.limits.deadline));
        let index = page.relayed.get().saturating_sub(base);
        wait.applied_index_at_least(Some(index), "a revocation").await.map_err(|_| lagging())?;
        let definitions = self.applied()?;
        for it in &mut page.found {
            if let Aspect::Definition(kind) = it.aspect {
                let found = definitions.get(kind, &it.target);
                it.document = found.map(|found| found.content.document().clone());
            }
        }
        Ok(page)
    }
}
