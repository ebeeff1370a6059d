//! Posts the commands for LoRaWAN sensors to The Things Stack, which does not connect to the hub.
//!
//! The leader of a gateway's shard opens a session in the gateway's place. Mailboxes, codecs and fencing then work as for a
//! connected gateway. The session only encodes commands. `sensors` posts and withdraws them, and outlives the session.

mod sensors;
mod server;

use std::future::poll_fn;
use std::sync::Arc;
use std::time::Duration;

use drover_cluster::Cluster;
use drover_cluster::critical_tasks::Task::Finite;
use drover_cluster::hub::session::{OpenSession, Session};
use drover_cluster::sessions::DELIVERIES_MAX;
use drover_core::access::AuthenticatedDevice;
use drover_core::definitions::Kind;
use drover_core::delivery::Delivery;
use drover_core::device::Status;
use drover_edge::auth::Authenticator;
use drover_types::agent::{Agent, Downlink, Next};
use drover_types::{PushTarget, Type};
use serde_json::Value;
use tokio::sync::mpsc;
use tokio::time::{MissedTickBehavior, interval, sleep};
use tokio_util::sync::{CancellationToken, DropGuard};
use tracing::{debug, warn};

use self::sensors::Sensors;
use self::server::{Failure, Server, mark_in};

/// How soon a changed type or a new leader is noticed.
const CHECK_PERIOD: Duration = Duration::from_secs(1);
/// How soon a new sensor gets its commands.
const WAKE_PERIOD: Duration = Duration::from_secs(3);
/// Each new session costs the open commands one of their deliveries.
const OUTAGE_PAUSE: Duration = Duration::from_secs(30);

/// Runs a task for each type with a push target whose gateway this node leads. Dropping the future ends them.
pub async fn push_downlinks(cluster: Cluster, authenticator: Arc<Authenticator>) {
    let (mut version, mut types) = (None, Vec::new());
    let mut running: Vec<(String, PushTarget, DropGuard)> = Vec::new();
    loop {
        sleep(CHECK_PERIOD).await;
        let current = Some(cluster.definitions_version());
        if version != current {
            (version, types) = (current, pushing_types(&cluster, &authenticator));
        }
        let mut former = std::mem::take(&mut running);
        for kind in &types {
            let led = kind.push_target.as_ref().filter(|target| cluster.leads(&target.device));
            let Some(target) = led else { continue };
            if let Some(index) = former.iter().position(|it| it.0 == kind.name && it.1 == *target) {
                running.push(former.swap_remove(index));
                continue;
            }
            let stop = CancellationToken::new();
            running.push((kind.name.clone(), target.clone(), stop.clone().drop_guard()));
            let tasks = cluster.critical_tasks();
            let (cluster, authenticator) = (cluster.clone(), Arc::clone(&authenticator));
            let (kind, target) = (Arc::clone(kind), target.clone());
            let pusher = Pusher { cluster, authenticator, kind, target, stop };
            tasks.spawn(Finite("downlink pusher"), pusher.run());
        }
    }
}

/// Without such a type, no catalog is built.
fn pushing_types(cluster: &Cluster, authenticator: &Authenticator) -> Vec<Arc<Type>> {
    let all = cluster.all_definitions(Kind::DeviceType);
    let pushing = all.iter().filter(|it| PushTarget::is_in(it.content.document()));
    pushing.filter_map(|it| authenticator.catalogs().current(cluster).get(&it.name)).collect()
}

struct Pusher {
    cluster: Cluster,
    authenticator: Arc<Authenticator>,
    kind: Arc<Type>,
    target: PushTarget,
    stop: CancellationToken,
}

impl Pusher {
    async fn run(self) {
        let server = match Server::new(self.target.clone()) {
            Ok(server) => server,
            Err(problem) => {
                warn!(device = %self.target.device, problem, "The Things Stack gets no downlinks");
                return;
            }
        };
        let sensors = Arc::new(Sensors::new(server, self.cluster.clone(), self.stop.clone()));
        let sweep = Box::pin(async {
            while sensors.sweep(&self.target.device).await.is_err() {
                sleep(CHECK_PERIOD).await;
            }
        });
        tokio::join!(self.stop.run_until_cancelled(sweep), self.stay_connected(&sensors));
    }

    async fn stay_connected(&self, sensors: &Arc<Sensors>) {
        while !self.stop.is_cancelled() {
            let mut pause = CHECK_PERIOD;
            if let Err(problem) = Box::pin(self.connect(sensors)).await {
                warn!(device = %self.target.device, problem, "The Things Stack gets no downlinks");
                pause = OUTAGE_PAUSE;
            }
            self.stop.run_until_cancelled(sleep(pause)).await;
        }
    }

    /// Serves one session to its end. An error is a failure of the receiver.
    async fn connect(&self, sensors: &Arc<Sensors>) -> Result<(), String> {
        let (deliveries, delivered) = mpsc::channel(DELIVERIES_MAX);
        let Some(authenticated) = self.gateway().await else { return Ok(()) };
        let (model_id, will, terms) = (None, None, None);
        let open =
            OpenSession { authenticated, clean_session: true, model_id, will, terms, deliveries };
        let Ok(session) = self.cluster.open_session(open).await.map(Arc::new) else {
            return Ok(());
        };
        let mut agent = self.agent(&session, delivered);
        let served = self.stop.run_until_cancelled(self.serve(sensors, &mut agent)).await;
        agent.close().await;
        if let Some(session) = Arc::into_inner(session) {
            // If this fails, the session's end is announced.
            session.close(None).await.ok();
        }
        served.unwrap_or(Ok(()))
    }

    /// `None`: it does not exist, is disabled, has another type, or cannot be read now.
    async fn gateway(&self) -> Option<AuthenticatedDevice> {
        let device = self.target.device.clone();
        let found = self.cluster.credentials(&device).await.ok()??;
        let type_name = self.cluster.topic_tags(&device).await.ok()?.0?;
        let fits = found.status == Status::Enabled && type_name == self.kind.name;
        fits.then_some(AuthenticatedDevice { device, credentials: found.etag })
    }

    fn agent(&self, session: &Arc<Session>, delivered: mpsc::Receiver<Box<Delivery>>) -> Agent {
        let Self { cluster, authenticator, kind, target, .. } = self;
        let catalogs = Arc::clone(authenticator.catalogs());
        let decoders = Arc::clone(authenticator.decoders());
        let (session, kind) = (Arc::clone(session), Arc::clone(kind));
        let mut agent =
            Agent::start(cluster.clone(), catalogs, decoders, session, delivered, kind, None);
        agent.subscribed(&format!("{}/down/+/+", target.device), 0);
        agent
    }

    async fn serve(&self, sensors: &Arc<Sensors>, agent: &mut Agent) -> Result<(), String> {
        let mut waking = interval(WAKE_PERIOD);
        waking.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            let next = tokio::select! {
                biased;
                next = poll_fn(|context| agent.poll_next(context)) => Some(next),
                _ = waking.tick() => None,
            };
            let downlink = match next {
                Some(Next::Downlink(downlink)) => downlink,
                Some(Next::End(end)) => {
                    debug!(device = %self.target.device, ?end, "the session for downlinks has ended");
                    return Ok(());
                }
                None => {
                    agent.wake_children();
                    continue;
                }
            };
            tokio::select! {
                taken = self.forward(sensors, downlink) => taken?,
                _ = poll_fn(|context| agent.poll_end(context)) => return Ok(()),
            }
        }
    }

    /// A desired property has no mark and never expires, so it is posted at once. After an error, the next session sends it again.
    async fn forward(&self, sensors: &Arc<Sensors>, down: Downlink) -> Result<(), String> {
        let body: Value =
            drover_core::json::from_slice(&down.payload).map_err(|it| it.to_string())?;
        if let Some(mark) = mark_in(&body["downlinks"][0]) {
            let child = self.target.device.child(PushTarget::child_in(mark).unwrap_or_default());
            let child = child.map_err(|wrong| wrong.to_string())?;
            sensors.tend(child, Some((mark.to_owned(), down.payload))).await;
            return Ok(());
        }
        let address = [1, 0].map(|it| down.topic.rsplit('/').nth(it).unwrap_or("").to_owned());
        match sensors.server.push(&address, down.payload).await {
            Ok(()) => Ok(()),
            Err(Failure::Refused(_, problem)) => {
                warn!(topic = %down.topic, problem, "a desired property was not sent");
                Ok(())
            }
            Err(Failure::Busy(problem) | Failure::Outage(problem)) => Err(problem),
        }
    }
}
