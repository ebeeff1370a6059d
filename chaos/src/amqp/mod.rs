//! A small AMQP 1.0 client for load and faults. It exists for the same reasons as [`crate::mqtt`].
//!
//! [`codec`] has the values, [`connection`] the frames and the credit, and [`hub`] the addresses and messages of a hub. The client
//! shares no code with the server, so this crate still builds without the cluster.

pub mod codec;
pub mod connection;
pub mod hub;
