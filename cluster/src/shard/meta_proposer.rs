//! Proposes changes of the meta group at its leader, and checks those of definitions first (decision 49).

use bytes::Bytes;
use drover_core::audit::Audited;
use drover_core::definitions::Change;
use drover_core::ids::GroupId;
use drover_core::meta::{MetaChange, MetaEntry, MetaRefusal};
use tokio::time::timeout;

use crate::apply::response::Response as Applied;
use crate::error::failure_of;
use crate::raft::group::Group;
use crate::shard::shared::Shared;
use crate::wire::record;
use crate::wire::request::{Failure, MetaAnswer, Response, decode_request};

impl Shared {
    /// Proposes an encoded change of the meta group at this node.
    pub(crate) async fn change_meta_here(&self, entry: Bytes) -> Response<MetaAnswer> {
        let group = self.groups.get(GroupId::Meta).ok_or(Failure::NotLeader { leader: None })?;
        let entry: MetaEntry = decode_request(entry)?;
        let MetaChange::Define(change, _) = &entry.change else {
            return propose(&group, &entry).await;
        };
        // An entry of a former leader may wait for ever, and must not hold the lock for so long.
        let defining = timeout(self.config.limits.deadline, self.define(&group, change, &entry));
        defining.await.unwrap_or(Err(Failure::Unknown))
    }

    /// Changes are proposed side by side. One whose checks another change has overtaken is repeated alone, and then succeeds.
    async fn define(
        &self,
        group: &Group,
        change: &Change,
        entry: &MetaEntry,
    ) -> Response<MetaAnswer> {
        let side_by_side = self.defining.read().await;
        match self.admit_and_propose(group, change, entry).await {
            Err(Failure::RefusedByMeta(MetaRefusal::DefinitionsBusy)) => drop(side_by_side),
            response => return response,
        }
        let _alone = self.defining.write().await;
        self.admit_and_propose(group, change, entry).await
    }

    async fn admit_and_propose(
        &self,
        group: &Group,
        change: &Change,
        entry: &MetaEntry,
    ) -> Response<MetaAnswer> {
        let definitions = self.groups.definitions();
        let guard = if let Ok(guard) = definitions.admit(change) {
            guard
        } else {
            // A refusal does not pass through the log, so it must be based on the newest state.
            group.read_barrier().await.map_err(failure_of)?;
            definitions.admit(change).map_err(Failure::RefusedByMeta)?
        };
        let mut audit = None;
        if let Some(Audited { record, .. }) = entry.audit.as_deref() {
            self.audit.admit(record.category)?;
            let current = definitions.get(change.kind, &change.name);
            audit = Some(Audited::of_definition(&record.actor, change, current.as_deref()).into());
        }
        let change = MetaChange::Define(change.clone(), guard);
        propose(group, &MetaEntry { at: entry.at, change, audit }).await
    }
}

async fn propose(group: &Group, entry: &MetaEntry) -> Response<MetaAnswer> {
    match group.propose(record::encode(entry)).await.map_err(failure_of)? {
        Applied::Meta(Ok(meta)) => Ok(MetaAnswer::Meta(meta)),
        Applied::Defined(Ok(etag)) => Ok(MetaAnswer::Defined(etag)),
        Applied::Meta(Err(refusal)) | Applied::Defined(Err(refusal)) => {
            Err(Failure::RefusedByMeta(refusal))
        }
        Applied::None | Applied::Shards(_) => Err(Failure::Unknown),
    }
}
