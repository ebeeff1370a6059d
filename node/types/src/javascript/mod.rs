//! Codecs in JavaScript, with the interface of LoRaWAN's TS013.
//!
//! QuickJS runs in a child process, because it can crash at its own memory limit, and some of its loops cannot be interrupted.
//! `runner` calls it, `process` supervises it, and `sandbox` is the child.

mod frames;
mod process;
mod runner;
mod sandbox;

pub use process::DECODER_COMMAND;
pub use runner::Script;
pub(crate) use runner::{Call, Runner};
pub use sandbox::run_decoder;
