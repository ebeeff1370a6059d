//! Which children of a gateway exist, and the creation of new ones within the limit of its type.
//!
//! It remembers only children that exist. So a gateway that invents names without end costs no memory, and one read every few seconds.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use drover_cluster::{Cluster, Error};
use drover_core::change::{DeviceSpec, Refusal, Sender};
use drover_core::definitions::DeviceType;
use drover_core::device::{Authentication, Status};
use drover_core::document::{Object, Value};
use drover_core::ids::DeviceId;
use metrics::counter;
use tokio::time::Instant;

use super::hub::{patiently, together};
use super::uplink::Uplink;
use crate::device_type::Type;
use crate::metrics::CHILDREN_CREATED;

/// Back ends also create and delete children, so an older list is read again.
const AGE_MAX: Duration = Duration::from_secs(5);

/// The names of children, each with its profile.
pub(super) type Wanted = BTreeMap<String, Option<String>>;
/// Why children are not admitted, by name.
pub(super) type Refused = BTreeMap<String, String>;

#[derive(Default)]
pub(super) struct Roster {
    known: BTreeSet<DeviceId>,
    listed: Option<Instant>,
}

impl Roster {
    /// Returns the ids of the wanted children that exist now. `refused` gets the others, if there is a special reason.
    pub(super) async fn admit(
        &mut self,
        cluster: &Cluster,
        (gateway, sender, kind): (&DeviceId, Sender, &Type),
        wanted: &Wanted,
        refused: &mut Refused,
    ) -> Result<Vec<DeviceId>, Error> {
        if self.listed.is_none_or(|listed| listed.elapsed() >= AGE_MAX) {
            self.known = patiently(|| cluster.children(gateway)).await?.into_iter().collect();
            self.listed = Some(Instant::now());
        }
        let limit = kind.children.as_ref().map_or(0, |children| children.create_at_most as usize);
        let (mut admitted, mut creations) = (Vec::new(), Vec::new());
        for (name, profile) in wanted {
            match gateway.child(name) {
                Err(wrong) => drop(refused.insert(name.clone(), wrong.to_string())),
                Ok(id) if self.known.contains(&id) => admitted.push(id),
                Ok(_) if self.known.len() >= limit => {}
                Ok(id) => {
                    let spec = spec(kind, profile.as_deref());
                    creations.push(create(cluster, sender, id.clone(), spec));
                    self.known.insert(id.clone());
                    admitted.push(id);
                }
            }
        }
        together(creations).await.into_iter().collect::<Result<(), _>>().map(|()| admitted)
    }

    /// A child may have been deleted.
    pub(super) fn doubt(&mut self) {
        self.listed = None;
    }
}

/// The children that uplinks show to be online, and that are not `connected`.
pub(super) fn wanted(uplinks: &[Uplink], is_connected: impl Fn(&str) -> bool) -> Wanted {
    let mut wanted = Wanted::new();
    for (name, profile) in uplinks.iter().flat_map(Uplink::children) {
        if !is_connected(name) {
            let known = wanted.entry(name.to_owned()).or_default();
            *known = known.take().or_else(|| profile.map(str::to_owned));
        }
    }
    wanted
}

/// Marks each uplink that has data of a child that is not `stored`.
pub(super) fn mark(uplinks: &mut [Uplink], refused: &Refused, is_stored: impl Fn(&str) -> bool) {
    for uplink in uplinks {
        let Some((name, _)) = uplink.children().find(|(name, _)| !is_stored(name)) else {
            continue;
        };
        let beyond =
            "it does not exist, and children.createAtMost of the gateway's type is reached";
        let reason = format!("child {name}: {}", refused.get(name).map_or(beyond, String::as_str));
        uplink.refuse(&reason);
    }
}

/// Marks each uplink that has data of a child that has just refused it.
pub(super) fn mark_refusing(uplinks: &mut [Uplink], refusing: &[DeviceId]) {
    let names = refusing.iter().filter_map(DeviceId::child_name);
    let refused: Refused =
        names.map(|name| (name, "it was disabled, changed or deleted".to_owned())).collect();
    mark(uplinks, &refused, |name| !refused.contains_key(name));
}

/// A child has no credential. `*` gives the type for all other profiles.
fn spec(kind: &Type, profile: Option<&str>) -> DeviceSpec {
    let type_for = |profile: &str| kind.children.as_ref()?.types.get(profile).cloned();
    let device_type = profile.and_then(type_for).or_else(|| type_for("*"));
    let tag = device_type.map(|name| (DeviceType::TAG.to_owned(), Value::Text(name)));
    DeviceSpec {
        status: Status::Enabled,
        status_reason: None,
        authentication: Authentication::None,
        tags: tag.into_iter().collect(),
        desired: Object::new(),
    }
}

async fn create(
    cluster: &Cluster,
    gateway: Sender,
    id: DeviceId,
    spec: DeviceSpec,
) -> Result<(), Error> {
    match patiently(|| cluster.create_child(gateway, &id, spec.clone())).await {
        Err(Error::Refused(Refusal::DeviceAlreadyExists { .. })) => Ok(()),
        created => created.map(|()| counter!(CHILDREN_CREATED).increment(1)),
    }
}
