//! Checks the token of a download against the device's open action.
//!
//! The action is at the leader of the device's shard. A node remembers it briefly, because a device that streams an image asks
//! for thousands of ranges.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use axum::http::StatusCode;
use drover_core::definitions::{Definition, Firmware, Kind};
use drover_core::device::Status;
use drover_core::firmware::action::Offer;
use drover_core::ids::DeviceId;
use drover_edge::peer::Peer;
use metrics::counter;
use parking_lot::Mutex;
use subtle::ConstantTimeEq as _;
use tokio::time::Instant;

use super::Server;
use super::refusal::Refusal;
use crate::metrics::{DOWNLOAD_CHECKS, DOWNLOADS_REFUSED};

/// A download can begin this long after its action was closed, or its device was disabled.
const PERMISSION_AGE_MAX: Duration = Duration::from_secs(5);

/// The devices that have recently proved their token at this node.
pub(super) struct Permissions(Mutex<Table>);

struct Table {
    devices: HashMap<DeviceId, Permission>,
    swept: Instant,
}

/// A device may download the files of one firmware.
#[derive(Clone)]
pub(super) struct Permission {
    token: Arc<str>,
    definition: Arc<Definition>,
    checked: Instant,
    pub(super) device: DeviceId,
}

impl Permission {
    pub(super) fn firmware(&self) -> &Firmware {
        self.definition.firmware().expect("it was found by its kind")
    }

    fn is_fresh(&self) -> bool {
        self.checked.elapsed() < PERMISSION_AGE_MAX
    }
}

impl Permissions {
    pub(super) fn new() -> Self {
        Self(Mutex::new(Table { devices: HashMap::new(), swept: Instant::now() }))
    }
}

fn is_same(known: &str, given: &str) -> bool {
    known.as_bytes().ct_eq(given.as_bytes()).into()
}

/// The same for all reasons, so that clients cannot probe for ids.
pub(super) fn not_offered() -> Refusal {
    counter!(DOWNLOADS_REFUSED).increment(1);
    let text = "this file is not on offer for this device: use the URL of its open action";
    Refusal::new(StatusCode::FORBIDDEN, text)
}

impl Server {
    /// Checks the token in a download URL. Repeated refusals are delayed like failed logins.
    pub(super) async fn authorize(
        &self,
        peer: &Peer,
        device: &DeviceId,
        token: &str,
    ) -> Result<Permission, Refusal> {
        let known = self.permissions.0.lock().devices.get(device).cloned();
        if let Some(known) = known.filter(|known| known.is_fresh() && is_same(&known.token, token))
        {
            return Ok(known);
        }
        if let Some(offer) = self.open_offer(device).await?.filter(|it| is_same(&it.token, token)) {
            return self.permit(device, &offer);
        }
        self.authenticator.hold_back(peer.address, device).await;
        Err(not_offered())
    }

    /// `None` also if the device is unknown or disabled.
    async fn open_offer(&self, device: &DeviceId) -> Result<Option<Offer>, Refusal> {
        counter!(DOWNLOAD_CHECKS).increment(1);
        let identity = self.cluster.claimed_credentials(device).await?;
        if identity.is_none_or(|identity| identity.status != Status::Enabled) {
            return Ok(None);
        }
        let updates = self.cluster.twin(device).await?.updates;
        Ok(updates.and_then(|updates| updates.open()?.action().offer.clone()))
    }

    /// Records that the device has this open offer now.
    pub(super) fn permit(&self, device: &DeviceId, offer: &Offer) -> Result<Permission, Refusal> {
        let definition = self.cluster.definition(Kind::Firmware, &offer.firmware)?;
        let (checked, mut table) = (Instant::now(), self.permissions.0.lock());
        if table.swept.elapsed() >= PERMISSION_AGE_MAX {
            table.devices.retain(|_, known| known.is_fresh());
            table.swept = checked;
        }
        let permission = Permission {
            token: offer.token.as_str().into(),
            definition,
            checked,
            device: device.clone(),
        };
        table.devices.insert(device.clone(), permission.clone());
        Ok(permission)
    }
}
