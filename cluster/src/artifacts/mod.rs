//! The store of artifacts: the bytes of firmware, outside Raft (decision 52).
//!
//! An artifact is a folder that is named by its SHA-256. The folder has parts, each named by its own SHA-256, and a `manifest`
//! that lists them. A name determines the content of its file. So copies never conflict, every step can be repeated, and a node
//! can check a copy without asking another node.
//!
//! Each node keeps every artifact that a firmware names. With a bucket, the bucket keeps them and the nodes' folders are caches.

mod cache;
mod digest;
mod idle;
mod manifest;
pub mod objects;
mod places;
mod read;
mod upkeep;
mod upload;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use drover_core::ids::NodeId;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::{Notify, RwLock, Semaphore};

use crate::config::Config;
use crate::error::Error;
use crate::peers::Peers;
use crate::raft::groups::Groups;
use crate::storage::Storage;
use cache::Cache;
pub use digest::Digest;
use idle::Idle;
use manifest::Manifest;
use objects::{Memory, Objects};
pub use read::ArtifactReader;
pub(crate) use upload::copies;

/// Size of each part of an artifact but the last. Parts are the unit of uploads, files and transfers between nodes.
pub const PART_BYTES: usize = 1 << 20;
/// The largest artifact. Its manifest has 1.5 MiB.
pub const ARTIFACT_BYTES_MAX: u64 = 16 << 30;
/// The unit of reads, each with a checksum. A download holds one block at a time.
const BLOCK_BYTES: usize = 64 << 10;

/// Blocks in memory: 16 MiB. Downloads of a small image share them and never touch the disk.
const CACHED_BLOCKS: usize = 256;
/// Parts in memory. They serve downloads while this node cannot store a copy.
const CACHED_PARTS: usize = 8;
const CACHED_MANIFESTS: usize = 32;
const CACHED_CHECKS: usize = 8;
/// Files that a node fetches or reads whole at the same time.
const FETCHES_MAX: usize = 8;
/// Reads of blocks at the same time. Each needs a thread and a file descriptor.
const READS_MAX: usize = 16;

/// Where a node keeps artifacts.
#[derive(Debug, Clone)]
pub struct Settings {
    /// This node's own folder, on the disk of its store.
    pub folder: Arc<dyn Objects>,
    /// Shared by all nodes. `None`: the nodes keep the artifacts.
    pub bucket: Option<Arc<dyn Objects>>,
    /// How long an artifact stays after an upload or a firmware last needed it.
    pub grace: Duration,
    /// Threads for hashing that give way to the cluster's. `None`: the caller's task hashes.
    pub threads: Option<Handle>,
}

impl Default for Settings {
    fn default() -> Self {
        let folder = Arc::new(Memory::default());
        Self { folder, bucket: None, grace: Duration::from_hours(1), threads: None }
    }
}

/// A node's part of the store.
#[derive(Debug)]
pub(crate) struct Artifacts {
    node: NodeId,
    settings: Settings,
    /// Tells the free space of the disk.
    storage: Arc<dyn Storage>,
    peers: Peers,
    groups: Groups,
    manifests: Cache<Digest, Arc<Manifest>>,
    parts: Cache<Digest, Bytes>,
    /// By part, and by number within it.
    blocks: Cache<(Digest, usize), Bytes>,
    /// Checks of uploads, by artifact and by the hash of the list of parts.
    checks: Cache<(Digest, Digest), Arc<Manifest>>,
    fetches: Semaphore,
    reads: Semaphore,
    /// When an upload or a firmware last needed each artifact.
    needed: Idle,
    /// When each artifact was last opened here. It decides how long a copy from the bucket stays.
    opened: Idle,
    /// Held exclusively while an artifact is removed. An upload that has passed it sees only files that will stay.
    removal: RwLock<()>,
    /// The outcome of the last repair of each artifact that a firmware names.
    repairs: Mutex<BTreeMap<Digest, Result<(), Error>>>,
    /// Asks for a repair.
    damaged: Notify,
}

impl Artifacts {
    pub(crate) fn new(
        config: &Config,
        storage: &Arc<dyn Storage>,
        peers: &Peers,
        groups: &Groups,
    ) -> Arc<Self> {
        let settings = config.artifacts.clone();
        Arc::new(Self {
            node: config.node,
            needed: Idle::new(settings.grace),
            opened: Idle::new(settings.grace),
            settings,
            storage: Arc::clone(storage),
            peers: peers.clone(),
            groups: groups.clone(),
            manifests: Cache::new(CACHED_MANIFESTS),
            parts: Cache::new(CACHED_PARTS),
            blocks: Cache::new(CACHED_BLOCKS),
            checks: Cache::new(CACHED_CHECKS),
            fetches: Semaphore::new(FETCHES_MAX),
            reads: Semaphore::new(READS_MAX),
            removal: RwLock::default(),
            repairs: Mutex::default(),
            damaged: Notify::new(),
        })
    }

    /// Runs work that takes milliseconds of processor time.
    async fn compute<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Error> {
        match &self.settings.threads {
            Some(threads) => threads.spawn_blocking(work).await.map_err(|_| Error::Stopping),
            None => Ok(work()),
        }
    }
}

fn unavailable(problem: String) -> Error {
    Error::FileUnavailable { problem }
}

fn invalid(field: &str, problem: String) -> Error {
    Error::Invalid { field: field.to_owned(), problem }
}
