//! The state of group 0, on which the whole cluster agrees: members, placement of shards, permissions.

pub mod access;
mod change;
mod cluster;
pub mod leaders;
pub mod level;
pub mod membership;
pub mod moves;
pub mod placement;
mod refusal;
pub mod splits;

pub use change::{MetaChange, MetaEntry, apply, check_cluster_name};
pub use cluster::{Member, Meta, NAME_CHARACTERS_MAX};
pub(crate) use cluster::{is_legal_name, split_key};
pub use refusal::MetaRefusal;
