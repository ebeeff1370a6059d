//! Firmware updates: what happens at one device, and how a campaign decides (decision 51).
//!
//! Apply moves a device's [`action`] when the device reports in one of the [`dialect`]s. The leader of the meta group makes a
//! [`pass`] over the fleet, asks the [`gate`], and records its [`decision`] in the campaign's [`state`].

pub mod action;
mod artifact;
pub mod candidate;
pub mod decision;
pub mod device_update;
pub mod dialect;
pub mod gate;
pub mod pass;
pub mod plain;
pub mod poll;
pub mod report;
pub mod reserved;
mod sentence;
pub mod state;
#[cfg(test)]
mod tests;
pub mod window;

pub use artifact::Artifact;
