//! Stores the hourly rollups of readings in files, with one record for each device and day.
//!
//! A file has the rollups of a range of offsets, and enters the manifest together with their segment. A late sample is in a later
//! file than the rest of its day, so a reader merges the records of all files that have the day.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::ops::{ControlFlow, Range};

use bytes::Bytes;
use drover_core::ids::{DeviceId, GenerationId, LogTime, Offset, ShardId};
use drover_core::message::{Sources, StoredMessage};
use drover_core::mutants::{Mutation, is_planted};
use drover_core::readings;
use drover_core::readings::rollup::{DAY_MS, Day, Hours};
use drover_core::readings::samples::Sample;
use drover_core::shard_operations::{Replace, Replacement};
use drover_proto::record::{Pair, Rollups};
use prost::Message as _;

use super::files::{self, Checked, blocks};
use super::segments::seal::Encoded;
use super::stream::between_cuts;
use super::{Error, Order, ScanLimit, Storage, Table, Write, extents, keys};
use crate::wire::history::{FileKind, FileName};
use crate::wire::record;

/// More days than telemetry can span. Only imports fill them.
const OPEN_DAYS_MAX: usize = 100;
/// The days that [`fold`] holds at a time.
const DAYS_AT_ONCE: usize = 512;

/// The number of a day since 1970, and a generation of the device.
type Place = (u32, u64);

/// The rollups of one day.
#[derive(Debug)]
pub struct Stored {
    pub midnight: LogTime,
    pub generation: GenerationId,
    pub day: Day,
}

pub(super) fn day_of(time: LogTime) -> u32 {
    (time.get() / DAY_MS).try_into().unwrap_or(u32::MAX - 1)
}

fn key(device: &DeviceId, (day, generation): Place) -> Vec<u8> {
    [device.as_str().as_bytes(), &[0], &day.to_be_bytes(), &generation.to_be_bytes()].concat()
}

/// The device and the place in a key.
fn parts_of(key: &[u8]) -> (&[u8], Place) {
    let (rest, generation) = key.split_last_chunk().unwrap_or((key, &[0; 8]));
    let (rest, [_, day @ ..]) = rest.split_last_chunk().unwrap_or((rest, &[0; 5]));
    (rest, (u32::from_be_bytes(*day), u64::from_be_bytes(*generation)))
}

pub(super) fn decode(value: Bytes) -> Result<Rollups, Error> {
    let corrupt = |error| Error::Corrupt { what: format!("a record of rollups: {error}") };
    Rollups::decode(value).map_err(corrupt)
}

pub(super) fn file_of(shard: ShardId, record: &Rollups) -> Checked {
    let (offsets, times) = (record.first..record.end, [record.first_at_ms, record.last_at_ms]);
    Checked::new(shard, FileKind::Rollups, offsets, times, record.file.as_ref())
}

/// The records of all files, by offset.
pub(super) fn manifest(storage: &dyn Storage, shard: ShardId) -> Result<Vec<Rollups>, Error> {
    let all = storage.scan(Table::Rollup, keys::shard(shard), Order::Ascending, ScanLimit::NONE)?;
    all.into_iter().map(|(_, value)| decode(value)).collect()
}

/// Reads the rollups of one device.
struct Reader<'a> {
    storage: &'a dyn Storage,
    shard: ShardId,
    device: &'a DeviceId,
}

impl Reader<'_> {
    /// The files that may have the device.
    fn files(&self) -> Result<Vec<Rollups>, Error> {
        let hull = extents::hull(self.storage, self.shard, [self.device], Sources::SAMPLES)?;
        let mut all =
            if hull.is_empty() { Vec::new() } else { manifest(self.storage, self.shard)? };
        all.retain(|file| file.first < hull.end.get() && hull.start.get() < file.end);
        Ok(all)
    }

    /// The records of these days, merged from all files.
    fn days(&self, files: &[Rollups], days: Range<u32>) -> Result<BTreeMap<Place, Day>, Error> {
        let [start, end] = [days.start, days.end].map(|day| key(self.device, (day, 0)));
        let mut all = BTreeMap::<Place, Day>::new();
        for record in files.iter().filter(|it| it.first_day < days.end && days.start <= it.last_day)
        {
            if record.erased.iter().any(|erased| erased == self.device.as_str()) {
                continue;
            }
            let file = file_of(self.shard, record);
            for Pair { key, value } in file.scan(self.storage.files(), &start[..]..&end[..])? {
                let day = record::decode(value).map_err(|error| file.malformed(error))?;
                all.entry(parts_of(&key).1).or_default().absorb(day);
            }
        }
        Ok(all)
    }

    /// Shows the days that overlap a period, from either end. It reads `at_once` days of the calendar at first.
    fn visit(
        &self,
        times: &Range<LogTime>,
        order: Order,
        at_once: usize,
        look: &mut dyn FnMut(Stored) -> ControlFlow<()>,
    ) -> Result<(), Error> {
        let mut files = if times.is_empty() { Vec::new() } else { self.files()? };
        let mut left = day_of(times.start)..day_of(times.end.minus_ms(1)).saturating_add(1);
        let mut width = at_once.clamp(1, DAYS_AT_ONCE) as u32;
        loop {
            files.retain(|file| file.first_day < left.end && left.start <= file.last_day);
            let first = files.iter().map(|file| file.first_day).min().unwrap_or_default();
            let end = files.iter().map(|file| file.last_day + 1).max().unwrap_or_default();
            let (start, end) = (left.start.max(first), left.end.min(end));
            if start >= end {
                return Ok(());
            }
            let taken = width.min(end - start);
            let days;
            (days, left) = match order {
                Order::Ascending => (start..start + taken, start + taken..end),
                Order::Descending => (end - taken..end, start..end - taken),
            };
            let mut found = Vec::from_iter(self.days(&files, days)?);
            if order == Order::Descending {
                found.reverse();
            }
            for ((number, generation), day) in found {
                let midnight = LogTime::new(u64::from(number) * DAY_MS);
                if look(Stored { midnight, generation: GenerationId::new(generation), day })
                    .is_break()
                {
                    return Ok(());
                }
            }
            width = (2 * width).min(DAYS_AT_ONCE as u32);
        }
    }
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
    between_cuts(storage, shard, |view| {
        let mut folded = T::default();
        Reader { storage, shard, device }.visit(
            times,
            Order::Ascending,
            DAYS_AT_ONCE,
            &mut |day| {
                add(&mut folded, day);
                ControlFlow::Continue(())
            },
        )?;
        Ok((folded, view.sealed.until))
    })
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
    between_cuts(storage, shard, |_| {
        let mut found = Vec::new();
        Reader { storage, shard, device }.visit(times, order, count, &mut |day| {
            found.push(day);
            if found.len() < count { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        })?;
        Ok(found)
    })
}

/// Fails if this node lacks a file that may have the device. An erasure could not write that file anew.
pub(super) fn check_present(
    storage: &dyn Storage,
    shard: ShardId,
    device: &DeviceId,
) -> Result<(), Error> {
    let all = Reader { storage, shard, device }.files()?;
    let mut all = all.iter().map(|record| file_of(shard, record).listed);
    let missing = all.find(|file| !storage.files().has(&file.name));
    missing.map_or(Ok(()), |file| Err(Error::Missing(Box::new(file))))
}

/// The writes that hide the rollups of these devices, until their files are written anew.
pub(crate) fn erase<'a>(
    storage: &dyn Storage,
    shard: ShardId,
    devices: impl IntoIterator<Item = &'a DeviceId>,
) -> Result<Vec<Write>, Error> {
    let mut changed = BTreeMap::new();
    for device in devices {
        for file in (Reader { storage, shard, device }).files()? {
            changed.entry(file.first).or_insert(file).erased.push(device.as_str().to_owned());
        }
    }
    let write = |file: Rollups| {
        let key = keys::chunk(shard, Offset::new(file.first));
        Write::Put { table: Table::Rollup, key, value: file.encode_to_vec().into() }
    };
    Ok(changed.into_values().map(write).collect())
}

/// Makes one file of adjacent ones, without erased devices and without the days before `first_day`.
pub(super) fn merge(
    storage: &dyn Storage,
    shard: ShardId,
    version: u64,
    sources: &[Rollups],
    first_day: u32,
) -> Result<Encoded, Error> {
    let Some((first, last)) = sources.first().zip(sources.last()) else {
        return Ok(Encoded::default());
    };
    let mut days = BTreeMap::<Bytes, Day>::new();
    for source in sources.iter().filter(|source| source.last_day >= first_day) {
        let file = file_of(shard, source);
        for Pair { key, value } in file.all(storage.files())? {
            let (device, (day, _)) = parts_of(&key);
            let is_erased = source.erased.iter().any(|it| it.as_bytes() == device);
            if day >= first_day && (!is_erased || is_planted(Mutation::ErasedRollupsStay)) {
                let day = record::decode(value).map_err(|error| file.malformed(error))?;
                days.entry(key).or_default().absorb(day);
            }
        }
    }
    let days = days.into_iter().map(|(key, day)| Pair { key, value: record::encode(&day) });
    let offsets = Offset::new(first.first)..Offset::new(last.end);
    let mut encoded =
        encode(shard, offsets, version, [first.first_at_ms, last.last_at_ms], days.collect());
    // The file had none of the erased devices, so it keeps its name and no replica fetches it again.
    if let ([source], [(name, _)], Some(part)) =
        (sources, &encoded.files[..], &mut encoded.replace.rollups)
        && file_of(shard, source).listed.name.sha256 == name.sha256
    {
        part.record = Rollups { erased: Vec::new(), ..source.clone() }.encode_to_vec().into();
        encoded.files.clear();
    }
    Ok(encoded)
}

/// `days` are sorted by key. Without any, there is no file.
fn encode(
    shard: ShardId,
    offsets: Range<Offset>,
    version: u64,
    times_ms: [u64; 2],
    days: Vec<Pair>,
) -> Encoded {
    let (mut record, mut files) = (Bytes::new(), Vec::new());
    let numbers = days.iter().map(|day| parts_of(&day.key).1.0);
    if let Some((first_day, last_day)) = numbers.clone().min().zip(numbers.max()) {
        let (bytes, directory) = blocks::encode(&days, 0);
        let name = FileName::of(shard, offsets.clone(), version, FileKind::Rollups, &bytes);
        let rollups = Rollups {
            first: offsets.start.get(),
            end: offsets.end.get(),
            first_at_ms: times_ms[0],
            last_at_ms: times_ms[1],
            file: Some(files::describe(&name, &bytes, directory)),
            first_day,
            last_day,
            day_bytes: days.iter().map(|day| day.encoded_len() as u64).sum(),
            erased: Vec::new(),
        };
        (record, files) = (rollups.encode_to_vec().into(), vec![(name, bytes.into())]);
    }
    let replace =
        Replace { version, rollups: Some(Replacement { offsets, record }), ..Replace::default() };
    Encoded { replace, files, days, messages: Vec::new() }
}

/// Makes the rollups of a new segment. The samples of a device come one after the other.
pub(super) struct Roller<'a> {
    storage: &'a dyn Storage,
    shard: ShardId,
    /// The messages that are not in the rollups yet.
    offsets: Range<Offset>,
    earlier: Vec<Rollups>,
    device: Option<DeviceId>,
    /// The days of that device that have samples here.
    days: BTreeMap<Place, Rolled>,
    /// What is not yet merged into those days.
    open: BTreeMap<Place, BTreeMap<String, Hours>>,
    /// The records of the former devices.
    done: Result<Vec<Pair>, Error>,
}

#[derive(Default)]
struct Rolled {
    added: Day,
    /// The day in earlier files, which decides which names have room.
    known: Day,
    /// Why that could not be read. It matters only if some name has no room.
    unknown: Option<Error>,
}

impl<'a> Roller<'a> {
    pub(super) fn new(
        storage: &'a dyn Storage,
        shard: ShardId,
        offsets: Range<Offset>,
    ) -> Result<Self, Error> {
        let mut earlier = manifest(storage, shard)?;
        earlier.retain(|file| file.end <= offsets.start.get());
        let (device, days, open) = Default::default();
        Ok(Self { storage, shard, offsets, earlier, device, days, open, done: Ok(Vec::new()) })
    }

    pub(super) fn add(&mut self, stored: &StoredMessage, sample: &Sample) {
        if !self.offsets.contains(&stored.offset) {
            return;
        }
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
                let reader =
                    Reader { storage: self.storage, shard: self.shard, device: &stored.device };
                let day = entry.insert(Rolled::default());
                match reader.days(&self.earlier, place.0..place.0 + 1) {
                    Ok(mut days) => day.known = days.remove(&place).unwrap_or_default(),
                    Err(error) => day.unknown = Some(error),
                }
                day
            }
        };
        let open = self.open.entry(place).or_default();
        readings::visit(&sample.values, &mut |name, value| {
            if let Some(hours) = open.get_mut(name) {
                hours.add(sample.time, value);
            } else if day.known.admit(name) {
                open.entry(name.to_owned()).or_default().add(sample.time, value);
            }
            ControlFlow::Continue(())
        });
    }

    fn close_days(&mut self) {
        for (place, names) in std::mem::take(&mut self.open) {
            let Some(day) = self.days.get_mut(&place) else { continue };
            for (name, hours) in names {
                day.added.merge(&name, hours);
            }
        }
    }

    fn close_device(&mut self) {
        self.close_days();
        let Some(device) = &self.device else { return };
        for (place, Rolled { mut added, known, unknown }) in std::mem::take(&mut self.days) {
            (added.until, added.has_others) = (self.offsets.end, known.has_others);
            if let Some(error) = unknown.filter(|_| known.has_others) {
                self.done = Err(error);
            } else if let Ok(done) = &mut self.done {
                done.push(Pair { key: key(device, place).into(), value: record::encode(&added) });
            }
        }
    }

    pub(super) fn finish(mut self, version: u64, times_ms: [u64; 2]) -> Result<Encoded, Error> {
        self.close_device();
        let mut days = self.done?;
        days.sort_by(|one, other| one.key.cmp(&other.key));
        let mut encoded = encode(self.shard, self.offsets, version, times_ms, days);
        encoded.replace.rollups.take_if(|part| part.record.is_empty());
        Ok(encoded)
    }
}
