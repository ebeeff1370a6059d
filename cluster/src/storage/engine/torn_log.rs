//! Drops the last record of RocksDB's write-ahead log if a power cut has torn it.
//!
//! A file system may persist the length of a file and only its first new pages. The rest then reads as zeros, and RocksDB reports
//! a checksum mismatch. Its laxer recovery mode would also drop everything after a flipped bit, so it is not used.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use tracing::warn;

use super::high_water::of_file;
use super::sectors::SECTOR_BYTES;
use crate::storage::{Error, RocksStorage, Settings};

/// No fragment of a record crosses the end of a block.
const BLOCK_BYTES: usize = 32 * 1024;
/// A fragment begins with a checksum of four bytes, a length of two, and a type.
const HEADER_BYTES: usize = 7;

/// Truncates the log of a closed store if it ends in zeros. Returns whether it has done so.
///
/// A copy of the store is truncated first. It must open, which proves that all earlier records are intact, and pass `check`.
pub(crate) fn drop_tail(
    settings: &Settings,
    check: impl FnOnce(RocksStorage) -> Result<(), Error>,
) -> Result<bool, Error> {
    let (store, trial) = (&settings.folder, settings.folder.join("trial"));
    let failed = |error| of_file(store, &error);
    let Some((log, length)) = find(store).map_err(failed)? else { return Ok(false) };
    let copied = copy(store, &trial).and_then(|()| truncate(&trial.join(&log), length));
    let of_trial = Settings { folder: trial.clone(), ..settings.clone() };
    let checked =
        copied.map_err(failed).and_then(|()| RocksStorage::open_held(of_trial)).and_then(check);
    fs::remove_dir_all(&trial).map_err(failed)?;
    checked?;
    truncate(&store.join(&log), length).map_err(failed)?;
    warn!(log = %log.display(), length, "dropped an unsynced record that a power cut has torn");
    Ok(true)
}

/// The last log with any content, relative to the store, and its length without the torn fragment.
fn find(store: &Path) -> io::Result<Option<(PathBuf, u64)>> {
    let mut logs = Vec::new();
    for entry in fs::read_dir(store.join("db"))? {
        let path = Path::new("db").join(entry?.file_name());
        logs.extend(path.extension().is_some_and(|it| it == "log").then_some(path));
    }
    logs.sort_by_key(|path| (path.as_os_str().len(), path.clone()));
    while let Some(log) = logs.pop() {
        let bytes = fs::read(store.join(&log))?;
        if let Some(last) = bytes.iter().rposition(|byte| *byte != 0) {
            return Ok(torn_fragment(&bytes, last + 1).map(|start| (log, start as u64)));
        }
    }
    Ok(None)
}

/// The start of the fragment that reaches into the first sector of zeros. Only zeros follow `content_end`.
fn torn_fragment(log: &[u8], content_end: usize) -> Option<usize> {
    let unwritten =
        Some(content_end.next_multiple_of(SECTOR_BYTES)).filter(|at| *at < log.len())?;
    let mut start = unwritten / BLOCK_BYTES * BLOCK_BYTES;
    while start < content_end
        && let Some(&[low, high]) = log.get(start + 4..start + 6)
    {
        let end = start + HEADER_BYTES + usize::from(u16::from_le_bytes([low, high]));
        if end > unwritten {
            break;
        }
        start = end;
    }
    Some(start)
}

/// Copies the files that opening a store reads. Tables never change, so they are only linked.
fn copy(store: &Path, trial: &Path) -> io::Result<()> {
    if trial.exists() {
        fs::remove_dir_all(trial)?;
    }
    fs::create_dir_all(trial.join("db"))?;
    for folder in ["", "db"] {
        for entry in fs::read_dir(store.join(folder))? {
            let entry = entry?;
            let (from, to) = (entry.path(), trial.join(folder).join(entry.file_name()));
            if from.extension().is_some_and(|it| it == "sst") {
                fs::hard_link(from, to)?;
            } else if from.is_file() {
                fs::copy(from, to)?;
            }
        }
    }
    Ok(())
}

fn truncate(log: &Path, length: u64) -> io::Result<()> {
    let file = File::options().write(true).open(log)?;
    file.set_len(length)?;
    file.sync_all()
}
