//! The result of applying an entry.

use drover_core::change::{Effect, Outcome};
use drover_core::ids::Etag;
use drover_core::meta::{Meta, MetaRefusal};

/// The result of a shard's changes: an outcome for each, and the effects to perform.
#[derive(Debug, Clone)]
pub struct Applied {
    pub outcomes: Vec<Outcome>,
    pub effects: Vec<Effect>,
}

/// The answer of a committed entry to the leader that proposed it.
#[derive(Debug, Clone, Default)]
pub enum Response {
    /// A blank or membership entry.
    #[default]
    None,
    /// An entry of a group of shards: an item for each shard in it. `None`: that shard has left the group, and nothing was applied.
    Shards(Vec<Option<Applied>>),
    /// An entry of the meta group: the state after it.
    Meta(Result<Box<Meta>, MetaRefusal>),
    /// A change of a definition: its new `ETag`.
    Defined(Result<Etag, MetaRefusal>),
}
