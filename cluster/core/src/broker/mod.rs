//! The rules of the MQTT broker: topics, posts, retained messages, sessions, and the relay between shards.
//!
//! The core knows no templates and no packets. The node of a connection classifies, checks and decodes before the proposal.
//! The operations are in `shard/operations/publish.rs` and `sessions.rs`, and in `shard/shard_operations/broker.rs`.

pub mod isolation;
mod own_topics;
mod receipts;
mod records;
mod relay;
mod retained;
mod session;
mod text;
pub mod topic;
mod topic_record;

#[cfg(test)]
mod tests;

pub use own_topics::OwnTopics;
pub use receipts::{Receipts, Ticket};
pub use records::{BrokerRecords, BrokerWrite, Timer, Wakeup};
pub use relay::{NamedPart, Outbox, RelayBatch, RelayNumber, Relays};
pub use retained::{Account, Claim, Holdings, Retained, Usage};
pub(crate) use session::deadline as session_deadline;
pub use session::{Entry, Login, SessionState, Terms};
pub use text::Text;
pub use topic_record::{Retain, TopicRecord};

/// The tag that names the MQTT user that has created a device.
pub const USER_TAG: &str = "mqttUser";
