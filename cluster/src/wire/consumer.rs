//! The progress of consumers and the errors of their sinks, between nodes.

use drover_core::definitions::{Delivery, Health};
use drover_core::delays::Delays;
use drover_core::ids::{LogTime, Offset};
use minicbor::{Decode, Encode};

/// Why a sink did not take a batch. It may have taken a part.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode, thiserror::Error)]
#[cbor(flat)]
pub enum SinkError {
    /// The same batch may succeed later.
    #[n(0)]
    #[error("{0}")]
    Unavailable(#[n(0)] String),
    /// The receiver was reached and has failed, perhaps because of the content. If that repeats, it counts as a rejection.
    #[n(1)]
    #[error("{0}")]
    Failed(#[n(0)] String),
    /// The receiver objects to the size of the batch, or to a message in it.
    #[n(2)]
    #[error("{0}")]
    Rejected(#[n(0)] String),
    /// The batch is done, but nothing was sent. So it does not show that the receiver works.
    #[n(3)]
    #[error("there was nothing to send")]
    Obsolete,
}

impl From<String> for SinkError {
    fn from(problem: String) -> Self {
        Self::Unavailable(problem)
    }
}

/// The progress of a consumer of a shard.
#[derive(Debug, Clone, PartialEq, Eq, Default, Encode, Decode)]
pub struct ConsumerSummary {
    #[n(0)]
    pub next: Offset,
    /// The end of the stream.
    #[n(1)]
    pub end: Offset,
    #[n(2)]
    pub state: ConsumerState,
    /// The number of items from `next` to `end`. After a restore it is less than their difference.
    #[n(3)]
    pub backlog: u64,
}

/// What only the memory of the shard's leader has about a consumer.
#[derive(Debug, Clone, PartialEq, Eq, Default, Encode, Decode)]
pub struct ConsumerState {
    /// Why the consumer makes no progress; empty while it does.
    #[n(0)]
    pub problem: String,
    /// When the first attempt failed since the last success.
    #[n(1)]
    pub since: Option<LogTime>,
    #[n(2)]
    pub delivery: Option<Delivery>,
    #[n(3)]
    pub delays: Delays,
    #[n(4)]
    pub dead_letters: u64,
}

impl ConsumerState {
    pub fn health(&self, now: LogTime) -> Health {
        Health::of(self.since, self.delivery, now)
    }

    /// Ends a problem. `delivery`: how the last messages have arrived.
    pub(crate) fn recover(&mut self, delivery: Option<Delivery>) {
        (self.problem, self.since, self.delivery) = (String::new(), None, delivery);
    }
}
