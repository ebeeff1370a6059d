//! Corrects a single flipped bit in a block of RocksDB's tables: it tries each bit until the checksum matches.
//!
//! Only the text of RocksDB's error locates the block. If that text changes, nothing is corrected, and a test fails.

use std::fs::File;
use std::os::unix::fs::FileExt as _;

use tracing::warn;
use xxhash_rust::xxh3::xxh3_64;

use crate::storage::Error;

/// The search takes a second at this size. The odds that other damage passes for a flipped bit are then 1 in 16,000.
const BLOCK_BYTES_MAX: usize = 32 * 1024;

/// Corrects the block that a read has failed on. Returns whether it has done so.
pub(super) fn correct(error: &Error) -> bool {
    let Error::Corrupt { what } = error else { return false };
    let is_corrected = try_bits(what).is_some();
    if is_corrected {
        warn!(%error, "corrected a flipped bit: check the disk");
    }
    is_corrected
}

fn try_bits(report: &str) -> Option<()> {
    let (_, report) = report.split_once("block checksum mismatch: stored")?;
    let (sums, place) = report.split_once("  in ")?;
    let (path, place) = place.rsplit_once(" offset ")?;
    let (&[stored, computed, ..], &[offset, size, ..]) = (&*numbers(sums), &*numbers(place)) else {
        return None;
    };
    let mut block = vec![0; usize::try_from(size).ok().filter(|it| *it <= BLOCK_BYTES_MAX)?];
    let file = File::options().read(true).write(true).open(path).ok()?;
    file.read_exact_at(&mut block, offset).ok()?;
    // RocksDB mixes the block's trailer into the hash. That part cancels out here.
    let wanted = (xxh3_64(&block) ^ stored ^ computed) as u32;
    for (byte, mask) in (0..block.len() * 8).map(|bit| (bit / 8, 1_u8 << (bit % 8))) {
        block[byte] ^= mask;
        if xxh3_64(&block) as u32 == wanted {
            file.write_all_at(&block[byte..=byte], offset + byte as u64).ok()?;
            return file.sync_data().ok();
        }
        block[byte] ^= mask;
    }
    None
}

fn numbers(text: &str) -> Vec<u64> {
    text.split([' ', ',']).filter_map(|word| word.parse().ok()).collect()
}
