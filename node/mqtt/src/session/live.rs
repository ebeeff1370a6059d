//! An open connection: processes packets, sends requests to the cluster one by one, and queues replies.
//!
//! Only one request is in progress at a time, so that a device's changes are applied in their order. Packets that
//! arrive meanwhile wait, up to the limits of the window. Waiting telemetry is combined into one request. Replies are
//! sent in the order of their packets, and a PUBACK only after the cluster has confirmed the message (P1, P8).

use std::collections::VecDeque;
use std::time::Duration;

use drover_base::connack::ConnectReturnCode;
use drover_cluster::Error;
use drover_cluster::overload::back_off::{BACKOFF, patience};
use drover_cluster::sessions::DELIVERIES_MAX;
use drover_cluster::sessions::commands::is_settled;
use drover_cluster::wire::message::Content;
use drover_core::backoff::Backoff;
use drover_core::change::Message;
use drover_core::delivery::SentCommand;
use drover_core::device::{Channel, Qos, Subscriptions};
use drover_core::document::Object;
use drover_core::ids::{CommandSequence, DeviceId, SessionEpoch, Version};
use drover_core::mailbox::Settlement;
use drover_core::method::{Call, CallReport};
use drover_core::twin::Twin;
use drover_edge::azure_error;
use drover_edge::device::methods::method_report;
use drover_edge::device::twin::{TwinStatus, render_patch, render_twin, twin_status};
use drover_edge::properties::{InvalidMessage, Properties};
use tokio::time::Instant;

use super::commands::CommandQueue;
use super::packet_ids::PacketIds;
use super::work::{
    Ack, CallReported, Settle, Subscribe, Telemetry, TwinRequest, Unsubscribe, Work,
};
use super::{End, Fault, Now, Opened, Outcome, Outgoing, Request};
use crate::close::CloseReason;
use crate::codec::{Packet, Reply};
use crate::config::Config;
use crate::devicebound;
use crate::login::Terms;
use crate::packets::Publish;
use crate::status::{self, Remedy};
use crate::topics::{self, Publication};

/// The longest time without a packet, whatever keep-alive the client proposed (Azure IoT Hub: MQTT support).
const SILENCE_MAX: Duration = Duration::from_secs(1767);

/// The longest keep-alive for which [`SILENCE_MAX`] leaves the time that the standard demands.
pub(crate) const KEEP_ALIVE_MAX_S: u16 = (SILENCE_MAX.as_secs() * 2 / 3) as u16;

/// If this many packets wait to be sent, no more packets are accepted. That many small ones fill the buffer of a
/// socket.
const REPLIES_MAX: usize = 256;

/// Within this time before the expiry, the next check is at the expiry itself. Earlier, the next check is when half of
/// the remaining time is over: the wall clock may be set meanwhile, and it goes on while the machine is suspended.
const EXPIRY_NEAR: Duration = Duration::from_secs(30);

/// A client that hangs up after it has waited this long for a PUBACK has given up.
const PATIENCE_MIN: Duration = Duration::from_secs(5);

#[derive(Debug)]
pub(super) struct Live {
    device: DeviceId,
    epoch: SessionEpoch,
    subscriptions: Subscriptions,
    silence_max: Duration,
    model_id: Option<Box<str>>,
    /// Boxed, because few devices have one.
    will: Option<Box<Message>>,
    expires_s: u64,
    /// When to compare the expiry of the credential, or of a command, with the wall clock next.
    expiry_look: Instant,
    /// Received work that has not begun, in order.
    waiting: VecDeque<Work>,
    /// Work that is waiting or in progress, as it counts against the window.
    pending_messages: usize,
    pending_bytes: usize,
    in_flight: InFlight,
    /// So many messages are stored one by one, because they were too large together.
    unbatched: usize,
    throttle: Option<Box<Throttle>>,
    replies: VecDeque<Outgoing>,
    packet_ids: PacketIds,
    /// The newest desired version that was sent. Repeated and older versions are not sent again.
    desired_sent: Version,
    /// Patches that arrived while subscriptions were being changed.
    patches: VecDeque<(Version, Object)>,
    commands: CommandQueue,
    /// Number of failed twin requests, for their tracking ids.
    failures: u64,
    ending: Option<Ending>,
}

/// The request in progress.
#[derive(Debug)]
enum InFlight {
    Nothing,
    Telemetry(Vec<Telemetry>),
    ReadTwin(TwinRequest),
    PatchReported { request: TwinRequest, bytes: usize },
    Subscribe(Subscribe),
    Unsubscribe(Unsubscribe),
    Settle(Settle),
    ReportCall(CallReported),
}

/// Back-off for a request that the cluster had no room for.
#[derive(Debug, Clone, Copy)]
struct Throttle {
    since: Instant,
    backoff: Backoff,
    /// `None` while the request is tried again.
    retry: Option<Instant>,
}

/// The connection is ending; packets received before are still processed.
#[derive(Debug, Clone, Copy)]
struct Ending {
    reason: CloseReason,
    give_up: Instant,
}

impl Live {
    /// The first packet to send is CONNACK.
    pub(super) fn new(device: DeviceId, terms: Terms, opened: Opened, now: Now) -> Self {
        let accepted = Reply::Connack {
            session_present: opened.session_present,
            code: ConnectReturnCode::Accepted,
        };
        Self {
            device,
            epoch: opened.epoch,
            subscriptions: opened.subscriptions,
            silence_max: silence_max(terms.keep_alive_s),
            model_id: terms.model_id,
            will: terms.will.into_message().map(Box::new),
            expires_s: opened.expires_s,
            expiry_look: next_look(opened.expires_s, now),
            waiting: VecDeque::new(),
            pending_messages: 0,
            pending_bytes: 0,
            in_flight: InFlight::Nothing,
            unbatched: 0,
            throttle: None,
            replies: VecDeque::from([accepted.into()]),
            packet_ids: PacketIds::default(),
            desired_sent: Version::new(0),
            patches: VecDeque::new(),
            commands: CommandQueue::default(),
            failures: 0,
            ending: None,
        }
    }

    /// Whether packets can be accepted: the window is open, nothing is throttled, and the device reads its replies.
    pub(super) fn wants_packets(&self, config: &Config) -> bool {
        self.ending.is_none()
            && self.throttle.is_none()
            && self.pending_messages < config.window_messages
            && self.pending_bytes < config.window_bytes
            && self.replies.len() < REPLIES_MAX
    }

    pub(super) fn has_batch(&self) -> bool {
        let is_telemetry =
            |place: usize| matches!(self.waiting.get(place), Some(Work::Telemetry(_)));
        matches!(self.in_flight, InFlight::Nothing) && is_telemetry(0) && is_telemetry(1)
    }

    pub(super) fn has_backlog(&self) -> bool {
        !self.waiting.is_empty() || self.ending.is_some()
    }

    // ------------------------------------------------------------ packets

    pub(super) fn handle_packet(
        &mut self,
        packet: Packet,
        config: &Config,
        now: Instant,
    ) -> Result<(), End> {
        match packet {
            Packet::Publish { packet_id, publish } => {
                self.handle_publish(packet_id, &publish, now)?;
            }
            Packet::Puback(packet_id) => {
                self.packet_ids.release(packet_id);
                if let Some(sequence) = self.commands.acknowledge(packet_id) {
                    self.settle(sequence, Settlement::Complete);
                }
            }
            Packet::Subscribe { packet_id, filters } => {
                let filters = filters
                    .into_iter()
                    .map(|(filter, qos)| (topics::channel(&filter, &self.device), qos))
                    .collect();
                self.enqueue(Work::Subscribe(Subscribe { packet_id, filters }));
            }
            Packet::Unsubscribe { packet_id, filters } => {
                let channels = filters
                    .iter()
                    .filter_map(|filter| topics::channel(filter, &self.device))
                    .collect();
                self.enqueue(Work::Unsubscribe(Unsubscribe { packet_id, channels }));
            }
            Packet::Pingreq => self.replies.push_back(Reply::Pingresp.into()),
            Packet::Disconnect => self.end(CloseReason::Disconnected, now + config.drain_max),
            Packet::Connect(_) => return Err(CloseReason::Protocol.into()),
        }
        Ok(())
    }

    fn handle_publish(
        &mut self,
        packet_id: Option<u16>,
        publish: &Publish,
        now: Instant,
    ) -> Result<(), End> {
        let ack = packet_id.map(|packet_id| Ack { packet_id, received: now });
        let topic = publish.topic.as_str();
        let publication =
            topics::publication(topic, &self.device).ok_or_else(|| illegal_topic(topic))?;
        let work = match publication {
            Publication::Telemetry { bag } => {
                let message = self.message(bag, publish).map_err(Fault::from)?;
                Work::Telemetry(Telemetry { message, ack })
            }
            Publication::ReadTwin { request_id } => {
                Work::ReadTwin(TwinRequest { id: request_id.into(), ack })
            }
            Publication::PatchReported { request_id, expected } => Work::PatchReported {
                request: TwinRequest { id: request_id.into(), ack },
                expected,
                payload: publish.payload[..].into(),
            },
            Publication::MethodResponse { status, call } => {
                let report = method_report(status, &publish.payload);
                Work::ReportCall(CallReported { call, report, ack })
            }
        };
        self.enqueue(work);
        Ok(())
    }

    fn message(&self, bag: &str, publish: &Publish) -> Result<Message, InvalidMessage> {
        let mut properties = Properties::parse(bag)?;
        if publish.retain {
            properties.add_application("mqtt-retain", Some("true".into()));
        }
        if let Some(model_id) = &self.model_id {
            properties.add_system("dt-dataschema", model_id.to_string());
        }
        properties.with_body(&publish.payload)
    }

    fn enqueue(&mut self, work: Work) {
        self.pending_messages += 1;
        self.pending_bytes += work.bytes();
        self.waiting.push_back(work);
    }

    fn release(&mut self, bytes: usize) {
        self.pending_messages -= 1;
        self.pending_bytes -= bytes;
    }

    // ------------------------------------------------------------ requests

    pub(super) fn poll_request(&mut self, config: &Config, now: Now) -> Option<Request> {
        if !matches!(self.in_flight, InFlight::Nothing) {
            return self.retry(now.instant);
        }
        // Terminates, because each round removes an item.
        while let Some(work) = self.waiting.pop_front() {
            if let Some(request) = self.begin(work, config, now) {
                return Some(request);
            }
        }
        None
    }

    /// Starts an item of work. Returns `None` if it needs no request; then it has been answered.
    fn begin(&mut self, work: Work, config: &Config, now: Now) -> Option<Request> {
        match work {
            Work::Telemetry(first) => Some(self.begin_batch(first, config)),
            // A short request has a long answer, and a device that does not read must not pile them up.
            Work::ReadTwin(request) if self.unsent_bytes() >= config.window_bytes => {
                self.release(0);
                self.answer_error(&request, &Error::RateLimited, now.unix_ms).ok();
                None
            }
            Work::ReadTwin(request) => {
                self.in_flight = InFlight::ReadTwin(request);
                Some(Request::ReadTwin)
            }
            Work::PatchReported { request, expected, payload } => {
                self.in_flight = InFlight::PatchReported { request, bytes: payload.len() };
                Some(Request::PatchReported { expected, payload })
            }
            Work::ReportCall(reported) => self.begin_report(reported),
            Work::Subscribe(subscribe) => self.begin_subscribe(subscribe),
            Work::Unsubscribe(unsubscribe) => self.begin_unsubscribe(unsubscribe),
            Work::Settle(settle) => {
                self.in_flight = InFlight::Settle(settle);
                let Settle { sequence, settlement } = settle;
                Some(Request::Settle { sequence, settlement })
            }
        }
    }

    fn unsent_bytes(&self) -> usize {
        let bytes = |outgoing: &Outgoing| {
            if let Reply::Publish { payload, .. } = &outgoing.reply { payload.len() } else { 0 }
        };
        self.replies.iter().map(bytes).sum()
    }

    fn begin_report(&mut self, reported: CallReported) -> Option<Request> {
        let Some(call) = reported.call else {
            self.reported(&reported);
            return None;
        };
        let report = reported.report.clone();
        self.in_flight = InFlight::ReportCall(reported);
        Some(Request::ReportCall { call, report })
    }

    /// Combines waiting telemetry into one request, up to the limits of a batch. The first message is always included.
    fn begin_batch(&mut self, first: Telemetry, config: &Config) -> Request {
        let mut bytes = first.message.0.len();
        let mut batch = vec![first];
        while self.unbatched == 0
            && batch.len() < config.batch_messages
            && let Some(Work::Telemetry(next)) = self.waiting.front()
            && bytes + next.message.0.len() <= config.batch_bytes
            && let Some(Work::Telemetry(next)) = self.waiting.pop_front()
        {
            bytes += next.message.0.len();
            batch.push(next);
        }
        let messages = messages_of(&batch);
        self.in_flight = InFlight::Telemetry(batch);
        Request::Append(messages)
    }

    /// Subscriptions that exist already are durable, so they need no request.
    fn begin_subscribe(&mut self, subscribe: Subscribe) -> Option<Request> {
        let wanted = subscribe.wanted();
        if wanted.iter().all(|(channel, qos)| self.subscriptions.get(channel) == Some(qos)) {
            self.grant(&subscribe);
            return None;
        }
        self.in_flight = InFlight::Subscribe(subscribe);
        Some(Request::Subscribe(wanted))
    }

    fn begin_unsubscribe(&mut self, unsubscribe: Unsubscribe) -> Option<Request> {
        let is_held = |channel: &Channel| self.subscriptions.contains_key(channel);
        if !unsubscribe.channels.iter().any(is_held) {
            self.confirm_unsubscribe(&unsubscribe);
            return None;
        }
        let channels = unsubscribe.channels.clone();
        self.in_flight = InFlight::Unsubscribe(unsubscribe);
        Some(Request::Unsubscribe(channels))
    }

    /// Repeats a throttled request once its back-off is over.
    fn retry(&mut self, now: Instant) -> Option<Request> {
        let throttle = self.throttle.as_mut()?;
        throttle.retry.take_if(|retry| *retry <= now)?;
        match &self.in_flight {
            InFlight::Telemetry(batch) => Some(Request::Append(messages_of(batch))),
            InFlight::Subscribe(subscribe) => Some(Request::Subscribe(subscribe.wanted())),
            InFlight::Unsubscribe(unsubscribe) => {
                Some(Request::Unsubscribe(unsubscribe.channels.clone()))
            }
            InFlight::Settle(Settle { sequence, settlement }) => {
                Some(Request::Settle { sequence: *sequence, settlement: *settlement })
            }
            // Twin requests are not repeated: they are answered with an error status. A method's answer is not repeated
            // either, because its caller does not wait that long.
            InFlight::Nothing
            | InFlight::ReadTwin(_)
            | InFlight::PatchReported { .. }
            | InFlight::ReportCall(_) => None,
        }
    }

    // ------------------------------------------------------------ outcomes

    pub(super) fn handle_outcome(
        &mut self,
        outcome: Outcome,
        config: &Config,
        now: Now,
    ) -> Result<(), CloseReason> {
        let in_flight = std::mem::replace(&mut self.in_flight, InFlight::Nothing);
        match (in_flight, outcome) {
            (InFlight::Telemetry(batch), Outcome::Appended(Ok(_))) => self.stored(batch),
            (InFlight::Telemetry(batch), Outcome::Appended(Err(Error::Invalid { .. })))
                if batch.len() > 1 =>
            {
                self.unbatched = batch.len();
                for telemetry in batch.into_iter().rev() {
                    self.waiting.push_front(Work::Telemetry(telemetry));
                }
            }
            (InFlight::ReadTwin(request), Outcome::Twin(read)) => {
                self.release(0);
                self.answer_read(&request, read, now.unix_ms)?;
            }
            (InFlight::PatchReported { request, bytes }, Outcome::Reported(reported)) => {
                self.release(bytes);
                self.answer_patch(&request, reported, now.unix_ms)?;
            }
            (InFlight::Subscribe(subscribe), Outcome::Subscribed(Ok(subscriptions))) => {
                self.subscriptions = subscriptions;
                self.grant(&subscribe);
            }
            (InFlight::Unsubscribe(unsubscribe), Outcome::Subscribed(Ok(subscriptions))) => {
                self.subscriptions = subscriptions;
                self.confirm_unsubscribe(&unsubscribe);
            }
            // If the report failed, the caller of the method gets a timeout.
            (InFlight::ReportCall(reported), Outcome::CallReported(_)) => self.reported(&reported),
            (InFlight::Settle(_), Outcome::Settled(settled)) if is_settled(&settled) => {
                self.release(0);
            }
            (
                in_flight,
                Outcome::Appended(Err(error))
                | Outcome::Subscribed(Err(error))
                | Outcome::Settled(Err(error)),
            ) => {
                return self.postpone(in_flight, &error, config, now.instant);
            }
            // The outcome does not belong to the request, so nothing after it could be trusted.
            (_, _) => return Err(CloseReason::UnknownOutcome),
        }
        self.throttle = None;
        self.flush_patches()
    }

    fn stored(&mut self, batch: Vec<Telemetry>) {
        self.unbatched = self.unbatched.saturating_sub(1);
        for telemetry in batch {
            self.release(telemetry.message.0.len());
            self.acknowledge(telemetry.ack);
        }
    }

    /// The number of messages of QoS 0 that wait or are in progress.
    pub(super) fn unstored_at_qos_0(&self) -> usize {
        let is_waiting =
            |work: &&Work| matches!(work, Work::Telemetry(Telemetry { ack: None, .. }));
        let waiting = self.waiting.iter().filter(is_waiting).count();
        let InFlight::Telemetry(batch) = &self.in_flight else { return waiting };
        waiting + batch.iter().filter(|telemetry| telemetry.ack.is_none()).count()
    }

    /// Whether the client has waited long, and only for messages that it will send again after a hang-up.
    pub(super) fn is_overdue(&self, now: Instant, unread: Duration) -> bool {
        let batch = match &self.in_flight {
            InFlight::Telemetry(batch) => &batch[..],
            InFlight::Nothing => &[],
            InFlight::ReadTwin(_)
            | InFlight::PatchReported { .. }
            | InFlight::Subscribe(_)
            | InFlight::Unsubscribe(_)
            | InFlight::Settle(_)
            | InFlight::ReportCall(_) => return false,
        };
        let ack_of = |work: &Work| if let Work::Telemetry(it) = work { it.ack } else { None };
        let mut acks = batch.iter().map(|it| it.ack).chain(self.waiting.iter().map(ack_of));
        acks.next().flatten().is_some_and(|first| unread.max(now - first.received) >= PATIENCE_MIN)
            && acks.all(|ack| ack.is_some())
    }

    fn acknowledge(&mut self, ack: Option<Ack>) {
        let Some(Ack { packet_id, received }) = ack else { return };
        self.replies.push_back(Outgoing {
            reply: Reply::Puback(packet_id),
            received: Some(received),
            expires_ms: None,
        });
    }

    fn grant(&mut self, subscribe: &Subscribe) {
        self.release(0);
        let reply = Reply::Suback { packet_id: subscribe.packet_id, granted: subscribe.granted() };
        self.replies.push_back(reply.into());
    }

    fn confirm_unsubscribe(&mut self, unsubscribe: &Unsubscribe) {
        self.release(0);
        self.replies.push_back(Reply::Unsuback(unsubscribe.packet_id).into());
    }

    /// Retries a request that the cluster had no room for, with growing back-off. No packets are read meanwhile.
    fn postpone(
        &mut self,
        in_flight: InFlight,
        error: &Error,
        config: &Config,
        now: Instant,
    ) -> Result<(), CloseReason> {
        // Even if the connection ends, because its unstored messages are counted then.
        self.in_flight = in_flight;
        if let Remedy::Close(reason) = status::remedy(error) {
            return Err(reason);
        }
        let (since, mut backoff) =
            self.throttle.as_ref().map_or((now, BACKOFF), |it| (it.since, it.backoff));
        if now >= since + patience(error, config.backlog_max) {
            return Err(CloseReason::Throttled);
        }
        let retry = Some(now + backoff.next_delay());
        self.throttle = Some(Box::new(Throttle { since, backoff, retry }));
        Ok(())
    }

    // ------------------------------------------------------------ twins

    fn answer_read(
        &mut self,
        request: &TwinRequest,
        read: Result<Box<Twin>, Error>,
        unix_ms: u64,
    ) -> Result<(), CloseReason> {
        match read {
            Ok(twin) => {
                self.acknowledge(request.ack);
                let topic = topics::twin_response(200, &request.id, None);
                self.publish(Channel::TwinResponses, topic, || render_twin(*twin));
                Ok(())
            }
            Err(error) => self.answer_error(request, &error, unix_ms),
        }
    }

    fn answer_patch(
        &mut self,
        request: &TwinRequest,
        reported: Result<Version, Error>,
        unix_ms: u64,
    ) -> Result<(), CloseReason> {
        match reported {
            Ok(version) => {
                self.acknowledge(request.ack);
                let topic = topics::twin_response(204, &request.id, Some(version));
                self.publish(Channel::TwinResponses, topic, Vec::new);
                Ok(())
            }
            Err(error) => self.answer_error(request, &error, unix_ms),
        }
    }

    fn answer_error(
        &mut self,
        request: &TwinRequest,
        error: &Error,
        unix_ms: u64,
    ) -> Result<(), CloseReason> {
        if let Error::Refused(refusal) = error
            && let Some(reason) = status::ended_by(refusal)
        {
            return Err(reason);
        }
        self.fail_twin(request, twin_status(error), &error.to_string(), unix_ms);
        Ok(())
    }

    fn fail_twin(
        &mut self,
        request: &TwinRequest,
        status: TwinStatus,
        message: &str,
        unix_ms: u64,
    ) {
        self.acknowledge(request.ack);
        self.failures += 1;
        let tracking_id = format!("{}-{}-{}", self.device, self.epoch, self.failures);
        let topic = topics::twin_response(status.status, &request.id, None);
        self.publish(Channel::TwinResponses, topic, || {
            azure_error::body(status.error_code, message, &tracking_id, unix_ms)
        });
    }

    pub(super) fn handle_desired(
        &mut self,
        version: Version,
        patch: Object,
    ) -> Result<(), CloseReason> {
        if !self.is_changing_subscriptions() {
            return self.send_desired(version, patch);
        }
        if self.patches.len() >= DELIVERIES_MAX {
            return Err(CloseReason::Gap);
        }
        self.patches.push_back((version, patch));
        Ok(())
    }

    // ------------------------------------------------------------ methods

    /// Sends a call to a subscribed device once, at the granted QoS. A call that cannot be sent is reported as not
    /// sent.
    pub(super) fn handle_call(&mut self, call: &Call) {
        let listens = self.subscriptions.contains_key(&Channel::Methods);
        if !listens || self.ending.is_some() || self.replies.len() >= REPLIES_MAX {
            let (call, report) = (Some(call.id), CallReport::NotSent);
            return self.enqueue(Work::ReportCall(CallReported { call, report, ack: None }));
        }
        let topic = topics::method_call(&call.name, call.id);
        self.publish(Channel::Methods, topic, || call.payload.to_vec());
        if let Some(published) = self.replies.back_mut() {
            published.expires_ms = Some(call.expires.get());
        }
    }

    fn reported(&mut self, reported: &CallReported) {
        self.release(reported.bytes());
        self.acknowledge(reported.ack);
    }

    // ------------------------------------------------------------ commands

    pub(super) fn handle_command(&mut self, sent: Box<SentCommand>) -> Result<(), CloseReason> {
        self.commands.push(sent).map_err(|_| CloseReason::Unread)
    }

    fn settle(&mut self, sequence: CommandSequence, settlement: Settlement) {
        self.enqueue(Work::Settle(Settle { sequence, settlement }));
    }

    /// The next command to send, once all replies are sent. `None` if the device is not subscribed, or while
    /// subscriptions are changing.
    fn next_command(&mut self, now: Now) -> Option<Outgoing> {
        if self.is_changing_subscriptions() {
            return None;
        }
        let Some(qos) = self.subscriptions.get(&Channel::Commands).copied() else {
            self.commands.stop();
            return None;
        };
        // Terminates, because each round removes a command.
        while let Some(sent) = self.commands.unsent.next(now.unix_ms) {
            let (sequence, dup) = (sent.command.sequence, sent.command.deliveries > 1);
            let Some((topic, payload)) = rendered(&self.device, sent) else {
                self.commands.drop_next();
                self.settle(sequence, Settlement::Reject);
                continue;
            };
            let packet_id = match qos {
                Qos::AtLeastOnce => Some(self.packet_ids.allocate()?),
                Qos::AtMostOnce => None,
            };
            if let Some(packet_id) = packet_id {
                self.commands.open_next(packet_id);
            } else {
                self.commands.drop_next();
                self.settle(sequence, Settlement::Complete);
            }
            return Some(Reply::Publish { topic, packet_id, dup, payload }.into());
        }
        if let Some(wait) = self.commands.unsent.held_for(now.unix_ms) {
            self.expiry_look = self.expiry_look.min(now.instant + wait);
        }
        None
    }

    fn is_changing_subscriptions(&self) -> bool {
        matches!(self.in_flight, InFlight::Subscribe(_) | InFlight::Unsubscribe(_))
    }

    fn flush_patches(&mut self) -> Result<(), CloseReason> {
        while let Some((version, patch)) = self.patches.pop_front() {
            self.send_desired(version, patch)?;
        }
        Ok(())
    }

    /// Sends a desired patch, unless this version or a newer one was sent: the cluster may repeat patches or send them
    /// out of order.
    fn send_desired(&mut self, version: Version, patch: Object) -> Result<(), CloseReason> {
        if version <= self.desired_sent {
            return Ok(());
        }
        if self.replies.len() >= REPLIES_MAX + DELIVERIES_MAX {
            return Err(CloseReason::Unread);
        }
        self.desired_sent = version;
        let topic = topics::desired_patch(version);
        self.publish(Channel::DesiredPatches, topic, || render_patch(patch, version));
        Ok(())
    }

    /// Publishes to the device at the granted QoS, if it is subscribed to the channel.
    fn publish(&mut self, channel: Channel, topic: String, payload: impl FnOnce() -> Vec<u8>) {
        let packet_id = match self.subscriptions.get(&channel) {
            None => return,
            Some(Qos::AtMostOnce) => None,
            Some(Qos::AtLeastOnce) => self.packet_ids.allocate(),
        };
        self.replies
            .push_back(Reply::Publish { topic, packet_id, dup: false, payload: payload() }.into());
    }

    // ------------------------------------------------------------ time and the end

    pub(super) fn deadline(&self, last_contact: Instant) -> Instant {
        let silence = last_contact + self.silence_max;
        let retry = self.throttle.as_ref().and_then(|throttle| throttle.retry);
        let give_up = self.ending.map(|ending| ending.give_up);
        let next = silence.min(self.expiry_look);
        [retry, give_up].into_iter().flatten().fold(next, Instant::min)
    }

    pub(super) fn handle_time(
        &mut self,
        last_contact: Instant,
        now: Now,
    ) -> Result<(), CloseReason> {
        if self.expires_s.saturating_mul(1000) <= now.unix_ms {
            return Err(CloseReason::TokenExpired);
        }
        if now.instant >= self.expiry_look {
            self.expiry_look = next_look(self.expires_s, now);
        }
        if let Some(ending) = self.ending.filter(|ending| now.instant >= ending.give_up) {
            return Err(ending.reason);
        }
        if now.instant >= last_contact + self.silence_max {
            return Err(CloseReason::KeepAlive);
        }
        Ok(())
    }

    /// Accepts no more packets. Those received before are still processed.
    pub(super) fn end(&mut self, reason: CloseReason, give_up: Instant) {
        self.ending.get_or_insert(Ending { reason, give_up });
    }

    /// Why the connection has ended, once all received packets are processed.
    pub(super) fn ended(&self) -> Option<CloseReason> {
        let is_done = self.waiting.is_empty() && matches!(self.in_flight, InFlight::Nothing);
        self.ending.filter(|_| is_done).map(|ending| ending.reason)
    }

    pub(super) fn poll_reply(&mut self, now: Now) -> Option<Outgoing> {
        while let Some(outgoing) = self.replies.pop_front() {
            if !outgoing.has_expired(now) {
                return Some(outgoing);
            }
            if let Reply::Publish { packet_id: Some(id), .. } = outgoing.reply {
                self.packet_ids.release(id);
            }
        }
        self.next_command(now)
    }

    pub(super) fn into_rest(self) -> (Option<Message>, VecDeque<Outgoing>) {
        (self.will.map(|will| *will), self.replies)
    }

    pub(super) fn release_memory(&mut self) {
        if self.waiting.is_empty() {
            self.waiting = VecDeque::new();
        }
        if self.replies.is_empty() {
            self.replies = VecDeque::new();
        }
        if self.patches.is_empty() {
            self.patches = VecDeque::new();
        }
        self.commands.release_memory();
    }
}

/// The topic and payload of a command. `None` if they do not fit into a packet.
fn rendered(device: &DeviceId, sent: &SentCommand) -> Option<(String, Vec<u8>)> {
    let content = Content::decode(sent.message.clone()).ok()?;
    let topic = devicebound::topic(device, &sent.command, &content)?;
    Some((topic, content.body.to_vec()))
}

/// One and a half times the keep-alive. A keep-alive of 0 means [`SILENCE_MAX`].
pub(crate) fn silence_max(keep_alive_s: u16) -> Duration {
    match keep_alive_s {
        0 => SILENCE_MAX,
        seconds => SILENCE_MAX.min(Duration::from_millis(1500 * u64::from(seconds))),
    }
}

/// The log needs only the beginning of the topic.
pub(super) fn illegal_topic(topic: &str) -> Fault {
    const CHARACTERS_MAX: usize = 80;
    Fault::Topic(topic.chars().take(CHARACTERS_MAX).collect::<String>().into())
}

/// When to compare the expiry with the wall clock next.
fn next_look(expires_s: u64, now: Now) -> Instant {
    let left = Duration::from_millis(expires_s.saturating_mul(1000).saturating_sub(now.unix_ms));
    if left <= EXPIRY_NEAR { now.instant + left } else { now.instant + SILENCE_MAX.min(left / 2) }
}

fn messages_of(batch: &[Telemetry]) -> Vec<Message> {
    batch.iter().map(|telemetry| telemetry.message.clone()).collect()
}
