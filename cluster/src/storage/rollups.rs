//! Stores the hourly rollups of readings: one record for each device and day.
//!
//! Each replica adds the samples of a segment before it puts the segment in place. A record knows up to which offset it is
//! complete, so a sealing that is repeated counts nothing twice.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::ops::{ControlFlow, Range};

use drover_core::ids::{DeviceId, GenerationId, LogTime, Offset, ShardId};
use drover_core::message::StoredMessage;
use drover_core::readings;
use drover_core::readings::rollup::{DAY_MS, Day, Hours};
use drover_core::readings::samples::Sample;

use super::scan::for_each;
use super::segments::SealState;
use super::state::decoded;
use super::{Batch, Error, Order, Record, ScanLimit, Storage, Table, Write, keys};
use crate::wire::record;

/// Devices that one call of [`expire`] looks at.
const EXPIRED_AT_ONCE: usize = 256;
/// More days than telemetry can span. Only imports fill them.
const OPEN_DAYS_MAX: usize = 100;
/// The length of a key after the device id and its zero byte: the day and the generation.
const PLACE_BYTES: usize = 12;

/// The rollups of one day.
#[derive(Debug)]
pub struct Stored {
    pub midnight: LogTime,
    pub generation: GenerationId,
    pub day: Day,
}

fn day_of(time: LogTime) -> u32 {
    (time.get() / DAY_MS).try_into().unwrap_or(u32::MAX)
}

fn key(shard: ShardId, device: &DeviceId, day: u32, generation: u64) -> Vec<u8> {
    keys::with(
        shard,
        &[device.as_str().as_bytes(), &[0], &day.to_be_bytes(), &generation.to_be_bytes()],
    )
}

/// The keys of the days that overlap a period.
fn between(shard: ShardId, device: &DeviceId, times: &Range<LogTime>) -> Range<Vec<u8>> {
    key(shard, device, day_of(times.start), 0)
        ..key(shard, device, day_of(times.end.minus_ms(1)), u64::MAX)
}

fn place(key: &[u8]) -> Result<(u32, u64), Error> {
    let place = key
        .split_last_chunk()
        .and_then(|(rest, generation)| Some((rest.last_chunk()?, generation)));
    let (day, generation) =
        place.ok_or_else(|| Error::Corrupt { what: "the key of a rollup is malformed".into() })?;
    Ok((u32::from_be_bytes(*day), u64::from_be_bytes(*generation)))
}

fn stored((key, value): Record) -> Result<Stored, Error> {
    let (day, generation) = place(&key)?;
    let midnight = LogTime::new(u64::from(day) * DAY_MS);
    Ok(Stored {
        midnight,
        generation: GenerationId::new(generation),
        day: decoded("a rollup", record::decode(value))?,
    })
}

/// Folds the days of a device that overlap a period, oldest first. Also returns the offset from which the device's samples of
/// these days are not in them.
pub fn fold<T: Default>(
    storage: &dyn Storage,
    shard: ShardId,
    device: &DeviceId,
    times: &Range<LogTime>,
    add: impl Fn(&mut T, Stored),
) -> Result<(T, Offset), Error> {
    let mut known = SealState::of(storage, shard)?.until;
    loop {
        let (mut folded, mut until) = (T::default(), known);
        for_each(storage, Table::Rollup, between(shard, device, times), |found| {
            let found = stored(found)?;
            until = until.max(found.day.until);
            add(&mut folded, found);
            Ok(())
        })?;
        // Otherwise a sealing may have written the device's days while they were read.
        if std::mem::replace(&mut known, until) == until {
            return Ok((folded, until));
        }
    }
}

/// Up to `count` days of a device that overlap a period, from either end.
pub fn some(
    storage: &dyn Storage,
    shard: ShardId,
    device: &DeviceId,
    times: &Range<LogTime>,
    order: Order,
    count: usize,
) -> Result<Vec<Stored>, Error> {
    if times.is_empty() {
        return Ok(Vec::new());
    }
    let found = storage.scan(
        Table::Rollup,
        between(shard, device, times),
        order,
        ScanLimit::records(count),
    )?;
    found.into_iter().map(stored).collect()
}

/// The write that deletes all rollups of one device or module.
pub fn erase(shard: ShardId, device: &DeviceId) -> Write {
    let range = between(shard, device, &(LogTime::default()..LogTime::new(u64::MAX)));
    Write::DeleteRange { table: Table::Rollup, range }
}

/// Deletes the days before a time, of some devices from a key on. Returns where to go on; `None` after the last device.
pub fn expire(
    storage: &dyn Storage,
    shard: ShardId,
    before: LogTime,
    from: Option<Vec<u8>>,
) -> Result<Option<Vec<u8>>, Error> {
    let mut left = keys::shard(shard);
    left.start = from.unwrap_or(left.start);
    for _ in 0..EXPIRED_AT_ONCE {
        let first =
            storage.scan(Table::Rollup, left.clone(), Order::Ascending, ScanLimit::records(1))?;
        let Some((key, _)) = first.first() else { return Ok(None) };
        let device = &key[..key.len().saturating_sub(PLACE_BYTES)];
        if place(key)?.0 < day_of(before) {
            let old = key.to_vec()..[device, &day_of(before).to_be_bytes()].concat();
            let old = storage.scan(
                Table::Rollup,
                old,
                Order::Ascending,
                ScanLimit::records(EXPIRED_AT_ONCE),
            )?;
            let writes = old
                .iter()
                .map(|(key, _)| Write::Delete { table: Table::Rollup, key: key.to_vec() });
            storage.write(Batch { writes: writes.collect() })?;
        } else {
            left.start = [device, &[0xff; PLACE_BYTES]].concat();
        }
    }
    Ok(Some(left.start))
}

/// Adds the samples of a segment to the stored rollups. The samples of a device come one after the other.
pub(super) struct Roller<'a> {
    storage: &'a dyn Storage,
    shard: ShardId,
    /// The messages that are not in the rollups yet.
    offsets: Range<Offset>,
    device: Option<DeviceId>,
    /// The days of that device that have samples here, by day and generation.
    days: BTreeMap<(u32, u64), Day>,
    /// What is not yet merged into those days.
    open: BTreeMap<(u32, u64), BTreeMap<String, Hours>>,
    /// The writes of each former device.
    writes: Result<Vec<Vec<Write>>, Error>,
}

impl<'a> Roller<'a> {
    pub(super) fn new(storage: &'a dyn Storage, shard: ShardId, offsets: Range<Offset>) -> Self {
        Self {
            storage,
            shard,
            offsets,
            device: None,
            days: BTreeMap::new(),
            open: BTreeMap::new(),
            writes: Ok(Vec::new()),
        }
    }

    pub(super) fn add(&mut self, stored: &StoredMessage, sample: &Sample) {
        if self.offsets.contains(&stored.offset)
            && let Err(error) = self.try_add(stored, sample)
        {
            self.writes = Err(error);
        }
    }

    fn try_add(&mut self, stored: &StoredMessage, sample: &Sample) -> Result<(), Error> {
        if self.device.as_ref() != Some(&stored.device) {
            self.close_device();
            self.device = Some(stored.device.clone());
        }
        let place = (day_of(sample.time), stored.generation.get());
        if self.open.len() >= OPEN_DAYS_MAX && !self.open.contains_key(&place) {
            self.close_days();
        }
        let day = match self.days.entry(place) {
            Entry::Occupied(day) => day.into_mut(),
            Entry::Vacant(entry) => {
                let found = self
                    .storage
                    .get(Table::Rollup, &key(self.shard, &stored.device, place.0, place.1))?;
                let found = found.map(|value| decoded("a rollup", record::decode(value)));
                entry.insert(found.transpose()?.unwrap_or_default())
            }
        };
        if stored.offset >= day.until {
            let open = self.open.entry(place).or_default();
            readings::visit(&sample.values, &mut |name, value| {
                if let Some(hours) = open.get_mut(name) {
                    hours.add(sample.time, value);
                } else if day.admit(name) {
                    open.entry(name.to_owned()).or_default().add(sample.time, value);
                }
                ControlFlow::Continue(())
            });
        }
        Ok(())
    }

    fn close_days(&mut self) {
        for (place, names) in std::mem::take(&mut self.open) {
            let Some(day) = self.days.get_mut(&place) else { continue };
            for (name, hours) in names {
                day.merge(&name, hours);
            }
        }
    }

    fn close_device(&mut self) {
        self.close_days();
        let (Some(device), Ok(writes)) = (&self.device, &mut self.writes) else { return };
        let write = |((number, generation), mut day): ((u32, u64), Day)| {
            day.until = day.until.max(self.offsets.end);
            Write::Put {
                table: Table::Rollup,
                key: key(self.shard, device, number, generation),
                value: record::encode(&day),
            }
        };
        writes.push(std::mem::take(&mut self.days).into_iter().map(write).collect());
    }

    /// The writes of each device. Readers rely on those of one device being in one batch.
    pub(super) fn finish(mut self) -> Result<Vec<Vec<Write>>, Error> {
        self.close_device();
        self.writes
    }
}
