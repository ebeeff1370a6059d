//! A FUSE file system that can lose unsynced data and fail on purpose.
//!
//! A kernel keeps what a killed process has written, so SIGKILL proves nothing about fsync. This file system stores the data of a
//! real node instead; it needs root and /dev/fuse. [`volume`] decides what survives a power loss and [`bytes`] undoes a file's
//! unsynced writes. [`behaviour`] makes syncs slow, hung or failing and refuses writes. [`rot`] returns flipped bits, and
//! [`block`] finds the reads in which a node must notice them. [`server`] answers the kernel, and [`mounted`] is the handle for
//! tests.

mod behaviour;
mod block;
mod bytes;
mod content;
mod mounted;
mod rot;
mod server;
#[cfg(test)]
mod tests;
mod volume;

pub use behaviour::{Behaviour, Counters, Flips, Sync, Writes};
pub use mounted::{Disk, obstacle, remove_stale};
pub use volume::{Kept, Loss};
