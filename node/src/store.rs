//! Opens the store in the data folder of a node.

mod key;

use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use drover_base::config::Config;
use drover_cluster::raft::repair;
use drover_cluster::storage::{self, RocksStorage};
use rustix::fs::{FlockOperation, fcntl_lock};
use tokio::task::spawn_blocking;

pub(crate) use key::keep_encrypted;

use crate::error::Error;

fn folder(config: &Config) -> PathBuf {
    config.node.data.join("store")
}

/// Refuses a data folder of another format, without changing it.
pub(crate) fn check_format(data: &Path) -> Result<(), Error> {
    storage::check_format(&data.join("store"))
        .map_err(|error| Error::Unsupported(error.to_string()))
}

/// Refuses a data folder of another format, one that the key file does not open, and a new one without a key.
/// Call it before anything writes into the folder.
pub(crate) fn check(config: &Config) -> Result<(), Error> {
    check_format(&config.node.data)?;
    key::read(config).map(drop)
}

/// The same before a start. It also creates the key file if the node should have one.
pub(crate) fn prepare(config: &Config) -> Result<(), Error> {
    check(config)?;
    key::create_if_missing(config)
}

/// Whether another process has the store of this data folder open. RocksDB then holds a lock on this file.
pub(crate) fn is_in_use(data: &Path) -> bool {
    let file = File::open(data.join("store/db/LOCK"));
    file.is_ok_and(|file| fcntl_lock(&file, FlockOperation::NonBlockingLockShared).is_err())
}

/// Opening replays the log, which can take long, so it runs on a blocking thread.
pub(crate) async fn open(config: &Config) -> Result<Arc<RocksStorage>, Error> {
    let settings = storage::Settings {
        folder: folder(config),
        block_cache_bytes: config.storage.cache.bytes() as usize,
        memtable_bytes: config.storage.memtables.bytes() as usize,
        reserve_bytes: Some(config.storage.reserve.bytes()),
        keys: key::for_opening(config)?,
    };
    let opened = spawn_blocking(move || repair::open(&settings)).await;
    match opened {
        Ok(Ok(storage)) => Ok(Arc::new(storage)),
        Ok(Err(storage::Error::Unsupported { what })) => Err(Error::Unsupported(what)),
        Ok(Err(error)) => Err(Error::Storage(error.to_string())),
        Err(error) => Err(Error::Storage(format!("opening it was interrupted: {error}"))),
    }
}
