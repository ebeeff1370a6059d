//! A group as one of its shards sees it. Code above Raft holds this, so that a split looks to it like the loss of a replica.

use std::ops::Deref;
use std::sync::Arc;

use drover_core::ids::{Offset, ShardId};
use drover_core::message::Sources;
use drover_core::mutants::{Mutation, is_planted};
use tokio::sync::watch;

use super::group::Group;
use super::{Error, Leadership};
use crate::apply::recent::Recent;
use crate::apply::record_cache::RecordCache;
use crate::apply::stream_tail::StreamTail;
use crate::apply::view::ShardView;

/// The replica of a shard on this node. Cheap to clone. It outlives a split that takes the shard away, but serves no more then.
#[derive(Debug, Clone)]
pub struct ShardGroup(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    group: Group,
    shard: ShardId,
    view: Arc<ShardView>,
    leadership: watch::Receiver<Leadership>,
}

impl Group {
    /// `None`: the group does not hold the shard.
    pub fn shard(&self, shard: ShardId) -> Option<ShardGroup> {
        let (view, leadership) = self.part(shard).filter(|_| self.span().contains(shard))?;
        Some(ShardGroup(Arc::new(Inner { group: self.clone(), shard, view, leadership })))
    }

    /// The shards that the group holds now.
    pub fn shards(&self) -> Vec<ShardGroup> {
        self.span().shards().filter_map(|shard| self.shard(shard)).collect()
    }
}

impl Deref for ShardGroup {
    type Target = Group;

    fn deref(&self) -> &Group {
        &self.0.group
    }
}

impl ShardGroup {
    pub fn shard(&self) -> ShardId {
        self.0.shard
    }

    /// The group's leader. When the shard leaves the group, the channel reports no leader and is closed.
    pub fn leadership(&self) -> watch::Receiver<Leadership> {
        self.0.leadership.clone()
    }

    /// [`Group::read_barrier`]. It fails if a split was committed before: then another leader may have changed the shard.
    pub async fn read_barrier(&self) -> Result<(), Error> {
        self.0.group.read_barrier().await?;
        if self.is_held() || is_planted(Mutation::ReadOutsideSpan) {
            return Ok(());
        }
        Err(Error::NotLeader { leader: None })
    }

    /// The offset of the stream's next message.
    pub fn stream_end(&self) -> watch::Receiver<Offset> {
        self.0.view.stream_end.clone()
    }

    /// The end of the stream, if it is known to have no item of these sources from `next` on. It reads nothing from the store.
    pub(crate) fn skip(&self, next: Offset, sources: Sources) -> Option<Offset> {
        let end = *self.0.view.stream_end.borrow();
        (next <= end && !self.0.view.source_ends.may_have(sources, next)).then_some(end)
    }

    /// It gets a new value when this replica has applied a change of tags or model ids.
    pub(crate) fn tags_version(&self) -> u64 {
        self.0.view.tags_version.load(std::sync::atomic::Ordering::Acquire)
    }

    /// The offset that routes give to the next record of the audit log.
    pub(crate) fn audit_end(&self) -> watch::Receiver<Offset> {
        self.0.view.audit_end.clone()
    }

    /// The chunks that are appended from now on.
    pub(crate) fn stream_tail(&self) -> StreamTail {
        self.0.view.tail.subscribe()
    }

    pub(crate) fn recent(&self) -> &Recent {
        &self.0.view.recent
    }

    /// The records that the actors of devices hold.
    pub(crate) fn held(&self) -> &RecordCache {
        &self.0.view.held
    }

    /// Runs a read at a follower. `None`: a snapshot is replacing or has removed the records, and the read would take their absence
    /// for corruption.
    pub(crate) fn unless_installing<T>(&self, read: impl FnOnce() -> T) -> Option<T> {
        let _intact = self.0.group.view().records.try_read()?;
        self.is_held().then(read)
    }

    fn is_held(&self) -> bool {
        self.span().contains(self.0.shard)
    }
}
