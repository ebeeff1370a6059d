//! Answers a peer's request from any task, without a future that waits for the answer.

use bytes::Bytes;
use tokio::sync::mpsc;

/// The id of a request, and its encoded response. `None`: the request was dropped, so its outcome is unknown.
pub(super) type Answer = (u64, Option<Bytes>);

/// Holds a slot in the connection's queue of answers, so that answering never waits and never fails.
#[derive(Debug)]
pub struct Reply {
    id: u64,
    slot: Option<mpsc::OwnedPermit<Answer>>,
}

impl Reply {
    /// `None`: too many requests of the connection are being processed.
    pub(super) fn new(answers: &mpsc::Sender<Answer>, id: u64) -> Option<Self> {
        Some(Self { id, slot: Some(answers.clone().try_reserve_owned().ok()?) })
    }

    /// Does nothing if the connection has ended.
    pub fn send(mut self, response: Bytes) {
        self.answer(Some(response));
    }

    fn answer(&mut self, response: Option<Bytes>) {
        if let Some(slot) = self.slot.take() {
            slot.send((self.id, response));
        }
    }
}

impl Drop for Reply {
    fn drop(&mut self) {
        self.answer(None);
    }
}
