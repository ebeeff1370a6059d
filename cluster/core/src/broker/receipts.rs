//! Receipts: a device's shard remembers the requests that it has carried out for a back end's session (`docs/decisions/0090`).

use minicbor::{Decode, Encode};

use crate::ids::{DeviceId, LogTime, SessionEpoch, stable_hash};
use crate::refusal::Refusal;

/// Names one request of a session. A repeat has the same token.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Ticket {
    #[n(0)]
    pub session: DeviceId,
    #[n(1)]
    pub epoch: SessionEpoch,
    #[n(2)]
    pub token: u64,
    /// The tokens that the session may still repeat. The receipts of all others are deleted.
    #[n(3)]
    pub open: Vec<u64>,
    /// The receipts are deleted after this time without a request.
    #[n(4)]
    pub keep_ms: u64,
}

impl Ticket {
    /// A hash by which a session recognises a repeated packet. It is the same in every build.
    pub fn fingerprint(mark: &str, topic: &str, payload: &[u8]) -> u64 {
        stable_hash(format!("{mark}\0{topic}\0").bytes().chain(payload.iter().copied()))
    }
}

/// The receipts of one session in one shard.
#[derive(Debug, Clone, PartialEq, Eq, Default, Encode, Decode)]
pub struct Receipts {
    /// A delayed request of an earlier connection is refused, because its receipt may be deleted.
    #[n(0)]
    pub epoch: SessionEpoch,
    #[n(1)]
    pub tokens: Vec<u64>,
    #[n(2)]
    pub expires: LogTime,
}

impl Receipts {
    /// The receipts after a request. Refuses a repeat.
    pub(crate) fn with(mut self, ticket: &Ticket, at: LogTime) -> Result<Self, Refusal> {
        if ticket.epoch < self.epoch {
            return Err(Refusal::StaleSession { given: ticket.epoch, current: self.epoch });
        }
        if self.tokens.contains(&ticket.token) {
            return Err(Refusal::RequestRepeated);
        }
        self.tokens.retain(|token| ticket.open.contains(token));
        self.tokens.push(ticket.token);
        Ok(Self { epoch: ticket.epoch, tokens: self.tokens, expires: at.plus_ms(ticket.keep_ms) })
    }
}
