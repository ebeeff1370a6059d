//! A small MQTT 3.1.1 client for load and faults.
//!
//! It is our own for two reasons. The load generator shares two cores with the nodes that it measures, and a kill test must know
//! exactly what was sent. The client sends what it is told, in that order, and never retries.

pub mod broker;
pub mod codec;
pub mod link;
