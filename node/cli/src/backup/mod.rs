//! Incremental backups in a folder or a bucket (decision 79). The command line and a node's schedule share this code.
//!
//! ```text
//! drover-backups               marks the place as a target
//! backups/ID/GROUP/NUMBER      the compressed records of each group
//! backups/ID/manifest.json     written last, so an unfinished backup has none
//! files/KEY/NAME.NUMBER        history and firmware, shared by the backups
//! revocations/HUB/SHARD/PART   the journal of revocations, which the nodes write
//! locks/OWNER                  exists while a program changes the target
//! ```

mod command;
mod create;
mod files;
pub mod journal;
mod key;
mod lock;
pub mod manifest;
mod objects;
mod progress;
mod prune;
mod repair;
mod restore;
pub mod source;
mod target;

pub use command::{CheckGroup, GroupCheck};
pub(crate) use command::{Command, call, summary};
pub use create::create;
pub use lock::Lock;
pub use progress::Progress;
pub use prune::{Pruned, prune};
pub use target::Target;
