//! Rules at work: one runner for each shard that this node leads reads the stream, decides, and commits what it has decided.
//!
//! `Runner` drives a `Reading`, which has the position in the stream and what the rules remember. Both are lost with the leader.
//! The next one begins at the committed position, after it has read again what the rules look back at.

mod actions;
mod backlog;
mod reading;
pub(crate) mod runner;

use std::sync::Arc;

use drover_core::definitions::{Definition, Kind};
use drover_core::ids::Etag;
use tokio::sync::Semaphore;

use crate::apply::definitions::Definitions;
use crate::consumers::twins::Twins;
use crate::storage::at_length;

/// The rules of the cluster, as a runner uses them.
#[derive(Debug, Clone, Default)]
pub(crate) struct Rules {
    definitions: Vec<Arc<Definition>>,
    /// No rule may send commands or change twins.
    is_halted: bool,
    /// The runners of all shards share them.
    twins: Arc<Twins>,
    turns: Turns,
}

/// Limits the runners of a node that work at length. A thread for each shard would starve the heartbeats, and each election would
/// start the same work at another node.
#[derive(Debug, Clone)]
struct Turns(Arc<Semaphore>);

impl Default for Turns {
    /// One for each core, and at least two, so that one slow shard does not stop the others.
    fn default() -> Self {
        let cores = std::thread::available_parallelism().map_or(0, usize::from);
        Self(Arc::new(Semaphore::new(cores.max(2))))
    }
}

impl Turns {
    async fn take<T>(&self, work: impl FnOnce() -> T) -> T {
        let _turn = self.0.acquire().await;
        at_length(work)
    }
}

impl Rules {
    pub(crate) fn update(&mut self, definitions: &Definitions) {
        self.definitions = definitions.all_of(Kind::Rule);
        self.is_halted = !definitions.all_of(Kind::Halt).is_empty();
    }

    /// Whether any rule is on.
    pub(crate) fn any(&self) -> bool {
        let rules = self.definitions.iter().filter_map(|definition| definition.rule());
        rules.into_iter().any(|rule| rule.is_enabled)
    }

    /// Tells whether a runner has these rules.
    pub(crate) fn versions(&self) -> (Vec<Etag>, bool) {
        (self.definitions.iter().map(|definition| definition.etag).collect(), self.is_halted)
    }
}
