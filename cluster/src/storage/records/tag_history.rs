//! Reads and writes the former tags of a shard's devices, in `Table::TagHistory`.
//!
//! Read a twin before its history. A history that is newer than the twin still gives the right past.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use drover_core::definitions::{Scope, TagsAbove};
use drover_core::device::Device;
use drover_core::history_cutoff::HistoryCutoff;
use drover_core::ids::{DeviceId, GenerationId, ShardId};
use drover_core::tag_history::{Moment, TagHistory, Tagged, arrival};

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

/// Where the past of an identity begins for scopes that cover it: at its history cutoff, or at its last arrival in one of them.
pub(crate) fn start<'a>(
    storage: &dyn Storage,
    shard: ShardId,
    scopes: impl IntoIterator<Item = &'a Scope>,
    identity: &Device,
) -> Result<HistoryCutoff, Error> {
    let cutoff = state::history_cutoff(storage, shard, identity)?;
    let Some((own, gateways)) = deciding(storage, shard, identity)? else { return Ok(cutoff) };
    let arrivals = scopes.into_iter().map(|scope| arrival(scope, &own, &gateways));
    Ok(arrivals.fold(cutoff, HistoryCutoff::below))
}

/// The same for work whose results any scope may read. `scopes` runs only if a tag has changed.
pub(crate) fn start_for_any(
    storage: &dyn Storage,
    shard: ShardId,
    scopes: impl FnOnce() -> Vec<Scope>,
    identity: &Device,
) -> Result<HistoryCutoff, Error> {
    let cutoff = state::history_cutoff(storage, shard, identity)?;
    let Some((own, gateways)) = deciding(storage, shard, identity)? else { return Ok(cutoff) };
    let present = gateways.iter().filter(|(it, _)| it.deleted.is_none());
    let above: TagsAbove =
        present.map(|(it, tags)| (it.device.clone(), Arc::clone(tags))).collect();
    let covering = scopes().into_iter().filter(|it| it.covers_with(&own.0.device, &own.1, &above));
    Ok(covering.map(|scope| arrival(&scope, &own, &gateways)).fold(cutoff, HistoryCutoff::below))
}

/// All starts that the past of an identity can have for some scope.
pub(crate) fn possible_starts(
    storage: &dyn Storage,
    shard: ShardId,
    identity: &Device,
) -> Result<Vec<HistoryCutoff>, Error> {
    let mut starts = vec![state::history_cutoff(storage, shard, identity)?];
    if let Some((own, gateways)) = deciding(storage, shard, identity)? {
        starts.extend(
            gateways.iter().chain([&own]).flat_map(|(it, _)| it.moves()).map(Moment::start),
        );
    }
    Ok(starts)
}

/// The arguments of [`arrival`] for an identity, whose device decides if it is a module. `None`: no tag has changed.
fn deciding(
    storage: &dyn Storage,
    shard: ShardId,
    identity: &Device,
) -> Result<Option<(Tagged, Vec<Tagged>)>, Error> {
    let (owner, mut gateways) = (identity.id.owner(), Vec::<Tagged>::new());
    if let Some(gateway) = owner.gateway() {
        let all = of_id(storage, shard, &gateway)?;
        if all.is_empty() && identity.retagged.is_none() && !identity.id.is_module() {
            return Ok(None);
        }
        gateways.extend(all.into_iter().filter_map(|it| Some((it.clone(), it.deleted?.tags))));
        gateways.sort_by_key(|(it, _)| it.deleted.as_ref().map(|last| last.at));
        gateways.extend(tagged(storage, shard, &gateway)?);
    } else if identity.retagged.is_none() && !identity.id.is_module() {
        return Ok(None);
    }
    let own = tagged(storage, shard, &owner)?;
    let has_changed = own.iter().chain(&gateways).any(|(it, _)| !it.is_empty());
    Ok(own.filter(|_| has_changed).map(|own| (own, gateways)))
}

fn tagged(storage: &dyn Storage, shard: ShardId, id: &DeviceId) -> Result<Option<Tagged>, Error> {
    let records = state::twin(storage, shard, id)?.zip(state::device(storage, shard, id)?);
    records.map(|(twin, device)| Ok((of(storage, shard, &device)?, twin.tags))).transpose()
}
