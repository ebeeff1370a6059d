//! The stored audit log: the records and versions of a shard, and the outbox of group 0.
//!
//! | key | value |
//! |---|---|
//! | `0x00` | `Head` |
//! | `0x01`, lane, time, number, shard | `Entry` |
//! | `0x02`, number | the key of the entry: routes read in this order |
//! | `0x03`, kind, `0x00`, name, `0x00`, number | `Version` |
//! | `0x04`, index | `Pending` (the meta group) |

use std::ops::Range;

use bytes::Bytes;
use drover_core::audit::{
    self, AuditPosition, Entry, Filter, Head, Lane, Limits, Page, Pending, VERSIONS_MAX, Version,
    VersionKey,
};
use drover_core::definitions::Kind;
use drover_core::ids::{Etag, GroupId, LogTime, ShardCount, ShardId};
use drover_core::migration;
use drover_core::shard_operations::TrimAudit;

use super::state::decoded;
use crate::storage::{Error, Order, ScanLimit, Storage, Table, Write, keys, scan};
use crate::wire::record::{self, Record};

const TABLE: Table = Table::Audit;
/// Records of one lane that a search, or a step of retention, reads at once.
const AT_ONCE: ScanLimit = ScanLimit { records: 2_048, bytes: 1024 * 1024 };
/// Limits of one step of the relay. Its last record may be as large as a definition.
const RELAYED: ScanLimit = ScanLimit { records: 512, bytes: 256 * 1024 };

fn lane_byte(lane: Lane) -> u8 {
    lane.category as u8 + if lane.is_of_users { 0x80 } else { 0 }
}

fn entry_key(shard: ShardId, lane: Lane, place: AuditPosition) -> Vec<u8> {
    let [time, number] = [place.time.get(), place.number].map(u64::to_be_bytes);
    keys::with(shard, &[&[1, lane_byte(lane)], &time, &number, &place.shard.number().to_be_bytes()])
}

/// The keys of a lane from a time on.
fn entries_since(shard: ShardId, lane: Lane, since: LogTime) -> Range<Vec<u8>> {
    entry_key(shard, lane, AuditPosition::before(since))
        ..keys::with(shard, &[&[1, lane_byte(lane) + 1]])
}

fn number_key(shard: ShardId, number: u64) -> Vec<u8> {
    keys::with(shard, &[&[2], &number.to_be_bytes()])
}

fn version_key(shard: ShardId, kind: Kind, name: &str, number: u64) -> Vec<u8> {
    let (kind, name) = (kind.name().as_bytes(), name.as_bytes());
    keys::with(shard, &[&[3], kind, &[0], name, &[0], &number.to_be_bytes()])
}

fn outbox_key(index: Etag) -> Vec<u8> {
    [&keys::prefix(GroupId::Meta)[..], &[4], &index.get().to_be_bytes()].concat()
}

fn read<T: Record>(value: Bytes) -> Result<T, Error> {
    decoded("a record of the audit log", record::decode(value))
}

/// The values in a range, and whether more may follow.
fn scanned<T: Record>(
    storage: &dyn Storage,
    range: Range<Vec<u8>>,
    order: Order,
    limit: ScanLimit,
) -> Result<(Vec<T>, bool), Error> {
    if range.start >= range.end {
        return Ok((Vec::new(), false));
    }
    let found = storage.scan(TABLE, range, order, limit)?;
    let has_more = limit.is_reached_by(&found);
    Ok((found.into_iter().map(|(_, value)| read(value)).collect::<Result<_, _>>()?, has_more))
}

pub(crate) fn head(storage: &dyn Storage, shard: ShardId) -> Result<Head, Error> {
    storage.get(TABLE, &keys::with(shard, &[&[0]]))?.map_or_else(|| Ok(Head::default()), read)
}

pub(crate) fn write_head(shard: ShardId, head: &Head) -> Write {
    Write::Put { table: TABLE, key: keys::with(shard, &[&[0]]), value: record::encode(head) }
}

/// The writes of a record, and of the version that came with it.
pub(crate) fn append(entry: Entry, former: Option<&audit::Former>, writes: &mut Vec<Write>) {
    let AuditPosition { shard, number, .. } = entry.place;
    let stored = entry_key(shard, Lane::of(&entry.record), entry.place);
    let mut put = |key, value| writes.push(Write::Put { table: TABLE, key, value });
    put(number_key(shard, number), Bytes::copy_from_slice(&stored));
    put(stored, record::encode(&entry));
    if let Some(former) = former {
        let key = version_key(shard, former.kind, &former.name, number);
        put(key, record::encode(&Version { ended: entry, former: former.clone() }));
    }
}

/// A record of the table as this build writes it. Only versions and the outbox name a kind of definitions.
pub(crate) fn rewritten((key, value): (Bytes, Bytes)) -> Result<(Bytes, Bytes), Error> {
    Ok(match key.get(4) {
        Some(3) => {
            let version: Version = read(value)?;
            let (place, former) = (version.ended.place, &version.former);
            let key = version_key(place.shard, former.kind, &former.name, place.number);
            (key.into(), record::encode(&version))
        }
        Some(4) => (key, record::encode(&read::<Pending>(value)?)),
        _ => (key, value),
    })
}

pub(crate) fn trim(shard: ShardId, trim: &TrimAudit, writes: &mut Vec<Write>) {
    let of_users = trim.of_users.iter().flatten().map(|range| (range, true));
    let ranges = trim.ranges.iter().map(|range| (range, false)).chain(of_users);
    for (&(category, first, last), is_of_users) in ranges {
        let lane = Lane { category, is_of_users };
        let [start, mut end] = [first, last].map(|place| entry_key(shard, lane, place));
        end.push(0);
        writes.push(Write::DeleteRange { table: TABLE, range: start..end });
    }
    let numbers = trim.numbers.iter().map(|number| number_key(shard, *number));
    let versions = trim.versions.iter().map(|it| version_key(shard, it.kind, &it.name, it.number));
    writes.extend(numbers.chain(versions).map(|key| Write::Delete { table: TABLE, key }));
}

/// The next records that exceed the limits. Empty if none does.
pub(crate) fn plan_trim(
    storage: &dyn Storage,
    (shard, shards): (ShardId, ShardCount),
    limits: Limits,
    now: LogTime,
) -> Result<TrimAudit, Error> {
    let (head, mut trim) = (head(storage, shard)?, TrimAudit::default());
    for lane in Lane::all().filter(|lane| head.bytes(*lane) > 0) {
        let oldest = |limit| {
            let range = entries_since(shard, lane, LogTime::default());
            let (found, _) = scanned::<Entry>(storage, range, Order::Ascending, limit)?;
            let dropped = found.iter().take_while(|entry| limits.drops(entry, &head, shards, now));
            Ok::<Vec<_>, Error>(dropped.map(|entry| entry.place).collect())
        };
        // Most rounds find nothing, and read one record.
        if oldest(ScanLimit::records(1))?.is_empty() {
            continue;
        }
        let places = oldest(AT_ONCE)?;
        let ranges =
            if lane.is_of_users { trim.of_users.get_or_insert_default() } else { &mut trim.ranges };
        ranges.extend(places.first().zip(places.last()).map(|(a, b)| (lane.category, *a, *b)));
        trim.numbers.extend(places.iter().map(|place| place.number));
    }
    Ok(trim)
}

/// Whether a record from this number on has reached half of a limit.
pub(crate) fn is_at_risk(
    storage: &dyn Storage,
    (shard, shards): (ShardId, ShardCount),
    from: u64,
    limits: Limits,
    now: LogTime,
) -> Result<bool, Error> {
    let Some(oldest) = in_order(storage, shard, from, 1)?.0.pop() else { return Ok(false) };
    let (head, half) =
        (head(storage, shard)?, Limits { bytes_max: limits.bytes_max / 2, ..limits });
    let is_half_over = |entry: &Entry| {
        let at_twice_its_age = now.plus_ms(now.since_ms(entry.place.time));
        entry.place.number >= from && half.drops(entry, &head, shards, at_twice_its_age)
    };
    for lane in Lane::all().filter(|lane| head.bytes(*lane) > 0) {
        let range = entries_since(shard, lane, oldest.place.time);
        // Some records of the same time may have lower numbers.
        let (found, _) =
            scanned::<Entry>(storage, range, Order::Ascending, ScanLimit::records(64))?;
        if found.iter().any(is_half_over) {
            return Ok(true);
        }
    }
    Ok(is_half_over(&oldest))
}

/// The versions that exceed their limits. Reads all versions.
pub(crate) fn surplus(storage: &dyn Storage, shard: ShardId) -> Result<Vec<VersionKey>, Error> {
    let mut stored = Vec::new();
    scan::for_each(
        storage,
        TABLE,
        keys::with(shard, &[&[3]])..keys::with(shard, &[&[4]]),
        |(_, value)| {
            let bytes = value.len();
            let Version { ended, former: audit::Former { kind, name, .. } } = read(value)?;
            stored.push((VersionKey { kind, name, number: ended.place.number }, bytes));
            Ok(())
        },
    )?;
    Ok(audit::surplus(stored))
}

/// Up to `limit` records before a place, the newest first.
pub(crate) fn page(
    storage: &dyn Storage,
    shard: ShardId,
    filter: &Filter,
    before: Option<AuditPosition>,
    limit: usize,
) -> Result<Page, Error> {
    let at_once = if filter.searches() { AT_ONCE } else { ScanLimit { records: limit, ..AT_ONCE } };
    let of_lane = |lane| {
        let all = entries_since(shard, lane, filter.since);
        let end = before.map_or(all.end, |before| entry_key(shard, lane, before));
        let (mut entries, has_more) =
            scanned::<Entry>(storage, all.start..end, Order::Descending, at_once)?;
        let next = entries.last().filter(|_| has_more).map(|last| last.place);
        entries.retain(|entry| filter.finds(&entry.record));
        Ok(Page { entries, next })
    };
    let lanes = Lane::all().filter(|lane| filter.has(lane.category));
    Ok(Page::merge(lanes.map(of_lane).collect::<Result<_, Error>>()?, limit))
}

/// Up to `limit` records from a number on, in the order of their numbers, and the number to continue at.
pub(crate) fn in_order(
    storage: &dyn Storage,
    shard: ShardId,
    from: u64,
    limit: usize,
) -> Result<(Vec<Entry>, u64), Error> {
    let end = (head(storage, shard)?.last + 1).max(from);
    let (mut entries, limit) = (Vec::new(), ScanLimit::records(limit));
    if from == end {
        return Ok((entries, end));
    }
    let range = number_key(shard, from)..number_key(shard, end);
    let found = storage.scan(TABLE, range, Order::Ascending, limit)?;
    let mut bytes = 0;
    for (_, stored) in &found {
        // Retention may have removed it since the scan.
        let Some(value) = storage.get(TABLE, stored)? else { continue };
        bytes += value.len() as u64;
        let entry = read::<Entry>(value)?;
        let next = entry.place.number + 1;
        entries.push(entry);
        if bytes >= Page::BYTES_MAX {
            return Ok((entries, next));
        }
    }
    let last = found.last().filter(|_| limit.is_reached_by(&found));
    let last = last.and_then(|(key, _)| key.last_chunk());
    Ok((entries, last.map_or(end, |number| u64::from_be_bytes(*number) + 1)))
}

/// The number of the first record from a time on, or that of the next record.
pub(crate) fn number_at(storage: &dyn Storage, shard: ShardId, at: LogTime) -> Result<u64, Error> {
    let mut first = head(storage, shard)?.last + 1;
    for lane in Lane::all() {
        let range = entries_since(shard, lane, at);
        // Records of about the same time may have arrived in another order.
        let (found, _) = scanned::<Entry>(storage, range, Order::Ascending, AT_ONCE)?;
        first = found.iter().map(|entry| entry.place.number).fold(first, u64::min);
    }
    Ok(first)
}

/// The earlier versions of a definition, the newest first.
pub(crate) fn versions(
    storage: &dyn Storage,
    shard: ShardId,
    kind: Kind,
    name: &str,
) -> Result<Vec<Version>, Error> {
    let range = version_key(shard, kind, name, 0)..version_key(shard, kind, name, u64::MAX);
    let (mut found, _) =
        scanned::<Version>(storage, range, Order::Descending, ScanLimit::records(VERSIONS_MAX))?;
    for version in &mut found {
        migration::upgrade(kind, &mut version.former.document);
    }
    Ok(found)
}

/// The next versions of a kind, by name and number.
pub(crate) fn versions_after(
    storage: &dyn Storage,
    shard: ShardId,
    kind: Kind,
    name: &str,
    number: u64,
) -> Result<Vec<Version>, Error> {
    let end = keys::with(shard, &[&[3], kind.name().as_bytes(), &[1]]);
    let range = version_key(shard, kind, name, number.saturating_add(1))..end;
    let (mut found, _) = scanned::<Version>(storage, range, Order::Ascending, AT_ONCE)?;
    for version in &mut found {
        migration::upgrade(kind, &mut version.former.document);
    }
    Ok(found)
}

/// The oldest records of the outbox, and whether more may follow.
pub(crate) fn outbox(storage: &dyn Storage) -> Result<(Vec<Pending>, bool), Error> {
    let range = outbox_key(Etag::new(0))..outbox_key(Etag::new(u64::MAX));
    scanned(storage, range, Order::Ascending, RELAYED)
}

pub(crate) fn add_to_outbox(index: Etag, time: LogTime, audited: &audit::Audited) -> Write {
    let (record, former) = (audited.record.clone(), audited.former.clone());
    let value = record::encode(&Pending { time, record, index: Some(index), former });
    Write::Put { table: TABLE, key: outbox_key(index), value }
}

pub(crate) fn forget(first: Etag, last: Etag) -> Write {
    // Many range deletions would slow down all reads of the table.
    if first == last {
        return Write::Delete { table: TABLE, key: outbox_key(first) };
    }
    Write::DeleteRange { table: TABLE, range: outbox_key(first)..outbox_key(last.next()) }
}
