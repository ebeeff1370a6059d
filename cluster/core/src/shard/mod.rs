//! The rules for devices: operations on them, their records, and the stream of a shard.

pub mod alarm;
mod applied;
pub(crate) mod apply;
pub mod change;
pub(crate) mod command;
pub mod delivery;
pub mod device;
pub(crate) mod effect;
pub(crate) mod ending;
pub mod event;
pub mod feedback;
pub mod job;
mod lazy;
pub mod mailbox;
pub mod message;
pub mod method;
pub mod module;
pub mod operations;
pub mod outages;
pub(crate) mod payload;
pub mod presence;
pub mod provisioning;
pub mod retention;
pub mod run;
pub mod shard_operations;
pub mod shares;
pub mod source_limits;
pub mod stream;
pub(crate) mod subject;
pub mod time_regressions;
pub mod twin;
pub mod upload;

pub use applied::{Applied, Records};
pub use apply::{apply_device, needs_commands};
pub use lazy::Lazy;
pub use stream::Stream;
