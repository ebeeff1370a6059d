//! The key layout of applied records. It is on disk: a change of it is a new format.
//!
//! A key begins with four bytes: 0 for the meta group, `n + 1` for shard `n`. A Raft group has the number of its first shard, and
//! is one range of keys.
//!
//! | table | key after the prefix | value |
//! |---|---|---|
//! | `Group` | `0x00` | `record.v1.Applied` |
//! | `Group` | `0x01` | `Stream` (shards) |
//! | `Group` | `0x01`, `0x00` | `Outages` with only its periods and losses, which the record of `Stream` omits |
//! | `Group` | `0x01`, `0x01` | `GracePeriods`, which that record omits, too |
//! | `Group` | `0x02` | `Meta` (the meta group) |
//! | `Group` | `0x03`, kind, `0x00`, name | `Definition` (the meta group) |
//! | `Group` | `0x04`, name of a consumer | where it is, 8 bytes (shards) |
//! | `Group` | `0x05`, name of a consumer, `0x00`, offset | `DeadLetter` (shards) |
//! | `Group` | `0x10` | `Gaps` (shards) |
//! | `Group` | `0xffffffff` in place of the prefix | the store's own id |
//! | `Group` | the same, then `0x00` | `cluster_time::Checkpoint` |
//! | `Group` | the same, then `0x01`, number of a shard | the shard, and `erasure::Scrubbed` |
//! | `Group` | the same, then `0x64` | the position of the scrubber |
//! | `Device` | device id; `0x7f`, key of a module; `0x80`, hidden identity | `Device` |
//! | `Twin` | as in `Device` | `Twin` |
//! | `Registration` | device id | `Registration` of a device that another hub has |
//! | `Deletion` | device id | `Vec<Deletion>` |
//! | `Stream` | first offset of the chunk | `record.v1.Chunk` |
//! | `History` | device id, class, time and offset of the last item | `record.v1.HistoryRuns` |
//! | `Mailbox` | `0x00`, time, device id | empty: the mailbox is due then |
//! | `Mailbox` | `0x01`, offset | `Feedback` |
//! | `Mailbox` | `0x02`, device id, `0x00`, `0x00`, sequence | `Command` |
//! | `Mailbox` | `0x02`, device id, `0x00`, `0x01`, sequence | `record.v1.Message`: the body of a command that waits |
//! | `Mailbox` | `0x02`, device id, `0x00`, `0x02`, command id | its sequence |
//! | `Mailbox` | `0x03`, device id | `record.v1.Message`: the will of the live connection |
//! | `Alarm` | `0x00`, as in `Device` | `Alarms` |
//! | `Alarm` | `0x01`, as in `Device` | `Vec<Remembered>`: what rules remember of the device |
//! | `Alarm` | `0x02` | `Saved` |
//! | `Job` | start, name, `0x00` | `job::Progress` |
//! | `Job` | start, name, `0x00`, device id | `job::Task` |
//! | `Index` | hash of a tag and its value, device id | empty: the device has this tag |
//! | `StreamNote` | `0x00`, offset | offsets of a chunk that may be late, and a bound for their times |
//! | `StreamNote` | `0x01`, device id | a reused id, and the offsets of its former devices |
//! | `StreamNote` | `0x02`, offset | the offset and the bytes of an unsealed import |
//! | `StreamNote` | `0x03` | when telemetry with samples of old dates has last arrived |
//! | `StreamNote` | `0x10`, device id, `0x00`; `0x11` for all devices | the periods whose samples retention has deleted |
//! | `StreamNote` | `0x12`, hash of a sender | the hash, and the retention boundary of its rollups |
//! | `StreamNote` | `0x13` | the offsets and days of the files of rollups that were given up |
//! | `StreamNote` | `0x14` | the midnight before which rollups have expired |
//! | `StreamNote` | `0x15`, device id, `0x00`, offset | the device, and a correction of its readings |
//! | `Rollup` | first offset | `record.v1.Rollups` |
//! | `Extent` | device id, source | the source and its `Extent` |
//! | `Broker`, `Audit`, `SharedSubscription` | see `broker.rs`, `audit.rs` and `shared_subscriptions.rs` | |
//!
//! Numbers are big-endian, so that keys sort as the numbers do. No device id contains a zero byte, so a device's keys never mix
//! with those of a device whose id begins with its own. "Device id" includes modules: the key of a module is device id, `/`,
//! module id. In `Device` and `Twin` all modules sort after all devices, so that reading devices never meets a module: no id
//! begins with `0x7f`. The hidden identities of back ends come last, so that no other read meets them.

use std::ops::Range;

use drover_core::ids::{
    CommandId, CommandSequence, DeviceId, GroupId, LogTime, Offset, ShardId, Span,
};
use drover_core::job::JobKey;
use drover_core::message::Source;
use drover_core::query::index::Term;

/// Where every key of a group begins.
pub fn prefix(group: GroupId) -> [u8; 4] {
    group.number().to_be_bytes()
}

/// All keys of a group in any table, including those of its shards.
pub fn all(span: impl Into<Span>) -> Range<Vec<u8>> {
    let span: Span = span.into();
    let end = span.group().number() + span.width();
    prefix(span.group()).to_vec()..end.to_be_bytes().to_vec()
}

/// All keys of a shard in any table.
pub fn shard(shard: ShardId) -> Range<Vec<u8>> {
    shard_prefix(shard.number()).to_vec()..shard_prefix(shard.number() + 1).to_vec()
}

/// The key of the store's id, which belongs to no group.
pub fn store_id() -> Vec<u8> {
    u32::MAX.to_be_bytes().to_vec()
}

/// The key of the clock's checkpoint, which belongs to no group.
pub fn clock() -> Vec<u8> {
    [store_id(), vec![0]].concat()
}

/// The key of this node's note about erasures in a shard, which belongs to no group.
pub fn scrubbed(shard: ShardId) -> Vec<u8> {
    [&all_scrubbed().start[..], &shard.number().to_be_bytes()].concat()
}

pub fn all_scrubbed() -> Range<Vec<u8>> {
    [store_id(), vec![1]].concat()..[store_id(), vec![2]].concat()
}

/// The key of the scrubber's position, which belongs to no group.
pub fn scrubber() -> Vec<u8> {
    [store_id(), vec![100]].concat()
}

/// The key of the time when this node last found a damaged file, which belongs to no group.
pub fn last_damage() -> Vec<u8> {
    [store_id(), vec![101]].concat()
}

/// Whether a key of `Table::Log` is that of an entry (`raft::log_record`).
pub(super) fn is_log_entry(key: &[u8]) -> bool {
    key.get(4) == Some(&1)
}

pub fn applied(group: GroupId) -> Vec<u8> {
    join(prefix(group), &[&[0]])
}

pub fn stream(shard: ShardId) -> Vec<u8> {
    with(shard, &[&[1]])
}

pub fn outages(shard: ShardId) -> Vec<u8> {
    with(shard, &[&[1, 0]])
}

pub fn holds(shard: ShardId) -> Vec<u8> {
    with(shard, &[&[1, 1]])
}

pub fn meta() -> Vec<u8> {
    of_meta(&[&[2]])
}

/// The key of a definition, in the meta group.
pub fn definition(kind: &str, name: &str) -> Vec<u8> {
    of_meta(&[&[3], kind.as_bytes(), &[0], name.as_bytes()])
}

pub fn definitions() -> Range<Vec<u8>> {
    of_meta(&[&[3]])..of_meta(&[&[4]])
}

pub fn consumer(shard: ShardId, name: &str) -> Vec<u8> {
    with(shard, &[&[4], name.as_bytes()])
}

pub fn consumers(shard: ShardId) -> Range<Vec<u8>> {
    with(shard, &[&[4]])..with(shard, &[&[5]])
}

pub fn dead_letter(shard: ShardId, consumer: &str, offset: Offset) -> Vec<u8> {
    with(shard, &[&[5], consumer.as_bytes(), &[0], &offset.get().to_be_bytes()])
}

pub fn gaps(shard: ShardId) -> Vec<u8> {
    with(shard, &[&[0x10]])
}

/// The name of a consumer, from its key.
pub fn consumer_name(key: &[u8]) -> Option<&str> {
    std::str::from_utf8(key.get(5..)?).ok()
}

/// Stands before the keys of modules in `Table::Device` and `Table::Twin`. It is greater than any character of an id.
const MODULES: u8 = 0x7f;
/// The same for hidden identities.
const CLIENTS: u8 = 0x80;

/// The key of a device or module in `Table::Device` and `Table::Twin`.
pub fn device(shard: ShardId, device: &DeviceId) -> Vec<u8> {
    let key = device.as_str().as_bytes();
    if device.is_client() {
        return with(shard, &[&[CLIENTS], key]);
    }
    if device.is_module() { with(shard, &[&[MODULES], key]) } else { with(shard, &[key]) }
}

/// The id in a key of `Table::Device` or `Table::Twin`.
pub fn identity(key: &[u8]) -> Option<&str> {
    match key.get(4..)? {
        [MODULES | CLIENTS, id @ ..] | id => std::str::from_utf8(id).ok(),
    }
}

/// The key of a will in `Table::Mailbox`.
pub fn will(shard: ShardId, device: &DeviceId) -> Vec<u8> {
    with(shard, &[&[3], device.as_str().as_bytes()])
}

/// The device, from its key. `None` for a module.
pub fn device_of(key: &[u8]) -> Option<DeviceId> {
    std::str::from_utf8(key.get(4..)?).ok()?.parse().ok()
}

/// The keys of all modules of a device.
pub fn modules(shard: ShardId, device: &DeviceId) -> Range<Vec<u8>> {
    let id = device.as_str().as_bytes();
    // `0` is the character after the slash that separates the two ids.
    with(shard, &[&[MODULES], id, b"/"])..with(shard, &[&[MODULES], id, b"0"])
}

/// The keys of the modules of all devices that sort after `after`.
pub fn modules_after(shard: ShardId, after: Option<&DeviceId>) -> Range<Vec<u8>> {
    let start = match after {
        Some(after) => [device(shard, after), vec![0]].concat(),
        None => with(shard, &[&[MODULES]]),
    };
    start..with(shard, &[&[CLIENTS]])
}

/// The keys of all devices whose ids sort after `after`.
pub fn devices_after(shard: ShardId, after: Option<&DeviceId>) -> Range<Vec<u8>> {
    identities_after(shard, after).start..with(shard, &[&[MODULES]])
}

/// The keys of all devices, and then of all modules, that come after `after`.
pub fn identities_after(shard: ShardId, after: Option<&DeviceId>) -> Range<Vec<u8>> {
    connectable_after(shard, after).start..with(shard, &[&[CLIENTS]])
}

/// The keys of a gateway's children that come after `after`.
pub fn children_after(
    shard: ShardId,
    gateway: &DeviceId,
    after: Option<&DeviceId>,
) -> Range<Vec<u8>> {
    let key = |end: &[u8]| with(shard, &[gateway.as_str().as_bytes(), end]);
    key(b"~").max(connectable_after(shard, after).start)..key(&[MODULES])
}

/// The keys of the hidden identities of one user, or of all, that come after `after`.
pub fn clients_after(
    shard: ShardId,
    user: Option<&str>,
    after: Option<&DeviceId>,
) -> Range<Vec<u8>> {
    let stem = user.map(|user| format!("~{}~", DeviceId::encoded(user))).unwrap_or_default();
    let key = |end: &[u8]| with(shard, &[&[CLIENTS], stem.as_bytes(), end]);
    key(&[]).max(connectable_after(shard, after).start)..key(&[0xff])
}

/// The keys of all devices, modules and hidden identities that come after `after`.
pub fn connectable_after(shard: ShardId, after: Option<&DeviceId>) -> Range<Vec<u8>> {
    let Some(after) = after else { return self::shard(shard) };
    let mut start = device(shard, after);
    start.push(0);
    start..self::shard(shard).end
}

/// What `Table::Alarm` has about a device or module.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AboutRules {
    Alarms = 0,
    Remembered = 1,
}

pub fn about_rules(shard: ShardId, what: AboutRules, device: &DeviceId) -> Vec<u8> {
    with(shard, &[&[what as u8], &self::device(shard, device)[4..]])
}

/// The keys of all devices, and then of all modules, that come after `after`.
pub fn about_rules_after(
    shard: ShardId,
    what: AboutRules,
    after: Option<&DeviceId>,
) -> Range<Vec<u8>> {
    let start = match after {
        Some(after) => [about_rules(shard, what, after), vec![0]].concat(),
        None => with(shard, &[&[what as u8]]),
    };
    start..with(shard, &[&[what as u8 + 1]])
}

/// The device or module, from such a key.
pub fn about_rules_device(key: &[u8]) -> Option<DeviceId> {
    let id = key.get(5..)?;
    let id = id.strip_prefix(&[MODULES]).unwrap_or(id);
    DeviceId::from_key(std::str::from_utf8(id).ok()?).ok()
}

pub fn saved_rules(shard: ShardId) -> Vec<u8> {
    with(shard, &[&[2]])
}

pub fn job(shard: ShardId, job: &JobKey) -> Vec<u8> {
    with(shard, &[&job.start.get().to_be_bytes(), job.name.as_bytes(), &[0]])
}

/// All keys of the jobs that started before a time.
pub fn jobs_before(shard: ShardId, before: LogTime) -> Range<Vec<u8>> {
    self::shard(shard).start..with(shard, &[&before.get().to_be_bytes()])
}

pub fn task(shard: ShardId, job: &JobKey, device: &DeviceId) -> Vec<u8> {
    [&self::job(shard, job), device.as_str().as_bytes()].concat()
}

/// The keys of a job's tasks after `after`. With `device`, they reach from that device to its last module.
pub fn tasks(
    shard: ShardId,
    job: &JobKey,
    device: Option<&DeviceId>,
    after: Option<&DeviceId>,
) -> Range<Vec<u8>> {
    let key = |id: Option<&DeviceId>, end: &[u8]| {
        [&self::job(shard, job), id.map_or("", DeviceId::as_str).as_bytes(), end].concat()
    };
    key(after, &[0]).max(key(device, &[]))
        ..key(device, if device.is_some() { b"0" } else { &[0xff] })
}

pub fn chunk(shard: ShardId, first: Offset) -> Vec<u8> {
    with(shard, &[&first.get().to_be_bytes()])
}

/// The keys of the chunks, or of the files of rollups, that begin at these offsets.
pub fn chunks(shard: ShardId, offsets: &Range<Offset>) -> Range<Vec<u8>> {
    chunk(shard, offsets.start)..chunk(shard, offsets.end)
}

/// A device's history keeps telemetry and events apart, so that a reader of one does not scan the other.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum RunClass {
    Telemetry = 0,
    Events = 1,
}

impl RunClass {
    pub const ALL: [Self; 2] = [Self::Telemetry, Self::Events];

    pub fn of(source: Source) -> Self {
        if source == Source::Telemetry { Self::Telemetry } else { Self::Events }
    }
}

pub fn history(shard: ShardId, device: &str, class: RunClass, last: (LogTime, Offset)) -> Vec<u8> {
    let [at, offset] = [last.0.get(), last.1.get()].map(u64::to_be_bytes);
    with(shard, &[device.as_bytes(), &[class as u8], &at, &offset])
}

/// A key after all runs in the class of this one.
pub fn after_class(run: &[u8]) -> Vec<u8> {
    [&run[..run.len().saturating_sub(16)], &[0xff; 17]].concat()
}

pub fn extent(shard: ShardId, device: &DeviceId, source: Source) -> Vec<u8> {
    with(shard, &[device.as_str().as_bytes(), &[source as u8]])
}

pub fn extents(shard: ShardId, device: &DeviceId) -> Range<Vec<u8>> {
    let id = device.as_str().as_bytes();
    with(shard, &[id])..with(shard, &[id, b" "])
}

/// Time and offset of the last item in a record of runs, from its key.
pub fn history_place(key: &[u8]) -> Option<(LogTime, Offset)> {
    let (rest, offset) = key.split_last_chunk::<8>()?;
    let (_, at) = rest.split_last_chunk::<8>()?;
    Some((LogTime::new(u64::from_be_bytes(*at)), Offset::new(u64::from_be_bytes(*offset))))
}

/// Marks the mailbox of a device as due at a time.
pub fn due(shard: ShardId, at: LogTime, device: &DeviceId) -> Vec<u8> {
    with(shard, &[&[0], &at.get().to_be_bytes(), device.as_str().as_bytes()])
}

/// The keys of all due mailboxes, at any time.
pub fn all_due(shard: ShardId) -> Range<Vec<u8>> {
    with(shard, &[&[0]])..with(shard, &[&[1]])
}

/// The keys of the due mailboxes after one of them.
pub fn due_after(shard: ShardId, at: LogTime, device: &DeviceId) -> Range<Vec<u8>> {
    [due(shard, at, device), vec![0]].concat()..all_due(shard).end
}

/// The time and the device of a due mailbox, from its key.
pub fn due_place(key: &[u8]) -> Option<(LogTime, DeviceId)> {
    let (at, device) = key.get(5..)?.split_first_chunk::<8>()?;
    let device = DeviceId::from_key(std::str::from_utf8(device).ok()?).ok()?;
    Some((LogTime::new(u64::from_be_bytes(*at)), device))
}

pub fn feedback(shard: ShardId, offset: Offset) -> Vec<u8> {
    with(shard, &[&[1], &offset.get().to_be_bytes()])
}

/// The keys of all feedback from an offset on.
pub fn feedback_from(shard: ShardId, offset: Offset) -> Range<Vec<u8>> {
    feedback(shard, offset)..with(shard, &[&[2]])
}

/// The offset of a feedback record, from its key.
pub fn feedback_offset(key: &[u8]) -> Option<Offset> {
    let bytes: [u8; 8] = key.get(5..)?.try_into().ok()?;
    Some(Offset::new(u64::from_be_bytes(bytes)))
}

/// A command is stored in two records, so that its body is written only once.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum CommandPart {
    State = 0,
    Body = 1,
}

pub fn command(shard: ShardId, device: &DeviceId, sequence: CommandSequence) -> Vec<u8> {
    of_mailbox(shard, device, CommandPart::State, sequence)
}

pub fn command_body(shard: ShardId, device: &DeviceId, sequence: CommandSequence) -> Vec<u8> {
    of_mailbox(shard, device, CommandPart::Body, sequence)
}

/// The key under which a command's sequence is found by the command's id.
pub fn command_id(shard: ShardId, device: &DeviceId, id: &CommandId) -> Vec<u8> {
    with(shard, &[&[2], device.as_str().as_bytes(), &[0, 2], id.as_str().as_bytes()])
}

/// The keys of a device's commands after one of them, without their bodies.
pub fn commands_after(shard: ShardId, device: &DeviceId, after: CommandSequence) -> Range<Vec<u8>> {
    let bodies = with(shard, &[&[2], device.as_str().as_bytes(), &[0, 1]]);
    command(shard, device, after.next())..bodies
}

pub fn of_mailbox(
    shard: ShardId,
    device: &DeviceId,
    part: CommandPart,
    sequence: CommandSequence,
) -> Vec<u8> {
    let sequence = sequence.get().to_be_bytes();
    with(shard, &[&[2], device.as_str().as_bytes(), &[0, part as u8], &sequence])
}

/// The device, the part and the sequence of a command, from its key. `None` for other keys of `Table::Mailbox`.
pub fn command_place(key: &[u8]) -> Option<(&str, CommandPart, CommandSequence)> {
    let (rest, sequence) = key.get(4..)?.split_last_chunk::<8>()?;
    let (device, part) = match rest {
        [2, device @ .., 0, 0] => (device, CommandPart::State),
        [2, device @ .., 0, 1] => (device, CommandPart::Body),
        _ => return None,
    };
    let sequence = CommandSequence::new(u64::from_be_bytes(*sequence));
    Some((std::str::from_utf8(device).ok()?, part, sequence))
}

/// Marks a device as having a tag.
pub fn tagged(shard: ShardId, term: Term, device: &DeviceId) -> Vec<u8> {
    with(shard, &[&term.get().to_be_bytes(), device.as_str().as_bytes()])
}

/// The keys of all devices with a tag that come after `after`.
pub fn tagged_after(shard: ShardId, term: Term, after: Option<&DeviceId>) -> Range<Vec<u8>> {
    let term_bytes = term.get().to_be_bytes();
    let start = match after {
        Some(after) => [tagged(shard, term, after), vec![0]].concat(),
        None => with(shard, &[&term_bytes]),
    };
    // No id contains the byte `0xff`.
    start..with(shard, &[&term_bytes, &[0xff]])
}

/// The device that has the tag, from its key.
pub fn tagged_device(key: &[u8]) -> Option<DeviceId> {
    DeviceId::from_key(std::str::from_utf8(key.get(12..)?).ok()?).ok()
}

/// A key of a shard. A new table can define its keys with this, in its own file.
pub(super) fn with(shard: ShardId, parts: &[&[u8]]) -> Vec<u8> {
    join(shard_prefix(shard.number()), parts)
}

fn of_meta(parts: &[&[u8]]) -> Vec<u8> {
    join(prefix(GroupId::Meta), parts)
}

/// Prefix 0 belongs to the meta group.
fn shard_prefix(number: u32) -> [u8; 4] {
    (number + 1).to_be_bytes()
}

fn join(prefix: [u8; 4], parts: &[&[u8]]) -> Vec<u8> {
    let length = parts.iter().map(|part| part.len()).sum::<usize>();
    let mut key = Vec::with_capacity(4 + length);
    key.extend_from_slice(&prefix);
    for part in parts {
        key.extend_from_slice(part);
    }
    key
}

#[cfg(test)]
mod tests {
    use drover_core::ids::ShardCount;

    use super::*;

    fn id(text: &str) -> DeviceId {
        text.parse().expect("a legal id")
    }

    fn numbered(number: u32) -> ShardId {
        ShardId::new(number, ShardCount::new(512).expect("a legal count")).expect("a legal shard")
    }

    #[test]
    fn a_groups_keys_lie_within_its_range_and_outside_of_every_other() {
        let key = device(numbered(255), &id("~z".replace('~', "z").as_str()));
        assert!(all(GroupId::Shard(numbered(255))).contains(&key));
        assert_eq!(shard(numbered(255)), all(GroupId::Shard(numbered(255))));
        assert!(!all(GroupId::Shard(numbered(254))).contains(&key));
        assert!(!all(GroupId::Shard(numbered(256))).contains(&key));
    }

    #[test]
    fn the_history_of_a_device_never_mixes_with_that_of_a_longer_id() {
        let shard = numbered(0);
        let key = |device: &str, class: RunClass, at: u64| {
            history(shard, device, class, (LogTime::new(at), Offset::new(3)))
        };
        let range = key("pump", RunClass::Telemetry, 0)..key("pump", RunClass::Telemetry, u64::MAX);
        assert!(range.contains(&key("pump", RunClass::Telemetry, 7)));
        assert!(!range.contains(&key("pump-2", RunClass::Telemetry, 7)));
        assert!(!range.contains(&key("pump", RunClass::Events, 7)));
        assert!(!range.contains(&key("pum", RunClass::Telemetry, 7)));
    }

    #[test]
    fn a_page_begins_after_the_last_device_of_the_one_before() {
        let shard = numbered(3);
        let range = devices_after(shard, Some(&id("b")));
        assert!(!range.contains(&device(shard, &id("b"))));
        assert!(range.contains(&device(shard, &id("b!"))));
        assert!(range.contains(&device(shard, &id("c"))));
        assert!(!range.contains(&device(numbered(4), &id("a"))));
    }

    #[test]
    fn modules_stand_together_and_after_all_devices() {
        let shard = numbered(3);
        let module = |text: &str| device(shard, &DeviceId::from_key(text).expect("a legal key"));
        let range = modules(shard, &id("pump"));
        for own in ["pump/!", "pump/a", "pump/zz"] {
            assert!(range.contains(&module(own)), "{own}");
        }
        for other in ["pump-1/a", "pum/a", "pump0/a", "pump.1/a"] {
            assert!(!range.contains(&module(other)), "{other}");
        }
        assert!(!devices_after(shard, None).contains(&module("a/a")));
        assert!(devices_after(shard, None).contains(&device(shard, &id("zzz"))));
        assert!(super::shard(shard).contains(&module("zzz/zzz")));
    }

    #[test]
    fn places_are_read_back_from_keys() {
        let shard = numbered(1);
        let (at, first) = (LogTime::new(5), Offset::new(9));
        assert_eq!(
            history_place(&history(shard, "d", RunClass::Events, (at, first))),
            Some((at, first))
        );
    }

    #[test]
    fn the_commands_of_a_device_stand_together_in_order_and_apart_from_their_bodies() {
        let shard = numbered(1);
        let [first, second] = [1, 2].map(CommandSequence::new);
        let range = commands_after(shard, &id("pump"), first);
        assert!(range.contains(&command(shard, &id("pump"), second)));
        assert!(!range.contains(&command(shard, &id("pump"), first)));
        assert!(!range.contains(&command_body(shard, &id("pump"), second)));
        let named = "c".parse().expect("a legal id");
        assert!(!range.contains(&command_id(shard, &id("pump"), &named)));
        assert!(!range.contains(&command(shard, &id("pump-2"), second)));
    }

    #[test]
    fn what_is_due_first_stands_first() {
        let module = id("d").module(&"m".parse().expect("a legal id"));
        let shard = numbered(1);
        let [early, late] = [255, 256].map(LogTime::new);
        assert!(due(shard, early, &id("z")) < due(shard, late, &id("a")));
        assert_eq!(due_place(&due(shard, late, &id("a"))), Some((late, id("a"))));
        assert_eq!(due_place(&due(shard, late, &module)), Some((late, module)));
        assert!(all_due(shard).contains(&due(shard, LogTime::new(u64::MAX), &id("zz"))));
        let after = due_after(shard, early, &id("b"));
        assert!(!after.contains(&due(shard, early, &id("b"))));
        assert!(after.contains(&due(shard, early, &id("b1"))));
        assert!(after.contains(&due(shard, late, &id("a"))));
        assert!(!all_due(shard).contains(&feedback(shard, Offset::new(0))));
        assert_eq!(feedback_offset(&feedback(shard, Offset::new(7))), Some(Offset::new(7)));
    }
}
