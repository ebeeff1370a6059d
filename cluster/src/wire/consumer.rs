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
    /// It is not kept in memory: a read adds it from the store.
    #[n(5)]
    pub loss: Loss,
}

/// What retention, or the loss of a file, has cost a reader.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Encode, Decode)]
pub struct Loss {
    #[n(0)]
    pub missed: u64,
    /// When it has passed its last gap. The present time, if a gap is before it.
    #[n(1)]
    pub at: Option<LogTime>,
    /// Its backlog has reached half of a limit of retention.
    #[n(2)]
    pub is_at_risk: bool,
}

impl Loss {
    /// For how long a gap is a warning. The count stays.
    const WARNING_MS: u64 = 24 * 3_600_000;

    pub(crate) fn is_recent(self, now: LogTime) -> bool {
        self.at.is_some_and(|at| now.since_ms(at) < Self::WARNING_MS)
    }

    pub fn warning(self, now: LogTime) -> Option<&'static str> {
        if self.is_recent(now) {
            return Some("messages were deleted before they were read");
        }
        self.is_at_risk.then_some(
            "the backlog is over half of what retention keeps: let it catch up, or keep more",
        )
    }

    pub(crate) fn merge(&mut self, other: Self) {
        self.missed = self.missed.saturating_add(other.missed);
        self.at = self.at.max(other.at);
        self.is_at_risk |= other.is_at_risk;
    }
}

impl ConsumerState {
    pub fn health(&self, now: LogTime) -> Health {
        let health = Health::of(self.since, self.delivery, now);
        if self.loss.warning(now).is_some() { health.max(Health::Degraded) } else { health }
    }

    /// Ends a problem. `delivery`: how the last messages have arrived.
    pub(crate) fn recover(&mut self, delivery: Option<Delivery>) {
        (self.problem, self.since, self.delivery) = (String::new(), None, delivery);
    }
}
