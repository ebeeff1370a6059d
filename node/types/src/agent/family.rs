//! The connected children of a gateway. Each has a session of its own, which the gateway's epoch fences (P4).
//!
//! A refusal for one child disconnects only that child. Its next message connects it again.

use std::collections::BTreeMap;
use std::sync::Arc;

use drover_cluster::hub::session::Session;
use drover_cluster::sessions::DELIVERIES_MAX;
use drover_cluster::{Cluster, Error};
use drover_core::ids::DeviceId;
use drover_core::twin::Twin;
use tokio::sync::mpsc;

use super::hub::{Hub, patiently, together};
use super::link::Link;
use super::queues::{Deliveries, Serial};
use super::roster::{Refused, Roster};
use super::uplink::Writes;
use crate::dialects::Dialect;

#[derive(Default)]
pub(super) struct Family {
    pub(super) roster: Roster,
    pub(super) links: BTreeMap<Serial, Link>,
    serials: BTreeMap<String, Serial>,
    last: Serial,
}

impl Family {
    pub(super) fn serial(&self, name: &str) -> Option<Serial> {
        self.serials.get(name).copied()
    }

    pub(super) fn link(&mut self, name: &str) -> Option<&mut Link> {
        self.links.get_mut(self.serials.get(name)?)
    }

    /// Connects children that exist. `refused` gets those that cannot connect.
    pub(super) async fn connect(
        &mut self,
        hub: &Hub,
        (gateway, dialect): (&Session, &mut Option<Box<dyn Dialect>>),
        children: &[DeviceId],
        refused: &mut Refused,
    ) -> Result<(), Error> {
        let requests: Vec<_> = children.iter().map(|id| open(&hub.cluster, gateway, id)).collect();
        let opened = together(requests).await;
        for (id, opened) in children.iter().zip(opened) {
            let name = id.child_name().unwrap_or_default();
            let (session, deliveries, twin) = match opened {
                Err(Error::Refused(refusal)) => {
                    refused.insert(name, refusal.to_string());
                    continue;
                }
                opened => opened?,
            };
            if let Some(dialect) = dialect {
                dialect.recall(&name, &twin.reported.properties);
            }
            self.last += 1;
            let mut link = Link::new(self.last, Arc::new(session));
            link.note_tags(&twin);
            hub.queues.add_child(self.last, deliveries);
            self.links.insert(self.last, link);
            self.serials.insert(name, self.last);
        }
        Ok(())
    }

    /// Commits the writes of connected children. `refused` gets those whose sessions have ended.
    pub(super) async fn commit(
        &mut self,
        writes: BTreeMap<Serial, Writes>,
        refused: &mut Refused,
    ) -> Result<(), Error> {
        let mut requests = Vec::new();
        for (serial, writes) in writes {
            if let Some(link) = self.links.get(&serial) {
                requests.push(commit(serial, Arc::clone(&link.session), writes));
            }
        }
        for (serial, committed) in together(requests).await {
            let Err(Error::Refused(refusal)) = &committed else {
                committed?;
                continue;
            };
            let name = self.lose(serial).and_then(|link| link.child);
            refused.extend(name.map(|name| (name, refusal.to_string())));
        }
        Ok(())
    }

    pub(super) fn remove(&mut self, serial: Serial) -> Option<Link> {
        let link = self.links.remove(&serial)?;
        self.serials.remove(link.child.as_deref()?);
        Some(link)
    }

    /// Removes a child whose session the cluster has ended.
    pub(super) fn lose(&mut self, serial: Serial) -> Option<Link> {
        let link = self.remove(serial)?;
        self.roster.doubt();
        Some(link)
    }
}

async fn open(
    cluster: &Cluster,
    gateway: &Session,
    child: &DeviceId,
) -> Result<(Session, Deliveries, Twin), Error> {
    let (sender, deliveries) = mpsc::channel(DELIVERIES_MAX);
    let session = patiently(|| gateway.open_child(child, sender.clone())).await?;
    Ok((session, deliveries, patiently(|| cluster.twin(child)).await?))
}

async fn commit(
    serial: Serial,
    session: Arc<Session>,
    writes: Writes,
) -> (Serial, Result<(), Error>) {
    let Writes { posts, reported } = writes;
    if posts.is_empty() && reported.is_empty() {
        return (serial, Ok(()));
    }
    let publish = || session.publish(posts.clone(), reported.clone(), Vec::new());
    (serial, patiently(publish).await.map(drop))
}
