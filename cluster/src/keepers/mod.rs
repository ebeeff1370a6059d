//! Background tasks of a node: they move replicas, spread leaders, send heartbeats, announce sessions, run jobs, and delete old messages.
//!
//! Each is a loop that compares the present state with the wanted one and does what is missing. So each step can be repeated, and
//! another node can continue.

pub(crate) mod announce;
pub(crate) mod balance;
pub(crate) mod common_alarms;
mod device_shares;
pub(crate) mod dispatch;
pub(crate) mod drain;
pub(crate) mod fleet;
pub(crate) mod heartbeat;
pub(crate) mod mover;
pub(crate) mod retain;
pub(crate) mod seal;
mod source_limits;
pub(crate) mod upgrade;
pub(crate) mod zones;
