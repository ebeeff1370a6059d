//! Codecs in JavaScript, with the interface of LoRaWAN's TS013.
//!
//! QuickJS runs in a child process, because it can crash at its own memory limit, and some of its loops cannot be interrupted.
//! `script` admits calls, `runner` makes them, `process` supervises the child, and `sandbox` is its program.

mod frames;
mod process;
mod runner;
mod sandbox;
mod script;

pub use process::DECODER_COMMAND;
pub(crate) use runner::{Call, Runner};
pub use sandbox::run_decoder;
pub use script::Script;
