//! Reads of deleted devices and modules. They filter by the caller's scope themselves, because these identities have no twins.

use std::ops::Range;
use std::sync::Arc;

use drover_core::definitions::Scope;
use drover_core::deletion::Deletion;
use drover_core::device::Device;
use drover_core::document::Object;
use drover_core::ids::{DeviceId, GenerationId, LogTime};
use drover_core::tag_history::arrival;
use minicbor::{Decode, Encode};

use crate::reads::{Page, Read, ReadError, ShardView};
use crate::storage::records::{deletions, state, tag_history};
use crate::storage::{Error, at_length};

/// A deleted identity, without its credentials and its twin.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct DeletedDevice {
    #[n(0)]
    pub id: DeviceId,
    #[n(1)]
    pub generation: GenerationId,
    #[n(2)]
    pub at: LogTime,
    #[n(3)]
    pub module_count: u32,
    /// Another identity has the id now.
    #[n(4)]
    pub is_taken: bool,
    /// See [`Deletion::is_superseded`].
    #[n(5)]
    pub is_superseded: bool,
}

/// The deletions of one id, the oldest first.
#[derive(Debug, Encode, Decode)]
pub(crate) struct GetDeletions {
    #[n(0)]
    pub(crate) id: DeviceId,
    #[n(1)]
    pub(crate) scope: Option<Scope>,
}

impl Read for GetDeletions {
    type Answer = Vec<Deletion>;

    fn run(&self, view: &ShardView<'_>) -> Result<Self::Answer, ReadError> {
        let all = deletions::of(view.store, view.shard, &self.id)?.unwrap_or_default();
        Ok(covered(view, self.scope.as_ref(), all)?)
    }
}

/// One item for each id. It leaves out the modules that were deleted with their devices.
#[derive(Debug, Encode, Decode)]
pub(crate) struct ListDeletions {
    #[n(0)]
    pub(crate) times: Range<LogTime>,
    #[n(1)]
    pub(crate) prefix: String,
    #[n(2)]
    pub(crate) scope: Option<Scope>,
    #[n(3)]
    pub(crate) after: Option<DeviceId>,
    #[n(4)]
    pub(crate) limit: u32,
}

impl ListDeletions {
    /// Reads until the page is full, because its end must not name an identity outside the scope.
    fn page(&self, view: &ShardView<'_>) -> Result<Page<Vec<DeletedDevice>>, Error> {
        let (mut items, mut after) = (Vec::new(), self.after.clone());
        loop {
            let records = deletions::page(view.store, view.shard, &self.prefix, after.as_ref())?;
            if records.is_empty() {
                return Ok(Page { items, next: None });
            }
            for mut all in records {
                after = all.first().map(|it| it.device.id.clone());
                all.retain(|it| !it.is_with_device && self.times.contains(&it.stamp.at));
                let all = covered(view, self.scope.as_ref(), all)?;
                let Some(first) = all.first() else { continue };
                let is_taken = state::device(view.store, view.shard, &first.device.id)?.is_some();
                let summary = |it: &Deletion| DeletedDevice {
                    id: it.device.id.clone(),
                    generation: it.device.generation,
                    at: it.stamp.at,
                    module_count: it.device.modules.len() as u32,
                    is_taken,
                    is_superseded: it.is_superseded(),
                };
                items.push(all.iter().map(summary).collect());
                if items.len() >= self.limit as usize {
                    return Ok(Page { items, next: after });
                }
            }
        }
    }
}

impl Read for ListDeletions {
    type Answer = Page<Vec<DeletedDevice>>;

    fn run(&self, view: &ShardView<'_>) -> Result<Self::Answer, ReadError> {
        Ok(at_length(|| self.page(view))?)
    }
}

fn covered(
    view: &ShardView<'_>,
    scope: Option<&Scope>,
    all: Vec<Deletion>,
) -> Result<Vec<Deletion>, Error> {
    let Some(scope) = scope else { return Ok(all) };
    let mut found = Vec::new();
    for deletion in all {
        if scope.covers(&deletion.device.id, |id| tags(view, scope, &deletion, id))? {
            found.push(deletion);
        }
    }
    Ok(found)
}

/// The tags of a deleted identity, or of the device or gateway that it had. A later owner of that id may be in another scope, and
/// so may one that has moved or got a history cutoff since.
fn tags(
    view: &ShardView<'_>,
    scope: &Scope,
    deletion: &Deletion,
    id: &DeviceId,
) -> Result<Option<Arc<Object>>, Error> {
    let own = &deletion.device.id;
    if id == own {
        return Ok(Some(deletion.twin.tags()));
    }
    let is_owner = |it: &Device| Some(it.generation) == deletion.owner;
    let if_unmoved = |owner: &Device, tags: Arc<Object>| -> Result<_, Error> {
        let own = (tag_history::of(view.store, view.shard, owner)?, tags);
        let start = owner.own_start().below(arrival(scope, &own, &[]));
        Ok((start.offset < deletion.stamp.offset).then_some(own.1))
    };
    let tags_of = |id: &DeviceId| state::twin(view.store, view.shard, id).map(|it| Some(it?.tags));
    // The module of a child also asks for the gateway, which counts only while that child exists.
    let owner = if own.is_module() { own.owner() } else { id.clone() };
    if let Some(present) = state::device(view.store, view.shard, &owner)?.filter(is_owner) {
        let Some(tags) = tags_of(&owner)? else { return Ok(None) };
        return if if_unmoved(&present, tags)?.is_some() { tags_of(id) } else { Ok(None) };
    }
    let mut deleted = deletions::of(view.store, view.shard, id)?.into_iter().flatten();
    deleted
        .find(|it| is_owner(&it.device))
        .map_or(Ok(None), |it| if_unmoved(&it.device, it.twin.tags()))
}
