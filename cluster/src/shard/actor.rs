//! One actor per local replica of a shard, active while this node leads it.
//!
//! It supervises the device actors, performs effects after commit, and knows where the devices are connected. That knowledge is
//! in the leader's memory (`addresses`), and a new leader gets it from announcements. Until a session is announced, its commands
//! wait, and its desired patches go to the node that the device's record names.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use bytes::Bytes;
use drover_core::broker::Wakeup;
use drover_core::change::Effect;
use drover_core::delivery::{Delivery, EndReason};
use drover_core::event::{Event, Happened};
use drover_core::ids::{DeliveryNumber, DeviceId, LogTime, NodeId, SessionEpoch, ShardId};
use ractor::{Actor, ActorProcessingErr, ActorRef, SupervisionEvent};
use tokio::sync::{oneshot, watch};
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;
use tracing::{debug, info, warn};

use crate::clock::ClusterClock;
use crate::critical_tasks::Task::Finite;
use crate::error::unreadable;
use crate::metrics;
use crate::raft::Leadership;
use crate::raft::shard_group::ShardGroup;
use crate::sessions::addresses::{Address, Addresses, Announced, Moments};
use crate::sessions::live::LiveHub;
use crate::sessions::liveness::{Liveness, Present};
use crate::sessions::outbox::Outbox;
use crate::shard::context::DeviceContext;
use crate::shard::device_actors::DeviceActors;
use crate::shard::disconnects::Disconnects;
use crate::shard::inbox::{Connected, DeviceMsg, Invocation, Judged, Proposal, ShardMsg};
use crate::shard::intake::Intake;
use crate::shard::mailbox_timer::MailboxTimer;
use crate::shard::shared::Shared;
use crate::shard::wakeups::Wakeups;
use crate::storage::records::state;

/// When a restarted device actor sends its commands again. If that caused the failure, it must not fail in a tight loop.
const RESEND_AFTER: Duration = Duration::from_millis(500);

/// Arguments for starting a shard actor.
pub(crate) struct ShardArguments {
    pub(crate) group: ShardGroup,
    pub(crate) intake: Arc<Intake>,
    pub(crate) shared: Arc<Shared>,
}

pub(crate) struct ShardActor;

pub(crate) struct ShardState {
    shard: ShardId,
    live: LiveHub,
    wakeups: Arc<Wakeups>,
    context: Arc<DeviceContext>,
    leadership: Leadership,
    actors: DeviceActors,
    addresses: Addresses,
    moments: Arc<Moments>,
    liveness: Arc<Liveness>,
    mailbox_timer: MailboxTimer,
    disconnects: Disconnects,
    _tasks: [AbortOnDropHandle<()>; 2],
}

impl Actor for ShardActor {
    type Msg = ShardMsg;
    type State = ShardState;
    type Arguments = ShardArguments;

    async fn pre_start(
        &self,
        myself: ActorRef<ShardMsg>,
        arguments: ShardArguments,
    ) -> Result<ShardState, ActorProcessingErr> {
        Ok(ShardState::start(myself, arguments))
    }

    async fn handle(
        &self,
        myself: ActorRef<ShardMsg>,
        message: ShardMsg,
        state: &mut ShardState,
    ) -> Result<(), ActorProcessingErr> {
        match message {
            ShardMsg::Change(device, proposal) => state.change(device, proposal),
            ShardMsg::Committed { connected, effects } => {
                state.committed(&myself, connected, effects);
            }
            ShardMsg::ReadTwin(device, reader) => state.read_twin(&device, reader),
            ShardMsg::Invoke(device, invocation) => state.invoke(device, invocation),
            ShardMsg::CallReported(reported) => {
                let device = reported.device.clone();
                state.actors.tell_running(&device, DeviceMsg::CallReported(reported));
            }
            ShardMsg::Locate(device) => state.locate(&device),
            ShardMsg::Announced { announced, sessions } => {
                state.announced(&announced, sessions);
            }
            ShardMsg::NodesPresent(present) => state.nodes_present(&present),
            ShardMsg::Recorded(connected) => state.recorded(connected),
            ShardMsg::NotLive(device, epoch) => state.forget(&device, epoch),
            ShardMsg::NotCommitted(device) => state.disconnects.propose_again(&device),
            ShardMsg::CommandsDue => state.mailbox_timer.run(&myself, &state.context),
            ShardMsg::TimeSet => {
                state.mailbox_timer.run(&myself, &state.context);
                state.follow_time_regression();
            }
            ShardMsg::Leadership(leadership) => state.led(&myself, leadership),
            ShardMsg::Sweep => state.sweep(),
            ShardMsg::BatchDue => state.actors.run_due_batch(),
            ShardMsg::ResendCommands(device) => state.resend_commands(&device),
            #[cfg(test)]
            ShardMsg::PanicDevice(device, trigger) => {
                state.actors.tell(&device, DeviceMsg::Panic(trigger));
            }
            #[cfg(test)]
            ShardMsg::CountUnsent(device, count) => {
                state.actors.tell(&device, DeviceMsg::CountUnsent(count));
            }
        }
        Ok(())
    }

    /// Restarts a device actor that has failed; its shard and the other devices go on (P6).
    async fn handle_supervisor_evt(
        &self,
        myself: ActorRef<ShardMsg>,
        event: SupervisionEvent,
        state: &mut ShardState,
    ) -> Result<(), ActorProcessingErr> {
        if let SupervisionEvent::ActorFailed(actor, error) = event
            && let Some(device) = state.actors.restart(actor.get_id())
        {
            warn!(shard = %state.shard, %device, %error, "a device actor failed and is restarted");
            metrics::device_restarted();
            myself.send_after(RESEND_AFTER, move || ShardMsg::ResendCommands(device));
        }
        Ok(())
    }
}

impl ShardState {
    fn start(myself: ActorRef<ShardMsg>, arguments: ShardArguments) -> Self {
        let ShardArguments { group, intake, shared } = arguments;
        let (node, limits) = (shared.config.node, shared.config.limits.clone());
        let (shard, turn) = (group.shard(), Arc::clone(&shared.search_turn));
        let disconnects = Disconnects::new(group.span(), limits.reconnect_grace, turn);
        let critical = shared.peers.tasks();
        let tasks = [
            critical.spawn(Finite("shard leadership"), follow(group.leadership(), myself.clone())),
            critical.spawn(Finite("shard timer"), tick(limits.idle / 2, myself.clone())),
        ];
        let context = Arc::new(DeviceContext {
            shard,
            group,
            proposer: intake,
            outbox: Outbox { node, sessions: shared.sessions.clone(), peers: shared.peers.clone() },
            storage: Arc::clone(&shared.storage),
            clock: Arc::<ClusterClock>::clone(&shared.clock),
            meta: shared.groups.meta(),
            owner: myself,
            calls_max: limits.device_calls_max,
            last_call: AtomicU64::new(0),
        });
        Self {
            shard,
            actors: DeviceActors::new(Arc::clone(&context), limits),
            live: shared.live.clone(),
            wakeups: Arc::clone(&shared.wakeups),
            context,
            leadership: Leadership::default(),
            addresses: Addresses::default(),
            moments: Arc::clone(&shared.moments),
            liveness: Arc::clone(&shared.liveness),
            mailbox_timer: MailboxTimer::default(),
            disconnects,
            _tasks: tasks.map(AbortOnDropHandle::new),
        }
    }

    fn change(&mut self, device: DeviceId, mut proposal: Proposal) {
        match self.actors.enter(&device, proposal.change.len()) {
            Ok((actor, permit)) => {
                proposal.reply.hold(permit);
                // If the actor is gone, the message is dropped, and its reply tells the caller to try again.
                drop(actor.send_message(DeviceMsg::Change(proposal)));
            }
            Err(failure) => proposal.reply.fail(failure),
        }
    }

    /// Takes no permit: the actor answers at once, and readers must not crowd out the changes of the device.
    fn read_twin(&mut self, device: &DeviceId, reader: oneshot::Sender<Bytes>) {
        if self.actors.takes_read(device) {
            self.actors.tell(device, DeviceMsg::ReadTwin(reader));
        }
    }

    fn invoke(&mut self, device: DeviceId, mut call: Invocation) {
        let address = self.address(&device);
        match self.actors.enter(&device, call.payload.len()) {
            Ok((actor, permit)) => {
                call.reply.hold(permit);
                drop(actor.send_message(DeviceMsg::Invoke(call, address)));
            }
            Err(failure) => call.reply.fail(failure),
        }
    }

    /// A lost connection has none. A call to it would have an unknown outcome, instead of waiting for the device.
    fn address(&self, device: &DeviceId) -> Option<(NodeId, SessionEpoch)> {
        let &Address { node, epoch, .. } = self.addresses.get(device)?;
        (!self.disconnects.is_lost(device, epoch)).then_some((node, epoch))
    }

    fn locate(&self, device: &DeviceId) {
        self.actors.tell_running(device, DeviceMsg::Located(self.address(device)));
    }

    /// Notes a live connection. News of one may arrive just before or after this node's term, and only a leader keeps actors.
    fn hold(&mut self, device: &DeviceId, node: NodeId, epoch: SessionEpoch) {
        self.addresses.hold(device.clone(), node, epoch, &self.moments);
        if self.leadership.serving {
            self.actors.keep(device);
        }
    }

    /// Notes the end of a connection. The device may have a newer one.
    fn forget(&mut self, device: &DeviceId, epoch: SessionEpoch) {
        self.addresses.forget(device, epoch);
        if self.addresses.get(device).is_none() {
            self.actors.release(device);
        }
    }

    /// Sends all locked commands again. The session drops those that it has got.
    fn resend_commands(&mut self, device: &DeviceId) {
        if let Some((to, epoch)) = self.address(device) {
            let after = DeliveryNumber::default();
            self.actors.tell(device, DeviceMsg::ResendCommands { to, epoch, after });
        }
    }

    fn committed(
        &mut self,
        myself: &ActorRef<ShardMsg>,
        connected: Vec<Connected>,
        effects: Vec<Effect>,
    ) {
        let mut sends = Vec::new();
        let mut reachable = Vec::new();
        for effect in effects {
            match effect {
                Effect::SendCommands { device, epoch, commands } => {
                    sends.push((device, epoch, commands));
                }
                Effect::Reachable { device, .. } => reachable.push(device),
                Effect::CommandsDue { at } => self.mailbox_timer.set(myself, &self.context, at),
                Effect::TimeSetBack { from, to } => {
                    let ahead_s = from.since_ms(to) / 1_000;
                    warn!(shard = %self.shard, ahead_s, "the log's time was wrong and went back");
                    self.mailbox_timer.count_anew(&self.context);
                }
                // The proposer has handled these already.
                Effect::Corrected
                | Effect::FeedbackAppended { .. }
                | Effect::MailboxMoved { .. }
                | Effect::PatchRefused { .. }
                | Effect::Published { .. } => {}
                Effect::Wakeup(wakeup) => self.wakeups.wake(wakeup, self.shard),
                Effect::EndSessions { device, live } => {
                    self.end_older(&device, live, &connected);
                }
                Effect::SendDesired { device, epoch, version, patch } => {
                    self.send_desired(&device, epoch, Delivery::Desired { version, patch });
                }
                Effect::Appended { first, count } => self.live.appended(self.shard, first, count),
                Effect::Notify(happened) => self.happened(happened),
            }
        }
        for Connected { device, node, epoch } in connected {
            self.hold(&device, node, epoch);
        }
        // Only now are the addresses of the new connections known.
        for device in reachable {
            self.locate(&device);
        }
        for (device, epoch, commands) in sends {
            if let Some(to) = self.node_of(&device, epoch) {
                let message = DeviceMsg::SendCommands { to, epoch, commands };
                self.actors.tell(&device, message);
            }
        }
    }

    fn happened(&mut self, happened: Happened) {
        if let Event::Disconnected { epoch } = happened.event {
            // The replaced connection has been told already.
            self.forget(&happened.device, epoch);
            self.actors.tell_running(&happened.device, DeviceMsg::ConnectionEnded(epoch));
        }
        if let Event::AlarmChanged { step, alarm } = &happened.event {
            metrics::alarm_changed(*step, alarm, happened.at);
        }
        if let Event::FirmwareChanged(change) = &happened.event {
            metrics::action_changed(change.state);
        }
        if !happened.device.is_client() {
            self.live.happened(happened);
        }
    }

    /// The node of the connection. `None`: it has not been announced yet, and the announcement will show which deliveries are
    /// missing.
    fn node_of(&self, device: &DeviceId, epoch: SessionEpoch) -> Option<NodeId> {
        self.addresses.get(device).filter(|address| address.epoch == epoch).map(|to| to.node)
    }

    /// Ends the session of a device if it is older than `live`. Sent from here, because it must not wait for a device actor that
    /// may be failing.
    fn end_older(&mut self, device: &DeviceId, live: SessionEpoch, connected: &[Connected]) {
        if let Some(Address { node, epoch, .. }) = self.addresses.take_older(device, live) {
            // An interrupted connection ends without an event.
            self.actors.tell_running(device, DeviceMsg::ConnectionEnded(epoch));
            self.actors.release(device);
            // Most connections replace none, so this search is rare.
            let replaced = connected.iter().any(|connected| connected.device == *device);
            let reason = if replaced { EndReason::Replaced } else { EndReason::Revoked };
            self.context.outbox.deliver(node, self.shard, device, epoch, Delivery::End(reason));
        }
    }

    /// Sent from here, too: a patch that is lost with the inbox of a failed actor cannot be derived from the twin again.
    fn send_desired(&self, device: &DeviceId, epoch: SessionEpoch, delivery: Delivery) {
        if let Some(to) = self.node_of(device, epoch).or_else(|| self.recorded_node(device)) {
            self.context.outbox.deliver(to, self.shard, device, epoch, delivery);
        }
    }

    /// The node of the last connection, by the device's record. A patch that is not sent would end the connection as a gap.
    fn recorded_node(&self, device: &DeviceId) -> Option<NodeId> {
        let record = state::device(&*self.context.storage, self.shard, device);
        record.map_err(|error| unreadable(&self.context.group, error)).ok()??.presence.node
    }

    fn nodes_present(&mut self, present: &Present) {
        if present.delays_logins {
            self.disconnects.postpone();
        }
        self.disconnects.end_overdue(&self.context, &self.addresses);
        for (device, epoch) in self.addresses.at_others(&present.nodes, present.moment) {
            self.disconnects.end(&self.context, &device, epoch);
        }
    }

    /// Handles connections that the records show. One that was not announced may never be: its node is asked to announce its
    /// sessions.
    fn recorded(&mut self, connected: Vec<Connected>) {
        let mut asked = BTreeSet::new();
        for Connected { device, node, epoch } in connected {
            if self.addresses.hold(device, node, epoch, &self.moments) {
                asked.insert(node);
            }
        }
        for node in asked {
            self.liveness.want(node);
        }
    }

    /// Handles an announcement. A version that is missing once may be in flight; one that is still missing in the next
    /// announcement was lost.
    fn announced(&mut self, announced: &Announced, sessions: Vec<Judged>) {
        for (device, epoch) in self.addresses.not_announced(announced, self.leadership.term) {
            debug!(shard = %self.shard, %device, %epoch, "no node holds the connection: it has ended");
            self.disconnects.end(&self.context, &device, epoch);
        }
        let node = announced.node;
        for Judged { device, epoch, missed, commands_after, survived } in sessions {
            self.hold(&device, node, epoch);
            let Some(address) = self.addresses.get_mut(&device) else { continue };
            if address.epoch != epoch {
                continue;
            }
            self.disconnects.keep(&self.context, &device, epoch, survived);
            let lost = address.missed.is_some() && address.missed == missed;
            address.missed = missed;
            if lost {
                debug!(shard = %self.shard, %device, %epoch, "a desired patch was lost: the session is ended");
                let end = Delivery::End(EndReason::Gap);
                self.context.outbox.deliver(node, self.shard, &device, epoch, end);
            } else if let Some(after) = commands_after {
                let message = DeviceMsg::ResendCommands { to: node, epoch, after };
                self.actors.tell(&device, message);
            }
        }
    }

    fn led(&mut self, myself: &ActorRef<ShardMsg>, leadership: Leadership) {
        let was = std::mem::replace(&mut self.leadership, leadership);
        if was.serving && (!leadership.serving || was.term != leadership.term) {
            // Addresses of earlier terms are stale, and the device actors have no state to lose.
            self.addresses.clear();
            self.actors.stop_all();
        }
        // All shards of a group change together, so only the first one logs it.
        let span = self.context.group.span();
        if was.serving != leadership.serving && span.first() == Some(self.shard) {
            info!(group = %span.group(), term = leadership.term, serving = leadership.serving, "leadership");
        }
        if leadership.serving {
            self.context.begin_term(leadership.term);
            if !was.serving || was.term != leadership.term {
                self.actors.begin_term();
                for device in self.addresses.devices() {
                    self.actors.keep(device);
                }
                self.disconnects.look(&self.context);
                self.follow_time_regression();
                self.resume_wakeups();
            }
            self.mailbox_timer.set(myself, &self.context, LogTime::default());
        } else {
            self.disconnects.stop();
            self.mailbox_timer.stop();
        }
    }

    /// After the log's time went back, mailboxes may have timers that are years away. That is so if the next entry will set it
    /// back, or if an earlier leader did and may have ended before it had corrected all mailboxes.
    fn follow_time_regression(&mut self) {
        match state::stream(&*self.context.storage, self.shard) {
            Ok(stream) => {
                let is_ahead = stream.at.followed_by(self.context.clock.now()) < stream.at;
                if is_ahead || !stream.regressions.is_empty() {
                    self.mailbox_timer.count_anew(&self.context);
                }
            }
            Err(error) => drop(unreadable(&self.context.group, error)),
        }
    }

    /// Continues the broker's work of former leaders.
    fn resume_wakeups(&self) {
        let stream = state::stream(&*self.context.storage, self.shard);
        if stream.is_ok_and(|stream| stream.broker.is_some()) {
            self.wakeups.wake(Wakeup::Relay, self.shard);
            self.wakeups.wake(Wakeup::Timers, self.shard);
        }
    }

    fn sweep(&mut self) {
        self.actors.sweep(Instant::now());
        self.context.group.held().evict_unused();
    }
}

/// Tells the shard's actor who leads, until the group stops.
async fn follow(mut leadership: watch::Receiver<Leadership>, shard: ActorRef<ShardMsg>) {
    loop {
        let now = *leadership.borrow_and_update();
        if shard.send_message(ShardMsg::Leadership(now)).is_err()
            || leadership.changed().await.is_err()
        {
            return;
        }
    }
}

async fn tick(every: Duration, shard: ActorRef<ShardMsg>) {
    loop {
        tokio::time::sleep(every).await;
        if shard.send_message(ShardMsg::Sweep).is_err() {
            return;
        }
    }
}
