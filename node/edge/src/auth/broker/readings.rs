//! Stores the messages of a back end as telemetry of the devices that their topics name (decision 111).
//!
//! The telemetry is a second copy, which no subscriber of the topic gets. The caller commits it before the publication, so an
//! acknowledged message has both.

use std::collections::BTreeMap;
use std::sync::Arc;

use drover_base::credentials::{Denied, connectable};
use drover_cluster::Error;
use drover_cluster::sessions::back_off::patiently;
use drover_cluster::wire::publication::Publication;
use drover_core::access::ProvenDevice;
use drover_core::change::Refusal;
use drover_core::definitions::{Definition, Fleet, Role};
use drover_core::device::{Authentication, Device};
use drover_core::ids::DeviceId;
use drover_types::{Type, agent};
use futures::FutureExt as _;
use futures::future::{BoxFuture, try_join_all};

use super::rights::Rights;
use crate::auth::{ATTEMPTS_MAX, Authenticator};

/// The messages of one batch whose topics name devices.
#[derive(Debug)]
pub struct Readings {
    user: Arc<Definition>,
    by_device: BTreeMap<DeviceId, Vec<Reading>>,
}

#[derive(Debug)]
struct Reading {
    /// The first type of the user that has the topic.
    device_type: Arc<Type>,
    /// Its sender is the device.
    publication: Publication,
}

impl Readings {
    /// Selects from messages that the back end may publish. `None`: none of them names a device.
    pub fn among<'a>(
        rights: &Rights,
        permitted: impl Iterator<Item = &'a Publication>,
    ) -> Option<Self> {
        let user = rights.user_definition()?;
        let fleet = devices_in_topics(&user)?;
        let (catalog, mut by_device) = (rights.catalog(), BTreeMap::<_, Vec<_>>::new());
        // An empty payload only deletes a retained message.
        for sent in permitted.filter(|it| !it.payload.is_empty()) {
            let mut types = fleet.types.iter().filter_map(|name| catalog.get(name));
            let found =
                types.find_map(|it| catalog.device_in_topic(&it, &sent.topic).zip(Some(it)));
            if let Some((id, device_type)) = found.filter(|(id, _)| fleet.admits(id.as_str())) {
                let publication = Publication { sender: id.clone(), ..sent.clone() };
                by_device.entry(id).or_default().push(Reading { device_type, publication });
            }
        }
        (!by_device.is_empty()).then_some(Self { user, by_device })
    }
}

impl Authenticator {
    /// Success: each reading is durable, or the reason why not is among the user's problems.
    pub async fn store_readings(&self, rights: &Rights, readings: Readings) -> Result<(), Error> {
        let Some(fleet) = devices_in_topics(&readings.user) else { return Ok(()) };
        let (user, mut stores) = ((readings.user.name.as_str(), fleet), Vec::new());
        for of_device in readings.by_device.values() {
            stores.push(self.store_in_order(rights, user, of_device).boxed());
        }
        try_join_all(stores).await.map(drop)
    }

    async fn store_in_order(
        &self,
        rights: &Rights,
        user: (&str, &Fleet),
        readings: &[Reading],
    ) -> Result<(), Error> {
        for reading in readings {
            let mut attempts = 1;
            let problem = loop {
                match patiently(|| self.store_reading(user, reading), || true).await {
                    Ok(stored) => break stored.err().map(|denied| denied.to_string()),
                    Err(Error::Refused(Refusal::CredentialsChanged)) if attempts < ATTEMPTS_MAX => {
                        attempts += 1;
                    }
                    // The refusal is about the device, and must not end the connection.
                    Err(error @ (Error::Refused(_) | Error::Invalid { .. })) => {
                        break Some(error.to_string());
                    }
                    Err(error) => return Err(error),
                }
            };
            if let Some(problem) = problem {
                let device = &reading.publication.sender;
                rights.note_problem(&format!("no readings for the device {device}: {problem}"));
            }
        }
        Ok(())
    }

    fn store_reading<'a>(
        &'a self,
        user: (&'a str, &'a Fleet),
        reading: &'a Reading,
    ) -> BoxFuture<'a, Result<Result<(), Denied>, Error>> {
        Box::pin(async move {
            let Self { cluster, catalogs, decoders, .. } = self;
            let (id, name) = (&reading.publication.sender, &reading.device_type.name);
            let found =
                Box::pin(self.find_or_create(&self.devices_in_topics, user, name, id)).await?;
            let proven = match found.and_then(|device| self.prove_named(&device)) {
                Ok(proven) => proven,
                Err(denied) => return Ok(Err(denied)),
            };
            // The device's own type decides, if it has the topic.
            let (tag, _) = cluster.topic_tags(id).await?;
            let (catalog, publication) = (catalogs.current(cluster), reading.publication.clone());
            let own = tag.and_then(|name| catalog.get(&name));
            let own = own.filter(|kind| catalog.may_publish(kind, id, &publication.topic));
            let kind = own.as_ref().unwrap_or(&reading.device_type);
            // As for an isolated device, this copy is neither delivered nor retained.
            let storing =
                agent::ingest(cluster, catalogs, decoders, proven, kind, true, publication);
            Box::pin(storing).await.map(|_| Ok(()))
        })
    }

    /// A device that can log in speaks for itself (P5).
    fn prove_named(&self, device: &Device) -> Result<ProvenDevice, Denied> {
        let can_log_in = if let Authentication::Shared { user } = &device.authentication {
            let trust = self.cluster.trust();
            let creator = trust.mqtt_users.get(user).and_then(|it| it.mqtt_user());
            creator.is_some_and(|it| matches!(it.role, Role::Fleet(_)))
        } else {
            true
        };
        if can_log_in {
            return Err(Denied::Barred(
                "no topic has created it, so it must send its own messages",
            ));
        }
        Ok(ProvenDevice { device: device.id.clone(), credentials: connectable(Some(device))? })
    }
}

fn devices_in_topics(user: &Definition) -> Option<&Fleet> {
    match &user.mqtt_user()?.role {
        Role::BackEnd(back_end) => back_end.devices_in_topics.as_ref(),
        Role::Fleet(_) => None,
    }
}
