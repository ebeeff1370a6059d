//! Time series: the stream of each shard, its segments, rollups and corrections, and the searches in them.

pub mod buckets;
mod chunks;
pub(crate) mod corrections;
pub(crate) mod duplicate_search;
pub mod duplicates;
pub mod erasure;
pub mod extents;
pub mod former;
pub mod gate;
pub mod late;
pub(crate) mod losses;
pub mod manifest;
pub mod measured;
pub mod occupancy;
mod omissions;
pub mod positions;
pub mod readings;
pub mod rollups;
pub(crate) mod runs;
pub(crate) mod salvage;
pub mod segments;
pub(crate) mod selection;
pub(crate) mod senders;
pub mod shares;
pub(crate) mod spill;
pub mod stream;
