//! Stores the hourly rollups of readings in files, with one record for each device and day.
//!
//! A file has the rollups of a range of offsets, and enters the manifest with their segment or before it.
//! A late sample is in a later file than the rest of its day, so a reader merges the records of all files that have the day.

mod rebuild;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{ControlFlow, Range};

use bytes::Bytes;
use drover_core::history_cutoff::HistoryCutoff;
use drover_core::ids::{DeviceId, GenerationId, LogTime, Offset, ShardId};
use drover_core::message::{Sources, StoredMessage};
use drover_core::mutants::{Mutation, is_planted};
use drover_core::readings::boundaries::{RetentionBoundaries, Weigh, sender};
use drover_core::readings::corrections::Corrections;
use drover_core::readings::omissions::Omissions;
use drover_core::readings::rollup::{Admitted, DAY_MS, Day, OpenDay};
use drover_core::readings::samples::Sample;
use drover_core::shard_operations::{Replace, Replacement};
use drover_proto::record::{Pair, Rollups};
use prost::Message as _;

use super::readings::Subject;
use super::segments::encoded::Encoded;
use super::stream::between_truncations;
use super::{extents, omissions};
use crate::storage::engine::files::{self, Checked, blocks};
use crate::storage::records::state::{self, decoded};
use crate::storage::records::tag_history;
use crate::storage::scan::{for_each, id_in};
use crate::storage::{Error, Order, ScanLimit, Storage, Table, Write, keys};
use crate::wire::history::{FileKind, FileName};
use crate::wire::{Invalid, record};

/// The memory of the days that sealing has not encoded yet. The longest names of all days that telemetry can span need less.
const OPEN_BYTES_MAX: usize = 24 << 20;
/// Limits of the days that a reader holds at a time. It holds one day of any size.
const DAYS_AT_ONCE: usize = 512;
const BYTES_AT_ONCE: usize = 4 << 20;
/// Begins the keys of retention boundaries.
const BOUNDARIES: u8 = 0x12;
const EXPIRED: u8 = 0x14;

/// The number of a day since 1970, and a generation of the device.
type DayKey = (u32, u64);

/// The rollups of one day.
#[derive(Debug)]
pub struct Stored {
    pub midnight: LogTime,
    pub generation: GenerationId,
    pub day: Day,
}

/// The generation under which rollups have the postdated samples that a device hides from scopes (decision 109).
///
/// Generations are random, so no other device has it.
pub(super) fn hidden(generation: GenerationId) -> GenerationId {
    GenerationId::new(!generation.get())
}

/// The generation under which rollups have a sample, if the past of its device can have these starts.
fn generation_under(
    starts: &[HistoryCutoff],
    stored: &StoredMessage,
    sample: &Sample,
) -> GenerationId {
    // Scopes read no rollups from before a mark. So a later mark must not change the file, which a replica may make again (H2).
    let is_hidden = sample.postdated_from().is_some()
        && starts.iter().any(|start| stored.offset >= start.offset && start.hides(stored, sample));
    if is_hidden { hidden(stored.generation) } else { stored.generation }
}

pub(super) fn day_of(time: LogTime) -> u32 {
    (time.get() / DAY_MS).try_into().unwrap_or(u32::MAX - 1)
}

pub(super) fn midnight(day: u32) -> LogTime {
    LogTime::new(u64::from(day) * DAY_MS)
}

fn key(device: &DeviceId, (day, generation): DayKey) -> Vec<u8> {
    [device.as_str().as_bytes(), &[0], &day.to_be_bytes(), &generation.to_be_bytes()].concat()
}

/// The device and the place in a key.
fn parts_of(key: &[u8]) -> (&[u8], DayKey) {
    let (rest, generation) = key.split_last_chunk().unwrap_or((key, &[0; 8]));
    let (rest, [_, day @ ..]) = rest.split_last_chunk().unwrap_or((rest, &[0; 5]));
    (rest, (u32::from_be_bytes(*day), u64::from_be_bytes(*generation)))
}

fn device_in(key: &[u8]) -> Option<DeviceId> {
    DeviceId::from_key(str::from_utf8(parts_of(key).0).ok()?).ok()
}

fn boundary_key(shard: ShardId, sender: u64) -> Vec<u8> {
    keys::with(shard, &[&[BOUNDARIES], &sender.to_be_bytes()])
}

fn decode_boundary(value: Bytes) -> Result<(u64, u32), Error> {
    decoded("a retention boundary", record::decode(value))
}

/// The midnight before which a device has no rollups, for lack of room.
pub(crate) fn boundary(
    storage: &dyn Storage,
    shard: ShardId,
    device: &DeviceId,
) -> Result<LogTime, Error> {
    let found = storage.get(Table::StreamNote, &boundary_key(shard, sender(device)))?;
    let (_, day) = found.map(decode_boundary).transpose()?.unwrap_or_default();
    Ok(midnight(day))
}

pub(super) fn boundaries(
    storage: &dyn Storage,
    shard: ShardId,
) -> Result<RetentionBoundaries, Error> {
    let range = boundary_key(shard, 0)..keys::with(shard, &[&[BOUNDARIES + 1]]);
    let mut all = BTreeMap::new();
    for_each(storage, Table::StreamNote, range, |(_, value)| {
        let (sender, day) = decode_boundary(value)?;
        all.insert(sender, day);
        Ok(())
    })?;
    Ok(RetentionBoundaries(all))
}

pub(super) fn put_boundary(shard: ShardId, sender: u64, day: u32) -> Write {
    let (key, value) = (boundary_key(shard, sender), record::encode(&(sender, day)));
    Write::Put { table: Table::StreamNote, key, value }
}

/// The midnight before which rollups or losses have expired. It never falls, even if `retention.rollups_age` rises.
pub(crate) fn expired_before(storage: &dyn Storage, shard: ShardId) -> Result<LogTime, Error> {
    match storage.get(Table::StreamNote, &keys::with(shard, &[&[EXPIRED]]))? {
        Some(value) => decoded("the expiry of rollups", record::decode(value)),
        None => Ok(LogTime::default()),
    }
}

pub(super) fn put_expired_before(shard: ShardId, midnight: LogTime) -> Write {
    Write::set(Table::StreamNote, keys::with(shard, &[&[EXPIRED]]), Some(record::encode(&midnight)))
}

/// The writes that delete the retention boundaries up to a day. A retention boundary stays while a file may have days that it hides.
pub(super) fn expire_boundaries(
    storage: &dyn Storage,
    shard: ShardId,
    day: u32,
) -> Result<Vec<Write>, Error> {
    let day = manifest(storage, shard)?.iter().map(|file| file.first_day).fold(day, u32::min);
    let expired =
        boundaries(storage, shard)?.0.into_iter().filter(|(_, boundary)| *boundary <= day);
    Ok(expired
        .map(|(hash, _)| Write::set(Table::StreamNote, boundary_key(shard, hash), None))
        .collect())
}

/// The writes that delete the retention boundaries of erased devices. A retention boundary stays while its sender has other samples that need it.
pub(crate) fn erase_boundaries(
    storage: &dyn Storage,
    shard: ShardId,
    devices: &BTreeSet<DeviceId>,
    before: Offset,
) -> Result<Vec<Write>, Error> {
    let senders: BTreeMap<_, _> = devices.iter().map(|it| (it.family(), sender(it))).collect();
    let mut writes = Vec::new();
    for (family, hash) in senders {
        let own = boundary_key(shard, hash);
        if storage.get(Table::StreamNote, &own)?.is_none() {
            continue;
        }
        let mut is_needed = false;
        // The device, its modules and its children.
        for bounds in [[0, b' '], [b'/', b'/' + 1], [b'~', b'~' + 1]] {
            let [start, end] = bounds.map(|byte| keys::with(shard, &[family.as_bytes(), &[byte]]));
            for_each(storage, Table::Extent, start..end, |(key, value)| {
                let (source, extent) = extents::decode(value)?;
                let stays = extent.offsets.end > before || !devices.contains(&id_in(&key)?);
                is_needed |= source.has_samples() && stays;
                Ok(())
            })?;
        }
        if !is_needed {
            writes.push(Write::set(Table::StreamNote, own, None));
        }
    }
    Ok(writes)
}

/// Shows how the disk of a file is divided among its records. An unreadable file has nothing.
pub(super) fn weigh(storage: &dyn Storage, shard: ShardId, record: &Rollups, look: Weigh<'_>) {
    let file = file_of(shard, record);
    let all = file.all(storage.files()).unwrap_or_default();
    let sizes: Vec<_> = all.into_iter().map(|pair| (pair.key, pair.value.len() as u64)).collect();
    let total = sizes.iter().map(|(_, size)| size).sum::<u64>().max(1);
    let erased: BTreeSet<_> = record.erased.iter().map(String::as_str).collect();
    let (mut passed, mut shown) = (0_u64, 0);
    for (key, size) in sizes {
        // Rounding the running total keeps the sum exact.
        passed += size;
        let bytes = passed * file.listed.bytes / total - shown;
        shown += bytes;
        if let Some(device) = device_in(&key).filter(|it| !erased.contains(it.as_str())) {
            look(&device, parts_of(&key).1.0, bytes);
        }
    }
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

    /// The records of these days, merged from all files. If they take too much memory, `days` shrinks to those that come first.
    fn days(
        &self,
        files: &[Rollups],
        days: &mut Range<u32>,
        order: Order,
    ) -> Result<BTreeMap<DayKey, Day>, Error> {
        let (mut all, mut bytes) = (BTreeMap::<DayKey, Day>::new(), 0_usize);
        for record in files {
            let overlaps = record.first_day < days.end && days.start <= record.last_day;
            if !overlaps || record.erased.iter().any(|erased| erased == self.device.as_str()) {
                continue;
            }
            let [start, end] = [days.start, days.end].map(|day| key(self.device, (day, 0)));
            let file = file_of(self.shard, record);
            file.visit(self.storage.files(), &start[..]..&end[..], |pair| {
                let place = parts_of(&pair.key).1;
                if place.0 >= days.end {
                    return Ok(ControlFlow::Break(()));
                }
                if place.0 >= days.start {
                    let day = all.entry(place).or_default();
                    bytes -= day.bytes();
                    day.absorb(
                        record::decode(pair.value.clone()).map_err(|it| file.malformed(it))?,
                    );
                    bytes += day.bytes();
                }
                while bytes > BYTES_AT_ONCE && days.len() > 1 {
                    let last =
                        if order == Order::Ascending { days.next_back() } else { days.next() };
                    let last = last.unwrap_or_default();
                    let dropped = all.extract_if((last, 0)..=(last, u64::MAX), |_, _| true);
                    bytes -= dropped.map(|(_, day)| day.bytes()).sum::<usize>();
                }
                Ok(ControlFlow::Continue(()))
            })?;
        }
        all.retain(|_, day| !day.is_deleted());
        Ok(all)
    }

    /// Shows the days that overlap a period, from either end, and only from the files that begin `before` an offset.
    ///
    /// It reads `at_once` days of the calendar at first.
    fn visit(
        &self,
        before: Offset,
        times: &Range<LogTime>,
        order: Order,
        at_once: usize,
        look: &mut dyn FnMut(Stored) -> ControlFlow<()>,
    ) -> Result<(), Error> {
        let mut files = if times.is_empty() { Vec::new() } else { self.files()? };
        files.retain(|file| file.first < before.get());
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
            let mut days = match order {
                Order::Ascending => start..start + taken,
                Order::Descending => end - taken..end,
            };
            let mut found = Vec::from_iter(self.days(&files, &mut days, order)?);
            left = match order {
                Order::Ascending => days.end..end,
                Order::Descending => start..days.start,
            };
            if order == Order::Descending {
                found.reverse();
            }
            for ((number, generation), day) in found {
                let midnight = midnight(number);
                if look(Stored { midnight, generation: GenerationId::new(generation), day })
                    .is_break()
                {
                    return Ok(());
                }
            }
            width = (2 * (days.end - days.start)).min(DAYS_AT_ONCE as u32);
        }
    }
}

/// Folds the days of a device that overlap a period, oldest first. Also returns the offset from which the device's samples of
/// these days are not in them. There are no days before the device's retention boundary.
pub fn fold<T: Default>(
    storage: &dyn Storage,
    shard: ShardId,
    device: &DeviceId,
    times: &Range<LogTime>,
    add: impl Fn(&mut T, Stored),
) -> Result<(T, Offset), Error> {
    let add = |folded: &mut T, day: Stored| {
        add(folded, day);
        true
    };
    fold_while(storage, shard, device, times, Order::Ascending, usize::MAX, add)
}

/// The same from either end, for up to `count` days, and while `add` returns true.
pub fn fold_while<T: Default>(
    storage: &dyn Storage,
    shard: ShardId,
    device: &DeviceId,
    times: &Range<LogTime>,
    order: Order,
    count: usize,
    add: impl Fn(&mut T, Stored) -> bool,
) -> Result<(T, Offset), Error> {
    between_truncations(storage, shard, |view| {
        let (mut folded, mut seen) = (T::default(), 0);
        let times = times.start.max(boundary(storage, shard, device)?)..times.end;
        Reader { storage, shard, device }.visit(
            Offset::new(u64::MAX),
            &times,
            order,
            count,
            &mut |day| {
                seen += 1;
                let has_room = add(&mut folded, day) && seen < count;
                if has_room { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
            },
        )?;
        Ok((folded, view.sealed.rolled_until()))
    })
}

/// Shows the days of a device that overlap a period, as the files that begin before an offset have them.
pub(super) fn visit_before(
    &Subject { storage, shard, device, .. }: &Subject<'_>,
    before: Offset,
    times: &Range<LogTime>,
    mut look: impl FnMut(Stored),
) -> Result<(), Error> {
    Reader { storage, shard, device }.visit(
        before,
        times,
        Order::Ascending,
        usize::MAX,
        &mut |day| {
            look(day);
            ControlFlow::Continue(())
        },
    )
}

/// Up to `count` days of a device that overlap a period, from either end. One day can take megabytes.
pub fn some(
    storage: &dyn Storage,
    shard: ShardId,
    device: &DeviceId,
    times: &Range<LogTime>,
    order: Order,
    count: usize,
) -> Result<Vec<Stored>, Error> {
    let add = |found: &mut Vec<Stored>, day: Stored| {
        found.push(day);
        true
    };
    Ok(fold_while(storage, shard, device, times, order, count, add)?.0)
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

/// Makes one file of adjacent ones, without erased devices and without the days before `first_day` or a retention boundary.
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
    let (boundaries, mut days) = (boundaries(storage, shard)?, Vec::new());
    for source in sources.iter().filter(|source| source.last_day >= first_day) {
        let erased: BTreeSet<_> = source.erased.iter().map(String::as_bytes).collect();
        for pair in file_of(shard, source).all(storage.files())? {
            let (device, (day, _)) = parts_of(&pair.key);
            let is_erased = erased.contains(device) && !is_planted(Mutation::ErasedRollupsStay);
            let boundary = (!boundaries.0.is_empty())
                .then(|| device_in(&pair.key))
                .flatten()
                .map(|it| boundaries.day(&it));
            if day >= first_day.max(boundary.unwrap_or(0)) && !is_erased {
                days.push(pair);
            }
        }
    }
    let days = merged(days).map_err(|error| file_of(shard, first).malformed(error))?;
    let offsets = Offset::new(first.first)..Offset::new(last.end);
    let mut encoded = encode(shard, offsets, version, [first.first_at_ms, last.last_at_ms], days);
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

/// Sorts records, and makes one of those with the same key. It decodes one day at a time.
fn merged(mut days: Vec<Pair>) -> Result<Vec<Pair>, Invalid> {
    days.sort_by(|one, other| one.key.cmp(&other.key));
    for parts in days.chunk_by_mut(|one, next| one.key == next.key).filter(|it| it.len() > 1) {
        let mut day = Day::default();
        for part in &mut *parts {
            day.absorb(record::decode(std::mem::take(&mut part.value))?);
        }
        parts[0].value = record::encode(&day);
    }
    days.dedup_by(|next, one| next.key == one.key);
    Ok(days)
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

/// What sealing knows of the names in the earlier parts of a day. It matters only if a name has no room.
enum EarlierNames {
    Known,
    /// A file is lost, or was lost when another part was sealed.
    Lost,
    /// Another attempt or another node may read them.
    Unreadable(Error),
}

/// Makes the rollups of a new segment. The samples of a device come one after the other.
pub(super) struct Roller<'a> {
    storage: &'a dyn Storage,
    shard: ShardId,
    /// The messages that are not in the rollups yet.
    offsets: Range<Offset>,
    earlier: Vec<Rollups>,
    boundaries: RetentionBoundaries,
    device: Option<DeviceId>,
    /// Where the past of that device begins. It is read only for a postdated sample.
    start: Option<(GenerationId, Vec<HistoryCutoff>)>,
    /// Days of that device.
    open: BTreeMap<DayKey, (OpenDay, EarlierNames)>,
    open_bytes: usize,
    /// Where `done` has parts of that device's days.
    closed: BTreeSet<(DayKey, usize)>,
    done: Vec<Pair>,
    /// How many bytes `done` may still grow. `None`: it has grown too large.
    room: Option<usize>,
    failure: Option<Error>,
    /// See [`Job::has_notes`](super::segments::plan::Job::has_notes).
    has_notes: bool,
}

impl<'a> Roller<'a> {
    /// `bytes_max` limits the memory of the encoded records.
    pub(super) fn new(
        storage: &'a dyn Storage,
        shard: ShardId,
        offsets: Range<Offset>,
        bytes_max: usize,
        has_notes: bool,
    ) -> Result<Self, Error> {
        let mut earlier = manifest(storage, shard)?;
        earlier.retain(|file| file.end <= offsets.start.get());
        Ok(Self {
            storage,
            shard,
            offsets,
            earlier,
            boundaries: boundaries(storage, shard)?,
            device: None,
            start: None,
            open: BTreeMap::new(),
            open_bytes: 0,
            closed: BTreeSet::new(),
            done: Vec::new(),
            room: Some(bytes_max),
            failure: None,
            has_notes,
        })
    }

    pub(super) fn add(&mut self, stored: &StoredMessage, sample: &Sample) {
        if !self.offsets.contains(&stored.offset) || self.room.is_none() {
            return;
        }
        if self.device.as_ref() != Some(&stored.device) {
            self.close_days();
            self.closed.clear();
            (self.device, self.start) = (Some(stored.device.clone()), None);
        }
        let generation = match self.generation_of(stored, sample) {
            Ok(generation) => generation,
            Err(error) => {
                self.failure = Some(error);
                return;
            }
        };
        let place = (day_of(sample.time), generation.get());
        let is_open = self.open.contains_key(&place);
        if !is_open {
            if place.0 < self.boundaries.day(&stored.device) {
                return;
            }
            let day = self.open_day(&stored.device, place);
            self.open_bytes += day.0.bytes();
            self.open.insert(place, day);
        }
        if let Some((day, _)) = self.open.get_mut(&place) {
            self.open_bytes += day.add(sample, |_| true);
        }
        if self.open_bytes > OPEN_BYTES_MAX {
            self.closed.extend(self.open.keys().copied().zip(self.done.len()..));
            self.close_days();
        }
    }

    /// Adds the values that these messages have outside their ranges. It follows [`Self::add`].
    pub(super) fn add_omissions(&mut self, messages: &[StoredMessage]) {
        if !self.has_notes {
            return;
        }
        self.close_days();
        let (none, offsets) = (Corrections::default(), self.offsets.clone());
        let filter = none.filter();
        for own in messages.chunk_by(|one, next| one.device == next.device) {
            let (device, mut days) = (&own[0].device, BTreeMap::<DayKey, Omissions>::new());
            self.start = None;
            for stored in own.iter().filter(|it| offsets.contains(&it.offset)) {
                omissions::in_message(stored, &filter, &mut |sample, name, cause| match self
                    .generation_of(stored, sample)
                {
                    Ok(generation) => {
                        let place = (day_of(sample.time), generation.get());
                        days.entry(place).or_default().add_sample(sample, name, cause);
                    }
                    Err(error) => self.failure = Some(error),
                });
            }
            for (place, omitted) in days.split_off(&(self.boundaries.day(device), 0)) {
                let mut day = OpenDay::after(Admitted::default()).close(offsets.end);
                day.omit(omitted);
                let pair = Pair { key: key(device, place).into(), value: record::encode(&day) };
                self.room = self.room.and_then(|room| room.checked_sub(pair.encoded_len()));
                self.done.push(pair);
            }
        }
    }

    /// The hour of a postdated sample cannot tell its customer, so a hidden one gets a record of its own.
    fn generation_of(
        &mut self,
        stored: &StoredMessage,
        sample: &Sample,
    ) -> Result<GenerationId, Error> {
        let generation = stored.generation;
        if sample.postdated_from().is_none() {
            return Ok(generation);
        }
        if self.start.as_ref().is_none_or(|(known, _)| *known != generation) {
            self.start = Some((generation, self.start_of(&stored.device, generation)?));
        }
        Ok(self
            .start
            .as_ref()
            .map_or(generation, |(_, start)| generation_under(start, stored, sample)))
    }

    fn start_of(
        &self,
        id: &DeviceId,
        generation: GenerationId,
    ) -> Result<Vec<HistoryCutoff>, Error> {
        match state::device(self.storage, self.shard, id)?.filter(|it| it.generation == generation)
        {
            Some(device) => tag_history::possible_starts(self.storage, self.shard, &device),
            // An undelete may bring a mark back.
            None => {
                Ok(vec![HistoryCutoff { at: LogTime::new(u64::MAX), ..HistoryCutoff::default() }])
            }
        }
    }

    fn open_day(&self, device: &DeviceId, place: DayKey) -> (OpenDay, EarlierNames) {
        let reader = Reader { storage: self.storage, shard: self.shard, device };
        let mut days = place.0..place.0 + 1;
        let (mut known, earlier) = match reader.days(&self.earlier, &mut days, Order::Ascending) {
            Ok(mut found) => {
                let day = found.remove(&place).unwrap_or_default();
                let earlier =
                    if day.is_exclusive() { EarlierNames::Lost } else { EarlierNames::Known };
                (day, earlier)
            }
            Err(Error::Missing(file)) if self.storage.files().is_lost(&file.name) => {
                (Day::default(), EarlierNames::Lost)
            }
            Err(error) => (Day::default(), EarlierNames::Unreadable(error)),
        };
        for (_, index) in self.closed.range((place, 0)..(place, usize::MAX)) {
            let part: Day = record::decode(self.done[*index].value.clone()).unwrap_or_default();
            for name in part.names() {
                known.admit(name);
            }
        }
        (OpenDay::after(known.admitted()), earlier)
    }

    fn close_days(&mut self) {
        let Some(device) = &self.device else { return };
        for (place, (day, earlier)) in std::mem::take(&mut self.open) {
            let mut day = day.close(self.offsets.end);
            day.others.take_if(|_| !self.has_notes);
            match earlier {
                EarlierNames::Lost => day.exclude_others(),
                EarlierNames::Unreadable(error) if day.has_others => self.failure = Some(error),
                EarlierNames::Known | EarlierNames::Unreadable(_) => {}
            }
            let pair = Pair { key: key(device, place).into(), value: record::encode(&day) };
            let bytes = size_of::<Pair>() + pair.encoded_len();
            self.room = self.room.and_then(|room| room.checked_sub(bytes));
            self.done.push(pair);
        }
        self.open_bytes = 0;
    }

    /// `None`: the rollups are too large.
    pub(super) fn finish(
        mut self,
        version: u64,
        times_ms: [u64; 2],
    ) -> Result<Option<Encoded>, Error> {
        self.close_days();
        self.correct()?;
        if let Some(error) = self.failure {
            return Err(error);
        }
        if self.room.is_none() {
            return Ok(None);
        }
        let days = decoded("a day of rollups", merged(self.done))?;
        Ok(Some(encode(self.shard, self.offsets, version, times_ms, days)))
    }
}
