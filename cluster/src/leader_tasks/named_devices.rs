//! Finds the devices of a shard that get their telemetry from an MQTT user that is held back (P12, decision 111).

use std::collections::BTreeMap;
use std::time::Duration;

use drover_core::broker::Account;
use drover_core::device::{Authentication, Device};
use drover_core::ids::{DeviceId, FamilyHash, ShardId};
use tokio::time::Instant;

use crate::hub::cluster::Cluster;
use crate::shard::summary::Lockouts;
use crate::storage::{self, Storage, at_length, state};

/// How long the result of a scan is used. The allowance of ten seconds covers a device that is newer.
const AGE_MAX: Duration = Duration::from_secs(8);
const DEVICES_AT_ONCE: usize = 1_024;

/// The devices of a shard, by the names of the accounts that publish for them.
type ByAccount = BTreeMap<String, Vec<DeviceId>>;

/// The last scan of the shard. There is none unless a user is held back.
#[derive(Debug, Default)]
pub(super) struct NamedDevices(Option<(Instant, ByAccount)>);

impl NamedDevices {
    pub(super) fn held_families(
        &mut self,
        cluster: &Cluster,
        shard: ShardId,
    ) -> Result<Vec<FamilyHash>, storage::Error> {
        let mut users = cluster.shared.state::<Lockouts>().held_users();
        users.extend(cluster.shared.flow_control.held_users());
        let recent = self.0.take().filter(|(at, _)| at.elapsed() < AGE_MAX);
        if users.is_empty() {
            return Ok(Vec::new());
        }
        let (at, by_account) = match recent {
            Some(recent) => recent,
            None => (Instant::now(), at_length(|| scan(&*cluster.shared.storage, shard))?),
        };
        let (trust, mut families) = (cluster.trust(), Vec::new());
        for user in &users {
            if let Some(fleet) = trust.mqtt_users.get(user).and_then(|it| it.devices_in_topics())
                && let Some(devices) = by_account.get(&account_of(user))
            {
                let admitted = devices.iter().filter(|id| fleet.admits(id.as_str()));
                families.extend(admitted.map(FamilyHash::of));
            }
        }
        self.0 = Some((at, by_account));
        Ok(families)
    }
}

fn scan(storage: &dyn Storage, shard: ShardId) -> Result<ByAccount, storage::Error> {
    let mut by_account = ByAccount::new();
    let mut after: Option<DeviceId> = None;
    loop {
        let devices = state::devices(storage, shard, after.as_ref(), DEVICES_AT_ONCE)?;
        let Some(last) = devices.last() else { return Ok(by_account) };
        after = Some(last.id.clone());
        for Device { id, authentication, presence, .. } in devices {
            let Authentication::Shared { user } = authentication else { continue };
            // Until its first message is stored, a device waits for the user that has created it.
            for account in presence.publishers.unwrap_or_else(|| vec![account_of(&user)]) {
                by_account.entry(account).or_default().push(id.clone());
            }
        }
    }
}

fn account_of(user: &str) -> String {
    Account::of(&DeviceId::client(user, ""), false).name
}
