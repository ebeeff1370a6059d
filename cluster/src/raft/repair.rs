//! Opens a node's store, and repairs the damage that no other replica can (decision 136). No group runs yet.

use std::sync::Arc;

use drover_core::ids::GroupId;
use drover_core::meta::Meta;
use prost::Message as _;
use tracing::error;

use super::log_record::{Mark, entry_keys, mark_key};
use super::log_store::LogStore;
use super::position::Position;
use super::types::log_id_to_record;
use crate::storage::engine::torn_log;
use crate::storage::records::state;
use crate::storage::series::salvage;
use crate::storage::{Error, RocksStorage, Settings, Storage, Table, Write};

/// Like [`RocksStorage::open`]. It also drops a torn record of the log, and mends the stream of a single node.
pub fn open(settings: &Settings) -> Result<RocksStorage, Error> {
    let open = || RocksStorage::open_held(settings.clone());
    let mut store = match open() {
        Err(damage @ Error::Corrupt { .. }) => {
            let dropped = torn_log::drop_tail(settings, check_high_water_marks)
                .inspect_err(|error| error!(%error, "the end of the log cannot be dropped"));
            if dropped == Ok(true) { open() } else { Err(damage) }
        }
        opened => opened,
    }?;
    // With more members, a damaged replica stops, and is rebuilt without a loss.
    if let Ok(Some(meta)) = state::meta(&store)
        && meta.members.len() == 1
    {
        match store.check_stream() {
            Ok(()) => store.fail_on_damaged_stream(),
            Err(damage @ Error::Corrupt { .. }) => {
                if let Err(error) = give_up_damage(&store, &meta) {
                    error!(%damage, %error, "the stream cannot be repaired: restore a backup");
                } else {
                    drop(store);
                    store = open()?;
                    store.fail_on_damaged_stream();
                }
                store.files().report_if_corrupt(&damage);
            }
            Err(error) => return Err(error),
        }
    }
    store.start_compactions().map(|()| store)
}

/// Fails if a log lacks an entry or a vote that it has acknowledged.
fn check_high_water_marks(store: RocksStorage) -> Result<(), Error> {
    let (marks, store) = (store.high_water_marks()?, Arc::new(store));
    marks.into_iter().try_for_each(|(group, _)| {
        let store = Arc::clone(&store);
        LogStore::open(store, group).map(drop)
    })
}

/// Also purges the applied entries. A node that joins later must get a snapshot: by replaying them it would have no gap.
fn give_up_damage(store: &RocksStorage, meta: &Meta) -> Result<(), Error> {
    store.replace_stream(|keep| {
        let mut writes = salvage::copy(store, meta, keep)?;
        for group in meta.shard_count.shards().map(GroupId::Shard) {
            let Some(last) = Position::load(store, group)?.last else { continue };
            let (table, purged) = (Table::Log, log_id_to_record(&last).encode_to_vec());
            writes.push(Write::set(table, mark_key(group, Mark::Purged), Some(purged.into())));
            writes.push(Write::DeleteRange { table, range: entry_keys(group, 0..last.index + 1) });
        }
        Ok(writes)
    })
}
