//! The formats of payloads. A decoder turns bytes into JSON text, and an encoder turns a value into bytes.

mod cbor;
mod decoders;
mod format;
mod output;
mod protobuf;
mod senml;
mod text;

pub use decoders::{Context, Decoders, Encoded, Input};
pub use format::Format;
pub(crate) use output::check_result;
