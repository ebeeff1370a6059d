//! The device records that apply works on: loaded once, changed in memory, written together.
//!
//! A bounded cache keeps the records of recently active devices between calls of apply. Telemetry needs no record once its
//! connection was accepted. All of this is dropped when a snapshot replaces the stored state.

use std::collections::{BTreeMap, HashMap};
use std::mem;
use std::sync::Arc;

use drover_core::change::{DeviceChange, Message, Sender};
use drover_core::device::Device;
use drover_core::history_cutoff::HistoryCutoff;
use drover_core::ids::{CommandId, DeviceId, GenerationId, LogTime, ShardId};
use drover_core::mailbox::{Commands, Needs};
use drover_core::module::{owner_needed, starts_needed};
use drover_core::shard::{Lazy, Records, needs_commands};

use super::chunk::Origin;
use crate::storage::records::{deletions, mailbox, registrations, rules, state};
use crate::storage::{Error, Storage, Table, Write, keys};
use crate::wire::record;

/// Size limit of one shard's cache. An active device needs about a kilobyte.
const CACHE_BYTES_MAX: usize = 2 * 1024 * 1024;

/// A twin that takes no more memory counts only with its stored size.
const SMALL_TWIN_BYTES: usize = 8 * 1024;
/// The memory of larger twins that stay decoded until the next write to the store.
const DECODED_BYTES_MAX: usize = 4 * 1024 * 1024;

/// Each takes about 130 bytes. The telemetry of further connections loads their records.
const ACCEPTED_MAX: usize = 32_768;

const FETCHED: &str = "it was there or has just been put there";

/// Approximate memory of a command without its body.
const COMMAND_BYTES: usize = 320;

#[derive(Debug)]
pub(crate) struct WorkingSet {
    storage: Arc<dyn Storage>,
    shard: ShardId,
    touched: BTreeMap<DeviceId, Box<Loaded>>,
    cache: Cache,
    /// The connections whose telemetry was the last use of their records. Any other use removes the entry.
    accepted: HashMap<DeviceId, Origin>,
    /// The growth of `twin_excess` in the touched records.
    decoded_bytes: usize,
}

/// The loaded records of one device. They are boxed, because each entry moves them out of the cache and back.
#[derive(Debug, Default)]
struct Loaded {
    records: Records,
    is_will_stored: bool,
    /// Stored sizes of the records.
    device_bytes: usize,
    twin_bytes: usize,
    /// The memory of the decoded twin beyond [`SMALL_TWIN_BYTES`].
    twin_excess: usize,
    /// A changed twin that was unloaded before it was stored.
    unstored_twin: Option<bytes::Bytes>,
}

impl WorkingSet {
    pub(crate) fn new(storage: Arc<dyn Storage>, shard: ShardId) -> Self {
        let (touched, cache, accepted) = Default::default();
        Self { storage, shard, touched, cache, accepted, decoded_bytes: 0 }
    }

    /// Notes that the core has just accepted telemetry of a connection.
    pub(super) fn accept(&mut self, id: &DeviceId, origin: Origin) {
        if self.accepted.len() < ACCEPTED_MAX {
            self.accepted.insert(id.clone(), origin);
        }
    }

    /// The origin of a sender's telemetry, if the core would accept it again.
    pub(super) fn accepted(&self, id: &DeviceId, sender: Sender) -> Option<Origin> {
        self.accepted.get(id).copied().filter(|origin| sender == Sender::Session(origin.epoch))
    }

    /// The records of a device that the change needs at this time.
    pub(crate) fn load(
        &mut self,
        id: &DeviceId,
        change: &DeviceChange,
        at: LogTime,
    ) -> Result<&mut Records, Error> {
        let mut owner = None;
        if let Some(needed) = owner_needed(id, change) {
            owner = self.loaded(&needed)?.records.device.as_ref().cloned().map(Box::new);
        }
        let (mut start_above, mut retagged_above) = (HistoryCutoff::default(), None);
        for needed in starts_needed(id, change) {
            if let Some(above) = self.loaded(&needed)?.records.device.as_ref() {
                start_above = start_above.below(above.own_start());
                retagged_above = above.retagged.max(retagged_above);
            }
        }
        self.fetch(id)?;
        let (storage, shard, facts) = (&*self.storage, self.shard, change.facts());
        let loaded = self.touched.get_mut(id).expect(FETCHED);
        let records = &mut loaded.records;
        records.owner = Lazy::stored(owner);
        (records.start_above, records.retagged_above) = (start_above, retagged_above);
        if facts.twin {
            let unstored = loaded.unstored_twin.clone();
            records.twin.load(|| match unstored {
                Some(twin) => state::decoded("a twin", record::decode(twin)).map(Some),
                None => state::twin(storage, shard, id),
            })?;
            if loaded.twin_bytes == 0 {
                loaded.twin_bytes = records.twin.as_ref().map_or(0, record::size);
            }
        }
        let needs = needs_commands(records.device.as_ref(), change, at);
        let is_awaited = needs != Needs::None
            && records.device.as_ref().is_some_and(Device::has_awaited_command);
        let is_patch_awaited =
            facts.twin && records.device.as_ref().is_some_and(Device::has_awaited_patch);
        if facts.alarms || is_awaited || is_patch_awaited {
            records.alarms.load(|| rules::alarms(storage, shard, id).map(Some))?;
        }
        if facts.registers {
            records.deletions.load(|| deletions::of(storage, shard, id))?;
        }
        if facts.remote {
            let read =
                || registrations::remote(storage, shard, id).map(|found| found.map(Box::new));
            records.remote.load(read)?;
        }
        if facts.will && has_will(records) && records.will.is_none() {
            let will = storage.get(Table::Mailbox, &keys::will(shard, id))?;
            let missing = || Error::Corrupt { what: format!("the will of {id} is missing") };
            records.will = Some(Message(will.ok_or_else(missing)?));
        }
        match needs {
            Needs::None => {}
            Needs::One(wanted) => load_one(storage, shard, id, records, wanted)?,
            Needs::All => load_all(storage, shard, id, records)?,
        }
        Ok(records)
    }

    /// Counts a twin after a change has used it, and unloads it if twins take too much memory. A decoded twin can take 300 times
    /// its stored size, and one entry can touch thousands.
    pub(super) fn weigh_twin(&mut self, id: &DeviceId) {
        let Some(loaded) = self.touched.get_mut(id) else { return };
        let Some(twin) = loaded.records.twin.as_ref() else { return };
        let excess = twin.footprint().saturating_sub(SMALL_TWIN_BYTES);
        let decoded_bytes = self.decoded_bytes + excess.saturating_sub(loaded.twin_excess);
        if excess <= CACHE_BYTES_MAX / 2 && decoded_bytes <= DECODED_BYTES_MAX {
            (self.decoded_bytes, loaded.twin_excess) = (decoded_bytes, excess);
            return;
        }
        if let Some(changed) = mem::take(&mut loaded.records.twin).into_changed() {
            loaded.unstored_twin = Some(record::encode(&changed));
        }
        (loaded.twin_bytes, loaded.twin_excess) = (0, 0);
    }

    /// The children that do not accept their parts of a gateway's change.
    pub(super) fn refusing(
        &mut self,
        gateway: &DeviceId,
        change: &DeviceChange,
    ) -> Result<Vec<DeviceId>, Error> {
        let mut refusing = Vec::new();
        let DeviceChange::Publish(publish) = change else { return Ok(refusing) };
        for part in publish.children.iter().flatten() {
            if !part.is_accepted(gateway, self.loaded(&part.child)?.records.device.as_ref()) {
                refusing.push(part.child.clone());
            }
        }
        Ok(refusing)
    }

    /// The generation of the identity that has this id now.
    pub(super) fn generation(&mut self, id: &DeviceId) -> Result<Option<GenerationId>, Error> {
        Ok(self.loaded(id)?.records.device.as_ref().map(|device| device.generation))
    }

    /// Stores the device's record after a change of one of its modules.
    pub(super) fn put_owner(&mut self, owner: Box<Device>) -> Result<(), Error> {
        self.loaded(&owner.id)?.records.device.set(Some(*owner));
        Ok(())
    }

    /// The records of a device that have been loaded so far.
    fn loaded(&mut self, id: &DeviceId) -> Result<&mut Loaded, Error> {
        self.fetch(id)?;
        Ok(self.touched.get_mut(id).expect(FETCHED).as_mut())
    }

    fn fetch(&mut self, id: &DeviceId) -> Result<(), Error> {
        self.accepted.remove(id);
        if !self.touched.contains_key(id) {
            let loaded = match self.cache.take(id) {
                Some(loaded) => loaded,
                None => Box::new(self.read_device(id)?),
            };
            self.touched.insert(id.clone(), loaded);
        }
        Ok(())
    }

    fn read_device(&self, id: &DeviceId) -> Result<Loaded, Error> {
        let device = Lazy::stored(state::device(&*self.storage, self.shard, id)?);
        let records = Records { device, ..Records::default() };
        let device_bytes = records.device.as_ref().map_or(0, record::size);
        Ok(Loaded {
            is_will_stored: has_will(&records),
            records,
            device_bytes,
            ..Loaded::default()
        })
    }

    /// Adds the writes of all records that were changed.
    pub(crate) fn write(&mut self, writes: &mut Vec<Write>) {
        for (id, loaded) in &mut self.touched {
            let key = || keys::device(self.shard, id);
            if loaded.records.device.take_changed() {
                let value = loaded.records.device.as_ref().map(record::encode);
                loaded.device_bytes = value.as_ref().map_or(0, bytes::Bytes::len);
                writes.push(Write::set(Table::Device, key(), value));
            }
            let is_kept = has_will(&loaded.records);
            let was_stored = mem::replace(&mut loaded.is_will_stored, is_kept);
            let will = loaded.records.will.take().filter(|_| is_kept).map(|Message(bytes)| bytes);
            if will.is_some() || was_stored && !is_kept {
                writes.push(Write::set(Table::Mailbox, keys::will(self.shard, id), will));
            }
            let unstored = loaded.unstored_twin.take();
            if loaded.records.twin.take_changed() {
                let value = loaded.records.twin.as_ref().map(record::encode);
                loaded.twin_bytes = value.as_ref().map_or(0, bytes::Bytes::len);
                writes.push(Write::set(Table::Twin, key(), value));
            } else if unstored.is_some() {
                writes.push(Write::set(Table::Twin, key(), unstored));
            }
            if loaded.records.remote.take_changed() {
                writes.push(registrations::write_remote(
                    self.shard,
                    id,
                    loaded.records.remote.as_deref(),
                ));
            }
            if loaded.records.deletions.take_changed() {
                writes.push(deletions::write(self.shard, id, loaded.records.deletions.as_deref()));
            }
            if loaded.records.alarms.take_changed() {
                let alarms = loaded.records.alarms.iter();
                writes.extend(alarms.map(|alarms| rules::write_alarms(self.shard, id, alarms)));
            }
        }
    }

    /// Moves the touched records to the cache after they were stored. Commands are cached only if all of them are loaded and
    /// their device is connected, so that it will soon settle them: a mailbox of an absent device costs no memory.
    pub(crate) fn settle(&mut self) {
        self.decoded_bytes = 0;
        for (id, mut loaded) in mem::take(&mut self.touched) {
            let Records { device, commands, .. } = &mut loaded.records;
            let is_emptied =
                device.as_ref().is_some_and(|device| device.presence.connected_since.is_some());
            commands.take_if(|commands| !is_emptied || !commands.are_all());
            // These change rarely.
            (loaded.records.remote, loaded.records.alarms, loaded.records.deletions) =
                Default::default();
            self.cache.put(id, loaded);
        }
    }
}

fn has_will(records: &Records) -> bool {
    records.device.as_ref().is_some_and(|device| device.presence.has_will)
}

/// Loads the command of an id, if there is one.
fn load_one(
    storage: &dyn Storage,
    shard: ShardId,
    device: &DeviceId,
    records: &mut Records,
    wanted: &CommandId,
) -> Result<(), Error> {
    let Records { device: record, commands, .. } = records;
    let others_due = record.as_ref().and_then(|device| device.mailbox.due);
    let commands = commands.get_or_insert_with(|| Commands { others_due, ..Commands::default() });
    if !commands.are_all() && commands.find(wanted).is_none() {
        let found = mailbox::find(storage, shard, device, wanted)?;
        commands.loaded.extend(found.map(|command| (command.sequence, command)));
    }
    Ok(())
}

/// Loads the missing commands. Those in memory stay, because they may have changed since they were stored.
fn load_all(
    storage: &dyn Storage,
    shard: ShardId,
    device: &DeviceId,
    records: &mut Records,
) -> Result<(), Error> {
    let Records { device: record, commands, .. } = records;
    if commands.as_ref().is_some_and(Commands::are_all) {
        return Ok(());
    }
    let mut all = Commands::default();
    if record.as_ref().is_some_and(|device| device.mailbox.has_commands()) {
        all = mailbox::commands(storage, shard, device)?;
    }
    all.loaded.extend(commands.take().into_iter().flat_map(|commands| commands.loaded));
    *commands = Some(all);
    Ok(())
}

/// Recently used records, in two generations: when the younger one is full it becomes the older one, and records that were not
/// used since then are dropped.
#[derive(Debug, Default)]
struct Cache {
    younger: HashMap<DeviceId, Box<Loaded>>,
    older: HashMap<DeviceId, Box<Loaded>>,
    younger_bytes: usize,
}

impl Cache {
    fn take(&mut self, id: &DeviceId) -> Option<Box<Loaded>> {
        if let Some(loaded) = self.younger.remove(id) {
            self.younger_bytes -= weight(id, &loaded);
            return Some(loaded);
        }
        self.older.remove(id)
    }

    fn put(&mut self, id: DeviceId, loaded: Box<Loaded>) {
        self.younger_bytes += weight(&id, &loaded);
        self.younger.insert(id, loaded);
        if self.younger_bytes > CACHE_BYTES_MAX / 2 {
            self.younger_bytes = 0;
            self.older = mem::take(&mut self.younger);
        }
    }
}

/// Approximate memory of a cached device: its records and a fixed overhead.
fn weight(id: &DeviceId, loaded: &Loaded) -> usize {
    let commands = loaded.records.commands.as_ref().map_or(0, |commands| commands.loaded.len());
    let records = loaded.device_bytes + loaded.twin_bytes + commands * COMMAND_BYTES;
    records + loaded.twin_excess + id.as_str().len() + size_of::<Loaded>()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(n: usize) -> DeviceId {
        format!("device-{n}").parse().expect("a legal id")
    }

    #[test]
    fn the_cache_is_bounded_and_keeps_what_was_used_last() {
        let mut cache = Cache::default();
        for n in 0..10_000 {
            cache.put(id(n), Box::new(Loaded { twin_bytes: 700, ..Loaded::default() }));
        }
        assert!(cache.younger.len() + cache.older.len() < 3_000);
        assert!(cache.take(&id(9_999)).is_some());
        assert!(cache.take(&id(0)).is_none());
    }

    #[test]
    fn what_was_taken_is_gone_until_it_is_put_back() {
        let mut cache = Cache::default();
        cache.put(id(1), Box::default());
        assert!(cache.take(&id(1)).is_some());
        assert!(cache.take(&id(1)).is_none());
        assert_eq!(cache.younger_bytes, 0);
    }
}
