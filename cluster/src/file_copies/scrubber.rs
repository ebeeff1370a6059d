//! The scrubber reads all files and tables of this node once a month, so that damage is found while good copies exist.
//!
//! A damaged file is fetched again. Damage in a table is only reported: to stop the replica could end a hub that still works.
//! The stream of a single node is the exception, because a restart repairs it.

use std::sync::Arc;
use std::time::Duration;

use drover_core::ids::{LogTime, NodeId, ShardId};
use drover_core::readings::rollup::DAY_MS;
use minicbor::{Decode, Encode};
use tokio::time::{Instant, sleep, timeout};
use tracing::{error, info, warn};

use super::History;
use super::requests::FileRequest;
use crate::clock::Clock as _;
use crate::storage::series::manifest;
use crate::storage::{Batch, Error, Order, ScanLimit, Storage, Table, Write, at_length, keys};
use crate::wire::history::{FileName, HistorySummary};
use crate::wire::record;

const EVERY_MS: u64 = 30 * DAY_MS;
/// A node that has just started has other work.
const LOOK_EVERY: Duration = Duration::from_mins(10);
/// Enough for 20 TB a month.
const BYTES_PER_SECOND: u32 = 8 << 20;
/// A smaller record counts as this large, because the CPU time of a scan follows the number of records.
const RECORD_BYTES_MIN: usize = 1_024;
const SAVE_EVERY: Duration = Duration::from_secs(10);
const RECORDS_AT_ONCE: ScanLimit = ScanLimit { records: 1_024, bytes: 256 * 1024 };
const DAMAGED_RECORD: &str =
    "it has read a damaged record: check the disk, and run drover history scrub";

/// The number of a table, and a key in it.
type TableKey = (u8, Vec<u8>);

#[derive(Debug, Clone, Default, Encode, Decode)]
struct ScrubberState {
    /// When the last complete pass began.
    #[n(0)]
    scrubbed: Option<LogTime>,
    /// When the running pass began.
    #[n(1)]
    began: Option<LogTime>,
    /// The last file that it has read.
    #[n(2)]
    file: Option<FileName>,
    /// The next record.
    #[n(3)]
    place: TableKey,
    /// Where a read of a table has failed.
    #[n(4)]
    damaged: Option<TableKey>,
}

impl ScrubberState {
    /// A state that cannot be read only repeats a pass.
    fn load(storage: &dyn Storage) -> Self {
        let stored = storage.get(Table::Group, &keys::scrubber()).ok().flatten();
        stored.and_then(|value| record::decode(value).ok()).unwrap_or_default()
    }

    fn save(&self, storage: &dyn Storage) -> Result<(), Error> {
        let write = Write::set(Table::Group, keys::scrubber(), Some(record::encode(self)));
        storage.write(Batch { writes: vec![write] })
    }
}

impl History {
    /// Begins a pass at every node. Returns the nodes that did not answer.
    pub(crate) async fn scrub_everywhere(&self) -> Vec<NodeId> {
        let mut silent = Vec::new();
        for node in self.members() {
            silent.extend(self.call(node, FileRequest::Scrub).await.is_err().then_some(node));
        }
        silent
    }

    /// Runs until it is dropped.
    pub(crate) async fn scrub(self: Arc<Self>) {
        loop {
            let is_asked = timeout(LOOK_EVERY, self.scrub_now.notified()).await.is_ok();
            let (mut state, now) = (ScrubberState::load(&*self.storage), self.clock.now());
            let is_due = state.scrubbed.is_none_or(|at| at.get().abs_diff(now.get()) >= EVERY_MS);
            if is_asked || is_due && state.began.is_none() {
                (state.began, state.file, state.place) = (Some(now), None, TableKey::default());
            }
            // A rebuild of the replica has ended it.
            let is_mended =
                state.damaged.take_if(|place| read(&*self.storage, place).is_ok()).is_some();
            let result = match state.began {
                Some(_) => self.pass(&mut state).await,
                None if is_mended => state.save(&*self.storage),
                None => Ok(()),
            };
            if let Err(error) = result {
                warn!(%error, "the scrubber has stopped, and will continue later");
            }
        }
    }

    async fn pass(&self, state: &mut ScrubberState) -> Result<(), Error> {
        let (storage, mut saved) = (&*self.storage, Instant::now());
        state.save(storage)?;
        let mut pause = |state: &ScrubberState, bytes: u64| {
            if saved.elapsed() >= SAVE_EVERY {
                saved = Instant::now();
                state.save(storage)?;
            }
            Ok::<_, Error>(sleep(Duration::from_secs(bytes) / BYTES_PER_SECOND))
        };
        let count = self.groups.meta().borrow().as_ref().map(|meta| meta.shard_count);
        let shards: Vec<ShardId> = count.map(|count| count.shards().collect()).unwrap_or_default();
        for shard in shards {
            // A damaged manifest shows below, with the tables.
            let mut files = at_length(|| manifest::files(storage, shard)).unwrap_or_default();
            files.retain(|file| Some(file.name) > state.file);
            files.sort_by_key(|file| file.name);
            for file in files {
                at_length(|| storage.files().get(&file.name));
                state.file = Some(file.name);
                pause(state, file.bytes)?.await;
            }
        }
        while usize::from(state.place.0) < Table::ALL.len() {
            let (next, bytes) = match at_length(|| read(storage, &state.place)) {
                Err(Error::Corrupt { what }) => {
                    error!(what, "{}", advice(&state.place));
                    state.damaged = Some(state.place.clone());
                    ((state.place.0 + 1, Vec::new()), 0)
                }
                read => read?,
            };
            state.place = next;
            pause(state, bytes)?.await;
        }
        info!("the scrubber has read all files and tables");
        storage.files().upkeep.notify_one();
        state.scrubbed = state.began.take();
        state.save(storage).inspect(|()| storage.sync(Box::new(drop)))
    }

    /// Saves the time of new damage, so that a restart does not clear its alarm.
    pub(super) fn save_damage(&self) {
        let count = self.storage.files().damaged();
        if count == *self.saved_damage.lock() {
            return;
        }
        let now = record::encode(&self.clock.now());
        let write = Write::set(Table::Group, keys::last_damage(), Some(now));
        match self.storage.write(Batch { writes: vec![write] }) {
            Ok(()) => *self.saved_damage.lock() = count,
            Err(error) => warn!(%error, "the time of a file's damage cannot be saved"),
        }
        // An idle node syncs nothing by itself. The store reports its own failure.
        self.storage.sync(Box::new(drop));
    }

    fn has_recent_damage(&self) -> bool {
        let is_unsaved = self.storage.files().damaged() != *self.saved_damage.lock();
        let stored = self.storage.get(Table::Group, &keys::last_damage()).ok().flatten();
        let last = stored.and_then(|value| record::decode::<LogTime>(value).ok());
        is_unsaved || last.is_some_and(|at| at.get().abs_diff(self.clock.now().get()) < DAY_MS)
    }

    pub(super) fn scrubber_summary(&self) -> HistorySummary {
        let ScrubberState { scrubbed, began, damaged, .. } = ScrubberState::load(&*self.storage);
        let skipped = self.storage.files().has_damaged_record().then(|| DAMAGED_RECORD.to_owned());
        let (is_scrubbing, damaged_table) =
            (began.is_some(), damaged.as_ref().map(advice).or(skipped));
        HistorySummary {
            scrubbed,
            is_scrubbing,
            damaged_table,
            damaged_files: self.storage.files().damaged(),
            has_recent_damage: self.has_recent_damage(),
            ..HistorySummary::default()
        }
    }
}

/// Reads some records. Returns the place after them, and their cost in bytes.
fn read(storage: &dyn Storage, (table, key): &TableKey) -> Result<(TableKey, u64), Error> {
    let range = key.clone()..keys::store_id();
    let found =
        storage.scan(Table::ALL[usize::from(*table)], range, Order::Ascending, RECORDS_AT_ONCE)?;
    let bytes =
        found.iter().map(|(key, value)| RECORD_BYTES_MIN.max(key.len() + value.len()) as u64).sum();
    let last = found.last().filter(|_| RECORDS_AT_ONCE.is_reached_by(&found));
    Ok((last.map_or((table + 1, Vec::new()), |(key, _)| (*table, [key, &[0][..]].concat())), bytes))
}

fn advice((table, _): &TableKey) -> String {
    let table = Table::ALL[usize::from(*table)];
    format!(
        "its table {table:?} is damaged: check the disk, then replace the node or restore a backup"
    )
}
