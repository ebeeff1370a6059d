//! Starts, restarts and passivates the device actors of a shard (decision 74).
//!
//! A connected device has an actor until the end of its connection is committed. A disconnected one gets an actor for a request,
//! and loses it when it is idle. The sweep visits only those, so the actor of a silent connection is never woken.
//!
//! A new leader learns of all connections at once. It starts their actors in small batches, so that requests do not wait for them.
//! A former leader stops them in the same batches. Each is a task, and Raft's heartbeats would queue behind all of them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use drover_core::ids::DeviceId;
use ractor::{ActorId, ActorRef, ActorRuntime};
use tokio::time::Instant;

use crate::admission::requests::{Permit, RequestLimiter};
use crate::config::Limits;
use crate::error::DEVICE_INBOX;
use crate::shard::context::DeviceContext;
use crate::shard::device::DeviceActor;
use crate::shard::inbox::{DeviceMsg, ShardMsg};
use crate::wire::request::Failure;

/// A read starts no actor while this many disconnected devices have one, so that an export of all twins takes little memory.
const STARTED_BY_READS_MAX: usize = 128;
/// An import starts thousands of actors a second. While this many disconnected devices have one, idle actors stay only briefly.
pub(crate) const CROWD: usize = 512;
const CROWDED_IDLE: Duration = Duration::from_secs(2);
/// The shards of a group together start or stop this many actors after each pause: at most 10,000 a second.
pub(crate) const BATCH: u32 = 256;
const BATCH_PAUSE: Duration = Duration::from_millis(25);
/// A batch that comes late shows that the node lacks CPU. The next pause is this many times the delay, up to a limit.
const PAUSE_PER_DELAY: u32 = 8;
const BATCH_PAUSE_MAX: Duration = Duration::from_millis(500);
/// A new leader first serves the messages that have waited for its election.
const AFTER_ELECTION: Duration = Duration::from_secs(2);

pub(super) struct DeviceActors {
    context: Arc<DeviceContext>,
    limits: Limits,
    running: BTreeMap<DeviceId, Running>,
    /// The last use of each running actor whose device is not connected.
    disconnected: BTreeMap<DeviceId, Instant>,
    /// Connected devices whose actors have not been started yet.
    pending: BTreeSet<DeviceId>,
    /// Idle actors of former terms that have not been stopped yet.
    retired: Vec<ActorRef<DeviceMsg>>,
    batch_due: Option<Instant>,
    elected: Instant,
    swept: Instant,
}

struct Running {
    actor: ActorRef<DeviceMsg>,
    limiter: Arc<RequestLimiter>,
}

impl DeviceActors {
    pub(super) fn new(context: Arc<DeviceContext>, limits: Limits) -> Self {
        Self {
            context,
            limits,
            running: BTreeMap::new(),
            disconnected: BTreeMap::new(),
            pending: BTreeSet::new(),
            retired: Vec::new(),
            batch_due: None,
            elected: Instant::now(),
            swept: Instant::now(),
        }
    }

    pub(super) fn begin_term(&mut self) {
        self.elected = Instant::now();
    }

    /// The device is connected: keeps its actor, or starts one soon.
    pub(super) fn keep(&mut self, device: &DeviceId) {
        if self.running.contains_key(device) {
            self.disconnected.remove(device);
        } else {
            self.pending.insert(device.clone());
            self.schedule_batch(BATCH_PAUSE);
        }
    }

    /// The device is not connected: its actor may be passivated.
    pub(super) fn release(&mut self, device: &DeviceId) {
        self.pending.remove(device);
        if self.running.contains_key(device) {
            self.disconnected.insert(device.clone(), Instant::now());
        }
    }

    pub(super) fn run_due_batch(&mut self) {
        let delay = self.batch_due.take().map_or(Duration::ZERO, |due| due.elapsed());
        self.run_batch((delay * PAUSE_PER_DELAY).clamp(BATCH_PAUSE, BATCH_PAUSE_MAX));
    }

    /// Retired actors come first, so that repeated elections do not accumulate them.
    fn run_batch(&mut self, pause: Duration) {
        for _ in 0..BATCH.div_ceil(self.context.group.span().width().max(1)) {
            if let Some(actor) = self.retired.pop() {
                drop(actor.send_message(DeviceMsg::Passivate));
            } else if let Some(device) = self.pending.pop_first() {
                self.start(device);
            } else {
                return;
            }
        }
        self.schedule_batch(pause);
    }

    /// The actor of a device, with a permit for its inbox.
    pub(super) fn enter(
        &mut self,
        device: &DeviceId,
        bytes: usize,
    ) -> Result<(&ActorRef<DeviceMsg>, Permit), Failure> {
        let running = self.activate(device);
        let permit = running.limiter.admit(bytes, || format!("{DEVICE_INBOX} {device}"))?;
        Ok((&running.actor, permit))
    }

    /// Sends a message to a device's actor, which is started if there is none.
    pub(super) fn tell(&mut self, device: &DeviceId, message: DeviceMsg) {
        drop(self.activate(device).actor.send_message(message));
    }

    /// Sends a message that has no meaning for a new actor.
    pub(super) fn tell_running(&self, device: &DeviceId, message: DeviceMsg) {
        if let Some(running) = self.running.get(device) {
            drop(running.actor.send_message(message));
        }
    }

    /// Whether a read of the twin should go to an actor, and not to the store.
    pub(super) fn takes_read(&self, device: &DeviceId) -> bool {
        self.disconnected.len() < STARTED_BY_READS_MAX || self.running.contains_key(device)
    }

    /// Replaces an actor that has failed, and returns its device. `None`: it was being passivated.
    pub(super) fn restart(&mut self, failed: ActorId) -> Option<DeviceId> {
        let (device, running) =
            self.running.iter_mut().find(|(_, it)| it.actor.get_id() == failed)?;
        running.actor = spawn(&self.context, device.clone());
        Some(device.clone())
    }

    /// Passivates the idle actors of disconnected devices.
    pub(super) fn sweep(&mut self, now: Instant) {
        let idle = if self.disconnected.len() < CROWD { self.limits.idle } else { CROWDED_IDLE };
        self.swept = now;
        self.disconnected.retain(|device, used| {
            let stays = now.saturating_duration_since(*used) < idle
                || self.running.get(device).is_some_and(|running| !running.limiter.is_empty());
            if !stays && let Some(running) = self.running.remove(device) {
                drop(running.actor.send_message(DeviceMsg::Passivate));
            }
            stays
        });
    }

    /// Stops all actors at the end of a term. The next leader starts its own. Only actors with waiting callers stop at once.
    pub(super) fn stop_all(&mut self) {
        self.disconnected.clear();
        self.pending.clear();
        for Running { actor, limiter } in std::mem::take(&mut self.running).into_values() {
            if limiter.is_empty() {
                self.retired.push(actor);
            } else {
                drop(actor.send_message(DeviceMsg::Passivate));
            }
        }
        self.run_batch(BATCH_PAUSE);
    }

    fn activate(&mut self, device: &DeviceId) -> &Running {
        let now = Instant::now();
        if let Some(used) = self.disconnected.get_mut(device) {
            *used = now;
        } else if !self.running.contains_key(device) {
            if self.disconnected.len() >= CROWD && now >= self.swept + CROWDED_IDLE / 2 {
                self.sweep(now);
            }
            if !self.pending.remove(device) {
                self.disconnected.insert(device.clone(), now);
            }
            self.start(device.clone());
        }
        &self.running[device]
    }

    fn start(&mut self, device: DeviceId) {
        let actor = spawn(&self.context, device.clone());
        let limiter =
            RequestLimiter::new(self.limits.device_requests_max, self.limits.node_bytes_max);
        self.running.insert(device, Running { actor, limiter });
    }

    fn schedule_batch(&mut self, pause: Duration) {
        if self.batch_due.is_none() {
            let pause = AFTER_ELECTION.saturating_sub(self.elected.elapsed()).max(pause);
            self.batch_due = Some(Instant::now() + pause);
            self.context.owner.send_after(pause, || ShardMsg::BatchDue);
        }
    }
}

/// Starts an actor that the shard's actor supervises. It has no name, which would cost a registry entry for each device.
fn spawn(context: &Arc<DeviceContext>, device: DeviceId) -> ActorRef<DeviceMsg> {
    let (arguments, supervisor) = ((device, Arc::clone(context)), context.owner.get_cell());
    let started = ActorRuntime::spawn_linked_instant(None, DeviceActor, arguments, supervisor);
    started.expect("only a name that is in use fails").0
}
