//! Reads the revocations in a shard's audit log, in the order of their numbers.

use drover_core::audit::{Aspect, Entry};
use drover_core::device::Status;
use drover_core::ids::{DeviceId, Etag};
use drover_core::restore::Jumps;
use minicbor::{Decode, Encode};

use super::part::{Identity, Revocation};
use crate::reads::{Cost, Read, ReadError, ShardView};
use crate::storage::at_length;
use crate::storage::records::{audit, registrations, state};

const RECORDS_AT_ONCE: usize = 256;

#[derive(Debug, Clone, Copy, Encode, Decode)]
#[cbor(flat)]
pub(crate) enum ReadRevocations {
    /// From this number on.
    #[n(0)]
    From(#[n(0)] u64),
    /// The same, with the creations of devices. A restored hub keeps a device that its operator has created again.
    #[n(1)]
    WithCreations(#[n(0)] u64),
}

#[derive(Debug, Encode, Decode)]
pub(crate) struct RevocationPage {
    /// Without the documents of definitions, which no shard has.
    #[n(0)]
    pub(super) found: Vec<Revocation>,
    #[n(1)]
    pub(super) next: u64,
    #[n(2)]
    pub(super) is_last: bool,
    /// The first number that the backup of a restored shard lacks.
    #[n(3)]
    pub(super) lacking: u64,
    /// The last change of the meta group that this log has.
    #[n(4)]
    pub(super) relayed: Etag,
}

impl Read for ReadRevocations {
    type Answer = RevocationPage;
    const COST: Cost = Cost::Scan;

    fn run(&self, view: &ShardView<'_>) -> Result<RevocationPage, ReadError> {
        let (Self::From(from) | Self::WithCreations(from)) = *self;
        let (store, shard) = (view.store, view.shard);
        let (entries, next) = at_length(|| audit::in_order(store, shard, from, RECORDS_AT_ONCE))?;
        let (head, mut found) = (audit::head(store, shard)?, Vec::new());
        for entry in entries {
            let is_creation =
                matches!(self, Self::WithCreations(_)) && entry.record.action == "device.create";
            if let Some(aspect) =
                Aspect::of(&entry.record).or(is_creation.then_some(Aspect::Identity))
            {
                found.push(with_state(view, entry, aspect)?);
            }
        }
        let lacking = head.jumps.as_ref().map_or(head.last + 1, Jumps::last_start);
        Ok(RevocationPage {
            found,
            next,
            is_last: next > head.last,
            lacking,
            relayed: head.relayed.0,
        })
    }
}

fn with_state(view: &ShardView<'_>, entry: Entry, aspect: Aspect) -> Result<Revocation, ReadError> {
    let (place, target) = (entry.place, entry.record.target);
    let (mut identity, mut document, mut barred_from) = (None, None, None);
    if !matches!(aspect, Aspect::Definition(_) | Aspect::Erasure)
        && let Ok(id) = DeviceId::from_key(&target)
    {
        let device = state::device(view.store, view.shard, &id)?;
        let is_disabled = device.as_ref().is_some_and(|it| it.status == Status::Disabled);
        barred_from = registrations::of_device(view.store, view.shard, &id)?
            .filter(|it| it.enrollment.is_group && (it.is_revoked || is_disabled))
            .map(|it| it.enrollment.name);
        identity = device.map(|it| Identity {
            generation: it.generation,
            credential: (aspect == Aspect::Credential).then_some((it.status, it.authentication)),
        });
        if aspect == Aspect::HistoryCutoff {
            document = state::twin(view.store, view.shard, &id)?.map(|it| (*it.tags).clone());
        }
    }
    Ok(Revocation { place, aspect, target, identity, document, barred_from })
}
