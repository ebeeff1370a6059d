//! JSON text that a decoder writes directly, without a tree in between, and the limits of all decoders.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use drover_core::json::IN_PARTS;
use serde::Serialize;

/// The largest payload of a format other than JSON, and the largest result.
pub(super) const BYTES_MAX: usize = 256 * 1024;
const NESTING_MAX: usize = 32;

#[derive(Debug)]
pub(super) struct Output(Vec<u8>);

impl Output {
    pub(super) fn for_payload(payload: &[u8]) -> Self {
        Self(Vec::with_capacity(2 * payload.len()))
    }

    /// A decoder calls this before each value.
    pub(super) fn check(&self, depth: usize) -> Result<(), String> {
        if depth > NESTING_MAX {
            return Err(format!("it is nested deeper than {NESTING_MAX} levels"));
        }
        check_result(self.0.len())
    }

    pub(super) fn mark(&mut self, punctuation: u8) {
        self.0.push(punctuation);
    }

    /// Ends an array or an object whose items are each followed by a comma.
    pub(super) fn close(&mut self, bracket: u8) {
        self.0.pop_if(|last| *last == b',');
        self.0.push(bracket);
    }

    /// A number that is not finite becomes null.
    pub(super) fn scalar(&mut self, value: &(impl Serialize + ?Sized)) {
        serde_json::to_writer(&mut self.0, value).expect("memory does not fail");
    }

    pub(super) fn bytes(&mut self, bytes: &[u8]) {
        self.scalar(&STANDARD.encode(bytes));
    }

    pub(super) fn finish(self) -> Vec<u8> {
        self.0
    }
}

pub(crate) fn check_result(bytes: usize) -> Result<(), String> {
    if bytes > BYTES_MAX {
        return Err(format!("the result is larger than {BYTES_MAX} bytes: {IN_PARTS}"));
    }
    Ok(())
}
