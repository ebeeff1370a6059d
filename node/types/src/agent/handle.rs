//! The agent as its connection sees it.
//!
//! An idle agent has no task. One is started when events wait, so a connection that cannot write never stalls a settlement.
//! A batch of messages runs in its caller's task. Both take turns at the worker, which keeps the device's changes in order.

use std::fmt;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll};

use drover_cluster::hub::session::Session;
use drover_cluster::wire::publication::Publication;
use drover_cluster::{Cluster, Error};
use drover_core::delivery::Delivery;
use drover_core::mailbox::Remark;
use futures::future::BoxFuture;
use tokio::sync::{Mutex, mpsc};
use tracing::debug;

use super::hub::Hub;
use super::marks::Marks;
use super::queues::{Deliveries, Downlink, End, Event, OWN, Queues, Token};
use super::uplink::Verdict;
use super::worker::Worker;
use crate::catalog::Catalog;
use crate::catalogs::Catalogs;
use crate::device_type::Type;
use crate::formats::Decoders;

/// Stores the messages of one connection, and turns commands, method calls and desired properties into its downlinks.
pub struct Agent {
    /// `None` once it is closed.
    worker: Arc<Mutex<Option<Worker>>>,
    queues: Arc<Queues>,
    deliveries: Deliveries,
    session: Weak<Session>,
}

#[derive(Debug)]
pub enum Next {
    Downlink(Downlink),
    End(End),
}

impl Agent {
    /// Makes no request. The session must have no subscriptions to channels yet.
    ///
    /// `awaited` is the type in the device's tag, if that has no topics yet. It replaces `device_type` once it has.
    pub fn start(
        cluster: Cluster,
        catalogs: Arc<Catalogs>,
        decoders: Arc<Decoders>,
        session: Arc<Session>,
        deliveries: mpsc::Receiver<Box<Delivery>>,
        device_type: Arc<Type>,
        awaited: Option<String>,
    ) -> Self {
        let queues = Arc::<Queues>::default();
        if let Some(name) = awaited.clone() {
            let (cluster, catalogs) = (cluster.clone(), Arc::clone(&catalogs));
            let exists = move |catalog: &Catalog| catalog.get_with_topics(&name).is_some();
            queues.review_after(Box::pin(async move { catalogs.until(&cluster, exists).await }));
        }
        let hub = Hub { cluster, catalogs, decoders, queues: Arc::clone(&queues) };
        let weak = Arc::downgrade(&session);
        let worker = Arc::new(Mutex::new(Some(Worker::new(hub, session, device_type, awaited))));
        Self { worker, queues, deliveries, session: weak }
    }

    /// Checks, decodes and commits messages, each with its mark. Returns a verdict for each message.
    ///
    /// It waits while it is throttled. After an error some messages may be stored: close the connection.
    pub fn publish(
        &self,
        publications: Vec<Publication>,
        marks: Marks,
    ) -> BoxFuture<'static, Result<Vec<Verdict>, Error>> {
        let worker = Arc::clone(&self.worker);
        Box::pin(async move {
            let mut worker = worker.lock().await;
            worker.as_mut().ok_or(Error::Stopping)?.publish(publications, &marks).await
        })
    }

    /// Notes a granted filter, without `$share/GROUP/`.
    pub fn subscribed(&mut self, filter: &str, qos: u8) {
        self.queues.set_filter(filter, Some(qos));
        self.work();
    }

    pub fn unsubscribed(&mut self, filter: &str) {
        self.queues.set_filter(filter, None);
    }

    /// A downlink of QoS 0 is in the connection's output.
    pub fn written(&mut self, token: Token) {
        self.received(token, Some(Remark::Unconfirmed));
    }

    /// The device has acknowledged a downlink of QoS 1.
    pub fn acknowledged(&mut self, token: Token) {
        self.received(token, None);
    }

    /// Connects the children that the dialect can send commands to. It is for a gateway whose messages arrive another way.
    pub fn wake_children(&mut self) {
        self.queues.push(Event::Wake);
        self.work();
    }

    /// Write a downlink at once: its command has just been checked.
    pub fn poll_next(&mut self, context: &mut Context<'_>) -> Poll<Next> {
        if let Poll::Ready(end) = self.poll_end(context) {
            return Poll::Ready(Next::End(end));
        }
        let next = self.queues.next_downlink();
        self.work();
        next.map_or(Poll::Pending, |it| Poll::Ready(Next::Downlink(it)))
    }

    /// Whether other messages have taken the room of a command during its handover. Then they must wait for the next handover.
    pub fn is_overdue(&self) -> bool {
        self.queues.is_overdue()
    }

    /// For a connection that has no room for a downlink. It must always poll this or [`Self::poll_next`].
    pub fn poll_end(&mut self, context: &mut Context<'_>) -> Poll<End> {
        let end = self.queues.collect(&mut self.deliveries, context);
        self.work();
        end.map_or(Poll::Pending, Poll::Ready)
    }

    /// Settles what the device has acknowledged, gives back the calls that were not sent, and disconnects the children.
    ///
    /// Drop the future of [`Self::publish`] first. Afterwards the agent holds no reference to the session.
    pub async fn close(mut self) {
        let Some(worker) = self.worker.lock().await.take() else { return };
        self.deliveries.close();
        while let Ok(delivery) = self.deliveries.try_recv() {
            self.queues.push(Event::Delivery(OWN, Some(delivery)));
        }
        // Boxed: a connection has room for the largest future that it awaits as long as it lives.
        if let Err(error) = Box::pin(worker.close()).await {
            debug!(%error, "an agent was not closed in order: open commands are sent again");
        }
    }

    fn received(&self, token: Token, remark: Option<Remark>) {
        if let Some(serial) = token.completes {
            self.queues.push(Event::Received(serial, token, remark));
            self.work();
        }
    }

    fn work(&self) {
        if self.queues.needs_task() {
            // A delayed message holds the worker, which a command needs too.
            if let Some(session) = self.session.upgrade() {
                session.flush();
            }
            tokio::spawn(take_events(Arc::clone(&self.worker), Arc::clone(&self.queues)));
        }
    }
}

impl fmt::Debug for Agent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Agent").finish_non_exhaustive()
    }
}

/// Releases the worker after each event, so that messages get their turn.
async fn take_events(worker: Arc<Mutex<Option<Worker>>>, queues: Arc<Queues>) {
    loop {
        let mut worker = worker.lock().await;
        let Some(worker) = worker.as_mut() else { return };
        let Some(event) = queues.next_event() else { return };
        if let Err(error) = Box::pin(worker.handle(event)).await {
            queues.end(End::Failed(error));
        }
    }
}
