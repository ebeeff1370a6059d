//! Settings of RocksDB: durability, checks, and limits of memory.
//!
//! In development and in tests several nodes run on one machine, so an idle store must be small. The memtables of all tables
//! share one budget, all blocks share one cache, and the number of open files is limited.

use std::path::PathBuf;

use rocksdb::{
    BlockBasedIndexType, BlockBasedOptions, Cache, ColumnFamilyDescriptor, DBCompressionType,
    DBRecoveryMode, Env, LogLevel, Options, ReadOptions, WriteBufferManager, WriteOptions,
};

use super::db::of_rocksdb;
use crate::storage::table::{Table, Tuning};
use crate::storage::{Error, MasterKey};

/// The folder and the resources of a store.
#[derive(Debug, Clone)]
pub struct Settings {
    pub folder: PathBuf,
    pub block_cache_bytes: usize,
    /// The budget of all memtables together. When it is reached, a table is flushed early.
    pub memtable_bytes: usize,
    /// New data is refused when less than this is free. `None`: the larger of 1 GiB and 5 % of the disk.
    pub reserve_bytes: Option<u64>,
    /// One of these keys must open an encrypted store. A new store is encrypted with the first one.
    pub keys: Vec<MasterKey>,
}

impl Settings {
    pub fn new(folder: PathBuf) -> Self {
        let (block_cache_bytes, memtable_bytes) = (64 << 20, 64 << 20);
        Self { folder, block_cache_bytes, memtable_bytes, reserve_bytes: None, keys: Vec::new() }
    }
}

/// Limit of open files. RocksDB closes and reopens files as needed. A node with 32 shards has about 130 files per gigabyte of
/// unsealed messages, and a few per gigabyte of other records. A process may open some thousand.
pub const OPEN_FILES_MAX: u16 = 512;
/// Limit of the log that a start has to replay. Beyond it the oldest memtables are flushed, so that old logs can be deleted.
const WAL_BYTES_MAX: u64 = 256 << 20;
const MEMTABLE_BYTES_MAX: usize = 16 << 20;
/// Memory that a memtable takes at its first record. It is small because most tables are idle.
const ARENA_BYTES: usize = 256 << 10;
/// The size of a part of an index or filter: that of a data block.
const METADATA_BLOCK_BYTES: usize = 4 << 10;
/// Twice the default, because a compaction of the stream rewrites the chunks of all shards (decision 96).
const STREAM_FLUSHES_PER_COMPACTION: i32 = 8;
/// Limit of one file of RocksDB's own diagnostic log.
const INFO_LOG_BYTES_MAX: usize = 8 << 20;
const INFO_LOGS_MAX: usize = 4;

/// Starts the thread that compacts all stores of this process. It inherits the niceness of the caller.
///
/// Call it before a store is opened, which would otherwise start that thread.
pub fn start_compaction_thread() -> Result<(), Error> {
    Env::new().map_err(|error| of_rocksdb(&error))?.set_low_priority_background_threads(1);
    Ok(())
}

pub(super) fn database(settings: &Settings) -> Options {
    let mut options = Options::default();
    options.create_if_missing(true);
    options.create_missing_column_families(true);
    // The default silently drops everything after a flipped bit. This mode accepts only a torn tail, as an ordinary crash leaves
    // it. The high-water mark detects a truncated log.
    options.set_wal_recovery_mode(DBRecoveryMode::TolerateCorruptedTailRecords);
    options.set_paranoid_checks(true);
    options.set_max_total_wal_size(WAL_BYTES_MAX);
    options.set_max_open_files(OPEN_FILES_MAX.into());
    options.set_max_background_jobs(2);
    options.set_write_buffer_manager(&WriteBufferManager::new_write_buffer_manager(
        settings.memtable_bytes,
        false,
    ));
    options.set_log_level(LogLevel::Warn);
    options.set_max_log_file_size(INFO_LOG_BYTES_MAX);
    options.set_keep_log_file_num(INFO_LOGS_MAX);
    // RocksDB gathers writes in memory and hands them to the file at the next fsync. Until then they are not durable anyway.
    options.set_manual_wal_flush(true);
    options.set_stats_dump_period_sec(0);
    options.set_stats_persist_period_sec(0);
    options
}

pub(super) fn tables(settings: &Settings) -> Vec<ColumnFamilyDescriptor> {
    let cache = Cache::new_lru_cache(settings.block_cache_bytes);
    let describe = |table: Table| ColumnFamilyDescriptor::new(table.name(), family(table, &cache));
    Table::ALL.into_iter().map(describe).collect()
}

fn family(table: Table, cache: &Cache) -> Options {
    let mut blocks = BlockBasedOptions::default();
    blocks.set_block_cache(cache);
    // Indexes and filters count against the cache: otherwise they would grow with the data. They are split into parts, because
    // the whole index of a large file takes a megabyte and does not fit a shard of the cache. Each look-up would read it from the
    // disk again.
    blocks.set_cache_index_and_filter_blocks(true);
    blocks.set_index_type(BlockBasedIndexType::TwoLevelIndexSearch);
    blocks.set_partition_filters(true);
    blocks.set_metadata_block_size(METADATA_BLOCK_BYTES);
    blocks.set_pin_top_level_index_and_filter(true);
    blocks.set_pin_l0_filter_and_index_blocks_in_cache(true);
    blocks.set_format_version(5);
    if table.tuning() == Tuning::Filtered {
        blocks.set_bloom_filter(10.0, false);
    }
    let mut options = with_files_by_shard(with_insert_hints(file(table), table), table);
    options.set_block_based_table_factory(&blocks);
    options.set_write_buffer_size(MEMTABLE_BYTES_MAX);
    options.set_arena_block_size(ARENA_BYTES);
    options.set_max_write_buffer_number(3);
    options.set_level_compaction_dynamic_level_bytes(true);
    if table == Table::Stream {
        options.set_level_zero_file_num_compaction_trigger(STREAM_FLUSHES_PER_COMPACTION);
        // Until `RocksStorage::start_compactions`.
        options.set_disable_auto_compactions(true);
    }
    options
}

/// In these tables a shard's next key is close to its last one. The memtable remembers that place, which saves a search.
fn with_insert_hints(mut options: Options, table: Table) -> Options {
    if !matches!(table, Table::Log | Table::Group | Table::Stream | Table::History | Table::Alarm) {
        return options;
    }
    // Each kind of record in `Group` has a place of its own.
    let prefix_bytes = if table == Table::Group { 5 } else { 4 };
    // The binding has no setter for this option.
    let hints = format!("memtable_insert_with_hint_prefix_extractor=capped:{prefix_bytes}");
    options.get_options_from_string(hints).expect("RocksDB knows the option")
}

/// These tables grow at the end of each shard or group, so a compaction gives each its own files. A newer file then overlaps no
/// older one, and moves to the next level without being rewritten (decision 96).
fn with_files_by_shard(mut options: Options, table: Table) -> Options {
    if !matches!(table, Table::Log | Table::Stream) {
        return options;
    }
    // The binding has no setter for this option.
    let by_prefix = "sst_partitioner_factory={id=SstPartitionerFixedPrefixFactory;length=4;}";
    options.get_options_from_string(by_prefix).expect("RocksDB knows the option")
}

/// Options for the files of a table, including the files of a received snapshot.
pub(super) fn file(table: Table) -> Options {
    let mut options = Options::default();
    match table.tuning() {
        Tuning::Uncompressed => options.set_compression_type(DBCompressionType::None),
        Tuning::Unsealed => options.set_compression_type(DBCompressionType::Lz4),
        Tuning::Plain | Tuning::Filtered => {
            options.set_compression_type(DBCompressionType::Lz4);
            options.set_bottommost_compression_type(DBCompressionType::Zstd);
        }
    }
    options
}

/// Writes go into RocksDB's log without an fsync. The commit thread makes the fsyncs for all writers.
pub(super) fn unsynced() -> WriteOptions {
    let mut options = WriteOptions::default();
    options.set_sync(false);
    options.disable_wal(false);
    options
}

pub(super) fn synced() -> WriteOptions {
    let mut options = unsynced();
    options.set_sync(true);
    options
}

pub(super) fn checked() -> ReadOptions {
    let mut options = ReadOptions::default();
    options.set_verify_checksums(true);
    options
}
