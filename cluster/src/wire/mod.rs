//! The encoding of records and messages between nodes, and the types that only nodes exchange.

pub(crate) mod audit;
pub mod batch;
pub(crate) mod conditions;
pub mod consumer;
pub mod delivery;
pub mod device_problem;
pub mod history;
pub mod items;
pub mod mentions;
pub mod message;
pub mod method;
pub mod notifications;
pub mod problem;
pub mod publication;
pub mod readings;
pub mod record;
pub mod request;
pub mod selection;
pub mod subscription;
pub(crate) mod times;
pub mod zones;

#[cfg(test)]
pub(crate) mod testing;

use std::fmt;

pub use drover_core::json;

/// A value that cannot be decoded: the wrong field, and the problem with it.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{field}: {problem}")]
pub struct Invalid {
    pub field: String,
    pub problem: String,
}

impl Invalid {
    pub fn new(field: impl Into<String>, problem: impl fmt::Display) -> Self {
        Self { field: field.into(), problem: problem.to_string() }
    }
}
