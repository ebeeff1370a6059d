//! Devices that register by themselves: methods of the [`Cluster`] handle to write, read and delete their registrations.

use drover_core::change::{Condition, DeviceSpec, Refusal};
use drover_core::definitions::Kind;
use drover_core::document::Object;
use drover_core::ids::{DeviceId, GenerationId};
use drover_core::operations::{
    AssignElsewhere, ForgetRegistration, Provision, Registrant, Reprovisioning,
};
use drover_core::provisioning::{Registration, RegistrationId};

use crate::error::{Error, unexpected};
use crate::hub::cluster::{Cluster, PageStart};
use crate::reads::registrations::{GetRegistration, ListRegistrations};

/// A page of registrations, in the order of shards and then device ids. It may be short or empty although more follow.
#[derive(Debug, Clone)]
pub struct Registrations {
    pub registrations: Vec<(DeviceId, Registration)>,
    /// Where the next page begins; `None` after the last.
    pub next: Option<PageStart>,
}

impl Cluster {
    /// Registers a device at this hub: see [`Provision`]. The caller has checked the credential in `spec`.
    pub async fn provision_device(
        &self,
        device: &DeviceId,
        registrant: Registrant,
        spec: DeviceSpec,
        again: Reprovisioning,
        migrated: Option<Object>,
    ) -> Result<Registration, Error> {
        let generation = GenerationId::new(self.shared.draw());
        let provision = Box::new(Provision { generation, registrant, spec, again, migrated });
        let shard = self.shard_of(device)?;
        let device = self.with_permit(shard, device, || self.ask(device, provision)).await?;
        Ok(*device.registration.ok_or_else(|| unexpected(shard))?)
    }

    /// Whether an individual enrollment names this device id, as far as this node knows.
    pub fn is_reserved(&self, device: &DeviceId) -> Result<bool, Error> {
        Ok(self.applied()?.is_reserved(device))
    }

    /// Notes that a linked hub has the device. The caller has created it there.
    pub async fn assign_elsewhere(
        &self,
        device: &DeviceId,
        assign: AssignElsewhere,
    ) -> Result<(), Error> {
        self.with_permit(self.shard_of(device)?, device, || self.ask(device, assign)).await
    }

    /// The registration of a device, at whichever hub. Linearizable.
    pub async fn registration_of(&self, device: &DeviceId) -> Result<Option<Registration>, Error> {
        let shard = self.shard_of(device)?;
        self.with_permit(shard, device, || self.read(shard, GetRegistration(device.clone()))).await
    }

    /// The device that has registered with this id: the one that its enrollment names, or the one of the same id, as it is written
    /// or in lower case. Linearizable.
    pub async fn registration(
        &self,
        id: &RegistrationId,
    ) -> Result<(DeviceId, Registration), Error> {
        let folded = id.folded();
        let own = self.definition(Kind::Enrollment, &folded).ok();
        let named = own.and_then(|own| own.enrollment()?.device.clone());
        let mut devices: Vec<_> =
            [named, Some(id.device().clone()), folded.parse().ok()].into_iter().flatten().collect();
        devices.dedup();
        for device in devices {
            let found = self.registration_of(&device).await?;
            if let Some(found) = found.filter(|found| found.id.folded() == folded) {
                return Ok((device, found));
            }
        }
        Err(Refusal::RegistrationNotFound { id: id.to_string() }.into())
    }

    /// The device stays at its hub.
    pub async fn forget_registration(
        &self,
        id: &RegistrationId,
        if_match: Condition,
    ) -> Result<(), Error> {
        let (device, _) = self.registration(id).await?;
        self.ask(&device, ForgetRegistration { if_match }).await
    }

    /// The registrations of an enrollment group, or all. `limit`: 1 to 1000.
    pub async fn registrations(
        &self,
        group: Option<&str>,
        from: Option<PageStart>,
        limit: u32,
    ) -> Result<Registrations, Error> {
        let read =
            |after, limit| ListRegistrations { group: group.map(str::to_owned), after, limit };
        let (registrations, next) = self.scan(from, limit, read).await?;
        Ok(Registrations { registrations, next })
    }
}
