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
            return Err(Refusal::DuplicateRequest);
        }
        self.tokens.retain(|token| ticket.open.contains(token));
        self.tokens.push(ticket.token);
        Ok(Self { epoch: ticket.epoch, tokens: self.tokens, expires: at.plus_ms(ticket.keep_ms) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_is_refused_while_it_has_a_receipt_or_if_its_connection_is_replaced() {
        let with = |receipts: &Receipts, epoch, token, open: &[u64]| {
            let (session, epoch) = (DeviceId::client("user", "one"), SessionEpoch::new(epoch));
            let ticket = Ticket { session, epoch, token, open: open.to_vec(), keep_ms: 20 };
            receipts.clone().with(&ticket, LogTime::new(5))
        };
        let [given, current] = [1, 2].map(SessionEpoch::new);
        let first = with(&Receipts::default(), 2, 7, &[]).unwrap();
        assert_eq!(first, Receipts { epoch: current, tokens: vec![7], expires: LogTime::new(25) });
        assert_eq!(with(&first, 3, 7, &[]), Err(Refusal::DuplicateRequest));
        assert_eq!(with(&first, 1, 8, &[]), Err(Refusal::StaleSession { given, current }));
        assert_eq!(with(&first, 2, 8, &[7]).unwrap().tokens, [7, 8]);
        assert_eq!(with(&first, 2, 8, &[]).unwrap().tokens, [8]);
    }

    #[test]
    fn a_fingerprint_is_the_same_in_every_build() {
        assert_eq!(Ticket::fingerprint("7", "a/b", b"on"), 0xc4bd_ed2a_bcf3_868a);
    }
}
