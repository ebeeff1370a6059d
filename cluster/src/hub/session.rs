//! The cluster's side of a connection: its epoch, its requests, and its end.
//!
//! If a connection ends without closing its session, the drop removes the session from this node and commits its end in the
//! background. If that fails, the shard's leader learns of the end from this node's next announcement (`sessions`).

use std::future::ready;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::Duration;

use drover_core::access::AuthenticatedDevice;
use drover_core::broker::Terms;
use drover_core::change::{Change, DeviceChange, Done, Message, Refusal, Sender};
use drover_core::delivery::Delivery;
use drover_core::device::{Channel, Subscriptions};
use drover_core::document::{Object, json_size};
use drover_core::ids::{
    CallId, CommandSequence, DeviceId, NodeId, Offset, SessionEpoch, ShardId, Version,
};
use drover_core::json;
use drover_core::mailbox::Settlement;
use drover_core::method::CallReport;
use drover_core::operations::{
    Answer as _, Appended, Connect, Connected, Disconnect, Interrupt, Join, JoinChild, Leave,
    Operation, PatchReported, SettleCommand, Subscribe, Telemetry, Unsubscribe,
};
use drover_core::twin::{Twin, check_reported};
use futures::StreamExt;
use futures::future::BoxFuture;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, timeout};
use tracing::debug;

use crate::admission::Holder;
use crate::error::{Error, unexpected};
use crate::hub::cluster::Cluster;
use crate::overload::back_off::patiently;
use crate::overload::commit_delay::Recency;
use crate::overload::queue::Rank;
use crate::overload::rate_limit::{RateLimit, check_rate};
use crate::overload::window::{BATCH, Turn};
use crate::sessions::table::Closed;
use crate::wire::publication::isolate;
use crate::wire::request::Urgency;

/// How many ends of dropped sessions may wait to be committed. Further ones are only announced.
pub(crate) const CLOSING_MAX: usize = 65_536;
/// How many ends are committed at the same time. They share the entries of their shards.
const CLOSING_TOGETHER: usize = 256;
/// Retries of a close that drops a will. If the close fails, the leader takes the session for lost and publishes the will.
const CLOSE_RETRIES: usize = 5;
const CLOSE_PAUSE: Duration = Duration::from_millis(500);
/// Outlasts an election. A node without a quorum must still let its devices go.
const INTERRUPT_WAIT_MAX: Duration = Duration::from_secs(5);
/// The longest id of a model (Digital Twins Definition Language). A longer one is not stored.
const MODEL_ID_BYTES_MAX: usize = 128;

/// Input for a new live connection of a device.
#[derive(Debug)]
pub struct OpenSession {
    pub authenticated: AuthenticatedDevice,
    pub clean_session: bool,
    /// The digital-twin model that the device claims to implement.
    pub model_id: Option<Box<str>>,
    /// Appended to the stream if the session is replaced, or ends without [`Session::close`].
    pub will: Option<Message>,
    /// For a connection of the broker. A back end's `authenticated` is its [hidden identity](DeviceId::client), with any etag.
    pub terms: Option<Terms>,
    /// A bounded queue of [`DELIVERIES_MAX`]. Boxed, so that an idle connection needs little memory. If the queue closes without
    /// a [`Delivery::End`], the connection was too slow: close it as well.
    pub deliveries: mpsc::Sender<Box<Delivery>>,
}

/// The live connection of a device, from its committed epoch until it is closed or replaced.
///
/// Requests go one at a time: a caller that waits for each answer before the next request has its changes applied in order, also
/// across a change of leader.
#[derive(Debug)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent of each other")]
pub struct Session {
    pub(crate) cluster: Cluster,
    pub(crate) shard: ShardId,
    pub(crate) device: DeviceId,
    epoch: SessionEpoch,
    is_resumed: bool,
    has_will: bool,
    pub(crate) is_gateway: bool,
    pub(crate) is_isolated: bool,
    subscriptions: Subscriptions,
    /// `None`: no rate limit is configured.
    pub(crate) rate_limit: Option<Arc<RateLimit>>,
    pub(crate) recency: Recency,
    /// Checkpoints that have failed, and may still be committed.
    pub(crate) failed_saves: AtomicU32,
    /// The end needs no further report.
    is_closed: AtomicBool,
    /// A gateway shares it with its children.
    is_interrupted: Arc<AtomicBool>,
}

impl Session {
    pub(crate) async fn open(cluster: &Cluster, request: OpenSession) -> Result<Self, Error> {
        let OpenSession { authenticated, clean_session, model_id, will, terms, deliveries } =
            request;
        let model_id = model_id.filter(|id| id.len() <= MODEL_ID_BYTES_MAX);
        let AuthenticatedDevice { device, credentials } = authenticated;
        let posted = terms.as_ref().and_then(|terms| terms.will.first()).map(|post| &post.message);
        let will_bytes = will.as_ref().or(posted).map(Message::bytes);
        // A will is stored like a message, so it counts as one.
        if let Some(bytes) = will_bytes {
            let rate_limit = cluster.shared.rate_limits.of(&device, Instant::now());
            check_rate(rate_limit.as_deref(), |it, now| it.spend(1, bytes, now))?;
        }
        let node = Some(cluster.shared.config.node);
        let lost_at = Some(cluster.nodes_without(&device)?);
        let known = cluster.known_presence(cluster.shard_of(&device)?, &device);
        let (known_epoch, former) = (Some(known.epoch), known.connected_since.and(known.node));
        let boot = |node| Some((node, cluster.shared.peers.recent_boot(node)?));
        let boots = Some(cluster.shared.members().into_iter().filter_map(boot).collect());
        let connect = Connect {
            credentials,
            clean_session,
            node,
            model_id,
            will,
            lost_at,
            known_epoch,
            boots,
        };
        let is_gateway = terms.as_ref().is_some_and(|terms| terms.is_gateway);
        let is_isolated = terms.as_ref().is_some_and(|terms| terms.is_isolated);
        let change = match terms {
            None => DeviceChange::from(connect),
            Some(mut terms) => {
                if is_isolated {
                    isolate(&mut terms.will);
                }
                terms.expiry_s = terms.expiry_s.min(cluster.session_expiry_s_max());
                Box::new(Join { connect, terms, shards: cluster.shard_count()? }).into()
            }
        };
        let mut session = Self::connect(cluster, device, change, former, deliveries).await?;
        (session.has_will, session.is_gateway) = (will_bytes.is_some(), is_gateway);
        session.is_isolated = is_isolated;
        Ok(session)
    }

    /// Opens a session for a child of this gateway, without subscriptions. The child must exist and be enabled.
    ///
    /// Its requests are refused once the gateway's session has ended. Close it with the gateway's.
    pub async fn open_child(
        &self,
        child: &DeviceId,
        deliveries: mpsc::Sender<Box<Delivery>>,
    ) -> Result<Self, Error> {
        if child.is_module() || child.gateway().as_ref() != Some(&self.device) {
            return Err(Refusal::not_found(child).into());
        }
        let join = JoinChild { gateway: self.epoch, node: self.cluster.shared.config.node };
        let mut session =
            Self::connect(&self.cluster, child.clone(), join.into(), None, deliveries).await?;
        session.is_interrupted = Arc::clone(&self.is_interrupted);
        Ok(session)
    }

    /// `former`: the node of the connection that this one replaces, if that is known.
    async fn connect(
        cluster: &Cluster,
        device: DeviceId,
        mut change: DeviceChange,
        former: Option<NodeId>,
        deliveries: mpsc::Sender<Box<Delivery>>,
    ) -> Result<Self, Error> {
        let shard = cluster.shard_of(&device)?;
        let rate_limit = cluster.shared.rate_limits.of(&device, Instant::now());
        let mut opened = cluster.shared.sessions.opening(shard, &device);
        if let Some(node) = former {
            cluster.check_nodes(vec![node], &mut change).await;
        }
        let turn = cluster.wait_for_turn(shard, &device, Some(Rank::Login), 1).await?;
        if opened.is_overtaken() {
            return Err(Error::Busy { what: format!("the login queue of {device}") });
        }
        let commit = || {
            opened.note_sent();
            Box::pin(cluster.commit_login(shard, &device, change))
        };
        let answer = cluster.in_turn(&device, Box::pin(ready(Ok(turn))), commit).await;
        let answer = answer.and_then(|done| Connected::from_done(done).ok_or(unexpected(shard)));
        if answer.as_ref().is_err_and(|error| !error.is_unknown()) {
            opened.settle();
        }
        let Connected { epoch, session_present, subscriptions } = answer?;
        let session = Self {
            cluster: cluster.clone(),
            shard,
            device,
            epoch,
            is_resumed: session_present,
            has_will: false,
            is_gateway: false,
            is_isolated: false,
            subscriptions,
            rate_limit,
            recency: Recency::default(),
            failed_saves: AtomicU32::new(0),
            is_closed: AtomicBool::new(false),
            is_interrupted: Arc::default(),
        };
        // A device that connects for one message wants to sleep again soon.
        session.flush();
        if opened.open(epoch, deliveries) {
            Ok(session)
        } else {
            let current = epoch.next();
            Err(Refusal::StaleSession { given: epoch, current }.into())
        }
    }

    pub fn device(&self) -> &DeviceId {
        &self.device
    }

    pub fn epoch(&self) -> SessionEpoch {
        self.epoch
    }

    pub fn is_isolated(&self) -> bool {
        self.is_isolated
    }

    /// Whether stored subscriptions were found, or a session of the broker was resumed.
    pub fn session_present(&self) -> bool {
        self.is_resumed
    }

    /// The subscriptions that were found when the session was opened.
    pub fn subscriptions(&self) -> &Subscriptions {
        &self.subscriptions
    }

    /// Adds subscriptions; answers with all of them. Success: durable on a majority.
    pub async fn subscribe(&self, subscriptions: Subscriptions) -> Result<Subscriptions, Error> {
        self.ask(Subscribe { epoch: self.epoch, subscriptions }).await
    }

    pub async fn unsubscribe(&self, channels: Vec<Channel>) -> Result<Subscriptions, Error> {
        if channels.contains(&Channel::DesiredPatches) {
            self.cluster.shared.sessions.stops_listening(self.shard, &self.device, self.epoch);
        }
        self.ask(Unsubscribe { epoch: self.epoch, channels }).await
    }

    /// Appends messages to the stream, all or none, in this order. Answers the offset of the first one. Success: fsynced on a
    /// majority.
    pub async fn append(&self, messages: Vec<Message>) -> Result<Offset, Error> {
        let (sender, rate_limit) = (Sender::Session(self.epoch), self.rate_limit.as_deref());
        self.cluster
            .append(self.shard, &self.device, sender, rate_limit, Some(self), messages)
            .await
    }

    /// Whether a batch of messages would have to wait for its turn.
    pub fn is_congested(&self) -> bool {
        let shared = &self.cluster.shared;
        shared.flow_control.window(shared.groups.group_of(self.shard)).is_full()
    }

    /// Waits for the turn of a batch. The caller can then include the messages that have arrived meanwhile.
    pub async fn turn(&self) -> Result<Turn, Error> {
        let wait = || self.cluster.wait_for_turn(self.shard, &self.device, None, BATCH);
        patiently(wait, || true).await
    }

    /// Like [`Self::append`], after [`Self::turn`].
    pub async fn append_in_turn(
        &self,
        turn: Turn,
        messages: Vec<Message>,
    ) -> Result<Offset, Error> {
        let Self { cluster, shard, device, .. } = self;
        check_rate(self.rate_limit.as_deref(), |it, now| it.take(&messages, now))?;
        let sender = Sender::Session(self.epoch);
        cluster.append_paid(*shard, device, sender, Some(self), Some(turn), messages).await
    }

    /// Exempts the message in progress, or one that follows soon, from the commit delay. Call it when other work waits behind it.
    pub fn flush(&self) {
        self.recency.touch();
    }

    /// The device's twin, linearizable.
    pub async fn twin(&self) -> Result<Twin, Error> {
        self.spend(0)?;
        let twin = || self.cluster.twin(&self.device);
        let twin = self.cluster.with_permit(self.shard, &self.device, twin).await?;
        self.charge(twin.json_size());
        let read = twin.desired.version;
        self.cluster.shared.sessions.has_read(self.shard, &self.device, self.epoch, read);
        Ok(twin)
    }

    /// Merges a patch into the reported properties; answers with the new version. Success: durable on a majority.
    pub async fn patch_reported(
        &self,
        expected: Option<Version>,
        patch: Object,
    ) -> Result<Version, Error> {
        self.spend(json_size(&patch))?;
        check_reported(&patch)?;
        let sender = Sender::Session(self.epoch);
        let patched = self.ask(PatchReported { sender, expected, patch }).await?;
        self.charge(patched.twin_bytes);
        Ok(patched.version)
    }

    /// Like [`Self::patch_reported`], for JSON text. It waits for the device's share of memory before it parses.
    pub async fn patch_reported_json(
        &self,
        expected: Option<Version>,
        text: &[u8],
    ) -> Result<Version, Error> {
        // The decoded log entry is a second copy.
        let bytes = 2 * json::footprint(text);
        let _memory = self.cluster.lease_json(|| Holder::device(&self.device), bytes).await?;
        let patch = json::parse_document(text)
            .map_err(|it| Error::Invalid { field: "patch".to_owned(), problem: it.problem })?;
        self.patch_reported(expected, patch).await
    }

    /// Settles a command that was sent over this connection. Success: durable on a majority; a command that is completed or
    /// rejected is never sent again (P3).
    pub async fn settle(
        &self,
        sequence: CommandSequence,
        settlement: Settlement,
    ) -> Result<(), Error> {
        self.ask(SettleCommand { epoch: self.epoch, sequence, settlement }).await
    }

    /// Reports the result of a call that was delivered to this connection: the device's answer, or that the call was not sent.
    /// The caller may have given up by now.
    pub async fn report_call(&self, call: CallId, report: CallReport) -> Result<(), Error> {
        self.cluster.report_call(self.shard, &self.device, self.epoch, call, report).await
    }

    /// Counts a request about the twin towards the device's rate.
    fn spend(&self, bytes: usize) -> Result<(), Error> {
        check_rate(self.rate_limit.as_deref(), |it, now| it.spend(1, bytes as u64, now))
    }

    fn charge(&self, bytes: u64) {
        if let Some(rate_limit) = &self.rate_limit {
            rate_limit.charge(bytes);
        }
    }

    async fn ask<O: Operation>(&self, operation: O) -> Result<O::Answer, Error> {
        self.recency.flush().await;
        self.cluster
            .with_permit(self.shard, &self.device, || self.cluster.ask(&self.device, operation))
            .await
    }

    /// Notes that the hub ends this connection for its own reasons. Closing the session then starts the device's grace period
    /// (P12). Do that before closing the socket, so that it precedes the next connection.
    pub fn interrupt(&self) {
        self.is_interrupted.store(true, Ordering::Relaxed);
    }

    /// Ends the session and drops its stored will. `will` is appended to the stream if the session is still the live one.
    pub async fn close(self, will: Option<Message>) -> Result<(), Error> {
        let drops_will = will.is_none();
        // The next login may overtake this end. That must not decide whether a will is published.
        let rank = (self.has_will || !drops_will).then_some(Rank::First);
        if self.has_will != drops_will && self.excuse() {
            return Ok(());
        }
        let change = Disconnect { epoch: self.epoch, will, is_lost: false };
        self.finish(change.into(), drops_will, rank).await
    }

    /// Ends a connection of the broker. `expiry_s` replaces that of its terms. A drop is like `end(true, None)`.
    pub async fn end(&self, publish_will: bool, expiry_s: Option<u32>) -> Result<(), Error> {
        if publish_will && expiry_s.is_none() && self.excuse() {
            return Ok(());
        }
        let expiry_s = expiry_s.map(|asked| asked.min(self.cluster.session_expiry_s_max()));
        let change = Leave { epoch: self.epoch, publish_will, expiry_s };
        self.finish(change.into(), !publish_will, Some(Rank::First)).await
    }

    /// Ends the session without a change if the hub has just kept the device waiting, which may be why it leaves (P12).
    ///
    /// The leader starts the grace period after the next announcement. Until then this node lags, which excuses a replacement too.
    fn excuse(&self) -> bool {
        let shared = &self.cluster.shared;
        // Then any client may have waited unread, at the door or for a thread. Other lag must not count: an excused end renews it.
        if shared.flow_control.delays_logins() {
            shared.sessions.note_late(self.shard, &self.device);
        }
        let is_excused = !shared.config.limits.reconnect_grace.is_zero()
            && !self.is_interrupted.load(Ordering::Relaxed)
            && shared.sessions.close_if_late(self.shard, &self.device, self.epoch);
        if is_excused {
            shared.flow_control.note_lag(self.shard);
            self.is_closed.store(true, Ordering::Relaxed);
        }
        is_excused
    }

    async fn finish(
        &self,
        change: DeviceChange,
        drops_will: bool,
        rank: Option<Rank>,
    ) -> Result<(), Error> {
        let closed = self.cluster.shared.sessions.close(self.shard, &self.device, self.epoch);
        if self.is_interrupted.load(Ordering::Relaxed) {
            // `closed` stays unsettled, so the leader learns from an announcement that the connection is gone.
            let noted = Box::pin(timeout(INTERRUPT_WAIT_MAX, async {
                let Self { cluster, device, .. } = self;
                let ask = || cluster.ask(device, Interrupt { epoch: self.epoch, survived: None });
                loop {
                    match cluster.with_permit(self.shard, device, ask).await {
                        // An interruption is idempotent.
                        Err(Error::LeaderLost { .. } | Error::Busy { .. }) => {
                            sleep(CLOSE_PAUSE).await;
                        }
                        noted => return noted,
                    }
                }
            }));
            return noted.await.unwrap_or(Err(Error::Timeout));
        }
        // From here on the change is in flight. If the caller gives up, the drop ends the session once more.
        let retries = if self.has_will && drops_will { CLOSE_RETRIES } else { 0 };
        let done = record_end(&self.cluster, closed, change, rank, retries).await;
        self.is_closed.store(true, Ordering::Relaxed);
        done
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        if *self.is_closed.get_mut() || self.excuse() {
            return;
        }
        let shared = &self.cluster.shared;
        let closed = shared.sessions.close(self.shard, &self.device, self.epoch);
        if !self.is_interrupted.load(Ordering::Relaxed) && shared.closing.try_send(closed).is_err()
        {
            debug!(device = %self.device, "the end of a session is announced: too many end at once");
        }
    }
}

/// Whether a change has one message, and changes neither a twin nor a session. Several messages are a backlog.
fn is_single_message(change: &DeviceChange) -> bool {
    if let DeviceChange::Publish(publish) = change {
        return publish.posts.iter().filter(|post| post.key.is_none()).count() == 1
            && publish.entries.is_empty()
            && publish.reported.is_empty()
            && publish.children.iter().flatten().all(|child| child.reported.is_empty());
    }
    matches!(change, DeviceChange::Telemetry(telemetry) if telemetry.messages.len() == 1)
}

async fn record_end(
    cluster: &Cluster,
    closed: Closed,
    change: DeviceChange,
    rank: Option<Rank>,
    mut retries: usize,
) -> Result<(), Error> {
    let shard = cluster.shard_of(closed.device())?;
    loop {
        let change = Change::Device(closed.device().clone(), change.clone());
        let waiter = closed.device();
        let turn = cluster.wait_for_turn(shard, waiter, rank, 1);
        let done = cluster.in_turn(waiter, turn, || cluster.change(shard, change)).await.map(drop);
        if matches!(done, Ok(()) | Err(Error::Refused(_))) {
            closed.settle();
            return done;
        }
        if retries == 0 || done == Err(Error::Stopping) {
            return done;
        }
        retries -= 1;
        sleep(CLOSE_PAUSE).await;
    }
}

/// Commits the ends of dropped sessions.
pub(crate) async fn close_dropped(cluster: Cluster, closing: mpsc::Receiver<Closed>) {
    let closing = tokio_stream::wrappers::ReceiverStream::new(closing);
    let cluster = Arc::new(cluster);
    closing
        .for_each_concurrent(CLOSING_TOGETHER, |closed| {
            let cluster = Arc::clone(&cluster);
            async move {
                let (device, epoch) = (closed.device().clone(), closed.epoch());
                let change = Disconnect { epoch, will: None, is_lost: true };
                let done = record_end(&cluster, closed, change.into(), Some(Rank::First), 0).await;
                if let Err(error) = done {
                    debug!(%device, %epoch, %error, "the end of a session could not be committed");
                }
            }
        })
        .await;
}

impl Cluster {
    /// Appends messages of a device, all or none, within its rate limit.
    pub(crate) async fn append(
        &self,
        shard: ShardId,
        device: &DeviceId,
        sender: Sender,
        rate_limit: Option<&RateLimit>,
        session: Option<&Session>,
        messages: Vec<Message>,
    ) -> Result<Offset, Error> {
        check_rate(rate_limit, |it, now| it.take(&messages, now))?;
        self.append_paid(shard, device, sender, session, None, messages).await
    }

    async fn append_paid(
        &self,
        shard: ShardId,
        device: &DeviceId,
        sender: Sender,
        session: Option<&Session>,
        turn: Option<Turn>,
        mut messages: Vec<Message>,
    ) -> Result<Offset, Error> {
        self.annotate(shard, device, messages.iter_mut().collect()).await?;
        let change = Telemetry { sender, messages }.into();
        let done = self.commit_messages(shard, device, session, turn, change).await?;
        Ok(Appended::from_done(done).ok_or_else(|| unexpected(shard))?.first)
    }

    /// Commits a change with messages of a device. Without a `turn` it waits for one, after the commit delay if that applies.
    pub(crate) async fn commit_messages(
        &self,
        shard: ShardId,
        device: &DeviceId,
        session: Option<&Session>,
        turn: Option<Turn>,
        change: DeviceChange,
    ) -> Result<Done, Error> {
        let of_requests;
        let recency: &Recency = if let Some(session) = session {
            &session.recency
        } else {
            of_requests = self.shared.commit_delay.recency_of(device);
            &of_requests
        };
        let (turn, urgency): (BoxFuture<'_, _>, _) = if let Some(turn) = turn {
            (Box::pin(ready(Ok(turn))), Urgency::Immediate)
        } else if is_single_message(&change) {
            let urgency = self.shared.commit_delay.hold(recency).await;
            (self.wait_for_turn(shard, device, None, 1), urgency)
        } else {
            recency.flush().await;
            (self.wait_for_turn(shard, device, None, BATCH), Urgency::Immediate)
        };
        let send = || self.change_with(shard, Change::Device(device.clone(), change), urgency);
        let done = self.in_turn(device, turn, send).await;
        // Quiet time counts from the answer, so that a slow commit does not make a busy sender look quiet.
        recency.touch();
        done
    }
}
