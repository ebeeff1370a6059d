//! Follows the links between devices that have replaced each other.

use std::collections::BTreeMap;

use drover_core::change::Refusal;
use drover_core::ids::{DeviceId, LogTime};
use drover_core::operations::{BackdateTags, Operation as _};
use drover_core::readings::meter::Life;
use drover_core::replacement::{REPLACED_BY, REPLACES, Replacement, linked, named_ids, widened};
use drover_core::twin::Twin;
use minicbor::{Decode, Encode};

use super::meters::lives;
use crate::error::Error;
use crate::hub::cluster::Cluster;
use crate::reads::{Read, ReadError, ShardView};

/// Each former device costs a read.
const REPLACEMENTS_MAX: usize = 32;

/// Of the last device with an id, which may be deleted.
#[derive(Debug, Encode, Decode)]
#[cbor(transparent)]
pub(crate) struct GetLinks(#[n(0)] DeviceId);

#[derive(Debug, Default, Encode, Decode)]
pub(crate) struct Links {
    #[n(0)]
    replaces: Option<DeviceId>,
    #[n(1)]
    replaced_by: Option<DeviceId>,
    /// When one of its tags has last lost a value.
    #[n(2)]
    moved: LogTime,
}

impl Read for GetLinks {
    type Answer = Links;

    fn run(&self, view: &ShardView<'_>) -> Result<Links, ReadError> {
        let Some(Life { history, twin, .. }) = lives(view, &self.0)?.pop() else {
            return Ok(Links::default());
        };
        let [replaces, replaced_by] = [REPLACES, REPLACED_BY].map(|tag| linked(&twin.tags, tag));
        let moved = history.moves().iter().map(|it| it.at).max().unwrap_or_default();
        Ok(Links { replaces, replaced_by, moved })
    }
}

impl Cluster {
    /// `None`: there is no such device.
    pub async fn twin_if_any(&self, device: &DeviceId) -> Result<Option<Twin>, Error> {
        match self.twin(device).await {
            Err(Error::Refused(refusal)) if refusal == Refusal::not_found(device) => Ok(None),
            twin => twin.map(Some),
        }
    }

    /// The same condition, in which each id also names the devices that it has replaced. It may name devices outside the scope.
    pub async fn with_predecessors(&self, condition: &str) -> Result<String, Error> {
        let mut all = BTreeMap::<DeviceId, Vec<DeviceId>>::new();
        for id in named_ids(condition) {
            let mut formers = Vec::new();
            let mut next = self.links(&id).await?.replaces;
            while let Some(former) = next.take().filter(|_| formers.len() < REPLACEMENTS_MAX) {
                let Links { replaces, replaced_by, .. } = self.links(&former).await?;
                if replaced_by.as_ref() == Some(formers.last().unwrap_or(&id)) {
                    formers.push(former);
                    next = replaces;
                }
            }
            all.insert(id, formers);
        }
        Ok(widened(condition, &all))
    }

    /// When a new device takes over: at the last reading of the old one, but not while it had other tags itself.
    /// `None`: the active feature level cannot date tags back.
    pub async fn handover(&self, ids: &Replacement) -> Result<Option<LogTime>, Error> {
        if self.meta().is_none_or(|meta| meta.allows(BackdateTags::LEVEL).is_err()) {
            return Ok(None);
        }
        let (now, readings) = (self.now(), self.newest_readings(&ids.old).await?);
        let last = readings.iter().map(|it| it.at).max().unwrap_or(now);
        Ok(Some(last.max(self.links(&ids.new).await?.moved).min(now.minus_ms(1))))
    }

    async fn links(&self, id: &DeviceId) -> Result<Links, Error> {
        self.read_unscoped(self.shard_of(id)?, GetLinks(id.clone())).await
    }
}
