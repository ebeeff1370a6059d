//! What the workers of one connection share, and what all connections of a node share.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use drover_cluster::Cluster;
use drover_cluster::admission::{Holder, Pool, PoolPermit};
use drover_cluster::features::event_hubs::BuiltInEndpoint;
use drover_core::ids::ShardId;
use drover_edge::auth::Authenticator;
use drover_edge::logins::{self, Login};
use drover_edge::peer::Peer;
use drover_edge::service::stream_guard::Readers;
use metrics::{Counter, Gauge};
use parking_lot::Mutex;
use tokio::sync::Notify;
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

/// What all connections of a node share.
pub(crate) struct Hub {
    pub(crate) cluster: Cluster,
    pub(crate) authenticator: Arc<Authenticator>,
    pub(crate) config: Config,
    pub(crate) endpoint: BuiltInEndpoint,
    /// Permits for links that read a stream.
    pub(crate) readers: Readers,
    /// Permits for connected devices.
    pub(crate) devices: Pool,
    /// The connections that each identity has opened.
    pub(crate) connections: Pool,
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
    /// Of the identity whose credential was the first of this connection.
    opener: OnceLock<PoolPermit>,
    /// The number of open sessions, and the last login.
    sessions: Mutex<(usize, Option<Login>)>,
}

/// Counts a session of a device until it is dropped.
pub(crate) struct OpenSession<'a>(&'a Client);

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
            sessions: Mutex::default(),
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

    /// Counts the connection for the first identity that it proves, and closes it if that has too many (P6).
    pub(crate) fn count_for(&self, holder: &Holder) -> Result<(), Error> {
        if self.opener.get().is_none() {
            let lease = self.hub.connections.try_take(holder, 1);
            let lease = lease.map_err(|exhausted| Condition::ResourceLimit.because(exhausted));
            let lease = lease.inspect_err(|error| self.close(error.clone()))?;
            self.opener.get_or_init(|| lease);
        }
        Ok(())
    }

    /// Call it after [`Self::admit`].
    pub(crate) fn note_login(&self, login: Login) {
        self.sessions.lock().1 = Some(login);
        self.watch_login();
    }

    pub(crate) fn open_session(&self) -> OpenSession<'_> {
        self.sessions.lock().0 += 1;
        self.watch_login();
        OpenSession(self)
    }

    /// Without a session, the connection would not learn that its identity was deleted.
    fn watch_login(&self) {
        let (cluster, permit) = (&self.hub.cluster, &self.peer.permit);
        let policy =
            self.credentials.lock().caller(Need::Anything, &cluster.trust(), cluster.now_s());
        if let (0, Some(login)) = &*self.sessions.lock() {
            logins::watch(cluster, permit, login.clone());
            if let Some(policy) = policy {
                logins::watch(cluster, permit, Login::BackEnds(vec![policy]));
            }
        } else {
            logins::forget(cluster, permit);
        }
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

impl Drop for OpenSession<'_> {
    fn drop(&mut self) {
        self.0.sessions.lock().0 -= 1;
        self.0.watch_login();
    }
}
