//! Stores the corrections of readings, by device and offset. One expires when the stream has no earlier item.

use std::collections::BTreeMap;
use std::ops::Range;

use drover_core::ids::{DeviceId, Offset, ShardId};
use drover_core::message::StoredMessage;
use drover_core::readings::corrections::{self, Correction, Corrections, Filter};

use crate::storage::records::state::decoded;
use crate::storage::scan::{for_each, parsing_turn};
use crate::storage::{Error, Storage, Table, Write, keys};
use crate::wire::message::Content;
use crate::wire::record;

const PREFIX: u8 = 0x15;

fn keys_of(shard: ShardId, device: &DeviceId) -> Range<Vec<u8>> {
    let key = |end: u8| keys::with(shard, &[&[PREFIX], device.as_str().as_bytes(), &[end]]);
    key(0)..key(1)
}

fn key(shard: ShardId, device: &DeviceId, offset: Offset) -> Vec<u8> {
    [&keys_of(shard, device).start[..], &offset.get().to_be_bytes()].concat()
}

fn scan(
    storage: &dyn Storage,
    keys: Range<Vec<u8>>,
) -> Result<BTreeMap<DeviceId, Corrections>, Error> {
    let mut all = BTreeMap::<DeviceId, Corrections>::new();
    for_each(storage, Table::StreamNote, keys, |(_, value)| {
        let (device, correction): (DeviceId, Correction) =
            decoded("a correction", record::decode(value))?;
        all.entry(device).or_default().0.push(correction);
        Ok(())
    })?;
    Ok(all)
}

pub(crate) fn of_shard(
    storage: &dyn Storage,
    shard: ShardId,
) -> Result<BTreeMap<DeviceId, Corrections>, Error> {
    scan(storage, keys::with(shard, &[&[PREFIX]])..keys::with(shard, &[&[PREFIX + 1]]))
}

pub(crate) fn of(
    storage: &dyn Storage,
    shard: ShardId,
    device: &DeviceId,
) -> Result<Corrections, Error> {
    Ok(scan(storage, keys_of(shard, device))?.remove(device).unwrap_or_default())
}

pub(crate) fn put(shard: ShardId, device: &DeviceId, correction: &Correction) -> Write {
    let (key, value) =
        (key(shard, device, correction.offset), record::encode(&(device, correction)));
    Write::Put { table: Table::StreamNote, key, value }
}

pub(crate) fn erase(shard: ShardId, device: &DeviceId) -> Write {
    Write::DeleteRange { table: Table::StreamNote, range: keys_of(shard, device) }
}

/// The writes that go with a cut of all items before an offset.
pub(crate) fn expire(
    storage: &dyn Storage,
    shard: ShardId,
    before: Offset,
) -> Result<Vec<Write>, Error> {
    let mut writes = Vec::new();
    for (device, Corrections(all)) in of_shard(storage, shard)? {
        let expired = all.iter().filter(|it| it.offset < before);
        writes.extend(
            expired.map(|it| Write::set(Table::StreamNote, key(shard, &device, it.offset), None)),
        );
    }
    Ok(writes)
}

/// Adds a property to this copy of a message, so that `Content::samples` leaves out its deleted readings.
pub(crate) fn mark(filter: &Filter<'_>, stored: &mut StoredMessage) {
    if filter.is_empty() || !stored.source.has_samples() {
        return;
    }
    let _turn = parsing_turn(stored);
    let Ok(mut content) = Content::decode(stored.message.clone()) else { return };
    let mut samples = content.samples_with_repeats(stored.at, stored.source);
    let times: Vec<_> = samples.iter().map(|sample| sample.time).collect();
    let applied = filter.hide(stored, &mut samples, &mut |_, _, _| {});
    if !applied.is_empty() {
        let deleted = corrections::property(&applied, &times);
        content.system.push((corrections::PROPERTY.to_owned(), Some(deleted)));
        stored.message = content.encode();
    }
}

/// The same for the messages of one device.
pub(crate) fn mark_all(
    storage: &dyn Storage,
    shard: ShardId,
    messages: &mut [StoredMessage],
) -> Result<(), Error> {
    if let Some(first) = messages.first() {
        let corrections = of(storage, shard, &first.device)?;
        let filter = corrections.filter();
        for stored in messages {
            mark(&filter, stored);
        }
    }
    Ok(())
}
