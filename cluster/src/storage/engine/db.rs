//! RocksDB behind the [`Storage`] trait: one store per node, shared by all its groups.
//!
//! A write goes into RocksDB's log without an fsync, on the caller's thread; the [commit thread](super::commit) makes writes
//! durable together. When RocksDB opens, it flushes what it replays, so everything in an opened store is durable. Only this part
//! of the program has threads besides the runtime's.
//!
//! The folder contains `db` (RocksDB), `high-water-mark` (the [high-water mark file](super::high_water)), `keyring` (if it is
//! [encrypted](super::encryption)), `history` (its [files](super::files)) and `imports` (snapshots that are being received).
//! The node also keeps its `artifacts` there, so that the same reserve of free space applies.

use std::collections::BTreeSet;
use std::fmt;
use std::fs;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use drover_core::ids::{GroupId, Span};
use drover_core::level;
use parking_lot::Mutex;
use rocksdb::{
    ColumnFamily, ColumnFamilyDescriptor, DB, ErrorKind, Options, ReadOptions, WriteBatch,
    WriteOptions,
};

use super::commit::{Commit, Flush};
use super::compression::{Compression, decompress};
use super::encryption::Keyring;
use super::encryption::cipher::{Cipher, DataKey, GROWTH_BYTES, is_secret};
use super::export::Exports;
use super::failure::Failure;
use super::files::Disk;
use super::high_water::{self, HighWaterMarkFile, check_format, of_file, sync_folder};
use super::tuning::{self, Settings};
use super::usage::FreeSpace;
use super::{import, scrub};
use crate::storage::migration;
use crate::storage::{
    Batch, Error, Export, Files, HighWaterMark, Import, OnDurable, OnFailure, Order, Record,
    ScanLimit, Statistics, Storage, Table, Usage, Write,
};
use crate::wire::request::Encryption;

/// A node's store.
pub struct RocksStorage {
    // Fields are dropped in this order: requests for an fsync are answered while the database is open.
    commit: Commit,
    exports: Exports,
    pub(super) high_water: HighWaterMarkFile,
    pub(super) database: Arc<Database>,
    free_space: FreeSpace,
    pub(super) settings: Settings,
    /// Locked during a whole rewrite, so readers of the status use `encryption`.
    pub(super) keyring: Mutex<Option<Keyring>>,
    pub(super) encryption: Mutex<Option<Encryption>>,
    compression: Compression,
    checked: ReadOptions,
    unsynced: WriteOptions,
}

/// RocksDB, with its errors as ours.
pub(super) struct Database {
    db: DB,
    pub(super) failure: Failure,
    pub(super) cipher: Cipher,
    pub(super) files: Files,
    /// Whether a start would try to repair the stream, and the last one has left it sound.
    pub(super) is_repairable: AtomicBool,
}

impl fmt::Debug for RocksStorage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "RocksStorage({})", self.settings.folder.display())
    }
}

impl RocksStorage {
    /// Opens the store in `settings.folder`, or makes a new one there.
    pub fn open(settings: Settings) -> Result<Self, Error> {
        let store = Self::open_held(settings)?;
        store.start_compactions().map(|()| store)
    }

    pub(crate) fn start_compactions(&self) -> Result<(), Error> {
        let (db, stream) = (&self.database.db, self.database.family(Table::Stream));
        db.set_options_cf(stream, &[("disable_auto_compactions", "false")])
            .map_err(|error| of_rocksdb(&error))
    }

    /// Opens the store without compacting the stream, so that it can be checked first.
    pub(crate) fn open_held(settings: Settings) -> Result<Self, Error> {
        let open =
            || Self::open_with(settings.clone(), |database| Box::new(move || database.fsync()));
        let (folder, store) = (&settings.folder, open()?);
        let former = folder.join(high_water::FORMER_NAME);
        if !former.exists() {
            return Ok(store);
        }
        migration::migrate(&store)?;
        store.database.fsync()?;
        // The new name says that the migration is complete.
        fs::rename(former, folder.join(high_water::NAME))
            .and_then(|()| sync_folder(folder))
            .map_err(|error| of_file(folder, &error))?;
        tracing::info!(folder = %folder.display(), "the store was migrated to today's form");
        drop(store);
        open()
    }

    /// `flush` makes the function that the commit thread calls. Tests use it to simulate a failing disk.
    pub(super) fn open_with(
        settings: Settings,
        flush: impl FnOnce(Arc<Database>) -> Flush,
    ) -> Result<Self, Error> {
        check_format(&settings.folder)?;
        let failure = Failure::default();
        let high_water_path = high_water::path_in(&settings.folder);
        let db_path = settings.folder.join("db");
        create_folder(&settings.folder)?;
        let is_new = !db_path.join("CURRENT").exists();
        // The high-water mark goes first: a store without one counts as damaged.
        if is_new && !high_water_path.exists() {
            HighWaterMarkFile::create(&high_water_path)?;
        }
        let high_water = HighWaterMarkFile::open(&high_water_path, failure.clone())?;
        let db = take_over(open_tables(&settings, &db_path)?, &settings, &db_path)?;
        // RocksDB does not sync the name of its own folder.
        sync_folder(&settings.folder).map_err(|error| of_file(&settings.folder, &error))?;
        let history = settings.folder.join("history");
        let history = Disk::open(history.clone()).map_err(|error| of_file(&history, &error))?;
        let files = Files::new(history, settings.block_cache_bytes);
        let (cipher, is_repairable) = Default::default();
        let database =
            Arc::new(Database { db, failure: failure.clone(), cipher, files, is_repairable });
        import::recover(&database, &import::folder(&settings.folder))?;
        let commit = Commit::start(flush(Arc::clone(&database)), failure)?;
        let free_space = FreeSpace::new(settings.folder.clone(), settings.reserve_bytes);
        let store = Self {
            commit,
            exports: Exports::default(),
            high_water,
            database,
            free_space,
            settings,
            keyring: Mutex::default(),
            encryption: Mutex::default(),
            compression: Compression::new(),
            checked: tuning::checked(),
            unsynced: tuning::unsynced(),
        };
        // Only now: RocksDB's lock keeps other processes from replacing the keyring.
        store.unlock(is_new).map(|()| store)
    }

    #[cfg(test)]
    pub(super) fn database(&self) -> Arc<Database> {
        Arc::clone(&self.database)
    }
}

impl Storage for RocksStorage {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Bytes>, Error> {
        let found = self.database.get(table, key, &self.checked)?;
        found.map(|value| decompress(table, value)).transpose()
    }

    fn scan(
        &self,
        table: Table,
        range: Range<Vec<u8>>,
        order: Order,
        limit: ScanLimit,
    ) -> Result<Vec<Record>, Error> {
        self.database.failure.check()?;
        let family = self.database.family(table);
        let records = self.database.db.raw_iterator_cf_opt(family, bounded(range));
        self.database.report_damage(
            table,
            scan(records, order, limit, |key, value| {
                decompress(table, self.database.cipher.decrypt(table, key, value)?)
            }),
        )
    }

    fn write(&self, mut batch: Batch) -> Result<(), Error> {
        self.compression.compress(&mut batch);
        self.database.write(batch, &self.unsynced)
    }

    fn sync(&self, done: OnDurable) {
        self.commit.sync(done);
    }

    fn high_water_marks(&self) -> Result<Vec<(GroupId, HighWaterMark)>, Error> {
        self.database.failure.check()?;
        Ok(self.high_water.high_water_marks())
    }

    fn write_high_water(&self, group: GroupId, high_water: HighWaterMark) {
        self.high_water.note(group, high_water);
    }

    fn write_high_water_now(&self, group: GroupId, high_water: HighWaterMark) -> Result<(), Error> {
        self.database.failure.check()?;
        self.high_water
            .write_now(group, high_water)
            .map_err(|error| self.database.failure.note(error))
    }

    fn export(&self, span: Span, chunk_bytes: usize) -> Result<Export, Error> {
        self.database.failure.check()?;
        self.exports.start(Arc::clone(&self.database), span, chunk_bytes)
    }

    /// Refused while the disk is full: the snapshot can be requested again later.
    fn import(&self, span: Span) -> Result<Box<dyn Import>, Error> {
        self.database.failure.check()?;
        let usage = self.free_space.usage()?;
        if usage.is_full() {
            let Usage { free_bytes, reserve_bytes, .. } = usage;
            return Err(Error::Full { free_bytes, reserve_bytes });
        }
        let folder = import::folder(&self.settings.folder);
        let import = import::SstImport::begin(Arc::clone(&self.database), &folder, span)?;
        Ok(Box::new(import))
    }

    fn usage(&self) -> Result<Usage, Error> {
        self.free_space.usage()
    }

    fn statistics(&self) -> Statistics {
        let db = &self.database.db;
        let of_store = |name: &str| db.property_int_value(name).ok().flatten().unwrap_or(0);
        let of_tables = |name: &str| -> u64 {
            let of = |table| db.property_int_value_cf(self.database.family(table), name).ok()?;
            Table::ALL.into_iter().filter_map(of).sum()
        };
        Statistics {
            table_bytes: of_tables("rocksdb.total-sst-files-size"),
            memtable_bytes: of_tables("rocksdb.size-all-mem-tables"),
            compaction_pending_bytes: of_tables("rocksdb.estimate-pending-compaction-bytes"),
            compactions_running: of_store("rocksdb.num-running-compactions"),
            is_stalled: of_store("rocksdb.is-write-stopped") > 0
                || of_store("rocksdb.actual-delayed-write-rate") > 0,
        }
    }

    fn scrub(&self, range: Range<Vec<u8>>, done: OnDurable) {
        scrub::start(Arc::clone(&self.database), range, done);
    }

    fn on_failure(&self, listener: OnFailure) {
        self.database.failure.listen(listener);
    }

    fn encryption(&self) -> Option<Encryption> {
        self.encryption.lock().clone()
    }

    fn files(&self) -> &Files {
        &self.database.files
    }
}

impl Database {
    fn fsync(&self) -> Result<(), Error> {
        self.db.flush_wal(true).map_err(|error| of_rocksdb(&error))
    }

    pub(super) fn family(&self, table: Table) -> &ColumnFamily {
        self.db.cf_handle(table.name()).expect("every table is opened with the database")
    }

    pub(super) fn db(&self) -> &DB {
        &self.db
    }

    pub(super) fn note(&self, error: Error) -> Error {
        self.failure.note(error)
    }

    /// The node's status shows a damaged record, whatever its reader does with the error.
    pub(super) fn report_damage<T>(
        &self,
        table: Table,
        read: Result<T, Error>,
    ) -> Result<T, Error> {
        read.map_err(|error| {
            self.files.report_if_corrupt(&error);
            let needs_restart = table == Table::Stream
                && matches!(error, Error::Corrupt { .. })
                && self.is_repairable.load(Ordering::Relaxed);
            if needs_restart { self.note(error) } else { error }
        })
    }

    pub(super) fn get(
        &self,
        table: Table,
        key: &[u8],
        options: &ReadOptions,
    ) -> Result<Option<Bytes>, Error> {
        self.failure.check()?;
        let found = self.db.get_cf_opt(self.family(table), key, options);
        let found = self.report_damage(table, found.map_err(|error| of_rocksdb(&error)))?;
        found.map(|value| self.cipher.decrypt(table, key, value)).transpose()
    }

    pub(super) fn write(&self, batch: Batch, options: &WriteOptions) -> Result<(), Error> {
        let current = self.cipher.current.read();
        self.write_with(current.as_deref(), batch, options)
    }

    /// The caller holds a lock of the current data key.
    pub(super) fn write_with(
        &self,
        data_key: Option<&DataKey>,
        batch: Batch,
        options: &WriteOptions,
    ) -> Result<(), Error> {
        self.failure.check()?;
        let mut writes = WriteBatch::with_capacity_bytes(batch.writes.iter().map(room).sum());
        // RocksDB's binding finds a table by its name.
        let mut families = [None; Table::ALL.len()];
        let mut family = |table: Table| {
            *families[usize::from(table.number())].get_or_insert_with(|| self.family(table))
        };
        for write in batch.writes {
            match write {
                Write::Put { table, key, value } => match data_key {
                    Some(data_key) if is_secret(table, &key) => {
                        writes.put_cf(family(table), &key, data_key.encrypt(&key, &value));
                    }
                    Some(_) | None => writes.put_cf(family(table), key, value),
                },
                Write::Delete { table, key } => writes.delete_cf(family(table), key),
                Write::DeleteRange { table, range } if range.start < range.end => {
                    writes.delete_range_cf(family(table), range.start, range.end);
                }
                Write::DeleteRange { .. } => {} // empty: RocksDB would refuse the whole batch
            }
        }
        self.db.write_opt(writes, options).map_err(|error| self.note(of_rocksdb(&error)))
    }
}

/// The repaired copy of the stream, in the folder of the store. It is empty if no record is left.
pub(super) const STREAM_COPY: &str = "stream.sst";

/// Puts that copy in place, if there is one. After a crash this begins again.
fn take_over(mut db: DB, settings: &Settings, path: &Path) -> Result<DB, Error> {
    let (folder, failed) = (&settings.folder, |error| of_rocksdb(&error));
    let copy = folder.join(STREAM_COPY);
    let Ok(metadata) = copy.metadata() else { return Ok(db) };
    db.drop_cf(Table::Stream.name()).map_err(failed)?;
    drop(db);
    let db = open_tables(settings, path)?;
    if metadata.len() > 0 {
        let family = db.cf_handle(Table::Stream.name()).expect("opening has created it");
        db.ingest_external_file_cf(family, vec![&copy]).map_err(failed)?;
    }
    fs::remove_file(&copy).and_then(|()| sync_folder(folder)).map_err(|it| of_file(&copy, &it))?;
    Ok(db)
}

/// RocksDB opens a store only with all of its column families, and a newer build may have added some. They are ignored while they
/// are empty. A store with records in one is refused, because snapshots and backups would leave them out.
fn open_tables(settings: &Settings, path: &Path) -> Result<DB, Error> {
    let (options, failed) = (tuning::database(settings), |error| of_rocksdb(&error));
    let mut others = BTreeSet::new();
    if path.join("CURRENT").exists() {
        others.extend(DB::list_cf(&options, path).map_err(failed)?);
    }
    others.retain(|name| !Table::is_known(name));
    // Only the test program that stands for the next release adds this table.
    others.extend(level::of_next_release().map(|level| format!("level_{level}")));
    let mut tables = tuning::tables(settings);
    tables.extend(others.iter().map(|name| ColumnFamilyDescriptor::new(name, Options::default())));
    let db = DB::open_cf_descriptors(&options, path, tables).map_err(failed)?;
    for name in &others {
        let records = db.raw_iterator_cf(db.cf_handle(name).expect("it was just opened"));
        if !scan(records, Order::Ascending, ScanLimit::records(1), stored)?.is_empty() {
            return Err(unknown_table(name));
        }
    }
    Ok(db)
}

pub(super) fn unknown_table(name: &str) -> Error {
    Error::newer(format!("the store has records in the unknown table {name}"))
}

/// The room that a write needs in a batch of RocksDB, with a share of the batch's header.
fn room(write: &Write) -> usize {
    const OVERHEAD_BYTES: usize = 24;
    let bytes = match write {
        Write::Put { key, value, .. } => key.len() + value.len() + GROWTH_BYTES,
        Write::Delete { key, .. } => key.len(),
        Write::DeleteRange { range, .. } => range.start.len() + range.end.len(),
    };
    OVERHEAD_BYTES + bytes
}

/// Reads the range that the iterator is bounded to. Then checks the iterator's status, because an iterator that meets a damaged
/// block just ends. `decrypt` gets each key with its stored value, and the limit counts the values that it returns.
pub(super) fn scan(
    mut records: rocksdb::DBRawIterator<'_>,
    order: Order,
    limit: ScanLimit,
    decrypt: impl Fn(&[u8], Vec<u8>) -> Result<Bytes, Error>,
) -> Result<Vec<Record>, Error> {
    match order {
        Order::Ascending => records.seek_to_first(),
        Order::Descending => records.seek_to_last(),
    }
    let mut found = Vec::new();
    let mut bytes = 0;
    while found.len() < limit.records
        && bytes < limit.bytes
        && let Some((key, value)) = records.item()
    {
        let value = decrypt(key, value.to_vec())?;
        bytes += key.len() + value.len();
        found.push((Bytes::copy_from_slice(key), value));
        // One more step may pass any number of deleted records.
        if found.len() == limit.records {
            break;
        }
        match order {
            Order::Ascending => records.next(),
            Order::Descending => records.prev(),
        }
    }
    records.status().map_err(|error| of_rocksdb(&error))?;
    Ok(found)
}

/// Makes [`scan`] return values as they are stored.
#[expect(clippy::unnecessary_wraps, reason = "it stands in for a decryption")]
pub(super) fn stored(_key: &[u8], value: Vec<u8>) -> Result<Bytes, Error> {
    Ok(value.into())
}

pub(super) fn bounded(range: Range<Vec<u8>>) -> ReadOptions {
    let mut options = tuning::checked();
    options.set_iterate_lower_bound(range.start);
    options.set_iterate_upper_bound(range.end);
    options
}

pub(super) fn of_rocksdb(error: &rocksdb::Error) -> Error {
    let what = error.to_string();
    match error.kind() {
        ErrorKind::Corruption => Error::Corrupt { what },
        ErrorKind::NotFound
        | ErrorKind::NotSupported
        | ErrorKind::InvalidArgument
        | ErrorKind::IOError
        | ErrorKind::MergeInProgress
        | ErrorKind::Incomplete
        | ErrorKind::ShutdownInProgress
        | ErrorKind::TimedOut
        | ErrorKind::Aborted
        | ErrorKind::Busy
        | ErrorKind::Expired
        | ErrorKind::TryAgain
        | ErrorKind::CompactionTooLarge
        | ErrorKind::ColumnFamilyDropped
        | ErrorKind::Unknown => Error::Io { what },
    }
}

fn create_folder(folder: &Path) -> Result<(), Error> {
    fs::create_dir_all(folder).map_err(|error| of_file(folder, &error))?;
    let parent = folder.parent().filter(|parent| !parent.as_os_str().is_empty());
    match parent {
        Some(parent) => sync_folder(parent).map_err(|error| of_file(parent, &error)),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;
    use std::time::Duration;

    use super::*;
    use crate::storage::engine::conformance::{group, put, write};

    #[test]
    fn the_table_of_a_newer_build_is_ignored_only_while_it_is_empty() {
        let folder = tempfile::tempdir().expect("a folder");
        let settings = Settings::new(folder.path().to_owned());
        let open = || RocksStorage::open(settings.clone()).map(drop);
        let as_newer = |work: &dyn Fn(&DB, &ColumnFamily)| {
            let names = Table::ALL.map(Table::name).into_iter().chain(["later"]);
            let db = DB::open_cf(&tuning::database(&settings), folder.path().join("db"), names);
            let db = db.expect("it opens");
            work(&db, db.cf_handle("later").expect("it is created"));
            db.flush_wal(true).expect("a sound disk");
        };
        open().expect("a new store");
        as_newer(&|_, _| {});
        assert_eq!(open(), Ok(()));

        as_newer(&|db, table| db.put_cf(table, "key", "value").expect("written"));
        assert_eq!(open(), Err(unknown_table("later")));
        as_newer(&|db, table| {
            assert_eq!(db.get_cf(table, "key"), Ok(Some(b"value".to_vec())));
            db.delete_cf(table, "key").expect("deleted");
        });
        assert_eq!(open(), Ok(()));

        // The newer build has stopped just before it took over a snapshot.
        let received = import::folder(folder.path()).join("0001-0");
        fs::create_dir_all(&received).expect("a folder");
        fs::write(received.join("complete"), 1_u32.to_be_bytes()).expect("written");
        fs::write(received.join("later-000000.sst"), "").expect("written");
        assert_eq!((open(), received.exists()), (Err(unknown_table("later")), true));
    }

    #[test]
    fn dropping_the_store_closes_it_and_fails_an_export_that_nobody_reads() {
        let folder = tempfile::tempdir().expect("a folder");
        let store = RocksStorage::open(Settings::new(folder.path().to_owned())).expect("a store");
        write(&store, (0..100).map(|it| put(Table::Twin, 1, &it.to_string(), "1")).collect());
        let mut export = store.export(group(1).into(), 1).expect("the store works");
        let database = Arc::downgrade(&store.database);
        drop(store);
        assert_eq!(database.strong_count(), 0);
        let last = std::iter::from_fn(|| export.chunks.blocking_recv()).last();
        assert!(matches!(last, Some(Err(Error::Io { .. }))), "a part looks like the whole");
    }

    #[test]
    fn a_compaction_of_the_log_or_the_stream_gives_each_shard_its_own_file() {
        let folder = tempfile::tempdir().expect("a folder");
        let store = RocksStorage::open(Settings::new(folder.path().to_owned())).expect("a store");
        let tables = [Table::Log, Table::Stream, Table::Twin];
        for (shard, name) in [(1, "a"), (1, "b"), (2, "a"), (2, "b")] {
            write(&store, tables.map(|table| put(table, shard, name, "1")).into());
        }
        scrub::run(&store.database, |_| vec![0]..vec![1]).expect("a sound disk");
        let files = store.database.db.live_files().expect("a list");
        let count = |table: Table| {
            files.iter().filter(|file| file.column_family_name == table.name()).count()
        };
        assert_eq!(tables.map(count), [2, 2, 1]);
    }

    #[test]
    fn a_scrub_releases_the_database_before_it_answers() {
        let folder = tempfile::tempdir().expect("a folder");
        let store = RocksStorage::open(Settings::new(folder.path().to_owned())).expect("a store");
        let database = Arc::downgrade(&store.database);
        let before = database.strong_count();
        let (done, answered) = mpsc::channel();
        let answer: OnDurable = Box::new(move |result| {
            done.send((result, database.strong_count())).expect("the test waits");
        });
        store.scrub(vec![0]..vec![1], answer);
        assert_eq!(answered.recv(), Ok((Ok(()), before)));
    }

    #[test]
    fn a_failure_that_no_caller_waits_for_is_reported() {
        let folder = tempfile::tempdir().expect("a folder");
        let store = RocksStorage::open(Settings::new(folder.path().to_owned())).expect("a store");
        let listen = || {
            let (sender, reported) = mpsc::channel();
            store.on_failure(Box::new(move |error| drop(sender.send(error.to_string()))));
            reported
        };
        let early = listen();
        // A file cannot replace a folder.
        let high_water = folder.path().join("high-water-mark");
        fs::remove_file(&high_water).and_then(|()| fs::create_dir(&high_water)).expect("replaced");
        assert!(early.try_recv().is_err());

        store.write_high_water(GroupId::Meta, HighWaterMark::default());
        let problem = early.recv_timeout(Duration::from_mins(1)).expect("a report");
        assert!(problem.contains("the high-water mark file"), "{problem}");
        assert_eq!(listen().try_recv(), Ok(problem));
    }
}
