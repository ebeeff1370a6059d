//! The audit log: who changed what, when and from where (decision 68).
//!
//! A [`Record`] is part of the log entry of its change. Each shard stores its records beside the stream, with limits of their own.
//! Group 0 has an outbox, which is relayed to the first shard.

mod allowance;
mod aspect;
mod describe;
mod log;
mod page;
mod record;
mod tally;

pub use allowance::Allowance;
pub use aspect::Aspect;
pub use describe::Audited;
pub use log::{
    AuditPosition, Entry, Former, Head, Lane, Limits, Pending, VERSIONS_MAX, Version, VersionKey,
    surplus,
};
pub use page::{Filter, Page};
pub use record::{Actor, ActorKind, Category, Protocol, Record};
pub use tally::{Repeats, Tally};

#[cfg(test)]
mod tests;
