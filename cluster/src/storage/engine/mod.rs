//! The implementations of [`Storage`](super::Storage): RocksDB and the simulated disk, with encryption, snapshots and the folder of files.

mod commit;
mod compression;
#[cfg(test)]
pub(super) mod conformance;
#[cfg(test)]
mod damage;
pub(super) mod db;
pub(super) mod encryption;
mod export;
mod failure;
pub mod files;
mod flipped_bit;
pub(super) mod high_water;
pub(super) mod identity;
mod import;
#[cfg(test)]
pub(crate) mod observed;
mod scrub;
mod sectors;
pub mod simulated;
pub(crate) mod stream_repair;
pub(crate) mod torn_log;
pub(super) mod tuning;
mod usage;
