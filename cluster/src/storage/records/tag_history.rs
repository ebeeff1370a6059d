//! Reads and writes the former tags of a shard's devices, in `Table::TagHistory`.
//!
//! Read a twin before its history. A history that is newer than the twin still gives the right past.

use std::ops::Range;

use bytes::Bytes;
use drover_core::definitions::Scope;
use drover_core::device::Device;
use drover_core::history_cutoff::HistoryCutoff;
use drover_core::ids::{DeviceId, GenerationId, ShardId};
use drover_core::tag_history::{TagHistory, Tagged, arrival};

use super::state::{self, decoded};
use crate::storage::{Error, Order, ScanLimit, Storage, Table, Write, keys};
use crate::wire::record;

const AT_ONCE: ScanLimit = ScanLimit { records: 256, bytes: 1024 * 1024 };

fn key(shard: ShardId, id: &DeviceId, generation: GenerationId) -> Vec<u8> {
    keys::with(shard, &[id.as_str().as_bytes(), &[0], &generation.get().to_be_bytes()])
}

fn decode(value: Bytes) -> Result<TagHistory, Error> {
    decoded("former tags", record::decode(value))
}

fn scan(
    storage: &dyn Storage,
    range: Range<Vec<u8>>,
    limit: ScanLimit,
) -> Result<Vec<TagHistory>, Error> {
    let found = storage.scan(Table::TagHistory, range, Order::Ascending, limit)?;
    found.into_iter().map(|(_, value)| decode(value)).collect()
}

/// The history of a present or a deleted identity. It is empty if there is none.
pub(crate) fn get(
    storage: &dyn Storage,
    shard: ShardId,
    id: &DeviceId,
    generation: GenerationId,
) -> Result<TagHistory, Error> {
    let found = storage.get(Table::TagHistory, &key(shard, id, generation))?;
    found.map_or_else(|| Ok(TagHistory::new(id.clone(), generation)), decode)
}

/// The same for a present one. It reads nothing if its tags have never changed.
pub(crate) fn of(
    storage: &dyn Storage,
    shard: ShardId,
    device: &Device,
) -> Result<TagHistory, Error> {
    if device.retagged.is_none() {
        return Ok(TagHistory::new(device.id.clone(), device.generation));
    }
    get(storage, shard, &device.id, device.generation)
}

/// The histories of all identities that have had an id.
pub(crate) fn of_id(
    storage: &dyn Storage,
    shard: ShardId,
    id: &DeviceId,
) -> Result<Vec<TagHistory>, Error> {
    let [start, end] = [0, 1].map(|byte| keys::with(shard, &[id.as_str().as_bytes(), &[byte]]));
    scan(storage, start..end, ScanLimit::NONE)
}

/// The next histories of a shard, by id and generation. Empty: there are no more.
pub(crate) fn page(
    storage: &dyn Storage,
    shard: ShardId,
    after: Option<(&DeviceId, GenerationId)>,
) -> Result<Vec<TagHistory>, Error> {
    let mut range = keys::shard(shard);
    if let Some((id, generation)) = after {
        range.start = [key(shard, id, generation), vec![0]].concat();
    }
    scan(storage, range, AT_ONCE)
}

/// An empty history is deleted.
pub(crate) fn write(shard: ShardId, history: &TagHistory) -> Write {
    let value = (!history.is_empty()).then(|| record::encode(history));
    Write::set(Table::TagHistory, key(shard, &history.device, history.generation), value)
}

/// Whether a change of tags may have moved an identity between scopes. Its device or its gateway may have been the one to change.
pub(crate) fn may_have_moved(identity: &Device) -> bool {
    identity.retagged.is_some() || !Scope::above(&identity.id).is_empty()
}

/// Where the past of an identity begins for all of these scopes that cover it: at its history cutoff, or at its last arrival in one.
pub(crate) fn start<'a>(
    storage: &dyn Storage,
    shard: ShardId,
    scopes: impl IntoIterator<Item = &'a Scope>,
    identity: &Device,
) -> Result<HistoryCutoff, Error> {
    let mut start = state::history_cutoff(storage, shard, identity)?;
    if !may_have_moved(identity) {
        return Ok(start);
    }
    let owner = identity.id.owner();
    let Some(own) = tagged(storage, shard, &owner)? else { return Ok(start) };
    let mut gateways = Vec::new();
    if let Some(gateway) = owner.gateway() {
        let deleted = of_id(storage, shard, &gateway)?.into_iter();
        gateways.extend(deleted.filter_map(|it| Some((it.clone(), it.deleted?.tags))));
        gateways.sort_by_key(|(it, _): &Tagged| it.deleted.as_ref().map(|last| last.at));
        gateways.extend(tagged(storage, shard, &gateway)?);
    }
    for scope in scopes {
        let arrival = arrival(scope, &own, &gateways);
        if !arrival.hides_nothing() && state::is_covered(storage, shard, scope, &owner)? {
            start = start.below(arrival);
        }
    }
    Ok(start)
}

fn tagged(storage: &dyn Storage, shard: ShardId, id: &DeviceId) -> Result<Option<Tagged>, Error> {
    let records = state::twin(storage, shard, id)?.zip(state::device(storage, shard, id)?);
    records.map(|(twin, device)| Ok((of(storage, shard, &device)?, twin.tags))).transpose()
}
