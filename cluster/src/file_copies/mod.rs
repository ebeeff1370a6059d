//! Copies the files of history between nodes, outside the log (`docs/decisions/0078`).
//!
//! Each replica compares its folder with its manifest: it fetches what is missing and removes what is not named any more. Files
//! travel over the connection for firmware, so Raft's messages never queue behind them.

mod copies;
mod fetch;
mod requests;
mod scrubber;
mod upkeep;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use drover_core::ids::{NodeId, ShardId};
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::clock::ClusterClock;
use crate::config::Config;
use crate::peers::Peers;
use crate::raft::groups::Groups;
use crate::storage::{Storage, at_length};

/// Files that a node fetches at the same time, at most. Each is in memory until it is checked.
const LANES: usize = 16;

/// A node's part of the history.
#[derive(Debug)]
pub(crate) struct History {
    node: NodeId,
    storage: Arc<dyn Storage>,
    peers: Peers,
    groups: Groups,
    clock: Arc<ClusterClock>,
    background: Option<Handle>,
    /// The time between two rounds of upkeep.
    interval: Duration,
    surveys: Mutex<BTreeMap<ShardId, Arc<upkeep::Survey>>>,
    /// A file has its lane by its hash, so that callers who need the same one fetch it once.
    lanes: [tokio::sync::Mutex<()>; LANES],
    /// A job needs much memory, so a node does one at a time.
    writing: tokio::sync::Mutex<()>,
    /// A leader holds this from counting the copies of files until it has changed the manifest or the voters.
    pub(crate) counting: tokio::sync::Mutex<()>,
    /// Wakes sealing when a shard that this node leads has a new correction.
    pub(crate) corrected: Notify,
    holds: Arc<()>,
    /// When each node last announced a hold.
    leases: Mutex<BTreeMap<NodeId, Instant>>,
    /// The number of damaged files when the time of the last damage was saved.
    saved_damage: Mutex<u64>,
    scrub_now: Notify,
}

/// While this exists, no node removes a file, unless its disk is full or a partition outlasts the lease (H5).
#[derive(Debug)]
pub struct Hold {
    _count: Arc<()>,
}

impl History {
    pub(crate) fn new(
        config: &Config,
        clock: &Arc<ClusterClock>,
        storage: &Arc<dyn Storage>,
        peers: &Peers,
        groups: &Groups,
    ) -> Arc<Self> {
        Arc::new(Self {
            node: config.node,
            storage: Arc::clone(storage),
            peers: peers.clone(),
            groups: groups.clone(),
            clock: Arc::clone(clock),
            background: config.background.clone(),
            interval: config.limits.retention_interval,
            surveys: Mutex::default(),
            lanes: Default::default(),
            writing: tokio::sync::Mutex::default(),
            counting: tokio::sync::Mutex::default(),
            corrected: Notify::new(),
            holds: Arc::default(),
            leases: Mutex::default(),
            saved_damage: Mutex::default(),
            scrub_now: Notify::new(),
        })
    }

    pub(crate) fn hold(&self) -> Hold {
        let hold = Hold { _count: Arc::clone(&self.holds) };
        // The upkeep announces it.
        self.storage.files().upkeep.notify_one();
        hold
    }

    /// No fetch begins while the result exists.
    #[cfg(test)]
    pub(crate) fn take_all_lanes(&self) -> Vec<tokio::sync::MutexGuard<'_, ()>> {
        self.lanes.iter().map(|lane| lane.try_lock().expect("no fetch runs")).collect()
    }

    fn is_held(&self) -> bool {
        Arc::strong_count(&self.holds) > 1
    }

    /// Runs work below the priority of devices. It must not write to the tables: an interrupted writer would hold up all others.
    pub(crate) async fn in_background<T: Send + 'static>(
        &self,
        work: impl FnOnce(&dyn Storage) -> T + Send + 'static,
    ) -> T {
        let storage = Arc::clone(&self.storage);
        let Some(threads) = &self.background else { return at_length(|| work(&*storage)) };
        match threads.spawn_blocking(move || work(&*storage)).await {
            Ok(result) => result,
            Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
            // The node stops.
            Err(_) => std::future::pending().await,
        }
    }

    fn members(&self) -> Vec<NodeId> {
        self.groups.meta().borrow().iter().flat_map(|meta| meta.members.keys().copied()).collect()
    }
}
