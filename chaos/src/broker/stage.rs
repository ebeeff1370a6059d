//! What all clients of the workload share: the way to the nodes, and the checker.

use std::fmt::Arguments;
use std::io;
use std::ops::Range;
use std::time::Duration;

use parking_lot::Mutex;
use rand::Rng as _;
use rand::rngs::StdRng;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::{Instant, sleep, timeout};

use super::OF_VERSION_5;
use crate::mqtt::broker::{Client, Login, Message};
use crate::promises::broker::Checker;

/// After this time without an answer, a client tries another node.
pub(super) const SILENCE_MAX: Duration = Duration::from_secs(10);
/// Clients do not ping. The hub ends a silent connection after one and a half times this.
const KEEP_ALIVE_S: u16 = 8;
/// How long a persistent client stays at a node during the faults, and how long it is away.
const STAY_MS: Range<u64> = 1_000..8_000;
const AWAY_MS: Range<u64> = 20..600;
/// The share of connections that end with a DISCONNECT, among those that their client ends.
pub(super) const ORDERLY: f64 = 0.3;

/// The cluster that the workload runs on.
pub trait Site: Send + Sync {
    type Stream: AsyncRead + AsyncWrite + Send + Unpin + 'static;

    /// Whether some clients speak MQTT 5.
    const HAS_VERSION_5: bool;

    fn nodes(&self) -> usize;

    /// Connects to a node. They are counted from 0.
    fn dial(&self, node: usize) -> impl Future<Output = io::Result<Self::Stream>> + Send;

    /// `false` once the faults are over.
    fn is_running(&self) -> bool;

    /// Records an event for the trace or the log.
    fn note(&self, event: Arguments<'_>);
}

pub(super) struct Stage<S> {
    pub(super) site: S,
    pub(super) checker: Mutex<Checker>,
}

/// The identity of a client.
#[derive(Clone, Copy)]
pub(super) struct Name<'a> {
    pub(super) user: &'a str,
    pub(super) client_id: &'a str,
    pub(super) is_persistent: bool,
}

impl<S: Site> Stage<S> {
    pub(super) fn new(site: S) -> Self {
        Self { site, checker: Mutex::default() }
    }

    /// Pauses, and tries one node. `will` is a topic and a number.
    pub(super) async fn log_in(
        &self,
        Name { user, client_id, is_persistent }: Name<'_>,
        will: Option<(&str, u64)>,
        draw: &mut StdRng,
    ) -> Option<Client> {
        sleep(some_ms(AWAY_MS, draw)).await;
        let payload = will.map(|(_, number)| number.to_string()).unwrap_or_default();
        let payload = payload.as_bytes();
        let will = will.map(|(topic, _)| Message { topic, payload, qos: 2, retain: false });
        let is_version_5 =
            S::HAS_VERSION_5 && OF_VERSION_5.iter().any(|it| client_id.starts_with(*it));
        let login = Login {
            user,
            client_id,
            is_persistent,
            is_version_5,
            keep_alive_s: KEEP_ALIVE_S,
            will,
        };
        let node = draw.random_range(0..self.site.nodes());
        let opening = async { Client::over(self.site.dial(node).await?, &login).await };
        let opened = timeout(SILENCE_MAX, opening).await.unwrap_or_else(|late| Err(late.into()));
        let problem = opened.as_ref().err().map(ToString::to_string);
        self.site.note(format_args!("{client_id} dials node {}: {problem:?}", node + 1));
        opened.ok()
    }

    /// Checks that a persistent session still exists, if it did before.
    pub(super) fn check_resumed(&self, name: Name<'_>, client: &Client, has_session: &mut bool) {
        if std::mem::replace(has_session, true) {
            self.checker.lock().resumed(name.client_id, client.session_present);
        }
    }

    /// Ends a connection with a DISCONNECT. The hub may never get it.
    pub(super) async fn leave(&self, name: Name<'_>, client: Client) {
        let is_closed = matches!(timeout(SILENCE_MAX, client.disconnect()).await, Ok(Ok(())));
        self.site.note(format_args!("{} disconnects: {is_closed}", name.client_id));
    }
}

/// When a persistent client that connects now moves on, if the faults still last.
pub(super) fn departure(draw: &mut StdRng) -> Instant {
    Instant::now() + some_ms(STAY_MS, draw)
}

pub(super) fn some_ms(range: Range<u64>, draw: &mut StdRng) -> Duration {
    Duration::from_millis(draw.random_range(range))
}
