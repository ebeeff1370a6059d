//! Starts the worker that a login or an attach asks for, and polls all workers of a connection.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::task::{Context, Poll};

use drover_core::ids::DeviceId;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use tokio::sync::mpsc::{self, error::TrySendError};

use crate::address::Address;
use crate::client::Client;
use crate::credentials::{DEVICES_MAX, too_many_devices};
use crate::device::{self, Arrival};
use crate::error::{Condition, Error};
use crate::link::Link;
use crate::provisioning::Registration;
use crate::requests::Replies;
use crate::service::queue::Queue;
use crate::transport::{Attach, LinkId};
use crate::{event_hubs, login, service};

pub(crate) struct Workers {
    client: Arc<Client>,
    /// The worker of a device returns its id.
    running: FuturesUnordered<BoxFuture<'static, Option<DeviceId>>>,
    /// A device has one worker for all its links.
    devices: BTreeMap<DeviceId, mpsc::Sender<Box<Arrival>>>,
    replies: Arc<Replies>,
    registration: Arc<Registration>,
}

impl Workers {
    pub(crate) fn new(client: Arc<Client>) -> Self {
        let (running, devices) = (FuturesUnordered::new(), BTreeMap::new());
        Self { client, running, devices, replies: Arc::default(), registration: Arc::default() }
    }

    /// Ready when none is left.
    pub(crate) fn poll(&mut self, context: &mut Context<'_>) -> Poll<()> {
        while let Some(ended) = std::task::ready!(self.running.poll_next_unpin(context)) {
            // The device may have a new worker already.
            if let Some(id) =
                ended.filter(|id| self.devices.get(id).is_some_and(mpsc::Sender::is_closed))
            {
                self.devices.remove(&id);
            }
        }
        Poll::Ready(())
    }

    fn start(&self, worker: impl Future<Output = ()> + Send + 'static) {
        self.running.push(worker.map(|()| None).boxed());
    }

    pub(crate) fn log_in(&self, user: String, password: String) {
        let (client, registration) = (Arc::clone(&self.client), Arc::clone(&self.registration));
        self.start(async move {
            let result = match Address::parse(&user) {
                Some(Address::Registration(_)) => {
                    registration.keep_token(&password);
                    Ok(())
                }
                Some(_) | None => login::plain(&client, &user, &password).await,
            };
            client.transport.lock().end_login(result);
        });
    }

    pub(crate) fn attach(&mut self, id: LinkId, attach: Box<Attach>) {
        let (link, client) = (Link::new(&self.client, id), Arc::clone(&self.client));
        let (name, _) = attach.addresses();
        match (Address::parse(name), attach.is_receiver()) {
            (Some(Address::Cbs), _) => {
                self.answer(link, attach, move |request| login::cbs(Arc::clone(&client), request));
            }
            (Some(Address::Management), _) => self.answer(link, attach, move |request| {
                event_hubs::management::answer(Arc::clone(&client), request)
            }),
            (Some(Address::Registration(applicant)), _) => {
                let shared = Arc::new((client, applicant, Arc::clone(&self.registration)));
                self.answer(link, attach, move |request| {
                    let shared = Arc::clone(&shared);
                    async move { shared.2.answer(&shared.0, &shared.1, request).await }
                });
            }
            (Some(Address::Discovery), _) => link.fail(&event_hubs::management::redirect(&client)),
            (Some(Address::Partition { group, partition }), true) => {
                self.start(event_hubs::consumer::serve(link, attach, group, partition));
            }
            (Some(Address::Commands), false) => self.start(service::commands::serve(link)),
            (Some(Address::Feedback), true) => self.start(Queue::Feedback.serve(link)),
            (Some(Address::Uploads), true) => self.start(Queue::Uploads.serve(link)),
            (Some(Address::Device(ids, kind)), _) => {
                self.attach_device(&ids, Box::new(Arrival { link, kind, attach }));
            }
            (Some(Address::Commands), true) => link.fail(&wrong_role(name, "sender")),
            (Some(Address::Partition { .. } | Address::Feedback | Address::Uploads), false) => {
                link.fail(&wrong_role(name, "receiver"));
            }
            (None, _) => {
                link.fail(&Condition::NotFound.because(format!("the hub has no address {name:?}")));
            }
        }
    }

    fn answer<F>(
        &self,
        link: Link,
        attach: Box<Attach>,
        answer: impl Fn(Vec<u8>) -> F + Send + Sync + 'static,
    ) where
        F: Future<Output = Result<Vec<u8>, Error>> + Send + 'static,
    {
        let replies = Arc::clone(&self.replies);
        // Boxed, so that the worker of an idle link is small.
        self.start(
            async move { replies.serve(link, attach, |request| answer(request).boxed()).await },
        );
    }

    fn attach_device(&mut self, ids: &[DeviceId], arrival: Box<Arrival>) {
        let known = self.client.credentials(|known| ids.iter().find(|id| known.has_device(id)));
        let id = known.unwrap_or(&ids[0]);
        let arrival = match self.devices.get(id).map(mpsc::Sender::try_reserve) {
            Some(Ok(place)) => return place.send(arrival),
            Some(Err(TrySendError::Full(()))) => {
                return arrival.link.fail(&device::too_many_links());
            }
            None if self.devices.len() >= DEVICES_MAX => {
                return arrival.link.fail(&too_many_devices());
            }
            Some(Err(TrySendError::Closed(()))) | None => arrival,
        };
        let (sender, inbox) = mpsc::channel(device::LINKS_MAX);
        self.devices.insert(id.clone(), sender);
        let id = id.clone();
        self.running.push(Box::pin(async move {
            device::serve(&id, arrival, inbox).await;
            Some(id)
        }));
    }
}

fn wrong_role(address: &str, role: &str) -> Error {
    Condition::NotAllowed.because(format!("attach to {address} as a {role}"))
}
