//! What the workers of one connection share, and what all connections of a node share.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use drover_cluster::Cluster;
use drover_cluster::features::event_hubs::BuiltInEndpoint;
use drover_core::ids::{DeviceId, ShardId};
use drover_edge::auth::Authenticator;
use drover_edge::peer::Peer;
use drover_edge::service::stream_guard::Readers;
use metrics::{Counter, Gauge};
use parking_lot::Mutex;
use tokio::sync::{Notify, Semaphore};
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;

use crate::config::Config;
use crate::credentials::{Credentials, Need};
use crate::error::{Condition, Error};
use crate::transport::{FRAME_BYTES_MAX, Limits, LinkId, Transport};

/// Within this time before an expiry, the next check is at the expiry itself. Earlier, it is after half of the time that is left,
/// because the wall clock may be set meanwhile.
const EXPIRY_NEAR_S: u64 = 30;
const CHECK_INTERVAL_MAX_S: u64 = 30 * 60;

/// More than the largest message, so that a client which sends and receives at once is still read.
const OUTPUT_BYTES_MAX: usize = 1024 * 1024;
/// Connections of a node that one device has opened. Only one has its session, but all take a slot of the port.
const CONNECTIONS_PER_DEVICE: u32 = 16;

/// What all connections of a node share.
pub(crate) struct Hub {
    pub(crate) cluster: Cluster,
    pub(crate) authenticator: Arc<Authenticator>,
    pub(crate) config: Config,
    pub(crate) endpoint: BuiltInEndpoint,
    /// Permits for links that read a stream.
    pub(crate) readers: Readers,
    /// Permits for connected devices.
    pub(crate) devices: Semaphore,
    /// How many connections each device has opened.
    pub(crate) openers: Mutex<BTreeMap<DeviceId, u32>>,
    /// When consumer groups were told that retention has removed their next message.
    pub(crate) gaps: Mutex<BTreeMap<(ShardId, String), Instant>>,
    pub(crate) links: Gauge,
    pub(crate) messages: Counter,
    pub(crate) events: Counter,
    pub(crate) stop: CancellationToken,
}

/// The state of one connection. Its locks are never contended, because all its workers run in one task.
pub(crate) struct Client {
    pub(crate) hub: Arc<Hub>,
    pub(crate) peer: Peer,
    pub(crate) transport: Mutex<Transport>,
    /// Wakes the workers that wait for a link.
    pub(crate) wakers: Mutex<BTreeMap<LinkId, Arc<Notify>>>,
    credentials: Mutex<Credentials>,
    /// The device whose credential was the first of this connection.
    opener: OnceLock<DeviceId>,
}

impl Client {
    pub(crate) fn new(hub: Arc<Hub>, peer: Peer) -> Self {
        let name = format!("drover-{:016x}", rand::random::<u64>());
        let transport = Transport::new(&name, hub.config.idle_timeout, Instant::now()).into();
        Self {
            hub,
            peer,
            transport,
            wakers: Mutex::default(),
            credentials: Mutex::default(),
            opener: OnceLock::new(),
        }
    }

    pub(crate) fn close(&self, error: Error) {
        self.transport.lock().close(Some(error));
    }

    /// Closes the connection because the node stops or is drained. All its devices get a grace period (P12).
    pub(crate) fn interrupt(&self) {
        self.close(interruption());
    }

    pub(crate) fn is_interrupted(&self) -> bool {
        self.transport.lock().failure().is_some_and(|error| *error == interruption())
    }

    pub(crate) fn credentials<T>(&self, look: impl FnOnce(&mut Credentials) -> T) -> T {
        look(&mut self.credentials.lock())
    }

    /// Adds a credential that was verified, and raises the limits of the connection.
    pub(crate) fn admit(
        &self,
        add: impl FnOnce(&mut Credentials, u64) -> Result<(), Error>,
    ) -> Result<(), Error> {
        self.peer.permit.prove().map_err(|refusal| Condition::ServerBusy.because(refusal))?;
        let mut credentials = self.credentials.lock();
        add(&mut credentials, self.hub.cluster.now_s())?;
        let (links, held_bytes) = (credentials.links(), self.hub.config.window_bytes);
        self.transport.lock().set_limits(Limits {
            frame_bytes: FRAME_BYTES_MAX,
            links,
            held_bytes,
            output_bytes: OUTPUT_BYTES_MAX,
        });
        Ok(())
    }

    /// Counts the connection for the first device that proves its identity, and closes it if that device has too many (P6).
    pub(crate) fn count_for(&self, device: &DeviceId) -> Result<(), Error> {
        if self.opener.set(device.clone()).is_err() {
            return Ok(());
        }
        let count =
            *self.hub.openers.lock().entry(device.clone()).and_modify(|it| *it += 1).or_insert(1);
        if count <= CONNECTIONS_PER_DEVICE {
            return Ok(());
        }
        let problem = format!(
            "a device may have {CONNECTIONS_PER_DEVICE} connections to a node: close the others"
        );
        let error = Condition::ResourceLimit.because(problem);
        self.close(error.clone());
        Err(error)
    }

    /// Until when the connection may do this, in seconds since 1970. `None`: it may not.
    pub(crate) fn may(&self, need: Need<'_>) -> Option<u64> {
        let cluster = &self.hub.cluster;
        self.credentials.lock().until(need, &cluster.trust(), cluster.now_s())
    }

    /// Completes when the last credential for this has expired or was revoked.
    pub(crate) async fn until_unauthorized(&self, need: Need<'_>) -> Error {
        let mut trust = self.hub.cluster.watch_trust();
        while let Some(expires_s) = self.may(need) {
            let left_s = expires_s.saturating_sub(self.hub.cluster.now_s());
            let wait_s =
                if left_s <= EXPIRY_NEAR_S { left_s } else { CHECK_INTERVAL_MAX_S.min(left_s / 2) };
            if let Ok(Err(_)) = timeout(Duration::from_secs(wait_s), trust.changed()).await {
                return drover_cluster::Error::Stopping.into();
            }
        }
        Condition::Unauthorized.because(
            "the credential has expired or was revoked: send a new token, and attach again",
        )
    }
}

fn interruption() -> Error {
    Condition::ConnectionForced.because("the node is stopping: connect again")
}

impl Drop for Client {
    fn drop(&mut self) {
        let Some(device) = self.opener.get() else { return };
        let mut openers = self.hub.openers.lock();
        match openers.get_mut(device) {
            Some(count @ 2..) => *count -= 1,
            Some(_) | None => _ = openers.remove(device),
        }
    }
}
