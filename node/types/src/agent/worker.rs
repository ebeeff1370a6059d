//! The state of one connection's agent, and its handling of events. Messages from the device are in `publish`.

use std::sync::Arc;
use std::time::Duration;

use drover_cluster::Error;
use drover_cluster::hub::session::Session;
use drover_core::delivery::{Delivery, EndReason};
use drover_core::device::{Channel, Status};
use drover_core::method::CallReport;
use futures::{FutureExt as _, StreamExt as _};

use super::courier::Courier;
use super::family::Family;
use super::hub::{Hub, as_completed, patiently, together};
use super::link::{self, Link};
use super::queues::{Carried, End, Event, OWN, Serial};
use super::roster::Refused;
use crate::catalog::Catalog;
use crate::device_type::Type;
use crate::dialects::{self, Dialect};

const CHANNELS: [Channel; 3] = [Channel::Commands, Channel::Methods, Channel::DesiredPatches];

pub(super) struct Worker {
    pub(super) hub: Hub,
    pub(super) kind: Arc<Type>,
    /// The type in the device's tag, if it had no topics at login.
    awaited: Option<String>,
    /// It keeps its state until the type names another dialect.
    pub(super) dialect: Option<Box<dyn Dialect>>,
    pub(super) own: Link,
    /// `None` until the device names a child.
    pub(super) family: Option<Box<Family>>,
    /// The dialect has not yet learnt what earlier connections have left.
    pub(super) is_new: bool,
    awaits_deadline: bool,
}

impl Worker {
    pub(super) fn new(
        hub: Hub,
        session: Arc<Session>,
        kind: Arc<Type>,
        awaited: Option<String>,
    ) -> Self {
        let dialect = dialects::start(&kind, session.device());
        let is_new = dialect.is_some();
        let own = Link::new(OWN, session);
        Self { hub, kind, awaited, dialect, own, family: None, is_new, awaits_deadline: false }
    }

    /// Takes up a new or changed type. A deleted one stays in effect until the connection ends.
    pub(super) fn catalog(&mut self) -> Arc<Catalog> {
        let catalog = self.hub.catalogs.current(&self.hub.cluster);
        let awaited = self.awaited.as_deref().and_then(|name| catalog.get_with_topics(name));
        if let Some(kind) = awaited.or_else(|| catalog.get(&self.kind.name)) {
            if kind.dialect != self.kind.dialect {
                self.dialect = dialects::start(&kind, self.own.session.device());
                self.is_new = self.dialect.is_some();
            }
            if kind.name != self.kind.name || kind.etags != self.kind.etags {
                self.hub.queues.review_filters();
            }
            self.kind = kind;
        }
        catalog
    }

    pub(super) async fn handle(&mut self, event: Event) -> Result<(), Error> {
        self.catalog();
        let serial = match &event {
            Event::Subscribed => return self.prepare().await,
            Event::Wake => return Box::pin(self.wake()).await,
            Event::Deadline => {
                self.awaits_deadline = false;
                Box::pin(self.close_absent()).await;
                return Ok(());
            }
            Event::Released => {
                self.hub.queues.review_filters();
                return Ok(());
            }
            Event::HandOver(carried) => return self.hand_over(*carried).await,
            Event::Received(serial, ..) | Event::Delivery(serial, _) | Event::Due(serial) => {
                *serial
            }
        };
        let handled = self.handle_for(serial, event).await;
        self.tolerate(serial, handled)
    }

    /// Does what must be done before the device's next message is answered.
    pub(super) async fn prepare(&mut self) -> Result<(), Error> {
        if std::mem::take(&mut self.is_new) {
            Box::pin(self.resume()).await?;
        }
        if self.hub.queues.take_new_filters() {
            let serials = self.serials();
            Box::pin(self.serve(serials)).await?;
        }
        Ok(())
    }

    /// Subscribes these sessions to the channels that the device now listens to, and sends what waits for them.
    pub(super) async fn serve(&mut self, serials: Vec<Serial>) -> Result<(), Error> {
        let mut requests = Vec::new();
        for &serial in &serials {
            let Some(courier) = self.courier(serial) else { continue };
            let mut channels = CHANNELS.to_vec();
            channels.retain(|it| {
                !courier.link.channels.contains(it) && courier.encoder().is_heard(*it)
            });
            if !channels.is_empty() {
                courier.link.channels.extend(&channels);
                let session = Arc::clone(&courier.link.session);
                let request = async move { (serial, link::subscribe(session, channels).await) };
                requests.push(request.boxed());
            }
        }
        let mut results = as_completed(requests);
        while let Some((serial, subscribed)) = results.next().await {
            match (subscribed, self.courier(serial)) {
                (Ok(Some(twin)), Some(mut courier)) => courier.desire(&twin, None).await,
                (Ok(_), _) => {}
                (Err(error), _) => self.tolerate(serial, Err(error))?,
            }
        }
        for serial in serials {
            let Some(mut courier) = self.courier(serial) else { continue };
            let sent = courier.send().await;
            self.tolerate(serial, sent)?;
        }
        Ok(())
    }

    /// Connects the children whose reported properties give the dialect a topic for their commands.
    async fn wake(&mut self) -> Result<(), Error> {
        let Self { hub, dialect, own, family, .. } = self;
        let (cluster, gateway) = (&hub.cluster, &*own.session);
        let (family, mut reachable) = (family.get_or_insert_default(), Vec::new());
        for child in patiently(|| cluster.children(gateway.device())).await? {
            let Some(name) = child.child_name().filter(|it| family.serial(it).is_none()) else {
                continue;
            };
            // A refused connection would cost an entry in the log each time.
            let found = patiently(|| cluster.credentials(&child)).await?;
            let is_enabled = found.is_some_and(|found| found.status == Status::Enabled);
            let Some(dialect) = dialect.as_mut().filter(|_| is_enabled) else { continue };
            dialect.recall(&name, &patiently(|| cluster.twin(&child)).await?.reported.properties);
            if !dialect.topics(Some(&name), Channel::Commands).is_empty() {
                reachable.push(child);
            }
        }
        if reachable.is_empty() {
            return Ok(());
        }
        family.connect(hub, (gateway, dialect), &reachable, &mut Refused::new()).await?;
        let serials = self.serials();
        self.serve(serials).await
    }

    /// Disconnects the children that have missed the deadline of the dialect, or sets a timer for it.
    pub(super) async fn close_absent(&mut self) {
        let (Some(dialect), Some(family)) = (&mut self.dialect, &mut self.family) else { return };
        let Some(deadline) = dialect.deadline() else { return };
        let left_ms = deadline.since_ms(self.hub.cluster.now());
        if left_ms == 0 {
            let mut closing = Vec::new();
            for name in dialect.absent() {
                let serial = family.serial(&name);
                closing.extend(serial.and_then(|serial| family.remove(serial)).map(Link::close));
            }
            together(closing).await;
        } else if !std::mem::replace(&mut self.awaits_deadline, true) {
            self.hub.queues.await_deadline(Duration::from_millis(left_ms));
        }
    }

    /// `None`: the child has been disconnected.
    pub(super) fn courier(&mut self, serial: Serial) -> Option<Courier<'_>> {
        let Self { hub, kind, dialect, own, family, .. } = self;
        let device = own.session.device().clone();
        let link = if serial == OWN { own } else { family.as_mut()?.links.get_mut(&serial)? };
        Some(Courier { hub, device, kind, dialect, link })
    }

    /// A refusal for a child disconnects the child, and not its gateway.
    pub(super) fn tolerate(
        &mut self,
        serial: Serial,
        result: Result<(), Error>,
    ) -> Result<(), Error> {
        if serial == OWN || !matches!(result, Err(Error::Refused(_))) {
            return result;
        }
        self.lose(serial);
        Ok(())
    }

    pub(super) async fn close(mut self) -> Result<(), Error> {
        for event in self.hub.queues.take_events() {
            match event {
                Event::Received(serial, token, remark) => {
                    let Some(Courier { hub, link, .. }) = self.courier(serial) else { continue };
                    let finished = link.received(&hub.cluster, token, remark).await;
                    self.tolerate(serial, finished)?;
                }
                Event::Delivery(serial, Some(delivery)) => {
                    if let (Delivery::Call(call), Some(courier)) = (*delivery, self.courier(serial))
                    {
                        courier.link.report(call.id, CallReport::NotSent).await;
                    }
                }
                Event::Subscribed
                | Event::Wake
                | Event::Deadline
                | Event::Released
                | Event::HandOver(_)
                | Event::Delivery(_, None)
                | Event::Due(_) => {}
            }
        }
        let children = self.family.map(|family| family.links).unwrap_or_default();
        let closing: Vec<_> = children.into_values().chain([self.own]).map(Link::close).collect();
        together(closing).await;
        Ok(())
    }

    /// The command of a child that has gone offline stays in its mailbox.
    async fn hand_over(&mut self, carried: Carried) -> Result<(), Error> {
        let queues = Arc::clone(&self.hub.queues);
        let Some(mut courier) = self.courier(carried.serial) else {
            queues.withdraw_first();
            return Ok(());
        };
        let handed = Box::pin(courier.hand_over(carried)).await;
        self.tolerate(carried.serial, handed)
    }

    async fn handle_for(&mut self, serial: Serial, event: Event) -> Result<(), Error> {
        let Some(mut courier) = self.courier(serial) else { return Ok(()) };
        let hub = courier.hub;
        match event {
            Event::Subscribed
            | Event::Wake
            | Event::Deadline
            | Event::Released
            | Event::HandOver(_) => {}
            Event::Due(_) => courier.link.is_reminded = false,
            Event::Received(_, token, remark) => {
                courier.link.received(&hub.cluster, token, remark).await?;
            }
            Event::Delivery(_, delivery) => match delivery.map(|delivery| *delivery) {
                Some(Delivery::Command(sent)) => courier.take_command(sent),
                Some(Delivery::Call(call)) => courier.take_call(call).await,
                Some(Delivery::Desired { patch, .. }) => {
                    let session = &courier.link.session;
                    let twin = patiently(|| session.twin()).await?;
                    courier.desire(&twin, Some(&patch)).await;
                }
                Some(Delivery::End(EndReason::Replaced | EndReason::Revoked)) => {
                    self.lose(serial);
                    return Ok(());
                }
                // Only a new connection makes the gateway move, or ask again for what a child has missed.
                Some(Delivery::End(reason)) => hub.queues.end(End::Ended(reason)),
                None => hub.queues.end(End::Ended(EndReason::Gap)),
            },
        }
        courier.send().await
    }

    fn lose(&mut self, serial: Serial) {
        if let Some(family) = &mut self.family {
            family.lose(serial);
        }
    }

    pub(super) fn serials(&self) -> Vec<Serial> {
        let children = self.family.iter().flat_map(|family| family.links.keys().copied());
        children.chain([OWN]).collect()
    }
}
