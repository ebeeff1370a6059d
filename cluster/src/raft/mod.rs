//! Raft groups on openraft: the meta group and the groups of shards. `apply` applies their entries, and
//! `peers` carries their messages.

mod balance;
mod bootstrap;
mod catch_up;
#[cfg(test)]
mod conformance;
pub mod copy;
mod election;
mod endpoint;
mod failure_detector;
mod fsync_latency;
pub mod group;
pub mod groups;
mod incarnation;
mod load;
pub mod log_record;
pub mod log_retention;
pub mod log_store;
mod log_tail;
pub mod messages;
mod pace;
mod position;
mod receive;
pub mod recover;
pub mod repair;
pub(crate) mod replication_lag;
pub mod runtime;
pub mod shard_group;
pub mod snapshot;
mod split;
mod startup;
pub mod state_machine;
mod store_guard;
#[cfg(test)]
mod tests;
pub(crate) mod timer_coalescing;
mod transport;
pub mod types;

use drover_core::ids::NodeId;
use drover_core::meta::MetaRefusal;

pub use crate::apply::response::Response;
pub use position::stored_span;

/// Who leads a group, as this node knows it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Leadership {
    pub leader: Option<NodeId>,
    pub term: u64,
    /// This node leads, and has applied the first entry of its own term: it may serve.
    pub serving: bool,
}

/// Why Raft did not carry a request out.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// Nothing was proposed.
    #[error("this node does not lead the group")]
    NotLeader { leader: Option<NodeId> },
    /// The entry may still be committed.
    #[error("the leader was lost while the entry was under way: its outcome is unknown")]
    Unknown,
    #[error("no answer in time")]
    Timeout,
    /// The group is stopped on this node and answers nothing any more.
    #[error("the group is stopped: {problem}")]
    Stopped { problem: String },
    /// The group's voters have not changed.
    #[error("the members of the group were not changed: {problem}")]
    NotChanged { problem: String },
    /// Records of a group were not copied completely.
    #[error("copying the group was interrupted: {problem}")]
    Interrupted { problem: String },
    /// The meta group refused the change.
    #[error(transparent)]
    Refused(MetaRefusal),
    #[error(transparent)]
    Storage(#[from] crate::storage::Error),
}
