//! Finds the devices of a shard that get their telemetry from an MQTT user that is held back (P12, decision 111).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use drover_core::broker::{Account, Wakeup};
use drover_core::device::{Authentication, Device};
use drover_core::ids::{DeviceId, FamilyHash, ShardId};
use tokio::sync::watch;
use tokio::time::{Instant, timeout};
use tokio_util::task::AbortOnDropHandle;

use crate::hub::cluster::Cluster;
use crate::storage::{self, Storage, at_length, state};

/// How long a scan is used although publishers have changed. The allowance of ten seconds covers a device that is newer.
const AGE_MIN: Duration = Duration::from_secs(8);
/// Effects can be lost, so a scan is repeated after this time even without a wakeup.
const AGE_MAX: Duration = Duration::from_mins(5);
/// How long a heartbeat waits for a scan. A later heartbeat uses the result of a slower one.
const SCAN_WAIT: Duration = Duration::from_millis(250);
const DEVICES_AT_ONCE: usize = 1_024;

/// The devices of a shard, by the names of the accounts that publish for them.
type ByAccount = BTreeMap<String, Vec<DeviceId>>;

#[derive(Debug)]
struct Scan {
    began: Instant,
    /// Reports the changes of publishers since then.
    changes: watch::Receiver<()>,
    by_account: ByAccount,
}

impl Scan {
    fn is_stale(&self) -> bool {
        let has_changed = self.changes.has_changed().unwrap_or(true);
        self.began.elapsed() >= if has_changed { AGE_MIN } else { AGE_MAX }
    }
}

/// The scans of the shard. There are none unless a user is held back.
#[derive(Debug, Default)]
pub(super) struct NamedDevices {
    last: Option<Scan>,
    running: Option<AbortOnDropHandle<Result<Scan, storage::Error>>>,
}

impl NamedDevices {
    pub(super) async fn held_families(
        &mut self,
        cluster: &Cluster,
        shard: ShardId,
    ) -> Result<Vec<FamilyHash>, storage::Error> {
        let users = cluster.held_users();
        if users.is_empty() {
            *self = Self::default();
            return Ok(Vec::new());
        }
        if self.last.as_ref().is_none_or(Scan::is_stale) {
            let running = self.running.get_or_insert_with(|| start_scan(cluster, shard));
            let waited = timeout(SCAN_WAIT, running).await;
            if let Ok(ended) = waited {
                self.running = None;
                let scanned =
                    ended.map_err(|error| storage::Error::Io { what: error.to_string() })?;
                self.last = Some(scanned?);
            }
        }
        let Some(Scan { by_account, .. }) = &self.last else { return Ok(Vec::new()) };
        let (trust, mut families) = (cluster.trust(), Vec::new());
        for user in &users {
            if let Some(fleet) = trust.mqtt_users.get(user).and_then(|it| it.devices_in_topics())
                && let Some(devices) = by_account.get(&account_of(user))
            {
                let admitted = devices.iter().filter(|id| fleet.admits(id.as_str()));
                families.extend(admitted.map(FamilyHash::of));
            }
        }
        Ok(families)
    }
}

fn start_scan(
    cluster: &Cluster,
    shard: ShardId,
) -> AbortOnDropHandle<Result<Scan, storage::Error>> {
    let storage = Arc::clone(&cluster.shared.storage);
    let (began, changes) =
        (Instant::now(), cluster.shared.wakeups.watch(Wakeup::Publishers, shard));
    AbortOnDropHandle::new(tokio::spawn(async move {
        at_length(|| scan(&*storage, shard)).map(|by_account| Scan { began, changes, by_account })
    }))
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

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_scan_is_repeated_soon_only_if_publishers_have_changed() {
        let (busy, calm) = (watch::Sender::new(()), watch::Sender::new(()));
        let scans = [&busy, &calm].map(|it| Scan {
            began: Instant::now(),
            changes: it.subscribe(),
            by_account: ByAccount::new(),
        });
        busy.send_replace(());
        for (wait, expected) in
            [(Duration::ZERO, [false, false]), (AGE_MIN, [true, false]), (AGE_MAX, [true, true])]
        {
            advance(wait).await;
            assert_eq!(scans.each_ref().map(Scan::is_stale), expected);
        }
    }
}
