//! Opens the store in the data folder of a node.

use std::fs::File;
use std::path::Path;
use std::sync::Arc;

use drover_base::config::Config;
use drover_cluster::storage::{self, RocksStorage, Storage};
use rustix::fs::{FlockOperation, fcntl_lock};
use tokio::task::spawn_blocking;

use crate::error::Error;

/// Refuses a data folder of another format. Call it before anything writes into the folder.
pub(crate) fn check_format(config: &Config) -> Result<(), Error> {
    let checked = storage::check_format(&config.node.data.join("store"));
    checked.map_err(|error| Error::Unsupported(error.to_string()))
}

/// Whether another process has the store of this data folder open. RocksDB then holds a lock on this file.
pub(crate) fn is_in_use(data: &Path) -> bool {
    let file = File::open(data.join("store/db/LOCK"));
    file.is_ok_and(|file| fcntl_lock(&file, FlockOperation::NonBlockingLockShared).is_err())
}

/// Opening replays the log, which can take long, so it runs on a blocking thread.
pub(crate) async fn open(config: &Config) -> Result<Arc<dyn Storage>, Error> {
    let settings = storage::Settings {
        block_cache_bytes: config.storage.cache.bytes() as usize,
        memtable_bytes: config.storage.memtables.bytes() as usize,
        reserve_bytes: Some(config.storage.reserve.bytes()),
        ..storage::Settings::new(config.node.data.join("store"))
    };
    let opened = spawn_blocking(|| RocksStorage::open(settings)).await;
    match opened {
        Ok(Ok(storage)) => Ok(Arc::new(storage)),
        Ok(Err(error)) => Err(Error::Storage(error.to_string())),
        Err(error) => Err(Error::Storage(format!("opening it was interrupted: {error}"))),
    }
}
