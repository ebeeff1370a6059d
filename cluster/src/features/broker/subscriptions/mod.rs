//! Subscriptions read the stream. Only shared subscriptions have state at the leader of a shard.

mod api;
pub(crate) mod backlogs;
mod dispatcher;
pub(crate) mod interest;
pub(crate) mod reads;
pub(crate) mod share_records;
mod shared_subscriptions;

pub use api::StreamFollower;
