//! AMQP 1.0 in the dialect of Azure IoT Hub and Azure Event Hubs.
//!
//! | module | does |
//! |---|---|
//! | [`codec`] | reads and writes values, frames and messages |
//! | [`transport`] | the state machine of a connection, its sessions, links and credit, without I/O |
//! | [`listener`], [`connection`] | accept sockets, and move bytes between a socket and its transport |
//! | [`link`], [`requests`] | a link as the code that serves it sees it; pairs of links for requests |
//! | [`address`], [`client`], [`credentials`] | what a link asks for, and whether its client may have it |
//! | [`content`] | the properties of a stored message in AMQP's sections |
//! | [`login`] | SASL PLAIN and `$cbs` |
//! | [`device`], [`provisioning`] | the links of devices |
//! | [`service`], [`event_hubs`] | the links of back ends |
//!
//! A connection is one task. Each link has a future within it, called its worker. [`workers`] starts them.

mod address;
mod client;
pub mod codec;
mod config;
mod connection;
mod content;
mod credentials;
mod device;
pub mod error;
mod event_hubs;
mod link;
mod listener;
mod login;
pub mod metrics;
mod provisioning;
mod requests;
mod service;
pub mod transport;
mod workers;

pub use config::Config;
pub use listener::Server;
