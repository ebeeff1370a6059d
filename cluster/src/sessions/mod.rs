//! Open sessions: the connections of this node and their queues, the connections at other nodes, and rate limits.
//!
//! Requests of devices are processed in `shard`.

pub(crate) mod addresses;
pub mod commands;
pub(crate) mod deferrals;
pub(crate) mod layouts;
pub(crate) mod live;
pub(crate) mod liveness;
pub(crate) mod outbox;
pub(crate) mod problems;
pub(crate) mod session_queue;
pub(crate) mod table;

pub use crate::overload::window::Turn;
pub use live::LiveReader;
pub use session_queue::DELIVERIES_MAX;
