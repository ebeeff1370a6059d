//! The requests of QoS 2 to the hub's own topics that a persistent session has begun, and not finished (`docs/decisions/0090`).
//!
//! The session and the device are in different shards. So the session commits a token first, and the device's shard keeps a
//! receipt for it. A packet id could not be the token, because clients reuse it.

use bytes::Bytes;
use drover_core::broker::Ticket;
use drover_core::change::Refusal;
use drover_core::ids::DeviceId;
use drover_core::operations::{HubRequest, Once};
use parking_lot::Mutex;

use crate::error::Error;
use crate::hub::cluster::Cluster;
use crate::hub::session::Session;
use crate::wire::publication::Publication;
use crate::wire::record;

/// The name of the session's entry.
const ENTRY: &str = "r";
/// A connection leaves at most one. Only a client that never repeats its packets has many.
const OPEN_MAX: usize = 16;
/// Receipts are kept this much longer than the session's expiry, which an outage postpones.
const MARGIN_MS: u64 = 30 * 86_400_000;

/// A connection makes one request at a time.
#[derive(Debug)]
pub struct OpenRequests {
    expiry_s: u32,
    /// Fingerprints and tokens, the oldest first.
    open: Mutex<Vec<(u64, u64)>>,
}

/// One attempt to carry out a request.
#[derive(Debug)]
pub struct Attempt {
    ticket: Ticket,
    /// An earlier connection has begun the request, and may have carried it out.
    pub is_duplicate: bool,
}

impl OpenRequests {
    pub fn new(entries: &[(Box<str>, Bytes)], expiry_s: u32) -> Self {
        let entry = entries.iter().find(|(name, _)| &**name == ENTRY);
        let open: Option<Vec<(u64, u64)>> =
            entry.and_then(|(_, value)| record::decode(value.clone()).ok());
        Self { expiry_s, open: Mutex::new(open.unwrap_or_default()) }
    }

    /// Success: the request's token is durable. `mark` names its packet id.
    pub async fn begin(
        &self,
        session: &Session,
        mark: &str,
        request: &Publication,
    ) -> Result<Attempt, Error> {
        let fingerprint = Ticket::fingerprint(mark, &request.topic, &request.payload);
        let mut open = self.open.lock().clone();
        let known = open.iter().find(|(it, _)| *it == fingerprint).map(|(_, token)| *token);
        let token = known.unwrap_or_else(|| session.cluster.shared.draw());
        if known.is_none() {
            if open.len() >= OPEN_MAX {
                open.remove(0);
            }
            open.push((fingerprint, token));
            session.publish(Vec::new(), Vec::new(), vec![entry(&open)]).await?;
            self.open.lock().clone_from(&open);
        }
        let ticket = Ticket {
            session: session.device().clone(),
            epoch: session.epoch(),
            token,
            open: open.into_iter().map(|(_, token)| token).collect(),
            keep_ms: u64::from(self.expiry_s) * 1_000 + MARGIN_MS,
        };
        Ok(Attempt { ticket, is_duplicate: known.is_some() })
    }

    /// Returns the entry to commit with the request's mark. If that commit fails, close the connection.
    pub fn finish(&self, attempt: &Attempt) -> (Box<str>, Option<Bytes>) {
        let mut open = self.open.lock();
        open.retain(|(_, token)| *token != attempt.ticket.token);
        entry(&open)
    }
}

fn entry(open: &[(u64, u64)]) -> (Box<str>, Option<Bytes>) {
    (ENTRY.into(), (!open.is_empty()).then(|| record::encode(open)))
}

impl Cluster {
    /// Carries out a request, unless an earlier attempt has done so.
    pub async fn ask_once(
        &self,
        device: &DeviceId,
        request: HubRequest,
        attempt: Option<&Attempt>,
    ) -> Result<(), Error> {
        let done = match (attempt, request) {
            (None, HubRequest::Command(command)) => self.ask(device, command).await.map(drop),
            (None, HubRequest::Twin(update)) => self.ask(device, update).await.map(drop),
            (Some(attempt), request) => {
                self.ask(device, Box::new(Once { ticket: attempt.ticket.clone(), request })).await
            }
        };
        if matches!(done, Err(Error::Refused(Refusal::DuplicateRequest))) { Ok(()) } else { done }
    }
}
