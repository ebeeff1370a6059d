//! Fault injection and measurements for clusters.
//!
//! The product never depends on this crate. [`load`] and [`bench`] put load on real processes over sockets. [`kill`] kills them
//! with SIGKILL and compares what they acknowledged with what they kept ([`promises`]). [`run`] gives each process its own
//! [`net`] and [`disk`] and injects faults into them. The simulation does the same on virtual time, where a seed decides
//! everything.

#![allow(
    clippy::cast_precision_loss,
    clippy::cast_sign_loss,
    clippy::cast_possible_wrap,
    reason = "figures are read to three digits, and counts of a run are far below 2^52"
)]
#![cfg_attr(
    not(feature = "sim"),
    allow(dead_code, reason = "only `bench` and `run` use some helpers")
)]

// The attribute `needs` names this crate.
#[cfg(test)]
extern crate self as drover_chaos;

#[cfg(feature = "sim")]
mod aged;
pub mod amqp;
#[cfg(feature = "sim")]
pub mod bench;
pub mod broker;
mod cgroup;
pub mod command;
pub mod disk;
pub mod faketime;
pub mod fleet;
pub mod history;
pub mod http;
pub mod kill;
pub mod load;
pub mod modbus;
pub mod mqtt;
pub mod net;
pub mod nodes;
pub mod peers;
pub mod ports;
pub mod process;
pub mod promises;
pub mod receiver;
pub mod rollouts;
#[cfg(feature = "sim")]
pub mod run;
pub mod sas;
#[cfg(feature = "sim")]
pub mod sim;
pub mod skip;
pub mod strangers;
