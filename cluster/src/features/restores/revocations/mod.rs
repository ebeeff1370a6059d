//! The journal of revocations and erasures, which a restore replays (decision 135).
//!
//! The audit log says what has changed. `journal` writes the present state of each such subject to the place of the backups, in
//! numbered parts for each shard. `replay` finds those that a restored hub lacks.

mod journal;
mod part;
pub(crate) mod reads;
mod replay;

pub use journal::JournalStore;
pub use part::{Identity, Revocation, StoredParts};
pub use replay::Replay;
