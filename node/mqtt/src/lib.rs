//! MQTT: version 3.1.1 in the dialect of Azure IoT Hub, and a [`broker`] for all other clients.
//!
//! | file | does |
//! |---|---|
//! | [`listener`] | accepts sockets within limits, TLS, stop |
//! | [`connection`] | moves bytes and requests between a socket, a session and the cluster |
//! | [`socket`], [`context`] | the buffers of a connection; what all connections share |
//! | [`packets`] | decodes and encodes the packets of all versions, for both dialects |
//! | [`codec`] | the packets and limits of Azure's dialect |
//! | [`login`], [`connect`] | read a CONNECT, and open a session for it through [`drover_edge::auth`] |
//! | [`session`] | the state machine of a connection, without I/O |
//! | [`topics`] | interprets topics |
//! | [`status`], [`close`] | errors in terms of MQTT; reasons why connections end |

pub mod broker;
pub mod close;
pub mod codec;
pub mod config;
mod connect;
mod connection;
mod context;
mod devicebound;
mod listener;
pub mod login;
pub mod metrics;
pub mod packets;
pub mod session;
mod socket;
pub mod status;
pub mod topics;

pub use config::Config;
pub use listener::{Server, Transport};
