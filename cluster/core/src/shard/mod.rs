//! The rules for devices: operations on them, their records, and the stream of a shard.

pub mod alarm;
pub(crate) mod apply;
pub mod change;
pub(crate) mod command;
pub mod delivery;
pub mod device;
pub mod event;
pub mod feedback;
pub mod job;
pub mod mailbox;
pub mod message;
pub mod method;
pub mod module;
pub mod operations;
pub mod presence;
pub mod provisioning;
pub mod run;
pub mod setbacks;
pub mod shares;
pub mod source_limits;
pub mod stream;
pub(crate) mod subject;
pub mod twin;
pub mod upload;

pub use apply::{Applied, Records, apply_device, apply_stream, needs_commands};
pub use stream::Stream;
