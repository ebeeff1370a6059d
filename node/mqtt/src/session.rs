//! The state machine of an MQTT connection. Packets, outcomes of requests and deliveries go in; packets and requests
//! come out.
//!
//! It does no I/O and reads no clock: `connection` moves bytes between it, the socket and the cluster. This file has
//! the life cycle: CONNECT comes first and once, nothing is processed before CONNACK, silent clients are disconnected.
//! [`live`] handles the packets of an open connection, and [`registering`] those of a device that registers by itself.
//! The cluster decides whether a change is allowed.

mod commands;
mod live;
mod packet_ids;
mod registering;
#[cfg(test)]
mod tests;
mod work;

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use drover_base::clock::has_stalled;
use drover_base::connack::ConnectReturnCode;
use drover_cluster::Error;
use drover_core::change::Message;
use drover_core::delivery::Delivery;
use drover_core::device::{Channel, Subscriptions};
use drover_core::ids::{CallId, CommandSequence, DeviceId, SessionEpoch, Version};
use drover_core::mailbox::Settlement;
use drover_core::method::CallReport;
use drover_core::twin::Twin;
use tokio::time::Instant;

use self::live::Live;
pub(crate) use self::live::{KEEP_ALIVE_MAX_S, silence_max};

pub use self::registering::Claim;
use self::registering::Registering;
use super::close::CloseReason;
use super::codec::{self, Expects, Packet, Reply};
use super::config::Config;
use super::login::{self, DroppedWill, Login, Terms};
use super::packets::Connect;
use super::status;
use drover_edge::auth::OpenError;
use drover_edge::auth::provisioning::{Answer, Question};
use drover_edge::properties::InvalidMessage;

/// The time of an input. `instant` is for deadlines, `unix_ms` for comparison with times that clients sent.
#[derive(Debug, Clone, Copy)]
pub struct Now {
    pub instant: Instant,
    pub unix_ms: u64,
}

/// A request to the cluster. Only one is in progress at a time.
#[derive(Debug, Clone, PartialEq)]
pub enum Request {
    /// Check the credential, and make this the live connection of the device.
    Open(Login),
    Append(Vec<Message>),
    ReadTwin,
    PatchReported {
        expected: Option<Version>,
        payload: Box<[u8]>,
    },
    Subscribe(Subscriptions),
    Unsubscribe(Vec<Channel>),
    Settle {
        sequence: CommandSequence,
        settlement: Settlement,
    },
    ReportCall {
        call: CallId,
        report: CallReport,
    },
    /// Answer a device that registers by itself.
    Provision(Arc<Claim>, Question),
}

/// The outcome of a request.
#[derive(Debug)]
pub enum Outcome {
    Opened(Result<Opened, OpenError>),
    /// The number of messages.
    Appended(Result<u64, Error>),
    Twin(Result<Box<Twin>, Error>),
    Reported(Result<Version, Error>),
    /// After either change of subscriptions: the complete new set.
    Subscribed(Result<Subscriptions, Error>),
    Settled(Result<(), Error>),
    CallReported(Result<(), Error>),
    Provisioned(Answer),
}

/// A connection that has become the live connection of its device.
#[derive(Debug, Clone, PartialEq)]
pub struct Opened {
    pub epoch: SessionEpoch,
    pub session_present: bool,
    pub subscriptions: Subscriptions,
    /// When the credential expires, in seconds since 1970.
    pub expires_s: u64,
}

/// A mistake of the client, for the log. The client will repeat it, so an operator has to correct it.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Fault {
    #[error("the client sent no CONNECT within {0:?}")]
    Silence(Duration),
    #[error(transparent)]
    Packet(#[from] codec::Error),
    #[error(transparent)]
    Login(#[from] login::Refused),
    #[error("the device may not publish to {0:?}")]
    Topic(Box<str>),
    #[error(transparent)]
    Message(#[from] InvalidMessage),
}

impl Fault {
    /// The return code that the client gets, if it gets one.
    pub fn code(&self) -> Option<ConnectReturnCode> {
        match self {
            Self::Login(refused) => Some(refused.problem.code()),
            Self::Packet(codec::Error::UnsupportedLevel { .. }) => {
                Some(ConnectReturnCode::UnacceptableProtocolVersion)
            }
            Self::Silence(_) | Self::Packet(_) | Self::Topic(_) | Self::Message(_) => None,
        }
    }
}

/// The end of a connection, with the client's mistake if that was the reason.
#[derive(Debug)]
struct End {
    reason: CloseReason,
    fault: Option<Fault>,
}

impl From<Fault> for End {
    fn from(fault: Fault) -> Self {
        let reason = match fault {
            Fault::Silence(_) => CloseReason::ConnectTimeout,
            Fault::Packet(_) => CloseReason::Protocol,
            Fault::Login(_) => CloseReason::ConnectRefused,
            Fault::Topic(_) | Fault::Message(_) => CloseReason::IllegalPublish,
        };
        Self { reason, fault: Some(fault) }
    }
}

impl From<CloseReason> for End {
    fn from(reason: CloseReason) -> Self {
        Self { reason, fault: None }
    }
}

/// A packet to send.
#[derive(Debug, PartialEq, Eq)]
pub struct Outgoing {
    pub reply: Reply,
    /// When the acknowledged packet was received; set for PUBACKs.
    pub received: Option<Instant>,
    /// When the caller stops waiting, in milliseconds since 1970; set for method calls.
    pub expires_ms: Option<u64>,
}

impl Outgoing {
    fn has_expired(&self, now: Now) -> bool {
        self.expires_ms.is_some_and(|at| at <= now.unix_ms)
    }
}

impl From<Reply> for Outgoing {
    fn from(reply: Reply) -> Self {
        Self { reply, received: None, expires_ms: None }
    }
}

/// The state machine of one connection.
#[derive(Debug)]
pub struct Session {
    config: Arc<Config>,
    phase: Phase,
    /// When the last packet was received.
    last_contact: Instant,
}

#[derive(Debug)]
enum Phase {
    /// Waits for CONNECT and accepts nothing else.
    Silent,
    /// `claim` is `None` once the request was polled.
    Opening(Box<Opening>),
    Live(Box<Live>),
    Registering(Box<Registering>),
    Closed(Box<Closed>),
}

#[derive(Debug)]
struct Opening {
    claim: Option<Login>,
    device: DeviceId,
    terms: Terms,
}

/// What remains after the end of a connection: the last packets, and the will if it is to be published.
#[derive(Debug)]
struct Closed {
    end: End,
    will: Option<Message>,
    replies: VecDeque<Outgoing>,
    /// Messages of QoS 0 that were not known to be stored.
    lost: usize,
}

impl Session {
    pub fn new(config: Arc<Config>, now: Now) -> Self {
        Self { config, phase: Phase::Silent, last_contact: now.instant }
    }

    /// The packets that are accepted now.
    pub fn expects(&self) -> Expects {
        match self.phase {
            Phase::Silent => Expects::Connect,
            Phase::Opening(_) | Phase::Live(_) | Phase::Registering(_) | Phase::Closed(_) => {
                Expects::Anything
            }
        }
    }

    /// Whether a packet can be processed now. Between CONNECT and CONNACK none can, so the bytes are left unread.
    pub fn wants_packets(&self) -> bool {
        match &self.phase {
            Phase::Silent => true,
            Phase::Opening(_) | Phase::Closed(_) => false,
            Phase::Live(live) => live.wants_packets(&self.config),
            Phase::Registering(registering) => registering.wants_packets(),
        }
    }

    /// Whether other work, or the end of the connection, waits for the request in progress.
    pub fn has_backlog(&self) -> bool {
        matches!(&self.phase, Phase::Live(live) if live.has_backlog())
    }

    /// Whether several messages wait for the next request. More can join them until that is polled.
    pub fn has_batch(&self) -> bool {
        matches!(&self.phase, Phase::Live(live) if live.has_batch())
    }

    /// When the CONNECT arrived, while the cluster is opening the session.
    pub fn opening_since(&self) -> Option<Instant> {
        matches!(self.phase, Phase::Opening(_)).then_some(self.last_contact)
    }

    /// Why the connection has ended, if it has. Packets from [`Session::poll_reply`] must still be sent.
    pub fn closed(&self) -> Option<CloseReason> {
        match &self.phase {
            Phase::Closed(closed) => Some(closed.end.reason),
            Phase::Silent | Phase::Opening(_) | Phase::Live(_) | Phase::Registering(_) => None,
        }
    }

    /// The client's mistake, if the connection has ended because of one that the session found.
    pub fn fault(&self) -> Option<&Fault> {
        match &self.phase {
            Phase::Closed(closed) => closed.end.fault.as_ref(),
            Phase::Silent | Phase::Opening(_) | Phase::Live(_) | Phase::Registering(_) => None,
        }
    }

    /// The number of messages of QoS 0 that were not known to be stored when the connection ended.
    pub fn lost_messages(&self) -> usize {
        match &self.phase {
            Phase::Closed(closed) => closed.lost,
            Phase::Silent | Phase::Opening(_) | Phase::Live(_) | Phase::Registering(_) => 0,
        }
    }

    /// Why the will of the connecting device will not be published.
    pub fn dropped_will(&self) -> Option<DroppedWill> {
        match &self.phase {
            Phase::Opening(opening) => opening.terms.will.dropped(),
            Phase::Silent | Phase::Live(_) | Phase::Registering(_) | Phase::Closed(_) => None,
        }
    }

    /// The will to be published now that the connection has ended.
    pub fn take_will(&mut self) -> Option<Message> {
        match &mut self.phase {
            Phase::Closed(closed) => closed.will.take(),
            Phase::Silent | Phase::Opening(_) | Phase::Live(_) | Phase::Registering(_) => None,
        }
    }

    // ------------------------------------------------------------ inputs

    /// Call it only while [`Session::wants_packets`] returns true.
    pub fn handle_packet(&mut self, packet: Packet, now: Now) {
        self.last_contact = now.instant;
        let taken = match (&mut self.phase, packet) {
            (Phase::Silent, Packet::Connect(connect)) => {
                self.claim(&connect);
                Ok(())
            }
            (Phase::Live(live), packet) => live.handle_packet(packet, &self.config, now.instant),
            (Phase::Registering(registering), packet) => registering.handle_packet(packet),
            (Phase::Silent | Phase::Opening(_), _) => Err(CloseReason::Protocol.into()),
            (Phase::Closed(_), _) => Ok(()),
        };
        self.close_if(taken);
    }

    /// Received bytes are not a valid packet.
    pub fn handle_malformed(&mut self, error: codec::Error) {
        let fault = Fault::from(error);
        let reply = match (&self.phase, &fault) {
            (Phase::Silent, Fault::Packet(codec::Error::UnsupportedLevel { level: 5 })) => {
                Some(Reply::ConnackVersion5)
            }
            (Phase::Silent, _) => fault.code().map(refusal),
            _ => None,
        };
        self.close_with(fault.into(), reply);
    }

    /// The socket was closed or has failed. Packets received before are still processed, unless the client has given them up.
    ///
    /// `unread`: how long the last bytes had waited in the socket.
    pub fn handle_hang_up(&mut self, now: Now, unread: Duration) {
        if matches!(&self.phase, Phase::Live(live) if live.is_overdue(now.instant, unread)) {
            self.close(CloseReason::Lost);
        }
        self.end(CloseReason::Lost, now);
    }

    pub fn handle_outcome(&mut self, outcome: Outcome, now: Now) {
        let handled = match (&mut self.phase, outcome) {
            (Phase::Opening(_), Outcome::Opened(opened)) => {
                self.open(opened, now);
                Ok(())
            }
            (Phase::Live(live), outcome) => live.handle_outcome(outcome, &self.config, now),
            (Phase::Registering(registering), Outcome::Provisioned(answer)) => {
                self.last_contact = now.instant;
                if let Err((reason, reply)) = registering.handle_answer(answer) {
                    self.close_with(reason.into(), Some(reply));
                }
                Ok(())
            }
            (Phase::Silent | Phase::Opening(_) | Phase::Registering(_) | Phase::Closed(_), _) => {
                Ok(())
            }
        };
        self.close_if(handled);
    }

    /// `None`: the cluster has dropped the connection, because it could not deliver something.
    pub fn handle_delivery(&mut self, delivery: Option<Delivery>) {
        let handled = match (&mut self.phase, delivery) {
            (_, None) => Err(CloseReason::Gap),
            (_, Some(Delivery::End(reason))) => Err(reason.into()),
            (Phase::Live(live), Some(Delivery::Desired { version, patch })) => {
                live.handle_desired(version, patch)
            }
            (Phase::Live(live), Some(Delivery::Command(sent))) => live.handle_command(sent),
            (Phase::Live(live), Some(Delivery::Call(call))) => {
                live.handle_call(&call);
                Ok(())
            }
            (
                Phase::Silent | Phase::Opening(_) | Phase::Registering(_) | Phase::Closed(_),
                Some(_),
            ) => Ok(()),
        };
        self.close_if(handled);
    }

    /// The node is stopping. Packets received before are still processed, so that their PUBACKs are sent.
    pub fn handle_stop(&mut self, now: Now) {
        self.end(CloseReason::Stopping, now);
    }

    /// Closes the connection for a reason that was found elsewhere, such as a device that does not read.
    pub fn handle_failure(&mut self, reason: CloseReason) {
        self.close(reason);
    }

    /// Restarts the keep-alive timer if this node has stalled past the deadline: packets may wait unread.
    pub fn excuse_stall(&mut self, now: Now) {
        if self.deadline().is_some_and(|deadline| has_stalled(deadline, now.instant)) {
            self.last_contact = now.instant;
        }
    }

    /// Call it when [`Session::deadline`] has passed.
    pub fn handle_time(&mut self, now: Now) {
        let is_reading = self.wants_packets();
        let checked = match &mut self.phase {
            Phase::Silent if now.instant >= self.last_contact + self.config.connect_timeout => {
                let fault = Fault::Silence(self.config.connect_timeout);
                return self.close_with(fault.into(), None);
            }
            Phase::Live(live) => {
                if !is_reading {
                    // While we are not reading the socket, silence is our fault: restart the keep-alive timer.
                    self.last_contact = now.instant;
                }
                live.handle_time(self.last_contact, now)
            }
            Phase::Registering(registering)
                if registering
                    .deadline(self.last_contact)
                    .is_some_and(|deadline| now.instant >= deadline) =>
            {
                Err(CloseReason::KeepAlive)
            }
            Phase::Silent | Phase::Opening(_) | Phase::Registering(_) | Phase::Closed(_) => Ok(()),
        };
        self.close_if(checked);
    }

    // ------------------------------------------------------------ outputs

    /// When to call [`Session::handle_time`]; `None` while the connection waits for the cluster.
    pub fn deadline(&self) -> Option<Instant> {
        match &self.phase {
            Phase::Silent => Some(self.last_contact + self.config.connect_timeout),
            Phase::Live(live) => Some(live.deadline(self.last_contact)),
            Phase::Registering(registering) => registering.deadline(self.last_contact),
            Phase::Opening(_) | Phase::Closed(_) => None,
        }
    }

    /// The next request to the cluster. `None` while one is in progress.
    pub fn poll_request(&mut self, now: Now) -> Option<Request> {
        match &mut self.phase {
            Phase::Opening(opening) => opening.claim.take().map(Request::Open),
            Phase::Live(live) => {
                let request = live.poll_request(&self.config, now);
                if let Some(reason) = live.ended() {
                    self.close(reason);
                }
                request
            }
            Phase::Registering(registering) => {
                let question = registering.poll_question();
                question.map(|(claim, question)| Request::Provision(claim, question))
            }
            Phase::Silent | Phase::Closed(_) => None,
        }
    }

    /// The next packet to send.
    pub fn poll_reply(&mut self, now: Now) -> Option<Outgoing> {
        match &mut self.phase {
            Phase::Live(live) => live.poll_reply(now),
            Phase::Registering(registering) => registering.poll_reply(),
            Phase::Closed(closed) => {
                std::iter::from_fn(|| closed.replies.pop_front()).find(|it| !it.has_expired(now))
            }
            Phase::Silent | Phase::Opening(_) => None,
        }
    }

    /// Frees the memory of empty queues: most connections are idle most of the time.
    pub fn release_memory(&mut self) {
        if let Phase::Live(live) = &mut self.phase {
            live.release_memory();
        }
    }

    // ------------------------------------------------------------ the phases

    fn claim(&mut self, connect: &Connect) {
        let host_names = &self.config.host_names;
        let read = match registering::read(connect, host_names) {
            Some(read) => read.map(|claim| {
                let registering = Registering::new(claim, connect.keep_alive_s);
                Phase::Registering(Box::new(registering))
            }),
            None => login::read(connect, host_names).map(|(login, terms)| {
                let device = login.device.clone();
                Phase::Opening(Box::new(Opening { claim: Some(login), device, terms }))
            }),
        };
        match read {
            Ok(phase) => self.phase = phase,
            Err(refused) => {
                let reply = refusal(refused.problem.code());
                self.close_with(Fault::from(refused).into(), Some(reply));
            }
        }
    }

    fn open(&mut self, opened: Result<Opened, OpenError>, now: Now) {
        match (std::mem::replace(&mut self.phase, Phase::Silent), opened) {
            (Phase::Opening(opening), Ok(opened)) => {
                self.last_contact = now.instant;
                let Opening { device, terms, .. } = *opening;
                self.phase = Phase::Live(Box::new(Live::new(device, terms, opened, now)));
            }
            (_, Ok(_)) => self.close(CloseReason::Protocol),
            (_, Err(error)) => {
                let reply = refusal(status::return_code(error));
                self.close_with(CloseReason::ConnectRefused.into(), Some(reply));
            }
        }
    }

    fn end(&mut self, reason: CloseReason, now: Now) {
        match &mut self.phase {
            Phase::Live(live) => live.end(reason, now.instant + self.config.drain_max),
            Phase::Silent | Phase::Opening(_) | Phase::Registering(_) | Phase::Closed(_) => {
                self.close(reason);
            }
        }
    }

    fn close_if(&mut self, result: Result<(), impl Into<End>>) {
        if let Err(end) = result {
            self.close_with(end.into(), None);
        }
    }

    fn close(&mut self, reason: CloseReason) {
        self.close_with(reason.into(), None);
    }

    fn close_with(&mut self, end: End, reply: Option<Reply>) {
        let lost = if let Phase::Live(live) = &self.phase { live.unstored_at_qos_0() } else { 0 };
        let (will, mut replies) = match std::mem::replace(&mut self.phase, Phase::Silent) {
            Phase::Live(live) => live.into_rest(),
            Phase::Registering(registering) => (None, registering.into_replies()),
            // Only the first reason counts.
            closed @ Phase::Closed(_) => {
                self.phase = closed;
                return;
            }
            Phase::Silent | Phase::Opening(_) => (None, VecDeque::new()),
        };
        replies.extend(reply.map(Outgoing::from));
        // A device that was revoked may not publish its will (S-8).
        let will = will
            .filter(|_| !matches!(end.reason, CloseReason::Disconnected | CloseReason::Revoked));
        self.phase = Phase::Closed(Box::new(Closed { end, will, replies, lost }));
    }
}

fn refusal(code: ConnectReturnCode) -> Reply {
    Reply::Connack { session_present: false, code }
}
