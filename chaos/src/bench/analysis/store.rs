//! Fills a store with the traffic of days in seconds. It runs the node's own state machine and sealing, with log times in the past.
//!
//! Each message is an entry of its own, as at a low rate. The entries bypass the log. Each shard is filled by a state machine of its
//! own, as if it were a group, and the applied positions are put back afterwards. So the node finds its groups as it left them.

use std::path::Path;
use std::sync::Arc;

use anyhow::{Context as _, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use drover_cluster::raft::state_machine::StateMachine;
use drover_cluster::raft::types::{Entry, EntryPayload, Proposal, log_id};
use drover_cluster::storage::segments::plan::{self, Job, JobKind, Sealing};
use drover_cluster::storage::segments::seal;
use drover_cluster::storage::{
    self, MasterKey, Order, RocksStorage, ScanLimit, Settings, Storage, Table, Write, extents,
    keys, manifest, state,
};
use drover_cluster::wire::history::FileKind;
use drover_cluster::wire::message::Content;
use drover_cluster::wire::record;
use drover_core::change::{Batch, Change, DeviceChange, DeviceSpec, Sender};
use drover_core::device::{Authentication, Key, Status};
use drover_core::document::Object;
use drover_core::ids::{DeviceId, Etag, GenerationId, GroupId, LogTime, ShardCount, ShardId};
use drover_core::operations::{Create, Telemetry};
use futures::executor::block_on;
use futures::future::try_join_all;
use openraft::storage::RaftStateMachine as _;
use tokio::task::spawn_blocking;

use super::traffic::{Arrival, Traffic, floor, id};
use crate::load::payload::now;
use crate::nodes::DEVICE_KEY;

/// Entries that are applied in one batch.
const ENTRIES_MAX: usize = 4_096;
const PAGE: ScanLimit = ScanLimit { records: usize::MAX, bytes: 16 << 20 };

/// The keys and values of a store, before RocksDB compresses them.
#[derive(Debug, Default)]
pub(super) struct Sizes {
    /// Segments with their lists of runs, chunks, and the index by device.
    pub(super) messages: usize,
    pub(super) rollups: usize,
}

/// Creates the devices and stores their messages. The store must have no devices, and its node must be stopped.
pub(super) async fn fill(folder: &Path, traffic: Traffic) -> anyhow::Result<Sizes> {
    let id = storage::needed_key(folder)?.unwrap_or_default();
    let keys = vec![MasterKey { id, bytes: crate::nodes::ENCRYPTION_KEY }];
    let settings = Settings { keys, ..Settings::new(folder.to_owned()) };
    let storage: Arc<dyn Storage> = Arc::new(RocksStorage::open(settings)?);
    let shards = ShardCount::new(traffic.shards).context("there are no shards")?;
    let (mut cleared, mut positions) = (Vec::new(), Vec::new());
    for shard in shards.shards() {
        let group = GroupId::Shard(shard);
        let position = state::applied(&*storage, group)?;
        positions.push(Write::set(Table::Group, keys::applied(group), position));
        // A position holds the shards of its group, and the empty stream may have the present time already.
        let stale = [keys::applied(group), keys::stream(shard)];
        cleared.extend(stale.map(|key| Write::set(Table::Group, key, None)));
    }
    storage.write(storage::Batch { writes: cleared })?;
    let fillers = shards.shards().map(|shard| {
        let storage = Arc::clone(&storage);
        spawn_blocking(move || fill_shard(storage, shard, shards, traffic))
    });
    try_join_all(fillers).await?.into_iter().collect::<anyhow::Result<()>>()?;
    storage.write(storage::Batch { writes: positions })?;
    storage::synced(&*storage).await?;
    let mut sizes = Sizes::default();
    for shard in shards.shards() {
        for table in [Table::Stream, Table::History, Table::StreamNote, Table::Extent] {
            sizes.messages += bytes(&*storage, shard, table)?;
        }
        sizes.rollups += bytes(&*storage, shard, Table::Rollup)?;
        for file in manifest::files(&*storage, shard)? {
            let is_rollups = file.name.kind == FileKind::Rollups;
            *(if is_rollups { &mut sizes.rollups } else { &mut sizes.messages }) +=
                file.bytes as usize;
        }
    }
    Ok(sizes)
}

fn fill_shard(
    storage: Arc<dyn Storage>,
    shard: ShardId,
    shards: ShardCount,
    traffic: Traffic,
) -> anyhow::Result<()> {
    let (machine, _) = StateMachine::open(Arc::clone(&storage), GroupId::Shard(shard))?;
    let mut replica = Replica { storage, shard, machine, index: 0, entries: Vec::new() };
    let ids = (0..traffic.devices).map(|number| id(number).parse());
    let ids: Vec<DeviceId> = ids.collect::<Result<_, _>>()?;
    let is_here = |number: &usize| ShardId::of(&ids[*number], shards) == shard;
    let numbers: Vec<_> = (0..traffic.devices).filter(is_here).collect();
    let (mut sensors, mut looked) = (traffic.sensors(), traffic.times().start);
    for number in &numbers {
        replica.propose(looked, &ids[*number], create()?)?;
    }
    let (sealing, items) = (traffic.sealing, numbers.len() as u64 * (traffic.rounds() + 1));
    for Arrival { number, measured, received } in traffic.arrivals(numbers) {
        let due =
            floor(received.minus_ms(sealing.after_ms), sealing.span_ms).plus_ms(sealing.after_ms);
        if due > looked {
            replica.seal(&sealing, received)?;
            looked = due;
        }
        let body = Bytes::copy_from_slice(sensors[number].next_body_at(measured));
        let messages = vec![Content { body, ..Content::default() }.encode()];
        let telemetry = Telemetry { sender: Sender::Request(Etag::new(1)), messages };
        replica.propose(received, &ids[number], DeviceChange::Telemetry(telemetry))?;
    }
    replica.seal(&sealing, now())?;
    let stored = state::stream(&*replica.storage, shard)?.next.get();
    ensure!(stored == items, "shard {shard} has stored {stored} of {items} items");
    Ok(())
}

fn create() -> anyhow::Result<DeviceChange> {
    let key = Key::new(STANDARD.decode(DEVICE_KEY)?).context("the key has a wrong length")?;
    let spec = DeviceSpec {
        status: Status::Enabled,
        status_reason: None,
        authentication: Authentication::Sas { primary: key.clone(), secondary: key },
        tags: Object::new(),
        desired: Object::new(),
    };
    Ok(DeviceChange::Create(Create { generation: GenerationId::new(rand::random()), spec }))
}

struct Replica {
    storage: Arc<dyn Storage>,
    shard: ShardId,
    machine: StateMachine,
    index: u64,
    /// Not applied yet.
    entries: Vec<Entry>,
}

impl Replica {
    fn propose(&mut self, at: LogTime, id: &DeviceId, change: DeviceChange) -> anyhow::Result<()> {
        self.push(at, Change::Device(id.clone(), change))
    }

    fn push(&mut self, at: LogTime, change: Change) -> anyhow::Result<()> {
        let batch = Batch { at, changes: vec![change] };
        let payload = EntryPayload::Normal(Proposal(record::encode(&batch)));
        self.index += 1;
        self.entries.push(Entry { log_id: log_id(1, self.index), payload });
        if self.entries.len() < ENTRIES_MAX { Ok(()) } else { self.apply() }
    }

    fn apply(&mut self) -> anyhow::Result<()> {
        let entries = self.entries.drain(..).map(|entry| Ok((entry, None)));
        Ok(block_on(self.machine.apply(futures::stream::iter(entries)))?)
    }

    /// Seals and merges all that a node would by this time.
    fn seal(&mut self, sealing: &Sealing, now: LogTime) -> anyhow::Result<()> {
        self.apply()?;
        let (shard, ever) = (self.shard, LogTime::default());
        while let Some(job) = plan::sealing(&*self.storage, shard, sealing, now, 0)? {
            self.put(&job, now)?;
        }
        while let [job, ..] = &plan::rewrites(&*self.storage, shard, sealing, now, ever)?[..] {
            self.put(job, now)?;
        }
        Ok(seal::clean(&*self.storage, shard)?)
    }

    fn put(&mut self, job: &Job, now: LogTime) -> anyhow::Result<()> {
        let replace = seal::write(&*self.storage, job)?.context("a job was refused")?;
        if job.kind == JobKind::Seal {
            for widened in extents::widened(&*self.storage, self.shard, &replace)? {
                self.push(now, Change::Stream(widened.into()))?;
            }
        }
        self.push(now, Change::Stream(replace.into()))?;
        self.apply()
    }
}

fn bytes(storage: &dyn Storage, shard: ShardId, table: Table) -> anyhow::Result<usize> {
    let (mut range, mut bytes) = (keys::shard(shard), 0);
    loop {
        let records = storage.scan(table, range.clone(), Order::Ascending, PAGE)?;
        let Some((last, _)) = records.last() else { return Ok(bytes) };
        range.start = [last, &[0][..]].concat();
        bytes += records.iter().map(|(key, value)| key.len() + value.len()).sum::<usize>();
    }
}
