//! Readings between nodes.

use drover_core::ids::{LogTime, Offset};
use drover_core::readings::omissions::Omissions;
use drover_core::readings::{Bucket, Reading};
use minicbor::{Decode, Encode};

/// A shard's answer to a request for readings.
#[derive(Debug, Clone, Default, PartialEq, Encode, Decode)]
pub struct ReadingsPage {
    #[n(0)]
    pub readings: Vec<Reading>,
    #[n(1)]
    pub buckets: Vec<Bucket>,
    /// The offset after which the next page begins; `None` after the last page.
    #[n(2)]
    pub next: Option<Offset>,
    /// Of single readings: the time at which the next page begins.
    #[n(3)]
    pub next_time: Option<LogTime>,
    /// Of buckets: how far the pages have come.
    #[n(4)]
    pub progress: Option<Progress>,
    /// Of buckets: retention has removed the messages that were received before this time.
    #[n(5)]
    pub kept_from: Option<LogTime>,
    /// Of buckets, on request. Pages may repeat one.
    #[n(6)]
    pub omitted: Option<Omissions>,
}

/// Buckets are made in several passes over a device's history.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Encode, Decode)]
pub struct Progress {
    #[n(0)]
    pub pass: u8,
    /// The first page had the whole hours of the messages before this offset, from rollups.
    #[n(1)]
    pub rolled: Option<Offset>,
    /// Those rollups had no hours before this time.
    #[n(2)]
    pub boundary: LogTime,
    /// They end at this midnight, because its day had no room for the name.
    #[n(3)]
    pub until: Option<LogTime>,
}
