//! The names of the files of history, and what nodes tell each other about them.

use std::fmt;
use std::ops::Range;
use std::str::FromStr;

use drover_core::documents::iso_time;
use drover_core::ids::{LogTime, Offset, ShardCount, ShardId};
use minicbor::{Decode, Encode};
use ring::digest::{SHA256, digest};

use super::Invalid;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
#[cbor(index_only)]
pub enum FileKind {
    #[n(0)]
    Segment,
    #[n(1)]
    Rollups,
    /// Records that a replica has given up before it had their replacement. No manifest names such a file.
    #[n(2)]
    Spill,
}

impl FileKind {
    const ALL: [Self; 3] = [Self::Segment, Self::Rollups, Self::Spill];

    fn extension(self) -> &'static str {
        match self {
            Self::Segment => "parquet",
            Self::Rollups => "rollups",
            Self::Spill => "spill",
        }
    }
}

/// A name determines the content of its file. As text it is `SHARD/FIRST-END-VERSION-SHA256.KIND`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
pub struct FileName {
    #[n(0)]
    pub shard: ShardId,
    #[n(1)]
    pub first: Offset,
    #[n(2)]
    pub end: Offset,
    /// The version of the history that it was made from. Only at that version can it enter the manifest.
    #[n(3)]
    pub version: u64,
    #[n(4)]
    pub kind: FileKind,
    #[cbor(n(5), with = "minicbor::bytes")]
    pub sha256: [u8; 32],
}

impl FileName {
    pub fn of(
        shard: ShardId,
        offsets: Range<Offset>,
        version: u64,
        kind: FileKind,
        bytes: &[u8],
    ) -> Self {
        Self { shard, first: offsets.start, end: offsets.end, version, kind, sha256: sha256(bytes) }
    }

    pub fn matches(&self, bytes: &[u8]) -> bool {
        sha256(bytes) == self.sha256
    }

    pub fn offsets(&self) -> Range<Offset> {
        self.first..self.end
    }

    pub fn overlaps(&self, offsets: &Range<Offset>) -> bool {
        self.first < offsets.end && offsets.start < self.end
    }

    /// Whether this file can have been made from the content of another.
    pub fn may_replace(&self, old: &Self) -> bool {
        self.version >= old.version && self.overlaps(&old.offsets())
    }
}

fn sha256(bytes: &[u8]) -> [u8; 32] {
    digest(&SHA256, bytes).as_ref().try_into().expect("a SHA-256 has 32 bytes")
}

impl fmt::Display for FileName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { shard, first, end, version, kind, sha256 } = self;
        write!(f, "{shard}/{first}-{end}-{version}-{}.{}", hex::encode(sha256), kind.extension())
    }
}

impl fmt::Debug for FileName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl FromStr for FileName {
    type Err = Invalid;

    fn from_str(text: &str) -> Result<Self, Invalid> {
        let parse = || {
            let parts: Vec<_> = text.split(['/', '-', '.']).collect();
            let [shard, first, end, version, hash, extension] = parts[..] else { return None };
            let mut sha256 = [0; 32];
            hex::decode_to_slice(hash, &mut sha256).ok()?;
            Some(Self {
                shard: numbered_shard(shard.parse().ok()?)?,
                first: Offset::new(first.parse().ok()?),
                end: Offset::new(end.parse().ok()?),
                version: version.parse().ok()?,
                kind: FileKind::ALL.into_iter().find(|kind| kind.extension() == extension)?,
                sha256,
            })
        };
        parse()
            .ok_or_else(|| Invalid::new("file", "give a name that `drover history status` shows"))
    }
}

/// `None`: no cluster has that many shards.
pub(crate) fn numbered_shard(number: u32) -> Option<ShardId> {
    ShardId::new(number, ShardCount::new(ShardCount::MAX)?)
}

/// A file that a manifest names.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct HistoryFile {
    #[n(0)]
    pub name: FileName,
    #[n(1)]
    pub bytes: u64,
    /// When its first and its last item arrived.
    #[n(2)]
    pub times: (LogTime, LogTime),
}

impl HistoryFile {
    /// The sentence for a read that needs this file while no copy can be had.
    pub fn unavailable(&self) -> String {
        format!(
            "{self} cannot be read, because no node that answers has an intact copy of the file {}: see `drover history status`",
            self.name
        )
    }
}

impl fmt::Display for HistoryFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let what = if self.name.kind == FileKind::Rollups { "rollups" } else { "messages" };
        let (from, until) = (iso_time(self.times.0), iso_time(self.times.1));
        write!(f, "the {what} of shard {} from {from} to {until}", self.name.shard)
    }
}

/// A node's report about the history of its replicas.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct HistorySummary {
    /// The files that their manifests name.
    #[n(0)]
    pub files: u64,
    #[n(1)]
    pub bytes: u64,
    /// Those that it has yet to fetch.
    #[n(2)]
    pub missing_files: u64,
    #[n(3)]
    pub missing_bytes: u64,
    /// Files of the shards that it leads which no reachable node has. The list has a limited length.
    #[n(4)]
    pub lost: Vec<HistoryFile>,
    /// Files that it has found damaged since its start.
    #[n(5)]
    pub damaged_files: u64,
    /// When its last complete scrub began.
    #[n(6)]
    pub scrubbed: Option<LogTime>,
    #[n(7)]
    pub is_scrubbing: bool,
    /// The damage that the scrubber or another reader has found in the tables.
    #[n(8)]
    pub damaged_table: Option<String>,
    /// It has found a damaged file within the last day.
    #[n(9)]
    pub has_recent_damage: bool,
}

impl HistorySummary {
    /// For the status of the node.
    pub(crate) fn problems(&self) -> Vec<String> {
        let missing = (self.missing_files > 0).then(|| {
            let size = self.missing_bytes.div_ceil(1 << 20);
            let state =
                if self.lost.is_empty() { "has yet to fetch" } else { "cannot fetch all of" };
            format!("it {state} {size} MiB of history: drover history status")
        });
        missing.into_iter().chain(self.damaged_table.clone()).collect()
    }
}
