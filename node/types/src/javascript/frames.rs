//! The messages between a node and its decoder: a length of four bytes, then the content.
//!
//! The child sends one frame when it is ready, which is empty unless it warns of incomplete confinement.
//! Then each request is two frames, the source and the input, and each answer
//! one frame that begins with one of the marks below.

/// JSON follows.
pub(super) const RETURNED: u8 = b'=';
/// The text of an exception follows.
pub(super) const THROWN: u8 = b'!';
/// The name of a limit follows.
pub(super) const OVERRUN: u8 = b'>';
pub(super) const OUTPUT_BYTES_MAX: usize = 256 * 1024;

pub(super) fn frame(content: &[u8]) -> Vec<u8> {
    [&(content.len() as u32).to_be_bytes(), content].concat()
}
