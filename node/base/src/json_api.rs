//! The messages of the admin API as JSON, in both directions, and their OpenAPI document (decision 106).
//!
//! Everything follows from the descriptors, so a new method or field appears by itself. `docs/reference/json-api.md`
//! describes the mapping. JSON is converted to and from encoded protobuf, without a message in between. HTTP is left to
//! `drover_grpc`.

mod openapi;
mod read;
mod schema;
#[cfg(test)]
mod tests;
mod write;

pub use openapi::openapi;
pub use read::Mistake;
pub use schema::{Form, Method, label_of, method, methods};

/// The start of each path.
pub const PREFIX: &str = "/api/v1/";
/// The content type of a stream with one object on each line.
pub const LINES: &str = "application/x-ndjson";
/// The content type of a stream of server-sent events.
pub const EVENTS: &str = "text/event-stream";
/// The content type of an error (RFC 9457).
pub const PROBLEM: &str = "application/problem+json";
