//! A link as its worker sees it: methods that wait, in place of the transport's events.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::timeout;

use crate::client::Client;
use crate::credentials::Need;
use crate::error::{Condition, Error};
use crate::transport::{DeliveryId, Incoming, LinkId, Outcome, Receipt, Settled, Terms, Transport};

/// The largest message of a device or a back end: 256 KiB, and room for its encoding.
pub(crate) const MESSAGE_BYTES_MAX: usize = 272 * 1024;
/// How long a response waits for the client's credit.
const CREDIT_WAIT: Duration = Duration::from_secs(30);
/// The pause between the answer to an attach and the first command or notification. Azure's SDKs for Node miss a message that
/// they read together with that answer, and it would come again only when its lock has run out.
pub(crate) const FIRST_PAUSE: Duration = Duration::from_millis(100);

/// Dropping it detaches the link.
pub(crate) struct Link {
    pub(crate) client: Arc<Client>,
    pub(crate) id: LinkId,
    changed: Arc<Notify>,
}

impl Link {
    pub(crate) fn new(client: &Arc<Client>, id: LinkId) -> Self {
        let changed = Arc::new(Notify::new());
        client.wakers.lock().insert(id, Arc::clone(&changed));
        client.hub.links.increment(1.0);
        Self { client: Arc::clone(client), id, changed }
    }

    pub(crate) fn accept(&self, terms: Terms) {
        self.client.transport.lock().accept(self.id, terms);
    }

    /// Accepts a link on which the client sends telemetry or commands.
    pub(crate) fn accept_messages(&self) {
        let window = self.client.hub.config.window_messages;
        self.accept(Terms::Receive { window, bytes_max: MESSAGE_BYTES_MAX });
    }

    /// Refuses or ends the link.
    pub(crate) fn fail(&self, error: &Error) {
        self.client.transport.lock().detach(self.id, Some(error));
    }

    pub(crate) fn is_detached(&self) -> bool {
        self.client.transport.lock().is_detached(self.id)
    }

    /// Waits until `look` finds something. `None`: the link is detached.
    async fn until<T>(&self, mut look: impl FnMut(&mut Transport) -> Option<T>) -> Option<T> {
        loop {
            let changed = self.changed.notified();
            let found = look(&mut self.client.transport.lock());
            if found.is_some() || self.is_detached() {
                return found;
            }
            changed.await;
        }
    }

    pub(crate) async fn detached(&self) {
        self.until(|_| None::<()>).await;
    }

    /// Runs `work` unless the link is detached first.
    pub(crate) async fn while_attached<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        tokio::select! {
            biased;
            () = self.detached() => None,
            done = work => Some(done),
        }
    }

    /// Runs the worker of a back end's link. If the credential ends, the link is detached, and the worker can still clean up.
    pub(crate) async fn while_authorized(
        &self,
        need: Need<'_>,
        work: impl Future<Output = Result<(), Error>>,
    ) {
        let mut work = std::pin::pin!(work);
        let ended = tokio::select! {
            biased;
            ended = &mut work => ended,
            error = self.client.until_unauthorized(need) => {
                self.fail(&error);
                work.await
            }
        };
        if let Err(error) = ended {
            self.fail(&error);
        }
    }

    /// All messages that have arrived, at least one. Those from before a detach still count.
    pub(crate) async fn receive(&self) -> Option<Vec<Incoming>> {
        self.until(|transport| Some(transport.take_messages(self.id)).filter(|it| !it.is_empty()))
            .await
    }

    /// Waits until [`Self::receive`] would return at once.
    pub(crate) async fn readable(&self) {
        self.until(|transport| transport.has_messages(self.id).then_some(())).await;
    }

    pub(crate) fn settle(&self, receipt: Receipt, rejection: Option<&Error>) {
        self.client.transport.lock().settle(self.id, receipt, rejection);
    }

    /// Waits for credit, and for room in the socket.
    pub(crate) async fn ready(&self) -> Option<()> {
        self.until(|transport| transport.can_send(self.id).then_some(())).await
    }

    pub(crate) fn try_send(&self, payload: &[u8]) -> Option<DeliveryId> {
        self.client.transport.lock().send(self.id, payload)
    }

    pub(crate) async fn send(&self, payload: &[u8]) -> Option<DeliveryId> {
        self.until(|transport| transport.send(self.id, payload)).await
    }

    /// Sends a message that the client has asked for. A client that does not take it loses the link.
    pub(crate) async fn respond(&self, payload: &[u8]) {
        if timeout(CREDIT_WAIT, self.send(payload)).await.is_err() {
            self.fail(
                &Condition::ResourceLimit.because("the client gives no credit for responses"),
            );
        }
    }

    /// The next outcome on the link, or the outcome of one delivery.
    pub(crate) async fn outcome(&self, of: Option<DeliveryId>) -> Option<(DeliveryId, Settled)> {
        self.until(|transport| transport.take_outcome(self.id, of)).await
    }

    pub(crate) fn confirm(&self, delivery: DeliveryId, outcome: Option<Outcome>) {
        self.client.transport.lock().confirm(self.id, delivery, outcome);
    }
}

impl Drop for Link {
    fn drop(&mut self) {
        self.client.transport.lock().release(self.id);
        self.client.wakers.lock().remove(&self.id);
        self.client.hub.links.decrement(1.0);
    }
}
