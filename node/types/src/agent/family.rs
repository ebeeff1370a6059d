//! The connected children of a gateway. Each has a session of its own, which the gateway's epoch fences (P4).
//!
//! A refusal for one child disconnects only that child. Its next message connects it again.

use std::collections::BTreeMap;
use std::sync::Arc;

use drover_cluster::features::broker::Writes;
use drover_cluster::hub::session::Session;
use drover_cluster::sessions::DELIVERIES_MAX;
use drover_cluster::{Cluster, Error};
use drover_core::ids::DeviceId;
use drover_core::twin::Twin;
use futures::{FutureExt as _, StreamExt as _};
use tokio::sync::mpsc;

use super::hub::{Hub, as_completed, patiently};
use super::link::Link;
use super::queues::{Deliveries, Serial};
use super::roster::{Refused, Roster};
use super::uplink::Uplink;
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
        let mut requests = Vec::with_capacity(children.len());
        for id in children {
            self.last += 1;
            let (serial, cluster) = (self.last, &hub.cluster);
            requests.push(async move { (serial, id, open(cluster, gateway, id).await) }.boxed());
        }
        let mut results = as_completed(requests);
        while let Some((serial, id, opened)) = results.next().await {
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
            let mut link = Link::new(serial, Arc::new(session));
            link.note_tags(&twin);
            hub.queues.add_child(serial, deliveries);
            self.links.insert(serial, link);
            self.serials.insert(name, serial);
        }
        Ok(())
    }

    /// What each connected child stores of these uplinks.
    pub(super) fn writes(&self, uplinks: &[Uplink]) -> Vec<(Arc<Session>, Writes)> {
        let mut all = BTreeMap::<Serial, Writes>::new();
        for share in uplinks.iter().flat_map(|uplink| &uplink.shares) {
            if let Some(serial) = share.child.as_deref().and_then(|name| self.serial(name)) {
                let writes = all.entry(serial).or_default();
                writes.posts.extend_from_slice(&share.writes.posts);
                writes.reported.extend_from_slice(&share.writes.reported);
            }
        }
        all.into_iter()
            .filter(|(_, writes)| !writes.posts.is_empty() || !writes.reported.is_empty())
            .filter_map(|(serial, it)| Some((Arc::clone(&self.links.get(&serial)?.session), it)))
            .collect()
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
