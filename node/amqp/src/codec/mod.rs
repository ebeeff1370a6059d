//! The encodings of AMQP 1.0 (OASIS, parts 1 to 3).
//!
//! Reading borrows from the input and allocates nothing, so a size that lies costs nothing. Writing always produces the long
//! forms that Azure's Python SDK needs (decision 56).

pub mod frame;
pub mod message;
mod value;
mod writer;

pub use value::{Items, Malformed, Value};
pub use writer::Writer;
