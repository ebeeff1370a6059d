//! Finds the device of a client that has logged in with the password of a fleet, and creates it if it is new.

use drover_base::credentials::{Denied, DeviceProof};
use drover_cluster::Error;
use drover_core::broker::USER_TAG;
use drover_core::change::{DeviceSpec, Refusal};
use drover_core::definitions::{DeviceType, Fleet};
use drover_core::device::{Authentication, Device, Status};
use drover_core::document::{Object, Value};
use drover_core::documents::{members, text};
use drover_core::ids::DeviceId;
use drover_core::json::parse_object;
use drover_types::Catalog;

use super::identify::proof_of;
use super::quotas::Quotas;
use crate::auth::{Authenticator, Failure};

/// The type and the id of a client: from the topic of its will, or else the first type and its client id.
pub(super) fn member<'a>(
    catalog: &Catalog,
    fleet: &'a Fleet,
    will_topic: Option<&str>,
    client_id: &str,
) -> Result<(&'a str, DeviceId), Denied> {
    let by_will = |name: &'a String| Some((name, catalog.get(name)?.device_of_will(will_topic?)?));
    let by_client_id = || Some((fleet.types.first()?, client_id.parse::<DeviceId>().ok()?));
    let found = fleet.types.iter().find_map(by_will).or_else(by_client_id);
    let (name, id) = found
        .filter(|(_, id)| !id.is_child())
        .ok_or(Denied::Barred("neither the will nor the client id gives a device id"))?;
    Ok((name.as_str(), id))
}

impl Authenticator {
    pub(super) async fn prove_member(
        &self,
        (user, fleet): (&str, &Fleet),
        device_type: &str,
        id: &DeviceId,
    ) -> Result<DeviceProof, Failure> {
        let found = self.find_or_create(&self.fleet_sizes, (user, fleet), device_type, id).await;
        let device = found.map_err(Failure::Refused)?.map_err(Failure::Denied)?;
        if device.authentication != (Authentication::Shared { user: user.to_owned() }) {
            let reason = "the device has a credential of its own, not this shared login";
            return Err(Failure::Denied(Denied::Barred(reason)));
        }
        proof_of(&device)
    }

    /// The device of this id, whatever its credential. A new one is created within the limits of the user.
    pub(super) async fn find_or_create(
        &self,
        sizes: &Quotas,
        (user, fleet): (&str, &Fleet),
        device_type: &str,
        id: &DeviceId,
    ) -> Result<Result<Device, Denied>, Error> {
        if !fleet.admits(id.as_str()) {
            return Ok(Err(Denied::Barred("the id fits none of the ids of the shared login")));
        }
        if let Some(device) = self.cluster.credentials(id).await? {
            return Ok(Ok(device));
        }
        if id.as_str().starts_with('@') {
            let reason = "an id that begins with @ would get the alarms of a group or of the hub";
            return Ok(Err(Denied::Barred(reason)));
        }
        let limit = fleet.create_at_most as usize;
        let Some(_place) = sizes.take(user, limit, self.fleet_size(user)).await? else {
            let reason = "the shared login has created as many devices as createAtMost allows";
            return Ok(Err(Denied::Barred(reason)));
        };
        let shared = Authentication::Shared { user: user.to_owned() };
        let tags = members([(DeviceType::TAG, text(device_type)), (USER_TAG, text(user))]);
        self.create_member(id, shared, tags).await.map(Ok)
    }

    async fn create_member(
        &self,
        id: &DeviceId,
        authentication: Authentication,
        tags: Object,
    ) -> Result<Device, Error> {
        let (status, desired) = (Status::Enabled, Object::new());
        let spec = DeviceSpec { status, status_reason: None, authentication, tags, desired };
        match self.cluster.create_device(id.clone(), spec).await {
            // Another connection came first.
            Err(Error::Refused(Refusal::DeviceAlreadyExists { .. })) => {
                self.cluster.device(id).await
            }
            created => created,
        }
    }

    async fn fleet_size(&self, user: &str) -> Result<usize, Error> {
        let user = user.replace('\\', r"\\").replace('\'', "''");
        let query =
            format!("SELECT COUNT() AS total FROM devices WHERE tags.{USER_TAG} = '{user}'");
        let rows = self.cluster.query(&query, None, 1).await?.rows;
        let row = rows.first().and_then(|row| parse_object(row.as_bytes()).ok());
        Ok(match row.as_ref().and_then(|row| row.get("total")) {
            Some(Value::Integer(total)) => usize::try_from(*total).unwrap_or(usize::MAX),
            _ => 0,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_will_names_a_member_and_otherwise_its_client_id_does() {
        let types = vec!["generic".to_owned(), "tasmota".to_owned()];
        let (catalog, fleet) =
            (Catalog::built_in(), Fleet { types, ids: vec![], create_at_most: 1 });
        let found = |will, client_id| {
            let (name, id) = member(&catalog, &fleet, will, client_id).ok()?;
            Some(format!("{name} {id}"))
        };
        assert_eq!(found(Some("tele/plug7/LWT"), "DVES_1").as_deref(), Some("tasmota plug7"));
        assert_eq!(found(Some("tele/plug7/gone"), "fan").as_deref(), Some("generic fan"));
        assert_eq!(found(None, ""), None);
        assert_eq!(found(None, "gateway~child"), None);
    }
}
