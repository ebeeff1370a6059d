//! The state machine for what a client sends after its CONNECT. Packets, outcomes and the time go in; requests and replies come
//! out. It does no I/O and reads no clock.
//!
//! Requests go one at a time, in the order of their packets. Messages that wait are combined into one request. Each reply
//! keeps that order too, and follows the commit (P1, P8). [`fanout`](super::fanout) has the state of what the client receives.

mod queue;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use drover_base::clock::has_stalled;
use drover_cluster::wire::publication::Publication;
use drover_core::broker::topic::check_topic;
use drover_core::ids::{DeviceId, LogTime};
use tokio::time::Instant;

use self::queue::Queue;
pub use self::queue::{Answer, Outcome, Request};
use crate::close::CloseReason;
use crate::config::Config;
use crate::packets::{
    ALIASES_MAX, Connect, Packet, Publish, Reason, Reply, Step, Subscription, Version, Welcome,
};
use crate::session::{KEEP_ALIVE_MAX_S, Now, silence_max};

/// If this many replies wait to be sent, no more packets are accepted.
const REPLIES_MAX: usize = 256;

/// The session that the cluster has opened for a CONNECT.
#[derive(Debug)]
pub struct Opened<'a> {
    pub sender: DeviceId,
    pub session_present: bool,
    pub assigned_id: Option<String>,
    /// For how long the session outlives its connection.
    pub expiry_s: u32,
    /// The stored entries of a resumed session.
    pub entries: &'a [(Box<str>, Bytes)],
    pub is_isolated: bool,
}

/// The client's acknowledgement of a message from the hub.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Receipt {
    /// PUBACK.
    Acknowledged(u16),
    /// PUBREC.
    Received(u16),
    /// PUBCOMP, or a PUBREC that refuses the message.
    Completed(u16),
}

/// How a connection ends.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct End {
    pub reason: CloseReason,
    /// The client's mistake, for its DISCONNECT and the log.
    pub fault: Option<Reason>,
    pub publishes_will: bool,
    /// The new session expiry from the client's DISCONNECT.
    pub expiry_s: Option<u32>,
}

impl End {
    pub fn with_fault(reason: CloseReason, fault: Reason) -> Self {
        Self { fault: Some(fault), ..reason.into() }
    }
}

impl From<CloseReason> for End {
    fn from(reason: CloseReason) -> Self {
        // A client that was revoked may not publish its will (S-8).
        let publishes_will = reason != CloseReason::Revoked;
        Self { reason, fault: None, publishes_will, expiry_s: None }
    }
}

#[derive(Debug)]
pub struct Session {
    config: Arc<Config>,
    version: Version,
    is_bridge: bool,
    is_persistent: bool,
    sender: DeviceId,
    silence_max: Duration,
    last_contact: Instant,
    aliases: BTreeMap<u16, String>,
    queue: Queue,
    replies: VecDeque<Answer>,
    /// Boxed, because it is set only at the end.
    ending: Option<Box<Ending>>,
}

/// No more packets are accepted. Those that were received are still processed, until `give_up`.
#[derive(Debug)]
struct Ending {
    end: End,
    /// `None`: give up at once.
    give_up: Option<Instant>,
}

impl Session {
    /// The first reply is the CONNACK.
    pub fn new(config: Arc<Config>, connect: &Connect, opened: Opened<'_>, now: Now) -> Self {
        let expiry_s = opened.expiry_s;
        let is_in_range = (1..=KEEP_ALIVE_MAX_S).contains(&connect.keep_alive_s);
        let welcome = Welcome {
            session_present: opened.session_present,
            assigned_id: opened.assigned_id,
            receive_max: receive_max(&config),
            expiry_s: (connect.properties.session_expiry_s > Some(expiry_s)).then_some(expiry_s),
            keep_alive_s: (!is_in_range).then_some(KEEP_ALIVE_MAX_S),
            is_isolated: opened.is_isolated,
        };
        Self {
            config,
            version: connect.version,
            is_bridge: connect.is_bridge,
            is_persistent: expiry_s > 0,
            sender: opened.sender,
            silence_max: silence_max(connect.keep_alive_s),
            last_contact: now.instant,
            aliases: BTreeMap::new(),
            queue: Queue::new(connect.version, expiry_s > 0, opened.entries),
            replies: VecDeque::from([Reply::Connack(Ok(welcome)).into()]),
            ending: None,
        }
    }

    pub fn version(&self) -> Version {
        self.version
    }

    /// Whether a packet can be processed now. Otherwise the socket is not read, so that TCP slows the client down (P6).
    pub fn wants_packets(&self) -> bool {
        self.ending.is_none()
            && self.replies.len() < REPLIES_MAX
            && self.queue.has_room(&self.config)
    }

    /// Whether other work, or the end of the connection, waits for the request in progress.
    pub fn has_backlog(&self) -> bool {
        self.queue.has_backlog() || self.ending.is_some()
    }

    /// The number of messages of QoS 0 that wait or are in progress.
    pub fn unstored_at_qos_0(&self) -> usize {
        self.queue.unstored_at_qos_0()
    }

    /// Whether the connection should go on sending messages to the client.
    pub fn is_open(&self) -> bool {
        self.ending.is_none()
    }

    /// How the connection has ended, if it has. Replies must still be sent.
    pub fn ended(&self) -> Option<&End> {
        let ending = self.ending.as_deref()?;
        (ending.give_up.is_none() || self.queue.is_empty()).then_some(&ending.end)
    }

    // ------------------------------------------------------------ inputs

    /// Call it only while [`Session::wants_packets`] returns true.
    pub fn handle_packet(&mut self, packet: Packet, now: Now) -> Option<Receipt> {
        self.last_contact = now.instant;
        match packet {
            Packet::Publish { packet_id, publish } => {
                if let Err(fault) = self.handle_publish(packet_id, publish, now) {
                    self.handle_fault(fault, now);
                }
            }
            Packet::Ack { step, packet_id, is_failure } => match step {
                Step::Pubrel => self.queue.release(packet_id, now.instant),
                Step::Puback => return Some(Receipt::Acknowledged(packet_id)),
                Step::Pubrec if !is_failure => return Some(Receipt::Received(packet_id)),
                Step::Pubrec | Step::Pubcomp => return Some(Receipt::Completed(packet_id)),
            },
            Packet::Subscribe { packet_id, mut subscriptions } => {
                for Subscription { no_local, retain_as_published, .. } in &mut subscriptions {
                    *no_local |= self.is_bridge;
                    *retain_as_published |= self.is_bridge;
                }
                self.queue.subscribe(packet_id, subscriptions);
            }
            Packet::Unsubscribe { packet_id, filters } => {
                self.queue.unsubscribe(packet_id, filters);
            }
            Packet::Pingreq => self.replies.push_back(Reply::Pingresp.into()),
            Packet::Disconnect { expiry_s: Some(1..), .. } if !self.is_persistent => {
                let rule = "a DISCONNECT does not make a session persistent";
                self.handle_fault(Reason::protocol_error(rule), now);
            }
            Packet::Disconnect { publishes_will, expiry_s } => {
                self.drain(
                    End { publishes_will, expiry_s, ..CloseReason::Disconnected.into() },
                    now,
                );
            }
        }
        None
    }

    fn handle_publish(&mut self, id: u16, mut publish: Publish, now: Now) -> Result<(), Reason> {
        match publish.properties.topic_alias {
            None => {}
            Some(alias) if !(1..=ALIASES_MAX).contains(&alias) => return Err(Reason::ALIAS_RANGE),
            Some(alias) if publish.topic.is_empty() => {
                let unknown = || Reason::protocol_error("a topic alias is set before it is used");
                publish.topic.clone_from(self.aliases.get(&alias).ok_or_else(unknown)?);
            }
            Some(alias) => {
                self.aliases.insert(alias, publish.topic.clone());
            }
        }
        // The window slows down a client that sends too much at QoS 1. At QoS 2 the client can keep messages open by itself.
        let is_limited = publish.qos == 2 && self.version == Version::V5;
        if is_limited && self.queue.unreleased_besides(id) >= receive_max(&self.config).into() {
            return Err(Reason::RECEIVE_MAXIMUM);
        }
        let publication = publication(publish, self.sender.clone(), now.unix_ms)?;
        self.queue.publish(id, publication, now.instant);
        Ok(())
    }

    /// The client has broken a rule.
    pub fn handle_fault(&mut self, fault: Reason, now: Now) {
        self.drain(End::with_fault(CloseReason::Protocol, fault), now);
    }

    pub fn handle_outcome(&mut self, outcome: Outcome, now: Now) {
        if !self.wants_packets() {
            // While we were not reading the socket, silence was our fault: restart the keep-alive timer.
            self.last_contact = now.instant;
        }
        self.replies.extend(self.queue.handle_outcome(outcome));
        self.answer();
    }

    fn answer(&mut self) {
        if let Err(fault) = self.queue.answer(&mut self.replies) {
            self.abort(End::with_fault(CloseReason::Refused, fault));
        }
    }

    /// Ends the connection once the packets that were received are processed.
    pub fn drain(&mut self, end: End, now: Now) {
        let give_up = Some(now.instant + self.config.drain_max);
        self.ending.get_or_insert_with(|| Box::new(Ending { end, give_up }));
    }

    /// Ends the connection at once. An earlier reason stays, but a revocation drops the will in any case.
    pub fn abort(&mut self, end: End) {
        let publishes_will = end.publishes_will;
        let ending = self.ending.get_or_insert_with(|| Box::new(Ending { end, give_up: None }));
        ending.give_up = None;
        ending.end.publishes_will &= publishes_will;
    }

    /// Restarts the keep-alive timer if this node has stalled past the deadline: packets may wait unread.
    pub fn excuse_stall(&mut self, now: Now) {
        if has_stalled(self.deadline(), now.instant) {
            self.last_contact = now.instant;
        }
    }

    /// Call it when [`Session::deadline`] has passed.
    pub fn handle_time(&mut self, now: Now) {
        if now.instant < self.deadline() {
            return;
        }
        if let Some(ending) = &mut self.ending {
            ending.give_up = None;
        } else if self.wants_packets() {
            self.abort(CloseReason::KeepAlive.into());
        } else {
            self.last_contact = now.instant;
        }
    }

    // ------------------------------------------------------------ outputs

    pub fn deadline(&self) -> Instant {
        let give_up = self.ending.as_ref().and_then(|ending| ending.give_up);
        give_up.unwrap_or(self.last_contact + self.silence_max)
    }

    /// Answers the work that is done, and returns the next request. `None` while one is in progress.
    pub fn poll_request(&mut self) -> Option<Request> {
        self.answer();
        if self.ended().is_some() { None } else { self.queue.poll_request(&self.config) }
    }

    pub fn poll_reply(&mut self) -> Option<Answer> {
        let answer = self.replies.pop_front();
        if answer.is_none() {
            // Most connections are idle most of the time.
            self.replies = VecDeque::new();
        }
        answer
    }
}

fn receive_max(config: &Config) -> u16 {
    u16::try_from(config.window_messages).unwrap_or(u16::MAX)
}

/// Fails if the topic is beyond the hub's limits.
pub(super) fn publication(
    publish: Publish,
    sender: DeviceId,
    unix_ms: u64,
) -> Result<Publication, Reason> {
    let Publish { topic, payload, qos, retain, properties, .. } = publish;
    check_topic(&topic).map_err(|invalid| Reason::with_text(0x90, &invalid))?;
    Ok(Publication {
        topic,
        payload,
        qos,
        retain,
        expires: properties.message_expiry_s.map(|it| LogTime::new(unix_ms + u64::from(it) * 1000)),
        sender,
        content_type: properties.content_type,
        is_utf8: properties.is_utf8,
        response_topic: properties.response_topic,
        correlation: properties.correlation,
        user: properties.user,
    })
}
