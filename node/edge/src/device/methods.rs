//! Checks a device's answer to a direct method.

use drover_core::json;
use drover_core::method::{CallReport, METHOD_PAYLOAD_BYTES_MAX, MethodResponse};

/// The answer of a device to a method call. An empty payload means `null`.
pub fn method_report(status: i32, payload: &[u8]) -> CallReport {
    let payload = if payload.is_empty() { b"null" } else { payload };
    if payload.len() > METHOD_PAYLOAD_BYTES_MAX || !json::is_json(payload) {
        return CallReport::BadResponse;
    }
    CallReport::Answered(MethodResponse { status, payload: payload.to_vec().into() })
}
