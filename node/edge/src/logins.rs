//! Closes the connections of identities that were deleted, disabled or revoked, which returns all that they hold (P6).
//!
//! A session of MQTT or AMQP ends by itself, and is not listed here. Other protocols check a credential only with a request, so a
//! client could keep its slots by sending none.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use drover_base::credentials::{DeviceProof, Grant, connectable};
use drover_cluster::Cluster;
use drover_cluster::admission::{ConnectionPermit, Refusal};
use drover_cluster::critical_tasks::Task::Finite;
use drover_core::access::AuthenticatedDevice;
use drover_core::ids::{DeviceId, Etag};
use futures::{StreamExt as _, stream};
use parking_lot::Mutex;
use tokio::time::{sleep, timeout};

use crate::service::authorization::Caller;

const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// A connection is closed at this failed check. Until then its streams can report the reason, and it can show a new credential.
const FAILURES_MAX: u8 = 4;
/// Devices that are read in one round, and at the same time.
const READS_MAX: usize = 256;
const READS_AT_ONCE: usize = 32;
const READ_TIMEOUT: Duration = Duration::from_secs(2);
/// A call that began before its token expired may finish. The longest takes 630 seconds.
const EXPIRY_GRACE_S: u64 = 11 * 60;
/// Back ends that are remembered for one connection.
const CALLERS_MAX: usize = 8;

/// The last credential that a connection has proved.
#[derive(Debug, Clone)]
pub enum Login {
    /// The newest first. Calls of several back ends can run on one connection, so it stays while any of them is valid.
    BackEnds(Vec<Caller>),
    /// Without `credentials`, it is valid while the device is enabled.
    Device { id: DeviceId, credentials: Option<Etag>, grant: Option<Grant> },
    /// A device that registers has no record yet. In seconds since 1970.
    Until(u64),
}

/// Counts the connection towards the caller's share of the port, for as long as its credential is valid.
pub fn admit(
    cluster: &Cluster,
    permit: &Arc<ConnectionPermit>,
    caller: &Caller,
) -> Result<(), Refusal> {
    permit.prove(&caller.holder())?;
    watch(cluster, permit, Login::BackEnds(vec![caller.clone()]));
    Ok(())
}

/// Closes the connection when this login is no longer valid. It replaces the connection's former login, unless both are of back ends.
pub fn watch(cluster: &Cluster, permit: &Arc<ConnectionPermit>, login: Login) {
    let shared = cluster.node_state::<Mutex<Table>>();
    let mut table = shared.lock();
    let key = Arc::as_ptr(permit).addr();
    let login = login.after(table.entries.remove(&key).map(|former| former.login));
    table.entries.insert(key, Entry { permit: Arc::downgrade(permit), login, age: 0, failures: 0 });
    if !std::mem::replace(&mut table.has_task, true) {
        let checking = check_all(cluster.clone(), Arc::clone(&shared));
        cluster.critical_tasks().spawn(Finite("login checks"), checking);
    }
}

/// The connection now has a session, which ends by itself.
pub fn forget(cluster: &Cluster, permit: &Arc<ConnectionPermit>) {
    cluster.node_state::<Mutex<Table>>().lock().entries.remove(&Arc::as_ptr(permit).addr());
}

impl Login {
    pub fn of_proof(proof: &DeviceProof) -> Self {
        Self::of_device(&proof.authenticated, proof.grant.clone())
    }

    pub fn of_device(authenticated: &AuthenticatedDevice, grant: Option<Grant>) -> Self {
        Self::Device {
            id: authenticated.device.clone(),
            credentials: Some(authenticated.credentials),
            grant,
        }
    }

    /// For a download or an upload, whose URL is its credential.
    pub fn of_transfer(device: &DeviceId) -> Self {
        Self::Device { id: device.clone(), credentials: None, grant: None }
    }

    fn after(mut self, former: Option<Self>) -> Self {
        if let (Self::BackEnds(callers), Some(Self::BackEnds(mut others))) = (&mut self, former) {
            others.retain(|other| callers.iter().all(|caller| caller.name() != other.name()));
            callers.append(&mut others);
            callers.truncate(CALLERS_MAX);
        }
        self
    }

    /// `None`: it is unknown, because the device was not read.
    fn is_valid(&self, cluster: &Cluster, devices: &Devices) -> Option<bool> {
        Some(match self {
            Self::BackEnds(callers) => {
                let earlier_s = cluster.now_s().saturating_sub(EXPIRY_GRACE_S);
                callers.iter().any(|caller| caller.is_authentic(cluster, earlier_s))
            }
            Self::Device { grant: Some(grant), .. } if !grant.holds(&cluster.trust()) => false,
            Self::Device { id, credentials, .. } => {
                devices.get(id)?.is_some_and(|now| credentials.is_none_or(|then| then == now))
            }
            Self::Until(until_s) => cluster.now_s() < *until_s,
        })
    }
}

/// The current etag of each device that was read. `None`: it may not connect.
type Devices = BTreeMap<DeviceId, Option<Etag>>;

#[derive(Default)]
struct Table {
    /// By the address of the permit, which is unique while the entry refers to it.
    entries: BTreeMap<usize, Entry>,
    has_task: bool,
}

struct Entry {
    permit: Weak<ConnectionPermit>,
    login: Login,
    /// Rounds since the login was last found valid.
    age: u64,
    failures: u8,
}

impl Table {
    /// Returns the devices to read: a device with many connections is read more often. `None`: no connection is left.
    fn begin_round(&mut self) -> Option<Vec<DeviceId>> {
        self.entries.retain(|_, entry| entry.permit.strong_count() > 0);
        self.has_task = !self.entries.is_empty();
        let mut ages = BTreeMap::<DeviceId, u64>::new();
        for entry in self.entries.values_mut() {
            entry.age += 1;
            if let Login::Device { id, .. } = &entry.login {
                *ages.entry(id.clone()).or_default() += entry.age;
            }
        }
        let mut due: Vec<_> = ages.into_iter().collect();
        due.sort_by_key(|(_, age)| Reverse(*age));
        self.has_task.then(|| due.into_iter().take(READS_MAX).map(|(id, _)| id).collect())
    }

    fn end_round(&mut self, is_valid: impl Fn(&Login) -> Option<bool>) {
        for entry in self.entries.values_mut() {
            match is_valid(&entry.login) {
                Some(true) => (entry.age, entry.failures) = (0, 0),
                Some(false) => entry.failures = entry.failures.saturating_add(1),
                None => {}
            }
            if entry.failures >= FAILURES_MAX
                && let Some(permit) = entry.permit.upgrade()
            {
                permit.revoke();
            }
        }
    }
}

async fn check_all(cluster: Cluster, table: Arc<Mutex<Table>>) {
    loop {
        sleep(CHECK_INTERVAL).await;
        let Some(due) = table.lock().begin_round() else { return };
        let reads: Vec<_> = due.into_iter().map(|id| read(cluster.clone(), id)).collect();
        let found: Vec<_> = stream::iter(reads).buffer_unordered(READS_AT_ONCE).collect().await;
        let devices: Devices = found.into_iter().flatten().collect();
        table.lock().end_round(|login| login.is_valid(&cluster, &devices));
    }
}

async fn read(cluster: Cluster, id: DeviceId) -> Option<(DeviceId, Option<Etag>)> {
    let device = timeout(READ_TIMEOUT, cluster.credentials(&id)).await.ok()?.ok()?;
    Some((id, connectable(device.as_ref()).ok()))
}

#[cfg(test)]
mod tests {
    use std::net::IpAddr;

    use drover_cluster::admission::{ConnectionLimiter, Limits};
    use futures::FutureExt as _;

    use super::*;

    #[tokio::test]
    async fn a_deleted_device_is_found_among_many_and_an_outage_closes_nothing() {
        let limiter = ConnectionLimiter::new("test", Limits::without_login(1_000));
        let (mut table, mut permits) = (Table::default(), Vec::new());
        for number in 0..1_000 {
            let permit = Arc::new(limiter.admit(IpAddr::from([10, 0, 0, 1])).unwrap());
            let login = Login::of_transfer(&number.to_string().parse().unwrap());
            let entry = Entry { permit: Arc::downgrade(&permit), login, age: 0, failures: 0 };
            table.entries.insert(number, entry);
            permits.push(permit);
        }
        for (is_served, expected) in [(false, vec![]), (true, vec![999])] {
            for _ in 0..8 {
                let due = table.begin_round().unwrap();
                assert_eq!(due.len(), READS_MAX);
                table.end_round(|login| {
                    let Login::Device { id, .. } = login else { return None };
                    (is_served && due.contains(id)).then(|| id.as_str() != "999")
                });
            }
            let is_closed = |number: &usize| permits[*number].replaced().now_or_never().is_some();
            assert_eq!((0..1_000).filter(is_closed).collect::<Vec<usize>>(), expected);
        }
        drop(permits);
        assert_eq!(table.begin_round(), None);
    }
}
